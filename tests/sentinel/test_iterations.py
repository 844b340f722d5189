"""What one iteration of a Sentinel's event loop does: one save before its replies, and bounded work for clients."""

import os
from pathlib import Path

import pytest

import gossamer
from gossamer.config import file
from gossamer.resp.requests import request_bytes
from gossamer.sentinel import commands
from gossamer.sentinel import config as sentinel_config
from gossamer.server.sentinel.scripts import QUEUE_MAX
from gossamer.system.resolver import NAMES_MAX
from support.in_process.stepped import allow_only_steps

PRIMARIES = 100
RIVAL = "b" * 40
SAVED = "saved on disk"
REFUSED = b"-ERR Failed to save config file. Check server logs.\r\n"


def wire(*requests):
    return b"".join(request_bytes(request.encode().split()) for request in requests)


def vote(number, epoch):
    return f"SENTINEL is-master-down-by-addr 127.0.0.1 {1 + number} {epoch} {RIVAL}"


class Stage:
    """An in-process Sentinel whose clock stands still."""

    def __init__(self, node):
        self.node = node
        self.instance = node.running()
        self.server = self.instance.server
        self.path = Path(node.directory, "sentinel.conf")

    def send(self, *requests):
        sock = self.node.connect()
        sock.sendall(wire(*requests))
        return sock.recv(1 << 20)

    def saves(self):
        return sum(SAVED in line for line in self.node.log)

    def break_disk(self):
        Path(f"{self.path}-{os.getpid()}.tmp").mkdir()


@pytest.fixture
def stage():
    with gossamer.SentinelGroup(sentinels=1, replicas=0, real_time=False) as group:
        stage = Stage(group.sentinels[0])
        before = stage.saves()
        monitors = [f"SENTINEL MONITOR p{number} 127.0.0.1 {1 + number} 2" for number in range(PRIMARIES - 1)]
        assert stage.send(*monitors) == b"+OK\r\n" * len(monitors)
        assert stage.saves() == before + 1
        yield stage


def counted(monkeypatch, module, name):
    calls, original = [], getattr(module, name)
    monkeypatch.setattr(module, name, lambda *arguments: calls.append(arguments) or original(*arguments))
    return calls


def test_the_votes_of_one_iteration_are_saved_together(stage):
    before = stage.saves()
    assert stage.send(*[vote(number, 1 + number) for number in range(50)]).count(RIVAL.encode()) == 50
    assert stage.saves() == before + 1
    assert all(f"leader-epoch p{number} {1 + number}\n" in stage.path.read_text() for number in range(50))


def test_a_failed_save_changes_exactly_the_replies_that_depend_on_it(stage):
    stage.send(vote(0, 1))
    stage.break_disk()
    muted = ["CLIENT REPLY SKIP", "SENTINEL FLUSHCONFIG", "CLIENT SETNAME n"]
    replies = stage.send(
        "PING a", vote(0, 2), *muted, "SENTINEL SET p1 quorum 3", vote(1, 3), vote(1, 3), "PING b"
    )
    old_vote, no_vote = b"*3\r\n:0\r\n$40\r\n%s\r\n:1\r\n" % RIVAL.encode(), b"*3\r\n:0\r\n$1\r\n*\r\n:0\r\n"
    assert replies == b"$1\r\na\r\n" + old_vote + b"+OK\r\n" + REFUSED + 2 * no_vote + b"$1\r\nb\r\n"
    assert stage.server.machine.state.current_epoch == 1


def test_a_vote_that_was_not_saved_does_not_leave_with_a_long_reply(stage):
    stage.break_disk()
    stage.node.pause()
    sock = stage.node.connect()
    sock.sendall(wire(vote(0, 1), "PING " + "x" * 300_000, vote(1, 2), "PING " + "x" * 300_000))
    stage.node.resume()
    received = b""
    while received.count(b"x") < 600_000 and (more := sock.recv(1 << 20)):
        received += more
    assert RIVAL.encode() not in received


def test_a_save_parses_nothing_and_formats_only_what_has_changed(stage, monkeypatch):
    parsed = counted(monkeypatch, file, "split_arguments")
    formatted = counted(monkeypatch, sentinel_config, "row_of")
    stage.send(vote(7, 1))
    assert not parsed and {name for name, _ in formatted} == {None, b"p7"}


def test_the_file_is_always_what_a_full_rewrite_would_give(stage):
    for request in (
        vote(3, 5),
        "SENTINEL SET p3 auth-pass secret rename-command A B rename-command C D",
        "SENTINEL SET p3 rename-command A A",
        "SENTINEL REMOVE p4",
        "SENTINEL CONFIG SET announce-port 7",
        "SENTINEL MONITOR p4 127.0.0.2 5 1",
        "SENTINEL CONFIG SET announce-port 0",
        "SENTINEL CONFIG SET loglevel verbose",
        "ACL SETUSER alice on",
    ):
        assert not stage.send(request, "SENTINEL FLUSHCONFIG").startswith(b"-")
        config, content = stage.server.config, stage.path.read_bytes()
        kept, config.sentinel_lines = (
            config.sentinel_lines,
            sentinel_config.SentinelConfig(stage.server.machine.state),
        )
        assert file.rewritten(config, content).split() == content.split(), request
        config.sentinel_lines = kept
    stage.path.write_bytes(b"# an edit\n" + content)
    stage.send(vote(3, 6))
    assert stage.path.read_bytes().startswith(b"# an edit\n") and b"epoch p3 6\n" in stage.path.read_bytes()


def test_a_storm_of_listings_is_encoded_once_and_answered_in_turns(stage, monkeypatch):
    encoded = counted(monkeypatch, commands, "fields_of")
    storm, other = [stage.node.connect() for _ in range(50)], stage.node.connect()
    allow_only_steps(stage.server.loop)
    stage.node.pause()
    for sock in storm:
        sock.sendall(wire("SENTINEL MASTERS"))
    other.sendall(wire("SENTINEL GET-MASTER-ADDR-BY-NAME p1"))
    answered = []
    for _ in range(3):
        stage.instance.iterate()
        assert other.has_arrivals()
        answered.append(sum(sock.has_arrivals() for sock in storm))
    stage.node.resume()
    assert answered == [1, 2, 3]
    assert len({sock.recv(1 << 20) for sock in storm}) == 1
    assert len(encoded) == PRIMARIES


def test_a_listing_shows_every_event_and_setting_at_once(stage):
    def flags_and_quorum():
        return [
            (each[9], each[each.index(b"quorum") + 1]) for each in stage.node.execute("SENTINEL", "MASTERS")
        ][1]

    assert flags_and_quorum()[1] == b"2"
    stage.send("SENTINEL SET p0 quorum 7")
    assert flags_and_quorum()[1] == b"7"
    machine = stage.server.machine
    machine.state.primaries[b"p0"].link.oldest_ping_ms -= 60_000
    machine.handle_primary(machine.state.primaries[b"p0"])
    assert b"s_down" in flags_and_quorum()[0]


def test_the_limits_grow_with_the_monitored_servers(stage):
    stage.node.clock.shift(1.2)
    server = stage.server
    assert [awaited() for awaited in server.loop.descriptors.awaited] == [2 * (PRIMARIES - 1)]
    assert server.loop.resolver.names_max == NAMES_MAX + 2 * PRIMARIES
    for _ in range(QUEUE_MAX * 4):
        server.scripts.add([b"/nonexistent"])
    assert len(server.scripts.jobs) == QUEUE_MAX * 4

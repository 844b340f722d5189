"""The directories and messages of a group of each release since 0.4.0, recorded from their servers."""

import contextlib
import gzip
import hashlib
import json
import shutil
import socketserver
import threading
from pathlib import Path

import pytest

from gossamer.base.limits import Limits
from gossamer.modules.shards.encoding import decode
from gossamer.replication.group.confirmation import UNCONFIRMED
from gossamer.replication.group.heartbeat import decode_heartbeat
from gossamer.replication.group.shared_state import decode_change, unpack
from gossamer.replication.group.subscribers import ANSWER, CHANGE, OFFER, REPORT, Subscriber
from gossamer.replication.quorum.messages import Words
from gossamer.resp.parser import RequestParser
from gossamer.server.group.frames import ALIVE, DATA, FORGET, REPEAT, RETURN, SHARE, SYNC, FrameReader
from gossamer.testing.group import member_of
from sim.quorum.clone_run import keep_member_id
from support.released_files import (
    DECODERS,
    LATER_MS,
    SCRIPT,
    group_at_recorded_ports,
    record_broadcast,
    record_subscriber,
)
from support.servers import wait_until
from support.systems.groups import GroupOfProcesses

RELEASED = Path(__file__).resolve().parents[2] / "data/released/group"
MESSAGES = [
    json.loads(line)
    for file in sorted([*RELEASED.glob("messages-*.jsonl"), *RELEASED.parent.glob("*/group/messages.jsonl")])
    for line in file.read_text().splitlines()
]
GROUPS = {release: RELEASED.parent / release / "group" for release in ("0.5.0", "0.6.0", "0.7.0", "0.8.0")}
LINKS = {
    release: decode(gzip.decompress((path / "links.gz").read_bytes())) for release, path in GROUPS.items()
}
FORWARDING_PROCESS = "726e7ceccb1c5159"


@pytest.fixture(params=GROUPS)
def release(request):
    return request.param


def put_in_place(group, source):
    """Kill the members and replace their directories. Returns their IDs: the copies count as the originals."""
    for node in group.nodes:
        node.kill()
    for node, name in zip(group.nodes, "abc", strict=True):
        for path in Path(node.directory).iterdir():
            shutil.rmtree(path) if path.is_dir() else path.unlink()
        shutil.copytree(source / name, node.directory, dirs_exist_ok=True)
    return [keep_member_id(node.directory) for node in group.nodes]


def test_a_crashed_group_elects_a_primary_with_its_members_and_all_its_data():
    """The members had rewritten a log and changed their primary."""
    with group_at_recorded_ports() as group:
        ids = put_in_place(group, RELEASED / "0.4.0")
        for node in group.nodes:
            node.restart()
        group.wait_until_ok()
        assert group.primary.client().set("new", 1)
        group.wait_until_ok()
        for node, member_id in zip(group.nodes, ids, strict=True):
            client = node.client(protocol=2, single_connection_client=True)
            info = client.info("replication")
            assert (info["quorum_group"], info["quorum_id"]) == ("205d5f7d6559b167", member_id)
            assert info["quorum_is_member"] and info["quorum_term"] > 2
            client.readonly()  # this member's own data
            assert sorted(client.keys()) == [b"expiring", b"greeting", b"hash", b"list", b"new", b"zset"]
            assert client.mget("greeting", "expiring") == [b"hello", b"x"]
            assert client.pexpiretime("expiring") == 4_000_000_000_000
            assert client.hgetall("hash") == {b"f": b"v"}
            assert client.lrange("list", 0, -1) == [b"a", b"b", b"c"]
            assert client.zrange("zset", 0, -1, withscores=True) == [(b"m", 1.5)]
            assert client.select(2) and client.get("n") == b"2"
            assert "answer" in str(client.function_list())
        assert group.primary.client().fcall("answer", 0) == 42


def test_a_crashed_group_since_0_5_0_also_has_its_users_settings_and_scripts(release):
    """Its password was changed at run time, so the members' own configuration is outdated."""
    with group_at_recorded_ports(requirepass="first") as group:
        ids = put_in_place(group, GROUPS[release])
        for node in group.nodes:
            node.restart()
        group.wait_until_ok()
        for node, member_id in zip(group.nodes, ids, strict=True):
            client = node.client(password="second", protocol=2, single_connection_client=True)
            info = client.info("replication")
            assert info["quorum_id"] == member_id and info["quorum_is_member"]
            assert not info.keys() & {"group_shared_differing", "group_shared_proposed"}
            client.readonly()
            assert sorted(client.keys()) == [b"greeting", b"list", b"online"]
            assert (client.get("greeting"), client.lrange("list", 0, -1)) == (b"hello", [b"a", b"b"])
            assert client.execute_command("SPEXPIRETIME", "online", "MEMBERS", 1, "ada") == [LATER_MS]
            assert client.config_get("maxmemory") == {"maxmemory": str(1 << 30)}
            users = node.running().server.engine.acl.users
            assert sorted(users) == [b"app", b"default"]
            assert users[b"app"].accepts(b"pw") and not users[b"default"].accepts(b"first")
            assert client.evalsha(hashlib.sha1(SCRIPT.encode()).hexdigest(), 0) == b"shared"


def payloads(kind, *streams):
    reader = FrameReader()
    for stream in streams:
        reader.feed(stream, 1 << 20)
    found = [frame.payload for frame in reader.frames if frame.kind == kind]
    assert found
    return found


def sent(release, phase, direction, kind):
    return payloads(kind, *(link[direction] for link in LINKS[release][phase]))


@pytest.fixture
def lone_member(release):
    """A member on its directory of that release, and its part in sharing."""
    with group_at_recorded_ports(requirepass="first") as group:
        put_in_place(group, GROUPS[release])
        node = group.nodes[2]
        node.restart()
        with group.runtime.lock:
            yield node, member_of(node).sharing


def test_a_member_applies_the_changes_and_leases_of_a_release(lone_member, release):
    """Another member had started with a new `timeout`, and a client had created the user `later`."""
    node, sharing = lone_member
    for change in sent(release, "restarted", "replies", CHANGE):
        sharing.on_message(CHANGE, change)
    assert sharing.engine.acl.users[b"later"].accepts(b"pw")
    assert sharing.engine.config.settings.timeout == 500
    answer = [each for each in sent(release, "restarted", "replies", ANSWER) if each][-1]
    sharing.on_message(ANSWER, answer)
    assert sharing.engine.acl.current_until_us > int(unpack(answer)[b"time"])
    for change in sent(release, "founding", "replies", CHANGE):
        assert decode_change(change).encode() == change


def test_reports_and_offers_have_the_fields_of_a_release(lone_member, release):
    _, sharing = lone_member
    subscriber = Subscriber(lambda kind, payload: None)
    for report in sent(release, "restarted", "requests", REPORT):
        sharing.on_request(subscriber, REPORT, report)
        fields = unpack(report)
        assert fields.keys() - {b"time", b"keepalive", b"rejected"} <= sharing.report().keys()
        assert [subscriber.process, subscriber.member_id, subscriber.key_hash, subscriber.asked_at] == [
            fields[name] for name in (b"process", b"member", b"key", b"time")
        ]
        assert (subscriber.version.encode(), subscriber.term) == (fields[b"version"], int(fields[b"term"]))
        assert subscriber.is_saved == (fields[b"saved"] == b"1")
    assert subscriber.is_saved and subscriber.group == sharing.state.version.group
    proposed = {}
    for offer in sent(release, "restarted", "requests", OFFER):
        sharing.on_request(subscriber, OFFER, offer)
        proposed |= subscriber.proposals
    assert {key: proposal.value for key, proposal in proposed.items()} == {b"setting:timeout": b"=500"}
    sharing.on_request(subscriber, OFFER, sent(release, "founding", "requests", OFFER)[0])
    assert b"setting:requirepass" in subscriber.configuration


def fields_of(value, recorded):
    """The parts of a decoded message that its recorded form has."""
    if isinstance(recorded, dict):
        return {name: fields_of(getattr(value, name), each) for name, each in recorded.items()}
    if isinstance(recorded, list):
        return [fields_of(*pair) for pair in zip(value, recorded, strict=True)]
    return value.decode() if isinstance(value, bytes) else value


@pytest.mark.parametrize("kind", DECODERS)
def test_a_message_is_read_and_written_as_it_was(kind):
    recorded = [each for each in MESSAGES if each["kind"] == kind]
    assert recorded
    for each in recorded:
        words = each["text"].encode().split()
        message = DECODERS[kind](each["text"].encode())
        assert fields_of(message, each["fields"]) == each["fields"]
        assert message.encode().split()[: len(words)] == words  # a later release may append words


@pytest.mark.parametrize("release", list(GROUPS)[1:])
def test_a_member_since_0_6_0_proves_its_address_with_its_secret(release):
    """The heartbeat is what answered at that member's address, and the proof is what its links began with."""
    heartbeat, proof = LINKS[release]["proof"]
    with group_at_recorded_ports(requirepass="first") as group:
        put_in_place(group, GROUPS[release])
        (node := group.nodes[2]).restart()
        with group.runtime.lock:
            member = member_of(node)
            link = member.sharing.engine.new_client()
            assert member.incoming.refusal(link, Words(proof)) == UNCONFIRMED
            next(iter(member.elector.views.values())).heartbeat = decode_heartbeat(heartbeat)
            assert member.incoming.refusal(link, Words(proof + b"0")) == UNCONFIRMED
            assert member.incoming.refusal(link, Words(proof)) == b""


@pytest.mark.parametrize("release", list(GROUPS)[2:])
def test_a_message_for_many_clients_has_the_frames_of_a_release(release):
    recorded, present = LINKS[release]["broadcast"], record_broadcast()
    assert payloads(SYNC, present["requests"])[0] == payloads(SYNC, recorded["requests"])[0]
    for kind in SHARE, REPEAT, FORGET:
        assert payloads(kind, present["replies"]) == payloads(kind, recorded["replies"])


def read_until_returned(receive):
    """The replies on a forwarding link, and the fields of the session that ends them."""
    reader, parser = FrameReader(), RequestParser(Limits())
    while not any(frame.kind == RETURN for frame in reader.frames):
        data = receive()
        assert data, "the link was closed"
        reader.feed(data, 1 << 20)
    parser.feed(next(frame.payload for frame in reader.frames if frame.kind == RETURN))
    words = parser.next()
    replies = b"".join(frame.payload for frame in reader.frames if frame.kind == DATA)
    return replies, dict(zip(words[::2], words[1::2], strict=True))


@pytest.mark.parametrize("release", list(GROUPS)[3:])
def test_a_subscriber_is_handed_over_with_the_session_of_a_release(release):
    (wanted_replies, wanted), (replies, session) = (
        read_until_returned(iter([link["replies"]]).__next__)
        for link in (LINKS[release]["subscriber"], record_subscriber())
    )
    assert replies == wanted_replies and wanted[b"channel-0"] == b"b"
    for name in b"id", b"addr", b"laddr", b"confirmed", b"lib-ver", b"push-term":  # they differ between runs
        wanted[name] = session[name]
    assert wanted.items() <= session.items()


class OlderMember(socketserver.BaseRequestHandler):
    """Answers a watching member with a recorded heartbeat, and refuses all other requests."""

    def handle(self):
        heartbeat = b"+HEARTBEAT " + next(
            each["text"].encode() for each in MESSAGES if each["text"].startswith(FORWARDING_PROCESS)
        )
        replies = {b"WATCH": b"+OK", b"HEARTBEAT": heartbeat, b"NEWS": heartbeat}
        parser = RequestParser(Limits())
        with contextlib.suppress(ConnectionError):
            while data := self.request.recv(1 << 16):
                parser.feed(data)
                while words := parser.next():
                    refusal = b"-WRONGPASS unknown user" if words[0] == b"AUTH" else b"-ERR refused"
                    self.request.sendall(replies.get(words[-1], refusal) + b"\r\n")


class Listener(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True


@pytest.fixture
def primary():
    """The primary of a group in which one follower has the older release."""
    arguments = ["--quorum-timeout", "600", "--user", "app", "on", ">pw", "~*", "+@all"]
    with GroupOfProcesses(arguments=arguments) as group:
        primary, older = group.primary(), group.followers()[0]
        older.crash()
        with Listener(("127.0.0.1", older.port), OlderMember) as listener:
            threading.Thread(target=listener.serve_forever, daemon=True).start()
            yield primary
            listener.shutdown()


def forwarded(release):
    """The bytes of a forwarding link in both directions, as from the process that OlderMember stands for."""
    if release == "0.4.0":
        return [(RELEASED / f"forwarded-{name}-0.4.0.bin").read_bytes() for name in ("requests", "replies")]
    link = LINKS[release]["forwarding"]
    process = payloads(ALIVE, link["requests"])[0]
    return link["requests"].replace(process, FORWARDING_PROCESS.encode()), link["replies"]


@pytest.mark.processes
@pytest.mark.parametrize("release", ["0.4.0", *GROUPS])
def test_a_forwarded_client_gets_the_same_replies_and_its_session_back(primary, release):
    """The client has logged in, taken a name, and chosen RESP3 and database 2. It runs a transaction."""
    requests, recorded_replies = forwarded(release)
    recorded = iter([recorded_replies])
    wanted_replies, wanted_session = read_until_returned(lambda: next(recorded))
    with primary.client() as link:
        wait_until(
            lambda: link.call("REPLCONF", "GROUP", "FORWARD").plain() == b"OK", what="the older member's link"
        )
        link.socket.sendall(requests)
        replies, session = read_until_returned(lambda: link.socket.recv(1 << 16))
    assert replies == wanted_replies and replies.endswith(b":2\r\n_\r\n$3\r\napp\r\n$4\r\nshop\r\n")
    if b"confirmed" in wanted_session:  # a random value of each primary
        wanted_session[b"confirmed"] = session[b"confirmed"]
    assert {name: session.get(name) for name in wanted_session} == wanted_session


@pytest.mark.processes
def test_a_link_of_release_0_4_0_must_begin_with_the_process_of_a_member(primary):
    requests = (RELEASED / "forwarded-requests-0.4.0.bin").read_bytes()
    with primary.client() as link:
        wait_until(lambda: link.call("REPLCONF", "GROUP", "FORWARD").plain() == b"OK")
        link.socket.sendall(requests.replace(FORWARDING_PROCESS.encode(), b"0" * 16))
        assert link.socket.recv(1 << 16) == b""

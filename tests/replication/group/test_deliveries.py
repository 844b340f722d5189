"""Output in a group: a message crosses a link once, its publisher waits for the follower, and a kill loses nothing."""

import pytest

import gossamer
from support.wire import encode

SUBSCRIBERS = 100
TEXT = b"x" * 200_000


@pytest.fixture
def group():
    with gossamer.Group(3, real_time=False, seed=1) as running:
        yield running


def read(sock):
    pieces = []
    while sock.has_arrivals() and (piece := sock.recv(1 << 20)):
        pieces.append(piece)
    return b"".join(pieces)


def follower_of(group):
    return next(each for each in group.nodes if each is not group.primary)


def subscribe(node, greeting=b""):
    sockets = [node.connect() for _ in range(SUBSCRIBERS)]
    for sock in sockets:
        sock.sendall(greeting + b"SUBSCRIBE c\r\n")
    node.clock.shift(0.1)
    assert all(b"subscribe" in read(sock) for sock in sockets)
    return sockets


def uplink_of(node):
    return node.running().server.group.node.forwarder.uplink()


def test_each_message_crosses_the_link_once_and_is_freed_on_both_members(group):
    follower = follower_of(group)
    subscribers, link = subscribe(follower), uplink_of(follower).connection.socket
    receive, sizes = link.on_bytes, []
    link.on_bytes = lambda data: (sizes.append(len(data)), receive(data))
    texts = [text for number in range(7) for text in (b"%d" % number + TEXT, b"short")]  # beyond the window
    script = "for _, text in ipairs(ARGV) do redis.call('PUBLISH', 'c', text) end"
    group.primary.client().eval(script, 0, *texts)
    group.clock.shift(0.3)
    expected = b"".join(encode(["message", "c", text]) for text in texts)
    assert all(read(sock) == expected for sock in subscribers)
    assert len(expected) < sum(sizes) < 2 * len(expected)
    assert not uplink_of(follower).messages
    assert all(each.running().server.engine.client_memory.shared.held_bytes == 0 for each in group.nodes)


def test_a_publisher_waits_for_a_follower_that_is_behind_but_not_for_a_silent_one(group):
    follower = follower_of(group)
    subscribers, publisher = subscribe(follower, b"HELLO 3\r\n"), group.primary.connect()
    follower.pause()
    publisher.sendall(encode(["PUBLISH", "c", TEXT]) * 6)
    first = read(publisher).count(b"\n")
    assert 0 < first < 6
    group.clock.shift(0.5)
    assert first + read(publisher).count(b"\n") == 6
    follower.resume()
    group.clock.shift(0.1)
    assert all(read(sock) == 6 * (b">" + encode(["message", "c", TEXT])[1:]) for sock in subscribers)


def test_a_forwarded_publisher_that_is_closed_while_it_waits_loses_no_request(group):
    entry, behind = group.replicas
    subscribers, publisher = subscribe(behind), entry.connect()
    primary = group.primary.running().server
    primary.engine.loop_state.backlog.limit_bytes = 1
    behind.pause()
    publisher.sendall(b"PUBLISH c x\r\n" * 3 + b"INCR n\r\n")
    assert read(publisher).count(b"\n") == 1
    (forwarded,) = uplink_of(entry).clients.values()
    entry.execute("CLIENT", "KILL", "ID", forwarded.stream_id)
    behind.resume()
    group.clock.shift(0.3)
    assert group.primary.execute("GET", "n") == b"1"
    assert read(subscribers[-1]) == 3 * encode(["message", "c", "x"])
    assert primary.group.node.forwarder.incoming_clients() == SUBSCRIBERS


@pytest.mark.parametrize("is_committed", [True, False])
def test_a_killed_worker_gets_its_job_if_the_pop_is_committed(group, is_committed):
    primary, followers = group.primary, list(group.replicas)
    primary.client().rpush("jobs", "job", "next")
    worker = primary.connect()
    worker.sendall(b"CLIENT ID\r\n")
    number = int(read(worker)[1:])
    for follower in followers:
        follower.pause()
    worker.sendall(b"LPOP jobs\r\n")
    assert read(worker) == b"" and primary.execute("CLIENT", "KILL", "ID", number) == 1
    worker.sendall(b"LPOP jobs\r\n")
    group.clock.shift(0.1 if is_committed else 30)
    for follower in followers:
        follower.resume()
    group.clock.shift(0.1)
    assert read(worker) == (b"$3\r\njob\r\n" if is_committed else b"")
    assert worker.has_arrivals() and worker.recv(1) == b""
    group.wait_until_ok()
    assert group.primary.client().lindex("jobs", -1) == b"next"

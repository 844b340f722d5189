"""The bus of a node in this process: what it copies, counts and puts off when much is sent or received at once."""

from __future__ import annotations

import errno

import pytest

from gossamer.cluster import gossip, wire
from gossamer.server.cluster import bus as bus_module
from gossamer.server.cluster.bus import PacketReader
from gossamer.server.cluster.link_queue import CHUNK_BYTES
from support.in_process.stepped import allow_only_steps
from support.systems.shards import call, cluster_of, raw_client

MEGABYTE = b"x" * (1 << 20)


@pytest.fixture
def cluster():
    with cluster_of(4) as running:
        yield running


def bus_of(node):
    return node.running().server.cluster.bus


def memory_of(node):
    text = node.execute("INFO", "memory")
    fields = dict(line.split(b":") for line in text.splitlines()[1:] if line)
    return int(fields[b"used_memory"]), int(fields[b"mem_cluster_links"])


class SlowLinks:
    """The sockets of a node's outbound links take only the bytes that allow() grants."""

    def __init__(self, node):
        self.node = node
        self.connections = [each for each in bus_of(node).connections.values() if not each.link.is_inbound]
        self.sockets = [each.connection.socket for each in self.connections]
        self.allowed = dict.fromkeys(self.sockets, 0)
        self.taken = {sock: [] for sock in self.sockets}
        poller = node.running().poller
        set_mask = poller.set
        poller.set = lambda number, mask, known: set_mask(number, 1 if self.is_full(number) else mask, known)
        for sock in self.sockets:
            sock.send = lambda data, sock=sock: self.send(sock, data)

    def is_full(self, number):
        return any(sock.number == number and left == 0 for sock, left in self.allowed.items())

    def send(self, sock, data):
        piece = bytes(data[: self.allowed[sock]])
        if not piece:
            raise BlockingIOError(errno.EAGAIN, "full")
        self.allowed[sock] -= len(piece)
        self.taken[sock].append(piece)
        return type(sock).send(sock, piece)

    def node_id(self, index):
        return self.connections[index].link.node.node_id

    def allow(self, size, but=None):
        self.allowed = {sock: 0 if index == but else size for index, sock in enumerate(self.sockets)}
        for each in self.connections:
            each.connection.on_writable()
        call(self.node, "PING")


def subscribe(node):
    subscriber = raw_client(node).pubsub(ignore_subscribe_messages=True)
    subscriber.subscribe("news")
    subscriber.get_message()
    return subscriber


def received(subscriber):
    return [message["data"] for message in iter(subscriber.get_message, None)]


def test_messages_for_slow_nodes_exist_once_are_counted_and_arrive(cluster):
    node, subscriber = cluster.nodes[0], subscribe(cluster.nodes[-1])
    links, before = SlowLinks(node), memory_of(node)
    texts = [b"%d" % number + MEGABYTE for number in range(4)]
    for text in texts:
        node.execute("PUBLISH", "news", text)
    for old, new in zip(before, memory_of(node), strict=True):
        assert 4 << 20 < new - old < 5 << 20
    queued = [link[link.index(b"send-buffer-used") + 1] for link in node.execute("CLUSTER", "LINKS")]
    assert sorted(size >> 20 for size in queued) == [0, 0, 0, 4, 4, 4]
    links.allow(1 << 30)
    assert received(subscriber) == texts
    assert memory_of(node)[1] == before[1]


def test_a_pipeline_of_messages_takes_one_write_for_each_link(cluster):
    node, subscriber = cluster.nodes[0], subscribe(cluster.nodes[1])
    links, texts = SlowLinks(node), [b"%d" % number for number in range(20)]
    links.allow(1 << 30)
    with raw_client(node).pipeline(transaction=False) as pipeline:
        for text in texts:
            pipeline.publish("news", text)
        pipeline.execute()
    assert [len(pieces) for pieces in links.taken.values()] == [1, 1, 1]
    assert received(subscriber) == texts


@pytest.mark.interpreted
@pytest.mark.parametrize("compat", ["redis:8.8", "valkey:9.1"])
def test_a_message_is_encoded_once_and_its_header_is_never_decoded(compat, monkeypatch):
    with cluster_of(4, compat=compat) as cluster:
        subscriber, calls = subscribe(cluster.nodes[1]), []
        monkeypatch.setattr(
            bus_module, "encode", lambda message: calls.append("encode") or wire.encode(message)
        )
        monkeypatch.setattr(
            bus_module, "decode", lambda packet: calls.append("decode") or wire.decode(packet)
        )
        call(cluster.nodes[0], "PUBLISH news hello")
        assert calls == ["encode"]
        assert received(subscriber) == [b"hello"]


def test_only_a_whole_message_from_the_links_node_takes_the_short_path():
    message = wire.Message(wire.PUBLISH, b"a" * 40)
    message.channel, message.payload = b"news", b"hello"
    for message.is_light in (True, False):
        packet = wire.encode(message)
        assert packet[wire.channel_at(packet, message.sender) :] == b"newshello"
        for damaged in (packet[:-1], packet[:-17], packet + b"!", packet[:9] + b"\2" + packet[10:]):
            assert wire.channel_at(damaged, message.sender) == 0
    assert wire.channel_at(packet, b"b" * 40) == 0


def test_a_ping_overtakes_published_messages(cluster):
    node = cluster.nodes[0]
    links = SlowLinks(node)
    for _ in range(100):
        node.execute("PUBLISH", "news", b"x" * 20_000)
    core = bus_of(node).machine.core
    core.send(links.connections[0].link, core.new_message(wire.PING))
    links.allow(2 * CHUNK_BYTES)
    packets = PacketReader().feed(b"".join(links.taken[links.sockets[0]]))
    assert wire.PING in [wire.kind_of(packet) for packet in packets]


def test_a_message_that_takes_longer_than_the_node_timeout_causes_no_suspicion(cluster):
    node, subscriber = cluster.nodes[0], subscribe(cluster.nodes[1])
    directions = [SlowLinks(each) for each in cluster.nodes]
    for each in cluster.nodes:  # so that no PING at all gets through
        each.execute("PUBLISH", "news" if each is node else "other", MEGABYTE)
    for _ in range(12):
        cluster.clock.shift(0.25)
        for links in directions:
            links.allow(100_000)
        assert not any(b"fail" in each.execute("CLUSTER", "NODES") for each in cluster.nodes)
    assert received(subscriber) == [MEGABYTE]


def test_without_a_configured_limit_links_that_lag_are_closed_at_the_bound(cluster):
    node = cluster.nodes[0]
    links, before = SlowLinks(node), memory_of(node)[1]
    bus_of(node).memory_max_bytes = 3 << 20
    for _ in range(8):
        node.execute("PUBLISH", "news", MEGABYTE)
    assert memory_of(node)[1] < 4 << 20
    links.sockets, links.allowed = [], {}
    cluster.clock.shift(0.5)
    assert b"total_cluster_links_buffer_limit_exceeded:3" in node.execute("CLUSTER", "INFO")
    assert memory_of(node)[1] == before


def test_a_node_that_does_not_read_costs_the_others_no_message(cluster):
    node = cluster.nodes[0]
    links = SlowLinks(node)
    subscriber = subscribe(
        next(each for each in cluster.nodes if bus_of(each).machine.state.myself.node_id == links.node_id(1))
    )
    bus_of(node).memory_max_bytes = 12 << 20
    for _ in range(12):
        links.allow(1 << 30, but=0)
        node.execute("PUBLISH", "news", MEGABYTE)
    links.allow(0)
    for _ in range(3):
        node.execute("PUBLISH", "news", MEGABYTE)
    assert [each.link.is_full for each in links.connections] == [True, False, False]
    links.allow(1 << 30)
    assert len(received(subscriber)) == 15


def test_flush_writes_a_packet_that_is_behind_a_long_message(cluster):
    """A node relies on that before it claims slots with a new epoch, or deletes the keys of lost slots."""
    node = cluster.nodes[0]
    links, bus = SlowLinks(node), bus_of(node)
    links.allow(1 << 30)
    bus.router.publish(b"news", b"x" * 3 * CHUNK_BYTES, False)
    gossip.announce(bus.machine.core)
    bus.flush()
    for pieces in links.taken.values():
        assert wire.kind_of(PacketReader().feed(b"".join(pieces))[-1]) == wire.PONG


@pytest.mark.interpreted
@pytest.mark.parametrize("is_unsaved", [False, True])
def test_a_packet_from_the_end_of_an_iteration_does_not_wait_for_the_tick(cluster, monkeypatch, is_unsaved):
    """A quorum's new leader announces its slots after the bus has had its turn."""
    instance, core = cluster.nodes[0].running(), bus_of(cluster.nodes[0]).machine.core
    with monkeypatch.context() as patch:

        def announce():
            core.unsaved = is_unsaved
            gossip.announce(core)

        patch.setattr(instance.server.replication, "write_and_replicate", announce)
        instance.iterate()
    assert instance.server.loop.timeout_s() == 0


def test_an_iteration_writes_within_its_budget(cluster):
    node = cluster.nodes[0]
    links = SlowLinks(node)
    links.allow(1 << 30)
    allow_only_steps(bus_of(node).loop, 16)
    node.running().execute([b"PUBLISH", b"news", MEGABYTE * 4])  # one iteration
    sizes = [sum(map(len, pieces)) for pieces in links.taken.values()]
    assert 0 < min(sizes) and sum(sizes) <= 16 * CHUNK_BYTES


def test_an_iteration_handles_packets_within_its_budget_and_each_link_gets_its_turn(cluster):
    instance, bus = cluster.nodes[0].running(), bus_of(cluster.nodes[0])
    allow_only_steps(bus.loop)
    count, received_packets = 100, bus.machine.core.received
    for connection in bus.connections.values():
        message = wire.Message(wire.FAIL, connection.link.node.node_id)
        connection.connection.socket.on_bytes(wire.encode(message) * count)
    instance.iterate()
    first = received_packets[wire.FAIL]
    assert 0 < first * wire.HEADER_BYTES <= 64 << 10
    instance.iterate()
    assert all(connection.connection.socket.offset for connection in bus.connections.values())
    cluster.runtime.iterate()
    assert received_packets[wire.FAIL] == 6 * count


def test_a_node_with_few_iterations_keeps_up_with_published_messages(cluster):
    sender, busy = cluster.nodes[:2]
    subscriber = subscribe(busy)
    busy.pause()
    texts = [b"%0200d" % number for number in range(500)]
    sender.execute(
        "EVAL", "for _, text in ipairs(ARGV) do redis.call('PUBLISH', 'news', text) end", 0, *texts
    )
    busy.running().iterate()
    assert bus_of(busy).machine.core.received[wire.PUBLISH] == len(texts)
    busy.resume()
    assert received(subscriber) == texts


def test_an_iteration_dials_within_its_budget(cluster):
    node = cluster.nodes[0]
    instance, dialled = node.running(), []
    start_connect = cluster.runtime.start_connect
    cluster.runtime.start_connect = lambda *where: dialled.append(where) or start_connect(*where)
    for port in range(40):
        node.execute("CLUSTER", "MEET", "127.0.0.1", 100 + port, 100 + port)
    allow_only_steps(instance.server.loop, 16)
    instance.server.cluster.tick()
    assert len(dialled) == 16
    instance.iterate()
    cluster.runtime.iterate()
    assert len(dialled) == 40

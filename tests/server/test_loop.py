"""The loop: the order in which it serves clients, and what happens to it when what it calls has a bug."""

from __future__ import annotations

import contextlib
import os
import random
import socket

import pytest

from gossamer.base.clock import ManualClock
from gossamer.base.errors import ServerEnds
from gossamer.base.limits import Limits
from gossamer.base.rng import Random64
from gossamer.commands.session import Session
from gossamer.commands.table import Command
from gossamer.engine.engine import Engine
from gossamer.server.command_table import all_commands
from gossamer.server.host import Host
from gossamer.server.loop import AFTER_BUG_MS, EARLY_FLUSH_BYTES, GROUP_CLIENTS, Loop, LoopHooks
from gossamer.server.network.connection import LONG_READS, READ_BYTES, Transport, adopt
from gossamer.server.network.listener import Listener
from gossamer.server.network.poller import READ
from support.in_process.engines import BugsKept
from support.wire import encode


class Broken(Transport):
    """TLS with a bug."""

    ended = False

    def is_established(self) -> bool:
        return True

    def receive(self, ciphertext: bytes) -> bytes:
        raise RuntimeError("planted")

    def close(self) -> bytes:
        return b""


class World:
    def __init__(self) -> None:
        self.clock = ManualClock()
        self.engine = Engine(self.clock, Limits(), Random64(1), 1)
        self.log = BugsKept()
        self.engine.backends.log = self.log
        self.engine.add_commands(all_commands())
        self.loop = Loop(self.engine, LoopHooks(), Host())

    def bugs(self) -> list[str]:
        return [f"{what}: {error}" for what, error in self.log.bugs]

    def connect(self) -> tuple[socket.socket, Loop]:
        ours, theirs = socket.socketpair()
        theirs.settimeout(60)
        self.connection = adopt(self.loop, ours, b"peer", b"local")
        return theirs, self.loop

    def ask(self, peer: socket.socket, request: bytes = b"PING\r\n") -> bytes:
        peer.sendall(request)
        self.loop.iterate()
        return peer.recv(1000)


def test_a_bug_closes_only_the_connection_that_hit_it() -> None:
    world = World()
    healthy, _ = world.connect()
    peer, _ = world.connect()
    world.connection.tls = Broken()
    assert world.ask(peer) == b""
    assert world.bugs() == ["a connection: planted"]
    assert world.ask(healthy) == b"+PONG\r\n"
    assert len(world.engine.clients) == 1


def test_a_bug_while_accepting_clients_keeps_the_listener_open() -> None:
    world = World()
    listening = socket.create_server(("127.0.0.1", 0))
    listening.setblocking(False)
    welcomed: list[int] = []

    def welcome(sock: socket.socket, peer: bytes, local: bytes, over_tls: bool) -> None:
        sock.close()
        welcomed.append(1)
        if len(welcomed) == 1:
            raise RuntimeError("planted")

    listener = Listener(listening, False, welcome)
    world.loop.add(listener.descriptor, listener)
    for _ in range(2):
        socket.create_connection(listening.getsockname(), 5).close()
        world.loop.iterate()
    assert len(welcomed) == 2 and world.bugs() == ["a connection: planted"]
    listening.close()


def test_a_late_timer_is_not_counted_in_the_duration_of_the_next_command() -> None:
    world = World()
    peer, _ = world.connect()

    def load_a_large_key() -> int:
        world.clock.advance_ms(1000)
        return -1

    world.loop.add_timer(0, load_a_large_key)
    world.clock.advance_ms(1000)
    assert world.ask(peer) == b"+PONG\r\n"
    assert world.ask(peer, b"SLOWLOG LEN\r\n") == b":0\r\n"


def test_a_failing_timer_runs_again_later_and_the_others_run_now() -> None:
    world = World()
    turns: list[str] = []

    def broken() -> int:
        turns.append("broken")
        raise RuntimeError("planted")

    def sound() -> int:
        turns.append("sound")
        return 10

    for call in (broken, sound):
        world.loop.add_timer(0, call)
    world.loop.iterate()
    assert turns == ["broken", "sound"]
    world.clock.advance_ms(AFTER_BUG_MS)
    world.loop.iterate()
    assert turns == ["broken", "sound", "broken", "sound"]


def test_a_fatal_error_ends_the_loop() -> None:
    world = World()

    def end() -> int:
        raise ServerEnds("the disk is gone")

    world.loop.add_timer(0, end)
    with pytest.raises(ServerEnds):
        world.loop.iterate()


def test_a_bug_in_a_command_that_is_served_after_a_wait_costs_its_client_the_reply() -> None:
    world = World()
    turns: list[int] = []

    def wait_then_fail(session: Session, argv: list[bytes]) -> None:
        turns.append(1)
        if len(turns) > 1:
            raise RuntimeError("planted")
        session.block([b"q"], 0)

    world.engine.add_commands((Command(b"bfail", wait_then_fail, 1, "write blocking", "list"),))
    waiting, _ = world.connect()
    other, _ = world.connect()
    waiting.sendall(b"BFAIL\r\n")
    world.loop.iterate()
    assert world.ask(other, b"RPUSH q x\r\n") == b":1\r\n"
    assert waiting.recv(100) == b"-ERR internal error in 'bfail'\r\n"
    assert world.ask(waiting) == b"+PONG\r\n"


def test_an_exception_of_a_reply_that_cannot_be_sent_leaves_no_descriptor_behind() -> None:
    world = World()
    peer, _ = world.connect()
    before = len(os.listdir("/proc/self/fd")) if os.path.isdir("/proc/self/fd") else 0
    world.connection.tls = Broken()
    peer.sendall(b"x")
    world.loop.iterate()
    peer.close()
    if before:
        assert len(os.listdir("/proc/self/fd")) == before - 2


def test_nothing_more_runs_for_a_connection_that_closed_while_its_replies_were_sent() -> None:
    world = World()
    healthy, _ = world.connect()
    world.ask(healthy, b"SETRANGE large %d x\r\n" % (2 * EARLY_FLUSH_BYTES))
    peer, loop = world.connect()
    peer.sendall(b"GET large\r\nSET behind 1\r\n")
    peer.shutdown(socket.SHUT_RD)
    loop.iterate()
    assert world.connection.closed and world.bugs() == []
    assert world.ask(healthy, b"EXISTS behind\r\n") == b":0\r\n"


def iterate_with(world: World, requests: list[bytes]) -> list[socket.socket]:
    """Each request comes from a new client, and the loop finds them all at once, in this order."""
    peers = []
    ready = []
    for request in requests:
        peers.append(world.connect()[0])
        peers[-1].sendall(request)
        ready.append((world.connection.descriptor, READ))
    world.engine.begin_iteration()
    world.loop.dispatch(ready)
    world.loop.after_events()
    return peers


def test_requests_that_arrive_together_run_in_the_order_of_their_reads() -> None:
    world = World()
    incr = encode(["INCR", "n"])
    requests = [incr, incr, b"INCR n\r\n", incr, incr + encode(["PING"]), *[incr] * (2 * GROUP_CLIENTS + 3)]
    peers = iterate_with(world, requests)
    assert [peer.recv(100).split()[0] for peer in peers] == [b":%d" % (n + 1) for n in range(len(peers))]
    assert world.bugs() == []


def test_a_request_that_was_read_does_not_run_once_its_client_is_killed() -> None:
    world = World()
    requests = [["CLIENT", "KILL", "ID", "2"], ["SET", "k", "v"], ["EXISTS", "k"]]
    peers = iterate_with(world, [encode(request) for request in requests])
    assert [peer.recv(100) for peer in peers] == [b":1\r\n", b"", b":0\r\n"]
    assert world.bugs() == []


def test_a_slow_command_serves_the_clients_read_after_it_once() -> None:
    world = World()

    def linger(session: Session, argv: list[bytes]) -> None:
        world.loop.iterate_within_command()
        session.reply.bulk_or_null(session.db.get_string(b"n"))

    world.engine.add_commands((Command(b"linger", linger, 1, "readonly", "string"),))
    incr = encode(["INCR", "n"])
    peers = iterate_with(world, [incr, encode(["LINGER"]), incr, incr])
    assert [peer.recv(100) for peer in peers] == [b":1\r\n", b"$1\r\n3\r\n", b":2\r\n", b":3\r\n"]
    assert world.bugs() == []


def test_a_bug_costs_only_its_own_connection_among_those_read_together() -> None:
    world = World()
    before, _ = world.connect()
    peer, _ = world.connect()
    world.connection.tls = Broken()
    behind, _ = world.connect()
    for sock in (before, peer, behind):
        sock.sendall(encode(["PING"]))
    world.loop.iterate()
    assert [sock.recv(100) for sock in (before, peer, behind)] == [b"+PONG\r\n", b"", b"+PONG\r\n"]
    assert world.bugs() == ["a connection: planted"]


def test_a_reply_leaves_although_the_input_ends_within_the_next_argument() -> None:
    world = World()
    peer, _ = world.connect()
    peer.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4 * READ_BYTES)
    peer.sendall((encode(["INCR", "n"]) + encode(["SET", "k", "x" * 300_000]))[:READ_BYTES])
    peer.shutdown(socket.SHUT_WR)
    world.loop.iterate()
    assert peer.recv(100) == b":1\r\n"
    world.loop.iterate()
    assert world.connection.closed and world.bugs() == []


def test_a_client_that_sends_long_values_gets_long_reads_until_it_stops() -> None:
    world = World()
    peer, _ = world.connect()
    peer.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4 * READ_BYTES)
    for seed in range(3):
        value = random.Random(seed).randbytes(100_000)
        assert world.ask(peer, encode([b"SET", b"k", value])) == b"+OK\r\n"
        assert world.connection.client.db.get_string(b"k") == value
    assert world.connection.client.read_events == 2 + 1 + 1
    for _ in range(LONG_READS):
        assert world.ask(peer) == b"+PONG\r\n"
    assert world.connection.next_read_bytes() == READ_BYTES


def test_the_local_address_is_asked_of_the_system_when_it_is_needed() -> None:
    world = World()

    def welcome(sock: socket.socket, peer: bytes, local: bytes, over_tls: bool) -> None:
        assert local == b""
        world.connection = adopt(world.loop, sock, peer, local)

    with socket.create_server(("127.0.0.1", 0)) as listening:
        listening.setblocking(False)
        world.loop.add(listening.fileno(), Listener(listening, False, welcome, names_local=False))
        with socket.create_connection(listening.getsockname(), 60) as peer:
            world.loop.iterate()
            addresses = b" addr=127.0.0.1:%d laddr=127.0.0.1:%d " % (
                peer.getsockname()[1],
                peer.getpeername()[1],
            )
            assert addresses in world.ask(peer, b"CLIENT INFO\r\n")
            world.connection.close()


@pytest.mark.parametrize("length", [8000, 8200, 65_000, 66_000, 200_000])
def test_long_values_of_several_clients_do_not_mix(length: int) -> None:
    world = World()
    peers = [world.connect()[0] for _ in range(3)]
    values = [random.Random(n).randbytes(length) for n in range(len(peers))]
    requests = [encode([b"SET", b"%d" % n, value]) for n, value in enumerate(values)]
    for peer in peers:
        peer.setblocking(False)
    while any(requests):
        for n, peer in enumerate(peers):
            with contextlib.suppress(BlockingIOError):
                requests[n] = requests[n][peer.send(requests[n]) :]
        world.loop.iterate()
    while world.loop.poller.poll(0):
        world.loop.iterate()
    db = world.connection.client.db
    assert [db.get_string(b"%d" % n) for n in range(len(peers))] == values

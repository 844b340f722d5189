"""The loop: what happens to it when what it calls has a bug."""

from __future__ import annotations

import os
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
from gossamer.server.loop import AFTER_BUG_MS, EARLY_FLUSH_BYTES, Loop, LoopHooks
from gossamer.server.network.connection import Transport, adopt
from gossamer.server.network.listener import Listener
from support.engines import BugsKept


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
        self.engine.doors.log = self.log
        self.engine.add_commands(all_commands())
        self.loop = Loop(self.engine, LoopHooks(), Host())

    def bugs(self) -> list[str]:
        return [f"{what}: {error}" for what, error in self.log.bugs]

    def connect(self) -> tuple[socket.socket, Loop]:
        ours, theirs = socket.socketpair()
        theirs.settimeout(5)
        self.connection = adopt(self.loop, ours, b"peer", b"local")
        return theirs, self.loop

    def ask(self, peer: socket.socket, request: bytes = b"PING\r\n") -> bytes:
        peer.sendall(request)
        self.loop.turn()
        return peer.recv(1000)


def test_a_bug_costs_the_connection_that_met_it_and_no_other() -> None:
    world = World()
    healthy, _ = world.connect()
    peer, _ = world.connect()
    world.connection.tls = Broken()
    assert world.ask(peer) == b""
    assert world.bugs() == ["a connection: planted"]
    assert world.ask(healthy) == b"+PONG\r\n"
    assert len(world.engine.clients) == 1


def test_a_bug_while_clients_are_welcomed_leaves_the_door_open() -> None:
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
        world.loop.turn()
    assert len(welcomed) == 2 and world.bugs() == ["a connection: planted"]
    listening.close()


def test_a_timer_with_a_bug_has_its_next_turn_later_and_the_others_theirs_now() -> None:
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
    world.loop.turn()
    assert turns == ["broken", "sound"]
    world.clock.advance_ms(AFTER_BUG_MS)
    world.loop.turn()
    assert turns == ["broken", "sound", "broken", "sound"]


def test_what_must_end_the_server_ends_the_loop() -> None:
    world = World()

    def end() -> int:
        raise ServerEnds("the disk is gone")

    world.loop.add_timer(0, end)
    with pytest.raises(ServerEnds):
        world.loop.turn()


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
    world.loop.turn()
    assert world.ask(other, b"RPUSH q x\r\n") == b":1\r\n"
    assert waiting.recv(100) == b"-ERR internal error in 'bfail'\r\n"
    assert world.ask(waiting) == b"+PONG\r\n"


def test_an_exception_of_a_reply_that_cannot_be_sent_leaves_no_descriptor_behind() -> None:
    world = World()
    peer, _ = world.connect()
    before = len(os.listdir("/proc/self/fd")) if os.path.isdir("/proc/self/fd") else 0
    world.connection.tls = Broken()
    peer.sendall(b"x")
    world.loop.turn()
    peer.close()
    if before:
        assert len(os.listdir("/proc/self/fd")) == before - 2


def test_nothing_more_runs_for_a_connection_that_closed_while_its_replies_left() -> None:
    world = World()
    healthy, _ = world.connect()
    world.ask(healthy, b"SETRANGE large %d x\r\n" % (2 * EARLY_FLUSH_BYTES))
    peer, loop = world.connect()
    peer.sendall(b"GET large\r\nSET behind 1\r\n")
    peer.shutdown(socket.SHUT_RD)
    loop.turn()
    assert world.connection.closed and world.bugs() == []
    assert world.ask(healthy, b"EXISTS behind\r\n") == b":0\r\n"

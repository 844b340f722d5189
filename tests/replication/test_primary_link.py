"""The link of a replica to its primary: what it accepts, and how long it waits."""

from __future__ import annotations

import pytest

from gossamer.base.clock import ManualClock
from gossamer.replication.position import Position
from gossamer.replication.primary_link import (
    CONNECT,
    CONNECTED,
    HANDSHAKE,
    TRANSFER,
    LinkBackend,
    PrimaryLink,
)
from gossamer.replication.replicas import Replicas, TransferBackend
from gossamer.replication.role import Role
from support.in_process.engines import new_engine

KNOWN = b"a" * 40
OTHER = b"b" * 40
UNPRINTABLE = b"\xff" * 40


class Bridge(LinkBackend):
    """A connection that opens at once, and a snapshot that is discarded."""

    def __init__(self) -> None:
        self.sent = b""
        self.told: list[str] = []

    def connect(self, host: bytes, port: int) -> None:
        self.sent = b""

    def send(self, data: bytes) -> None:
        self.sent += data

    def disconnect(self) -> None:
        self.told.append("disconnect")

    def begin_snapshot(self, size: int) -> None:
        self.told.append(f"begin {size}")

    def on_snapshot_bytes(self, data: bytes) -> None:
        self.told.append(f"take {len(data)}")

    def complete_snapshot(self) -> None:
        self.told.append("complete")

    def drop_snapshot(self) -> None:
        self.told.append("drop")


class Scene:
    """A link that has asked for the stream of a history that it knows."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.engine = new_engine(self.clock)
        self.replicas = Replicas(self.engine, TransferBackend(), b"c" * 40)
        self.backend = Bridge()
        self.link = PrimaryLink(self.engine, self.replicas, self.backend)
        role = Role(self.engine, self.replicas, self.link)
        role.begin_as_replica(b"primary", 6379, Position(KNOWN, 1000, 2))
        self.ask()

    def ask(self) -> None:
        self.link.connect()
        self.link.connected()
        self.link.receive(b"+PONG\r\n")
        while b"PSYNC" not in self.backend.sent:
            self.link.receive(b"+OK\r\n")

    def pass_second(self) -> None:
        self.clock.advance_ms(1000)
        self.engine.begin_iteration()
        self.link.each_second()


def test_a_newline_is_a_keepalive_while_the_psync_reply_is_pending() -> None:
    scene = Scene()
    timeout_s = scene.engine.config.settings.repl_timeout
    for _ in range(3 * timeout_s):
        scene.pass_second()
        scene.link.receive(b"\n")
    assert scene.link.state == HANDSHAKE
    scene.link.receive(b"+CONTINUE\r\n")
    assert scene.link.state == CONNECTED


def test_silence_ends_the_wait_for_the_answer_to_psync() -> None:
    scene = Scene()
    for _ in range(scene.engine.config.settings.repl_timeout + 1):
        scene.pass_second()
    assert scene.link.state == CONNECT


@pytest.mark.parametrize(
    "answer",
    [
        b"+CONTINUE " + UNPRINTABLE,
        b"+CONTINUE " + b"-" * 40,
        b"+FULLRESYNC " + UNPRINTABLE + b" 0",
        b"+FULLRESYNC " + OTHER + b" -1",
        b"+FULLRESYNC " + OTHER + b" 9223372036854775807",
        b"+FULLRESYNC " + OTHER + b" " + b"9" * 5000,
        b"+FULLRESYNC " + OTHER + b" 1e30",
        b"+FULLRESYNC " + OTHER[:39] + b" 0",
        b"+FULLRESYNC " + OTHER,
    ],
)
def test_an_impossible_reply_only_closes_the_connection(answer: bytes) -> None:
    scene = Scene()
    scene.link.receive(answer + b"\r\n")
    assert scene.link.state == CONNECT
    assert scene.replicas.stream.replication_id == KNOWN
    scene.ask()
    assert KNOWN in scene.backend.sent and b"1001" in scene.backend.sent


def test_continue_is_rejected_without_a_history() -> None:
    scene = Scene()
    scene.link.can_partial_resync = False
    scene.link.abort_link("to ask anew")
    scene.ask()
    assert b"$1\r\n?\r\n" in scene.backend.sent
    scene.link.receive(b"+CONTINUE " + OTHER + b"\r\n")
    assert scene.link.state == CONNECT


@pytest.mark.parametrize("header", [b"$-1", b"$9223372036854775807", b"$" + b"9" * 3000, b"$EOF:short", b"$"])
def test_a_snapshot_of_no_sensible_size_is_not_begun(header: bytes) -> None:
    scene = Scene()
    scene.link.receive(b"+FULLRESYNC " + OTHER + b" 0\r\n" + header + b"\r\nREDIS")
    assert scene.link.state == CONNECT
    assert not [word for word in scene.backend.told if word.startswith("begin")]


def test_a_snapshot_that_fails_before_it_is_complete_ends_the_connection() -> None:
    """As when it is loaded while it arrives: the rest of it must be discarded."""
    scene = Scene()
    scene.link.receive(b"+FULLRESYNC " + OTHER + b" 0\r\n$100\r\nREDIS")
    assert scene.link.state == TRANSFER
    scene.link.snapshot_loaded(False, 0)
    assert scene.link.state == CONNECT
    assert scene.backend.told == ["begin 100", "take 5", "disconnect"]


def test_a_snapshot_that_the_backend_refuses_at_once_is_never_complete() -> None:
    scene = Scene()

    def refuse(size: int) -> None:
        scene.link.abort_link("no room")

    scene.backend.begin_snapshot = refuse  # type: ignore[method-assign]
    scene.link.receive(b"+FULLRESYNC " + OTHER + b" 0\r\n$0\r\n")
    assert scene.link.state == CONNECT
    assert "complete" not in scene.backend.told

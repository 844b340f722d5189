"""The logs of slow commands, large requests and large replies, without a server."""

from __future__ import annotations

import pytest

from gossamer.engine.client import CLIENT_LARGE_REQUEST, Client
from gossamer.engine.engine import Engine
from gossamer.engine.observation.command_log import CommandLog, wire_bytes
from support.in_process.engines import new_engine
from support.wire import encode


@pytest.fixture
def engine() -> Engine:
    return new_engine()


def call(engine: Engine, client: Client, *words: bytes) -> bytes:
    engine.execute(client, list(words))
    answer = client.reply.out.getvalue()
    client.reply.out.truncate(0)
    return answer


def arrived(engine: Engine, client: Client, *words: bytes) -> bytes:
    """Run a request as if its bytes had been seen to be many."""
    client.flags |= CLIENT_LARGE_REQUEST
    try:
        return call(engine, client, *words)
    finally:
        client.flags &= ~CLIENT_LARGE_REQUEST


def shown(log: CommandLog) -> list[bytes]:
    return [entry.argv[0] for entry in log.entries()]


@pytest.mark.parametrize(
    "words", [[b"PING"], [b"SET", b"k", b"v" * 1000], [b"MGET", *[b"k"] * 120], [b"ECHO", b""]]
)
def test_the_size_of_a_request_is_what_was_sent(words: list[bytes]) -> None:
    assert wire_bytes(words) == len(encode(words))


def test_a_large_request_is_logged_once_also_within_a_transaction(engine: Engine) -> None:
    client = engine.new_client()
    engine.logs.large_requests.configure(100, 128)
    arrived(engine, client, b"SET", b"k", b"v" * 50)
    assert shown(engine.logs.large_requests) == []
    arrived(engine, client, b"SET", b"k", b"v" * 200)
    call(engine, client, b"MULTI")
    arrived(engine, client, b"APPEND", b"k", b"v" * 200)
    arrived(engine, client, b"EXEC")
    assert shown(engine.logs.large_requests) == [b"APPEND", b"SET"]
    assert engine.logs.large_requests.entries()[1].cost == wire_bytes([b"SET", b"k", b"v" * 200])


def test_a_large_reply_is_logged_with_its_size(engine: Engine) -> None:
    client = engine.new_client()
    call(engine, client, b"SET", b"k", b"v" * 200)
    engine.logs.large_replies.configure(200, 128)
    reply = call(engine, client, b"GET", b"k")
    call(engine, client, b"STRLEN", b"k")
    assert [(entry.argv[0], entry.cost) for entry in engine.logs.large_replies.entries()] == [
        (b"GET", len(reply))
    ]


def test_a_log_keeps_its_length_and_can_be_off(engine: Engine) -> None:
    log = CommandLog(0)
    log.configure(0, 2)
    for number in range(5):
        log.record([b"%d" % number], 1, 0, b"", b"")
    assert [entry.number for entry in log.entries()] == [4, 3]
    log.configure(0, 1)
    log.record([b"PING"], 1, 0, b"", b"")
    assert [entry.number for entry in log.entries()] == [5]
    log.configure(-1, 128)
    log.record([b"PING"], 1 << 40, 0, b"", b"")
    assert [entry.number for entry in log.entries()] == [5]
    assert log.watch_above > 1 << 60


def test_long_arguments_are_shortened() -> None:
    log = CommandLog(0)
    log.record([b"MSET", b"x" * 200, *[b"k"] * 40], 1, 0, b"", b"")
    argv = log.entries()[0].argv
    assert argv[1] == b"x" * 128 + b"... (72 more bytes)"
    assert len(argv) == 32 and argv[-1] == b"... (11 more arguments)"

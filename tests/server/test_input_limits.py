"""Clients that send more at once than they may: client-query-buffer-limit."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from support.servers import ServerAbsent, ServerProcess
from support.wire import encode

pytestmark = pytest.mark.processes

LIMIT = 1 << 20  # the least that the directive takes


@pytest.fixture(
    scope="module",
    params=["gossamer", pytest.param("valkey-server", marks=pytest.mark.peers)],
)
def server(request: pytest.FixtureRequest) -> Iterator[ServerProcess]:
    try:
        server = ServerProcess(request.param, ["--client-query-buffer-limit", str(LIMIT)])
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is absent")
    yield server
    server.stop()


SMALL = encode(["SET", "k", "x" * 1000])


@pytest.mark.parametrize(
    ("first", "rest", "stays"),
    [
        ([], encode(["SET", "k", "x" * (LIMIT - 1000)]), True),
        ([], encode(["SET", "k", "x" * (LIMIT + 1000)]), False),
        ([], encode(["MSET", *["k", "x" * 1000] * 3000]), True),
        ([], SMALL * 3000, True),
        (["MULTI"], SMALL * 900, True),
        (["MULTI"], SMALL * 3000, False),
        (["BLPOP", "q", "0"], SMALL * 900, True),
        (["BLPOP", "q", "0"], SMALL * 3000, False),
    ],
    ids=["argument", "long argument", "arguments", "pipeline", "queue", "long queue", "behind a wait",
        "much behind a wait"],
)  # fmt: skip
def test_a_client_that_sends_too_much_at_once_is_closed(
    server: ServerProcess, first: list[str], rest: bytes, stays: bool
) -> None:
    with server.client() as client, server.client() as other:
        other.call("DEL", "q")
        client.send_raw((encode(first) if first else b"") + rest)
        if not stays:
            with pytest.raises(ConnectionError):
                while True:
                    client.read()
            return
        client.send("PING")
        other.call("RPUSH", "q", "x")  # for the blocked client
        if first == ["MULTI"]:
            client.send("DISCARD")
            client.send("PING")
        while client.read().raw != b"+PONG\r\n":
            pass


def test_the_limits_before_a_login_apply_right_after_a_reset(server: ServerProcess) -> None:
    with server.client() as admin, server.client() as client:
        assert not admin.call("CONFIG", "SET", "requirepass", "secret").is_error
        try:
            assert not client.call("AUTH", "secret").is_error
            client.send_raw(encode(["RESET"]) + b"*11\r\n")
            assert client.read().plain() == b"RESET"
            assert b"unauthenticated multibulk length" in client.read().raw
        finally:
            assert not admin.call("CONFIG", "SET", "requirepass", "").is_error

"""Which requests wait while clients are paused, on Gossamer and on the real servers."""

from __future__ import annotations

import pytest

from conformance.releases import PROGRAMS, RELEASES
from support.servers import ServerAbsent, ServerProcess, wait_until
from support.wire import WireClient, encode

pytestmark = pytest.mark.peers

REQUESTS: list[list[tuple[str, ...]]] = [
    [("GET", "k")],
    [("SET", "k", "v")],
    [("GETEX", "k")],
    [("PUBLISH", "c", "m")],
    [("SPUBLISH", "c", "m")],
    [("PFCOUNT", "h")],
    [("PFADD", "h", "a")],
    [("FLUSHALL",)],
    [("MULTI",), ("GET", "k"), ("EXEC",)],
    [("MULTI",), ("SET", "k", "w"), ("EXEC",)],
    [("MULTI",), ("PUBLISH", "c", "m"), ("EXEC",)],
    [("EVAL", "return 1", "0")],
    [("EVAL_RO", "return 1", "0")],
    [("EVAL", "#!lua flags=no-writes\nreturn 1", "0")],
    [("EVAL", "#!lua\nreturn 1", "0")],
    [("EVAL", "#!lua flags=nothing\nreturn 1", "0")],
    [("EVALSHA", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "0")],
    [("FCALL", "writer", "0")],
    [("FCALL", "reader", "0")],
    [("FCALL", "nothing", "0")],
    [("WAIT", "0", "0")],
]
LIBRARY = (
    "#!lua name=lib\n"
    "redis.register_function('writer', function() return 1 end)\n"
    "redis.register_function{function_name='reader', callback=function() return 2 end, flags={'no-writes'}}"
)


def settle(control: WireClient) -> None:
    for _ in range(2):
        control.call("PING")


def waiting(server: ServerProcess) -> list[tuple[tuple[str, ...], list[bytes], list[bytes]]]:
    """Of each request what was answered during the pause and what after it."""
    found = []
    control = server.client()
    control.call("FUNCTION", "LOAD", "REPLACE", LIBRARY)
    for request in REQUESTS:
        with server.client() as client:
            client.call("PING")
            control.call("CLIENT", "PAUSE", "60000", "WRITE")
            for words in request:
                client.send(*words)
            settle(control)
            during = [reply.raw[:40] for reply in client.available()]
            assert control.call("CLIENT", "UNPAUSE").raw == b"+OK\r\n"
            after = [client.read().raw[:40] for _ in request[len(during) :]]
            assert client.call("ECHO", "last").value == b"last"
            found.append((request[0] if len(request) == 1 else request[1], during, after))
    return found


@pytest.mark.parametrize("compat", RELEASES)
def test_the_same_requests_wait_for_the_end_of_a_pause_of_writes(compat: str) -> None:
    pytest.importorskip("lupa")
    outcomes = []
    for kind, arguments in (("gossamer", ["--compat", compat]), (PROGRAMS[compat], [])):
        try:
            with ServerProcess(kind, arguments) as server:
                outcomes.append(waiting(server))
        except ServerAbsent as absent:
            pytest.skip(f"{absent} is absent")
    for mine, other in zip(*outcomes, strict=True):
        assert mine == other


@pytest.mark.parametrize("compat", RELEASES)
def test_a_paused_pipeline_ends_before_that_of_a_client_which_it_has_unblocked(compat: str) -> None:
    for kind, arguments in ((PROGRAMS[compat], []), ("gossamer", ["--compat", compat])):
        try:
            with ServerProcess(kind, arguments) as server:
                control, consumer, producer = server.client(), server.client(), server.client()
                consumer.send_raw(encode(["BLPOP", "q", "0"]) + encode(["GET", "k"]))
                wait_until(lambda: server.info("clients")["blocked_clients"] == "1")
                control.call("CLIENT", "PAUSE", "60000", "WRITE")
                producer.send_raw(encode(["RPUSH", "q", "a"]) + encode(["SET", "k", "v"]))
                wait_until(lambda: server.info("clients")["blocked_clients"] == "2")
                control.call("CLIENT", "UNPAUSE")
                assert [consumer.read().plain() for _ in range(2)] == [[b"q", b"a"], b"v"], kind
        except ServerAbsent as absent:
            pytest.skip(f"{absent} is absent")

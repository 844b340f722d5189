"""Client-side caching between connections that must be named: redirection, expiry, the limit of the table."""

from __future__ import annotations

import pytest

from conformance.releases import PROGRAMS, RELEASES
from support.servers import ServerAbsent, ServerProcess, wait_until
from support.wire import Reply, WireClient

pytestmark = pytest.mark.peers


def on_both(compat: str, scenario: object) -> None:
    """The scenario has the same outcome on Gossamer and on the real server."""
    outcomes = []
    for kind, arguments in (("gossamer", ["--compat", compat]), (PROGRAMS[compat], [])):
        try:
            with ServerProcess(kind, [*arguments, "--enable-debug-command", "yes"]) as server:
                outcomes.append(scenario(server))  # type: ignore[operator]
        except ServerAbsent as absent:
            pytest.skip(f"{absent} is absent")
    assert outcomes[0] == outcomes[1]
    assert outcomes[0], "the scenario shows nothing"


def heard(client: WireClient, count: int = 1) -> list[bytes]:
    """The next messages, whatever number is awaited, and those that came with them."""
    replies: list[Reply] = [client.read() for _ in range(count)]
    return [reply.raw for reply in replies + client.available()]


@pytest.mark.parametrize("compat", RELEASES)
def test_a_resp2_client_receives_redirected_invalidations(compat: str) -> None:
    def scenario(server: ServerProcess) -> list[object]:
        reader, listener, writer = server.client(), server.client(), server.client()
        number = int(str(listener.call("CLIENT", "ID").value))
        listener.call("SUBSCRIBE", "__redis__:invalidate")
        assert not reader.call("CLIENT", "TRACKING", "ON", "REDIRECT", str(number)).is_error
        assert reader.call("CLIENT", "GETREDIR").value == number
        assert reader.call("CLIENT", "TRACKINGINFO").plain()[3] == number
        reader.call("MGET", "x", "y")
        writer.call("SET", "x", "1")
        told: list[object] = list(heard(listener))
        writer.call("SET", "x", "2")  # no client has read it since
        writer.call("FLUSHALL")
        told += heard(listener)
        return told

    on_both(compat, scenario)


@pytest.mark.parametrize("compat", RELEASES)
def test_a_client_is_notified_when_its_redirect_target_is_gone(compat: str) -> None:
    def scenario(server: ServerProcess) -> list[object]:
        reader, listener, writer = server.client(3), server.client(3), server.client()
        number = listener.call("CLIENT", "ID").value
        reader.call("CLIENT", "TRACKING", "ON", "REDIRECT", str(number))
        reader.call("GET", "x")
        listener.close()
        wait_until(lambda: writer.call("CLIENT", "LIST", "ID", str(number)).plain() == b"")
        writer.call("SET", "x", "1")
        told = [raw.replace(str(number).encode(), b"its listener") for raw in heard(reader)]
        flags = reader.call("CLIENT", "TRACKINGINFO").plain()[1]
        shown = reader.call("CLIENT", "INFO").plain().split(b"flags=")[1].split()[0]
        return [told, flags, shown]

    on_both(compat, scenario)


@pytest.mark.parametrize("compat", RELEASES)
def test_an_expired_key_is_invalidated(compat: str) -> None:
    def scenario(server: ServerProcess) -> list[object]:
        reader, prefix_listener, writer = server.client(3), server.client(3), server.client()
        reader.call("CLIENT", "TRACKING", "ON")
        prefix_listener.call("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "e")
        # The key is read before it can expire, and is removed only after its creation has been announced.
        assert not writer.call("DEBUG", "SET-ACTIVE-EXPIRE", "0").is_error
        reader.pipeline([("MULTI",), ("SET", "e", "1", "PX", "30"), ("GET", "e"), ("EXEC",)])
        told: list[object] = [heard(prefix_listener)]
        assert reader.available() == []
        writer.call("DEBUG", "SET-ACTIVE-EXPIRE", "1")
        return [*told, heard(reader), heard(prefix_listener)]

    on_both(compat, scenario)


@pytest.mark.parametrize("compat", RELEASES)
def test_the_table_keeps_to_its_limit_and_info_counts_it(compat: str) -> None:
    def scenario(server: ServerProcess) -> list[object]:
        reader, other = server.client(3), server.client(3)
        reader.call("CONFIG", "SET", "tracking-table-max-keys", "2")
        reader.call("CLIENT", "TRACKING", "ON")
        other.call("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "a", "PREFIX", "b")
        replies: list[Reply] = []
        for number in range(6):
            reader.send("GET", f"k{number}")
        reader.send("PING")
        while not replies or replies[-1].raw != b"+PONG\r\n":
            replies.append(reader.read())
        forgotten = sum(reply.is_push for reply in replies)
        info_fields = [
            line for line in other.call("INFO").plain().split(b"\r\n") if line.startswith(b"tracking_")
        ]
        return [forgotten, info_fields]

    on_both(compat, scenario)


@pytest.mark.parametrize("compat", RELEASES)
def test_a_broadcast_has_all_keys_of_a_prefix_except_the_clients_own_writes(compat: str) -> None:
    def scenario(server: ServerProcess) -> list[object]:
        listener, writer = server.client(3), server.client(3)
        listener.call("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "k", "PREFIX", "z", "NOLOOP")
        listener.call("MSET", "k3", "1", "z2", "2")
        writer.call("CLIENT", "TRACKING", "ON", "BCAST")
        writer.send("MSET", "k2", "1", "k1", "2", "z1", "1", "o", "2")
        return [heard(listener, 2), heard(writer, 2)]

    on_both(compat, scenario)


@pytest.mark.parametrize("compat", RELEASES)
def test_noloop_does_not_hide_the_writes_of_a_script_from_a_broadcast(compat: str) -> None:
    def scenario(server: ServerProcess) -> list[bytes]:
        with server.client(protocol=3) as client:
            client.call("CLIENT", "TRACKING", "ON", "BCAST", "NOLOOP")
            client.call("SET", "plain", "1")
            client.call("EVAL", "return redis.call('SET', 'scripted', 1)", "0")
            return heard(client)

    on_both(compat, scenario)


@pytest.mark.parametrize("compat", RELEASES)
def test_the_same_one_of_several_overlapping_prefixes_is_named(compat: str) -> None:
    def scenario(server: ServerProcess) -> bytes:
        with server.client() as client:
            client.call("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "az", "PREFIX", "ab")
            return client.call("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "a").raw

    on_both(compat, scenario)


@pytest.mark.parametrize("compat", RELEASES)
def test_a_flush_and_its_invalidation_reach_the_caller_in_the_same_order(compat: str) -> None:
    flushes = [
        [("FLUSHALL",)],
        [("FLUSHDB", "sync")],
        [("FLUSHALL", "ASYNC")],
        [("MULTI",), ("FLUSHALL", "SYNC"), ("EXEC",)],
        [("EVAL", "return redis.call('FLUSHALL', 'SYNC')", "0")],
        [("CONFIG", "SET", "lazyfree-lazy-user-flush", "yes"), ("FLUSHALL",)],
        [("FLUSHALL", "SYNC")],
    ]

    def scenario(server: ServerProcess) -> list[object]:
        client, told = server.client(3), []
        client.call("CLIENT", "TRACKING", "ON")
        for requests in flushes:
            for words in requests:
                client.send(*words)
            told.append([client.read().raw for _ in range(len(requests) + 1)])
        for words in (("CLIENT", "REPLY", "SKIP"), ("FLUSHALL", "SYNC"), ("PING",)):
            client.send(*words)
        while told[-1] != b"+PONG\r\n":
            told.append(client.read().raw)
        return told

    on_both(compat, scenario)

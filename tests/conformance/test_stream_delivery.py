"""Idempotent XADD and XREADGROUP CLAIM depend on the clock, so Gossamer and Redis each face the same assertions."""

import pytest

from support.servers import start_gossamer, start_peer, wait_until
from support.systems.replicas import attach, catch_up, pairs

pytestmark = pytest.mark.processes

STARTERS = [start_gossamer, pytest.param(start_peer, marks=pytest.mark.peers)]


@pytest.fixture(scope="module", params=STARTERS)
def server(request):
    with request.param("redis:8.8", "--stream-idmp-maxsize", "2") as process:
        yield process


@pytest.fixture
def run_line(server):
    with server.client() as client:
        client.call("FLUSHALL")
        yield lambda line: client.call(*line.split()).plain()


def test_a_repeated_message_is_added_once_while_it_is_remembered(run_line):
    first = run_line("XADD s IDMP p 1 * f v")
    run_line("DEBUG RELOAD")
    assert run_line("XADD s IDMP p 1 * other content") == first != run_line("XADD s IDMP q 1 * f v")
    assert (
        run_line("XADD s IDMPAUTO p * a 1 b 2")
        == run_line("XADD s IDMPAUTO p * b 2 a 1")
        != run_line("XADD s IDMPAUTO p * a 2 b 1")
    )
    assert run_line("XADD s IDMP p 1 * f v") != first
    info = pairs(run_line("XINFO STREAM s"))
    assert [
        info[name]
        for name in (b"length", b"pids-tracked", b"iids-tracked", b"iids-added", b"iids-duplicates")
    ] == [5, 2, 3, 5, 2]


@pytest.mark.peers
def test_a_message_that_is_sent_again_after_its_duration_reaches_the_replica(server, run_line):
    start_replica = start_peer if server.kind == "gossamer" else start_gossamer
    with start_replica("redis:8.8") as replica, replica.client() as reader, server.client() as client:
        attach(replica, server)
        run_line("XADD s 1 f v")
        run_line("XCFGSET s IDMP-DURATION 1")
        first = run_line("XADD s IDMP p 1 * f v")
        wait_until(lambda: run_line("XADD s IDMP p 1 * f v") != first)
        catch_up(client)
        assert reader.call("XRANGE", "s", "-", "+").plain() == run_line("XRANGE s - +")


@pytest.mark.parametrize("by_nack", [False, True])
def test_a_blocked_claim_wakes_when_an_entry_becomes_claimable(server, run_line, by_nack):
    for line in ("XADD s 1 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >"):
        run_line(line)
    with server.client() as waiter:
        waiter.send(*f"XREADGROUP GROUP g d BLOCK 0 CLAIM {900000 if by_nack else 300} STREAMS s >".split())
        if by_nack:
            wait_until(lambda: b"blocked_clients:1" in run_line("INFO clients"))
            run_line("XNACK s g FAIL IDS 1 1")
        [[_, [[entry, _, idle, deliveries]]]] = waiter.read().plain()
    assert (entry, deliveries) == (b"1-0", 1) and idle >= 300
    assert run_line("XPENDING s g")[3] == [[b"d", b"1"]]


@pytest.mark.parametrize("removal", ["XDEL s 2", "XTRIM s MAXLEN 1"])
def test_a_group_that_has_read_everything_has_no_lag(run_line, removal):
    read = "XREADGROUP GROUP g c COUNT 1 STREAMS s >"
    for line in ("XADD s 1 f v", "XADD s 2 f v", "XADD s 3 f v", "XGROUP CREATE s g 0", read, removal, read):
        run_line(line)
    assert run_line("XINFO GROUPS s")[0][-4:] == [b"entries-read", 3, b"lag", 0]

"""Errors that the doctor's two seconds miss, applications that write to a Sentinel, and the limits of the survey."""

import json
import time

import pytest

from gossamer.ops.sampling import key_survey
from support.servers import ServerProcess
from support.systems.sentinels import NAME, SentinelGroup
from support.timeouts import NO_SLOW_LOG
from support.tools.data_path import at, do
from support.tools.incidents import examination, in_step
from support.tools.manager import run_tool
from support.tools.plans import ProcessOperator
from support.tools.system_incidents import GOSSAMER, REDIS, VALKEY, mainly_on

pytestmark = pytest.mark.peers
MB = 1 << 20


def report(server, work=lambda: None):
    with in_step(work):
        _, output, text = run_tool(["doctor", "--json", at(server)])
    return json.loads(output), text


def past_errors(server):
    gaps = report(server)[0]["unchecked"]
    return "".join(each["why"] for each in gaps if each["what"] == "errors before this run")


@mainly_on(REDIS, VALKEY, GOSSAMER, "redis-server")
def test_infrequent_errors_of_an_application_leave_a_trace(product):
    with ServerProcess(product, NO_SLOW_LOG) as server:
        do(server, "SET text x")
        assert not past_errors(server) and not past_errors(server)  # the doctor's own PING gets NOAUTH
        with server.client() as client:
            client.call("EVALSHA", "0" * 40, 0)
            assert "NOSCRIPT" in (why := past_errors(server)) and "NOAUTH" not in why and "ERR" not in why
            client.call("INCR", "text")
            client.call("RESET")
            assert client.call("GET", "text").raw.startswith(b"-NOAUTH")
        assert "ERR, NOAUTH, NOSCRIPT" in past_errors(server)


@mainly_on(VALKEY, REDIS, GOSSAMER, "redis-server")
def test_an_application_that_writes_to_a_sentinel_is_named(product, stack):
    group = stack.enter_context(SentinelGroup([product], [product], quorum=1, server_arguments=NO_SLOW_LOG))
    (sentinel,), (primary,) = group.sentinels, group.servers
    clients = [stack.enter_context(sentinel.client())]

    def write():
        return not clients[-1].call("SET", "order", 1).is_error

    def use_sentinel_mode():
        clients[0].close()
        assert sentinel.primary_port() == primary.port
        clients.append(stack.enter_context(primary.client()))

    def probe():
        """As a library or an exporter does on each new connection."""
        with sentinel.client() as client:
            client.pipeline([("CLIENT", "NO-SUCH"), ("SLOWLOG", "LEN"), ("SENTINEL", "MASTERS")])

    document, text = report(sentinel, probe)
    assert "sentinel-clients" not in [each["kind"] for each in document["findings"]]
    assert f"{at(sentinel)} answers as a Sentinel" in text
    assert any("it is a Sentinel" in each["why"] for each in document["unchecked"])

    # A connection without a known command is new for its first seconds.
    time.sleep(2.1)
    assert not write()
    (notice,) = [each for each in report(sentinel)[0]["findings"] if each["kind"] == "sentinel-clients"]
    assert notice["severity"] == "notice"
    with in_step(write):
        status, findings, plans = examination([at(sentinel)])
    assert status == 3 and findings[0]["kind"] == "sentinel-clients" and "127.0.0.1:" in findings[0]["who"]
    assert NAME in plans[0]["steps"][0]["text"]
    ProcessOperator([], {"use-sentinel-mode": use_sentinel_mode}).follow(plans)
    assert write() and "sentinel-clients" not in [
        each["kind"] for each in report(sentinel, write)[0]["findings"]
    ]


@mainly_on("redis-server", REDIS)
def test_a_survey_says_that_it_has_ended_early_and_counts_few_hits(product, monkeypatch):
    monkeypatch.setattr(key_survey, "LARGE_SEARCH_S", 0.0)
    with ServerProcess(product, [*NO_SLOW_LOG, "--enable-debug-command", "yes"]) as server:
        do(server, "DEBUG POPULATE 30000")
        names = server.value("SCAN", 0, "COUNT", 3000)[1]
        for name in [name for name in (b"key:%d" % n for n in range(100)) if name not in names][:5]:
            server.call("SETRANGE", name, 2 * MB, "x")
        do(server, f"CONFIG SET maxmemory {server.info()['used_memory']}")
        (memory,) = [each for each in report(server)[0]["findings"] if each["kind"] == "memory"]
        assert "the search ended before" in memory["why"] and "--memkeys" in memory["remedy"]
        assert int(server.info()["keyspace_hits"]) < 3000

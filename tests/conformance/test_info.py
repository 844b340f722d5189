"""INFO has the fields of the real server, section by section and in its order."""

from __future__ import annotations

import re
from collections.abc import Callable

import pytest

from conformance.releases import RELEASES
from support.servers import COMPRESSES, ServerAbsent, ServerPool, ServerProcess, start_gossamer, wait_until
from support.wire import WireClient

pytestmark = pytest.mark.peers

SECTIONS = [
    "server", "clients", "memory", "persistence", "stats", "replication", "cpu", "cluster", "keyspace",
    "errorstats", "modules", "threads", "keysizes", "tls", "scriptingengines",
]  # fmt: skip
KEPT_IN_72 = ("client_query_buffer_limit_disconnections", "client_output_buffer_limit_disconnections")
COMPRESSION_FIELDS = """value_compression used_memory_uncompressed used_memory_uncompressed_human compressed_keys
    compression_dictionaries compression_pending_bytes compression_cache_bytes compression_in_progress"""
OWN_FIELDS = (
    "rdb_current_bgsave_type",
    "rdb_last_bgsave_type",
    "aof_current_rewrite_type",
    "aof_last_rewrite_type",
    *(COMPRESSION_FIELDS.split() if COMPRESSES else ()),
)
REQUESTS = [[section] for section in SECTIONS] + [
    [],
    ["default"],
    ["nosuch"],
    ["server", "nosuch", "cpu"],
    ["SERVER"],
    ["debug"],
    ["default", "debug"],
]
# These have lines for what was called, in no order.
HEADINGS = [["all"], ["everything"], ["all", "debug"], ["commandstats", "debug", "latencystats"]]


def field_names(client: WireClient, sections: list[str]) -> list[str]:
    """Headings and names of fields; without those that only Gossamer has, and built-in modules."""
    text = client.call("INFO", *sections).plain().decode()
    return [
        name
        for line in text.split("\r\n")
        if not (name := line.split(":")[0]).startswith("gossamer_") and name not in ("module", *OWN_FIELDS)
    ]


Both = Callable[[str], tuple[WireClient, WireClient]]


@pytest.fixture
def both(servers: ServerPool) -> Both:
    """A client of Gossamer and one of the real server, both servers in the same state."""

    def connect(compat: str) -> tuple[WireClient, WireClient]:
        try:
            clients = servers.get("gossamer", compat).client(), servers.get("peer", compat).client()
        except ServerAbsent as absent:
            pytest.skip(f"{absent} is absent")
        for client in clients:
            client.pipeline(
                [("CONFIG", "RESETSTAT"), ("FLUSHALL",), ("SET", "k", "v", "EX", "100"), ("LPUSH", "k", "x")]
            )
        return clients

    return connect


@pytest.mark.parametrize("sections", REQUESTS, ids=lambda sections: "+".join(sections) or "none")
@pytest.mark.parametrize("compat", RELEASES)
def test_a_section_has_the_real_servers_fields(compat: str, sections: list[str], both: Both) -> None:
    ours, theirs = both(compat)
    extra = KEPT_IN_72 if compat == "redis:7.2" else ()
    assert [name for name in field_names(ours, sections) if name not in extra] == field_names(
        theirs, sections
    )


def test_the_default_release_counts_clients_closed_for_their_buffers(servers: ServerPool) -> None:
    with servers.get("gossamer", "redis:7.2").client() as client:
        assert set(KEPT_IN_72) < set(field_names(client, ["stats"]))


def test_key_sizes_are_those_of_redis(both: Both) -> None:
    found = []
    for client in both("redis:8.8"):
        for size in (0, 1, 3, 4, 1500):
            client.call("SET", size, "x" * size)
            for name in ("RPUSH", "SADD", "HSET", "ZADD"):
                client.call(name, f"{name}{size}", *range(2 * size))
        found.append(client.call("INFO", "keysizes").plain())
    assert found[0] == found[1]


@pytest.mark.parametrize("sections", HEADINGS, ids=lambda sections: "+".join(sections))
@pytest.mark.parametrize("compat", RELEASES)
def test_info_arguments_select_the_same_sections(compat: str, sections: list[str], both: Both) -> None:
    found = [re.findall(rb"# .*\r", client.call("INFO", *sections).plain()) for client in both(compat)]
    assert found[0] == found[1]


def test_custom_script_errors_share_a_counter_above_a_limit(both: Both) -> None:
    found = []
    for client in both("valkey:8.0"):
        script = "return redis.error_reply(ARGV[1])"
        client.call("GET")
        words = ["A#b:c d", "none", "W" * 40 + " x", *[f"E{number} x" for number in (*range(140), 3, 200)]]
        client.pipeline([("EVAL", script, "0", word) for word in words])
        found.append(sorted(client.call("INFO", "errorstats").plain().splitlines()))
    assert found[0] == found[1]
    assert b"errorstat_ERRORSTATS_OVERFLOW:count=16" in found[0]


# -- figures that move ---------------------------------------------------------------------------------------


def test_the_event_loop_reports_its_load() -> None:
    with (
        start_gossamer("valkey:8.0", "--appendonly", "yes", "--hz", "100") as server,
        server.client() as client,
    ):
        client.pipeline([("SET", str(number), "x" * 1000) for number in range(200)])
        client.call("EVAL", "for i=1,1000 do redis.call('SET',KEYS[1],i) end", "1", "k")
        wait_until(
            lambda: int(client.info("stats")["instantaneous_eventloop_cycles_per_sec"]) > 0,
            what="a sample",
        )
        # A flush that the cron gets to first counts as the cron's time.
        wait_until(
            lambda: (
                client.call("INCR", "n").plain() and client.info("debug")["eventloop_duration_aof_sum"] != "0"
            )
        )
        found = {name: int(value) for name, value in client.info("debug").items()}
        assert found["eventloop_cmd_per_cycle_max"] > 1
        stats = client.info("stats")
        total, commands = int(stats["eventloop_duration_sum"]), int(stats["eventloop_duration_cmd_sum"])
        assert 0 < commands < total
        assert 0 < found["eventloop_duration_max"] <= total
        assert 0 < found["eventloop_duration_cron_sum"] < total
        assert 0 < found["eventloop_duration_aof_sum"] < total


def test_a_running_snapshot_reports_its_progress() -> None:
    with start_gossamer("redis:7.0") as server, server.client() as client:
        client.call("DEBUG", "POPULATE", "30000")  # the child needs at least 15 seconds
        assert client.info("persistence")["current_save_keys_total"] == "0"
        client.call("CONFIG", "SET", "rdb-key-save-delay", "500")
        client.call("BGSAVE")
        wait_until(lambda: saved_keys(server) >= 1025, what="the second report of the child")
        found = client.info("persistence")
        assert found["current_save_keys_total"] == "30000"
        processed = int(found["current_save_keys_processed"])
        assert processed % 1024 == 1
        assert found["current_fork_perc"] == f"{processed / 300:.2f}"
        client.call("FLUSHALL")  # gives the snapshot up
        assert client.info("persistence")["current_save_keys_total"] == "0"


def saved_keys(server: ServerProcess) -> int:
    with server.client() as client:
        return int(client.info("persistence")["current_save_keys_processed"])

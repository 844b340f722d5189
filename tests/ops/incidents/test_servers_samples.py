"""The rules for one server on made-up samples: what takes too long, or too much memory, on a real server."""

import json
import shutil
import subprocess
import sys
from dataclasses import replace

import pytest

from gossamer.ops.common.commands import (
    cli_command,
    shell_word,
)
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.common.reports import Info
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING
from gossamer.ops.diagnosis.rules.access import granting_rule
from gossamer.ops.sampling import acl_log, client_list
from gossamer.ops.sampling.latency_events import LATENCY_EVENTS
from gossamer.ops.sampling.probes import Question
from gossamer.ops.sampling.samples import NodeSample, Sample, SystemSample
from gossamer.ops.sampling.slow_log import SLOW_LOG, name_and_key
from gossamer.ops.screens.readings import Readings

NOW = 1_000_000
MB = 1 << 20


def alerts(*samples):
    """The alerts after samples that are two seconds apart, of which the last is taken NOW."""
    readings = Readings()
    for number, given in enumerate(samples, 1):
        at = NOW - 2 * (len(samples) - number)
        fields = {
            name: json.dumps(value) if name.startswith("probe_") else str(value)
            for name, value in given.items()
        }
        node = NodeSample("a:1", "s", 1, at=at, fields={"role": "master", "run_id": "r", **fields})
        reading = readings.add_sample(Sample(at, [SystemSample("s", "single")], [node]))
    return {alert.kind: alert for alert in reading.alerts}


def severities(*samples):
    return {kind: alert.severity for kind, alert in alerts(*samples).items()}


def stat(calls=0, usec=0, rejected=0, failed=0):
    return f"calls={calls},usec={usec},rejected_calls={rejected},failed_calls={failed}"


def stalls(*ages_s, duration_us=200_000, command="HGETALL"):
    entries = [[-age, NOW - age, duration_us, command, "big", "c:9", "report"] for age in ages_s]
    return {"probe_slow_log": entries}


@pytest.mark.parametrize(
    ("ages_s", "severity"),
    [
        ((7, 17, 27), WARNING),
        ((7, 17), WARNING),
        ((4, 4, 5, 14, 14, 15), WARNING),
        ((40, 50, 60), NOTICE),
        ((3, 4, 5, 6), NOTICE),
        ((5,), None),
        ((5, 3600), None),
        ((3000, 3010, 3020), None),
    ],
)
def test_stalls_count_until_the_next_one_is_overdue(ages_s, severity):
    assert severities(stalls(*ages_s), stalls(*ages_s)).get("slow-commands") == severity


def test_stalls_by_different_commands_do_not_recur():
    both = {"probe_slow_log": [*stalls(7)["probe_slow_log"], *stalls(17, command="SORT")["probe_slow_log"]]}
    assert severities(both, both) == {"slow-commands": NOTICE}


def test_a_slow_leak_counts_if_it_reaches_the_limit_soon():
    assert "reached in 3 min" in alerts(*map(connected, (80, 90, 100)))["connections"].why
    assert not alerts(*(connected(count) | {"maxclients": 10_000} for count in (80, 90, 100)))


@pytest.mark.parametrize(("idle_s", "rejected", "is_found"), [(60, 0, True), (600, 0, False), (60, 1, False)])
def test_a_flush_before_the_run_is_named(idle_s, rejected, is_found):
    listed = client_list.digest([f"id=1 addr=c:9 name=ci idle={idle_s} cmd=flushall".encode()])
    found = alerts({"probe_clients": listed._replace(at=NOW), "cmdstat_flushall": stat(1, rejected=rejected)})
    assert [(each.who, each.since) for each in found.values()] == [
        ("FLUSHALL from c:9 (ci)", NOW - 60)
    ] * is_found


@pytest.mark.parametrize(("key", "rule"), [("a:1", "~a:1"), ("*", r"~\*"), ("a" * 128, "")])
def test_a_remedy_grants_only_the_denied_key(key, rule):
    assert granting_rule(acl_log.Denial("key", key, "app", True, "get", "c:9", 3, 0, 0)) == rule


def test_a_failed_handshake_is_no_outage():
    node = NodeSample(
        "a:1",
        "s",
        1,
        problem="TLS: certificate verify failed: self-signed certificate",
        cause=ErrorCause.UNKNOWN_CA,
    )
    [alert] = Readings().add_sample(Sample(NOW, [SystemSample("s", "single")], [node])).alerts
    assert alert.kind == "login" and "--cacert" in alert.remedy()


def test_stalls_are_dated_by_our_clock_and_name_their_cause():
    ahead = {"server_time_usec": (NOW + 500) * 10**6, **stalls(-493, -483, -473)}
    alert = alerts(ahead)["slow-commands"]
    assert (alert.since, alert.who) == (NOW - 27, "HGETALL on big from c:9 (report)")


@pytest.mark.parametrize("command", ["CLIENT LIST", "SLOWLOG GET", "INFO"])
def test_only_the_monitors_own_connection_is_exempt(command):
    before, after = stalls(command=command), stalls(0, 1, 10, 20, command=command)
    assert not alerts(before, after | {"monitor_clients": "c:8 c:9"})
    assert command in alerts(before, after | {"monitor_clients": "c:8"})["slow-commands"].who


def busy(clients, keys=0):
    return {
        "used_cpu_user_main_thread": 1.9, "cmdstat_set": stat(200_000, 400_000), "total_commands_processed": 200_000,
        "connected_clients": clients, "db0": f"keys={keys},expires=0",
    }  # fmt: skip


def loop(cycles, cpu_s=1.9):
    return {
        "eventloop_cycles": cycles,
        "eventloop_duration_sum": 1_950_000,
        "used_cpu_user_main_thread": cpu_s,
    }


def connected(count, received=0, rejected=0):
    return {
        "maxclients": 1000, "connected_clients": count, "total_connections_received": received,
        "rejected_connections": rejected,
    }  # fmt: skip


def handshakes(logins):
    return {
        **connected(1, 20), "errorstat_NOAUTH": "count=20", "cmdstat_client|setinfo": stat(rejected=20),
        "cmdstat_auth": stat(logins),
    }  # fmt: skip


IDLE = dict.fromkeys(("total_commands_processed", *loop(0)), 0)
EXPIRY = ("expired_time_cap_reached_count", "expire_cycle_cpu_milliseconds")


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        (IDLE, busy(50), {"cpu": WARNING}),
        (IDLE, busy(50) | loop(100), {"cpu": WARNING}),
        (IDLE, busy(50) | loop(4000), {"cpu": NOTICE}),
        (IDLE, busy(50) | loop(100, 0.5), {"cpu": WARNING, "stalls": NOTICE}),
        (connected(5), connected(5, 9, rejected=9), {"protected-mode": CRITICAL}),
        (connected(5), connected(5, 995, rejected=9), {"rejected": WARNING, "connection-churn": WARNING}),
        (connected(1), handshakes(logins=0), {"errors": WARNING}),
        (connected(1), handshakes(logins=20), {}),
        (IDLE, busy(2), {"cpu": NOTICE}),
        (IDLE, busy(50, keys=200_000), {"cpu": NOTICE}),
        ({}, {"cmdstat_sort": stat(300, 1_500_000)}, {"slow-commands": WARNING}),
        (
            {"used_memory": 1},
            {"used_memory": MB, "cmdstat_mset": stat(300, 1_500_000)},
            {"slow-commands": NOTICE},
        ),
        ({"aof_delayed_fsync": 3}, {"aof_delayed_fsync": 4}, {"slow-disk": WARNING}),
        ({"aof_delayed_fsync": 3}, {"aof_delayed_fsync": 3}, {}),
        (dict.fromkeys(EXPIRY, 0), dict(zip(EXPIRY, (20, 500), strict=True)), {"mass-expiry": WARNING}),
        (dict.fromkeys(EXPIRY, 0), dict(zip(EXPIRY, (1, 30), strict=True)), {}),
        ({}, {"probe_latency": [["aof-fsync-always", NOW, 300]]}, {"slow-disk": WARNING}),
        ({}, {"probe_latency": [["eviction-del", NOW, 300]]}, {"stalls": WARNING}),
        ({}, {"probe_latency": [["fork", NOW, 300]]}, {"stalls": NOTICE}),
        ({}, {"probe_latency": [["eviction-del", NOW - 3600, 300]]}, {}),
        ({}, {"used_memory": 900 * MB, "used_memory_rss": 400 * MB}, {"swapping": WARNING}),
        ({}, {"used_memory": 400 * MB, "used_memory_rss": 900 * MB}, {"fragmentation": NOTICE}),
        ({}, {"used_memory": MB, "used_memory_rss": 12 * MB}, {}),
        ({"number_of_cached_scripts": 900}, {"number_of_cached_scripts": 950}, {"script-cache": WARNING}),
        ({"number_of_cached_scripts": 0}, {"number_of_cached_scripts": 50}, {}),
        ({}, {"connected_clients": 95, "maxclients": 100}, {"connections": WARNING}),
        ({}, {"aof_last_bgrewrite_status": "err"}, {"persistence": WARNING}),
        ({}, {"errorstat_NEW": "count=1", "cmdstat_get": stat(1, failed=1)}, {"errors": NOTICE}),
        ({}, {"errorstat_NEW": "count=5", "cmdstat_get": "calls=5"}, {"errors": WARNING}),
        ({}, {"errorstat_MOVED": "count=5", "cmdstat_get": stat(rejected=5)}, {}),
        ({}, {"errorstat_NOAUTH": "count=5", "cmdstat_ping": stat(rejected=5)}, {}),
    ],
)
def test_a_symptom_is_judged(before, after, expected):
    assert severities(before, after) == expected


@pytest.mark.parametrize(("expiring", "severity"), [(0, CRITICAL), (5, NOTICE)])
def test_full_memory_is_found_without_any_request(expiring, severity):
    full = {
        "maxmemory": MB,
        "used_memory": MB,
        "maxmemory_policy": "volatile-lru",
        "db0": f"keys=9,expires={expiring}",
    }
    assert severities(full) == {"memory": severity}


def test_an_explained_error_hides_no_other():
    failing = {
        "maxmemory": MB, "used_memory": MB, "errorstat_OOM": "count=90", "cmdstat_set": stat(rejected=90),
        "errorstat_WRONGTYPE": "count=4", "cmdstat_lpop": stat(4, failed=4),
    }  # fmt: skip
    found = alerts({}, failing)
    assert {kind: alert.who for kind, alert in found.items()} == {"memory": "SET", "errors": "LPOP"}
    assert found["errors"].text == "Commands fail with WRONGTYPE"


@pytest.mark.parametrize(
    ("first_s", "last_s", "logged_in_s", "severity"),
    [
        (20, 10, 99, WARNING),
        (20, 10, 5, NOTICE),
        (300, 50, 99, WARNING),
        (200, 190, 999, NOTICE),
        (500, 400, 999, None),
    ],
)
def test_denied_logins_count_until_they_are_overdue_or_the_user_logs_in(
    first_s, last_s, logged_in_s, severity
):
    sample = {
        "probe_acl_log": [["auth", "AUTH", "orders", True, "auth", "c:9", 6, NOW - first_s, NOW - last_s]],
        "probe_clients": client_list.Clients(NOW, youngest_s={"orders": logged_in_s}),
    }
    assert severities(sample, sample).get("denied-logins") == severity


def test_a_password_in_place_of_a_user_name_is_not_kept():
    log = [
        [b"count", 5, b"reason", b"auth", b"username", name, b"age-seconds", b"1"]
        for name in (b"Zs@2018", b"app")
    ]
    assert [each.user for each in acl_log.digest([log, [b"default"]])] == ["", "app"]


@pytest.mark.parametrize(
    ("request_text", "command", "key"),
    [
        ("set k value", "SET", "k"),
        ("mget a b", "MGET", "a"),
        ("mset a 1 b 2", "MSET", "a"),
        ("eval script 1 k value", "EVAL", "k"),
        ("evalsha abc 0 value", "EVALSHA", ""),
        ("fcall f 1 k", "FCALL", "k"),
        ("zunion 2 a b", "ZUNION", "a"),
        ("bitop and to from", "BITOP", "to"),
        ("memory usage k", "MEMORY USAGE", "k"),
        ("xreadgroup group streams c count 1 streams k >", "XREADGROUP", "k"),
        ("json.get k", "JSON.GET", "k"),
        ("auth password", "AUTH", ""),
        ("config set requirepass password", "CONFIG SET", ""),
        ("echo value", "ECHO", ""),
        ("publish channel value", "PUBLISH", ""),
        ("unknown.command value", "UNKNOWN.COMMAND", ""),
    ],
)
def test_the_slow_log_keeps_only_the_command_and_its_key(request_text, command, key):
    assert name_and_key(request_text.split()) == (command, key)


def test_many_clients_are_listed_rarely_and_only_for_a_symptom():
    def question(count, errors):
        before = {"connected_clients": str(count), "errorstat_OOM": "count=1"}
        return Question(Info(before | {"errorstat_OOM": f"count={errors}"}), False, False, "", Info(before))

    assert not client_list.requests(question(5000, 1)) and not client_list.requests(question(50_000, 2))
    assert client_list.requests(question(2000, 2)) and client_list.pause_s(question(2000, 2)) == 20
    assert not client_list.requests(question(5000, 2))
    assert client_list.requests(replace(question(5000, 2), is_thorough=True))
    after_a_list = Info({"connected_clients": "10000", "client_recent_max_output_buffer": str(4 * MB)})
    assert not client_list.requests(Question(after_a_list, False, False, ""))


def test_the_digest_of_many_clients_is_small():
    line = "id={0} addr=10.0.{0}.1:1 name=n{0} age=5 idle=0 flags=bP omem=9999999 cmd=c{0} user=u{0}\n"
    assert len(json.dumps(client_list.digest(["".join(map(line.format, range(2000))).encode()]))) < 2500


def test_a_command_names_a_server_in_the_way_that_the_shell_takes():
    assert str(cli_command("[::1]:7", "PING")) == "`gossamer cli -h ::1 -p 7 PING`"
    assert str(cli_command("/run/a:1", "PING")) == "`gossamer cli -s /run/a:1 PING`"


@pytest.mark.processes
@pytest.mark.skipif(not shutil.which("bash") or sys.platform == "win32", reason="needs a POSIX shell")
def test_a_shell_takes_a_quoted_name_as_text():
    names = ["a b", "it's", "$(a)", "`a`", "a\nb\\", "*", "~a", ">a", "é`"]
    line = "printf '%s\\0' " + " ".join(map(shell_word, names))
    printed = subprocess.run(["bash", "-c", line], capture_output=True, check=True).stdout
    assert "`" not in line and printed.decode().split("\0")[:-1] == names


def waiting(wait_ms, fastest_ms=0.2, own_delay_ms=0):
    return {"round_trips": json.dumps([[wait_ms] * 5, fastest_ms, own_delay_ms, 10]), "used_cpu_user": 1}


FORKS = {"used_memory": 4000 * MB, "latest_fork_usec": 150_000, "uptime_in_seconds": 60, "total_forks": 9}
SCANS = {"cmdstat_scan": stat(400, 1_900_000), "total_commands_processed": 400}


@pytest.mark.parametrize(
    ("waits", "after", "kind", "word"),
    [
        (waiting(80), stalls(0, 1, 2, command="REPLCONF"), "starved", "Even REPLCONF"),
        (
            waiting(80),
            stalls(0, 1, 2, duration_us=90_000) | {"cmdstat_hgetall": stat(9000, 9**6)},
            "starved",
            "80 ms",
        ),
        (waiting(80, own_delay_ms=100), {}, None, ""),
        (waiting(80), {"cmdstat_debug": stat(20, 1_600_000)}, "slow-commands", "DEBUG"),
        ({}, SCANS | loop(50), "slow-commands", "SCAN loops"),
        (waiting(80, 80), SCANS | loop(800), None, ""),
        ({}, stalls(0, 1, command="MEMORY USAGE"), "slow-commands", "SAMPLES"),
        ({}, {"cmdstat_cluster|slots": stat(500, 10**6)}, "slow-commands", "map of slots"),
        ({}, {"cmdstat_exec": stat(1, 1_500_000)}, "slow-commands", "transaction"),
        (waiting(40, 30), busy(8, 10**5) | loop(50) | {"total_reads_processed": 400}, "cpu", "pipelines"),
        ({}, FORKS, "stalls", "forks"),
        ({}, FORKS | {"uptime_in_seconds": 9000}, None, ""),
        ({}, {"active_defrag_running": 75, "active_defrag_hits": 9}, "stalls", "active-defrag-cycle-max 10"),
        ({}, {"active_defrag_running": 5, "active_defrag_hits": 9}, None, ""),
        (
            waiting(40),
            loop(50) | {"evicted_keys": 10**5, "total_eviction_exceeded_time": 1900},
            "stalls",
            "maxmemory",
        ),
        ({}, {"probe_latency": [["expire-del", NOW, 300]]}, "stalls", "lazyfree-lazy-expire yes"),
    ],
)
def test_the_cause_of_a_delay_is_named(waits, after, kind, word):
    counters = ("total_reads_processed", "active_defrag_hits", "evicted_keys", "total_eviction_exceeded_time")
    before = IDLE | stalls() | dict.fromkeys(counters, 0) | {"total_forks": 8}
    found = [each for each in alerts(before | waits, after | waits).values() if each.severity != NOTICE]
    assert [(each.kind, word in each.why + each.remedy()) for each in found] == (
        [(kind, True)] if kind else []
    )


@pytest.mark.parametrize(("loop_us", "is_blocking"), [(100_000, False), (1_800_000, True)])
def test_a_command_in_other_threads_delays_nobody(loop_us, is_blocking):
    after = stalls(0, 1, 2, command="VSIM") | {
        "cmdstat_VSIM": stat(9, 1_800_000),
        "eventloop_duration_cmd_sum": loop_us,
    }
    assert ("slow-commands" in alerts(stalls() | {"eventloop_duration_cmd_sum": 0}, after)) == is_blocking


@pytest.mark.parametrize("probe", [SLOW_LOG, LATENCY_EVENTS, acl_log.ACL_LOG, client_list.CLIENT_LIST])
@pytest.mark.parametrize("reply", [b"OK", [[b"id", b"7"]]])
def test_a_reply_of_an_unknown_form_is_no_empty_result(probe, reply):
    node = NodeSample("a:1", fields=probe.fields([reply, []]))
    assert probe.result(node) is None and "unknown form" in probe.refusal(node)

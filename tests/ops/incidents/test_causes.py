"""Causes from a server's log and host, and from comparing servers, on made-up samples."""

import os
import socket
import sys
import time

import pytest

from gossamer.ops.doctor.collection import Collection
from gossamer.ops.doctor.examination import examine
from gossamer.ops.sampling import local_host
from gossamer.ops.sampling.key_survey import Prefix
from gossamer.ops.sampling.local_host import HostFacts, LogLine
from gossamer.ops.sampling.samples import REPLICA, SLOW
from gossamer.ops.screens.readings import Readings
from support.tools.made_fields import FULL, alerts, calls, denied, examined, settings, surveyed
from support.tools.made_samples import START, down, node, sample

OVERFLOWS = "client_output_buffer_limit_disconnections"
UNSAVED = {"rdb_last_bgsave_status": "err"} | settings({"dir": "/data", "logfile": "/log"})
CLOSED = "Client id=5 addr=10.0.0.7:9 flags=P omem=200 cmd=subscribe closed for overcoming of output buffer limits."


def logged(fields, *lines, age_s=1, fault=""):
    facts = HostFacts([LogLine(START - age_s, each) for each in lines], fault)
    incidents = examined(fields, hosts={"a:1": facts}, is_collected=True).incidents
    (alert,) = [each for each in incidents if each.kind != "restarted"] or [None]
    return alert


def over_time(nodes_at):
    readings = Readings()
    last = [readings.add_sample(sample(second, *nodes_at(second))) for second in range(3)][-1]
    return {alert.kind: alert for alert in last.alerts}


def test_a_failed_save_gets_its_cause_or_the_path_of_the_log():
    line = "Failed opening the temp RDB file temp-7.rdb for saving: Permission denied"
    found = logged(UNSAVED | {"total_forks": 0}, line)
    assert f'Its log says "{line}".' in found.why and "could not fork" not in found.why
    assert "write its files in /data" in found.remedy()
    assert line in logged(UNSAVED, line, age_s=3600).why  # INFO says that no later save has succeeded
    assert "(/log)" in logged(UNSAVED).why
    assert '/data would get "No space left on device"' in logged(UNSAVED, fault="No space left on device").why


def test_a_disconnection_is_an_incident_while_it_is_recent_and_can_recur():
    def fields(limit):
        return (
            {OVERFLOWS: 1}
            | calls("config|set", 1)
            | settings({"client-output-buffer-limit": f"pubsub {limit} 0 0"})
        )

    alert = logged(fields(100), CLOSED)
    assert alert.severity == "warning" and "subscriber 10.0.0.7:9" in alert.who
    assert logged(fields(900), CLOSED).severity == "notice"
    assert not logged(fields(100), CLOSED, age_s=3600)
    started = {OVERFLOWS: 1, "uptime_in_seconds": 9}
    found = {each.kind: each.severity for each in examined(started, is_collected=True).incidents}
    assert found["output-limit"] == "warning" and "output-limit" not in alerts(started)


def test_the_log_shows_a_disconnection_that_the_server_does_not_count():
    alert = logged({OVERFLOWS: ""}, CLOSED)
    assert alert.severity == "warning" and "1 in the log" in alert.why and "10.0.0.7:9" in alert.who
    assert not logged({OVERFLOWS: 0}, CLOSED)


def test_plain_text_on_the_tls_port_is_told_from_health_checks():
    start = "Error accepting a client connection: error:0A00010B:SSL routines::"
    assert "plain text" in logged({}, start + "wrong version number").remedy()
    assert not logged({}, start + "unexpected eof while reading")


@pytest.mark.parametrize("zone_s", [0, -8 * 3600, 19800])
def test_only_the_lines_of_the_process_and_its_children_count(zone_s):
    stamp = time.strftime("%d %b %Y %H:%M:%S.000", time.gmtime(START + zone_s))
    tail = "".join(f"{who} {stamp} # {who}\n" for who in ("4:C", "3:M", "8:C", "7:M"))
    lines = local_host.own_lines(local_host.lines_in(tail, START - 0.004), "7")
    assert [(line.at, line.text) for line in lines] == [(START, "7:M"), (START, "8:C")]


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_a_process_counts_only_if_it_listens_at_the_address(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()):
        with listener.accept()[0]:
            port = listener.getsockname()[1]
            sockets = local_host.sockets_at({port})
            ours = node(
                f"127.0.0.1:{port}", process_id=os.getpid(), **settings({"logfile": tmp_path / "pipe"})
            )
            assert local_host.facts_of(ours, local_host.process_of(ours, sockets)).whole_log == []
            assert f"1 from 127.0.0.1 (process {os.getpid()}," in local_host.connection_holders(ours, sockets)
            assert not local_host.process_of(node(f"b:{port}", process_id=os.getpid()), sockets)
            assert not local_host.process_of(node(ours.address, process_id=0), sockets)


@pytest.mark.parametrize(
    ("version", "is_blamed"),
    [
        ({"valkey_version": "9.1.0"}, True),
        ({"redis_version": "7.2.4"}, True),
        ({"redis_version": "8.8.1"}, False),
    ],
)
def test_a_replica_that_cannot_read_the_snapshot(version, is_blamed):
    link = {"master_host": "a", "master_port": 1, "master_link_status": "down"}
    found = over_time(
        lambda at: (node(sync_full=9 + at, redis_version="8.8.0"), node("b:1", REPLICA, **link, **version))
    )
    assert ("RDB version" in found["sync-loop"].why) == is_blamed


def test_a_replica_that_was_dropped_for_a_full_disk_gets_no_larger_buffer():
    disk = {"repl_backlog_disk_limit": 1 << 30, "repl_backlog_disk_error": "No space left on device"}
    alert = over_time(lambda at: [node(sync_full=9, **{OVERFLOWS: at}, **disk)])["output-limit"]
    assert "No space left" in alert.why and "working disk" in alert.remedy()
    assert "client-output-buffer-limit" not in alert.remedy()


@pytest.mark.parametrize("lag_mb", [20, 400])
def test_a_replica_that_is_far_behind_is_reported_although_it_gains(lag_mb):
    def nodes(at):
        link = {"master_host": "a", "master_port": 1, "master_link_status": "up"}
        offsets = dict.fromkeys(("master_repl_offset", "slave_repl_offset"), 1000 + at)
        return node(master_repl_offset=lag_mb << 20), node("b:1", REPLICA, **link, **offsets)

    assert ("lag" in over_time(nodes)) == (lag_mb == 400)


def test_a_loop_is_found_without_its_replica():
    found = over_time(lambda at: [node(sync_full=9 + at, **{OVERFLOWS: 8 + at})])
    assert "replica 512mb" in found["sync-loop"].remedy() and "replica" in found["output-limit"].who
    assert not over_time(lambda at: [node(sync_full=9 + at, **{OVERFLOWS: 8})])


@pytest.mark.parametrize(("last", "cause"), [(8000, "hash tag {b}"), (15999, "owns 16000")])
def test_why_one_shard_is_full(last, cause):
    survey = surveyed(prefixes=[Prefix(0, "seg:{b}:*", 4000, 1, 0)])
    full, other = (
        node(db0="keys=4800,expires=0", **FULL, **survey),
        node("b:1", shard=2, db0="keys=70,expires=0"),
    )
    full.slots, other.slots = [(0, last)], [(last + 1, 16383)]
    assert cause in over_time(lambda _: (full, other))["memory"].why


def test_a_snapshot_in_a_file_of_attackers():
    assert "tampered" in alerts(settings({"dir": "/var/www", "dbfilename": "x.php"}))
    assert not alerts(settings({"dir": "/var/www", "dbfilename": "dump.rdb"}))


@pytest.mark.parametrize(("rules", "severity"), [("&x", "notice"), ("&y", "warning")])
def test_a_granted_right_is_not_asked_for_again(rules, severity):
    fields = {name: text.replace("auth", "publish") for name, text in denied("channel").items()}
    [alert] = examined(fields, users={"a:1": [f"user web on {rules} +@all"]}).incidents
    assert alert.severity == severity and bool(alert.steps) == (severity == "warning")


@pytest.mark.parametrize("has_answered", [False, True])
def test_a_silent_tls_handshake_may_mean_a_port_without_tls_unless_it_has_worked(has_answered):
    silent = down(problem="no answer in time during the TLS handshake")
    silent.sign_of_life, silent.silent_s = SLOW, 60
    samples = [sample(0, node())] if has_answered else []
    [finding] = examine(Collection([*samples, sample(60, silent)])).incidents
    first = min(finding.steps, key=lambda step: step.phase)
    assert ("without the TLS options" in first.text) != has_answered


def test_the_plan_says_what_to_do_if_a_server_does_not_start():
    reading = Readings().add_sample(sample(0, down()))
    assert "check-aof" in examine(Collection([reading.sample])).incidents[0].remedy()


def test_a_replica_that_is_far_behind_is_named_as_the_cause_of_refused_writes():
    fields = {
        "gossamer_version": "0.9.0",
        "min_slaves_good_slaves": 0,
        "master_repl_offset": 700 << 20,
        "connected_slaves": 1,
        "slave0": "ip=b,port=1,state=online,offset=0,lag=0",
    }
    alert = alerts(fields, fields)["min-replicas"]
    assert "b:1 is 700" in alert.why
    assert "caught up" in alert.remedy() and "missing replicas" not in alert.remedy()

"""Quotations and restarts, on made-up logs."""

import pytest

from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.diagnosis.logged_runs import runs_in
from gossamer.ops.diagnosis.server_log import QUOTATION_MAX, quotation
from gossamer.ops.doctor.collection import Collection
from gossamer.ops.doctor.examination import examine
from gossamer.ops.sampling.local_host import HostFacts, LogLine
from support.tools.made_fields import alerts, examined, settings
from support.tools.made_samples import START, down, node, sample

SHUTDOWN = "Redis is now ready to exit, bye bye..."
READY = "Ready to accept connections tcp"


@pytest.mark.parametrize(
    ("text", "kept"),
    [
        (
            "Closing client that reached max query buffer length: id=5 addr=c:9 (qbuf initial bytes: secret)",
            "length",
        ),
        (
            "Error reply to PING from master: '-ERR unknown command 'PING', with args beginning with: secret'",
            "'PING'",
        ),
        ("Error reply to PING from master: '-DENIED protected mode'", "-DENIED protected mode"),
        ("Bad protocol from MASTER (we received 'secret')", "we received"),
        ("MASTER aborted replication with an error or spoke nonsense: secret", "nonsense"),
        ("Fatal error loading the DB: duplicate member b'secret'", "duplicate member"),
        ('argv[1]: "secret"', ""),
        ("Can't open /" + "long/" * 200 + ": Permission denied", "Permission denied"),
    ],
)
def test_a_quotation_is_short_and_has_no_request(text, kept):
    quoted = quotation(LogLine(START, text))
    assert kept in quoted and "secret" not in quoted and len(quoted) < QUOTATION_MAX + 10


def run(process_id, age_s, *texts, port=1):
    """The lines of a process from its start."""
    texts = ("oO0OoO0OoO0Oo Redis is starting", f"Running mode=standalone, port={port}.", *texts)
    return lines(process_id, age_s, *texts)


def lines(process_id, age_s, *texts):
    return [
        LogLine(START - age_s, text, str(process_id), text.startswith(("WARNING", "Failed")))
        for text in texts
    ]


def restart(earlier, running=(), uptime_s=5):
    """The severity and the variant of the finding for the process 7."""
    log = [*earlier, *run(7, uptime_s, READY)][::-1]
    hosts = {"a:1": HostFacts(whole_log=log, running_processes=frozenset(running))}
    found = examined(
        {"process_id": 7, "uptime_in_seconds": uptime_s}, hosts=hosts, is_collected=True
    ).incidents
    return [(each.severity, each.variant) for each in found]


@pytest.mark.parametrize(
    ("earlier", "expected"),
    [
        pytest.param([], [("notice", "unknown")], id="first start, or emptied log"),
        pytest.param(
            lines(7, 5, "WARNING Memory overcommit"), [("notice", "unknown")], id="warning before the start"
        ),
        pytest.param(run(3, 99, "Failed listening on port 1"), [("notice", "unknown")], id="failed start"),
        pytest.param(run(3, 99, READY, port=2), [("notice", "unknown")], id="another server"),
        pytest.param(run(7, 99, READY, SHUTDOWN), [("notice", "clean")], id="shutdown in a container"),
        pytest.param(run(7, 99, READY), [("warning", "crash")], id="kill in a container"),
        pytest.param(lines(3, 9999, "Background saving started"), [("warning", "crash")], id="start cut off"),
        pytest.param(run(3, 99, "Loading RDB"), [("warning", "crash")], id="kill while loading"),
        pytest.param(run(2, 9999, READY) + run(3, 9000, READY), [("warning", "crash")], id="old crash"),
        pytest.param(run(2, 999, READY) + run(3, 99, READY), [("critical", "crashes")], id="two crashes"),
        pytest.param(
            run(3, 99, READY) + run(4, 50, "Failed listening on port 1") + lines(3, 9, SHUTDOWN),
            [("notice", "clean")],
            id="second instance",
        ),
    ],
)
def test_what_has_preceded_a_start(earlier, expected):
    assert restart(earlier) == expected


ADVICE = "WARNING Memory overcommit"
STOPPED = lines(2, 200, ADVICE) + lines(2, 100, SHUTDOWN)


@pytest.mark.parametrize(
    ("log", "daemonize", "variant"),
    [
        pytest.param(STOPPED + lines(7, 5, ADVICE), "no", "clean", id="shutdown"),
        pytest.param(STOPPED + lines(3, 6, ADVICE) + lines(7, 5, ADVICE), "no", "crash", id="kill"),
        pytest.param(
            STOPPED + lines(3, 6, ADVICE) + lines(7, 5, ADVICE), "yes", "unknown", id="kill or daemon"
        ),
        pytest.param(STOPPED + lines(7, 1, "Failed opening"), "no", "unknown", id="starts leave no line"),
        pytest.param(
            STOPPED + lines(3, 50, ADVICE, "Failed opening") + lines(7, 5, ADVICE),
            "no",
            "unknown",
            id="kill or failed start",
        ),
        pytest.param(STOPPED + lines(3, 50, ADVICE) + run(7, 5, READY), "no", "unknown", id="level raised"),
        pytest.param(
            STOPPED + lines(6, 5, ADVICE) + run(7, 5, READY), "yes", "clean", id="parent of a daemon"
        ),
    ],
)
def test_a_log_of_warnings_shows_a_shutdown_only_directly_before_the_start(log, daemonize, variant):
    fields = {"process_id": 7, "uptime_in_seconds": 5} | settings({"daemonize": daemonize})
    [finding] = examined(fields, hosts={"a:1": HostFacts(whole_log=log[::-1])}, is_collected=True).incidents
    assert finding.variant == variant


def test_a_bug_that_ends_gossamer_is_a_crash_report():
    [ended] = runs_in(run(3, 99, READY, "Gossamer ends because of a bug:")[::-1])
    assert ended.ending() == 'Its log says "Gossamer ends because of a bug:".'


def test_a_running_process_with_the_same_port_and_log_has_not_crashed():
    assert restart(run(3, 99, READY), running=["3"]) == [("notice", "unknown")]


def test_an_old_start_is_not_reported():
    assert restart(run(3, 9999, READY), uptime_s=1000) == []


def test_without_a_log_the_doctor_says_that_the_cause_is_unknown():
    [finding] = examined({"uptime_in_seconds": 5}, is_collected=True).incidents
    assert finding.severity == "notice" and "unknown" in finding.why


@pytest.mark.parametrize(("restarts", "severity"), [(0, None), (1, "notice"), (2, "notice"), (3, "warning")])
def test_stat_counts_the_restarts_that_it_sees(restarts, severity):
    found = alerts(*({"run_id": each, "uptime_in_seconds": 1} for each in range(restarts + 1)))
    assert getattr(found.get("restarted"), "severity", None) == severity


def test_a_handshake_that_a_server_on_another_host_ends_may_be_due_to_maxclients():
    [finding] = examine(Collection([sample(0, down(problem="TLS: closed", cause=ErrorCause.TLS))])).incidents
    assert "maxclients" in finding.why and "maxclients" in finding.steps[0].text


def test_a_closed_port_on_another_host_may_be_due_to_bind_or_a_firewall():
    findings = examine(Collection([sample(0, node()), sample(2, down())])).incidents
    assert "its bind or a firewall" in findings[0].why

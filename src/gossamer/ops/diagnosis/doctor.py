"""`gossamer doctor`: finds current and future problems, and suggests remedies. Changes nothing.

`doctor_evidence.py` asks the servers. What is happening now is found by the monitor's rules (`ops/monitor/alerts.py`),
and the risks by `server_risks.py` and `system_risks.py`. This module joins and orders their findings.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection
from dataclasses import replace
from typing import Final

from gossamer.ops.admin.group_files import (
    report_undeclared,
)
from gossamer.ops.common.discovery import Connect, SeveralPrimaries
from gossamer.ops.common.session import Session, stop_on
from gossamer.ops.common.targets import Target
from gossamer.ops.diagnosis.doctor_evidence import Evidence, collect_evidence
from gossamer.ops.diagnosis.doctor_gaps import gaps
from gossamer.ops.diagnosis.doctor_output import print_gaps, print_incidents, print_risks, summary
from gossamer.ops.diagnosis.file_findings import FILE_KINDS
from gossamer.ops.diagnosis.finding import Finding
from gossamer.ops.diagnosis.limit_risks import LIMIT_KINDS, limit_risks, with_user_state
from gossamer.ops.diagnosis.quorum_findings import QUORUM_KINDS
from gossamer.ops.diagnosis.server_risks import server_risks
from gossamer.ops.diagnosis.system_risks import system_risks
from gossamer.ops.diagnosis.twins import TWIN
from gossamer.ops.diagnosis.unsaved_settings import adapted_risk, adapted_step
from gossamer.ops.monitor.alert import NOTICE, SEVERITIES, Alert
from gossamer.ops.monitor.patience import connect_briefly
from gossamer.ops.monitor.plan import plans_of
from gossamer.ops.monitor.samples import PRIMARY, SENTINEL
from gossamer.ops.monitor.standby_view import statuses, summaries
from gossamer.ops.monitor.steps import PROMOTE, SAVE, SAVE_FIRST, Step
from gossamer.ops.monitor.symptoms import server_rules, system_rules
from gossamer.ops.monitor.symptoms.availability import as_pause, refuses_everyone

SAMPLE_INTERVAL_S: Final = 2.0  # from the first sample to the last
UNHEALTHY: Final = 3
NO_CONFIG: Final = "this server has refused CONFIG: use another user, its new name, or the provider's console"
FAILED_START: Final = (
    "If it exits again, the end of its log says why. For a damaged AOF or snapshot, copy its data directory, and "
    "then run `gossamer check-aof FILE` or `gossamer check-rdb FILE`"
)
KINDS: Final = (
    "down", "login", "failover", "no-maxmemory", "persistence-off", "no-password", "no-config", "short-backlog",
    "no-replica", "same-host", "no-sentinel", "slow-fork", "no-room-to-fork", "few-sentinels", "versions",
    "config-differs", "encodings", "clock-skew", "users-differ", "no-failover", "powerful-user",
    "primaries-same-host", "unreported", "unusable-index",
    TWIN, *QUORUM_KINDS, *FILE_KINDS, *LIMIT_KINDS, *server_rules.KINDS, *system_rules.KINDS,
)  # fmt: skip


def run_doctor(
    session: Session,
    targets: list[Target],
    ignored: Collection[str] = (),
    quiet: bool = False,
    expects_standby: bool = False,
) -> int:
    def tell(text: str) -> None:
        if session.output.isatty() and not quiet:
            session.print_error(text)

    with stop_on(SeveralPrimaries):
        evidence = gather(targets, expects_standby=expects_standby, tell=tell)
    findings = [finding for finding in examine(evidence) if finding.kind not in ignored]
    session.document["findings"] = [vars(finding) for finding in findings]
    alerts = [with_evidence(each, evidence) for each in evidence.reading.alerts if each.kind not in ignored]
    plans = plans_of(evidence.reading.sample, alerts)
    session.document["plans"] = [plan.document() for plan in plans]
    unchecked = gaps(evidence)
    session.document["unchecked"] = [vars(gap) for gap in unchecked]
    if sites := statuses(evidence.reading.sample):
        session.document["standby"] = sites
    serious = [finding for finding in findings if finding.severity != NOTICE]
    notices = [] if quiet else [each for each in alerts if each.severity == NOTICE]
    print_incidents(session, plans, notices)
    alerted = {(each.kind, each.text) for each in alerts}
    print_risks(
        session, [each for each in (serious if quiet else findings) if (each.kind, each.text) not in alerted]
    )
    if serious and any(target.access != targets[0].access for target in targets):
        session.print_line("Run these commands with their system's connection options (login, TLS, --via).")
    if failure := failure_of(evidence):
        raise failure
    if not quiet:
        print_gaps(session, unchecked)
        for row in evidence.reading.rows:
            if row.role == PRIMARY and row.quorum:
                session.print_line(f"Quorum of {row.address}: {row.quorum}")
        for line in summaries(evidence.reading.sample):
            session.print_line(line)
        report_undeclared(session, evidence.files)
        count = len({node.address for node in evidence.reading.sample.nodes if node.role != SENTINEL})
        session.print_line(summary(count, findings, alerted))
    return UNHEALTHY if serious else 0


def failure_of(evidence: Evidence) -> Exception | None:
    """Why no system could be examined. A server that refuses every client has been examined: that is its problem."""
    nodes = evidence.reading.sample.nodes
    is_overloaded = any(node.is_working or (node.fields and node.silent_s) for node in nodes)
    is_examined = evidence.paused or is_overloaded or any(map(refuses_everyone, nodes))
    if is_examined or len(evidence.undiscovered) < len(evidence.reading.sample.systems):
        return None
    return next(iter(evidence.undiscovered.values()), None)


def gather(
    targets: list[Target],
    connect: Connect = connect_briefly,
    expects_standby: bool = False,
    tell: Callable[[str], None] = lambda _: None,
) -> Evidence:
    return collect_evidence(targets, connect, SAMPLE_INTERVAL_S, expects_standby, tell)


def is_restart(step: Step) -> bool:
    """Whether it starts a primary from its own files."""
    return step.phase == PROMOTE and re.fullmatch(r"Start \S+", step.text) is not None and not step.loses


def with_evidence(alert: Alert, evidence: Evidence) -> Alert:
    """Corrects an alert by what only the doctor has asked."""
    if alert.kind in ("down", "slow-answers") and alert.where in evidence.paused:
        return as_pause(alert)
    starts = {
        each: replace(each, text=f"{each.text}. {FAILED_START}") for each in alert.steps if is_restart(each)
    }
    alert = replace(alert, steps=tuple(starts.get(each, each) for each in alert.steps))
    nodes = evidence.reading.sample.nodes
    alert = replace(alert, steps=tuple(adapted_step(each, alert.where, nodes) for each in alert.steps))
    if alert.where in evidence.without_config:
        steps = (
            replace(step, text=f"{step.text} ({NO_CONFIG})") if "config set" in step.command.lower() else step
            for step in alert.steps
        )
        alert = replace(alert, steps=tuple(steps))
    return with_user_state(alert, evidence.reading.sample, evidence.users)


def endangered_places(evidence: Evidence) -> set[str]:
    """The systems whose plan begins by saving data, and their servers."""
    alerts, sample = evidence.reading.alerts, evidence.reading.sample
    saving = [
        alert
        for alert in alerts
        if alert.severity != NOTICE and any(step.phase == SAVE for step in alert.steps)
    ]
    plans = [plan for plan in plans_of(sample, saving) if plan.steps]
    return {place for plan in plans for place in (plan.system, *(each.address for each in plan.servers))}


def examine(evidence: Evidence) -> list[Finding]:
    """What is happening, in the order of the alerts, then the risks. A shared finding names all its servers."""
    findings = [
        Finding(
            a.severity,
            a.kind,
            a.where,
            a.text,
            a.why,
            a.remedy
            or ("No action is needed." if a.severity == NOTICE else "Follow the plan for this system."),
            a.since,
            a.who,
            a.is_lower_bound,
        )
        for a in (with_evidence(alert, evidence) for alert in evidence.reading.alerts)
    ]
    nodes = [node for node in evidence.reading.sample.nodes if node.fields and node.role != SENTINEL]
    discovered = [node for node in nodes if node.system not in evidence.undiscovered]
    risks = [
        *server_risks(nodes, evidence),
        *system_risks(discovered, evidence),
        *limit_risks(nodes, evidence.reading),
    ]
    risks = [adapted_risk(each, nodes) for each in risks]
    endangered = endangered_places(evidence)
    risks = [
        replace(each, remedy=f"{SAVE_FIRST} {each.remedy}")
        if each.where.partition(", ")[0] in endangered
        else each
        for each in risks
    ]
    findings += sorted(risks, key=lambda finding: SEVERITIES.index(finding.severity))
    merged: dict[tuple[str, ...], Finding] = {}
    for found in findings:
        key = (found.severity, found.kind, found.text, found.why, found.remedy, found.who)
        same = merged.get(key)
        merged[key] = replace(same, where=f"{same.where}, {found.where}") if same else found
    return list(merged.values())

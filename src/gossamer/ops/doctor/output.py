"""How `gossamer doctor` prints its findings and plans."""

from __future__ import annotations

import re
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.advice import CommandPrinter
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.session import Session
from gossamer.ops.diagnosis.causes import Cause, alike
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, SEVERITIES, Finding
from gossamer.ops.diagnosis.groups import culprits, grouped, places
from gossamer.ops.diagnosis.plan import Plan, PlannedStep, ServerFacts, numbered_steps
from gossamer.ops.diagnosis.server_view import duration
from gossamer.ops.doctor.gaps import Gap
from gossamer.ops.sampling.samples import ANSWERED

ALIKE_SHOWN: Final = 3
PLACES_SHOWN: Final = 3
ROWS_SHOWN: Final = 12  # of a table, and of steps that differ only in their servers


def print_incidents(
    session: Session, plans: Sequence[Plan], notices: Sequence[Finding], printer: CommandPrinter
) -> None:
    troubled = [plan for plan in plans if plan.causes]
    if troubled or notices:
        session.print_line("Now:")
    for plan in troubled:
        print_causes(session, plan.causes)
    for group in grouped(notices):
        print_causes(session, [Cause(alert) for alert in group])
        print_steps(session, numbered_steps([Cause(alert) for alert in group[:ALIKE_SHOWN]], printer), "    ")
    for plan in troubled:
        print_servers(session, plan)
        if plan.steps:
            session.print_line(f"Plan for {plan.system}:")
            if plan.steps[-1].number > 1:
                session.print_line("  If a step fails, do not go on: run the doctor again.")
            print_steps(session, plan.steps, "  ")


def print_causes(session: Session, causes: Sequence[Cause]) -> None:
    for group, consequences in alike(causes):
        shown = 1 if len(group) > ALIKE_SHOWN else len(group)
        for alert in group[:shown]:
            effects = (each for each in consequences if each.where == alert.where)
            worst = min((each.severity for each in (alert, *effects)), key=SEVERITIES.index)
            print_finding(session, replace(alert, severity=worst))
        print_rest(session, [alert.where for alert in group[shown:]])
        for same in grouped(consequences):
            who = f" ({named})" if (named := culprits(same)) else ""
            session.print_line(f"    Also: {same[0].text} [{same[0].kind}]: {places(same)}{who}")


def print_finding(session: Session, finding: Finding) -> None:
    session.print_line(f"{finding.severity}: {finding.text} [{finding.kind}]")
    session.print_line(f"    {finding.where}" + (f", {since_text(finding)}" if finding.since else ""))
    session.print_line(f"    {finding.why}")
    if finding.who:
        session.print_line(f"    Who: {finding.who}")


def print_rest(session: Session, rest: Sequence[str]) -> None:
    if rest:
        session.print_line(f"    {len(rest)} more like this (--json has the details): {', '.join(rest)}")


def print_servers(session: Session, plan: Plan) -> None:
    """Of a large system, the shards in trouble."""
    if not plan.servers:
        return
    servers = plan.servers
    if len(servers) > ROWS_SHOWN:
        named = {cause.alert.where for cause in plan.causes}
        shards = {each.shard for each in servers if each.address in named or each.state != ANSWERED}
        servers = sorted(servers, key=lambda each: each.shard not in shards)[:ROWS_SHOWN]
    rows = [("server", "role", "answer", "for", "keys", "history:offset"), *map(cells_of, servers)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    session.print_line(f"Servers of {plan.system}:")
    for row in rows:
        session.print_line("  " + "  ".join(map(str.ljust, row, widths)).rstrip())
    if hidden := len(plan.servers) - len(servers):
        session.print_line(f"  {hidden} more (--json has them)")


def cells_of(server: ServerFacts) -> tuple[str, ...]:
    answer = server.state if server.round_trip_ms is None else f"{server.round_trip_ms:.0f} ms"
    if server.reached_at not in (None, server.address):
        answer = f"at {server.reached_at}"
    unlinked = f" for {duration(server.unlinked_s)}" if server.unlinked_s else ""
    has_history = server.replication_id and server.offset is not None
    return (
        server.address,
        f"{server.role}, no link{unlinked}" if server.is_linked is False else server.role,
        answer,
        duration(max(1, int(runtime.unix_time() - server.since))) if server.since else "-",
        "-" if server.keys is None else str(server.keys),
        f"{server.replication_id:.6}:{server.offset}" if has_history else "-",
    )


def print_steps(session: Session, steps: Sequence[PlannedStep], indent: str) -> None:
    """A long plan ends early. To leave steps out in its middle would make the later ones unsafe."""
    counts: Counter[str] = Counter()
    for step in steps:
        pattern = re.sub(r"\S*\d\S*", "", step.step.text)
        counts[pattern] += 1
        if counts[pattern] > ROWS_SHOWN:
            session.print_line(f"{indent}--json has the steps {step.number} to {steps[-1].number}.")
            return
        session.print_line(indent + step.heading)
        if step.command:
            session.print_line(f"{indent}     {step.command}")


def since_text(finding: Finding) -> str:
    ago_s = max(0, int(runtime.unix_time() - finding.since))
    moment = time.strftime("%Y-%m-%d %H:%M:%S %Z", time.localtime(finding.since))
    ago = f"{duration(ago_s)} ago" if ago_s > 1 else "now"
    return f"{'at least since' if finding.is_lower_bound else 'since'} {moment} ({ago})"


def print_gaps(session: Session, gaps: Sequence[Gap]) -> None:
    for gap in gaps:
        servers = dict.fromkeys(gap.where.split(", "))
        where = ", ".join(servers) if len(servers) <= PLACES_SHOWN else number_of(len(servers), "server")
        session.print_line(f"Not checked on {where}: {gap.what} ({gap.why.rstrip('. ')}).")


def print_risks(session: Session, findings: Sequence[Finding], printer: CommandPrinter) -> None:
    """Of many findings that differ only in their servers and numbers, print the first and the places of the rest."""
    if findings:
        is_endangered = any(each.precautions for each in findings)
        session.print_line("Risks (follow the plan first):" if is_endangered else "Risks:")
    for group in grouped(findings):
        shown = 1 if len(group) > ALIKE_SHOWN else len(group)
        for finding in group[:shown]:
            print_finding(session, finding)
            session.print_line(f"    -> {finding.own_remedy(printer)}")
        print_rest(session, [finding.where for finding in group[shown:]])


def summary(servers: int, findings: Sequence[Finding]) -> str:
    """A failure is happening now. A risk can cause one later."""
    serious = [each for each in findings if each.severity != NOTICE]
    risks = [each for each in serious if each.is_risk]
    failures = len(serious) - len(risks)
    critical = sum(each.severity == CRITICAL for each in risks)
    mark = "[ERR]" if failures or critical else "[WARNING]" if risks else "[OK]"
    counts = [
        number_of(failures, "failure"),
        number_of(len(risks), "risk") + (f" ({critical} critical)" if critical else ""),
        number_of(len(findings) - len(serious), "notice"),
    ]
    return f"{mark} {number_of(servers, 'server')}: {', '.join(counts)}."

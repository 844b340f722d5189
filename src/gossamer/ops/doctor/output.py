"""Lays out what `gossamer doctor` has found as lines for people.

Invariant: during a failure, its cause and the first step of the plan are on the screen when the command ends, even in a
terminal of 80 by 24.
"""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.advice import CommandPrinter
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.commands import Command
from gossamer.ops.common.console import display_width
from gossamer.ops.diagnosis.causes import Cause, alike
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, SAVE_FIRST, SEVERITIES, Finding, Place
from gossamer.ops.diagnosis.groups import culprits, grouped, places, without_repeats
from gossamer.ops.diagnosis.plan import Plan, PlannedStep, notice_steps, shown_steps
from gossamer.ops.diagnosis.server_view import duration
from gossamer.ops.doctor.gaps import Gap
from gossamer.ops.doctor.server_table import server_lines

ALIKE_SHOWN: Final = 3
PLACES_SHOWN: Final = 3
ALIKE_STEPS_SHOWN: Final = 12
SCREEN_COLUMNS: Final = 80
SCREEN_ROWS: Final = 19  # of 24; the last line, an error with its hint and the shell's prompt may follow


def incident_lines(plans: Sequence[Plan], notices: Sequence[Finding], printer: CommandPrinter) -> list[str]:
    """What is wrong now: the causes, the notices, and then the servers and the plan of each system in trouble."""
    troubled = [plan for plan in plans if plan.causes]
    lines = ["Now:"] if troubled or notices else []
    for plan in troubled:
        lines += cause_lines(plan.causes)
    for group in grouped(notices):
        lines += cause_lines([Cause(notice) for notice in group])
        shown = first_of(without_repeats(group))
        if any(notice.precautions and notice.steps for notice in shown):
            lines.append(f"    {SAVE_FIRST}")
        lines += step_lines(notice_steps(shown, printer), "    ")
    for plan in troubled:
        lines += [*server_lines(plan), *plan_lines(plan)]
    return lines


def cause_lines(causes: Sequence[Cause]) -> Iterator[str]:
    for group, consequences in alike(causes):
        group = without_repeats(group)
        shown = first_of(group)
        for finding in shown:
            effects = [each for each in consequences if is_within(each.place, finding.place)]
            yield from finding_lines(finding, worst_severity([finding, *effects]))
        yield from rest_lines(group[len(shown) :])
        for same in grouped(consequences):
            line = f"    Also: {same[0].text} [{same[0].kind}]: {places(same)}"
            yield f"{line} ({culprits(same)})" if culprits(same) else line


def is_within(place: Place, whole: Place) -> bool:
    return place == whole or place.server in whole.servers


def worst_severity(findings: Sequence[Finding]) -> str:
    return min((finding.severity for finding in findings), key=SEVERITIES.index)


def first_of(group: Sequence[Finding]) -> Sequence[Finding]:
    """The findings of a group that are printed in full: all of a small group, and one of a large one."""
    return group if len(group) <= ALIKE_SHOWN else group[:1]


def rest_lines(rest: Sequence[Finding]) -> Iterator[str]:
    if rest:
        yield f"    {len(rest)} more like this (--json has the details): {', '.join(each.where for each in rest)}"


def finding_lines(finding: Finding, severity: str) -> Iterator[str]:
    yield f"{severity}: {finding.text} [{finding.kind}]"
    yield f"    {finding.where}, {since_text(finding)}" if finding.since else f"    {finding.where}"
    yield f"    {finding.explanation()}"
    if finding.who:
        yield f"    Who: {finding.who}"


def since_text(finding: Finding) -> str:
    ago_s = max(0, int(runtime.unix_time() - finding.since))
    moment = time.strftime("%Y-%m-%d %H:%M:%S %Z", time.localtime(finding.since))
    ago = f"{duration(ago_s)} ago" if ago_s > 1 else "now"
    return f"{'at least since' if finding.is_lower_bound else 'since'} {moment} ({ago})"


def plan_lines(plan: Plan) -> Iterator[str]:
    if steps := shown_steps(plan.steps):
        yield f"Plan for {plan.system}:"
        if steps[-1].number > 1:
            yield "  If a step fails, do not go on: run the doctor again."
        yield from step_lines(steps, "  ")


def step_lines(steps: Sequence[PlannedStep], indent: str) -> Iterator[str]:
    """The numbered steps. A plan for very many servers ends early: a gap in its middle would make the rest unsafe."""
    counts: Counter[object] = Counter()
    for planned in steps:
        counts[sort_of(planned)] += 1
        if counts[sort_of(planned)] > ALIKE_STEPS_SHOWN:
            first, last = (each.number + each.skipped for each in (planned, steps[-1]))
            yield f"{indent}--json has the steps {first} to {last}."
            return
        yield indent + planned.heading
        if planned.command:
            yield f"{indent}     {planned.command}"


def sort_of(planned: PlannedStep) -> object:
    """What the steps have in common that differ only in their servers."""
    action = planned.step.action
    if isinstance(action, Command):
        return planned.step.phase, action.subcommand, action.arguments[:1]
    return planned.step.phase, type(action), planned.kinds


def risk_lines(risks: Sequence[Finding], printer: CommandPrinter) -> Iterator[str]:
    if risks:
        yield "Risks (follow the plan first):" if any(risk.precautions for risk in risks) else "Risks:"
    for group in grouped(risks):
        shown = first_of(group)
        for risk in shown:
            yield from finding_lines(risk, risk.severity)
            yield f"    -> {risk.own_remedy(printer)}"
        yield from rest_lines(group[len(shown) :])


def gap_lines(gaps: Sequence[Gap]) -> Iterator[str]:
    for gap in gaps:
        count = len(gap.places)
        where = ", ".join(gap.places) if count <= PLACES_SHOWN else number_of(count, "server")
        yield f"Not checked on {where}: {gap.what} ({gap.why.rstrip('. ')})."


def postponed_lines(risks: Sequence[Finding], gaps: Sequence[Gap]) -> Iterator[str]:
    """The risks and the gaps in one line each, for the time of a critical failure."""
    if risks:
        kinds = dict.fromkeys(f"[{risk.kind}]" for risk in risks)
        yield f"Risks (follow the plan first; --json has the details): {' '.join(kinds)}"
    if gaps:
        yield f"Not checked: {number_of(len(gaps), 'item')}, which --json lists."


def reminder_lines(printed: Sequence[str], plans: Sequence[Plan]) -> list[str]:
    """Repeat the first cause and its first step, if the printed lines push them off a small screen."""
    plan = next((plan for plan in plans if plan.causes), None)
    if plan is None or screen_rows(printed) <= SCREEN_ROWS:
        return []
    cause = plan.causes[0].finding
    title = [f"Start here: {cause.text}, on {places([cause])}."]
    evidence = [f"    {cause.explanation()}", *([f"    Who: {cause.who}"] if cause.who else [])]
    steps = shown_steps(plan.steps)
    step = list(step_lines(steps[:1], "  "))
    if steps and cause.kind not in steps[0].kinds:
        step.insert(0, f"  The plan begins with another finding, [{steps[0].kinds[0]}]:")
    if len(steps) > 1:
        step.append(f"  The plan for {plan.system} above has the rest.")
    while evidence and screen_rows([*title, *evidence, *step]) > SCREEN_ROWS:
        evidence.pop()
    return [*title, *evidence, *step]


def screen_rows(lines: Sequence[str]) -> int:
    return sum(max(1, math.ceil(display_width(line) / SCREEN_COLUMNS)) for line in lines)


def summary_line(servers: int, findings: Sequence[Finding]) -> str:
    """The last line. A failure is happening now, and a risk can cause one later."""
    serious = [each for each in findings if each.severity != NOTICE]
    risks = [each for each in serious if each.is_risk]
    failures = len(serious) - len(risks)
    critical = sum(each.severity == CRITICAL for each in risks)
    mark = "[WARNING]" if risks else "[OK]"
    if failures or critical:
        mark = "[ERR]"
    counts = [
        number_of(failures, "failure"),
        number_of(len(risks), "risk") + (f" ({critical} critical)" if critical else ""),
        number_of(len(findings) - len(serious), "notice"),
    ]
    return f"{mark} {number_of(servers, 'server')}: {', '.join(counts)}."

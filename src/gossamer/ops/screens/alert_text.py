"""Lays out alerts and plans as the lines of the full-screen view, and counts what does not fit."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Sequence
from itertools import groupby
from typing import Final, NamedTuple

from gossamer.ops.common.advice import CommandPrinter
from gossamer.ops.common.amounts import number_of
from gossamer.ops.diagnosis.causes import alike
from gossamer.ops.diagnosis.finding import NOTICE, SAVE_FIRST, Finding
from gossamer.ops.diagnosis.groups import culprits, grouped, places, since_text, without_repeats
from gossamer.ops.diagnosis.plan import Plan, PlannedStep, notice_steps, plans_of, shown_steps
from gossamer.ops.doctor.examination import Examination
from gossamer.ops.screens.readings import Reading

ALERTS_SHOWN: Final = 4
SHELL_WORD: Final = re.compile(r"""(?:'[^']*'|"[^"]*"|\S)+""")
COMMAND_INDENT: Final = " " * 5


class Line(NamedTuple):
    text: str
    style: str = ""  # a severity, "heading" or "command"


def wrapped(text: str, width: int, indent: int, style: str = "") -> list[Line]:
    lines = textwrap.wrap(text, max(20, width), subsequent_indent=" " * indent, break_on_hyphens=False)
    return [Line(line, style) for line in lines]


def command_lines(command: str, width: int) -> list[Line]:
    """A long command is continued with a backslash, so that it can still be pasted."""
    lines: list[str] = []
    for word in SHELL_WORD.findall(command):
        if lines and len(f"{lines[-1]} {word} \\") <= width:
            lines[-1] += f" {word}"
        else:
            lines.append(f"{COMMAND_INDENT}{'  ' if lines else ''}{word}")
    return [
        Line(f"{line} \\" if number < len(lines) else line, "command") for number, line in enumerate(lines, 1)
    ]


def headline(group: Sequence[Finding], now: float, width: int) -> list[Line]:
    first = group[0]
    where = first.where if len(group) == 1 else f"in {number_of(len(group), 'place')}"
    title = f"{first.severity}: {first.text}"
    place = f"  {where}" if first.is_risk else f"  {where}, {since_text(group, now)}"
    if len(title + place) <= width:
        return [Line(title + place, first.severity)]
    return wrapped(title, width, 2, first.severity) + wrapped(place, width, 2)


def details(group: Sequence[Finding], width: int, consequences: Sequence[Finding] = ()) -> list[Line]:
    first, is_one = group[0], len(group) == 1
    parts = {
        "why": first.explanation() if is_one else f"On {first.where}: {first.explanation()}",
        "who": culprits(group),
        "where": "" if is_one else places(group),
        "also": "; ".join(same[0].text for same in grouped(consequences)),
    }
    return [line for label, text in parts.items() if text for line in wrapped(f"  {label:6}{text}", width, 8)]


def step_blocks(steps: Sequence[PlannedStep], width: int) -> list[list[Line]]:
    """A block has a step with its alternatives. It is shown whole or not at all."""
    return [
        [
            line
            for step in choice
            for line in wrapped(f"  {step.heading}", width, 5) + command_lines(step.command, width)
        ]
        for _, choice in groupby(steps, lambda step: step.number)
    ]


def plan_blocks(plans: Sequence[Plan], width: int) -> list[list[Line]]:
    blocks = []
    for plan in (plan for plan in plans if plan.steps):
        first, *rest = step_blocks(shown_steps(plan.steps), width)
        blocks += [wrapped(f"Plan for {plan.system}:", width, 2, "heading") + first, *rest]
    return blocks


def everything(reading: Reading, width: int) -> list[Line]:
    return report(reading.plans, reading.alerts, reading.printer, reading.sample.at, width)


def report(
    plans: Sequence[Plan], findings: Sequence[Finding], printer: CommandPrinter, now: float, width: int
) -> list[Line]:
    """The plans, and each finding in full. Notices and risks are in no plan, so they have their own steps."""
    lines = [line for block in plan_blocks(plans, width) for line in block]
    for finding in without_repeats(findings):
        lines += headline([finding], now, width) + details([finding], width)
        if finding.severity == NOTICE or finding.is_risk:
            if finding.precautions and finding.steps:
                lines += wrapped(f"  {SAVE_FIRST}", width, 2)
            lines += [
                line for block in step_blocks(notice_steps([finding], printer), width) for line in block
            ]
    return lines


def summary(reading: Reading, width: int, height: int) -> list[Line]:
    """The first alert, the headlines of the next, and the first steps. There must be an alert."""
    ((first, consequences), *others), now = alike(reading.causes), reading.sample.at
    blocks, room = plan_blocks(reading.plans, width), height - 1
    for_alerts = max(room // 2, room - sum(map(len, blocks)), 2)
    lines = headline(first, now, width) + details(first, width, consequences)
    if is_cut := len(lines) > for_alerts:
        lines = lines[:for_alerts]
    steps: list[Line] = []
    shown = len(first) + (0 if is_cut else len(consequences))
    for _ in range(ALERTS_SHOWN - 1):
        if others and len(lines) < for_alerts:
            shown += len(others[0][0])
            lines.append(short_headline(others.pop(0)[0], width))
    while blocks and len(lines) + len(steps) + len(blocks[0]) <= room:
        steps += blocks.pop(0)
    counts = {"alert": len(reading.alerts) - shown, "step": len(blocks)}
    hidden = " and ".join(number_of(count, f"more {name}") for name, count in counts.items() if count)
    if hidden or is_cut:
        steps.append(Line(f"{hidden or 'The whole text'}: press a", "heading"))
    return lines + steps


def short_headline(group: Sequence[Finding], width: int) -> Line:
    where = group[0].where if len(group) == 1 else f"in {number_of(len(group), 'place')}"
    text = f"{group[0].severity}: {group[0].text}  {where}"
    return Line(
        text if len(text) <= width else textwrap.shorten(text, max(20, width), placeholder=" ..."),
        group[0].severity,
    )


def doctor_lines(examination: Examination, printer: CommandPrinter, width: int) -> list[Line]:
    plans = plans_of(examination.sample, examination.incidents, printer)
    lines = report(plans, [*examination.incidents, *examination.risks], printer, examination.sample.at, width)
    return lines or [Line("The doctor has found nothing.")]

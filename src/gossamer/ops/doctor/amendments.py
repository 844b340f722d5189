"""TRANSITIONAL: edits findings after their rules. Each part moves into the rule that it amends; then this file goes."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Final

from gossamer.ops.diagnosis.finding import Finding
from gossamer.ops.diagnosis.steps import PROMOTE, Step
from gossamer.ops.diagnosis.window import Window

FAILED_START: Final = (
    "If it exits again, the end of its log says why. For a damaged AOF or snapshot, copy its data directory, and "
    "then run `gossamer check-aof FILE` or `gossamer check-rdb FILE`"
)


def amended(findings: list[Finding], window: Window) -> list[Finding]:
    # recovery/
    findings = [replace(each, steps=tuple(map(with_failed_start, each.steps))) for each in findings]

    return findings


def with_failed_start(step: Step) -> Step:
    is_restart = step.phase == PROMOTE and re.fullmatch(r"Start \S+", step.text) and not step.loses
    return replace(step, text=f"{step.text}. {FAILED_START}") if is_restart else step

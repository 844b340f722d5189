"""TRANSITIONAL: edits findings after their rules. Each part moves into the rule that it amends; then this file goes."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Final

from gossamer.ops.diagnosis.finding import Finding, Kind, Place
from gossamer.ops.diagnosis.rules.limit_risks import limit_risks, with_user_state
from gossamer.ops.diagnosis.steps import PROMOTE, Step
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.samples import SENTINEL

FAILED_START: Final = (
    "If it exits again, the end of its log says why. For a damaged AOF or snapshot, copy its data directory, and "
    "then run `gossamer check-aof FILE` or `gossamer check-rdb FILE`"
)


def amended(findings: list[Finding], window: Window) -> list[Finding]:
    evidence, sample = window.evidence, window.latest

    # recovery/
    findings = [replace(each, steps=tuple(map(with_failed_start, each.steps))) for each in findings]

    # access.py
    findings = [with_user_state(each, sample, evidence.users) for each in findings]

    return findings


def with_failed_start(step: Step) -> Step:
    is_restart = step.phase == PROMOTE and re.fullmatch(r"Start \S+", step.text) and not step.loses
    return replace(step, text=f"{step.text}. {FAILED_START}") if is_restart else step


def legacy_risks(window: Window) -> list[Finding]:
    nodes = [node for node in window.latest.nodes if node.fields and node.role != SENTINEL]

    systems = {node.address: node.system for node in window.latest.nodes}
    found = []
    for risk in limit_risks(nodes, window):
        servers = tuple(risk.where.split(", "))
        place = Place(systems.get(servers[0], servers[0]), servers)
        steps = [Step(risk.remedy.removesuffix("."))]
        found.append(
            Finding(
                risk.severity,
                Kind(risk.kind, ""),
                place,
                risk.text,
                risk.why,
                who=risk.who,
                steps=steps,
                is_risk=True,
                variant=re.sub(r"\d[\d,]*|s\b", "", risk.text),
            )
        )
    return found

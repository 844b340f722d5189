"""Runs the rules on each sample, and completes their findings: since when, and which steps must come first.

Time is taken from the samples, so a recording gives the same findings as the live system did. Must not know what a
rule looks for, or how findings are shown.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import groupby

from gossamer.ops.diagnosis.causes import causes_first
from gossamer.ops.diagnosis.changed_settings import with_changed_settings
from gossamer.ops.diagnosis.evidence import Evidence
from gossamer.ops.diagnosis.finding import NOTICE, SEVERITIES, Finding, Place
from gossamer.ops.diagnosis.peer_users import with_peer_users
from gossamer.ops.diagnosis.permanence import with_permanence
from gossamer.ops.diagnosis.recovery.planner import with_recovery
from gossamer.ops.diagnosis.recovery.unconfirmed_primary import possibly_hijacked, without_foreign_commands
from gossamer.ops.diagnosis.registry import RULES
from gossamer.ops.diagnosis.rule import Rule, SampleRule, ServerRule, SystemRule
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.diagnosis.steps import SAVE, Step
from gossamer.ops.diagnosis.system_view import SystemWindow
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.samples import Sample


class Evaluator:
    """Finds what is wrong in each sample. Samples must come in the order of time."""

    def __init__(self, evidence: Evidence | None = None) -> None:
        self.window = Window(evidence)
        self.since: dict[tuple[str, Place], float] = {}  # by kind and place

    def evaluate(self, sample: Sample) -> list[Finding]:
        """What is wrong now, the most severe first, but causes before their consequences."""
        self.window.add(sample)
        findings = without_disproved(self.run(rule for rule in RULES if not rule.is_risk))
        findings = [self.dated(finding) for finding in findings]
        findings = [with_changed_settings(finding, self.window) for finding in findings]
        findings = with_recovery(findings, sample, self.window.evidence.passwordless)
        findings = with_permanence(with_peer_users(findings, self.window), self.window)
        self.since = {(finding.kind, finding.place): finding.since for finding in findings}
        self.window.findings = causes_first(findings)
        return list(self.window.findings)

    def risks(self) -> list[Finding]:
        """What can fail later, as of the last sample, the most severe first."""
        precautions = saving_steps(self.window.findings)
        risks = [
            replace(risk, is_risk=True, precautions=precautions.get(risk.place.system, ()))
            for risk in self.run(rule for rule in RULES if rule.is_risk)
        ]
        sample, passwordless = self.window.latest, self.window.evidence.passwordless
        systems = {risk.place.system for risk in risks}
        suspects = {system: possibly_hijacked(system, sample, passwordless) for system in systems}
        risks = [without_foreign_commands(risk, suspects[risk.place.system]) for risk in risks]
        risks = with_peer_users(risks, self.window)
        return sorted(with_permanence(risks, self.window), key=lambda risk: SEVERITIES.index(risk.severity))

    def run(self, rules: Iterable[Rule]) -> list[Finding]:
        """Run these rules, and return their findings. Each is added to the window at once, for the later rules."""
        earlier = len(self.window.findings)
        for _, of_one_scope in groupby(rules, type):
            for finding in findings_of(list(of_one_scope), self.window):
                self.window.findings.append(finding)
        return self.window.findings[earlier:]

    def dated(self, finding: Finding) -> Finding:
        """Give a finding the earliest time that is known, unless its rule knows when it began."""
        if finding.since and not finding.is_lower_bound:
            return finding
        now = self.window.latest.at
        since = min(finding.since or now, self.since.get((finding.kind, finding.place), now))
        return replace(finding, since=since, is_lower_bound=True)


def findings_of(rules: Sequence[Rule], window: Window) -> Iterator[Finding]:
    """Run rules of one scope. They share their view of a server or a system, and its findings stay together."""
    yield from of_servers([rule for rule in rules if isinstance(rule, ServerRule)], window)
    yield from of_systems([rule for rule in rules if isinstance(rule, SystemRule)], window)
    for rule in rules:
        if isinstance(rule, SampleRule):
            yield from rule.check(window)


def of_servers(rules: Sequence[ServerRule], window: Window) -> Iterator[Finding]:
    for node in window.latest.nodes:
        if rules and node.fields:
            server = Server(window, node)
            for rule in rules:
                if node.role in rule.roles:
                    yield from rule.check(server)


def of_systems(rules: Sequence[SystemRule], window: Window) -> Iterator[Finding]:
    for sample in window.latest.systems if rules else ():
        system = SystemWindow(window, sample)
        for rule in rules:
            if rule.topology in ("", system.kind):
                yield from rule.check(system)


def without_disproved(findings: Sequence[Finding]) -> list[Finding]:
    """Leave out the findings that another one replaces at the same place."""
    disproved = {(kind, each.place) for each in findings for kind in getattr(each.kind, "replaces", ())}
    return [each for each in findings if (each.kind, each.place) not in disproved]


def saving_steps(findings: Iterable[Finding]) -> dict[str, tuple[Step, ...]]:
    """By system: the steps with which its plan saves endangered data."""
    steps: dict[str, tuple[Step, ...]] = {}
    for finding in findings:
        if finding.severity != NOTICE:
            own = (step for step in finding.steps if step.phase == SAVE)
            steps[finding.place.system] = (*steps.get(finding.place.system, ()), *own)
    return steps

"""Decides which copy of a shard's data is saved, which server is promoted, and how the others return.

A replica copies its primary as soon as it reaches it, whatever that one has. So a rule only says how to repair its own
fault, and `with_recovery` adds the steps before and after that. Invariant: no step lets a server replace a copy that
may be better, unless an earlier step has saved that copy. The members of a quorum compare their copies themselves.

The planner reads the samples, and of a finding its kind, place, severity, facts and consequences, but no sentence.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Task
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Place
from gossamer.ops.diagnosis.recovery.absent_primary import absent_primary_recovery
from gossamer.ops.diagnosis.recovery.absent_servers import (
    Blocked,
    first_start_steps,
    is_former_address,
    other_silent_targets,
    return_steps,
    unknown_role_steps,
    without_starts,
)
from gossamer.ops.diagnosis.recovery.endangered_copies import (
    guarded_primary_recoveries,
    unlinked_replica_recoveries,
)
from gossamer.ops.diagnosis.recovery.promotion import promotion_steps
from gossamer.ops.diagnosis.recovery.situation import Moved, Recovery, Situation
from gossamer.ops.diagnosis.recovery.unconfirmed_primary import (
    ownership_steps,
    possibly_hijacked,
    without_foreign_commands,
)
from gossamer.ops.diagnosis.steps import SAVE, Step
from gossamer.ops.sampling.samples import DEAD, PRIMARY, NodeSample, Sample


def with_recovery(
    findings: Sequence[Finding], sample: Sample, passwordless: Collection[str]
) -> list[Finding]:
    """Add the steps for copies and roles. `passwordless` has the servers that are known to need no password."""
    by_system: dict[str, list[Finding]] = {}
    for finding in dict.fromkeys(findings):  # two targets can lead to one server
        by_system.setdefault(finding.place.system, []).append(finding)
    completed: list[Finding] = []
    for system, own in by_system.items():
        own = with_move_steps(own)
        recoveries = list(recoveries_of(Situation(system, sample, own)))
        precautions = tuple(
            dict.fromkeys(step for each in recoveries for step in each.steps if step.phase == SAVE)
        )
        suspects = possibly_hijacked(system, sample)
        question = ownership_steps(suspects, passwordless)
        if recoveries or question:
            own = [with_steps(finding, recoveries, precautions, question) for finding in own]
        if running := [each.place.server for each in own if each.fact(Blocked)]:
            own = [replace(each, steps=without_starts(each.steps, running)) for each in own]
        completed += (
            without_foreign_commands(each, suspects) if each.severity == NOTICE else each for each in own
        )
    return completed


def with_move_steps(findings: list[Finding]) -> list[Finding]:
    """Give the consequences of a primary's move the steps of that move, because their own take it for dead."""
    for move in [each for each in findings if each.fact(Moved)]:
        findings = [
            replace(
                each, steps=move.steps, leads_to=tuple(kind for kind in each.leads_to if kind != move.kind)
            )
            if each.kind in move.leads_to and each.place == move.place
            else each
            for each in findings
        ]
    return findings


def with_steps(
    finding: Finding, recoveries: Sequence[Recovery], precautions: tuple[Step, ...], question: Sequence[Step]
) -> Finding:
    """Add the steps of a finding's recoveries. Almost any repair can restore a link, so all get the precautions."""
    own = [each for each in recoveries if each.concerns(finding)]
    severity = finding.severity
    if severity == NOTICE and any(each.is_urgent for each in own):
        severity = WARNING
    steps = [step for each in own for step in each.steps] + list(finding.steps)
    if severity != NOTICE:
        steps = [*question, *steps]
    elif all(step.action == Task("read-log", finding.place.server) for step in steps):
        precautions = ()  # reading endangers nothing
    return replace(
        finding,
        severity=severity,
        steps=tuple(dict.fromkeys(steps)),
        precautions=() if all(step in steps for step in precautions) else precautions,
    )


def recoveries_of(situation: Situation) -> Iterator[Recovery]:
    """All recoveries of a system. The promotions come first, because the others depend on `Situation.successors`."""
    moved = [
        node
        for node in situation.nodes.values()
        if any(each.fact(Moved) for each in situation.findings_at(node))
    ]
    if any(situation.sample.primary_of(node) is None for node in moved):
        return  # a promotion or a start could make a second primary
    returning = []
    for node in situation.nodes.values():
        if not (down := situation.finding(kinds.DOWN, node)):
            yield from running_primary_recoveries(situation, node)
        elif down.fact(Blocked) or node in moved:
            continue
        elif (
            not situation.topology and node.state == DEAD and (others := situation.servers_of_other_targets())
        ):
            yield Recovery(unknown_role_steps(node, others), [kinds.DOWN], [Place.of(node)])
        elif node.state == DEAD and (silent := other_silent_targets(situation, node)):
            yield Recovery(first_start_steps(node, silent), [kinds.DOWN], [Place.of(node)])
        elif is_only_primary(situation, node):
            yield absent_primary_recovery(situation, node)
        elif not is_former_address(situation, node):
            returning.append(node)
    if situation.has_system_finding(kinds.NO_PRIMARY):
        replicas = [node for node in situation.nodes.values() if node.status.is_replica]
        yield Recovery(promotion_steps(situation, None, replicas), [kinds.NO_PRIMARY], [situation.place])
    yield from unlinked_replica_recoveries(situation)
    for node in returning:
        yield Recovery(return_steps(situation, node), [kinds.DOWN], [Place.of(node)])


def is_only_primary(situation: Situation, node: NodeSample) -> bool:
    """Whether a server that is down is responsible for keys, and no other has taken its place."""
    has_data = node.role == PRIMARY and (bool(node.slots) or situation.topology != "cluster")
    return has_data and situation.sample.primary_of(node) is None


def running_primary_recoveries(situation: Situation, node: NodeSample) -> Iterator[Recovery]:
    if node.role != PRIMARY or not node.fields:
        return
    yield from guarded_primary_recoveries(situation, node)
    if refused := situation.finding(kinds.MASTERAUTH, node):  # its replica was not examined
        yield Recovery(refused.steps, [kinds.MASTERAUTH, *refused.leads_to], [Place.of(node)])

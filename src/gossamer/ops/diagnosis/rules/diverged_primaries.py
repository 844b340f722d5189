"""The rule for two named primaries that were one system, whether or not clients write to them now."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations

from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Condition, Task
from gossamer.ops.diagnosis.best_copy import copy_of, is_member
from gossamer.ops.diagnosis.finding import WARNING, Finding, Place
from gossamer.ops.diagnosis.rule import sample_rule
from gossamer.ops.diagnosis.rules.roles import takes_writes
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.samples import NodeSample


@sample_rule(rank=845)
def diverged_primaries(window: Window) -> Iterator[Finding]:
    """Nothing shows which of them the application should use, so no step changes either."""
    plain = {each.name for each in window.latest.systems if each.kind in ("single", "replication")}
    nodes = [each for each in window.latest.nodes if each.system in plain and takes_writes(each)]
    reported = {each.place.server for each in window.findings if each.kind == kinds.TWO_PRIMARIES}
    for one, other in combinations((each for each in nodes if not is_member(each)), 2):
        pair = (one.address, other.address)
        if one.system != other.system and reported.isdisjoint(pair) and have_both_advanced(one, other):
            reported.update(pair)
            yield divergence(one, other)


def have_both_advanced(one: NodeSample, other: NodeSample) -> bool:
    """Whether each has gone on after the end of a history that they share. An unused copy has not."""
    if one.status.replication_id == other.status.replication_id:
        return False  # one server at two addresses
    copies = copy_of(one), copy_of(other)
    shared = one.status.history_ids & other.status.history_ids
    ends = [min(each.end_in(history) for each in copies) for history in shared]
    return bool(ends) and all(each.offset > max(ends) for each in copies)


def divergence(one: NodeSample, other: NodeSample) -> Finding:
    pair = (one.address, other.address)
    together = Condition("same-system", "Unless they are meant to be separate copies", pair)
    text = f"Find out which of {one.address} and {other.address} the clients use, and compare their keys"
    return Finding(
        WARNING,
        kinds.TWO_PRIMARIES,
        Place.of(one),
        "Two primaries with a common history have diverged",
        f"{one.address} and {other.address} share a replication ID, and each has gone on alone since. "
        "Each may have writes that the other lacks, so save both before one becomes a replica.",
        steps=[Step(text, Task("check-address", one.address), condition=together)],
        variant="diverged",
    )

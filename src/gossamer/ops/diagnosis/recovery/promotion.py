"""The steps that promote the best of some replicas, and first save the copies that it lacks."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from gossamer.ops.common.commands import Command, tool_command
from gossamer.ops.diagnosis.actions import Condition
from gossamer.ops.diagnosis.best_copy import (
    distinct_copies,
    has_all_writes,
    is_member,
    successor_among,
    was_never_linked,
)
from gossamer.ops.diagnosis.outages import missed_since, unlinked_since
from gossamer.ops.diagnosis.recovery.role_steps import (
    is_in_cluster,
    possibly_running,
    save_steps,
    sentinel_failover_command,
    stop_step,
)
from gossamer.ops.diagnosis.recovery.situation import Situation
from gossamer.ops.diagnosis.steps import PROMOTE, Step
from gossamer.ops.sampling.samples import NodeSample, Sample

STALE_S: Final = 60


def promotion_steps(
    situation: Situation,
    primary: NodeSample | None,
    replicas: Sequence[NodeSample],
    condition: Condition | None = None,
) -> list[Step]:
    """Promote the best replica, and note it as the shard's successor.

    `primary` is None if the servers replicate each other. `condition` applies only to the promotion itself.
    """
    choice = successor_among(replicas)
    best = choice.best
    for node in (*situation.shard_of(primary or best), *replicas):
        situation.successors[node.address] = best
    others = [] if is_member(best) else [each for each in replicas if not has_all_writes(best, each)]
    steps = [step for each in distinct_copies(others) if each is not best for step in save_steps(each)]
    steps += map(stop_step, servers_to_stop(situation, best))
    text = f"Promote {best.address}"
    if choice.objection:
        text += f" (although it {choice.objection})"
    command = failover_command(situation, best, replicas, asks_sentinels=primary is not None)
    loses = "the writes that it has not received"
    if primary is not None and not primary.fields and is_stale(best, primary, situation.sample):
        loses = "all writes since its last link (gossamer restore can load them from the primary's files)"
    return [*steps, Step(text, command, loses, PROMOTE, condition=condition)]


def is_stale(replica: NodeSample, primary: NodeSample, sample: Sample) -> bool:
    """Whether a replica may have lost its link long before the primary failed."""
    failed_at = missed_since(primary, sample)
    return was_never_linked(replica) or 0 < unlinked_since(replica) < failed_at - STALE_S


def failover_command(
    situation: Situation, best: NodeSample, replicas: Sequence[NodeSample], asks_sentinels: bool = True
) -> Command:
    options = ["--allow-loss"] if servers_to_stop(situation, best) else []
    if asks_sentinels and (command := sentinel_failover_command(best, situation.views, *options)):
        return command
    target = best.address if is_in_cluster(best) else ",".join(each.address for each in replicas)
    return tool_command("failover", target, "--force", "--to", best.address, *options)


def servers_to_stop(situation: Situation, successor: NodeSample) -> list[NodeSample]:
    """The servers that must not run during a failover that may do without votes."""
    if situation.views or (is_in_cluster(successor) and situation.sample.primary_of(successor) is None):
        return possibly_running(situation.shard_of(successor))
    return []

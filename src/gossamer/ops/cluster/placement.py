"""Decides which node has which role, for `gossamer cluster join`: replicas, machines, and pods that will be removed.

A StatefulSet removes the pods with the highest ordinals. With --scale-in, every role is moved off the pods beyond
the wanted number, until they are empty primaries.

Invariant: a replica leaves its shard, and a primary is replaced, only while all nodes answer and all replicas are
in sync.
"""

from __future__ import annotations

from collections.abc import Sequence

from gossamer.config.group import MEMBERS_MIN
from gossamer.ops.cluster.spread import Shard, distribute, gain, improving_move, improving_promotion
from gossamer.ops.cluster.steps import Attach, DesiredLayout, Promote, Release, State, Step, Wait
from gossamer.ops.cluster.view import Member, replicas_of, serving
from gossamer.ops.topology.successor import (
    choose_successor,
)

Shards = list[tuple[Member, list[Member]]]  # each primary with slots, and its replicas that stay


def ordinal(member: Member) -> int:
    """The number at the end of the pod's name, if the node announces that name; else -1."""
    return ordinal_in(member.me.hostname)


def ordinal_in(hostname: str) -> int:
    name = hostname.partition(".")[0]
    prefix, _, number = name.rpartition("-")
    return int(number) if prefix and number.isascii() and number.isdigit() and len(number) < 9 else -1


def staying(members: Sequence[Member], wanted: DesiredLayout) -> list[Member]:
    """The nodes that remain after a scale-down: all, unless they are numbered as the pods of a StatefulSet."""
    if wanted.scales_in and are_numbered(members):
        return [member for member in members if ordinal(member) < wanted.nodes()]
    return list(members)


def are_numbered(members: Sequence[Member]) -> bool:
    ordinals = set(map(ordinal, members))
    return len(ordinals) == len(members) and min(ordinals, default=-1) == 0


def shards_of(members: Sequence[Member], kept: Sequence[Member]) -> Shards:
    return [(primary, replicas_of(primary.node_id, kept)) for primary in serving(members)]


def release(members: Sequence[Member], wanted: DesiredLayout) -> Step | None:
    """Take a replica from the shard with the most replicas, so that it can become a primary."""
    shards = shards_of(members, staying(members, wanted))
    most_replicas = max((replicas for _, replicas in shards), key=len, default=[])
    if len(most_replicas) <= wanted.replicas:
        return None
    replica = max(most_replicas, key=lambda member: (ordinal(member), member.address))
    return Release(f"{replica}, for a new shard", replica.node_id)


def attach(replica: Member, primary: Member) -> Attach:
    return Attach(f"{replica} to {primary}", replica.node_id, primary.node_id)


def roles_step(
    state: State, members: Sequence[Member], wanted: DesiredLayout, all_answer: bool
) -> Step | None:
    """The next change of a role."""
    kept = staying(members, wanted)
    shards = shards_of(members, kept)
    if not shards:
        return None
    for primary, replicas in shards:
        for replica in replicas:
            if replica.node_id in state.misaddressed:
                why = f"{replica}, which uses an old address of its primary"
                return Attach(why, replica.node_id, primary.node_id)
    groups = [[member for member in [primary, *replicas] if member in kept] for primary, replicas in shards]
    placed = {member.node_id for group in groups for member in group}
    free = [member for member in kept if member.node_id not in placed]
    if free:
        chosen = zip(free, distribute(groups, free), strict=True)
        replica, index = min(chosen, key=lambda pair: len(groups[pair[1]]))
        return attach(replica, shards[index][0])
    if not all_answer:
        return None
    smallest = min(map(len, groups))
    if smallest <= wanted.replicas < max(map(len, groups)) - 1:
        moves = [
            (gain(replica, source, target), replica, primary)
            for (_, replicas), source in zip(shards, groups, strict=True)
            for (primary, _), target in zip(shards, groups, strict=True)
            if len(source) > wanted.replicas + 1 and len(target) == smallest
            for replica in replicas
        ]
        return once_in_sync(state, members, attach(*max(moves, key=lambda move: move[0])[1:]))
    return once_in_sync(state, members, vacate(state, members, kept, shards))


def once_in_sync(state: State, members: Sequence[Member], step: Step | None) -> Step | None:
    if step is not None and state.syncing:
        return Wait(f"{', '.join(str(m) for m in members if m.node_id in state.syncing)} is not in sync yet")
    return step


def vacate(state: State, members: Sequence[Member], kept: Sequence[Member], shards: Shards) -> Step | None:
    """Move the roles off the pods that will be removed: first the primaries."""
    for primary, replicas in shards:
        if primary not in kept:
            if not replicas:
                return Wait(f"{primary} will be removed, and no remaining node replicates it")
            choice = choose_successor(replicas, state.candidate, is_handover=True)
            if choice.objection:
                return Wait(f"{primary} will be removed, and its replica {choice.best} {choice.objection}")
            return Promote(f"{choice.best}, because {primary} will be removed", choice.best.node_id)
    for member in members:
        if member not in kept and not member.is_primary:
            return Release(f"{member}, which will be removed", member.node_id)
    return None


def can_spare_one(state: State, shard: Shard, wanted: DesiredLayout) -> bool:
    """Whether a replica may leave a shard for a better spread.

    A shard that gets no other replica for it must keep a replica, or a whole quorum. One that does must keep a
    majority. An only replica leaves only if it is on its primary's machine: no exchange could fix that otherwise.
    """
    if len(shard) > wanted.replicas + 1:
        return len(shard) > (MEMBERS_MIN if state.quorums else 2)
    if state.quorums:
        return len(shard) >= MEMBERS_MIN
    return len(shard) > 2 or shard[0].machine == shard[-1].machine


def spread_step(state: State, members: Sequence[Member], wanted: DesiredLayout) -> Step | None:
    """The next step to spread out nodes that failovers and rescheduling have put on one machine or in one zone.

    Only call this when there is nothing else to do. Applies only if all nodes announce their machine. If the step
    leaves a shard with too few replicas, `roles_step` completes the exchange with the best move that it finds. So
    each exchange lowers the crowding, and the repair ends.
    """
    shards = [[primary, *replicas] for primary, replicas in shards_of(members, staying(members, wanted))]
    if not (state.is_stable or state.is_settled) or state.open_s:
        return None
    if not all(m.named_machine for shard in shards for m in shard):
        return None
    may_exchange = state.is_stable and all(len(shard) > wanted.replicas for shard in shards)
    if may_exchange and (move := improving_move(shards, lambda shard: can_spare_one(state, shard, wanted))):
        why = f"{move[0]} to {move[1]}, to spread the shards over machines and zones"
        return once_in_sync(state, members, Attach(why, move[0].node_id, move[1].node_id))
    unmarked = [[m for m in shard if m.is_primary or not state.candidate(m).mark] for shard in shards]
    if replica := improving_promotion(unmarked):
        why = f"{replica}, to spread the primaries over machines and zones"
        return once_in_sync(state, members, Promote(why, replica.node_id))
    return None

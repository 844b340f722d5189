"""Decides which node has which role, for `gossamer cluster join`: replicas, machines, and pods that will be removed.

A StatefulSet removes the pods with the highest ordinals. With --scale-in, every role is moved off the pods beyond
the wanted number, until they are empty primaries.

Invariant: a replica leaves its shard, and a primary is replaced, only while all nodes answer and all replicas are
in sync.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence

from gossamer.ops.cluster.create import spread
from gossamer.ops.cluster.steps import Attach, DesiredLayout, Promote, Release, State, Step, Wait
from gossamer.ops.cluster.view import Member, replicas_of, serving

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
    sizes = [len(replicas) + (primary in kept) for primary, replicas in shards]
    least_replicated = [
        primary for (primary, _), size in zip(shards, sizes, strict=True) if size == min(sizes)
    ]
    placed = {member.node_id for primary, replicas in shards for member in [primary, *replicas]}
    free = [member for member in kept if member.node_id not in placed]
    if len(free) >= len(least_replicated):
        return attach(*spread(least_replicated, free, defaultdict(str))[0])
    if free:
        return attach_across_machines(free, least_replicated)
    if not all_answer:
        return None
    step: Step | None
    if min(sizes) <= wanted.replicas < max(sizes) - 1:
        step = attach_across_machines(shards[sizes.index(max(sizes))][1], least_replicated)
    else:
        step = vacate(members, kept, shards) or (spread_step(shards) if state.is_stable else None)
    if step is not None and state.syncing:
        return Wait(f"{', '.join(str(m) for m in members if m.node_id in state.syncing)} is not in sync yet")
    return step


def attach_across_machines(replicas: Sequence[Member], primaries: Sequence[Member]) -> Attach:
    """Attach one of the replicas to one of the primaries, on different machines if possible."""
    pairs = [(replica, primary) for replica in replicas for primary in primaries]
    return attach(*min(pairs, key=lambda pair: pair[0].machine == pair[1].machine))


def vacate(members: Sequence[Member], kept: Sequence[Member], shards: Shards) -> Step | None:
    """Move the roles off the pods that will be removed: first the primaries."""
    for primary, replicas in shards:
        if primary not in kept:
            if not replicas:
                return Wait(f"{primary} will be removed, and no remaining node replicates it")
            return Promote(f"{replicas[0]}, because {primary} will be removed", replicas[0].node_id)
    for member in members:
        if member not in kept and not member.is_primary:
            return Release(f"{member}, which will be removed", member.node_id)
    return None


def spread_step(shards: Shards) -> Step | None:
    """The next step to spread out nodes that failovers and rescheduling have put on one machine.

    Applies only if all nodes announce their machine.
    """
    if not all(member.named_machine for primary, replicas in shards for member in [primary, *replicas]):
        return None
    for primary, replicas in shards:
        if {replica.machine for replica in replicas} == {primary.machine}:
            for other, theirs in shards:  # one of `theirs` is attached to `primary` in the next step
                if other.machine != primary.machine and any(m.machine != primary.machine for m in theirs):
                    return attach(replicas[0], other)
    load = Counter(primary.machine for primary, _ in shards)
    for primary, replicas in shards:
        for replica in replicas:
            if load[primary.machine] - load[replica.machine] > 1:
                return Promote(
                    f"{replica}, because {primary.machine} has too many primaries", replica.node_id
                )
    return None

"""What `durability quorum` adds to the decisions of `gossamer cluster join`. No I/O.

With that setting, the nodes of a shard are the members of a quorum group, which serves only while a majority of them
confirms writes (docs/reference/durability.md).

Invariants: a new shard gets slots only when its group serves. A member leaves a shard with slots, and a primary is
replaced, only while all members of that shard confirm writes.
"""

from __future__ import annotations

from collections.abc import Sequence

from gossamer.config.group import MEMBERS_MIN
from gossamer.ops.cluster.placement import attach, shards_of, staying
from gossamer.ops.cluster.spread import distribute, gain
from gossamer.ops.cluster.steps import (
    Attach,
    DesiredLayout,
    Promote,
    Release,
    RemoveMember,
    State,
    Step,
    Wait,
)
from gossamer.ops.cluster.view import Member, replicas_of, serving


def member_ids(state: State, members: Sequence[Member], primary: Member) -> set[str]:
    """The member IDs of the nodes in this primary's shard."""
    nodes = [primary, *replicas_of(primary.node_id, members)]
    return {state.quorums[node.node_id].member_id for node in nodes if node.node_id in state.quorums}


def former_member(state: State, members: Sequence[Member]) -> Step | None:
    """Remove a member that has left its shard. Only call this while all nodes answer."""
    for primary in members:
        status = state.quorums.get(primary.node_id)
        if status is not None and status.is_serving and len(status.members) > MEMBERS_MIN:
            for each in status.members:
                if each.state == "absent" and each.member_id not in member_ids(state, members, primary):
                    why = f"{each.address}, which has left the shard of {primary}"
                    return RemoveMember(why, primary.node_id, each.member_id)
    return None


def quorum_problem(state: State, members: Sequence[Member], primary: Member) -> str:
    """Why the group of this primary is not complete; empty if it is, or if the shard has no quorum."""
    status = state.quorums.get(primary.node_id)
    if status is None:
        return ""
    wanted = member_ids(state, members, primary)
    if status.is_serving and not status.offline() and wanted == status.member_ids():
        return ""
    return f"the quorum of {primary} is not complete: {status.summary()}"


def incomplete_quorum(state: State, members: Sequence[Member], primaries: Sequence[Member]) -> Step | None:
    problems = (quorum_problem(state, members, primary) for primary in primaries)
    return next((Wait(problem) for problem in problems if problem), None)


def found_groups(
    state: State, members: Sequence[Member], recipients: Sequence[Member], wanted: DesiredLayout
) -> Step | None:
    """The next step in giving the new primaries replicas, also without a quorum: a crash would lose moved keys."""
    kept = staying(members, wanted)
    shards = shards_of(members, kept)
    primaries = {primary.node_id for primary in [*recipients, *serving(members)]}
    free = [m for m in kept if m.node_id not in primaries and m.me.primary not in primaries]
    # A new primary would adopt the old group of any of its replicas, and wait for members that have left it.
    for node in [*recipients, *free]:
        has_group = node.node_id in state.quorums and state.quorums[node.node_id].group
        if has_group and node.is_primary and not replicas_of(node.node_id, members):
            return Release(f"{node}, whose former shard is gone", node.node_id)
    groups = [[p, *replicas_of(p.node_id, kept)] for p in [*recipients, *serving(members)]]
    planned = distribute(groups, free)
    spare = [
        (m, [primary, *replicas])
        for primary, replicas in shards
        if len(replicas) > wanted.replicas
        for m in replicas
    ]
    for index, recipient in enumerate(recipients):
        needed = max(wanted.replicas, MEMBERS_MIN - 1 if recipient.node_id in state.quorums else 0)
        replicas = replicas_of(recipient.node_id, members)
        if len(replicas) < needed and (free or spare):
            own = [member for member, chosen in zip(free, planned, strict=True) if chosen == index]
            candidates: list[tuple[Member, list[Member]]] = [(member, []) for member in own or free] or spare
            gains = [gain(member, source, groups[index]) for member, source in candidates]
            return attach(candidates[gains.index(max(gains))][0], recipient)
    new_replicas = [replica for each in recipients for replica in replicas_of(each.node_id, members)]
    waits = (Wait(f"{each} is not in sync yet") for each in new_replicas if each.node_id in state.syncing)
    return incomplete_quorum(state, members, recipients) or next(waits, None)


def guarded(state: State, members: Sequence[Member], step: Step | None) -> Step | None:
    """The step, or a Wait if it could cost a shard its quorum."""
    if not isinstance(step, Attach | Release | Promote):
        return step
    for primary in serving(members):
        is_in_shard = any(
            replica.node_id == step.replica for replica in replicas_of(primary.node_id, members)
        )
        is_staying = isinstance(step, Attach) and step.primary == primary.node_id
        if is_in_shard and not is_staying and (problem := quorum_problem(state, members, primary)):
            return Wait(problem)
    return step

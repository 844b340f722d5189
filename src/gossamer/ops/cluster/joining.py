"""For `gossamer cluster join`: finds the next step that brings nodes in any state closer to one healthy cluster.

Owns the decisions, but makes no changes: `agent.py` does. Apart from a batch of slot moves, no plan is stored:
the state after a killed run is handled like any other state.

    a family is a set of nodes that know each other, directly or not; a family with slots is a cluster
    no cluster:    wait for the wanted number of nodes, introduce them, assign the slots
    one cluster:   introduce missing nodes: new ones, and those that came back with another address; then give
                   every node a role, and forget nodes that have been dead for long
    two clusters:  change neither
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from typing import Final

from gossamer.ops.cluster.create import knows_all
from gossamer.ops.cluster.placement import ordinal, ordinal_in, release, roles_step, spread_step, staying
from gossamer.ops.cluster.plan import Move, Share, after_failovers, by_slots
from gossamer.ops.cluster.quorum_steps import former_member, found_groups, guarded, incomplete_quorum
from gossamer.ops.cluster.spread import interleave
from gossamer.ops.cluster.steps import (
    Assign,
    DesiredLayout,
    Forget,
    Meet,
    Migrate,
    PromoteReplica,
    State,
    Step,
    Wait,
)
from gossamer.ops.cluster.view import ClusterView, Member, ranges_text, replicas_of, serving
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.discovery import SLOTS, DiscoveredNode, unowned_slots
from gossamer.ops.topology.successor import (
    choose_successor,
)

OPEN_FOR_S: Final = 60.0  # a slot that is open for longer was left open by a killed run
ELECTION_S: Final = 10.0  # replicas get this long to replace a lost primary by themselves
MEETINGS_AT_ONCE: Final = 100  # gossip introduces the others
LOST: Final = frozenset(("handshake", "noaddr"))
TRANSLATED_S: Final = 20.0  # if nodes need longer to meet, they may be behind NAT
MOVES_AT_ONCE: Final = 512  # then the state is examined again


def next_step(state: State, wanted: DesiredLayout) -> Step | None:
    """The next thing to do; None if everything is as wanted."""
    clusters = [family for family in families(state.members) if any(n.slots for m in family for n in m.known)]
    if len(clusters) > 1:
        names = " and ".join(str(family[0]) for family in clusters)
        return Wait(f"there are two clusters, that of {names}: neither is touched", needs_operator=True)
    is_ours = {member.node_id for family in clusters for member in family}
    members = [m for m in state.members if m.node_id in is_ours or m.node_id not in state.with_keys]
    if not clusters and (reason := reason_to_wait(state, members, wanted)):
        return Wait(reason)
    pairs = unconnected_pairs(state, members)
    if pairs:
        met = {other for _, other in pairs}
        names = ", ".join(str(member) for member in members if member.node_id in met)
        what = names if clusters else f"a new cluster: {number_of(len(members), 'node')}"
        return Meet(what, tuple(pairs), not clusters)
    if not all(knows_all(member, members) for member in members):
        return Wait("the nodes are connecting to each other", is_for_links=True)
    step = (
        unowned(members, wanted)
        or orphaned(state, members)
        or (long_dead(state, members, wanted) if state.has_replaced_target else None)
        or unfinished_job(state, members, wanted)
        or drained_with_keys(state, members, wanted)
        or left_open(state, members)
        or disputed(members)
        or new_shards(state, members, wanted)
        or roles_step(state, members, wanted, not absent_nodes(members))
        or long_dead(state, members, wanted)
        or incomplete_quorum(state, members, serving(members))
        or spread_step(state, members, wanted)
        or still_open(members)
    )
    safe = guarded(state, members, step)
    if isinstance(safe, Wait) and state.quorums:  # the wait may be for a quorum member that is gone
        removal = (
            long_dead(state, members, wanted) if absent_nodes(members) else former_member(state, members)
        )
        return safe if removal is None or isinstance(removal, Wait) else removal
    return safe


def reason_to_wait(state: State, members: Sequence[Member], wanted: DesiredLayout) -> str:
    """Why no new cluster is made yet. The worst mistake would be a second cluster beside a running one."""
    if state.has_seen_cluster:
        return "the cluster that was here does not answer"
    if len(members) < wanted.nodes():
        return f"{len(members)} of {number_of(wanted.nodes(), 'node answers', 'nodes answer')}"
    if state.silent:
        return f"{', '.join(map(str, state.silent))} does not answer yet, and may belong to a cluster"
    return ""


# -- families -----------------------------------------------------------------------------------------------


def families(members: Sequence[Member]) -> list[list[Member]]:
    """Group nodes that know each other, directly or indirectly. It is enough if one of two nodes knows the other."""
    known = {m.node_id: {node.node_id for node in m.known if "handshake" not in node.flags} for m in members}
    found: list[list[Member]] = []
    for member in members:
        family = [member]
        for other in list(found):
            if any(known[each.node_id] & known[member.node_id] for each in other):
                family = other + family
                found.remove(other)
        found.append(family)
    return found


def unconnected_pairs(state: State, members: Sequence[Member]) -> list[tuple[str, str]]:
    """Pairs in which one node does not know the other, or has an old address of it; neighbours first."""
    known = [{node.node_id: node for node in member.known} for member in members]
    count = len(members)
    pairs = []
    for distance in range(1, count):
        for index, member in enumerate(members):
            other = members[(index + distance) % count]
            node = known[index].get(other.node_id)
            if node is None or node.flags & LOST or is_stale(state, node) or is_stale(state, other.me):
                pairs.append((member.node_id, other.node_id))
    return pairs[:MEETINGS_AT_ONCE]


def is_stale(state: State, node: DiscoveredNode) -> bool:
    """Whether the known address of a node is wrong: another node answers there, or none."""
    return not state.is_translated and state.node_ids.get(node.address) != node.node_id


def assumes_nat(state: State, meeting_s: float) -> bool:
    """Whether the nodes seem to be behind NAT, so that their addresses cannot be checked.

    `meeting_s` is how long they have been trying to meet. A long time alone may be due to a busy machine.
    """
    is_elsewhere = any(state.node_ids.get(member.me.address) != member.node_id for member in state.members)
    return (is_elsewhere or not state.members) and (state.is_translated or meeting_s > TRANSLATED_S)


def absent_nodes(members: Sequence[Member]) -> dict[str, DiscoveredNode]:
    """Nodes that members know, but that do not answer. If members disagree, the entry with slots counts."""
    answering = {member.node_id for member in members}
    found: dict[str, DiscoveredNode] = {}
    for member in members:
        for node in member.known:
            if node.node_id in answering or "handshake" in node.flags:
                continue
            if node.node_id not in found or node.slots:
                found[node.node_id] = node
    return found


# -- slots --------------------------------------------------------------------------------------------------


def unowned(members: Sequence[Member], wanted: DesiredLayout) -> Step | None:
    """Assign slots that no node owns, not even a dead one."""
    missing = unowned_slots(node for member in members for node in member.known)
    if not missing:
        return None
    if len(missing) < SLOTS:
        primaries = serving(members)
        if not primaries:
            return Wait("no primary of this cluster answers")
        recipient = min(primaries, key=lambda member: member.me.slot_count())
        return Assign(f"slots {ranges_text(missing)}, which have no owner", {recipient.node_id: missing})
    chosen = interleave(
        sorted((m for m in staying(members, wanted) if m.is_primary), key=lambda m: m.address)
    )[: wanted.shards]
    slots = {
        member.node_id: list(range(SLOTS * index // len(chosen), SLOTS * (index + 1) // len(chosen)))
        for index, member in enumerate(chosen)
    }
    return Assign(f"all slots, to {', '.join(map(str, chosen))}", slots)


def unfinished_job(state: State, members: Sequence[Member], wanted: DesiredLayout) -> Step | None:
    """No role changes before the last moves are checked and saved. The later rules wait for a missing owner."""
    if not state.has_unfinished_job or disputed(members):
        return None
    view = ClusterView(members)
    if any(node.slots or view.slots_moving_to(node.node_id) for node in absent_nodes(members).values()):
        return None
    removal = long_dead(state, members, wanted)
    return removal if isinstance(removal, Forget) else Migrate("the slots of an interrupted step")


def fix_command(members: Sequence[Member]) -> str:
    return (serving(members) or members)[0].recommend("cluster fix")


def drained_with_keys(state: State, members: Sequence[Member], wanted: DesiredLayout) -> Step | None:
    """A drained primary that restarts from an old snapshot imports its former slots. That is no move to finish."""
    for member in members if len(serving(members)) >= wanted.shards else ():
        if member.is_primary and member.me.importing and not member.me.slots:
            if state.statuses[member.node_id].copy.keys and not any(each.me.migrating for each in members):
                return Wait(
                    f"{member} has keys of slots {ranges_text(member.me.importing)}, which nobody moves to it. If it "
                    "has loaded an old snapshot, from before they were moved away, copy its files and empty it: "
                    f"{member.recommend('cli', 'FLUSHALL')}. Then run {fix_command(members)}"
                )
    return None


def left_open(state: State, members: Sequence[Member]) -> Step | None:
    """Finish the moves of slots that a killed run left open, or that a failover has interrupted."""
    view = ClusterView(members)
    for node_id, node in absent_nodes(members).items():
        # Any other step could hide the moved keys: they are on that node, or on one that was its replica.
        if slots := view.slots_moving_to(node_id):
            return Wait(
                f"slots {ranges_text(slots)} were moving to {node.address}, which does not answer: "
                f"it returns, or {fix_command(members)} collects their keys"
            )
    moves = {}
    for member in view.primaries():
        for slot, target in member.me.migrating.items():
            moves[slot] = Move(slot, member.node_id, target)
        for slot, source in member.me.importing.items():
            moves[slot] = Move(slot, source, member.node_id)
    ids, owners = {member.node_id for member in members}, view.owners() if moves else {}
    due = []
    for slot, begun in sorted(moves.items()):
        move = after_failovers(view, owners, begun)
        # A replaced primary may still claim the slot, with old data.
        is_undisputed = all(owner.node_id in (move.source, move.target) for owner in owners.get(slot, ()))
        is_abandoned = move != begun or state.open_s.get(slot, 0.0) > OPEN_FOR_S
        if is_abandoned and is_undisputed and {move.source, move.target} <= ids:
            due.append(move)
    if not due:
        return None
    return Migrate(
        f"slots {ranges_text(move.slot for move in due)}, whose migration was interrupted", tuple(due)
    )


def still_open(members: Sequence[Member]) -> Step | None:
    """A cluster with open slots is not complete, even if another run may yet close them."""
    slots = ClusterView([member for member in members if member.is_primary]).open_slots()
    if not slots:
        return None
    return Wait(f"slots {ranges_text(slots)} are open: their move ends, or {fix_command(members)} ends it")


def disputed(members: Sequence[Member]) -> Step | None:
    """Wait while two primaries claim one slot: the replaced one has old data, and would count as a shard."""
    claims = sorted(
        (first, last, str(member)) for member in serving(members) for first, last in member.me.slots
    )
    for (_, last, one), (first, _, other) in itertools.pairwise(claims):
        if first <= last:
            return Wait(f"both {one} and {other} claim slot {first}")
    return None


def new_shards(state: State, members: Sequence[Member], wanted: DesiredLayout) -> Step | None:
    """Get the wanted number of primaries with slots, each with an equal share."""
    primaries = serving(members)
    gone = [node for node in absent_nodes(members).values() if node.slots]
    if gone:
        names = ", ".join(str(node.address) if node.address.port else node.node_id for node in gone)
        return Wait(f"{names} has slots and does not answer: a replica takes over, or {fix_command(members)}")
    missing = wanted.shards - len(primaries)
    empty = [member for member in staying(members, wanted) if member.is_primary and not member.me.slots]
    recipients: list[Member] = []
    if missing > 0:
        if len(members) < wanted.nodes():
            return Wait(f"{len(members)} of {number_of(wanted.nodes(), 'node answers', 'nodes answer')}")
        if len(empty) < missing:
            return release(members, wanted)
        ordered = interleave([*primaries, *sorted(empty, key=lambda member: member.address)])
        recipients = [member for member in ordered if member in empty]
        recipients.sort(key=lambda member: -len(replicas_of(member.node_id, members)))
        recipients = recipients[:missing]
        if step := found_groups(state, members, recipients, wanted):
            return step
    leaving = surplus(primaries, -missing) if missing < 0 and wanted.scales_in else []
    if missing < 0 and not leaving:
        return None  # more shards than wanted, but --scale-in was not given
    count = len(primaries) + len(recipients) - len(leaving)
    fair = SLOTS / count
    has_too_few_slots = any(p.me.slot_count() < fair / 2 for p in primaries if p not in leaving)
    is_even = all(abs(primary.me.slot_count() - fair) < 2 for primary in primaries)
    if not recipients and not leaving and (is_even or not (has_too_few_slots or state.is_balancing)):
        return None
    shares = [
        Share(m, float(m not in leaving), m.me.slot_count(), 0 if m in leaving else int(fair))
        for m in [*primaries, *recipients]
    ]
    moves = [move for batch in by_slots(shares) for move in batch]
    if not moves:
        return None
    targets = {move.target for move in moves}
    for node in absent_nodes(members).values():
        if node.primary in targets:  # it could return without the moved keys, and be elected
            return long_dead(state, members, wanted)
    return Migrate(
        f"{number_of(len(moves), 'slot')}, for {number_of(count, 'equal shard')}",
        tuple(moves[:MOVES_AT_ONCE]),
    )


def surplus(primaries: Sequence[Member], count: int) -> list[Member]:
    """Which primaries give up their slots: first those that are partly drained, then the last by name.

    A StatefulSet removes its pods in the same order.
    """
    share = SLOTS // len(primaries)
    ordered = sorted(primaries, key=lambda m: (m.me.slot_count() < share, ordinal(m), m.address))
    return ordered[-count:]


# -- dead nodes ---------------------------------------------------------------------------------------------


def removed_nodes_of(state: State, members: Sequence[Member]) -> set[str]:
    """Absent nodes whose pod was removed, or now runs a node with another id because it lost its volume."""
    names = {member.me.hostname: member.me.address.port for member in members}
    if len(names) < len(members) or min(map(ordinal, members)) < 0:
        return set()  # the host names are not those of pods
    absent = absent_nodes(members)
    return {
        node.node_id
        for member in members
        for node in member.known
        if node.node_id in absent
        and (
            (node.hostname in names and node.address.port in (0, names[node.hostname]))
            or (state.pods is not None and not node.slots and ordinal_in(node.hostname) >= state.pods)
        )
    }


def orphaned(state: State, members: Sequence[Member]) -> Step | None:
    """Replace a primary that lost its volume. A replica that has restarted since then starts no election by itself."""
    absent, gone = absent_nodes(members), removed_nodes_of(state, members)
    owners = {node_id for node_id, node in absent.items() if node.slots}
    has_majority = len(serving(members)) > len(owners)
    if not has_majority and not owners <= gone:
        return None  # the absent primaries may still return and vote
    for member in members if has_majority else ():
        # Redis never flags a primary as failed once another node answers at its address.
        primary, status = absent.get(member.me.primary), state.statuses.get(member.node_id)
        if primary and "noaddr" in primary.flags and status and (status.known_offset or 0) > 1:
            if (status.unlinked_s or 0) > 0:  # it was in sync, and has not copied that other node
                gone.add(primary.node_id)
    for node_id in sorted(owners & gone):
        replicas = [member for member in members if member.me.primary == node_id]
        is_one_missing = any(node.primary == node_id and other not in gone for other, node in absent.items())
        if replicas and not is_one_missing and state.absent_s.get(node_id, 0.0) > ELECTION_S:
            choice = choose_successor(replicas, state.candidate)
            best = choice.best
            if choice.objection:
                return Wait(f"the primary of {best} has lost its volume, and that replica {choice.objection}")
            return PromoteReplica(
                f"{best}, because its primary has lost its volume", best.node_id, has_majority
            )
    return None


def long_dead(state: State, members: Sequence[Member], wanted: DesiredLayout) -> Step | None:
    """Forget a node without slots that has been absent for the grace time. Until then it may come back."""
    absent, gone = absent_nodes(members), removed_nodes_of(state, members)
    for node_id, node in absent.items():
        if node.slots or ClusterView(members).slots_moving_to(node_id):
            continue
        absent_s = state.absent_s.get(node_id, 0.0)
        if node_id in gone:
            return Forget(f"{node.hostname} ({node_id[:8]}...), whose pod or volume is gone", node_id)
        if absent_s > wanted.grace_s:
            return Forget(f"{node.address} ({node_id[:8]}...), gone for {absent_s:.0f} s", node_id)
    if absent:
        return Wait(f"{', '.join(sorted(str(node.address) for node in absent.values()))} does not answer")
    if len(members) < wanted.nodes():
        return Wait(f"{len(members)} of {number_of(wanted.nodes(), 'node answers', 'nodes answer')}")
    return None

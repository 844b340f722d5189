"""Finds the restarts and failovers that may have damaged open slots, from the nodes' state alone.

The journal of the move may be on another machine, or gone with a pod.
Each function yields one `Risk` for each event.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from gossamer.ops.cluster.move_checks import write_calls
from gossamer.ops.cluster.moved_keys import ADDS_NO_KEYS, HANDOVER_REQUESTS, IF_CLEAN, Baseline, Risk
from gossamer.ops.cluster.old_snapshots import has_old_history, has_old_keys
from gossamer.ops.cluster.view import ClusterView, Member, ranges_text
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.saving import has_aof
from gossamer.ops.topology.identity import was_replica


def has_never_run(member: Member, command: str) -> bool:
    """Since its start. False if it does not tell; Redis 6 counts no subcommands."""
    calls = member.info("commandstats").calls()
    return calls is not None and "cluster|nodes" in calls and not calls.get(command)


def has_missed_opening(member: Member) -> bool:
    return has_never_run(member, "cluster|setslot")


def was_elected_after_claims(
    view: ClusterView, heir: Member, slots: Collection[int], baseline: Baseline
) -> bool:
    """Whether the first successor of a source has given these slots up before its election, and so never served them.

    Otherwise it would have claimed them with the epoch of that election, and lost them only to a higher one. This holds
    only while no command has given it another epoch.
    """
    history, _ = baseline.first_positions.get(baseline.first_primary(heir.node_id), ("", 0))
    owners = view.owners()
    return (
        heir.is_primary
        and baseline.is_same_process(heir)
        and status_of(heir, "replication").promoted_from == history
        and has_missed_opening(heir)
        and has_never_run(heir, "cluster|bumpepoch")
        and all(
            slot in owners and all(owner.me.config_epoch < heir.me.config_epoch for owner in owners[slot])
            for slot in slots
        )
    )


def was_elected_in_target_shard(
    view: ClusterView, member: Member, slots: Collection[int], baseline: Baseline
) -> bool:
    """Whether a node of a drained source has joined the target of these slots, and has won its only election there.

    Two majorities are more votes than there are primaries.
    """
    history, _ = baseline.first_positions.get(baseline.first_primary(member.node_id), ("", 0))
    voters = [each for each in view.primaries() if each.slots()]
    return (
        member.slots().issuperset(slots)
        and status_of(member, "replication").promoted_from != history
        and member.message_count("cluster_stats_messages_auth-ack_received") <= len(voters)
    )


def may_have_imported(target: Member) -> bool:
    """Whether MIGRATE or a redirected client may have reached it."""
    is_unused = has_never_run(target, "restore-asking") and has_never_run(target, "asking")
    return not is_unused or has_missed_opening(target)


def may_lack_writes(view: ClusterView, primary: Member) -> bool:
    """Whether it has been promoted, with neither a quorum nor a planned failover that shows a complete copy."""
    status = status_of(primary)
    if not status.promoted_from or status.quorum.state:
        return False
    return not primary.message_count(HANDOVER_REQUESTS) or not any(
        status_of(replica, "replication").promoted_from == status.promoted_from
        and replica.message_count("cluster_stats_messages_mfstart_received")
        for replica in view.replicas_of(primary.node_id)
    )


def by_peer(opened: Mapping[int, str], slots: Collection[int]) -> dict[str, list[int]]:
    groups: dict[str, list[int]] = {}
    for slot in sorted(opened.keys() & slots):
        groups.setdefault(opened[slot], []).append(slot)
    return groups


def restarts(view: ClusterView, slots: Collection[int], baseline: Baseline) -> Iterator[Risk]:
    """A process that has run no SETSLOT has its open slots from its files. So call this before sending one."""
    for member in view.primaries() if slots else ():
        taken = member.slots().intersection(view.slots_moving_to(member.node_id))
        opened = taken.union(member.me.migrating, member.me.importing).intersection(slots)
        if opened and has_missed_opening(member) and not has_aof(member):
            is_old = has_old_keys(view, member, baseline, opened) or has_old_history(view, member, baseline)
            if is_old or not baseline.has_continued(view, member):
                arrived = member.slots().intersection(baseline.keys) if member.me.importing else ()
                yield restart_risk(member, opened.union(arrived), is_old)


def restart_risk(member: Member, slots: Collection[int], has_evidence: bool) -> Risk:
    text = (
        f"{member} has restarted from a snapshot while slots {ranges_text(slots)} were moving. "
        f"{'They' if has_evidence else f'{IF_CLEAN} Otherwise they'} may have lost keys or have old values, and "
        "deleted keys may be back."
    )
    return Risk(text, set(slots).difference(member.me.migrating), has_evidence, slots)


def source_failovers(view: ClusterView, slots: Collection[int], baseline: Baseline) -> Iterator[Risk]:
    """A successor that knows of no move serves its own copies, also of keys that clients have changed at the target."""
    for target in view.primaries():
        imported = target.me.importing.keys() & slots
        for owner in view.primaries() if imported else ():
            closed = sorted((imported & owner.slots()).difference(owner.me.migrating))
            if not closed or not may_lack_writes(view, owner) or not owner.counts(closed):
                continue
            if baseline.is_successor(owner) and baseline.has_every_write(view, owner):
                continue
            has_begun = target.counts(closed) or (has_missed_opening(owner) and may_have_imported(target))
            if has_begun and write_calls(target, ADDS_NO_KEYS - {"del", "unlink"}) != 0:
                yield source_failover_risk(owner, closed, baseline)


def source_failover_risk(successor: Member, slots: Collection[int], baseline: Baseline) -> Risk:
    text = (
        f"{successor} has replaced the source while slots {ranges_text(slots)} were moving. It may have "
        "copies of keys that clients have changed or deleted at the target, and those come back."
    )
    is_planned = seems_planned(successor, baseline)
    return Risk(f"{text} {IF_CLEAN}" if is_planned else text, (), not is_planned)


def target_failovers(view: ClusterView, slots: Collection[int], baseline: Baseline) -> Iterator[Risk]:
    """MIGRATE deletes a key at the source before the target's replicas have it."""
    for source in view.primaries():
        for target_id, moving in by_peer(source.me.migrating, slots).items():
            if has_never_run(source, "migrate") and not has_missed_opening(source):
                continue
            holders = (m.node_id for m in view.primaries() if m is not source and m.counts(moving))
            heir = view.current_primary(target_id, holders)
            if heir is None or not may_lack_writes(view, heir):
                continue
            is_expected = heir.node_id == target_id and heir.slots().union(heir.me.importing) >= set(moving)
            if not is_expected or may_have_inherited(view, heir):
                text = (
                    f"{heir} has replaced the target during the move, and slots {ranges_text(moving)} may have lost "
                    "keys that had not reached it."
                )
                is_planned = seems_planned(heir, baseline)
                yield Risk(f"{text} {IF_CLEAN}" if is_planned else text, moving, not is_planned)


def seems_planned(heir: Member, baseline: Baseline) -> bool:
    """Without a journal, its request may be that of an earlier failover, so it must never have heard of a failure."""
    if heir.node_id in baseline.run_ids:
        return baseline.has_asked_for_handover(heir)
    failures = (f"cluster_stats_messages_fail_{way}" for way in ("sent", "received"))
    return bool(heir.message_count(HANDOVER_REQUESTS)) and not any(map(heir.message_count, failures))


def inherits_open_slots(replica: Member) -> bool:
    """Valkey's replicas do from version 8 on, and so do those of Gossamer in its Valkey modes."""
    version = replica.info("server").get("valkey_version")
    return bool(version and not version.startswith("7.")) or bool(status_of(replica).quorum.state)


def may_have_inherited(view: ClusterView, heir: Member) -> bool:
    """Valkey's move continues at a successor. Only the former primary shows that, by its absence or restart."""
    if not inherits_open_slots(heir) or not was_replica(heir.info("stats")):
        return False
    replicas = view.replicas_of(heir.node_id)
    return not replicas or any(map(has_missed_opening, replicas))

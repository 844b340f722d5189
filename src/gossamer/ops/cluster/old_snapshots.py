"""Looks for evidence that a primary without an AOF has restarted from an outdated snapshot during a move.

A clean shutdown saves every key, but a new process cannot tell whether another has crashed since. So a restart alone is
no evidence, and neither are a few missing keys, which clients may have deleted.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from typing import Final

from gossamer.ops.cluster.move_checks import may_have_deleted
from gossamer.ops.cluster.moved_keys import Baseline, end_of_previous_history, removed_by_server, run_id_of
from gossamer.ops.cluster.view import ClusterView, Member
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.waiting import wait_for

REJOIN_S: Final = 2  # for which every restarted primary is down
DECISION_S: Final = 15.0
COMPARED_KEYS: Final = 100_000  # of a slot; listing more would block the nodes
TAIL_KEYS: Final = 20  # clients may well have deleted all of fewer keys
LEFT_SHARE: Final = 0.25
STEADY_SHARE: Final = (
    0.9  # a key count is assumed to have stayed above this share of the lower of two readings
)


def may_yield(primary: Member) -> bool:
    """In its first seconds, a Gossamer node shows that only by being down."""
    if not primary.is_gossamer():
        return False
    uptime_s = primary.info("server").number("uptime_in_seconds")
    if uptime_s is not None and uptime_s <= REJOIN_S and not ClusterView([primary]).serves():
        return True
    return status_of(primary, "replication").guard_refuses_writes


def await_restarted(view: ClusterView) -> list[Member]:
    """Wait while a restarted Gossamer primary may yet yield to a replica. Returns those that still may.

    Until then, its keys and slots tell nothing about its shard.
    """

    def undecided() -> list[Member]:
        return [each for each in view.primaries() if view.replicas_of(each.node_id) and may_yield(each)]

    if not undecided():
        return []
    wait_for(lambda: not undecided() and view.settled(), DECISION_S)
    return undecided()


def loaded_keys(member: Member) -> int | None:
    """The keys in the snapshot that it started from. Redis 6 does not tell."""
    info = member.info("persistence")
    count = info.number("rdb_last_load_keys_loaded")
    return None if count is None else count + (info.number("rdb_last_load_keys_expired") or 0)


def has_refused_replicas(view: ClusterView, primary: Member, baseline: Baseline) -> bool:
    """Whether the replicas that outlived its restart had another state. Redis 6 refuses them after any restart."""
    uptime_s = primary.info("server").number("uptime_in_seconds") or 0
    # A drained source and its replicas join the target's shard, but have never had its history.
    joined = {each for shard in baseline.shards.values() if primary.node_id not in shard for each in shard}
    replicas = [each for each in view.replicas_of(primary.node_id) if each.node_id not in joined]
    survivors = [
        each
        for each in replicas
        if baseline.is_same_process(each)
        or (each.info("server").number("uptime_in_seconds") or 0) > uptime_s + 1
    ]
    if not survivors or loaded_keys(primary) is None:
        return False
    stats = primary.info("stats")
    return bool(stats.number("sync_partial_err")) and not stats.number("sync_partial_ok")


def predates_move(primary: Member, baseline: Baseline) -> bool:
    """Whether its snapshot has a replication history or offset from before the first key moved."""
    first = baseline.first_primary(primary.node_id)
    history, offset = baseline.first_positions.get(first, ("", 0))
    loaded_history, end = end_of_previous_history(primary)
    if loaded_history and loaded_history == baseline.earlier_histories.get(first):
        return baseline.has_reloaded(primary)
    return loaded_history == history and end <= offset


def has_keys_of_others(view: ClusterView, source: Member, slots: Collection[int]) -> bool:
    """Whether it has keys of a slot that it has given away."""
    return any(
        source.counts(sorted(other.slots().intersection(slots).difference(other.me.migrating)))
        for other in view.primaries()
        if other is not source
    )


def has_moved_keys_again(view: ClusterView, source: Member, slots: Collection[int]) -> bool:
    """Whether it has keys that its target has too, or keys of a slot that it has given away."""
    if has_keys_of_others(view, source, slots):
        return True
    for other in view.primaries():
        if other is source:
            continue
        for slot in source.counts(sorted(other.counts(sorted(source.me.migrating)))):
            if not set(other.keys_in_slot(slot, COMPARED_KEYS)).isdisjoint(
                source.keys_in_slot(slot, COMPARED_KEYS)
            ):
                return True
    return False


def lacks_whole_slots(view: ClusterView, primary: Member, baseline: Baseline) -> bool:
    """Whether nearly all keys are gone of its share of the slots, or of those that moved last. Slots move in order."""
    slots = sorted(primary.slots().union(primary.me.importing).intersection(baseline.keys))
    found = primary.counts(slots)
    involved = [each for each in view.primaries() if each.node_id in baseline.run_ids]
    peers = [each for each in involved if each is not primary]
    elsewhere = sum((Counter(peer.counts(slots)) for peer in peers), Counter[int]())
    opened = set(slots).intersection([*primary.me.importing, *primary.me.migrating])
    if 2 * elsewhere.total() > sum(baseline.keys[slot] for slot in opened) and any(
        map(may_have_deleted, peers)
    ):
        slots = [slot for slot in slots if slot not in opened]  # what the peer lacks may never have left it
    removed = sum(
        max(
            0,
            removed_by_server(each) - baseline.removed.get(each.node_id, 0) * baseline.is_same_process(each),
        )
        for each in involved
    )
    loaded = loaded_keys(primary)
    deleted = 0  # since the restart
    if loaded is not None:  # unlike `found`, it does not include keys that clients have written again
        # A running move may have continued with the new process.
        loaded += (primary.info("commandstats").calls() or {}).get("restore-asking", 0)
        total = sum(primary.databases().values())
        others, deleted = total - sum(found.values()), max(0, loaded - total)
        loaded = max(0, loaded - int(STEADY_SHARE * min(others, baseline.sizes.get(primary.node_id, 0))))
    expected, held, earlier = -removed, deleted, 0
    for slot in reversed(slots):
        # What an earlier job has moved may be in an old snapshot too.
        arrived = 0 if slot in primary.me.migrating else baseline.arrived.get(slot, 0)
        earlier += arrived
        expected += baseline.keys[slot] - elsewhere[slot] - arrived
        held += found.get(slot, 0)
        left = max(0, (held if loaded is None else min(held, loaded)) - earlier)
        if (expected >= TAIL_KEYS or slot == slots[0]) and left < LEFT_SHARE * expected:
            return True
    return False


def shutdown_run_id(member: Member) -> str:
    """The process that saved, at its shutdown, the snapshot that this one has loaded. Only Gossamer tells."""
    return member.info("persistence").get("rdb_shutdown_run_id") or ""


def has_lost_received_keys(primary: Member, baseline: Baseline) -> bool:
    """Whether an earlier process has started from the same snapshot, was sent keys, and so has never saved them."""
    snapshot, run_id = shutdown_run_id(primary), run_id_of(primary)
    return bool(snapshot) and any(
        loaded == snapshot and receiver != run_id for receiver, loaded in baseline.started_from.items()
    )


def has_final_snapshot(view: ClusterView, primary: Member, baseline: Baseline) -> bool:
    """Whether it has loaded what the job's first process saved at its shutdown.

    That says nothing about keys that the job has since moved to a process that has ended too.
    """
    saved_by = shutdown_run_id(primary)
    return saved_by == baseline.run_ids[primary.node_id] and set(baseline.restarts).issubset(
        map(run_id_of, view.members)
    )


def has_old_keys(view: ClusterView, primary: Member, baseline: Baseline, slots: Collection[int]) -> bool:
    """The evidence in the keys. It is gone once the move continues."""
    if baseline.has_continued(view, primary):
        return False
    if has_moved_keys_again(view, primary, slots) or has_lost_received_keys(primary, baseline):
        return True
    if primary.node_id in baseline.run_ids:
        return lacks_whole_slots(view, primary, baseline) and not has_final_snapshot(view, primary, baseline)
    sources = filter(None, map(view.find, set(primary.me.importing.values())))
    return loaded_keys(primary) == 0 and (
        bool(primary.me.migrating)
        or any((each.info("commandstats").calls() or {}).get("migrate") for each in sources)
    )


def has_old_history(view: ClusterView, primary: Member, baseline: Baseline) -> bool:
    """The evidence in replication. It may appear only when a replica has reconnected."""
    return predates_move(primary, baseline) or has_refused_replicas(view, primary, baseline)

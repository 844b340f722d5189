"""What a backup can observe about the time since the previous one: flushes, starts without data, and lost slots.

Invariant: a failover, a restart that has loaded data, a new node or a moved slot is never an event. If the servers do
not show which of these happened, there is no event; a falling count then still pins the previous backup (pins.py).

A flush counter is compared only with that of the same process, so every replica's is recorded too. A replication ID is
forgotten after two failovers, but the offset goes on, and so does the ID of a quorum group.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from gossamer.base.copies import CONTINUES, relation
from gossamer.ops.backup.census import Census, Event
from gossamer.ops.backup.restarts import NO_KEYS, proof_of_loss
from gossamer.ops.backup.slot_counts import ALL_SLOTS, have_all_lost_keys, have_lost_keys, lost_range
from gossamer.ops.backup.states import State
from gossamer.ops.common.discovery import Shard
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.reports import NO_INFO, Info
from gossamer.ops.common.targets import Access
from gossamer.ops.data.shards import candidates, info_if_reachable
from gossamer.ops.stores.backup_records import ShardRecord, slot_mask
from gossamer.ops.topology.identity import was_replica

EVENT_WORDS: Final = {
    Event.FLUSH_ALL: "a flush",
    Event.FLUSH: "a flush",
    Event.EMPTY_START: "a restart without data",
    Event.LOST_SLOTS: "a loss of slots",
}
# The commands that each counter adds up, by the suffix of its name in a census. Moves make an event's slots unknown.
FLUSH_COUNTERS: Final = {
    "": ("flushall", "flushdb", "sflush"),
    " flushall": ("flushall",),
    # Not CLUSTER MIGRATION, which a monitor may poll.
    " moves": ("migrate", "restore-asking", "cluster|migrateslots", "cluster|syncslots"),
}
COMMAND_BYTES: Final = 256  # what a command may add to an AOF beyond its request, as when a script runs it
JUST_STARTED_S: Final = 60  # an archiver makes its next backup within this time, and before anyone reshards
IMPORT_COMMANDS: Final = ("restore-asking", "cluster|migration", "cluster|syncslots")  # of slots' keys


@dataclass(frozen=True)
class ShardEvent:
    event: Event
    slots: int  # the `slot_mask` of all that it can have reached; ALL_SLOTS outside a cluster
    is_exact: bool  # it has reached exactly these slots of a cluster
    db_index: int = -1  # of a FLUSH, if an archive shows it

    def known_slots(self) -> int:
        return self.slots if self.is_exact else 0


@dataclass
class ShardReport:
    """`INFO ALL` of a shard's servers."""

    shard: Shard
    primary: Info  # empty if it is down, and the backup comes from a replica
    replicas: list[Info]  # those that answer, and have the primary's history

    def infos(self) -> list[Info]:
        return [info for info in (self.primary, *self.replicas) if info]

    def foremost(self) -> Info:
        return next(iter(self.infos()), NO_INFO)

    def quorum_identifier(self) -> str:
        group = self.foremost().get("quorum_group")
        return f"quorum {group}" if group else ""

    def slots(self) -> int:
        return slot_mask(self.shard.primary.slots) if self.shard.primary.node_id else ALL_SLOTS

    def has_node_of(self, old: ShardRecord) -> bool:
        return any(str(node.address) == old.node for node in self.shard.nodes())

    def flushes(self) -> dict[str, int]:
        """The flush counters of all servers that have command statistics."""
        return {name: count for info in self.infos() for name, count in flush_counters(info).items()}

    def has_moved_keys(self, known: dict[str, int]) -> bool:
        """Whether it has sent or received keys since the `known` counters. The slots may have come back since."""
        counters = self.flushes().items()
        return any(name.endswith(" moves") and count not in (0, known.get(name)) for name, count in counters)


def read_reports(shards: Sequence[Shard], access: Access) -> list[ShardReport]:
    def read(shard: Shard) -> ShardReport:
        *replicas, primary = (info_if_reachable(node, access, "all") for node in candidates(shard))
        history = primary.get("master_replid")
        attached = [info for info in replicas if info and history in (None, info.get("master_replid"))]
        return ShardReport(shard, primary, attached)

    return in_parallel(read, shards, access)


# -- flushes ------------------------------------------------------------------------------------------------


def flush_counters(info: Info) -> dict[str, int]:
    """By run ID and suffix; empty without command statistics."""
    calls = info.calls()
    if calls is None or not info.run_id:
        return {}
    return {
        info.run_id + suffix: sum(calls.get(name, 0) for name in names)
        for suffix, names in FLUSH_COUNTERS.items()
    }


def flush_since(report: ShardReport, known: dict[str, int], elapsed_ms: int) -> Event:
    """Whether a shard was flushed since its servers had the `known` counters."""
    witnesses = [info for info in report.infos() if info.run_id in known]
    if not witnesses:
        info = report.foremost()
        uptime_s = info.number("uptime_in_seconds")
        if was_replica(info) and (uptime_s is None or (uptime_s + 1) * 1000 > elapsed_ms):
            return Event.NONE  # it ran before, without being seen, so its flushes may be older
        witnesses = [info]
    for event, suffix in ((Event.FLUSH_ALL, " flushall"), (Event.FLUSH, "")):
        for info in witnesses:
            name = f"{info.run_id}{suffix}"
            count = flush_counters(info).get(name, 0)
            # 0.8.0 stored only the sum. A lower count has begun again after CONFIG RESETSTAT.
            if count not in (0, known.get(name, min(count, known.get(info.run_id or "", 0)))):
                return event
    return Event.NONE


# -- starts without data ------------------------------------------------------------------------------------


def may_have_loaded_aof(info: Info) -> bool:
    """An AOF that a server has created at its start has the base size 0 until it is rewritten.

    With `aof-use-rdb-preamble no`, a loaded one can have that too. It is then larger than this process can explain.
    """
    if info.get("aof_enabled") == "0":
        return False
    explained_bytes = info.number("total_net_input_bytes") or 0
    explained_bytes += COMMAND_BYTES * (info.number("total_commands_processed") or 0)
    return info.number("aof_base_size") != 0 or (info.number("aof_current_size") or 0) > explained_bytes


def has_loaded_nothing(info: Info) -> bool:
    """Whether a server shows that it had no key when it began to serve."""
    if may_have_loaded_aof(info):  # the keys in an AOF's commands are not counted as loaded
        return False
    loaded = info.number("rdb_last_load_keys_loaded")
    if loaded is None:  # before Redis 7.0
        return info.known_key_count() == 0 and proof_of_loss(info) != NO_KEYS
    return loaded == 0


def has_begun_empty(report: ShardReport) -> bool:
    """Whether the server that began a shard's history had no key then.

    A full sync rewrites an AOF. So a replica that still has its first one is a former primary, and the only server
    that shows this after a failover.
    """
    former = [i for i in report.replicas if i.get("aof_enabled") == "1" and i.number("aof_rewrites") == 0]
    return any(map(has_loaded_nothing, [report.foremost(), *former]))


def has_new_history(report: ShardReport, known: dict[str, int], state: State) -> bool:
    """Whether a shard's data goes back to a server's start since `state`, rather than to `state` itself."""
    info, identifiers = report.foremost(), state.backup.identifiers
    history = info.history()
    if report.quorum_identifier() in identifiers:
        return False
    if any(relation(history, old) == CONTINUES for old in state.shards):
        return False
    is_added = all(f"node {node.node_id}" not in identifiers for node in report.shard.nodes())
    if is_added and any(f"cmdstat_{name}" in info for name in IMPORT_COMMANDS):
        return False  # it got its keys by resharding
    if not was_replica(info) and not report.quorum_identifier():
        return info.run_id not in known
    if any(history.end_in(old.replication_id) >= 0 for old in state.backup.shards):
        return False  # a failover that lost the last writes
    began_at = history.previous_offset if history.previous_id else history.offset
    return began_at < min(old.offset for old in state.shards)


def has_same_slots(report: ShardReport, snapshot: State, known: dict[str, int], event: Event) -> bool:
    """Whether a shard had its present slots at an event. If some have moved, they may have done so after it."""
    uptime_s = report.foremost().number("uptime_in_seconds")
    if event is Event.EMPTY_START and uptime_s is not None and uptime_s < JUST_STARTED_S:
        return True
    is_unchanged = any(slot_mask(old.slots) == report.slots() for old in snapshot.backup.shards)
    return is_unchanged and not report.has_moved_keys(known)


def events_since(
    snapshot: State, latest: State, known: dict[str, int], elapsed_ms: int, reports: Sequence[ShardReport]
) -> list[ShardEvent]:
    """The flushes and starts without data since `snapshot`, which has the `known` counters and is `elapsed_ms` old.

    `latest` is that state, or the end of an archive.
    """
    is_any_ended = bool(known.keys() - {name for report in reports for name in report.flushes()})
    is_cluster = snapshot.backup.kind == "cluster"
    has_one_database = is_cluster and all(old.keys.keys() <= {"0"} for old in snapshot.backup.shards)
    reached: dict[tuple[Event, bool], int] = {}
    for report in reports:
        if not known or not report.slots():  # flushing a shard without slots is a usual step of its removal
            continue
        event = flush_since(report, known, elapsed_ms)
        if is_any_ended and has_new_history(report, known, latest) and has_begun_empty(report):
            event = Event.EMPTY_START
        elif event is Event.FLUSH and has_one_database:
            event = Event.FLUSH_ALL
        if event is Event.NONE:
            continue
        is_exact = is_cluster and has_same_slots(report, snapshot, known, event)
        slots = report.slots()
        if not is_exact:
            slots |= slot_mask(
                each for old in snapshot.backup.shards if report.has_node_of(old) for each in old.slots
            )
        reached[event, is_exact] = reached.get((event, is_exact), 0) | slots
    return [ShardEvent(event, slots, is_exact) for (event, is_exact), slots in reached.items()]


# -- lost slots ---------------------------------------------------------------------------------------------


def is_gone(old: ShardRecord, reports: Sequence[ShardReport]) -> bool:
    """Whether no present shard has the node or the replication history of an earlier one."""
    return not any(
        report.has_node_of(old) or report.foremost().history().end_in(old.replication_id) >= 0
        for report in reports
    )


def lost_slots(
    snapshot: State,
    before: Census,
    after: Census,
    reports: Sequence[ShardReport],
    events: Sequence[ShardEvent],
) -> list[ShardEvent]:
    """The slots that have lost their keys while the others kept theirs, apart from those that `events` reached.

    That is what remains of a dead shard after `cluster fix`. Its slots are known if it is a shard of `snapshot`.
    """
    if before.slots is None or after.slots is None:
        return []
    explained = 0
    for each in events:
        explained |= each.slots
    old_counts, new_counts = before.slots.without(explained), after.slots.without(explained)
    gone = 0
    for old in snapshot.backup.shards:
        if is_gone(old, reports) and have_lost_keys(old_counts, new_counts, slot_mask(old.slots)):
            gone |= slot_mask(old.slots)
    other = lost_range(old_counts.without(gone), new_counts.without(gone))
    # The shard may have received other slots since `snapshot`, or given some away.
    has_moved = any(report.has_moved_keys(before.flushes) for report in reports)
    is_exact = not (other or has_moved) and have_all_lost_keys(old_counts, new_counts, gone)
    return [ShardEvent(Event.LOST_SLOTS, gone | other, is_exact)] if gone or other else []

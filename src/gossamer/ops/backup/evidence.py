"""What the servers' INFO shows about flushes and restarts since the last backup, for drops.py.

Invariant: a failover, a new node or a moved slot is never evidence. A flush counter is compared only with that of the
same process, so every replica's is recorded too. A replication ID is forgotten after two failovers, but the offset
goes on, and so does the ID of a quorum group.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from gossamer.base.copies import CONTINUES, has_collapsed, relation
from gossamer.ops.backup.states import State
from gossamer.ops.common.discovery import SLOTS, Shard
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.reports import NO_INFO, Info
from gossamer.ops.common.targets import Access
from gossamer.ops.data.shards import candidates, info_if_reachable
from gossamer.ops.stores.backup_records import slot_mask
from gossamer.ops.topology.identity import was_replica

# The causes of a drop. A census may store these values.
FLUSH: Final = "flush"
RESTART: Final = "restart"
AOF_RESTART: Final = "aof-restart"
UNKNOWN: Final = "unknown"  # no command statistics, or a backup without a census
CAUSE_WORDS: Final = {
    FLUSH: "a flush",
    RESTART: "a restart",
    AOF_RESTART: "a restart from an AOF",
    UNKNOWN: "what may have been a flush",
}
ALL_SLOTS: Final = (1 << SLOTS) - 1

Causes = dict[str, int]  # FLUSH, RESTART or UNKNOWN -> the `slot_mask` of the slots that it can have emptied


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

    def flushes(self) -> dict[str, int]:
        """By run ID, for the servers that have command statistics."""
        return {
            info.run_id: count
            for info in self.infos()
            if info.run_id and (count := flush_count(info)) is not None
        }


def read_reports(shards: Sequence[Shard], access: Access) -> list[ShardReport]:
    def read(shard: Shard) -> ShardReport:
        *replicas, primary = (info_if_reachable(node, access, "all") for node in candidates(shard))
        history = primary.get("master_replid")
        attached = [info for info in replicas if info and history in (None, info.get("master_replid"))]
        return ShardReport(shard, primary, attached)

    return in_parallel(read, shards, access)


def flush_count(info: Info) -> int | None:
    calls = info.calls()
    return None if calls is None else sum(calls.get(name, 0) for name in ("flushall", "flushdb", "sflush"))


def was_flushed(report: ShardReport, known: dict[str, int], elapsed_ms: int) -> bool:
    if witnesses := {process: count for process, count in report.flushes().items() if process in known}:
        # A lower count has begun again after CONFIG RESETSTAT.
        return any(count not in (0, known[process]) for process, count in witnesses.items())
    info = report.foremost()
    uptime_s = info.number("uptime_in_seconds")
    may_be_older = was_replica(info) and (uptime_s is None or (uptime_s + 1) * 1000 > elapsed_ms)
    return bool(flush_count(info)) and not may_be_older


def has_kept_keys(info: Info, state: State) -> bool:
    """Whether a server began with the keys of `state`, so that its start explains no drop."""
    if any(relation(info.history(), old) == CONTINUES for old in state.shards):
        return True
    # The count of loaded keys says nothing about one of several databases, or about a flush later in an AOF.
    if info.get("aof_enabled") != "0" or any(len(shard.keys) > 1 for shard in state.backup.shards):
        return False
    loaded = info.number("rdb_last_load_keys_loaded")
    return (
        loaded is not None and loaded > 0 and not has_collapsed(max(old.keys for old in state.shards), loaded)
    )


def has_started_over(report: ShardReport, known: dict[str, int], state: State) -> bool:
    """Whether a shard's data goes back to a server's start since `state`, rather than to `state` itself."""
    info, identifiers = report.foremost(), state.backup.identifiers
    if report.quorum_identifier() in identifiers or has_kept_keys(info, state):
        return False
    is_added = all(f"node {node.node_id}" not in identifiers for node in report.shard.nodes())
    if is_added and "cmdstat_restore-asking" in info:
        return False  # it got its keys by resharding
    history = info.history()
    if not was_replica(info) and not report.quorum_identifier():
        return info.run_id not in known
    if any(history.end_in(old.replication_id) >= 0 for old in state.backup.shards):
        return False  # a failover that lost the last writes
    began_at = history.previous_offset if history.previous_id else history.offset
    return began_at < min(old.offset for old in state.shards)


def slots_held(shard: Shard, state: State) -> int:
    """The slots that a shard has now, or had in `state`."""
    if not shard.primary.node_id:
        return ALL_SLOTS
    addresses = {str(node.address) for node in shard.nodes()}
    earlier = [each for old in state.backup.shards if old.node in addresses for each in old.slots]
    return slot_mask([*shard.primary.slots, *earlier])


def causes_since(
    state: State, known: dict[str, int], elapsed_ms: int, reports: Sequence[ShardReport]
) -> Causes:
    """What has happened since `state`. `known` has the flush counts of `elapsed_ms` ago, by run ID."""
    ended = known.keys() - {info.run_id for report in reports for info in report.infos()}
    causes: Causes = {}
    for report in reports:
        if not known or report.foremost().run_id not in report.flushes():
            cause = UNKNOWN
        elif was_flushed(report, known, elapsed_ms):
            cause = FLUSH
        elif ended and has_started_over(report, known, state):
            cause = RESTART
        else:
            continue
        causes[cause] = causes.get(cause, 0) | slots_held(report.shard, state)
    return causes


def has_loaded_aof(info: Info) -> bool:
    """Redis and Valkey report no base size for an AOF that they created at their start. Gossamer does."""
    return (
        bool(info.number("aof_base_size"))
        and info.number("aof_rewrites") == 0
        and "gossamer_version" not in info
    )


def emptying_cause(
    state: State, known: dict[str, int], elapsed_ms: int, reports: Sequence[ShardReport]
) -> str:
    """FLUSH, or RESTART if such a shard reports no loaded keys; empty if neither applies to any shard.

    AOF_RESTART if those shards have loaded an AOF: only the keys of its base file count as loaded.
    A shard without slots does not count: flushing it is a usual step of its removal.
    """
    causes = causes_since(state, known, elapsed_ms, reports)
    serving = [each for each in reports if each.shard.primary.slots or not each.shard.primary.node_id]
    if FLUSH in causes and any(was_flushed(each, known, elapsed_ms) for each in serving):
        return FLUSH
    restarted = (each for each in serving if slots_held(each.shard, state) & causes.get(RESTART, 0))
    infos = [each.foremost() for each in restarted if not each.foremost().number("rdb_last_load_keys_loaded")]
    if not infos:
        return ""
    return AOF_RESTART if all(map(has_loaded_aof, infos)) else RESTART


def cause_in(causes: Causes, slots: int) -> str:
    """The cause that applies to most of these slots; empty if there is none."""
    return next(
        (cause for cause, mask in causes.items() if 2 * (mask & slots).bit_count() > slots.bit_count()), ""
    )

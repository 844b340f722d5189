"""Finds losses of keys from before the first sample. No server records them, so these rules weigh what remains."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.diagnosis.finding import Kind
from gossamer.ops.diagnosis.key_counts import (
    FEW_KEYS,
    WRITES,
    count,
    has_few_keys_for_its_writes,
    has_moved_slots,
    is_cache,
    removes_its_keys,
    sign_of_missing_keys,
    successes,
)
from gossamer.ops.diagnosis.recovery.loss_steps import has_aof
from gossamer.ops.diagnosis.rules.latency import culprit
from gossamer.ops.diagnosis.server_view import RECENT_S, Server, command_text, duration
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.window import part_of
from gossamer.ops.sampling.client_list import FLUSHES
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, NodeSample
from gossamer.ops.sampling.slow_log import slow_commands

FLUSHED: Final = Kind("flushed", "A client has run `FLUSHALL` or `FLUSHDB`.")
EMPTIED: Final = Kind(
    "came-back-empty",
    "A restart or a failover has left a shard with far fewer keys, or `appendonly` has hidden the file that has them.",
)
FALLEN: Final = Kind(
    "keys-fell",
    "A database has suddenly lost many of its keys. Expiry, resharding and finished jobs do not count.",
)

WAS_FLUSHED: Final = "A client has deleted all keys"
CAME_BACK_EMPTY: Final = "The primary has come back without its keys"
REPORTED_S: Final = 3600  # for this long, keys that stay missing are an incident
ROUTINE_TIMES: Final = 3
MANY_KEYS: Final = 100
WRITE_MIN_BYTES: Final = 20  # in the replication stream


@dataclass
class Loss:
    kind: Kind
    text: str
    why: str
    at: float = 0.0  # 0 if it is unknown
    who: str = ""
    is_serious: bool = True
    commands: tuple[str, ...] = ()  # of FLUSHES
    databases: list[int] = field(default_factory=list)  # that have lost keys, if that is known
    variant: str = ""  # see `Finding.variant`
    steps: Sequence[Step] = ()  # if it is known which file has the keys


def is_flushed_routinely(node: NodeSample, commands: tuple[str, ...]) -> bool:
    is_frequent = all(successes(node, [name]) >= ROUTINE_TIMES for name in commands)
    return is_frequent and (is_cache(node) or not has_aof(node))


def past_flush(server: Server) -> Loss | None:
    """A flush before the first sample. It is serious if it is recent, no routine, and the keys are still missing."""
    node = server.node
    if not (commands := tuple(name for name in FLUSHES if successes(node, [name]) > 0)):
        return None
    times = successes(node, commands)
    at, who = max(dated_flushes(server), default=(0.0, ""))
    if at and node.at - at > REPORTED_S:
        if times == 1:
            return None
        at, who = 0.0, ""  # another flush may be later
    age_s = greatest_age_s(node, at)
    sign = sign_of_flushed_keys(server, times, age_s, is_dated=bool(at))
    if not sign and age_s > RECENT_S:
        return None
    is_recent = age_s <= REPORTED_S or has_just_lost_keys(server)
    is_serious = bool(sign) and is_recent and not is_flushed_routinely(node, commands)
    why = f"{flush_history(node, commands, age_s, is_dated=bool(at))} {sign}".rstrip()
    return Loss(FLUSHED, WAS_FLUSHED, why, at, who, is_serious, commands)


def greatest_age_s(node: NodeSample, at: float) -> float:
    """How long ago a flush has run at most. `at` is 0 if its time is unknown."""
    if at:
        return node.at - at
    uptime_s = node.number("uptime_in_seconds")
    return math.inf if uptime_s is None else uptime_s


def flush_history(node: NodeSample, commands: tuple[str, ...], age_s: float, is_dated: bool) -> str:
    """Sentences that say which flushes have run, how often, and when."""
    times = successes(node, commands)
    ran = f"{' and '.join(map(command_text, commands))} ran {'once' if times == 1 else number_of(times, 'time')}"
    ago = "" if age_s == math.inf else f" {duration(max(1, age_s))} ago"
    if is_dated:
        return f"{ran},{'' if times == 1 else ' among them'}{ago}."
    record = (
        "Its log says when, and by whom" if "gossamer_version" in node.fields else "It does not record when"
    )
    return f"{ran} since the server's start{ago}. {record}."


def sign_of_flushed_keys(server: Server, times: int, age_s: float, is_dated: bool) -> str:
    """A sentence, if keys seem to be missing since the flushes."""
    node = server.node
    if not is_dated and removes_its_keys(node, 2 if age_s <= RECENT_S else 10):
        return ""
    if sign := sign_of_missing_keys(node):
        return sign
    writes_per_key = 3 if times == 1 and age_s <= RECENT_S else 10
    if (
        age_s <= REPORTED_S
        and has_few_keys_for_its_writes(node, writes_per_key)
        and not rewrites_its_keys(server)
    ):
        return f"It has {number_of(node.info.key_count(), 'key')}, far fewer than were written."
    return ""


def rewrites_its_keys(server: Server) -> bool:
    """Whether the present load adds no keys, and would explain the writes since the start."""
    writes = sum(map(server.successes, WRITES))
    new_keys = server.node.info.key_count() - (server.first.info.known_key_count() or 0)
    expected = server.rate(writes) * (server.number("uptime_in_seconds") + 1)
    return writes > 10 * new_keys and 2 * expected >= successes(server.node, WRITES)


def dated_flushes(server: Server) -> list[tuple[float, str]]:
    """When flushes have run, and by whom. Only a client that has sent nothing since, or the slow log, tells that."""
    past = [
        (float(server.clients.at - each.idle_s), f"{command_text(each.command)} from {each.label}")
        for each in server.clients.flushers
        if part_of(text := server.node.fields.get(f"cmdstat_{each.command}", ""), "calls")
        and not part_of(text, "rejected_calls") + part_of(text, "failed_calls")
    ]
    return past + [
        (server.our_time(each.at), culprit([each]))
        for each in slow_commands(server.node) or []
        if each.command.lower() in FLUSHES
    ]


def has_just_lost_keys(server: Server) -> bool:
    """Whether anything shows that a server which lacks keys still had them recently."""

    def is_recent(name: str) -> bool:
        return server.node.at - server.our_time(server.number(name)) <= REPORTED_S

    # Only changes cause a save, and nothing changes in a server that has long been empty.
    was_emptied = server.node.info.known_key_count() == 0 and is_recent("rdb_last_save_time")
    used_to_hit = server.number("keyspace_hits") > server.number("keyspace_misses")
    return was_emptied or is_recent("used_memory_peak_time") or (used_to_hit and misses_keys(server))


def misses_keys(server: Server) -> bool:
    return server.growth("keyspace_misses") >= max(FEW_KEYS, 4 * server.growth("keyspace_hits"))


def empty_start(server: Server) -> Loss | None:
    """A recent start without data. Only other servers can tell a primary that has lost its keys from a new one."""
    node, uptime_s = server.node, server.node.number("uptime_in_seconds")
    if uptime_s is None or uptime_s > REPORTED_S or not has_started_empty(node):
        return None
    why = (
        f"It started {duration(max(1, uptime_s))} ago without data, "
        f"and has {number_of(node.info.key_count(), 'key')}."
    )
    others = [each for each in server.window.latest.nodes if each.system == node.system and each is not node]
    if sign := sign_in_replicas(node, others) or sign_in_shards(node, others):
        return Loss(EMPTIED, CAME_BACK_EMPTY, f"{why} {sign}", node.at - uptime_s)
    if uptime_s <= RECENT_S and not node.info.key_count() and misses_keys(server):
        why += " Clients ask for keys that it lacks. Unless it is new, it has lost them."
        return Loss(
            EMPTIED, "The server has started empty", why, node.at - uptime_s, is_serious=False, variant="new"
        )
    return None


def has_refused_its_replicas(node: NodeSample) -> bool:
    """Whether a primary has only its snapshot, and no replica could continue at the offset of that.

    After a clean restart, all replicas continue there. Those that were ahead of the snapshot are refused.
    """
    if not count(node, "rdb_last_load_keys_loaded") or has_aof(node):
        return False
    has_other_source = count(node, "total_net_repl_input_bytes") or successes(node, ["restore"])
    return (
        bool(count(node, "sync_partial_err")) and not count(node, "sync_partial_ok") and not has_other_source
    )


def earlier_writes_of_replicas(server: Server, uptime_s: float) -> dict[str, int]:
    """By address: how many writes a replica had received before its primary's start."""
    node = server.node
    return {
        each.address: successes(each, WRITES) - successes(node, WRITES)
        for each in server.peers
        if (each.role, each.shard) == (REPLICA, node.shard)
        and each.status.is_linked
        and each.fields.get("slave_read_only") != "0"
        and count(each, "uptime_in_seconds") > uptime_s
    }


def stale_start(server: Server) -> Loss | None:
    """A recent start from a snapshot that lacks writes which a replica had received."""
    node, uptime_s = server.node, server.node.number("uptime_in_seconds")
    if uptime_s is None or uptime_s > REPORTED_S or not has_refused_its_replicas(node):
        return None
    earlier_writes = earlier_writes_of_replicas(server, uptime_s)
    replica, writes = max(earlier_writes.items(), key=lambda item: item[1], default=("", 0))
    if writes <= 0:
        return None
    loaded = count(node, "rdb_last_load_keys_loaded")
    why = (
        f"It started {duration(max(1, uptime_s))} ago from a snapshot with {number_of(loaded, 'key')}, "
        "and has no AOF. Its "
        f"replica {replica} had received {number_of(writes, 'write')} before that, "
        "and has dropped its data to copy the primary."
    )
    text, at = "The primary has come back with an old snapshot", node.at - uptime_s
    if 0 < count(node, "second_repl_offset") < writes * WRITE_MIN_BYTES:
        why += " The snapshot's offset is too low to include them all."
        return Loss(EMPTIED, text, why, at, variant="old-snapshot")
    why += " Any writes after the snapshot are lost."
    if server.settings.get("save") == "":
        why += " Without save points, a normal shutdown does not renew it."
        return Loss(EMPTIED, text, why, at, variant="old-snapshot")
    if uptime_s > RECENT_S:
        return None
    text = "The primary may have come back with an old snapshot"
    return Loss(EMPTIED, text, why, at, is_serious=False, variant="possibly-old-snapshot")


def was_replica(node: NodeSample) -> bool:
    return count(node, "second_repl_offset") > 0 or count(node, "total_net_repl_input_bytes") > 0


def has_started_empty(node: NodeSample) -> bool:
    """Whether it has only the keys that clients have written since its start."""
    keys = node.info.known_key_count()
    if keys is None or was_replica(node) or count(node, "rdb_last_load_keys_loaded"):
        return False
    return keys <= successes(node, WRITES) and not successes(node, FLUSHES)


def sign_in_replicas(primary: NodeSample, others: list[NodeSample]) -> str:
    """A sentence, if a replica's counters show that it had data before the primary's start."""
    # After CONFIG RESETSTAT, the counters are not comparable. The nodes of a drained shard become replicas.
    if not count(primary, "sync_full") or has_moved_slots(primary):
        return ""
    keys = primary.info.key_count()
    # Keys from an AOF's commands do not count as loaded, and many keys may come from a restore.
    has_uncounted_keys = has_aof(primary) or "rdb_last_load_keys_loaded" not in primary.fields
    may_be_complete = keys >= MANY_KEYS or (keys > 0 and has_uncounted_keys)
    for node in others:
        if (node.role, node.shard) != (REPLICA, primary.shard) or not node.status.is_linked:
            continue
        if had_earlier_data(node, primary) and (not may_be_complete or sign_of_missing_keys(node)):
            return f"Its replica {node.address} had received data before that, and has dropped it to copy the primary."
    return ""


def had_earlier_data(replica: NodeSample, primary: NodeSample) -> bool:
    """Whether a replica has received data that is not from this primary, and that no client has removed."""
    if successes(replica, FLUSHES) or (removes_its_keys(replica) and has_aof(primary)):
        return False
    own_writes, sent_bytes = successes(primary, WRITES), count(primary, "total_net_repl_output_bytes")
    is_writable = replica.fields.get("slave_read_only") == "0"  # it also counts its own clients' writes
    earlier_writes = 0 if is_writable else successes(replica, WRITES) - own_writes
    # Neither the commands of its last primary nor its PINGs explain these bytes, so they were a snapshot.
    unexplained_bytes = count(replica, "total_net_repl_input_bytes") - sent_bytes
    unexplained_bytes -= 200 * successes(replica, ("ping", "publish", "replconf")) + 4096
    return earlier_writes > 2 * own_writes or unexplained_bytes > 2 * sent_bytes


def sign_in_shards(primary: NodeSample, others: list[NodeSample]) -> str:
    """A sentence, if all other shards of a cluster have far more keys."""
    peers = [node for node in others if node.role == PRIMARY and node.slots and node.fields]
    if len(peers) < 2 or not primary.slots or "cmdstat_cluster|setslot" in primary.fields:
        return ""
    slots = list(map(slot_count, (primary, *peers)))
    least = min(node.info.known_key_count() or 0 for node in peers)
    is_youngest = all(
        count(node, "uptime_in_seconds") > count(primary, "uptime_in_seconds") + 2 for node in peers
    )
    if is_youngest and 2 * slots[0] >= max(slots) and least >= max(MANY_KEYS, 10 * primary.info.key_count()):
        return f"Each of the other shards has {number_of(least, 'key')} or more."
    return ""


def slot_count(node: NodeSample) -> int:
    return sum(last - first + 1 for first, last in node.slots)

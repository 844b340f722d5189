"""What a server's counters say about keys that it has had, and no longer has. Must not know what is reported."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.memory_sizes import saved_bytes
from gossamer.ops.diagnosis.window import part_of
from gossamer.ops.sampling.client_list import FLUSHES
from gossamer.ops.sampling.samples import NodeSample

# The usual commands that create keys. Each call of the first sort counts as one change.
SINGLE_WRITES: Final = (
    "set setex psetex setnx getset incr incrby decr decrby hsetnx hincrby xadd restore".split()
)
MULTIPLE_WRITES: Final = "mset msetnx hset hmset sadd zadd lpush rpush geoadd pfadd json.set".split()
WRITES: Final = (*SINGLE_WRITES, *MULTIPLE_WRITES)
DELETIONS: Final = ("del", "unlink", "getdel")
WAITS_FOR_JOBS: Final = "brpop blpop blmove brpoplpush blmpop bzpopmin bzpopmax bzmpop xreadgroup".split()
POPS: Final = (*WAITS_FOR_JOBS, *"lpop rpop lmove rpoplpush lmpop zpopmin zpopmax zmpop".split())
KEY_MIN_BYTES: Final = 20
FEW_KEYS: Final = 10
MEMORY_NOISE_BYTES: Final = 4 << 20  # what the buffers of clients may have added to the peak


def successes(node: NodeSample, commands: Iterable[str]) -> int:
    """How often these commands have succeeded since the server's start, or since CONFIG RESETSTAT."""
    texts = filter(None, (node.fields.get(f"cmdstat_{name}") for name in commands))
    return sum(part_of(text, "calls") - part_of(text, "failed_calls") for text in texts)


def count(node: NodeSample, name: str) -> int:
    return int(node.number(name) or 0)


def uncompressed(node: NodeSample) -> int:
    """What to compare with the peak: memory that compression has freed is no sign of lost keys."""
    return count(node, "used_memory") + saved_bytes(node.info)


@dataclass(frozen=True)
class KeyCount:
    """What is remembered of a primary's answer."""

    at: float
    keys: dict[int, int]  # by database
    expired: int
    evicted: int
    pops: int
    deletions: int

    @classmethod
    def of(cls, node: NodeSample) -> KeyCount:
        return cls(
            at=node.at,
            keys=node.info.database_counts() or {},
            expired=count(node, "expired_keys"),
            evicted=count(node, "evicted_keys"),
            pops=successes(node, POPS),
            deletions=successes(node, DELETIONS),
        )

    def total(self, databases: Iterable[int] | None = None) -> int:
        return sum(self.keys.get(index, 0) for index in (self.keys if databases is None else databases))


def evicts_any_key(node: NodeSample) -> bool:
    return count(node, "maxmemory") > 0 and node.fields.get("maxmemory_policy", "").startswith("allkeys")


def is_cache(node: NodeSample) -> bool:
    expiring = sum((node.info.database_counts("expires") or {}).values())
    return evicts_any_key(node) or 0 < (node.info.known_key_count() or 0) * 0.9 <= expiring


def removes_its_keys(node: NodeSample, writes_per_key: int = 10) -> bool:
    """Whether its ordinary work may have emptied it, as with a queue."""
    removed = successes(node, (*DELETIONS, *POPS)) + count(node, "expired_keys") + count(node, "evicted_keys")
    return removed * writes_per_key > successes(node, WRITES) + count(node, "rdb_last_load_keys_loaded")


def sign_of_missing_keys(node: NodeSample) -> str:
    """A sentence, if a server that was flushed at some time has much less than it once had."""
    if (databases := node.info.database_counts()) is None:
        return ""
    keys, loaded = sum(databases.values()), count(node, "rdb_last_load_keys_loaded")
    start = count(node, "used_memory_startup")
    used, peak = uncompressed(node) - start, count(node, "used_memory_peak") - start
    if loaded - count(node, "expired_keys") > 2 * keys + FEW_KEYS:
        return f"It has {number_of(keys, 'key')}, and had loaded {loaded}."
    if peak > 3 * used + MEMORY_NOISE_BYTES:
        return f"It has {number_of(keys, 'key')} in {size_text(used)}, and has used {size_text(peak)} before."
    changes = count(node, "rdb_changes_since_last_save") - successes(node, FLUSHES)
    if not keys and (loaded or changes > 0 or successes(node, WRITES)):
        return "It has no keys."
    deleted = flushed_changes(node, changes)
    if deleted > FEW_KEYS and (deleted > keys or 0 not in databases):
        return (
            f"It has {number_of(keys, 'key')}, "
            f"and its count of changes suggests that {deleted} or more were deleted."
        )
    return ""


def flushed_changes(node: NodeSample, changes: int) -> int:
    """How many of a server's changes only a flush explains, which counts each key; 0 if other commands do so too."""
    if successes(node, (*MULTIPLE_WRITES, *DELETIONS)):
        return 0
    return changes - sum(
        calls for name, calls in (node.info.calls() or {}).items() if name not in ("get", "info")
    )


def has_few_keys_for_its_writes(node: NodeSample, writes_per_key: int) -> bool:
    """Whether it has far fewer keys than were written. This is a weak sign: clients may rewrite the same keys."""
    keys = node.info.known_key_count()
    changes = max(successes(node, WRITES), count(node, "rdb_changes_since_last_save"))
    freed_bytes = count(node, "used_memory_peak") - uncompressed(node)
    written = max(
        successes(node, ("set", "setex", "psetex", "mset")), min(changes, freed_bytes // KEY_MIN_BYTES)
    )
    return keys is not None and written >= writes_per_key * keys + FEW_KEYS


def has_moved_slots(node: NodeSample) -> bool:
    """Whether it has sent or received slots since its start."""
    names = ("setslot", "migrateslots", "syncslots", "migration")
    return any(f"cmdstat_cluster|{name}" in node.fields for name in names)

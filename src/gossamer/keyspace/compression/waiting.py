"""The keys that were written recently, and stay uncompressed until their writes pause.

So a counter in a hash, or a value that expires within seconds, costs no compression. The memory for that is limited. A
value for which there is no room is compressed by the command that writes it, which slows a flood down to the speed of
compression. A key stays listed when it is deleted, so whoever takes one must look at what it holds now.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.datatypes.buckets import reference_bytes
from gossamer.datatypes.packed_table import NEVER, PackedTable, sweep
from gossamer.keyspace.lazyfree import LazyFree

QUIET_MS: Final = 1000
SHORT_TTL_MS: Final = 10_000  # a value that expires this soon waits until then
WAITING_MAX_BYTES: Final = 128 << 20
CREATED_MAX_BYTES: Final = 8 << 20  # most new values are not written again soon
RESERVED_SHARE: Final = 32  # 1/32 of `maxmemory` may wait even in a full server
KEY_BYTES: Final = 32  # a listed key's memory, without its name
SWEPT_BUCKETS: Final = 4096


@final
class WaitingKeys:
    """Keys of one database, each with the size of its value and the time at which it is due."""

    def __init__(self) -> None:
        self.table: PackedTable | None = None  # the size is the payload, and the time is the expire time
        self.bytes: i64 = 0  # of the values and of the table
        self.table_bytes: i64 = 0
        self.found: list[bytes] = []  # by the last sweep

    def contains(self, key: bytes) -> bool:
        return self.table is not None and self.table.find(key)

    def put(self, key: bytes, size: i64, due_ms: i64) -> None:
        table = self.table
        if table is None:
            table = PackedTable(0)
            self.table = table
        if not table.find(key):
            table.insert(key, 0, reference_bytes(size), due_ms)
            self.bytes += size + KEY_BYTES + i64(len(key))
            self.table_bytes += KEY_BYTES + i64(len(key))
            return
        growth: i64 = size - table.found_reference()
        if growth != 0:
            table.splice_found(table.at_payload, table.at_end, reference_bytes(size))
            self.bytes += growth
        table.set_found_expire(due_ms)

    def remove(self, key: bytes) -> bool:
        table = self.table
        if table is None or not table.find(key):
            return False
        self.bytes -= table.found_reference() + KEY_BYTES + i64(len(key))
        self.table_bytes -= KEY_BYTES + i64(len(key))
        table.remove_found()
        return True

    def take(self, before_ms: i64) -> bytes | None:
        """Remove and return a key that is due before that time, if there is one."""
        table = self.table
        if table is None:
            return None
        while self.found or sweep(table, before_ms, SWEPT_BUCKETS, self.found) or self.found:
            if not self.found:
                continue
            key = self.found.pop()
            if not table.find(key):
                continue
            if table.at_expire < before_ms:
                self.remove(key)
                return key
            table.record_expire(table.at_bucket, table.at_expire)  # the sweep took it for removed
        return None

    def clear(self, lazyfree: LazyFree) -> None:
        if self.table is not None:
            self.table.detach_lists(lazyfree.lists)
        self.table = None
        self.found = []
        self.bytes = self.table_bytes = 0


@final
class WaitingPolicy:
    """Decides which written values wait, and keeps the totals of all databases."""

    def __init__(self) -> None:
        self.now_ms: i64 = 0  # monotonic
        self.bytes: i64 = 0
        self.tables_bytes: i64 = 0
        self.reserved_bytes: i64 = WAITING_MAX_BYTES
        self.room_bytes: i64 = 0  # an estimate of the memory that is not needed soon

    def measure(self, maxmemory_bytes: i64, used_bytes: i64) -> None:
        self.reserved_bytes = WAITING_MAX_BYTES
        self.room_bytes = NEVER // 2
        if maxmemory_bytes > 0:
            self.reserved_bytes = min(maxmemory_bytes // RESERVED_SHARE, i64(WAITING_MAX_BYTES))
            self.room_bytes = maxmemory_bytes - maxmemory_bytes // 8 - used_bytes

    def limit_bytes(self) -> i64:
        return i64(WAITING_MAX_BYTES) if self.room_bytes > 0 else self.reserved_bytes

    def has_too_many(self) -> bool:
        """Whether some values must go early: they were admitted while there was more room."""
        return self.bytes > self.limit_bytes()

    def admits(self, size: i64, is_new: bool, ttl_ms: i64) -> bool:
        """Whether a value that is not waiting yet may begin to. `ttl_ms` is 0 without an expire time."""
        self.room_bytes -= size
        if is_new and not 0 < ttl_ms <= SHORT_TTL_MS:
            return self.bytes + size <= min(self.reserved_bytes // 4, i64(CREATED_MAX_BYTES))
        return self.bytes + size <= self.limit_bytes()

    def wait(self, keys: WaitingKeys, key: bytes, size: i64, ttl_ms: i64) -> None:
        """Begin or prolong the wait of a value that was just written."""
        wait_ms: i64 = QUIET_MS
        if 0 < ttl_ms <= SHORT_TTL_MS:
            wait_ms = max(wait_ms, ttl_ms + QUIET_MS // 4)
        before: i64 = self.bytes
        self.count(keys, -1)
        keys.put(key, size, self.now_ms + wait_ms)
        self.count(keys, 1)
        self.room_bytes -= max(self.bytes - before, i64(0))

    def take(self, keys: WaitingKeys, before_ms: i64) -> bytes | None:
        """End the wait of a key that is due before that time."""
        self.count(keys, -1)
        key = keys.take(before_ms)
        self.count(keys, 1)
        return key

    def clear(self, keys: WaitingKeys, lazyfree: LazyFree) -> None:
        self.count(keys, -1)
        keys.clear(lazyfree)

    def count(self, keys: WaitingKeys, sign: i64) -> None:
        self.bytes += sign * keys.bytes
        self.tables_bytes += sign * keys.table_bytes

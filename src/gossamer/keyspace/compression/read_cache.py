"""Decompressed copies of the values that are read again and again. A read never changes what is stored.

A value is admitted when it is read for the second time within a short period, so a scan of all keys adds nothing. It
leaves when it has not been read for a period. A full cache admits nothing until then.

A copy is found by its key: a database's key, or a list's node. It is valid only for its owner: the database's
CompressedEntries, which must call forget() when the value changes, or the node's frame.
"""

from typing import Final, final

from librt.vecs import vec
from mypy_extensions import i32, i64, mypyc_attr

PERIOD_MS: Final = 2000
SEEN_SLOTS: Final = 1 << 14
COPY_BYTES: Final = 256  # a copy's object, key and dictionary entry
LARGE_BYTES: Final = 32 << 10  # decompressing such a value takes much longer than the rest of a request


@final
@mypyc_attr(acyclic=True)
class Copy:
    def __init__(self, key: object, owner: object, data: bytes) -> None:
        self.key: object = key
        self.owner: object = owner  # None once it is forgotten
        self.data: bytes = data
        self.is_used: bool = True


@final
class ReadCache:
    def __init__(self) -> None:
        self.copies: dict[object, Copy] = {}
        self.ring: list[Copy] = []  # age() visits each once in a period
        self.position: i64 = 0
        self.visits_due: i64 = 0  # times PERIOD_MS
        self.used_bytes: i64 = 0
        self.limit_bytes: i64 = 0
        self.large_limit_bytes: i64 = 0  # large values are admitted up to here
        # The limit for values that are read in parts, which cost most beside their reply.
        self.parts_limit_bytes: i64 = 0
        self.seen: vec[i32] = vec[i32]([0] * SEEN_SLOTS)  # a part of the hash of recently read keys
        self.elapsed_ms: i64 = 0
        self.last: Copy = Copy(None, None, b"")  # a command may read its value several times

    def get(self, key: object, owner: object) -> bytes | None:
        copy = self.copies.get(key)
        if copy is not None and copy.owner is owner:
            copy.is_used = True
            return copy.data
        last = self.last
        return last.data if last.owner is owner and last.key == key else None

    def offer(self, key: object, owner: object, hashed: i64, data: bytes, is_read_in_parts: bool) -> None:
        """Record a value that get() has missed."""
        last = self.last
        last.key = key
        last.owner = owner
        last.data = data
        period: i64 = self.elapsed_ms // PERIOD_MS
        # Two keys that share a slot keep each other out, so they get different ones in the next period.
        slot: i64 = ((hashed & 0xFFFF) + (hashed >> 14 & 0xFFFF) * period) & (SEEN_SLOTS - 1)
        tag: i64 = ((hashed >> 14) + period) & 0x3FFFFFFF
        if i64(self.seen[slot]) != tag:
            self.seen[slot] = i32(tag)
            return
        size: i64 = i64(len(data)) + COPY_BYTES
        limit: i64 = self.large_limit_bytes if size >= LARGE_BYTES else self.limit_bytes
        if self.used_bytes + size <= (self.parts_limit_bytes if is_read_in_parts else limit):
            self.drop(key)
            copy = Copy(key, owner, data)
            self.copies[key] = copy
            self.ring.append(copy)
            self.used_bytes += size

    def is_empty(self) -> bool:
        return not self.ring and self.last.owner is None

    def forget(self, key: object) -> None:
        self.drop(key)
        if self.last.key == key:
            self.forget_last()

    def forget_last(self) -> None:
        self.last.key = self.last.owner = None
        self.last.data = b""

    def drop(self, key: object) -> None:
        """Free a copy's data. Its place in the ring remains until age() gets there."""
        copy = self.copies.pop(key, None)
        if copy is not None:
            self.used_bytes -= len(copy.data)
            copy.key = copy.owner = None
            copy.data = b""

    def age(self, elapsed_ms: i64) -> None:
        """Drop the copies that were not read in the last period, or that exceed the limit."""
        self.forget_last()
        self.elapsed_ms += elapsed_ms
        ring = self.ring
        self.visits_due += i64(len(ring)) * min(elapsed_ms, i64(PERIOD_MS // 2))
        while self.visits_due >= PERIOD_MS and ring:
            self.visits_due -= PERIOD_MS
            if self.position >= len(ring):
                self.position = 0
            copy = ring[self.position]
            if copy.is_used and copy.owner is not None and self.used_bytes <= self.parts_limit_bytes:
                copy.is_used = False
                self.position += 1
                continue
            self.drop(copy.key)
            self.used_bytes -= COPY_BYTES
            ring[self.position] = ring[-1]
            ring.pop()
            if not ring:
                self.copies = {}  # a dict keeps its table when it shrinks

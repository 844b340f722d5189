"""Remembers the access fields of recently evicted keys, in a direct-mapped table.

A record is `tag << 24 | access field`, or 0 if it is empty. The tag is 16 bits of the key's hash, so one look-up in
65,000 finds another key's record. A new record replaces the one in its slot.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.intrinsics import hash_of, load, store

RECORD_BYTES: Final = 5
RECORDS_PER_KEY: Final = 3  # for each resident key
MEMORY_SHARE: Final = 32  # the table takes at most 1/32 of maxmemory
GROWTH_MAX_BYTES: Final = 1 << 16


def identity_of(key: bytes, db_index: i64) -> i64:
    """A key's tag, which is not 0, above 31 bits that choose its slot.

    These are not the bits that choose its bucket, since buckets are sampled in sequence.
    """
    mixed: i64 = ((hash_of(key) >> 16) + (db_index & 0xFFFF) * 0x4F1BBCDCBFA5) & 0x7FFFFFFFFFFF
    return mixed if mixed >> 31 else mixed | 0x80000000


@final
class EvictedKeys:
    """The table. It takes no memory before the first eviction, and then grows into the room that evictions free."""

    def __init__(self) -> None:
        self.slots: i64 = 0
        self.records: bytearray = bytearray()
        self.used_bytes: i64 = 0  # the length of `records`

    def clear(self) -> None:
        self.slots = 0
        self.records = bytearray()
        self.used_bytes = 0

    def fit(self, keys: i64, maxmemory_bytes: i64) -> None:
        """Start again with another size if the present one is far from right."""
        most: i64 = min(maxmemory_bytes // (MEMORY_SHARE * RECORD_BYTES), i64(0x7FFFFFFF))
        wanted: i64 = min(keys * RECORDS_PER_KEY, most)
        if self.slots > min(most, 3 * wanted) or 2 * self.slots < wanted:
            self.clear()
            self.slots = wanted

    def grow(self, room_bytes: i64) -> i64:
        """Take up to this many bytes, if the table is incomplete. Returns how many it took."""
        missing: i64 = self.slots * RECORD_BYTES - self.used_bytes
        if missing == 0 or room_bytes < RECORD_BYTES:
            return 0
        added: i64 = min(missing, min(room_bytes, i64(GROWTH_MAX_BYTES)) // RECORD_BYTES * RECORD_BYTES)
        self.records += bytes(added)
        self.used_bytes += added
        return added

    def offset_of(self, identity: i64) -> i64:
        return ((identity & 0x7FFFFFFF) * self.slots >> 31) * RECORD_BYTES

    def add(self, identity: i64, field: i64) -> None:
        at = self.offset_of(identity)
        if at < self.used_bytes:
            store(self.records, at, RECORD_BYTES, identity >> 31 << 24 | field)

    def find(self, identity: i64) -> i64:
        """A key's access field, or -1."""
        at = self.offset_of(identity)
        if at >= self.used_bytes:
            return -1
        record = load(self.records, at, RECORD_BYTES)
        return record & 0xFFFFFF if record >> 24 == identity >> 31 else i64(-1)

    def remove(self, identity: i64) -> None:
        """Forget a key that find() has found."""
        store(self.records, self.offset_of(identity), RECORD_BYTES, 0)

    def field_in(self, slot: i64) -> i64:
        """The access field in a slot of the allocated part, or -1."""
        record = load(self.records, slot * RECORD_BYTES, RECORD_BYTES)
        return record & 0xFFFFFF if record else i64(-1)

"""Remembers the access fields and sizes of recently evicted keys, in a set-associative table.

A record is `size << 40 | tag << 24 | access field`, or 0 if it is empty. The size is rounded down to an exponent of
five bits and a mantissa of three. The tag is 16 bits of the key's hash, so one look-up in 16,000 finds another key's
record. In a full set, a new record replaces an arbitrary one, so that a few get very old.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.intrinsics import double_bits, load, prefetch_span, store

RECORD_BYTES: Final = 6
SET_RECORDS: Final = 4
SET_BYTES: Final = SET_RECORDS * RECORD_BYTES
RECORDS_PER_KEY: Final = 3  # for each resident key
MEMORY_SHARE: Final = 32  # the table takes at most 1/32 of maxmemory
GROWTH_MAX_BYTES: Final = 1 << 16


def identity_of(key_hash: i64, db_index: i64) -> i64:
    """A key's tag, which is not 0, above 31 bits that choose its set.

    These are not the bits that choose its bucket, since buckets are sampled in sequence.
    """
    mixed: i64 = ((key_hash >> 16) + (db_index & 0xFFFF) * 0x4F1BBCDCBFA5) & 0x7FFFFFFFFFFF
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
        if (
            self.used_bytes == 0
            or self.slots > min(most, 3 * wanted)
            or 2 * (self.slots + SET_RECORDS) < wanted
        ):
            self.clear()
            self.slots = wanted & -SET_RECORDS

    def grow(self, room_bytes: i64) -> i64:
        """Take up to this many bytes, if the table is incomplete. Returns how many it took."""
        missing: i64 = self.slots * RECORD_BYTES - self.used_bytes
        if missing == 0:
            return 0
        added: i64 = min(missing, max(i64(0), min(room_bytes, i64(GROWTH_MAX_BYTES))))
        self.records += bytes(added)
        self.used_bytes += added
        return added

    def set_of(self, identity: i64) -> i64:
        """The offset of a key's set; -1 if that is not allocated yet."""
        start: i64 = ((identity & 0x7FFFFFFF) * self.slots >> 31 & -SET_RECORDS) * RECORD_BYTES
        return start if start + SET_BYTES <= self.used_bytes else i64(-1)

    def prefetch(self, identity: i64) -> None:
        start = self.set_of(identity)
        prefetch_span(self.records, start, start + SET_BYTES)

    def search(self, start: i64, tag: i64) -> i64:
        if start >= 0:
            for way in range(i64(SET_RECORDS)):
                at = start + way * RECORD_BYTES
                if load(self.records, at + 3, 2) == tag:
                    return at
        return -1

    def add(self, identity: i64, field: i64, size: i64) -> None:
        start = self.set_of(identity)
        if start >= 0:
            at = self.search(start, 0)
            if at < 0:
                at = start + ((identity + field) & (SET_RECORDS - 1)) * RECORD_BYTES
            rounded: i64 = min((double_bits(float(size | 1)) >> 49) - 8 * 1023, i64(0xFF))
            store(self.records, at, RECORD_BYTES, rounded << 40 | identity >> 31 << 24 | field)

    def contains(self, identity: i64) -> bool:
        return self.search(self.set_of(identity), identity >> 31) >= 0

    def pop(self, identity: i64) -> i64:
        """Forget a key. Returns its access field, or -1."""
        at = self.search(self.set_of(identity), identity >> 31)
        if at < 0:
            return -1
        field = load(self.records, at, 3)
        store(self.records, at, RECORD_BYTES, 0)
        return field

    def field_in(self, slot: i64) -> i64:
        """The access field in a slot of the allocated part, or -1."""
        record = load(self.records, slot * RECORD_BYTES, RECORD_BYTES)
        return record & 0xFFFFFF if record else i64(-1)

    def size_in(self, slot: i64) -> i64:
        rounded = load(self.records, slot * RECORD_BYTES + 5, 1)
        return ((8 + (rounded & 7)) << (rounded >> 3)) >> 3

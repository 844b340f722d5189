"""A hash table of byte keys in packed buckets that grows one bucket at a time.

It holds the entries of a database, or of a large hash, set or sorted set. It knows nothing
of what a payload means. A short payload is in its bucket (buckets.py), a long one is an object (overflow.py);
a database keeps medium-sized ones in an arena (arena.py).

The number of buckets follows linear hashing: bucket `split` is the next to be split, a key belongs to `hash &
mask`, or to `hash & (2 * mask + 1)` where that bucket was split already. So no operation ever touches more
than a few buckets: there is no rehash pause, and a cursor that walks the hash space in bit-reversed order
visits every key that stays in the table throughout, whatever grows or shrinks meanwhile (the guarantee of
SCAN).

A table also has a cursor of its own: the `at_` fields, which describe the entry found last. The methods with `found`
in their name work on that entry.

Invariants: `count` entries in all; every entry is in the bucket its hash names; reading takes no reference to
a bucket or payload, so their pages stay shared with a forked child; `earliest[i]` (once any entry has an
expire time) is at most the smallest expire time in bucket i.
"""

from collections.abc import Iterator
from math import sqrt
from typing import Any, Final, final

from librt.strings import BytesWriter, read_i32_le, read_i64_le, write_i64_le
from librt.vecs import append as vec_append
from librt.vecs import pop as vec_pop
from librt.vecs import vec
from mypy_extensions import i64, mypyc_attr

from gossamer.base.build import compiled
from gossamer.base.growth import COPIED_MAX_ITEMS, move_list_to_mapping
from gossamer.base.intrinsics import (
    cut,
    hash_of,
    heap_copy,
    lent,
    list_with_room,
    load,
    prefetch_item,
    prefetch_object,
    prefetch_slot,
    push,
    same_bytes,
    splice_item,
    store_in_item,
    write_number,
    write_span,
)
from gossamer.base.rng import Random64
from gossamer.datatypes.arena import VALUE_MAX_BYTES, Arena, charged_bytes
from gossamer.datatypes.buckets import (
    DIRECTORY_SLOT_BYTES,
    ENTRY_HEAD_BYTES,
    EXPIRE_BYTES,
    META_ARENA,
    META_EXPIRE,
    META_KEY_OBJECT,
    META_KIND,
    META_OBJECT,
    META_OVERFLOW,
    REFERENCE_BYTES,
    TAG_SHIFT,
    directory_bytes,
    entry_bytes,
    key_start,
    merged,
    reference_before,
    reference_bytes,
)
from gossamer.datatypes.listpack_replies import write_bulk_span
from gossamer.datatypes.overflow import OVERFLOW_BYTES, SLOT_BYTES, OverflowStore, held_bytes
from gossamer.datatypes.value import KIND_OBJECT, LIST_HEAD_BYTES, heap_bytes, in_heap
from gossamer.resp.writer import ReplyWriter

ENTRIES_PER_BUCKET: Final = 8
MIN_ENTRIES_PER_BUCKET: Final = 3
GROUP_BUCKETS: Final = 64
BUCKET_TYPICAL_BYTES: Final = 256
KEY_EMBED_MAX_BYTES: Final = 254
PAYLOAD_EMBED_MAX_BYTES: Final = 512
ARENA_FROM_BYTES: Final = 97
# Larger collections are kept as objects, which a command reads in place; a value in the arena must be copied. Only
# compiled code can read an object without dirtying pages that a forked child shares.
ARENA_COLLECTION_MAX_BYTES: Final[i64] = 1023 if compiled() else VALUE_MAX_BYTES
ACCESS_BYTES: Final = 3  # the extra bytes of a database's table; other tables have none
NEVER: Final = i64(0x7FFFFFFFFFFFFFFF)
EMPTY_BYTES: Final = 384  # size of a table without entries: the object, its list, one bucket
_NO_OVERFLOW: Final = OverflowStore()  # shared by all tables without overflow entries; never filled


@final
@mypyc_attr(acyclic=True, free_list_len=1)
class PackedTable:
    """Maps a key to (kind, extra bytes, expire time in ms, payload). A database's extra bytes hold LRU or LFU data."""

    def __init__(self, extra_bytes: i64) -> None:
        self.extra: i64 = extra_bytes
        self.new_extra: i64 = 0  # the extra bytes for the next entry that is inserted or replaced
        self.count: i64 = 0
        self.buckets: list[bytes] = [b""]
        self.mask: i64 = 0
        self.split: i64 = 0
        self.overflow: OverflowStore = _NO_OVERFLOW
        self.arena: Arena | None = None  # made when it is needed
        self.earliest: vec[i64] = vec[i64]()
        self.earliest_of_all: i64 = NEVER  # at most the smallest of earliest, unless a sweep is running
        self.sweep_at: i64 = 0  # the bucket at which a sweep resumes; 0: none is running
        self.sweep_earliest: i64 = NEVER  # earliest expire time in the buckets already swept
        # For each GROUP_BUCKETS buckets, at most the smallest of `earliest`. Empty until count_due() needs it.
        self.earliest_of_groups: vec[i64] = vec[i64]()
        self.tracks_expires: bool = False
        self.expires_count: i64 = 0
        self.bytes_used: i64 = EMPTY_BYTES
        # The cursor: where the last find() ended, valid until an entry is added or removed. `at_key` is the key object
        # of that search, so a repeated lookup of the same object is only an identity check.
        self.at_key: bytes | None = None
        self.at_tag: i64 = 0  # tag of the key that was looked for
        self.at_bucket: i64 = 0
        self.at_slot: i64 = 0  # after a miss: the end of the directory
        self.at_entry: i64 = 0
        self.at_end: i64 = 0
        self.at_meta: i64 = 0
        self.at_extra: i64 = 0  # the extra bytes as a number
        self.at_expire: i64 = 0  # ms, 0 where the entry has none
        self.at_payload: i64 = 0

    # -- looking up ---------------------------------------------------------------------------------------

    def bucket_of(self, hashed: i64) -> i64:
        index: i64 = hashed & self.mask
        if index < self.split:
            index = hashed & (2 * self.mask + 1)
        return index

    def find(self, key: bytes) -> bool:
        """Find the entry of `key` and leave its position in the at_ fields; False where there is none."""
        if key is self.at_key:
            return True
        hashed: i64 = hash_of(key)
        index: i64 = hashed & self.mask
        if index < self.split:
            index = hashed & (2 * self.mask + 1)
        if self.extra == 0:  # a database prefetches its buckets for a whole batch of requests
            prefetch_item(self.buckets, index, BUCKET_TYPICAL_BYTES)
        self.at_bucket = index
        self.at_tag = hashed >> TAG_SHIFT & 0xFF
        return self.search(lent(self.buckets[index]), key)

    def search(self, bucket: bytes, key: bytes) -> bool:
        tag: i64 = self.at_tag
        slot: i64 = 0
        end: i64 = len(bucket)
        while slot < end:
            high: i64 = bucket[slot + 2]
            low: i64 = bucket[slot + 1]
            entry: i64 = end - (low | high << 8)
            if bucket[slot] == tag:
                self.set_cursor(bucket, slot, entry, end)
                size: i64 = len(key)
                if self.at_meta & META_KEY_OBJECT:
                    same = self.key_at(bucket, entry) == key
                else:
                    same = bucket[entry] == size and same_bytes(bucket, self.at_payload - size, key, 0, size)
                if same:
                    self.at_key = key
                    return True
            end = entry
            slot += DIRECTORY_SLOT_BYTES
        self.at_slot = slot
        self.at_key = None
        return False

    def set_cursor(self, bucket: bytes, slot: i64, entry: i64, end: i64) -> None:
        key: i64 = entry + ENTRY_HEAD_BYTES + self.extra
        head = load(bucket, entry, key - entry)
        self.at_slot = slot
        self.at_entry = entry
        self.at_end = end
        self.at_meta = head >> 8 & 0xFF
        self.at_extra = head >> 16
        self.at_expire = 0
        if self.at_meta & META_EXPIRE:
            self.at_expire = read_i64_le(bucket, key)
            key += EXPIRE_BYTES
        self.at_payload = key + (head & 0xFF)

    def cursor_is_on(self, key: bytes) -> bool:
        """Whether the at_ fields describe the current entry of `key`. For checks: it does not move the cursor."""
        if key is self.at_key:
            return True
        if self.at_bucket != self.bucket_of(hash_of(key)):
            return False
        bucket = self.buckets[self.at_bucket]
        slot: i64 = 0
        end: i64 = len(bucket)
        while slot < end:
            entry: i64 = end - load(bucket, slot + 1, 2)
            if slot == self.at_slot:
                return entry == self.at_entry and end == self.at_end and self.key_at(bucket, entry) == key
            end = entry
            slot += DIRECTORY_SLOT_BYTES
        return False

    def cursor_is_at_gap_for(self, key: bytes) -> bool:
        """Whether the cursor is where a failed find() of `key` leaves it: after the directory of the key's bucket."""
        hashed: i64 = hash_of(key)
        if self.at_bucket != self.bucket_of(hashed) or self.at_tag != hashed >> TAG_SHIFT & 0xFF:
            return False
        return self.at_key is None and self.at_slot == directory_bytes(self.buckets[self.at_bucket])

    def found_reference(self) -> i64:
        return load(self.buckets[self.at_bucket], self.at_payload, REFERENCE_BYTES)

    def found_payload(self) -> bytes:
        """The payload of the entry found last, which must be bytes."""
        if self.at_meta & META_OVERFLOW:
            return self.overflow_payload(self.at_meta, self.found_reference())
        return cut(self.buckets[self.at_bucket], self.at_payload, self.at_end)

    def overflow_payload(self, meta: i64, reference: i64) -> bytes:
        return self.own_arena().get(reference) if meta & META_ARENA else self.overflow.string(reference)

    def found_length(self) -> i64:
        """len(found_payload()), without the copy."""
        if self.at_meta & META_ARENA:
            return self.own_arena().length(self.found_reference())
        if self.at_meta & META_OBJECT:
            return self.overflow.length(self.found_reference())
        return self.at_end - self.at_payload

    def found_part(self, start: i64, stop: i64) -> bytes:
        """found_payload()[start:stop] for offsets from 0 on, without a copy of the rest."""
        stop = min(stop, self.found_length())
        if start >= stop:
            return b""
        if self.at_meta & META_ARENA:
            return self.own_arena().part(self.found_reference(), start, stop)
        if self.at_meta & META_OBJECT:
            return cut(self.overflow.strings[self.found_reference()], start, stop)
        return cut(self.buckets[self.at_bucket], self.at_payload + start, self.at_payload + stop)

    def found_number(self, at: i64, width: i64) -> i64:
        """The little-endian number at an offset that is within found_payload()."""
        if self.at_meta & META_ARENA:
            return self.own_arena().number(self.found_reference(), at, width)
        if self.at_meta & META_OBJECT:
            return load(self.overflow.strings[self.found_reference()], at, width)
        return load(self.buckets[self.at_bucket], self.at_payload + at, width)

    def write_found(self, out: BytesWriter) -> None:
        """out.write(found_payload()), without the copy."""
        if self.at_meta & META_ARENA:
            self.own_arena().write(self.found_reference(), out)
        elif self.at_meta & META_OBJECT:
            self.overflow.write(self.found_reference(), out)
        else:
            write_span(out, self.buckets[self.at_bucket], self.at_payload, self.at_end)

    def found_object(self) -> object:
        """The object of the entry found last, whose meta has META_OBJECT."""
        return self.overflow.objects[self.found_reference()]

    def get(self, key: bytes) -> bytes | None:
        """The payload of `key`."""
        return self.found_payload() if self.find(key) else None

    def contains(self, key: bytes) -> bool:
        return self.find(key)

    # -- changing -----------------------------------------------------------------------------------------

    def put(self, key: bytes, payload: bytes) -> bool:
        """Set the payload of `key`, keeping its expire time; True where the key is new."""
        if self.find(key):
            self.replace_found(self.at_meta & META_KIND, payload, self.at_expire)
            return False
        self.insert(key, 0, payload, 0)
        return True

    def placement(self, kind: i64, size: i64) -> i64:
        """Where a payload belongs: META_ARENA, META_OBJECT, or 0 for the bucket. With KIND_OBJECT it is compressed."""
        if self.extra == ACCESS_BYTES and size >= ARENA_FROM_BYTES:
            if size <= (i64(VALUE_MAX_BYTES) if kind <= KIND_OBJECT else ARENA_COLLECTION_MAX_BYTES):
                return META_ARENA
        return META_OBJECT if size > PAYLOAD_EMBED_MAX_BYTES else 0

    def insert(self, key: bytes, kind: i64, payload: bytes, expire_ms: i64) -> None:
        """Add a key that find() has just not found. Its extra bytes are `new_extra`."""
        where = self.placement(kind, len(payload))
        if where:
            self.insert_entry(key, kind | where, b"", self.keep(where, payload), expire_ms)
        else:
            self.insert_entry(key, kind, payload, 0, expire_ms)

    def insert_object(self, key: bytes, kind: i64, held: object, expire_ms: i64) -> i64:
        """Add a key whose payload is held by reference; returns the object's number."""
        number: i64 = self.hold(held)
        self.insert_entry(key, kind | META_OBJECT, b"", number, expire_ms)
        return number

    def insert_entry(self, key: bytes, meta: i64, payload: bytes, reference: i64, expire_ms: i64) -> None:
        """Add an entry with a payload or, if `meta` says so, a reference."""
        assert self.at_key is None, "the last search found nothing"
        index: i64 = self.at_bucket
        key_bytes: i64 = len(key)
        if key_bytes > KEY_EMBED_MAX_BYTES:
            key = reference_bytes(self.hold(key))
            key_bytes = REFERENCE_BYTES
            meta |= META_KEY_OBJECT
        head_bytes: i64 = ENTRY_HEAD_BYTES + self.extra
        length: i64 = head_bytes + key_bytes + (REFERENCE_BYTES if meta & META_OVERFLOW else len(payload))
        if expire_ms != 0:
            meta |= META_EXPIRE
            length += EXPIRE_BYTES
        out = BytesWriter()
        write_number(out, DIRECTORY_SLOT_BYTES, self.at_tag | length << 8)
        write_number(out, head_bytes, key_bytes | meta << 8 | self.new_extra << 16)
        if expire_ms != 0:
            write_i64_le(out, expire_ms)
            self.expires_count += 1
            self.record_expire(index, expire_ms)
        out.write(key)
        if meta & META_OVERFLOW:
            write_number(out, REFERENCE_BYTES, reference)
        else:
            out.write(payload)
        splice_item(self.buckets, index, self.at_slot, self.at_slot, out)
        self.record_growth(index, len(out))
        self.count += 1
        if self.count > len(self.buckets) * ENTRIES_PER_BUCKET:
            self.grow()

    def replace_found(self, kind: i64, payload: bytes, expire_ms: i64) -> None:
        """Give the entry found last a new kind, payload, expire time, and the extra bytes `new_extra`."""
        where = self.placement(kind, len(payload))
        if where & self.at_meta & META_ARENA:
            self.bytes_used += self.own_arena().replace(self.found_reference(), payload)
        elif where & self.at_meta:
            self.bytes_used += self.overflow.replace(self.found_reference(), payload)
        elif where:
            self.set_found_reference(self.keep(where, payload))
        else:
            self.release_payload()
            self.splice_found(self.at_payload, self.at_end, payload)
        self.set_found_head(kind | where, expire_ms)

    def append_found_in_arena(self, kind: i64, tail: bytes) -> None:
        """replace_found() with `tail` added to a payload that is in the arena and still fits there."""
        self.bytes_used += self.own_arena().append(self.found_reference(), tail)
        self.set_found_head(kind | META_ARENA, self.at_expire)

    def replace_found_object(self, kind: i64, held: object, expire_ms: i64) -> i64:
        """As replace_found, for a payload held by reference; returns the object's number."""
        number: i64 = self.hold(held)
        self.set_found_reference(number)
        self.set_found_head(kind | META_OBJECT, expire_ms)
        return number

    def set_found_reference(self, reference: i64) -> None:
        self.release_payload()
        self.splice_found(self.at_payload, self.at_end, reference_bytes(reference))

    def set_found_head(self, meta: i64, expire_ms: i64) -> None:
        meta |= self.at_meta & (META_KEY_OBJECT | META_EXPIRE)
        if meta != self.at_meta:
            self.set_found_meta(meta)
        if self.new_extra != self.at_extra:
            self.set_found_extra(self.new_extra)
        self.set_found_expire(expire_ms)

    def set_found_meta(self, meta: i64) -> None:
        self.at_meta = meta
        store_in_item(self.buckets, self.at_bucket, self.at_entry + 1, 1, meta)

    def splice_found(self, start: i64, end: i64, piece: bytes) -> None:
        """Replace a range within the entry found last."""
        index: i64 = self.at_bucket
        splice_item(self.buckets, index, start, end, piece)
        growth: i64 = len(piece) - (end - start)
        if growth != 0:
            self.record_growth(index, growth)
            self.at_end += growth
            store_in_item(self.buckets, index, self.at_slot + 1, 2, self.at_end - self.at_entry)

    def set_found_expire(self, expire_ms: i64) -> None:
        """Change only the expire time (0: none) of the entry found last."""
        if expire_ms == self.at_expire:
            return
        at: i64 = self.at_entry + ENTRY_HEAD_BYTES + self.extra
        if expire_ms == 0 or self.at_expire == 0:
            change: i64 = 1 if expire_ms != 0 else -1
            if change > 0:
                self.splice_found(at, at, b"\0\0\0\0\0\0\0\0")
            else:
                self.splice_found(at, at + EXPIRE_BYTES, b"")
            self.at_payload += change * EXPIRE_BYTES
            self.expires_count += change
            self.set_found_meta(self.at_meta ^ META_EXPIRE)
        # Postponing a database key's expiry leaves `earliest` a lower bound. Not reading `earliest` saves a cache miss.
        covered: bool = self.extra == ACCESS_BYTES and 0 < self.at_expire < expire_ms
        self.at_expire = expire_ms
        if expire_ms != 0:
            store_in_item(self.buckets, self.at_bucket, at, EXPIRE_BYTES, expire_ms)
            if not covered:
                self.record_expire(self.at_bucket, expire_ms)

    def set_found_extra(self, value: i64) -> None:
        """Change only the extra bytes of the entry found last."""
        assert self.extra == ACCESS_BYTES
        self.at_extra = value
        store_in_item(self.buckets, self.at_bucket, self.at_entry + ENTRY_HEAD_BYTES, ACCESS_BYTES, value)

    def remove_found(self) -> None:
        """Remove the entry found last."""
        index: i64 = self.at_bucket
        self.release_payload()
        if self.at_meta & META_KEY_OBJECT:
            self.release(reference_before(self.buckets[index], self.at_payload))
        between = cut(self.buckets[index], self.at_slot + DIRECTORY_SLOT_BYTES, self.at_entry)
        splice_item(self.buckets, index, self.at_slot, self.at_end, between)
        self.record_growth(index, self.at_entry - self.at_end - DIRECTORY_SLOT_BYTES)
        self.at_key = None
        self.count -= 1
        if self.at_expire != 0:
            self.expires_count -= 1
        buckets: i64 = len(self.buckets)
        if buckets > 1 and self.count < buckets * MIN_ENTRIES_PER_BUCKET:
            self.shrink()

    def remove(self, key: bytes) -> bool:
        if not self.find(key):
            return False
        self.remove_found()
        return True

    def clear(self) -> None:
        """Remove all entries."""
        self.count = 0
        self.buckets = [b""]
        self.mask = 0
        self.split = 0
        self.overflow = _NO_OVERFLOW
        self.arena = None
        self.earliest = vec[i64]()
        self.earliest_of_all = NEVER
        self.earliest_of_groups = vec[i64]()
        self.sweep_at = 0
        self.tracks_expires = False
        self.expires_count = 0
        self.bytes_used = EMPTY_BYTES
        self.at_key = None

    def is_new(self) -> bool:
        """Whether clear() would have nothing to free."""
        return self.count == 0 and len(self.buckets) == 1 and self.arena is None and not self.tracks_expires

    def reserve(self, entries: i64) -> None:
        """Preallocate the buckets of a new table for this many entries, so that loading need not grow it."""
        buckets: i64 = entries // ENTRIES_PER_BUCKET
        if self.count > 0 or len(self.buckets) > 1 or self.tracks_expires or buckets < 2:
            return
        mask: i64 = 1
        while 2 * mask + 2 <= buckets:
            mask = 2 * mask + 1
        self.buckets = [b""] * int(buckets)
        self.mask = mask
        self.split = buckets - mask - 1
        self.bytes_used += (buckets - 1) * (heap_bytes(0) + 8)
        self.at_key = None

    def copy(self) -> PackedTable:
        """An independent table with the same entries, made without hashing. All payloads must be bytes."""
        assert self.arena is None
        clone = PackedTable(self.extra)
        clone.buckets = list_with_room(len(self.buckets))
        for index in range(i64(len(self.buckets))):
            push(clone.buckets, heap_copy(self.buckets[index]))
        if self.overflow is not _NO_OVERFLOW:
            clone.overflow = self.overflow.copy()
        clone.count = self.count
        clone.mask = self.mask
        clone.split = self.split
        clone.bytes_used = self.bytes_used
        clone.tracks_expires = self.tracks_expires
        clone.expires_count = self.expires_count
        clone.earliest = vec[i64](capacity=len(self.earliest))
        for earliest in self.earliest:
            clone.earliest = vec_append(clone.earliest, earliest)
            clone.earliest_of_all = min(clone.earliest_of_all, earliest)
        return clone

    def add_blocks(self, lists: list[list[Any]]) -> None:
        lists.append(self.buckets)
        if self.overflow.count > 0:
            lists.append(self.overflow.objects)

    def detach_lists(self, lists: list[list[Any]]) -> None:
        """Move the table's internal lists to `lists` for lazy freeing, and empty the table."""
        self.add_blocks(lists)
        if self.arena is not None:
            self.arena.detach_lists(lists)
        self.clear()

    # -- objects held beside the buckets ------------------------------------------------------------------

    def own_arena(self) -> Arena:
        if self.arena is None:
            self.arena = Arena()
        return self.arena

    def keep(self, where: i64, payload: bytes) -> i64:
        """Store a payload in the overflow store or the arena; returns its number or handle."""
        if where == META_OBJECT:
            return self.hold(payload)
        self.bytes_used += charged_bytes(len(payload))
        return self.own_arena().add(payload)

    def hold(self, held: object) -> i64:
        """Put an object into the overflow store; returns its number."""
        if self.overflow is _NO_OVERFLOW:
            self.overflow = OverflowStore()
            self.bytes_used += OVERFLOW_BYTES
        self.bytes_used += held_bytes(held)
        return self.overflow.add(held)

    def release(self, number: i64) -> None:
        self.bytes_used -= held_bytes(self.overflow.objects[number])
        self.overflow.remove(number)
        if self.overflow.count == 0:
            self.overflow = _NO_OVERFLOW
            self.bytes_used -= OVERFLOW_BYTES

    def release_payload(self) -> None:
        if self.at_meta & META_ARENA:
            self.bytes_used -= charged_bytes(self.found_length())
            self.own_arena().remove(self.found_reference())
        elif self.at_meta & META_OBJECT:
            self.release(self.found_reference())

    # -- growing and shrinking ----------------------------------------------------------------------------

    def record_growth(self, index: i64, growth: i64) -> None:
        size: i64 = len(self.buckets[index])
        self.bytes_used += heap_bytes(size) - heap_bytes(size - growth)

    def set_bucket(self, index: i64, data: bytes) -> None:
        old: i64 = len(self.buckets[index])
        self.buckets[index] = data
        self.record_growth(index, i64(len(data)) - old)
        self.at_key = None

    def key_at(self, bucket: bytes, entry: i64) -> bytes:
        """The key of the entry at that offset of a bucket."""
        start = key_start(bucket, entry, self.extra)
        if bucket[entry + 1] & META_KEY_OBJECT:
            return self.overflow.string(load(bucket, start, REFERENCE_BYTES))
        return cut(bucket, start, start + bucket[entry])

    def grow(self) -> None:
        """Split bucket `split` into itself and a new last bucket."""
        bit: i64 = self.mask + 1
        bucket: bytes = self.buckets[self.split]
        count: i64 = directory_bytes(bucket) // DIRECTORY_SLOT_BYTES
        sides = vec[i64]([0] * count)
        entry: i64 = len(bucket)
        for number in range(count):
            entry -= entry_bytes(bucket, number * DIRECTORY_SLOT_BYTES)
            sides[number] = hash_of(self.key_at(bucket, entry)) & bit
        self.bytes_used += heap_bytes(0) + 8
        self.buckets.append(b"")
        if len(self.buckets) == COPIED_MAX_ITEMS:
            move_list_to_mapping(self.buckets)
        out = BytesWriter()
        self.set_half(self.split, bucket, sides, 0, out)
        self.set_half(self.split + bit, bucket, sides, bit, out)
        if self.tracks_expires:
            self.earliest = vec_append(self.earliest, self.earliest[self.split])
            self.bytes_used += SLOT_BYTES
            self.record_group_expire(i64(len(self.buckets)) - 1)
        self.split += 1
        if self.split == bit:
            self.mask = 2 * self.mask + 1
            self.split = 0

    def set_half(self, index: i64, bucket: bytes, sides: vec[i64], side: i64, out: BytesWriter) -> None:
        """Make bucket `index` of those entries of `bucket` for which `sides` has this side."""
        count: i64 = len(sides)
        # A length of 0 skips an entry: the processor could not predict a branch on a bit of a hash.
        out.truncate(0)
        for number in range(count):
            slot = number * DIRECTORY_SLOT_BYTES
            write_span(out, bucket, slot, slot + DIRECTORY_SLOT_BYTES * i64(sides[number] == side))
        entry = count * DIRECTORY_SLOT_BYTES
        for number in range(count - 1, -1, -1):
            length = entry_bytes(bucket, number * DIRECTORY_SLOT_BYTES)
            write_span(out, bucket, entry, entry + length * i64(sides[number] == side))
            entry += length
        old: i64 = len(lent(self.buckets[index]))
        splice_item(self.buckets, index, 0, old, out)
        self.record_growth(index, i64(len(out)) - old)
        self.at_key = None

    def shrink(self) -> None:
        """Merge the last bucket into the one that it was split from."""
        if self.split == 0:
            self.mask >>= 1
            self.split = self.mask + 1
        self.split -= 1
        last = self.buckets.pop()
        self.bytes_used -= heap_bytes(len(last)) + 8
        if last:
            self.set_bucket(self.split, in_heap(merged(self.buckets[self.split], last)))
        if self.tracks_expires:
            self.earliest, moved = vec_pop(self.earliest)
            self.bytes_used -= SLOT_BYTES
            if moved < self.earliest[self.split]:
                self.earliest[self.split] = moved
                self.record_group_expire(self.split)
            if moved < self.earliest_of_all:
                self.earliest_of_all = moved  # a sweep may have passed the bucket that got this time

    # -- expire times -------------------------------------------------------------------------------------

    def record_expire(self, index: i64, expire_ms: i64) -> None:
        if not self.tracks_expires:
            self.tracks_expires = True
            n: i64 = len(self.buckets)
            earliest = vec[i64](capacity=n)
            i: i64 = 0
            while i < n:
                earliest = vec_append(earliest, NEVER)
                i += 1
            self.earliest = earliest
            self.bytes_used += SLOT_BYTES * n
        if expire_ms < self.earliest[index]:
            self.earliest[index] = expire_ms
            self.record_group_expire(index)
        if expire_ms < self.earliest_of_all:
            self.earliest_of_all = expire_ms

    def record_group_expire(self, index: i64) -> None:
        group: i64 = index // GROUP_BUCKETS
        if group < len(self.earliest_of_groups) and self.earliest[index] < self.earliest_of_groups[group]:
            self.earliest_of_groups[group] = self.earliest[index]

    # -- walking ------------------------------------------------------------------------------------------

    def scan_bucket(self, cursor: i64) -> i64:
        """The bucket that a scan at `cursor` (0 at the start) reads next."""
        return self.bucket_of(cursor)

    def scan_next(self, cursor: i64) -> i64:
        """The cursor after the bucket of `cursor` was read; 0 when the walk is complete.

        Read with its bits reversed, a cursor is a position in the hash space, and a bucket covers an interval
        of that space, of length 1 / (its mask + 1). The next cursor is the end of that interval.
        """
        mask: i64 = self.mask
        if (cursor & mask) < self.split:
            mask = 2 * mask + 1
        # Increment the reversed low bits: clear the leading ones from the top, set the next zero.
        bit: i64 = (mask + 1) >> 1
        cursor &= mask
        while bit and cursor & bit:
            cursor &= ~bit
            bit >>= 1
        return cursor | bit

    def bucket_count(self) -> i64:
        return len(self.buckets)

    def cursor_to_first(self, index: i64) -> bool:
        """Leave the first entry of bucket `index` in the at_ fields; False where it is empty."""
        return self.cursor_to_slot(index, 0, len(lent(self.buckets[index])))

    def cursor_to_next(self) -> bool:
        """Move the at_ fields on to the next entry of the same bucket; False at its end."""
        return self.cursor_to_slot(self.at_bucket, self.at_slot + DIRECTORY_SLOT_BYTES, self.at_entry)

    def cursor_to_slot(self, index: i64, slot: i64, end: i64) -> bool:
        """Leave the entry with that slot and end in the at_ fields; False after the directory."""
        if slot >= end:
            return False
        self.at_key = None
        self.at_bucket = index
        entry: i64 = end - load(self.buckets[index], slot + 1, 2)
        self.set_cursor(lent(self.buckets[index]), slot, entry, end)
        return True

    def found_key(self) -> bytes:
        """The key of the entry found last."""
        return self.key_at(lent(self.buckets[self.at_bucket]), self.at_entry)


@final
class TableStatistics:
    """How full the buckets of a table are, for DEBUG HTSTATS."""

    def __init__(self, table: PackedTable) -> None:
        self._table: PackedTable = table
        self.entries: int = table.count
        self.expiring_entries: int = table.expires_count
        self.buckets: int = len(table.buckets)

    def used_buckets(self) -> int:
        return sum([1 for bucket in self._table.buckets if bucket])

    def largest_bucket_bytes(self) -> int:
        return max([len(bucket) for bucket in self._table.buckets])


# ------------------------------------------------------------------------------------------------------------
# The whole content of a packed table as lists: its keys, or keys and payloads alternating.
#
# Shares the layout of buckets.py. The order is that of the buckets; callers must not rely on it.


def keys_in(table: PackedTable, index: i64, keys: list[bytes]) -> None:
    """Append the keys of bucket `index`."""
    collect_entries(table, lent(table.buckets[index]), False, keys)


def items_in(table: PackedTable, index: i64, flat: list[bytes]) -> None:
    """Append key and payload (bytes) of each entry of bucket `index`, in turn."""
    collect_entries(table, lent(table.buckets[index]), True, flat)


def collect_entries(table: PackedTable, bucket: bytes, with_payloads: bool, flat: list[bytes]) -> None:
    slot: i64 = 0
    end: i64 = len(bucket)
    while slot < end:
        entry: i64 = end - entry_bytes(bucket, slot)
        push(flat, table.key_at(bucket, entry))
        if with_payloads:
            meta: i64 = bucket[entry + 1]
            if meta & META_OVERFLOW:
                push(flat, table.overflow_payload(meta, reference_before(bucket, end)))
            else:
                push(flat, cut(bucket, key_start(bucket, entry, table.extra) + bucket[entry], end))
        end = entry
        slot += DIRECTORY_SLOT_BYTES


def all_keys(table: PackedTable) -> list[bytes]:
    """Every key."""
    keys = list_with_room(table.count)
    n: i64 = len(table.buckets)
    i: i64 = 0
    while i < n:
        keys_in(table, i, keys)
        i += 1
    return keys


def all_items(table: PackedTable) -> list[bytes]:
    """key, payload, key, payload ... of every entry; the payloads must be bytes."""
    flat = list_with_room(2 * table.count)
    n: i64 = len(table.buckets)
    i: i64 = 0
    while i < n:
        items_in(table, i, flat)
        i += 1
    return flat


def write_entries(
    reply: ReplyWriter, table: PackedTable, with_keys: bool, with_payloads: bool, from_ms: i64 = 0
) -> None:
    """Write keys, payloads or both as bulk strings, without an array header. The table is never copied whole.

    Entries that expire before `from_ms` are left out.
    """
    for index in range(i64(len(table.buckets))):
        if not reply.accepts(0):
            return
        prefetch_item(table.buckets, index + 2, BUCKET_TYPICAL_BYTES)
        write_bucket(reply, table, lent(table.buckets[index]), with_keys, with_payloads, from_ms)


def write_bucket(
    reply: ReplyWriter, table: PackedTable, bucket: bytes, with_keys: bool, with_payloads: bool, from_ms: i64
) -> None:
    out = reply.out
    slot: i64 = 0
    end: i64 = len(bucket)
    while slot < end:
        entry: i64 = end - entry_bytes(bucket, slot)
        meta: i64 = bucket[entry + 1]
        key: i64 = key_start(bucket, entry, table.extra)
        payload: i64 = key + i64(bucket[entry])
        if not meta & META_EXPIRE or read_i64_le(bucket, key - EXPIRE_BYTES) >= from_ms:
            if with_keys and meta & META_KEY_OBJECT:
                reply.bulk(table.key_at(bucket, entry))
            elif with_keys:
                write_bulk_span(out, bucket, key, payload)
            if with_payloads and meta & META_OVERFLOW:
                reply.bulk(table.overflow_payload(meta, reference_before(bucket, end)))
            elif with_payloads:
                write_bulk_span(out, bucket, payload, end)
        end = entry
        slot += DIRECTORY_SLOT_BYTES


def by_bucket(table: PackedTable, with_payloads: bool) -> Iterator[list[bytes]]:
    """all_items() or all_keys() in parts."""
    for index in range(len(table.buckets)):
        part: list[bytes] = []
        if with_payloads:
            items_in(table, index, part)
        else:
            keys_in(table, index, part)
        yield part


# ------------------------------------------------------------------------------------------------------------
# The keys that two packed tables share, found bucket by bucket without hashing any.
#
# Both tables place a key by the low bits of one hash, so a key's bucket
# in one table leaves only a few candidate buckets in the other.

SIZES_APART_MAX: Final = (
    4  # above this ratio of table sizes, hashing a key is cheaper than reading all its candidate buckets
)


def common_keys(small: PackedTable, large: PackedTable) -> list[bytes]:
    """The keys of `small` that `large` has too, in the order of `small`. Both must hold keys without extra bytes."""
    return keys_by_presence(small, large, True, small.count)


def have_similar_sizes(small: PackedTable, large: PackedTable) -> bool:
    return len(large.buckets) <= SIZES_APART_MAX * len(small.buckets)


def keys_by_presence(
    small: PackedTable, large: PackedTable, present: bool, enough: i64, words: BytesWriter | None = None
) -> list[bytes]:
    """The keys of `small` that `large` has (`present`) or lacks. Despite the names, either table may be larger.

    The search ends with the bucket in which it has found `enough`. If the tables have similar sizes and payloads of
    eight bytes, `words` can take those of each common key: first that in `small`, then that in `large`.
    """
    common: list[bytes] = []
    count: i64 = len(small.buckets)
    index: i64 = 0
    if not have_similar_sizes(small, large):
        assert words is None
        while index < count and len(common) < enough:
            keys = list_with_room(2 * ENTRIES_PER_BUCKET)
            keys_in(small, index, keys)
            for key in keys:
                if large.find(key) == present:
                    common.append(key)
            index += 1
        return common
    while index < count and len(common) < enough:
        # All keys of this bucket have hashes that are `index` modulo `span`.
        span: i64 = small.mask + 1
        if index < small.split or index >= span:
            span *= 2
        first: i64 = index
        step: i64 = span
        if span > large.mask:
            first = large.bucket_of(index)
            if span > large.mask + 1 or first >= large.split:
                step = len(large.buckets)  # one bucket only
        collect_common(small, lent(small.buckets[index]), large, first, step, present, common, words)
        index += 1
    return common


def collect_common(
    small: PackedTable,
    bucket: bytes,
    large: PackedTable,
    first: i64,
    step: i64,
    present: bool,
    common: list[bytes],
    words: BytesWriter | None,
) -> None:
    """Append the keys of one bucket that are, or are not, in the other table's buckets `first`, `first + step` ..."""
    count: i64 = len(large.buckets)
    slot: i64 = 0
    entry: i64 = len(bucket)
    while slot < entry:
        end = entry
        entry -= entry_bytes(bucket, slot)
        at: i64 = first
        other_end: i64 = 0  # of the key's entry in the other table's bucket `at`
        if bucket[entry + 1] & META_KEY_OBJECT:
            key = small.key_at(bucket, entry)
            if large.find(key):
                at = large.at_bucket
                other_end = large.at_end
            if (other_end != 0) == present:
                push(common, key)
        else:
            start = key_start(bucket, entry, 0)
            length: i64 = bucket[entry]
            tag: i64 = bucket[slot]
            while at < count:
                other_end = end_of_key(lent(large.buckets[at]), tag, bucket, start, length)
                if other_end != 0:
                    break
                at += step
            if (other_end != 0) == present:
                push(common, cut(bucket, start, start + length))
        if words is not None and other_end != 0:
            write_i64_le(words, read_i64_le(bucket, end - 8))
            write_i64_le(words, read_i64_le(lent(large.buckets[at]), other_end - 8))
        slot += DIRECTORY_SLOT_BYTES


def end_of_key(bucket: bytes, tag: i64, data: bytes, start: i64, length: i64) -> i64:
    """The end of the bucket's entry whose key is data[start:start+length]; 0 if there is none."""
    slot: i64 = 0
    entry: i64 = len(bucket)
    while slot < entry:
        end = entry
        word = i64(read_i32_le(bucket, slot))  # an entry follows the last slot
        entry -= word >> 8 & 0xFFFF
        if word & 0xFF == tag and bucket[entry] == length and not bucket[entry + 1] & META_KEY_OBJECT:
            if same_bytes(bucket, key_start(bucket, entry, 0), data, start, length):
                return end
        slot += DIRECTORY_SLOT_BYTES
    return 0


# ------------------------------------------------------------------------------------------------------------
# Expire times across a whole packed table: sweeping for expired entries, and listing the live keys.
#
# A table records the earliest expire time of each bucket and (except during a sweep) of the whole table. So a sweep
# reads only buckets with an expired entry, and a table without expired entries costs nothing.


def sweep(table: PackedTable, now_ms: i64, buckets: i64, keys: list[bytes]) -> bool:
    """Look for entries whose expire time is before now, in at most `buckets` more buckets.

    Appends the keys of the first bucket that has any; the caller must remove them. False when nothing more
    can have expired; else the next call continues from here. (Removing keys shrinks the table, which can move
    expired entries to buckets that were passed already: then the next call begins at the first bucket again.)
    """
    at: i64 = table.sweep_at
    n: i64 = len(table.earliest)
    if at == 0:
        if table.earliest_of_all >= now_ms:
            return False
        table.sweep_earliest = NEVER
        table.earliest_of_all = NEVER
    end: i64 = at + buckets
    if end > n:
        end = n
    found: bool = False
    while at < end and not found:
        earliest: i64 = table.earliest[at]
        if earliest < now_ms:
            earliest = collect_expired(table, at, now_ms, keys)
            found = len(keys) > 0
        if earliest < table.sweep_earliest:
            table.sweep_earliest = earliest
        at += 1
    if at < n:
        table.sweep_at = at
        return True
    table.sweep_at = 0
    if table.sweep_earliest < table.earliest_of_all:
        table.earliest_of_all = table.sweep_earliest
    return table.earliest_of_all < now_ms


def collect_expired(table: PackedTable, index: i64, now_ms: i64, keys: list[bytes]) -> i64:
    """Append the keys of bucket `index` that have expired; returns the earliest expire time of the others."""
    earliest: i64 = NEVER
    has_entry: bool = table.cursor_to_first(index)
    while has_entry:
        expire: i64 = table.at_expire
        if expire != 0:
            if expire < now_ms:
                keys.append(table.found_key())
            elif expire < earliest:
                earliest = expire
        has_entry = table.cursor_to_next()
    table.earliest[index] = earliest
    return earliest


def live_keys_in(table: PackedTable, index: i64, now_ms: i64, keys: list[bytes]) -> None:
    """Append those keys of bucket `index` whose expire time is not before now."""
    has_entry: bool = table.cursor_to_first(index)
    while has_entry:
        if table.at_expire == 0 or table.at_expire >= now_ms:
            keys.append(table.found_key())
        has_entry = table.cursor_to_next()


# ------------------------------------------------------------------------------------------------------------
# Bulk loading of an empty table.


def fill_empty(
    table: PackedTable, keys: list[bytes], words: bytes, payloads: list[bytes] | None = None
) -> bool:
    """Add keys to an empty table. Their payloads are eight bytes each of `words`, or `payloads`, or else empty.

    Every bucket is written once. Returns False, and leaves the table unusable, if a key is given twice.
    """
    size: i64 = len(keys)
    width: i64 = 8 if len(words) > 0 else 0
    count: i64 = (size + ENTRIES_PER_BUCKET - 1) // ENTRIES_PER_BUCKET
    if count < 1:
        count = 1
    mask: i64 = 1
    while 2 * mask <= count:
        mask *= 2
    table.mask = mask - 1
    table.split = count - mask
    table.buckets = [b""] * count
    table.bytes_used += (heap_bytes(0) + 8) * (count - 1)
    # For each bucket, a linked list of its keys' indexes in ascending order: `first`, then `following`.
    first = vec[i64]([-1] * count)
    hashes = vec[i64]([0] * size)
    following = vec[i64]([0] * size)
    # A bit for each key of a bucket: keys are compared only if theirs are the same.
    marks = vec[i64]([0] * count)
    i: i64 = size - 1
    while i >= 0:
        hashed: i64 = hash_of(keys[i])
        hashes[i] = hashed
        index = table.bucket_of(hashed)
        mark: i64 = 1
        mark <<= (hashed >> TAG_SHIFT & 0xFF) % 63
        other: i64 = first[index] if marks[index] & mark else i64(-1)
        while other >= 0:
            if hashes[other] == hashed and keys[other] == keys[i]:
                return False
            other = following[other]
        marks[index] |= mark
        following[i] = first[index]
        first[index] = i
        i -= 1
    out = BytesWriter()
    long_entries: list[int] = []
    for index in range(count):
        out.truncate(0)
        i = first[index]
        last: i64 = -1
        while i >= 0:  # write the directory, and reverse the linked list: entries are stored last first
            after: i64 = following[i]
            length: i64 = len(lent(keys[i]))
            if payloads is not None:
                width = len(lent(payloads[i]))
            if length > KEY_EMBED_MAX_BYTES or width > PAYLOAD_EMBED_MAX_BYTES:
                long_entries.append(i)
            else:
                length += ENTRY_HEAD_BYTES + width
                write_number(out, DIRECTORY_SLOT_BYTES, hashes[i] >> TAG_SHIFT & 0xFF | length << 8)
                following[i] = last
                last = i
            i = after
        while last >= 0:
            length = len(lent(keys[last]))
            write_number(out, ENTRY_HEAD_BYTES, length)
            write_span(out, keys[last], 0, length)
            if payloads is not None:
                write_span(out, payloads[last], 0, len(lent(payloads[last])))
            elif width > 0:
                write_i64_le(out, read_i64_le(words, 8 * last))
            last = following[last]
        splice_item(table.buckets, index, 0, 0, out)
        table.record_growth(index, len(out))
    table.at_key = None
    table.count = size - len(long_entries)
    for number in long_entries:
        start: i64 = width * number
        table.put(keys[number], cut(words, start, start + width) if payloads is None else payloads[number])
    return True


# ------------------------------------------------------------------------------------------------------------
# Prefetching the path from a value to the bucket of one of its elements, for Value.prefetch().

TABLE_BYTES: Final = 256
PREFETCHED_KEYS: Final = 16


def prefetch_bucket(table: PackedTable | None, step: i64, key: bytes) -> None:
    """Run prefetch step 1, 2 or 3. The caller runs step 0 (TABLE_BYTES of the table) itself, because passing the table
    to a function would already read it.
    """
    if table is None:
        return
    if step == 1:
        prefetch_object(table.buckets, LIST_HEAD_BYTES)
    elif step == 2:
        prefetch_slot(table.buckets, table.bucket_of(hash_of(key)))
    else:
        prefetch_item(table.buckets, table.bucket_of(hash_of(key)), BUCKET_TYPICAL_BYTES)


def prefetch_buckets(table: PackedTable | None, keys: list[bytes], start: i64, stride: i64) -> i64:
    """Prefetch the buckets of the next PREFETCHED_KEYS keys, `stride` apart; returns the index after them.

    A loop over many keys then waits for their buckets once, not for each in turn.
    """
    stop: i64 = min(start + PREFETCHED_KEYS * stride, i64(len(keys)))
    if table is None or stop - start <= stride:
        return stop
    at = start
    while at < stop:
        prefetch_slot(table.buckets, table.bucket_of(hash_of(keys[at])))
        at += stride
    at = start
    while at < stop:
        prefetch_item(table.buckets, table.bucket_of(hash_of(keys[at])), BUCKET_TYPICAL_BYTES)
        at += stride
    return stop


# ------------------------------------------------------------------------------------------------------------
# Choosing a uniformly random entry of a packed table.
# With linear hashing, a bucket that is not split yet covers twice as much of the hash space as the others.


def find_random(table: PackedTable, rng: Random64) -> None:
    """Leave a uniformly chosen entry in the at_ fields, as find() does. The table must not be empty.

    A point of the hash space and a slot in its bucket are drawn until the slot is occupied. A bucket that was
    not split yet covers two points and has twice the slots, so every entry is equally likely. The only
    exceptions are entries beyond the slots of their bucket, about one in 100,000.
    """
    if len(table.buckets) == 1:
        cursor_to_nth(table, 0, lent(table.buckets[0]), rng.below(table.count))
        return
    mask: i64 = table.mask
    split: i64 = table.split
    points: i64 = 2 * mask + 2
    # Hashing spreads the entries randomly over the points: allow four standard deviations above the mean.
    density = float(table.count) / float(points)
    positions: i64 = i64(int(density + 4.0 * sqrt(density))) + 4
    while True:
        index: i64 = rng.next_u32() & (points - 1)
        nth: i64 = 0
        if index & mask < split:
            nth = rng.below(positions)
        else:
            index &= mask
            nth = rng.below(2 * positions)
        if cursor_to_nth(table, index, lent(table.buckets[index]), nth):
            return


def cursor_to_nth(table: PackedTable, index: i64, bucket: bytes, nth: i64) -> bool:
    """Leave the nth entry of bucket `index` in the at_ fields; False where it has fewer."""
    slot: i64 = 0
    end: i64 = len(bucket)
    while nth > 0 and slot < end:
        end -= entry_bytes(bucket, slot)
        slot += DIRECTORY_SLOT_BYTES
        nth -= 1
    return table.cursor_to_slot(index, slot, end)

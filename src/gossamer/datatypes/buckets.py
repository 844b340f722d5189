"""The layout of a hash bucket of packed_table.py: one `bytes` with a directory of slots, then about eight entries.

    slot 1 | slot 2 ... slot n | entry n ... entry 2 | entry 1

    slot    tag u8 (bits 48-55 of the key's hash) | length of the entry u16
    entry   key length u8 | meta u8 | extra bytes | expire time i64, in ms | key | payload
    meta    bits 0-3 a KIND_* of value.py        bit 4 the payload is a u32 that names an object
            bit 5 the key is such a u32          bit 6 the expire time is present
            bit 7 the payload is a u32 handle of an arena

    key b"ab", payload b"1", tag 0x7f, no extra bytes:    7f 05 00 | 02 00 61 62 31

The objects are in overflow.py, the arena in arena.py. Only a database has extra bytes: a key's LRU or LFU data.

Numbers are little-endian. Slots are counted from the start and entries from the end, so the directory ends
where they meet, and a new slot and its entry are inserted there together. A search reads the directory and
one entry.
"""

from typing import Final

from mypy_extensions import i64

from gossamer.base.intrinsics import load, spliced

META_KIND: Final = 0x0F
META_OBJECT: Final = 0x10
META_KEY_OBJECT: Final = 0x20
META_EXPIRE: Final = 0x40
META_ARENA: Final = 0x80
META_OVERFLOW: Final = META_OBJECT | META_ARENA

DIRECTORY_SLOT_BYTES: Final = 3
ENTRY_HEAD_BYTES: Final = 2
EXPIRE_BYTES: Final = 8
REFERENCE_BYTES: Final = 4
TAG_SHIFT: Final = 48


def entry_bytes(bucket: bytes, slot: i64) -> i64:
    """The length of the entry whose slot is at that offset."""
    low: i64 = bucket[slot + 1]
    high: i64 = bucket[slot + 2]
    return low | high << 8


def directory_bytes(bucket: bytes) -> i64:
    slot: i64 = 0
    end: i64 = len(bucket)
    while slot < end:
        end -= entry_bytes(bucket, slot)
        slot += DIRECTORY_SLOT_BYTES
    return slot


def merged(bucket: bytes, other: bytes) -> bytes:
    """One bucket with the entries of two."""
    middle = directory_bytes(bucket)
    return spliced(bucket, middle, middle, other, 0, 0)


def key_start(bucket: bytes, entry: i64, extra: i64) -> i64:
    """Where the key of an entry with this many extra bytes begins."""
    meta: i64 = bucket[entry + 1]
    start: i64 = entry + ENTRY_HEAD_BYTES + extra
    return start + EXPIRE_BYTES if meta & META_EXPIRE else start


def reference_before(bucket: bytes, end: i64) -> i64:
    """The number of an object, or the handle, that ends at that offset."""
    return load(bucket, end - REFERENCE_BYTES, REFERENCE_BYTES)


def reference_bytes(reference: i64) -> bytes:
    return spliced(b"\0\0\0\0", REFERENCE_BYTES, REFERENCE_BYTES, b"", REFERENCE_BYTES, reference)

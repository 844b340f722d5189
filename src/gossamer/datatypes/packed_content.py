"""The whole content of a packed table as lists: its keys, or keys and payloads in turn.

Shares the layout of buckets.py. The order is that of the buckets; callers must not rely on it.
"""

from collections.abc import Iterator

from mypy_extensions import i64

from gossamer.base.intrinsics import cut, detached
from gossamer.datatypes.buckets import (
    DIRECTORY_SLOT_BYTES,
    META_OVERFLOW,
    entry_bytes,
    key_start,
    reference_before,
)
from gossamer.datatypes.packed_table import PackedTable


def keys_in(table: PackedTable, index: i64, keys: list[bytes]) -> None:
    """Append the keys of bucket `index`."""
    bucket = detached(table.buckets[index])
    slot: i64 = 0
    entry: i64 = len(bucket)
    while slot < entry:
        entry -= entry_bytes(bucket, slot)
        keys.append(table.key_at(bucket, entry))
        slot += DIRECTORY_SLOT_BYTES


def items_in(table: PackedTable, index: i64, flat: list[bytes]) -> None:
    """Append key and payload (bytes) of each entry of bucket `index`, in turn."""
    bucket = detached(table.buckets[index])
    slot: i64 = 0
    end: i64 = len(bucket)
    while slot < end:
        entry: i64 = end - entry_bytes(bucket, slot)
        meta: i64 = bucket[entry + 1]
        flat.append(table.key_at(bucket, entry))
        if meta & META_OVERFLOW:
            flat.append(table.overflow_payload(meta, reference_before(bucket, end)))
        else:
            flat.append(cut(bucket, key_start(bucket, entry, table.extra) + bucket[entry], end))
        end = entry
        slot += DIRECTORY_SLOT_BYTES


def all_keys(table: PackedTable) -> list[bytes]:
    """Every key."""
    keys: list[bytes] = []
    n: i64 = len(table.buckets)
    i: i64 = 0
    while i < n:
        keys_in(table, i, keys)
        i += 1
    return keys


def all_items(table: PackedTable) -> list[bytes]:
    """key, payload, key, payload ... of every entry; the payloads must be bytes."""
    flat: list[bytes] = []
    n: i64 = len(table.buckets)
    i: i64 = 0
    while i < n:
        items_in(table, i, flat)
        i += 1
    return flat


def by_bucket(table: PackedTable, with_payloads: bool) -> Iterator[list[bytes]]:
    """all_items() or all_keys() in parts."""
    for index in range(len(table.buckets)):
        part: list[bytes] = []
        if with_payloads:
            items_in(table, index, part)
        else:
            keys_in(table, index, part)
        yield part

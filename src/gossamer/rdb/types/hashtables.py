"""Writes the table of a large hash or set straight from its buckets (datatypes/buckets.py).

count | ( key | [payload] ) ...      strings
"""

from collections.abc import Iterator
from typing import Final

from mypy_extensions import i64

from gossamer.base.intrinsics import lent, prefetch_item
from gossamer.datatypes.buckets import (
    DIRECTORY_SLOT_BYTES,
    META_KEY_OBJECT,
    META_OVERFLOW,
    entry_bytes,
    key_start,
    reference_before,
)
from gossamer.datatypes.packed_table import BUCKET_TYPICAL_BYTES, PackedTable
from gossamer.rdb.output import Output

# Up to this many entries are read first and stored in one step, which is faster but holds them twice meanwhile.
AT_ONCE_MAX: Final = 16384


def table_steps(output: Output, table: PackedTable, with_payloads: bool) -> Iterator[None]:
    output.length(table.count)
    for index in range(len(table.buckets)):
        _write_bucket_at(output, table, index, with_payloads)
        yield None


def _write_bucket_at(output: Output, table: PackedTable, index: i64, with_payloads: bool) -> None:
    prefetch_item(table.buckets, index + 2, BUCKET_TYPICAL_BYTES)
    _write_bucket(output, table, lent(table.buckets[index]), with_payloads)
    output.flush_if_large()


def _write_bucket(output: Output, table: PackedTable, bucket: bytes, with_payloads: bool) -> None:
    slot: i64 = 0
    end: i64 = len(bucket)
    while slot < end:
        entry: i64 = end - entry_bytes(bucket, slot)
        meta: i64 = bucket[entry + 1]
        key: i64 = key_start(bucket, entry, table.extra)
        payload: i64 = key + i64(bucket[entry])
        if meta & META_KEY_OBJECT:
            output.string(table.key_at(bucket, entry))
        else:
            output.span(bucket, key, payload)
        if with_payloads and meta & META_OVERFLOW:
            output.string(table.overflow_payload(meta, reference_before(bucket, end)))
        elif with_payloads:
            output.span(bucket, payload, end)
        end = entry
        slot += DIRECTORY_SLOT_BYTES

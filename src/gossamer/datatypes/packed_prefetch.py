"""The way from a value to the bucket of one of its elements, for Value.prefetch()."""

from typing import Final

from mypy_extensions import i64

from gossamer.base.intrinsics import hash_of, prefetch_item, prefetch_object, prefetch_slot
from gossamer.datatypes.packed_table import BUCKET_TYPICAL_BYTES, PackedTable
from gossamer.datatypes.value import LIST_HEAD_BYTES

TABLE_BYTES: Final = 240


def prefetch_bucket(table: PackedTable | None, step: i64, key: bytes) -> None:
    """Steps 1 to 3. Step 0 fetches TABLE_BYTES of the table, and cannot be a call: passing the table would read it."""
    if table is None:
        return
    if step == 1:
        prefetch_object(table.buckets, LIST_HEAD_BYTES)
    elif step == 2:
        prefetch_slot(table.buckets, table.bucket_of(hash_of(key)))
    else:
        prefetch_item(table.buckets, table.bucket_of(hash_of(key)), BUCKET_TYPICAL_BYTES)

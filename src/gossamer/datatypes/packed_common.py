"""The keys that two packed tables share, found bucket by bucket without hashing any.

Shares the layout of packed_table.py. Both tables place a key by the low bits of one hash, so the bucket in which a key
stands in one table leaves few buckets in which it can stand in the other.
"""

from typing import Final

from mypy_extensions import i64

from gossamer.base.intrinsics import detached, lent, same_bytes
from gossamer.datatypes.buckets import DIRECTORY_SLOT_BYTES, META_KEY_OBJECT, entry_bytes, key_start
from gossamer.datatypes.packed_content import all_keys
from gossamer.datatypes.packed_table import PackedTable

SIZES_APART_MAX: Final = (
    4  # beyond this, hashing a key is less work than reading all buckets that may have it
)


def common_keys(small: PackedTable, large: PackedTable) -> list[bytes]:
    """The keys of `small` that `large` has too, in the order of `small`. Both must hold keys without extra bytes."""
    common: list[bytes] = []
    count: i64 = len(small.buckets)
    if len(large.buckets) > SIZES_APART_MAX * count:
        for key in all_keys(small):
            if large.find(key):
                common.append(key)
        return common
    index: i64 = 0
    while index < count:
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
        collect_common(small, index, large, first, step, common)
        index += 1
    return common


def collect_common(
    small: PackedTable, index: i64, large: PackedTable, first: i64, step: i64, common: list[bytes]
) -> None:
    """Append the keys of one bucket that are in the other table's buckets `first`, `first + step` ..."""
    bucket = detached(small.buckets[index])
    count: i64 = len(large.buckets)
    slot: i64 = 0
    entry: i64 = len(bucket)
    while slot < entry:
        entry -= entry_bytes(bucket, slot)
        if bucket[entry + 1] & META_KEY_OBJECT:
            key = small.key_at(bucket, entry)
            if large.find(key):
                common.append(key)
        else:
            start = key_start(bucket, entry, 0)
            length: i64 = bucket[entry]
            at: i64 = first
            while at < count:
                if bucket_has(lent(large.buckets[at]), bucket[slot], bucket, start, length):
                    common.append(bucket[start : start + length])
                    break
                at += step
        slot += DIRECTORY_SLOT_BYTES


def bucket_has(bucket: bytes, tag: i64, data: bytes, start: i64, length: i64) -> bool:
    """Whether a bucket has an entry whose key is data[start:start+length]."""
    slot: i64 = 0
    entry: i64 = len(bucket)
    while slot < entry:
        entry -= entry_bytes(bucket, slot)
        if bucket[slot] == tag and bucket[entry] == length and not bucket[entry + 1] & META_KEY_OBJECT:
            if same_bytes(bucket, key_start(bucket, entry, 0), data, start, length):
                return True
        slot += DIRECTORY_SLOT_BYTES
    return False

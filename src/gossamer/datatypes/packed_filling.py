"""Filling a table at once, with keys that are all at hand."""

from librt.strings import BytesWriter, read_i64_le, write_i64_le
from librt.vecs import vec
from mypy_extensions import i64

from gossamer.base.intrinsics import hash_of, write_number
from gossamer.datatypes.buckets import (
    DIRECTORY_SLOT_BYTES,
    ENTRY_HEAD_BYTES,
    TAG_SHIFT,
)
from gossamer.datatypes.packed_table import ENTRIES_PER_BUCKET, KEY_EMBED_MAX_BYTES, PackedTable
from gossamer.datatypes.value import heap_bytes, in_heap


def fill_empty(table: PackedTable, keys: list[bytes], words: bytes) -> None:
    """Add distinct keys to an empty table; the payload of each is its eight bytes of `words`.

    Every bucket is written once.
    """
    size: i64 = len(keys)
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
    # The keys of each bucket as a chain of their numbers, which ascend.
    first = vec[i64]([-1] * count)
    hashes = vec[i64]([0] * size)
    following = vec[i64]([0] * size)
    i: i64 = size - 1
    while i >= 0:
        hashed: i64 = hash_of(keys[i])
        hashes[i] = hashed
        index = table.bucket_of(hashed)
        following[i] = first[index]
        first[index] = i
        i -= 1
    out = BytesWriter()
    long_keys: list[int] = []
    for index in range(count):
        out.truncate(0)
        i = first[index]
        last: i64 = -1
        while i >= 0:  # the directory; the chain is turned round for the entries
            after: i64 = following[i]
            length: i64 = len(keys[i])
            if length > KEY_EMBED_MAX_BYTES:
                long_keys.append(i)
            else:
                length += ENTRY_HEAD_BYTES + 8
                write_number(out, DIRECTORY_SLOT_BYTES, hashes[i] >> TAG_SHIFT & 0xFF | length << 8)
                following[i] = last
                last = i
            i = after
        while last >= 0:
            write_number(out, ENTRY_HEAD_BYTES, len(keys[last]))
            out.write(keys[last])
            write_i64_le(out, read_i64_le(words, 8 * last))
            last = following[last]
        table.set_bucket(index, in_heap(out.getvalue()))
    table.count = size - len(long_keys)
    for number in long_keys:
        table.put(keys[number], words[8 * number : 8 * number + 8])

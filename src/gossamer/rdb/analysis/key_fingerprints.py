"""A set of key names that needs little memory, for finding the duplicates in a data set of any size.

A name is kept as a 128-bit keyed hash, which is valid within one process. The hashes are in 4,096 buckets; when a
bucket has filled a page, `write_page` stores it elsewhere. A Bloom filter of 2 to 5 bytes a key, and at most 224 MiB,
shows that nearly every new name is new without reading a page. Must not know where the pages are kept.
"""

from collections.abc import Callable, Iterable
from typing import Final, final

from librt.strings import BytesWriter, read_i64_le, write_i64_le
from mypy_extensions import i64

from gossamer.base.intrinsics import hash_of, load, prefetch_item, prefetch_span, store
from gossamer.rdb.transfer.entries import Entry

PAGE_BYTES: Final = 4096
_HASH_BYTES: Final = 16
_BUCKET_BITS: Final = 12
_BLOCK_BYTES: Final = 7  # a name sets one bit in each byte of one block of the filter
_KEYS_PER_BLOCK: Final = 3
_BLOCK_BITS_MAX: Final = 25
_WRITER_HEAD_BYTES: Final = 40  # the part of a BytesWriter that says where its bytes end


def _bucket_of(first: i64) -> i64:
    return (first >> (_BLOCK_BITS_MAX - _BUCKET_BITS)) & ((1 << _BUCKET_BITS) - 1)


def _mask_of(second: i64) -> i64:
    mask: i64 = 0
    i: i64 = 0
    while i < _BLOCK_BYTES:
        bit: i64 = 1 << (second & 7)
        mask = (mask << 8) | bit
        second >>= 3
        i += 1
    return mask


@final
class KeyFingerprints:
    """The set of key names seen so far. `read_pages(bucket)` returns what `write_page(bucket, page)` has stored."""

    def __init__(
        self, write_page: Callable[[int, bytes], object], read_pages: Callable[[int], Iterable[bytes]]
    ) -> None:
        self.write_page: Callable[[int, bytes], object] = write_page
        self.read_pages: Callable[[int], Iterable[bytes]] = read_pages
        self.tails: list[BytesWriter] = [BytesWriter() for _ in range(1 << _BUCKET_BITS)]
        self.count: i64 = 0
        self.block_bits: i64 = _BUCKET_BITS + 2
        self.capacity: i64 = _KEYS_PER_BLOCK << (_BUCKET_BITS + 2)
        self.filter: bytearray = bytearray(_BLOCK_BYTES << (_BUCKET_BITS + 2))

    def unseen_keys(self, db_index: i64, keys: list[bytes]) -> list[bytes]:
        """Add the keys of a database. Returns those that are new."""
        hashes = self._hashes(db_index, keys)
        unseen: list[bytes] = []
        at: i64 = 0
        for key in keys:
            if self._add(read_i64_le(hashes, at), read_i64_le(hashes, at + 8)):
                unseen.append(key)
            at += _HASH_BYTES
        return unseen

    def split(self, entries: list[Entry]) -> tuple[list[Entry], list[Entry]]:
        """Add entries of one database. Returns those that are new, and the duplicates."""
        hashes = self._hashes(entries[0].db_index, [entry.key for entry in entries]) if entries else b""
        unseen: list[Entry] = []
        duplicates: list[Entry] = []
        at: i64 = 0
        for entry in entries:
            if self._add(read_i64_le(hashes, at), read_i64_le(hashes, at + 8)):
                unseen.append(entry)
            else:
                duplicates.append(entry)
            at += _HASH_BYTES
        return unseen, duplicates

    def _hashes(self, db_index: i64, keys: list[bytes]) -> bytes:
        """The hash of each name. Also prefetches its block and its bucket, which are rarely in the CPU's cache."""
        tag = b"%d " % db_index
        out = BytesWriter()
        for key in keys:
            first = hash_of(tag + key)
            at = self._block_at(first)
            prefetch_span(self.filter, at, at + _BLOCK_BYTES)
            prefetch_item(self.tails, _bucket_of(first), _WRITER_HEAD_BYTES)
            write_i64_le(out, first)
            write_i64_le(out, hash_of(key))
        return out.getvalue()

    def _block_at(self, first: i64) -> i64:
        """The offset of a name's block in the filter. The blocks of a bucket are adjacent."""
        return ((first & ((1 << _BLOCK_BITS_MAX) - 1)) >> (_BLOCK_BITS_MAX - self.block_bits)) * _BLOCK_BYTES

    def _add(self, first: i64, second: i64) -> bool:
        bucket = _bucket_of(first)
        if self._mark(first, second) and self._holds(bucket, first, second):
            return False
        tail = self.tails[bucket]
        write_i64_le(tail, first)
        write_i64_le(tail, second)
        if len(tail) >= PAGE_BYTES:
            self.write_page(int(bucket), tail.getvalue())
            tail.truncate(0)
        self.count += 1
        if self.count > self.capacity and self.block_bits < _BLOCK_BITS_MAX:
            self._grow_filter()
        return True

    def _mark(self, first: i64, second: i64) -> bool:
        """Set the bits of a name; returns whether all were set."""
        at = self._block_at(first)
        block = load(self.filter, at, _BLOCK_BYTES)
        marked = block | _mask_of(second)
        store(self.filter, at, _BLOCK_BYTES, marked)
        return marked == block

    def _holds(self, bucket: i64, first: i64, second: i64) -> bool:
        if _has_hash(self.tails[bucket].getvalue(), first, second):
            return True
        for page in self.read_pages(int(bucket)):
            if _has_hash(page, first, second):
                return True
        return False

    def _grow_filter(self) -> None:
        self.block_bits += 1
        self.capacity *= 2
        size = 2 * len(self.filter)
        self.filter = bytearray()  # frees the old one first
        self.filter = bytearray(size)
        for bucket, tail in enumerate(self.tails):
            self._mark_page(tail.getvalue())
            for page in self.read_pages(bucket):
                self._mark_page(page)

    def _mark_page(self, page: bytes) -> None:
        at: i64 = 0
        while at < i64(len(page)):
            self._mark(read_i64_le(page, at), read_i64_le(page, at + 8))
            at += _HASH_BYTES


def _has_hash(page: bytes, first: i64, second: i64) -> bool:
    at: i64 = 0
    while at < i64(len(page)):
        if read_i64_le(page, at) == first and read_i64_le(page, at + 8) == second:
            return True
        at += _HASH_BYTES
    return False

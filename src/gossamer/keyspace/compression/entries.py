"""The compressed entries of one database: their format, their codecs and their totals.

A compressed entry has KIND_OBJECT, but its payload is bytes instead of a Value. So the code for strings and packed
values needs no check for it.

    payload    head u32 | frame
    head       bits 0-3 the value's own KIND_*    bits 4-11 the number of its codec    bits 12-31 its length - 1

Invariant: `uses[n]` entries have the codec `codecs[n]`, which is None if there are none.
"""

from typing import Final, final

from librt.vecs import append, vec
from mypy_extensions import i64

from gossamer.base.codec import Codec
from gossamer.base.intrinsics import hash_of, spliced
from gossamer.datatypes.buckets import META_KIND, META_OBJECT
from gossamer.datatypes.packed_table import PackedTable
from gossamer.datatypes.value import KIND_OBJECT
from gossamer.keyspace.compression.read_cache import ReadCache
from gossamer.keyspace.compression.waiting import WaitingKeys

HEAD_BYTES: Final = 4
CODEC_SHIFT: Final = 4
CODEC_MASK: Final = 0xFF
LENGTH_SHIFT: Final = 12
LONG_LIST_NODES: Final = 16


def is_compressed(table: PackedTable) -> bool:
    """Whether the entry at the cursor is compressed."""
    if table.at_meta & META_KIND != KIND_OBJECT:
        return False
    return not table.at_meta & META_OBJECT or isinstance(table.found_object(), bytes)


def own_kind(table: PackedTable) -> i64:
    """The kind that the compressed entry at the cursor would have otherwise."""
    return table.found_number(0, 1) & META_KIND


def own_length(table: PackedTable) -> i64:
    """The uncompressed length of the compressed entry at the cursor."""
    return (table.found_number(0, HEAD_BYTES) >> LENGTH_SHIFT) + 1


@final
class CompressedEntries:
    """It belongs to the keys, so it moves with them in SWAPDB, and a snapshot keeps it after a flush."""

    def __init__(self) -> None:
        self.count: i64 = 0
        self.saved_bytes: i64 = 0  # by the entries, and by the nodes of lists
        self.codecs: list[Codec | None] = []
        self.uses: vec[i64] = vec[i64]()
        self.waiting: WaitingKeys = WaitingKeys()
        self.long_lists: set[bytes] = set()  # their keys; sampling.py removes those that are gone
        self.pass_cursor: i64 = -1  # where the running pass continues its scan; -1 if it has ended here
        self.pass_keys: list[bytes] = []  # scanned, and not visited yet
        self.pass_node: i64 = 0  # if the last of those is a list: its position in it, or 0

    def record_list(self, key: bytes, nodes: i64) -> bool:
        """Remember a long list, which a sample of keys would miss. Returns whether it is a new one."""
        if nodes < LONG_LIST_NODES or key in self.long_lists:
            return False
        self.long_lists.add(key)
        return True

    def add(self, kind: i64, size: i64, frame: bytes, codec: Codec) -> bytes:
        """Count a new entry, and return its payload."""
        number: i64 = self.number_of(codec)
        self.uses[number] = self.uses[number] + 1
        self.count += 1
        self.saved_bytes += size - HEAD_BYTES - i64(len(frame))
        head: i64 = kind | number << CODEC_SHIFT | (size - 1) << LENGTH_SHIFT
        return spliced(b"\0\0\0\0", HEAD_BYTES, HEAD_BYTES, frame, HEAD_BYTES, head)

    def number_of(self, codec: Codec) -> i64:
        free: i64 = -1
        for number in range(i64(len(self.codecs))):
            if self.codecs[number] is codec:
                return number
            if free < 0 and self.codecs[number] is None:
                free = number
        if free < 0:
            free = len(self.codecs)
            assert free <= CODEC_MASK, "a server has few dictionaries"
            self.codecs.append(None)
            self.uses = append(self.uses, 0)
        self.codecs[free] = codec
        return free

    def release(self, table: PackedTable, cache: ReadCache) -> None:
        """Stop counting the entry at the cursor, which the caller then replaces or removes."""
        head: i64 = table.found_number(0, HEAD_BYTES)
        number: i64 = head >> CODEC_SHIFT & CODEC_MASK
        self.uses[number] = self.uses[number] - 1
        if self.uses[number] == 0:
            self.codecs[number] = None
        self.count -= 1
        self.saved_bytes -= (head >> LENGTH_SHIFT) + 1 - table.found_length()
        if not cache.is_empty():
            cache.forget(key_at_cursor(table))

    def codec_of(self, table: PackedTable) -> Codec:
        codec = self.codecs[table.found_number(0, HEAD_BYTES) >> CODEC_SHIFT & CODEC_MASK]
        assert codec is not None
        return codec

    def decompress(self, table: PackedTable) -> bytes:
        """The value of the entry at the cursor."""
        frame = table.found_part(HEAD_BYTES, table.found_length())
        return self.codec_of(table).decompress(frame, own_length(table))

    def read(self, table: PackedTable, cache: ReadCache, is_read_in_parts: bool) -> bytes:
        """decompress() for a command, which is likely to be repeated."""
        key = key_at_cursor(table)
        data = cache.get(key, self)
        if data is None:
            data = self.decompress(table)
            cache.offer(key, self, hash_of(key), data, is_read_in_parts)
        return data


def key_at_cursor(table: PackedTable) -> bytes:
    """Prefers the command's own object, whose hash is known."""
    key = table.at_key
    return table.found_key() if key is None else key

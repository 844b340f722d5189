"""What every value that is not a string has in common. A string is plain `bytes`.

Invariant: `packed()` is the exact RDB/DUMP byte form (listpack or intset), unless it is None or `packed_kind()` is one
of the KIND_*_COMPACT below.
"""

from typing import Any, Final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.intrinsics import heap_copy

# How a value is stored in a database entry (the low four bits of its meta byte; see buckets.py).
KIND_STRING: Final = 0  # plain bytes; the encoding follows from the content
KIND_STRING_EMBSTR: Final = 1  # plain bytes that INCRBYFLOAT wrote: never reported as int
KIND_STRING_RAW: Final = 2  # plain bytes, by APPEND, SETRANGE ...: neither int nor embstr
# A Value object (even a StringBuffer), held in the overflow store (overflow.py); or, if the payload is bytes, a
# compressed value of any other kind (keyspace/compression/entries.py).
KIND_OBJECT: Final = 3
KIND_LIST_LISTPACK: Final = 4
KIND_HASH_LISTPACK: Final = 5
KIND_SET_INTSET: Final = 6
KIND_SET_LISTPACK: Final = 7
KIND_ZSET_LISTPACK: Final = 8
# Compact: a listpack where Redis has a hash table, because an element is long. Only the stored form differs: the
# encoding is reported, and the value is saved, as the large form.
KIND_HASH_COMPACT: Final = 9
KIND_SET_COMPACT: Final = 10
KIND_ZSET_COMPACT: Final = 11
KIND_HASH_TIMED: Final = 12  # a small hash or set that has or had expiring elements; see keyspace/entries.py
KIND_STREAM_PACKED: Final = 13  # see stream_packing.py
KIND_MODULE_INLINE: Final = 14  # see module_values.py
KIND_ARRAY_PACKED: Final = 15  # see array_packing.py
KIND_LAST_STRING: Final = KIND_STRING_RAW

# Fixed costs, in bytes, of CPython objects as the allocator rounds them; used by memory_bytes().
OBJECT_BYTES: Final = 64  # a native instance with its fields
BYTES_OVERHEAD: Final = 33 + 7  # header of a bytes object and the mean of the rounding to 16
SMALL_MAX_BYTES: Final = 512 - 33  # CPython allocates a longer `bytes` with malloc
LIST_HEAD_BYTES: Final = 32  # size of a list header, with its length and the address of its items
PREFETCH_STEPS: Final = 4

# The bounds of the compact form: a command searches and copies all of it.
COMPACT_MAX_ENTRIES: Final = 64
COMPACT_MAX_BYTES: Final = 16384
# A large value becomes compact again at these sizes, which are low enough to avoid converting back and forth.
SHRUNK_ENTRIES: Final = 32
SHRUNK_BYTES: Final = 8192


def fits_compact(entries: i64, size: i64) -> bool:
    return entries <= COMPACT_MAX_ENTRIES and size <= COMPACT_MAX_BYTES


def has_few_left(entries: i64, listpack_max_entries: i64) -> bool:
    return entries <= SHRUNK_ENTRIES and 2 * entries <= listpack_max_entries


def all_fit_compact(entries: i64, elements: list[bytes]) -> bool:
    size: i64 = 0
    for element in elements:
        size += len(element)
    return fits_compact(entries, size)


def resident_bytes(length: i64) -> i64:
    """Resident bytes of a `bytes` object of that length, as the allocator rounds them."""
    return (length + 33 + 15) & -16


def heap_bytes(length: i64) -> i64:
    """resident_bytes() for an object allocated by malloc."""
    return resident_bytes(length + 8)


def in_heap(data: bytes) -> bytes:
    """The same bytes, allocated by malloc. All stored data must be: CPython's allocator cannot be defragmented."""
    return data if len(data) > SMALL_MAX_BYTES else heap_copy(data)


@mypyc_attr(acyclic=True)
class Value:
    """The base class of lists, hashes, sets, sorted sets, streams, arrays, module values and StringBuffer."""

    def __init__(self) -> None:
        self.ref: i64 = -1  # its number in the database's overflow store; -1 if it is not stored there
        self.accounted: i64 = 0  # the bytes that the database has counted for it

    def type_name(self) -> bytes:
        raise NotImplementedError

    def encoding(self) -> bytes:
        raise NotImplementedError

    def length(self) -> i64:
        raise NotImplementedError

    def needs_deletion(self) -> bool:
        """Whether its key must be deleted: true for an empty container, unless its type allows those."""
        return self.length() == 0

    def packed(self) -> bytes | None:
        return None

    def packed_kind(self) -> i64:
        return KIND_OBJECT

    def return_to_compact(self) -> bool:
        """Convert back to the compact form if few elements are left. Called only for values up to SHRUNK_BYTES."""
        return False

    def memory_bytes(self) -> i64:
        raise NotImplementedError

    def copy(self) -> Value:
        raise NotImplementedError

    def free_effort(self) -> i64:
        """How many pieces there are to free, as the real servers count them; 0 for a value in one piece."""
        return i64(0) if self.packed() is not None else self.length()

    def prefetch(self, step: i64, argv: list[bytes]) -> None:
        """Prefetch the memory that a request is likely to need, in PREFETCH_STEPS calls from step 0 on.

        A step reads only what the steps before it have prefetched. `argv` may be any command that has a key.
        """

    def add_blocks(self, lists: list[list[Any]]) -> None:
        """Append the lists that hold the content of a large value, for defragmentation.

        Between two commands any `bytes` in them may be replaced by an equal one.
        """

    def detach_lists(self, lists: list[list[Any]]) -> None:
        """Move the internal lists of a large value to `lists`, for lazy freeing.

        The value must not be used afterwards. A type with few pieces need not override this.
        """

"""How much memory Redis and Valkey take for what they load: a model of their allocations.

Owns the sizes of their structures and of the allocator's classes. Must not know files. The result is that of
`MEMORY USAGE key SAMPLES 0`, which leaves out two things that are added for totals (see `KeyStats.unseen_bytes` in
measure.py): the allocator's rounding of dictionary entries, and the tables of the databases.

Redis means versions 6.2 to 7.2, Valkey means 8.0. In Valkey a database's entry holds its key within itself,
and a member of a set needs no entry of its own where it is alone in its slot.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.datatypes import listpack

OBJECT_BYTES: Final = 16
DICT_BYTES: Final = 56
DICT_ENTRY_BYTES: Final = 24
DICT_ENTRY_UNSEEN_BYTES: Final = 8  # it is allocated as 32
DICT_MIN_SLOTS: Final = 4
POINTER_BYTES: Final = 8
EMBEDDED_MAX: Final = 44  # a string up to this length is allocated with its object
EMBEDDED_HEADER_BYTES: Final = 20
ENTRY_WITH_KEY_BYTES: Final = 17
QUICKLIST_BYTES: Final = 40
QUICKLIST_NODE_BYTES: Final = 40
ZSET_BYTES: Final = 16 + 32 + 640  # the set, its skip list and the list's header node
STREAM_ID_BYTES: Final = 16
RADIX_NODE_BYTES: Final = 4 + 8 * 30  # what MEMORY USAGE counts for a node
STREAM_BYTES: Final = 80
GROUP_BYTES: Final = 40
CONSUMER_BYTES: Final = 24  # 32 in Valkey, which also stores the active time
PENDING_BYTES: Final = 24


def allocated(size: i64) -> i64:
    """The bytes that jemalloc takes for `size`: it has four classes between a power of two and the next."""
    if size <= 8:
        return 8
    if size <= 128:
        return (size + 15) & ~15
    limit: i64 = 256
    step: i64 = 32
    while size > limit:
        limit += limit
        step += step
    return (size + step - 1) & ~(step - 1)


def text_bytes(size: i64) -> i64:
    """The allocated size of an SDS string, with its header and terminating zero."""
    if size < 32:
        return allocated(size + 2 if size > 0 else i64(4))
    if size < 256:
        return allocated(size + 4)
    if size < 65536:
        return allocated(size + 6)
    return allocated(size + 10)


def string_value_bytes(size: i64) -> i64:
    """A value of type string that is not a number."""
    if size <= EMBEDDED_MAX:
        return allocated(size + EMBEDDED_HEADER_BYTES)
    return OBJECT_BYTES + text_bytes(size)


def table_slots(count: i64) -> i64:
    """The slots of a dictionary that was made for this many entries."""
    slots: i64 = DICT_MIN_SLOTS
    while slots < count:
        slots += slots
    return slots


def entry_bytes(key_size: i64, is_valkey: bool) -> i64:
    """The entry of a key in its database, with the key."""
    if is_valkey:
        header: i64 = 1 if key_size < 32 else (3 if key_size < 256 else (5 if key_size < 65536 else 9))
        return allocated(ENTRY_WITH_KEY_BYTES + header + key_size + 1)
    return DICT_ENTRY_BYTES + text_bytes(key_size)


def skiplist_bytes(count: i64, members_bytes: i64) -> i64:
    """A sorted set as a skip list, with its members; each level has a quarter of the nodes of the level below."""
    levels = count * 48 + ((count + 3) >> 2) * 64 // 3
    return OBJECT_BYTES + ZSET_BYTES + _dict_bytes(count) + members_bytes + levels


def _dict_bytes(count: i64) -> i64:
    return DICT_BYTES + table_slots(count) * POINTER_BYTES + count * DICT_ENTRY_BYTES


def hashtable_bytes(count: i64, texts_bytes: i64) -> i64:
    """A hash whose fields and values take `texts_bytes`."""
    return OBJECT_BYTES + _dict_bytes(count) + texts_bytes


def spare_slots(count: i64, first_large: i64) -> i64:
    """The extra dictionary slots, beyond `table_slots`, of a hash that a large element forced out of its listpack.

    Redis loads it as a listpack up to element `first_large`, then sizes a dictionary for the remaining elements. If
    that is too small it starts to rehash, and the old table stays allocated beside the new one.
    """
    left = count - first_large - 1
    slots = table_slots(left if left > first_large + 1 else first_large + 1)
    if slots >= count:
        return 0
    while slots + slots < count:
        slots += slots
    return slots


def set_bytes(count: i64, texts_bytes: i64, is_valkey: bool) -> i64:
    """A set as a dictionary."""
    if not is_valkey:
        return hashtable_bytes(count, texts_bytes)
    slots = table_slots(count)
    # Members that are alone in their slot have no entry: with n members in s slots, s (1 - (1 - 1/s)^n) slots are used.
    empty: float = (1.0 - 1.0 / float(slots)) ** float(count)
    chained = count - i64(float(slots) * (1.0 - empty))
    return OBJECT_BYTES + DICT_BYTES + slots * POINTER_BYTES + texts_bytes + chained * 16


@final
class RadixTree:
    """Counts the nodes of a radix tree whose keys, all of 16 bytes, are added in ascending order.

    There is a node for each branch point, for each key's end, and for each run of bytes between two of those.
    The stack holds the depths at which earlier keys branched off the last one.
    """

    def __init__(self) -> None:
        self.last: bytes = b""
        self.keys: i64 = 0
        self.nodes: i64 = 0
        self.depths: list[i64] = []

    def add(self, key: bytes) -> None:
        if self.keys > 0:
            common: i64 = 0
            limit: i64 = min(len(key), len(self.last))
            while common < limit and key[common] == self.last[common]:
                common += 1
            self._close(common)
        self.last = key
        self.keys += 1

    def _close(self, depth: i64) -> None:
        """Count the nodes of the last key that are deeper than `depth`, where the next key branches off."""
        depths = self.depths
        below: i64 = STREAM_ID_BYTES
        while depths and depths[len(depths) - 1] > depth:
            above = depths.pop()
            self.nodes += 1 if below - above == 1 else 2
            below = above
        self.nodes += 1 if below - depth == 1 else 2
        if not depths or depths[len(depths) - 1] < depth:
            depths.append(depth)

    def total_bytes(self) -> i64:
        """The size of the whole tree; nothing can be added after that."""
        if self.keys == 0:
            return RADIX_NODE_BYTES
        below: i64 = STREAM_ID_BYTES
        while self.depths:
            above = self.depths.pop()
            self.nodes += 1 if below - above == 1 else 2
            below = above
        self.nodes += 1 if below == 0 else 2
        return self.nodes * RADIX_NODE_BYTES + self.keys * STREAM_ID_BYTES


def packed_size(elements: list[bytes]) -> i64:
    """The size of a listpack of these elements."""
    size: i64 = 7
    for element in elements:
        size += listpack.encoded_size(element)
    return size

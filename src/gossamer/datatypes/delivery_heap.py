"""The pending entries of a consumer group by delivery time, for XREADGROUP CLAIM. Knows no groups.

A binary min-heap of fixed capacity in one vector, so an item needs no object:

    item: delivery time | milliseconds of the id | sequence of the id

The id's numbers are unsigned; with their highest bit flipped they compare correctly as i64.
"""

from typing import Final, final

from librt.strings import read_i64_be
from librt.vecs import vec
from mypy_extensions import i64, mypyc_attr

from gossamer.base.intrinsics import big_endian_pair
from gossamer.base.numbers import I64_MAX

_WIDTH: Final = 3


@final
@mypyc_attr(acyclic=True)
class DeliveryHeap:
    """Items in order of their time, then of their id."""

    def __init__(self, capacity: i64) -> None:
        self.items: vec[i64] = vec[i64]([0] * (capacity * _WIDTH))
        self.capacity: i64 = capacity
        self.count: i64 = 0

    def push(self, time_ms: i64, data: bytes, id_at: i64) -> None:
        """Add the id at an offset of `data`. The heap must not be full."""
        self.count += 1
        milliseconds: i64 = _flipped(read_i64_be(data, id_at))
        _sift_up(self.items, self.count - 1, time_ms, milliseconds, _flipped(read_i64_be(data, id_at + 8)))

    def first_time_ms(self) -> i64:
        """The earliest time. The heap must not be empty."""
        return self.items[0]

    def pop(self) -> bytes:
        """Remove the first item and return its id."""
        items = self.items
        stream_id = big_endian_pair(_flipped(items[1]), _flipped(items[2]))
        self.count -= 1
        count: i64 = self.count
        # The gap moves down to a leaf, and the last item rises from there.
        gap: i64 = 0
        child: i64 = 1
        while child < count:
            at: i64 = child * _WIDTH
            if child + 1 < count and _is_above(items, at, items[at + 3], items[at + 4], items[at + 5]):
                child += 1
            _move(items, child * _WIDTH, gap * _WIDTH)
            gap = child
            child = 2 * gap + 1
        last: i64 = count * _WIDTH
        _sift_up(items, gap, items[last], items[last + 1], items[last + 2])
        return stream_id


def _flipped(number: i64) -> i64:
    return ~(number ^ I64_MAX)


def _is_above(items: vec[i64], at: i64, time_ms: i64, milliseconds: i64, sequence: i64) -> bool:
    if items[at] != time_ms:
        return items[at] > time_ms
    if items[at + 1] != milliseconds:
        return items[at + 1] > milliseconds
    return items[at + 2] > sequence


def _move(items: vec[i64], source: i64, target: i64) -> None:
    items[target] = items[source]
    items[target + 1] = items[source + 1]
    items[target + 2] = items[source + 2]


def _sift_up(items: vec[i64], gap: i64, time_ms: i64, milliseconds: i64, sequence: i64) -> None:
    """Store an item at the free position `gap`, or as far above it as its order requires."""
    while gap > 0:
        parent: i64 = (gap - 1) >> 1
        if not _is_above(items, parent * _WIDTH, time_ms, milliseconds, sequence):
            break
        _move(items, parent * _WIDTH, gap * _WIDTH)
        gap = parent
    items[gap * _WIDTH] = time_ms
    items[gap * _WIDTH + 1] = milliseconds
    items[gap * _WIDTH + 2] = sequence

"""The most frequent items by the HeavyKeeper algorithm: rows of (fingerprint, count) buckets and a min-heap.

Counts decay at random. The generator's state is part of the value, so replicas draw the same numbers.
"""

import math
from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.intrinsics import load, store, truncated
from gossamer.base.murmur import murmur32, murmur64

BUCKET_BYTES: Final = 8
SMALL_K: Final = 16  # a heap of this size is searched without a dictionary
_MASK32: Final = 0xFFFFFFFF
_FINGERPRINT_SEED: Final = 1919


def fingerprint_of(item: bytes) -> i64:
    return murmur32(item, _FINGERPRINT_SEED)


@final
@mypyc_attr(acyclic=True)
class TopK:
    def __init__(self, k: int, width: i64, depth: i64, decay: float, data: bytearray) -> None:
        self.width: i64 = width
        self.depth: i64 = depth
        self.decay = decay
        self.data = data
        self.items: list[bytes | None] = [None] * k
        self.counts: list[int] = [0] * k
        self.positions: dict[bytes, int] | None = {} if k > SMALL_K else None
        self.listed = 0  # how many of `items` are not None
        self.item_bytes = 0
        # The generator's state: how many random numbers have been drawn.
        self.draws: i64 = 0

    def position_of(self, item: bytes) -> int:
        """The item's position in the heap; -1 if it is not there."""
        if self.positions is not None:
            return self.positions.get(item, -1)
        for position, other in enumerate(self.items):
            if other is not None and other == item:
                return position
        return -1

    def entries(self) -> list[tuple[bytes, int]]:
        """The items with their counts, in the order of the heap."""
        return [(item, self.counts[at]) for at, item in enumerate(self.items) if item is not None]

    def _offset(self, item: bytes, row: i64) -> i64:
        return (row * self.width + murmur32(item, row) % self.width) * BUCKET_BYTES

    def _trials_until_decay(self, count: i64) -> float:
        """How many increments it takes to decay a count by one. One geometric draw replaces a draw per increment."""
        chance = math.pow(self.decay, float(count))
        if chance < 1e-15:
            return math.inf
        self.draws = (self.draws + 1) & _MASK32
        uniform = (float(murmur64(b"decay", self.draws) >> 16 & _MASK32) + 0.5) / 4294967296.0
        return 1.0 + math.log(uniform) / math.log(1.0 - chance)

    def _contest(self, at: i64, count: i64, amount: i64) -> i64:
        """Decay another item's bucket. If its count reaches 0, returns the rest of the increment; else 0."""
        if self.decay == 1.0:
            spent = min(count, amount)
            count -= spent
            amount -= spent
        while count > 0 and amount > 0:
            trials = self._trials_until_decay(count)
            if trials >= float(amount + 1):
                break
            amount -= truncated(trials)
            count -= 1
        store(self.data, at + 4, 4, count)
        return amount + 1 if count == 0 else 0

    def add(self, item: bytes, amount: i64) -> bytes | None:
        """Count an item. Returns the item that it pushed out of the list, if any."""
        fingerprint = fingerprint_of(item)
        highest: i64 = 0
        for row in range(self.depth):
            at = self._offset(item, row)
            count = load(self.data, at + 4, 4)
            if count == 0 or load(self.data, at, 4) == fingerprint:
                count += min(amount, _MASK32 - count)
            else:
                count = self._contest(at, count, amount)
                if count == 0:
                    continue
            store(self.data, at, 4, fingerprint)
            store(self.data, at + 4, 4, count)
            highest = max(highest, count)
        if highest < self.counts[0]:
            return None
        position = self.position_of(item)
        if position >= 0:
            self._sift_down(position, item, highest)
            return None
        expelled = self.items[0]
        if expelled is None:
            self.listed += 1
        else:
            self.item_bytes -= len(expelled)
            if self.positions is not None:
                del self.positions[expelled]
        self.item_bytes += len(item)
        self._sift_down(0, item, highest)
        return expelled

    def restore(self, position: int, item: bytes | None, count: int) -> None:
        """Fill a position of a new heap."""
        self._set_heap_entry(position, item, count)
        if item is not None:
            self.listed += 1
            self.item_bytes += len(item)

    def _set_heap_entry(self, position: int, item: bytes | None, count: int) -> None:
        self.items[position] = item
        self.counts[position] = count
        if item is not None and self.positions is not None:
            self.positions[item] = position

    def _sift_down(self, start: int, item: bytes, count: int) -> None:
        counts = self.counts
        position = start
        while position * 2 + 1 < len(counts):
            child = position * 2 + 1
            if child + 1 < len(counts) and counts[child + 1] < counts[child]:
                child += 1
            # To expel items in Redis's order, move past an equal count only in the first step.
            if counts[child] > count or (counts[child] == count and position != start):
                break
            self._set_heap_entry(position, self.items[child], counts[child])
            position = child
        self._set_heap_entry(position, item, count)

    def count(self, item: bytes) -> i64:
        fingerprint = fingerprint_of(item)
        highest: i64 = 0
        for row in range(self.depth):
            at = self._offset(item, row)
            if load(self.data, at, 4) == fingerprint:
                highest = max(highest, load(self.data, at + 4, 4))
        return 0 if highest < self.counts[0] and self.position_of(item) >= 0 else highest

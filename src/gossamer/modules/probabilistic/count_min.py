"""A count-min sketch: rows of saturating 32-bit counters."""

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.intrinsics import load, store
from gossamer.base.murmur import murmur32
from gossamer.base.numbers import INT64_MAX

COUNTER_BYTES: Final = 4
SATURATED: Final = 0xFFFFFFFF


@final
@mypyc_attr(acyclic=True)
class CountMinSketch:
    def __init__(self, width: i64, depth: i64, total: int, data: bytearray) -> None:
        self.width: i64 = width
        self.depth: i64 = depth
        self.total = total
        self.data = data

    def _offset(self, item: bytes, row: i64) -> i64:
        return (row * self.width + murmur32(item, row) % self.width) * COUNTER_BYTES

    def count(self, item: bytes) -> i64:
        least: i64 = SATURATED
        for row in range(self.depth):
            at = self._offset(item, row)
            least = min(least, load(self.data, at, COUNTER_BYTES))
        return least

    def increase(self, item: bytes, amount: i64) -> i64:
        least: i64 = SATURATED
        for row in range(self.depth):
            at = self._offset(item, row)
            count = load(self.data, at, COUNTER_BYTES)
            count += min(amount, SATURATED - count)
            store(self.data, at, COUNTER_BYTES, count)
            least = min(least, count)
        self.total = min(self.total + int(amount), INT64_MAX)
        return least

    def merge(self, sources: list[CountMinSketch], weights: list[int]) -> bool:
        """Set the counters to the weighted sum of equally sized sketches. Overflow: False, and no change."""
        total = 0
        for index, source in enumerate(sources):
            total += source.total * weights[index]
        if not 0 <= total <= INT64_MAX:
            return False
        data = bytearray(len(self.data))
        for cell in range(self.width * self.depth):
            count = 0
            for index, source in enumerate(sources):
                count += int(load(source.data, cell * COUNTER_BYTES, COUNTER_BYTES)) * weights[index]
            if not 0 <= count <= SATURATED:
                return False
            store(data, cell * COUNTER_BYTES, COUNTER_BYTES, count)
        self.data = data
        self.total = total
        return True

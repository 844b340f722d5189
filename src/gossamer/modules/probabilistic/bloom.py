"""A scalable Bloom filter: a chain of bitmaps (layers), each larger than the one before, with a lower error rate."""

import math
from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CommandError
from gossamer.base.intrinsics import load, store
from gossamer.base.murmur import MULTIPLIER_64, murmur64, unsigned_remainder, wrapped

NOT_ROUNDED: Final = 1
HASH_64: Final = 4
NONSCALING: Final = 8
MAX_COUNT: Final = 1 << 61

# Keep exactly these 15 digits: the bitmap sizes in the stored format depend on them.
_LN2: Final = 0.693147180559945
_LN2_SQUARED: Final = 0.480453013918201
_BITS: Final = b"\x01\x02\x04\x08\x10\x20\x40\x80"


@final
@mypyc_attr(acyclic=True)
class Layer:
    def __init__(self, capacity: int, error: float, hashes: i64, bits: i64, data: bytearray) -> None:
        self.capacity = capacity
        self.error = error
        self.hashes: i64 = hashes
        self.bits: i64 = bits
        self.data = data
        self.items = 0

    def contains(self, hashed: i64, step: i64) -> bool:
        left: i64 = self.hashes
        while left > 0:
            bit = unsigned_remainder(hashed, self.bits)
            if load(self.data, bit >> 3, 1) >> (bit & 7) & 1 == 0:
                return False
            hashed = wrapped(hashed + step)
            left -= 1
        return True

    def add(self, hashed: i64, step: i64) -> None:
        left: i64 = self.hashes
        while left > 0:
            bit = unsigned_remainder(hashed, self.bits)
            store(self.data, bit >> 3, 1, load(self.data, bit >> 3, 1) | load(_BITS, bit & 7, 1))
            hashed = wrapped(hashed + step)
            left -= 1
        self.items += 1


def bits_per_item(error: float) -> float:
    return -math.log(error) / _LN2_SQUARED


def layer_bytes(capacity: int, error: float) -> int:
    if error <= 0.0 or capacity > MAX_COUNT:
        raise CommandError(b"ERR the filter's error rate or capacity is out of range")
    return max(1, (int(capacity * bits_per_item(error)) + 63) // 64) * 8


def new_layer(capacity: int, error: float, data: bytearray) -> Layer:
    return Layer(capacity, error, math.ceil(_LN2 * bits_per_item(error)), len(data) * 8, data)


PRESENT: Final = 0
ADDED: Final = 1
FULL: Final = -1


@final
@mypyc_attr(acyclic=True)
class BloomFilter:
    def __init__(self, flags: int, expansion: int) -> None:
        self.flags = flags
        self.expansion = expansion
        self.layers: list[Layer] = []
        self.items = 0
        self.data_bytes = 0

    def extend(self, layer: Layer) -> None:
        self.layers.append(layer)
        self.items += layer.items
        self.data_bytes += len(layer.data)

    def _contains(self, hashed: i64, step: i64) -> bool:
        index: i64 = len(self.layers) - 1
        while index >= 0 and not self.layers[index].contains(hashed, step):
            index -= 1
        return index >= 0

    def contains(self, item: bytes) -> bool:
        hashed = murmur64(item, MULTIPLIER_64)
        return self._contains(hashed, murmur64(item, hashed))

    def add(self, item: bytes) -> i64:
        """Add an item. Returns ADDED, PRESENT, or FULL if the item needs another layer."""
        hashed = murmur64(item, MULTIPLIER_64)
        step = murmur64(item, hashed)
        if self._contains(hashed, step):
            return PRESENT
        last = self.layers[-1]
        if last.items >= last.capacity:
            return FULL
        last.add(hashed, step)
        self.items += 1
        return ADDED

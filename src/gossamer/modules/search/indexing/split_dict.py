"""A dictionary that grows without a long pause.

A `dict` copies all its entries each time it grows. This one is split into many once it is large, and they grow one at
a time.
"""

from sys import getsizeof
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.intrinsics import hash_of

SPLIT_AT: Final = 20_000
PARTS: Final = 512


@final
class SplitDict[Item]:
    """Maps bytes to items, in no particular order."""

    def __init__(self) -> None:
        self.parts: list[dict[bytes, Item]] = [{}]
        self.mask: i64 = 0
        self.count: i64 = 0
        self.parts_bytes: i64 = 0  # kept only after the split

    def part_of(self, key: bytes) -> dict[bytes, Item]:
        return self.parts[hash_of(key) >> 20 & self.mask]  # a dict uses the lowest bits itself

    def get(self, key: bytes) -> Item | None:
        return self.part_of(key).get(key)

    def __getitem__(self, key: bytes) -> Item:
        return self.part_of(key)[key]

    def __contains__(self, key: bytes) -> bool:
        return key in self.part_of(key)

    def __len__(self) -> int:
        return self.count

    def add(self, key: bytes, item: Item) -> None:
        """Add a key that is not there yet."""
        part = self.part_of(key)
        self.count += 1
        if self.mask != 0:
            before: i64 = part.__sizeof__()
            part[key] = item
            self.parts_bytes += i64(part.__sizeof__()) - before
            return
        part[key] = item
        if self.count == SPLIT_AT:
            self.split()

    def remove(self, key: bytes) -> None:
        del self.part_of(key)[key]
        self.count -= 1

    def split(self) -> None:
        whole = self.parts[0]
        self.parts = [{} for _ in range(PARTS)]
        self.mask = PARTS - 1
        for key, item in whole.items():
            self.part_of(key)[key] = item
        self.parts_bytes = sum([getsizeof(part) for part in self.parts])

    def items(self) -> list[tuple[bytes, Item]]:
        return [pair for part in self.parts for pair in part.items()]

    def memory_bytes(self) -> i64:
        return self.parts_bytes if self.mask != 0 else i64(getsizeof(self.parts[0]))

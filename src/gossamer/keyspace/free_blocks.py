"""Frees many blocks of the heap without leaving a long pause to the next allocation.

glibc's `free` only merges a block with its free neighbors. The next `malloc` files each of the results in a list that
is ordered by size, which in a fragmented heap of many gigabytes takes up to a millisecond for each large one. So
background work calls `sort_free_blocks` before it reads the clock, and frees neighbors together, to file them once.
"""

from heapq import heappop, heappush
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.intrinsics import heap_copy

REGION_SHIFT: Final = 18  # 256 KiB, which has room for only a few large free blocks
BLOCKS_PER_STEP: Final = 256

# Both bypass glibc's cache of small blocks. Sorting stops at a block of exactly the requested size, such as the one
# that the last request left, so one size would not do.
_FIRST_REQUEST: Final = bytes(1111)
_SECOND_REQUEST: Final = bytes(1177)


def sort_free_blocks() -> None:
    """Have the allocator do now the work that it has put off for the blocks that were freed."""
    heap_copy(_FIRST_REQUEST)
    heap_copy(_SECOND_REQUEST)


@final
class BlocksToFree:
    """References that are dropped in the order of their addresses, a region at a time.

    A region can have any number of references, because millions of objects may share one block. They are kept in short
    lists: a long one would be copied as it grows, into new pages, which can cost 5 ms per megabyte.
    """

    def __init__(self) -> None:
        self.regions: dict[int, list[list[object]]] = {}
        self.order: list[int] = []  # the keys of `regions`, as a heap

    def add(self, address: i64, block: object) -> None:
        region = int(address >> REGION_SHIFT)
        batches = self.regions.get(region)
        if batches is None:
            self.regions[region] = [[block]]
            heappush(self.order, region)
        elif len(batches[-1]) < BLOCKS_PER_STEP:
            batches[-1].append(block)
        else:
            batches.append([block])

    def is_empty(self) -> bool:
        return not self.order

    def free_step(self) -> None:
        """Drop some blocks of the lowest region. There must be one."""
        batches = self.regions[self.order[0]]
        batches.pop()
        if not batches:
            del self.regions[heappop(self.order)]
            if not self.order:
                self.regions = {}  # a dict does not shrink
        sort_free_blocks()

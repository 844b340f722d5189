"""Returns the free pages of glibc's heap to the system in short steps, through glibc's public functions only.

`malloc_trim` does the same in one call, which takes about 100 ms for each gigabyte. A release instead claims the free
blocks with `malloc`, from the largest size down, discards their pages with `madvise`, and frees them again. `malloc`
takes the smallest free block that fits, so a size is exhausted when the block lies outside the heap, or in space that
has been released already.

Commands run between the steps, and must find free space, or the heap would grow with every release. So the large
blocks are freed as soon as all of them have been claimed, and parts of them even before.
"""

import ctypes
import mmap
import sys
from bisect import bisect_right
from collections.abc import Iterator
from typing import Any, Final

from gossamer.base.growth import MAPPED_BYTES
from gossamer.keyspace.free_blocks import sort_free_blocks

M_TRIM_THRESHOLD: Final = -1
M_MMAP_THRESHOLD: Final = -3
MADV_DONTNEED: Final = 4

PIECE_BYTES: Final = 8 << 20  # the largest block that is claimed; malloc maps a larger one by itself
LARGE_BYTES: Final = 256 << 10
STEP_BYTES: Final = 1 << 20  # a step ends after this many bytes, or BLOCKS_PER_STEP blocks
BLOCKS_PER_STEP: Final = 8
GROUPED_PER_STEP: Final = 1024
LINK_BYTES: Final = 32  # glibc writes this much to the start of a free block
PROBE_BYTES: Final = 2000  # a request that bypasses glibc's cache of small blocks


class MallocStatistics(ctypes.Structure):
    """`struct mallinfo`: ten integers, which wrap around."""

    _fields_ = (("before", ctypes.c_int * 7), ("used_bytes", ctypes.c_int), ("after", ctypes.c_int * 2))


def c_functions() -> Any:
    library = ctypes.PyDLL(None)
    address, size = ctypes.c_size_t, ctypes.c_size_t
    for function, result, arguments in (
        (library.malloc, address, [size]),
        (library.realloc, address, [address, size]),
        (library.free, None, [address]),
        (library.sbrk, address, [ctypes.c_ssize_t]),
        (library.madvise, ctypes.c_int, [address, size, ctypes.c_int]),
        (library.mallopt, ctypes.c_int, [ctypes.c_int, ctypes.c_int]),
    ):
        function.restype, function.argtypes = result, arguments
    return library


def next_size(size: int) -> int:
    """The sizes are close together, because the rest of a block beyond the claimed size may stay resident."""
    return size - max(512, size // 64)


class Heap:
    """The heap of the main thread. Call start(), then step() until it returns False."""

    def __init__(self, library: Any, first_address: int) -> None:
        self.library = library
        self.first_address = first_address
        self.page_bytes = mmap.PAGESIZE
        self.steps: Iterator[None] = iter(())
        self.held: list[int] = []  # addresses of the claimed blocks
        self.pieces: dict[int, list[int]] = {}  # those taken from `held`, by the piece of the heap
        self.large: list[tuple[int, int]] = []  # start and end of each large block of this release
        self.released: list[tuple[int, int]] = []  # the same, sorted, once they are free again
        self.lent = 0  # how many of the large blocks have been halved
        self.left_bytes = 0  # a release claims at most the heap's size, however much is freed meanwhile

    def start(self) -> None:
        self.steps = self.release()

    def step(self) -> bool:
        """Do at most about a millisecond of work; False when the release is finished."""
        for _ in self.steps:
            return True
        return False

    def lend(self) -> None:
        """Call before commands run: frees half of a large block for them."""
        if self.lent < len(self.large):
            start, end = self.large[self.lent]
            self.held[self.lent] = self.library.realloc(start, (end - start) // 2)
            self.lent += 1
            self.left_bytes += (end - start) // 2  # that half may be claimed again

    def release(self) -> Iterator[None]:
        self.left_bytes = self.library.sbrk(0) - self.first_address
        yield from self.claim_sizes(PIECE_BYTES, LARGE_BYTES)
        large, self.large, self.lent = self.large, [], 0
        for number, (start, end) in enumerate(large):
            if end - start == PIECE_BYTES:
                # A few bytes stay allocated for good, so that no free block is much larger than a piece. A huge list
                # then gets a mapping of its own, which grows without being copied.
                self.library.realloc(self.held[number], 1)
                self.held[number] = 0
                yield
        yield from self.free_held()
        self.released = sorted(large)
        yield from self.claim_sizes(LARGE_BYTES - 1, self.page_bytes)
        yield from self.free_held()
        self.released = []

    def claim_sizes(self, size: int, smallest: int) -> Iterator[None]:
        while size >= smallest:
            first = len(self.held)
            has_more = self.claim(size)
            for start in self.held[first:]:
                yield from self.discard_block(start, size)
            if size < LARGE_BYTES:
                self.group_held()  # there can be millions, and a long list is copied as it grows
            if not has_more:
                size = next_size(size)
            yield

    def discard_block(self, start: int, size: int) -> Iterator[None]:
        at, end = start + LINK_BYTES, start + size
        while end - at > STEP_BYTES:
            stop = at + STEP_BYTES - at % self.page_bytes
            self.discard(at, stop)
            at = stop
            yield
        self.discard(at, end)
        if size >= LARGE_BYTES:
            self.large.append((start, end))  # only now may lend() free a part of it

    def claim(self, size: int) -> bool:
        """Claim a few free blocks of this size; False if there are no more."""
        library = self.library
        heap_end = library.sbrk(0)
        library.mallopt(M_MMAP_THRESHOLD, 0)  # if no block fits, malloc must not extend the heap
        try:
            for _ in range(min(BLOCKS_PER_STEP, STEP_BYTES // size + 1)):
                start = library.malloc(size)
                is_in_heap = self.first_address <= start <= heap_end - size
                if not is_in_heap or size > self.left_bytes or self.is_released(start):
                    library.free(start)
                    return False
                self.held.append(start)
                self.left_bytes -= size
            return True
        finally:
            library.mallopt(M_MMAP_THRESHOLD, PIECE_BYTES)

    def is_released(self, address: int) -> bool:
        after = bisect_right(self.released, (address, sys.maxsize))
        return after > 0 and address < self.released[after - 1][1]

    def group_held(self) -> None:
        for start in self.held[-GROUPED_PER_STEP:]:
            self.pieces.setdefault(start // PIECE_BYTES, []).append(start)
        del self.held[-GROUPED_PER_STEP:]

    def free_held(self) -> Iterator[None]:
        """In the order of their addresses (free_blocks.py), because their neighbors may have been freed meanwhile."""
        while self.held:
            self.group_held()
            yield
        for piece in sorted(self.pieces):
            starts = sorted(self.pieces.pop(piece))
            for first in range(0, len(starts), BLOCKS_PER_STEP):
                for start in starts[first : first + BLOCKS_PER_STEP]:
                    self.library.free(start)
                sort_free_blocks()
                yield

    def discard(self, start: int, end: int) -> None:
        """Give the system the whole pages of a range. They read as zeros afterwards."""
        start = -(-start // self.page_bytes) * self.page_bytes
        end -= end % self.page_bytes
        if start < end:
            self.library.madvise(start, end - start, MADV_DONTNEED)  # fails only for locked pages, which stay

    def discard_content(self, buffer: Any, start: int, end: int) -> None:
        """Discard a range of bytes, or of another contiguous buffer, that nothing will read again."""
        if isinstance(buffer, bytes):
            address = ctypes.cast(ctypes.c_char_p(buffer), ctypes.c_void_p).value or 0
        else:
            address = ctypes.addressof(ctypes.c_char.from_buffer(buffer))
        self.discard(address + start, address + end)

    def reserve(self, vector: int, first: int, used_bytes: int, wanted_bytes: int) -> None:
        """Give a vector of faiss room for `wanted_bytes`, by remapping it. Left to itself, it would copy all it holds.

        `vector` is the address of a flag, followed by the start, end and limit of a `std::vector`, whose elements are
        `used_bytes` at `first`. If the layout is different, nothing happens.
        """
        words = (ctypes.c_size_t * 4).from_address(vector)
        if (
            words[1] != first
            or words[2] != first + used_bytes
            or not words[2] <= words[3] < first + wanted_bytes
        ):
            return
        room = wanted_bytes * 2
        moved = self.library.realloc(first, max(room, MAPPED_BYTES))
        if moved:
            moved = self.library.realloc(moved, room) or moved
            words[1], words[2], words[3] = moved, moved + used_bytes, moved + room


def take_over_heap() -> Heap | None:
    """Stop `free` from shrinking the heap, which it does by gigabytes at once. None without glibc's usual heap."""
    if sys.platform != "linux":
        return None
    try:
        library = c_functions()
        library.gnu_get_libc_version()
        # glibc's own function, even if a preloaded allocator has one of that name.
        statistics = ctypes.PyDLL("libc.so.6").mallinfo
        statistics.restype = MallocStatistics
        with open("/proc/self/maps", "rb") as file:
            starts = [int(line.partition(b"-")[0], 16) for line in file if line.endswith(b" [heap]\n")]
    except OSError, AttributeError:
        return None
    before = statistics().used_bytes
    probe = library.malloc(PROBE_BYTES)
    is_glibc = statistics().used_bytes != before  # the address does not tell: tcmalloc uses the same heap
    library.free(probe)
    if not is_glibc or not starts or not starts[0] <= probe < library.sbrk(0):
        return None
    library.mallopt(M_TRIM_THRESHOLD, -1)
    library.mallopt(M_MMAP_THRESHOLD, PIECE_BYTES)
    return Heap(library, starts[0])

"""Returns freed memory to the operating system.

glibc keeps freed blocks until `malloc_trim` is called; the allocators of musl and macOS return them by themselves.
"""

import gc
import sys
from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.engine.memory import MemoryAccount

WORTHWHILE_BYTES: Final = 2 << 20
PAUSE_FACTOR: Final = 50  # trimming takes at most this fraction of the server's time
PAUSE_MAX_US: Final = 5_000_000


def find_trim() -> Callable[[int], object]:
    """`malloc_trim`, or a function that does nothing."""
    if sys.platform == "linux":
        try:
            import ctypes

            trim = ctypes.CDLL(None).malloc_trim
            trim.argtypes = [ctypes.c_size_t]
            return trim
        except (ImportError, OSError, AttributeError):
            pass  # another C library
    return abs


def empty_free_lists() -> None:
    """Free the lists and floats that CPython keeps for reuse: each can hold an arena of 1 MiB back."""
    gc.freeze()  # so that the collection walks nothing
    gc.collect()


@final
class Allocator:
    """Trims the heap after `used_memory` has fallen, and on MEMORY PURGE."""

    def __init__(self, memory: MemoryAccount) -> None:
        self.memory: MemoryAccount = memory
        self.trim: Callable[[int], object] | None = None
        self.highest_bytes: i64 = 0  # of `used_memory`, since everything freed was last returned
        self.next_us: i64 = 0
        self.owns_process: bool = False  # an embedded server leaves the garbage collector alone

    def on_cron(self, now_ms: i64) -> None:
        used: i64 = self.memory.used_bytes()
        if used > self.highest_bytes:
            self.highest_bytes = used
        if self.highest_bytes - used > WORTHWHILE_BYTES + used // 32 and now_ms * 1000 >= self.next_us:
            self.return_pages()

    def purge(self) -> None:
        """Free what waits to be freed, and return it now."""
        while self.memory.engine.state.lazyfree.free_step():
            pass
        self.return_pages()

    def return_pages(self) -> None:
        engine = self.memory.engine
        if self.trim is None:
            self.trim = find_trim()
        started_us: i64 = engine.clock.now_us()
        if self.owns_process:
            empty_free_lists()
        self.trim(0)
        now_us: i64 = engine.clock.now_us()
        if engine.state.lazyfree.pending() == 0:
            self.highest_bytes = self.memory.used_bytes()
            self.next_us = now_us + min(PAUSE_FACTOR * (now_us - started_us), i64(PAUSE_MAX_US))

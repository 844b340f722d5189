"""Returns freed memory to the operating system.

glibc keeps freed blocks until `malloc_trim` is called; the allocators of musl and macOS return them by themselves.
"""

import gc
import sys
from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.engine.memory import MemoryAccount
from gossamer.server.process.system import resident_bytes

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
    """Trims the heap when `used_memory` has fallen or resident memory has outgrown it, and on MEMORY PURGE."""

    def __init__(self, memory: MemoryAccount) -> None:
        self.memory: MemoryAccount = memory
        self.trim: Callable[[int], object] | None = None
        self.highest_bytes: i64 = 0  # of `used_memory`, since everything freed was last returned
        self.next_us: i64 = 0
        self.least_excess: i64 = -1  # of resident memory over `used_memory`, since then
        self.checked_second: i64 = 0
        self.owns_process: bool = False  # an embedded server leaves the garbage collector alone

    def on_cron(self, now_ms: i64) -> None:
        used: i64 = self.memory.used_bytes()
        if used > self.highest_bytes:
            self.highest_bytes = used
        if now_ms * 1000 < self.next_us:
            return
        if self.highest_bytes - used > WORTHWHILE_BYTES + used // 32 or self.has_outgrown(used, now_ms):
            self.return_pages()

    def has_outgrown(self, used: i64, now_ms: i64) -> bool:
        """Values that grow leave their old pages free, though `used_memory` never falls. Checked once a second."""
        if not self.owns_process or now_ms // 1000 == self.checked_second:
            return False
        self.checked_second = now_ms // 1000
        excess: i64 = max(i64(resident_bytes()) - used, i64(0))
        if self.least_excess < 0 or excess < self.least_excess:
            self.least_excess = excess
        return excess - self.least_excess > WORTHWHILE_BYTES + used // 16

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
        self.least_excess = max(i64(resident_bytes()) - self.memory.used_bytes(), i64(0))
        now_us: i64 = engine.clock.now_us()
        if engine.state.lazyfree.pending() == 0:
            self.highest_bytes = self.memory.used_bytes()
            self.next_us = now_us + min(PAUSE_FACTOR * (now_us - started_us), i64(PAUSE_MAX_US))

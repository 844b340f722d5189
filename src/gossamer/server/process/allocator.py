"""Returns freed memory to the operating system, and decides when the heap is defragmented.

glibc keeps freed blocks until it is told otherwise; the allocators of musl and macOS return them by themselves.
A server with a process of its own releases them in slices (heap.py). In another program's process, or with
`heap-management no`, it calls `malloc_trim`.
"""

import gc
import sys
from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.config.settings import Settings
from gossamer.engine.memory import MemoryAccount
from gossamer.keyspace.defrag import Defragmenter
from gossamer.server.process.heap import Heap, take_over_heap
from gossamer.system.resources import resident_bytes

WORTHWHILE_BYTES: Final = 2 << 20
PAUSE_FACTOR: Final = 50  # trimming takes at most 1/50 of the server's time
PAUSE_MAX_US: Final = 5_000_000
SLICE_MAX_US: Final = 3000  # longest defragmentation slice
RELEASE_SLICE_US: Final = 1000  # FULL_FACTOR times as long in a full server
IDLE_MS: Final = 100  # between checks of resident memory
EVICTING_CHECK_US: Final = 2000  # between those checks while keys are being evicted
EVICTING_US: Final = 1_000_000  # the server counts as full for this long after an eviction
FULL_FACTOR: Final = 3  # a full server defragments this many times faster
FULL_MOVED_SHARE: Final = (
    20  # a full server moves only 1/20 of its data per pass, as moving needs a second copy
)
FULL_ATTEMPTS: Final = 4  # passes without gain before a full server stops: concurrent writes can hide a gain

# What follows when free pages have been returned.
THEN_NOTHING: Final = 0
THEN_CONSIDER_PASS: Final = 1
THEN_END_PASS: Final = 2


def is_pass_useful(gain: i64, used: i64) -> bool:
    return gain > WORTHWHILE_BYTES + used // 32


def find_trim() -> Callable[[int], object]:
    """`malloc_trim`, or a function that does nothing."""
    if sys.platform == "linux":
        try:
            import ctypes

            trim = ctypes.CDLL(None).malloc_trim
            trim.argtypes = [ctypes.c_size_t]
            return trim
        except ImportError, OSError, AttributeError:
            pass  # another C library
    return abs


def empty_free_lists() -> None:
    """Clear CPython's free lists of lists and floats: each object can pin a 1 MiB arena."""
    gc.freeze()  # so that the collection walks nothing
    gc.collect()


@final
class Allocator:
    """Trims the heap when `used_memory` has fallen or resident memory has outgrown it, and on MEMORY PURGE.

    The excess is resident memory minus `used_memory`. If trimming does not reduce it, defragmentation follows: a pass
    over the data set (keyspace/defrag.py), which runs in short slices.
    """

    def __init__(self, memory: MemoryAccount, settings: Settings) -> None:
        self.memory: MemoryAccount = memory
        self.settings: Settings = settings
        self.trim: Callable[[int], object] | None = None
        self.heap: Heap | None = None
        self.is_releasing: bool = False
        self.after_release: i64 = THEN_NOTHING
        self.is_complete: bool = False  # whether lazy freeing had finished when the release began
        self.release_us: i64 = 0  # duration of the running release
        self.highest_bytes: i64 = 0  # peak `used_memory` since the last trim
        self.next_us: i64 = 0
        self.owns_process: bool = False  # if False, the process's garbage collector is left alone
        self.defragmenter: Defragmenter = Defragmenter(memory.engine.keyspace)
        self.min_excess: i64 = 0  # lowest excess since the last pass that gained little
        self.trimmed_excess: i64 = 0  # excess after the last trim
        self.next_attempt_us: i64 = 0  # next attempt to reduce the excess, unless evicting
        self.pass_excess: i64 = 0  # excess when the running pass began
        self.pass_used: i64 = 0  # `used_memory` when the pass began; 0 once usage has fallen by a quarter
        self.pass_us: i64 = 0  # duration of the running pass
        self.pass_freed: i64 = 0  # the count of lazily freed objects when the pass began
        self.low_gain_passes: i64 = 0  # consecutive passes that gained little
        self.slice_ended_us: i64 = 0
        self.checked_us: i64 = 0  # when watch() last ended
        self.seen_evictions: i64 = 0
        self.evicted_us: i64 = -EVICTING_US  # when an eviction was last seen

    def own_process(self, add_timer: Callable[[i64, Callable[[], int]], None]) -> None:
        """The server has the process to itself: start monitoring resident memory."""
        self.owns_process = True
        self.heap = take_over_heap() if self.settings.heap_management else None
        if self.heap is not None:
            state = self.memory.engine.state
            state.lazyfree.garbage.discard = self.heap.discard_content
            state.reserve_vector = self.heap.reserve
        self.min_excess = self.excess()
        add_timer(IDLE_MS, self.watch)

    def excess(self) -> i64:
        compressor = self.memory.engine.state.compressor
        cached: i64 = i64(0) if compressor is None else compressor.cache.used_bytes
        return i64(resident_bytes()) - self.memory.used_bytes() - cached

    def on_cron(self, now_ms: i64) -> None:
        used: i64 = self.memory.used_bytes()
        if used > self.highest_bytes:
            self.highest_bytes = used
        if self.is_releasing or now_ms * 1000 < self.next_us:
            return
        if is_pass_useful(self.highest_bytes - used, used):
            self.return_pages(THEN_NOTHING)

    def after_evictions(self) -> None:
        """Check resident memory sooner after evictions: it grows fast if new values do not fit the freed holes."""
        engine = self.memory.engine
        if self.owns_process and engine.state.evicted_keys != self.seen_evictions:
            if engine.loop_state.now_us >= self.checked_us + EVICTING_CHECK_US:
                self.watch()

    def watch(self) -> int:
        """Check resident memory and reduce the excess; returns the ms until the next run.

        Does nothing while a child runs, because claiming or moving blocks would copy shared pages.
        """
        engine = self.memory.engine
        if engine.state.has_child or engine.debug.cron_paused:
            return IDLE_MS
        self.reduce_excess(engine.clock.now_us())
        self.checked_us = engine.clock.now_us()
        return 1 if self.is_releasing or engine.state.defrag_share > 0 else IDLE_MS

    def is_full(self) -> bool:
        return self.memory.engine.clock.now_us() < self.evicted_us + EVICTING_US

    def reduce_excess(self, now_us: i64) -> None:
        engine = self.memory.engine
        state = engine.state
        if state.evicted_keys != self.seen_evictions:
            self.seen_evictions = state.evicted_keys
            self.evicted_us = now_us
        if self.is_releasing:
            self.release()
            return
        is_full: bool = self.is_full()
        used: i64 = self.memory.used_bytes()
        excess = self.excess()
        if state.defrag_share > 0:
            if is_full and is_pass_useful(excess - self.trimmed_excess, used):
                self.return_pages(THEN_NOTHING)
            if not self.is_releasing:  # which holds the holes that a pass fills
                self.defragment(now_us, is_full)
            return
        self.min_excess = min(self.min_excess, excess)
        if used < self.pass_used * 3 // 4:  # the last pass's result is obsolete
            self.pass_used = self.next_attempt_us = 0
        if is_pass_useful(excess - self.min_excess, used) and (is_full or now_us >= self.next_attempt_us):
            self.return_pages(THEN_CONSIDER_PASS)

    def consider_pass(self) -> None:
        """Start to defragment if returning pages has left much of the excess."""
        used: i64 = self.memory.used_bytes()
        self.next_attempt_us = max(self.next_us, self.slice_ended_us + 1_000_000)
        if is_pass_useful(2 * (self.trimmed_excess - self.min_excess), used):
            is_full: bool = self.is_full()
            span: i64 = self.memory.peak_bytes + self.trimmed_excess
            self.defragmenter.start(span, used // FULL_MOVED_SHARE if is_full else span)
            self.pass_excess = self.trimmed_excess
            self.pass_used = used
            self.pass_freed = self.memory.engine.state.lazyfree.freed_objects
            self.pass_us = 0
            self.defragment(self.slice_ended_us, is_full)

    def defragment(self, started_us: i64, is_full: bool) -> None:
        """Run one defragmentation slice, proportional to the time since the last."""
        clock = self.memory.engine.clock
        state = self.memory.engine.state
        share: i64 = min(self.settings.active_defrag_cycle_max * (FULL_FACTOR if is_full else 1), 99)
        slice_us: i64 = min((started_us - self.slice_ended_us) * share // (100 - share), i64(SLICE_MAX_US))
        more = self.defragmenter.step()
        while more and clock.now_us() < started_us + slice_us:
            more = self.defragmenter.step()
        self.slice_ended_us = clock.now_us()
        self.pass_us += self.slice_ended_us - started_us
        state.defrag_us += self.slice_ended_us - started_us
        state.defrag_share = share
        if not more:
            self.return_pages(THEN_END_PASS)

    def end_pass(self, is_full: bool) -> None:
        """Finish a pass. Another follows if this one gained much or the data shrank; otherwise the excess is
        accepted."""
        self.memory.engine.state.defrag_share = 0
        self.pass_us += self.release_us
        self.next_attempt_us = self.slice_ended_us
        used: i64 = self.memory.used_bytes()
        if is_pass_useful(4 * max(self.pass_excess - self.trimmed_excess, self.pass_used - used), used):
            self.low_gain_passes = 0
            return
        self.low_gain_passes += 1
        if not is_full or self.low_gain_passes >= FULL_ATTEMPTS:
            self.low_gain_passes = 0
            if is_full:
                self.min_excess = self.trimmed_excess
            elif not self.overlaps_lazy_free():
                self.min_excess = min(self.trimmed_excess, self.pass_excess)
            self.next_attempt_us += PAUSE_FACTOR * self.pass_us

    def overlaps_lazy_free(self) -> bool:
        """Whether the excess after a pass may include deleted data, which can be returned later."""
        lazyfree = self.memory.engine.state.lazyfree
        return not self.is_complete or lazyfree.pending() > 0 or lazyfree.freed_objects != self.pass_freed

    def purge(self) -> None:
        """Complete all lazy freeing, and return free memory to the system now."""
        while self.memory.engine.state.lazyfree.free_step():
            pass
        heap = self.heap
        while heap is not None and heap.step():
            pass
        self.begin_return(self.after_release if self.is_releasing else i64(THEN_NOTHING))
        self.trim_at_once()

    def return_pages(self, then: i64) -> None:
        self.begin_return(then)
        heap = self.heap
        if heap is None:
            self.trim_at_once()
            return
        heap.start()
        self.is_releasing = True
        if not self.memory.engine.state.has_child:
            self.release()

    def begin_return(self, then: i64) -> None:
        self.after_release = then
        self.release_us = 0
        if self.owns_process:
            empty_free_lists()
        self.is_complete = self.memory.engine.state.lazyfree.pending() == 0
        if self.is_complete:
            self.highest_bytes = self.memory.used_bytes()

    def trim_at_once(self) -> None:
        clock = self.memory.engine.clock
        if self.trim is None:
            self.trim = find_trim()
        started_us: i64 = clock.now_us()
        self.trim(0)
        self.release_us = clock.now_us() - started_us
        self.end_return()

    def release(self) -> None:
        """Run one slice of a release."""
        heap = self.heap
        assert heap is not None
        clock = self.memory.engine.clock
        started_us: i64 = clock.now_us()
        until_us: i64 = started_us + RELEASE_SLICE_US * (FULL_FACTOR if self.is_full() else 1)
        more = heap.step()
        while more and clock.now_us() < until_us:
            more = heap.step()
        self.release_us += clock.now_us() - started_us
        if more:
            heap.lend()
        else:
            self.end_return()

    def end_return(self) -> None:
        engine = self.memory.engine
        self.is_releasing = False
        self.trimmed_excess = self.excess()
        self.slice_ended_us = engine.clock.now_us()
        if self.is_complete:
            self.next_us = self.slice_ended_us + min(PAUSE_FACTOR * self.release_us, i64(PAUSE_MAX_US))
        if self.after_release == THEN_CONSIDER_PASS:
            self.consider_pass()
        elif self.after_release == THEN_END_PASS:
            self.end_pass(self.is_full())

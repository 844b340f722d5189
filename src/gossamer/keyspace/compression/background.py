"""Applies `value-compression` and `list-compress-depth`, and does the work that commands leave for later.

That work is the waiting values (waiting.py) and the passes (passes.py). It runs in short slices, and before a write for
which memory is short. None of it changes what a command can observe, so no listener or snapshot hears of it.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.clock import Clock
from gossamer.base.codec import Codec
from gossamer.base.processes import Background
from gossamer.datatypes.packed_table import NEVER
from gossamer.keyspace.compression.compressor import MIN_BYTES, Compressor
from gossamer.keyspace.compression.dictionaries import Dictionaries, zstd_library
from gossamer.keyspace.compression.passes import Pass
from gossamer.keyspace.compression.waiting import WAITING_MAX_BYTES
from gossamer.keyspace.keyspace import Keyspace

SLICE_US: Final = 500
SLICE_MAX_US: Final = 4000
PAUSE_FACTOR: Final = 5  # after a pass, the next waits this many times as long as its steps took
TOLERATED_SHARE: Final = 32  # memory may exceed `maxmemory` by 1/32 while compression is still freeing some
CACHE_MIN_BYTES: Final = 4 << 20
CACHE_SHARE: Final = 32  # of the used memory
EMPTY_MAX_MS: Final = 10_000  # then an empty server drops its dictionary


@final
class Compression:
    """The background work of one server. It exists once either directive has been switched on."""

    def __init__(self, keyspace: Keyspace, builtin: Codec, background: Background | None) -> None:
        self.keyspace: Keyspace = keyspace
        self.compressor: Compressor = Compressor(builtin, background)
        self.current_pass: Pass = Pass(keyspace, self.compressor)
        self.pass_us: i64 = 0
        self.next_pass_us: i64 = 0
        self.slice_ended_us: i64 = 0
        self.resting_until_us: i64 = 0  # make_room() has used up a slice, and lets commands run until then
        self.limit_bytes: i64 = 0  # `maxmemory`, as make_room() last saw it
        self.ceiling_bytes: i64 = NEVER  # what it tolerates
        self.empty_ms: i64 = 0
        self.db_index: i64 = 0  # where the search for waiting keys continues
        keyspace.state.compressor = self.compressor
        keyspace.state.limits.compressor = self.compressor

    def configure(self, is_on: bool, list_depth: i64) -> None:
        """Apply the directives. Raises ConfigError, with no change, if the library is missing."""
        compressor = self.compressor
        if is_on and compressor.dictionaries is None:
            compressor.dictionaries = Dictionaries(zstd_library())
        if is_on != compressor.is_on:
            compressor.is_on = is_on
            compressor.start_over()
        compressor.depth = max(list_depth, i64(1)) if is_on else list_depth
        compressor.includes_ends = is_on and list_depth == 0
        if compressor.dictionaries is not None:
            compressor.dictionaries.is_eager = compressor.is_eager
        smallest: i64 = i64(1) if compressor.is_eager else i64(MIN_BYTES)
        self.keyspace.state.compressed_min_bytes = smallest if is_on else NEVER
        self.measure(self.keyspace.used_bytes())
        self.current_pass.is_running = False
        compressor.wants_pass = True
        self.next_pass_us = 0
        self.ceiling_bytes = NEVER

    def is_converting(self) -> bool:
        return self.current_pass.is_running or self.compressor.wants_pass or self.compressor.is_training()

    # -- between commands ---------------------------------------------------------------------------------

    def measure(self, used_bytes: i64) -> None:
        """Divide the free memory. Expansion stops at 3/4 of `maxmemory`, which leaves room for writes."""
        limit: i64 = self.keyspace.state.limits.maxmemory_bytes
        waiting = self.compressor.waiting
        waiting.measure(limit, used_bytes)
        if self.compressor.dictionaries is not None:
            self.compressor.dictionaries.data_bytes = used_bytes
        cache = self.compressor.cache
        cache.limit_bytes = min(waiting.reserved_bytes, i64(CACHE_MIN_BYTES)) + used_bytes // CACHE_SHARE
        cache.large_limit_bytes = max(cache.limit_bytes, min(waiting.room_bytes, i64(WAITING_MAX_BYTES)))
        self.current_pass.room_bytes = limit - limit // 4 - used_bytes if limit > 0 else NEVER // 2

    def tick(self, now_us: i64, used_bytes: i64, is_loading: bool) -> bool:
        """The periodic work. Returns whether run_slice() may have something to do."""
        compressor = self.compressor
        waiting = compressor.waiting
        elapsed_ms: i64 = now_us // 1000 - waiting.now_ms if waiting.now_ms != 0 else i64(0)
        waiting.now_ms = now_us // 1000
        self.measure(used_bytes)
        compressor.cache.age(elapsed_ms)
        compressor.end_trial()
        self.empty_ms = self.empty_ms + elapsed_ms if self.keyspace.size() == 0 and not is_loading else i64(0)
        if self.empty_ms > EMPTY_MAX_MS:
            self.empty_ms = 0
            compressor.start_over()
        if compressor.dictionaries is not None:
            compressor.dictionaries.free_unused()
        current = self.current_pass
        has_room: bool = current.room_bytes > self.keyspace.state.limits.maxmemory_bytes // 8
        if current.lacked_room and has_room and not current.is_running:
            compressor.wants_pass = True
        if is_loading:
            self.next_pass_us = 0
            self.ceiling_bytes = NEVER
        elif now_us >= self.next_pass_us:
            self.start_wanted_pass()
        return waiting.ordinary_bytes + waiting.busy_bytes > 0 or current.is_running

    def is_urgent(self) -> bool:
        """Whether the next slice should not wait for its timer. Replicated and replayed writes skip make_room()."""
        return self.has_spare_waiting(False)

    def start_wanted_pass(self) -> None:
        if self.compressor.wants_pass and not self.current_pass.is_running:
            self.current_pass.start()
            self.pass_us = 0

    def run_slice(self, clock: Clock, used_bytes: i64) -> bool:
        """Work for half as long as the time since the last slice. Returns whether more can be done now.

        A pass pauses while a child runs, because it would copy every page that they share.
        """
        waiting = self.compressor.waiting
        started_us: i64 = clock.now_us()
        share_us: i64 = (started_us - self.slice_ended_us) // 2 if self.slice_ended_us != 0 else i64(0)
        until_us: i64 = started_us + min(max(share_us, i64(SLICE_US)), i64(SLICE_MAX_US))
        self.measure(used_bytes)
        now_us: i64 = started_us
        has_more: bool = True
        while has_more and now_us < until_us:
            ordinary_ms: i64 = NEVER if waiting.has_too_many() else waiting.now_ms
            has_more = (
                self.end_wait(ordinary_ms, NEVER if waiting.has_too_many_busy() else waiting.now_ms) >= 0
            )
            now_us = clock.now_us()
        if self.current_pass.is_running and not self.keyspace.state.has_child:
            self.continue_pass(clock, max(until_us, now_us + SLICE_US // 4), NEVER)
            has_more = has_more or self.current_pass.is_running
        self.slice_ended_us = clock.now_us() if has_more else i64(0)
        return has_more

    def continue_pass(self, clock: Clock, until_us: i64, wanted_bytes: i64) -> i64:
        """Run steps until that time, or until they have freed that much. Returns what they have freed."""
        started_us: i64 = clock.now_us()
        now_us: i64 = started_us
        freed: i64 = 0
        while self.current_pass.is_running and now_us < until_us and freed < wanted_bytes:
            freed += self.current_pass.step()
            now_us = clock.now_us()
        self.pass_us += now_us - started_us
        self.next_pass_us = now_us + PAUSE_FACTOR * self.pass_us
        return freed

    def end_wait(self, ordinary_before_ms: i64, busy_before_ms: i64) -> i64:
        """Compress a waiting value that is due before these times. Returns the freed bytes, or -1 if there is none."""
        databases = self.keyspace.databases
        waiting = self.compressor.waiting
        state = self.keyspace.state
        for _ in range(i64(len(databases))):
            database = databases[self.db_index]
            key = waiting.take(database.compressed.waiting, ordinary_before_ms, busy_before_ms)
            if key is None:
                self.db_index = (self.db_index + 1) % i64(len(databases))
                continue
            before: i64 = database.used_bytes()
            table = database.table_of(key)
            if table.find(key) and not 0 < table.at_expire < state.now_ms:
                database.compress_found(key)
            return max(before - database.used_bytes(), i64(0))
        return -1

    # -- when memory is short -----------------------------------------------------------------------------

    def make_room(self, used_bytes: i64, clock: Clock, is_last_resort: bool) -> i64:
        """Compress before keys are evicted or, as the last resort, before a write is refused.

        Returns the size that is then to be compared with `maxmemory`. While work remains, an excess is tolerated: 1/32
        of `maxmemory` above the lowest size since the last load or change of a setting.
        """
        compressor = self.compressor
        waiting = compressor.waiting
        limit: i64 = self.keyspace.state.limits.maxmemory_bytes
        waiting.measure(limit, used_bytes)
        if compressor.depth == 0:
            return used_bytes
        compressor.end_trial()
        self.start_wanted_pass()
        if limit != self.limit_bytes:
            self.limit_bytes = limit
            self.ceiling_bytes = NEVER
        self.ceiling_bytes = min(self.ceiling_bytes, max(used_bytes, limit) + limit // TOLERATED_SHARE)
        if not self.can_free(is_last_resort):
            return used_bytes
        if used_bytes > self.ceiling_bytes and compressor.is_training():
            compressor.await_training()
            self.start_wanted_pass()
        now_us: i64 = clock.now_us()
        until_us: i64 = now_us + SLICE_US if now_us >= self.resting_until_us else now_us
        while used_bytes > limit and (now_us < until_us or used_bytes > self.ceiling_bytes):
            if not self.has_spare_waiting(is_last_resort):
                break
            freed: i64 = self.end_wait(
                NEVER if is_last_resort or waiting.has_too_many() else i64(0),
                NEVER if is_last_resort or waiting.has_too_many_busy() else i64(0),
            )
            if freed < 0:  # they are in a data set that is still loading
                break
            used_bytes -= freed
            now_us = clock.now_us()
        if used_bytes > limit and now_us < until_us and self.current_pass.is_running:
            self.current_pass.room_bytes = 0
            used_bytes -= self.continue_pass(clock, until_us, used_bytes - limit)
            now_us = clock.now_us()
        if used_bytes <= limit or not self.can_free(is_last_resort):
            return used_bytes
        if now_us >= until_us > self.resting_until_us:
            self.resting_until_us = now_us + SLICE_US
        return max(used_bytes - (self.ceiling_bytes - limit), limit)

    def has_spare_waiting(self, is_last_resort: bool) -> bool:
        waiting = self.compressor.waiting
        if not self.compressor.is_on:
            return False
        if is_last_resort:
            return waiting.ordinary_bytes + waiting.busy_bytes > 0
        return waiting.has_too_many() or waiting.has_too_many_busy()

    def can_free(self, is_last_resort: bool) -> bool:
        return self.has_spare_waiting(is_last_resort) or self.is_converting()

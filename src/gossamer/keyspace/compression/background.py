"""Applies `value-compression` and `list-compress-depth`, and does the work that commands leave for later.

That work is the waiting values (waiting.py) and the conversion: a trial for a new dictionary (dictionaries.py), and a
pass (passes.py). It runs in short slices, and before a write or a step of loading for which memory is short. None of it
changes what a command can observe, so no listener or snapshot hears of it.

A trial follows a load, and a change of a fixed share of the data, so the cost of trials is proportional to the writes.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.clock import Clock
from gossamer.base.codec import Codec
from gossamer.base.rng import Random64
from gossamer.datatypes.packed_table import NEVER
from gossamer.keyspace.compression.compressor import MIN_BYTES, Compressor
from gossamer.keyspace.compression.dictionaries import DICTIONARY_BYTES, GAIN_SHARE
from gossamer.keyspace.compression.passes import Pass
from gossamer.keyspace.compression.sampling import SAMPLE_MAX_BYTES, Sampler
from gossamer.keyspace.compression.waiting import RESERVED_SHARE, WAITING_MAX_BYTES
from gossamer.keyspace.keyspace import Keyspace

SLICE_US: Final = 500
SLICE_MAX_US: Final = 4000
HURRIED_MAX_BYTES: Final = 4 << 20  # of a pass, for one write or one step of loading: up to 100 ms
CHANGED_SHARE: Final = 4  # a trial is due when the data has grown, or was replaced, by 1/4
SHORT_GROWTH_SHARE: Final = 16  # or has grown by 1/16, if memory is short
# The time between trials without growth. After as long, an empty server drops its dictionary.
REST_MS: Final = 10_000
CACHE_MIN_BYTES: Final = 4 << 20
CACHE_SHARE: Final = 32  # of the used memory


@final
class Compression:
    """The background work of one server. It exists once either directive has been switched on."""

    def __init__(self, keyspace: Keyspace, builtin: Codec) -> None:
        self.keyspace: Keyspace = keyspace
        self.compressor: Compressor = Compressor(builtin)
        self.current_pass: Pass = Pass(keyspace, self.compressor)
        self.sampler: Sampler | None = None
        self.rng: Random64 = Random64(0)  # the keyspace's own would change the replies of SPOP
        self.trial_ms: i64 = 0
        self.is_routine: bool = False  # the last trial followed the replacement of values, without growth
        self.slice_ended_us: i64 = 0
        self.limit_bytes: i64 = 0  # `maxmemory`, as make_room() last saw it
        self.ceiling_bytes: i64 = NEVER  # what it tolerates
        self.empty_ms: i64 = 0
        self.db_index: i64 = 0  # where the search for waiting keys continues
        keyspace.state.compressor = self.compressor
        keyspace.state.limits.compressor = self.compressor
        keyspace.state.keeps_up_with_load = self.keeps_up_with_load

    def configure(self, is_on: bool, list_depth: i64) -> None:
        """Apply the directives. With `is_on`, the compressor must have its Dictionaries."""
        compressor = self.compressor
        if is_on != compressor.is_on:
            compressor.is_on = compressor.wants_trial = is_on
            compressor.start_over()
            self.sampler = None
        compressor.depth = max(list_depth, i64(1)) if is_on else list_depth
        compressor.includes_ends = is_on and list_depth == 0
        smallest: i64 = i64(1) if compressor.is_eager else i64(MIN_BYTES)
        self.keyspace.state.compressed_min_bytes = smallest if is_on else NEVER
        self.measure(self.keyspace.used_bytes())
        self.current_pass.is_running = self.is_routine = False
        compressor.wants_pass = True
        self.ceiling_bytes = NEVER

    # -- the conversion -----------------------------------------------------------------------------------

    def is_converting(self) -> bool:
        compressor = self.compressor
        return (
            self.current_pass.is_running
            or compressor.wants_pass
            or compressor.wants_trial
            or self.is_in_trial()
        )

    def is_in_trial(self) -> bool:
        dictionaries = self.compressor.dictionaries
        return self.sampler is not None or (dictionaries is not None and dictionaries.training is not None)

    def stored_bytes(self) -> i64:
        """The size of the data, without the waiting values, which come and go."""
        return max(self.keyspace.used_bytes() - self.compressor.waiting.bytes, i64(0))

    def start_due_trial(self, growth_share: i64) -> None:
        """Start a trial if the data has grown by 1/`growth_share`, or if enough of it was replaced."""
        compressor = self.compressor
        least_bytes: i64 = i64(SAMPLE_MAX_BYTES) if compressor.is_eager else i64(DICTIONARY_BYTES)
        if compressor.written_bytes < least_bytes or not compressor.is_on or self.is_in_trial():
            return
        if (self.current_pass.is_running or compressor.wants_pass) and not compressor.is_loading:
            return  # the earlier dictionary must be freed first
        stored: i64 = self.stored_bytes()
        has_rested: bool = compressor.waiting.now_ms - self.trial_ms >= REST_MS or compressor.is_eager
        if has_rested or compressor.is_loading:  # otherwise each burst in a queue would count as growth
            compressor.trial_bytes = min(compressor.trial_bytes, stored)
        if stored > compressor.trial_bytes + compressor.trial_bytes // growth_share:
            self.start_trial()
        elif has_rested and compressor.written_bytes >= stored // CHANGED_SHARE:
            self.start_trial()
            self.is_routine = True

    def start_trial(self) -> None:
        compressor = self.compressor
        assert compressor.dictionaries is not None
        compressor.dictionaries.samples = []
        # Half the usual gain is enough after a load, so that a restart hardly needs more memory than before.
        compressor.dictionaries.gain_share = 2 * GAIN_SHARE if compressor.wants_trial else GAIN_SHARE
        compressor.wants_trial = self.is_routine = False
        compressor.written_bytes = 0
        compressor.trial_bytes = self.stored_bytes()
        self.trial_ms = compressor.waiting.now_ms
        self.sampler = Sampler(self.keyspace, compressor, self.rng)

    def continue_trial(self, may_block: bool) -> bool:
        """Take a step of the running trial. Returns False if it must wait for the training."""
        compressor = self.compressor
        dictionaries = compressor.dictionaries
        assert dictionaries is not None
        sampler = self.sampler
        if sampler is None:
            if may_block:
                dictionaries.await_training()
            if compressor.end_trial():
                self.current_pass.is_running = False
            return not self.is_in_trial()
        if not sampler.is_done():
            sampler.step(dictionaries.samples)
            return True
        self.sampler = None
        if sampler.has_found_enough(dictionaries.samples):
            dictionaries.start_training()
        dictionaries.samples = []
        return True

    def continue_pass(self) -> None:
        """Take a step of a pass, or start what is wanted."""
        compressor = self.compressor
        current = self.current_pass
        if current.is_running:
            freed: i64 = current.step()
            compressor.trial_bytes = max(compressor.trial_bytes - freed, i64(0))  # a saving hides no growth
            if compressor.dictionaries is not None and not self.is_converting():
                compressor.dictionaries.free_unused()
        elif compressor.wants_trial:
            self.start_trial()
        else:
            current.start()

    def convert_step(self) -> bool:
        """Take a step of the conversion in the background. Returns False if none can be taken now.

        A pass pauses while a child runs, because it would copy every page that they share. During a load, it would be
        undone by the next dictionary.
        """
        if self.is_in_trial():
            return self.continue_trial(False)
        if not self.is_converting() or self.compressor.is_loading or self.keyspace.state.has_child:
            return False
        self.continue_pass()
        return True

    # -- between commands ---------------------------------------------------------------------------------

    def measure(self, used_bytes: i64) -> None:
        """Divide the free memory. Expansion stops at 3/4 of `maxmemory`, which leaves room for writes."""
        limit: i64 = self.keyspace.state.limits.maxmemory_bytes
        waiting = self.compressor.waiting
        waiting.measure(limit, used_bytes)
        cache = self.compressor.cache
        cache.limit_bytes = min(waiting.reserved_bytes, i64(CACHE_MIN_BYTES)) + used_bytes // CACHE_SHARE
        cache.large_limit_bytes = max(cache.limit_bytes, min(waiting.room_bytes, i64(WAITING_MAX_BYTES)))
        cache.parts_limit_bytes = max(cache.limit_bytes, limit - used_bytes) if limit > 0 else NEVER
        self.current_pass.room_bytes = limit - limit // 4 - used_bytes if limit > 0 else NEVER // 2

    def tick(self, now_us: i64, used_bytes: i64, is_loading: bool) -> bool:
        """The periodic work. Returns whether run_slice() may have something to do."""
        compressor = self.compressor
        waiting = compressor.waiting
        elapsed_ms: i64 = now_us // 1000 - waiting.now_ms if waiting.now_ms != 0 else i64(0)
        waiting.now_ms = now_us // 1000
        compressor.is_loading = is_loading
        self.measure(used_bytes)
        compressor.cache.age(elapsed_ms)
        self.empty_ms = self.empty_ms + elapsed_ms if self.keyspace.size() == 0 and not is_loading else i64(0)
        if self.empty_ms > REST_MS:
            self.empty_ms = 0
            compressor.start_over()
        if compressor.dictionaries is not None:
            compressor.dictionaries.free_unused()
        current = self.current_pass
        has_room: bool = current.room_bytes > self.keyspace.state.limits.maxmemory_bytes // 8
        has_thawed: bool = compressor.has_skipped_frozen and not self.keyspace.state.guard.frozen
        if ((current.lacked_room and has_room) or has_thawed) and not current.is_running:
            compressor.wants_pass = True
        self.start_due_trial(CHANGED_SHARE)
        return waiting.bytes > 0 or self.is_converting()

    def is_urgent(self) -> bool:
        """Whether the next slice should not wait for its timer. Replicated and replayed writes skip make_room()."""
        return self.has_spare_waiting(False)

    def run_slice(self, clock: Clock, used_bytes: i64) -> bool:
        """Work for half as long as the time since the last slice. Returns whether more can be done now."""
        waiting = self.compressor.waiting
        started_us: i64 = clock.now_us()
        share_us: i64 = (started_us - self.slice_ended_us) // 2 if self.slice_ended_us != 0 else i64(0)
        until_us: i64 = started_us + min(max(share_us, i64(SLICE_US)), i64(SLICE_MAX_US))
        self.measure(used_bytes)
        now_us: i64 = started_us
        has_due: bool = True
        while has_due and now_us < until_us:
            has_due = self.end_wait(NEVER if waiting.has_too_many() else waiting.now_ms) >= 0
            now_us = clock.now_us()
        until_us = max(until_us, now_us + SLICE_US // 4)
        before: i64 = self.data_bytes()
        has_steps: bool = True
        while has_steps and clock.now_us() < until_us:
            has_steps = self.convert_step()
        self.raise_ceiling(self.data_bytes() - before)
        self.slice_ended_us = clock.now_us() if has_due or has_steps else i64(0)
        return has_due or has_steps

    def end_wait(self, before_ms: i64) -> i64:
        """Compress a waiting value that is due before that time. Returns the freed bytes, or -1 if there is none."""
        databases = self.keyspace.databases
        waiting = self.compressor.waiting
        state = self.keyspace.state
        for _ in range(i64(len(databases))):
            database = databases[self.db_index]
            key = waiting.take(database.compressed.waiting, before_ms)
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

    def keeps_up_with_load(self) -> bool:
        """Called before each step of loading. Returns False if that step must wait until memory has been freed.

        A file holds one database after the other, so the dictionary often does not fit the values that arrive.
        """
        compressor = self.compressor
        if not compressor.is_on:
            return True
        compressor.is_loading = True
        self.ceiling_bytes = NEVER
        compressor.wants_trial = self.is_routine = False
        limit: i64 = self.keyspace.state.limits.maxmemory_bytes
        excess: i64 = self.data_bytes() - limit if limit > 0 else i64(0)
        self.start_due_trial(SHORT_GROWTH_SHARE if excess > 0 else CHANGED_SHARE)
        while self.is_in_trial() and self.continue_trial(False):
            pass
        must_wait: bool = excess > 0 and self.is_converting()
        if must_wait:
            self.hurry(NEVER)
        compressor.wants_trial = True  # once the load has ended
        return not must_wait

    def make_room(self, used_bytes: i64, is_last_resort: bool) -> i64:
        """Compress before keys are evicted or, as the last resort, before a write is refused.

        Returns the size that is then to be compared with `maxmemory`. While work remains, an excess is tolerated: 1/32
        of `maxmemory` above the lowest size since the last load or change of a setting. Beyond that, the write does
        the work itself. A routine conversion is left to the background, as it would keep slowing down a full cache.
        """
        compressor = self.compressor
        limit: i64 = self.keyspace.state.limits.maxmemory_bytes
        compressor.waiting.measure(limit, used_bytes)
        if compressor.depth == 0:
            return used_bytes
        compressor.is_loading = False
        if limit != self.limit_bytes:
            self.limit_bytes = limit
            self.ceiling_bytes = NEVER
        self.ceiling_bytes = min(self.ceiling_bytes, max(used_bytes, limit) + limit // RESERVED_SHARE)
        while self.has_spare_waiting(is_last_resort):
            freed: i64 = self.end_wait(NEVER)  # -1 if they are in a data set that is still loading
            used_bytes -= max(freed, i64(0))
            if freed < 0 or used_bytes <= self.ceiling_bytes:
                break
        self.start_due_trial(SHORT_GROWTH_SHARE)
        if used_bytes > self.ceiling_bytes and self.is_converting() and not self.is_routine:
            used_bytes -= self.hurry(used_bytes - self.ceiling_bytes)
        if used_bytes <= limit or not (self.has_spare_waiting(is_last_resort) or self.is_converting()):
            return used_bytes
        return max(used_bytes - (self.ceiling_bytes - limit), limit)

    def hurry(self, wanted_bytes: i64) -> i64:
        """Convert until that much has been freed, and return what was freed.

        A pass may visit a whole database that gains nothing, or even grows, before the one that shrinks. So 1/32 of
        what it visits counts as freed, and raises the ceiling: the delay of a write is then proportional to its size.
        """
        current = self.current_pass
        current.room_bytes = current.visited_bytes = 0
        before: i64 = self.data_bytes()
        while self.is_converting() and current.visited_bytes < HURRIED_MAX_BYTES:
            if self.is_in_trial():
                self.continue_trial(True)
            elif max(before - self.data_bytes(), i64(0)) + current.visited_bytes // GAIN_SHARE < wanted_bytes:
                self.continue_pass()
                self.start_due_trial(SHORT_GROWTH_SHARE)  # for what was written during a pass that has ended
            else:
                break
        freed: i64 = before - self.data_bytes()
        self.raise_ceiling(current.visited_bytes // GAIN_SHARE + max(-freed, i64(0)))
        return freed

    def raise_ceiling(self, added_bytes: i64) -> None:
        """No key is evicted for memory that the conversion itself takes, such as a second dictionary."""
        if self.ceiling_bytes != NEVER and added_bytes > 0:
            self.ceiling_bytes += added_bytes

    def data_bytes(self) -> i64:
        return self.keyspace.used_bytes() + self.compressor.used_bytes()

    def has_spare_waiting(self, is_last_resort: bool) -> bool:
        waiting = self.compressor.waiting
        return self.compressor.is_on and (waiting.bytes > 0 if is_last_resort else waiting.has_too_many())

"""allkeys-weighted and volatile-weighted: evict the key from which the fewest hits per byte are expected.

Owns the meaning of the access field under these policies, when their clock (access_clock.py) ticks, and what their
model (reuse.py) observes. The field is the current tick minus the key's usage, in 24 bits, so it ages without being
written. Evicted keys (evicted_keys.py) are observed too, or the model would only confirm its own choices.
The model does not rank fresh keys (retention.py): they go last, in the order of LRU.
"""

from math import exp
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.intrinsics import double_bits, hash_of
from gossamer.base.limits import POLICY_VOLATILE, Limits
from gossamer.keyspace.access_clock import AccessClock
from gossamer.keyspace.evicted_keys import RECORD_BYTES, EvictedKeys, identity_of
from gossamer.keyspace.lru_horizon import CENSUS_BYTES, LruHorizon, bin_of
from gossamer.keyspace.retention import POINTS_BYTES, Retention
from gossamer.keyspace.reuse import AGE_BITS, AGE_MASK, AGE_MAX, MODEL_BYTES, USES_MAX, ReuseModel, cell_of

FIELD_MASK: Final = 0xFFFFFF
KEYS_SHARE: Final = 64  # the clock ticks when 1/64 of the keys were used,
BYTES_SHARE: Final = 32  # or new keys have taken 1/32 of maxmemory
FAST_TICKS: Final = 2048  # after this many ticks in which no memory was needed, only seconds count
UPDATES_PER_TURNOVER: Final = 16
UPDATE_MIN_EVICTIONS: Final = 16
KEPT_TURNOVERS: Final = 4.0  # the mean lifetime of an observation
EVICTED_SAMPLES_MAX: Final = 2048
# A key of this many times the mean size weighs half as much as a very large one. If the weight were proportional to the
# size, there would be slightly fewer misses, but more missed bytes than under LRU.
HALF_WEIGHT_SIZE: Final = 3.0
MEAN_WEIGHT: Final = 1.0 / (1.0 + HALF_WEIGHT_SIZE)


@final
class WeightedPolicy:
    """The state of the policy. It exists only while the policy is selected."""

    def __init__(self, limits: Limits, second: i64) -> None:
        self.limits: Limits = limits
        self.clock: AccessClock = AccessClock(second)
        self.model: ReuseModel = ReuseModel()
        self.evicted: EvictedKeys = EvictedKeys()
        self.horizon: LruHorizon = LruHorizon(second)
        self.retention: Retention = Retention()
        self.fresh_age: i64 = AGE_MASK  # the greatest age of a fresh key, as of `eviction_tick`
        self.searched_tick: i64 = (
            second - AGE_MASK
        )  # of the oldest key, when a search last found only fresh ones
        self.keys: i64 = 0  # that may be evicted, as of the last measure()
        self.mean_bytes: float = 1.0
        self.is_tick_used: bool = True  # some key may have the current tick
        self.tick_uses: i64 = 0
        self.tick_bytes: i64 = 0
        self.fast_until: i64 = second + FAST_TICKS
        self.eviction_tick: i64 = -1  # of the last eviction
        # Only evictions sample the keys. So hits and exposure count only in a tick that follows one with an eviction.
        self.is_observing: bool = False
        self.observed_ticks: i64 = 0  # since the last update of the model
        self.evictions: i64 = 0  # likewise
        self.evictions_during_fork: i64 = 0
        self.next_slot: i64 = 0  # where the sampling of evicted keys resumes
        # How far Evictor.limit_ages() has come.
        self.checked_tick: i64 = second
        self.checked_db: i64 = 0
        self.checked_cursor: i64 = 0

    def used_bytes(self) -> i64:
        return MODEL_BYTES + CENSUS_BYTES + POINTS_BYTES + self.evicted.used_bytes

    def measure(self, keys: i64, mean_bytes: i64) -> None:
        self.keys = keys
        self.mean_bytes = float(max(mean_bytes, i64(1)))

    # -- the clock ----------------------------------------------------------------------------------------

    def set_second(self, second: i64, has_child: bool) -> None:
        if self.is_tick_used:
            self.tick(second, has_child)
        else:
            self.clock.set_second(second)

    def is_tick_due(self) -> bool:
        if self.tick_bytes > self.limits.maxmemory_bytes // BYTES_SHARE:
            return True
        return self.tick_uses * KEYS_SHARE > self.keys and self.clock.now < self.fast_until

    def tick(self, second: i64, has_child: bool) -> None:
        has_evicted: bool = self.eviction_tick == self.clock.now
        if has_evicted or self.tick_bytes > self.limits.maxmemory_bytes // BYTES_SHARE:
            self.fast_until = self.clock.now + FAST_TICKS
        if self.is_observing:
            self.observed_ticks += 1
        if not has_child:
            self.evictions_during_fork = 0
        self.is_observing = has_evicted and self.records_reads(has_child)
        self.is_tick_used = False
        self.tick_uses = 0
        self.tick_bytes = 0
        self.clock.tick(second)

    def records_reads(self, has_child: bool) -> bool:
        """During a fork, a read must not copy a page, until evictions have copied most pages of buckets anyway."""
        return not has_child or self.evictions_during_fork * KEYS_SHARE > self.keys

    # -- access fields ------------------------------------------------------------------------------------

    def usage_of(self, field: i64) -> i64:
        return (self.clock.now - field) & FIELD_MASK

    def uses_of(self, field: i64) -> i64:
        return (self.usage_of(field) >> AGE_BITS) + 1

    def age_of(self, field: i64) -> i64:
        return self.usage_of(field) & AGE_MASK

    def field_with(self, uses: i64, age: i64) -> i64:
        if age == 0:
            self.is_tick_used = True
        earlier_uses: i64 = min(uses, i64(USES_MAX)) - 1
        return (self.clock.now - (earlier_uses << AGE_BITS | min(age, i64(AGE_MAX)))) & FIELD_MASK

    def touched(self, field: i64, expires: bool) -> i64:
        """The field after a use. Several uses within one tick count as one."""
        usage = self.usage_of(field)
        if usage & AGE_MASK == 0:
            return field
        if expires or not self.limits.maxmemory_policy & POLICY_VOLATILE:
            self.tick_uses += 1
            if self.is_observing:
                self.model.hits[cell_of(usage)] += 1.0
        return self.field_with((usage >> AGE_BITS) + 2, 0)

    def created(self, key: bytes, db_index: i64, size: i64) -> i64:
        """The field of a new key. One that was evicted continues its count of uses."""
        self.tick_bytes += size + i64(len(key))
        field = self.evicted.pop(identity_of(hash_of(key), db_index))
        if field >= 0:
            return self.touched(field, True)
        self.tick_uses += 1
        return self.field_with(1, 0)

    def was_evicted(self, key: bytes, db_index: i64) -> bool:
        return self.evicted.contains(identity_of(hash_of(key), db_index))

    def forget_evicted(self, key: bytes, db_index: i64) -> None:
        """A missing key was deleted, so neither LRU nor more memory would have kept it."""
        self.evicted.pop(identity_of(hash_of(key), db_index))

    # -- evicting -----------------------------------------------------------------------------------------

    def is_old_enough(self, field: i64) -> bool:
        """Whether to evict a candidate without a search for an older key: it is not fresh, or nearly the oldest."""
        age = self.age_of(field)
        return age > self.fresh_age or 4 * age >= 3 * (self.clock.now - self.searched_tick)

    def end_search(self, oldest_field: i64) -> bool:
        """A search found only fresh keys, and LRU would hold no older one. Returns whether fewer are fresh now."""
        before: i64 = self.fresh_age
        self.searched_tick = self.clock.now - self.age_of(oldest_field)
        self.horizon.tick = max(self.horizon.tick, self.searched_tick)
        self.fresh_age = self.retention.fresh_age(self.clock, self.horizon.tick)
        return self.fresh_age < before

    def sampled_score(self, usage: i64, size: i64, weight: float) -> i64:
        """Count a sampled key, and return its score. The highest is evicted first."""
        age: i64 = usage & AGE_MASK
        cell = cell_of(usage)
        index = bin_of(age - (self.clock.now - self.horizon.started_tick))
        # Compiled, `+=` would change the reference counts of the vectors.
        self.model.sampled[cell] = self.model.sampled[cell] + 1.0
        self.horizon.bytes_by_age[index] = self.horizon.bytes_by_age[index] + size
        if age <= self.fresh_age:
            return age
        place_in_cell: i64 = double_bits(float(age)) >> 43 & 0xFF
        # Positive doubles have the order of their bits, and these exceed every age.
        return double_bits(self.model.costs[cell] * (1.0 + float(place_in_cell) * 0.0002) * weight)

    def weight(self, size: i64) -> float:
        """A factor for a key's size, below 1."""
        if size > self.limits.maxmemory_bytes // BYTES_SHARE:
            return MEAN_WEIGHT  # its return would evict many keys again
        return float(size) / (float(size) + HALF_WEIGHT_SIZE * self.mean_bytes)

    def record_eviction(
        self, key: bytes, db_index: i64, field: i64, expire_ms: i64, freed_bytes: i64, has_child: bool
    ) -> i64:
        """Remember an evicted key. Returns how many of the freed bytes that took."""
        self.evictions += 1
        if has_child:
            self.evictions_during_fork += 1
        taken = self.evicted.grow(freed_bytes // 2)
        retention = self.retention
        retention.evicted_bytes += freed_bytes
        # Under LRU, a key that expires soon would not go on taking the room of others.
        expires_soon: bool = expire_ms != 0 and expire_ms < retention.now_ms + retention.lifetime_ms
        size: i64 = i64(0) if expires_soon else max(freed_bytes, i64(0))
        self.evicted.add(identity_of(hash_of(key), db_index), field, size)
        return taken

    def forget_horizon(self) -> None:
        """Other keys may be evicted from now on."""
        self.horizon = LruHorizon(self.clock.now)
        self.searched_tick = self.horizon.tick
        self.fresh_age = AGE_MASK

    def begin_evicting(self) -> bool:
        """Prepare the first eviction of a tick. Returns whether earlier scores are now invalid."""
        now: i64 = self.clock.now
        first_fresh_tick: i64 = self.eviction_tick - self.fresh_age
        self.eviction_tick = now
        self.evicted.fit(self.keys, self.limits.maxmemory_bytes)
        self.horizon.update(now, self.keys, self.evicted)
        self.fresh_age = self.retention.fresh_age(self.clock, self.horizon.tick)
        return self.update_model() or now - self.fresh_age < first_fresh_tick

    def update_model(self) -> bool:
        """Compute the costs again, if there were enough evictions."""
        if self.evictions < max(i64(UPDATE_MIN_EVICTIONS), self.keys // UPDATES_PER_TURNOVER):
            return False
        self.sample_evicted_keys()
        turnovers = float(self.evictions) / float(self.keys + 1)
        self.model.update(float(self.observed_ticks * self.keys), exp(-turnovers / KEPT_TURNOVERS))
        self.evictions = 0
        self.observed_ticks = 0
        return True

    def sample_evicted_keys(self) -> None:
        slots: i64 = self.evicted.used_bytes // RECORD_BYTES
        samples: i64 = min(slots, min(4 * self.evictions, i64(EVICTED_SAMPLES_MAX)))
        for _ in range(samples):
            self.next_slot = self.next_slot + 1 if self.next_slot + 1 < slots else i64(0)
            field = self.evicted.field_in(self.next_slot)
            if field >= 0:
                ticks = float(self.observed_ticks * slots) / float(samples)
                self.model.exposure[cell_of(self.usage_of(field))] += ticks

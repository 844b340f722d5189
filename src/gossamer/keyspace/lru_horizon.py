"""Estimates the LRU horizon: the tick in which the oldest key that LRU would still hold was last used.

LRU would fill the same memory with the most recently used keys, whether the weighted policy has evicted them or not.
So the horizon is where the bytes of the newer resident and evicted keys add up to those of all resident keys. Both are
counted by age in a census, which lasts until eviction has sampled as many keys as there are.

Approximations err towards an earlier horizon, which protects more keys: a late result, a forgotten key, rounding.
"""

from typing import Final, final

from librt.vecs import vec
from mypy_extensions import i64

from gossamer.base.intrinsics import double_bits, truncated
from gossamer.keyspace.evicted_keys import RECORD_BYTES, EvictedKeys
from gossamer.keyspace.reuse import AGE_BITS, AGE_MASK

BINS: Final = 16 * AGE_BITS  # sixteen for each doubling of the age
CENSUS_BYTES: Final = 8 * BINS
RESIDENT_SAMPLES_MIN: Final = 256
EVICTED_SAMPLES_MAX: Final = 1024
SAMPLE_SHARE: Final = 128  # one sampled evicted key stands for at most 1/128 of the memory, or for itself


def bin_of(age: i64) -> i64:
    """A double's exponent and the first four bits of its mantissa."""
    return (double_bits(float(age & AGE_MASK)) >> 48) - 16 * 1023 if age > 0 else i64(0)


def greatest_age(index: i64) -> i64:
    return (((17 + (index & 15)) << (index >> 4)) - 1) >> 4


@final
class LruHorizon:
    """The census in progress, and the result of the last one."""

    def __init__(self, now: i64) -> None:
        self.tick: i64 = now - AGE_MASK  # until the first census ends, every key is within the horizon
        self.started_tick: i64 = now
        self.samples: i64 = 0
        self.bytes_by_age: vec[i64] = vec[i64]([0] * BINS)  # by the age at `started_tick`
        self.next_slot: i64 = 0  # where the sampling of evicted keys resumes

    def update(self, now: i64, keys: i64, evicted: EvictedKeys) -> None:
        """If the census is complete, move the horizon and begin the next."""
        if keys == 0 or self.samples < max(keys, i64(RESIDENT_SAMPLES_MIN)):
            return
        room: i64 = 0
        for index in range(i64(BINS)):
            room += self.bytes_by_age[index]
        self.count_evicted(now, evicted, float(self.samples) / float(keys), float(room // SAMPLE_SHARE))
        last: i64 = 0
        for index in range(i64(BINS)):
            if room > 0:
                last = index
                room -= self.bytes_by_age[index]
            self.bytes_by_age[index] = 0
        self.tick = self.started_tick - greatest_age(last)
        self.started_tick = now
        self.samples = 0

    def count_evicted(self, now: i64, evicted: EvictedKeys, passes: float, most_bytes: float) -> None:
        """Add a sample of the evicted keys, scaled as if each was counted `passes` times, like the resident ones."""
        slots: i64 = evicted.used_bytes // RECORD_BYTES
        samples: i64 = min(slots, i64(EVICTED_SAMPLES_MAX))
        for _ in range(samples):
            self.next_slot = self.next_slot + 1 if self.next_slot + 1 < slots else i64(0)
            field = evicted.field_in(self.next_slot)
            if field >= 0:
                own = float(evicted.size_in(self.next_slot)) * passes
                scaled = max(own, min(own * float(slots) / float(samples), most_bytes))
                age: i64 = ((now - field) & AGE_MASK) - (now - self.started_tick)
                self.bytes_by_age[bin_of(age)] += truncated(scaled)

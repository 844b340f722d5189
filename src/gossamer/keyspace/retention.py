"""The guarantee of the weighted policies: a key that was used stays for a quarter of the time that LRU would keep it.

A key is fresh if it was used in the last quarter of the period since the LRU horizon (lru_horizon.py). That quarter is
measured both in time and in added bytes, and the longer one applies. Bytes alone would let a burst of writes expose the
keys from just before it. Time alone would apply a burst's short lifetimes to the quiet period after it.
"""

from typing import Final, final

from librt.vecs import vec
from mypy_extensions import i64

from gossamer.keyspace.access_clock import AccessClock
from gossamer.keyspace.reuse import AGE_MASK, AGE_MAX

LIFETIME_SHARE: Final = 4
POINTS: Final = 128
POINT_SHARE: Final = 80  # a point is recorded when the data has grown by 1/80 of the memory
POINTS_BYTES: Final = 3 * 8 * POINTS


@final
class Retention:
    """A ring of points, which give the time and the bytes added so far for some ticks."""

    def __init__(self) -> None:
        self.ticks: vec[i64] = vec[i64]([0] * POINTS)
        self.times_ms: vec[i64] = vec[i64]([0] * POINTS)
        self.totals: vec[i64] = vec[i64]([0] * POINTS)  # of `added_bytes`
        self.points: i64 = 0  # ever recorded
        self.now_ms: i64 = 0
        self.used_bytes: i64 = 0
        self.evicted_bytes: i64 = 0  # since the last measure()
        self.added_bytes: i64 = 0  # how much the data would have grown without eviction
        self.lifetime_ms: i64 = 0  # under LRU, as of the last fresh_age()

    def measure(self, tick: i64, now_ms: i64, used_bytes: i64, maxmemory_bytes: i64) -> None:
        if now_ms < self.now_ms:  # the wall clock was set back
            for at in range(i64(POINTS)):
                self.times_ms[at] -= self.now_ms - now_ms
        last: i64 = (self.points - 1) % POINTS
        growth: i64 = used_bytes - self.used_bytes + self.evicted_bytes
        self.added_bytes = max(self.added_bytes + growth, self.totals[last])
        self.now_ms = now_ms
        self.used_bytes = used_bytes
        self.evicted_bytes = 0
        step: i64 = max(used_bytes, maxmemory_bytes) // POINT_SHARE
        if self.points == 0 or (tick > self.ticks[last] and self.added_bytes - self.totals[last] > step):
            last = self.points % POINTS
            self.ticks[last] = tick
            self.times_ms[last] = now_ms
            self.totals[last] = self.added_bytes
            self.points += 1

    def fresh_age(self, clock: AccessClock, horizon_tick: i64) -> i64:
        """The greatest age of a fresh key. If the points or ages do not reach back far enough, all keys are fresh."""
        period_bytes: i64 = self.used_bytes
        at = self.last_point(self.ticks, horizon_tick - 1)
        if at >= 0:
            self.lifetime_ms = self.now_ms - self.times_ms[at % POINTS]
            period_bytes = min(period_bytes, self.added_bytes - self.totals[at % POINTS])
        else:
            self.lifetime_ms = (clock.seconds_of(clock.now - horizon_tick) + 1) * 1000
        by_time = self.last_point(self.times_ms, self.now_ms - self.lifetime_ms // LIFETIME_SHARE)
        by_bytes = self.last_point(self.totals, self.added_bytes - period_bytes // LIFETIME_SHARE)
        at = min(by_time, by_bytes)
        if at < 0 or clock.now - horizon_tick >= AGE_MAX:
            return AGE_MASK
        return max(clock.now - self.ticks[at % POINTS], i64(1))

    def last_point(self, column: vec[i64], most: i64) -> i64:
        """The number of the last point whose value in an ascending column is at most `most`, or -1."""
        found: i64 = -1
        low: i64 = max(i64(0), self.points - POINTS)
        high: i64 = self.points
        while low < high:
            middle: i64 = (low + high) >> 1
            if column[middle % POINTS] <= most:
                found = middle
                low = middle + 1
            else:
                high = middle
        return found

"""The access field: 24 bits stored with each key, which eviction reads.

Under LRU it is the second of the last access. Under LFU it is `minutes << 8 | counter`: the time of the last update,
and Redis's logarithmic access counter. weighted.py defines it for the weighted policies.
"""

from mypy_extensions import i64

from gossamer.base.limits import Limits
from gossamer.base.rng import Random64
from gossamer.keyspace.state import ACCESS_LFU, LFU_INIT_VALUE, KeyspaceState


def lfu_decayed(field: i64, now_minutes: i64, limits: Limits) -> i64:
    """The field's LFU counter, decayed for the minutes since its last update."""
    counter: i64 = field & 0xFF
    if limits.lfu_decay_time_minutes == 0:
        return counter
    elapsed: i64 = (now_minutes - (field >> 8)) & 0xFFFF
    counter -= elapsed // limits.lfu_decay_time_minutes
    return counter if counter > 0 else i64(0)


def lfu_touched(field: i64, now_minutes: i64, limits: Limits, rng: Random64) -> i64:
    """The field after one more access: decayed, incremented with probability 1/((counter-5)*factor+1)."""
    counter: i64 = lfu_decayed(field, now_minutes, limits)
    if counter < 255:
        base: i64 = counter - LFU_INIT_VALUE
        if base < 0:
            base = 0
        if rng.below(base * limits.lfu_log_factor + 1) == 0:
            counter += 1
    return (now_minutes & 0xFFFF) << 8 | counter


def idle_seconds_of(field: i64, state: KeyspaceState) -> i64:
    """The seconds since a key was used. Meaningless under LFU."""
    weighted = state.weighted
    if weighted is not None:
        return weighted.clock.seconds_of(weighted.age_of(field))
    return ((state.now_ms // 1000) - field) & 0xFFFFFF  # the 24-bit clock wraps after 194 days


def frequency_of(field: i64, state: KeyspaceState) -> i64:
    """A key's count of uses. Meaningless under LRU."""
    weighted = state.weighted
    if weighted is not None:
        return weighted.uses_of(field)
    return lfu_decayed(field, state.now_ms // 60000, state.limits)


def restored_field(idle_seconds: i64, frequency: i64, state: KeyspaceState) -> i64:
    """The field of a key from a snapshot or RESTORE. A negative number is unknown."""
    weighted = state.weighted
    if weighted is not None:
        age = weighted.clock.age_of(min(max(idle_seconds, i64(0)), i64(0xFFFFFFFF)))
        return weighted.field_with(max(frequency, i64(1)), age)
    if state.access_mode == ACCESS_LFU:
        return state.access_now if frequency < 0 else (state.access_now & 0xFFFF00) | frequency
    return state.access_now if idle_seconds < 0 else (state.now_ms // 1000 - idle_seconds) & 0xFFFFFF

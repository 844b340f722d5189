"""What applications ask of a cache. Each function returns the same requests on every call."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import accumulate
from typing import NamedTuple

SECOND_MS = 1000
HOUR_MS = 3600 * SECOND_MS
DAY_MS = 24 * HOUR_MS
DURATION_MS = 2 * HOUR_MS
EQUAL_BYTES = 2000
MEDIAN_BYTES = 1000
# The special cases all have this much memory, which holds about RESIDENT values of EQUAL_BYTES.
ROOM_BYTES = 4_000_000
RESIDENT = 1900
KEYS = 20_000
REQUESTS = 120_000
KIND_KEYS = 10_000_000  # a key divided by this is its index in KINDS
MIXED_CACHE = "mixed cache"


class Request(NamedTuple):
    """A read, and a write if it misses. With `is_write`, only the write."""

    time_ms: int
    key: int
    size: int
    ttl_s: int = 0
    is_write: bool = False


class Kind(NamedTuple):
    """Keys of the mixed cache. All but the cached values are written once, and read once after a delay."""

    name: str
    size: int
    every_ms: int = 0
    delay_s: int = 0


KINDS = (
    Kind("cached value", 200),
    Kind("session", 1000, 1000, 20),
    Kind("batch of jobs", 10_000, 6000, 3),
    Kind("lock", 36, 1000, 20),
    Kind("report", 1000, 2000, 70),
)


def timed(keys: Sequence[int], duration_ms: int = DURATION_MS, size: int = EQUAL_BYTES) -> list[Request]:
    """Reads at a constant rate, of values with equal sizes."""
    return [Request(number * duration_ms // len(keys), key, size) for number, key in enumerate(keys)]


def with_mixed_sizes(requests: Sequence[Request]) -> list[Request]:
    """Lognormal sizes, independent of popularity."""
    rng = random.Random("sizes")
    keys = dict.fromkeys(request.key for request in requests)
    sizes = {key: 1 + int(MEDIAN_BYTES * rng.lognormvariate(0, 1.2)) for key in keys}
    return [Request(time_ms, key, sizes[key], *rest) for time_ms, key, _, *rest in requests]


def data_bytes(requests: Iterable[Request]) -> int:
    return sum({request.key: request.size for request in requests}.values())


def zipf(count: int = REQUESTS, keys: int = KEYS, first: int = 0, exponent: float = 0.9) -> list[int]:
    """Independent requests; the key `first` is the most popular."""
    weights = list(accumulate(rank**-exponent for rank in range(1, keys + 1)))
    return random.Random(first).choices(range(first, first + keys), cum_weights=weights, k=count)


def with_repeats() -> list[int]:
    """Four in ten requests repeat a recent one, as in a user's session."""
    rng = random.Random("repeats")
    keys = zipf(exponent=0.8)
    for number in range(len(keys)):
        if rng.random() < 0.4:
            keys[number] = keys[max(0, number - int(rng.lognormvariate(4, 2)))]
    return keys


def newest_first() -> list[int]:
    """New keys appear all the time, and lose their popularity with age."""
    return [KEYS + number // 8 - age for number, age in enumerate(zipf(exponent=0.8))]


def scans() -> list[Request]:
    """Five times, a job reads twice as many other keys as the cache holds."""
    keys = zipf()
    for turn in range(1, 6):
        at = turn * REQUESTS // 5 - 2 * RESIDENT
        keys[at:at] = range(turn * KEYS, turn * KEYS + 2 * RESIDENT)
    return timed(keys)


def loop(times_the_cache: float) -> list[Request]:
    length = int(times_the_cache * RESIDENT)
    return timed([number % length for number in range(REQUESTS // 2)])


def changing_working_set() -> list[Request]:
    """Six phases without a common key. Each uses its keys evenly, and they would all fit."""
    rng = random.Random("phases")
    phases = (number * 6 // REQUESTS for number in range(REQUESTS))
    return timed([phase * KEYS + rng.randrange(RESIDENT * 8 // 10) for phase in phases])


def changing_popularity() -> list[Request]:
    """Six phases without a common key, each with popular and rare ones."""
    return timed([key for phase in range(6) for key in zipf(REQUESTS // 6, first=phase * KEYS)])


def tiny_values() -> list[Request]:
    return timed(zipf(5 * REQUESTS, 30 * KEYS, exponent=0.7), size=8)


def one_large_key() -> list[Request]:
    """A value that takes an eighth of the cache is read every twelve seconds."""
    requests = timed(zipf())
    requests[::200] = [request._replace(key=KEYS, size=ROOM_BYTES // 8) for request in requests[::200]]
    return requests


def short_ttls() -> list[Request]:
    ttls_s = (5, 30, 300, 3600)
    return [request._replace(ttl_s=ttls_s[request.key % len(ttls_s)]) for request in timed(zipf())]


def overwrites() -> list[Request]:
    """Half of the requests are writes, and half of those are of keys that nobody reads."""
    requests = timed(zipf())
    requests[::4] = [request._replace(is_write=True) for request in requests[::4]]
    requests[2::4] = [request._replace(key=KEYS + request.key, is_write=True) for request in requests[2::4]]
    return requests


def fast_turnover() -> list[Request]:
    """Each second writes several times as much as the cache holds."""
    return timed(zipf(), 4 * SECOND_MS)


def idle_weeks() -> list[Request]:
    """Six phases with two to seven weeks between them. Half of the keys are new in each."""
    starts_ms = list(accumulate(days * DAY_MS for days in (0, 13, 21, 25, 36, 49)))
    requests = []
    for number, request in enumerate(timed(zipf())):
        phase = number * len(starts_ms) // REQUESTS
        key = request.key + phase * KEYS if request.key % 2 else request.key
        requests.append(request._replace(time_ms=request.time_ms + starts_ms[phase], key=key))
    return requests


def read_back() -> list[Request]:
    """Among other reads, new values of mixed sizes are written, and each is read once, three seconds later."""
    requests = timed(zipf())
    for number in range(0, REQUESTS - 50, 20):
        requests[number] = requests[number]._replace(key=KEYS + number, is_write=True)
        requests[number + 50] = requests[number + 50]._replace(key=KEYS + number)
    return with_mixed_sizes(requests)


def mixed_cache() -> list[Request]:
    """Each of KINDS, in a cache where LRU keeps an unused key for about two minutes."""
    duration_ms = 1000 * SECOND_MS
    requests = timed(zipf(2 * REQUESTS, 10 * KEYS), duration_ms, KINDS[0].size)
    for index, kind in enumerate(KINDS[1:], 1):
        delay_ms = kind.delay_s * SECOND_MS
        for time_ms in range(0, duration_ms - delay_ms, kind.every_ms):
            key = index * KIND_KEYS + time_ms
            requests.append(Request(time_ms, key, kind.size, is_write=True))
            requests.append(Request(time_ms + delay_ms, key, kind.size))
    return sorted(requests)


GENERATED_TRACES: dict[str, Callable[[], list[int]]] = {
    "zipf": zipf,
    "repeats": with_repeats,
    "newest": newest_first,
}
LOOPS: dict[str, Callable[[], list[Request]]] = {
    "loop, 1.25 times the cache": partial(loop, 1.25),
    "loop, 3 times the cache": partial(loop, 3),
}
CASES: dict[str, Callable[[], list[Request]]] = {
    "scans": scans,
    **LOOPS,
    "changing working set": changing_working_set,
    "changing popularity": changing_popularity,
    "tiny values": tiny_values,
    "one large key in use": one_large_key,
    "short TTLs": short_ttls,
    "overwrites": overwrites,
    "turnover within a second": fast_turnover,
    "weeks of idle time": idle_weeks,
    "written, then read once": read_back,
    MIXED_CACHE: mixed_cache,
}

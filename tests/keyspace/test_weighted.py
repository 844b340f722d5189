"""The weighted policies: misses beside exact LRU, their clock and memory, and what commands show of them."""

import random
from collections import OrderedDict

import pytest

from gossamer.base.clock import ManualClock
from gossamer.base.limits import POLICIES, Limits
from gossamer.base.rng import Random64
from gossamer.keyspace.access_clock import POINTS_MAX, AccessClock
from gossamer.keyspace.events import KeyspaceListener
from gossamer.keyspace.eviction import Evictor
from gossamer.keyspace.keyspace import Keyspace
from gossamer.keyspace.reuse import AGE_MAX
from gossamer.keyspace.state import KeyspaceState

DAY_S = 86_400
SIZE = 1000
RESIDENT = 500


class Cache:
    """A keyspace with room for about RESIDENT values, and an application that writes what it misses."""

    def __init__(self, step_ms=0):
        limits = Limits()
        limits.maxmemory_policy = POLICIES[b"allkeys-weighted"]
        limits.maxmemory_bytes = RESIDENT * (SIZE + 40)
        self.state = KeyspaceState(limits, Random64(7), KeyspaceListener())
        self.state.set_time(20_000 * DAY_S * 1000)
        self.state.apply_policy()
        self.keyspace = Keyspace(self.state, 2)
        self.db = self.keyspace.databases[0]
        self.evictor = Evictor(self.keyspace)
        self.clock = ManualClock()
        self.step_ms = step_ms

    def misses(self, number, size=SIZE):
        self.state.set_time(self.state.now_ms + self.step_ms)
        assert self.evictor.perform(self.keyspace.used_bytes(), self.clock)
        key = b"%d" % number
        if self.db.find_read(key):
            return False
        self.db.set_string(key, bytes(size), 0, False)
        return True


def lru_misses(requests, capacity):
    kept, misses = OrderedDict(), 0
    for key in requests:
        misses += kept.pop(key, 1)
        kept[key] = 0
        if len(kept) > capacity:
            kept.popitem(last=False)
    return misses


def popular(rng):
    return int(5000 ** rng.random())


WORKLOADS = {
    "popular keys": (lambda rng, n: popular(rng), 0.95),
    # The fresh keys of a scan take over a quarter of the memory, so not all of the other 350 can stay.
    "scans": (lambda rng, n: rng.randrange(350) if n % 3000 < 2000 else -n, 0.95),
    "loop": (lambda rng, n: n % 650, 0.5),
    "changing working set": (lambda rng, n: n // 4000 * 1000 + rng.randrange(330), 1.15),
    "used twice": (lambda rng, n: n // 2 - (0 if n % 2 else rng.randrange(200)), 1.03),
}


@pytest.mark.parametrize("step_ms", [0, 200])
@pytest.mark.parametrize("name", WORKLOADS)
def test_misses_beside_exact_lru(name, step_ms):
    choose, most = WORKLOADS[name]
    rng, cache = random.Random(1), Cache(step_ms)
    requests = [choose(rng, n) for n in range(20_000)]
    assert sum(map(cache.misses, requests)) < most * lru_misses(requests, cache.db.size())


def test_among_keys_that_nobody_reads_the_newest_stay():
    cache = Cache()
    for number in range(10_000):
        cache.misses(number)
    assert sum(cache.db.exists(b"%d" % number) for number in range(9750, 10_000)) >= 245


def test_popular_keys_outlast_a_scan_of_ten_times_the_cache():
    cache = Cache()
    for number in [*range(50)] * 10 + [*range(50, 10 * RESIDENT)]:
        cache.misses(number)
    assert sum(map(cache.misses, range(50))) <= 5


def test_small_values_are_preferred():
    rng, cache = random.Random(1), Cache()
    for number in rng.choices(range(2000), k=10_000):
        cache.misses(number, 4000 if number % 2 else 200)
    large = sum(int(key) % 2 for key in cache.db.keys())
    assert cache.db.size() - large > 4 * large


def test_a_key_that_was_just_written_can_be_read_back():
    rng, cache = random.Random(1), Cache()
    for number in range(1, 150):
        for _ in range(100):
            cache.misses(rng.randrange(RESIDENT))
        assert cache.misses(-number, rng.choice([10, 15_000, 100_000, 450_000]))
        assert not cache.misses(-number)


def test_a_large_key_stays_while_it_is_in_use_and_no_longer():
    rng, cache = random.Random(1), Cache()
    cache.misses(-1, 100_000)
    for turn in range(200):
        for _ in range(50):
            cache.misses(popular(rng))
        assert turn > 50 or not cache.misses(-1)
    for _number in range(20_000):
        cache.misses(10_000 + popular(rng))
    assert not cache.db.exists(b"-1")


def test_during_a_fork_reads_count_only_once_evictions_have_copied_the_pages():
    cache = Cache(step_ms=1000)
    cache.misses(0)
    cache.state.has_child = True
    before = cache.db.access_field(b"0")
    assert not cache.misses(0) and cache.db.access_field(b"0") == before
    for number in range(1, 5000):
        cache.misses(number)
        assert not cache.misses(0) or number < 2 * RESIDENT


def test_the_age_of_an_unused_key_does_not_overflow():
    cache = Cache()
    for number in range(100):
        cache.misses(number)
    weighted = cache.state.weighted
    for _ in range(40):
        weighted.clock.now += AGE_MAX // 4
        cache.evictor.on_cron(0)
    fields = map(cache.db.access_field, cache.db.keys())
    assert {(weighted.uses_of(field), weighted.age_of(field)) for field in fields} == {(1, AGE_MAX)}


def test_the_clock_knows_roughly_when_each_tick_was():
    rng, second = random.Random(1), 1_000_000
    clock, seconds = AccessClock(second), []
    for _ in range(100):
        steps = rng.choice([(0,), (1,), (0, 0, 0, 1), (1, 30)])
        for step in [rng.choice([1, 600, 20 * DAY_S]), *rng.choices(steps, k=50)]:
            second += step
            clock.tick(second)
            seconds.append(second)
    assert len(clock.ticks) <= POINTS_MAX
    clock.set_second(second - DAY_S)  # setting the wall clock back changes no idle time
    for age, then in enumerate(reversed(seconds)):
        assert clock.seconds_of(age) == pytest.approx(second - then, rel=0.15, abs=1)


@pytest.mark.gossamer(enable_debug_command="yes")
def test_object_shows_idle_time_and_uses_across_a_switch_and_a_reload(redis_server, redis_client):
    def usage(key):
        return redis_client.object("idletime", key), redis_client.object("freq", key)

    redis_server.clock.stop()
    redis_client.mset({"unused": 1, "used": 2})
    redis_server.clock.shift(100)
    redis_client.config_set("maxmemory-policy", "allkeys-weighted")
    assert usage("unused") == (100, 1)
    redis_client.restore("restored", 0, redis_client.dump("used"), idletime=5000)
    assert usage("restored") == (5000, 1)
    for _ in range(3):
        redis_server.clock.shift(10)
        redis_client.get("used")
    redis_server.clock.shift(40 * DAY_S)
    expected = [(40 * DAY_S + 130, 1), (40 * DAY_S, 5)]
    assert [usage("unused"), usage("used")] == expected
    redis_client.execute_command("DEBUG", "RELOAD")
    assert [usage("unused"), usage("used")] == expected


def test_misses_of_evicted_keys_are_counted_in_memory_that_counts_against_the_limit(redis_client):
    def used():
        return redis_client.info("memory")["used_memory"]

    def evicted_misses(keys):
        redis_client.config_resetstat()
        redis_client.exists(*keys)
        stats = redis_client.info("stats")
        return stats["keyspace_misses_evicted"] / stats["keyspace_misses"]

    redis_client.config_set("maxmemory-policy", "allkeys-weighted")
    limit = used() + 1_000_000
    redis_client.config_set("maxmemory", limit)
    for number in range(1500):
        redis_client.set(number, bytes(SIZE))
    assert used() < limit + 2 * SIZE
    assert evicted_misses(range(1500)) > 0.95
    assert evicted_misses(range(2000, 3000)) < 0.01
    before = used()
    redis_client.config_set("maxmemory-policy", "allkeys-lru")
    assert before - used() > 20_000
    assert "keyspace_misses_evicted" not in redis_client.info("stats")

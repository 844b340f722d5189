"""Under a weighted policy, a key that was used stays for a quarter of the time that exact LRU would keep it."""

import random
from collections import OrderedDict, defaultdict

import pytest

from gossamer.base.clock import ManualClock
from gossamer.keyspace.eviction import Evictor
from gossamer.server.assembly import assemble_engine

RESIDENT = 1000
LIFETIME = 1600  # about the reads for which LRU keeps an unused key
STEP_US = 120_000_000 // LIFETIME
TTL_S = 10**8
POLICIES = ["allkeys-weighted", "volatile-weighted"]


class Cache:
    """An engine with room for about RESIDENT cached values, beside a model of exact LRU that gets the same requests."""

    def __init__(self, policy="allkeys-weighted", size=200, step_us=STEP_US, by_slot=False, prefix=""):
        self.clock = ManualClock()
        self.engine = assemble_engine(self.clock)
        self.keyspace = self.engine.keyspace
        if by_slot:
            self.keyspace.keep_by_slot()
        self.evictor = Evictor(self.keyspace)
        self.client = self.engine.new_client()
        self.size, self.step_us, self.prefix = size, step_us, prefix
        self.rest_us = 0
        self.rng = random.Random(1)
        self.lru = OrderedDict()  # the bytes, by database and key
        self.lru_bytes = 0
        self.watched = {}  # the time of last use of the keys that are never used again
        self.resident = []  # those that the engine still has
        self.lifetimes = defaultdict(dict)  # of those, by policy
        self.call("CONFIG", "SET", "maxmemory-policy", policy, "maxmemory-eviction-tenacity", 100)
        self.limit(RESIDENT * (size + 40))

    def call(self, *words):
        self.engine.begin_iteration()
        self.engine.execute(
            self.client, [each if isinstance(each, bytes) else str(each).encode() for each in words]
        )
        reply = self.client.reply.out.getvalue()
        self.client.reply.out.truncate(0)
        assert not reply.startswith(b"-"), reply
        return reply

    def value(self, size):
        return bytes(size)

    def limit(self, room_bytes):
        self.room_bytes = room_bytes
        self.call("CONFIG", "SET", "maxmemory", room_bytes)

    def used(self, key, db=0):
        """Tell the model of a use, and let both evict."""
        name, now = (db, key.encode()), self.clock.now_us()
        database = self.keyspace.databases[db]
        assert database.find(name[1])
        size = database.found_bytes(name[1])
        self.lru_bytes += size - self.lru.pop(name, 0)
        self.lru[name] = size
        while self.lru_bytes > self.room_bytes:
            name, size = self.lru.popitem(last=False)
            self.lru_bytes -= size
            if name in self.watched:
                self.lifetimes["lru"][name] = now - self.watched[name]
        by_slot = database.by_slot
        tables_bytes = len(by_slot.all) * by_slot.nothing.bytes_used if by_slot else 0
        assert self.evictor.perform(self.keyspace.used_bytes() - tables_bytes, self.clock)
        self.resident = [each for each in self.resident if self.keyspace.databases[each[0]].exists(each[1])]
        for name in self.resident:
            self.lifetimes["weighted"][name] = now - self.watched[name]

    def write(self, key, size, db=0, is_list=False):
        self.call("SELECT", db)
        if is_list:
            for _ in range(10):
                self.call("RPUSH", key, bytes(size // 10))
            self.call("EXPIRE", key, TTL_S)
        else:
            self.call("SET", key, self.value(size), "EX", TTL_S)
        self.call("SELECT", 0)
        self.used(key, db)

    def fill(self, numbers):
        for number in numbers:
            self.write(f"{self.prefix}{number}", self.size)

    def read(self, number):
        step_ms, self.rest_us = divmod(self.rest_us + self.step_us, 1000)
        self.clock.advance_ms(step_ms)
        key = f"{self.prefix}{number}"
        if self.call("STRLEN", key) == b":0\r\n":
            self.call("SET", key, self.value(self.size), "EX", TTL_S)
        self.used(key)

    def run(self, lifetimes, size=1000, db=0, is_list=False, every=50):
        """Read popular keys, and write a watched key after `every` reads."""
        for turn in range(int(lifetimes * LIFETIME)):
            if turn % every == 0:
                key = f"watched:{len(self.watched)}"
                self.watched[db, key.encode()] = self.clock.now_us()
                self.resident.append((db, key.encode()))
                self.write(key, size, db, is_list)
            self.read(int((100 * RESIDENT) ** self.rng.random()))

    def least_share(self):
        """Of its lifetime under LRU, that a watched key has stayed."""
        ours, lru = self.lifetimes["weighted"], self.lifetimes["lru"]
        assert len(lru) >= 5
        return min(ours.get(name, 0) / lifetime for name, lifetime in lru.items())

    def count(self, keys):
        return int(self.call("EXISTS", *keys)[1:])


KINDS = {
    "session": (200, {"size": 1000}),
    "session in database 1": (200, {"size": 1000, "db": 1}),
    "list": (800, {"size": 10_000, "is_list": True, "every": 100}),
    "list in database 1": (800, {"size": 10_000, "is_list": True, "every": 100, "db": 1}),
    "lock among tiny values": (4, {"size": 36}),
}


@pytest.mark.parametrize("policy", POLICIES)
@pytest.mark.parametrize("kind", KINDS)
def test_every_kind_of_key_stays_from_the_first_eviction_on(kind, policy):
    size, watched = KINDS[kind]
    cache = Cache(policy, size)
    cache.run(4, **watched)
    assert cache.least_share() >= 0.25


@pytest.mark.parametrize("lifetime_s", [0.1, 3, 300_000])
def test_the_share_does_not_depend_on_how_fast_the_cache_turns_over(lifetime_s):
    cache = Cache(step_us=int(lifetime_s * 10**6 / LIFETIME))
    cache.run(4)
    assert cache.least_share() >= 0.25


@pytest.mark.parametrize("prefix", ["", "{one slot}"])
def test_keys_stay_on_a_cluster_node(prefix):
    cache = Cache(by_slot=True, prefix=prefix)
    cache.run(4)
    assert cache.least_share() >= 0.25


@pytest.mark.parametrize("before", ["allkeys-lru", "allkeys-lfu", "volatile-weighted"])
def test_keys_stay_after_a_switch_of_the_policy(before):
    cache = Cache(before)
    for number in range(2 * RESIDENT):
        cache.read(number)
    cache.call("CONFIG", "SET", "maxmemory-policy", "allkeys-weighted")
    cache.run(3)
    assert cache.least_share() >= 0.25


@pytest.mark.parametrize("most_idle_s", [0, 5, 5000])
def test_keys_stay_after_a_load(most_idle_s):
    cache = Cache()
    cache.fill([0])
    payload = cache.call("DUMP", 0).split(b"\r\n", 1)[1][:-2]
    for number in range(1, RESIDENT):
        cache.call("RESTORE", number, 0, payload, "IDLETIME", most_idle_s * (RESIDENT - number) // RESIDENT)
        cache.used(str(number))
    cache.run(2.5)
    assert cache.least_share() >= 0.25


@pytest.mark.parametrize("factor", [0.3, 0.7])
def test_keys_stay_when_maxmemory_is_lowered(factor):
    cache = Cache()
    room_bytes = cache.room_bytes
    cache.limit(int(room_bytes / factor))
    cache.run(2 / factor)
    cache.limit(room_bytes)
    cache.run(1.5)
    assert cache.least_share() >= 0.25


def test_keys_stay_when_writes_slow_down():
    cache = Cache()
    cache.fill(range(3 * RESIDENT))
    cache.run(2.5)
    assert cache.least_share() >= 0.25


def test_keys_stay_through_a_burst_of_writes():
    cache = Cache()
    cache.run(2)
    cache.fill(range(-RESIDENT // 2, 0))
    cache.run(1.5)
    assert cache.least_share() >= 0.25


@pytest.mark.parametrize("by_slot", [False, True])
def test_the_few_old_keys_are_found_among_fresh_ones(by_slot):
    cache = Cache(by_slot=by_slot, size=20, step_us=0)
    cache.limit(300_000)
    cache.fill(range(600))
    for turn in range(25):
        cache.clock.advance_ms(1000)
        assert cache.call("TOUCH", *range(600)) == b":600\r\n"
        cache.write(f"large:{turn}", 30_000)
    assert cache.count(f"large:{turn}" for turn in range(22, 25)) == 3


def test_databases_are_sampled_by_size():
    cache = Cache()
    for number in range(RESIDENT):
        cache.write(str(number), 200, db=int(number % 10 == 0))
    sampled = [0, 0]
    for _ in range(300):
        cache.evictor.pool = []
        cache.evictor.fill_pool(cache.engine.limits.maxmemory_policy, 1)
        for db in {candidate.db_index for candidate in cache.evictor.pool}:
            sampled[db] += 1
    assert sampled[0] > 4 * sampled[1] > 0


def test_a_small_database_is_evicted_if_the_large_one_is_protected():
    cache = Cache(size=4)
    cache.limit(10**6)
    cache.fill(range(3000))
    for number in range(3000):
        cache.keyspace.databases[0].protected.add(b"%d" % number)
    for number in range(20):
        cache.write(str(number), 400_000, db=1)
        assert cache.keyspace.used_bytes() <= 10**6


class CompressingCache(Cache):
    """Its values have the given size once they are compressed, and three times that while they wait."""

    def value(self, size):
        return self.rng.randbytes(size) + bytes(2 * size)

    def read(self, number):
        super().read(number)
        compression, used = self.engine.compression, self.keyspace.used_bytes()
        if compression.tick(self.clock.now_us(), used, False):
            compression.run_slice(self.clock, used)


@pytest.mark.slow
def test_a_fresh_key_stays_as_long_among_compressed_values():
    cache = CompressingCache()
    cache.call("CONFIG", "SET", "value-compression", "yes")
    cache.run(5)
    assert cache.keyspace.databases[0].compressed.count > 0.7 * RESIDENT
    assert cache.least_share() >= 0.25

"""maxmemory: which keys are evicted when memory is short, under each policy.

As in Redis, a few keys sampled from each database compete for a pool of sixteen candidates that persists between
evictions, which approximates LRU or LFU without keeping keys in order. The hash table's buckets are sampled whole and
in sequence, so that the next one can be prefetched into the CPU cache; hashing makes their contents random.
The weighted policies sample databases and slot tables by their size, and keep sampling while all candidates are fresh.

Invariants: every evicted key is reported to the listener (replicas get a DEL); no protected key (BLESS) is evicted.
"""

from typing import Final, final

from librt.strings import read_i64_le
from mypy_extensions import i64, mypyc_attr

from gossamer.base.clock import Clock
from gossamer.base.intrinsics import (
    hash_of,
    lent,
    load,
    prefetch_item,
    prefetch_span,
    truncated,
)
from gossamer.base.limits import (
    POLICY_LFU,
    POLICY_LRU,
    POLICY_NOEVICTION,
    POLICY_RANDOM,
    POLICY_TTL,
    POLICY_VOLATILE,
    POLICY_WEIGHTED,
    Limits,
)
from gossamer.datatypes.arena import HANDLE_BYTES, LOCATION_BYTES, Arena
from gossamer.datatypes.buckets import (
    DIRECTORY_SLOT_BYTES,
    META_ARENA,
    META_EXPIRE,
    META_KEY_OBJECT,
    META_OBJECT,
    reference_before,
)
from gossamer.datatypes.packed_table import NEVER, PackedTable, cursor_to_nth, find_random
from gossamer.keyspace.access import lfu_decayed
from gossamer.keyspace.database import BUCKET_SHARE_BYTES, Database
from gossamer.keyspace.events import NOTIFY_EVICTED
from gossamer.keyspace.evicted_keys import identity_of
from gossamer.keyspace.free_blocks import sort_free_blocks
from gossamer.keyspace.keyspace import Keyspace
from gossamer.keyspace.reuse import AGE_MASK, AGE_MAX
from gossamer.keyspace.stored_entry import prefetch_values
from gossamer.keyspace.weighted import MEAN_WEIGHT, WeightedPolicy

POOL_SIZE: Final = 16
WEIGHTED_POOL_MIN: Final = 6
BATCH: Final = 4  # buckets or victims that are prefetched together
KEYS_PER_CLOCK_CHECK: Final = 16  # keys evicted between clock checks
SAMPLES_MAX: Final = 100  # give up after this many samples that found only protected or hidden keys
LONG_SEARCH_ROUNDS: Final = 16
SEARCHED_KEYS_MAX: Final = 16384  # sampled in search of a key that is not fresh
SEARCH_PASSES: Final = 4  # or this many times all keys, since a cluster node's samples are random
BUCKET_BYTES: Final = 512  # typical size of a bucket, for prefetching
BUCKET_SURPLUS: Final = 3  # about the keys by which whole buckets enlarge a single sample
BUCKET_HEAD_BYTES: Final = 32
DRAWN_MIN_BUCKETS: Final = 256
DRAWN_SLOTS: Final = 16  # few buckets have more entries
DRAWS_MAX: Final = 8
HEAD_BYTES: Final = 5  # of an entry: the key's length, the meta byte and the access field
CHECKED_BUCKETS_MAX: Final = 256  # by one call of limit_ages()
_TENACITY_STEP: Final = 1.15


@final
@mypyc_attr(acyclic=True)
class Candidate:
    """A key that may be evicted; the highest score is evicted first."""

    def __init__(self) -> None:
        self.score: i64 = 0
        self.key: bytes = b""
        self.tag: i64 = 0  # a byte of the key's hash, which saves most comparisons of keys
        self.db_index: i64 = 0
        self.access: i64 = 0  # the key's access field when it was sampled
        self.handle: i64 = -1  # of its value in the arena, if it was there


@final
class Evictor:
    """Frees memory by evicting keys; owns the pool of candidates."""

    def __init__(self, keyspace: Keyspace) -> None:
        self.keyspace: Keyspace = keyspace
        self.limits: Limits = keyspace.state.limits
        self.pool: list[Candidate] = []  # by score, lowest first
        self.spare: Candidate | None = None  # reused, which is faster than a new one
        self.prepared: i64 = 0  # weighted evictions whose samples were taken in advance
        self.eligible: i64 = 0  # keys in all databases, as last counted
        self.pool_policy: i64 = POLICY_NOEVICTION
        self.next_db: i64 = 0
        self.freed_bytes: i64 = 0
        self.saw_protected: bool = False  # a sample had a protected key
        self.unfinished: bool = False  # ran out of time: continue in the next iteration

    def perform(self, used_bytes: i64, clock: Clock) -> bool:
        """Evict until `used_bytes` would be within maxmemory; False if nothing evictable is left.

        If the time allowed by `maxmemory-eviction-tenacity` runs out, returns True and sets `unfinished`. Samples
        among protected keys may miss the few others, so memory may then exceed maxmemory by a quarter.
        """
        self.unfinished = False
        limits = self.limits
        excess: i64 = used_bytes - limits.maxmemory_bytes
        if limits.maxmemory_bytes == 0:
            return True
        state = self.keyspace.state
        weighted = state.weighted
        if weighted is not None and weighted.is_tick_due():
            weighted.tick(weighted.clock.second, state.has_child)
            self.measure(weighted)
        if excess <= 0:
            return True
        if state.expiry_paused:
            return True  # the data set must not change: a replica may be about to take over
        if limits.maxmemory_policy == POLICY_NOEVICTION or state.importing:
            return False
        limit_us: i64 = eviction_time_limit_us(limits.maxmemory_eviction_tenacity)
        until_us: i64 = -1  # most calls evict one key, and need not read the clock
        self.freed_bytes = 0
        self.saw_protected = False
        evicted: i64 = 0
        while self.freed_bytes < excess:
            if state.guard.is_backlogged:  # an evicted key would only move into the snapshot's buffer
                state.guard.defers_eviction = True
                return True
            if evicted == 1:
                until_us = clock.now_us() + limit_us
            if not self.evict_one():
                return self.saw_protected and excess - self.freed_bytes <= limits.maxmemory_bytes // 4
            evicted += 1
            if limit_us >= 0 and evicted % KEYS_PER_CLOCK_CHECK == 0:
                sort_free_blocks()
                if clock.now_us() >= until_us:
                    self.unfinished = self.freed_bytes < excess
                    return True
        return True

    def evict_one(self) -> bool:
        """Evict one key according to the policy; False if there is none."""
        policy: i64 = self.limits.maxmemory_policy
        keyspace = self.keyspace
        if policy & POLICY_RANDOM and not keyspace.state.hidden_slots and keyspace.protected_keys() == 0:
            return self.evict_random(policy)
        weighted = keyspace.state.weighted
        if policy != self.pool_policy:
            self.pool = []
            self.pool_policy = policy
            if weighted is not None:
                weighted.forget_horizon()
        if weighted is None:
            return self.evict_sampled(policy)
        if weighted.eviction_tick != weighted.clock.now:
            self.measure(weighted)
            if weighted.begin_evicting():
                self.pool = []
        if not self.evict_weighted(weighted, policy):
            return False
        self.prepared -= 1
        if self.prepared <= 0:
            self.prepare_batch(weighted, policy)
        return True

    def evict_weighted(self, weighted: WeightedPolicy, policy: i64) -> bool:
        """Evict the best candidate that is not fresh or, if a search finds none, the oldest."""
        samples: i64 = self.limits.maxmemory_samples + BUCKET_SURPLUS
        rounds: i64 = 0
        while True:
            while self.pool and weighted.is_old_enough(self.pool[-1].access):
                if self.evict_best(policy):
                    return True
            self.prepared = 0
            rounds += 1
            if rounds >= LONG_SEARCH_ROUNDS and rounds & (rounds - 1) == 0:
                self.eligible = 0  # gives each database a full sample: only a small one may have a victim
            if self.fill_pool(policy, samples) == 0:
                return False
            if not self.pool:
                if rounds >= SAMPLES_MAX:
                    return False
            elif rounds * samples >= min(SEARCH_PASSES * self.eligible, i64(SEARCHED_KEYS_MAX)):
                if weighted.end_search(self.pool[-1].access):
                    self.pool = []
                    self.fill_pool(policy, BATCH * samples)
                    rounds = 0

    def prepare_batch(self, weighted: WeightedPolicy, policy: i64) -> None:
        """Take the samples for the next evictions now, so that the cache misses of their victims overlap."""
        self.prepared = BATCH
        self.fill_pool(policy, BATCH * (self.limits.maxmemory_samples + BUCKET_SURPLUS))
        pool = self.pool
        first: i64 = max(i64(0), i64(len(pool)) - BATCH)
        for i in range(first, i64(len(pool))):
            arena = self.arena_of(pool[i])
            if arena is not None:
                arena.prefetch_page(pool[i].handle)
            hash_of(pool[i].key)  # which the key then keeps
        for i in range(first, i64(len(pool))):
            weighted.evicted.prefetch(identity_of(hash_of(pool[i].key), pool[i].db_index))
            arena = self.arena_of(pool[i])
            if arena is not None:
                arena.prefetch_start(pool[i].handle)

    def arena_of(self, candidate: Candidate) -> Arena | None:
        """The arena in which a candidate's handle can be prefetched. The handle may be free or reused by now."""
        arena = self.keyspace.databases[candidate.db_index].table.arena
        return arena if arena is not None and 0 <= candidate.handle < arena.handles else None

    def evict_sampled(self, policy: i64) -> bool:
        for _ in range(i64(SAMPLES_MAX)):
            if self.fill_pool(policy, self.limits.maxmemory_samples) == 0:
                return False
            while self.pool:
                if self.evict_best(policy):
                    return True
        return False

    def evict_best(self, policy: i64) -> bool:
        """Take the best candidate from the pool; False if it may no longer be evicted."""
        candidate = self.pool.pop()
        self.spare = candidate
        database = self.keyspace.databases[candidate.db_index]
        if not self.is_eligible(database, candidate, policy):
            return False
        self.evict(database, candidate.key)
        return True

    def evict_random(self, policy: i64) -> bool:
        """Evict a random key of the next database that has one."""
        databases = self.keyspace.databases
        volatile: bool = policy & POLICY_VOLATILE != 0
        for _ in range(i64(len(databases))):
            self.next_db = self.next_db + 1 if self.next_db + 1 < len(databases) else i64(0)
            if databases[self.next_db].eligible_keys(volatile) > 0:
                database = databases[self.next_db]
                if self.draw_in_sequence(database, volatile):
                    key = database.table.found_key()
                elif volatile:
                    self.pool = []
                    self.sample(database, policy, 1)
                    key = self.pool[self.keyspace.state.rng.below(len(self.pool))].key
                    self.pool = []
                else:
                    database.enter_random(database.state.rng)
                    find_random(database.table, self.keyspace.state.rng)
                    key = database.table.found_key()
                self.evict(database, key)
                return True
        return False

    def draw_in_sequence(self, database: Database, volatile: bool) -> bool:
        """Give each key of a large table's next buckets an equal chance. If one is drawn, the cursor is on it."""
        table = database.table
        buckets: i64 = table.bucket_count()
        if database.by_slot is not None or buckets < DRAWN_MIN_BUCKETS:
            return False
        for _ in range(i64(DRAWS_MAX)):
            index: i64 = database.next_sample if database.next_sample < buckets else i64(0)
            database.next_sample = index + 1
            prefetch_item(table.buckets, index + 4, BUCKET_BYTES)
            nth: i64 = self.keyspace.state.rng.next_u32() & (DRAWN_SLOTS - 1)
            if cursor_to_nth(table, index, lent(table.buckets[index]), nth) and (
                table.at_expire != 0 or not volatile
            ):
                if table.at_meta & META_ARENA:
                    table.own_arena().prefetch_location(table.found_reference())
                return True
        return False

    def evict(self, database: Database, key: bytes) -> None:
        """Remove a key, expired or not, and report it to the listener."""
        before: i64 = database.used_bytes()
        database.locate(key)
        table = database.table
        if table.at_meta & META_ARENA:
            # The next value is likely to take its cell.
            table.own_arena().prefetch_value(table.found_reference())
        access: i64 = table.at_extra
        expire_ms: i64 = table.at_expire
        database.discard_found_timed(b"eviction-del")
        freed: i64 = before - database.used_bytes()
        state = self.keyspace.state
        if state.weighted is not None:
            freed -= state.weighted.record_eviction(
                key, database.index, access, expire_ms, freed, state.has_child
            )
        self.freed_bytes += freed
        state.evicted_keys += 1
        state.listener.on_modified(key, database.index)
        state.notify(NOTIFY_EVICTED, b"evicted", key, database.index)
        state.listener.on_removed_by_server(key, database.index, True)
        modules = self.keyspace.modules
        if modules.active:
            before = modules.used_bytes()
            modules.deliver()
            self.freed_bytes += max(i64(0), before - modules.used_bytes())

    def is_eligible(self, database: Database, candidate: Candidate, policy: i64) -> bool:
        """Whether a candidate from the pool still exists and may still be evicted."""
        key = candidate.key
        if database.is_hidden(key) or database.protected.contains(key) or not database.locate(key):
            return False
        if policy & POLICY_WEIGHTED and database.table.at_extra != candidate.access:
            return False
        return policy & POLICY_VOLATILE == 0 or database.table.at_expire != 0

    # -- what the weighted policies need from the databases -----------------------------------------------

    def measure(self, weighted: WeightedPolicy) -> None:
        keyspace = self.keyspace
        eligible: i64 = 0
        for database in keyspace.databases:
            eligible += database.eligible_keys(self.limits.maxmemory_policy & POLICY_VOLATILE != 0)
        self.eligible = eligible
        used: i64 = keyspace.used_bytes()
        weighted.measure(eligible, used // max(keyspace.size(), i64(1)))
        weighted.retention.measure(
            weighted.clock.now, keyspace.state.now_ms, used, self.limits.maxmemory_bytes
        )

    def on_cron(self, now_ms: i64) -> None:
        state = self.keyspace.state
        weighted = state.weighted
        if weighted is not None and not state.has_child and not state.guard.is_on:
            self.measure(weighted)
            weighted.evicted.fit(weighted.keys, self.limits.maxmemory_bytes)
            self.limit_ages(weighted)

    def limit_ages(self, weighted: WeightedPolicy) -> None:
        """Visit every key within AGE_MAX ticks, so that no age overflows and makes an unused key look new."""
        ticks: i64 = weighted.clock.now - weighted.checked_tick
        weighted.checked_tick = weighted.clock.now
        databases = self.keyspace.databases
        for _ in range(min(ticks * (1 + self.keyspace.size() // AGE_MAX), i64(CHECKED_BUCKETS_MAX))):
            database = databases[weighted.checked_db]
            keys: list[bytes] = []
            weighted.checked_cursor = database.scan(weighted.checked_cursor, keys)
            if weighted.checked_cursor == 0:
                weighted.checked_db = (weighted.checked_db + 1) % i64(len(databases))
            for key in keys:
                if database.locate(key) and weighted.age_of(database.table.at_extra) > AGE_MAX:
                    uses = weighted.uses_of(database.table.at_extra)
                    database.table.set_found_extra(weighted.field_with(uses, AGE_MAX))

    # -- the pool -----------------------------------------------------------------------------------------

    def fill_pool(self, policy: i64, samples: i64) -> i64:
        """Offer a sample of every database to the pool; returns the total number of evictable keys."""
        eligible: i64 = 0
        databases = self.keyspace.databases
        for i in range(self.keyspace.used_count()):
            if databases[i].by_slot is None and databases[i].table.count == 0:
                continue
            database = databases[i]
            count: i64 = database.eligible_keys(policy & POLICY_VOLATILE != 0)
            if count > 0:
                eligible += count
                if policy & POLICY_WEIGHTED:
                    self.sample_share(
                        database, policy, float(samples * count) / float(max(count, self.eligible))
                    )
                else:
                    self.sample(database, policy, samples)
        self.eligible = eligible
        return eligible

    def worst_score(self) -> i64:
        """The score that a key must exceed to enter the pool."""
        # Filling up the pool with poor candidates takes time, and the weighted policies gain nothing from it.
        enough: i64 = i64(WEIGHTED_POOL_MIN) if self.pool_policy & POLICY_WEIGHTED else i64(POOL_SIZE)
        return self.pool[0].score if len(self.pool) >= enough else i64(-1)

    def offer_found(self, database: Database, score: i64) -> None:
        """Insert the entry at the table's cursor into the pool. Its score must exceed worst_score()."""
        pool = self.pool
        n: i64 = len(pool)
        table = database.table
        key = table.found_key()
        if database.is_hidden(key):  # its slot is being imported, and the source node may still change it
            return
        if database.protected.contains(key):
            self.saw_protected = True
            return
        handle: i64 = table.found_reference() if table.at_meta & META_ARENA else i64(-1)
        if handle >= 0:
            table.own_arena().prefetch_location(handle)
        tag: i64 = load(table.buckets[table.at_bucket], table.at_slot, 1)
        at: i64 = n
        while at > 0:
            above = pool[at - 1]
            if above.score < score:
                break
            if above.tag == tag and above.score == score and above.db_index == database.index:
                if above.key == key:
                    return
            at -= 1
        candidate = pool[0] if n >= POOL_SIZE else self.spare
        self.spare = None
        if candidate is None:
            candidate = Candidate()
        candidate.score = score
        candidate.key = key
        candidate.tag = tag
        candidate.db_index = database.index
        candidate.access = table.at_extra
        candidate.handle = handle
        if n >= POOL_SIZE:
            for i in range(i64(1), at):  # drop the worst
                pool[i - 1] = pool[i]
            pool[at - 1] = candidate
        elif at == n:
            pool.append(candidate)
        else:
            pool.insert(at, candidate)

    # -- sampling -----------------------------------------------------------------------------------------

    def sample_share(self, database: Database, policy: i64, share: float) -> None:
        """Sample `share` keys on average, although buckets are sampled whole."""
        database.samples_due += share
        if database.samples_due >= 1.0:
            count = truncated(database.samples_due)
            surplus: i64 = max(-self.sample(database, policy, count), i64(0))
            database.samples_due -= float(count + surplus)

    def sample(self, database: Database, policy: i64, count: i64) -> i64:
        """Offer the pool at least `count` eligible entries, or all if there are fewer; returns how many are missing."""
        by_slot = database.by_slot
        if by_slot is None:
            return self.sample_table(database, policy, count)
        tables = by_slot.all
        n: i64 = len(tables)
        rng = self.keyspace.state.rng
        index: i64 = (
            by_slot.draw_by_size(policy & POLICY_VOLATILE != 0, rng)
            if policy & POLICY_WEIGHTED
            else rng.below(n)
        )
        tries_left: i64 = n
        while tries_left > 0 and count > 0:
            table = tables[index]
            if (table.expires_count if policy & POLICY_VOLATILE else table.count) > 0:
                database.enter(table)
                count = self.sample_table(database, policy, count)
            index = index + 1 if index + 1 < n else i64(0)
            tries_left -= 1
        return count

    def sample_table(self, database: Database, policy: i64, count: i64) -> i64:
        """Offer up to `count` entries of the current table; returns how many are still needed."""
        table = database.table
        volatile: bool = policy & POLICY_VOLATILE != 0
        buckets: i64 = table.bucket_count()
        index: i64 = database.next_sample
        if index >= buckets or database.by_slot is not None or policy & POLICY_RANDOM:
            index = self.keyspace.state.rng.below(buckets)
        tries_left: i64 = buckets
        while tries_left > 0 and count > 0:
            if not volatile or table.earliest[index] != NEVER:
                if database.by_slot is None:
                    self.prefetch_after(table, index)
                count -= self.sample_bucket(database, index, lent(table.buckets[index]), policy)
            index += 1
            if index == buckets:
                index = 0
            tries_left -= 1
        database.next_sample = index
        return count

    def prefetch_after(self, table: PackedTable, index: i64) -> None:
        """Take the next buckets a step further: their heads, several at once; their entries; their values' sizes."""
        if index & (BATCH - 1) == 0:
            for ahead in range(index + BATCH, index + 2 * BATCH):
                prefetch_item(table.buckets, ahead, BUCKET_HEAD_BYTES)
        if index + 2 < len(table.buckets):
            prefetch_span(table.buckets[index + 2], 0, 2 * BUCKET_BYTES)
            weighted = self.keyspace.state.weighted
            if weighted is not None and table.arena is not None and not has_equal_sizes(table, weighted):
                prefetch_values(table.arena, lent(table.buckets[index + 1]), False)

    def sample_bucket(self, database: Database, index: i64, bucket: bytes, policy: i64) -> i64:
        """Offer the eligible entries of one bucket; returns their number. Most need only their head read."""
        table = database.table
        state = self.keyspace.state
        weighted = state.weighted
        volatile: bool = policy & POLICY_VOLATILE != 0
        mean_bytes: i64 = i64(0) if weighted is None else truncated(weighted.mean_bytes)
        worst = self.worst_score()
        skips_sizes: bool = weighted is not None and has_equal_sizes(table, weighted)
        n: i64 = 0
        slot: i64 = 0
        end: i64 = len(bucket)
        while slot < end:
            entry: i64 = end - load(bucket, slot + 1, 2)
            head = load(bucket, entry, HEAD_BYTES)
            if not volatile or head >> 8 & META_EXPIRE:
                n += 1
                score: i64 = 0
                if policy & POLICY_LRU:
                    score = (state.access_now - (head >> 16)) & 0xFFFFFF
                elif weighted is not None:
                    usage = weighted.usage_of(head >> 16)
                    size: i64 = mean_bytes
                    weight: float = MEAN_WEIGHT
                    age: i64 = usage & AGE_MASK
                    if age > weighted.fresh_age and not (skips_sizes and head >> 8 & META_ARENA):
                        size = entry_size(database, index, bucket, slot, end)
                        weight = weighted.weight(size)
                    score = weighted.sampled_score(usage, size, weight)
                elif policy & POLICY_LFU:
                    score = 255 - lfu_decayed(head >> 16, state.access_now >> 8, self.limits)
                elif policy & POLICY_TTL:
                    score = NEVER - read_i64_le(bucket, entry + HEAD_BYTES)
                if score > worst:
                    table.cursor_to_slot(index, slot, end)
                    self.offer_found(database, score)
                    worst = self.worst_score()
            end = entry
            slot += DIRECTORY_SLOT_BYTES
        if weighted is not None:
            weighted.horizon.samples += n
        if volatile and n == 0:
            table.earliest[index] = NEVER  # no expiring keys are left here: skip it next time
        return n


def has_equal_sizes(table: PackedTable, weighted: WeightedPolicy) -> bool:
    """Whether the longest value in the arena is of about the mean size. Reading a size costs a cache miss."""
    return table.arena is not None and 0.75 < float(table.arena.longest()) / weighted.mean_bytes < 1.125


def entry_size(database: Database, index: i64, bucket: bytes, slot: i64, end: i64) -> i64:
    """About the bytes of the entry that has this slot and end in a bucket of the current table."""
    size = load(bucket, slot + 1, 2)
    meta: i64 = bucket[end - size + 1]
    if meta & (META_OBJECT | META_KEY_OBJECT):
        database.table.cursor_to_slot(index, slot, end)
        return database.found_bytes(database.table.found_key())
    if meta & META_ARENA:
        size += (
            database.table.own_arena().length(reference_before(bucket, end)) + HANDLE_BYTES + LOCATION_BYTES
        )
    return size + DIRECTORY_SLOT_BYTES + BUCKET_SHARE_BYTES


def eviction_time_limit_us(tenacity: i64) -> i64:
    """How long one call may evict at `maxmemory-eviction-tenacity` 0 to 100; -1: without limit."""
    if tenacity >= 100:
        return -1
    if tenacity <= 10:
        return 50 * tenacity
    limit: float = 500.0
    step: i64 = tenacity
    while step > 10:
        limit *= _TENACITY_STEP
        step -= 1
    return int(limit)

"""What all databases of one server share: the time of the current command, limits, counters, the listener.

The caller sets the time before each command; nothing here reads a clock.
"""

from collections.abc import Callable
from typing import Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64

from gossamer.base.clock import Clock, no_delay
from gossamer.base.compat import Compat
from gossamer.base.lazy import AwaitsLibrary, awaits_no_library
from gossamer.base.limits import POLICY_LFU, POLICY_WEIGHTED, Limits
from gossamer.base.rng import Random64
from gossamer.datatypes.packed_table import NEVER
from gossamer.keyspace.change_guard import ChangeGuard
from gossamer.keyspace.compression.compressor import Compressor
from gossamer.keyspace.events import NOTIFY_SUBKEYS, KeyspaceListener
from gossamer.keyspace.lazyfree import LazyFree
from gossamer.keyspace.prefetch import Prefetcher
from gossamer.keyspace.weighted import WeightedPolicy

ACCESS_LRU: Final = 0
ACCESS_LFU: Final = 1
ACCESS_WEIGHTED: Final = 2
LFU_INIT_VALUE: Final = 5


@final
class KeyspaceState:
    """The state shared by every Database of a Keyspace."""

    def __init__(self, limits: Limits, rng: Random64, listener: KeyspaceListener) -> None:
        self.limits: Limits = limits
        self.rng: Random64 = rng
        self.listener: KeyspaceListener = listener
        self.delay: Callable[[i64], None] = no_delay
        self.stopwatch: Clock | None = None  # set while expiry and eviction latency is measured
        self.now_ms: i64 = 0  # Unix time, written once per command
        self.access_mode: i64 = ACCESS_LRU
        # The access field (access.py) of a key created now. LRU: seconds, 24 bits; LFU: 16-bit minutes << 8 | counter.
        self.access_now: i64 = 0
        self.weighted: WeightedPolicy | None = None  # set with ACCESS_WEIGHTED
        self.idle_added_at_load_s: i64 = 0  # added to the idle times that a snapshot states
        self.notify_mask: i64 = 0
        self.cursor_tag: i64 = 0  # set in a group: marks this process's scan cursors (commands/scan.py)
        self.has_child: bool = False  # a fork is running: reads skip the access field, to avoid copy-on-write
        self.prefetcher: Prefetcher | None = None  # created once a database is large enough
        self.touches: bool = True  # reads update the access field (off for CLIENT NO-TOUCH)
        # Normally an expired key is removed on access. On a replica and while loading, the primary controls expiry:
        # expired keys are then hidden, or stay visible to the commands that are being replayed.
        self.expiry_paused: bool = False  # CLIENT PAUSE: expired keys are hidden, not removed
        self.expires_now: bool = True
        self.hides_expired: bool = True
        # On a replica: the release that the primary behaves as, judged by the last snapshot received.
        self.primary_compat: Compat | None = None
        self.importing: bool = False  # import-mode on a primary: nothing expires or is evicted
        self.hidden_slots: frozenset[int] = frozenset()  # slots being imported, still owned by another node
        self.lazyfree: LazyFree = LazyFree()
        self.guard: ChangeGuard = ChangeGuard(self.lazyfree)
        self.compressor: Compressor | None = None
        self.compressed_min_bytes: i64 = NEVER  # a shorter value is stored as it is
        self.keeps_up_with_load: Callable[[], bool] | None = None  # see compression/background.py
        # Gives a library's vector room without copying it; see Heap.reserve() in server/process/heap.py.
        self.reserve_vector: Callable[[int, int, int, int], None] | None = None
        self.awaits_library: AwaitsLibrary = awaits_no_library
        self.dirty: i64 = 0  # changes since the last save
        self.forgotten_changes: i64 = 0  # taken out of `dirty` so far
        self.forgotten_times: i64 = 0  # keeps version() from repeating after a load
        self.scratch: BytesWriter = BytesWriter()  # for short strings; valid within one call
        self.hits: i64 = 0
        self.misses: i64 = 0
        self.evicted_misses: i64 = 0  # the misses of keys that a weighted policy has evicted
        self.expired_keys: i64 = 0
        self.expired_fields: i64 = 0
        self.expired_keys_active: i64 = 0  # the subset removed by the expire cycle
        self.expired_fields_active: i64 = 0
        self.stale_hashes_percent: float = 0.0
        self.expired_stale_percent: float = 0.0
        self.expired_time_cap_reached: i64 = 0
        self.evicted_keys: i64 = 0
        self.defrag_share: i64 = 0  # percent of time allowed to the running defragmentation
        self.defrag_hits: i64 = 0  # blocks moved
        self.defrag_misses: i64 = 0  # blocks left in place
        self.defrag_us: i64 = 0
        self.payloads_sanitized: i64 = 0
        # Some value has needed an RDB version above 12, so each snapshot must check which version it needs.
        self.may_need_newer_rdb: bool = False
        self.loaded_rdb_version: int = 0  # of the last snapshot that was loaded
        self.used_databases: i64 = 0  # the databases from this index on have never had a key
        self.has_had_streams: bool = False  # if not, no key needs a look to know that RDB version 9 suffices
        self.routed_key: bytes | None = None  # cache: the last key that cluster routing hashed, and its slot
        self.routed_slot: i64 = 0
        # One set per outgoing slot migration: the (database, key) pairs that commands wrote although they were not
        # among the commands' key arguments.
        self.unnamed_writes: list[set[tuple[int, bytes]]] = []

    def removes_expired(self) -> bool:
        """Whether this server may delete expired keys and fields now. Otherwise they are at most hidden."""
        return self.expires_now and not self.expiry_paused

    def removes_for_write(self) -> bool:
        """Whether a write in import mode must first delete an expired key.

        Replicas would otherwise apply the write to the old value.
        """
        return self.importing and self.hides_expired and self.listener.is_writing()

    def is_replaying(self) -> bool:
        """Whether the running command was already accepted elsewhere: by a primary, an import source or an AOF."""
        return not (self.expires_now or self.hides_expired)

    def record_unnamed_write(self, db_index: i64, key: bytes) -> None:
        for db_keys in self.unnamed_writes:
            db_keys.add((int(db_index), key))

    def forget_changes(self, changes: i64) -> None:
        """Take changes out of `dirty`: they were saved, or the data set was replaced."""
        self.dirty -= changes
        self.forgotten_changes += changes
        self.forgotten_times += 1

    def total_changes(self) -> i64:
        """The changes that commands have made since the start. Expiry and eviction do not count."""
        return self.dirty + self.forgotten_changes

    def version(self, keys: i64) -> tuple[i64, i64, i64]:
        """A cache key for statistics computed over `keys` keys: it changes whenever the data set does.

        It also changes every second, since a load or a slot import in progress counts no changes.
        """
        changes: i64 = self.total_changes() + self.forgotten_times + self.expired_fields
        return changes, keys, self.now_ms // 1000

    def apply_policy(self) -> None:
        """Keep access fields as `maxmemory-policy` needs them. Those of existing keys are not converted."""
        if not self.limits.maxmemory_policy & POLICY_WEIGHTED:
            self.access_mode = ACCESS_LFU if self.limits.maxmemory_policy & POLICY_LFU else ACCESS_LRU
            self.weighted = None
        elif self.weighted is None:
            self.access_mode = ACCESS_WEIGHTED
            self.weighted = WeightedPolicy(self.limits, self.now_ms // 1000)
        self.set_time(self.now_ms)

    def set_time(self, now_ms: i64) -> None:
        """Set the current time and the clock of the access fields."""
        self.now_ms = now_ms
        if self.access_mode == ACCESS_LRU:
            self.access_now = (now_ms // 1000) & 0xFFFFFF
        elif self.weighted is not None:
            if now_ms // 1000 != self.weighted.clock.second:
                self.weighted.set_second(now_ms // 1000, self.has_child)
        else:
            self.access_now = ((now_ms // 60000) & 0xFFFF) << 8 | LFU_INIT_VALUE

    def notify(self, event_class: i64, event: bytes, key: bytes, db_index: i64) -> None:
        """Send a keyspace event to the listener if its class is enabled."""
        if self.notify_mask & event_class:
            self.listener.on_event(event_class, event, key, db_index)

    def notify_fields(
        self, event_class: i64, event: bytes, key: bytes, fields: list[bytes], db_index: i64
    ) -> None:
        """Send an event's hash fields or set members to the listener if subkey notifications are enabled."""
        if self.notify_mask & NOTIFY_SUBKEYS and self.notify_mask & event_class:
            self.listener.on_field_event(event, key, fields, db_index)

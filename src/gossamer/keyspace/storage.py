"""How the keys of one logical database are stored, which nobody outside this package knows.

Owns the tables (one, or one for each hash slot of a cluster's node), the values that are held beside them, and their
accounts. Small values stand in the bucket of their key, others in the table's overflow store. Must not know which
types commands ask for, nor when access fields are renewed: that is the Database's, which extends this.

Invariants: a Value with `ref >= 0` is held in slot `ref` of the overflow store and its `accounted` bytes are part of
`used_bytes()`; `timed_hashes` knows of every hash with expiring fields.
"""

from typing import Final

from mypy_extensions import i64

from gossamer.base.crc16 import key_slot
from gossamer.base.intrinsics import lent, splice_item
from gossamer.datatypes.arena import charged_bytes
from gossamer.datatypes.buckets import (
    DIRECTORY_SLOT_BYTES,
    META_ARENA,
    META_KEY_OBJECT,
    META_KIND,
    META_OBJECT,
)
from gossamer.datatypes.hashes import Hash
from gossamer.datatypes.module_values import ModuleValue, inline_type
from gossamer.datatypes.overflow import held_bytes
from gossamer.datatypes.packed_content import all_keys, keys_in
from gossamer.datatypes.packed_expiry import average_expire_ms, live_keys_in
from gossamer.datatypes.packed_random import find_random
from gossamer.datatypes.packed_table import ACCESS_BYTES, PackedTable
from gossamer.datatypes.stream_packing import PackedStream, has_shrunk, pack_stream, split_stream, to_hold
from gossamer.datatypes.streams import Stream
from gossamer.datatypes.strings import StringBuffer
from gossamer.datatypes.value import (
    KIND_ARRAY_PACKED,
    KIND_HASH_TIMED,
    KIND_LAST_STRING,
    KIND_MODULE_INLINE,
    KIND_OBJECT,
    KIND_STREAM_PACKED,
    Value,
)
from gossamer.keyspace.entries import decode_packed, encode_packed, packed_type_name
from gossamer.keyspace.events import (
    NOTIFY_EXPIRED,
)
from gossamer.keyspace.lazyfree import COUNTED_EFFORT, LARGE_BYTES
from gossamer.keyspace.prefetch import BATCH_KEYS, OBJECT_WEIGHT_BYTES, PREFETCH_MIN_BYTES, Prefetcher
from gossamer.keyspace.slot_tables import SlotTables
from gossamer.keyspace.state import KeyspaceState
from gossamer.keyspace.timed_hashes import TimedHashes

BUCKET_SHARE_BYTES: Final = 6  # a key's part of its bucket's header and list slot
AVERAGE_TTL_BUCKETS: Final = 100
FEW_STREAMS: Final = 512
FEW_MODULE_VALUES: Final = 1024
QUIET_MAX_ADDED: Final = 64  # entries of a stream


class Storage:
    """The entries of one database. A method with `found` in its name is about the entry that was found last.

    It is large because whoever walks, counts or empties a database must not know how it is stored.
    """

    def __init__(self, index: i64, state: KeyspaceState) -> None:
        self.index: i64 = index
        self.state: KeyspaceState = state
        self.table: PackedTable = PackedTable(
            ACCESS_BYTES
        )  # of a cluster's node: the one that the last key is in
        self.by_slot: SlotTables | None = None
        self.next_sample: i64 = 0  # the bucket at which eviction goes on sampling
        self.values_bytes: i64 = 0  # of the Values in the overflow store
        self.held_streams: i64 = 0
        self.held_module_values: i64 = 0
        self.packed_arrays: i64 = 0  # they decide the version of a snapshot
        self.timed_hashes: TimedHashes = TimedHashes()  # that have expiring fields

    # -- the tables ---------------------------------------------------------------------------------------------

    def keep_by_slot(self) -> None:
        """Keep the keys of each hash slot together from now on; the database is empty."""
        self.by_slot = SlotTables()
        self.table = self.by_slot.entered

    def table_of(self, key: bytes) -> PackedTable:
        """The table that holds a key, or would."""
        by_slot = self.by_slot
        if by_slot is not None:
            state = self.state
            slot: i64 = state.routed_slot if key is state.routed_key else key_slot(key)
            self.table = by_slot.table_of(slot)
        return self.table

    def locate(self, key: bytes) -> bool:
        """Find a key, live or due; leaves the table's at_ fields on its entry."""
        return self.table_of(key).find(key)

    def scan_slot(self, slot: i64, place: i64, keys: list[bytes]) -> i64:
        """scan() of one hash slot in a node of a cluster: where it goes on, 0 at its end."""
        return 0 if self.by_slot is None else self.by_slot.scan_slot(slot, place, keys)

    def is_hidden(self, key: bytes) -> bool:
        """Whether a key has only arrived, and is another node's still."""
        hidden = self.state.hidden_slots
        return len(hidden) > 0 and int(key_slot(key)) in hidden

    # -- the entry found last -----------------------------------------------------------------------------------

    def found_value(self) -> bytes | Value:
        """The value of the entry found last."""
        table = self.table
        kind: i64 = table.at_meta & META_KIND
        if kind <= KIND_LAST_STRING:
            return table.found_payload()
        if kind == KIND_OBJECT:
            held = table.found_object()
            if isinstance(held, StringBuffer):
                return held.value()
            assert isinstance(held, Value)
            return held.unpacked() if isinstance(held, PackedStream) else held
        if table.at_meta & META_OBJECT and not self.state.has_child:
            return decode_packed(kind, table.overflow.strings[table.found_reference()], self.state)
        return decode_packed(kind, table.found_payload(), self.state)

    def found_stream(self) -> Stream | None:
        """The stream found last, which may lack groups; None for another type."""
        table = self.table
        kind: i64 = table.at_meta & META_KIND
        if kind == KIND_STREAM_PACKED:
            if table.at_meta & META_OBJECT:
                return split_stream(lent(table.overflow.strings[table.found_reference()])).opened(False)
            return split_stream(table.found_payload()).opened(False)
        held = table.found_object() if kind == KIND_OBJECT else None
        if isinstance(held, PackedStream):
            return held.opened(self.state.has_child)
        return held if isinstance(held, Stream) else None

    def found_type_name(self) -> bytes:
        """The type of the entry found last, as TYPE answers."""
        kind: i64 = self.table.at_meta & META_KIND
        if kind <= KIND_LAST_STRING:
            return b"string"
        if kind == KIND_OBJECT:
            held = self.table.found_object()
            assert isinstance(held, Value)
            return held.type_name()
        if kind == KIND_MODULE_INLINE:
            return inline_type(self.table.found_part(0, 1)).name
        return packed_type_name(kind)

    def found_expire(self) -> i64:
        """The expire time of the entry found last (Unix ms), 0 where it has none."""
        return self.table.at_expire

    def found_bytes(self) -> i64:
        """Resident bytes of the entry found last, with its key and value (MEMORY USAGE)."""
        table = self.table
        size: i64 = BUCKET_SHARE_BYTES + DIRECTORY_SLOT_BYTES + table.at_end - table.at_entry
        if table.at_meta & META_KEY_OBJECT:
            size += held_bytes(table.found_key())
        if table.at_meta & META_ARENA:
            size += charged_bytes(table.found_length())
        elif table.at_meta & META_OBJECT:
            held = table.found_object()
            size += held_bytes(held) + (held.memory_bytes() if isinstance(held, Value) else 0)
        return size

    def overwrite_found_payload(self, at: i64, piece: bytes) -> None:
        """Overwrite a range that is within the string or packed value found last."""
        table = self.table
        if table.at_meta & META_ARENA:
            table.own_arena().overwrite(table.found_reference(), at, piece)
        elif table.at_meta & META_OBJECT:
            number = table.found_reference()
            splice_item(table.overflow.strings, number, at, at + len(piece), piece)
        else:
            table.splice_found(table.at_payload + at, table.at_payload + at + len(piece), piece)

    def encoded(self, value: Value) -> tuple[i64, bytes]:
        """encode_packed(), except that module values, which take long to unpack, are held while they are rare."""
        if isinstance(value, ModuleValue):
            if value.data_type.state_class.path:
                self.state.listener.on_state_needed(value.data_type.state_class)
            if value.data_type.tag != 0 and self.held_module_values < FEW_MODULE_VALUES:
                return KIND_OBJECT, b""
        return encode_packed(value)

    def stored_form(self, value: Value) -> Value:
        """The value, or a packed stream. The first few busy ones stay objects, which are quicker."""
        if not isinstance(value, Stream):
            return value
        if self.held_streams < FEW_STREAMS:
            if value.lacks_groups or len(value.groups) > 0 or value.entries_added > QUIET_MAX_ADDED:
                return to_hold(value)
        return pack_stream(value)

    def is_due_for_packing(self, held: Value) -> bool:
        return self.held_streams > FEW_STREAMS and isinstance(held, Stream) and has_shrunk(held)

    def insert_value(self, key: bytes, value: Value, expire_ms: i64) -> None:
        """Add a value that is not held, under a key that was just not found."""
        value = self.stored_form(value)
        assert value.ref < 0, "a held value belongs to one key"
        kind, packed = self.encoded(value)
        if kind == KIND_OBJECT:
            self.record_held(key, value, self.table.insert_object(key, kind, value, expire_ms))
        else:
            self.table.insert(key, kind, packed, expire_ms)
            if kind == KIND_HASH_TIMED:
                self.schedule_anew(key, value)
            elif kind == KIND_ARRAY_PACKED:
                self.packed_arrays += 1

    def replace_found_value(self, key: bytes, value: Value, expire_ms: i64) -> None:
        """Put a value that is not held, or the entry's own stream, in place of that of the entry found last."""
        value = self.stored_form(value)
        if isinstance(value, PackedStream) and self.overwrite_found_stream(value):
            self.table.set_found_head(self.table.at_meta, expire_ms)
            return
        kind, packed = self.encoded(value)
        if kind == KIND_OBJECT and value.ref >= 0:  # a stream that keeps its form
            assert self.table.found_object() is value, "a held value belongs to one key"
            self.account(value)
            self.table.set_found_head(self.table.at_meta, expire_ms)
            return
        same_kind: bool = kind == self.table.at_meta & META_KIND
        if kind == KIND_OBJECT or kind == KIND_ARRAY_PACKED or not same_kind:
            self.discard_found_value()
        if kind == KIND_OBJECT:
            self.record_held(key, value, self.table.replace_found_object(kind, value, expire_ms))
        else:
            self.table.replace_found(kind, packed, expire_ms)
            if kind == KIND_HASH_TIMED and same_kind and isinstance(value, Hash):
                self.timed_hashes.schedule(key, value)  # no look-up unless a field is due earlier than before
            elif kind == KIND_HASH_TIMED:
                self.schedule_anew(key, value)
            elif kind == KIND_ARRAY_PACKED:
                self.packed_arrays += 1

    def overwrite_found_stream(self, packed: PackedStream) -> bool:
        """Write a stream over the joined one found last; False, and nothing done, unless its size is the same."""
        table = self.table
        if table.at_meta & META_KIND != KIND_STREAM_PACKED or packed.joined_bytes() != table.found_length():
            return False
        at: i64 = 0
        for block in packed.blocks:
            self.overwrite_found_payload(at, block)
            at += len(block)
        for block in packed.nodes:
            self.overwrite_found_payload(at, block)
            at += len(block)
        return True

    def schedule_anew(self, key: bytes, value: Value) -> None:
        if isinstance(value, Hash):
            value.scheduled_ms = 0
            self.timed_hashes.schedule(key, value)

    def account(self, value: Value) -> None:
        """Charge for the present size of a held Value."""
        now_bytes: i64 = value.memory_bytes()
        self.values_bytes += now_bytes - value.accounted
        value.accounted = now_bytes

    def record_held(self, key: bytes, value: Value, slot: i64) -> None:
        value.ref = slot
        value.accounted = value.memory_bytes()
        self.values_bytes += value.accounted
        if value.accounted >= LARGE_BYTES:
            self.state.lazyfree.make_room(value.accounted)
        if isinstance(value, Stream):
            self.held_streams += 1
        if isinstance(value, ModuleValue):
            self.held_module_values += 1
            value.settle()
        self.schedule_anew(key, value)

    def forget_found_value(self) -> Value:
        """Stop accounting for the held Value of the entry found last; the caller drops or moves the entry."""
        value = self.table.found_object()
        assert isinstance(value, Value)
        if isinstance(value, Hash) and value.scheduled_ms != 0:
            self.timed_hashes.unschedule(self.table.found_key(), value)
        if isinstance(value, Stream):
            self.held_streams -= 1
        if isinstance(value, ModuleValue):
            self.held_module_values -= 1
        self.values_bytes -= value.accounted
        value.ref = -1
        value.accounted = 0
        return value

    def found_accounted(self) -> i64:
        value = self.table.found_object()
        assert isinstance(value, Value)
        return value.accounted

    # -- removing -----------------------------------------------------------------------------------------------

    def remove_found(self) -> None:
        """Remove the entry found last."""
        if self.table.at_meta & META_KIND == KIND_OBJECT:
            self.forget_found_value()
        else:
            self.discard_found_value()
        self.table.remove_found()

    def discard_found(self) -> None:
        """Remove the entry found last and free its value, a large one piecemeal."""
        self.discard_found_value()
        self.table.remove_found()

    def discard_found_timed(self, event: bytes) -> None:
        """discard_found() of the server's own accord: the latency monitor, where it is on, hears how long it took."""
        stopwatch = self.state.stopwatch
        if stopwatch is None:
            self.discard_found()
            return
        started_us: i64 = stopwatch.now_us()
        self.discard_found()
        self.state.listener.on_removal_timed(event, stopwatch.now_us() - started_us)

    def discard_found_value(self) -> None:
        """Let go of the value of the entry found last, which is about to be removed or replaced."""
        kind: i64 = self.table.at_meta & META_KIND
        if kind != KIND_OBJECT:
            if kind == KIND_HASH_TIMED:
                self.timed_hashes.forget(self.table.found_key())
            elif kind == KIND_ARRAY_PACKED:
                self.packed_arrays -= 1
            return
        large: bool = self.found_accounted() >= LARGE_BYTES
        value = self.forget_found_value()
        if large:
            self.state.lazyfree.free_value_later(value)
        elif value.free_effort() > COUNTED_EFFORT:
            self.state.lazyfree.freed_objects += 1

    def expire_found(self, key: bytes) -> None:
        """Remove the expired entry found last, and say so."""
        self.discard_found_timed(b"expire-del")
        state = self.state
        state.expired_keys += 1
        state.listener.on_removed_by_server(key, self.index, False)
        state.notify(NOTIFY_EXPIRED, b"expired", key, self.index)
        state.listener.on_modified(key, self.index)

    def clear(self) -> None:
        """Remove every key."""
        for table in self.tables():
            self.state.lazyfree.free_table_later(table)
        if self.by_slot is not None:
            self.keep_by_slot()
        self.values_bytes = 0
        self.held_streams = 0
        self.held_module_values = 0
        self.packed_arrays = 0
        self.timed_hashes.clear()

    def reserve(self, keys: i64) -> None:
        """Make room at once for so many keys that are about to be loaded."""
        if self.by_slot is None:
            self.table.reserve(keys)

    def prefetcher(self) -> Prefetcher | None:
        """None where prefetching does not pay."""
        by_slot = self.by_slot
        size: i64 = self.table.bytes_used + self.table.overflow.count * OBJECT_WEIGHT_BYTES
        if (size if by_slot is None else by_slot.bytes) < PREFETCH_MIN_BYTES:
            return None
        if self.state.prefetcher is None:
            self.state.prefetcher = Prefetcher()
        return self.state.prefetcher

    def prefetch(self, keys: list[bytes], start: i64, step: i64) -> None:
        """Announce look-ups of the first 32 of keys[start::step]."""
        prefetcher = self.prefetcher()
        if prefetcher is not None:
            while start < len(keys) and prefetcher.count < BATCH_KEYS:
                prefetcher.add(self.by_slot, keys[start])
                start += step
            prefetcher.finish(self.table, self.by_slot, None)

    def prefetch_at(self, argv: list[bytes], index: i64, step: i64) -> None:
        """For a loop over argv[1::step], by 1 or 2: announce the next keys whenever those announced are used up."""
        if index & (BATCH_KEYS * step - 1) == 1 and len(argv) > 1 + step:
            self.prefetch(argv, index, step)

    def prefetch_requests(self, first: list[bytes], requests: list[list[bytes]]) -> None:
        """Announce requests. The first argument of nearly all is a key, and a wrong guess does no harm."""
        prefetcher = self.prefetcher()
        if prefetcher is not None:
            if len(first) > 1:
                prefetcher.add(self.by_slot, first[1])
            for argv in requests:
                if len(argv) > 1:
                    prefetcher.add(self.by_slot, argv[1])
            with_keys: list[list[bytes]] | None = None
            # Following a value writes its reference count.
            if self.values_bytes > 0 and not self.state.has_child:
                with_keys = [argv for argv in requests if len(argv) > 1]
                if len(first) > 1:
                    with_keys.insert(0, first)
            prefetcher.finish(self.table, self.by_slot, with_keys)

    # -- walking ------------------------------------------------------------------------------------------------

    def tables(self) -> list[PackedTable]:
        """All tables; whoever changes one enters it before."""
        return [self.table] if self.by_slot is None else self.by_slot.all.copy()

    def enter(self, table: PackedTable) -> None:
        """Let one of tables() be the one that `table` names."""
        if self.by_slot is not None:
            self.table = self.by_slot.enter(table)

    def size(self) -> i64:
        """Number of keys, expired ones that were not removed yet included (as DBSIZE counts)."""
        if self.by_slot is not None:
            self.by_slot.add_changes()
            return self.by_slot.count
        return self.table.count

    def expiring(self) -> i64:
        """Number of keys with an expire time."""
        if self.by_slot is not None:
            self.by_slot.add_changes()
            return self.by_slot.expires
        return self.table.expires_count

    def may_have_due_keys(self) -> bool:
        if self.by_slot is not None:
            return self.expiring() > 0
        return self.table.sweep_at != 0 or self.table.earliest_of_all < self.state.now_ms

    def eligible_keys(self, with_expire: bool) -> i64:
        """Number of keys that may be evicted: all, or those with an expire time."""
        return self.expiring() if with_expire else self.size()

    def average_ttl_ms(self) -> i64:
        """Mean time to live of the keys that expire, of the first few buckets that have any; 0 where none do."""
        for table in self.tables():
            if table.expires_count:
                left_ms: i64 = average_expire_ms(table, AVERAGE_TTL_BUCKETS) - self.state.now_ms
                return left_ms if left_ms > 0 else 0
        return 0

    def count_in_slot(self, slot: i64) -> i64:
        """Number of keys of a hash slot, in a node of a cluster."""
        return 0 if self.by_slot is None else self.by_slot.count_in_slot(slot)

    def counts_by_slot(self) -> list[int]:
        """Number of keys of every hash slot, in a node of a cluster."""
        return [] if self.by_slot is None else self.by_slot.counts()

    def keys_in_slot(self, slot: i64, most: i64) -> list[bytes]:
        """Up to so many keys of a hash slot; all where `most` is below zero."""
        return [] if self.by_slot is None else self.by_slot.keys_in_slot(slot, most)

    def used_bytes(self) -> i64:
        """Resident bytes of keys and values, by account."""
        used: i64 = self.values_bytes + self.timed_hashes.used_bytes()
        if self.by_slot is not None:
            self.by_slot.add_changes()
            return used + self.by_slot.bytes
        return used + self.table.bytes_used

    def scan(self, cursor: i64, keys: list[bytes]) -> i64:
        """Append the keys of one bucket to keys and answer the next cursor, 0 at the end."""
        if self.by_slot is not None:
            return self.by_slot.scan(cursor, keys)
        keys_in(self.table, self.table.scan_bucket(cursor), keys)
        return self.table.scan_next(cursor)

    def shown(self, keys: list[bytes]) -> list[bytes]:
        """Those that clients may hear of."""
        return [key for key in keys if not self.is_hidden(key)] if self.state.hidden_slots else keys

    def shown_size(self) -> i64:
        """How many keys clients are told that there are."""
        size: i64 = self.size()
        for slot in self.state.hidden_slots:
            size -= self.count_in_slot(slot)
        return size

    def keys(self) -> list[bytes]:
        """Every key, live or not yet removed."""
        keys: list[bytes] = []
        for table in self.tables():
            keys += all_keys(table)
        return keys

    def live_keys(self) -> list[bytes]:
        """Every key that is not due."""
        keys: list[bytes] = []
        shows_all: bool = not (self.state.expires_now or self.state.hides_expired)
        for table in self.tables():
            if table.expires_count == 0 or shows_all:
                keys += all_keys(table)
                continue
            n: i64 = table.bucket_count()
            i: i64 = 0
            while i < n:
                live_keys_in(table, i, self.state.now_ms, keys)
                i += 1
        return keys

    def random_key(self) -> bytes | None:
        """A key drawn uniformly, which may be an expired one; None in an empty database."""
        if self.size() == 0:
            return None
        self.enter_random()
        find_random(self.table, self.state.rng)
        return self.table.found_key()

    def enter_random(self) -> None:
        """Enter a table by chance, each as likely as it has keys; the database is not empty."""
        by_slot = self.by_slot
        if by_slot is None:
            return
        by_slot.add_changes()
        left: i64 = self.state.rng.below(by_slot.count)
        for table in by_slot.all:
            left -= table.count
            if left < 0:
                self.enter(table)
                return

"""One logical database: maps keys to values, with expire times and access (LRU/LFU) fields.

Owns how keys are stored, and hides that: commands see `bytes` for strings and `Value` objects for other types. It
does not know clients. The keys are in a hash table (datatypes/packed_table.py) that keeps short values in the bucket
itself and long ones in its "overflow store", a list of Python objects. A small collection is "packed": stored as one
byte string, and decoded for each command (entries.py). Strings and packed values may be compressed (compression/).

Invariants: a Value with `ref >= 0` is "held", i.e. stored as an object in slot `ref` of the overflow store, and its
`accounted` bytes are part of `used_bytes()`; a Value decoded from an entry (`ref == -1`) is a copy that must be
stored again after a change; no empty list, hash, set or sorted set is ever stored; a key has one entry, even when
expired; `timed_hashes` lists every hash with expiring fields and every set with expiring members.

The access field (three bytes): LRU: the second of the last access, modulo 2^24; LFU: minutes << 8 | counter.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.crc16 import key_slot
from gossamer.base.errors import CommandError
from gossamer.base.intrinsics import is_interpreted, lent, load, prefetch_span, splice_item
from gossamer.base.limits import POLICY_WRITES_TOUCH
from gossamer.base.numbers import parse_int64, parse_int64_within
from gossamer.base.rng import Random64
from gossamer.datatypes import listpack
from gossamer.datatypes.arena import VALUE_MAX_BYTES, charged_bytes
from gossamer.datatypes.arrays import Array
from gossamer.datatypes.buckets import (
    DIRECTORY_SLOT_BYTES,
    META_ARENA,
    META_KEY_OBJECT,
    META_KIND,
    META_OBJECT,
    META_OVERFLOW,
)
from gossamer.datatypes.field_expiry import remove_due
from gossamer.datatypes.hashes import Hash
from gossamer.datatypes.lists import List
from gossamer.datatypes.module_values import ModuleValue, inline_type
from gossamer.datatypes.overflow import held_bytes
from gossamer.datatypes.packed_table import (
    ACCESS_BYTES,
    ARENA_FROM_BYTES,
    PackedTable,
    TableStatistics,
    all_keys,
    find_random,
    keys_in,
    live_keys_in,
)
from gossamer.datatypes.sets import Set
from gossamer.datatypes.stream_packing import PackedStream, has_shrunk, pack_stream, split_stream, to_hold
from gossamer.datatypes.streams import Stream
from gossamer.datatypes.strings import APPENDED_MIN_BYTES, BUFFER_MIN_BYTES, StringBuffer, overwritten
from gossamer.datatypes.timed_values import TimedValue
from gossamer.datatypes.value import (
    KIND_ARRAY_PACKED,
    KIND_HASH_TIMED,
    KIND_LAST_STRING,
    KIND_MODULE_INLINE,
    KIND_OBJECT,
    KIND_STREAM_PACKED,
    KIND_STRING,
    KIND_STRING_EMBSTR,
    KIND_STRING_RAW,
    KIND_ZSET_COMPACT,
    SHRUNK_BYTES,
    Value,
)
from gossamer.datatypes.zsets import ZSet
from gossamer.keyspace.access import lfu_touched
from gossamer.keyspace.average_ttl import ExpireSample
from gossamer.keyspace.capture import Capture, KeyReceiver
from gossamer.keyspace.change_guard import AWAITED_BYTES, FrozenValue
from gossamer.keyspace.compression.compressor import LARGE_STRING_BYTES, MAX_BYTES
from gossamer.keyspace.compression.entries import CompressedEntries, is_compressed, own_kind, own_length
from gossamer.keyspace.entries import (
    TIMED_SET_MARK,
    decode_packed,
    embstr_max_bytes,
    encode_packed,
    packed_type_name,
    string_encoding,
)
from gossamer.keyspace.events import (
    NOTIFY_EXPIRED,
    NOTIFY_GENERIC,
    NOTIFY_HASH,
    NOTIFY_KEY_MISS,
    NOTIFY_NEW,
    NOTIFY_SET,
)
from gossamer.keyspace.garbage import LARGE_BYTES
from gossamer.keyspace.lazyfree import COUNTED_EFFORT, LONG_STRING_BYTES
from gossamer.keyspace.prefetch import (
    BATCH_KEYS,
    OBJECT_WEIGHT_BYTES,
    PREFETCH_MIN_BYTES,
    WHOLE_MAX_BYTES,
    Prefetcher,
)
from gossamer.keyspace.protected_keys import ProtectedKeys
from gossamer.keyspace.slot_tables import SlotTables
from gossamer.keyspace.state import ACCESS_LRU, KeyspaceState
from gossamer.keyspace.stored_entry import StoredEntry, object_bytes
from gossamer.keyspace.timed_hashes import TimedHashes
from gossamer.resp.errors import WRONGTYPE
from gossamer.resp.writer import ReplyWriter

NO_EXPIRE: Final = 0
KEEP_EXPIRE: Final = -1
BUCKET_SHARE_BYTES: Final = 6  # a key's share of its bucket's header and list slot
INTEGER_PREFIX_BYTES: Final = 21  # longer than any 64-bit integer
# Up to this many streams, module values and arrays stay objects instead of being packed.
FEW_STREAMS: Final = 512
FEW_MODULE_VALUES: Final = 1024
FEW_ARRAYS: Final = 512
SHORT_ARRAY_ELEMENTS: Final = 4
QUIET_MAX_ADDED: Final = 64  # a stream without groups counts as busy once more entries than this were added


@final
class Database:
    """Keys and values of one SELECTable database.

    A look-up leaves the table's cursor on the entry, so that the methods with `found` in their name need not search
    again. Any other look-up or change moves the cursor. Those that other packages call take the expected key;
    unless the code is compiled with mypyc, they raise AssertionError if the cursor is elsewhere.
    """

    def __init__(self, index: i64, state: KeyspaceState) -> None:
        self.index: i64 = index
        self.state: KeyspaceState = state
        self.table: PackedTable = PackedTable(ACCESS_BYTES)  # in cluster mode: the last used key's table
        self.by_slot: SlotTables | None = None
        self.next_sample: i64 = 0  # the bucket where eviction sampling resumes
        self.samples_due: float = 0.0  # under a weighted policy; negative after more than its share
        self.values_bytes: i64 = 0  # total size of the Values in the overflow store
        self.held_streams: i64 = 0
        self.stream_objects: set[Stream] = set()  # only these can affect a snapshot's RDB version
        self.held_module_values: i64 = 0
        self.held_arrays: i64 = 0
        self.expire_sample: ExpireSample = ExpireSample()
        self.packed_arrays: i64 = 0  # counted because arrays affect the snapshot's RDB version
        self.timed_hashes: TimedHashes = TimedHashes()  # hashes and sets with expiring elements
        self.protected: ProtectedKeys = ProtectedKeys()  # change it only after find_write() of the key
        self.compressed: CompressedEntries = CompressedEntries()
        self.field_expiry: FieldExpiry = FieldExpiry(self)
        self.capture: Capture | None = None  # set while a forkless snapshot may still need these keys

    # -- looking up ---------------------------------------------------------------------------------------

    def find(self, key: bytes) -> bool:
        """Find a live key, removing it if expired. Leaves the cursor on its entry."""
        if self.state.guard.is_on:
            self.before_lookup(key)
        table = self.table if self.by_slot is None else self.table_of(key)
        if not table.find(key):
            return False
        if table.at_expire != 0 and table.at_expire < self.state.now_ms:
            return self.handle_expired(key)
        return True

    def handle_expired(self, key: bytes) -> bool:
        """The entry at the cursor has expired: remove it, hide it, or treat it as live (and return True)."""
        state = self.state
        if state.guard.is_backlogged and not state.listener.is_writing():
            return not state.hides_expired
        if (state.removes_expired() or state.removes_for_write()) and not self.is_hidden(key):
            self.expire_found(key)
            self.table.find(key)  # reposition the cursor for a possible insertion
            return False
        return not state.hides_expired

    def touch_found(self) -> None:
        """Update the access field of the entry at the cursor."""
        state = self.state
        if not state.touches:
            return
        old: i64 = self.table.at_extra
        new: i64 = state.access_now
        if state.weighted is not None:
            if not state.weighted.records_reads(state.has_child):
                return
            new = state.weighted.touched(old, self.table.at_expire != 0)
        elif state.has_child:
            return
        elif state.access_mode != ACCESS_LRU:
            new = lfu_touched(old, new >> 8, state.limits, state.rng)
        if new != old:
            self.table.set_found_extra(new)

    def keep_access(self) -> None:
        """Carry the access field of the entry at the cursor over to its replacement."""
        state = self.state
        if state.touches and state.access_mode == ACCESS_LRU:
            self.table.new_extra = state.access_now
        elif state.touches and state.weighted is not None:
            self.table.new_extra = state.weighted.touched(self.table.at_extra, self.table.at_expire != 0)
        else:
            self.table.new_extra = self.table.at_extra

    def new_access(self, key: bytes, value: bytes | Value) -> i64:
        """The access field of a key that is being created."""
        weighted = self.state.weighted
        if weighted is None:
            return self.state.access_now
        size: i64 = i64(len(value)) if isinstance(value, bytes) else value.memory_bytes()
        return weighted.created(key, self.index, size)

    def find_read(self, key: bytes) -> bool:
        """find() for a read: counts the hit or miss, updates the access field."""
        state = self.state
        if self.find(key):
            state.hits += 1
            if not state.limits.maxmemory_policy & POLICY_WRITES_TOUCH:
                self.touch_found()
            return True
        self.record_miss(key)
        return False

    def find_read_untouched(self, key: bytes) -> bool:
        """find_read() that leaves the access field alone (EXISTS, TYPE, TTL)."""
        if self.find(key):
            self.state.hits += 1
            return True
        self.record_miss(key)
        return False

    def record_miss(self, key: bytes) -> None:
        state = self.state
        state.misses += 1
        if state.weighted is not None and state.weighted.was_evicted(key, self.index):
            state.evicted_misses += 1
        if state.notify_mask & NOTIFY_KEY_MISS:
            state.notify(NOTIFY_KEY_MISS, b"keymiss", key, self.index)

    def find_write(self, key: bytes) -> bool:
        """find() for a write: updates the access field, and removes an expired key that find() only hid."""
        if self.find(key):
            self.touch_found()
            return True
        self.remove_hidden(key)
        return False

    def remove_hidden(self, key: bytes) -> None:
        """Remove an expired key that find() hid, before a command creates the key again."""
        if self.table.at_key is key:
            self.expire_found(key)
            self.table.find(key)

    def exists(self, key: bytes) -> bool:
        """Whether a live key exists, without updating statistics or the access field."""
        return self.find(key)

    def is_of_type(self, key: bytes, type_name: bytes) -> bool:
        """Whether the value at a key, live or expired, is of a type; nothing is removed."""
        return self.locate(key) and self.found_type_name(key) == type_name

    def lookup_read(self, key: bytes) -> bytes | Value | None:
        """A key's value for reading (bytes for a string), or None."""
        return self.found_value(key) if self.find_read(key) else None

    def lookup_write(self, key: bytes) -> bytes | Value | None:
        """The value of a key that is about to be changed; store() it again afterwards."""
        return self.found_value(key) if self.find_write(key) else None

    def peek(self, key: bytes) -> bytes | Value | None:
        """A key's value, without updating statistics or the access field (OBJECT, DEBUG, saving)."""
        return self.found_value(key) if self.find(key) else None

    def get_string(self, key: bytes) -> bytes | None:
        """The string at key for reading; raises WRONGTYPE."""
        if not self.find_read(key):
            return None
        if self.table.at_meta & META_KIND > KIND_LAST_STRING:
            return (
                self.found_expanded_string() if self.is_found_compressed() else self.found_buffer(key).value()
            )
        return self.table.found_payload()

    def reply_found_string(self, key: bytes, reply: ReplyWriter, may_attach: bool) -> None:
        """Copy the string at the cursor straight into a reply; raises WRONGTYPE."""
        if is_interpreted():
            self.check_cursor(key)
        table = self.table
        if table.at_meta & META_KIND > KIND_LAST_STRING:
            if self.is_found_compressed():
                self.reply_expanded_string(reply, may_attach)
                return
            buffer = self.found_buffer(key)
            if reply.accepts(buffer.length()):
                reply.bulk(buffer.value())
            return
        if not reply.begin_bulk(table.found_length()):
            return
        if may_attach and table.at_meta & META_OBJECT and not self.state.has_child:
            reply.attach(table.overflow.strings[table.found_reference()])
        else:
            table.write_found(reply.out)
        reply.end_bulk()

    def reply_expanded_string(self, reply: ReplyWriter, may_attach: bool) -> None:
        value = self.found_expanded_string()
        if not may_attach or len(value) <= VALUE_MAX_BYTES:
            reply.bulk(value)
        elif reply.begin_bulk(len(value)):
            reply.attach(value)
            reply.end_bulk()

    def reply_found_or_null(self, key: bytes, reply: ReplyWriter) -> None:
        """Copy the string at the cursor into a reply; a value of another type gives null."""
        if is_interpreted():
            self.check_cursor(key)
        table = self.table
        if table.at_meta & META_KIND <= KIND_LAST_STRING and not table.at_meta & (META_ARENA | META_OBJECT):
            reply.bulk_span(lent(table.buckets[table.at_bucket]), table.at_payload, table.at_end)
        elif table.at_meta & META_KIND <= KIND_LAST_STRING or self.found_type_name(key) == b"string":
            self.reply_found_string(key, reply, False)
        else:
            reply.null()

    def get_string_write(self, key: bytes) -> bytes | None:
        """The string at key, about to be changed; raises WRONGTYPE."""
        if not self.find_write(key):
            return None
        if self.table.at_meta & META_KIND > KIND_LAST_STRING:
            return (
                self.found_expanded_string() if self.is_found_compressed() else self.found_buffer(key).value()
            )
        return self.table.found_payload()

    def get_prefix_write(self, key: bytes, length: i64) -> bytes | None:
        """Like get_string_write(), but copies only the first `length` bytes, for commands that need no more."""
        return self.found_string_cut(key, 0, length) if self.find_write(key) else None

    def found_buffer(self, key: bytes) -> StringBuffer:
        """The StringBuffer at the cursor, for an entry that is not a plain string; raises WRONGTYPE."""
        if is_interpreted():
            self.check_cursor(key)
        if self.table.at_meta & (META_KIND | META_OBJECT) == KIND_OBJECT | META_OBJECT:
            held = self.table.found_object()
            if isinstance(held, StringBuffer):
                return held
        raise CommandError(WRONGTYPE)

    def found_integer(self, key: bytes) -> tuple[bool, i64]:
        """Whether the string at the cursor is an integer, and that integer; raises WRONGTYPE."""
        if is_interpreted():
            self.check_cursor(key)
        table = self.table
        if table.at_meta & META_KIND > KIND_LAST_STRING or table.at_meta & META_OVERFLOW:
            return parse_int64(self.found_string_cut(key, 0, INTEGER_PREFIX_BYTES))
        return parse_int64_within(lent(table.buckets[table.at_bucket]), table.at_payload, table.at_end)

    def found_string_length(self, key: bytes) -> i64:
        """The length of the string at the cursor; raises WRONGTYPE."""
        if is_interpreted():
            self.check_cursor(key)
        table = self.table
        if table.at_meta & META_KIND > KIND_LAST_STRING:
            if self.is_found_compressed() and own_kind(table) <= KIND_LAST_STRING:
                return own_length(table)
            return self.found_buffer(key).length()
        return table.found_length()

    def found_string_cut(self, key: bytes, start: i64, stop: i64) -> bytes:
        """Bytes [start:stop] of the string at the cursor; raises WRONGTYPE."""
        if is_interpreted():
            self.check_cursor(key)
        if self.table.at_meta & META_KIND > KIND_LAST_STRING:
            if self.is_found_compressed():
                return self.found_string_for_part()[start : max(start, stop)]
            return self.found_buffer(key).cut(start, stop)
        return self.table.found_part(start, stop)

    def found_string_number(self, key: bytes, at: i64, width: i64) -> i64:
        """The little-endian number in an in-bounds range of the string at the cursor; raises WRONGTYPE."""
        if is_interpreted():
            self.check_cursor(key)
        table = self.table
        if table.at_meta & META_KIND > KIND_LAST_STRING:
            if self.is_found_compressed():
                return load(self.found_string_for_part(), at, width)
            return load(self.found_buffer(key).data, at, width)
        return table.found_number(at, width)

    def found_string_view(self, key: bytes) -> tuple[bytes | bytearray, i64]:
        """A buffer that contains the string at the cursor, and the string's offset in it; raises WRONGTYPE.

        A long string is not copied, so the view is for reading only, and valid until the database changes.
        """
        if is_interpreted():
            self.check_cursor(key)
        table = self.table
        if table.at_meta & META_ARENA and table.at_meta & META_KIND <= KIND_LAST_STRING:
            page, start = table.own_arena().view(table.found_reference())
            return page, start
        return self.found_string_buffer(key), 0

    def found_string_buffer(self, key: bytes) -> bytes | bytearray:
        """The string at the cursor, for reading until its key changes; raises WRONGTYPE. A long one is not copied."""
        if is_interpreted():
            self.check_cursor(key)
        table = self.table
        if table.at_meta & META_KIND > KIND_LAST_STRING:
            return self.found_string_for_part() if self.is_found_compressed() else self.found_buffer(key).data
        if table.at_meta & META_OBJECT and not self.state.has_child:
            return table.overflow.strings[table.found_reference()]
        return table.found_payload()

    def found_plain_string(self, key: bytes) -> bytes | None:
        """The string at the cursor; None if it is a StringBuffer (long, modified in place). Raises WRONGTYPE."""
        if is_interpreted():
            self.check_cursor(key)
        if self.table.at_meta & META_KIND > KIND_LAST_STRING:
            if self.is_found_compressed():
                return self.found_expanded_string()
            self.found_buffer(key)
            return None
        return self.table.found_payload()

    def lookup_collection(self, key: bytes, for_write: bool) -> Value | None:
        """The value at key, or None. A plain string raises WRONGTYPE; a StringBuffer is returned uncopied."""
        if not (self.find_write(key) if for_write else self.find_read(key)):
            return None
        if self.table.at_meta & META_KIND <= KIND_LAST_STRING:
            raise CommandError(WRONGTYPE)
        return self.found_collection()

    def lookup_list(self, key: bytes, for_write: bool) -> List | None:
        """The list at key, or None; raises WRONGTYPE. lookup_hash(), lookup_set() and lookup_zset() are alike."""
        value = self.lookup_collection(key, for_write)
        if value is None or isinstance(value, List):
            return value
        raise CommandError(WRONGTYPE)

    def lookup_hash(self, key: bytes, for_write: bool) -> Hash | None:
        value = self.lookup_collection(key, for_write)
        if value is None:
            return None
        if not isinstance(value, Hash):
            raise CommandError(WRONGTYPE)
        if value.scheduled_ms == 0:
            return value
        if for_write and value.expiring() == 1:
            self.prefetch_unscheduling(key)
        return value if self.field_expiry.outlasts_expiry(key, value) else None

    def prefetch_unscheduling(self, key: bytes) -> None:
        """Prefetch the two buckets that are copied if the hash at the cursor loses its last expire time."""
        self.timed_hashes.prefetch(key)
        prefetch_span(self.table.buckets[self.table.at_bucket], 0, WHOLE_MAX_BYTES)

    def lookup_set(self, key: bytes, for_write: bool) -> Set | None:
        value = self.lookup_collection(key, for_write)
        if value is None:
            return None
        if isinstance(value, Set):
            return value if value.scheduled_ms == 0 or self.field_expiry.outlasts_expiry(key, value) else None
        raise CommandError(WRONGTYPE)

    def lookup_zset(self, key: bytes, for_write: bool) -> ZSet | None:
        value = self.lookup_collection(key, for_write)
        if value is None or isinstance(value, ZSet):
            return value
        raise CommandError(WRONGTYPE)

    # -- changing -----------------------------------------------------------------------------------------

    def set_string(self, key: bytes, value: bytes, expire_ms: i64, raw: bool) -> None:
        """Set a string; expire_ms is a Unix time in ms, NO_EXPIRE or KEEP_EXPIRE.

        `raw` marks a string that must report the encoding raw whatever its content (e.g. after SETRANGE).
        """
        kind: i64 = KIND_STRING_RAW if raw else KIND_STRING
        if self.find(key):
            if self.state.access_mode != ACCESS_LRU:
                self.touch_found()
            self.replace_found_string(key, kind, value, expire_ms)
            return
        self.insert_string(key, kind, value, expire_ms if expire_ms > 0 else i64(0))

    def insert_string(self, key: bytes, kind: i64, value: bytes, expire_ms: i64) -> None:
        """Insert a string for a key that find() has just missed."""
        if is_interpreted():
            self.check_cursor_for_insert(key)
        state = self.state
        self.remove_hidden(key)
        self.table.new_extra = self.new_access(key, value)
        self.insert_payload(key, kind, value, expire_ms)
        if state.notify_mask & NOTIFY_NEW:
            state.notify(NOTIFY_NEW, b"new", key, self.index)

    def replace_found_string(self, key: bytes, kind: i64, value: bytes, expire_ms: i64) -> None:
        """Replace the value at the cursor with a string."""
        if is_interpreted():
            self.check_cursor(key)
        table = self.table
        if expire_ms == KEEP_EXPIRE:
            expire_ms = table.at_expire
        self.keep_access()
        self.discard_found_value()
        if len(value) >= self.state.compressed_min_bytes:
            kind, value = self.compressed_now(key, kind, value, expire_ms, False)
        table.replace_found(kind, value, expire_ms)

    def make_found_raw(self, key: bytes) -> None:
        """Make the string at the cursor report the encoding raw, as after an in-place change."""
        if is_interpreted():
            self.check_cursor(key)
        table = self.table
        is_short: bool = table.at_meta & (META_KIND | META_OVERFLOW) < KIND_STRING_RAW
        if self.is_found_compressed():
            is_short = own_kind(table) < KIND_STRING_RAW and own_length(table) < ARENA_FROM_BYTES
        if is_short:
            self.replace_found_string(key, KIND_STRING_RAW, self.found_payload(), table.at_expire)
            table.find(key)

    def append_found(self, key: bytes, tail: bytes) -> i64:
        """Append to the string at the cursor and return its new length. Raises WRONGTYPE."""
        if is_interpreted():
            self.check_cursor(key)
        table = self.table
        if self.is_found_compressed():
            self.expand_found_string()
        if table.at_meta & META_KIND <= KIND_LAST_STRING:
            size: i64 = table.found_length() + i64(len(tail))
            is_repeated: bool = table.at_meta & META_KIND == KIND_STRING_RAW
            if size < APPENDED_MIN_BYTES or (size < BUFFER_MIN_BYTES and not is_repeated):
                if table.at_meta & META_ARENA:
                    self.keep_access()
                    table.append_found_in_arena(KIND_STRING_RAW, tail)
                    self.record_patch(key, size)
                else:
                    value = table.found_payload() + tail
                    self.replace_found_string(key, KIND_STRING_RAW, value, table.at_expire)
                return size
        buffer = self.buffer_found(key)
        buffer.append(tail)
        self.account(buffer)
        self.record_patch(key, buffer.size)
        return buffer.size

    def overwrite_found(self, key: bytes, offset: i64, piece: bytes) -> i64:
        """Write `piece` at `offset` of the string at the cursor and return its new length. Raises WRONGTYPE."""
        if is_interpreted():
            self.check_cursor(key)
        if self.is_found_compressed():
            self.expand_found_string()
        size: i64 = self.found_string_length(key)
        end: i64 = offset + i64(len(piece))
        table = self.table
        if end <= size and not table.at_meta & META_OBJECT:
            self.overwrite_found_payload(offset, piece)
            self.keep_access()
            table.set_found_head(KIND_STRING_RAW | table.at_meta & META_ARENA, table.at_expire)
            self.record_patch(key, size)
            return size
        if max(size, end) < BUFFER_MIN_BYTES and table.at_meta & META_KIND <= KIND_LAST_STRING:
            value = overwritten(self.table.found_payload(), offset, piece)
            self.replace_found_string(key, KIND_STRING_RAW, value, self.table.at_expire)
            return len(value)
        buffer = self.buffer_found(key)
        buffer.overwrite(offset, piece)
        self.account(buffer)
        self.record_patch(key, buffer.size)
        return buffer.size

    def buffer_found(self, key: bytes) -> StringBuffer:
        """The string at the cursor as a StringBuffer, converting it if necessary."""
        table = self.table
        if table.at_meta & META_KIND > KIND_LAST_STRING:
            return self.found_buffer(key)
        buffer = StringBuffer(table.found_payload())
        self.keep_access()
        self.record_held(key, buffer, table.replace_found_object(KIND_OBJECT, buffer, table.at_expire))
        return buffer

    def store(self, key: bytes, value: Value) -> None:
        """Store a new or changed Value, keeping the key's expire time."""
        self.store_with_expire(key, value, KEEP_EXPIRE)

    def overwrite_field(self, key: bytes, value: Hash, field: bytes, text: bytes) -> bool:
        """Overwrite a field of a packed hash in place. Returns False, with no change, if the size would differ.

        After True, `value` is outdated and must not be used.
        """
        if (
            value.table is not None
            or value.ref >= 0
            or self.table.at_key is not key
            or self.is_found_compressed()
        ):
            return False
        position = value.overwrite_position(field, text)
        if position < 0:
            return False
        entry = self.state.scratch
        entry.truncate(0)
        listpack.write_element(entry, text)
        size: i64 = len(value.pairs)
        value.pairs = listpack.EMPTY  # a second reference would force a copy
        self.overwrite_found_payload(position, entry.getvalue())
        self.keep_access()
        self.table.set_found_head(self.table.at_meta, self.table.at_expire)
        self.record_patch(key, size)
        return True

    def store_with_expire(self, key: bytes, value: Value, expire_ms: i64) -> None:
        """Write a Value with an expire time (Unix ms), NO_EXPIRE or KEEP_EXPIRE."""
        if value.ref >= 0 and expire_ms == KEEP_EXPIRE:
            self.account(value)
            if isinstance(value, Hash) or (
                isinstance(value, Set) and (value.scheduled_ms != 0 or value.expiring() > 0)
            ):
                self.timed_hashes.schedule(key, value)
            elif self.state.compressor is not None and isinstance(value, List):
                self.record_list_write(key, value, False)
            if self.is_due_for_packing(value) or (
                value.accounted <= SHRUNK_BYTES and value.return_to_compact()
            ):
                self.pack_held(key, value)
            return
        key_exists: bool = self.find(key)
        table = self.table
        if key_exists:
            if expire_ms == KEEP_EXPIRE:
                expire_ms = table.at_expire
            if value.ref >= 0 and table.at_meta & META_OBJECT and table.found_object() is value:
                self.account(value)
                table.set_found_expire(expire_ms)
                return
            assert value.ref < 0, "a held value belongs to one key"
            self.keep_access()
            self.replace_found_value(key, value, expire_ms)
            return
        assert value.ref < 0, "a held value belongs to one key"
        self.remove_hidden(key)
        table.new_extra = self.new_access(key, value)
        if expire_ms < 0:
            expire_ms = 0
        self.insert_value(key, value, expire_ms)
        if self.state.notify_mask & NOTIFY_NEW:
            self.state.notify(NOTIFY_NEW, b"new", key, self.index)

    def pack_held(self, key: bytes, value: Value) -> None:
        """Store a held value in packed form again, after it has shrunk."""
        key_exists: bool = self.locate(key)
        assert key_exists and self.table.found_object() is value, "a held value belongs to one key"
        self.keep_access()
        self.replace_found_value(key, value, self.table.at_expire)

    def delete(self, key: bytes) -> bool:
        """Remove a live key; False if there is none."""
        if not self.find(key):
            if self.state.weighted is not None:
                self.state.weighted.forget_evicted(key, self.index)
            return False
        self.discard_found()
        return True

    def delete_any(self, key: bytes) -> bool:
        """Remove a key, live or expired; False if there is none.

        As in Redis, used for a STORE destination when the result is empty, and for a key that RESTORE replaces.
        """
        if not self.locate(key):
            return False
        self.discard_found()
        return True

    def pop(self, key: bytes) -> bytes | Value | None:
        """Remove a live key and return its value, which may then be stored elsewhere."""
        if not self.find(key):
            return None
        value = self.found_value(key)
        self.remove_found()
        return value

    def transfer(self, key: bytes, target: Database, new_key: bytes, keep: bool) -> None:
        """Move a live key with its expire time and protection to an unused key; with `keep`, copy it.

        A moved key keeps its access field, a copy gets a new one.
        """
        key_exists: bool = self.find(key)
        assert key_exists
        table = self.table
        state = self.state
        kind: i64 = self.found_kind()
        expire_ms: i64 = table.at_expire
        access: i64 = table.at_extra
        held: Value | None = None
        payload: bytes = b""
        if kind == KIND_OBJECT:
            found = table.found_object()
            assert isinstance(found, Value)
            held = found.copy() if keep else found
        elif kind == KIND_HASH_TIMED or kind == KIND_ARRAY_PACKED:
            held = decode_packed(kind, self.found_payload(), state)
        elif kind == KIND_MODULE_INLINE and keep:
            held = decode_packed(kind, self.found_payload(), state).copy()  # the copy may omit some parts
        else:
            payload = self.found_payload()
            compat = state.limits.compat
            # A large string is raw in any case, and with that kind it would count as changed in place.
            is_short: bool = len(payload) < LARGE_STRING_BYTES
            if (
                compat.embeds_key_in_value
                and is_short
                and (kind == KIND_STRING or kind == KIND_STRING_EMBSTR)
            ):
                if string_encoding(payload, kind, embstr_max_bytes(compat, key, expire_ms != 0)) == b"raw":
                    kind = KIND_STRING_RAW  # a shorter key does not make it embstr again
        is_protected: bool = self.protected.contains(key)
        if not keep:
            self.remove_found()
        key_exists = target.find(new_key)
        assert not key_exists
        target.remove_hidden(new_key)
        if keep:
            access = target.new_access(new_key, payload if held is None else held)
        target.table.new_extra = access
        if held is not None:
            target.insert_value(new_key, held, expire_ms)
            if isinstance(held, StringBuffer) and target.locate(new_key):
                target.record_patch(new_key, held.size)
        else:
            target.insert_payload(new_key, kind, payload, expire_ms)
        if is_protected:
            target.protected.add(new_key)
        if state.notify_mask & NOTIFY_NEW:
            state.notify(NOTIFY_NEW, b"new", new_key, target.index)

    # -- while a snapshot or a slot export copies keys (change_guard.py) ----------------------------------

    def begin_capture(self, receiver: KeyReceiver) -> Capture:
        entry = StoredEntry(self.state, self.protected, self.compressed)
        capture = Capture(self.index, self.table, self.by_slot, entry, receiver)
        self.capture = capture
        return capture

    def before_lookup(self, key: bytes) -> None:
        """A write command may change any key that it looks up, unless it is known to change only others."""
        changed_keys = self.state.guard.changed_keys
        if self.state.listener.is_writing() and (changed_keys is None or key in changed_keys):
            self.before_change(key)

    def before_change(self, key: bytes) -> None:
        """Have a key copied now if a copy still needs it. Call this for a change outside a write command.

        Moves the cursor.
        """
        capture = self.capture
        if capture is not None:
            capture.take(key)
        if self.state.guard.frozen:
            for frozen in self.copies_of(key):
                frozen.complete(frozen)

    def may_change_now(self, key: bytes) -> bool:
        """before_change() for a change that can be put off: False if the value is frozen, or the disk is behind."""
        if not self.state.guard.is_on:
            return True
        if self.state.guard.is_backlogged and not self.state.listener.is_writing():
            return False
        if self.state.guard.changed_keys is not None:
            self.before_change(key)  # what a write has found expired must be removed, for the replicas' sake
        capture = self.capture
        if capture is not None:
            capture.take(key)
        self.table_of(key).find(key)
        return not self.copies_of(key)

    def must_wait_to_change(self, key: bytes) -> bool:
        """Whether a client's write to a key must be held back."""
        guard = self.state.guard
        capture = self.capture
        if capture is not None:
            if guard.is_backlogged and not capture.has_taken(key):
                return True
            capture.take(key)
        if guard.frozen:
            for frozen in self.copies_of(key):
                if frozen.size >= AWAITED_BYTES:
                    guard.await_value(frozen)
                    return True
        return False

    def before_removing_found(self) -> None:
        """before_change() for a removal. A frozen value need not be copied first, because its object stays whole."""
        table = self.table
        key = table.found_key()
        capture = self.capture
        if capture is not None:
            capture.take(key)
            table.find(key)
        if table.at_meta & META_OBJECT:
            self.state.guard.record_removal(key, table.found_object())

    def found_large_value(self, key: bytes) -> bytes | Value | None:
        """The stored object at the cursor if it is so large that its copy must be made in steps; else None."""
        if is_interpreted():
            self.check_cursor(key)
        if object_bytes(self.table) < AWAITED_BYTES:
            return None
        held = self.table.found_object()
        assert isinstance(held, (bytes, Value))
        return held

    def copies_of(self, key: bytes) -> list[FrozenValue]:
        """The unfinished copies of a key's value."""
        guard = self.state.guard
        if key not in guard.frozen:
            return []
        table = self.table_of(key)
        return (
            guard.find(key, table.found_object()) if table.find(key) and table.at_meta & META_OBJECT else []
        )

    # -- expire times and access fields -------------------------------------------------------------------

    def expire_time(self, key: bytes) -> i64:
        """Unix time in ms when a live key expires; -1: never; -2: no such key."""
        if not self.find(key):
            return -2
        return self.table.at_expire if self.table.at_expire != 0 else i64(-1)

    def set_expire(self, key: bytes, expire_ms: i64) -> bool:
        """Set a live key's expire time (NO_EXPIRE removes it); False if there is no such key."""
        if not self.find(key):
            return False
        self.table.set_found_expire(expire_ms)
        return True

    def access_field(self, key: bytes) -> i64:
        """A live key's 24-bit access field; -1 if there is no such key."""
        return self.table.at_extra if self.find(key) else i64(-1)

    def set_access_field(self, key: bytes, value: i64) -> None:
        """Write the access field of a live key (loading, RESTORE, COPY)."""
        if self.find(key):
            self.table.set_found_extra(value)

    def encoding(self, key: bytes) -> bytes | None:
        """The OBJECT ENCODING of a live key."""
        if not self.find(key):
            return None
        kind: i64 = self.found_kind()
        if kind == KIND_OBJECT:
            held = self.table.found_object()
            assert isinstance(held, Value)
            return held.encoding()
        if kind > KIND_ZSET_COMPACT:
            return decode_packed(kind, self.found_payload(), self.state).encoding()
        if kind > KIND_LAST_STRING:  # a listpack or intset, whose content does not affect the answer
            return decode_packed(kind, listpack.EMPTY, self.state).encoding()
        longest: i64 = embstr_max_bytes(self.state.limits.compat, key, self.found_expire(key) != 0)
        if self.found_string_length(key) > max(longest, i64(INTEGER_PREFIX_BYTES)):
            return b"raw"
        return string_encoding(self.found_payload(), kind, longest)

    # -- the tables ---------------------------------------------------------------------------------------------

    def keep_by_slot(self) -> None:
        """Switch to per-slot tables. The database must be empty."""
        self.mark_used()
        self.by_slot = SlotTables()
        self.table = self.by_slot.current_table

    def table_of(self, key: bytes) -> PackedTable:
        """The table that holds, or would hold, a key."""
        by_slot = self.by_slot
        if by_slot is not None:
            state = self.state
            slot: i64 = state.routed_slot if key is state.routed_key else key_slot(key)
            self.table = by_slot.table_of(slot)
        return self.table

    def locate(self, key: bytes) -> bool:
        """Find a key, live or expired. Leaves the cursor on its entry."""
        if self.state.guard.is_on:
            self.before_lookup(key)
        return self.table_of(key).find(key)

    def scan_slot(self, slot: i64, slot_cursor: i64, keys: list[bytes]) -> i64:
        """scan() for one hash slot in cluster mode; returns the next cursor, or 0 at the end."""
        return i64(0) if self.by_slot is None else self.by_slot.scan_slot(slot, slot_cursor, keys)

    def is_hidden(self, key: bytes) -> bool:
        """Whether a key belongs to a slot that is still being imported, and so is hidden from clients."""
        hidden = self.state.hidden_slots
        return len(hidden) > 0 and int(key_slot(key)) in hidden

    def check_cursor(self, key: bytes) -> None:
        """Raise unless the cursor is on the entry of `key`."""
        if not self.table.cursor_is_on(key):
            raise AssertionError(f"the cursor is not on {key!r}: look the key up again")

    def check_cursor_for_insert(self, key: bytes) -> None:
        """Raise unless the last look-up missed `key`, or found it expired and left it in place."""
        table = self.table
        is_expired: bool = table.at_key is key and 0 < table.at_expire < self.state.now_ms
        if not is_expired and not table.cursor_is_at_gap_for(key):
            raise AssertionError(f"the last look-up was not a miss of {key!r}: look the key up again")

    # -- the entry at the cursor --------------------------------------------------------------------------------

    def found_value(self, key: bytes) -> bytes | Value:
        """The value of the entry at the cursor."""
        if is_interpreted():
            self.check_cursor(key)
        if self.table.at_meta & META_KIND <= KIND_LAST_STRING:
            return self.table.found_payload()
        if self.is_found_compressed() and own_kind(self.table) <= KIND_LAST_STRING:
            return self.found_payload()
        value = self.found_collection()
        return value.value() if isinstance(value, StringBuffer) else value

    def found_collection(self) -> Value:
        """The value at the cursor, which is not a plain string. A compressed string raises WRONGTYPE."""
        table = self.table
        kind: i64 = table.at_meta & META_KIND
        if kind == KIND_OBJECT:
            if table.at_meta & META_OBJECT:
                held = table.found_object()
                if isinstance(held, Value):
                    return held.unpacked() if isinstance(held, PackedStream) else held
            if own_kind(table) <= KIND_LAST_STRING:
                raise CommandError(WRONGTYPE)
            return decode_packed(own_kind(table), self.found_payload(), self.state)
        if table.at_meta & META_OBJECT and not self.state.has_child:
            return decode_packed(kind, table.overflow.strings[table.found_reference()], self.state)
        return decode_packed(kind, table.found_payload(), self.state)

    def found_stream(self, key: bytes) -> Stream | None:
        """The stream at the cursor, whose consumer groups may not be unpacked yet; None for another type."""
        if is_interpreted():
            self.check_cursor(key)
        table = self.table
        kind: i64 = self.found_kind()
        if kind == KIND_STREAM_PACKED:
            if table.at_meta & (META_KIND | META_OBJECT) == KIND_STREAM_PACKED | META_OBJECT:
                return split_stream(lent(table.overflow.strings[table.found_reference()])).opened(False)
            return split_stream(self.found_payload()).opened(False)
        held = table.found_object() if kind == KIND_OBJECT else None
        if isinstance(held, PackedStream):
            return held.opened(self.state.has_child)
        return held if isinstance(held, Stream) else None

    def found_type_name(self, key: bytes) -> bytes:
        """The TYPE of the entry at the cursor."""
        if is_interpreted():
            self.check_cursor(key)
        kind: i64 = self.found_kind()
        if kind <= KIND_LAST_STRING:
            return b"string"
        if kind == KIND_OBJECT:
            held = self.table.found_object()
            assert isinstance(held, Value)
            return held.type_name()
        if kind == KIND_MODULE_INLINE:
            return inline_type(self.found_prefix(1)).name
        if kind == KIND_HASH_TIMED and self.found_prefix(DIRECTORY_SLOT_BYTES) == TIMED_SET_MARK:
            return b"set"
        return packed_type_name(kind)

    def found_expire(self, key: bytes) -> i64:
        """The expire time (Unix ms) of the entry at the cursor; 0 if it has none."""
        if is_interpreted():
            self.check_cursor(key)
        return self.table.at_expire

    def found_bytes(self, key: bytes) -> i64:
        """Resident bytes of the entry at the cursor, including its key and value (MEMORY USAGE)."""
        if is_interpreted():
            self.check_cursor(key)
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
        """Overwrite an in-bounds range of the string or packed value at the cursor."""
        table = self.table
        if table.at_meta & META_ARENA:
            table.own_arena().overwrite(table.found_reference(), at, piece)
        elif table.at_meta & META_OBJECT:
            number = table.found_reference()
            splice_item(table.overflow.strings, number, at, at + len(piece), piece)
        else:
            table.splice_found(table.at_payload + at, table.at_payload + at + len(piece), piece)

    def encoded(self, value: Value) -> tuple[i64, bytes]:
        """Like encode_packed(), but the first few module values and arrays stay objects: unpacking is slow."""
        if isinstance(value, Array) and value.count > SHORT_ARRAY_ELEMENTS and self.held_arrays < FEW_ARRAYS:
            return KIND_OBJECT, b""
        if isinstance(value, ModuleValue):
            if value.data_type.state_class.path:
                self.state.listener.on_state_needed(value.data_type.state_class)
            if value.data_type.tag != 0 and self.held_module_values < FEW_MODULE_VALUES:
                return KIND_OBJECT, b""
        return encode_packed(value)

    def stored_form(self, value: Value) -> Value:
        """The form in which to store a value.

        Streams are packed, except that up to FEW_STREAMS busy ones stay objects, which are faster. A stream is busy if
        it has consumer groups or more than QUIET_MAX_ADDED entries were added.
        """
        if not isinstance(value, Stream):
            return value
        self.state.has_had_streams = True
        if self.held_streams < FEW_STREAMS:
            if value.lacks_groups or len(value.groups) > 0 or value.entries_added > QUIET_MAX_ADDED:
                return to_hold(value)
        return pack_stream(value)

    def is_due_for_packing(self, held: Value) -> bool:
        return self.held_streams > FEW_STREAMS and isinstance(held, Stream) and has_shrunk(held)

    def recreate_found(self, key: bytes, value: bytes | Value, expire_ms: i64) -> None:
        """Replace the key at the cursor, live or expired, as if it were deleted and created; 0 is no expire time."""
        if is_interpreted():
            self.check_cursor(key)
        state = self.state
        self.table.new_extra = self.new_access(key, value)
        if isinstance(value, bytes):
            self.discard_found_value()
            self.replace_found_payload(key, KIND_STRING, value, expire_ms)
        else:
            self.replace_found_value(key, value, expire_ms)
        if state.notify_mask & NOTIFY_NEW:
            state.notify(NOTIFY_NEW, b"new", key, self.index)

    def mark_used(self) -> None:
        """Have memory accounting and eviction include this database, whose table is about to grow."""
        if self.state.used_databases <= self.index:
            self.state.used_databases = self.index + 1

    def insert_payload(self, key: bytes, kind: i64, payload: bytes, expire_ms: i64) -> None:
        """Insert a string or a packed value, for a key that a look-up has just missed."""
        self.mark_used()
        if len(payload) >= self.state.compressed_min_bytes:
            kind, payload = self.compressed_now(key, kind, payload, expire_ms, True)
        self.table.insert(key, kind, payload, expire_ms)

    def replace_found_payload(self, key: bytes, kind: i64, payload: bytes, expire_ms: i64) -> None:
        if len(payload) >= self.state.compressed_min_bytes:
            kind, payload = self.compressed_now(key, kind, payload, expire_ms, False)
        self.table.replace_found(kind, payload, expire_ms)

    def insert_value(self, key: bytes, value: Value, expire_ms: i64) -> None:
        """Insert a value that is not yet held, for a key that a look-up has just missed."""
        value = self.stored_form(value)
        assert value.ref < 0, "a held value belongs to one key"
        kind, packed = self.encoded(value)
        if kind == KIND_OBJECT:
            self.mark_used()
            self.record_held(key, value, self.table.insert_object(key, kind, value, expire_ms))
        else:
            self.insert_payload(key, kind, packed, expire_ms)
            if kind == KIND_HASH_TIMED:
                self.reschedule_fields(key, value)
            elif kind == KIND_ARRAY_PACKED:
                self.packed_arrays += 1

    def replace_found_value(self, key: bytes, value: Value, expire_ms: i64) -> None:
        """Replace the value at the cursor with one that is not yet held, or with the entry's own stream."""
        value = self.stored_form(value)
        if isinstance(value, PackedStream) and self.overwrite_found_stream(value):
            self.table.set_found_head(self.table.at_meta, expire_ms)
            self.record_patch(key, self.table.found_length())
            return
        kind, packed = self.encoded(value)
        if kind == KIND_OBJECT and value.ref >= 0:  # a stream that stays an object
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
            if len(packed) < self.state.compressed_min_bytes:
                self.table.replace_found(kind, packed, expire_ms)
            else:
                self.replace_found_payload(key, kind, packed, expire_ms)
            if kind == KIND_HASH_TIMED and same_kind and isinstance(value, TimedValue):
                # This touches the schedule only if a field now expires earlier than before.
                self.timed_hashes.schedule(key, value)
            elif kind == KIND_HASH_TIMED:
                self.reschedule_fields(key, value)
            elif kind == KIND_ARRAY_PACKED:
                self.packed_arrays += 1

    def overwrite_found_stream(self, packed: PackedStream) -> bool:
        """Overwrite the packed stream at the cursor in place. Returns False, with no change, if the size differs."""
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

    def reschedule_fields(self, key: bytes, value: Value) -> None:
        if isinstance(value, TimedValue):
            value.scheduled_ms = 0
            self.timed_hashes.schedule(key, value)

    def account(self, value: Value) -> None:
        """Update the memory accounting for a held Value."""
        now_bytes: i64 = value.memory_bytes()
        growth: i64 = now_bytes - value.accounted
        self.values_bytes += growth
        value.accounted = now_bytes
        if self.state.compressor is not None and isinstance(value, List):
            self.account_saving(value, value.saved_bytes())
        if growth >= LARGE_BYTES:
            self.state.lazyfree.make_room(growth)

    def record_held(self, key: bytes, value: Value, slot: i64) -> None:
        """Start accounting for a Value that was just put into `slot` of the overflow store."""
        value.ref = slot
        value.accounted = value.memory_bytes()
        self.values_bytes += value.accounted
        if value.accounted >= LARGE_BYTES:
            self.state.lazyfree.make_room(value.accounted)
        if isinstance(value, List):
            self.account_saving(value, value.saved_bytes())
            self.record_list_write(key, value, True)
        if isinstance(value, Stream):
            self.held_streams += 1
            self.stream_objects.add(value)
        if isinstance(value, Array):
            self.held_arrays += 1
        if isinstance(value, ModuleValue):
            self.held_module_values += 1
            value.settle()
        self.reschedule_fields(key, value)

    def forget_found_value(self) -> Value:
        """Stop accounting for the held Value at the cursor; the caller drops or moves the entry."""
        value = self.table.found_object()
        assert isinstance(value, Value)
        if isinstance(value, TimedValue) and value.scheduled_ms != 0:
            self.timed_hashes.unschedule(self.table.found_key(), value)
        if isinstance(value, Stream):
            self.held_streams -= 1
            self.stream_objects.discard(value)
        if isinstance(value, Array):
            self.held_arrays -= 1
        if isinstance(value, ModuleValue):
            self.held_module_values -= 1
        if isinstance(value, List):
            self.account_saving(value, 0)
        self.values_bytes -= value.accounted
        value.ref = -1
        value.accounted = 0
        return value

    def found_accounted(self) -> i64:
        value = self.table.found_object()
        assert isinstance(value, Value)
        return value.accounted

    # -- compression (compression/) -----------------------------------------------------------------------------

    def is_found_compressed(self) -> bool:
        return self.compressed.count > 0 and is_compressed(self.table)

    def found_frame_bytes(self, key: bytes) -> i64:
        """The size of the value at the cursor if it is compressed; otherwise 0."""
        if is_interpreted():
            self.check_cursor(key)
        return self.table.found_length() if self.is_found_compressed() else i64(0)

    def found_kind(self) -> i64:
        """The kind that the entry at the cursor has without compression."""
        return own_kind(self.table) if self.is_found_compressed() else self.table.at_meta & META_KIND

    def found_payload(self) -> bytes:
        """The string or packed value at the cursor, decompressed."""
        if not self.is_found_compressed():
            return self.table.found_payload()
        assert self.state.compressor is not None
        return self.compressed.read(self.table, self.state.compressor.cache, False)

    def found_prefix(self, length: i64) -> bytes:
        return (
            self.found_payload()[:length] if self.is_found_compressed() else self.table.found_part(0, length)
        )

    def found_expanded_string(self) -> bytes:
        """The compressed string at the cursor; raises WRONGTYPE."""
        if own_kind(self.table) > KIND_LAST_STRING:
            raise CommandError(WRONGTYPE)
        return self.found_payload()

    def found_string_for_part(self) -> bytes:
        """found_expanded_string() for a command that reads only a part."""
        if own_kind(self.table) > KIND_LAST_STRING:
            raise CommandError(WRONGTYPE)
        assert self.state.compressor is not None
        is_large: bool = own_length(self.table) >= LARGE_STRING_BYTES
        return self.compressed.read(self.table, self.state.compressor.cache, is_large)

    def expand_found_string(self) -> None:
        """Store the compressed string at the cursor uncompressed, for a change in place; raises WRONGTYPE."""
        self.set_found_form(own_kind(self.table), self.found_expanded_string(), None)

    def waits(self, key: bytes, size: i64, expire_ms: i64, is_new: bool, payload: bytes) -> bool:
        """Decide whether a value that was just written stays uncompressed for now. `payload` may be left empty."""
        compressor = self.state.compressor
        assert compressor is not None
        if size > MAX_BYTES:
            return True
        if compressor.is_eager or (is_new and compressor.is_loading):
            return False
        keys = self.compressed.waiting
        ttl_ms: i64 = expire_ms - self.state.now_ms if expire_ms != 0 else i64(0)
        if not keys.contains(key):
            if not compressor.waiting.admits(size, is_new, ttl_ms):
                return False
            if compressor.looks_random(payload):
                return True
        compressor.waiting.wait(keys, key, size, ttl_ms)
        return True

    def compressed_now(
        self, key: bytes, kind: i64, payload: bytes, expire_ms: i64, is_new: bool
    ) -> tuple[i64, bytes]:
        """The kind and the payload to store for a value that is being written."""
        compressor = self.state.compressor
        assert compressor is not None
        if compressor.is_used_in_parts(kind, payload) or self.waits(
            key, len(payload), expire_ms, is_new, payload
        ):
            return kind, payload
        frame = compressor.compress(payload)
        if frame is None:
            return kind, payload
        return KIND_OBJECT, self.compressed.add(kind, len(payload), frame, compressor.codec)

    def record_patch(self, key: bytes, size: i64) -> None:
        """The value at the cursor was changed in place, and now has this size."""
        if size >= self.state.compressed_min_bytes and not self.is_found_patched_string(size):
            if not self.waits(key, size, self.table.at_expire, False, b""):
                self.compress_found(key)

    def is_found_patched_string(self, size: i64) -> bool:
        """Compressor.is_used_in_parts() without a copy of the value, which may be a StringBuffer but no other Value."""
        kind: i64 = self.table.at_meta & META_KIND
        assert self.state.compressor is not None
        is_patched: bool = kind == KIND_STRING_RAW or kind == KIND_OBJECT
        return is_patched and size >= LARGE_STRING_BYTES and not self.state.compressor.is_eager

    def record_list_write(self, key: bytes, value: List, is_new: bool) -> None:
        """Its end nodes wait as a value does. They are most of a list of a few nodes."""
        compressor = self.state.compressor
        quicklist = value.quicklist
        if compressor is None or not compressor.is_on or quicklist is None:
            return
        self.compressed.record_list(key, quicklist.node_count())
        if compressor.includes_ends:
            if not self.waits(key, min(quicklist.ends_bytes(), i64(MAX_BYTES)), 0, is_new, b""):
                self.compress_list_ends(value)

    def compress_list_ends(self, value: List) -> None:
        compressor = self.state.compressor
        if compressor is not None and compressor.includes_ends and value.quicklist is not None:
            value.quicklist.compress_ends(compressor)
            self.account(value)

    def compress_found(self, key: bytes) -> None:
        """Compress the value at the cursor, if the settings ask for that and it shrinks."""
        table = self.table
        state = self.state
        compressor = state.compressor
        kind: i64 = table.at_meta & META_KIND
        held = table.found_object() if kind == KIND_OBJECT and table.at_meta & META_OBJECT else None
        if isinstance(held, List):
            self.compress_list_ends(held)
        if compressor is None or (kind == KIND_OBJECT and not isinstance(held, StringBuffer)):
            return
        size: i64 = held.size if isinstance(held, StringBuffer) else table.found_length()
        if not state.compressed_min_bytes <= size <= MAX_BYTES or self.is_found_patched_string(size):
            return
        if key in state.guard.frozen:  # its copy is recognized by the stored object
            compressor.has_skipped_frozen = True
            return
        payload = held.value() if isinstance(held, StringBuffer) else table.found_payload()
        frame = None if compressor.is_used_in_parts(kind, payload) else compressor.compress(payload)
        if frame is not None:
            self.set_found_form(i64(KIND_STRING_RAW) if kind == KIND_OBJECT else kind, payload, frame)

    def set_found_form(self, kind: i64, payload: bytes, frame: bytes | None) -> None:
        """Store the unchanged value at the cursor as a frame of the current codec, or else uncompressed."""
        table = self.table
        compressor = self.state.compressor
        assert compressor is not None
        if self.is_found_compressed():
            self.release_found_frame()
        elif table.at_meta & META_KIND == KIND_OBJECT:
            self.forget_found_value()
        if frame is not None:
            payload = self.compressed.add(kind, len(payload), frame, compressor.codec)
            kind = KIND_OBJECT
        table.new_extra = table.at_extra
        table.replace_found(kind, payload, table.at_expire)

    def release_found_frame(self) -> i64:
        """Stop counting the compressed entry at the cursor, and return its own kind."""
        assert self.state.compressor is not None
        self.compressed.release(self.table, self.state.compressor.cache)
        return own_kind(self.table)

    def account_saving(self, value: List, saved_bytes: i64) -> None:
        self.compressed.saved_bytes += saved_bytes - value.accounted_saving
        value.accounted_saving = saved_bytes

    def forget_compressed(self) -> None:
        """The keys are gone. A snapshot that has adopted them keeps the old CompressedEntries."""
        compressor = self.state.compressor
        if compressor is not None:
            compressor.waiting.clear(self.compressed.waiting, self.state.lazyfree)
            self.compressed = CompressedEntries()

    # -- removing -----------------------------------------------------------------------------------------------

    def remove_found(self) -> None:
        """Remove the entry at the cursor."""
        if self.table.at_meta & META_KIND == KIND_OBJECT and not self.is_found_compressed():
            self.forget_found_value()
        else:
            self.discard_found_value()
        self.remove_found_entry()

    def discard_found(self) -> None:
        """Remove the entry at the cursor and free its value, lazily if it is large."""
        if self.state.guard.is_on:
            self.before_removing_found()
        self.discard_found_value()
        self.remove_found_entry()

    def remove_found_entry(self) -> None:
        if self.protected.table is not None:
            self.protected.remove(self.table.found_key())
        self.table.remove_found()

    def discard_found_timed(self, event: bytes) -> None:
        """discard_found() for expiry and eviction: reports its duration to the latency monitor, if enabled."""
        stopwatch = self.state.stopwatch
        if stopwatch is None:
            self.discard_found()
            return
        started_us: i64 = stopwatch.now_us()
        self.discard_found()
        self.state.listener.on_removal_timed(event, stopwatch.now_us() - started_us)

    def discard_found_value(self) -> None:
        """Release the value at the cursor, whose entry is about to be removed or replaced."""
        kind: i64 = self.table.at_meta & META_KIND
        if kind == KIND_OBJECT and self.is_found_compressed():
            kind = self.release_found_frame()
        if kind != KIND_OBJECT:
            if kind == KIND_HASH_TIMED:
                self.timed_hashes.forget(self.table.found_key())
            elif kind == KIND_ARRAY_PACKED:
                self.packed_arrays -= 1
            elif self.table.at_meta & META_OBJECT and self.table.found_length() >= LONG_STRING_BYTES:
                self.state.lazyfree.free_string_later(self.table.found_object())
            return
        large: bool = self.found_accounted() >= LARGE_BYTES
        value = self.forget_found_value()
        if large:
            self.state.lazyfree.free_value_later(value)
        elif value.free_effort() > COUNTED_EFFORT:
            self.state.lazyfree.freed_objects += 1

    def expire_found(self, key: bytes) -> None:
        """Remove the expired entry at the cursor, count it and notify the listener."""
        if is_interpreted():
            self.check_cursor(key)
        self.discard_found_timed(b"expire-del")
        state = self.state
        state.expired_keys += 1
        state.listener.on_removed_by_server(key, self.index, False)
        state.notify(NOTIFY_EXPIRED, b"expired", key, self.index)
        state.listener.on_modified(key, self.index)

    def clear(self) -> None:
        """Remove every key."""
        if self.state.weighted is not None and self.size() > 0:
            self.state.weighted.evicted.clear()  # more memory would not have kept these keys
        capture = self.capture
        if capture is None and self.by_slot is None and self.table.is_new():
            return
        self.capture = None
        if capture is not None and not capture.is_complete():
            capture.adopt(self.tables(), self.values_bytes + self.table_bytes())
            self.table = PackedTable(ACCESS_BYTES)
        else:
            if self.state.guard.frozen:
                for key in self.state.guard.frozen:
                    for frozen in self.copies_of(key):
                        self.state.guard.record_removal(key, frozen.value)
            is_small: bool = self.used_bytes() < LARGE_BYTES
            for table in self.tables():
                if is_small:
                    self.state.lazyfree.freed_objects += table.count
                    table.clear()
                else:
                    self.state.lazyfree.free_table_later(table)
        if self.by_slot is not None:
            self.keep_by_slot()
        self.values_bytes = 0
        self.held_streams = 0
        if self.stream_objects:
            self.stream_objects = set()
        self.held_module_values = 0
        self.held_arrays = 0
        self.packed_arrays = 0
        if self.timed_hashes.count() > 0:
            self.state.lazyfree.free_later(self.timed_hashes.hashes)
            self.timed_hashes.clear()
        if self.protected.count() > 0:
            self.state.lazyfree.free_later(self.protected)
        self.protected = ProtectedKeys()
        self.forget_compressed()
        self.expire_sample.invalidate()

    def reserve(self, keys: i64) -> None:
        """Presize the table for `keys` keys that are about to be loaded."""
        if self.by_slot is None:
            self.mark_used()
            self.table.reserve(keys)

    def prefetcher(self) -> Prefetcher | None:
        """The prefetcher, or None if the database is too small to benefit."""
        by_slot = self.by_slot
        size: i64 = self.table.bytes_used + self.table.overflow.count * OBJECT_WEIGHT_BYTES
        if (size if by_slot is None else by_slot.bytes) < PREFETCH_MIN_BYTES:
            return None
        if self.state.prefetcher is None:
            self.state.prefetcher = Prefetcher()
        return self.state.prefetcher

    def prefetch(self, keys: list[bytes], start: i64, step: i64) -> None:
        """Prefetch the first 32 of keys[start::step]."""
        prefetcher = self.prefetcher()
        if prefetcher is not None:
            while start < len(keys) and prefetcher.count < BATCH_KEYS:
                prefetcher.add(self.by_slot, keys[start])
                start += step
            prefetcher.finish(self.table, self.by_slot, None)

    def prefetch_at(self, argv: list[bytes], index: i64, step: i64) -> None:
        """In a loop over argv[1::step] (step 1 or 2), prefetch the next batch of keys when the last is used up."""
        if index & (BATCH_KEYS * step - 1) == 1 and len(argv) > 1 + step:
            self.prefetch(argv, index, step)

    def prefetch_requests(self, first: list[bytes], requests: list[list[bytes]]) -> None:
        """Prefetch each request's first argument: it is nearly always a key, and a wrong guess is harmless."""
        prefetcher = self.prefetcher()
        if prefetcher is not None:
            if len(first) > 1:
                prefetcher.add(self.by_slot, first[1])
            for argv in requests:
                if len(argv) > 1:
                    prefetcher.add(self.by_slot, argv[1])
            with_keys: list[list[bytes]] | None = None
            # Prefetching inside a value writes its reference count, which copies pages shared with a fork.
            if self.values_bytes > 0 and not self.state.has_child:
                with_keys = [argv for argv in requests if len(argv) > 1]
                if len(first) > 1:
                    with_keys.insert(0, first)
            prefetcher.finish(self.table, self.by_slot, with_keys)
            if self.state.weighted is not None:
                prefetcher.fetch_evicted(self.state.weighted.evicted, self.index)

    # -- iteration ----------------------------------------------------------------------------------------------

    def tables(self) -> list[PackedTable]:
        """All tables. Call enter() on one before changing it."""
        return [self.table] if self.by_slot is None else self.by_slot.all.copy()

    def enter(self, table: PackedTable) -> None:
        """Make one of tables() the current `table`."""
        if self.by_slot is not None:
            self.table = self.by_slot.enter(table)

    def size(self) -> i64:
        """Number of keys, including expired ones not yet removed (as DBSIZE counts)."""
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

    def may_have_expired_keys(self) -> bool:
        if self.by_slot is not None:
            return self.expiring() > 0
        return self.table.sweep_at != 0 or self.table.earliest_of_all < self.state.now_ms

    def may_expire_by(self, time_ms: i64) -> bool:
        """Whether a key, field or member may have an expire time of `time_ms` or earlier."""
        tables = [self.table] if self.by_slot is None else self.by_slot.all
        hashes = self.timed_hashes.hashes
        for table in tables if hashes is None else [*tables, hashes]:
            if table.sweep_at != 0 or table.earliest_of_all <= time_ms:
                return True
        return False

    def eligible_keys(self, with_expire: bool) -> i64:
        """Number of keys that may be evicted: all, or those with an expire time."""
        return self.expiring() if with_expire else self.size()

    def average_ttl_ms(self) -> i64:
        """Mean TTL of a sample of the expiring keys; 0 if there are none."""
        if self.expiring() == 0:
            return 0
        sample = self.expire_sample
        version = self.state.version(self.expiring())
        if not sample.is_current(version):
            sample.version = version
            for table in [self.table] if self.by_slot is None else self.by_slot.all:
                if table.expires_count:
                    sample.measure(table)
                    break
        return max(sample.mean_ms - self.state.now_ms, i64(0))

    def count_in_slot(self, slot: i64) -> i64:
        """Number of keys in a hash slot (cluster mode)."""
        return i64(0) if self.by_slot is None else self.by_slot.count_in_slot(slot)

    def has_keys_in_slot(self, slot: i64) -> bool:
        """Unlike a count, this stops at the first key."""
        by_slot = self.by_slot
        return by_slot is not None and by_slot.peek(slot).count > 0 and len(by_slot.keys_in_slot(slot, 1)) > 0

    def counts_by_slot(self) -> list[int]:
        """Number of keys in each hash slot (cluster mode)."""
        return [] if self.by_slot is None else self.by_slot.counts()

    def keys_in_slot(self, slot: i64, most: i64) -> list[bytes]:
        """Up to `most` keys of a hash slot; all if `most` is negative."""
        return [] if self.by_slot is None else self.by_slot.keys_in_slot(slot, most)

    def used_bytes(self) -> i64:
        """Accounted memory of the keys and values."""
        used: i64 = self.values_bytes + self.timed_hashes.used_bytes() + self.protected.used_bytes()
        if self.by_slot is not None:
            self.by_slot.add_changes()
            return used + self.by_slot.bytes
        return used + self.table.bytes_used

    def bucket_count(self) -> int:
        return sum([len(table.buckets) for table in self.tables()])

    def table_bytes(self) -> int:
        """Resident bytes of the hash tables, without the values that are objects."""
        return sum([int(table.bytes_used) for table in self.tables()])

    def expire_index_bytes(self) -> int:
        """Bytes of the vectors that hold each bucket's earliest expire time."""
        return 8 * sum([len(table.earliest) for table in self.tables()])

    def table_statistics(self) -> TableStatistics:
        """For DEBUG HTSTATS. In cluster mode, covers only the first table."""
        tables = self.tables()
        return TableStatistics(tables[0] if tables else PackedTable(0))

    def scan(self, cursor: i64, keys: list[bytes]) -> i64:
        """Append one bucket's keys to `keys` and return the next cursor, or 0 at the end."""
        if self.by_slot is not None:
            return self.by_slot.scan(cursor, keys)
        keys_in(self.table, self.table.scan_bucket(cursor), keys)
        return self.table.scan_next(cursor)

    def shown(self, keys: list[bytes]) -> list[bytes]:
        """The keys that are visible to clients, i.e. not in a slot being imported."""
        return [key for key in keys if not self.is_hidden(key)] if self.state.hidden_slots else keys

    def shown_size(self) -> i64:
        """The number of keys visible to clients."""
        size: i64 = self.size()
        if self.by_slot is not None and self.state.hidden_slots:
            size -= self.by_slot.count_in_slots(self.state.hidden_slots)
        return size

    def keys(self) -> list[bytes]:
        """Every key, including expired ones not yet removed."""
        keys: list[bytes] = []
        for table in self.tables():
            keys += all_keys(table)
        return keys

    def live_keys(self, slot: i64 = -1) -> list[bytes]:
        """Every key that has not expired. In cluster mode, `slot` limits the search to the table holding that slot."""
        by_slot = self.by_slot
        keys: list[bytes] = []
        shows_all: bool = not (self.state.expires_now or self.state.hides_expired)
        for table in self.tables() if by_slot is None or slot < 0 else [by_slot.peek(slot)]:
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
        self.enter_random(self.state.rng)
        find_random(self.table, self.state.rng)
        return self.table.found_key()

    def enter_random(self, rng: Random64) -> None:
        """Make a random table current, weighted by its key count. The database must not be empty."""
        by_slot = self.by_slot
        if by_slot is None:
            return
        by_slot.add_changes()
        left: i64 = rng.below(by_slot.count)
        for table in by_slot.all:
            left -= table.count
            if left < 0:
                self.enter(table)
                return


# The expiry of hash fields and set members (also called fields here) in one database: they are removed or hidden.
#
# timed_hashes.py schedules when each hash is checked.

LOOKUP_BUCKETS: Final = 64  # buckets checked for expired fields when a command accesses a hash
FROZEN_RETRY_MS: Final = 100


@final
class FieldExpiry:
    """Removes or hides the expired hash fields and set members of one Database."""

    def __init__(self, database: Database) -> None:
        self.database: Database = database

    # -- expired fields -----------------------------------------------------------------------------------

    def outlasts_expiry(self, key: bytes, value: TimedValue) -> bool:
        """Remove or hide a value's expired fields before a command sees it; False if that deleted its key."""
        state = self.database.state
        value.hidden_before_ms = 0
        if value.next_check_ms() >= state.now_ms:
            return True
        if state.removes_expired() and not self.database.is_hidden(key) and self.database.may_change_now(key):
            if not self.expire_fields(key, value, LOOKUP_BUCKETS):
                return value.length() > 0
        elif not state.hides_expired:
            return True
        value.hidden_before_ms = state.now_ms
        return True

    def expire_fields(self, key: bytes, value: TimedValue, buckets: i64) -> bool:
        """Remove and report a hash's expired fields, and delete the key if no field is left.

        Only about `buckets` buckets of a large hash are checked. Returns True if the caller should call again.
        """
        table = value.table
        assert table is not None
        database = self.database
        removed: list[bytes] = []
        more: bool = remove_due(table, database.state.now_ms, buckets, removed)
        is_empty: bool = table.count == 0
        if is_empty:
            if database.locate(key):
                database.discard_found()
        else:
            value.scheduled_ms = 0
            if value.ref < 0:
                database.locate(key)
                database.table.new_extra = database.table.at_extra
                database.replace_found_value(key, value, database.table.at_expire)
            else:
                database.account(value)
                database.timed_hashes.schedule(key, value)
            if value.scheduled_ms == 0:
                database.timed_hashes.unschedule(key, value)
        if removed:
            self.announce_removed(key, value, removed)
            if is_empty:
                database.state.notify(NOTIFY_GENERIC, b"del", key, database.index)
        return more and not is_empty

    def expire_hidden(self, key: bytes, value: TimedValue, fields: list[bytes]) -> bool:
        """Remove those of `fields` that are hidden, before they are created again, so that replicas drop the old ones.

        Returns False if that deleted the key, as it does on a replica. Otherwise the caller must store the value.
        """
        table = value.table
        if table is None:
            return True
        for field in fields:
            if value.hides(field):
                table.remove(field)
                self.announce_removed(key, value, [field])
        if table.count > 0:
            return True
        database = self.database
        database.delete(key)
        database.state.notify(NOTIFY_GENERIC, b"del", key, database.index)
        return False

    def announce_removed(self, key: bytes, value: TimedValue, fields: list[bytes]) -> None:
        """Count fields that have expired, and report them to the listener."""
        database = self.database
        state = database.state
        state.expired_fields += i64(len(fields))
        event_class: i64 = NOTIFY_HASH
        event = b"hexpired"
        if isinstance(value, Set):
            event_class = NOTIFY_SET
            event = b"sexpired"
            state.listener.on_members_removed_by_server(key, fields, database.index)
        else:
            state.listener.on_fields_removed_by_server(key, fields, database.index)
        state.notify(event_class, event, key, database.index)
        state.notify_fields(event_class, event, key, fields, database.index)
        state.listener.on_modified(key, database.index)

    def expire_at(self, key: bytes, buckets: i64) -> None:
        """expire_fields() for a key that is scheduled for a check in `timed_hashes`."""
        if not self.database.may_change_now(key):
            self.database.timed_hashes.postpone(key, self.database.state.now_ms + FROZEN_RETRY_MS)
            return
        key_exists: bool = self.database.locate(key)
        assert key_exists, "what is scheduled is stored"
        held = self.database.found_value(key)
        assert isinstance(held, TimedValue), "what is scheduled is a hash or a set"
        self.expire_fields(key, held, buckets)

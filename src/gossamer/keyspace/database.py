"""One logical database: keys to values, with expire times and access fields.

Owns how keys are stored (a PackedTable; small values stand in the bucket itself, others in its overflow store) and
keeps that a secret: commands see `bytes` for strings and `Value` objects for the rest. It does not know
clients.

Invariants: a Value with `ref >= 0` is held in slot `ref` of the overflow store and its `accounted` bytes are part of
`used_bytes()`; a Value decoded from an entry (`ref == -1`) is a copy that must be stored again after a
change; no empty list, hash, set or sorted set is ever stored; a key has one entry, also while it is due;
`timed_hashes` knows of every hash with expiring fields.

The access field (three bytes): LRU: the second of the last access, modulo 2^24; LFU: minutes << 8 | counter.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.intrinsics import count_ones, lent, load
from gossamer.base.limits import POLICY_WRITES_TOUCH
from gossamer.base.numbers import parse_int64, parse_int64_within
from gossamer.datatypes import listpack
from gossamer.datatypes.buckets import META_ARENA, META_KIND, META_OBJECT, META_OVERFLOW
from gossamer.datatypes.hashes import Hash
from gossamer.datatypes.lists import List
from gossamer.datatypes.sets import Set
from gossamer.datatypes.strings import BUFFER_MIN_BYTES, StringBuffer, overwritten
from gossamer.datatypes.value import (
    KIND_ARRAY_PACKED,
    KIND_HASH_TIMED,
    KIND_LAST_STRING,
    KIND_MODULE_INLINE,
    KIND_OBJECT,
    KIND_STRING,
    KIND_STRING_EMBSTR,
    KIND_STRING_RAW,
    SHRUNK_BYTES,
    Value,
)
from gossamer.datatypes.zsets import ZSet
from gossamer.keyspace.access import lfu_touched
from gossamer.keyspace.entries import decode_packed, embstr_max_bytes, string_encoding
from gossamer.keyspace.events import (
    NOTIFY_KEY_MISS,
    NOTIFY_NEW,
)
from gossamer.keyspace.field_expiry import FieldExpiry
from gossamer.keyspace.state import ACCESS_LRU, KeyspaceState
from gossamer.keyspace.storage import Storage
from gossamer.resp.errors import WRONGTYPE
from gossamer.resp.writer import ReplyWriter

NO_EXPIRE: Final = 0
KEEP_EXPIRE: Final = -1


@final
class Database(Storage):
    """Keys and values of one SELECTable database.

    It is large because each type has its way to look a key up, for reading and for writing.
    """

    def __init__(self, index: i64, state: KeyspaceState) -> None:
        super().__init__(index, state)
        self.field_expiry: FieldExpiry = FieldExpiry(self)

    # -- looking up ---------------------------------------------------------------------------------------

    def find(self, key: bytes) -> bool:
        """Find a live key (an expired one is removed); leaves the table's at_ fields on its entry."""
        table = self.table if self.by_slot is None else self.table_of(key)
        if not table.find(key):
            return False
        if table.at_expire != 0 and table.at_expire < self.state.now_ms:
            return self.handle_expired(key)
        return True

    def handle_expired(self, key: bytes) -> bool:
        """The entry found last is expired: remove it, hide it, or treat it as live."""
        state = self.state
        if (state.removes_expired() or state.removes_for_write()) and not self.is_hidden(key):
            self.expire_found(key)
            self.table.find(key)  # an insertion may follow
            return False
        return not state.hides_expired

    def touch_found(self) -> None:
        """Renew the access field of the entry found last."""
        state = self.state
        if not state.touches or state.has_child:
            return
        old: i64 = self.table.at_extra
        new: i64 = state.access_now
        if state.access_mode != ACCESS_LRU:
            new = lfu_touched(old, new >> 8, state.limits, state.rng)
        if new != old:
            self.table.set_found_extra(new)

    def keep_access(self) -> None:
        """Keep the access field of the entry found last for the entry that replaces it."""
        state = self.state
        if state.touches and state.access_mode == ACCESS_LRU:
            self.table.new_extra = state.access_now
        else:
            self.table.new_extra = self.table.at_extra

    def find_read(self, key: bytes) -> bool:
        """find() for a read: counts the hit or miss, renews the access field."""
        state = self.state
        if self.find(key):
            state.hits += 1
            if not state.limits.maxmemory_policy & POLICY_WRITES_TOUCH:
                self.touch_found()
            return True
        state.misses += 1
        if state.notify_mask & NOTIFY_KEY_MISS:
            state.notify(NOTIFY_KEY_MISS, b"keymiss", key, self.index)
        return False

    def find_read_untouched(self, key: bytes) -> bool:
        """find_read() that leaves the access field alone (EXISTS, TYPE, TTL)."""
        state = self.state
        if self.find(key):
            state.hits += 1
            return True
        state.misses += 1
        if state.notify_mask & NOTIFY_KEY_MISS:
            state.notify(NOTIFY_KEY_MISS, b"keymiss", key, self.index)
        return False

    def find_write(self, key: bytes) -> bool:
        """find() for a write: renews the access field; nothing hidden stays behind."""
        if self.find(key):
            self.touch_found()
            return True
        self.remove_hidden(key)
        return False

    def remove_hidden(self, key: bytes) -> None:
        """Remove an expired key that find() hid, before a command creates the key anew."""
        if self.table.at_key is key:
            self.expire_found(key)
            self.table.find(key)

    def exists(self, key: bytes) -> bool:
        """Whether a live key is there; nothing is counted or renewed."""
        return self.find(key)

    def is_of_type(self, key: bytes, type_name: bytes) -> bool:
        """Whether the value at a key, live or expired, is of a type; nothing is removed."""
        return self.locate(key) and self.found_type_name() == type_name

    def lookup_read(self, key: bytes) -> bytes | Value | None:
        """The value of a key for reading: bytes for a string; None where there is none."""
        return self.found_value() if self.find_read(key) else None

    def lookup_write(self, key: bytes) -> bytes | Value | None:
        """The value of a key that is about to be changed; store() it again afterwards."""
        return self.found_value() if self.find_write(key) else None

    def peek(self, key: bytes) -> bytes | Value | None:
        """The value of a key; nothing is counted or renewed (OBJECT, DEBUG, saving)."""
        return self.found_value() if self.find(key) else None

    def get_string(self, key: bytes) -> bytes | None:
        """The string at key for reading; raises WRONGTYPE."""
        if not self.find_read(key):
            return None
        if self.table.at_meta & META_KIND > KIND_LAST_STRING:
            return self.found_buffer().value()
        return self.table.found_payload()

    def reply_found_string(self, reply: ReplyWriter, may_attach: bool) -> None:
        """Copy the string found last straight into a reply; raises WRONGTYPE."""
        table = self.table
        if table.at_meta & META_KIND > KIND_LAST_STRING:
            buffer = self.found_buffer()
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

    def get_string_write(self, key: bytes) -> bytes | None:
        """The string at key, about to be changed; raises WRONGTYPE."""
        if not self.find_write(key):
            return None
        if self.table.at_meta & META_KIND > KIND_LAST_STRING:
            return self.found_buffer().value()
        return self.table.found_payload()

    def found_buffer(self) -> StringBuffer:
        """The StringBuffer of the entry found last, which is not of a string kind; raises WRONGTYPE."""
        if self.table.at_meta & META_KIND == KIND_OBJECT:
            held = self.table.found_object()
            if isinstance(held, StringBuffer):
                return held
        raise CommandError(WRONGTYPE)

    def found_integer(self) -> tuple[bool, i64]:
        """Whether the string found last is an integer, and that integer; raises WRONGTYPE."""
        table = self.table
        if table.at_meta & META_KIND > KIND_LAST_STRING:
            return parse_int64(self.found_buffer().value())
        if table.at_meta & META_OVERFLOW:
            return parse_int64(table.found_payload())
        return parse_int64_within(lent(table.buckets[table.at_bucket]), table.at_payload, table.at_end)

    def found_string_length(self) -> i64:
        """The length of the string found last; raises WRONGTYPE."""
        table = self.table
        if table.at_meta & META_KIND > KIND_LAST_STRING:
            return self.found_buffer().length()
        return table.found_length()

    def found_string_cut(self, start: i64, stop: i64) -> bytes:
        """The bytes from start to before stop of the string found last; raises WRONGTYPE."""
        if self.table.at_meta & META_KIND > KIND_LAST_STRING:
            return self.found_buffer().cut(start, stop)
        return self.table.found_part(start, stop)

    def found_string_number(self, at: i64, width: i64) -> i64:
        """The little-endian number in a range that is within the string found last; raises WRONGTYPE."""
        table = self.table
        if table.at_meta & META_KIND > KIND_LAST_STRING:
            return load(self.found_buffer().data, at, width)
        if table.at_meta & META_ARENA:
            return table.own_arena().number(table.found_reference(), at, width)
        if table.at_meta & META_OBJECT:
            return load(table.overflow.strings[table.found_reference()], at, width)
        return load(table.buckets[table.at_bucket], table.at_payload + at, width)

    def found_string_ones(self, start: i64, stop: i64) -> i64:
        """The set bits in a range that is within the string found last; raises WRONGTYPE."""
        table = self.table
        if table.at_meta & META_KIND > KIND_LAST_STRING:
            return count_ones(self.found_buffer().data, start, stop)
        if table.at_meta & META_ARENA:
            return table.own_arena().ones(table.found_reference(), start, stop)
        return count_ones(table.found_payload(), start, stop)

    def found_plain_string(self) -> bytes | None:
        """The string found last; None where it is long and changed in place. Raises WRONGTYPE."""
        if self.table.at_meta & META_KIND > KIND_LAST_STRING:
            self.found_buffer()
            return None
        return self.table.found_payload()

    def lookup_list(self, key: bytes, for_write: bool) -> List | None:
        """The list at key; raises WRONGTYPE. The same holds for the three below."""
        value = self.lookup_write(key) if for_write else self.lookup_read(key)
        if value is None or isinstance(value, List):
            return value
        raise CommandError(WRONGTYPE)

    def lookup_hash(self, key: bytes, for_write: bool) -> Hash | None:
        value = self.lookup_write(key) if for_write else self.lookup_read(key)
        if value is None:
            return None
        if isinstance(value, Hash):
            return value if value.scheduled_ms == 0 else self.field_expiry.without_due_fields(key, value)
        raise CommandError(WRONGTYPE)

    def lookup_set(self, key: bytes, for_write: bool) -> Set | None:
        value = self.lookup_write(key) if for_write else self.lookup_read(key)
        if value is None or isinstance(value, Set):
            return value
        raise CommandError(WRONGTYPE)

    def lookup_zset(self, key: bytes, for_write: bool) -> ZSet | None:
        value = self.lookup_write(key) if for_write else self.lookup_read(key)
        if value is None or isinstance(value, ZSet):
            return value
        raise CommandError(WRONGTYPE)

    # -- changing -----------------------------------------------------------------------------------------

    def set_string(self, key: bytes, value: bytes, expire_ms: i64, raw: bool) -> None:
        """Set a string; expire_ms is a Unix time in ms, NO_EXPIRE or KEEP_EXPIRE.

        `raw` marks a string that must report the encoding raw whatever its content (SETRANGE and its kin).
        """
        kind: i64 = KIND_STRING_RAW if raw else KIND_STRING
        if self.find(key):
            if self.state.access_mode != ACCESS_LRU:
                self.touch_found()
            self.replace_found_string(key, kind, value, expire_ms)
            return
        self.insert_string(key, kind, value, expire_ms if expire_ms > 0 else i64(0))

    def insert_string(self, key: bytes, kind: i64, value: bytes, expire_ms: i64) -> None:
        """Add a string under a key that find() has just not found."""
        state = self.state
        self.remove_hidden(key)
        table = self.table
        table.new_extra = state.access_now
        table.insert(key, kind, value, expire_ms)
        if state.notify_mask & NOTIFY_NEW:
            state.notify(NOTIFY_NEW, b"new", key, self.index)

    def replace_found_string(self, key: bytes, kind: i64, value: bytes, expire_ms: i64) -> None:
        """Put a string in place of the value found last."""
        table = self.table
        if expire_ms == KEEP_EXPIRE:
            expire_ms = table.at_expire
        self.keep_access()
        self.discard_found_value()
        table.replace_found(kind, value, expire_ms)

    def make_found_raw(self, key: bytes) -> None:
        """Let the string found last report the encoding raw, as a command does that changes it in place."""
        table = self.table
        if table.at_meta & (META_KIND | META_OVERFLOW) < KIND_STRING_RAW:
            self.replace_found_string(key, KIND_STRING_RAW, table.found_payload(), table.at_expire)
            table.find(key)

    def append_found(self, key: bytes, tail: bytes) -> i64:
        """Append to the string found last; answer its new length. Raises WRONGTYPE."""
        size: i64 = self.found_string_length() + i64(len(tail))
        if size < BUFFER_MIN_BYTES:
            value = self.table.found_payload() + tail
            self.replace_found_string(key, KIND_STRING_RAW, value, self.table.at_expire)
            return size
        buffer = self.buffer_found(key)
        buffer.append(tail)
        self.account(buffer)
        return size

    def overwrite_found(self, key: bytes, offset: i64, piece: bytes) -> i64:
        """Write piece into the string found last, at offset; answer its new length. Raises WRONGTYPE."""
        size: i64 = self.found_string_length()
        end: i64 = offset + i64(len(piece))
        table = self.table
        if end <= size and not table.at_meta & META_OBJECT:
            self.overwrite_found_payload(offset, piece)
            self.keep_access()
            table.set_found_head(KIND_STRING_RAW | table.at_meta & META_ARENA, table.at_expire)
            return size
        if size < BUFFER_MIN_BYTES and end < BUFFER_MIN_BYTES:
            value = overwritten(self.table.found_payload(), offset, piece)
            self.replace_found_string(key, KIND_STRING_RAW, value, self.table.at_expire)
            return len(value)
        buffer = self.buffer_found(key)
        buffer.overwrite(offset, piece)
        self.account(buffer)
        return buffer.length()

    def buffer_found(self, key: bytes) -> StringBuffer:
        """The string found last as a StringBuffer, which it becomes if it is none."""
        table = self.table
        if table.at_meta & META_KIND > KIND_LAST_STRING:
            return self.found_buffer()
        buffer = StringBuffer(table.found_payload())
        self.keep_access()
        self.record_held(key, buffer, table.replace_found_object(KIND_OBJECT, buffer, table.at_expire))
        return buffer

    def store(self, key: bytes, value: Value) -> None:
        """Write a created or changed Value; an expire time that the key has is kept."""
        self.store_with_expire(key, value, KEEP_EXPIRE)

    def overwrite_field(self, key: bytes, value: Hash, field: bytes, text: bytes) -> bool:
        """Set a field of a packed hash where it is stored; False, and nothing done, unless its size stays the same.

        After True, `value` is outdated and must not be used.
        """
        if value.table is not None or value.ref >= 0 or self.table.at_key is not key:
            return False
        position = value.place_for(field, text)
        if position < 0:
            return False
        entry = self.state.scratch
        entry.truncate(0)
        listpack.write_element(entry, text)
        value.pairs = listpack.EMPTY  # a second reference would force a copy
        self.overwrite_found_payload(position, entry.getvalue())
        self.keep_access()
        self.table.set_found_head(self.table.at_meta, self.table.at_expire)
        return True

    def store_with_expire(self, key: bytes, value: Value, expire_ms: i64) -> None:
        """Write a Value with an expire time (Unix ms), NO_EXPIRE or KEEP_EXPIRE."""
        if value.ref >= 0 and expire_ms == KEEP_EXPIRE:
            self.account(value)
            if isinstance(value, Hash):
                self.timed_hashes.schedule(key, value)
            if self.is_due_for_packing(value) or (
                value.accounted <= SHRUNK_BYTES and value.return_to_compact()
            ):
                self.pack_held(key, value)
            return
        there: bool = self.find(key)
        table = self.table
        if there:
            if expire_ms == KEEP_EXPIRE:
                expire_ms = table.at_expire
            if value.ref >= 0 and table.at_meta & META_KIND == KIND_OBJECT and table.found_object() is value:
                self.account(value)
                table.set_found_expire(expire_ms)
                return
            assert value.ref < 0, "a held value belongs to one key"
            self.keep_access()
            self.replace_found_value(key, value, expire_ms)
            return
        assert value.ref < 0, "a held value belongs to one key"
        self.remove_hidden(key)
        table.new_extra = self.state.access_now
        if expire_ms < 0:
            expire_ms = 0
        self.insert_value(key, value, expire_ms)
        if self.state.notify_mask & NOTIFY_NEW:
            self.state.notify(NOTIFY_NEW, b"new", key, self.index)

    def pack_held(self, key: bytes, value: Value) -> None:
        """Store a held value that has shrunk in the form that suits it now."""
        there: bool = self.locate(key)
        assert there and self.table.found_object() is value, "a held value belongs to one key"
        self.keep_access()
        self.replace_found_value(key, value, self.table.at_expire)

    def delete(self, key: bytes) -> bool:
        """Remove a live key; False where there was none."""
        if not self.find(key):
            return False
        self.discard_found()
        return True

    def delete_any(self, key: bytes) -> bool:
        """Remove a key, live or due; False where there was none.

        For the destination of STORE with an empty result, and for a key that RESTORE replaces, as in the real
        servers.
        """
        if not self.locate(key):
            return False
        self.discard_found()
        return True

    def pop(self, key: bytes) -> bytes | Value | None:
        """Remove a live key and return its value, which may then be stored elsewhere."""
        if not self.find(key):
            return None
        value = self.found_value()
        self.remove_found()
        return value

    def transfer(self, key: bytes, target: "Database", new_key: bytes, keep: bool) -> None:
        """Move a live key with its expire time to a free place; with `keep`, copy it.

        A moved key keeps its access field, a copy gets a new one.
        """
        there: bool = self.find(key)
        assert there
        table = self.table
        state = self.state
        kind: i64 = table.at_meta & META_KIND
        expire_ms: i64 = table.at_expire
        access: i64 = state.access_now if keep else table.at_extra
        held: Value | None = None
        payload: bytes = b""
        if kind == KIND_OBJECT:
            found = table.found_object()
            assert isinstance(found, Value)
            held = found.copy() if keep else found
        elif kind == KIND_HASH_TIMED or kind == KIND_ARRAY_PACKED:
            held = decode_packed(kind, table.found_payload(), state)
        elif kind == KIND_MODULE_INLINE and keep:
            held = decode_packed(kind, table.found_payload(), state).copy()  # which may leave parts out
        else:
            payload = table.found_payload()
            compat = state.limits.compat
            if compat.embeds_key_in_value and (kind == KIND_STRING or kind == KIND_STRING_EMBSTR):
                if string_encoding(payload, kind, embstr_max_bytes(compat, key, expire_ms != 0)) == b"raw":
                    kind = KIND_STRING_RAW  # a shorter key does not embed it again
        if not keep:
            self.remove_found()
        there = target.find(new_key)
        assert not there
        target.remove_hidden(new_key)
        target.table.new_extra = access
        if held is not None:
            target.insert_value(new_key, held, expire_ms)
        else:
            target.table.insert(new_key, kind, payload, expire_ms)
        if state.notify_mask & NOTIFY_NEW:
            state.notify(NOTIFY_NEW, b"new", new_key, target.index)

    # -- expire times and access fields -------------------------------------------------------------------

    def expire_time(self, key: bytes) -> i64:
        """Unix time in ms when a live key expires; -1: never; -2: no such key."""
        if not self.find(key):
            return -2
        return self.table.at_expire if self.table.at_expire != 0 else i64(-1)

    def set_expire(self, key: bytes, expire_ms: i64) -> bool:
        """Give a live key an expire time (NO_EXPIRE removes it); False where there is no such key."""
        if not self.find(key):
            return False
        self.table.set_found_expire(expire_ms)
        return True

    def access_field(self, key: bytes) -> i64:
        """The 24-bit access field of a live key, -1 where there is none."""
        return self.table.at_extra if self.find(key) else i64(-1)

    def set_access_field(self, key: bytes, value: i64) -> None:
        """Write the access field of a live key (loading, RESTORE, COPY)."""
        if self.find(key):
            self.table.set_found_extra(value)

    def encoding(self, key: bytes) -> bytes | None:
        """What OBJECT ENCODING answers for a live key."""
        if not self.find(key):
            return None
        kind: i64 = self.table.at_meta & META_KIND
        if kind == KIND_OBJECT:
            held = self.table.found_object()
            assert isinstance(held, Value)
            return held.encoding()
        value = self.found_value()
        if isinstance(value, bytes):
            longest: i64 = embstr_max_bytes(self.state.limits.compat, key, self.found_expire() != 0)
            return string_encoding(value, kind, longest)
        return value.encoding()

    # -- walking ------------------------------------------------------------------------------------------

"""One key of a database with its value, in the form that snapshots write. Depends on how Database stores keys."""

from mypy_extensions import i64

from gossamer.base.intrinsics import lent, prefetch_item
from gossamer.datatypes.arena import Arena
from gossamer.datatypes.buckets import (
    DIRECTORY_SLOT_BYTES,
    META_ARENA,
    META_KIND,
    META_OBJECT,
    entry_bytes,
    reference_before,
)
from gossamer.datatypes.packed_table import BUCKET_TYPICAL_BYTES, PackedTable
from gossamer.datatypes.stream_packing import PackedStream
from gossamer.datatypes.strings import StringBuffer
from gossamer.datatypes.value import (
    KIND_HASH_COMPACT,
    KIND_LAST_STRING,
    KIND_MODULE_INLINE,
    KIND_OBJECT,
    KIND_STREAM_PACKED,
    KIND_STRING,
    Value,
)
from gossamer.keyspace.compression.entries import CompressedEntries, is_compressed, own_kind
from gossamer.keyspace.entries import decode_packed
from gossamer.keyspace.protected_keys import ProtectedKeys
from gossamer.keyspace.state import KeyspaceState


class StoredEntry:
    """`kind` (datatypes/value.py) tells where the value is. KIND_STRING: `payload` is the string. KIND_OBJECT: it is in
    `value`. Any other kind: `payload` is a listpack or an intset.
    """

    def __init__(self, state: KeyspaceState, protected: ProtectedKeys, compressed: CompressedEntries) -> None:
        self.protected: ProtectedKeys = protected  # of the entry's database
        self.compressed: CompressedEntries = compressed  # likewise
        self.needs_all_values: bool = True  # if not, only streams and modules' values are decompressed
        self.state: KeyspaceState = state
        self.key: bytes = b""
        self.kind: i64 = KIND_STRING
        self.payload: bytes = b""
        self.value: Value | None = None
        self.expire_ms: i64 = 0  # Unix time, 0: none
        self.access: i64 = 0  # the key's LRU or LFU field (access.py)
        self.is_protected: bool = False

    def read_attributes(self, table: PackedTable) -> None:
        self.key = table.found_key()
        self.expire_ms = table.at_expire
        self.access = table.at_extra
        self.is_protected = self.protected.contains(self.key)
        self.value = None

    def read(self, table: PackedTable) -> None:
        """Fill the attributes from the entry at the table's cursor."""
        self.read_attributes(table)
        kind: i64 = table.at_meta & META_KIND
        if kind == KIND_OBJECT:
            if is_compressed(table):
                self.read_compressed(table)
                return
            held = table.found_object()
            if isinstance(held, StringBuffer):
                self.kind = KIND_STRING
                self.payload = held.value()
                return
            assert isinstance(held, Value)
            self.value = held.unpacked() if isinstance(held, PackedStream) else held
            self.kind = KIND_OBJECT
        else:
            self.set_payload(kind, table.found_payload())

    def read_compressed(self, table: PackedTable) -> None:
        kind: i64 = own_kind(table)
        if self.needs_all_values or kind == KIND_STREAM_PACKED or kind == KIND_MODULE_INLINE:
            self.set_payload(kind, self.compressed.decompress(table))
        else:
            self.set_payload(KIND_STRING, b"")

    def set_payload(self, kind: i64, payload: bytes) -> None:
        if kind >= KIND_HASH_COMPACT:
            self.value = decode_packed(kind, payload, self.state)
            self.kind = KIND_OBJECT
        else:
            self.kind = i64(KIND_STRING) if kind <= KIND_LAST_STRING else kind
            self.payload = payload

    def read_by_reference(self, table: PackedTable) -> None:
        """read() without a copy, for an entry that has `object_bytes`. `value` may be a StringBuffer."""
        self.read_attributes(table)
        held = table.found_object()
        if isinstance(held, bytes):
            self.kind = KIND_STRING
            self.payload = held
        else:
            assert isinstance(held, Value)
            self.kind = KIND_OBJECT
            self.value = held

    def decoded_value(self) -> bytes | Value:
        """The value of the entry as a command would get it."""
        if self.value is not None:
            return self.value
        return (
            self.payload if self.kind == KIND_STRING else decode_packed(self.kind, self.payload, self.state)
        )


def object_bytes(table: PackedTable) -> i64:
    """The size of the value at the cursor if it is an object that can be written as it is; otherwise 0."""
    if not table.at_meta & META_OBJECT:
        return 0
    kind: i64 = table.at_meta & META_KIND
    if kind != KIND_OBJECT:
        return table.found_length() if kind <= KIND_LAST_STRING else i64(0)
    held = table.found_object()
    return held.accounted if isinstance(held, Value) and not isinstance(held, PackedStream) else i64(0)


def prefetch_ahead(table: PackedTable, index: i64) -> None:
    """Take each of the three buckets after `index` one step further on the path from a bucket to its values."""
    prefetch_item(table.buckets, index + 3, 2 * BUCKET_TYPICAL_BYTES)
    arena = table.arena
    if arena is not None and index + 2 < len(table.buckets):
        prefetch_values(arena, lent(table.buckets[index + 2]), False)
        prefetch_values(arena, lent(table.buckets[index + 1]), True)


def prefetch_values(arena: Arena, bucket: bytes, is_located: bool) -> None:
    """Prefetch the locations of a bucket's values in the arena or, once those have arrived, the values."""
    slot: i64 = 0
    end: i64 = len(bucket)
    while slot < end:
        entry: i64 = end - entry_bytes(bucket, slot)
        if bucket[entry + 1] & META_ARENA:
            if is_located:
                arena.prefetch_value(reference_before(bucket, end))
            else:
                arena.prefetch_location(reference_before(bucket, end))
        end = entry
        slot += DIRECTORY_SLOT_BYTES

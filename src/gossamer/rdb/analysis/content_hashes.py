"""Hashes the content of a value, independent of its encoding and of the server that wrote it.

A hash has 64 bits, is built from Python's keyed SipHash, and is valid within one process. It leaves out data that
differs even between replicas: the times at which stream entries were delivered and consumers were seen, the
idempotency ids of streams, and the cached cardinality of a HyperLogLog.

The hashes of unordered elements are summed. Ordered ones are chained. Each step of the chain is a bijection, so
changing one element changes the result unless the old and new element have the same hash.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.intrinsics import double_bits, hash_of
from gossamer.base.murmur import MULTIPLIER_64, wrapped
from gossamer.datatypes.stream_groups import PendingEntry
from gossamer.datatypes.stream_ids import ID_BYTES
from gossamer.datatypes.streams import Stream
from gossamer.datatypes.value import Value
from gossamer.rdb.analysis.elements import ElementReader, ElementVisitor
from gossamer.rdb.analysis.measure import KIND_LIST, KIND_ZSET
from gossamer.rdb.format import (
    MODULE_DOUBLE,
    MODULE_FLOAT,
    MODULE_STRING,
    TYPE_HASH_2,
    TYPE_STREAM_LISTPACKS,
)
from gossamer.rdb.input import Input
from gossamer.rdb.reader import KeyAttributes
from gossamer.rdb.registry import MODULE_TYPE
from gossamer.rdb.transfer.entries import Entry
from gossamer.rdb.types.bitmaps import Bitmap
from gossamer.rdb.types.modules import decoded_module
from gossamer.rdb.value_type import ValueType

HLL_CACHE_START: Final = 8  # the cached cardinality, which PFCOUNT rewrites
HLL_CACHE_END: Final = 16
HLL_MAX_BYTES: Final = 1 << 15
_OFFSET: Final = 0x1E3779B97F4A7C15  # the hash of an empty string is 0


def mixed(number: i64) -> i64:
    """A bijection of 64-bit numbers in which every bit affects all others."""
    number = wrapped(number + _OFFSET)
    number = wrapped((number ^ ((number >> 32) & 0xFFFFFFFF)) * MULTIPLIER_64)
    number = wrapped((number ^ ((number >> 29) & 0x7FFFFFFFF)) * MULTIPLIER_64)
    return number ^ ((number >> 32) & 0xFFFFFFFF)


def chained(state: i64, number: i64) -> i64:
    return mixed(mixed(state) + number)


def chained_words(state: i64, words: list[bytes]) -> i64:
    state = chained(state, len(words))
    for word in words:
        state = chained(state, hash_of(word))
    return state


@final
class ContentHasher(ElementVisitor):
    """Hashes each value that it visits. The attributes hold the hashes of the latest one."""

    def __init__(self) -> None:
        self.kind: i64 = 0
        self.content: i64 = 0  # hash of the elements that never expire; 0 if there are none
        self.fields: dict[int, int] = {}  # hash of an expiring field with its value -> its expiry time
        self.counters: i64 = 0  # hash of a stream's counters; 0 if its encoding has none
        self.consumers: i64 = 0  # hash of a stream's consumer names
        self.has_counters: bool = False

    def begin(self, key: bytes, kind: i64, attributes: KeyAttributes) -> None:
        self.kind = kind
        self.content = 0
        self.counters = 0
        self.consumers = 0
        self.has_counters = attributes.value_type != TYPE_STREAM_LISTPACKS
        if len(self.fields) > 0:
            self.fields = {}

    def chain(self, words: list[bytes]) -> None:
        self.content = chained_words(self.content, words)

    def add(self, item: i64, expire_at_ms: i64) -> None:
        """Add the hash of an element of an unordered type."""
        if expire_at_ms != 0:
            self.fields[item] = expire_at_ms
        else:
            self.content = wrapped(self.content + item)

    def string(self, value: bytes) -> None:
        if HLL_CACHE_END < len(value) < HLL_MAX_BYTES and value.startswith(b"HYLL"):
            self.chain([value[:HLL_CACHE_START], value[HLL_CACHE_END:]])
        else:
            self.content = mixed(hash_of(value))

    def element(self, value: bytes) -> None:
        if self.kind == KIND_LIST:
            self.content = chained(self.content, hash_of(value))
        else:
            self.add(mixed(hash_of(value)), 0)

    def expiring_member(self, value: bytes, expire_at_ms: i64) -> None:
        self.add(mixed(hash_of(value)), expire_at_ms)

    def long_bitmap(self, value: Bitmap) -> None:
        self.content = mixed(value.size_bytes)
        for offset, chunk in value.chunks():
            self.chain([b"%d" % offset, chunk])

    def pair(self, name: bytes, value: bytes, expire_at_ms: i64) -> None:
        if self.kind == KIND_ZSET:
            self.scored(name, float(value))  # servers format scores differently
        else:
            self.add(chained(hash_of(name), hash_of(value)), expire_at_ms)

    def scored(self, member: bytes, score: float) -> None:
        bits: i64 = i64(0) if score == 0.0 else double_bits(score)  # servers may drop the sign of -0
        self.add(chained(hash_of(member), bits), 0)

    def stream(self, value: Stream) -> None:
        self.chain([value.last_id])
        for entry in value.entries():
            self.content = chained_words(chained(self.content, hash_of(entry.stream_id)), entry.flat)
        counters = [b"%d" % value.entries_added, value.max_deleted_id]
        for name in sorted(value.groups):
            group = value.groups[name]
            self.chain([name, group.last_id])
            self.consumers = chained_words(self.consumers, sorted(group.consumers))
            counters.append(b"%d" % group.entries_read)
            for row in group.pending.rows():
                pending = PendingEntry.of_row(row)
                owner = group.numbered.get(pending.consumer_number)
                owner_name = b"" if owner is None else b"+" + owner.name
                self.chain([row[:ID_BYTES], b"%d" % pending.delivery_count, owner_name])
        if self.has_counters:
            self.counters = chained_words(0, counters)

    def other(self, value_type: ValueType, value: Value) -> None:
        for command in value_type.commands(b"", value):
            self.chain(command)

    def module(self, module_type: bytes, data: bytes) -> None:
        value = decoded_module(data)
        if value is not None:
            self.chain([module_type])
            self.chain(MODULE_TYPE.pairs(value))
        elif module_type == b"vectorset":
            self.vector_set(_module_items(data))
        else:
            self.chain(_module_items(data))

    def vector_set(self, items: list[bytes]) -> None:
        """Hash a vector set without its element order and graph links, because loading changes both.

        Items: id, dimensions, count, settings, flags | [dimensions, projection] | element ...
        element: name, [attributes], vector | numbers: its links, and last its norm and range
        """
        start: i64 = 7 if len(items) > 5 and _is_number(items[5]) else 5
        self.chain(items[:start])
        element: list[bytes] = []
        for index in range(start, len(items)):
            is_last = index + 1 == len(items)
            if not _is_number(items[index]):
                element.append(items[index])
            elif is_last or not _is_number(items[index + 1]):
                self.add(chained_words(hash_of(items[index]), element), 0)
                element = []
        if element:
            self.add(chained_words(0, element), 0)


def _module_items(data: bytes) -> list[bytes]:
    """The fields of a module's value: `:` and a number, or `$` and bytes."""
    source = Input(data)
    items = [b":%d" % source.unsigned()]
    while True:
        opcode = source.length()
        if opcode == 0:
            return items
        if opcode == MODULE_FLOAT or opcode == MODULE_DOUBLE:
            items.append(b"$" + source.read_exactly(4 if opcode == MODULE_FLOAT else 8))
        elif opcode == MODULE_STRING:
            items.append(b"$" + source.string())
        else:
            items.append(b":%d" % source.unsigned())


def _is_number(item: bytes) -> bool:
    return item.startswith(b":")


@final
class EntryHasher:
    """Hashes the values of entries (keys with RDB-encoded values, entries.py), one after another."""

    def __init__(self) -> None:
        self.hashes: ContentHasher = ContentHasher()
        self.reader: ElementReader = ElementReader(self.hashes)
        self.attributes: KeyAttributes = KeyAttributes()
        self.source: Input = Input(b"")
        self.key: bytes = b""  # the last entry's key, for an error message

    def hash_entry(self, entry: Entry) -> ContentHasher:
        """The hashes of an entry's value, valid until the next call. Raises CorruptError."""
        self.key = entry.key
        self.attributes.value_type = entry.value_type
        self.reader.is_valkey_file = entry.value_type == TYPE_HASH_2
        self.source.restart(entry.value)
        self.reader.handle_value(self.source, entry.key, self.attributes)
        self.source.restart(b"")  # a large value must not outlive its entry
        return self.hashes

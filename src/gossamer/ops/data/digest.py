"""The content of a value, independent of its encoding and of the server that wrote it.

A digest is a 64-bit keyed hash, valid within one process. It leaves out data that differs even between replicas:
the times at which stream entries were delivered and consumers were seen, and the idempotency ids of streams.
"""

from __future__ import annotations

from itertools import groupby, zip_longest
from typing import Final, NamedTuple

from gossamer.base.errors import CorruptError
from gossamer.datatypes.stream_groups import PendingEntry
from gossamer.datatypes.stream_ids import ID_BYTES
from gossamer.datatypes.streams import Stream
from gossamer.datatypes.value import Value
from gossamer.ops.data.dataset import DataError, key_text, now_ms
from gossamer.ops.data.key_reader import entry_of_payload
from gossamer.rdb.bitmaps import Bitmap
from gossamer.rdb.elements import ElementReader, ElementVisitor
from gossamer.rdb.entries import Entry
from gossamer.rdb.format import (
    MODULE_DOUBLE,
    MODULE_FLOAT,
    MODULE_STRING,
    TYPE_HASH_2,
    TYPE_HASH_LISTPACK_EX,
    TYPE_HASH_METADATA,
    TYPE_SET_LISTPACK_EX,
    TYPE_SET_METADATA,
    TYPE_STREAM_LISTPACKS,
)
from gossamer.rdb.input import Input
from gossamer.rdb.measure import KIND_LIST, KIND_ZSET
from gossamer.rdb.modules import decoded_module
from gossamer.rdb.reader import KeyAttributes
from gossamer.rdb.registry import MODULE_TYPE, kind_of
from gossamer.rdb.value_type import ValueType

WITH_FIELD_EXPIRY: Final = frozenset(
    (TYPE_HASH_2, TYPE_HASH_METADATA, TYPE_HASH_LISTPACK_EX, TYPE_SET_LISTPACK_EX, TYPE_SET_METADATA)
)
HLL_CACHE: Final = slice(8, 16)  # the cached cardinality, which PFCOUNT rewrites
HLL_MAX_BYTES: Final = 1 << 15


def visit(entry: Entry, visitor: ElementVisitor) -> None:
    """Pass the elements of a value to a visitor. Raises DataError if the value is damaged."""
    attributes = KeyAttributes()
    attributes.value_type = entry.value_type
    reader = ElementReader(visitor)
    reader.is_valkey_file = entry.value_type == TYPE_HASH_2
    try:
        reader.handle_value(Input(entry.value), entry.key, attributes)
    except CorruptError as error:
        raise DataError(f"cannot decode key {key_text(entry.key)}: {error.reason}") from None


class Digest(NamedTuple):
    kind: int
    content: int  # hash of the elements that have no expiry time; 0 if all elements have one
    fields: dict[int, int]  # hash of an expiring field with its value -> its expiry time
    counters: int  # hash of a stream's counters; 0 if its encoding has none
    consumers: int  # hash of a stream's consumer names
    expire_at_ms: int

    def ends_ms(self, shift_ms: int = 0) -> int:
        """When the key disappears, by its own expiry time or that of its last field; -1: never."""
        times = [self.expire_at_ms + shift_ms] if self.expire_at_ms >= 0 else []
        if self.fields and not self.content:
            times.append(max(self.fields.values()))
        return min(times, default=-1)

    def has_value_of(self, other: Digest, at_ms: int, tolerance_ms: int = 0) -> bool:
        """Whether the values are equal, apart from fields that have expired by `at_ms`."""
        if self[:2] != other[:2] or self.consumers != other.consumers:
            return False
        if self.counters and other.counters and self.counters != other.counters:
            return False
        for field in self.fields.keys() | other.fields.keys():
            ours, theirs = self.fields.get(field, 0), other.fields.get(field, 0)
            if max(ours, theirs) > at_ms and abs(ours - theirs) > tolerance_ms:
                return False
        return True


class Digester(ElementVisitor):
    def __init__(self, kind: int) -> None:
        self.kind = kind
        self.content = 0
        self.fields: dict[int, int] = {}
        self.counters = 0
        self.consumers = 0

    def chain(self, *items: object) -> None:
        self.content = hash((self.content, *items))

    def string(self, value: bytes) -> None:
        if value.startswith(b"HYLL") and HLL_CACHE.stop < len(value) < HLL_MAX_BYTES:
            self.chain(value[: HLL_CACHE.start], value[HLL_CACHE.stop :])
        else:
            self.chain(value)

    def element(self, value: bytes) -> None:
        if self.kind == KIND_LIST:
            self.content = hash((self.content, value))
        else:
            self.content += hash(b"+" + value)  # the hash of an empty string is 0

    def expiring_member(self, value: bytes, expire_at_ms: int) -> None:
        self.fields[hash(b"+" + value)] = expire_at_ms

    def long_bitmap(self, value: Bitmap) -> None:
        self.chain(int(value.size_bytes))
        for chunk in value.chunks():
            self.chain(*chunk)

    def pair(self, name: bytes, value: bytes, expire_at_ms: int) -> None:
        if self.kind == KIND_ZSET:
            value = b"%r" % (
                float(value) + 0.0
            )  # servers format scores differently, and may drop the sign of -0
        item = hash(b"%d %b%b" % (len(name), name, value))
        if expire_at_ms:
            self.fields[item] = expire_at_ms
        else:
            self.content += item

    def stream(self, value: Stream) -> None:
        self.chain(value.last_id)
        for entry in value.entries():
            self.chain(entry.stream_id, *entry.flat)
        counters: list[object] = [value.entries_added, value.max_deleted_id]
        for name, group in sorted(value.groups.items()):
            self.chain(name, group.last_id)
            self.consumers = hash((self.consumers, *sorted(group.consumers)))
            counters.append(group.entries_read)
            for row in group.pending.rows():
                pending = PendingEntry.of_row(row)
                owner = group.numbered.get(pending.consumer_number)
                self.chain(row[:ID_BYTES], pending.delivery_count, None if owner is None else owner.name)
        self.counters = hash(tuple(counters))

    def other(self, value_type: ValueType, value: Value) -> None:
        for command in value_type.commands(b"", value):
            self.chain(*command)

    def module(self, module_type: bytes, data: bytes) -> None:
        if (value := decoded_module(data)) is not None:
            self.chain(module_type, *MODULE_TYPE.pairs(value))
            return
        source = Input(data)
        items: list[int | bytes] = [source.unsigned()]
        while opcode := source.length():
            if opcode in (MODULE_FLOAT, MODULE_DOUBLE):
                items.append(source.read_exactly(4 if opcode == MODULE_FLOAT else 8))
            else:
                items.append(source.string() if opcode == MODULE_STRING else source.unsigned())
        if module_type == b"vectorset":
            self.vector_set(items)
        else:
            self.chain(*items)

    def vector_set(self, items: list[int | bytes]) -> None:
        """Hash a vector set without its element order and links, because loading changes both.

        Items: id, dimensions, count, settings, flags | [dimensions, projection] | element ...
        element: name, [attributes], vector | numbers: its links, and last its norm and range
        """
        start = 7 if len(items) > 5 and isinstance(items[5], int) else 5
        self.chain(*items[:start])
        runs = [tuple(run) for _, run in groupby(items[start:], type)]
        for strings, numbers in zip_longest(runs[::2], runs[1::2], fillvalue=()):
            self.content += hash(repr((strings, numbers[-1:])))


def digest_of(entry: Entry) -> Digest:
    digester = Digester(int(kind_of(entry.value_type)))
    visit(entry, digester)
    counters = 0 if entry.value_type == TYPE_STREAM_LISTPACKS else digester.counters
    return Digest(
        digester.kind, digester.content, digester.fields, counters, digester.consumers, entry.expire_at_ms
    )


def ends_ms(entry: Entry) -> int:
    """When a key disappears; -1: never."""
    return digest_of(entry).ends_ms() if entry.value_type in WITH_FIELD_EXPIRY else int(entry.expire_at_ms)


def same_value(one: Entry, other: Entry) -> bool:
    if one.value_type == other.value_type and one.value == other.value:
        return True
    return digest_of(one).has_value_of(digest_of(other), now_ms())


def same_payload(one: bytes, other: bytes) -> bool:
    """Whether two replies to DUMP have the same content."""
    return same_value(entry_of_payload((0, b""), one), entry_of_payload((0, b""), other))

"""Reads keys with their values still RDB-encoded (entries), for code that only moves them.

Must not know where the entries go.

    reader = EntryReader(stream.read)
    while batch := reader.batch(1 << 20):
        for entry in batch:
            ... key_slot(entry.key), entry.payload()
"""

from collections.abc import Callable
from typing import final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.limits import Limits
from gossamer.rdb.input import Input
from gossamer.rdb.payload import with_footer
from gossamer.rdb.reader import KeyAttributes, RawValueHandler, Reader, Visitor
from gossamer.rdb.registry import FORMS, type_at


@final
@mypyc_attr(acyclic=True)
class Entry:
    """A key as it is encoded in a file. `value` is what follows the name, in the form of `value_type`."""

    def __init__(self, key: bytes, value: bytes, attributes: KeyAttributes) -> None:
        self.db_index: i64 = attributes.db_index
        self.key: bytes = key
        self.value_type: i64 = attributes.value_type
        self.value: bytes = value
        self.expire_at_ms: i64 = attributes.expire_at_ms  # -1: never
        self.idle_seconds: i64 = attributes.idle_seconds  # -1: not kept
        self.frequency: i64 = attributes.frequency
        self.is_protected: bool = attributes.is_protected  # exempt from eviction

    def payload(self) -> bytes:
        """The payload for RESTORE. Its version is the oldest that has the type, so more servers accept it."""
        return with_footer(bytes([self.value_type & 0xFF]) + self.value, oldest_version(self.value_type))


def oldest_version(value_type: i64) -> i64:
    """The oldest RDB version that has the type, but no older than VERSION_OLDEST_WRITTEN."""
    return FORMS[value_type].since_version


def skip_value(source: Input, value_type: i64, is_valkey: bool) -> None:
    """Skip a value of any type without building it."""
    type_at(source, value_type, is_valkey).skip(source, value_type, is_valkey)


@mypyc_attr(allow_interpreted_subclasses=True)
class ValueJoiner:
    """Joins the pieces of a value that spans several reads."""

    def __init__(self) -> None:
        self.pieces: list[bytes] = []

    def add(self, piece: bytes) -> None:
        self.pieces.append(piece)

    def pop_bytes(self) -> bytes:
        """All that was added since the last call."""
        value = b"".join(self.pieces)
        self.pieces = []
        return value


@final
class _Collector(RawValueHandler):
    """Collects the entries read since the last batch."""

    def __init__(self, gatherer: ValueJoiner) -> None:
        self.gatherer: ValueJoiner = gatherer
        self.add_piece: Callable[[bytes], object] = gatherer.add
        self.is_valkey: bool = False
        self.entries: list[Entry] = []

    def handle_value(self, source: Input, key: bytes, attributes: KeyAttributes) -> None:
        start: i64 = source.offset()
        source.begin_copy(self.add_piece)
        skip_value(source, attributes.value_type, self.is_valkey)
        value = source.end_copy()
        if i64(len(value)) < source.offset() - start:
            self.gatherer.add(value)
            value = self.gatherer.pop_bytes()
        self.entries.append(Entry(key, value, attributes))


@final
class _Head(Visitor):
    """Collects everything in the file except keys: auxiliary fields, functions and module data."""

    def __init__(self, collector: _Collector) -> None:
        self.collector: _Collector = collector
        self.aux: list[tuple[bytes, bytes]] = []
        self.functions: list[bytes] = []
        self.module_aux: list[tuple[bytes, bytes]] = []

    def on_module_aux_data(self, module_type: bytes, data: bytes) -> None:
        self.module_aux.append((module_type, data))

    def on_header(self, version: int, is_valkey: bool) -> None:
        self.collector.is_valkey = is_valkey

    def on_aux(self, name: bytes, value: bytes) -> None:
        self.aux.append((name, value))

    def on_function(self, code: bytes) -> None:
        self.functions.append(code)


@final
class EntryReader:
    """Reads a file's entries in batches. Damage raises CorruptError; a wrong checksum is found only at the end."""

    def __init__(
        self, read: Callable[[int], bytes], verify_checksum: bool = True, gatherer: ValueJoiner | None = None
    ) -> None:
        self.collector: _Collector = _Collector(ValueJoiner() if gatherer is None else gatherer)
        self.head: _Head = _Head(self.collector)
        source = Input(b"", read)
        self.reader: Reader = Reader(source, self.head, Limits(), verify_checksum, self.collector)
        self.reader.begin()
        self.is_complete: bool = False

    def version(self) -> int:
        """The version that the file states."""
        return int(self.reader.version)

    def is_valkey(self) -> bool:
        return self.reader.is_valkey

    def functions(self) -> list[bytes]:
        """The code of the function libraries that were read so far; they precede all keys."""
        return self.head.functions

    def aux(self) -> list[tuple[bytes, bytes]]:
        """The auxiliary fields that were read so far."""
        return self.head.aux

    def module_aux(self) -> list[tuple[bytes, bytes]]:
        """Type name and bytes of the modules' auxiliary data that was read so far; some follows the keys."""
        return self.head.module_aux

    def batch(self, limit_bytes: int) -> list[Entry]:
        """The next entries, of about `limit_bytes` together; none at the end of the file."""
        collector = self.collector
        while not collector.entries and not self.is_complete:
            self.is_complete = self.reader.advance(limit_bytes)
        entries = collector.entries
        collector.entries = []
        return entries

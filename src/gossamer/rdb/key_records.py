"""A short record of each key, partitioned by key hash, so that files of any size can be compared part by part.

Owns the record and the fingerprint of a value. Must not know where the parts are kept: `sink(part, data)` takes them.

    database u32 | length of the key u32 | type u8 | memory i64 | expiry i64 | elements i64 | fingerprint i64 | key

Equal content gives equal fingerprints whatever form it has in the file, within one process: sets and hashes have no
order, lists have one.
"""

from collections.abc import Callable
from typing import Final, final

from librt.strings import BytesWriter, read_i32_le, read_i64_le, write_i32_le, write_i64_le
from mypy_extensions import i32, i64, u8

from gossamer.datatypes.streams import Stream
from gossamer.datatypes.value import Value
from gossamer.rdb.elements import ElementReader, ElementVisitor
from gossamer.rdb.input import Input
from gossamer.rdb.measure import KIND_LIST, KeyStats, KeyStatsVisitor, Measurer
from gossamer.rdb.modules import decoded_module
from gossamer.rdb.reader import KeyAttributes, RawValueHandler
from gossamer.rdb.registry import MODULE_TYPE
from gossamer.rdb.value_type import ValueType

RECORD_BYTES: Final = 41
FLUSH_BYTES: Final = 1 << 14
_MASK: Final = 0x3FFFFFFFFFFFFFFF
_FACTOR: Final = 1000003


@final
class Fingerprint(ElementVisitor):
    """Adds up the hashes of the elements that it receives."""

    def __init__(self) -> None:
        self.sum: i64 = 0
        self.kind: i64 = 0

    def begin(self, key: bytes, kind: i64, attributes: KeyAttributes) -> None:
        self.sum = kind
        self.kind = kind

    def string(self, value: bytes) -> None:
        self.sum = i64(hash(value)) & _MASK

    def element(self, value: bytes) -> None:
        if self.kind == KIND_LIST:
            self.sum = (self.sum & 0xFFFFFFFFFF) * _FACTOR
        self.sum = (self.sum + (i64(hash(value)) & _MASK)) & _MASK

    def pair(self, name: bytes, value: bytes, expire_at_ms: i64) -> None:
        self.sum = (self.sum + (i64(hash((name, value, expire_at_ms))) & _MASK)) & _MASK

    def expiring_member(self, value: bytes, expire_at_ms: i64) -> None:
        self.pair(value, b"", expire_at_ms)

    def stream(self, value: Stream) -> None:
        parts: list[object] = [value.last_id, int(value.entry_count), int(value.entries_added)]
        for entry in value.entries():
            parts.append(entry.stream_id)
            parts.extend(entry.flat)
        for name in sorted(value.groups):
            group = value.groups[name]
            parts.extend([name, group.last_id, int(group.pending.count), len(group.consumers)])
        self.sum = i64(hash(tuple(parts))) & _MASK

    def other(self, value_type: ValueType, value: Value) -> None:
        for command in value_type.commands(b"", value):
            self.sum = i64(hash((int(self.sum), tuple(command)))) & _MASK

    def module(self, module_type: bytes, data: bytes) -> None:
        value = decoded_module(data)
        parts = [data] if value is None else [module_type, *MODULE_TYPE.pairs(value)]
        self.sum = i64(hash(tuple(parts))) & _MASK


@final
class KeyRecords(RawValueHandler):
    """Measures each key and writes its record. `with_content` also computes the fingerprint, which is slow."""

    def __init__(
        self, sink: Callable[[int, bytes], object], parts: int, with_content: bool, is_valkey: bool
    ) -> None:
        self.sink: Callable[[int, bytes], object] = sink
        self.parts: i64 = parts
        self.with_content: bool = with_content
        self.is_valkey_file: bool = False
        self.writers: list[BytesWriter] = [BytesWriter() for _ in range(parts)]
        self.keeper: _NullVisitor = _NullVisitor()
        self.measurer: Measurer = Measurer(self.keeper, is_valkey, False)
        self.fingerprint: Fingerprint = Fingerprint()
        self.elements: ElementReader = ElementReader(self.fingerprint)

    def handle_value(self, source: Input, key: bytes, attributes: KeyAttributes) -> None:
        self.measurer.is_valkey_file = self.is_valkey_file
        self.elements.is_valkey_file = self.is_valkey_file
        self.fingerprint.sum = 0
        if self.with_content:
            pieces: list[bytes] = []
            source.begin_copy(pieces.append)
            self.measurer.handle_value(source, key, attributes)
            pieces.append(source.end_copy())
            self.elements.handle_value(Input(b"".join(pieces)), key, attributes)
        else:
            self.measurer.handle_value(source, key, attributes)
        part = (i64(hash(key)) & _MASK) % self.parts
        writer = self.writers[part]
        stats = self.measurer.stats
        write_i32_le(writer, i32(attributes.db_index))
        write_i32_le(writer, i32(len(key)))
        writer.append(u8(stats.kind))
        write_i64_le(writer, stats.memory_bytes)
        write_i64_le(writer, attributes.expire_at_ms)
        write_i64_le(writer, stats.elements)
        write_i64_le(writer, self.fingerprint.sum)
        writer.write(key)
        if len(writer) >= FLUSH_BYTES:
            self.sink(int(part), writer.getvalue())
            self.writers[part] = BytesWriter()

    def end(self) -> None:
        """Give the remaining records to the sink."""
        for part, writer in enumerate(self.writers):
            self.sink(part, writer.getvalue())
            self.writers[part] = BytesWriter()


@final
class _NullVisitor(KeyStatsVisitor):
    """Does nothing: the measurer needs a visitor, but the statistics are read from the measurer directly."""

    def on_key_stats(self, key: bytes, stats: KeyStats, attributes: KeyAttributes) -> None:
        pass


Record = tuple[int, int, int, int, int]  # kind, memory, expiry, elements, fingerprint


def read_records(data: bytes) -> list[tuple[tuple[int, bytes], Record]]:
    """The records of one part, by database and key."""
    records: list[tuple[tuple[int, bytes], Record]] = []
    position: i64 = 0
    size: i64 = len(data)
    while position < size:
        key_bytes = i64(read_i32_le(data, position + 4))
        record = (
            int(data[position + 8]),
            int(read_i64_le(data, position + 9)),
            int(read_i64_le(data, position + 17)),
            int(read_i64_le(data, position + 25)),
            int(read_i64_le(data, position + 33)),
        )
        start = position + RECORD_BYTES
        position = start + key_bytes
        records.append(((int(read_i32_le(data, start - RECORD_BYTES)), data[start:position]), record))
    return records

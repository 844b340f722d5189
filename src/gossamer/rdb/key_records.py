"""A short record of each key, partitioned by key hash, so that files of any size can be compared part by part.

Owns the record's layout. Must not know where the parts are kept: `sink(part, data)` takes them.

    database u32 | length of the key u32 | type u8 | memory i64 | expiry i64 | elements i64 | fingerprint i64 | key

The fingerprint is a hash of the value's content (`content_hashes.py`).
"""

from collections.abc import Callable
from typing import Final, final

from librt.strings import BytesWriter, read_i32_le, read_i64_le, write_i32_le, write_i64_le
from mypy_extensions import i32, i64, u8

from gossamer.rdb.content_hashes import ContentHasher
from gossamer.rdb.elements import ElementReader
from gossamer.rdb.input import Input
from gossamer.rdb.measure import KeyStats, KeyStatsVisitor, Measurer
from gossamer.rdb.reader import KeyAttributes, RawValueHandler

RECORD_BYTES: Final = 41
FLUSH_BYTES: Final = 1 << 14
_MASK: Final = 0x3FFFFFFFFFFFFFFF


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
        self.hashes: ContentHasher = ContentHasher()
        self.elements: ElementReader = ElementReader(self.hashes)

    def handle_value(self, source: Input, key: bytes, attributes: KeyAttributes) -> None:
        self.measurer.is_valkey_file = self.is_valkey_file
        self.elements.is_valkey_file = self.is_valkey_file
        fingerprint: i64 = 0
        if self.with_content:
            pieces: list[bytes] = []
            source.begin_copy(pieces.append)
            self.measurer.handle_value(source, key, attributes)
            pieces.append(source.end_copy())
            self.elements.handle_value(Input(b"".join(pieces)), key, attributes)
            fingerprint = self.hashes.fingerprint()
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
        write_i64_le(writer, fingerprint)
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

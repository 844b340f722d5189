"""Stores a record of every key of some snapshots on disk, split by key into parts that fit into memory.

A record has a key's type, size, expiry time and content hash (`rdb/key_records.py`). Owns the temporary files. Must
not know what the records are for.
"""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from gossamer.ops.common.progress import Progress
from gossamer.ops.data.sources import Source
from gossamer.ops.files.rdb_reading import Head, Selection, read_source
from gossamer.rdb.entries import skip_value
from gossamer.rdb.input import Input
from gossamer.rdb.key_records import KeyRecords, Record, read_records
from gossamer.rdb.reader import KeyAttributes, RawValueHandler

PART_BYTES: Final = 4 << 20  # how much of a snapshot one part covers
PARTS_MAX: Final = 4096
PARTS_WHERE_UNKNOWN: Final = 64


def parts_for(sources: Sequence[Source]) -> int:
    """How many parts are needed, so that each of them easily fits into memory."""
    if any(source.size_bytes < 0 for source in sources):
        return PARTS_WHERE_UNKNOWN
    return min(max(sum(source.size_bytes for source in sources) // PART_BYTES, 1), PARTS_MAX)


class FilteredHandler(RawValueHandler):
    """Passes on only the keys that match a selection."""

    def __init__(self, records: KeyRecords, selection: Selection) -> None:
        self.records = records
        self.keys = selection.key_filter()
        self.is_valkey_file = False

    def handle_value(self, source: Input, key: bytes, attributes: KeyAttributes) -> None:
        self.records.is_valkey_file = self.is_valkey_file
        if self.keys is None or self.keys.accepts(key, attributes):
            self.records.handle_value(source, key, attributes)
        else:
            skip_value(source, attributes.value_type, self.is_valkey_file)


class KeyParts:
    """The records of one side of a comparison. Use it in a `with`, which deletes the files at its end."""

    def __init__(self, parts: int) -> None:
        self.parts = parts
        self.folder = tempfile.TemporaryDirectory(prefix="gossamer-keys-")

    def __enter__(self) -> KeyParts:
        return self

    def __exit__(self, *_: object) -> None:
        self.folder.cleanup()

    def path(self, part: int) -> Path:
        return Path(self.folder.name, str(part))

    def write(self, part: int, data: bytes) -> None:
        if data:
            with self.path(part).open("ab") as file:
                file.write(data)

    def add(
        self, source: Source, progress: Progress, with_content: bool, selection: Selection, is_valkey: bool
    ) -> None:
        """Add the records of a snapshot."""
        records = KeyRecords(self.write, self.parts, with_content, is_valkey)
        raw_handler: KeyRecords | FilteredHandler = (
            records if selection == Selection() else FilteredHandler(records, selection)
        )
        read_source(source, raw_handler, Head(raw_handler), progress)
        records.end()

    def read(self, part: int) -> list[tuple[tuple[int, bytes], Record]]:
        """All records of a part."""
        path = self.path(part)
        return read_records(path.read_bytes()) if path.exists() else []

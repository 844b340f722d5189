"""The digests of all keys of one side of a comparison, in a temporary file, in partitions that fit into memory."""

from __future__ import annotations

from array import array
from collections.abc import Generator, Iterator
from contextlib import closing
from typing import Final

from gossamer.base.errors import CorruptError
from gossamer.ops.data.digest import undecodable
from gossamer.ops.data.key_set import TemporaryFile
from gossamer.rdb.digest_records import LEVELS, PARTITIONS, Join, Partitioner
from gossamer.rdb.entries import Entry

JOIN_BYTES: Final = 4 << 20  # a larger partition is split


class DigestTable:
    """The digests of one side. Call `add` for all entries, then `joins`. `close` deletes the file."""

    def __init__(self, level: int = 0) -> None:
        self.level = level
        self.count = 0
        self.partitioner = Partitioner(self.write, level)
        self.extents = [array("q") for _ in range(PARTITIONS)]  # offset, size, offset, size ...
        self.file = TemporaryFile()

    def add(self, entries: list[Entry], part: int) -> None:
        """Raises DataError for a damaged value."""
        try:
            self.partitioner.add_entries(entries, part)
        except CorruptError as error:
            raise undecodable(self.partitioner.hasher.key, error) from None
        self.count += len(entries)

    def write(self, partition: int, records: bytes) -> None:
        self.extents[partition].extend((self.file.append(records), len(records)))

    def read(self, partition: int) -> Iterator[bytes]:
        extents = self.extents[partition]
        return map(self.file.read, extents[::2], extents[1::2])

    def joins(self, target: DigestTable) -> Generator[Join]:
        """Each partition of this table, joined by key with the same partition of `target`."""
        tables = (self, target)
        for table in tables:
            table.partitioner.end()
        for partition in range(PARTITIONS):
            size_bytes = max(sum(table.extents[partition][1::2]) for table in tables)
            if size_bytes > JOIN_BYTES and self.level + 1 < LEVELS:
                with (
                    closing(DigestTable(self.level + 1)) as ours,
                    closing(DigestTable(self.level + 1)) as theirs,
                ):
                    for table, split in zip(tables, (ours, theirs), strict=True):
                        for records in table.read(partition):
                            split.partitioner.add_records(records)
                    yield from ours.joins(theirs)
            elif size_bytes:
                yield Join(b"".join(self.read(partition)), b"".join(target.read(partition)))

    def close(self) -> None:
        self.file.close()

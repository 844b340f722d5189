"""The digests of all keys of one side of a comparison, in a temporary file, in partitions that fit into memory."""

from __future__ import annotations

from collections.abc import Generator
from contextlib import closing
from typing import Final

from gossamer.base.errors import CorruptError
from gossamer.ops.data.digest import undecodable
from gossamer.ops.data.partitions import Partitions
from gossamer.rdb.analysis.digest_records import LEVELS, PARTITIONS, Join, Partitioner
from gossamer.rdb.transfer.entries import Entry

JOIN_BYTES: Final = 4 << 20  # a larger partition is split


class DigestTable(Partitions):
    """The digests of one side. Call `add` for all entries, then `joins`. `close` deletes the file."""

    def __init__(self, level: int = 0) -> None:
        super().__init__()
        self.level = level
        self.count = 0
        self.partitioner = Partitioner(self.write, level)

    def add(self, entries: list[Entry], part: int) -> None:
        """Raises DataError for a damaged value."""
        try:
            self.partitioner.add_entries(entries, part)
        except CorruptError as error:
            raise undecodable(self.partitioner.hasher.key, error) from None
        self.count += len(entries)

    def joins(self, target: DigestTable) -> Generator[Join]:
        """Each partition of this table, joined by key with the same partition of `target`."""
        tables = (self, target)
        for table in tables:
            table.partitioner.end()
        for partition in range(PARTITIONS):
            size_bytes = max(table.size_bytes(partition) for table in tables)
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

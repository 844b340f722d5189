"""The digests of all keys of one side of a comparison, in a temporary file, in partitions that fit into memory."""

from __future__ import annotations

from collections.abc import Generator
from contextlib import ExitStack, closing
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

    def joins(self, target: DigestTable, exempt: DigestTable | None = None) -> Generator[Join]:
        """Each partition of this table, joined by key with that of `target`. The keys in `exempt` never mismatch."""
        tables = [self, target] if exempt is None else [self, target, exempt]
        for table in tables:
            table.partitioner.end()
        for partition in range(PARTITIONS):
            size_bytes = max(self.size_bytes(partition), target.size_bytes(partition))
            if size_bytes > JOIN_BYTES and self.level + 1 < LEVELS:
                with ExitStack() as stack:
                    splits = [stack.enter_context(closing(DigestTable(self.level + 1))) for _ in tables]
                    for table, split in zip(tables, splits, strict=True):
                        for records in table.read(partition):
                            split.partitioner.add_records(records)
                    yield from splits[0].joins(*splits[1:])
            elif size_bytes:
                ours, theirs = b"".join(self.read(partition)), b"".join(target.read(partition))
                yield Join(ours, theirs, () if exempt is None else exempt.read(partition))

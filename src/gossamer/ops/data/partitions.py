"""The partitioned store for keys on disk, so that a job needs little memory for a data set of any size.

It is for passes over all keys, and takes whole batches. Keys that must be looked up or sorted go into `key_table.py`.
"""

from __future__ import annotations

import io
import marshal
import tempfile
from array import array
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import cache
from typing import IO, Final

from gossamer.ops.common.console import print_error
from gossamer.ops.data.dataset import DataError, Name, temporary_file_error
from gossamer.rdb.analysis.key_fingerprints import KeyFingerprints
from gossamer.rdb.transfer.entries import Entry
from gossamer.rdb.transfer.entry_batches import keys_of
from gossamer.rdb.transfer.entry_times import end_times_ms
from gossamer.system.files import read_at

CHUNK_KEYS: Final = 500  # the least that a KeyLog writes at once, because each chunk takes some memory

Record = tuple[int, list[bytes], list[int]]  # a database, keys in it, and when each disappears (-1: never)


def temporary_file(buffering: int = -1) -> IO[bytes]:
    """A file that is deleted when it is closed. It is in memory if none can be created, as in a read-only container."""
    try:
        return tempfile.TemporaryFile(buffering=buffering)
    except OSError as error:
        warn_once(error.strerror)
        return io.BytesIO()


@cache
def warn_once(reason: str | None) -> None:
    print_error(f"warning: temporary data is kept in memory (TMPDIR sets a directory for it): {reason}")


class Partitions:
    """Numbered sequences of chunks in one temporary file. The first write creates it, and `close` deletes it."""

    def __init__(self) -> None:
        self.file: IO[bytes] | None = None
        self.end = 0
        self.extents: dict[int, array[int]] = defaultdict(lambda: array("q"))  # offset, size, offset ...

    def write(self, partition: int, chunk: bytes) -> None:
        try:
            self.file = self.file or temporary_file(buffering=0)
            rest = memoryview(chunk)
            while rest:
                rest = rest[self.file.write(rest) :]
        except OSError as error:
            raise temporary_file_error("write", error) from None
        self.extents[partition].extend((self.end, len(chunk)))
        self.end += len(chunk)

    def read(self, partition: int) -> Iterator[bytes]:
        """The chunks of a partition, in the order in which they were written."""
        extents = self.extents[partition]
        return map(self.read_chunk, extents[::2], extents[1::2], strict=True)

    def read_chunk(self, offset: int, size: int) -> bytes:
        assert self.file is not None
        if isinstance(self.file, io.BytesIO):
            return bytes(self.file.getbuffer()[offset : offset + size])
        try:
            chunk = read_at(self.file.fileno(), size, offset)
        except OSError as error:
            raise temporary_file_error("read", error) from None
        if len(chunk) < size:
            raise DataError("a temporary file became shorter (TMPDIR sets the directory)")
        return chunk

    def size_bytes(self, partition: int) -> int:
        return sum(self.extents[partition][1::2])

    def close(self) -> None:
        if self.file is not None:
            self.file.close()


@contextmanager
def seen_keys() -> Iterator[KeyFingerprints]:
    """An empty set of key names, with a partition for each of its buckets."""
    with closing(Partitions()) as buckets:
        yield KeyFingerprints(buckets.write, buckets.read)


class KeyLog(Partitions):
    """A sequence of keys with their times, in a single partition."""

    def __init__(self) -> None:
        super().__init__()
        self.count = 0
        self.pending: list[Record] = []
        self.written_count = 0

    def append(self, entries: list[Entry]) -> None:
        """Add entries of one database. Raises DamagedEntry."""
        self.append_keys(entries[0].db_index, keys_of(entries), end_times_ms(entries))

    def append_keys(self, db_index: int, keys: list[bytes], ends_ms: list[int]) -> None:
        self.pending.append((db_index, keys, ends_ms))
        self.count += len(keys)
        if self.count - self.written_count >= CHUNK_KEYS:
            self.write(0, marshal.dumps(self.pending, 2))
            self.pending, self.written_count = [], self.count

    def records(self) -> Iterator[Record]:
        """One record for each `append`."""
        for chunk in self.read(0):
            yield from marshal.loads(chunk)
        yield from self.pending

    def by_database(self) -> Iterator[tuple[int, list[bytes]]]:
        """The records without their times."""
        return (record[:2] for record in self.records())

    def batches(self, size: int) -> Iterator[list[Name]]:
        """The names, at most `size` at a time, each batch of one database."""
        for db_index, keys, _ in self.records():
            for start in range(0, len(keys), size):
                yield [(db_index, key) for key in keys[start : start + size]]

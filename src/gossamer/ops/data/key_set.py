"""Key names in temporary files, so that a job needs little memory for a data set of any size."""

from __future__ import annotations

import marshal
import os
import tempfile
from collections.abc import Iterator
from typing import IO, Final, Self

from gossamer.ops.data.dataset import DataError, Name
from gossamer.rdb.entries import Entry
from gossamer.rdb.entry_batches import keys_of
from gossamer.rdb.entry_times import end_times_ms
from gossamer.rdb.key_fingerprints import PAGE_BYTES, KeyFingerprints

HEAD_BYTES: Final = 8


class TemporaryFile:
    """Bytes that are appended, and read by offset. The first write creates the file, and `close` deletes it."""

    def __init__(self) -> None:
        self.file: IO[bytes] | None = None
        self.size_bytes = 0

    def append(self, data: bytes) -> int:
        """Append data, and return its offset."""
        try:
            self.file = self.file or tempfile.TemporaryFile(buffering=0)
            rest = memoryview(data)
            while rest:
                rest = rest[self.file.write(rest) :]
        except OSError as error:
            raise DataError(f"cannot write a temporary file (TMPDIR sets the directory): {error}") from None
        self.size_bytes += len(data)
        return self.size_bytes - len(data)

    def read(self, offset: int, size: int = PAGE_BYTES) -> bytes:
        assert self.file is not None
        try:
            data = os.pread(self.file.fileno(), size, offset)
        except OSError as error:
            raise DataError(f"cannot read a temporary file (TMPDIR sets the directory): {error}") from None
        if len(data) < size:
            raise DataError("a temporary file became shorter (TMPDIR sets the directory)")
        return data

    def close(self) -> None:
        if self.file is not None:
            self.file.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class KeySet:
    """The names that a job has seen; see `rdb/key_fingerprints.py`."""

    def __init__(self) -> None:
        self.file = TemporaryFile()
        self.fingerprints = KeyFingerprints(self.file.append, self.file.read)

    def unseen(self, db_index: int, keys: list[bytes]) -> list[bytes]:
        """Add keys. Returns those that are new."""
        return self.fingerprints.unseen_keys(db_index, keys)

    def split(self, entries: list[Entry]) -> tuple[list[Entry], list[Entry]]:
        """Add entries of one database. Returns those that are new, and the duplicates."""
        return self.fingerprints.split(entries)

    def close(self) -> None:
        self.file.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class KeyLog:
    """A sequence of keys, each with the time at which it disappears (-1: never)."""

    def __init__(self) -> None:
        self.file = TemporaryFile()
        self.count = 0

    def append(self, entries: list[Entry]) -> None:
        """Add entries of one database. Raises DamagedEntry."""
        record = marshal.dumps((entries[0].db_index, keys_of(entries), end_times_ms(entries)), 2)
        self.file.append(len(record).to_bytes(HEAD_BYTES, "little") + record)
        self.count += len(entries)

    def records(self) -> Iterator[tuple[int, list[bytes], list[int]]]:
        """The database, keys and times of each `append`."""
        offset = 0
        while offset < self.file.size_bytes:
            size = int.from_bytes(self.file.read(offset, HEAD_BYTES), "little")
            yield marshal.loads(self.file.read(offset + HEAD_BYTES, size))
            offset += HEAD_BYTES + size

    def batches(self, size: int) -> Iterator[list[Name]]:
        """The names, at most `size` at a time, each batch of one database."""
        for db_index, keys, _ in self.records():
            for start in range(0, len(keys), size):
                yield [(db_index, key) for key in keys[start : start + size]]

    def close(self) -> None:
        self.file.close()

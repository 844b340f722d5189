"""A temporary file without a name, for an export or an upload. It disappears with its object or the process."""

from __future__ import annotations

import tempfile
import weakref
from collections.abc import Iterator
from contextlib import contextmanager

from gossamer.ops.common import runtime
from gossamer.ops.data.dataset import temporary_file_error


@contextmanager
def using_file() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise temporary_file_error("use", error) from None


class Spool:
    """Bytes that are appended, and can be read any number of times. Thread-safe."""

    def __init__(self) -> None:
        with using_file():
            self.file = tempfile.TemporaryFile(buffering=0)
        weakref.finalize(self, self.file.close)
        self.lock = runtime.new_rlock()
        self.size_bytes = 0

    def write(self, data: bytes) -> None:
        with self.lock, using_file():
            self.file.seek(self.size_bytes)
            rest = memoryview(data)
            while rest:
                rest = rest[self.file.write(rest) :]
            self.size_bytes += len(data)

    def read_at(self, offset: int, size: int) -> bytes:
        with self.lock, using_file():
            self.file.seek(offset)
            return self.file.read(size)


class SpoolReader:
    """Reads a spool from its beginning."""

    def __init__(self, spool: Spool) -> None:
        self.spool = spool
        self.offset = 0

    def read(self, size: int, /) -> bytes:
        data = self.spool.read_at(self.offset, size)
        self.offset += len(data)
        return data

    def close(self) -> None:
        pass

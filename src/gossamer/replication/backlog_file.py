"""The older part of the replication backlog, in a file that only a background thread touches.

The stream is stored in chunks of equal size. A new chunk takes the lowest free slot of the file, so one descriptor is
enough, and the file shrinks once its last slots are free. The file has no name: the system frees it after a crash, and
nothing reads it after a restart. So it has no format, and is never synced.

Invariants: the chunks cover the offsets from `first` to `end`, and those up to `written_end` are in the file; tasks run
in order, so a slot is overwritten only after the reads of its previous chunk; no byte is returned before its chunk has
matched the checksum that is kept in memory.
"""

import errno
from binascii import crc32
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.disk import Disk, ScratchFile
from gossamer.base.processes import Background, BackgroundTask

# Freeing gigabytes in one call would delay the syncs of the AOF, and this file's own reads.
TRUNCATE_STEP_BYTES: Final = 16 << 20


@final
class Chunk:
    def __init__(self, slot: int) -> None:
        self.slot: int = slot
        self.checksum: int = 0  # set by the background thread


@final
class ChunkStore:
    """The file, as the background thread uses it. Every method may raise OSError."""

    def __init__(self, disk: Disk, chunk_bytes: i64) -> None:
        self.disk: Disk = disk
        self.chunk_bytes: i64 = chunk_bytes
        self.file: ScratchFile | None = None
        self.size_bytes: i64 = 0
        # The free space to leave, as set by the event loop.
        self.snapshot_bytes: i64 = 0
        self.spare_bytes: i64 = 0
        self.is_saving: bool = False  # a snapshot is using its part of that space
        # The free space without this file: now, and before that snapshot.
        self.available_bytes: i64 = 0
        self.available_before_bytes: i64 = 0

    def opened(self) -> ScratchFile:
        file = self.file or self.disk.create_scratch("temp-backlog")
        self.file = file
        return file

    def check_space(self, size_bytes: i64) -> None:
        """Fail unless a file of this size leaves the reserved space free."""
        free = self.disk.free_bytes()
        if free is None:
            return
        self.available_bytes = free + self.size_bytes
        if not self.is_saving or self.available_bytes > self.available_before_bytes:
            self.available_before_bytes = self.available_bytes
        after_snapshot_bytes: i64 = min(
            self.available_bytes, self.available_before_bytes - self.snapshot_bytes
        )
        if size_bytes + self.spare_bytes > after_snapshot_bytes:
            reserved_mb: i64 = (self.snapshot_bytes + self.spare_bytes) >> 20
            reason = f"{free >> 20} MB are free and {reserved_mb} MB are reserved for snapshots and the AOF"
            raise OSError(errno.ENOSPC, reason)

    def write(self, chunk: Chunk, pieces: list[bytes]) -> None:
        file = self.opened()
        position: i64 = chunk.slot * self.chunk_bytes
        if position >= self.size_bytes:
            self.check_space(position + self.chunk_bytes)
            self.size_bytes = position + self.chunk_bytes
        data = b"".join(pieces)
        chunk.checksum = crc32(data)
        file.write_at(position, data)

    def read(self, chunk: Chunk) -> bytes:
        data = self.opened().read_at(chunk.slot * self.chunk_bytes, self.chunk_bytes)
        if len(data) != self.chunk_bytes or crc32(data) != chunk.checksum:
            raise OSError(errno.EIO, "the file does not match its checksum")
        return data

    def truncate(self, size_bytes: i64) -> None:
        while self.size_bytes > size_bytes:
            self.size_bytes = max(size_bytes, self.size_bytes - TRUNCATE_STEP_BYTES)
            self.opened().truncate(self.size_bytes)

    def close(self) -> None:
        file = self.file
        if file is not None:
            try:
                self.truncate(0)  # a forked child has the file open too
            finally:
                file.close()


@final
class StoreTask(BackgroundTask):
    """One call of a ChunkStore."""

    def __init__(self, call: Callable[[], bytes | None], written_bytes: i64) -> None:
        super().__init__()
        self.call: Callable[[], bytes | None] = call
        self.written_bytes: i64 = written_bytes
        self.data: bytes = b""  # the result of a read that has succeeded

    def run(self) -> None:
        self.data = self.call() or b""


@final
class BacklogFile:
    """The file, as the event loop uses it. No method waits."""

    def __init__(self, store: ChunkStore, background: Background, first: i64) -> None:
        self.store: ChunkStore = store
        self.background: Background = background
        self.chunk_bytes: i64 = store.chunk_bytes
        self.first: i64 = first
        self.end: i64 = first - 1
        self.written_end: i64 = first - 1
        self.chunks: dict[int, Chunk] = {}  # by their first offset
        self.reads: dict[int, StoreTask] = {}  # likewise
        self.slot_count: int = 0
        self.free_slots: set[int] = set()
        self.tasks: deque[StoreTask] = deque()
        self.space_check: StoreTask | None = None
        self.is_closed: bool = False

    def size_bytes(self) -> i64:
        return self.slot_count * self.chunk_bytes

    def has_room(self, limit_bytes: i64) -> bool:
        return len(self.free_slots) > 0 or self.size_bytes() + self.chunk_bytes <= limit_bytes

    def append(self, pieces: list[bytes]) -> None:
        """Add the next chunk. The pieces together have its size."""
        chunk = Chunk(min(self.free_slots) if self.free_slots else self.slot_count)
        self.free_slots.discard(chunk.slot)
        self.slot_count = max(self.slot_count, chunk.slot + 1)
        self.chunks[self.end + 1] = chunk
        self.end += self.chunk_bytes
        self.submit(partial(self.store.write, chunk, pieces), self.chunk_bytes)

    def read(self, offset: i64, most: i64) -> bytes:
        """Up to `most` bytes from `offset`; empty until the background thread has read them. Reads a chunk ahead."""
        start: i64 = self.chunk_start(offset)
        self.request_chunk(start)
        self.request_chunk(start + self.chunk_bytes)
        task = self.reads.get(start)
        data = b"" if task is None else task.data
        return data[offset - start : offset - start + most] if data else b""

    def chunk_start(self, offset: i64) -> i64:
        return offset - (offset - self.first) % self.chunk_bytes

    def request_chunk(self, start: i64) -> None:
        if self.first <= start <= self.written_end and start not in self.reads:
            self.reads[start] = self.submit(partial(self.store.read, self.chunks[start]), 0)

    def keep_reads(self, offsets: list[int]) -> None:
        """Free the chunks in memory, except those that readers at these offsets need next."""
        starts = [int(self.chunk_start(offset)) for offset in offsets]
        for start in list(self.reads):
            if start not in starts and start - self.chunk_bytes not in starts:
                del self.reads[start]

    def trim(self, needed: i64) -> None:
        """Drop the chunks before offset `needed`."""
        while self.first + self.chunk_bytes <= min(needed, self.written_end + 1):
            self.free_slots.add(self.chunks.pop(self.first).slot)
            self.first += self.chunk_bytes
        slots_before = self.slot_count
        least_bytes: i64 = self.size_bytes() - TRUNCATE_STEP_BYTES
        while self.slot_count - 1 in self.free_slots and self.size_bytes() > least_bytes and not self.tasks:
            self.slot_count -= 1
            self.free_slots.remove(self.slot_count)
        if self.slot_count < slots_before:
            self.submit(partial(self.store.truncate, self.size_bytes()), 0)

    def check_space(self) -> None:
        if self.space_check is None or self.space_check.done:
            self.space_check = self.submit(partial(self.store.check_space, self.size_bytes()), 0)

    def close(self) -> None:
        self.is_closed = True
        self.chunks = {}
        self.reads = {}
        self.submit(self.store.close, 0)

    def submit(self, call: Callable[[], bytes | None], written_bytes: i64) -> StoreTask:
        task = StoreTask(call, written_bytes)
        self.tasks.append(task)
        self.background.submit(task)
        return task

    def collect(self) -> bool:
        """Account for the finished tasks; False if the oldest one has not finished. Raises the OSError of a task."""
        if self.tasks and not self.tasks[0].done:
            return False
        while self.tasks and self.tasks[0].done:
            task = self.tasks.popleft()
            error = task.error
            if error is not None:
                raise OSError(*error.args)  # the traceback of `error` itself would refer to it
            self.written_end += task.written_bytes
        return True

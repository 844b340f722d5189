"""Reads a running member's log from a mark (log_index.py) on: its batches, and the replication stream in them.

It keeps no file open, so a rewrite frees the old files as usual; reading then fails.

Invariants: a batch is returned only after its checksum line has been verified, and the stream only without a gap.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.persistence.aof_batches import Batch
from gossamer.persistence.aof_format import (
    ANNOTATION_MAX_BYTES,
    BATCH_MARK,
    ChecksumState,
    batch_bytes,
)
from gossamer.persistence.aof_rewrite import Rewrites
from gossamer.persistence.stream_edits import apply_edits
from gossamer.replication.position import offset_of
from gossamer.replication.quorum.log_check import DamagedLog, position_after
from gossamer.replication.quorum.log_index import Mark
from gossamer.replication.quorum.messages import LogPosition

READ_BYTES: Final = 1 << 18


@final
class LogReader:
    """Its methods raise DamagedLog and OSError."""

    def __init__(self, files: Rewrites, mark: Mark) -> None:
        self.files: Rewrites = files
        self.name: str = mark.name
        self.sums: ChecksumState = ChecksumState(mark.file_bytes)  # its offset is that of `buffer`
        self.buffer: bytes = b""
        self.pieces: list[bytes] = []  # read after `buffer`
        self.read_bytes: i64 = mark.file_bytes
        self.needed_bytes: i64 = 0  # the end of the incomplete batch, so that a large one is joined only once
        self.unverified: list[Batch] = []
        self.position: LogPosition = mark.position  # of the last verified batch
        self.is_at_end: bool = False

    def read_stream(self, offset: i64) -> bytes:
        """The next piece of the stream, from `offset` on. It is empty until reading has come that far."""
        pieces: list[bytes] = []
        for batch in self.read_batches():
            end: i64 = offset_of(batch.header[1])
            if end < offset:
                continue
            try:
                stream = apply_edits(batch.commands, batch.edits)
            except ValueError as error:
                raise DamagedLog(f"{self.name}: {error}") from error
            skipped: i64 = i64(len(stream)) - (end - offset + 1)
            if skipped < 0:
                raise DamagedLog(f"{self.name} lacks the stream at offset {int(offset)}")
            pieces.append(stream[skipped:])
            offset = end + 1
        if self.is_at_end:
            raise DamagedLog(f"{self.name} ends before offset {int(offset)}")
        return b"".join(pieces)

    def last_mark_within(self, end: LogPosition, mark: Mark) -> Mark:
        """The end of the last batch that is not beyond `end`. `mark` is where this reader began."""
        position = mark.position
        while not self.is_at_end:
            for batch in self.read_batches():
                if batch.membership is None:
                    position = LogPosition(position.group, position.term, offset_of(batch.header[1]))
                else:
                    position = position_after(batch.header, batch.membership)
                if position.group != end.group or position.term > end.term or position.offset > end.offset:
                    return mark
                if batch.checked_bytes > 0:
                    mark = Mark(self.name, batch.checked_bytes, position)
        return mark

    def read_batches(self) -> list[Batch]:
        """Read the next piece of the files, and return the batches that it completes."""
        data = self.read_piece()
        if not data:
            self.begin_next_file()
            return []
        self.pieces.append(data)
        self.read_bytes += len(data)
        if self.read_bytes < self.needed_bytes:
            return []
        buffer = b"".join([self.buffer, *self.pieces])
        self.pieces = []
        verified: list[Batch] = []
        start: i64 = 0
        while True:
            end: i64 = buffer.find(b"\n", start, start + ANNOTATION_MAX_BYTES) + 1
            if end == 0 and i64(len(buffer)) - start < ANNOTATION_MAX_BYTES:
                break
            line = buffer[start : max(start, end)]
            if line.startswith(BATCH_MARK):
                batch_end: i64 = end + batch_bytes(line)
                if batch_end > i64(len(buffer)):
                    self.needed_bytes = self.sums.offset + batch_end - start
                    break
                self.sums.add(buffer[start:batch_end])
                self.unverified.append(Batch(line, buffer[end:batch_end]))
                end = batch_end
            elif line == self.sums.line() and self.unverified:
                self.unverified[-1].checked_bytes = self.sums.offset
                verified += self.unverified
                self.unverified = []
            else:
                raise DamagedLog(f"{self.name} has no valid batch before offset {int(self.sums.offset)}")
            start = end
        self.buffer = buffer[start:]
        return verified

    def read_piece(self) -> bytes:
        file = self.files.disk.open(self.name)
        if file is None:
            raise DamagedLog(f"a rewrite has removed {self.name}")
        try:
            file.seek(self.read_bytes)
            return file.read(READ_BYTES)
        finally:
            file.close()

    def listed_names(self) -> list[str]:
        return [self.files.path(each.name) for each in self.files.manifest.increments]

    def is_listed(self) -> bool:
        return self.name in self.listed_names()

    def begin_next_file(self) -> None:
        names = self.listed_names()
        if self.name not in names:
            raise DamagedLog(f"a rewrite has replaced {self.name}")
        self.is_at_end = self.name == names[-1]
        if not self.is_at_end:
            self.name = names[names.index(self.name) + 1]
            self.sums = ChecksumState()
            self.buffer = b""
            self.pieces = []
            self.unverified = []
            self.read_bytes = 0
            self.needed_bytes = 0

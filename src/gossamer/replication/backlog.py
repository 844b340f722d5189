"""The replication backlog: the newest bytes of the stream, kept for replicas that lag or reconnect.

Owns the bytes and their offsets. Must not know what the bytes mean, nor which replicas read them.

Invariants: offsets start at 1 and never decrease; `first` is the offset of the oldest byte in memory and `end` that of
the newest, with `end == first - 1` if empty; at least the last `size_bytes` written are in memory, and after a trim at
most one block more; `file` has older bytes, and leaves no gap before `first`.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.replication.backlog_file import BacklogFile

BLOCK_BYTES: Final = 16384
BLOCKS_AT_LEAST: Final = 16  # a full backlog has at least this many blocks, which bounds its overshoot
TRIMMED_BLOCKS: Final = 4096  # the most that one call drops, as when a slow replica has left
SPARE_BLOCKS: Final = 64  # dropped blocks left at the list's head before it is compacted


@final
class Backlog:
    """A list of blocks, trimmed from the head in whole blocks."""

    def __init__(self, size_bytes: i64, end: i64) -> None:
        self.size_bytes: i64 = size_bytes
        self.end: i64 = end
        self.first: i64 = end + 1
        self.blocks: list[bytes] = []
        self.ends: list[i64] = []  # offset of each block's last byte
        self.head: i64 = 0  # index of the first block that has not been dropped
        self.file: BacklogFile | None = None  # set and filled by disk_backlog.py

    def length(self) -> i64:
        return self.end - self.first + 1

    def oldest(self) -> i64:
        """The offset of the oldest byte, in memory or in the file."""
        file = self.file
        return self.first if file is None else min(self.first, file.first)

    def holds(self, offset: i64) -> bool:
        """Whether a partial resync can start at this offset."""
        return self.oldest() <= offset <= self.end + 1

    def append(self, data: bytes) -> None:
        size: i64 = len(data)
        most: i64 = max(BLOCK_BYTES, self.size_bytes // BLOCKS_AT_LEAST)
        if size <= most:
            self.append_block(data)
            return
        for start in range(0, size, most):
            self.append_block(data[start : start + most])

    def append_block(self, data: bytes) -> None:
        size: i64 = len(data)
        if size == 0:
            return
        self.end += size
        last: i64 = i64(len(self.blocks)) - 1
        if last >= self.head and i64(len(self.blocks[last])) + size <= BLOCK_BYTES:
            self.blocks[last] += data
            self.ends[last] = self.end
        else:
            self.blocks.append(data)
            self.ends.append(self.end)

    def trim(self, needed: i64) -> None:
        """Drop the oldest blocks beyond the configured size, but keep every byte from offset `needed` on."""
        n: i64 = min(i64(len(self.blocks)), self.head + TRIMMED_BLOCKS)
        while self.head < n:
            block_end: i64 = self.ends[self.head]
            if self.end - block_end < self.size_bytes or block_end >= needed:
                break
            self.blocks[self.head] = b""
            self.first = block_end + 1
            self.head += 1
        if self.head > SPARE_BLOCKS:
            del self.blocks[: self.head]
            del self.ends[: self.head]
            self.head = 0

    def trim_file(self, needed: i64, readers: list[int]) -> None:
        """Keep the file from offset `needed` on, for readers at these offsets. Closes it if memory has all that."""
        file = self.file
        if file is not None and file.first <= needed <= file.end:
            file.trim(needed)
            file.keep_reads(readers)
        else:
            self.close_file()

    def close_file(self) -> None:
        file = self.file
        if file is not None:
            self.file = None
            file.close()

    def first_unwritten(self, needed: i64) -> i64:
        """The first offset from `needed` on that is only in memory."""
        file = self.file
        return needed if file is None else max(needed, file.written_end + 1)

    def pieces(self, offset: i64, size: i64) -> list[bytes]:
        """A range that is in memory."""
        assert self.first <= offset and offset + size <= self.end + 1
        pieces: list[bytes] = []
        end: i64 = offset + size
        while offset < end:
            pieces.append(self.read(offset, end - offset))
            offset += len(pieces[-1])
        return pieces

    def read(self, offset: i64, most: i64) -> bytes:
        """Read at most `most` bytes from `offset`, stopping at the end of a block.

        Empty outside the backlog, and while the bytes are on their way from the file.
        """
        if offset > self.end:
            return b""
        if offset < self.first:
            return b"" if self.file is None else self.file.read(offset, most)
        index = self._block_of(offset)
        block = self.blocks[index]
        start: i64 = offset - (self.ends[index] - i64(len(block)) + 1)
        if start == 0 and i64(len(block)) <= most:
            return block
        return block[start : start + most]

    def _block_of(self, offset: i64) -> i64:
        """The block that contains the offset. The search starts at the end, where most replicas read."""
        low: i64 = self.head
        high: i64 = i64(len(self.ends)) - 1
        if high > low and self.ends[high - 1] < offset:
            return high
        while low < high:
            middle: i64 = (low + high) // 2
            if self.ends[middle] < offset:
                low = middle + 1
            else:
                high = middle
        return low

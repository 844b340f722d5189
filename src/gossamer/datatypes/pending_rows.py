"""A consumer group's pending entries list: fixed-width rows, sorted by the stream id at the start of each.

Owns how they are held: about 64 rows back to back in one immutable `bytes` per chunk, so that a row costs its
width and next to nothing else. Knows no groups.

    chunk: row | row | ...      row: id, 16 bytes | whatever else the row has

Invariants: no chunk is empty; `last_ids[i]` is the id of the last row of `chunks[i]`; ids ascend strictly.
`tally` tracks the memory used.
"""

from typing import Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64, mypyc_attr

from gossamer.base.intrinsics import (
    compare_spans,
    cut,
    detached,
    lent,
    same_bytes,
    splice_item,
    spliced,
    write_span,
)
from gossamer.datatypes.stream_ids import ID_BYTES
from gossamer.datatypes.value import BYTES_OVERHEAD

ROWS_PER_CHUNK: Final = 64
# A chunk's header, its last id, and the two slots in the lists.
CHUNK_OVERHEAD_BYTES: Final = 2 * BYTES_OVERHEAD + ID_BYTES + 16


@final
@mypyc_attr(acyclic=True)
class Tally:
    """A memory usage counter, shared by the groups and consumers of one stream."""

    def __init__(self) -> None:
        self.bytes: i64 = 0


@final
@mypyc_attr(acyclic=True)
class PendingRows:
    """Rows of `width` bytes in order of their ids."""

    def __init__(self, width: i64, tally: Tally) -> None:
        self.width: i64 = width
        self.tally: Tally = tally
        self.chunks: list[bytes] = []
        self.last_ids: list[bytes] = []
        self.count: i64 = 0

    def chunk_of(self, stream_id: bytes) -> i64:
        """The first chunk whose last id is not below stream_id."""
        high: i64 = len(self.last_ids)
        low: i64 = 0
        middle: i64 = 0  # try the first chunk first: most consumers work on the oldest entries
        while low < high:
            if compare_spans(self.last_ids[middle], 0, stream_id, 0, ID_BYTES) < 0:
                low = middle + 1
            else:
                high = middle
            middle = (low + high) >> 1
        return low

    def position_in(self, chunk: bytes, stream_id: bytes) -> i64:
        """Offset of the first row of the chunk whose id is not below stream_id; the chunk's length if none is."""
        if same_bytes(chunk, 0, stream_id, 0, ID_BYTES):
            return 0  # shortcut: a consumer that acknowledges in order asks for the first row
        width: i64 = self.width
        low: i64 = 0
        high: i64 = i64(len(chunk)) // width
        while low < high:
            middle: i64 = (low + high) >> 1
            if compare_spans(chunk, middle * width, stream_id, 0, ID_BYTES) < 0:
                low = middle + 1
            else:
                high = middle
        return low * width

    def find(self, stream_id: bytes) -> bytes | None:
        """The row of that id."""
        i = self.chunk_of(stream_id)
        if i >= len(self.chunks):
            return None
        at = self.position_in(lent(self.chunks[i]), stream_id)
        if not same_bytes(self.chunks[i], at, stream_id, 0, ID_BYTES):
            return None
        return cut(self.chunks[i], at, at + self.width)

    def put(self, row: bytes) -> bool:
        """Add a row, or replace the one of the same id; True if it was added."""
        n: i64 = len(self.chunks)
        if n == 0 or compare_spans(self.last_ids[n - 1], 0, row, 0, ID_BYTES) < 0:
            self.append(row, row[:ID_BYTES])
            return True
        i = self.chunk_of(row)
        at = self.position_in(lent(self.chunks[i]), row)
        if same_bytes(self.chunks[i], at, row, 0, ID_BYTES):
            splice_item(self.chunks, i, at, at + self.width, row)
            return False
        chunk = spliced(self.chunks[i], at, at, row, 0, 0)
        self.count += 1
        self.tally.bytes += self.width
        if len(chunk) <= ROWS_PER_CHUNK * self.width:
            self.chunks[i] = chunk
            return True
        half: i64 = (ROWS_PER_CHUNK // 2) * self.width
        self.chunks[i] = chunk[half:]
        self.chunks.insert(i, chunk[:half])
        self.last_ids.insert(i, chunk[half - self.width : half - self.width + ID_BYTES])
        self.tally.bytes += CHUNK_OVERHEAD_BYTES
        return True

    def append(self, row: bytes, stream_id: bytes) -> None:
        """Add a row whose id is above all others."""
        last: i64 = i64(len(self.chunks)) - 1
        self.count += 1
        self.tally.bytes += self.width
        if last >= 0:
            chunk = self.chunks[last]
            if len(chunk) < ROWS_PER_CHUNK * self.width:
                self.chunks[last] = chunk + row
                self.last_ids[last] = stream_id
                return
        self.chunks.append(row)
        self.last_ids.append(stream_id)
        self.tally.bytes += CHUNK_OVERHEAD_BYTES

    def remove(self, stream_id: bytes) -> bool:
        """Remove the row of that id; False if there is none."""
        return self.pop(stream_id) is not None

    def pop(self, stream_id: bytes) -> bytes | None:
        """Remove the row of that id and return it; None if there is none."""
        i = self.chunk_of(stream_id)
        if i >= len(self.chunks):
            return None
        chunk = self.chunks[i]
        at = self.position_in(chunk, stream_id)
        if not same_bytes(chunk, at, stream_id, 0, ID_BYTES):
            return None
        width: i64 = self.width
        self.count -= 1
        self.tally.bytes -= width
        size: i64 = len(chunk)
        if size == width:
            self.chunks.pop(int(i))
            self.last_ids.pop(int(i))
            self.tally.bytes -= CHUNK_OVERHEAD_BYTES
            return chunk
        self.chunks[i] = spliced(chunk, at, at + width, b"", 0, 0)
        if at + width == size:
            self.last_ids[i] = chunk[at - width : at - width + ID_BYTES]
        return chunk[at : at + width]

    def first_id(self) -> bytes:
        """The lowest id; there must be a row."""
        return self.chunks[0][:ID_BYTES]

    def last_id(self) -> bytes:
        return self.last_ids[len(self.last_ids) - 1]

    def rows_from(self, stream_id: bytes, limit: i64) -> list[bytes]:
        """Up to `limit` rows whose ids are not below stream_id."""
        result: list[bytes] = []
        i = self.chunk_of(stream_id)
        n: i64 = len(self.chunks)
        if i >= n:
            return result
        width: i64 = self.width
        at = self.position_in(lent(self.chunks[i]), stream_id)
        while limit > 0 and i < n:
            result.append(cut(self.chunks[i], at, at + width))
            limit -= 1
            at += width
            if at >= len(lent(self.chunks[i])):
                i += 1
                at = 0
        return result

    def rows(self) -> list[bytes]:
        """All rows."""
        result: list[bytes] = []
        width: i64 = self.width
        for i in range(len(self.chunks)):
            chunk = detached(self.chunks[i])
            at: i64 = 0
            while at < len(chunk):
                result.append(chunk[at : at + width])
                at += width
        return result

    def copy(self, tally: Tally) -> PendingRows:
        """A copy whose memory is counted in `tally`."""
        clone = PendingRows(self.width, tally)
        clone.chunks = self.chunks[:]
        clone.last_ids = self.last_ids[:]
        clone.count = self.count
        tally.bytes += self.bytes_held()
        return clone

    def write(self, out: BytesWriter) -> None:
        """Append all rows, back to back."""
        for i in range(i64(len(self.chunks))):
            write_span(out, self.chunks[i], 0, len(lent(self.chunks[i])))

    def fill(self, data: bytes, start: i64, end: i64) -> None:
        """Load the rows that write() has put into a range; the object must be empty."""
        width: i64 = self.width
        self.count = (end - start) // width
        while start < end:
            stop: i64 = min(start + ROWS_PER_CHUNK * width, end)
            self.chunks.append(cut(data, start, stop))
            self.last_ids.append(cut(data, stop - width, stop - width + ID_BYTES))
            start = stop
        self.tally.bytes += self.bytes_held()

    def clear(self) -> None:
        """Remove all rows."""
        self.tally.bytes -= self.bytes_held()
        self.chunks = []
        self.last_ids = []
        self.count = 0

    def bytes_held(self) -> i64:
        return self.count * self.width + len(self.chunks) * CHUNK_OVERHEAD_BYTES


@final
@mypyc_attr(acyclic=True)
class RowFinder:
    """Looks up ascending ids in rows that do not change meanwhile. The row after the last match is tried first."""

    def __init__(self, rows: PendingRows) -> None:
        self.rows: PendingRows = rows
        self.chunk: i64 = 0
        self.at: i64 = 0  # offset in `chunk`; all earlier rows are below the next id to be looked up

    def contains(self, stream_id: bytes) -> bool:
        rows = self.rows
        if self.chunk >= len(rows.chunks):
            return False
        order: i64 = compare_spans(rows.chunks[self.chunk], self.at, stream_id, 0, ID_BYTES)
        if order < 0:
            self.chunk = rows.chunk_of(stream_id)
            if self.chunk >= len(rows.chunks):
                return False
            self.at = rows.position_in(lent(rows.chunks[self.chunk]), stream_id)
            order = compare_spans(rows.chunks[self.chunk], self.at, stream_id, 0, ID_BYTES)
        if order != 0:
            return False
        self.at += rows.width
        if self.at == len(lent(rows.chunks[self.chunk])):
            self.chunk += 1
            self.at = 0
        return True

"""The AOF format: commands, annotations and checksums, and where the complete prefix of a file ends.

A file is a sequence of items: commands, as a client sends them, and annotations, which are lines that begin with "#".

    *3\\r\\n$3\\r\\nSET\\r\\n$1\\r\\nk\\r\\n$1\\r\\nv\\r\\n        a command
    #TS:1700000000\\r\\n                             the time from here on, in seconds
    #CRC64:00000000000001f4:9a3d5c0e8b7f6a21\\r\\n   a checksum line: its own offset in the file, and the CRC-64 of
                                                 the bytes since the end of the last such line (or the beginning)
    #HISTORY:0 8c1f...e2 5120 empty\\r\\n            with safe-start-guard: the replication history of the data so far
    #OFFSET:5347\\r\\n                               and its offset in that history (replication/history.py)
    #QUORUM:61 5347 0 8c1f...e2\\r\\n               with durability quorum: the next 61 bytes are one atomic batch

Other annotations are skipped, as in Redis, which also skips the checksum lines.

Torn writes and corruption. A crash leaves a prefix of what was written, so an incomplete item at the end of the
file is a torn write: truncating there leaves the longest complete prefix. Any other error is corruption, which is
rejected with its offset. In a file with checksums, a flipped bit cannot be mistaken for a torn write:

1.  A checksum line covers the bytes before it and states its own offset. A wrong checksum or offset means that the
    bytes since the previous line are corrupt, missing or duplicated.
2.  A corrupt length can make a command swallow the rest of the file, including checksum lines, which looks like a
    torn write. But then a checksum line with a correct offset lies in the unparsed part. Such a line after the last
    one parsed, at the end of the file or inside the incomplete item, means corruption.
3.  A checksum line is itself corrupt if it begins with "#CRC64:" but is wrong. So is any other annotation with the
    length and most of the shape of a checksum line: its first bytes were hit. This also covers a file's last or only
    line. A torn checksum line must be a prefix of the exact line expected there.
4.  Complete commands after the last checksum line are accepted: they are a torn batch (the bytes of one write to the
    file), or come from a server that writes no checksums (the next line then covers them).

So every single-bit flip in a file that ends with a checksum line is detected. The price: if a value contains a
checksum line for exactly its own offset in the file, and a crash tears it after that line, it is reported as
corruption; `check-aof --fix` truncates it.

In files without checksums, torn writes are recognized as in Redis. Stricter than Redis: lengths are plain digits,
and every line and argument ends with CR LF. As in Redis, an annotation has at most 1,023 bytes. Unlike Redis, a
torn annotation is truncated too, because anything appended after it would become part of it.

This module knows neither files nor the keyspace. A declared length allocates no memory; a long argument is
collected in the pieces in which it arrives.
"""

from typing import Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64

from gossamer.base.errors import CorruptError
from gossamer.base.intrinsics import cut, list_with_room, push
from gossamer.base.numbers import format_int
from gossamer.rdb.crc64 import crc64

# Results of AofScanner.next.
NEED_MORE: Final = 0
COMMAND: Final = 1
TIMESTAMP: Final = 2
CHECKSUM: Final = 3
OTHER_ANNOTATION: Final = 4

CHECKSUM_LINE_BYTES: Final = 42
ANNOTATION_MAX_BYTES: Final = 1023
MAX_ARGUMENTS: Final = 0x7FFFFFFF

CHECKSUM_MARK: Final = b"#CRC64:"
_CHECKSUM_SHAPE: Final = b"#CRC64:hhhhhhhhhhhhhhhh:hhhhhhhhhhhhhhhh\r\n"
# A line that differs from the shape in at most this many bytes is a corrupt checksum line.
DAMAGED_MAX_BYTES: Final = 8
HISTORY_MARK: Final = b"#HISTORY:"
OFFSET_MARK: Final = b"#OFFSET:"
BATCH_MARK: Final = b"#QUORUM:"
_TIMESTAMP_MARK: Final = b"#TS:"
_INCOMPLETE: Final = -1
_DIGITS_MAX: Final = 18


def write_timestamp(out: BytesWriter, now_s: i64) -> None:
    """Append a timestamp annotation, in seconds since the epoch."""
    out.write(_TIMESTAMP_MARK)
    out.write(format_int(now_s))
    out.write(b"\r\n")


@final
class ChecksumState:
    """The running checksum of a file: `checksum` covers the bytes from `covered_from` to `offset`."""

    def __init__(self, offset: i64 = 0, checksum: int = 0) -> None:
        self.offset: i64 = offset
        self.covered_from: i64 = offset
        self.checksum: int = checksum

    def add(self, data: bytes) -> None:
        """Account for bytes appended to the file."""
        self.checksum = crc64(data, self.checksum)
        self.offset += i64(len(data))

    def pending_bytes(self) -> i64:
        """How many bytes no checksum line covers yet."""
        return self.offset - self.covered_from

    def expected_line(self) -> bytes:
        """The checksum line for the current position."""
        return b"#CRC64:%016x:%016x\r\n" % (int(self.offset), self.checksum)

    def line(self) -> bytes:
        """The checksum line for the current position; the checksum restarts after it."""
        text = self.expected_line()
        self.offset += CHECKSUM_LINE_BYTES
        self.covered_from = self.offset
        self.checksum = 0
        return text

    def copy(self) -> ChecksumState:
        other = ChecksumState(self.offset, self.checksum)
        other.covered_from = self.covered_from
        return other


@final
class AofScanner:
    """An incremental AOF parser. Call feed(), then next() until it returns NEED_MORE; at the end, call finish().

    `offset` and `end_offset` delimit the item that next() returned; after NEED_MORE, `offset` is the start of the
    incomplete item. `complete_end` is the end of the longest complete prefix, which contains no MULTI without its
    EXEC. `total_bytes` is the file's size, if known: an item that can never be completed is then not buffered.
    """

    def __init__(self, start_offset: i64 = 0, total_bytes: i64 = -1) -> None:
        self.total_bytes: i64 = total_bytes
        self.buffer: bytes = b""
        self.origin: i64 = start_offset  # file offset of the buffer
        self.position: i64 = 0  # next byte to read, in the buffer
        self.waiting: list[bytes] = []  # fed, and not joined to the buffer yet
        self.waiting_bytes: i64 = 0
        self.needed: i64 = 0  # parsing cannot continue until this offset has been fed
        self.after: i64 = 0  # position after the last number read
        # The item
        self.offset: i64 = start_offset
        self.end_offset: i64 = start_offset
        self.argv: list[bytes] = []
        self.remaining: i64 = 0  # arguments still to read
        self.length: i64 = -1  # length of the argument being read
        self.annotation: bytes = b""  # the last OTHER_ANNOTATION
        self.timestamp_s: i64 = 0
        # The prefix
        self.complete_end: i64 = start_offset
        self.unit_start: i64 = -1  # offset of an open MULTI
        self.unit_sums: ChecksumState | None = None
        # Checksums
        self.sums: ChecksumState = ChecksumState(start_offset)
        self.item_sums: ChecksumState | None = None  # checksum at the item's start, once `sums` has passed it
        self.checksum_lines: i64 = 0
        self.is_past_end: bool = False  # the item would end beyond the end of the file
        self.unparsed_line_at: i64 = -1  # offset of a checksum line that was not parsed

    def feed(self, data: bytes) -> None:
        """Add the next bytes of the file."""
        if self.is_past_end:
            self._search_unparsed(data)
            return
        self.waiting.append(data)
        self.waiting_bytes += i64(len(data))

    def fed_bytes(self) -> i64:
        """The offset up to which the file has been fed."""
        return self.origin + i64(len(self.buffer)) + self.waiting_bytes

    def is_torn(self) -> bool:
        """Whether the file, if it ends here, ends inside an item or a transaction."""
        return self.complete_end < self.fed_bytes()

    def next(self) -> i64:
        """The kind of the next item. Raises CorruptError."""
        if self.waiting:
            if self.needed > self.origin + i64(len(self.buffer)) + self.waiting_bytes:
                return NEED_MORE
            self._join_pending()
        if self.is_past_end:
            return NEED_MORE
        if self.remaining == 0:
            position: i64 = self.position
            self.offset = self.origin + position
            self.item_sums = None
            if position >= i64(len(self.buffer)):
                return NEED_MORE
            mark: i64 = self.buffer[position]
            if mark == 35:
                return self._read_annotation()
            if mark != 42:
                raise self._fail("Expected '*' or '#'", position)
            count: i64 = self._read_number(position + 1)
            if count < 0:
                return NEED_MORE
            if count == 0 or count > MAX_ARGUMENTS:
                raise self._fail("Invalid number of arguments", position)
            self.argv = list_with_room(min(count, i64(len(self.buffer)) - position))
            self.remaining = count
            self.length = -1
            self.position = self.after
        if not self._read_arguments():
            return NEED_MORE
        self.end_offset = self.origin + self.position
        if len(self.argv) == 1:
            self._record_unit(self.argv[0])
        if self.unit_start < 0:
            self.complete_end = self.end_offset
        return COMMAND

    def finish(self) -> None:
        """Signal the end of the file. Raises CorruptError if an incomplete item is corrupt rather than torn."""
        if not self.is_past_end:
            if self.waiting:
                self._join_pending()
                if self.remaining > 0:
                    self._read_arguments()  # to find errors in the partial argument
            start: i64 = self.sums.covered_from - self.origin
            self._look_for_line(self.buffer, self.origin, start if start > 0 else 0)
            self._check_torn_annotation()
        if self.unparsed_line_at >= 0:
            reason = (
                f"Checksum line at offset {self.unparsed_line_at} is inside an item: damage since offset "
            )
            raise CorruptError(f"{reason}{self.sums.covered_from}, in the item", int(self.offset))

    def complete_sums(self) -> ChecksumState:
        """The checksum state of the file truncated at `complete_end`, for appending to it."""
        if self.unit_sums is not None:
            return self.unit_sums.copy()
        return self._sums_at_item()

    # -- reading ------------------------------------------------------------------------------------------

    def _fail(self, reason: str, position: i64) -> CorruptError:
        return CorruptError(reason, int(self.origin + position))

    def _read_number(self, start: i64) -> i64:
        """The number between `start` and CR LF, or _INCOMPLETE; `after` is then the position after it."""
        buffer = self.buffer
        size: i64 = len(buffer)
        value: i64 = 0
        i: i64 = start
        while i < size:
            code: i64 = buffer[i]
            if code < 48 or code > 57:
                break
            value = value * 10 + (code - 48)
            i += 1
            if i - start > _DIGITS_MAX:
                raise self._fail("Number is too long", start)
        if i > start + 1 and buffer[start] == 48:
            raise self._fail("Number begins with a zero", start)
        if i >= size:
            return _INCOMPLETE
        if i == start or buffer[i] != 13:
            raise self._fail("Expected a number that ends with CR LF", i)
        if i + 1 >= size:
            return _INCOMPLETE
        if buffer[i + 1] != 10:
            raise self._fail("Expected a number that ends with CR LF", i + 1)
        self.after = i + 2
        return value

    def _read_arguments(self) -> bool:
        """Read the current command's arguments; False if some have not arrived."""
        buffer = self.buffer
        size: i64 = len(buffer)
        position: i64 = self.position
        length: i64 = self.length
        remaining: i64 = self.remaining
        argv = self.argv
        while remaining > 0:
            if length < 0:
                if position >= size:
                    break
                if buffer[position] != 36:
                    raise self._fail("Expected '$'", position)
                length = self._read_number(position + 1)
                if length < 0:
                    break
                position = self.after
            end: i64 = position + length
            if end + 2 > size:
                if end < size and buffer[end] != 13:
                    raise self._fail("Expected CR LF behind an argument", end)
                self._need(self.origin + end + 2)
                break
            if buffer[end] != 13 or buffer[end + 1] != 10:
                raise self._fail("Expected CR LF behind an argument", end)
            push(argv, cut(buffer, position, end))
            position = end + 2
            length = -1
            remaining -= 1
        self.position = position
        self.length = length
        self.remaining = remaining
        return remaining == 0

    def _record_unit(self, name: bytes) -> None:
        """Check whether a command without arguments is MULTI or EXEC."""
        size: i64 = len(name)
        if size == 5 and self.unit_start < 0 and name.lower() == b"multi":
            self.unit_start = self.offset
            self.unit_sums = self._sums_at_item()
        elif size == 4 and self.unit_start >= 0 and name.lower() == b"exec":
            self.unit_start = -1
            self.unit_sums = None

    def _read_annotation(self) -> i64:
        start: i64 = self.position
        end: i64 = self.buffer.find(b"\n", start, start + ANNOTATION_MAX_BYTES)
        if end < 0:
            if i64(len(self.buffer)) - start >= ANNOTATION_MAX_BYTES:
                raise self._fail("Annotation is too long", start)
            return NEED_MORE
        line = self.buffer[start : end + 1]
        self.end_offset = self.origin + end + 1
        kind: i64 = OTHER_ANNOTATION
        if line.startswith(CHECKSUM_MARK):
            self._check_sum(line)
            kind = CHECKSUM
        elif line.startswith(_TIMESTAMP_MARK) and is_timestamp(line):
            self.timestamp_s = int(line[4:-2])
            kind = TIMESTAMP
        elif has_checksum_shape(line, DAMAGED_MAX_BYTES):
            raise self._fail("Checksum line is damaged", start)
        else:
            self.annotation = line
            if line.startswith(BATCH_MARK) and 0 <= self.total_bytes < self.end_offset + batch_bytes(line):
                self.end_offset = self.offset
                self._give_up_item()  # a torn batch
                return NEED_MORE
        self.position = end + 1
        if self.unit_start < 0:
            self.complete_end = self.end_offset
        return kind

    # -- checksums ---------------------------------------------------------------------------------------

    def _check_sum(self, line: bytes) -> None:
        """Verify a checksum line."""
        if not has_checksum_shape(line, 0):
            raise self._fail("Checksum line is damaged", self.position)
        sums = self.sums
        self._sum_up_to(self.offset)
        covered_from = sums.covered_from
        expected = sums.expected_line()
        if line != expected:
            span = f"bytes {covered_from} to {self.offset}"
            if line[:24] != expected[:24]:
                declared = int(line[7:23], 16)
                raise self._fail(
                    f"Checksum line belongs at offset {declared}: {span} are damaged", self.position
                )
            raise CorruptError(f"Checksum is wrong: {span} are damaged", int(covered_from))
        sums.line()
        self.checksum_lines += 1

    def _sum_up_to(self, offset: i64) -> None:
        sums = self.sums
        start: i64 = sums.offset - self.origin
        end: i64 = offset - self.origin
        if start < end:
            sums.add(self.buffer[start:end])

    def _sums_at_item(self) -> ChecksumState:
        """The checksum of the bytes before the current item."""
        if self.item_sums is not None:
            return self.item_sums.copy()
        self._sum_up_to(self.offset)
        return self.sums.copy()

    def _check_torn_annotation(self) -> None:
        """A torn checksum line must be a prefix of the expected one."""
        if self.remaining > 0 or self.position >= i64(len(self.buffer)) or self.buffer[self.position] != 35:
            return
        rest = self.buffer[self.position :]
        if has_checksum_shape(rest[:CHECKSUM_LINE_BYTES], DAMAGED_MAX_BYTES):
            raise self._fail("Checksum line is damaged", self.position)
        if rest.startswith(CHECKSUM_MARK) and not self._sums_at_item().expected_line().startswith(rest):
            raise self._fail("Torn checksum line does not belong here", self.position)

    def _look_for_line(self, data: bytes, origin: i64, start: i64) -> None:
        """Search for a checksum line that states its own offset; `origin` is the file offset of `data`."""
        at: i64 = data.find(CHECKSUM_MARK, start)
        while at >= 0 and self.unparsed_line_at < 0:
            line = data[at : at + CHECKSUM_LINE_BYTES]
            if has_checksum_shape(line, 0) and line[7:23] == b"%016x" % int(origin + at):
                self.unparsed_line_at = origin + at
            at = data.find(CHECKSUM_MARK, at + 1)

    # -- memory -------------------------------------------------------------------------------------------

    def _need(self, end: i64) -> None:
        """Wait for data up to `end`, the end of the current argument.

        If the file is shorter than that, its remainder is only searched for checksum lines.
        """
        self.needed = end
        if 0 <= self.total_bytes <= end - 2:
            self._give_up_item()

    def _give_up_item(self) -> None:
        self.is_past_end = True
        self._sum_item_begin()
        self._search_unparsed(b"")

    def _search_unparsed(self, data: bytes) -> None:
        """Search unparsable data for checksum lines, keeping only a tail that could start one."""
        whole = self.buffer + data
        start: i64 = self.sums.covered_from - self.origin
        self._look_for_line(whole, self.origin, start if start > 0 else 0)
        keep: i64 = len(whole) - (CHECKSUM_LINE_BYTES - 1)
        if keep > 0:
            self.origin += keep
            whole = whole[keep:]
        self.buffer = whole
        self.position = i64(len(whole))

    def _sum_item_begin(self) -> None:
        """Save the checksum before the current command, before its bytes are discarded."""
        if self.item_sums is None:
            self._sum_up_to(self.offset)
            self.item_sums = self.sums.copy()

    def _join_pending(self) -> None:
        """Join the fed pieces to the unread part of the buffer, keeping one checksum line's length before it."""
        if self.remaining > 0:
            self._sum_item_begin()
        self._sum_up_to(self.origin + self.position)
        keep: i64 = self.position
        last: i64 = i64(len(self.buffer)) - CHECKSUM_LINE_BYTES
        if keep > last:
            keep = last if last > 0 else 0
        self.waiting.insert(0, self.buffer[keep:])
        self.buffer = b"".join(self.waiting)
        self.origin += keep
        self.position -= keep
        self.waiting = []
        self.waiting_bytes = 0


def batch_bytes(line: bytes) -> i64:
    """The batch length in a #QUORUM line; 0 if it has none."""
    digits = line[len(BATCH_MARK) :].partition(b" ")[0]
    return i64(int(digits)) if digits.isdigit() and len(digits) <= _DIGITS_MAX else i64(0)


def is_timestamp(line: bytes) -> bool:
    """Whether an annotation with the timestamp prefix is a valid timestamp."""
    size: i64 = len(line)
    if size < 7 or size > 4 + _DIGITS_MAX + 2 or line[size - 2] != 13:
        return False
    i: i64 = 4
    while i < size - 2:
        if line[i] < 48 or line[i] > 57:
            return False
        i += 1
    return True


def has_checksum_shape(line: bytes, differing_max: i64) -> bool:
    """Whether a line has the length and shape of a checksum line, apart from at most `differing_max` bytes."""
    if len(line) != CHECKSUM_LINE_BYTES:
        return False
    differing: i64 = 0
    i: i64 = 0
    while i < CHECKSUM_LINE_BYTES:
        code: i64 = line[i]
        shape: i64 = _CHECKSUM_SHAPE[i]
        if shape == 104:
            if not (48 <= code <= 57 or 97 <= code <= 102):
                differing += 1
        elif code != shape:
            differing += 1
        i += 1
    return differing <= differing_max

"""Reads the primitive forms of RDB (bytes, lengths, strings, times) from a payload or from a stream.

Owns the position in the input, the running checksum of what was consumed, and the rule that every declared
length is checked against the bytes that remain before anything is allocated. Knows no value type.

Invariant: whatever the bytes are, the only exception raised is CorruptError, with the offset in the input. An
error of `read` itself (OSError) passes through.
"""

from collections.abc import Callable
from typing import Final, final

from librt.strings import read_f64_le, read_i16_le, read_i32_be, read_i32_le, read_i64_be, read_i64_le
from mypy_extensions import i64

from gossamer.base.errors import CorruptError, TruncatedError
from gossamer.base.intrinsics import cut
from gossamer.base.numbers import format_int
from gossamer.datatypes.back_lengths import LONG, in_form
from gossamer.rdb.compression.lzf import decompress
from gossamer.rdb.crc64 import crc64
from gossamer.rdb.format import ENCODING_INT8, ENCODING_INT16, ENCODING_INT32, ENCODING_LZF
from gossamer.rdb.packed.sanitize import DuplicateFilter

# How much is read from the stream at once. For an input of unknown size, memory grows by steps of this size.
CHUNK_BYTES: Final = 1 << 18

LZF_MAX_RATIO: Final = 88  # three compressed bytes expand to at most 264
HEAD_BYTES: Final = 6

_UNKNOWN: Final = 0x7FFFFFFFFFFFFFFF
_TWO_TO_64: Final = 1 << 64


@final
class Input:
    """A buffered reader. `data` is the buffer, which starts at input offset `origin`; `position` is its next byte.

    `read(n)` gives up to n further bytes, none at the end. `total_bytes` is the size of the whole input where
    it is known (a file), or -1 (a socket): then a long value is taken in steps, so that memory grows with
    what has arrived, not with what was declared.
    """

    def __init__(
        self,
        data: bytes,
        read: Callable[[int], bytes] | None = None,
        total_bytes: int = -1,
        deep: bool = True,
    ) -> None:
        self.data: bytes = data
        self.position: i64 = 0
        self.end: i64 = len(data)
        self.origin: i64 = 0
        self.read: Callable[[int], bytes] | None = read
        self.total: i64 = len(data) if read is None else (_UNKNOWN if total_bytes < 0 else total_bytes)
        # Whether packed values, such as listpacks, are also searched for duplicates, not only checked for their
        # structure.
        self.deep: bool = deep
        self.filter: DuplicateFilter | None = None
        self.checksum_enabled: bool = False
        self._checksum: int = 0
        self._summed: i64 = 0  # position in `data` up to which the checksum is computed
        self._copy_sink: Callable[[bytes], object] | None = None
        self._copied: i64 = 0  # position in `data` up to which the sink has received bytes
        self.number_bytes: i64 = 0  # integer width of the last pass_string(); 0 for a non-integer
        self.skipped_bytes: i64 = 0  # decoded length of the string that was last skipped or copied
        self.warnings: dict[str, int] = {}  # harmless irregularities, each with its first offset
        self.templates: dict[int, list[bytes]] = {}  # the field names of each hash template so far

    def restart(self, data: bytes) -> None:
        """Start again on new bytes. Only for an input that has no `read` function."""
        self.data = data
        self.position = 0
        self.end = len(data)
        self.total = self.end

    def stop_at(self, end: i64) -> None:
        """Ignore the bytes from `end` on. Only for an input that has no `read` function."""
        self.end = end
        self.total = end

    def offset(self) -> i64:
        """The offset of the next byte in the whole input."""
        return self.origin + self.position

    def remaining(self) -> i64:
        """Bytes that can still come; a large number where the size is unknown."""
        return self.total - self.origin - self.position

    def fail(self, reason: str) -> CorruptError:
        return CorruptError(reason, int(self.origin + self.position))

    def ends_early(self) -> TruncatedError:
        return TruncatedError("Input ends inside a value", int(self.origin + self.position))

    def fail_at(self, reason: str, offset: i64) -> CorruptError:
        return CorruptError(reason, int(offset))

    def tolerate(self, reason: str) -> None:
        """Record an irregularity that loses no data, and that the real servers accept in files."""
        self.warnings.setdefault(reason, int(self.offset()))

    def has_duplicates(self, lp: bytes, stride: i64, is_converted: bool) -> bool:
        """Whether there are duplicates among every `stride`-th element of a listpack.

        As in the real servers, this is checked only with `deep` or if the value changes its encoding.
        """
        if not self.deep and not is_converted:
            return False
        duplicates = self.filter
        if duplicates is None:
            duplicates = DuplicateFilter()
            self.filter = duplicates
        return duplicates.has_duplicates(lp, stride)

    def begins_with(self, prefix: bytes) -> bool:
        """Whether these bytes come next; they are not consumed."""
        if self.end - self.position < len(prefix):
            self._refill(len(prefix))
        return self.data[self.position : self.position + len(prefix)] == prefix

    def split_off(self) -> Input:
        """Move the unread bytes to a new Input and return it. This one restarts at offset 0, with an unknown size."""
        rest = Input(b"")
        rest.continue_with(self)
        self.continue_with(Input(b"", self.read))
        self.total = _UNKNOWN
        return rest

    def continue_with(self, other: Input) -> None:
        """Continue reading from another input's position."""
        self.data = other.data
        self.position = other.position
        self.end = other.end
        self.origin = other.origin
        self.read = other.read
        self.total = other.total
        self._summed = other.position

    def start_checksum(self) -> None:
        """Enable the checksum, which covers the input from its beginning."""
        self.checksum_enabled = True

    def checksum(self) -> int:
        """CRC64 of all that was consumed so far."""
        if self._summed < self.position:
            self._checksum = crc64(self.data[self._summed : self.position], self._checksum)
            self._summed = self.position
        return self._checksum

    def begin_copy(self, sink: Callable[[bytes], object]) -> None:
        """Start copying: consumed bytes go to `sink` as they leave the buffer, so a value may have any size."""
        self._copy_sink = sink
        self._copied = self.position

    def end_copy(self) -> bytes:
        """Stop copying, and return the last piece, which the sink has not received."""
        self._copy_sink = None
        return self.data[self._copied : self.position]

    def at_end(self) -> bool:
        """Whether no further byte comes."""
        if self.position < self.end:
            return False
        if self.read is None:
            return True
        try:
            self._refill(1)
        except CorruptError:
            return True
        return False

    def _refill(self, size: i64) -> None:
        """Make at least `size` bytes available at `position`."""
        if size > self.remaining():
            raise self.ends_early()
        read = self.read
        if read is None:
            raise self.ends_early()
        if self.checksum_enabled:
            self.checksum()
        sink = self._copy_sink
        if sink is not None:
            if self._copied < self.position:
                sink(self.data[self._copied : self.position])
            self._copied = 0
        pieces = [self.data[self.position :]]
        have = self.end - self.position
        while have < size:
            wanted = size - have
            if wanted < CHUNK_BYTES:
                wanted = CHUNK_BYTES
            elif self.total == _UNKNOWN:
                wanted = CHUNK_BYTES
            rest = self.total - self.origin - self.position - have
            if wanted > rest:
                wanted = rest
            piece = read(int(wanted))
            if len(piece) == 0:
                raise self.ends_early()
            pieces.append(piece)
            have += len(piece)
        self.origin += self.position
        self.data = b"".join(pieces)
        self.position = 0
        self._summed = 0
        self.end = len(self.data)

    def read_exactly(self, size: i64) -> bytes:
        """The next `size` bytes."""
        position = self.position
        if size > self.end - position:
            self._refill(size)
            position = self.position
        self.position = position + size
        return self.data[position : position + size]

    def skip(self, size: i64) -> None:
        """Skip `size` bytes without buffering them all."""
        while size > self.end - self.position:
            size -= self.end - self.position
            self.position = self.end
            self._refill(size if size < CHUNK_BYTES else i64(CHUNK_BYTES))
        self.position += size

    def byte(self) -> i64:
        if self.position >= self.end:
            self._refill(1)
        value: i64 = self.data[self.position]
        self.position += 1
        return value

    def int64(self) -> i64:
        if self.end - self.position < 8:
            self._refill(8)
        value = read_i64_le(self.data, self.position)
        self.position += 8
        return value

    def uint64(self) -> int:
        value = int(self.int64())
        return value + _TWO_TO_64 if value < 0 else value

    def int32(self) -> i64:
        if self.end - self.position < 4:
            self._refill(4)
        value = read_i32_le(self.data, self.position)
        self.position += 4
        return i64(value)

    def double(self) -> float:
        if self.end - self.position < 8:
            self._refill(8)
        value = read_f64_le(self.data, self.position)
        self.position += 8
        return value

    def _length_or_form(self) -> i64:
        """A length, or -1 - form for the special form of a string."""
        if self.position >= self.end:
            self._refill(1)
        first: i64 = self.data[self.position]
        self.position += 1
        kind = first >> 6
        if kind == 0:
            return first
        if kind == 1:
            return ((first & 63) << 8) | self.byte()
        if kind == 3:
            return -1 - (first & 63)
        if first == 0x80:
            if self.end - self.position < 4:
                self._refill(4)
            value = i64(read_i32_be(self.data, self.position)) & 0xFFFFFFFF
            self.position += 4
            return value
        if first == 0x81:
            if self.end - self.position < 8:
                self._refill(8)
            value = read_i64_be(self.data, self.position)
            if value < 0:
                raise self.fail("Length above 63 bits")
            self.position += 8
            return value
        self.position -= 1
        raise self.fail("Unknown form of a length")

    def length(self) -> i64:
        """A length in [0, 2^63)."""
        value = self._length_or_form()
        if value < 0:
            self.position -= 1
            raise self.fail("Length expected, string form found")
        return value

    def count(self, item_bytes: i64) -> i64:
        """Read an item count, and check that the remaining input can hold that many of at least `item_bytes`."""
        value = self.length()
        if value > self.remaining() // item_bytes:
            raise self.fail("More items declared than bytes remain")
        return value

    def preallocation_count(self, count: i64) -> i64:
        """How many of `count` items to allocate in advance: at most one for each buffered byte."""
        return min(count, self.end - self.position)

    def unsigned(self) -> int:
        """An unsigned 64-bit number in the length encoding (identifiers and counters of streams)."""
        if self.position >= self.end:
            self._refill(1)
        if self.data[self.position] != 0x81:
            return int(self.length())
        if self.end - self.position < 9:
            self._refill(9)
        value = int(read_i64_be(self.data, self.position + 1))
        self.position += 9
        return value + _TWO_TO_64 if value < 0 else value

    def string(self) -> bytes:
        """A string in any of its forms."""
        size = self._length_or_form()
        if size < 0:
            return self._special_string(-1 - size)
        position = self.position
        if size > self.end - position:
            self._refill(size)
            position = self.position
        self.position = position + size
        return cut(self.data, position, position + size)

    def listpack(self) -> bytes:
        """A string that is a listpack, in the in-memory back-length form (datatypes/back_lengths.py). Not validated."""
        return in_form(self.string(), LONG)

    def _special_string(self, form: i64) -> bytes:
        if form == ENCODING_LZF:
            compressed_bytes = self.length()
            size = self.length()
            start = self.offset()
            return decompress(self.read_exactly(compressed_bytes), size, start)
        number: i64 = 0
        if form == ENCODING_INT8:
            number = self.byte()
            if number > 127:
                number -= 256
        elif form == ENCODING_INT16:
            if self.end - self.position < 2:
                self._refill(2)
            number = i64(read_i16_le(self.data, self.position))
            self.position += 2
        elif form == ENCODING_INT32:
            number = self.int32()
        else:
            self.position -= 1
            raise self.fail("Unknown form of a string")
        return format_int(number)

    def skip_string(self) -> None:
        """Skip a string without building it."""
        size = self._length_or_form()
        if size < 0:
            form = -1 - size
            if form == ENCODING_LZF:
                size = self.length()
                self.length()
            elif form <= ENCODING_INT32:
                size = 1 << form
            else:
                self.position -= 1
                raise self.fail("Unknown form of a string")
        if size > self.remaining():
            raise self.ends_early()
        self.skip(size)

    # -- skipping strings while measuring them --------------------------------------------------------------

    def next_is_number(self) -> bool:
        """Whether the string that comes next is encoded as an integer."""
        if self.position >= self.end:
            self._refill(1)
        first: i64 = self.data[self.position]
        return first >= 0xC0 and first != 0xC0 + ENCODING_LZF

    def pass_string(self) -> i64:
        """Skip a string and return its decoded length. Sets `number_bytes`."""
        self.number_bytes = 0
        size = self._length_or_form()
        if size >= 0:
            if size > self.end - self.position:
                if size > CHUNK_BYTES:
                    if size > self.remaining():
                        raise self.ends_early()
                    self.skip(size)
                    return size
                self._refill(size)
            self.position += size
            return size
        if size == -1 - ENCODING_LZF:
            packed = self.length()
            size = self._unpacked_bytes(packed)
            self.skip(packed)
            return size
        text = self._special_string(-1 - size)
        self.number_bytes = 1 if size == -1 else (2 if size == -2 else 4)
        return len(text)

    def _unpacked_bytes(self, packed: i64) -> i64:
        """The stated length of a compressed string; CorruptError if LZF cannot expand that much."""
        size = self.length()
        if size > packed * LZF_MAX_RATIO or packed > self.remaining():
            raise self.fail("LZF length out of proportion")
        return size

    def ends_with_digit(self) -> bool:
        """Whether the last byte before the position is a digit; if not, the string is not a number."""
        return self.position > 0 and 48 <= self.data[self.position - 1] <= 57

    def last_skipped(self, size: i64) -> bytes:
        """The short string of `size` bytes that pass_string() has just skipped."""
        return self.data[self.position - size : self.position] if self.position >= size else b""

    def pass_packed_head(self) -> bytes:
        """Skip a string and return its first six bytes. Sets `skipped_bytes` to its decoded length."""
        size = self._length_or_form()
        if size >= 0:
            self.skipped_bytes = size
            wanted: i64 = size if size < HEAD_BYTES else i64(HEAD_BYTES)
            if wanted > self.end - self.position:
                self._refill(wanted)
            head = self.data[self.position : self.position + wanted]
            self.skip(size)
            return head
        if size != -1 - ENCODING_LZF:
            raise self.fail("Packed value is a number")
        packed = self.length()
        self.skipped_bytes = self._unpacked_bytes(packed)
        if packed > HEAD_BYTES:
            if self.end - self.position <= HEAD_BYTES:
                self._refill(HEAD_BYTES + 1)
            literals: i64 = self.data[self.position]
            if literals < 32 and literals + 1 >= HEAD_BYTES:
                head = self.data[self.position + 1 : self.position + 1 + HEAD_BYTES]
                self.skip(packed)
                return head
        start = self.offset()
        return decompress(self.read_exactly(packed), self.skipped_bytes, start)[:HEAD_BYTES]

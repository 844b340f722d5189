"""Measures a packed value (listpack, ziplist or zipmap): its element count, longest element and size as a listpack.

Nothing is built, and a compressed value is unpacked only as far as necessary. Damage that would
mislead the walk raises CorruptError; the full checks are left to the code that loads values.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.datatypes import listpack
from gossamer.rdb.analysis.memory import packed_size
from gossamer.rdb.input import Input

LONGEST_INTEGER: Final = 20


def element_bytes(size: i64, number_bytes: i64) -> i64:
    """The size of a string as a listpack entry. `number_bytes`: its width in the file as an integer, else 0."""
    if number_bytes > 0:
        return number_bytes + 2 if size > 2 else i64(2)
    return size + (2 if size < 64 else (4 if size < 4096 else i64(8)))


def score_bytes(score: float) -> i64:
    """The size of a score in a listpack: an integer entry for a whole number, else its text."""
    if -4096.0 <= score <= 4095.0 and score == float(int(score)):
        return 2 if 0.0 <= score <= 127.0 else 3
    if -1e15 < score < 1e15 and score == float(int(score)):
        return listpack.integer_bytes(i64(int(score))) + 1
    return i64(len(repr(score))) + 2


@final
class PackedScan:
    """Size, number of elements and longest element of a packed value."""

    def __init__(self) -> None:
        self.size: i64 = 0
        self.count: i64 = 0
        self.largest: i64 = 0

    def of_elements(self, elements: list[bytes]) -> None:
        """Measure a value in an older form, which the server turns into a listpack."""
        self.count = len(elements)
        self.size = packed_size(elements)
        self.largest = 0
        for element in elements:
            if self.largest < len(element):
                self.largest = len(element)

    def of_head(self, source: Input) -> None:
        """Measure only the size and the count in the listpack's header, without unpacking the rest."""
        self.largest = 0
        head = source.pass_packed_head()
        self.size = source.skipped_bytes
        if len(head) < 6 or self.size < 7:
            raise source.fail("listpack is shorter than its header")
        self.count = i64(head[4]) | (i64(head[5]) << 8)
        if self.count == 0xFFFF:
            self.count = self.size // 12  # too many for the header's count field: estimate

    def of_listpack(self, source: Input, packed: bytes) -> None:
        """Measure the whole listpack."""
        size: i64 = len(packed)
        self.size = size
        self.count = 0
        self.largest = 0
        if size < 7:
            raise source.fail("listpack is shorter than its header")
        position: i64 = 6
        while position < size:
            code: i64 = packed[position]
            if code == 0xFF:
                return
            position = self._element(packed, position, code, size)
            self.count += 1
        raise source.fail("listpack is not terminated")

    def _element(self, packed: bytes, position: i64, code: i64, size: i64) -> i64:
        """Measure one element; returns the position of the next."""
        body: i64 = 1
        length: i64 = 0
        if code < 0x80:
            length = 1 if code < 10 else (2 if code < 100 else i64(3))
        elif code < 0xC0:
            length = code & 63
            body = 1 + length
        elif code >= 0xE0 and code < 0xF0:
            length = ((code & 15) << 8) | packed[position + 1] if position + 1 < size else i64(0)
            body = 2 + length
        elif code == 0xF0:
            if position + 5 <= size:
                length = i64(int.from_bytes(packed[position + 1 : position + 5], "little"))
            body = 5 + length
        else:
            body = 2 if code < 0xE0 else (code - 0xEE if code < 0xF4 else i64(9))
            if position + body <= size and self.largest < LONGEST_INTEGER:
                length = len(listpack.element_at(packed, position))
        if self.largest < length:
            self.largest = length
        if body < 128:
            return position + body + 1
        return (
            position
            + body
            + (2 if body < 16383 else (3 if body < 2097151 else (4 if body < 268435455 else i64(5))))
        )

"""A mutable buffer for long strings that APPEND and SETRANGE change in place.

Every other string is plain `bytes`. If a long one were copied whenever a few bytes are added, the time would
grow with the square of its length. So such a string is held as a StringBuffer until it is overwritten.
The keyspace hides this: commands see `bytes`.
"""

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.intrinsics import copy_span, cut, prefetch_end, prefetch_object, resize
from gossamer.datatypes.value import OBJECT_BYTES, Value

BUFFER_MIN_BYTES: Final = 2048
APPENDED_MIN_BYTES: Final = 512  # for an APPEND to a string that was changed in place before
ROOMY_MAX_BYTES: Final = 65536  # up to this length, appends reserve half as much again
_BYTEARRAY_BYTES: Final = 56
_PREFETCHED_TAIL_BYTES: Final = 256


@final
@mypyc_attr(acyclic=True)
class StringBuffer(Value):
    """The bytes of one string; appending costs the same however long the string is."""

    def __init__(self, content: bytes) -> None:
        super().__init__()
        self.data: bytearray = bytearray(content)
        self.size: i64 = len(content)  # compiled code needs a call for the length of a bytearray
        # What append() has reserved. A long string that was loaded first grows by a bytearray's own eighth, or one
        # APPEND to each would need more memory than they had before the restart.
        self.room: i64 = self.size * 9 // 8 if self.size >= BUFFER_MIN_BYTES else i64(0)

    def type_name(self) -> bytes:
        return b"string"

    def encoding(self) -> bytes:
        return b"raw"

    def length(self) -> i64:
        return self.size

    def memory_bytes(self) -> i64:
        return OBJECT_BYTES + _BYTEARRAY_BYTES + max(self.room, self.size * 9 // 8)

    def copy(self) -> StringBuffer:
        return StringBuffer(self.value())

    def value(self) -> bytes:
        """The whole string."""
        return bytes(self.data)

    def cut(self, start: i64, stop: i64) -> bytes:
        """The bytes from start to before stop."""
        stop = min(stop, self.size)
        return cut(self.data, start, stop) if start < stop else b""

    def prefetch(self, step: i64, argv: list[bytes]) -> None:
        if step == 0:
            prefetch_object(self.data, _BYTEARRAY_BYTES)
        elif step == 1 and len(argv) == 3:  # as APPEND has
            prefetch_end(self.data, min(i64(len(argv[2])) + 1, i64(_PREFETCHED_TAIL_BYTES)))

    def append(self, tail: bytes) -> None:
        size: i64 = self.size + i64(len(tail))
        if self.room < size <= ROOMY_MAX_BYTES:
            # A bytearray grows by only an eighth, but keeps its memory until it has shrunk by half.
            self.room = size + size // 2
            resize(self.data, self.room)
        resize(self.data, size)
        copy_span(self.data, self.size, tail, 0, len(tail))
        self.size = size

    def overwrite(self, offset: i64, piece: bytes) -> None:
        """Write piece at offset; a gap after the old end is filled with zero bytes."""
        end: i64 = offset + i64(len(piece))
        if end > self.size:
            self.data += bytes(end - self.size)
            self.size = end
        copy_span(self.data, offset, piece, 0, len(piece))


def overwritten(value: bytes, offset: i64, piece: bytes) -> bytes:
    """value with piece written at offset, zero bytes in a gap between."""
    size: i64 = len(value)
    if offset >= size:
        return value + bytes(offset - size) + piece
    return value[:offset] + piece + value[offset + i64(len(piece)) :]

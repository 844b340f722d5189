"""The parser's fast path: several complete, ordinary requests at once, so that their keys can be prefetched.

Anything else (incomplete, inline, long or malformed) ends the batch and is left to parser.py, which owns all errors.
"""

from typing import Final, final

from librt.strings import read_i16_le, read_i64_le
from librt.vecs import append, vec
from mypy_extensions import i64

from gossamer.base.intrinsics import cut, list_with_room, push, same_bytes

BATCH_REQUESTS: Final = 32
LENGTH_MAX: Final = 99999  # bounds argument length and count; below every configurable limit
REMEMBERED_MAX_BYTES: Final = 64
CRLF: Final = 0x0A0D
_MIN_ARGUMENT_BYTES: Final = 6
_TAKEN: Final[list[bytes]] = []  # placeholder for a request that was popped


def short_length(data: bytes, at: i64, mark: i64) -> i64:
    """Parse a line like `$12` that starts with `mark`. Returns `number << 4 | line length` (with CR LF), or -1."""
    if 0 <= at <= i64(len(data)) - 8:  # one or two digits, from one load
        word = read_i64_le(data, at)
        first: i64 = word >> 8 & 15
        if word & 0xFFFFF0FF == 0x0A0D3000 | mark and first <= 9:
            return first << 4 | 4
        second: i64 = word >> 16 & 15
        if word & 0xFFFFF0F0FF == 0x0A0D303000 | mark and 1 <= first <= 9 and second <= 9:
            return (first * 10 + second) << 4 | 5
    return length_by_digits(data, at, mark)


def length_by_digits(data: bytes, at: i64, mark: i64) -> i64:
    size: i64 = len(data)
    if at + 4 > size or data[at] != mark:
        return -1
    value: i64 = data[at + 1]
    value -= 48
    if value < 0 or value > 9:
        return -1
    end: i64 = at + 2
    while end + 1 < size and value <= LENGTH_MAX:
        digit: i64 = data[end]
        if digit == 13 and data[end + 1] == 10:
            return value << 4 | (end + 2 - at)
        if digit < 48 or digit > 57 or value == 0:
            break
        value = value * 10 + digit - 48
        end += 1
    return -1


def name_hash(data: bytes, start: i64, length: i64) -> i64:
    """A cheap hash of a command's name, for small caches."""
    if length == 0:
        return 0
    first: i64 = data[start]
    middle: i64 = data[start + (length >> 1)]
    last: i64 = data[start + length - 1]
    return length + first + 3 * middle + 11 * last


@final
class Batch:
    """Requests that were read ahead: `requests[taken:count]`, each with the position of its end."""

    def __init__(self) -> None:
        self.requests: list[list[bytes]] = []
        self.ends: vec[i64] = vec[i64]()
        self.taken: i64 = 0
        self.count: i64 = 0
        # Most clients repeat a few commands, and many repeat a key: reusing the object saves hashing it again.
        self.names: list[bytes] = [b""] * 32
        self.key: bytes = b""

    def read(self, data: bytes, position: i64) -> None:
        """Replace the batch by the requests from `position` on."""
        self.taken = 0
        self.count = 0
        while 0 <= position < len(data) and self.count < BATCH_REQUESTS:
            position = self.read_request(data, position)

    def pop_request(self) -> list[bytes]:
        argv = self.requests[self.taken]
        self.requests[self.taken] = _TAKEN
        self.taken += 1
        return argv

    def drop(self) -> None:
        while self.taken < self.count:
            self.pop_request()

    def read_request(self, data: bytes, position: i64) -> i64:
        """Add one request and return its end, or return -1."""
        size: i64 = len(data)
        line = short_length(data, position, 42)
        count: i64 = line >> 4
        if count <= 0 or count * _MIN_ARGUMENT_BYTES > size - position:
            return -1
        position += line & 15
        argv = list_with_room(count)
        for index in range(count):
            line = short_length(data, position, 36)
            start: i64 = position + (line & 15)
            length: i64 = line >> 4
            position = start + length + 2
            if line < 0 or position > size or read_i16_le(data, position - 2) != CRLF:
                return -1
            if index > 1 or length > REMEMBERED_MAX_BYTES:
                push(argv, cut(data, start, start + length))
            elif index == 0:
                cache_index: i64 = name_hash(data, start, length) & 31
                name = self.names[cache_index]
                if length != len(name) or not same_bytes(data, start, name, 0, length):
                    name = cut(data, start, start + length)
                    self.names[cache_index] = name
                push(argv, name)
            else:
                if length != len(self.key) or not same_bytes(data, start, self.key, 0, length):
                    self.key = cut(data, start, start + length)
                push(argv, self.key)
        if self.count == len(self.requests):
            self.requests.append(argv)
            self.ends = append(self.ends, position)
        else:
            self.requests[self.count] = argv
            self.ends[self.count] = position
        self.count += 1
        return position

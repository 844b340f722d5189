"""Many requests or replies at once, for clients that pipeline.

Owns only the loops; `requests.py` and `reply_reader.py` own the formats.
"""

from collections.abc import Sequence
from typing import Final

from librt.strings import BytesWriter
from mypy_extensions import i64

from gossamer.base.intrinsics import load, same_bytes, write_number
from gossamer.base.numbers import write_decimal
from gossamer.resp.reply_reader import NOTHING, PushReply, ReplyReader

OK: Final = b"OK"
_OK_LINE: Final = 0x0A0D4B4F2B  # +OK\r\n as a little-endian number
_LINE_END: Final = 0x0A0D
_DIGITS_MAX: Final = 12


def write_head(out: BytesWriter, marker: i64, number: i64) -> None:
    """Append the line that begins an array (`*`) or a bulk string (`$`)."""
    write_number(out, 1, marker)
    write_decimal(out, number)
    write_number(out, 2, _LINE_END)


def write_argument(out: BytesWriter, argument: bytes) -> None:
    write_head(out, 36, len(argument))
    out.write(argument)
    write_number(out, 2, _LINE_END)


def requests_bytes(requests: Sequence[Sequence[object]]) -> bytes:
    """Encode requests. An argument that is not bytes is sent as its text."""
    out = BytesWriter()
    for words in requests:
        write_head(out, 42, len(words))
        for word in words:
            if isinstance(word, bytes):
                write_argument(out, word)
            else:
                write_argument(out, str(word).encode("utf-8", "surrogateescape"))
    return out.getvalue()


def key_requests(commands: list[bytes], keys: list[bytes]) -> bytes:
    """For each key, a request of each command with that key as its only argument. A command may have two words."""
    heads: list[bytes] = []
    for command in commands:
        words = command.split(b" ")
        encoded = BytesWriter()
        write_head(encoded, 42, len(words) + 1)
        for word in words:
            write_argument(encoded, word)
        heads.append(encoded.getvalue())
    out = BytesWriter()
    for key in keys:
        for head in heads:
            out.write(head)
            write_argument(out, key)
    return out.getvalue()


def read_replies(reader: ReplyReader, replies: list[object], count: i64, pushes: list[list[object]]) -> bool:
    """Append complete replies until there are `count`; False if more bytes are needed. Raises ProtocolError."""
    while i64(len(replies)) < count:
        position = reader.position
        if (
            position + 5 <= i64(len(reader.buffer))
            and load(reader.buffer, position, 5) == _OK_LINE
            and not reader.frames
            and not reader.keeps_kinds
        ):
            reader.position = position + 5
            replies.append(OK)
            continue
        reply = reader.next()
        if reply is NOTHING:
            return False
        if isinstance(reply, PushReply):
            pushes.append(reply.items)
        else:
            replies.append(reply)
    return True


def _head_number(data: bytes, at: i64, marker: i64) -> tuple[i64, i64]:
    """The number in the head line at `at`, and the offset after that line; (-1, -1) if there is no such line."""
    size: i64 = len(data)
    if at >= size or i64(data[at]) != marker:
        return -1, -1
    number: i64 = 0
    end = at + 1
    while end < size and end - at <= _DIGITS_MAX and 48 <= data[end] <= 57:
        number = number * 10 + i64(data[end]) - 48
        end += 1
    if end == at + 1 or end + 2 > size or load(data, end, 2) != _LINE_END:
        return -1, -1
    return number, end + 2


def skip_requests(data: bytes, at: i64, commands: frozenset[bytes]) -> i64:
    """Skip complete requests for any of `commands`, starting at `at`; returns the offset reached."""
    size: i64 = len(data)
    previous = b""
    while at < size:
        count, position = _head_number(data, at, 42)
        if count < 1:
            return at
        is_name = True
        while count > 0:
            length, start = _head_number(data, position, 36)
            position = start + length + 2
            if length < 1 and is_name:
                return at
            if length < 0 or position > size:
                return at
            if is_name and (length != i64(len(previous)) or not same_bytes(data, start, previous, 0, length)):
                previous = data[start : start + length]
                if previous not in commands:
                    return at
            is_name = False
            count -= 1
        at = position
    return at

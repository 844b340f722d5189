"""Describes the replication stream of a batch (aof_batches.py) as edits of that batch's commands.

A member's AOF has nearly the bytes of its stream, but other SELECTs, annotations, and no PINGs or membership entries.
With the edits, a member that has restarted can still send the stream, whose offsets the others depend on.

    0+61 =KjENCiQ0DQpQSU5HDQo= -2000 61+35
    copy 61 bytes from the start; these bytes, in Base64; a message of 2,000 bytes; copy 35 bytes from byte 61

Pub/Sub messages stay out of the AOF. Each becomes a PING of the same length, which does not change the data either.
The few that are as long as no PING are stored.

Invariant: whatever the two texts are, `apply_edits` gives a stream with the same commands at the same offsets, apart
from those messages. How well the texts match affects only the length of the edits.
"""

from binascii import a2b_base64, b2a_base64
from typing import Final

from mypy_extensions import i64

# How far from its expected place a command is looked for. SELECTs and annotations shift it by tens of bytes each.
SEARCH_BYTES: Final = 1024
_MESSAGE_HEADS: Final = (b"*3\r\n$7\r\npublish\r\n", b"*3\r\n$8\r\nspublish\r\n")
_MESSAGE_HEAD_BYTES: Final = 18
_PING_HEAD: Final = b"*2\r\n$4\r\nPING\r\n$"


def edits_between(commands: bytes, stream: bytes) -> bytes:
    if not stream:
        return b""
    # The usual case. find() alone would take several times as long for it.
    found: i64 = i64(0) if commands.startswith(stream) else i64(commands.find(stream))
    if found >= 0:
        return b"%d+%d" % (found, len(stream))
    words: list[bytes] = []
    copy_start: i64 = 0  # the copy that is not in `words` yet
    copy_end: i64 = 0
    expected: i64 = 0
    start: i64 = 0
    while start < i64(len(stream)):
        end: i64 = _command_end(stream, start)
        size: i64 = end - start
        command = stream[start:end]
        start = end
        word = b""
        if commands[expected : expected + size] == command:
            found = expected
        elif command[:_MESSAGE_HEAD_BYTES].lower().startswith(_MESSAGE_HEADS) and _padding_bytes(size) >= 0:
            word = b"-%d" % size
        else:
            found = commands.find(command, max(expected - SEARCH_BYTES, 0), expected + size + SEARCH_BYTES)
            if found < 0:
                word = b"=" + b2a_base64(command, newline=False)
                expected = min(expected + size, i64(len(commands)))  # the AOF may have another form of it
        if word or found != copy_end:
            if copy_end > copy_start:
                words.append(b"%d+%d" % (copy_start, copy_end - copy_start))
            copy_start = copy_end if word else found
        if word:
            words.append(word)
        else:
            copy_end = found + size
            expected = copy_end
    if copy_end > copy_start:
        words.append(b"%d+%d" % (copy_start, copy_end - copy_start))
    return b" ".join(words)


def apply_edits(commands: bytes, edits: bytes) -> bytes:
    """The stream. Raises ValueError."""
    pieces: list[bytes] = []
    for word in edits.split():
        if word.startswith(b"="):
            pieces.append(a2b_base64(word[1:]))
        elif word.startswith(b"-"):
            padding: i64 = _padding_bytes(int(word[1:]))
            pieces.append(b"%b%d\r\n%b\r\n" % (_PING_HEAD, padding, bytes(int(padding))))
        else:
            start_text, _, size_text = word.partition(b"+")
            start, size = int(start_text), int(size_text)
            if size < 0 or start + size > len(commands):
                raise ValueError("an edit lies outside its batch")
            pieces.append(commands[start : start + size])
    return b"".join(pieces)


def _padding_bytes(size: i64) -> i64:
    """The length of the argument that gives a PING this size; -1 if there is none, as one more digit skips a size."""
    rest: i64 = size - i64(len(_PING_HEAD)) - 4
    for digits in range(1, 12):
        if rest >= digits and len(b"%d" % (rest - digits)) == digits:
            return rest - digits
    return -1


def _command_end(stream: bytes, start: i64) -> i64:
    """The end of the command at `start`; that of the stream if it is no array of bulk strings."""
    size: i64 = len(stream)
    at: i64 = start
    remaining: i64 = -1
    while remaining != 0:
        if at >= size or stream[at] != (42 if remaining < 0 else 36):
            return size
        number: i64 = 0
        at += 1
        while at < size and 48 <= stream[at] <= 57 and number <= size:
            code: i64 = stream[at]
            number = number * 10 + code - 48
            at += 1
        if remaining < 0:
            remaining = number
            at += 2
        else:
            remaining -= 1
            at += number + 4
    return min(at, size)

"""Ordinary requests and replies as redis-py's Python values, for the embedded client and the test kit.

Owns only the cases in which every version of that library agrees. The caller leaves whatever is declined to the
library: errors, push messages, incomplete replies, large or unusual arguments. Must not know connections.

    +OK  $2 hi  -> b"OK", b"hi" (or str)     :7  -> 7       $-1  *-1  _  -> None
    *1 v  ~1 v  -> [v]                       ,1.5 -> 1.5    %1 k v  -> {k: v}      #t -> True
"""

from typing import Final

from mypy_extensions import i64

from gossamer.resp.requests import request_bytes

DEPTH_MAX: Final = 32
DIGITS_MAX: Final = 18  # a longer number may not fit an i64
WORD_MAX_BYTES: Final = 128 * 1024  # the library sends a larger argument without copying it

# Which replies the library's parser knows, and how it converts them.
RESP2: Final = 0
RESP3_WITHOUT_SETS: Final = 1  # redis-py 5.0 makes a Python set of a set reply
RESP3: Final = 2


def dialect_of(parser_class: type, redis_version: str) -> int | None:
    """The dialect of a pure-Python parser of redis-py or valkey-py. None for any other parser, such as hiredis."""
    library, name = parser_class.__module__.partition(".")[0], parser_class.__name__
    if library not in ("redis", "valkey") or not ("RESP" in name or name == "PythonParser"):
        return None
    if "RESP3" not in name:
        return RESP2
    return RESP3_WITHOUT_SETS if library == "redis" and redis_version.startswith("5.0.") else RESP3


def packed_request(words: tuple[object, ...], encoding: str, errors: str) -> bytes | None:
    """Encode a command, whose name may consist of several words. None if an argument is declined."""
    name = words[0]
    if type(name) is not str:
        return None
    argv = name.encode().split()
    i: i64 = 1
    while i < len(words):
        word = words[i]
        if type(word) is str and len(word) <= WORD_MAX_BYTES:
            argv.append(word.encode(encoding, errors))
        elif type(word) is bytes and len(word) <= WORD_MAX_BYTES:
            argv.append(word)
        elif type(word) is int or type(word) is float:
            argv.append(repr(word).encode())
        else:
            return None
        i += 1
    return request_bytes(argv) if argv else None


def whole_reply(data: bytes, start: i64, dialect: i64, encoding: str, errors: str) -> tuple[object, i64]:
    """The reply at `start` and its end, which is -1 if it is declined. With an empty `encoding`, strings are bytes."""
    try:
        return value_at(data, start, dialect, encoding, errors, 0)
    except ValueError, LookupError, TypeError:  # an invalid number or text, or an aggregate as a map's key
        return None, -1


def value_at(
    data: bytes, start: i64, dialect: i64, encoding: str, errors: str, depth: i64
) -> tuple[object, i64]:
    size: i64 = len(data)
    number: i64 = 0
    byte: i64 = 0
    at: i64 = start + 1
    while at < size:
        byte = data[at]
        if byte < 48 or byte > 57 or at - start > DIGITS_MAX:
            break
        number = number * 10 + byte - 48
        at += 1
    if at + 1 >= size:
        return None, -1
    kind: i64 = data[start]
    if byte != 13 or at == start + 1 or kind == 43 or kind == 44 or data[at + 1] != 10:  # + ,
        return line_at(data, start, dialect, encoding, errors)
    at += 2
    if kind == 36:  # $
        end: i64 = at + number
        if end + 2 > size:
            return None, -1
        if encoding:
            return data[at:end].decode(encoding, errors), end + 2
        return data[at:end], end + 2
    if kind == 58:  # :
        return int(number), at
    is_map = kind == 37 and dialect != RESP2  # %
    if depth == DEPTH_MAX or not (kind == 42 or is_map or (kind == 126 and dialect == RESP3)):  # * ~
        return None, -1
    items: list[object] = []
    left: i64 = number * 2 if is_map else number
    while left > 0:
        item, at = value_at(data, at, dialect, encoding, errors, depth + 1)
        if at < 0:
            return None, -1
        items.append(item)
        left -= 1
    if is_map:
        return {items[i]: items[i + 1] for i in range(0, len(items), 2)}, at
    return items, at


def line_at(data: bytes, start: i64, dialect: i64, encoding: str, errors: str) -> tuple[object, i64]:
    """A reply of one line, other than a length or a short natural number."""
    end: i64 = data.find(b"\r\n", start + 1)
    if end < 0:
        return None, -1
    kind: i64 = data[start]
    line = data[start + 1 : end]
    end += 2
    if kind == 43:  # +
        if encoding:
            return line.decode(encoding, errors), end
        return line, end
    if kind == 58:  # :
        return int(line), end
    if (kind == 36 or kind == 42) and line == b"-1":  # $ *
        return None, end
    if dialect != RESP2:
        if kind == 95:  # _
            return None, end
        if kind == 44:  # ,
            return float(line.decode()), end
        if kind == 35:  # #
            return line == b"t", end
    return None, -1

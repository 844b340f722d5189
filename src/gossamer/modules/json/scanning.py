"""Finds values in canonical JSON text without parsing them.

Canonical text is what parsing.canonical() returns: valid, without white space or duplicate names, and with one spelling
for each string and number. So member names are compared as quoted text, and nothing here validates.
"""

from typing import Final

from mypy_extensions import i64

from gossamer.base.intrinsics import cut, same_bytes

QUOTE: Final = 34
COMMA: Final = 44
BACKSLASH: Final = 92
OPEN_ARRAY: Final = 91
CLOSE_ARRAY: Final = 93
OPEN_OBJECT: Final = 123
CLOSE_OBJECT: Final = 125
# The only bit in which a bracket differs from its brace.
BRACE_BIT: Final = 32

_SHORT_STRING_BYTES: Final = 48  # beyond this a call of find() is faster than a loop


def string_end(text: bytes, start: i64) -> i64:
    """The offset after the string that opens at `start`; the length of the text if it is not closed."""
    size: i64 = len(text)
    at = start + 1
    while at < size:
        stop = at + _SHORT_STRING_BYTES
        if stop > size:
            stop = size
        while at < stop:
            code: i64 = text[at]
            if code == QUOTE:
                return at + 1
            if code == BACKSLASH:
                at += 1
            at += 1
        found: i64 = text.find(QUOTE, at)
        if found < 0:
            break
        before = found
        while text[before - 1] == BACKSLASH:
            before -= 1
        at = found + 1
        if (found - before) & 1 == 0:
            return at
    return size


def container_end(text: bytes, start: i64, stop: i64) -> i64:
    """The offset after the array or object at `start`, or -1 if it does not end by `stop`."""
    depth: i64 = 0
    at = start
    while at < stop:
        code: i64 = text[at]
        if code == QUOTE:
            at = string_end(text, at)
            continue
        at += 1
        if code | BRACE_BIT == OPEN_OBJECT:
            depth += 1
        elif code | BRACE_BIT == CLOSE_OBJECT:
            depth -= 1
            if depth == 0:
                return at
    return -1


def value_end(text: bytes, start: i64) -> i64:
    """The offset after a value that lies inside a container."""
    code: i64 = text[start]
    if code == QUOTE:
        return string_end(text, start)
    if code | BRACE_BIT == OPEN_OBJECT:
        return container_end(text, start, len(text))
    at = start
    while code != COMMA and code | BRACE_BIT != CLOSE_OBJECT:
        at += 1
        code = text[at]
    return at


def member_start(text: bytes, name: bytes) -> i64:
    """The offset of the value of an object's member, or -1."""
    length: i64 = len(name)
    last: i64 = len(text) - 1
    at: i64 = 1
    while at < last:
        end = string_end(text, at)
        if end - at == length and same_bytes(text, at, name, 0, length):
            return end + 1
        at = value_end(text, end + 1) + 1
    return -1


def element_start(text: bytes, index: i64) -> i64:
    """The offset of an array's element, or -1."""
    last: i64 = len(text) - 1
    at: i64 = 1
    while at < last:
        if index == 0:
            return at
        index -= 1
        at = value_end(text, at) + 1
    return -1


def value_at(text: bytes, start: i64) -> bytes | None:
    return cut(text, start, value_end(text, start)) if start >= 0 else None


def count_children(text: bytes) -> i64:
    last: i64 = len(text) - 1
    at: i64 = 1
    count: i64 = 0
    while at < last:
        at = value_end(text, at) + 1
        count += 1
    return count >> 1 if text[0] == OPEN_OBJECT else count

"""Turns JSON from clients and files into canonical text, and scalars in canonical text into Python values.

Canonical text has no white space or duplicate names, and one spelling for each string and number. The library msgspec
validates and rewrites. A preliminary scan enforces the depth limit and finds out whether removing the white space is
enough; that case builds no Python objects.
"""

from typing import Final

from mypy_extensions import i64

from gossamer.base.intrinsics import cut, find_byte, load, store
from gossamer.base.numbers import parse_int64
from gossamer.modules.json.library import dumps, loads, minify, rewrite, syntax_error
from gossamer.modules.json.scanning import (
    BACKSLASH,
    BRACE_BIT,
    CLOSE_OBJECT,
    OPEN_OBJECT,
    QUOTE,
    string_end,
)

MAX_DEPTH: Final = 127

# The processing that makes a text canonical. Each level includes the lower ones.
_MINIFY: Final = 0
_REWRITE: Final = 1
_ROUND_INTEGERS: Final = 3  # -0, and integers that may exceed 64 bits

_NAME_STACK_BYTES: Final = 2048
_EXACT_DIGITS: Final = 15  # a decimal with this many digits is the shortest form of its double


def canonical(text: bytes, depth: i64 = 0) -> bytes:
    """The canonical form of a value that will lie inside `depth` containers. Raises CommandError."""
    if parse_int64(text)[0]:
        return text
    need = scan_for_rewrites(text, depth)
    if find_byte(text, BACKSLASH) >= 0 and (text.find(b"\\u") >= 0 or text.find(b"\\/") >= 0):
        need |= _REWRITE
    result = minify(text) if need == _MINIFY else rewrite(text, need == _ROUND_INTEGERS)
    # msgspec's result keeps the spare room of its buffer, which used_memory would not count.
    return memoryview(result).tobytes() if len(result) > 64 else result


def scan_for_rewrites(text: bytes, depth: i64) -> i64:
    """Scan possibly invalid text for the processing that makes it canonical: _MINIFY, _REWRITE or _ROUND_INTEGERS.

    Raises CommandError if it is nested too deeply.
    """
    size: i64 = len(text)
    # Fingerprints of the names in the open containers, with a zero where each container begins.
    names = bytearray(_NAME_STACK_BYTES)
    top: i64 = 4
    need: i64 = _MINIFY
    start: i64 = 0
    end: i64 = 0
    at: i64 = 0
    while at < size:
        code: i64 = text[at]
        if code == QUOTE:
            start = at
            end = string_end(text, at)
            at = end
            continue
        if 48 <= code <= 57:
            at, number_need = _scan_number(text, at)
            need |= number_need
            continue
        at += 1
        if code == 58 and need == _MINIFY:
            need = _push(names, top, _fingerprint(text, start, end))
            top += 4
        elif code | BRACE_BIT == OPEN_OBJECT:
            depth += 1
            if depth > MAX_DEPTH:
                raise syntax_error("recursion limit exceeded", text, at)
            if need == _MINIFY:
                need = _push(names, top, 0)
                top += 4
        elif code | BRACE_BIT == CLOSE_OBJECT:
            depth -= 1
            while need == _MINIFY and top > 4:
                top -= 4
                if load(names, top, 4) == 0:
                    break
    return need


def _fingerprint(text: bytes, start: i64, end: i64) -> i64:
    mark: i64 = 0
    while start + 2 <= end:
        mark = (mark * 65599 + load(text, start, 2)) & 0x3FFFFFFF
        start += 2
    return mark + 1


def _push(names: bytearray, top: i64, mark: i64) -> i64:
    """Push a name's fingerprint. Returns _REWRITE if it may be a duplicate or the stack is full, else _MINIFY."""
    if top >= _NAME_STACK_BYTES:
        return _REWRITE
    store(names, top, 4, mark)
    other = mark
    while other != 0:
        top -= 4
        other = load(names, top, 4)
        if other == mark:
            return _REWRITE
    return _MINIFY


def _scan_number(text: bytes, start: i64) -> tuple[i64, i64]:
    """The end of the number whose first digit is at `start`, and the processing that it needs."""
    size: i64 = len(text)
    point: i64 = -1
    exponent = False
    at = start
    while at < size:
        code: i64 = text[at]
        if code < 48 or code > 57:
            if code == 46:
                point = at
                while at + 8 <= size and load(text, at + 1, 7) & 0xF0F0F0F0F0F0F0 == 0x30303030303030:
                    at += 7  # these seven bytes are digits, unless the text is invalid anyway
            elif code == 101 or code == 69:
                exponent = True
            elif code != 45 and code != 43:
                break
        at += 1
    need: i64 = _MINIFY
    if exponent:
        need = _REWRITE
    elif point < 0:
        negative = start > 0 and text[start - 1] == 45
        if at - start > 18 or (negative and text[start] == 48):
            need = _ROUND_INTEGERS
    else:
        padded = text[at - 1] == 48 and at - point > 2
        tiny = at - point > 5 and load(text, point + 1, 4) == 0x30303030
        if padded or tiny or at - start > _EXACT_DIGITS + 1:
            need = _REWRITE
    return at, need


def unquoted(text: bytes) -> bytes:
    """The content of a canonical string, in UTF-8."""
    if find_byte(text, BACKSLASH) < 0:
        return cut(text, 1, len(text) - 1)
    content: str = loads(text)
    return content.encode()


def quoted(content: bytes) -> bytes:
    """The canonical string with this content, which is valid UTF-8."""
    return dumps(content.decode())

"""Every use of the JSON library msgspec, with its errors translated to Redis's messages."""

import re
from collections.abc import Callable
from typing import Any, Final

import msgspec

from gossamer.base.errors import CommandError

NOT_UTF8: Final = b"Couldn't parse as UTF-8 string"

loads: Final[Callable[[bytes], Any]] = msgspec.json.Decoder().decode
dumps: Final[Callable[[object], bytes]] = msgspec.json.Encoder().encode
_format: Final[Callable[..., bytes]] = msgspec.json.format

_STRING: Final = rb'"(?:[^"\\]++|\\.)*+"'
_STRING_OR_NUMBER: Final = re.compile(_STRING + rb"|-?[0-9][0-9.eE+-]*+")
_OUTSIDE_STRINGS: Final = re.compile(rb'(?s)(?:[^"]++|' + _STRING + rb")*+")
# msgspec's reason -> ours, and what to add to the offset that msgspec reports to get just past the offending byte.
_REASONS: Final = {
    "trailing comma in array": ("trailing comma", 1),
    "trailing comma in object": ("trailing comma", 1),
    "expected ',' or ']'": ("expected `,` or `]`", 1),
    "expected ',' or '}'": ("expected `,` or `}`", 1),
    "expected ':'": ("expected `:`", 1),
    "object keys must be strings": ("key must be a string", 1),
    "invalid escape character in string": ("invalid escape", 0),
    "invalid character in unicode escape": ("invalid escape", 0),
    "invalid utf-16 surrogate pair": ("lone leading surrogate in hex escape", 0),
    "invalid number": ("invalid number", 1),
    "invalid character": ("expected value", 1),
}


def minify(text: bytes) -> bytes:
    """Validate, and remove white space."""
    try:
        if not text.isascii():
            text.decode()
        return _format(text, indent=-1)
    except msgspec.DecodeError, UnicodeError:
        return rewrite(text, False)


def rewrite(text: bytes, round_integers: bool) -> bytes:
    """Parse and serialize. With `round_integers`, integers that do not fit in 64 bits become doubles."""
    try:
        value = loads(text)
        return dumps(loads(_STRING_OR_NUMBER.sub(_rounded, text)) if round_integers else value)
    except (msgspec.DecodeError, UnicodeError) as error:
        message = str(error)
    raise _explain(message, text)


def _rounded(token: re.Match[bytes]) -> bytes:
    text = token[0]
    wide = text.lstrip(b"-").isdigit() and (len(text) > 20 or not -(2**63) <= int(text) < 2**64)
    return text + b".0" if wide or text == b"-0" else text


def first_value(text: bytes) -> bytes:
    """The text without any characters that follow a complete value."""
    try:
        _format(text, indent=-1)
    except (msgspec.DecodeError, RecursionError) as error:
        if found := re.search(r"trailing characters \(byte (\d+)", str(error)):
            return text[: int(found[1]) - 1]
    return text


def check_utf8(text: bytes) -> None:
    try:
        text.decode()
    except UnicodeError:
        raise CommandError(NOT_UTF8) from None


def syntax_error(reason: str, text: bytes, end: int) -> CommandError:
    line = text.count(b"\n", 0, end) + 1
    column = end - text.rfind(b"\n", 0, end) - 1
    return CommandError(f"{reason} at line {line} column {column}".encode())


def _explain(message: str, text: bytes) -> CommandError:
    check_utf8(text)
    if "out of range" in message:
        numbers = (token for token in _STRING_OR_NUMBER.finditer(text) if _overflows(token[0]))
        return syntax_error("number out of range", text, next((token.end() for token in numbers), len(text)))
    if "truncated" in message and (lone := re.search(rb"(?i)\\ud[89ab]..[^\\].{0,5}$", text)):
        return syntax_error("unexpected end of hex escape", text, lone.start() + 7)
    found = re.search(r": (.*) \(byte (\d+)\)", message)
    offset = int(found[2]) if found else len(text)
    reason, distance = _REASONS.get(found[1], (found[1], 0)) if found else ("expected value", 1)
    in_string = not _OUTSIDE_STRINGS.fullmatch(text, 0, offset)
    if reason == "expected value":
        if in_string:
            reason = r"control character (\u0000-\u001F) found while parsing a string"
        elif text[offset - 1 : offset] == b"-":
            reason = "invalid number"
        elif (end := _misspelled_word(text, offset)) > 0:
            return syntax_error("expected ident", text, end)
    if offset + distance > len(text):
        return syntax_error(
            "EOF while parsing " + ("a string" if in_string else _unfinished(text)), text, offset
        )
    return syntax_error(reason, text, offset + distance)


def _overflows(token: bytes) -> bool:
    try:
        return abs(float(token)) == float("inf")
    except ValueError:
        return False


def _misspelled_word(text: bytes, offset: int) -> int:
    """The end of the first wrong letter of a true, false or null just before the offset, or 0."""
    for start in range(max(offset - 5, 0), offset):
        for word in (b"true", b"false", b"null"):
            if text[start] == word[0] and _OUTSIDE_STRINGS.fullmatch(text, 0, start):
                for index, code in enumerate(text[start : start + len(word)]):
                    if code != word[index]:
                        return start + index + 1
    return 0


def _unfinished(text: bytes) -> str:
    """What is unfinished in a truncated text: a list if a closing bracket could follow, else an object or a value."""
    if (
        text.rstrip().endswith((b"[", b"{", b"]", b"}", b'"', b"true", b"false", b"null"))
        or text.rstrip()[-1:].isdigit()
    ):
        try:
            _format(text + b"]", indent=-1)
        except msgspec.DecodeError as error:
            return "a list" if "truncated" in str(error) else "an object"
        return "a list"
    return "a value"

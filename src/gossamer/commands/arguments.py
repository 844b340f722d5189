"""Reads numbers from the arguments of commands; an argument that is not a number raises Redis's error reply."""

from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.numbers import I64_MAX, NotANumber, parse_double, to_int64
from gossamer.commands.session import Session
from gossamer.resp.errors import NOT_INTEGER

BELOW_NEGATABLE: Final = (
    b"ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807"
)


def integer_argument(argument: bytes) -> i64:
    """A signed 64-bit integer; raises CommandError."""
    try:
        return to_int64(argument)
    except NotANumber:
        raise CommandError(NOT_INTEGER) from None


def integer_argument_or(argument: bytes, message: bytes) -> i64:
    """A signed 64-bit integer; raises CommandError(message)."""
    try:
        return to_int64(argument)
    except NotANumber:
        raise CommandError(message) from None


def bounded_argument(argument: bytes, low: int, high: int, message: bytes) -> int:
    """An integer from `low` to `high`; raises CommandError(message)."""
    value = int(integer_argument_or(argument, message))
    if not low <= value <= high:
        raise CommandError(message)
    return value


def int32_argument(argument: bytes) -> i64:
    """A signed 32-bit integer; raises CommandError."""
    value = integer_argument(argument)
    if not -(1 << 31) <= value < 1 << 31:
        raise CommandError(b"ERR value is out of range, value must between -2147483648 and 2147483647")
    return value


def negatable_argument(argument: bytes) -> i64:
    """A 64-bit integer that can be negated without overflow; raises CommandError."""
    value = integer_argument(argument)
    if value < -I64_MAX:
        raise CommandError(BELOW_NEGATABLE)
    return value


def refuses_notation(session: Session, text: bytes) -> bool:
    """Whether the emulated release rejects this double because it is hexadecimal or begins with whitespace."""
    if not session.limits.compat.decimal_doubles_only or session.state.is_replaying():
        return False
    size: i64 = len(text)
    after_sign: i64 = 1 if size > 0 and (text[0] == 43 or text[0] == 45) else 0
    is_hexadecimal: bool = size > after_sign + 1 and text[after_sign + 1] | 32 == 120
    return is_hexadecimal or (size > 0 and 0 < text[0] <= 32)


def double_argument(session: Session, argument: bytes, message: bytes) -> float:
    """A double; raises CommandError(message)."""
    if refuses_notation(session, argument):
        raise CommandError(message)
    try:
        return parse_double(argument)
    except NotANumber:
        raise CommandError(message) from None

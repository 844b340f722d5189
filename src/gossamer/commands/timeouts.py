"""The timeout argument of commands that wait, or that make clients wait."""

import math
from typing import Final

from mypy_extensions import i64

from gossamer.base.compat import Compat
from gossamer.base.errors import CommandError
from gossamer.base.numbers import I64_MAX, NotANumber, is_int64, parse_double, parse_int64, to_int64
from gossamer.resp.errors import TIMEOUT_NEGATIVE, TIMEOUT_NOT_FLOAT, TIMEOUT_NOT_INTEGER

_TIMEOUT_TOO_LARGE: Final = b"ERR timeout is out of range"
_EXACT_SECONDS: Final = 1_000_000_000


def parse_timeout_ms(argument: bytes, compat: Compat, now_ms: i64) -> i64:
    """Parse fractional seconds into ms, rounded up; 0 waits forever. Raises CommandError.

    Redis 7.0 reports a timeout beyond 64 bits as negative; later versions report it as out of range.
    """
    is_integer, whole = parse_int64(argument)
    if is_integer and 0 <= whole < _EXACT_SECONDS:
        return whole * 1000
    try:
        seconds = parse_double(argument)
    except NotANumber:
        raise CommandError(TIMEOUT_NOT_FLOAT) from None
    timeout_ms = seconds * 1000.0
    too_large = timeout_ms >= 9.223372036854775807e18
    if too_large and compat.since_72:
        raise CommandError(_TIMEOUT_TOO_LARGE)
    if too_large or timeout_ms <= -1.0:
        raise CommandError(TIMEOUT_NEGATIVE)
    rounded: i64 = i64(math.ceil(timeout_ms))
    if rounded > I64_MAX - now_ms:
        raise CommandError(_TIMEOUT_TOO_LARGE if compat.since_72 else TIMEOUT_NEGATIVE)
    return rounded


def parse_integer_timeout_ms(argument: bytes, compat: Compat, now_ms: i64) -> i64:
    """Parse whole milliseconds; raises CommandError. For Redis 7.0 a time too large for 64 bits is clamped."""
    if not is_int64(argument):
        raise CommandError(TIMEOUT_NOT_INTEGER)
    timeout_ms: i64 = to_int64(argument)
    if timeout_ms < 0:
        raise CommandError(TIMEOUT_NEGATIVE)
    if timeout_ms > I64_MAX - now_ms:
        if compat.since_72:
            raise CommandError(_TIMEOUT_TOO_LARGE)
        return I64_MAX - now_ms
    return timeout_ms

"""INCREX (Redis 8.8): a counter with bounds and an expiry time, for rate limits. It is propagated as SET."""

from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.numbers import (
    INT64_MAX,
    INT64_MIN,
    NotANumber,
    NotFinite,
    format_int,
    format_long_double,
    is_infinite_long_double,
    parse_long_double,
    sum_long_double,
)
from gossamer.commands.arguments import integer_argument, integer_argument_or
from gossamer.commands.session import Session
from gossamer.commands.strings import parse_expire_at
from gossamer.commands.table import Command, KeySpec
from gossamer.datatypes.value import KIND_STRING, KIND_STRING_EMBSTR
from gossamer.keyspace.database import KEEP_EXPIRE, NO_EXPIRE
from gossamer.keyspace.events import NOTIFY_GENERIC, NOTIFY_STRING
from gossamer.resp.errors import NOT_FLOAT, SYNTAX

Options = dict[bytes, bytes]  # by upper-case name; a flag has an empty value

_UNITS: Final = [b"EX", b"PX", b"EXAT", b"PXAT"]
_FLAGS: Final = [b"SATURATE", b"PERSIST", b"ENX"]
_WITH_VALUE: Final = [b"BYINT", b"BYFLOAT", b"LBOUND", b"UBOUND", *_UNITS]
_EXCLUSIVE: Final = [[b"BYINT", b"BYFLOAT"], [b"PERSIST", b"ENX"], [b"PERSIST", *_UNITS]]
_LARGEST_FLOAT: Final = b"0xffffffffffffffffp16320"
_CROSSED_BOUNDS: Final = b"ERR LBOUND can't be greater than UBOUND"


def parse_options(argv: list[bytes]) -> Options:
    options: Options = {}
    index = 2
    while index < len(argv):
        word = argv[index].upper()
        if word in options or any(
            word in group and other in group for group in _EXCLUSIVE for other in options
        ):
            raise CommandError(SYNTAX)
        if word in _FLAGS:
            options[word] = b""
        elif word in _WITH_VALUE and index + 1 < len(argv):
            index += 1
            options[word] = argv[index]
        else:
            raise CommandError(SYNTAX)
        if word == b"BYINT":
            integer_argument_or(argv[index], b"ERR Increment is not an integer or out of range")
        elif word == b"BYFLOAT":
            float_argument(argv[index], b"ERR Increment is not a valid float")
            if is_infinite_long_double(argv[index]):
                raise CommandError(b"ERR BYFLOAT increment cannot be Infinity")
        index += 1
    return options


def float_argument(text: bytes, message: bytes) -> tuple[int, int]:
    try:
        return parse_long_double(text)
    except NotANumber:
        raise CommandError(message) from None


def integer_bound(options: Options, name: bytes, default: int) -> int:
    if name not in options:
        return default
    return int(integer_argument_or(options[name], b"ERR " + name + b" is not an integer or out of range"))


def expiry_of(session: Session, options: Options) -> i64:
    """The expiry time that the options ask for: Unix ms, NO_EXPIRE or KEEP_EXPIRE."""
    for unit in _UNITS:
        if unit in options:
            return parse_expire_at(options[unit], unit, session.state.now_ms, b"increx")
    if b"ENX" in options:
        raise CommandError(b"ERR ENX flag requires an expiration")
    return NO_EXPIRE if b"PERSIST" in options else KEEP_EXPIRE


def add_integer(session: Session, key: bytes, options: Options) -> None:
    low = integer_bound(options, b"LBOUND", INT64_MIN)
    high = integer_bound(options, b"UBOUND", INT64_MAX)
    if low > high:
        raise CommandError(_CROSSED_BOUNDS)
    expire_ms: i64 = expiry_of(session, options)
    text = session.db.get_string_write(key)
    old: int = 0 if text is None else int(integer_argument(text))
    total: int = old + int(options.get(b"BYINT", b"1"))
    new: int = min(max(total, low), high)
    if new != total and b"SATURATE" not in options:
        new = old
    elif not INT64_MIN <= new - old <= INT64_MAX:
        raise CommandError(b"ERR applied increment would overflow")
    else:
        store(session, key, format_int(new), options, expire_ms)
    session.reply.array(2)
    session.reply.integer(new)
    session.reply.integer(new - old)


def minus(left: tuple[int, int], right: tuple[int, int]) -> tuple[int, int]:
    return sum_long_double(left, (-right[0], right[1]))


def add_float(session: Session, key: bytes, options: Options) -> None:
    low = float_argument(options.get(b"LBOUND", b"-" + _LARGEST_FLOAT), b"ERR LBOUND is not a valid float")
    high = float_argument(options.get(b"UBOUND", _LARGEST_FLOAT), b"ERR UBOUND is not a valid float")
    if minus(low, high)[0] > 0:
        raise CommandError(_CROSSED_BOUNDS)
    expire_ms: i64 = expiry_of(session, options)
    text = session.db.get_string_write(key)
    old = float_argument(b"0" if text is None else text, NOT_FLOAT)
    if text is not None and is_infinite_long_double(text):
        raise CommandError(b"ERR value cannot be Infinity")
    new = sum_long_double(old, parse_long_double(options[b"BYFLOAT"]))
    is_below, is_above = minus(new, low)[0] < 0, minus(new, high)[0] > 0
    rejected = (is_below or is_above) and b"SATURATE" not in options
    new = old if rejected else low if is_below else high if is_above else new
    try:
        results = [format_long_double(new), format_long_double(minus(new, old))]
    except NotFinite:
        raise CommandError(b"ERR applied increment would be Infinity") from None
    if not rejected:
        store(session, key, results[0], options, expire_ms)
    session.reply.array(2)
    for result in results:
        session.reply.double_text(result)


def store(session: Session, key: bytes, text: bytes, options: Options, expire_ms: i64) -> None:
    db = session.db
    exists = db.exists(key)
    had_expiry = exists and db.found_expire(key) != 0
    if had_expiry and b"ENX" in options:
        expire_ms = KEEP_EXPIRE
    if expire_ms > 0 and session.is_past(expire_ms):
        session.expire_now(key)
        return
    is_float = b"BYFLOAT" in options
    kind: i64 = KIND_STRING_EMBSTR if is_float else KIND_STRING
    if exists:
        db.replace_found_string(key, kind, text, expire_ms)
    else:
        db.insert_string(key, kind, text, expire_ms if expire_ms > 0 else NO_EXPIRE)
    session.changed(key, NOTIFY_STRING, b"incrbyfloat" if is_float else b"incrby")
    effect = [b"SET", key, text]
    if expire_ms > 0:
        session.notify(NOTIFY_GENERIC, b"expire", key)
        effect += [b"PXAT", format_int(expire_ms)]
    elif expire_ms == KEEP_EXPIRE:
        effect.append(b"KEEPTTL")
    elif had_expiry:
        session.notify(NOTIFY_GENERIC, b"persist", key)
    session.propagate(effect)


def increx(session: Session, argv: list[bytes]) -> None:
    """INCREX key [BYINT n | BYFLOAT x] [SATURATE] [LBOUND low] [UBOUND high] [EX s ... | PERSIST] [ENX]"""
    options = parse_options(argv)
    if b"BYFLOAT" in options:
        add_float(session, argv[1], options)
    else:
        add_integer(session, argv[1], options)


_KEYS: Final = (KeySpec("RW access update", index=1),)

COMMANDS: Final = (Command(b"increx", increx, -2, "write denyoom fast", "string", _KEYS, newer=True),)

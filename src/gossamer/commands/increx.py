"""INCREX (Redis 8.8): a counter with bounds and an expiry time, for rate limits. It is propagated as SET."""

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CommandError
from gossamer.base.numbers import (
    I64_MAX,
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
from gossamer.keyspace.database import INTEGER_PREFIX_BYTES, KEEP_EXPIRE, NO_EXPIRE
from gossamer.keyspace.events import NOTIFY_GENERIC, NOTIFY_STRING
from gossamer.resp.errors import NOT_FLOAT, SYNTAX

_LARGEST_FLOAT: Final = b"0xffffffffffffffffp16320"
_CROSSED_BOUNDS: Final = b"ERR LBOUND can't be greater than UBOUND"


@final
@mypyc_attr(acyclic=True)
class Options:
    def __init__(self) -> None:
        self.has_increment: bool = False
        self.increment: i64 = 1
        self.float_increment: bytes | None = None
        self.low: bytes | None = None
        self.high: bytes | None = None
        self.unit: bytes = b""  # EX, PX, EXAT or PXAT
        self.time: bytes = b""
        self.saturates: bool = False
        self.persists: bool = False
        self.keeps_expiry: bool = False  # ENX

    def set_value(self, word: bytes, value: bytes) -> None:
        is_unit: bool = word == b"EX" or word == b"PX" or word == b"EXAT" or word == b"PXAT"
        if is_unit and not self.unit and not self.persists:
            self.unit = word
            self.time = value
        elif word == b"BYINT" and not self.has_increment:
            self.has_increment = True
            self.increment = integer_argument_or(value, b"ERR Increment is not an integer or out of range")
        elif word == b"BYFLOAT" and not self.has_increment:
            self.has_increment = True
            self.float_increment = value
            float_argument(value, b"ERR Increment is not a valid float")
            if is_infinite_long_double(value):
                raise CommandError(b"ERR BYFLOAT increment cannot be Infinity")
        elif word == b"LBOUND" and self.low is None:
            self.low = value
        elif word == b"UBOUND" and self.high is None:
            self.high = value
        else:
            raise CommandError(SYNTAX)


def parse_options(argv: list[bytes]) -> Options:
    options = Options()
    index: i64 = 2
    while index < len(argv):
        word = argv[index].upper()
        if word == b"SATURATE" and not options.saturates:
            options.saturates = True
        elif word == b"PERSIST" and not (options.persists or options.keeps_expiry or len(options.unit) > 0):
            options.persists = True
        elif word == b"ENX" and not (options.persists or options.keeps_expiry):
            options.keeps_expiry = True
        elif index + 1 < len(argv):
            index += 1
            options.set_value(word, argv[index])
        else:
            raise CommandError(SYNTAX)
        index += 1
    return options


def float_argument(text: bytes, message: bytes) -> tuple[int, int]:
    try:
        return parse_long_double(text)
    except NotANumber:
        raise CommandError(message) from None


def expiry_of(session: Session, options: Options) -> i64:
    """The expiry time that the options ask for: Unix ms, NO_EXPIRE or KEEP_EXPIRE."""
    if options.unit:
        return parse_expire_at(options.time, options.unit, session.state.now_ms, b"increx")
    if options.keeps_expiry:
        raise CommandError(b"ERR ENX flag requires an expiration")
    return NO_EXPIRE if options.persists else KEEP_EXPIRE


def add_integer(session: Session, key: bytes, options: Options) -> None:
    low: i64 = -I64_MAX - 1
    high: i64 = I64_MAX
    if options.low is not None:
        low = integer_argument_or(options.low, b"ERR LBOUND is not an integer or out of range")
    if options.high is not None:
        high = integer_argument_or(options.high, b"ERR UBOUND is not an integer or out of range")
    if low > high:
        raise CommandError(_CROSSED_BOUNDS)
    expire_ms: i64 = expiry_of(session, options)
    text = session.db.get_prefix_write(key, INTEGER_PREFIX_BYTES)
    old: i64 = i64(0) if text is None else integer_argument(text)
    step: i64 = options.increment
    overflows: bool = old > I64_MAX - step if step > 0 else old < -I64_MAX - 1 - step
    new: i64 = old
    if not overflows and low <= old + step <= high:
        new = old + step
        store(session, key, format_int(new), options, expire_ms)
    elif options.saturates:
        new = high if (step > 0 if overflows else old + step > high) else low
        if not INT64_MIN <= int(new) - int(old) <= INT64_MAX:
            raise CommandError(b"ERR applied increment would overflow")
        store(session, key, format_int(new), options, expire_ms)
    session.reply.array(2)
    session.reply.integer(new)
    session.reply.integer(new - old)


def minus(left: tuple[int, int], right: tuple[int, int]) -> tuple[int, int]:
    return sum_long_double(left, (-right[0], right[1]))


def add_float(session: Session, key: bytes, increment: bytes, options: Options) -> None:
    low_text = b"-" + _LARGEST_FLOAT if options.low is None else options.low
    high_text = _LARGEST_FLOAT if options.high is None else options.high
    low = float_argument(low_text, b"ERR LBOUND is not a valid float")
    high = float_argument(high_text, b"ERR UBOUND is not a valid float")
    if minus(low, high)[0] > 0:
        raise CommandError(_CROSSED_BOUNDS)
    expire_ms: i64 = expiry_of(session, options)
    text = session.db.get_string_write(key)
    old = float_argument(b"0" if text is None else text, NOT_FLOAT)
    if text is not None and is_infinite_long_double(text):
        raise CommandError(b"ERR value cannot be Infinity")
    new = sum_long_double(old, parse_long_double(increment))
    is_below, is_above = minus(new, low)[0] < 0, minus(new, high)[0] > 0
    rejected = (is_below or is_above) and not options.saturates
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
    if had_expiry and options.keeps_expiry:
        expire_ms = KEEP_EXPIRE
    if expire_ms > 0 and session.is_past(expire_ms):
        session.expire_now(key)
        return
    is_float = options.float_increment is not None
    kind: i64 = KIND_STRING_EMBSTR if is_float else KIND_STRING
    if exists:
        db.replace_found_string(key, kind, text, expire_ms)
    else:
        db.insert_string(key, kind, text, expire_ms if expire_ms > 0 else i64(NO_EXPIRE))
    session.changed(key, NOTIFY_STRING, b"incrbyfloat" if is_float else b"incrby")
    effect = [b"SET", key, text]
    if expire_ms > 0:
        session.notify(NOTIFY_GENERIC, b"expire", key)
        if session.listener.wants_effects():
            effect += [b"PXAT", format_int(expire_ms)]
    elif expire_ms == KEEP_EXPIRE:
        effect.append(b"KEEPTTL")
    elif had_expiry:
        session.notify(NOTIFY_GENERIC, b"persist", key)
    session.propagate(effect)


def increx(session: Session, argv: list[bytes]) -> None:
    """INCREX key [BYINT n | BYFLOAT x] [SATURATE] [LBOUND low] [UBOUND high] [EX s ... | PERSIST] [ENX]"""
    options = parse_options(argv)
    if options.float_increment is not None:
        add_float(session, argv[1], options.float_increment, options)
    else:
        add_integer(session, argv[1], options)


_KEYS: Final = (KeySpec("RW access update", index=1),)

COMMANDS: Final = (Command(b"increx", increx, -2, "write denyoom fast", "string", _KEYS, newer=True),)

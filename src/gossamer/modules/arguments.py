"""Checks of arguments that the probabilistic types and time series share."""

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.numbers import NotANumber, parse_double, parse_int64
from gossamer.commands.session import Session
from gossamer.resp.errors import quoted, wrong_arity


def arity_error(argv: list[bytes]) -> CommandError:
    return CommandError(wrong_arity(argv[0].lower()))


def word_at(argv: list[bytes], index: int) -> bytes:
    """An argument; empty if it is missing, which no parser accepts."""
    return argv[index] if index < len(argv) else b""


def at_least(word: bytes, least: i64, unreadable: bytes, too_small: bytes = b"") -> i64:
    found, value = parse_int64(word)
    if not found:
        raise CommandError(unreadable)
    if value < least:
        raise CommandError(too_small or unreadable)
    return value


def number(word: bytes, unreadable: bytes) -> float:
    try:
        return parse_double(word)
    except NotANumber:
        raise CommandError(unreadable) from None


def finite_number(word: bytes, unreadable: bytes, infinite: bytes = b"") -> float:
    value = number(word, unreadable)
    if value - value != 0.0:
        raise CommandError(infinite or unreadable)
    return value


def refuse_option(session: Session, word: bytes) -> None:
    """Refuse an unknown option, except from a primary or an AOF: Redis ignores such options and propagates them."""
    if not session.state.is_replaying():
        raise CommandError(b"ERR unknown option '%b'" % quoted(word))

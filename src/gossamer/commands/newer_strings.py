"""MSETEX (Redis 8.4, Valkey 9.1).

Releases without it propagate older commands that have the same effect.
"""

from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.numbers import format_int, parse_int64
from gossamer.commands.session import Session
from gossamer.commands.strings import (
    StringOptions,
    overwrite,
    parse_expire_at,
    parse_string_options,
)
from gossamer.commands.table import Command, KeySpec
from gossamer.keyspace.database import KEEP_EXPIRE, NO_EXPIRE
from gossamer.keyspace.events import NOTIFY_GENERIC, NOTIFY_STRING
from gossamer.resp.errors import SYNTAX

_BAD_NUMKEYS: Final = b"ERR invalid numkeys value"
_NOT_SET: Final = 0
_SET: Final = 1


def msetex(session: Session, argv: list[bytes]) -> None:
    """MSETEX numkeys key value [key value ...] [NX | XX] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]"""
    size: i64 = len(argv)
    valkey_wording: bool = session.limits.compat.valkey_wording
    is_integer, count = parse_int64(argv[1])
    if not is_integer or not 1 <= count <= 0x7FFFFFFF:
        raise CommandError(_BAD_NUMKEYS + (b" or out of range" if valkey_wording else b""))
    if count > (size - 2) // 2:
        raise CommandError(SYNTAX if valkey_wording else b"ERR wrong number of key-value pairs")
    end: i64 = 2 + 2 * count
    options = parse_string_options(session, argv, end, True)
    if options.get or options.is_comparison():
        raise CommandError(SYNTAX)
    expire_ms: i64 = NO_EXPIRE
    if options.unit:
        expire_ms = parse_expire_at(options.time, options.unit, session.state.now_ms, b"msetex")
    if (options.nx or options.xx) and not all_are(session, argv, end, options.xx):
        session.reply.integer(_NOT_SET)
        return
    set_all(session, argv, end, options, expire_ms)
    session.reply.integer(_SET)


def all_are(session: Session, argv: list[bytes], end: i64, there: bool) -> bool:
    """Whether all keys exist (`there` is True), or none does (False)."""
    for index in range(2, end, 2):
        if session.db.find_write(argv[index]) != there:
            return False
    return True


def set_all(session: Session, argv: list[bytes], end: i64, options: StringOptions, expire_ms: i64) -> None:
    for index in range(2, end, 2):
        key = argv[index]
        if options.unit:
            set_expiring(session, key, argv[index + 1], expire_ms)
        else:
            overwrite(session, key, argv[index + 1], KEEP_EXPIRE if options.keepttl else NO_EXPIRE)
    suffix = [b"PXAT", format_int(expire_ms)] if options.unit else [b"KEEPTTL"] if options.keepttl else []
    if session.limits.compat.propagates_msetex:
        session.propagate(argv if options.unit == b"PXAT" else argv[:end] + suffix)
    elif not suffix:
        session.propagate([b"MSET", *argv[2:end]])
    else:
        for index in range(2, end, 2):
            session.propagate([b"SET", argv[index], argv[index + 1], *suffix])


def set_expiring(session: Session, key: bytes, value: bytes, expire_ms: i64) -> None:
    """Unlike SET, MSETEX stores a key whose time has passed; it expires like any other."""
    session.replacing(key, b"string")
    session.db.set_string(key, value, expire_ms, False)
    expire_first: bool = session.limits.compat.msetex_expire_event_first
    if expire_first:
        session.notify(NOTIFY_GENERIC, b"expire", key)
    session.changed(key, NOTIFY_STRING, b"set")
    if not expire_first:
        session.notify(NOTIFY_GENERIC, b"expire", key)


COMMANDS: Final = (
    Command(
        b"msetex",
        msetex,
        -4,
        "write denyoom",
        "string",
        (KeySpec("OW update", index=1, count_at=0, first=1, step=2),),
        (b"request_policy:multi_shard", b"response_policy:all_succeeded"),
        newer=True,
    ),
)

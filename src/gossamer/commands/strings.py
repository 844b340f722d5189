"""Commands on strings, except LCS (lcs.py).

GET, SET, INCR, MSET and MGET are the most used of all commands: their path is direct and allocates no object
that is not part of the reply or the keyspace.
"""

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CommandError
from gossamer.base.intrinsics import upper
from gossamer.base.numbers import (
    I64_MAX,
    INT64_MAX,
    INT64_MIN,
    LONG_DOUBLE_TEXT_BYTES,
    NotANumber,
    NotFinite,
    add_long_double,
    format_int,
    format_int_with,
    parse_int64,
)
from gossamer.commands.arguments import integer_argument
from gossamer.commands.key_positions import set_keys
from gossamer.commands.lcs import lcs
from gossamer.commands.session import Session
from gossamer.commands.table import Command, KeySpec
from gossamer.datatypes.value import KIND_STRING, KIND_STRING_EMBSTR
from gossamer.keyspace.database import KEEP_EXPIRE, NO_EXPIRE
from gossamer.keyspace.events import NOTIFY_GENERIC, NOTIFY_STRING
from gossamer.resp.errors import (
    NAN_OR_INFINITY,
    NOT_FLOAT,
    NOT_INTEGER,
    OVERFLOW,
    STRING_TOO_LONG,
    SYNTAX,
    invalid_expire,
    wrong_arity,
)

NEAR_ZERO: Final = 1 << 61  # the sum of two numbers of smaller magnitude cannot overflow


@final
@mypyc_attr(acyclic=True)
class StringOptions:
    """The options of SET and GETEX."""

    def __init__(self) -> None:
        self.nx: bool = False
        self.xx: bool = False
        self.get: bool = False
        self.keepttl: bool = False
        self.persist: bool = False
        self.comparison: bytes = b""  # one of COMPARISONS; empty: none
        self.operand: bytes = b""
        self.unit: bytes = b""  # EX, PX, EXAT, PXAT; empty: no expire time
        self.time: bytes = b""

    def is_comparison(self) -> bool:
        """Whether the command depends on the present value."""
        return len(self.comparison) > 0

    def is_conditional(self) -> bool:
        return self.nx or self.xx or self.is_comparison()


def parse_string_options(session: Session, argv: list[bytes], start: i64, for_set: bool) -> StringOptions:
    """The options from argv[start] on; raises CommandError."""
    options = StringOptions()
    combine: bool = session.limits.compat.set_conditions_combine or session.state.is_replaying()
    n: i64 = len(argv)
    i: i64 = start
    while i < n:
        word = upper(argv[i])
        if word == b"EX" or word == b"PX" or word == b"EXAT" or word == b"PXAT":
            clash: bool = options.keepttl or options.persist or (options.unit != b"" and options.unit != word)
            if clash or i + 1 >= n:
                raise CommandError(SYNTAX)
            options.unit = word
            i += 1
            options.time = argv[i]
        elif for_set and word == b"NX" and not options.xx and (combine or not options.is_comparison()):
            options.nx = True
        elif for_set and word == b"XX" and not options.nx and (combine or not options.is_comparison()):
            options.xx = True
        elif for_set and word == b"GET":
            options.get = True
        elif for_set and word == b"KEEPTTL" and not options.unit:
            options.keepttl = True
        elif not for_set and word == b"PERSIST" and not options.unit:
            options.persist = True
        elif for_set and word in COMPARISONS and not (options.nx or options.xx) and i + 1 < n:
            if options.is_comparison() and not (combine and word == options.comparison):
                raise CommandError(SYNTAX)
            options.comparison = word
            i += 1
            options.operand = argv[i]
        else:
            raise CommandError(SYNTAX)
        i += 1
    return options


def parse_expire_at(argument: bytes, unit: bytes, now_ms: i64, name: bytes) -> i64:
    """The Unix time in ms that EX, PX, EXAT or PXAT names in the command `name`; raises CommandError."""
    value: i64 = integer_argument(argument)
    in_seconds: bool = unit == b"EX" or unit == b"EXAT"
    if value <= 0 or (in_seconds and value > INT64_MAX // 1000):
        raise CommandError(invalid_expire(name))
    if in_seconds:
        value *= 1000
    if unit == b"EX" or unit == b"PX":
        if value > I64_MAX - now_ms:
            raise CommandError(invalid_expire(name))
        value += now_ms
    return value


def check_length(session: Session, length: i64, more: i64) -> None:
    """Raise where a string of `length` + `more` bytes would be too long."""
    limit: i64 = session.longest_string_bytes()
    if length > limit or more > limit - length:
        raise CommandError(STRING_TOO_LONG)


# -- SET and its variants ------------------------------------------------------------------------------------


def overwrite(session: Session, key: bytes, value: bytes, expire_ms: i64) -> None:
    """Store a string in place of whatever the key held, and report the change."""
    session.replacing(key, b"string")
    session.db.set_string(key, value, expire_ms, False)
    session.changed(key, NOTIFY_STRING, b"set")


def set_command(session: Session, argv: list[bytes]) -> None:
    """SET key value [NX | XX | comparison operand] [GET] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]"""
    if len(argv) == 3:
        key = argv[1]
        overwrite(session, key, argv[2], NO_EXPIRE)
        session.reply.ok()
    elif len(argv) == 5 and (argv[3] == b"EX" or argv[3] == b"PX"):
        set_until(
            session, argv[1], argv[2], parse_expire_at(argv[4], argv[3], session.state.now_ms, b"set"), True
        )
        session.reply.ok()
    else:
        set_with_options(session, argv)


def set_with_options(session: Session, argv: list[bytes]) -> None:
    options = parse_string_options(session, argv, 3, True)
    key = argv[1]
    expire_ms: i64 = KEEP_EXPIRE if options.keepttl else NO_EXPIRE
    if options.unit:
        expire_ms = parse_expire_at(options.time, options.unit, session.state.now_ms, b"set")
    reply = session.reply
    if options.get:
        reply.bulk_or_null(session.db.get_string(key))
    if options.is_conditional():
        refused: bool = (options.nx or options.xx) and session.db.find_write(key) == options.nx
        if options.is_comparison() and not refused:
            refused = not holds(session, key, options.comparison, options.operand)
        if refused:
            if not options.get:
                reply.null()
            return
    if options.unit:
        is_verbatim = (
            options.unit == b"PXAT" and session.limits.compat.since_72 and not options.is_comparison()
        )
        set_until(session, key, argv[2], expire_ms, not is_verbatim)
    else:
        overwrite(session, key, argv[2], expire_ms)
        if options.is_comparison():
            session.propagate(argv[:3] + ([b"KEEPTTL"] if options.keepttl else []))
        elif options.get:
            session.propagate(argv[:3] + [word for word in argv[3:] if upper(word) != b"GET"])
    if not options.get:
        reply.ok()


def set_until(session: Session, key: bytes, value: bytes, expire_ms: i64, relative: bool) -> None:
    """Set a string with an expire time. If that time has passed, some releases delete the key.

    With `relative`, the command is propagated as SET ... PXAT with the absolute time.
    """
    if session.limits.compat.set_in_past_deletes and session.is_past(expire_ms):
        session.expire_now(key)
        return
    overwrite(session, key, value, expire_ms)
    session.notify(NOTIFY_GENERIC, b"expire", key)
    if relative and session.listener.wants_effects():
        session.propagate([b"SET", key, value, b"PXAT", format_int(expire_ms)])


def setnx(session: Session, argv: list[bytes]) -> None:
    """SETNX key value"""
    key = argv[1]
    if session.db.find_write(key):
        session.reply.integer(0)
        return
    overwrite(session, key, argv[2], NO_EXPIRE)
    session.reply.integer(1)


def setex(session: Session, argv: list[bytes]) -> None:
    """SETEX key seconds value"""
    expire_ms: i64 = parse_expire_at(argv[2], b"EX", session.state.now_ms, b"setex")
    set_until(session, argv[1], argv[3], expire_ms, True)
    session.reply.ok()


def psetex(session: Session, argv: list[bytes]) -> None:
    """PSETEX key milliseconds value"""
    expire_ms: i64 = parse_expire_at(argv[2], b"PX", session.state.now_ms, b"psetex")
    set_until(session, argv[1], argv[3], expire_ms, True)
    session.reply.ok()


def mset(session: Session, argv: list[bytes]) -> None:
    """MSET key value [key value ...]"""
    n: i64 = len(argv)
    if n & 1 == 0:
        raise CommandError(wrong_arity(b"mset"))
    set_pairs(session, argv)
    session.reply.ok()


def msetnx(session: Session, argv: list[bytes]) -> None:
    """MSETNX key value [key value ...]"""
    n: i64 = len(argv)
    if n & 1 == 0:
        raise CommandError(wrong_arity(b"msetnx"))
    i: i64 = 1
    while i < n:
        if session.db.find_write(argv[i]):
            session.reply.integer(0)
            return
        i += 2
    set_pairs(session, argv)
    session.reply.integer(1)


def set_pairs(session: Session, argv: list[bytes]) -> None:
    n: i64 = len(argv)
    i: i64 = 1
    while i < n:
        session.db.prefetch_at(argv, i, 2)
        key = argv[i]
        overwrite(session, key, argv[i + 1], NO_EXPIRE)
        i += 2


# -- GET and its variants ------------------------------------------------------------------------------------


def get(session: Session, argv: list[bytes]) -> None:
    """GET key"""
    key = argv[1]
    if session.db.find_read(key):
        session.db.reply_found_string(key, session.reply, session.reply.may_attach)
    else:
        session.reply.null()


def mget(session: Session, argv: list[bytes]) -> None:
    """MGET key [key ...]"""
    db = session.db
    reply = session.reply
    n: i64 = len(argv)
    reply.array(n - 1)
    i: i64 = 1
    while i < n:
        db.prefetch_at(argv, i, 1)
        key = argv[i]
        if db.find_read(key):
            db.reply_found_or_null(key, reply)
        else:
            reply.null()
        i += 1


def getex(session: Session, argv: list[bytes]) -> None:
    """GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]"""
    options = parse_string_options(session, argv, 2, False)
    db = session.db
    state = session.state
    key = argv[1]
    if options.unit and session.limits.compat.getex_parses_time_first:
        parse_expire_at(options.time, options.unit, state.now_ms, b"getex")
    value = db.get_string(key)
    if value is None:
        session.reply.null()
        return
    if options.unit:
        expire_ms: i64 = parse_expire_at(options.time, options.unit, state.now_ms, b"getex")
        if session.is_past(expire_ms):
            session.expire_now(key)
        else:
            db.set_expire(key, expire_ms)
            session.changed(key, NOTIFY_GENERIC, b"expire")
            if session.listener.wants_effects():
                session.propagate([b"PEXPIREAT", key, format_int(expire_ms)])
    elif options.persist and db.expire_time(key) >= 0:
        db.set_expire(key, NO_EXPIRE)
        session.changed(key, NOTIFY_GENERIC, b"persist")
        session.propagate([b"PERSIST", key])
    session.reply.bulk(value)


def getdel(session: Session, argv: list[bytes]) -> None:
    """GETDEL key"""
    key = argv[1]
    value = session.db.get_string(key)
    if value is None:
        session.reply.null()
        return
    session.db.delete(key)
    session.changed(key, NOTIFY_GENERIC, b"del")
    session.propagate([b"DEL", key])
    session.reply.bulk(value)


def getset(session: Session, argv: list[bytes]) -> None:
    """GETSET key value"""
    key = argv[1]
    session.reply.bulk_or_null(session.db.get_string(key))
    overwrite(session, key, argv[2], NO_EXPIRE)
    session.propagate([b"SET", key, argv[2]])


def strlen(session: Session, argv: list[bytes]) -> None:
    """STRLEN key"""
    key = argv[1]
    db = session.db
    session.reply.integer(db.found_string_length(key) if db.find_read(key) else i64(0))


def getrange(session: Session, argv: list[bytes]) -> None:
    """GETRANGE key start end; SUBSTR is its old name"""
    key = argv[1]
    start: i64 = integer_argument(argv[2])
    end: i64 = integer_argument(argv[3])
    db = session.db
    if not db.find_read(key):
        session.reply.bulk(b"")
        return
    length: i64 = db.found_string_length(key)
    if start < 0 and end < 0 and start > end:
        session.reply.bulk(b"")
        return
    if start < 0:
        start += length
        if start < 0:
            start = 0
    if end < 0:
        end += length
        if end < 0:
            end = 0
    if end >= length:
        end = length - 1
    session.reply.bulk(db.found_string_cut(key, start, end + 1) if start <= end else b"")


# -- changing in place --------------------------------------------------------------------------------------


def append(session: Session, argv: list[bytes]) -> None:
    """APPEND key value"""
    db = session.db
    key = argv[1]
    tail = argv[2]
    length: i64 = len(tail)
    if db.find_write(key):
        check_length(session, db.found_string_length(key), length)
        length = db.append_found(key, tail)
    else:
        db.set_string(key, tail, NO_EXPIRE, False)
    session.changed(key, NOTIFY_STRING, b"append")
    session.reply.integer(length)


def setrange(session: Session, argv: list[bytes]) -> None:
    """SETRANGE key offset value"""
    db = session.db
    key = argv[1]
    piece = argv[3]
    offset: i64 = integer_argument(argv[2])
    if offset < 0:
        raise CommandError(b"ERR offset is out of range")
    found: bool = db.find_write(key)
    length: i64 = db.found_string_length(key) if found else i64(0)
    if len(piece) == 0:
        session.reply.integer(length)
        return
    check_length(session, offset, i64(len(piece)))
    if not found:
        db.set_string(key, b"", NO_EXPIRE, True)
        db.find(key)
    length = db.overwrite_found(key, offset, piece)
    session.changed(key, NOTIFY_STRING, b"setrange")
    session.reply.integer(length)


def increment(session: Session, key: bytes, by: i64) -> None:
    """Add to the integer at key, and reply with the result."""
    db = session.db
    exists = db.find_write(key)
    value: i64 = 0
    if exists:
        is_integer, value = db.found_integer(key)
        if not is_integer:
            raise CommandError(NOT_INTEGER)
    if not (-NEAR_ZERO < value < NEAR_ZERO and -NEAR_ZERO < by < NEAR_ZERO):
        if value < INT64_MIN - by if by < 0 else value > INT64_MAX - by:
            raise CommandError(OVERFLOW)
    value += by
    text = format_int_with(db.state.scratch, value)
    if not exists:
        db.insert_string(key, KIND_STRING, text, NO_EXPIRE)
    else:
        db.replace_found_string(key, KIND_STRING, text, KEEP_EXPIRE)
    session.changed(key, NOTIFY_STRING, b"incrby")
    session.reply.integer_text(text)


def incr(session: Session, argv: list[bytes]) -> None:
    """INCR key"""
    increment(session, argv[1], 1)


def decr(session: Session, argv: list[bytes]) -> None:
    """DECR key"""
    increment(session, argv[1], -1)


def incrby(session: Session, argv: list[bytes]) -> None:
    """INCRBY key increment"""
    increment(session, argv[1], integer_argument(argv[2]))


def decrby(session: Session, argv: list[bytes]) -> None:
    """DECRBY key decrement"""
    by: i64 = integer_argument(argv[2])
    if by == INT64_MIN:
        raise CommandError(b"ERR decrement would overflow")
    increment(session, argv[1], -by)


def incrbyfloat(session: Session, argv: list[bytes]) -> None:
    """INCRBYFLOAT key increment"""
    db = session.db
    key = argv[1]
    old = db.get_prefix_write(key, LONG_DOUBLE_TEXT_BYTES)
    try:
        text = add_long_double(old if old is not None else b"0", argv[2])
    except NotANumber:
        raise CommandError(NOT_FLOAT) from None
    except NotFinite:
        raise CommandError(NAN_OR_INFINITY) from None
    if old is None:
        db.insert_string(key, KIND_STRING_EMBSTR, text, NO_EXPIRE)
    else:
        db.replace_found_string(key, KIND_STRING_EMBSTR, text, KEEP_EXPIRE)
    session.changed(key, NOTIFY_STRING, b"incrbyfloat")
    # AOF and replicas get the sum itself: computed on another machine, it may differ in the last digit.
    session.propagate([b"SET", key, text, b"KEEPTTL"])
    session.reply.bulk(text)


# ------------------------------------------------------------------------------------------------------------
# Compare-and-set on strings: the comparisons of SET, and DELEX, DELIFEQ and DIGEST.
#
# AOF and replicas get the outcome (SET or DEL), never the comparison.

COMPARISONS: Final = frozenset((b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE"))
DIGEST_LENGTH: Final = 16


def digest_of(value: bytes) -> bytes:
    """The 64-bit XXH3 hash in hexadecimal."""
    import xxhash

    return xxhash.xxh3_64_hexdigest(value).encode()


def holds(session: Session, key: bytes, comparison: bytes, operand: bytes) -> bool:
    """Whether one of COMPARISONS holds for the string at key. A missing key is unequal to every operand."""
    by_digest: bool = comparison.startswith(b"IFD")
    value = (
        session.db.get_string_write(key) if by_digest else session.db.get_prefix_write(key, len(operand) + 1)
    )
    if value is not None and by_digest:
        if len(operand) != DIGEST_LENGTH:
            raise CommandError(b"ERR must be exactly 16 hexadecimal characters")
        equal = digest_of(value) == operand.lower()
    else:
        equal = value == operand
    return equal == comparison.endswith(b"EQ")


def delete_if(session: Session, key: bytes, condition: bool) -> None:
    if condition:
        session.db.delete(key)
        session.changed(key, NOTIFY_GENERIC, b"del")
        session.propagate([b"DEL", key])
    session.reply.integer(1 if condition else 0)


def delifeq(session: Session, argv: list[bytes]) -> None:
    """DELIFEQ key value"""
    delete_if(session, argv[1], session.db.get_prefix_write(argv[1], len(argv[2]) + 1) == argv[2])


def delex(session: Session, argv: list[bytes]) -> None:
    """DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]"""
    if len(argv) != 2 and len(argv) != 4:
        raise CommandError(wrong_arity(b"delex"))
    key = argv[1]
    matches = session.db.find_write(key)
    if matches and len(argv) == 4:
        if session.db.found_type_name(key) != b"string":
            raise CommandError(b"ERR Key should be of string type if conditions are specified")
        comparison = argv[2].upper()
        if comparison not in COMPARISONS:
            raise CommandError(b"ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")
        matches = holds(session, key, comparison, argv[3])
    delete_if(session, key, matches)


def delex_keys(argv: list[bytes]) -> list[tuple[int, tuple[str, ...]]]:
    compares = len(argv) > 2 and argv[2].upper() in COMPARISONS
    flags: tuple[str, ...] = ("RW" if compares else "RM", "delete")
    return [(1, flags)]


def digest(session: Session, argv: list[bytes]) -> None:
    """DIGEST key"""
    value = session.db.get_string(argv[1])
    session.reply.bulk_or_null(None if value is None else digest_of(value))


_DELEX_KEYS: Final = (KeySpec("RW delete variable_flags", index=1),)


# ------------------------------------------------------------------------------------------------------------
# MSETEX (Redis 8.4, Valkey 9.1).
#
# When an older release is emulated, MSETEX is propagated as MSET or SET.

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


def all_are(session: Session, argv: list[bytes], end: i64, must_exist: bool) -> bool:
    """Whether all keys exist (`must_exist` is True), or none does (False)."""
    for index in range(2, end, 2):
        if session.db.find_write(argv[index]) != must_exist:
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
    """Set one key of MSETEX. Unlike SET, it stores the key even if the expire time has passed."""
    session.replacing(key, b"string")
    session.db.set_string(key, value, expire_ms, False)
    expire_first: bool = session.limits.compat.msetex_expire_event_first
    if expire_first:
        session.notify(NOTIFY_GENERIC, b"expire", key)
    session.changed(key, NOTIFY_STRING, b"set")
    if not expire_first:
        session.notify(NOTIFY_GENERIC, b"expire", key)


_SET_NOTE: Final = b"RW and ACCESS due to the optional `GET` argument"
_GETEX_NOTE: Final = b"RW and UPDATE because it changes the TTL"
_READ: Final = (KeySpec("RO access", index=1),)
_PEEK: Final = (KeySpec("RO", index=1),)
_ACCESS_UPDATE: Final = (KeySpec("RW access update", index=1),)
_OVERWRITE: Final = (KeySpec("OW update", index=1),)
_PAIRS_OVERWRITE: Final = (KeySpec("OW update", index=1, last=-1, step=2),)
_PAIRS_INSERT: Final = (KeySpec("OW insert", index=1, last=-1, step=2),)
_SHARDS: Final = b"request_policy:multi_shard"
_ALL_SUCCEEDED: Final = (_SHARDS, b"response_policy:all_succeeded")
_MINIMUM: Final = (_SHARDS, b"response_policy:agg_min")

COMMANDS: Final = (
    Command(
        b"set",
        set_command,
        -3,
        "write denyoom",
        "string",
        (KeySpec("RW access update variable_flags", index=1, notes=_SET_NOTE),),
        key_finder=set_keys,
    ),
    Command(b"get", get, 2, "readonly fast", "string", _READ),
    Command(
        b"getex",
        getex,
        -2,
        "write fast",
        "string",
        (KeySpec("RW access update", index=1, notes=_GETEX_NOTE),),
    ),
    Command(b"getdel", getdel, 2, "write fast", "string", (KeySpec("RW access delete", index=1),)),
    Command(b"getset", getset, 3, "write denyoom fast", "string", _ACCESS_UPDATE),
    Command(b"setnx", setnx, 3, "write denyoom fast", "string", (KeySpec("OW insert", index=1),)),
    Command(b"setex", setex, 4, "write denyoom", "string", _OVERWRITE),
    Command(b"psetex", psetex, 4, "write denyoom", "string", _OVERWRITE),
    Command(b"mset", mset, -3, "write denyoom", "string", _PAIRS_OVERWRITE, _ALL_SUCCEEDED),
    Command(b"msetnx", msetnx, -3, "write denyoom", "string", _PAIRS_INSERT, _MINIMUM, only="before_72"),
    Command(b"msetnx", msetnx, -3, "write denyoom", "string", _PAIRS_INSERT, only="since_72"),
    Command(
        b"mget", mget, -2, "readonly fast", "string", (KeySpec("RO access", index=1, last=-1),), (_SHARDS,)
    ),
    Command(b"append", append, 3, "write denyoom fast", "string", (KeySpec("RW insert", index=1),)),
    Command(b"strlen", strlen, 2, "readonly fast", "string", _PEEK),
    Command(b"setrange", setrange, 4, "write denyoom", "string", (KeySpec("RW update", index=1),)),
    Command(b"getrange", getrange, 4, "readonly", "string", _READ),
    Command(b"substr", getrange, 4, "readonly", "string", _READ),
    Command(b"incr", incr, 2, "write denyoom fast", "string", _ACCESS_UPDATE),
    Command(b"decr", decr, 2, "write denyoom fast", "string", _ACCESS_UPDATE),
    Command(b"incrby", incrby, 3, "write denyoom fast", "string", _ACCESS_UPDATE),
    Command(b"decrby", decrby, 3, "write denyoom fast", "string", _ACCESS_UPDATE),
    Command(b"incrbyfloat", incrbyfloat, 3, "write denyoom fast", "string", _ACCESS_UPDATE),
    Command(b"lcs", lcs, -3, "readonly", "string", (KeySpec("RO access", index=1, last=1),)),
    Command(
        b"delifeq", delifeq, 3, "write fast", "string", (KeySpec("RW access delete", index=1),), newer=True
    ),
    Command(b"delex", delex, -2, "write fast", "string", _DELEX_KEYS, key_finder=delex_keys, newer=True),
    Command(b"digest", digest, 2, "readonly fast", "string", (KeySpec("RO access", index=1),), newer=True),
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

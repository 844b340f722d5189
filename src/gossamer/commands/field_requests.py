"""The arguments of the hash commands that take `FIELDS numfields field ...`, and of their twins for sets.

There are three grammars. Redis 7.4 wants FIELDS at a fixed position, Redis 8.8 takes options before and after it, and
Valkey 9 takes everything before the first FIELDS as options. A client gets the grammar and the errors of the emulated
release. A primary or an AOF may use any of them, since both products propagate requests as clients wrote them.

The set commands take MEMBERS in place of FIELDS, and have the grammar of Redis 8.8 in every release.
"""

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CommandError
from gossamer.base.intrinsics import upper
from gossamer.base.numbers import I64_MAX, parse_int64
from gossamer.commands.arguments import integer_argument
from gossamer.commands.expiry import expire_option, parse_expire_options
from gossamer.commands.session import Session
from gossamer.datatypes.field_expiry import LAST_MEMBER_EXPIRE_MS
from gossamer.resp.errors import SYNTAX, invalid_expire, quoted, wrong_arity

FIELDS_MISSING: Final = b"ERR Mandatory argument FIELDS is missing or not at the right position"
FIELDS_NOT_POSITIVE: Final = b"ERR Number of fields must be a positive integer"
EXPIRE_FIELDS_NOT_POSITIVE: Final = b"ERR Parameter `numFields` should be greater than 0"
FIELDS_NOT_MATCHING: Final = b"ERR The `numfields` parameter must match the number of arguments"
VALKEY_FIELDS: Final = b"ERR numfields should be greater than 0 and match the provided number of fields"

LAST_REDIS_EXPIRE_MS: Final = (1 << 46) - 1
UNITS: Final = frozenset((b"EX", b"PX", b"EXAT", b"PXAT"))
EXPIRE_UNITS: Final = {
    b"hexpire": b"EX", b"hpexpire": b"PX", b"hexpireat": b"EXAT", b"hpexpireat": b"PXAT",
    b"sexpire": b"EX", b"spexpire": b"PX", b"sexpireat": b"EXAT", b"spexpireat": b"PXAT",
}  # fmt: skip
_NO_ITEMS: Final[list[bytes]] = []  # never filled


@final
@mypyc_attr(acyclic=True, free_list_len=1)
class FieldRequest:
    """The parsed arguments of the command `name`."""

    def __init__(self, name: bytes) -> None:
        self.name: bytes = name
        self.unit: bytes = EXPIRE_UNITS.get(name, b"")  # one of UNITS, KEEPTTL or PERSIST
        self.is_expire: bool = len(self.unit) > 0
        self.of_members: bool = name.startswith(b"s")
        self.keyword: bytes = b"MEMBERS" if self.of_members else b"FIELDS"
        self.latest_ms: i64 = LAST_REDIS_EXPIRE_MS
        self.is_set: bool = name == b"hsetex" or name == b"saddex"
        self.has_options: bool = self.is_set or name == b"hgetex"
        self.items: list[bytes] = _NO_ITEMS  # the fields; for HSETEX, fields and values alternate
        self.conditions: i64 = 0  # NX, XX, GT and LT of HEXPIRE
        self.field_condition: bytes = b""  # FNX or FXX; MNX or MXX
        self.key_condition: bytes = b""  # NX or XX of HSETEX
        self.expire_ms: i64 = 0  # Unix time, at least 1; 0: none given

    def error(self, message: bytes) -> CommandError:
        """The error with a hash command's message, reworded for a set command."""
        if self.of_members:
            message = (
                message.replace(b"FIELDS", b"MEMBERS")
                .replace(b"Field", b"Member")
                .replace(b"field", b"member")
            )
        return CommandError(message)

    def positive_count(self, argument: bytes, message: bytes) -> i64:
        is_integer, count = parse_int64(argument)
        if not is_integer or count < 1:
            raise self.error(message)
        return count

    def set_time(self, argument: bytes, now_ms: i64, latest_ms: i64) -> None:
        time: i64 = integer_argument(argument)
        if time < 0 and latest_ms == LAST_REDIS_EXPIRE_MS:
            raise CommandError(b"ERR invalid expire time, must be >= 0")
        base_ms: i64 = i64(0) if self.unit.endswith(b"AT") else now_ms
        factor: i64 = 1000 if self.unit.startswith(b"E") else 1
        if time < 0 or time > (latest_ms - base_ms) // factor:
            raise CommandError(invalid_expire(self.name))
        time = base_ms + time * factor
        self.expire_ms = time if time > 0 else i64(1)

    def set_option(self, argument: bytes, may_repeat: bool) -> bytes:
        """Apply an option of HGETEX, HSETEX or SADDEX; return Redis's error for it, if any."""
        word = upper(argument)
        flag = b"KEEPTTL" if self.is_set else b"PERSIST"
        sets_pairs: bool = self.is_set and not self.of_members
        if self.is_set and self.of_members and (word == b"MNX" or word == b"MXX"):
            before, choices = self.field_condition, b"MXX or MNX"
            self.field_condition = word
        elif sets_pairs and (word == b"FNX" or word == b"FXX"):
            before, choices = self.field_condition, b"FXX or FNX"
            self.field_condition = word
        elif sets_pairs and (word == b"NX" or word == b"XX"):
            before, choices = self.key_condition, b"NX or XX"
            self.key_condition = word
        elif self.has_options and (word in UNITS or word == flag):
            before = self.unit
            choices = b"EX, PX, EXAT, PXAT or KEEPTTL" if self.is_set else b"EX, PX, EXAT, PXAT or PERSIST"
            self.unit = word
        else:
            return b"ERR unknown argument: " + quoted(argument)
        if before and not (may_repeat and before == word):
            return b"ERR Only one of " + choices + b" arguments can be specified"
        return b""


def parse_request(session: Session, argv: list[bytes], name: bytes) -> FieldRequest:
    """Parse a request for the command `name`; raises CommandError."""
    compat = session.limits.compat
    now_ms: i64 = session.state.now_ms
    if session.state.is_replaying():
        try:
            return parse_valkey(session, argv, name)
        except CommandError:
            return parse_redis(argv, FieldRequest(name), now_ms, True)
    if compat.valkey_field_syntax:
        return parse_valkey(session, argv, name)
    try:
        return parse_redis(argv, FieldRequest(name), now_ms, compat.field_options_any_order)
    except CommandError:
        if name != b"hsetex":
            session.db.lookup_hash(argv[1], False)  # WRONGTYPE takes precedence
        raise


def parse_member_request(session: Session, argv: list[bytes], name: bytes) -> FieldRequest:
    """Parse a request for the set command `name`; raises CommandError."""
    request = FieldRequest(name)
    if session.state.is_replaying():
        request.latest_ms = LAST_MEMBER_EXPIRE_MS  # a restored set may have such a time
    try:
        return parse_redis(argv, request, session.state.now_ms, True)
    except CommandError:
        if not request.is_set:
            session.db.lookup_set(argv[1], False)  # WRONGTYPE takes precedence
        raise


def parse_redis(argv: list[bytes], request: FieldRequest, now_ms: i64, any_order: bool) -> FieldRequest:
    index: i64 = 2
    if request.is_expire:
        request.set_time(argv[2], now_ms, request.latest_ms)
        index = 3
    if request.has_options or (request.is_expire and any_order):
        parse_any_order(request, argv, index, now_ms)
        return request
    if request.is_expire:
        request.conditions = expire_option(argv[3])
        index = 4 if request.conditions else 3
    if upper(argv[index]) != request.keyword:
        raise request.error(FIELDS_MISSING)
    request.items = argv[index + 2 :]
    message = EXPIRE_FIELDS_NOT_POSITIVE if request.is_expire else FIELDS_NOT_POSITIVE
    if request.positive_count(argv[index + 1], message) != len(request.items):
        raise request.error(FIELDS_NOT_MATCHING)
    return request


def parse_any_order(request: FieldRequest, argv: list[bytes], index: i64, now_ms: i64) -> None:
    while index < len(argv):
        word = upper(argv[index])
        if word == request.keyword:
            parse_fields_block(request, argv, index)
            index += 1 + i64(len(request.items))
        elif request.is_expire and expire_option(word) != 0:
            request.conditions |= expire_option(word)
        else:
            error = request.set_option(argv[index], False)
            if error:
                raise CommandError(error)
            if word in UNITS:
                index += 1
                if index >= len(argv):
                    raise CommandError(b"ERR missing expire time")
                request.set_time(argv[index], now_ms, request.latest_ms)
        index += 1
    if not request.items:
        raise request.error(b"ERR missing FIELDS argument")
    if request.conditions & (request.conditions - 1):
        raise CommandError(b"ERR Multiple condition flags specified")


def parse_fields_block(request: FieldRequest, argv: list[bytes], index: i64) -> None:
    """Read the FIELDS block at `index`, which options may follow."""
    if request.items:
        raise request.error(b"ERR FIELDS keyword specified multiple times")
    left: i64 = i64(len(argv)) - index - 2
    if request.is_expire and left < 1:
        raise request.error(b"ERR FIELDS requires at least numfields and one field argument")
    if left < 0:
        raise CommandError(wrong_arity(request.name))
    message = EXPIRE_FIELDS_NOT_POSITIVE if request.is_expire else b"ERR invalid number of fields"
    count: i64 = request.positive_count(argv[index + 1], message)
    if count > 0x7FFFFFFF:
        raise request.error(message)
    if request.is_set and not request.of_members:
        count *= 2
    if count > left:
        raise CommandError(b"ERR wrong number of arguments")
    request.items = argv[index + 2 : index + 2 + count]


def parse_valkey(session: Session, argv: list[bytes], name: bytes) -> FieldRequest:
    request = FieldRequest(name)
    index: i64 = 3 if request.is_expire else 2
    time = argv[2]
    if request.is_expire or request.has_options:
        while upper(argv[index]) != b"FIELDS":
            index += 1
            if index >= len(argv) - 1:
                raise CommandError(VALKEY_FIELDS)
    # Valkey 9.1.0 accepts any keyword here.
    elif upper(argv[2]) != b"FIELDS" and not session.state.is_replaying():
        raise CommandError(SYNTAX)
    if request.is_expire:
        request.conditions = parse_expire_options(argv, index)
    else:
        at: i64 = 2
        while at < index:
            if request.set_option(argv[at], True):
                raise CommandError(SYNTAX)
            if upper(argv[at]) in UNITS:
                at += 1
                if at == index:
                    raise CommandError(SYNTAX)
                time = argv[at]
            at += 1
    request.items = argv[index + 2 :]
    count = int(integer_argument(argv[index + 1]))
    if count < 1 or count * (2 if request.is_set else 1) != len(request.items):
        raise CommandError(SYNTAX if name == b"httl" else VALKEY_FIELDS)
    if request.unit in UNITS:
        try:
            request.set_time(time, session.state.now_ms, I64_MAX)
        except CommandError:
            if request.has_options:
                session.db.lookup_hash(argv[1], False)  # WRONGTYPE takes precedence
            raise
    return request

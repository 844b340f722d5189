"""SCAN, and what it shares with HSCAN, SSCAN and ZSCAN: cursors, options, the shape of the reply.

A cursor is a position in the hash space read with its bits reversed (see datatypes/packed_table.py), so SCAN's
guarantee holds even if the table grows or shrinks between two calls. One call reads whole buckets until it has seen
COUNT items or 10 * COUNT buckets.

Each process has its own hash function. In a group, where a connection outlasts its primary, a cursor therefore ends
with a tag of its process. On another process the scan starts over: it may repeat elements, but misses none.

HSCAN, SSCAN and ZSCAN take these steps, so that errors come in Redis's order: parse_scan_cursor, the key lookup
(reply_empty_scan if it is missing), parse_scan_options, then scan_table for a hash table. A listpack or intset is
returned whole, with cursor 0.
"""

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.compat import Compat
from gossamer.base.crc16 import pattern_slot
from gossamer.base.errors import CommandError
from gossamer.base.glob import match
from gossamer.base.intrinsics import list_with_room, push, upper
from gossamer.base.numbers import NotANumber, is_int64, parse_int64, to_int64
from gossamer.commands.session import Session
from gossamer.commands.table import Command
from gossamer.datatypes.packed_table import PackedTable, items_in, keys_in
from gossamer.keyspace.database import Database
from gossamer.rdb.registry import registered_name
from gossamer.resp.errors import INVALID_CURSOR, NOT_INTEGER, SYNTAX
from gossamer.resp.writer import ReplyWriter

SCAN_KEYSPACE: Final = 0
SCAN_HASH: Final = 1
SCAN_SET: Final = 2
SCAN_ZSET: Final = 3

CURSOR_TAG_BITS: Final = 22
CURSOR_TAG_MAX: Final = (1 << CURSOR_TAG_BITS) - 1

_COUNT_DEFAULT: Final = 10
_COUNT_LIMIT: Final = 1 << 40  # a larger COUNT could overflow 10 * COUNT
_CURSOR_MASK: Final = 0x7FFFFFFFFFFFFFFF
_CURSOR_LIMIT: Final = 1 << 64
_BLANKS: Final = b" \t\n\v\f\r"


@final
@mypyc_attr(acyclic=True)
class ScanOptions:
    """MATCH (None: everything), COUNT, TYPE (empty: any), NOVALUES and NOSCORES of one scan."""

    def __init__(self) -> None:
        self.pattern: bytes | None = None
        self.count: i64 = _COUNT_DEFAULT
        self.type_name: bytes = b""
        self.novalues: bool = False
        self.noscores: bool = False

    def accepts(self, name: bytes) -> bool:
        """Whether a key, field or member passes MATCH."""
        pattern = self.pattern
        return pattern is None or match(pattern, name, False)


def parse_scan_cursor(session: Session, argument: bytes) -> i64:
    """The position at which a scan continues; raises CommandError."""
    cursor: i64 = parse_cursor_number(argument, session.limits.compat)
    tag: i64 = session.state.cursor_tag
    if tag == 0 or cursor == 0:
        return cursor
    if cursor & CURSOR_TAG_MAX == tag:
        return cursor >> CURSOR_TAG_BITS
    if session.reads_own_member():  # a scan that alternates between members would start over forever
        raise CommandError(
            INVALID_CURSOR + b": it is from another member of the group, or from before a restart"
        )
    return 0


def parse_cursor_number(argument: bytes, compat: Compat) -> i64:
    """The cursor of a SCAN command (any unsigned 64-bit number); raises CommandError."""
    is_integer, cursor = parse_int64(argument)
    if is_integer and cursor >= 0:
        return cursor
    text = argument.split(b"\0", 1)[0]
    if compat.scan_cursor_unsigned:
        if not text or (text[:1] == b"-" and is_int64(argument)):
            raise CommandError(INVALID_CURSOR)
        text = text.lstrip(_BLANKS)
    elif not text:
        return 0
    negative = text[:1] == b"-"
    digits = text[1:] if text[:1] in (b"-", b"+") else text
    if not digits.isdigit() or len(digits) > 4000:
        raise CommandError(INVALID_CURSOR)
    value = int(digits)
    if value >= _CURSOR_LIMIT:
        raise CommandError(INVALID_CURSOR)
    return (-value if negative else value) & _CURSOR_MASK


def parse_scan_options(argv: list[bytes], start: i64, kind: i64, compat: Compat) -> ScanOptions:
    """Parse the options from argv[start] on; `kind` is one of the SCAN_ constants. Raises CommandError."""
    options = ScanOptions()
    n: i64 = len(argv)
    i: i64 = start
    while i < n:
        name = upper(argv[i])
        has_value = i + 1 < n
        if name == b"COUNT" and has_value:
            try:
                count: i64 = to_int64(argv[i + 1])
            except NotANumber:
                raise CommandError(NOT_INTEGER) from None
            if count < 1:
                raise CommandError(SYNTAX)
            options.count = count if count < _COUNT_LIMIT else i64(_COUNT_LIMIT)
        elif name == b"MATCH" and has_value:
            options.pattern = argv[i + 1] if argv[i + 1] != b"*" else None
        elif name == b"TYPE" and has_value and kind == SCAN_KEYSPACE:
            registered = registered_name(argv[i + 1])
            options.type_name = registered or argv[i + 1]
            if compat.scan_checks_type_name and registered is None:
                raise CommandError(b"ERR unknown type name '" + argv[i + 1].split(b"\0", 1)[0] + b"'")
        elif name == b"NOVALUES" and compat.hscan_novalues:
            if kind != SCAN_HASH:
                raise CommandError(b"ERR NOVALUES option can only be used in HSCAN")
            options.novalues = True
            i += 1
            continue
        elif name == b"NOSCORES" and compat.zscan_noscores:
            if kind != SCAN_ZSET:
                raise CommandError(b"ERR NOSCORES option can only be used in ZSCAN")
            options.noscores = True
            i += 1
            continue
        else:
            raise CommandError(SYNTAX)
        i += 2
    return options


def list_for_scan(options: ScanOptions) -> list[bytes]:
    """An empty list with room for what one call usually finds."""
    return list_with_room(min(options.count, i64(1000)) + 16)


def scan_table(table: PackedTable, cursor: i64, options: ScanOptions, names: list[bytes]) -> i64:
    """Append the keys of buckets from cursor on until COUNT were read; returns the next cursor (0: end)."""
    count: i64 = options.count
    buckets: i64 = count * 10
    while True:
        keys_in(table, table.scan_bucket(cursor), names)
        cursor = table.scan_next(cursor)
        buckets -= 1
        if cursor == 0 or buckets < 0 or i64(len(names)) >= count:
            return cursor


def scan_table_items(table: PackedTable, cursor: i64, options: ScanOptions, flat: list[bytes]) -> i64:
    """As scan_table, for key, payload, key, payload ...; the payloads must be bytes."""
    count: i64 = options.count
    buckets: i64 = count * 10
    while True:
        items_in(table, table.scan_bucket(cursor), flat)
        cursor = table.scan_next(cursor)
        buckets -= 1
        if cursor == 0 or buckets < 0 or i64(len(flat)) >= 2 * count:
            return cursor


def reply_scan(session: Session, cursor: i64, items: list[bytes]) -> None:
    """Reply with the next cursor and the items."""
    tag: i64 = session.state.cursor_tag
    if tag != 0 and cursor != 0:
        cursor = cursor << CURSOR_TAG_BITS | tag
    reply_scan_head(session.reply, cursor, len(items))
    session.reply.bulks(items)


def reply_scan_head(reply: ReplyWriter, cursor: i64, items: i64) -> None:
    """Write the next cursor and the array header for the items that follow."""
    reply.array(2)
    reply.bulk_integer(cursor)
    reply.array(items)


def reply_empty_scan(reply: ReplyWriter) -> None:
    """The reply for a key that does not exist."""
    reply.raw(b"*2\r\n$1\r\n0\r\n*0\r\n")


def scan(session: Session, argv: list[bytes]) -> None:
    """SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]"""
    compat: Compat = session.limits.compat
    cursor: i64 = parse_scan_cursor(session, argv[1])
    options = parse_scan_options(argv, 2, SCAN_KEYSPACE, compat)
    db = session.db
    names = list_for_scan(options)
    count: i64 = options.count
    buckets: i64 = count * 10
    pattern = options.pattern
    slot: i64 = pattern_slot(pattern) if pattern is not None and session.keyspace.is_by_slot() else i64(-1)
    while True:
        cursor = db.scan(cursor, names) if slot < 0 else db.scan_slot(slot, cursor, names)
        buckets -= 1
        if cursor == 0 or buckets < 0 or i64(len(names)) >= count:
            break
    reply_scan(session, cursor, matching_keys(db, names, options, compat))


def matching_keys(db: Database, names: list[bytes], options: ScanOptions, compat: Compat) -> list[bytes]:
    """The keys among `names` that a scan with these options shows."""
    type_name = options.type_name
    has_type = len(type_name) > 0
    checks_expiry = db.may_have_expired_keys()
    if not has_type and not checks_expiry:
        shown = db.shown(names)
        return shown if options.pattern is None else [name for name in shown if options.accepts(name)]
    checks_type_first = has_type and (compat.scan_filters_type_first or not checks_expiry)
    live = list_with_room(len(names))
    for name in db.shown(names):
        if not options.accepts(name) or (checks_type_first and not db.is_of_type(name, type_name)):
            continue
        # Looking up a key removes it when it has expired.
        if not checks_expiry or (db.find(name) and (not has_type or db.found_type_name(name) == type_name)):
            push(live, name)
    return live


_TIPS_70: Final = (b"nondeterministic_output", b"request_policy:special")
_TIPS_72: Final = (b"nondeterministic_output", b"request_policy:special", b"response_policy:special")

COMMANDS: Final = (
    Command(b"scan", scan, -2, "readonly", "keyspace", tips=_TIPS_70, only="before_72"),
    Command(b"scan", scan, -2, "readonly", "keyspace", tips=_TIPS_72, only="since_72"),
)

"""The hash commands: HSET, HGET, HINCRBY, HRANDFIELD, HSCAN and their variants.

Owns options, replies, events and propagation; how a hash is stored belongs to `datatypes/hashes.py`.
"""

from typing import Final

from mypy_extensions import i64

from gossamer.base.compat import Compat
from gossamer.base.errors import CommandError
from gossamer.base.numbers import (
    I64_MAX,
    INT64_MAX,
    NotANumber,
    NotFinite,
    add_long_double,
    format_int,
    format_int_with,
    is_infinite_long_double,
)
from gossamer.commands.arguments import integer_argument, integer_argument_or, negatable_argument
from gossamer.commands.scan import (
    SCAN_HASH,
    list_for_scan,
    parse_scan_cursor,
    parse_scan_options,
    reply_empty_scan,
    reply_scan,
    reply_scan_head,
    scan_table_items,
)
from gossamer.commands.session import Session
from gossamer.commands.table import Command, KeySpec
from gossamer.datatypes import listpack
from gossamer.datatypes.hashes import Hash
from gossamer.datatypes.listpack_replies import write_entry, write_run
from gossamer.datatypes.packed_table import prefetch_buckets, write_entries
from gossamer.keyspace.events import NOTIFY_GENERIC, NOTIFY_HASH, NOTIFY_SUBKEYS
from gossamer.resp.errors import (
    NAN_OR_INFINITY,
    NOT_FLOAT,
    OUT_OF_RANGE,
    OVERFLOW,
    SYNTAX,
    wrong_arity,
)

HASH_VALUE_NOT_INTEGER: Final = b"ERR hash value is not an integer"
HASH_VALUE_NOT_FLOAT: Final = b"ERR hash value is not a float"
INCREMENT_NOT_FINITE: Final = b"ERR value is NaN or Infinity"
_CHUNK: Final = 1024  # random elements drawn and written at a time
_WITHVALUES_LIMIT: Final = INT64_MAX // 2


# -- writing ----------------------------------------------------------------------------------------------


def set_fields(session: Session, argv: list[bytes], name: bytes) -> i64:
    """Set the pairs from argv[2] on; returns how many fields are new."""
    size: i64 = len(argv)
    if size & 1:
        raise CommandError(wrong_arity(name))
    key = argv[1]
    value = session.db.lookup_hash(key, True)
    added: i64 = 0
    if value is None or size > 4 or not session.db.overwrite_field(key, value, argv[2], argv[3]):
        added = store_pairs(session, value, argv)
    session.changed(key, NOTIFY_HASH, b"hset", (size - 2) >> 1)  # every pair counts as a change
    if session.state.notify_mask & NOTIFY_SUBKEYS:
        session.notify_fields(b"hset", key, argv[2::2])
    return added


def store_pairs(session: Session, value: Hash | None, argv: list[bytes]) -> i64:
    size: i64 = len(argv)
    before: bytes | None = None
    if value is None:
        value = Hash(session.limits)
    else:
        before = value.packed()
    index: i64 = 2
    if size > 4:
        value.expect((size - 2) >> 1)
        index = value.update_in_order(argv, index)
    added: i64 = 0
    prefetched: i64 = index
    while index < size:
        if index == prefetched:
            prefetched = prefetch_buckets(value.table, argv, index, 2)
        if value.set(argv[index], argv[index + 1]):
            added += 1
        index += 2
    if before is None or value.packed() is not before:
        session.db.store(argv[1], value)
    return added


def hset(session: Session, argv: list[bytes]) -> None:
    """HSET key field value [field value ...]"""
    session.reply.integer(set_fields(session, argv, b"hset"))


def hmset(session: Session, argv: list[bytes]) -> None:
    """HMSET key field value [field value ...]"""
    set_fields(session, argv, b"hmset")
    session.reply.ok()


def field_changed(session: Session, key: bytes, event: bytes, field: bytes) -> None:
    session.changed(key, NOTIFY_HASH, event)
    if session.state.notify_mask & NOTIFY_SUBKEYS:
        session.notify_fields(event, key, [field])


def without_hidden(session: Session, key: bytes, value: Hash, fields: list[bytes]) -> Hash:
    """A hash that hides fields, without those of `fields` that are hidden; a new one if that deleted the key."""
    return value if session.db.field_expiry.expire_hidden(key, value, fields) else Hash(session.limits)


def hsetnx(session: Session, argv: list[bytes]) -> None:
    """HSETNX key field value"""
    key = argv[1]
    value = session.db.lookup_hash(key, True)
    if value is None:
        value = Hash(session.limits)
    elif value.contains(argv[2]):
        session.reply.integer(0)
        return
    elif value.hidden_before_ms != 0:
        value = without_hidden(session, key, value, [argv[2]])
    value.set(argv[2], argv[3])
    session.db.store(key, value)
    field_changed(session, key, b"hset", argv[2])
    session.reply.integer(1)


def hdel(session: Session, argv: list[bytes]) -> None:
    """HDEL key field [field ...]"""
    key = argv[1]
    value = session.db.lookup_hash(key, True)
    if value is None:
        session.reply.integer(0)
        return
    removed: list[bytes] = []
    size: i64 = len(argv)
    index: i64 = 2
    while index < size:
        if value.remove(argv[index]):
            removed.append(argv[index])
        index += 1
    if removed:
        store_rest(session, key, value, b"hdel", removed)
    session.reply.integer(len(removed))


def store_rest(session: Session, key: bytes, value: Hash, event: bytes, fields: list[bytes]) -> None:
    """Store a hash that may have lost fields, or delete the key of an empty one, and report the change."""
    empty = value.length() == 0
    if empty:
        session.db.delete(key)
    else:
        session.db.store(key, value)
    session.changed(key, NOTIFY_HASH, event, len(fields))
    session.notify_fields(event, key, fields)
    if empty:
        session.notify(NOTIFY_GENERIC, b"del", key)


def hincrby(session: Session, argv: list[bytes]) -> None:
    """HINCRBY key field increment"""
    key = argv[1]
    field = argv[2]
    increment: i64 = integer_argument(argv[3])
    value = session.db.lookup_hash(key, True)
    old: i64 = 0
    if value is None:
        value = Hash(session.limits)
    else:
        if value.hidden_before_ms != 0:
            value = without_hidden(session, key, value, [field])
        text = value.get(field)
        if text is not None:
            old = integer_argument_or(text, HASH_VALUE_NOT_INTEGER)
    highest: i64 = I64_MAX
    lowest: i64 = -highest - 1
    if (increment < 0 and old < lowest - increment) or (increment > 0 and old > highest - increment):
        raise CommandError(OVERFLOW)
    total: i64 = old + increment
    text = format_int_with(session.state.scratch, total)
    if not session.db.overwrite_field(key, value, field, text):
        value.set_keeping_time(field, text)
        session.db.store(key, value)
    field_changed(session, key, b"hincrby", field)
    session.reply.integer(total)


def hincrbyfloat(session: Session, argv: list[bytes]) -> None:
    """HINCRBYFLOAT key field increment"""
    key = argv[1]
    field = argv[2]
    try:
        if is_infinite_long_double(argv[3]):
            raise CommandError(INCREMENT_NOT_FINITE)
    except NotANumber:
        raise CommandError(NOT_FLOAT) from None
    value = session.db.lookup_hash(key, True)
    old = b"0"
    if value is None:
        value = Hash(session.limits)
    else:
        if value.hidden_before_ms != 0:
            value = without_hidden(session, key, value, [field])
        text = value.get(field)
        if text is not None:
            old = text
    try:
        total = add_long_double(old, argv[3])
    except NotANumber:
        raise CommandError(HASH_VALUE_NOT_FLOAT) from None
    except NotFinite:
        raise CommandError(NAN_OR_INFINITY) from None
    value.set_keeping_time(field, total)
    session.db.store(key, value)
    field_changed(session, key, b"hincrbyfloat", field)
    # AOF and replicas get the sum itself: another machine might compute a different one.
    if session.limits.compat.hincrbyfloat_as_hsetex:
        session.propagate([b"HSETEX", key, b"KEEPTTL", b"FIELDS", b"1", field, total])
    else:
        propagate_pairs(session, key, [field, total], value.expire_time(field))
    session.reply.bulk(total)


def propagate_pairs(session: Session, key: bytes, pairs: list[bytes], expire_ms: i64) -> None:
    """Propagate fields and values with one expiry time (negative: none), in commands of the emulated release."""
    if not session.listener.wants_effects():
        return
    if expire_ms >= 0 and session.limits.compat.propagates_hsetex:
        count = format_int(len(pairs) // 2)
        session.propagate([b"HSETEX", key, b"PXAT", format_int(expire_ms), b"FIELDS", count, *pairs])
        return
    session.propagate([b"HSET", key, *pairs])
    if expire_ms >= 0:
        propagate_expiry(session, key, pairs[::2], expire_ms)


def propagate_expiry(session: Session, key: bytes, fields: list[bytes], expire_ms: i64) -> None:
    if session.listener.wants_effects():
        count = format_int(len(fields))
        session.propagate([b"HPEXPIREAT", key, format_int(expire_ms), b"FIELDS", count, *fields])


# -- reading ----------------------------------------------------------------------------------------------


def hget(session: Session, argv: list[bytes]) -> None:
    """HGET key field"""
    value = session.db.lookup_hash(argv[1], False)
    if value is None:
        session.reply.null()
    else:
        session.reply.bulk_or_null(value.get(argv[2]))


def hmget(session: Session, argv: list[bytes]) -> None:
    """HMGET key field [field ...]"""
    value = session.db.lookup_hash(argv[1], False)
    reply = session.reply
    size: i64 = len(argv)
    reply.array(size - 2)
    index: i64 = 2
    while index < size:
        if value is None:
            reply.null()
        else:
            reply.bulk_or_null(value.get(argv[index]))
        index += 1


def hexists(session: Session, argv: list[bytes]) -> None:
    """HEXISTS key field"""
    value = session.db.lookup_hash(argv[1], False)
    session.reply.integer(1 if value is not None and value.contains(argv[2]) else 0)


def hlen(session: Session, argv: list[bytes]) -> None:
    """HLEN key"""
    value = session.db.lookup_hash(argv[1], False)
    session.reply.integer(i64(0) if value is None else value.live_length())


def hstrlen(session: Session, argv: list[bytes]) -> None:
    """HSTRLEN key field"""
    value = session.db.lookup_hash(argv[1], False)
    text = None if value is None else value.get(argv[2])
    session.reply.integer(0 if text is None else len(text))


def hgetall(session: Session, argv: list[bytes]) -> None:
    """HGETALL key"""
    value = session.db.lookup_hash(argv[1], False)
    reply = session.reply
    if value is None:
        reply.map(0)
        return
    size: i64 = value.live_length()
    reply.map(size)
    if value.table is None:
        write_run(reply.out, value.pairs, listpack.HEADER_BYTES, 2 * size)
    else:
        write_entries(reply, value.table, True, True, value.hidden_before_ms)


def reply_fields_or_values(session: Session, key: bytes, wants_fields: bool) -> None:
    value = session.db.lookup_hash(key, False)
    reply = session.reply
    if value is None:
        reply.array(0)
        return
    reply.array(value.live_length())
    if value.table is not None:
        write_entries(reply, value.table, wants_fields, not wants_fields, value.hidden_before_ms)
        return
    pairs = value.pairs
    out = reply.out
    end: i64 = len(pairs) - 1
    position: i64 = listpack.HEADER_BYTES
    while position < end:
        if not wants_fields:
            position += listpack.entry_bytes(pairs, position)
        position = write_entry(out, pairs, position)
        if wants_fields:
            position += listpack.entry_bytes(pairs, position)


def hkeys(session: Session, argv: list[bytes]) -> None:
    """HKEYS key"""
    reply_fields_or_values(session, argv[1], True)


def hvals(session: Session, argv: list[bytes]) -> None:
    """HVALS key"""
    reply_fields_or_values(session, argv[1], False)


def hrandfield(session: Session, argv: list[bytes]) -> None:
    """HRANDFIELD key [count [WITHVALUES]]"""
    reply = session.reply
    flat: list[bytes] = []
    if len(argv) == 2:
        value = session.db.lookup_hash(argv[1], False)
        if value is not None and value.hidden_before_ms != 0:
            sample = value.sample_visible(session.rng, 1, False)
            if sample is not None:
                reply.bulk(sample[0])
                return
            value = value.visible()
        if value is None or value.length() == 0:
            reply.null()
        else:
            value.random_pair(session.rng, flat)
            reply.bulk(flat[0])
        return
    count: i64 = negatable_argument(argv[2])
    with_values = len(argv) == 4
    if len(argv) > 4 or (with_values and argv[3].lower() != b"withvalues"):
        raise CommandError(SYNTAX)
    if with_values and (count < -_WITHVALUES_LIMIT or count > _WITHVALUES_LIMIT):
        raise CommandError(OUT_OF_RANGE)
    value = session.db.lookup_hash(argv[1], False)
    if value is not None and value.hidden_before_ms != 0 and count != 0:
        wanted: i64 = min(count if count > 0 else -count, value.length())
        sample = value.sample_visible(session.rng, wanted, count > 0)
        if sample is not None:
            start_pairs(session, wanted, with_values)
            reply_pairs(session, sample, with_values)
            return
        value = value.visible()
    if value is None or count == 0 or value.length() == 0:
        reply.array(0)
        return
    if count > 0:
        flat = value.distinct_random_pairs(session.rng, count)
        start_pairs(session, len(flat) >> 1, with_values)
        reply_pairs(session, flat, with_values)
        return
    count = -count
    start_pairs(session, count, with_values)
    while count > 0 and not session.reply.is_discarding:
        chunk: i64 = count if count < _CHUNK else i64(_CHUNK)
        reply_pairs(session, value.random_pairs(session.rng, chunk), with_values)
        count -= chunk


def start_pairs(session: Session, pairs: i64, with_values: bool) -> None:
    """Write the array header of HRANDFIELD's reply. A pair is one element in RESP3 and two in RESP2."""
    if with_values and session.reply.protocol == 2:
        pairs *= 2
    session.reply.array(pairs)


def reply_pairs(session: Session, flat: list[bytes], with_values: bool) -> None:
    """Write the fields in `flat`, optionally with their values. `flat` holds field, value, field, value ..."""
    reply = session.reply
    nested = with_values and reply.protocol != 2
    size: i64 = len(flat)
    index: i64 = 0
    while index < size:
        if nested:
            reply.array(2)
        reply.bulk(flat[index])
        if with_values:
            reply.bulk(flat[index + 1])
        index += 2


def hscan(session: Session, argv: list[bytes]) -> None:
    """HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]"""
    compat: Compat = session.limits.compat
    cursor: i64 = parse_scan_cursor(session, argv[2])
    value = session.db.lookup_hash(argv[1], False)
    if value is None:
        reply_empty_scan(session.reply)
        return
    options = parse_scan_options(argv, 3, SCAN_HASH, compat)
    shows_all: bool = options.pattern is None and not options.novalues and value.hidden_before_ms == 0
    table = value.table
    if table is None and shows_all:
        reply_scan_head(session.reply, 0, 2 * value.length())
        write_run(session.reply.out, value.pairs, listpack.HEADER_BYTES, 2 * value.length())
        return
    if table is None:
        flat = value.items()
        cursor = 0
    else:
        flat = list_for_scan(options)
        cursor = scan_table_items(table, cursor, options, flat)
    if shows_all:
        reply_scan(session, cursor, flat)
        return
    items: list[bytes] = []
    size: i64 = len(flat)
    index: i64 = 0
    while index < size:
        if options.accepts(flat[index]) and (value.hidden_before_ms == 0 or not value.hides(flat[index])):
            items.append(flat[index])
            if not options.novalues:
                items.append(flat[index + 1])
        index += 2
    reply_scan(session, cursor, items)


_READ: Final = (KeySpec("RO access", index=1),)
_PEEK: Final = (KeySpec("RO", index=1),)
_INSERT: Final = (KeySpec("RW insert", index=1),)
_UPDATE: Final = (KeySpec("RW update", index=1),)
_ACCESS_UPDATE: Final = (KeySpec("RW access update", index=1),)
_DELETE: Final = (KeySpec("RW delete", index=1),)
_RANDOM: Final = (b"nondeterministic_output",)
_RANDOM_ORDER: Final = (b"nondeterministic_output_order",)

COMMANDS: Final = (
    Command(b"hset", hset, -4, "write denyoom fast", "hash", _UPDATE),
    Command(b"hsetnx", hsetnx, 4, "write denyoom fast", "hash", _INSERT),
    Command(b"hmset", hmset, -4, "write denyoom fast", "hash", _UPDATE),
    Command(b"hget", hget, 3, "readonly fast", "hash", _READ),
    Command(b"hmget", hmget, -3, "readonly fast", "hash", _READ),
    Command(b"hgetall", hgetall, 2, "readonly", "hash", _READ, _RANDOM_ORDER),
    Command(b"hdel", hdel, -3, "write fast", "hash", _DELETE),
    Command(b"hlen", hlen, 2, "readonly fast", "hash", _PEEK),
    Command(b"hstrlen", hstrlen, 3, "readonly fast", "hash", _PEEK),
    Command(b"hkeys", hkeys, 2, "readonly", "hash", _READ, _RANDOM_ORDER),
    Command(b"hvals", hvals, 2, "readonly", "hash", _READ, _RANDOM_ORDER),
    Command(b"hexists", hexists, 3, "readonly fast", "hash", _PEEK),
    Command(b"hincrby", hincrby, 4, "write denyoom fast", "hash", _ACCESS_UPDATE),
    Command(b"hincrbyfloat", hincrbyfloat, 4, "write denyoom fast", "hash", _ACCESS_UPDATE),
    Command(b"hrandfield", hrandfield, -2, "readonly", "hash", _READ, _RANDOM),
    Command(b"hscan", hscan, -3, "readonly", "hash", _READ, _RANDOM),
)

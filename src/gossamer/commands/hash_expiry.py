"""Commands on hash fields that expire: HEXPIRE, HTTL and their variants, HPERSIST, HGETEX, HSETEX, HGETDEL.

Owns replies, events and propagation; field_requests.py parses the arguments. AOF and replicas get absolute
times in Unix ms, and an HDEL for fields that were given a time in the past. The functions that take a
TimedValue also serve set_expiry.py.
"""

from typing import Final

from mypy_extensions import i64

from gossamer.base.numbers import format_int
from gossamer.commands.expiry import allows
from gossamer.commands.field_requests import FieldRequest, parse_request
from gossamer.commands.hashes import propagate_expiry, propagate_pairs, store_rest, without_hidden
from gossamer.commands.session import Session
from gossamer.commands.table import Command, KeySpec
from gossamer.datatypes.field_expiry import NO_FIELD
from gossamer.datatypes.hashes import Hash
from gossamer.datatypes.timed_values import TimedValue
from gossamer.keyspace.events import NOTIFY_HASH

_NOT_SET: Final = 0
_SET: Final = 1
_DELETED: Final = 2


def expire_fields(session: Session, argv: list[bytes], name: bytes) -> None:
    request = parse_request(session, argv, name)
    value = session.db.lookup_hash(argv[1], True)
    changed = expire_each(session, value, request)
    if value is not None and changed:
        report_expiry(session, argv[1], value, changed, request.expire_ms)


def expire_each(session: Session, value: TimedValue | None, request: FieldRequest) -> list[bytes]:
    """Give the fields their time where the conditions allow it, and reply. Returns the fields that changed."""
    session.reply.array(len(request.items))
    changed: list[bytes] = []
    for field in request.items:
        current: i64 = i64(NO_FIELD) if value is None else value.expire_time(field)
        if value is None or current == NO_FIELD:
            session.reply.integer(NO_FIELD)
        elif not allows(request.conditions, current, request.expire_ms):
            session.reply.integer(_NOT_SET)
        else:
            session.reply.integer(change_expiry(session, value, field, request.expire_ms))
            changed.append(field)
    return changed


def change_expiry(session: Session, value: TimedValue, field: bytes, expire_ms: i64) -> i64:
    """Set the expiry time of a field (0: none), or delete the field if that time has passed."""
    if expire_ms != 0 and session.is_past(expire_ms):
        value.remove(field)
        return _DELETED
    value.set_expire(field, expire_ms)
    return _SET


def report_expiry(session: Session, key: bytes, value: Hash, fields: list[bytes], expire_ms: i64) -> None:
    """Store a hash and report what change_expiry() did to `fields`."""
    compat = session.limits.compat
    if expire_ms == 0:
        store_rest(session, key, value, b"hpersist", fields)
        if session.listener.wants_effects():
            session.propagate([b"HPERSIST", key, b"FIELDS", format_int(len(fields)), *fields])
    elif session.is_past(expire_ms):
        if compat.past_time_is_expiry:
            session.state.expired_fields += i64(len(fields))
        store_rest(session, key, value, b"hdel" if compat.past_field_time_is_hdel else b"hexpired", fields)
        if fields:
            session.propagate([b"HDEL", key, *fields])
    else:
        store_rest(session, key, value, b"hexpire", fields)
        propagate_expiry(session, key, fields, expire_ms)


def hexpire(session: Session, argv: list[bytes]) -> None:
    """HEXPIRE key seconds [NX | XX | GT | LT] FIELDS numfields field [field ...]"""
    expire_fields(session, argv, b"hexpire")


def hpexpire(session: Session, argv: list[bytes]) -> None:
    """HPEXPIRE key milliseconds [NX | XX | GT | LT] FIELDS numfields field [field ...]"""
    expire_fields(session, argv, b"hpexpire")


def hexpireat(session: Session, argv: list[bytes]) -> None:
    """HEXPIREAT key unix-time-seconds [NX | XX | GT | LT] FIELDS numfields field [field ...]"""
    expire_fields(session, argv, b"hexpireat")


def hpexpireat(session: Session, argv: list[bytes]) -> None:
    """HPEXPIREAT key unix-time-milliseconds [NX | XX | GT | LT] FIELDS numfields field [field ...]"""
    expire_fields(session, argv, b"hpexpireat")


def reply_times(session: Session, argv: list[bytes], base_ms: i64, in_seconds: bool) -> None:
    fields = parse_request(session, argv, b"httl").items
    value = session.db.lookup_hash(argv[1], False)
    next_second_ms: i64 = 1 if session.limits.compat.field_ttl_rounds_up else 500
    write_times(session, value, fields, base_ms, next_second_ms if in_seconds else i64(0))


def write_times(
    session: Session, value: TimedValue | None, fields: list[bytes], base_ms: i64, next_second_ms: i64
) -> None:
    """Reply with the fields' expire times, relative to base_ms; -1: never, -2: no such field.

    The unit is seconds, rounded up from a remainder of `next_second_ms`; if that is 0, it is milliseconds.
    """
    session.reply.array(len(fields))
    for field in fields:
        time: i64 = i64(NO_FIELD) if value is None else value.expire_time(field)
        if time >= 0:
            time = time - base_ms if time > base_ms else i64(0)
            if next_second_ms != 0:
                time = time // 1000 + (1 if time % 1000 >= next_second_ms else 0)
        session.reply.integer(time)


def httl(session: Session, argv: list[bytes]) -> None:
    """HTTL key FIELDS numfields field [field ...]"""
    reply_times(session, argv, session.state.now_ms, True)


def hpttl(session: Session, argv: list[bytes]) -> None:
    """HPTTL key FIELDS numfields field [field ...]"""
    reply_times(session, argv, session.state.now_ms, False)


def hexpiretime(session: Session, argv: list[bytes]) -> None:
    """HEXPIRETIME key FIELDS numfields field [field ...]"""
    reply_times(session, argv, 0, True)


def hpexpiretime(session: Session, argv: list[bytes]) -> None:
    """HPEXPIRETIME key FIELDS numfields field [field ...]"""
    reply_times(session, argv, 0, False)


def hpersist(session: Session, argv: list[bytes]) -> None:
    """HPERSIST key FIELDS numfields field [field ...]"""
    fields = parse_request(session, argv, b"hpersist").items
    value = session.db.lookup_hash(argv[1], True)
    persisted = persist_each(session, value, fields)
    if value is not None and persisted:
        report_expiry(session, argv[1], value, persisted, 0)


def persist_each(session: Session, value: TimedValue | None, fields: list[bytes]) -> list[bytes]:
    """Remove the expire times of the fields, and reply. Returns the fields that had one."""
    session.reply.array(len(fields))
    persisted: list[bytes] = []
    for field in fields:
        time: i64 = i64(NO_FIELD) if value is None else value.expire_time(field)
        if value is None or time < 0:
            session.reply.integer(time)
        else:
            session.reply.integer(change_expiry(session, value, field, 0))
            persisted.append(field)
    return persisted


def hgetex(session: Session, argv: list[bytes]) -> None:
    """HGETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST] FIELDS numfields field [field ...]"""
    request = parse_request(session, argv, b"hgetex")
    value = session.db.lookup_hash(argv[1], True)
    session.reply.array(len(request.items))
    changed: list[bytes] = []
    for field in request.items:
        text = None if value is None else value.get(field)
        session.reply.bulk_or_null(text)
        if value is None or text is None or not request.unit:
            continue
        if request.expire_ms != 0 or value.expire_time(field) >= 0:
            change_expiry(session, value, field, request.expire_ms)
            changed.append(field)
    if value is not None and changed:
        report_expiry(session, argv[1], value, changed, request.expire_ms)


def hgetdel(session: Session, argv: list[bytes]) -> None:
    """HGETDEL key FIELDS numfields field [field ...]"""
    key = argv[1]
    fields = parse_request(session, argv, b"hgetdel").items
    value = session.db.lookup_hash(key, True)
    session.reply.array(len(fields))
    removed: list[bytes] = []
    for field in fields:
        text = None if value is None else value.get(field)
        session.reply.bulk_or_null(text)
        if value is not None and text is not None:
            value.remove(field)
            removed.append(field)
    if value is not None and removed:
        store_rest(session, key, value, b"hdel", removed)
        if session.listener.wants_effects():
            session.propagate([b"HDEL", key, *removed])


def hsetex(session: Session, argv: list[bytes]) -> None:
    """HSETEX key [NX | XX] [FNX | FXX] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL] FIELDS numfields field value ..."""
    key = argv[1]
    request = parse_request(session, argv, b"hsetex")
    value = session.db.lookup_hash(key, True)
    fields = [request.items[index] for index in range(0, len(request.items), 2)]
    if not may_set(request, fields, value):
        session.reply.integer(0)
        return
    session.reply.integer(1)
    if value is None:
        value = Hash(session.limits)
    elif value.hidden_before_ms != 0 and request.unit == b"KEEPTTL":
        value = without_hidden(session, key, value, fields)
    if request.expire_ms != 0 and session.is_past(request.expire_ms):
        set_expired(session, key, value, fields, request.expire_ms)
        return
    set_pairs(session, key, value, request)
    store_rest(session, key, value, b"hset", fields)
    if request.expire_ms != 0:
        session.notify(NOTIFY_HASH, b"hexpire", key)
        session.notify_fields(b"hexpire", key, fields)


def may_set(request: FieldRequest, fields: list[bytes], value: TimedValue | None) -> bool:
    """Whether the conditions of HSETEX or SADDEX hold."""
    if request.key_condition and (value is None) == (request.key_condition == b"XX"):
        return False
    if request.field_condition:
        for field in fields:
            if (value is not None and value.contains(field)) != request.field_condition.endswith(b"XX"):
                return False
    return True


def set_pairs(session: Session, key: bytes, value: Hash, request: FieldRequest) -> None:
    """Give the fields of HSETEX their values and times, and propagate that."""
    pairs = request.items
    keeps: bool = request.unit == b"KEEPTTL"
    value.expect(len(pairs) // 2)
    for index in range(0, len(pairs), 2):
        field = pairs[index]
        if keeps:
            value.set_keeping_time(field, pairs[index + 1])
        else:
            value.set(field, pairs[index + 1])
            value.set_expire(field, request.expire_ms)
    if not keeps:
        propagate_pairs(session, key, pairs, request.expire_ms if request.expire_ms != 0 else i64(-1))
    elif session.limits.compat.propagates_hsetex:
        session.propagate([b"HSETEX", key, b"KEEPTTL", b"FIELDS", format_int(len(pairs) // 2), *pairs])
    else:
        for index in range(0, len(pairs), 2):
            propagate_pairs(session, key, pairs[index : index + 2], value.expire_time(pairs[index]))


def set_expired(session: Session, key: bytes, value: Hash, fields: list[bytes], expire_ms: i64) -> None:
    """Run HSETEX with a time in the past: delete the fields, but publish the events for both setting and deleting."""
    removed = [field for field in fields if value.remove(field)]
    session.notify(NOTIFY_HASH, b"hset", key)
    session.notify_fields(b"hset", key, fields)
    if session.limits.compat.past_field_time_is_hdel:
        removed = fields
    else:
        session.notify(NOTIFY_HASH, b"hexpire", key)
    if session.limits.compat.past_time_is_expiry:
        session.state.expired_fields += i64(len(fields) - len(removed))
    report_expiry(session, key, value, removed, expire_ms)


_READ: Final = (KeySpec("RO access", index=1),)
_UPDATE: Final = (KeySpec("RW update", index=1),)
_ACCESS_UPDATE: Final = (KeySpec("RW access update", index=1, notes=b"It can change when fields expire"),)
_ACCESS_DELETE: Final = (KeySpec("RW access delete", index=1),)
_RANDOM: Final = (b"nondeterministic_output",)

COMMANDS: Final = (
    Command(b"hexpire", hexpire, -6, "write denyoom fast", "hash", _UPDATE, newer=True),
    Command(b"hpexpire", hpexpire, -6, "write denyoom fast", "hash", _UPDATE, newer=True),
    Command(b"hexpireat", hexpireat, -6, "write denyoom fast", "hash", _UPDATE, newer=True),
    Command(b"hpexpireat", hpexpireat, -6, "write denyoom fast", "hash", _UPDATE, newer=True),
    Command(b"httl", httl, -5, "readonly fast", "hash", _READ, _RANDOM, newer=True),
    Command(b"hpttl", hpttl, -5, "readonly fast", "hash", _READ, _RANDOM, newer=True),
    Command(b"hexpiretime", hexpiretime, -5, "readonly fast", "hash", _READ, newer=True),
    Command(b"hpexpiretime", hpexpiretime, -5, "readonly fast", "hash", _READ, newer=True),
    Command(b"hpersist", hpersist, -5, "write fast", "hash", _UPDATE, newer=True),
    Command(b"hgetex", hgetex, -5, "write fast", "hash", _ACCESS_UPDATE, newer=True),
    Command(b"hsetex", hsetex, -6, "write denyoom fast", "hash", _UPDATE, newer=True),
    Command(b"hgetdel", hgetdel, -5, "write fast", "hash", _ACCESS_DELETE, newer=True),
)

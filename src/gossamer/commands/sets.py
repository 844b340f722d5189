"""The set commands: SADD, SPOP, SINTER, SUNIONSTORE, SSCAN and their variants.

Owns options, replies, events and propagation; how a set is stored belongs to `datatypes/sets.py`.
"""

from typing import Final

from mypy_extensions import i64

from gossamer.base.compat import Compat
from gossamer.base.errors import CommandError
from gossamer.base.intrinsics import upper
from gossamer.base.numbers import I64_MAX, is_int64
from gossamer.commands.arguments import integer_argument_or, negatable_argument
from gossamer.commands.scan import (
    SCAN_SET,
    parse_scan_cursor,
    parse_scan_options,
    reply_empty_scan,
    reply_scan,
    scan_table,
)
from gossamer.commands.session import Session
from gossamer.commands.table import Command, KeySpec
from gossamer.datatypes import intset, listpack
from gossamer.datatypes.listpack_replies import write_integer_bulk, write_run
from gossamer.datatypes.packed_table import prefetch_buckets, write_entries
from gossamer.datatypes.set_algebra import (
    by_size,
    count_difference,
    count_union,
    inherit_times,
    intersect,
    intersect_integers,
    subtract,
    subtract_integers,
    subtracts_whole_sets,
    unite,
    unite_integers,
)
from gossamer.datatypes.sets import Set
from gossamer.keyspace.database import NO_EXPIRE
from gossamer.keyspace.events import NOTIFY_GENERIC, NOTIFY_SET
from gossamer.resp.errors import MUST_BE_POSITIVE, SYNTAX
from gossamer.resp.writer import ReplyWriter

NUMKEYS_NOT_POSITIVE: Final = b"ERR numkeys should be greater than 0"
TOO_MANY_KEYS: Final = b"ERR Number of keys can't be greater than number of args"
LIMIT_NEGATIVE: Final = b"ERR LIMIT can't be negative"
_CHUNK: Final = 1024  # members per batch of random draws, and per propagated SREM


# -- members ----------------------------------------------------------------------------------------------


def without_hidden(session: Session, key: bytes, value: Set, members: list[bytes]) -> Set | None:
    """Remove those of `members` that are hidden, before they are added again. None if that deleted the key.

    The caller must store the set. A replica deletes the key with its last member, so the primary does too.
    """
    if value.hidden_before_ms == 0 or session.db.field_expiry.expire_hidden(key, value, members):
        return value
    return None


def sadd(session: Session, argv: list[bytes]) -> None:
    """SADD key member [member ...]"""
    key = argv[1]
    size: i64 = len(argv)
    value = session.db.lookup_set(key, True)
    if value is not None and value.hidden_before_ms != 0:
        value = without_hidden(session, key, value, argv[2:])
    if value is None:
        value = Set.new_for(argv[2], size - 2, session.limits)
    elif size > 3:
        value.expect(size - 2)
    added: i64 = 0
    index: i64 = 2
    prefetched: i64 = 2
    while index < size:
        if index == prefetched:
            prefetched = prefetch_buckets(value.table, argv, index, 1)
        if value.add(argv[index]):
            added += 1
        index += 1
    if added > 0:
        session.db.store(key, value)
        session.changed(key, NOTIFY_SET, b"sadd", added)
    session.reply.integer(added)


def store_or_delete(session: Session, key: bytes, value: Set, event: bytes, removed: i64) -> None:
    """Store a set that lost members, or delete the key of an empty one, and report the change."""
    if value.length() > 0:
        session.db.store(key, value)
        session.changed(key, NOTIFY_SET, event, removed)
        return
    session.db.delete(key)
    session.changed(key, NOTIFY_SET, event, removed)
    session.notify(NOTIFY_GENERIC, b"del", key)


def remove_visible(session: Session, key: bytes, value: Set, members: list[bytes], event: bytes) -> i64:
    """Remove members from a set that may hide some, and return how many. Replicas must keep the hidden ones."""
    removed = [member for member in members if value.remove(member)]
    if removed:
        store_or_delete(session, key, value, event, len(removed))
        session.propagate([b"SREM", key, *removed])
    return len(removed)


def srem(session: Session, argv: list[bytes]) -> None:
    """SREM key member [member ...]"""
    key = argv[1]
    value = session.db.lookup_set(key, True)
    removed: i64 = 0
    if value is not None and value.hidden_before_ms != 0:
        removed = remove_visible(session, key, value, argv[2:], b"srem")
    elif value is not None:
        size: i64 = len(argv)
        index: i64 = 2
        while index < size:
            if value.remove(argv[index]):
                removed += 1
            index += 1
        if removed > 0:
            store_or_delete(session, key, value, b"srem", removed)
    session.reply.integer(removed)


def smove(session: Session, argv: list[bytes]) -> None:
    """SMOVE source destination member"""
    db = session.db
    source_key = argv[1]
    destination_key = argv[2]
    member = argv[3]
    source = db.lookup_set(source_key, True)
    if source is None:
        session.reply.integer(0)
        return
    destination = db.lookup_set(destination_key, True)
    if source_key == destination_key:
        session.reply.integer(1 if source.contains(member) else 0)
        return
    expire_ms: i64 = source.expire_time(member) if source.scheduled_ms != 0 else i64(0)
    if not source.remove(member):
        session.reply.integer(0)
        return
    store_or_delete(session, source_key, source, b"srem", 1)
    if destination is not None and destination.hidden_before_ms != 0:
        destination = without_hidden(session, destination_key, destination, [member])
    if destination is None:
        destination = Set.new_for(member, 1, session.limits)
    if destination.add(member):
        if expire_ms > 0:
            destination.set_expire(member, expire_ms)
        db.store(destination_key, destination)
        session.changed(destination_key, NOTIFY_SET, b"sadd")
    session.reply.integer(1)


def sismember(session: Session, argv: list[bytes]) -> None:
    """SISMEMBER key member"""
    value = session.db.lookup_set(argv[1], False)
    session.reply.integer(1 if value is not None and value.contains(argv[2]) else 0)


def smismember(session: Session, argv: list[bytes]) -> None:
    """SMISMEMBER key member [member ...]"""
    value = session.db.lookup_set(argv[1], False)
    reply = session.reply
    size: i64 = len(argv)
    reply.array(size - 2)
    index: i64 = 2
    while index < size:
        reply.integer(1 if value is not None and value.contains(argv[index]) else 0)
        index += 1


def scard(session: Session, argv: list[bytes]) -> None:
    """SCARD key"""
    value = session.db.lookup_set(argv[1], False)
    session.reply.integer(i64(0) if value is None else value.live_length())


def write_integers(reply: ReplyWriter, integers: bytes) -> None:
    size: i64 = intset.count(integers)
    index: i64 = 0
    while index < size and reply.accepts(0):
        write_integer_bulk(reply.out, intset.get(integers, index))
        index += 1


def reply_members(session: Session, value: Set | None) -> None:
    """Reply with all members of a set."""
    reply = session.reply
    if value is None:
        reply.set(0)
        return
    reply.set(value.live_length())
    write_members(reply, value)


def write_members(reply: ReplyWriter, value: Set) -> None:
    packed = value.packed()
    if packed is None:
        assert value.table is not None
        write_entries(reply, value.table, True, False, value.hidden_before_ms)
    elif value.is_intset:
        write_integers(reply, packed)
    else:
        write_run(reply.out, packed, listpack.HEADER_BYTES, value.length())


def smembers(session: Session, argv: list[bytes]) -> None:
    """SMEMBERS key"""
    reply_members(session, session.db.lookup_set(argv[1], False))


def sscan(session: Session, argv: list[bytes]) -> None:
    """SSCAN key cursor [MATCH pattern] [COUNT count]"""
    compat: Compat = session.limits.compat
    cursor: i64 = parse_scan_cursor(session, argv[2])
    value = session.db.lookup_set(argv[1], False)
    if value is None:
        reply_empty_scan(session.reply)
        return
    options = parse_scan_options(argv, 3, SCAN_SET, compat)
    members: list[bytes] = []
    table = value.table
    if table is None and options.pattern is None:
        session.reply.array(2)
        session.reply.bulk(b"0")
        session.reply.array(value.length())
        write_members(session.reply, value)
        return
    if table is None:
        members = value.members()
        cursor = 0
    else:
        cursor = scan_table(table, cursor, options, members)
        if value.may_hide():
            members = [member for member in members if not value.hides(member)]
    if options.pattern is not None:
        members = [member for member in members if options.accepts(member)]
    reply_scan(session, cursor, members)


# -- random members ---------------------------------------------------------------------------------------


def spop(session: Session, argv: list[bytes]) -> None:
    """SPOP key [count]"""
    size: i64 = len(argv)
    if size > 3:
        raise CommandError(SYNTAX)
    if size == 3:
        spop_count(session, argv[1], argv[2])
        return
    key = argv[1]
    value = session.db.lookup_set(key, True)
    if value is None:
        session.reply.null()
        return
    if value.may_hide():
        drawn = value.draw_visible(session.rng, 1, True)
        remove_visible(session, key, value, drawn, b"spop")
        session.reply.bulk_or_null(drawn[0] if drawn else None)
        return
    member = value.pop(session.rng)
    store_or_delete(session, key, value, b"spop", 1)
    session.propagate([b"SREM", key, member])
    session.reply.bulk(member)


def spop_count(session: Session, key: bytes, argument: bytes) -> None:
    """SPOP with a count: the removed members are propagated."""
    count: i64 = integer_argument_or(argument, MUST_BE_POSITIVE)
    if count < 0:
        raise CommandError(MUST_BE_POSITIVE)
    value = session.db.lookup_set(key, True)
    if value is None or count == 0:
        session.reply.set(0)
        return
    if value.may_hide():
        drawn = value.draw_visible(session.rng, count, True)
        remove_visible(session, key, value, drawn, b"spop")
        reply_set(session, drawn)
        return
    if count >= value.length():
        reply_members(session, value)
        session.db.delete(key)
        session.changed(key, NOTIFY_SET, b"spop")
        session.notify(NOTIFY_GENERIC, b"del", key)
        session.propagate_removal(key, session.limits.lazyfree_lazy_server_del)
        return
    members = value.pop_random(session.rng, count)
    session.db.store(key, value)
    session.changed(key, NOTIFY_SET, b"spop", count)
    step: i64 = _CHUNK if session.limits.compat.since_72 else 1
    start: i64 = 0
    while start < count:
        session.propagate([b"SREM", key, *members[start : start + step]])
        start += step
    session.reply.set(count)
    session.reply.bulks(members)


def srandmember(session: Session, argv: list[bytes]) -> None:
    """SRANDMEMBER key [count]"""
    size: i64 = len(argv)
    if size > 3:
        raise CommandError(SYNTAX)
    reply = session.reply
    if size == 2:
        value = session.db.lookup_set(argv[1], False)
        if value is None:
            reply.null()
        elif value.may_hide():
            drawn = value.draw_visible(session.rng, 1, True)
            reply.bulk_or_null(drawn[0] if drawn else None)
        else:
            reply.bulk(value.random_member(session.rng))
        return
    count: i64 = negatable_argument(argv[2])
    value = session.db.lookup_set(argv[1], False)
    if value is None or count == 0:
        reply.array(0)
        return
    hides: bool = value.may_hide()
    if hides and (count > 0 or not value.draw_visible(session.rng, 1, True)):
        reply.bulk_array(value.draw_visible(session.rng, max(count, i64(0)), True))
        return
    if count > 0:
        reply.bulk_array(value.distinct_random_members(session.rng, count))
        return
    count = -count
    reply.array(count)
    while count > 0 and not session.reply.is_discarding:
        chunk: i64 = count if count < _CHUNK else i64(_CHUNK)
        reply.bulks(
            value.draw_visible(session.rng, chunk, False)
            if hides
            else value.random_members(session.rng, chunk)
        )
        count -= chunk


# -- intersection, union, difference ----------------------------------------------------------------------


def lookup_sets(session: Session, argv: list[bytes], start: i64, stop: i64) -> list[Set | None]:
    """The sets at argv[start:stop]. Every key is looked up, so that a wrong type anywhere is an error."""
    found: list[Set | None] = []
    index: i64 = start
    while index < stop:
        found.append(session.db.lookup_set(argv[index], False))
        index += 1
    return found


def reply_set(session: Session, members: list[bytes]) -> None:
    session.reply.set(len(members))
    session.reply.bulks(members)


def reply_integers(session: Session, integers: bytes) -> None:
    session.reply.set(intset.count(integers))
    write_integers(session.reply, integers)


def sinter(session: Session, argv: list[bytes]) -> None:
    """SINTER key [key ...]"""
    present = by_size(lookup_sets(session, argv, 1, len(argv)))
    integers = intersect_integers(present, 0)
    if integers is None:
        reply_set(session, intersect(present, 0))
    else:
        reply_integers(session, integers)


def sunion(session: Session, argv: list[bytes]) -> None:
    """SUNION key [key ...]"""
    found = lookup_sets(session, argv, 1, len(argv))
    integers = unite_integers(found)
    if integers is None:
        reply_set(session, unite(found))
    else:
        reply_integers(session, integers)


def sdiff(session: Session, argv: list[bytes]) -> None:
    """SDIFF key [key ...]"""
    found = lookup_sets(session, argv, 1, len(argv))
    integers = subtract_integers(found)
    if integers is None:
        reply_set(session, subtract(found))
    else:
        reply_integers(session, integers)


def parse_counting(argv: list[bytes], may_approximate: bool) -> tuple[i64, i64]:
    """The number of keys and the limit (0: none) in `numkeys key [key ...] [APPROX] [LIMIT limit]`."""
    size: i64 = len(argv)
    keys: i64 = integer_argument_or(argv[1], NUMKEYS_NOT_POSITIVE)
    if keys < 1:
        raise CommandError(NUMKEYS_NOT_POSITIVE)
    if keys > size - 2:
        raise CommandError(TOO_MANY_KEYS)
    limit: i64 = 0
    index: i64 = 2 + keys
    while index < size:
        word = upper(argv[index])
        if may_approximate and word == b"APPROX":
            index += 1
            continue
        if word != b"LIMIT" or index + 1 == size:
            raise CommandError(SYNTAX)
        limit = integer_argument_or(argv[index + 1], LIMIT_NEGATIVE)
        if limit < 0:
            raise CommandError(LIMIT_NEGATIVE)
        index += 2
    return keys, limit


def sintercard(session: Session, argv: list[bytes]) -> None:
    """SINTERCARD numkeys key [key ...] [LIMIT limit]"""
    keys, limit = parse_counting(argv, False)
    present = by_size(lookup_sets(session, argv, 2, 2 + keys))
    integers = intersect_integers(present, limit)
    session.reply.integer(i64(len(intersect(present, limit))) if integers is None else intset.count(integers))


def sunioncard(session: Session, argv: list[bytes]) -> None:
    """SUNIONCARD numkeys key [key ...] [APPROX] [LIMIT limit]; the count is exact even with APPROX"""
    keys, limit = parse_counting(argv, True)
    session.reply.integer(count_union(lookup_sets(session, argv, 2, 2 + keys), limit or I64_MAX))


def sdiffcard(session: Session, argv: list[bytes]) -> None:
    """SDIFFCARD numkeys key [key ...] [LIMIT limit]"""
    keys, limit = parse_counting(argv, False)
    session.reply.integer(count_difference(lookup_sets(session, argv, 2, 2 + keys), limit or I64_MAX))


def propagate_result(session: Session, key: bytes, result: Set) -> None:
    """Propagate a stored result itself: a replica would compute it from the hidden members too."""
    session.propagate([b"DEL", key])
    members = result.members()
    for start in range(0, len(members), _CHUNK):
        session.propagate([b"SADD", key, *members[start : start + _CHUNK]])
    for command in result.expiry_commands(b"SPEXPIREAT", key, b"MEMBERS", _CHUNK):
        session.propagate(command)


def store_result(session: Session, key: bytes, result: Set, event: bytes, sources: list[Set | None]) -> None:
    """Replace whatever the destination holds by the result of a set operation."""
    count: i64 = result.length()
    if session.listener.wants_effects() and any(
        [value is not None and value.may_hide() for value in sources]
    ):
        propagate_result(session, key, result)
    if count > 0:
        session.replacing(key, b"set")
        session.db.store_with_expire(key, result, NO_EXPIRE)
        session.changed(key, NOTIFY_SET, event)
    elif session.db.delete_any(key):
        session.changed(key, NOTIFY_GENERIC, b"del")
    session.reply.integer(count)


def set_of_integers(session: Session, integers: bytes) -> Set:
    result = Set.from_intset(integers, session.limits)
    result.apply_limits()
    return result


def set_of_members(session: Session, members: list[bytes]) -> Set:
    result = Set(session.limits)
    result.add_distinct(members)
    return result


def sinterstore(session: Session, argv: list[bytes]) -> None:
    """SINTERSTORE destination key [key ...]"""
    found = lookup_sets(session, argv, 2, len(argv))
    present = by_size(found)
    integers = intersect_integers(present, 0)
    if integers is not None:
        result = set_of_integers(session, integers)
    else:
        members = intersect(present, 0)
        result = Set(session.limits)
        if session.limits.compat.since_72 and not present[0].is_intset:
            # The members are collected in a listpack, unless all of them fit an intset.
            if len(members) > result.intset_bound() or not all(is_int64(member) for member in members):
                result = Set.from_listpack(listpack.EMPTY, session.limits)
        result.add_distinct(members)
    inherit_times(result, found, False)
    store_result(session, argv[1], result, b"sinterstore", found)


def sunionstore(session: Session, argv: list[bytes]) -> None:
    """SUNIONSTORE destination key [key ...]"""
    found = lookup_sets(session, argv, 2, len(argv))
    integers = unite_integers(found)
    result = set_of_members(session, unite(found)) if integers is None else set_of_integers(session, integers)
    inherit_times(result, found, True)
    store_result(session, argv[1], result, b"sunionstore", found)


def sdiffstore(session: Session, argv: list[bytes]) -> None:
    """SDIFFSTORE destination key [key ...]"""
    found = lookup_sets(session, argv, 2, len(argv))
    first = found[0]
    if first is not None and subtracts_whole_sets(found, first):
        # The result keeps the encoding that the whole first set needs, however few members remain.
        result = set_of_members(session, first.members())
        for value in found[1:]:
            if value is not None:
                for member in value.members():
                    result.remove(member)
    else:
        integers = subtract_integers(found)
        result = (
            set_of_members(session, subtract(found))
            if integers is None
            else set_of_integers(session, integers)
        )
    inherit_times(result, [first], True)
    store_result(session, argv[1], result, b"sdiffstore", found)


_READ: Final = (KeySpec("RO access", index=1),)
_PEEK: Final = (KeySpec("RO", index=1),)
_INSERT: Final = (KeySpec("RW insert", index=1),)
_DELETE: Final = (KeySpec("RW delete", index=1),)
_POP: Final = (KeySpec("RW access delete", index=1),)
_MOVE: Final = (KeySpec("RW access delete", index=1), KeySpec("RW insert", index=2))
_READ_ALL: Final = (KeySpec("RO access", index=1, last=-1),)
_READ_COUNTED: Final = (KeySpec("RO access", index=1, count_at=0, first=1),)
_SOURCES: Final = KeySpec("RO access", index=2, last=-1)
_STORE: Final = (KeySpec("OW update", index=1), _SOURCES)
_STORE_INTER_70: Final = (KeySpec("RW update", index=1), _SOURCES)
_RANDOM: Final = (b"nondeterministic_output",)
_RANDOM_ORDER: Final = (b"nondeterministic_output_order",)

COMMANDS: Final = (
    Command(b"sadd", sadd, -3, "write denyoom fast", "set", _INSERT),
    Command(b"srem", srem, -3, "write fast", "set", _DELETE),
    Command(b"sismember", sismember, 3, "readonly fast", "set", _PEEK),
    Command(b"smismember", smismember, -3, "readonly fast", "set", _READ),
    Command(b"scard", scard, 2, "readonly fast", "set", _PEEK),
    Command(b"smembers", smembers, 2, "readonly", "set", _READ, _RANDOM_ORDER),
    Command(b"spop", spop, -2, "write fast", "set", _POP, _RANDOM),
    Command(b"srandmember", srandmember, -2, "readonly", "set", _READ, _RANDOM),
    Command(b"smove", smove, 4, "write fast", "set", _MOVE),
    Command(b"sinter", sinter, -2, "readonly", "set", _READ_ALL, _RANDOM_ORDER),
    Command(b"sinterstore", sinterstore, -3, "write denyoom", "set", _STORE_INTER_70, only="before_72"),
    Command(b"sinterstore", sinterstore, -3, "write denyoom", "set", _STORE, only="since_72"),
    Command(b"sintercard", sintercard, -3, "readonly", "set", _READ_COUNTED),
    Command(b"sunioncard", sunioncard, -3, "readonly", "set", _READ_COUNTED, newer=True),
    Command(b"sdiffcard", sdiffcard, -3, "readonly", "set", _READ_COUNTED, newer=True),
    Command(b"sunion", sunion, -2, "readonly", "set", _READ_ALL, _RANDOM_ORDER),
    Command(b"sunionstore", sunionstore, -3, "write denyoom", "set", _STORE),
    Command(b"sdiff", sdiff, -2, "readonly", "set", _READ_ALL, _RANDOM_ORDER),
    Command(b"sdiffstore", sdiffstore, -3, "write denyoom", "set", _STORE),
    Command(b"sscan", sscan, -3, "readonly", "set", _READ, _RANDOM),
)

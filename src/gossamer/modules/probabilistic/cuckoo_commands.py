"""The CF.* commands."""

import struct
from typing import Final

from gossamer.base.errors import CommandError
from gossamer.commands.arguments import integer_argument_or
from gossamer.commands.session import Session
from gossamer.modules.api import ModuleValue, creation_settings, lookup
from gossamer.modules.arguments import arity_error, at_least, refuse_option
from gossamer.modules.probabilistic.common import (
    ITEM_EXISTS,
    NOT_FOUND,
    allocate,
    check_size,
    commit,
    content_or_none,
    locate,
    reply_chunk,
    reply_fields,
    reply_next_chunk,
    required,
)
from gossamer.modules.probabilistic.cuckoo import (
    MAX_BUCKET_SIZE,
    MAX_EXPANSION,
    MAX_ITERATIONS,
    MAX_TABLES,
    CuckooFilter,
)
from gossamer.modules.probabilistic.declarations import CUCKOO
from gossamer.modules.probabilistic.storage import cuckoo_from_header

_DEFAULT_CAPACITY: Final = 1024
_DEFAULTS: Final = {b"BUCKETSIZE": 2, b"MAXITERATIONS": 20, b"EXPANSION": 1}
_RANGES: Final = {
    b"BUCKETSIZE": (1, MAX_BUCKET_SIZE),
    b"MAXITERATIONS": (1, MAX_ITERATIONS),
    b"EXPANSION": (0, MAX_EXPANSION),
}
_TABLE_LIMIT: Final = 32  # the default of cf-max-expansions
_TOO_SMALL: Final = b"Capacity must be at least (BucketSize * 2)"
_BAD_POSITION: Final = b"Invalid position"
_FULL: Final = b"Filter is full"
_HEADER: Final = struct.Struct("<QQQQHHH")  # items, buckets, deletions, tables, and the three options


def _power_of_two(least: int) -> int:
    return 1 << (least - 1).bit_length() if least else 0


def _create(session: Session, capacity: int, options: dict[bytes, int]) -> ModuleValue:
    bucket_size = options[b"BUCKETSIZE"]
    cuckoo = CuckooFilter(bucket_size, options[b"MAXITERATIONS"], _power_of_two(options[b"EXPANSION"]))
    cuckoo.extend(allocate(session, _power_of_two(capacity // bucket_size) * bucket_size))
    return ModuleValue(CUCKOO, cuckoo)


def _defaults(session: Session) -> tuple[int, dict[bytes, int]]:
    """The capacity and options of a new filter."""
    settings = creation_settings(session)
    if settings is None:
        return _DEFAULT_CAPACITY, _DEFAULTS
    return max(settings.cf_initial_size, 2 * settings.cf_bucket_size), {
        b"BUCKETSIZE": settings.cf_bucket_size,
        b"MAXITERATIONS": settings.cf_max_iterations,
        b"EXPANSION": settings.cf_expansion_factor,
    }


def _reservation(key: bytes, capacity: int, options: dict[bytes, int]) -> list[bytes]:
    argv = [b"CF.RESERVE", key, b"%d" % capacity]
    for name, value in options.items():
        argv += [name, b"%d" % value]
    return argv


def _open(session: Session, key: bytes, capacity: int, creates: bool) -> ModuleValue:
    """The filter to add to. If directives shape a new one, its CF.RESERVE is propagated. `capacity` 0: the default."""
    value = lookup(session, key, CUCKOO, True)
    if value is None:
        if not creates:
            raise CommandError(NOT_FOUND)
        default_capacity, options = _defaults(session)
        value = _create(session, capacity or default_capacity, options)
        if default_capacity != _DEFAULT_CAPACITY or options != _DEFAULTS:
            session.propagate(_reservation(key, capacity or default_capacity, options))
        return value
    settings = creation_settings(session)
    if settings is not None and len(value.content.tables) >= settings.cf_max_expansions:
        raise CommandError(b"Maximum expansions reached")
    return value


def _add(session: Session, cuckoo: CuckooFilter, item: bytes, if_new: bool) -> bool:
    if if_new and cuckoo.contains(item):
        return False
    while not cuckoo.add(item):
        if cuckoo.expansion == 0 or len(cuckoo.tables) == MAX_TABLES:
            raise CommandError(_FULL)
        size = len(cuckoo.tables[-1].data) * cuckoo.expansion
        # One command must not exceed the size limit through many tables.
        if len(cuckoo.tables) >= _TABLE_LIMIT:
            check_size(session, cuckoo.data_bytes + size)
        cuckoo.extend(allocate(session, size))
    return True


def reserve(session: Session, argv: list[bytes]) -> None:
    if len(argv) % 2 == 0:
        raise arity_error(argv)
    capacity = integer_argument_or(argv[2], b"Bad capacity")
    options: dict[bytes, int] = {}
    for at in range(3, len(argv), 2):
        name = argv[at].upper()
        if name not in _RANGES:
            refuse_option(session, argv[at])
            continue
        low, high = _RANGES[name]
        if (
            not low
            <= options.setdefault(name, integer_argument_or(argv[at + 1], b"Couldn't parse " + name))
            <= high
        ):
            raise CommandError(
                b"%b: value must be an integer between %d and %d, inclusive." % (name, low, high)
            )
    defaults = _defaults(session)[1]
    options = defaults | options
    if capacity < 2 * options[b"BUCKETSIZE"]:
        raise CommandError(_TOO_SMALL)
    if lookup(session, argv[1], CUCKOO, True) is not None:
        raise CommandError(ITEM_EXISTS)
    commit(session, argv[1], _create(session, capacity, options))
    if defaults != _DEFAULTS:
        session.propagate(_reservation(argv[1], capacity, options))
    session.reply.ok()


def add(session: Session, argv: list[bytes], if_new: bool = False) -> None:
    value = _open(session, argv[1], 0, True)
    added = _add(session, value.content, argv[2], if_new)
    if added:
        commit(session, argv[1], value)
        if session.propagated:
            session.propagate(argv)
    session.reply.boolean(added)


def addnx(session: Session, argv: list[bytes]) -> None:
    add(session, argv, True)


def insert(session: Session, argv: list[bytes], if_new: bool = False) -> None:
    capacity = 0
    creates = True
    at = 2
    while at < len(argv) - 1 and (word := argv[at].upper()) != b"ITEMS":
        if word == b"NOCREATE":
            creates = False
        elif word == b"CAPACITY":
            at += 1
            capacity = at_least(
                argv[at], 2 * _defaults(session)[1][b"BUCKETSIZE"], b"Bad capacity", _TOO_SMALL
            )
        else:
            raise CommandError(b"Unknown argument received")
        at += 1
    if at >= len(argv) - 1:
        raise arity_error(argv)
    value = _open(session, argv[1], capacity, creates)
    reply = session.reply
    reply.array(len(argv) - at - 1)
    added = []
    for item in argv[at + 1 :]:
        try:
            outcome = int(_add(session, value.content, item, if_new))
        except CommandError as error:
            if error.message != _FULL:
                reply.error(error.message)
                continue
            outcome = -1
        if outcome == 1:
            added.append(item)
        if if_new or reply.protocol == 2:
            reply.integer(outcome)
        else:
            reply.boolean(outcome == 1)
    if added:
        commit(session, argv[1], value)
        session.propagate(argv[: at + 1] + added)


def insertnx(session: Session, argv: list[bytes]) -> None:
    insert(session, argv, True)


def exists(session: Session, argv: list[bytes]) -> None:
    cuckoo: CuckooFilter | None = content_or_none(session, argv[1], CUCKOO)
    for item in argv[2:]:
        session.reply.boolean(cuckoo is not None and cuckoo.contains(item))


def mexists(session: Session, argv: list[bytes]) -> None:
    session.reply.array(len(argv) - 2)
    exists(session, argv)


def count(session: Session, argv: list[bytes]) -> None:
    cuckoo: CuckooFilter | None = content_or_none(session, argv[1], CUCKOO)
    session.reply.integer(0 if cuckoo is None else cuckoo.count(argv[2]))


def _existing(session: Session, key: bytes, otherwise: bytes) -> ModuleValue:
    value = lookup(session, key, CUCKOO, True, otherwise)
    if value is None:
        raise CommandError(otherwise)
    return value


def delete(session: Session, argv: list[bytes]) -> None:
    value = _existing(session, argv[1], b"Not found")
    deleted = value.content.delete(argv[2])
    if deleted:
        commit(session, argv[1], value)
    session.reply.boolean(deleted)


def compact(session: Session, argv: list[bytes]) -> None:
    value = _existing(session, argv[1], b"Cuckoo filter was not found")
    value.content.compact(True)
    commit(session, argv[1], value)
    session.reply.ok()


def info(session: Session, argv: list[bytes]) -> None:
    cuckoo: CuckooFilter = required(session, argv[1], CUCKOO, False, NOT_FOUND).content
    fields = {
        b"Size": 40 + 16 * len(cuckoo.tables) + cuckoo.data_bytes,  # with Redis's overhead
        b"Number of buckets": cuckoo.tables[0].buckets,
        b"Number of filters": len(cuckoo.tables),
        b"Number of items inserted": cuckoo.items,
        b"Number of items deleted": cuckoo.deletions,
        b"Bucket size": cuckoo.bucket_size,
        b"Expansion rate": cuckoo.expansion,
        b"Max iterations": cuckoo.iterations,
    }
    reply_fields(session.reply, fields)


def debug(session: Session, argv: list[bytes]) -> None:
    cuckoo: CuckooFilter = required(session, argv[1], CUCKOO, False, NOT_FOUND).content
    text = (
        f"bktsize:{cuckoo.bucket_size} buckets:{cuckoo.tables[0].buckets} items:{cuckoo.items} "
        f"deletes:{cuckoo.deletions} filters:{len(cuckoo.tables)} max_iterations:{cuckoo.iterations} "
        f"expansion:{cuckoo.expansion}"
    )
    session.reply.bulk(text.encode())


def scandump(session: Session, argv: list[bytes]) -> None:
    cursor = at_least(argv[2], 0, _BAD_POSITION)
    cuckoo: CuckooFilter = required(session, argv[1], CUCKOO, False, NOT_FOUND).content
    if cuckoo.items == 0:
        reply_chunk(session.reply, 0, None)
    elif cursor == 0:
        counts = (cuckoo.items, cuckoo.tables[0].buckets, cuckoo.deletions, len(cuckoo.tables))
        reply_chunk(
            session.reply, 1, _HEADER.pack(*counts, cuckoo.bucket_size, cuckoo.iterations, cuckoo.expansion)
        )
    else:
        reply_next_chunk(session.reply, [table.data for table in cuckoo.tables], cursor, None)


def _from_header(session: Session, header: bytes) -> CuckooFilter:
    try:
        items, buckets, deletions, tables, *options = _HEADER.unpack(header)
        cuckoo, sizes = cuckoo_from_header([tables, buckets, items, deletions, *options])
    except ValueError, struct.error:
        raise CommandError(b"Invalid header") from None
    check_size(session, sum(sizes))
    for size in sizes:
        cuckoo.extend(allocate(session, size))
    return cuckoo


def loadchunk(session: Session, argv: list[bytes]) -> None:
    cursor: int = at_least(argv[2], 1, _BAD_POSITION)
    chunk = argv[3]
    if cursor == 1:
        if lookup(session, argv[1], CUCKOO, True) is not None:
            raise CommandError(ITEM_EXISTS)
        value = ModuleValue(CUCKOO, _from_header(session, chunk))
    else:
        value = required(session, argv[1], CUCKOO, True, NOT_FOUND)
        data, start = locate([table.data for table in value.content.tables], cursor - len(chunk) - 1)
        if data is None or not chunk or start + len(chunk) > len(data):
            raise CommandError(b"Couldn't load chunk!")
        data[start : start + len(chunk)] = chunk
    commit(session, argv[1], value)
    session.reply.ok()

"""The BF.* commands."""

import struct
from typing import Final

from gossamer.base.errors import CommandError
from gossamer.commands.arguments import integer_argument_or
from gossamer.commands.session import Session
from gossamer.modules.api import ModuleValue, creation_settings, lookup
from gossamer.modules.arguments import arity_error, at_least, number, refuse_option
from gossamer.modules.probabilistic.bloom import (
    ADDED,
    FULL,
    HASH_64,
    NONSCALING,
    NOT_ROUNDED,
    BloomFilter,
    Layer,
    bits_per_item,
    layer_bytes,
    new_layer,
)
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
    reply_number,
    required,
)
from gossamer.modules.probabilistic.declarations import BLOOM
from gossamer.modules.probabilistic.storage import check_bloom, check_layer

_DEFAULT_ERROR: Final = 0.01
_DEFAULT_CAPACITY: Final = 100
_DEFAULT_EXPANSION: Final = 2
_BUILT_IN: Final = (_DEFAULT_ERROR, _DEFAULT_CAPACITY, _DEFAULT_EXPANSION)
_BAD_DATA: Final = b"ERR received bad data"
_BAD_ARGUMENT: Final = b"Bad argument received"
_HEADER: Final = struct.Struct("<QIII")  # items, layers, flags, expansion
_LAYER: Final = struct.Struct("<QQQddIQB")  # bytes, bits, items, error, bits per item, hashes, capacity, 0
_INFO_OPTIONS: Final = (b"CAPACITY", b"SIZE", b"FILTERS", b"ITEMS", b"EXPANSION")


def _grow(session: Session, bloom: BloomFilter, capacity: int, error: float) -> None:
    bloom.extend(new_layer(capacity, error, allocate(session, layer_bytes(capacity, error))))


def _create(session: Session, error: float, capacity: int, expansion: int, scales: bool) -> ModuleValue:
    if expansion > 0xFFFFFFFF:
        raise CommandError(b"ERR bad expansion")
    bloom = BloomFilter(NOT_ROUNDED | HASH_64 | (0 if scales else NONSCALING), expansion)
    _grow(session, bloom, capacity, error / 2 if scales else error)
    return ModuleValue(BLOOM, bloom)


def _defaults(session: Session) -> tuple[float, int, int]:
    """The error rate, capacity and expansion of a new filter. With an expansion of 0 it does not scale."""
    settings = creation_settings(session)
    if settings is None:
        return _BUILT_IN
    return settings.bf_error_rate, settings.bf_initial_size, settings.bf_expansion_factor


def _create_for_items(
    session: Session, key: bytes, error: float, capacity: int, expansion: int, scales: bool
) -> tuple[ModuleValue, list[bytes]]:
    """A new filter and, if a directive may have shaped it, the command to propagate with its items."""
    scales = scales and expansion > 0
    expansion = expansion or _DEFAULT_EXPANSION
    value = _create(session, error, capacity, expansion, scales)
    if _defaults(session) == _BUILT_IN:
        return value, []
    head = [b"BF.INSERT", key, b"ERROR", b"%r" % error, b"CAPACITY", b"%d" % capacity]
    head += [b"EXPANSION", b"%d" % expansion]
    return value, head + ([b"ITEMS"] if scales else [b"NONSCALING", b"ITEMS"])


def _create_default(session: Session, key: bytes) -> tuple[ModuleValue, list[bytes]]:
    error, capacity, expansion = _defaults(session)
    return _create_for_items(session, key, error, capacity, expansion, True)


def _add(session: Session, bloom: BloomFilter, item: bytes) -> bool:
    outcome = bloom.add(item)
    if outcome == FULL:
        if bloom.flags & NONSCALING:
            raise CommandError(b"ERR non scaling filter is full")
        last = bloom.layers[-1]
        _grow(session, bloom, last.capacity * bloom.expansion, last.error / 2)
        outcome = bloom.add(item)
    return outcome == ADDED


def _add_all(session: Session, argv: list[bytes], first: int, value: ModuleValue, head: list[bytes]) -> None:
    """Add the items from argv[first] on, and reply. Stops at the first item that fails.

    `head`, unless it is empty, is propagated in place of the arguments before the items.
    """
    added: list[bool] = []
    failure = b""
    try:
        for item in argv[first:]:
            added.append(_add(session, value.content, item))
    except CommandError as error:
        failure = error.message
    if any(added):
        commit(session, argv[1], value)
        if failure or head:
            session.propagate((head or argv[:first]) + argv[first : first + len(added)])
    session.reply.array(len(added) + bool(failure))
    for outcome in added:
        session.reply.boolean(outcome)
    if failure:
        session.reply.error(failure)


def reserve(session: Session, argv: list[bytes]) -> None:
    error = number(argv[2], b"ERR bad error rate")
    if not 0.0 < error < 1.0:
        raise CommandError(b"ERR (0 < error rate range < 1) ")
    capacity = at_least(argv[3], 1, b"ERR bad capacity", b"ERR (capacity should be larger than 0)")
    expansion = 0
    scales = True
    words = iter(argv[4:])
    for word in words:
        if word.upper() == b"NONSCALING":
            scales = False
        elif word.upper() == b"EXPANSION":
            text = next(words, None)
            if text is None:
                raise CommandError(b"ERR no expansion")
            expansion = at_least(
                text, 1, b"ERR bad expansion", b"ERR expansion should be greater or equal to 1"
            )
        else:
            refuse_option(session, word)
    if expansion and not scales:
        raise CommandError(b"Nonscaling filters cannot expand")
    if lookup(session, argv[1], BLOOM, True) is not None:
        raise CommandError(ITEM_EXISTS)
    explicit: list[bytes] = []
    if scales and not expansion:
        expansion = _defaults(session)[2]
        scales = expansion > 0
        if expansion != _DEFAULT_EXPANSION:
            explicit = [b"EXPANSION", b"%d" % expansion] if scales else [b"NONSCALING"]
    commit(session, argv[1], _create(session, error, capacity, expansion or _DEFAULT_EXPANSION, scales))
    if explicit:
        session.propagate(argv + explicit)
    session.reply.ok()


def add(session: Session, argv: list[bytes]) -> None:
    value = lookup(session, argv[1], BLOOM, True)
    if value is None:
        value, head = _create_default(session, argv[1])
        if head:
            session.propagate([*head, argv[2]])
    added = _add(session, value.content, argv[2])
    if added:
        commit(session, argv[1], value)
    session.reply.boolean(added)


def madd(session: Session, argv: list[bytes]) -> None:
    value = lookup(session, argv[1], BLOOM, True)
    head: list[bytes] = []
    if value is None:
        value, head = _create_default(session, argv[1])
    _add_all(session, argv, 2, value, head)


def insert(session: Session, argv: list[bytes]) -> None:
    error, capacity, expansion = _defaults(session)
    flags = set()
    at = 2
    while at < len(argv) - 1 and (word := argv[at].upper()) != b"ITEMS":
        at += 1
        if word in (b"NOCREATE", b"NONSCALING"):
            flags.add(word)
            continue
        if word == b"ERROR":
            error = number(argv[at], b"Bad error rate")
        elif word == b"CAPACITY":
            capacity = at_least(argv[at], 1, b"Bad capacity", _BAD_ARGUMENT)
        elif word == b"EXPANSION":
            expansion = at_least(argv[at], 1, b"Bad expansion", _BAD_ARGUMENT)
        else:
            raise CommandError(b"Unknown argument received")
        at += 1
    if at >= len(argv) - 1:
        raise arity_error(argv)
    if not 0.0 < error < 1.0:
        raise CommandError(_BAD_ARGUMENT)
    value = lookup(session, argv[1], BLOOM, True)
    head: list[bytes] = []
    if value is None:
        if b"NOCREATE" in flags:
            raise CommandError(NOT_FOUND)
        value, head = _create_for_items(
            session, argv[1], error, capacity, expansion, b"NONSCALING" not in flags
        )
    _add_all(session, argv, at + 1, value, head)


def exists(session: Session, argv: list[bytes]) -> None:
    bloom: BloomFilter | None = content_or_none(session, argv[1], BLOOM)
    for item in argv[2:]:
        session.reply.boolean(bloom is not None and bloom.contains(item))


def mexists(session: Session, argv: list[bytes]) -> None:
    session.reply.array(len(argv) - 2)
    exists(session, argv)


def card(session: Session, argv: list[bytes]) -> None:
    value = lookup(session, argv[1], BLOOM, False)
    session.reply.integer(0 if value is None else value.content.items)


def info(session: Session, argv: list[bytes]) -> None:
    if len(argv) > 3:
        raise arity_error(argv)
    bloom: BloomFilter = required(session, argv[1], BLOOM, False, NOT_FOUND).content
    fields = {
        b"Capacity": sum(layer.capacity for layer in bloom.layers),
        b"Size": 32 + 64 * len(bloom.layers) + bloom.data_bytes,  # with Redis's overhead
        b"Number of filters": len(bloom.layers),
        b"Number of items inserted": bloom.items,
        b"Expansion rate": None if bloom.flags & NONSCALING else bloom.expansion,
    }
    if len(argv) == 2:
        reply_fields(session.reply, fields)
        return
    if argv[2].upper() not in _INFO_OPTIONS:
        raise CommandError(b"Invalid information value")
    name = list(fields)[_INFO_OPTIONS.index(argv[2].upper())]
    if session.reply.protocol == 2:
        session.reply.array(1)
        reply_number(session.reply, fields[name])
    else:
        reply_fields(session.reply, {name: fields[name]})


def debug(session: Session, argv: list[bytes]) -> None:
    bloom: BloomFilter = required(session, argv[1], BLOOM, False, NOT_FOUND).content
    lines = [
        b"bytes:%d bits:%d hashes:%d hashwidth:64 capacity:%d size:%d ratio:%g"
        % (len(layer.data), layer.bits, layer.hashes, layer.capacity, layer.items, layer.error)
        for layer in bloom.layers
    ]
    session.reply.bulk_array([b"size:%d" % bloom.items, *lines])


def scandump(session: Session, argv: list[bytes]) -> None:
    bloom: BloomFilter = required(session, argv[1], BLOOM, False, NOT_FOUND).content
    cursor = integer_argument_or(argv[2], b"Second argument must be numeric")
    if cursor != 0:
        reply_next_chunk(session.reply, [layer.data for layer in bloom.layers], cursor, b"")
        return
    header = _HEADER.pack(bloom.items, len(bloom.layers), bloom.flags, bloom.expansion)
    for layer in bloom.layers:
        sizes = (len(layer.data), layer.bits, layer.items)
        header += _LAYER.pack(
            *sizes, layer.error, bits_per_item(layer.error), layer.hashes, layer.capacity, 0
        )
    reply_chunk(session.reply, 1, header)


def _from_header(session: Session, header: bytes) -> BloomFilter:
    total, count, flags, expansion = _HEADER.unpack_from(header)
    layers = list(_LAYER.iter_unpack(header[_HEADER.size :]))
    if len(layers) != count:
        raise ValueError("wrong number of layers")
    check_size(session, sum(fields[0] for fields in layers))
    bloom = BloomFilter(flags, expansion)
    for size, bits, items, error, _, hashes, capacity, exponent in layers:
        check_layer(capacity, error, hashes, bits, exponent, size)
        layer = Layer(capacity, error, hashes, bits, allocate(session, size))
        layer.items = items
        bloom.extend(layer)
    check_bloom(bloom, total)
    return bloom


def loadchunk(session: Session, argv: list[bytes]) -> None:
    cursor: int = integer_argument_or(argv[2], b"ERR Second argument must be numeric")
    chunk = argv[3]
    value = lookup(session, argv[1], BLOOM, True)
    if value is None:
        if cursor != 1:
            raise CommandError(NOT_FOUND)
        try:
            value = ModuleValue(BLOOM, _from_header(session, chunk))
        except ValueError, struct.error:
            raise CommandError(_BAD_DATA) from None
    else:
        if cursor <= len(chunk):
            raise CommandError(_BAD_DATA)
        data, start = locate([layer.data for layer in value.content.layers], cursor - len(chunk) - 1)
        if data is None:
            raise CommandError(b"ERR invalid offset - no link found")
        if start + len(chunk) > len(data):
            raise CommandError(b"ERR invalid chunk - Too big for current filter")
        data[start : start + len(chunk)] = chunk
    commit(session, argv[1], value)
    session.reply.ok()

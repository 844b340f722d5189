"""The TOPK.* commands."""

from typing import Final

from gossamer.base.errors import CommandError
from gossamer.base.numbers import parse_int64
from gossamer.commands.session import Session
from gossamer.modules.api import ModuleValue
from gossamer.modules.arguments import arity_error, at_least, number
from gossamer.modules.probabilistic.common import allocate, check_size, commit, reply_fields, required
from gossamer.modules.probabilistic.declarations import TOP_K
from gossamer.modules.probabilistic.storage import HEAP_ENTRY
from gossamer.modules.probabilistic.top_k import BUCKET_BYTES, TopK

_MISSING: Final = b"TopK: key does not exist"
_BAD_DECAY: Final = b"TopK: invalid decay value. must be '<= 1' & '> 0'"
_MAX_INCREMENT: Final = 100_000
_BAD_INCREMENT: Final = (
    b"TopK: increment must be an integer greater or equal to 0 and smaller or equal to 100,000"
)


def _read(session: Session, key: bytes) -> TopK:
    top: TopK = required(session, key, TOP_K, False, _MISSING).content
    return top


def reserve(session: Session, argv: list[bytes]) -> None:
    if len(argv) not in (3, 6):
        raise arity_error(argv)
    if session.db.find_write(argv[1]):
        raise CommandError(b"TopK: key already exists")
    k: int = at_least(argv[2], 1, b"TopK: invalid k")
    width, depth, decay = 8, 7, 0.9
    if len(argv) == 6:
        width = at_least(argv[3], 1, b"TopK: invalid width")
        depth = at_least(argv[4], 1, b"TopK: invalid depth")
        decay = number(argv[5], _BAD_DECAY)
        if not 0.0 < decay <= 1.0:
            raise CommandError(_BAD_DECAY)
    check_size(session, width * depth * BUCKET_BYTES + k * HEAP_ENTRY.size)
    data = allocate(session, width * depth * BUCKET_BYTES)
    commit(session, argv[1], ModuleValue(TOP_K, TopK(k, width, depth, decay, data)))
    session.reply.ok()


def _reply_expelled(session: Session, length: int, expelled: list[bytes | None]) -> None:
    session.reply.array(length)
    for item in expelled:
        session.reply.bulk_or_null(item)


def add(session: Session, argv: list[bytes]) -> None:
    value = required(session, argv[1], TOP_K, True, _MISSING)
    top: TopK = value.content
    expelled = [top.add(item, 1) for item in argv[2:]]
    commit(session, argv[1], value)
    _reply_expelled(session, len(expelled), expelled)


def incrby(session: Session, argv: list[bytes]) -> None:
    """TOPK.INCRBY. Stops at the first invalid increment, whose error ends the reply."""
    if len(argv) % 2:
        raise arity_error(argv)
    value = required(session, argv[1], TOP_K, True, _MISSING)
    top: TopK = value.content
    expelled = []
    at = 2
    while at < len(argv):
        found, amount = parse_int64(argv[at + 1])
        if not found or not 0 <= amount <= _MAX_INCREMENT:
            break
        expelled.append(top.add(argv[at], amount))
        at += 2
    if expelled:
        commit(session, argv[1], value)
        session.propagate(argv[:at])
    _reply_expelled(session, len(expelled) + (at < len(argv)), expelled)
    if at < len(argv):
        session.reply.error(_BAD_INCREMENT)


def query(session: Session, argv: list[bytes]) -> None:
    top = _read(session, argv[1])
    session.reply.array(len(argv) - 2)
    for item in argv[2:]:
        session.reply.boolean(top.position_of(item) >= 0)


def count(session: Session, argv: list[bytes]) -> None:
    top = _read(session, argv[1])
    session.reply.array(len(argv) - 2)
    for item in argv[2:]:
        session.reply.integer(top.count(item))


def list_items(session: Session, argv: list[bytes]) -> None:
    if len(argv) > 3:
        raise arity_error(argv)
    with_counts = len(argv) == 3
    if with_counts and argv[2].upper() != b"WITHCOUNT":
        raise CommandError(b"WITHCOUNT keyword expected")
    top = _read(session, argv[1])
    ranked = sorted((-count, at, item) for at, (item, count) in enumerate(top.entries()) if count)
    session.reply.array(len(ranked) * (2 if with_counts else 1))
    for negated, _, item in ranked:
        session.reply.bulk(item)
        if with_counts:
            session.reply.integer(-negated)


def info(session: Session, argv: list[bytes]) -> None:
    top = _read(session, argv[1])
    reply_fields(
        session.reply, {b"k": len(top.items), b"width": top.width, b"depth": top.depth, b"decay": top.decay}
    )

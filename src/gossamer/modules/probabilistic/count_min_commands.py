"""The CMS.* commands."""

import math
from typing import Final

from gossamer.base.errors import CommandError
from gossamer.commands.arguments import integer_argument_or
from gossamer.commands.session import Session
from gossamer.modules.api import ModuleValue
from gossamer.modules.arguments import arity_error, at_least, number
from gossamer.modules.probabilistic.common import allocate, commit, reply_fields, required
from gossamer.modules.probabilistic.count_min import COUNTER_BYTES, SATURATED, CountMinSketch
from gossamer.modules.probabilistic.declarations import COUNT_MIN

_MISSING: Final = b"CMS: key does not exist"


def _require_new(session: Session, key: bytes) -> None:
    if session.db.find_write(key):
        raise CommandError(b"CMS: key already exists")


def _create(session: Session, key: bytes, width: int, depth: int) -> None:
    data = allocate(session, width * depth * COUNTER_BYTES)
    commit(session, key, ModuleValue(COUNT_MIN, CountMinSketch(width, depth, 0, data)))
    session.reply.ok()


def _probability(word: bytes, invalid: bytes) -> float:
    value = number(word, invalid)
    if not 1e-300 < value < 1.0:
        raise CommandError(invalid)
    return value


def initbydim(session: Session, argv: list[bytes]) -> None:
    _require_new(session, argv[1])
    width = at_least(argv[2], 1, b"CMS: invalid width")
    _create(session, argv[1], width, at_least(argv[3], 1, b"CMS: invalid depth"))


def initbyprob(session: Session, argv: list[bytes]) -> None:
    _require_new(session, argv[1])
    error = _probability(argv[2], b"CMS: invalid overestimation value")
    failure = _probability(argv[3], b"CMS: invalid prob value")
    _create(session, argv[1], math.ceil(2 / error), math.ceil(-math.log2(failure)))


def incrby(session: Session, argv: list[bytes]) -> None:
    if len(argv) % 2:
        raise arity_error(argv)
    value = required(session, argv[1], COUNT_MIN, True, _MISSING)
    sketch: CountMinSketch = value.content
    amounts = [
        at_least(word, 0, b"CMS: Cannot parse number", b"CMS: Number cannot be negative")
        for word in argv[3::2]
    ]
    counts = [sketch.increase(argv[2 + 2 * index], amount) for index, amount in enumerate(amounts)]
    commit(session, argv[1], value)
    session.reply.array(len(counts))
    for count in counts:
        if count == SATURATED:
            session.reply.error(b"CMS: INCRBY overflow")
        else:
            session.reply.integer(count)


def query(session: Session, argv: list[bytes]) -> None:
    sketch: CountMinSketch = required(session, argv[1], COUNT_MIN, False, _MISSING).content
    session.reply.array(len(argv) - 2)
    for item in argv[2:]:
        session.reply.integer(sketch.count(item))


def merge(session: Session, argv: list[bytes]) -> None:
    value = required(session, argv[1], COUNT_MIN, True, _MISSING)
    sketch: CountMinSketch = value.content
    count: int = at_least(argv[2], 1, b"CMS: invalid numkeys", b"CMS: Number of keys must be positive")
    if len(argv) == 3 + count:
        weights = [1] * count
    elif len(argv) == 4 + 2 * count and argv[3 + count].upper() == b"WEIGHTS":
        weights = [integer_argument_or(word, b"CMS: invalid weight value") for word in argv[4 + count :]]
    elif any(word.upper() == b"WEIGHTS" for word in argv[3:]):
        raise CommandError(b"CMS: wrong number of keys/weights")
    else:
        raise CommandError(b"CMS: wrong number of keys")
    sources = []
    for key in argv[3 : 3 + count]:
        source: CountMinSketch = required(session, key, COUNT_MIN, True, _MISSING).content
        if source.width != sketch.width or source.depth != sketch.depth:
            raise CommandError(b"CMS: width/depth is not equal")
        sources.append(source)
    if not sketch.merge(sources, weights):
        raise CommandError(b"CMS: MERGE overflow")
    commit(session, argv[1], value)
    session.reply.ok()


def info(session: Session, argv: list[bytes]) -> None:
    sketch: CountMinSketch = required(session, argv[1], COUNT_MIN, False, _MISSING).content
    reply_fields(session.reply, {b"width": sketch.width, b"depth": sketch.depth, b"count": sketch.total})

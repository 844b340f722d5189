"""The TDIGEST.* commands."""

import math
from collections.abc import Callable
from typing import Final

from gossamer.base.errors import CommandError
from gossamer.commands.session import Session
from gossamer.modules.api import ModuleValue, lookup
from gossamer.modules.arguments import arity_error, at_least, finite_number, number
from gossamer.modules.probabilistic.common import commit, reply_fields, required
from gossamer.modules.probabilistic.declarations import T_DIGEST
from gossamer.modules.probabilistic.t_digest import MAX_COMPRESSION, MAX_WEIGHT, NODE_BYTES, TDigest

_ERROR: Final = b"ERR T-Digest: "
_MISSING: Final = _ERROR + b"key does not exist"
_WRONG_KEYWORD: Final = _ERROR + b"wrong keyword"
_OVERFLOW: Final = _ERROR + b"overflow detected"
_BAD_VALUE: Final = _ERROR + b"error parsing val parameter"
_INFINITE_VALUE: Final = _ERROR + b"val parameter needs to be a finite number"
_DEFAULT_COMPRESSION: Final = 100


def _read(session: Session, key: bytes) -> TDigest:
    digest: TDigest = required(session, key, T_DIGEST, False, _MISSING).content
    return digest.for_reading() if session.state.has_child else digest


def _positive(word: bytes, name: bytes) -> int:
    return at_least(
        word, 1, _ERROR + b"error parsing " + name, _ERROR + name + b" needs to be a positive integer"
    )


def _compression(word: bytes) -> int:
    compression = _positive(word, b"compression parameter")
    if compression > MAX_COMPRESSION:
        raise CommandError(_ERROR + b"compression parameter must be at most %d" % MAX_COMPRESSION)
    return compression


def _numbers(words: list[bytes], name: bytes) -> list[float]:
    unreadable = _ERROR + b"error parsing " + name
    return [number(word, unreadable) for word in words]


def _replace(session: Session, key: bytes, digest: TDigest) -> None:
    commit(session, key, ModuleValue(T_DIGEST, digest))
    session.reply.ok()


def create(session: Session, argv: list[bytes]) -> None:
    if len(argv) not in (2, 4):
        raise arity_error(argv)
    if lookup(session, argv[1], T_DIGEST, True) is not None:
        raise CommandError(_ERROR + b"key already exists")
    if len(argv) == 4 and argv[2].upper() != b"COMPRESSION":
        raise CommandError(_WRONG_KEYWORD)
    _replace(session, argv[1], TDigest(_compression(argv[3]) if len(argv) == 4 else _DEFAULT_COMPRESSION))


def reset(session: Session, argv: list[bytes]) -> None:
    _replace(
        session, argv[1], TDigest(required(session, argv[1], T_DIGEST, True, _MISSING).content.compression)
    )


def add(session: Session, argv: list[bytes]) -> None:
    value = required(session, argv[1], T_DIGEST, True, _MISSING)
    digest: TDigest = value.content
    values = [finite_number(word, _BAD_VALUE, _INFINITE_VALUE) for word in argv[2:]]
    if digest.total + len(values) >= MAX_WEIGHT:
        raise CommandError(_OVERFLOW)
    digest.add(values)
    commit(session, argv[1], value)
    session.reply.ok()


def merge(session: Session, argv: list[bytes]) -> None:
    existing = lookup(session, argv[1], T_DIGEST, True)
    end = 3 + _positive(argv[2], b"numkeys")
    if end > len(argv):
        raise arity_error(argv)
    compression = 0
    words = iter(argv[end:])
    for word in words:
        if word.upper() == b"OVERRIDE":
            existing = None
        elif word.upper() != b"COMPRESSION":
            raise CommandError(_WRONG_KEYWORD)
        elif (text := next(words, None)) is None:
            raise arity_error(argv)
        else:
            compression = _compression(text)
    sources: list[TDigest] = [required(session, key, T_DIGEST, True, _MISSING).content for key in argv[3:end]]
    if existing is not None:
        sources.insert(0, existing.content)
        compression = compression or sources[0].compression
    if sum(source.total for source in sources) >= MAX_WEIGHT:
        raise CommandError(_OVERFLOW)
    merged = TDigest(compression or max(source.compression for source in sources))
    for source in sources:
        merged.absorb(source)
    _replace(session, argv[1], merged)


def minimum(session: Session, argv: list[bytes]) -> None:
    digest = _read(session, argv[1])
    session.reply.double(digest.minimum if digest.total else math.nan)


def maximum(session: Session, argv: list[bytes]) -> None:
    digest = _read(session, argv[1])
    session.reply.double(digest.maximum if digest.total else math.nan)


def _reply_estimates(
    session: Session, digest: TDigest, inputs: list[float], estimate: Callable[[float], float]
) -> None:
    session.reply.array(len(inputs))
    for each in inputs:
        session.reply.double(estimate(each) if digest.total else math.nan)


def quantile(session: Session, argv: list[bytes]) -> None:
    digest = _read(session, argv[1])
    shares = _numbers(argv[2:], b"quantile")
    if min(shares) < 0.0 or max(shares) > 1.0:
        raise CommandError(_ERROR + b"quantile should be in [0,1]")
    _reply_estimates(session, digest, [share * digest.total for share in shares], digest.value_at)


def cdf(session: Session, argv: list[bytes]) -> None:
    digest = _read(session, argv[1])
    values = _numbers(argv[2:], b"cdf")
    _reply_estimates(session, digest, values, lambda value: digest.weight_below(value) / digest.total)


def _rank_of(digest: TDigest, value: float, reverse: bool) -> int:
    if not digest.total:
        return -2
    if not digest.minimum <= value <= digest.maximum:
        return int(digest.total) if (value < digest.minimum) == reverse else -1
    below = digest.weight_below(value)
    return math.ceil((digest.total - below if reverse else below) - 0.5)


def rank(session: Session, argv: list[bytes], reverse: bool = False) -> None:
    digest = _read(session, argv[1])
    values = _numbers(argv[2:], b"value")
    session.reply.array(len(values))
    for value in values:
        session.reply.integer(_rank_of(digest, value, reverse))


def revrank(session: Session, argv: list[bytes]) -> None:
    rank(session, argv, True)


def _value_by_rank(digest: TDigest, position: float, reverse: bool) -> float:
    if position >= digest.total:
        return -math.inf if reverse else math.inf
    return digest.value_at(digest.total - 1 - position if reverse else position)


def byrank(session: Session, argv: list[bytes], reverse: bool = False) -> None:
    digest = _read(session, argv[1])
    errors = (_ERROR + b"error parsing rank", _ERROR + b"rank needs to be non negative")
    ranks = [float(at_least(word, 0, *errors)) for word in argv[2:]]
    _reply_estimates(session, digest, ranks, lambda position: _value_by_rank(digest, position, reverse))


def byrevrank(session: Session, argv: list[bytes]) -> None:
    byrank(session, argv, True)


def trimmed_mean(session: Session, argv: list[bytes]) -> None:
    digest = _read(session, argv[1])
    low = number(argv[2], _ERROR + b"error parsing low_cut_percentile")
    high = number(argv[3], _ERROR + b"error parsing high_cut_percentile")
    if not (0.0 <= low <= 1.0 and 0.0 <= high <= 1.0):
        raise CommandError(_ERROR + b"low_cut_percentile and high_cut_percentile should be in [0,1]")
    if low >= high:
        raise CommandError(_ERROR + b"low_cut_percentile should be lower than high_cut_percentile")
    session.reply.double(digest.trimmed_mean(low, high) if digest.total else math.nan)


def info(session: Session, argv: list[bytes]) -> None:
    digest = _read(session, argv[1])
    fields = {
        b"Compression": digest.compression,
        b"Capacity": digest.capacity,
        b"Merged nodes": digest.merged_count,
        b"Unmerged nodes": digest.count - digest.merged_count,
        b"Merged weight": int(digest.merged_total),
        b"Unmerged weight": int(digest.total - digest.merged_total),
        b"Observations": int(digest.total),
        b"Total compressions": digest.compressions,
        b"Memory usage": 8 + digest.capacity * NODE_BYTES,  # what Redis reserves
    }
    reply_fields(session.reply, fields)

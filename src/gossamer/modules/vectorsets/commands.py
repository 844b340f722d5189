"""The commands of vector sets."""

from binascii import crc32
from typing import Final

import numpy as np

from gossamer.datatypes.score_index import AFTER_MEMBER, BEFORE_MEMBER
from gossamer.modules.api import CommandError, ModuleValue, Session, lookup
from gossamer.modules.vectorsets.arguments import (
    Query,
    VaddArguments,
    check_finite,
    integer,
    read_vector,
    wrong_arity,
)
from gossamer.modules.vectorsets.declarations import VECTOR_SET
from gossamer.modules.vectorsets.graph import ROW, distances_of
from gossamer.modules.vectorsets.sets import VectorSet
from gossamer.modules.vectorsets.vectors import (
    INT8,
    MAX_PROJECTION_CELLS,
    QUANTIZATION_NAMES,
    Array,
    project,
    projection_matrix,
)

_WRONG_DIMENSIONS: Final = b"ERR Vector dimension mismatch - got %d but set has %d"
_WRONG_INPUT: Final = b"ERR Input dimension mismatch for projection - got %d but projection expects %d"
_RANDOM_BATCH: Final = 1000


def _read(session: Session, key: bytes) -> VectorSet | None:
    value = lookup(session, key, VECTOR_SET, False)
    return None if value is None else value.content


def _element(session: Session, argv: list[bytes], for_write: bool = False) -> tuple[ModuleValue, int] | None:
    value = lookup(session, argv[1], VECTOR_SET, for_write)
    row = None if value is None else value.content.rows.get(argv[2])
    return None if value is None or row is None else (value, row)


def _save(session: Session, key: bytes, value: ModuleValue) -> None:
    """Store a changed set, or delete it if it is empty. Like Redis, this publishes no keyspace event."""
    if value.content.names:
        session.db.store(key, value)
    else:
        session.db.delete(key)
    session.changed(key, 0, b"")


def _new_set(addition: VaddArguments) -> VectorSet:
    inputs = len(addition.vector)
    if inputs * addition.reduced > MAX_PROJECTION_CELLS:
        raise CommandError(b"ERR REDUCE needs a matrix of more than %d numbers" % MAX_PROJECTION_CELLS)
    projection = projection_matrix(inputs, addition.reduced) if addition.reduced else None
    return VectorSet(addition.reduced or inputs, addition.quantization, addition.m, projection)


def _check_fit(content: VectorSet, addition: VaddArguments) -> None:
    given, dimensions = len(addition.vector), content.vectors.dimensions
    if addition.quantization != content.vectors.quantization:
        raise CommandError(b"ERR asked quantization mismatch with existing vector set")
    if addition.m != content.graph.m:
        raise CommandError(b"ERR asked M value mismatch with existing vector set")
    if (given if content.projection is None else addition.reduced) != dimensions:
        raise CommandError(_WRONG_DIMENSIONS % (given, dimensions))
    if addition.reduced and content.projection is None:
        raise CommandError(b"ERR cannot add projection to existing set without projection")


def _projected(content: VectorSet, vector: Array) -> Array:
    if content.projection is None:
        raise CommandError(_WRONG_DIMENSIONS % (len(vector), content.vectors.dimensions))
    if len(vector) != content.input_dimensions():
        raise CommandError(_WRONG_INPUT % (len(vector), content.input_dimensions()))
    return project(content.projection, vector)


def vadd(session: Session, argv: list[bytes]) -> None:
    with np.errstate(all="ignore"):
        addition = VaddArguments(argv)
        if not session.state.is_replaying():  # Redis accepts such vectors
            check_finite(addition.vector)
        value = lookup(session, argv[1], VECTOR_SET, True) or ModuleValue(VECTOR_SET, _new_set(addition))
        content: VectorSet = value.content
        _check_fit(content, addition)
        vector = _projected(content, addition.vector) if addition.reduced else addition.vector
        added = content.add(addition.name, vector, addition.attributes, addition.width)
    _save(session, argv[1], value)
    session.reply.boolean(added)


def vrem(session: Session, argv: list[bytes]) -> None:
    if found := _element(session, argv, True):
        value, row = found
        with np.errstate(all="ignore"):
            value.content.remove(row)
        _save(session, argv[1], value)
    session.reply.boolean(found is not None)


def vsetattr(session: Session, argv: list[bytes]) -> None:
    if found := _element(session, argv, True):
        value, row = found
        value.content.set_attributes(row, argv[3])
        _save(session, argv[1], value)
    session.reply.boolean(found is not None)


def vgetattr(session: Session, argv: list[bytes]) -> None:
    found = _element(session, argv)
    session.reply.bulk_or_null(found[0].content.attributes[found[1]] or None if found else None)


def _reply_hits(session: Session, content: VectorSet, hits: Array, scores: bool, attributes: bool) -> None:
    reply = session.reply
    if reply.protocol == 3 and (scores or attributes):
        reply.map(len(hits))
    else:
        reply.array(len(hits) * (1 + scores + attributes))
    for row, distance in zip((hits & ROW).tolist(), distances_of(hits).tolist(), strict=True):
        reply.bulk(content.names[row])
        if scores and attributes and reply.protocol == 3:
            reply.array(2)
        if scores:
            reply.double(1 - distance / 2)
        if attributes:
            reply.bulk_or_null(content.attributes[row] or None)


def _query_vector(content: VectorSet, argv: list[bytes]) -> tuple[Array, int]:
    if argv[2].upper() == b"ELE":
        if argv[3] not in content.rows:
            raise CommandError(b"ERR element not found in set")
        return content.vectors.decode(content.rows[argv[3]]), 4
    vector, end = read_vector(argv, 2)
    check_finite(vector)
    reduced = len(vector) == content.vectors.dimensions != content.input_dimensions()
    return vector if reduced else _projected(content, vector), end


def vsim(session: Session, argv: list[bytes]) -> None:
    content = _read(session, argv[1])
    if content is None:
        session.reply.array(0)
        return
    with np.errstate(all="ignore"):
        vector, end = _query_vector(content, argv)
        query = Query(argv[end:])
        # FILTER-EF counts visited elements, and each visit tests all of that element's neighbors.
        limit = (query.filter_effort or 100 * query.count) * content.graph.capacity(0)
        width = min(query.width, limit) if query.filter else query.width
        if b"TRUTH" in query.flags:
            width = len(content.names) + 1
        accepts = query.filter.accepts if query.filter else None
        hits = content.nearest(vector, query.count, width, 2 * query.epsilon, accepts, limit)
    _reply_hits(session, content, hits, b"WITHSCORES" in query.flags, b"WITHATTRIBS" in query.flags)


def vlinks(session: Session, argv: list[bytes]) -> None:
    if [word.upper() for word in argv[3:]] not in ([], [b"WITHSCORES"]):
        raise wrong_arity(argv)
    found = _element(session, argv)
    if found is None:
        session.reply.null()
        return
    content: VectorSet = found[0].content
    layers = content.graph.links_of(found[1])
    session.reply.array(len(layers))
    for hits in reversed(layers):
        _reply_hits(session, content, np.array(sorted(hits), np.int64), len(argv) > 3, False)


def vemb(session: Session, argv: list[bytes]) -> None:
    if any(word.upper() != b"RAW" for word in argv[3:]):
        raise CommandError(b"ERR invalid option")
    reply = session.reply
    found = _element(session, argv)
    if found is None:
        reply.null()
        return
    vectors = found[0].content.vectors
    if len(argv) > 3:
        code, norm, peak = vectors.get(found[1])
        numbers = [norm, peak] if vectors.quantization == INT8 else [norm]
        reply.array(2 + len(numbers))
        reply.simple(QUANTIZATION_NAMES[vectors.quantization])
        reply.bulk(code.tobytes())
    else:
        with np.errstate(all="ignore"):
            numbers = vectors.decode(found[1]).tolist()
        reply.array(len(numbers))
    for number in numbers:
        reply.double(float(number))


def vcard(session: Session, argv: list[bytes]) -> None:
    content = _read(session, argv[1])
    session.reply.integer(len(content.names) if content else 0)


def vdim(session: Session, argv: list[bytes]) -> None:
    content = _read(session, argv[1])
    if content is None:
        raise CommandError(b"ERR key does not exist")
    session.reply.integer(content.vectors.dimensions)


def vismember(session: Session, argv: list[bytes]) -> None:
    session.reply.boolean(_element(session, argv) is not None)


def vinfo(session: Session, argv: list[bytes]) -> None:
    content = _read(session, argv[1])
    reply = session.reply
    if content is None:
        reply.null_array()
        return
    numbers = {
        b"hnsw-m": content.graph.m,
        b"vector-dim": content.vectors.dimensions,
        b"projection-input-dim": content.input_dimensions(),
        b"size": len(content.names),
        b"max-level": len(content.graph.layers) - 1,
        b"attributes-count": content.attribute_count,
        b"vset-uid": crc32(argv[1]),
        b"hnsw-max-node-uid": content.insertions,
    }
    reply.map(1 + len(numbers))
    reply.simple(b"quant-type")
    reply.simple(QUANTIZATION_NAMES[content.vectors.quantization])
    for name, number in numbers.items():
        reply.simple(name)
        reply.integer(number)


def vrandmember(session: Session, argv: list[bytes]) -> None:
    if len(argv) > 3:
        raise wrong_arity(argv)
    count = integer(argv[2], b"ERR COUNT value is not an integer") if len(argv) == 3 else None
    content = _read(session, argv[1])
    names = content.names if content else []
    reply, rng = session.reply, session.rng
    if count is None:
        reply.bulk_or_null(names[rng.below(len(names))] if names else None)
    elif count >= len(names) or not names:
        reply.bulk_array(names)
    elif count >= 0:
        reply.bulk_array([names[row] for row in rng.distinct_below(len(names), count)])
    else:
        reply.array(-count)
        while count < 0 and not session.reply.is_discarding:
            reply.bulks([names[rng.below(len(names))] for _ in range(min(-count, _RANDOM_BATCH))])
            count += _RANDOM_BATCH


def _rank(content: VectorSet, bound: bytes, after: bytes) -> int:
    """The number of names before a range bound. An equal name counts if the bound starts with the bracket `after`."""
    if len(bound) == 1:
        return 0 if bound == b"-" else len(content.names)
    return content.ordered.cut(AFTER_MEMBER if bound[:1] == after else BEFORE_MEMBER, 0.0, bound[1:])


def vrange(session: Session, argv: list[bytes]) -> None:
    if len(argv) > 5:
        raise wrong_arity(argv)
    limit = integer(argv[4], b"ERR invalid COUNT value") if len(argv) == 5 else -1
    for side, bound in ((b"start", argv[2]), (b"end", argv[3])):
        if bound not in (b"-", b"+") and (len(bound) < 2 or bound[0] not in b"[("):
            raise CommandError(b"ERR invalid %b range format" % side)
    if argv[2] == b"+" or argv[3] == b"-":
        raise CommandError(b"ERR '-' can only be used as first argument, '+' only as second")
    names: list[bytes] = []
    if (content := _read(session, argv[1])) and limit:
        start = _rank(content, argv[2], b"(")
        count = _rank(content, argv[3], b"[") - start
        if count > 0:
            content.ordered.collect_members(start, count if limit < 0 else min(count, limit), names)
    session.reply.bulk_array(names)

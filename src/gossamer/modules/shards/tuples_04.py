"""Translates between messages (messages.py) and the tuples of release 0.4. No other module knows those tuples.

    request:  (operation, arguments), or (b"read", (database, share, operation, arguments)) if it is on documents
    answer:   (status, result or error); the result of b"read" is (slots, result)

A connection begins with GREETING, which every release answers in this form. If the other node is of release 0.4, its
requests and answers are translated from then on. Fields that 0.4 lacks are left out.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple

from gossamer.base.errors import CommandError, ProtocolError
from gossamer.modules.shards.encoding import decode, encode
from gossamer.modules.shards.messages import (
    MALFORMED_REQUEST,
    OK,
    OLDER_RELEASE,
    Answer,
    Message,
    Request,
    failure,
    request_for,
)

GREETING: Final = encode((b"version", ()))
_MISMATCHES: Final = (
    AttributeError,
    TypeError,
    ValueError,
    ProtocolError,
)  # raised for a value of another shape


class _Form(NamedTuple):
    """Converts one kind of value in both directions."""

    to_old: Callable[[Any], Any]
    to_new: Callable[[Any], Any]


def _old_record(names: list[str], message: Message) -> tuple[Any, ...]:
    values = ((name, message.get(name)) for name in names)
    return tuple(
        _NESTED[name].to_old(value) if name in _NESTED and value is not None else value
        for name, value in values
    )


def _new_record(names: list[str], old: tuple[Any, ...]) -> Message:
    pairs = zip(names, old, strict=True)
    return {
        name: _NESTED[name].to_new(value) if name in _NESTED and value is not None else value
        for name, value in pairs
    }


def _record(names: str) -> _Form:
    """A tuple of these fields."""
    return _Form(partial(_old_record, names.split()), partial(_new_record, names.split()))


def _only(name: str) -> _Form:
    """The value of a message's one field."""
    return _Form(lambda message: message.get(name), lambda old: {name: old})


def _pairs(first: str, second: str) -> _Form:
    """One dictionary of pairs, for two fields that are dictionaries with the same keys."""
    return _Form(
        lambda message: {key: (value, message[second][key]) for key, value in message[first].items()},
        lambda old: {
            first: {key: value for key, (value, _) in old.items()},
            second: {key: value for key, (_, value) in old.items()},
        },
    )


_NOTHING: Final = _Form(lambda message: None, lambda old: {})
_CONTEXT: Final = _record("name names digest settings scorer protocol")
_TOTALS: Final = _record("count length sizes patterns best")
_SHARE: Final = _record("query departures slots copies")
_PAGE: Final = _record("position size keys columns names sources loads_all total dialect allows_partial")
_TABLE: Final = _record("keys matches total sort_columns columns names sources loads_all")
_TABLE_FIELDS: Final = 8
_HIT_COLUMNS: Final = {
    "numbers": 0.0,
    "texts": b"",
    "keys": b"",
    "distances": 0.0,
    "scores": 0.0,
    "rows": b"",
}

# The fields whose values are converted too, in whichever record they occur.
_NESTED: Final[dict[str, _Form]] = {
    "context": _Form(
        lambda data: encode(_CONTEXT.to_old(decode(data))), lambda data: encode(_CONTEXT.to_new(decode(data)))
    ),
    "totals": _TOTALS,
    "entries": _pairs("versions", "contents"),
    "fused": _record("combined text vector"),
    "passed": _record("position size"),
}


def _old_hits(message: Message) -> Any:
    if message.get("statistics") is not None:
        return [_TOTALS.to_old(message["statistics"])]
    if "matches" in message:
        return _TABLE.to_old(message)
    count = len(message["keys"])
    columns = [
        message[name] + [absent] * (count - len(message[name])) for name, absent in _HIT_COLUMNS.items()
    ]
    return message["count"], message["neighbours"], message["best"], list(zip(*columns, strict=True))


def _new_hits(old: Any) -> Message:
    """Release 0.4 tells statistics, a table and hits apart by their type and length."""
    if isinstance(old, list):
        (totals,) = old
        return {"statistics": _TOTALS.to_new(totals)}
    if len(old) == _TABLE_FIELDS:
        return dict(_TABLE.to_new(old))
    count, neighbours, best, hits = old
    columns = dict(zip(_HIT_COLUMNS, map(list, zip(*hits, strict=True)), strict=True)) if hits else {}
    return {"count": count, "neighbours": neighbours, "best": best, **columns}


def _old_spellings(message: Message) -> Any:
    return message["documents"], list(zip(message["words"], message["suggestions"], strict=True))


def _new_spellings(old: Any) -> Message:
    documents, found = old
    return {
        "documents": documents,
        "words": [word for word, _ in found],
        "suggestions": [each for _, each in found],
    }


class _Operation(NamedTuple):
    arguments: _Form
    result: _Form


_HITS: Final = _Form(_old_hits, _new_hits)
_ON_SHARES: Final = {
    b"hits": _Operation(_record("context argv totals as_arrays wants_rows keys"), _HITS),
    b"rows": _Operation(_record("context argv totals keys decided"), _HITS),
    b"fused": _Operation(_record("context argv fused keys decided"), _TABLE),
    b"fields": _Operation(_record("context keys sources loads_all dialect"), _pairs("named", "others")),
    b"profile": _Operation(_record("context argv is_search limited is_flat"), _record("tree matches")),
    b"info": _Operation(_record("context"), _only("info")),
    b"tags": _Operation(_record("context argv"), _only("tags")),
    b"documents": _Operation(_record("context argv keys"), _only("documents")),
    b"spellings": _Operation(_record("context argv"), _Form(_old_spellings, _new_spellings)),
    b"idle": _Operation(_record("context"), _only("idle_ms")),
    b"delete": _Operation(_record("context is_dry_run"), _NOTHING),
    b"series": _Operation(_record("argv"), _pairs("labels", "samples")),
}
_ON_NODES: Final = {
    b"version": _Operation(_record(""), _only("version")),  # only for GREETING: release 0.4 refuses it
    b"hold": _Operation(_record("query"), _record("slots migrating importing departures")),
    b"release": _Operation(_record("query"), _NOTHING),
    b"keys": _Operation(_record("database slots"), _only("keys")),
    b"lock": _Operation(_record("number"), _only("is_granted")),
    b"unlock": _Operation(_record("number"), _NOTHING),
    b"merge": _Operation(_record("digest entries skips_scan"), _record("digest entries problem")),
    b"page": _Operation(
        _record("context number request page_rows"),
        _Form(
            lambda page: _PAGE.to_old(page) if page else None, lambda old: _PAGE.to_new(old) if old else {}
        ),
    ),
    b"advance": _Operation(_record("context number request passed"), _only("is_open")),
}


# -- asking a node of release 0.4 ---------------------------------------------------------------------------


def is_release_04(greeted: Any) -> bool:
    """Judge a node by its answer to GREETING. Raises ProtocolError."""
    return new_answer(b"version", greeted).error == OLDER_RELEASE


def old_request(request: Request) -> tuple[bytes, Any]:
    """An operation that release 0.4 lacks is sent without arguments, so that its refusal comes in turn."""
    operation, message = request["operation"], request["message"]
    if operation in _ON_SHARES:
        share = _SHARE.to_old(request["share"]) if "share" in request else None
        return b"read", (
            request["database"],
            share,
            operation,
            _ON_SHARES[operation].arguments.to_old(message),
        )
    return operation, _ON_NODES[operation].arguments.to_old(message) if operation in _ON_NODES else ()


def new_answer(operation: bytes, old: Any) -> Answer:
    """Raises ProtocolError."""
    try:
        status, value = old
        if status != OK:
            return failure(status, value)
        if operation in _ON_NODES:
            return Answer(OK, b"", _ON_NODES[operation].result.to_new(value), b"")
        slots, result = value
        return Answer(OK, b"", _ON_SHARES[operation].result.to_new(result), slots)
    except (KeyError, *_MISMATCHES):
        raise ProtocolError(b"a malformed answer of a shard") from None


# -- answering a node of release 0.4 ------------------------------------------------------------------------


def new_request(old: Any) -> Request:
    """Raises CommandError."""
    try:
        operation, arguments = old
        if operation in _ON_NODES:
            return request_for(operation, _ON_NODES[operation].arguments.to_new(arguments))
        if operation == b"read":
            database, share, operation, arguments = arguments
            if operation in _ON_SHARES:
                request = request_for(operation, _ON_SHARES[operation].arguments.to_new(arguments))
                return (
                    request
                    | {"database": database}
                    | ({} if share is None else {"share": _SHARE.to_new(share)})
                )
    except _MISMATCHES:
        raise CommandError(MALFORMED_REQUEST) from None
    return request_for(b"", {})  # no release knows this operation


def old_answer(request: Request, answer: Answer) -> tuple[int, Any]:
    operation = request["operation"]
    if answer.status != OK:
        return answer.status, answer.error
    if operation in _ON_NODES:
        return OK, _ON_NODES[operation].result.to_old(answer.message)
    return OK, (answer.slots, _ON_SHARES[operation].result.to_old(answer.message))

"""FT.INFO, FT.TAGVALS, FT.GET, FT.SPELLCHECK and FT.PROFILE across shards."""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from gossamer.commands.table import Handler
from gossamer.engine.engine import Caller
from gossamer.modules.search import inspection, spellcheck
from gossamer.modules.search.aggregate.plan import Plan
from gossamer.modules.search.catalog import Catalog, catalog_of
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.management import UNKNOWN_INDEX
from gossamer.modules.search.queries.query import QueryOptions, run_query
from gossamer.modules.search.request import Request
from gossamer.modules.search.results import profiling
from gossamer.modules.search.shards.aggregating import aggregate_steps
from gossamer.modules.search.shards.entries import dictionary_prefix
from gossamer.modules.search.shards.messages import packed, unpacked
from gossamer.modules.search.shards.searching import search_steps
from gossamer.modules.search.shards.serving import (
    Context,
    Writer,
    coordinate,
    index_of,
    on_share,
    open_everywhere,
    open_for_query,
    shards_of,
)
from gossamer.modules.search.valkey.clients import expects_valkey
from gossamer.modules.search.valkey.queries import translated, with_dialect
from gossamer.modules.shards.coverage import Share
from gossamer.modules.shards.interfaces import LoginRefused
from gossamer.modules.shards.messages import Message
from gossamer.modules.shards.query import Query
from gossamer.modules.shards.service import Shards
from gossamer.modules.shards.tasks import Steps

_DEFINING: Final = ("index_name", "index_options", "index_definition", "attributes", "stopwords_list")
_EITHER: Final = (
    "indexing",
    "cleaning",
    "dialect_1",
    "dialect_2",
    "dialect_3",
    "dialect_4",
    "index_capacity",
)


@dataclass
class Inspect:
    """The request of these commands."""

    context: Context
    argv: list[bytes] = field(default_factory=list)
    keys: list[bytes] = field(default_factory=list)  # of FT.GET and FT.MGET
    # For FT.PROFILE.
    is_search: bool = False
    limited: bool = False
    is_flat: bool = False


Inspector = Callable[[Caller, Catalog, Index, list[bytes], Inspect], Message]


def _inspect(function: Inspector, shards: Shards, share: Share, message: Message) -> Message:
    ask = unpacked(Inspect, message)
    return on_share(function, shards, share, ask.context, ask.argv, ask)


def _summed(name: str, values: list[Any]) -> Any:
    """One entry of FT.INFO, from those of the shards."""
    first = values[0]
    if name in _DEFINING:
        return first
    if isinstance(first, dict):
        if "indexing failures" in first:  # the last error of one shard, with its key
            values = sorted(values, key=lambda each: not each["indexing failures"])
        return {part: _summed(part, [each[part] for each in values]) for part in first}
    if isinstance(first, list):
        return [_summed(name, list(items)) for items in zip(*values, strict=True)]
    if not isinstance(first, int | float):
        return first
    if name in _EITHER:
        return max(values)
    if name == "percent_indexed" or "avg" in name or "average" in name:
        known = [value for value in values if value == value] or values  # an empty shard has no averages
        return sum(known) / len(known)
    return sum(values)


def _info_steps(query: Query, client: Caller, argv: list[bytes]) -> Steps[Writer]:
    scope = inspection.info_scope(client, argv)
    index, context = yield from open_everywhere(query, client, argv, 1, UNKNOWN_INDEX, [])
    try:
        parts = yield from query.gather(b"info", packed(Inspect(context)))
    except LoginRefused:  # as beside nodes that cannot take part
        return partial(inspection.info, client, argv)
    entries = _summed("", [part["info"] for part in parts])
    return partial(inspection.write_info, client, index.schema, entries, scope)


def info(shards: Shards, client: Caller, argv: list[bytes], handler: Handler) -> None:
    if [word.upper() for word in argv[2:3]] == [b"LOCAL"]:
        handler(client, argv)
    else:
        coordinate(_info_steps, shards, client, argv, handler)


def describe_index(shards: Shards, share: Share, message: Message) -> Message:
    index = index_of(shards, unpacked(Inspect, message).context)
    index.used_ms = shards.client.state.now_ms
    documents = index.documents
    documents.hide_others(share.slots, share.copies)
    count = documents.count - documents.hidden_count
    documents.show_all()
    return {"info": inspection.info_entries(shards.client, index) | {"num_docs": count}}


def _tags_steps(query: Query, client: Caller, argv: list[bytes]) -> Steps[Writer]:
    _, context = yield from open_everywhere(query, client, argv, 1, b"Unknown Index name", [])
    parts = yield from query.gather(b"tags", packed(Inspect(context, [*argv[:2], b"", argv[2]])))
    return partial(
        inspection.write_tags, client.reply, sorted({tag for part in parts for tag in part.get("tags", ())})
    )


def _tags(client: Caller, catalog: Catalog, index: Index, argv: list[bytes], ask: Inspect) -> Message:
    return {"tags": inspection.tags_of(index, argv[3])}


def _documents_steps(query: Query, client: Caller, argv: list[bytes]) -> Steps[Writer]:
    _, context = yield from open_for_query(query, client, argv, 1, [])
    parts = yield from query.gather(b"documents", packed(Inspect(context, argv[:2], keys=argv[2:])))
    by_key = zip(*(part["documents"] for part in parts), strict=True)
    found = [next((fields for fields in each if fields is not None), None) for each in by_key]
    return partial(inspection.write_documents, client.reply, argv, found)


def _documents(client: Caller, catalog: Catalog, index: Index, argv: list[bytes], ask: Inspect) -> Message:
    shards = shards_of(client)
    documents = []
    for key in ask.keys:
        documents.append(inspection.indexed_document(client, index, key))
        shards.count_bytes(sum(map(len, documents[-1] or ())))
    return {"documents": documents}


def _spellcheck_steps(query: Query, client: Caller, argv: list[bytes]) -> Steps[Writer]:
    dictionaries = [
        dictionary_prefix(argv[at + 2]) for at in range(3, len(argv) - 2) if argv[at].upper() == b"TERMS"
    ]
    index, context = yield from open_for_query(query, client, argv, 1, dictionaries)
    argv = spellcheck.in_redis_syntax(client, index, argv)
    parts = yield from query.gather(b"spellings", packed(Inspect(context, argv)))
    counts = [
        (part["documents"], list(zip(part["words"], part["suggestions"], strict=True))) for part in parts
    ]
    return partial(spellcheck.write_corrections, client.reply, counts)


def _spellings(client: Caller, catalog: Catalog, index: Index, argv: list[bytes], ask: Inspect) -> Message:
    documents, found = spellcheck.count_spellings(client, catalog, index, argv)
    return {
        "documents": documents,
        "words": [word for word, _ in found],
        "suggestions": [each for _, each in found],
    }


def _options_of(client: Caller, catalog: Catalog, argv: list[bytes], is_search: bool) -> QueryOptions:
    request = Request(catalog)
    if is_search:
        request.parse(argv)
    else:
        Plan(argv, request.options, client.rng.below)
    return request.options


def _profile_steps(query: Query, client: Caller, argv: list[bytes]) -> Steps[Writer]:
    limited, inner = profiling.parse(argv)
    is_search = inner[0] == b"FT.SEARCH"
    clock = client.engine.loop_state.clock
    index, context = yield from open_for_query(query, client, argv, 1, [])
    words = inner
    if expects_valkey(client):
        words = with_dialect(catalog_of(client), inner)
        words = translated(index.schema, words, _options_of(client, catalog_of(client), words, is_search))
    style = profiling.Style(client)
    ask = Inspect(context, words, is_search=is_search, limited=limited, is_flat=style.is_flat)
    counted = [(part["tree"], part["matches"]) for part in (yield from query.gather(b"profile", packed(ask)))]
    started_us = clock.now_us()
    write = yield from (search_steps if is_search else aggregate_steps)(query, client, inner)
    return partial(_write_profile, client, style, write, counted, (clock.now_us() - started_us) / 1000)


def _write_profile(
    client: Caller, style: profiling.Style, write: Writer, counted: list[Any], elapsed_ms: float
) -> None:
    start = style.begin(client.reply)
    write()
    style.finish(client.reply, start, counted, elapsed_ms)


def _operators(client: Caller, catalog: Catalog, index: Index, argv: list[bytes], ask: Inspect) -> Message:
    result = run_query(client, index, argv[2], _options_of(client, catalog, argv, ask.is_search), False)
    tree, matches = profiling.counted(result, ask.limited, ask.is_flat)
    return {"tree": tree, "matches": matches}


tag_values = partial(coordinate, _tags_steps)
get_documents = partial(coordinate, _documents_steps)
spellings = partial(coordinate, _spellcheck_steps)
profile = partial(coordinate, _profile_steps)
list_tags = partial(_inspect, _tags)
load_documents = partial(_inspect, _documents)
count_spellings = partial(_inspect, _spellings)
count_operators = partial(_inspect, _operators)

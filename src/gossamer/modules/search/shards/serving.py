"""What all search commands that span shards share: opening the index, on the coordinator and on each shard.

The coordinator is the node that the client has asked. It checks the client's rights, and sends every shard a Context.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from gossamer.base.errors import CommandError
from gossamer.commands.table import Handler
from gossamer.engine.engine import Caller
from gossamer.modules.search.catalog import catalog_of, find_index, needs_scan
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.queries.options import QueryOptions
from gossamer.modules.search.shards.applying import Opened, applied_of, apply, selects
from gossamer.modules.search.shards.entries import ALIAS, INDEX
from gossamer.modules.search.shards.messages import Opening, packed, unpacked
from gossamer.modules.shards.coverage import Share
from gossamer.modules.shards.encoding import decode, encode
from gossamer.modules.shards.interfaces import Retry
from gossamer.modules.shards.messages import BUILDING, STALE
from gossamer.modules.shards.query import Query, retried
from gossamer.modules.shards.service import Shards
from gossamer.modules.shards.tasks import NO_LIMIT, Steps

# An Opening (messages.py), encoded so that a shard recognizes it.
type Context = bytes
type Writer = Callable[[], None]  # writes a complete reply
type Coordinator = Callable[[Query, Caller, list[bytes]], Steps[Writer]]

CONTEXTS_MAX: Final = 1000
OTHER_DEFINITION: Final = b"TRYAGAIN The definition of the index has not reached every node yet"


def coordinate(
    steps: Coordinator, shards: Shards, client: Caller, argv: list[bytes], handler: Handler
) -> None:
    """Run a query across the shards, or else as on one server, which refuses if that would miss keys."""
    if shards.coordinates(client):
        shards.tasks.start(client, argv, retried(shards, 0, partial(attempt, steps, client, argv)))
    else:
        handler(client, argv)


def attempt(steps: Coordinator, client: Caller, argv: list[bytes], query: Query) -> Steps[None]:
    write = yield from steps(query, client, argv)
    write()


def _digest(shards: Shards, names: list[bytes]) -> bytes:
    """The digest of these definitions. Raises unless this node has applied them."""
    problems = apply(shards, False)
    applied = applied_of(shards)
    behind = [name for name in applied.behind if any([selects(needed, name) for needed in names])]
    for name in behind:
        if name in problems:
            raise CommandError(b"ERR A shard cannot apply the %b: %b" % (name, problems[name]))
    if behind:
        raise Retry(STALE, OTHER_DEFINITION)
    return applied.digest(shards.keeper.definitions, tuple(names))


def open_everywhere(
    query: Query, client: Caller, argv: list[bytes], at: int, unknown: bytes, others: list[bytes]
) -> Steps[tuple[Index, Context]]:
    """On the coordinator: find the index that argv[at] names. `others` are further definitions that matter."""
    shards = query.shards
    name = argv[at]
    catalog = catalog_of(client)
    if catalog.find(name) is None:  # this node may have been down
        yield from shards.keeper.exchange(shards.network.primaries(), NO_LIMIT)
        catalog = catalog_of(client)
    names = [INDEX + name, ALIAS + name, *others]
    if name in catalog.aliases:
        names.append(INDEX + catalog.aliases[name])
    digest = _digest(shards, names)
    index = find_index(client, argv, unknown, at)
    scorer = QueryOptions(catalog).scorer
    protocol = int(client.reply.protocol)
    return index, encode(
        packed(Opening(index.schema.name, names, digest, catalog.settings, scorer, protocol))
    )


def open_for_query(
    query: Query, client: Caller, argv: list[bytes], at: int, others: list[bytes]
) -> Steps[tuple[Index, Context]]:
    if client.db.index != 0:
        raise CommandError(b"Cannot query an index on db != 0")
    return (yield from open_everywhere(query, client, argv, at, argv[at] + b": no such index", others))


def _opened(shards: Shards, context: Context) -> Opened:
    """On a shard: the index, if it is the coordinator's."""
    applied = applied_of(shards)
    opened = applied.contexts.get(context) if applied.compared == shards.keeper.definitions.digest else None
    if opened is None or opened.index.dropped:
        opening = unpacked(Opening, decode(context))
        is_same = _digest(shards, opening.names) == opening.digest
        index = catalog_of(shards.client).indexes.get(opening.name)
        if index is None or not is_same:
            raise Retry(STALE, OTHER_DEFINITION)
        opened = Opened(index, opening.settings, opening.scorer, opening.protocol)
        index.version = shards.new_number()  # unlike that of any other node, or of this one before a restart
        if len(applied.contexts) >= CONTEXTS_MAX:
            applied.contexts = {}
        applied.contexts[context] = opened
    shards.client.reply.protocol = opened.protocol
    return opened


def with_settings_of(context: Context, earlier: Context) -> Context:
    """A context for the present definitions, with the settings under which a query began."""
    opening = unpacked(Opening, decode(context))
    began = unpacked(Opening, decode(earlier))
    opening.settings = began.settings
    opening.scorer = began.scorer
    return encode(packed(opening))


def shards_of(client: Caller) -> Shards:
    shards = client.engine.backends.shards
    assert isinstance(shards, Shards)
    return shards


def index_of(shards: Shards, context: Context) -> Index:
    return _opened(shards, context).index


def require_built(shards: Shards, index: Index, words: list[bytes] | None) -> None:
    """Raise Retry unless the index has all that a query with these words needs."""
    index.used_ms = shards.client.state.now_ms
    if index.building and index.scanned == 0:
        index.build_in_command(shards.client.db)
    if needs_scan(index, words):
        raise Retry(BUILDING, b"TRYAGAIN The index is still being built")


def on_share[T](
    function: Callable[..., T],
    shards: Shards,
    share: Share,
    context: Context,
    argv: list[bytes],
    *more: Any,
) -> T:
    """On a shard: call `function` for a query, with the coordinator's settings and only the share's documents."""
    catalog = catalog_of(shards.client)
    opened = _opened(shards, context)
    index = opened.index
    require_built(shards, index, argv[2:])
    settings, scorer = catalog.settings, catalog.default_scorer
    catalog.settings, catalog.default_scorer = opened.settings, opened.scorer
    try:
        index.documents.hide_others(share.slots, share.copies)
        return function(shards.client, catalog, index, argv, *more)
    finally:
        index.documents.show_all()
        catalog.settings, catalog.default_scorer = settings, scorer

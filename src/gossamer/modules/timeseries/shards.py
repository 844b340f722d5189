"""The commands that select series by their labels, in a cluster. The node that the client asks checks its rights."""

from functools import partial
from typing import Any

from gossamer.commands.table import Handler
from gossamer.engine.engine import Caller
from gossamer.modules.api import CommandError
from gossamer.modules.shards.coverage import Share
from gossamer.modules.shards.interfaces import UNAVAILABLE, Retry
from gossamer.modules.shards.query import Query, retried
from gossamer.modules.shards.service import Shards
from gossamer.modules.shards.tasks import Steps
from gossamer.modules.timeseries.index import readable, select
from gossamer.modules.timeseries.label_queries import by_own_name, parse


def query_labels(shards: Shards, client: Caller, argv: list[bytes], handler: Handler) -> None:
    if shards.coordinates(client):
        shards.tasks.start(
            client, argv, retried(shards, int(client.db.index), partial(_gather, client, argv))
        )
    else:
        handler(client, argv)


def _gather(client: Caller, argv: list[bytes], query: Query) -> Steps[None]:
    argv = by_own_name(client, argv)
    request = parse(client, argv)
    found: dict[bytes, Any] = {}
    for part in (yield from query.gather(b"series", (argv,))):
        found |= part
    selected = readable(client, argv, {key: found[key][0] for key in sorted(found)}, request.is_strict)
    request.reply(client.reply, selected, lambda key: found[key][1])


def find_series(shards: Shards, share: Share, argv: list[bytes]) -> dict[bytes, tuple[bytes, list[bytes]]]:
    """The labels and samples of this node's matching series."""
    request = parse(shards.client, argv)
    found: dict[bytes, tuple[bytes, list[bytes]]] = {}
    for key, labels in select(shards.client, request.filters).items():
        if share.covers(key):
            try:
                samples = request.samples(key) if request.needs_samples(labels) else []
            except CommandError as error:
                if error.message.startswith(b"TRYAGAIN"):
                    raise Retry(UNAVAILABLE, error.message) from None
                raise
            found[key] = labels, samples
            shards.count_bytes(len(key) + len(labels) + sum(map(len, samples)))
    return found

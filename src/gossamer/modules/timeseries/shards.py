"""The commands that select series by their labels, in a cluster. The node that the client asks checks its rights."""

from functools import partial

from gossamer.commands.table import Handler
from gossamer.engine.engine import Caller
from gossamer.modules.api import CommandError
from gossamer.modules.shards.coverage import Share
from gossamer.modules.shards.interfaces import Retry
from gossamer.modules.shards.messages import UNAVAILABLE, Message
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
    labels: dict[bytes, bytes] = {}
    samples: dict[bytes, list[bytes]] = {}
    for part in (yield from query.gather(b"series", {"argv": argv})):
        labels |= part.get("labels", {})
        samples |= part.get("samples", {})
    selected = readable(client, argv, {key: labels[key] for key in sorted(labels)}, request.is_strict)
    request.reply(client.reply, selected, lambda key: samples.get(key, []))


def find_series(shards: Shards, share: Share, message: Message) -> Message:
    """The labels and samples of this node's matching series, each by key."""
    request = parse(shards.client, message["argv"])
    all_labels: dict[bytes, bytes] = {}
    all_samples: dict[bytes, list[bytes]] = {}
    for key, labels in select(shards.client, request.filters).items():
        if share.covers(key):
            try:
                samples = request.samples(key) if request.needs_samples(labels) else []
            except CommandError as error:
                if error.message.startswith(b"TRYAGAIN"):
                    raise Retry(UNAVAILABLE, error.message) from None
                raise
            all_labels[key], all_samples[key] = labels, samples
            shards.count_bytes(len(key) + len(labels) + sum(map(len, samples)))
    return {"labels": all_labels, "samples": all_samples}

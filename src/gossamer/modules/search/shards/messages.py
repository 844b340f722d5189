"""Search's messages between shards (modules/shards/messages.py). Each is a dataclass, sent as a dictionary.

A field that a later release adds must have a default. The classes here are those of compiled modules, which cannot
define dataclasses; the others stand beside their operations.
"""

from dataclasses import dataclass, field

from gossamer.base.errors import CommandError
from gossamer.modules.search.queries.statistics import Totals
from gossamer.modules.shards.messages import Message


def packed(message: object) -> Message:
    return vars(message)


def unpacked[T](kind: type[T], message: Message) -> T:
    """Ignores unknown fields. Raises CommandError if one without a default is missing."""
    known = kind.__annotations__
    if not message.keys() <= known.keys():
        message = {name: value for name, value in message.items() if name in known}
    try:
        return kind(**message)
    except TypeError as error:
        raise CommandError(f"ERR A message between shards is incomplete: {error}".encode()) from None


@dataclass
class Opening:
    """What a Context (serving.py) encodes: which index a query means, and the coordinator's settings."""

    name: bytes
    names: list[bytes]  # of the definitions that matter
    digest: bytes  # of those
    settings: dict[bytes, int]  # of FT.CONFIG
    scorer: bytes
    protocol: int = 2  # of the client


@dataclass
class FindHits:
    """The request for a shard's best hits."""

    context: bytes
    argv: list[bytes]
    totals: Totals | None = None  # None until they are summed
    as_arrays: bool = False
    wants_rows: bool = False
    keys: list[bytes] | None = None  # search only among these


@dataclass
class Hits:
    """A shard's best hits in order, by column; or only its statistics, if those must be summed first."""

    statistics: Totals | None = None
    count: int = 0  # of all matches
    neighbours: int = -1  # the K of a KNN query
    best: float = 0.0  # the best score, before BM25STD.NORM divides
    keys: list[bytes] = field(default_factory=list)
    # A column can be shorter than `keys`. The other hits then have 0 or an empty value.
    numbers: list[float] = field(default_factory=list)  # to sort by
    texts: list[bytes] = field(default_factory=list)  # to sort by
    distances: list[float] = field(default_factory=list)  # in a KNN query
    scores: list[float] = field(default_factory=list)
    rows: list[bytes] = field(default_factory=list)  # of the reply

"""Chooses rows among the shards' candidates, and fetches the rest of only those, while the documents change.

A "candidate" is a document that may be in the reply, with the values that rank it. Its "details" are whatever else the
reply needs of it, such as its fields. They can be large, so the coordinator asks only for those that it has chosen.

Invariant: a shard's candidates and details are from one version of its index. A shard that has been written to since
the last round runs the query again. It sends its new candidates, with the details of those at the wanted positions and
of "spare" ones around them. The spare ones multiply in each round, so no rate of writes prevents an answer.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, Final
from zlib import crc32

from gossamer.base.errors import CommandError
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.queries.statistics import Totals, summed
from gossamer.modules.search.shards.messages import packed, unpacked
from gossamer.modules.search.shards.serving import Context
from gossamer.modules.shards.coverage import Share
from gossamer.modules.shards.messages import Message
from gossamer.modules.shards.query import Query
from gossamer.modules.shards.service import Shards
from gossamer.modules.shards.tasks import Steps

Details = dict[str, dict[bytes, bytes]]  # by kind and key

# In the first round, these save a small page the second one.
FIRST_ROWS: Final = 128
FIRST_BYTES: Final = 1 << 20
SPARE_ROWS: Final = 32
SPARE_GROWTH: Final = 8


@dataclass
class Ask:
    """The request for candidates."""

    context: Context
    argv: list[bytes]
    as_arrays: bool = False
    totals: list[Totals | None] | None = None  # for each subquery; None until they are summed
    positions: dict[bytes, dict[str, list[int]]] = field(default_factory=dict)  # by node and kind of details
    spare_rows: int = FIRST_ROWS
    spare_bytes: int = FIRST_BYTES
    # A shard that is still at one of these versions sends only the details of these keys, by kind.
    lacking: dict[bytes, dict[str, list[bytes]]] = field(default_factory=dict)
    needs: Message | None = None  # as in the last Part
    subqueries: list[list[bytes]] = field(
        default_factory=list
    )  # of FT.HYBRID, with the coordinator's defaults


@dataclass
class Part:
    """A shard's answer: only statistics, only details, or everything else."""

    statistics: list[Totals | None] | None = None  # for each subquery
    details: Details = field(default_factory=dict)
    version: bytes = b""
    keys: list[bytes] | None = None  # of the candidates
    ranks: Any = None  # what the coordinator chooses by; it depends on the command
    needs: Message | None = None  # what the details consist of


# -- on each shard ------------------------------------------------------------------------------------------


def version_of(index: Index, share: Share) -> bytes:
    return b"%d %d" % (index.version, crc32(share.slots))


def _around(positions: list[int], count: int) -> Iterator[int]:
    """The other positions below `count`, nearest first."""
    edge = sorted({min(at, count) for at in positions}) or [-1]
    seen = set(edge)
    while edge:
        edge = sorted({near for at in edge for near in (at - 1, at + 1) if 0 <= near < count} - seen)
        seen.update(edge)
        yield from edge


def wanted_positions(shards: Shards, ask: Ask, kind: str) -> list[int]:
    return ask.positions.get(shards.network.own_id(), {}).get(kind, [])


def load_details(
    shards: Shards, ask: Ask, keys: list[bytes], positions: list[int], load: Callable[[int], bytes]
) -> dict[bytes, bytes]:
    """The details of the candidates at these positions, and of the spare ones."""
    details = {keys[at]: shards.counted(load(at)) for at in positions if at < len(keys)}
    left_bytes = ask.spare_bytes
    for at in islice(_around(positions, len(keys)), min(ask.spare_rows, len(keys) - len(details))):
        try:
            spare = load(at)
        except CommandError:
            continue  # if this row is chosen, the coordinator asks for it and gets the error
        left_bytes -= len(spare)
        if left_bytes < 0:
            break
        details[keys[at]] = shards.counted(spare)
    return details


# -- on the coordinator -------------------------------------------------------------------------------------


class _Lacking(Exception):
    """The details of a chosen candidate have not been sent."""


class Candidates:
    """The latest part of each shard."""

    def __init__(self, by_node: dict[bytes, Part]) -> None:
        self.by_node = by_node
        self.parts = list(by_node.values())
        self.chosen: dict[str, set[bytes]] = {}  # by kind of details

    def details(self, kind: str, keys: list[bytes]) -> list[bytes]:
        """If some are missing, this raises, and choose() begins again once it has fetched them."""
        self.chosen.setdefault(kind, set()).update(keys)
        sent: dict[bytes, bytes] = {}
        for part in self.parts:
            sent |= part.details.get(kind, {})
        if not all(key in sent for key in keys):
            raise _Lacking
        return [sent[key] for key in keys]

    def ask_for_chosen(self, ask: Ask, has_changed: bool) -> None:
        ask.needs, ask.lacking = self.parts[0].needs, {}
        for node, part in self.by_node.items():
            keys, lacking = part.keys or [], {}
            for kind, chosen in self.chosen.items():
                positions = [at for at, key in enumerate(keys) if key in chosen]
                ask.positions.setdefault(node, {})[kind] = positions
                lacking[kind] = [keys[at] for at in positions if keys[at] not in part.details[kind]]
            if not has_changed:  # a change on one shard shifts the page on all
                ask.lacking[part.version] = lacking


def choose[T](query: Query, operation: bytes, ask: Ask, result_of: Callable[[Candidates], T]) -> Steps[T]:
    """Ask the shards until `result_of` has all the details that it needs. It must have no side effect."""
    known: dict[bytes, Part] = {}
    has_changed = False
    while True:
        parts = [unpacked(Part, each) for each in (yield from query.gather(operation, packed(ask)))]
        if parts[0].statistics is not None:
            by_subquery: Any = zip(*(part.statistics or () for part in parts), strict=True)
            ask.totals = [None if each[0] is None else summed(list(each)) for each in by_subquery]
            continue
        has_changed |= bool(ask.positions) and any(part.keys is not None for part in parts)
        known = {
            node: _extended(known[node], part.details) if part.keys is None else part
            for node, part in zip(query.answered, parts, strict=True)
        }
        candidates = Candidates(known)
        try:
            return result_of(candidates)
        except _Lacking:
            candidates.ask_for_chosen(ask, has_changed)
        ask.spare_rows = min(ask.spare_rows * SPARE_GROWTH, 2**40) if has_changed else SPARE_ROWS
        ask.spare_bytes = min(ask.spare_bytes * SPARE_GROWTH, 2**40) if has_changed else FIRST_BYTES


def _extended(part: Part, details: Details) -> Part:
    for kind, by_key in details.items():
        part.details[kind] |= by_key
    return part

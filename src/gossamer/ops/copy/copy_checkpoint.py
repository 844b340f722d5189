"""Where an interrupted live copy (live_copy.py) continues.

A checkpoint has a position in the replication stream of each source shard. The target has every write up to these
positions, and may have some later ones. A new run asks the source for a partial resync from there. It does not replay
the writes that the target may have: it copies their keys by value, so that no write is applied twice.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field, fields
from typing import Final, NamedTuple

from gossamer.ops.common.targets import Address
from gossamer.ops.data.router import Router

Ranges = list[tuple[int, int]]  # the first and last slot of each
ADDED_FIELDS: Final = {"has_expiring_sets": False}  # the checkpoints of 0.6.0 lack them


class Position(NamedTuple):
    """A point between two writes of a replication stream, and the database that is selected there."""

    replication_id: str
    offset: int
    db_index: int = 0


@dataclass
class Stream:
    """One shard of the source."""

    origin: str  # an arbitrary name
    slots: Ranges
    position: Position
    written_offset: int  # the offset after the last write
    is_defining: bool


@dataclass
class Checkpoint:
    """The attributes from `snapshots` on are those of the same names in `SourceShards`, `Mirror` and `Applier`."""

    streams: list[Stream] = field(default_factory=list)
    needs_repair: bool = False  # any key may differ
    target: list[str] = field(default_factory=list)  # identifies the target's shards
    snapshots: int = 0
    imports: dict[str, Ranges] = field(default_factory=dict)  # by origin
    is_resharding: bool = False
    databases: list[int] = field(default_factory=list)
    has_imported: bool = False
    has_expiring_sets: bool = False
    # The names of what was copied besides keys, in hexadecimal.
    libraries: list[str] = field(default_factory=list)
    indexes: list[str] = field(default_factory=list)
    aliases: list[str] = field(default_factory=list)
    dictionaries: list[str] = field(default_factory=list)

    def encode(self) -> bytes:
        return json.dumps(asdict(self), separators=(",", ":")).encode()

    @staticmethod
    def decode(text: bytes) -> Checkpoint | None:
        """None unless the text is a checkpoint. Fields of later releases are ignored."""
        try:
            body = json.loads(text)
            streams = [
                Stream(
                    str(each["origin"]),
                    [(int(first), int(last)) for first, last in each["slots"]],
                    Position(*each["position"]),
                    int(each["written_offset"]),
                    bool(each["is_defining"]),
                )
                for each in body.pop("streams")
            ]
            body = ADDED_FIELDS | body
            return Checkpoint(streams, **{each.name: body[each.name] for each in fields(Checkpoint)[1:]})
        except ValueError, TypeError, KeyError, AttributeError:
            return None


def slot_ranges(slots: Iterable[int]) -> Ranges:
    ranges: Ranges = []
    for slot in sorted(slots):
        if ranges and ranges[-1][1] == slot - 1:
            ranges[-1] = ranges[-1][0], slot
        else:
            ranges.append((slot, slot))
    return ranges


class Recorder:
    """Stores the progress of a copy; this base class stores nothing. The caller holds the applier's lock.

    Any method may raise an error that ends the copy.
    """

    def record(self) -> None:
        """Store a checkpoint."""

    def announce(self, addresses: Iterable[Address]) -> None:
        """Writes up to the streams' `sent` positions follow, on the applier's connections to these nodes."""

    def confirm(self) -> None:
        """Wait for the replies to the announcements."""

    def announce_to_all(self) -> None:
        """Such writes follow on any connection."""

    def check(self) -> None:
        """Raise the error that ends the copy, if there is one. It needs no lock."""

    def flush_target(self, target: Router, db_index: int, argv: list[bytes]) -> None:
        """Run FLUSHALL or FLUSHDB. Raises Refused."""
        target.on_primaries(lambda link: link.select(db_index).call(*argv))

"""What `gossamer standby` stores in the two sites. Owns the key names and their format; makes no connections.

Each shard has one hash in database 0, `gossamer:standby:{TAG}`, whose tag selects one of its slots. So a shard that
loses writes in a failover loses the newer versions of its record with them. The record of slot 0 is the anchor.

    slots       the slots of all records of the site
    state:N     version N of the site's role. It is written by HSETNX, so only one process can write each version
    saved       in the standby: the last checkpoint
    sent        in the standby: how far the writes after that checkpoint may go
    idle        in the anchor of the standby: the time of a checkpoint, and a later one up to which it is complete too
    stamp       in the active site: see stamps.py
    heartbeat   in the anchor: the process that copies
    report      in the anchor: what that process has found
    reporter    in the anchor of the active site: the ID of a connection whose name has the current progress

The values are JSON. Fields of later releases are ignored.
"""

from __future__ import annotations

import itertools
import json
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass, field, fields
from functools import cache
from typing import Any, Final, Self

from gossamer.base.crc16 import SLOT_COUNT, key_slot
from gossamer.ops.data.dataset import STANDBY_PREFIX, DataError
from gossamer.ops.data.router import Router

ACTIVE: Final = "active"
STANDBY: Final = "standby"
FORMER: Final = "former"  # it was active until the other site was promoted
ANCHOR: Final = 0
STATE_PREFIX: Final = b"state:"


@cache
def record_key(slot: int) -> bytes:
    return STANDBY_PREFIX + next(tag for n in itertools.count() if key_slot(tag := b"%x" % n) == slot) + b"}"


def placement(slots: Iterable[int], router: Router) -> list[int]:
    """One slot of each primary that has any: the anchor, then these where possible.

    A new one is the primary's highest, because resharding moves the lowest slots first.
    """
    if not router.is_cluster():
        return [ANCHOR]
    chosen = {router.owners[slot]: slot for slot in [*slots, ANCHOR]}
    for shard in sorted(set(router.numbered if router.number_owners() else ()) - chosen.keys()):
        chosen[shard] = len(router.owners) - 1 - router.owners[::-1].index(shard)
    return sorted(chosen.values())


def encode_slots(slots: Sequence[int]) -> bytes:
    return json.dumps(list(slots)).encode()


@dataclass
class Stored:
    """The value of a field."""

    def encode(self) -> bytes:
        return json.dumps(asdict(self), separators=(",", ":")).encode()

    @classmethod
    def decode(cls, text: bytes) -> Self:
        try:
            body = json.loads(text)
            values: dict[str, Any] = {each.name: body[each.name] for each in fields(cls) if each.name in body}
            for each in fields(cls):
                kind = str(each.type).partition("[")[0]
                if each.name in values and type(values[each.name]).__name__ != kind:
                    raise TypeError(f"{each.name} must be of type {kind}")
            return cls(**values)
        except (ValueError, TypeError) as error:
            raise DataError(
                f"a key {record_key(ANCHOR).decode()} or one like it is damaged: {error}"
            ) from None


@dataclass
class SiteState(Stored):
    pair: str
    generation: int  # every switchover and promotion raises it, and the site with the higher one wins
    role: str
    name: str = ""  # this site and the other, as the command line gave them; only for messages
    peer: str = ""
    version: int = 0
    owner: str = ""  # the token of the only process that may change the site
    claimed_ms: int = 0  # when the owner began, if it sends heartbeats
    is_closing: bool = False  # a switchover is stopping the writes of this active site
    is_promoted: bool = False  # this active site has no standby yet
    has_refused: bool = False  # this standby has keys that the active site was seen to have lost
    peer_addresses: list[str] = field(default_factory=list)  # of this active site's standby
    run_id: str = ""  # of the anchor's node when the owner began

    def field_name(self) -> bytes:
        return STATE_PREFIX + b"%d" % self.version


@dataclass
class Saved(Stored):
    serial: int  # orders the writes of `saved` and `sent`
    generation: int
    checkpoint: str  # see `copy/copy_checkpoint.py`
    histories: str = ""  # see `copy/source_guard.py`
    complete_ms: int = 0  # by the standby's clock; 0: unknown
    was_complete: bool = False  # the first copy has ended
    is_exact: bool = False  # it had the writes up to the checkpoint, and no later ones
    rejecting: list[str] = field(default_factory=list)  # run IDs of nodes whose rejected writes are known of
    evicted: dict[str, int] = field(default_factory=dict)  # by run ID: the evictions that were reported
    is_resharded: bool = False  # the standby's slots have just moved
    stamps: dict[str, int] = field(default_factory=dict)  # see stamps.py
    primaries: list[str] = field(default_factory=list)  # of a standby whose failovers can lose writes
    switch_evicted: dict[str, int] = field(
        default_factory=dict
    )  # after a switchover: those of the new active site


@dataclass
class Sent(Stored):
    serial: int
    generation: int
    snapshots: int
    positions: dict[str, list[Any]]  # by origin: replication ID and offset
    is_exact: bool  # the standby has no write of a source shard without all earlier ones


@dataclass
class Heartbeat(Stored):
    owner: str
    at_ms: int  # 0: it has ended
    client_id: int = 0
    is_switching: bool = False


@dataclass
class Report(Stored):
    problems: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    losses: dict[str, str] = field(default_factory=dict)  # read and written by stored_losses.py
    needs_audit: bool = False  # applications could write to the standby since the sites were last compared
    complete_ms: int = 0  # only in the active site, by its clock
    commands: list[list[str]] = field(
        default_factory=list
    )  # those in `problems`: the subcommand and its words
    unprotected: list[str] = field(
        default_factory=list
    )  # the nodes that `warnings` name as unable to refuse writes

    def excuses_writes(self, address: str) -> bool:
        """Whether it warns that this node cannot refuse writes. Reports of release 0.7.0 say so only in words."""
        return address in self.unprotected or any(
            line.startswith(f"{address} cannot refuse") for line in self.warnings
        )


@dataclass
class Record:
    """The hash of one shard."""

    values: dict[bytes, bytes]

    def states(self) -> list[SiteState]:
        return [SiteState.decode(text) for name, text in self.values.items() if name.startswith(STATE_PREFIX)]

    def slots(self) -> list[int]:
        try:
            return [
                slot
                for slot in map(int, json.loads(self.values.get(b"slots", b"[]")))
                if 0 <= slot < SLOT_COUNT
            ]
        except ValueError, TypeError:
            return []

    def saved(self) -> Saved | None:
        return Saved.decode(self.values[b"saved"]) if b"saved" in self.values else None

    def sent(self) -> Sent | None:
        return Sent.decode(self.values[b"sent"]) if b"sent" in self.values else None

    def stamp(self) -> int:
        text = self.values.get(b"stamp", b"")
        return int(text) if text.isdigit() else 0

    def idle_until_ms(self, complete_ms: int) -> int:
        since, _, until = self.values.get(b"idle", b"").partition(b" ")
        return int(until) if complete_ms and since == b"%d" % complete_ms and until.isdigit() else complete_ms

    def heartbeat(self) -> Heartbeat | None:
        return Heartbeat.decode(self.values[b"heartbeat"]) if b"heartbeat" in self.values else None

    def report(self) -> Report:
        return Report.decode(self.values.get(b"report", b"{}"))

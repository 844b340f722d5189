"""A plan of slots to move, its cost, and the journal with which a command continues after a killed run.

Owns the format of plan and journal. Must not know how a slot moves (`slot_mover.py`), nor why.

A journal is one small file for each command line: the same command line finds it again. It is written before
the first change, and removed after the last one. If it cannot be written, it lasts only as long as the process.
"""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from gossamer.ops.cluster.earlier_run import EarlierRun, resumed_view
from gossamer.ops.cluster.view import ClusterView, Member, address_at, ranges_text
from gossamer.ops.common import runtime
from gossamer.ops.common.client import text_of
from gossamer.ops.common.console import print_error
from gossamer.ops.common.guard import is_dry_run
from gossamer.ops.common.memory_sizes import expanded
from gossamer.ops.common.session import Session
from gossamer.ops.common.whole_file import WholeFile

SAMPLE_KEYS: Final = 20000  # at most this many keys of a primary are measured
SAMPLE_AT_ONCE: Final = 500
KEYS_PER_S: Final = 50000.0  # roughly what one primary sends, for small keys
BYTES_PER_S: Final = 60e6
SLOTS_PER_S: Final = 1500.0
RESUME: Final = "; run the same command again to resume"
HUGE_BYTES: Final = 10 << 20  # a key of this size blocks its server while it moves


@dataclass(frozen=True)
class Move:
    """One slot, the id of the node that has it, and the id of the node that gets it."""

    slot: int
    source: str
    target: str


@dataclass(frozen=True)
class MigrationOptions:
    """How slots move."""

    timeout_ms: int = 60000
    pipeline: int = 0  # keys in one MIGRATE; 0: adapted to how long a batch takes
    max_latency_ms: float = 0.0
    atomic: bool | None = None  # use atomic slot migration; None: only where it cannot lose writes
    allows_eviction: bool = False
    replace: bool = False


@dataclass
class Cost:
    """What a plan moves, and its largest keys. `size_bytes` is an estimate if not all keys were measured."""

    keys: int = 0
    size_bytes: int = 0  # uncompressed, as it is sent
    stored_bytes: int = 0  # what it takes at the sources
    seconds: float = 0.0
    huge: list[tuple[str, int]] = field(default_factory=list)


@dataclass
class Share:
    """A primary, how much it has, and how much it should have."""

    member: Member
    weight: float
    has: float
    wanted: float = 0.0

    def surplus(self) -> float:
        return self.has - self.wanted


def after_failovers(view: ClusterView, owners: dict[int, list[Member]], move: Move) -> Move:
    """The planned move, adjusted for failovers that have happened since it was planned."""
    target = view.find(move.target)
    target_id = move.target if target is None or target.is_primary else target.me.primary
    others = [owner.node_id for owner in owners.get(move.slot, []) if owner.node_id != target_id]
    return Move(move.slot, others[0] if others else move.source, target_id)


def by_slots(shares: list[Share]) -> list[list[Move]]:
    """The fewest moves after which each node has its number of slots."""
    rest = sum(int(share.surplus()) for share in shares)
    recipients = [share for share in shares if share.surplus() <= 0]
    for index in range(rest if recipients else 0):  # distribute what rounding left over
        recipients[index % len(recipients)].wanted += 1
    ordered = sorted(shares, key=Share.surplus)
    recipients = [share for share in ordered if share.surplus() < 0]
    donors = [share for share in reversed(ordered) if share.surplus() > 0]
    free = {donor.member.node_id: sorted(donor.member.slots()) for donor in donors}
    batches = []
    while recipients and donors:
        recipient, donor = recipients[0], donors[0]
        count = int(min(-recipient.surplus(), donor.surplus()))
        slots = free[donor.member.node_id]
        batches.append([Move(slot, donor.member.node_id, recipient.member.node_id) for slot in slots[:count]])
        del slots[:count]
        recipient.has += count
        donor.has -= count
        if recipient.surplus() >= 0:
            recipients.pop(0)
        if donor.surplus() <= 0:
            donors.pop(0)
    return [batch for batch in batches if batch]


def cost_of(view: ClusterView, moves: Sequence[Move]) -> Cost:
    """Count the keys in the slots, and measure some of them, or all if there are few."""
    cost = Cost(seconds=len(moves) / SLOTS_PER_S)
    sizes: list[tuple[str, int]] = []
    uncompressed_bytes = 0  # of the measured keys
    slots: dict[str, list[int]] = {}
    for move in moves:
        slots.setdefault(move.source, []).append(move.slot)
    for source in [member for member in view.primaries() if member.node_id in slots]:
        found = source.counts_by_database(slots[source.node_id])
        total = sum(sum(by_slot.values()) for by_slot in found.values())
        cost.keys += total
        share = SAMPLE_KEYS / total if total > SAMPLE_KEYS else 1.0
        measured = len(sizes)
        for database, by_slot in found.items():
            with source.selected(database):
                limits = [(slot, max(1, int(count * share))) for slot, count in by_slot.items()]
                for group in slot_groups(limits, SAMPLE_AT_ONCE):
                    sizes += sizes_of(source, [key for keys in source.keys_in_slots(group) for key in keys])
        if stored_bytes := sum(size for _, size in sizes[measured:]):
            uncompressed_bytes += expanded(source.memory_info(), stored_bytes)
    if sizes:
        cost.stored_bytes = sum(size for _, size in sizes) * cost.keys // len(sizes)
        cost.size_bytes = uncompressed_bytes * cost.keys // len(sizes)
    cost.seconds += cost.keys / KEYS_PER_S + cost.size_bytes / BYTES_PER_S
    cost.huge = sorted((entry for entry in sizes if entry[1] >= HUGE_BYTES), key=lambda entry: -entry[1])
    return cost


def slot_groups(counts: Iterable[tuple[int, int]], limit: int) -> Iterator[list[tuple[int, int]]]:
    """Split (slot, number of keys) pairs into groups of at most `limit` keys. A larger slot gets its own group."""
    group: list[tuple[int, int]] = []
    total = 0
    for slot, count in counts:
        if group and total + count > limit:
            yield group
            group, total = [], 0
        group.append((slot, count))
        total += count
    if group:
        yield group


def key_sizes(member: Member, slot: int, limit: int) -> list[int]:
    """The sizes in bytes of some keys of a slot."""
    return [size for _, size in sizes_of(member, member.keys_in_slot(slot, limit))]


def sizes_of(member: Member, keys: Sequence[bytes]) -> list[tuple[str, int]]:
    """The name and MEMORY USAGE of each key. Keys whose size the user may not query are left out."""
    sizes = member.connection.call_each([["MEMORY", "USAGE", key] for key in keys])
    return [(text_of(key), size) for key, size in zip(keys, sizes, strict=True) if isinstance(size, int)]


def moves_json(moves: Sequence[Move]) -> list[dict[str, object]]:
    """A plan for JSON: for each pair of nodes, the slots as ranges."""
    pairs: dict[tuple[str, str], list[int]] = {}
    for move in moves:
        pairs.setdefault((move.source, move.target), []).append(move.slot)
    return [
        {"from": source, "to": target, "slots": ranges_text(slots), "count": len(slots)}
        for (source, target), slots in pairs.items()
    ]


# -- the journal --------------------------------------------------------------------------------------------


def journal_directory(given: str) -> Path:
    if given:
        return Path(given)
    try:
        state = os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state"
    except RuntimeError:  # a container's user may have no home
        state = "."
    return Path(state) / "gossamer"


class Journal:
    """The stored plan of one command line. Runs with the same `words` share a journal."""

    def __init__(self, verb: str, words: Sequence[str], directory: str = "") -> None:
        key = hashlib.sha256("\0".join([verb, *words]).encode("utf-8", "surrogateescape")).hexdigest()[:16]
        self.path = None if directory == "none" else journal_directory(directory) / f"{verb}-{key}.json"
        self.cluster: dict[str, object] = {}  # stored with every content
        self.unwritten = ""  # the content, while no file has it

    @contextmanager
    def open_view(self, session: Session) -> Iterator[ClusterView]:
        """`settled_view` of the cluster that this command line began with, also if the named node has left it."""
        seeds = [str(seed) for seed in session.options.seeds]
        earlier = self.earlier_run(seeds)
        with resumed_view(session, earlier) as view:
            nodes = {member.node_id: str(member) for member in view.members}
            if earlier and earlier.node_ids.isdisjoint(view.members[0].cluster_ids.union(nodes)):
                session.print_line(
                    "*** An earlier run left a journal about nodes that are gone; starting over."
                )
                self.end()
            self.cluster = {"seeds": seeds, "nodes": nodes}
            try:
                yield view
            except KeyboardInterrupt as interrupt:
                if self.unwritten:
                    interrupt.add_note(
                        f"The steps so far remain, and there is no journal. "
                        f"{view.members[0].recommend('cluster fix')} closes any open slots."
                    )
                elif self.read():
                    interrupt.add_note(f"The steps so far remain{RESUME}.")
                raise

    def earlier_run(self, seeds: list[str]) -> EarlierRun | None:
        content = self.read()
        nodes = content.get("nodes")
        if content.get("seeds") != seeds or not isinstance(nodes, dict):
            return None
        return EarlierRun(frozenset(nodes), [address_at(text) for text in nodes.values()], str(self.path))

    def take_over(self, is_same_job: Callable[[dict[str, object]], bool]) -> dict[str, object]:
        """`read`, also if the interrupted run of this job had other arguments."""
        if self.path is None or self.path.exists():
            return self.read()
        own = self.path
        for path in sorted(own.parent.glob(f"{own.name.rpartition('-')[0]}-*.json")):
            self.path = path
            if is_same_job(content := self.read()):
                return content
        self.path = own
        return {}

    def of_other_move(self, view: ClusterView) -> Journal:
        """The journal of this cluster's interrupted move. It is empty unless the directory has exactly one."""
        found = []
        for path in sorted(self.path.parent.glob("*-*.json")) if self.path else ():
            other = Journal("", [], "none")
            other.path = path
            if any(view.entry_of(move.source) for move in moves_from_journal(other.read().get("moves"))):
                found.append(other)
        return found[0] if len(found) == 1 else Journal("", [], "none")

    def read(self) -> dict[str, object]:
        """The content that the previous run left; empty if that run was completed. `begun` is when it was written."""
        try:
            content = json.loads(self.unwritten or (self.path.read_bytes() if self.path else ""))
        except OSError, ValueError:
            return {}
        return content if isinstance(content, dict) else {}

    def write(self, content: dict[str, object]) -> None:
        """Write the journal, completely or not at all. Warns if that fails."""
        if is_dry_run():
            return
        has_warned = bool(self.unwritten)
        self.unwritten = json.dumps({"begun": runtime.local_time_text(), **content, **self.cluster})
        if self.path is None:
            return
        try:
            self.path.parent.mkdir(parents=True, exist_ok=True)
            with WholeFile(self.path) as file:
                file.write(self.unwritten.encode())
            self.unwritten = ""
        except OSError as error:
            if not has_warned:
                print_error(
                    f"no journal in {self.path.parent}: {error.strerror}; an interrupted run cannot resume"
                )

    def write_moves(self, moves: Sequence[Move], **more: object) -> None:
        self.write({"moves": [vars(move) for move in moves], **more})

    def end(self) -> None:
        """Remove the journal: the work is done."""
        self.unwritten = ""
        if self.path is not None and not is_dry_run():
            with suppress(OSError):
                self.path.unlink(missing_ok=True)


def moves_from_journal(content: object) -> list[Move]:
    """The moves in a journal; none if it is damaged."""
    try:
        return [Move(int(m["slot"]), str(m["source"]), str(m["target"])) for m in content]  # type: ignore[attr-defined]
    except TypeError, KeyError, ValueError:
        return []

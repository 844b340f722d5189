"""`reshard`: moves a number of slots to one node.

Owns the questions about missing options, the choice of slots, and the plan, which is printed and kept in a
journal file (`move_job.py`): after a killed run, the same command makes only the remaining moves.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final

from gossamer.ops.cluster.check import check, describe
from gossamer.ops.cluster.move_job import MoveJob
from gossamer.ops.cluster.plan import (
    Journal,
    MigrationOptions,
    Move,
    cost_of,
    moves_json,
)
from gossamer.ops.cluster.search_warnings import warn_before_moves
from gossamer.ops.cluster.slot_mover import Mover
from gossamer.ops.cluster.view import ClusterView, Member
from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.console import ask
from gossamer.ops.common.discovery import SLOTS
from gossamer.ops.common.progress import duration_text
from gossamer.ops.common.session import Session, Stop

TRIES: Final = 10  # how often a question is repeated after an invalid answer


def run_reshard(session: Session, migration: MigrationOptions, names: list[str], to: str, slots: int) -> int:
    """Move `slots` slots from the nodes `names` to the node `to`. The user is asked for what is missing."""
    options = session.options
    words = [*map(str, options.seeds), *names, to, str(slots)]
    journal = Journal("reshard", words, options.journal)
    with journal.open_view(session) as view:
        mover = Mover(session, migration, view, "lines")
        job = MoveJob(mover, journal)
        if job.resume():
            if options.dry_run:
                report_moves(session, view, job.remaining())
            return 0
        if not check(session, view).is_healthy():
            session.print_error("*** Please fix your cluster problems before resharding")
            return 1
        count = ask_count(slots)
        target = ask_target(session, view, to)
        sources = ask_sources(session, view, target, names)
        moves = choose_slots(sources, target, count)
        report_plan(session, view, sources, target, moves, count)
        if options.dry_run:
            return 0
        if not session.agreed("Do you want to proceed with the proposed reshard plan (yes/no)? "):
            return 1
        job.carry_out(moves)
        session.document["moved"] = len(moves)
        return 0


# -- what to move -------------------------------------------------------------------------------------------


def answers(question: str) -> Iterator[str]:
    """Repeat a question until the input ends, or TRIES answers were given."""
    return islice(iter(lambda: ask(question), None), TRIES)


def ask_count(count: int) -> int:
    if 0 < count <= SLOTS:
        return count
    for answer in answers(f"How many slots do you want to move (from 1 to {SLOTS})? "):
        if answer.isascii() and answer.isdigit() and len(answer) < 6 and 0 < int(answer) <= SLOTS:
            return int(answer)
    raise Stop("[ERR] The number of slots is missing (--cluster-slots), so no slot was moved.")


def primary_named(session: Session, view: ClusterView, name: str) -> Member | None:
    """The primary with that id. If there is none, prints a line and returns None."""
    member = view.find(name)
    if member is None or not member.is_primary:
        session.print_line(
            f"*** The specified node ({name}) is not known or not a {session.primary}, please retry."
        )
        return None
    return member


def ask_target(session: Session, view: ClusterView, name: str) -> Member:
    for answer in [name] if name else answers("What is the receiving node ID? "):
        if (member := primary_named(session, view, answer)) is not None:
            return member
    raise Stop("" if name else "[ERR] The receiving node is missing (--cluster-to), so no slot was moved.")


def ask_sources(session: Session, view: ClusterView, target: Member, names: list[str]) -> list[Member]:
    """Ask which nodes give slots: the named ones, or all others."""
    sources: list[Member] = []
    if not names:
        session.print_line("Please enter all the source node IDs.")
        session.print_line("  Type 'all' to use all the nodes as source nodes for the hash slots.")
        session.print_line("  Type 'done' once you entered all the source nodes IDs.")
    for answer in names or iter(lambda: ask(f"Source node #{len(sources) + 1}: "), None):
        if answer == "done":
            break
        if answer == "all":
            return [member for member in view.primaries() if member is not target and member.me.slots]
        member = primary_named(session, view, answer)
        if member is target:
            session.print_line("*** It is not possible to use the target node as source node.")
        elif member is not None and member not in sources:
            sources.append(member)
        elif member is None and names:
            raise Stop()
    if not sources:
        raise Stop("*** No source nodes given, operation aborted.", to_stderr=True)
    return sources


def choose_slots(sources: Sequence[Member], target: Member, count: int) -> list[Move]:
    """Take the first slots of each source, in proportion to how many slots the source has."""
    ordered = sorted(sources, key=lambda member: -member.me.slot_count())
    total = sum(member.me.slot_count() for member in ordered)
    moves: list[Move] = []
    for index, source in enumerate(ordered):
        share = count * source.me.slot_count()
        share = -(-share // total) if index == 0 else share // total
        moves += [Move(slot, source.node_id, target.node_id) for slot in sorted(source.slots())[:share]]
    return moves[:count]


def report_plan(
    session: Session,
    view: ClusterView,
    sources: Sequence[Member],
    target: Member,
    moves: Sequence[Move],
    count: int,
) -> None:
    session.print_line(f"\nReady to move {count} slots.")
    for title, members in (("Source nodes", sources), ("Destination node", [target])):
        session.print_line(f"  {title}:")
        for member in members:
            for line in describe(view, member):
                session.print_line(f"    {line}")
    session.print_line("  Resharding plan:")
    for move in moves:
        session.print_line(f"    Moving slot {move.slot} from {move.source}")
    report_moves(session, view, moves)


def report_moves(session: Session, view: ClusterView, moves: Sequence[Move]) -> None:
    """Print how much data has to be moved, which keys will block their server, and which indexes stop working."""
    cost = cost_of(view, moves)
    duration = duration_text(max(cost.seconds, 1))
    session.print_line(
        f"  Cost: {number_of(cost.keys, 'key')}, about {size_text(cost.size_bytes)}; this takes about {duration}"
    )
    for name, size_bytes in cost.huge[:10]:
        session.print_line(f"  Huge key: {name} ({size_text(size_bytes)}): its server blocks while it moves")
    session.document["cost"] = {
        "keys": cost.keys,
        "bytes": cost.size_bytes,
        "seconds": round(cost.seconds, 1),
        "huge": [{"key": name, "bytes": size} for name, size in cost.huge],
    }
    warn_before_moves(session, view, moves)
    session.document["plan"] = moves_json(moves)

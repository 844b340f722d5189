"""`reshard`: moves a number of slots to one node.

Owns the questions about missing options, the choice of slots, and the plan, which is printed and kept in a
journal file (`move_job.py`): after a killed run, the same command makes only the remaining moves. The nodes cannot
tell how many slots a run has moved, so without the journal the user names the slots of the printed plan.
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
from gossamer.ops.cluster.slot_mover import Mover, resumable
from gossamer.ops.cluster.view import SETTLE_S, ClusterView, Member, ranges_text
from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.console import ask
from gossamer.ops.common.discovery import SLOTS
from gossamer.ops.common.progress import duration_text
from gossamer.ops.common.session import Session, Stop
from gossamer.ops.common.waiting import wait_for

TRIES: Final = 10  # how often a question is repeated after an invalid answer


def run_reshard(
    session: Session,
    migration: MigrationOptions,
    names: list[str],
    to: str,
    slots: int,
    ranges: Sequence[tuple[int, int]],
) -> int:
    """Move `slots` slots from the nodes `names`, or the `ranges`, to the node `to`. Asks for what is missing."""
    options = session.options
    named = sorted({slot for first, last in ranges for slot in range(first, last + 1)})
    words = [*map(str, options.seeds), *names, to, ranges_text(named) + " named" if named else str(slots)]
    journal = Journal("reshard", words, options.journal)
    with journal.open_view(session) as view:
        mover = Mover(session, migration, view, "lines")
        job = MoveJob(mover, journal)
        if job.resume():
            if options.dry_run:
                report_moves(session, view, job.remaining())
            return 0
        if named and not options.dry_run:
            with resumable():
                mover.wait_for_earlier_run(view.primaries())
                wait_for(view.settled, SETTLE_S)
        if not check(session, view).is_healthy():
            session.print_error("*** Please fix your cluster problems before resharding")
            if view.open_slots():
                session.print_error(
                    f"*** After a reshard on another machine, run {view.members[0].recommend('cluster fix')}. "
                    "Then pass the --ranges that the reshard has printed: --slots would move the full number again."
                )
            return 1
        count = len(named) or ask_count(slots)
        target = ask_target(session, view, to)
        if named:
            sources = [m for m in view.primaries() if m is not target and not m.slots().isdisjoint(named)]
            moves = [
                Move(slot, source.node_id, target.node_id)
                for source in sources
                for slot in sorted(source.slots().intersection(named))
            ]
            if len(moves) < count:  # the run that has moved the others may not have saved the nodes
                for former_owner in view.primaries():
                    mover.record_transfer(former_owner, target)
            count = len(moves)
        else:
            sources = ask_sources(session, view, target, names)
            moves = choose_slots(sources, target, count)
        report_plan(session, view, sources, target, moves, count)
        if options.dry_run:
            return 0
        if not session.agreed("Do you want to proceed with the proposed reshard plan (yes/no)? "):
            return 1
        if moves and not named:
            session.print_line(
                "To resume on another machine, replace --from and --slots with "
                f"--ranges {ranges_text(move.slot for move in moves)}"
            )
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

"""`rebalance`: gives each primary its share of the slots, keys, bytes or CPU time.

Owns the measures and the weights. With `--by slots` (the default) the moves are the same as
redis-cli's. With another measure, each slot has a load: its keys, its bytes, or the CPU time that it used.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from gossamer.ops.cluster.check import check
from gossamer.ops.cluster.move_job import MoveJob
from gossamer.ops.cluster.plan import Journal, MigrationOptions, Move, Share, by_slots, key_sizes
from gossamer.ops.cluster.reshard import report_moves
from gossamer.ops.cluster.slot_mover import Mover
from gossamer.ops.cluster.view import ClusterView, Member
from gossamer.ops.common.client import Refused, pairs
from gossamer.ops.common.discovery import SLOTS
from gossamer.ops.common.memory_sizes import expanded
from gossamer.ops.common.reports import NO_INFO
from gossamer.ops.common.session import Session, Stop

SAMPLE_OF_SLOT: Final = 10  # how many keys of a slot are measured to estimate its size


@dataclass(frozen=True)
class RebalanceOptions:
    weights: Sequence[tuple[str, float]] = ()
    by: str = "slots"
    use_empty: bool = False
    threshold: float = 2.0


def run_rebalance(session: Session, migration: MigrationOptions, options: RebalanceOptions) -> int:
    weights = [f"{name}={weight}" for name, weight in sorted(dict(options.weights).items())]
    journal = Journal(
        "rebalance", [*map(str, session.options.seeds), *weights, options.by], session.options.journal
    )
    with journal.open_view(session) as view:
        job = MoveJob(Mover(session, migration, view, "marks"), journal)
        if job.resume():
            if session.options.dry_run:
                report_moves(session, view, job.remaining())
            session.print_line()
            return 0
        weighed = weights_of(session, view, options)
        if not check(session, view, quiet=True).is_healthy():
            session.print_line("*** Please fix your cluster problems before rebalancing")
            return 1
        loads = {} if options.by == "slots" else measure(view, options.by)
        shares = shares_of(view, weighed, loads)
        if not any(is_off(share, options.threshold, options.by == "slots") for share in shares):
            session.print_line(
                f"*** No rebalancing needed! All nodes are within the {options.threshold:.2f}% threshold."
            )
            return 0
        total = sum(share.weight for share in shares)
        session.print_line(f">>> Rebalancing across {len(shares)} nodes. Total weight = {total:.2f}")
        batches = by_load(shares, loads) if loads else by_slots(shares)
        return move_batches(job, batches)


def move_batches(job: MoveJob, batches: list[list[Move]]) -> int:
    """Print the plan and carry it out, one pair of nodes after the other."""
    session, view, mover = job.session, job.view, job.mover
    moves = [move for batch in batches for move in batch]
    report_moves(session, view, moves)
    job.begin(moves)
    for batch in batches:
        source, target = mover.ends(batch[0])
        session.print_line(f"Moving {len(batch)} slots from {source} to {target}")
        if session.options.dry_run:
            session.put("#" * len(batch))
        else:
            mover.move(batch)
        session.print_line()
    if not session.options.dry_run:
        job.finish(job.slots())
    return 0


def weights_of(session: Session, view: ClusterView, options: RebalanceOptions) -> dict[str, float]:
    """The weight of each primary that takes part in the rebalancing."""
    given: dict[str, float] = {}
    for name, weight in options.weights:
        member = view.find(name)
        if member is None or not member.is_primary:
            raise Stop(f"*** No such {session.primary} node {name}")
        given[member.node_id] = weight
    return {
        member.node_id: given.get(member.node_id, 1.0)
        for member in view.primaries()
        if member.me.slots or options.use_empty
    }


def shares_of(view: ClusterView, weights: dict[str, float], loads: dict[int, float]) -> list[Share]:
    shares = []
    for member in view.primaries():
        if member.node_id in weights:
            has = sum(loads.get(slot, 0.0) for slot in member.slots()) if loads else member.me.slot_count()
            shares.append(Share(member, weights[member.node_id], has))
    total_weight = sum(share.weight for share in shares)
    if total_weight <= 0:
        raise Stop("*** The weights leave no node for the slots.")
    total = sum(share.has for share in shares) if loads else SLOTS
    for share in shares:
        wanted = total * share.weight / total_weight
        share.wanted = wanted if loads else int(wanted)
    return shares


def is_off(share: Share, threshold: float, in_slots: bool) -> bool:
    """Whether a node differs from its share by more than `threshold` percent of what the node has."""
    if threshold <= 0 and in_slots:
        return False  # as in redis-cli
    if share.has <= 0:
        return share.wanted > (1 if in_slots else 0)
    return abs(100 - 100 * share.wanted / share.has) > threshold


def by_load(shares: list[Share], loads: dict[int, float]) -> list[list[Move]]:
    """Plan moves by load: the heaviest slots first, each to the node that is furthest below its share.

    A slot moves only if that brings both nodes closer to their shares.
    """
    batches: dict[tuple[str, str], list[Move]] = {}
    for donor in sorted(shares, key=lambda share: -share.surplus()):
        for slot in sorted(donor.member.slots(), key=lambda slot: (-loads.get(slot, 0.0), slot)):
            load = loads.get(slot, 0.0)
            if load <= 0 and donor.weight > 0:
                break  # slots without load stay, unless the node must become empty
            recipient = min(
                (share for share in shares if share is not donor and share.weight > 0), key=Share.surplus
            )
            if donor.weight > 0 and not load <= min(donor.surplus(), -recipient.surplus()) * 1.05:
                continue
            pair = donor.member.node_id, recipient.member.node_id
            batches.setdefault(pair, []).append(Move(slot, *pair))
            donor.has -= load
            recipient.has += load
    return list(batches.values())


# -- the load of a slot -------------------------------------------------------------------------------------


def measure(view: ClusterView, by: str) -> dict[int, float]:
    """The load of each slot, by the chosen measure."""
    loads: dict[int, float] = {}
    for member in view.primaries():
        slots = sorted(member.slots())
        if by == "cpu":
            loads.update(cpu_of(member, slots))
            continue
        # A slot must weigh the same on a node that compresses and on one that does not.
        memory = member.memory_info() if by == "bytes" else NO_INFO
        for database, found in member.counts_by_database(slots).items():
            with member.selected(database):
                for slot, count in found.items():
                    sizes = key_sizes(member, slot, SAMPLE_OF_SLOT) if by == "bytes" else [1]
                    loads[slot] = loads.get(slot, 0.0) + count * expanded(memory, sum(sizes)) / max(
                        len(sizes), 1
                    )
    if not any(loads.values()):
        raise Stop(f"*** No slot has any {by} yet: there is nothing to balance.")
    return loads


def cpu_of(member: Member, slots: Sequence[int]) -> dict[int, float]:
    """The CPU time that each slot used, in µs. Raises Stop if the server does not count it."""
    if not slots:
        return {}
    try:
        reply = member.cluster("SLOT-STATS", "SLOTSRANGE", slots[0], slots[-1])
    except Refused as error:
        raise Stop(f"*** {member} has no per-slot CPU statistics: {error.text}") from None
    assert isinstance(reply, list)
    loads = {int(slot): pairs(fields).get("cpu-usec") for slot, fields in reply}
    if any(value is None for value in loads.values()):
        raise Stop(f"*** {member} has no per-slot CPU statistics: CONFIG SET cluster-slot-stats-enabled yes")
    return {slot: float(str(value)) for slot, value in loads.items()}

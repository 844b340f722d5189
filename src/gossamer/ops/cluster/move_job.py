"""The slot moves of one command line, across its runs and across the failovers and restarts between them.

Owns the content of the journal, and which node stands for a shard now. Must not know how the slots were chosen.

A target that takes slots just as it is replaced keeps them, while its successor gets the shard's other slots. Such a
split shard has two primaries. The job then moves its slots on to the successor, and makes the other node a replica.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial

from gossamer.ops.cluster.key_mover import RETRY_FOR_S, RETRY_S, KeyMover, is_transient
from gossamer.ops.cluster.move_checks import may_have_deleted, product_of
from gossamer.ops.cluster.moved_keys import Baseline, baseline_from_journal, losses, position_of, run_id_of
from gossamer.ops.cluster.old_snapshots import (
    await_restarted,
    has_final_snapshot,
    has_keys_of_others,
    has_old_history,
    has_old_keys,
    shutdown_run_id,
)
from gossamer.ops.cluster.open_slot_risks import (
    by_peer,
    inherits_open_slots,
    restart_risk,
    restarts,
    source_failover_risk,
    source_failovers,
    target_failovers,
    was_elected_after_claims,
    was_elected_in_target_shard,
)
from gossamer.ops.cluster.plan import RESUME, Journal, Move, moves_from_journal
from gossamer.ops.cluster.replaced_targets import replacement_text
from gossamer.ops.cluster.slot_mover import Mover, resumable
from gossamer.ops.cluster.view import Member, join_member, ranges_text, serving
from gossamer.ops.common.advice import printer_for
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.commands import file_command, restore_command
from gossamer.ops.common.discovery import OTHER_SERVER
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.session import Stop
from gossamer.ops.common.waiting import retry_refused


class MoveJob:
    """Methods raise Stop."""

    def __init__(self, mover: Mover, journal: Journal) -> None:
        self.mover, self.session, self.view = mover, mover.session, mover.view
        self.journal = journal
        self.content = journal.read()
        self.moves = moves_from_journal(self.content.pop("moves", None))
        self.baseline = baseline_from_journal(self.content.get("baseline"))
        if self.baseline.shards and not any(map(self.view.entry_of, self.baseline.run_ids)):
            self.content, self.baseline = {}, Baseline()  # of an earlier cluster at this address
        if self.session.options.dry_run and not self.moves:
            self.baseline = Baseline()  # or `fix` would act on it
        if self.is_by_key:  # only a run that has stopped by itself has recorded them
            late = self.content.get("late_slots")
            mover.late_slots.update(late if isinstance(late, list) else self.slots())
        mover.before_key_moves, mover.on_stop = self.record_method, self.record_stop
        mover.before_sending = self.record_process

    # -- the journal ----------------------------------------------------------------------------------------

    @property
    def is_by_key(self) -> bool:
        return bool(self.content.get("by_key"))

    def write(self) -> None:
        self.content.update(baseline=vars(self.baseline))
        self.journal.write_moves(self.moves, **self.content)

    def record_method(self) -> None:
        if self.content.pop("late_slots", None) is not None or not self.is_by_key or self.baseline.positions:
            self.baseline.positions.clear()
            self.content["by_key"] = True
            self.write()

    def record_process(self, target: Member) -> None:
        """Record which snapshot a process has started from, before it gets keys."""
        run_id = run_id_of(target)
        if run_id not in self.baseline.started_from:
            self.baseline.started_from[run_id] = shutdown_run_id(target)
            self.write()

    def record_stop(self) -> None:
        if self.is_by_key:
            self.content["late_slots"] = sorted(self.mover.late_slots)
            self.write()

    def record_positions(self) -> None:
        """After the last move. A later failover loses no moved key if the successor has got this far."""
        view, baseline = self.view, self.baseline
        for target in view.primaries():
            if target.node_id in self.mover.receivers and baseline.has_every_write(view, target):
                if position := position_of(target):
                    baseline.positions[baseline.first_primary(target.node_id)] = position
        self.write()

    def record_receivers(self, untouched: Sequence[Move]) -> None:
        """No earlier failure of a target can have lost keys of these moves, which have yet to begin."""
        for target in self.view.primaries():
            if slots := {move.slot for move in untouched if move.target == target.node_id}:
                run_id = run_id_of(target)
                self.baseline.received[run_id] = sorted(slots.union(self.baseline.received.get(run_id, ())))
        if untouched:
            self.write()

    def begin(self, moves: Sequence[Move]) -> None:
        """Record a new plan."""
        self.content, self.moves, self.baseline = {}, list(moves), Baseline()
        self.mover.late_slots.clear()
        ends = {node_id for move in moves for node_id in (move.source, move.target)}
        with resumable():
            opened = self.view.open_slots()
            self.mover.report_risks(restarts(self.view, opened, self.baseline))
            self.mover.report_risks(source_failovers(self.view, opened, self.baseline))
            self.mover.report_risks(target_failovers(self.view, opened, self.baseline))
            counts = [
                (member, member.counts([move.slot for move in moves if move.source == member.node_id]))
                for member in self.view.primaries()
                if member.node_id in ends
            ]
            self.record(counts, {move.slot for move in moves})

    def record(self, counts: Iterable[tuple[Member, dict[int, int]]], slots: Collection[int]) -> None:
        """Record the primaries between which keys of these slots will move, and their key counts."""
        total: Counter[int] = Counter()
        for member, found in counts:
            total.update(found)
            for slot in found.keys() - member.slots() - self.baseline.keys.keys():
                self.baseline.arrived[slot] = found[slot]
            self.baseline.add_shard(self.view, member, slots)
        self.baseline.keys = {**total, **self.baseline.keys}
        self.write()

    # -- shards ---------------------------------------------------------------------------------------------

    def slots(self) -> set[int]:
        return {move.slot for move in self.moves}.union(self.baseline.keys)

    def successors(self) -> dict[str, Member]:
        """For each split shard: the ID of the replaced primary, and its successor."""
        found: dict[str, Member] = {}
        slots = self.slots()
        for first, shard in self.baseline.shards.items():
            primaries = [member for member in self.view.primaries() if member.node_id in shard]
            if len(primaries) < 2:
                continue
            marks = {self.baseline.kept_slots[first]} if first in self.baseline.kept_slots else slots
            heirs = [member for member in primaries if marks & member.slots()]
            if not any(each.me.slots for each in primaries) and any(m.target == first for m in self.moves):
                heirs = primaries  # a new shard that has no slot yet
            if heir := max(
                heirs, key=lambda member: member.node_id not in self.baseline.shards, default=None
            ):
                for old in primaries:
                    if old is not heir and old.slots() <= slots:
                        found[old.node_id] = heir
        return found

    def current_ids(self) -> dict[str, str]:
        """For each node of the plan, the primary of its shard. If none answers, the node stands for itself."""
        successors, found = self.successors(), {}
        for node_id in sorted({node_id for move in self.moves for node_id in (move.source, move.target)}):
            shard, kept = self.baseline.shards.get(node_id, ()), self.baseline.kept_slots.get(node_id)
            primary = self.view.current_primary(node_id, shard)
            if (
                primary and primary.node_id not in shard
            ):  # a drained source may have won the half of a split shard
                own = (each for each in self.view.primaries() if each.node_id in shard)
                primary = next((each for each in own if kept in each.slots()), primary)
            found[node_id] = successors.get(primary.node_id, primary).node_id if primary else node_id
        return found

    def remaining(self) -> list[Move]:
        """The moves that are not complete, between the present primaries."""
        ids, owners = self.current_ids(), self.view.owners()
        opened: dict[int, list[Member]] = {}
        for member in self.view.primaries():
            for slot in [*member.me.migrating, *member.me.importing]:
                opened.setdefault(slot, []).append(member)
        left = []
        for move in self.moves:
            target = ids[move.target]
            involved = [each.node_id for each in [*owners.get(move.slot, ()), *opened.get(move.slot, ())]]
            if involved != [target] or move.slot in opened:
                source = next((each for each in involved if each != target), ids[move.source])
                left.append(Move(move.slot, source, target))
        return left

    def has_begun(self) -> bool:
        """Whether this job or another may have moved a key of an open slot."""
        sources = map(self.view.find, sorted({move.source for move in self.moves}))
        return self.is_by_key or any(
            each is None or self.baseline.may_have_sent_keys(each) for each in sources
        )

    def drop_superseded(self) -> None:
        """Leave the slots that another job has given to a third shard meanwhile."""
        ids, first = self.current_ids(), self.baseline.first_primary
        present = {member.node_id for member in self.view.primaries()}
        holders, taken = {move.slot: move.source for move in self.remaining()}, set()
        for move in self.moves:
            ends = {ids[move.source], ids[move.target]}
            holder = holders.get(move.slot, move.source)
            if ends <= present and holder not in ends and first(holder) not in (move.source, move.target):
                taken.add(move.slot)
        if taken:
            self.session.print_line(
                f"*** Slots {ranges_text(taken)} have moved to another shard, and stay there."
            )
            self.moves = [move for move in self.moves if move.slot not in taken]

    def join_returned(self) -> None:
        """Add the replaced primaries that follow their successors, but still count as failed until the next gossip.

        Only they can show that the failover has lost nothing.
        """
        view = self.view
        for node in [each for each in view.absent if each.node_id in self.baseline.shards]:
            heir = view.current_primary(node.node_id, self.baseline.shards[node.node_id])
            if heir and status_of(heir, "replication").hears_from(node.address):
                with suppress(Unreachable, Refused):  # it then stays absent
                    member = join_member(self.session, node.address, heir.cluster_ids)
                    if member.node_id != node.node_id:
                        raise member.connection.lost(OTHER_SERVER, ErrorCause.OTHER_SERVER)
                    view.members.append(member)
                    view.absent.remove(node)

    def warn_of_replaced_targets(self) -> None:
        """For a Valkey target whose successor has no slot left to keep open."""
        for node_id in sorted({move.target for move in self.moves}.difference(self.baseline.positions)):
            node = self.view.entry_of(node_id)
            if self.is_by_key and node and node.role == "primary" and self.view.find(node_id) is None:
                heir = self.view.current_primary(node_id, self.baseline.shards.get(node_id, ()))
                if heir and not heir.me.importing and product_of(heir)[0] == "valkey":
                    self.session.print_error(f"*** {replacement_text(heir, 'has', node)}.")

    def rejoin_shards(self) -> bool:
        """Returns whether a shard was split."""
        successors = self.successors()
        for old in [member for member in self.view.primaries() if member.node_id in successors]:
            heir, slots = successors[old.node_id], sorted(old.slots())
            self.session.print_line(f"\n>>> {heir} has replaced {old}, which becomes its replica.")
            if not self.baseline.has_reloaded(old):
                closed = [
                    slot for slot in slots if slot not in old.me.migrating and slot not in heir.me.importing
                ]
                self.drop_copies(heir, old, closed)
            self.mover.move([Move(slot, old.node_id, heir.node_id) for slot in slots])
            if old.is_primary:
                if old.databases():
                    raise Stop(
                        f"[ERR] {old} has keys of other nodes' slots. Run {heir.recommend('cluster fix')}, and then "
                        "the same command again."
                    )
                old.cluster("REPLICATE", heir.node_id)
        return bool(successors)

    # -- restarts -------------------------------------------------------------------------------------------

    def record_restarts(self) -> None:
        """Weigh the evidence about each restarted primary. Call this before more keys move."""
        view, baseline, slots = self.view, self.baseline, self.slots()
        for member in filter(baseline.has_reloaded, view.primaries()):
            run_id = run_id_of(member)
            baseline.found_migrating.setdefault(run_id, sorted(member.me.migrating))
            # A clean restart does not undo a crash before it.
            if (earlier := baseline.restarts.get(shutdown_run_id(member))) and earlier[0]:
                baseline.restarts.setdefault(run_id, earlier)
            if run_id in baseline.restarts:
                is_old, exposed = baseline.restarts[run_id]
                # The run that first saw this process may not have reached the slots' new owner.
                if not is_old and not baseline.has_continued(view, member):
                    is_old = has_keys_of_others(view, member, self.given_by(member))
            else:
                is_old = has_old_keys(view, member, baseline, slots)
                exposed = sorted(member.slots().union(member.me.importing) & slots)
            is_old = is_old or has_old_history(view, member, baseline)
            baseline.restarts[run_id] = is_old, exposed
            if not self.session.options.dry_run:
                self.write()

    def drop_copies(self, holder: Member, owner: Member, slots: Iterable[int]) -> None:
        keys = KeyMover(self.session, self.mover.migration, holder, owner)
        for slot in sorted(set(slots) - holder.slots()):
            retry_refused(partial(keys.drop_outdated, slot), is_transient, RETRY_FOR_S, RETRY_S)
        holder.read()

    def report_replaced_sources(self) -> None:
        """A successor may have missed that a key left an open slot. If a client deletes one copy, the other stays."""
        view, baseline = self.view, self.baseline
        for source in view.primaries():
            if (
                not baseline.is_successor(source)
                or baseline.has_every_write(view, source)
                or status_of(source).quorum.state
            ):
                continue
            slots: set[int] = set()
            for target_id, moving in by_peer(source.me.migrating, source.me.migrating).items():
                if target := view.current_primary(target_id):
                    slots.update(source.counts(moving) if may_have_deleted(target) else ())
                    slots.update(target.counts(moving) if may_have_deleted(source) else ())
            if slots:
                self.mover.report_risks([source_failover_risk(source, slots, baseline)])

    def report_late_assignment(self) -> None:
        """A source's successor serves the open slots itself, and drops those writes when the target claims them.

        The mover checks the source's role before it assigns the slots, but that request may be delayed.
        """
        view, baseline = self.view, self.baseline
        if baseline.positions:
            return
        sources = {move.source for move in self.moves} or set(map(baseline.first_primary, self.mover.senders))
        candidates = [  # also before the first key has moved, so that an earlier election does not count later
            member
            for member in view.members
            if baseline.first_primary(member.node_id) in sources and baseline.has_sought_votes(member)
            if not inherits_open_slots(member)
            if not was_elected_after_claims(view, member, self.mover.late_slots, baseline)
            if not was_elected_in_target_shard(view, member, self.mover.late_slots, baseline)
        ]
        if not (self.is_by_key and candidates and self.mover.late_slots) or 0 < len(self.moves) == len(
            self.remaining()
        ):
            return
        is_mid_batch = any(each.counts(sorted(each.me.importing)) for each in view.primaries())
        if not is_mid_batch and (baseline.may_have_new_keys(view) or may_have_deleted(candidates[0])):
            self.mover.report_damage(
                f"The shard of {candidates[0]} has held an election during the move of slots "
                f"{ranges_text(self.mover.late_slots)}. If its new primary has accepted writes or deletions for "
                "those that were open then, they are undone."
            )

    def given_by(self, source: Member) -> set[int]:
        first = self.baseline.first_primary(source.node_id)
        return {move.slot for move in self.moves if move.source == first}

    def may_lack_moved_keys(self, target: Member) -> bool:
        """The snapshot of its shutdown has them, even if the next process has crashed."""
        view, baseline = self.view, self.baseline
        if not baseline.has_reverted(view, target):
            return False
        is_old, _ = baseline.restart_of(target)
        return is_old or not has_final_snapshot(view, target, baseline)

    def outdated_copies(self) -> Iterator[tuple[Member, Member, list[int]]]:
        """Each source that has loaded an old snapshot, with a target and the moved slots of which it has keys again."""
        view, baseline = self.view, self.baseline
        for source in [member for member in view.primaries() if baseline.has_reverted(view, member)]:
            for owner in view.primaries():
                if owner is not source and not self.may_lack_moved_keys(owner):
                    complete = (owner.slots() & self.given_by(source)).difference(owner.me.migrating)
                    if slots := sorted(source.counts(sorted(complete))):
                        yield source, owner, slots

    def handle_old_snapshots(self) -> None:
        """After `record_restarts`. If a target may lack moved keys, it gets the source's old copies of them later."""
        view, baseline = self.view, self.baseline
        for outdated in self.outdated_copies():
            self.drop_copies(*outdated)
        for source in [member for member in view.primaries() if baseline.has_reverted(view, member)]:
            found_open = baseline.found_migrating.get(run_id_of(source), source.me.migrating)
            slots = self.slots().intersection(source.me.migrating, found_open)
            slots.update(source.counts(sorted(self.given_by(source) - source.slots())))
            if slots:
                is_old, _ = baseline.restart_of(source)
                self.mover.report_risks([restart_risk(source, slots, is_old)])

    # -- runs -----------------------------------------------------------------------------------------------

    def carry_out(self, moves: Sequence[Move]) -> None:
        self.begin(moves)
        self.mover.move(moves)
        self.finish(self.slots())

    def resume(self) -> bool:
        """Complete an earlier run. False if there was none, or if its plan no longer fits the cluster."""
        session, view, mover = self.session, self.view, self.mover
        if not self.moves:
            return False
        with resumable():
            self.join_returned()
            if not session.options.dry_run:
                for member in await_restarted(view):
                    if member.node_id in self.baseline.run_ids:
                        raise Stop(f"[ERR] {member} has restarted, and a replica may have more data{RESUME}")
                mover.wait_for_earlier_run(view.primaries())
            self.drop_superseded()
            left = self.remaining()
            if not all(map(view.entry_of, {each for move in left for each in (move.source, move.target)})):
                session.print_line(
                    "*** An earlier run left a journal about nodes that are gone; starting over."
                )
                return False
            session.print_line(
                f">>> Resuming the run of {self.content.get('begun')}: "
                f"{len(left)} of {number_of(len(self.moves), 'slot is', 'slots are')} left."
            )
            if session.options.dry_run:
                return True
            self.warn_of_replaced_targets()
            self.report_late_assignment()
            if left:
                self.baseline.positions.clear()
                self.write()
            untouched = {move.slot for move in left}.difference(view.open_slots() if self.has_begun() else ())
            begun = [move for move in self.moves if move.slot not in untouched]
            self.record_receivers([move for move in left if move.slot in untouched])
            mover.is_resuming = self.is_by_key
            self.record_restarts()
            self.handle_old_snapshots()
            self.report_replaced_sources()
            mover.report_risks(source_failovers(view, self.slots(), self.baseline))
            split = {each.node_id for each in serving(view.members)}.intersection(self.successors())
            mover.move([move for move in self.remaining() if move.source not in split])
        session.document["moved"] = len(left)
        mover.receivers.update(move.target for move in begun)
        mover.senders.update(move.source for move in begun)
        self.finish({move.slot for move in self.moves})
        return True

    def finish(self, moved: Collection[int]) -> None:
        """After the last move: check the result, save it, and remove the journal."""
        mover = self.mover
        with resumable():
            self.report_late_assignment()
            self.record_positions()
            mover.settle(self.baseline.shards)
            if self.rejoin_shards():
                mover.settle(self.baseline.shards)
            if left := self.remaining():
                raise Stop(f"\n[ERR] A failover has undone the move of slot {left[0].slot}{RESUME}")
            self.record_restarts()
            if risks := list(losses(self.view, self.baseline, moved, self.is_by_key)):
                self.session.print_error("")  # ends a line of progress marks
                mover.report_risks(risks)
            if mover.has_damage:
                self.baseline.keys.clear()
                self.write()  # without a journal, a retry would move further slots
                raise Stop(
                    "\n[ERR] All keys have moved, but some may be missing or outdated (see above)."
                    f"{self.restore_advice()}\nFinally, run the same command again, which moves no further slot."
                )
            senders = mover.exposed_senders(self.baseline.shards)
            if mover.incomplete_slots:
                self.session.print_error(
                    "*** The source is not saved, in case the target has crashed. If it has not, run BGSAVE on the "
                    f"source, and restore nothing.{self.restore_advice()}"
                )
            else:
                mover.save_senders(senders)
        self.journal.end()

    def restore_advice(self) -> str:
        """A restore of the whole snapshot would bring back the deleted keys of all slots."""
        if not (slots := self.mover.incomplete_slots):
            return ""
        split = file_command("rdb split", "source.rdb", "slots.rdb", "--slots", ranges_text(slots))
        seed = self.view.members[0]
        restore = restore_command("slots.rdb", seed, "--keys", "*", "--ttl", "keep")
        return (
            "\nThe source's snapshot may have missing keys until its next save, so copy it to source.rdb now. These "
            "commands add its keys of the affected slots, including any that clients have deleted since it was saved:\n"
            f"    {split.line()}\n"
            f"    {printer_for(seed.connection.access).line(restore)}"
        )

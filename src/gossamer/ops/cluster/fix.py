"""`fix`: closes slots that an interrupted move left open, and covers slots that no node serves.

Owns the decisions, and prints each with its reason. No key is ever discarded: if two nodes have different
values for a key, the owner's value stays in the cluster, and the other one is written to a file
(`key_mover.keep`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import chain

from gossamer.ops.cluster.atomic_mover import slots_being_imported
from gossamer.ops.cluster.best_copy import has_received_nothing
from gossamer.ops.cluster.check import check, find_multiple_owners, report_keys
from gossamer.ops.cluster.create import replicate
from gossamer.ops.cluster.epoch_guard import could_undo_failover, require_contact
from gossamer.ops.cluster.key_mover import KeyMover
from gossamer.ops.cluster.known_owners import close_on_replicas, tell_owner, unknown_owners
from gossamer.ops.cluster.lost_slots import LostSlots
from gossamer.ops.cluster.members import dead_nodes, is_empty_shard
from gossamer.ops.cluster.move_checks import product_of
from gossamer.ops.cluster.move_job import MoveJob
from gossamer.ops.cluster.old_snapshots import await_restarted
from gossamer.ops.cluster.open_slot_risks import restarts, source_failovers, target_failovers
from gossamer.ops.cluster.plan import Journal, MigrationOptions, Move
from gossamer.ops.cluster.replaced_targets import reason_after_promotion, reason_to_stay_open
from gossamer.ops.cluster.search_warnings import warn_before_moves
from gossamer.ops.cluster.slot_mover import Mover
from gossamer.ops.cluster.takeover import accept_choice, read_candidate, refuse_diverged
from gossamer.ops.cluster.tied_epochs import outranked_slots, raise_epoch, tied_primaries
from gossamer.ops.cluster.view import (
    ClusterView,
    Member,
    ranges_of,
    ranges_text,
    shard_ids,
    slots_of,
)
from gossamer.ops.common.advice import recommended
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.commands import cli_command, tool_command
from gossamer.ops.common.discovery import DiscoveredNode
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.session import Session, Stop, stop_on
from gossamer.ops.common.waiting import wait_for
from gossamer.ops.data.dataset import DataError
from gossamer.ops.topology.promotion import promote_in_cluster
from gossamer.ops.topology.successor import (
    choose_successor,
)

SLOTS_SHOWN = 10  # further slots are only counted; the JSON document has all
HEAL_TIMEOUT_S = 15.0
HANDOVER_IN_PROGRESS = (
    "[ERR] A slot handover is in progress. Bring its nodes back, or CLUSTER FORGET those that are gone."
)


def run_fix(
    session: Session, migration: MigrationOptions, search_multiple_owners: bool, fix_unreachable: bool
) -> int:
    journal = Journal("fix", [*map(str, session.options.seeds)], session.options.journal)
    with journal.open_view(session) as view:
        with stop_on(Refused, Unreachable):
            await_restarted(view)
        report_keys(session, view)
        check(session, view)
        fixer = Fixer(session, migration, view, fix_unreachable, journal)
        session.document["actions"] = fixer.actions
        try:
            status = repair(fixer, search_multiple_owners)
            if status == 0 and not session.options.dry_run:
                report_departed(session, view)
        finally:
            fixer.lost_slots.report()  # also after a failure: the next run may not find the journal
        if status == 0:
            fixer.lost_slots.journal.end()
        return status


def report_departed(session: Session, view: ClusterView) -> None:
    """Such a primary still answers pings, so the tools that read or write keys take it for a shard, and stop."""
    for node in view.absent:
        if node.node_id in view.departed_ids and node.role == "primary":
            command = tool_command("cluster forget", view.members[0], node.node_id)
            session.print_line(
                f"*** {node.address} is in another cluster, but this one still lists it. "
                "Backups and restores fail until you remove it:"
            )
            session.print_line(f"    {session.printer.line(command)}")


def repair(fixer: Fixer, search_multiple_owners: bool) -> int:
    """The steps of `fix`, in their order. Returns the exit status."""
    view, is_dry_run = fixer.view, fixer.session.options.dry_run
    with fixer.mover.recording_stop(), stop_on(Refused, Unreachable, DataError):
        fixer.job.join_returned()
        if has_handover(view):
            raise Stop(HANDOVER_IN_PROGRESS)
        fixer.end_ties()
        fixer.report_restarts()
        fixer.job.report_replaced_sources()
        fixer.replace_lost_targets()
        # A primary that does not answer may have the keys of its open slots, so those are closed after cover().
        later = {
            slot
            for node in lost_primaries(view)
            for slot in [*slots_of(node), *view.slots_moving_to(node.node_id)]
        }
        if view.uncovered() and not view.serves():
            later.update(view.owners())  # no key can be moved until all slots are covered
        fixer.close_slots(set(view.open_slots()) - later)
        fixer.complete_claims()
        if view.uncovered():
            fixer.cover()
            view.reread()
        await_inherited_handovers(view)
        fixer.close_slots(later.intersection(view.open_slots()).difference(view.uncovered()))
        if search_multiple_owners:
            fixer.resolve_owners()
            view.reread()
        has_no_strays = fixer.collect_strays()
    if not is_dry_run:
        fixer.finish()
    fixer.refuse_kept_open()
    if is_dry_run:
        return 1 if fixer.mover.has_damage else 0
    if not view.uncovered() and not view.agrees():
        raise Stop(
            f"[ERR] The nodes still disagree about slots; {view.members[0].recommend('cluster check')} shows how. "
            "Gossip can take half of cluster-node-timeout."
        )
    return 0 if has_no_strays and not view.open_slots() and not view.uncovered() else 1


class Fixer:
    """Makes the decisions, prints them and carries them out."""

    def __init__(
        self,
        session: Session,
        migration: MigrationOptions,
        view: ClusterView,
        fix_unreachable: bool,
        journal: Journal,
    ) -> None:
        self.session = session
        self.migration = migration
        self.view = view
        self.fix_unreachable = fix_unreachable
        self.actions: list[str] = []
        self.is_brief = False  # while the open slots beyond SLOTS_SHOWN are closed
        self.unfinished: list[Move] = []  # the interrupted moves among those, which are made in batches
        self.kept_open: dict[int, str] = {}  # with the reason
        self.primaries = view.primaries()
        self.lost_slots = LostSlots(session, view)
        self.mover = Mover(session, migration, view, "lines")
        self.job = MoveJob(self.mover, journal)
        self.interrupted = MoveJob(Mover(session, migration, view), journal.of_other_move(view))
        self.mover.before_sending = self.record_process

    def record_process(self, target: Member) -> None:
        """The interrupted move checks the keys that we move for it when it resumes, so its journal needs this too."""
        self.job.record_process(target)
        if self.interrupted.moves:
            self.interrupted.record_process(target)

    def explain(self, text: str) -> None:
        if not self.is_brief:
            self.session.print_line(text)

    def act(self, text: str, reason: str) -> bool:
        """Print a decision. Returns whether to carry it out: not in a dry run."""
        self.explain(f">>> {text}")
        self.explain(f"    because {reason}")
        self.actions.append(f"{text}: {reason}")
        return not self.session.options.dry_run

    def may(self, question: str) -> bool:
        """Ask the user. A dry run asks nothing, and goes on to print the decisions."""
        return self.session.options.dry_run or self.session.accepts(question)

    def move(self, move: Move) -> None:
        self.mover.move([move])

    def finish(self) -> None:
        """Check and save the keys that this run, or an interrupted one, has moved."""
        job, mover = self.job, self.mover
        if self.kept_open:
            mover.has_damage = False  # the run fails anyway, and must end with the advice for those slots
        if job.baseline.shards or mover.receivers or mover.has_damage:
            slots = job.slots().difference(self.kept_open)
            for member in self.view.primaries():
                if job.baseline.first_primary(member.node_id) in job.baseline.shards:
                    (mover.receivers if slots & member.slots() else mover.senders).add(member.node_id)
            job.finish(slots)
        elif self.actions:
            wait_for(self.view.settled, HEAL_TIMEOUT_S)

    def count(self, member: Member, slots: Sequence[int]) -> dict[int, int]:
        """The number of keys that the node has in each slot.

        Redis 8 hides the keys of a slot that it neither owns nor imports. Such a slot is therefore set to importing,
        and is left in that state if it has keys.
        """
        others = [other for other in self.view.primaries() if other is not member]
        if not hides_keys(member) or self.session.options.dry_run or not others:
            return member.counts(slots)
        hidden = sorted(set(slots) - member.slots() - set(member.me.importing))
        owners = self.view.owners()
        member.cluster_each(
            [("SETSLOT", slot, "IMPORTING", owners.get(slot, others)[0].node_id) for slot in hidden]
        )
        found = member.counts(slots)
        member.cluster_each([("SETSLOT", slot, "STABLE") for slot in hidden if slot not in found])
        return found

    def check_roles(self, counted: Sequence[Member] = ()) -> None:
        """Raise Stop after a failover: the key counts of a former primary do not apply to its successor.

        It reads the `counted` nodes again, by default all.
        """
        ClusterView(counted or self.view.members).reread()
        for member in self.primaries:
            if not member.is_primary and all(member.me.primary != other.node_id for other in self.primaries):
                raise Stop(f"[ERR] {member} has failed over meanwhile; run the same command again.")

    def collect_strays(self) -> bool:
        """Move stray keys to the owners of their slots. Returns False if the user declines.

        A stray key is on a node that neither owns nor imports its slot, as after a failover during a migration.
        """
        owners = self.view.owners()
        strays: set[int] = set()
        for member in self.view.primaries():
            if member.may_have_strays():
                foreign = set(owners) - member.slots() - slots_being_imported(member)
                strays.update(self.count(member, sorted(foreign)))
        strays.difference_update(self.kept_open)
        if self.session.options.dry_run:
            strays.difference_update(self.view.open_slots())
        self.check_roles()
        if strays:
            self.session.print_line(
                f"*** Slots {ranges_text(strays)} have keys on nodes that do not own them."
            )
            if not self.may("Move these keys to the owners?"):
                return False
            self.close_slots(strays)
        return True

    # -- open slots -----------------------------------------------------------------------------------------

    def outdated_copies(self) -> Iterator[tuple[Member, Member, list[int]]]:
        """The journal may be old. If the owner was replaced since, the keys could be those of a later move back."""
        baseline = self.interrupted.baseline
        for source, owner, slots in self.interrupted.outdated_copies():
            if owner.node_id in baseline.shards and baseline.is_same_process(owner):
                yield source, owner, slots

    def report_restarts(self) -> None:
        self.job.record_restarts()
        baseline = self.interrupted.baseline if self.interrupted.baseline.shards else self.job.baseline
        outdated = {slot for _, _, slots in self.outdated_copies() for slot in slots}
        self.mover.report_risks(restarts(self.view, set(self.view.open_slots()) - outdated, baseline))
        if not self.mover.has_damage:
            self.job.handle_old_snapshots()

    def drop_outdated(self) -> set[int]:
        """Returns the slots that this closes."""
        closed: set[int] = set()
        for source, owner, slots in self.outdated_copies():
            reason = f"they are from a snapshot of before their move to {owner}"
            if self.act(f"Removing the keys of slots {ranges_text(slots)} from {source}", reason):
                self.job.drop_copies(source, owner, slots)
                self.mover.record_transfer(source, owner)
            closed.update(slots)
        return closed

    def report_failovers(self, slots: set[int], counts: Sequence[dict[int, int]]) -> None:
        """The counts of the interrupted move can rule out that a target's successor lacks keys."""
        baseline = self.interrupted.baseline
        whole: set[int] = set()
        if baseline.keys and not baseline.may_have_new_keys(self.view):
            is_uncounted = self.session.options.dry_run and any(map(hides_keys, self.view.primaries()))
            for slot in slots & self.interrupted.slots():
                if is_uncounted or sum(found.get(slot, 0) for found in counts) >= baseline.keys.get(slot, 0):
                    whole.add(slot)
        baseline = baseline if baseline.shards else self.job.baseline
        self.mover.report_risks(source_failovers(self.view, slots, baseline))
        self.mover.report_risks(target_failovers(self.view, slots - whole, baseline))

    def replace_lost_targets(self) -> None:
        """A move's target that had no slot yet is replaced by no election, although its replicas have moved keys."""
        for node in self.view.absent:
            if slots := self.view.slots_moving_to(node.node_id):
                self.session.print_line(
                    f"*** Slots {ranges_text(slots)} were moving to {node.address}, which does not answer. "
                    "Moved keys that reached no replica of it are only on that node."
                )
                if not node.slots:  # otherwise cover() decides
                    self.replace_target(node, slots)
        for dead in dead_nodes(self.view, {"fail?"}):
            if not self.view.slots_moving_to(dead.node_id) and is_empty_shard(self.view, dead):
                self.replace_empty_primary(dead)

    def replace_empty_primary(self, node: DiscoveredNode) -> None:
        replicas, primary = self.view.replicas_of(node.node_id), self.view.current_primary(node.node_id)
        if primary is None:
            choice = choose_successor(replicas, read_candidate)
            if read_candidate(choice.best).mark or not self.promote(choice.best, node):
                return
            primary = choice.best
        for replica in replicas:
            if replica is not primary and self.act(
                f"Attaching {replica} to {primary}", f"{node.address} is dead"
            ):
                replicate(self.session, replica, primary)

    def replace_target(self, node: DiscoveredNode, slots: Sequence[int]) -> None:
        """Keep the slots open if closing them would give up keys, unless the user allows that."""
        if replica := self.replica_with_keys(node):
            if not self.promote(replica, node):
                self.keep_open(slots, f"closing them would hide the keys on {replica}")
        elif not self.fix_unreachable and not self.has_successor(node, slots):
            self.keep_open(
                slots,
                f"no node that answers has the keys of {node.address}. Bring it back, or pass "
                f"--cluster-fix-with-unreachable-{self.session.primaries} to close them without those keys",
            )

    def has_successor(self, node: DiscoveredNode, slots: Sequence[int]) -> bool:
        """Whether a replica has already replaced the target. Before Redis 7.2, only the moved keys show that.

        The shard alone proves nothing: a node can stay in it as an empty primary, after a reset or a restart.
        """
        others = [each for each in self.view.primaries() if node.node_id not in each.me.migrating.values()]
        shard = shard_ids(others[0], node.node_id) if others else set()
        return any(
            (member.node_id in shard and member.me.slots and status_of(member).promoted_from)
            or self.count(member, sorted(set(slots) - member.slots()))
            for member in others
        )

    def keep_open(self, slots: Iterable[int], reason: str) -> None:
        """The other repairs go on, because the cluster may be down without them."""
        self.kept_open.update(dict.fromkeys(slots, reason))

    def refuse_kept_open(self) -> None:
        lines = [
            f"*** Slots {ranges_text(slot for slot, why in self.kept_open.items() if why == reason)} stay open: "
            f"{reason}."
            for reason in dict.fromkeys(self.kept_open.values())
        ]
        if lines:
            raise Stop("\n".join(lines))

    def close_slots(self, slots: set[int]) -> None:
        for target in self.view.primaries():
            if reason := reason_to_stay_open(self.view, target):
                self.keep_open(self.view.slots_moving_to(target.node_id), reason)
        slots = slots - self.kept_open.keys()
        if slots:
            slots -= self.drop_outdated()
        if not slots:
            return
        counts = [(member, self.count(member, sorted(slots))) for member in self.view.primaries()]
        self.check_roles()
        self.report_failovers(slots, [found for _, found in counts])
        if any(found for _, found in counts):
            self.job.record(
                [
                    (member, found)
                    for member, found in counts
                    if found or any(takes_part(member, s) for s in slots)
                ],
                slots,
            )
        if self.interrupted.moves and not self.interrupted.has_begun():
            opened = slots.intersection(self.view.open_slots())
            self.interrupted.record_receivers([m for m in self.interrupted.remaining() if m.slot in opened])
        self.tell_owners()
        for index, slot in enumerate(sorted(slots)):
            if index == SLOTS_SHOWN:
                rest = number_of(len(slots) - index, "more open slot")
                self.session.print_line(f">>> Fixing {rest}; --json lists every decision")
                self.is_brief, self.mover.style = True, ""
            self.close_slot(slot, {member.node_id for member, found in counts if slot in found})
        if self.unfinished:
            self.mover.move(self.unfinished)
            self.unfinished = []
        self.is_brief, self.mover.style = False, "lines"
        self.view.reread()
        if not self.session.options.dry_run:
            close_on_replicas(self.view)

    def tell_owners(self) -> None:
        for member in self.view.primaries():
            for owner, slots in unknown_owners(self.view, member):
                text = f"Telling {member} that {owner} owns slots {ranges_text(slots)}"
                if self.act(text, "it imports them, and ignores gossip about them meanwhile"):
                    tell_owner(member, owner, slots)

    def close_slot(self, slot: int, holders: set[str]) -> None:
        """Finish the interrupted move or undo it, depending on the state of the nodes.

        Apart from the `holders`, which had keys of the slot, only nodes that own it or have it open can have any.
        """
        session, primaries = self.session, self.view.primaries()
        self.explain(f">>> Fixing open slot {slot}")
        involved = [member for member in primaries if member.node_id in holders or takes_part(member, slot)]
        keys = Counter({member.node_id: self.count(member, [slot]).get(slot, 0) for member in involved})
        self.check_roles(involved)
        migrating = [member for member in primaries if slot in member.me.migrating]
        importing = [member for member in primaries if slot in member.me.importing]
        for state, members in (("migrating", migrating), ("importing", importing)):
            if members:
                self.explain(f"Set as {state} in: {','.join(map(str, members))}")
        owner = self.owner_of(slot, keys, migrating, importing)
        strays = [member for member in primaries if member is not owner and keys[member.node_id]]
        for member in strays:
            if member not in importing:
                session.print_line(f"*** Found keys about slot {slot} in non-owner node {member}!")
        if migrating == [owner] and len(importing) == 1 and all(stray is importing[0] for stray in strays):
            target = importing[0]
            if owner.me.migrating[slot] == target.node_id and target.me.importing[slot] == owner.node_id:
                reason = "both nodes still expect this move, which was interrupted"
                if self.act(f"Case 1: Moving slot {slot} from {owner} to {target}", reason):
                    finish = self.unfinished.append if self.is_brief else self.move
                    finish(Move(slot, owner.node_id, target.node_id))
                return
        target_id = owner.me.migrating.get(slot)
        heir = self.view.current_primary(target_id, [each.node_id for each in strays]) if target_id else None
        if heir is not None and heir in strays:
            reason = "its target has keys of it, which clients would not find while they moved back"
            if self.act(f"Finishing the move of slot {slot} from {owner}", reason):
                self.move(Move(slot, owner.node_id, heir.node_id))
                if any(member is not heir for member in strays + importing):
                    self.view.reread()
                    self.close_slot(slot, holders)
            return
        if strays or importing:
            total = sum(keys[member.node_id] for member in strays)
            if total:
                self.mover.report_hidden({slot: total}, owner)
            reason = f"{owner} owns the slot, and no node is set to give it away to one that expects it"
            if self.act(f"Case 2: Moving all the {total} slot keys to its owner {owner}", reason):
                self.move_keys_to_owner(
                    slot, owner, [m for m in primaries if m is not owner and m in strays + importing]
                )
                self.stabilise(slot, [*migrating, *importing])
            return
        reason = "no other node that answers expects the slot or shows keys of it"
        if self.act(f"Case 4: Closing slot {slot} on {', '.join(map(str, migrating)) or 'replicas'}", reason):
            self.stabilise(slot, migrating)

    def owner_of(
        self, slot: int, keys: dict[str, int], migrating: Sequence[Member], importing: Sequence[Member]
    ) -> Member:
        """The only owner of an open slot; without one, the node with most of its keys is made the owner."""
        owners = self.view.owners().get(slot, [])
        if len(owners) == 1:
            return owners[0]
        if not owners:
            self.explain(">>> Nobody claims ownership, selecting an owner...")
        candidates = owners or [*migrating, *importing] or self.view.primaries()
        holders = [member for member in self.view.primaries() if keys[member.node_id]]
        owner = max(
            holders or candidates, key=lambda m: (keys[m.node_id], m in candidates, -m.me.slot_count())
        )
        self.explain(f"*** Configuring {owner} as the slot owner")
        reason = f"it has {number_of(keys[owner.node_id], 'key')} of the slot, and no other node has more"
        if not owners and not holders:
            self.lost_slots.record(empty=[slot])
        if self.act(f"Making {owner} the owner of slot {slot}", reason):
            self.claim_slots([slot], owner, urgent=[slot])
        return owner

    def stabilise(self, slot: int, members: Sequence[Member]) -> None:
        for member in members:
            member.cluster("SETSLOT", slot, "STABLE")

    def claim_slots(self, slots: Sequence[int], owner: Member, urgent: Collection[int]) -> None:
        """Make a node the owner of slots, with a new config epoch that overrides all other claims.

        The other nodes learn that by gossip, because Valkey waits for its replicas in each SETSLOT. A primary is told
        only about the `urgent` slots, whose keys move next, and about those that it has open: Redis ignores gossip
        about a slot that it imports.
        """
        if could_undo_failover(self.view, owner):
            require_contact(self.view, owner)
        others = [member for member in self.view.primaries() if member is not owner]
        warn_before_moves(
            self.session, self.view, [Move(slots[0], each.node_id, owner.node_id) for each in others]
        )
        for member in self.view.primaries():
            member.cluster_each([("DELSLOTS", slot) for slot in slots], but="already unassigned")
        # The epoch comes first. If the run ended with the slots claimed under an old epoch, the replicas would keep
        # their former owner, and the next run would find no uncovered slot to repair.
        owner.cluster("BUMPEPOCH")
        owner.cluster("ADDSLOTS", *slots)
        owner.cluster_each(("SETSLOT", slot, "STABLE") for slot in slots if is_open(owner, slot))
        for member in others:
            told = [slot for slot in slots if slot in urgent or is_open(member, slot)]
            with suppress(Refused):
                member.cluster_each(("SETSLOT", slot, "NODE", owner.node_id) for slot in told)

    def move_keys_to_owner(self, slot: int, owner: Member, strays: Sequence[Member]) -> None:
        """Move all keys of the slot from other nodes to its owner."""
        for stray in strays:
            self.job.record_method()
            self.mover.record_transfer(stray, owner)
            KeyMover(self.session, self.migration, stray, owner).return_to_owner(slot)

    # -- uncovered slots ------------------------------------------------------------------------------------

    def cover(self) -> None:
        session, view = self.session, self.view
        session.print_line(">>> Fixing slots coverage...")
        planned: set[int] = set()  # by the promotions of a dry run
        for node in lost_primaries(view):
            replica = self.replica_with_keys(node)
            if replica and self.promote(replica, node) and session.options.dry_run:
                planned.update(slots_of(node))
        uncovered = [slot for slot in view.uncovered() if slot not in planned]
        if not uncovered:
            return
        lost = [node for node in lost_primaries(view) if planned.isdisjoint(slots_of(node))]
        if lost and not self.fix_unreachable:
            twin = session.primaries
            raise Stop(
                f"*** Fixing slots coverage with {len(lost)} unreachable {twin} is dangerous: they may still have the "
                f"keys of these slots: {', '.join(str(node.address) for node in lost)}.\n*** Bring them back, or pass "
                f"--cluster-fix-with-unreachable-{twin} to give their slots to other nodes without their keys."
            )
        if is_new(first := view.members[0]):
            add_node = tool_command("cluster add-node", first, "HOST:PORT")
            session.print_line(
                f"*** {first} knows no other node, and has neither slots nor keys. Covering the slots makes it a "
                "separate cluster of one node.\n*** To join an existing cluster instead, it must be without slots "
                f"(CLUSTER RESET removes them). Name a node of that cluster:\n    {session.printer.line(add_node)}"
            )
            if self.may(f"Make {first} a cluster of its own?"):
                self.cover_slots({slot: [] for slot in uncovered})
            return
        holders: dict[int, list[tuple[int, Member]]] = {slot: [] for slot in uncovered}
        for member in view.primaries():
            for slot, count in self.count(member, uncovered).items():
                holders[slot].append((count, member))
        self.check_roles()
        slots_of_lost = {slot for node in lost for slot in slots_of(node)}
        texts = (  # for no node, one node, and several nodes with keys of a slot
            ("have no keys across the cluster", "covering with a random node"),
            ("have keys in just one node", "covering with those nodes"),
            ("have keys in multiple nodes", "moving keys into a single node"),
        )
        for nodes, (state, remedy) in enumerate(texts):
            slots = [slot for slot, found in holders.items() if min(len(found), 2) == nodes]
            if not slots:
                continue
            session.print_line(f"The following uncovered slots {state}:")
            session.print_line(ranges_text(slots, "[{}]"))
            if self.may(f"Fix these slots by {remedy}?"):
                if nodes == 0:
                    self.lost_slots.record(empty=slots)
                else:  # without a lost primary, the nodes that answer have all keys of these slots
                    self.lost_slots.record(partial=slots_of_lost.intersection(slots))
                self.cover_slots({slot: holders[slot] for slot in slots})

    def cover_slots(self, holders: dict[int, list[tuple[int, Member]]]) -> None:
        """Give each slot to the node with most of its keys; without keys, to the nodes with fewest slots."""
        primaries = {member.node_id: member for member in self.view.primaries()}
        sizes = {node_id: member.me.slot_count() for node_id, member in primaries.items()}
        planned: dict[str, dict[int, list[Member]]] = {}  # by owner: its new slots, with their other holders
        recipients = iter(share_out(sum(not found for found in holders.values()), sizes))
        for slot, found in holders.items():
            owner = max(found, key=lambda entry: entry[0])[1] if found else primaries[next(recipients)]
            strays = [member for _, member in found if member is not owner]
            planned.setdefault(owner.node_id, {})[slot] = strays
            text = f"Covering slot {slot} {'moving keys to' if strays else 'with'} {owner}"
            if len(holders) <= SLOTS_SHOWN:
                self.session.print_line(f">>> {text}")
            self.actions.append(text)
        if len(holders) > SLOTS_SHOWN:
            for node_id, slots in planned.items():
                self.session.print_line(
                    f">>> Covering {number_of(len(slots), 'slot')} with {primaries[node_id]}"
                )
        if self.session.options.dry_run:
            return
        for node_id, slots in planned.items():
            urgent = {slot for slot, strays in slots.items() if strays}
            self.claim_slots(list(slots), primaries[node_id], urgent)
            primaries[node_id].me.slots += ranges_of(slots)
        if not self.view.uncovered():  # keys can move only when gossip has brought the cluster up
            wait_for(self.view.serves, HEAL_TIMEOUT_S)
        for node_id, slots in planned.items():
            for slot, strays in slots.items():
                self.move_keys_to_owner(slot, primaries[node_id], strays)

    def replica_with_keys(self, node: DiscoveredNode) -> Member | None:
        """The replica that can best replace a dead primary."""
        replicas = self.view.replicas_of(node.node_id)
        if not replicas:
            return None
        choice = choose_successor(replicas, read_candidate)
        best = choice.best
        refuse_diverged(best)
        if has_received_nothing(best, node) and not self.fix_unreachable:
            self.session.print_line(
                f"*** {best} replicates {node.address}, but has received nothing from it."
            )
            return None
        if choice.objection and not self.session.options.yes:  # the question that follows names it
            self.session.print_line(f"*** {best} {choice.objection}.")
            return best
        command = recommended(best.connection.access, cli_command(best, "CLUSTER", "FAILOVER", "TAKEOVER"))
        advice = (
            f"Promote it with {command}, or stop it to give its data up. Then run the same command again."
        )
        return accept_choice(self.session, choice, advice)

    def promote(self, best: Member, node: DiscoveredNode) -> bool:
        """Let a replica replace a primary that is dead or has left. Returns False if the user declines."""
        if node.node_id in self.view.departed_ids:
            # CLUSTER RESET needs an empty primary, so the replica has usually received a flush.
            state, is_empty = "has left the cluster", not best.counts(slots_of(node))
        else:
            refuse_running(self.view, node)
            state, is_empty = "is dead", has_received_nothing(best, node)
        self.session.print_line(
            f"*** {best} replicates {node.address}, which {state} and owns {number_of(node.slot_count(), 'slot')}."
        )
        if not self.may(f"Promote {best}?"):
            return False
        reason = f"{node.address} {state}, and this replica has its keys"
        if node.slots and is_empty:
            reason = f"{node.address} {state}, and no replica has its keys"
            self.lost_slots.record(empty=slots_of(node))
        if self.act(f"Promoting {best}", reason):
            promote_in_cluster(best, "TAKEOVER")

            def is_promoted() -> bool:
                best.read()
                return best.is_primary and (bool(best.me.slots) or not node.slots)

            def is_followed() -> bool:
                self.view.reread()
                return not self.view.slots_moving_to(node.node_id)

            if not wait_for(is_promoted, HEAL_TIMEOUT_S):
                raise Stop(f"[ERR] {best} has not taken over; run the same command again.")
            self.end_ties()
            if best.me.importing and product_of(best)[0] == "valkey":  # its sources follow the failover
                wait_for(is_followed, HEAL_TIMEOUT_S)
        elif reason := reason_after_promotion(best, node):
            self.keep_open(self.view.slots_moving_to(node.node_id), reason)
        return True

    def end_ties(self) -> None:
        for primary in tied_primaries(self.view):
            reason = (
                "the dead primary that it has replaced has the same one, so the other nodes ignore its claim"
            )
            if self.act(f"Giving {primary} a new config epoch", reason):
                raise_epoch(self.view, primary)

    def complete_claims(self) -> None:
        """Give a new config epoch to the primaries that have taken slots of a dead one without it."""
        for primary in self.view.primaries():
            if not (slots := outranked_slots(self.view, primary)):
                continue
            reason = (
                f"other nodes still ascribe its slots {ranges_text(slots)} to a primary that does not answer"
            )
            if not self.fix_unreachable:
                raise Stop(
                    f"*** The claim of {primary} is ignored: {reason}, and may still have their keys.\n*** If that "
                    f"primary returns, it takes the slots back, and the keys written to them since are lost. Pass "
                    f"--cluster-fix-with-unreachable-{self.session.primaries} to give up its keys instead."
                )
            self.lost_slots.record(empty=slots)
            if self.act(f"Giving {primary} a new config epoch", reason):
                if could_undo_failover(self.view, primary):
                    require_contact(self.view, primary)
                primary.cluster("BUMPEPOCH")

    # -- slots with several owners --------------------------------------------------------------------------

    def resolve_owners(self) -> None:
        for slot, owners in find_multiple_owners(self.session, self.view).items():
            self.session.print_line(f">>> Fixing multiple owners for slot {slot}...")
            keys = Counter({member.node_id: member.counts([slot]).get(slot, 0) for member in owners})
            owner = self.owner_of(slot, keys, [], [])
            if not self.session.options.dry_run:
                strays = [member for member in owners if member is not owner and keys[member.node_id]]
                self.move_keys_to_owner(slot, owner, strays)


def share_out(count: int, sizes: dict[str, int]) -> list[str]:
    """The ID of a primary for each of `count` slots, which evens out their `sizes` in slots.

    A primary without slots is passed over if possible, because it may be about to leave or to become a replica.
    A primary's slots are consecutive, so that they remain a few ranges, which a user can read and pass to --slots.
    """
    shares: Counter[str] = Counter()
    candidates = [node_id for node_id, size in sizes.items() if size] or list(sizes)[:1]
    for _ in range(count):
        shares[min(candidates, key=lambda node_id: sizes[node_id] + shares[node_id])] += 1
    return list(shares.elements())


def refuse_running(view: ClusterView, primary: DiscoveredNode) -> None:
    """Raise Stop if only this tool cannot use the primary: a takeover would lose the writes that it still accepts."""
    view.reread()
    for member in view.members:
        for node in member.known:
            if node.node_id == primary.node_id and node.is_connected and not node.is_failing():
                raise Stop(
                    f"[ERR] {member} is still connected to {primary.address}, so replacing that primary could lose "
                    "writes. Make it reachable from here, or stop it. Then run the same command again."
                )


def has_handover(view: ClusterView) -> bool:
    return any(member.fenced_slots() for member in view.primaries())


def await_inherited_handovers(view: ClusterView) -> None:
    """A promoted replica ends its primary's slot handover. Until then, one shard's copies look like stray keys."""
    if has_handover(view):
        if not wait_for(lambda: not has_handover(view), HEAL_TIMEOUT_S):
            raise Stop(HANDOVER_IN_PROGRESS)
        wait_for(view.settled, HEAL_TIMEOUT_S)


def hides_keys(member: Member) -> bool:
    product, version, _ = product_of(member)
    return product == "redis" and int(version.partition(".")[0]) >= 8


def is_new(member: Member) -> bool:
    """Nothing shows that the node has ever been in a cluster, so no slot is known to have lost data."""
    return len(member.known) == 1 and not member.me.slots and not member.databases()


def is_open(member: Member, slot: int) -> bool:
    return slot in member.me.migrating or slot in member.me.importing


def takes_part(member: Member, slot: int) -> bool:
    return is_open(member, slot) or any(a <= slot <= b for a, b in member.me.slots)


def lost_primaries(view: ClusterView) -> list[DiscoveredNode]:
    """Primaries that do not answer, and whose slots no other node serves now.

    The named node may be new, and never have heard their claims. Other members then tell who had those slots.
    """
    unexplained, answering = set(view.uncovered()), {member.node_id for member in view.members}
    lost: dict[str, DiscoveredNode] = {}
    for node in chain(view.absent, *(member.known for member in view.members)) if unexplained else ():
        if node.role == "primary" and node.node_id not in answering:
            if not unexplained.isdisjoint(slots := slots_of(node)):
                lost.setdefault(node.node_id, node)
                unexplained.difference_update(slots)
    return list(lost.values())

"""Moves slots with their keys from node to node.

Owns the order of the steps: whenever a run is killed, clients still find every key. Must not know how the slots
were chosen.

Key by key, several slots are opened together: the target imports them and the source migrates them. Then
key_mover.py moves the keys. The target becomes the owner only after the source has no key of these slots left in any
database. Where it is safe, the nodes move the slots themselves (atomic_mover.py).
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from functools import partial
from itertools import groupby
from typing import Final

from gossamer.ops.cluster.atomic_mover import (
    atomic_batches,
    has_migrateslots,
    move_atomically,
    uses_atomic,
    wait_until_idle,
)
from gossamer.ops.cluster.drained_shards import detach, kept_in_shard
from gossamer.ops.cluster.epoch_guard import (
    claiming,
    could_undo_failover,
    require_contact,
    require_epoch_known,
)
from gossamer.ops.cluster.key_mover import KeyMover
from gossamer.ops.cluster.known_owners import (
    close_on_replicas,
    listed_slots,
    require_claim_heard,
    require_ready,
    send_when_accepted,
    slots_to_tell,
    tell_owner,
    unknown_owners,
)
from gossamer.ops.cluster.move_checks import (
    KeyCountsBefore,
    check_target,
    copy_functions,
    fitting_count,
    may_have_deleted,
    product_of,
)
from gossamer.ops.cluster.moved_keys import (
    VOTE_REQUESTS,
    Risk,
    has_reached,
    position_of,
    progress_to,
    save_each,
)
from gossamer.ops.cluster.plan import RESUME, MigrationOptions, Move
from gossamer.ops.cluster.replaced_targets import reason_to_stay_open
from gossamer.ops.cluster.search_warnings import warn_before_moves
from gossamer.ops.cluster.view import ClusterView, Member, ranges_text
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.progress import duration_text
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.saving import has_aof
from gossamer.ops.common.session import Session, Stop, stop_on
from gossamer.ops.common.waiting import wait_for
from gossamer.ops.data.dataset import DataError
from gossamer.ops.topology.identity import ids_in

SLOTS_AT_ONCE: Final = 32
THROTTLED_SLOTS_AT_ONCE: Final = 512  # with a latency limit: each batch makes the nodes fsync nodes.conf
REPORT_EVERY_S: Final = 5.0
CATCH_UP_S: Final = 5.0
AGREE_TIMEOUT_S: Final = 15.0


def resumable() -> AbstractContextManager[None]:
    """Within this block, a server's error ends the run with the advice to repeat it."""
    return stop_on(Refused, Unreachable, DataError, prefix="\n[ERR] ", suffix=RESUME)


def has_given_up(member: Member, owner: Member, slots: Sequence[int]) -> bool:
    """Whether a node lists the slots as `owner`'s, and has none of them open."""
    member.read()
    open_slots = {*member.me.migrating, *member.me.importing}
    return listed_slots(member, owner).issuperset(slots) and open_slots.isdisjoint(slots)


class Mover:
    """Carries out moves. `style` of the output: "lines" as for reshard, "marks" as for rebalance, or ""."""

    def __init__(
        self, session: Session, migration: MigrationOptions, view: ClusterView, style: str = ""
    ) -> None:
        self.session = session
        self.migration = migration
        self.view = view
        self.style = style
        self.started_s = self.reported_s = runtime.monotonic()
        self.done = self.total = 0  # slots
        self.keys = 0
        self.senders: set[str] = set()  # the IDs of the nodes whose snapshots a move has outdated
        self.receivers: set[str] = set()
        self.are_receivers_saved = False
        self.is_resuming = False  # a key-by-key move, whose slots failovers may have closed on both sides
        self.has_damage = False  # it has reported that keys may be wrong
        self.incomplete_slots: set[int] = set()  # it has reported that these may lack moved keys
        self.reloaded_slots: set[int] = set()  # it has reported that an old snapshot has keys of these
        # Slots that a successor of their source may have served until the target's claim reached it.
        self.late_slots: set[int] = set()
        self.silent_replicas: set[str] = set()
        self.before_key_moves: Callable[[], None] = lambda: None
        self.before_sending: Callable[[Member], None] = lambda target: None
        self.on_stop: Callable[[], None] = lambda: None

    def move(self, moves: Sequence[Move]) -> None:
        """Make all moves, and finish those that an earlier run began. Raises Stop if one fails."""
        self.started_s = self.reported_s = runtime.monotonic()
        self.done, self.total = 0, len(moves)
        with self.recording_stop(), resumable():
            warn_before_moves(self.session, self.view, moves)
            for _, group in groupby(moves, key=lambda move: (move.source, move.target)):
                batch = list(group)
                while batch:
                    source, target = self.ends(batch[0])
                    count = fitting_count(self.session, self.migration, self.view, batch, source, target)
                    self.move_portion(batch[:count], source, target)
                    del batch[:count]
        self.session.document["keys_moved"] = self.keys

    def move_portion(self, moves: Sequence[Move], source: Member, target: Member) -> None:
        keys_before = self.keys
        self.move_between([move.slot for move in moves], source, target)
        if self.keys > keys_before:
            self.record_transfer(source, target)
        target.read()
        with suppress(Refused):  # without slots, it is a replica now, and may be loading a snapshot
            source.read()

    @contextmanager
    def recording_stop(self) -> Iterator[None]:
        try:
            yield
        except Stop:
            self.on_stop()
            raise

    def record_transfer(self, source: Member, target: Member) -> None:
        self.senders.add(source.node_id)
        self.receivers.add(target.node_id)

    def settle(self, shards: Mapping[str, Sequence[str]]) -> None:
        """Save the targets, and wait until the nodes agree. This is slow, so do it once, after the last move."""
        view, timeout_s = self.view, self.migration.timeout_ms / 1000
        targets = self.primaries_of(self.receivers, shards)
        positions = [(target, position_of(target)) for target in targets]
        self.are_receivers_saved = save_each(self.session, targets, "lose the moved keys", timeout_s)
        if not wait_for(view.settled, AGREE_TIMEOUT_S):
            for target in targets:
                for replica in view.replicas_of(target.node_id):
                    if not listed_slots(replica, target) >= target.slots():
                        raise Stop(
                            f"\n[ERR] {replica} has not heard of the new slots of {target}, and would not take them "
                            "over. Check the cluster bus, and run the same command again."
                        )
        for target, position in positions:
            if position:
                self.require_replicated(target, *position)
        close_on_replicas(view)

    def require_replicated(self, target: Member, history: str, offset: int) -> None:
        """MIGRATE waits for no replica. One that has yet to synchronize cannot be elected, and does not count."""
        replicas = [each for each in self.view.replicas_of(target.node_id) if has_reached(each, history, 0)]

        def is_replicated() -> bool:
            is_replaced = any(status_of(each, "replication").is_primary for each in replicas)
            if any(has_reached(each, history, offset) for each in replicas):
                return True
            if is_replaced:
                raise Stop(f"\n[ERR] {target} has failed over meanwhile{RESUME}")
            if not any(has_reached(each, history, 0) for each in replicas):
                raise Stop(f"\n[ERR] {target} has restarted meanwhile{RESUME}")
            return False

        if replicas and not wait_for(
            is_replicated, self.migration.timeout_ms / 1000, has_advanced=progress_to(offset, replicas)
        ):
            raise Stop(
                f"\n[ERR] No replica of {target} has the moved keys, so a failover would lose them{RESUME}"
            )

    def exposed_senders(self, shards: Mapping[str, Sequence[str]]) -> list[Member]:
        """The sources whose snapshots could bring old copies back. Reports those that do not answer, or raises Stop.

        A Gossamer node with slots and a replica needs no snapshot: it does not go back to one.
        """
        for node_id in sorted(self.senders):
            node = self.view.entry_of(node_id)
            if node and node.role == "primary" and self.view.find(node_id) is None:
                self.session.print_error(
                    f"*** {node.address} does not answer, and its files may be from before the move. If it returns "
                    "with keys of the moved slots, those are old copies."
                )
        return [
            source
            for source in self.primaries_of(self.senders - self.receivers, shards)
            if source.node_id not in self.receivers
            and not (source.is_gossamer() and source.me.slots and self.view.replicas_of(source.node_id))
        ]

    def save_senders(self, senders: Sequence[Member]) -> None:
        """After `settle`."""
        if self.are_receivers_saved:  # otherwise the old snapshots are the only ones with these keys
            save_each(
                self.session,
                senders,
                "bring old copies of the moved keys back",
                self.migration.timeout_ms / 1000,
            )

    def primaries_of(self, node_ids: Iterable[str], shards: Mapping[str, Sequence[str]]) -> list[Member]:
        """The primaries of these nodes' shards. Raises Stop for one that neither answers nor has been forgotten."""
        found: dict[str, Member] = {}
        for node_id in sorted(node_ids):
            primary = self.view.current_primary(node_id, shards.get(node_id, ()))
            entry = self.view.entry_of(node_id)
            if primary and entry and entry.role == "primary" and self.view.find(node_id) is None:
                # A drained shard's replicas have only joined the target, so their primary would return with its keys.
                if any(primary.node_id in shard and node_id not in shard for shard in shards.values()):
                    primary = None
            if primary:
                found[primary.node_id] = primary
            elif entry:
                raise self.absence_of(node_id, "its files may be from before the move")
        return list(found.values())

    def absence_of(self, node_id: str, consequence: str) -> Stop:
        node, seed = self.view.entry_of(node_id), self.view.members[0]
        remedy = "Restart it"
        if node and "fail" in node.flags and node.is_connected:
            remedy = "If it is back, wait two node timeouts, until it no longer counts as failed. Otherwise restart it"
        if self.view.replicas_of(node_id):
            remedy += f", or promote its replica with {seed.recommend('cluster fix')}"
        return Stop(
            f"\n[ERR] Node {node.address if node else node_id} does not answer; {consequence}. {remedy}. If it is "
            f"gone for good, run {seed.recommend('cluster forget', node_id)}. Then run the same command again."
        )

    def report_damage(self, *texts: str) -> None:
        """The move continues, since open slots would add to the damage. The job fails at its end."""
        for text in texts:
            self.session.print_error(f"[ERR] {text}")
            self.has_damage = True

    def report_risks(self, risks: Iterable[Risk]) -> None:
        for risk in risks:
            self.incomplete_slots.update(risk.slots)
            if risk.has_evidence:
                self.report_damage(risk.text)
                self.reloaded_slots.update(risk.reloaded_slots)
            else:
                self.session.print_error(f"*** {risk.text}")

    def report_hidden(self, counts: Mapping[int, int], owner: Member) -> None:
        """For keys on a node to which their owner sent no client, as after a failover of a move's source.

        The keys of an old snapshot were not hidden, and the report of that restart has named their consequences.
        """
        counts = {slot: count for slot, count in counts.items() if slot not in self.reloaded_slots}
        if not counts:
            return
        text = (
            f"{number_of(sum(counts.values()), 'key')} of slots {ranges_text(counts)} "
            f"{'was' if sum(counts.values()) == 1 else 'were'} hidden from clients. "
            "Any that a client has deleted meanwhile come back, and any that it has written have lost their "
            "old content."
        )
        if may_have_deleted(owner):
            self.report_damage(text)
        else:
            self.session.print_error(f"*** {text}")

    def report_conflict(self, slot: int, source: Member, target: Member) -> None:
        """A source's successor may have missed that a key left, after which clients wrote it at the target."""
        status = status_of(source)
        if status.promoted_from and not status.quorum.state:
            self.report_damage(
                f"{source} has had a failover or restart, so the values of slot {slot} that were replaced at "
                f"{target} may be the newer ones."
            )

    def wait_for_earlier_run(self, members: Sequence[Member]) -> None:
        """Wait for running atomic slot migrations, which may yet be rolled back, and read the nodes again."""
        wait_until_idle(self.session, self.migration, *filter(has_migrateslots, members))
        for member in members:
            member.read()

    def ends(self, move: Move) -> tuple[Member, Member]:
        source, target = self.view.find(move.source), self.view.find(move.target)
        if source is None or target is None:
            absent = move.target if target is None else move.source
            raise self.absence_of(absent, f"slot {move.slot} stays where it is")
        return source, target

    def move_between(self, slots: list[int], source: Member, target: Member) -> None:
        session = self.session
        self.wait_for_earlier_run((source, target))
        for witness in (source, target):
            self.view.reread_changed(witness)
        if not target.is_primary:
            raise Stop(f"\n[ERR] {target} is a replica now; slot {slots[0]} stays where it is{RESUME}")
        if reason := reason_to_stay_open(self.view, target):
            raise Stop(f"\n[ERR] {reason}.")
        for owner, imported in unknown_owners(self.view, target):
            tell_owner(target, owner, imported)
        if unopened := source.slots().intersection(slots) - target.slots() - set(source.me.migrating):
            require_ready(source, target, sorted(unopened))
        copy_functions(session, source, target)
        # An atomic import would first delete the keys that have already moved.
        has_begun = self.is_resuming or any(
            each.me.migrating or each.me.importing for each in (source, target)
        )
        owned = source.slots()
        whole = [slot for slot in slots if slot in owned]

        def drain_guard(batch: Sequence[int]) -> AbstractContextManager[list[Member]]:
            is_last = bool(whole) and len(whole) == len(owned) and whole[-1] in batch
            return kept_in_shard(session, self.view, source) if is_last else nullcontext([])

        def growth_guard(is_first: bool) -> AbstractContextManager[object]:
            """A Valkey replica takes a late claim of the source for the loss of its shard's only slots."""
            is_exposed = is_first and not target.me.slots and product_of(target)[0] == "valkey"
            return kept_in_shard(session, self.view, target) if is_exposed else nullcontext()

        keys = KeyMover(session, self.migration, source, target)
        if not self.view.replicas_of(target.node_id) and target.is_gossamer() and not has_aof(target):
            # The source reconnects by itself, so any batch may be the first that reaches a new process.
            keys.before_migrate = partial(self.before_sending, target)
        if whole and not has_begun and uses_atomic(session, self.migration, self.view, source, target):
            moved: set[int] = set()
            for batch in atomic_batches(whole, source):
                keys.before_migrate()
                with drain_guard(batch) as following:
                    if following or not self.move_whole(batch, source, target):
                        break
                moved.update(batch)
            slots = [slot for slot in slots if slot not in moved]
        size = THROTTLED_SLOTS_AT_ONCE if keys.pace.is_throttled else SLOTS_AT_ONCE
        for begin in range(0, len(slots), size):
            batch = slots[begin : begin + size]
            self.finish_started([slot for slot in batch if slot not in owned], keys)
            with drain_guard(batch) as following, growth_guard(begin == 0):
                self.move_batch([slot for slot in batch if slot in owned], keys, following)
            self.report_progress(len(batch))

    def move_whole(self, slots: Sequence[int], source: Member, target: Member) -> bool:
        """Move slots atomically. False if they have to move key by key."""
        balance = KeyCountsBefore(slots, source, target, merges=False)
        if not move_atomically(self.session, self.migration, slots, source, target):
            return False
        balance.check(self.migration, 0)
        self.keys += balance.keys
        for slot in slots:
            self.report(slot, source, target)
            self.report_end()
        self.report_progress(len(slots))
        return True

    def finish_started(self, slots: Sequence[int], keys: KeyMover) -> None:
        """Close slots that the source no longer owns. Raises Stop for one that a third node has."""
        if not slots:
            return
        self.before_key_moves()
        source, target = keys.source, keys.target
        elsewhere = set(slots) - target.slots()
        if elsewhere:
            raise Stop(f"\n[ERR] Slot {min(elsewhere)} is no longer at {source}; run the same command again.")
        if source.is_primary:
            if hidden := source.counts(slots):
                self.report_hidden(hidden, target)
            for slot in slots:
                if slot in hidden or slot in source.me.importing:
                    keys.return_to_owner(slot)
        self.assign_owner(slots, source, target)

    def move_batch(self, slots: Sequence[int], keys: KeyMover, following: Sequence[Member]) -> None:
        """Move slots key by key. Each node gets all SETSLOT commands together, so it syncs nodes.conf only once.

        `following` are the replicas that must leave the source before it loses these slots.
        """
        source, target = keys.source, keys.target
        taken = target.slots()  # an interrupted run may have updated only the target
        check_target([slot for slot in slots if slot not in source.me.migrating], source, target)
        opening = [slot for slot in slots if slot not in taken]
        self.set_slots(target, opening, "IMPORTING", source)
        # Redis 8 counts the target's keys only while it imports their slots.
        balance = KeyCountsBefore(slots, source, target, merges=True)
        closed = set(opening).difference(source.me.migrating)
        if hidden := {slot: count for slot, count in balance.at_target.items() if slot in closed}:
            self.report_hidden(hidden, source)
        self.set_slots(source, opening, "MIGRATING", target)
        keys.duplicates = 0
        refused: dict[int, DataError] = {}
        left = source.counts_by_database(slots)
        target.report()  # it may have failed while the slots were opened
        self.before_key_moves()  # only now, so that the journal shows whether a key can have moved
        done = {database: keys.move_small(database, found) for database, found in left.items()}
        for slot in slots:
            self.report(slot, source, target)
            # If the slot was open before, the target's copies are left over from that move.
            was_open = slot in target.me.importing or slot in source.me.migrating
            keys.source_wins = self.migration.replace or self.is_resuming or was_open
            try:
                for database, found in left.items():
                    if slot in done[database]:
                        self.report_batch()
                    elif slot in found:
                        keys.drain(slot, database, self.report_batch)
            except DataError as error:
                refused[slot] = error
                if returning := target.counts([slot]):
                    self.report_hidden(returning, source)
                KeyMover(self.session, self.migration, target, source).return_to_owner(slot)
            self.report_end()
            if slot in keys.conflicts and slot in source.me.migrating:
                self.report_conflict(slot, source, target)
        moved = [slot for slot in slots if slot not in refused]
        while left := source.counts_by_database(moved):  # a client may have moved a key to another database
            for database, found in left.items():
                for slot in found:
                    keys.drain(slot, database, lambda: None)
        if not taken.issuperset(moved) and not status_of(source).is_primary:
            raise Stop(f"\n[ERR] {source} has failed over meanwhile{RESUME}")
        if not refused:
            detach(self.session, self.view, following)
        self.assign_owner(moved, source, target)
        if refused:
            raise Stop(
                "".join(
                    f"\n[ERR] Slot {slot} stays at {source}: {reason}" for slot, reason in refused.items()
                )
            )
        balance.check(self.migration, keys.duplicates)
        self.keys += balance.keys

    def set_slots(
        self, member: Member, slots: Sequence[int], state: str, peer: Member, but: str = ""
    ) -> None:
        """Valkey gives its replicas 2 s for a SETSLOT. If they were only slow, it is sent again."""
        requests = [("SETSLOT", slot, state, peer.node_id) for slot in slots]
        try:
            send_when_accepted(member, requests, self.migration.timeout_ms / 1000, but)
        except Refused as error:
            replicas = self.view.replicas_of(member.node_id)
            position = position_of(member) if replicas and error.code() == "NOREPLICAS" else None
            if position is None:
                raise
            history, offset = position

            def have_caught_up() -> bool:
                return all(
                    has_reached(each, history, offset) and status_of(each).is_linked for each in replicas
                )

            if not wait_for(have_caught_up, CATCH_UP_S, has_advanced=progress_to(offset, replicas)):
                raise
            member.cluster_each(requests, but)

    def assign_owner(self, slots: Sequence[int], source: Member, target: Member) -> None:
        """Make the target the owner. It gets SETSLOT first: only it can claim the slots with a new config epoch."""
        replicas = self.view.replicas_of(source.node_id)
        is_guarded = bool(slots) and could_undo_failover(self.view, target)
        if is_guarded:
            require_contact(self.view, target)
        if slots and replicas:
            # The calls above may have waited for seconds, and an isolated source does not know of its successor.
            target.read()
            if any(listed_slots(target, replica).intersection(slots) for replica in replicas):
                raise Stop(f"\n[ERR] {source} has failed over meanwhile{RESUME}")
        with claiming(self.view, target):
            self.late_slots.update(slots)
            self.set_slots(target, slots, "NODE", target)
            self.confirm_claim(slots, replicas, target)
            if slots and not is_guarded and self.view.replicas_of(target.node_id):
                require_claim_heard(source, target, slots)
            # A replica that `detach` has just reset may not know the target yet, and learns of it by gossip.
            others = [
                member
                for member in self.view.primaries()
                if member is not source and member is not target and target.node_id in ids_in(member.known)
            ]
            for member in [source, *others]:
                # A node that loses its last slot becomes a replica at once, and answers "only with masters".
                try:
                    told = slots if member is source else slots_to_tell(member, target, slots)
                    self.set_slots(member, told, "NODE", target, but="only with")
                except Refused as error:
                    # Valkey waits in vain for replicas that have left for the target. The claim has arrived anyway.
                    if error.code() != "NOREPLICAS" or not has_given_up(member, target, slots):
                        raise
            if is_guarded:
                require_epoch_known(self.view, target)
            self.confirm_claim(slots, replicas, target)  # the gossip may have been on its way

    def confirm_claim(self, slots: Sequence[int], replicas: Sequence[Member], target: Member) -> None:
        """A replica of the source that has heard of the claim before any promotion will not serve these slots.

        A successor that loses its last slots to the claim is a replica again, so its role does not show the promotion.
        """
        confirmed = self.late_slots.intersection(slots)
        for replica in replicas if confirmed else ():
            if replica.node_id in self.silent_replicas:  # each would delay every batch
                return
            try:
                replica.read()
                may_have_served = replica.is_primary or bool(
                    replica.me.primary == target.node_id and replica.message_count(VOTE_REQUESTS)
                )
            except Refused, Unreachable:
                self.silent_replicas.add(replica.node_id)
                return
            confirmed &= set() if may_have_served else listed_slots(replica, target)
        self.late_slots -= confirmed

    # -- progress -------------------------------------------------------------------------------------------

    def report(self, slot: int, source: Member, target: Member) -> None:
        if self.style == "lines":
            self.session.put(f"Moving slot {slot} from {source} to {target}: ")

    def report_batch(self) -> None:
        if self.style == "lines":
            self.session.put(".")

    def report_end(self) -> None:
        if self.style == "lines":
            self.session.print_line()
        elif self.style == "marks":
            self.session.put("#")

    def report_progress(self, slots: int) -> None:
        """Print the progress now and then, if a person is watching the terminal."""
        self.done += slots
        done, total, now_s = self.done, self.total, runtime.monotonic()
        if now_s - self.reported_s >= REPORT_EVERY_S and sys.stderr.isatty():
            self.reported_s = now_s
            left_s = (now_s - self.started_s) / done * (total - done)
            self.session.print_error(f"{done} of {number_of(total, 'slot')}, {duration_text(left_s)} left")

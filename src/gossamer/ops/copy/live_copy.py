"""Copies a live system into another server or cluster, and follows it until the switch-over is requested.

Owns which targets are accepted, and the switch; `mirror.py` keeps the target up to date.

A switch prepares for moving the clients to the target. It compares everything while the source still accepts writes.
It then pauses the source's writes, and compares again only the keys that changed last, except for large ones that were
seen equal. So the length of the pause does not depend on the size of the data set.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from dataclasses import replace
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.memory_sizes import expanded_data_bytes, lack_of_room
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.reports import Info
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.copy.applier import Applier
from gossamer.ops.copy.change_log import BATCH_KEYS, ChangeLog
from gossamer.ops.copy.copy_checkpoint import Checkpoint, Recorder
from gossamer.ops.copy.copy_job import CopyJob
from gossamer.ops.copy.copy_leftovers import adopt_leftovers, own_names_record
from gossamer.ops.copy.copy_marker import CopyMarker
from gossamer.ops.copy.copy_shards import DISCOVERY_PERIOD_S, ITERATION_S, SourceShards
from gossamer.ops.copy.foreign_writes import checked_differences, compare_beside
from gossamer.ops.copy.mirror import Mirror
from gossamer.ops.copy.offset_comparison import sift_at_offsets
from gossamer.ops.copy.rewrites import Rewrites
from gossamer.ops.copy.source_guard import SourceGuard, SourceLostData, record_of, recorded
from gossamer.ops.copy.source_pause import PAUSE_MS, TIMEOUT_S, HeldPause, Pause
from gossamer.ops.data.compare import EXTRA, Comparison
from gossamer.ops.data.dataset import MARKER, DataError, KeyTally, Name, Scope, label, loss_lines
from gossamer.ops.data.destination import InfoSnapshot, check_databases
from gossamer.ops.data.evictions import qualified
from gossamer.ops.data.live_source import check_followable
from gossamer.ops.data.reader import DataReader
from gossamer.ops.data.replica_target import refusal_text, unnamed_primary
from gossamer.ops.data.replicated_writes import await_replicas
from gossamer.ops.data.router import Router, SystemRouter
from gossamer.ops.data.server_clock import warn_of_clocks
from gossamer.ops.data.sides import live_side
from gossamer.ops.data.standby_site import TargetSite
from gossamer.ops.topology.failover_check import FailoverInProgress
from gossamer.ops.topology.system_ids import ids_of_sides, system_ids, unrecognized_sides
from gossamer.ops.topology.tracking import tracker_of
from gossamer.rdb.transfer.conversion import Losses

SWITCH_ROUNDS: Final = 8
PAUSED_KEYS: Final = 100  # comparing this many during the pause is not worth another round before it
SHRINKING: Final = 0.9  # nor is a round that leaves more than this share of the keys
CONFIRMATION_S: Final = 2.0  # how long the target's replicas may be silent during the pause


def systems_of(job: CopyJob, source: dict[Address, Info], target: InfoSnapshot) -> dict[str, list[str]]:
    source_ids = system_ids(job.reading.system, source.values())
    return ids_of_sides(source_ids, job.writing.system, target.nodes.values())


class MarkerRecorder(Recorder):
    """Hands each checkpoint to the marker, whose heartbeat stores it."""

    def __init__(self, marker: CopyMarker, mirror: Mirror) -> None:
        self.marker, self.mirror = marker, mirror

    def record(self) -> None:
        checkpoint = replace(self.mirror.checkpoint(), target=sorted(self.mirror.info_snapshot.processes()))
        self.marker.checkpoint = checkpoint.encode()
        self.marker.systems = systems_of(self.mirror.job, self.mirror.shards.infos, self.mirror.info_snapshot)

    def flush_target(self, target: Router, db_index: int, argv: list[bytes]) -> None:
        super().flush_target(target, db_index, argv)
        target.call(self.marker.db_index, MARKER, "SET", MARKER, self.marker.value())


class LiveCopy(CopyJob):
    """The copy of all shards."""

    is_cautious = False  # a restart without --replace, until it has seen that no client wrote to the target

    def run(self, stop: threading.Event, switch: threading.Event, holds: bool = False) -> None:
        """Follow the source until a stop or a switch is requested. With `holds`, a switch lasts until the stop."""
        self.stop = stop
        self.pauses: dict[Address, Pause] = {}  # of the source's nodes
        with ExitStack() as resources:

            def router(system: Target) -> SystemRouter:
                return resources.enter_context(SystemRouter(system))

            self.reading = router(self.source)
            marker = self.marker = CopyMarker(router(self.target), self.scope.in_target(), self.source)
            resources.enter_context(tracker_of(self.target).recognizing_data(marker.own_key))
            self.writing = router(self.target)
            if not self.options.dry_run:
                self.writing.settle()
                marker.router.adopt_latest()
            target = InfoSnapshot(self.writing)
            source_ids = system_ids(self.reading.system, InfoSnapshot(self.reading).nodes.values())
            is_restart = marker.finds_interrupted_copy(source_ids)
            if not self.admit(target, is_restart, marker):
                return
            self.applier = Applier(router(self.source), router(self.target), self.scope)
            if is_restart and self.options.replaces:
                self.applier.request_repair("--replace restarts an interrupted copy")
            shards = SourceShards(self, self.applier, self.guard)
            self.mirror = Mirror(shards)
            if is_restart:
                self.resume(marker, target)
            else:
                marker.own_names = own_names_record(self)
            self.applier.recorder = MarkerRecorder(marker, self.mirror)
            with marker.held(is_restart, shards.record), closing(shards):
                shards.start_resumed()
                self.print_line(self.follow(switch))  # at once, because the pause is running
            if holds and self.pauses:
                HeldPause(self, self.pauses, self.mirror.info_snapshot.processes()).hold()

    # -- before the first write -----------------------------------------------------------------------------

    def admit(self, target: InfoSnapshot, is_restart: bool, marker: CopyMarker) -> bool:
        """Check the source and the target before the first write. Returns whether there is anything to do.

        Raises DataError or Refused if the copy would fail later.
        """
        source = InfoSnapshot(self.reading)
        if source.processes() & target.processes():
            raise DataError(f"{self.source} and {self.target} are the same system")
        has_nothing_to_do = self.options.if_empty and not is_restart and self.occupied(target)
        if not has_nothing_to_do:
            TargetSite.read(self.writing).check_writable()
        if not has_nothing_to_do and (primary := unnamed_primary(self.writing.failover_check)):
            if target.key_count():
                raise DataError(refusal_text(self.target, primary))
            self.print_line(f"{self.target} is a replica: the keys go to its primary, {primary}")
        check_followable(self.source, self.reading.system, self.print_line)
        warn_of_clocks([*self.reading.clocks(), *self.writing.clocks()], self.print_line)
        self.choose_database(source, is_restart, marker)
        self.is_cautious = is_restart and not self.options.replaces
        if self.is_cautious and self.usable_checkpoint(marker) is None:
            raise self.interrupted("it cannot be continued")
        if is_restart and (count := self.own_key_count(marker.found_scope)):
            raise DataError(
                f"{self.target} holds {number_of(count, 'key')} that the interrupted copy did not select, "
                "and this one would delete; repeat its --keys, --db and --into-db"
            )
        if not is_restart and (count := self.occupied(target)):
            if not self.options.if_empty:
                raise DataError(
                    f"{self.target} holds {number_of(count, 'key')}; a live copy needs an empty target, even with "
                    "--replace. Check that the source is named first, and start an empty server as the target: "
                    "see `gossamer help migrating`"
                )
            self.print_line(f"{self.target} holds {number_of(count, 'key')}: nothing to do")
            return False
        if not self.scope.patterns:
            check_databases(self.writing, self.scope, source.databases())
        needed_bytes = sum(map(expanded_data_bytes, source.primary_infos()))
        if self.scope.is_whole() and (lack := lack_of_room(needed_bytes, target.primary_infos())):
            self.print_line(f"warning: {lack}")
        for router in (self.reading, self.writing):
            router.call(0, MARKER, "DUMP", MARKER)
        self.guard = SourceGuard(self)
        systems = systems_of(self, source.nodes, target)
        if is_restart and not self.options.allows_shrink:
            self.guard.dropped = recorded(marker.found_record, self.reading.system)
            try:
                self.guard.check_restart(self.unrecognized_side(marker, systems, source))
            except SourceLostData:
                if not self.options.dry_run:
                    marker.replace_record(record_of(self.guard.dropped))
                raise
        marker.systems = systems
        if self.source.read_only:
            self.print_line(
                f"warning: {self.source} is read-only, so its writes cannot be paused for a switch"
            )
        if self.options.dry_run:
            count = source.key_count(self.scope.db)
            which = "the matching ones of " if self.scope.patterns else ""
            self.print_line(
                f"would copy {which}{number_of(count, 'key')} of {self.source} into {self.target}, "
                "and follow its writes"
            )
        return not self.options.dry_run

    def unrecognized_side(
        self, marker: CopyMarker, systems: dict[str, list[str]], source: InfoSnapshot
    ) -> str:
        """The side that may not be the one of the interrupted copy; empty if there is none."""
        if marker.systems:
            return next(iter(unrecognized_sides(marker.systems, systems)), "")
        # Earlier releases recorded only the source's replication histories.
        known = [each for each in self.guard.dropped if each.history.replication_id]
        continues = any(
            each.is_continued_by(info.history()) for each in known for info in source.nodes.values()
        )
        return "source" if known and not continues else ""

    def choose_database(self, source: InfoSnapshot, is_restart: bool, marker: CopyMarker) -> None:
        """If only the target's database is named, a restart keeps the source database of the interrupted copy."""
        given, self.scope = self.scope, self.scope.for_one_database(source.databases())
        if is_restart and self.scope != given:
            if marker.source_db >= 0:
                self.scope = replace(self.scope, db=marker.source_db)
            elif self.scope.db not in (0, given.into_db):
                raise DataError(
                    f"the source has keys only in database {self.scope.db}, and the interrupted copy does not say "
                    f"which one it read; to replace database {given.into_db} by it, pass --db {self.scope.db}"
                )
        marker.source_db = self.scope.db

    def occupied(self, target: InfoSnapshot) -> int:
        """How many keys the target has where the copy will write."""
        scope = self.scope.in_target()
        count = TargetSite.read(self.writing).key_count(target, scope.db)
        if not count or not scope.patterns:
            return count
        return sum(1 for _ in self.held_names())

    def own_key_count(self, copied: Scope) -> int:
        """How many keys the target has where this copy will write, but an interrupted one did not."""
        scope = self.scope.in_target()
        if copied.is_whole() or (copied.patterns, copied.db) == (scope.patterns, scope.db):
            return 0
        return sum(not copied.covers(*name) for name in self.held_names())

    def held_names(self) -> Iterator[Name]:
        """The target's keys where the copy will write."""
        scope = self.scope.in_target()
        with live_side(self.target, scope, self.print_line, pins_replica=False) as side:
            for batch in DataReader(side.parts, scope, KeyTally(), self.progress).batches():
                yield from ((entry.db_index, entry.key) for entry in batch)

    # -- continuing an interrupted copy ---------------------------------------------------------------------

    def usable_checkpoint(self, marker: CopyMarker) -> Checkpoint | None:
        """The marker's checkpoint, unless this copy selects other keys than the interrupted one."""
        found, scope = marker.found_scope, self.scope.in_target()
        is_same = (found.patterns, found.db, marker.found_source_db) == (
            scope.patterns,
            scope.db,
            self.scope.db,
        )
        return Checkpoint.decode(marker.checkpoint) if is_same else None

    def resume(self, marker: CopyMarker, target: InfoSnapshot) -> None:
        adopt_leftovers(self.mirror, marker.own_names)
        if (checkpoint := self.usable_checkpoint(marker)) is None:
            marker.checkpoint = b""
            return
        self.mirror.resume(checkpoint, None)
        if checkpoint.target != sorted(target.processes()):
            self.applier.request_repair("the target has failed over or restarted")
        if self.applier.needs_repair:
            self.before_repair()
        if self.mirror.shards.shards:
            self.print_line("continuing the interrupted copy")

    def before_snapshot(self) -> None:
        if self.is_cautious:
            raise self.interrupted("the source no longer has all writes since then")

    def before_repair(self) -> None:
        if self.is_cautious:
            raise self.interrupted(f"the target needs a repair ({'; '.join(self.applier.repair_reasons)})")

    def refuse_foreign_writes(self) -> None:
        """Clients may have been moved to the target meanwhile, and a later repair would discard their writes."""
        with closing(compare_beside(self, self.applier)) as comparison:
            found = Losses()
            for name, what, is_foreign in checked_differences(
                comparison, self.mirror.shards, self.mirror.synchronize
            ):
                if is_foreign:
                    found.add(what, label(*name))
        if found.counts:
            raise self.interrupted(f"it differs from the source ({'; '.join(loss_lines(found))})")
        self.is_cautious = False

    def interrupted(self, reason: str) -> DataError:
        return DataError(
            f"{self.target}: a copy into it was interrupted, and {reason}; --replace restarts it, and discards "
            "anything that was written there since"
        )

    # -- following ------------------------------------------------------------------------------------------

    def follow(self, switch: threading.Event) -> str:
        """Keep the target in sync until a stop or a switch. Returns the last line of the output."""
        self.mirror.synchronize()
        if self.is_cautious:
            self.refuse_foreign_writes()
        self.print_line(f"{self.target} follows {self.source}")
        due_s = 0.0
        while not switch.is_set() and not self.stop.wait(ITERATION_S):
            if self.applier.stale or runtime.monotonic() > due_s:
                self.mirror.synchronize()
                due_s = runtime.monotonic() + DISCOVERY_PERIOD_S
        self.mirror.synchronize()
        if switch.is_set():
            return self.switch()
        return (
            f"stopped without a switch: {self.target} was not compared, and gets no further writes; "
            "a new copy needs an empty target"
        )

    # -- the switch -----------------------------------------------------------------------------------------

    def switch(self) -> str:
        """Compare, pause the source's writes, and compare what changed. A failure lifts the pause."""
        self.wait_for_failovers()
        self.print_line(f"comparing {self.source} with {self.target}")
        self.applier.has_new_libraries = True
        self.rewrites = rewrites = Rewrites()
        with (
            closing(ChangeLog(self.applier.finder.names)) as changes,
            self.applier.logging(changes),
            closing(self.compare(defers_large=True)) as comparison,
            ExitStack() as on_failure,
        ):
            comparison.sift(reads_again=True, with_large=False)
            sift_at_offsets(comparison, self.mirror.shards, self.mirror.synchronize)
            self.repair(comparison, set())
            self.compare_changes(comparison, changes)
            on_failure.callback(self.unpause)
            repaired: set[Name] = set()
            for attempt in range(SWITCH_ROUNDS):
                paused = InfoSnapshot(self.reading)  # a restart ends a pause
                deadline_s = runtime.monotonic() + PAUSE_MS / 2000  # the clients need the other half
                self.pauses = {at: Pause(info, runtime.monotonic()) for at, info in paused.nodes.items()}
                self.pause_successors(self.members())
                self.reading.on_primaries(lambda link: link.call("CLIENT", "PAUSE", PAUSE_MS, "WRITE"))
                self.mirror.synchronize()
                touched = self.suspect_changes(comparison, changes, is_paused=True)
                if attempt and not touched and not self.applier.needs_repair and self.keeps_primaries(paused):
                    if runtime.monotonic() < deadline_s:
                        break
                comparison.sift(reads_again=True)
                self.repair(comparison, repaired)
            else:
                raise DataError(f"not safe to switch: {self.source} keeps changing although it is paused")
            differences = "; ".join(
                [*loss_lines(comparison.key_differences()), *self.mirror.missing_indexes()]
            )
            if differences and not self.options.allows_loss:
                raise DataError(f"not safe to switch: {differences}")
            evicted_keys = sum(each.keys for each in comparison.evictions())
            self.pause_replicas(on_failure)
            self.marker.remove()
            self.confirm_switch(paused, deadline_s)
            on_failure.pop_all()
        verdict = qualified(differences or rewrites.verdict(), evicted_keys)
        self.print_line(f"compared {number_of(comparison.source_keys, 'key')}: {verdict}")
        return (
            f"{self.target} has every write of {self.source}{' but those listed' if differences else ''}, which is "
            f"paused for {PAUSE_MS // 1000} s unless it restarts: it is safe to switch the clients now"
        )

    def suspect_changes(self, comparison: Comparison, changes: ChangeLog, is_paused: bool = False) -> bool:
        """Have the keys that changed since the last call read again. Returns whether there were any.

        A large key that was seen equal is read again only if it was copied. Overwritten keys count only in the pause.
        """
        scope, has_changes = self.scope, False
        with closing(self.applier.pop_changes(changes)) as last:
            for log in (last.copied, last.modified, *([last.overwritten] if is_paused else [])):
                for batch in log.batches(BATCH_KEYS):
                    names = {(scope.target_db(db), key) for db, key in batch if scope.covers(db, key)}
                    has_changes |= bool(names)
                    comparison.suspect(names if log is last.copied else names - comparison.large)
        return has_changes

    def compare_changes(self, comparison: Comparison, changes: ChangeLog) -> None:
        """Compare the keys that change meanwhile for as long as they get fewer, so that few are left for the pause."""
        self.mirror.synchronize()
        self.suspect_changes(comparison, changes)
        # The large suspects are those that were copied.
        sift_at_offsets(comparison, self.mirror.shards, self.mirror.synchronize, only_large=True)
        most = math.inf
        while True:
            self.mirror.synchronize()
            self.suspect_changes(comparison, changes)
            if not PAUSED_KEYS < (count := comparison.suspects.count()) < most:
                return
            most = count * SHRINKING
            comparison.sift(reads_again=True, with_large=False)

    def confirm_switch(self, paused: InfoSnapshot, deadline_s: float) -> None:
        """The last check: nothing that waits or can fail may come between it and the message."""
        self.writing.refresh()
        self.reading.refresh()
        if InfoSnapshot(self.writing).has_failed_over_since(self.mirror.info_snapshot):
            raise DataError(
                f"not safe to switch: {self.target} has failed over or restarted; --replace restarts the copy, "
                "and discards anything else that was written there"
            )
        if not self.is_still_paused(paused):
            problem = f"{self.source} has failed over or restarted"
        elif runtime.monotonic() > deadline_s:
            problem = "half of the pause has passed"
        else:
            return
        raise DataError(f"not safe to switch: {problem}; run the same command again")

    def keeps_primaries(self, paused: InfoSnapshot) -> bool:
        """Whether the paused source nodes and the synchronized target nodes are still the primaries.

        If a failover is in progress, the pause is lifted until the failover ends, as a pause also blocks the Sentinels.
        """
        try:
            await_replicas(self.writing, CONFIRMATION_S)
            self.reading.settle(waits=False)
            self.writing.settle(waits=False)
        except FailoverInProgress:
            self.unpause()
            self.wait_for_failovers()
            return False
        target = InfoSnapshot(self.writing)
        return self.is_still_paused(paused) and not target.has_failed_over_since(self.mirror.info_snapshot)

    def is_still_paused(self, paused: InfoSnapshot) -> bool:
        source = InfoSnapshot(self.reading)
        return paused.processes() >= source.processes() and not source.has_failed_over_since(paused)

    def wait_for_failovers(self) -> None:
        """Wait until neither side has a failover in progress, then copy again what a failover has dropped."""
        try:
            await_replicas(self.writing)
            self.reading.settle()
            self.writing.settle()
        except FailoverInProgress as error:
            raise DataError(f"not safe to switch: {error}") from None
        self.mirror.synchronize()

    def repair(self, comparison: Comparison, repaired: set[Name]) -> None:
        """Copy again the keys that differed when they were last read, unless they are among those `repaired`.

        Keys that exist only in the target are not deleted: another client wrote them.
        """
        found = [
            (name, what)
            for name, what in comparison.differing_keys()
            if what != EXTRA and name not in repaired
        ]
        self.before_overwrite(found)
        repaired.update(name for name, _ in found)
        self.applier.mark_stale(self.scope.in_source(name) for name, _ in found)

    def pause_replicas(self, on_failure: ExitStack) -> None:
        """Pause the source's replicas too, so that a failover does not end the pause.

        The pause blocks the Sentinels' PUBLISH, so they consider the primary down.
        This comes last, because a paused replica no longer passes on the replication stream.
        """
        replicas = [node for shard in self.reading.system.shards for node in shard.replicas]
        addresses = [node.address for node in replicas if node.is_connected and not node.is_failing()]
        if addresses and not self.members():
            on_failure.callback(self.unpause, addresses)
            self.pause_successors(addresses)

    def members(self) -> list[Address]:
        """The followers in a self-electing group. A paused one still replicates and votes."""
        system = self.reading.system
        return [node.address for node in system.shards[0].replicas] if system.is_self_electing else []

    def pause_successors(self, addresses: list[Address]) -> None:
        access = self.source.access

        def pause(address: Address) -> None:
            try:
                with Connection(address, access, TIMEOUT_S) as connection:
                    begun = Pause(info_of(connection), runtime.monotonic())
                    connection.call("CLIENT", "PAUSE", PAUSE_MS, "WRITE")
                    self.pauses[address] = begun
            except (Unreachable, Refused) as error:
                self.print_line(f"warning: the pause ends early if this replica is promoted: {error}")

        in_parallel(pause, addresses, access)

    def unpause(self, replicas: Sequence[Address] = ()) -> None:
        addresses = replicas or [*self.reading.addresses, *self.members()]
        for address in addresses if not self.source.read_only else ():
            try:
                with Connection(address, self.source.access) as connection:
                    connection.call("CLIENT", "UNPAUSE")
            except (Unreachable, Refused) as error:
                self.print_line(f"warning: a pause may last for up to {PAUSE_MS // 1000} s: {error}")

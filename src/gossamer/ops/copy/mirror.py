"""Keeps the target of a live copy equal to its source where replaying writes is not enough.

The live copy (live_copy.py) normally forwards the source's replication stream. This module copies function libraries
and stale keys: those whose writes could not be forwarded (applier.py). It compares all keys when it is unknown which
ones differ: after a gap in a stream, a flush that cannot be forwarded, or a failover of the target.

Each call of `synchronize` ends with a checkpoint (copy_checkpoint.py).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from contextlib import closing
from itertools import compress, islice
from operator import not_
from typing import Final

from gossamer.base.crc16 import key_slot
from gossamer.ops.common import runtime
from gossamer.ops.common.discovery import covered_slots
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.memory_sizes import free_bytes
from gossamer.ops.common.targets import Address
from gossamer.ops.copy.change_log import ChangeLog
from gossamer.ops.copy.copy_checkpoint import Checkpoint, Position, slot_ranges
from gossamer.ops.copy.copy_shards import ReadKeys, ShardCopy, SourceChanged, SourceShards
from gossamer.ops.copy.counter_checks import CounterChecks
from gossamer.ops.copy.offset_comparison import sift_at_offsets
from gossamer.ops.copy.offset_reader import OffsetReader
from gossamer.ops.data.dataset import KeyTally, Name, key_text, label, library_name
from gossamer.ops.data.destination import EVICTED, InfoSnapshot, carry_libraries
from gossamer.ops.data.key_reader import KeyReader
from gossamer.ops.data.key_sizes import KeySizes
from gossamer.ops.data.key_table import KeyTable
from gossamer.ops.data.large_values import Reading
from gossamer.ops.data.router import Request, Router
from gossamer.ops.data.series_rules import LOST_RULES, linked_keys, recover_rules
from gossamer.ops.data.server_info import (
    has_had_expiring_elements,
    libraries_of,
    may_have_protected_keys,
    search_indexes_of,
)
from gossamer.ops.data.surplus import delete_keys, prune_libraries
from gossamer.ops.data.writer import KeyWriter
from gossamer.rdb.format import TYPE_MODULE_2
from gossamer.rdb.loss import Loss
from gossamer.rdb.transfer.entries import Entry
from gossamer.rdb.transfer.write_requests import LARGE_BYTES
from gossamer.resp.errors import NO_SUCH_KEY
from gossamer.resp.write_stream import Unit

REPAIRED_AT_ONCE: Final = 50_000  # keys
TTLS_AT_ONCE: Final = 5000
SMALL_BYTES: Final = 256  # deleting such a value makes no room
WAITING_BYTES: Final = 16 << 20  # of values that wait for their point in a stream
RESHARDING_S: Final = 5.0  # a reshard is taken as over this long after the last key has moved
STALE_PROTECTION: Final = Loss(
    "keys that may be protected from eviction only on the target (BLESS CLEAR failed)"
)


def hex_names(names: Iterable[bytes]) -> list[str]:
    return sorted(name.hex() for name in names)


def is_large(reading: Reading) -> bool:
    return reading.entry is not None and len(reading.entry.value) >= LARGE_BYTES


def is_plain(reading: Reading) -> bool:
    """Whether one ordinary RESTORE can write the value."""
    return reading.entry is None or (reading.entry.value_type != TYPE_MODULE_2 and not is_large(reading))


def needs_room_of_old_value(target: Router, entry: Entry) -> bool:
    """Whether a node has no room for a large request until the key's old value is deleted."""
    sizes, name = KeySizes(target), (entry.db_index, entry.key)
    info, request_bytes = sizes.node_of(name).info, len(entry.value) * 5 // 4  # as an allocator may round it
    if (free := free_bytes(info)) is None or free >= 2 * request_bytes:  # a buffer may be copied as it grows
        return False
    # A node that would refuse the new value in any case keeps the old one.
    return info.get("maxmemory_policy") != "noeviction" or request_bytes <= free + sizes.of([name])[0]


def write_of(reading: Reading) -> Unit:
    (db_index, key), entry = reading.name, reading.entry
    if entry is None:
        return [(db_index, [b"DEL", key])]
    expiry = b"%d" % max(entry.expire_at_ms, 0)
    return [(db_index, [b"RESTORE", key, expiry, entry.payload(), b"REPLACE", b"ABSTTL"])]


def are_persistent(router: Router, names: list[Name]) -> list[bool]:
    """Whether each key is known to exist without a TTL."""
    requests = [Request(db_index, key, [["PTTL", key]]) for db_index, key in names]
    router.run(requests)
    return [request.replies[0] == -1 for request in requests]


class Mirror:
    def __init__(self, shards: SourceShards) -> None:
        self.shards = shards
        self.job, self.applier = shards.job, shards.applier
        self.reading, self.writing, self.scope = self.job.reading, self.job.writing, self.job.scope
        self.info_snapshot = InfoSnapshot(self.writing)
        self.applier.has_expiring_elements |= any(
            map(has_had_expiring_elements, self.info_snapshot.nodes.values())
        )
        self.libraries: set[bytes] = set()  # the names of the function libraries that were copied
        self.reader = OffsetReader(self.reading)
        self.key_checks, self.field_checks = CounterChecks(shards), CounterChecks(shards)
        self.verified = Checkpoint()  # the last one; it counts while `shards.is_verified`
        self.complete_s = 0.0  # the target has every write from before this time; 0: unknown
        self.repairs = 0
        self.imported_keys, self.imported_s = 0, runtime.monotonic()

    def synchronize(self, discovers: bool = True) -> None:
        """Bring every write that the source has made so far into the target. See `SourceShards.catch_up`."""
        while True:
            try:
                return self.synchronize_once(discovers)
            except SourceChanged:  # the next topology check decides whether the source may still be copied
                self.shards.is_broken = self.applier.has_new_libraries = discovers = True

    def synchronize_once(self, discovers: bool) -> None:
        asked_s = self.shards.catch_up(discovers)
        if discovers:
            self.check_target()
        while True:
            if self.applier.needs_repair:
                self.repair()
            if self.applier.has_new_libraries:
                self.copy_libraries()
            with self.applier.lock:
                if not self.applier.needs_repair:
                    self.observe_resharding()
                    reached, doubts = self.current(), self.applier.pop_doubts()
                    created, self.applier.created = self.applier.created, set()
                    assumed = self.applier.assumed.copy()
                    break
        doubts.keys += self.lacking_ttl(created)
        unchecked = self.key_checks.insert([(name, None) for name in doubts.counters if name not in assumed])
        unchecked |= self.field_checks.insert(doubts.fields)
        large = self.rewrite_doubtful(sorted(unchecked.union(doubts.keys) - assumed))
        self.compare_doubtful(assumed | large)
        self.settle()  # so that a key which differs is copied before this checkpoint counts
        self.copy_with_linked(self.applier.pop_stale())
        self.settle()
        with self.applier.lock:
            self.verified, self.complete_s, self.shards.is_verified = reached, asked_s, True
            self.applier.recorder.record()

    def settle(self) -> None:
        """Wait until the streams have passed the moments at which keys were copied."""
        if self.applier.settling or any(copy.read_keys for copy in self.shards.shards):
            snapshots = self.shards.snapshots
            self.shards.catch_up(discovers=bool(self.applier.settling))
            with self.applier.lock:
                self.applier.settling.clear()
                for copy in self.shards.shards:
                    copy.give_up_read_keys()
            if self.shards.snapshots != snapshots:
                raise SourceChanged

    def repair(self) -> None:
        """Copy the keys that differ, and those modified during the comparison: they may be equal by chance.

        Large ones are compared at one offset first.
        """
        self.job.before_repair()
        with self.applier.lock:
            reasons, self.shards.is_verified = self.applier.pop_repair_reasons(), False
            self.repairs += 1
            self.applier.recorder.record()
        self.job.print_line(f"comparing all keys to repair the copy: {reasons}")
        with KeyTable() as names:
            with closing(ChangeLog(self.applier.finder.names)) as changes:
                with self.applier.logging(changes):
                    comparison = self.job.compare(self.applier.pop_overwritten(changes))
                with closing(comparison):
                    large = set(map(self.scope.in_source, comparison.slow_keys()))
                    differing = comparison.differing_keys()
                    while batch := list(islice(differing, REPAIRED_AT_ONCE)):
                        names.add_all((self.scope.in_source(name), None) for name, _ in batch)
                changes.add_modified_to(names)
            for records in names.batches(REPAIRED_AT_ONCE):
                self.applier.assume_equal(records.keys() & large)
                self.applier.mark_stale(records.keys() - large)
                self.copy_with_linked(self.applier.pop_stale())
                self.settle()

    def observe_resharding(self) -> None:
        forwarder = self.applier.forwarder
        if forwarder.imported_keys != self.imported_keys:
            self.imported_keys, self.imported_s = forwarder.imported_keys, runtime.monotonic()
        elif runtime.monotonic() - self.imported_s > RESHARDING_S:
            forwarder.is_resharding = False

    # -- checkpoints ----------------------------------------------------------------------------------------

    def current(self) -> Checkpoint:
        """The positions of the streams. The caller holds the applier's lock."""
        forwarder, definitions = self.applier.forwarder, self.applier.definitions
        imports: dict[str, list[int]] = defaultdict(list)
        for slot, origins in forwarder.importers.items():
            for origin in origins:
                imports[origin].append(slot)
        return Checkpoint(
            streams=[stream for copy in self.shards.shards if (stream := copy.stream())],
            snapshots=self.shards.snapshots,
            imports={origin: slot_ranges(slots) for origin, slots in imports.items()},
            is_resharding=forwarder.is_resharding,
            databases=sorted(forwarder.databases),
            has_imported=forwarder.has_imported,
            has_expiring_sets=forwarder.early_expiry.has_expiring_sets,
            libraries=hex_names(self.libraries),
            indexes=hex_names(definitions.indexes),
            aliases=hex_names(definitions.aliases),
            dictionaries=hex_names(definitions.dictionaries),
        )

    def checkpoint(self) -> Checkpoint:
        """Where a new run would continue. The caller holds the applier's lock."""
        if self.shards.is_verified and not self.applier.needs_repair:
            return self.verified
        checkpoint = self.current()
        checkpoint.needs_repair = True  # which also finds the keys that are stale now
        return checkpoint

    def resume(self, checkpoint: Checkpoint, sent: dict[str, Position] | None) -> None:
        """Prepare to continue an interrupted copy; `SourceShards.start_resumed` comes next."""
        forwarder, definitions = self.applier.forwarder, self.applier.definitions
        for origin, ranges in checkpoint.imports.items():
            for slot in covered_slots(ranges):
                forwarder.importers.setdefault(slot, set()).add(origin)
        forwarder.is_resharding, forwarder.has_imported = checkpoint.is_resharding, checkpoint.has_imported
        forwarder.early_expiry.recent.is_complete = False
        forwarder.early_expiry.has_expiring_sets = checkpoint.has_expiring_sets
        forwarder.databases.update(checkpoint.databases)
        self.libraries.update(map(bytes.fromhex, checkpoint.libraries))
        definitions.indexes.update(map(bytes.fromhex, checkpoint.indexes))
        definitions.aliases.update(map(bytes.fromhex, checkpoint.aliases))
        definitions.dictionaries.update(map(bytes.fromhex, checkpoint.dictionaries))
        self.applier.has_new_libraries = True
        if checkpoint.needs_repair:
            self.applier.request_repair("the last checkpoint does not cover every key")
        self.verified, self.shards.snapshots, self.shards.is_verified = checkpoint, checkpoint.snapshots, True
        self.shards.resume(checkpoint.streams, sent)

    # -- copying by value -----------------------------------------------------------------------------------

    def check_target(self) -> None:
        self.writing.refresh()
        before, self.info_snapshot = self.info_snapshot, InfoSnapshot(self.writing)
        if self.info_snapshot.has_failed_over_since(before):
            self.job.on_target_failover()
            self.applier.refresh_target()
            self.applier.request_repair("the target has failed over or restarted")
            self.applier.has_new_libraries = True
        self.applier.has_new_libraries |= before.processes() != self.info_snapshot.processes()
        if evictions := self.info_snapshot.evictions_since(before):
            tally = KeyTally()
            tally.losses.add(EVICTED, evictions.encode())
            self.job.report(tally)

    def copy_with_linked(self, names: list[Name]) -> None:
        """Copy keys, and the time series that compaction rules link to them: a write to one also changes the others."""
        copied: set[Name] = set()
        while names:
            copied.update(names)
            linked: set[Name] = set()
            left = iter(names)
            while batch := list(islice(left, self.reader.batch_keys)):
                with self.applier.lock:  # so that no stream passes the offsets at which the keys are read
                    linked |= self.copy_keys(batch)
            linked = {name for name in linked if self.scope.covers(*name)}
            names = [] if linked <= copied else self.applier.hold(linked)

    def copy_keys(self, names: list[Name]) -> set[Name]:
        """Give keys the values that they have in the source now. Returns the keys of their compaction rules."""
        linked: set[Name] = set()
        unwritten = {(self.scope.target_db(db_index), key) for db_index, key in names}

        def on_stored(entries: list[Entry]) -> None:
            unwritten.difference_update((entry.db_index, entry.key) for entry in entries)

        writer = KeyWriter(self.writing, KeyTally(), True, on_stored)
        refused: list[Entry] = []
        if self.job.survives_full_target:
            writer.on_full = refused.append
        readings = self.reader.read(names, self.shards.infos, writer.tally)
        copies = self.shards.confirm_source()
        for address, copy in copies.items():
            history = self.shards.infos[address].history()
            copy.raise_sent(Position(history.replication_id, history.offset))
        self.applier.recorder.announce_to_all()
        unprotected: list[Name] = []
        for reading in readings:
            if (entry := reading.entry) is not None:
                if entry.value_type == TYPE_MODULE_2:
                    if not recover_rules(self.reading, entry):
                        writer.tally.losses.add(LOST_RULES, label(*reading.name))
                    if keys := linked_keys(entry):
                        linked |= keys
                        reading.node = None  # the writes to those keys change it too
                entry.db_index = self.scope.target_db(reading.name[0])
                if not entry.is_protected and not self.reader.lacks_protection:
                    unprotected.append((entry.db_index, entry.key))
        self.note_copied(names)
        self.make_room([reading.entry for reading in readings if reading.entry and is_large(reading)])
        writer.add_all([reading.entry for reading in readings if reading.entry is not None])
        writer.flush()
        self.clear_protection(unprotected, writer.tally)
        self.job.report(writer.tally)
        delete_keys(self.writing, sorted(unwritten - self.worth_keeping(refused)))
        for (copy, offset), group in self.by_offset(readings, copies).items():
            copy.add_read_keys(ReadKeys(offset, [each.name for each in group], []))
        return linked

    def note_copied(self, names: Iterable[Name]) -> None:
        if (rewrites := self.job.rewrites) is not None:
            rewrites.add_copied((self.scope.target_db(db_index), key) for db_index, key in names)

    def make_room(self, large: list[Entry]) -> None:
        """Delete the old values that leave no room for the new ones. If the copy ends now, a repair is due."""
        if names := [
            (each.db_index, each.key) for each in large if needs_room_of_old_value(self.writing, each)
        ]:
            self.shards.is_verified = False
            self.applier.recorder.record()
            delete_keys(self.writing, names)

    def worth_keeping(self, refused: list[Entry]) -> set[Name]:
        """A full target keeps the older value of a key, unless that takes the room for a much smaller new one."""
        held = KeyReader(self.writing, holds_streams=True).read(
            [(each.db_index, each.key) for each in refused]
        )
        return {
            name
            for new, (name, old) in zip(refused, held, strict=True)
            if old is not None and len(old.value) < 2 * len(new.value) + SMALL_BYTES
        }

    def by_offset(
        self, readings: list[Reading], copies: dict[Address, ShardCopy]
    ) -> dict[tuple[ShardCopy, int], list[Reading]]:
        """Those readings whose keys can get later writes only from the stream that gave their offset."""
        groups: dict[tuple[ShardCopy, int], list[Reading]] = defaultdict(list)
        for reading in readings:
            if reading.node is not None and (copy := copies.get(reading.node)) is not None:
                if copy.owned is None or copy.has_all_writes(int(key_slot(reading.name[1]))):
                    groups[copy, reading.offset].append(reading)
        return groups

    def lacking_ttl(self, created: set[Name]) -> list[Name]:
        """A key whose last element has expired early in the target comes back there without its own TTL."""
        found: list[Name] = []
        left = (name for name in sorted(created) if self.scope.covers(*name))
        while batch := list(islice(left, TTLS_AT_ONCE)):
            expiring = list(compress(batch, map(not_, are_persistent(self.reading, batch))))
            in_target = [(self.scope.target_db(db_index), key) for db_index, key in expiring]
            found += compress(expiring, are_persistent(self.writing, in_target))
        return found

    def rewrite_doubtful(self, names: list[Name]) -> set[Name]:
        """Insert the values of keys into their streams. A key for which that is impossible becomes stale.

        Returns the large keys, which it leaves as they are.
        """
        left, waiting_bytes = iter(names), 0
        large: set[Name] = set()
        while batch := list(islice(left, self.reader.batch_keys)):
            with self.applier.lock:
                readings = self.reader.read(batch, self.shards.infos, KeyTally())
                large.update(each.name for each in readings if is_large(each))
                readings = list(filter(is_plain, readings))
                inserted: set[Name] = set()
                for (copy, offset), group in self.by_offset(readings, self.shards.confirm_source()).items():
                    copy.add_read_keys(
                        ReadKeys(offset, [each.name for each in group], list(map(write_of, group)))
                    )
                    inserted.update(each.name for each in group)
                self.applier.flush()
                self.note_copied(inserted)
                self.applier.mark_stale(set(batch) - inserted - large)
            waiting_bytes += sum(len(each.entry.value) for each in readings if each.entry)
            if waiting_bytes > WAITING_BYTES:
                self.settle()
                waiting_bytes = 0
        return large

    def compare_doubtful(self, names: set[Name]) -> None:
        """Mark those keys stale that differ at one offset."""
        scope, applier = self.scope, self.applier
        with applier.lock:
            suspects = [
                (scope.target_db(db), key) for db, key in names - applier.stale if scope.covers(db, key)
            ]
        differing: list[tuple[Name, Loss]] = []
        if suspects:
            with closing(self.job.compare(only=suspects)) as comparison:
                sift_at_offsets(comparison, self.shards, applier.recorder.check)
                differing = list(comparison.differing_keys())
            self.job.before_overwrite(
                [each for each in differing if scope.in_source(each[0]) not in applier.stale]
            )
        applier.end_comparison(names, {scope.in_source(name) for name, _ in differing})

    def clear_protection(self, names: list[Name], tally: KeyTally) -> None:
        """A key keeps its protection from eviction when its value is replaced."""
        infos = self.writing.on_primaries(info_of) if names else {}
        protecting = {address for address, info in infos.items() if may_have_protected_keys(info)}
        names = [name for name in names if protecting and self.writing.owner_of(name[1]) in protecting]
        requests = [Request(db_index, key, [["BLESS", "CLEAR", key, "NO-EVICT"]]) for db_index, key in names]
        self.writing.run(requests)
        for name, request in zip(names, requests, strict=True):
            error = request.error()
            if error is not None and error.message != NO_SUCH_KEY:
                tally.notes.add(STALE_PROTECTION, label(*name))

    def copy_libraries(self) -> None:
        self.applier.has_new_libraries = False
        nodes = self.reading.on_primaries(libraries_of).values()
        libraries = {library_name(code): code for codes in nodes for code in codes}
        self.shards.confirm_source()
        deleted, self.libraries = self.libraries - set(libraries), set(libraries)
        if deleted and self.scope.is_whole():
            prune_libraries(self.writing, lambda name: name in deleted)
        tally = (
            KeyTally()
        )  # loading comes second, because a renamed library has the functions of a deleted one
        carry_libraries(self.writing, libraries, self.scope, True, tally)
        self.job.report(tally)

    def missing_indexes(self) -> list[str]:
        """A line for each copied search index that the target has lost, for example in a failover."""
        if not self.applier.definitions.indexes or not self.scope.covers_db(0):
            return []
        wanted = {name for names in self.reading.on_primaries(search_indexes_of).values() for name in names}
        held = self.writing.on_primaries(search_indexes_of).values()
        lost = [name for name in sorted(wanted) if not all(name in names for names in held)]
        return [f"the target lacks the search index {key_text(name)}" for name in lost]

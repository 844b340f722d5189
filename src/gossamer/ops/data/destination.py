"""Writes a data set into a live system, and then checks that the system holds it.

An acknowledged write is not proof: eviction, a restart or a failover can drop it. So the name of every stored
key is kept, and looked up again unless the target's own counts already agree. A missing key is a loss if the target
may have dropped it (dropped_keys.py). Otherwise a client has deleted it, which gets a note.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from gossamer.keyspace.compression.compressor import LARGE_STRING_BYTES, looks_like_bitmap
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, text_of, unless_denied
from gossamer.ops.common.errors import NO_HINT
from gossamer.ops.common.guard import is_dry_run
from gossamer.ops.common.inquiries import counted_info_of
from gossamer.ops.common.memory_sizes import compresses, free_bytes, settled
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.reports import Info
from gossamer.ops.common.targets import Address
from gossamer.ops.data.conflicts import absent_keys
from gossamer.ops.data.dataset import DataError, KeyTally, Scope, key_text, label, library_name, loss_lines
from gossamer.ops.data.dropped_keys import (
    DropCounters,
    evicts_unreported,
    intact_primaries,
    may_evict,
    read_drop_counters,
)
from gossamer.ops.data.evictions import evictions_between, limit_text
from gossamer.ops.data.partitions import KeyLog
from gossamer.ops.data.replicated_writes import await_replicas
from gossamer.ops.data.router import NoDatabase, Router, RouterLink, SystemRouter, is_transient
from gossamer.ops.data.server_clock import CLOCK_TOLERANCE_MS
from gossamer.ops.data.server_info import libraries_of
from gossamer.ops.data.writer import KeyWriter, decoding
from gossamer.ops.topology.failover_check import FailoverInProgress, is_replaced
from gossamer.rdb.format import TYPE_HASH_LISTPACK, TYPE_LIST_QUICKLIST_2, TYPE_STRING
from gossamer.rdb.input import Input
from gossamer.rdb.loss import Loss
from gossamer.rdb.transfer.conversion import Losses
from gossamer.rdb.transfer.entries import Entry
from gossamer.rdb.transfer.entry_batches import KEY_OVERHEAD_BYTES, memory_needed

COMPRESSED_MAX_BYTES: Final = 1 << 20  # a server leaves larger strings as they are
LOST_MISSING: Final = Loss("keys were written but are not in the target")
EXPIRED_SINCE: Final = Loss("keys have expired since they were written")
DELETED_SINCE: Final = Loss("keys were written, and clients have deleted them since")
UNWATCHED: Final = Loss(
    "servers report neither evictions nor free memory, so their other keys were not checked"
)
EVICTED: Final = Loss("target out of memory")
LOST_LIBRARY: Final = Loss("function libraries were not loaded")


def lacks_room(fields: Info, needed_bytes: int) -> bool:
    free = free_bytes(fields)
    return free is not None and needed_bytes > free


def memory_if_compressed(entry: Entry) -> int:
    """Like `memory_needed`, in a server with `value-compression`. That shrinks a value at least as much as RDB does."""
    needed = memory_needed([entry])
    # Only a large string counts as a bitmap, so the many small ones are not decoded.
    if entry.value_type == TYPE_STRING and LARGE_STRING_BYTES <= needed <= COMPRESSED_MAX_BYTES:
        if looks_like_bitmap(Input(entry.value).string()):
            return needed
    is_packed = entry.value_type in (TYPE_STRING, TYPE_HASH_LISTPACK) and needed <= COMPRESSED_MAX_BYTES
    if is_packed or entry.value_type == TYPE_LIST_QUICKLIST_2:
        return min(needed, 2 * (len(entry.value) + len(entry.key) + KEY_OVERHEAD_BYTES))
    return needed


class InfoSnapshot:
    """The INFO of every primary at one moment. The key counts raise Unreported if a primary gives none."""

    def __init__(self, router: Router) -> None:
        self.nodes: dict[Address, Info] = router.on_primaries(counted_info_of)
        if self.has_replica_among(router.owners):
            router.refresh()
            self.nodes = router.on_primaries(counted_info_of)
        self.lacks_primary = self.has_replica_among(router.owners)  # whose failover would go unnoticed

    def has_replica_among(self, owners: list[Address]) -> bool:
        return any(ReplicationStatus(each).is_replica and at in owners for at, each in self.nodes.items())

    def key_count(self, db_index: int = -1) -> int:
        """The number of keys in one database, or in all."""
        return self.databases().total() if db_index < 0 else self.databases()[db_index]

    def databases(self) -> Counter[int]:
        return sum((Counter(fields.databases()) for fields in self.nodes.values()), Counter())

    def processes(self) -> set[str]:
        return set(self.by_process())

    def by_process(self) -> dict[str, Info]:
        """The INFO of the nodes that are not replicas by now, by run ID or else by address."""
        return {
            fields.run_id or str(address): fields
            for address, fields in self.nodes.items()
            if not ReplicationStatus(fields).is_replica
        }

    def has_failed_over_since(self, before: InfoSnapshot) -> bool:
        """Whether a primary was replaced or restarted, so that it may lack writes."""
        earlier, now = before.by_process(), self.by_process()
        return (
            before.lacks_primary
            or is_replaced(earlier, now)
            or any(now[name].has_restarted_since(earlier[name]) for name in earlier)
        )

    def primary_infos(self) -> list[Info]:
        return list(self.by_process().values())

    def evictions_since(self, before: InfoSnapshot) -> str:
        """A sentence about the keys that were evicted meanwhile; empty if there are none."""
        return ", ".join(map(str, evictions_between(before.nodes, self.nodes)))


def select_databases(router: Router, scope: Scope, databases: Iterable[int]) -> None:
    """Raise NoDatabase unless the target can select a database for each of these source databases."""
    for db_index in sorted(filter(scope.covers_db, databases)):
        router.on_primaries(partial(RouterLink.select, db_index=scope.target_db(db_index)))


def check_databases(router: Router, scope: Scope, databases: Iterable[int]) -> None:
    """`select_databases`, for the tools that have options to choose databases."""
    try:
        select_databases(router, scope, databases)
    except NoDatabase as error:
        raise NoDatabase(f"{error}; --db chooses one database of the source, --into-db 0 moves it") from None


def carry_libraries(
    router: Router, libraries: Mapping[bytes, bytes], scope: Scope, replaces: bool, tally: KeyTally
) -> None:
    """Load the function libraries into every primary.

    All keys share them, so a job for some keys only adds the missing ones, and does not fail for a library.
    """
    if scope.is_whole():
        load_libraries(router, libraries, replaces, tally.losses)
    else:
        load_libraries(router, libraries, False, tally.notes)


def load_libraries(router: Router, libraries: Mapping[bytes, bytes], replaces: bool, losses: Losses) -> None:
    """Load function libraries into every primary, including those without slots."""
    if not libraries:
        return
    router.refresh()  # a shard may have joined while the keys were written
    nodes = router.on_primaries(partial(load_into_node, libraries, replaces)).values()
    for name, reason in sorted({failure for failures in nodes for failure in failures.items()}):
        losses.add(LOST_LIBRARY.because(reason), name)


def load_into_node(libraries: Mapping[bytes, bytes], replaces: bool, link: RouterLink) -> dict[bytes, str]:
    """Returns the reason for each library that was not loaded.

    A function that has moved between libraries blocks its new one until its old one is replaced.
    """
    failures = {name: why for name, code in libraries.items() if (why := load_library(code, replaces, link))}
    blocked = {
        name: libraries[name] for name, why in failures.items() if replaces and "already exists" in why
    }
    if not blocked:
        return failures
    others = {name: why for name, why in failures.items() if name not in blocked}
    if len(blocked) < len(libraries):
        return others | load_into_node(blocked, replaces, link)
    return others if len(blocked) > 1 and exchange_libraries(blocked, link) else failures


def exchange_libraries(libraries: Mapping[bytes, bytes], link: RouterLink) -> bool:
    """Replace libraries that block each other, by deleting them first. If that fails, the old ones return."""
    with unless_denied():
        old = [code for code in libraries_of(link) if library_name(code) in libraries]
        for code in old:
            link.call("FUNCTION", "DELETE", library_name(code))
        loaded = [name for name, code in libraries.items() if not load_library(code, True, link)]
        if len(loaded) == len(libraries):
            return True
        for name in loaded:
            link.call("FUNCTION", "DELETE", name)
        for code in old:
            link.call("FUNCTION", "LOAD", code)
    return False


def load_library(code: bytes, replaces: bool, link: RouterLink) -> str:
    """Load one library into a node. Returns the reason for a failure; empty if the node has the library."""
    try:
        link.call("FUNCTION", "LOAD", *["REPLACE"] * replaces, code)
    except Refused as error:
        if is_transient(error.error):
            raise
        reason = text_of(error.error.message).partition(", with args")[0]
        return "" if "already exists" in reason and code in libraries_of(link) else reason
    return ""


@dataclass(eq=False)
class Destination:
    """One pass of writing: add entries to `writer`, then `reconcile`. Eviction stops it unless `allows_loss`."""

    router: SystemRouter
    tally: KeyTally
    replaces: bool
    allows_loss: bool = False
    progress: Progress = field(default_factory=Progress)
    # A resumed job passes the `counters` of the run that wrote its first keys. None: they were not recorded.
    earlier_counters: DropCounters | None = None
    memory_advice: str = "Raise its maxmemory, or pass --allow-loss to let it evict keys"

    def __post_init__(self) -> None:
        self.before = InfoSnapshot(self.router)
        self.counters = read_drop_counters(self.router, self.before.nodes)
        self.clocks = {address: self.router.clock(address) for address in self.router.addresses}
        self.has_earlier_keys = False  # some of `stored` are from an earlier run
        self.stored = KeyLog()
        self.expected = self.before.databases()
        self.writer = KeyWriter(self.router, self.tally, self.replaces, self.record_stored)
        evicting = [each for each in self.before.nodes.values() if may_evict(each)]
        # These may evict keys unnoticed. The keys that are written are then looked up again.
        self.unwatched = [each for each in evicting if evicts_unreported(each)]
        can_check = any(each not in self.unwatched or free_bytes(each) is not None for each in evicting)
        if not self.allows_loss and can_check:
            self.writer.before_batch = self.check_memory
        self.has_failed_over = False  # a primary was replaced or restarted, so it may have older values

    def expect(self, entries: list[Entry]) -> None:
        """Like `record_stored`, for keys that an earlier run has written."""
        self.has_earlier_keys = True
        self.record_stored(entries)

    def record_stored(self, entries: list[Entry]) -> None:
        """Record that the target must have these keys, which all belong to one database."""
        with decoding():
            self.stored.append(entries)
        self.expected[entries[0].db_index] += len(entries)

    def check_memory(self, entries: list[Entry]) -> None:
        """Raise DataError if keys were evicted, or if this batch would evict keys that the target already had."""
        info_snapshot = InfoSnapshot(self.router)
        if info_snapshot.evictions_since(self.before):
            self.reconcile()
        # One key is the marker of an unfinished restore (dataset.MARKER).
        groups = self.router.entries_by_owner(entries) if self.before.key_count() > 1 else {}
        for address, fields in info_snapshot.nodes.items():
            if self.would_evict(address, fields, groups.get(address, [])):
                raise DataError(
                    f"out of memory: {address} would evict keys ({limit_text(fields)}); "
                    f"stopped before key {key_text(entries[0].key)}, "
                    f"with {number_of(self.tally.written, 'key')} written. {self.memory_advice}"
                )

    def would_evict(self, address: Address, fields: Info, entries: list[Entry]) -> bool:
        if not (entries and may_evict(fields) and lacks_room(fields, memory_needed(entries))):
            return False
        if not compresses(fields):
            return True
        needed_bytes = sum(map(memory_if_compressed, entries))
        return lacks_room(fields, needed_bytes) and lacks_room(
            settled(fields, lambda: InfoSnapshot(self.router).nodes.get(address, fields)), needed_bytes
        )

    def reconcile(self) -> None:
        """Record in the tally what the target holds and what it lacks. Raises DataError after evictions."""
        self.writer.flush()
        after = self.check_failover()
        self.tally.held = after.key_count()
        evictions = after.evictions_since(self.before)
        for fields in self.unwatched if self.before.key_count() > 1 else ():
            if free_bytes(fields) is None:
                self.tally.notes.add(UNWATCHED, str(fields.address).encode())
        if evictions or self.unwatched or self.tally.identical or after.databases() != +self.expected:
            with self.progress.showing("checking the target", self.stored.count, "keys"):
                self.find_missing()
        if evictions and not self.allows_loss:
            raise DataError("; ".join([f"out of memory: {evictions}", *loss_lines(self.tally.losses)]))
        if evictions:
            self.tally.losses.add(EVICTED, evictions.encode())

    def check_failover(self) -> InfoSnapshot:
        """Wait for the replicas and for any failover, and update `has_failed_over`. Returns the primaries' INFO."""
        try:
            if not is_dry_run():
                await_replicas(self.router)
            self.router.settle()
        except FailoverInProgress as error:
            raise DataError(
                f"{error}; the written keys may be lost, so run the command again", hint=NO_HINT
            ) from None
        after = InfoSnapshot(self.router)
        self.has_failed_over |= after.has_failed_over_since(self.before)
        return after

    def find_missing(self) -> None:
        """Look up all stored keys, and record those that are gone: as expired, deleted by a client, or lost."""
        with closing(KeyLog()) as gone:
            self.find_gone(gone)
            # Read last, so that the counters also cover the time of the search.
            intact = self.intact_primaries() if gone.count else set()
            for db_index, keys, ends_ms in gone.records():
                for key, end_ms in zip(keys, ends_ms, strict=True):
                    owner = self.router.owner_of(key)
                    if str(owner) in intact and (end_ms < 0 or self.has_reliable_clock(owner)):
                        self.tally.notes.add(DELETED_SINCE, label(db_index, key))
                    else:
                        self.tally.losses.add(LOST_MISSING, label(db_index, key))

    def intact_primaries(self) -> set[str]:
        """The addresses of the primaries that have dropped none of the stored keys."""
        before = self.earlier_counters if self.has_earlier_keys else self.counters
        if before is None or self.has_failed_over:
            return set()
        return intact_primaries(before, read_drop_counters(self.router, InfoSnapshot(self.router).nodes))

    def has_reliable_clock(self, address: Address) -> bool:
        """False if a key may have expired there too early: the node's clock is unknown, or was set meanwhile."""
        before, now = self.clocks.get(address), self.router.clock(address)
        return before is not None and not now.is_assumed and not now.lead_ms(before)

    def find_gone(self, gone: KeyLog) -> None:
        """Add the stored keys that are missing before their expiry time to `gone`."""
        for db_index, keys, ends_ms in self.stored.records():
            absent = absent_keys(self.router, db_index, keys)
            self.progress.advance(len(keys))
            times_ms = dict(zip(keys, ends_ms, strict=True)) if absent else {}
            unexpired = []
            for key in absent:
                if 0 <= times_ms[key] <= self.router.now_ms(key) + CLOCK_TOLERANCE_MS:
                    self.tally.notes.add(EXPIRED_SINCE, label(db_index, key))
                else:
                    unexpired.append(key)
            if unexpired:
                gone.append_keys(db_index, unexpired, [times_ms[key] for key in unexpired])

    def close(self) -> None:
        self.stored.close()

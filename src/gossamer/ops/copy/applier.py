"""Applies the writes of a live copy's source to its target, which may have other commands and other shards.

A live copy (live_copy.py) loads the source's snapshots into the target, then follows its replication streams.
A write is normally sent as it is. Whenever that might give another result than in the source, its keys are
marked stale instead: the target refused it, the connection broke, its keys span slots, its slot is moving, or
the key had already expired in the target. Writes to stale keys are skipped, and `mirror.py` copies their
current values. A key that is only doubtful, because it may have expired and been created again, keeps getting its
writes. Its value is read too, and written at the point of the stream at which it was read. A doubtful
key that is `assumed` to be right is compared at that point instead, and copied only if it differs.

Invariant: no write is applied to a value that already includes it. A key that was read together with the offset of
its stream is `ahead` until the stream reaches that offset. Any other copied key is `settling`, and becomes stale again
unless all streams pass the moment of the copy without touching it.

After a slot migration, the old owner deletes the keys with ordinary commands, possibly long after the new owner
received them. So while another shard has keys of a slot, a deletion in that slot only marks the keys stale.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.discovery import as_list
from gossamer.ops.common.targets import Address
from gossamer.ops.copy.change_log import BATCH_KEYS, ChangeLog
from gossamer.ops.copy.copied_definitions import CopiedDefinitions, with_initial_scan
from gossamer.ops.copy.copy_checkpoint import Recorder
from gossamer.ops.data.dataset import DataError, Name, Scope, key_text
from gossamer.ops.data.destination import check_databases
from gossamer.ops.data.extras import Extras
from gossamer.ops.data.indexes import is_definition
from gossamer.ops.data.key_table import KeyTable
from gossamer.ops.data.partitions import KeyLog
from gossamer.ops.data.router import Pipeline, Router, SystemRouter, is_transient
from gossamer.ops.data.shards import SlotsMoved
from gossamer.ops.data.surplus import held_keys
from gossamer.rdb.transfer.conversion import Losses
from gossamer.replication.early_expiry import Doubts
from gossamer.replication.forwarding import FIELD_CHECK, STRING_CHECK, Forwarder, NodeBatch
from gossamer.resp.write_stream import Unit

BATCH_UNITS: Final = 500  # writes or transactions; the target works on one batch while the next is encoded
RECENT_WRITES_S: Final = 2.0  # they are kept at least this long, because the target's clock may be ahead
# Commands that affect whole databases or slots.
SWEEPING: Final = frozenset((b"FLUSHALL", b"FLUSHDB", b"SWAPDB", b"SFLUSH"))
KEYLESS: Final = SWEEPING | {b"CLUSTER", b"TRIMSLOTS", b"FUNCTION", b"PUBLISH", b"SPUBLISH"}
# A comparison does not show whether the target has these writes.
UNCOMPARED: Final = frozenset(b"BLESS TS.CREATERULE TS.DELETERULE XCFGSET XIDMPRECORD".split())
# Commands that may create a hash or a set, with the position of its key.
CREATING: Final = dict.fromkeys(b"HSET HMSET HSETNX HSETEX HINCRBY HINCRBYFLOAT SADD SADDEX".split(), 1) | {
    b"SMOVE": 2,
    b"RENAME": 2,
    b"RENAMENX": 2,
}


class KeyFinder:
    """Finds the keys of a command, by a server's own command table."""

    def __init__(self, source: Router) -> None:
        self.source = source
        self.positions: dict[bytes, tuple[int, int, int]] = {b"XGROUP": (2, 2, 1)}
        for row in as_list(source.call(0, b"", "COMMAND")):
            match row:
                case [bytes(name), _, list(flags), int(first), int(last), int(step), *_]:
                    if first and b"movablekeys" not in flags:
                        self.positions[name.upper()] = (first, last, step)
        self.positions[FIELD_CHECK] = self.positions[STRING_CHECK] = (1, 1, 1)

    def ordinary_positions(self) -> dict[bytes, tuple[int, int, int]]:
        """The key positions (first, last, step) of the commands that need no special case in `names`."""
        return {
            name: position
            for name, position in self.positions.items()
            if name not in (*KEYLESS, b"MOVE", b"COPY") and not is_definition(name) and position[2] > 0
        }

    def names(self, db_index: int, argv: list[bytes]) -> list[Name]:
        if argv[0] in KEYLESS or is_definition(argv[0]):
            return []
        if argv[0] in self.positions:
            first, last, step = self.positions[argv[0]]
            keys = argv[first : last % len(argv) + 1 : step]
        else:
            keys = self.ask(argv)
        names = [(db_index, key) for key in keys]
        if argv[0] == b"MOVE":
            names.append((int(argv[2]), argv[1]))
        elif argv[0] == b"COPY":
            names += [(int(word), argv[2]) for word in argv[4:] if word.isdigit()]
        return names

    def ask(self, argv: list[bytes]) -> list[bytes]:
        try:
            keys = as_list(self.source.call(0, b"", "COMMAND", "GETKEYS", *argv))
        except Refused as error:
            if b"no key arguments" in error.error.message:
                return []
            raise
        return [key for key in keys if isinstance(key, bytes)]


class Watcher:
    """The keys that have changed. They are on disk, because a comparison of all keys may take an hour."""

    def __init__(self) -> None:
        self.names = KeyTable()

    def add(self, names: Iterable[Name]) -> None:
        self.names.add_all((name, None) for name in names)


class Applier:
    """Applies source writes to the target, and tracks the stale keys.

    The threads of all source shards share one instance. `lock` guards its state and its two routers.
    """

    def __init__(self, source: Router, target: SystemRouter, scope: Scope) -> None:
        try:
            self.finder = KeyFinder(source)
        except Refused:
            self.finder = KeyFinder(target)
        self.target = target
        self.scope = scope
        self.is_from_cluster = source.is_cluster()
        self.is_mirror = scope.is_whole() and not self.is_from_cluster
        self.lock = runtime.new_rlock()
        # A shard's thread takes this first. Otherwise, over a slow link, they would keep `lock` among themselves.
        self.stream_turn = runtime.new_lock()
        self.forwarder = Forwarder(
            scope.selection,
            scope.into_db,
            self.finder.ordinary_positions(),
            self.finder.names,
            self.apply_keyless,
            lambda db_index: check_databases(target, Scope(), [db_index]),
        )
        self.stale, self.settling = self.forwarder.stale, self.forwarder.settling
        self.ahead = self.forwarder.ahead
        self.assumed: set[Name] = set()
        self.seen_equal: set[Name] = set()  # by the last comparison of doubtful keys
        self.trusts_sent = False  # the target has almost certainly got the writes that `skip` is given
        self.forgotten_s = runtime.monotonic()
        self.has_expiring_elements = False  # either side has had fields or members with a TTL
        self.created: set[Name] = set()  # from then on: the hashes and sets that writes may have created
        self.recorder = Recorder()
        self.watchers: list[Watcher] = []
        self.change_logs: list[ChangeLog] = []
        self.is_skipping = False  # the writes being applied may be in the target already
        self.flushes: Counter[int] = Counter()  # those that were forwarded, by database; -1: all
        self.repair_reasons: list[str] = []
        self.has_new_libraries = False
        self.definitions = CopiedDefinitions(target, scope)
        self.are_definitions_shared = False  # by the shards of the source
        self.is_defining = True  # the stream being applied is the one that gives shared definitions
        self.addresses: list[Address] = []  # the target's nodes, indexed by the forwarder's node numbers
        self.in_flight: list[tuple[NodeBatch, Pipeline]] = []
        self.adopt_owners()

    def request_repair(self, reason: str) -> None:
        """Keys may differ, and only a full comparison can find them. It deletes those that the source lacks."""
        with self.lock:
            if reason not in self.repair_reasons:
                self.repair_reasons.append(reason)

    @property
    def needs_repair(self) -> bool:
        return bool(self.repair_reasons)

    def pop_repair_reasons(self) -> str:
        with self.lock:
            reasons, self.repair_reasons = self.repair_reasons, []
            return "; ".join(reasons)

    def mark_stale(self, names: Iterable[Name]) -> None:
        with self.lock:
            self.stale.update(name for name in names if self.scope.covers(*name))

    def assume_equal(self, names: set[Name]) -> None:
        """Keep forwarding the writes to keys that may differ, until they are compared."""
        with self.lock:
            self.assumed |= names
            self.forwarder.doubtful.update(names)  # and so are the keys that are computed from them

    def end_comparison(self, names: set[Name], differing: set[Name]) -> None:
        """Take the result of a comparison of doubtful keys."""
        with self.lock:
            self.mark_stale(differing)
            self.forwarder.early_expiry.checked.extend(differing)  # other keys may be computed from them
            self.assumed -= names
            self.seen_equal = names - self.stale

    def pop_stale(self) -> list[Name]:
        with self.lock:
            names = self.stale.copy()
            self.stale.clear()
            return self.hold(names)

    def pop_doubts(self) -> Doubts:
        """The streams have caught up since the last call.

        A key that was computed from the last doubts becomes stale, or `assumed` if it was just seen equal.
        """
        with self.lock:
            expiry = self.forwarder.early_expiry
            equal, self.seen_equal = self.seen_equal - self.stale, set()
            doubts = expiry.pop_doubts(self.stale)
            self.assumed |= equal & self.stale
            self.stale.difference_update(equal)
            if runtime.monotonic() - self.forgotten_s >= RECENT_WRITES_S:
                self.forgotten_s = runtime.monotonic()
                expiry.forget_earlier()
            return doubts

    def hold(self, names: set[Name]) -> list[Name]:
        """Skip the writes to keys that are about to be copied."""
        with self.lock:
            self.settling.update(names)
            if self.forwarder.touched is not None:
                self.forwarder.touched.update(names)
            for log in self.change_logs:
                log.add_copied(names)
            return sorted(names)

    @contextmanager
    def watching(self) -> Iterator[Watcher]:
        """Collects the keys that change within the block, for `pop_touched`."""
        watcher = Watcher()
        with self.lock:
            self.distribute_touched()
            self.watchers.append(watcher)
        try:
            yield watcher
        finally:
            with self.lock:
                self.watchers = [each for each in self.watchers if each is not watcher]
                if not self.watchers:
                    self.forwarder.touched = None
            watcher.names.close()

    @contextmanager
    def logging(self, log: ChangeLog) -> Iterator[None]:
        """Add the writes within the block to a log."""
        with self.lock:
            self.change_logs.append(log)
        try:
            yield
        finally:
            with self.lock:
                self.change_logs.remove(log)

    def pop_changes(self, log: ChangeLog) -> ChangeLog:
        """The changes since the last call; stale keys count as copied. The caller closes the result."""
        with self.lock:
            log.add_copied(self.stale)
            return log.pop()

    def pop_overwritten(self, log: ChangeLog) -> Iterator[tuple[int, list[bytes]]]:
        """The keys that were overwritten or deleted before the iteration begins, with their database in the target."""
        with self.lock:
            overwritten, log.overwritten = log.overwritten, KeyLog()
        with closing(overwritten):
            for db_index, keys in overwritten.by_database():
                if self.scope.covers_db(db_index):
                    yield self.scope.target_db(db_index), keys

    def distribute_touched(self) -> None:
        for watcher in self.watchers:
            watcher.add(self.forwarder.touched or ())
        self.forwarder.touched = set()

    def pop_touched(self, watcher: Watcher) -> KeyTable:
        """The keys that changed since the last call. The caller closes the table."""
        with self.lock:
            self.distribute_touched()
            watcher.add(self.stale)
            names, watcher.names = watcher.names, KeyTable()
            return names

    def is_exact(self) -> bool:
        """Whether every write so far was forwarded, and no key has a later one."""
        pending = self.stale or self.settling or self.ahead or self.assumed or self.needs_repair
        return not (pending or self.forwarder.is_resharding)

    def record_import(self, shard: str, name: Name) -> None:
        """Record that a shard has a key of a slot that it does not own, and mark the key stale."""
        with self.lock:
            self.forwarder.record_import(shard, name[1])
            self.mark_stale([name])

    def add(self, units: list[Unit], shard: str, slots: set[int] | None, is_defining: bool) -> None:
        """Queue the writes of a source shard. `slots` are those that it owns; None outside a cluster.

        The caller holds the lock until it has called `flush`.
        """
        self.is_defining = is_defining
        for log in self.change_logs:
            log.add(units)
        if self.has_expiring_elements:
            self.created.update(
                (db, argv[CREATING[argv[0]]]) for unit in units for db, argv in unit if argv[0] in CREATING
            )
        for start in range(0, len(units), BATCH_UNITS):
            if start:
                self.send()
            self.forwarder.add_units(units[start : start + BATCH_UNITS], shard, slots)

    def skip(self, units: list[Unit], shard: str, slots: set[int] | None, is_defining: bool) -> None:
        """Like `add`, for writes that an interrupted copy may have applied."""
        self.is_defining, self.is_skipping = is_defining, True
        stale = self.stale.copy() if self.trusts_sent else None
        try:
            self.forwarder.skip_units(units, shard, slots)
        finally:
            self.is_skipping = False
        if stale is not None:
            for db_index, argv in (write for unit in units for write in unit if write[1][0] in UNCOMPARED):
                stale.update(self.finder.names(db_index, argv))
            self.assume_equal(names := self.stale - stale)
            self.stale.difference_update(names)

    def adopt_owners(self) -> None:
        """Route by the target's current slots. Nothing may be in flight, or writes could overtake each other."""
        is_cluster = self.target.is_cluster()
        self.forwarder.nodes = self.target.number_owners() if is_cluster else []
        self.addresses = self.target.numbered if is_cluster else self.target.owners

    def refresh_target(self) -> None:
        """Go on with the target's current primaries: a replaced one may still accept writes."""
        with self.lock:
            self.target.refresh()
            self.adopt_owners()

    def send(self) -> None:
        batches = self.forwarder.pop_batches()
        if batches:
            self.recorder.announce({self.addresses[batch.node] for batch in batches})
        for batch in batches:
            pipeline = self.target.send(self.addresses[batch.node], batch.db_index, batch.data(), batch.count)
            self.in_flight.append((batch, pipeline))

    def flush(self) -> None:
        self.send()
        in_flight, self.in_flight = self.in_flight, []
        is_outdated = False
        for batch, pipeline in in_flight:
            replies = pipeline.wait()
            errors = self.forwarder.check_replies(batch, replies)
            is_outdated |= replies is None or any(
                is_transient(error) or error.code() in (b"MOVED", b"ASK") for error in errors
            )
        if len(self.forwarder.touched or ()) >= BATCH_KEYS:
            self.distribute_touched()
        if is_outdated:
            self.target.refresh()
        self.recorder.confirm()
        self.adopt_owners()

    def apply_keyless(self, db_index: int, argv: list[bytes]) -> None:
        name = argv[0]
        if name in (b"PUBLISH", b"SPUBLISH"):
            if not self.is_skipping:
                self.forwarder.add_message(argv)
        elif argv[:3] == [b"CLUSTER", b"SYNCSLOTS", b"ESTABLISH"]:
            self.forwarder.has_imported = True
        elif name == b"FUNCTION":
            self.has_new_libraries = True
        elif name in SWEEPING or (name == b"CLUSTER" and argv[1].upper() == b"FLUSHSLOT"):
            if name == b"FLUSHDB" and not self.scope.covers_db(db_index):
                return
            if not self.forward_flush(db_index, argv):
                self.request_repair(f"the source has run {key_text(b' '.join(argv[:3]))}")
            if name == b"FLUSHALL" or (name == b"FLUSHDB" and db_index == 0):
                if self.has_all_definitions(self.is_defining):
                    self.flush()
                    self.definitions.keep_only([])
        elif name not in (b"CLUSTER", b"TRIMSLOTS") and self.scope.covers_db(db_index):
            try:
                (self.define if is_definition(name) else self.broadcast)(self.scope.target_db(db_index), argv)
            except Refused as error:
                if self.is_skipping and not error.is_denial():  # such as an index that exists by now
                    return
                raise DataError(f"cannot copy the write {key_text(b' '.join(argv[:4]))}: {error}") from None

    def forward_flush(self, db_index: int, argv: list[bytes]) -> bool:
        """Flush the target too, if that has the same effect there. Returns whether it was done."""
        if not self.is_mirror or self.is_skipping or argv[0] not in (b"FLUSHALL", b"FLUSHDB"):
            return False
        flushed = db_index if argv[0] == b"FLUSHDB" else -1
        self.flushes[flushed] += 1
        self.stale.update(self.settling, self.ahead)
        try:
            self.prepare_broadcast()
            self.recorder.flush_target(self.target, db_index, argv)
            # A key may have moved to a node that was flushed earlier.
            for index, keys in held_keys(self.target, Scope((), flushed)) if self.target.is_cluster() else ():
                self.mark_stale((index, key) for key in keys)
        except (
            Refused,
            Unreachable,
            SlotsMoved,
        ):  # a repair deletes the keys one by one, or reports the error
            return False
        return True

    def has_all_definitions(self, is_defining: bool) -> bool:
        """Whether the definitions of a shard stand for those of the whole source."""
        return is_defining if self.are_definitions_shared else not self.is_from_cluster

    def define(self, db_index: int, argv: list[bytes]) -> None:
        if self.is_defining or not self.are_definitions_shared:
            self.prepare_broadcast()
            self.definitions.apply(db_index, with_initial_scan(argv) if self.are_definitions_shared else argv)

    def load_definitions(self, extras: Extras, is_defining: bool, losses: Losses) -> None:
        """Copy the search indexes and dictionaries of a shard's snapshot."""
        with self.lock:
            if is_defining or not self.are_definitions_shared:
                self.definitions.load(extras, self.has_all_definitions(is_defining), losses)

    def broadcast(self, db_index: int, argv: list[bytes]) -> None:
        self.prepare_broadcast()
        self.target.on_primaries(lambda link: link.select(db_index).call(*argv))

    def prepare_broadcast(self) -> None:
        if self.is_skipping:  # it may delete keys that were written since
            self.request_repair("a command without keys may have been applied twice")
        self.flush()
        self.recorder.announce_to_all()

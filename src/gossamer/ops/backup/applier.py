"""Applies the writes of a live copy's source to its target, which may have other commands and other shards.

A write is normally sent as it is. Whenever that might give another result than in the source, its keys are
marked stale instead: the target refused it, the connection broke, its keys span slots, its slot is moving, or
the key had already expired in the target. Writes to stale keys are skipped, and `live_copy.py` copies their
current values.

Invariant: a copied key stays stale until the streams have passed the moment of the copy without touching it.
So no write is applied to a value that already includes it.

After a slot migration, the old owner deletes the keys with ordinary commands, possibly long after the new owner
received them. So once another shard has had keys of a slot, a deletion there only marks its keys stale.
"""

from __future__ import annotations

import threading
from collections.abc import Container, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from gossamer.base.crc16 import key_slot
from gossamer.ops.common.client import Refused, Reply, Word
from gossamer.ops.common.discovery import as_list
from gossamer.ops.data.dataset import DataError, Name, Scope, key_text
from gossamer.ops.data.destination import check_databases
from gossamer.ops.data.indexes import drop_indexes, is_definition
from gossamer.ops.data.router import Request, Router
from gossamer.ops.data.write_stream import Unit
from gossamer.rdb.ambiguous import form_of_payload
from gossamer.resp.reply_reader import ErrorReply

DELETING: Final = frozenset((b"DEL", b"UNLINK"))
# Multi-key commands that can be split by key -> arguments per key.
SPLIT: Final = {b"DEL": 1, b"UNLINK": 1, b"MSET": 2}
# Commands that change an expiry time.
RENEWING: Final = frozenset((b"PEXPIREAT", b"EXPIREAT", b"PEXPIRE", b"EXPIRE", b"PERSIST"))
RENEWING_FIELDS: Final = frozenset((b"HPEXPIREAT", b"HPERSIST"))
# These commands involve another database or server, so their keys are copied instead.
NOT_REPLAYED: Final = frozenset((b"MOVE", b"COPY", b"SORT", b"RESTORE-ASKING"))
# Commands that affect whole databases or slots.
SWEEPING: Final = frozenset((b"FLUSHALL", b"FLUSHDB", b"SWAPDB", b"SFLUSH"))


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

    def names(self, db_index: int, argv: list[bytes]) -> list[Name]:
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


@dataclass(slots=True)
class Origin:
    """The shard of the source that a stream comes from."""

    name: str
    slots: Container[int] | None  # None if the source is not a cluster

    def owns(self, key: bytes) -> bool:
        return self.slots is None or key_slot(key) in self.slots


@dataclass(slots=True)
class Write:
    """A command for the target, and its keys by their names in the source."""

    db_index: int
    argv: list[bytes]
    names: list[Name]


def suggests_divergence(command: Sequence[Word], reply: Reply) -> bool:
    """Whether a reply suggests that the target did not do what the source did."""
    if command[0] == b"PTTL":  # sent before an expiry change: the key may have expired and been recreated
        return not isinstance(reply, int) or reply < 0
    if command[0] in RENEWING_FIELDS and isinstance(reply, list):
        return any(code != 1 for code in reply)
    return isinstance(reply, ErrorReply)


def is_for_some_releases(argv: list[bytes]) -> bool:
    """Whether a write is a RESTORE whose payload may crash the target."""
    return argv[0] == b"RESTORE" and len(argv) > 3 and bool(form_of_payload(argv[3]))


class Applier:
    """Applies source writes to the target, and tracks the stale keys.

    The threads of all source shards share one instance. `lock` guards its state and its two routers.
    """

    def __init__(self, source: Router, target: Router, scope: Scope) -> None:
        try:
            self.finder = KeyFinder(source)
        except Refused:
            self.finder = KeyFinder(target)
        self.target = target
        self.scope = scope
        self.is_mirror = scope.is_whole() and not source.is_cluster()
        self.lock = threading.RLock()
        self.stale: set[Name] = set()  # to be copied
        self.settling: set[Name] = set()  # copied, but the streams have not yet passed the time of the copy
        self.touched: set[Name] | None = None  # while a comparison runs: every key that changed
        self.needs_repair = False  # keys may differ, and only a full comparison can find them
        self.has_new_libraries = False
        self.indexes: set[bytes] = set()  # the search indexes that the source has had
        self.databases = {0}  # those that the streams have written to
        self.has_imported = False  # a Valkey shard has imported slots atomically
        self.importers: dict[int, set[str]] = {}  # slot -> the shards that had keys of it without owning it
        self.pending: list[tuple[Request, list[Name]]] = []

    def mark_stale(self, names: Iterable[Name]) -> None:
        with self.lock:
            self.stale.update(name for name in names if self.scope.covers(*name))

    def pop_stale(self) -> list[Name]:
        with self.lock:
            names, self.stale = self.stale, set()
            return self.hold(names)

    def hold(self, names: set[Name]) -> list[Name]:
        """Skip the writes to keys that are about to be copied."""
        with self.lock:
            self.settling |= names
            if self.touched is not None:
                self.touched |= names
            return sorted(names)

    def pop_touched(self) -> set[Name]:
        """The keys that changed since the last call."""
        with self.lock:
            names, self.touched = self.touched or set(), set()
            return names | self.stale

    def record_import(self, origin: Origin, key: bytes) -> None:
        """Record that a shard has a key of a slot that it does not own."""
        with self.lock:
            self.importers.setdefault(key_slot(key), set()).add(origin.name)

    def is_moving(self, write: Write, origin: Origin) -> bool:
        """Whether a write may be part of a slot migration."""
        key = write.names[0][1]
        if write.argv[0] in DELETING:
            return not origin.owns(key) or not self.importers.get(key_slot(key), set()) <= {origin.name}
        if origin.owns(key):
            return False
        self.record_import(origin, key)
        return True

    def apply(self, units: Iterable[Unit], origin: Origin) -> None:
        with self.lock:
            for unit in units:
                writes: list[Write] = []
                for db_index, argv in unit:
                    if names := self.keys_of(db_index, argv):
                        writes += [w for w in self.divided(db_index, argv, names) if self.admit(w, origin)]
                    else:
                        self.enqueue(writes)
                        writes = []
                        self.apply_keyless(db_index, argv)
                self.enqueue(writes)
            self.flush()

    def keys_of(self, db_index: int, argv: list[bytes]) -> list[Name]:
        if argv[0] in SWEEPING or argv[0] in (b"CLUSTER", b"TRIMSLOTS", b"FUNCTION", b"PUBLISH", b"SPUBLISH"):
            return []
        return [] if is_definition(argv[0]) else self.finder.names(db_index, argv)

    def divided(self, db_index: int, argv: list[bytes], names: list[Name]) -> list[Write]:
        """Turn a command into writes for the target. For a cluster, DEL, UNLINK and MSET are split by key."""
        db_index = self.scope.target_db(db_index)
        step = SPLIT.get(argv[0], 0)
        if not step or not self.target.is_cluster():
            return [Write(db_index, argv, names)]
        return [
            Write(db_index, [argv[0], *argv[1 + i * step : 1 + (i + 1) * step]], [n])
            for i, n in enumerate(names)
        ]

    def admit(self, write: Write, origin: Origin) -> bool:
        """Whether a write can be sent as it is. If not, its keys become stale."""
        names = write.names
        is_moving = self.is_moving(write, origin)
        self.databases.add(names[0][0])
        if self.has_imported and len(self.databases) > 1:
            # Valkey 9.1 mixes the import's SELECTs into its stream, so later writes may name the wrong database.
            self.mark_stale((db_index, key) for db_index in self.databases for _, key in names)
            self.mark_stale(names)
            return False
        if (
            write.argv[0] in NOT_REPLAYED
            or is_for_some_releases(write.argv)
            or any(
                name in self.stale or name in self.settling or not self.scope.covers(*name) for name in names
            )
            or is_moving
        ):
            self.mark_stale(names)
            return False
        if self.touched is not None:
            self.touched.update(names)
        return True

    def enqueue(self, writes: list[Write]) -> None:
        """Queue the writes as one transaction, or separately if they span slots of the target."""
        names = [name for write in writes for name in write.names]
        if len(writes) > 1 and self.target.is_cluster() and len({key_slot(key) for _, key in names}) > 1:
            for write in writes:
                self.enqueue([write])
        elif writes:
            home = writes[0].db_index
            commands: list[Sequence[Word]] = []
            for write in writes:
                own = [[b"PTTL", write.argv[1]], write.argv] if write.argv[0] in RENEWING else [write.argv]
                if write.db_index == home:
                    commands += own
                else:
                    check_databases(self.target, Scope(), [write.db_index])
                    commands += [[b"SELECT", write.db_index], *own, [b"SELECT", home]]
            commands = [[b"MULTI"], *commands, [b"EXEC"]] if len(writes) > 1 else commands
            self.pending.append((Request(home, names[0][1], commands), names))

    def flush(self) -> None:
        pending, self.pending = self.pending, []
        self.target.attempt([request for request, _ in pending])
        for request, names in pending:
            commands, replies = request.commands, request.replies
            if replies and commands[0][0] == b"MULTI":
                commands, replies = commands[1:-1], as_list(replies[-1])
            if (
                not replies
                or not self.stale.isdisjoint(names)
                or any(map(suggests_divergence, commands, replies))
            ):
                self.mark_stale(names)
        if any(request.problem for request, _ in pending):
            self.target.refresh()

    def apply_keyless(self, db_index: int, argv: list[bytes]) -> None:
        name = argv[0]
        if name in (b"PUBLISH", b"SPUBLISH"):
            self.pending.append((Request(0, argv[1], [argv]), []))
        elif argv[:3] == [b"CLUSTER", b"SYNCSLOTS", b"ESTABLISH"]:
            self.has_imported = True
        elif name == b"FUNCTION":
            self.has_new_libraries = True
        elif name in SWEEPING or (name == b"CLUSTER" and argv[1].upper() == b"FLUSHSLOT"):
            self.needs_repair = True
            if self.is_mirror and name in (b"FLUSHALL", b"FLUSHDB"):
                self.stale |= self.settling
                with suppress(Refused):  # only a short cut: the repair deletes the keys one by one
                    self.broadcast(db_index, argv)
        elif name not in (b"CLUSTER", b"TRIMSLOTS") and self.scope.covers_db(db_index):
            try:
                self.broadcast(self.scope.target_db(db_index), argv)
                if name in (b"FT.CREATE", b"FT._CREATEIFNX"):
                    self.indexes.add(argv[1])
            except Refused as error:
                raise DataError(f"cannot copy the write {key_text(b' '.join(argv[:4]))}: {error}") from None

    def keep_only_indexes(self, names: set[bytes]) -> None:
        """Drop the copied search indexes that are not in `names`, the indexes of the source's new snapshot."""
        with self.lock:
            dropped, self.indexes = self.indexes - names, names
            if dropped and self.scope.covers_db(0) and self.scope.target_db(0) == 0:
                self.target.on_primaries(partial(drop_indexes, dropped))

    def broadcast(self, db_index: int, argv: list[bytes]) -> None:
        self.flush()
        self.target.on_primaries(lambda link: link.select(db_index).call(*argv))

"""Reads the shards of a live system: which node is asked, by which method, and what is tried when it fails."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Final, TypeVar

from gossamer.base.errors import CorruptError
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.discovery import Connect, DiscoveredNode, Shard
from gossamer.ops.common.refusals import lacks_quorum
from gossamer.ops.common.targets import Target
from gossamer.ops.data.dataset import DataError, Part, PrintLine, Readable, Scope
from gossamer.ops.data.replica_snapshot import (
    ClosedOnRequest,
    ReadTooSlowly,
    ReplicaSnapshot,
    SnapshotRefused,
)
from gossamer.ops.data.scan_snapshot import ScanSnapshot
from gossamer.ops.data.server_info import databases_of, info_of
from gossamer.ops.data.shards import Layout, best_first, candidates, is_current, refuse_unconfirmed

READ_FAILURES: Final = (Unreachable, Refused, SnapshotRefused, CorruptError, DataError)
HEAD_BYTES: Final = 1 << 16
ATTEMPTS: Final = 3

T = TypeVar("T")


def is_forbidden(error: Exception) -> bool:
    """Whether an error says that a command is denied or absent, rather than that it failed."""
    if isinstance(error, Refused | SnapshotRefused):
        return error.is_denial()
    words = (
        "unknown command",
        "noperm",
        "not allowed",
        "disallowed",
        "not supported",
        "unsupported",
        "disabled",
    )
    return any(word in str(error).lower() for word in words)  # the reply is only in the message


def is_without_quorum(error: Exception) -> bool:
    return isinstance(error, SnapshotRefused) and lacks_quorum(error.reply)


class LiveSource:
    """Reads all keys of a live server, group or cluster: by replication if that is allowed, else by SCAN."""

    def __init__(self, target: Target, connect: Connect, print_line: PrintLine, scans: bool = False) -> None:
        self.access = target.access
        self.connect = connect
        self.print_line = print_line
        self.scans = scans
        self.scope: Scope | None = None  # a hint: other keys need not be read
        self.may_use_mget = False  # see ScanSnapshot
        self.layout = Layout(target, connect)
        self.only_shard: Shard | None = None  # the one shard of a cluster to read; None: all shards
        self.info: dict[str, str] = {}  # INFO of the node being read, from just before its snapshot

    def read_shard(self, shard: Shard, consume: Callable[[DiscoveredNode, Readable], T]) -> T:
        """Call `consume` with the snapshot of one node after another, until it succeeds.

        On success, `consume` is responsible for closing the snapshot.
        """
        primary = shard.primary
        problems: list[Exception] = []
        for node in (
            [primary]
            if primary.migrating or primary.importing
            else best_first(candidates(shard), self.access, self.connect)
        ):
            try:
                if is_current(node, primary, self.access, self.connect):
                    return self.read_retrying(node, consume)
            except READ_FAILURES as error:
                problems.append(error)
        for problem in problems:
            if isinstance(problem, SnapshotRefused) and is_forbidden(problem):
                self.print_line(f"{problem}; reading by SCAN and DUMP, which is not a point-in-time snapshot")
                self.scans = True
                return self.read_shard(shard, consume)
        raise next((each for each in problems[::-1] if is_without_quorum(each)), problems[-1])

    def read_retrying(self, node: DiscoveredNode, consume: Callable[[DiscoveredNode, Readable], T]) -> T:
        """Read a node, and retry if it dropped us for exceeding `repl-timeout`, as when a backup store is slow."""
        for _ in range(ATTEMPTS - 1):
            try:
                return self.read_node(node, consume)
            except ReadTooSlowly as error:
                self.print_line(f"{error}; reading it again")
        return self.read_node(node, consume)

    def request_snapshot(self, connection: Connection) -> ReplicaSnapshot:
        """Request a snapshot by PSYNC. If the connection is closed twice, that counts as a refusal.

        Some proxies close the connection instead of answering a command that they do not know.
        """
        try:
            return ReplicaSnapshot(connection)
        except ClosedOnRequest:
            connection = self.connect(connection.address, self.access)
        with ExitStack() as on_failure:
            on_failure.enter_context(connection)
            info_of(connection)  # raises unless the server answers other commands
            try:
                snapshot = ReplicaSnapshot(connection)
            except ClosedOnRequest:
                reply = "it closes the connection on PSYNC"
                raise SnapshotRefused(f"{connection.address}: no snapshot: {reply}", reply.encode()) from None
            on_failure.pop_all()
            return snapshot

    def read_node(self, node: DiscoveredNode, consume: Callable[[DiscoveredNode, Readable], T]) -> T:
        with ExitStack() as on_failure:
            connection = on_failure.enter_context(self.connect(node.address, self.access))
            self.info = info_of(connection)
            if "quorum_state" in self.info:
                refuse_unconfirmed(connection, self.scans)
            snapshot: Readable
            if self.scans:
                connection.close()
                snapshot = ScanSnapshot(node, self.access, self.connect, self.scope, self.may_use_mget)
            else:
                snapshot = self.request_snapshot(connection)
            on_failure.callback(snapshot.close)
            result = consume(node, snapshot)
            on_failure.pop_all()
            return result

    def open_shard(self, shard: Shard) -> Readable:
        return self.read_shard(shard, lambda _, snapshot: SlotCheckedSnapshot(snapshot, self.layout, shard))

    def databases(self, shard: Shard) -> dict[int, int] | None:
        """The number of keys in each database."""
        try:
            with self.connect(shard.primary.address, self.access) as connection:
                return databases_of(connection)
        except Unreachable:
            return None

    def part(self, shard: Shard) -> Part:
        part = Part(str(candidates(shard)[0].address), -1, 0, partial(self.open_shard, shard), is_live=True)
        if self.layout.system.kind == "cluster":
            part.slots = shard.primary.slots
        if (counts := self.databases(shard)) is not None:
            part.databases, part.key_estimate = set(counts), sum(counts.values())
        return part

    def parts(self) -> list[Part]:
        return [self.part(shard) for shard in ([self.only_shard] if self.only_shard else self.layout.shards)]


class SlotCheckedSnapshot:
    """A snapshot that has begun to arrive. Reading past the end of the last shard checks that no slot moved."""

    def __init__(self, snapshot: Readable, layout: Layout, shard: Shard) -> None:
        self.snapshot = snapshot
        self.layout = layout
        self.is_last = shard is layout.shards[-1]
        self.head = snapshot.read(HEAD_BYTES)

    def read(self, size: int) -> bytes:
        data, self.head = self.head[:size], self.head[size:]
        try:
            data = data or self.snapshot.read(size)
        except DataError:
            self.layout.check_unchanged()  # if the layout changed, report that instead
            raise
        if not data and self.is_last:
            self.layout.check_unchanged()
        return data

    def close(self) -> None:
        self.snapshot.close()

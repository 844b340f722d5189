"""Reads the shards of a live system: which node is asked, by which method, and what is tried when it fails."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import cached_property, partial
from typing import Final, TypeVar

from gossamer.base.copies import has_collapsed, objection
from gossamer.base.errors import CorruptError
from gossamer.ops.common.advice import recommended
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.commands import save_command
from gossamer.ops.common.discovery import DiscoveredNode, Shard, System
from gossamer.ops.common.errors import ErrorCause, cause_of
from gossamer.ops.common.inquiries import counted_info_of, info_of
from gossamer.ops.common.memory_sizes import expanded_data_bytes
from gossamer.ops.common.readable import Readable
from gossamer.ops.common.refusals import lacks_quorum
from gossamer.ops.common.replication import ReplicationStatus, would_lose
from gossamer.ops.common.reports import NO_INFO, Info
from gossamer.ops.common.targets import Target
from gossamer.ops.data.dataset import DataError, Name, Part, PrintLine, Scope
from gossamer.ops.data.replica_snapshot import (
    ClosedOnRequest,
    ReadTooSlowly,
    ReplicaSnapshot,
    SnapshotRefused,
)
from gossamer.ops.data.scan_snapshot import ScanSnapshot
from gossamer.ops.data.server_clock import ServerClock, read_clock
from gossamer.ops.data.server_info import shares_definitions
from gossamer.ops.data.shards import (
    Layout,
    best_first,
    candidates,
    is_current,
    refuse_unconfirmed,
    status_if_reachable,
)
from gossamer.ops.data.staleness import Staleness, broken_link, replica_staleness
from gossamer.ops.stores.stores import WriteAgain
from gossamer.ops.topology.system_ids import system_ids

READ_FAILURES: Final = (Unreachable, Refused, SnapshotRefused, CorruptError, DataError)
HEAD_BYTES: Final = 1 << 16
ATTEMPTS: Final = 3

T = TypeVar("T")


def is_forbidden(error: Exception) -> bool:
    """Whether an error says that a command is denied or absent, rather than that it failed."""
    if isinstance(error, Refused | SnapshotRefused):
        return error.is_denial()
    return cause_of(error) in (ErrorCause.PERMISSION, ErrorCause.UNAVAILABLE)


def is_without_quorum(error: Exception) -> bool:
    return isinstance(error, SnapshotRefused) and lacks_quorum(error.reply)


def identifiers_in(fields: Info) -> frozenset[str]:
    """What identifies a server. Without a run ID, that includes the address at which it answered."""
    found = {"process": fields.run_id, "replication": fields.identifier("master_replid")}
    if fields and not fields.run_id:
        found["endpoint"] = str(fields.address)
    return frozenset(f"{kind} {identifier}" for kind, identifier in found.items() if identifier)


def named_replica(target: Target, system: System) -> DiscoveredNode | None:
    """The replica that is the target's only address, if there is one."""
    for node in system.nodes() if len(target.seeds) == 1 else ():
        if node.role == "replica" and (node.address == target.seeds[0] or "myself" in node.flags):
            return node
    return None


def loss_in(primary: ReplicationStatus, replica: ReplicationStatus) -> str:
    """Why a primary has lost most keys of its replica; empty if it has not, or does not answer."""
    return would_lose(primary.stream, replica.stream) if primary.has_answered and replica.has_answered else ""


def check_followable(target: Target, system: System, print_line: PrintLine) -> None:
    """For a job that follows a whole system: raise DataError if the named replica has data that its primary lost."""
    if (node := named_replica(target, system)) is None:
        return
    primary = next(shard.primary for shard in system.shards if node in shard.nodes())
    ours, theirs = (status_if_reachable(each, target.access) for each in (node, primary))
    text = f"{target} is a replica, so the writes of its primary {primary.address} are followed"
    if reason := loss_in(theirs, ours):
        raise DataError(f"{text}, but {reason}; a plain backup or restore reads the replica itself")
    if ours.is_link_down:
        print_line(f"warning: {text}; the two are not in sync")


class LiveSource:
    """Reads all keys of a live server, group or cluster: by replication if that is allowed, else by SCAN.

    A replica that the target names is read itself, unless it is behind and the job `wants_current` data.
    A primary is spared if a replica has the same data.
    """

    def __init__(
        self,
        target: Target,
        print_line: PrintLine,
        scans: bool = False,
        scope: Scope | None = None,
        wants_current: bool = False,
    ) -> None:
        self.access = target.access
        self.print_line = print_line
        self.scans = scans
        self.wants_current = wants_current
        self.scope = scope  # a hint: other keys need not be read
        self.may_use_mget = False  # see ScanSnapshot
        self.reports_evictions = True  # during a scan; otherwise the caller does
        self.large_keys: dict[Name, int] = {}  # those that the scans have found
        self.deferred_bytes = 0  # see LargeValues
        self.deferred_keys: set[Name] = set()
        self.layout = Layout(target)
        self.named = named_replica(target, self.layout.system)
        self.pinned: DiscoveredNode | None = None  # the named replica, if no other node may replace it
        self.only_shard: Shard | None = None  # the one shard of a cluster to read; None: all shards
        self.info = NO_INFO  # INFO of the node being read, from just before its snapshot
        self.staleness: Staleness | None = None  # of that node, at that time

    def pin(self, shard: Shard) -> DiscoveredNode | None:
        """The node that alone may be read for a shard, if there is one.

        A node of a cluster or of a quorum group stands for its whole system. Such a replica is therefore replaced
        if it is behind, but not if its primary has lost the data.
        """
        node, primary = self.named, shard.primary
        if node is None or node not in shard.nodes():
            return None
        if self.pinned is None:
            ours, theirs = (status_if_reachable(each, self.access) for each in (node, primary))
            if ours.quorum.state or (node.node_id and not loss_in(theirs, ours)):
                return None
            if ours.is_link_down and not ours.info.key_count():
                raise DataError(
                    f"{node.address} is an empty replica without a link to its primary; name the primary"
                )
            if not is_current(node, primary, self.access):
                is_cut_off = broken_link(ours, shard, self.access) is not None
                has_own_writes = not (is_cut_off or ours.is_read_only)
                if self.wants_current and not has_own_writes and self.can_replace(primary, ours):
                    return None
                if not is_cut_off:  # otherwise `read_shard` warns
                    self.print_line(
                        f"warning: reading the replica {node.address}, which is not in sync with its primary"
                    )
            self.pinned = node
        return node

    def can_replace(self, primary: DiscoveredNode, replica: ReplicationStatus) -> bool:
        """Whether a primary is up, and is not known to have lost data that its replica has, even by a flush."""
        status = status_if_reachable(primary, self.access)
        if not (status.is_primary or status.is_linked) or status.guard_refuses_replicas:
            return False
        ours, theirs = replica.stream, status.stream
        return not objection(theirs, ours) and not has_collapsed(ours.keys, theirs.keys)

    def nodes_to_try(self, shard: Shard) -> list[DiscoveredNode]:
        if pinned := self.pin(shard):
            return [pinned]
        if shard.primary.migrating or shard.primary.importing:
            return [shard.primary]
        nodes = best_first(candidates(shard), self.access)
        if self.named in nodes and status_if_reachable(shard.primary, self.access).has_answered:
            nodes.sort(key=lambda node: node != self.named)
        return nodes

    def may_read(self, shard: Shard, node: DiscoveredNode) -> bool:
        return node in (shard.primary, self.pinned) or self.can_stand_in(node, shard.primary)

    def can_stand_in(self, node: DiscoveredNode, primary: DiscoveredNode) -> bool:
        """Whether a replica has its primary's data. With another time, or with writes of its own, it may not."""
        if not is_current(node, primary, self.access):
            return False
        if (theirs := self.describe(primary)) is None or (ours := self.describe(node)) is None:
            return True
        return ReplicationStatus(ours[0]).is_read_only and not ours[1].lead_ms(theirs[1])

    def describe(self, node: DiscoveredNode) -> tuple[Info, ServerClock] | None:
        """A node's INFO and clock; None if it does not give them. Reading the node then reports why."""
        with suppress(Unreachable, Refused), Connection(node.address, self.access) as connection:
            return counted_info_of(connection), read_clock(connection.call)
        return None

    def explain_choice(self, shard: Shard, node: DiscoveredNode) -> None:
        """Say why the node that was read is not the one that was named."""
        if self.named and self.named in shard.nodes() and node != self.named:
            named = self.named.address
            line = f"note: reading {node.address}, because {named} cannot give the current data"
            if not node.node_id and not ReplicationStatus(self.info).quorum.state:
                line += f"; {recommended(self.access, save_command(named, 'FILE.rdb'))} saves its own data"
            self.print_line(line)
        elif (
            node is not shard.primary
            and not node.node_id
            and self.layout.target.seeds == (shard.primary.address,)
        ):
            self.print_line(
                f"note: reading the up-to-date replica {node.address}, to spare its primary the load"
            )

    def warn_of_fuller_seeds(self, node: DiscoveredNode) -> None:
        """Several addresses stand for their primary. Say so if one of them has data that the node just read lacks."""
        seeds = self.layout.target.seeds
        if len(seeds) == 1 or self.layout.system.kind not in ("single", "replication"):
            return
        primary = ReplicationStatus(self.info)
        for seed in seeds if primary.is_primary else ():
            replica = status_if_reachable(DiscoveredNode(seed), self.access)
            if replica.is_link_down and (reason := loss_in(primary, replica)):
                self.print_line(
                    f"warning: reading the primary {node.address}, which has less than its replica {seed}: "
                    f"{reason}. To read that replica, name it alone"
                )

    def read_shard(self, shard: Shard, consume: Callable[[DiscoveredNode, Readable], T]) -> T:
        """Call `consume` with the snapshot of one node after another, until it succeeds.

        On success, `consume` is responsible for closing the snapshot.
        """
        problems: list[Exception] = []
        for node in self.nodes_to_try(shard):
            try:
                if self.may_read(shard, node):
                    result = self.read_retrying(shard, node, consume)
                    if self.staleness:
                        self.print_line(f"warning: {self.staleness.reason}")
                    self.explain_choice(shard, node)
                    self.warn_of_fuller_seeds(node)
                    return result
            except READ_FAILURES as error:
                problems.append(error)
        for problem in () if self.scans else problems:
            if isinstance(problem, SnapshotRefused) and (
                is_forbidden(problem)
                or (self.pinned in shard.nodes() and problem.reply.startswith(b"NOMASTERLINK"))
            ):
                self.print_line(f"{problem}; reading by SCAN and DUMP, which is not a point-in-time snapshot")
                self.scans = True
                return self.read_shard(shard, consume)
        raise next((each for each in problems[::-1] if is_without_quorum(each)), problems[-1])

    def read_retrying(
        self, shard: Shard, node: DiscoveredNode, consume: Callable[[DiscoveredNode, Readable], T]
    ) -> T:
        """Read a node. Retry if a backup store lost the upload, or was so slow that `repl-timeout` passed."""
        for _ in range(ATTEMPTS - 1):
            try:
                return self.read_node(shard, node, consume)
            except (ReadTooSlowly, WriteAgain) as error:
                self.print_line(f"{error}; reading it again")
        return self.read_node(shard, node, consume)

    def request_snapshot(self, connection: Connection, on_failure: ExitStack) -> ReplicaSnapshot:
        """Request a snapshot by PSYNC. If the connection is closed twice, that counts as a refusal.

        Some proxies close the connection instead of answering a command that they do not know.
        """
        try:
            return ReplicaSnapshot(connection)
        except ClosedOnRequest:
            connection = on_failure.enter_context(Connection(connection.address, self.access))
        info_of(connection)  # raises unless the server answers other commands
        try:
            return ReplicaSnapshot(connection)
        except ClosedOnRequest:
            reply = "it closes the connection on PSYNC"
            raise SnapshotRefused(f"{connection.address}: no snapshot: {reply}", reply.encode()) from None

    def read_node(
        self, shard: Shard, node: DiscoveredNode, consume: Callable[[DiscoveredNode, Readable], T]
    ) -> T:
        with ExitStack() as on_failure:
            connection = on_failure.enter_context(Connection(node.address, self.access))
            self.info = info_of(connection)
            if ReplicationStatus(self.info).quorum.state:
                refuse_unconfirmed(connection, self.scans)
            self.staleness = replica_staleness(node, ReplicationStatus(self.info), shard, self.access)
            snapshot: Readable
            if self.scans:
                connection.close()
                snapshot = ScanSnapshot(node, self.access, Connection, self.scope, self.may_use_mget)
                snapshot.reader.large.deferred_bytes = self.deferred_bytes
            else:
                snapshot = self.request_snapshot(connection, on_failure)
            on_failure.callback(snapshot.close)
            result = consume(node, snapshot)
            on_failure.pop_all()
            return result

    def open_shard(self, shard: Shard) -> Readable:
        return self.read_shard(shard, lambda _, snapshot: SlotCheckedSnapshot(snapshot, self, shard))

    def on_end(self, snapshot: Readable) -> None:
        """Call this once when a snapshot has been read."""
        if isinstance(snapshot, ScanSnapshot):
            self.large_keys.update(snapshot.large)
            self.deferred_keys.update(snapshot.reader.large.deferred)
            if count := snapshot.reader.large.snapshot_keys:
                self.print_line(
                    f"note: {snapshot.node.address} gave a snapshot for {number_of(count, 'large key')} "
                    "that could not be read in pieces"
                )
            for eviction in snapshot.evictions if self.reports_evictions else ():
                self.print_line(f"warning: {eviction} while it was read; they may be missing")

    @cached_property
    def has_shared_definitions(self) -> bool:
        """Whether the source is a cluster whose shards share their search definitions. Any node can tell."""
        for node in [node for shard in self.layout.shards for node in shard.nodes() if not node.is_failing()]:
            with suppress(Unreachable, Refused), Connection(node.address, self.access) as connection:
                return shares_definitions(connection)
        return False

    def part(self, shard: Shard) -> Part:
        nodes = [pinned] if (pinned := self.pin(shard)) else candidates(shard)
        part = Part(str(nodes[0].address), -1, 0, partial(self.open_shard, shard), is_live=True)
        part.large_keys, part.deferred_keys = self.large_keys, self.deferred_keys
        if self.layout.system.kind == "cluster":
            part.slots = shard.primary.slots
            part.shares_definitions = self.has_shared_definitions
        fields, part.clock = next(
            filter(None, map(self.describe, reversed(nodes))), (NO_INFO, ServerClock.of_host())
        )
        part.uncompressed_bytes = expanded_data_bytes(fields)
        part.is_detached = ReplicationStatus(fields).is_link_down
        if (counts := fields.database_counts()) is not None:
            part.databases, part.key_estimate = set(counts), sum(counts.values())
        part.identifiers, part.expired_keys = identifiers_in(fields), fields.number("expired_keys")
        part.system_ids = system_ids(self.layout.system, [fields])
        return part

    def parts(self) -> list[Part]:
        return [self.part(shard) for shard in ([self.only_shard] if self.only_shard else self.layout.shards)]


class SlotCheckedSnapshot:
    """A snapshot that has begun to arrive. Reading past the end of the last shard checks that no slot moved."""

    def __init__(self, snapshot: Readable, source: LiveSource, shard: Shard) -> None:
        self.snapshot = snapshot
        self.source, self.layout = source, source.layout
        self.is_last = shard is self.layout.shards[-1]
        self.has_ended = False
        self.head = snapshot.read(HEAD_BYTES)

    def read(self, size: int) -> bytes:
        data, self.head = self.head[:size], self.head[size:]
        try:
            data = data or self.snapshot.read(size)
        except DataError:
            self.layout.check_unchanged()  # if the layout changed, report that instead
            raise
        if not data:
            if not self.has_ended:
                self.source.on_end(self.snapshot)
            self.has_ended = True
            if self.is_last:
                self.layout.check_unchanged()
        return data

    def close(self) -> None:
        self.snapshot.close()

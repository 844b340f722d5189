"""Which nodes of a live system are read, and whether keys moved between them meanwhile."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from gossamer.base.copies import Copy
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.discovery import (
    OTHER_SERVER,
    Connect,
    DiscoveredNode,
    Shard,
    System,
    covered_slots,
    discover,
    listed_node,
)
from gossamer.ops.common.inquiries import info_of, with_key_counts
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.quorum import QuorumStatus
from gossamer.ops.common.replication import ReplicationStatus, copy_rank, status_of
from gossamer.ops.common.reports import NO_INFO, Info
from gossamer.ops.common.targets import Access, Target
from gossamer.ops.common.waiting import attempts
from gossamer.ops.data.dataset import DataError
from gossamer.ops.data.missed_failovers import with_missed_failovers
from gossamer.ops.data.replica_snapshot import SnapshotRefused
from gossamer.ops.data.server_info import may_mix_databases
from gossamer.ops.topology.tracking import tracked

SLOTS_SHOWN: Final = 5
CATCH_UP_S: Final = 3.0
COMMIT_WAIT_S: Final = 3.0


class SlotsMoved(DataError):
    """Keys moved between shards while they were read, so some may have been missed."""

    def __init__(self, target: Target) -> None:
        super().__init__(f"{target}: slots moved while it was read; try again when resharding has finished")


def check_coverage(system: System) -> None:
    missing = system.uncovered_slots()
    if missing:
        shown = ", ".join(map(str, missing[:SLOTS_SHOWN])) + (" ..." if len(missing) > SLOTS_SHOWN else "")
        raise DataError(f"no node serves {number_of(len(missing), 'slot')} ({shown})")


def data_shards(system: System) -> list[Shard]:
    """The shards that may hold keys. That includes primaries without slots: they may be importing one.

    A dead primary is flagged only after `cluster-node-timeout`, so one without a bus link counts only if a slot is
    known to be moving to it.
    """
    targets = {node_id for shard in system.shards for node_id in shard.primary.migrating.values()}

    def is_member(node: DiscoveredNode) -> bool:
        if node.role != "primary" or node.is_failing() or node.flags & {"handshake", "noaddr"}:
            return False
        return node.is_connected or node.node_id in targets

    return [s for s in system.shards if system.kind != "cluster" or s.primary.slots or is_member(s.primary)]


def candidates(shard: Shard) -> list[DiscoveredNode]:
    """The nodes that can give the snapshot. Replicas come first, to keep load off the primary."""
    attached = [node for node in shard.replicas if node.is_connected and not node.is_failing()]
    return [*(node for node in attached if not node.has_timed_out), shard.primary]


def info_if_reachable(node: DiscoveredNode, access: Access, *section: str) -> Info:
    with suppress(Unreachable, Refused), Connection(node.address, access) as connection:
        return with_key_counts(connection, info_of(connection, *section))
    return NO_INFO


def status_if_reachable(node: DiscoveredNode, access: Access) -> ReplicationStatus:
    return ReplicationStatus(info_if_reachable(node, access))


def best_first(nodes: Sequence[DiscoveredNode], access: Access) -> list[DiscoveredNode]:
    """The nodes in the order to try them. The primary is last; if it is down, the most complete replica is first."""
    if len(nodes) < 3 or status_if_reachable(nodes[-1], access).has_answered:
        return list(nodes)
    statuses = {node.address: status_if_reachable(node, access) for node in nodes[:-1]}
    copies = {address: each.copy if each.has_answered else Copy(0) for address, each in statuses.items()}
    ranked = sorted(
        nodes[:-1], key=lambda node: copy_rank(copies[node.address], copies.values()), reverse=True
    )
    return [*ranked, nodes[-1]]


def refuse_unconfirmed(connection: Connection, scans: bool = False) -> None:
    """Raise SnapshotRefused if a node with `durability quorum` has writes that may still be undone.

    The node would withhold its snapshot until those writes are committed. A replica's keys can include uncommitted
    writes at any time, so with `scans` a replica is always refused.
    """
    first = status = QuorumStatus(info_of(connection, "replication"))
    if scans and status.is_follower:
        raise SnapshotRefused(f"{connection.address} is a quorum replica, so only its primary can be scanned")
    for elapsed_s in attempts(COMMIT_WAIT_S):
        status = status_of(connection).quorum if elapsed_s else first
        if not status.is_unavailable and not (
            status.is_follower and status.commit_offset < first.position[1]
        ):
            return
    reason = status.problem or "no majority has confirmed its last writes"
    raise SnapshotRefused(
        f"{connection.address}: no quorum: {reason}", f"NOMASTERLINK Quorum: {reason}".encode()
    )


def has_other_history(replica: ReplicationStatus, primary: ReplicationStatus) -> bool:
    """Whether a listed replica does not follow its primary: Sentinels also list detached and former primaries.

    Without a replication ID, it is not known to follow it.
    """
    return primary.has_answered and (
        not replica.replication_id or replica.replication_id != primary.replication_id
    )


def refuse_stranger(connection: Connection, own: DiscoveredNode, system: System) -> None:
    """Raise DataError if a node claims slots without knowing the owner that the cluster lists for them.

    After a failover or a move, it knows that owner. But gossip can make a cluster list the nodes of another one.
    """
    claimed = covered_slots(own.slots)
    for owner in (shard.primary for shard in system.shards if shard.primary.node_id != own.node_id):
        if claimed & covered_slots(owner.slots) and listed_node(connection, owner.node_id) is None:
            raise DataError(
                f"{connection.address} claims slots of {owner.address}, and does not know that node: "
                "the cluster lists a node that is outdated, or belongs to another cluster"
            )


def own_entry(
    node: DiscoveredNode, system: System, access: Access, connect: Connect
) -> DiscoveredNode | None:
    """A cluster node as it sees itself; None if it is down. Raises DataError if it is not of this cluster."""
    try:
        with connect(node.address, access.untracked()) as connection:
            own = listed_node(connection, node.node_id)
            if own is not None and own.slots != node.slots:
                refuse_stranger(connection, own, system)
    except Unreachable:
        return None  # code that needs the node reports that, or waits for its replica
    if own is None:
        raise DataError(f"{node.address}: {OTHER_SERVER}")
    return own


def is_current(node: DiscoveredNode, primary: DiscoveredNode, access: Access) -> bool:
    """Whether a node has every write that its primary has now; waits a moment for that.

    If the primary is down, a replica that has not diverged is the best source there is.
    """
    if node is primary:
        return True
    wanted = status_if_reachable(primary, access)
    with Connection(node.address, access) as connection:
        for _ in attempts(CATCH_UP_S):
            fields = with_key_counts(connection, info_of(connection))
            found = ReplicationStatus(fields)
            if found.divergence or not wanted.has_answered:
                return not found.divergence
            if has_other_history(found, wanted) or found.is_link_down or may_mix_databases(fields):
                return False
            if found.known_offset is None or wanted.known_offset is None:
                return False
            if found.offset >= wanted.offset:
                keys = fields.known_key_count()
                return found.offset > wanted.offset or (
                    keys is not None and keys == wanted.info.known_key_count()
                )
    return False


def discover_source(target: Target, connect: Connect = Connection) -> System:
    """Like `discover`, but with the failovers that the seed has missed.

    A named replica without a link stands alone if its primary refuses us: a primary that restarted empty may have
    lost its users too, and the replica then has the only copy of the data.
    """
    try:
        return with_missed_failovers(discover(target, connect), target.access, connect)
    except Refused as error:
        if len(target.seeds) == 1 and error.address != target.seeds[0]:
            node = DiscoveredNode(target.seeds[0], "replica")
            status = status_if_reachable(node, target.access)
            if status.is_link_down and not status.quorum.state:
                return System("single", [Shard(node)])
        raise


class Layout:
    """The shards of a system at one moment. Each primary is asked: only it knows its migrating and importing slots."""

    def __init__(self, target: Target, connect: Connect = Connection, needs_all_slots: bool = True) -> None:
        self.target = target = tracked(target)
        self.connect = connect
        system = discover_source(target, connect)
        shards = [replace(each, primary=replace(each.primary)) for each in system.shards]
        self.system = replace(system, shards=shards)  # a copy, because `ask` changes it
        self.shards = data_shards(self.system)
        self.imported = 0  # keys that the nodes with open slots have ever received by MIGRATE
        if self.system.kind == "cluster":
            asked = [each.primary for each in self.shards]
            self.imported = sum(in_parallel(self.ask, asked, target.access))
            # Only a source knows the targets of its slots.
            self.shards += [each for each in data_shards(self.system) if each.primary not in asked]
            self.imported += sum(self.ask(each.primary) for each in self.shards[len(asked) :])
        if needs_all_slots:
            check_coverage(self.system)

    def ask(self, node: DiscoveredNode) -> int:
        """Update a primary from its own view. Returns its share of `imported`."""
        own = own_entry(node, self.system, self.target.access, self.connect)
        if own is not None and own.role == "primary":
            node.slots, node.migrating, node.importing = own.slots, own.migrating, own.importing
            node.config_epoch = own.config_epoch
        if node.importing:
            # If it is down, its replicas are tried when the shard is read, and that reports the failure.
            with suppress(Unreachable), self.connect(node.address, self.target.access) as connection:
                info = info_of(connection, "commandstats")
                if (calls := info.calls()) is None:
                    raise info.lacks("command statistics")
                return calls.get("restore-asking", 0)
        return 0

    def fingerprint(self) -> object:
        """Changes when keys move between shards, but not with a failover."""
        nodes = [shard.primary for shard in self.shards]
        slots = [(sorted(node.slots), sorted(node.migrating), sorted(node.importing)) for node in nodes]
        return sorted(filter(any, slots)), self.imported

    def epochs(self) -> dict[str, int]:
        """The config epochs, which reveal a slot that moved away and back.

        Epochs that several primaries share are left out: the cluster is about to change them.
        """
        nodes = [shard.primary for shard in self.shards]
        counts = Counter(node.config_epoch for node in nodes)
        return {n.node_id: n.config_epoch for n in nodes if n.slots and counts[n.config_epoch] == 1}

    def current(self) -> Layout:
        """A cluster's layout as it is now. That of another system cannot change."""
        if self.system.kind != "cluster":
            return self
        return Layout(self.target, self.connect)

    def is_unchanged_in(self, later: Layout) -> bool:
        epochs, nodes = self.epochs(), [shard.primary for shard in later.shards]
        return later.fingerprint() == self.fingerprint() and all(
            epochs.get(node.node_id, node.config_epoch) == node.config_epoch for node in nodes
        )

    def check_unchanged(self) -> None:
        if not self.is_unchanged_in(self.current()):
            raise SlotsMoved(self.target)

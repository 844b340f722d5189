"""Asks the current primaries of a system how far their replication streams have got.

`backup follow` (archiver.py) uses the answers to prove that it has received every write up to a point in time. A stream
is identified by its replication ID, so failovers and new addresses need no special case. Under Sentinel, two servers
may both report that they are the primary, and the Sentinels decide (sentinel_watch.py).
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from gossamer.ops.backup.create import BackupError, shards_to_save
from gossamer.ops.backup.sentinel_watch import REDISCOVER_S, SentinelWatch
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.discovery import Connect, DiscoveredNode, Shard, System, discover, read_cluster
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.membership import status_at
from gossamer.ops.common.replication import ReplicationStatus, stream_status
from gossamer.ops.common.reports import Info
from gossamer.ops.common.system_nodes import address_named
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.data.replica_feed import ReplicaFeed
from gossamer.ops.data.shards import candidates, data_shards
from gossamer.ops.stores.backup_records import slot_mask
from gossamer.ops.topology.identity import node_ids_of
from gossamer.ops.topology.tracking import tracked, tracker_of

# While this field is not 0, Redis 8 still counts keys that its stream has already removed.
TRIMMING: Final = "cluster_slot_migration_active_trim_running"


class ShardFeed(ReplicaFeed):
    """The stream of one shard of a tracked target, from whichever nodes serve that shard."""

    def __init__(self, target: Target, shard: Shard) -> None:
        super().__init__(self.current_nodes, target.access)
        self.target = target
        self.shard = shard
        self.known = {node.address for node in shard.nodes()}
        self.is_first = True

    def current_nodes(self) -> Sequence[DiscoveredNode]:
        if not self.is_first:
            with suppress(Unreachable, Refused):
                self.shard = self.shard_in(discover(self.target))
                self.known.update(node.address for node in self.shard.nodes())
        self.is_first = False
        return candidates(self.shard)

    def shard_in(self, system: System) -> Shard:
        for shard in system.shards:
            if system.kind != "cluster" or any(node.address in self.known for node in shard.nodes()):
                return shard
        for shard in data_shards(system):  # all its nodes may have been replaced
            status = status_at(shard.primary.address, self.access, self.connect)
            if self.replication_id in (status.replication_id, status.promoted_from):
                return shard
        return self.shard


@dataclass
class Positions:
    offsets: dict[str, int] = field(default_factory=dict)  # by replication ID
    keys: dict[str, int] = field(default_factory=dict)  # key counts at those offsets, where known
    empty: set[str] = field(default_factory=set)  # the IDs of primaries that neither own nor import a slot
    # The IDs of primaries that count a stream reader such as `backup follow` as a replica for min-replicas-to-write.
    counting: set[str] = field(default_factory=set)
    slots_agree: bool = True
    slots: dict[str, int] = field(default_factory=dict)  # by ID: the `slot_mask` of what it owns or imports


class Primaries:
    """Keeps one connection to each primary."""

    def __init__(self, target: Target, system: System, connect: Connect = Connection) -> None:
        self.target = tracked(target, system=system)
        self.connect = connect
        self.connections: dict[Address, Connection] = {}
        self.rediscover_s = runtime.monotonic() + REDISCOVER_S
        self.sentinels = SentinelWatch(self.target, connect) if system.kind == "sentinel" else None

    @property
    def system(self) -> System:
        return tracker_of(self.target).system

    def positions(self) -> Positions:
        """Query every primary for its offset and key count. Raises Unreachable, Refused or BackupError."""
        named = [self.sentinels.current_shard()] if self.sentinels else []
        if runtime.monotonic() < self.rediscover_s:
            with suppress(Unreachable, Refused, BackupError):  # the topology may have changed
                return self.ask_all(named or shards_to_save(self.system))
        self.disconnect()
        if not named:
            discover(self.target, self.connect)
        self.rediscover_s = runtime.monotonic() + REDISCOVER_S
        return self.ask_all(named or shards_to_save(self.system))

    def named_primary(self) -> Address | None:
        """The primary that the Sentinels named last; None without Sentinels."""
        return self.sentinels.primary if self.sentinels else None

    def ask_all(self, shards: list[Shard]) -> Positions:
        positions = Positions()
        asked: dict[str, str] = {}
        views = []
        for shard in shards:
            connection, fields = self.ask(shard)
            status = stream_status(fields)
            history = fields.history()
            stream = asked[shard.primary.node_id] = history.replication_id
            positions.offsets[stream] = history.offset
            if fields.get(TRIMMING) in (None, "0") and (keys := fields.known_key_count()) is not None:
                positions.keys[stream] = keys
            if status.requires_replicas and status.stream_readers:
                positions.counting.add(stream)
            if self.system.kind == "cluster":
                views.append(read_cluster(connection))
                positions.slots[stream] = held_slots(views[-1], shard.primary.node_id)
                if node_ids_of(views[-1]) != node_ids_of(self.system):
                    connection.check_system()
        if views:
            holders = {node_id for view in views for node_id in key_holders(view)}
            if holders - asked.keys():
                raise BackupError("the nodes disagree on which primaries there are")
            positions.empty = {stream for node_id, stream in asked.items() if node_id not in holders}
            positions.slots_agree = all(slot_map(view) == slot_map(views[0]) for view in views)
        return positions

    def ask(self, shard: Shard) -> tuple[Connection, Info]:
        """INFO of the primary or, if only its replicas can be reached from here, of one that is in sync."""
        problem: Exception | None = None
        # One that the Sentinels have replaced still reports that it is a primary, and its replicas are still in sync.
        replaced = [node.address for node in shard.replicas] if self.sentinels else []
        for node in sorted(shard.nodes(), key=lambda node: node.address not in self.connections):
            try:
                if node.address not in self.connections:
                    self.connections[node.address] = self.connect(node.address, self.target.access)
                elif self.connections[node.address].needs_check():
                    self.connections[node.address].check_system()
                fields = self.fields_of(self.connections[node.address])
            except Unreachable as error:
                if self.connections.pop(node.address, None) is not None:
                    raise
                problem = problem or error
                continue
            if (status := ReplicationStatus(fields)).quorum.is_unavailable:  # it may lack acknowledged writes
                raise Unreachable(node.address, f"no quorum: {status.quorum.problem}")
            if node is shard.primary and status.is_replica:  # the Sentinels have not noticed that yet
                replaced = []
            source = status.primary or node.address
            if source != shard.primary.address and replaced and address_named(source, replaced):
                continue
            is_in_sync = node.role == "replica" and status.is_linked
            if status.replication_id and (is_in_sync or status.is_primary):
                return self.connections[node.address], fields
        raise problem or Unreachable(shard.primary.address, "it has no primary")

    def fields_of(self, connection: Connection) -> Info:
        """A node's INFO and CLUSTER INFO fields. The offset and key counts come from one reply, so they match."""
        fields: dict[str, str] = {}
        if self.system.kind == "cluster":
            with suppress(Refused):
                fields = dict(Info.parse(connection.call("CLUSTER", "INFO"), connection.address))
        info = info_of(connection)
        if self.system.kind == "cluster" and "mem_cluster_slot_migration_input_buffer" in info:
            fields.setdefault(TRIMMING, "unknown")
        return info.completed(fields)

    def disconnect(self) -> None:
        while self.connections:
            self.connections.popitem()[1].close()

    def close(self) -> None:
        self.disconnect()
        if self.sentinels:
            self.sentinels.close()


def key_holders(view: System) -> set[str]:
    """The nodes that own slots, or that keys are being migrated to."""
    primaries = [shard.primary for shard in view.shards]
    targets = {node_id for node in primaries for node_id in node.migrating.values()}
    return {node.node_id for node in primaries if node.slots or node.importing or node.node_id in targets}


def held_slots(view: System, node_id: str) -> int:
    """The `slot_mask` of the slots that a node's shard owns or imports."""
    for shard in view.shards:
        if any(node.node_id == node_id for node in shard.nodes()):
            return slot_mask([*shard.primary.slots, *((slot, slot) for slot in shard.primary.importing)])
    return 0


def slot_map(view: System) -> dict[str, list[tuple[int, int]]]:
    return {shard.primary.node_id: shard.primary.slots for shard in view.shards if shard.primary.slots}

"""What a cluster node knows of its replicas after a restart, as evidence for replication/safe_start.py."""

from __future__ import annotations

from typing import final

from gossamer.cluster import replacement, stepping_down, unsynced
from gossamer.cluster.core import Core
from gossamer.cluster.migration.record import RELEASED
from gossamer.cluster.nodes import Node, is_suspect
from gossamer.persistence.loading import SnapshotLoading
from gossamer.persistence.persistence import Persistence
from gossamer.replication.position import position_of
from gossamer.replication.replicas import Replicas
from gossamer.replication.safe_start import SafeStart
from gossamer.replication.start_states import KEEPS_SLOTS, STEPS_DOWN


def endpoint_of(node: Node) -> bytes:
    """A node's address in the form that replication uses."""
    return b"%b:%d" % (node.ip, node.port)


@final
class Restart:
    """Answers the questions of `ClusterBackend` about lost data."""

    def __init__(self, core: Core, replicas: Replicas, persistence: Persistence) -> None:
        self.core: Core = core
        self.replicas: Replicas = replicas
        self.persistence: Persistence = persistence
        self.safe_start: SafeStart = replicas.safe_start
        self.had_backlog: bool = False

    def on_loaded(self) -> None:
        """Begin the guard, unless this node is responsible for no keys, or its AOF has recorded its writes."""
        state, engine = self.core.state, self.replicas.engine
        has_written: bool = self.persistence.has_replayed_writes or engine.keyspace.size() > 0
        if engine.config.settings.appendonly and has_written:
            return
        undecided = [each for each in state.handovers.values() if each.stage != RELEASED]
        is_moving = bool(state.importing) or any([each.is_source for each in undecided])
        if state.myself.votes() or (is_moving and replacement.applies(self.core)):
            holders = [node for node in self.shard_peers() if node.node_id not in state.unsynced]
            self.safe_start.expect(frozenset([endpoint_of(node) for node in holders]))

    def shard_peers(self) -> list[Node]:
        """This primary's replicas. Just after a planned failover, the former roles may still be listed."""
        myself = self.core.state.myself
        peers = list(myself.replicas)
        for node in self.core.state.order:
            if node is not myself and node.shard_id == myself.shard_id != b"" and node.slot_count == 0:
                if node.primary is not myself and not is_suspect(node):
                    peers.append(node)
        return peers

    def advance(self) -> None:
        if self.safe_start.restricts(KEEPS_SLOTS):
            servers = [each for each in self.replicas.attached() if each.is_server]
            if len(servers) >= len(self.shard_peers()):  # counted, since their addresses may have changed
                self.safe_start.expected = frozenset()
            self.safe_start.advance()

    def lacks_data(self) -> bool:
        if self.core.backend.is_loading():
            return self.may_hand_over_while_loading()
        self.advance()
        return self.safe_start.restricts(STEPS_DOWN)

    def may_hand_over_while_loading(self) -> bool:
        """Whether a replica is known to have all that this node is loading. An AOF reveals that only at its end."""
        if self.replicas.engine.config.settings.durability == b"quorum":
            return len(self.core.state.myself.replicas) > 0
        loading = self.persistence.loading
        if not isinstance(loading, SnapshotLoading) or not loading.report().aux:
            return False
        replica = stepping_down.successor(self.core, True)
        return replica is not None and replica.offset >= position_of(loading.report().aux, 1).offset

    def awaits_replicas(self) -> bool:
        if self.core.backend.is_loading():
            return len(self.core.state.myself.replicas) > 0
        running = [node for node in self.shard_peers() if node.inbound is not None and not is_suspect(node)]
        return self.safe_start.keeps_cluster_down({endpoint_of(node): node.offset for node in running})

    def confirm_data(self) -> bool:
        self.advance()
        if self.core.backend.is_loading() or self.safe_start.restricts(KEEPS_SLOTS):
            return False
        self.safe_start.expected = frozenset()
        return True

    def record_overruled(self) -> None:
        """Note in nodes.conf which replicas' data must not win after another restart.

        They have reported too late, or were absent for `repl-backlog-ttl`, after which snapshots have no position.
        """
        self.safe_start.advance()  # before the reply to the first write leaves
        has_backlog: bool = self.replicas.stream.backlog is not None
        has_lost_position: bool = self.had_backlog and not has_backlog
        self.had_backlog = has_backlog
        if has_lost_position or self.safe_start.overruled:
            for node in self.core.state.myself.replicas:
                if has_lost_position or endpoint_of(node) in self.safe_start.overruled:
                    unsynced.record(self.core, node)
            self.safe_start.overruled = frozenset()

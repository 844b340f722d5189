"""What a cluster node knows of its replicas after a restart, as evidence for replication/safe_start.py."""

from __future__ import annotations

from typing import Final, final

from gossamer.base.copies import CONTINUES, UNRELATED, relation
from gossamer.cluster import replacement, stepping_down, unsynced
from gossamer.cluster.core import Core
from gossamer.cluster.migration.record import RELEASED
from gossamer.cluster.nodes import Node, is_suspect
from gossamer.persistence.loading import SnapshotLoading
from gossamer.persistence.persistence import Persistence
from gossamer.replication.history import copy_in_file
from gossamer.replication.replicas import Replicas
from gossamer.replication.safe_start import SafeStart
from gossamer.replication.start_states import DELAYS_SYNCS, KEEPS_CLUSTER_DOWN, KEEPS_SLOTS, STEPS_DOWN
from gossamer.server.cluster.replica_poll import ReplicaPoll
from gossamer.server.loop import Loop

POLL_AFTER_MS: Final = 1200  # by then, a working replica has sent its PSYNC


def endpoint_of(node: Node) -> bytes:
    """A node's address in the form that replication uses."""
    return b"%b:%d" % (node.ip, node.port)


@final
class Restart:
    """Answers the questions of `ClusterBackend` about lost data."""

    def __init__(self, core: Core, loop: Loop, replicas: Replicas, persistence: Persistence) -> None:
        self.core: Core = core
        self.replicas: Replicas = replicas
        self.persistence: Persistence = persistence
        self.safe_start: SafeStart = replicas.safe_start
        self.loop: Loop = loop
        self.had_backlog: bool = False
        self.had_replicas: bool = False  # at its start
        self.polls: dict[bytes, ReplicaPoll] = {}  # by node ID

    def on_loaded(self) -> None:
        """Begin the guard, unless this node is responsible for no keys, or its AOF has recorded its writes."""
        state, engine = self.core.state, self.replicas.engine
        self.had_replicas = len(self.shard_peers()) > 0
        for node in self.shard_peers():
            if node.node_id in self.polls:
                self.report_load(node, self.polls[node.node_id])
        has_written: bool = self.persistence.has_replayed_writes or engine.keyspace.size() > 0
        if engine.config.settings.appendonly and has_written:
            return
        undecided = [each for each in state.handovers.values() if each.stage != RELEASED]
        is_moving = bool(state.importing) or any([each.is_source for each in undecided])
        if state.myself.votes() or (is_moving and replacement.applies(self.core)):
            holders = [node for node in self.shard_peers() if node.node_id not in state.unsynced]
            self.safe_start.expect(frozenset([endpoint_of(node) for node in holders]))

    def shard_peers(self) -> list[Node]:
        """This primary's replicas. Just after a failover, the former roles may still be listed.

        A silent node counts too. This node may be the one that is cut off, and a replaced primary has the writes that
        its successor had not saved.
        """
        myself = self.core.state.myself
        peers = list(myself.replicas)
        for node in self.core.state.order:
            if node is not myself and node.shard_id == myself.shard_id != b"" and node.slot_count == 0:
                if node.primary is not myself:
                    peers.append(node)
        return peers

    def advance(self) -> None:
        if self.safe_start.restricts(KEEPS_SLOTS):
            peers = self.shard_peers()
            # A node that joins this shard can attach before the bus tells its role, and stands for no other replica.
            others = {endpoint_of(node) for node in self.core.state.order if node not in peers}
            others -= {endpoint_of(node) for node in peers}
            servers = [
                each for each in self.replicas.attached() if each.is_server and each.endpoint() not in others
            ]
            if len(servers) >= len(peers):  # counted, since their addresses may have changed
                self.safe_start.expected = frozenset()
            self.safe_start.advance()

    def poll_replicas(self) -> None:
        """At every tick: while the shard is down, ask the replicas that have not reported."""
        core, safe_start = self.core, self.safe_start
        is_loading: bool = core.backend.is_loading()
        if is_loading and not core.group.exists():
            peers = list(core.state.myself.replicas)
        elif not safe_start.restricts(KEEPS_CLUSTER_DOWN | DELAYS_SYNCS | STEPS_DOWN):
            self.close()
            return
        elif core.now_ms - core.started_ms < POLL_AFTER_MS or core.group.exists():
            return
        else:
            peers = [node for node in self.shard_peers() if endpoint_of(node) in safe_start.expected]
        for node in peers:
            if node.node_id not in self.polls:
                self.polls[node.node_id] = ReplicaPoll(self.loop, self.replicas.engine.config)
            poll = self.polls[node.node_id]
            if poll.advance(node, core.now_ms) and not is_loading:
                self.report_load(node, poll)
                # After a failed full sync, only the bus shows that a replica has lost the data of its position.
                if poll.copy is not None and not poll.is_loading and node.offset > 0:
                    safe_start.on_replica_position(endpoint_of(node), poll.copy)

    def report_load(self, node: Node, poll: ReplicaPoll) -> None:
        """Only the first load counts: a replica that crashes in each one must not keep the shard down."""
        if poll.is_loading and poll.loads == 1:
            self.safe_start.on_replica_loading(endpoint_of(node), poll.copy)

    def close(self) -> None:
        for poll in self.polls.values():
            poll.close()
        self.polls.clear()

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
        if replica is None:
            return False
        own = copy_in_file(loading.report().aux)
        if own is None:
            return True
        poll = self.polls.get(replica.node_id)
        if poll is None or not poll.has_result:
            return False
        if poll.copy is None or relation(poll.copy, own) == UNRELATED:
            return replica.offset >= own.offset
        return relation(poll.copy, own) == CONTINUES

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

    def can_catch_up(self, replica: Node) -> bool:
        """A replica that has restarted shows offset 0 until its sync, whatever keys it has loaded."""
        if not self.had_replicas or self.core.backend.offset() > 0:
            return True
        synced = [
            each.endpoint() for each in self.replicas.attached() if each.is_server and each.has_acknowledged
        ]
        return endpoint_of(replica) in synced or len(synced) >= len(self.core.state.myself.replicas)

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

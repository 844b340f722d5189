"""`gossamer.Cluster`: a whole cluster in this process, whose failovers take milliseconds.

Owns how the cluster starts: each node finds a nodes.conf that lists all others, so no CLUSTER MEET is needed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Self

from gossamer.base.crc16 import SLOT_COUNT, key_slot
from gossamer.ops.common.libraries import importing_redis_py
from gossamer.replication.primary_link import CONNECTED
from gossamer.testing.directives import Value
from gossamer.testing.mock_routes import Routes
from gossamer.testing.runtime.runtime import LOCAL
from gossamer.testing.server import Node
from gossamer.testing.topology import Topology

if TYPE_CHECKING:
    import redis
    import redis.asyncio

DEFAULTS: dict[str, Value] = {
    "cluster_enabled": True,
    "cluster_node_timeout": 1000,  # ms of server time, so machine load does not affect it
}
NODES_FILE = "nodes.conf"


def without_address(options: dict[str, Any]) -> dict[str, Any]:
    """A client's options, without those that address some other cluster."""
    if options.get("connection_pool") is not None:
        raise TypeError("a cluster's client takes no connection_pool: it makes one for each node")
    address = ("host", "port", "url", "startup_nodes", "path", "unix_socket_path", "ssl")
    return {name: value for name, value in options.items() if name not in address}


class ClusterNode(Node):
    """A cluster node, identified by `node_id`, with its cluster bus at `bus_port`."""

    node_id = ""
    shard_id = ""
    bus_port = 0

    def keep_only(self, slots: range) -> None:
        """Delete the keys outside `slots`. Needed because every node has loaded all of `data`."""
        instance = self.running()
        keyspace, cluster = instance.server.engine.keyspace, instance.server.cluster
        for key in instance.execute([b"KEYS", b"*"]):
            if key_slot(key) not in slots:
                keyspace.databases[0].delete(key)
        keyspace.modules.reloaded(0)
        # A node that starts with keys of other shards marks their slots as importing.
        for slot in list(cluster.state.importing) if cluster is not None else ():
            instance.execute([b"CLUSTER", b"SETSLOT", b"%d" % slot, b"STABLE"])

    @property
    def is_ok(self) -> bool:
        """Whether the node serves its slots or, if it is a replica, follows its primary."""
        if not self.is_running:
            return False
        server = self.running().server
        if server.cluster is None or not server.cluster.state.is_ok:
            return False
        return (self.is_primary or server.replication.link.state == CONNECTED) and self.is_in_quorum()


class Cluster(Topology):
    """A cluster in this process: `with Cluster(shards=3, replicas=1) as cluster: ...`"""

    nodes: list[ClusterNode]  # type: ignore[assignment]

    def __init__(
        self,
        shards: int = 3,
        replicas: int = 1,
        *,
        seed: int | None = None,
        real_time: bool = True,
        **options: Any,
    ) -> None:
        """`real_time=False`: time passes only while a caller waits, and the same seed gives the same run.

        All other options are those of gossamer.Server, and apply to every node.
        """
        if shards < 1 or replicas < 0:
            raise ValueError("a cluster needs at least one shard, and replicas= must not be negative")
        super().__init__(seed, real_time, options, replicas)
        self.shards = shards
        for number in range(shards * (replicas + 1)):
            port = self.runtime.ports.reserve_port()
            node = ClusterNode(self.runtime, port, **{**DEFAULTS, "cluster_port": number + 1, **self.options})
            node.bus_port = number + 1
            node.node_id = self.runtime.random.randbytes(20).hex()
            self.nodes.append(node)
        for number, node in enumerate(self.nodes):
            shard = number % shards
            node.shard_id = node.shard_id or (
                self.runtime.random.randbytes(20).hex() if number < shards else self.nodes[shard].shard_id
            )

    def start(self) -> Self:
        for node in self.nodes:
            node.files = {node.options.text("cluster_config_file", NODES_FILE): self.nodes_file(node)}
        for number, node in enumerate(self.nodes):
            node.start()
            if node.options.data is not None:
                node.keep_only(self.slots_of(number % self.shards))
        self.wait_until_ok()
        return self

    def nodes_file(self, myself: ClusterNode) -> str:
        """The nodes.conf of a node in a healthy cluster."""
        lines = [self.line_of(number, node, node is myself) for number, node in enumerate(self.nodes)]
        return "".join(f"{line}\n" for line in [*lines, f"vars currentEpoch {self.shards} lastVoteEpoch 0"])

    def line_of(self, number: int, node: ClusterNode, is_myself: bool) -> str:
        shard = number % self.shards
        is_primary = number < self.shards
        flags = ("myself," if is_myself else "") + ("master" if is_primary else "slave")
        primary = "-" if is_primary else self.nodes[shard].node_id
        names = f",,shard-id={node.shard_id}" if node.options.compat.since_72 else ""
        line = f"{node.node_id} {LOCAL}:{node.port}@{node.bus_port}{names} {flags} {primary} 0 0 {shard + 1} connected"
        if not is_primary:
            return line
        slots = self.slots_of(shard)
        return f"{line} {slots[0]}-{slots[-1]}"

    def slots_of(self, shard: int) -> range:
        return range(SLOT_COUNT * shard // self.shards, SLOT_COUNT * (shard + 1) // self.shards)

    # -- nodes --------------------------------------------------------------------------------------------

    @property
    def primaries(self) -> list[ClusterNode]:
        return [node for node in self.nodes if node.is_primary]

    @property
    def replicas(self) -> list[ClusterNode]:
        return [node for node in self.nodes if node.is_running and not node.is_primary]

    def get_node_from_key(self, key: str | bytes) -> ClusterNode:
        """The primary that serves a key, according to the majority of nodes."""
        slot = key_slot(key if isinstance(key, bytes) else key.encode())
        votes: dict[bytes, int] = {}
        for node in self.nodes:
            cluster = node.running().server.cluster if node.is_running else None
            owner = cluster.state.owners[slot] if cluster is not None else None
            if owner is not None:
                votes[owner.node_id] = votes.get(owner.node_id, 0) + 1
        chosen = max(votes, key=lambda name: votes[name]).decode()
        return next(node for node in self.nodes if node.node_id == chosen)

    def wait_until_ok(self) -> None:
        """Step the clock until every running node serves its slots or follows its primary."""
        self.wait_for(
            lambda: all(node.is_ok for node in self.nodes if node.is_running), "a cluster that agrees"
        )

    def wait_for_failover(self) -> None:
        """Step the clock until every slot is served again, after a node was killed, paused or cut off."""
        self.wait_for(self.has_failed_over, "a failover")

    def has_failed_over(self) -> bool:
        """Whether all responsive nodes agree on every slot's owner, and that owner is running."""
        responsive = self.answering(self.nodes)
        responsive = [node for node in responsive if not self.is_cut_off(node)] or responsive
        names = {node.node_id.encode() for node in responsive if node.is_primary and node.is_in_quorum()}
        for node in responsive:
            cluster = node.running().server.cluster
            if cluster is None or not cluster.state.is_ok:
                return False
            served = sum(owner.slot_count for owner in cluster.state.order if owner.node_id in names)
            if served != SLOT_COUNT:
                return False
        return True

    # -- clients ------------------------------------------------------------------------------------------

    def _add_routes(self, routes: Routes) -> None:
        super()._add_routes(routes)
        routes.cluster = self.connect

    def client(self, **options: Any) -> redis.RedisCluster:
        """A redis.RedisCluster without a socket."""
        with importing_redis_py(extra="testing"):
            import redis.cluster

        from gossamer.testing.transport.connections import SyncInProcess, bound_class

        make: Any = redis.cluster.ClusterNode
        startup = [make(LOCAL, node.port) for node in self.nodes if node.is_running]
        base = options.pop("connection_class", redis.connection.Connection)
        return redis.cluster.RedisCluster(
            # Before 8.0, redis-py honors connection_class only if it is given a URL.
            url=f"redis://{LOCAL}:{(startup or self.nodes)[0].port}",
            startup_nodes=startup,
            connection_class=bound_class(SyncInProcess, base, self.connect),
            **without_address(options),
        )

    def async_client(self, **options: Any) -> redis.asyncio.RedisCluster:
        """A redis.asyncio.RedisCluster without a socket."""
        with importing_redis_py(extra="testing"):
            import redis.asyncio.cluster

        from gossamer.testing.transport.connections import AsyncInProcess, bound_class

        make: Any = redis.asyncio.cluster.ClusterNode
        connection_class = bound_class(AsyncInProcess, redis.asyncio.connection.Connection, self.connect)
        startup = [make(LOCAL, node.port) for node in self.nodes if node.is_running]
        client: Any = redis.asyncio.cluster.RedisCluster(startup_nodes=startup, **without_address(options))
        client.connection_kwargs["connection_class"] = connection_class
        for node in client.nodes_manager.startup_nodes.values():
            node.connection_class = connection_class
        return client  # type: ignore[no-any-return]

    @property
    def url(self) -> str:
        """The address of the first responsive node, for any client."""
        self.open_ports()
        return f"redis://{LOCAL}:{(self.answering(self.nodes) or self.nodes)[0].port}/0"

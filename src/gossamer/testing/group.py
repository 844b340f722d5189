"""`gossamer.Group`: servers with `group-members` in this process, which elect their primary in milliseconds."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Self

from gossamer.config.group import MEMBERS_MAX, MEMBERS_MIN
from gossamer.ops.common.libraries import importing_redis_py
from gossamer.replication.group.heartbeat import LEADING
from gossamer.replication.quorum.machine import Quorum
from gossamer.replication.quorum.messages import LEADER
from gossamer.server.group.node import GroupNode
from gossamer.testing.directives import Options
from gossamer.testing.mock_routes import Routes
from gossamer.testing.runtime.runtime import LOCAL
from gossamer.testing.sentinels import SERVICE, in_process_manager
from gossamer.testing.server import Node
from gossamer.testing.topology import Topology
from gossamer.testing.transport.sockets import ClientSocket

if TYPE_CHECKING:
    import redis
    import redis.asyncio
    import redis.asyncio.sentinel
    import redis.sentinel


def quorum_of(node: Node) -> Quorum:
    return node.running().server.replication.quorum.machine


def member_of(node: Node) -> GroupNode | None:
    """The elector and the forwarding of a node; None if a test has unset `group-members`."""
    member = node.running().server.replication.quorum.group
    return member if isinstance(member, GroupNode) else None


def leads(node: Node) -> bool:
    """Whether a node believes that it is the elected primary, and serves."""
    member = member_of(node)
    if member is None or member.elector.state != LEADING:
        return False
    return quorum_of(node).is_serving and not quorum_of(node).is_stalled


def follows(node: Node, primary: Node) -> bool:
    """Whether a node is a member with all the data of `primary`, and forwards clients to it."""
    member = member_of(node)
    uplink = None if member is None else member.forwarder.uplink()
    if uplink is None or uplink.address != quorum_of(primary).address:
        return False
    return (
        node.running().server.replication.link.port == primary.port
        and node.follows(primary.running().server.engine.backends.replication.offset())
        and node.is_in_quorum()
    )


class Group(Topology):
    """Servers that elect their primary, and forward clients to it: `with Group(members=3) as group: ...`"""

    def __init__(
        self, members: int = 3, *, seed: int | None = None, real_time: bool = True, **options: Any
    ) -> None:
        """`real_time=False`: time passes only while a caller waits, and the same seed gives the same run.

        All other options are those of gossamer.Server, and apply to every member. Only the first one loads `data`.
        """
        if not MEMBERS_MIN <= members <= MEMBERS_MAX:
            raise ValueError(f"members= must be from {MEMBERS_MIN} to {MEMBERS_MAX}")
        for name in ("replicas", "group_members"):
            if options.pop(name, None):
                raise ValueError(f"Group does not take {name}=: give the number of servers as members=")
        if options.get("group_sentinel_port"):
            raise ValueError(
                "Group does not take group_sentinel_port=: its members share a host; use manager()"
            )
        super().__init__(seed, real_time, {"durability": "quorum", **options}, members - 1)
        self._data = Options(data=self.options.pop("data", None)).data
        ports = [self.runtime.ports.reserve_port() for _ in range(members)]
        self.options["group_members"] = ",".join(f"{LOCAL}:{port}" for port in ports)
        self.nodes = [Node(self.runtime, port, **self.options) for port in ports]
        self.runtime.is_settled = self._is_ok

    def start(self) -> Self:
        founder = self.nodes[0]
        if self._data is not None and not founder.is_started():
            founder.options.data = self._data
            founder.start()
            founder.options.data = None  # after reset(), its disk is empty like any other
            founder.execute("REPLICAOF", "NO", "ONE")  # needed if the data is another group's snapshot
        for node in self.nodes:
            node.start()
        self.wait_until_ok()
        return self

    # -- nodes --------------------------------------------------------------------------------------------

    @property
    def primary(self) -> Node:
        """The member that was elected last, even if it has failed since. Raises RuntimeError if there is none."""
        elected = [node for node in self.nodes if node.is_started() and quorum_of(node).state == LEADER]
        if not elected:
            raise RuntimeError("the group has no primary: start() it, or wait_for_failover()")
        return max(elected, key=lambda node: int(quorum_of(node).vote.term))

    @property
    def replicas(self) -> list[Node]:
        return [node for node in self.nodes if node.is_running and not node.is_primary]

    def cut_link(self, source: Node, target: Node, one_way: bool = False) -> None:
        """Separate two members from each other until heal(). Both still reach the others.

        `one_way`: `source` still receives from `target`.
        """
        with self.runtime.lock:
            self.runtime.network.cut_link(source.running().poller, target.running().poller, one_way)

    def wait_until_ok(self) -> None:
        """Step the clock until one member leads, and all others that run have its data and forward to it."""
        self.wait_for(self._is_ok, "a group that agrees")

    def wait_for_failover(self) -> None:
        """Step the clock until there is a primary again, after a member was killed, paused or cut off."""
        self.wait_for(self._has_failed_over, "a failover")

    def _is_ok(self) -> bool:
        return self._serving() == [node for node in self.nodes if node.is_running] != []

    def _has_failed_over(self) -> bool:
        serving = self._serving()
        return serving != [] and serving == self._connected_to(self.primary)

    def _connected_to(self, primary: Node) -> list[Node]:
        """The responsive members that no fault separates from `primary`, in either direction."""
        is_cut, theirs = self.runtime.network.is_cut, primary.running().poller
        return [
            node
            for node in self.answering(self.nodes)
            if not is_cut(node.running().poller, theirs) and not is_cut(theirs, node.running().poller)
        ]

    def _serving(self) -> list[Node]:
        """The primary and the members that forward to it; empty unless they are a majority."""
        for primary in filter(leads, self.answering(self.nodes)):
            serving = [
                node for node in self._connected_to(primary) if node is primary or follows(node, primary)
            ]
            membership = quorum_of(primary).membership
            if membership is not None and len(serving) >= membership.majority():
                return serving
        return []

    # -- clients ------------------------------------------------------------------------------------------

    def _entry(self) -> Node:
        """The member for a new connection, as a load balancer with health checks would choose it."""
        with self.runtime.lock:
            running = [node for node in self.nodes if node.is_running]
            return (self._serving() or self.answering(running) or running or self.nodes)[0]

    def _connect_to_any(self, host: str, port: int) -> ClientSocket:
        return self._entry().connect()

    def _add_routes(self, routes: Routes) -> None:
        super()._add_routes(routes)
        routes.sentinels, routes.service = self.nodes, self.nodes[0].options.text("group_name", SERVICE)

    def client(self, **options: Any) -> redis.Redis:
        """A redis.Redis without a socket. Each new connection goes to a member that reaches the primary."""
        from gossamer.testing.transport.connections import new_client

        return new_client(self._connect_to_any, self.nodes[0].port, options)

    def async_client(self, **options: Any) -> redis.asyncio.Redis:
        """Like client(), for asyncio."""
        from gossamer.testing.transport.connections import new_async_client

        return new_async_client(self._connect_to_any, self.nodes[0].port, options)

    def manager(self, **options: Any) -> redis.sentinel.Sentinel:
        """A redis.sentinel.Sentinel that takes the members for Sentinels. Its connections need no socket."""
        with importing_redis_py(extra="testing"):
            import redis.sentinel as library

        from gossamer.testing.transport.connections import SyncInProcess

        manager: library.Sentinel = in_process_manager(
            library, SyncInProcess, Node.client, self.nodes, self.connect, options
        )
        return manager

    def async_manager(self, **options: Any) -> redis.asyncio.sentinel.Sentinel:
        """Like manager(), for asyncio."""
        with importing_redis_py(extra="testing"):
            import redis.asyncio.sentinel as library

        from gossamer.testing.transport.connections import AsyncInProcess

        manager: library.Sentinel = in_process_manager(
            library, AsyncInProcess, Node.async_client, self.nodes, self.connect, options
        )
        return manager

    @property
    def url(self) -> str:
        """The address of a member that reaches the primary, for any client."""
        self.open_ports()
        return self._entry().url

"""`gossamer.SentinelGroup`: a primary, its replicas and the Sentinels that watch them, in this process."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Self, cast

from gossamer.config.file import start as read_configuration
from gossamer.config.keywords import lines_of
from gossamer.ops.common.libraries import importing_redis_py
from gossamer.replication.primary_link import CONNECTED
from gossamer.resp.reply_reader import ErrorReply
from gossamer.sentinel.config import SentinelConfig
from gossamer.sentinel.instances import SentinelState
from gossamer.server.sentinel.server import SentinelServer
from gossamer.testing.mock_routes import Routes
from gossamer.testing.runtime.host import Directory, InProcessConfigBackend
from gossamer.testing.runtime.runtime import LOCAL, DataInstance, Instance, Runtime
from gossamer.testing.server import Node
from gossamer.testing.topology import Topology
from gossamer.testing.transport.sockets import ClientSocket

if TYPE_CHECKING:
    import redis
    import redis.asyncio
    import redis.asyncio.sentinel
    import redis.sentinel

    from gossamer.testing.transport.sockets import Connect

SERVICE = "mymaster"
FILE = "sentinel.conf"


class SentinelInstance(Instance):
    """One Sentinel of a Runtime, a set of in-process servers that share a clock and a network."""

    server: SentinelServer

    def __init__(self, runtime: Runtime, directory: Directory, file: str = FILE) -> None:
        super().__init__(runtime, directory)
        self.log.role = "X"
        lines = SentinelConfig(SentinelState())
        config = read_configuration(
            [file.encode()], InProcessConfigBackend(directory, b""), sentinel_lines=lines
        )
        self.server = SentinelServer(config, lines, self.log, runtime.clock, self.host)
        self.server.loop.budgets.lift()
        self.server.listen()
        self.log.server_started()
        self.server.start()


class SentinelNode(Node):
    """One Sentinel. Send it commands with execute("SENTINEL", ...)."""

    def open_instance(self, directory: Directory) -> None:
        with self.runtime.lock:
            instance = self.runtime.add_instance(SentinelInstance(self.runtime, directory))
            self.instance = cast(DataInstance, instance)  # both kinds have everything that Node uses


class SentinelGroup(Topology):
    """A primary, its replicas and Sentinels: `with SentinelGroup(sentinels=3, replicas=1) as group: ...`"""

    def __init__(
        self,
        sentinels: int = 3,
        replicas: int = 1,
        *,
        service: str = SERVICE,
        seed: int | None = None,
        real_time: bool = True,
        **options: Any,
    ) -> None:
        """`service`: the Sentinels' name for the primary. All other options are those of the servers."""
        if sentinels < 1 or replicas < 0:
            raise ValueError("a group needs at least one Sentinel, and replicas= must not be negative")
        super().__init__(seed, real_time, options, replicas)
        self.service = service
        self.servers = [
            Node(self.runtime, self.runtime.ports.reserve_port(), **self.options) for _ in range(replicas + 1)
        ]
        for replica in self.servers[1:]:
            replica.options.directives["replicaof"] = (LOCAL, self.servers[0].port)
        self.sentinels = [
            SentinelNode(self.runtime, self.runtime.ports.reserve_port()) for _ in range(sentinels)
        ]
        self.nodes = [*self.servers, *self.sentinels]

    def start(self) -> Self:
        quorum = len(self.sentinels) // 2 + 1
        for sentinel in self.sentinels:
            lines = (
                f"port {sentinel.port}",
                f"bind {LOCAL}",
                f"sentinel monitor {self.service} {LOCAL} {self.servers[0].port} {quorum}",
                f"sentinel down-after-milliseconds {self.service} 1000",
                f"sentinel failover-timeout {self.service} 10000",
                *self.login_lines(),
            )
            sentinel.files = {FILE: "\n".join(lines) + "\n"}
        for node in self.nodes:
            node.start()
        self.wait_until_ok()
        return self

    def login_lines(self) -> list[str]:
        """The sentinel.conf lines that make a Sentinel log in with the replicas' credentials."""
        login = {"auth-user": self.options.get("masteruser"), "auth-pass": self.options.get("masterauth")}
        return [
            lines_of({"sentinel": (name, self.service, value)}).decode()
            for name, value in login.items()
            if value
        ]

    @property
    def primary(self) -> Node:
        """The primary according to the majority of Sentinels."""
        running = [sentinel for sentinel in self.sentinels if sentinel.is_running]
        named = [self.named_by(sentinel) for sentinel in self.answering(running) or running]
        port = max(named, key=named.count)
        return next(server for server in self.servers if server.port == port)

    @property
    def replicas(self) -> list[Node]:
        return [server for server in self.servers if server.is_running and not server.is_primary]

    def named_by(self, sentinel: Node) -> int:
        """The port of the primary, according to one Sentinel."""
        address = sentinel.execute("SENTINEL", "GET-MASTER-ADDR-BY-NAME", self.service)
        assert not isinstance(address, ErrorReply)
        return int(address[1])

    def wait_until_ok(self) -> None:
        """Step the clock until all running servers know each other, and every replica follows the primary."""
        self.wait_for(self.is_ok, "a group that agrees")

    def is_ok(self) -> bool:
        return self.agree([node for node in self.nodes if node.is_running])

    def agree(self, nodes: list[Node]) -> bool:
        """Whether these nodes know each other, and have the same primary, which is one of them."""
        running = [node for node in nodes if node in self.sentinels]
        servers = [node for node in nodes if node in self.servers]
        ports = {self.named_by(sentinel) for sentinel in running}
        primary = next((server for server in servers if {server.port} == ports), None)
        if primary is None or not primary.is_primary or not all(server.is_in_quorum() for server in servers):
            return False
        for replica in servers:
            if replica is primary:
                continue
            if replica.is_primary:
                return False
            link = replica.running().server.replication.link
            if link.state != CONNECTED or link.port != primary.port:
                return False
        for sentinel in running:
            reply = sentinel.execute("SENTINEL", "MASTER", self.service)
            info_fields = dict(zip(reply[::2], reply[1::2], strict=True))
            if int(info_fields[b"num-other-sentinels"]) < len(running) - 1:
                return False
            if int(info_fields[b"num-slaves"]) < len(servers) - 1:
                return False
        return True

    def wait_for_failover(self) -> None:
        """Step the clock until there is a primary again, after a node was killed, paused or cut off."""
        self.wait_for(self.has_failed_over, "a failover")

    def has_failed_over(self) -> bool:
        """Whether the nodes agree on a primary. In a partition, only the side with most Sentinels counts."""
        answering = self.answering(self.nodes)
        cut_off = [node for node in answering if self.is_cut_off(node)]
        if 2 * sum(node in self.sentinels for node in cut_off) > len(self.sentinels):
            return self.agree(cut_off)
        return self.agree([node for node in answering if node not in cut_off])

    def _connect_to_any(self, host: str, port: int) -> ClientSocket:
        return self.primary.connect()

    def _add_routes(self, routes: Routes) -> None:
        super()._add_routes(routes)
        routes.sentinels, routes.service = self.sentinels, self.service

    def client(self, **options: Any) -> redis.Redis:
        """A redis.Redis that finds the primary through the Sentinels, like one from `master_for`."""
        client: redis.Redis = self.primary_client(self.manager, options)
        return client

    def async_client(self, **options: Any) -> redis.asyncio.Redis:
        """Like client(), for asyncio."""
        client: redis.asyncio.Redis = self.primary_client(self.async_manager, options)
        return client

    def primary_client(self, new_manager: Any, options: dict[str, Any]) -> Any:
        is_single = options.pop("single_connection_client", False)
        client = new_manager(**options).master_for(self.service)
        if is_single:
            client.auto_close_connection_pool = False
        return client.client() if is_single else client

    def manager(self, **options: Any) -> redis.sentinel.Sentinel:
        """A redis.sentinel.Sentinel that knows all Sentinels. Its connections need no socket."""
        with importing_redis_py(extra="testing"):
            import redis.sentinel

        from gossamer.testing.transport.connections import SyncInProcess

        manager: redis.sentinel.Sentinel = self.new_manager(
            redis.sentinel, SyncInProcess, Node.client, options
        )
        return manager

    def async_manager(self, **options: Any) -> redis.asyncio.sentinel.Sentinel:
        """Like manager(), for asyncio."""
        with importing_redis_py(extra="testing"):
            import redis.asyncio.sentinel as library

        from gossamer.testing.transport.connections import AsyncInProcess

        manager: library.Sentinel = self.new_manager(library, AsyncInProcess, Node.async_client, options)
        return manager

    def new_manager(self, library: Any, mixin: type, new_client: Any, options: dict[str, Any]) -> Any:
        return in_process_manager(library, mixin, new_client, self.sentinels, self.connect, options)


def in_process_manager(
    library: Any,
    mixin: type,
    new_client: Any,
    sentinels: Sequence[Node],
    connect: Connect,
    options: dict[str, Any],
) -> Any:
    """The library's `Sentinel`, which asks `sentinels`, and reaches the data servers through `connect`."""
    from gossamer.testing.transport.connections import bound_class

    base = options.pop("connection_class", library.SentinelManagedConnection)
    manager = library.Sentinel([], connection_class=bound_class(mixin, base, connect), **options)
    manager.sentinels = [new_client(sentinel, **manager.sentinel_kwargs) for sentinel in sentinels]
    return manager

"""A system (a single server, a primary with its replicas, or a cluster), with a connection to each reachable server.

Owns: opening all connections, and finding a server by the name that a user typed. `ops/common/discovery.py`
finds the servers. Must not know what the tools do with them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field

from gossamer.ops.common import runtime
from gossamer.ops.common.acl_saving import rewrite_config
from gossamer.ops.common.channel import TIMED_OUT
from gossamer.ops.common.client import (
    Connection,
    LoginRefused,
    Refused,
    Reply,
    Unreachable,
    Word,
)
from gossamer.ops.common.discovery import (
    OTHER_SERVER,
    Connect,
    DiscoveredNode,
    SeveralPrimaries,
    System,
    discover,
    is_other_process,
    is_unrelated,
    listed_node,
)
from gossamer.ops.common.errors import SERVER_REPLIES, ErrorCause, ToolError, cause_of, foremost_cause
from gossamer.ops.common.inquiries import databases_of, info_of
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.replication import ReplicationStatus, status_of
from gossamer.ops.common.reports import NO_INFO, Info, Report, settings_in
from gossamer.ops.common.session import Session, Stop, stop_on
from gossamer.ops.common.targets import Address, Target


class ConnectedServer:
    """The requests that tools send to any server with an open connection. They raise Refused and Unreachable."""

    connection: Connection
    database = 0  # the one that the connection has selected

    def call(self, *words: Word) -> Reply:
        return self.connection.call(*words)

    def select(self, database: int) -> None:
        if database != self.database:  # some proxies refuse even SELECT 0, and a user may lack the permission
            self.call("SELECT", database)
            self.database = database

    def open(self) -> Connection:
        return self.connection

    def info(self, section: str) -> Info:
        return info_of(self, section)

    def key_count(self) -> int:
        """The number of keys in all databases."""
        return sum(databases_of(self).values())

    def is_gossamer(self) -> bool:
        return "gossamer_version" in self.info("server")

    def settings(self, pattern: str = "*") -> Report:
        """The reply to CONFIG GET, by name."""
        return settings_in(self.call("CONFIG", "GET", pattern), self.connection.address)

    def save_settings(self, session: Session, loss: str) -> bool:
        """Send CONFIG REWRITE. If that is refused, warn that the server "will lose ..." and return False."""
        try:
            rewrite_config(self.open())
        except Refused as error:
            session.print_line(f"*** {self} will lose {loss}: {error.text}")
            return False
        return True


@dataclass
class InspectedServer(ConnectedServer):
    """A server that answers, with its connection."""

    node: DiscoveredNode
    connection: Connection

    @property
    def address(self) -> Address:
        return self.node.address

    @property
    def is_primary(self) -> bool:
        return self.node.role == "primary"

    def __str__(self) -> str:
        return str(self.address)


@dataclass
class OpenSystem:
    """A system with open connections."""

    system: System
    servers: list[InspectedServer] = field(default_factory=list)
    absent: list[tuple[DiscoveredNode, str]] = field(
        default_factory=list
    )  # with the reason for each, only for display
    causes: dict[Address, ErrorCause | None] = field(default_factory=dict)  # for each absent server

    def primaries(self) -> list[InspectedServer]:
        return [server for server in self.servers if server.is_primary]

    def find(self, address: Address) -> InspectedServer | None:
        found = address_named(address, [server.address for server in self.servers])
        return next((server for server in self.servers if server.address == found), None)

    def add_absent(self, node: DiscoveredNode, problem: ToolError) -> None:
        self.absent.append((node, str(problem)))
        self.causes[node.address] = problem.cause

    def is_unrelated(self, node: DiscoveredNode) -> bool:
        """Whether a node is absent because an unrelated server answers at its address."""
        return self.causes.get(node.address) is ErrorCause.OTHER_SERVER

    def is_refusing(self, address: Address) -> bool:
        """Whether a server is absent although it runs: it has answered with an error, such as a refused login."""
        return self.causes.get(address) in SERVER_REPLIES

    def why_absent(self, address: Address) -> str:
        reason = next((f": {text}" for node, text in self.absent if node.address == address), "")
        return f"{address} {'cannot be used' if self.is_refusing(address) else 'does not answer'}{reason}"

    def refuse_absent(self) -> None:
        """Raise Stop if a server does not answer: for jobs that need every server."""
        if self.absent:
            lines = [f"[ERR] {self.why_absent(node.address)}" for node, _ in self.absent]
            causes = (self.causes.get(node.address) for node, _ in self.absent)
            raise Stop("\n".join(lines), cause=foremost_cause(causes))


def address_named(wanted: Address, known: Sequence[Address]) -> Address | None:
    """The known address that a user means: by its own host, the name that it announces, or DNS."""
    near = [address for address in known if (address.port, address.path) == (wanted.port, wanted.path)]
    found = [each for each in near if wanted.host.lower() in (each.host.lower(), each.hostname.lower())]
    found = found or [each for each in near if resolved(each.host) & resolved(wanted.host)]
    return found[0] if len(set(found)) == 1 else None


def resolved(host: str) -> set[str]:
    try:
        return set(runtime.resolve(host))
    except OSError, UnicodeError:
        return set()


def find_system(target: Target, connect: Connect = Connection) -> System:
    """Like `discover`, but raises Stop if the user has to name one of several primaries."""
    with stop_on(SeveralPrimaries):
        return discover(target, connect)


@contextmanager
def open_system(
    target: Target, connect: Connect = Connection, only_primaries: bool = False
) -> Iterator[OpenSystem]:
    """Connect to all servers except Sentinels. Raises Unreachable if no seed answers, and Stop."""
    opened = OpenSystem(find_system(target, connect))
    connections: list[Connection] = []

    def ask(node: DiscoveredNode) -> tuple[InspectedServer, ReplicationStatus] | ToolError:
        """The server and its status, or why it is absent."""
        if node.has_timed_out:
            return ToolError(TIMED_OUT, ErrorCause.TIMED_OUT)
        try:
            server = InspectedServer(node, connect(node.address, target.access))
            connections.append(server.connection)
            status = status_of(server, "replication")  # even a server that hangs accepts connections
            is_unlisted = node.node_id and listed_node(server.connection, node.node_id) is None
            if is_unlisted or is_other_process(server.connection, node):
                return ToolError(OTHER_SERVER, ErrorCause.OTHER_SERVER)
        except (Unreachable, Refused) as error:
            reason = error.reason if isinstance(error, Unreachable | LoginRefused) else str(error)
            return ToolError(reason, cause_of(error))
        return server, status

    nodes = [node for node in opened.system.nodes() if node.role == "primary" or not only_primaries]
    primary = ReplicationStatus(NO_INFO)  # outside a cluster there is one primary, the first node
    try:
        for node, answer in zip(nodes, in_parallel(ask, nodes, target.access), strict=True):
            if isinstance(answer, ToolError):
                opened.add_absent(node, answer)
                continue
            server, status = answer
            primary = status if node is opened.system.shards[0].primary else primary
            if not node.node_id and is_unrelated(status, primary):
                opened.add_absent(node, ToolError(OTHER_SERVER, ErrorCause.OTHER_SERVER))
            else:
                opened.servers.append(server)
        yield opened
    finally:
        for connection in [*connections, *(server.connection for server in opened.servers)]:
            connection.close()

"""`group-members` in a server: connects the elector to the role, the other members and the clients.

This package is imported only when the directive is set. Answers are recorded as they arrive, and the elector acts on
them at the end of a loop iteration, never inside a command.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.config.config import Config, bounded
from gossamer.config.group import member_addresses, split_address
from gossamer.engine.client import Client
from gossamer.engine.engine import Engine
from gossamer.engine.observation.info_values import InfoFields
from gossamer.engine.server_flags import SERVER_FORWARDING
from gossamer.persistence.aof_batches import MEMBERSHIP_FIELD
from gossamer.replication.failover import NOTHING
from gossamer.replication.group.elector import Elector, ElectorBackend
from gossamer.replication.group.heartbeat import (
    COPIED_DATA,
    FOLLOWING,
    LEADING,
    NO_DATA,
    OWN_DATA,
    SEEKING,
    STANDING,
)
from gossamer.replication.group.hooks import GroupHooks
from gossamer.replication.primary_link import CONNECTED, HANDSHAKE
from gossamer.replication.quorum.control_link import own_address
from gossamer.replication.quorum.machine import TICK_MS, Quorum
from gossamer.replication.quorum.messages import LEADER, OFF, PENDING, Member
from gossamer.replication.quorum.node import GRACE_TICKS
from gossamer.replication.quorum.service import QuorumService
from gossamer.replication.replicas import NOT_RETAINED
from gossamer.replication.role import Role
from gossamer.replication.shutdown import HANDING_OVER_MS
from gossamer.server.group.downlink import Downlink
from gossamer.server.group.echoes import Echoes
from gossamer.server.group.forwarder import Forwarder
from gossamer.server.group.peers import HEARTBEAT_PREFIX, Peer
from gossamer.server.group.reports import add_member_fields, election_problem, login_problem
from gossamer.server.network.acceptor import Acceptor
from gossamer.server.network.connection import Connection, connection_of
from gossamer.server.replication import ServerEnvironment

PEER: Final = b"peer"  # the `quorum_member` of a connection that watches this member
PROBLEM_LOG_TICKS: Final = 20
MAY_NOT_FORWARD: Final = (
    b"NOPERM Only this server's masteruser, or a user without restrictions, may forward clients"
)


@final
class GroupNode(GroupHooks):
    """One member, from the moment when the directive is set until it is unset."""

    def __init__(self, quorum: QuorumService, environment: ServerEnvironment, acceptor: Acceptor) -> None:
        engine = quorum.engine
        self.engine: Engine = engine
        self.config: Config = engine.config
        self.quorum: QuorumService = quorum
        self.machine: Quorum = quorum.machine
        self.role: Role = quorum.role
        self.environment: ServerEnvironment = environment
        self.acceptor: Acceptor = acceptor
        process = engine.backends.hooks.random_bytes(8).hex().encode()
        self.elector: Elector = Elector(ServerElectorBackend(self), quorum.machine, process)
        self.forwarder: Forwarder = Forwarder(environment, quorum.link, self.elector)
        self.echoes: Echoes = Echoes()
        self.peers: dict[bytes, Peer] = {}
        self.is_closed: bool = False
        self.is_due: bool = False  # the elector has something new to act on
        self.announced_state: i64 = -1
        self.is_data_confirmed: bool = False
        self.unavailable_ticks: i64 = 0
        self.logged_problem: bytes = b""
        self.configure()
        engine.forwarding.is_on = True
        quorum.group = self
        acceptor.is_member_host = self.is_member_host
        environment.loop.after_replies = self.flush
        environment.add_timer(0, self.tick)
        self.service_changed()

    def configure(self) -> None:
        settings = self.config.settings
        self.elector.timeout_ticks = bounded(settings.group_election_timeout) // TICK_MS
        self.elector.patience = min(self.elector.patience, self.elector.timeout_ticks + GRACE_TICKS)
        self.elector.busy_ticks = bounded(settings.group_busy_timeout) // TICK_MS
        self.elector.set_members(member_addresses(settings.group_members))

    def close(self) -> None:
        """Stop electing and forwarding. The server keeps its role and its place in the quorum."""
        self.is_closed = True
        self.quorum.group = GroupHooks()
        self.acceptor.is_member_host = None
        self.environment.loop.after_replies = None
        self.quorum.replicas.retained_from = NOT_RETAINED
        self.config.is_role_elected = False
        self.quorum.link.listed_address = b""
        forwarding = self.engine.forwarding
        forwarding.is_on = False
        forwarding.ping_error = None
        self.engine.server_flags.set(SERVER_FORWARDING, False)
        self.forwarder.close()
        self.echoes.close()
        for peer in self.peers.values():
            peer.close()

    # -- each tick and each loop iteration ----------------------------------------------------------------

    def tick(self) -> int:
        if self.is_closed:
            return -1
        self.elector.tick()
        self.watch_peers()
        self.forwarder.tick(self.primary_address())
        self.echoes.reap()
        self.after_decisions()
        self.retain_backlog()
        self.update_readiness()
        if self.machine.ticks % PROBLEM_LOG_TICKS == PROBLEM_LOG_TICKS - 1:
            self.log_problem()
        return TICK_MS

    def flush(self) -> None:
        if self.is_due and not self.quorum.is_busy():
            self.elector.advance()
            self.after_decisions()
        self.forwarder.flush()

    def on_heard(self) -> None:
        self.is_due = True

    def watch_peers(self) -> None:
        elector = self.elector
        wanted = [
            each.address for each in elector.views.values() if each.heartbeat.process != elector.process
        ]
        for address in [each for each in self.peers if each not in wanted]:
            self.peers.pop(address).close()
        for address in wanted:
            if address not in self.peers:
                self.peers[address] = Peer(
                    self.environment, self.quorum.link, elector, address, self.on_heard
                )
            self.peers[address].tick()

    def after_decisions(self) -> None:
        elector = self.elector
        self.is_due = False
        self.announce_address()
        self.config.is_role_elected = self.quorum.has_group()
        if elector.state != self.announced_state:
            self.announced_state = elector.state
            for peer in self.peers.values():
                peer.send_news()
        leader = elector.leader()
        if leader is not None and self.is_forwarding() and not elector.is_stopping:
            self.forwarder.connect(leader.address)

    def announce_address(self) -> None:
        """Be known by the listed address in the log, in INFO and in ROLE, whatever IP address it stands for."""
        link = self.quorum.link
        address = self.elector.own_address
        if address and address != link.listed_address:
            link.listed_address = address
            self.machine.address = own_address(link, b"")
            if link.has_primary() and link.state in (HANDSHAKE, CONNECTED):
                link.abort_link("this server announces its address in group-members")

    def retain_backlog(self) -> None:
        """Keep the stream that an absent member will need. Every member does, since any may be the next primary."""
        replicas = self.quorum.replicas
        backlog = replicas.stream.backlog
        mine = self.machine.position()
        oldest: i64 = NOT_RETAINED
        for view in self.elector.views.values():
            theirs = view.heartbeat.position
            if backlog is not None and view.address in self.peers and theirs.group == mine.group:
                if backlog.holds(theirs.offset + 1):
                    oldest = min(oldest, theirs.offset - backlog.size_bytes)  # it may have synced less
        replicas.retained_from = oldest

    def update_readiness(self) -> None:
        """Fail PING once commands have waited for `quorum-timeout`."""
        state: i64 = self.elector.state
        is_ready: bool = state != STANDING and state != SEEKING
        if self.is_forwarding():
            is_ready = self.forwarder.uplink() is not None and self.elector.leader() is not None
        self.unavailable_ticks = (
            i64(0) if is_ready or not self.quorum.is_started else self.unavailable_ticks + 1
        )
        error: bytes | None = None
        if self.unavailable_ticks * TICK_MS >= self.config.settings.quorum_timeout * 1000:
            error = b"NOREPLICAS No quorum: " + (self.problem() or self.quorum.problem())
        self.engine.forwarding.ping_error = error

    def log_problem(self) -> None:
        problem = self.problem()
        if problem and problem != self.logged_problem:
            self.quorum.events.warning(f"Group: {problem.decode()}")
        self.logged_problem = problem

    # -- state --------------------------------------------------------------------------------------------

    def is_forwarding(self) -> bool:
        if self.machine.state == OFF:
            return not self.quorum.is_started
        return not self.machine.is_serving and self.machine.state != PENDING

    def primary_address(self) -> bytes:
        """The address of the member that leads, which may be this one; empty if none is known."""
        leader = self.elector.leader()
        if leader is not None:
            return leader.address
        return self.elector.own_address if self.elector.state == LEADING else b""

    def is_member_host(self, address: bytes) -> bool:
        """Whether a client's address is on the host of a member. Protected mode treats these like this host."""
        ip = split_address(address)[0].removeprefix(b"::ffff:")
        resolver = self.environment.loop.resolver
        return any([ip in resolver.known(split_address(each)[0]) for each in self.elector.views])

    def add_info_fields(self, info_fields: InfoFields) -> None:
        info_fields[b"group_name"] = self.config.settings.group_name
        info_fields[b"group_primary"] = self.primary_address()
        info_fields[b"group_clients_sent"] = self.forwarder.outgoing_clients()
        info_fields[b"group_clients_received"] = self.forwarder.incoming_clients()
        info_fields[b"group_clients_waiting"] = len(self.engine.forwarding.waiting)
        add_member_fields(info_fields, self.elector)

    # -- hooks --------------------------------------------------------------------------------------------

    def is_on(self) -> bool:
        return True

    def may_join(self, member: Member) -> bool:
        return self.elector.may_join(member)

    def on_followed(self) -> None:
        self.elector.on_followed()
        self.is_due = True

    def on_promoted(self) -> None:
        self.elector.on_promoted()
        self.is_due = True

    def confirm_data(self) -> None:
        self.is_data_confirmed = True

    def before_force(self) -> None:
        if self.quorum.has_group() and self.role.link.has_primary():
            if self.elector.leader() is not None:
                raise CommandError(b"ERR The group has a primary with a majority: nothing needs to be forced")
            self.elector.backend.promote()

    def service_changed(self) -> None:
        was_forwarding: bool = self.engine.server_flags.bits & SERVER_FORWARDING != 0
        is_forwarding: bool = self.is_forwarding()
        self.engine.server_flags.set(SERVER_FORWARDING, is_forwarding)
        self.is_due = True
        if is_forwarding and not was_forwarding:
            self.forwarder.stop_serving()
        elif not is_forwarding:
            self.engine.forwarding.ping_error = None
            self.engine.forwarding.run_here()

    def problem(self) -> bytes:
        if self.machine.state == OFF or self.elector.state == LEADING:
            return b""
        leader = self.elector.leader()
        if leader is None or not self.elector.own_address or self.elector.data() == OWN_DATA:
            problem = election_problem(self.elector, self.peers)
            if problem.find(b"WRONGPASS") >= 0:
                return login_problem(self.engine, self.quorum.link.login_request()) + problem
            return problem
        uplinks = self.forwarder.uplinks
        if uplinks and uplinks[-1].is_closed():
            return b"clients cannot be forwarded to %b: %b" % (leader.address, uplinks[-1].problem)
        return b""

    # -- requests of other members ------------------------------------------------------------------------

    def on_request(self, client: Client, action: bytes) -> None:
        """REPLCONF GROUP WATCH | HEARTBEAT | NEWS | ECHO | FORWARD"""
        connection = connection_of(client)
        if connection is None or client.is_forwarded or client.executing:
            raise CommandError(b"ERR REPLCONF GROUP needs a connection of its own")
        client.quorum_member = PEER
        client.no_evict = True
        if action == b"HEARTBEAT" or action == b"NEWS":
            self.send_heartbeat(client, action == b"NEWS")
        elif action == b"WATCH":
            client.reply.ok()
        elif action == b"ECHO" and self.environment.loop.host.has_real_sockets():
            self.environment.add_timer(0, lambda: self.take_over(connection, False))
        elif action == b"FORWARD":
            if not client.user.unrestricted and client.user.name != self.quorum.link.login_user():
                raise CommandError(MAY_NOT_FORWARD)
            self.environment.add_timer(0, lambda: self.take_over(connection, True))
        else:
            raise CommandError(b"ERR Usage: REPLCONF GROUP WATCH | HEARTBEAT | NEWS | ECHO | FORWARD")

    def send_heartbeat(self, client: Client, has_news: bool) -> None:
        if self.engine.scripts.running is not None:
            raise CommandError(self.engine.scripts.busy_error())
        client.reply.raw(HEARTBEAT_PREFIX + self.elector.heartbeat().encode() + b"\r\n")
        if has_news:
            for peer in self.peers.values():
                peer.refresh()

    def take_over(self, connection: Connection, forwards: bool) -> int:
        """Answer ECHO or FORWARD between commands, and take the socket from its client."""
        client = connection.client
        if self.is_closed or (forwards and not self.machine.is_serving):
            client.reply.error(b"NOREPLICAS this member does not serve")
            client.close_soon()
            return -1
        client.reply.ok()
        connection.flush()
        if connection.closed or client.transport.unsent_bytes() > 0:
            connection.close()
        elif forwards:
            self.forwarder.downlinks.append(Downlink(self.acceptor, connection))
        else:
            self.echoes.add(connection.detach())
        return -1

    # -- a planned stop -----------------------------------------------------------------------------------

    def hand_over(self) -> bool:
        """Give the primary role to another member, and wait for the replies to forwarded requests."""
        self.elector.is_stopping = True
        self.forwarder.take_clients_back()
        failover = self.role.failover
        if (
            self.elector.state == LEADING
            and not self.engine.is_replica
            and failover.state == NOTHING
            and self.quorum.replicas.attached()
        ):
            failover.begin(b"", 0, False, HANDING_OVER_MS)
        return True

    def has_handed_over(self) -> bool:
        if self.role.failover.state != NOTHING and self.elector.state != SEEKING:
            return False
        is_returning: bool = not self.machine.is_serving and self.forwarder.incoming_clients() > 0
        # The successor may need this member's vote.
        is_electing: bool = (
            self.elector.state == FOLLOWING and self.is_forwarding() and not self.primary_address()
        )
        return not (is_returning or is_electing or self.forwarder.outgoing_clients() > 0)

    def cancel_stop(self) -> None:
        self.elector.is_stopping = False


@final
class ServerElectorBackend(ElectorBackend):
    def __init__(self, node: GroupNode) -> None:
        self.node: GroupNode = node

    def primary(self) -> bytes:
        link = self.node.role.link
        return b"%b:%d" % (link.host.lower(), link.port) if link.has_primary() else b""

    def follow(self, address: bytes) -> None:
        role = self.node.role
        role.failover.clear()
        host, port = split_address(address)
        role.follow(host, port)

    def promote(self) -> None:
        role = self.node.role
        role.failover.clear()
        role.promote()

    def data(self) -> i64:
        node = self.node
        engine = node.engine
        if node.quorum.awaits_repair():
            return COPIED_DATA
        if engine.keyspace.size() == 0 and not engine.functions.functions:
            return NO_DATA
        is_snapshot_of_group: bool = MEMBERSHIP_FIELD in node.quorum.persistence.loaded_aux
        if self.primary() or node.machine.source is not None:
            return COPIED_DATA
        return COPIED_DATA if is_snapshot_of_group and not node.is_data_confirmed else OWN_DATA

    def random_below(self, limit: i64) -> i64:
        return self.node.engine.state.rng.below(limit)

    def has_leader_without_elector(self) -> bool:
        node = self.node
        upstream = node.machine.upstream
        if upstream is None or upstream.state != LEADER:
            return False
        view = node.elector.views.get(self.primary())
        is_asked: bool = view is not None and node.elector.is_reachable(view)
        return not is_asked and node.quorum.control.silence_ms() <= 2 * TICK_MS

    def notice(self, text: str) -> None:
        self.node.quorum.events.notice(text)

"""`group-members` in a server: connects the elector to the role, the other members and the clients.

This package is imported only when the directive is set. Answers are recorded as they arrive, and the elector acts on
them at the end of a loop iteration, never inside a command.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.commands.scan import CURSOR_TAG_MAX
from gossamer.config.config import Config, bounded
from gossamer.config.group import member_addresses, split_address
from gossamer.engine.client import Client
from gossamer.engine.engine import Engine
from gossamer.engine.observation.info_values import InfoFields
from gossamer.engine.server_flags import SERVER_FORWARDING
from gossamer.persistence.aof_batches import CLONE_FIELD, MEMBERSHIP_FIELD
from gossamer.replication.failover import IN_PROGRESS
from gossamer.replication.group.clones import cloned_position, has_better_clone
from gossamer.replication.group.confirmation import UNCONFIRMED, process_of
from gossamer.replication.group.elector import Elector, ElectorBackend
from gossamer.replication.group.heartbeat import (
    COPIED_DATA,
    LEADING,
    NO_DATA,
    OWN_DATA,
    SEEKING,
    STANDING,
    STARTING,
)
from gossamer.replication.group.hooks import GroupHooks
from gossamer.replication.group.identity import IDENTITY_OPTION, WRONG_GROUP
from gossamer.replication.group.retention import retained_offset
from gossamer.replication.group.sharing import Sharing
from gossamer.replication.group.succession import connectable
from gossamer.replication.primary_link import CONNECTED, HANDSHAKE
from gossamer.replication.quorum.control_link import own_address
from gossamer.replication.quorum.hooks import EVERYTHING
from gossamer.replication.quorum.machine import TICK_MS, Quorum
from gossamer.replication.quorum.messages import (
    LEADER,
    OFF,
    PENDING,
    LogPosition,
    Member,
    Membership,
    Vote,
)
from gossamer.replication.quorum.node import GRACE_TICKS
from gossamer.replication.quorum.problem import FOREIGN_LOG, NOT_FORWARDING, Problem
from gossamer.replication.quorum.service import QuorumService
from gossamer.replication.replica import Replica
from gossamer.replication.replicas import NOT_RETAINED
from gossamer.replication.role import Role
from gossamer.server.group.downlink import Downlink
from gossamer.server.group.echoes import Echoes
from gossamer.server.group.forwarder import Forwarder
from gossamer.server.group.handover import Handover
from gossamer.server.group.incoming_links import IncomingLinks
from gossamer.server.group.peer_watch import PeerWatch
from gossamer.server.group.peers import HEARTBEAT_PREFIX, Peer
from gossamer.server.group.readiness import NOT_READY, Readiness
from gossamer.server.group.reports import (
    TAKEOVER_MS,
    add_member_fields,
    add_preference_fields,
    foreign_log_problem,
    is_taking_over,
    login_problem,
    no_primary_problem,
)
from gossamer.server.group.state_links import Publication
from gossamer.server.network.acceptor import Acceptor
from gossamer.server.network.connection import Connection, connection_of
from gossamer.server.replication import ServerEnvironment

PEER: Final = b"peer"  # the `quorum_member` of a connection that watches this member
LEASE_RENEWAL_TICKS: Final = 2  # it divides KEEPALIVE_TICKS (state_links.py)
PROBLEM_LOG_TICKS: Final = 20
FOREIGN_LOG_TICKS: Final = 10  # for the first heartbeats and look-ups, which may confirm the log
CLIENT_ID_RANGES: Final = 999_999
CLIENT_IDS_PER_RANGE: Final = 1_000_000_000
MAY_NOT_FORWARD: Final = (
    b"NOPERM Only this server's masteruser, or a user without restrictions, may forward clients"
)


def ignore_heartbeat() -> None:
    pass


def mark_identifiers(engine: Engine, process: bytes) -> None:
    """Give this process its own scan cursors and client IDs. Both stay exact as JavaScript or Lua numbers."""
    if engine.state.cursor_tag == 0:
        number = int(process, 16)
        engine.state.cursor_tag = 1 + number % CURSOR_TAG_MAX
        engine.next_client_id += (1 + number % CLIENT_ID_RANGES) * CLIENT_IDS_PER_RANGE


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
        secret = engine.backends.hooks.random_bytes(16).hex().encode()
        process = process_of(secret)
        self.elector: Elector = Elector(ServerElectorBackend(self), quorum.machine, process)
        self.elector.is_log_confirmed = (
            quorum.machine.upstream is not None
        )  # CONFIG SET, on a working replica
        self.forwarder: Forwarder = Forwarder(environment, quorum.link, self.elector)
        self.echoes: Echoes = Echoes()
        joining_login = quorum.link.login_request()  # before the group's settings replace this server's own
        self.sharing: Sharing = Sharing(quorum, self.elector)
        self.watch: PeerWatch = PeerWatch(environment, self.sharing, joining_login, secret, self.on_heard)
        self.incoming: IncomingLinks = IncomingLinks(quorum, self.elector, self.watch)
        self.peers: dict[bytes, Peer] = self.watch.peers
        self.readiness: Readiness = Readiness(quorum, self.elector, self.sharing, self.peers)
        self.handover: Handover = Handover(quorum, self.elector, self.forwarder, self.peers)
        self.new_links: list[tuple[Connection, bytes]] = []  # with their REPLCONF GROUP action
        self.shared_vote: Vote | None = None  # the machine's, when the shared state was last attended to
        self.shared_membership: Membership | None = None
        self.has_resigned: bool = False
        self.is_closed: bool = False
        self.is_due: bool = False  # the elector has something new to act on
        self.announced_state: i64 = -1
        self.is_data_confirmed: bool = False
        self.unavailable_ticks: i64 = 0
        self.logged_problem: bytes = b""
        self.was_linked: bool = False  # with a member, for votes; a clone never is
        self.foreign_log_ticks: i64 = 0
        self.refusal: bytes = b""  # see `refusal_to_serve`
        self.former_primary: bytes = b""  # set by sentinel_events.py
        self.on_decisions: Callable[[], None] | None = None
        self.configure()
        mark_identifiers(engine, process)
        engine.forwarding.is_on = True
        engine.forwarding.readiness_error = self.readiness.ping_error
        quorum.group = self
        acceptor.is_member_host = self.is_member_host
        acceptor.forwarded = self.forwarder.incoming_clients
        environment.member_ip = self.watch.ip_for_link
        environment.loop.after_replies = self.flush
        environment.add_timer(0, self.tick)
        self.service_changed()
        quorum.control.close()  # the next connection names the group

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
        self.acceptor.forwarded = None
        self.environment.member_ip = None
        self.environment.loop.after_replies = None
        self.quorum.replicas.retained_from = NOT_RETAINED
        self.config.is_role_elected = False
        self.quorum.link.listed_address = b""
        forwarding = self.engine.forwarding
        forwarding.is_on = False
        forwarding.ping_error = None
        forwarding.readiness_error = None
        self.engine.server_flags.set(SERVER_FORWARDING, False)
        self.forwarder.close()
        self.echoes.close()
        self.watch.close()
        self.sharing.close()
        for connection, _ in self.new_links:
            connection.close()

    def leave(self) -> None:
        """Close because the directive was unset. The server keeps the group's users and settings as its own."""
        self.close()
        self.sharing.copy.file.remove()
        self.quorum.control.close()  # the next connection tells the primary not to wait for this server's copy

    def break_cycles(self) -> None:
        """Let a closed node be freed. Only the timer calls this, because close() may run inside one of the parts."""
        self.elector.backend = ElectorBackend()
        self.watch.when_heard = ignore_heartbeat
        self.watch.peers.clear()
        self.watch.publications = []
        self.sharing.leader = None
        self.new_links = []
        self.on_decisions = None

    # -- each tick and each loop iteration ----------------------------------------------------------------

    def tick(self) -> int:
        if self.is_closed:
            self.break_cycles()
            return -1
        self.elector.tick()
        self.watch.tick()
        self.incoming.tick()
        self.check_log()
        self.was_linked = self.has_been_linked()
        is_settled: bool = self.machine.commit_limit == EVERYTHING and self.sharing.is_current()
        if not self.quorum.is_busy() and (not is_settled or self.watch.ticks % LEASE_RENEWAL_TICKS == 0):
            self.share(True)
        self.handover.tick()
        self.readiness.tick()
        self.forwarder.tick(self.primary_address())
        self.echoes.reap()
        self.after_decisions()
        self.quorum.replicas.retained_from = retained_offset(
            self.elector, self.quorum.replicas.stream.backlog
        )
        self.update_readiness()
        if self.machine.ticks % PROBLEM_LOG_TICKS == PROBLEM_LOG_TICKS - 1:
            self.log_problem()
        return TICK_MS

    def flush(self) -> None:
        if not self.quorum.is_busy():
            if self.is_due:
                self.elector.advance()
                self.after_decisions()
            machine = self.machine
            if (
                machine.vote is not self.shared_vote
                or machine.membership is not self.shared_membership
                or self.sharing.is_due
            ):
                self.share(False)
            if self.new_links:
                self.take_over_links()
            self.handover.flush()
        self.forwarder.flush()

    def check_log(self) -> None:
        """C5: refuse data commands while the list shares no address with the log."""
        elector = self.elector
        self.foreign_log_ticks = self.foreign_log_ticks + 1 if elector.has_foreign_log() else i64(0)
        refusal = foreign_log_problem(elector) if self.foreign_log_ticks > FOREIGN_LOG_TICKS else b""
        if refusal and self.role.link.has_primary():
            elector.backend.promote()  # ends a `replicaof` from the original's configuration
        if refusal != self.refusal:
            self.refusal = refusal
            self.quorum.service_changed()
            self.log_problem()

    def has_been_linked(self) -> bool:
        machine = self.machine
        is_linked: bool = machine.upstream is not None or len(machine.peers) > 0
        return self.was_linked or is_linked or machine.state in (LEADER, PENDING)

    def on_heard(self) -> None:
        self.is_due = True

    def share(self, is_tick: bool) -> None:
        self.shared_vote = self.machine.vote
        self.shared_membership = self.machine.membership
        self.watch.exchange_state(is_tick)
        self.route_changes()

    def route_changes(self) -> None:
        """Decide where the commands run that change the shared state. Until the members share, each has its own."""
        is_shared: bool = self.sharing.has_state()
        leader = self.elector.leader()
        if leader is not None:
            is_shared = leader.heartbeat.identity is not None and (is_shared or leader.heartbeat.shares_state)
        self.engine.shared_changes.needs_primary = is_shared and self.is_forwarding()

    def after_decisions(self) -> None:
        elector = self.elector
        self.is_due = False
        self.announce_address()
        self.route_changes()
        if not self.quorum.has_group():
            self.sharing.founds_with_data = elector.data() == OWN_DATA
        self.config.is_role_elected = self.quorum.has_group()
        if self.on_decisions is not None:
            self.on_decisions()
        if elector.state != self.announced_state:
            self.announced_state = elector.state
            for peer in self.peers.values():
                peer.send_news()
        leader = elector.leader()
        if leader is not None and self.is_forwarding() and elector.own_address and not elector.is_stopping:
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
            error = NOT_READY + (self.problem().text or self.quorum.problem())
        self.engine.forwarding.ping_error = error

    def log_problem(self) -> None:
        problem = self.problem().text
        if problem and problem != self.logged_problem:
            self.quorum.events.warning(f"Group: {problem.decode()}")
        self.logged_problem = problem

    # -- state --------------------------------------------------------------------------------------------

    def is_forwarding(self) -> bool:
        if self.machine.state == OFF:
            return not self.quorum.is_started
        return not self.machine.is_serving and self.machine.state != PENDING and not self.refusal

    def primary_address(self) -> bytes:
        """The address of the member that leads, which may be this one; empty if none is known."""
        leader = self.elector.leader()
        if leader is not None:
            return leader.address
        return self.elector.own_address if self.elector.state == LEADING else b""

    def cloned_at(self) -> LogPosition:
        return cloned_position(self.quorum.persistence.loaded_aux.get(CLONE_FIELD, b""))

    def is_member_host(self, address: bytes) -> bool:
        """Whether a client's address is on the host of a member. Protected mode treats these like this host."""
        ip = split_address(address)[0].removeprefix(b"::ffff:")
        resolver = self.environment.loop.resolver
        if any([ip == each.confirmed_ip() for each in self.peers.values()]):
            return True
        return any([ip in resolver.known(split_address(each)[0]) for each in self.elector.views])

    def add_info_fields(self, info_fields: InfoFields) -> None:
        info_fields[b"group_name"] = self.config.settings.group_name
        info_fields[b"group_primary"] = self.primary_address()
        info_fields[b"group_clients_sent"] = self.forwarder.outgoing_clients()
        info_fields[b"group_clients_received"] = self.forwarder.incoming_clients()
        info_fields[b"group_clients_waiting"] = len(self.engine.forwarding.waiting)
        if is_taking_over(self.elector) and self.unavailable_ticks * TICK_MS < TAKEOVER_MS:
            info_fields[b"group_taking_over"] = 1
        add_member_fields(info_fields, self.elector, self.peers)
        add_preference_fields(info_fields, self.handover.preference)
        self.incoming.add_info_fields(info_fields)
        self.sharing.add_info_fields(info_fields)

    # -- hooks --------------------------------------------------------------------------------------------

    def is_on(self) -> bool:
        return True

    def may_join(self, member: Member) -> bool:
        return self.elector.may_join(member)

    def may_vote(self, client: Client, sender: Member) -> bool:
        return not self.elector.has_foreign_log() and self.incoming.may_vote(client, sender)

    def refusal_to_supply(self, replica: Replica) -> str:
        return (self.refusal if self.incoming.may_replicate(replica) else UNCONFIRMED).decode()

    def refusal_to_serve(self) -> bytes:
        return self.refusal

    def has_foreign_log(self) -> bool:
        return self.elector.has_foreign_log()

    def member_login(self, address: bytes) -> list[bytes]:
        return self.watch.login_at(address)

    def identity_request(self) -> list[bytes]:
        return [b"REPLCONF", IDENTITY_OPTION, self.watch.link_identity().encode() + b" " + self.watch.secret]

    def before_failover(self, target: bytes) -> None:
        self.handover.before_failover(target)

    def prepare_handover(self) -> bool:
        return self.sharing.prepare_handover(self.handover.has_time_for_scripts())

    def may_succeed(self, member_id: bytes) -> bool:
        return self.handover.may_succeed(member_id)

    def misses_member(self) -> bool:
        started = [each for each in self.elector.peers() if each.heartbeat.state != STARTING]
        return len(started) + 1 < len(self.elector.listed)

    def on_followed(self) -> None:
        self.elector.on_followed()
        self.handover.on_followed()
        self.is_due = True

    def on_promoted(self) -> None:
        self.elector.on_promoted()
        self.handover.preference.on_promoted()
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
            is_founder: bool = (
                self.machine.state == LEADER and self.sharing.leader is None
            )  # it stays the primary
            self.forwarder.stop_serving(
                is_founder or self.role.failover.state == IN_PROGRESS,
                self.sharing.can_move_sessions(),
                is_founder or self.sharing.has_shared_scripts(),
            )
        elif not is_forwarding:
            if self.machine.is_serving:
                self.forwarder.suspensions.start_serving(self.machine.vote.term)
            self.engine.forwarding.ping_error = None
            self.engine.forwarding.run_here()
        self.sharing.follow_role()
        self.route_changes()

    def problem(self) -> Problem:
        if self.machine.state == OFF or self.elector.state == LEADING:
            return Problem(b"")
        if self.refusal:
            return Problem(self.refusal, FOREIGN_LOG, self.elector.logged_addresses())
        leader = self.elector.leader()
        if leader is None or not self.elector.own_address or self.elector.data() == OWN_DATA:
            problem = no_primary_problem(self.elector, self.peers)
            if problem.text.find(b"WRONGPASS") >= 0 or (problem.text and not self.sharing.has_state()):
                problem.text = login_problem(self.engine, self.quorum.link.login_request()) + problem.text
            return problem
        uplinks = self.forwarder.uplinks
        if uplinks and uplinks[-1].is_closed():
            text = b"clients cannot be forwarded to %b: %b" % (leader.address, uplinks[-1].problem)
            return Problem(text, NOT_FORWARDING, [leader.address])
        return Problem(b"")

    # -- requests of other members ------------------------------------------------------------------------

    def on_identity(self, client: Client, text: bytes) -> None:
        self.incoming.on_identity(client, text)

    def on_request(self, client: Client, action: bytes) -> None:
        """REPLCONF GROUP WATCH | HEARTBEAT | NEWS | ECHO | FORWARD | STATE"""
        connection = connection_of(client)
        if connection is None or client.is_forwarded or client.executing:
            raise CommandError(b"ERR REPLCONF GROUP needs a connection of its own")
        if self.has_resigned and self.machine.state == LEADER:
            raise CommandError(b"ERR this primary has resigned")
        client.quorum_member = PEER
        client.mark_as_peer()
        client.no_evict = True
        if action == b"HEARTBEAT" or action == b"NEWS":
            self.send_heartbeat(client, action == b"NEWS")
            return
        if action == b"WATCH":
            client.reply.ok()
            return
        if action == b"FORWARD" or action == b"STATE":
            self.check_link(client, action)
        elif action != b"ECHO" or not self.environment.loop.host.has_real_sockets():
            raise CommandError(b"ERR Usage: REPLCONF GROUP WATCH | HEARTBEAT | NEWS | ECHO | FORWARD | STATE")
        self.new_links.append((connection, action))

    def check_link(self, client: Client, action: bytes) -> None:
        """Raise CommandError unless the client may speak for other clients, and read every password."""
        user = client.user
        if not (
            user.unrestricted or user is self.engine.acl.member or user.name == self.quorum.link.login_user()
        ):
            raise CommandError(MAY_NOT_FORWARD)
        if not client.has_named_group and not (action == b"FORWARD" and self.watch.has_older_member()):
            raise CommandError(WRONG_GROUP + b"this link does not name its group")

    def send_heartbeat(self, client: Client, has_news: bool) -> None:
        if self.engine.scripts.running is not None:
            raise CommandError(self.engine.scripts.busy_error())
        heartbeat = self.elector.heartbeat()
        heartbeat.identity = self.watch.identity()
        heartbeat.shares_state = self.sharing.has_state()
        heartbeat.can_write = self.handover.can_write()
        heartbeat.cloned_at = self.cloned_at()
        heartbeat.has_secret = self.watch.secret != b""
        heartbeat.listed = self.elector.listed
        heartbeat.connects = connectable(self.elector)
        heartbeat.sentinel_port = self.config.settings.group_sentinel_port
        heartbeat.former_primary = self.former_primary
        self.handover.preference.describe(heartbeat)
        client.reply.raw(HEARTBEAT_PREFIX + heartbeat.encode() + b"\r\n")
        if has_news:
            for peer in self.peers.values():
                peer.refresh()
        else:
            self.readiness.on_polled(client.address)

    def take_over_links(self) -> None:
        """Between commands. A link for clients waits while this member is elected, and about to serve."""
        is_early: bool = self.machine.state == LEADER and not (
            self.machine.is_serving or self.machine.is_stalled
        )
        links = self.new_links
        self.new_links = []
        for connection, action in links:
            if is_early and action == b"FORWARD" and not connection.closed:
                self.new_links.append((connection, action))
            elif not connection.closed:
                self.take_over(connection, action)

    def take_over(self, connection: Connection, action: bytes) -> None:
        """Answer ECHO, FORWARD or STATE, and take the socket from its client."""
        client = connection.client
        if action == b"FORWARD" and not self.machine.is_serving:
            client.reply.error(b"NOREPLICAS this member does not serve")
            client.close_soon()
            return
        client.reply.ok()
        connection.flush()
        if connection.closed or client.transport.unsent_bytes() > 0:
            connection.close()
        elif action == b"FORWARD":
            downlink = Downlink(
                self.acceptor, connection, self.incoming.may_speak_for, self.forwarder.suspensions
            )
            self.forwarder.downlinks.append(downlink)
        elif action == b"STATE":
            loop = self.environment.loop
            self.watch.publications.append(
                Publication(loop, connection, self.sharing, self.incoming.may_speak_for)
            )
        else:
            self.echoes.add(connection.detach())

    # -- before the event loop blocks ---------------------------------------------------------------------

    def resign(self) -> None:
        """Stop answering the other members, so that they do not take this one for a busy primary, and wait for it."""
        self.has_resigned = True
        self.echoes.close()

    def resume(self) -> None:
        self.has_resigned = False


@final
class ServerElectorBackend(ElectorBackend):
    def __init__(self, node: GroupNode) -> None:
        self.node: GroupNode = node

    def primary(self) -> bytes:
        link = self.node.role.link
        return link.address() if link.has_primary() else b""

    def follow(self, address: bytes) -> None:
        role = self.node.role
        if address != self.primary():  # a new connection to the successor must still ask it to take over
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
        cloned_at = node.cloned_at()
        if engine.keyspace.size() == 0 and not engine.functions.functions and not cloned_at.group:
            return NO_DATA
        is_snapshot_of_group: bool = MEMBERSHIP_FIELD in node.quorum.persistence.loaded_aux
        if self.primary() or node.machine.source is not None:
            return COPIED_DATA
        is_copy: bool = has_better_clone(node.elector, cloned_at) if cloned_at.group else is_snapshot_of_group
        return COPIED_DATA if is_copy and not node.is_data_confirmed else OWN_DATA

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

    def is_same_server(self, listed: bytes, logged: bytes) -> bool:
        """The log has `replica-announce-ip` if that is set, and a former quorum's log has IP addresses."""
        node = self.node
        if listed == node.elector.own_address and logged == node.machine.address:
            return True
        host, port = split_address(listed)
        logged_host, logged_port = split_address(logged)
        if port != logged_port or not logged_host or not node.elector.own_address:
            return False
        resolver = node.environment.loop.resolver
        resolver.refresh(logged_host)
        return any([each in resolver.known(host) for each in resolver.known(logged_host)])

    def notice(self, text: str) -> None:
        self.node.quorum.events.notice(text)

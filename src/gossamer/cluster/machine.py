"""One cluster node as a state machine, driven by events and ticks.

Owns the order of the steps in a tick, for a packet, and before the event loop blocks. interfaces.py lists the
incoming calls. The other modules make the decisions.

Invariant: a backend method never calls back into the state machine.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.event_log import LOG_WARNING, EventLog
from gossamer.cluster import (
    election,
    epochs,
    failure,
    gossip,
    left_keys,
    lost_leader,
    manual_failover,
    membership,
    ownership,
    quorum,
    replacement,
    replica_migration,
    roles,
    stepping_down,
    succession,
    voting,
)
from gossamer.cluster.core import Core
from gossamer.cluster.interfaces import ClusterBackend
from gossamer.cluster.migration import handover, unconfirmed
from gossamer.cluster.nodes import Link, Node, State
from gossamer.cluster.wire import (
    AUTH_ACK,
    AUTH_REQUEST,
    FAIL,
    HANDSHAKE,
    MEET,
    MEETING,
    MFSTART,
    MYSELF,
    NO_ADDRESS,
    NO_FAILOVER,
    NO_ID,
    PFAIL,
    PING,
    PONG,
    PUBLISH,
    PUBLISHSHARD,
    SUPPORTS_LIGHT,
    UPDATE,
    Message,
)

TICKS_A_SECOND: Final = 10
TICK_MS: Final = 1000 // TICKS_A_SECOND
PINGS_MIN: Final = 100  # a tick may send this many, or enough to reach all nodes in a tenth of node-timeout
SAMPLE: Final = 5
SEEDS: Final = 1 << 60
RETRY_MAX_MS: Final = 500  # the longest interval between two attempts to connect to a node that is down
CONNECTS_SHARE: Final = 10  # a tick reconnects to at most a tenth of the nodes, or ten if that is more


@final
class Cluster:
    """The state machine of one node."""

    def __init__(self, state: State, backend: ClusterBackend, event_log: EventLog) -> None:
        self.core: Core = Core(state, backend, event_log)
        self.state: State = state
        self.backend: ClusterBackend = backend
        self.ticks: i64 = 0
        self.connects_next: i64 = 0  # the index in `order` at which reconnecting resumes
        self.pings_left: i64 = 0  # in this tick; negative once a PING was postponed
        self.has_moved: bool = False  # its own address in nodes.conf is another host's

    # -- time ---------------------------------------------------------------------------------------------

    def start(self, now_ms: i64) -> None:
        """Called once, after nodes.conf was read."""
        self.core.now_ms = now_ms
        self.core.started_ms = now_ms
        self.core.state_check_due = True
        self.core.random.seed(self.backend.random_below(SEEDS))

    def tick(self, now_ms: i64) -> None:
        """Run the periodic steps, as a whole iteration."""
        self.run_periodic_steps(now_ms)
        self.settle(now_ms)

    def run_periodic_steps(self, now_ms: i64) -> None:
        core = self.core
        core.begin_event(now_ms)
        core.may_retry_save = True
        self.ticks += 1
        left_keys.forget_emptied(core, self.ticks)
        stepping_down.check_for_lost_data(core)
        stepping_down.repeat_on_bus(core)
        unconfirmed.advance(core)
        handover.advance(core, True)
        if self.ticks % TICKS_A_SECOND == 0:
            core.suspect_entries = b""
            self.ping_oldest()
        self.check_all_nodes()
        core.late_ms = core.late_ms + TICK_MS if self.pings_left < 0 else i64(0)
        myself = self.state.myself
        primary = myself.primary
        if myself.is_replica() and primary is not None and primary.has_address() and primary.port:
            if not core.backend.has_primary():
                core.backend.follow(primary.ip, primary.port)
        roles.leave_replica(core)
        lost_leader.notify_members(core)
        manual_failover.advance(core)
        if myself.is_replica():
            election.advance(core)
        if myself.is_replica() and self.ticks % TICKS_A_SECOND == 0:  # not if it has just won
            replica_migration.migrate_if_needed(core)
        if not self.state.is_ok or self.state.settings.former_voters is not None:
            core.state_check_due = True

    def settle(self, now_ms: i64) -> None:
        """Do the work that earlier calls deferred, once for all of them."""
        self.decide(now_ms)
        self.core.save_if_due()

    def has_deferred_work(self) -> bool:
        core = self.core
        return (
            core.state_check_due
            or core.failover_check_due
            or core.announcement_due
            or len(core.new_failures) > 0
        )

    def decide(self, now_ms: i64) -> None:
        """The part of settle() that comes before the save."""
        core = self.core
        if not self.has_deferred_work():
            return
        core.begin_event(now_ms)
        if core.new_failures:
            failure.broadcast_failures(core)
        if core.failover_check_due:
            manual_failover.advance(core)
            if self.state.myself.is_replica():
                election.advance(core)
            if core.failover_check_due and core.manual.can_start:  # it has just begun, and needs no delay
                election.advance(core)
            core.failover_check_due = False
        if core.state_check_due:
            failure.update_state(core)
        if core.announcement_due:
            core.announcement_due = False
            gossip.announce(core)

    def check_all_nodes(self) -> None:
        """Ping nodes, reconnect, flag PFAIL, and drop nodes whose handshake has timed out."""
        core = self.core
        handshake_ms: i64 = membership.handshake_ms(core)
        expired: list[Node] = []
        suspects: i64 = 0
        without_link: i64 = 0
        settings = self.state.settings
        self.pings_left = max(
            PINGS_MIN, i64(len(self.state.order)) * 1000 // max(settings.node_timeout_ms, 1)
        )
        if settings.link_limit_bytes > 0 or core.has_full_links:
            self.free_full_links()
        asks_all: bool = core.manual.end_ms != 0
        recent_ms: i64 = core.now_ms - settings.node_timeout_ms // 2
        for node in self.state.order:
            link = node.link
            if (
                link is not None
                and link.is_open
                and node.ping_sent_ms == 0
                and node.pong_received_ms >= recent_ms
                and node.flags & (PFAIL | MYSELF | NO_ADDRESS | HANDSHAKE) == 0
                and not asks_all
            ):
                continue  # the common case: a healthy node
            if node.flags & (MYSELF | NO_ADDRESS | HANDSHAKE) == 0:
                self.check_node(node)
                if node.link is None:
                    without_link += 1
                if node.flags & PFAIL:
                    suspects += 1
            elif node.flags & (MYSELF | NO_ADDRESS) == 0:
                if core.now_ms - node.created_ms > handshake_ms:
                    expired.append(node)
                elif node.link is None:
                    core.open_link(node)  # no retry delay: the handshake timeout is short
        core.suspects = suspects
        for node in expired:
            membership.drop(core, node)
            if node.is_meet_repeated:
                membership.meet(core, node.ip, node.port, node.bus_port)
        if core.new_suspects:
            gossip.notify_successors(core)
        if without_link:
            self.connect_to_members()

    def connect_to_members(self) -> None:
        """Reconnect to a few nodes per tick, round-robin, so that dead nodes do not starve the others."""
        core = self.core
        order = self.state.order
        count: i64 = len(order)
        left: i64 = max(count // CONNECTS_SHARE, TICKS_A_SECOND)
        retry_ms: i64 = min(self.state.settings.node_timeout_ms // 25, RETRY_MAX_MS)
        position: i64 = self.connects_next
        tries: i64 = count
        while tries > 0 and left > 0:
            tries -= 1
            position = position + 1 if position + 1 < count else 0
            node = order[position]
            if (
                node.link is None
                and node.flags & (MYSELF | NO_ADDRESS | HANDSHAKE) == 0
                and core.now_ms - node.connected_ms >= retry_ms
            ):
                left -= 1
                core.open_link(node)
        self.connects_next = position

    def ping_oldest(self) -> None:
        """Sample a few nodes, and ping the one whose last PONG is the oldest."""
        order = self.state.order
        chosen: Node | None = None
        tries: i64 = SAMPLE
        while tries > 0:
            tries -= 1
            node = order[self.core.random.below(i64(len(order)))]
            if node.link is None or node.ping_sent_ms != 0 or node.flags & (MYSELF | HANDSHAKE):
                continue
            if chosen is None or node.pong_received_ms < chosen.pong_received_ms:
                chosen = node
        if chosen is not None and chosen.link is not None:
            gossip.send_heartbeat(self.core, chosen.link, self.greeting(chosen))

    def check_node(self, node: Node) -> None:
        """Ping a node when due, reconnect if its link seems dead, and flag it PFAIL if it does not answer."""
        core = self.core
        now_ms: i64 = core.now_ms
        timeout_ms: i64 = self.state.settings.node_timeout_ms
        link = node.link
        if link is not None:
            if (
                node.ping_sent_ms
                and now_ms - link.created_ms > timeout_ms
                and now_ms - node.ping_sent_ms > timeout_ms // 2
                and now_ms - node.data_received_ms > timeout_ms // 2
            ):
                core.close_link(link)
            elif not link.is_open:
                if now_ms - link.created_ms > timeout_ms // 2:  # the kernel would try for minutes
                    if node.ping_sent_ms == 0:
                        node.ping_sent_ms = link.created_ms
                    core.close_link(link)
            elif node.ping_sent_ms == 0 and now_ms - node.pong_received_ms > timeout_ms // 2:
                self.ping_within_budget(link, self.greeting(node))
            elif node.ping_sent_ms and now_ms - link.pinged_ms > timeout_ms // 2:
                # The PING or its PONG was dropped, so ping again. Otherwise the node would stay PFAIL: the link is not
                # replaced while the node's own PINGs arrive, and only a PONG clears PFAIL.
                self.ping_within_budget(link, PING)
            elif core.manual.replica is node and core.manual.end_ms:
                gossip.send_heartbeat(core, link, PING)
        if core.late_ms and node.ping_sent_ms == now_ms:
            # Backdate the PING to when it was due. Otherwise a stall or the budget would extend the time for which
            # a partitioned primary accepts writes.
            due_ms: i64 = node.pong_received_ms + timeout_ms // 2
            node.ping_sent_ms = min(now_ms, max(due_ms, now_ms - core.late_ms))
        failure.watch(core, node)

    def ping_within_budget(self, link: Link, kind: i64) -> None:
        self.pings_left -= 1
        if self.pings_left >= 0:
            gossip.send_heartbeat(self.core, link, kind)

    def free_full_links(self) -> None:
        """Close links whose send buffer exceeds the limit."""
        core = self.core
        core.has_full_links = False
        limit: i64 = self.state.settings.link_limit_bytes
        for node in self.state.order:
            for link in (node.link, node.inbound):
                if link is not None and (link.is_full or 0 < limit < self.backend.unsent_bytes(link)):
                    core.links_over_limit += 1
                    text = b"Freeing cluster link(%b node %b) due to exceeding send buffer memory limit."
                    core.log(LOG_WARNING, text % (b"from" if link.is_inbound else b"to", node.node_id))
                    core.close_link(link)

    def greeting(self, node: Node) -> i64:
        """PING, or MEET for a member that has not connected to this node since their handshake, and may not know it.

        A member that connected once but has stopped gets no MEET: it may have run CLUSTER FORGET, which a MEET would
        undo.
        """
        if node.knows_me or node.is_from_gossip:
            return PING
        return MEET if self.core.now_ms - node.created_ms > membership.handshake_ms(self.core) * 2 else PING

    # -- links --------------------------------------------------------------------------------------------

    def on_connected(self, link: Link, now_ms: i64) -> None:
        """Send the first PING or MEET on an outbound link that has just connected."""
        if not self.core.begin_event(now_ms):
            return
        link.is_open = True
        node = link.node
        if node is None:
            return
        gossip.send_heartbeat(self.core, link, MEET if node.flags & MEETING else PING)

    def on_lost(self, link: Link, now_ms: i64) -> None:
        """Handle a link that was closed or failed to connect."""
        self.core.begin_event(now_ms)
        node = link.node
        if node is not None and node.link is link and node.ping_sent_ms == 0:
            node.ping_sent_ms = now_ms  # start its timeout
        self.core.forget_link(link)

    def on_activity(self, link: Link, now_ms: i64) -> None:
        """The peer sends or reads data on this link, so a PING or PONG that is queued behind data is no silence."""
        node = link.node
        if node is not None and node.data_received_ms:
            node.data_received_ms = now_ms

    # -- packets ------------------------------------------------------------------------------------------

    def on_message(self, link: Link, message: Message, now_ms: i64) -> None:
        """Handle a packet."""
        core = self.core
        if not core.begin_event(now_ms):
            return
        sender = self.sender_of(link, message)
        if sender is not None:
            sender.data_received_ms = now_ms
            if not message.is_light:
                self.read_head(message, sender)
        kind: i64 = message.kind
        if kind <= MEET:
            self.on_heartbeat(link, message, sender)
        elif sender is None:
            return  # other packets from unknown nodes are ignored
        elif kind == FAIL:
            failure.on_fail(core, sender, message.about)
        elif kind == PUBLISH or kind == PUBLISHSHARD:
            core.backend.publish(message.channel, message.payload, kind == PUBLISHSHARD)
        elif kind == AUTH_REQUEST:
            voting.on_request(core, message, sender)
        elif kind == AUTH_ACK:
            election.on_vote(core, message, sender)
        elif kind == UPDATE:
            ownership.on_update(core, message)
        elif kind == MFSTART and message.primary == NO_ID:
            manual_failover.on_primary_request(core, message, sender)
        elif kind == MFSTART:
            manual_failover.on_start(core, link, sender)

    def sender_of(self, link: Link, message: Message) -> Node | None:
        """The node that sent a message; None for an unknown node, one in handshake, or this node itself.

        The link alone does not identify the sender: another node may have taken over the address.
        """
        node = link.node
        if node is not None and not node.is_in_handshake():
            if message.is_light or node.node_id == message.sender:
                return node
            if not link.is_inbound:
                return None
        if message.is_light:
            return None
        sender = self.state.nodes.get(message.sender)
        if sender is None or sender.is_in_handshake() or sender is self.state.myself:
            return None
        if link.is_inbound:
            if node is not None:
                node.inbound = None
            if sender.inbound is not None:
                self.core.close_link(sender.inbound)
            sender.inbound = link
            sender.knows_me = True
            link.node = sender
        return sender

    def read_head(self, message: Message, sender: Node) -> None:
        """Apply the header of a packet from a known node."""
        core = self.core
        membership.record_sender(message, sender)
        if message.voters != sender.voters_mark:
            quorum.on_mark(core, sender, message.voters)
        epochs.observe(core, message.current_epoch)
        if message.config_epoch > sender.config_epoch:
            self.state.record_given_up(sender, message.slots)
            sender.config_epoch = message.config_epoch
            if sender.primary is None:  # a replica's line has its primary's epoch
                core.unsaved = True
        sender.offset = message.offset
        sender.offset_ms = core.now_ms
        if sender is self.state.myself.primary:
            election.record_lag(core, message.offset)
        sender.reports_ok = message.state == 0
        if message.primary == self.state.myself.node_id:
            sender.listed_slots = message.slots
        manual_failover.read_offset(core, message, sender)

    def on_heartbeat(self, link: Link, message: Message, sender: Node | None) -> None:
        """Handle a PING, PONG or MEET."""
        core = self.core
        kind: i64 = message.kind
        if kind != PONG:
            self.learn_my_address(link, kind)
            if kind == MEET and sender is None and message.sender != self.state.myself.node_id:
                membership.on_meet(core, link, message)
            gossip.send_heartbeat(core, link, PONG)
        node = link.node
        if not link.is_inbound and node is not None:
            if node.is_in_handshake():
                known = self.state.myself if message.sender == self.state.myself.node_id else sender
                if not membership.finish_handshake(core, link, message, known):
                    return
            elif node.node_id != message.sender:
                membership.lose_address(core, node)
                if core.group.exists() and not node.is_failed():
                    # Without an address it is never pinged or suspected, so its shard would not fail over.
                    failure.mark_failed(core, node)
                return
        if sender is not None and not roles.predates_promotion(core, message, sender):
            self.on_member(link, message, sender)
        if kind == PONG and not link.is_inbound and node is not None:
            node.pong_received_ms = core.now_ms
            node.ping_sent_ms = 0
            failure.on_answer(core, node)
            unconfirmed.on_answer(core, message, node)
        if sender is not None:
            handover.on_heartbeat(core, link, message, sender)

    def on_member(self, link: Link, message: Message, sender: Node) -> None:
        """Apply a known node's heartbeat: its address, role, slots, epoch and gossip."""
        core = self.core
        copied_flags: i64 = NO_FAILOVER | SUPPORTS_LIGHT
        sender.flags = sender.flags & ~copied_flags | message.flags & copied_flags
        if message.kind != PONG:
            membership.read_address(core, link, message, sender)
        gossip.read_group(message, sender)
        is_replaced: bool = replacement.read_heartbeat(core, message, sender)
        roles.read_role(core, message, sender)
        succession.read_heartbeat(core, message, sender)
        not_claimed = self.state.not_claimed.copy()
        ownership.read_claim(core, message, sender)
        if is_replaced:
            ownership.on_replaced(core)
        if self.state.not_claimed != not_claimed:
            core.unsaved = True
        # A demoted primary has its successor's epoch here, which is no collision (a_packet_from_before_a_demotion).
        if message.config_epoch == sender.config_epoch:
            epochs.resolve_collision(core, sender, message.slots)
        gossip.read_gossip(core, message, sender)
        gossip.read_extensions(core, message, sender)

    def learn_my_address(self, link: Link, kind: i64) -> None:
        """Learn this node's own address: the one at which another node has reached it."""
        state = self.state
        myself = state.myself
        is_due: bool = kind == MEET or not myself.ip or self.has_moved
        if is_due and not state.settings.announced_ip and link.own_ip:
            self.has_moved = False
            if link.own_ip != myself.ip:
                myself.ip = link.own_ip
                self.core.log(LOG_WARNING, b"IP address for this node updated to " + myself.ip)
                self.core.unsaved = True

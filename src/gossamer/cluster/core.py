"""The context shared by all parts of the cluster state machine: state, backend, time, and deferred work.

Owns opening and closing links, saving, and the header of every message. Makes no protocol decisions.

Invariant: a vote, an epoch or a claim is in nodes.conf before the message with it is sent. A change sets
`unsaved`, and from then on messages are held until the file is written, once, at the end of the iteration. If that
fails, the held votes are dropped and the other messages leave, so that a full disk is no outage. What gossip can
restore, such as failure flags, sets `is_outdated` instead and holds nothing. `save_now` is for a step that cannot
continue unless it is durable.

A claim is a primary's statement that it owns slots. A handover is the last step of an atomic slot migration
(migration/handover.py). With `durability quorum`, a shard is a Raft group with a leader and a log
(docs/design/quorum.md).
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.event_log import LOG_WARNING, EventLog
from gossamer.base.rng import Random64
from gossamer.cluster.interfaces import ClusterBackend, ShardGroup
from gossamer.cluster.nodes import Link, Node, State, without
from gossamer.cluster.wire import (
    HANDSHAKE,
    HAS_EXTENSIONS,
    HAS_HANDOVERS,
    HAS_LOST_LEADER,
    IN_QUORUM_GROUP,
    MEET,
    MEETING,
    NO_SLOTS,
    PAUSED,
    PING,
    SUPPORTS_HANDOVER,
    TYPE_COUNT,
    Message,
)

LATE_MS: Final = 200  # two ticks
STALL_MIN_MS: Final = 500  # node-timeout may be shorter than the time between two ticks
SAVE_STEP_NODES: Final = 32
SAVE_INTERVAL_MAX_MS: Final = 800


@final
class Election:
    """A replica's attempt to replace its primary."""

    def __init__(self) -> None:
        self.start_ms: i64 = 0  # when to request votes
        self.epoch: i64 = 0
        self.head_start_ms: i64 = 0  # the part of the delay that lets better replicas go first
        self.asked: bool = False
        self.doublings: i64 = 0  # of the time to wait for votes
        self.rivals: i64 = 0  # other shards without a primary, when the votes were requested
        self.voters: dict[bytes, None] = {}
        self.logged_reason: bytes = b""  # why the election is stalled, as last logged
        self.logged_ms: i64 = 0


@final
class FailoverStagger:
    """How simultaneous failovers are staggered. Only the simulator changes this, to compare with Valkey."""

    def __init__(self) -> None:
        self.notifies_successors: bool = True  # notify a suspected primary's replicas at once
        self.retries_vote_request: bool = True  # with too few votes, retry before the attempt expires
        self.shard_delay_ms: i64 = 25  # time for one election: a request, a vote on disk, an answer


@final
class ManualFailover:
    """The state of CLUSTER FAILOVER, on the replica and on the primary."""

    def __init__(self) -> None:
        self.end_ms: i64 = 0  # the deadline; 0: none is in progress
        self.can_start: bool = False
        self.replica: Node | None = None  # on the primary: the replica that has asked
        self.is_paused: bool = False  # on the primary: writes are paused for it
        self.offset: i64 = -1  # on the replica: the offset at which the primary paused


@final
class TakeoverRequest:
    """A primary's latest request that a replica take over (stepping_down.py)."""

    def __init__(self, replica_id: bytes = b"", is_forced: bool = False, sent_ms: i64 = 0) -> None:
        self.replica_id: bytes = replica_id
        self.is_forced: bool = is_forced
        self.sent_ms: i64 = sent_ms  # 0: there is none
        self.has_failed: bool = False  # the command was refused, and has yet to be repeated on the bus
        self.electable_ms: i64 = 0  # since when the voters for the next request have been connected
        self.prepares_election: bool = False
        self.has_announced_failure: bool = False


@final
class HeldVote:
    """A vote that waits for nodes.conf."""

    def __init__(self, candidate: Node, primary: Node, message: Message) -> None:
        self.candidate: Node = candidate
        self.primary: Node = primary
        self.message: Message = message
        self.former_voted_ms: i64 = primary.voted_ms
        self.former_voted_for: bytes = primary.voted_for


@final
class Core:
    """One node's view of the cluster, with its backend and log."""

    def __init__(self, state: State, backend: ClusterBackend, event_log: EventLog) -> None:
        self.state: State = state
        self.backend: ClusterBackend = backend
        self.event_log: EventLog = event_log
        self.group: ShardGroup = ShardGroup()
        self.is_restoring: bool = False  # a new quorum leader does not yet know all nodes named in its log
        self.has_lost_leader: bool = False  # as of the last tick (lost_leader.py)
        # The shard's node IDs, kept while this node has no quorum log (former_shard.py).
        self.shard_peers: set[bytes] = set()
        self.new_owners: set[bytes] = set()  # the nodes that took slots from the shard during that time
        self.unanswered: dict[bytes, tuple[Link, Message]] = {}  # handover requests that wait for a commit
        self.now_ms: i64 = 0
        self.started_ms: i64 = 0
        self.late_ms: i64 = 0  # how late the next tick is, after a short stall
        self.in_minority_ms: i64 = 0  # when a majority of primaries was last unreachable
        # Another node has reported that this one was replaced in a failover: do not serve until then (succession.py).
        self.refused_until_ms: i64 = 0
        self.replaced_epoch: i64 = 0  # of the failover that has replaced this primary (replacement.py)
        self.successor_id: bytes = b""
        self.reopened: set[int] = (
            set()
        )  # slots that are importing again, as their new owner seemed to lack keys
        self.election: Election = Election()
        self.far_behind_since_ms: i64 = 0  # of this replica; see election.record_lag()
        self.manual: ManualFailover = ManualFailover()
        self.pace: FailoverStagger = FailoverStagger()
        self.is_silent: bool = False  # sends no heartbeats, so that a replica with more data takes over
        self.takeover: TakeoverRequest = TakeoverRequest()
        self.has_mirrored_handovers: bool = False  # of its current primary, since the start
        self.suspects: i64 = 0  # nodes with PFAIL, as of the last tick
        self.new_suspects: list[Node] = []  # since the last tick
        self.suspect_entries: bytes = b""  # cached gossip entries of the PFAIL nodes; empty: to be rebuilt
        self.random: Random64 = Random64(1)  # picks nodes to ping and gossip about; start() seeds it
        self.packets: i64 = 0  # gossip packets sent so far
        self.left_slots: set[int] = set()  # slots that this replica's primary lost (left_keys.py)
        self.granted: tuple[i64, bytes] = (0, b"")  # the last epoch granted for a handover, and the node
        # Work left for settle().
        self.unsaved: bool = False
        self.is_outdated: bool = False  # nodes.conf lacks a change that no message has to wait for
        self.saved_ms: i64 = 0
        self.save_interval_min_ms: i64 = 0  # only the simulator changes this, to act like a large cluster
        self.held: list[tuple[Link, Message]] = []
        self.held_votes: list[HeldVote] = []
        self.new_failures: list[Node] = []  # the nodes for which FAIL has yet to be broadcast
        self.announcement_due: bool = False
        self.durable_epochs: tuple[i64, i64] = (-1, -1)  # on disk: last_vote_epoch, own config_epoch
        self.is_durable: bool = False  # the last write of nodes.conf was synced
        self.save_failed: bool = False
        self.may_retry_save: bool = False  # once in each tick
        self.state_check_due: bool = False
        self.failover_check_due: bool = False
        # Counters for CLUSTER INFO.
        self.sent: list[int] = [0] * TYPE_COUNT
        self.received: list[int] = [0] * TYPE_COUNT
        self.sent_bytes: list[int] = [0] * TYPE_COUNT
        self.received_bytes: list[int] = [0] * TYPE_COUNT
        self.links_over_limit: i64 = 0
        self.has_full_links: bool = False  # some link has `is_full`

    def begin_event(self, now_ms: i64) -> bool:
        """Advance the clock for a new event. Return False if all links were closed after a stall.

        A node that stalled for longer than node-timeout (a suspended host, a slow command) may have been
        failed over meanwhile. As after a start, it accepts no writes until it has received packets from a
        majority. Packets buffered on its links may predate the stall, so the links are closed.
        """
        stalled_ms: i64 = now_ms - self.now_ms
        self.now_ms = now_ms
        if stalled_ms <= max(self.state.settings.node_timeout_ms, STALL_MIN_MS):
            self.late_ms = max(self.late_ms, stalled_ms - LATE_MS)
            return True
        self.log(LOG_WARNING, b"This node stood still for %d milliseconds." % stalled_ms)
        self.started_ms = now_ms
        self.state_check_due = True
        for node in self.state.order:
            node.data_received_ms = 0
            if node.is_in_handshake():
                node.created_ms = now_ms
            if node.ping_sent_ms:
                node.ping_sent_ms = now_ms  # restart its timeout
            self.close_links_of(node)
        return False

    def forget_shard(self) -> None:
        """Forget the state of the former shard, after this node's primary has changed."""
        self.has_lost_leader = False
        self.has_mirrored_handovers = False
        self.shard_peers = set()
        self.new_owners = set()
        self.reopened = set()
        self.forget_replacement()

    def forget_replacement(self) -> None:
        self.replaced_epoch = 0
        self.successor_id = b""

    def holds_any(self, slots: list[int]) -> bool:
        return any(self.backend.holds_keys(slot) for slot in slots)

    def log(self, level: i64, text: bytes) -> None:
        if level >= self.state.settings.log_level:
            self.event_log.write(level, text.decode("utf-8", "replace"))

    # -- the file -----------------------------------------------------------------------------------------

    def save_now(self) -> bool:
        """Write the state, and return whether it is durable now."""
        return self.write(True)

    def make_durable(self) -> bool:
        """Call save_now(), unless the current state is already durable."""
        return (self.is_durable and not self.unsaved) or self.save_now()

    def save(self) -> bool:
        """Write the state. Votes and claims are synced at once, other changes later: gossip can restore those."""
        state = self.state
        promised = (state.last_vote_epoch, state.myself.config_epoch)
        return self.write(promised != self.durable_epochs)

    def write(self, durable: bool) -> bool:
        """Write the state, and return whether that succeeded."""
        state = self.state
        try:
            if durable:
                self.backend.save()
                self.durable_epochs = (state.last_vote_epoch, state.myself.config_epoch)
            else:
                self.backend.save_soon()
        except OSError as error:
            if not self.save_failed:
                reason = error.strerror or str(error)
                self.log(LOG_WARNING, b"Cannot save the cluster configuration: " + reason.encode())
            self.save_failed = True
            self.unsaved = True
            self.may_retry_save = False
            self.drop_votes()
            self.release()
            return False
        self.save_failed = False
        self.is_durable = durable
        self.unsaved = False
        self.is_outdated = False
        self.saved_ms = self.now_ms
        self.release()
        return True

    def save_if_due(self) -> None:
        """Write the changes of this iteration, and send the messages that waited for that."""
        if self.is_outdated and self.now_ms - self.saved_ms >= self.save_interval_ms():
            if self.unsaved or self.save_interval_ms() == 0:
                self.unsaved = True
            else:
                self.save_in_background()
        if self.unsaved and (self.may_retry_save or self.holds_messages()):
            self.save()

    def save_in_background(self) -> None:
        try:
            if self.backend.save_in_background():
                self.is_outdated = False
                self.is_durable = False
                self.saved_ms = self.now_ms
        except OSError:
            self.unsaved = True  # save() tries again, and reports the error

    def save_interval_ms(self) -> i64:
        """How long an outdated file may stay so. A write costs more in a larger cluster; a small one never waits."""
        count: i64 = len(self.state.order)
        return max(min(count - count % SAVE_STEP_NODES, SAVE_INTERVAL_MAX_MS), self.save_interval_min_ms)

    def holds_messages(self) -> bool:
        """Whether messages wait for the file. While it cannot be written, only a vote is worth another attempt."""
        return self.unsaved and (not self.save_failed or len(self.held_votes) > 0)

    def drop_votes(self) -> None:
        """Take back the votes that could not be saved."""
        if self.held_votes:
            votes = [vote.message for vote in self.held_votes]
            self.held = [pair for pair in self.held if pair[1] not in votes]
        while self.held_votes:
            vote = self.held_votes.pop()
            vote.primary.voted_ms = vote.former_voted_ms
            vote.primary.voted_for = vote.former_voted_for

    def release(self) -> None:
        """Send the held messages, in their order."""
        held, votes = self.held, self.held_votes
        self.held, self.held_votes = [], []
        for link, message in held:
            if link.is_open:
                self.transmit(link, message)
        for vote in votes:
            text = b"Failover auth granted to %b for epoch %d"
            self.log(LOG_WARNING, text % (vote.candidate.node_id, vote.message.current_epoch))

    def changed(self) -> None:
        """Mark the state as changed: it must be saved, and cluster_state recomputed."""
        self.unsaved = True
        self.state_check_due = True

    def observed(self) -> None:
        """Like changed(), for a change that gossip would restore after a crash."""
        self.is_outdated = True
        self.state_check_due = True

    # -- links --------------------------------------------------------------------------------------------

    def open_link(self, node: Node) -> None:
        """Start connecting to a node."""
        link = Link(node, False, self.now_ms)
        node.link = link
        node.connected_ms = self.now_ms
        if not self.backend.connect(link):
            node.link = None
            if node.ping_sent_ms == 0:
                node.ping_sent_ms = self.now_ms  # start its timeout

    def close_link(self, link: Link) -> None:
        """Close a link from this side."""
        self.forget_link(link)
        self.backend.close(link)

    def forget_link(self, link: Link) -> None:
        """Detach a closed link from its node."""
        node = link.node
        link.node = None
        link.is_open = False
        if node is not None:
            if node.link is link:
                node.link = None
            if node.inbound is link:
                node.inbound = None

    def close_links_of(self, node: Node) -> None:
        for link in (node.link, node.inbound):
            if link is not None:
                self.close_link(link)

    # -- messages -----------------------------------------------------------------------------------------

    def new_message(self, kind: i64) -> Message:
        """A message with its header filled in."""
        state = self.state
        myself = state.myself
        primary = state.my_primary()
        message = Message(kind, myself.node_id)
        message.ip = state.settings.announced_ip
        message.port = myself.port
        message.bus_port = myself.bus_port
        message.plain_port = myself.plain_port
        message.flags = myself.flags
        message.state = 0 if state.is_ok else 1
        message.current_epoch = state.current_epoch
        message.config_epoch = state.epoch_of(primary)
        message.offset = self.backend.offset()
        message.slots = state.without_unverified(myself.slots) if primary is myself else primary.slots
        if myself.primary is not None:
            message.primary = myself.primary.node_id
        message.voters = state.settings.voters_mark
        if myself.definitions:
            message.definitions = myself.definitions
        message.features = SUPPORTS_HANDOVER
        if self.group.exists():
            message.features |= IN_QUORUM_GROUP
            if self.has_lost_leader:
                message.features |= HAS_LOST_LEADER
        message.term = primary.term
        if state.handovers:
            message.features |= HAS_HANDOVERS
        message.message_flags = HAS_EXTENSIONS
        if myself.is_primary() and self.manual.is_paused:
            message.message_flags |= PAUSED
        return message

    def lacks_claim(self, node: Node | None) -> bool:
        """Whether `node` replicates this one but has not heard of all its slots, so would not take them over.

        Also a successor whose own claim has not won. Redis reuses the votes and the epoch of a recent election, and
        becomes a replica again only at a heartbeat of this node.
        """
        myself = self.state.myself
        if node is not None and node.node_id == self.successor_id and node.is_primary():
            return myself.slot_count > 0 and node.slot_count == 0
        if node is None or node.primary is not myself or node.offset_ms == 0:
            return False
        return without(self.state.without_unverified(myself.slots), node.listed_slots) != NO_SLOTS

    def send(self, link: Link, message: Message) -> None:
        """Send on a link, if it is open."""
        if not link.is_open or (self.is_silent and message.kind <= MEET and not self.lacks_claim(link.node)):
            return
        if message.kind == PING and not link.is_inbound:
            node = link.node
            if node is not None and node.ping_sent_ms == 0:  # keep the time of the oldest unanswered PING
                node.ping_sent_ms = self.now_ms
        if message.kind == PING or message.kind == MEET:
            link.pinged_ms = self.now_ms
        link.sent += 1
        if self.holds_messages():
            self.held.append((link, message))
        else:
            self.transmit(link, message)

    def transmit(self, link: Link, message: Message) -> None:
        self.sent[message.kind] += 1
        self.backend.send(link, message)

    def broadcast(self, message: Message) -> None:
        """Send to every connected node that has finished its handshake."""
        for node in self.state.order:
            link = node.link
            if link is not None and node.flags & (HANDSHAKE | MEETING) == 0:
                self.send(link, message)

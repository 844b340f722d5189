"""One node's view of the cluster: the data of the state machine, without protocol logic.

Owns the nodes, their links, the owner of each slot, and the settings. Times are monotonic milliseconds; 0
means never. nodes.conf and packets hold Unix time: `State.unix_ms()` converts to it.

Invariants, maintained only by the methods here: `owners[s] is node` exactly when bit s is set in
`node.slots`, and `node.slot_count` counts them; a replica is in its primary's `replicas`, once; `nodes` and
`order` hold the same nodes.

A claim is a primary's announcement that it owns slots. A handover is the last step of an atomic slot migration
(migration/handover.py). With `durability quorum`, a shard is a Raft group, its quorum group, with a replicated log
(docs/design/quorum.md).
"""

from __future__ import annotations

from typing import Final, final

from librt.strings import read_i64_le
from mypy_extensions import i64

from gossamer.base.compat import REDIS_72, Compat
from gossamer.base.crc16 import SLOT_COUNT
from gossamer.cluster.migration.record import Handover
from gossamer.cluster.reports import Reports
from gossamer.cluster.wire import (
    FAILED,
    HANDSHAKE,
    MIGRATE_TO,
    MYSELF,
    NO_ADDRESS,
    NO_SLOTS,
    NO_VOTERS,
    PFAIL,
    PRIMARY,
    REPLICA,
    slots_of,
)

BUS_PORT_DISTANCE: Final = 10000


@final
class ClusterSettings:
    """The cluster-* directives that the state machine uses; the server keeps them up to date."""

    def __init__(self) -> None:
        self.compat: Compat = REDIS_72
        self.node_timeout_ms: i64 = 15_000
        self.replica_validity_factor: i64 = 10
        self.repl_ping_period_ms: i64 = 10_000
        self.migration_barrier: i64 = 1
        self.allow_replica_migration: bool = True
        self.require_full_coverage: bool = True
        self.allow_reads_when_down: bool = False
        self.allow_pubsubshard_when_down: bool = True
        self.replica_no_failover: bool = False
        self.link_limit_bytes: i64 = 0
        self.forgotten_ms: i64 = 60_000
        self.manual_failover_ms: i64 = 5000
        self.kept_migrations: i64 = 1000
        # The source of a migration pauses writes when at most this much is unsent; -1: without waiting.
        self.migration_lag_bytes: i64 = 0
        self.migration_offer_ms: i64 = 10_000  # how long the target has to accept a handover
        self.announced_ip: bytes = b""
        self.voters: dict[bytes, None] = {}  # ids; set by quorum.name_voters
        self.voters_mark: bytes = NO_VOTERS
        self.former_voters: dict[bytes, None] | None = None  # the previous list, during a change
        self.voters_changed_ms: i64 = 0
        self.has_voters: bool = False  # cluster-voters is set, or was until recently
        self.log_level: i64 = 0  # log messages below this level need not be formatted


@final
class Link:
    """One connection on the bus. Each node opens one to every other node; the answers come back on it."""

    def __init__(self, node: Node | None, is_inbound: bool, created_ms: i64) -> None:
        self.node: Node | None = node  # None until the node behind an inbound link is known
        self.is_inbound: bool = is_inbound
        self.created_ms: i64 = created_ms
        self.is_open: bool = is_inbound  # the other side has accepted it
        self.sent: i64 = 0  # the number of messages sent
        self.pinged_ms: i64 = created_ms  # when the last PING or MEET was sent on it
        self.is_full: bool = False  # the send buffer limit was hit: the next tick closes it
        self.peer_ip: bytes = b""
        self.own_ip: bytes = b""  # this side's address, as the other side sees it
        self.handle: object | None = None  # for the server's or the simulator's own use


@final
class Node:
    """A member of the cluster, or a node in handshake."""

    def __init__(self, node_id: bytes, flags: i64, created_ms: i64) -> None:
        # Fields read on every tick and packet are adjacent, because a large cluster does not fit in the CPU caches.
        self.flags: i64 = flags
        self.link: Link | None = None  # the link that this node opened
        self.ping_sent_ms: i64 = 0  # time of the oldest unanswered PING
        self.pong_received_ms: i64 = 0  # when this node or, according to gossip, another got its PONG
        self.gossiped: i64 = 0  # the number of the last packet that gossiped about it
        self.slot_count: i64 = 0
        self.reports: Reports | None = None  # failure reports from other nodes
        self.node_id: bytes = node_id
        # addresses and names
        self.ip: bytes = b""
        self.port: i64 = 0
        self.bus_port: i64 = 0
        self.plain_port: i64 = 0
        self.hostname: bytes = b""
        self.human_name: bytes = b""
        self.shard_id: bytes = b""
        self.client_ipv4: bytes = b""
        self.client_ipv6: bytes = b""
        self.client_port: i64 = 0
        self.client_tls_port: i64 = 0
        self.zone: bytes = b""
        # slots and role
        self.config_epoch: i64 = 0
        self.slots: bytes = NO_SLOTS  # never changed in place, since packets carry the same object
        self.formatted_slots: bytes = b""  # the bitmap for which slots_text was built
        self.slots_text: bytes = b""
        self.ranged_slots: bytes = NO_SLOTS  # the bitmap for which `ranges` was built
        self.ranges: list[tuple[int, int]] = []
        self.listed_slots: bytes = NO_SLOTS  # for a replica of this node: the slots in its last packet
        self.primary: Node | None = None
        self.replicas: list[Node] = []
        # health and protocol state
        self.number: i64 = -1  # a small number, unique among the current nodes
        self.created_ms: i64 = created_ms
        self.connected_ms: i64 = 0  # when this node last tried to connect to it
        self.inbound: Link | None = None  # the link that the other node opened
        self.is_meet_repeated: bool = False  # CLUSTER MEET was repeated during this handshake
        self.knows_me: bool = False  # it has opened a link to this node, now or before
        self.is_from_gossip: bool = False  # another member has introduced it
        self.data_received_ms: i64 = 0
        self.failed_ms: i64 = 0  # when it was marked as failed
        self.is_unannounced_failure: bool = False  # this node has marked it, and no FAIL has told the others
        self.voted_ms: i64 = 0  # when this node last voted for one of its replicas
        self.voted_for: bytes = b""  # the replica that got that vote
        self.orphaned_ms: i64 = 0  # since when it has had no replica
        self.offset: i64 = 0  # replication offset
        self.offset_ms: i64 = 0
        self.voters_mark: bytes = b""  # the hash of its cluster-voters, from its last packet
        self.definitions: bytes = b""  # the digest of its search definitions, from its last packet
        self.supports_extensions: bool = False
        self.supports_handover: bool = False
        self.reports_ok: bool = False  # the cluster_state in its last packet
        self.is_in_group: bool = False  # whether it is in a quorum group, as of its last packet
        self.has_lost_leader: bool = False  # as of its last packet (lost_leader.py)
        self.groups: list[bytes] = []  # the group IDs in its last EXT_QUORUM_GROUP
        self.term: i64 = 0  # see succession.py; NO_TERM for Redis and Valkey nodes
        self.replaced_epoch: i64 = 0  # epoch of the failover that replaced it, until it has noticed
        self.sent_extensions: i64 = 0  # a bit for each extension type that it has sent

    def ip_for(self, over_ipv6: bool) -> bytes:
        """The address for clients that use IPv4 or IPv6: Valkey's nodes may announce one for each."""
        return (self.client_ipv6 if over_ipv6 else self.client_ipv4) or self.ip

    def is_primary(self) -> bool:
        return self.flags & PRIMARY != 0

    def is_replica(self) -> bool:
        return self.flags & REPLICA != 0

    def is_failed(self) -> bool:
        return self.flags & FAILED != 0

    def is_in_handshake(self) -> bool:
        return self.flags & HANDSHAKE != 0

    def has_address(self) -> bool:
        return self.flags & NO_ADDRESS == 0

    def owns(self, slot: i64) -> bool:
        return self.slots[slot >> 3] & (1 << (slot & 7)) != 0

    def votes(self) -> bool:
        """Whether it is a primary with slots, and so counts towards a majority."""
        return self.flags & PRIMARY != 0 and self.slot_count > 0

    def working_replicas(self) -> i64:
        count: i64 = 0
        for replica in self.replicas:
            if replica.flags & FAILED == 0:
                count += 1
        return count

    def slot_ranges(self) -> list[tuple[int, int]]:
        """Its slots as ranges (first, last). Do not change the list."""
        if self.ranged_slots is not self.slots:
            self.ranged_slots = self.slots
            self.ranges = ranges_in(self.slots)
        return self.ranges


def ranges_in(bitmap: bytes) -> list[tuple[int, int]]:
    """The slots whose bits are set, as ranges (first, last)."""
    ranges: list[tuple[int, int]] = []
    first: i64 = -1  # of the range that has not ended yet
    index: i64 = 0
    while index < i64(len(bitmap)):
        word: i64 = read_i64_le(bitmap, index)
        if word != (0 if first < 0 else -1):
            bit: i64 = 0
            while bit < 64:
                if word >> bit & 1:
                    if first < 0:
                        first = index * 8 + bit
                elif first >= 0:
                    ranges.append((int(first), int(index * 8 + bit - 1)))
                    first = -1
                bit += 1
        index += 8
    if first >= 0:
        ranges.append((int(first), int(index * 8 - 1)))
    return ranges


def bitmap_of(slots: list[int]) -> bytes:
    bitmap = bytearray(NO_SLOTS)
    for slot in slots:
        bitmap[slot >> 3] |= 1 << (slot & 7)
    return bytes(bitmap)


def without(bitmap: bytes, other: bytes) -> bytes:
    """The bits of a bitmap that are not set in another one."""
    rest = int.from_bytes(bitmap, "little") & ~int.from_bytes(other, "little")
    return rest.to_bytes(len(bitmap), "little")


def common(bitmap: bytes, other: bytes) -> bytes:
    return without(bitmap, without(bitmap, other))


def ranges_of(slots: list[int]) -> list[tuple[int, int]]:
    """Ascending slot numbers as ranges (first, last)."""
    ranges: list[tuple[int, int]] = []
    first = last = -2
    for slot in slots:
        if slot != last + 1:
            if last >= 0:
                ranges.append((first, last))
            first = slot
        last = slot
    if last >= 0:
        ranges.append((first, last))
    return ranges


@final
class UnconfirmedClaim:
    """This node's claim to imported slots, until their sources have confirmed it (migration/unconfirmed.py)."""

    def __init__(self, former_epoch: i64) -> None:
        self.former_epoch: i64 = former_epoch  # this node's config epoch before the claim
        self.slots: bytes = NO_SLOTS
        self.sources: set[bytes] = set()
        self.claimed_ms: i64 = 0
        # used after a restart
        self.is_verifying: bool = False
        self.hides_epoch: bool = False
        self.answered: set[bytes] = set()
        self.replicas: list[Node] = []  # this node's replicas according to nodes.conf


@final
class State:
    """The cluster as this node sees it."""

    def __init__(self, myself: Node) -> None:
        self.settings: ClusterSettings = ClusterSettings()
        self.unix_offset_ms: i64 = 0  # Unix time minus monotonic time
        self.myself: Node = myself
        self.nodes: dict[bytes, Node] = {}
        self.order: list[Node] = []  # the same nodes, in the order in which they were added
        self.numbered: list[Node | None] = []  # by Node.number
        self.owners: list[Node | None] = [None] * SLOT_COUNT
        # Slots that their owner no longer claims, and no other node claims.
        self.not_claimed: set[i64] = set()
        self.migrating: dict[i64, Node] = {}
        self.importing: dict[i64, Node] = {}
        self.forgotten: dict[bytes, i64] = {}  # ids that gossip must not re-add, and until when
        self.unconfirmed: UnconfirmedClaim | None = None
        self.handovers: dict[bytes, Handover] = {}  # by name; a replica copies its primary's
        self.imported: dict[bytes, set[int]] = {}  # see imported.py: node id -> slots it may still claim
        self.unsynced: set[bytes] = set()  # node ids; see unsynced.py
        # Used by logged_slots.py.
        self.unannounced: bytes = NO_SLOTS  # imported slots whose new owner the log has not committed yet
        self.reclaimable: set[int] = set()  # importing slots that are this shard's according to the log
        self.current_epoch: i64 = 0
        self.last_vote_epoch: i64 = 0
        self.is_ok: bool = False
        self.size: i64 = 0  # primaries with slots
        self.add(myself)

    def unix_ms(self, at_ms: i64) -> i64:
        """Convert a monotonic time to Unix time; 0 stays 0."""
        return at_ms + self.unix_offset_ms if at_ms else 0

    # -- members ------------------------------------------------------------------------------------------

    def add(self, node: Node) -> None:
        self.nodes[node.node_id] = node
        self.order.append(node)
        if len(self.numbered) < len(self.order):
            node.number = len(self.numbered)
            self.numbered.append(node)
        else:
            node.number = self.numbered.index(None)
            self.numbered[node.number] = node

    def remove(self, node: Node) -> None:
        """Remove a node and everything that refers to it. The caller closes its links."""
        for slot in slots_of(node.slots):
            self.set_owner(slot, None)
        for open_slots in (self.migrating, self.importing):
            for slot in [slot for slot, other in open_slots.items() if other is node]:
                del open_slots[slot]
        self.imported.pop(node.node_id, None)
        self.detach(node)
        for replica in node.replicas:
            replica.primary = None
        node.replicas = []
        del self.nodes[node.node_id]
        self.order.remove(node)
        self.numbered[node.number] = None
        for other in self.order:
            if other.reports is not None:
                other.reports.drop(node.number)

    def rename(self, node: Node, node_id: bytes) -> None:
        """Change a node's id, as at the end of a handshake."""
        del self.nodes[node.node_id]
        node.node_id = node_id
        self.nodes[node_id] = node

    def attach(self, replica: Node, primary: Node) -> None:
        """Make a node a replica of another one. Replicas are sorted by id, so that all nodes reply alike."""
        self.detach(replica)
        replica.primary = primary
        position: i64 = 0
        while position < i64(len(primary.replicas)) and primary.replicas[position].node_id < replica.node_id:
            position += 1
        primary.replicas.insert(position, replica)
        primary.flags |= MIGRATE_TO

    def detach(self, replica: Node) -> None:
        primary = replica.primary
        replica.primary = None
        if primary is not None and replica in primary.replicas:
            primary.replicas.remove(replica)
            if not primary.replicas:
                primary.flags &= ~MIGRATE_TO

    def my_primary(self) -> Node:
        """The primary of this node's shard: the node itself, if it is a primary or knows none."""
        primary = self.myself.primary
        return self.myself if primary is None else primary

    # -- slots --------------------------------------------------------------------------------------------

    def set_owner(self, slot: i64, node: Node | None) -> None:
        """Assign a slot to a node, or unassign it."""
        owner = self.owners[slot]
        if owner is node:
            return
        if owner is not None:
            owner.slots = with_bit(owner.slots, slot, False)
            owner.slot_count -= 1
        self.owners[slot] = node
        self.not_claimed.discard(slot)
        if node is not None:
            node.slots = with_bit(node.slots, slot, True)
            node.slot_count += 1

    def assign_slots(self, node: Node, slots: list[int], bitmap: bytes) -> None:
        """Give many slots, in ascending order, to a node. `bitmap` as in assign_ranges()."""
        self.assign_ranges(node, ranges_of(slots), bitmap)

    def assign_ranges(self, node: Node, ranges: list[tuple[int, int]], bitmap: bytes) -> None:
        """Give slot ranges to a node.

        `bitmap` is the slots that the node claims. If it equals the result, that object is stored instead of a copy.
        """
        losers: dict[Node | None, None] = {}
        taken = 0
        for first, last in ranges:
            count = last - first + 1
            losers.update(dict.fromkeys(self.owners[first : last + 1]))
            self.owners[first : last + 1] = [node] * count
            taken |= (1 << count) - 1 << first  # Python's own integers, which have no size limit
        for loser in losers:
            if loser is not None and loser is not node:
                left = int.from_bytes(loser.slots, "little") & ~taken
                loser.slots = left.to_bytes(len(loser.slots), "little")
                loser.slot_count = left.bit_count()
        merged = int.from_bytes(node.slots, "little") | taken
        slots = merged.to_bytes(len(node.slots), "little")
        node.slots = bitmap if slots == bitmap else slots
        node.slot_count = merged.bit_count()
        if self.not_claimed:
            self.not_claimed = {slot for slot in self.not_claimed if not taken >> int(slot) & 1}

    def record_given_up(self, node: Node, claimed: bytes) -> None:
        """Mark a node's slots that a newer claim lacks, before that claim raises the node's config epoch.

        Otherwise an UPDATE would list them under the new epoch, and their real owner would delete its keys (scenario
        a_bystander_receives_only_the_epoch). A replica's packets have its primary's claim, which counts for both nodes.
        """
        for slot in slots_of(without(node.slots, claimed)):
            self.not_claimed.add(slot)

    def is_unclaimed(self, slot: i64) -> bool:
        """Whether a slot has no owner, or one that has ceased to claim it."""
        return self.owners[slot] is None or slot in self.not_claimed

    def handover_of(self, slot: i64) -> Handover | None:
        for record in self.handovers.values():
            if record.covers(slot):
                return record
        return None

    def has_unconfirmed_claim(self, but: bytes) -> bool:
        """Whether this node owns slots of an unfinished incoming handover.

        A new epoch would renew the claim to them too, although their source may be taking them back. The handover named
        `but` is ignored.
        """
        slots = self.myself.slots
        for record in self.handovers.values():
            if record.name != but and not record.is_source and without(slots, record.bitmap) != slots:
                return True
        return False

    def is_stray(self, slot: i64) -> bool:
        """Whether this node neither owns a slot nor keeps its keys for a handover."""
        return not self.myself.owns(slot) and self.handover_of(slot) is None

    def keep_reclaimable(self, slot: int, claimant: Node) -> None:
        """Keep the keys of a slot that another shard claims, and mark the slot to be claimed back."""
        if self.handover_of(slot) is None:
            self.importing[slot] = claimant
            self.reclaimable.add(slot)

    def is_verifying_claim(self) -> bool:
        """Whether this node has restarted with an unconfirmed claim and is still verifying it."""
        return self.unconfirmed is not None and self.unconfirmed.is_verifying

    def without_unverified(self, bitmap: bytes) -> bytes:
        """These slots, minus those of a claim that is being verified or is not committed."""
        if self.unannounced is not NO_SLOTS:
            bitmap = without(bitmap, self.unannounced)
        claim = self.unconfirmed
        return without(bitmap, claim.slots) if claim is not None and claim.is_verifying else bitmap

    def epoch_of(self, node: Node) -> i64:
        """A node's effective config epoch: this node's former one during the first round of verifying a claim."""
        claim = self.unconfirmed
        if claim is not None and claim.hides_epoch and node is self.myself:
            return claim.former_epoch
        return node.config_epoch

    def follow_successor(self, old: Node, new: Node) -> None:
        """`new` has replaced the primary `old`: point migrating and importing slots at `new`."""
        for open_slots in (self.migrating, self.importing):
            for slot in [slot for slot, other in open_slots.items() if other is old]:
                open_slots[slot] = new

    def close_slots(self) -> None:
        """Forget which slots are migrating and importing."""
        self.migrating = {}
        self.importing = {}
        self.reclaimable = set()
        self.unannounced = NO_SLOTS


def with_bit(bitmap: bytes, slot: i64, on: bool) -> bytes:
    """The bitmap with one bit changed."""
    changed = bytearray(bitmap)
    mask = 1 << (slot & 7)
    if on:
        changed[slot >> 3] |= mask
    else:
        changed[slot >> 3] &= ~mask & 0xFF
    return bytes(changed)


def new_myself(node_id: bytes, created_ms: i64) -> Node:
    """A new node's own entry: a primary without slots."""
    return Node(node_id, PRIMARY | MYSELF, created_ms)


def is_suspect(node: Node) -> bool:
    """Whether a node is flagged PFAIL or FAIL."""
    return node.flags & (FAILED | PFAIL) != 0

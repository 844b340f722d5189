"""A cluster as all of its nodes see it, with a connection to each node that answers.

Owns: finding all nodes from one of them, what each node reports about itself and the others, and which node
owns which slot. Changes nothing. `discovery.py` shows the same system as only one node sees it; tools that
change a cluster need the view of every node.

Invariant: a node whose view has become that of another cluster counts as down (`Member.check_cluster`).
"""

from __future__ import annotations

import ipaddress
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from itertools import chain
from typing import Final

from gossamer.ops.cluster.host_loss import announced_place
from gossamer.ops.common import runtime
from gossamer.ops.common.advice import recommended
from gossamer.ops.common.client import (
    Connection,
    Refused,
    Reply,
    Unreachable,
    Word,
    pairs,
    text_of,
    unless_denied,
)
from gossamer.ops.common.commands import tool_command
from gossamer.ops.common.discovery import (
    OTHER_SERVER,
    DiscoveredNode,
    as_list,
    check_cluster_node,
    parse_nodes,
    unowned_slots,
)
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.common.inquiries import databases_of
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.reports import NO_INFO, Info
from gossamer.ops.common.session import Session, Stop, stop_on
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.ops.common.system_nodes import ConnectedServer
from gossamer.ops.common.targets import Address
from gossamer.ops.common.waiting import wait_for
from gossamer.ops.topology.identity import ids_in, match_nodes
from gossamer.ops.topology.tracking import CHECK_VALID_S
from gossamer.resp.reply_reader import ErrorReply

SETTLE_S: Final = 3.0
RECONNECT_S: Final = 1.0  # a node opens a missing bus link ten times a second
REPLY_TIMEOUT_S: Final = 30.0  # before it replies about slots, a node writes to its disk, which may be slow
COUNTED_AT_ONCE: Final = 1000  # slots
# To count one slot, a Gossamer node may visit 4,096 keys, and its clients wait for the whole pipeline.
COUNTED_AMONG_MANY: Final = 64
MANY_KEYS: Final = 50_000
ABSENT_FLAGS: Final = frozenset(("noaddr", "handshake", "fail"))
OTHER_CLUSTER: Final = "it is in another cluster than the one that this command began with"
# The subcommands of CLUSTER that another cluster would accept, because they name no node.
UNADDRESSED: Final = frozenset(("MEET", "RESET", "FAILOVER", "ADDSLOTS", "BUMPEPOCH"))


class OtherCluster(Unreachable):
    def __init__(self, address: Address, me: DiscoveredNode) -> None:
        super().__init__(address, OTHER_CLUSTER, cause=ErrorCause.OTHER_SERVER)
        self.me = me  # the node that answers, as it sees itself


class NoCluster(Stop):
    """The server is not a cluster node."""


def format_address(address: Address) -> str:
    """An address as HOST:PORT. Unlike redis-cli, it puts an IPv6 host in brackets, so that it can be read back."""
    return str(address)


def address_at(text: str) -> Address:
    """Parse HOST:PORT, as `format_address` formats it."""
    host, _, port = text.rpartition(":")
    return Address(host.strip("[]"), int(port))


def ip_of(address: Address, connection: Connection | None = None) -> str:
    """The IP address of a host: CLUSTER MEET accepts no names. Of several, the one that accepted the connection."""
    with suppress(ValueError):
        return str(ipaddress.ip_address(address.host))
    try:
        ips = runtime.resolve(address.host)
        if len(ips) > 1 and connection is not None and connection.tunnel is None:
            return str(connection.socket.getpeername()[0])
        return ips[0]
    except OSError as error:
        raise Unreachable(address, error.strerror or str(error)) from None


def slots_of(node: DiscoveredNode) -> list[int]:
    return list(chain.from_iterable(range(first, last + 1) for first, last in node.slots))


def ranges_of(slots: Iterable[int]) -> list[tuple[int, int]]:
    """The ranges of sorted slots, each as its first and last slot."""
    ranges: list[tuple[int, int]] = []
    ordered, start = sorted(set(slots)), 0
    while start < len(ordered):
        # Within a range, each slot exceeds its index by the same amount.
        end = bisect_right(
            range(len(ordered)), ordered[start] - start, start, key=lambda at: ordered[at] - at
        )
        ranges.append((ordered[start], ordered[end - 1]))
        start = end
    return ranges


def ranges_text(slots: Iterable[int], form: str = "{}") -> str:
    """Slots as text: `0-5,7`. Each range is written in the `form`."""
    return ",".join(form.format(a if a == b else f"{a}-{b}") for a, b in ranges_of(slots))


@dataclass
class Member(ConnectedServer):
    """A cluster node that answers, with its connection. `me` is its own line of CLUSTER NODES."""

    address: Address
    connection: Connection
    me: DiscoveredNode
    # all nodes as this one sees them, itself included
    known: list[DiscoveredNode] = field(default_factory=list)
    named_machine: str = ""  # the machine on which its pod runs, if the node announces it
    zone: str = ""
    cluster_ids: frozenset[str] = frozenset()  # the nodes of the job's cluster, if that is known yet
    has_joined: bool = False  # it has been seen in that cluster
    checked_s: float = 0.0

    def recommend(self, subcommand: str, *arguments: object) -> str:
        """A command for this node, within a sentence and with the options by which it was reached."""
        return recommended(self.connection.access, tool_command(subcommand, self, *arguments))

    @property
    def machine(self) -> str:
        return self.named_machine or self.address.host

    @property
    def node_id(self) -> str:
        return self.me.node_id

    @property
    def is_primary(self) -> bool:
        return self.me.role == "primary"

    @property
    def refuses_failover(self) -> bool:
        return "nofailover" in self.me.flags

    def __str__(self) -> str:
        return format_address(self.address)

    def call(self, *words: Word) -> Reply:
        if words[0] == "CLUSTER" and not UNADDRESSED.isdisjoint(words[1:2]):
            self.check_again()
        return super().call(*words)

    def cluster(self, *words: Word) -> Reply:
        return self.call("CLUSTER", *words)

    def cluster_each(self, requests: Iterable[Sequence[Word]], but: str = "") -> list[Reply]:
        """Send several CLUSTER commands together. Raises the first refusal that does not contain `but`."""
        commands: list[list[Word]] = [["CLUSTER", *words] for words in requests]
        if (
            len(commands) > 1
            and any(words[1] == "SETSLOT" for words in commands)
            and self.blocks_in_setslot()
        ):
            replies = [self.connection.call_each([words])[0] for words in commands]
        else:
            replies = self.connection.call_each(commands)
        for reply in replies:
            if isinstance(reply, ErrorReply) and not (but and but.encode() in reply.message):
                raise Refused(self.address, reply)
        return replies

    def blocks_in_setslot(self) -> bool:
        """Valkey blocks the connection until its replicas have a SETSLOT, so no other command may be on its way.

        Valkey 9.0 and 9.1 never answer a command of which one part is read before such a wait, and the rest during
        it. That can happen to any pipeline that is larger than one network packet.
        """
        has_replicas = any(node.primary == self.node_id for node in self.known)
        return has_replicas and "valkey_version" in self.info("server")

    def memory_info(self) -> Info:
        """Empty if the user may not ask."""
        with unless_denied():
            return self.info("memory")
        return NO_INFO

    def databases(self) -> dict[int, int]:
        """The number of keys in each database that has any."""
        return databases_of(self)

    @contextmanager
    def selected(self, database: int) -> Iterator[None]:
        """Work in a database. SELECT is not sent for number 0, so most clusters need no permission for it."""
        self.select(database)
        try:
            yield
        finally:
            with suppress(Unreachable):  # the next request reports it
                self.select(0)

    def keys_in_slot(self, slot: int, limit: int) -> list[bytes]:
        return self.keys_in_slots([(slot, limit)])[0]

    def keys_in_slots(self, limits: Sequence[tuple[int, int]]) -> list[list[bytes]]:
        """`keys_in_slot` for several slots, each with its limit, in one round trip."""
        found = []
        for keys in self.cluster_each(("GETKEYSINSLOT", *each) for each in limits):
            assert isinstance(keys, list)
            found.append(keys)
        return found

    def counts(self, slots: Sequence[int]) -> dict[int, int]:
        """How many keys the node has in each of the slots, in all databases, even if it does not own them."""
        total: Counter[int] = Counter()
        for found in self.counts_by_database(slots).values():
            total.update(found)
        return dict(total)

    def may_have_strays(self) -> bool:
        """Whether the node seems to have more keys than its own slots have. Writes can make it seem so."""
        before = sum(self.databases().values())
        if not before:
            return False
        slots, own = slots_of(self.me), 0
        for begin in range(0, len(slots), COUNTED_AT_ONCE):
            own += sum(self.counts(slots[begin : begin + COUNTED_AT_ONCE]).values())
            if own >= before:
                return False
        return own < min(before, sum(self.databases().values()))

    def counts_by_database(self, slots: Sequence[int]) -> dict[int, dict[int, int]]:
        """`counts` for each database that has keys in the slots."""
        databases: dict[int, dict[int, int]] = {}
        for database, keys in sorted({0: 0, **self.databases()}.items()):
            at_once = COUNTED_AMONG_MANY if keys > MANY_KEYS else COUNTED_AT_ONCE
            with self.selected(database):
                for begin in range(0, len(slots), at_once):
                    part = slots[begin : begin + at_once]
                    replies = self.cluster_each(("COUNTKEYSINSLOT", slot) for slot in part)
                    for slot, count in zip(part, replies, strict=True):
                        if isinstance(count, int) and count:
                            databases.setdefault(database, {})[slot] = count
        return databases

    def fenced_slots(self) -> int:
        """How many slots refuse writes until an atomic slot migration has decided their owner."""
        return (
            self.report().number("cluster_slots_fenced") or 0
        )  # only servers that can fence slots report it

    def report(self) -> Info:
        """Its CLUSTER INFO."""
        report = Info.parse(self.cluster("INFO"), self.address)
        report.source = "CLUSTER INFO"
        return report

    def figure(self, name: str) -> int:
        """A number in CLUSTER INFO. Raises Unreported."""
        return self.report().required_number(name)

    def message_count(self, name: str) -> int:
        """CLUSTER INFO lists a type of bus message only once there has been one. Raises Unreported."""
        report = self.report()
        report.required_number("cluster_stats_messages_sent")
        return report.number(name) or 0

    def read(self) -> None:
        """Ask the node again how it sees the cluster, and keep the answer."""
        self.known = self.ask_nodes()
        self.me = self.own_line(self.known)

    def own_line(self, nodes: Sequence[DiscoveredNode]) -> DiscoveredNode:
        me = next((node for node in nodes if "myself" in node.flags), None)
        if me is None:
            raise Unreachable(self.address, "its CLUSTER NODES has no line for itself")
        return me

    def ask_nodes(self) -> list[DiscoveredNode]:
        nodes = parse_nodes(text_of(self.cluster("NODES")), self.address)
        self.check_cluster(nodes)
        return nodes

    def check_again(self) -> None:
        """A node can change clusters without closing its connections. Raises OtherCluster."""
        if self.cluster_ids and runtime.monotonic() - self.checked_s > CHECK_VALID_S:
            self.ask_nodes()

    def check_cluster(self, nodes: Sequence[DiscoveredNode]) -> None:
        """Raise OtherCluster if this view of the node is that of another cluster. One without slots is none yet."""
        if any(node.slots for node in nodes):
            ids = ids_in(nodes)
            if ids != self.cluster_ids:
                if self.cluster_ids and not match_nodes(self.cluster_ids, nodes):
                    self.connection.close()
                    raise OtherCluster(self.address, self.own_line(nodes))
                self.cluster_ids = ids
            self.has_joined = True
        self.checked_s = runtime.monotonic()

    def is_reconnecting(self) -> bool:
        """Whether it lacks the bus link to a node that it does not suspect. Healthy nodes replace links at times."""
        return any(
            not node.is_connected and not node.is_failing() and not node.flags & ABSENT_FLAGS
            for node in self.known
        )

    def locate(self) -> None:
        """Ask the node for its machine and zone. Without an answer, each address counts as a machine."""
        self.named_machine = announced_place(self.connection).machine
        with suppress(Refused):
            self.zone = self.info("server").get("availability_zone") or ""

    def slots(self) -> set[int]:
        return set(slots_of(self.me))

    def bus(self) -> list[Word]:
        """The arguments with which CLUSTER MEET finds the node."""
        self.check_again()  # meeting it would merge two clusters
        words: list[Word] = [ip_of(self.address, self.connection), self.address.port]
        if self.me.bus_port not in (0, self.address.port + 10000):
            words.append(self.me.bus_port)
        return words

    def signature(self) -> tuple[tuple[str, tuple[tuple[int, int], ...]], ...]:
        """The owner of each slot as this node sees it, in a form that can be compared."""
        return tuple(sorted((node.node_id, tuple(sorted(node.slots))) for node in self.known if node.slots))


def serving(members: Iterable[Member]) -> list[Member]:
    """The primaries with slots."""
    return [member for member in members if member.is_primary and member.me.slots]


def replicas_of(node_id: str, members: Iterable[Member]) -> list[Member]:
    return [member for member in members if not member.is_primary and member.me.primary == node_id]


def has_replaced(new: DiscoveredNode, old: DiscoveredNode) -> bool:
    """Whether `old` has not yet heard of a failover."""
    return bool(old.slots) and new.slots == old.slots and new.config_epoch > old.config_epoch


def shard_ids(asked: Member, node_id: str) -> set[str]:
    """The nodes in the shard of this one. From Redis 7.2 on, a primary stays in its shard when it is replaced.

    Empty if the asked node does not tell.
    """
    with suppress(Refused):  # Redis 6, or a user without the right
        for shard in as_list(asked.cluster("SHARDS")):
            ids = {text_of(pairs(each).get("id")) for each in as_list(pairs(shard).get("nodes"))}
            if node_id in ids:
                return ids
    return set()


def join_member(session: Session, address: Address, cluster_ids: frozenset[str] = frozenset()) -> Member:
    """Connect to a node of the cluster with these IDs, or of none. Raises Unreachable, Refused, NoCluster and Stop."""
    try:
        connection = session.connect(address, session.options.access)
    except Unreachable as error:
        if error.cause is ErrorCause.OUT_OF_FILES:  # the node must not count as absent: it could be replaced
            raise Stop(f"[ERR] {error}") from None
        raise
    with cleanup_on_error(connection.close):
        connection.set_timeout(REPLY_TIMEOUT_S)
        member = Member(address, connection, DiscoveredNode(address), cluster_ids=cluster_ids)
        is_enabled = member.info("cluster").get("cluster_enabled")
        if is_enabled is None and isinstance(connection.call_each([["CLUSTER", "NODES"]])[0], bytes):
            is_enabled = "1"
        if is_enabled != "1":
            raise NoCluster(f"[ERR] Node {member} is not configured as a cluster node.")
        member.read()
    return member


def join_named(
    session: Session, seeds: Sequence[Address], message: str = "", cluster_ids: frozenset[str] = frozenset()
) -> Member:
    """Connect to the first of the user's addresses that answers. If none does, say why and stop with `message`."""
    for seed in seeds:
        try:
            return join_member(session, seed, cluster_ids)
        except Unreachable as error:
            problem = error
    session.print_error_for(problem)
    raise Stop(message)


class ClusterView:
    """The nodes of a cluster.

    `members` are the nodes that answer: the seed node first, then the others in the order of its CLUSTER NODES.
    `absent` are the nodes that do not answer.
    """

    def __init__(self, members: Sequence[Member]) -> None:
        self.members = list(members)
        self.absent: list[DiscoveredNode] = []
        self.departed_ids: set[str] = set()  # absent nodes that answer from another cluster, without slots

    def close(self) -> None:
        for member in self.members:
            member.connection.close()

    def find_others(self, session: Session) -> None:
        """Connect to all nodes that the first member knows. Does not wait for those it sees as failed."""
        first = self.members[0]

        def has_reconnected() -> bool:
            first.read()
            return not first.is_reconnecting()

        if first.is_reconnecting():
            wait_for(has_reconnected, RECONNECT_S)

        def join(node: DiscoveredNode) -> Member | Unreachable | None:
            if node.flags & ABSENT_FLAGS or not node.is_connected:
                return None
            try:
                member = join_member(session, node.address, first.cluster_ids)
            except (OtherCluster, NoCluster) as error:
                if isinstance(error, OtherCluster) and error.me.node_id == node.node_id:
                    return error
                return Unreachable(node.address, OTHER_SERVER, cause=ErrorCause.OTHER_SERVER)
            except Unreachable as error:
                return error
            if all(each.node_id != node.node_id for each in member.known):
                return member.connection.lost(OTHER_SERVER, ErrorCause.OTHER_SERVER)
            joined.append(member)
            return member

        joined: list[Member] = []
        others = [node for node in first.known if node.node_id != first.node_id]
        with cleanup_on_error(lambda: ClusterView(joined).close()):
            answers = in_parallel(join, others, session.options.access)
        for node, answer in zip(others, answers, strict=True):
            if isinstance(answer, Member):
                self.members.append(answer)
                continue
            self.absent.append(node)
            if isinstance(answer, OtherCluster) and not answer.me.slots:
                self.departed_ids.add(node.node_id)
            if answer is not None:
                session.print_error_for(answer)

    def refuse_absent(self) -> None:
        if self.absent:
            absent = ", ".join(str(node.address) for node in self.absent)
            raise Stop(f"[ERR] {absent} does not answer: restart or forget it first.")

    def lacks_primary(self, shard: str) -> Stop:
        return Stop(
            f"[ERR] No primary of {shard} answers. Restart it, or run {self.members[0].recommend('cluster fix')} "
            "if no replica takes over. Then run the same command again."
        )

    def reread(self) -> None:
        """Ask all members again, and drop those that someone has removed from the cluster."""
        doubted: list[tuple[Member, Unreachable | None]] = []
        for member in self.members:
            try:
                member.read()
            except Unreachable as error:
                if member.me.slots or not member.has_joined:
                    raise
                doubted.append((member, error))
                continue
            if member.has_joined and len(member.known) == 1 and not member.me.slots:
                doubted.append((member, None))
        others = [member for member in self.members if all(member is not each for each, _ in doubted)]
        for member, problem in doubted:
            if others and ClusterView(others).entry_of(member.node_id) is None:
                member.connection.close()
                self.members = [each for each in self.members if each is not member]
            elif problem is not None:
                raise problem

    def reread_changed(self, witness: Member) -> None:
        """Read those members again to which the witness ascribes another role than they last reported."""
        primaries = {node.node_id: node.primary for node in witness.known}
        for member in self.members:
            if primaries.get(member.node_id, member.me.primary) != member.me.primary:
                with suppress(Refused):  # a replica that loads a snapshot
                    member.read()

    # -- finding members ------------------------------------------------------------------------------------

    def primaries(self) -> list[Member]:
        return [member for member in self.members if member.is_primary]

    def replicas_of(self, node_id: str) -> list[Member]:
        return replicas_of(node_id, self.members)

    def find(self, name: str) -> Member | None:
        """A member by its id, the beginning of its id (if no other begins so), or HOST:PORT."""
        if not name:
            return None
        found = [member for member in self.members if member.node_id == name or str(member) == name]
        if not found and len(name) >= 4:
            found = [member for member in self.members if member.node_id.startswith(name.lower())]
        return found[0] if len(found) == 1 else None

    def current_primary(self, node_id: str, shard: Iterable[str] = ()) -> Member | None:
        """The primary of this node's shard, also if the node is dead or was replaced. None if no such primary answers.

        `shard` has its former nodes, from a journal. Only they lead to the successor of a forgotten node,
        and of a dead one before Redis 7.2.
        """
        top = self.top_of(node_id)
        if (member := self.find(top)) is not None:
            rivals = [each for each in serving(self.members) if has_replaced(each.me, member.me)]
            return rivals[0] if rivals else member if member.is_primary else None
        others = (shard_ids(self.members[0], top) - {top}) or set(shard)
        tops = {self.top_of(other) for other in others}
        # A node that was reset stays in its shard as an empty primary, while the replicas still follow the dead one.
        is_followed = bool(self.replicas_of(top))
        found = [m for m in self.primaries() if m.node_id in tops and (m.me.slots or not is_followed)]
        best = max(found, key=lambda each: (bool(each.me.slots), each.me.config_epoch), default=None)
        dead = self.entry_of(top)
        return None if best and dead and dead.slots and not has_replaced(best.me, dead) else best

    def entry_of(self, node_id: str) -> DiscoveredNode | None:
        """What a node says of itself, or else what the first member that knows it says."""
        entries = chain((each.me for each in self.members), *(each.known for each in self.members))
        return next((node for node in entries if node.node_id == node_id), None)

    def top_of(self, node_id: str) -> str:
        """The node itself, or its primary. During a failover, a replica may follow another replica."""
        seen = set()
        while node_id not in seen and (node := self.entry_of(node_id)) and node.primary:
            seen.add(node_id)
            node_id = node.primary
        return node_id

    def shard_of(self, primary_id: str) -> list[str]:
        """The IDs to record for `current_primary`."""
        return [primary_id, *(replica.node_id for replica in self.replicas_of(primary_id))]

    def owners(self) -> dict[int, list[Member]]:
        """For each slot that has an owner, all primaries that claim it. Slots share these lists."""
        owners: dict[int, list[Member]] = {}
        for member in self.primaries():
            claimed = dict.fromkeys(slots_of(member.me), [member])
            claimed.update({slot: [*owners[slot], member] for slot in owners.keys() & claimed.keys()})
            owners.update(claimed)
        return owners

    def uncovered(self) -> list[int]:
        return unowned_slots(member.me for member in self.primaries())

    def open_slots(self) -> list[int]:
        return sorted(
            {slot for member in self.members for slot in [*member.me.migrating, *member.me.importing]}
        )

    def slots_moving_to(self, node_id: str) -> list[int]:
        """The slots whose owners send clients to that node for the keys that they no longer have."""
        return [
            slot
            for member in self.primaries()
            for slot, target in member.me.migrating.items()
            if target == node_id
        ]

    def agrees(self) -> bool:
        """Whether all members name the same owner for each slot."""
        return len({member.signature() for member in self.members}) <= 1

    def serves(self) -> bool:
        """Whether every member serves requests."""
        return all(each.report()["cluster_state"] == "ok" for each in self.members)

    def settled(self) -> bool:
        """Ask all members again. Returns whether they now agree."""
        self.reread()
        return self.agrees()


@contextmanager
def open_view(session: Session, first: Member | None = None) -> Iterator[ClusterView]:
    """The cluster of `first`, or else the one that the options name. Reports nodes that do not answer."""
    with closing(ClusterView([])) as view:
        with stop_on(Refused):
            view.members.append(first or join_named(session, session.options.seeds))
            check_cluster_node(view.members[0].connection, view.members[0].known, session.connect)
            view.find_others(session)
        yield view


@contextmanager
def settled_view(session: Session, first: Member | None = None) -> Iterator[ClusterView]:
    """`open_view` for verbs that change the cluster: gives gossip of earlier changes a moment to arrive."""
    with open_view(session, first) as view:
        wait_for(view.settled, SETTLE_S)
        yield view

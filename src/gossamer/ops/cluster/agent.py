"""`gossamer cluster join`: makes the servers behind a DNS name one healthy cluster, and keeps it healthy.

Owns the rounds: ask DNS, ask all nodes, run the next step, repeat. `joining.py` decides what the next step
is. This process, the agent, needs no rights except those of a client of the servers.

Several agents may run, but only one makes changes at a time. An agent that wants to make a change first sets
its own client name on its connections to all nodes. Then it checks whether another agent has done the same.
Of two agents, the one with the smaller name continues, and the other one waits. The names vanish with the
connections, so a killed agent blocks no other.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain
from typing import Final, TypeVar

from gossamer.ops.cluster.bans import is_banned, renew_id
from gossamer.ops.cluster.best_copy import shard_copy
from gossamer.ops.cluster.create import is_empty, unreachable_pairs
from gossamer.ops.cluster.dns_lookup import Lookup, NoAnswer
from gossamer.ops.cluster.drained_shards import change_primary
from gossamer.ops.cluster.joining import absent_nodes, assumes_nat, families, next_step
from gossamer.ops.cluster.members import forget_everywhere
from gossamer.ops.cluster.placement import are_numbered, staying
from gossamer.ops.cluster.plan import Journal, MigrationOptions, Move
from gossamer.ops.cluster.replaced_targets import reason_to_stay_open
from gossamer.ops.cluster.resetting import reset_softly
from gossamer.ops.cluster.search_warnings import warn_before_assigning
from gossamer.ops.cluster.steps import (
    Assign,
    Attach,
    DesiredLayout,
    Forget,
    Meet,
    Migrate,
    Promote,
    PromoteReplica,
    Release,
    RemoveMember,
    State,
    Step,
    Wait,
)
from gossamer.ops.cluster.takeover import hand_over, refuse_rejecting
from gossamer.ops.cluster.tied_epochs import raise_epoch, tied_primaries
from gossamer.ops.cluster.view import ClusterView, Member, NoCluster, OtherCluster, join_member, serving
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, Unreachable, text_of
from gossamer.ops.common.discovery import DiscoveredNode
from gossamer.ops.common.errors import NeedsOperator
from gossamer.ops.common.parallel import GrowingPool
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.server_work import WorkWatch
from gossamer.ops.common.session import Session, Stop
from gossamer.ops.common.stalls import GaveUp, RetryLimit, StatusLog, needs_operator
from gossamer.ops.common.targets import Address
from gossamer.ops.common.waiting import attempts, wait_for
from gossamer.ops.topology.promotion import MANUAL_FAILOVER_S, promote_in_cluster

ANSWER_S: Final = 2.0  # a node that needs longer counts as absent for now
STEP_S: Final = 30.0
ROUND_S: Final = 0.3  # between rounds while there is something to do
NEW_ANSWER_S: Final = 0.3
REASONS_SHOWN: Final = 3
NAME: Final = "gossamer-join"
T = TypeVar("T")
SETTLED_S: Final = 10.0  # before a failover for placement: longer than a pod stays after it has stepped down
STABLE_S: Final = 90.0  # before an exchange of replicas, and before another attempt at a repair
STALE_ADDRESS_S: Final = 1.0
WARN_AFTER_S: Final = 30.0  # nodes that are not connected after this time cannot reach each other


@dataclass(frozen=True)
class JoinOptions:
    """The options of the agent."""

    lookup: Lookup
    wanted: DesiredLayout
    once: bool = False
    interval_s: float = 2.0
    migration: MigrationOptions = MigrationOptions()


class Agent:
    """Runs the rounds, and holds the state that is kept between them."""

    def __init__(self, session: Session, joining: JoinOptions) -> None:
        self.session = session
        self.joining = joining
        words = map(str, (joining.lookup.address, joining.wanted.shards, joining.wanted.replicas))
        self.journal = Journal("join", list(words), session.options.journal)
        self.retry_s = self.backoff_s = 0.0  # after a failed move, since each attempt may save the targets
        self.has_damage = False  # a move has reported that keys may be wrong
        self.token = runtime.token_hex(8)
        self.pool = GrowingPool([session.options.access])
        self.asked: dict[Address, Future[Member | None]] = {}
        self.listed: set[Address] = set()
        self.silence = ""  # why DNS lists no node
        self.members: dict[Address, Member] = {}
        self.cluster_ids: frozenset[str] = frozenset()  # once it has seen exactly one cluster
        self.state = State([])
        self.since: dict[tuple[str, object], float] = {}  # since when a condition has been true
        self.roles: object = None
        self.roles_s = 0.0  # when they last changed, or the agent last ran a step
        self.has_acted = False  # since they last changed
        self.report = StatusLog(self.print_status)
        self.waiting: Wait | None = None  # the result of the last round, if it could do nothing
        self.has_warned = False  # whether it has warned that nodes cannot reach each other
        self.problems: dict[Address, Exception] = {}  # why an address did not answer its last request

    # -- reading the state ----------------------------------------------------------------------------------

    def read_state(self) -> None:
        """Ask DNS, then every node that is known from any source."""
        try:
            self.listed = self.joining.lookup.addresses()
            self.silence = (
                "" if self.listed else f"; DNS has no address for {self.joining.lookup.address.host}"
            )
        except NoAnswer as error:  # keep the last answer: a DNS outage does not mean that nodes are gone
            self.silence = f"; DNS does not answer: {error}"
        gossiped = {
            node.address for member in self.members.values() for node in member.known if has_address(node)
        }
        self.members = self.answers(self.listed | gossiped | set(self.members))
        members: dict[str, Member] = {}
        for address, member in self.members.items():
            if member.node_id not in members or address in self.listed:
                members[member.node_id] = member  # one node may have two addresses
            member.zone = self.joining.lookup.zones.get(member.machine, member.zone)
        self.state.members = list(members.values())
        self.follow_cluster()
        self.state.node_ids = {address: member.node_id for address, member in self.members.items()}
        self.state.with_keys = frozenset(m.node_id for m in members.values() if is_foreign_with_keys(m))
        self.state.has_seen_cluster = self.state.has_seen_cluster or any(
            node.slots for m in members.values() for node in m.known
        )
        self.state.has_unfinished_job = not self.session.options.dry_run and bool(self.journal.read())
        self.remember()
        statuses = self.state.statuses = {node_id: status_of(member) for node_id, member in members.items()}
        self.state.quorums = {i: status.quorum for i, status in statuses.items() if status.quorum.state}
        self.state.syncing = frozenset(
            i for i, status in statuses.items() if not members[i].is_primary and not status.is_linked
        )
        self.state.copies = {i: shard_copy(members[i], statuses[i]) for i in self.state.syncing}
        self.time_roles(frozenset((m.node_id, m.me.primary, m.machine) for m in members.values()))
        misaddressed = self.lasting(
            "astray", [i for i in self.state.syncing if self.has_stale_primary_address(members[i])]
        )
        self.state.misaddressed = frozenset(
            node_id for node_id, for_s in misaddressed.items() if for_s > STALE_ADDRESS_S
        )

    def follow_cluster(self) -> None:
        """Record the cluster's nodes. From then on, a node of another cluster counts as down."""
        joined = [member for member in self.state.members if any(node.slots for node in member.known)]
        if joined and (self.cluster_ids or len(families(joined)) == 1):
            self.cluster_ids = frozenset(chain.from_iterable({member.cluster_ids for member in joined}))

    def refuse_outsider(self, member: Member) -> None:
        """Only DNS can name a new node: a former member's address may lead to one that is meant for another cluster."""
        if not self.cluster_ids or not self.cluster_ids.isdisjoint(node.node_id for node in member.known):
            return
        if member.address not in self.listed:
            raise Unreachable(member.address, "it is neither a member nor in DNS")
        if any(
            isinstance(self.problems.get(address), OtherCluster) for address in self.listed - {member.address}
        ):
            raise Unreachable(member.address, "it is not added while DNS also lists another cluster")

    def time_roles(self, roles: object) -> None:
        """Record whether the roles and machines have stayed the same for long enough to repair the placement."""
        if roles != self.roles:
            self.roles, self.roles_s, self.has_acted = roles, runtime.monotonic(), False
            self.retry_s = self.backoff_s = 0.0
        unchanged_s = runtime.monotonic() - self.roles_s
        self.state.is_stable = unchanged_s > min(STABLE_S, self.joining.wanted.grace_s)
        self.state.is_settled = unchanged_s > SETTLED_S and not self.has_acted

    def has_stale_primary_address(self, member: Member) -> bool:
        """Whether a replica looks for its primary at an address where the primary no longer is.

        Redis learns the new address by gossip, but does not pass it on to its own replication.
        """
        if self.state.is_translated:
            return False
        address = self.state.statuses[member.node_id].primary
        return address is None or self.state.node_ids.get(address) != member.me.primary

    def answers(self, addresses: Iterable[Address]) -> dict[Address, Member]:
        """The nodes that answer in time. New addresses get less time: the next round collects their answers."""
        for address in addresses:
            if address not in self.asked:
                self.asked[address] = self.pool.submit(self.ask, address)
        runtime.wait_for_futures(
            [future for address, future in self.asked.items() if address in self.members], ANSWER_S
        )
        runtime.wait_for_futures(self.asked.values(), NEW_ANSWER_S)
        done = [address for address, future in self.asked.items() if future.done()]
        found = {address: self.asked.pop(address).result() for address in done}
        return {address: member for address, member in found.items() if member is not None}

    def ask(self, address: Address) -> Member | None:
        """Ask a node how it sees the cluster; None if no cluster node answers there."""
        member = self.members.get(address)
        try:
            if member is None:
                member = join_member(self.session, address, self.cluster_ids)
                self.refuse_outsider(member)
                member.call("CLIENT", "SETNAME", NAME)
                member.locate()
            else:
                member.cluster_ids = self.cluster_ids
                member.read()
                self.refuse_outsider(member)
            member.connection.set_timeout(ANSWER_S)
            self.problems.pop(address, None)
            return member
        except (Unreachable, Refused, NoCluster, StopIteration, ValueError) as error:
            self.problems[address] = error
            if member is not None:
                member.connection.close()
            return None

    def remember(self) -> None:
        """Record how long nodes have been absent, and how long slots have been migrating or importing."""
        grace_s = self.joining.wanted.grace_s
        silent = self.lasting("silent", [address for address in self.listed if address not in self.members])
        self.state.silent = [address for address, for_s in silent.items() if for_s < grace_s]
        late = [address for address, for_s in self.lasting("asked", self.asked).items() if for_s > ANSWER_S]
        tried = {*self.members, *self.problems, *late}  # at other addresses, a node may yet answer
        absent = [
            node_id
            for node_id, node in absent_nodes(self.state.members).items()
            if node.address in tried or not has_address(node)
        ]
        self.state.absent_s = self.lasting("absent", absent)
        last_received_ms: dict[str, int] = {}
        for node in (node for member in self.state.members for node in member.known):
            if node.node_id in self.state.absent_s and node.last_received_ms:
                last_received_ms[node.node_id] = max(
                    node.last_received_ms, last_received_ms.get(node.node_id, 0)
                )
        # The nodes may have noticed the absence before the agent started. A restarted node counts from its own
        # start, so keep the longer time.
        for node_id, at_ms in last_received_ms.items():
            self.state.absent_s[node_id] = max(
                self.state.absent_s[node_id], runtime.unix_time() - at_ms / 1000
            )
        view = ClusterView(self.state.members)
        self.state.open_s = self.lasting("open", view.open_slots())
        self.state.has_replaced_target = any(reason_to_stay_open(view, each) for each in view.primaries())

    def lasting(self, what: str, now: Iterable[T]) -> dict[T, float]:
        """For each item of `now`, how many seconds `what` has been true of it without a break."""
        current = set(now)
        now_s = runtime.monotonic()
        for key in [key for key in self.since if key[0] == what and key[1] not in current]:
            del self.since[key]
        return {item: now_s - self.since.setdefault((what, item), now_s) for item in current}

    # -- one agent at a time --------------------------------------------------------------------------------

    def may_act(self) -> bool:
        """Try to get the right to make changes. Only one agent can have it."""
        mine = f"{NAME}:{self.token}"
        for member in self.state.members:
            member.call("CLIENT", "SETNAME", mine)
        clients = "\n".join(text_of(member.call("CLIENT", "LIST")) for member in self.state.members)
        others = set(re.findall(rf" name=({NAME}:\S*)", clients)) - {mine}
        if others and min(others) < mine:
            self.release_lock()
        return not others

    def release_lock(self) -> None:
        """Give up the right to make changes."""
        for member in self.state.members:
            with suppress(Unreachable, Refused):  # a lost connection has lost its name too
                member.call("CLIENT", "SETNAME", NAME)

    # -- making changes -------------------------------------------------------------------------------------

    def act(self, step: Step) -> None:
        """Run a step. Raises Refused, Unreachable and Stop; the next round then looks at the result."""
        members = self.state.members
        by_id = {member.node_id: member for member in members}
        view = ClusterView(members)
        for member in members:
            member.connection.set_timeout(STEP_S)
        if isinstance(step, Meet):
            if self.renews_banned(members):
                return  # the step names the old IDs
            if step.is_new_cluster:
                self.number(members)
            for one, other in step.pairs:
                introduce(by_id[one], by_id[other])
        elif isinstance(step, Assign):
            for node_id, slots in step.slots.items():
                warn_before_assigning(
                    self.session, view, by_id[node_id], by_id[node_id].me.slot_count() + len(slots)
                )
                by_id[node_id].cluster("ADDSLOTS", *slots)
        elif isinstance(step, Migrate):
            self.migrate(view, step.moves)
        elif isinstance(step, Attach):
            change_primary(view, by_id[step.replica], step.primary)
        elif isinstance(step, Release):
            reset_softly(by_id[step.replica])
        elif isinstance(step, RemoveMember):
            self.remove_member(by_id[step.primary], step.member_id)
        elif isinstance(step, Promote):
            replica = by_id[step.replica]
            refuse_rejecting(replica)
            hand_over(self.session, view, by_id[replica.me.primary], replica)
        elif isinstance(step, PromoteReplica):
            replica = by_id[step.replica]
            promote_in_cluster(replica, "FORCE" if step.has_majority else "TAKEOVER")
            wait_for(lambda: status_of(replica).is_primary, MANUAL_FAILOVER_S)
            replica.read()
            if replica in tied_primaries(view):
                raise_epoch(view, replica)
        elif isinstance(step, Forget):
            forget_everywhere(view, step.node_id)

    def migrate(self, view: ClusterView, moves: Sequence[Move]) -> None:
        from gossamer.ops.cluster.move_job import MoveJob  # most agents never need its memory
        from gossamer.ops.cluster.slot_mover import Mover

        mover = Mover(self.session, self.joining.migration, view)
        job = MoveJob(mover, self.journal)
        self.backoff_s = min(2 * self.backoff_s + ROUND_S, STABLE_S)
        try:
            if not (self.state.has_unfinished_job and job.resume()):
                job.carry_out(moves)
            self.backoff_s = 0.0
        finally:
            self.retry_s = runtime.monotonic() + self.backoff_s
            self.has_damage |= mover.has_damage

    def renews_banned(self, members: Sequence[Member]) -> bool:
        """Give banned nodes new IDs. Returns whether there were any. Raises Stop for one that must keep its ID."""
        inside = {node.node_id for owner in serving(members) for node in owner.known}
        cluster = [member for member in members if member.node_id in inside] or members
        outside = [m for m in members if m.node_id not in inside and m.node_id not in self.state.with_keys]
        # A node that joins brings its own bans along.
        asked = [*cluster, *(m for m in outside if len(m.known) == 1 and m not in cluster)]
        banned = [member for member in outside if is_banned(member, asked)]
        for member in banned:
            if not is_empty(member):
                raise Stop(f"{member} was forgotten less than a minute ago, and cannot join yet")
            renew_id(self.session, member)
        return bool(banned)

    def remove_member(self, primary: Member, member_id: str) -> None:
        """The primary changes its members too, one at a time. If it was first, the next round decides again."""
        try:
            primary.call("REPLCONF", "QUORUM", "REMOVE", member_id)
        except Refused as error:
            planned_for = self.state.quorums[primary.node_id].members
            if error.code() != "TRYAGAIN" and status_of(primary).quorum.members == planned_for:
                raise

    def number(self, members: Iterable[Member]) -> None:
        """Give new nodes different config epochs, so that they need not resolve collisions."""
        for epoch, member in enumerate(sorted(members, key=lambda member: member.node_id), 1):
            if len(member.known) == 1 and member.me.config_epoch == 0:
                member.cluster("SET-CONFIG-EPOCH", epoch)

    def reasons(self) -> str:
        """Why nodes listed in DNS do not answer, so that a wrong password is not mistaken for an unready pod."""
        missing = sorted(
            address for address in self.listed if address not in self.members and address in self.problems
        )
        return self.silence + "".join(
            f"; {address}: {reason_of(self.problems[address])}" for address in missing[:REASONS_SHOWN]
        )

    def removable(self) -> str:
        """With --scale-in, which pods may be deleted now."""
        members, wanted = self.state.members, self.joining.wanted
        if not wanted.scales_in or len(members) <= wanted.nodes():
            return ""
        if not are_numbered(members):
            return " They announce no numbered host names, so any pod may have a role: do NOT scale down."
        kept = staying(members, wanted)
        names = sorted(m.me.hostname.partition(".")[0] for m in members if m not in kept)
        return f" Safe to remove: {', '.join(names)}."

    def print_status(self, text: str) -> None:
        self.session.print_line(text)
        self.session.put("")

    def obstacle(self) -> Exception | None:
        """Why the last round could do nothing."""
        if self.waiting is None:
            return None
        errors = [self.problems.get(address) for address in self.listed]
        is_locked_out = (
            bool(errors)
            and not self.members
            and all(isinstance(each, OtherCluster | NoCluster) or needs_operator(each) for each in errors)
        )
        kind = NeedsOperator if is_locked_out or self.waiting.needs_operator else Stop
        return kind(f"{self.waiting.why}{self.reasons()}")

    def round(self) -> bool:
        """Read the nodes' state, and run one step. Returns whether everything is as wanted."""
        self.read_state()
        step = next_step(self.state, self.joining.wanted)
        self.waiting = step if isinstance(step, Wait) else None
        self.state.is_balancing = isinstance(step, Migrate)
        meeting_s = self.lasting("meeting", ["nodes"] if isinstance(step, Meet) else []).get("nodes", 0.0)
        self.state.is_translated = assumes_nat(self.state, meeting_s)
        linking = ["links"] if isinstance(step, Wait) and step.is_for_links else []
        linking_s = self.lasting("linking", linking).get("links", 0.0)
        if step is None:
            if not ClusterView(self.state.members).serves():
                self.report(">>> All nodes have their roles; the cluster is about to serve.")
                return False
            shards = sum(bool(member.me.slots) for member in self.state.members)
            self.report(
                f"[OK] {number_of(len(self.state.members), 'node')} in "
                f"{number_of(shards, 'shard')}{self.reasons()}.{self.removable()}",
                is_problem=bool(self.reasons()),
            )
            return True
        if isinstance(step, Wait):
            self.report(f"*** Waiting: {step.why}{self.reasons()}")
            if linking_s > WARN_AFTER_S and not self.has_warned:
                self.has_warned = True
                for line in unreachable_pairs(self.state.members):
                    self.session.report_error(line)
            return False
        if isinstance(step, Migrate) and runtime.monotonic() < self.retry_s:
            return False
        if self.may_act():
            try:
                self.read_state()  # another agent may have done all or half of it meanwhile
                step = next_step(self.state, self.joining.wanted)
                if step is not None and not isinstance(step, Wait):
                    self.report(f">>> {type(step).__name__}: {step.why}")
                    self.roles_s, self.has_acted = runtime.monotonic(), True  # a failed repair must wait
                    self.act(step)
            finally:
                self.release_lock()
        return False


def introduce(one: Member, other: Member) -> None:
    """As in `create.meet_all`, a member without slots meets a new node, and is not met by it."""
    is_new = len(one.known) < len(other.known) and all(node.node_id != other.node_id for node in one.known)
    if is_new and not (one.me.slots or other.me.slots):
        one, other = other, one
    one.cluster("MEET", *other.bus())


def has_address(node: DiscoveredNode) -> bool:
    return bool(node.address.port) and not node.flags & {"noaddr", "handshake"}


def reason_of(error: Exception) -> str:
    if isinstance(error, Unreachable):
        return error.reason
    if isinstance(error, NoCluster):
        return "is not a cluster node"
    return error.text if isinstance(error, Refused) else "invalid reply"


def is_foreign_with_keys(member: Member) -> bool:
    """Whether a node belongs to no cluster but has keys: the agent must not add it on its own."""
    return len(member.known) == 1 and not member.me.slots and bool(member.databases())


def run_join(session: Session, joining: JoinOptions) -> int:
    """Run rounds until everything is as wanted, or until SIGTERM or an error that needs an operator."""
    agent, retry_limit = Agent(session, joining), RetryLimit()
    obstacle: Exception | None = None
    watch = WorkWatch(session.options.access, session.connect, session.print_error)
    layouts: set[frozenset[tuple[str, int]]] = set()

    def has_advanced() -> bool:
        members, known = agent.state.members, len(layouts)
        layouts.add(frozenset((each.node_id, len(each.slots())) for each in members))
        has_worked = watch.has_advanced(each.address for each in members)
        return session.options.extends_wait and (has_worked or len(layouts) > known)

    try:
        for _ in attempts(
            session.options.wait_s if joining.once else math.inf,
            min(ROUND_S, joining.interval_s),
            has_advanced=has_advanced if joining.once else None,
        ):
            try:
                is_done = agent.round()
                if (
                    is_done or agent.waiting or not agent.backoff_s
                ):  # otherwise a failed move awaits its retry
                    obstacle = agent.obstacle()
            except (Unreachable, Refused, Stop) as error:
                if agent.has_damage:
                    raise
                is_done, obstacle = False, error
                agent.report(f"*** {str(error).strip()}")
            if not joining.once:
                retry_limit.record(obstacle)
            if is_done:
                if joining.once:
                    return 0
                runtime.sleep(max(joining.interval_s - ROUND_S, 0))
    except GaveUp as error:
        raise Stop(f"[ERR] Cannot continue: {error}") from None
    except SystemExit:  # SIGTERM
        if obstacle is None:
            raise
        raise Stop(f"[ERR] Stopped before the cluster was complete: {obstacle}") from None
    raise Stop(f"[ERR] Not done within {session.options.wait_s:.0f} s. {agent.report.last}")

"""The plans for a primary and its replicas. If Sentinels turn out to watch them, `sentinels.py` takes over."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack

from gossamer.ops.admin.failover.candidates import choose_replica, refuse_guarded, warn_of_needless_force
from gossamer.ops.admin.failover.failed_primary import has_lost_data, plan_forced_promotion
from gossamer.ops.admin.failover.interrupted import (
    LeftBehind,
    await_earlier_handover,
    check_step_down,
    find_left_behind,
    plan_repeated_promotion,
    unfinished_promotion_plans,
)
from gossamer.ops.admin.failover.journal import Attempt
from gossamer.ops.admin.failover.last_handover import left_by_handover, replicas_of
from gossamer.ops.admin.failover.logins import check_logins
from gossamer.ops.admin.failover.plan import FailoverRun, Plan, Plans, already_primary
from gossamer.ops.admin.failover.quorum import election_plans
from gossamer.ops.admin.failover.roles import (
    attach_replicas,
    replicaof_command,
    replicaof_directive,
    report_absent,
    report_promotion,
    send_replicaof,
    server_names,
)
from gossamer.ops.admin.failover.sentinel_search import find_sentinel, find_sentinel_of_orphans
from gossamer.ops.admin.failover.sentinels import sentinel_plans
from gossamer.ops.admin.named_servers import add_named
from gossamer.ops.admin.quorum_group import QuorumGroup, groups_in
from gossamer.ops.cluster.best_copy import refuse_worse_copy, why_worse_than
from gossamer.ops.cluster.plan import RESUME
from gossamer.ops.cluster.quorum_checks import quorum_of, wait_until_serving
from gossamer.ops.cluster.takeover import read_candidate
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Unreachable
from gossamer.ops.common.membership import status_at
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.session import Session, Stop, stop_on
from gossamer.ops.common.system_nodes import InspectedServer, OpenSystem, open_system
from gossamer.ops.common.targets import Address
from gossamer.ops.topology.promotion import address_for_peers, hand_over_directly
from gossamer.ops.topology.successor import choose_successor


class ReplicationPlanner:
    """Inspects the servers anew after each plan that only repairs an earlier failover."""

    def __init__(self, run: FailoverRun, earlier: Attempt | None) -> None:
        self.run = run
        self.session = run.session
        self.request = run.request
        self.earlier = earlier  # the journal's failover, until it is finished or proves to be unrelated
        self.silent: list[Address] = []  # the servers that did not answer at the last inspection
        self.has_finished_earlier = False  # this run has ended an earlier failover
        self.needs_inspection = True
        self.at_end = ExitStack()

    def plans(self) -> Plans:
        with self.at_end:
            while self.needs_inspection:
                self.needs_inspection = False
                if self.earlier:
                    self.earlier = await_earlier_handover(self.run, self.earlier)
                with open_system(self.run.target, self.session.connect) as opened:
                    yield from self.inspect(opened)

    def inspect(self, opened: OpenSystem) -> Plans:
        """The plans for the present state of the servers."""
        if group := self.quorum_without_primary(opened):
            yield from election_plans(self.run, group)
            return
        address = opened.system.shards[0].primary.address
        if opened.find(address) is None:
            opened.refuse_absent()
            raise Stop(f"[ERR] {address} does not answer.")
        self.add_named_servers(opened)
        if opened.primaries():
            yield from self.plans_with_primary(opened)
        else:
            yield from self.plans_without_primary(opened)

    def quorum_without_primary(self, opened: OpenSystem) -> QuorumGroup | None:
        """The servers' quorum, if they have one and it has no serving primary."""
        if not opened.servers or quorum_of(opened.servers[0]).state in ("", "serving", "pending"):
            return None
        group = groups_in(self.session, self.run.target, opened)[0]
        return group if group.best().status.group else None

    def add_named_servers(self, opened: OpenSystem) -> None:
        """Add the servers that the user or the journal names, and note those that do not answer."""
        target, earlier = self.run.target, self.earlier
        named = list(target.seeds)
        if self.request.to:
            named.append(self.request.to)
        named += [earlier.successor, *earlier.followers] if earlier else self.silent
        named += [node.address for node, _ in opened.absent if not opened.is_unrelated(node)]
        was_related = earlier.concerns if earlier else lambda _: False
        self.silent = add_named(self.session.connect, target.access, opened, named, was_related)

    def plans_without_primary(self, opened: OpenSystem) -> Plans:
        earlier = self.earlier
        if earlier and (promotion := plan_repeated_promotion(opened, earlier, self.request, self.silent)):
            yield promotion
            self.needs_inspection = True
            return
        may_use_sentinels = self.request.force and not (earlier and earlier.followers)
        if may_use_sentinels and (watcher := find_sentinel_of_orphans(self.run, opened)) is not None:
            yield from sentinel_plans(self.run, watcher)
        else:
            yield plan_forced_promotion(self.run, opened, self.silent)

    def plans_with_primary(self, opened: OpenSystem) -> Plans:
        run, request = self.run, self.request
        primary, *rivals = opened.primaries()
        is_outdated = has_lost_data(primary, opened)
        is_in_doubt = is_outdated or self.earlier or rivals or request.force
        if request.to == primary.address and not is_in_doubt:
            yield from self.plans_to_keep_primary(opened, primary)
            return
        if (watcher := find_sentinel(run, primary)) is not None:
            yield from sentinel_plans(run, watcher)
            return
        self.forget_unrelated_journal(opened)
        refuse_two_primaries(self.session, opened, self.earlier.successor if self.earlier else request.to)
        if is_outdated:
            yield plan_forced_promotion(run, opened, self.silent)
            return
        left = find_left_behind(run, opened, primary, self.earlier)
        if self.earlier or left.servers:
            yield from self.plans_to_finish_earlier(opened, primary, left)
        else:
            run.journal.end()
            yield from self.plans_for_request(opened, primary)

    def forget_unrelated_journal(self, opened: OpenSystem) -> None:
        """Ignore a journal about another system that had the same addresses."""
        earlier = self.earlier
        if earlier and not any(earlier.concerns(status_of(server)) for server in opened.servers):
            self.earlier = None

    def plans_to_keep_primary(self, opened: OpenSystem, primary: InspectedServer) -> Plans:
        """The server that --to names is the primary already."""
        if not self.has_finished_earlier:
            yield from unfinished_promotion_plans(self.session, opened, primary)
        yield already_primary(primary.address)

    def plans_for_request(self, opened: OpenSystem, primary: InspectedServer) -> Plans:
        """The primary is sound, and no journal tells of an unfinished failover."""
        run = self.run
        if self.request.to == primary.address:
            yield from self.plans_to_keep_primary(opened, primary)
        elif stepped_down := check_step_down(run):
            yield stepped_down
        elif not self.has_finished_earlier and left_by_handover(opened, primary):
            yield from unfinished_promotion_plans(self.session, opened, primary)
            self.continue_after_earlier()
        else:
            yield plan_handover(run, opened, primary, self.silent)

    def plans_to_finish_earlier(
        self, opened: OpenSystem, primary: InspectedServer, left: LeftBehind
    ) -> Plans:
        """Attach what an interrupted failover has left behind. The request may then need a further failover."""
        earlier = self.earlier

        def attach_left_servers() -> Address:
            self.at_end.callback(self.report_silent_servers, self.silent, primary.address)
            attach_replicas(self.session, primary, left.servers, ())
            self.run.journal.end()
            return primary.address

        yield Plan(
            f"An earlier failover was interrupted: the other servers now follow {primary}",
            attach_left_servers,
            new_primary=primary.address,
            loses_unreplicated_writes=left.has_newer_writes,
        )
        must_step_down = self.request.steps_down and opened.find(self.run.target.seeds[0]) is primary
        has_promoted = earlier is None or opened.find(earlier.successor) is primary
        if self.request.to is None and has_promoted and not must_step_down:
            yield already_primary(primary.address)
        else:
            self.continue_after_earlier()

    def continue_after_earlier(self) -> None:
        self.earlier = None
        self.has_finished_earlier = True
        self.needs_inspection = True

    def report_silent_servers(self, silent: Sequence[Address], primary: Address) -> None:
        """Tell how to start these servers, unless a further handover has outdated that advice and given its own."""
        if not silent or self.run.primary not in (None, primary):
            return
        if not status_at(primary, self.run.target.access, self.session.connect).is_replica:
            for address in silent:
                report_absent(self.session, address, primary)


def refuse_two_primaries(session: Session, opened: OpenSystem, preferred: Address | None) -> None:
    """Raise Stop if there are two primaries, as after the restart of one that had not saved its role as a replica."""
    primaries = opened.primaries()
    if len(primaries) <= 1:
        return
    kept = opened.find(preferred) if preferred else None
    if kept is None or kept not in primaries or why_worse_than(kept, primaries):
        kept = choose_successor(primaries, read_candidate).best
    other = next(each for each in primaries if each is not kept)
    demotion = replicaof_command(session, other.address, kept.address)
    raise Stop(
        f"[ERR] {kept} and {other} are both primaries. To keep {kept}, copy the keys that you need from the other "
        f"one, which loses its data with {demotion}, and add {replicaof_directive(kept.address)} to its "
        "configuration file. Then run the same command again."
    )


def plan_handover(
    run: FailoverRun, opened: OpenSystem, primary: InspectedServer, absent: Sequence[Address]
) -> Plan:
    """Hand over with FAILOVER: the primary waits until the successor has all data, and then follows it."""
    session = run.session
    successor = choose_replica(run, opened)
    refuse_guarded(session, primary, successor)
    warn_of_needless_force(run, primary.address, successor)
    if any(successor in replicas_of(opened, each) for each in opened.servers if each is not primary):
        attach = replicaof_command(session, successor.address, primary.address)
        raise Stop(
            f"[ERR] {successor} follows {successor.node.primary}, and {primary} can hand over only to its own "
            f"replicas. Run {attach}, and then the same command again."
        )
    # Replicas of replicas keep their primary.
    others = [server for server in replicas_of(opened, primary) if server is not successor]
    refuse_worse_copy(primary, [successor, *others])
    check_logins(run, primary, successor, others, sends_failover=True)
    followers = [primary, *others]

    def hand_over() -> Address:
        started_s = runtime.monotonic()
        with stop_on(Unreachable, suffix=RESUME):
            with run.journal.promoting(primary.address, successor, followers, absent):
                hand_over_directly(session, primary, successor)
            if quorum_of(successor).group:
                for other in others:  # the successor needs their votes
                    send_replicaof(other, address_for_peers(successor))
                wait_until_serving(session, successor, others)
        report_promotion(session, successor.address, started_s)
        attach_replicas(session, successor, followers, absent)
        run.journal.end()
        return successor.address

    return Plan(
        f"{successor} takes over from {primary}; its replicas are then {server_names(followers)}",
        hand_over,
        old_primary=primary.address,
        new_primary=successor.address,
    )

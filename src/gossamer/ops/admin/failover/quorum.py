"""The plan for a quorum that has no serving primary, and whose members do not elect one by themselves.

Under `durability quorum`, a majority of a shard's servers (its members) must acknowledge each write. See
docs/reference/durability.md.
"""

from __future__ import annotations

from gossamer.config.group import MEMBERS_MIN
from gossamer.ops.admin.failover.candidates import MARKED_REPLICA_ADVICE
from gossamer.ops.admin.failover.plan import FailoverRun, Plan, Plans
from gossamer.ops.admin.failover.roles import attach_replicas, report_promotion, server_names
from gossamer.ops.admin.failover.sentinel_search import find_sentinel
from gossamer.ops.admin.failover.sentinels import sentinel_plans
from gossamer.ops.admin.quorum_group import CHECK_THIS_HOST, QuorumGroup
from gossamer.ops.cluster.quorum_checks import wait_until_serving
from gossamer.ops.cluster.takeover import accept_choice, read_candidate
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.commands import tool_command
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.session import Session, Stop
from gossamer.ops.common.system_nodes import InspectedServer
from gossamer.ops.common.targets import Address
from gossamer.ops.topology.successor import choose_successor


def election_plans(run: FailoverRun, group: QuorumGroup) -> Plans:
    """Promote a member, or have the Sentinels do it. Nothing is lost, so it needs no --force."""
    require_majority(run.session, group)
    if (watcher := find_sentinel(run, group.members()[0].server)) is not None:
        yield from sentinel_plans(run, watcher)
    else:
        yield plan_election(run, group, choose_member(run, group))


def require_majority(session: Session, group: QuorumGroup) -> None:
    """Raise Stop unless enough members answer for a primary to serve."""
    status = group.best().status
    if not group.has_majority() and (hidden := group.hidden_primary()):
        raise Stop(f"[ERR] {hidden}. {CHECK_THIS_HOST}")
    if not group.has_majority() or len(status.members) < MEMBERS_MIN:
        missing = ", ".join(member.address for member in group.missing()) or "more replicas"
        survivors = ",".join(str(each.server) for each in group.participants)
        force = session.printer.quoted(tool_command("quorum force", survivors))
        raise Stop(
            f"[ERR] {len(group.members())} of "
            f"{number_of(len(status.members), 'member answers', 'members answer')}, so no primary could serve. "
            f"Start {missing}. If a majority is gone for good, run {force}."
        )


def choose_member(run: FailoverRun, group: QuorumGroup) -> InspectedServer:
    """The named member; else the most up-to-date one that does not step down."""
    request, members = run.request, group.members()
    if request.to is None:
        leaving = group.find(run.target.seeds[0]) if request.steps_down else None
        staying = [each.server for each in members if each is not leaving]
        return accept_choice(run.session, choose_successor(staying, read_candidate), MARKED_REPLICA_ADVICE)
    named = group.find(request.to)
    if named is None or named not in members:
        known = server_names([each.server for each in members])
        raise Stop(f"[ERR] {request.to} is not a reachable member of the quorum; members are: {known}")
    return named.server


def plan_election(run: FailoverRun, group: QuorumGroup, successor: InspectedServer) -> Plan:
    session = run.session

    def elect() -> Address:
        started_s = runtime.monotonic()
        absent = [address for member in group.missing() if (address := member.parsed_address())]
        if old := status_of(successor).primary:
            run.journal.begin(old, successor, [each.server for each in group.participants], absent)
        others = group.point_at(successor)
        wait_until_serving(session, successor, others)
        report_promotion(session, successor.address, started_s)
        attach_replicas(session, successor, others, absent)
        run.journal.end()
        return successor.address

    return Plan(
        f"{successor} becomes the primary; a majority of the members has every acknowledged write",
        elect,
        new_primary=successor.address,
    )

"""Selects the topology of a failover, and confirms, runs and reports its plans."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from typing import Final

from gossamer.ops.admin.confirmation import confirm_plan, unconfirmed_status
from gossamer.ops.admin.failover.cluster import cluster_plans
from gossamer.ops.admin.failover.group import group_plans
from gossamer.ops.admin.failover.interrupted import check_step_down, unfinished_step_down_plans
from gossamer.ops.admin.failover.journal import Attempt, FailoverJournal
from gossamer.ops.admin.failover.plan import FailoverRequest, FailoverRun, NothingToDo, Plan, Plans
from gossamer.ops.admin.failover.replication import ReplicationPlanner
from gossamer.ops.admin.failover.sentinels import sentinel_plans
from gossamer.ops.common.discovery import HELLO_CHANNEL, System
from gossamer.ops.common.membership import status_at
from gossamer.ops.common.outcome import Document
from gossamer.ops.common.session import Session
from gossamer.ops.common.system_nodes import address_named, find_system
from gossamer.ops.common.targets import Address, Target

FAILOVER_COMMANDS: Final = (  # what it sends beyond discovery, for `gossamer acl`
    "cluster|failover failover replicaof client|list client|pause client|unpause config|set config|rewrite "
    f"cluster|info cluster|bumpepoch config|get acl|users acl|dryrun subscribe &{HELLO_CHANNEL}"
)


def run_failover(session: Session, target: Target, request: FailoverRequest) -> int:
    """Confirm, run and report each plan for the target. Returns the exit status. Raises Stop.

    The JSON document is kept current, so it also tells how far a run has come that ends with an error.
    """
    run = FailoverRun(session, target, request, FailoverJournal(session, target))
    last_change: Plan | None = None
    primary: Address | None = None
    session.document.update(result_fields(last_change, primary))
    with closing(failover_plans(run)) as plans:
        for plan in plans:
            if isinstance(plan, NothingToDo):
                if plan.message:
                    session.print_line(f"[OK] {plan.message}")
                run.primary = plan.primary
            else:
                last_change = plan
                session.document.update(result_fields(last_change, primary))
                if not confirm_plan(session, plan.description):
                    return unconfirmed_status(session)
                run.primary = plan.perform()
            primary = run.primary or primary
            session.document.update(result_fields(last_change, primary))
    return 0


def result_fields(plan: Plan | None, primary: Address | None) -> Document:
    """The JSON fields of a run, given its last plan and the primary that it has established."""

    def address_text(address: Address | None) -> str | None:
        return None if address is None else str(address)

    return {
        "plan": plan.description if plan else None,
        "old_primary": address_text(plan.old_primary) if plan else None,
        "new_primary": address_text(plan.new_primary) if plan else None,
        "loses_unreplicated_writes": plan.loses_unreplicated_writes if plan else False,
        "primary": address_text(primary),
    }


def failover_plans(run: FailoverRun) -> Plans:
    """The plans of the target's topology."""
    earlier = run.journal.read()
    if earlier is None:
        yield from unfinished_step_down_plans(run)
        if stepped_down := check_step_down(run):
            yield stepped_down
            return
    elif earlier.followers:
        run.target = with_journal_servers(run, earlier)
    system = find_system(run.target, run.session.connect)
    run.request = with_known_address(run.request, system)
    if earlier and (system.kind == "cluster" or system.is_self_electing):  # the journal is outdated
        run.journal.end()
        if stepped_down := check_step_down(run):
            yield stepped_down
            return
    if system.kind == "cluster":
        yield from cluster_plans(run)
    elif system.is_self_electing:
        yield from group_plans(run, system)
    elif system.kind == "sentinel":
        watcher = replace(run.target, seeds=tuple(system.sentinels), sentinel_name=system.sentinel_name)
        yield from sentinel_plans(run, watcher)
    else:
        yield from ReplicationPlanner(run, earlier).plans()


def with_journal_servers(run: FailoverRun, earlier: Attempt) -> Target:
    """The target with the servers of an interrupted run as further seeds, since the named one may have stopped."""
    target = run.target
    others = [
        address
        for address in (earlier.successor, *earlier.followers)
        if address not in target.seeds
        and earlier.concerns(status_at(address, target.access, run.session.connect, "server"))
    ]
    return replace(target, seeds=(*target.seeds, *others))


def with_known_address(request: FailoverRequest, system: System) -> FailoverRequest:
    """The request with the system's own address for the server that --to names."""
    if request.to is None:
        return request
    known = {node.address: node.address for node in system.nodes()} | system.reached_at
    named = address_named(request.to, list(known))
    return replace(request, to=known[named]) if named else request

"""The finding for a primary that is dead at the address which its replicas or Sentinels know, and runs at another.

Only the replication history proves a move, and a start from an AOF or from no file drops it. Without that proof, a
promotion or a start could make a second primary, and REPLICAOF could overwrite a replica with another system's data.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Condition, RunDoctor, Task
from gossamer.ops.diagnosis.best_copy import has_all_writes, is_member, lacks_most_keys, was_replica
from gossamer.ops.diagnosis.finding import CRITICAL, WARNING, Finding, Place
from gossamer.ops.diagnosis.outages import unlinked_since
from gossamer.ops.diagnosis.recovery.role_steps import conditional_steps, relink_steps
from gossamer.ops.diagnosis.recovery.sentinel_steps import readdress_steps
from gossamer.ops.diagnosis.recovery.situation import Moved
from gossamer.ops.diagnosis.rules.addresses import ANNOUNCED
from gossamer.ops.diagnosis.steps import REJOIN, REPAIR, VERIFY, Step
from gossamer.ops.diagnosis.system_view import SystemWindow, listed
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.samples import DEAD, PRIMARY, NodeSample

LINK_TIMEOUT_S: Final = 60  # the default repl-timeout: a replica can notice a dead host that late
CONSEQUENCES: Final = (kinds.CUT_OFF, kinds.FAILOVER_BLOCKED)


def with_move(down: Finding, former: NodeSample, window: Window) -> Finding:
    """The finding for a server that is down, or in its place the one for a primary that has, or may have, moved."""
    sample = next((each for each in window.latest.systems if each.name == former.system), None)
    if former.state != DEAD or sample is None or sample.kind not in ("replication", "sentinel"):
        return down
    system = SystemWindow(window, sample)
    replicas = [each for each in system.servers if str(each.status.primary) == former.address]
    if any(map(is_member, system.servers)) or any(each.status.is_linked for each in replicas):
        return down
    if primary := system.primary_of(former):
        if is_same_server(primary, replicas) and not system.sentinel_views:
            return proven_move(system, former, primary, replicas)
    elif former.role == PRIMARY:
        candidates = [each for each in other_primaries(system) if may_be_primary_of(each, replicas)]
        proven = [each for each in candidates if is_same_server(each, replicas)]
        if len(proven) == 1:
            return proven_move(system, former, proven[0], replicas)
        if candidates:
            return possible_move(down, system, former, candidates)
    return down


def other_primaries(system: SystemWindow) -> list[NodeSample]:
    """The primaries of the other targets. Sentinels can know a new address before a replica does."""
    watched = [] if system.kind == "sentinel" else system.other_systems("sentinel")
    servers = (node for other in watched for node in other.servers)
    return [*system.named_primaries(), *(node for node in servers if node.role == PRIMARY)]


def is_same_server(primary: NodeSample, replicas: Sequence[NodeSample]) -> bool:
    """Whether a primary continues the history of these replicas, and has not got it by replicating."""
    has_only_been_primary = primary.number("total_net_repl_input_bytes") == 0
    return (
        has_only_been_primary and bool(replicas) and all(has_all_writes(primary, each) for each in replicas)
    )


def may_be_primary_of(primary: NodeSample, replicas: Sequence[NodeSample]) -> bool:
    """A server with another history is ruled out if it was a primary already while a replica still had its link."""
    if any(primary.status.history_ids & each.status.history_ids for each in replicas):
        return True
    uptime_s = primary.number("uptime_in_seconds")
    if uptime_s is None or (primary.status.promoted_from and was_replica(primary)):
        return True  # INFO has only two IDs, so a second failover drops that of the replicas
    return primary.at - uptime_s >= max(map(unlinked_since, replicas), default=0.0) - LINK_TIMEOUT_S


def proven_move(
    system: SystemWindow, former: NodeSample, primary: NodeSample, replicas: Sequence[NodeSample]
) -> Finding:
    views = system.sentinel_views
    steps = readdress_steps(system, views, primary) if views else []
    steps += (step for each in replicas for step in relink_steps(each, primary))
    return Finding(
        CRITICAL if views else WARNING,
        ANNOUNCED,
        Place.of(former),
        "The primary has moved to another address",
        f"{primary.address} continues the replication history of {listed(each.address for each in replicas)}, "
        f"which still looks for it at {former.address}.",
        since=max(map(unlinked_since, replicas)),
        steps=steps,
        leads_to=CONSEQUENCES,
        variant="moved-primary",
        facts=(Moved(),),
    )


def possible_move(
    down: Finding, system: SystemWindow, former: NodeSample, candidates: Sequence[NodeSample]
) -> Finding:
    addresses = tuple(each.address for each in candidates)
    names = listed(addresses, " or ")
    look = f"Find out whether {names} runs on the data of {former.address}: compare the logs and some keys"
    separate = Condition("separate", f"If {names} belongs to another system", (former.address, *addresses))
    return Finding(
        down.severity,
        down.kind,
        down.place,
        "The primary does not answer, and may have moved to another address",
        f"{down.why} {names} answers as a primary. No replication ID proves that it has this system's data, "
        "as after a start from an AOF. If it has, a promotion or a start would make a second primary.",
        steps=[
            Step(look, Task("check-address", former.address), phase=VERIFY),
            Step("Run the doctor again without that target", RunDoctor(), phase=VERIFY, condition=separate),
            *confirmed_move_steps(system, former, candidates),
        ],
        since=down.since,
        is_lower_bound=down.is_lower_bound,
        who=down.who,
        explains=down.explains,
        leads_to=(*down.leads_to, *CONSEQUENCES),
        variant="possibly-moved",
        facts=(*down.facts, Moved()),
    )


def confirmed_move_steps(
    system: SystemWindow, former: NodeSample, candidates: Sequence[NodeSample]
) -> list[Step]:
    """What follows once the operator knows of the move. Only Sentinels get commands, because they hold no data."""
    primary, views = candidates[0], system.sentinel_views
    where = primary.address if len(candidates) == 1 else "one of them"
    servers = (former.address, *(each.address for each in candidates))
    moved = Condition("primary-moved", f"If {where} has taken the place of {former.address}", servers)
    if views and len(candidates) == 1 and not any(lacks_most_keys(primary, each) for each in system.servers):
        again = Step(
            "Run the doctor again, also with the addresses of the replicas", RunDoctor(), phase=REJOIN
        )
        steps = conditional_steps(moved, readdress_steps(system, views, primary), REPAIR)
        return [*steps, replace(again, condition=moved)]
    text = 'See "A primary with a new address" in the manual, to save the replicas and point them at it'
    return [Step(text, Task("read-manual"), condition=moved)]

"""The rules for Sentinels that cannot fail over: they lack a quorum, or a replica to promote."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from gossamer.base.limits import REPLICA_HARD_BYTES
from gossamer.ops.common.amounts import number_of
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import AddSentinels, AwaitSync, Condition, Start, Stop, Task
from gossamer.ops.diagnosis.best_copy import successor_among
from gossamer.ops.diagnosis.finding import CRITICAL, WARNING, Finding
from gossamer.ops.diagnosis.recovery.role_steps import bring_back_steps, sentinel_reset_steps, start_step
from gossamer.ops.diagnosis.recovery.sentinel_steps import new_address_step
from gossamer.ops.diagnosis.rule import system_rule
from gossamer.ops.diagnosis.rules.replica_lag import LagHistory
from gossamer.ops.diagnosis.rules.replica_links import is_loading_data
from gossamer.ops.diagnosis.rules.sentinels import (
    FAILOVER_S,
    lasting_views,
    primary_in,
    sentinel_address_step,
    sentinel_addresses,
)
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.system_view import SystemWindow, listed, request_steps
from gossamer.ops.sampling.samples import DEAD, REPLICA, SENTINEL, SLOW, NodeSample
from gossamer.ops.sampling.sentinel_views import (
    LAST_OFFSET,
    NO_QUORUM,
    SentinelView,
    Watched,
    addresses_by_id,
    misaddressed_peers,
    quorum_reply,
)
from gossamer.ops.topology.successor import NO_PRIORITY, UNSYNCHRONIZED

LINK_DOWN_PERIODS: Final = 10  # of down-after-milliseconds: after that, a replica is too stale to be promoted
BRING_SENTINELS_BACK: Final = Step("Bring the missing Sentinels back", AddSentinels())


@system_rule(rank=550, topology="sentinel")
def missing_quorum(system: SystemWindow) -> Iterator[Finding]:
    """Sentinels that keep answering CKQUORUM with NOQUORUM."""
    lacking = [
        node
        for node in system.sentinels
        if system.lasts(node, lambda each: quorum_reply(each).startswith(NO_QUORUM))
    ]
    if not lacking:
        return
    views = [view for view in system.sentinel_views if view.sentinel in lacking]
    down_peers = [each for view in views for each in view.peers if each.is_down]
    cause, steps = quorum_cause(system, views, [each.address for each in down_peers])
    yield Finding(
        CRITICAL,
        kinds.NO_QUORUM,
        system.place(),
        "The Sentinels cannot agree on a failover",
        f"{listed(node.address for node in lacking)}: {quorum_reply(lacking[0])}. {cause}".rstrip(),
        since=system.now - min(each.silent_s for each in down_peers) if down_peers else 0.0,
        steps=steps,
        leads_to=(kinds.FAILOVER_BLOCKED, kinds.DOWN, kinds.CUT_OFF),
    )


def quorum_cause(
    system: SystemWindow, views: Sequence[SentinelView], down_peers: Sequence[str]
) -> tuple[str, list[Step]]:
    """Why the Sentinels with these views have no quorum, as a sentence, and the steps that restore it."""
    if twins := [places for places in addresses_by_id(system.sentinels).values() if len(places) > 1]:
        return f"{listed(twins[0])} have the same ID (sentinel myid), so they count as one.", new_id_steps(
            twins
        )
    misaddressed = misaddressed_peers(system.sentinels)
    if wrong := sorted(misaddressed.keys() & set(down_peers)):
        cause = f"They look for running Sentinels at {listed(wrong)}, and do not reach them there."
        return cause, [sentinel_address_step(each, misaddressed[each]) for each in wrong]
    if running := list(filter(system.answering, down_peers)):
        text = "Check the firewall between the Sentinels, and their announce-ip and announce-port"
        return f"They do not reach {listed(running)}, which answers from here.", [
            Step(text, Task("open-firewall"))
        ]
    if down_peers:
        dead = [node for node in system.nodes.values() if node.role == SENTINEL and node.state == DEAD]
        steps = [*map(start_step, dead)] or [BRING_SENTINELS_BACK]
        steps += sentinel_reset_steps(list(system.nodes.values()))
        return f"They still count {listed(down_peers)}, which does not answer.", steps
    if views:
        known = number_of(len(views[0].peers) + 1, "Sentinel is known", "Sentinels know each other")
        cause = f"The quorum is {views[0].primary.fields.get('quorum')}, but only {known}."
        return cause, too_few_sentinels_steps(system, views)
    return "", [BRING_SENTINELS_BACK]


def new_id_steps(twins: Sequence[Sequence[str]]) -> list[Step]:
    """The steps that give a new ID to all but one of the Sentinels that share one."""
    steps = []
    for address in (each for addresses in twins for each in sorted(addresses)[1:]):
        steps += [
            Step(f"Stop {address}", Stop((address,))),
            Step(
                f"Delete the line `sentinel myid` from the file of {address}",
                Task("remove-sentinel-id", address),
            ),
            Step(f"Start {address} again", Start((address,))),
        ]
    return steps


def too_few_sentinels_steps(system: SystemWindow, views: Sequence[SentinelView]) -> list[Step]:
    """The steps for Sentinels that reach all their peers, but are fewer than the quorum."""
    known = len(views[0].peers) + 1
    # With a lower quorum, Sentinels that do not know each other could each fail over alone.
    is_complete = known >= sum(node.role == SENTINEL for node in system.nodes.values())
    if known > 1 and is_complete and all(len(view.peers) + 1 == known for view in views):
        no_more = Condition("no-more-sentinels", "Unless more Sentinels run or will be started")
        request = ("SENTINEL", "SET", system.sample.primary_name, "quorum", known // 2 + 1)
        return list(request_steps(sentinel_addresses(views), "Lower the quorum", *request, condition=no_more))
    return [
        Step("Start more Sentinels", AddSentinels()),
        Step(
            "Check that each has its own `sentinel myid` and this primary",
            Task("check-sentinels"),
            condition=Condition("more-sentinels", "If more are running already"),
        ),
    ]


def tolerated_s(view: SentinelView) -> float:
    """For how long a replica may have had no link, and still be promoted."""
    period_s = view.primary.seconds("down-after-milliseconds")
    return period_s * LINK_DOWN_PERIODS + view.primary.seconds("s-down-time")


def is_passed_over(system: SystemWindow, view: SentinelView, replica: Watched) -> bool:
    """Whether Gossamer's Sentinel treats a replica as without a link, because it has been far behind for long.

    The Sentinel does not report since when. Either we have watched that, or the overdue failover shows it.
    """
    if "gossamer_version" not in view.sentinel.fields:
        return False
    since = system.window.memory(LagHistory).far_behind_since.get(replica.address, system.now)
    if system.now - since > tolerated_s(view):
        return True
    node = system.answering(replica.address)
    last = LAST_OFFSET.result(system.nodes[view.sentinel.address])  # the first samples do not have it
    if node is None or not last or view.primary.seconds("o-down-time") <= FAILOVER_S:
        return False
    history, offset = last
    is_behind = offset - (node.status.known_offset or offset) > REPLICA_HARD_BYTES
    return is_behind and node.status.replication_id == history and not node.status.quorum.state


def promotion_obstacle(system: SystemWindow, view: SentinelView, replica: Watched) -> str:
    """Why a Sentinel would not promote a replica; empty if it would."""
    node = system.answering(replica.address)
    priority = node.info.get("slave_priority") if node else replica.fields.get("slave-priority")
    if node is not None and node.status.priority_once_synced:
        return "" if is_loading_data(system, node) and primary_in(system) is not None else UNSYNCHRONIZED
    if priority == "0":
        return NO_PRIORITY
    if replica.is_down or "disconnected" in replica.flags:
        return "is not reachable for the Sentinels" if node else "does not answer at this address"
    if is_passed_over(system, view, replica):
        return "has stayed far behind, and Gossamer's Sentinels pass over such a replica"
    if node is None or not node.status.is_link_down or is_loading_data(system, node):
        return ""
    if (node.status.unlinked_s or 0) > tolerated_s(view):
        return f"has had no link to the primary for {node.status.unlinked_s} s"
    return "has never synchronized" if node.number("master_link_down_since_seconds") == -1 else ""


def obstacles_text(system: SystemWindow, view: SentinelView) -> str:
    return listed(
        (f"{each.address} {promotion_obstacle(system, view, each)}" for each in view.replicas), "; "
    )


@system_rule(rank=580, topology="sentinel")
def candidates(system: SystemWindow) -> Iterator[Finding]:
    """No replica can be promoted, or the primary is dead and was not replaced."""
    views, primary = system.sentinel_views, primary_in(system)
    if not views or system.has_new_role(1):
        return
    stuck = lasting_views(
        system, lambda view: all(promotion_obstacle(system, view, each) for each in view.replicas)
    )
    view, are_all_stuck = (stuck or views)[0], len(stuck) == len(views)
    if primary is None:
        yield from unreplaced_primary(system, view, are_all_stuck)
    elif are_all_stuck and view.replicas:
        yield from missing_candidate(system, view, primary)


def missing_candidate(system: SystemWindow, view: SentinelView, primary: NodeSample) -> Iterator[Finding]:
    """The finding for a primary that runs, and none of whose replicas the Sentinels would promote."""
    without_priority = [
        node
        for node in system.servers
        if node.role == REPLICA
        and node.info.get("slave_priority") == "0"
        and not (node.status.quorum.state or node.status.priority_once_synced)
    ]
    if without_priority:
        best = successor_among(without_priority).best
        request = ("CONFIG", "SET", "replica-priority", 100)
        steps = list(request_steps([best.address], "Allow a promotion", *request))
    elif system.is_switching(primary.shard):
        return
    elif behind := [each.address for each in view.replicas if is_passed_over(system, view, each)]:
        steps = [Step(f"Wait until {each} has caught up", AwaitSync(each)) for each in behind]
    else:
        runs = Condition("replica-runs", "If a replica runs")
        steps = [
            *bring_back_steps(primary),
            Step("Check its replica-announce-ip and -port", Task("correct-address"), condition=runs),
        ]
    yield Finding(
        WARNING,
        kinds.NO_CANDIDATE,
        system.place(),
        "The Sentinels have no replica that they could promote",
        f"{obstacles_text(system, view)}. A failover ends with NOGOODSLAVE.",
        steps=steps,
    )


def unreplaced_primary(system: SystemWindow, view: SentinelView, are_all_stuck: bool) -> Iterator[Finding]:
    """The finding for a primary that is down, if its failover is impossible or overdue."""
    address = view.primary.address
    down_s = max(each.primary.seconds("s-down-time") for each in system.sentinel_views)
    if not down_s or system.answering(address) or not (are_all_stuck or down_s > FAILOVER_S):
        return
    named = system.nodes.get(address)
    if named is not None and named.state == SLOW and not named.is_hung:
        return
    steps = []
    if named is None or named.state != DEAD:
        steps.append(
            Step(f"Make {address} answer the Sentinels, without a restart", Task("make-reachable", address))
        )
    elif not any(node.role == REPLICA for node in system.servers):
        steps.append(new_address_step(address))
    yield Finding(
        CRITICAL,
        kinds.FAILOVER_BLOCKED,
        system.place(address),
        "The primary is down, and the Sentinels do not replace it",
        failover_obstacle(system, view, are_all_stuck),
        since=system.now - view.primary.silent_s,
        steps=steps,
        explains=("READONLY", "MASTERDOWN"),
        leads_to=(kinds.DOWN, kinds.CUT_OFF, kinds.READONLY),
        variant="sentinel",
    )


def failover_obstacle(system: SystemWindow, view: SentinelView, are_all_stuck: bool) -> str:
    """Why the Sentinels have not replaced their primary, as a sentence."""
    primaries = [each.primary for each in system.sentinel_views]
    if are_all_stuck:
        return f"No replica can be promoted: {obstacles_text(system, view) or 'they know none'}."
    if not any("o_down" in each.flags for each in primaries):
        return (
            f"Fewer Sentinels than the quorum of {view.primary.fields.get('quorum')} agree that it is down."
        )
    if state := next(filter(None, (each.fields.get("failover-state") for each in primaries)), ""):
        return f"The failover is in the state {state}."
    return "Their last attempt was aborted; their logs say why."

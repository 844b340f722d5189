"""The rules that compare which primary the Sentinels name with what the servers answer us.

It also has what the other rules for Sentinels share: `sentinel_access.py` and `sentinel_failovers.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from gossamer.base.info import is_numbered
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Condition, RunDoctor, Task
from gossamer.ops.diagnosis.finding import CRITICAL, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.recovery.role_steps import (
    conditional_steps,
    possibly_running,
    sentinel_failover_command,
    stop_step,
)
from gossamer.ops.diagnosis.recovery.sentinel_steps import monitor_steps, readdress_steps
from gossamer.ops.diagnosis.rule import system_rule
from gossamer.ops.diagnosis.rules.addresses import ANNOUNCED
from gossamer.ops.diagnosis.rules.replica_links import LOGIN_ERRORS, STALL_MIN_S
from gossamer.ops.diagnosis.steps import REJOIN, REPAIR, Step
from gossamer.ops.diagnosis.system_view import SystemWindow, listed
from gossamer.ops.sampling.samples import DEAD, PRIMARY, REPLICA, NodeSample
from gossamer.ops.sampling.sentinel_views import (
    UNKNOWN_NAME,
    SentinelView,
    Watched,
    misaddressed_peers,
    quorum_reply,
    sentinel_view,
)

SENTINEL_NAME: Final = Kind("sentinel-name", "A Sentinel does not know the primary's name.")

FAILOVER_S: Final = 10.0  # Sentinels that agree need a second or two
CONSEQUENCES: Final = (
    kinds.SENTINEL_DOWN,
    kinds.NO_QUORUM,
    kinds.NO_CANDIDATE,
    kinds.FAILOVER_BLOCKED,
    kinds.TWO_PRIMARIES,
)


def lasting_views(system: SystemWindow, holds: Callable[[SentinelView], object]) -> list[SentinelView]:
    """The views of which something is true now, and was in the last few seconds."""

    def held(answer: NodeSample) -> object:
        view = sentinel_view(answer)
        return view is not None and holds(view)

    return [view for view in system.sentinel_views if holds(view) and system.lasts(view.sentinel, held)]


def sentinel_addresses(views: Sequence[SentinelView]) -> list[str]:
    return [view.sentinel.address for view in views]


def primary_in(system: SystemWindow) -> NodeSample | None:
    """Of the servers that answer as a primary, the one with the most replicas."""
    primaries = [node for node in system.servers if node.role == PRIMARY]
    return max(primaries, key=lambda node: node.status.connected_replicas, default=None)


def refuses_login(system: SystemWindow, watched: Watched) -> bool:
    """Whether a server or another Sentinel refuses the login of the Sentinel that watches it."""
    node = system.nodes.get(watched.address)
    if node is None or not (watched.answers_with_errors or watched.is_down):
        return False
    if node.role not in (PRIMARY, REPLICA) or not node.fields:  # a Sentinel has no error statistics
        return watched.answers_with_errors and (bool(node.fields) or node.cause is ErrorCause.LOGIN)
    is_refusing = system.errors(node, *LOGIN_ERRORS) and system.failures(node, "ping")
    # Behind a firewall, the last reply is also the last valid one.
    has_replied = watched.seconds("last-ping-reply") < min(FAILOVER_S, watched.silent_s)
    return bool(is_refusing) and has_replied


@system_rule(rank=540, topology="sentinel")
def own_states(system: SystemWindow) -> Iterator[Finding]:
    """Sentinels that are in TILT mode, or do not know the primary's name."""
    for node in system.sentinels:
        if node.info.get("sentinel_tilt") == "1":
            yield tilt_finding(node)
    ignorant = [node for node in system.sentinels if quorum_reply(node).startswith(UNKNOWN_NAME)]
    if ignorant:
        yield unknown_name_finding(system, ignorant)


def tilt_finding(node: NodeSample) -> Finding:
    step = Step(
        f"Check the CPU limit, disk, DNS and clock of {node.address}",
        Task("check-host", node.address),
        condition=Condition("lasts", "If it lasts for over 30 s or repeats"),
    )
    return Finding(
        WARNING,
        kinds.TILT,
        Place.of(node),
        "The Sentinel is in TILT mode, and takes no part in failovers",
        "Its process was stalled for over 2 s, or its clock has jumped.",
        since=node.at - (node.info.number("sentinel_tilt_since_seconds") or 0),
        steps=(step,),
        leads_to=(kinds.FAILOVER_BLOCKED,),
    )


def unknown_name_finding(system: SystemWindow, ignorant: Sequence[NodeSample]) -> Finding:
    addresses, info = [node.address for node in ignorant], ignorant[0].info
    known = listed(info.parts(name).get("name") for name in info if is_numbered(name, "master"))
    named = system.named_primaries()
    if primary := primary_in(system):
        steps = monitor_steps(system, addresses, primary)
    elif system.shards:
        steps = [Step("Run the doctor again once a primary answers", RunDoctor(), phase=REJOIN)]
    elif len(named) == 1:
        is_right = Condition("right-name", f"If that is the name of {named[0].address}")
        steps = conditional_steps(is_right, monitor_steps(system, addresses, named[0]), REPAIR)
    else:
        steps = [
            Step("Check the name in the clients", Task("correct-name")),
            Step(
                "Run the doctor again with the primary's address too, for the commands that watch it",
                RunDoctor(),
                condition=Condition("right-name", "If the name is right"),
            ),
        ]
    return Finding(
        WARNING if system.shards else CRITICAL,
        SENTINEL_NAME,
        system.place(),
        f"Sentinels do not know the name {system.sample.primary_name}",
        f"{listed(addresses)} watches {known or 'nothing'}. Clients that ask there find no primary.",
        steps=steps,
        leads_to=(kinds.NO_QUORUM,),
        variant=system.sample.primary_name,
    )


@system_rule(rank=530, topology="sentinel")
def named_primary(system: SystemWindow) -> Iterator[Finding]:
    """Sentinels that give clients an address at which we find no primary, or flag a running one as down."""
    primary = primary_in(system)
    if primary is None:
        if views := lasting_views(system, lambda view: is_out_of_reach(system, view.primary)):
            yield distant_primary_finding(system, views[0].primary.address)
        return
    if system.has_new_role(primary.shard):
        return
    if views := wrong_views(system, primary):
        yield wrong_primary_finding(system, primary, views)
    views = lasting_views(
        system, lambda view: view.primary.is_down and view.primary.address == primary.address
    )
    if views and not any(refuses_login(system, view.primary) for view in views):
        yield flagged_primary_finding(system, primary, views)


def is_out_of_reach(system: SystemWindow, watched: Watched) -> bool:
    """Whether a Sentinel has just heard from a server that we cannot connect to."""
    node = system.nodes.get(watched.address)
    is_heard = not watched.flags & {"s_down", "disconnected"} and watched.silent_s < STALL_MIN_S
    return node is not None and is_heard and system.is_unreachable(node)


def distant_primary_finding(system: SystemWindow, address: str) -> Finding:
    text = "Check the firewall, and the address in sentinel monitor and replica-announce-ip"
    return Finding(
        CRITICAL,
        ANNOUNCED,
        system.place(address),
        "Sentinels name an address that does not answer here",
        "They reach the primary there, but clients outside their network cannot.",
        steps=(Step(text, Task("correct-address", address)),),
        leads_to=(kinds.DOWN,),
        variant="sentinels-primary",
    )


def wrong_views(system: SystemWindow, primary: NodeSample) -> list[SentinelView]:
    """The views that name another server than this primary, unless a failover explains that."""
    others = lasting_views(
        system, lambda view: system.nodes.get(view.primary.address, primary) is not primary
    )
    # Behind NAT, the Sentinels and we may reach one server at different addresses.
    wrong = [
        view
        for view in others
        if view.primary.is_down or view.primary.fields.get("runid") != primary.info.run_id
    ]
    if not wrong or any("promoted" in each.flags for view in wrong for each in view.replicas):
        return []
    if system.is_switching(primary.shard) and not all(view.primary.is_down for view in wrong):
        return []  # the others learn of a failover from the hello messages of its leader
    if system.nodes[wrong[0].primary.address].role == PRIMARY and len(wrong) == len(system.sentinel_views):
        return []  # they agree on another primary
    return wrong


def wrong_primary_finding(
    system: SystemWindow, primary: NodeSample, wrong: Sequence[SentinelView]
) -> Finding:
    named = system.nodes[wrong[0].primary.address]
    state = f"is a {named.role}" if named.fields else "does not answer"
    down_s = wrong[0].primary.seconds("s-down-time")
    return Finding(
        CRITICAL,
        kinds.SENTINEL_PRIMARY,
        system.place(),
        "Sentinels send clients to the wrong server",
        f"{listed(sentinel_addresses(wrong))} name {named.address}, which {state}. The primary is {primary.address}.",
        since=system.now - down_s if down_s else 0.0,
        steps=correction_steps(system, primary, wrong),
        explains=("READONLY",),
        leads_to=(*CONSEQUENCES, kinds.DOWN, kinds.READONLY),
    )


def correction_steps(
    system: SystemWindow, primary: NodeSample, wrong: Sequence[SentinelView]
) -> tuple[Step, ...]:
    """The steps that make the Sentinels with these views name the real primary."""
    if system.nodes[wrong[0].primary.address].state == DEAD and len(wrong) == len(system.sentinel_views):
        silent = possibly_running(system.shards[primary.shard])
        options = ["--allow-loss"] if silent else []
        if command := sentinel_failover_command(primary, wrong, *options):
            return *map(stop_step, silent), Step(f"Have the Sentinels accept {primary.address}", command)
    return tuple(readdress_steps(system, wrong, primary))


def flagged_primary_finding(
    system: SystemWindow, primary: NodeSample, views: Sequence[SentinelView]
) -> Finding:
    watched = views[0].primary
    if watched.answers_with_errors:
        cause = f"It answers their PING with an error ({listed(system.window.errors(primary)) or 'unknown'})"
    else:
        cause = f"They have had no reply for {watched.silent_s:.0f} s"
    text = "Check the firewall, the primary's bind and protected-mode, and their tls-replication"
    return Finding(
        CRITICAL if len(views) == len(system.sentinel_views) else WARNING,
        kinds.SENTINEL_DOWN,
        Place.of(primary),
        "Sentinels flag the primary as down, although it answers",
        f"{cause}. Clients that ask {listed(sentinel_addresses(views))} find no primary.",
        since=system.now - watched.silent_s,
        steps=(Step(text, Task("open-firewall", primary.address)),),
        leads_to=(kinds.NO_CANDIDATE,),
    )


def sentinel_address_step(announced: str, reached: str) -> Step:
    """The step for a Sentinel that answers at another address than it announces."""
    text = f"Check the announce-ip and announce-port of {reached}, and the firewall before {announced}"
    return Step(text, Task("correct-address", reached))


@system_rule(rank=560, topology="sentinel")
def announced_peers(system: SystemWindow) -> Iterator[Finding]:
    """Sentinels that the others look for at an address where they do not answer."""
    for announced, reached in sorted(misaddressed_peers(system.sentinels).items()):
        yield Finding(
            WARNING,
            ANNOUNCED,
            system.place(announced if announced in system.nodes else reached),
            "A Sentinel announces an address at which the others do not reach it",
            f"It answers at {reached}, but they know its ID at {announced}.",
            steps=(sentinel_address_step(announced, reached),),
            variant="sentinel",
        )


@system_rule(rank=570, topology="sentinel")
def announced_replicas(system: SystemWindow) -> Iterator[Finding]:
    """Replicas that are online, but whose addresses answer neither the Sentinels nor us."""
    primary = primary_in(system)
    if primary is None:
        return
    watched = [each for view in system.sentinel_views for each in view.replicas]
    for address in map(str, filter(primary.status.hears_from, primary.status.entries)):
        node = system.nodes.get(address)
        silences_s = [each.silent_s for each in watched if each.address == address]
        if node and silences_s and system.is_unreachable(node) and min(silences_s) > 2 * STALL_MIN_S:
            text = f"Check the replica-announce-ip and -port of {address}, and its firewall"
            yield Finding(
                WARNING,
                ANNOUNCED,
                Place.of(node),
                "A replica announces an address at which it does not answer",
                f"{primary.address} reports it online, but neither the Sentinels nor this tool reach it there.",
                since=system.now - silences_s[0],
                steps=(Step(text, Task("correct-address", address)),),
                leads_to=(kinds.NO_CANDIDATE,),
                variant="replica",
            )

"""The rules for a server that does not answer, and for the failover that replaces it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Stop, Task
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.outages import outage_of
from gossamer.ops.diagnosis.rule import sample_rule
from gossamer.ops.diagnosis.rules.availability import CANNOT_WAIT, PAUSED, RUN_DOCTOR_ON_REPLICA
from gossamer.ops.diagnosis.rules.moved_primaries import with_move
from gossamer.ops.diagnosis.rules.refusals import REFUSALS
from gossamer.ops.diagnosis.rules.replica_links import unreachable
from gossamer.ops.diagnosis.silences import absence, delay
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, SLOW, NodeSample, Sample

FAILOVER: Final = Kind("failover", "A replica became the primary. This notice stays visible for ten minutes.")
REMEMBER_S: Final = 600.0  # how long a failover is shown


class Impact(NamedTuple):
    """What the silence of a server means for its system."""

    severity: str
    role: str  # as the title names it
    consequence: str = ""


@sample_rule(rank=10)
def down_servers(window: Window) -> Iterator[Finding]:
    history = window.memory(RoleHistory)
    history.add(window.latest)
    for node in window.latest.nodes:
        was_asked = node.cause is not ErrorCause.NOT_CONNECTED or node.address not in history.discovered
        is_reported_elsewhere = node.cause is ErrorCause.OTHER_SERVER  # by addresses.py
        if was_asked and not node.fields and not is_reported_elsewhere:
            yield silent_server(node, window)


@sample_rule(rank=990)
def failovers(window: Window) -> list[Finding]:
    return window.memory(RoleHistory).failovers


def silent_server(node: NodeSample, window: Window) -> Finding:
    """The one finding for a server without an answer."""
    if refusal := REFUSALS.get(node.cause):
        return refusal(node, window)
    if replica := unreachable(node, window.latest):
        return replica
    if node.address in window.evidence.paused:
        return paused_server(node)
    if node.state == SLOW and not node.is_hung:
        return slow_server(node, window)
    return with_move(down_server(node, window), node, window)


def paused_server(node: NodeSample) -> Finding:
    return Finding(
        CRITICAL,
        PAUSED,
        Place.of(node),
        "All commands are paused",
        "The server runs, and refuses a malformed request, but holds valid ones back, as after CLIENT PAUSE. "
        "That includes CLIENT UNPAUSE.",
        steps=[
            Step("Stop the tool that has sent it", Task("stop-client", node.address)),
            Step("Wait for the timeout of the pause", Task("await-pause", node.address)),
            Step(
                "Kill the server with its automatic restart off",
                Stop((node.address,)),
                loses="the writes that are neither on its disk nor on a replica",
                condition=CANNOT_WAIT,
            ),
            RUN_DOCTOR_ON_REPLICA,
        ],
        variant="all",
    )


def slow_server(node: NodeSample, window: Window) -> Finding:
    explanation = delay(node, window)
    return Finding(
        impact_of(node, window).severity,
        kinds.SLOW_ANSWERS,
        Place.of(node),
        "The server runs, but answers late",
        explanation.why,
        who=explanation.who,
        steps=explanation.steps,
        facts=explanation.facts,
    )


def down_server(node: NodeSample, window: Window) -> Finding:
    """The planner adds the steps that start or replace it."""
    impact, outage = impact_of(node, window), outage_of(node, window.latest)
    explanation = absence(node, window, impact.consequence)
    article = "The" if (impact.severity, impact.role) == (CRITICAL, PRIMARY) else "This"
    return Finding(
        impact.severity,
        kinds.DOWN,
        Place.of(node),
        f"{article} {impact.role} does not answer",
        f"{explanation.why} {outage.doubt}".rstrip(),
        who=explanation.who,
        steps=explanation.steps,
        since=outage.since,
        is_lower_bound=outage.is_lower_bound,
        explains=outage.explains,
        leads_to=outage.leads_to,
        variant=impact.role,
        facts=explanation.facts,
    )


def impact_of(node: NodeSample, window: Window) -> Impact:
    topology = topology_of(node, window.latest)
    if topology == "cluster" and node.role == PRIMARY and not node.slots:
        return Impact(WARNING, "server", "It serves no slots.")
    if not topology and len(window.latest.systems) > 1:
        return Impact(CRITICAL, "server", "No other server names it, so its role is unknown.")
    if node.role == PRIMARY and not window.memory(RoleHistory).is_replaced(node):
        return Impact(CRITICAL, PRIMARY, "No replica has taken its place: writes to its keys fail.")
    return Impact(WARNING, node.role)


def topology_of(node: NodeSample, sample: Sample) -> str:
    """The topology of a server's system. Servers that the user listed, without discovery, count as single."""
    return next((system.kind for system in sample.systems if system.name == node.system), "single")


class RoleHistory:
    """Remembers the servers' roles, to tell a failover and a primary that has been replaced."""

    def __init__(self) -> None:
        self.roles: dict[str, str] = {}
        self.primaries: dict[tuple[str, int], str] = {}  # by shard: its last primary that answered
        self.failovers: list[Finding] = []
        self.present: set[str] = set()  # the addresses of the latest sample
        self.discovered: set[str] = set()  # those that the sample before it lacks, so they were not asked yet

    def add(self, sample: Sample) -> None:
        for node in sample.nodes:
            if node.fields and node.role in (PRIMARY, REPLICA):
                self.note_role(node, sample.at)
        present = {node.address for node in sample.nodes}
        self.discovered = present - self.present if self.present else set()
        self.present = present
        self.roles = {address: role for address, role in self.roles.items() if address in present}
        self.failovers = [each for each in self.failovers if sample.at - each.since < REMEMBER_S]

    def note_role(self, node: NodeSample, now: float) -> None:
        if node.role == PRIMARY:
            if not node.is_acting_primary:
                return
            shard = (node.system, node.shard)
            former = self.primaries.get(shard)
            if former not in (None, node.address) and self.roles.get(node.address) == REPLICA:
                title = "Became the primary by a failover"
                why = f"It took the place of {former} in shard {node.shard}."
                self.failovers.append(Finding(NOTICE, FAILOVER, Place.of(node), title, why, since=now))
            if former is None or REPLICA in (self.roles.get(node.address), self.roles.get(former)):
                self.primaries[shard] = node.address
        self.roles[node.address] = node.role

    def is_replaced(self, primary: NodeSample) -> bool:
        """Whether another server has become the primary of its shard, and still is."""
        latest = self.primaries.get((primary.system, primary.shard), primary.address)
        return latest != primary.address and self.roles.get(latest) != REPLICA

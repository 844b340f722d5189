"""The rules for a server that does not answer, and for the failover that replaces it."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from gossamer.ops.common.client import LOGIN_REFUSED
from gossamer.ops.common.discovery import OTHER_SERVER
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.outages import outage_of
from gossamer.ops.diagnosis.rule import sample_rule
from gossamer.ops.diagnosis.rules.availability import DOWN, LOGIN, refusal_alert, with_cause_of_hang
from gossamer.ops.diagnosis.rules.replica_links import unreachable
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.followed import NOT_CONNECTED
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, NodeSample, Sample

FAILOVER: Final = Kind("failover", "A replica became the primary. This notice stays visible for ten minutes.")
REMEMBER_S: Final = 600.0  # how long a failover is shown


@sample_rule(rank=10)
def down_servers(window: Window) -> Iterator[Finding]:
    return window.memory(RoleHistory).findings(window)


class RoleHistory:
    def __init__(self) -> None:
        self.roles: dict[str, str] = {}
        self.primaries: dict[tuple[str, int], str] = {}  # shard -> its last primary that answered
        self.events: list[Finding] = []
        self.present: set[str] = set()  # the addresses of the last sample

    def findings(self, window: Window) -> Iterator[Finding]:
        self.window, sample = window, window.latest
        self.notice_failovers(sample)
        present = {node.address for node in sample.nodes}
        self.roles = {address: role for address, role in self.roles.items() if address in present}
        for node in sample.nodes:
            # A server that this sample has discovered was not asked yet.
            was_asked = node.problem != NOT_CONNECTED or node.address in self.present or not self.present
            if was_asked and not node.fields and node.problem != OTHER_SERVER:  # see addresses.py
                kind = kind_of(node, sample)
                alert = refusal_alert(node) or unreachable(node, sample) or self.down(node, kind)
                yield with_outage(with_cause_of_hang(alert, node, window), node, sample)
        self.present = present
        self.events = [alert for alert in self.events if sample.at - alert.since < REMEMBER_S]

    def down(self, node: NodeSample, kind: str) -> Finding:
        if node.problem.startswith(LOGIN_REFUSED):
            remedy = "Check the user and the password; for tokens that expire, use password-command"
            shard = self.window.latest.shards[node.system, node.shard]
            if other := next((each for each in shard if each.fields), None):
                remedy = (
                    f"Give {node.address} the users and passwords of {other.address}, which accepts this login, "
                    "in addition to those that its clients use"
                )
            return Finding(
                CRITICAL, LOGIN, Place.of(node), "The server refuses the monitor's login",
                f"{node.problem.partition(': ')[2].rstrip('.')}. The server is running; its state is unknown.",
                steps=(Step(remedy),),
            )  # fmt: skip
        if kind == "cluster" and node.role == PRIMARY and not node.slots:
            return Finding(
                WARNING, DOWN, Place.of(node), "This server does not answer", f"{node.problem}. It serves no slots."
            )  # fmt: skip
        if not kind and len(self.window.latest.systems) > 1:
            why = f"{node.problem}. No other server names it, so its role is unknown."
            return Finding(CRITICAL, DOWN, Place.of(node), "This server does not answer", why)
        primary = self.primaries.get((node.system, node.shard))
        if node.role == PRIMARY and (
            primary in (None, node.address) or self.roles.get(primary or "") == REPLICA
        ):
            return Finding(
                CRITICAL, DOWN, Place.of(node), "The primary does not answer",
                f"{node.problem}. No replica has taken its place: writes to its keys fail.",
            )  # fmt: skip
        return Finding(WARNING, DOWN, Place.of(node), f"This {node.role} does not answer", f"{node.problem}.")

    def notice_failovers(self, sample: Sample) -> None:
        for node in sample.nodes:
            if not node.fields or node.role not in (PRIMARY, REPLICA):
                continue
            quorum = node.status.quorum
            if node.role == PRIMARY and quorum.is_self_electing and not quorum.is_leading:
                continue  # a member that has not found its primary yet, or has not won its election
            shard = (node.system, node.shard)
            if node.role == PRIMARY:
                former = self.primaries.get(shard)
                if former not in (None, node.address) and self.roles.get(node.address) == REPLICA:
                    text = "Became the primary by a failover"
                    why = f"It took the place of {former} in shard {node.shard}."
                    self.events.append(Finding(NOTICE, FAILOVER, Place.of(node), text, why, sample.at))
                if former is None or REPLICA in (self.roles.get(node.address), self.roles.get(former)):
                    self.primaries[shard] = node.address
            self.roles[node.address] = node.role


def kind_of(node: NodeSample, sample: Sample) -> str:
    """The kind of a server's system. Servers that the user listed, without discovery, count as single."""
    return next((system.kind for system in sample.systems if system.name == node.system), "single")


@sample_rule(rank=990)
def failovers(window: Window) -> list[Finding]:
    return window.memory(RoleHistory).events


def with_outage(alert: Finding, node: NodeSample, sample: Sample) -> Finding:
    """TRANSITIONAL: pass the values of `outage_of` to the finding when it is built."""
    if alert.kind != DOWN:
        return alert
    outage = outage_of(node, sample)
    return replace(
        alert,
        since=outage.since,
        is_lower_bound=outage.is_lower_bound,
        explains=outage.explains,
        leads_to=(*alert.leads_to, *outage.leads_to),
    )

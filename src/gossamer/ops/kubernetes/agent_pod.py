"""The pod of a cluster's agent: runs `gossamer cluster join` with the Helm release's login, and scales the servers.

Invariant: the StatefulSet shrinks only while every pod that it would remove answers, and has no role, slot or key.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from gossamer.ops.cluster.agent import ROUND_S, Agent, JoinOptions
from gossamer.ops.cluster.dns_lookup import Lookup
from gossamer.ops.cluster.placement import ordinal
from gossamer.ops.cluster.view import Member
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.session import Session, SessionOptions, Stop
from gossamer.ops.common.stalls import StatusLog
from gossamer.ops.common.targets import Address
from gossamer.ops.kubernetes.api import Api, ApiError
from gossamer.ops.kubernetes.credentials import Credentials
from gossamer.ops.kubernetes.release import Release, ReleaseError, log
from gossamer.ops.kubernetes.status import Status, serve_status

NEGOTIATE_EVERY_S: Final = 5.0


def may_shrink(members: Sequence[Member], pods: int, wanted: int) -> bool:
    if not set(range(pods)) <= set(map(ordinal, members)):
        return False
    return all(
        member.is_primary and not (member.me.slots or member.me.importing or member.databases())
        for member in members
        if ordinal(member) >= wanted
    )


class ServiceLookup(Lookup):
    """Asks the API for a Service's pods, because DNS caches keep the addresses of deleted pods for up to 30 s."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.api = Api()
        self.log_problem = StatusLog(log)

    def addresses(self) -> set[Address]:
        try:
            found = self.api.endpoints(self.address.host.partition(".")[0])
        except ApiError as error:
            self.log_problem(f"asking DNS instead: {error}")
            found = []
        self.zones.update({each.node: each.zone for each in found if each.zone})
        return {Address(each.ip, self.address.port) for each in found} or super().addresses()


class AgentPod:
    """Runs the agent, and scales the StatefulSet. `statefulset` is empty if the user scales it instead."""

    def __init__(self, release: Release, joining: JoinOptions, statefulset: str) -> None:
        self.release = release
        self.credentials = Credentials(release)
        self.options = SessionOptions(
            access=self.credentials.access(), yes=True, journal="none", extends_wait=True
        )
        self.agent = Agent(Session(self.options), joining)
        self.statefulset = statefulset
        self.api = Api()
        self.status = Status("agent")
        self.negotiated_s = 0.0

    def run(self, ip: str) -> int:
        serve_status(self.status, ip, self.release.status_port)
        log_problem = StatusLog(log)
        while True:
            try:
                self.status.unready = self.round()
                log_problem("")
            except (Unreachable, Refused, Stop, ApiError, ReleaseError) as error:
                self.status.unready = str(error).strip()
                log_problem(self.status.unready)
            runtime.sleep(ROUND_S if self.status.unready else self.agent.joining.interval_s)

    def round(self) -> str:
        """Run one round. Returns why the cluster is not as wanted; empty if it is."""
        self.credentials.own_passwords()
        is_due = runtime.monotonic() - self.negotiated_s > NEGOTIATE_EVERY_S
        if is_due and (not self.credentials.is_current() or self.status.unready):
            self.credentials.negotiate(sorted(self.agent.listed))
            self.options.access = self.credentials.access()
            self.negotiated_s = runtime.monotonic()
        if not self.statefulset:
            return "" if self.agent.round() else "the cluster is not complete"
        wanted, pods = self.agent.joining.wanted.nodes(), self.api.replicas(self.statefulset)
        if pods < wanted:
            self.scale(pods, wanted)
        self.agent.state.pods = max(pods, wanted)
        if not self.agent.round():
            return "the cluster is not complete"
        if pods > wanted and may_shrink(self.agent.state.members, pods, wanted):
            self.scale(pods, wanted)
        return (
            ""
            if pods == wanted == len(self.agent.state.members)
            else f"scaling to {number_of(wanted, 'pod')}"
        )

    def scale(self, before: int, after: int) -> None:
        self.api.scale(self.statefulset, before, after)
        log(f"scaled {self.statefulset} from {before} to {number_of(after, 'pod')}")

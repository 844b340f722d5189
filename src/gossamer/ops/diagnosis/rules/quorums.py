"""The rules for servers with `durability quorum`, and for groups."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from gossamer.config.group import MEMBERS_MIN
from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.commands import tool_command
from gossamer.ops.common.group_links import BrokenLink, broken_links, survives_failure
from gossamer.ops.common.quorum_problems import ProblemCode
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import RunDoctor, Task
from gossamer.ops.diagnosis.config_commands import config_set_command
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.recovery.quorum_completion import completion_steps
from gossamer.ops.diagnosis.recovery.quorum_conflicts import group_conflict_steps, primary_conflict_steps
from gossamer.ops.diagnosis.recovery.quorum_steps import Membership
from gossamer.ops.diagnosis.rule import system_rule
from gossamer.ops.diagnosis.steps import REJOIN, Step
from gossamer.ops.diagnosis.system_view import SystemWindow, listed
from gossamer.ops.sampling.samples import NodeSample

QUORUM_AT_RISK: Final = Kind("quorum-at-risk", "One more failure would stop writes.")
QUORUM_ABSENT: Final = Kind("quorum-absent", "A member of a quorum is missing.")
QUORUM_PENDING: Final = Kind(
    "quorum-pending", "The quorum has not formed yet, so a failover can still lose writes."
)
QUORUM_CONFLICT: Final = Kind(
    "quorum-conflict", "The primary conflicts with the quorum that its replicas belong to."
)
QUORUM_REFUSED: Final = Kind("quorum-refused", "A replica cannot take part in its primary's quorum.")
QUORUM_ISOLATED: Final = Kind(
    "quorum-isolated",
    "A member is cut off from its [group](groups.md), or cannot forward its clients to the primary.",
)
GROUP_UNREACHABLE: Final = Kind(
    "group-unreachable",
    "A member of a group cannot open a new connection to another that is running, so an election may fail.",
)


COMMIT_LAG_MS: Final = 1000
REFUSALS: Final = ("NOREPLICAS", "CLUSTERDOWN", "NOMASTERLINK", "MASTERDOWN", "TRYAGAIN")


@system_rule(rank=740)
def quorums(system: SystemWindow) -> Iterator[Finding]:
    """What each member reports of its quorum, and the members of a group that cannot connect to each other."""
    for node in system.servers:
        if node.status.quorum.state and not node.status.quorum.is_taking_over:
            yield from MemberCheck(system, node).findings()
    if any(node.status.quorum.is_self_electing for node in system.servers):
        yield from broken_link_findings(system)


class MemberCheck:
    """Finds what is wrong with a quorum in the report of one of its servers."""

    def __init__(self, system: SystemWindow, node: NodeSample) -> None:
        self.system, self.node = system, node
        self.status = node.status.quorum
        self.membership = Membership(node, system.window.latest)
        self.silent = [each.address for each in system.shards[node.shard] if not each.fields]

    def findings(self) -> Iterator[Finding]:
        status = self.status
        if (
            status.is_self_electing
            and status.has_problem
            and not status.is_leading
            and status.state != "pending"
        ):
            if status.problem_code is ProblemCode.NOT_FORWARDING:
                yield self.forwarding_finding()
            else:
                yield self.isolation_finding()
        elif status.state == "conflict":
            yield self.conflict_finding()
        elif status.is_unavailable:
            yield self.lost_quorum_finding()
        elif status.state == "pending":
            yield self.pending_finding()
        elif status.is_follower and status.has_problem:
            yield self.refused_replica_finding()
        elif status.is_serving:
            yield from self.serving_primary_findings()

    def finding(
        self, severity: str, kind: Kind, text: str, reason: str, steps: Sequence[Step], variant: str = ""
    ) -> Finding:
        """A finding at this server, which is only a notice if it is about to pass. `reason` is a clause."""
        stops_clients = severity == CRITICAL
        return Finding(
            NOTICE if self.is_passing() else severity,
            kind,
            Place.of(self.node),
            text,
            f"{reason[:1].upper()}{reason[1:]}.",
            steps=steps,
            explains=REFUSALS if stops_clients else (),
            leads_to=(kinds.CUT_OFF, kinds.CLUSTER_DOWN) if stops_clients else (),
            variant=variant,
        )

    def is_passing(self) -> bool:
        """Whether the state belongs to a handover or a restart: every member answers, and it has only just begun."""
        system, node = self.system, self.node
        if self.silent or self.membership.lacks_majority():  # without a majority, elections never end
            return False
        has_returned = len(system.window.answers_of(node)) == 1 < len(system.window.samples)
        has_begun = system.has_begun(
            node, lambda each: each.status.quorum.has_problem or each.status.quorum.offline()
        )
        return has_returned or (has_begun and system.has_new_role(node.shard))

    def members_text(self) -> str:
        """Such as `2 of 3 members are online: 10.0.0.3:6379 is absent`."""
        status = self.status
        text = f"{status.online} of {number_of(len(status.members), 'member is', 'members are')} online"
        offline = [f"{member.address} is {self.membership.activity(member)}" for member in status.offline()]
        return f"{text}: {', '.join(offline)}" if offline else text

    def forwarding_finding(self) -> Finding:
        address = self.node.address
        if not self.status.is_member and self.membership.is_partly_listed(self.node):
            command = tool_command("quorum add", self.membership.best.address, address)
            steps = [Step(f"Finish adding {address}, which only some members list", command)]
        else:
            steps = [
                Step("Remove that cause on the primary, whose log has the details", Task("allow-forwarding")),
                Step("Meanwhile, connect the clients to the primary", Task("point-clients")),
            ]
        text = "The member cannot forward its clients"
        return self.finding(CRITICAL, QUORUM_ISOLATED, text, self.status.problem, steps, variant="forwarding")

    def isolation_finding(self) -> Finding:
        steps = group_conflict_steps(self.node, self.membership) or completion_steps(
            self.system, self.membership
        )
        text = "The member is cut off from its group"
        return self.finding(CRITICAL, QUORUM_ISOLATED, text, self.status.problem, steps)

    def conflict_finding(self) -> Finding:
        steps = primary_conflict_steps(self.node, self.membership)
        text = "The primary conflicts with its replicas' quorum"
        return self.finding(CRITICAL, QUORUM_CONFLICT, text, self.status.problem, steps)

    def lost_quorum_finding(self) -> Finding:
        status = self.status
        return self.finding(
            WARNING if self.system.kind == "cluster" and not self.node.slots else CRITICAL,
            kinds.QUORUM_LOST,
            "The primary has no quorum and refuses reads and writes",
            f"{status.problem}. {self.members_text()}" if status.group else status.problem,
            completion_steps(self.system, self.membership),
        )

    def pending_finding(self) -> Finding:
        answering = [each for each in self.system.shards[self.node.shard] if each.fields]
        seed = min(answering, key=lambda each: each.address)
        command = config_set_command(
            self.system.window.latest, seed, "appendonly", "yes", "durability", "quorum"
        )
        step = Step("Form the quorum", command)
        if len(answering) < MEMBERS_MIN:
            step = Step("Run the doctor again once two replicas are attached", RunDoctor(), phase=REJOIN)
        return self.finding(
            WARNING, QUORUM_PENDING, "A failover can still lose writes", self.status.problem, [step]
        )

    def refused_replica_finding(self) -> Finding:
        primary = self.system.upstream_of(self.node)
        if self.status.problem_code is not ProblemCode.PRIMARY_DIFFERS:
            address = str(self.node.status.primary)
            text = f"Remove the cause of that error on {address}; the replica then tries again"
            steps = [Step(text, Task("remove-cause", address))]
        elif primary is not None and primary.status.is_primary:
            steps = primary_conflict_steps(primary, self.membership)
        else:
            steps = []
        text = "The replica cannot take part in its primary's quorum"
        return self.finding(WARNING, QUORUM_REFUSED, text, self.status.problem, steps)

    def serving_primary_findings(self) -> Iterator[Finding]:
        status = self.status
        if not status.failures_tolerated:
            steps = completion_steps(self.system, self.membership)
            yield self.finding(
                WARNING, QUORUM_AT_RISK, "One more failure stops writes", self.members_text(), steps
            )
        elif status.offline():
            steps = completion_steps(self.system, self.membership)
            yield self.finding(
                WARNING, QUORUM_ABSENT, "A member of the quorum is missing", self.members_text(), steps
            )
        if status.lag_ms >= COMMIT_LAG_MS:
            reason = f"a reply has waited for {status.lag_ms} ms, and {size_text(status.lag_bytes)} are not committed"
            if self.silent:
                reason += f". No answer comes from {listed(self.silent)}"
            step = Step("Check the members' disks and network", Task("check-host"))
            yield self.finding(WARNING, kinds.QUORUM_LAG, "Commits are slow", reason, [step])


def broken_link_findings(system: SystemWindow) -> Iterator[Finding]:
    """The findings for members of a group that run, but could not elect a primary together."""
    servers = {node.address: node.status.quorum for node in system.servers}
    lasting = [link for link in broken_links(servers) if is_lasting(system, link)]
    effect = {
        True: "The group still survives the loss of any one member.",
        False: "The loss of one member can stop the group: restart none until this is repaired.",
        None: "They run, but cannot elect a primary together.",
    }[survives_failure(servers)]
    for source in dict.fromkeys(link.source for link in lasting):
        links = [link for link in lasting if link.source == source]
        targets = listed(link.target for link in links)
        yield Finding(
            WARNING,
            GROUP_UNREACHABLE,
            system.place(source),
            f"This member cannot reach {targets}",
            f"{'. '.join(map(str, links))}. {effect}",
            steps=[step for link in links for step in link_repair_steps(system, link)],
            variant=targets,
        )


def link_repair_steps(system: SystemWindow, link: BrokenLink) -> list[Step]:
    address, target = link.target, system.answering(link.target)
    if target is not None and not target.status.quorum.is_self_electing:
        seed = min(each.address for each in system.servers if each.status.quorum.is_self_electing)
        command = tool_command("quorum add", seed, address)
        return [Step(f"Finish adding {address}, which has no group-members", command)]
    return [
        Step(f"Check what {address} resolves to on the other members' hosts", Task("check-dns", address)),
        Step(
            f"Check the firewall, bind, login and group-members of {address}", Task("open-firewall", address)
        ),
    ]


def is_lasting(system: SystemWindow, link: BrokenLink) -> bool:
    """Whether a link is broken in all recent samples. The others need a moment to find a member that has returned."""
    target = system.answering(link.target)
    if target is not None:
        run_id = target.fields.get("run_id")
        has_restarted = system.has_begun(target, lambda each: each.fields.get("run_id") == run_id)
        if has_restarted or link.target in system.previous_causes:
            return False

    def is_broken(answer: NodeSample) -> bool:
        return any(str(each.address) == link.target for each in answer.status.quorum.unconnectable())

    return system.lasts(system.nodes[link.source], is_broken)

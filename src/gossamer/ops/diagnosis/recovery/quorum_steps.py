"""The steps that bring the members of a quorum back, or replace them.

They depend only on the sample, so every finding of a shard gets the same ones, and the plan has each once.
"""

from __future__ import annotations

from functools import cached_property

from gossamer.config.group import MEMBERS_MIN
from gossamer.ops.common.commands import tool_command
from gossamer.ops.common.quorum import QuorumMember
from gossamer.ops.diagnosis.actions import Condition, RunDoctor, Start, Stop
from gossamer.ops.diagnosis.recovery.role_steps import is_in_cluster, start_step
from gossamer.ops.diagnosis.steps import PROMOTE, REJOIN, Step
from gossamer.ops.sampling.samples import NodeSample, Sample


def address_of(member: QuorumMember) -> str:
    return str(member.parsed_address() or member.address)


def recency(node: NodeSample) -> tuple[bool, float, float, bool, bool]:
    """The sort key by which the server that knows most about its quorum is the greatest."""
    status = node.status.quorum
    term, offset = (node.number(f"quorum_log_{name}") or 0 for name in ("term", "offset"))
    return status.is_serving, term, offset, status.is_unavailable, bool(status.state)


class Membership:
    """The quorum of a server's shard, as the server with the most recent log knows it. It may have no members."""

    def __init__(self, node: NodeSample, sample: Sample) -> None:
        self.sample = sample
        self.shard = sample.shards[node.system, node.shard]
        own = max(self.shard, key=recency).status.quorum
        named = (self.node_at(address_of(each)) for each in own.members)
        peers = [each for each in named if each.status.quorum.group == own.group]
        self.best = max([*self.shard, *peers], key=recency)
        self.status = self.best.status.quorum

    @cached_property
    def nodes(self) -> dict[str, NodeSample]:
        """The servers of all systems. A detached member may have been found as a system of its own."""
        return {each.address: each for each in self.sample.nodes}

    @cached_property
    def missing(self) -> list[str]:
        """The addresses of the missing members."""
        return sorted(address_of(each) for each in self.status.members if self.is_missing(each))

    def node_at(self, address: str) -> NodeSample:
        return self.nodes.get(address) or NodeSample(address)

    def activity(self, member: QuorumMember) -> str:
        """A member's state, for display. The primary calls a server absent that is loading, or has a new ID."""
        return str(self.node_at(address_of(member)).status.recovery or member.state)

    def is_missing(self, member: QuorumMember) -> bool:
        """Whether it does not answer, or has lost its log. A replica cannot tell that of an unseen server."""
        answering = (each.status.quorum for each in self.nodes.values())
        if any((each.member_id, each.group) == (member.member_id, self.status.group) for each in answering):
            return False
        if self.node_at(address_of(member)).status.is_starting:
            return False
        if not self.status.is_follower:
            return member.state == "absent"
        unreachable = [str(each.address) for each in self.status.unconnectable()]
        return address_of(member) in (*self.nodes, *unreachable) or is_in_cluster(self.best)

    def lacks_majority(self) -> bool:
        present = len(self.status.members) - len(self.missing)
        return bool(self.missing) and present < self.status.majority() and not self.status.is_serving

    def is_superseded(self) -> bool:
        """Whether a missing member is in another quorum now, which serves, as after `quorum force`."""
        others = (self.node_at(each).status.quorum for each in self.missing)
        return self.lacks_majority() and any(
            each.is_serving and each.group != self.status.group for each in others
        )

    def is_too_small(self) -> bool:
        """Whether the quorum has too few members to serve, as after `quorum force`."""
        return 0 < len(self.status.members) < MEMBERS_MIN

    def is_partly_listed(self, node: NodeSample) -> bool:
        """Whether a member has it in `group-members`, and the primary has not, as after an interrupted addition."""
        members = [each for each in self.shard if each.status.quorum.is_member]
        listing = [each.address for each in members if node.address in map(str, each.status.quorum.listed())]
        return self.status.is_serving and bool(listing) and self.best.address not in listing

    def is_removable(self, address: str) -> bool:
        return self.status.is_serving and address in self.missing[: len(self.status.members) - MEMBERS_MIN]

    def majority_steps(self) -> list[Step]:
        """The steps for a quorum that lacks its majority."""
        survivors = sorted(
            each.address for each in self.shard if each.status.quorum.group == self.status.group
        )
        if self.is_superseded():  # with a majority, it would accept writes as a second quorum
            return [
                Step(
                    f"Stop {each}, whose quorum was replaced, without deleting its data",
                    Stop((each,)),
                    phase=PROMOTE,
                )
                for each in survivors
            ]
        target = survivors[0] if is_in_cluster(self.best) else ",".join(survivors)
        absent = tuple([each for each in self.missing if not self.node_at(each).fields] or self.missing)
        whose, subject = ("their", "they are") if len(absent) > 1 else ("its", "it is")
        return [
            Step(f"Start {', '.join(absent)} with {whose} former data", Start(absent), phase=PROMOTE),
            Step(
                "Continue with the survivors",
                tool_command("quorum force", target),
                "the acknowledged writes that only the missing members have",
                PROMOTE,
                is_alternative=True,
                condition=Condition("gone", f"If {subject} gone for good and cannot restart", absent),
            ),
            Step(
                "Run the doctor again, because a quorum serves only with three members",
                RunDoctor(),
                phase=PROMOTE,
            ),
        ]

    def return_steps(self, node: NodeSample) -> list[Step]:
        """The steps for a server that is down, outside a cluster, while the quorum has a primary."""
        address = node.address
        primary = None if self.status.is_self_electing else self.best
        start_empty = Start((address,), primary.address if primary else "", is_empty=True)
        role = f" as a replica of {primary.address}" if primary else ""
        if self.is_too_small() and address not in self.missing:
            text = f"Start {address}{role} in a new, empty directory, without deleting any former one"
            return [Step(text, start_empty, phase=REJOIN)]
        is_gone = Condition("gone", "If it is gone for good", (address,))
        if self.is_removable(address):
            command = tool_command("quorum remove", self.best.address, address)
            alternative = Step("Remove it", command, phase=REJOIN, is_alternative=True, condition=is_gone)
        else:
            text = f"Start an empty server at {address}{role}"
            alternative = Step(text, start_empty, phase=REJOIN, is_alternative=True, condition=is_gone)
        return [start_step(node, primary), alternative]

    def has_primary(self) -> bool:
        return bool(self.status.members) and not self.status.is_follower

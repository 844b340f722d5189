"""The steps for servers that reach their quorum, but have other data. What may be dropped is copied first."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from gossamer.ops.common.commands import cli_command, file_command, tool_command
from gossamer.ops.common.quorum_problems import ProblemCode
from gossamer.ops.diagnosis.actions import Condition, EditConfiguration, RunDoctor, Start, Stop
from gossamer.ops.diagnosis.best_copy import copy_of
from gossamer.ops.diagnosis.recovery.quorum_steps import Membership, recency
from gossamer.ops.diagnosis.recovery.role_steps import copy_files_step, is_in_cluster, save_steps
from gossamer.ops.diagnosis.steps import REJOIN, SAVE, Step
from gossamer.ops.diagnosis.system_view import host_and_port
from gossamer.ops.sampling.samples import NodeSample


def copy_steps(nodes: Iterable[NodeSample]) -> list[Step]:
    return [copy_files_step(node, SAVE) for node in nodes]


def one_of(first: Step, *others: Step) -> list[Step]:
    """Make the other steps alternatives to the first."""
    return [first, *(replace(each, is_alternative=True) for each in others)]


def emptying_steps(purpose: str, nodes: Sequence[NodeSample], *, is_alternative: bool = False) -> list[Step]:
    """The steps that discard the data of these servers. All stop first, so that none fetches it from another."""
    addresses = tuple(each.address for each in nodes)
    names = ", ".join(addresses)
    directories = "empty directories" if len(nodes) > 1 else "an empty directory"
    condition = None
    if is_alternative:
        pronoun = "them" if len(nodes) > 1 else "it"
        condition = Condition("stopped", f"If you chose to stop {pronoun}", addresses)
    return [
        Step(f"To {purpose}, stop {names}", Stop(addresses), is_alternative=is_alternative),
        Step(
            f"Start {names} with {directories}",
            Start(addresses, is_empty=True),
            loses=f"the data of {names}",
            condition=condition,
        ),
    ]


def follow_step(node: NodeSample, kept: str) -> Step:
    """The step that replaces a server's data by that of the server at `kept`."""
    command = cli_command(node.address, "REPLICAOF", *host_and_port(kept))
    return Step(f"Keep the data of {kept}", command, f"the data of {node.address}")


def group_conflict_steps(node: NodeSample, members: Membership) -> list[Step]:
    """The steps for a member that has no primary because of a conflict of data; none if it has another problem."""
    status = node.status.quorum
    everyone = [members.node_at(str(each)) for each in status.listed()] or members.shard
    named = map(members.node_at, sorted(status.problem_servers))
    largest_first = sorted(named, key=lambda each: -copy_of(each).keys)
    if status.problem_code is ProblemCode.SEVERAL_OWNERS and len(largest_first) > 1:
        return several_owners_steps(largest_first)
    if not largest_first:
        return []
    if status.problem_code is ProblemCode.ONLY_COPIES:
        return only_copies_steps(largest_first, everyone)
    if status.problem_code is ProblemCode.GROUP_EXISTS:
        return existing_group_steps(node, status.problem_servers[0], everyone)
    if status.problem_code is ProblemCode.FOREIGN_LOG:
        return foreign_log_steps(node, status.problem_servers)
    return []


def several_owners_steps(owners: Sequence[NodeSample]) -> list[Step]:
    """The choice between the two largest data sets with which a group could be founded."""
    first, second, *rest = owners
    steps = [
        *copy_steps(owners),
        *one_of(follow_step(second, first.address), follow_step(first, second.address)),
    ]
    if rest:
        steps.append(
            Step("Run the doctor again, to choose among the remaining data", RunDoctor(), phase=REJOIN)
        )
    return steps


def only_copies_steps(holders: Sequence[NodeSample], everyone: Sequence[NodeSample]) -> list[Step]:
    """The choice among the copies with which a group could be founded. Of one history, the latest is first."""
    if len({each.status.replication_id for each in holders}) == 1:
        holders = sorted(holders, key=lambda each: -copy_of(each).offset)
    loses = "the data of the others" if len(holders) > 1 else ""
    foundations = [
        Step(
            f"Found the group with the data of {each.address}",
            cli_command(each.address, "REPLICAOF", "NO", "ONE"),
            loses,
        )
        for each in holders
    ]
    return [
        *copy_steps(holders),
        *one_of(*foundations),
        *emptying_steps("begin without data, as before a restore", everyone, is_alternative=True),
    ]


def existing_group_steps(node: NodeSample, member: str, everyone: Sequence[NodeSample]) -> list[Step]:
    """The choice between the data of a server and that of the group which it is to join through `member`."""
    own_addresses = (node.address, str(node.status.quorum.own_address))
    others = [each for each in everyone if each.address not in own_addresses]
    command = cli_command(node.address, "REPLICAOF", *host_and_port(member))
    return [
        *copy_steps([node, *others]),
        Step("Keep the group's data", command, f"the data of {node.address}"),
        *emptying_steps(f"keep only the data of {node.address}", others, is_alternative=True),
    ]


def foreign_log_steps(node: NodeSample, logged_members: Sequence[str]) -> list[Step]:
    """The steps for a server whose `group-members` has none of the members in its log."""
    address, members = node.address, ",".join(logged_members)
    choice = one_of(
        Step(
            "Prepare it for a new group",
            file_command("quorum clone", "DIR"),
            "the original group's users and settings",
            condition=Condition("copied-directory", f"If the directory of {address} is a copy", (address,)),
        ),
        Step(
            f"Prepare the directory of {address} for its new address",
            file_command("quorum clone", "DIR", "--keep-settings"),
            condition=Condition("group-moved", "If the whole group has moved"),
        ),
        Step(
            f"Set group-members to {members} in the configuration of {address}",
            EditConfiguration(address, "group-members", members),
            condition=Condition("still-member", "If it is still a member", (address,)),
        ),
    )
    return [
        *copy_steps([node]),
        Step(f"Stop {address}", Stop((address,))),
        *choice,
        Step(f"Start {address} again", Start((address,))),
        Step("Run the doctor again, because the members may be other servers now", RunDoctor()),
    ]


def primary_conflict_steps(primary: NodeSample, members: Membership) -> list[Step]:
    """The steps for a primary outside a group whose replicas belong to a quorum that it is not part of."""
    status = primary.status.quorum
    holders = [each for each in members.shard if each.status.quorum.group not in ("", status.group)]
    holders.sort(key=lambda each: each.address)
    if not holders:
        return [Step(f"Run the doctor on {primary.address} together with its replicas", RunDoctor())]
    purpose = f"keep only the data of {primary.address}"
    if status.group:  # it has acknowledged writes with another quorum, as after `quorum force`
        return [*copy_steps(holders), *emptying_steps(purpose, holders)]
    best = max(holders, key=recency).address
    alternative = emptying_steps(purpose, holders, is_alternative=True)
    if not status.state and not is_in_cluster(primary):  # it takes writes, and cannot hand over
        again = Step("Run the doctor again, to give the quorum a primary", RunDoctor())
        return [*save_steps(primary), *copy_steps(holders), follow_step(primary, best), *alternative, again]
    target = best if is_in_cluster(primary) else ",".join(each.address for each in holders)
    promotion = Step(
        f"To keep the quorum's data, promote {best}",
        tool_command("failover", target, "--force", "--to", best),
        f"the data of {primary.address}",
    )
    return [*copy_steps([primary, *holders]), promotion, *alternative]

"""The steps for servers that reach their quorum, but have other data. What may be dropped is copied first."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import replace

from gossamer.ops.common.commands import (
    cli_command,
    file_command,
    tool_command,
)
from gossamer.ops.diagnosis.best_copy import copy_of
from gossamer.ops.diagnosis.recovery.quorum_steps import Membership, recency
from gossamer.ops.diagnosis.recovery.role_steps import copy_files_step, is_in_cluster, save_steps
from gossamer.ops.diagnosis.steps import REJOIN, SAVE, Step
from gossamer.ops.diagnosis.system_view import host_and_port
from gossamer.ops.sampling.samples import NodeSample


def copying(nodes: Iterable[NodeSample]) -> list[Step]:
    return [copy_files_step(node, SAVE) for node in nodes]


def one_of(first: Step, *others: Step) -> list[Step]:
    return [first, *(replace(each, is_alternative=True) for each in others)]


def emptying(purpose: str, nodes: Sequence[NodeSample]) -> Step:
    names = ", ".join(each.address for each in nodes)
    again = "them with empty directories" if nodes[1:] else "it with an empty directory"
    return Step(f"To {purpose}, stop {names}, and then start {again}", loses=f"the data of {names}")


def following(node: NodeSample, kept: str) -> Step:
    command = cli_command(node.address, "REPLICAOF", *host_and_port(kept))
    return Step(f"Keep the data of {kept}", command, f"the data of {node.address}")


def in_group(node: NodeSample, members: Membership) -> list[Step]:
    """By the words of `quorum_problem`; empty if it names no conflict of data."""
    status = node.status.quorum
    everyone = [members.node_at(str(each)) for each in status.listed()] or members.shard

    def largest_first(names: str) -> list[NodeSample]:
        nodes = map(members.node_at, sorted(names.split(" and ")))
        return sorted(nodes, key=lambda each: -copy_of(each).keys)

    if found := re.search(r"(\S+(?: and \S+)+) have data of their own", status.problem):
        first, second, *rest = owners = largest_first(found[1])
        again = (
            [Step("Run the doctor again, to choose among the remaining data", phase=REJOIN)] if rest else []
        )
        choice = one_of(following(second, first.address), following(first, second.address))
        return [*copying(owners), *choice, *again]
    if found := re.search(r"(\S+(?: and \S+)*) began with a copy of data", status.problem):
        holders = largest_first(found[1])
        if len({each.status.replication_id for each in holders}) == 1:
            holders.sort(key=lambda each: -copy_of(each).offset)
        choice = [
            Step(
                f"Found the group with the data of {each.address}", cli_command(each.address, "REPLICAOF", "NO", "ONE"),
                "the data of the others" if holders[1:] else "",
            )
            for each in holders
        ]  # fmt: skip
        return [
            *copying(holders),
            *one_of(*choice, emptying("begin without data, as before a restore", everyone)),
        ]
    if found := re.search(r"this server has other data.* REPLICAOF (\S+) (\d+)", status.problem):
        others = [each for each in everyone if each.address not in (node.address, str(status.own_address))]
        command = cli_command(node.address, "REPLICAOF", *found.groups())
        joining = Step("Keep the group's data", command, f"the data of {node.address}")
        return [
            *copying([node, *others]),
            *one_of(joining, emptying(f"keep the data of {node.address}", others)),
        ]
    if found := re.search(r"has none of the members in this server's log \((.*?)\)", status.problem):
        return with_foreign_log(node, ",".join(found[1].split()))
    return []


def with_foreign_log(node: NodeSample, logged: str) -> list[Step]:
    directory = f"the directory of {node.address}"
    return [
        *copying([node]),
        Step(f"Stop {node.address}"),
        *one_of(
            Step(
                f"If {directory} is a copy, prepare it for a new group", file_command("quorum clone", "DIR"),
                "the original group's users and settings",
            ),
            Step(
                f"If the whole group has moved, prepare {directory} for its new address",
                file_command("quorum clone", "DIR", "--keep-settings"),
            ),
            Step(f"If it is still a member, set group-members to {logged} in the configuration of {node.address}"),
        ),
        Step(f"Start {node.address} again"),
        Step("Run the doctor again, because the members may be other servers now"),
    ]  # fmt: skip


def with_primary(primary: NodeSample, members: Membership) -> list[Step]:
    """For a primary outside a group whose replicas belong to a quorum that it is not part of."""
    group = primary.status.quorum.group
    holders = [each for each in members.shard if each.status.quorum.group not in ("", group)]
    holders.sort(key=lambda each: each.address)
    if not holders:
        return [Step(f"Run the doctor on {primary.address} together with its replicas")]
    keeping = emptying(f"keep the data of {primary.address}", holders)
    if group:  # it has acknowledged writes with another quorum, as after `quorum force`
        return [*copying(holders), keeping]
    best = max(holders, key=recency).address
    if not primary.status.quorum.state and not is_in_cluster(
        primary
    ):  # it takes writes, and cannot hand over
        again = Step("Run the doctor again, to give the quorum a primary")
        return [*save_steps(primary), *copying(holders), *one_of(following(primary, best), keeping), again]
    target = best if is_in_cluster(primary) else ",".join(each.address for each in holders)
    promotion = Step(
        f"Keep the quorum's data, and promote {best}", tool_command("failover", target, "--force", "--to", best),
        f"the data of {primary.address}",
    )  # fmt: skip
    return [*copying([primary, *holders]), *one_of(promotion, keeping)]

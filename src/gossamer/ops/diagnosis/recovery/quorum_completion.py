"""The steps that give a quorum all its members. `planner.py` starts those that have the finding `down`."""

from __future__ import annotations

from gossamer.config.group import MEMBERS_MIN
from gossamer.ops.common.commands import cli_command, tool_command
from gossamer.ops.diagnosis.actions import AddReplicas, Start, Task
from gossamer.ops.diagnosis.best_copy import may_have_keys
from gossamer.ops.diagnosis.recovery.quorum_conflicts import emptying_steps
from gossamer.ops.diagnosis.recovery.quorum_steps import Membership, address_of
from gossamer.ops.diagnosis.recovery.role_steps import (
    await_sync_step,
    copy_files_step,
    relink_steps,
    save_steps,
)
from gossamer.ops.diagnosis.rules.departed_nodes import has_left
from gossamer.ops.diagnosis.steps import REJOIN, SAVE, Step
from gossamer.ops.diagnosis.system_view import SystemWindow
from gossamer.ops.sampling.cluster_views import cluster_view
from gossamer.ops.sampling.samples import NodeSample


def completion_steps(system: SystemWindow, members: Membership) -> list[Step]:
    """The steps that bring the missing members of a quorum back, or add new ones."""
    status, best = members.status, members.best
    if members.lacks_majority():
        return members.majority_steps()
    if status.is_self_electing and not members.has_primary():
        return connection_steps(members)
    steps = [
        step for each in status.offline() for step in attachment_steps(system, members, address_of(each))
    ]
    if len(status.members) >= MEMBERS_MIN or has_left(best) or is_absent_member(system, best):
        return steps
    return steps + growth_steps(system, members)


def connection_steps(members: Membership) -> list[Step]:
    """The steps for a group without a primary, if all servers that we know of answer."""
    if not all(each.fields for each in members.shard):
        return []
    answering = {each.address for each in members.shard}
    everyone = {*map(str, members.status.listed())} or answering
    text = (
        f"Check the firewall between {', '.join(sorted(everyone))}, and their bind, login and group-members"
    )
    steps = [Step(text, Task("open-firewall"))]
    unseen = tuple(sorted(everyone - answering))
    if unseen and len(answering) < MEMBERS_MIN:
        steps.insert(0, Step(f"Make sure that {', '.join(unseen)} is running", Start(unseen)))
    return steps


def growth_steps(system: SystemWindow, members: Membership) -> list[Step]:
    """The steps for a quorum that has too few members to serve."""
    if members.status.is_self_electing:
        unseen = [each for each in map(str, members.status.listed()) if each not in members.nodes]
        return [step for each in unseen for step in members.return_steps(members.node_at(each))]
    eligible = [each for each in members.shard if not each.fields or "gossamer_version" in each.fields]
    steps = []
    for node in eligible:
        if node.fields and not node.status.quorum.state:
            steps += enable_quorum_steps(node)
    if len(eligible) < MEMBERS_MIN:
        steps.append(add_replica_step(system, members.best))
    return steps


def enable_quorum_steps(replica: NodeSample) -> list[Step]:
    command = cli_command(replica.address, "CONFIG", "SET", "appendonly", "yes", "durability", "quorum")
    return [Step(f"Let {replica.address} take part in the quorum", command)]


def is_absent_member(system: SystemWindow, node: NodeSample) -> bool:
    """Whether another server's quorum misses this one."""
    return any(node.address in map(address_of, each.status.quorum.offline()) for each in system.servers)


def attachment_steps(system: SystemWindow, members: Membership, address: str) -> list[Step]:
    """The steps for a member that is not online at its primary."""
    node = members.node_at(address)
    is_reset = node.knows_no_other_node
    if address in system.nodes and (is_reset or has_left(node)):
        return []  # see departed_nodes.py
    if address in members.nodes and not node.fields:
        return []  # it has the finding `down`
    if node.status.is_starting:
        return []  # it has the finding `loading`
    if str(node.status.primary) == members.best.address or node.status.quorum.is_self_electing:
        return [await_sync_step(node)] if node.status.quorum.state else enable_quorum_steps(node)
    if system.kind == "cluster":
        return [shard_member_step(system, members, node)]
    return detached_replica_steps(members, node)


def detached_replica_steps(members: Membership, node: NodeSample) -> list[Step]:
    """The steps for a member outside a cluster that does not follow its primary."""
    if not node.fields:
        return members.return_steps(node)
    if node.status.quorum.group not in ("", members.status.group):
        return [copy_files_step(node, SAVE), *emptying_steps("end its part in another quorum", [node])]
    backup = save_steps(node) if node.address in members.missing else ()
    return [*backup, *relink_steps(node, members.best)]


def shard_member_step(system: SystemWindow, members: Membership, node: NodeSample) -> Step:
    """The step for a member in a cluster that does not follow its primary."""
    primary, address = members.best, node.address
    if address not in members.missing:
        return await_sync_step(node)
    is_alone = system.answering(address) and len(system.shards[node.shard]) == 1
    if is_alone and not node.slots and not may_have_keys(node):
        command = cli_command(address, "CLUSTER", "REPLICATE", cluster_id(system, primary))
        return Step(f"Make the empty {address} a replica of {primary.address} again", command, phase=REJOIN)
    if members.is_removable(address):
        command = tool_command("quorum remove", primary.address, address)
        return Step(f"Remove {address}, which has left the shard, from its quorum", command, phase=REJOIN)
    return add_replica_step(system, primary)


def add_replica_step(system: SystemWindow, primary: NodeSample) -> Step:
    if system.kind == "cluster":
        options = ("--replica", "--primary-id", cluster_id(system, primary))
        return Step(
            f"Give {primary.address} another replica: an empty node with durability quorum",
            tool_command("cluster add-node", "NEW_NODE", primary.address, *options),
            phase=REJOIN,
        )
    which = "new and empty ones" if primary.status.quorum.group else "its former ones, if it had any"
    return Step(
        f"Start replicas of {primary.address} with durability quorum until it has two: {which}",
        AddReplicas(primary.address),
        phase=REJOIN,
    )


def cluster_id(system: SystemWindow, node: NodeSample) -> str:
    """A node's ID, from its latest view. Not every node is asked for its view in every round."""
    views = map(cluster_view, reversed(system.window.answers_of(node)))
    return next((view.node_id for view in views if view and view.node_id), "PRIMARY_ID")

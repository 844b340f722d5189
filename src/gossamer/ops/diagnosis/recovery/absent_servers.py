"""The steps that bring back a server which is down, and is not known to be the only primary of its shard."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from gossamer.ops.diagnosis.actions import Condition, RunDoctor, Start, Stop
from gossamer.ops.diagnosis.best_copy import is_member, may_have_keys
from gossamer.ops.diagnosis.config_commands import config_set_command
from gossamer.ops.diagnosis.groups import listed
from gossamer.ops.diagnosis.recovery.quorum_steps import Membership
from gossamer.ops.diagnosis.recovery.role_steps import (
    copy_files_step,
    failed_start_steps,
    sentinel_reset_steps,
    start_step,
)
from gossamer.ops.diagnosis.recovery.situation import Situation
from gossamer.ops.diagnosis.rules.departed_nodes import remove_node_steps
from gossamer.ops.diagnosis.steps import PROMOTE, REJOIN, SAVE, Step, with_alternatives
from gossamer.ops.sampling.samples import DEAD, PRIMARY, SENTINEL, NodeSample


@dataclass(frozen=True)
class Blocked:
    """The fact that the process of a silent server runs, and that its own finding says what to do about it."""


def without_starts(steps: Sequence[Step], running: Collection[str]) -> list[Step]:
    """Leave out the starts of servers that run, and the alternatives to those starts, which give them up."""
    kept: list[Step] = []
    for choice in with_alternatives(steps):
        action = choice[0].action
        if not (isinstance(action, Start) and all(each in running for each in action.servers)):
            kept += choice
    return kept


def other_silent_targets(situation: Situation, node: NodeSample) -> list[str]:
    """The other servers that the user has named, and about which no server has told anything."""
    unknown = {each.name for each in situation.sample.systems if not each.kind and not each.primary_name}
    nodes = situation.sample.nodes if situation.name in unknown else []
    return [each.address for each in nodes if each.system in unknown and not each.fields and each is not node]


def first_start_steps(node: NodeSample, others: Sequence[str]) -> list[Step]:
    """Start one of several targets that are all down. Another may have replaced it, and both would be primaries."""
    ran_last = Condition(
        "ran-last",
        f"Unless another copy of its data has run later (compare its log with those of {listed(others)})",
        (node.address, *others),
    )
    return [
        copy_files_step(node, SAVE),
        start_step(node, phase=PROMOTE, condition=ran_last),
        *failed_start_steps(node),
        Step(
            "Run the doctor again before you start a server that has the same data",
            RunDoctor(),
            phase=PROMOTE,
            condition=Condition("started", f"If you have started {node.address}", (node.address,)),
        ),
    ]


def unknown_role_steps(node: NodeSample, others: Sequence[NodeSample]) -> list[Step]:
    """Start a target that no other server names. It may be a primary that one of `others` has replaced."""
    address, servers = node.address, (node.address,)
    primaries = [each for each in others if each.role == PRIMARY]
    if not primaries:
        has_primary = Condition("has-primary", "Once the others have a primary")
        return [
            Step(f"Keep {address} stopped for now", Stop(servers)),
            Step("Run the doctor again", RunDoctor(), condition=has_primary),
        ]
    if len(primaries) == 1:
        together = Condition("same-system", "If the two belong together", (address, primaries[0].address))
        as_replica = start_step(node, primaries[0], condition=together, loses="its own data")
        unchanged = Condition("separate", "If they do not", together.servers)
    else:
        replaced = Condition("replaced", f"If another server has replaced {address}", servers)
        action = Start(servers, "HOST:PORT")
        as_replica = Step(
            "Start it as a replica of that server", action, "its own data", REJOIN, condition=replaced
        )
        unchanged = Condition("not-replaced", "If none has", servers)
    return [copy_files_step(node), as_replica, start_step(node, condition=unchanged)]


def is_former_address(situation: Situation, node: NodeSample) -> bool:
    """Whether some Sentinels name it as the primary, and the others do not know it at all."""
    others = [view for view in situation.views if view.primary.address != node.address]
    is_known = any(each.address == node.address for view in others for each in view.replicas)
    return 0 < len(others) < len(situation.views) and not is_known


def return_steps(situation: Situation, node: NodeSample) -> list[Step]:
    """Bring back a replica, a Sentinel, a member of a quorum, or a primary that has a successor."""
    if node.state != DEAD:
        return [Step(f"Run the doctor again before you restart {node.address}", RunDoctor(), phase=REJOIN)]
    shard, primary = situation.shard_of(node), future_primary(situation, node)
    if primary is not None and is_removed(node, primary, shard):
        members = " ".join(map(str, primary.status.quorum.listed()))
        command = config_set_command(situation.sample, primary, "group-members", members)
        return [
            Step(f"Finish the removal of {node.address}, which only some members list", command, phase=REJOIN)
        ]
    quorum = Membership(node, situation.sample)
    if quorum.lacks_majority() and node.address in quorum.missing:
        return quorum.majority_steps()
    steps = keep_files_steps(node, shard)
    is_shard_down = node.role != SENTINEL and not any(each.fields for each in shard)
    if is_shard_down and primary is not None and primary.address != node.address:
        # The primary's own steps can give the whole shard up.
        runs = Condition("primary-runs", f"If {primary.address} runs again", (primary.address,))
        steps.append(start_step(node, None if situation.topology == "cluster" else primary, condition=runs))
    elif situation.topology == "cluster":
        steps += [start_step(node), *remove_spare_steps(situation, node)]
    elif quorum.has_primary():
        steps += quorum.return_steps(node)
    else:
        finds_role = any(each.status.quorum.is_self_electing for each in shard)
        steps.append(start_step(node, None if finds_role else primary))
    if situation.views:
        steps += sentinel_reset_steps(list(situation.nodes.values()))
    return steps


def future_primary(situation: Situation, node: NodeSample) -> NodeSample | None:
    """The primary that a server's shard has once the plan has been followed."""
    absent = next((each for each in situation.shard_of(node) if each.role == PRIMARY), None)
    return situation.successors.get(node.address) or situation.sample.primary_of(node) or absent


def is_removed(node: NodeSample, primary: NodeSample, shard: Sequence[NodeSample]) -> bool:
    """Whether a member of a group lists it, but the primary has it neither in its log nor in its list."""
    quorum = primary.status.quorum
    is_listed = any(node.address in map(str, each.status.quorum.listed()) for each in shard)
    is_known = any(str(each.address) == node.address for each in quorum.nodes)
    return is_listed and not is_known and quorum.is_leading and quorum.is_serving


def keep_files_steps(node: NodeSample, shard: Sequence[NodeSample]) -> list[Step]:
    """Copy a server's files before it starts; before all else, if they may be the shard's best copy."""
    if node.role == SENTINEL or any(map(is_member, shard)):
        return []
    has_running_copy = any(each.fields and may_have_keys(each) for each in shard)
    has_dead_primary = any(each.role == PRIMARY and each.state == DEAD and each is not node for each in shard)
    return [copy_files_step(node, SAVE if has_dead_primary and not has_running_copy else REJOIN)]


def remove_spare_steps(situation: Situation, node: NodeSample) -> list[Step]:
    """The alternative to starting a cluster node, if no slots depend on it."""
    shard = situation.shard_of(node)
    if any(each.slots and not each.fields for each in shard):
        return []
    replicas = [each for each in shard if str(each.status.primary) == node.address]
    others = [each for each in shard if each.state == DEAD and each.address != node.address]
    if not others or any(each.fields for each in shard):
        return remove_node_steps(node, replicas, situation.nodes.values())
    only = Condition("only-primary-gone", f"If only {node.address} is gone for good", (node.address,))
    return [
        *remove_node_steps(node, replicas, situation.nodes.values(), others),
        *(start_step(each, condition=only, is_alternative=True) for each in others),
    ]

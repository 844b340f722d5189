"""The steps that save a copy of the data, or change a role. `planner.py` decides which of them a shard needs."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from gossamer.ops.common.commands import Command, cli_command, restore_command, tool_command
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.diagnosis.actions import (
    AddReplicas,
    AwaitSync,
    Condition,
    CopyDirectory,
    CopySnapshot,
    RunDoctor,
    Start,
    Stop,
    Task,
)
from gossamer.ops.diagnosis.best_copy import has_all_writes, may_have_keys
from gossamer.ops.diagnosis.steps import PREVENT, PROMOTE, REJOIN, REPAIR, SAVE, Step
from gossamer.ops.diagnosis.system_view import host_and_port
from gossamer.ops.sampling.replication_settings import settings_of
from gossamer.ops.sampling.samples import DEAD, PRIMARY, NodeSample
from gossamer.ops.sampling.sentinel_views import SentinelView, sentinel_view

STALE_DATA: Final = "replica-serve-stale-data"
NO_LATER_COPY: Final = Condition("no-later-copy", "Unless you have restored a later copy")
VALUES_IN_CONFLICT: Final = (
    "the saved values of keys in conflict (the file keeps them, and their error does not stop this plan)"
)
LEAVE_PLAN: Final = Step("Leave this plan, and run the doctor again", RunDoctor())


def is_in_cluster(node: NodeSample) -> bool:
    return node.info.get("cluster_enabled") == "1"


def conditional_steps(condition: Condition, steps: Iterable[Step], phase: int) -> list[Step]:
    """Make steps depend on one condition. Each states it, so it must stay true while they are taken."""
    return [replace(step, condition=condition, phase=phase) for step in steps]


def lost_keys_condition(primary: NodeSample) -> Condition:
    return Condition("lost-keys", f"If {primary.address} has lost keys", (primary.address,))


# -- copies -------------------------------------------------------------------------------------------------


def saved_name(holder: NodeSample) -> str:
    """The file for a server's copy. Its replication ID and offset keep a later plan from overwriting a better one."""
    history = (holder.status.replication_id or "")[:6]
    offset = holder.status.known_offset if holder.status.is_link_down else None  # otherwise it changes
    return "-".join(re.findall(r"[A-Za-z0-9.]+", f"saved {holder.address} {history} {offset or ''}")) + ".rdb"


def save_steps(holder: NodeSample) -> tuple[Step, ...]:
    """Save a server's data to a local file. `gossamer backup` cannot: a replica without a link sends no snapshot."""
    address, file = holder.address, saved_name(holder)
    save = Step(
        f"Save the data of {address}, which may have the only copy", cli_command(address, "SAVE"), phase=SAVE
    )
    copy = Step(
        f"Copy the RDB file of {address} to {file} on this machine", CopySnapshot(address, file), phase=SAVE
    )
    if not holder.status.is_link_down or settings_of(holder).get(STALE_DATA) != "no":
        return save, copy
    allow, refuse = (cli_command(address, "CONFIG", "SET", STALE_DATA, value) for value in ("yes", "no"))
    return (
        Step(f"Let {address} accept SAVE", allow, phase=SAVE),
        save,
        Step("Undo that setting", refuse, phase=SAVE),
        copy,
    )


def restore_step(
    holder: NodeSample, primary: NodeSample, phase: int = REJOIN, condition: Condition | None = None
) -> Step:
    """Give a primary the keys that `save_steps` has saved, without overwriting any."""
    command = restore_command(saved_name(holder), primary.address, "--ttl", "keep")
    if not (may_have_keys(primary) or is_in_cluster(holder)):
        text = f"Load the saved data into {primary.address}, and keep the file"
        return Step(text, command, phase=phase, condition=condition)
    # The restore overwrites nothing, and prints the command that chooses the saved values of the keys in conflict.
    return Step(
        f"Add the saved keys that {primary.address} lacks, even deleted ones",
        command.with_arguments("--keys", "*"),
        loses=VALUES_IN_CONFLICT,
        phase=phase,
        condition=condition or NO_LATER_COPY,
    )


def overwrite_step(restore: Command, primary: NodeSample, phase: int = REJOIN) -> Step:
    """The alternative to adding keys, for a primary that was seen to have only an earlier state of their source."""
    address = primary.address
    return Step(
        "Also replace its older values",
        restore.with_arguments("--replace"),
        loses="any later write to those keys (the restore saves the values that it replaces)",
        phase=phase,
        is_alternative=True,
        condition=Condition("no-writes", f"If clients have still not written to {address}", (address,)),
    )


def copy_files_step(node: NodeSample, phase: int = REJOIN) -> Step:
    text = f"Copy the data directory of {node.address}, which may have writes that the others lack"
    return Step(text, CopyDirectory(node.address), phase=phase)


# -- processes ----------------------------------------------------------------------------------------------


def start_step(
    node: NodeSample,
    primary: NodeSample | None = None,
    phase: int = REJOIN,
    *,
    condition: Condition | None = None,
    loses: str = "",
    is_alternative: bool = False,
) -> Step:
    """Start a server as it is configured, or as a replica of `primary`."""
    if condition is None and node.state != DEAD:
        condition = Condition("not-running", "Unless it is running", (node.address,))
    if primary is None:
        text, action = f"Start {node.address}", Start((node.address,))
    else:
        text = f"Start {node.address} as a replica of {primary.address}"
        action = Start((node.address,), primary.address)
    return Step(text, action, loses, phase, is_alternative, condition)


def giving_up_slots(seed: str) -> tuple[str, Command]:
    """The instruction and the command for a cluster that goes on without the keys of its absent primaries."""
    command = tool_command("cluster fix", seed, "--fix-with-unreachable-primaries")
    return "Give the slots of all absent primaries to other nodes", command


def failed_start_steps(node: NodeSample) -> list[Step]:
    """What to do if a dead primary does not come back. They follow its `start_step`, and any alternative to that."""
    if node.state != DEAD:
        return []
    servers = (node.address,)
    return [
        Step(
            "Read the cause at the end of its log",
            Task("read-log", node.address),
            phase=PROMOTE,
            condition=Condition("start-fails", f"If {node.address} exits again", servers),
        ),
        Step(
            "Run `gossamer check-aof FILE` or `gossamer check-rdb FILE` on a copy",
            Task("check-files", node.address),
            phase=PROMOTE,
            condition=Condition("start-fails", "If a data file is damaged", servers),
        ),
    ]


def possibly_running(shard: Sequence[NodeSample]) -> list[NodeSample]:
    """The silent servers, other than those whose host refuses connections. A failover without votes must stop them."""
    return [node for node in shard if not node.fields and node.cause != ErrorCause.REFUSED]


def stop_step(node: NodeSample) -> Step:
    return Step(
        "Stop it and keep it from restarting",
        Stop((node.address,)),
        loses="the writes that are only in its memory",
        phase=PROMOTE,
        condition=no_answer_condition(node),
    )


def no_answer_condition(node: NodeSample) -> Condition:
    return Condition("no-answer", f"If {node.address} cannot be made to answer", (node.address,))


def bring_back_steps(primary: NodeSample) -> tuple[Step, ...]:
    """Bring back the replicas that no server lists any more. They drop their own data when they connect."""
    address = primary.address
    return (
        Step(
            "Copy the data directories of its absent replicas",
            Task("copy-replica-files", address),
            condition=lost_keys_condition(primary),
        ),
        Step(f"Bring the missing replicas of {address} back, or add new ones", AddReplicas(address)),
    )


# -- roles --------------------------------------------------------------------------------------------------


def await_sync_step(replica: NodeSample) -> Step:
    return Step(f"Wait until {replica.address} is in sync", AwaitSync(replica.address), phase=REJOIN)


def point_clients_step(primary: NodeSample | None, phase: int = REPAIR) -> Step:
    """`primary` is None if it does not answer."""
    address = primary.address if primary else ""
    text = f"Point the clients at {address or 'the primary'}, and have them reconnect"
    return Step(text, Task("point-clients", address), phase=phase)


def unshared_writes(holder: NodeSample, primary: NodeSample) -> str:
    """What is lost if the holder replicates the primary, for `Step.loses`."""
    if not may_have_keys(holder) or (holder.role != PRIMARY and has_all_writes(primary, holder)):
        return ""
    return f"the writes that only {holder.address} has, except in a saved file"


def relink_steps(node: NodeSample, primary: NodeSample) -> tuple[Step, ...]:
    """Make a running server a replica."""
    command = cli_command(node.address, "REPLICAOF", *host_and_port(primary.address))
    text = f"Make {node.address} a replica of {primary.address}"
    return (Step(text, command, unshared_writes(node, primary), REJOIN),)


def demotion_steps(others: Sequence[NodeSample], kept: NodeSample) -> tuple[Step, ...]:
    """Leave one of several primaries. It gets the keys that only the others have."""
    if is_in_cluster(kept):
        repair = Step(
            "Let the nodes agree on one owner",
            tool_command("cluster fix", kept.address),
            loses="the writes that only the other one has, unless they are saved",
        )
        return *(step for node in (kept, *others) for step in save_steps(node)), repair
    steps = [point_clients_step(kept, SAVE)]
    for node in others:
        if may_have_keys(node):
            steps += [*save_steps(node), restore_step(node, kept)]
        steps += relink_steps(node, kept)
    return tuple(steps)


# -- Sentinels ----------------------------------------------------------------------------------------------


def sentinel_failover_command(
    successor: NodeSample, views: Sequence[SentinelView], *options: str
) -> Command | None:
    """The command that has a Sentinel replace its dead primary; None if no Sentinel reaches the successor."""
    for view in views:
        seen = next((each for each in view.replicas if each.address == successor.address), None)
        if seen is None or seen.is_down:
            continue
        # A server that is a primary already reports no new priority.
        if successor.status.is_replica or seen.fields.get("slave-priority") != "0":
            target = f"sentinel://{view.sentinel.address}/{view.name}"
            return tool_command("failover", target, "--force", "--to", successor.address, *options)
    return None


def sentinel_reset_steps(nodes: Sequence[NodeSample]) -> tuple[Step, ...]:
    """Have the Sentinels forget the servers that are gone.

    After SENTINEL RESET, a Sentinel finds only the replicas that are linked to a primary which it reaches.
    """
    primaries = {node.address for node in nodes if node.role == PRIMARY and node.fields}
    views = [view for node in nodes if (view := sentinel_view(node))]
    is_reached = all(view.primary.address in primaries and not view.primary.is_down for view in views)
    if not is_reached or any(node.status.is_link_down for node in nodes):
        return ()
    return tuple(
        Step(
            f"Have {view.sentinel.address} forget it{' 30 s later' if index else ''}",
            cli_command(view.sentinel.address, "SENTINEL", "RESET", view.name),
            phase=PREVENT,
            condition=Condition("gone", "If a server is gone for good"),
        )
        for index, view in enumerate(views)
    )

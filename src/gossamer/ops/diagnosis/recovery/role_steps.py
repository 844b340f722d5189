"""The steps that save a copy of the data, or change a role. `recovery.py` decides which of them a shard needs.

The tests perform the steps by hand too, and recognize them by their first words.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from gossamer.ops.common.commands import (
    Command,
    cli_command,
    restore_command,
    tool_command,
)
from gossamer.ops.diagnosis.best_copy import has_all_writes, may_have_keys
from gossamer.ops.diagnosis.steps import PREVENT, PROMOTE, REJOIN, SAVE, Step
from gossamer.ops.diagnosis.system_view import host_and_port
from gossamer.ops.sampling.replication_settings import settings_of
from gossamer.ops.sampling.samples import DEAD, PRIMARY, NodeSample
from gossamer.ops.sampling.sentinel_views import SentinelView, sentinel_view


def is_in_cluster(node: NodeSample) -> bool:
    return node.info.get("cluster_enabled") == "1"


def saved_name(holder: NodeSample) -> str:
    """The replication ID and the offset keep a later plan from overwriting the file with a worse copy."""
    history = (holder.status.replication_id or "")[:6]
    offset = holder.status.known_offset if holder.status.is_link_down else None  # otherwise it changes
    return "-".join(re.findall(r"[A-Za-z0-9.]+", f"saved {holder.address} {history} {offset or ''}")) + ".rdb"


def save_steps(holder: NodeSample) -> tuple[Step, ...]:
    """A replica without a link sends no snapshot, so `gossamer backup` cannot do this."""
    address = holder.address
    steps = [
        Step(
            f"Save the data of {address}, which may have the only copy",
            cli_command(address, "SAVE"),
            phase=SAVE,
        )
    ]
    if holder.status.is_link_down and settings_of(holder).get(name := "replica-serve-stale-data") == "no":
        allow, refuse = (cli_command(address, "CONFIG", "SET", name, value) for value in ("yes", "no"))
        steps.insert(0, Step(f"Let {address} accept SAVE", allow, phase=SAVE))
        steps.append(Step("Undo that setting", refuse, phase=SAVE))
    return *steps, Step(f"Copy the RDB file of {address} to {saved_name(holder)} on this machine", phase=SAVE)


def restore_step(holder: NodeSample, primary: NodeSample) -> Step:
    command = restore_command(saved_name(holder), primary.address, "--ttl", "keep")
    if not (may_have_keys(primary) or is_in_cluster(holder)):
        return Step(f"Load the saved data into {primary.address}, and keep the file", command, phase=REJOIN)
    # With --keys, a restore overwrites nothing, but leaves out the search indexes and the functions.
    return Step(
        f"Unless you have restored a later copy, add the saved keys that {primary.address} lacks, even deleted ones. "
        "If it fails only for conflicts, keep the file and go on", command.with_arguments("--keys", "*"), phase=REJOIN,
    )  # fmt: skip


def overwrite_step(holder: NodeSample, primary: NodeSample) -> Step:
    """The alternative to `restore_step`."""
    command = restore_command(saved_name(holder), primary.address, "--ttl", "keep", "--replace")
    loses = f"later writes to these keys on {primary.address}"
    return Step(
        "Unless you have restored a later copy, give every saved key its saved value",
        command,
        loses,
        REJOIN,
        is_alternative=True,
    )


def copy_files_step(node: NodeSample, phase: int = REJOIN) -> Step:
    return Step(
        f"Copy the data directory of {node.address}, which may have writes that the others lack", phase=phase
    )


def start_step(node: NodeSample, primary: NodeSample | None = None, phase: int = REJOIN) -> Step:
    role = f" as a replica of {primary.address}" if primary else ""
    return Step(
        f"Start {node.address}{role}{'' if node.state == DEAD else ' unless it is running'}", phase=phase
    )


def start_newest_steps(
    primary: NodeSample, dead_replicas: Sequence[NodeSample], finds_role: bool
) -> list[Step]:
    """Only their files tell which of these servers has the best copy. A replica keeps it while its primary is down."""
    start = start_step(primary, phase=PROMOTE)
    if not dead_replicas:
        return [start]
    names = " or ".join(each.address for each in dead_replicas)
    text = (
        f"{start.text}, but only if the data files of {names} are neither newer nor much larger than its own"
    )
    steps = [Step(text, loses="what only those files have", phase=PROMOTE)]
    for replica in dead_replicas:
        instead = start_step(replica, None if finds_role else primary).text
        text = f"{instead} if its files are the best, and run the doctor again while {primary.address} is still down"
        steps.append(Step(text, phase=PROMOTE, is_alternative=True))
    return [*(copy_files_step(each, SAVE) for each in (primary, *dead_replicas)), *steps]


def bring_back_step(primary: NodeSample) -> Step:
    """For the replicas that no server lists any more."""
    return Step(
        f"Bring the missing replicas of {primary.address} back, or add new ones. Copy their data first if it has lost "
        "keys, because they drop their own"
    )


def await_sync_step(replica: NodeSample) -> Step:
    return Step(f"Wait until {replica.address} is in sync", phase=REJOIN)


def unshared_writes(holder: NodeSample, primary: NodeSample) -> str:
    """For `Step.loses`, if the holder is to replicate the primary."""
    if not may_have_keys(holder) or (holder.role != PRIMARY and has_all_writes(primary, holder)):
        return ""
    return f"the writes that only {holder.address} has, except in a saved file"


def relink_steps(node: NodeSample, primary: NodeSample) -> tuple[Step, ...]:
    command = cli_command(node.address, "REPLICAOF", *host_and_port(primary.address))
    step = Step(
        f"Make {node.address} a replica of {primary.address}", command, unshared_writes(node, primary), REJOIN
    )
    if not node.info.get("config_file"):
        return (step,)
    return step, Step(
        "Keep that role for the next start", cli_command(node.address, "CONFIG", "REWRITE"), phase=REJOIN
    )


def demotion_steps(others: Sequence[NodeSample], kept: NodeSample) -> tuple[Step, ...]:
    """Of several primaries, one stays. It gets the keys that only the others have."""
    if is_in_cluster(kept):
        repair = Step(
            "Let the nodes agree on one owner", tool_command("cluster fix", kept.address),
            "the writes that only the other one has, unless they are saved",
        )  # fmt: skip
        return *(step for node in (kept, *others) for step in save_steps(node)), repair
    steps = [Step(f"Point the clients at {kept.address}", phase=SAVE)]
    for node in others:
        if may_have_keys(node):
            steps += [*save_steps(node), restore_step(node, kept)]
        steps += relink_steps(node, kept)
    return tuple(steps)


def possibly_running(shard: Sequence[NodeSample]) -> list[NodeSample]:
    """The silent servers, other than those whose host refuses connections. A failover without votes must stop them."""
    return [node for node in shard if not node.fields and "connection refused" not in node.problem.lower()]


def stop_step(node: NodeSample) -> Step:
    text = f"Stop {node.address} if it cannot be made to answer, and keep it from restarting"
    return Step(text, loses="the writes that are only in its memory", phase=PROMOTE)


def sentinel_failover_command(
    successor: NodeSample, views: Sequence[SentinelView], *options: str
) -> Command | None:
    """The command that has a Sentinel replace its dead primary; empty if none reaches the successor."""
    for view in views:
        seen = next((each for each in view.replicas if each.address == successor.address), None)
        if seen is None or seen.is_down:
            continue
        if (
            successor.status.is_replica or seen.fields.get("slave-priority") != "0"
        ):  # a primary reports no new one
            target = f"sentinel://{view.sentinel.address}/{view.name}"
            return tool_command("failover", target, "--force", "--to", successor.address, *options)
    return None


def sentinel_reset_steps(nodes: Sequence[NodeSample]) -> tuple[Step, ...]:
    """After SENTINEL RESET, a Sentinel finds only the replicas that are linked to a primary which it reaches."""
    primaries = {node.address for node in nodes if node.role == PRIMARY and node.fields}
    views = [view for node in nodes if (view := sentinel_view(node))]
    is_reached = all(view.primary.address in primaries and not view.primary.is_down for view in views)
    if not is_reached or any(node.status.is_link_down for node in nodes):
        return ()
    return tuple(
        Step(
            f"If one is gone for good, {'wait 30 s, and ' if index else ''}have {view.sentinel.address} forget it",
            cli_command(view.sentinel.address, "SENTINEL", "RESET", view.name), phase=PREVENT,
        )
        for index, view in enumerate(views)
    )  # fmt: skip

"""The question that precedes the plan for a server which a stranger may have made a replica of their own server.

Nothing proves such a hijack: an administrator's REPLICAOF looks the same. So it raises no finding, and a plan that
exists for another reason only begins with that question. A risk or a notice is read without the plan, so its commands
are withheld if they would reach that primary.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from gossamer.ops.common.commands import Command, cli_command, restore_command
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Condition, RunDoctor, Task
from gossamer.ops.diagnosis.best_copy import is_member, was_never_linked, was_replica
from gossamer.ops.diagnosis.finding import Finding
from gossamer.ops.diagnosis.key_counts import successes
from gossamer.ops.diagnosis.recovery.role_steps import LEAVE_PLAN, conditional_steps
from gossamer.ops.diagnosis.steps import VERIFY, Step
from gossamer.ops.sampling.samples import NodeSample, Sample


def possibly_hijacked(system: str, sample: Sample, exposed: Collection[str] = ()) -> list[NodeSample]:
    """The servers that the user has named, and that replicate an address which nothing else ties to their system.

    The `exposed` servers take REPLICAOF from anyone, so they are suspect even if no client writes to them.
    """
    named = {seed for each in sample.systems for seed in each.seeds}
    nodes = {node.address: node for node in sample.nodes if node.system == system}
    hijacked = []
    for address, replicas in named_replicas(system, sample).items():
        if address not in named and not any(
            is_tied_to_primary(each, nodes.get(address), each.address in exposed) for each in replicas
        ):
            hijacked += replicas
    return hijacked


def named_replicas(system: str, sample: Sample) -> dict[str, list[NodeSample]]:
    """The replicas that the user has named, by their primary; none if Sentinels or a cluster name the primaries."""
    plain = (
        each for each in sample.systems if each.name == system and each.kind in ("single", "replication")
    )
    seeds = {seed for each in plain for seed in each.seeds}
    by_primary: dict[str, list[NodeSample]] = {}
    for node in sample.nodes if seeds else ():
        if node.system == system and node.address in seeds and node.status.is_replica:
            by_primary.setdefault(str(node.status.primary), []).append(node)
    return by_primary


def is_tied_to_primary(replica: NodeSample, primary: NodeSample | None, is_exposed: bool) -> bool:
    """Whether a replica's configuration, its history or its use shows that it belongs to its primary."""
    if is_member(replica) or not successes(replica, ("replicaof", "slaveof")):
        return True
    if was_never_linked(replica):
        return primary is not None and bool(primary.status.history_ids & replica.status.history_ids)
    if replica.status.promoted_from:
        return True
    # A full synchronization has replaced its history, so only its clients can tell.
    return not is_exposed and "errorstat_READONLY" not in replica.fields


def is_unconfirmed_primary(node: NodeSample, sample: Sample) -> bool:
    """Whether a server may be a stranger's, and so must get nothing of ours."""
    return any(str(each.status.primary) == node.address for each in possibly_hijacked(node.system, sample))


def ownership_steps(replicas: Sequence[NodeSample], passwordless: Collection[str]) -> list[Step]:
    """Free these replicas if their primaries are not the user's, and leave the plan, which trusts those."""
    steps = [step for replica in replicas for step in release_steps(replica, replica.address in passwordless)]
    if not replicas:
        return steps
    return steps + conditional_steps(foreign_condition(replicas[-1]), [LEAVE_PLAN], VERIFY)


def foreign_condition(replica: NodeSample) -> Condition:
    primary = str(replica.status.primary)
    return Condition("foreign-primary", f"If {primary} is not your server", (primary,))


def has_synchronized(replica: NodeSample) -> bool:
    """Gossamer does not report that it was never linked, so its count of the received bytes has to tell."""
    if replica.status.is_linked or "gossamer_version" not in replica.fields:
        return not was_never_linked(replica)
    return was_replica(replica)


def release_steps(replica: NodeSample, is_passwordless: bool) -> list[Step]:
    """Take a server back from a stranger, and restore the data that the stranger's has replaced."""
    address, foreign = replica.address, foreign_condition(replica)
    has_lost_data = has_synchronized(replica)
    text = f"Make {address} a primary again"
    if has_lost_data:
        text += " (the stranger's data has replaced its own)"
    own = [Step(text, cli_command(address, "REPLICAOF", "NO", "ONE"))]
    if is_passwordless:
        text = f"Shut strangers out of {address}: it has no password, so anyone could send it REPLICAOF"
        own.append(Step(text, Task("restrict-access", address)))
    steps = conditional_steps(foreign, own, VERIFY)
    if has_lost_data:
        restore = Step(
            f"Add the keys that {address} lacks, which leaves any that the stranger has put there",
            restore_command("BACKUP", address, "--keys", "*", "--ttl", "keep"),
            phase=VERIFY,
            condition=Condition("has-backup", f"{foreign.text} and you have a backup", (address,)),
        )
        steps.append(restore)
    return steps


def without_foreign_commands(finding: Finding, suspects: Sequence[NodeSample]) -> Finding:
    """Replace the steps of a risk or a notice if a command could reach the primary of a possibly hijacked server."""
    primaries = tuple(dict.fromkeys(str(each.status.primary) for each in suspects))
    if not primaries or not any(
        step.command and may_reach(step.command, primaries) for step in finding.steps
    ):
        return finding
    names = " and ".join(primaries)
    confirm = Step(
        "Run the doctor again with all addresses, to get the command",
        RunDoctor(),
        condition=Condition("own-primary", f"If you own {names}", primaries),
    )
    steps = []
    if finding.kind == kinds.NO_PASSWORD:  # without an incident, no plan asks the question
        steps = [step for each in suspects for step in release_steps(each, is_passwordless=True)]
    return replace(finding, steps=[*steps, confirm])


def may_reach(command: Command, primaries: Collection[str]) -> bool:
    """Whether a command may connect to one of these servers. Every tool but `cli` discovers the whole system."""
    return command.server in primaries if command.subcommand == "cli" else bool(command.server)

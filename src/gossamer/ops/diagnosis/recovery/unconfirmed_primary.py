"""The question that precedes the plan for a server which a stranger may have made a replica of their own server.

Nothing proves such a hijack: an administrator's REPLICAOF looks the same. So it raises no finding, and a plan that
exists for another reason only begins with that question.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from gossamer.ops.common.commands import cli_command
from gossamer.ops.diagnosis.actions import Condition, Task
from gossamer.ops.diagnosis.best_copy import is_member, was_never_linked
from gossamer.ops.diagnosis.key_counts import successes
from gossamer.ops.diagnosis.recovery.role_steps import LEAVE_PLAN, conditional_steps
from gossamer.ops.diagnosis.steps import VERIFY, Step
from gossamer.ops.sampling.samples import NodeSample, Sample


def possibly_hijacked(system: str, sample: Sample) -> list[NodeSample]:
    """The servers that the user has named, and that replicate an address which nothing else ties to their system."""
    named = {seed for each in sample.systems for seed in each.seeds}
    nodes = {node.address: node for node in sample.nodes if node.system == system}
    hijacked = []
    for address, replicas in named_replicas(system, sample).items():
        if address not in named and not any(
            is_tied_to_primary(each, nodes.get(address)) for each in replicas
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


def is_tied_to_primary(replica: NodeSample, primary: NodeSample | None) -> bool:
    """Whether a replica's configuration, its history or its use shows that it belongs to its primary."""
    if is_member(replica) or not successes(replica, ("replicaof", "slaveof")):
        return True
    if was_never_linked(replica):
        return primary is not None and bool(primary.status.history_ids & replica.status.history_ids)
    # A full synchronization has replaced its history, unless it has a former one. Then only its clients can tell.
    return bool(replica.status.promoted_from) or "errorstat_READONLY" not in replica.fields


def is_unconfirmed_primary(node: NodeSample, sample: Sample) -> bool:
    """Whether a server may be a stranger's, and so must get nothing of ours."""
    return any(str(each.status.primary) == node.address for each in possibly_hijacked(node.system, sample))


def ownership_steps(replicas: Sequence[NodeSample], passwordless: Collection[str]) -> list[Step]:
    """Free these replicas if their primaries are not the user's, and leave the plan, which trusts those."""
    steps = []
    for replica in replicas:
        address, primary = replica.address, str(replica.status.primary)
        own = [Step(f"Make {address} a primary again", cli_command(address, "REPLICAOF", "NO", "ONE"))]
        if address in passwordless:
            text = f"Shut strangers out of {address}: it has no password, so anyone could send it REPLICAOF"
            own.append(Step(text, Task("restrict-access", address)))
        foreign = Condition("foreign-primary", f"If {primary} is not your server", (primary,))
        steps += conditional_steps(foreign, [*own, LEAVE_PLAN] if replica is replicas[-1] else own, VERIFY)
    return steps

"""Decides whether a tool may overwrite or delete keys of a primary when the user has named only its replica.

In a system that fails over by itself, any node may be the primary tomorrow, so each node's address stands for the whole
system. Elsewhere a replica is a server of its own, such as a spare that someone forgot to detach.
"""

from __future__ import annotations

from gossamer.ops.common.membership import status_at
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.topology.failover_check import FailoverCheck


def unnamed_primary(check: FailoverCheck) -> Address | None:
    """The primary that would get the writes, if none of the target's addresses stands for it."""
    target, system = check.target, check.system
    primary = system.shards[0].primary
    if system.kind != "replication" or primary.role != "primary" or primary.address in target.seeds:
        return None
    history = status_at(primary.address, target.access, check.connect).replication_id
    is_direct_replica = False  # Sentinels know no replica of a replica
    for seed in target.seeds:
        status = status_at(seed, target.access, check.connect)
        if status.is_primary and status.replication_id == history:
            return None  # under another name
        if status.quorum.is_self_electing and system.is_self_electing:
            return None
        is_direct_replica |= status.primary == primary.address
    if is_direct_replica and not check.sentinels:
        check.inspect(primary.address)
    return None if is_direct_replica and check.sentinels else primary.address


def replica_refusal(check: FailoverCheck) -> str:
    """Why keys must not be overwritten or deleted through the target's addresses; empty if they may."""
    primary = unnamed_primary(check)
    return "" if primary is None else refusal_text(check.target, primary)


def refusal_text(replica: Target, primary: Address) -> str:
    return (
        f"{replica} is a replica of {primary}, and no Sentinel, group or cluster was found that would promote it. "
        f"To change the primary's keys, name {primary}; to change this server alone, first run `REPLICAOF NO ONE` on it"
    )

"""Decides which system a new backup belongs to, so that one store can hold the backups of several.

A system is a server, a primary with its replicas, or a cluster.
It is named by --system or by its entry in the targets file. Otherwise it is recognized by its
identifiers (`Manifest.identifiers`) and keeps the name of its first backup. If there is no certain match, a
backup starts a new system: that costs space, while a wrong match lets retention remove another system's
backups.
"""

from __future__ import annotations

import socket
from collections.abc import Sequence
from typing import Final

from gossamer.ops.backup.evidence import ShardReport
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.discovery import System
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.targets import Address, Target, TargetError, parse_target
from gossamer.ops.data.live_source import identifiers_in
from gossamer.ops.stores.backup_records import Manifest, matching_backup, unused_name

LOCAL_HOSTS: Final = ("localhost", "::1", "")


def identify(
    manifest: Manifest,
    earlier: Sequence[Manifest],
    target: Target,
    system: System,
    reports: Sequence[ShardReport],
) -> None:
    """Record the identifiers of a new backup and, unless it has one, the name of its system."""
    own = [f"replication {shard.replication_id}" for shard in manifest.shards if shard.replication_id]
    own += [f"node {node.node_id}" for node in system.nodes() if node.node_id]
    # A clone may have these too. `recorded` is for the next backup to find; `inherited` is looked for now.
    recorded = [name for report in reports if (name := report.quorum_identifier())]
    inherited = []
    if system.kind != "cluster":
        manifest.primary = str(system.shards[0].primary.address)
        # If it is down, the snapshot came from a replica, and its replication ID is enough.
        fields = reports[0].primary
        own += [each for each in identifiers_in(fields) if not each.startswith("endpoint ")]
        members = sorted(qualified(node.address) for node in system.nodes())
        if len(members) > 1:
            recorded.append(f"members {', '.join(members)}")
        inherited = [
            *recorded,
            f"replication {fields.history().previous_id}",
            f"replica {fields.run_id}",
        ]
        if system.is_self_electing:
            inherited += [f"address {member}" for member in members]
        recorded += [f"replica {info.run_id}" for info in reports[0].replicas if info.run_id]
    suffix = f"/{system.sentinel_name}" if system.sentinel_name else ""
    address = f"address {target if target.name else qualified(target.seeds[0])}{suffix}"
    manifest.identifiers = sorted({*own, *recorded, address})
    if manifest.system or target.name:
        manifest.system, manifest.is_named = manifest.system or str(target), True
        return
    found = matching_backup(earlier, own) or matching_backup(earlier, [address, f"address {target}{suffix}"])
    if found is None:
        found = matching_backup(earlier, inherited)
        if found is not None and runs_elsewhere(found, target, reports[0]):
            found = None
    manifest.system = found.system if found else unused_name(f"{target}{suffix}", earlier)


def qualified(address: Address) -> str:
    """An address that means the same on every machine that writes to the store."""
    is_local = address.host in LOCAL_HOSTS or address.host.startswith("127.")
    return f"{address} on {socket.gethostname()}" if is_local else str(address)


def runs_elsewhere(backup: Manifest, target: Target, report: ShardReport) -> bool:
    """Distinguish a clone from a failover: after cloning, the backup's primary still serves, apart from these servers.

    The address comes from the store, so it is never sent a password.
    """
    if any(f"process {info.run_id}" in backup.identifiers for info in report.replicas):
        return False
    try:
        address = parse_target((backup.primary or backup.shards[0].node).lstrip("@")).seeds[0]
        if address in [node.address for node in report.shard.nodes()]:
            return False
        with Connection(address, target.access.without_login()) as connection:
            status = status_of(connection)
        is_apart = status.replication_id != report.foremost().identifier("master_replid")
        return is_apart and (status.is_primary or status.is_linked)
    except Unreachable:
        return False
    except Refused, TargetError:
        return True

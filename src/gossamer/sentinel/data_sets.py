"""Compares the data sets of a primary and its replicas, from INFO, to choose the replica to promote.

Offsets of different replication histories cannot be compared, and a replica that restarted from its AOF may
report none.
"""

from __future__ import annotations

from typing import Final

from gossamer.base.copies import has_collapsed
from gossamer.base.info import key_count, number_in
from gossamer.base.limits import REPLICA_HARD_BYTES
from gossamer.sentinel.core import SentinelCore
from gossamer.sentinel.instances import ROLE_PRIMARY, ROLE_REPLICA, Instance

RESTARTED_WITHIN_S: Final = 300
REFUSAL_VALID_MS: Final = 5000


def read_info(core: SentinelCore, instance: Instance, fields: dict[str, str]) -> None:
    instance.keys = key_count(fields)
    instance.replication_id = fields.get("master_replid", "")
    instance.stream_offset = number_in(fields, "master_repl_offset", 0)
    instance.refuses_primary = "master_sync_refused" in fields
    instance.has_quorum_log = "quorum_group" in fields
    uptime_s = number_in(fields, "uptime_in_seconds", RESTARTED_WITHIN_S)
    instance.is_unguarded_restart = uptime_s < RESTARTED_WITHIN_S and "safe_start_state" not in fields
    # The primary's INFO is the older one, so the lag is at least this. A quorum's member fetches what it lacks.
    primary = instance.primary
    lacks_much = (
        primary is not None
        and not instance.has_quorum_log
        and primary.replication_id == instance.replication_id
        and primary.stream_offset - instance.stream_offset > REPLICA_HARD_BYTES
    )
    instance.far_behind_since_ms = (instance.far_behind_since_ms or core.now_ms) if lacks_much else 0


def refuses_primary(core: SentinelCore, replica: Instance) -> bool:
    """Whether a replica with `safe-start-guard` has just reported that its primary has less data than it has."""
    primary = replica.primary
    return (
        replica.refuses_primary
        and primary is not None
        and replica.role_reported == ROLE_REPLICA
        and abs(core.now_ms - replica.info_refreshed_ms) < REFUSAL_VALID_MS
        and core.is_at(primary, replica.replica_primary_host, replica.replica_primary_port)
    )


def has_lost_data(core: SentinelCore, primary: Instance) -> bool:
    """Whether a primary counts as down because it restarted without its data.

    A primary with `safe-start-guard` detects that itself, and fails PING. A primary that restarted long ago does
    not count: it has too many new writes to be replaced by a replica that reconnects late.
    """
    if not primary.is_unguarded_restart or primary.role_reported != ROLE_PRIMARY:
        return False
    return any(
        refuses_primary(core, each) and each.replica_priority != 0 for each in primary.replicas.values()
    )


def is_outside_group(primary: Instance, replica: Instance) -> bool:
    """Whether the servers form a `durability quorum` group without this replica, and so would not follow it."""
    if replica.has_quorum_log or (primary.info_refreshed_ms and b"\nquorum_state:" not in primary.info):
        return False
    return primary.has_quorum_log or any(each.has_quorum_log for each in primary.replicas.values())


def is_far_behind(replica: Instance, others: list[Instance]) -> bool:
    """Whether a replica is still catching up, so that its priority must not cost minutes of writes."""
    return any(
        other.replication_id == replica.replication_id != ""
        and other.replica_offset - replica.replica_offset > REPLICA_HARD_BYTES
        for other in others
    )


def has_worse_data(core: SentinelCore, replica: Instance, others: list[Instance]) -> bool:
    """Whether a replica should be skipped, whatever its priority and offset.

    It is skipped if it synced from a primary that lost its data, or has never synced and lacks most of the keys.
    """
    primary = replica.primary
    if refuses_primary(core, replica) or primary is None:
        return False
    if has_lost_data(core, primary):
        return any(refuses_primary(core, other) for other in others)
    return any(
        has_collapsed(other.keys, replica.keys)
        and (replica.replica_offset <= 1 or refuses_primary(core, other))
        for other in others
    )

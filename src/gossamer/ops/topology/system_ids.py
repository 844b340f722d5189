"""What the marker of an unfinished restore or copy records about its source and its target.

By the next run, an address may lead to another system, or to a clone that has the marker too. Outside a cluster or a
quorum, a restart may change all of these IDs, so a system that is not recognized may still be the same.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from gossamer.ops.common.discovery import System
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.reports import Info
from gossamer.ops.topology.identity import node_ids_of


def system_ids(system: System, primaries: Iterable[Info]) -> list[str]:
    if system.kind == "cluster":
        return sorted(f"node {each}" for each in node_ids_of(system))
    found: set[str | None] = set()
    for status in map(ReplicationStatus, primaries):
        found |= {status.info.run_id, status.replication_id, status.promoted_from, status.quorum.group}
    return sorted(filter(None, found))


def ids_of_sides(source_ids: list[str], target: System, primaries: Iterable[Info]) -> dict[str, list[str]]:
    return {"source": source_ids, "target": system_ids(target, primaries)}


def unrecognized_sides(recorded: Mapping[str, object], current: Mapping[str, list[str]]) -> list[str]:
    return [side for side, ids in current.items() if may_be_other_system(recorded.get(side), ids)]


def may_be_other_system(recorded: object, current: list[str]) -> bool:
    """False without a record, as for a backup, a service without IDs, or a marker of an earlier release."""
    if not isinstance(recorded, list) or not recorded:
        return False
    shared = sum(each in current for each in recorded)
    is_cluster = str(recorded[0]).startswith("node ")  # a node takes its ID into its next cluster
    return 2 * shared <= len(recorded) if is_cluster else not shared

"""Replica migration: a shard without replicas gets one from the shard that has the most.

The replica with the smallest id moves. It goes to a primary that once had replicas, and has had none for five
seconds. `cluster-migration-barrier` replicas stay with the old primary.
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.event_log import LOG_WARNING
from gossamer.cluster import roles
from gossamer.cluster.core import Core
from gossamer.cluster.nodes import Node, is_suspect
from gossamer.cluster.wire import MIGRATE_TO

ORPHAN_MS: Final = 5000


def migrate_if_needed(core: Core) -> None:
    """Move this replica to an orphaned primary if needed; called once a second."""
    if core.group.exists() or core.group.lacks_log():
        return  # its shard needs it for a majority
    state = core.state
    myself = state.myself
    most: i64 = 0
    orphan: Node | None = None
    for node in state.order:
        if not node.is_primary():
            continue
        working: i64 = node.working_replicas()
        if working == 0 and not node.is_failed() and node.slot_count > 0 and node.flags & MIGRATE_TO:
            if node.orphaned_ms == 0:
                node.orphaned_ms = core.now_ms
            if orphan is None and not is_regaining_replicas(core, node):
                orphan = node
        else:
            node.orphaned_ms = 0
        most = max(most, working)
    if orphan is None or most < 2 or not state.is_ok or not state.settings.allow_replica_migration:
        return
    if core.now_ms - orphan.orphaned_ms <= ORPHAN_MS or not should_migrate(core, most):
        return
    core.log(LOG_WARNING, b"Migrating to orphaned master %b" % orphan.node_id)
    assert myself.primary is not orphan
    roles.follow(core, orphan)


def is_regaining_replicas(core: Core, primary: Node) -> bool:
    """Whether running nodes of its shard are still listed in their roles from before a failover.

    Their next heartbeats correct that, but may take longer than `ORPHAN_MS`.
    """
    for node in core.state.order:
        former = node if node.primary is None else node.primary
        if node.shard_id == primary.shard_id != b"" and former.slot_count == 0 and not is_suspect(node):
            if node.offset_ms <= primary.orphaned_ms:
                return True
    return False


def should_migrate(core: Core, most: i64) -> bool:
    """Whether this replica is the one that should move, and enough replicas would remain."""
    state = core.state
    myself = state.myself
    primary = myself.primary
    if primary is None or primary.working_replicas() != most:
        return False
    left: i64 = 0
    for replica in primary.replicas:
        if not is_suspect(replica):
            left += 1
    if left <= state.settings.migration_barrier:
        return False
    for node in state.order:
        if node.is_primary() and node.working_replicas() == most:
            for replica in node.replicas:
                if replica.node_id < myself.node_id and not replica.is_failed():
                    return False
    return True

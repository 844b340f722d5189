"""Nodes that have changed their shard, and do not have its data yet.

Owns `State.unsynced`, which nodes.conf keeps. A replica lists itself, and a primary lists its replicas. Such a node has
the keys and the replication offset of its former shard. So it requests no votes by itself, and a restarted primary
does not take that offset for writes that it has lost. A restarted primary also lists the replicas that reported too
late to replace its data.
"""

from __future__ import annotations

from gossamer.cluster.core import Core
from gossamer.cluster.nodes import Node


def record(core: Core, node: Node) -> None:
    if not core.backend.has_shard_data(node):
        core.state.unsynced.add(node.node_id)
        core.unsaved = True


def on_new_replica(core: Core, node: Node) -> None:
    """Before a node is listed as this one's replica. Nodes of one shard do not always have one shard ID."""
    myself = core.state.myself
    former = node if node.primary is None else node.primary
    if node.shard_id != myself.shard_id and not former.replaced_epoch and former.primary is not myself:
        record(core, node)


def update(core: Core) -> None:
    """Drop the nodes that have synchronized, or have another role now."""
    state = core.state
    for node_id in list(state.unsynced):
        node = state.nodes.get(node_id)
        if node is not None and node.is_replica() and (node is state.myself or node.primary is state.myself):
            if not core.backend.has_shard_data(node):
                continue
        state.unsynced.remove(node_id)
        core.unsaved = True

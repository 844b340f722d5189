"""Keeps a node with `durability quorum` in its shard while it has no log, for example after the loss of its disk.

Such a shard is a Raft group (docs/design/quorum.md), and the group's ID is in its log. By the usual rule, a node
without the log would follow whichever node takes the shard's last slot. That could be a node of another shard, if
nodes.conf has missed a slot migration. So the node remembers the other nodes of its shard, and follows only a new owner
that is one of them, their primary, or in their group.
"""

from __future__ import annotations

from gossamer.cluster import roles
from gossamer.cluster.core import Core
from gossamer.cluster.nodes import Node


def update(core: Core) -> None:
    """At the start and at every tick: remember the shard's nodes, and follow the successor once it is known."""
    if not core.group.lacks_log():
        if core.shard_peers:
            core.forget_shard()
        return
    follow_successor(core)
    primary = core.state.my_primary()
    core.shard_peers.update([node.node_id for node in [primary, *primary.replicas]])


def known_peers(core: Core) -> list[Node]:
    """The remembered nodes that could identify a successor. Without any, the usual rule applies."""
    state = core.state
    if not core.shard_peers:
        return []
    peers = [node for node in state.order if node.node_id in core.shard_peers]
    return [node for node in peers if node is not state.myself and node is not state.my_primary()]


def is_of_shard(node: Node, peers: list[Node]) -> bool:
    for peer in peers:
        if peer is node or peer.primary is node or (peer.groups and peer.groups[0] in node.groups):
            return True
    return False


def follow_successor(core: Core) -> bool:
    """Follow a node of this shard that has taken its slots; False if there is none.

    A primary without a log serves nothing, so it does not wait until its remaining slots are claimed too.
    """
    state = core.state
    primary = state.my_primary()
    for node_id in sorted(core.new_owners):
        node = state.nodes.get(node_id)
        if node is not None and node.votes() and is_of_shard(node, known_peers(core)):
            if primary.slot_count == 0 or (primary is state.myself and node.is_in_group):
                roles.follow_in_shard(core, node)
                return True
    return False

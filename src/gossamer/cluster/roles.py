"""Roles: those that other nodes report, and this node's own changes between primary and replica.

Invariants: a replica has no slots; its migrating and importing slots are its primary's. This node's flags,
its position in the cluster and its replication change together, and only here.
"""

from __future__ import annotations

from gossamer.base.event_log import LOG_WARNING
from gossamer.cluster import unsynced
from gossamer.cluster.core import Core, Election, ManualFailover
from gossamer.cluster.nodes import Node
from gossamer.cluster.wire import MIGRATE_TO, NO_ID, PRIMARY, REPLICA, Message, slots_of


def predates_promotion(core: Core, message: Message, sender: Node) -> bool:
    """Whether a heartbeat is from before the failover that its sender has won. Two nodes' links can reorder packets."""
    if message.primary == NO_ID or sender.slot_count == 0 or message.config_epoch >= sender.config_epoch:
        return False
    replaced = core.state.nodes.get(message.primary)
    if replaced is None or replaced.slot_count > 0:
        return False
    return message.current_epoch <= sender.config_epoch and message.slots == sender.slots


def read_role(core: Core, message: Message, sender: Node) -> None:
    """Apply the role in a heartbeat: primary, or replica of which node."""
    state = core.state
    if message.primary == NO_ID:
        record_primary(core, sender)
        return
    primary = state.nodes.get(message.primary)
    if sender.is_primary():
        give_up_slots(core, message, sender, primary)
        sender.flags = sender.flags & ~(PRIMARY | MIGRATE_TO) | REPLICA
        core.changed()
    elif not sender.is_replica():
        sender.flags |= REPLICA
    if primary is not None and primary is not sender and sender.primary is not primary:
        is_new: bool = sender.primary is None and primary is not state.my_primary()
        if primary is state.myself:
            unsynced.on_new_replica(core, sender)
        state.attach(sender, primary)
        if is_new:
            core.is_outdated = True
        else:
            core.unsaved = True


def give_up_slots(core: Core, message: Message, sender: Node, primary: Node | None) -> None:
    """Assign the slots of a primary that has become a replica to its new primary, without waiting for a claim."""
    state = core.state
    if primary is None or primary is state.myself or primary is sender:
        for slot in slots_of(sender.slots):
            state.set_owner(slot, None)
        return
    record_primary(core, primary)
    if message.config_epoch > primary.config_epoch:
        state.record_given_up(primary, message.slots)
        primary.config_epoch = message.config_epoch
    for slot in slots_of(sender.slots):
        is_claimed: bool = message.slots[slot >> 3] >> (slot & 7) & 1 != 0
        state.set_owner(slot, primary if is_claimed else None)
    state.follow_successor(sender, primary)


def record_primary(core: Core, node: Node) -> None:
    """Record that a node is now a primary."""
    if node.is_primary():
        return
    if node.primary is not None:
        core.state.detach(node)
        if node is not core.state.myself:
            node.flags |= MIGRATE_TO
    node.flags = node.flags & ~REPLICA | PRIMARY
    core.changed()


def follow(core: Core, primary: Node) -> None:
    """Become a replica of that node."""
    state = core.state
    myself = state.myself
    assert primary is not myself and myself.slot_count == 0
    is_same_shard: bool = primary.shard_id == myself.shard_id
    former = myself.primary
    # The replicas of a primary without a shard id have ids of their own.
    changes_shard: bool = not is_same_shard and primary.shard_id != b"" and former is not primary
    if former is not None and not former.shard_id:
        changes_shard = False
    if myself.is_primary():
        myself.flags = myself.flags & ~(PRIMARY | MIGRATE_TO) | REPLICA
        if not state.settings.compat.replicates_setslot or not is_same_shard:
            state.close_slots()
    if state.handovers and primary.shard_id and not is_same_shard:
        state.handovers = {}
        core.backend.handovers_changed()
    for record in state.handovers.values():
        record.abort()  # until the new primary sends its records
    myself.term = state.current_epoch
    core.refused_until_ms = 0
    state.attach(myself, primary)
    if primary.shard_id:
        myself.shard_id = primary.shard_id
    core.backend.follow(primary.ip, primary.port)
    if changes_shard:
        unsynced.record(core, myself)
        core.backend.forget_history()
    core.left_slots.clear()
    core.forget_shard()
    if not is_same_shard:
        state.imported.clear()
    core.election = Election()  # votes for replacing another primary do not count for this one
    end_manual_failover(core)
    core.changed()


def follow_in_shard(core: Core, successor: Node) -> None:
    """Become a replica of this shard's new primary, with `durability quorum`.

    The new primary restores the shard's slots from the replicated log (logged_slots.py).
    """
    state = core.state
    core.log(LOG_WARNING, b"Reconfiguring myself as a replica of %b, of my shard" % successor.node_id)
    for slot in slots_of(state.myself.slots):
        state.set_owner(slot, None)
    state.close_slots()
    follow(core, successor)


def leave_replica(core: Core) -> None:
    """If this node's primary is itself a replica, replicate that node's primary instead: the middle node may fail."""
    primary = core.state.myself.primary
    primary_of_primary = None if primary is None else primary.primary
    if primary_of_primary is None or primary_of_primary is core.state.myself:
        return
    if core.group.exists() and not core.group.contains(primary_of_primary):
        return  # with `durability quorum`, a node changes its shard only by CLUSTER REPLICATE
    text = b"I'm a sub-replica! Reconfiguring myself as a replica of grandmaster %b"
    core.log(LOG_WARNING, text % primary_of_primary.node_id)
    follow(core, primary_of_primary)


def promote(core: Core) -> None:
    """Become a primary, with the data that this node has."""
    record_primary(core, core.state.myself)
    core.forget_shard()
    core.backend.promote()


def end_manual_failover(core: Core) -> None:
    """End a manual failover, and resume writes if they were paused for it."""
    if core.manual.is_paused:
        core.backend.resume_writes()
    core.manual = ManualFailover()

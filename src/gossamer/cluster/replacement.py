"""What a primary knows of a failover that has replaced it. succession.py is the other nodes' side.

Owns `Core.replaced_epoch` and `Core.successor_id`; ownership.py acts on them. The claims alone do not show a failover:
if the successor has given slots away, they go straight to another shard, as if their migration had ended too early.
The evidence is that one of this node's replicas claims its slots, or that a Gossamer node reports the failover:

    EXT_REPLACED   EPOCH

With `durability quorum`, the log decides instead (logged_slots.py, former_shard.py).
"""

from __future__ import annotations

from mypy_extensions import i64

from gossamer.base.numbers import is_int64, to_int64
from gossamer.cluster.core import Core
from gossamer.cluster.nodes import Node, common
from gossamer.cluster.wire import EXT_REPLACED, NO_ID, NO_SLOTS, Message


def applies(core: Core) -> bool:
    return core.state.myself.is_primary() and not core.group.exists() and not core.group.lacks_log()


def read_heartbeat(core: Core, message: Message, sender: Node) -> bool:
    """Look for evidence, before the sender's role is read. Returns whether there was any."""
    myself = core.state.myself
    is_reported: bool = False
    for extension in message.extensions:
        if extension.kind == EXT_REPLACED and is_int64(extension.text()) and applies(core):
            epoch: i64 = to_int64(extension.text())
            if epoch > myself.term:  # otherwise the sender has missed this node's later election
                core.replaced_epoch = epoch
                is_reported = True
    if sender.primary is not myself or message.primary != NO_ID or not applies(core):
        return is_reported
    was_asked: bool = core.is_silent and core.backend.offset_asked_by(sender) > 0
    if was_asked or (is_reported and (myself.slot_count > 0 or len(core.state.importing) > 0)):
        core.successor_id = sender.node_id
    elif myself.slot_count == 0 and message.slots != NO_SLOTS and not has_imported_keys(core):
        if message.term > myself.term:  # it has taken this empty shard over, and was given slots since
            core.successor_id = sender.node_id
    read_claim(core, sender, message.config_epoch, message.slots)
    return is_reported or core.successor_id == sender.node_id


def has_imported_keys(core: Core) -> bool:
    return any([core.backend.holds_keys(slot) for slot in core.state.importing])


def read_claim(core: Core, node: Node, config_epoch: i64, claimed: bytes) -> None:
    """Record a failover if a node that is still listed as this one's replica wins its slots."""
    myself = core.state.myself
    if node.primary is myself and config_epoch > myself.config_epoch and applies(core):
        if common(claimed, myself.slots) != NO_SLOTS:
            core.replaced_epoch = config_epoch
            core.successor_id = node.node_id


def has_stale_keys(core: Core, claimant: Node) -> bool:
    """Whether `claimant` has its slots from this node's successor, so that the keys here are an old copy.

    To a third node, an empty primary that imports the last slots of this one can look like a successor.
    """
    return core.replaced_epoch > core.state.myself.term and claimant.term != core.replaced_epoch


def successor(core: Core) -> Node | None:
    """The former replica that has replaced this node, if it is still a primary."""
    node = core.state.nodes.get(core.successor_id)
    return node if node is not None and node.is_primary() else None

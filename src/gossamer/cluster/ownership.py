"""Which node owns which slot: claims of primaries are compared with what is known, by config epoch.

    a slot goes to a primary that claims it with a greater config epoch than its owner's, or if nobody has it
    if a slot that this node imports gets another owner, the import goes on from that one
    if a slot goes back to a source that never gave it up, its keys stay, and the import is open again
    a node whose claim is old is told of the newer one (UPDATE)

A primary whose last slot went to another one becomes its replica; a primary that lost only some of its slots
deletes their keys.
"""

from __future__ import annotations

from typing import Final

from librt.strings import read_i64_le
from mypy_extensions import i64

from gossamer.base.event_log import LOG_VERBOSE, LOG_WARNING
from gossamer.cluster import left_keys, roles
from gossamer.cluster.core import Core
from gossamer.cluster.nodes import Node, slots_of, without
from gossamer.cluster.wire import UPDATE, Message

OCTETS: Final = 2048


def read_claim(core: Core, message: Message, sender: Node) -> None:
    """A heartbeat says what the sender's shard serves."""
    if sender is core.state.myself.primary:
        left_keys.keep_claimed(core, message.slots)
    if core.imported and sender.node_id in core.imported:
        forget_given(core, sender, message.slots)
    primary = sender if sender.is_primary() else sender.primary
    if primary is None or primary.slots is message.slots or primary.slots == message.slots:
        if primary is sender and core.state.not_claimed:  # it may claim again what it had left out
            core.state.not_claimed = {slot for slot in core.state.not_claimed if not sender.owns(slot)}
        return
    if sender.is_primary():
        take_claim(core, sender, message.config_epoch, message.slots)
    if primary.slots != message.slots:
        answer_old_claim(core, message, sender)


def forget_given(core: Core, source: Node, claimed: bytes) -> None:
    """A source that no longer claims a slot knows that this node has it."""
    slots = {slot for slot in core.imported.pop(source.node_id) if claimed[slot >> 3] >> (slot & 7) & 1}
    if slots:
        core.imported[source.node_id] = slots


def is_taken_back(core: Core, source: Node, slot: i64) -> bool:
    """Whether the slot's source got a newer epoch before it heard that the move had ended. The keys are only here."""
    slots = core.imported.get(source.node_id)
    return slots is not None and int(slot) in slots and core.door.holds_keys(slot)


def take_claim(core: Core, node: Node, config_epoch: i64, claimed: bytes) -> None:
    """Accept what is new in a claim, and act on it."""
    state = core.state
    myself = state.myself
    if node is myself:
        return
    if state.is_in_doubt() and config_epoch <= myself.config_epoch:
        doubted = without(myself.slots, state.without_doubted(myself.slots))
        claimed = without(claimed, doubted)  # unheard.py decides on these
    my_primary = state.my_primary()
    owners = state.owners
    taken: list[int] = []
    losers: list[Node] = []
    from_us: i64 = 0
    lost: list[int] = []  # slots that this shard loses although this node has keys of them
    index: i64 = 0
    while index < OCTETS:
        word: i64 = read_i64_le(claimed, index)
        held: i64 = read_i64_le(node.slots, index)
        if word == held and not state.not_claimed:
            index += 8
            continue
        bit: i64 = 0
        while bit < 64:
            slot: i64 = index * 8 + bit
            if word >> bit & 1:
                owner = owners[slot]
                if owner is node:
                    state.not_claimed.discard(slot)
                elif state.is_unclaimed(slot) or (owner is not None and state.epoch_of(owner) < config_epoch):
                    if owner is not None and owner is not myself and owner not in losers:
                        losers.append(owner)
                    taken.append(int(slot))
                    if owner is myself and is_taken_back(core, node, slot):
                        state.importing[slot] = node
                        core.log(LOG_WARNING, b"Slot %d is open again: its source has a newer epoch." % slot)
                    elif owner is my_primary:
                        from_us += 1
                        if (owner is myself or slot not in state.not_claimed) and core.door.holds_keys(slot):
                            lost.append(int(slot))
            elif held >> bit & 1:
                state.not_claimed.add(slot)
            bit += 1
        index += 8
    if taken:
        state.take_over(node, taken, claimed)
        for slot in taken:
            state.migrating.pop(slot, None)
            if slot in state.importing:
                state.importing[slot] = node
        for loser in losers:
            if loser.slot_count == 0:
                state.follow_successor(loser, node)
        core.changed()
        core.door.slots_changed(taken)
    follow_the_slots(core, node, my_primary, from_us, lost)


def follow_the_slots(core: Core, node: Node, my_primary: Node, from_us: i64, lost: list[int]) -> None:
    """After slots went to `node`: this node may have nothing left to serve."""
    state = core.state
    if (
        from_us
        and my_primary.slot_count == 0
        and (state.settings.allow_replica_migration or node.slot_count == from_us)
    ):
        text = b"Configuration change detected. Reconfiguring myself as a replica of %b"
        core.log(LOG_WARNING, text % node.node_id)
        roles.follow(core, node)
    elif my_primary is not state.myself:
        core.left_slots.update(lost)
    elif lost:
        # The replicas hear it first. Else one could be elected for these slots, and have no keys of them.
        for replica in my_primary.replicas:
            send_update(core, replica, node)
        core.door.delete_keys(lost)


def answer_old_claim(core: Core, message: Message, sender: Node) -> None:
    """If a slot that the sender claims has a newer owner, tell the sender."""
    claimed = without(message.slots, sender.slots) if sender.is_primary() else message.slots
    for slot in slots_of(claimed):
        owner = core.state.owners[slot]
        if owner is None or owner is sender or slot in core.state.not_claimed:
            continue
        if owner is core.state.myself and core.state.is_in_doubt():
            continue
        if owner.config_epoch > message.config_epoch:
            text = b"Node %b has old slots configuration, sending an UPDATE message about %b"
            core.log(LOG_VERBOSE, text % (sender.node_id, owner.node_id))
            send_update(core, sender, owner)
            return


def send_update(core: Core, receiver: Node, owner: Node) -> None:
    """Tell a node what another one claims."""
    if receiver.link is not None:
        update = core.new_message(UPDATE)
        update.about = owner.node_id
        update.about_epoch = owner.config_epoch
        update.about_slots = owner.slots
        core.send(receiver.link, update)


def on_update(core: Core, message: Message) -> None:
    """Another node knows of a newer claim."""
    node = core.state.nodes.get(message.about)
    if node is None or node is core.state.myself or node.config_epoch >= message.about_epoch:
        return
    if node.is_replica():
        roles.note_primary(core, node)
    node.config_epoch = message.about_epoch
    core.changed()
    take_claim(core, node, message.about_epoch, message.about_slots)

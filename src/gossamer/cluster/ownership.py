"""Slot ownership: the slots that a primary claims in its packets are compared with the known owners by config epoch.

- A slot goes to a primary that claims it with a greater config epoch than its owner's, or if it has no owner.
- If a slot that this node is importing changes owner, the import continues from the new owner.
- If a slot returns to a source that never gave it up, its keys are kept and the slot is importing again. The
  same holds for keys left in a migrating slot when the target claims it, unless a failover has replaced this node.
- A node with a stale claim is sent the newer one (UPDATE).

A primary that loses its last slot becomes a replica of its successor (replacement.py), or else of the new owner; one
that loses only some slots deletes their keys. For slots in a handover, the last step of an atomic migration
(migration/handover.py), both are deferred until it ends.

The scenarios that comments name are simulator tests in tests/sim/cluster/.
"""

from __future__ import annotations

from typing import Final

from librt.strings import read_i64_le
from mypy_extensions import i64

from gossamer.base.event_log import LOG_VERBOSE, LOG_WARNING
from gossamer.cluster import epochs, former_shard, imported, left_keys, replacement, roles, succession
from gossamer.cluster.core import Core
from gossamer.cluster.nodes import Node, State, bitmap_of, common, without
from gossamer.cluster.wire import NO_SLOTS, REFUSES_CLAIM, UPDATE, Message, slots_of

OCTETS: Final = 2048  # the size of a slot bitmap in bytes


def read_claim(core: Core, message: Message, sender: Node) -> None:
    """Apply the slot claim in a heartbeat."""
    if sender is core.state.myself.primary:
        left_keys.keep_claimed(core, message.slots)
    if core.state.imported and sender.node_id in core.state.imported:
        imported.read_claim(core, sender, message.slots)
    if core.state.importing and core.state.not_claimed:
        adopt_released(core, message, sender)
    primary = sender if sender.is_primary() else sender.primary
    if primary is None or primary.slots is message.slots or primary.slots == message.slots:
        if primary is sender and core.state.not_claimed:  # it may have resumed claiming some slots
            core.state.not_claimed = {slot for slot in core.state.not_claimed if not sender.owns(slot)}
        return
    if sender.is_primary():
        apply_claim(core, sender, message.config_epoch, message.slots)
        succession.defend(core, sender, message.slots)
        for owner in succession.outranked_owners(core.state, sender, message.slots):
            if owner is not core.state.myself or not core.state.is_verifying_claim():
                send_update(core, sender, owner, REFUSES_CLAIM)
    if primary.slots != message.slots:
        answer_old_claim(core, message, sender)


def adopt_released(core: Core, message: Message, source: Node) -> None:
    """Finish an import whose SETSLOT NODE reached only the source. Needs two packets, as one may be stale."""
    state = core.state
    if not (state.settings.compat.replicates_setslot and state.myself.is_primary() and source.is_primary()):
        return
    if message.config_epoch < source.config_epoch or state.handovers:
        return
    if core.group.exists() and not core.group.is_leading():
        return
    released = slots_of(without(source.slots, message.slots))
    slots = [slot for slot in released if slot in state.not_claimed and state.importing.get(slot) is source]
    if slots:
        epochs.bump(core)
        for slot in slots:
            core.log(LOG_WARNING, b"Taking importing slot %d: its source no longer claims it." % slot)
            imported.record(core, source, slot)
            del state.importing[slot]
        state.assign_slots(state.myself, slots, b"")
        core.changed()
        core.announcement_due = True


def has_only_copy(core: Core, claimant: Node, slot: i64) -> bool:
    """Whether `claimant` wins a slot in the middle of a key-by-key migration, while keys of it are here."""
    is_moving = imported.is_from(core, claimant, slot) or core.state.migrating.get(slot) is claimant
    return is_moving and core.backend.holds_keys(slot) and not replacement.has_stale_keys(core, claimant)


def on_replaced(core: Core) -> None:
    """Act on evidence of this node's replacement that comes after the loss of its slots, or while it has none."""
    state = core.state
    stale: dict[Node, list[int]] = {}
    for slot in sorted(core.reopened):
        owner = state.importing.get(slot)
        if owner is not None and replacement.has_stale_keys(core, owner):
            stale.setdefault(owner, []).append(slot)
            core.reopened.discard(slot)
            del state.importing[slot]
            core.changed()
    successor = replacement.successor(core)
    if successor is not None and state.myself.slot_count == 0 and is_replaced(state, state.myself, successor):
        become_replica(core, successor)
    for node, slots in stale.items():
        if state.myself.is_primary():
            follow_the_slots(core, node, state.myself, len(slots), slots)


def apply_claim(core: Core, node: Node, config_epoch: i64, claimed: bytes) -> None:
    """Accept what is new in a claim, and act on it."""
    state = core.state
    myself = state.myself
    if node is myself:
        return
    if state.is_verifying_claim() and config_epoch <= myself.config_epoch:
        unverified = without(myself.slots, state.without_unverified(myself.slots))
        claimed = without(claimed, unverified)  # migration/unconfirmed.py decides who owns these slots
    taken = slots_won(state, node, succession.claim_epoch(node, config_epoch), claimed)
    if not taken:
        return
    my_primary = state.my_primary()
    losers: list[Node] = []
    from_us: i64 = 0
    reopened: bool = False
    lost: list[int] = []  # slots that this shard loses, and whose keys must not stay here
    for slot in taken:
        owner = state.owners[slot]
        if owner is not None and owner is not myself and owner not in losers:
            losers.append(owner)
        if owner is my_primary:
            from_us += 1
        if state.handover_of(slot) is not None:
            continue
        if owner is my_primary and node.slot_count == 0 and slot not in state.migrating:
            # The claimant succeeds this shard's primary, even if it was last seen in the other shard.
            for record in state.handovers.values():
                record.peers.discard(node.node_id)
        if core.group.exists():
            if owner is myself and core.group.is_leading() and not core.group.contains(node):
                if core.backend.holds_keys(slot) or imported.is_from(core, node, slot):
                    state.keep_reclaimable(slot, node)
        elif owner is my_primary and has_only_copy(core, node, slot):
            if owner is myself:
                reopened = True
                core.reopened.add(slot)
                state.importing[slot] = node
                core.log(
                    LOG_WARNING, b"Slot %d is open again: its new owner lacks keys that are here." % slot
                )
        elif owner is my_primary:
            if owner is myself or slot not in state.not_claimed:
                lost.append(slot)
        elif node is my_primary and owner is not None and owner.shard_id != myself.shard_id:
            imported.record(core, owner, slot)  # this replica may have to defend the keys after a failover
    transfer(state, node, taken, claimed, losers)
    if from_us and node.term > myself.term:
        core.refused_until_ms = 0  # the successor has its slots; any that are left can be served
    core.changed()
    core.backend.slots_changed(taken)
    follow_the_slots(core, node, my_primary, i64(0) if reopened else from_us, lost)


def transfer(state: State, node: Node, taken: list[int], claimed: bytes, losers: list[Node]) -> None:
    """Record the slots' new owner. Open migrations continue with it."""
    had_no_slots: bool = node.slot_count == 0
    state.assign_slots(node, taken, claimed)
    for slot in taken:
        if not (state.settings.compat.replicates_setslot and node.shard_id == state.myself.shard_id):
            state.migrating.pop(slot, None)
        if slot in state.importing:
            state.importing[slot] = node
    for loser in losers:
        if loser.slot_count == 0:
            state.follow_successor(loser, node)
            if had_no_slots and node.term > loser.config_epoch:
                succession.record_replaced(loser, node.term)


def slots_won(state: State, node: Node, config_epoch: i64, claimed: bytes) -> list[int]:
    """The slots that a claim wins from other nodes. Also records those that the node has stopped claiming."""
    taken: list[int] = []
    index: i64 = 0
    while index < OCTETS:
        word: i64 = read_i64_le(claimed, index)
        held: i64 = read_i64_le(node.slots, index)
        if word == held and (word == 0 or not state.not_claimed):
            index += 8
            continue
        bit: i64 = 0
        while bit < 64:
            slot: i64 = index * 8 + bit
            if word >> bit & 1:
                owner = state.owners[slot]
                if owner is node:
                    state.not_claimed.discard(slot)
                elif state.is_unclaimed(slot) or (owner is not None and state.epoch_of(owner) < config_epoch):
                    taken.append(int(slot))
            elif held >> bit & 1:
                # A packet from before a handover's claim can arrive after it, on the other link.
                if config_epoch >= node.config_epoch or state.handover_of(slot) is None:
                    state.not_claimed.add(slot)
            bit += 1
        index += 8
    return taken


def is_replaced(state: State, primary: Node, node: Node) -> bool:
    """Whether this shard's primary has no slots left after `node` took slots from it.

    The slots of a handover do not count: a successor may know better who owns them. The other shard of the
    handover is not a successor: replicating it would delete the keys before the outcome is known.
    """
    left = primary.slots
    for record in state.handovers.values():
        if node.node_id in record.peers:
            return False
        left = without(left, record.bitmap)
    return left == NO_SLOTS


def follow_the_slots(core: Core, node: Node, my_primary: Node, from_us: i64, lost: list[int]) -> None:
    """After slots went to `node`: become its replica if this shard has none left, otherwise delete the lost keys.

    `from_us` counts the slots that this shard lost; `lost` lists those that may have keys here.
    """
    state = core.state
    if core.group.exists():
        if from_us and core.group.contains(node) and (node.is_in_group or my_primary.slot_count == 0):
            roles.follow_in_shard(core, node)
        return
    knows_shard: bool = from_us > 0 and len(former_shard.known_peers(core)) > 0
    if knows_shard:
        core.new_owners.add(node.node_id)
        if former_shard.follow_successor(core):
            return
    successor = replacement.successor(core)
    if (
        from_us
        and not knows_shard
        and is_replaced(state, my_primary, node)
        and (successor is not None or state.settings.allow_replica_migration or node.slot_count == from_us)
    ):
        become_replica(core, node if successor is None else successor)
        return
    # Only now: this takes seconds for all slots of a large node, and a failover does not need it.
    lost = [slot for slot in lost if core.backend.holds_keys(slot)]
    if my_primary is not state.myself:
        core.left_slots.update(lost)
    elif lost:
        # Notify the replicas first. Otherwise one could be elected for these slots without their keys.
        core.save()
        for replica in my_primary.replicas:
            send_update(core, replica, node)
        core.backend.flush()
        core.backend.delete_keys(lost)


def become_replica(core: Core, primary: Node) -> None:
    text = b"Configuration change detected. Reconfiguring myself as a replica of %b"
    core.log(LOG_WARNING, text % primary.node_id)
    for slot in slots_of(core.state.myself.slots):
        core.state.set_owner(slot, None)
    roles.follow(core, primary)


def answer_old_claim(core: Core, message: Message, sender: Node) -> None:
    """Send an UPDATE if a slot that the sender claims has a newer owner (scenario a_replaced_primary_returns)."""
    claimed = without(message.slots, sender.slots) if sender.is_primary() else message.slots
    for slot in slots_of(claimed):
        owner = core.state.owners[slot]
        if owner is None or owner is sender or slot in core.state.not_claimed:
            continue
        if owner is core.state.myself and core.state.is_verifying_claim():
            continue
        if owner.config_epoch > message.config_epoch:
            text = b"Node %b has old slots configuration, sending an UPDATE message about %b"
            core.log(LOG_VERBOSE, text % (sender.node_id, owner.node_id))
            send_update(core, sender, owner)
            return


def send_update(core: Core, receiver: Node, owner: Node, features: i64 = 0) -> None:
    """Send `owner`'s claim to `receiver`."""
    if receiver.link is not None:
        update = update_about(core, owner)
        update.features |= features
        core.send(receiver.link, update)


def update_about(core: Core, owner: Node) -> Message:
    update = core.new_message(UPDATE)
    update.term = owner.term
    update.about = owner.node_id
    update.about_epoch = owner.config_epoch
    update.about_slots = owner.slots
    if core.state.not_claimed:  # its current epoch does not cover slots that it has given up
        update.about_slots = without(owner.slots, bitmap_of([int(slot) for slot in core.state.not_claimed]))
    if core.state.unannounced is not NO_SLOTS:
        update.about_slots = without(update.about_slots, core.state.unannounced)
    return update


def on_update(core: Core, message: Message) -> None:
    """Handle an UPDATE: another node knows of a newer claim."""
    node = core.state.nodes.get(message.about)
    myself = core.state.myself
    if node is None or node is myself:
        return
    succession.on_term(core, node, message.term)
    if message.features & REFUSES_CLAIM and without(myself.slots, message.about_slots) != myself.slots:
        succession.on_refusal(core)
    if node.config_epoch < message.about_epoch:
        if node.is_replica():
            replacement.read_claim(core, node, message.about_epoch, message.about_slots)
            roles.record_primary(core, node)
        node.config_epoch = message.about_epoch
        core.changed()
        apply_claim(core, node, message.about_epoch, message.about_slots)
    elif node.config_epoch == message.about_epoch and node.is_primary():
        assign_fenced(core, node, without(message.about_slots, node.slots))
    succession.defend(core, node, message.about_slots)


def assign_fenced(core: Core, node: Node, claimed: bytes) -> None:
    """Apply a claim whose epoch was already known, so that a handover does not treat its slots as abandoned."""
    state = core.state
    for record in state.handovers.values():
        slots = [slot for slot in slots_of(common(record.bitmap, claimed)) if state.is_unclaimed(slot)]
        if slots:
            state.assign_slots(node, slots, b"")
            core.changed()

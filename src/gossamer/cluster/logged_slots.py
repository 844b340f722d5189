"""The slots of a shard with `durability quorum`, as recorded in its replicated log.

Such a shard is a Raft group (docs/design/quorum.md). nodes.conf and the bus are asynchronous, so a member that is
promoted may have slot state that is older than its data. The leader therefore writes the shard's slot state into the
log, and each new leader starts from that:

    OWNED-RANGES;OPEN-SLOTS;PEER-ID:ITS-GROUP,...;ARRIVING-RANGES;HANDOVER-RECORD|HANDOVER-RECORD

Open slots are migrating or importing key by key, and peers are the nodes at their other end. Arriving slots are being
imported by an atomic migration, whose last step is the handover (migration/handover.py).

Invariants: a shard serves only slots that it owns in the log. No claim of another shard makes it delete keys or leave
its group. A handover advances, and an imported slot is announced, only after the log has committed that state.
"""

from __future__ import annotations

from typing import final

from gossamer.base.event_log import LOG_WARNING
from gossamer.cluster import epochs, gossip, roles
from gossamer.cluster.core import Core
from gossamer.cluster.migration.record import CONFIRMED, OFFERED, RELEASED, Handover, read_record
from gossamer.cluster.nodes import State, bitmap_of, ranges_in, ranges_of, without
from gossamer.cluster.nodes_file import open_slots_text, read_open_slots
from gossamer.cluster.wire import NO_SLOTS, slots_of


def ranges_text(ranges: list[tuple[int, int]]) -> bytes:
    return b",".join([b"%d-%d" % pair for pair in ranges])


def read_ranges(text: bytes) -> list[int]:
    slots: list[int] = []
    for item in text.split(b","):
        first, _, last = item.partition(b"-")
        if item:
            slots.extend(range(int(first), int(last) + 1))
    return slots


def encode(state: State, arriving: frozenset[int]) -> bytes:
    owned = ranges_in(state.myself.slots) + ranges_of(sorted(state.reclaimable))
    records = [record.text() for record in state.handovers.values() if record.stage != OFFERED]
    peers = [*state.migrating.values(), *state.importing.values()]
    return b";".join(
        [
            ranges_text(owned),
            open_slots_text(state),
            b",".join(sorted({node.node_id + b":" + node.groups[0] for node in peers if node.groups})),
            ranges_text(ranges_of(sorted(arriving))),
            b"|".join(records),
        ]
    )


@final
class LoggedSlots:
    """The slot state parsed from a log entry: the reverse of encode()."""

    def __init__(self, text: bytes) -> None:
        parts = text.split(b";")
        self.owned: bytes = bitmap_of(read_ranges(parts[0]))
        self.open_slots: bytes = parts[1]
        self.peer_groups: list[bytes] = parts[2].split(b",")
        self.arriving: list[int] = read_ranges(parts[3])
        self.handovers: dict[bytes, Handover] = {}
        for item in parts[4].split(b"|"):
            record = read_record(item)
            if record is not None:
                record.abort()
                self.handovers[record.name] = record

    def names_unknown_node(self, state: State) -> bool:
        items = self.open_slots.replace(b">", b"<").split(b",")[:-1]
        return any([item.partition(b"<")[2] not in state.nodes for item in items])


def restore(core: Core, logged: LoggedSlots) -> None:
    """Restore this node's slots from the log, when it starts to lead a new term."""
    state = core.state
    myself = state.myself
    read_open_slots(state, logged.open_slots)
    for item in logged.peer_groups:
        node_id, _, group = item.partition(b":")
        peer = state.nodes.get(node_id)
        if peer is not None and not peer.groups:
            peer.groups = [group]
    follow_peers(core)
    state.handovers = logged.handovers
    state.unannounced = NO_SLOTS
    state.reclaimable = set()
    given_up: list[int] = []
    for slot in slots_of(without(myself.slots, logged.owned)):
        if slot in state.importing:
            del state.importing[slot]  # SETSLOT NODE was announced, but not committed
        elif not is_undecided(state, slot):
            given_up.append(slot)
            state.set_owner(slot, None)
    missing: list[int] = []
    for slot in slots_of(without(logged.owned, myself.slots)):
        owner = state.owners[slot]
        if is_undecided(state, slot):
            continue
        if owner is None or state.is_unclaimed(slot) or core.group.contains(owner):
            missing.append(slot)
        elif state.migrating.pop(slot, None) is None or core.backend.holds_keys(slot):
            state.keep_reclaimable(slot, owner)
    for open_slot in list(state.importing):
        if myself.owns(open_slot):
            del state.importing[open_slot]
    if given_up:
        core.log(LOG_WARNING, b"Giving up %d slots that have left this shard." % len(given_up))
        core.backend.slots_changed(given_up)
    claim(core, missing)
    core.changed()


def is_undecided(state: State, slot: int) -> bool:
    record = state.handover_of(slot)
    return record is not None and record.stage != CONFIRMED and record.stage != RELEASED


def follow_peers(core: Core) -> None:
    """Point migrating and importing slots at the other shard's current primary, even after a missed failover."""
    state = core.state
    for peer in {*state.migrating.values(), *state.importing.values()}:
        successor = peer.primary
        if successor is None and peer.slot_count == 0 and peer.groups:
            for node in state.order:
                if node.votes() and peer.groups[0] in node.groups:
                    successor = node
        if successor is not None and successor is not state.myself:
            state.follow_successor(peer, successor)
            core.unsaved = True


def claim(core: Core, slots: list[int]) -> None:
    if not slots:
        return
    state = core.state
    core.log(LOG_WARNING, b"Claiming %d slots whose keys this shard has." % len(slots))
    for slot in slots:
        state.importing.pop(slot, None)
        state.reclaimable.discard(slot)
    epochs.bump(core)
    state.assign_slots(state.myself, slots, b"")
    core.changed()
    core.save()
    gossip.announce(core)


def reclaim(core: Core) -> None:
    """On the leader, at every tick: take back the slots that a stale claim had won, once that claim is withdrawn."""
    state = core.state
    for open_slot, source in state.importing.items():
        if core.group.contains(source):  # a former primary had finished the import
            state.reclaimable.add(int(open_slot))
    if not state.reclaimable or state.has_unconfirmed_claim(b""):
        return
    slots: list[int] = []
    for slot in sorted(state.reclaimable):
        owner = state.owners[slot]
        if owner is None or state.is_unclaimed(slot) or core.group.contains(owner):
            slots.append(slot)
    claim(core, slots)


def follow_successor(core: Core) -> None:
    """At every tick: follow the shard's newer primary, if there is one.

    A shard must have one primary: a second one would keep slots that it can never serve.
    """
    state = core.state
    myself = state.myself
    primary = state.my_primary()
    if primary is not myself and primary.slot_count > 0:
        return
    for node in state.order:
        if node.votes() and node is not myself and core.group.contains(node):
            if primary.slot_count == 0 or (node.is_in_group and node.term > myself.term):
                roles.follow_in_shard(core, node)
                return

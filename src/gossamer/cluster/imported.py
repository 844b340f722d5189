"""Slots that this shard has imported with SETSLOT NODE, while the source's shard may still claim them.

Owns `State.imported`, which is saved in nodes.conf. If the source gets a newer epoch before it learns that
the migration has ended, it wins the slot back without the keys. The only copy is then here, and must not be
deleted.
"""

from __future__ import annotations

from mypy_extensions import i64

from gossamer.cluster.core import Core
from gossamer.cluster.nodes import Node


def record(core: Core, source: Node, slot: i64) -> None:
    """Record that the slot came from `source`, whose replicas could also be elected with the old claim."""
    for node in [source, *source.replicas]:
        core.state.imported.setdefault(node.node_id, set()).add(int(slot))


def read_claim(core: Core, sender: Node, claimed: bytes) -> None:
    """Forget the slots that `sender` has stopped claiming, or all of its slots if it has joined this shard."""
    state = core.state
    before = state.imported.pop(sender.node_id)
    slots = {slot for slot in before if claimed[slot >> 3] >> (slot & 7) & 1}
    if slots and sender.primary is not state.my_primary():
        state.imported[sender.node_id] = slots
    if state.imported.get(sender.node_id) != before:
        core.unsaved = True


def is_from(core: Core, node: Node, slot: i64) -> bool:
    slots = core.state.imported.get(node.node_id)
    return slots is not None and int(slot) in slots

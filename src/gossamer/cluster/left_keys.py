"""Keys of slots that a primary has lost, if it ends before it deletes them: its successor does that.

Owns `Core.left_slots`. A replica cannot just delete what is in the slots of others when it is promoted: it
may not know that its primary imports them, and then has the only copy. So it notes the slots that it sees
go, and forgets them at the first sign that its primary knows. When in doubt, keys stay.
"""

from __future__ import annotations

from gossamer.cluster.core import Core


def keep_claimed(core: Core, claimed: bytes) -> None:
    """The primary has spoken. What it claims no more it has dealt with, and may import again."""
    if core.left_slots:
        core.left_slots = {slot for slot in core.left_slots if claimed[slot >> 3] >> (slot & 7) & 1}


def forget_emptied(core: Core) -> None:
    """Keys that come into a slot after it was empty are new ones."""
    if core.left_slots:
        core.left_slots = {slot for slot in core.left_slots if core.door.holds_keys(slot)}


def delete(core: Core) -> None:
    """This node has replaced its primary: delete the left keys of slots that another node serves."""
    state = core.state
    slots: list[int] = []
    for slot in sorted(core.left_slots):
        owner = state.owners[slot]
        if owner is None or owner is state.myself or owner.is_failed():
            continue
        if slot not in state.not_claimed and slot not in state.importing:
            slots.append(slot)
    core.left_slots.clear()
    if slots:
        core.door.delete_keys(slots)

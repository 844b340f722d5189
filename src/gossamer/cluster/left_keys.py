"""Keys of slots that a primary has lost, if it ends before it deletes them: its successor does that.

Owns `Core.left_slots`. A replica cannot just delete what is in the slots of others when it is promoted: it
may not know that its primary imports them, and then has the only copy. So it notes the slots that it sees
go, and forgets them at the first sign that its primary knows. When in doubt, keys stay.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.crc16 import key_slot
from gossamer.cluster.core import Core
from gossamer.engine.dispatch.effects import Effects
from gossamer.engine.interfaces import WriteFeed

SLOTS_A_TICK: Final = 16  # to look at one can mean to walk thousands of keys
MOVING: Final = frozenset((b"del", b"unlink", b"restore", b"restore-asking"))


@final
class StreamWatch(WriteFeed):
    """Forgets a slot as soon as the primary deletes or imports a key of it: a tick may come too late."""

    def __init__(self, core: Core, effects: Effects) -> None:
        self.core: Core = core
        self.effects: Effects = effects

    def switch(self, on: bool) -> None:
        """See the primary's writes only while slots may be noted: a feed costs every write."""
        self.effects.switch_feed(self, on)

    def feed(self, db_index: i64, argv: list[bytes]) -> None:
        name = argv[0].lower()
        if name in MOVING:
            self.core.left_slots.discard(key_slot(argv[1]))
        elif name in (b"flushall", b"flushdb"):
            self.core.left_slots.clear()


def keep_claimed(core: Core, claimed: bytes) -> None:
    """The primary has spoken. What it claims no more it has dealt with, and may import again."""
    if core.left_slots:
        core.left_slots = {slot for slot in core.left_slots if claimed[slot >> 3] >> (slot & 7) & 1}


def forget_emptied(core: Core, ticks: i64) -> None:
    """Keys that come into a slot after it was empty are new ones. Each tick looks at a few slots."""
    if core.left_slots:
        slots = sorted(core.left_slots)
        passes: i64 = (i64(len(slots)) + SLOTS_A_TICK - 1) // SLOTS_A_TICK
        first: i64 = ticks % passes * SLOTS_A_TICK
        for slot in slots[first : first + SLOTS_A_TICK]:
            if not core.backend.holds_keys(slot):
                core.left_slots.discard(slot)


def delete(core: Core) -> None:
    """This node has replaced its primary: delete the left keys of slots that another node serves."""
    state = core.state
    slots: list[int] = []
    for slot in sorted(core.left_slots):
        owner = state.owners[slot]
        if owner is None or not state.is_stray(slot) or owner.is_failed():
            continue
        if slot not in state.not_claimed and slot not in state.importing:
            slots.append(slot)
    core.left_slots.clear()
    if slots:
        core.backend.delete_keys(slots)

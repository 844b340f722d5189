"""Leftover keys: if a primary loses slots and dies before deleting their keys, its successor deletes them.

Owns the list `Core.left_slots`. A promoted replica cannot simply delete all keys in other nodes' slots: its primary
may have been importing them, and then this is the only copy. So the replica records the slots that it sees
its primary lose, and drops them from the list at the first sign that the primary has handled the loss. If
unsure, it keeps the keys.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.crc16 import key_slot
from gossamer.cluster.core import Core
from gossamer.engine.dispatch.effects import Effects
from gossamer.engine.interfaces import WriteFeed

SLOTS_A_TICK: Final = 16  # checking one slot can walk thousands of keys
MOVING: Final = frozenset((b"del", b"unlink", b"restore", b"restore-asking"))


@final
class StreamWatch(WriteFeed):
    """Drops a slot from `Core.left_slots` as soon as the primary deletes or imports a key in it.

    The next tick could be too late.
    """

    def __init__(self, core: Core, effects: Effects) -> None:
        self.core: Core = core
        self.effects: Effects = effects

    def switch(self, on: bool) -> None:
        """Start or stop watching the primary's writes. Watch only while needed: it slows down every write."""
        self.effects.switch_feed(self, on)

    def feed(self, db_index: i64, argv: list[bytes]) -> None:
        name = argv[0].lower()
        if name in MOVING:
            self.core.left_slots.discard(key_slot(argv[1]))
        elif name in (b"flushall", b"flushdb"):
            self.core.left_slots.clear()


def keep_claimed(core: Core, claimed: bytes) -> None:
    """Drop the slots that the primary no longer claims: it has handled them, and may import them again."""
    if core.left_slots:
        core.left_slots = {slot for slot in core.left_slots if claimed[slot >> 3] >> (slot & 7) & 1}


def forget_emptied(core: Core, ticks: i64) -> None:
    """Drop slots that are empty, since later keys in them are not leftovers. Checks a few slots per tick."""
    if core.left_slots:
        slots = sorted(core.left_slots)
        passes: i64 = (i64(len(slots)) + SLOTS_A_TICK - 1) // SLOTS_A_TICK
        first: i64 = ticks % passes * SLOTS_A_TICK
        for slot in slots[first : first + SLOTS_A_TICK]:
            if not core.backend.holds_keys(slot):
                core.left_slots.discard(slot)


def delete(core: Core) -> None:
    """After promotion, delete the leftover keys of slots that another node serves."""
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

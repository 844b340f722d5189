"""Which node answers for which keys, so that each is counted exactly once. Sets of slots are integers here.

A slot that moves key by key is "shared": its owner answers for the keys that it still has, and the importing node for
all others. A key on both, as after an interrupted MIGRATE, therefore counts where clients read it.
"""

from typing import Final, final

from gossamer.base.crc16 import SLOT_COUNT, key_slot
from gossamer.modules.shards.interfaces import Retry
from gossamer.modules.shards.messages import UNAVAILABLE, Message

ALL_SLOTS: Final = int.from_bytes(b"\xff" * (SLOT_COUNT // 8), "little")


def bits_of(bitmap: bytes) -> int:
    return int.from_bytes(bitmap, "little")


def as_bitmap(bits: int) -> bytes:
    return bits.to_bytes(SLOT_COUNT // 8, "little")


def first_slot(bits: int) -> int:
    return (bits & -bits).bit_length() - 1


@final
class Share:
    """The keys that one node answers for: those in `slots`, except `copies`."""

    def __init__(self, slots: bytes, copies: list[bytes]) -> None:
        self.slots: bytes = slots
        self.copies: frozenset[bytes] = frozenset(copies)

    def covers(self, key: bytes) -> bool:
        slot = key_slot(key)
        return self.slots[slot >> 3] >> (slot & 7) & 1 != 0 and key not in self.copies


def union_of(parts: list[int]) -> int:
    """Raises Retry if two parts have a slot in common."""
    covered = 0
    for part in parts:
        if covered & part:
            slot = first_slot(covered & part)
            raise Retry(
                UNAVAILABLE, b"TRYAGAIN Several shards claim slot %d; see `gossamer cluster check`" % slot
            )
        covered |= part
    return covered


@final
class Layout:
    """A node's answer to the operation `hold`."""

    def __init__(self, message: Message) -> None:
        self.slots: bytes = message.get("slots", b"")
        self.migrating: dict[int, bytes] = message.get("migrating", {})  # each slot with its target
        self.importing: list[int] = message.get("importing", [])
        self.departures: int = message.get("departures", 0)  # see Keyspace.departures


@final
class Assignment:
    """The slots of each node that reported a layout. Raises Retry if the reports contradict each other."""

    def __init__(self, layouts: dict[bytes, Layout]) -> None:
        self.owned: dict[bytes, int] = {node: bits_of(layout.slots) for node, layout in layouts.items()}
        self.imported: dict[bytes, int] = {node: 0 for node in layouts}
        unreachable = 0
        for node, layout in layouts.items():
            for slot, target in layout.migrating.items():
                bit = self.owned[node] & 2**slot
                if target in layouts:  # which may be ahead of the source, and own the slot already
                    self.owned[target] &= ~bit
                    self.imported[target] |= bit
                else:
                    unreachable |= bit
        for node, layout in layouts.items():
            self.imported[node] |= sum([2**slot for slot in layout.importing]) & ~self.owned[node]
        self.shared: int = union_of(list(self.imported.values()))
        self.missing: int = ALL_SLOTS & ~union_of(list(self.owned.values())) | unreachable

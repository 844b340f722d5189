"""The number of keys that a cluster's backup holds in each slot.

A key never changes its slot, so any two backups can be compared by these counts, however the cluster was resharded.
"""

from __future__ import annotations

import base64
import struct
import zlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import compress
from typing import Final

from gossamer.base.copies import has_collapsed
from gossamer.ops.common.discovery import SLOTS
from gossamer.rdb.transfer.entries import Entry
from gossamer.rdb.transfer.entry_batches import count_by_slot

EACH_SLOT: Final = tuple(range(SLOTS))
PACKED: Final = struct.Struct(f"<{2 * SLOTS}Q")
# A range is lost if its collapsed slots outnumber three times its intact ones by this much. Deleting half of all keys
# at random does that less than once in a million times.
LOST_RANGE_SCORE: Final = 40
INTACT_SLOT_WEIGHT: Final = 3

Ranges = Iterable[Sequence[int]]  # the first and last slot of each


@dataclass
class SlotCounts:
    keys: list[int] = field(default_factory=lambda: [0] * SLOTS)
    persistent: list[int] = field(default_factory=lambda: [0] * SLOTS)  # keys without a TTL

    def add_entries(self, entries: list[Entry]) -> None:
        count_by_slot(entries, self.keys, self.persistent)

    def add(self, other: SlotCounts) -> None:
        for slot in compress(EACH_SLOT, other.keys):
            self.keys[slot] += other.keys[slot]
            self.persistent[slot] += other.persistent[slot]

    def without(self, ranges: Ranges) -> SlotCounts:
        """A copy in which these slots have no keys."""
        rest = SlotCounts(self.keys.copy(), self.persistent.copy())
        for first, last in ranges:
            rest.keys[first : last + 1] = rest.persistent[first : last + 1] = [0] * (last + 1 - first)
        return rest

    def encode(self) -> str:
        return base64.b64encode(zlib.compress(PACKED.pack(*self.keys, *self.persistent), 1)).decode()

    @staticmethod
    def decode(text: str) -> SlotCounts:
        """Raises ValueError."""
        keys, persistent = decoded_counts(text)
        return SlotCounts(list(keys), list(persistent))


@lru_cache(maxsize=2)  # several checks of one command read the same census
def decoded_counts(text: str) -> tuple[tuple[int, ...], tuple[int, ...]]:
    try:
        counts = PACKED.unpack(zlib.decompressobj().decompress(base64.b64decode(text), PACKED.size + 1))
    except (zlib.error, struct.error) as error:
        raise ValueError(f"invalid slot counts: {error}") from None
    return counts[:SLOTS], counts[SLOTS:]


def sum_in(counts: list[int], ranges: Ranges) -> int:
    return sum(sum(counts[first : last + 1]) for first, last in ranges)


def lost_range(before: SlotCounts, after: SlotCounts) -> tuple[int, int] | None:
    """The most evident range of adjacent slots that have lost their keys without a TTL, if there is one.

    It reveals the loss of a shard that existed only between two backups: applications do not delete by slot.
    """
    if has_collapsed(sum(before.persistent), sum(after.persistent)):
        return None  # that is a drop already, and leaves some ranges empty by chance
    found, best, score, first = None, LOST_RANGE_SCORE - 1, 0, 0
    for slot in sorted({*compress(EACH_SLOT, before.persistent), *compress(EACH_SLOT, after.persistent)}):
        if score <= 0:
            score, first = 0, slot
        score += 1 if has_collapsed(before.persistent[slot], after.persistent[slot]) else -INTACT_SLOT_WEIGHT
        if score > best:
            found, best = (first, slot), score
    return found

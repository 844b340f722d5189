"""Choosing an entry of a packed table by chance, every one as likely as any other.

Shares the layout of packed_table.py: linear hashing leaves some buckets that cover twice the hash space.
"""

from math import sqrt

from mypy_extensions import i64

from gossamer.base.intrinsics import lent
from gossamer.base.rng import Random64
from gossamer.datatypes.buckets import DIRECTORY_SLOT_BYTES, entry_bytes
from gossamer.datatypes.packed_table import PackedTable


def find_random(table: PackedTable, rng: Random64) -> None:
    """Leave a uniformly chosen entry in the at_ fields, as find() does. The table must not be empty.

    A point of the hash space and a place in its bucket are drawn until the place is taken. A bucket that
    was not divided yet covers two points and has twice the places, so every entry is equally likely. The only
    exceptions are entries beyond the places of their bucket, about one in 100,000.
    """
    if len(table.buckets) == 1:
        cursor_to_nth(table, 0, lent(table.buckets[0]), rng.below(table.count))
        return
    mask: i64 = table.mask
    split: i64 = table.split
    points: i64 = 2 * mask + 2
    # Chance spreads the entries over the points: allow four standard deviations above the mean.
    density = float(table.count) / float(points)
    places: i64 = i64(int(density + 4.0 * sqrt(density))) + 4
    while True:
        index: i64 = rng.next_u32() & (points - 1)
        nth: i64 = 0
        if index & mask < split:
            nth = rng.below(places)
        else:
            index &= mask
            nth = rng.below(2 * places)
        if cursor_to_nth(table, index, lent(table.buckets[index]), nth):
            return


def cursor_to_nth(table: PackedTable, index: i64, bucket: bytes, nth: i64) -> bool:
    """Leave the nth entry of bucket `index` in the at_ fields; False where it has fewer."""
    slot: i64 = 0
    end: i64 = len(bucket)
    while nth > 0 and slot < end:
        end -= entry_bytes(bucket, slot)
        slot += DIRECTORY_SLOT_BYTES
        nth -= 1
    return table.cursor_to_slot(index, slot, end)

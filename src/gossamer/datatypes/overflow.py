"""What a hash table (packed_table.py) keeps outside its buckets, by number: long keys, long payloads, Value objects."""

from typing import Any, Final, final

from librt.strings import BytesWriter
from librt.vecs import append, pop, vec
from mypy_extensions import i64, mypyc_attr

from gossamer.base.growth import COPIED_MAX_ITEMS, move_list_to_mapping
from gossamer.base.intrinsics import detached, lent, write_span
from gossamer.datatypes.value import heap_bytes

SLOT_BYTES: Final = 8
OVERFLOW_BYTES: Final = 160  # size of the object and its list


def held_bytes(held: object) -> i64:
    """The bytes that an object adds to a table's memory usage. A Value's content is counted by its owner."""
    return SLOT_BYTES + heap_bytes(len(held)) if isinstance(held, bytes) else i64(SLOT_BYTES)


@final
@mypyc_attr(acyclic=True)
class OverflowStore:
    """Stores objects and looks them up by number. Freed numbers are reused."""

    def __init__(self) -> None:
        self.objects: list[Any] = []
        self.strings: list[bytes] = self.objects  # the same list, typed so that mypyc can borrow items
        self.free: vec[i64] = vec[i64]()
        self.count: i64 = 0

    def add(self, held: object) -> i64:
        self.count += 1
        if len(self.free) > 0:
            self.free, number = pop(self.free)
            self.objects[number] = held
            return number
        self.objects.append(held)
        if self.count == COPIED_MAX_ITEMS:
            move_list_to_mapping(self.objects)
        return self.count - 1

    def replace(self, number: i64, held: object) -> i64:
        """Replace the object of a number; returns the change in held_bytes()."""
        growth: i64 = held_bytes(held) - held_bytes(self.objects[number])
        self.objects[number] = held
        return growth

    def remove(self, number: i64) -> None:
        self.objects[number] = None
        self.free = append(self.free, number)
        self.count -= 1

    def copy(self) -> OverflowStore:
        """An independent store with the same numbers. All objects must be bytes."""
        clone = OverflowStore()
        for held in self.objects:
            clone.objects.append(held)
        for number in self.free:
            clone.free = append(clone.free, number)
        clone.count = self.count
        return clone

    def string(self, number: i64) -> bytes:
        return detached(self.strings[number])

    def length(self, number: i64) -> i64:
        return len(lent(self.strings[number]))

    def write(self, number: i64, out: BytesWriter) -> None:
        size = self.length(number)
        write_span(out, self.strings[number], 0, size)

"""Takes apart any structure that is no longer needed, a few objects at a time.

Dropping the last reference to a structure frees all of it at once. Here an object's parts are first put on a stack, so
that freeing it frees nothing else. Only an object to which nothing else refers is taken apart; of any other, only the
reference is dropped. So it is safe to add an object that is shared, or still in use.
Strings and buffers are freed last, in the order of their addresses (free_blocks.py).
"""

from array import array
from collections import deque
from collections.abc import Callable
from sys import getrefcount
from typing import Any, Final, final

from mypy_extensions import i64

from gossamer.base.intrinsics import address_of
from gossamer.datatypes.list_nodes import QuicklistNode
from gossamer.datatypes.value import Value
from gossamer.keyspace.free_blocks import BlocksToFree

LARGE_BYTES: Final = 64 * 1024  # smaller values are freed immediately
ENTRIES_PER_STEP: Final = 256
LAST_ENTRIES: Final = 1024
LAST_ENTRIES_PER_STEP: Final = 8  # freeing the last entries releases whole allocator arenas, which is slow
BYTES_PER_STEP: Final = 256 * 1024
VALUES_PER_STEP: Final = 16
HUGE_BYTES: Final = 4 << 20  # the pages of a larger buffer are discarded first
DISCARDED_PER_STEP: Final = 1 << 20


def references_to_last(objects: list[Any]) -> i64:
    return getrefcount(objects[-1])


_ONLY_THE_LIST: Final = references_to_last([[]])


def is_last_unshared(objects: list[Any]) -> bool:
    """Whether the list has the only reference to its last item."""
    return references_to_last(objects) == _ONLY_THE_LIST


def entries_of_step(left: i64) -> i64:
    return min(left, i64(ENTRIES_PER_STEP if left > LAST_ENTRIES else LAST_ENTRIES_PER_STEP))


@final
class Pages:
    """A contiguous buffer whose pages are to be discarded, and the object that owns its memory."""

    def __init__(self, buffer: Any, size: i64, owner: object) -> None:
        self.buffer: Any = buffer
        self.left: i64 = size
        self.owner: object = owner


@final
class Garbage:
    """The stack of objects that are being taken apart."""

    def __init__(self) -> None:
        self.objects: list[Any] = []
        self.blocks: BlocksToFree = BlocksToFree()
        # Gives a range of a buffer back to the system. Without it, a buffer is freed in one step.
        self.discard: Callable[[Any, int, int], None] | None = None

    def add(self, part: object) -> i64:
        """Keep an object for later if freeing it may take long; otherwise return what dropping it costs, in bytes."""
        if isinstance(part, bytes):
            if len(part) < HUGE_BYTES:
                self.blocks.add(address_of(part), part)
                return 0
        elif isinstance(part, bytearray):
            if len(part) < HUGE_BYTES:
                self.blocks.add(address_of(part), part)
                return 0
        elif isinstance(part, Value):
            if 0 < part.accounted < LARGE_BYTES:
                self.keep_blocks(part)
                return max(part.accounted, i64(BYTES_PER_STEP // VALUES_PER_STEP))
        elif part is None or isinstance(part, int) or isinstance(part, float):
            return 0
        self.objects.append(part)
        return 0

    def keep_blocks(self, value: Value) -> None:
        """Let the blocks of a small value outlive it."""
        lists: list[list[Any]] = []
        value.add_blocks(lists)
        for items in lists:
            for item in items:
                if isinstance(item, QuicklistNode):
                    self.blocks.add(address_of(item.data), item.data)
                elif isinstance(item, bytes):
                    self.blocks.add(address_of(item), item)

    def is_empty(self) -> bool:
        return not self.objects and self.blocks.is_empty()

    def shorten(self, items: list[Any], large_values: list[Value] | None) -> None:
        """Remove a step's worth of items from the end of a list. Large values go to `large_values`, if given."""
        start: i64 = len(items)
        lowest: i64 = start - entries_of_step(start)
        freed: i64 = 0
        while start > lowest and freed < BYTES_PER_STEP:
            start -= 1
            item = items[start]
            if large_values is not None and isinstance(item, Value) and item.accounted >= LARGE_BYTES:
                large_values.append(item)
            else:
                freed += self.add(item)
        del items[start:]

    def step(self) -> None:
        """Take a part off the last object, or drop it."""
        objects = self.objects
        if not is_last_unshared(objects):
            objects.pop()
            return
        last = objects[-1]
        if isinstance(last, list) and len(last) > 0:
            self.shorten(last, None)
        elif isinstance(last, dict) and len(last) > 0:
            for _ in range(entries_of_step(len(last))):
                key, value = last.popitem()
                self.add(key)
                self.add(value)
        elif isinstance(last, (set, deque)) and len(last) > 0:
            for _ in range(entries_of_step(len(last))):
                self.add(last.pop())
        elif isinstance(last, Pages):
            self.discard_pages(last)
        else:
            objects.pop()
            self.add_parts(last)

    def discard_pages(self, pages: Pages) -> None:
        discard = self.discard
        if discard is None or pages.left < DISCARDED_PER_STEP:
            self.objects.pop()
        else:
            discard(pages.buffer, pages.left - DISCARDED_PER_STEP, pages.left)
            pages.left -= DISCARDED_PER_STEP

    def add_parts(self, whole: Any) -> None:
        """Keep the parts of an object that is about to be freed."""
        kind: Any = type(whole)
        if kind is tuple:
            for item in whole:
                self.add(item)
        elif (
            kind is bytes
            or kind is bytearray
            or kind is array
            or kind.__name__ == "mmap"
            or is_plain_matrix(whole)
        ):
            self.objects.append(Pages(whole, memoryview(whole).nbytes, None))
        elif kind.__name__ == "ndarray":
            self.add(whole.base)
        elif kind.__module__.startswith("gossamer."):
            names: Any = getattr(kind, "__mypyc_attrs__", None) or getattr(whole, "__dict__", ())
            for name in names:
                self.add(getattr(whole, name, None))
            if hasattr(kind, "foreign_pages"):  # memory that a library has allocated for the object
                self.objects.extend(whole.foreign_pages())


def is_plain_matrix(whole: Any) -> bool:
    """Whether this is a numpy array of numbers that owns its memory."""
    if type(whole).__name__ != "ndarray":
        return False
    flags = whole.flags
    return bool(flags.owndata and flags.c_contiguous and flags.writeable and whole.dtype.kind in "biuf")

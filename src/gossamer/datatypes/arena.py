"""A slab allocator for values of medium size, each identified by an integer handle.

A value here has no object header and no reference count, and can be overwritten in place. Values of nearly
the same size share a class, whose pages are rows of equal cells. When a cell is freed, the last cell of its
class moves into it. So the arena never fragments, and it gives whole pages back as it shrinks, whichever
values are removed.

    cell       handle u32 | value | padding (under 8 bytes, or 1/64 of the cell)
    locations  8 bytes for each handle: page << 32 | offset of the value << 15 | length
               for a free handle: the next free handle + 1

A location is one entry of `locations`: the current address and length of a value.

Invariants: the free cells of a class are at the end of its last page, except for at most one (the "hole"), which is
kept for the next value; no caller keeps a location across a change of the arena.
"""

from typing import Any, Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64

from gossamer.base.growth import COPIED_MAX_BYTES, move_buffer_to_mapping
from gossamer.base.intrinsics import (
    copy_span,
    cut,
    load,
    prefetch_item,
    prefetch_span,
    store,
    write_span,
)

VALUE_MAX_BYTES: Final = 0x7FFF  # also the mask of the length in a location
HANDLE_BYTES: Final = 4
LOCATION_BYTES: Final = 8
OFFSET_SHIFT: Final = 15
OFFSET_MASK: Final = 0x1FFFF
PAGE_MAX_BYTES: Final = 120 * 1024  # below the size from which malloc makes a mapping for each block
PAGE_SHARE: Final = 32  # a new page grows its class by about 1/32, so a small class wastes little
PREFETCH_MAX_BYTES: Final = 512  # the hardware prefetcher handles longer copies
FEW_HANDLES: Final = 256  # an arena that becomes empty is reset only if it has had more handles than this
SPARE_CELL_MAX_BYTES: Final = 1040  # an emptied page whose only cell is larger is not kept for reuse
_NO_PAGE: Final = bytearray()
_NEW_LOCATIONS: Final = bytes(16 * LOCATION_BYTES)


def cell_bytes(length: i64) -> i64:
    """The size class of a value."""
    size: i64 = length + HANDLE_BYTES
    step: i64 = 8
    while size > step << 7:
        step *= 2
    return (size + step - 1) & -step


def charged_bytes(length: i64) -> i64:
    """The bytes that a value of this length occupies in an arena."""
    return cell_bytes(length) + LOCATION_BYTES


def cell_start(location: i64) -> i64:
    return (location >> OFFSET_SHIFT & OFFSET_MASK) - HANDLE_BYTES


@final
class SizeClass:
    """The pages whose cells have one size."""

    def __init__(self) -> None:
        self.numbers: list[int] = []  # indexes of its pages in the arena
        self.count: i64 = 0  # number of cells in use, with the hole
        self.hole: i64 = -1  # the location of one freed cell, or -1; reusing it avoids moving a cell
        self.last: i64 = 0  # the number of the last page
        self.filled: i64 = 0  # bytes in use of the last page
        self.capacity: i64 = 0  # size of the last page
        # The page emptied last, kept so that repeatedly crossing a page boundary does not allocate each time.
        self.spare: bytearray | None = None


@final
class Arena:
    """Stores byte strings and looks them up by handle."""

    def __init__(self) -> None:
        self.pages: list[bytearray] = []
        self.free_numbers: list[int] = []
        self.classes: list[SizeClass | None] = []  # by the size of a cell / 8
        self.count: i64 = 0
        self.locations: bytearray = bytearray()
        self.handles: i64 = 0  # number of handles ever allocated
        self.free_handle: i64 = -1

    def location_of(self, handle: i64) -> i64:
        return load(self.locations, handle * LOCATION_BYTES, LOCATION_BYTES)

    def length(self, handle: i64) -> i64:
        return self.location_of(handle) & VALUE_MAX_BYTES

    def longest(self) -> i64:
        """An upper bound of the values' lengths."""
        return i64(len(self.classes)) << 3

    def get(self, handle: i64) -> bytes:
        """A copy of a value."""
        location = self.location_of(handle)
        start: i64 = location >> OFFSET_SHIFT & OFFSET_MASK
        return cut(self.pages[location >> 32], start, start + (location & VALUE_MAX_BYTES))

    def part(self, handle: i64, start: i64, end: i64) -> bytes:
        """A copy of a range that is within a value."""
        location = self.location_of(handle)
        at: i64 = location >> OFFSET_SHIFT & OFFSET_MASK
        return cut(self.pages[location >> 32], at + start, at + end)

    def number(self, handle: i64, at: i64, width: i64) -> i64:
        """The number at an offset that is within a value."""
        location = self.location_of(handle)
        return load(self.pages[location >> 32], (location >> OFFSET_SHIFT & OFFSET_MASK) + at, width)

    def view(self, handle: i64) -> tuple[bytearray, i64]:
        """The page of a value and its offset there, valid until the arena changes."""
        location = self.location_of(handle)
        return self.pages[location >> 32], location >> OFFSET_SHIFT & OFFSET_MASK

    def overwrite(self, handle: i64, at: i64, piece: bytes) -> None:
        """Overwrite a range that is within a value."""
        location = self.location_of(handle)
        copy_span(
            self.pages[location >> 32], (location >> OFFSET_SHIFT & OFFSET_MASK) + at, piece, 0, len(piece)
        )

    def write(self, handle: i64, out: BytesWriter) -> None:
        """Append a value to a buffer."""
        location = self.location_of(handle)
        start: i64 = location >> OFFSET_SHIFT & OFFSET_MASK
        write_span(out, self.pages[location >> 32], start, start + (location & VALUE_MAX_BYTES))

    def prefetch_location(self, handle: i64) -> None:
        prefetch_span(self.locations, handle * LOCATION_BYTES, handle * LOCATION_BYTES + 1)

    def prefetch_page(self, handle: i64) -> None:
        prefetch_item(self.pages, self.location_of(handle) >> 32, 48)

    def prefetch_start(self, handle: i64) -> None:
        location = self.location_of(handle)
        start: i64 = location >> OFFSET_SHIFT & OFFSET_MASK
        prefetch_span(self.pages[location >> 32], start, start + 1)

    def prefetch_value(self, handle: i64) -> None:
        location = self.location_of(handle)
        start: i64 = location >> OFFSET_SHIFT & OFFSET_MASK
        length: i64 = location & VALUE_MAX_BYTES
        if length > PREFETCH_MAX_BYTES:
            length = PREFETCH_MAX_BYTES
        prefetch_span(self.pages[location >> 32], start, start + length)

    def add(self, value: bytes) -> i64:
        """Keep a copy of a value of at most VALUE_MAX_BYTES; returns its handle."""
        self.count += 1
        handle: i64 = self.free_handle
        if handle >= 0:
            self.free_handle = self.location_of(handle) - 1
        else:
            handle = self.handles
            if handle & 15 == 0:
                self.locations += _NEW_LOCATIONS
                if handle * LOCATION_BYTES == COPIED_MAX_BYTES:
                    move_buffer_to_mapping(self.locations)
            self.handles += 1
        self.fill(handle, self.allocate_cell(handle, cell_bytes(len(value))), value)
        return handle

    def replace(self, handle: i64, value: bytes) -> i64:
        """Give a handle another value; returns by how many bytes its cell grew."""
        location = self.location_of(handle)
        old = cell_bytes(location & VALUE_MAX_BYTES)
        new = cell_bytes(len(value))
        if new == old:
            self.fill(handle, location & ~VALUE_MAX_BYTES, value)
        else:
            self.fill(handle, self.allocate_cell(handle, new), value)
            self.free_cell(location, old)
        return new - old

    def append(self, handle: i64, tail: bytes) -> i64:
        """Lengthen a value to at most VALUE_MAX_BYTES; returns by how many bytes its cell grew."""
        location = self.location_of(handle)
        length: i64 = location & VALUE_MAX_BYTES
        added: i64 = len(tail)
        old = cell_bytes(length)
        new = cell_bytes(length + added)
        cell: i64 = location & ~VALUE_MAX_BYTES if new == old else self.allocate_cell(handle, new)
        at: i64 = cell >> OFFSET_SHIFT & OFFSET_MASK
        copy_span(self.pages[cell >> 32], at + length, tail, 0, added)
        store(self.locations, handle * LOCATION_BYTES, LOCATION_BYTES, cell | (length + added))
        if new != old:
            start: i64 = location >> OFFSET_SHIFT & OFFSET_MASK
            copy_span(self.pages[cell >> 32], at, self.pages[location >> 32], start, start + length)
            self.free_cell(location, old)
        return new - old

    def remove(self, handle: i64) -> None:
        location = self.location_of(handle)
        self.free_cell(location, cell_bytes(location & VALUE_MAX_BYTES))
        store(self.locations, handle * LOCATION_BYTES, LOCATION_BYTES, self.free_handle + 1)
        self.free_handle = handle
        self.count -= 1
        if self.count == 0 and self.handles > FEW_HANDLES:
            self.clear()

    def clear(self) -> None:
        self.pages = []
        self.free_numbers = []
        self.classes = []
        self.count = 0
        self.locations = bytearray()
        self.handles = 0
        self.free_handle = -1

    def detach_lists(self, lists: list[list[Any]]) -> None:
        """Move the pages to `lists` for lazy freeing, and empty the arena."""
        if self.pages:
            lists.append(self.pages)
            lists.append([self.locations, self.classes])
        self.clear()

    # -- cells ----------------------------------------------------------------------------------------------

    def fill(self, handle: i64, cell: i64, value: bytes) -> None:
        length: i64 = len(value)
        copy_span(self.pages[cell >> 32], cell >> OFFSET_SHIFT & OFFSET_MASK, value, 0, length)
        store(self.locations, handle * LOCATION_BYTES, LOCATION_BYTES, cell | length)

    def size_class(self, size: i64) -> SizeClass:
        index: i64 = size >> 3
        if index >= len(self.classes):
            self.classes += [None] * int(index + 1 - len(self.classes))
        row = self.classes[index]
        if row is None:
            row = SizeClass()
            self.classes[index] = row
        return row

    def allocate_cell(self, handle: i64, size: i64) -> i64:
        """The next free cell of a class, as a location without a length."""
        row = self.size_class(size)
        hole: i64 = row.hole
        if hole >= 0:
            row.hole = -1
            store(self.pages[hole >> 32], cell_start(hole), HANDLE_BYTES, handle)
            return hole & ~VALUE_MAX_BYTES
        if row.filled == row.capacity:
            self.add_page(row, size)
        start: i64 = row.filled
        row.filled += size
        row.count += 1
        store(self.pages[row.last], start, HANDLE_BYTES, handle)
        return row.last << 32 | (start + HANDLE_BYTES) << OFFSET_SHIFT

    def free_cell(self, location: i64, size: i64) -> None:
        row = self.size_class(size)
        hole: i64 = row.hole
        if hole < 0 and (row.count > 1 or size <= SPARE_CELL_MAX_BYTES):
            row.hole = location
            return
        if hole >= 0:
            row.hole = -1
            if location >> 32 == row.last and cell_start(location) == row.filled - size:
                hole, location = location, hole  # a free cell must not be the one that moves
            self.close_hole(row, hole, size)
        self.close_hole(row, location, size)

    def close_hole(self, row: SizeClass, location: i64, size: i64) -> None:
        """Move the last cell of a class into a free one."""
        row.filled -= size
        row.count -= 1
        hole: i64 = cell_start(location)
        if location >> 32 != row.last or hole != row.filled:
            moved = load(self.pages[row.last], row.filled, HANDLE_BYTES)
            copy_span(self.pages[location >> 32], hole, self.pages[row.last], row.filled, row.filled + size)
            new_location: i64 = location & ~VALUE_MAX_BYTES | self.length(moved)
            store(self.locations, moved * LOCATION_BYTES, LOCATION_BYTES, new_location)
        if row.filled == 0:
            self.drop_page(row, size)

    def add_page(self, row: SizeClass, size: i64) -> None:
        page = row.spare
        row.spare = None
        if page is None:
            page = bytearray(size * min(row.count // PAGE_SHARE + 1, PAGE_MAX_BYTES // size))
        if self.free_numbers:
            row.last = self.free_numbers.pop()
            self.pages[row.last] = page
        else:
            row.last = len(self.pages)
            self.pages.append(page)
        row.numbers.append(row.last)
        row.filled = 0
        row.capacity = len(page)

    def drop_page(self, row: SizeClass, size: i64) -> None:
        row.spare = self.pages[row.last] if size < row.capacity or size <= SPARE_CELL_MAX_BYTES else None
        self.pages[row.last] = _NO_PAGE
        self.free_numbers.append(row.numbers.pop())
        if row.count == 0:
            row.capacity = 0
            return
        row.last = row.numbers[-1]
        row.capacity = len(self.pages[row.last])
        row.filled = row.capacity

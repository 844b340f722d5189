"""Arrays: strings at unsigned 64-bit indexes, with gaps that take no memory.

The index space is divided into slices of `array-slice-size`. A slice with few elements lists their offsets (sparse);
one with more than `array-sparse-kmax` is a window that is indexed directly (dense), until it shrinks to
`array-sparse-kmin`.

Invariants: no slice is empty; `numbers` is the sorted keys of `slices`; a dense window ends with an element.
"""

from typing import Any, Final, cast, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.intrinsics import detached, prefetch_item, prefetch_object, prefetch_slot
from gossamer.base.limits import Limits
from gossamer.datatypes.value import BYTES_OVERHEAD, OBJECT_BYTES, Value

INDEX_LIMIT: Final = (1 << 64) - 1  # the first invalid index

_ARRAY_BYTES: Final = 2 * OBJECT_BYTES + 300
_SLICE_BYTES: Final = OBJECT_BYTES + 260

# Each element is an object of its own, so reading one is usually a cache miss, unless it was prefetched.
PREFETCH_DISTANCE: Final = 16
PREFETCH_BYTES: Final = 40
_HEAD_BYTES: Final = 48  # size of the object header of a list or a dictionary
_PREFETCHED_SLOTS: Final = 128


def rank_in(numbers: list[int], number: int) -> i64:
    """How many items of a sorted list are below `number`."""
    low: i64 = 0
    high: i64 = len(numbers)
    while low < high:
        middle: i64 = (low + high) >> 1
        if numbers[middle] < number:
            low = middle + 1
        else:
            high = middle
    return low


@final
class Slice:
    """Part of an array. Sparse: values[i] is at offsets[i]. Dense: values[i] is at start + i; None is a gap."""

    def __init__(self) -> None:
        self.is_dense: bool = False
        self.offsets: list[int] = []
        self.start: int = 0
        self.values: list[bytes | None] = []
        self.count: i64 = 0

    def position_of(self, offset: int) -> int:
        """The first position in `values` whose offset is not below this one."""
        if self.is_dense:
            return min(max(offset - self.start, 0), len(self.values))
        return rank_in(self.offsets, offset)

    def offset_at(self, position: int) -> int:
        return self.start + position if self.is_dense else self.offsets[position]

    def at(self, position: int) -> bytes | None:
        if self.values[position] is None:
            return None
        elements = cast(list[bytes], self.values)
        return detached(elements[position])

    def size_at(self, position: i64) -> i64:
        elements = cast(list[bytes], self.values)
        return len(elements[position])

    def find(self, offset: int) -> i64:
        """The position in `values` of the element at an offset; -1 if there is none."""
        if self.is_dense:
            position: i64 = offset - self.start
            size: i64 = len(self.values)
            if 0 <= position < size and (self.count == size or self.values[position] is not None):
                return position
            return -1
        position = rank_in(self.offsets, offset)
        if position < len(self.offsets) and self.offsets[position] == offset:
            return position
        return -1

    def get(self, offset: int) -> bytes | None:
        position = self.find(offset)
        return None if position < 0 else self.at(position)

    def add(self, offset: int, value: bytes) -> None:
        """Fill a gap."""
        self.count += 1
        if not self.is_dense:
            position = self.position_of(offset)
            self.offsets.insert(position, offset)
            self.values.insert(position, value)
            return
        if offset < self.start:
            start = max(min(offset, self.start - len(self.values)), 0)
            gap: list[bytes | None] = [None] * (self.start - start)
            self.values = gap + self.values
            self.start = start
        while len(self.values) <= offset - self.start:
            self.values.append(None)
        self.values[offset - self.start] = value

    def remove(self, offset: int) -> None:
        """Remove an element that exists."""
        self.count -= 1
        position = self.position_of(offset)
        if self.is_dense:
            self.values[position] = None
            while self.values and self.values[-1] is None:
                self.values.pop()
        else:
            del self.offsets[position]
            del self.values[position]

    def rebuilt(self, is_dense: bool) -> Slice:
        other = Slice()
        other.is_dense = is_dense
        other.start = self.offset_at(0)
        for position, value in enumerate(self.values):
            if value is not None:
                other.add(self.offset_at(position), value)
        return other

    def overhead_bytes(self) -> i64:
        return 0 if self.count == 0 else _SLICE_BYTES + 8 * len(self.values) + 40 * len(self.offsets)


_NO_SLICE: Final = Slice()


@final
class Array(Value):
    """The value behind an array key. `cursor` is the index that ARINSERT uses next."""

    def __init__(self, limits: Limits) -> None:
        super().__init__()
        self.limits: Limits = limits
        self.slice_size: int = int(limits.array_slice_size)
        self.slices: dict[int, Slice] = {}
        self.numbers: list[int] = []
        self.count: i64 = 0
        self.cursor: int = 0
        self.size_bytes: i64 = _ARRAY_BYTES
        self.recent: Slice = _NO_SLICE  # the slice that last grew or was rebuilt; only for prefetch()

    def type_name(self) -> bytes:
        return b"array"

    def encoding(self) -> bytes:
        return b"sliced-array"

    def length(self) -> i64:
        return self.count

    def memory_bytes(self) -> i64:
        return self.size_bytes

    def copy(self) -> Array:
        clone = Array(self.limits)
        clone.slice_size = self.slice_size
        clone.cursor = self.cursor
        walk = ArrayWalk(self, 0, INDEX_LIMIT)
        while walk.next():
            clone.put(walk.index, walk.value)
        return clone

    def prefetch(self, step: i64, argv: list[bytes]) -> None:
        if step == 0:
            prefetch_object(self.recent, OBJECT_BYTES)
            prefetch_object(self.slices, _HEAD_BYTES)
            prefetch_object(self.numbers, _HEAD_BYTES)
        elif step == 1:
            prefetch_object(self.recent.values, _HEAD_BYTES)
            prefetch_slot(self.numbers, 0)
        elif step == 2:
            size: i64 = len(self.recent.values)
            if size <= _PREFETCHED_SLOTS:
                for line in range((size + 7) >> 3):
                    prefetch_slot(self.recent.values, 8 * line)

    def add_blocks(self, lists: list[list[Any]]) -> None:
        for part in self.slices.values():
            lists.append(part.values)

    def detach_lists(self, lists: list[list[Any]]) -> None:
        lists.append([self.slices])
        self.slices = {}
        self.recent = _NO_SLICE

    def end(self) -> int:
        """The highest index plus one."""
        if not self.numbers:
            return 0
        last = self.slices[self.numbers[-1]]
        return self.numbers[-1] * self.slice_size + last.offset_at(len(last.values) - 1) + 1

    def get(self, index: int) -> bytes | None:
        part = self.slices.get(index // self.slice_size)
        return None if part is None else part.get(index % self.slice_size)

    def prefetch_elements(self, indexes: list[int]) -> None:
        """Prefetch those elements that are in the same dense slice as the first."""
        number = indexes[0] // self.slice_size
        part = self.slices.get(number)
        if part is None or not part.is_dense:
            return
        first = number * self.slice_size + part.start
        for index in indexes:
            position = index - first
            if 0 <= position < len(part.values):
                prefetch_item(part.values, position, PREFETCH_BYTES)

    def put(self, index: int, value: bytes) -> bool:
        """Set an element; True if the index was empty."""
        number = index // self.slice_size
        offset = index % self.slice_size
        part = self.slices.get(number)
        if part is None:
            part = Slice()
            self.slices[number] = part
            self.numbers.insert(rank_in(self.numbers, number), number)
        position = part.find(offset)
        if position >= 0:
            self.size_bytes += len(value) - part.size_at(position)
            part.values[position] = value
            return False
        before = part.overhead_bytes()
        part.add(offset, value)
        if not part.is_dense and part.count > self.limits.array_sparse_kmax:
            part = part.rebuilt(True)
            self.slices[number] = part
        self.recent = part
        self.count += 1
        self.size_bytes += part.overhead_bytes() - before + BYTES_OVERHEAD + len(value)
        return True

    def insert(self, value: bytes) -> None:
        self.put(self.cursor, value)
        self.cursor += 1

    def fit_ring(self, size: int) -> None:
        """Resize the array as a ring buffer. If it shrinks, or grows after it has wrapped, only its newest consecutive
        elements are kept, and they move to index 0.
        """
        end = self.end()
        if size == end or (size > end and not 0 < self.cursor < end):
            return
        newest: list[bytes] = []
        while len(newest) < min(size, end):
            value = self.get((self.cursor - 1 - len(newest)) % end)
            if value is None:
                break
            newest.append(value)
        self.remove_range(0, end)
        self.cursor = 0
        while newest:
            self.insert(newest.pop())

    def remove(self, index: int) -> bool:
        """Remove an element; False if there is none."""
        number = index // self.slice_size
        part = self.slices.get(number)
        if part is None:
            return False
        position = part.find(index % self.slice_size)
        if position < 0:
            return False
        size = part.size_at(position)
        before = part.overhead_bytes()
        part.remove(index % self.slice_size)
        if part.count == 0:
            self.recent = _NO_SLICE
            del self.slices[number]
            del self.numbers[rank_in(self.numbers, number)]
        elif part.is_dense and part.count <= self.limits.array_sparse_kmin:
            part = part.rebuilt(False)
            self.recent = part
            self.slices[number] = part
        self.count -= 1
        self.size_bytes += part.overhead_bytes() - before - BYTES_OVERHEAD - size
        return True

    def remove_range(self, first: int, last: int) -> i64:
        """Remove the elements between two indexes, both included; returns their number."""
        indexes: list[int] = []
        walk = ArrayWalk(self, max(first, last), min(first, last))
        while walk.advance():
            indexes.append(walk.current_index())
        for index in indexes:
            self.remove(index)
        return len(indexes)


@final
@mypyc_attr(acyclic=True)
class ArrayWalk:
    """Iterates from one index to another, both included, in either direction. The array must not change."""

    def __init__(self, array: Array, first: int, last: int) -> None:
        self.array: Array = array
        self.low: int = min(first, last)
        self.high: int = max(first, last)
        self.step: i64 = 1 if first <= last else -1
        begin = rank_in(array.numbers, self.low // array.slice_size)
        end = rank_in(array.numbers, self.high // array.slice_size + 1)
        self.slices_left: i64 = end - begin
        self.next_slice: i64 = begin if first <= last else end - 1
        self.part: Slice = _NO_SLICE
        self.base: int = 0
        self.position: i64 = 0  # index of the current element in `part.values`
        self.positions_left: i64 = 0
        self.elements: list[bytes] = cast(
            list[bytes], _NO_SLICE.values
        )  # `part.values`; any item but the one at `position` may be a gap (None)
        self.index: int = 0
        self.value: bytes = b""

    def advance(self) -> bool:
        """Move to the next element, which is then elements[position]; False where there is none."""
        while self.positions_left > 0 or self._open_slice():
            self.position += self.step
            self.positions_left -= 1
            if self.positions_left >= PREFETCH_DISTANCE:
                prefetch_item(self.elements, self.position + PREFETCH_DISTANCE * self.step, PREFETCH_BYTES)
            if self.part.values[self.position] is not None:
                return True
        return False

    def current_index(self) -> int:
        return self.base + self.part.offset_at(self.position)

    def next(self) -> bool:
        """advance(), and set `index` and `value`."""
        if not self.advance():
            return False
        self.index = self.current_index()
        self.value = detached(self.elements[self.position])
        return True

    def count(self) -> i64:
        """Count the elements in the range. This consumes the walk."""
        count: i64 = 0
        while self._open_slice():
            part = self.part
            if self.positions_left == len(part.values):
                count += part.count
            elif part.count == len(part.values):
                count += self.positions_left
            else:
                for _ in range(self.positions_left):
                    self.position += self.step
                    if part.values[self.position] is not None:
                        count += 1
        return count

    def _open_slice(self) -> bool:
        """Enter the next slice that overlaps the range, one step before its first position; False if there is none."""
        while self.slices_left > 0:
            number = self.array.numbers[self.next_slice]
            self.next_slice += self.step
            self.slices_left -= 1
            self.part = self.array.slices[number]
            self.elements = cast(list[bytes], self.part.values)
            self.base = number * self.array.slice_size
            begin: i64 = self.part.position_of(self.low - self.base)
            end: i64 = self.part.position_of(self.high - self.base + 1)
            self.positions_left = end - begin
            self.position = begin - 1 if self.step > 0 else end
            if end > begin:
                for ahead in range(min(self.positions_left, i64(PREFETCH_DISTANCE))):
                    prefetch_item(self.elements, self.position + (ahead + 1) * self.step, PREFETCH_BYTES)
                return True
        return False

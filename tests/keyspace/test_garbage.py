"""Any structure is freed a few objects at a time, and what is still in use stays intact."""

from array import array
from collections import deque

import pytest

from gossamer.base.limits import Limits
from gossamer.datatypes.hashes import Hash
from gossamer.datatypes.strings import StringBuffer
from gossamer.keyspace.garbage import DISCARDED_PER_STEP, ENTRIES_PER_STEP, HUGE_BYTES
from gossamer.keyspace.lazyfree import LazyFree

COUNT = 5000


class Counted(bytes):
    freed = 0

    def __del__(self) -> None:
        Counted.freed += 1


def many() -> list[Counted]:
    return [Counted(b"%d" % number) for number in range(COUNT)]


def shared_within() -> object:
    part = many()
    return [{"first": part}, (part,)]


STRUCTURES = {
    "list": many,
    "dict": lambda: dict.fromkeys(many()),
    "set": lambda: set(many()),
    "deque": lambda: deque(many()),
    "nested": lambda: {"a": ([[many()]],)},
    "shared within": shared_within,
}


@pytest.mark.parametrize("shape", STRUCTURES)
def test_no_step_frees_many_objects(shape: str) -> None:
    lazyfree = LazyFree()
    lazyfree.free_later(STRUCTURES[shape]())
    first = Counted.freed
    while lazyfree.pending():
        before = Counted.freed
        lazyfree.free_step()
        assert Counted.freed - before <= ENTRIES_PER_STEP
    assert Counted.freed - first == COUNT


def test_what_is_still_in_use_stays_intact() -> None:
    items, string = many(), b"x" * (2 * HUGE_BYTES)
    value = Hash.from_pairs([b"%d" % number for number in range(2 * COUNT)], Limits())
    lazyfree = LazyFree()
    lazyfree.garbage.discard = lambda *_: pytest.fail("the string is in use")
    lazyfree.free_later([items, {"key": string}, value])
    while lazyfree.free_step():
        pass
    assert (len(items), value.length()) == (COUNT, COUNT)


def matrix(size: int) -> object:
    return pytest.importorskip("numpy").ones((size // 32, 8), "f4")


def grown_matrix(size: int) -> object:
    small = matrix(32)
    from gossamer.modules.matrices import resized

    return resized(small, size // 32)


@pytest.mark.parametrize(
    "make",
    [
        bytes,
        bytearray,
        lambda size: array("b", bytes(size)),
        lambda size: StringBuffer(bytes(size)),
        matrix,
        grown_matrix,
    ],
)
def test_the_pages_of_a_huge_buffer_are_discarded_in_steps(make) -> None:
    ranges = []
    lazyfree = LazyFree()
    lazyfree.garbage.discard = lambda _, start, end: ranges.append((start, end))
    lazyfree.free_later(make(2 * HUGE_BYTES))
    while lazyfree.free_step():
        pass
    starts = range(0, 2 * HUGE_BYTES, DISCARDED_PER_STEP)
    assert sorted(ranges) == [(start, start + DISCARDED_PER_STEP) for start in starts]


@pytest.mark.parametrize("make", [matrix, grown_matrix])
def test_a_view_does_not_discard_the_matrix_that_it_shows(make) -> None:
    whole = make(2 * HUGE_BYTES)
    lazyfree = LazyFree()
    lazyfree.garbage.discard = lambda *_: pytest.fail("the matrix is in use")
    lazyfree.free_later(whole[1:])
    while lazyfree.free_step():
        pass

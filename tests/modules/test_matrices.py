"""Vector arrays keep their rows at every size."""

import os
import sys

import pytest

np = pytest.importorskip("numpy", reason="numpy is not installed")

from gossamer.base.growth import COPIED_MAX_BYTES  # noqa: E402
from gossamer.modules.matrices import resized  # noqa: E402

LARGE = COPIED_MAX_BYTES  # rows
on_linux = pytest.mark.skipif(sys.platform != "linux", reason="only Linux remaps")


def numbered(rows):
    array = resized(np.empty((0, 2), "i4"), rows)
    array[:] = np.arange(rows)[:, None]
    return array


def is_numbered(array):
    return (array == np.arange(len(array))[:, None]).all()


def test_resizing_keeps_the_rows():
    array = numbered(2)
    for rows in (3, 1, LARGE, 8 * LARGE, LARGE, 5, 0, 7, LARGE):
        kept = min(rows, len(array))
        array = resized(array, rows)
        assert array.shape == (rows, 2) and is_numbered(array[:kept])
        array[:] = np.arange(rows)[:, None]


@on_linux
def test_a_mapping_that_is_held_is_copied():
    array = numbered(LARGE)
    with memoryview(array.base):
        larger = resized(array, 2 * LARGE)
    assert len(larger) == 2 * LARGE and is_numbered(larger[:LARGE])


@on_linux
@pytest.mark.parametrize("rows", [2, LARGE])
def test_an_array_stays_whole_when_memory_is_refused(rows):
    array = numbered(rows)
    with pytest.raises(MemoryError):
        resized(array, 1 << 56)
    assert is_numbered(array)


@on_linux
@pytest.mark.processes
def test_a_forked_child_has_rows_of_its_own():
    array = numbered(LARGE)
    if (child := os.fork()) == 0:
        array[:] = -1
        os._exit(0)
    os.waitpid(child, 0)
    assert is_numbered(array)

"""Vector arrays can be resized with every release of numpy."""

import pytest

from gossamer.modules.matrices import resize_rows

np = pytest.importorskip("numpy", reason="numpy is not installed")


class AsInNumpy26(np.ndarray):
    def resize(self, shape, refcheck):
        if not self.flags.writeable:
            raise ValueError("resize is read-only")
        super().resize(shape, refcheck=refcheck)


@pytest.mark.parametrize("kind", [np.ndarray, AsInNumpy26])
def test_resizing_keeps_the_rows(kind):
    array = kind((2, 2))
    array[:] = [[1, 2], [3, 4]]
    resize_rows(array, 3)
    array[2] = [5, 6]
    assert array.tolist() == [[1, 2], [3, 4], [5, 6]]
    resize_rows(array, 1)
    assert array.tolist() == [[1, 2]]

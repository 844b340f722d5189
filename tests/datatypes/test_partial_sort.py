"""Sorting the first few: they are the smallest, and nothing is lost."""

from hypothesis import given
from hypothesis import strategies as st
from librt.vecs import vec

from gossamer.datatypes.partial_sort import sort_all, sort_first
from gossamer.datatypes.radix_order import first_positions


@given(
    st.lists(st.integers(0, 30).map(float) | st.floats(allow_nan=False), max_size=200), st.integers(1, 250)
)
def test_the_first_are_the_smallest_in_order(keys: list[float], count: int) -> None:
    order = first_positions(len(keys))
    sort_first(vec[float](keys), order, count)
    assert sorted(order) == list(range(len(keys)))
    assert [keys[at] for at in order[:count]] == sorted(keys)[:count]


@given(st.lists(st.integers(0, 30).map(float), max_size=200))
def test_sorting_all_keeps_equal_keys_in_their_order(keys: list[float]) -> None:
    order = first_positions(len(keys))
    sort_all(vec[float](keys), order, first_positions(len(keys)), 0, len(keys))
    assert list(order) == sorted(range(len(keys)), key=keys.__getitem__)


def test_equal_keys_are_ordered_like_the_real_servers() -> None:
    keys = [float(n % 3) for n in range(12)]
    order = first_positions(12)
    sort_first(vec[float](keys), order, 5)
    assert [keys[at] for at in order[:5]] == [0.0, 0.0, 0.0, 0.0, 1.0]

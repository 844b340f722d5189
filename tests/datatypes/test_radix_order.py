"""Claims about `gossamer.datatypes.radix_order`."""

import math

from hypothesis import given
from hypothesis import strategies as st
from librt.vecs import vec
from mypy_extensions import i64

from gossamer.datatypes.radix_order import positions_in_order, sorted_with_positions

special = st.sampled_from([0.0, -0.0, 1.0, -1.0, math.inf, -math.inf, 5e-324, -5e-324, 1e308, 2.0**53])


@given(st.lists(st.floats(allow_nan=False) | special | st.integers(-300, 300).map(float)))
def test_numbers_come_out_as_a_stable_sort_leaves_them(numbers: list[float]) -> None:
    order = [int(position) for position in positions_in_order(vec[float](numbers))]
    assert order == sorted(range(len(numbers)), key=numbers.__getitem__)


@given(st.lists(st.integers(-(2**63), 2**63 - 1) | st.integers(-300, 300)))
def test_integers_come_out_sorted_with_their_original_positions(numbers: list[int]) -> None:
    keys, order = sorted_with_positions(vec[i64]([i64(number) for number in numbers]))
    assert list(keys) == sorted(numbers) == [numbers[position] for position in order]

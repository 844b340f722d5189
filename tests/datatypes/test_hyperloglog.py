"""HyperLogLogs: hash, both forms, the estimate, and hostile strings."""

import random
import struct
from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossamer.base.simd import count_registers
from gossamer.datatypes.hyperloglog import (
    DENSE_BYTES,
    EMPTY,
    REGISTERS,
    CorruptedHyperLogLog,
    dense_of,
    dense_raise,
    describe_runs,
    estimate,
    hash64,
    is_dense,
    is_hyperloglog,
    no_registers,
    opened,
    register_and_rank,
    registers_of,
    sparse_histogram,
    sparse_raise,
    sparse_raised_to,
    unite,
)

ZEROS = bytes(REGISTERS)
STALE_HEAD = b"HYLL\x01" + bytes(10) + b"\x80"


def hash_in_plain_integers(element: bytes) -> int:
    """MurmurHash64A by its definition."""
    mask, multiplier = (1 << 64) - 1, 0xC6A4A7935BD1E995
    hashed = 0xADC83B19 ^ (len(element) * multiplier & mask)
    for start in range(0, len(element) - 7, 8):
        word = int.from_bytes(element[start : start + 8], "little") * multiplier & mask
        word = (word ^ word >> 47) * multiplier & mask
        hashed = (hashed ^ word) * multiplier & mask
    tail = element[len(element) & ~7 :]
    if tail:
        hashed = (hashed ^ int.from_bytes(tail, "little")) * multiplier & mask
    hashed = (hashed ^ hashed >> 47) * multiplier & mask
    return hashed ^ hashed >> 47


@given(st.binary(max_size=40))
def test_the_hash_is_murmur_hash_64a(element: bytes) -> None:
    assert hash64(element) & (1 << 64) - 1 == hash_in_plain_integers(element)
    place = register_and_rank(element)
    assert 0 <= place >> 6 < REGISTERS and 1 <= place & 63 <= 51
    assert place & 63 == f"{hash_in_plain_integers(element) >> 14 | 1 << 50:b}"[::-1].index("1") + 1


changes = st.lists(
    st.tuples(st.integers(0, 40) | st.integers(0, REGISTERS - 1), st.integers(1, 32)), max_size=60
)


@given(changes)
def test_both_encodings_hold_the_highest_rank_of_each_register(ranks: list[tuple[int, int]]) -> None:
    expected = bytearray(REGISTERS)
    sparse = EMPTY
    dense = opened(dense_of(EMPTY, ZEROS))
    for register, rank in ranks:
        raised = rank > expected[register]
        expected[register] = max(expected[register], rank)
        before = sparse
        sparse = sparse_raise(sparse, register, rank, DENSE_BYTES)
        assert (sparse is not before) == raised
        assert dense_raise(dense, register, rank) == raised
    assert not is_dense(sparse)
    assert registers_of(sparse) == registers_of(dense.getvalue()) == bytes(expected)
    assert dense_of(EMPTY, bytes(expected)) == dense.getvalue()


def test_a_run_is_divided_and_joined_again() -> None:
    assert describe_runs(EMPTY) == b"Z:16384"
    data = sparse_raise(EMPTY, 100, 3, 3000)
    assert describe_runs(data) == b"Z:100 v:3,1 Z:16283"
    for register in (101, 103, 102):
        data = sparse_raise(data, register, 3, 3000)
    assert describe_runs(data) == b"Z:100 v:3,4 Z:16280"
    data = sparse_raise(data, 102, 5, 3000)
    assert describe_runs(data) == b"Z:100 v:3,2 v:5,1 v:3,1 Z:16280"
    assert sparse_raise(data, 102, 4, 3000) is data


def test_a_rank_or_a_size_beyond_the_sparse_form_makes_it_dense() -> None:
    high = sparse_raise(EMPTY, 7, 33, 3000)
    assert is_dense(high) and len(high) == DENSE_BYTES
    assert registers_of(high)[7] == 33
    tight = sparse_raise(EMPTY, 7, 2, 18)
    assert is_dense(tight) and registers_of(tight)[7] == 2


@pytest.mark.parametrize("count", [0, 1, 100, 2000, 50_000])
def test_the_estimate_is_near_the_truth(count: int) -> None:
    dense = opened(dense_of(EMPTY, ZEROS))
    for number in range(count):
        place = register_and_rank(b"element %d" % number)
        dense_raise(dense, place >> 6, place & 63)
    assert abs(int(estimate(dense.getvalue())) - count) <= count * 0.025


def test_a_union_counts_the_elements_of_both() -> None:
    left, right = (dense_of(EMPTY, bytes(ranks) + ZEROS[3:]) for ranks in ([1, 5, 0], [2, 3, 0]))
    union = registers_of(left)
    unite(union, right)
    assert union[:3] == bytes([2, 5, 0])


def test_the_union_keeps_the_larger_rank_whatever_the_neighbours_are() -> None:
    rng = random.Random(1)
    pairs = [divmod(pair // 4, 64) for pair in range(REGISTERS)]
    for _ in range(4):
        rng.shuffle(pairs)
        left, right = map(bytearray, zip(*pairs, strict=True))
        unite(left, dense_of(EMPTY, right))
        assert list(left) == [*map(max, pairs)]


@pytest.mark.parametrize(("count", "highest"), [(0, 1), (40, 32), (600, 2), (30_000, 63)])
def test_histograms_count_the_registers_of_both_forms(count: int, highest: int) -> None:
    rng = random.Random(count)
    registers = bytearray(REGISTERS)
    for _ in range(count):
        registers[rng.randrange(-count // 3, count // 3)] = rng.randint(1, highest)
    dense = dense_of(EMPTY, bytes(registers))
    counts = Counter(registers)
    histograms = [count_registers(registers_of(dense))]
    if highest <= 32:
        sparse = sparse_raised_to(EMPTY, registers, 3000)
        assert not is_dense(sparse) and registers_of(sparse) == registers
        histograms.append(sparse_histogram(sparse))
    for histogram in histograms:
        assert list(struct.unpack("<64q", histogram)) == [counts[rank] for rank in range(64)]


@pytest.mark.parametrize("limit_bytes", [60, 3000])
def test_a_sparse_merge_gives_the_bytes_of_raising_each_register_in_turn(limit_bytes: int) -> None:
    rng = random.Random(limit_bytes)
    for _ in range(150):
        data = EMPTY
        for _ in range(rng.randrange(60)):
            data = sparse_raise(data, rng.randrange(-10, 40) % REGISTERS, rng.randint(1, 3), 3000)
        union = registers_of(data)
        for _ in range(rng.randrange(60)):
            register = rng.randrange(-10, 40) % REGISTERS
            union[register] = max(union[register], rng.randint(1, 3))
        expected = data
        for register in (*range(40), *range(REGISTERS - 10, REGISTERS)):
            if union[register] and not is_dense(expected):
                expected = sparse_raise(expected, register, union[register], limit_bytes)
        assert sparse_raised_to(data, union, limit_bytes) == (
            dense_of(expected, union) if is_dense(expected) else expected
        )


def test_a_union_is_the_same_whichever_form_its_parts_have() -> None:
    union, expected = no_registers(), ZEROS
    for part in range(6):
        data = EMPTY
        for number in range(part * 60):
            place = register_and_rank(b"%d of %d" % (number, part))
            data = sparse_raise(data, place >> 6, place & 63, 3000)
        if part % 3 == 2:
            data = dense_of(data, registers_of(data))
        unite(union, data)
        expected = bytes(map(max, expected, registers_of(data), strict=True))
    assert union == expected
    with pytest.raises(CorruptedHyperLogLog):
        unite(union, EMPTY[:-1] + b"\xfe")


@pytest.mark.parametrize(
    ("head", "size"),
    [
        (b"", 0),
        (b"HYLL", 4),
        (b"HYLL" + bytes(12), 16),
        (b"HYLL\x02" + bytes(11), 18),
        (b"hyll\x01" + bytes(11), 18),
    ],
)
def test_a_lookalike_string_is_not_a_hyperloglog(head: bytes, size: int) -> None:
    assert not is_hyperloglog(int.from_bytes(head[:5], "little"), size)


@pytest.mark.parametrize(
    "runs",
    [
        b"",
        b"\x7f",
        b"\x7f\xfe",
        b"\x7f\xff\x00",
        b"\x7f\xfe\x85",
        b"\xff" * 5000,
        b"\x7f\xff" * 4,
        b"\x7f\xff" * 100_000,
        b"\x00" * 16383,
    ],
    ids=lambda runs: f"{len(runs)} bytes",
)
def test_cve_2025_32023_runs_that_do_not_cover_all_registers_are_refused(runs: bytes) -> None:
    with pytest.raises(CorruptedHyperLogLog):
        registers_of(STALE_HEAD + runs)
    with pytest.raises(CorruptedHyperLogLog):
        estimate(STALE_HEAD + runs)
    with pytest.raises(CorruptedHyperLogLog):
        unite(no_registers(), STALE_HEAD + runs)


@given(st.binary(max_size=200), st.integers(0, REGISTERS - 1), st.integers(1, 51))
def test_damaged_runs_are_refused_or_give_a_valid_string(runs: bytes, register: int, rank: int) -> None:
    try:
        data = sparse_raise(STALE_HEAD + runs, register, rank, 3000)
        assert is_hyperloglog(int.from_bytes(data[:5], "little"), len(data))
        assert registers_of(data)[register] >= rank
    except CorruptedHyperLogLog:
        pass

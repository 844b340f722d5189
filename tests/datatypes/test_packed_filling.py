"""Bulk filling gives the same table as adding one by one."""

import struct

import pytest

from gossamer.datatypes.packed_table import PackedTable, all_keys, fill_empty


@pytest.mark.parametrize("size", [0, 1, 8, 9, 64, 65, 1000])
def test_bulk_filling_equals_adding_one_by_one(size: int) -> None:
    keys = [b"key:%d" % number for number in range(size)]
    if size == 1000:
        keys[500] = b"long" * 100  # held by reference
    words = b"".join(struct.pack("<d", number * 0.5) for number in range(size))
    filled, grown = PackedTable(0), PackedTable(0)
    assert fill_empty(filled, keys, words)
    for number, key in enumerate(keys):
        grown.put(key, words[8 * number : 8 * number + 8])
    assert sorted(all_keys(filled)) == sorted(keys) and filled.count == grown.count
    assert [filled.get(key) for key in keys] == [grown.get(key) for key in keys]
    assert (filled.mask, filled.split, len(filled.buckets)) == (grown.mask, grown.split, len(grown.buckets))
    assert filled.bytes_used == grown.bytes_used
    assert filled.buckets == grown.buckets or size == 1000  # the slots of what is held may differ
    for number, key in enumerate(keys):
        assert filled.remove(key), number
    assert filled.count == 0


def test_bulk_filling_takes_payloads_of_any_length() -> None:
    keys = [b"key:%d" % number for number in range(600)] + [b"long" * 100, b"longer" * 100]
    payloads = [bytes([number % 256]) * number for number in range(601)] + [b"short"]
    filled, grown = PackedTable(0), PackedTable(0)
    assert fill_empty(filled, keys, b"", payloads)
    for key, payload in zip(keys, payloads, strict=True):
        grown.put(key, payload)
    assert [filled.get(key) for key in keys] == payloads
    assert (filled.count, filled.bytes_used) == (grown.count, grown.bytes_used)


@pytest.mark.parametrize("payloads", [[b"", b"x" * 600], [b"x" * 600, b""], [b"x" * 600] * 2])
def test_bulk_filling_refuses_a_key_twice_whatever_its_payloads(payloads: list[bytes]) -> None:
    assert not fill_empty(PackedTable(0), [b"key", b"key"], b"", payloads)


@pytest.mark.parametrize("twice", [b"", b"key", b"long" * 100])
@pytest.mark.parametrize("others", [0, 7, 1000])
def test_bulk_filling_refuses_a_key_that_is_given_twice(twice: bytes, others: int) -> None:
    keys = [twice, *[b"key:%d" % number for number in range(others)], bytes(bytearray(twice))]
    assert not fill_empty(PackedTable(0), keys, b"")

"""The tables for short inputs give the library's checksum, and a payload is valid only with its own."""

import random

import pytest

from gossamer.base.errors import CorruptError
from gossamer.base.limits import Limits
from gossamer.rdb.crc64 import crc64, signed_crc64, signed_crc64_by_tables, with_footer
from gossamer.rdb.payload import dump, is_valid, restore


def test_tables_and_library_agree_at_every_length() -> None:
    rng = random.Random(1)
    for size in range(660):
        for data in (rng.randbytes(size), b"\xff" * size):
            expected = int.from_bytes(crc64(data).to_bytes(8, "little"), "little", signed=True)
            assert signed_crc64_by_tables(data) == signed_crc64(data) == expected


def test_any_flipped_bit_makes_a_payload_invalid() -> None:
    for size in (0, 30, 700):
        payload = dump(random.Random(size).randbytes(size), 11)
        assert is_valid(payload)
        for bit in range(8 * len(payload)):
            damaged = bytearray(payload)
            damaged[bit // 8] ^= 1 << bit % 8
            assert not is_valid(bytes(damaged))


@pytest.mark.parametrize("missing", [1, 2, 10])
def test_the_footer_is_not_read_as_part_of_the_value(missing: int) -> None:
    with pytest.raises(CorruptError, match="ends inside a value"):
        restore(with_footer(b"\x00\x0c" + b"x" * (12 - missing), 11), Limits())

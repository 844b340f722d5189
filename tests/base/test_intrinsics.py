"""Claims about `gossamer.base.intrinsics`."""

from gossamer.base.intrinsics import same_bytes


def test_one_different_byte_is_found_at_any_position() -> None:
    for length in range(26):
        data = bytes(range(1, length + 1))
        assert same_bytes(b"ab" + data, 2, b"c" + data + b"d", 1, length)
        for at in range(length):
            other = data[:at] + b"\xff" + data[at + 1 :]
            assert not same_bytes(b"ab" + data, 2, b"c" + other + b"d", 1, length)

"""Small values of the built-in modules as one byte string each, so that they cost no objects between commands.

    the tag of the type u8 | its fields: numbers of 8 bytes, and strings after their length in 4 bytes

This form is never saved, so it is trusted and has no versions.
"""

from typing import Any, Final, final

from librt.strings import BytesWriter, read_f64_le, read_i64_le
from mypy_extensions import i64, mypyc_attr

from gossamer.base.intrinsics import copy_span, cut, load, write_number, write_span

_LENGTH_BYTES: Final = 4


def write_string(out: BytesWriter, data: bytes) -> None:
    write_number(out, _LENGTH_BYTES, len(data))
    out.write(data)


def write_buffer(out: BytesWriter, data: bytearray) -> None:
    write_number(out, _LENGTH_BYTES, len(data))
    write_span(out, data, 0, len(data))


@final
@mypyc_attr(acyclic=True)
class Fields:
    """Reads fields in the order in which they were written."""

    def __init__(self, data: bytes, at: i64) -> None:
        self.data: bytes = data
        self.at: i64 = at

    def has_more(self) -> bool:
        return self.at < len(self.data)

    def number(self) -> i64:
        self.at += 8
        return read_i64_le(self.data, self.at - 8)

    def double(self) -> float:
        self.at += 8
        return read_f64_le(self.data, self.at - 8)

    def skip_string(self) -> i64:
        """Skip a string; returns the offset of its content."""
        start: i64 = self.at + _LENGTH_BYTES
        self.at = start + load(self.data, self.at, _LENGTH_BYTES)
        return start

    def string(self) -> bytes:
        start = self.skip_string()
        return cut(self.data, start, self.at)

    def buffer(self) -> bytearray:
        """Read a string as a mutable copy."""
        start = self.skip_string()
        data = bytearray(self.at - start)
        copy_span(data, 0, self.data, start, self.at)
        return data


class Packer:
    """Packs and unpacks the content of one DataType. Nothing that a command can observe may be lost."""

    def is_small(self, content: Any) -> bool:
        """Whether to pack the content. The trade-off: every command copies a packed value, while the objects of an
        unpacked one cause copy-on-write of their pages after a fork.
        """
        raise NotImplementedError

    def pack(self, content: Any, out: BytesWriter) -> None:
        raise NotImplementedError

    def unpack(self, fields: Fields) -> Any:
        raise NotImplementedError

    def settle(self, content: Any) -> None:
        """Drop any reference to the packed bytes. Called when the content will stay unpacked."""

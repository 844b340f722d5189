"""The typed fields of which a module's RDB data consists: each is an opcode and a datum."""

from collections.abc import Iterator
from typing import Final, final

from librt.strings import BytesWriter, read_f32_le, write_f32_le
from mypy_extensions import i64

from gossamer.base.errors import CorruptError, UnsupportedError
from gossamer.rdb.format import (
    MODULE_DOUBLE,
    MODULE_EOF,
    MODULE_FLOAT,
    MODULE_SINT,
    MODULE_STRING,
    MODULE_UINT,
)
from gossamer.rdb.input import Input
from gossamer.rdb.long_strings import string_steps
from gossamer.rdb.output import Output

_TWO_TO_63: Final = 1 << 63
_TWO_TO_64: Final = 1 << 64


@final
class FieldReader:
    """Reads a module's fields. Every method raises CorruptError where the next field is of another kind."""

    def __init__(self, source: Input) -> None:
        self.source: Input = source

    def expect(self, opcode: i64) -> None:
        if self.source.length() != opcode:
            raise self.fail("Unexpected field in module data")

    def unsigned(self) -> int:
        opcode = self.source.length()
        if opcode != MODULE_UINT and opcode != MODULE_SINT:
            raise self.fail("Integer expected in module data")
        return self.source.unsigned()

    def signed(self) -> int:
        number = self.unsigned()
        return number - _TWO_TO_64 if number >= _TWO_TO_63 else number

    def count(self) -> int:
        """A number of items that follow, each of at least one field."""
        number = self.unsigned()
        if number > int(self.source.remaining()) // 2:
            raise self.fail("More items declared than bytes remain")
        return number

    def double(self) -> float:
        self.expect(MODULE_DOUBLE)
        return self.source.double()

    def single(self) -> float:
        self.expect(MODULE_FLOAT)
        return read_f32_le(self.source.read_exactly(4), 0)

    def string(self) -> bytes:
        self.expect(MODULE_STRING)
        return self.source.string()

    def fail(self, reason: str) -> CorruptError:
        return self.source.fail(reason)

    def unsupported(self, what: str) -> UnsupportedError:
        """The error for data that may be intact but cannot be decoded. The tools copy such data unchanged."""
        return UnsupportedError(what, int(self.source.offset()))


@final
class FieldWriter:
    def __init__(self, output: Output) -> None:
        self.output: Output = output

    def unsigned(self, number: int) -> None:
        self.output.length(MODULE_UINT)
        self.output.unsigned(number)

    def signed(self, number: int) -> None:
        """Write a signed number under the opcode of unsigned ones, the only one that Redis accepts."""
        self.unsigned(number + _TWO_TO_64 if number < 0 else number)

    def double(self, number: float) -> None:
        self.output.length(MODULE_DOUBLE)
        self.output.double(number)

    def single(self, number: float) -> None:
        packed = BytesWriter()
        write_f32_le(packed, number)
        self.output.length(MODULE_FLOAT)
        self.output.raw(packed.getvalue())

    def string(self, data: bytes) -> None:
        self.output.length(MODULE_STRING)
        self.output.string(data)
        self.output.flush_if_large()

    def string_steps(self, data: bytes | bytearray) -> Iterator[None]:
        """`string` for data of any size, in short steps."""
        self.output.length(MODULE_STRING)
        yield from string_steps(self.output, data)


def read_fields(source: Input) -> list[object]:
    """The values of all fields up to the end mark."""
    fields: list[object] = []
    while True:
        opcode = source.length()
        if opcode == MODULE_EOF:
            return fields
        if opcode == MODULE_STRING:
            fields.append(source.string())
        elif opcode == MODULE_DOUBLE:
            fields.append(source.double())
        elif opcode == MODULE_FLOAT:
            fields.append(read_f32_le(source.read_exactly(4), 0))
        else:
            fields.append(source.unsigned())

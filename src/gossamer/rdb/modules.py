"""Values and auxiliary data of modules. Types that are not registered are passed over or copied as bytes.

value:  type id (length form, 64 bits) | opcode datum | ... | 0
id:     nine characters of six bits each, then ten bits of the module's own version
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import UnsupportedError
from gossamer.base.limits import Limits
from gossamer.datatypes.value import Value
from gossamer.rdb.format import (
    MODULE_DOUBLE,
    MODULE_EOF,
    MODULE_FLOAT,
    MODULE_SINT,
    MODULE_STRING,
    MODULE_UINT,
    TYPE_MODULE_2,
)
from gossamer.rdb.input import Input
from gossamer.rdb.output import Output
from gossamer.rdb.value_type import Form, ValueType

_ALPHABET: Final = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"


def skip_module(source: Input) -> bytes:
    """Pass over a module's datum, whatever it holds; the name of its type."""
    module_id = source.unsigned()
    while True:
        opcode: i64 = source.length()
        if opcode == MODULE_EOF:
            return module_type_name(module_id)
        if opcode == MODULE_SINT or opcode == MODULE_UINT:
            source.unsigned()
        elif opcode == MODULE_FLOAT:
            source.take(4)
        elif opcode == MODULE_DOUBLE:
            source.take(8)
        elif opcode == MODULE_STRING:
            source.skip_string()
        else:
            raise source.fail("Unknown opcode inside a module's value")


def module_type_name(module_id: int) -> bytes:
    """The nine characters that a module's type id stands for."""
    number = module_id >> 10
    name = ""
    for _ in range(9):
        name = _ALPHABET[number & 63] + name
        number >>= 6
    return name.encode("ascii")


class ModuleType(ValueType):
    """A type that is stored as a module's: type byte 7, told apart by its nine-character name."""

    def __init__(self, name: bytes, encoding_version: int) -> None:
        super().__init__(name, 5, "", "", [])
        number = 0
        for letter in name.decode("ascii"):
            number = number * 64 + _ALPHABET.index(letter)
        self.module_id: int = number * 1024 + encoding_version

    def read_fields(self, source: Input, encoding_version: int, limits: Limits) -> Value:
        """Decode what lies between the type id and the end mark; each field follows its MODULE_ opcode."""
        raise NotImplementedError

    def write_fields(self, output: Output, value: Value) -> None:
        raise NotImplementedError

    def read(self, source: Input, type_byte: i64, is_valkey: bool, limits: Limits) -> bytes | Value:
        value = self.read_fields(source, source.unsigned() & 1023, limits)
        if source.length() != MODULE_EOF:
            raise source.fail("Module value does not end where it should")
        return value

    def skip(self, source: Input, type_byte: i64, is_valkey: bool) -> None:
        skip_module(source)

    def type_byte(self, value: Value, version: i64) -> i64:
        return TYPE_MODULE_2

    def write(self, output: Output, value: Value) -> None:
        output.unsigned(self.module_id)
        self.write_fields(output, value)
        output.length(MODULE_EOF)


@final
class UnknownModuleType(ValueType):
    """Stands for every module type that is not registered."""

    def __init__(self) -> None:
        super().__init__(b"module", 5, "", "", [Form(TYPE_MODULE_2, "module")])

    def read(self, source: Input, type_byte: i64, is_valkey: bool, limits: Limits) -> bytes | Value:
        offset = source.offset()
        raise unloadable(skip_module(source), offset)

    def skip(self, source: Input, type_byte: i64, is_valkey: bool) -> None:
        skip_module(source)


def unloadable(module_type: bytes, offset: i64) -> UnsupportedError:
    return UnsupportedError(f"Value of the module type {module_type.decode()} cannot be loaded", int(offset))


def copy_module(source: Input) -> tuple[bytes, bytes]:
    """The type name and all bytes of a module's value or auxiliary data."""
    pieces: list[bytes] = []
    source.begin_copy(pieces.append)
    name = skip_module(source)
    pieces.append(source.end_copy())
    return name, b"".join(pieces)


def follows_keys(aux: bytes) -> bool:
    """Whether auxiliary data belongs after the keys of a file; its first field says so."""
    source = Input(aux)
    source.unsigned()
    return source.length() == MODULE_UINT and source.unsigned() == 2

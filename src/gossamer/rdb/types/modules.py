"""Values and auxiliary data of modules. All can be copied as bytes; only built-in modules' can be decoded.

value:  type id (length form, 64 bits) | opcode datum | ... | 0
id:     nine characters of six bits each, then ten bits of the module's own version
"""

from collections.abc import Iterable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import CorruptError, MissingExtra, UnsupportedError
from gossamer.base.limits import Limits
from gossamer.datatypes.module_values import AuxType, DataType, ModuleValue, StoredType, stored_types
from gossamer.datatypes.value import Value
from gossamer.rdb.crc64 import with_footer
from gossamer.rdb.format import (
    MODULE_DOUBLE,
    MODULE_EOF,
    MODULE_FLOAT,
    MODULE_SINT,
    MODULE_STRING,
    MODULE_UINT,
    TYPE_MODULE_2,
    VERSION_OLDEST_WRITTEN,
)
from gossamer.rdb.input import Input
from gossamer.rdb.output import Output
from gossamer.rdb.types.module_fields import FieldReader, FieldWriter
from gossamer.rdb.value_type import Form, ValueType

BEFORE_KEYS: Final = 1
AFTER_KEYS: Final = 2

_ALPHABET: Final = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"


def skip_module(source: Input) -> bytes:
    """Skip a module's value or auxiliary record, and return the name of its type."""
    module_id = source.unsigned()
    while True:
        opcode: i64 = source.length()
        if opcode == MODULE_EOF:
            return module_type_name(module_id)
        if opcode == MODULE_SINT or opcode == MODULE_UINT:
            source.unsigned()
        elif opcode == MODULE_FLOAT:
            source.read_exactly(4)
        elif opcode == MODULE_DOUBLE:
            source.read_exactly(8)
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


def module_type_id(name: bytes, version: int) -> int:
    number = 0
    for letter in name.decode("ascii"):
        number = number * 64 + _ALPHABET.index(letter)
    return number * 1024 + version


def is_other_version(type_id: int) -> bool:
    """Whether a type id has a version that is read, but not written. Such a version is known only in part."""
    declared = stored_types().get(module_type_name(type_id))
    return declared is not None and (type_id & 1023) in declared.other_versions


def read_module(source: Input, is_aux: bool, is_enabled: bool = True) -> tuple[StoredType, object]:
    """The type and content of a value or an auxiliary record. Raises CorruptError, or its subclass UnsupportedError."""
    offset = int(source.offset())
    type_id = source.unsigned()
    name = module_type_name(type_id)
    version = type_id & 1023
    reader = FieldReader(source)
    declared = stored_types().get(name)
    try:
        if declared is None or isinstance(declared, AuxType) != is_aux:
            raise UnsupportedError("its module is not built in")
        if not is_enabled:
            raise UnsupportedError("builtin-modules is off")
        if version != declared.version and version not in declared.other_versions:
            raise UnsupportedError(f"its encoding version {version} is not supported")
        codec = declared.codec()
        content = codec.read(reader, version, reader.unsigned()) if is_aux else codec.read(reader, version)
        reader.expect(MODULE_EOF)
        return declared, content
    except MissingExtra as missing:
        reason = missing.message[4:].decode()
    except UnsupportedError as unsupported:
        reason = unsupported.reason
    except Exception as error:  # whatever hostile bytes make a codec or its libraries raise
        if is_other_version(type_id):
            reason = f"it is damaged, or uses an unknown part of encoding version {version}"
        elif isinstance(error, CorruptError):
            raise
        else:
            raise source.fail(f"Invalid data of the module type {name.decode()}: {error!r}") from None
    what = "Auxiliary data" if is_aux else "Value"
    raise UnsupportedError(f"{what} of the module type {name.decode()} cannot be loaded: {reason}", offset)


def read_module_value(source: Input, is_enabled: bool = True) -> ModuleValue:
    data_type, content = read_module(source, False, is_enabled)
    assert isinstance(data_type, DataType)
    return ModuleValue(data_type, content)


def decoded_module(data: bytes) -> ModuleValue | None:
    """Decode a module value; None if that is impossible, and the tools then treat it as opaque bytes."""
    try:
        return read_module_value(Input(data))
    except CorruptError:
        return None


def aux_records(aux: dict[AuxType, object]) -> list[bytes]:
    """Auxiliary data as `Writer.module_aux` takes it."""
    records: list[bytes] = []
    for aux_type, content in aux.items():
        for when in [BEFORE_KEYS, AFTER_KEYS] if aux_type.after_keys else [BEFORE_KEYS]:
            output = Output(VERSION_OLDEST_WRITTEN, None)
            output.unsigned(aux_type.type_id)
            writer = FieldWriter(output)
            writer.unsigned(when)
            aux_type.codec().write(writer, content, when)
            output.length(MODULE_EOF)
            records.append(output.drain())
    return records


def aux_commands(aux: dict[AuxType, object]) -> list[list[bytes]]:
    """The commands that recreate auxiliary data, in database 0."""
    return [list(argv) for aux_type, content in aux.items() for argv in aux_type.codec().commands(content)]


def is_empty_aux(record: bytes) -> bool:
    """Whether an auxiliary record holds only zero counts. Redis Stack writes such records into every file."""
    source = Input(record)
    source.unsigned()
    if source.length() != MODULE_UINT:
        return source.at_end()
    source.unsigned()
    while True:
        opcode: i64 = source.length()
        if (opcode != MODULE_UINT and opcode != MODULE_SINT) or source.unsigned() != 0:
            return opcode == MODULE_EOF


@final
class ModuleType(ValueType):
    """Represents all module types, which share type byte 7."""

    def __init__(self) -> None:
        super().__init__(b"module", 5, "", "", [Form(TYPE_MODULE_2, "module")])

    def read(self, source: Input, type_byte: i64, is_valkey: bool, limits: Limits) -> bytes | Value:
        return read_module_value(source, limits.builtin_modules != 0)

    def skip(self, source: Input, type_byte: i64, is_valkey: bool) -> None:
        skip_module(source)

    def write(self, output: Output, value: Value) -> None:
        assert isinstance(value, ModuleValue)
        output.unsigned(value.data_type.type_id)
        value.data_type.codec().write(FieldWriter(output), value.content)
        output.length(MODULE_EOF)

    def write_in_steps(self, output: Output, value: Value) -> Iterable[None]:
        assert isinstance(value, ModuleValue)
        output.unsigned(value.data_type.type_id)
        yield from value.data_type.codec().write_in_steps(FieldWriter(output), value.content)
        output.length(MODULE_EOF)

    def commands(self, key: bytes, value: Value) -> Iterable[list[bytes]]:
        assert isinstance(value, ModuleValue)
        own: Iterable[list[bytes]] | None = value.data_type.codec().commands(key, value.content)
        if own is not None:
            return own
        output = Output(VERSION_OLDEST_WRITTEN, None)
        output.byte(TYPE_MODULE_2)
        self.write(output, value)
        return [[b"RESTORE", key, b"0", with_footer(output.drain(), VERSION_OLDEST_WRITTEN)]]

    def pairs(self, value: Value) -> list[bytes]:
        assert isinstance(value, ModuleValue)
        return list(value.data_type.codec().pairs(value.content))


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
    return source.length() == MODULE_UINT and source.unsigned() == AFTER_KEYS

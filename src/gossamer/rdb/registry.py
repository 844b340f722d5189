"""Every value type. The server and the tools know a type once it is in `TYPES`."""

from typing import Final

from mypy_extensions import i64

from gossamer.datatypes.module_values import ModuleValue, stored_types
from gossamer.datatypes.value import Value
from gossamer.rdb.format import TYPE_HASH_2, TYPE_LIMIT, TYPE_PATH_HASH
from gossamer.rdb.input import Input
from gossamer.rdb.types.arrays import ArrayType
from gossamer.rdb.types.hashes import HashType
from gossamer.rdb.types.lists import ListType
from gossamer.rdb.types.modules import ModuleType
from gossamer.rdb.types.path_hashes import PathHashType
from gossamer.rdb.types.rate_limiters import RateLimiterType
from gossamer.rdb.types.sets import SetType
from gossamer.rdb.types.streams import StreamType
from gossamer.rdb.types.strings import StringType
from gossamer.rdb.types.zsets import ZSetType
from gossamer.rdb.value_type import Form, ValueType

MODULE_TYPE: Final = ModuleType()

# Append only: a type's position is its KIND_ constant in measure.py.
TYPES: Final[list[ValueType]] = [
    StringType(),
    ListType(),
    SetType(),
    ZSetType(),
    HashType(),
    StreamType(),
    MODULE_TYPE,
    ArrayType(),
    PathHashType(),
    RateLimiterType(),
]

TYPES_BY_NAME: Final[dict[bytes, ValueType]] = {each.name: each for each in TYPES}
FORMS: Final[dict[int, Form]] = {form.type_byte: form for each in TYPES for form in each.forms}


def _kinds_by_byte() -> list[int]:
    kinds = [-1] * TYPE_LIMIT
    for kind, value_type in enumerate(TYPES):
        for form in value_type.forms:
            kinds[form.type_byte] = kind
    return kinds


_KINDS: Final = _kinds_by_byte()


def kind_of(type_byte: i64) -> i64:
    """The position in `TYPES` for a type byte; -1 if it is unknown. All module types share one."""
    return _KINDS[type_byte]


def registered_name(text: bytes) -> bytes | None:
    """A type's name as it is registered, given in any case; None if there is no such type."""
    lower = text.lower()
    if lower in TYPES_BY_NAME and not isinstance(TYPES_BY_NAME[lower], (PathHashType, RateLimiterType)):
        return lower
    for name in stored_types():
        if name.lower() == lower:
            return name
    return None


def type_of(value: Value) -> ValueType:
    return MODULE_TYPE if isinstance(value, ModuleValue) else TYPES_BY_NAME[value.type_name()]


def type_at(source: Input, type_byte: i64, is_valkey: bool) -> ValueType:
    """The type of the value that comes next; consumes nothing. Raises CorruptError."""
    kind = kind_of(type_byte)
    if kind < 0 or (is_valkey and TYPE_HASH_2 < type_byte != TYPE_PATH_HASH):
        raise source.fail("Value of a type that is not known")
    return TYPES[kind]

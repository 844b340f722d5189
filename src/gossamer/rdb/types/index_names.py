"""Finds the names of the search indexes in an auxiliary record that cannot be decoded. They are only for messages.

In every known version, an index begins with its name, its flags, its number of fields and its first field's name.
Its fields are followed by HASH or JSON, and later by its default score.
"""

from typing import Final

from gossamer.base.errors import CorruptError
from gossamer.rdb.input import Input
from gossamer.rdb.types.module_fields import read_fields
from gossamer.rdb.types.modules import module_type_name

UNKNOWN_NAME: Final = b"?"


def index_names(record: bytes) -> list[bytes]:
    """The names; they end with UNKNOWN_NAME if some were not found. Empty for a record of another type."""
    source = Input(record)
    if module_type_name(source.unsigned()) != b"ft_index0":
        return []
    try:
        fields = read_fields(source)
    except CorruptError:
        return [UNKNOWN_NAME]
    names: list[bytes] = []
    is_between_indexes, has_key_type = True, False
    for at, field in enumerate(fields):
        if is_between_indexes:
            following: list[object] = [type(each) for each in fields[at + 1 : at + 5]]
            if isinstance(field, bytes) and following == [int, int, bytes, int]:
                names.append(field.removesuffix(b"\0"))
                is_between_indexes = has_key_type = False
        elif isinstance(field, bytes) and field in (b"HASH\0", b"JSON\0"):
            has_key_type = True
        elif isinstance(field, float):
            is_between_indexes = has_key_type
    return names if fields[1:2] == [len(names)] else [*names[:1], UNKNOWN_NAME]

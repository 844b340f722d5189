"""Hashes that share their field names through a template, since version 15. They are read as ordinary hashes.

template record    id | count | name ...
TEMPLATE_LISTPACK      names | a listpack of an unused integer and the values       in DUMP payloads
TEMPLATE_ARRAY         names | value ...                                            likewise
TEMPLATE_LISTPACK_REF  a listpack of the id and the values                          in files
TEMPLATE_ARRAY_REF     id | value ...                                               likewise

names:  0 | a listpack    or    1 | count | name ...
"""

from mypy_extensions import i64

from gossamer.datatypes import listpack
from gossamer.rdb.format import (
    TYPE_HASH_TEMPLATE_ARRAY,
    TYPE_HASH_TEMPLATE_ARRAY_REF,
    TYPE_HASH_TEMPLATE_LISTPACK,
    TYPE_HASH_TEMPLATE_LISTPACK_REF,
)
from gossamer.rdb.input import Input
from gossamer.rdb.output import Output
from gossamer.rdb.packed.sanitize import checked_count


def is_templated(value_type: i64) -> bool:
    return TYPE_HASH_TEMPLATE_LISTPACK <= value_type <= TYPE_HASH_TEMPLATE_ARRAY_REF


def read_template(source: Input) -> None:
    """Add a template record to `source.templates`."""
    number = source.unsigned()
    if number in source.templates:
        raise source.fail(f"Hash template {number} is defined twice")
    source.templates[number] = _checked(source, _strings(source, source.count(1)))


def _strings(source: Input, count: i64) -> list[bytes]:
    strings: list[bytes] = []
    while len(strings) < count:
        strings.append(source.string())
    return strings


def _listpack(source: Input) -> bytes:
    offset = source.offset()
    packed = source.listpack()
    checked_count(packed, offset)
    return packed


def _checked(source: Input, names: list[bytes]) -> list[bytes]:
    if not names:
        raise source.fail("Hash template has no fields")
    if len(set(names)) != len(names):
        raise source.fail("Hash template has a field twice")
    return names


def _own_names(source: Input) -> list[bytes]:
    layout = source.length()
    if layout > 1:
        raise source.fail("Hash template has its fields in an unknown layout")
    return _checked(
        source, _strings(source, source.count(1)) if layout else listpack.entries(_listpack(source))
    )


def _names_of(source: Input, number: int) -> list[bytes]:
    if number not in source.templates:
        raise source.fail(f"Hash refers to template {number}, which is not defined")
    return source.templates[number]


def templated_pairs(source: Input, value_type: i64) -> list[bytes]:
    """Field, value, field, value ..."""
    names: list[bytes] = []
    if value_type == TYPE_HASH_TEMPLATE_ARRAY_REF:
        names = _names_of(source, source.unsigned())
    elif value_type != TYPE_HASH_TEMPLATE_LISTPACK_REF:
        names = _own_names(source)
    if value_type == TYPE_HASH_TEMPLATE_ARRAY or value_type == TYPE_HASH_TEMPLATE_ARRAY_REF:
        values = _strings(source, len(names))
    else:
        packed = _listpack(source)
        if listpack.first(packed) < 0 or not listpack.is_integer_at(packed, listpack.HEADER_BYTES):
            raise source.fail("Hash does not begin with the number of its template")
        if value_type == TYPE_HASH_TEMPLATE_LISTPACK_REF:
            names = _names_of(source, int(listpack.integer_at(packed, listpack.HEADER_BYTES)))
        values = listpack.entries(packed)[1:]
        if len(values) != len(names):
            raise source.fail("Hash has another number of values than its template has fields")
    flat: list[bytes] = []
    for index in range(len(names)):
        flat.append(names[index])
        flat.append(values[index])
    return flat


def as_plain_hash(source: Input, value_type: i64) -> bytes:
    """The value in the layout of TYPE_HASH."""
    flat = templated_pairs(source, value_type)
    output = Output()
    output.length(len(flat) // 2)
    for element in flat:
        output.string(element)
    return output.drain()

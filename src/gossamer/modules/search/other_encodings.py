"""Reads index definitions of the RDB encodings 21 (RediSearch 2.6) and 24 (Redis 8.0).

These encodings are undocumented, and known from one file each. They differ from version 23 (codec.py) as follows:

    21  an HNSW field has the algorithm `1` in place of `2, 1, 0`
    24  one more integer is between the default score and the timeout

Invariant: names and quantities are free, but a flag or an enumeration must have a value that those files show.
"""

from typing import Final

from gossamer.modules.api import FieldReader
from gossamer.modules.search.schema import VECTOR, Field, Schema
from gossamer.modules.search.vectors.field import load_options

_DEFAULTS_WITH_VECTORS: Final = 0x8053
_VECTOR_KIND: Final = 16


def read_schema(reader: FieldReader, version: int) -> Schema:
    """Raises UnsupportedError for an index that uses an unknown part of the encoding."""

    def require(is_known: bool, what: str) -> None:
        if not is_known:
            raise reader.unsupported(f"{what} are not supported in encoding version {version}")

    def expect(what: str, *numbers: int) -> None:
        require(all(reader.signed() == number for number in numbers), what)

    def name() -> bytes:
        return reader.string().removesuffix(b"\0")

    schema = Schema(name())
    schema.is_converted = True
    expect("the options or field types of an index", _DEFAULTS_WITH_VECTORS)
    for _ in range(reader.count()):
        path = name()
        expect("fields with AS", 0)
        expect("fields other than VECTOR", _VECTOR_KIND)
        expect("options of fields", 0, -1)
        field = Field(path, path, VECTOR)
        field.options = load_options(reader)
        require(
            (field.options.element, field.options.metric) == (b"FLOAT32", b"L2"),
            "vectors other than FLOAT32 with L2",
        )
        schema.add_fields([field])
    require(name() == b"HASH", "JSON indexes")
    schema.prefixes = [name() for _ in range(reader.count())]
    expect("FILTER, LANGUAGE_FIELD, SCORE_FIELD and PAYLOAD_FIELD", 0, 0, 0, 0)
    schema.score = reader.double()
    expect("languages other than English", 0)
    if version == 24:
        expect("the options of an index", 0)
    expect("TEMPORARY indexes", -1000)
    expect("aliases", 0)
    return schema

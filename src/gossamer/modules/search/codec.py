"""Index definitions in an RDB file: the auxiliary record `ft_index0`, version 23. Indexed data is not saved.

Two more versions are read. Each is known from one real file, which has only vector fields:

    21  RediSearch 2.6  an HNSW field has the algorithm `1` in place of `2, 1, 0`
    24  Redis 8.0       one more integer, 0, follows the language

Everything else is assumed to be as in version 23. So such an index is accepted only if encoding it again gives the
same fields, which rules out unknown flags and other layouts.
"""

import math
from itertools import groupby
from typing import Any

from gossamer.modules.api import AuxCodec, CommandError, FieldReader, FieldWriter
from gossamer.modules.search.declarations import INDEXES
from gossamer.modules.search.definition import MAX_TEMPORARY_S, SPECIAL_FIELDS, schema_commands
from gossamer.modules.search.indexing.sources import json_reader
from gossamer.modules.search.schema import (
    GEO,
    GEOSHAPE,
    LANGUAGES,
    NUMERIC,
    TAG,
    TEXT,
    VECTOR,
    Field,
    Schema,
    load_part,
    plugin_of,
)
from gossamer.rdb.input import Input
from gossamer.rdb.output import Output
from gossamer.rdb.types.module_fields import read_fields

_CLEARED_BY = {b"NOOFFSETS": 0x1, b"NOFIELDS": 0x2, b"NOFREQS": 0x10, b"NOHL": 0x40}
_SET_BY = {b"MAXTEXTFIELDS": 0x80, b"SKIPINITIALSCAN": 0x1000}
_STOPWORDS, _SYNONYMS, _TEMPORARY, _PHONETICS = 0x8, 0x100, 0x200, 0x400
_FIELD_ALIASES, _VECTORS, _SUFFIX_TRIE, _SHAPES, _NON_EMPTY = 0x4000, 0x8000, 0x10000, 0x40000, 0x80000
_KINDS = {1: TEXT, 2: NUMERIC, 4: GEO, 8: TAG, 16: VECTOR, 32: GEOSHAPE}
_FIELD_BITS = {
    "sortable": 0x1,
    "nostem": 0x2,
    "noindex": 0x4,
    "unf": 0x20,
    "suffix_trie": 0x40,
    "index_empty": 0x100,
    "index_missing": 0x200,
}
_PHONETIC_FIELD = 0x8
_TAG_DEFAULTS = 6
_NO_TIMEOUT_MS = -1000


class IndexCodec(AuxCodec):
    """Reads and writes the index definitions. The content is a list of schemas."""

    def read(self, reader: FieldReader, version: int, when: int) -> Any:
        read_one = _read_schema if version == INDEXES.version else _read_other_version
        try:
            schemas = [read_one(reader, version) for _ in range(reader.count())]
        except CommandError as error:
            raise reader.unsupported("Search index: " + error.message.decode(errors="replace")) from error
        aliases = [alias for schema in schemas for alias in schema.aliases]
        if len({schema.name for schema in schemas}) < len(schemas) or len(set(aliases)) < len(aliases):
            raise reader.fail("Duplicate name of a search index or alias")
        return schemas or None

    def check_libraries(self, content: Any) -> None:
        for schema in content:
            load_part("indexing.index").Index(schema).revise(False)

    def write(self, writer: FieldWriter, content: Any, when: int) -> None:
        writer.unsigned(len(content))
        for schema in content:
            _write_schema(writer, schema, INDEXES.version)

    def commands(self, content: Any) -> list[list[bytes]]:
        return [
            argv for schema in sorted(content, key=lambda each: each.name) for argv in schema_commands(schema)
        ]


def _read_name(reader: FieldReader) -> bytes:
    return reader.string().removesuffix(b"\0")


def _read_names(reader: FieldReader) -> list[bytes]:
    return [_read_name(reader) for _ in range(reader.count())]


def _write_names(writer: FieldWriter, names: list[bytes]) -> None:
    """Write a count and the names. An optional name is stored as a list of zero or one."""
    writer.unsigned(len(names))
    for name in names:
        writer.string(name + b"\0")


def _comparable(encoded: bytes) -> list[object]:
    """The fields of an encoded index. Adjacent strings are sorted, because stop words have no order."""
    fields: list[Any] = read_fields(Input(encoded + b"\0"))
    return [sorted(run) if kind is bytes else list(run) for kind, run in groupby(fields, type)]


def _uncertain_part(schema: Schema) -> str:
    """What encoding an index again cannot confirm; empty for nothing."""
    if schema.temporary_s:  # a misread timeout would delete documents
        return "TEMPORARY"
    if schema.language != b"english":  # the languages may have other numbers
        return "LANGUAGE"
    if any(field.kind == VECTOR and field.options.element in (b"INT8", b"UINT8") for field in schema.fields):
        return "a vector of integers"
    return ""


def _read_other_version(reader: FieldReader, version: int) -> Schema:
    pieces: list[bytes] = []
    reader.source.begin_copy(pieces.append)
    schema = _read_schema(reader, version)
    pieces.append(reader.source.end_copy())
    output = Output()
    _write_schema(FieldWriter(output), schema, version)
    is_exact = _comparable(output.drain()) == _comparable(b"".join(pieces))
    if problem := _uncertain_part(schema) if is_exact else "an option":
        raise reader.unsupported(
            f"{problem} of the index {repr(schema.name[:100])[1:]} is not supported in encoding version {version}"
        )
    for field in schema.fields if schema.on_json else ():
        json_reader().compile_path(field.path)  # raises for unknown syntax
    schema.is_converted = True
    return schema


def _read_schema(reader: FieldReader, version: int) -> Schema:
    schema = Schema(_read_name(reader))
    flags = reader.unsigned()
    schema.flags = {name for name, bit in _CLEARED_BY.items() if not flags & bit}
    schema.flags |= {name for name, bit in _SET_BY.items() if flags & bit}
    schema.add_fields([_read_field(reader) for _ in range(reader.count())])
    schema.on_json = {b"HASH": False, b"JSON": True}[_read_name(reader)]
    schema.prefixes = _read_names(reader)
    for attribute in ("filter", *SPECIAL_FIELDS):
        setattr(schema, attribute, _read_name(reader) if reader.unsigned() else None)
    if schema.filter is not None:
        load_part("aggregate.expressions").document_filter(schema.filter)
    schema.score = reader.double()
    schema.language = LANGUAGES[reader.unsigned()]
    if version == 24:
        reader.unsigned()
    if flags & _STOPWORDS:
        schema.set_stopwords([reader.string() for _ in range(reader.count())])
    for _ in range(reader.count() if flags & _SYNONYMS else 0):
        word = _read_name(reader)
        for group in _read_names(reader):
            schema.add_synonym(word, group)
    timeout_ms = reader.signed()
    if flags & _TEMPORARY:
        schema.temporary_s = max(1, min(timeout_ms // 1000, MAX_TEMPORARY_S))
    schema.aliases = _read_names(reader)
    return schema


def _read_field(reader: FieldReader) -> Field:
    name = _read_name(reader)
    field = Field(_read_name(reader) if reader.unsigned() else name, name, _KINDS[reader.unsigned()])
    bits = reader.unsigned()
    for attribute, bit in _FIELD_BITS.items():
        setattr(field, attribute, bool(bits & bit))
    field.phonetic = b"dm:en" if bits & _PHONETIC_FIELD else b""
    reader.signed()  # its number among the SORTABLE fields
    if field.kind == TEXT:
        reader.unsigned()  # its number among the TEXT fields
        field.weight = reader.double()
        if math.isnan(field.weight):
            raise reader.fail("The weight of a search field is not a number")
    elif field.kind == TAG:
        field.case_sensitive = bool(reader.unsigned() & 1)
        field.separator = _read_name(reader)[:1]
    elif field.kind in (VECTOR, GEOSHAPE):
        field.options = plugin_of(field.kind).load_options(reader)
    return field


def _flags_of(schema: Schema) -> int:
    fields = schema.fields
    present = {
        _STOPWORDS: schema.custom_stopwords,
        _SYNONYMS: bool(schema.synonyms),
        _TEMPORARY: schema.temporary_s > 0,
        _PHONETICS: any(field.phonetic for field in fields),
        _FIELD_ALIASES: any(field.name != field.path for field in fields),
        _VECTORS: any(field.kind == VECTOR for field in fields),
        _SUFFIX_TRIE: any(field.suffix_trie for field in schema.text_fields),
        _SHAPES: any(field.kind == GEOSHAPE for field in fields),
        _NON_EMPTY: any(field.kind in (TEXT, TAG) and not field.index_empty for field in fields),
    }
    present |= {bit: name not in schema.flags for name, bit in _CLEARED_BY.items()}
    present |= {bit: name in schema.flags for name, bit in _SET_BY.items()}
    return sum(bit for bit, is_set in present.items() if is_set)


def _write_schema(writer: FieldWriter, schema: Schema, version: int) -> None:
    writer.string(schema.name + b"\0")
    flags = _flags_of(schema)
    writer.unsigned(flags & ~_NON_EMPTY if version == 21 else flags)  # RediSearch 2.6 has no INDEXEMPTY
    writer.unsigned(len(schema.fields))
    sortable = 0
    for field in schema.fields:
        _write_field(writer, field, sortable if field.sortable else -1, schema.on_json, version)
        sortable += field.sortable
    writer.string(b"JSON\0" if schema.on_json else b"HASH\0")
    _write_names(writer, schema.prefixes)
    for attribute in ("filter", *SPECIAL_FIELDS):
        value = getattr(schema, attribute)
        _write_names(writer, [] if value is None else [value])
    writer.double(schema.score)
    writer.unsigned(LANGUAGES.index(schema.language))
    if version == 24:
        writer.unsigned(0)
    if schema.custom_stopwords:
        writer.unsigned(len(schema.stopwords))
        for word in sorted(schema.stopwords):
            writer.string(word)
    if schema.synonyms:
        writer.unsigned(len(schema.synonyms))
        for word, groups in schema.synonyms.items():
            writer.string(word + b"\0")
            _write_names(writer, groups)
    writer.signed(schema.temporary_s * 1000 or _NO_TIMEOUT_MS)
    _write_names(writer, schema.aliases)


def _write_field(writer: FieldWriter, field: Field, sort_number: int, on_json: bool, version: int) -> None:
    writer.string(field.name + b"\0")
    _write_names(writer, [] if field.path == field.name else [field.path])
    writer.unsigned(next(bit for bit, kind in _KINDS.items() if kind == field.kind))
    bits = sum(bit for attribute, bit in _FIELD_BITS.items() if getattr(field, attribute))
    writer.unsigned(bits | (_PHONETIC_FIELD if field.phonetic else 0))
    writer.signed(sort_number)
    if field.kind == TEXT:
        writer.unsigned(field.text_number)
        writer.double(field.weight)
    elif field.kind == TAG:
        writer.unsigned(_TAG_DEFAULTS | field.case_sensitive)
        writer.string(field.separator or b"\0")
    elif field.kind in (VECTOR, GEOSHAPE):
        several = on_json and not json_reader().compile_path(field.path).definite
        if field.kind == VECTOR:
            plugin_of(VECTOR).save_options(field.options, writer, several, is_tiered=version != 21)
        else:
            plugin_of(GEOSHAPE).save_options(field.options, writer, several)

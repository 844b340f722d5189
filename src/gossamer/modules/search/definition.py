"""Converts the arguments of FT.CREATE to a schema, and a schema back to commands."""

import math

from gossamer.base.errors import CommandError
from gossamer.modules.search.arguments import Arguments, bad_argument, number_or_nan
from gossamer.modules.search.indexing.sources import json_reader
from gossamer.modules.search.schema import (
    GEO,
    GEOSHAPE,
    LANGUAGE_CHOICES,
    LANGUAGES,
    NUMERIC,
    TAG,
    TEXT,
    VALKEY_MARK,
    VECTOR,
    Field,
    Schema,
    load_part,
    plugin_of,
)

MAX_TEMPORARY_S = 2**40
INDEX_FLAGS = (b"NOFREQS", b"NOFIELDS", b"NOOFFSETS", b"NOHL", b"MAXTEXTFIELDS")
SPECIAL_FIELDS = ("language_field", "score_field", "payload_field")
_SCALARS = (TEXT, TAG, NUMERIC, GEO)
_KINDS = (*_SCALARS, VECTOR, GEOSHAPE)
# Flag -> the Field attribute that it sets, and the field kinds that allow it. The order is one that Redis accepts.
FIELD_FLAGS = {
    b"NOSTEM": ("nostem", (TEXT,)),
    b"CASESENSITIVE": ("case_sensitive", (TAG,)),
    b"WITHSUFFIXTRIE": ("suffix_trie", (TEXT, TAG)),
    b"INDEXEMPTY": ("index_empty", (TEXT, TAG)),
    b"INDEXMISSING": ("index_missing", _KINDS),
    b"SORTABLE": ("sortable", _SCALARS),
    b"UNF": ("unf", _SCALARS),
    b"NOINDEX": ("noindex", (*_SCALARS, GEOSHAPE)),
}


def parse_schema(argv: list[bytes], as_valkey: bool) -> Schema:
    schema = Schema(argv[1])
    args = Arguments(argv, 2)
    while not args.accept(b"SCHEMA"):
        if not args.more():
            raise CommandError(b"No schema found")
        _parse_index_option(schema, args)
    if as_valkey:
        schema.set_stopwords([*schema.stopwords, VALKEY_MARK])
    elif schema.custom_stopwords:
        schema.set_stopwords(list(schema.stopwords))
    if b"NOOFFSETS" in schema.flags:
        schema.flags.add(b"NOHL")
    for name in SPECIAL_FIELDS:
        if schema.on_json and getattr(schema, name) is not None:
            json_reader().compile_path(getattr(schema, name))
    schema.add_fields(parse_fields(args, schema.on_json, as_valkey))
    return schema


def _parse_index_option(schema: Schema, args: Arguments) -> None:
    given = args.value_of(b"FT.CREATE")
    word = given.upper()
    if word in INDEX_FLAGS or word == b"SKIPINITIALSCAN":
        schema.flags.add(word)
    elif word in (b"FILTER", b"LANGUAGE_FIELD", b"SCORE_FIELD", b"PAYLOAD_FIELD"):
        setattr(schema, word.decode().lower(), args.value_of(word))
    elif word == b"ON":
        schema.on_json = args.accept(b"JSON")
        if not (schema.on_json or args.accept(b"HASH")):
            raise CommandError(b"Invalid rule type: " + args.value_of(word))
    elif word == b"PREFIX":
        schema.prefixes = args.counted(word) or [b""]
    elif word == b"LANGUAGE":
        schema.language = args.value_of(word).lower()
        if schema.language not in LANGUAGES:
            raise CommandError(b"Invalid language; " + LANGUAGE_CHOICES)
    elif word == b"SCORE":
        schema.score = number_or_nan(args.value_of(word))
        if not 0 <= schema.score <= 1:
            raise CommandError(b"Invalid score")
    elif word == b"TEMPORARY":
        schema.temporary_s = args.integer(word)
        if not 0 < schema.temporary_s <= MAX_TEMPORARY_S:
            raise bad_argument(word, b"Value is outside acceptable bounds")
    elif word == b"STOPWORDS":
        schema.stopwords = set(args.counted(word))
        schema.custom_stopwords = True
    else:
        raise CommandError(b"Unknown argument `%b`" % given[:128])


def parse_fields(args: Arguments, on_json: bool, as_valkey: bool) -> list[Field]:
    if not args.more():
        raise CommandError(b"Fields arguments are missing")
    fields = []
    while args.more():
        fields.append(_parse_field(args, on_json, as_valkey))
    return fields


def _parse_field(args: Arguments, on_json: bool, as_valkey: bool) -> Field:
    path = args.value_of(b"SCHEMA")
    name = args.value_of(b"AS") if args.accept(b"AS") else path
    if not args.more():
        raise CommandError(b"Field `%b` does not have a type" % name)
    field = Field(path, name, args.value_of(b"SCHEMA").upper())
    if field.kind not in _KINDS:
        raise CommandError(b"Invalid field type for field `%b`" % name)
    if on_json:
        json_reader().compile_path(path)
    if field.kind == TAG and (as_valkey or not on_json):
        field.separator = b","
    if field.kind not in _SCALARS:
        field.options = plugin_of(field.kind).parse_options(args)
    while _parse_field_option(field, args):
        pass
    if field.noindex and field.index_missing:
        raise CommandError(b"Field `%b` cannot be defined with both `NOINDEX` and `INDEXMISSING`" % name)
    if field.sortable and (on_json or as_valkey or field.kind == NUMERIC or field.case_sensitive):
        field.unf = True
    return field


def _parse_field_option(field: Field, args: Arguments) -> bool:
    word = args.peek()
    if word in FIELD_FLAGS and field.kind in FIELD_FLAGS[word][1] and (word != b"UNF" or field.sortable):
        setattr(field, FIELD_FLAGS[word][0], True)
        args.at += 1
    elif field.kind == TEXT and args.accept(b"WEIGHT"):
        field.weight = args.number(b"weight")
        if not 0 <= field.weight < math.inf:
            raise bad_argument(b"weight", b"Value is outside acceptable bounds")
    elif field.kind == TEXT and args.accept(b"PHONETIC"):
        field.phonetic = args.value_of(word)
        load_part("text.phonetics").check_matcher(field.phonetic)
    elif field.kind == TAG and args.accept(b"SEPARATOR"):
        separator = args.value_of(word)
        if len(separator) != 1:
            raise CommandError(b"Tag separator must be a single character. Got `%b`" % separator)
        field.separator = separator.strip(b"\0")
    else:
        return False
    return True


def create_command(schema: Schema) -> list[bytes]:
    """FT.CREATE up to SCHEMA. SKIPINITIALSCAN is omitted, so that a recreated index covers all its keys."""
    argv = [b"FT.CREATE", schema.name, b"ON", b"JSON" if schema.on_json else b"HASH"]
    argv += [b"PREFIX", b"%d" % len(schema.prefixes), *schema.prefixes]
    argv += [b"LANGUAGE", schema.language, b"SCORE", b"%r" % schema.score]
    for name in ("filter", *SPECIAL_FIELDS):
        if getattr(schema, name) is not None:
            argv += [name.upper().encode(), getattr(schema, name)]
    argv += [flag for flag in INDEX_FLAGS if flag in schema.flags]
    if schema.temporary_s:
        argv += [b"TEMPORARY", b"%d" % schema.temporary_s]
    if schema.custom_stopwords:
        argv += [b"STOPWORDS", b"%d" % len(schema.stopwords), *sorted(schema.stopwords)]
    return [*argv, b"SCHEMA"]


def field_arguments(field: Field, on_json: bool) -> list[bytes]:
    argv = (
        [field.path, field.kind] if field.name == field.path else [field.path, b"AS", field.name, field.kind]
    )
    if field.kind == TEXT:
        argv += [b"WEIGHT", b"%r" % field.weight]
    elif field.kind == TAG and (field.separator or not on_json):
        argv += [b"SEPARATOR", field.separator or b"\0"]
    elif field.kind not in _SCALARS:
        argv += plugin_of(field.kind).options_arguments(field.options)
    if field.phonetic:
        argv += [b"PHONETIC", b"dm:en"]  # all phonetic matchers behave alike, and RDB files do not name one
    return argv + [flag for flag, (attribute, _) in FIELD_FLAGS.items() if getattr(field, attribute)]


def with_fields(start: list[bytes], fields: list[list[bytes]]) -> list[list[bytes]]:
    """Complete FT.CREATE or FT.ALTER with the arguments of fields, which can take further commands."""
    commands = [list(start)]
    for number, field in enumerate(fields):
        # A name such as `weight` would be read as an option of the field before it.
        if number and field[0].upper() in (*FIELD_FLAGS, b"WEIGHT", b"PHONETIC", b"SEPARATOR"):
            commands.append([b"FT.ALTER", start[1], b"SCHEMA", b"ADD"])
        commands[-1] += field
    return commands


def schema_commands(schema: Schema) -> list[list[bytes]]:
    """The commands that recreate an index."""
    commands = with_fields(
        create_command(schema), [field_arguments(each, schema.on_json) for each in schema.fields]
    )
    groups: dict[bytes, list[bytes]] = {}
    for word in sorted(schema.synonyms):
        for group in schema.synonyms[word]:
            groups.setdefault(group, []).append(word)
    commands += [[b"FT.SYNUPDATE", schema.name, group, *groups[group]] for group in sorted(groups)]
    return commands + [[b"FT.ALIASADD", alias, schema.name] for alias in sorted(schema.aliases)]

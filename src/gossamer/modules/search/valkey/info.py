"""FT.INFO in valkey-search's form: arrays of names and values in both protocols.

Redis's entries that valkey-search lacks are kept, since the tools compare definitions by them.
"""

from typing import Any, Final

from gossamer.base.errors import CommandError
from gossamer.modules.search.definition import FIELD_FLAGS
from gossamer.modules.search.replies import flattened
from gossamer.modules.search.schema import GEOSHAPE, TAG, TEXT, VALKEY_MARK, VECTOR, Field, Schema, plugin_of

_SCOPES: Final = (b"LOCAL", b"PRIMARY", b"CLUSTER")
_COVERAGE: Final = (b"ALLSHARDS", b"SOMESHARDS", b"CONSISTENT", b"INCONSISTENT")
_FLAG_NAMES: Final = {b"NOSTEM": b"NO_STEM", b"WITHSUFFIXTRIE": b"WITH_SUFFIX_TRIE"}


def parse_scope(words: list[bytes]) -> bytes:
    """The scope that the options of FT.INFO ask for."""
    scope = b"LOCAL"
    for word in words:
        if word.upper() in _SCOPES:
            scope = word.upper()
        elif word.upper() not in _COVERAGE:
            raise CommandError(b"Unknown argument `%b`" % word[:64])
    return scope


def _vector_index(field: Field) -> dict[str, Any]:
    options = field.options
    tuning = {name.lower(): value for name, value in options.tuning.items() if name != b"INITIAL_CAP"}
    return {
        "dimensions": options.dimensions,
        "distance_metric": options.metric,
        "data_type": options.element,
        "algorithm": {"name": options.algorithm, **tuning},
    }


def _attribute(field: Field) -> dict[Any, Any]:
    entries: dict[Any, Any] = {"identifier": field.path, "attribute": field.name, "type": field.kind}
    if field.kind == TEXT:
        entries["WEIGHT"] = b"%.17g" % field.weight
    elif field.kind == TAG:
        entries["SEPARATOR"] = field.separator
    elif field.kind == VECTOR:
        entries["index"] = _vector_index(field)
    elif field.kind == GEOSHAPE:
        items = plugin_of(field.kind).describe(field.options)
        entries.update(zip(items[::2], items[1::2], strict=True))
    for flag, (name, kinds) in FIELD_FLAGS.items():
        if field.kind in kinds:
            entries[_FLAG_NAMES.get(flag, flag)] = b"%d" % getattr(field, name)
    return entries


def _as_arrays(value: Any) -> Any:
    if isinstance(value, dict):
        value = flattened(value)
    return [_as_arrays(item) for item in value] if isinstance(value, list) else value


def valkey_form(entries: dict[str, Any], schema: Schema, scope: bytes) -> Any:
    progress = b"%f" % entries["percent_indexed"]
    entries = entries | {
        "index_definition": entries["index_definition"] | {"default_score": b"%.17g" % schema.score},
        "attributes": [_attribute(field) for field in schema.fields],
        "hash_indexing_failures": b"%d" % entries["hash_indexing_failures"],
        "backfill_in_progress": b"%d" % entries["indexing"],
        "backfill_complete_percent": progress,
        "mutation_queue_size": b"0",  # a write is indexed before the next query
        "recent_mutations_queue_delay": b"0 sec",
        "state": "backfill_in_progress" if entries["indexing"] else "ready",
        "language": schema.language,
    }
    if schema.text_fields:
        entries["stop_words"] = sorted(schema.stopwords - {VALKEY_MARK})
        entries["with_offsets"] = b"%d" % (b"NOOFFSETS" not in schema.flags)
    if scope == b"CLUSTER":
        entries["backfill_complete_percent_max"] = entries["backfill_complete_percent_min"] = progress
    return _as_arrays(entries if scope == b"LOCAL" else {"mode": scope.lower(), **entries})

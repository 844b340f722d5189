"""FT.INFO and the other commands that describe indexes."""

import math
from collections.abc import Iterable
from typing import Any

from gossamer.modules.api import CommandError, Session, module_state
from gossamer.modules.arguments import arity_error
from gossamer.modules.search.aggregate.cursors import Cursors
from gossamer.modules.search.catalog import (
    catalog_of,
    check_access,
    find_index,
    may_access,
    open_index,
    waits_for_index,
)
from gossamer.modules.search.definition import FIELD_FLAGS, INDEX_FLAGS
from gossamer.modules.search.indexing.fields import Failures
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.management import UNKNOWN_INDEX, alias_target
from gossamer.modules.search.replies import flattened, write_tree
from gossamer.modules.search.results.loading import all_fields, load_document
from gossamer.modules.search.schema import GEOSHAPE, TAG, TEXT, VECTOR, Field, Schema, plugin_of
from gossamer.modules.search.valkey.clients import expects_valkey
from gossamer.modules.search.valkey.info import parse_scope, valkey_form
from gossamer.resp.writer import ReplyWriter

_MB = 1024 * 1024
_FLAG_ORDER = (
    b"CASESENSITIVE", b"SORTABLE", b"UNF", b"NOSTEM", b"NOINDEX", b"WITHSUFFIXTRIE", b"INDEXEMPTY", b"INDEXMISSING",
)  # fmt: skip


def _definition(schema: Schema) -> dict[str, Any]:
    entries = {
        "key_type": "JSON" if schema.on_json else "HASH",
        "prefixes": schema.prefixes,
        "filter": schema.filter,
        "default_language": None if schema.language == b"english" else schema.language,
        "language_field": schema.language_field,
        "default_score": schema.score,
        "score_field": schema.score_field,
        "payload_field": schema.payload_field,
    }
    return {name: value for name, value in entries.items() if value is not None}


def _attribute(field: Field, protocol: int) -> Any:
    entries: dict[Any, Any] = {"identifier": field.path, "attribute": field.name, "type": field.kind}
    if field.kind == TEXT:
        entries["WEIGHT"] = field.weight
    elif field.kind == TAG:
        entries["SEPARATOR"] = field.separator
    elif field.kind in (VECTOR, GEOSHAPE):
        items = plugin_of(field.kind).describe(field.options)
        entries.update(zip(items[::2], items[1::2], strict=True))
    flags = [flag for flag in _FLAG_ORDER if getattr(field, FIELD_FLAGS[flag][0])]
    return flattened(entries) + flags if protocol == 2 else {**entries, "flags": flags}


def _errors(failures: Failures) -> dict[str, Any]:
    return {
        "indexing failures": failures.count,
        "last indexing error": failures.reason.decode(errors="replace").encode(),
        "last indexing error key": failures.key,
    }


def _ratio(dividend: float | int, divisor: float | int) -> float:
    return dividend / divisor if divisor else math.nan


def _sizes(index: Index) -> dict[str, Any]:
    def megabytes(kind: bytes) -> float:
        return sum(part.memory_bytes() for part in index.fields if part.field.kind == kind) / _MB

    documents, text, inverted = index.documents, index.text, index.inverted_indexes()
    numeric = [part.numbers for part in index.fields if part.numbers is not None]
    records = sum(each.posting_count for each in inverted) + sum(each.count for each in numeric)
    size = sum(each.term_bytes for each in inverted) + sum(each.memory_bytes() for each in numeric)
    return {
        "num_docs": documents.count,
        "max_doc_id": documents.serial,
        "num_terms": len(text.terms) + len(text.derived),
        "num_records": records,
        "inverted_sz_mb": size / _MB,
        "vector_index_sz_mb": megabytes(VECTOR),
        "total_inverted_index_blocks": sum(len(each.terms) + len(each.derived) for each in inverted),
        "offset_vectors_sz_mb": text.record_bytes / _MB,
        "doc_table_size_mb": (documents.memory_bytes() - documents.key_bytes) / _MB,
        "sortable_values_size_mb": sum(part.sort_bytes for part in index.fields) / _MB,
        "key_table_size_mb": documents.key_bytes / _MB,
        "tag_overhead_sz_mb": sum(each.memory_bytes() - each.term_bytes for each in inverted[1:]) / _MB,
        "text_overhead_sz_mb": (text.memory_bytes() - text.term_bytes - text.record_bytes) / _MB,
        "total_index_memory_sz_mb": index.memory_bytes() / _MB,
        "geoshapes_sz_mb": megabytes(GEOSHAPE),
        "records_per_doc_avg": _ratio(records, documents.count),
        "bytes_per_record_avg": _ratio(size, records),
        "offsets_per_term_avg": _ratio(documents.total_length, records),
        "offset_bits_per_record_avg": _ratio(8 * text.record_bytes, documents.total_length),
    }


def _compactions(index: Index) -> dict[str, float]:
    """Compactions of posting lists. They are not timed, and no concurrent write can cancel one."""
    inverted = index.inverted_indexes()
    cycles = sum(each.compactions for each in inverted)
    return {
        "bytes_collected": float(sum(each.collected_bytes for each in inverted)),
        "total_ms_run": 0.0,
        "total_cycles": float(cycles),
        "average_cycle_time_ms": _ratio(0.0, cycles),
        "last_run_time_ms": 0.0,
        "gc_numeric_trees_missed": 0.0,
        "gc_blocks_denied": 0.0,
    }


def info(session: Session, argv: list[bytes]) -> None:
    scope = info_scope(session, argv)
    index = find_index(session, argv, UNKNOWN_INDEX)
    write_info(session, index.schema, info_entries(session, index), scope)


def info_scope(session: Session, argv: list[bytes]) -> bytes:
    if len(argv) > 2 and not (session.limits.compat.search_of_valkey or session.keyspace.is_by_slot()):
        raise arity_error(argv)
    return parse_scope(argv[2:])


def write_info(session: Session, schema: Schema, entries: dict[str, Any], scope: bytes) -> None:
    write_tree(session.reply, valkey_form(entries, schema, scope) if expects_valkey(session) else entries)


def info_entries(session: Session, index: Index) -> dict[str, Any]:
    schema = index.schema
    keys = session.keyspace.databases[0].shown_size()
    return {
        "index_name": schema.name,
        "index_options": [flag for flag in INDEX_FLAGS if flag in schema.flags],
        "index_definition": _definition(schema),
        "attributes": [_attribute(field, session.reply.protocol) for field in schema.fields],
        **_sizes(index),
        "hash_indexing_failures": index.failures.count,
        "total_indexing_time": 0.0,  # not measured, but clients require the field
        "indexing": int(index.building),
        "percent_indexed": min(0.99, _ratio(index.scanned, keys + 1)) if index.building else 1.0,
        "number_of_uses": index.uses,
        "cleaning": int(bool(catalog_of(session).discarded)),
        "gc_stats": _compactions(index),
        "cursor_stats": module_state(session, Cursors).statistics(index),
        **({"stopwords_list": sorted(schema.stopwords)} if schema.custom_stopwords else {}),
        "dialect_stats": {f"dialect_{number}": int(number in index.dialects) for number in range(1, 5)},
        "Index Errors": _errors(index.failures),
        "field statistics": [
            {
                "identifier": part.field.path,
                "attribute": part.field.name,
                "Index Errors": _errors(part.failures),
            }
            for part in index.fields
        ],
    }


def list_indexes(session: Session, argv: list[bytes]) -> None:
    names = [
        name
        for name, index in catalog_of(session).indexes.items()
        if may_access(session, argv, index.schema, False)
    ]
    (session.reply.array if expects_valkey(session) else session.reply.set)(len(names))
    for name in names:
        write_tree(session.reply, name)


def list_aliases(session: Session, argv: list[bytes]) -> None:
    aliases = alias_target(session, argv, False).schema.aliases
    session.reply.set(len(aliases))
    session.reply.bulks(aliases)


def list_all_aliases(session: Session, argv: list[bytes]) -> None:
    """An array of aliases and indexes in turn, also in RESP3: GLIDE concatenates the replies of all primaries."""
    catalog = catalog_of(session)
    names: list[bytes] = []
    for alias, name in catalog.aliases.items():
        if may_access(session, argv, catalog.indexes[name].schema, False):
            names += (alias, name)
    session.reply.bulk_array(names)


def tag_values(session: Session, argv: list[bytes]) -> None:
    find_index(session, argv, b"Unknown Index name")
    if not waits_for_index(session, argv, [b"", argv[2]]):
        write_tags(session.reply, tags_of(open_index(session, argv), argv[2]))


def tags_of(index: Index, name: bytes) -> list[bytes]:
    field = index.schema.by_name.get(name)
    if field is None:
        raise CommandError(b"No such field")
    part = index.fields[field.number]
    if part.tags is None:
        raise CommandError(b"Not a tag field")
    return part.tag_values(part.tags)


def write_tags(reply: ReplyWriter, values: list[bytes]) -> None:
    reply.set(len(values))
    reply.bulks(values)


def synonym_dump(session: Session, argv: list[bytes]) -> None:
    synonyms = find_index(session, argv, UNKNOWN_INDEX).schema.synonyms
    session.reply.map(len(synonyms))
    for word, groups in synonyms.items():
        session.reply.bulk(word)
        session.reply.bulk_array(groups)


def get_documents(session: Session, argv: list[bytes]) -> None:
    if waits_for_index(session, argv):
        return
    index = open_index(session, argv)
    write_documents(session.reply, argv, (indexed_document(session, index, key) for key in argv[2:]))


def indexed_document(session: Session, index: Index, key: bytes) -> list[bytes] | None:
    doc = index.documents.ids.get(key)
    document = (
        None if doc is None or index.documents.is_hidden(doc) else load_document(session, index.schema, key)
    )
    return None if document is None else all_fields(index.schema, document, 1)


def write_documents(reply: ReplyWriter, argv: list[bytes], documents: Iterable[list[bytes] | None]) -> None:
    if argv[0].upper() == b"FT.MGET":
        reply.array(len(argv) - 2)
    for fields in documents:
        if fields is None:
            reply.null()
        else:
            reply.bulk_array(fields)


def debug(session: Session, argv: list[bytes]) -> None:
    if argv[1].upper() != b"TTL" or len(argv) != 3:
        raise CommandError(b"FT.DEBUG supports only `TTL index`")
    index = catalog_of(session).find(argv[2])
    if index is None:
        raise CommandError(UNKNOWN_INDEX)
    check_access(session, argv, index.schema, False)
    if not index.schema.temporary_s:
        raise CommandError(b"Index is not temporary")
    session.reply.integer(max(0, index.schema.temporary_s + (index.used_ms - session.state.now_ms) // 1000))

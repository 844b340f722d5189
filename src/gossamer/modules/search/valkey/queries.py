"""Rewrites a query of one of Valkey's clients as a command that means the same for any client, and so on any shard."""

from typing import Final

from gossamer.base.errors import CommandError
from gossamer.modules.search.catalog import Catalog
from gossamer.modules.search.queries import syntax
from gossamer.modules.search.queries.options import QueryOptions
from gossamer.modules.search.queries.parser import Parser
from gossamer.modules.search.queries.syntax import QueryNode
from gossamer.modules.search.request import Request
from gossamer.modules.search.schema import GEO, GEOSHAPE, NUMERIC, TAG, TEXT, VECTOR, Schema, load_part

_FIELD_KINDS: Final = {
    syntax.TAGS: TAG,
    syntax.RANGE: NUMERIC,
    syntax.CIRCLE: GEO,
    syntax.SHAPE: GEOSHAPE,
    syntax.MISSING: b"",  # any
    syntax.VECTOR_RANGE: VECTOR,
    syntax.KNN: VECTOR,
}


def with_dialect(catalog: Catalog, argv: list[bytes]) -> list[bytes]:
    """valkey-search has no dialect 1. A DIALECT among the options still overrides this one."""
    return argv if catalog.settings[b"DEFAULT_DIALECT"] > 1 else [*argv[:3], b"DIALECT", b"2", *argv[3:]]


def _check_field(schema: Schema, name: bytes, kind: bytes) -> None:
    field = schema.by_name.get(name)
    if field is None or field.noindex or (kind and field.kind != kind):
        raise CommandError(b"`%b` is not indexed as a %b field" % (name[:128], kind.lower() or b"searchable"))


def _check_fields(schema: Schema, root: QueryNode, options: QueryOptions) -> None:
    """In Redis Stack, a condition on an unknown field is false, and its negation matches every document."""
    for name in options.in_fields:
        _check_field(schema, name, TEXT)
    nodes = [root, *options.filters]
    for node in nodes:
        for name in node.scope or ():
            _check_field(schema, name, TEXT)
        if node.kind in _FIELD_KINDS:
            _check_field(schema, node.text, _FIELD_KINDS[node.kind])
        elif syntax.TERM <= node.kind <= syntax.PHRASE and not schema.text_fields:
            raise CommandError(b"Index does not have any text field")
        if node.kind != syntax.TAGS:
            nodes += node.children


def checked_query(schema: Schema, text: bytes, options: QueryOptions) -> tuple[bytes, QueryNode]:
    """The query in Redis's syntax, and its tree. Raises CommandError unless the index has its fields."""
    text = load_part("valkey.syntax").translate(text, schema, options)
    root = Parser(text, options.dialect, options.params, set()).parse()
    _check_fields(schema, root, options)
    return text, root


def translated(schema: Schema, argv: list[bytes], options: QueryOptions) -> list[bytes]:
    return [*argv[:2], checked_query(schema, argv[2], options)[0], *argv[3:]]


def translated_search(schema: Schema, argv: list[bytes], request: Request) -> list[bytes]:
    """Without SORTBY, a KNN query also returns the nearest first. That order is set in `request` too."""
    text, root = checked_query(schema, argv[2], request.options)
    argv = [*argv[:2], text, *argv[3:]]
    if root.kind == syntax.KNN and request.sort_by is None:
        request.sort_by = root.alias
        argv += [b"SORTBY", root.alias]
    return argv

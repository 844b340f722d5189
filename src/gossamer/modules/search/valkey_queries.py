"""valkey-search's defaults for a query, as explicit options."""

from gossamer.modules.search import syntax
from gossamer.modules.search.catalog import Catalog
from gossamer.modules.search.parser import Parser
from gossamer.modules.search.request import Request


def with_dialect(catalog: Catalog, argv: list[bytes]) -> list[bytes]:
    """valkey-search has no dialect 1. A DIALECT among the options still overrides this one."""
    return argv if catalog.settings[b"DEFAULT_DIALECT"] > 1 else [*argv[:3], b"DIALECT", b"2", *argv[3:]]


def with_search_defaults(catalog: Catalog, argv: list[bytes]) -> list[bytes]:
    """Without SORTBY, a KNN query also returns the nearest first."""
    argv = with_dialect(catalog, argv)
    if b"=>" not in argv[2]:
        return argv
    request = Request(catalog)
    request.parse(argv)
    if request.sort_by is not None:
        return argv
    node = Parser(argv[2], request.options.dialect, request.options.params, set()).parse()
    return [*argv, b"SORTBY", node.alias] if node.kind == syntax.KNN else argv

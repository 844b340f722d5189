"""FT.CONFIG. Settings belong to one server or group. They are the `search-*` directives, where those exist."""

from gossamer.base.glob import match
from gossamer.base.limits import SEARCH_SCORERS
from gossamer.base.numbers import parse_int64
from gossamer.config.config import Config
from gossamer.config.directives import MODULE_DIRECTIVES
from gossamer.engine.dispatch.shared_changes import SETTING
from gossamer.engine.engine import Caller
from gossamer.modules.api import CommandError
from gossamer.modules.search.catalog import Catalog, catalog_of
from gossamer.modules.search.queries.options import QueryOptions
from gossamer.modules.search.queries.scoring import SCORERS
from gossamer.modules.search.text.analysis import MIN_PHONETIC_BYTES, MIN_STEM_BYTES, VALUE_GAP

_LOWEST = {b"TIMEOUT": 0, b"MAXSEARCHRESULTS": -1, b"MAXAGGREGATERESULTS": -1}
_SHARED_KEYS = [
    SETTING + each.name.encode()
    for each in MODULE_DIRECTIVES
    if each.limit_key or each.name == "search-default-scorer"
]
_FIXED = {
    b"ON_TIMEOUT": b"fail",
    b"MINSTEMLEN": b"%d" % MIN_STEM_BYTES,
    b"MIN_PHONETIC_TERM_LEN": b"%d" % MIN_PHONETIC_BYTES,
    b"MULTI_TEXT_SLOP": b"%d" % VALUE_GAP,
}


def _values(catalog: Catalog) -> dict[bytes, bytes]:
    values = {name: b"unlimited" if value < 0 else b"%d" % value for name, value in catalog.settings.items()}
    values[b"MAXPREFIXEXPANSIONS"] = values[b"MAXEXPANSIONS"]
    values[b"DEFAULT_SCORER"] = QueryOptions(catalog).scorer
    return values | _FIXED


def _set(catalog: Catalog, name: bytes, value: bytes) -> None:
    if name in catalog.settings:
        valid, number = parse_int64(value)
        if not valid:
            raise CommandError(b"Could not convert argument to expected type")
        if number < _LOWEST.get(name, 1) or (name == b"DEFAULT_DIALECT" and number > 4):
            raise CommandError(b"Value is outside acceptable bounds")
        catalog.settings[name] = number
    elif name == b"DEFAULT_SCORER":
        if value not in SCORERS:
            raise CommandError(b"No such scorer " + value)
        catalog.default_scorer = value
    elif _FIXED.get(name) != value.lower():
        raise CommandError(b"Not modifiable at runtime" if name in _FIXED else b"Invalid option")


def _update_directives(catalog: Catalog, server: Config) -> None:
    for directive in server.directives:
        if directive.limit_key:
            server.put(directive.name, catalog.settings[directive.limit_key])
        elif directive.name == "search-default-scorer":
            server.put(directive.name, SEARCH_SCORERS.index(catalog.default_scorer))


def config(session: Caller, argv: list[bytes]) -> None:
    catalog = catalog_of(session)
    reply = session.reply
    action, name = argv[1].upper(), argv[2].upper()
    if action == b"SET" and len(argv) == 4:
        changes = session.engine.shared_changes
        if changes.defer(session, argv):
            return
        _set(catalog, b"MAXEXPANSIONS" if name == b"MAXPREFIXEXPANSIONS" else name, argv[3])
        _update_directives(catalog, session.engine.config)
        changes.record(session, _SHARED_KEYS)
        reply.ok()
    elif action == b"GET" and len(argv) == 3:
        found = [pair for pair in _values(catalog).items() if match(name, pair[0], False)]
        (reply.array if reply.protocol == 2 else reply.map)(len(found))
        for option, value in found:
            if reply.protocol == 2:
                reply.array(2)
            reply.simple(option)
            reply.bulk(value)
    else:
        raise CommandError(b"FT.CONFIG supports `GET option` and `SET option value`")

"""What only Valkey 9 has: polygons, DELIFEQ, HSETEX NX and XX, and the filters of CLIENT LIST."""

from conformance.arguments import (
    SMALL_ENCODINGS,
    Group,
    command,
    either,
    many,
    number,
    optional,
    options,
    pair,
    sequence,
    timestamp_ms,
    value,
)
from conformance.groups.expiring_writes import pairs, small
from conformance.groups.geo import RESULTS

place = pair(either("13.1", "13.5", "14", "15.2", "-20"), either("37", "37.6", "38.2", "39", "-60"))
polygon = sequence("BYPOLYGON", number(4, 4, 4, 3, 2), many(place, 4, 4))
FILTERS = {
    "DB": number(0, 1, 99, 2**31),
    "FLAGS": either("N", "x", "Q"),
    "CAPA": either("r", "z"),
    "USER": either("default", "nobody"),
    "TYPE": either("normal", "primary", "x"),
    "IP": either("127.0.0.1", "127"),
    "LIB-NAME": small,
    "LIB-VER": small,
}
filters = options(
    *[(prefix + name, part) for name, part in FILTERS.items() for prefix in ("", "NOT-")], maximum=2
)

COMMANDS = [
    command("GEOADD", b"g", many(pair(place, value), 3, 8), weight=6),
    command("GEOSEARCH", b"g", polygon, RESULTS, weight=4),
    command("GEOSEARCH", b"g", options(polygon, ("FROMLONLAT", place), ("BYRADIUS", b"99", "KM"))),
    command("GEOSEARCHSTORE", b"d", b"g", polygon, optional("STOREDIST"), weight=4),
    command("SET", b"a", small),
    command("DELIFEQ", b"a", small),
    command("HSETEX", b"b", options("NX", "XX", "FNX", ("PXAT", timestamp_ms)), pairs),
    command("CLIENT SETNAME", b"me", weight=4),
    command("CLIENT SETINFO", either("LIB-NAME", "LIB-VER"), small),
    command("CLIENT CAPA", b"redirect"),
    command("CLIENT LIST", "NAME", b"me", filters, weight=8, mangle=False),
    command("CLIENT IMPORT-SOURCE", either("ON", "OFF", "x"), weight=1),
]

GROUP = Group("valkey_9", COMMANDS, config=SMALL_ENCODINGS, only="valkey_91")

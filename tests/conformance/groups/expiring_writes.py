"""HSETEX, HGETEX, HGETDEL, MSETEX and SET IFEQ, which both Redis 8 and Valkey 9 have."""

from conformance.arguments import (
    Group,
    command,
    either,
    number,
    options,
    sequence,
)
from conformance.groups.field_expiry import EVENTS, LISTEN, field, fields, key
from conformance.groups.strings import EXPIRY

small = either("1", "2")
pairs = sequence("FIELDS", either("2", "2", "2", "2", "1", "3", "0", "x"), field, small, field, small)
setting = options("FNX", "FXX", "KEEPTTL", *EXPIRY, maximum=2)
getting = options("PERSIST", *EXPIRY, maximum=2)
text = either("c", "c", "d", "a")

COMMANDS = [
    LISTEN,
    command("HSETEX", key, setting, pairs, weight=12),
    command("HSETEX", key, pairs, setting),
    command("HGETEX", key, getting, fields, weight=6),
    command("HGETEX", key, fields, getting),
    command("HGETDEL", key, fields),
    command("HINCRBYFLOAT", key, field, b"1.5"),
    command("HTTL", key, fields),
    command(
        "MSETEX", number(2), text, small, text, small, options("NX", "XX", "KEEPTTL", *EXPIRY[:2]), weight=4
    ),
    command("SET", text, small, options(("IFEQ", small), "NX", "XX", "GET", "KEEPTTL", *EXPIRY), weight=6),
]

GROUP = Group("expiring_writes", COMMANDS, clients=2, config=EVENTS, only="redis_88|valkey_91")

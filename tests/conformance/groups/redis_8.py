"""What only Redis 8.8 has: comparisons by digest, INCREX, AGGREGATE COUNT, and more keyspace events."""

from conformance.arguments import (
    SMALL_ENCODINGS,
    Group,
    command,
    either,
    floating,
    many,
    number,
    optional,
    options,
)
from conformance.groups import expiring_writes, field_expiry
from conformance.groups.strings import EXPIRY

key = either("a", "b", "c")
word = either("hello", "1")
digest = either("9555e8555c62dcfd", "9555E8555C62DCFD", "0" * 16)  # of hello
comparison = options(("IFEQ", word), ("IFNE", word), ("IFDEQ", digest), ("IFDNE", digest), maximum=2)
small = number(-5, 0, 1, 3, 10)
expiry = options("ENX", "PERSIST", *EXPIRY, maximum=2)


def bounds(bound):
    return optional("LBOUND", bound), optional("UBOUND", bound), optional("SATURATE")


COMMANDS = [
    command("SET", key, word, comparison, options("GET", "XX", "NX", *EXPIRY, maximum=1), weight=16),
    command("SET", key, word, "IFDEQ", b"short"),
    command("DELEX", key, comparison, weight=8),
    command("DIGEST", key, weight=4),
    command("INCREX", key, optional("BYINT", small), bounds(small), expiry, weight=24),
    command("INCREX", key, "BYFLOAT", floating, bounds(floating), expiry, weight=16),
    *[
        command(
            name, key, b"2", key, key, optional("WEIGHTS", small, floating), "AGGREGATE", "COUNT", weight=4
        )
        for name in ("ZUNIONSTORE", "ZINTERSTORE")
    ],
    command("SUNIONSTORE", key, key),
    command("BITOP", either("DIFF", "DIFF1", "ANDOR", "ONE"), key, many(key, 1, 3), weight=4),
    *field_expiry.COMMANDS,
    *expiring_writes.COMMANDS,
]

EVENTS = {**SMALL_ENCODINGS, "notify-keyspace-events": "EAocSTIV"}
GROUP = Group("redis_8", COMMANDS, clients=2, config=EVENTS, only="redis_88")

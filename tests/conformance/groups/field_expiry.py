"""Hash fields that expire, with a second client that receives every keyspace event."""

from conformance.arguments import (
    SMALL_ENCODINGS,
    Group,
    command,
    counted,
    either,
    many,
    milliseconds,
    options,
    pair,
    seconds,
    sequence,
    timestamp,
    timestamp_ms,
)

key = either("a", "a", "a", "b")
field = either("f", "g", "h")
fields = sequence("FIELDS", counted(field))
conditions = options("NX", "XX", "GT", "LT", maximum=2)
LISTEN = command("PSUBSCRIBE", b"__*", client=1, mangle=False, weight=10)
EVENTS = {**SMALL_ENCODINGS, "notify-keyspace-events": "EA"}

COMMANDS = [
    LISTEN,
    command("HSET", key, many(pair(field, either("1", "x")), 1, 3), weight=12),
    # GT and LT between two relative times would depend on the clock.
    command("HEXPIRE", key, seconds, options("NX", "XX", maximum=1), fields),
    command("HPEXPIRE", key, milliseconds, fields, options("NX", "XX", maximum=1)),
    command("HEXPIREAT", key, timestamp, conditions, fields, weight=4),
    command("HPEXPIREAT", key, timestamp_ms, conditions, fields, weight=4),
    *[command(name, key, fields) for name in ("HTTL", "HPTTL", "HEXPIRETIME", "HPEXPIRETIME", "HPERSIST")],
    command("HINCRBY", key, field, b"2"),
    command("HINCRBYFLOAT", key, field, b"1.5"),
    command("HSETNX", key, field, b"1"),
    command("HDEL", key, field),
    command("HGETALL", key),
    command("COPY", key, key, "REPLACE"),
    command("RENAME", key, key),
]

GROUP = Group("field_expiry", COMMANDS, clients=2, config=EVENTS, only="expires_fields")

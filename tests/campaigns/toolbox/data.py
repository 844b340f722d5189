"""The data of a round, and the checker. It reads by ordinary commands and imports nothing from the tools."""

from __future__ import annotations

import random
from collections.abc import Collection
from typing import Any

from campaigns.toolbox.systems import HOT_TAGS, WAIT_S, System, call, info, slot_of
from support.samples.data_set import fields_of, value_of
from support.servers import ServerProcess
from support.wire import Argument, Reply, WireClient

LIBRARY = "#!lua name=shop\nredis.register_function('one', function() return 1 end)"
FAR_MS = 4_000_000_000_000
TTL_STEP_MS = 100_000  # expire times are multiples of it: MIGRATE shifts them by the time it takes
FUNCTIONS = (-1, b"functions")

Content = dict[tuple[int, bytes], Any]
Commands = list[tuple[Argument, ...]]


def value_commands(chance: random.Random, key: bytes, number: int) -> Commands:
    words = [chance.randbytes(chance.choice((3, 9, 70))) for _ in range(chance.choice((1, 4, 4, 4, 140)))]
    stream: Commands = [("XADD", key, f"{n + 1}-1", "f", word) for n, word in enumerate(words[:5])]
    stream += [
        ("XGROUP", "CREATE", key, "g", 0),
        ("XREADGROUP", "GROUP", "g", "c", "COUNT", 2, "STREAMS", key, ">"),
        # Redis 7.2 does not replicate this counter with XREADGROUP: a failover would change the data.
        ("XGROUP", "SETID", key, "g", f"{min(2, len(words))}-1", "ENTRIESREAD", min(2, len(words))),
    ]
    choices: list[Commands] = [
        [("SET", key, chance.choice((words[0], b"", -7)))],
        [("RPUSH", key, *words)],
        [("SADD", key, *chance.choice((words, range(len(words)))))],
        [("HSET", key, *words, *words)],
        [("ZADD", key, *(x for word in words for x in (chance.choice(("0.1", "-inf", "1e30", "3")), word)))],
        stream,
    ]
    return choices[number % len(choices)]


def fill(system: System, chance: random.Random, features: Collection[str], prefix: str) -> None:
    """Every type, binary names and TTLs, plus the features."""
    for database in system.databases if "databases" in features else (0,):
        commands: Commands = [("INCR", ""), ("RPUSH", HOT_TAGS[0] + "log", prefix)]
        for number in range(36):
            key = f"{chance.choice((*HOT_TAGS, '', ''))}{prefix}:{number}".encode()
            key += chance.choice((b"", b"\xff\r\n\0"))
            commands += value_commands(chance, key, number)
            if chance.random() < 0.3:
                commands.append(("PEXPIREAT", key, FAR_MS + number * TTL_STEP_MS))
        commands.append(("DEL", key))
        if "field-ttls" in features:
            key = f"{HOT_TAGS[1]}{prefix}:fields".encode()
            commands += [("HSET", key, "a", 1, "b", 2), ("HPEXPIREAT", key, FAR_MS, "FIELDS", 1, "a")]
        system.write(commands, database)
    if "large" in features:
        system.write(
            [("RPUSH", f"{HOT_TAGS[2]}{prefix}:large", chance.randbytes(100_000)) for _ in range(13)]
        )
    if "ballast" in features:
        system.write(
            [("SET", f"{HOT_TAGS[n % 3]}{prefix}:b{n}", chance.randbytes(30_000)) for n in range(80)]
        )
    if "functions" in features:
        for node in system.primaries():
            call(node, "FUNCTION", "LOAD", "REPLACE", f"{LIBRARY} -- {prefix}")
    system.settle()


class Reader(WireClient):
    """Also reads keys of a slot that is being imported."""

    def call(self, *argv: Argument) -> Reply:
        reply = super().call(*argv)
        return self.pipeline([["ASKING"], argv])[1] if reply.raw.startswith(b"-MOVED") else reply


def rounded(at_ms: int) -> int:
    return at_ms if at_ms < 0 else round(at_ms / TTL_STEP_MS)


def read_key(client: Reader, key: bytes) -> Any:
    reply = client.call("TYPE", key)
    if reply.is_error:
        return f"unreachable in slot {slot_of(key)}"
    kind = reply.plain()
    value = value_of(client, key, kind)
    if kind == b"stream":
        names = (b"name", b"last-delivered-id", b"consumers")
        groups = [([group[name] for name in names], group[b"pending"]) for group in value[1][b"groups"]]
        value = (value[0], value[1][b"last-generated-id"], groups)
    elif kind == b"hash":
        times = client.call("HPEXPIRETIME", key, "FIELDS", len(value), *sorted(value))
        value = (value, [-1] * len(value) if times.is_error else list(map(rounded, times.plain())))
    return kind, rounded(client.call("PEXPIRETIME", key).plain()), value


def content(primaries: list[ServerProcess], allows_copies: bool = False) -> Content:
    """Every key of every database, and the function libraries. `allows_copies`: of a key, in two shards."""
    found: Content = {}
    libraries = set()
    for node in primaries:
        with Reader(node.port, timeout_s=WAIT_S) as client:
            for database in [int(name[2:]) for name in info(node, "keyspace")]:
                client.call("SELECT", database)
                for key in client.call("KEYS", "*").plain():
                    value = read_key(client, key)
                    if (database, key) in found and not (allows_copies and found[database, key] == value):
                        value = "in two shards"
                    found[database, key] = value
            listed = client.call("FUNCTION", "LIST", "WITHCODE").plain()
            libraries.add(tuple(sorted(fields_of(each)[b"library_code"] for each in listed)))
    return {**found, FUNCTIONS: libraries}


def difference(wanted: Content, found: Content) -> str:
    """Empty if they are equal."""
    wrong = sorted(key for key in wanted.keys() | found.keys() if wanted.get(key) != found.get(key))
    shown = [f"{key}: {str(wanted.get(key))[:150]} became {str(found.get(key))[:150]}" for key in wrong[:3]]
    return f"{len(wrong)} of {len(wanted)} keys differ: {'; '.join(shown)}" if wrong else ""

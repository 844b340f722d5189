"""Random data sets are converted between real servers: each key arrives equal, or is listed as a loss.

As a program (`make campaign NAME=conversions`) it converts any number of data sets from each implementation to
all others; the suite runs a few. Random small limits for each data set make every encoding occur.
"""

from __future__ import annotations

import argparse
import contextlib
import io
import random
import re
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any

from gossamer.cli.main import main as gossamer
from gossamer.ops.common.key_names import glob_literal, pattern_in
from support.samples.data_set import stream_stats, value_of
from support.servers import ServerAbsent, ServerProcess
from support.wire import Argument, WireClient

# Real servers, and what `gossamer rdb convert --to` calls them.
MAKES = {
    "redis-server-6.2": "redis-6.2",
    "redis-server": "redis-7.0",
    "valkey-server": "valkey-8",
    "valkey-server-9": "valkey-9",
}
EPOCH_MS = 4_000_000_000_000  # expire times are whole steps after it, so that a TTL identifies them exactly
STEP_MS = 1_000_000_000
LIBRARY = "#!lua name={0}\nredis.register_function('{0}', function(keys, arguments) return {1} end)"
EDGES = [
    sign * (1 << bits) + more
    for bits in (6, 7, 11, 12, 15, 23, 31, 63)
    for sign in (1, -1)
    for more in (-1, 0)
]
DATABASES = (0, 9)
LIMITS = {
    "hash-max-ziplist-entries": (0, 4, 128),
    "hash-max-ziplist-value": (8, 64),
    "zset-max-ziplist-entries": (0, 4, 128),
    "zset-max-ziplist-value": (8, 64),
    "set-max-intset-entries": (0, 4, 512),
    "set-max-listpack-entries": (0, 4, 128),
    "list-max-ziplist-size": (-5, -2, -1, 1, 3),
    "list-compress-depth": (0, 1),
    "stream-node-max-entries": (1, 3, 100),
    "rdbcompression": ("yes", "no"),
}


class DataSet:
    """What a seed makes of an empty server."""

    def __init__(self, seed: int, kind: str) -> None:
        self.rng = random.Random(seed)
        self.kind = kind
        self.commands: list[tuple[Argument, ...]] = []

    def element(self) -> bytes:
        """A number at the edge of some form, or bytes of a length at the edge of another."""
        rng = self.rng
        if rng.random() < 0.5:
            return b"%d" % rng.choice([rng.randrange(-300, 300), rng.choice(EDGES[:-2]), -(1 << 63)])
        size = rng.choice((0, 1, 7, 8, 20, 44, 45, 63, 64, 65, 253, 254, 300, rng.randrange(5000)))
        return rng.randbytes(size) if rng.random() < 0.6 else rng.randbytes(3) * (size // 3)

    def elements(self) -> list[bytes]:
        return [self.element() for _ in range(self.rng.choice((1, 2, 4, 5, 12, 40)))]

    def limits(self) -> Iterator[tuple[Argument, ...]]:
        """Settings under which the data set is built; an older server does not know all of them."""
        for name, values in LIMITS.items():
            yield "CONFIG", "SET", name, str(self.rng.choice(values))
        if self.kind != "redis-server-6.2":
            yield "DEBUG", "QUICKLIST-PACKED-THRESHOLD", self.rng.choice(("60", "1000000"))

    def build(self) -> list[tuple[Argument, ...]]:
        rng, add = self.rng, self.commands.append
        makers = (self.string, self.list, self.set, self.hash, self.zset, self.stream)
        for database in DATABASES:
            add(("SELECT", database))
            for number in range(rng.randrange(1, 14)):
                maker = rng.choice(makers)
                key = b"%b:%d:%b" % (maker.__name__.encode(), number, rng.randbytes(rng.choice((0, 2, 30))))
                maker(key)
                if rng.random() < 0.3:
                    add(("PEXPIREAT", key, EPOCH_MS + STEP_MS * rng.randrange(1, 1000)))
        if self.kind != "redis-server-6.2" and rng.random() < 0.5:
            add(("FUNCTION", "LOAD", LIBRARY.format(f"library{rng.randrange(9)}", rng.randrange(99))))
        return self.commands

    def string(self, key: bytes) -> None:
        self.commands.append(("SET", key, self.element()))

    def list(self, key: bytes) -> None:
        self.commands.append((self.rng.choice(("RPUSH", "LPUSH")), key, *self.elements()))

    def set(self, key: bytes) -> None:
        elements = self.elements()
        if self.rng.random() < 0.5:
            elements = [b"%d" % self.rng.choice([self.rng.randrange(9999), *EDGES[:-2]]) for _ in elements]
        self.commands.append(("SADD", key, *elements))

    def hash(self, key: bytes) -> None:
        fields = self.elements()
        self.commands.append(("HSET", key, *[word for field in fields for word in (field, self.element())]))
        if self.kind == "valkey-server-9" and self.rng.random() < 0.3:
            moment = EPOCH_MS + STEP_MS * self.rng.randrange(1, 1000)
            self.commands.append(("HPEXPIREAT", key, moment, "FIELDS", 1, fields[0]))

    def zset(self, key: bytes) -> None:
        scores = ("inf", "-inf", "0.1", "-2.5e-300", "1e300", "17", "-0", "3.0000000000000004")
        self.commands.append(
            ("ZADD", key, *[w for e in self.elements() for w in (self.rng.choice(scores), e)])
        )

    def stream(self, key: bytes) -> None:
        rng, add = self.rng, self.commands.append
        count = rng.choice((1, 3, 12))
        for number in range(1, count + 1):
            fields = [b"field", b"other"] if rng.random() < 0.7 else [b"%d" % number, self.element()]
            add(
                (
                    "XADD",
                    key,
                    f"{number * 7}-{number}",
                    *[w for name in fields for w in (name, self.element())],
                )
            )
        if rng.random() < 0.5:
            add(("XDEL", key, f"{7 * rng.randrange(1, count + 1)}-{rng.randrange(1, count + 1)}"))
        for group in (b"readers", rng.randbytes(3))[: rng.randrange(3)]:
            add(("XGROUP", "CREATE", key, group, rng.choice(("0", "$", "7-1"))))
            for consumer in (b"ada", b"bob")[: rng.randrange(3)]:
                add(("XREADGROUP", "GROUP", group, consumer, "COUNT", 2, "STREAMS", key, ">"))
        if rng.random() < 0.2:
            add(("XTRIM", key, "MAXLEN", 0))


class Content:
    """All that a server holds, as far as it can report it."""

    def __init__(self, client: WireClient) -> None:
        self.keys: dict[tuple[int, bytes], Any] = {}
        self.streams: dict[tuple[int, bytes], dict[bytes, Any]] = {}
        self.expiring: set[bytes] = set()  # hashes with fields that expire
        self.encodings: Counter[bytes] = Counter()
        for database in DATABASES:
            client.call("SELECT", database)
            for key in client.call("KEYS", "*").plain():
                self.add(client, database, key)
        listed = client.call("FUNCTION", "LIST", "WITHCODE")
        self.libraries = None if listed.is_error else sorted(map(repr, listed.plain()))

    def add(self, client: WireClient, database: int, key: bytes) -> None:
        kind = client.call("TYPE", key).plain()
        ttl = client.call("PTTL", key).plain()
        expiry = ttl if ttl < 0 else round((time.time() * 1000 + ttl - EPOCH_MS) / STEP_MS)
        if kind == b"stream":
            value = client.call("XRANGE", key, "-", "+").plain()
            self.streams[database, key] = stream_stats(
                client.call("XINFO", "STREAM", key, "FULL", "COUNT", 0)
            )
        else:
            value = value_of(client, key, kind)
        self.keys[database, key] = kind, value, expiry
        self.encodings[kind + b" " + client.call("OBJECT", "ENCODING", key).plain()] += 1
        if kind == b"hash":
            times = client.call("HPEXPIRETIME", key, "FIELDS", len(value), *value)
            if not times.is_error and any(moment > 0 for moment in times.plain()):
                self.expiring.add(key)


def common_fields(one: dict[bytes, Any], other: dict[bytes, Any]) -> list[Any]:
    """What both servers report about a stream, side by side: versions differ in their fields."""
    groups = zip(one.get(b"groups", []), other.get(b"groups", []), strict=True)
    pairs = [(one, other), *groups]
    return [
        [{n: v for n, v in a.items() if n in b and n != b"groups"} for a, b in ((x, y), (y, x))]
        for x, y in pairs
    ]


def differences(before: Content, after: Content, account: str) -> Iterator[str]:
    """What is neither equal nor accounted for, and what is accounted for without reason."""
    for name in before.keys.keys() | after.keys.keys():
        if before.keys.get(name) != after.keys.get(name):
            yield f"{name}: {before.keys.get(name)!r:.300} became {after.keys.get(name)!r:.300}"
        elif name in before.streams:
            for one, other in common_fields(before.streams[name], after.streams[name]):
                if one != other:
                    yield f"{name}: {one} became {other}"
    lost = re.search(r"lost: (?:[\d,]+ )?hashes whose fields no longer expire: (.*)", account)
    named = set(map(pattern_in, lost[1].split(", "))) if lost else set()
    # A random name may contain the separator too.
    wanted = {part for key in before.expiring - after.expiring for part in glob_literal(key).split(b", ")}
    if named != wanted:
        yield f"fields that expire: of {sorted(wanted)}, the account names {sorted(named)}"
    if after.libraries is None:
        if bool(before.libraries) != ("function libraries" in account):
            yield f"libraries: {before.libraries}, and the account says {account}"
    elif (before.libraries or []) != after.libraries:
        yield f"libraries: {before.libraries} became {after.libraries}"


class Campaign:
    """The servers that are installed, and data sets that go from one to the others."""

    def __init__(self, kinds: Sequence[str] = tuple(MAKES)) -> None:
        self.stack = contextlib.ExitStack()
        self.servers: dict[str, ServerProcess] = {}
        self.encodings: Counter[bytes] = Counter()
        self.conversions = 0
        for kind in kinds:
            arguments = [] if kind == "redis-server-6.2" else ["--enable-debug-command", "yes"]
            with contextlib.suppress(ServerAbsent):
                self.servers[kind] = self.stack.enter_context(ServerProcess(kind, arguments))

    def __enter__(self) -> Campaign:
        return self

    def __exit__(self, *_: object) -> None:
        self.stack.close()

    def run(self, seed: int) -> Iterator[str]:
        """Take one data set from a server to all others; yields what went wrong."""
        kinds = list(self.servers)
        kind = kinds[seed % len(kinds)]
        data = DataSet(seed, kind)
        source = self.servers[kind]
        with source.client() as client:
            for empties in (("FLUSHALL",), ("FUNCTION", "FLUSH")):
                client.call(*empties)
            for words in data.limits():
                client.call(*words)
            for words in data.build():
                reply = client.call(*words)
                assert not reply.is_error, (seed, kind, words, reply)
            before = Content(client)
            assert client.call("SAVE").raw == b"+OK\r\n"
        self.encodings += before.encodings
        for target in kinds:
            if target != kind:
                self.conversions += 1
                for text in self.convert(source, self.servers[target], before):
                    yield f"seed {seed}, {kind} to {target}: {text}"

    def convert(self, source: ServerProcess, target: ServerProcess, before: Content) -> list[str]:
        files = [str(server.directory / "dump.rdb") for server in (source, target)]
        said = io.StringIO()
        with contextlib.redirect_stderr(said):
            status = gossamer(
                ["rdb", "convert", "--allow-loss", "--force", "--to", MAKES[target.kind], *files]
            )
        if status:
            return [f"status {status}: {said.getvalue()}"]
        with target.client() as client:
            client.call("FUNCTION", "FLUSH")
            reply = client.call("DEBUG", "RELOAD", "NOSAVE")
            if reply.is_error:
                return [f"not loaded: {reply} {target.log_tail(600)}"]
            return list(differences(before, Content(client), said.getvalue()))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sets", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=0, help="the first one")
    arguments = parser.parse_args()
    wrong = 0
    with Campaign() as campaign:
        for seed in range(arguments.seed, arguments.seed + arguments.sets):
            for text in campaign.run(seed):
                wrong += 1
                print(text, flush=True)
        makes = ", ".join(campaign.servers)
    for encoding, count in sorted(campaign.encodings.items()):
        print(f"{count:8,} {encoding.decode()}")
    print(
        f"{arguments.sets:,} data sets of {makes}; {campaign.conversions:,} conversions, {wrong:,} differences"
    )
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())

"""The values that the rows of the command benchmark work on: each type in each encoding, at two sizes."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from bench.generator import text

VALUE = text(20)
ENTRY = f"type click user 184467 page {text(40)}"
LENGTH_COMMANDS = {
    "string": "STRLEN", "bitmap": "STRLEN", "list": "LLEN", "hash": "HLEN", "set": "SCARD", "zset": "ZCARD",
    "geo": "ZCARD", "stream": "XLEN", "array": "ARCOUNT", "hyperloglog": "EXISTS", "none": "EXISTS",
}  # fmt: skip


@dataclass(frozen=True)
class Dataset:
    type: str
    encoding: str  # as OBJECT ENCODING reports it; of a HyperLogLog, PFDEBUG ENCODING
    size: int  # elements or bytes
    variant: str = ""

    @property
    def name(self) -> str:
        if self.type == "none":
            return "no data"
        encoding = "" if self.encoding == self.type else self.encoding
        return " ".join(filter(None, (self.type, encoding, str(self.size), self.variant)))

    @property
    def keys(self) -> int:
        weight = self.size // 100 if self.type in ("string", "bitmap") else self.size
        return max(16, min(1024, (8000 if self.type == "stream" else 30_000) // max(1, weight)))

    def member(self, number: int) -> str:
        if self.encoding == "intset" or self.variant == "integers":
            return str(number * 7919 % 100_003)
        return f"member:{number:06}" + (":of-a-list" if self.type == "list" else "")

    def score(self, number: int) -> str:
        if self.variant == "equal scores":
            return "0"
        return repr(number * 10 + (number + 1) / 7 % 1) if self.variant == "fractional" else str(number * 10)

    def value(self) -> str:
        if self.type != "string":
            return VALUE
        return "1" + "0" * (self.size - 1) if self.encoding == "int" else text(self.size)

    def filling(self, key: str, first: int = 0) -> list[list[bytes]]:
        """The requests that create one value, with the members from number `first` on."""
        if self.type == "bitmap":
            return [[b"SET", key.encode(), random.Random(first).randbytes(self.size)]]
        return [request.encode().split() for request in self._requests(key, range(first, first + self.size))]

    def _requests(self, key: str, numbers: range) -> Iterator[str]:
        def in_parts(start: str, element: Callable[[int], str]) -> Iterator[str]:
            for at in range(0, len(numbers), 500):
                part = numbers[at : at + 500]
                yield f"{start.format(count=len(part))} {' '.join(map(element, part))}"

        if self.type == "string":
            yield f"SET {key} {self.value()}"
        elif self.type == "hash":
            yield from in_parts(f"HSET {key}", lambda n: f"{self.member(n)} {VALUE}")
            if self.variant == "expiring":
                yield from in_parts(f"HEXPIRE {key} 3600 FIELDS {{count}}", self.member)
        elif self.type == "zset":
            yield from in_parts(f"ZADD {key}", lambda n: f"{self.score(n)} {self.member(n)}")
        elif self.type == "geo":
            yield from in_parts(f"GEOADD {key}", lambda n: f"{position(n)} {self.member(n)}")
        elif self.type == "stream":
            yield from (f"XADD {key} {n + 1}-1 {ENTRY}" for n in numbers)
            yield f"XGROUP CREATE {key} workers {'0' if self.variant == 'pending' else '$'}"
            yield f"XREADGROUP GROUP workers alice STREAMS {key} >"
        elif self.type != "none":
            command = {"list": "RPUSH", "set": "SADD", "hyperloglog": "PFADD", "array": "ARINSERT"}[self.type]
            yield from in_parts(f"{command} {key}", self.member)


def position(number: int) -> str:
    """Within about 50 km of 13 E, 52 N."""
    rng = random.Random(number)
    return f"{rng.uniform(12.3, 13.7):.6f} {rng.uniform(51.55, 52.45):.6f}"


def sized(type_: str, variant: str = "", **usual_sizes: int) -> tuple[Dataset, ...]:
    """For each encoding, its usual size and ten times that."""
    return tuple(
        Dataset(type_, encoding, size * factor, variant)
        for encoding, size in usual_sizes.items()
        for factor in (1, 10)
    )


NOTHING = (Dataset("none", "", 0),)
COUNTERS = (Dataset("string", "int", 7),)
TEXTS = sized("string", raw=100)
STRINGS = (*COUNTERS, Dataset("string", "embstr", 16), *TEXTS)
LONG_TEXTS = sized("string", raw=10_000)
BITMAPS = sized("bitmap", raw=50_000)
SMALL_BITMAPS = sized("bitmap", raw=128)
LISTS = sized("list", listpack=10, quicklist=500)
NUMBER_LISTS = sized("list", "integers", listpack=20)
HASHES = sized("hash", listpack=10, hashtable=600)
EXPIRING_HASHES = sized("hash", "expiring", listpackex=10, hashtable=600)
INTEGER_SETS = sized("set", intset=50)
SETS = (*INTEGER_SETS, *sized("set", listpack=10, hashtable=200))
ZSETS = sized("zset", listpack=10, skiplist=200)
FRACTIONAL_ZSETS = sized("zset", "fractional", listpack=10, skiplist=200)
LEXICAL_ZSETS = sized("zset", "equal scores", listpack=10, skiplist=200)
PLACES = sized("geo", listpack=10, skiplist=200)
HYPERLOGLOGS = (*sized("hyperloglog", sparse=50), Dataset("hyperloglog", "dense", 5000))
STREAMS = sized("stream", stream=100)
PENDING_STREAMS = sized("stream", "pending", stream=100)
ARRAYS = sized("array", "integers", **{"sliced-array": 100})
COLLECTIONS = (*LISTS, *HASHES, *SETS, *ZSETS, *STREAMS)

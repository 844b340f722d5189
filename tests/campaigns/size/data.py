"""The data set, as a function of its size and of the number of transactions that the writer has completed.

The keys come in blocks that share a hash tag. Each transaction changes one block and increments its version, so a lost
or repeated transaction shows. Values are slices of one random pool, which makes them cheaper to compute than to store.
"""

from __future__ import annotations

import itertools
import random
from collections.abc import Iterator, Sequence
from typing import Final

from campaigns.toolbox.systems import slot_of
from support.systems.clusters import SLOTS
from support.wire import Argument, encode

Command = Sequence[Argument]
Read = tuple[Command, bytes]  # with the exact reply

POOL_BYTES: Final = 1 << 27  # far more than the window of any compressor
STRINGS: Final = 100
CHANGED_STRINGS: Final = 50
STRING_BYTES: Final = 2000
ELEMENTS: Final = 10
ELEMENT_BYTES: Final = 500
COLLECTIONS: Final = ("hash", "list", "set", "zset", "stream")
BLOCK_BYTES: Final = STRINGS * STRING_BYTES + len(COLLECTIONS) * ELEMENTS * ELEMENT_BYTES
LARGE_TYPES: Final = ("string", "hash", "list", "zset")
LARGE_SHARE: Final = 0.05  # of the data, for each large key
PIECE_ELEMENTS: Final = 500
LARGE_EVERY: Final = 10  # every tenth transaction changes a large key
TRANSACTION_BYTES: Final = CHANGED_STRINGS * STRING_BYTES * (LARGE_EVERY - 1) // LARGE_EVERY  # on average
DISTINCT_TRANSACTIONS: Final = LARGE_EVERY * len(LARGE_TYPES)  # so many in a row change different blocks
EXPIRY_MS: Final = 4_000_000_000_000
MOVED_SLOTS: Final = SLOTS // 2  # the slots that a reshard moves; they have the large keys


def bulk(value: bytes) -> bytes:
    return b"$%d\r\n%s\r\n" % (len(value), value)


def integer(value: int) -> bytes:
    return b":%d\r\n" % value


def interleaved(first: Sequence[Argument], second: Sequence[Argument]) -> list[Argument]:
    return list(itertools.chain.from_iterable(zip(first, second, strict=True)))


class Pool:
    """Half is random bytes, which do not compress. Half is hexadecimal digits, which compress little and slowly."""

    def __init__(self) -> None:
        chance = random.Random(0)
        digits = chance.randbytes(POOL_BYTES // 4 + STRING_BYTES).hex().encode()
        self.content = chance.randbytes(POOL_BYTES // 2) + digits

    def values(self, seed: tuple[int, ...], numbers: range, length: int) -> list[bytes]:
        first, content = hash(seed) % POOL_BYTES, self.content
        return [content[(at := (first + each * 82_951_117) % POOL_BYTES) : at + length] for each in numbers]


def additions(kind: str, key: bytes, numbers: range, values: list[bytes]) -> list[Command]:
    """The commands that add these elements to a key."""
    match kind:
        case "string":
            return [("APPEND", key, b"".join(values))]
        case "hash":
            return [("HSET", key, *interleaved(numbers, values))]
        case "list":
            return [("RPUSH", key, *values)]
        case "set":
            return [("SADD", key, *values)]
        case "zset":
            return [("ZADD", key, *interleaved(numbers, values))]
    return [("XADD", key, f"1-{n}", "field", value) for n, value in zip(numbers, values, strict=True)]


def element_read(kind: str, key: bytes, numbers: range, values: list[bytes]) -> Read:
    header = b"*%d\r\n" % len(values)
    match kind:
        case "string":
            span = numbers.start * ELEMENT_BYTES, numbers.stop * ELEMENT_BYTES - 1
            return ("GETRANGE", key, *span), bulk(b"".join(values))
        case "hash":
            return ("HMGET", key, *numbers), encode(values)
        case "list":
            return ("LRANGE", key, numbers[0], numbers[-1]), encode(values)
        case "set":
            return ("SMISMEMBER", key, *values), header + integer(1) * len(values)
        case "zset":
            return ("ZRANGE", key, numbers[0], numbers[-1], "WITHSCORES"), encode(
                interleaved(values, numbers)
            )
    entries = [
        b"*2\r\n" + bulk(b"1-%d" % n) + encode((b"field", value))
        for n, value in zip(numbers, values, strict=True)
    ]
    return ("XRANGE", key, f"1-{numbers[0]}", f"1-{numbers[-1]}"), header + b"".join(entries)


def length_read(kind: str, key: bytes, elements: int) -> Read:
    if kind == "string":
        return ("STRLEN", key), integer(elements * ELEMENT_BYTES)
    command = {"hash": "HLEN", "list": "LLEN", "set": "SCARD", "zset": "ZCARD", "stream": "XLEN"}[kind]
    return (command, key), integer(elements)


class Block:
    keys: int

    def __init__(self, pool: Pool, number: int) -> None:
        self.pool, self.number = pool, number
        self.version_key = self.key("version")
        self.slot = slot_of(self.version_key)

    def key(self, name: str) -> bytes:
        return f"{{{self.number}}}:{name}".encode()

    def elements(self, kind: str, numbers: range) -> tuple[str, bytes, range, list[bytes]]:
        values = self.pool.values((self.number, *kind.encode()), numbers, ELEMENT_BYTES)
        return kind, self.key(kind), numbers, values

    def creation(self) -> Iterator[list[Command]]:
        """The commands that create version 0, in pipelines of about 250 kB."""
        raise NotImplementedError

    def change(self, version: int) -> list[Command]:
        """The commands that lead to this version from the one before."""
        raise NotImplementedError

    def reads(self, version: int) -> Iterator[list[Read]]:
        """Reads that cover the whole content, in pipelines of about 250 kB."""
        raise NotImplementedError


class SmallKeys(Block):
    """Strings, and one collection of each type. A change overwrites half of the strings, and extends the list."""

    keys = STRINGS + len(COLLECTIONS) + 1

    def string_keys(self) -> list[bytes]:
        return [b"{%d}:%d" % (self.number, each) for each in range(STRINGS)]

    def strings(self, version: int) -> list[bytes]:
        changed = self.pool.values((self.number, version), range(CHANGED_STRINGS), STRING_BYTES)
        return changed + self.pool.values((self.number, 0), range(CHANGED_STRINGS, STRINGS), STRING_BYTES)

    def creation(self) -> Iterator[list[Command]]:
        commands: list[Command] = [
            ("MSET", self.version_key, 0, *interleaved(self.string_keys(), self.strings(0)))
        ]
        for kind in COLLECTIONS:
            commands += additions(*self.elements(kind, range(ELEMENTS)))
        yield [*commands, ("PEXPIREAT", self.key("hash"), EXPIRY_MS + self.number)]

    def change(self, version: int) -> list[Command]:
        pairs = list(zip(self.string_keys(), self.strings(version), strict=True))[:CHANGED_STRINGS]
        pushed = self.elements("list", range(ELEMENTS + version - 1, ELEMENTS + version))
        return [*((b"SET", key, value) for key, value in pairs), *additions(*pushed)]

    def reads(self, version: int) -> Iterator[list[Read]]:
        reads: list[Read] = [
            (("GET", self.version_key), bulk(b"%d" % version)),
            (("MGET", *self.string_keys()), encode(self.strings(version))),
            (("PEXPIRETIME", self.key("hash")), integer(EXPIRY_MS + self.number)),
            (("PEXPIRETIME", self.key("list")), integer(-1)),
        ]
        for kind in COLLECTIONS:
            length = ELEMENTS + (version if kind == "list" else 0)
            reads += (
                length_read(kind, self.key(kind), length),
                element_read(*self.elements(kind, range(length))),
            )
        yield reads


class LargeKey(Block):
    """A change adds one element."""

    keys = 2

    def __init__(self, pool: Pool, number: int, kind: str, length: int) -> None:
        super().__init__(pool, number)
        self.kind, self.length = kind, length

    def pieces(self, version: int) -> list[range]:
        numbers = range(self.length + version)
        return [numbers[first : first + PIECE_ELEMENTS] for first in numbers[::PIECE_ELEMENTS]]

    def creation(self) -> Iterator[list[Command]]:
        yield [("SET", self.version_key, 0)]
        for piece in self.pieces(0):
            yield additions(*self.elements(self.kind, piece))

    def change(self, version: int) -> list[Command]:
        return additions(*self.elements(self.kind, range(self.length + version - 1, self.length + version)))

    def reads(self, version: int) -> Iterator[list[Read]]:
        yield [
            (("GET", self.version_key), bulk(b"%d" % version)),
            length_read(self.kind, self.key(self.kind), self.length + version),
        ]
        for piece in self.pieces(version):
            yield [element_read(*self.elements(self.kind, piece))]


class DataSet:
    def __init__(self, gigabytes: float) -> None:
        pool = Pool()
        self.gigabytes = gigabytes
        large_bytes = int(min(gigabytes, 8) * 1e9 * LARGE_SHARE)  # a string is limited to 512 MB
        self.large_bytes = large_bytes
        count = max(
            int(gigabytes * 1e9 - large_bytes * len(LARGE_TYPES)) // BLOCK_BYTES, DISTINCT_TRANSACTIONS
        )
        moved = (number for number in itertools.count(count) if Block(pool, number).slot < MOVED_SLOTS)
        self.small = [SmallKeys(pool, number) for number in range(count)]
        self.large = [LargeKey(pool, next(moved), kind, large_bytes // ELEMENT_BYTES) for kind in LARGE_TYPES]
        self.blocks: list[Block] = [*self.large, *self.small]

    def transaction(self, number: int) -> tuple[Block, int]:
        """The block that this transaction changes, and its version afterwards."""
        earlier_large, place = divmod(number, LARGE_EVERY)
        is_large = place == LARGE_EVERY - 1
        blocks, turn = (self.large, earlier_large) if is_large else (self.small, number - earlier_large)
        return blocks[turn % len(blocks)], turn // len(blocks) + 1

    def versions(self, transactions: int) -> dict[Block, int]:
        return dict.fromkeys(self.blocks, 0) | dict(map(self.transaction, range(transactions)))

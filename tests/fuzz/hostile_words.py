"""Random bytes that a hostile or broken primary sends to its replica.

Owns the answers to the handshake, the ids and offsets, the snapshots with their fields, and the stream. Must
not know the replica: `hostile_campaign.py` sends them and checks the result.

Commands with which any primary may legitimately stop or lock its replica are left out (SHUTDOWN, CONFIG, ACL,
CLIENT PAUSE): the replica obeys them, as a real one does.
"""

from __future__ import annotations

import random

from fuzz.parser_fuzz import mutate
from fuzz.payload_fuzz import BY_TYPE, LIBRARIES, damage, doubled_bodies, real_bodies, spelled
from gossamer.rdb.output import Output
from gossamer.server.command_table import all_commands
from support.wire import encode

ONES_OWN = b"1234567890" * 4
IDS = [
    ONES_OWN, ONES_OWN, ONES_OWN, b"b" * 40, b"\xff" * 40, b"\x00" * 40, b"?", b"", b"b" * 39, b"b" * 41,
    b"0" * 40, b"-" * 40, b"b" * 20 + b" " + b"b" * 19, b"\r" * 40, b"%s" * 20, b"b" * 3000,
]  # fmt: skip
NUMBERS = [
    b"0", b"0", b"1", b"100", b"-1", b"-2", b"4611686018427387904", b"9223372036854775807",
    b"9223372036854775808", b"18446744073709551616", b"1e30", b"0x10", b"+5", b"", b" ", b"nan",
    b"9" * 5000, b"\xd9\xa1", b"1_0", b"007", b"a",
]  # fmt: skip
ANSWERS = [
    b"+PONG", b"+OK", b"-ERR no", b"-NOAUTH Authentication required.", b"-NOPERM no", b":1", b"$5\r\nhello",
    b"*1\r\n+OK", b"", b"\x00", b"\xff\xfe", b"+" + b"x" * 5000, b"_", b"%1", b"-", b"+CONTINUE",
    b"+FULLRESYNC",
]  # fmt: skip
REFUSALS = [
    b"-NOMASTERLINK Can't SYNC", b"-LOADING", b"-ERR unknown command", b"+CONTINUE b b", b"+FULLRESYNC",
    b"+fullresync a 0", b"+FULLRESYNC  0", b"+CONTINUE\t" + ONES_OWN, b"+OK", b"-\xff\xff",
]  # fmt: skip
MAGICS = [b"REDIS0011"] * 8 + [
    b"REDIS0009",
    b"REDIS0012",
    b"REDIS0099",
    b"REDIS-001",
    b"VALKEY080",
    b"RADIS0011",
    b"REDIS0000",
]
FIELDS = [
    b"repl-stream-db",
    b"repl-id",
    b"repl-offset",
    b"redis-ver",
    b"ctime",
    b"used-mem",
    b"aof-base",
    b"redis-bits",
    b"\xff",
]
AUX, EOF, SELECT_DB, RESIZE_DB, EXPIRE_MS, FUNCTION, IDLE = 0xFA, 0xFF, 0xFE, 0xFB, 0xFC, 0xF5, 0xF8
FORBIDDEN = (
    b"shutdown", b"config", b"acl", b"debug", b"migrate", b"save", b"bgsave", b"bgrewriteaof", b"failover",
    b"replicaof", b"slaveof", b"client|pause", b"client|kill", b"module", b"eval", b"evalsha",
    b"function|restore", b"auth", b"hello", b"psync", b"sync", b"client|no-evict",
)  # fmt: skip
SPECIAL = [
    "SELECT 3", "SELECT 99", "SELECT -1", "MULTI", "MULTI", "EXEC", "EXEC", "DISCARD", "RESET", "QUIT",
    "REPLICAOF NO ONE", "REPLICAOF 127.0.0.1 1", "SUBSCRIBE k", "PSUBSCRIBE *", "MONITOR",
    "CLIENT REPLY OFF", "CLIENT REPLY SKIP", "CLIENT TRACKING ON BCAST", "HELLO 3", "REPLCONF GETACK *",
    "REPLCONF ACK 5", "REPLCONF listening-port 1", "PSYNC ? -1", "SYNC", "BLPOP k 0", "WAIT 1 0",
    "SWAPDB 0 3", "FLUSHALL", "PING", "EVAL return{redis.call('INCR','n')} 0",
    "EVAL return(redis.call('WAIT',1,0)) 0", "SCRIPT KILL", "FUNCTION FLUSH", "CLIENT KILL TYPE master",
    "SCRIPT FLUSH", "CLIENT KILL TYPE replica", "WATCH k", "NOSUCH a b", "AUTH a b", "BGSAVE",
    "CLIENT UNBLOCK 1",
]  # fmt: skip
WORDS = [
    b"k",
    b"other",
    b"0",
    b"1",
    b"-1",
    b"*",
    b"e",
    b"",
    b"\xff\x00",
    b"x" * 300,
    b"9223372036854775807",
    b"3",
    b"GET",
]


def command_names() -> list[list[bytes]]:
    """Every command and subcommand that is not left out."""
    found: list[list[bytes]] = []
    for command in all_commands():
        names = [b"%b|%b" % (command.name, sub) for sub in command.subcommands] or [command.name]
        for name in names:
            if name not in FORBIDDEN and command.name not in FORBIDDEN:
                found.append(name.split(b"|"))
    return found


class Words:
    """The vocabulary; one for a campaign, since its corpus takes a moment."""

    def __init__(self) -> None:
        self.bodies = real_bodies()
        self.doubled = doubled_bodies(random.Random(1))
        self.names = command_names()
        self.lines = [line for lines in BY_TYPE.values() for line in lines]

    # -- the handshake ------------------------------------------------------------------------------------

    def answer(self, rng: random.Random, request: list[bytes]) -> bytes:
        """A reply to a request before PSYNC; mostly a valid one, or the handshake would never complete."""
        if rng.random() < 0.02:
            return rng.choice(ANSWERS) + rng.choice([b"\r\n", b"\n", b"\r\n\r\n", b""])
        return b"+PONG\r\n" if request[0] == b"PING" else b"+OK\r\n"

    def resynchronisation(self, rng: random.Random, request: list[bytes]) -> bytes:
        """To PSYNC, with all that follows it."""
        life = b"\n" * rng.choice([0, 0, 0, 1, 5])
        how = rng.random()
        if how < 0.1:
            return life + rng.choice([*REFUSALS, *ANSWERS]) + b"\r\n" + self.stream(rng)
        if how < 0.35:
            id_part = (
                b""
                if rng.random() < 0.3
                else b" " + rng.choice([*IDS, request[1]] if rng.random() < 0.3 else [request[1], ONES_OWN])
            )
            return life + b"+CONTINUE" + id_part + b"\r\n" + self.stream(rng)
        named = rng.choice([request[1], *IDS]) if rng.random() < 0.2 else ONES_OWN
        offset = rng.choice(NUMBERS) if rng.random() < 0.2 else b"%d" % rng.randrange(1000)
        head = life + b"+FULLRESYNC " + named + b" " + offset + b"\r\n"
        return head + life + self.transfer(rng, self.snapshot(rng)) + self.stream(rng)

    def transfer(self, rng: random.Random, snapshot: bytes) -> bytes:
        """A snapshot between its marks, or behind its size; sometimes behind another's."""
        how = rng.random()
        if how < 0.45:
            mark = rng.choice(
                [
                    b"m" * 40,
                    b"\xff" * 40,
                    snapshot[-40:].rjust(40, b"z"),
                    rng.randbytes(40).replace(b"\n", b"x"),
                ]
            )
            return b"$EOF:" + mark + b"\r\n" + snapshot + mark
        size = b"%d" % len(snapshot)
        if how > 0.85:
            size = rng.choice(
                [*NUMBERS, b"%d" % (len(snapshot) + rng.randint(-9, 9)), b"EOF:", b"EOF:" + b"m" * 39]
            )
        return b"$" + size + b"\r\n" + snapshot

    # -- the snapshot -------------------------------------------------------------------------------------

    def snapshot(self, rng: random.Random) -> bytes:
        """Of real values, of damaged ones, or of bytes."""
        output = Output(11, None)
        output.raw(rng.choice(MAGICS))
        for _ in range(rng.choice([0, 1, 3])):
            output.byte(AUX)
            output.string(rng.choice(FIELDS))
            output.string(rng.choice([*IDS, *NUMBERS]))
        if rng.random() < 0.1:
            output.byte(FUNCTION)
            output.string(rng.choice([*LIBRARIES, b"#!lua name=c\nnonsense"]))
        for _ in range(rng.choice([0, 1, 1, 2])):
            output.byte(SELECT_DB)
            output.length(rng.choice([0, 0, 1, 3, 15]) if rng.random() < 0.95 else rng.choice([16, 1 << 40]))
            if rng.random() < 0.5:
                output.byte(RESIZE_DB)
                output.length(rng.choice([0, 1, 100, 1 << 20, 1 << 40, (1 << 62)]))
                output.length(rng.choice([0, 1, 1 << 40]))
            for number in range(rng.choice([0, 1, 3, 30])):
                if rng.random() < 0.2:
                    output.byte(EXPIRE_MS)
                    output.raw(
                        rng.choice([b"\xff" * 8, b"\x00" * 8, b"\xff" * 7 + b"\x7f", rng.randbytes(8)])
                    )
                body = rng.choice(self.bodies)
                if rng.random() < 0.01:
                    body = damage(rng, rng.choice([body, rng.choice(self.doubled)]), self.bodies)
                output.raw(body[:1])
                output.string(
                    rng.choice([b"k", b"other", b"key:%d" % number])
                    if rng.random() < 0.01
                    else b"key:%d" % number
                )
                output.raw(body[1:])
        output.raw(bytes([EOF]) + bytes(8))  # a checksum of 0 is none
        data = output.drain()
        while rng.random() < 0.15:
            data = damage(rng, data, self.bodies)
        return data

    # -- the stream ---------------------------------------------------------------------------------------

    def stream(self, rng: random.Random) -> bytes:
        """Commands of every kind, some of them no commands."""
        data = b"".join(encode(self.command(rng)) for _ in range(rng.choice([0, 1, 5, 20])))
        while rng.random() < 0.15:
            data = mutate(rng, data)
        return data

    def command(self, rng: random.Random) -> list[bytes]:
        how = rng.random()
        if how < 0.5:
            return spelled(rng, rng.choice(self.lines))
        if how < 0.7:
            return rng.choice(SPECIAL).encode().split(b" ")
        return [*rng.choice(self.names), *rng.choices(WORDS, k=rng.choice([0, 1, 1, 2, 2, 3, 4, 6]))]

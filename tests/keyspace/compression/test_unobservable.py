"""Compression changes no reply, event, expire time or access time: an engine with it is compared with one without."""

import random
import re
import shlex

import pytest

from interop.writes import CONSTANTS, ON_KEYS, SEEDS, cases
from support.in_process.compressing import Compressing
from support.in_process.engines import EngineClient
from support.samples.records import order, order_fields

pytestmark = pytest.mark.both_modes

READS = (
    "TYPE $", "OBJECT ENCODING $", "OBJECT IDLETIME $", "PTTL $", "DUMP $", "GET $", "MGET $ $", "STRLEN $",
    "GETRANGE $ 1 70", "BITCOUNT $ 1 -2", "BITPOS $ 1", "GETBIT $ 9", "BITFIELD_RO $ GET u8 3", "PFCOUNT $",
    "HGETALL $", "HSTRLEN $ status", "LRANGE $ 0 -1", "LINDEX $ 20", "ZCARD $", "SCARD $", "XLEN $", "JSON.GET $",
)  # fmt: skip


class Twins:
    def __init__(self, by_slot=False, **directives):
        self.ours = Compressing(by_slot, "redis:8.12", notify_keyspace_events="KEA", **directives)
        self.plain = Compressing(by_slot, "redis:8.12", notify_keyspace_events="KEA", value_compression="no")
        self.listeners = [EngineClient(each.engine) for each in (self.ours, self.plain)]
        for listener in self.listeners:
            listener.raw("PSUBSCRIBE", "*")

    def call(self, *words):
        assert self.ours.client.raw(*words) == self.plain.client.raw(*words), words

    def read(self, key):
        for line in READS:
            self.call(*[key if word == "$" else word for word in line.split()])

    def wait_ms(self, ms):
        self.ours.wait_ms(ms)
        self.plain.wait_ms(ms)

    def check(self):
        self.call("DEBUG", "DIGEST")
        assert self.ours.engine.state.dirty == self.plain.engine.state.dirty
        ours, plain = (each.client.reply.out.getvalue() for each in self.listeners)
        assert ours == plain
        self.ours.check_totals()


@pytest.mark.slow
def test_every_write_command_works_on_compressed_values():
    twins = Twins(debug_compress_at_once="yes")
    chosen = [case for case in cases(ON_KEYS) if not re.search(r"\$(target|dump|digest)", case)]
    for number, case in enumerate(chosen):
        names = re.findall(r":(\w+)", case)
        for line in [*(line for name in names for line in SEEDS.get(name, [])), case]:
            words = [
                f"{number}{word}" if word[:1] == ":" else CONSTANTS.get(word, word)
                for word in shlex.split(line)
            ]
            twins.call(*words)
        for name in names:
            for command in ("OBJECT ENCODING", "DUMP", "PTTL"):
                twins.call(*command.split(), f"{number}:{name}")
    twins.check()
    assert twins.ours.db.compressed.count > twins.ours.db.size() * 0.8


def random_write(chance, key, other):
    text = order(chance.randrange(1000))
    size = chance.choice([1, 1, 1, 3, 50, 200])
    fields = [word for pair in order_fields(chance.randrange(1000)).items() for word in pair]
    return chance.choice([
        ("SET", key, text * size), ("SET", key, text[: chance.randrange(120)]), ("SET", key, chance.randbytes(300)),
        ("SET", key, text, "PX", chance.choice([500, 5000, 50_000])), ("APPEND", key, text[: 7 * size]),
        ("SETRANGE", key, 9 * size, "patch"), ("SETBIT", key, 4000 * size, 1), ("PFADD", key, *fields),
        ("HSET", key, *fields), ("HINCRBY", key, "visits", 1), ("HPEXPIRE", key, 900, "FIELDS", 1, "status"),
        ("RPUSH", key, *[text] * min(size, 40)), ("LPUSH", key, text * size), ("LPOP", key, 9), ("LSET", key, 12, text),
        ("LTRIM", key, 9, -9), ("SADD", key, *fields), ("ZADD", key, 1, text[:60], 2, text[60:120]),
        ("XADD", key, "*", *fields), ("JSON.SET", key, "$", text), ("DEL", key), ("DEL", key), ("PERSIST", key),
        ("RENAME", key, other), ("COPY", key, other, "REPLACE"), ("MOVE", key, 1), ("GETDEL", key),
    ])  # fmt: skip


@pytest.mark.sample(2)
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_random_commands_while_values_wait_and_the_settings_change(seed):
    chance = random.Random(seed)
    twins = Twins(by_slot=seed % 2 == 1)
    most_compressed = 0
    for _ in range(1200):
        key, other = (f"{{{chance.randrange(3)}}}{chance.randrange(12)}" for _ in range(2))
        twins.call(*random_write(chance, key, other))
        if chance.random() < 0.2:
            twins.read(other)
        if chance.random() < 0.1:
            twins.wait_ms(chance.choice([100, 1500]))
            twins.check()
            most_compressed = max(most_compressed, twins.ours.db.compressed.count)
        if chance.random() < 0.01:
            setting, depth = chance.choice(["yes", "yes", "no"]), chance.randrange(3)
            twins.ours.do("CONFIG", "SET", "value-compression", setting, "list-compress-depth", depth)
        if chance.random() < 0.005:
            twins.call(*chance.choice([("SWAPDB", 0, 1), ("FLUSHDB",), ("FLUSHALL",)]))
    assert most_compressed > 5


@pytest.mark.parametrize("reads", [1, 3], ids=["read once", "cached"])
@pytest.mark.parametrize(
    "writes",
    [
        [("SET", "key", order(3))],
        [("APPEND", "key", "more")],
        [("DEL", "key"), ("SET", "key", order(3))],
        [("RENAME", "other", "key")],
        [("COPY", "other", "key", "REPLACE")],
        [("FLUSHDB",), ("SET", "key", order(3))],
        [("SWAPDB", 0, 1), ("SET", "key", order(3))],
    ],
    ids=lambda writes: writes[0][0],
)
def test_a_read_right_after_a_write_never_returns_the_copy_of_an_earlier_read(writes, reads):
    twins = Twins(debug_compress_at_once="yes")
    twins.call("MSET", "key", order(1), "other", order(2))
    for words in [("GET", "key")] * reads + writes:
        twins.call(*words)
    assert twins.ours.is_compressed("key")
    twins.read("key")


def test_compressing_and_expanding_a_watched_key_does_not_abort_the_transaction():
    server = Compressing()
    server.do("SET", "key", order(1))
    server.do("WATCH", "key")
    server.wait_ms(1200)
    assert server.is_compressed("key")
    server.do("CONFIG", "SET", "value-compression", "no")
    server.wait_ms(100)
    assert not server.is_compressed("key")
    server.do("MULTI")
    server.do("GET", "key")
    assert server.do("EXEC") == [order(1)]

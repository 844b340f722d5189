"""Every in-memory form of a value survives DUMP and RESTORE, a snapshot and an AOF rewrite, compressed or not."""

import random

import pytest

from gossamer.datatypes.lists import List
from gossamer.datatypes.value import KIND_OBJECT, KIND_STRING_EMBSTR
from gossamer.rdb.compression.codecs import LzfCodec
from sim.tools.kit import KitWorld
from support.samples.records import order

pytestmark = pytest.mark.slow

TEXT = order(1)
SMALL = [order(number) for number in range(12)]  # more than one node
LARGE = (TEXT * 30)[:9000]  # gets a raw node, which holds no listpack
AMBIGUOUS = (TEXT * 30)[:16378]  # releases differ in its listpack entry; see datatypes/back_lengths.py
NOISE = random.Random(1).randbytes(9000)  # its node stays uncompressed
WORDS = [f"member-{number}" for number in range(20)]
MANY = [f"member-{number}" for number in range(600)]
LISTS = {
    "one node": WORDS,
    "listpack nodes": SMALL * 4,
    "raw nodes": [LARGE, LARGE + b"1", LARGE + b"2", AMBIGUOUS, NOISE, LARGE + b"3", LARGE + b"4"],
    "mixed nodes": [*SMALL, LARGE, "x", LARGE, *SMALL[:3], 12, AMBIGUOUS, *SMALL],
    "large nodes": [*SMALL * 3, AMBIGUOUS, *SMALL * 8],  # the ambiguous element is in a listpack
}


def pairs(names, value):
    return [word for name in names for word in (name, value)]


def scored(names):
    return [word for score, name in enumerate(names) for word in (score / 3, name)]


WRITES = [
    ["SET", "string", TEXT], ["SET", "number", 12], ["INCRBYFLOAT", "float", 2], ["SET", "long string", LARGE],
    ["SET", "appended", TEXT], ["APPEND", "appended", "tail"], ["SET", "expiring", TEXT, "EXAT", 4 * 10**9],
    ["SET", "buffer", LARGE], ["SETRANGE", "buffer", 20_000, "patch"],
    ["HSET", "hash", *pairs(WORDS, "value")], ["HSET", "compact hash", "field", TEXT],
    ["HSET", "large hash", *pairs(MANY, "value")],
    ["HSET", "timed hash", *pairs(WORDS, "value")], ["HEXPIREAT", "timed hash", 4 * 10**9, "FIELDS", 1, WORDS[0]],
    ["SADD", "intset", *range(0, 100 << 33, 1 << 33)], ["SADD", "set", *WORDS], ["SADD", "compact set", TEXT],
    ["SADD", "large set", *MANY],
    ["ZADD", "zset", *scored(WORDS)], ["ZADD", "compact zset", 1, TEXT], ["ZADD", "large zset", *scored(MANY)],
    ["XADD", "stream", "1-1", "field", TEXT], ["JSON.SET", "json", "$", TEXT],
    ["ARSET", "array", 0, "a", 1], ["ARSET", "large array", 5, *MANY],
]  # fmt: skip
KEYS = sorted({*LISTS, *(words[1] for words in WRITES)})
KINDS = 16  # the KIND_* of datatypes/value.py


class Server:
    def __init__(self, world):
        self.world = world
        # A depth that no list reaches creates the compressor.
        self.process = world.add("s").configure(list_compress_depth=99, enable_debug_command="yes").start()
        self.do = self.process.value
        # As in a compiled build. Only the frames of LZF are written to a file as they are.
        compressor = self.engine.state.compressor
        compressor.builtin = compressor.codec = LzfCodec()

    @property
    def engine(self):
        return self.process.instance.server.engine

    def content(self):
        lists = [self.do("LRANGE", key, 0, -1) for key in LISTS]
        digests = dict(zip(KEYS, self.do("DEBUG", "DIGEST-VALUE", *KEYS), strict=True))
        return digests, lists, self.do("HEXPIRETIME", "timed hash", "FIELDS", 2, *WORDS[:2])

    def forms(self):
        """Whether each is compressed: the entries by their kind, and the nodes of lists."""
        database, found = self.engine.keyspace.databases[0], set()
        for key in KEYS:
            assert database.find(key.encode())
            found.add((database.found_kind(), database.is_found_compressed()))
            value = database.lookup_read(key.encode())
            if isinstance(value, List) and (quicklist := value.quicklist):
                for node in quicklist.nodes[quicklist.first :]:
                    found.add(("raw node" if node.raw else "listpack node", node.codec is not None))
        return found


def dump_and_restore(server):
    for key in KEYS:
        expires_ms = max(server.do("PEXPIRETIME", key), 0)
        server.do("RESTORE", key, expires_ms, server.do("DUMP", key), "ABSTTL", "REPLACE")


def restart(server):
    server.do("CONFIG", "REWRITE")
    server.process.kill()
    server.process.start()
    assert server.world.until(lambda: server.process.info("persistence").get("loading") == "0")


def save_and_load(server):
    server.do("SAVE")
    restart(server)


def save_in_the_background_and_load(server):
    server.do("BGSAVE")
    assert server.world.until(lambda: server.process.info("persistence")["rdb_bgsave_in_progress"] == "0")
    restart(server)


def rewrite_as_commands_and_load(server):
    server.do("CONFIG", "SET", "aof-use-rdb-preamble", "no", "appendonly", "yes")
    server.world.sleep(1)
    restart(server)


@pytest.mark.parametrize(
    "transfer",
    [dump_and_restore, save_and_load, save_in_the_background_and_load, rewrite_as_commands_and_load],
)
@pytest.mark.parametrize(("compresses_values", "depth"), [("no", 0), ("no", 1), ("yes", 0), ("yes", 2)])
def test_every_form_of_a_value_survives(transfer, compresses_values, depth):
    with KitWorld(compat="redis:8.8") as world:
        server = Server(world)
        for words in WRITES:
            server.do(*words)
        for key, elements in LISTS.items():
            server.do("CONFIG", "SET", "list-max-listpack-size", -4 if key == "large nodes" else -2)
            server.process.call_each([["RPUSH", key, element] for element in elements])
        wanted = server.content()
        server.do("CONFIG", "SET", "value-compression", compresses_values, "list-compress-depth", depth)
        world.sleep(3)
        forms = server.forms()
        assert {kind for kind, _ in forms} == {*range(KINDS), "raw node", "listpack node"}
        if depth or compresses_values == "yes":
            assert {("raw node", True), ("raw node", False), ("listpack node", True)} <= forms
        if compresses_values == "yes":
            assert {
                (kind, True) for kind in range(KINDS) if kind not in (KIND_STRING_EMBSTR, KIND_OBJECT)
            } <= forms
        transfer(server)
        assert server.content() == wanted

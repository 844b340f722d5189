"""Small module values are stored as bytes once they are many; commands must not notice."""

import random

import pytest

from gossamer.base.clock import ManualClock
from gossamer.base.compat import REDIS_88
from gossamer.config.config import Config
from gossamer.keyspace.database import FEW_MODULE_VALUES
from gossamer.modules.probabilistic.top_k import SMALL_K
from gossamer.server.assembly import assemble_engine
from support.servers import start_gossamer
from support.wire import parse_one

# K is a key, # a digit, T a time that mostly rises, P the payload of the last DUMP.
SERIES = """TS.ADD K T ##.#; TS.ADD K T -# CHUNK_SIZE 48 LABELS a # b x a 1; TS.ADD K T nan
    ; TS.ADD K ## # ON_DUPLICATE SUM; TS.MADD K T # K T # K T #; TS.INCRBY K # TIMESTAMP T; TS.DEL K ## ###
    ; TS.CREATERULE K K AGGREGATION A #; TS.CREATERULE K K AGGREGATION A 1# #; TS.DELETERULE K K; RENAME K K
    ; COPY K K REPLACE; TS.CREATERULE K K AGGREGATION A 2#; TS.ADD K T 1e308 UNCOMPRESSED
    ; TS.ALTER K LABELS a #; TS.ALTER K RETENTION ## CHUNK_SIZE 64; TS.ALTER K DUPLICATE_POLICY LAST IGNORE # #"""
SERIES_READS = "TS.MRANGE - + LATEST WITHLABELS FILTER a=(1,2); TS.MGET FILTER a=1 b=x; TS.INFO K DEBUG"
BLOOM = """BF.ADD K ####; BF.MADD K #### #### ####; BF.RESERVE K 0.1 #; BF.RESERVE K 0.01 # NONSCALING
    ; BF.INSERT K CAPACITY 1 EXPANSION 99 ITEMS ## ### ####; BF.LOADCHUNK K 3 ab"""
CUCKOO = """CF.ADD K ###; CF.INSERTNX K CAPACITY 4 ITEMS ### ###; CF.RESERVE K 8 EXPANSION #; CF.DEL K ###
    ; CF.RESERVE K 4 EXPANSION 0; CF.COMPACT K; CF.LOADCHUNK K 3 ab"""
COUNT_MIN = "CMS.INITBYDIM K 7 3; CMS.INCRBY K ## # ## ##; CMS.MERGE K 2 K K WEIGHTS 1 #"
TOP_K = "TOPK.RESERVE K # 4 2 0.9; TOPK.RESERVE K 1#; TOPK.ADD K ## ## E; TOPK.INCRBY K ### ##"
T_DIGEST = """TDIGEST.CREATE K COMPRESSION #; TDIGEST.CREATE K COMPRESSION 1#; TDIGEST.ADD K ###.# -0 0 # ##
    ; TDIGEST.ADD K ## #; TDIGEST.ADD K ###; TDIGEST.MERGE K 2 K K"""
KEYS = """DEL K; DEL K; RENAME K K; COPY K K REPLACE; MOVE K 1; COPY K K DB 1; SWAPDB 0 1; PEXPIRE K ##; PERSIST K
    ; RESTORE K 0 P REPLACE; RESTORE K ## P REPLACE; JSON.SET K $ #"""
CHOICES = {"K": "abcd", "A": ["avg", "twa", "first", "range", "std.p", "count"], "E": [""]}


class Server:
    def __init__(self, others: int, by_slot: bool = False) -> None:
        """Two databases get so many other module values, which are held."""
        self.clock = ManualClock()
        self.engine = assemble_engine(self.clock, Config(REDIS_88))
        if by_slot:
            self.engine.keyspace.keep_by_slot()
        self.client = self.engine.new_client()
        for index in (1, 0):
            self("SELECT", index)
            for number in range(others):
                self("CMS.INITBYDIM", f"other:{number}", 1, 1)

    def __call__(self, *words):
        self.client.reply.out.truncate(0)
        self.engine.begin_iteration()
        self.engine.execute(self.client, [w if isinstance(w, bytes) else str(w).encode() for w in words])
        self.engine.end_iteration()
        return parse_one(self.client.reply.out.getvalue())

    def is_packed(self, key: bytes) -> bool:
        return getattr(self.client.db.peek(key), "ref", 0) < 0


def comparable(words, reply):
    if words[0] == "TS.INFO" and not reply.is_error:
        fields = reply.plain()
        return fields[:2] + fields[4:]  # without the memory
    return reply.raw


@pytest.mark.slow
@pytest.mark.parametrize(
    ("writes", "reads"),
    [
        (SERIES, SERIES_READS),
        (BLOOM, "BF.INFO K; BF.MEXISTS K #### ####"),
        (CUCKOO, "CF.INFO K; CF.COUNT K ###"),
        (COUNT_MIN, "CMS.INFO K; CMS.QUERY K ##"),
        (TOP_K, "TOPK.LIST K WITHCOUNT; TOPK.QUERY K ## E"),
        (T_DIGEST, "TDIGEST.INFO K; TDIGEST.QUANTILE K 0.# 0.9#"),
    ],
    ids=["series", "Bloom", "Cuckoo", "count-min", "top-k", "t-digest"],
)
def test_replies_match_those_of_unpacked_values(writes, reads, seed=1):
    rng = random.Random(seed)
    held, packed = Server(0), Server(FEW_MODULE_VALUES)
    payload, steps_with_packed = b"", 0

    def word_for(word: str, step: int):
        word = "".join(rng.choice("123") if letter == "#" else letter for letter in word)
        return {"T": step + rng.randrange(4), "P": payload}.get(word, rng.choice(CHOICES.get(word, [word])))

    for step in range(600):
        line = rng.choice((KEYS if rng.random() < 0.1 else writes).split(";"))
        for each in [line, *reads.split(";"), "TYPE K", "PTTL K", "DEBUG DIGEST-VALUE K", "DUMP K"]:
            words = [word_for(word, step) for word in each.split()]
            expected = held(*words)
            assert comparable(words, packed(*words)) == comparable(words, expected), (step, line, words)
        payload = expected.value or payload
        steps_with_packed += any(packed.is_packed(key) for key in (b"a", b"b", b"c", b"d"))
        held.clock.advance_ms(1)
        packed.clock.advance_ms(1)
    assert steps_with_packed > 400
    for database in packed.engine.keyspace.databases[:2]:
        values = [database.found_value(key) for key in database.keys() if database.locate(key)]
        assert database.held_module_values == sum(value.ref >= 0 for value in values)


@pytest.mark.parametrize("by_slot", [False, True])
def test_values_are_packed_while_they_are_small_and_many(by_slot):
    server = Server(FEW_MODULE_VALUES - 1, by_slot)
    for key in ("first", "second", "third"):
        server("TS.ADD", key, 1, 1, "UNCOMPRESSED", "CHUNK_SIZE", 1 << 20, "LABELS", "a", "b")
    assert [server.is_packed(key) for key in (b"first", b"second", b"third")] == [False, True, True]
    server("TS.MADD", *[word for time in range(2, 2001) for word in ("second", time, time)])
    assert not server.is_packed(b"second") and server("TS.INFO", "second").plain()[1] == 2000
    assert server("TS.INFO", "third").plain()[12:14] == [b"chunkSize", 1 << 20]
    server("DEL", "first", "second")
    server("TS.ADD", "third", 2, 2)
    assert not server.is_packed(b"third") and server("TS.QUERYINDEX", "a=b").plain() == [b"third"]
    server("FLUSHDB")
    assert server.client.db.held_module_values == 0


def test_a_rename_reaches_a_packed_partner_without_touching_it():
    server = Server(FEW_MODULE_VALUES)
    server("TS.CREATE", "source")
    server("TS.CREATE", "sums")
    server("TS.CREATERULE", "source", "sums", "AGGREGATION", "sum", 10)
    server("PEXPIRE", "sums", 9000)
    server.clock.advance_ms(5000)
    server("RENAME", "source", "new")
    assert server.is_packed(b"sums")
    assert (server("OBJECT", "IDLETIME", "sums").plain(), server("PTTL", "sums").plain()) == (5, 4000)
    server("TS.MADD", "new", 1, 3, "new", 2, 4, "new", 10, 0)
    assert server("TS.GET", "sums").plain() == [0, b"7"]


@pytest.mark.processes
def test_packed_values_survive_a_snapshot():
    writes = """TS.ADD s# # # CHUNK_SIZE 48 LABELS a b n #; TS.CREATE d# CHUNK_SIZE 48
        ; TS.CREATERULE s# d# AGGREGATION max 10; TS.ADD s# 500 1; BF.INSERT b# CAPACITY 2 ITEMS x y #
        ; CF.INSERT c# CAPACITY 8 ITEMS #; CMS.INITBYDIM m# 5 2; CMS.INCRBY m# x #; TOPK.RESERVE k# 2
        ; TOPK.ADD k# x #; TDIGEST.CREATE t#; TDIGEST.ADD t# # 7"""
    keys = [f"{letter}{number}" for letter in "sdbcmkt" for number in range(300)]
    reads = [("DEBUG", "DIGEST"), ("TS.MRANGE", "-", "+", "WITHLABELS", "FILTER", "a=b")]
    reads += [("DUMP", key) for key in keys]
    with start_gossamer("redis:7.2") as server, server.client() as client:
        replies = client.pipeline(
            line.replace("#", str(number)).split() for number in range(300) for line in writes.split(";")
        )
        assert not any(reply.is_error for reply in replies)
        before = client.pipeline(reads)
        assert client.call("DEBUG", "RELOAD").plain() == b"OK"
        assert client.pipeline(reads) == before and len(before[1].items()) == 300


@pytest.mark.parametrize("count", [1, 20, 500, 700])
def test_a_digest_answers_the_same_while_a_child_runs(count):
    server = Server(0)
    server("TDIGEST.CREATE", "d")
    for number in range(count):
        server("TDIGEST.ADD", "d", number * 37 % 101)
    reads = ["TDIGEST.QUANTILE d 0 0.3 0.99 1", "TDIGEST.INFO d", "TDIGEST.CDF d 50", "TDIGEST.MAX d"]
    answers = []
    for has_child in (True, False, True):
        server.engine.state.has_child = has_child
        answers.append([server(*line.split()).plain() for line in reads])
    assert answers[0] == answers[1] == answers[2]


@pytest.mark.parametrize("k", [SMALL_K, SMALL_K + 1])
def test_top_k_finds_its_items_with_and_without_a_dictionary(k):
    server = Server(0)
    server("TOPK.RESERVE", "t", k, 2000, 4, 0.9)
    for _ in range(2):
        server("TOPK.INCRBY", "t", *[word for item in range(1, 41) for word in (item, item)])
        server("RESTORE", "t", 0, server("DUMP", "t").value, "REPLACE")
    assert server("TOPK.LIST", "t").plain() == [b"%d" % item for item in range(40, 40 - k, -1)]
    assert server("TOPK.QUERY", "t", *range(1, 41)).plain() == [0] * (40 - k) + [1] * k


def test_the_label_index_finds_what_is_left_after_most_series_are_deleted():
    server = Server(0)
    for number in range(200):
        server("TS.CREATE", number, "LABELS", "odd", number % 2, "own", number)
    for number in range(195):
        server("DEL", number)
    server("TS.CREATE", 1, "LABELS", "odd", 1)
    assert server("TS.QUERYINDEX", "odd=1").plain() == [b"1", b"195", b"197", b"199"]
    assert server("TS.QUERYINDEX", "own=(3,196)").plain() == [b"196"]

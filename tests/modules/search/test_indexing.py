"""An index equals a scan of the keys, whatever happens to them."""

import gc
import json
import random
import shutil
import tracemalloc
from pathlib import Path

import pytest

from gossamer.base.clock import ManualClock
from support.in_process.engines import EngineClient, new_client, new_engine
from support.samples import search_corpus as corpus
from support.servers import ServerProcess, start_gossamer, wait_until
from support.systems.replicas import attach, catch_up
from support.wire import parse_one


def ask(client, line):
    return client.call(*line.split()).plain()


def pairs(flat):
    return dict(zip(flat[::2], flat[1::2], strict=True))


def info(client):
    return pairs(ask(client, "FT.INFO i"))


def write_randomly(client, rng, count):
    for _ in range(count):
        key, other = (f"{rng.choice(['doc', 'doc', 'doc', 'other'])}:{rng.randrange(80)}" for _ in range(2))
        if rng.random() < 0.6:
            client.call(*corpus.write_command(key, corpus.document(rng), rng.random() < 0.5))
            continue
        changes = (
            "DEL {0},UNLINK {0},SET {0} text,RENAME {0} {1},COPY {0} {1} REPLACE,MOVE {0} 1,HDEL {0} u g,"
            "HINCRBY {0} n 3,JSON.DEL {0} $.g,JSON.NUMINCRBY {0} $.n 3,EXPIRE {0} 9000,EXPIRE {0} 0"
        )
        ask(client, rng.choice(changes.split(",")).format(key, other))


def assert_equals_scan(client, rng, queries=30):
    documents = {"hashes": {}, "json": {}}
    for key in ask(client, "KEYS doc:*"):
        kind = client.call("TYPE", key).value
        if kind == b"ReJSON-RL":
            documents["json"][key] = json.loads(client.call("JSON.GET", key).value)
        elif kind == b"hash":
            fields = pairs([each.decode() for each in client.call("HGETALL", key).plain()])
            readers = {"n": int, "g": lambda text: text.split(",")}
            documents["hashes"][key] = {name: readers.get(name, str)(text) for name, text in fields.items()}
    for name, stored in documents.items():
        assert stored
        for query, matches in [("*", bool), *(corpus.query(rng) for _ in range(queries))]:
            count, *found = client.call(
                "FT.SEARCH", name, query, "NOCONTENT", "LIMIT", 0, 9999, "DIALECT", 2
            ).plain()
            expected = sorted(key for key, fields in stored.items() if matches(fields))
            assert (count, sorted(found)) == (len(expected), expected), query


def create_both(client):
    assert client.call(*corpus.create_command("hashes", False)).value == b"OK"
    assert client.call(*corpus.create_command("json", True)).value == b"OK"


def test_random_writes_expiry_and_swapped_databases():
    rng, clock = random.Random(1), ManualClock()
    client = EngineClient(new_engine(clock))
    create_both(client)
    for round_number in range(12):
        write_randomly(client, rng, 300)
        client.engine.end_iteration()
        clock.advance_ms(5_000_000)
        if round_number % 5 == 4:
            ask(client, "SWAPDB 0 1")
        assert_equals_scan(client, rng)


@pytest.mark.processes
def test_restarts_full_sync_and_failover():
    rng = random.Random(2)
    with (
        start_gossamer(
            "redis:7.4", "--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", "0"
        ) as primary,
        start_gossamer("redis:7.4") as replica,
    ):
        with primary.client() as client:
            write_randomly(client, rng, 200)
            create_both(client)
            write_randomly(client, rng, 200)
        primary.crash()
        primary.start()
        with primary.client() as client, replica.client() as second:
            assert_equals_scan(client, rng)
            ask(second, "FT.CREATE stale SCHEMA t TEXT")
            attach(replica, primary)
            write_randomly(client, rng, 200)
            ask(client, "HSET gone:1 t x")
            ask(client, "FT.CREATE brief PREFIX 1 gone: TEMPORARY 1 SCHEMA t TEXT")
            ask(client, "HSET doc:field t fleeting u red")
            ask(client, "HPEXPIRE doc:field 1 FIELDS 1 t")
            wait_until(
                lambda: ask(client, "EXISTS gone:1") == 0 and ask(client, "FT.SEARCH hashes fleeting") == [0],
                60,
            )
            catch_up(client)
            assert (sorted(ask(second, "FT._LIST")), ask(second, "EXISTS gone:1")) == (
                [b"hashes", b"json"],
                0,
            )
            assert_equals_scan(second, rng)
            primary.crash()
            ask(second, "REPLICAOF NO ONE")
            write_randomly(second, rng, 200)
            assert_equals_scan(second, rng)
            ask(second, "SAVE")
        replica.crash()
        replica.start()
        with replica.client() as client:
            assert_equals_scan(client, rng)


def test_an_expired_key_is_not_counted_before_its_removal():
    clock = ManualClock()
    client = EngineClient(new_engine(clock))
    for line in (
        "FT.CREATE i SCHEMA t TEXT",
        "HSET a t x",
        "HSET b t x",
        "EXPIRE a 1",
        "EXPIRE b 1",
        "FT.INFO i",
        "PERSIST b",
    ):
        ask(client, line)
    clock.advance_ms(1001)
    assert ask(client, "FT.SEARCH i x NOCONTENT") == [1, b"b"]


def test_a_query_waits_for_a_build_and_others_do_not():
    client = new_client()
    engine = client.engine
    for number in range(4500):
        client.call("HSET", number, "t", "word", "n", number)
    ask(client, "FT.CREATE i SCHEMA t TEXT n NUMERIC")
    assert info(client)[b"indexing"] == 1
    waiter = engine.new_client()
    engine.execute(waiter, [b"FT.SEARCH", b"i", b"word", b"LIMIT", b"0", b"0"])
    assert b"TRYAGAIN" in client.answer("EVAL", "return redis.call('FT.SEARCH', 'i', 'word')", 0)
    deleted = 0
    while len(waiter.reply.out) == 0:
        assert ask(client, f"DEL {deleted}") == 1
        deleted += 1
        engine.end_iteration()
    assert deleted > 3
    assert parse_one(waiter.reply.out.getvalue()).plain() == [4500 - deleted]

    client.call("DEL", *(number for number in range(4500) if number % 3))
    engine.end_iteration()
    assert float(info(client)[b"gc_stats"][1]) > 2500 * 16
    assert len(info(client)[b"gc_stats"]) == 14 and float(info(client)[b"gc_stats"][5]) >= 1
    assert ask(client, "FT.SEARCH i word FILTER n 1500 (3000 SORTBY n DESC NOCONTENT LIMIT 0 1") == [
        500,
        b"2997",
    ]


def test_reported_memory_is_near_the_allocated_and_is_freed_without_the_collector():
    client, rng = new_client(), random.Random(3)
    client.call(*corpus.create_command("warm", False))
    ask(client, "FT.DROPINDEX warm")
    for number in range(500):
        fields = corpus.document(rng) | {"u": " ".join(f"w{rng.randrange(2000)}" for _ in range(20))}
        client.call(*corpus.write_command(f"doc:{number}", fields, False))
    ask(client, "FT._LIST")
    gc.disable()
    tracemalloc.start()
    try:
        client.call(*corpus.create_command("i", False))
        allocated = tracemalloc.get_traced_memory()[0]
        assert 0.7 < client.engine.keyspace.modules.used_bytes() / allocated < 1.4
        ask(client, "FT.DROPINDEX i")
        assert tracemalloc.get_traced_memory()[0] < allocated / 10
    finally:
        tracemalloc.stop()
        gc.enable()


def test_a_bad_value_removes_its_document_from_the_index():
    client = new_client()
    for line in ("FT.CREATE i SCHEMA t TEXT n NUMERIC", "HSET a t x n 1", "FT.INFO i", "HSET a n one"):
        ask(client, line)
    assert ask(client, "FT.SEARCH i x") == [0]
    assert info(client)[b"Index Errors"][1::2] == [1, b"Invalid numeric value: 'one'", b"a"]
    assert (info(client)[b"num_terms"], info(client)[b"num_records"]) == (0, 0)


def test_filter_alter_aliases_and_drop():
    client = new_client()
    for line, expected in [
        ("FT.CREATE i FILTER @n>1 SCHEMA n NUMERIC", b"OK"),
        ("FT.CREATE i SCHEMA n NUMERIC", b"Index already exists"),
        ("FT._CREATEIFNX i SCHEMA n NUMERIC", b"OK"),
        ("HSET a n 1 g x", 2),
        ("HSET b n 2 g Y,z", 2),
        ("FT.ALIASADD other i", b"OK"),
        ("FT.ALIASADD other i", b"Alias already exists"),
        ("FT.ALTER other SCHEMA ADD g TAG", b"OK"),
        ("HSET c n 3 g w", 2),
        ("FT.DEL i c", 1),
        ("FT.TAGVALS other g", [b"y", b"z"]),
        ("FT.DROPINDEX other DD", b"OK"),
        ("KEYS *", [b"a"]),
        ("FT.SEARCH other *", b"other: no such index"),
        ("FT.ALIASDEL other", b"Alias does not exist"),
        ("FT.INFO i", b"Unknown index name"),
    ]:
        assert ask(client, line) == expected, line


@pytest.mark.parametrize(
    "line",
    [
        "FT.SEARCH secret *",
        "FT.TAGVALS secret g",
        "FT.CREATE j SCHEMA g TAG",
        "FT.DROPINDEX open DD",
        "FT.CREATE j PREFIX 1 open: TEMPORARY 1 SCHEMA g TAG",
    ],
)
def test_an_index_gives_no_access_beyond_the_key_patterns(line):
    client = new_client()
    for name in ("open", "secret"):
        ask(client, f"FT.CREATE {name} PREFIX 1 {name}: SCHEMA g TAG")
    ask(client, "ACL SETUSER reader on nopass +@all %R~open:*")
    ask(client, "AUTH reader any")
    assert ask(client, "FT.SEARCH open *") == [0]
    assert ask(client, line).startswith(b"NOPERM")


@pytest.mark.processes
def test_a_dump_of_redis_stack_loads_and_eviction_is_followed(tmp_path):
    shutil.copy(Path(__file__).parents[2] / "data/modules/stack74-hash-index.rdb", tmp_path / "dump.rdb")
    with ServerProcess("gossamer", directory=tmp_path) as server, server.client() as client:
        name = ask(client, "FT._LIST")[0].decode()
        assert ask(client, f"FT.SEARCH {name} *")[0] > 0
        ask(client, "CONFIG SET maxmemory-policy allkeys-random maxmemory 1")
        wait_until(lambda: ask(client, "DBSIZE") == 0, 60)
        assert ask(client, f"FT.SEARCH {name} *") == [0]


def test_queries_are_answered_in_full_while_an_index_is_changed():
    client = new_client()
    engine = client.engine
    ask(client, "FT.CREATE i SCHEMA t TEXT")
    for number in range(4500):
        client.call("HSET", number, "t", "boy" if number % 3 else "child", "u", "new", "n", number)

    def count(query, *options):
        script = "return redis.call('FT.SEARCH', 'i', unpack(ARGV))"  # a script cannot wait
        return client.call("EVAL", script, 0, query, "LIMIT", 0, 0, *options).plain()

    ask(client, "FT.SYNUPDATE i group boy child")
    assert (count("child"), count("child", "VERBATIM"), info(client)[b"indexing"]) == ([4500], [1500], 1)
    ask(client, "FT.ALTER i SCHEMA ADD u TEXT n NUMERIC")
    waiters = []
    for request in ("FT.SEARCH i @t|u:new LIMIT 0 0", "FT.SEARCH i * FILTER n 0 inf LIMIT 0 0"):
        waiters.append(engine.new_client())
        engine.execute(waiters[-1], request.encode().split())
    rounds = 0
    while info(client)[b"indexing"]:
        assert count("boy") == count("@t:child") == count("*") == [4500]
        rounds += 1
        engine.end_iteration()
    assert rounds > 3
    assert [parse_one(waiter.reply.out.getvalue()).plain() for waiter in waiters] == [[4500], [4500]]
    assert count("child") == count("new") == [4500]

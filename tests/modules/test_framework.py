"""What all built-in modules share: imports, extras, hooks, accounting, ACL, introspection and the test kit."""

import gc
import random
import subprocess
import sys
import textwrap
from functools import partial
from pathlib import Path

import pytest
import redis

import gossamer
from gossamer import fakeredis
from gossamer.base.compat import REDIS_70
from gossamer.engine.debug.digest import value_digest
from gossamer.keyspace.events import parse_event_classes
from gossamer.modules import catalog
from gossamer.modules.api import ModuleState, stored
from gossamer.ops.shell.command_help import syntax
from gossamer.rdb.crc64 import with_footer
from gossamer.rdb.payload import dump
from gossamer.rdb.types.modules import module_type_id
from rdb.old_files import file, key
from support.in_process.engines import EngineClient, new_client
from support.samples.module_data import INDEXES, KEYS, VECTOR_SET
from support.servers import ServerProcess
from support.tools.data_path import do, succeeds

DATA = Path(__file__).parents[1] / "data" / "modules"
LIBRARIES = ("msgspec", "numpy", "shapely", "Stemmer", "faiss", "re2")


def run_python(code):
    done = subprocess.run(
        [sys.executable, "-c", textwrap.dedent(code)], capture_output=True, text=True, timeout=120
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def filled():
    client = new_client()
    for each in INDEXES + KEYS + VECTOR_SET:
        assert not client.call(*(each.split() if isinstance(each, str) else each)).is_error
    return client


@pytest.mark.processes
def test_a_server_that_uses_no_module_imports_only_declarations():
    imported = run_python(f"""
        import sys, gossamer
        with gossamer.Server(data={str(DATA / "stack74-plain.rdb")!r}, enable_debug_command="yes") as server:
            for line in "HSET h a 1,RENAME h g,INFO everything,COMMAND,ACL CAT,DEBUG RELOAD,FLUSHALL".split(","):
                server.execute(*line.split())
        print(*sys.modules)
    """).split()
    assert not set(LIBRARIES) & set(imported)
    assert {
        name.split(".", 3)[3]
        for name in imported
        if name.startswith("gossamer.modules.") and name.count(".") > 2
    } == {"declarations"}


@pytest.mark.processes
def test_without_extras_the_error_names_them_and_nothing_is_lost(tmp_path):
    run_python(f"""
        import sys
        sys.modules.update(dict.fromkeys({LIBRARIES}))
        import gossamer
        from gossamer.cli.main import main
        with gossamer.Server(data="{DATA}/stack74-hash-index.rdb", dir="{tmp_path}") as server:
            for line in "JSON.SET j $ 1", "FT.SEARCH hidx *":
                reply = server.client().pipeline().execute_command(*line.split()).execute(raise_on_error=False)
                assert "pip install" in str(reply[0]) and "msgspec>=" in str(reply[0]), reply
            assert server.execute("BF.ADD", "b", "a") == server.execute("TS.ADD", "t", 1, 1) == 1
            server.execute("SAVE")
        assert main(["rdb", "merge", "{DATA}/stack74-all-types.rdb", "{tmp_path}/copy.rdb"]) == 0
        assert main(["compare", "{DATA}/stack74-all-types.rdb", "{tmp_path}/copy.rdb"]) == 0
        assert main(["rdb", "-c", "json", "{tmp_path}/copy.rdb"]) == 0
    """)
    for name in ("dump.rdb", "copy.rdb"):
        with gossamer.Server(data=tmp_path / name) as server:
            assert server.execute("FT.SEARCH", "al", "run", "NOCONTENT") == [1, b"doc:1"]


@pytest.mark.processes
def test_an_index_that_needs_a_further_library_stops_the_load(tmp_path):
    with gossamer.Server(dir=tmp_path) as server:
        server.execute(*"FT.CREATE i SCHEMA t TEXT PHONETIC dm:en".split())
        server.execute("SAVE")
    output = run_python(f"""
        import sys, gossamer
        sys.modules["doublemetaphone"] = None
        try:
            gossamer.Server(data="{tmp_path}/dump.rdb").start()
        except Exception as error:
            print(error)
    """)
    assert "A search index cannot be loaded" in output and "pip install 'DoubleMetaphone>=" in output


def test_an_unknown_encoding_version_is_refused_by_the_server_and_copied_by_the_tools(tmp_path):
    value = b"\x81" + module_type_id(b"ReJSON-RL", 99).to_bytes(8) + b"\x05\x02{}\x00"
    assert b"encoding version 99" in new_client().answer("RESTORE", "k", 0, with_footer(b"\x07" + value, 9))
    (tmp_path / "a.rdb").write_bytes(file(11, key(7, b"k", value)))
    succeeds("rdb", "merge", tmp_path / "a.rdb", tmp_path / "b.rdb")
    assert value in (tmp_path / "b.rdb").read_bytes()
    assert '{"module":"ReJSON-RL"}' in succeeds("rdb", "-c", "json", tmp_path / "b.rdb")
    assert "encoding version 99" in succeeds("check-rdb", tmp_path / "b.rdb")


def test_every_declaration_leads_to_its_handler():
    assert all(callable(each.handler.get()) for module in catalog.MODULES for each in module.commands)
    client = new_client()
    client.call("BF.ADD", "k", "a")
    assert "first_call" not in repr(client.engine.commands.by_name[b"bf.add"].function)


def test_introspection():
    client = new_client()
    listed = client.answer("MODULE", "LIST")
    assert {each[1] for each in listed} == {b"ReJSON", b"search", b"bf", b"timeseries", b"vectorset"}
    assert client.answer("HELLO")[-1] == listed and b"module:name=search," in client.answer("INFO", "modules")
    assert b"json.set" in client.answer("COMMAND", "LIST", "FILTERBY", "MODULE", "ReJSON")
    assert {each.name for each in catalog.COMMANDS} < set(client.answer("COMMAND", "DOCS")[::2])
    assert syntax("json.mget") == "key [key ...] path" and syntax("json.set").startswith(
        "key path value [NX|XX]"
    )


def test_the_directive_turns_them_off():
    with gossamer.Server(builtin_modules=False) as server:
        assert server.execute("MODULE", "LIST") == [] and b"json" not in server.execute("ACL", "CAT")
        with pytest.raises(redis.ResponseError, match="unknown command"):
            server.client().bf().add("k", "a")
        with pytest.raises(redis.ResponseError, match="Bad data format"):
            server.client().restore("k", 0, filled().answer("DUMP", "{b}bf"))


@pytest.mark.processes
def test_loadmodule_lines_of_redis_stack_are_accepted():
    lines = "--loadmodule /opt/lib/redisbloom.so --loadmodule ./redisearch.so MAXSEARCHRESULTS 5"
    with ServerProcess("gossamer", lines.split()) as server:
        assert do(server, "BF.ADD k a") == 1 and "ignoring its arguments: MAXSEARCH" in server.log_tail()


def test_acl_categories_and_key_patterns():
    client = filled()
    assert (
        client.answer("ACL", "SETUSER", *"u on nopass ~{b}j:* +@json +@search +@timeseries -@write".split())
        == b"OK"
    )
    client.call("AUTH", "u", "x")
    assert (
        client.answer("JSON.GET", "{b}j:1", "n") == b"1" and client.answer("FT.SEARCH", "docs", "*")[0] == 2
    )
    for line in (
        "JSON.DEL {b}j:1",
        "BF.CARD {b}j:1",
        "JSON.MGET {b}j:1 x $",
        "FT.SEARCH alias *",
        "FT.AGGREGATE hashes *",
        "FT.TAGVALS hashes g",
        "FT.DROPINDEX docs",
        "FT.DICTADD a b",
    ):
        assert client.answer(*line.split()).startswith(b"-NOPERM"), line
    assert b"{b}ts" not in client.call("TS.MGET", "FILTER", "room=one").raw


def test_rules_without_modules_are_saved_without_them():
    client = new_client(REDIS_70)
    client.call("ACL", "SETUSER", "u", "+@read", "+@write", "-@dangerous")
    with gossamer.Server(builtin_modules=False) as bare:
        assert bare.execute("ACL", "SETUSER", *client.answer("ACL", "LIST")[1].split()[1:]) == b"OK"


class Mirror(ModuleState):
    """Knows the keys only from the hooks."""

    def __init__(self, keyspace):
        super().__init__(keyspace)
        self.watching = True
        self.seen = [{} for _ in keyspace.databases]

    def key_changed(self, db, key, value):
        self.seen[db.index].pop(key, None)
        if value is not None:
            self.seen[db.index][key] = dump(value, 12)

    def flushed(self, db_index):
        self.seen[db_index] = {}

    def reloaded(self, db_index):
        self.seen[db_index] = content(self.keyspace.databases[db_index])


def content(db):
    return {key: dump(stored(db, key), 12) for key in db.keys()}


WRITES = """HSET K f N,HSET K g N,HDEL K f,HINCRBY K f 1,JSON.SET K $ [N],JSON.ARRAPPEND K $ N,BF.ADD K N,SET K N,DEL K,
RENAME K K,MOVE K D,COPY K K DB D REPLACE,SELECT D,SWAPDB 0 1,FLUSHDB,PEXPIRE K N,HPEXPIRE K N FIELDS 1 f,HGETALL K,
SUNIONSTORE K K,SADD K N,SORT K STORE K,BITOP OR K K,HGETDEL K FIELDS 1 g,PERSIST K,RANDOMKEY,MSET K N K N"""


def test_the_hooks_miss_no_change():
    client, rng = new_client(), random.Random(1)
    keyspace = client.engine.keyspace
    choices = {"K": "abc", "N": "0123456789", "D": "01"}
    for _ in range(1500):
        assert keyspace.modules.get(Mirror).seen == [content(db) for db in keyspace.databases]
        for line in rng.choices(WRITES.split(","), k=3):
            client.call(
                *[rng.choice(choices.get(word, [word.replace("[N]", "[1]")])) for word in line.split()]
            )
        client.engine.clock.advance_ms(1)


def test_every_type_can_be_copied_and_its_memory_is_returned():
    client = filled()
    for name in client.answer("KEYS", "*"):
        assert client.answer("COPY", name, name, "DB", 1) == 1 and client.answer("MEMORY", "USAGE", name) > 0
        assert name in client.answer("SCAN", 0, "COUNT", 1000, "TYPE", client.answer("TYPE", name))[1]
    original, copy = client.engine.keyspace.databases[:2]
    assert all(
        value_digest(copy.peek(key), 0) == value_digest(original.peek(key), 0) for key in original.keys()
    )
    assert original.used_bytes() > 40_000
    client.call("DEL", *original.keys())
    assert original.values_bytes == 0


def test_damaged_payloads_are_refused_or_usable():
    client, rng = filled(), random.Random(1)
    for name in client.answer("KEYS", "{b}[^h]*"):
        payload = dump(client.client.db.peek(name), 11, False)[:-10]
        for _ in range(60):
            damaged = bytearray(payload)
            damaged[rng.randrange(10, min(len(damaged), 150))] = rng.choice([0, 1, 2, 5, 0x3F, 0x80, 0xFF])
            if not client.call("RESTORE", "k", 0, with_footer(bytes(damaged), 11), "REPLACE").is_error:
                value_digest(client.client.db.peek(b"k"), 0)
                assert client.answer("RESTORE", "k", 0, client.answer("DUMP", "k"), "REPLACE") == b"OK", name


def test_writes_break_watches_invalidate_caches_and_publish_events():
    writer = filled()
    writer.engine.state.notify_mask = parse_event_classes(b"Kd")
    for line in ("JSON.SET {b}j:1 $.n 2", "BF.ADD {b}bf z", "TS.ADD {b}ts 9000 1", "VREM {b}vs a"):
        name = line.split()[1]
        other = EngineClient(writer.engine)
        for each in (
            "HELLO 3",
            "CLIENT TRACKING ON",
            f"SUBSCRIBE __keyspace@0__:{name}",
            f"TYPE {name}",
            f"WATCH {name}",
            "MULTI",
        ):
            other.call(*each.split())
        writer.call(*line.split())
        heard = other.client.reply.out.getvalue()
        assert b"invalidate" in heard and other.answer("EXEC") is None
        assert line.split()[0].lower().encode() in heard or not line.startswith(("JSON", "TS"))


def test_an_index_counts_against_maxmemory_and_follows_eviction():
    with gossamer.Server(maxmemory="600kb", maxmemory_policy="allkeys-lru") as server:
        server.execute(*"FT.CREATE i SCHEMA t TEXT".split())
        for n in range(1500):
            server.execute("HSET", f"k{n}", "t", " ".join(f"w{n}x{i}" for i in range(5)))
        client = server.client()
        assert client.info()["used_memory"] < 700_000
        client.config_set("maxmemory", 0)
        assert 50 < client.dbsize() == server.execute("FT.SEARCH", "i", "*", "LIMIT", 0, 0)[0] < 1500


def test_the_kit_with_its_clock_rollback_and_reset():
    with gossamer.Server() as server:
        server.clock.stop()
        server.execute("EVAL", "for i = 1, 3000 do redis.call('HSET', i, 'n', i) end", 0)
        server.execute(*"FT.CREATE i SCHEMA n NUMERIC".split())
        count = partial(server.execute, "FT.SEARCH", "i", "*", "LIMIT", 0, 0)
        assert count() == [3000]
        before = server.snapshot()
        server.execute("EXPIRE", 1, 60)
        server.clock.shift(60)
        assert count() == [2999]
        assert abs(server.execute("TS.ADD", "t", "*", 1) - server.clock.time() * 1000) <= 1
        server.execute("FT.DROPINDEX", "i")
        server.rollback(before)
        assert count() == [3000]
        server.reset()
        assert server.execute("FT._LIST") == []
        server.execute("SAVE")
        assert (
            module_type_id(b"ft_index0", 23).to_bytes(8)
            not in Path(server.directory, "dump.rdb").read_bytes()
        )


def test_a_single_shard_answers_queries():
    with gossamer.Cluster(shards=1, replicas=0) as cluster:
        node = cluster.nodes[0]
        node.execute(*"FT.CREATE i SCHEMA t TEXT".split())
        node.execute("HSET", "k", "t", "fox")
        assert node.execute("FT.SEARCH", "i", "fox", "NOCONTENT") == [1, b"k"]


def test_fakeredis_clients_share_no_index():
    for _ in range(3):
        client = fakeredis.FakeRedis()
        client.execute_command(*"FT.CREATE i ON JSON SCHEMA $.n AS n NUMERIC".split())
        client.json().set("k", "$", {"n": 1})
        assert client.ft("i").search("@n:[1 1]").total == 1
        del client
        gc.collect()


@pytest.mark.processes
def test_an_embedded_directory_keeps_its_indexes(tmp_path):
    with gossamer.open(tmp_path) as client:
        client.execute_command(*"FT.CREATE i ON JSON SCHEMA $.n AS n NUMERIC".split())
        client.json().set("k", "$", {"n": 1})
        with gossamer.Server(data=tmp_path) as copy:
            assert copy.execute("FT.SEARCH", "i", "@n:[1 1]", "NOCONTENT") == [1, b"k"]

"""The features that use a library give the right data. `support/library_uses.py` says which test covers which library.

`make campaign NAME=lower-bounds` runs them on the oldest allowed versions.
"""

import asyncio
import json
import math
import random
import re
import socket
import struct
import threading
import tomllib
from pathlib import Path
from types import SimpleNamespace

import pytest

import gossamer
from gossamer.ops.browse.decoders.decoding import decode
from gossamer.ops.cluster.dns_lookup import Lookup
from support.library_uses import FOR_DEVELOPERS, USES
from support.samples.records import order, order_fields
from support.servers import ServerProcess, wait_until
from support.tools.data_path import at, do, succeeds
from support.tools.object_store import seaweedfs_server, use_s3

ROOT = Path(__file__).parents[1]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
SNAPSHOT = b"REDIS0009\xfe\x00\x00\x03key\x05value\xff" + bytes(8)


@pytest.mark.sources
def test_every_requirement_of_every_extra_has_a_use():
    groups = {"runtime": PROJECT["dependencies"], **PROJECT["optional-dependencies"]}
    required = {
        (name, re.match(r"[\w.-]+", each)[0])
        for name in groups.keys() - FOR_DEVELOPERS
        for each in groups[name]
    }
    assert required == {(extra, use.library) for use in USES for extra in use.extras.split()}


@pytest.mark.sources
def test_every_module_that_imports_a_library_has_a_use():
    names = "|".join({use.module() for use in USES})
    importing = re.compile(rf"""(?m)(?:^ *(?:import|from) |\b(?:import_\w+|Lazy)\(f?")({names})\b""")
    package = ROOT / "src/gossamer"
    imports = {
        (name, path.relative_to(package).as_posix())
        for path in package.rglob("*.py")
        for name in importing.findall(path.read_text("utf-8"))
    }
    assert {name for name, _ in imports} == {use.module() for use in USES}
    for use in USES:
        starts = tuple(each.rstrip("*") for each in use.sources.split())
        imports -= {
            (name, path) for name, path in imports if name == use.module() and path.startswith(starts)
        }
    assert sorted(imports) == []


@pytest.mark.sources
def test_every_use_names_a_test():
    for use in USES:
        file, _, name = use.test.partition("[")[0].partition("::")
        assert f"def {name}" in (ROOT / file).read_text("utf-8"), use


def test_every_python_gets_all_required_libraries():
    assert [each for each in PROJECT["dependencies"] if "python_version" in each] == []


@pytest.fixture
def server():
    with ServerProcess("gossamer", ["--compat", "redis:8.8", "--repl-diskless-sync-delay", "0"]) as process:
        yield process


@pytest.fixture
def call(server):
    return lambda line, *more: do(server, [*line.split(), *more])


def restart(server):
    do(server, "SAVE")
    server.crash()
    server.start()
    server.wait_for_info(loading=0)


def blob(vector):
    return struct.pack(f"{len(vector)}f", *vector)


# -- the base install -------------------------------------------------------------------------------------


@pytest.mark.processes
def test_a_payload_has_the_checksum_of_redis(call):
    value = bytes(range(256)) * 4  # a short payload is summed without the library
    call("CONFIG SET rdbcompression no")
    call("SET key", value)
    payload, crc = call("DUMP key"), 0
    for byte in payload[:-8]:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x95AC9329AC4BC9B5 if crc & 1 else 0)
    assert payload[-8:] == crc.to_bytes(8, "little")
    call("RESTORE copy 0", payload)
    assert call("GET copy") == value


@pytest.mark.processes
def test_a_digest_is_that_of_redis(call):
    call("SET key", "Hello world")
    assert call("DIGEST key") == b"b6acb9d84a38ff74"


def test_a_snapshot_in_an_lz4_frame_is_read(tmp_path):
    from rdb.newer_files import compressed

    (tmp_path / "dump.rdb").write_bytes(compressed(SNAPSHOT[:12], SNAPSHOT[12:], content=SNAPSHOT))
    assert json.loads(succeeds("rdb", "-c", "json", tmp_path / "dump.rdb")) == [{"key": "value"}]


@pytest.mark.processes
def test_scripts_and_functions_run(call):
    assert call("EVAL", "return redis.call('INCRBY', 'n', cjson.decode('[7]')[1])", 0) == 7
    assert call("EVAL", "return cmsgpack.unpack(cmsgpack.pack(ARGV[1]))", 0, b"\0\xff") == b"\0\xff"
    call("FUNCTION LOAD", "#!lua name=lib\nredis.register_function('f', function(keys) return keys end)")
    assert call("FCALL f 2 a b") == [b"a", b"b"]


# -- the server's extras ----------------------------------------------------------------------------------


@pytest.mark.processes
def test_an_array_is_searched_by_a_regular_expression(call):
    call("ARSET array 0 apple pear")
    assert call("ARGREP array - + RE ^p.*r$") == [1]


@pytest.mark.processes
def test_compressed_values_are_read_saved_and_loaded(server, call):
    values = {f"order:{number}": order(number) for number in range(3000)}
    fields = [word.encode() for pair in order_fields(0).items() for word in pair]
    elements = list(values.values())[:50]

    def is_trained():
        assert call("GET order:0") == order(0)
        info = server.info("memory")
        return (
            int(info["compression_dictionaries"]) > 0
            and int(info["compressed_keys"]) >= len(values)
            and info["compression_in_progress"] == "0"
        )

    def check():
        assert call("MGET", *values) == list(values.values())
        assert (call("HGETALL hash"), call("LRANGE list 0 -1")) == (fields, elements)

    call("MSET", *[word for pair in values.items() for word in pair])
    call("HSET hash", *fields)
    call("RPUSH list", *elements)
    call("CONFIG SET value-compression yes")
    wait_until(is_trained, pause_s=0.05)
    assert call("MEMORY USAGE order:1") < len(order(1)) / 2
    check()
    server.arguments += ["--value-compression", "yes"]
    restart(server)
    check()


@pytest.mark.processes
def test_a_document_is_changed_and_filtered(server, call):
    call("JSON.SET doc $", '[{"a": "apple \\u00e9", "n": 1.5}, {"a": "pear", "n": 2}]')
    call("JSON.NUMINCRBY doc $[1].n", 2**40)
    assert call("JSON.GET doc", '$[?(@.a =~ "^ap")].n') == b"[1.5]"
    assert b"trailing comma at line 1 column 4" in server.call("JSON.SET", "doc", "$", "[1,]").raw
    restart(server)
    assert json.loads(call("JSON.GET doc")) == [{"a": "apple é", "n": 1.5}, {"a": "pear", "n": 2**40 + 2}]


@pytest.mark.processes
def test_a_vector_set_is_searched_and_loaded(server, call):
    kinds = ("Q8", "BIN", "NOQUANT")
    for kind in kinds:
        call(f"VADD {kind} VALUES 2 1 -1 east {kind}")
        call(f"VADD {kind} VALUES 2 -1 1 west {kind}")
    restart(server)
    for kind in kinds:
        assert call(f"VSIM {kind} VALUES 2 -0.1 0.9") == [b"west", b"east"]


SEARCHES = {  # a field, the value that the query finds, another value, the query and its parameter
    "stem": ("TEXT", "running", "walking", "runs", ""),
    "sound": ("TEXT NOSTEM PHONETIC dm:en", "John", "Mary", "@f:jon", ""),
    "shape": (
        "GEOSHAPE FLAT",
        "POINT(1 1)",
        "POINT(9 9)",
        "@f:[WITHIN $p]",
        "POLYGON((0 0, 0 2, 2 2, 2 0, 0 0))",
    ),
    "vector": (
        "VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2",
        blob([1, 0]),
        blob([0, 1]),
        "*=>[KNN 1 @f $p]",
        blob([0.9, 0]),
    ),
}


@pytest.mark.processes
@pytest.mark.parametrize("kind", SEARCHES)
def test_a_search_finds(call, kind):
    field, found, other, query, parameter = SEARCHES[kind]
    call(f"FT.CREATE i SCHEMA f {field}")
    call("HSET found f", found)
    call("HSET other f", other)
    assert call("FT.SEARCH i", query, "NOCONTENT", "PARAMS", 2, "p", parameter, "DIALECT", 2) == [1, b"found"]


@pytest.mark.processes
def test_a_graph_finds_the_nearest_vectors(server, call):
    """A small index has no graph, and is searched exactly. So the misses of a narrow search prove that there is one."""
    chance = random.Random(1)
    vectors = [[chance.gauss(0, 1) for _ in range(16)] for _ in range(2530)]
    queries, stored = vectors[:30], vectors[30:]
    nearest = [min(range(len(stored)), key=lambda key: math.dist(stored[key], each)) for each in queries]

    def hits(width):
        search = ["FT.SEARCH", "i", f"*=>[KNN 1 @f $p EF_RUNTIME {width}]", "NOCONTENT", "DIALECT", 2]
        found = [int(do(server, [*search, "PARAMS", 2, "p", blob(each)])[1]) for each in queries]
        return sum(one == other for one, other in zip(found, nearest, strict=True))

    call("FT.CREATE i SCHEMA f VECTOR HNSW 10 TYPE FLOAT32 DIM 16 DISTANCE_METRIC L2 M 4 EF_CONSTRUCTION 40")
    do(server, *[["HSET", key, "f", blob(vector)] for key, vector in enumerate(stored)])
    wait_until(lambda: server.info("everything")["search_vectors_backlog"] == "0", pause_s=0.05)
    assert hits(1) < 27 <= hits(500)


# -- the test kit and embedding ---------------------------------------------------------------------------


def test_the_kit_gives_clients_of_a_server_and_of_a_cluster():
    async def read(server):
        return await server.async_client().get("a")

    with gossamer.Server() as server:
        assert server.client().pipeline().set("a", 1).incr("a").execute() == [True, 2]
        assert asyncio.run(read(server)) == b"2"
    with gossamer.Cluster() as cluster:
        client = cluster.client()
        assert [client.incrby(key, 2) for key in "abca"] == [2, 2, 2, 4]


def test_fakes_share_their_server():
    from gossamer import fakeredis

    async def read():
        return await fakeredis.FakeAsyncRedis(server=shared).get("a")

    shared = fakeredis.FakeServer()
    fakeredis.FakeRedis(server=shared).set("a", 1)
    assert asyncio.run(read()) == b"1"


@pytest.mark.processes
def test_an_embedded_store_keeps_its_data(tmp_path):
    for count in 1, 2:
        with gossamer.open(tmp_path / "store") as client:
            assert client.incr("n") == count and client.pipeline().get("n").execute() == [b"%d" % count]


# -- the tools --------------------------------------------------------------------------------------------


def test_a_browsed_value_is_decoded():
    zstd_frame = b"\x28\xb5\x2f\xfd\x20\x02\x11\x00\x00"
    assert decode(zstd_frame + b"\x91\x07", True)["tree"] == ["array", [["number", "7"]]]


@pytest.mark.parametrize("wrapper", ["file", "valkey"])
def test_a_snapshot_in_a_zstd_frame_is_read(tmp_path, wrapper):
    from rdb.newer_files import ZSTD_HEAD, zstd

    (tmp_path / "dump.rdb").write_bytes(zstd(SNAPSHOT).removeprefix(ZSTD_HEAD if wrapper == "file" else b""))
    assert json.loads(succeeds("rdb", "-c", "json", tmp_path / "dump.rdb")) == [{"key": "value"}]


@pytest.mark.peers
def test_an_encrypted_backup_is_restored_from_s3(server, call, tmp_path, monkeypatch):
    (key := tmp_path / "key").write_text("ab" * 32)
    with seaweedfs_server() as endpoint:
        use_s3(monkeypatch, endpoint)
        for value in ("old", "new"):
            call("SET a", value)
            succeeds("backup", server, "s3://backups/a", "--key-file", key, "--keep", "last=1")
        call("FLUSHALL")
        succeeds("restore", "s3://backups/a", server, "--key-file", key)
    assert call("GET a") == b"new"


@pytest.mark.processes
def test_the_shell_edits_a_line(server, tmp_path):
    from cli.terminal import at_terminal

    person = at_terminal(SimpleNamespace(address=SimpleNamespace(port=server.port)), tmp_path / "history")
    person.wait_for(f"{at(server)}> ")
    person.type("echo ")
    person.wait_for("message")  # the hint, which the fallback to readline does not show
    person.type("dited" + "\x02" * 5 + "e\r")  # Ctrl-B goes back one character
    person.wait_for('"edited"')
    person.wait_for(f":{server.port}>")
    person.type("\x04")
    assert person.status() == 0


def test_a_name_server_gives_the_nodes():
    import dns.message
    import dns.rrset

    records = {"SRV": "0 0 7000 node.test.", "A": "127.0.0.2", "AAAA": "::1"}
    with socket.socket(type=socket.SOCK_DGRAM) as listener:
        listener.bind(("127.0.0.1", 0))

        def answer():
            for kind, text in records.items():
                data, peer = listener.recvfrom(512)
                reply = dns.message.make_response(dns.message.from_wire(data))
                reply.answer.append(dns.rrset.from_text(reply.question[0].name, 1, "IN", kind, text))
                listener.sendto(reply.to_wire(), peer)

        threading.Thread(target=answer, daemon=True).start()
        lookup = Lookup("_redis._tcp.test.", f"127.0.0.1:{listener.getsockname()[1]}")
        assert {(each.host, each.port) for each in lookup.addresses()} == {("127.0.0.2", 7000), ("::1", 7000)}

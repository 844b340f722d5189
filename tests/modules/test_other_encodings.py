"""Search indexes of the encodings 21 and 24, and time series of encoding 7."""

import math
import random
import struct

import pytest
import redis

import gossamer
from gossamer.ops.data.extras import Extras
from gossamer.rdb.crc64 import crc64, with_footer
from gossamer.rdb.output import Output
from gossamer.rdb.types.index_names import index_names
from gossamer.rdb.types.module_fields import FieldWriter
from gossamer.rdb.types.modules import module_type_id
from support.servers import ServerProcess
from support.systems.replicas import attach
from support.tools.data_path import AT_ONCE, do, succeeds, tool

TEXT_FIELD = (b"title\0", 0, 1, 0, -1, 0, 1.0)


def encoded(name, version, *fields):
    output = Output(9, None)
    output.unsigned(module_type_id(name, version))
    writer = FieldWriter(output)
    for field in fields:
        {int: writer.signed, float: writer.double, bytes: writer.string}[type(field)](field)
    return output.drain() + b"\0"


def index(version, name=b"points", prefix=b"p:", flags=0x8053, bits=0, metric=0, added=0, more=(), end=(0,)):
    algorithm = (1,) if version == 21 else (2, 1, 0)
    fields = [
        (b"graph\0", 0, 16, bits, -1, 12, *algorithm, 0, 3, metric, 0, 500, 8, 100, 50),
        (b"flat\0", 0, 16, 0, -1, 12, 0, 0, 3, 0, 0, 500, 64),
        *more,
    ]
    rule = (b"HASH\0", 1, prefix + b"\0", 0, 0, 0, 0, 1.0, 0, *([added] if version >= 24 else []))
    return name + b"\0", flags, len(fields), *(item for field in fields for item in field), *rule, -1000, *end


def record(version, **options):
    return encoded(b"ft_index0", version, 1, 1, *index(version, **options))


def snapshot(*records, keys=b""):
    body = b"REDIS0009" + b"".join(b"\xf7" + each for each in records) + keys + b"\xff"
    return body + crc64(body).to_bytes(8, "little")


def saved(client, directory):
    client.save()
    return (directory / "dump.rdb").read_bytes()


def found(client, name="points", query="*"):
    return sorted(client.execute_command("FT.SEARCH", name, query, "NOCONTENT")[1:])


def add_documents(client):
    for key in ("p:1", "q:1"):
        client.hset(key, "flat", bytes(12))


@pytest.mark.parametrize("version", [21, 24])
def test_an_index_answers_queries_and_keeps_its_bytes_until_it_changes(version, tmp_path):
    (tmp_path / "dump.rdb").write_bytes(snapshot(record(version)))
    rng = random.Random(version)
    points = {b"p:%d" % number: [rng.random() for _ in range(3)] for number in range(30)}
    with gossamer.Server(dir=tmp_path) as server:
        client = server.client(protocol=2)
        for key, point in points.items():
            client.hset(key, mapping=dict.fromkeys(["graph", "flat"], struct.pack("<3f", *point)))
        for field in ("graph", "flat"):
            query = f"*=>[KNN 5 @{field} $v AS d]", "PARAMS", 2, "v", bytes(12), "SORTBY", "d"
            reply = client.execute_command("FT.SEARCH", "points", *query, "NOCONTENT", "DIALECT", 2)
            assert reply[1:] == sorted(points, key=lambda key: math.hypot(*points[key]))[:5]
        with pytest.raises(redis.ResponseError, match="exists"):
            client.execute_command("FT.CREATE points SCHEMA t TEXT")
        assert record(version) in saved(client, tmp_path)
        client.execute_command("FT.ALIASADD other points")
        assert record(23, end=(1, b"other\0")) in saved(client, tmp_path)
        client.execute_command("FT.DROPINDEX points")
        assert b"points" not in saved(client, tmp_path)


@pytest.mark.parametrize(("version", "flags"), [(21, 0x805B), (24, 0x8805B)])
def test_other_field_types_stop_words_and_aliases_load(version, flags, tmp_path):
    more = [TEXT_FIELD, (b"tag\0", 0, 8, 0, -1, 6, b","), (b"n\0", 0, 2, 33, 0), (b"at\0", 0, 4, 0, -1)]
    fields = *index(version, flags=flags, metric=2, more=more)[:-2], 2, b"zz", b"aa", -1000, 1, b"alias\0"
    original = encoded(b"ft_index0", version, 1, 1, *fields)
    (tmp_path / "dump.rdb").write_bytes(snapshot(original))
    expected = {
        "w1": [1, 4, 7],
        "@tag:{t2}": [2, 6],
        "@n:[3 5]": [3, 4, 5],
        "@at:[7 0 150 km]": [6, 7, 8],
        "zz": [],
    }
    with gossamer.Server(dir=tmp_path) as server:
        client = server.client(protocol=2)
        for n in range(10):
            client.hset(
                f"p:{n}", mapping={"title": f"zz w{n % 3}", "tag": f"x,t{n % 4}", "n": n, "at": f"{n},0"}
            )
        for query, numbers in expected.items():
            assert found(client, "alias", query) == [b"p:%d" % n for n in numbers]
        assert original in saved(client, tmp_path)


UNKNOWN = {
    "version": record(22),
    "index flag": record(24, flags=0x808053),
    "field flag": record(21, bits=0x8000),
    "metric": record(24, metric=7),
    "added integer": record(24, added=1),
    "field type": record(24, more=[(b"new\0", 0, 64, 0, -1)]),
    "temporary": encoded(b"ft_index0", 24, 1, 1, *index(24, flags=0x8253)[:-2], 5000, 0),
    "language": encoded(b"ft_index0", 21, 1, 1, *index(21)[:-3], 9, -1000, 0),
    "JSON path": encoded(
        b"ft_index0", 24, 1, 1, b"points\0", 0x53, 1, b"$[\0", 0, 2, 0, -1, b"JSON\0", *index(24)[-11:]
    ),
    "longer": record(24, end=(0, 0)),
    "shorter": record(21, end=()),
}


@pytest.mark.parametrize("kind", UNKNOWN)
def test_an_index_with_an_unknown_part_is_kept_and_named(kind, tmp_path):
    (tmp_path / "dump.rdb").write_bytes(snapshot(UNKNOWN[kind]))
    with gossamer.Server(dir=tmp_path) as server:
        client = server.client()
        assert not client.execute_command("FT._LIST") and UNKNOWN[kind] in saved(client, tmp_path)
        assert client.info()["rdb_unusable_indexes"] == '"points"'


def test_names_are_found_without_decoding():
    both = *index(26, more=[TEXT_FIELD], end=(1, b"alias\0")), *index(26, name=b"HASH")
    assert index_names(encoded(b"ft_index0", 26, 1, 2, *both)) == [b"points", b"HASH"]
    assert index_names(encoded(b"ft_index0", 26, 1, 3, *both)) == [b"points", b"?"]
    assert index_names(encoded(b"nosuchmod", 26, 1, 2, *both)) == []


@pytest.mark.parametrize("order", [1, -1])
def test_a_recreated_index_wins_over_the_kept_one_in_the_server_and_the_tools(order, tmp_path):
    records = [record(23, prefix=b"q:"), record(24)][::order]
    (tmp_path / "dump.rdb").write_bytes(snapshot(*records))
    with gossamer.Server(dir=tmp_path) as server:
        client = server.client(protocol=2)
        add_documents(client)
        assert found(client) == [b"q:1"] and all(each in saved(client, tmp_path) for each in records)
    extras = Extras()
    for each in records:
        extras.add_module_record(each)
    assert b"q:" in extras.definitions()[b"index points"][0] and not extras.conflicts
    assert extras.opaque() == {(b"ft_index0", record(24))}


def test_an_index_that_the_aof_recreates_wins_over_the_one_in_its_base(tmp_path):
    words = [b"FT._CREATEIFNX", b"points", b"PREFIX", b"1", b"q:", b"SCHEMA", b"t", b"TEXT"]
    command = b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)
    command += b"*3\r\n$16\r\nFT._ALIASADDIFNX\r\n$5\r\nalias\r\n$6\r\npoints\r\n"
    original = encoded(b"ft_index0", 24, 1, 2, *index(24), *index(24, name=b"old", end=(1, b"alias\0")))
    (tmp_path / "appendonly.aof").write_bytes(snapshot(original) + command)
    with gossamer.Server(dir=tmp_path, appendonly="yes") as server:
        client = server.client(protocol=2)
        add_documents(client)
        assert found(client) == found(client, "alias") == [b"q:1"] and original in saved(client, tmp_path)


def series(version=7, options=2, policy=0, source=(0,), rules=(0,), last=1.5):
    """Three samples of 1.5, from the time 1000 on at intervals of 1."""
    value = int.from_bytes(struct.pack(">d", 1.5))
    chunk = 64, 3, 10, value, 1000, 1002, 1, value, 32, 32, b"\x05".ljust(64, b"\0")
    if options == 1:
        chunk = 1000, 3, 64, struct.pack("<qdqdqd16x", 1000, 1.5, 1001, 1.5, 1002, 1.5)
    head = b"heat", 5000, 64, options, 1002, last, 3, policy, *source
    return encoded(b"TSDB-TYPE", version, *head, 1, b"room", b"hall", *rules, 1, *chunk)


SERIES_KEY = b"\x07\x04heat" + series()


def test_a_series_loads_with_a_warning_about_the_way_back(tmp_path):
    (tmp_path / "dump.rdb").write_bytes(snapshot(keys=SERIES_KEY))
    with gossamer.Server(dir=tmp_path) as server:
        client = server.client(protocol=2)
        assert "will be saved in version 8" in str(client.info()["rdb_last_load_warning"])
        client.restore("restored", 0, with_footer(b"\x07" + series(options=1), 9))
        client.copy("heat", "copied")
        keys = client.execute_command("TS.QUERYINDEX room=hall")
        assert len(keys) == 3
        for key in keys:
            client.execute_command("TS.ADD", key, 1003, 1.5)
            assert client.ts().range(key, "-", "+") == [(time, 1.5) for time in range(1000, 1004)]
            assert client.ts().info(key).retention_msecs == 5000


@pytest.mark.parametrize(
    "unknown",
    [
        {"version": 6},
        {"version": 9},
        {"options": 6},
        {"options": 1, "last": 2.0},
        {"policy": 2},
        {"source": (1, b"raw")},
        {"rules": (1, b"sum", 10, 0, 3, -1, 0.0)},
    ],
)
def test_a_series_with_an_unknown_part_is_refused(unknown):
    with gossamer.Server() as server, pytest.raises(redis.ResponseError, match=r"Bad data|not supported"):
        server.client().restore("heat", 0, with_footer(b"\x07" + series(**unknown), 9))


@pytest.mark.processes
def test_the_aof_replicas_and_tools_carry_both(tmp_path):
    original = tmp_path / "original.rdb"
    for path in (original, tmp_path / "dump.rdb"):
        path.write_bytes(snapshot(record(21), keys=SERIES_KEY))
    with ServerProcess("gossamer", directory=tmp_path) as server:
        do(server, "CONFIG SET aof-use-rdb-preamble no appendonly yes")
        server.wait_for_info(aof_rewrite_in_progress=0, aof_rewrite_scheduled=0, aof_rewrites=1)
    (tmp_path / "dump.rdb").unlink()
    with (
        ServerProcess("gossamer", [*AT_ONCE, "--appendonly", "yes"], directory=tmp_path) as server,
        ServerProcess("gossamer", AT_ONCE) as other,
    ):
        attach(other, server)
        do(other, "SAVE")
        assert record(21) in (other.directory / "dump.rdb").read_bytes()
        succeeds("compare", original, other.directory / "dump.rdb")
        do(other, "REPLICAOF NO ONE", "FLUSHALL")
        succeeds("restore", original, other)
        assert do(other, "FT._LIST") == [b"points"] and len(do(other, "TS.RANGE heat - +")) == 3


@pytest.mark.usefixtures("mainly_simulated")
@pytest.mark.processes
def test_doctor_names_an_unusable_index_until_its_steps_are_followed(tmp_path):
    kept = encoded(b"ft_index0", 26, 1, 2, *index(26), *index(26, name=b"unwanted"))
    (tmp_path / "dump.rdb").write_bytes(snapshot(kept))

    def diagnosis(server):
        return " ".join(tool("doctor", server)[1].split())

    with ServerProcess("gossamer", directory=tmp_path) as server:
        text = diagnosis(server)
        assert 'cannot be queried: "points" "unwanted"' in text and "FT.CREATE" in text
        do(server, "HSET p:1 t word", "FT.CREATE points SCHEMA t TEXT", "SAVE")
        text = diagnosis(server)
        assert 'cannot be queried: "unwanted"' in text and "--ignore unusable-index" in text
        assert "unwanted" not in tool("doctor", server, "--ignore", "unusable-index")[1]
        do(server, "FT.CREATE unwanted SCHEMA t TEXT", "SAVE")
        assert "cannot be queried" not in diagnosis(server)
        assert do(server, "FT.SEARCH points word NOCONTENT") == [1, b"p:1"]
    assert kept in (tmp_path / "dump.rdb").read_bytes()

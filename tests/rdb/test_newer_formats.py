"""RDB 15 to 17 and 81 and Valkey's compressed files, in the server and in the tools."""

import contextlib
import io
import json
import random
import struct
import sys
import tracemalloc

import pytest

from gossamer.base.errors import CorruptError
from gossamer.base.limits import Limits
from gossamer.ops.backup.archive import Window
from gossamer.ops.backup.create import store_snapshot
from gossamer.ops.backup.listing import ListedBackup
from gossamer.ops.data.key_reader import entry_of_payload
from gossamer.ops.stores.backup_records import Manifest, ShardRecord, write_manifest
from gossamer.ops.stores.stores import open_location
from gossamer.rdb.input import Input
from gossamer.rdb.payload import with_footer
from gossamer.rdb.reader import Reader, Visitor
from rdb import newer_files as new
from rdb.newer_files import LOSSY, PLAIN, WHOLE, WITH_MEMBER_EXPIRY, file, key, number, packed, text
from support.servers import ServerProcess, wait_until
from support.systems.scripted_primary import ScriptedPrimary, full_answer, stream_of
from support.tools.data_path import do, fails, succeeds

FILES = {name: each[0] for name, each in (WHOLE | LOSSY).items()} | WITH_MEMBER_EXPIRY


def content(server):
    found = {}
    for name in do(server, "KEYS *"):
        kind = do(server, ["TYPE", name])
        value = do(server, [{b"string": "GET", b"hash": "HGETALL", b"set": "SMEMBERS"}[kind], name])
        found[name] = (
            dict(zip(value[::2], value[1::2], strict=True))
            if kind == b"hash"
            else set(value)
            if kind == b"set"
            else value
        )
    return found


def rest_of(name):
    return {b"plain": b"value"} | ({b"k": LOSSY[name][1]} if LOSSY[name][1] else {})


def written(directory, data, name="dump.rdb"):
    (directory / name).write_bytes(data)
    return directory / name


def stored(directory, data):
    """A store with one backup of this snapshot."""
    directory.mkdir()
    store, record = open_location(str(directory)), ShardRecord("shard-0.rdb.zst", "node", "primary", [], 0)
    manifest = Manifest("20260101-000000", "source", "server", "replication", 1767225600000, system="source")
    store_snapshot(io.BytesIO(data), store, manifest.name, None, record)
    manifest.shards.append(record)
    manifest.server = "redis 8.12.0"
    write_manifest(store, manifest, None)
    return manifest


@pytest.fixture(scope="module", params=["gossamer", "redis-server"])
def running(request):
    with ServerProcess(request.param, ["--repl-diskless-sync-delay", "0"]) as server:
        yield server


@pytest.fixture
def target(running):
    do(running, "FLUSHALL")
    return running


@pytest.fixture(scope="module")
def ours():
    with ServerProcess("gossamer") as server:
        yield server


@pytest.mark.processes
@pytest.mark.parametrize("name", WHOLE)
def test_the_server_starts_on_a_snapshot_or_an_aof(name, tmp_path):
    data, expected = WHOLE[name]
    written(tmp_path, data)
    with ServerProcess("gossamer", directory=tmp_path) as server:
        assert content(server) == expected
    aof = written(tmp_path, data + stream_of(("SET", "later", "1")), "appendonly.aof")
    succeeds("check-aof", aof)
    with ServerProcess("gossamer", ["--appendonly", "yes"], directory=tmp_path) as server:
        assert content(server) == expected | {b"later": b"1"}


@pytest.mark.processes
@pytest.mark.parametrize("load", ["disabled", "swapdb"])
def test_full_sync(ours, load):
    do(ours, ["CONFIG", "SET", "repl-diskless-load", load])
    for data, expected in WHOLE.values():
        with ScriptedPrimary() as primary:
            do(ours, ["REPLICAOF", "127.0.0.1", primary.port])
            primary.await_psync()
            primary.send_raw(full_answer(data))
            wait_until(lambda: b"master_link_status:up" in do(ours, "INFO replication"))
            assert content(ours) == expected
            do(ours, "REPLICAOF NO ONE")


@pytest.mark.processes
def test_restore_command(ours):
    for type_byte in (29, 31):
        payload = with_footer(bytes([type_byte]) + new.TEMPLATED[type_byte], 15)
        assert do(ours, ["RESTORE", "h", 0, payload, "REPLACE"], "HMGET h age name") == [b"7", b"Ada"]
        assert entry_of_payload((0, b"h"), payload).value == b"\x02" + text(b"age", b"7", b"name", b"Ada")
    assert do(ours, ["RESTORE", "b", 0, with_footer(b"\x21" + new.BITMAP, 17)], "GET b") == new.BITMAP_STRING
    with ours.client() as client:
        for body, version, reason in [
            (b"\x17" + new.PATH_HASH, 81, b"cannot hold a path hash"),
            (b"\x21" + new.LONG_BITMAP, 17, b"longer than proto-max-bulk-len"),
            (b"\x1e" + new.TEMPLATED[30], 15, b"Bad data format"),
            (b"\x00\x01a", 18, b"payload version"),
        ]:
            assert reason in client.call("RESTORE", "b", 0, with_footer(body, version), "REPLACE").raw
    assert do(ours, "GET b") == new.BITMAP_STRING


@pytest.mark.sample(len(WHOLE))
@pytest.mark.processes
@pytest.mark.parametrize("name", WHOLE)
def test_restore_compare_and_convert(name, target, tmp_path):
    data, expected = WHOLE[name]
    path = written(tmp_path, data)
    succeeds("restore", path, target)
    assert content(target) == expected
    succeeds("compare", path, target)
    assert "nothing is lost" in succeeds("rdb", "convert", "--to", "redis-7.0", path, tmp_path / "old.rdb")
    succeeds("compare", tmp_path / "old.rdb", target)


@pytest.mark.sample(3)
@pytest.mark.processes
@pytest.mark.parametrize("name", FILES)
def test_file_tools_and_backups_keep_everything(name, tmp_path):
    data = FILES[name]
    path = written(tmp_path, data)
    assert ("cannot hold" in succeeds("check-rdb", path)) == (name in LOSSY)
    for options in ([], ["-c", "memory"], ["-c", "diff"], ["-c", "justkeyvals"], ["-c", "justkeys"]):
        succeeds("rdb", *options, path)
    exported = succeeds("rdb", "-c", "json", path)
    assert stored(tmp_path / "store", data).shards[0].is_parsed
    assert ("decoded  1 " in succeeds("backup", "verify", tmp_path / "store")) == (name in LOSSY)
    succeeds("restore", tmp_path / "store", tmp_path / "restored.rdb")
    succeeds("rdb", "merge", path, tmp_path / "merged.rdb")
    for copy in (tmp_path / "restored.rdb", tmp_path / "merged.rdb"):
        assert succeeds("rdb", "-c", "json", copy) == exported
        succeeds("compare", path, copy)
        assert len(succeeds("rdb", "diff", "--csv", path, copy).splitlines()) == 1


@pytest.mark.parametrize(
    ("name", "value", "command"),
    [
        (
            "set table",
            [{"value": "timed", "expire_at_ms": new.LATER_MS}, "kept", {"value": "gone", "expire_at_ms": 5}],
            ("SPEXPIREAT", "k", new.LATER_MS, "MEMBERS", 1, "timed"),
        ),
        (
            "rate limiter",
            {"arrival_time": str(new.LATER_MS)},
            ("RESTORE", "k", 0, with_footer(b"\x24" + number(new.LATER_MS), 17), "REPLACE"),
        ),
        ("path hash", {"a/b": {"f": "v", "g": "w"}}, ("PHSET", "k", "a/b", "FIELDS", 1, "g", "w")),
        (
            "long bitmap",
            {"bitmap_bytes": 1 << 40, "runs": [[(5 << 32) + 3, (5 << 32) + 20]]},
            ("RESTORE", "k", 0, with_footer(b"\x21" + new.LONG_BITMAP, 16), "REPLACE"),
        ),
    ],
)
def test_what_the_server_cannot_hold_is_exported(name, value, command, tmp_path):
    path = written(tmp_path, FILES[name])
    assert json.loads(succeeds("rdb", "-c", "json", path))[0]["k"] == value
    succeeds("rdb", "-c", "protocol", "-f", tmp_path / "commands", path)
    assert stream_of(command) in (tmp_path / "commands").read_bytes()


@pytest.mark.processes
@pytest.mark.parametrize("name", LOSSY)
def test_the_server_loses_nothing_unless_that_is_allowed(name, tmp_path):
    data, _, loss = LOSSY[name]
    path = written(tmp_path, data)
    with pytest.raises(RuntimeError, match=r"Key 'k' is .*'rdb-load-allow-loss yes'"):
        ServerProcess("gossamer", directory=tmp_path)
    assert path.read_bytes() == data
    with ServerProcess("gossamer", ["--rdb-load-allow-loss", "yes"], directory=tmp_path) as server:
        assert content(server) == rest_of(name)
        assert loss.encode() in do(server, "INFO persistence")


@pytest.mark.processes
@pytest.mark.parametrize("name", LOSSY)
def test_the_tools_name_a_loss(name, target, tmp_path):
    data, _, loss = LOSSY[name]
    path, old = written(tmp_path, data), tmp_path / "old.rdb"
    assert loss in fails("restore", path, target)
    assert content(target) == rest_of(name)
    fails("compare", path, target, status=3)
    assert loss in fails("rdb", "convert", "--to", "redis-7.0", path, old) and not old.exists()
    assert loss in succeeds("rdb", "convert", "--to", "redis-7.0", "--allow-loss", path, old)
    succeeds("compare", old, target)


@pytest.mark.processes
@pytest.mark.parametrize("name", WITH_MEMBER_EXPIRY)
def test_set_members_keep_their_times_or_the_loss_is_named(name, target, tmp_path):
    path, old, loss = written(tmp_path, FILES[name]), tmp_path / "old.rdb", "members no longer expire"
    if target.kind == "gossamer":
        succeeds("restore", path, target)
        assert do(target, "SPEXPIRETIME k MEMBERS 3 timed kept gone") == [new.LATER_MS, -1, -2]
        succeeds("compare", path, target)
        with ServerProcess("gossamer", directory=tmp_path) as server:
            assert do(server, "SPEXPIRETIME k MEMBERS 3 timed kept gone") == [new.LATER_MS, -1, -2]
    else:
        assert loss in fails("restore", path, target)
        fails("compare", path, target, status=3)
        assert loss in fails("rdb", "convert", "--to", "redis-7.0", path, old) and not old.exists()
        assert loss in succeeds("rdb", "convert", "--to", "redis-7.0", "--allow-loss", path, old)
        succeeds("compare", old, target)
    assert content(target) == {b"plain": b"value", b"k": {b"timed", b"kept"}}


@pytest.mark.processes
def test_protection_from_eviction_is_kept_or_named(target, tmp_path):
    data, loss = file(17, b"\xf1", PLAIN, key(0, b"other", text(b"x"))), "no longer protected from eviction"
    path = written(tmp_path, data)
    assert f"keys that are {loss}: plain" in succeeds("restore", path, target)
    assert loss in succeeds("rdb", "-c", "protocol", path)
    assert loss in succeeds("rdb", "convert", "--to", "redis-8.8", path, tmp_path / "old.rdb")
    succeeds("rdb", "convert", "--to", "redis-8.12", path, tmp_path / "same.rdb")
    assert "1 key protected from eviction" in succeeds("check-rdb", tmp_path / "same.rdb")
    if target.kind == "gossamer":
        with ServerProcess("gossamer", directory=tmp_path) as server:
            assert len(content(server)) == 2
            with server.client() as client:
                assert client.call("BLESS", "SCAN", 0, "NO-EVICT").plain() == [b"0", [b"plain"]]


UNKNOWN = {
    "version 18": file(18, PLAIN),
    "version 82": file(82, PLAIN),
    "codec 3": new.compressed(b"?", content=b"?", codec=3),
    "opcode 243": file(15, b"\xf3?"),
}


@pytest.mark.parametrize("name", UNKNOWN)
def test_an_unknown_format_is_neither_damaged_nor_restorable(name, tmp_path):
    path = written(tmp_path, UNKNOWN[name])
    for words in (
        ["check-rdb", path],
        ["check-aof", path],
        ["rdb", path],
        ["restore", path, tmp_path / "out.rdb"],
    ):
        output = fails(*words).replace(str(tmp_path), "")
        assert name in output and "damaged" not in output.lower()
    if name != "codec 3":  # replication does not compress without being asked
        window = Window(1767225600000, 1767225660000, [], [])
        line = ListedBackup(stored(tmp_path / "store", UNKNOWN[name]), window, []).line()
        assert "format unknown" in line and "restorable" not in line and "DAMAGED" not in line


def read(data):
    Reader(Input(b"", io.BytesIO(data).read, len(data)), Visitor(), Limits()).read_all()


def lz4_block(block):
    return new.compressed(block, content=b"", is_compressed=True)


DAMAGED = {
    "not defined": file(15, key(32, b"k", new.TEMPLATED[32])),
    "defined twice": file(15, new.TEMPLATE, new.TEMPLATE),
    "field twice": file(15, b"\xf2\x00\x02" + text(b"a", b"a")),
    "no fields": file(15, b"\xf2\x00\x00"),
    "More items": file(15, b"\xf2\x00" + number(1 << 50)),
    "another number of values": file(15, new.TEMPLATE, key(30, b"k", packed(b"7", b"a"))),
    "Unknown opcode": file(14, new.TEMPLATE),
    "beyond its length": file(16, key(33, b"k", number(2) + text(new.runs(0, 3, 20)))),
    "out of order": file(16, key(33, b"k", number(9) + text(new.roaring((0, 2, struct.pack("<HH", 60, 1)))))),
    "Bitmap is invalid: input ends": file(16, key(33, b"k", number(1 << 28) + text(b"\xff" * 8))),
    "out of range": file(17, key(34, b"k", bytes(8) + packed(b"m", b"-1"))),
    "without a time": file(17, key(34, b"k", bytes(8) + packed(b"m"))),
    "path twice": file(81, key(23, b"k", b"\x02" + new.PATH_HASH[1:] * 2)),
    "not known": file(81, key(33, b"k", new.BITMAP)),
    "opcode or value type 101": file(11, b"\x65\x3f", PLAIN),
    "zstd frame is damaged": new.zstd(file(81, PLAIN))[:-4] + bytes(4),
    "Bytes remain in the zstd frame": new.zstd(file(81, PLAIN) + b"more"),
    "LZ4 block is damaged": lz4_block(b"\x1fa\x01\x00" + b"\xff" * 60000 + b"\x00\x00"),
    "LZ4 block is larger": lz4_block(bytes(70000)),
    "LZ4 frame has a wrong checksum": new.compressed(file(81, PLAIN), content=b"other"),
    "Bytes remain in the LZ4 frame": new.compressed(file(81, PLAIN), b"more", content=b""),
}


@pytest.mark.parametrize("reason", DAMAGED)
def test_damage_is_named_in_bounded_memory(reason):
    tracemalloc.start()
    try:
        with pytest.raises(CorruptError, match=reason):
            read(DAMAGED[reason])
        assert tracemalloc.get_traced_memory()[1] < 4 << 20
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("name", [*WHOLE, *LOSSY])
def test_a_cut_or_a_changed_byte_is_only_ever_refused(name):
    data = (WHOLE | LOSSY)[name][0]
    for at in [*range(min(len(data), 160)), *range(len(data))[-50:]]:
        with pytest.raises(CorruptError):
            read(data[:at])
        for byte in (0, 1, 0x7F, 0x81, 0xFF):
            with contextlib.suppress(CorruptError):
                read(data[:at] + bytes([byte]) + data[at + 1 :])


def test_a_cut_compressed_file_is_salvaged(tmp_path):
    whole = file(81, PLAIN, key(0, b"cut", text(b"x" * 100)), has_checksum=False)
    path = written(tmp_path, new.compressed(whole[:40], whole[40:], content=whole)[:-30])
    assert 'value of key "cut"' in fails("check-rdb", "--salvage", tmp_path / "rest.rdb", path)
    assert json.loads(succeeds("rdb", "-c", "json", tmp_path / "rest.rdb")) == [{"plain": "value"}]


@pytest.mark.parametrize("has_checksum", [False, True])
def test_a_zstd_stream_of_many_blocks_is_read_or_its_library_named(has_checksum, tmp_path, monkeypatch):
    stream = pytest.importorskip("zstandard").ZstdCompressor(write_checksum=has_checksum).compressobj()
    values = {"same": "x" * 500_000, "noise": random.Random(1).randbytes(200_000).hex()}
    plain = file(81, *(key(0, name.encode(), number(len(v)) + v.encode()) for name, v in values.items()))
    path = written(tmp_path, new.ZSTD_HEAD + stream.compress(plain) + stream.flush())
    assert json.loads(succeeds("rdb", "-c", "json", path)) == [values]
    monkeypatch.setitem(sys.modules, "zstandard", None)
    with pytest.raises(CorruptError, match="pip install zstandard"):
        read(path.read_bytes())


@pytest.mark.processes
def test_the_keys_of_databases_may_alternate(tmp_path):
    keys = [(db, f"k{n}") for n, db in enumerate([2, 0, 1, 0, 2, 1, 0])]

    def outputs(order):
        records = [
            b"\xfe%c\xfb\x03\x00" % db + key(0, name.encode(), text(name.encode())) for db, name in order
        ]
        path = written(tmp_path, file(81, *records))
        lines = [succeeds("rdb", "-c", form, path) for form in ("diff", "memory", "justkeys", "justkeyvals")]
        return (
            [sorted(each.replace(",", " ").split()) for each in lines],
            json.loads(succeeds("rdb", "--json", path))["databases"],
            [line for line in succeeds("check-rdb", path).splitlines() if "  database" in line],
        )

    assert outputs(sorted(keys)) == outputs(keys)
    path, merged = tmp_path / "dump.rdb", tmp_path / "merged.rdb"
    expected = [{name: name for db, name in keys if db == each} for each in range(3)]
    succeeds("rdb", "merge", path, merged)
    assert json.loads(succeeds("rdb", "-c", "json", path, merged)) == expected * 2
    assert json.loads(succeeds("rdb", "-c", "json", "-n", 1, "-n", 2, path)) == expected[1:]
    succeeds("rdb", "-c", "protocol", "-f", tmp_path / "appendonly.aof", path)
    for has_aof in ("no", "yes"):
        with ServerProcess("gossamer", ["--appendonly", has_aof], directory=tmp_path) as server:
            assert all(do(server, f"SELECT {db}", f"GET {name}") == name.encode() for db, name in keys)

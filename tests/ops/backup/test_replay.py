"""The same writes give the same data, whether they are replayed from an archive or from an AOF."""

import os
import random
import shlex
import socket
from contextlib import ExitStack, closing

import pytest

from gossamer.ops.backup.aof_source import load_aof
from gossamer.ops.backup.archive import SegmentWriter, stream_folder
from gossamer.ops.backup.scratch import ScratchServer
from gossamer.ops.backup.unknown_commands import INTERPRETED
from gossamer.ops.common.client import encode
from gossamer.ops.common.progress import Progress
from gossamer.ops.data.dataset import DataError
from gossamer.ops.data.recorded_writes import Command, WriteScanner
from gossamer.ops.files.aof_reading import OpenAof
from gossamer.ops.stores.backup_records import backups_in, write_manifest
from gossamer.ops.stores.stores import open_location
from support.servers import ServerProcess, program_of, wait_until
from support.tools.archiving import archived_until, following, now_ms
from support.tools.data_path import AT_ONCE, SLOT, data, do, fails, library, succeeds

pytestmark = pytest.mark.processes
AOF = ["--appendonly", "yes", "--appendfsync", "always"]
STAMPED = ["--aof-timestamp-enabled", "yes"]
WRITERS = [
    ("gossamer", [*STAMPED, "--aof-checksum-enabled", "yes", "--safe-start-guard", "yes"]),
    pytest.param("redis-server-8.8", STAMPED, marks=pytest.mark.peers),
    pytest.param("valkey-server-9", STAMPED, marks=pytest.mark.peers),
]
IMPORT = f"CLUSTER SYNCSLOTS ESTABLISH SOURCE node NAME job SLOTSRANGE {SLOT} {SLOT}"


@pytest.fixture(scope="module")
def server():
    with ServerProcess("gossamer", AT_ONCE) as server:
        yield server


def logged(*commands):
    return b"".join(encode(each.split() if isinstance(each, str) else each) for each in commands)


def restored(server, *words):
    do(server, "FLUSHALL", "FUNCTION FLUSH")
    succeeds("restore", words[0], server, *words[1:])
    return data(server)


def recordings(server, folder, writes):
    """The words of a restore from an archive, and from an AOF, that have only these writes."""
    do(server, "FLUSHALL", "FUNCTION FLUSH")
    succeeds("backup", server, folder / "store")
    store = open_location(str(folder / "store"))
    [backup] = backups_in(store)
    backup.follows = backup.has_checkpoints = True
    write_manifest(store, backup, None)
    writer = SegmentWriter(store, stream_folder(backup.name, 0), backup.shards[0].offset, None)
    for start in range(0, len(writes), 7):
        writer.add(writes[start : start + 7], backup.ended_ms)
    writer.flush()
    writer.checkpoint(writer.now_ms, writer.offset)
    (folder / "data").mkdir()
    (folder / "data" / "appendonly.aof").write_bytes(writes)
    return [folder / "store", "--to", "latest"], [folder / "data"]


@pytest.mark.sample(1)
@pytest.mark.parametrize(("kind", "arguments"), WRITERS)
def test_an_archive_an_aof_and_an_undone_flush_give_the_writers_data(server, kind, arguments, tmp_path):
    with ServerProcess(kind, [*AT_ONCE, *AOF, *arguments]) as source:
        do(source, "SET base 1", "SET renewed 1 EX 9000", "SELECT 2", "RPUSH list a", "BGREWRITEAOF")
        source.wait_for_info(aof_rewrite_in_progress=0, aof_rewrite_scheduled=0)
        with following(source.port, tmp_path):
            do(
                source,
                library(),
                "set ex px",
                "SET lock 1 NX PX 9000000",
                "SET lock 2 KEEPTTL",
                "SETEX s 9000 1",
            )
            do(source, "MULTI", "INCR n", "SELECT 2", "RPUSH list b", "MOVE list 3", "EXEC", "SET n two")
            do(
                source,
                [
                    "EVAL",
                    "redis.call('select', 4) redis.call('sadd', 's', 1, 2, 3) redis.call('spop', 's')",
                    0,
                ],
            )
            do(source, "MULTI", "PEXPIRE renewed 200", "APPEND renewed 2", "PERSIST renewed", "EXEC")
            do(source, "HSET h a 1 b 2", "HEXPIRE h 9000 FIELDS 1 a", "XADD x * a 1", "XGROUP CREATE x g 0")
            do(source, "XREADGROUP GROUP g c STREAMS x >", "INCRBYFLOAT f 0.1", "SWAPDB 4 5", "PUBLISH c m")
            do(source, ["RESTORE", "copy", 9_000_000, do(source, "DUMP h")], "SET gone 1 PX 1")
            do(source, ["SET", "text", b"\r\n#TS:1\r\n" + logged("MULTI", "FLUSHALL")])
            wait_until(lambda: do(source, "GET gone") is None)
            archived_until(tmp_path, now_ms())
        wanted = restored(server, source, "--ttl", "keep")  # each product describes a stream in its own way
        assert wanted.keys() == data(source).keys()
        for words in ([tmp_path, "--to", "latest"], [source.directory / "appendonlydir"]):
            assert restored(server, *words, "--ttl", "keep") == wanted
            succeeds("compare", source, server)
        do(source, "FLUSHALL")
        assert restored(server, source.directory, "--undo-flush", "--save-removed", "none") == wanted


@pytest.mark.sample(2)
@pytest.mark.parametrize(
    ("writes", "keys"),
    [
        (["SET {b}1 1", "SET a 1", "SELECT 1", f"TRIMSLOTS RANGES 1 {SLOT} {SLOT}", "SET c 1"], "0a 1c"),
        (["MULTI", "SET {b}1 1", f"CLUSTER FLUSHSLOT {SLOT}", "SET {b}2 1", "EXEC"], "0{b}2"),
        ([IMPORT, "SET {b}1 1", "SET a 1", "CLUSTER SYNCSLOTS FINISH STATE FAILED NAME job"], "0a"),
        (["SET a 1", "MULTI", "SELECT 1", "SET b 1", "SFLUSH 0 16383"], "0a"),
        (["set a 1 nx ex 900", "SETEX b 900 1", "SET c 1", "expire c 900", "SET ex px"], "0a! 0b! 0c! 0ex"),
        (["SET a 1", "PEXPIREAT a 1", "APPEND a 2", "PERSIST a", "REPLCONF GETACK *", "PING"], "0a"),
    ],
)
def test_both_routes_interpret_a_write_in_the_same_way(server, tmp_path, writes, keys):
    for words in recordings(server, tmp_path, logged(*writes) + b"*3\r\n$3\r\nSET\r\n$1"):
        found = sorted(restored(server, *words).items())
        assert [f"{db}{key.decode()}{'!' * expires}" for (db, key), (_, expires) in found] == keys.split()


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    "writes", [["LPUSH a 1"], ["MULTI", "INCR b", "LPUSH a 1", "EXEC"], ["EXPIRE a soon"]]
)
def test_a_write_that_fails_ends_both_routes(server, tmp_path, writes):
    for source, *options in recordings(server, tmp_path, logged("SET a 1", *writes)):
        assert "the temporary server" in fails("restore", source, server, *options) and not data(server)


def test_the_advice_for_an_unknown_command_works_on_both_routes(server, tmp_path):
    program = shlex.join([*program_of("gossamer"), "--rename-command", "SET", "PUT"])
    for source, *options in recordings(server, tmp_path, logged("put a 1")):
        do(server, "FLUSHALL")
        assert "does not know (PUT)" in fails("restore", source, server, *options)
        assert restored(server, source, *options, "--replay-server", program) == {(0, b"a"): (b"1", False)}


def test_keys_of_an_aof_that_have_expired_since_are_left_out(server, tmp_path):
    (tmp_path / "appendonly.aof").write_bytes(logged("SET a 1 PXAT 1", "SET b 1"))
    assert list(restored(server, tmp_path, "--ttl", "drop")) == [(0, b"b")]


def test_each_file_of_an_aof_begins_in_database_0(server, tmp_path):
    (tmp_path / "a.aof.1.base.aof").write_bytes(logged("SELECT 3", "SET a 1"))
    (tmp_path / "a.aof.1.incr.aof").write_bytes(logged("SET b 1"))
    manifest = "file a.aof.1.base.aof seq 1 type b\nfile a.aof.1.incr.aof seq 1 type i\n"
    (tmp_path / "a.aof.manifest").write_text(manifest)
    assert sorted(restored(server, tmp_path)) == [(0, b"b"), (3, b"a")]
    (tmp_path / "a.aof.1.base.aof").write_bytes(logged("MULTI", "SET a 1"))
    assert "not the last one" in fails("restore", tmp_path, server, "--replace")


def test_a_length_that_swallows_later_commands_is_named(server, tmp_path):
    writes = logged("SET a 1", "SET b damaged", "SET c 1", "SET d 1").replace(b"$7", b"$700")
    (tmp_path / "appendonly.aof").write_bytes(writes)
    assert "with 2 commands after offset 27" in succeeds("restore", tmp_path, tmp_path / "out.rdb")


def test_an_open_aof_keeps_its_writes_while_its_server_appends_and_rewrites(tmp_path):
    (path := tmp_path / "appendonly.aof").write_bytes(writes := logged("SET a 1"))
    with closing(OpenAof(str(path))) as aof:
        with path.open("ab") as file:
            file.write(logged("DEL a"))
        os.unlink(path)
        pieces = [
            piece for _, pieces in aof.writes(WriteScanner(INTERPRETED), Progress()) for piece in pieces
        ]
    assert pieces[1:] == [writes] and not aof.torn


def test_an_aof_that_exceeds_the_memory_limit_is_refused(tmp_path):
    (path := tmp_path / "appendonly.aof").write_bytes(logged("SETRANGE a 9000000 1"))
    with ExitStack() as resources, pytest.raises(DataError, match="does not fit"):

        def start(directives):
            return resources.enter_context(ScratchServer("", directives))

        aof = resources.enter_context(closing(OpenAof(str(path))))
        load_aof(aof, start, resources, Progress(), memory_limit_bytes=8_000_000)


def test_the_pieces_do_not_depend_on_how_the_bytes_arrive():
    commands = ["SET a 1", "SELECT 2", "MULTI", "set a 1 px 5", "DEL a", "EXEC", "SET a 1 NX", "PING"]
    writes = b"#TS:7\r\n".join(map(logged, commands)) + logged("MULTI", "PING")
    chance = random.Random(1)
    for _ in range(50):
        scanner, position, text = WriteScanner(INTERPRETED), 0, b""
        while position < len(writes):
            scanner.feed(writes[position : (position := position + chance.randrange(1, 60))])
            for piece in scanner.pieces():
                is_command = isinstance(piece, Command)
                text += (
                    b"<%b %d %d>" % (piece.argv[0], piece.db_index, piece.earlier_writes)
                    if is_command
                    else piece
                )
        assert text == logged(*commands[:3]) + b"<SET 2 1>" + logged(*commands[4:7]) + b"<PING 2 3>"


def test_only_the_temporary_server_gets_the_data(tmp_path):
    (tmp_path / "appendonly.aof").write_bytes(logged("SET key private"))
    with ExitStack() as resources, socket.socket() as other:

        def start(directives):
            other.connect(("127.0.0.1", int(directives[2])))
            other.sendall(logged("AUTH guess", "PSYNC ? -1"))
            return resources.enter_context(ScratchServer("", directives))

        aof = resources.enter_context(closing(OpenAof(str(tmp_path / "appendonly.aof"))))
        with ExitStack() as link, pytest.raises(DataError, match="another process"):
            load_aof(aof, start, link, Progress())
        assert other.makefile("rb").read() == b"+OK\r\n"


def test_a_script_in_an_archive_is_replayed_with_a_warning_about_its_ttls(server, tmp_path):
    script = ["EVAL", "redis.call('SET', KEYS[1], 1, 'EX', 1000)", 1, "key"]
    (store, *options), _ = recordings(server, tmp_path, logged(script))
    assert "will expire too late" in succeeds("restore", store, server, *options)
    assert do(server, "GET key") == b"1"

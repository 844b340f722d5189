"""Files, DUMP payloads, full syncs and the file tools, between Gossamer and each current release."""

import json
import shutil

import pytest

from gossamer.cli.main import main
from interop.writes import fill
from support.servers import CURRENT_PEERS, ServerProcess, start_gossamer, start_peer, wait_until
from support.systems.replicas import attach, data_of

pytestmark = pytest.mark.peers
DIRECTIONS = pytest.mark.parametrize("direction", ["to Gossamer", "from Gossamer"])


@pytest.fixture(scope="module", params=CURRENT_PEERS)
def filled(request):
    """A real server, and Gossamer in its default mode, with the file version that Valkey needs."""
    compat = request.param
    version = ["--rdb-version", "80"] if compat.startswith("valkey") else []
    with (
        start_peer(compat, "--repl-diskless-sync-delay", "0") as peer,
        ServerProcess(
            "gossamer", ["--repl-diskless-sync-delay", "0", "--allow-newer-data", "yes", *version]
        ) as ours,
    ):
        for server in (peer, ours):
            fill(server, compat != "redis:7.2", compat == "redis:8.8")
        yield peer, ours


@pytest.fixture
def route(filled, direction):
    """The filled source, and the kind of server that is to get its data."""
    source, other = filled if direction == "to Gossamer" else filled[::-1]
    return source, other.kind


def saved(server):
    server.wait_for_info(
        rdb_bgsave_in_progress=0
    )  # the child of an earlier test's sync may not be reaped yet
    with server.client() as client:
        assert not client.call("SAVE").is_error
    return server.directory / "dump.rdb"


def loaded(kind, directory, *arguments):
    with ServerProcess(kind, arguments, directory=directory) as server:
        assert "CRITICAL" not in server.log_tail()
        return data_of(server)


def tool(*words):
    return main([str(word) for word in words])


@DIRECTIONS
def test_snapshot(route, tmp_path):
    source, kind = route
    shutil.copy(saved(source), tmp_path)
    assert loaded(kind, tmp_path) == data_of(source)


@pytest.mark.sample(6)
@DIRECTIONS
@pytest.mark.parametrize("preamble", ["yes", "no"])
def test_aof_directory(route, preamble, tmp_path):
    source, kind = route
    with source.client() as client:
        client.call("CONFIG", "SET", "aof-use-rdb-preamble", preamble, "appendonly", "yes")
        done = b"aof_rewrite_in_progress:0\r\naof_rewrite_scheduled:0"
        wait_until(lambda: done in client.call("INFO", "persistence").raw, 60)
        client.call("INCR", "after the rewrite")
        client.call("CONFIG", "SET", "appendonly", "no")
    shutil.copytree(source.directory / "appendonlydir", tmp_path / "appendonlydir")
    assert tool("check-aof", tmp_path / "appendonlydir" / "appendonly.aof.manifest") == 0
    assert loaded(kind, tmp_path, "--appendonly", "yes") == data_of(source)


@DIRECTIONS
def test_dump_payloads_and_full_sync(route):
    source, kind = route
    with ServerProcess(kind) as target, source.client() as reader, target.client() as writer:
        writer.call("FUNCTION", "RESTORE", reader.call("FUNCTION", "DUMP").value)
        for database in (0, 1):
            reader.call("SELECT", database)
            writer.call("SELECT", database)
            for key in reader.call("KEYS", "*").plain():
                expiry = max(reader.call("PEXPIRETIME", key).value, 0)
                writer.call("RESTORE", key, expiry, reader.call("DUMP", key).value, "ABSTTL")
        assert data_of(target) == data_of(source)
        writer.call("FLUSHALL")
        attach(target, source)
        assert data_of(target) == data_of(source)


@pytest.mark.sample(4)
@DIRECTIONS
def test_backup_and_restore(route, tmp_path):
    source, kind = route
    address = f"127.0.0.1:{source.port}"
    assert tool("backup", address, tmp_path / "synced") == 0
    assert tool("backup", address, tmp_path / "scanned", "--scan") == 0
    with ServerProcess(kind) as target, target.client() as client:
        for origin in (tmp_path / "synced", tmp_path / "scanned", address):
            assert tool("restore", origin, f"127.0.0.1:{target.port}", "--ttl", "keep") == 0
            assert data_of(target) == data_of(source)
            client.pipeline([("FLUSHALL",), ("FUNCTION", "FLUSH")])


def test_the_file_tools_read_every_key(filled, capfd):
    peer, _ = filled
    path, keys = saved(peer), len(data_of(peer)) - 1
    assert tool("rdb", "-c", "json", path) == 0
    assert sum(map(len, json.loads(capfd.readouterr().out))) == keys
    assert tool("rdb", "-c", "memory", path) == 0
    assert len(capfd.readouterr().out.splitlines()) == 1 + keys
    assert tool("rdb", path) == 0 and f"{keys} keys" in capfd.readouterr().out
    assert tool("check-rdb", path) == 0 and f"keys         {keys}" in capfd.readouterr().out
    assert tool("rdb", "diff", path, path) == 0


@pytest.mark.parametrize("kind", ["redis-server-8.6", "redis-server-8.8"])
def test_conversion_to_valkey_and_back(kind, tmp_path):
    with ServerProcess(kind) as source:
        fill(source, True, False)
        path = saved(source)
        for name, reader in (("valkey-9", "valkey-server-9"), (kind.replace("-server", ""), kind)):
            (tmp_path / name).mkdir()
            assert tool("rdb", "convert", path, tmp_path / name / "dump.rdb", "--to", name) == 0
            assert loaded(reader, tmp_path / name) == data_of(source)
            path = tmp_path / name / "dump.rdb"


def test_conversion_names_what_valkey_cannot_hold(tmp_path, capfd):
    with start_peer("redis:8.8") as source:
        fill(source, True, True)
        assert (
            tool("rdb", "convert", saved(source), tmp_path / "dump.rdb", "--to", "valkey-9", "--allow-loss")
            == 0
        )
        before, after = data_of(source), loaded("valkey-server-9", tmp_path)
    report = "".join(capfd.readouterr())
    changed = [key[1].decode() for key in before if before[key] != after.get(key)]
    assert len(changed) == 2 and all(key in report for key in changed)
    assert "released entries" in report


@pytest.mark.parametrize(("compat", "peer"), [("redis:7.2", "valkey:9.1"), ("valkey:9.1", "redis:8.8")])
def test_expiring_fields_reach_the_other_product_without_configuration(compat, peer):
    with start_peer(peer) as target, start_gossamer(compat) as source, source.client() as client:
        client.call("HSETEX", "h", "EX", 9000, "FIELDS", 1, "a", 1)
        assert client.call("MIGRATE", "127.0.0.1", target.port, "h", 0, 9000, "COPY").value == b"OK"
        assert data_of(target) == data_of(source)
        attach(target, source)
        assert data_of(target) == data_of(source)


@pytest.mark.parametrize("compat", ["redis:7.2", "valkey:9.1"])
def test_a_scan_holds_values_whose_payloads_have_different_versions(compat, tmp_path):
    with start_gossamer(compat, "--allow-newer-data", "yes") as source, source.client() as client:
        lines = ["SET s 1", "SELECT 1", "ARSET a 0 x", "HSETEX h EX 9000 FIELDS 1 a 1"]
        assert not any(reply.is_error for reply in client.pipeline([line.split() for line in lines]))
        assert tool("backup", f"127.0.0.1:{source.port}", tmp_path / "store", "--scan") == 0
        assert tool("restore", tmp_path / "store", tmp_path / "dump.rdb") == 0
        assert loaded("redis-server-8.8", tmp_path) == data_of(source)

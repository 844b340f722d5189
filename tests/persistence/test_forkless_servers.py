"""Forkless snapshots of real servers: Redis and Valkey load them, and a slow replica stops nobody."""

import shutil
import socket

import pytest

import gossamer
from gossamer.base import build
from gossamer.persistence.jobs import IMPORT_FROM_BYTES
from support.samples import data_set, module_data
from support.servers import start_gossamer, start_peer, wait_until
from support.systems.replicas import catch_up, data_of
from support.tools.data_path import do

FORKLESS = ("--bgsave-default-method", "forkless", "--repl-diskless-sync-delay", "0")
HELD = ("--rdb-key-save-delay", "1000000")


@pytest.mark.peers
@pytest.mark.parametrize(("compat", "diskless"), [("redis:8.8", "yes"), ("valkey:9.1", "no")])
def test_a_real_server_loads_a_save_and_a_full_sync_made_during_writes(compat, diskless):
    with (
        start_gossamer("redis:7.2", *FORKLESS, *HELD, "--repl-diskless-sync", diskless) as ours,
        ours.client() as client,
    ):
        data_set.fill(client)
        before = data_of(ours)
        assert not client.call("BGSAVE").is_error
        for number in range(30):
            data_set.change(client, number)
        assert ours.info()["rdb_current_bgsave_type"] == "forkless"
        ours.value("CONFIG", "SET", "rdb-key-save-delay", 0)
        ours.wait_for_info(rdb_last_bgsave_type="forkless", rdb_last_bgsave_status="ok")
        with start_peer(compat) as peer, peer.client() as theirs:
            shutil.copy(ours.directory / "dump.rdb", peer.directory)
            assert not theirs.call("DEBUG", "RELOAD", "NOSAVE").is_error
            assert data_of(peer) == before

            ours.value("CONFIG", "SET", "rdb-key-save-delay", 1_000_000)
            theirs.call("REPLICAOF", "127.0.0.1", ours.port)
            ours.wait_for_info(rdb_current_bgsave_type="forkless")
            for number in range(30, 60):
                data_set.change(client, number)
            ours.value("CONFIG", "SET", "rdb-key-save-delay", 0)
            peer.wait_for_info(master_link_status="up")
            catch_up(client)
            assert data_of(peer) == data_of(ours)
        assert ours.info()["total_forks"] == "0"


@pytest.mark.peers
def test_a_replica_that_lacks_a_module_keeps_its_data():
    with start_gossamer("redis:7.2", *FORKLESS) as ours, start_peer("valkey:9.1") as peer:
        ours.value("DEBUG", "POPULATE", 2000)
        ours.value("BF.ADD", "filter", "a")
        peer.value("SET", "own", 1)
        peer.value("REPLICAOF", "127.0.0.1", ours.port)
        ours.wait_for_log("Cannot send the data set")
        assert peer.value("KEYS", "*") == [b"own"]


@pytest.mark.processes
def test_a_replica_that_does_not_read_neither_stops_writes_nor_fills_memory():
    with start_gossamer("redis:7.2", *FORKLESS, "--rdbcompression", "no") as ours, ours.client() as client:
        client.call("DEBUG", "POPULATE", 2000, "key", 20_000)
        with socket.create_connection(("127.0.0.1", ours.port)) as replica:
            replica.sendall(b"REPLCONF capa eof\r\n")
            assert replica.recv(100) == b"+OK\r\n"
            replica.sendall(b"PSYNC ? -1\r\n")
            ours.wait_for_info(rdb_current_bgsave_type="forkless")
            assert not any(
                reply.is_error for reply in client.pipeline([("SET", f"key:{n}", 1) for n in range(2000)])
            )
            wait_until(
                lambda: sum(file.stat().st_size for file in ours.directory.glob("*.spool")) > 20_000_000
            )
        ours.wait_for_info(rdb_bgsave_in_progress=0)
        wait_until(lambda: not list(ours.directory.glob("temp-*")))  # a background thread removes them


def test_a_filling_buffer_hurries_a_full_sync_and_its_overflow_does_not_lower_the_version():
    options = {
        "bgsave_default_method": "forkless",
        "rdb_key_save_delay": 1_000_000,
        "repl_backlog_size": 16384,
    }
    with gossamer.Server(replicas=1, enable_debug_command="yes", **options) as server:
        server.execute("CONFIG", "SET", "client-output-buffer-limit", "replica 800000 0 0")
        server.client().mset(dict.fromkeys(range(2000), 1))
        server.execute("DEBUG", "CHANGE-REPL-ID")
        server.execute("CLIENT", "KILL", "TYPE", "replica")
        jobs = server.running().server.persistence.jobs
        snapshot = wait_until(lambda: jobs.forkless)
        assert not snapshot.is_hurried
        server.execute("SET", "k", "x" * 200_000)
        wait_until(lambda: snapshot.is_hurried)
        server.execute("SET", "k", "x" * 800_000)
        wait_until(lambda: jobs.forkless not in (None, snapshot))
        assert [line for line in server.log if "did not acknowledge" in line] == []


@pytest.mark.processes
def test_a_save_follows_a_change_of_directory(tmp_path):
    with start_gossamer("redis:7.2", *FORKLESS, *HELD, "--enable-protected-configs", "yes") as ours:
        ours.value("DEBUG", "POPULATE", 1000)
        ours.value("BGSAVE")
        ours.value("CONFIG", "SET", "dir", str(tmp_path), "rdb-key-save-delay", 0)
        ours.wait_for_info(rdb_changes_since_last_save=0, rdb_last_bgsave_status="ok")
        assert (tmp_path / "dump.rdb").exists() and list(ours.directory.glob("*.rdb")) == []


@pytest.mark.processes
def test_a_replica_gets_module_values_and_indexes():
    with start_gossamer("redis:7.2", *FORKLESS, *HELD) as ours, start_gossamer("redis:7.2") as replica:
        for request in module_data.INDEXES + module_data.KEYS + module_data.VECTOR_SET:
            do(ours, request)
        ours.value("DEBUG", "POPULATE", 1000)
        replica.value("REPLICAOF", "127.0.0.1", ours.port)
        ours.wait_for_info(rdb_current_bgsave_type="forkless")
        for request in module_data.CHANGES:
            if request not in ("MULTI", "EXEC"):
                do(ours, request)
        ours.value("CONFIG", "SET", "rdb-key-save-delay", 0)
        replica.wait_for_info(master_link_status="up")
        with ours.client() as client:
            catch_up(client)
        assert module_data.view(replica) == module_data.view(ours)


@pytest.mark.processes
@pytest.mark.parametrize("count", [1, 5000])
def test_a_held_write_runs_although_its_client_has_ended_its_input(count):
    with start_gossamer("redis:7.2", *FORKLESS) as ours, ours.client(timeout_s=120) as client:
        client.send_raw(b"SETRANGE large 9999999 x\r\nBGSAVE\r\nAPPEND large y\r\n" + b"INCR n\r\n" * count)
        client.socket.shutdown(socket.SHUT_WR)
        assert [each.plain() for each in client.read_to_end()[2:]] == [10_000_001, *range(1, count + 1)]


def test_the_test_kit_can_save_without_a_fork(tmp_path):
    with gossamer.Server(dir=str(tmp_path), bgsave_default_method="forkless", save="") as server:
        client = server.client()
        client.set("large", b"x" * 1_000_000)
        client.pipeline(transaction=False).bgsave().append("large", "y").execute()
        wait_until(lambda: client.info("persistence")["rdb_last_bgsave_type"] == "forkless")
    with gossamer.Server(dir=str(tmp_path)) as server:
        assert server.client().strlen("large") == 1_000_000


@pytest.mark.processes
def test_a_server_with_much_data_has_imported_what_its_first_snapshot_needs(monkeypatch):
    monkeypatch.setenv("PYTHONPROFILEIMPORTTIME", "1")
    with start_gossamer("redis:7.2", *FORKLESS) as ours:
        for number in range(IMPORT_FROM_BYTES >> 20):
            ours.value("SETRANGE", number, 1 << 20, "x")
        ours.info()
        wait_until(lambda: " _queue\n" in ours.log_tail(1 << 20), what="the last import")
        if build.mode() == "interpreted":  # it would compress them for minutes
            ours.value("DEL", *range(2, IMPORT_FROM_BYTES >> 20))
        imports = ours.log_tail(1 << 20).count("import time:")
        ours.value("BGSAVE")
        ours.wait_for_info(rdb_changes_since_last_save=0, rdb_last_bgsave_type="forkless")
        assert ours.log_tail(1 << 20).count("import time:") == imports

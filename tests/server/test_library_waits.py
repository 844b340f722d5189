"""A server answers other clients while it imports NumPy or faiss."""

import os
import struct
from pathlib import Path

import pytest

from support import servers
from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses

pytestmark = pytest.mark.processes

VADD = "VADD set VALUES 2 1 2 element".split()
CREATE = "FT.CREATE index SCHEMA v VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2".split()
# Takes the place of a library. While a server's directory has the file `closed`, its import does not end.
GATE = """
import os, sys, time
open(__name__ + ".began", "w").close()
while os.path.exists("closed"):
    time.sleep(0.005)
path = sys.path
sys.path = [each for each in path if each != os.path.dirname(__file__)]
del sys.modules[__name__]
__import__(__name__)
sys.path = path
"""


@pytest.fixture(autouse=True)
def gates(tmp_path, monkeypatch):
    for library in ("numpy", "faiss"):
        (tmp_path / f"{library}.py").write_text(GATE)
    environment = servers.server_environment()
    environment["PYTHONPATH"] = os.pathsep.join([str(tmp_path), environment.get("PYTHONPATH", "")])
    monkeypatch.setattr(servers, "server_environment", environment.copy)
    monkeypatch.setattr(ServerProcess, "fork_server", None)


def close_gate(server: ServerProcess) -> Path:
    gate = server.directory / "closed"
    gate.touch()
    return gate


def wait_for_import(server: ServerProcess, library: str = "numpy") -> None:
    wait_until((server.directory / f"{library}.began").exists, what=f"the import of {library}")


def has_vectors(server: ServerProcess) -> bool:
    return server.value("EXISTS", "set") == 1 or server.value("FT._LIST") == [b"index"]


def test_requests_wait_in_order_and_faiss_is_imported_in_the_background_too():
    with ServerProcess("gossamer") as server, server.client() as one, server.client() as other:
        gate = close_gate(server)
        assert server.value(*"FT.CREATE words PREFIX 1 vector SCHEMA vector TEXT".split()) == b"OK"
        assert not (server.directory / "numpy.began").exists()
        for request in (["MULTI"], VADD, ["EXEC"], ["EXISTS", "set"]):
            one.send(*request)
        other.send(*CREATE)
        wait_for_import(server)
        assert server.value("EXISTS", "set") == 0
        gate.unlink()
        assert [one.read().plain() for _ in range(4)] == [b"OK", b"QUEUED", [1], 1]
        assert other.read().plain() == b"OK"
        gate.touch()
        one.pipeline(["HSET", n, "v", struct.pack("2f", n, 0)] for n in range(2000))
        wait_for_import(server, "faiss")
        query = ["*=>[KNN 1 @v $q]", "NOCONTENT", "PARAMS", 2, "q", struct.pack("2f", 7, 0), "DIALECT", 2]
        assert server.value("FT.SEARCH", "index", *query) == [1, b"7"]
        gate.unlink()
        wait_until(lambda: server.info("everything")["search_vectors_backlog"] == "0", what="the graph")


def test_a_failed_import_is_reported_to_the_client(tmp_path):
    (tmp_path / "numpy.py").write_text("raise ModuleNotFoundError(name='numpy')")
    with ServerProcess("gossamer") as server:
        assert b"the library numpy is not installed" in server.value(*VADD)


@pytest.mark.parametrize("write", [VADD, CREATE])
def test_a_replica_answers_while_its_primarys_write_waits(write):
    with (
        ServerProcess("gossamer", ["--repl-diskless-sync-delay", "0"]) as primary,
        ServerProcess("gossamer", ["--replicaof", "127.0.0.1", str(primary.port)]) as replica,
        primary.client() as client,
    ):
        gate = close_gate(replica)
        replica.wait_for_info(master_link_status="up")
        client.pipeline([["MULTI"], write, ["EXPIRE", "set", 1000], ["EXEC"], ["SET", "after", 1]])
        wait_for_import(replica)
        assert replica.info("replication")["role"] == "slave"
        gate.unlink()
        wait_until(lambda: replica.value("GET", "after") == b"1", what="the later write")
        assert has_vectors(replica) and replica.value("TTL", "after") == -1
        assert replica.value("PEXPIRETIME", "set") == primary.value("PEXPIRETIME", "set")
        assert primary.info("stats")["sync_full"] == "1"


def requests_of_other_shards(node):
    return node.info("commandstats").get("cmdstat_replconf", "").partition(",")[0]


def test_another_shard_answers_while_a_definition_waits():
    with ClusterOfProcesses(["gossamer"], shards=2) as cluster:
        first, second = cluster.nodes
        gate = close_gate(second)
        with first.client() as client:
            wait_until(
                lambda: not client.call(*"FT.CREATE words SCHEMA t TEXT".split()).is_error, what="an index"
            )
            before = requests_of_other_shards(first)
            client.send(*CREATE)
            wait_for_import(second)
            wait_until(
                lambda: requests_of_other_shards(first) != before, what="the other shard's own request"
            )
            second.value("PING")  # by now it has the answer
            assert second.value("FT._LIST") == [b"words"]
            gate.unlink()
            assert client.read().plain() == b"OK"
        assert b"index" in second.value("FT._LIST")

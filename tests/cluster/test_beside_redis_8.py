"""Slots and whole shards move between Redis 8.8 and Gossamer while a client writes."""

import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from support.servers import packaged_program, wait_until
from support.systems.cluster_load import tag_of
from support.systems.clusters import ClusterOfProcesses
from support.tools.manager import run

pytestmark = pytest.mark.peers
REDIS = "redis-server-8.8"
OPTIONS = ["--repl-diskless-sync-delay", "0"]
LONG_S = 60
KEY = tag_of(0)


@pytest.fixture(autouse=True)
def journals(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


@pytest.fixture(scope="module")
def cluster():
    with ClusterOfProcesses([REDIS, "gossamer"], 2, 0, OPTIONS, compat="redis:8.8") as running:
        yield running


def at(cluster, index):
    return f"127.0.0.1:{cluster.nodes[index].port}"


@contextmanager
def writing(nodes):
    """Add members to a set in slot 0, following redirections. Afterwards it must have all that were acknowledged."""
    clients = {b"%d" % node.port: node.client(timeout_s=LONG_S) for node in nodes}
    written, done = set(), threading.Event()

    def call(*words):
        for client in clients.values():
            reply = client.call(*words)
            if reply.raw.startswith(b"-ASK"):
                reply = clients[reply.raw.strip().rpartition(b":")[2]].pipeline([("ASKING",), words])[1]
            if not reply.is_error:
                return reply
        return None

    def write():
        while not done.wait(0.005):
            member = b"%d" % len(written)
            if call("SADD", KEY, member) is not None:
                written.add(member)

    call("DEL", KEY)
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            wait_until(lambda: written, LONG_S, "the first write")
            yield
            before = len(written)
            wait_until(lambda: len(written) > before or writer.done(), LONG_S, "a write afterwards")
        finally:
            done.set()
        writer.result()
    assert set(call("SMEMBERS", KEY).plain()) == written
    for client in clients.values():
        client.close()


def redis_cli(*words):
    command = [packaged_program(REDIS, "cli"), "--cluster", *words, "--cluster-yes"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=LONG_S, check=False)
    return done.returncode, done.stdout, done.stderr


def our_tool(*words):
    return run([*words, "--yes"])


def reshard(tool, cluster, source):
    wait_until(lambda: run(["check", at(cluster, 0)])[0] == 0, LONG_S, "agreement")
    ends = ["--cluster-from", cluster.node_id(source), "--cluster-to", cluster.node_id(1 - source)]
    return tool("reshard", at(cluster, 0), *ends, "--cluster-slots", "1")


def await_failure(cluster, index):
    status = ("CLUSTER", "MIGRATION", "STATUS", "ALL")
    with cluster.nodes[index].client() as client:
        wait_until(lambda: b"failed" in client.call(*status).plain()[0], LONG_S, "a failed migration")


@pytest.mark.parametrize("tool", [our_tool, redis_cli])
def test_atomic_migration_fails_cleanly_and_a_reshard_works(cluster, tool):
    with writing(cluster.nodes):
        for source, target in ((0, 1), (1, 0)):
            assert cluster.call(target, "CLUSTER", "MIGRATION", "IMPORT", 0, 0).startswith(b"$")
            await_failure(cluster, target)
            if source == 1:
                cluster.call(1, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", cluster.node_id(0))
                await_failure(cluster, 1)
                # Redis retries its import, deleting the slot's keys each time, so none may go there.
                refused = reshard(tool, cluster, source)
                assert refused[0] == 1 and "CLUSTER MIGRATION CANCEL" in refused[1], refused
                assert cluster.call(0, "CLUSTER", "MIGRATION", "CANCEL", "ALL") == b":1\r\n"
            assert cluster.call(source, "EXISTS", KEY) == b":1\r\n"
            result = reshard(tool, cluster, source)
            assert result[0] == 0, result
            assert cluster.call(target, "EXISTS", KEY) == b":1\r\n"


def test_a_live_cluster_moves_to_gossamer_and_back():
    with (
        ClusterOfProcesses([REDIS], 1, 0, OPTIONS) as old,
        ClusterOfProcesses(["gossamer", REDIS], 2, 0, OPTIONS, join=False) as new,
        writing(old.nodes + new.nodes),
    ):
        for seed, index in ((at(old, 0), 0), (at(new, 0), 1)):
            result = our_tool("move", seed, "--to", at(new, index))
            assert result[0] == 0, result
            assert new.call(index, "EXISTS", KEY) == b":1\r\n"


def test_redis_cli_replaces_a_live_primary_in_both_directions():
    with (
        ClusterOfProcesses([REDIS], 1, 0, OPTIONS) as old,
        ClusterOfProcesses(["gossamer"], 1, 0, OPTIONS, join=False) as new,
        writing(old.nodes + new.nodes),
    ):
        result = redis_cli("add-node", at(new, 0), at(old, 0), "--cluster-slave")
        assert result[0] == 0, result
        for replica, primary in ((new, old), (old, new)):
            wait_until(lambda r=replica: b"link_status:up" in r.call(0, "INFO"), LONG_S, "the replica")
            wait_until(lambda p=primary: b"slave" in p.call(0, "CLUSTER", "NODES"), LONG_S, "its new role")
            assert replica.call(0, "CLUSTER", "FAILOVER") == b"+OK\r\n"
            wait_until(lambda r=replica: r.call(0, "EXISTS", KEY) == b":1\r\n", LONG_S, "the failover")

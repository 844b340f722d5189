"""Slots and shards whose data fits under maxmemory only while it is compressed."""

import pytest

from support.samples.compressible import (
    COMPRESSING,
    LIMIT_BYTES,
    QUICK,
    assert_fits,
    await_compression,
    held_by,
    records,
    write,
)
from support.servers import ServerProcess, free_port
from support.systems.cluster_load import tag_of
from support.systems.clusters import ClusterOfProcesses
from support.tools.data_path import at, do
from support.tools.manager import run

pytestmark = pytest.mark.processes

SLOTS = 16
RECORDS = {
    b"{%b}%b" % (tag_of(n % SLOTS).encode(), key): value for n, (key, value) in enumerate(records().items())
}


@pytest.fixture(autouse=True)
def journals(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


def reshard(cluster, source, target, *options):
    ends = ["--from", cluster.node_id(source), "--to", cluster.node_id(target)]
    status, output, errors = run(
        ["reshard", at(cluster.nodes[0]), *ends, "--slots", str(SLOTS), "--yes", *options]
    )
    return status, output + errors


def test_slots_move_to_a_target_that_compresses_and_to_no_other_of_that_size():
    with ClusterOfProcesses(["gossamer"], 2, 0, [*QUICK, "--maxmemory-policy", "allkeys-lru"]) as cluster:
        first, second = cluster.nodes
        write(first, RECORDS)
        do(second, ["CONFIG", "SET", "maxmemory", LIMIT_BYTES, "value-compression", "yes"])
        status, output = reshard(cluster, 0, 1, "--no-atomic")
        assert status == 0 and "only if they compress well" in output, output
        assert_fits(second, RECORDS)

        await_compression(second)
        do(first, ["CONFIG", "SET", "maxmemory", LIMIT_BYTES])
        status, output = reshard(cluster, 1, 0)
        assert status == 1 and "uncompressed" in output and not held_by(first), output

        do(first, "CONFIG SET value-compression yes maxmemory-policy noeviction")
        status, output = reshard(cluster, 1, 0, "--atomic")
        assert status == 0 and "WARNING" not in output, output
        assert_fits(first, RECORDS)


@pytest.mark.peers
def test_a_cluster_does_not_move_to_a_redis_that_is_too_small():
    options = [
        "--cluster-enabled",
        "yes",
        "--cluster-port",
        str(free_port()),
        "--maxmemory",
        str(LIMIT_BYTES),
    ]
    with (
        ClusterOfProcesses(["gossamer"], 1, 0, [*QUICK, *COMPRESSING]) as cluster,
        ServerProcess("redis-server-8.8", options) as redis,
    ):
        (old,) = cluster.nodes
        write(old, RECORDS)
        await_compression(old)
        status, output, errors = run(["move", at(old), "--to", at(redis), "--yes"])
        assert status == 1 and "without value-compression" in output + errors
        assert cluster.known(0) == 1 and held_by(old) == RECORDS
        status, _, errors = run(["add-node", at(redis), at(old), "--replica", "--dry-run"])
        assert status == 0 and "without value-compression" in errors
        do(redis, "CONFIG SET maxmemory 20mb")
        assert run(["move", at(old), "--to", at(redis), "--dry-run"])[0] == 0

"""Copies made in steps: of slots with large values or many keys, and a forkless save while slots are deleted."""

import os
import random
import sys
from pathlib import Path

import pytest

from support.sanitizer import SANITIZED
from support.servers import wait_until
from support.systems.cluster_load import tag_of
from support.systems.clusters import ClusterOfProcesses
from support.tools.data_path import do

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def cluster():
    with ClusterOfProcesses(
        ["gossamer", "gossamer"], shards=2, arguments=["--enable-debug-command", "yes"]
    ) as cluster:
        for index in cluster.indices():
            cluster.call(index, "CONFIG", "SET", "cluster-node-timeout", 600_000)
        yield cluster


def test_a_slot_with_large_values_and_many_keys_moves_with_every_write(cluster):
    rng = random.Random(1)
    tag = f"{{{tag_of(7)}}}"
    counts = dict.fromkeys(range(6000), 0)
    elements = [rng.randbytes(500) for _ in range(3000)]
    text = rng.randbytes(2_000_000)
    with cluster.nodes[0].client() as source, cluster.nodes[1].client() as target:
        source.pipeline([("SET", f"{tag}{n}", 0) for n in counts])
        source.pipeline([("RPUSH", tag + "list", *elements), ("SET", tag + "text", text, "EX", 9000)])
        source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 7, 7, "NODE", cluster.node_id(1))

        def write(*words):
            """False once the slot has moved."""
            while (reply := source.call(*words)).raw.startswith(b"-TRYAGAIN"):
                pass
            assert not reply.is_error or reply.raw.startswith(b"-MOVED"), reply.raw
            return not reply.is_error

        def write_some():
            nonlocal text
            for _ in range(20):
                old, new = rng.sample(range(7000), 2)
                if not write("INCR", f"{tag}{old}"):
                    return True
                counts[old] = counts.get(old, 0) + 1
                if write("RENAME", f"{tag}{old}", f"{tag}{new}"):
                    counts[new] = counts.pop(old)
                if write("RPUSH", tag + "list", old):
                    elements.append(b"%d" % old)
                if write("EVAL", "return redis.call('APPEND', ARGV[1], 'x')", 1, tag, tag + "text"):
                    text += b"x"
            return False

        wait_until(write_some, 120, "the move")
        wait_until(lambda: not target.call("EXISTS", tag).is_error)
        assert target.call("CLUSTER", "COUNTKEYSINSLOT", 7).value == len(counts) + 2
        assert target.call("MGET", *[f"{tag}{n}" for n in counts]).plain() == [
            b"%d" % n for n in counts.values()
        ]
        assert target.call("LRANGE", tag + "list", 0, -1).plain() == elements
        assert target.call("GET", tag + "text").value == text and target.call("TTL", tag + "text").value > 0


def test_a_forkless_save_keeps_the_keys_of_slots_that_are_deleted_meanwhile(cluster):
    node = cluster.nodes[0]
    keys = [f"{{{tag_of(slot)}}}{n}".encode() for slot in (100, 101) for n in range(300)]
    with node.client() as client:
        client.pipeline([("SET", key, 1) for key in keys])
        client.call("CONFIG", "SET", "bgsave-default-method", "forkless", "rdb-key-save-delay", 1_000_000)
        requests = [
            ("BGSAVE",),
            ("CLUSTER", "FLUSHSLOT", 100),
            ("CLUSTER", "DELSLOTS", 101),
            ("TRIMSLOTS", "RANGES", 1, 101, 101),
        ]
        assert [reply.raw for reply in client.pipeline(requests) if reply.is_error] == []
        assert [client.call("CLUSTER", "COUNTKEYSINSLOT", slot).value for slot in (100, 101)] == [0, 0]
        client.call("CLUSTER", "ADDSLOTS", 101)
        client.call("CONFIG", "SET", "rdb-key-save-delay", 0)
    node.wait_for_info(rdb_last_bgsave_type="forkless", rdb_last_bgsave_status="ok")
    saved = (node.directory / "dump.rdb").read_bytes()
    assert [key for key in keys if bytes([len(key)]) + key not in saved] == []


MEGABYTES = 16
LARGE_VALUES = {
    "stream": [
        *(("XADD", "KEY", f"{n + 1}-0", "f", b"v" * 100_000) for n in range(10 * MEGABYTES)),
        "XGROUP CREATE KEY g 0",
        "XREADGROUP GROUP g c COUNT 3 STREAMS KEY >",
        "XDEL KEY 2-0",
    ],
    "bloom": [f"BF.RESERVE KEY 0.001 {500_000 * MEGABYTES}", "BF.MADD KEY a b"],
    "count-min": [f"CMS.INITBYDIM KEY {65_536 * MEGABYTES} 4", "CMS.INCRBY KEY a 7"],
    "element": [("RPUSH", "KEY", "a", b"v" * 700_000, "b")],
    "json": [("JSON.SET", "KEY", "$", f'{{"n":1,"s":"{"v" * 700_000}"}}')],
}


def status_bytes(node, name):
    return int(Path(f"/proc/{node.pid}/status").read_text().partition(f"{name}:")[2].split()[0]) * 1024


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.parametrize(("slot", "kind"), list(enumerate(LARGE_VALUES, 200)))
def test_a_large_value_moves_without_a_copy_and_other_writes_follow_it(cluster, slot, kind):
    node, key, counter = cluster.nodes[0], f"{{{tag_of(slot)}}}large", f"{{{tag_of(slot)}}}n"
    requests = [each.split() if isinstance(each, str) else each for each in LARGE_VALUES[kind]]
    with node.client() as source, cluster.nodes[1].client() as target:
        for request in [*requests, ("PEXPIREAT", "KEY", 9 * 10**12), ("DUMP", counter)]:
            assert not source.call(*[key if word == "KEY" else word for word in request]).is_error
        digest = source.call("DEBUG", "DIGEST-VALUE", key).raw
        pending = source.call("XPENDING", key, "g").raw
        source.call("MEMORY", "PURGE")
        Path(f"/proc/{node.pid}/clear_refs").write_text("5")  # resets VmHWM
        before = status_bytes(node, "VmHWM")
        source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", cluster.node_id(1))
        count = 0
        while not (reply := source.call("INCR", counter)).raw.startswith(b"-MOVED"):
            count += not reply.is_error
            jobs = source.call("CLUSTER", "GETSLOTMIGRATIONS").raw
            assert b"failed" not in jobs, jobs
        if not SANITIZED:  # the sanitizer keeps freed memory
            assert status_bytes(node, "VmHWM") - before < MEGABYTES << 19
        wait_until(lambda: not target.call("EXISTS", key).is_error)
        assert target.call("DEBUG", "DIGEST-VALUE", key).raw == digest
        assert target.call("XPENDING", key, "g").raw == pending
        assert target.call("PEXPIRETIME", key).value == 9 * 10**12
        assert target.call("INCR", counter).value == count + 1


@pytest.mark.skipif(sys.platform != "linux", reason="stalls a file by making it a FIFO")
def test_an_import_waits_for_a_stalled_rewrite_whose_cancellation_does_not_wait(cluster):
    source, target = cluster.nodes
    keys, value = [f"{{{tag_of(300)}}}{n}" for n in range(80)], b"v" * 50_000
    stalled = target.directory / f"temp-rewriteaof-bg-{target.pid}.aof"
    os.mkfifo(stalled)
    reader = os.open(stalled, os.O_RDONLY | os.O_NONBLOCK)
    try:
        do(source, *[("SET", key, value * 2) for key in keys])
        do(target, "FLUSHALL", *[("SET", f"{{{tag_of(16000)}}}{n}", value) for n in range(80)])
        do(target, "CONFIG SET bgsave-default-method forkless rdbcompression no")
        do(target, "CONFIG SET appendonly yes", "FLUSHDB")
        do(source, ("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 300, 300, "NODE", cluster.node_id(1)))
        target.wait_for_info(blocked_clients=1)
        do(target, "CONFIG SET appendonly no")
        wait_until(lambda: not target.call("EXISTS", keys[0]).is_error)
        assert target.value("MGET", *keys) == [value * 2] * len(keys)
    finally:
        os.close(reader)
    wait_until(lambda: not stalled.exists())

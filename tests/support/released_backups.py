"""The part of `released_files.py` that writes the stores of sources that lost keys, and what restores leave behind.

It runs on the tools' simulator, as most of its tests do, so the addresses and times in the files stay valid.
"""

import contextlib
from binascii import crc_hqx
from unittest import mock

from gossamer.ops.common import runtime
from sim.tools.as_processes import simulated_processes
from support.released_clusters import store as store_cluster
from support.servers import ServerProcess
from support.systems.clusters import ClusterOfProcesses
from support.tools.archiving import archived_until, following, now_ms
from support.tools.data_path import AT_ONCE, do, fails, succeeds, tool

LATER_MS = 4_000_000_000_000
SLOTS = {key: crc_hqx(key.encode(), 0) % 16384 for key in (f"key:{number}" for number in range(240))}


def keys_in(first, last):
    return [key for key, slot in SLOTS.items() if first <= slot <= last]


SHARD_KEYS = keys_in(0, 8191), keys_in(8192, 16383)
LOST_KEYS = keys_in(0, 3499)  # under half of the first shard's, so that only the counts by slot show the loss
MOVED_KEY = SHARD_KEYS[0][0]
OVERWRITTEN_KEYS = [keys[0] for keys in SHARD_KEYS]


def strings(keys, db=0):
    """What `data` returns for keys that `fill` has written."""
    return {(db, key.encode()): (key.encode(), False) for key in keys}


def fill(server, keys, db=0):
    do(server, ["SELECT", db], *[["SET", key, key] for key in keys])


ORDERS, USERS, NEW = (
    [f"{name}:{number}" for number in range(count)]
    for name, count in (("order", 40), ("user", 15), ("new", 50))
)
SERVER_DATA = strings(ORDERS) | strings(USERS, 3)
CLUSTER_DATA = strings(SLOTS)


@contextlib.contextmanager
def filled_server():
    with simulated_processes(), ServerProcess("gossamer", AT_ONCE) as server:
        fill(server, ORDERS)
        fill(server, USERS, 3)
        yield server


@contextlib.contextmanager
def filled_cluster():
    with simulated_processes(), ClusterOfProcesses(["gossamer"], 2, 0, AT_ONCE) as cluster:
        for node, keys in zip(cluster.nodes, SHARD_KEYS, strict=True):
            fill(node, keys)
        yield cluster


def start_empty(server):
    server.crash()
    for snapshot in server.directory.glob("*.rdb"):
        snapshot.unlink()
    server.start()


def flush_and_refill(server):
    do(server, "FLUSHALL")
    fill(server, NEW)
    fill(server, NEW, 3)


SERVER_LOSSES = {
    "flush": lambda server: do(server, "FLUSHALL"),
    "flushed-database": lambda server: do(server, "SELECT 3", "FLUSHDB"),
    "refilled": flush_and_refill,
    "empty-start": start_empty,
    "deleted-keys": lambda server: do(server, ["DEL", *ORDERS]),
}
CLUSTER_LOSSES = {
    "flushed-shard": lambda nodes: do(nodes[1], "FLUSHALL"),
    "empty-start-of-shard": lambda nodes: start_empty(nodes[1]),
    "lost-slots": lambda nodes: do(nodes[0], *[["DEL", key] for key in LOST_KEYS]),
}


def back_up_around(loss, system, source, store):
    """One backup before the loss, and two after it, so that the last census has inherited its drops."""
    succeeds("backup", source, store)
    runtime.sleep(10)
    loss(system)
    for _ in range(2):
        runtime.sleep(10)
        status, output = tool("backup", source, store)
        assert status in (0, 3), output


def write_losses(directory):
    for name, loss in SERVER_LOSSES.items():
        with filled_server() as server:
            back_up_around(loss, server, server, directory / name)
    for name, loss in CLUSTER_LOSSES.items():
        with filled_cluster() as cluster:
            back_up_around(loss, cluster.nodes, cluster.nodes[0], directory / name)


def write_archived_shard_flushes(store):
    """A slot moves to shard 2. Then shard 1 is flushed, MOVED_KEY changes, and shard 2 is flushed."""
    with filled_cluster() as cluster, following(cluster.nodes[0].port, store):
        (first, second), slot = cluster.nodes, SLOTS[MOVED_KEY]
        runtime.sleep(3)
        do(second, f"CLUSTER SETSLOT {slot} IMPORTING {cluster.node_id(0)}")
        do(first, f"CLUSTER SETSLOT {slot} MIGRATING {cluster.node_id(1)}")
        do(first, ["MIGRATE", "127.0.0.1", second.port, "", 0, 9000, "KEYS", *keys_in(slot, slot)])
        for node in second, first:
            do(node, f"CLUSTER SETSLOT {slot} NODE {cluster.node_id(1)}")
        for node, line in (first, "FLUSHALL"), (second, f"SET {MOVED_KEY} later"), (second, "FLUSHALL"):
            runtime.sleep(3)
            do(node, line)
        archived_until(store, now_ms() + 2000)


def write_stale_backup(store):
    """Two backups of a replica. Before the second, it got the key `last`, and its primary crashed."""
    with filled_server() as primary:
        with ServerProcess("gossamer", [*AT_ONCE, "--replicaof", "127.0.0.1", str(primary.port)]) as replica:
            replica.wait_for_info(master_link_status="up")
            succeeds("backup", replica, store, "--system", "orders")
            do(primary, "SET last last", "WAIT 1 0")
            primary.crash()
            runtime.sleep(100)
            fails("backup", replica, store, "--system", "orders", status=3)


def interrupt_restore(batches, *words):
    """Press Ctrl-C when the restore has written that many batches of keys."""
    from gossamer.ops.data.writer import KeyWriter  # only the recorded release needs to have it

    submit, left = KeyWriter.submit, list(range(batches))

    def interrupting(writer, entries):
        if not left:
            raise KeyboardInterrupt
        submit(writer, entries)
        left.pop()

    with mock.patch.object(KeyWriter, "submit", interrupting):
        fails("restore", *words, status=130)


def write_interrupted_restore(directory, *options):
    """A cluster of one node has got one of the two shards of a backup. The store then gets a newer backup.

    With options, the target had OVERWRITTEN_KEYS with another value, and the key `own`.
    """
    store = directory / "store"
    with (
        filled_cluster() as source,
        ClusterOfProcesses(["gossamer"], 1, 0, AT_ONCE) as target,
    ):
        succeeds("backup", source.nodes[0], store)
        if options:
            do(target.nodes[0], "SET own 1", *[["SET", key, "old"] for key in OVERWRITTEN_KEYS])
        interrupt_restore(1, store, target.nodes[0], *options)
        store_cluster(target, directory / "target")
        runtime.sleep(10)
        do(source.nodes[1], ["DEL", SHARD_KEYS[1][0]], ["SET", SHARD_KEYS[1][1], "newer"])
        succeeds("backup", source.nodes[0], store)


OLD_VALUES = [
    f"SET text old PXAT {LATER_MS}",
    "SET gets-ttl same",
    "HSET hash lasting 1 expiring 2",
    f"HPEXPIREAT hash {LATER_MS} FIELDS 1 expiring",
    "RPUSH list a b",
    f"SADDEX set PXAT {LATER_MS} MEMBERS 1 ada",
    "ZADD zset 1.5 ada",
    "XADD stream 1-1 f v",
    "XGROUP CREATE stream workers 0",
    "XREADGROUP GROUP workers ada STREAMS stream >",
    'JSON.SET json $ {"a":[1]}',
    "TS.ADD series 1000 1.5",
    "SELECT 3",
    "SET text three",
    "SET deleted three",
]


def write_old_values(directory):
    """What a restore with --exact saved of OLD_VALUES, and the source's values that another one found in conflict."""
    with (
        simulated_processes(),
        ServerProcess("gossamer", AT_ONCE) as source,
        ServerProcess("gossamer") as target,
    ):
        do(source, "MSET text new hash new list new equal same", f"SET gets-ttl same PXAT {LATER_MS}")
        do(source, "SELECT 3", "SET text new")
        do(target, "SET equal same", *OLD_VALUES)
        fails("restore", source, target, "--keys", "text", "--save-removed", directory / "conflicts")
        succeeds("restore", source, target, "--exact", "--save-removed", directory / "exact")


def write_backups(directory):
    write_losses(directory / "losses")
    write_archived_shard_flushes(directory / "archived-shard-flushes")
    write_stale_backup(directory / "stale")
    write_interrupted_restore(directory / "interrupted-restore")
    replacing = directory / "interrupted-replace"
    write_interrupted_restore(replacing, "--replace", "--save-removed", replacing / "saved")
    write_old_values(directory / "old-values")

"""Which keys the target of an atomic migration deletes. The test plays the source, on the test kit's clock."""

from contextlib import closing, contextmanager

import gossamer
from gossamer.ops.common.client import encode
from support.systems.cluster_load import tag_of

FIRST, SECOND = (f"{{{tag_of(slot)}}}".encode() for slot in (0, 1))
OWN = b"foo"  # in the second of two shards
SYNC = ("CLUSTER", "SYNCSLOTS")


def two_shards(replicas, **options):
    return gossamer.Cluster(2, replicas, real_time=False, seed=1, cluster_node_timeout=600_000, **options)


def keys_of(node):
    """Those that are hidden from clients too."""
    slots = (0, 1, node.execute("CLUSTER", "KEYSLOT", OWN))
    return [key for slot in slots for key in node.execute("CLUSTER", "GETKEYSINSLOT", slot, 10)]


def state_of(node):
    [job] = node.execute("CLUSTER", "GETSLOTMIGRATIONS")
    return job[job.index(b"state") + 1]


@contextmanager
def importing(cluster):
    """The second shard has a key of its own, and has received one each for slots 0 and 1."""
    source, target = cluster.nodes[:2]
    target.execute("SET", OWN, 1)
    with closing(target.connect()) as link:
        for words in (
            [*SYNC, "ESTABLISH", "SOURCE", source.node_id, "NAME", "f" * 40, "SLOTSRANGE", 0, 1],
            [*SYNC, "ACK"],
            ["SET", FIRST, 1],
            ["SET", SECOND, 1],
        ):
            link.sendall(encode(words))
        wait_for_keys(cluster, FIRST, SECOND, OWN)
        yield link


def wait_for_keys(cluster, *keys):
    cluster.wait_for(lambda: all(keys_of(node) == list(keys) for node in cluster.nodes[1::2]))


def test_a_source_flushes_only_the_slots_that_it_sends():
    with two_shards(0, compat="valkey:9.1") as cluster, importing(cluster) as link:
        target = cluster.nodes[1]
        link.sendall(encode(["CLUSTER", "FLUSHSLOT", 0]))
        wait_for_keys(cluster, SECOND, OWN)
        assert state_of(target) != b"failed"
        link.sendall(encode(["CLUSTER", "FLUSHSLOT", target.execute("CLUSTER", "KEYSLOT", OWN)]))
        cluster.wait_for(lambda: state_of(target) == b"failed")
        assert keys_of(target) == [OWN]


def test_a_restarted_target_deletes_a_partial_import_for_good():
    with two_shards(0, compat="valkey:9.1", appendonly="yes", appendfsync="always") as cluster:
        target = cluster.nodes[1]
        with importing(cluster):
            target.kill()
        for _ in range(2):
            target.restart()
            assert keys_of(target) == [OWN]
            assert b"[" not in target.execute("CLUSTER", "NODES")


def test_replicas_keep_the_slot_that_their_primary_took_during_a_failed_import():
    with two_shards(1, compat="valkey:9.1") as cluster, importing(cluster):
        source, target, _, replica = cluster.nodes
        source.kill()
        target.execute("CLUSTER", "FORGET", source.node_id)
        target.execute("CLUSTER", "ADDSLOTS", 0)
        cluster.wait_for(lambda: state_of(target) == b"failed" and state_of(replica) == b"success")
        assert keys_of(target) == keys_of(replica) == [FIRST, OWN]


def test_a_deposed_leader_leaves_the_deletion_to_its_successor():
    with two_shards(2, compat="valkey:9.1", durability="quorum") as cluster, importing(cluster):
        deposed, successor, _ = cluster.nodes[1::2]
        successor.execute("CLUSTER", "FAILOVER", "TAKEOVER")
        cluster.wait_for(lambda: not deposed.is_primary)
        cluster.wait_until_ok()
        wait_for_keys(cluster, OWN)
        assert state_of(deposed) == b"failed"


def test_a_follower_deletes_no_keys_outside_the_log():
    with two_shards(2, durability="quorum") as cluster:
        leader, follower, _ = cluster.nodes[1::2]
        leader.execute("SET", OWN, 1)
        wait_for_keys(cluster, OWN)
        slot = leader.execute("CLUSTER", "KEYSLOT", OWN)
        follower.running().server.cluster.machine.backend.delete_keys([slot])
        assert keys_of(follower) == [OWN]

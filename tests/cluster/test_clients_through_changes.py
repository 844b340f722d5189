"""The guarantees for clients while slots move and primaries change; `make campaign NAME=cluster-figures` is the same in
full size.
"""

from __future__ import annotations

import random

import pytest

from bench.cluster_measures import OURS
from bench.cluster_routes import channels_of, demotions, race, waits
from bench.cluster_successions import (
    PAIRINGS,
    Load,
    by_hand,
    elections_of,
    kill,
    replace,
    reshard,
    terminate,
)
from support.servers import wait_until
from support.systems.cluster_load import tag_of
from support.systems.clusters import ClusterOfProcesses

pytestmark = pytest.mark.processes


def test_no_transaction_is_half_applied_while_its_slot_moves() -> None:
    halves, done, refused = race(OURS, 20)
    assert halves == 0 and done and refused


def test_clients_are_unblocked_when_their_slot_leaves_or_the_cluster_is_down() -> None:
    _, hanging, told = waits(OURS, 20)
    assert hanging == 0 and {b"MOVED", b"CLUSTERDOWN"} <= told


def test_wait_is_unblocked_when_the_primary_is_demoted() -> None:
    assert demotions(OURS, 2)[1:] == (0, {b"UNBLOCKED"})


def test_messages_reach_all_nodes_and_sharded_ones_only_their_shard() -> None:
    assert channels_of(OURS, 3, 120) == (0, 0, 0)


def test_a_manual_or_shutdown_failover_loses_no_acknowledged_write() -> None:
    rng = random.Random(1)
    with ClusterOfProcesses([OURS], replicas=1) as cluster:
        for shard, end in enumerate((by_hand, terminate)):
            found = replace(cluster, shard, end, Load(1000.0, 10), rng)
            assert (found.lost, found.errors) == (0, 0), (end, found)


@pytest.mark.timing
@pytest.mark.peers
def test_no_confirmed_write_is_lost_in_a_cluster_of_three_implementations() -> None:
    kinds, compat = PAIRINGS["redis + valkey + gossamer"]
    with ClusterOfProcesses(kinds, replicas=1, compat=compat) as cluster:
        assert replace(cluster, 0, kill, Load(waits=True), random.Random(1)).confirmed_lost == 0
        assert reshard(cluster, 20) == 0


@pytest.mark.timing
@pytest.mark.peers
def test_gossamer_votes_for_a_valkey_replica_whose_primary_restarts_as_gossamer() -> None:
    assert elections_of(OURS, "valkey-server", 1) == 1


@pytest.mark.timing
def test_a_primary_that_loads_for_longer_than_the_node_timeout_is_not_failed_over() -> None:
    options = ["--enable-debug-command", "yes"]
    with ClusterOfProcesses([OURS], replicas=1, arguments=options) as cluster:
        with cluster.nodes[0].client(timeout_s=60.0) as client:
            for number in range(12):
                assert client.call("SET", f"{{{tag_of(0)}}}{number}", bytes(3 << 20)).raw == b"+OK\r\n"
            client.call("CONFIG", "SET", "rdbcompression", "no")
            assert client.call("CONFIG", "SET", "key-load-delay", 400_000).raw == b"+OK\r\n"
            # In a child: a save in the server itself answers no heartbeat, and a slow disk would cause a failover.
            wait_until(lambda: not client.call("BGSAVE").is_error, what="the start of a save")
            wait_until(lambda: b"rdb_bgsave_in_progress:0" in client.call("INFO").raw, what="the save")
            assert client.call("DEBUG", "RELOAD", "NOSAVE").raw == b"+OK\r\n"
        wait_until(cluster.agrees, 60, "a cluster that is whole")
        assert cluster.primary_of(0) == 0

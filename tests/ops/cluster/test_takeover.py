"""A takeover pauses writes only for attempts that can succeed."""

import pytest

from support.clusters import ClusterOfProcesses
from support.data_path import AT_ONCE, do, fails, succeeds
from support.servers import wait_until

pytestmark = pytest.mark.peers


def there_and_back(cluster):
    """Afterwards the replica has been elected a moment ago, and is a replica again."""
    do(cluster.nodes[0], "SET k v", "WAIT 1 30000")
    for node in reversed(cluster.nodes):
        succeeds("failover", node, "--to", node, "--yes")
        wait_until(cluster.agrees)


def pauses_of(node):
    return node.log.read_text().count("Manual failover requested by replica")


@pytest.mark.parametrize("kind", ["redis-server-8.8", "valkey-server"])
def test_a_replica_is_asked_again_only_when_it_may_begin_an_election(kind):
    with ClusterOfProcesses([kind], 1, 1, [*AT_ONCE, "--cluster-node-timeout", "5000"]) as cluster:
        old, heir = cluster.nodes
        there_and_back(cluster)
        output = succeeds("failover", old, "--to", heir, "--yes", "--wait", "20s")
        assert "no election within 20 s of its last" in output
        assert pauses_of(old) == 3
        assert (cluster.primary_of(0), do(heir, "GET k")) == (1, b"v")


def test_a_delay_beyond_the_time_limit_is_reported_after_one_attempt():
    with ClusterOfProcesses(
        ["redis-server-7.4"], 1, 1, [*AT_ONCE, "--cluster-node-timeout", "60000"]
    ) as cluster:
        old, heir = cluster.nodes
        there_and_back(cluster)
        assert "no election within 240 s of its last" in fails("failover", old, "--to", heir, "--yes")
        assert pauses_of(old) == 2
        assert (cluster.primary_of(0), do(old, "SET k w")) == (0, b"OK")


@pytest.mark.parametrize("kind", ["gossamer", "valkey-server-9"])
def test_newer_servers_are_elected_again_at_once(kind):
    with ClusterOfProcesses([kind], 1, 1, [*AT_ONCE, "--cluster-node-timeout", "60000"]) as cluster:
        old, heir = cluster.nodes
        there_and_back(cluster)
        succeeds("failover", old, "--to", heir, "--yes")
        assert (cluster.primary_of(0), pauses_of(old)) == (1, 2)

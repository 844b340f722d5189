"""A takeover pauses writes only for attempts that can succeed."""

import pytest

from gossamer.ops.cluster.takeover import share_of_votes
from gossamer.ops.cluster.view import ClusterView, Member
from gossamer.ops.common.client import Refused
from gossamer.ops.common.targets import Access, Address
from gossamer.resp.reply_reader import ErrorReply
from support.clusters import ClusterOfProcesses
from support.data_path import AT_ONCE, do, fails, succeeds
from support.servers import wait_until


def there_and_back(cluster):
    """Afterwards the replica has been elected a moment ago, and is a replica again."""
    do(cluster.nodes[0], "SET k v", "WAIT 1 30000")
    for node in reversed(cluster.nodes):
        succeeds("failover", node, "--to", node, "--yes")
        wait_until(cluster.agrees)


def pauses_of(node):
    return node.log.read_text().count("Manual failover requested by replica")


@pytest.mark.peers
@pytest.mark.parametrize("kind", ["redis-server-8.8", "valkey-server"])
def test_a_replica_is_asked_again_only_when_it_may_begin_an_election(kind):
    with ClusterOfProcesses([kind], 1, 1, [*AT_ONCE, "--cluster-node-timeout", "5000"]) as cluster:
        old, heir = cluster.nodes
        there_and_back(cluster)
        output = succeeds("failover", old, "--to", heir, "--yes", "--wait", "20s")
        assert "no election within 20 s of its last" in output
        assert pauses_of(old) == 3
        assert (cluster.primary_of(0), do(heir, "GET k")) == (1, b"v")


@pytest.mark.peers
def test_a_delay_beyond_the_time_limit_is_reported_after_one_attempt():
    with ClusterOfProcesses(
        ["redis-server-7.4"], 1, 1, [*AT_ONCE, "--cluster-node-timeout", "60000"]
    ) as cluster:
        old, heir = cluster.nodes
        there_and_back(cluster)
        assert "no election within 240 s of its last" in fails("failover", old, "--to", heir, "--yes")
        assert pauses_of(old) == 2
        assert (cluster.primary_of(0), do(old, "SET k w")) == (0, b"OK")


@pytest.mark.peers
@pytest.mark.parametrize("kind", ["gossamer", "valkey-server-9"])
def test_newer_servers_are_elected_again_at_once(kind):
    with ClusterOfProcesses([kind], 1, 1, [*AT_ONCE, "--cluster-node-timeout", "60000"]) as cluster:
        old, heir = cluster.nodes
        there_and_back(cluster)
        succeeds("failover", old, "--to", heir, "--yes")
        assert (cluster.primary_of(0), pauses_of(old)) == (1, 2)


NODES = """\
a 127.0.0.1:1@11 master - 0 0 1 connected 0-99
b 127.0.0.1:2@12 master - 0 0 2 connected 100-16383
c 127.0.0.1:3@13 slave a 0 0 1 connected
d 127.0.0.1:4@14 slave b 0 0 2 connected
"""


class Scripted:
    """The connection to a node of NODES."""

    def __init__(self, port, change):
        self.address = Address("127.0.0.1", port)
        replies = f"{NODES}|cluster_current_epoch:2".replace(f"@1{port} ", f"@1{port} myself,")
        self.nodes, self.info = replies.replace(*change).encode().split(b"|")
        self.is_loading = False

    def call(self, *words):
        if self.is_loading:
            raise Refused(self.address, ErrorReply(b"LOADING Redis is loading the dataset in memory"))
        return {"NODES": self.nodes, "INFO": self.info}[words[1]]


@pytest.mark.parametrize(
    ("port", "change", "share"),
    [
        (2, ("", ""), 1),
        (2, ("slave a", "master -"), 0.5),
        (2, ("a 0 0 1 connected", "a 0 0 1 disconnected"), 0.5),
        (2, ("d 127", "e 127.0.0.1:3@13 handshake - 0 0 0 connected\nd 127"), 0.5),
        (2, ("epoch:2", "epoch:3"), 0.5),
        (3, ("connected 100", "disconnected 100"), 0.5),
    ],
)
def test_a_vote_counts_only_if_it_would_be_granted_and_arrive(port, change, share):
    links = [Scripted(each, change if each == port else ("", "")) for each in (1, 2, 3, 4)]
    members = [Member(link.address, link, None) for link in links]
    view = ClusterView(members, Access(), None)
    view.reread()
    links[-1].is_loading = True
    assert share_of_votes(view, members[2]) == share

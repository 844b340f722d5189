"""An address that a server reports may lead to another server, as behind NAT. No tool uses that one."""

from dataclasses import replace

import pytest

from gossamer.ops.backup.primaries import Primaries
from gossamer.ops.cluster.view import open_view
from gossamer.ops.common.client import Connection, Refused
from gossamer.ops.common.discovery import DiscoveredNode, discover
from gossamer.ops.common.session import Session, SessionOptions
from gossamer.ops.common.system_nodes import open_system
from gossamer.ops.common.targets import Access, parse_target
from gossamer.ops.data.dataset import DataError
from gossamer.ops.data.replica_feed import ReplicaFeed
from gossamer.ops.data.router import SystemRouter
from gossamer.ops.data.shards import Layout, is_current
from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.data_path import AT_ONCE, at, data, do, fails, succeeds

pytestmark = pytest.mark.peers
REDIS = "redis-server-7.4"


def address(server):
    return parse_target(at(server)).seeds[0]


def misdirecting(meant, reached):
    def connect(wanted, access):
        return Connection(replace(wanted, port=reached.port) if wanted.port == meant.port else wanted, access)

    return connect


@pytest.fixture
def servers():
    """A primary, its replica, and an unrelated server with a larger offset whose port that replica announces."""
    with ServerProcess(REDIS, AT_ONCE) as primary, ServerProcess(REDIS, AT_ONCE) as other:
        do(primary, "SET ours 1")
        options = ["--replicaof", "127.0.0.1", str(primary.port), "--replica-announce-port", str(other.port)]
        with ServerProcess(REDIS, options) as replica, other.client() as its_replica:
            wait_until(lambda: b"master_link_status:up" in do(replica, "INFO"), 60)
            wait_until(lambda: b"state=online" in do(primary, "INFO"), 60)
            its_replica.call("PSYNC", "?", -1)
            do(other, ["SET", "theirs", "x" * 100_000])
            yield primary, replica, other


def test_it_is_neither_backed_up_nor_configured_nor_promoted(servers, tmp_path):
    primary, _, other = servers
    assert "(primary)" in succeeds("backup", primary, tmp_path)
    assert "unrelated server" in fails("config", "set", primary, "hz", 11, "--yes")
    fails("failover", primary, "--yes")
    assert do(other, "CONFIG GET hz")[1] == b"10"
    assert (do(primary, "ROLE")[0], list(data(primary))) == (b"master", [(0, b"ours")])


def test_it_is_not_read_when_a_sentinel_lists_it(servers):
    primary, replica, other = (DiscoveredNode(address(server)) for server in servers)
    assert is_current(replica, primary, Access())
    assert not is_current(other, primary, Access())
    feed = ReplicaFeed(lambda: [other, primary], Access())
    feed.begin()
    feed.close()
    assert feed.node is primary


def test_it_is_not_mistaken_for_the_primary_of_a_replica(servers):
    primary, replica, other = servers
    with pytest.raises(DataError, match="its primary cannot be reached"):
        SystemRouter(parse_target(at(replica)), misdirecting(primary, other))


def test_a_node_of_another_cluster_is_not_used():
    with ClusterOfProcesses([REDIS], 2, 0) as ours, ClusterOfProcesses([REDIS], 1, 0) as theirs:
        target, connect = parse_target(at(ours.nodes[0])), misdirecting(ours.nodes[1], theirs.nodes[0])
        for opener in (Layout, SystemRouter):
            with pytest.raises(DataError, match="unrelated server"):
                opener(target, connect)
        with open_system(target, connect) as opened:
            assert [node.address for node, _ in opened.absent] == [address(ours.nodes[1])]
        with open_view(Session(SessionOptions(target.seeds), connect)) as view:
            assert [node.address for node in view.absent] == [address(ours.nodes[1])]


def without_offset(address, access):
    """A connection through a proxy that removes the replication offset from INFO."""

    class Filtered(Connection):
        def call(self, *words):
            reply = super().call(*words)
            return reply.replace(b"master_repl_offset:", b"hidden:") if words[0] == "INFO" else reply

    return Filtered(address, access)


def test_an_offset_that_info_omits_does_not_count_as_reached(servers):
    primary = address(servers[0])
    with pytest.raises(Refused, match="INFO has no master_repl_offset"):
        ReplicaFeed(lambda: [DiscoveredNode(primary)], Access(), without_offset).begin()
    target = parse_target(at(servers[0]))
    with pytest.raises(Refused, match="INFO has no master_repl_offset"):
        Primaries(target, discover(target), without_offset).positions()

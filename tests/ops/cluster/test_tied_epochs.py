"""A replica replaces its dead primary for all nodes, although TAKEOVER leaves it with that primary's epoch."""

import pytest

from gossamer.ops.cluster.agent import Agent, JoinOptions
from gossamer.ops.cluster.dns_lookup import Lookup
from gossamer.ops.cluster.steps import DesiredLayout, PromoteReplica
from gossamer.ops.cluster.tied_epochs import outranked_slots
from gossamer.ops.cluster.view import ClusterView, Member
from gossamer.ops.common.discovery import parse_nodes
from gossamer.ops.common.session import Session, SessionOptions
from gossamer.ops.common.targets import Address
from support.servers import wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.data_path import AT_ONCE, at, do, succeeds

pytestmark = pytest.mark.peers

OTHER, DEAD, OTHERS_REPLICA, HEIR = range(4)


def promote_by_fix(cluster):
    assert "a new config epoch" in succeeds("cluster", "fix", cluster.nodes[OTHER], "--yes")


def promote_by_hand(cluster):
    do(cluster.nodes[HEIR], "CLUSTER FAILOVER TAKEOVER")
    wait_until(lambda: b"slave" not in listing(cluster, OTHER, HEIR))
    promote_by_fix(cluster)


def promote_by_agent(cluster):
    def sees_all():
        agent.read_state()
        return len(agent.state.members) == len(living(cluster))

    options = JoinOptions(Lookup(at(cluster.nodes[OTHER])), DesiredLayout(2, 1))
    agent = Agent(Session(SessionOptions(yes=True)), options)
    wait_until(sees_all)
    agent.act(PromoteReplica("a test", cluster.node_id(HEIR), has_majority=False))


def living(cluster):
    return [index for index in cluster.indices() if cluster.nodes[index].process.poll() is None]


def listing(cluster, asked, index):
    lines = cluster.nodes[asked].value("CLUSTER", "NODES").splitlines()
    return next(line for line in lines if line.startswith(cluster.node_id(index).encode()))


def try_tie(cluster):
    """Whether the replica and its primary have taken the same epoch. Gossip between the two commands prevents that."""

    def has_spread():
        return len({cluster.cluster_info(i)["cluster_current_epoch"] for i in cluster.indices()}) == 1

    wait_until(has_spread)
    do(cluster.nodes[OTHER], "CLUSTER BUMPEPOCH")  # the node with the greatest epoch would keep it
    wait_until(has_spread)
    replies = {do(cluster.nodes[index], "CLUSTER BUMPEPOCH") for index in (DEAD, HEIR)}
    return len(replies) == 1


@pytest.mark.sample(4)
@pytest.mark.parametrize(
    ("promote", "has_other_replica"),
    [(promote_by_fix, True), (promote_by_fix, False), (promote_by_hand, True), (promote_by_agent, True)],
)
@pytest.mark.parametrize("kind", ["redis-server", "redis-server-8.8", "valkey-server", "valkey-server-9"])
def test_all_nodes_accept_a_replica_that_had_the_epoch_of_its_primary(kind, promote, has_other_replica):
    with ClusterOfProcesses([kind], 2, 1, AT_ONCE) as cluster:
        dead, heir = cluster.nodes[DEAD], cluster.nodes[HEIR]
        do(dead, "SET a kept")
        wait_until(lambda: heir.value("KEYS", "*") == [b"a"])
        wait_until(lambda: try_tie(cluster))
        epoch = cluster.cluster_info(DEAD)["cluster_my_epoch"].encode()
        wait_until(lambda: all(listing(cluster, i, DEAD).split()[6] == epoch for i in cluster.indices()))
        dead.crash()
        if not has_other_replica:
            cluster.nodes[OTHERS_REPLICA].crash()
        promote(cluster)
        wait_until(lambda: all(listing(cluster, i, HEIR).endswith(b" 8192-16383") for i in living(cluster)))
        wait_until(lambda: heir.value("GET", "a") == b"kept")


def test_a_primary_that_has_missed_its_failover_gets_no_new_epoch():
    def member(own, *others):
        known = parse_nodes("\n".join([own, *others]), Address("127.0.0.1", 1))
        return Member(known[0].address, None, known[0], known)

    stale = "a 127.0.0.1:1@11 master - 0 0 1 connected 0-9"
    witness = member(
        "b 127.0.0.1:2@12 master - 0 0 2 connected 10-16383",
        "c 127.0.0.1:3@13 master - 0 0 3 disconnected 0-9",
    )
    for entry_of_successor, slots in (("slave a 0 0 1", set()), ("master - 0 0 3", set(range(10)))):
        primary = member(stale, f"c 127.0.0.1:3@13 {entry_of_successor} disconnected")
        assert outranked_slots(ClusterView([primary, witness]), primary) == slots

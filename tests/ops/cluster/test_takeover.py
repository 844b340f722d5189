"""A takeover pauses writes only for attempts that can succeed."""

import pytest

from gossamer.ops.cluster.takeover import Takeover, share_of_votes
from gossamer.ops.cluster.view import ClusterView, Member
from gossamer.ops.common.client import Refused
from gossamer.ops.common.targets import Address
from gossamer.resp.reply_reader import ErrorReply
from support.servers import wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.data_path import AT_ONCE, add_empty_primary, do, fails, succeeds
from support.wire import parse_info


def there_and_back(cluster):
    """Afterwards the replica has been elected a moment ago, and is a replica again."""
    do(cluster.nodes[0], "SET k v", "WAIT 1 30000")
    for node in reversed(cluster.nodes):
        succeeds("failover", node, "--to", node, "--yes")
        wait_until(cluster.agrees)


def pauses_of(node):
    return node.log.read_text().count("Manual failover requested by replica")


def epoch_of(node):
    return int(parse_info(do(node, "CLUSTER INFO"))["cluster_my_epoch"])


@pytest.mark.sample(1)
@pytest.mark.timing
@pytest.mark.peers
@pytest.mark.parametrize("kind", ["redis-server-8.8", "valkey-server"])
@pytest.mark.parametrize("options", [[], ["--force"]])
def test_a_replica_is_asked_only_when_it_can_begin_an_election(kind, options):
    """Asked earlier, Redis would count its old votes again, and become a primary without a new epoch."""
    with ClusterOfProcesses([kind], 1, 1, [*AT_ONCE, "--cluster-node-timeout", "3000"]) as cluster:
        old, heir = cluster.nodes
        there_and_back(cluster)
        before = epoch_of(old)
        succeeds("failover", old, "--to", heir, "--yes", *options)
        assert (cluster.primary_of(0), do(heir, "GET k")) == (1, b"v")
        assert epoch_of(heir) > before
        assert pauses_of(old) == heir.log.read_text().count("Failover election won") == 2


@pytest.mark.peers
@pytest.mark.parametrize("is_dead", [False, True])
def test_a_delay_beyond_the_time_limit_is_reported_without_an_attempt(is_dead, monkeypatch):
    options = [*AT_ONCE, "--cluster-node-timeout", "600000"]
    with ClusterOfProcesses(["redis-server-7.4"], 1, 1, options) as cluster:
        old, heir = cluster.nodes
        there_and_back(cluster)
        if is_dead:
            old.crash()
        with monkeypatch.context() as patch:  # as if other shards could vote
            patch.setattr("gossamer.ops.admin.failover.cluster.lacks_voters", lambda *_: False)
            assert "too recent" in fails("failover", heir, "--to", heir, "--yes", *["--force"] * is_dead)
        assert (do(heir, "ROLE")[0], pauses_of(old)) == (b"slave", 1)
        if is_dead:  # without any voter there is no election to wait for
            before = epoch_of(heir)
            wait_until(lambda: b"disconnected" in do(heir, "CLUSTER NODES"))
            succeeds("failover", heir, "--to", heir, "--yes", "--force")
            assert (do(heir, "ROLE")[0], do(heir, "DBSIZE")) == (b"master", 1) and epoch_of(heir) > before


@pytest.mark.timing
@pytest.mark.peers
def test_a_lost_election_is_repeated_once_that_is_possible(monkeypatch):
    with ClusterOfProcesses(
        ["redis-server-7.4"], 2, 1, [*AT_ONCE, "--cluster-node-timeout", "4000"]
    ) as cluster:
        old, voter, heir, other = cluster.nodes
        do(other, "CONFIG SET cluster-replica-no-failover yes")
        ask = Takeover.ask

        def ask_and_lose_a_vote(takeover):
            monkeypatch.setattr(Takeover, "ask", ask)
            voter.suspend()
            assert ask(takeover)
            wait_until(lambda: "Starting a failover election" in heir.log.read_text())
            voter.crash()
            voter.start()
            return True

        monkeypatch.setattr(Takeover, "ask", ask_and_lose_a_vote)
        monkeypatch.setattr(Takeover, "is_done", lambda _: do(heir, "ROLE")[0] == b"master")
        assert "too recent for another 16 s" in succeeds("failover", old, "--to", heir, "--yes")
        assert pauses_of(old) == 2


@pytest.mark.peers
def test_a_replica_that_rejected_writes_takes_over_only_by_force():
    with ClusterOfProcesses(["redis-server-7.4"], 1, 1, AT_ONCE) as cluster:
        old, heir = cluster.nodes
        heir.arguments += ["--rename-command", "LPUSH", ""]
        heir.crash()
        heir.start()
        wait_until(lambda: cluster.agrees() and b"disconnected" not in do(old, "CLUSTER NODES"))
        do(old, "LPUSH list 1", "WAIT 1 30000")
        assert "has rejected 1 write" in fails("failover", old, "--to", heir, "--yes")
        assert (cluster.primary_of(0), pauses_of(old)) == (0, 0)
        assert "has rejected 1 write" in succeeds("failover", old, "--to", heir, "--yes", "--force")
        assert (do(heir, "ROLE")[0], pauses_of(old)) == (b"master", 1)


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
    view = ClusterView(members)
    view.reread()
    links[-1].is_loading = True
    assert share_of_votes(view, members[2]) == share


@pytest.mark.peers
@pytest.mark.slow
def test_a_valkey_replica_that_could_not_replay_a_setslot_takes_over():
    with ClusterOfProcesses(["valkey-server-9"], 1, 1, AT_ONCE) as cluster:
        primary, replica = cluster.nodes
        removed = add_empty_primary(cluster)
        do(primary, "SET k v", f"CLUSTER SETSLOT 0 MIGRATING {cluster.node_id(2)}")
        do(primary, "CLUSTER SETSLOT 0 STABLE")
        succeeds("cluster", "del-node", primary, do(removed, "CLUSTER MYID").decode(), "--yes")
        replica.terminate()
        replica.start()  # from the snapshot of its first sync
        replica.wait_for_info(unexpected_error_replies=1, master_link_status="up")
        succeeds("failover", primary, "--to", replica, "--yes")
        assert replica.info("replication")["role"] == "master" and do(replica, "KEYS *") == [b"k"]

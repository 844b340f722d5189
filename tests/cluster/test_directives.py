"""The effect of each cluster-* directive that no other test covers, in the simulator and as a real node sees it."""

from __future__ import annotations

from functools import partial

import pytest

from fuzz.bus_fuzz import settled_simulator
from gossamer.base.compat import REDIS_70
from gossamer.cluster import membership, roles
from sim.cluster.simulator import Process, Simulator
from support.servers import ServerAbsent, wait_until
from support.systems.clusters import ClusterOfProcesses

LONG_S = 60.0


def after_crash(simulator: Simulator, timeouts: int = 8) -> Process:
    """The replica of the first shard, long after its primary ended."""
    simulator.processes[0].crash()
    simulator.run_until(simulator.now + timeouts * simulator.node_timeout_ms)
    return simulator.processes[3]


@pytest.mark.parametrize("forbidden", [False, True])
def test_replica_no_failover(forbidden: bool) -> None:
    simulator = settled_simulator()
    simulator.processes[3].state.settings.replica_no_failover = forbidden
    assert after_crash(simulator).state.myself.votes() is not forbidden


@pytest.mark.parametrize(("factor", "stands"), [(1, False), (0, True), (1000, True)])
def test_replica_validity_factor(factor: int, stands: bool) -> None:
    """A replica that has been cut off from its primary for long takes its place only where that is allowed."""
    simulator = settled_simulator()
    replica = simulator.processes[3]
    replica.state.settings.replica_validity_factor = factor
    replica.state.settings.repl_ping_period_ms = 0
    replica.first_sync_ms = simulator.now + 1_000_000  # it receives nothing new from its primary
    simulator.run_until(simulator.now + 500)
    replica.last_received_ms = simulator.now - 30 * simulator.node_timeout_ms
    assert after_crash(simulator).state.myself.votes() is stands


@pytest.mark.parametrize(("lag", "stands"), [(200 << 20, True), (300 << 20, False)])
def test_the_validity_factor_applies_to_a_replica_that_stays_far_behind(lag: int, stands: bool) -> None:
    simulator = settled_simulator()
    primary, replica = simulator.processes[0], simulator.processes[3]
    replica.state.settings.replica_validity_factor = 4
    replica.state.settings.repl_ping_period_ms = 0
    backend = primary.machine.core.backend
    backend.offset = lambda: primary.version.offset + lag
    simulator.run_until(simulator.now + 8 * simulator.node_timeout_ms)
    assert after_crash(simulator).state.myself.votes() is stands


@pytest.mark.timing
@pytest.mark.parametrize(
    ("allowed", "barrier", "moves"), [(True, 1, True), (False, 1, False), (True, 2, False)]
)
def test_replica_migration_and_its_barrier(allowed: bool, barrier: int, moves: bool) -> None:
    """The first shard has two replicas, the second loses its only one."""
    simulator = settled_simulator()
    spare = simulator.processes[5]
    for process in simulator.processes:
        process.state.settings.allow_replica_migration = allowed
        process.state.settings.migration_barrier = barrier
    first = simulator.node_of(simulator.processes[0], spare)
    assert first is not None
    spare.machine.core.now_ms = simulator.now
    roles.follow(spare.machine.core, first)
    simulator.run_until(simulator.now + 2000)
    simulator.processes[4].crash()
    simulator.run_until(simulator.now + 5 * simulator.node_timeout_ms + 10_000)
    second = simulator.processes[1].state.myself
    assert bool([replica for replica in second.replicas if not replica.is_failed()]) is moves


def test_blacklist_ttl() -> None:
    """For that long gossip does not re-add a forgotten node; nor does it return by itself."""
    simulator = settled_simulator()
    node, gone = simulator.processes[0], simulator.processes[5]
    node.state.settings.compat = REDIS_70  # later versions make the others forget as well
    gone_id = gone.state.myself.node_id
    node.machine.core.now_ms = simulator.now
    membership.forget(node.machine.core, node.state.nodes[gone_id], 20_000)
    simulator.run_until(simulator.now + 19_000)
    assert gone_id not in node.state.nodes
    simulator.run_until(simulator.now + 5000)
    assert gone_id in node.state.nodes


@pytest.mark.peers
def test_cluster_forget_propagates_to_valkey() -> None:
    try:
        cluster = ClusterOfProcesses(["gossamer", "valkey-server", "gossamer"], compat="valkey:8.0")
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is absent")
    with cluster:
        gone = cluster.node_id(2)
        assert cluster.call(0, "CLUSTER", "FORGET", gone) == b"+OK\r\n"
        wait_until(lambda: cluster.known(1) == 2, 60, "Valkey to forget")
        assert cluster.call(0, "CLUSTER", "FORGET", gone) == cluster.call(1, "CLUSTER", "FORGET", gone)


def test_a_forgotten_node_does_not_rejoin() -> None:
    simulator = settled_simulator()
    *others, gone = simulator.processes
    for node in others:
        node.machine.core.now_ms = simulator.now
        membership.forget(node.machine.core, node.state.nodes[gone.state.myself.node_id], 10_000)
    simulator.run_until(simulator.now + 40_000)
    assert [gone.state.myself.node_id in node.state.nodes for node in others] == [False] * 5


def test_link_sendbuf_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    simulator = settled_simulator()
    node, other = simulator.processes[:2]
    link = node.state.nodes[other.state.myself.node_id].link
    monkeypatch.setattr(
        type(node.machine.core.backend), "unsent_bytes", lambda self, asked: 5000 if asked is link else 0
    )
    for limit, closed in ((0, 0), (5000, 0), (4999, 1)):
        node.state.settings.link_limit_bytes = limit
        simulator.run_until(simulator.now + 200)
        assert node.machine.core.links_over_limit == closed


@pytest.mark.processes
def test_a_link_to_a_stopped_node_never_keeps_more_than_its_limit() -> None:
    limit = 1 << 20
    options = ["--cluster-link-sendbuf-limit", str(limit), "--cluster-node-timeout", "60000"]
    with ClusterOfProcesses(["gossamer"], shards=2, arguments=options) as cluster:
        cluster.nodes[1].suspend()
        with cluster.nodes[0].client() as client:
            flood = [("PUBLISH", "news", "x" * 100_000)] * 300
            replies = client.pipeline([("MULTI",), *flood, ("CLUSTER", "LINKS"), ("EXEC",)])
        links = [dict(zip(link[::2], link[1::2], strict=True)) for link in replies[-1].plain()[-1]]
        assert limit // 2 < max(link[b"send-buffer-used"] for link in links) <= limit
        wait_until(lambda: b"buffer_limit_exceeded:1" in cluster.call(0, "CLUSTER", "INFO"))
        cluster.nodes[1].resume()


def is_told(cluster: ClusterOfProcesses, index: int, line: bytes) -> bool:
    return line in cluster.call(index, "CLUSTER", "NODES")


@pytest.mark.peers
def test_a_real_node_gives_clients_the_announced_addresses() -> None:
    try:
        cluster = ClusterOfProcesses(["gossamer", "valkey-server"], shards=2, compat="valkey:8.0")
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is absent")
    with cluster:
        said = {
            "hostname": "one.example",
            "human-nodename": "first",
            "port": "7777",
            "ip": "127.0.0.9",
            "client-ipv4": "10.1.1.1",
        }
        for name, value in said.items():
            assert cluster.call(0, "CONFIG", "SET", "cluster-announce-" + name, value) == b"+OK\r\n"
        line = b"10.1.1.1:7777@%d,one.example" % cluster.bus_ports[0]  # as clients over IPv4 see it
        for index in range(2):
            wait_until(partial(is_told, cluster, index, line), LONG_S, "the new address")
        file = cluster.nodes[1].directory / "nodes.conf"
        wait_until(lambda: "nodename=first" in file.read_text(), LONG_S, "the name for people")
        assert "127.0.0.9:7777" in file.read_text()

        # Links on demand, as the real server's tests want them.
        ids = [cluster.node_id(index) for index in range(2)]
        for index in range(2):
            with cluster.nodes[index].client() as client:
                wait_until(lambda: len(client.call("CLUSTER", "LINKS").items()) == 2, LONG_S, "links")
                stats = client.call("MEMORY", "STATS").plain()
                assert stats[stats.index(b"cluster.links") + 1] > 0
        wait_until(lambda: ids[0].encode() in cluster.call(1, "CLUSTER", "LINKS"), LONG_S, "a link")


@pytest.mark.timing
@pytest.mark.peers
def test_links_are_closed_on_demand() -> None:
    options = ["--enable-debug-command", "yes"]
    with ClusterOfProcesses(["gossamer"], shards=2, arguments=options) as cluster:
        other = cluster.node_id(1)
        with cluster.nodes[0].client() as client:

            def links() -> list[tuple[bytes, int]]:
                found = client.call("CLUSTER", "LINKS").plain()
                return sorted((row[1], row[5]) for row in found)

            def are_new(before: dict[bytes, int], names: list[bytes]) -> bool:
                now = links()
                return len(now) == 2 and sorted(name for name, at in now if at != before[name]) == names

            wait_until(lambda: len(links()) == 2, LONG_S, "links")
            for direction, replaced in (("to", [b"to"]), ("from", [b"from"]), ("all", [b"from", b"to"])):
                before = dict(links())
                assert client.call("DEBUG", "CLUSTERLINK", "KILL", direction, other).raw == b"+OK\r\n"
                wait_until(partial(are_new, before, replaced), LONG_S, "other links")
            assert (
                client.call("DEBUG", "CLUSTERLINK", "KILL", "x", other).raw == b"-ERR Unknown direction x\r\n"
            )
            assert client.call("DEBUG", "DROP-CLUSTER-PACKET-FILTER", -2).raw == b"+OK\r\n"
            wait_until(lambda: b"state:fail" in client.call("CLUSTER", "INFO").raw, LONG_S, "silence")
            assert client.call("DEBUG", "DROP-CLUSTER-PACKET-FILTER", -1).raw == b"+OK\r\n"
            wait_until(
                lambda: b"state:ok" in client.call("CLUSTER", "INFO").raw, LONG_S, "the others' voices"
            )

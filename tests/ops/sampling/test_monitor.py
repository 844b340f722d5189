"""The collector follows whatever becomes of a system, and its numbers are those of INFO."""

import pytest

from gossamer.base.info import info_fields
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, NodeSample
from gossamer.ops.screens.readings import Reading, Readings, seconds_between
from support.servers import ServerProcess, free_port, wait_until
from support.systems.clusters import ClusterOfProcesses

pytestmark = pytest.mark.processes


def target_of(*servers: ServerProcess) -> Target:
    return Target(tuple(Address("127.0.0.1", server.port) for server in servers))


def address_of(server: ServerProcess) -> str:
    return f"127.0.0.1:{server.port}"


class Watching:
    """A monitor and its readings, asked as often as a test likes."""

    def __init__(self, *targets: Target, finds_others: bool = True, timeout_s: float = 60.0) -> None:
        self.monitor = Monitor(list(targets), timeout_s, finds_others=finds_others)
        self.readings = Readings()
        self.last: Reading | None = None

    def __enter__(self) -> Watching:
        return self

    def __exit__(self, *_: object) -> None:
        self.monitor.close()

    def look(self) -> Reading:
        self.last = self.readings.add_sample(self.monitor.poll())
        return self.last

    def nodes(self) -> dict[str, NodeSample]:
        sample = self.look().sample
        assert sample is not None
        return {node.address: node for node in sample.nodes}

    def wait_for(self, what: str, condition) -> None:
        """Look until a condition holds of the nodes."""
        wait_until(lambda: condition(self.nodes()), what=what)


@pytest.mark.peers
@pytest.mark.parametrize("kind", ["redis-server", "valkey-server", "gossamer"])
@pytest.mark.usefixtures("mainly_simulated")
def test_the_columns_hold_the_numbers_of_info(kind: str) -> None:
    arguments = [
        "--appendonly",
        "yes",
        "--appendfsync",
        "no",
    ]  # a slow fsync would postpone the file's growth
    with ServerProcess(kind, arguments) as server, server.client() as client:
        for i in range(50):
            client.call("SET", f"key{i}", "x" * 100)
        for i in range(70):
            client.call("GET", f"key{i}")
        client.call("SET", "gone", "1", "PX", 1)
        wait_until(lambda: client.call("EXISTS", "gone").value == 0, 60, "the expiry")
        with Watching(target_of(server)) as watching:
            columns = watching.look().columns
        told = info_fields(client.call("INFO").raw.decode())
        pairs = {
            "hit": "keyspace_hits",
            "mis": "keyspace_misses",
            "exp": "expired_keys",
            "evt": "evicted_keys",
        }
        pairs |= {
            "aofcs": "aof_current_size",
            "chsv": "rdb_changes_since_last_save",
            "psch": "pubsub_channels",
        }
        assert {name: columns[name] for name in pairs} == {
            name: float(told.get(field, 0)) for name, field in pairs.items()
        }
        assert columns["keys"] == 50 and told["keyspace_hits"] >= "50" and columns["exp"] == 1


@pytest.mark.usefixtures("mainly_simulated")
def test_rates_are_what_the_counters_grew_in_the_time() -> None:
    with (
        ServerProcess("gossamer") as server,
        server.client() as client,
        Watching(target_of(server)) as watching,
    ):
        watching.look()
        for _ in range(100):
            client.call("GET", "nothing")
        first, second = watching.readings.before[address_of(server)], watching.nodes()[address_of(server)]
        assert watching.last is not None and watching.last.columns["hit%/s"] == 0
        misses = watching.last.columns["mis/s"]
        assert misses == pytest.approx(100 / seconds_between(first, second))


@pytest.mark.peers
def test_a_replica_that_comes_later_is_found_and_a_failover_followed() -> None:
    with (
        ServerProcess("redis-server") as primary,
        ServerProcess("redis-server") as replica,
        Watching(target_of(primary)) as watching,
    ):
        assert [node.role for node in watching.nodes().values()] == [PRIMARY]
        replica.client().call("REPLICAOF", "127.0.0.1", primary.port)
        linked = {"master_link_status": "up"}.items()
        watching.wait_for(
            "the replica",
            lambda nodes: (
                address_of(replica) in nodes and linked <= nodes[address_of(replica)].fields.items()
            ),
        )
        with primary.client() as client:  # the primary may call the replica online only later
            wait_until(lambda: not client.call("FAILOVER", "TO", "127.0.0.1", replica.port).is_error)
        watching.wait_for("the failover", lambda nodes: nodes[address_of(replica)].role == PRIMARY)
        watching.wait_for("the demotion", lambda nodes: nodes[address_of(primary)].role == REPLICA)
        assert watching.last is not None
        told = [alert for alert in watching.last.alerts if alert.kind == "failover"]
        assert [(alert.where, address_of(primary) in alert.why) for alert in told] == [
            (address_of(replica), True)
        ]


@pytest.mark.timing
@pytest.mark.peers
def test_a_mixed_cluster_is_shown_right_through_kill_failover_and_reshard() -> None:
    makes = ["redis-server"] * 3 + ["valkey-server"] * 3
    with ClusterOfProcesses(makes, shards=3, replicas=1) as cluster:
        with Watching(target_of(cluster.nodes[0])) as watching:
            nodes = watching.nodes()
            expected = {address_of(node): i % 3 + 1 for i, node in enumerate(cluster.nodes)}
            assert {address: node.shard for address, node in nodes.items()} == expected
            assert nodes[address_of(cluster.nodes[1])].slots == [(5461, 10921)]

            cluster.nodes[0].crash()  # the very node that was named
            old, new = address_of(cluster.nodes[0]), address_of(cluster.nodes[3])
            watching.wait_for("its loss", lambda nodes: not nodes[old].fields)
            watching.wait_for(
                "the failover", lambda nodes: nodes[new].role == PRIMARY and nodes[new].slots == [(0, 5460)]
            )
            nodes = watching.nodes()
            assert (nodes[new].shard, nodes[old].shard) == (1, 1) and not nodes[old].slots
            assert watching.last is not None and watching.last.sample.systems[0].uncovered_slots == 0

            source, target = cluster.nodes[1], cluster.nodes[2]
            for node in (target, source):
                node.client().call("CLUSTER", "SETSLOT", 5461, "NODE", cluster.node_id(2))
            watching.wait_for(
                "the slot's new place",
                lambda nodes: nodes[address_of(target)].slots == [(5461, 5461), (10922, 16383)],
            )
            assert watching.nodes()[address_of(source)].slots == [(5462, 10921)]


@pytest.mark.usefixtures("mainly_simulated")
def test_servers_that_were_merely_named_are_not_mistaken_for_one_system() -> None:
    with ServerProcess("gossamer") as one, ServerProcess("gossamer") as other:
        other.client().call("SET", "a", "1")
        with Watching(target_of(one), target_of(other)) as watching:
            reading = watching.look()
            assert [system.kind for system in reading.sample.systems] == ["single", "single"]
            assert reading.columns["keys"] == 1 and not reading.alerts


@pytest.mark.usefixtures("mainly_simulated")
def test_a_stalled_server_does_not_delay_the_others_for_long() -> None:
    with ServerProcess("gossamer") as one, ServerProcess("gossamer") as other:
        with Watching(target_of(one), target_of(other), timeout_s=1.0) as watching:
            watching.wait_for(
                "both", lambda nodes: len(nodes) == 2 and all(each.fields for each in nodes.values())
            )
            other.suspend()
            try:
                watching.wait_for(
                    "a sample of one while the request to the other is pending",
                    lambda nodes: (
                        nodes[address_of(one)].fields
                        and nodes[address_of(other)].problem == "no answer in time"
                    ),
                )
            finally:
                other.resume()
            watching.wait_for("its return", lambda nodes: bool(nodes[address_of(other)].fields))


@pytest.mark.usefixtures("mainly_simulated")
def test_a_seed_that_is_down_at_the_beginning_is_found_when_it_comes() -> None:
    with ServerProcess("gossamer") as one:
        late = ServerProcess("gossamer", port=free_port(), start=False)
        try:
            with Watching(target_of(one), target_of(late)) as watching:
                assert watching.nodes()[address_of(late)].problem
                late.start()
                watching.wait_for("the late one", lambda nodes: bool(nodes[address_of(late)].fields))
        finally:
            late.stop()

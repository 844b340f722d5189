"""One seed is enough: the tools find the whole system, whichever implementation its servers are."""

import pytest

from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.discovery import (
    SLOTS,
    DiscoveredNode,
    discover,
    parse_nodes,
    shards_of,
    unowned_slots,
)
from gossamer.ops.common.targets import Access, Address, Target
from support.servers import ServerProcess, free_port, program_of, wait_until
from support.systems.clusters import ClusterOfProcesses

ASKED = Address("10.0.0.9", 7)
NODES = """\
aa 10.0.0.1:7000@17000,one.example,shard-id=x myself,master - 0 0 3 connected 0-99 200 [5->-bb] [7-<-bb]
bb 10.0.0.2:7000@17000 master,fail? - 0 0 4 disconnected 100-199
cc :7001@17001 slave aa 0 0 3 connected
dd 10.0.0.4:7000@17000 slave,fail zz 0 0 3 connected
"""


@pytest.mark.parametrize(
    "ranges",
    [[], [(0, 16383)], [(1, 16382)], [(50, 60), (0, 99), (90, 120), (122, 122)], [(9, 3), (17000, 17001)]],
)
def test_unowned_slots_are_those_outside_every_range(ranges: list[tuple[int, int]]) -> None:
    nodes = [DiscoveredNode(ASKED, slots=[each]) for each in ranges]
    outside = [slot for slot in range(SLOTS) if not any(first <= slot <= last for first, last in ranges)]
    assert unowned_slots(nodes) == outside


def test_cluster_nodes_gives_slots_open_slots_and_names() -> None:
    first, second, third, _ = parse_nodes(NODES, ASKED)
    assert (first.address, first.bus_port, first.hostname) == (
        Address("10.0.0.1", 7000),
        17000,
        "one.example",
    )
    assert (first.slots, first.migrating, first.importing) == ([(0, 99), (200, 200)], {5: "bb"}, {7: "bb"})
    assert first.slot_count() == 101
    assert second.is_failing() and not second.is_connected
    assert third.address == Address("10.0.0.9", 7001), (
        "a node that does not know its address is the one that was asked"
    )


def test_replicas_are_grouped_with_their_primary_and_orphans_alone() -> None:
    shards = shards_of(parse_nodes(NODES, ASKED))
    assert [[node.node_id for node in shard.nodes()] for shard in shards] == [["aa", "cc"], ["bb"], ["dd"]]


def at(*servers: ServerProcess) -> tuple[Address, ...]:
    return tuple(Address("127.0.0.1", server.port) for server in servers)


@pytest.mark.peers
def test_a_mixed_cluster_is_discovered_from_any_node_despite_a_dead_seed() -> None:
    makes = ["redis-server"] * 3 + [
        "valkey-server"
    ] * 3  # a replica of Redis 7.0 could not load what Valkey 8 writes
    with ClusterOfProcesses(makes, shards=3, replicas=1) as cluster:
        dead = Address("127.0.0.1", free_port())
        for node in cluster.nodes:
            system = discover(Target((dead, *at(node))))
            assert system.kind == "cluster" and not system.uncovered_slots()
            found = [[n.address for n in shard.nodes()] for shard in system.shards]
            assert found == [list(at(cluster.nodes[i], cluster.nodes[i + 3])) for i in range(3)]


@pytest.mark.peers
@pytest.mark.parametrize("kind", ["redis-server", "valkey-server", "gossamer"])
@pytest.mark.usefixtures("mainly_simulated")
def test_a_chain_of_replicas_is_found_from_its_end(kind: str) -> None:
    with ServerProcess(kind) as top, ServerProcess(kind) as middle, ServerProcess(kind) as end:
        middle.client().call("REPLICAOF", "127.0.0.1", top.port)
        end.client().call("REPLICAOF", "127.0.0.1", middle.port)
        wait_until(
            lambda: b"state=online" in middle.client().call("INFO", "replication").raw,
            60,
            "the end of the chain",
        )
        wait_until(lambda: b"state=online" in top.client().call("INFO", "replication").raw, 60, "the chain")
        for server in (top, middle, end):
            system = discover(Target(at(server)))
            assert system.kind == "replication"
            assert [(node.address, node.role) for node in system.nodes()] == [
                (at(top)[0], "primary"),
                (at(middle)[0], "replica"),
                (at(end)[0], "replica"),
            ]


@pytest.mark.peers
def test_a_sentinel_gives_its_primary_by_name() -> None:
    with ServerProcess("redis-server") as primary:
        program_of("redis-sentinel")
        directory = primary.directory / "sentinel.conf"
        directory.write_text(f"sentinel monitor orders 127.0.0.1 {primary.port} 1\n")
        port = free_port()
        with ServerProcess("redis-server", [], port, start=False) as sentinel:
            sentinel.command_line = lambda: [  # type: ignore[method-assign]
                *program_of("redis-sentinel"), str(directory), "--port", str(port)
            ]  # fmt: skip
            sentinel.start()
            system = discover(Target(at(sentinel), sentinel_name="orders"))
            assert (system.kind, system.sentinels) == ("sentinel", list(at(sentinel)))
            assert system.shards[0].primary.address == at(primary)[0]


@pytest.mark.processes
@pytest.mark.usefixtures("mainly_simulated")
def test_a_password_is_used_and_a_wrong_one_is_reported_with_the_address() -> None:
    with ServerProcess("gossamer", ["--requirepass", "secret"]) as server:
        address = at(server)[0]
        with Connection(address, Access(password="secret")) as connection:
            assert connection.call("SET", "a", 1) == b"OK"
            replies = connection.call_each([("GET", "a"), ("NOPE",), ("INCR", b"a")])
            assert (replies[0], replies[2]) == (b"1", 2)
        with pytest.raises(Refused, match=f"{address}: WRONGPASS"):
            Connection(address, Access(password="wrong"))


def test_a_refused_connection_is_reported_with_address_and_reason() -> None:
    address = Address("127.0.0.1", free_port())
    with pytest.raises(Unreachable, match=f"{address}: Connection refused"):
        discover(Target((address,)))

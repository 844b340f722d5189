"""The cluster state machine in specific situations that the simulator has found."""

from __future__ import annotations

import pytest

from gossamer.base.compat import REDIS_70
from gossamer.cluster import gossip, membership, roles
from gossamer.cluster.replies import shards_of
from sim.cluster.run import Run
from sim.cluster.world import BUS_PORT, PORT, SLOTS, Observer, Process, World


@pytest.fixture
def world() -> World:
    """Three primaries with two replicas each, all well."""
    world = World(1, Observer(), shards=3, replicas=2)
    world.start_whole()
    world.run_until(world.now + 4000)
    assert all(process.state.is_ok for process in world.processes)
    return world


def test_a_sub_replica_switches_to_the_primary(world: World) -> None:
    primary, replica, last = (world.processes[index] for index in (0, 3, 6))
    middle = world.node_of(replica, last)
    assert middle is not None
    last.state.attach(last.state.myself, middle)
    last.follow(replica.ip)
    world.run_until(world.now + 200)
    assert last.state.myself.primary is world.node_of(primary, last)
    assert last.upstream == primary.ip


@pytest.mark.parametrize("is_cut_off", [True, False])
def test_a_stalled_primary_accepts_no_writes_before_it_has_reached_a_majority(
    world: World, is_cut_off: bool
) -> None:
    primary, *others = world.processes
    if is_cut_off:
        ways = [(primary.index, other.index) for other in others]
        world.change_cut(ways + [(there, here) for here, there in ways], 1)
    primary.paused = True
    world.run_until(world.now + world.node_timeout_ms * 5 // 4)
    assert primary.serves(0) is False
    primary.resume()
    assert not primary.serves(0)
    world.run_until(world.now + world.node_timeout_ms + 3000)
    assert not primary.state.is_ok or not is_cut_off


def test_packets_from_before_a_stall_are_ignored(world: World) -> None:
    primary, *others = world.processes
    primary.paused = True
    world.run_until(world.now + world.node_timeout_ms // 4)  # they send, and nothing is read
    ways = [(primary.index, other.index) for other in others]
    world.change_cut(ways + [(there, here) for here, there in ways], 1)
    world.run_until(world.now + world.node_timeout_ms)
    primary.resume()
    for _ in range(40):
        assert not primary.serves(0)
        world.run_until(world.now + 200)


def test_a_redis_7_0_node_sends_its_hostname_to_unknown_nodes(world: World) -> None:
    state = world.processes[0].state
    state.myself.hostname = b"here.example"
    core = world.processes[0].machine.core
    assert gossip.extensions_for(core, None) == []
    state.settings.compat = REDIS_70
    assert [extension.text() for extension in gossip.extensions_for(core, None)] == [b"here.example"]


def test_all_nodes_of_a_shard_have_the_same_shard_id() -> None:
    world = World(1, Observer(), shards=3, replicas=1)
    world.found()
    world.run_until(world.now + 6000)
    for process in world.processes[3:]:
        primary = world.node_of(world.processes[process.index - 3], process)
        assert primary is not None
        process.machine.core.now_ms = world.now
        roles.follow(process.machine.core, primary)
    world.run_until(world.now + 3000)
    for process in world.processes:
        assert [len(nodes) for nodes in shards_of(process.state)] == [2, 2, 2]


def test_a_starting_replica_serves_reads_before_any_packet_arrives(world: World) -> None:
    primary, replica = world.processes[0], world.processes[3]
    for process in world.processes:
        process.crash()
    primary.start()
    replica.start()
    ways = [(primary.index, replica.index), (replica.index, primary.index)]
    world.change_cut(ways, 1)
    world.run_until(world.now + 500)
    assert replica.state.is_ok and not primary.state.is_ok
    world.run_until(world.now + 2 * world.node_timeout_ms)
    assert not replica.state.is_ok, "now it knows that they are gone"


def test_a_replica_that_restarted_takes_over_with_the_data_that_its_primary_lost(
    world: World,
) -> None:
    primary, replica, other = (world.processes[index] for index in (0, 3, 6))
    primary.write(0, 1)
    world.run_until(world.now + 500)
    other.crash()
    primary.loses_data = True
    primary.crash()
    replica.crash()
    replica.start()
    primary.start()
    world.run_until(world.now + 5000)
    assert replica.state.owners[0] is replica.state.myself
    assert replica.version.writes() == {(0, 1)}


def test_a_repeated_meet_retries_a_failed_connection(world: World) -> None:
    teller, stranger = world.processes[0], Process(world, 9)
    world.at_ip[stranger.ip] = stranger
    world.processes.append(stranger)
    stranger.start()
    way = [(0, 9), (9, 0)]
    world.change_cut(way, 1)
    for _ in range(2):
        teller.machine.core.now_ms = world.now
        membership.meet(teller.machine.core, stranger.ip, PORT, BUS_PORT)
        world.run_until(world.now + world.node_timeout_ms * 3 // 4)
        world.change_cut(way, -1)
    world.run_until(world.now + 1000)
    assert len(stranger.state.order) == len(world.processes)


def test_the_tick_interval_is_not_a_stall_with_any_node_timeout(world: World) -> None:
    for process in world.processes:
        process.state.settings.node_timeout_ms = 1
    world.run_until(world.now + 1000)
    assert not [text for _, _, text in world.history if "stood still" in text]


@pytest.mark.parametrize("is_cut_off", [True, False])
def test_a_short_stall_does_not_extend_the_writes_of_a_partitioned_primary(
    world: World, is_cut_off: bool
) -> None:
    primary, *others = world.processes
    if is_cut_off:
        ways = [(primary.index, other.index) for other in others]
        world.change_cut(ways + [(there, here) for here, there in ways], 1)
    cut_ms = world.now
    primary.paused = True
    world.run_until(cut_ms + world.node_timeout_ms - 150)
    primary.resume()
    world.run_until(cut_ms + world.node_timeout_ms * 3 // 2 + 200)
    assert primary.serves(0) != is_cut_off


@pytest.mark.parametrize("is_redis_70", [True, False])
def test_cluster_forget_propagates_since_redis_7_2(world: World, is_redis_70: bool) -> None:
    teller, *others, gone = world.processes
    if is_redis_70:
        teller.state.settings.compat = REDIS_70
    node = world.node_of(gone, teller)
    assert node is not None
    membership.forget(teller.machine.core, node, 60_000)
    world.run_until(world.now + 2 * world.node_timeout_ms)
    assert {world.node_of(gone, other) is not None for other in others} == {is_redis_70}


def test_a_node_tries_to_save_an_epoch_before_it_sends_it() -> None:
    assert Run(4451).violations == []


def test_a_new_node_that_gets_slots_has_no_rejoin_delay() -> None:
    world = World(1, Observer(), shards=1, replicas=1)
    world.node_timeout_ms = 15_000
    node = world.processes[0]
    node.start()
    world.run_until(world.now + 500)
    node.state.assign_slots(node.state.myself, list(range(SLOTS)), b"")
    world.run_until(world.now + 1800)
    assert node.serves(0)

"""The cluster state machine in specific situations that the simulator has found."""

from __future__ import annotations

import pytest

from gossamer.base.compat import REDIS_70
from gossamer.cluster import gossip, membership, roles, voting
from gossamer.cluster.replies import shards_of
from gossamer.cluster.wire import AUTH_REQUEST, FORCE_ACK, PONG
from sim.cluster.run import Run
from sim.cluster.simulator import BUS_PORT, PORT, SLOTS, Observer, Process, Simulator


@pytest.fixture
def simulator() -> Simulator:
    """Three primaries with two replicas each, all well."""
    simulator = Simulator(1, Observer(), shards=3, replicas=2)
    simulator.start_converged()
    simulator.run_until(simulator.now + 4000)
    assert all(process.state.is_ok for process in simulator.processes)
    return simulator


def test_a_sub_replica_switches_to_the_primary(simulator: Simulator) -> None:
    primary, replica, last = (simulator.processes[index] for index in (0, 3, 6))
    middle = simulator.node_of(replica, last)
    assert middle is not None
    last.state.attach(last.state.myself, middle)
    last.follow(replica.ip)
    simulator.run_until(simulator.now + 200)
    assert last.state.myself.primary is simulator.node_of(primary, last)
    assert last.upstream == primary.ip


@pytest.mark.parametrize("is_cut_off", [True, False])
def test_a_stalled_primary_accepts_no_writes_before_it_has_reached_a_majority(
    simulator: Simulator, is_cut_off: bool
) -> None:
    primary, *others = simulator.processes
    if is_cut_off:
        ways = [(primary.index, other.index) for other in others]
        simulator.change_cut(ways + [(there, here) for here, there in ways], 1)
    primary.paused = True
    simulator.run_until(simulator.now + simulator.node_timeout_ms * 5 // 4)
    assert primary.serves(0) is False
    primary.resume()
    assert not primary.serves(0)
    simulator.run_until(simulator.now + simulator.node_timeout_ms + 3000)
    assert not primary.state.is_ok or not is_cut_off


def test_packets_from_before_a_stall_are_ignored(simulator: Simulator) -> None:
    primary, *others = simulator.processes
    primary.paused = True
    simulator.run_until(simulator.now + simulator.node_timeout_ms // 4)  # they send, and nothing is read
    ways = [(primary.index, other.index) for other in others]
    simulator.change_cut(ways + [(there, here) for here, there in ways], 1)
    simulator.run_until(simulator.now + simulator.node_timeout_ms)
    primary.resume()
    for _ in range(40):
        assert not primary.serves(0)
        simulator.run_until(simulator.now + 200)


def test_a_redis_7_0_node_sends_its_hostname_to_unknown_nodes(simulator: Simulator) -> None:
    state = simulator.processes[0].state
    state.myself.hostname = b"here.example"
    core = simulator.processes[0].machine.core
    assert gossip.extensions_for(core, None) == []
    state.settings.compat = REDIS_70
    assert [extension.text() for extension in gossip.extensions_for(core, None)] == [b"here.example"]


def test_all_nodes_of_a_shard_have_the_same_shard_id() -> None:
    simulator = Simulator(1, Observer(), shards=3, replicas=1)
    simulator.found()
    simulator.run_until(simulator.now + 6000)
    for process in simulator.processes[3:]:
        primary = simulator.node_of(simulator.processes[process.index - 3], process)
        assert primary is not None
        process.machine.core.now_ms = simulator.now
        roles.follow(process.machine.core, primary)
    simulator.run_until(simulator.now + 3000)
    for process in simulator.processes:
        assert [len(nodes) for nodes in shards_of(process.state)] == [2, 2, 2]


def test_a_starting_replica_serves_reads_before_any_packet_arrives(simulator: Simulator) -> None:
    primary, replica = simulator.processes[0], simulator.processes[3]
    for process in simulator.processes:
        process.crash()
    primary.start()
    replica.start()
    ways = [(primary.index, replica.index), (replica.index, primary.index)]
    simulator.change_cut(ways, 1)
    simulator.run_until(simulator.now + 500)
    assert replica.state.is_ok and not primary.state.is_ok
    simulator.run_until(simulator.now + 2 * simulator.node_timeout_ms)
    assert not replica.state.is_ok, "now it knows that they are gone"


def test_a_replica_that_restarted_takes_over_with_the_data_that_its_primary_lost(
    simulator: Simulator,
) -> None:
    primary, replica, other = (simulator.processes[index] for index in (0, 3, 6))
    primary.write(0, 1)
    simulator.run_until(simulator.now + 500)
    other.crash()
    primary.loses_data = True
    primary.crash()
    replica.crash()
    replica.start()
    primary.start()
    simulator.run_until(simulator.now + 5000)
    assert replica.state.owners[0] is replica.state.myself
    assert replica.version.writes() == {(0, 1)}


def test_a_repeated_meet_retries_a_failed_connection(simulator: Simulator) -> None:
    teller, stranger = simulator.processes[0], Process(simulator, 9)
    simulator.at_ip[stranger.ip] = stranger
    simulator.processes.append(stranger)
    stranger.start()
    way = [(0, 9), (9, 0)]
    simulator.change_cut(way, 1)
    for _ in range(2):
        teller.machine.core.now_ms = simulator.now
        membership.meet(teller.machine.core, stranger.ip, PORT, BUS_PORT)
        simulator.run_until(simulator.now + simulator.node_timeout_ms * 3 // 4)
        simulator.change_cut(way, -1)
    simulator.run_until(simulator.now + 1000)
    assert len(stranger.state.order) == len(simulator.processes)


def test_the_tick_interval_is_not_a_stall_with_any_node_timeout(simulator: Simulator) -> None:
    for process in simulator.processes:
        process.state.settings.node_timeout_ms = 1
    simulator.run_until(simulator.now + 1000)
    assert not [text for _, _, text in simulator.history if "stood still" in text]


@pytest.mark.parametrize("is_cut_off", [True, False])
def test_a_short_stall_does_not_extend_the_writes_of_a_partitioned_primary(
    simulator: Simulator, is_cut_off: bool
) -> None:
    primary, *others = simulator.processes
    if is_cut_off:
        ways = [(primary.index, other.index) for other in others]
        simulator.change_cut(ways + [(there, here) for here, there in ways], 1)
    cut_ms = simulator.now
    primary.paused = True
    simulator.run_until(cut_ms + simulator.node_timeout_ms - 150)
    primary.resume()
    simulator.run_until(cut_ms + simulator.node_timeout_ms * 3 // 2 + 200)
    assert primary.serves(0) != is_cut_off


@pytest.mark.parametrize("is_redis_70", [True, False])
def test_cluster_forget_propagates_since_redis_7_2(simulator: Simulator, is_redis_70: bool) -> None:
    teller, *others, gone = simulator.processes
    if is_redis_70:
        teller.state.settings.compat = REDIS_70
    node = simulator.node_of(gone, teller)
    assert node is not None
    membership.forget(teller.machine.core, node, 60_000)
    simulator.run_until(simulator.now + 2 * simulator.node_timeout_ms)
    assert {simulator.node_of(gone, other) is not None for other in others} == {is_redis_70}


def test_a_node_tries_to_save_an_epoch_before_it_sends_it() -> None:
    assert Run(4451).violations == []


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("second", ["handover", "failover"])
@pytest.mark.parametrize("first", ["handover", "failover"])
def test_an_epoch_gets_one_vote_whether_for_a_handover_or_a_failover(
    simulator: Simulator, first: str, second: str, restarts: bool
) -> None:
    voter = simulator.processes[0]

    def gets_vote(purpose: str, shard: int, epoch: int) -> bool:
        core = voter.machine.core
        candidate = simulator.processes[shard if purpose == "handover" else shard + 3]
        node = simulator.node_of(candidate, voter)
        core.state.current_epoch = epoch  # as any packet of the candidate does
        if purpose == "handover":
            return voting.grant_epoch(core, node, epoch)
        request = candidate.machine.core.new_message(AUTH_REQUEST)
        request.current_epoch = epoch
        request.message_flags |= FORCE_ACK
        voting.on_request(core, request, node)
        return node.primary.voted_for == node.node_id and core.save_now()

    epoch = voter.state.current_epoch + 1
    assert gets_vote(first, 1, epoch)
    if restarts:
        voter.crash()
        voter.start()
    assert not gets_vote(second, 2, epoch)
    assert gets_vote(second, 2, epoch + 1)


def test_a_new_node_that_gets_slots_has_no_rejoin_delay() -> None:
    simulator = Simulator(1, Observer(), shards=1, replicas=1)
    simulator.node_timeout_ms = 15_000
    node = simulator.processes[0]
    node.start()
    simulator.run_until(simulator.now + 500)
    node.state.assign_slots(node.state.myself, list(range(SLOTS)), b"")
    simulator.run_until(simulator.now + 1800)
    assert node.serves(0)


@pytest.mark.parametrize("receiver", [0, 1], ids=["at the former primary", "at another shard"])
def test_a_heartbeat_from_before_a_promotion_takes_no_slots_away(simulator: Simulator, receiver: int) -> None:
    """Two nodes have two links, so a PONG on one can be read after a later packet on the other."""
    successor, process = simulator.processes[3], simulator.processes[receiver]
    delayed = successor.machine.core.new_message(PONG)
    successor.take_over(forced=False)
    simulator.run_until(simulator.now + 1000)
    node = simulator.node_of(successor, process)
    assert node is not None and node.link is not None and process.state.owners[0] is node
    process.on_packet(node.link, delayed)
    assert process.state.owners[0] is node and node.is_primary() and process.state.is_ok

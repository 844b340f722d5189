"""Unknown nodes, confused nodes and damaged packets cannot harm a node: simulated, packet by packet."""

from __future__ import annotations

import pytest

from fuzz.bus_fuzz import fuzz, settled_simulator
from gossamer.cluster import manual_failover, membership, stepping_down
from gossamer.cluster.nodes import Link, Node
from gossamer.cluster.slot_commands import set_slot
from gossamer.cluster.wire import MEET, PING, PONG, PRIMARY, Message
from sim.cluster.simulator import Process, Simulator


@pytest.fixture
def simulator() -> Simulator:
    return settled_simulator()


def stranger(simulator: Simulator) -> Link:
    link = Link(None, True, simulator.now)
    link.peer_ip = b"10.9.9.9"
    return link


def seen(process: Process, by: Process) -> Node:
    return by.state.nodes[process.state.myself.node_id]


def test_a_node_at_anothers_address_does_not_change_its_entry(simulator: Simulator) -> None:
    one, other, third = simulator.processes[:3]
    node = seen(other, one)
    before = node.config_epoch, node.slots
    answer = third.machine.core.new_message(PONG)
    answer.config_epoch = answer.current_epoch = 900
    assert node.link is not None
    one.machine.on_message(node.link, answer, simulator.now)
    assert (node.config_epoch, node.slots) == before
    assert not node.has_address()


def test_a_repeated_meet_starts_one_handshake(simulator: Simulator) -> None:
    node = simulator.processes[0]
    known = len(node.state.order)
    for _ in range(100):
        message = Message(MEET, b"a" * 40)
        message.port, message.bus_port = 7000, 17000
        node.machine.on_message(stranger(simulator), message, simulator.now)
    assert len(node.state.order) == known + 1


@pytest.mark.parametrize("text", [b"slow.example", b"1\t.0.0.5"])
def test_a_name_or_a_damaged_address_is_neither_looked_up_nor_stored(
    simulator: Simulator, text: bytes
) -> None:
    node = simulator.processes[0]
    message = Message(MEET, b"a" * 40)
    message.ip, message.port, message.bus_port = text, 7000, 17000
    node.machine.on_message(stranger(simulator), message, simulator.now)
    assert node.state.order[-1].ip == b"10.9.9.9"


def test_a_node_whose_id_would_break_the_file_does_not_join(simulator: Simulator) -> None:
    node = simulator.processes[0]
    node.machine.core.now_ms = simulator.now
    assert membership.meet(node.machine.core, b"10.9.9.9", 7000, 17000)
    newcomer = node.state.order[-1]
    newcomer.link = Link(newcomer, False, simulator.now)
    newcomer.link.is_open = True
    node.machine.on_message(newcomer.link, Message(PONG, b"\n" * 40), simulator.now)
    assert newcomer not in node.state.order


def test_writes_resume_when_the_replica_of_a_manual_failover_is_forgotten(simulator: Simulator) -> None:
    primary, replica = simulator.processes[0], simulator.processes[3]
    link = seen(replica, primary).link
    assert link is not None
    primary.machine.core.now_ms = simulator.now
    manual_failover.on_start(primary.machine.core, link, seen(replica, primary))
    assert primary.held_until_ms > simulator.now
    membership.forget(primary.machine.core, seen(replica, primary), 1000)
    assert primary.held_until_ms == 0


def test_a_primary_hands_over_to_the_replica_that_has_most_data(simulator: Simulator) -> None:
    primary, replica = simulator.processes[0], simulator.processes[3]
    primary.machine.core.now_ms = simulator.now
    assert stepping_down.ask(primary.machine.core, False)
    simulator.run_until(simulator.now + 500)
    assert replica.state.myself.votes()
    assert primary.state.myself.primary is seen(replica, primary)


@pytest.mark.slow
def test_damaged_packets_do_no_harm_and_unknown_nodes_change_nothing() -> None:
    assert fuzz(4000, 5) > 2000


def test_a_restarted_primary_serves_only_after_it_has_reached_a_majority(simulator: Simulator) -> None:
    alone = simulator.processes[0]
    others = [process for process in simulator.processes if process is not alone]
    alone.crash()
    simulator.change_cut([pair for o in others for pair in ((0, o.index), (o.index, 0))], 1)
    alone.start()
    ends_ms = simulator.now + 3 * simulator.node_timeout_ms + 5000
    while simulator.now < ends_ms:
        simulator.run_until(simulator.now + 100)
        assert not alone.state.is_ok


def test_an_open_slot_continues_with_the_successor_of_either_side(simulator: Simulator) -> None:
    source, target, successor = simulator.processes[0], simulator.processes[1], simulator.processes[4]
    for process, action, other in ((target, b"importing", source), (source, b"migrating", target)):
        process.machine.core.now_ms = simulator.now
        set_slot(process.machine.core, 5, action, seen(other, process))
    assert source.state.owners[5] is source.state.myself
    target.crash()
    simulator.run_until(simulator.now + 3 * simulator.node_timeout_ms + 3000)
    assert successor.state.myself.votes()
    assert source.state.migrating[5] is seen(successor, source)


def test_the_slots_of_a_primary_that_steps_down_are_served_without_a_gap(simulator: Simulator) -> None:
    primary, successor, completion_connection = (
        simulator.processes[0],
        simulator.processes[3],
        simulator.processes[1],
    )
    replica = Message(PING, primary.state.myself.node_id)
    replica.primary = successor.state.myself.node_id
    replica.slots = primary.state.myself.slots
    replica.current_epoch = replica.config_epoch = 50
    link = seen(primary, completion_connection).inbound
    assert link is not None
    completion_connection.machine.on_message(link, replica, simulator.now)
    completion_connection.machine.settle(simulator.now)
    assert completion_connection.state.is_ok
    assert completion_connection.state.owners[5] is seen(successor, completion_connection)


def test_dead_nodes_do_not_delay_connecting_to_the_others(simulator: Simulator) -> None:
    node = simulator.processes[0]
    for number in range(25):
        dead = Node(b"%040d" % number, PRIMARY, simulator.now)
        dead.ip = b"10.8.8.%d" % number
        node.state.add(dead)
        node.state.order.remove(dead)
        node.state.order.insert(0, dead)
    other = seen(simulator.processes[1], node)
    assert other.link is not None
    node.machine.core.close_link(other.link)
    simulator.run_until(simulator.now + 1000)
    assert other.link is not None

"""Short scripted scenarios that random simulations seldom reach, or cannot check.

A scenario knows what went wrong, so it can ask for more than `rules.py`: no needless failover, no lost write. It
checks what a client or an operator can see. Must not know how a node is broken (mutants.py).

The first nodes are the primaries. With three shards, n3 and n6 are the replicas of n0, which serves `SLOT`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from gossamer.cluster import manual_failover, membership, quorum
from gossamer.cluster.wire import PING
from sim.cluster.moves import Moves
from sim.cluster.run import FOLLOWING_MS, Run
from sim.cluster.simulator import BUS_PORT, PORT, Process, Simulator

TIMEOUT_MS: Final = 2000  # node-timeout
FAILOVER_MS: Final = 3 * TIMEOUT_MS  # time enough to miss a primary and to replace it
SLOT: Final = 0


class ScenarioRun(Run):
    """The run of one scenario. The seed chooses ids, latencies and the moments of ticks."""

    def __init__(self, scenario: Scenario, seed: int) -> None:
        self.scenario = scenario
        self.written: set[tuple[int, int]] = set()
        super().__init__(seed)

    def play(self) -> None:
        self.scenario(self)

    def title(self) -> str:
        return f"{self.scenario.__name__}, {super().title()}"

    # -- what happens -------------------------------------------------------------------------------------

    def begin(self, shards: int = 3, replicas: int = 1, empty: int = 0) -> list[Process]:
        """A healthy cluster. The last `empty` nodes are primaries without slots."""
        simulator = self.simulator = Simulator(self.seed, self.rules, shards, replicas)
        simulator.node_timeout_ms = TIMEOUT_MS
        for _ in range(empty):
            process = Process(simulator, len(simulator.processes))
            simulator.processes.append(process)
            simulator.at_ip[process.ip] = process
        simulator.start_converged()
        self.wait(FOLLOWING_MS)
        assert not self.rules.unsettled(simulator), "the scenario cannot begin"
        return simulator.processes

    def wait(self, length_ms: int) -> None:
        self.simulator.run_until(self.simulator.now + length_ms)

    def cut(self, one: Process, *others: Process) -> None:
        """Partition one node from these others, in both directions. Their links close at once."""
        self.simulator.record(one, "cut off from " + ", ".join(f"n{other.index}" for other in others))
        for other in others:
            self.simulator.change_cut([(one.index, other.index), (other.index, one.index)], 1)
        for wire in self.simulator.wires_of(one):
            if wire.source in others or wire.target in others:
                self.simulator.lose(wire)

    def heal(self) -> None:
        self.simulator.record(None, "heal")
        self.simulator.cuts.clear()

    def name_voters(self, *told: Process) -> None:
        """These nodes have a `cluster-voters` that names all nodes."""
        names = [process.state.myself.node_id for process in self.simulator.processes]
        for process in told:
            quorum.name_voters(process.state, names, 0)
        self.wait(2 * TIMEOUT_MS)

    def delay_election(self, replica: Process) -> None:
        """Run until a replica schedules an election. It will wait a second, as a Redis replica may."""
        for _ in range(FAILOVER_MS):
            if replica.machine.core.election.start_ms:
                replica.machine.core.election.start_ms = self.simulator.now + 1000
                return
            self.wait(1)

    def serving_nodes(self) -> list[Process]:
        return [process for process in self.simulator.processes if process.serves(SLOT)]

    def write(self, length_ms: int) -> None:
        """Clients write to `SLOT` each millisecond, at every node that lets them."""
        for _ in range(length_ms):
            for process in self.serving_nodes():
                write = (SLOT, len(self.written))
                process.write(*write)
                self.written.add(write)
            self.wait(1)

    # -- what must be so ----------------------------------------------------------------------------------

    def expect(self, holds: bool, rule: str, otherwise: str) -> None:
        if not holds:
            self.rules.violate(rule, otherwise)

    def expect_served_by(self, process: Process, rule: str) -> None:
        serving_nodes = self.serving_nodes()
        names = " and ".join(f"n{node.index}" for node in serving_nodes) or "nobody"
        self.expect(serving_nodes == [process], rule, f"writes go to {names}, not to n{process.index} alone")

    def expect_calm(self, primary: Process, length_ms: int) -> None:
        """Expect a primary to keep its role and accept writes for that long."""
        for _ in range(length_ms // 100):
            self.wait(100)
            if not self.violations:
                self.expect_served_by(primary, "calm")

    def expect_all_writes(self, process: Process) -> None:
        assert self.written, "the scenario wrote nothing"
        lost = self.written - process.version.writes()
        self.expect(not lost, "writes", f"n{process.index} lacks {len(lost)} of {len(self.written)} writes")

    def expect_agreement(self) -> None:
        self.healed_ms = self.simulator.now
        self.await_agreement()


Scenario = Callable[[ScenarioRun], None]
SCENARIOS: Final[list[Scenario]] = []


def scenario(function: Scenario) -> Scenario:
    SCENARIOS.append(function)
    return function


# -- failure ------------------------------------------------------------------------------------------------


@scenario
def a_minority_suspects_a_primary(run: ScenarioRun) -> None:
    """Its replica and one primary of three do not reach it. That is no reason for a failover."""
    nodes = run.begin()
    run.cut(nodes[0], nodes[1], nodes[3])
    run.expect_calm(nodes[0], FAILOVER_MS)


@scenario
def an_old_report(run: ScenarioRun) -> None:
    """Three primaries of five suspect n0, but n1 did so long before the others, and could not withdraw its
    report at n2.
    """
    nodes = run.begin(shards=5)
    run.cut(nodes[0], nodes[1])
    run.wait(3 * TIMEOUT_MS)
    run.heal()
    run.cut(nodes[1], nodes[2])
    run.wait(3 * TIMEOUT_MS)
    run.cut(nodes[0], nodes[2], nodes[3])
    run.expect_calm(nodes[0], FAILOVER_MS)


@scenario
def empty_primaries_end(run: ScenarioRun) -> None:
    """Half of the primaries crash. They had no slots, so the others keep serving."""
    nodes = run.begin(empty=3)
    for process in nodes[-3:]:
        process.crash()
    run.expect_calm(nodes[0], FAILOVER_MS)


@scenario
def a_shard_loses_its_replica(run: ScenarioRun) -> None:
    """The other shards have one each, and must keep it."""
    nodes = run.begin()
    nodes[3].crash()
    for _ in range(30):
        run.wait(500)
        stays = [nodes[4].upstream, nodes[5].upstream] == [nodes[1].ip, nodes[2].ip]
        run.expect(stays, "calm", "a primary's last replica has left it")


@scenario
def a_crash_loop(run: ScenarioRun) -> None:
    """A failed primary starts again and again. It answers, but ends before it serves: it must be replaced."""
    nodes = run.begin()
    nodes[0].crash()
    run.delay_election(nodes[3])
    for _ in range(5):
        nodes[0].start()
        run.wait(1200)
        nodes[0].crash()
        run.wait(300)
    run.expect_served_by(nodes[3], "failover")


@scenario
def a_new_node_reuses_an_address(run: ScenarioRun) -> None:
    """A new node gets the address of a member, and so its PINGs. Without a MEET it must stay alone."""
    process = run.begin()[-1]
    process.crash()
    process.disk = b""
    del run.rules.epochs[process.index]  # it is another node
    process.start()
    run.wait(TIMEOUT_MS)
    known = len(process.state.nodes) - 1
    run.expect(known == 0, "strangers", f"a node that nobody met lists {known} others")


@scenario
def a_meet_is_the_only_packet(run: ScenarioRun) -> None:
    """All addresses have changed. n0 meets n1, and outdated gossip then gives it the old address of n1 again."""
    nodes = run.begin()
    for process in nodes:
        process.crash()
    run.simulator.renumber(nodes)
    for process in nodes[:2]:
        process.start()
    core = nodes[0].machine.core
    met = core.state.nodes[nodes[1].state.myself.node_id]
    old_ip = met.ip
    membership.meet(core, nodes[1].ip, PORT, BUS_PORT)
    for _ in range(TIMEOUT_MS):
        if met.ip != old_ip:
            break
        run.wait(1)
    membership.move_to(core, met, old_ip, PORT, BUS_PORT, met.plain_port)
    run.wait(TIMEOUT_MS)
    run.expect(met.ip == nodes[1].ip, "agreement", "n0 and n1 keep their old addresses of each other")


# -- votes --------------------------------------------------------------------------------------------------


@scenario
def two_voters_request_votes(run: ScenarioRun) -> None:
    """Two replicas that are voters ask for votes at the same moment."""
    nodes = run.begin(shards=1, replicas=2)
    run.name_voters(*nodes)
    for replica in nodes[1:]:
        replica.take_over(forced=True)
        replica.machine.tick(run.simulator.now)  # it asks in a tick
    run.expect_agreement()


@scenario
def late_votes(run: ScenarioRun) -> None:
    """A replica reaches one primary of three. That one is slow, and then answers several requests at once."""
    nodes = run.begin()
    run.cut(nodes[3], nodes[0], nodes[2])
    nodes[1].paused = True
    nodes[3].take_over(forced=True)
    run.wait(TIMEOUT_MS // 2)
    nodes[1].resume()
    run.wait(TIMEOUT_MS // 2)
    run.expect(nodes[3].state.myself.is_replica(), "majority", "n3 is elected by one primary of three")


@scenario
def different_voter_lists(run: ScenarioRun) -> None:
    """Most voters are on one side of a cut. Most primaries are on the other, have no list, and replace n0."""
    nodes = run.begin(empty=1)
    for process in nodes:
        process.state.settings.require_full_coverage = False
    with_list = [nodes[0], *nodes[4:]]
    run.name_voters(*with_list)
    for process in with_list:
        run.cut(process, *nodes[1:4])
    run.wait(FAILOVER_MS)
    run.expect_served_by(nodes[3], "split brain")


# -- slots and data -----------------------------------------------------------------------------------------


@scenario
def two_takeovers(run: ScenarioRun) -> None:
    """CLUSTER FAILOVER TAKEOVER at both replicas of a shard: they claim its slots with the same epoch."""
    nodes = run.begin(replicas=2)
    run.rules.by_hand = True
    for replica in (nodes[3], nodes[6]):
        replica.machine.core.now_ms = run.simulator.now
        manual_failover.take_over(replica.machine.core)
    run.expect_agreement()


@scenario
def a_packet_from_before_a_demotion(run: ScenarioRun) -> None:
    """It arrives late, over the other link. A new epoch without a vote could equal the one of a handover."""
    nodes = run.begin()
    old, successor = nodes[0], nodes[3]
    late = old.machine.core.new_message(PING)
    successor.take_over(forced=False)
    run.wait(FAILOVER_MS)
    run.expect_served_by(successor, "failover")
    epoch = successor.state.myself.config_epoch
    wire = next(each for each in run.simulator.wires_of(successor) if each.source is old)
    successor.on_packet(wire.answering, late)
    run.expect(successor.state.myself.config_epoch == epoch, "epochs", "n3 takes an epoch without a vote")
    run.expect_agreement()


@scenario
def a_replaced_primary_returns(run: ScenarioRun) -> None:
    """It does not reach its successor, so others must send it an UPDATE. Any write that it accepts is lost."""
    nodes = run.begin()
    run.write(10)  # an empty primary would refuse writes after its restart anyway
    run.wait(TIMEOUT_MS)
    nodes[0].crash()
    run.wait(FAILOVER_MS)
    run.expect_served_by(nodes[3], "failover")
    run.cut(nodes[0], nodes[3])
    nodes[0].start()
    nodes[0].machine.tick(run.simulator.now)  # it connects to the others before they connect to it
    run.write(2 * TIMEOUT_MS)
    run.expect_all_writes(nodes[3])


@scenario
def the_better_replica_is_slow(run: ScenarioRun) -> None:
    """A replica with less data waits for one that is as slow as Redis."""
    primary, better, worse = run.begin(replicas=2)[::3]
    run.cut(primary, worse)
    run.write(1)
    run.wait(300)
    primary.crash()
    run.delay_election(better)
    run.wait(4000)
    run.expect_all_writes(worse)
    run.expect_served_by(better, "failover")


@scenario
def a_failover_under_load(run: ScenarioRun) -> None:
    """CLUSTER FAILOVER at a replica that lags, while clients write. No write is lost, even without WAIT."""
    replica = run.begin()[3]
    replica.data_due_ms = run.simulator.now + 500
    run.write(100)
    replica.take_over(forced=False)
    run.write(1500)
    run.expect_served_by(replica, "failover")
    run.expect_all_writes(replica)


@scenario
def setslot_reaches_only_the_target(run: ScenarioRun) -> None:
    """A move ends with SETSLOT NODE at the target alone. Its claim must win, though its epoch was the lowest."""
    target, _, source = run.begin()[:3]
    moves, slot = Moves(run.simulator), 16383
    assert moves.order(target, slot, b"importing", source) and moves.order(target, slot, b"node", target)
    run.wait(2 * TIMEOUT_MS)
    run.expect(target.serves(slot) and not source.serves(slot), "placement", "the slot has not moved to n0")

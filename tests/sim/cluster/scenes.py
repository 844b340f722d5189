"""Scenes: short scripted scenarios that random worlds seldom reach, or cannot check.

A scene knows what went wrong, so it can ask for more than `rules.py`: no needless failover, no lost write. It
checks what a client or an operator can see. Must not know how a node is broken (broken.py).

The first nodes are the primaries. With three shards, n3 and n6 are the replicas of n0, which serves `SLOT`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from gossamer.cluster import manual_failover, quorum
from sim.cluster.moves import Moves
from sim.cluster.run import FOLLOWING_MS, Run
from sim.cluster.world import Process, World

TIMEOUT_MS: Final = 2000  # node-timeout
FAILOVER_MS: Final = 3 * TIMEOUT_MS  # time enough to miss a primary and to replace it
SLOT: Final = 0


class Stage(Run):
    """The run of one scene. The seed chooses ids, latencies and the moments of ticks."""

    def __init__(self, scene: Scene, seed: int) -> None:
        self.scene = scene
        self.written: set[tuple[int, int]] = set()
        super().__init__(seed)

    def play(self) -> None:
        self.scene(self)

    def title(self) -> str:
        return f"{self.scene.__name__}, {super().title()}"

    # -- what happens -------------------------------------------------------------------------------------

    def begin(self, shards: int = 3, replicas: int = 1, empty: int = 0) -> list[Process]:
        """A healthy cluster. The last `empty` nodes are primaries without slots."""
        world = self.world = World(self.seed, self.rules, shards, replicas)
        world.node_timeout_ms = TIMEOUT_MS
        for _ in range(empty):
            process = Process(world, len(world.processes))
            world.processes.append(process)
            world.at_ip[process.ip] = process
        world.start_whole()
        self.wait(FOLLOWING_MS)
        assert not self.rules.unsettled(world), "the scene cannot begin"
        return world.processes

    def wait(self, length_ms: int) -> None:
        self.world.run_until(self.world.now + length_ms)

    def cut(self, one: Process, *others: Process) -> None:
        """Partition one node from these others, in both directions. Their links close at once."""
        self.world.record(one, "cut off from " + ", ".join(f"n{other.index}" for other in others))
        for other in others:
            self.world.change_cut([(one.index, other.index), (other.index, one.index)], 1)
        for wire in self.world.wires_of(one):
            if wire.source in others or wire.target in others:
                self.world.lose(wire)

    def heal(self) -> None:
        self.world.record(None, "heal")
        self.world.cuts.clear()

    def name_voters(self, *told: Process) -> None:
        """These nodes have a `cluster-voters` that names all nodes."""
        names = [process.state.myself.node_id for process in self.world.processes]
        for process in told:
            quorum.name_voters(process.state, names, 0)
        self.wait(2 * TIMEOUT_MS)

    def delay_election(self, replica: Process) -> None:
        """Run until a replica schedules an election. It will wait a second, as a Redis replica may."""
        for _ in range(FAILOVER_MS):
            if replica.machine.core.election.start_ms:
                replica.machine.core.election.start_ms = self.world.now + 1000
                return
            self.wait(1)

    def takers(self) -> list[Process]:
        return [process for process in self.world.processes if process.serves(SLOT)]

    def write(self, length_ms: int) -> None:
        """Clients write to `SLOT` each millisecond, at every node that lets them."""
        for _ in range(length_ms):
            for process in self.takers():
                write = (SLOT, len(self.written))
                process.write(*write)
                self.written.add(write)
            self.wait(1)

    # -- what must be so ----------------------------------------------------------------------------------

    def expect(self, holds: bool, rule: str, otherwise: str) -> None:
        if not holds:
            self.rules.broken(rule, otherwise)

    def expect_served_by(self, process: Process, rule: str) -> None:
        takers = self.takers()
        names = " and ".join(f"n{taker.index}" for taker in takers) or "nobody"
        self.expect(takers == [process], rule, f"writes go to {names}, not to n{process.index} alone")

    def expect_calm(self, primary: Process, length_ms: int) -> None:
        """Expect a primary to keep its role and accept writes for that long."""
        for _ in range(length_ms // 100):
            self.wait(100)
            if not self.violations:
                self.expect_served_by(primary, "calm")

    def expect_all_writes(self, process: Process) -> None:
        assert self.written, "the scene wrote nothing"
        lost = self.written - process.version.writes()
        self.expect(not lost, "writes", f"n{process.index} lacks {len(lost)} of {len(self.written)} writes")

    def expect_agreement(self) -> None:
        self.healed_ms = self.world.now
        self.await_agreement()


Scene = Callable[[Stage], None]
SCENES: Final[list[Scene]] = []


def scene(scenario: Scene) -> Scene:
    SCENES.append(scenario)
    return scenario


# -- failure ------------------------------------------------------------------------------------------------


@scene
def a_minority_suspects_a_primary(stage: Stage) -> None:
    """Its replica and one primary of three do not reach it. That is no reason for a failover."""
    nodes = stage.begin()
    stage.cut(nodes[0], nodes[1], nodes[3])
    stage.expect_calm(nodes[0], FAILOVER_MS)


@scene
def an_old_report(stage: Stage) -> None:
    """Three primaries of five suspect n0, but n1 did so long before the others, and could not withdraw its
    report at n2.
    """
    nodes = stage.begin(shards=5)
    stage.cut(nodes[0], nodes[1])
    stage.wait(3 * TIMEOUT_MS)
    stage.heal()
    stage.cut(nodes[1], nodes[2])
    stage.wait(3 * TIMEOUT_MS)
    stage.cut(nodes[0], nodes[2], nodes[3])
    stage.expect_calm(nodes[0], FAILOVER_MS)


@scene
def empty_primaries_end(stage: Stage) -> None:
    """Half of the primaries crash. They had no slots, so the others keep serving."""
    nodes = stage.begin(empty=3)
    for process in nodes[-3:]:
        process.crash()
    stage.expect_calm(nodes[0], FAILOVER_MS)


@scene
def a_shard_loses_its_replica(stage: Stage) -> None:
    """The other shards have one each, and must keep it."""
    nodes = stage.begin()
    nodes[3].crash()
    for _ in range(30):
        stage.wait(500)
        stays = [nodes[4].upstream, nodes[5].upstream] == [nodes[1].ip, nodes[2].ip]
        stage.expect(stays, "calm", "a primary's last replica has left it")


@scene
def a_crash_loop(stage: Stage) -> None:
    """A failed primary starts again and again. It answers, but ends before it serves: it must be replaced."""
    nodes = stage.begin()
    nodes[0].crash()
    stage.delay_election(nodes[3])
    for _ in range(5):
        nodes[0].start()
        stage.wait(1200)
        nodes[0].crash()
        stage.wait(300)
    stage.expect_served_by(nodes[3], "failover")


@scene
def a_new_node_reuses_an_address(stage: Stage) -> None:
    """A new node gets the address of a member, and so its PINGs. Without a MEET it must stay alone."""
    process = stage.begin()[-1]
    process.crash()
    process.disk = b""
    del stage.rules.epochs[process.index]  # it is another node
    process.start()
    stage.wait(TIMEOUT_MS)
    known = len(process.state.nodes) - 1
    stage.expect(known == 0, "strangers", f"a node that nobody met lists {known} others")


# -- votes --------------------------------------------------------------------------------------------------


@scene
def two_voters_request_votes(stage: Stage) -> None:
    """Two replicas that are voters ask for votes at the same moment."""
    nodes = stage.begin(shards=1, replicas=2)
    stage.name_voters(*nodes)
    for replica in nodes[1:]:
        replica.take_over(forced=True)
        replica.machine.tick(stage.world.now)  # it asks in a tick
    stage.expect_agreement()


@scene
def late_votes(stage: Stage) -> None:
    """A replica reaches one primary of three. That one is slow, and then answers several requests at once."""
    nodes = stage.begin()
    stage.cut(nodes[3], nodes[0], nodes[2])
    nodes[1].paused = True
    nodes[3].take_over(forced=True)
    stage.wait(TIMEOUT_MS // 2)
    nodes[1].resume()
    stage.wait(TIMEOUT_MS // 2)
    stage.expect(nodes[3].state.myself.is_replica(), "majority", "n3 is elected by one primary of three")


@scene
def different_voter_lists(stage: Stage) -> None:
    """Most voters are on one side of a cut. Most primaries are on the other, have no list, and replace n0."""
    nodes = stage.begin(empty=1)
    for process in nodes:
        process.state.settings.require_full_coverage = False
    with_list = [nodes[0], *nodes[4:]]
    stage.name_voters(*with_list)
    for process in with_list:
        stage.cut(process, *nodes[1:4])
    stage.wait(FAILOVER_MS)
    stage.expect_served_by(nodes[3], "places")


# -- slots and data -----------------------------------------------------------------------------------------


@scene
def two_takeovers(stage: Stage) -> None:
    """CLUSTER FAILOVER TAKEOVER at both replicas of a shard: they claim its slots with the same epoch."""
    nodes = stage.begin(replicas=2)
    stage.rules.by_hand = True
    for replica in (nodes[3], nodes[6]):
        replica.machine.core.now_ms = stage.world.now
        manual_failover.take_over(replica.machine.core)
    stage.expect_agreement()


@scene
def a_replaced_primary_returns(stage: Stage) -> None:
    """It does not reach its successor, so others must send it an UPDATE. Any write that it accepts is lost."""
    nodes = stage.begin()
    nodes[0].crash()
    stage.wait(FAILOVER_MS)
    stage.expect_served_by(nodes[3], "failover")
    stage.cut(nodes[0], nodes[3])
    nodes[0].start()
    nodes[0].machine.tick(stage.world.now)  # it connects to the others before they connect to it
    stage.write(2 * TIMEOUT_MS)
    stage.expect_all_writes(nodes[3])


@scene
def the_better_replica_is_slow(stage: Stage) -> None:
    """A replica with less data waits for one that is as slow as Redis."""
    primary, better, worse = stage.begin(replicas=2)[::3]
    stage.cut(primary, worse)
    stage.write(1)
    stage.wait(300)
    primary.crash()
    stage.delay_election(better)
    stage.wait(4000)
    stage.expect_all_writes(worse)
    stage.expect_served_by(better, "failover")


@scene
def a_failover_under_load(stage: Stage) -> None:
    """CLUSTER FAILOVER at a replica that lags, while clients write. No write is lost, even without WAIT."""
    replica = stage.begin()[3]
    replica.data_due_ms = stage.world.now + 500
    stage.write(100)
    replica.take_over(forced=False)
    stage.write(1500)
    stage.expect_served_by(replica, "failover")
    stage.expect_all_writes(replica)


@scene
def setslot_reaches_only_the_target(stage: Stage) -> None:
    """A move ends with SETSLOT NODE at the target alone. Its claim must win, though its epoch was the lowest."""
    target, _, source = stage.begin()[:3]
    moves, slot = Moves(stage.world), 16383
    assert moves.order(target, slot, b"importing", source) and moves.order(target, slot, b"node", target)
    stage.wait(2 * TIMEOUT_MS)
    stage.expect(target.serves(slot) and not source.serves(slot), "places", "the slot has not moved to n0")

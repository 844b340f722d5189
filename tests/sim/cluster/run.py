"""One seed: a simulation of cluster nodes, writing clients, faults, and the result."""

from __future__ import annotations

from typing import Final

from gossamer.cluster import roles
from gossamer.cluster.core import SAVE_INTERVAL_MAX_MS
from sim.cluster.data import Version, contains
from sim.cluster.faults import Faults
from sim.cluster.rules import Rules
from sim.cluster.simulator import SLOTS, START_MS, Process, Simulator

MEETING_MS: Final = 6000
FOLLOWING_MS: Final = 4000
VOTERS_EVERY: Final = 5  # in so many simulations one has one or two shards, and `cluster-voters`
MEETS_EVERY: Final = 8  # in so many simulations one begins with nodes that do not know each other
SLOW_SAVES_EVERY: Final = (
    3  # in so many simulations one has slow disks, and saves as seldom as a large cluster
)
LOOK_MS: Final = 500
WRITE_MS: Final = 40
CONFIRM_MS: Final = 50
WAIT_MS: Final = 1000  # of WAIT
PEACE_MS: Final = 3000


class Client:
    """Writes to slots at random, follows redirections, and asks for WAIT with all replicas."""

    def __init__(self, simulator: Simulator, rules: Rules) -> None:
        self.simulator = simulator
        self.rules = rules
        self.number = 0
        self.wanted: list[int] = []  # slots that get half of the writes
        self.accepted = 0
        self.reached: dict[tuple[int, int], int] = {}  # when a node last had a way to a primary
        simulator.after(WRITE_MS, self.write)

    def write(self) -> None:
        simulator = self.simulator
        simulator.after(WRITE_MS, self.write)
        self.record_alone()
        slot = simulator.random.randrange(SLOTS)
        if self.wanted and slot % 2:
            slot = simulator.random.choice(self.wanted)
        serving_nodes = [process for process in simulator.processes if process.serves(slot)]
        if len(serving_nodes) > 1:
            self.rules.on_split_brain(simulator, serving_nodes)
        for process in serving_nodes:
            self.number += 1
            self.rules.on_write(simulator, process, self.alone_since(process))
            write = (slot, self.number)
            self.rules.accepted.append((simulator.now, process.index, write))
            version = process.write(*write)
            replicas = process.replica_count()
            simulator.after(
                CONFIRM_MS, self.confirm, process, version, write, replicas, simulator.now + WAIT_MS
            )

    def record_alone(self) -> None:
        """Record which voters each node can reach, also through others: gossip counts as contact."""
        simulator = self.simulator
        left = [process for process in simulator.processes if process.alive and not process.paused]
        while left:
            if not simulator.cuts:
                island, left = left, []
            else:
                island = [left.pop()]
            for process in island:
                near = [o for o in left if simulator.is_open(process, o) and simulator.is_open(o, process)]
                island += near
                left = [other for other in left if other not in near]
            for process in island:
                names = simulator.voters_for(process)
                for other in island:
                    if other.state.myself.node_id in names if names else other.state.myself.slot_count:
                        self.reached[process.index, other.index] = simulator.now
            if simulator.cuts:
                self.record_late_pongs(island)

    def record_late_pongs(self, island: list[Process]) -> None:
        """A delayed PONG can arrive after a cut, and gossip then tells the other nodes on that side of its time."""
        inside = [process.index for process in island]
        for informant in island:
            for sender, at in informant.last_pong_ms.items():
                if sender not in inside:
                    for index in inside:
                        if self.reached.get((index, sender), at) < at:
                            self.reached[index, sender] = at

    def alone_since(self, process: Process) -> int:
        """Since when a node has been unable to reach a majority of the voters; 0: it can.

        If one voter leaves as another returns, there is no moment at which a node could know that it lost the
        majority.
        """
        simulator = self.simulator
        times = sorted(
            (
                max(at, process.last_packet_ms.get(other, 0))
                for (index, other), at in self.reached.items()
                if index == process.index
            ),
            reverse=True,
        )
        needed = (len(simulator.voters_for(process)) or simulator.shards) // 2
        since = times[needed] if len(times) > needed else START_MS
        return 0 if since == simulator.now else since

    def confirm(
        self, process: Process, version: Version, write: tuple[int, int], replicas: int, until_ms: int
    ) -> None:
        """WAIT for as many replicas as the shard has, or had at the write: a demoted primary lists none."""
        simulator = self.simulator
        copies = 0
        for other in simulator.processes:
            if other.version.offset >= version.offset and other is not process and not other.forgotten:
                copies += contains(other.version, version)
        if copies >= max(replicas, process.replica_count()):
            self.rules.confirmed.append(write)
        elif simulator.now < until_ms:
            simulator.after(CONFIRM_MS, self.confirm, process, version, write, replicas, until_ms)


class Run:
    """The run of a seed and what came of it."""

    may_have_voters = True

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.rules = Rules()
        self.has_voters = self.may_have_voters and seed % VOTERS_EVERY == VOTERS_EVERY - 1
        self.simulator = Simulator(seed, self.rules, with_voters=self.has_voters)
        if seed % SLOW_SAVES_EVERY == 1:
            self.simulator.disk_slowness = 10
            self.simulator.save_interval_ms = SAVE_INTERVAL_MAX_MS
        self.healed_ms = 0
        self.settled_ms = 0
        try:
            self.play()
        except Exception as error:  # a mutant may raise: that is a result too
            self.rules.violate("survival", f"{type(error).__name__}: {error}")

    @property
    def violations(self) -> list[str]:
        return self.rules.violations

    def play(self) -> None:
        simulator, rules = self.simulator, self.rules
        if self.has_voters or self.seed % MEETS_EVERY:
            simulator.start_converged(self.has_voters)
        else:
            simulator.found()
            simulator.run_until(simulator.now + MEETING_MS)
            self.attach_replicas()
        simulator.run_until(simulator.now + FOLLOWING_MS)
        if rules.unsettled(simulator):
            rules.violate("founding", rules.unsettled(simulator))
            return
        faults = Faults(simulator, Client(simulator, rules).wanted)
        length_ms = simulator.random.randrange(3, 12) * simulator.node_timeout_ms
        faults.plan(simulator.now + 200, length_ms)
        self.run_watching(simulator.now + length_ms)
        faults.heal()
        self.healed_ms = simulator.now
        self.await_agreement()
        if not rules.violations:
            rules.check_writes(simulator)

    def attach_replicas(self) -> None:
        simulator = self.simulator
        for index in range(simulator.shards, len(simulator.processes)):
            process = simulator.processes[index]
            process.machine.core.now_ms = simulator.now
            primary = simulator.node_of(simulator.processes[index % simulator.shards], process)
            if primary is None:
                self.rules.violate("founding", f"n{index} does not know its primary")
                return
            roles.follow(process.machine.core, primary)

    def run_watching(self, until_ms: int) -> None:
        """Stop at the first violation: what follows from it proves nothing more."""
        simulator = self.simulator
        while simulator.now < until_ms and not self.violations:
            simulator.run_until(min(simulator.now + LOOK_MS, until_ms))

    def await_agreement(self) -> None:
        """All must agree within the promised time, and keep agreeing."""
        simulator, rules = self.simulator, self.rules
        retry_timeout_ms = 12 * simulator.node_timeout_ms + 20_000
        problem = ""
        while simulator.now - self.healed_ms < retry_timeout_ms and not rules.violations:
            self.run_watching(simulator.now + LOOK_MS)
            problem = rules.unsettled(simulator)
            if problem:
                self.settled_ms = 0
            elif not self.settled_ms:
                self.settled_ms = simulator.now
            elif simulator.now - self.settled_ms >= PEACE_MS:
                return
        if not rules.violations:
            rules.violate("agreement", problem or "no peace")

    def title(self) -> str:
        simulator = self.simulator
        return (
            f"seed {self.seed}: {simulator.shards} shards, {len(simulator.processes)} nodes, "
            f"node timeout {simulator.node_timeout_ms} ms, latency up to {simulator.delay_ms} ms"
        )

    def story(self) -> list[str]:
        """What happened, a line each."""
        return [
            f"{(when - START_MS) / 1000:8.2f} {'  ' if process is None else f'n{process.index}'} {text}"
            for when, process, text in self.simulator.history
        ]

"""One seed: a world of cluster nodes, writing clients, faults, and the result."""

from __future__ import annotations

from typing import Final

from gossamer.cluster import roles
from sim.cluster.data import Version, contains
from sim.cluster.faults import Faults
from sim.cluster.rules import Rules
from sim.cluster.world import SLOTS, START_MS, Process, World

MEETING_MS: Final = 6000
FOLLOWING_MS: Final = 4000
VOTERS_EVERY: Final = 5  # in so many worlds one has one or two shards, and `cluster-voters`
MEETS_EVERY: Final = 8  # in so many worlds one begins with nodes that do not know each other
LOOK_MS: Final = 500
WRITE_MS: Final = 40
CONFIRM_MS: Final = 50
WAIT_MS: Final = 1000  # of WAIT
PEACE_MS: Final = 3000


class Client:
    """Writes to slots at random, follows redirections, and asks for WAIT with all replicas."""

    def __init__(self, world: World, rules: Rules) -> None:
        self.world = world
        self.rules = rules
        self.number = 0
        self.wanted: list[int] = []  # slots that get half of the writes
        self.taken = 0
        self.reached: dict[tuple[int, int], int] = {}  # when a node last had a way to a primary
        world.after(WRITE_MS, self.write)

    def write(self) -> None:
        world = self.world
        world.after(WRITE_MS, self.write)
        self.record_alone()
        slot = world.random.randrange(SLOTS)
        if self.wanted and slot % 2:
            slot = world.random.choice(self.wanted)
        takers = [process for process in world.processes if process.serves(slot)]
        if len(takers) > 1:
            self.rules.on_two_places(world, takers)
        for process in takers:
            self.number += 1
            self.rules.on_write(world, process, self.alone_since(process))
            self.rules.taken.append((world.now, process.index, (slot, self.number)))
            version = process.write(slot, self.number)
            world.after(CONFIRM_MS, self.confirm, process, version, (slot, self.number), world.now + WAIT_MS)

    def record_alone(self) -> None:
        """Record which voters each node can reach, also through others: gossip counts as contact."""
        world = self.world
        left = [process for process in world.processes if process.alive and not process.paused]
        while left:
            if not world.cuts:
                island, left = left, []
            else:
                island = [left.pop()]
            for process in island:
                near = [o for o in left if world.is_open(process, o) and world.is_open(o, process)]
                island += near
                left = [other for other in left if other not in near]
            for process in island:
                names = world.voters_for(process)
                for other in island:
                    if other.state.myself.node_id in names if names else other.state.myself.slot_count:
                        self.reached[process.index, other.index] = world.now

    def alone_since(self, process: Process) -> int:
        """Since when a node has been unable to reach a majority of the voters; 0: it can.

        If one voter leaves as another returns, there is no moment at which a node could know that it lost the
        majority.
        """
        world = self.world
        times = sorted(
            (
                max(at, process.last_heard.get(other, 0))
                for (index, other), at in self.reached.items()
                if index == process.index
            ),
            reverse=True,
        )
        needed = (len(world.voters_for(process)) or world.shards) // 2
        since = times[needed] if len(times) > needed else START_MS
        return 0 if since == world.now else since

    def confirm(self, process: Process, version: Version, write: tuple[int, int], until_ms: int) -> None:
        """WAIT for as many replicas as a shard has."""
        world = self.world
        copies = 0
        for other in world.processes:
            if other.version.offset >= version.offset and other is not process and not other.forgotten:
                copies += contains(other.version, version)
        if copies >= process.replica_count():
            self.rules.confirmed.append(write)
        elif world.now < until_ms:
            world.after(CONFIRM_MS, self.confirm, process, version, write, until_ms)


class Run:
    """The run of a seed and what came of it."""

    may_have_voters = True

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.rules = Rules()
        self.has_voters = self.may_have_voters and seed % VOTERS_EVERY == VOTERS_EVERY - 1
        self.world = World(seed, self.rules, with_voters=self.has_voters)
        self.healed_ms = 0
        self.settled_ms = 0
        try:
            self.play()
        except Exception as error:  # a mutant may raise: that is a result too
            self.rules.broken("survival", f"{type(error).__name__}: {error}")

    @property
    def violations(self) -> list[str]:
        return self.rules.violations

    def play(self) -> None:
        world, rules = self.world, self.rules
        if self.has_voters or self.seed % MEETS_EVERY:
            world.start_whole(self.has_voters)
        else:
            world.found()
            world.run_until(world.now + MEETING_MS)
            self.attach_replicas()
        world.run_until(world.now + FOLLOWING_MS)
        if rules.unsettled(world):
            rules.broken("founding", rules.unsettled(world))
            return
        faults = Faults(world, Client(world, rules).wanted)
        length_ms = world.random.randrange(3, 12) * world.node_timeout_ms
        faults.plan(world.now + 200, length_ms)
        self.run_watching(world.now + length_ms)
        faults.heal()
        self.healed_ms = world.now
        self.await_agreement()
        if not rules.violations:
            rules.check_writes(world)

    def attach_replicas(self) -> None:
        world = self.world
        for index in range(world.shards, len(world.processes)):
            process = world.processes[index]
            process.machine.core.now_ms = world.now
            primary = world.node_of(world.processes[index % world.shards], process)
            if primary is None:
                self.rules.broken("founding", f"n{index} does not know its primary")
                return
            roles.follow(process.machine.core, primary)

    def run_watching(self, until_ms: int) -> None:
        """Stop at the first violation: what follows from it proves nothing more."""
        world = self.world
        while world.now < until_ms and not self.violations:
            world.run_until(min(world.now + LOOK_MS, until_ms))

    def await_agreement(self) -> None:
        """All must agree within the promised time, and keep agreeing."""
        world, rules = self.world, self.rules
        retry_timeout_ms = 12 * world.node_timeout_ms + 20_000
        problem = ""
        while world.now - self.healed_ms < retry_timeout_ms and not rules.violations:
            self.run_watching(world.now + LOOK_MS)
            problem = rules.unsettled(world)
            if problem:
                self.settled_ms = 0
            elif not self.settled_ms:
                self.settled_ms = world.now
            elif world.now - self.settled_ms >= PEACE_MS:
                return
        if not rules.violations:
            rules.broken("agreement", problem or "no peace")

    def title(self) -> str:
        world = self.world
        return (
            f"seed {self.seed}: {world.shards} shards, {len(world.processes)} nodes, "
            f"node timeout {world.node_timeout_ms} ms, latency up to {world.delay_ms} ms"
        )

    def story(self) -> list[str]:
        """What happened, a line each."""
        return [
            f"{(when - START_MS) / 1000:8.2f} {'  ' if process is None else f'n{process.index}'} {text}"
            for when, process, text in self.world.history
        ]

"""Slot migrations interrupted at every step, on either side, with and without a failover, and then repaired.

    PYTHONPATH=src:tests python -m sim.cluster.migrations --seeds 1000              step by step, and `fix`
    PYTHONPATH=src:tests python -m sim.cluster.migrations --seeds 1000 --atomic     CLUSTER MIGRATESLOTS

A seed chooses which side crashes after which step, and whether it restarts before the failure is detected. In
the end every key must be at the primary that serves its slot, and at no other one.
"""

from __future__ import annotations

import argparse
import sys
from typing import Final

from sim.cluster.exports import STATES, Exports
from sim.cluster.moves import Moves, holds
from sim.cluster.run import FOLLOWING_MS, Client, Run
from sim.cluster.simulator import Process

STEPS: Final = ("begin", "copy", "delete", "give_target", "give_source")
SLOTS_AT_ONCE: Final = 3


class InterruptedMoves(Moves):
    """One side crashes just after a step, or in the middle of it."""

    def plan(self, step: str, ends_source: bool, in_the_middle: bool, back_after_ms: int) -> None:
        self.step = step
        self.ends_source = ends_source
        self.in_the_middle = in_the_middle
        self.back_after_ms = back_after_ms
        self.done = False
        for name in STEPS:
            setattr(self, name, self.interrupted(name))

    def interrupted(self, name: str) -> object:
        original = getattr(self, name)

        def run(source: Process, target: Process, *arguments: object) -> None:
            process = source if self.ends_source else target
            ends = name == self.step and not self.done and process.alive
            if ends and self.in_the_middle:
                announcing = len(self.simulator.processes) + 1 if name == "give_target" else 0  # of the epoch
                process.crash_after_steps = self.simulator.random.randrange(1, 6 + announcing)
            original(source, target, *arguments)
            if ends:
                self.done = True
                process.crash_after_steps = 0
                if process.alive:
                    process.crash()
                self.simulator.after(self.back_after_ms, process.start)

        return run


class MigrationRun(Run):
    """A simulation in which slots move and nothing else goes wrong."""

    may_have_voters = False
    interrupted = False

    def play(self) -> None:
        simulator, rules = self.simulator, self.rules
        simulator.start_converged()
        simulator.run_until(simulator.now + FOLLOWING_MS)
        client = Client(simulator, rules)
        simulator.run_until(simulator.now + 1500)
        moves = InterruptedMoves(simulator)
        case = self.seed
        step = STEPS[case % len(STEPS)]
        case //= len(STEPS)
        with_failover = bool(case & 4)
        back_after_ms = 4 * simulator.node_timeout_ms if with_failover else 50
        moves.plan(step, bool(case & 1), bool(case & 2), back_after_ms)
        source, target = simulator.random.sample(simulator.processes[: simulator.shards], 2)
        slots = sorted({slot for slot, _ in source.version.writes() if source.serves(slot)})
        client.wanted = slots[:SLOTS_AT_ONCE]
        for slot in client.wanted:
            moves.begin(source, target, slot)
        self.run_watching(simulator.now + 1000 + back_after_ms)
        while not (source.alive and target.alive):  # the real `fix` refuses while a primary is out of reach
            self.run_watching(simulator.now + 100)
        self.healed_ms = simulator.now
        self.interrupted = moves.done
        moves.fix()
        self.await_agreement()
        if not rules.violations:
            rules.check_writes(simulator)
            self.check_key_locations(moves)

    def check_key_locations(self, moves: Moves) -> None:
        primaries = [process for process in self.simulator.processes if process.state.myself.primary is None]
        for slot in sorted(moves.moved):
            for process in primaries:
                if holds(process, slot) and process.state.owners[slot] is not process.state.myself:
                    self.rules.violate(
                        "placement", f"n{process.index} has keys of slot {slot}, which it does not serve"
                    )


class AtomicRun(MigrationRun):
    """The same with CLUSTER MIGRATESLOTS, without any repair."""

    def play(self) -> None:
        simulator, rules = self.simulator, self.rules
        simulator.start_converged()
        simulator.run_until(simulator.now + FOLLOWING_MS)
        client = Client(simulator, rules)
        simulator.run_until(simulator.now + 1500)
        case, state = divmod(self.seed, len(STATES))
        back_after_ms = 4 * simulator.node_timeout_ms if case & 2 else 50
        exports = Exports(simulator, STATES[state], bool(case & 1), back_after_ms)
        exports.as_valkey = bool(case & 4)
        source, target = simulator.random.sample(simulator.processes[: simulator.shards], 2)
        moves = Moves(simulator)
        client.wanted = sorted({slot for slot, _ in source.version.writes()})[:SLOTS_AT_ONCE]
        moves.moved = set(client.wanted)
        node = simulator.node_of(target, source)
        assert node is not None
        source.machine.core.now_ms = simulator.now
        exports.jobs[source].export([(slot, slot) for slot in sorted(moves.moved)], node)
        self.run_watching(simulator.now + 2000 + back_after_ms)
        self.healed_ms = simulator.now
        self.interrupted = exports.interrupted
        self.await_agreement()
        if not rules.violations:
            rules.check_writes(simulator)
            self.check_key_locations(moves)


def main() -> int:
    arguments = argparse.ArgumentParser(description="Interrupt slots on their way.")
    arguments.add_argument("--seeds", type=int, default=1000)
    arguments.add_argument("--first", type=int, default=0, help="the first seed")
    arguments.add_argument("--atomic", action="store_true", help="CLUSTER MIGRATESLOTS")
    options = arguments.parse_args()
    kind = AtomicRun if options.atomic else MigrationRun
    broken = interrupted = 0
    for seed in range(options.first, options.first + options.seeds):
        run = kind(seed)
        interrupted += run.interrupted
        if run.violations:
            broken += 1
            print(f"BROKEN seed {seed}: {run.violations[0]}", flush=True)
    print(f"{options.seeds:,} simulations, {interrupted:,} interrupted; {broken} broke a rule")
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())

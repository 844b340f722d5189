"""Faults on real processes with `durability quorum`, under clients whose history is checked.

    python -m campaigns.quorum.run --faults 300                  in each topology
    python -m campaigns.quorum.run --faults 30 --mode async      the control: violations must be found

A round starts a topology and applies its faults one after another. After each has healed, every list must accept a
write again without an operator, in a self-electing group through every member.
The next fault does not wait until all members are back.
"""

from __future__ import annotations

import argparse
import random
import shutil
import statistics
import sys
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from campaigns.quorum import history
from campaigns.quorum.clients import Client, Workload
from campaigns.quorum.faults import FAULTS, GROUP_FAULTS
from campaigns.quorum.resharding import Mover
from campaigns.quorum.topologies import WITHIN_S, SelfElecting, Topology, UnderCluster, UnderSentinels
from support.network import namespaces
from support.servers import wait_until

COMPATS: Final = ("redis:8.8", "redis:7.0", "valkey:9.1")
TOPOLOGIES: Final[dict[str, Callable[[str, int], Topology]]] = {
    "one-shard": lambda mode, seed: UnderCluster(mode, 1, COMPATS[seed % 3]),
    "resharding": lambda mode, seed: UnderCluster(mode, 3, COMPATS[seed % 3]),
    "sentinel": lambda mode, seed: UnderSentinels(mode, "gossamer", 5 if seed % 3 == 0 else 3),
    "redis-sentinel": lambda mode, seed: UnderSentinels(mode, "redis-server", 5 if seed % 3 == 0 else 3),
    "group": lambda mode, seed: SelfElecting(5 if seed % 3 == 0 else 3),
}
DISK_FAULTS: Final = (
    "damage",
    "copy-directory",
)  # only for quorum members: other servers do not repair themselves
BUG_MARK: Final = "Traceback (most recent call last)"
SLOW_S: Final = 10.0  # a round with a longer pause in writes keeps its logs


class Round:
    def __init__(self, name: str, mode: str, seed: int, faults: Sequence[str]) -> None:
        self.name = name
        self.mode = mode
        self.seed = seed
        self.faults = faults
        self.rng = random.Random(seed)
        self.events: list[str] = []
        self.recoveries_s: list[float] = []  # one for each fault that has healed
        self.pauses_s: list[tuple[str, float]] = []  # each fault, and its longest time without writes
        self.pinned: list[Client] = []  # the clients that know only one server
        self.counts: Counter[str] = Counter()
        self.violations: list[history.Violation] = []
        self.problem = ""

    def log(self, text: str) -> None:
        self.events.append(f"{time.strftime('%H:%M:%S')} ({time.monotonic():.2f}) {text}")

    def run(self, logs: Path | None, deadline: float) -> None:
        topology = TOPOLOGIES[self.name](self.mode, self.seed)
        try:
            topology.found()
            self.play(topology, deadline)
        except (AssertionError, OSError, RuntimeError) as error:
            self.problem = f"{type(error).__name__}: {error}"
            self.log(topology.describe())
        finally:
            self.problem += "".join(f" {problem};" for problem in topology.problems)
            for process in topology.processes():
                if process.log.exists() and BUG_MARK in process.log.read_text(errors="replace"):
                    self.problem += f" {process.machine.name} logged a bug"
            is_slow = any(pause_s > SLOW_S for _, pause_s in self.pauses_s)
            if logs is not None and (self.problem or self.violations or is_slow):
                self.save_logs(topology, logs / f"{self.name}-{self.seed}")
            topology.close()

    def play(self, topology: Topology, deadline: float) -> None:
        workload = Workload(topology.tags)
        machines = (topology.near, topology.far)
        clients = [Client(topology, workload, each, writes) for each in machines for writes in (True, False)]
        self.pinned = [
            Client(topology, workload, machines[(number + writes) % 2], writes, server)
            for number, server in enumerate(topology.entry_points())
            for writes in (True, False)
        ]
        clients += self.pinned
        mover = Mover(topology, random.Random(self.seed)) if len(topology.shards) > 1 else None
        threads = [*clients, mover] if mover else [*clients]
        for thread in threads:
            thread.start()
        try:
            self.await_writes(workload)
            for fault in self.faults:
                if time.monotonic() < deadline:
                    self.apply(fault, topology, workload, mover)
        finally:
            workload.stopping.set()
            if mover:
                mover.stopping.set()
                self.counts.update(mover.moves)
                self.log(f"last error of the mover: {mover.last_error}")
            for thread in threads:
                thread.join()
        topology.settle()
        self.check(topology, workload)

    def apply(self, fault: str, topology: Topology, workload: Workload, mover: Mover | None) -> None:
        if mover:
            mover.may_run.set()
        time.sleep(self.rng.uniform(1, 3) if mover else self.rng.uniform(0.2, 1))
        number = self.rng.randrange(len(topology.shards))
        self.log(f"{fault} in shard {number}")
        began = time.monotonic()
        FAULTS[fault](topology, topology.shards[number], self.rng)
        if mover:
            mover.may_run.clear()
        topology.heal()
        self.log("healed")
        recovery_s = self.await_writes(workload)
        self.pauses_s.append((fault, workload.longest_pause_s(began)))
        self.log(
            f"writes resumed after {recovery_s:.1f} s; the longest pause was {self.pauses_s[-1][1]:.2f} s"
        )
        self.await_entry_points(workload)
        if fault in ("wipe", *DISK_FAULTS):
            topology.settle()
        self.recoveries_s.append(recovery_s)

    def await_writes(self, workload: Workload) -> float:
        began = time.monotonic()
        try:
            wait_until(lambda: min(workload.written_at.values()) > began, WITHIN_S, "writes", 0.1)
        except AssertionError as error:
            raise AssertionError(f"{error}: {workload.last_errors}") from None
        return time.monotonic() - began

    def await_entry_points(self, workload: Workload) -> None:
        began = time.monotonic()
        for client in self.pinned:
            assert client.entry
            what = f"a client of {client.entry.machine.name}"
            try:
                wait_until(lambda client=client: client.served_at > began, WITHIN_S, what, 0.1)
            except AssertionError as error:
                raise AssertionError(f"{error}: {workload.last_errors}") from None
        if self.pinned:
            self.log(f"every member served after another {time.monotonic() - began:.1f} s")

    def check(self, topology: Topology, workload: Workload) -> None:
        reader = Client(topology, workload, topology.far, False)
        final: dict[str, tuple[int, ...]] = {}

        def has_read(key: str) -> bool:
            values = reader.read(key[1 : key.index("}")], key)
            final[key] = values or ()
            return values is not None

        with topology.far.inside():
            for key in {operation.key for operation in workload.history}:
                wait_until(lambda key=key: has_read(key), WITHIN_S, f"the final {key}", 0.1)
        reader.close()
        self.violations = history.check(workload.history, final)
        for each in workload.history:
            self.counts["reads" if isinstance(each, history.Read) else f"appends {each.outcome}"] += 1

    def save_logs(self, topology: Topology, directory: Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "round.txt").write_text("\n".join([*self.events, *map(str, self.violations)]))
        for process in topology.processes():
            if process.log.exists():
                shutil.copy(process.log, directory / f"{process.machine.name}.log")


def summary(rounds: Sequence[Round]) -> str:
    """A round that failed before its check counts for nothing."""
    checked = [each for each in rounds if each.counts["reads"]]
    recoveries = sorted(seconds for each in checked for seconds in each.recoveries_s) or [0.0]
    kinds = Counter(violation.kind for each in checked for violation in each.violations)
    counts = sum((each.counts for each in checked), Counter[str]())
    return (
        f"{sum(len(each.recoveries_s) for each in checked)} faults; "
        + ", ".join(f"{kinds[kind]} {kind}" for kind in history.KINDS)
        + f"; writes resumed after {recoveries[len(recoveries) // 2]:.1f} s (median), {recoveries[-1]:.1f} s at most; "
        + ", ".join(f"{count} {name}" for name, count in sorted(counts.items()))
    )


def pauses(rounds: Sequence[Round]) -> list[str]:
    """For each kind of fault, the time without writes. It includes any time for which the fault left no majority."""
    lines = []
    for kind in FAULTS:
        if times := [seconds for each in rounds for fault, seconds in each.pauses_s if fault == kind]:
            figures = f"{statistics.median(times):5.2f} s (median), {max(times):5.2f} s at most"
            lines.append(f"  {kind:22} {len(times):3} times; writes paused for {figures}")
    return lines


def kinds_of_fault(topology: str, wanted: argparse.Namespace) -> list[str]:
    if topology == "group" and wanted.mode != "quorum":
        return []
    kinds = wanted.fault or [name for name in FAULTS if wanted.mode == "quorum" or name not in DISK_FAULTS]
    return [name for name in kinds if topology == "group" or name not in GROUP_FAULTS]


def plan(wanted: argparse.Namespace) -> list[Round]:
    rounds = []
    for seed, first in enumerate(range(0, wanted.faults, wanted.round), wanted.seed):
        count = min(wanted.round, wanted.faults - first)
        for name in wanted.topology or TOPOLOGIES:
            if kinds := kinds_of_fault(name, wanted):
                faults = random.Random(seed).sample(kinds * -(-count // len(kinds)), count)
                rounds.append(Round(name, wanted.mode, seed, faults))
    return rounds


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--faults", type=int, default=300, help="in each topology")
    parser.add_argument("--round", type=int, default=20, help="faults between a start and its check")
    parser.add_argument("--seed", type=int, default=1, help="of the first round")
    parser.add_argument("--parallel", type=int, default=4, help="rounds at the same time")
    parser.add_argument("--mode", choices=("quorum", "async"), default="quorum", help="the durability")
    parser.add_argument("--topology", choices=[*TOPOLOGIES], action="append", help="only these")
    parser.add_argument("--fault", choices=[*FAULTS], action="append", help="only these")
    parser.add_argument("--minutes", type=float, default=float("inf"), help="begin no fault after this time")
    parser.add_argument("--logs", type=Path, help="a directory for the logs of rounds that fail or are slow")
    wanted = parser.parse_args()
    rounds = plan(wanted)
    if not rounds:
        parser.error("these faults or this mode do not apply to these topologies")
    namespaces.enter("campaigns.quorum.run")
    deadline = time.monotonic() + wanted.minutes * 60

    def play(each: Round) -> None:
        if time.monotonic() < deadline:
            each.run(wanted.logs, deadline)
            print(f"{each.name}, seed {each.seed}: {summary([each])} {each.problem}", flush=True)

    with ThreadPoolExecutor(wanted.parallel) as pool:
        list(pool.map(play, rounds))
    problems = [f"{each.name}, seed {each.seed}: {each.problem}" for each in rounds if each.problem]
    for name in dict.fromkeys(each.name for each in rounds):
        own = [each for each in rounds if each.name == name]
        print(f"{name}, durability {wanted.mode}: {summary(own)}", *pauses(own), sep="\n")
        violations = [violation for each in own for violation in each.violations]
        if wanted.mode == "quorum":
            problems += [f"{name}: {violation}" for violation in violations[:10]]
        elif not violations:
            problems.append(f"{name}: nothing was found with the mode off")
    for problem in problems:
        print("BROKEN", problem)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())

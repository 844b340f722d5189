"""Real network partitions: Sentinels, clusters and clients on machines of their own; Gossamer beside Redis.

Owns: what goes wrong, the rounds, the figures, and how results are ranked. As a program:

    PYTHONPATH=src:tests python -m campaigns.partitions --runs 5               every fault five times, for each setup
    PYTHONPATH=src:tests python -m campaigns.partitions --fault "isolated primary" --seed 7
    PYTHONPATH=src:tests python -m campaigns.partitions --make "mixed cluster"

All setups get the same rounds: seed, fault, moment. In each, four clients write all the time (machines.py),
to servers under Sentinels or to a shard of a cluster. After the fault everything works again, the group must
settle, and acknowledged writes are looked for on the primary.

    lost        numbers that were acknowledged and are not there, in a round
    confirmed   those of them that WAIT had confirmed on a replica
    refused     seconds of a round in which a client on the side of the majority got nothing written
    needless    failovers beyond what the fault asks for, in all rounds
    settled     seconds from the end of the fault until all agree
    went on     seconds that a primary took writes after it was cut off from the others

In a cluster with Gossamer, a primary without the others stops in time, and nothing that was confirmed is
lost.

Invariants: a group that does not settle is an error; everything is cleaned up, whatever ends the program.
"""

from __future__ import annotations

import argparse
import random
import sys
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from campaigns.cluster_machines import SHARDS, ClusterGroup
from campaigns.sentinel_machines import MachineGroup
from gossamer.base import build
from support.network import namespaces
from support.network.machines import SETTLED_WITHIN_S, Group
from support.network.namespaces import Machine
from support.servers import wait_until

DOWN_AFTER_MS: Final = 1000
REDIS: Final = "redis"
GOSSAMER: Final = "gossamer"
MIXED: Final = "mixed"
OVER_REDIS: Final = "over redis"
REDIS_CLUSTER: Final = "redis cluster"
VALKEY_CLUSTER: Final = "valkey cluster"
GOSSAMER_CLUSTER: Final = "our cluster"
MIXED_CLUSTER: Final = "mixed cluster"
# The kinds of three servers, then of three Sentinels.
MAKES: Final[dict[str, tuple[Sequence[str], Sequence[str]]]] = {
    REDIS: (["redis-server"] * 3, ["redis-server"] * 3),
    GOSSAMER: (["gossamer"] * 3, ["gossamer"] * 3),
    OVER_REDIS: (["redis-server"] * 3, ["gossamer"] * 3),
    MIXED: (["redis-server", "gossamer", "redis-server"], ["gossamer", "redis-server", "redis-server"]),
}
# The kinds of three primaries, then of their replicas; what Valkey writes no Redis 7.0 can load.
CLUSTERS: Final[dict[str, Sequence[str]]] = {
    REDIS_CLUSTER: ["redis-server"] * 6,
    VALKEY_CLUSTER: ["valkey-server"] * 6,
    GOSSAMER_CLUSTER: ["gossamer"] * 6,
    MIXED_CLUSTER: ["redis-server", "gossamer", "valkey-server", "gossamer", "redis-server", "valkey-server"],
}
USUAL: Final = (REDIS, GOSSAMER, REDIS_CLUSTER, GOSSAMER_CLUSTER, MIXED_CLUSTER)
TOLERANCE: Final = 1.25  # two rounds of one seed are not the same to the millisecond
GOES_ON_MAX_S: Final = 1.5 * DOWN_AFTER_MS / 1000 + 0.2  # a primary of a cluster that is cut off
SLACK: Final = {"lost": 50.0, "confirmed": 5.0, "refused": 0.3, "needless": 1.0}
Fault = Callable[[Group, random.Random], int | None]  # the failovers that it asks for; None: any number


# -- what goes wrong --------------------------------------------------------------------------------------------


def quick_restart(group: Group, rng: random.Random) -> int:
    """A server that takes longer to come back than it may be silent is rightly replaced."""
    primary = group.primary()
    gone = time.monotonic()
    primary.crash()
    time.sleep(0.1)
    primary.start()
    return int(time.monotonic() - gone > 0.9 * DOWN_AFTER_MS / 1000)


def crash(group: Group, rng: random.Random) -> int:
    group.primary().crash()
    time.sleep(rng.uniform(3, 5))
    return 1


def short_pause(group: Group, rng: random.Random) -> int:
    primary = group.primary()
    group.pause(primary)
    time.sleep(rng.uniform(0.2, 0.6))
    group.resume(primary)
    return 0


def long_pause(group: Group, rng: random.Random) -> int:
    group.pause(group.primary())
    time.sleep(rng.uniform(3, 5))
    return 1


def isolate(group: Group, *alone: Machine) -> None:
    group.network.separate(alone, group.machines_of(*alone))
    group.isolated_s = time.monotonic()


def isolated_primary(group: Group, rng: random.Random) -> int:
    """With the clients beside it."""
    isolate(group, group.primary().machine, group.near)
    time.sleep(rng.uniform(3, 6))
    return 1


def split_quorum(group: Group, rng: random.Random) -> int:
    """One Sentinel, or a node that has no vote, stays with the primary."""
    isolate(group, group.primary().machine, group.near, group.companion(rng).machine)
    time.sleep(rng.uniform(3, 6))
    return 1


def primary_replies_lost(group: Group, rng: random.Random) -> int:
    """The primary's replies do not reach the voters; all other machines get them."""
    group.network.cut([group.primary().machine], [judge.machine for judge in group.voters])
    time.sleep(rng.uniform(3, 5))
    return 1


def one_voter_cut_off(group: Group, rng: random.Random) -> int:
    group.network.cut([group.primary().machine], [rng.choice(group.voters).machine])
    time.sleep(rng.uniform(3, 5))
    return 0


def flapping_link(group: Group, rng: random.Random) -> int:
    """The primary is cut off again and again, each time for less than it may be silent."""
    alone = [group.primary().machine]
    others = group.machines_of(*alone)
    for _ in range(6):
        group.network.separate(alone, others)
        time.sleep(rng.uniform(0.1, 0.4))
        group.network.join(alone, others)
        time.sleep(rng.uniform(0.4, 0.8))
    return 0


def all_at_once(group: Group, rng: random.Random) -> int | None:
    """Cuts of any shape that overlap, with a server and a Sentinel stopped meanwhile."""
    machines = group.network.machines
    group.pause(rng.choice(group.servers))
    group.pause(rng.choice(group.voters))
    for _ in range(8):
        some = rng.sample(machines, rng.randrange(1, 4))
        others = [machine for machine in machines if machine not in some]
        if rng.random() < 0.5:
            group.network.separate(some, others)
        else:
            group.network.cut(some, others)
        time.sleep(rng.uniform(0.2, 1.5))
        if rng.random() < 0.5:
            group.network.heal()
        for process in list(group.paused):
            if rng.random() < 0.3:
                group.resume(process)
    return None


FAULTS: Final[dict[str, Fault]] = {
    "quick restart": quick_restart,
    "short pause": short_pause,
    "one deaf judge": one_voter_cut_off,
    "flapping link": flapping_link,
    "crash": crash,
    "long pause": long_pause,
    "isolated primary": isolated_primary,
    "split quorum": split_quorum,
    "unheard primary": primary_replies_lost,
    "all at once": all_at_once,
}


def last_line(error: Exception) -> str:
    """The log of a server may hang on it."""
    return (str(error).strip().splitlines() or [""])[-1]


# -- rounds -----------------------------------------------------------------------------------------------------


class Round:
    """One fault on one group, and what came of it."""

    def __init__(self, make: str, fault: str, seed: int, more: Sequence[str]) -> None:
        self.make = make
        self.fault = fault
        self.seed = seed
        self.more = more
        self.answered = 0
        self.lost = 0
        self.confirmed = 0
        self.refused_s = 0.0
        self.switches = 0
        self.needed: int | None = 0
        self.settled_s = 0.0
        self.went_on_s = 0.0
        self.problem = ""
        self.story: list[str] = []  # of a round that needs an explanation

    def run(self) -> None:
        """Everything; what goes wrong with it is `problem`."""
        rng = random.Random(f"{self.seed} {self.fault}")
        try:
            group = self.found()
        except (AssertionError, OSError, RuntimeError) as error:
            self.problem = f"not started: {last_line(error)}"
            return
        try:
            self.play(group, rng)
        except (AssertionError, OSError, RuntimeError, StopIteration) as error:
            self.problem = f"{type(error).__name__}: {last_line(error)}"
        finally:
            self.story = group.story() if self.problem or self.needless else []
            group.close()

    def found(self) -> Group:
        if self.make in CLUSTERS:
            compat = "redis:7.0" if self.make == MIXED_CLUSTER else ""
            shard = self.seed % SHARDS
            return ClusterGroup(CLUSTERS[self.make], compat, DOWN_AFTER_MS, self.more, shard)
        return MachineGroup(*MAKES[self.make], DOWN_AFTER_MS, self.more)

    def play(self, group: Group, rng: random.Random) -> None:
        group.start_writing(rng)
        time.sleep(rng.uniform(1, 2))  # at any point of the periods
        began = time.monotonic()
        self.needed = FAULTS[self.fault](group, rng)
        mending = time.monotonic()  # it takes a while, and meanwhile clients reach the successor
        group.end_fault()
        mended = time.monotonic()
        wait_until(group.is_settled, SETTLED_WITHIN_S, "a group that agrees again")
        self.settled_s = time.monotonic() - mended
        time.sleep(0.5)
        ended = time.monotonic()
        group.stop_writing()
        self.switches = group.switches()
        for writer in group.writers:
            lost = writer.answered - group.kept(writer)
            self.answered += len(writer.answered)
            self.lost += len(lost)
            self.confirmed += len(lost & writer.confirmed)
            if writer.machine is group.far and not writer.waits:
                self.refused_s = writer.refused_s(began, ended)
            if writer.machine is group.near and group.isolated_s:
                self.went_on_s = max(self.went_on_s, writer.last_before(mending) - group.isolated_s)
        if self.confirmed and self.make in (GOSSAMER_CLUSTER, MIXED_CLUSTER):
            self.problem = f"{self.confirmed} confirmed writes are lost"

    @property
    def needless(self) -> int:
        return 0 if self.needed is None else max(0, self.switches - self.needed)

    def line(self) -> str:
        return (
            f"{self.make:14} {self.fault:18} seed {self.seed:<4} {self.lost:5} of {self.answered:6} lost, "
            f"{self.confirmed:4} confirmed; refused {self.refused_s:5.2f} s; {self.switches} failovers; "
            f"settled after {self.settled_s:5.2f} s {self.problem}"
        )


class Sum:
    """The rounds of one setup, for one fault or for all."""

    def __init__(self, rounds: Sequence[Round]) -> None:
        count = max(1, len(rounds))
        self.lost = sum(each.lost for each in rounds) / count
        self.confirmed = sum(each.confirmed for each in rounds) / count
        self.refused = sum(each.refused_s for each in rounds) / count
        self.needless = float(sum(each.needless for each in rounds))
        self.settled = sum(each.settled_s for each in rounds) / count
        self.went_on = max((each.went_on_s for each in rounds), default=0.0)

    def cells(self) -> str:
        return (
            f"{self.lost:8.0f} {self.confirmed:10.0f} {self.refused:9.1f} "
            f"{self.needless:9.0f} {self.settled:9.1f} {self.went_on:9.1f}"
        )


def table(rounds: Sequence[Round], makes: Sequence[str]) -> None:
    print(
        f"\n{'':33} {'lost':>8} {'confirmed':>10} {'refused s':>9} {'needless':>9} {'settled s':>9} {'went on s':>9}"
    )
    for fault in [*FAULTS, "all of them"]:
        for make in makes:
            found = [each for each in rounds if each.make == make and fault in (each.fault, "all of them")]
            if found:
                print(f"{fault:18} {make:14} {Sum(found).cells()}")


def worse(rounds: Sequence[Round], real: str, own: str) -> list[str]:
    """In what Gossamer is worse than Redis."""
    theirs, ours = (Sum([each for each in rounds if each.make == make]) for make in (real, own))
    return [
        f"{name}: {own} {getattr(ours, name):.1f}, {real} {getattr(theirs, name):.1f}"
        for name, slack in SLACK.items()
        if getattr(ours, name) > getattr(theirs, name) * TOLERANCE + slack
    ]


def stubborn(rounds: Sequence[Round], make: str) -> list[str]:
    """Primaries of clusters that went on for too long without the others."""
    return [
        f"{make}, {each.fault}, seed {each.seed}: went on for {each.went_on_s:.2f} s without the others"
        for each in rounds
        if each.make == make and make in CLUSTERS and each.went_on_s > GOES_ON_MAX_S
    ]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--runs", type=int, default=5, help="of each fault, for each make")
    parser.add_argument("--seed", type=int, default=1, help="of the first run")
    parser.add_argument("--parallel", type=int, default=2, help="rounds at the same time")
    parser.add_argument("--fault", choices=[*FAULTS], action="append", help="only these")
    parser.add_argument("--make", choices=[*MAKES, *CLUSTERS], action="append", help="only these")
    parser.add_argument("--server-options", default="", help='for example "--min-replicas-to-write 1"')
    wanted = parser.parse_args()
    namespaces.enter("campaigns.partitions")
    makes = wanted.make or USUAL
    more = wanted.server_options.split()
    rounds = [
        Round(make, fault, seed, more)
        for seed in range(wanted.seed, wanted.seed + wanted.runs)
        for fault in wanted.fault or FAULTS
        for make in (makes if seed % 2 else makes[::-1])
    ]

    def play(each: Round) -> None:
        each.run()
        print("\n    ".join([each.line(), *each.story]), flush=True)

    with ThreadPoolExecutor(wanted.parallel) as pool:
        list(pool.map(play, rounds))
    print(f"\ngossamer: {build.mode()}; {wanted.runs} rounds of each fault")
    table(rounds, makes)
    problems = [
        f"{each.make}, {each.fault}, seed {each.seed}: {each.problem}" for each in rounds if each.problem
    ]
    for real, own in ((REDIS, GOSSAMER), (REDIS_CLUSTER, GOSSAMER_CLUSTER)):
        if {real, own} <= set(makes):
            problems += [f"worse than redis: {each}" for each in worse(rounds, real, own)]
            problems += stubborn(rounds, own)
    for problem in problems:
        print("BROKEN", problem)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())

"""How large clusters behave, in virtual time: `make campaign NAME=scale`.

    PYTHONPATH=tests python -m sim.cluster.scale_runs                         all that docs/benchmarks.md reports
    PYTHONPATH=tests python -m sim.cluster.scale_runs --shards 100 --killed 10,50 --rules valkey-9

Owns: what is asked of a `ScaleSimulator`: to join, to be idle for a minute, and to recover from the death of many
primaries. The recovery time is Valkey's: from the moment when any node suspects a primary until all slots are
served, and every node that is left reports that the cluster is up.
"""

from __future__ import annotations

import argparse
import gc
import resource
import sys
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ProcessPoolExecutor
from typing import Final

from gossamer.base import build
from gossamer.cluster.nodes import is_suspect
from sim.cluster.scale import Member, ScaleSimulator

NODE_TIMEOUT_MS: Final = 15_000
IDLE_MS: Final = 1000
LOOK_MS: Final = 100
PATIENCE_MS: Final = 120_000  # after the first suspicion
COMPARED_SHARDS_MAX: Final = 300  # of 2,000 nodes a second takes half a minute, and slow rules take hours
VALKEY_S: Final = {0.1: 9, 10: 11, 25: 14, 33: 24, 50: 52}  # 1,000 + 1,000 nodes, as Valkey 9.0 was announced


def use_our_rules(simulator: ScaleSimulator) -> None:
    """Nothing to do: the machine has them."""


def use_valkey_8_rules(simulator: ScaleSimulator) -> None:
    """Suspicion spreads by random gossip, all shards request votes at once, and a loser waits for its attempt
    to expire.
    """
    for member in simulator.members:
        pace = member.machine.core.pace
        pace.notifies_successors, pace.retries_vote_request, pace.shard_delay_ms = False, False, 0


def use_valkey_9_rules(simulator: ScaleSimulator) -> None:
    """As before, but the shards request votes one after the other, half a second apart."""
    use_valkey_8_rules(simulator)
    for member in simulator.members:
        member.machine.core.pace.shard_delay_ms = 500


RULES: Final[dict[str, Callable[[ScaleSimulator], None]]] = {
    "ours": use_our_rules,
    "valkey-8": use_valkey_8_rules,
    "valkey-9": use_valkey_9_rules,
}


def has_suspected(member: Member, dead: list[Member]) -> bool:
    """A node can get from the first suspicion to FAIL between two looks."""
    return member.machine.core.suspects > 0 or member.state.nodes[dead[0].node_id].is_failed()


class Recovery:
    """A cluster that loses a share of its primaries at one moment, and what becomes of it."""

    def __init__(
        self, shards: int, percent: float, rules: str, node_timeout_ms: int = NODE_TIMEOUT_MS
    ) -> None:
        self.simulator = simulator = ScaleSimulator(shards, 1, node_timeout_ms)
        RULES[rules](simulator)
        self.killed = min(max(round(shards * percent / 100), 1), (shards - 1) // 2)  # a majority has to live
        self.curve: list[
            tuple[float, int]
        ] = []  # seconds since the first suspicion, shards without a primary
        self.suspected_ms = 0
        self.recovered_s = -1.0
        simulator.connect_all()
        simulator.start()
        simulator.run_until(simulator.now + IDLE_MS)
        self.run()

    def run(self) -> None:
        simulator, shards = self.simulator, self.simulator.shards
        dead = simulator.random.sample(simulator.members[:shards], self.killed)
        heirs = [simulator.members[member.index + shards] for member in dead]
        for member in dead:
            member.end()
        alive = [member for member in simulator.members if member.alive]
        simulator.run_until(simulator.now + IDLE_MS)
        self.skip_idle_time(alive, dead)
        while self.recovered_s < 0 and simulator.now - (self.suspected_ms or simulator.now) < PATIENCE_MS:
            simulator.run_until(simulator.now + LOOK_MS)
            if not self.suspected_ms:
                if not any(has_suspected(member, dead) for member in alive):
                    continue
                self.suspected_ms = simulator.now
            since_s = (simulator.now - self.suspected_ms) / 1000
            missing = sum(not heir.promoted_ms for heir in heirs)
            if not self.curve or self.curve[-1][1] != missing:
                self.curve.append((since_s, missing))
            if missing == 0 and all(member.state.is_ok for member in alive):
                self.recovered_s = since_s

    def skip_idle_time(self, alive: list[Member], dead: list[Member]) -> None:
        """Skip ahead to just before the node timeout: nothing happens until then."""
        for member in alive:
            for other in dead:
                node = member.state.nodes[other.node_id]
                node.ping_sent_ms -= self.simulator.node_timeout_ms - 2 * IDLE_MS
                node.data_received_ms = node.ping_sent_ms

    def storm(self, clients: int) -> int:
        """All links break, the dead nodes return, and so many clients connect to each node, all at once.

        Return how many nodes are suspected or promoted from then on, for two node timeouts.
        """
        simulator = self.simulator
        begun_ms = simulator.now
        survivors = [member for member in simulator.members if member.alive]
        for member in simulator.members:
            member.new_clients = clients
            if member.alive:
                member.reset_links()
            else:
                member.come_back()
        harmed: set[bytes] = set()
        while simulator.now - begun_ms < 2 * simulator.node_timeout_ms:
            simulator.run_until(simulator.now + LOOK_MS)
            for member in survivors:
                nodes = member.state.nodes
                harmed.update([other.node_id for other in survivors if is_suspect(nodes[other.node_id])])
        harmed.update([member.node_id for member in simulator.members if member.promoted_ms > begun_ms])
        return len(harmed)

    def left_behind(self) -> int:
        return self.curve[-1][1]

    def text(self) -> str:
        """When half, nine tenths and all of the shards had a primary again, and when all nodes knew."""
        parts = []
        for share in (0.5, 0.9, 1.0):
            times = [at_s for at_s, missing in self.curve if missing <= self.killed * (1 - share)]
            parts.append(f"{times[0]:8.1f}" if times else "       -")
        parts.append(f"{self.recovered_s:8.1f}" if self.recovered_s >= 0 else "       -")
        return "".join(parts)


def recover(shards: int, percent: float, rules: str) -> tuple[str, int]:
    gc.disable()
    started_s = time.process_time()
    recovery = Recovery(shards, percent, rules)
    gigabytes = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 2**20
    theirs = f"{VALKEY_S[percent]:8}" if shards == 1000 and percent in VALKEY_S else "        "
    used = f"   {time.process_time() - started_s:5.0f} s, {gigabytes:.1f} GB"
    left = recovery.left_behind()
    return (
        f"{shards:>6}{percent:>7}%{recovery.killed:>7}  {rules:<10}{recovery.text()}{theirs}{left:>8}{used}",
        left,
    )


def idle_minute(nodes: int) -> str:
    """What a cluster without any trouble sends, and how long its minute takes here."""
    gc.disable()
    started_s = time.process_time()
    simulator = ScaleSimulator(nodes, 0, NODE_TIMEOUT_MS)
    simulator.connect_all()
    simulator.start()
    simulator.run_until(simulator.now + 60_000)
    took_s, gigabytes = (
        time.process_time() - started_s,
        resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 2**20,
    )
    each = simulator.sent / nodes / 60
    kilobytes = simulator.sent_bytes() / nodes / 60 / 1000
    return (
        f"{nodes} nodes, an idle minute: {took_s:.0f} s of processor time, {gigabytes:.1f} GB; "
        f"each node sends {each:.1f} packets and {kilobytes:.0f} kB a second"
    )


def joining(nodes: int) -> str:
    """Every node meets the one before it; how long until all know and reach all."""
    gc.disable()
    started_s = time.process_time()
    simulator = ScaleSimulator(nodes, 0, NODE_TIMEOUT_MS)
    simulator.start()
    simulator.meet_in_a_chain()
    begun_ms = simulator.now
    while not simulator.is_joined() and simulator.now - begun_ms < 300_000:
        simulator.run_until(simulator.now + LOOK_MS)
    joined_s, took_s = (simulator.now - begun_ms) / 1000, time.process_time() - started_s
    how = f"know one another after {joined_s:.1f} s" if simulator.is_joined() else "do not know one another"
    kilobytes = simulator.sent_bytes() / nodes / 1000
    sent = f"{kilobytes:.0f} kB sent by each"
    return f"{nodes} nodes, a chain of MEETs: all {how}, {sent} ({took_s:.0f} s of processor time)"


def in_subprocess[Result](function: Callable[..., Result], *arguments: object) -> Result:
    """Call it in a process of its own, which gives its memory back."""
    with ProcessPoolExecutor(1) as pool:
        return pool.submit(function, *arguments).result()


def numbers(text: str) -> Sequence[float]:
    return [float(part) if "." in part else int(part) for part in text.split(",") if part]


def main() -> int:
    arguments = argparse.ArgumentParser(description="Simulate large clusters.")
    arguments.add_argument(
        "--nodes", default="1000", help="sizes for joining and for an idle minute, with commas"
    )
    arguments.add_argument("--shards", default="100,1000", help="primaries, with a replica each")
    arguments.add_argument("--killed", default="0.1,10,25,33,50", help="percent of the primaries")
    arguments.add_argument(
        "--rules", help=f"whose: {', '.join(RULES)}; by default all, above {COMPARED_SHARDS_MAX} shards ours"
    )
    options = arguments.parse_args()
    print(f"Gossamer {build.mode()}, node timeout {NODE_TIMEOUT_MS // 1000} s", flush=True)
    for nodes in numbers(options.nodes):
        for function in (joining, idle_minute):
            print(in_subprocess(function, nodes), flush=True)
    print("shards  killed         rules     half of it  90 %     all  known  Valkey    left")
    lost = 0
    for shards in numbers(options.shards):
        usual = list(RULES) if shards <= COMPARED_SHARDS_MAX else ["ours"]
        for percent in numbers(options.killed):
            for rules in options.rules.split(",") if options.rules else usual:
                line, left = in_subprocess(recover, shards, percent, rules)
                print(line, flush=True)
                lost += left if rules == "ours" else 0
    return 1 if lost else 0


if __name__ == "__main__":
    sys.exit(main())

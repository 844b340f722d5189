"""Failovers after a kill, after a shutdown and on request, in uniform and mixed clusters.

Owns: one failover from the fault until the cluster is healthy again, and the statistics over many.
"""

from __future__ import annotations

import functools
import random
import re
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from bench.cluster_measures import (
    COMPAT,
    MAKES,
    OURS,
    REAL,
    TIMEOUT_S,
    Measure,
    Size,
    shares,
    side_by_side,
)  # fmt: skip
from bench.failover_times import percentile
from support.servers import wait_until
from support.systems.cluster_load import SLOTS, ShardWriter
from support.systems.clusters import ClusterOfProcesses

DEADLINE_S: Final = 30.0
SETTLES_S: Final = 60.0
GRANTED: Final = re.compile(r"Failover auth granted to (\w{40}).*? for epoch (\d+)")
WON: Final = re.compile(r"configEpoch set to (\d+) after successful failover")
End = Callable[[ClusterOfProcesses, int, int], None]


# -- how a primary ends: the cluster, the primary, the replica --------------------------------------------------


def kill(cluster: ClusterOfProcesses, primary: int, replica: int) -> None:
    cluster.nodes[primary].crash()


def terminate(cluster: ClusterOfProcesses, primary: int, replica: int) -> None:
    cluster.nodes[primary].terminate()


def by_hand(cluster: ClusterOfProcesses, primary: int, replica: int) -> None:
    assert cluster.call(replica, "CLUSTER", "FAILOVER") == b"+OK\r\n"


# -- one succession ---------------------------------------------------------------------------------------------


class Load(NamedTuple):
    """What a client writes meanwhile."""

    rate: float = 200.0
    batch: int = 1
    waits: bool = False


class Succession(NamedTuple):
    took_s: float  # from the fault to the first write that the successor took
    whole_s: float  # until all live nodes report the cluster as ok
    pause_s: float  # the longest time without an answer
    lost: int  # of what was answered
    confirmed_lost: int  # of what a replica had, too
    errors: int  # that were no redirections


def replace(cluster: ClusterOfProcesses, shard: int, end: End, load: Load, rng: random.Random) -> Succession:
    """End a primary, wait for its successor, and bring it back as a replica."""
    primary = cluster.primary_of(shard)
    replica = next(index for index in cluster.members(shard) if index != primary)
    old, new = cluster.nodes[primary], cluster.nodes[replica]
    slot = SLOTS * shard // cluster.shards
    places = [("127.0.0.1", old.port), ("127.0.0.1", new.port)]
    with ShardWriter(places, slot, load.rate, load.batch, load.waits) as writer:
        time.sleep(rng.uniform(0.3, 1.3))  # at any point of the periods
        began_s = time.monotonic()
        end(cluster, primary, replica)
        wait_until(
            lambda: writer.first_from_another(places[0]) is not None, DEADLINE_S, "a successor that writes"
        )
        living = [i for i, node in enumerate(cluster.nodes) if node.process and node.process.poll() is None]
        wait_until(lambda: all(is_ok(cluster, i) for i in living), DEADLINE_S, "a cluster that is ok")
        whole_s = time.monotonic() - began_s
        time.sleep(0.2)
        ended_s = time.monotonic()
    first = writer.first_from_another(places[0])
    assert first is not None
    with new.client(timeout_s=30.0) as client:
        lost = writer.answered - writer.kept(client)
    if old.process is None or old.process.poll() is not None:
        old.start()
    wait_until(cluster.agrees, SETTLES_S, "a cluster that is whole again", 0.05)
    return Succession(
        first - began_s, whole_s, max(writer.gaps(writer.last_before(began_s), ended_s)),
        len(lost), len(lost & writer.confirmed), sum(writer.errors().values()),
    )  # fmt: skip


def is_ok(cluster: ClusterOfProcesses, index: int) -> bool:
    return b"cluster_state:ok" in cluster.call(index, "CLUSTER", "INFO")


def many(make: str, end: End, load: Load, runs: int, clusters: int) -> list[Callable[[], list[Succession]]]:
    """Tasks that make so many successions in all, in a few clusters."""

    def play(number: int, count: int) -> list[Succession]:
        rng = random.Random(number)
        with ClusterOfProcesses([make], replicas=1) as cluster:
            return [replace(cluster, run % cluster.shards, end, load, rng) for run in range(count)]

    return [functools.partial(play, number, count) for number, count in enumerate(shares(runs, clusters))]


def by_implementation(
    end: End, load: Load, runs: dict[str, int], clusters: dict[str, int]
) -> dict[str, list[Succession]]:
    """The failovers of each implementation; all clusters run side by side."""
    tasks = [(make, task) for make in runs for task in many(make, end, load, runs[make], clusters[make])]
    found: dict[str, list[Succession]] = {make: [] for make in runs}
    for (make, _), successions in zip(tasks, side_by_side([task for _, task in tasks]), strict=True):
        found[make] += successions
    return found


# -- the figures ------------------------------------------------------------------------------------------------


def killed_primaries(size: Size) -> list[Measure]:
    found = by_implementation(kill, Load(), dict.fromkeys(MAKES, size.of(100)), dict.fromkeys(MAKES, 3))
    times = {make: [each.took_s for each in found[make]] for make in MAKES}
    best_s = min(percentile(times[make], 0.5) for make in REAL)
    measures = []
    for make in MAKES:
        is_ours = make == OURS
        p50, p99 = (percentile(times[make], share) for share in (0.5, 0.99))
        measures += [
            Measure(make, "kill -9 to first write, p50", p50, best_s * 1.05 if is_ours else None, unit="s"),
            Measure(make, "kill -9 to first write, p99", p99, 1.5 * TIMEOUT_S + 2 if is_ours else None, unit="s"),
        ]  # fmt: skip
    return measures


def ended_primaries(size: Size) -> list[Measure]:
    runs = {OURS: size.of(50), **dict.fromkeys(REAL, size.of(10))}
    found = by_implementation(terminate, Load(1000.0, 5), runs, {OURS: 3, **dict.fromkeys(REAL, 1)})
    measures = []
    for make in MAKES:
        is_ours = make == OURS
        pause_ms = max(each.pause_s for each in found[make]) * 1000
        lost = sum(each.lost for each in found[make])
        measures += [
            Measure(make, "SIGTERM: longest outage", pause_ms, 500 if is_ours else None, unit="ms"),
            Measure(make, "SIGTERM: answered writes lost", lost, 0 if is_ours else None),
        ]
    return measures


def failovers_by_hand(size: Size) -> list[Measure]:
    runs = {OURS: size.of(100), **dict.fromkeys(REAL, size.of(25))}
    found = by_implementation(by_hand, Load(5000.0, 50), runs, dict.fromkeys(MAKES, 1))
    measures = []
    for make in MAKES:
        is_ours = make == OURS
        pause_ms = max(each.pause_s for each in found[make]) * 1000
        lost = sum(each.lost for each in found[make])
        errors = sum(each.errors for each in found[make])
        measures += [
            Measure(make, "by hand: longest pause", pause_ms, 1000 if is_ours else None, unit="ms"),
            Measure(make, "by hand: answered writes lost", lost, 0 if is_ours else None),
            Measure(make, "by hand: errors but redirections", errors, 0 if is_ours else None),
        ]
    return measures


# -- several makes in one cluster -------------------------------------------------------------------------------

# Primaries, then their replicas; what Valkey writes no Redis 7.0 can load, so these two share no shard.
PAIRINGS: Final[dict[str, tuple[Sequence[str], str]]] = {
    "redis + gossamer": (["redis-server", OURS, "redis-server", OURS, "redis-server", OURS], "redis:7.0"),
    "valkey + gossamer": (["valkey-server", OURS, "valkey-server", OURS, "valkey-server", OURS], "valkey:8.0"),
    "redis + valkey + gossamer": (
        ["redis-server", OURS, "valkey-server", OURS, "redis-server", "valkey-server"], "redis:7.0",
    ),
}  # fmt: skip


def mixed_clusters(size: Size) -> list[Measure]:
    names = list(PAIRINGS)
    results = side_by_side([functools.partial(mixed_cluster, name, size) for name in names])
    return [measure for measures in results for measure in measures]


def mixed_cluster(name: str, size: Size) -> list[Measure]:
    kinds, compat = PAIRINGS[name]
    rng = random.Random(name)
    slots = size.of(1000)
    with ClusterOfProcesses(kinds, replicas=1, compat=compat) as cluster:
        found = [replace(cluster, shard, kill, Load(waits=True), rng) for shard in range(cluster.shards)]
        lost = sum(each.confirmed_lost for each in found) + reshard(cluster, slots)
    return [
        Measure(name, f"WAIT 1 in 3 kills and {slots} moved slots: lost", lost, 0),
        Measure(name, "kill -9 to ok", max(each.whole_s for each in found), 1.5 * TIMEOUT_S + 2, unit="s"),
    ]


def reshard(cluster: ClusterOfProcesses, slots: int) -> int:
    """Move the first slots of the first shard while a client writes to one of them: what it lost."""
    source, target = cluster.primary_of(0), cluster.primary_of(1)
    places = [("127.0.0.1", cluster.nodes[index].port) for index in (source, target)]
    words = ["--cluster-from", cluster.node_id(source), "--cluster-to", cluster.node_id(target)]
    words += ["--cluster-slots", str(slots), "--cluster-yes"]
    with ShardWriter(places, 0, waits=True) as writer:
        time.sleep(0.3)
        command = ["redis-cli", "--cluster", "reshard", f"127.0.0.1:{places[0][1]}", *words]
        done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
        assert done.returncode == 0, (done.stdout + done.stderr)[-2000:]
        wait_until(lambda: writer.places[0] == places[1], DEADLINE_S, "a client that is sent to the target")
        time.sleep(0.3)
    with cluster.nodes[target].client(timeout_s=30.0) as client:
        return len(writer.confirmed - writer.kept(client))


# -- votes across implementations
# --------------------------------------------------------------------------------


def elections(size: Size) -> list[Measure]:
    """All voters are primaries of one implementation, and replicas of the other request their votes."""
    sides = [(OURS, real) for real in REAL] + [(real, OURS) for real in REAL]
    count = size.of(50)
    tasks = [
        functools.partial(elections_of, voter, candidate, part)
        for voter, candidate in sides
        for part in shares(count, 2)
    ]
    found: dict[str, int] = {}
    for task, votes in zip(tasks, side_by_side(tasks), strict=True):
        name = f"{task.args[0].partition('-')[0]} for {task.args[1].partition('-')[0]}"
        found[name] = found.get(name, 0) + votes
    return [
        Measure(name, f"{count} elections: won by both votes, in log and epoch", votes, at_least=count)
        for name, votes in found.items()
    ]


def elections_of(voter: str, candidate: str, count: int) -> int:
    """Kill the primary of the candidates' shard again and again: elections with the votes of both others."""
    rng = random.Random(f"{voter} {candidate}")
    compat = COMPAT[voter if candidate == OURS else candidate]
    with ClusterOfProcesses([candidate, voter, voter], replicas=1, compat=compat,
                            arguments=["--cluster-node-timeout", "1000"]) as cluster:  # fmt: skip
        for _ in range(count):
            replace(cluster, 0, kill, Load(), rng)
        won = {
            int(epoch) for index in (0, 3) for epoch in WON.findall(cluster.nodes[index].log_tail(1 << 24))
        }
        names = {cluster.node_id(index) for index in (0, 3)}
        votes = [votes_of(cluster.nodes[index].log_tail(1 << 24), names) for index in (1, 2)]
        for index in (1, 2):
            file = Path(cluster.nodes[index].directory, "nodes.conf").read_text()
            assert int(file.rpartition("lastVoteEpoch ")[2].split()[0]) == max(won), (
                "the last vote is not in the file"
            )
    return len(won & votes[0] & votes[1])


def votes_of(log: str, candidates: set[str]) -> set[int]:
    """The epochs in which any node voted for one of these."""
    return {int(epoch) for candidate, epoch in GRANTED.findall(log) if candidate in candidates}

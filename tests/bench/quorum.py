"""The cost of `durability quorum`: reads and the time of a failover, each beside its reference.

Every shard is a primary and two replicas on this machine, and no server is pinned. The two sides of a row take turns.
A failover lasts from `kill -9` of a primary under writes until its successor acknowledges a write.
"""

from __future__ import annotations

import contextlib
import random
import statistics
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

from bench import ratios
from bench.generator import SERIAL, UNIFORM, drive, fill, text
from bench.machine import SUBJECT, BenchmarkServer
from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.systems.quorum import AOF, QUORUM, await_group
from support.systems.sentinels import SentinelGroup

CLIENTS = 50
KEYS = 50_000
RUN_S = 1.0
TIMEOUT_MS = 1000  # down-after-milliseconds and cluster-node-timeout
SHARD_KEYS = ("b", "c", "a")  # one in each third of the slots
READS_MIN_RATIO = 0.8
FAILOVER_MAX_EXTRA_S = 1.0
HEADER = ("what", "quorum", "reference", "its figure", "result", "bound")
SET = f"SET key:{UNIFORM} {text(100)}"


@dataclass(frozen=True)
class Row:
    cells: tuple[str, ...]
    is_met: bool


def rate_row(what: str, ours: list[float], reference: str, theirs: list[float], bound: float) -> Row:
    ratio = ratios.paired_median(ours, theirs)
    our_rate, their_rate = (f"{statistics.median(each):,.0f}/s" for each in (ours, theirs))
    result = f"{ratio:.2f}x ({ratios.spread(ours, theirs)})"
    return Row((what, our_rate, reference, their_rate, result, f">= {bound}x"), ratio >= bound)


def time_row(what: str, ours: list[float], theirs: list[float]) -> Row:
    our_s, their_s = statistics.median(ours), statistics.median(theirs)
    figures = (f"{our_s:.2f} s", "durability async", f"{their_s:.2f} s", f"{our_s - their_s:+.2f} s")
    return Row((what, *figures, f"<= +{FAILOVER_MAX_EXTRA_S} s"), our_s - their_s <= FAILOVER_MAX_EXTRA_S)


# -- throughput ---------------------------------------------------------------------------------------------


@contextlib.contextmanager
def shard(name: str, command: Sequence[str], directives: Sequence[str]) -> Iterator[BenchmarkServer]:
    """A primary with KEYS keys, which its two replicas have too."""
    options = [*directives, "--repl-diskless-sync-delay", "0", "--auto-aof-rewrite-percentage", "0"]
    with contextlib.ExitStack() as stack:
        primary = stack.enter_context(BenchmarkServer(name, command, options))
        primary.start()
        for _ in range(2):
            link = ["--replicaof", "127.0.0.1", str(primary.port)]
            stack.enter_context(BenchmarkServer(name, command, [*options, *link])).start()
        await_shard(primary)
        fill(primary, [f"SET key:{SERIAL} {text(100)}"], KEYS)
        with primary.client() as client:
            client.call("SET", "filled", 1)
            assert client.call("WAIT", 2, 60_000).plain() == 2
        yield primary


def await_shard(primary: ServerProcess) -> None:
    wait_until(
        lambda: primary.value("INFO", "replication").count(b"state=online,offset") >= 2, 60, "replicas"
    )
    if "quorum_state" in primary.info():
        await_group(primary)


def in_pairs(
    first: Callable[[int], float], second: Callable[[int], float], turns: int
) -> tuple[list[float], list[float]]:
    """The results of both. Their order alternates, so that neither always inherits the other's disk writes."""
    firsts, seconds = [], []
    for turn in range(turns):
        for results, measure in [(firsts, first), (seconds, second)][:: -1 if turn % 2 else 1]:
            results.append(measure(turn))
    return firsts, seconds


def measure_throughput(commands: dict[str, list[str]], turns: int) -> tuple[list[Row], list[str]]:
    """Confirmed writes are compared with those of Redis and etcd in bench/group.py."""

    def reads(server: BenchmarkServer, turn: int) -> float:
        requests = [f"GET key:{UNIFORM}"]
        return drive(server, requests, KEYS, clients=CLIENTS, pipeline=1, seconds=RUN_S, run=turn).per_second

    with shard(SUBJECT, commands[SUBJECT], QUORUM) as ours, shard(SUBJECT, commands[SUBJECT], AOF) as plain:
        rates, plain_rates = in_pairs(partial(reads, ours), partial(reads, plain), turns)
        row = rate_row("GET, 100 B", rates, "durability async", plain_rates, READS_MIN_RATIO)
        return [row], [ours.description()]


# -- failovers ----------------------------------------------------------------------------------------------


def failover_s(primary: ServerProcess, replicas: Sequence[ServerProcess], key: str) -> float:
    """Under `durability quorum` it also checks that the successor has every acknowledged write."""
    await_shard(primary)
    acknowledged = 0

    def count_up() -> None:
        nonlocal acknowledged
        with contextlib.suppress(OSError), primary.client() as client:
            while not (reply := client.call("INCR", key)).is_error:
                acknowledged = reply.plain()

    counter = threading.Thread(target=count_up, daemon=True)
    counter.start()
    wait_until(lambda: acknowledged > 0, 60, "the first write")
    time.sleep(random.uniform(0.1, 0.6))  # at any point of the periods of the pings
    killed_s = time.monotonic()
    primary.crash()
    counter.join()

    def is_replaced() -> bool:
        for replica in replicas:
            with contextlib.suppress(OSError):  # a Sentinel closes the clients of a server that it promotes
                if isinstance(count := replica.value("INCR", key), int):
                    assert count > acknowledged or "quorum" not in replica.arguments, "a write was lost"
                    return True
        return False

    wait_until(is_replaced, 120, "a new primary")
    return time.monotonic() - killed_s


def under_sentinel(directives: Sequence[str]) -> float:
    with SentinelGroup(
        [SUBJECT] * 3, [SUBJECT] * 3, 2, TIMEOUT_MS, server_arguments=directives, quick=False
    ) as group:
        group.wait_ready(60.0)
        return failover_s(group.servers[0], group.servers[1:], SHARD_KEYS[0])


def under_cluster(directives: Sequence[str], turns: int) -> list[float]:
    """One failover in each shard."""
    options = [*directives, "--repl-diskless-sync-delay", "0", "--cluster-node-timeout", str(TIMEOUT_MS)]
    times = []
    with ClusterOfProcesses([SUBJECT], len(SHARD_KEYS), 2, options) as cluster:
        for number, key in enumerate(SHARD_KEYS[:turns]):
            primary, *replicas = (cluster.nodes[index] for index in cluster.members(number))
            wait_until(lambda p=primary, k=key: p.value("SET", k, 0) == b"OK", 60, "a cluster that serves")
            times.append(failover_s(primary, replicas, key))
    return times


def measure_failovers(turns: int) -> list[Row]:
    sentinel: dict[Sequence[str], list[float]] = {QUORUM: [], AOF: []}
    cluster: dict[Sequence[str], list[float]] = {QUORUM: [], AOF: []}
    for turn in range(turns):
        for directives in (QUORUM, AOF):
            sentinel[directives].append(under_sentinel(directives))
            if turn % len(SHARD_KEYS) == 0:
                cluster[directives] += under_cluster(directives, turns - turn)
    return [
        time_row("failover under Sentinel", sentinel[QUORUM], sentinel[AOF]),
        time_row("failover under Cluster", cluster[QUORUM], cluster[AOF]),
    ]

"""Nodes that are partitioned, busy, stopped or moved to new addresses, and how the cluster reacts.

Owns: the faults and the statistics over many runs. To put a node in a minority, most other nodes are stopped,
which looks like a partition to it (partitions.py has real ones).
"""

from __future__ import annotations

import functools
import math
import random
import threading
import time
from typing import Final

from bench.cluster_measures import MAKES, OURS, REAL, TIMEOUT_S, Measure, Size, side_by_side
from support.servers import free_port, wait_until
from support.systems.cluster_load import ShardWriter, tag_of
from support.systems.clusters import ClusterOfProcesses
from support.wire import encode

TICK_S: Final = 0.1  # a node looks at the cluster ten times a second
SCRIPT_S: Final = 10.0
VALUE_BYTES: Final = 1000
LINK_LIMIT_BYTES: Final = 4 << 20
MESSAGE_BYTES: Final = 10_000
MESSAGES_AT_ONCE: Final = 50
FINDS_WITHIN_S: Final = 30.0
FLOODS_S: Final = 3.0


# -- a minority -------------------------------------------------------------------------------------------------


def minority(make: str, runs: int) -> tuple[float, float]:
    """How long a primary keeps serving without a majority, and how long it waits once the majority is back."""
    rng = random.Random(make)
    stops: list[float] = []
    waits: list[float] = []
    with ClusterOfProcesses([make], shards=3) as cluster:
        alone, others = cluster.nodes[0], cluster.nodes[1:]
        for _ in range(runs):
            with ShardWriter([("127.0.0.1", alone.port)], 0) as writer:
                time.sleep(rng.uniform(0.5, 1.5))
                for node in others:
                    node.suspend()
                cut_s = time.monotonic()
                time.sleep(1.5 * TIMEOUT_S + 1)
                stops.append(max(at for at, _ in writer.answers) - cut_s)
                healed_s = time.monotonic()
                for node in others:
                    node.resume()
                wait_until(lambda w=writer, at=healed_s: w.answers[-1][0] > at, 30.0, "a write")  # type: ignore[misc]
                waits.append(next(at for at, _ in writer.answers if at > healed_s) - healed_s)
            wait_until(cluster.agrees, 30.0, "a cluster that is whole again", 0.05)
    return max(stops), min(waits)


def minorities(size: Size) -> list[Measure]:
    runs = size.of(10)
    measures = []
    for make, (stop_s, wait_s) in zip(
        MAKES, side_by_side([functools.partial(minority, make, runs) for make in MAKES]), strict=True
    ):
        is_ours = make == OURS
        until_s = 1.5 * TIMEOUT_S + 0.2 if is_ours else None
        from_s = min(max(TIMEOUT_S, 0.5), 5.0) - TICK_S if is_ours else None
        measures += [
            Measure(make, f"in a minority, {runs} times: writes until", stop_s, until_s, unit="s"),
            Measure(make, "and takes none after the heal for", wait_s, at_least=from_s, unit="s"),
        ]
    return measures


# -- new addresses ----------------------------------------------------------------------------------------------


def move_nodes(cluster: ClusterOfProcesses, number: int) -> None:
    """All nodes end at once, and start with other addresses and ports."""
    for node in cluster.nodes:
        node.crash()
    for index, node in enumerate(cluster.nodes):
        node.port = free_port()
        cluster.bus_ports[index] = free_port()
        node.arguments[node.arguments.index("--cluster-port") + 1] = str(cluster.bus_ports[index])
        node.arguments[node.arguments.index("--cluster-announce-ip") + 1] = f"127.0.{number}.{index + 1}"
        node.start()


def renumbered(make: str, runs: int) -> float:
    """Seconds from one MEET for each node, all sent to the first, until the cluster is healthy; the longest.

    Infinite where it never is: a replica of Redis 7.0 may look for its primary at the old address for good.
    """
    times = []
    options = ["--cluster-announce-ip", "127.0.0.1", "--appendonly", "yes", "--protected-mode", "no"]
    with ClusterOfProcesses([make], replicas=1, arguments=options) as cluster:
        for shard in range(cluster.shards):
            cluster.call(cluster.primary_of(shard), "SET", f"{{{tag_of(5462 * shard)}}}", shard)
        for run in range(1, runs + 1):
            move_nodes(cluster, run)
            met_s = time.monotonic()
            for index in cluster.indices()[1:]:
                address = f"127.0.{run}.{index + 1}"
                cluster.call(
                    0, "CLUSTER", "MEET", address, cluster.nodes[index].port, cluster.bus_ports[index]
                )
            try:
                wait_until(cluster.agrees, FINDS_WITHIN_S, "a cluster that found itself again", 0.05)
            except AssertionError:
                return math.inf
            times.append(time.monotonic() - met_s)
    return max(times)


def new_addresses(size: Size) -> list[Measure]:
    runs = size.of(10)
    times = side_by_side([functools.partial(renumbered, make, runs) for make in MAKES])
    return [
        Measure(make, f"new addresses for all, {runs} times: whole after", took_s,
                2 * TIMEOUT_S + 5 if make == OURS else None, unit="s")
        for make, took_s in zip(MAKES, times, strict=True)
    ]  # fmt: skip


# -- busy nodes -------------------------------------------------------------------------------------------------


class Observer(threading.Thread):
    """Asks a node that has nothing to do whom it suspects."""

    def __init__(self, cluster: ClusterOfProcesses, index: int) -> None:
        super().__init__(daemon=True)
        self.client = cluster.nodes[index].client()
        self.suspected = 0
        self.is_over = threading.Event()

    def __enter__(self) -> Observer:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.is_over.set()
        self.join()
        self.client.close()

    def run(self) -> None:
        while not self.is_over.wait(0.2):
            self.suspected += b",fail" in self.client.call("CLUSTER", "NODES").raw


def replaced(cluster: ClusterOfProcesses) -> int:
    """How many primaries have lost their place."""
    return sum(cluster.primary_of(shard) != shard for shard in range(cluster.shards))


def scripts(make: str, runs: int, seconds: float) -> tuple[int, int]:
    """Long scripts, two at a time: suspicions and failovers."""
    with ClusterOfProcesses([make], shards=4, replicas=1) as cluster, Observer(cluster, 3) as observer:

        def play(index: int) -> None:
            node = cluster.nodes[index]
            with node.client(timeout_s=60.0) as client, node.client(timeout_s=60.0) as killer:
                client.send("EVAL", "while true do end", 0)
                time.sleep(seconds)
                assert killer.call("SCRIPT", "KILL").raw == b"+OK\r\n"
                client.read()

        for first in range(0, runs, 2):
            side_by_side([functools.partial(play, index) for index in range(min(2, runs - first))])
            if make != OURS:
                time.sleep(TIMEOUT_S)  # a primary that was replaced gets to know it
        return observer.suspected, replaced(cluster)


def large_data(make: str, runs: int, megabytes: int) -> tuple[int, int, float]:
    """Saving in the background and loading of much data: suspicions, failovers, and how long a load takes."""
    took_s = 0.0
    options = ["--enable-debug-command", "yes"]
    with (
        ClusterOfProcesses([make], shards=3, replicas=1, arguments=options) as cluster,
        Observer(cluster, 2) as observer,
        cluster.nodes[0].client(timeout_s=300.0) as client,
    ):
        for piece in range(megabytes):  # one DEBUG POPULATE of it all would itself cost a failover
            key = f"{{{tag_of(0)}}}{piece}"
            reply = client.call("DEBUG", "POPULATE", 1_000_000 // VALUE_BYTES, key, VALUE_BYTES)
            assert reply.raw == b"+OK\r\n", reply
        for _ in range(runs):
            assert not client.call("BGSAVE").is_error
            wait_until(
                lambda: b"rdb_bgsave_in_progress:0" in client.call("INFO", "persistence").raw,
                120.0, "a snapshot", 0.05,
            )  # fmt: skip
            began_s = time.monotonic()
            reply = client.call("DEBUG", "RELOAD", "NOSAVE")
            assert reply.raw == b"+OK\r\n", reply
            took_s = max(took_s, time.monotonic() - began_s)
        return observer.suspected, replaced(cluster), took_s


def busy_nodes(size: Size) -> list[Measure]:
    seconds = SCRIPT_S if size.runs >= 10 else 3 * TIMEOUT_S
    measures = []
    for make in MAKES:
        runs = size.of(50) if make == OURS else 2
        suspected, failovers = scripts(make, runs, seconds)
        bound = 0 if make == OURS else None
        measures += [
            Measure(make, f"{runs} scripts of {seconds:g} s: failovers", failovers, bound),
            Measure(make, "and moments in which a node was suspected", suspected, bound),
        ]
    megabytes = size.of(1000)
    for make in MAKES:
        runs = size.of(10) if make == OURS else 1
        suspected, failovers, took_s = large_data(make, runs, megabytes)
        bound = 0 if make == OURS else None
        measures += [
            Measure(make, f"{megabytes} MB saved and loaded {runs} times: failovers", failovers, bound),
            Measure(make, f"and suspected; loading takes {took_s:.1f} s", suspected, bound),
        ]
    return measures


# -- a peer that reads nothing ----------------------------------------------------------------------------------


def flood(make: str) -> tuple[float, float, int]:
    """Publish while a node is stopped: the fullest link, how long it was too full, and what others missed."""
    options = ["--cluster-link-sendbuf-limit", str(LINK_LIMIT_BYTES)]
    with ClusterOfProcesses([make], shards=4, arguments=options) as cluster:
        listeners = [cluster.nodes[index].client(timeout_s=30.0) for index in (1, 2)]
        for listener in listeners:
            listener.call("SUBSCRIBE", "news")
        fullest = count = 0
        over_s = 0.0
        text = b"x" * MESSAGE_BYTES
        cluster.nodes[3].suspend()
        with cluster.nodes[0].client() as client:
            began_s = fine_s = time.monotonic()
            while time.monotonic() - began_s < FLOODS_S:
                client.send_raw(encode(("PUBLISH", "news", text)) * MESSAGES_AT_ONCE)
                for _ in range(MESSAGES_AT_ONCE):
                    client.read()
                count += MESSAGES_AT_ONCE
                for listener in listeners:
                    for _ in range(MESSAGES_AT_ONCE):
                        listener.read()
                held = max(dict(zip(link[::2], link[1::2], strict=True))[b"send-buffer-allocated"]
                           for link in client.call("CLUSTER", "LINKS").plain())  # fmt: skip
                fullest = max(fullest, held)
                if held <= LINK_LIMIT_BYTES:
                    fine_s = time.monotonic()
                over_s = max(over_s, time.monotonic() - fine_s)
        cluster.nodes[3].resume()
        missed = sum(bool(listener.available()) for listener in listeners)
        for listener in listeners:
            listener.close()
    return fullest / (1 << 20), over_s, missed


def stopped_peers(size: Size) -> list[Measure]:
    measures = []
    for make in (OURS, *REAL):
        fullest, over_s, missed = flood(make)
        is_ours = make == OURS
        limit = LINK_LIMIT_BYTES / (1 << 20)
        measures += [
            Measure(make, "a stopped peer: its link keeps", fullest, limit if is_ours else None, unit="MB"),
            Measure(make, "and more than the limit for", over_s, 1.0 if is_ours else None, unit="s"),
            Measure(make, "and others miss messages", missed, 0 if is_ours else None),
        ]
    return measures

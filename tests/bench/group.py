"""A self-electing group beside etcd and Redis with Sentinel: confirmed writes, failovers, and the cost of forwarding.

Every system has three nodes on this machine, and no server is pinned. The sides of a row take turns.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import random
import statistics
import threading
import time
from collections.abc import Callable, Sequence

from bench import etcd
from bench.generator import SERIAL, UNIFORM, drive, fill, text
from bench.machine import PEERS, REFERENCE, SUBJECT, BenchmarkServer
from bench.quorum import CLIENTS, KEYS, SET, Row, await_shard, rate_row, shard
from support.servers import ServerProcess, packaged_program, wait_until
from support.systems.groups import GroupOfProcesses
from support.systems.quorum import AOF
from support.systems.sentinels import SentinelGroup

HEADER = ("what", "group", "reference", "its figure", "result", "bound")
RUN_S = 2.0
ALWAYS = (*AOF, "--appendfsync", "always")
WAITAOF = "WAITAOF 1 1 0"
DEFAULT_DOWN_AFTER_MS = 30_000
ETCD_CONNECTIONS = (1, 5, CLIENTS)
PROBE_EVERY_S = 0.02
PROBE_TIMEOUT_S = 1.0
WRITES_MIN_RATIO = 1.0
FORWARDED_MIN_RATIO = 0.6
ETCD_MAX_EXTRA_S = 1.0


class BenchmarkGroup(GroupOfProcesses):
    def __init__(self, command: Sequence[str], arguments: Sequence[str] = ()) -> None:
        self.command = command
        super().__init__(3, [*AOF, *arguments])

    def add(self, port: int, listed: str) -> ServerProcess:
        member = BenchmarkServer(SUBJECT, self.command, ["--group-members", listed, *self.arguments])
        member.port = port
        self.members.append(member)
        return member


# -- throughput ---------------------------------------------------------------------------------------------


def rate(server: BenchmarkServer, requests: Sequence[str], pipeline: int, turn: int) -> float:
    done = drive(server, requests, KEYS, clients=CLIENTS, pipeline=pipeline, seconds=RUN_S, run=turn)
    return done.per_second / len(requests)


def measure_throughput(commands: dict[str, list[str]], turns: int) -> tuple[list[Row], list[str]]:
    """etcd gets the best number of connections for its requests, and Redis the better way to send WAITAOF."""
    loads = list(itertools.product((SET, f"GET key:{UNIFORM}"), (1, 16)))
    direct: dict[tuple[str, int], list[float]] = {load: [] for load in loads}
    forwarded: dict[tuple[str, int], list[float]] = {load: [] for load in loads}
    confirmed: list[float] = []
    puts: list[etcd.Puts] = []
    with (
        BenchmarkGroup(commands[SUBJECT], ["--auto-aof-rewrite-percentage", "0"]) as group,
        shard(REFERENCE, commands[REFERENCE], ALWAYS) as redis,
        etcd.members() as three,
    ):
        primary, follower = group.primary(), group.followers()[0]
        fill(primary, [f"SET key:{SERIAL} {text(100)}"], KEYS)
        for turn in range(turns):
            for request, depth in loads:
                direct[request, depth].append(rate(primary, [request], depth, turn))
                forwarded[request, depth].append(rate(follower, [request], depth, turn))
            confirmed.append(max(rate(redis, [SET, WAITAOF], depth, turn) for depth in (1, 2)))
            runs = [etcd.drive(three, KEYS, text(100).encode(), CLIENTS, n, RUN_S) for n in ETCD_CONNECTIONS]
            puts.append(max(runs, key=lambda run: run.per_second))
        assert group.primary() is primary and three[0].is_leader(), "a primary changed during the runs"
        servers = [primary.description(), three[0].description(), redis.description()]
    share = statistics.median(run.client_share for run in puts)
    references = {
        f"etcd, Put (client: {share:.0%} of the CPU time)": [run.per_second for run in puts],
        f"Redis, appendfsync always, {WAITAOF}": confirmed,
    }
    rows = [
        rate_row("confirmed SET", direct[SET, 1], name, rates, WRITES_MIN_RATIO)
        for name, rates in references.items()
    ]
    for load in loads:
        what = f"{load[0][:3]} through a follower, pipeline {load[1]}"
        rows.append(rate_row(what, forwarded[load], "on the primary", direct[load], FORWARDED_MIN_RATIO))
    return rows, servers


# -- failovers ----------------------------------------------------------------------------------------------


def failover_s(nodes: Sequence[ServerProcess], write: Callable[[ServerProcess], bool]) -> float:
    """From `kill -9` of the first node, under writes, until another confirms a write that was sent after it.

    Probes overlap, because a node may hold one that it has passed to the dead primary until its timeout.
    """
    primary, *others = nodes
    wait_until(lambda: write(primary), what="the first write")
    until_s = time.monotonic() + random.uniform(1, 2)  # at any point of the periods of the heartbeats
    while time.monotonic() < until_s:
        write(primary)
    killed_s = time.monotonic()
    primary.crash()
    confirmed_s: list[float] = []

    def probe(node: ServerProcess) -> None:
        if write(node):
            confirmed_s.append(time.monotonic())

    probes = []
    while not confirmed_s:
        assert time.monotonic() < killed_s + 180, "no failover"
        for node in others:
            probes.append(threading.Thread(target=probe, args=(node,)))
            probes[-1].start()
        time.sleep(PROBE_EVERY_S)
    for thread in probes:
        thread.join()
    return min(confirmed_s) - killed_s


def set_key(server: ServerProcess, waits: bool = False) -> bool:
    with contextlib.suppress(OSError), server.client(timeout_s=PROBE_TIMEOUT_S) as client:
        if client.call("SET", "probe", 1).is_error:
            return False
        return not waits or not client.call(*WAITAOF.split()).is_error
    return False


def of_group(command: Sequence[str]) -> float:
    with BenchmarkGroup(command) as group:
        return failover_s([group.primary(), *group.followers()], set_key)


def of_etcd() -> float:
    with etcd.members() as three:
        return failover_s(three, lambda member: member.put(PROBE_TIMEOUT_S))


def of_sentinel(down_after_ms: int) -> float:
    kinds = [next(filter(packaged_program, PEERS[REFERENCE]), REFERENCE)] * 3
    with SentinelGroup(kinds, kinds, 2, down_after_ms, server_arguments=ALWAYS, quick=False) as group:
        group.wait_ready(60.0)
        await_shard(group.servers[0])
        return failover_s(group.servers, functools.partial(set_key, waits=True))


def time_row(ours: list[float], reference: str, theirs: list[float], most_extra_s: float | None) -> Row:
    extra_s = statistics.median(ours) - statistics.median(theirs)
    our_s, their_s = (f"{statistics.median(each):.2f} s (max {max(each):.2f})" for each in (ours, theirs))
    bound = "" if most_extra_s is None else f"<= +{most_extra_s} s"
    cells = ("failover after kill -9", our_s, reference, their_s, f"{extra_s:+.2f} s", bound)
    return Row(cells, most_extra_s is None or extra_s <= most_extra_s)


def measure_failovers(commands: dict[str, list[str]], turns: int) -> list[Row]:
    times = [
        (of_group(commands[SUBJECT]), of_etcd(), of_sentinel(DEFAULT_DOWN_AFTER_MS), of_sentinel(1000))
        for _ in range(turns)
    ]
    ours, raft, default, quick = map(list, zip(*times, strict=True))
    return [
        time_row(ours, "etcd", raft, ETCD_MAX_EXTRA_S),
        time_row(ours, "Redis with Sentinel", default, None),
        time_row(ours, "Redis with Sentinel, down-after 1 s", quick, None),
    ]

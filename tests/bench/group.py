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
from bench.quorum import CLIENTS, KEYS, SET, Row, await_shard, in_pairs, rate_row, shard
from campaigns.not_run import not_run
from support.servers import ServerProcess, packaged_program, wait_until
from support.systems.groups import GroupOfProcesses
from support.systems.quorum import AOF
from support.systems.sentinels import SentinelGroup

HEADER = ("what", "group", "reference", "its figure", "result", "bound")
RUN_S = 1.0
PAIRS_BESIDE_REDIS = 3  # for each turn: this row depends on the disk, and varies most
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
    with BenchmarkGroup(commands[SUBJECT], ["--auto-aof-rewrite-percentage", "0"]) as group:
        primary, follower = group.primary(), group.followers()[0]
        fill(primary, [f"SET key:{SERIAL} {text(100)}"], KEYS)
        # These come first: the pipelined loads write gigabytes, after which the disk is slower for a while.
        beside_redis, redis = writes_beside_redis(primary, commands[REFERENCE], turns)
        beside_etcd, raft = writes_beside_etcd(primary, turns)
        forwarded = [
            forwarded_row(primary, follower, request, depth, turns)
            for request, depth in itertools.product((SET, f"GET key:{UNIFORM}"), (1, 16))
        ]
        assert group.primary() is primary, "the primary changed during the runs"
        return [beside_etcd, beside_redis, *forwarded], [primary.description(), raft, redis]


def writes_beside_redis(primary: BenchmarkServer, command: list[str], turns: int) -> tuple[Row, str]:
    """Redis gets the better of two ways to send WAITAOF: after the reply to SET, or in one packet with it."""
    with shard(REFERENCE, command, ALWAYS) as redis:
        if redis.value("COMMAND", "INFO", "WAITAOF") == [None]:
            not_run(f"{redis.description()} has no WAITAOF: see tools/install-peers.")
        ours, theirs = in_pairs(
            lambda turn: rate(primary, [SET], 1, turn),
            lambda turn: max(rate(redis, [SET, WAITAOF], depth, turn) for depth in (1, 2)),
            turns * PAIRS_BESIDE_REDIS,
        )
        reference = f"Redis, appendfsync always, {WAITAOF}"
        return rate_row("confirmed SET", ours, reference, theirs, WRITES_MIN_RATIO), redis.description()


def writes_beside_etcd(primary: BenchmarkServer, turns: int) -> tuple[Row, str]:
    """etcd gets the best number of connections for its requests."""
    client_shares = []
    with etcd.members() as three:

        def puts(turn: int) -> float:
            runs = [etcd.drive(three, KEYS, text(100).encode(), CLIENTS, n, RUN_S) for n in ETCD_CONNECTIONS]
            best = max(runs, key=lambda run: run.per_second)
            client_shares.append(best.client_share)
            return best.per_second

        ours, theirs = in_pairs(lambda turn: rate(primary, [SET], 1, turn), puts, turns)
        assert three[0].is_leader(), "etcd's leader changed during the runs"
        reference = f"etcd, Put (client: {statistics.median(client_shares):.0%} of the CPU time)"
        return rate_row("confirmed SET", ours, reference, theirs, WRITES_MIN_RATIO), three[0].description()


def forwarded_row(
    primary: BenchmarkServer, follower: BenchmarkServer, request: str, depth: int, turns: int
) -> Row:
    forwarded, direct = in_pairs(
        lambda turn: rate(follower, [request], depth, turn),
        lambda turn: rate(primary, [request], depth, turn),
        turns,
    )
    what = f"{request[:3]} through a follower, pipeline {depth}"
    return rate_row(what, forwarded, "on the primary", direct, FORWARDED_MIN_RATIO)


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

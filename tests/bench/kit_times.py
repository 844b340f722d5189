"""What the test kit costs, beside fakeredis and redis-server in the same run: `make campaign NAME=kit`.

Times of calls are compared batch by batch, in turn, so that a busy machine stretches both sides; the median of the
ratios counts. Without a socket it is processor time, with one the time that the caller waits.
The exit status is 1 if a figure is above its bound.
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import statistics
import subprocess
import sys
import time
from collections.abc import Callable

import fakeredis
import redis

import gossamer
import gossamer.fakeredis
from bench import fixture_times
from bench.bounds import conclude
from campaigns.prerequisites import require_servers
from gossamer.base import build
from gossamer.system.resources import resident_bytes
from support.servers import start_peer

CALLS = 200
BATCHES = 40
missed: list[str] = []

FIRST_SERVER = """
import time, redis
began = time.process_time()
import gossamer
server = gossamer.Server().start()
server.client().ping()
print(time.process_time() - began)
"""


def ratio(
    ours: Callable[[], object],
    theirs: Callable[[], object],
    clock: Callable[[], float],
    batches: int,
    calls: int = CALLS,
) -> float:
    """How much longer ours takes."""
    found = []
    for _ in range(batches):
        times = []
        for call in (ours, theirs):
            began = clock()
            for _ in range(calls):
                call()
            times.append(clock() - began)
        found.append(times[0] / times[1])
    return statistics.median(found)


def calls_of(client: redis.Redis) -> Callable[[], object]:
    def call() -> None:
        client.set("key", "value")
        client.get("key")

    return call


def row(what: str, measured: float, bound: float | None, unit: str = "x") -> None:
    is_missed = bound is not None and measured > bound
    limit = "" if bound is None else f"{bound:g}{unit}"
    print(f"{what:58} {f'{measured:.2f}{unit}':>12}   {limit}{'   MISSED' * is_missed}", flush=True)
    if is_missed:
        missed.append(what)


def measure_starts(batches: int) -> None:
    first = [
        float(subprocess.run([sys.executable, "-c", FIRST_SERVER], capture_output=True, check=True).stdout)
        for _ in range(min(batches, 5))
    ]
    row("first server after `import redis`, CPU time", min(first) * 1000, 50, " ms")
    times = []
    for _ in range(50):
        began = time.process_time()
        server = gossamer.Server().start()
        times.append(time.process_time() - began)
        server.stop()
    row("next servers", statistics.median(times) * 1000, 5, " ms")
    times = []
    for seed in range(10):
        began = time.process_time()
        cluster = gossamer.Cluster(seed=seed).start()
        times.append(time.process_time() - began)
        cluster.stop()
    row("cluster of 3 + 3 that agrees", statistics.median(times) * 1000, 100, " ms")
    gc.collect()
    before = resident_bytes()
    servers = [gossamer.Server().start() for _ in range(50)]
    row("memory of each further empty server", (resident_bytes() - before) / 50 / 1e6, 1, " MB")
    for server in servers:
        server.stop()


def measure_fakes(batches: int) -> None:
    def compare(what, bound, make_call, calls=CALLS):
        gc.collect()
        ours, theirs = make_call(gossamer.fakeredis), make_call(fakeredis)
        row(f"{what}, beside fakeredis", ratio(ours, theirs, time.process_time, batches, calls), bound)

    def get(module):
        client = module.FakeRedis()
        client.set("key", "value")
        return lambda: client.get("key")

    def get_async(module):
        client = module.FakeAsyncRedis()

        async def calls():
            for _ in range(CALLS):
                await client.get("key")

        return lambda: runner.run(calls())

    def read(command, *arguments, **options):
        def make_call(module):
            client = module.FakeRedis()
            client.hset("hash", mapping={f"field:{i}": f"value:{i}" for i in range(20)})
            client.zadd("zset", {f"member:{i}": i for i in range(100)})
            return lambda: getattr(client, command)(*arguments, **options)

        return make_call

    def with_new_client(body):
        return lambda module: lambda: body(module.FakeRedis())

    def keep(module):
        kept = []
        return lambda: kept.append(module.FakeRedis()) or kept[-1].set("key", "value")

    before = resident_bytes()
    for _ in range(300):
        gossamer.fakeredis.FakeRedis().ping()
    row("memory after 300 dropped clients", (resident_bytes() - before) / 1e6, 5, " MB")
    compare("GET", 0.7, get)
    with asyncio.Runner() as runner:
        compare("GET with asyncio", 1, get_async, 1)
    compare("HGETALL of 20", 1.2, read("hgetall", "hash"), 50)
    compare("ZRANGE of 100", 1.2, read("zrange", "zset", 0, -1), 50)
    compare("ZRANGE of 100 with scores", 1.2, read("zrange", "zset", 0, -1, withscores=True), 50)
    compare("new FakeRedis() and a lock", 1.2, with_new_client(fixture_times.take_lock), 20)
    compare("new FakeRedis() and a script", 1.2, with_new_client(fixture_times.run_script), 20)
    compare("new FakeRedis() and SET", 1, lambda module: lambda: module.FakeRedis().set("key", "value"), 20)
    compare("the same while all clients are kept", None, keep, 5)


def measure_fixtures(batches: int) -> None:
    for body, measured in fixture_times.measure(batches).items():
        row(f"redis_client and {body}, beside fakeredis", measured, 1.2)


def measure_calls(batches: int) -> None:
    with gossamer.Server() as server:
        inside, fake = calls_of(server.client()), calls_of(fakeredis.FakeRedis())
        row(
            "a call without a socket, beside fakeredis", ratio(inside, fake, time.process_time, batches), 0.75
        )
        with start_peer("redis:7.0") as peer:
            real = calls_of(redis.Redis(port=peer.port))
            threaded = calls_of(redis.Redis.from_url(server.url))
            row("to a thread, beside redis-server", ratio(threaded, real, time.perf_counter, batches), 1.4)
            with gossamer.Server(process=True) as other:
                apart = ratio(calls_of(other.client()), real, time.perf_counter, batches)
                row("to a process of its own, beside redis-server", apart, 1.1)


def measure_failovers(count: int) -> list[str]:
    """Returns the failures."""
    began = time.process_time()
    stories = [fail_over(seed) for seed in range(count)]
    elapsed_s = time.process_time() - began
    differing = [seed for seed in range(min(count, 20)) if fail_over(seed) != stories[seed]]
    row(f"{count} failovers of a cluster, CPU time", elapsed_s, count * 0.06, " s")
    return [f"two failovers with seed {seed} differ" for seed in differing]


def fail_over(seed: int) -> tuple[int, str]:
    """When it was over, and what the new owner calls itself."""
    with gossamer.Cluster(seed=seed, real_time=False) as cluster:
        cluster.get_node_from_key("a").kill()
        cluster.wait_for_failover()
        return int(cluster.clock.now_us()), cluster.get_node_from_key("a").node_id


def main() -> None:
    parser = argparse.ArgumentParser(description="measure the test kit beside fakeredis and redis-server")
    parser.add_argument("--failovers", type=int, default=1000)
    parser.add_argument("--batches", type=int, default=BATCHES, help="of each comparison")
    options = parser.parse_args()
    require_servers("redis-server")
    print(f"{build.mode()}\n{'':58} {'measured':>12}   bound")
    for measure in (measure_starts, measure_fakes, measure_fixtures, measure_calls):
        measure(options.batches)
    failed = measure_failovers(options.failovers)
    conclude(missed, failed)


if __name__ == "__main__":
    main()

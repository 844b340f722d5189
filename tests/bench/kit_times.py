"""What the test kit costs, beside fakeredis and redis-server in the same run: `make kit`.

Times of calls are compared batch by batch, in turn, so that a busy machine stretches both sides; the median of the
ratios counts. Without a socket it is processor time, with one the time that the caller waits.
"""

from __future__ import annotations

import argparse
import gc
import importlib.util
import statistics
import subprocess
import sys
import time
from collections.abc import Callable

import redis

import gossamer
from gossamer.base import build
from gossamer.server.process.system import resident_bytes
from support.servers import start_peer

CALLS = 200
BATCHES = 40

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
    batches: int = BATCHES,
) -> float:
    """How much longer ours takes."""
    found = []
    for _ in range(batches):
        times = []
        for call in (ours, theirs):
            began = clock()
            for _ in range(CALLS):
                call()
            times.append(clock() - began)
        found.append(times[0] / times[1])
    return statistics.median(found)


def calls_of(client: redis.Redis) -> Callable[[], object]:
    def call() -> None:
        client.set("key", "value")
        client.get("key")

    return call


def row(what: str, measured: str, asked: str) -> None:
    print(f"{what:58} {measured:>12}   {asked}", flush=True)


def measure_starts() -> None:
    first = [
        float(subprocess.run([sys.executable, "-c", FIRST_SERVER], capture_output=True, check=True).stdout)
        for _ in range(5)
    ]
    row("first server after `import redis`, CPU time", f"{min(first) * 1000:.0f} ms", "50 ms")
    times = []
    for _ in range(50):
        began = time.process_time()
        server = gossamer.Server().start()
        times.append(time.process_time() - began)
        server.stop()
    row("next servers", f"{statistics.median(times) * 1000:.1f} ms", "5 ms")
    times = []
    for seed in range(10):
        began = time.process_time()
        cluster = gossamer.Cluster(seed=seed).start()
        times.append(time.process_time() - began)
        cluster.stop()
    row("cluster of 3 + 3 that agrees", f"{statistics.median(times) * 1000:.0f} ms", "100 ms")
    gc.collect()
    before = resident_bytes()
    servers = [gossamer.Server().start() for _ in range(50)]
    row("memory of each further empty server", f"{(resident_bytes() - before) / 50 / 1e6:.2f} MB", "1 MB")
    for server in servers:
        server.stop()


def measure_calls() -> None:
    with gossamer.Server() as server:
        inside = calls_of(server.client())
        if importlib.util.find_spec("fakeredis") is not None:
            import fakeredis

            fake = calls_of(fakeredis.FakeRedis())
            row(
                "a call without a socket, beside fakeredis",
                f"{ratio(inside, fake, time.process_time):.2f}x",
                "0.75x",
            )
        with start_peer("redis:7.0") as peer:
            real = calls_of(redis.Redis(port=peer.port))
            threaded = calls_of(redis.Redis.from_url(server.url))
            row(
                "to a thread, beside redis-server", f"{ratio(threaded, real, time.perf_counter):.2f}x", "1.4x"
            )
            with gossamer.Server(process=True) as other:
                apart = ratio(calls_of(other.client()), real, time.perf_counter)
                row("to a process of its own, beside redis-server", f"{apart:.2f}x", "1.1x")


def measure_failovers(count: int) -> None:
    began = time.process_time()
    stories = [fail_over(seed) for seed in range(count)]
    elapsed_s = time.process_time() - began
    alike = all(fail_over(seed) == stories[seed] for seed in range(min(count, 20)))
    row(f"{count} failovers of a cluster, CPU time", f"{elapsed_s:.1f} s", f"{count * 0.06:.1f} s")
    row("the same seed gives the same run", "yes" if alike else "NO", "yes")


def fail_over(seed: int) -> tuple[int, str]:
    """When it was over, and what the new owner calls itself."""
    with gossamer.Cluster(seed=seed, real_time=False) as cluster:
        cluster.get_node_from_key("a").kill()
        cluster.wait_for_failover()
        return int(cluster.clock.now_us()), cluster.get_node_from_key("a").node_id


def main() -> None:
    parser = argparse.ArgumentParser(description="measure the test kit beside fakeredis and redis-server")
    parser.add_argument("--failovers", type=int, default=1000)
    options = parser.parse_args()
    print(f"{build.mode()}\n{'':58} {'measured':>12}   asked")
    measure_starts()
    measure_calls()
    measure_failovers(options.failovers)


if __name__ == "__main__":
    main()

"""Real processes: query threads compare replies while `gossamer cluster reshard` moves slots there and back."""

import contextlib
import random
import subprocess
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from campaigns.shards.comparing import UNAVAILABLE, Difference, check, converse
from campaigns.shards.workload import Workload
from gossamer.base.crc16 import key_slot
from support.servers import server_environment
from support.systems.clusters import SLOTS, ClusterOfProcesses

SHARDS = 3
THREADS = 2
QUERIES = 300


def fill(workload, cluster, single):
    with contextlib.ExitStack() as stack:
        one, *shards = (stack.enter_context(node.client()) for node in (single, *cluster.nodes))
        for argv in workload.first_definitions():
            check(argv, [shards[0].call(*argv).raw], [one.call(*argv).raw])
        ends = [SLOTS * (shard + 1) // SHARDS for shard in range(SHARDS)]
        for argv in workload.first_writes():
            shard = shards[sum(key_slot(argv[1].encode()) >= end for end in ends)]
            check(argv, [shard.call(*argv).raw], [one.call(*argv).raw])
        return [(argv, converse(argv, one.call)) for argv in (workload.query() for _ in range(QUERIES))]


def reshard(cluster, slots, method):
    """Move the first slots to the second shard and back. Returns the seconds that it took."""
    began = time.monotonic()
    for source, target in ((0, 1), (1, 0)):
        words = ["cluster", "reshard", f"127.0.0.1:{cluster.nodes[0].port}", "--slots", str(slots), method]
        words += ["--from", cluster.node_id(source), "--to", cluster.node_id(target), "--journal", "none"]
        ended = subprocess.run(
            [sys.executable, "-m", "gossamer", *words, "--yes"],
            env=server_environment(),
            capture_output=True,
            text=True,
            check=False,
        )
        assert ended.returncode == 0, ended.stdout + ended.stderr
    return time.monotonic() - began


def ask(cluster, cases, rng, stopping):
    """The seconds that each query took, and the errors."""
    times, errors = [], Counter()
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(node.client()) for node in cluster.nodes]
        while not stopping.is_set():
            argv, expected = rng.choice(cases)
            began = time.monotonic()
            found = converse(argv, lambda *words: rng.choice(clients).call(*words))
            times.append(time.monotonic() - began)
            if found[-1].startswith(UNAVAILABLE):
                errors[found[-1]] += 1
            else:
                check(argv, found, expected)
    return times, errors


def run_processes(seed, documents, slots):
    with ClusterOfProcesses(["gossamer"], SHARDS) as cluster, ClusterOfProcesses(["gossamer"], 1) as single:
        cases = fill(Workload(random.Random(seed), documents), cluster, single.nodes[0])
        failures = Counter()
        for method in ("--no-atomic", "--atomic"):
            alone_s = reshard(cluster, slots, method)
            stopping = threading.Event()
            with ThreadPoolExecutor(THREADS) as pool:
                rngs = [random.Random(f"{seed} {number}") for number in range(THREADS)]
                threads = [pool.submit(ask, cluster, cases, rng, stopping) for rng in rngs]
                try:
                    beside_s = reshard(cluster, slots, method)
                finally:
                    stopping.set()
            times = sorted(each for thread in threads for each in thread.result()[0])
            errors = sum((thread.result()[1] for thread in threads), Counter())
            failures += errors
            print(
                f"reshard {method}, {slots} slots and back: {alone_s:.1f} s alone, {beside_s:.1f} s beside "
                f"{len(times)} queries, of which {errors.total()} failed; "
                f"median {times[len(times) // 2] * 1000:.0f} ms, slowest {times[-1] * 1000:.0f} ms",
                flush=True,
            )
    if failures:
        raise Difference(f"seed {seed}: a healthy cluster replied {dict(failures)}")

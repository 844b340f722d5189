"""A cluster moves to another implementation and back while a client writes: `make campaign NAME=moves`.

Owns: the clusters, their data, the writers of redis-py at a steady rate, and what they noticed. Must not
know: how a cluster moves.

    lost     writes that were acknowledged and are not there in the end
    errors   that redis-py did not hide
    pause    the longest time between two answers of a writer
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import threading
import time

import redis

from campaigns.prerequisites import require_programs, require_servers
from support.systems.clusters import ClusterOfProcesses

WRITERS = 4
VALUE_BYTES = 1000


class Writer(threading.Thread):
    """Writes new keys at a steady rate, and looks for them in the end."""

    def __init__(self, port: int, name: int, rate: float) -> None:
        super().__init__(daemon=True)
        self.client = redis.RedisCluster(host="127.0.0.1", port=port)
        self.name_of_keys = f"writer{name}"
        self.rate = rate
        self.is_over = threading.Event()
        self.answered: list[int] = []
        self.errors: list[str] = []
        self.pause_s = 0.0

    def run(self) -> None:
        started_s = last_s = time.monotonic()
        number = 0
        while not self.is_over.is_set():
            number += 1
            try:
                self.client.set(f"{self.name_of_keys}:{number}", number)
                self.answered.append(number)
            except redis.RedisError as error:
                self.errors.append(f"{type(error).__name__}: {error}")
            now_s = time.monotonic()
            self.pause_s = max(self.pause_s, now_s - last_s)
            ahead_s = started_s + number / self.rate - now_s
            if ahead_s > 0:
                time.sleep(ahead_s)
            else:
                started_s -= ahead_s  # what was missed in a pause is not made good
            last_s = time.monotonic()

    def lost(self) -> int:
        return sum(
            self.client.get(f"{self.name_of_keys}:{number}") != str(number).encode()
            for number in self.answered
        )


def fill(cluster: ClusterOfProcesses, megabytes: int) -> None:
    """Random keys, more than are wanted, as some are drawn twice."""
    count = megabytes * 1_000_000 // VALUE_BYTES
    words = [
        "--cluster",
        "-p",
        str(cluster.nodes[0].port),
        "-t",
        "set",
        "-d",
        str(VALUE_BYTES),
        "-P",
        "50",
        "-q",
    ]
    subprocess.run(
        ["redis-benchmark", *words, "-n", str(count * 2), "-r", str(count)],
        check=True,
        stdout=subprocess.DEVNULL,
    )


def move(old: ClusterOfProcesses, new: ClusterOfProcesses, writers: list[Writer]) -> None:
    names = [f"127.0.0.1:{node.port}" for node in new.nodes]
    answered = sum(len(writer.answered) for writer in writers)
    for writer in writers:
        writer.pause_s = 0.0
    started_s = time.monotonic()
    words = ["cluster", "move", f"127.0.0.1:{old.nodes[0].port}", "--to", *names, "--yes"]
    done = subprocess.run([sys.executable, "-m", "gossamer", *words], capture_output=True, text=True)
    took_s = time.monotonic() - started_s
    assert done.returncode == 0, done.stdout + done.stderr
    written = sum(len(writer.answered) for writer in writers) - answered
    pause_s = max(writer.pause_s for writer in writers)
    print(
        f"{old.nodes[0].kind} -> {new.nodes[0].kind}: {took_s:.1f} s, {written / took_s:.0f} writes a second, "
        f"longest pause {pause_s:.2f} s",
        flush=True,
    )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=1000)
    parser.add_argument("--rate", type=int, default=2000, help="writes a second")
    parser.add_argument("--kinds", nargs=2, default=["gossamer", "valkey-server"])
    parser.add_argument("--replicas", type=int, default=1, help="of each shard")
    wanted = parser.parse_args()
    require_servers(*wanted.kinds)
    require_programs("redis-benchmark")
    with (
        tempfile.TemporaryDirectory() as state,
        ClusterOfProcesses(wanted.kinds[:1], replicas=wanted.replicas) as first,
        ClusterOfProcesses(wanted.kinds[1:], replicas=wanted.replicas, join=False) as second,
    ):
        os.environ["XDG_STATE_HOME"] = state
        fill(first, wanted.megabytes)
        print(f"{wanted.megabytes} MB in 3 shards of {wanted.kinds[0]}", flush=True)
        writers = [Writer(first.nodes[0].port, n, wanted.rate / WRITERS) for n in range(WRITERS)]
        for writer in writers:
            writer.start()
        time.sleep(1)
        move(first, second, writers)
        move(second, first, writers)
        for writer in writers:
            writer.is_over.set()
            writer.join()
        lost = sum(writer.lost() for writer in writers)
        errors = [error for writer in writers for error in writer.errors]
        print(f"{sum(len(w.answered) for w in writers)} writes answered, {lost} lost, {len(errors)} errors")
        for error in sorted(set(errors))[:10]:
            print(f"    {errors.count(error)} x {error}")
        return 1 if lost or errors else 0


if __name__ == "__main__":
    sys.exit(main())

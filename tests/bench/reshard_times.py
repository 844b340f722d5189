"""How long a reshard takes, beside valkey-cli --cluster, and its effect on client latency:
`make campaign NAME=reshards`.

Owns: the cluster of two nodes, a thousand slots full of small keys, and the client that sends requests
throughout. Must not know: how slots move.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import threading
import time

from bench.bounds import conclude
from campaigns.prerequisites import require_programs, require_servers
from gossamer.base.crc16 import key_slot
from support.systems.clusters import ClusterOfProcesses

SLOTS = 1000


def fill(cluster: ClusterOfProcesses, keys: int) -> None:
    """Small keys, as many in each of the first slots."""
    tags: dict[int, int] = {}
    number = 0
    while len(tags) < SLOTS:
        slot = int(key_slot(b"%d" % number))
        if slot < SLOTS:
            tags.setdefault(slot, number)
        number += 1
    with cluster.nodes[0].client(timeout_s=120) as client:
        for tag in tags.values():
            data = [b"*3\r\n$3\r\nSET\r\n$%d\r\n%b\r\n$4\r\nabcd\r\n" % (len(k), k)
                    for k in (b"{%d}%d" % (tag, i) for i in range(keys // SLOTS))]  # fmt: skip
            client.send_raw(b"".join(data))
            for _ in data:
                client.read()


class Listener(threading.Thread):
    """A client that asks one node again and again, and notes how long each answer takes."""

    def __init__(self, cluster: ClusterOfProcesses) -> None:
        super().__init__(daemon=True)
        self.cluster = cluster
        self.is_over = False
        self.times_ms: list[float] = []

    def run(self) -> None:
        with self.cluster.nodes[0].client() as client:
            while not self.is_over:
                started_s = time.perf_counter()
                client.call("PING")
                self.times_ms.append((time.perf_counter() - started_s) * 1000)
                time.sleep(0.001)

    def text(self) -> str:
        times = sorted(self.times_ms)
        return f"answers: median {times[len(times) // 2]:.2f} ms, p99 {times[int(len(times) * 0.99)]:.2f} ms"


def reshard(cluster: ClusterOfProcesses, source: int, tool: str, options: list[str]) -> float:
    """Move the slots to the other node and check that every key arrived; returns the seconds taken."""
    before = key_counts(cluster)
    ends = [cluster.node_id(source), cluster.node_id(1 - source)]
    at = f"127.0.0.1:{cluster.nodes[0].port}"
    words = ["reshard", at, "--cluster-from", ends[0], "--cluster-to", ends[1], "--cluster-slots", str(SLOTS)]
    listener = Listener(cluster)
    listener.start()
    started_s = time.perf_counter()
    words += ["--cluster-yes", *options]
    program = [sys.executable, "-m", "gossamer", "cluster"] if tool == "gossamer" else [tool, "--cluster"]
    done = subprocess.run([*program, *words], capture_output=True, text=True, check=False)
    took_s = time.perf_counter() - started_s
    listener.is_over = True
    listener.join()
    assert done.returncode == 0, (done.stdout + done.stderr)[-2000:]
    print(f"{tool + ' ' + ' '.join(options):42} {took_s:7.1f} s   {listener.text()}", flush=True)
    after = key_counts(cluster)
    assert sum(after) == sum(before) and after[source] < before[source], (
        f"keys per node: {before}, then {after}"
    )
    return took_s


def key_counts(cluster: ClusterOfProcesses) -> list[int]:
    counts = []
    for node in cluster.nodes:
        with node.client() as client:
            counts.append(client.call("DBSIZE").plain())
    return counts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--server", default="valkey-server")
    arguments = parser.parse_args()
    if arguments.keys < SLOTS:
        parser.error(f"--keys must be at least {SLOTS}, one for each slot")
    require_servers(arguments.server)
    require_programs("valkey-cli")
    with tempfile.TemporaryDirectory() as state, ClusterOfProcesses([arguments.server], shards=2) as cluster:
        os.environ["XDG_STATE_HOME"] = state
        fill(cluster, arguments.keys)
        print(f"{SLOTS} slots with {arguments.keys} keys between two nodes of {arguments.server}", flush=True)
        listener = Listener(cluster)
        listener.start()
        time.sleep(2)
        listener.is_over = True
        listener.join()
        print(f"{'nothing moves':42} {'':7}     {listener.text()}", flush=True)
        theirs_s = reshard(cluster, 0, "valkey-cli", [])
        ours_s = reshard(cluster, 1, "gossamer", ["--no-atomic"])
        reshard(cluster, 0, "gossamer", ["--no-atomic", "--max-latency", "5ms"])
        if arguments.server == "valkey-server-9":
            reshard(cluster, 1, "gossamer", ["--atomic"])
    conclude(
        [f"slower than valkey-cli: {ours_s:.1f} s against {theirs_s:.1f} s"] if ours_s > theirs_s else []
    )


if __name__ == "__main__":
    main()

"""Requests a second when the server has every core, with and without `io-threads`, beside Redis and Valkey.

A load generator would take one of two cores. So a burst queues one request on each connection while the server is
stopped, and the client sleeps while the server answers. The kernel stamps each reply's arrival. In the other table,
`redis-benchmark` competes for the same cores. Servers take turns, and every ratio is the median of paired turns.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import resource
import socket
import statistics
import struct
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from bench import report
from bench.bounds import conclude
from bench.machine import SUBJECT, BenchmarkServer, chosen_commands
from campaigns.not_run import not_run
from support.servers import packaged_program

OUTPUT = Path(__file__).resolve().parents[2] / "docs" / "benchmarks.md"
SO_TIMESTAMPNS = 35
PEER_THREADS = (1, 2, 3, 4)
BURSTS = [(name, size, count) for count in (1000, 50) for size in (100, 10_000) for name in ("GET", "SET")]
# The command, connections, pipeline depth, and other processes that each keep a core busy.
SHARED_LOADS = [
    ("GET", 50, 1, 0),
    ("SET", 50, 1, 0),
    ("GET", 1000, 1, 0),
    ("GET", 50, 16, 0),
    ("GET", 50, 1, 2),
]
BURST_HEADER = (
    "burst",
    "ratio",
    "spread",
    "1,000 requests/s",
    "peers' io-threads",
    "CPU µs per request",
    "beside one thread",
)
SHARED_HEADER = (
    "with redis-benchmark",
    "beside one thread",
    "spread",
    "CPU µs per request",
    "with one thread",
)
PEER_BOUND, SHARED_BOUND = 1.0, 0.95
ESTIMATED_CORES = 8
OFFLOADING = "gossamer-offloading"

Key = tuple[str, int]  # a server's name and its io-threads


@dataclass(frozen=True)
class Run:
    requests_per_s: float
    cpu_us: float  # per request, of all threads
    main_thread_us: float = 0.0


@contextlib.contextmanager
def started(commands: dict[str, list[str]], keys: Sequence[Key]) -> Iterator[dict[Key, BenchmarkServer]]:
    with contextlib.ExitStack() as stack:
        servers = {
            (name, threads): stack.enter_context(
                BenchmarkServer(name, commands[name], ["--io-threads", str(threads)])
            )
            for name, threads in keys
        }
        for server in servers.values():
            server.start()
        yield servers


def request(*words: bytes) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


class Burst:
    """One server's connections, each with its own key."""

    def __init__(self, server: BenchmarkServer, command: str, size: int, count: int) -> None:
        self.server = server
        value = b"v" * size
        writes = [request(b"SET", b"key:%05d" % number, value) for number in range(count)]
        reads = [request(b"GET", b"key:%05d" % number) for number in range(count)]
        self.requests = reads if command == "GET" else writes
        self.reply = b"$%d\r\n%b\r\n" % (size, value) if command == "GET" else b"+OK\r\n"
        self.sockets = []
        for write in writes:
            sock = socket.create_connection(("127.0.0.1", server.port))
            self.sockets.append(sock)
            sock.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
            sock.sendall(write)
            assert sock.recv(64) == b"+OK\r\n"

    def run(self) -> Run:
        """Leaves the server stopped."""
        for sock, data in zip(self.sockets, self.requests, strict=True):
            sock.sendall(data)
        cpu_ns, main_ns = self.server.cpu_ns(), self.main_thread_ns()
        began_ns = time.time_ns()
        self.server.resume()
        time.sleep(0.003 + len(self.sockets) * 30e-6)
        last_ns = max(self.arrival_ns(sock) for sock in self.sockets)
        self.server.suspend()
        count = len(self.sockets)
        cpu_ns, main_ns = self.server.cpu_ns() - cpu_ns, self.main_thread_ns() - main_ns
        return Run(count * 1e9 / (last_ns - began_ns), cpu_ns / 1000 / count, main_ns / 1000 / count)

    def main_thread_ns(self) -> int:
        return int(Path(f"/proc/{self.server.pid}/schedstat").read_text().split()[0])

    def arrival_ns(self, sock: socket.socket) -> int:
        reply = b""
        while len(reply) < len(self.reply):
            data, [(_, _, stamp)], _, _ = sock.recvmsg(65536, 64)
            reply += data
        assert reply == self.reply
        seconds, nanoseconds = struct.unpack("qq", stamp)
        return seconds * 1_000_000_000 + nanoseconds

    def close(self) -> None:
        self.server.resume()
        for sock in self.sockets:
            sock.close()


def measure_bursts(
    servers: dict[Key, BenchmarkServer], command: str, size: int, count: int, turns: int
) -> dict[Key, list[Run]]:
    """Only the server whose turn it is runs, because the idle threads of some peers spin."""
    with contextlib.ExitStack() as stack:
        bursts = {}
        for key, server in servers.items():
            bursts[key] = stack.enter_context(contextlib.closing(Burst(server, command, size, count)))
            server.suspend()
        rounds = [{key: burst.run() for key, burst in bursts.items()} for _ in range(turns + 3)][3:]
    return {key: [each[key] for each in rounds] for key in servers}


def rate(runs: Sequence[Run]) -> float:
    return statistics.median(run.requests_per_s for run in runs)


def cpu_us(runs: Sequence[Run]) -> str:
    return f"{statistics.median(run.cpu_us for run in runs):.1f}"


def ratio_and_spread(ours: Sequence[Run], theirs: Sequence[Run]) -> tuple[float, str]:
    ratios = [one.requests_per_s / other.requests_per_s for one, other in zip(ours, theirs, strict=True)]
    low, middle, high = statistics.quantiles(ratios, n=4)
    return middle, f"{low:.2f}-{high:.2f}"


def burst_row(name: str, runs: dict[Key, list[Run]], threads: int) -> list[str]:
    peers = dict.fromkeys(peer for peer, _ in runs if peer != SUBJECT)
    best = [max(((peer, count) for count in PEER_THREADS), key=lambda key: rate(runs[key])) for peer in peers]
    ours = runs[SUBJECT, threads]
    ratio, spread = ratio_and_spread(ours, max((runs[key] for key in best), key=rate))
    shown = [ours, *(runs[key] for key in best)]
    return [
        name,
        f"{ratio:.2f}",
        spread,
        " / ".join(f"{rate(each) / 1000:.0f}" for each in shown),
        " / ".join(str(count) for _, count in best),
        " / ".join(map(cpu_us, shown)),
        f"{ratio_and_spread(ours, runs[SUBJECT, 1])[0]:.2f}",
    ]


def estimate(command: list[str], turns: int) -> str:
    """The main thread's CPU time is what remains when the other threads make every call."""
    commands = {SUBJECT: command, OFFLOADING: [*command, "--io-threads-always-active", "yes"]}
    with started(commands, [(SUBJECT, 1), (OFFLOADING, 2)]) as servers:
        alone_us, remaining_us = (
            statistics.median(run.main_thread_us for run in runs)
            for runs in measure_bursts(servers, *BURSTS[0], turns).values()
        )
    limit_us = remaining_us + (alone_us - remaining_us) / ESTIMATED_CORES
    return (
        f"In the first row, one thread needs {alone_us:.1f} µs for a request, and {remaining_us:.1f} µs of that "
        f"cannot be shared. **Estimate, not measured:** if the rest were spread evenly over {ESTIMATED_CORES} cores, "
        f"the server would answer {1000 / limit_us:.0f} thousand requests a second, {alone_us / limit_us:.1f} times "
        "as many as with one."
    )


def run_with_generator(
    server: BenchmarkServer, command: str, connections: int, depth: int, requests: int
) -> Run:
    program = packaged_program("redis-server-8.8", "benchmark") or "redis-benchmark"
    count = requests * (1 if depth == 1 else 8)
    options = f"-p {server.port} -t {command} -c {connections} -P {depth} -n {count} -r 100000 -d 100 --csv"
    cpu_ns = server.cpu_ns()
    output = subprocess.run([program, *options.split()], check=True, capture_output=True, text=True).stdout
    requests_per_s = float(output.splitlines()[-1].split(",")[1].strip('"'))
    return Run(requests_per_s, (server.cpu_ns() - cpu_ns) / 1000 / count)


@contextlib.contextmanager
def busy_processes(count: int) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for _ in range(count):
            process = stack.enter_context(subprocess.Popen([sys.executable, "-c", "while True: pass"]))
            stack.callback(process.kill)
        yield


def shared_row(
    alone: BenchmarkServer,
    threaded: BenchmarkServer,
    load: tuple[str, int, int, int],
    turns: int,
    requests: int,
) -> list[str]:
    command, connections, depth, busy = load
    with busy_processes(busy):
        pairs = [
            [
                run_with_generator(server, command, connections, depth, requests)
                for server in (threaded, alone)
            ]
            for _ in range(turns)
        ]
    ours, single = zip(*pairs, strict=True)
    ratio, spread = ratio_and_spread(ours, single)
    name = f"{command}, {connections:,} connections"
    name += f", pipeline {depth}" if depth > 1 else ""
    name += f", {busy} busy processes" if busy else ""
    return [name, f"{ratio:.2f}", spread, cpu_us(ours), cpu_us(single)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--bursts", type=int, default=61, help="of each server in each row")
    parser.add_argument("--pairs", type=int, default=21, help="of runs of redis-benchmark in each row")
    parser.add_argument(
        "--requests", type=int, default=60_000, help="in such a run; eight times as many if pipelined"
    )
    parser.add_argument(
        "--quick", action="store_true", help="only the last row of bursts and the first other row"
    )
    parser.add_argument("--server", action="append", default=[], metavar="NAME=COMMAND")
    parser.add_argument("--write", action="store_true", help=f"write the results to {OUTPUT.name}")
    chosen = parser.parse_args()
    if min(chosen.bursts, chosen.pairs) < 2:
        parser.error("a spread needs at least 2 bursts and 2 pairs")
    commands = chosen_commands(chosen.server)
    threads = len(os.sched_getaffinity(0))
    if len(commands) < 2 or threads < 2:
        not_run("this needs two cores, and Redis or Valkey: see tools/install-peers")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    ours = [(SUBJECT, 1), (SUBJECT, threads)]
    peers = [(name, count) for name in commands if name != SUBJECT for count in PEER_THREADS]
    burst_rows, shared_rows = [], []
    with started(commands, ours + peers) as servers:
        descriptions = [servers[name, 1].description() for name in commands]
        for command, size, count in BURSTS[-1:] if chosen.quick else BURSTS:
            runs = measure_bursts(servers, command, size, count, chosen.bursts)
            value = "100 B" if size == 100 else f"{size // 1000} KB"
            burst_rows.append(burst_row(f"{command} {value}, {count:,} connections", runs, threads))
            print(*burst_rows[-1], sep="  |  ", flush=True)
    with started(commands, ours) as servers:
        for load in SHARED_LOADS[:1] if chosen.quick else SHARED_LOADS:
            shared_rows.append(
                shared_row(servers[ours[0]], servers[ours[1]], load, chosen.pairs, chosen.requests)
            )
            print(*shared_rows[-1], sep="  |  ", flush=True)
    blocks = [
        report.Table("io-threads", BURST_HEADER, burst_rows),
        estimate(commands[SUBJECT], chosen.bursts),
        report.Table("io-threads-shared", SHARED_HEADER, shared_rows),
    ]
    print(report.in_full(blocks))
    if chosen.write:
        options = f"Gossamer with io-threads {threads}; medians of {chosen.bursts} bursts and of {chosen.pairs} runs"
        report.publish(OUTPUT, "io-threads", report.provenance(descriptions, options), *blocks)
    missed = [row[0] for row in burst_rows if float(row[1]) < PEER_BOUND]
    missed += [row[0] for row in shared_rows if float(row[1]) < SHARED_BOUND]
    conclude(missed)


if __name__ == "__main__":
    main()

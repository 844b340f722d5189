"""Replays requests on a new server, whose clocks show the requests' times.

A read is STRLEN, which touches a key as GET does. The writes after the misses of one batch precede the next
batch's reads, as if there were BATCH clients.
"""

from __future__ import annotations

import mmap
import struct
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path
from statistics import fmean

from bench.generator import compiled
from bench.machine import BenchmarkServer
from bench.misses.workloads import KIND_KEYS, KINDS, SECOND_MS, Request, timed
from support.wire import WireClient

BATCH = 16
MEMORY_SAMPLES = 20
TIMES = struct.Struct("qq")
READ = b"*2\r\n$6\r\nSTRLEN\r\n$12\r\nkey:%08d\r\n"
WRITE = b"*3\r\n$3\r\nSET\r\n$12\r\nkey:%08d\r\n$%d\r\n%b\r\n"
WRITE_WITH_TTL = b"*5" + WRITE[2:] + b"$2\r\nEX\r\n$%d\r\n%d\r\n"
# Histograms would take memory from the peers' keys, and a background thread would free it at a time of its own.
DIRECTIVES = (
    "--latency-tracking no --lazyfree-lazy-eviction no --lazyfree-lazy-expire no --lazyfree-lazy-server-del no"
).split()


@dataclass(frozen=True)
class Result:
    server: str
    misses: int
    missed_bytes: int
    # Means over the second half of the replay:
    used_bytes: float  # beyond the empty server's
    keys: float
    misses_by_kind: Sequence[int] = ()  # over the whole replay


class Application:
    """Reads keys, writes those that are missing, and counts them."""

    def __init__(self, client: WireClient, clock: mmap.mmap) -> None:
        self.socket = client.socket
        self.clock = clock
        wall_ns, monotonic_ns = TIMES.unpack(clock)
        if not wall_ns:
            wall_ns, monotonic_ns = time.time_ns(), time.monotonic_ns()
        to_full_minute_ns = 120 * 10**9 - wall_ns % (60 * 10**9)
        self.starts_ns = (wall_ns + to_full_minute_ns, monotonic_ns + to_full_minute_ns)
        self.waiting: list[Request] = []
        self.misses = self.missed_bytes = 0
        self.misses_by_kind = [0] * len(KINDS)

    def run(self, requests: Sequence[Request]) -> None:
        for time_ms, batch in batches(requests):
            # Not pack_into(), which clears the bytes first.
            self.clock[:] = TIMES.pack(*[start + time_ms * 10**6 for start in self.starts_ns])
            self.send(batch)
        while self.waiting:
            self.send([])

    def send(self, batch: list[Request]) -> None:
        batch, self.waiting = self.waiting + batch, []
        self.socket.sendall(b"".join([write(each) if each.is_write else READ % each.key for each in batch]))
        missed = set()
        for request, reply in zip(batch, self.replies(len(batch)), strict=True):
            if reply != b":0":
                continue
            if request.key in missed:
                self.waiting.append(request)  # repeated after the write
            else:
                missed.add(request.key)
                self.misses += 1
                self.misses_by_kind[request.key // KIND_KEYS] += 1
                self.missed_bytes += request.size
                self.waiting.append(Request(*request[:-1], is_write=True))

    def replies(self, count: int) -> list[bytes]:
        received = b""
        while received.count(b"\n") < count:
            if not (more := self.socket.recv(4096)):
                raise ConnectionError("The server closed the connection.")
            received += more
        if received.count(b"-") > received.count(b"-OOM"):  # OOM: the value is larger than the cache
            raise RuntimeError(f"The server sent an error: {received!r}")
        return received.splitlines()


def write(request: Request) -> bytes:
    _, key, size, ttl_s, _ = request
    if ttl_s:
        return WRITE_WITH_TTL % (key, size, b"x" * size, len(str(ttl_s)), ttl_s)
    return WRITE % (key, size, b"x" * size)


def batches(requests: Sequence[Request]) -> Iterator[tuple[int, list[Request]]]:
    """Each step of the clock runs a server's timers. So it moves only with a new second, or after 256 requests."""
    for _, group in groupby(requests, lambda request: request.time_ms // SECOND_MS):
        second = list(group)
        for start in range(0, len(second), BATCH):
            yield second[start - start % 256].time_ms, second[start : start + BATCH]


def replay(
    name: str, command: list[str], policy: str, requests: Sequence[Request], room_bytes: int
) -> Result:
    library = compiled(Path(__file__).with_name("clock.c"), "clock.so", "-shared", "-fPIC", "-ldl")
    with tempfile.NamedTemporaryFile() as file:
        file.truncate(TIMES.size)
        preloaded = ["env", f"LD_PRELOAD={library}", f"CLOCK_FILE={file.name}", *command]
        with mmap.mmap(file.fileno(), 0) as clock, BenchmarkServer(name, preloaded, DIRECTIVES) as server:
            server.start()
            try:
                description = server.description()
                with server.client() as client:
                    return measure(description, client, clock, policy, requests, room_bytes)
            finally:
                server.crash()  # a shutdown would wait for the clock


def measure(
    server: str,
    client: WireClient,
    clock: mmap.mmap,
    policy: str,
    requests: Sequence[Request],
    room_bytes: int,
) -> Result:
    # After this, the empty server has the buffers that the replay needs.
    Application(client, clock).run(timed(range(20 * BATCH), 20 * SECOND_MS))
    client.call("FLUSHALL", "SYNC")
    info = client.info("server")
    if int(info["uptime_in_seconds"]) < 60 or not info.get("monotonic_clock", "POSIX").startswith("POSIX"):
        raise SystemExit(f"{server} does not use the benchmark's clock.")
    empty_bytes = int(client.info("memory")["used_memory"])
    reply = client.call("CONFIG", "SET", "maxmemory-policy", policy, "maxmemory", empty_bytes + room_bytes)
    if reply.is_error:
        raise SystemExit(f"{server} refuses {policy}: {reply.raw.decode()}")
    application = Application(client, clock)
    used_bytes, keys = [], []
    step = len(requests) // (2 * MEMORY_SAMPLES) + 1
    for start in range(0, len(requests), step):
        application.run(requests[start : start + step])
        if start + step > len(requests) // 2:
            keys.append(client.call("DBSIZE").plain())
            used_bytes.append(int(client.info("memory")["used_memory"]) - empty_bytes)
    return Result(
        server,
        application.misses,
        application.missed_bytes,
        fmean(used_bytes),
        fmean(keys),
        application.misses_by_kind,
    )

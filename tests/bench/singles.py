"""One-off slow operations: the start of a server, and single commands over much data.

Invariant: every figure is a cost, so less is better; the servers take turns, and the median is reported.
"""

from __future__ import annotations

import random
import statistics
import time
from collections.abc import Iterator

from bench.loading import in_chunks, send_all
from bench.machine import BenchmarkServer

WAIT_LIMIT_S = 120.0


def measure_one(server: BenchmarkServer, numbers: list[int]) -> Iterator[tuple[str, float]]:
    began_s = time.monotonic()
    server.start()
    yield "from the start to the first answer, ms", (time.monotonic() - began_s) * 1000
    yield "an idle server, resident MB", server.resident_bytes() / 2**20
    with server.client(timeout_s=WAIT_LIMIT_S) as client:
        send_all(client, in_chunks("RPUSH", "numbers", numbers))
        for options in ("STORE sorted", "ALPHA STORE sorted", "LIMIT 0 10"):
            before_ns = server.cpu_ns()
            reply = client.call("SORT", "numbers", *options.split())
            if reply.is_error:
                raise RuntimeError(f"{server.name}: SORT {options}: {reply!r}")
            yield f"SORT of {len(numbers):,} numbers, {options}, CPU ms", (server.cpu_ns() - before_ns) / 1e6


def measure(commands: dict[str, list[str]], count: int, turns: int) -> tuple[list[list[str]], list[str]]:
    """The rows of the table, with a column for each server; also the servers measured."""
    numbers = random.Random(1).sample(range(count), count)
    found: dict[str, dict[str, list[float]]] = {}
    descriptions: dict[str, str] = {}
    for _ in range(turns):
        for name, command in commands.items():
            server = BenchmarkServer(name, command)
            with server:
                for what, cost in measure_one(server, numbers):
                    found.setdefault(what, {}).setdefault(name, []).append(cost)
                descriptions[name] = server.description()
    rows = [
        [what, *[f"{statistics.median(costs):.1f}" for costs in by_name.values()]]
        for what, by_name in found.items()
    ]
    return rows, list(descriptions.values())

"""Each source of work at half and at twice the server's capacity, beside clients that keep its iterations long."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from bench.bursts import sources
from bench.bursts.sources import Source
from bench.bursts.trial import Bound, Burst, Trial, at_most
from bench.generator import drive
from bench.machine import REFERENCE, SUBJECT, VALKEY, BenchmarkServer

PHASE_S = 30
CAPACITY_S = 4
SAMPLE_S = 0.1
RESIDENT_MAX_MIB = 4096  # the trial ends before it endangers the machine
CAPACITY = "capacity, a second"
AT_HALF = "at half: completed, % of the load"
AT_TWICE = "at twice: completed, % of the capacity"
RESIDENT = "largest RSS, MiB"
GROWTH = "its growth in the last 15 s, MiB"
CLOSED = "clients that the server closed"
BUSY_WAIT = "busy clients' wait, p99, ms"


def at_least(limit: float) -> Bound:
    return Bound(f"≥ {limit:g}", lambda figures: figures[SUBJECT] >= limit)


FIGURES = {
    CAPACITY: None,
    AT_HALF: at_least(95),
    AT_TWICE: at_least(80),
    RESIDENT: None,
    GROWTH: at_most(16),
    CLOSED: at_most(0),
    BUSY_WAIT: None,
}


@dataclass
class Phase:
    per_second: float
    resident_mib: float  # the most of any one server


def run_phase(source: Source, seconds: float, rate: float | None) -> Phase:
    """Offer `rate` units a second or, without one, as many as complete."""
    began_s, offered, completed = time.monotonic(), source.offered, source.completed
    resident_mib = sample_s = 0.0
    while (elapsed_s := time.monotonic() - began_s) < seconds:
        due = (
            source.window - source.under_way()
            if rate is None
            else rate * elapsed_s + offered - source.offered
        )
        source.offer(min(max(round(due), 0), source.window))
        source.receive(0.001)
        if elapsed_s >= sample_s:
            sample_s = elapsed_s + SAMPLE_S
            resident_mib = max(resident_mib, *(each.resident_bytes() / 2**20 for each in source.servers))
            if resident_mib > RESIDENT_MAX_MIB:
                raise MemoryError(f"the server grew beyond {RESIDENT_MAX_MIB} MiB")
    return Phase((source.completed - completed) / elapsed_s, resident_mib)


@contextlib.contextmanager
def busy_clients(trial: Trial, server: BenchmarkServer) -> Iterator[None]:
    """Ten clients whose requests take half a millisecond on every make of server."""
    stop = server.directory / "stop"
    with ThreadPoolExecutor(1) as pool:
        load = pool.submit(drive, server, ["DEBUG SLEEP 0.0005"], 1, clients=10, pipeline=1, stop=stop)
        try:
            yield
        finally:
            stop.touch()
        trial.figures[BUSY_WAIT] = load.result().p99_ms


def sustain(kind: type[Source], trial: Trial) -> None:
    source, seconds = kind(trial), trial.scaled(PHASE_S)
    with busy_clients(trial, source.servers[0]):
        run_phase(source, 1, None)
        capacity = run_phase(source, CAPACITY_S, None).per_second
        assert capacity > 0, "nothing was completed"
        run_phase(source, 1, 0)
        half = run_phase(source, seconds, capacity / 2)
        early, late = (run_phase(source, seconds / 2, 2 * capacity) for _ in range(2))
    trial.figures[CAPACITY] = capacity
    trial.figures[AT_HALF] = 200 * half.per_second / capacity
    trial.figures[AT_TWICE] = 100 * min(early.per_second, late.per_second) / capacity
    trial.figures[RESIDENT] = max(each.resident_mib for each in (half, early, late))
    trial.figures[GROWTH] = max(0.0, late.resident_mib - early.resident_mib)
    trial.figures[CLOSED] = source.closed


BURSTS = tuple(
    Burst(name, partial(sustain, kind), FIGURES, left_out)
    for name, kind, left_out in (
        ("1 KB to 4,000 subscribers", sources.Broadcast, ()),
        ("200 KB to 1,000 subscribers of a follower", sources.ForwardedBroadcast, (REFERENCE, VALKEY)),
        ("Messages to a busy cluster node", sources.BusMessages, ()),
        ("Jobs for 3,000 workers", sources.Jobs, ()),
        ("Timeouts and pauses of 3,000 clients", sources.Timeouts, ()),
        ("New TLS connections", sources.TlsConnections, ()),
    )
)

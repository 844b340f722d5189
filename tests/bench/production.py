"""Runs the loads of loads.py on Gossamer and its peers in turn, and checks the ratios against their bounds."""

from __future__ import annotations

import contextlib
import resource
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from statistics import geometric_mean, median

from bench import ratios
from bench.commands.scripts import SCRIPTS
from bench.generator import Run, drive, fill
from bench.loads import Load
from bench.machine import SUBJECT, BenchmarkServer, two_cores
from support.network.certificates import make_certificates
from support.servers import free_port, wait_until

RUN_S = 0.2
LEAST_MEAN = {1: 0.95, 16: 1.1}  # by pipeline depth
LEAST_ROW = {16: 0.9}


@dataclass(frozen=True)
class Row:
    load: str
    pipeline: int
    runs: dict[str, list[Run]]  # by server

    def costs(self) -> tuple[list[float], list[float]]:
        """The CPU time per request in each run: of the better peer, and of Gossamer."""
        by_server = {name: [run.cpu_us for run in runs] for name, runs in self.runs.items()}
        ours = by_server.pop(SUBJECT)
        return min(by_server.values(), key=lambda theirs: ratios.paired_median(theirs, ours)), ours

    def ratio(self) -> float:
        """Requests per CPU second against the better peer."""
        return ratios.paired_median(*self.costs())

    def cells(self) -> list[str]:
        def each(figure: str, scale: float, form: str) -> str:
            medians = [median(getattr(run, figure) for run in runs) for runs in self.runs.values()]
            return " / ".join(format(value * scale, form) for value in medians)

        return [
            self.load,
            f"{self.ratio():.2f}",
            ratios.spread(*self.costs()),
            each("cpu_us", 1, ".2f"),
            each("per_second", 0.001, ".0f"),
            each("p99_ms", 1, ".1f"),
        ]


def header(pipeline: int) -> list[str]:
    return [f"pipeline {pipeline}", "ratio", "spread", "CPU µs per request", "1,000 requests/s", "p99 ms"]


def add_listeners(server: BenchmarkServer, has_tls: bool) -> int:
    """Before its start, give a server the further ports that it needs. Returns its TLS port, or 0."""
    if "--cluster-enabled" in server.arguments:
        server.arguments += ["--cluster-port", str(free_port())]
    if not has_tls:
        return 0
    tls_port = free_port()
    make_certificates(server.directory)
    server.arguments += ["--tls-port", str(tls_port), "--tls-auth-clients", "no"]
    server.arguments += ["--tls-cert-file", "server.crt", "--tls-key-file", "server.key"]
    return tls_port


def assign_all_slots(server: BenchmarkServer) -> None:
    with server.client() as client:
        assert not client.call("CLUSTER", "ADDSLOTSRANGE", "0", "16383").is_error
        wait_until(
            lambda: b"cluster_state:ok" in client.call("CLUSTER", "INFO").raw, what="the cluster to serve"
        )


@contextlib.contextmanager
def prepared(name: str, command: list[str], load: Load) -> Iterator[tuple[BenchmarkServer, int]]:
    """A filled server, and its TLS port or 0."""
    with BenchmarkServer(name, command, load.directives.split()) as server:
        tls_port = add_listeners(server, load.tls)
        server.start()
        server.pin(two_cores()[0])
        if "--cluster-enabled" in server.arguments:
            assign_all_slots(server)
        if any(request.startswith("EVALSHA") for request in load.requests):
            with server.client() as client:
                for source in SCRIPTS.values():
                    assert not client.call("SCRIPT", "LOAD", source).is_error
        if load.filling:
            fill(server, load.filling, load.filled_keys or load.keys)
        yield server, tls_port
        server.crash()


def measure(
    commands: dict[str, list[str]], load: Load, depths: Sequence[int], turns: int
) -> tuple[list[Row], list[str]]:
    """A row for each pipeline depth, and the servers measured. The first round warms up and does not count."""
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    rows = [Row(load.name, depth, {name: [] for name in commands}) for depth in depths]
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(prepared(name, command, load)) for name, command in commands.items()]
        for number, row in enumerate([rows[-1], *rows * turns]):
            for server, tls_port in servers:
                run = drive(
                    server, load.requests, load.keys, clients=load.clients, reconnect=load.reconnect,
                    pipeline=1 if load.reconnect else row.pipeline,
                    seconds=RUN_S, run=number, tls_port=tls_port, subscribers=load.subscribers,
                )  # fmt: skip
                if number > 0:
                    row.runs[server.name].append(run)
        return rows, [server.description() for server, _ in servers]


def summary(rows: Sequence[Row]) -> str:
    """Of rows with one pipeline depth."""
    lowest = min(rows, key=Row.ratio)
    mean = geometric_mean(map(Row.ratio, rows))
    return f"Geometric mean **{mean:.2f}**, lowest {lowest.ratio():.2f} ({lowest.load})."


def missed_bounds(rows: Sequence[Row]) -> list[str]:
    """Of rows with one pipeline depth."""
    depth = rows[0].pipeline
    figures = [(row.load, row.ratio(), LEAST_ROW.get(depth, 0)) for row in rows]
    figures.append(("geometric mean", geometric_mean(map(Row.ratio, rows)), LEAST_MEAN.get(depth, 0)))
    return [
        f"{name} at pipeline {depth}: {ratio:.3f} < {least}"
        for name, ratio, least in figures
        if ratio < least
    ]

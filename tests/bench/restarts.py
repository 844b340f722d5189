"""The part `restarts` of `make campaign NAME=bench`: the time to load a snapshot, replay an AOF, save, and
synchronise a replica.

Each server reads the files that it wrote itself, and its replica is the same program. Load, replay and save are CPU
time, so the disk does not count. The CPU time of a start without data is measured in every turn, because the machine's
speed drifts, and is subtracted from the first two. A full sync is elapsed time.
"""

from __future__ import annotations

import contextlib
import json
import random
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from bench import ratios, report
from bench.loading import SMALL_VALUES, WORDS, send_all
from bench.machine import SUBJECT, BenchmarkServer
from bench.replication import DIRECTIVES, synchronize
from gossamer.resp.requests import request_bytes

JOBS = ("load", "replay", "save", "full sync")
HEADER = ("data", *[cell for job in JOBS for cell in (f"{job}, ms", f"{job} ratio")])
TURNS = 3
ELEMENTS_PER_COMMAND = 20
LOGGING = ("--appendonly", "yes", "--appendfsync", "no", "--auto-aof-rewrite-percentage", "0")

Times = dict[str, dict[str, list[float]]]  # job -> server -> the seconds of each turn


def document(rng: random.Random, size: int) -> bytes:
    """JSON text of about that size, which LZF shrinks by about a third."""
    items = [
        {
            "sku": f"{rng.getrandbits(32):08x}",
            "name": " ".join(rng.sample(WORDS, 2)),
            "cents": rng.randrange(9999),
        }
        for _ in range(size // 60 - 1)
    ]
    order = {"id": rng.getrandbits(40), "email": f"{rng.choice(WORDS)}{rng.randrange(9999)}@example.com"}
    return json.dumps({**order, "items": items}).encode()


def documents(keys: int) -> Iterator[bytes]:
    rng = random.Random(0)
    for number in range(keys):
        yield request_bytes([b"SET", b"key:%012d" % number, document(rng, 450)])


def collections(
    command: bytes,
    length: int,
    element: Callable[[random.Random], list[bytes]],
    each: int = ELEMENTS_PER_COMMAND,
) -> Callable[[int], Iterator[bytes]]:
    """Keys of `length` elements, which grow in turn by `each` elements."""

    def requests(keys: int) -> Iterator[bytes]:
        rng = random.Random(0)
        for _ in range(length // each):
            for number in range(keys):
                words = [word for _ in range(each) for word in element(rng)]
                yield request_bytes([command, b"key:%012d" % number, *words])

    return requests


def member(rng: random.Random) -> list[bytes]:
    return [b"member:%012x" % rng.getrandbits(48)]


def field(rng: random.Random) -> list[bytes]:
    return [*member(rng), b"%024x" % rng.getrandbits(96)]


def scored(rng: random.Random) -> list[bytes]:
    return [b"%d" % rng.getrandbits(24), *member(rng)]


def job_text(rng: random.Random) -> list[bytes]:
    return [b'{"job":"%016x","queue":"default","attempt":%d}' % (rng.getrandbits(64), rng.randrange(5))]


def event(rng: random.Random) -> list[bytes]:
    user, page = b"%d" % rng.getrandbits(20), b"/items/%08x" % rng.getrandbits(32)
    return [b"*", b"type", rng.choice(WORDS).encode(), b"user", user, b"page", page]


@dataclass(frozen=True)
class DataSet:
    shape: str
    keys: int
    requests: Callable[[int], Iterator[bytes]]

    @property
    def name(self) -> str:
        return f"{self.keys:,} {self.shape}"


DATA_SETS = (
    DataSet("strings of 4 B", 750_000, SMALL_VALUES["strings"]),
    DataSet("JSON strings of 450 B", 200_000, documents),
    DataSet("hashes of 10", 300_000, SMALL_VALUES["hashes"]),
    DataSet("hashes of 5,000", 300, collections(b"HSET", 5000, field)),
    DataSet("sets of 5,000", 500, collections(b"SADD", 5000, member)),
    DataSet("sorted sets of 5,000", 200, collections(b"ZADD", 5000, scored)),
    DataSet("lists of 5,000", 600, collections(b"RPUSH", 5000, job_text)),
    DataSet("streams of 5,000", 500, collections(b"XADD", 5000, event, 1)),
)


def start_cpu_s(server: BenchmarkServer, arguments: Sequence[str], keys: int) -> float:
    """Start the server; returns its CPU time until it answers with all its keys."""
    server.arguments = [*DIRECTIVES, *arguments]
    server.start()
    seconds = server.cpu_ns() / 1e9
    if (found := server.value("DBSIZE")) != keys:
        raise RuntimeError(f"{server.name} started with {found} keys of {keys}")
    return seconds


def save_cpu_s(server: BenchmarkServer) -> float:
    before = server.cpu_ns()
    if (reply := server.call("SAVE")).is_error:
        raise RuntimeError(f"{server.name}: SAVE: {reply!r}")
    return (server.cpu_ns() - before) / 1e9


def new_server(name: str, command: list[str]) -> BenchmarkServer:
    server = BenchmarkServer(name, command, DIRECTIVES)
    server.start_poll_s = 0.02  # each poll costs the loading server a connection
    return server


def empty_start_cpu_s(name: str, command: list[str]) -> float:
    server = new_server(name, command)
    with server:
        return start_cpu_s(server, (), 0)


def measure(
    replicas: dict[str, BenchmarkServer], empty_s: dict[str, list[float]], data: DataSet, turns: int
) -> Times:
    """Also adds the starts without data to `empty_s`."""
    times: Times = {job: {name: [] for name in replicas} for job in JOBS}
    keys = data.keys
    requests = list(data.requests(keys))
    with contextlib.ExitStack() as stack:
        servers = {name: new_server(name, replica.command) for name, replica in replicas.items()}
        for server in servers.values():
            stack.enter_context(server)
            start_cpu_s(server, LOGGING, 0)
            with server.client() as client:
                send_all(client, requests)
            server.terminate()
        for _ in range(turns):
            for name, server in servers.items():
                start_s = empty_start_cpu_s(name, server.command)
                empty_s[name].append(start_s)
                times["replay"][name].append(start_cpu_s(server, LOGGING, keys) - start_s)
                times["save"][name].append(save_cpu_s(server))
                server.terminate()
                times["load"][name].append(start_cpu_s(server, (), keys) - start_s)
                times["full sync"][name].append(synchronize(server, replicas[name], keys))
                server.terminate()
    return times


def ratio_cell(seconds: dict[str, list[float]]) -> str:
    """Gossamer's time over the faster peer's, with its spread."""
    theirs = min((times for name, times in seconds.items() if name != SUBJECT), key=median)
    return f"{ratios.paired_median(seconds[SUBJECT], theirs):.2f} ({ratios.spread(seconds[SUBJECT], theirs)})"


def cells(name: str, times: Times) -> list[str]:
    row = [name]
    for seconds in times.values():
        row += [
            " / ".join(f"{1000 * median(each):.0f}" for each in seconds.values()),
            ratio_cell(seconds),
        ]
    return row


def run(
    data_sets: Sequence[DataSet], commands: dict[str, list[str]], quick: bool, output: Path | None
) -> None:
    if not data_sets:
        return
    turns = 1 if quick else TURNS
    print(f"restarts: {' / '.join(commands)}; {'; '.join(HEADER)}", flush=True)
    empty_s: dict[str, list[float]] = {name: [] for name in commands}
    rows = []
    with contextlib.ExitStack() as stack:
        replicas = {name: new_server(name, command) for name, command in commands.items()}
        for replica in replicas.values():
            stack.enter_context(replica).start()
        servers = [replica.description() for replica in replicas.values()]
        for data in data_sets:
            rows.append(cells(data.name, measure(replicas, empty_s, data, turns)))
            print(("{:30}" + " {:>18} {}" * len(JOBS)).format(*rows[-1]), flush=True)
    starts = " / ".join(f"{1000 * median(each):.0f}" for each in empty_s.values())
    empty = f"A start without data takes {starts} ms of CPU time."
    print(empty)
    if output is not None:
        provenance = report.provenance(servers, f"medians of {turns} runs")
        report.publish(output, "restarts", provenance, report.Table("restarts", HEADER, rows), empty)

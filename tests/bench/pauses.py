"""The longest pause that each kind of background work causes in a large server, and the cost of a save under writes.

Each server is filled once for each size. The events that keep the data come first, and the others each remove a part.
"""

from __future__ import annotations

import argparse
import re
import shutil
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from bench import report
from bench.footprint import added_bytes, take_snapshot
from bench.generator import NUMBER, PASS, SERIAL, UNIFORM, Run, drive, text
from bench.machine import SUBJECT, BenchmarkServer
from bench.stalls import longest_wait_ms
from campaigns.not_run import leave_out

SIZES = ["1", "10"]
BOUND_MS = 25
DROPPING, FLUSHING = "dropping it", "FLUSHALL ASYNC with such an index"
OWN_BOUNDS_MS = {DROPPING: 10, FLUSHING: 10}
PARTIAL = Path(__file__).resolve().parents[2] / "build" / "pauses.md"
OPTIONS = "--repl-diskless-sync yes --repl-diskless-sync-delay 0"
VALUE_BYTES = (1000, 2500, 4000)
ELEMENT_BYTES = 250
KEYS = [f"{kind}{size}:" for size in VALUE_BYTES for kind in ("string", "list")]
WAIT_LIMIT_S = 600
OVERWRITES_LIMIT_S = 300
AVAILABLE_LEAST_BYTES = 1500 << 20
NOISE = "nothing (the machine's own noise)"
SAVE_HEADER = [
    "BGSAVE under overwrites",
    "added memory",
    "seconds",
    "throughput",
    "p99, ms",
    "p99 without a save",
]


@dataclass
class Results:
    """What has been measured so far. Every addition is printed, and written to PARTIAL."""

    names: list[str]
    sizes: list[str]
    pauses: dict[str, dict[tuple[str, str], float]] = field(default_factory=dict)  # by event, size and server
    saves: list[list[str]] = field(default_factory=list)
    servers: dict[str, str] = field(default_factory=dict)
    began_s: float = field(default_factory=time.monotonic)

    def record(self, line: str) -> None:
        print(f"{time.monotonic() - self.began_s:5.0f} s  {line}", flush=True)
        PARTIAL.parent.mkdir(exist_ok=True)
        PARTIAL.write_text(report.in_full([self.provenance(), *self.tables()]) + "\n", encoding="utf-8")

    def cell(self, event: str, size: str) -> str:
        waits = [self.pauses[event].get((size, name)) for name in self.names]
        return " / ".join("-" if wait is None else f"{wait:.0f}" for wait in waits)

    def provenance(self) -> str:
        return report.provenance(list(self.servers.values()), "one run")

    def tables(self) -> list[report.Table]:
        header = ["longest pause, ms, during", *[f"{size} GB" for size in self.sizes]]
        rows = [[event, *[self.cell(event, size) for size in self.sizes]] for event in self.pauses]
        return [report.Table("pauses", header, rows), report.Table("pauses-saves", SAVE_HEADER, self.saves)]

    def missed_bounds(self) -> list[str]:
        """A fork is one system call, whose duration the server cannot bound."""
        return [
            f"{event} at {size} GB: a pause of {wait:.0f} ms"
            for event, waits in self.pauses.items()
            for (size, name), wait in waits.items()
            if name == SUBJECT
            and wait > OWN_BOUNDS_MS.get(event, BOUND_MS)
            and event != NOISE
            and not event.endswith(", fork")
        ]


def repeated(size: int) -> str:
    """A value that compresses well, so that a save is not limited by the disk."""
    return (text(50) * size)[:size]


def available_bytes() -> int:
    return int(re.findall(r"MemAvailable: +(\d+)", Path("/proc/meminfo").read_text())[0]) * 1024


def wait_for(is_done: Callable[[], object]) -> None:
    """Asks seldom, to disturb little."""
    deadline = time.monotonic() + WAIT_LIMIT_S
    while not is_done():
        assert time.monotonic() < deadline, "the event does not end"
        time.sleep(0.1)


class Trial:
    """The events of one server at one size."""

    def __init__(self, server: BenchmarkServer, size: str, results: Results) -> None:
        self.server, self.size, self.results = server, size, results
        self.gigabytes = float(size)
        self.keys = int(self.gigabytes * 1e9) // (2 * sum(VALUE_BYTES))  # of each of KEYS
        self.settling_s = 2 + 0.4 * self.gigabytes  # memory is returned after the event itself
        self.runs = 0

    def call(self, *argv: str | int) -> None:
        with self.server.client(timeout_s=WAIT_LIMIT_S) as client:
            reply = client.call(*argv)
        assert not reply.is_error, reply

    def figure(self, section: str, name: str) -> int:
        return int(self.server.info(section)[name])

    def send(self, requests: list[str], keys: int, count: int, pipeline: int = 48) -> Run:
        self.runs += 1
        return drive(self.server, requests, keys, clients=1, pipeline=pipeline, count=count, run=self.runs)

    @contextmanager
    def watching(self, event: str, settling_s: float = 0.5) -> Iterator[None]:
        """Record the longest wait of a client that pings every millisecond."""
        ended = threading.Event()
        with self.server.client(timeout_s=WAIT_LIMIT_S) as pinger, ThreadPoolExecutor(1) as pool:
            waiting = pool.submit(longest_wait_ms, pinger, ended.is_set)
            try:
                time.sleep(0.05)
                yield
                time.sleep(settling_s)
            finally:
                ended.set()
            wait_ms = waiting.result()
        self.results.pauses.setdefault(event, {})[self.size, self.server.name] = wait_ms
        self.results.record(f"{self.size} GB, {self.server.name}: {event}: {wait_ms:.1f} ms")

    def fill(self) -> None:
        requests = []
        for size in VALUE_BYTES:
            elements = " ".join([repeated(ELEMENT_BYTES)] * (size // ELEMENT_BYTES))
            requests += [f"SET string{size}:{PASS} {repeated(size)}", f"RPUSH list{size}:{PASS} {elements}"]
        self.send(requests, self.keys, self.keys * len(KEYS), pipeline=96)
        assert self.server.value("DBSIZE") == self.keys * len(KEYS)

    # -- snapshots ----------------------------------------------------------------------------------------

    def methods(self) -> Iterator[str]:
        """Set each method of making a snapshot that the server has, in turn."""
        for method in ("forkless", "fork"):
            if (
                not self.server.call("CONFIG", "SET", "bgsave-default-method", method).is_error
                or method == "fork"
            ):
                yield method

    def overwrite(self, seconds: float, stop: Path | None = None) -> Run:
        """Every value differs from the one before it: an equal value might leave its page untouched."""
        requests = []
        for size in VALUE_BYTES:
            requests += [
                f"SET string{size}:{UNIFORM} {NUMBER}{repeated(size - len(NUMBER))}",
                f"LSET list{size}:{UNIFORM} 1 {NUMBER}{repeated(ELEMENT_BYTES - len(NUMBER))}",
            ]
        self.runs += 1
        return drive(
            self.server,
            requests,
            self.keys,
            clients=20,
            pipeline=1,
            seconds=seconds,
            run=self.runs,
            stop=stop,
        )

    def memory_of_save(self, before: int, stop: Path) -> tuple[int, bool]:
        """Wait for the end of a save; returns the most that it added, and whether memory ran short.

        The server's own page tables are not read, because that would pause it.
        """
        peak, is_short, next_sample_s = 0, False, 0.0
        children = Path(f"/proc/{self.server.pid}/task/{self.server.pid}/children")
        with self.server.client(timeout_s=WAIT_LIMIT_S) as client:
            while client.info("persistence")["rdb_bgsave_in_progress"] == "1":
                if available_bytes() < AVAILABLE_LEAST_BYTES and not is_short:
                    stop.touch()
                    is_short, next_sample_s = True, 0.0
                began_s = time.monotonic()
                if began_s >= next_sample_s:
                    child = int([*children.read_text().split(), 0][0])
                    peak = max(peak, added_bytes(self.server, child, before))
                    next_sample_s = began_s + 10 * (time.monotonic() - began_s)
                time.sleep(0.05)
        return peak, is_short

    def save_under_writes(self, method: str) -> None:
        usual = self.overwrite(min(3, self.settling_s))
        stop = self.server.directory / f"stop-{method}"
        before = self.server.resident_bytes()
        with self.watching(f"BGSAVE under overwrites, {method}"), ThreadPoolExecutor(1) as pool:
            began_s = time.monotonic()
            writing = pool.submit(self.overwrite, OVERWRITES_LIMIT_S, stop)
            try:
                self.call("BGSAVE")
                added, is_short = self.memory_of_save(before, stop)
            finally:
                stop.touch()
            seconds = time.monotonic() - began_s
            during = writing.result()
        info = self.server.info("persistence")
        assert info["rdb_last_bgsave_status"] == "ok" and info.get("rdb_last_bgsave_type", "fork") == method
        name = f"{self.size} GB, {self.results.servers[self.server.name].split()[0]}, {method}"
        if is_short or seconds > OVERWRITES_LIMIT_S:
            name += " (overwrites stopped: " + ("memory ran short)" if is_short else "time was up)")
        cells = [
            name,
            f"+{added / before:.0%}",
            f"{seconds:.1f}",
            f"{during.per_second / usual.per_second:.0%}",
        ]
        self.results.saves.append([*cells, f"{during.p99_ms:.1f}", f"{usual.p99_ms:.1f}"])
        self.results.record("; ".join(self.results.saves[-1]))
        (self.server.directory / "dump.rdb").unlink()

    def rewrite(self, method: str) -> None:
        with self.watching(f"BGREWRITEAOF, {method}"):
            self.call("BGREWRITEAOF")
            wait_for(
                lambda: (
                    not any(
                        self.figure("persistence", f"aof_rewrite_{state}")
                        for state in ("scheduled", "in_progress")
                    )
                )
            )
        assert self.server.info("persistence")["aof_last_bgrewrite_status"] == "ok"
        for base in (self.server.directory / "appendonlydir").glob("*.base.*"):
            base.unlink()

    def full_sync(self, method: str) -> None:
        with self.watching(f"full sync, {method}"), self.server.client(timeout_s=WAIT_LIMIT_S) as replica:
            take_snapshot(replica, "SYNC")
        wait_for(lambda: not self.figure("persistence", "rdb_bgsave_in_progress"))

    # -- removals -----------------------------------------------------------------------------------------

    def remove_everything(self) -> None:
        count = self.keys * len(KEYS)
        with self.watching("deleting 40% of the keys, 48 at a time", self.settling_s):
            deleting = self.send([f"DEL {key}{UNIFORM}" for key in KEYS], self.keys, count // 2)
        due_s = time.time() + 0.5 + count / 3 / deleting.per_second
        self.send([f"PEXPIREAT {key}{UNIFORM} {int(due_s * 1000)}" for key in KEYS], self.keys, count // 3)
        with self.watching("expiry of 17% at one instant", self.settling_s):
            wait_for(lambda: ",expires=0," in self.server.info("keyspace")["db0"])
        limit = self.figure("memory", "used_memory") * 3 // 4
        with self.watching("eviction of 11% after lowering maxmemory", self.settling_s):
            self.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", limit)
            wait_for(lambda: self.figure("memory", "used_memory") < limit * 1.01)
        self.call("CONFIG", "SET", "maxmemory", 0)
        with self.watching("FLUSHALL ASYNC of the remaining third", self.settling_s):
            self.call("FLUSHALL", "ASYNC")
            self.wait_for_freeing()
        pairs = " ".join(f"{NUMBER}:{number} {text(180)}" for number in range(50))
        self.send([f"HSET large {pairs}"], 1, int(self.gigabytes * 10_000), pipeline=16)
        with self.watching("UNLINK of a hash of 500,000 fields per GB", self.settling_s):
            self.call("UNLINK", "large")
            self.wait_for_freeing()

    def wait_for_freeing(self) -> None:
        wait_for(lambda: not self.figure("memory", "lazyfree_pending_objects"))

    # -- search -------------------------------------------------------------------------------------------

    def index(self) -> None:
        count = int(min(self.gigabytes, 1) * 500_000)
        document = f"HSET doc:{SERIAL} body a{UNIFORM}-b{UNIFORM}-words-in-all tag {UNIFORM} n {NUMBER}"

        def build() -> None:
            self.call(*"FT.CREATE text PREFIX 1 doc: SCHEMA body TEXT tag TAG n NUMERIC".split())
            wait_for(lambda: not self.figure("everything", "search_number_of_indexes_building"))

        def free(event: str, *command: str) -> None:
            with self.watching(event, self.settling_s):
                self.call(*command)
                wait_for(lambda: not self.figure("everything", "search_memory_pending_release"))
                self.wait_for_freeing()

        self.send([document], count, count)
        with self.watching(f"building an index of {count:,} documents"):
            build()
        with self.watching("rewriting its documents"):
            self.send([document], count, count, pipeline=16)
        free(DROPPING, "FT.DROPINDEX", "text")
        build()
        free(FLUSHING, "FLUSHALL", "ASYNC")

    def graph(self) -> None:
        count = max(3000, int(min(self.gigabytes, 1) * 20_000))
        options = "TYPE FLOAT32 DIM 768 DISTANCE_METRIC COSINE EF_CONSTRUCTION 32"

        def add(vectors: int) -> None:
            self.send([f"HSET vector:{SERIAL} v {UNIFORM * 256}"], vectors, vectors, pipeline=4)
            wait_for(lambda: not self.figure("everything", "search_vectors_backlog"))

        with self.watching(
            "the first vector field, HNSW graph and vector set"
        ):  # which import NumPy and faiss
            self.call(*f"FT.CREATE graph PREFIX 1 vector: SCHEMA v VECTOR HNSW 8 {options}".split())
            add(2500)
            self.call("FT.SEARCH", "graph", "*=>[KNN 3 @v $q]", "PARAMS", 2, "q", "0123" * 768, "DIALECT", 2)
            self.call(*"VADD set VALUES 2 1 2 element".split())
        with self.watching(f"adding {count:,} vectors to an HNSW index, and dropping it", self.settling_s):
            add(count)
            self.call("FT.DROPINDEX", "graph")


def measure(name: str, command: list[str], size: str, results: Results) -> None:
    with BenchmarkServer(name, command, OPTIONS.split()) as server:
        server.start()
        results.servers[name] = server.description()
        trial = Trial(server, size, results)
        try:
            trial.fill()
            with trial.watching(NOISE, 2):
                pass
            # Saves come first: after a fork, the first write to each page is slow, which would lower their baseline.
            for event in (trial.save_under_writes, trial.full_sync, trial.rewrite):
                for method in trial.methods():
                    event(method)
            trial.remove_everything()
        finally:
            server.crash()


def measure_search(command: list[str], size: str, results: Results) -> None:
    with BenchmarkServer(SUBJECT, command, ["--compat", "redis:8.8"]) as server:
        server.start()
        trial = Trial(server, size, results)
        trial.index()
        trial.graph()
        server.crash()


def add_arguments(parser: argparse.ArgumentParser, words: Callable[[str], list[str]]) -> None:
    parser.add_argument("--gigabytes", type=words, default=SIZES, help="sizes of the data in the part pauses")


def run(chosen: argparse.Namespace, commands: dict[str, list[str]], output: Path | None) -> list[str]:
    results = Results(list(commands), ["0.1"] if chosen.quick else chosen.gigabytes)
    is_complete = True
    for size in results.sizes:
        if (
            min(available_bytes(), shutil.disk_usage(tempfile.gettempdir()).free)
            < float(size) * 1.3e9 + AVAILABLE_LEAST_BYTES
        ):
            leave_out(f"pauses at {size} GB: this machine has too little memory or disk space")
            is_complete = False
            continue
        for name, command in commands.items():
            measure(name, command, size, results)
        if size == results.sizes[0]:
            measure_search(commands[SUBJECT], size, results)
    print(report.in_full([results.provenance(), *results.tables()]))
    if output is not None and is_complete:
        report.publish(output, "pauses", results.provenance(), *results.tables())
    return results.missed_bounds()

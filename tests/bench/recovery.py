"""The part `recovery` of `make campaign NAME=bench`: how long the tools take, beside `redis-cli --pipe`
loading the same data.

Owns the data set, the jobs and their bounds. A job's time includes the start of the tool. After each job the data
is checked without the tools: the numbers of keys and of expiry times, and the server's digest of sampled keys.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import random
import select
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from bench import report
from bench.machine import REFERENCE, SUBJECT, VALKEY, BenchmarkServer
from campaigns.not_run import leave_out
from gossamer import __version__
from gossamer.base.build import mode
from gossamer.base.crc16 import key_slot
from support.forked_python import pidfd_open
from support.servers import ServerProcess
from support.systems.clusters import SLOTS, ClusterOfProcesses
from support.wire import encode

SIZES = (1_000_000, 10_000_000)
ALL_JOBS_KEYS = 1_000_000  # larger data sets run only the jobs that have a bound
SAMPLES = 20_000
SHARDS = 3
MOVED_SLOTS = 2000
LIMIT_S = 1800.0
POLL_S = 0.02
PEAK_MOST_MB = 200
EXPIRE_AT_MS = b"4000000000000"
SERVER_OPTIONS = [
    *("--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0"),
    *("--client-output-buffer-limit", "replica 0 0 0"),
]
HEADER = ["job", "keys", "s", "keys/s", "ratio", "bound", "CPU s", "peak MB"]
TOOL = (sys.executable, "-m", "gossamer")

STRING = b"*3\r\n$3\r\nSET\r\n$14\r\nkey:%010d\r\n$200\r\n%b\r\n"
HASH = (
    b"*8\r\n$4\r\nHSET\r\n$14\r\nkey:%010d\r\n$4\r\nuser\r\n$10\r\n%010d\r\n$5\r\ntoken\r\n$32\r\n%b\r\n"
    b"$5\r\nstate\r\n$6\r\nactive\r\n*3\r\n$9\r\nPEXPIREAT\r\n$14\r\nkey:%010d\r\n$13\r\n"
    + EXPIRE_AT_MS
    + b"\r\n"
)


def requests(keys: int) -> Iterator[list[bytes]]:
    """The requests of each key, in order: 200-byte strings, and as every fifth key a small hash with a TTL."""
    text = random.Random(1).randbytes(1 << 24).hex().encode()
    span = len(text) - 200
    for start in range(0, keys, 50_000):
        yield [
            STRING % (n, text[(at := n * 211 % span) : at + 200])
            if n % 5
            else HASH % (n, n, text[(at := n * 211 % span) : at + 32], n)
            for n in range(start, min(start + 50_000, keys))
        ]


def key_name(number: int) -> bytes:
    return b"key:%010d" % number


def address(server: ServerProcess) -> str:
    return f"127.0.0.1:{server.port}"


def wait_for(condition: Callable[[], object], what: str) -> None:
    deadline_s = time.monotonic() + LIMIT_S
    while not condition():
        if time.monotonic() > deadline_s:
            raise RuntimeError(f"waited in vain for {what}")
        time.sleep(POLL_S)


def counts(servers: Sequence[ServerProcess]) -> tuple[int, int]:
    """The numbers of keys and of expiry times."""
    lines = [server.info("keyspace").get("db0", "keys=0,expires=0") for server in servers]
    fields = [dict(pair.split("=") for pair in line.split(",")) for line in lines]
    return sum(int(each["keys"]) for each in fields), sum(int(each["expires"]) for each in fields)


def content(servers: Sequence[ServerProcess], keys: int) -> tuple[tuple[int, int], list[bytes]]:
    """The counts, and the digests of sampled keys; a node that lacks a key answers with zeros."""
    names = map(key_name, random.Random(2).sample(range(keys), min(keys, SAMPLES)))
    request = encode(["DEBUG", "DIGEST-VALUE", *names])
    digests = []
    for server in servers:
        with server.client(timeout_s=LIMIT_S) as client:
            client.send_raw(request)
            digests.append(client.read().plain())
    return counts(servers), [max(each) for each in zip(*digests, strict=True)]


class Job:
    """A running program. Its peak memory leaves out the servers that it starts; its CPU time includes them."""

    def __init__(
        self, words: Sequence[object], source: Path | None = None, output: Path | None = None
    ) -> None:
        self.words = list(map(str, words))
        self.log = tempfile.TemporaryFile()
        self.peak_mb = self.cpu_s = self.took_s = 0.0
        with contextlib.ExitStack() as files:
            stdin = files.enter_context(source.open("rb")) if source else subprocess.DEVNULL
            stdout = files.enter_context(output.open("wb")) if output else self.log
            self.started_s = time.perf_counter()
            environment = {**os.environ, "PYTHONUNBUFFERED": "1"} if output is None else None
            self.process = subprocess.Popen(
                self.words, stdin=stdin, stdout=stdout, stderr=self.log, env=environment
            )
        self.exit = pidfd_open(self.process.pid)

    def text(self) -> str:
        return os.pread(self.log.fileno(), 1 << 24, 0).decode(errors="replace")

    def has_ended(self, timeout_s: float = 0.0) -> bool:
        for line in Path(f"/proc/{self.process.pid}/status").read_text().splitlines():
            if line.startswith("VmHWM:"):
                self.peak_mb = int(line.split()[1]) / 1024
        return bool(select.select([self.exit], [], [], timeout_s)[0])

    def until(self, condition: Callable[[], object]) -> float:
        """Wait for something that the running program brings about. Returns the time at which it held."""
        wait_for(lambda: condition() or self.has_ended(), " ".join(self.words))
        if self.has_ended():
            raise RuntimeError(f"{' '.join(self.words)} ended early: {self.text()[-2000:]}")
        return time.perf_counter()

    def finish(self) -> Job:
        while not self.has_ended(POLL_S):
            if time.perf_counter() - self.started_s > LIMIT_S:
                self.process.kill()
        self.took_s = time.perf_counter() - self.started_s
        _, status, usage = os.wait4(self.process.pid, 0)
        self.process.returncode = os.waitstatus_to_exitcode(status)
        self.cpu_s = usage.ru_utime + usage.ru_stime
        if status:
            raise RuntimeError(f"{' '.join(self.words)} failed: {self.text()[-2000:]}")
        return self

    def __enter__(self) -> Job:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()
        os.close(self.exit)
        self.log.close()


def finished(words: Sequence[object], source: Path | None = None, output: Path | None = None) -> Job:
    with Job(words, source, output) as job:
        return job.finish()


@dataclass
class Row:
    name: str
    keys: int
    took_s: float
    reference_s: float
    bound: float | None = None
    job: Job | None = None

    def cells(self) -> list[str]:
        return [
            self.name,
            f"{self.keys:,}",
            f"{self.took_s:.2f}",
            f"{self.keys / self.took_s:,.0f}",
            f"{self.took_s / self.reference_s:.2f}",
            "" if self.bound is None else f"{self.bound:g}",
            "" if self.job is None else f"{self.job.cpu_s:.1f}",
            "" if self.job is None else f"{self.job.peak_mb:.0f}",
        ]

    def missed(self) -> list[str]:
        ratio, what = self.took_s / self.reference_s, f"{self.name} of {self.keys:,} keys"
        missed = [f"{what}: {ratio:.2f} > {self.bound:g}"] if self.bound and ratio > self.bound else []
        if self.job is not None and self.job.peak_mb > PEAK_MOST_MB:
            missed.append(f"{what}: {self.job.peak_mb:.0f} MB > {PEAK_MOST_MB} MB")
        return missed


def median_row(rows: Sequence[Row]) -> Row:
    return sorted(rows, key=lambda row: row.took_s / row.reference_s)[len(rows) // 2]


class Recovery:
    """The jobs on one data set. `source` holds it from `load` on."""

    def __init__(self, commands: dict[str, list[str]], keys: int, directory: Path, runs: int) -> None:
        self.commands = commands
        self.keys = keys
        self.directory = directory
        self.runs = runs
        self.protocol = directory / "requests"
        self.store = directory / "store"
        self.descriptions: dict[str, str] = {}
        client = Path(commands[REFERENCE][0]).with_name("redis-cli")
        self.client = str(client) if client.exists() else "redis-cli"

    @contextlib.contextmanager
    def server(self, name: str = REFERENCE) -> Iterator[BenchmarkServer]:
        with BenchmarkServer(name, self.commands[name], SERVER_OPTIONS) as server:
            server.start()
            self.descriptions[name] = server.description()
            try:
                yield server
            finally:
                server.crash()

    def pipe(self, servers: Sequence[ServerProcess], files: Sequence[Path]) -> float:
        """Load each file into its server, all at once. Returns the seconds."""
        with contextlib.ExitStack() as stack:
            jobs = [
                stack.enter_context(Job([self.client, "-p", server.port, "--pipe"], file))
                for server, file in zip(servers, files, strict=True)
            ]
            for job in jobs:
                job.finish()
            return time.perf_counter() - jobs[0].started_s

    def check(self, servers: Sequence[ServerProcess], what: str) -> None:
        found = content(servers, self.keys)
        if found != self.expected:
            raise RuntimeError(
                f"{what}: the data differs; keys and expiry times: {found[0]}, {self.expected[0]}"
            )

    def reference_s(self) -> float:
        with self.server() as server:
            return self.pipe([server], [self.protocol])

    def single(self, name: str, job: Job) -> Row:
        return Row(name, self.keys, job.took_s, self.pipe_s, None, job)

    def paired(self, name: str, run_job: Callable[[], Job], bound: float) -> Row:
        """Run `redis-cli --pipe` and a job in turn. Returns the pair that has the median ratio."""
        pairs = [(self.reference_s() if self.runs > 1 else self.pipe_s, run_job()) for _ in range(self.runs)]
        return median_row([Row(name, self.keys, job.took_s, pipe_s, bound, job) for pipe_s, job in pairs])

    def restored(self, name: str, *source: object) -> Job:
        with self.server(name) as target:
            job = finished([*TOOL, "restore", *source, address(target)])
            self.check([target], f"restore into {name}")
            return job

    def rows(self, groups: Sequence[str]) -> Iterator[Row]:
        with self.protocol.open("wb") as file:
            file.writelines(map(b"".join, requests(self.keys)))
            os.fsync(file.fileno())  # or the first job would pay for writing it
        times_s = [self.reference_s() for _ in range(self.runs - 1)]
        with self.server() as self.source:
            self.pipe_s = statistics.median([*times_s, self.pipe([self.source], [self.protocol])])
            self.expected = content([self.source], self.keys)
            if self.expected[0] != (self.keys, (self.keys + 4) // 5):
                raise RuntimeError(f"redis-cli --pipe loaded {self.expected[0]} keys and expiry times")
            yield Row("`redis-cli --pipe`", self.keys, self.pipe_s, self.pipe_s)
            yield self.single("`backup`", finished([*TOOL, "backup", address(self.source), self.store]))
            for group in groups:
                yield from GROUPS[group](self)

    def restore(self) -> Iterator[Row]:
        yield self.paired("`restore`", lambda: self.restored(REFERENCE, self.store), 2)
        with self.server() as target:
            finished([*TOOL, "restore", self.store, address(target)])
            words = [*TOOL, "compare", address(self.source), address(target), "--ttl", "ignore"]
            yield self.paired("`compare` of two servers", lambda: finished(words), 2.5)

    def convert(self) -> Iterator[Row]:
        if VALKEY in self.commands:
            yield self.paired("`restore` into Valkey", lambda: self.restored(VALKEY, self.store), 2.5)

    def verified(self) -> Job:
        job = finished([*TOOL, "backup", "verify", self.store], output=(output := self.directory / "verdict"))
        if f"restored {self.keys} keys" not in output.read_text():
            raise RuntimeError(f"backup verify: {output.read_text()}")
        return job

    def verify(self) -> Iterator[Row]:
        yield self.paired("`backup verify`", self.verified, 2)

    def files(self) -> Iterator[Row]:
        with self.source.client(timeout_s=LIMIT_S) as client:
            client.call("SAVE")
        snapshot, output = self.source.directory / "dump.rdb", self.directory / "output"
        yield self.paired("`restore` of an RDB file", lambda: self.restored(REFERENCE, snapshot), 2)
        job = finished([*TOOL, "rdb", "-c", "json", snapshot], output=output)
        with output.open("rb") as file:
            if (found := sum(line.count(b'"key:') for line in file)) != self.keys:
                raise RuntimeError(f"rdb -c json wrote {found:,} keys")
        yield self.single("`rdb -c json`", job)
        job = finished([*TOOL, "rdb", "-c", "protocol", snapshot], output=output)
        with self.server() as target:
            self.pipe([target], [output])
            self.check([target], "rdb -c protocol")
        yield self.single("`rdb -c protocol`", job)

    def follow(self) -> Iterator[Row]:
        with self.server() as target:
            with Job([*TOOL, "restore", "--follow", address(self.source), address(target)]) as job:
                took_s = job.until(lambda: " follows " in job.text()) - job.started_s
                job.process.send_signal(signal.SIGINT)
                job.finish()
            self.check([target], "the first load of a live copy")
        yield Row("live copy: first load", self.keys, took_s, self.pipe_s, None, job)
        with self.server() as source, self.server() as target:
            with Job([*TOOL, "restore", "--follow", address(source), address(target)]) as job:
                job.until(lambda: " follows " in job.text())
                job.process.send_signal(signal.SIGSTOP)
                self.pipe([source], [self.protocol])
                source.call("SET", "last", 1)
                job.process.send_signal(signal.SIGCONT)
                started_s = time.perf_counter()
                job.until(lambda: target.value("EXISTS", "last"))
                job.process.send_signal(signal.SIGINT)
                job.finish()  # it ends when the stale keys are copied too
                took_s = time.perf_counter() - started_s
            target.call("DEL", "last")
            self.check([target], "the catch-up of a live copy")
        yield Row("live copy: catching up on their writes", self.keys, took_s, self.pipe_s, None, job)

    def replay(self) -> Iterator[Row]:
        store = self.directory / "archive"
        with self.server() as source, Job([*TOOL, "backup", "follow", address(source), store]) as job:
            job.until(lambda: "every write is archived" in job.text())
            self.pipe([source], [self.protocol])
            written = int(source.info("replication")["master_repl_offset"])
            job.until(
                lambda: int(source.info("replication")["slave0"].split("offset=")[1].split(",")[0]) >= written
            )
            time.sleep(2)  # writes that arrived late are restorable only with a later point in time
            job.process.send_signal(signal.SIGINT)
            job.finish()
        yield self.single(
            "`restore --to latest`: replaying their writes",
            self.restored(REFERENCE, store, "--to", "latest"),
        )

    def cluster(self) -> Iterator[Row]:
        commands, store = self.commands, self.directory / "shards"

        class Cluster(ClusterOfProcesses):
            def new_node(self, index: int, kind: str, options: Sequence[str]) -> ServerProcess:
                node = BenchmarkServer(kind, commands[kind], options)
                node.start()
                return node

        with Cluster([REFERENCE], SHARDS, 0, [*SERVER_OPTIONS, "--cluster-node-timeout", "60000"]) as cluster:
            nodes, files = cluster.nodes, self.split(cluster)
            rows = []
            for _ in range(self.runs):
                pipe_s = self.pipe(flushed(nodes), files)
                if not rows:
                    finished([*TOOL, "backup", address(nodes[0]), store])
                job = finished([*TOOL, "restore", store, address(flushed(nodes)[0])])
                self.check(nodes, "restore into a cluster")
                rows.append(Row(f"`restore` of {SHARDS} shards", self.keys, job.took_s, pipe_s, 2, job))
            row = median_row(rows)
            yield Row(
                f"`redis-cli --pipe` into {SHARDS} shards at once",
                self.keys,
                row.reference_s,
                row.reference_s,
            )
            yield row
            theirs, moved = self.reshard(cluster, 1, 0, [self.client, "--cluster"], [])
            yield Row("`redis-cli --cluster reshard`", moved, theirs.took_s, theirs.took_s)
            ours, back = self.reshard(
                cluster, 2, 1, [*TOOL, "cluster"], ["--no-atomic", "--journal", self.directory]
            )
            yield Row(
                "`cluster reshard --no-atomic`", back, ours.took_s, theirs.took_s * back / moved, None, ours
            )

    def split(self, cluster: ClusterOfProcesses) -> list[Path]:
        """A file for each node with the requests of its keys."""
        ports = [node.port for node in cluster.nodes]
        owners = [0] * SLOTS
        for first, last, primary, *_ in cluster.nodes[0].value("CLUSTER", "SLOTS"):
            owners[first : last + 1] = [ports.index(primary[1])] * (last + 1 - first)
        paths = [self.directory / f"requests-{port}" for port in ports]
        with contextlib.ExitStack() as stack:
            files = [stack.enter_context(path.open("wb")) for path in paths]
            for number, request in enumerate(each for batch in requests(self.keys) for each in batch):
                files[owners[key_slot(key_name(number))]].write(request)
        return paths

    def reshard(
        self, cluster: ClusterOfProcesses, source: int, target: int, program: list[str], options: list[object]
    ) -> tuple[Job, int]:
        """Move slots. Returns the job, and the number of keys that it moved."""
        before = counts([cluster.nodes[target]])[0]
        words = ["--cluster-from", cluster.node_id(source), "--cluster-to", cluster.node_id(target)]
        words += ["--cluster-slots", str(MOVED_SLOTS), "--cluster-yes"]
        job = finished([*program, "reshard", address(cluster.nodes[0]), *words, *options])
        self.check(cluster.nodes, "reshard")
        wait_for(
            lambda: len({repr(node.value("CLUSTER", "SLOTS")) for node in cluster.nodes}) == 1, "agreement"
        )
        return job, counts([cluster.nodes[target]])[0] - before


def flushed(nodes: list[ServerProcess]) -> list[ServerProcess]:
    for node in nodes:
        with node.client(timeout_s=LIMIT_S) as client:
            client.call("FLUSHALL")
    return nodes


GROUPS: dict[str, Callable[[Recovery], Iterator[Row]]] = {
    "restore": Recovery.restore,
    "convert": Recovery.convert,
    "verify": Recovery.verify,
    "files": Recovery.files,
    "follow": Recovery.follow,
    "replay": Recovery.replay,
    "cluster": Recovery.cluster,
}
BOUNDED = ("restore", "convert", "verify")


def add_arguments(parser: argparse.ArgumentParser, words: Callable[[str], list[str]]) -> None:
    def numbers(text: str) -> list[int]:
        return [int(word) for word in words(text)]

    group = parser.add_argument_group("the part `recovery`")
    group.add_argument("--sizes", type=numbers, help="numbers of keys (1000000,10000000)")
    group.add_argument(
        "--jobs", type=words, help=f"of {','.join(GROUPS)}; above {ALL_JOBS_KEYS:,} keys: {','.join(BOUNDED)}"
    )


def run(chosen: argparse.Namespace, commands: dict[str, list[str]], output: Path | None) -> list[str]:
    """Print the rows as they come. Returns the missed bounds."""
    if unknown := set(chosen.jobs or ()) - set(GROUPS):
        raise SystemExit(f"unknown jobs: {', '.join(sorted(unknown))}")
    if REFERENCE not in commands:
        leave_out("the part `recovery` needs Redis: see tools/install-peers")
        return []
    line = "{:46} {:>10} {:>7} {:>10} {:>6} {:>5} {:>6} {:>7}".format
    print(line(*HEADER), flush=True)
    rows: list[Row] = []
    servers = {SUBJECT: f"Gossamer {__version__} ({mode()})"}
    for keys in chosen.sizes or ([100_000] if chosen.quick else SIZES):
        is_small = keys <= ALL_JOBS_KEYS
        with tempfile.TemporaryDirectory() as directory:
            recovery = Recovery(commands, keys, Path(directory), 3 if is_small and not chosen.quick else 1)
            for row in recovery.rows(chosen.jobs or (list(GROUPS) if is_small else BOUNDED)):
                print(line(*row.cells()), flush=True)
                rows.append(row)
        servers |= recovery.descriptions
    if output is not None and (chosen.write or not (chosen.sizes or chosen.jobs)):
        repeated = "restores of a snapshot, `compare` and `backup verify`"
        method = f"one run; up to {ALL_JOBS_KEYS:,} keys, {repeated} are medians of 3 pairs"
        whole = report.Table("recovery", HEADER, [row.cells() for row in rows])
        report.publish(output, "recovery", report.provenance(list(servers.values()), method), whole)
    # In a smaller data set, the start of the tool outweighs its work.
    return [missed for row in rows if row.keys >= ALL_JOBS_KEYS // 2 for missed in row.missed()]

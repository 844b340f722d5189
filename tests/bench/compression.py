"""`value-compression` and `list-compress-depth` beside Redis and Valkey: memory, speed, save, load and cache misses.

The records are those of Debian's package index, read with `apt-cache dumpavail`. All servers get the peers' leanest
settings: listpacks for hashes with long values, and compressed lists with nodes of 64 KB. About ten minutes.
"""

from __future__ import annotations

import argparse
import itertools
import json
import random
import subprocess
import time
import zlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import geometric_mean, median

from bench import report
from bench.bounds import conclude
from bench.generator import SERIAL, SKEWED, UNIFORM, drive
from bench.loading import send_all
from bench.machine import SUBJECT, BenchmarkServer, chosen_commands, two_cores
from campaigns.arguments import one_of
from campaigns.not_run import not_run
from campaigns.prerequisites import require_programs
from support.samples.records import task_message
from support.servers import wait_until
from support.wire import Argument, encode

Commands = dict[str, list[str]]
Requests = Callable[[], Iterator[bytes]]

COMPRESSED = ["--value-compression", "yes"]
LEAN_HASHES = ["--hash-max-listpack-value", "65536"]
LEAN_LISTS = ["--list-compress-depth", "1", "--list-max-listpack-size", "-5"]
HEADER = ["measure", "Gossamer", "the better peer", "ratio", "bound"]
PAGE = Path(__file__).resolve().parents[2] / "docs" / "benchmarks.md"
PARTS = ["memory", "speed", "cases", "misses"]
WAIT_S = 600.0


class Rows:
    def __init__(self) -> None:
        self.cells: list[list[str]] = []
        self.missed: list[str] = []

    def add(
        self, name: str, figures: dict[str, float], most: float = 0, least: float = 0, better=min
    ) -> float:
        ours = figures[SUBJECT]
        theirs = better(figure for server, figure in figures.items() if server != SUBJECT)
        self.add_ratio(name, ours / theirs, most, least, f"{ours:.3g}", f"{theirs:.3g}")
        return ours / theirs

    def add_ratio(self, name: str, ratio: float, most: float, least: float, ours="", theirs="") -> None:
        bound = f"at most {most}" if most else f"at least {least}" if least else ""
        self.cells.append([name, ours, theirs, f"{ratio:.2f}", bound])
        print("  " + " | ".join(self.cells[-1]), flush=True)
        if ratio < least or 0 < most < ratio:
            self.missed.append(name)


def package_records() -> list[dict[str, str]]:
    require_programs("apt-cache")
    text = subprocess.run(["apt-cache", "dumpavail"], capture_output=True, check=True).stdout.decode()
    lines = (
        [line.split(": ", 1) for line in block.split("\n") if ": " in line] for block in text.split("\n\n")
    )
    records = [dict(pairs) for pairs in lines if pairs]
    if len(records) < 10_000:
        not_run("the benchmark needs Debian's package index: run apt-get update")
    random.Random(1).shuffle(records)
    return records


def key(number: int) -> bytes:
    return b"key:%012d" % number


def sets(values: list[bytes], total_bytes: int) -> Requests:
    count = total_bytes * len(values) // sum(map(len, values))
    return lambda: (encode((b"SET", key(n), values[n % len(values)])) for n in range(count))


@contextmanager
def started(name: str, command: list[str], arguments: list[str]) -> Iterator[BenchmarkServer]:
    with BenchmarkServer(name, command, ["--dbfilename", "dump.rdb", *arguments]) as server:
        server.start()
        yield server


def settle(server: BenchmarkServer) -> None:
    def is_idle() -> bool:
        memory = server.info("memory")
        return all(
            memory.get(name, "0") == "0" for name in ("compression_pending_bytes", "compression_in_progress")
        )

    wait_until(is_idle, timeout_s=WAIT_S, what="the end of the compression")
    if server.name == SUBJECT:
        time.sleep(1.5)  # it returns free memory in the background


def fill(server: BenchmarkServer, requests: Requests) -> None:
    with server.client(timeout_s=WAIT_S) as client:
        send_all(client, requests())
    settle(server)


def stored(rows: Rows, commands: Commands, kind: str, requests: Requests, ours, theirs, most=0.0) -> float:
    """Add the rows of one kind of value; returns its ratio of memory."""
    resident, save, load = {}, {}, {}
    for name, command in commands.items():
        with started(
            name, command, ["--enable-debug-command", "yes", *(ours if name == SUBJECT else theirs)]
        ) as server:
            empty = server.resident_bytes()
            fill(server, requests)
            resident[name] = (server.resident_bytes() - empty) / 1e6
            with server.client(timeout_s=WAIT_S) as client:
                keys, length = client.call("DBSIZE").plain(), client.call("LLEN", "queue").plain()
                began = time.monotonic()
                assert not client.call("SAVE").is_error
                save[name] = time.monotonic() - began
            server.terminate(WAIT_S)
            began = time.monotonic()
            server.start()
            load[name] = time.monotonic() - began
            assert (server.value("DBSIZE"), server.value("LLEN", "queue")) == (keys, length)
    ratio = rows.add(f"{kind}: growth of resident memory, MB", resident, most)
    rows.add(f"{kind}: save, s", save, 2)
    rows.add(f"{kind}: load, s", load, 2)
    return ratio


def measure_memory(rows: Rows, commands: Commands, records: list[dict[str, str]], total_bytes: int) -> None:
    texts = [json.dumps(record).encode() for record in records]
    pages = [json.dumps(records[at : at + 20]).encode() for at in range(0, len(records), 20)]
    fields = [list(itertools.chain.from_iterable(record.items())) for record in records]
    hash_count = total_bytes * len(texts) // sum(map(len, texts))
    messages = [task_message(number) for number in range(50_000)]
    chance = random.Random(2)

    def hashes() -> Iterator[bytes]:
        return (encode((b"HSET", key(n), *fields[n % len(fields)])) for n in range(hash_count))

    def queue() -> Iterator[bytes]:
        return (
            encode((b"LPUSH", b"queue", messages[n % len(messages)])) for n in range(2 * total_bytes // 1000)
        )

    ratios = [
        stored(rows, commands, "records", sets(texts, total_bytes), COMPRESSED, []),
        stored(rows, commands, "pages", sets(pages, total_bytes), COMPRESSED, []),
        stored(rows, commands, "hashes", hashes, COMPRESSED + LEAN_HASHES, LEAN_HASHES),
        stored(rows, commands, "queue", queue, COMPRESSED + LEAN_LISTS, LEAN_LISTS),
    ]
    rows.add_ratio("these four: geometric mean of memory", geometric_mean(ratios), 0.4, 0)
    stored(rows, commands, "hashes, Gossamer with default limits", hashes, COMPRESSED, LEAN_HASHES)
    stored(rows, commands, "queue, Gossamer with default nodes", queue, COMPRESSED, LEAN_LISTS)
    noise = [chance.randbytes(chance.randint(600, 1000)) for _ in range(50_000)]
    stored(rows, commands, "random bytes", sets(noise, total_bytes), COMPRESSED, [], 1.05)
    stored(rows, commands, "queue with list-compress-depth alone", queue, LEAN_LISTS, LEAN_LISTS, 1.05)


def measure_speed(rows: Rows, commands: Commands, texts: list[bytes], total_bytes: int, turns: int) -> None:
    keys = total_bytes * len(texts) // sum(map(len, texts))
    loads = (
        ("9 reads to 1 write, skewed, unpipelined", SKEWED, 9, 1, 1, 0.85),
        ("9 reads to 1 write, uniform, pipelined", UNIFORM, 9, 1, 16, 0),
        ("reads, uniform, pipelined", UNIFORM, 1, 0, 16, 0),
        ("writes, uniform, pipelined", UNIFORM, 0, 1, 16, 0),
    )
    with ExitStack() as stack:
        servers = [
            stack.enter_context(started(name, command, COMPRESSED if name == SUBJECT else []))
            for name, command in commands.items()
        ]
        for server in servers:
            fill(server, sets(texts, total_bytes))
            server.pin(two_cores()[0])
        for title, mark, reads, writes, pipeline, least in loads:
            name = "key:" + mark
            requests = b"".join(
                encode(("GET", name)) * reads + encode(("SET", name, text)) * writes for text in texts[-800:]
            )
            rates: dict[str, list[float]] = {server.name: [] for server in servers}
            for turn, server in itertools.product(range(turns), servers):
                before_ns = server.cpu_ns()
                run = drive(server, requests, keys, pipeline=pipeline, seconds=4, run=turn)
                settle(server)  # the work that it has put off counts too
                rates[server.name].append(run.per_second * 4 / ((server.cpu_ns() - before_ns) / 1e9) / 1000)
            medians = {server: median(figures) for server, figures in rates.items()}
            rows.add(f"{title}: thousand requests per CPU second", medians, least=least, better=max)


def hard_cases(
    texts: list[bytes],
) -> dict[str, tuple[int, list[Sequence[Argument]], list[Sequence[Argument]]]]:
    """Name -> the number of keys, the requests that create one, and the requests that are measured."""
    each, some = "key:" + SERIAL, "key:" + UNIFORM
    record = [word for pair in json.loads(texts[0]).items() for word in pair]
    page = b"".join(texts[:1000])[:800_000]
    bitmap = bytes(bit for bit in random.Random(4).choices([0, 1, 16], [20, 1, 1], k=128 << 10))
    return {
        "counters in 50,000 hashes": (50_000, [("HSET", each, *record)], [("HINCRBY", some, "visits", 1)]),
        "APPEND to 10,000 strings": (10_000, [("SET", each, texts[0])], [("APPEND", some, "a log line\n")]),
        "SETBIT in 500 bitmaps of 128 KB": (
            500, [("SET", each, bitmap)], [("SETBIT", some, 99_999, bit) for bit in (0, 1)],
        ),
        "GETBIT in 500 bitmaps of 128 KB": (500, [("SET", each, bitmap)], [("GETBIT", some, 99_999)]),
        "GETBIT in 365 bitmaps of 512 KB": (365, [("SET", each, bitmap * 4)], [("GETBIT", some, 99_999)]),
        "GETRANGE in 365 values of 800 KB": (365, [("SET", each, page)], [("GETRANGE", some, 99_000, 99_099)]),
        "GET of 10 values of 800 KB": (10, [("SET", each, page)], [("GET", some)]),
        "SET of 10 values of 800 KB": (10, [("SET", each, page)], [("SET", some, page)]),
        "SET of compressed data": (
            100_000, [("SET", each, "")], [("SET", some, zlib.compress(text)) for text in texts[:500]],
        ),
        "SET with a TTL of 1 s": (
            50_000, [("SET", each, "")], [("SET", some, text, "EX", 1) for text in texts[:500]],
        ),
        "a queue of 1,000 messages": (
            1000, [("LPUSH", "queue", task_message(0))],
            [request for n in range(500) for request in (("LPUSH", "queue", task_message(n)), ("RPOP", "queue"))],
        ),
    }  # fmt: skip


def measure_cases(rows: Rows, commands: Commands, texts: list[bytes]) -> None:
    """Values in constant use, beside Gossamer without compression."""
    for title, (keys, creation, requests) in hard_cases(texts).items():
        rates = {}
        for name, arguments in ((SUBJECT, COMPRESSED), ("off", [])):
            with started(SUBJECT, commands[SUBJECT], arguments) as server:
                drive(server, b"".join(map(encode, creation)), keys, clients=1, pipeline=1, count=keys)
                settle(server)
                server.pin(two_cores()[0])
                pipeline = 1 if "800 KB" in title else 16
                load = b"".join(map(encode, requests))
                drive(server, load, keys, clients=8, pipeline=pipeline, seconds=1)
                rates[name] = 1000 / drive(server, load, keys, clients=8, pipeline=pipeline, seconds=4).cpu_us
        rows.add(f"beside compression off, {title}: thousand requests per CPU second", rates)


def measure_misses(rows: Rows, commands: Commands, texts: list[bytes], total_bytes: int) -> None:
    """A cache in front of a source that is four times its size. The first half of the requests warms it up."""
    keys = total_bytes * len(texts) // sum(map(len, texts))
    weights = list(itertools.accumulate(1 / (rank + 1) ** 0.9 for rank in range(keys)))
    trace = random.Random(3).choices(range(keys), cum_weights=weights, k=6 * keys)
    misses = {}
    for (name, command), policy in itertools.product(commands.items(), ("allkeys-lru", "allkeys-lfu")):
        if name == SUBJECT and policy != "allkeys-lru":
            continue
        arguments = ["--maxmemory", str(total_bytes // 4), "--maxmemory-policy", policy]
        with started(name, command, arguments + (COMPRESSED if name == SUBJECT else [])) as server:
            missed = 0
            with server.client() as client:
                for at in range(0, len(trace), 200):
                    batch = trace[at : at + 200]
                    lengths = client.call("MGET", *map(key, batch)).plain()
                    absent = [n for n, value in zip(batch, lengths, strict=True) if value is None]
                    missed += len(absent) if at >= len(trace) // 2 else 0
                    send_all(client, (encode((b"SET", key(n), texts[n % len(texts)])) for n in absent))
            misses[name if name == SUBJECT else f"{name} {policy}"] = 200 * missed / len(trace)
    rows.add("a cache with the same maxmemory: misses, %", misses)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", type=one_of(PARTS), default=PARTS, help=", ".join(PARTS))
    parser.add_argument("--megabytes", type=int, default=500, help="of values; the queue has twice as much")
    parser.add_argument("--turns", type=int, default=3)
    extent = parser.add_mutually_exclusive_group()
    extent.add_argument("--quick", action="store_true", help="only the first rows of the part memory")
    extent.add_argument("--write", action="store_true", help=f"publish the rows in {PAGE.name}")
    options = parser.parse_args()
    commands, records, rows = chosen_commands([]), package_records(), Rows()
    if len(commands) < 2:
        not_run("this compares Gossamer with Redis or Valkey: see tools/install-peers")
    texts = [json.dumps(record).encode() for record in records]
    total_bytes = options.megabytes * 10**6
    if options.quick:
        stored(rows, commands, "records", sets(texts, total_bytes), COMPRESSED, [])
        conclude(rows.missed)
    if "memory" in options.parts:
        measure_memory(rows, commands, records, total_bytes)
    if "speed" in options.parts:
        measure_speed(rows, commands, texts, total_bytes, options.turns)
    if "cases" in options.parts:
        measure_cases(rows, commands, texts)
    if "misses" in options.parts:
        measure_misses(rows, commands, texts, total_bytes // 4)
    if options.write:
        with ExitStack() as stack:
            servers = [stack.enter_context(started(*each, [])).description() for each in commands.items()]
        measured_with = report.provenance(servers, f"{options.megabytes} MB of values")
        report.publish(PAGE, "compression", measured_with, report.Table("compression", HEADER, rows.cells))
    conclude(rows.missed)


if __name__ == "__main__":
    main()

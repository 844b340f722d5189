"""Memory by shape of data: bytes per key, the accuracy of `used_memory`, the cost of a fork, and what is returned."""

from __future__ import annotations

import contextlib
import math
import re
import statistics
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from bench.generator import NUMBER, UNIFORM, drive, fill, text
from bench.loads import ANY, EACH, JOB, SESSION, evicting
from bench.machine import SUBJECT, BenchmarkServer
from support.servers import wait_until
from support.wire import WireClient

HEADER = ["data", "keys", "bytes per key", "used_memory", "BGSAVE", "AOF rewrite", "full sync", "returned"]
LIMITED_HEADER = ["under `maxmemory 100mb`, allkeys-lru", "peak resident growth, MiB"]
ACCOUNT_TOLERANCE = 0.15
FORK_MOST = 0.10
RETURNED_LEAST = 0.80
RETURN_S = 15
LIMITED_MOST_MB = 125
DELETE, EXPIRE, FLUSH = f"DEL {EACH}", f"PEXPIRE {EACH} 500", "FLUSHALL"


@dataclass(frozen=True)
class Shape:
    name: str
    keys: int
    write: str
    read: str
    removal: str = FLUSH
    times: int = 1  # writes for each key
    must_be_leanest: bool = False
    afterwards: Sequence[str] = ()  # each once for each key
    peers: Sequence[str] = ("redis", "valkey")  # that have the type without a module


def string(size: int, keys: int, removal: str) -> Shape:
    return Shape(f"string, {size:,} B", keys, f"SET {EACH} {text(size)}", f"GET {ANY}", removal, 1, True)


def several(command: str, count: int, element: str) -> str:
    """The command with so many elements, in each of which # is its number."""
    return f"{command} {EACH} " + " ".join(element.replace("#", str(number)) for number in range(count))


LONG_HASH = several("HSET", 6, f"field# {text(200)}")
GROUP = (f"XGROUP CREATE {EACH} workers 0", f"XREADGROUP GROUP workers one STREAMS {EACH} >")
SHAPES = (
    string(4, 2_000_000, FLUSH),
    string(100, 1_000_000, DELETE),
    string(400, 400_000, FLUSH),
    string(2000, 100_000, EXPIRE),
    string(5000, 50_000, FLUSH),
    string(10_000, 20_000, DELETE),
    Shape("session hash", 300_000, f"HSET {EACH} {SESSION}", f"HGETALL {ANY}", EXPIRE, 1, True),
    Shape("job hash", 200_000, f"HSET {EACH} {JOB}", f"HGETALL {ANY}", DELETE, 1, True),
    Shape("hash, 6 x 200 B", 120_000, LONG_HASH, f"HGETALL {ANY}"),
    Shape(
        "hash, 2 expiring fields",
        500_000,
        f"HSETEX {EACH} EX 3600 FIELDS 2 a {text(50)} b {text(50)}",
        f"HGET {ANY} a",
    ),
    Shape(
        "hash, 1,000 x 100 B",
        1200,
        several("HSET", 50, f"{NUMBER}# {text(100)}"),
        f"HGETALL {ANY}",
        DELETE,
        20,
    ),
    Shape("hash, 200 x 20 B", 12_000, several("HSET", 200, f"field# {text(20)}"), f"HGETALL {ANY}"),
    Shape("set, 2 x 80 B", 500_000, several("SADD", 2, f"#{text(79)}"), f"SMEMBERS {ANY}"),
    Shape(
        "set, 200 x 36 B", 20_000, several("SADD", 50, f"{NUMBER}#{text(22)}"), f"SMEMBERS {ANY}", DELETE, 4
    ),
    Shape("set, 600 x 14 B", 15_000, several("SADD", 50, f"{NUMBER}#"), f"SMEMBERS {ANY}", FLUSH, 12),
    Shape("sorted set, 2 x 80 B", 500_000, several("ZADD", 2, f"# #{text(79)}"), f"ZRANGE {ANY} 0 -1"),
    Shape(
        "sorted set, 1,000 x 40 B",
        1000,
        several("ZADD", 50, f"{UNIFORM} {NUMBER}#{text(26)}"),
        f"ZRANGE {ANY} 0 -1",
        FLUSH,
        20,
    ),
    Shape("list, 20 x 100 B", 70_000, several("RPUSH", 20, text(100)), f"LRANGE {ANY} 0 -1"),
    Shape("list, 60 x 100 B", 15_000, several("RPUSH", 20, text(100)), f"LRANGE {ANY} 0 -1", FLUSH, 3),
    Shape("list, 200 x 50 B", 26_000, several("RPUSH", 20, text(50)), f"LRANGE {ANY} 0 -1", FLUSH, 10),
    Shape("list, 500 x 100 B", 3000, several("RPUSH", 50, text(100)), f"LRANGE {ANY} 0 -1", DELETE, 10),
    Shape("stream, 500 x 300 B", 1000, f"XADD {EACH} * body {text(300)}", f"XRANGE {ANY} - +", FLUSH, 500),
    Shape("stream, 5 x 300 B", 50_000, f"XADD {EACH} * body {text(300)}", f"XRANGE {ANY} - +", FLUSH, 5),
    Shape(
        "stream, 500 x 300 B, a group",
        1000,
        f"XADD {EACH} * body {text(300)}",
        f"XRANGE {ANY} - +",
        FLUSH,
        500,
        afterwards=GROUP,
    ),
    Shape(
        "stream, 5 x 300 B, a group",
        40_000,
        f"XADD {EACH} * body {text(300)}",
        f"XRANGE {ANY} - +",
        FLUSH,
        5,
        afterwards=GROUP,
    ),
    Shape(
        "stream, capped at 20 x 100 B, a group",
        50_000,
        f"XADD {EACH} MAXLEN 20 * body {text(100)}",
        f"XRANGE {ANY} - +",
        DELETE,
        70,
        afterwards=GROUP,
    ),
    Shape(
        "HyperLogLog, dense",
        15_000,
        several("PFADD", 2000, "#"),
        f"PFCOUNT {ANY}",
        afterwards=[f"PFCOUNT {EACH}"],  # the first one is a write: it stores the count
    ),
    Shape("array, 5 x 100 B", 200_000, several("ARINSERT", 5, text(100)), f"ARGET {ANY} 2", peers=["redis"]),
    Shape("array, 500 x 100 B", 2500, several("ARINSERT", 500, text(100)), f"ARGET {ANY} 2", peers=["redis"]),
    Shape("JSON, 500 B", 300_000, f'JSON.SET {EACH} $ {{"a":"{text(492)}"}}', f"JSON.GET {ANY}", peers=[]),
    Shape("Bloom filter, default", 700_000, f"BF.ADD {EACH} x", f"BF.EXISTS {ANY} x", DELETE, peers=[]),
    Shape(
        "time series, 10 samples",
        400_000,
        f"TS.ADD {EACH} 1{NUMBER} 1.5 LABELS room {text(12)}",
        f"TS.RANGE {ANY} - +",
        DELETE,
        10,
        peers=[],
    ),
)
DRIFT = ((60, 1_500_000), (2000, 70_000), (20_000, 7000), (50_000, 3000), (300, 400_000))  # bytes, keys
LIMITED = {
    "hashes of 6 x 200 B": [(LONG_HASH, 240_000)],
    "strings of 60 B, then 2, 20 and 50 KB, then 300 B": [
        (f"SET {EACH} {text(size)}", keys) for size, keys in DRIFT
    ],
    "hashes of those sizes": [(several("HSET", 6, f"# {text(size // 6)}"), keys) for size, keys in DRIFT],
}


def kernel_figure(pid: int | str, name: str) -> int:
    """A line of smaps_rollup in bytes; 0 of a process that has ended."""
    with contextlib.suppress(OSError):
        if found := re.search(
            rf"^{name}: +(\d+)", Path(f"/proc/{pid}/smaps_rollup").read_text(), re.MULTILINE
        ):
            return int(found[1]) * 1024
    return 0


def last_child(server: BenchmarkServer) -> str:
    return ["", *re.findall(r"started by pid (\d+)", server.log_tail())][-1]


def start_child(client: WireClient, command: str) -> None:
    assert not client.call(command).is_error


def take_snapshot(client: WireClient, command: str) -> None:
    """Be a replica in a diskless full synchronisation."""
    assert not client.call("REPLCONF", "capa", "eof", "rdb-only", "1").is_error
    client.send(command)
    with client.socket.makefile("rb") as stream:
        mark = next(line for line in stream if line.strip()).strip().removeprefix(b"$EOF:")
        tail = b""
        while not tail.endswith(mark):
            piece = stream.read1(1 << 20)
            assert piece, "the snapshot is incomplete"
            tail = tail[-len(mark) :] + piece


def added_bytes(server: BenchmarkServer, child: int, before: int) -> int:
    """What a running child adds to the memory of a server that had `before` resident bytes."""
    return kernel_figure(child, "Private_Dirty") + max(0, server.resident_bytes() - before)


def fork_cost(server: BenchmarkServer, shape: Shape, command: str) -> float:
    """The most memory that a child adds, as a share of the server's, while clients read.

    A page that either process writes becomes private to the child, so this is the growth of their summed Pss, without
    the error of reading two processes at different moments.
    """
    before = server.resident_bytes()
    peak = 0
    with server.client() as client, ThreadPoolExecutor(2) as pool:
        earlier = last_child(server)
        started = pool.submit(take_snapshot if command == "SYNC" else start_child, client, command)
        wait_until(lambda: last_child(server) != earlier, what="the child")
        reading = None
        child = last_child(server)
        while Path(f"/proc/{child}").exists():
            if reading is None or (reading.done() and reading.result()):
                reading = pool.submit(
                    drive, server, [shape.read], shape.keys, clients=2, pipeline=4, seconds=0.2
                )
            peak = max(peak, added_bytes(server, child, before))
            time.sleep(0.02)
        started.result()
    info = server.info()
    assert peak > 0 and info["rdb_last_bgsave_status"] == info["aof_last_bgrewrite_status"] == "ok"
    return peak / before


def returned_share(server: BenchmarkServer, shape: Shape, empty: int, growth: int) -> float:
    fill(server, [shape.removal], 1 if shape.removal == FLUSH else shape.keys)
    deadline = time.monotonic() + RETURN_S
    shares = [0.0]
    while time.monotonic() < deadline and (shares[-1] < RETURNED_LEAST or shares[-1] > shares[-2] + 0.01):
        time.sleep(0.25)
        shares.append(1 - (server.resident_bytes() - empty) / growth)
    return shares[-1]


def measure(commands: dict[str, list[str]], shape: Shape) -> tuple[list[str], list[str], list[str]]:
    """The cells of a row, the bounds that it misses, and the servers measured."""
    per_key, servers = {}, []
    for name, command in commands.items():
        if name != SUBJECT and not any(peer in name for peer in shape.peers):
            continue
        options = "--aof-use-rdb-preamble no --repl-diskless-sync-delay 0"
        if name == SUBJECT and "valkey" not in shape.peers:
            options += " --compat redis:8.8"
        with BenchmarkServer(name, command, options.split()) as server:
            server.start()
            servers.append(server.description())
            empty, counted = server.resident_bytes(), int(server.info()["used_memory"])
            fill(server, [shape.write], shape.keys, shape.times)
            for request in shape.afterwards:
                fill(server, [request], shape.keys)
            growth = server.resident_bytes() - empty
            per_key[name] = growth / shape.keys
            if name == SUBJECT:
                time.sleep(1.2)  # until free pages have been returned
                growth = server.resident_bytes() - empty
                account = (int(server.info()["used_memory"]) - counted) / growth
                forks = [fork_cost(server, shape, child) for child in ("BGSAVE", "BGREWRITEAOF", "SYNC")]
                returned = returned_share(server, shape, empty, growth)
            server.crash()
    bounds = {
        "more bytes per key than a peer": shape.must_be_leanest and per_key[SUBJECT] > min(per_key.values()),
        f"used_memory is {account:.0%} of resident growth": abs(account - 1) > ACCOUNT_TOLERANCE,
        f"a fork adds {max(forks):.0%}": max(forks) >= FORK_MOST,
        f"only {returned:.0%} returned": returned < RETURNED_LEAST,
    }
    cells = [
        shape.name,
        f"{shape.keys:,}",
        " / ".join(f"{size:,.0f}" for size in per_key.values()),
        f"{account:.0%}",
    ]
    cells += [*(f"+{cost:.0%}" for cost in forks), f"{returned:.0%} ({shape.removal.split()[0]})"]
    return cells, [f"{shape.name}: {what}" for what, is_missed in bounds.items() if is_missed], servers


def beside_better_peer(cells: Sequence[str]) -> list[float]:
    """Gossamer's share of the leaner peer's bytes per key, for those cells of that column which have a peer."""
    rows = [[int(size.replace(",", "")) for size in cell.split(" / ")] for cell in cells]
    return [ours / min(peers) for ours, *peers in rows if peers]


def summary(rows: Sequence[Sequence[str]]) -> str:
    ratios = beside_better_peer([row[HEADER.index("bytes per key")] for row in rows])
    if not ratios:
        return "No peer has these types."
    mean, lost = statistics.geometric_mean(ratios), sum(ratio > 1 for ratio in ratios)
    return (
        f"In the {len(ratios)} data sets that a peer can store, Gossamer needs **{mean:.2f}** "
        f"of the better peer's bytes per key (geometric mean), and more than that peer in {lost}."
    )


def growth_under_limit_mb(name: str, command: Sequence[str], phases: Sequence[tuple[str, int]]) -> float:
    """Peak resident growth under `maxmemory 100mb` while each request in turn is sent for so many new keys.

    NaN for a peer that refuses a write for lack of memory.
    """
    with BenchmarkServer(name, command, evicting("100mb").split()) as server, ThreadPoolExecutor(1) as pool:
        server.start()
        empty = peak = server.resident_bytes()
        for number, (request, keys) in enumerate(phases):
            filling = pool.submit(fill, server, [request.replace("application", f"generation{number}")], keys)
            while not filling.done():
                time.sleep(0.01)
                peak = max(peak, server.resident_bytes())
            if name != SUBJECT and filling.exception() and "errorstat_OOM" in server.info():
                return math.nan
            filling.result()
        return (peak - empty) / 2**20

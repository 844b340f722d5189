"""Queries on three shards beside one standalone server, with the documents of the search benchmark.

The cost of a query is its CPU time summed over the nodes. The shards coordinate in turn.
"""

import contextlib
import itertools
import random
import statistics
import struct
from concurrent.futures import ThreadPoolExecutor

from bench.machine import cpu_ns
from bench.modules import search
from bench.modules.runner import batches, exchange
from gossamer.base.crc16 import key_slot
from support.servers import ServerProcess
from support.systems.clusters import SLOTS, ClusterOfProcesses

HEADING = "Three shards | One server | Cost | At most"
SHARDS = 3
CLIENTS = (1, 16)
CALLS = 240
ROUNDS = 3  # the two sides take turns, so that a busy moment affects both
COST_MAX = 2
DIMENSIONS = 64
SERIES = 60
SAMPLES = 500


def load(single, nodes, writes):
    """Send each write to the single server, and to the shard that has its key."""
    ends = [SLOTS * (shard + 1) // SHARDS for shard in range(SHARDS)]
    writes = iter(writes)
    while some := list(itertools.islice(writes, 10_000)):
        shares = {single: some} | {node: [] for node in nodes}
        for argv in some:
            slot = key_slot(argv[1].encode())
            shares[nodes[sum(slot >= end for end in ends)]].append(argv)
        for server, share in shares.items():
            with server.client(timeout_s=300) as client:
                for batch in batches(share):
                    exchange(client, batch)


def ask(servers, commands, clients):
    """The CPU time in nanoseconds, and the replies. Each client waits for a reply before its next request."""

    def converse(number):
        return [
            connections[number][at % len(servers)].call(*commands[at])
            for at in range(number, len(commands), clients)
        ]

    with contextlib.ExitStack() as stack, ThreadPoolExecutor(clients) as pool:
        connections = [[stack.enter_context(each.client()) for each in servers] for _ in range(clients)]
        for connection in itertools.chain(*connections):
            connection.call("PING")
        before = sum(cpu_ns(each.pid) for each in servers)
        replies = list(itertools.chain(*pool.map(converse, range(clients))))
        return sum(cpu_ns(each.pid) for each in servers) - before, replies


def measure(row, single, nodes, command, clients, calls=CALLS):
    """Print the cost on the shards, relative to the single server. Returns both CPU times."""
    warming = [command() for _ in range(SHARDS)]
    for servers in (nodes, [single]):
        ask(servers, warming, 1)
    sharded_us = single_us = 0
    for _ in range(ROUNDS):
        commands = [command() for _ in range(calls // ROUNDS)]
        (sharded_ns, replies), (single_ns, expected) = (ask(s, commands, clients) for s in (nodes, [single]))
        for reply, wanted in zip(replies, expected, strict=True):  # only ties may be in another order
            assert not wanted.is_error, f"{row}: {wanted!r}"
            assert len(reply.items()) == len(wanted.items()), f"{row}: {reply!r} instead of {wanted!r}"
            assert reply.items()[0] == wanted.items()[0], f"{row}: {reply!r} instead of {wanted!r}"
        sharded_us += sharded_ns / 1000 / calls
        single_us += single_ns / 1000 / calls
    print_row(row, sharded_us, single_us)
    return sharded_us, single_us


def print_row(row, sharded_us, single_us):
    print(
        f"| {row} | {sharded_us:.1f} us | {single_us:.1f} us | {sharded_us / single_us:.2f}x | |", flush=True
    )


def vector(rng):
    return struct.pack(f"{DIMENSIONS}f", *(rng.random() for _ in range(DIMENSIONS)))


def fill(rng, words, size, single, nodes):
    flat = f"v VECTOR FLAT 6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC COSINE"
    for server in (single, *nodes):
        assert server.value("FT.CONFIG", "SET", "MAXEXPANSIONS", 100_000) == b"OK"
    for server in (single, nodes[0]):
        assert server.value(*f"FT.CREATE docs PREFIX 1 doc: SCHEMA {search.SCHEMA}".split()) == b"OK"
        assert server.value(*f"FT.CREATE vectors PREFIX 1 vec: SCHEMA {flat}".split()) == b"OK"
    load(single, nodes, search.documents(rng, words, range(size)))
    load(single, nodes, (["HSET", f"vec:{number}", "v", vector(rng)] for number in range(size // 10)))
    samples = itertools.product(range(SAMPLES), range(SERIES))
    labels = ["LABELS", "site", "a"]
    load(single, nodes, (["TS.ADD", f"s{n}", at * 1000, rng.randrange(99), *labels] for at, n in samples))


def compare(rng, words, size, single, nodes, clients):
    case = f"{size:,}, {clients} client{'s' * (clients > 1)}"
    times = [
        measure(
            f"{case}: {name}",
            single,
            nodes,
            lambda query=query: ["FT.SEARCH", "docs", *query(), "DIALECT", 2],
            clients,
        )
        for name, query in search.queries(rng, words).items()
    ]
    mean = statistics.geometric_mean(sharded_us / single_us for sharded_us, single_us in times)
    missed = " missed" * (mean > COST_MAX)
    print(f"| {case}: top ten, geometric mean | | | {mean:.2f}x | {COST_MAX}x{missed} |")
    print_row(f"{case}: top ten, one of each", *map(sum, zip(*times, strict=True)))
    nearest = ["FT.SEARCH", "vectors", "*=>[KNN 10 @v $q AS d]", *"SORTBY d RETURN 1 d DIALECT 2".split()]
    grouping = "GROUPBY 1 @category REDUCE AVG 1 @price AS mean".split()
    ranges = "TS.MRANGE - + AGGREGATION avg 60000 FILTER site=a GROUPBY site REDUCE max".split()
    others = {
        "FT.MGET of a missing key": lambda: ["FT.MGET", "docs", "missing"],
        f"KNN 10 of {size // 10:,}, FLAT": lambda: [*nearest, "PARAMS", 2, "q", vector(rng)],
        "common word, GROUPBY": lambda: [
            *("FT.AGGREGATE", "docs", words[rng.randrange(100)], "LOAD", 1, "@category"),
            *grouping,
        ],
        f"TS.MRANGE of {SERIES} series, grouped": lambda: ranges,
    }
    for name, command in others.items():
        measure(f"{case}: {name}", single, nodes, command, clients, calls=96)


def run(bench):
    rng = random.Random(1)
    words = search.vocabulary(rng)
    size = max(bench.sizes)
    with ServerProcess("gossamer") as single, ClusterOfProcesses(["gossamer"], SHARDS) as cluster:
        fill(rng, words, size, single, cluster.nodes)
        for clients in CLIENTS:
            compare(rng, words, size, single, cluster.nodes, clients)

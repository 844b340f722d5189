"""One seeded run in the test kit: queries beside writers, on HNSW graphs, while slots move and primaries switch.

Each write makes a numbered version of a document. The oracle is a standalone server that holds all recent versions side
by side, and answers the same query without its limit. A row must equal the oracle's row for a version that existed
during the query. Pages must be full and in order, and must not skip a document that stayed unchanged.
"""

import itertools
import math
import random
import struct
from collections import Counter
from dataclasses import dataclass
from unittest import mock

import gossamer
from campaigns.shards.comparing import Difference
from campaigns.shards.faults import Faults
from campaigns.shards.scheduling import Scheduler
from gossamer.base.crc16 import key_slot
from gossamer.modules.search.vectors import graph, index
from support.systems.shards import call

CREATE = "FT.CREATE i SCHEMA state TAG t TEXT n NUMERIC v VECTOR {} 6 TYPE FLOAT32 DIM 4 DISTANCE_METRIC L2"
DOCUMENTS = 700
WRITERS = 3
ALL = 5000
FILTERS = ("*", "@state:{open}", "-@state:{done}", "ope*", "-don*")
FAULTS = ("move_keys", "move_atomically", "switch_primary", "finish_moves", "add_shard")
LOAD = "LOAD 3 @id @state @plain"
RETURN = "RETURN 5 id state plain n d"
KNN = "({filter})=>[KNN~{k}~@v~$q~AS~d]"
# Each with the property that orders its rows. A tilde is a blank within an argument.
QUERIES = (
    (f"FT.SEARCH i {{filter}} {RETURN} SORTBY n {{limit}}", b"n"),
    (f"FT.SEARCH i {{filter}} {RETURN} {{limit}}", None),
    (f"FT.SEARCH i {KNN} {RETURN} SORTBY d {{limit}}", b"d"),
    (f"FT.AGGREGATE i {{filter}} {LOAD} SORTBY 1 @n {{limit}}", b"n"),
    (f"FT.AGGREGATE i {{filter}} {LOAD} SORTBY 1 @n {{limit}} APPLY @plain-@n AS zero", b"n"),
    (f"FT.AGGREGATE i {KNN} {LOAD} SORTBY 1 @d {{limit}}", b"d"),
    (f"FT.AGGREGATE i {{filter}} {LOAD} APPLY @n+1 AS m {{cursor}}", None),
    (
        "FT.HYBRID i SEARCH {filter} VSIM @v $q KNN 2 K {k} FILTER {filter} COMBINE RRF 2 WINDOW {k} "
        f"{LOAD} APPLY @n+1 AS m {{limit}}",
        None,
    ),
)


@dataclass
class Version:
    """The times of its own write and of the next one, each from sending to the reply."""

    key: str
    sent: float
    written: float = math.inf
    next_sent: float = math.inf
    replaced: float = math.inf


def rows_in(argv, reply):
    rows = reply[3] if argv[0] == "FT.HYBRID" else reply[2::2] if argv[0] == "FT.SEARCH" else reply[1:]
    return [dict(zip(row[::2], row[1::2], strict=True)) for row in rows]


def is_same(row, other):
    """A graph and a scan round distances differently."""
    distances = (float(each.get(b"d", 0)) for each in (row, other))
    return row | {b"d": 0} == other | {b"d": 0} and math.isclose(*distances, abs_tol=1e-5)


def require(condition, problem):
    if not condition:
        raise Difference(problem)


class Run:
    def __init__(self, seed, cluster, scheduler, oracle, documents):
        self.rng = random.Random(seed)
        self.cluster, self.scheduler, self.oracle, self.documents = cluster, scheduler, oracle, documents
        self.counts = Counter()
        self.faults = Faults(cluster, scheduler, self, self.counts)
        self.time = itertools.count()
        self.versions, self.current, self.writing = {}, {}, set()
        self.queries_left = 0

    def key(self):
        return f"d:{self.rng.randrange(self.documents)}"

    def vector(self):
        return struct.pack("4f", *(self.rng.random() for _ in range(4)))

    def new_version(self, key):
        number, n = next(self.time), self.rng.randrange(10**9)
        state = self.rng.choices(["open", "done"], [4, 1])[0]
        text = f"{state}{number % 150}"  # words come and go
        fields = ["id", number, "state", state, "t", text, "n", n, "plain", n, "v", self.vector()]
        self.oracle.execute("HSET", number, *fields)
        self.current[key] = self.versions[number] = Version(key, number)
        return ["HSET", key, *fields]

    def fill(self):
        call(self.cluster.nodes[0], CREATE.format("HNSW"))
        call(self.oracle, CREATE.format("FLAT"))
        for key in (f"d:{number}" for number in range(self.documents)):
            self.cluster.get_node_from_key(key).execute(*self.new_version(key))
            self.current[key].written = next(self.time)
        self.cluster.clock.shift(2)

    def write(self, key):
        faults, slot = self.faults, key_slot(key.encode())
        previous = self.current.pop(key, None) or Version(key, 0)
        previous.next_sent = next(self.time)
        deletes = self.rng.random() < 0.08 and slot not in faults.targets  # see Faults.copied
        argv = ["DEL", key] if deletes else self.new_version(key)
        node, before = faults.shards[faults.owners[slot]][0], []
        while (reply := (yield from self.scheduler.call(node, argv, before=before))).is_error:
            require(reply.raw.startswith((b"-MOVED", b"-ASK", b"-TRYAGAIN")), f"{argv[:2]}: {reply}")
            node = next(
                (each for each in self.cluster.nodes if reply.value.endswith(b":%d" % each.port)), node
            )
            before = [["ASKING"]] * reply.raw.startswith(b"-ASK")
            yield 1
        previous.replaced = next(self.time)
        if not deletes:
            self.current[key].written = previous.replaced
        self.counts["writes beside queries"] += 1

    def writer(self):
        while self.queries_left:
            if (key := self.key()) not in self.writing:
                self.writing.add(key)
                yield from self.write(key)
                self.writing.remove(key)
            yield self.rng.randrange(3)

    def ask(self, argv):
        reply = yield from self.scheduler.call(self.rng.choice(self.rng.choice(self.faults.shards)), argv)
        require(not reply.is_error, f"{argv}: {reply}")
        return reply.plain()

    def query(self, template, order):
        yield self.rng.randrange(60)
        condition, vector = self.rng.choice(FILTERS), self.vector()
        offset = self.rng.choice([0, self.documents // 4, self.documents // 2])
        size = self.rng.choice([10, self.documents // 10])

        def command(**parts):
            words = template.format(filter=condition, **parts).split()
            return [*(word.replace("~", " ") for word in words), "PARAMS", 2, "q", vector, "DIALECT", 2]

        argv = command(k=offset + size, limit=f"LIMIT {offset} {size}", cursor=f"WITHCURSOR COUNT {size}")
        began = next(self.time)
        pages = [(yield from self.ask(argv))]
        if "WITHCURSOR" in argv:
            for _ in range(2):
                pages.append((yield from self.ask(["FT.CURSOR", "READ", "i", pages[0][1]])))
            pages = [page for page, _ in pages]
        rows = [row for page in pages for row in rows_in(argv, page)]
        expected = rows_in(argv, call(self.oracle, "", *command(k=ALL, limit=f"LIMIT 0 {ALL}", cursor="")))
        try:
            require(len(rows) == size * len(pages), f"a page is short: {len(rows)} rows")
            self.check(rows, expected, began, order, offset)
        except Difference as error:
            raise Difference(f"{argv}: {error}") from None
        self.counts["right results beside writes"] += 1
        self.queries_left -= 1

    def check(self, rows, expected, began, order, offset):
        versions = self.versions
        possible = {int(row[b"id"]): row for row in expected if versions[int(row[b"id"])].replaced > began}
        numbers = [int(row[b"id"]) for row in rows]
        for number, row in zip(numbers, rows, strict=True):
            require(is_same(row, possible.get(number, {})), f"{row}, but one server: {possible.get(number)}")
        require(len({versions[number].key for number in numbers}) == len(rows), "a document appears twice")
        if order is None:
            return
        values = [float(row[order]) for row in rows]
        require(all(a <= b + 1e-5 for a, b in itertools.pairwise(values)), f"not in order: {values}")
        ranks = {number: float(row[order]) for number, row in possible.items()}
        unchanged = [n for n in ranks if versions[n].written < began and versions[n].next_sent == math.inf]
        skipped = [n for n in unchanged if values[0] < ranks[n] < values[-1] and n not in numbers]
        if order == b"d":  # HNSW is approximate
            require(len(skipped) <= len(rows) // 3, f"the neighbours {skipped} are missing")
            return
        require(not skipped, f"the unchanged versions {skipped} are missing")
        least, most = (sum(ranks[n] < values[0] for n in each) for each in (unchanged, ranks))
        require(least <= offset <= most, f"the page begins between rows {least} and {most}")

    def play_round(self, fault):
        self.queries_left = len(QUERIES)
        writers = [self.writer() for _ in range(WRITERS)]
        delay_ms = 1000 * (fault == "switch_primary")  # as long as that waits
        clients = [
            itertools.chain([delay_ms], each) for each in (*writers, *itertools.starmap(self.query, QUERIES))
        ]
        self.scheduler.run(getattr(self.faults, fault)(), *clients)
        for number in [number for number, each in self.versions.items() if each.replaced < math.inf]:
            self.oracle.execute("DEL", number)
            del self.versions[number]
        bugs = [line for node in self.cluster.nodes for line in node.log if "A bug in" in line]
        require(not bugs, bugs)


def run_writes(seed, rounds, documents=DOCUMENTS):
    """Returns what was counted. `rounds` is their number, or the name of each one's fault."""
    cluster = gossamer.Cluster(3, seed % 2, seed=seed, real_time=False, cluster_migration_barrier=9)
    scheduler = Scheduler(cluster, random.Random(f"schedule {seed}"))
    with (
        mock.patch.object(index, "GRAPH_MINIMUM", 32),  # so that small shards build graphs, and search them
        mock.patch.object(graph, "ROWS_PER_WIDTH", 1),
        mock.patch.object(graph.Graph, "walk", autospec=True, side_effect=graph.Graph.walk) as walk,
        cluster,
        gossamer.Server() as oracle,
    ):
        run = Run(seed, cluster, scheduler, oracle, documents)
        try:
            run.fill()
            for fault in run.rng.choices(FAULTS, k=rounds) if isinstance(rounds, int) else rounds:
                run.play_round(fault)
        except Exception as error:
            error.add_note("\n  ".join([f"seed {seed}, with writers, after:", *run.faults.history[-8:]]))
            raise
        run.counts["searches of graphs"] += walk.call_count
    return run.counts

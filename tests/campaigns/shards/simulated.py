"""One seeded run in the test kit: rounds of writes, each followed by concurrent queries during one fault."""

import random
from collections import Counter
from functools import partial

import gossamer
from campaigns.shards.comparing import UNAVAILABLE, Difference, check, conversation, converse
from campaigns.shards.faults import Faults
from campaigns.shards.scheduling import Scheduler
from campaigns.shards.workload import DOCUMENTS, Workload
from gossamer.base.crc16 import key_slot
from support.wire import encode, parse_one

MODES = ({}, {"compat": "redis:8.8"}, {"compat": "valkey:9.1"})
TOPOLOGIES = (
    {"replicas": 1},
    {"replicas": 0, "appendonly": True},
    {"replicas": 2, "durability": "quorum"},
    {"replicas": 1, "cluster_require_full_coverage": False},
)
CLIENTS = 4
QUERIES = 4  # that each client sends at least in a round
WRITES = 12


class Run:
    def __init__(self, seed, cluster, scheduler, single, documents):
        self.rng = random.Random(seed)
        self.cluster, self.scheduler, self.single = cluster, scheduler, single
        self.counts = Counter()
        self.workload = Workload(self.rng, documents)
        self.faults = Faults(cluster, scheduler, self.workload, self.counts)
        self.is_disturbed = False

    def expected(self, protocol, *argv):
        with self.single.connect() as sock:
            sock.sendall(encode(["HELLO", protocol]))
            sock.recv(1 << 20)
            sock.sendall(encode(argv))
            return parse_one(b"".join(sock.inbox))

    def define(self, commands):
        for argv in commands:
            node = self.rng.choice(self.cluster.primaries)
            reply = yield from self.scheduler.call(node, argv)
            check(argv, [reply.raw], [self.expected(2, *argv).raw], f"on {node}")
            self.faults.note("definitions", f"{argv[:5]} on {node}")

    def write(self, commands):
        faults = self.faults
        for argv in commands:
            key = argv[1].encode()
            if argv[0] == "DEL" and key in faults.copied:
                continue
            slot = key_slot(key)
            reply = yield from self.scheduler.call(faults.primary(faults.owners[slot]), argv)
            if reply.raw.startswith(b"-ASK"):
                target = faults.primary(faults.targets[slot])
                reply = yield from self.scheduler.call(target, argv, before=[["ASKING"]])
            check(argv, [reply.raw], [self.expected(2, *argv).raw])

    def query(self):
        faults, scheduler = self.faults, self.scheduler
        argv, protocol = self.workload.query(), self.rng.choice([2, 3])
        began_ms, outages, is_healthy, asked = scheduler.now_ms(), faults.outages, True, []
        steps, reply = conversation(argv), None
        try:
            while True:
                command = steps.send(reply)
                node = self.rng.choice([node for shard in faults.shards for node in shard if node.is_running])
                asked.append(node)
                is_healthy &= node.is_ok
                reply = yield from scheduler.call(node, command, protocol)
        except StopIteration as end:
            found = end.value
        is_healthy &= faults.outages == outages and outages % 2 == 0
        is_cursor_lost = len(asked) > 1 and found[-1].startswith(b"-Cursor")
        expected = converse(argv, partial(self.expected, protocol))
        if not is_healthy and (found[-1].startswith(UNAVAILABLE) or is_cursor_lost):
            self.counts["errors during an outage"] += 1
            found.pop()
            expected = expected[: len(found)]
        else:
            self.counts["equal errors" if found[-1].startswith(b"-") else "equal results"] += 1
        times = f"from {began_ms % 10**7} to {scheduler.now_ms() % 10**7} ms"
        check(argv, found, expected, f"RESP{protocol} on {asked} {times}")

    def client(self):
        began_ms = self.scheduler.now_ms()
        for _ in range(QUERIES):
            yield self.rng.randrange(10)
            yield from self.query()
        while self.is_disturbed:
            yield self.rng.randrange(10 + (self.scheduler.now_ms() - began_ms) // 2)
            yield from self.query()

    def disturb(self, fault):
        self.is_disturbed = True
        yield from fault
        self.is_disturbed = False

    def fill(self):
        self.scheduler.run(self.define(self.workload.first_definitions()))
        self.scheduler.run(self.write(self.workload.first_writes()))
        for index in ("hashes", "json"):  # or else both sides would only give the same errors
            assert self.single.execute("FT.SEARCH", index, "*")[0] > 0

    def play_round(self, fault):
        self.scheduler.run(self.write([self.workload.write() for _ in range(WRITES)]))
        if self.rng.random() < 0.4:
            commands = self.workload.definitions()
            self.scheduler.run(self.define(argv for argv in commands if argv[0].startswith("FT.")))
            self.scheduler.run(self.write(argv for argv in commands if not argv[0].startswith("FT.")))
        self.scheduler.run(self.disturb(fault), *(self.client() for _ in range(CLIENTS)))


def run_seed(seed, rounds, documents=DOCUMENTS):
    """Returns what was counted. `rounds` is their number, or the name of each one's fault."""
    mode = MODES[seed % len(MODES)]
    options = mode | TOPOLOGIES[seed % len(TOPOLOGIES)]
    options["cluster_migration_barrier"] = 9  # Faults relies on each replica staying in its shard
    cluster = gossamer.Cluster(3, seed=seed, real_time=False, **options)
    scheduler = Scheduler(cluster, random.Random(f"schedule {seed}"))
    with cluster, gossamer.Cluster(1, 0, seed=seed, real_time=False, **mode) as single:
        run = Run(seed, cluster, scheduler, single.nodes[0], documents)
        try:
            run.fill()
            for name in ["choose"] * rounds if isinstance(rounds, int) else rounds:
                run.play_round(getattr(run.faults, name)())
                if bugs := [line for node in cluster.nodes for line in node.log if "A bug in" in line]:
                    raise Difference(bugs[0])
        except Exception as error:
            error.add_note("\n  ".join([f"seed {seed}, {options}, after:", *run.faults.history[-8:]]))
            raise
    return run.counts

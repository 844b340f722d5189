"""Interleaves a forkless snapshot with every kind of change, and compares it with the data at its start."""

import random
import re
import shlex

from gossamer.engine.interfaces import MigrationTarget, MigrationTargets
from gossamer.keyspace.defrag import Defragmenter
from interop.writes import CONSTANTS, ON_EVERYTHING, ON_KEYS, SEEDS, cases, library
from sim.snapshots.machine import Machine, differences

MODULE_SEEDS = {
    "json": ["""JSON.SET :json $ '{"n":2,"s":"a","b":true,"a":[1,2,3]}'"""],
    "bloom": ["BF.ADD :bloom a"],
    "cuckoo": ["CF.ADD :cuckoo a"],
    "sketch": ["CMS.INITBYDIM :sketch 20 3", "CMS.INCRBY :sketch a 2"],
    "sketch2": ["CMS.INITBYDIM :sketch2 20 3"],
    "topk": ["TOPK.RESERVE :topk 3"],
    "digest": ["TDIGEST.CREATE :digest", "TDIGEST.ADD :digest 1 2"],
    "digest2": ["TDIGEST.CREATE :digest2"],
    "series": ["TS.ADD :series 10 1"],
    "series2": ["TS.CREATE :series2"],
    # A write to the source changes the destination, which the command does not name.
    "source": ["TS.CREATE :source", "TS.CREATE :to", "TS.CREATERULE :source :to AGGREGATION sum 10",
               "TS.ADD :source 2 1"],
    "vectors": ["VADD :vectors VALUES 2 1 2 a", "VADD :vectors VALUES 2 2 1 b"],
    "words": ["FT.SUGADD :words hello 1"],
    "index": ["FT.CREATE :index PREFIX 1 :doc SCHEMA t TEXT", "HSET :doc t fox", "FT.ALIASADD :alias :index"],
}  # fmt: skip
MODULE_WRITES = """
JSON.(SET|MERGE|MSET|NUMINCRBY|NUMMULTBY|NUMPOWBY) :json $.n 3; JSON.(DEL|FORGET|CLEAR|ARRPOP) :json $.a
JSON.TOGGLE :json $.b; JSON.STRAPPEND :json $.s '"b"'; JSON.ARRAPPEND :json $.a 4; JSON.ARR(INSERT|TRIM) :json $.a 1 1
BF.(ADD|MADD) :bloom b; BF.INSERT :bloom ITEMS b; BF.RESERVE :new 0.1 10; BF.LOADCHUNK :new 1 $bloom
CF.(ADD|ADDNX) :cuckoo b; CF.(INSERT|INSERTNX) :cuckoo ITEMS b; CF.DEL :cuckoo a; CF.COMPACT :cuckoo
CF.RESERVE :new 10; CF.LOADCHUNK :new 1 $cuckoo
CMS.INITBYDIM :new 9 2; CMS.INITBYPROB :new 0.1 0.1; CMS.INCRBY :sketch a 1; CMS.MERGE :sketch2 1 :sketch
TOPK.RESERVE :new 2; TOPK.ADD :topk a; TOPK.INCRBY :topk a 2
TDIGEST.CREATE :new; TDIGEST.RESET :digest; TDIGEST.ADD :digest 9; TDIGEST.MERGE :digest2 1 :digest
TS.CREATE :new; TS.ALTER :series RETENTION 500; TS.(ADD|MADD) (:series|:source) 50 2; TS.DEL (:series|:source) 0 99
TS.(INCRBY|DECRBY) :series 1 TIMESTAMP 50; TS.CREATERULE :series :series2 AGGREGATION avg 5; TS.DELETERULE :source :to
RENAME :source :new; SINTERSTORE :series :new
VADD :vectors VALUES 2 3 3 c; VREM :vectors a; VSETATTR :vectors a {}
FT.SUGADD :words help 1; FT.SUGDEL :words hello; FT.DICT(ADD|DEL) :dictionary a
FT.(CREATE|_CREATEIFNX) :new PREFIX 1 :new SCHEMA t TEXT; FT.(ALTER|_ALTERIFNX) :index SCHEMA ADD n NUMERIC
FT.(DROPINDEX|_DROPINDEXIFX) :index DD; FT.(DROP|_DROPIFX) :index; FT.DEL :index :doc; FT.SYNUPDATE :index g a b
FT.(ALIASADD|_ALIASADDIFNX|ALIASUPDATE) :new :index; FT.(ALIASDEL|_ALIASDELIFX) :alias
"""
ALL_SEEDS = SEEDS | MODULE_SEEDS | {"alias": MODULE_SEEDS["index"]}
KEY_CASES = cases(ON_KEYS) + cases(MODULE_WRITES)
LARGE_ELEMENTS = 70


class Accepting(MigrationTarget):
    def send(self, data, timeout_ms):
        pass

    def read_line(self, timeout_ms):
        return b"+OK"


class Targets(MigrationTargets):
    def connect(self, host, port, timeout_ms):
        return Accepting()


def command_name(case):
    first, second = case.lower().split()[:2]
    return f"{first}|{second}" if first in ("xgroup", "function", "bless", "himport") else first


class Run:
    """One seed. `accepted` collects the commands that ran without an error while the snapshot was capturing."""

    def __init__(self, seed, key_cases, compresses=False):
        self.rng = random.Random(seed)
        self.machine = Machine(by_slot=seed % 2 == 1, maxmemory_policy="allkeys-lru")
        self.compresses = compresses
        if compresses:
            self.machine.do("CONFIG", "SET", "value-compression", "yes", "debug-compress-at-once", "yes")
        self.machine.engine.backends.migration_targets = Targets()
        self.machine.client.client.deny_blocking = True
        self.constants = CONSTANTS | {"$target": 1}
        self.cases = self.rng.sample(key_cases, len(key_cases))
        self.accepted = set()
        self.prefix = "{tag}" if seed % 4 == 1 else ""  # one table, which is divided
        self.defragmenter = Defragmenter(self.machine.engine.keyspace)

    def call(self, case, line):
        names = re.findall(r":(\w+)", case)

        def spelled(word):
            if word in ("$dump", "$digest"):
                return self.machine.client.call(word[1:], spelled(":" + names[0])).value
            return f"{self.prefix}{case} {word}" if word.startswith(":") else self.constants.get(word, word)

        return self.machine.client.call(*map(spelled, shlex.split(line)))

    def create_keys(self, case):
        for name in re.findall(r":(\w+)", case):
            for line in ALL_SEEDS.get(name, []):
                self.call(case, line)

    def fill(self):
        do = self.machine.do
        do("FUNCTION", "LOAD", library("first"))
        for family in ("bloom", "cuckoo"):
            prefix = family[0].upper() + "F."
            do(prefix + "ADD", family, "a")
            self.constants["$" + family] = do(prefix + "SCANDUMP", family, 0)[1]
        for case in self.cases:
            self.create_keys(case)
        for index in (3, 2, 1, 0):
            do("SELECT", index)
            do("DEBUG", "POPULATE", 200, self.prefix + "plain")
            for n in range(10):
                do("SET", f"{self.prefix}due:{n}", "v", "PX", 5)
                do("SET", f"{self.prefix}cached:{n}", "v", "EX", 5000)
                for key in (f"{self.prefix}fields:{n}", f"{self.prefix}read:{n}"):
                    do("HSET", key, "a", 1, "b", 2)
                    do("HPEXPIRE", key, 5, "FIELDS", 1, "a")
                do("SADD", f"{self.prefix}members:{n}", "a", "b")
                do("SPEXPIRE", f"{self.prefix}members:{n}", 5, "MEMBERS", 1, "a")
        for n in range(5):
            do("PFADD", f"{self.prefix}count:{n}", "a")
            for name in ("changed", "removed"):
                elements = [bytes([65 + each]) * 1000 for each in range(LARGE_ELEMENTS)]
                do("SADD", f"{self.prefix}{name}:{n}", *elements)

    # -- changes that are no write commands, or affect many keys ------------------------------------------

    def count(self):
        for n in range(5):
            self.machine.do("PFCOUNT", f"{self.prefix}count:{n}")

    def expire(self):
        machine = self.machine
        machine.clock.advance_ms(10)
        for n in range(10):
            machine.do("HGETALL", f"{self.prefix}read:{n}")
        machine.expiry.sweep(1000)

    def evict(self):
        self.machine.do("CONFIG", "SET", "maxmemory-policy", "volatile-lru")
        for _ in range(20):
            self.machine.evictor.evict_one()

    def change_large(self):
        machine = self.machine
        for n in range(5):
            machine.unheld("SPOP", f"{self.prefix}changed:{n}", 3)
            if machine.client.client.db.locate(f"{self.prefix}removed:{n}".encode()):
                machine.client.client.db.discard_found()  # as eviction does
        machine.free_lazily()

    def grow_and_shrink(self):
        do = self.machine.do
        do("SELECT", 1)
        count = 4200 if self.prefix else 600
        do("DEBUG", "POPULATE", count, self.prefix + "more")
        self.machine.step(3)
        do("SELECT", 2)
        do("DEL", *[f"{self.prefix}plain:{n}" for n in range(190)])
        do("SELECT", 0)

    def swap_and_flush(self):
        do = self.machine.do
        if self.machine.engine.keyspace.is_by_slot():
            do("SELECT", 3)
        else:
            do("SWAPDB", 3, 5)
            do("SELECT", 5)
        do("MSET", *[word for n in range(20) for word in (f"{self.prefix}plain:{n}", "swapped")])
        do("FLUSHDB", self.rng.choice(["SYNC", "ASYNC"]))
        do("MSET", *[word for n in range(40) for word in (f"{self.prefix}plain:{n}", "flushed")])
        do("SELECT", 0)
        self.machine.free_lazily()

    def load_more(self):
        other = Machine()
        other.do("DEBUG", "POPULATE", 30, self.prefix + "loaded")
        other.do("SAVE")
        self.machine.disk.files["dump.rdb"] = other.disk.files["dump.rdb"]
        self.machine.do("DEBUG", "RELOAD", "NOSAVE", "NOFLUSH", "MERGE")

    def defragment(self):
        self.defragmenter.start(1 << 24, 1 << 24)
        while self.defragmenter.step():
            if self.rng.random() < 0.02:
                self.machine.step()

    def convert(self):
        """Expand every value and compress it again, while the snapshot advances."""
        machine = self.machine
        compression = machine.engine.compression
        for setting in ("no", "yes"):
            machine.do("CONFIG", "SET", "value-compression", setting)
            compression.current_pass.start()
            while compression.current_pass.is_running:
                compression.current_pass.step()
                if self.rng.random() < 0.002:
                    machine.step()
            assert (machine.engine.keyspace.databases[0].compressed.count > 0) == (setting == "yes")

    # -- the run ------------------------------------------------------------------------------------------

    def run_case(self, case):
        reply = self.call(case, case)
        if (
            reply.is_error
        ):  # `evict` may have taken its key; which keys it takes depends on the process's hash seed
            self.create_keys(case)
            reply = self.call(case, case)
        if not reply.is_error and self.machine.jobs.forkless.is_capturing:
            self.accepted.add(command_name(case))

    def violations(self):
        machine, rng = self.machine, self.rng
        self.fill()
        wanted = machine.saved_now()
        machine.do("BGSAVE")
        events = [lambda case=case: self.run_case(case) for case in self.cases]
        others = (
            self.count,
            self.expire,
            self.evict,
            self.change_large,
            self.grow_and_shrink,
            self.swap_and_flush,
        )
        for event in (*others, self.load_more, self.defragment, *[self.convert] * self.compresses):
            events.insert(rng.randint(0, len(events) // 2), event)
        for event in events:
            event()
            machine.step(rng.random() < 0.1)
        # FLUSHALL ends a save, so it is given to an AOF rewrite.
        for case in cases(ON_EVERYTHING):
            if not case.startswith("FLUSHALL"):
                machine.do("FUNCTION", "LOAD", "REPLACE", library("first"))
                self.run_case(case)
        machine.finish()
        found = differences(wanted, machine.saved())
        machine.do("SET", "again", 1)
        wanted = machine.saved_now()
        machine.do("BGREWRITEAOF")
        machine.step(rng.randrange(3))
        self.run_case(rng.choice(["FLUSHALL SYNC", "FLUSHALL ASYNC"]))
        machine.free_lazily()
        machine.finish()
        return found + differences(wanted, machine.base())


def violations(seed, key_cases=KEY_CASES):
    try:
        return [f"differs: {name}" for name in Run(seed, key_cases).violations()]
    except Exception as error:
        return [repr(error)]

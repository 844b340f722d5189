"""Seeded random commands give the replies and the bytes of Redis Stack."""

import random
import struct

import pytest

from support.servers import start_gossamer
from support.twins import check_replication

pytestmark = pytest.mark.processes

REDUCERS = ["min", "max", "sum", "avg", "count", "range", "std.p", "std.s", "var.p", "var.s"]
AGGREGATORS = [*REDUCERS, "first", "last", "twa"]
POLICIES = ["block", "first", "last", "min", "max", "sum"]


def maybe(rng, text, chance=0.3):
    return text if rng.random() < chance else ""


def range_options(rng, now, aggregators, reverse=False):
    """In reverse, Redis Stack answers EMPTY with garbage, and swaps `first` and `last`."""
    start = rng.randrange(now + 1)
    words = [start, start + rng.randrange(now + 1), maybe(rng, f"COUNT {rng.randint(1, 9)}")]
    aggregator = rng.choice(aggregators)
    if aggregator != "twa":
        words.append(maybe(rng, "FILTER_BY_VALUE -3 8"))
        words.append(maybe(rng, "FILTER_BY_TS " + " ".join(map(str, range(start, start + 60, 2))), 0.1))
    if rng.random() < 0.7:
        words.append(maybe(rng, f"ALIGN {rng.choice(['-', '+', 3])}"))
        words.append(f"AGGREGATION {aggregator} {rng.choice([3, 10, 45])}")
        words += [maybe(rng, f"BUCKETTIMESTAMP {rng.choice('-+~')}"), maybe(rng, "" if reverse else "EMPTY")]
        if aggregator == "twa" and words[-1]:
            del words[-2]  # with both options, Redis Stack can omit the last bucket
    return " ".join(map(str, words))


def test_chunks_have_the_same_bytes(twins, seed):
    rng = random.Random(seed)
    time = 0
    for _ in range(150):
        time += rng.choice([10, 10, 1 + rng.getrandbits(rng.randrange(56))])
        wild = struct.unpack("<d", struct.pack("<Q", rng.getrandbits(62) | rng.getrandbits(1) << 63))[0]
        value = rng.choice([1, 1, 1 + 2**-52, rng.randrange(99), rng.randrange(999) / 100, wild])
        twins.same(f"TS.ADD s {time} {value}")
    written = twins.both("DUMP", "s")
    twins.exchange("s")
    assert twins.both("DUMP", "s") == written
    twins.both("HELLO", 2)
    ours, theirs = twins.both("TS.RANGE", "s", "-", "+")
    assert ours.plain() == theirs.plain()


def test_random_commands(twins, seed):
    rng = random.Random(seed)
    for key in "abc":
        settings = (
            f"DUPLICATE_POLICY {rng.choice(POLICIES)} {maybe(rng, 'UNCOMPRESSED')} {maybe(rng, 'IGNORE 9 5')}"
        )
        labels = f"all 1 group {rng.randrange(2)} {maybe(rng, 'rare x')}"
        twins.same(
            f"TS.CREATE {key} CHUNK_SIZE 64 {'RETENTION 99' * (key == 'c')} {settings} LABELS {labels}"
        )
    for now in range(50, 500, 4):
        key, value, time = (
            rng.choice("abc"),
            rng.randint(-40, 40) / 4,
            rng.choice([now, rng.randint(50, now)]),
        )
        twins.same(f"TS.ADD {key} {time} {value} {maybe(rng, 'ON_DUPLICATE ' + rng.choice(POLICIES))}")
        writes = [f"TS.INCRBY {key} 2 TIMESTAMP {time}", f"TS.MADD a {time} 1 b {now} 2 missing 1 1"]
        twins.same(rng.choice([*writes, f"TS.DEL a {time} {time + rng.randrange(30)}", f"TS.GET {key}"]))
        twins.same(f"TS.RANGE {key} {range_options(rng, now, AGGREGATORS)}")
        twins.same(f"TS.REVRANGE {key} {range_options(rng, now, [*REDUCERS, 'twa'], True)}")
        labels = rng.choice(["", "WITHLABELS", "SELECTED_LABELS rare group"])
        filters = "all=1 " + rng.choice(["", "rare=", "rare!=", "group=(0,7)", "group!=0", "rare!=(x,y)"])
        grouping = maybe(rng, f"GROUPBY group REDUCE {rng.choice(REDUCERS)}")
        query = f"TS.M{maybe(rng, 'REV')}RANGE {range_options(rng, now, REDUCERS, True)} {labels}"
        query += f" FILTER {filters} {grouping}"
        twins.same(
            rng.choice([query, query, f"TS.MGET {labels} FILTER {filters}", f"TS.QUERYINDEX {filters}"])
        )
        if rng.random() < 0.1:
            twins.exchange(key)


def compaction_writes(rng, aggregators):
    """Late changes come only without `twa`, whose neighbouring buckets Redis Stack does not update."""
    yield f"TS.CREATE source RETENTION {rng.choice([0, 70])} CHUNK_SIZE 64 DUPLICATE_POLICY sum LABELS all 1"
    for name in aggregators:
        yield f"TS.CREATE to:{name} LABELS all 1"
        yield f"TS.CREATERULE source to:{name} AGGREGATION {name} {rng.choice([7, 30])} {rng.randrange(5)}"
    now = 50
    for _ in range(60):
        now += rng.choice([1, 2, 3, 25])
        yield f"TS.ADD source {now} {rng.randint(-40, 40) / 4}"
        past = rng.randrange(50, now)
        if "twa" not in aggregators and rng.random() < 0.3:
            yield rng.choice([f"TS.ADD source {past} 3", f"TS.DEL source {past} {min(past + 40, now - 1)}"])


def test_compaction(twins, seed):
    aggregators = AGGREGATORS if seed % 3 == 0 else AGGREGATORS[:-1]
    for step, line in enumerate(compaction_writes(random.Random(seed), aggregators)):
        twins.same(line)
        for name in aggregators if step > 26 else ():
            twins.same(f"TS.RANGE to:{name} - + LATEST")


def test_replication_both_ways(stack):
    writes = [
        *compaction_writes(random.Random(1), AGGREGATORS),
        "RENAME source moved",
        "DEL to:min",
        "TS.ADD moved * 1",
    ]
    reads = ["TS.MRANGE - + LATEST WITHLABELS FILTER all=1"]
    with start_gossamer("redis:7.2") as ours:
        check_replication(stack, ours, writes, reads)
        check_replication(ours, stack, [*writes, "TS.INCRBY new 1 LABELS all 1"], reads)


def test_redis_restores_series_with_rules(twins, seed):
    for line in compaction_writes(random.Random(seed), ["avg"]):
        twins.same(line)
    twins.theirs.call("FLUSHALL")
    for key in ("source", "to:avg"):
        twins.theirs.call("RESTORE", key, 0, twins.ours.answer("DUMP", key))
    twins.same("TS.ADD source 9000 1")
    twins.same("TS.MRANGE - + FILTER all=1")

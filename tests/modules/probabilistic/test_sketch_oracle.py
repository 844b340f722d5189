"""Seeded random commands give the replies and the bytes of Redis Stack."""

import random

import pytest

from support.servers import start_gossamer
from support.twins import check_replication

pytestmark = pytest.mark.processes


def items(rng, most=1, suffix=""):
    numbers = [rng.randrange(rng.choice([10, 150])) for _ in range(rng.randint(1, most))]
    return " ".join(f"{'é' * (n % 11)}{n}" + suffix.format(rng.randrange(9)) for n in numbers)


def bloom(rng):
    scaling = rng.choice(["", "NONSCALING", "EXPANSION 1", "EXPANSION 3"])
    yield f"BF.RESERVE bloom {rng.choice([0.3, 0.01, 1e-9])} {rng.randint(1, 60)} {scaling}"
    for _ in range(60):
        yield f"BF.{rng.choice(['ADD', 'EXISTS'])} bloom {items(rng)}"
        yield f"BF.{rng.choice(['MADD bloom', 'MEXISTS bloom', 'INSERT bloom ITEMS'])} {items(rng, 5)}"
        yield rng.choice(["BF.INFO bloom", "BF.INFO bloom items", "BF.CARD bloom", "BF.DEBUG bloom"])


def cuckoo(rng):
    options = f"BUCKETSIZE {rng.randint(1, 4)} MAXITERATIONS {rng.randint(1, 9)} EXPANSION {rng.randrange(3)}"
    yield f"CF.RESERVE cuckoo {rng.randint(8, 40)} {options}"
    for _ in range(60):
        yield f"CF.{rng.choice(['ADD', 'ADDNX', 'EXISTS', 'COUNT'])} cuckoo {items(rng)}"
        yield f"CF.{rng.choice(['INSERT', 'INSERTNX'])} cuckoo ITEMS {items(rng, 3)}"
        yield f"CF.DEL cuckoo {items(rng)}"
        yield f"CF.{rng.choice(['INFO', 'DEBUG'] * 9 + ['COMPACT'])} cuckoo"


def count_min(rng):
    accuracy = f"{rng.uniform(0.01, 0.3)} {rng.choice([0.125, 0.01, 0.6])}"
    yield from (f"CMS.INITBYPROB {key} {accuracy}" for key in ("count_min", "other"))
    for _ in range(40):
        yield f"CMS.INCRBY {rng.choice(['count_min', 'other'])} {items(rng, 4, ' {}')}"
        yield f"CMS.QUERY count_min {items(rng, 4)}"
        yield rng.choice(
            ["CMS.INFO count_min", f"CMS.MERGE count_min 2 count_min other WEIGHTS 1 {rng.randint(-1, 3)}"]
        )


def top_k(rng):
    """With these two rates of decay, chance plays no part."""
    yield f"TOPK.RESERVE top_k {rng.randint(1, 12)} {rng.randint(4, 50)} 3 {rng.choice([1, 1e-30])}"
    for _ in range(60):
        yield rng.choice([f"TOPK.ADD top_k {items(rng, 5)}", f"TOPK.INCRBY top_k {items(rng, 3, ' {}')}"])
        yield f"TOPK.{rng.choice(['QUERY', 'COUNT'])} top_k {items(rng, 5)}"
        yield "TOPK.LIST top_k WITHCOUNT"


def t_digest(rng):
    """Reads come last, since in Redis they change the digest."""
    for key in ("first", "second"):
        yield f"TDIGEST.CREATE {key} COMPRESSION {rng.choice([5, 20, 100])}"
        yield f"TDIGEST.ADD {key} " + " ".join(str(rng.gauss(0, 9)) for _ in range(rng.choice([2, 30, 900])))
        yield f"TDIGEST.INFO {key}"
    yield "TDIGEST.MERGE t_digest 2 first second"
    for _ in range(20):
        yield f"TDIGEST.QUANTILE t_digest 0 {rng.random()} 1"
        yield f"TDIGEST.{rng.choice(['CDF', 'RANK', 'REVRANK'])} t_digest {rng.gauss(0, 12)}"
        yield f"TDIGEST.{rng.choice(['BYRANK', 'BYREVRANK'])} t_digest 0 1 2 {rng.randrange(99)}"
        yield f"TDIGEST.TRIMMED_MEAN t_digest {rng.random()} {rng.random()}"


@pytest.mark.parametrize("workload", [bloom, cuckoo, count_min, top_k, t_digest])
def test_random_commands(twins, seed, workload):
    for step, line in enumerate(workload(random.Random(seed))):
        twins.same(line)
        if step % 50 == 0 and workload not in (top_k, t_digest):
            twins.exchange(workload.__name__)
    prefix = {bloom: "BF", cuckoo: "CF"}.get(workload)
    cursor = 0
    while prefix and (cursor := twins.same(f"{prefix}.SCANDUMP {workload.__name__} {cursor}").plain()[0]):
        pass


def test_digests_are_exchanged(twins, seed):
    twins.same("TDIGEST.CREATE d")
    for size in (2, 3, seed % 9 + 1):
        twins.same("TDIGEST.ADD d " + " ".join(map(str, range(size))))
        twins.exchange("d")
        for command in ("QUANTILE", "CDF", "RANK", "REVRANK"):
            twins.same(f"TDIGEST.{command} d 0 0.3 0.5 1")


def test_a_full_digest_keeps_working_in_redis(twins, seed):
    twins.both("TDIGEST.CREATE", "d", "COMPRESSION", 10)
    twins.both("TDIGEST.ADD", "d", *range(67 + seed))
    twins.exchange("d")
    twins.same("TDIGEST.ADD d -5 2 3 1000")
    twins.same("TDIGEST.REVRANK d -6 -5 1000")


def test_replication_both_ways(stack):
    workloads = [workload(random.Random(7)) for workload in (bloom, cuckoo, count_min, top_k)]
    writes = [line for lines in zip(*workloads, strict=False) for line in lines]
    writes = ["TDIGEST.CREATE d", "TDIGEST.ADD d 4 2", *writes, "TDIGEST.ADD d 3", "TDIGEST.MERGE e 2 d d"]
    reads = [f"{scan} {cursor}" for scan in ("BF.SCANDUMP bloom", "CF.SCANDUMP cuckoo") for cursor in (0, 1)]
    reads += ["CMS.QUERY count_min 0 11", "TOPK.LIST top_k WITHCOUNT", "TDIGEST.BYRANK e 0 2 5 6"]
    with start_gossamer("redis:7.2") as ours:
        check_replication(stack, ours, writes, reads)
        check_replication(ours, stack, writes, reads)

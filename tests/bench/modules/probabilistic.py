"""The probabilistic types: one item a command, and batches of 100."""

import random

CALLS = 10_000
SETUP = ["BF.RESERVE b 0.01 1000000", "CF.RESERVE c 1000000", "CMS.INITBYDIM m 2000 5"]
SETUP += ["TOPK.RESERVE t 50 400 5 0.9", "TDIGEST.CREATE d"]


def run(bench):
    rng = random.Random(1)

    def commands(start, items, *end):
        for _ in range(CALLS if items == 1 else CALLS // 20):
            yield *start.split(), *(rng.randrange(10**9) for _ in range(items)), *end

    with bench.servers() as pair:
        pair.load(line.split() for line in SETUP)
        for start in ("BF.ADD b", "BF.EXISTS b", "CF.ADD c", "TOPK.ADD t", "TDIGEST.ADD d"):
            pair.measure(start[:-2], commands(start, 1))
        pair.measure("CMS.INCRBY", commands("CMS.INCRBY m", 1, 1))
        for start in ("BF.MADD b", "TDIGEST.ADD d"):
            pair.measure(f"{start[:-2]}, 100 items", commands(start, 100))
        pair.measure("TDIGEST.QUANTILE", [("TDIGEST.QUANTILE", "d", "0.99")] * CALLS)
        pair.mark_memory()
        pair.load(("BF.ADD", f"small:{number}", "item") for number in range(CALLS))
        pair.memory("10,000 default Bloom filters")

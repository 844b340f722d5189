"""Time series: readings with one decimal, a second apart."""

import random

SERIES = 20
SAMPLES = 2000


def run(bench):
    rng = random.Random(1)

    def samples(second):
        return [(f"s{number}", second * 1000, f"{rng.gauss(20, 2):.1f}") for number in range(SERIES)]

    queries = {
        "TS.GET": ("TS.GET s0", 10_000),
        "TS.RANGE, 100 samples": ("TS.RANGE s0 500000 599000", 300),
        "TS.RANGE, 2,000 samples in 34 averages": ("TS.RANGE s0 - + AGGREGATION avg 60000", 500),
        "TS.MRANGE, the same of 20 series, grouped": (
            "TS.MRANGE - + AGGREGATION avg 60000 FILTER site=a GROUPBY site REDUCE max",
            50,
        ),
    }
    with bench.servers() as pair:
        pair.load(("TS.CREATE", f"s{number}", "LABELS", "site", "a") for number in range(SERIES))
        pair.load([("TS.ADD", "warm", 1, 1), ("TS.MGET", "FILTER", "site=a")])
        half = SAMPLES // 2
        pair.measure("TS.ADD", (("TS.ADD", *sample) for second in range(half) for sample in samples(second)))
        pair.measure("TS.MADD, 20 samples", (sum(samples(at), ("TS.MADD",)) for at in range(half, SAMPLES)))
        for row, (query, calls) in queries.items():
            pair.measure(row, [query.split()] * calls)
        pair.mark_memory()
        pair.load(("TS.ADD", f"new:{n}", 1, 1, "LABELS", "site", "b", "id", n) for n in range(10_000))
        pair.memory("10,000 series with one sample and two labels")

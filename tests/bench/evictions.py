"""The part `evictions`: the speed of GET and of evicting SET, under each eviction policy."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import median

from bench import production, report
from bench.generator import text
from bench.loads import ANY, EACH, Load, strings
from bench.machine import SUBJECT, VALKEY

PIPELINE = 16
LEAST_RATIO = 1.0
BOUNDED = ("allkeys-weighted", "allkeys-lru")
OTHERS = (
    "allkeys-lfu", "allkeys-lrm", "allkeys-random",
    "volatile-weighted", "volatile-lru", "volatile-lfu", "volatile-lrm", "volatile-random", "volatile-ttl",
)  # fmt: skip
GET = Load("GET 200 B", [f"GET {ANY}"], strings(200), directives="--maxmemory 2gb")
SET = Load("SET 1 KB", strings(1000, ANY), strings(1000), 10**7, "--maxmemory 200mb", 250_000)
# As `redis-benchmark -t set -d 1024 -r 10000000`.
SIZED_SETS = tuple(
    Load(
        f"SET 1 KB without a TTL, {limit}",
        [f"SET {ANY} {text(1024)}"],
        [f"SET {EACH} {text(1024)}"],
        10**7,
        f"--maxmemory {limit}",
        filled_keys,
    )
    for limit, filled_keys in (("100mb", 125_000), ("2gb", 2_200_000))
)


@dataclass(frozen=True)
class Case:
    load: Load
    policy: str

    @property
    def name(self) -> str:
        return f"{self.load.name}, {self.policy}"

    def policies_of(self, server: str) -> list[str]:
        if server != SUBJECT and self.policy.endswith("weighted"):
            return [self.policy.replace("weighted", other) for other in ("lru", "lfu")]
        return [] if server == VALKEY and self.policy.endswith("lrm") else [self.policy]


CASES = (
    *(Case(GET, each) for each in BOUNDED),
    *(Case(SET, each) for each in (*BOUNDED, *OTHERS)),
    *(Case(load, "allkeys-lru") for load in SIZED_SETS),
)


def measure(case: Case, commands: dict[str, list[str]], turns: int) -> tuple[production.Row, list[str]]:
    contenders = {
        server if server == SUBJECT else f"{server}-{policy}": [*command, "--maxmemory-policy", policy]
        for server, command in commands.items()
        for policy in case.policies_of(server)
    }
    if case.policy.endswith("lrm"):
        contenders[SUBJECT] += ["--compat", "redis:8.8"]
    (row,), servers = production.measure(contenders, replace(case.load, name=case.name), [PIPELINE], turns)
    return row, servers


def run(cases: Sequence[Case], commands: dict[str, list[str]], turns: int, output: Path | None) -> list[str]:
    header = [*production.header(PIPELINE)[:3], "CPU µs: Gossamer", "the fastest peer"]
    print(f"evictions: {', '.join(header)}", flush=True)
    cells, missed, servers = [], [], {}
    for case in cases:
        row, present = measure(case, commands, turns)
        servers |= dict.fromkeys(present)
        theirs, ours = map(median, row.costs())
        cells.append([*row.cells()[:3], f"{ours:.2f}", f"{theirs:.2f}"])
        print("{:30} {} {} {:>6} {:>6}".format(*cells[-1]), flush=True)
        if case.policy in BOUNDED and row.ratio() < LEAST_RATIO:
            missed.append(f"{case.name}: {row.ratio():.3f} < {LEAST_RATIO}")
    if cells and output is not None:
        provenance = report.provenance(list(servers), f"medians of {turns} runs of {production.RUN_S} s")
        report.publish(output, "evictions", provenance, report.Table("evictions", header, cells))
    return missed

"""The table of all campaigns: the simulators, fuzzers, tests on real processes and benchmarks that outlast a test.

`make campaign NAME=...` (start.py) runs one. CI runs the small size of each, so that none can stop working unnoticed.
`make proof` (proof.py) runs the full size of each, except the benchmarks. A size is a list of slices, and a slice is
a value of ARGS, so the command that replays a slice is always `make campaign NAME=... ARGS=...`. In a slice, `{seed}`
is a new seed, and `{seed+9}` is nine more.

A program fails by its exit status, and ends with `not_run()` if it lacks a prerequisite. It takes its arguments with
argparse before it does anything else. This module needs only the standard library, because the release step uses it.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

ROOT: Final = Path(__file__).resolve().parents[2]


class Campaign(NamedTuple):
    purpose: str
    # By name. Each is a module under tests/ or a make command, after the environment variables that it needs.
    programs: Mapping[str, str]
    # A few seconds in all. If it is empty, CI only checks the imports, and the arguments of the full size.
    small: Sequence[str]
    full: Sequence[str]
    size: str  # the full size, in words; a change of it voids the campaign's row in the record
    minutes: float  # the usual time of the longest slice, on two cores
    needs_peers: bool = False  # a pass counts only if every release of Redis and Valkey is installed
    preparation: str = ""  # a command that installs what it needs


def only(program: str) -> dict[str, str]:
    return {"main": program}


# The order in which a server walks its keys follows from their hashes, so only then does a seed determine a run.
FIXED = "PYTHONHASHSEED=0"
# Mutants patch modules, which compiled code does not allow.
SOURCES = f"{FIXED} PYTHONPATH=src:tests"
# The full tier takes hours, so its largest directories are slices of their own.
LARGEST = (
    "tests/ops/incidents",
    "tests/ops/backup",
    "tests/ops",
    "tests/replication",
    "tests/conformance",
    "tests",
)
TIER_SLICES = [
    "TIER=quick SEED={seed}",
    *[
        " ".join(
            [
                f"TIER=full JOBS=8 TESTS={path} SEED={{seed}}",
                *(f"--ignore={done}" for done in LARGEST[:number]),
            ]
        )
        for number, path in enumerate(LARGEST)
    ],
    "TIER=timing SEED={seed}",
]
TOPOLOGIES = ("one-shard", "resharding", "sentinel", "redis-sentinel", "group")
PARSERS = {
    "requests": "fuzz.parser_fuzz",
    "search": "fuzz.query_fuzz",
    "json": "fuzz.json_fuzz",
    "packets": f"{FIXED} fuzz.bus_fuzz",
    "payloads": "fuzz.payload_fuzz",
}
SUITE = "make test SIZE=full GOSSAMER_REQUIRE_PEERS=1"
COMPRESSED, THREADED = "GOSSAMER_TEST_COMPRESSION=1", "GOSSAMER_TEST_IO_THREADS=1"

SERVER: Final = {
    "conformance": Campaign(
        "Random commands get the same replies as from six releases of Redis and Valkey",
        {
            "sequences": "conformance.report",
            "properties": "make test SIZE=full GOSSAMER_REQUIRE_PEERS=1 JOBS=2 TESTS='tests/conformance "
            "tests/persistence/test_aof_damage.py tests/cluster/test_commands.py "
            "tests/cluster/test_captured_packets.py'",
            "command-page": "conformance.command_page",
        },
        small=["sequences --sequences 1 --group strings --seed {seed}"],
        full=["sequences --sequences 300 --seed {seed}", "GOSSAMER_EXAMPLES=1000 SEED={seed} properties"],
        size="300 sequences for each command group and release; 1,000 examples of each property",
        minutes=30,
        needs_peers=True,
    ),
    "states": Campaign(
        "Blocked, paused and closing clients behave as on real servers",
        only("campaigns.states"),
        small=["--only . --scenarios 3 --seed {seed}"],
        full=[
            f"--peer {peer} --seed {{seed}}"
            for peer in ("redis-server", "redis-server-8.8", "valkey-server-9")
        ],
        size="every pair of states with every event, beside three releases",
        minutes=10,
    ),
    "fuzz": Campaign(
        "Damaged requests, queries, JSON, cluster packets and `RESTORE` payloads harm nothing",
        PARSERS,
        small=[f"{name} --inputs 200 --seed {{seed}}" for name in PARSERS],
        full=[f"{name} --inputs 1000000 --seed {{seed}}" for name in PARSERS],
        size="a million inputs for each of the five parsers",
        minutes=10,
    ),
    "fuzz-c": Campaign(
        "The C code equals its definitions, under AddressSanitizer",
        only("make fuzz-c"),
        small=["RUNS=300 SEED={seed}"],
        full=["RUNS=100000 SEED={seed}"],
        size="100,000 rounds",
        minutes=10,
    ),
    "slopes": Campaign(
        "No operation leaks memory",
        only("scaling.slopes"),
        small=["--rounds 8 --only watches"],
        full=["--rounds 1000"],
        size="1,000 rounds of each operation",
        minutes=10,
    ),
    "shards": Campaign(
        "Search across shards equals one server's, while slots move and primaries fail",
        only(f"{FIXED} campaigns.shards.run"),
        small=["--runs 1 --rounds 2 --slots 0 --seed {seed}"],
        full=["--runs 24 --seed {seed}"],
        size="24 runs of 25 faults",
        minutes=10,
    ),
}

PERSISTENCE: Final = {
    "crash": Campaign(
        "Every state that a simulated power failure or disk error leaves can be loaded",
        only(f"{FIXED} sim.disk.crash_campaign"),
        small=["--states 1 --scenario 'configuration rewrite' --seed {seed}"],
        full=["--states 100000 --seed {seed}"],
        size="100,000 states",
        minutes=15,
    ),
    "kill": Campaign(
        "A server and an embedded store keep their acknowledged writes after `kill -9`",
        {"server": "campaigns.kill_cycles", "embedded": "campaigns.embedded_kills"},
        small=["server --cycles 1 --seed {seed}", "embedded --rounds 1 --writers 2 --seed {seed}"],
        full=["server --cycles 200 --seed {seed}", "embedded --rounds 200 --seed {seed}"],
        size="200 kills of each",
        minutes=5,
    ),
}

REPLICATION: Final = {
    "replication": Campaign(
        "Simulated replicas equal their primary after cuts, crashes and promotions",
        {
            "histories": f"{FIXED} sim.replication.campaign --sound-only",
            "mutants": f"{SOURCES} sim.replication.campaign",
        },
        small=[
            "histories --seeds 2 --parallel 1 --first {seed}",
            "mutants --mutants --parallel 1 --only 'the backlog loses a byte where it begins'",
        ],
        full=[*["histories --seeds 2500 --first {seed}"] * 2, "mutants --mutants"],
        size="5,000 histories, and the mutants",
        minutes=10,
    ),
    "hostile": Campaign(
        "A replica survives whatever its primary sends",
        only("fuzz.hostile_campaign"),
        small=["--inputs 10 --mode swapdb --seed {seed}"],
        full=["--inputs 50000 --seed {seed}"] * 2,
        size="100,000 inputs",
        minutes=10,
    ),
    "chaos": Campaign(
        "Replication trees of Gossamer, Redis and Valkey converge after cuts and kills",
        only("campaigns.chaos"),
        small=["--runs 1 --seconds 1 --seed {seed}"],
        full=["--runs 25 --seconds 20 --parallel 2 --seed {seed}"] * 4,
        size="100 runs of 20 s",
        minutes=7,
        needs_peers=True,
    ),
}

FAILOVER: Final = {
    "quorum-simulator": Campaign(
        "Simulated quorums stay linearizable through crashes, partitions and disk faults",
        only(f"{SOURCES} sim.quorum.campaign"),
        small=["--seeds 2 --clone-seeds 1 --scenario-seeds 0 --no-mutants --parallel 1 --first {seed}"],
        full=[
            *["--seeds 5000 --scenario-seeds 0 --no-mutants --first {seed}"] * 4,
            "--seeds 0 --scenario-seeds 10 --first {seed}",
        ],
        size="41,600 histories, the scenarios and the mutants",
        minutes=12,
    ),
    "quorum": Campaign(
        "Real quorums lose no acknowledged write when they are killed and partitioned",
        only("campaigns.quorum.run"),
        small=["--faults 1 --topology group --fault planned-stop --seed {seed}"],
        full=[f"--faults 150 --topology {name} --parallel 4 --seed {{seed}}" for name in TOPOLOGIES] * 2,
        size="300 faults in each of five topologies",
        minutes=8,
    ),
    "sentinels": Campaign(
        "Simulated Sentinels keep their safety rules under faults",
        only("sim.sentinel.campaign"),
        small=["--seeds 2 --sound-only --first {seed}"],
        full=["--seeds 5000 --first {seed}"],
        size="5,000 histories, and the mutants",
        minutes=15,
    ),
    "partitions": Campaign(
        "On real networks with cuts, Sentinel and Cluster do no worse than Redis",
        only("campaigns.partitions"),
        small=["--runs 1 --make gossamer --fault 'short pause' --seed {seed}"],
        full=["--runs 5 --seed {seed}"],
        size="5 runs of each fault",
        minutes=35,
    ),
    "group-names": Campaign(
        "A group fails over on networks where DNS names mislead",
        only(f"{FIXED} campaigns.group_names"),
        small=["listed_as_loopback"],
        full=[""],
        size="10 scenarios",
        minutes=4,
    ),
}

CLUSTER: Final = {
    "clusters": Campaign(
        "Simulated clusters keep one owner for each slot, and their confirmed writes",
        {
            "histories": f"{SOURCES} sim.compiled sim.cluster.campaign",
            "mutants": f"{SOURCES} sim.cluster.mutants",
            "migrations": f"{SOURCES} sim.cluster.migrations",
        },
        small=[
            "histories --seeds 2 --parallel 1 --first {seed}",
            "mutants --parallel 1 --mutant 'keeps the keys of slots that it has lost'",
            "migrations --seeds 1 --first {seed}",
            "migrations --seeds 1 --atomic --first {seed}",
        ],
        full=[
            "histories --seeds 10000 --first {seed}",
            "mutants",
            "migrations --seeds 1000 --first {seed}",
            "migrations --seeds 1000 --atomic --first {seed}",
        ],
        size="10,000 histories, 2,000 interrupted migrations, and the mutants",
        minutes=10,
    ),
    "scale": Campaign(
        "Large simulated clusters replace many primaries that fail at once",
        only("PYTHONPATH=src:tests sim.compiled sim.cluster.scale_runs"),
        small=[],  # it compiles for over a minute; `clusters` covers that step
        full=["--shards 100", "--nodes '' --shards 1000"],
        size="200 and 2,000 nodes",
        minutes=30,
    ),
    "pods": Campaign(
        "The join agent keeps a cluster whole while servers come and go behind a DNS name",
        only("campaigns.pods"),
        small=["--runs 1 --kind gossamer --short --stale 1 --seed {seed}"],
        full=["--runs 10 --parallel 2 --seed {seed}"] * 5,
        size="50 runs",
        minutes=12,
    ),
}

TOOLS: Final = {
    "sim-tools": Campaign(
        "No tool that changes servers loses data when it, or a server, fails at any step",
        only(f"{FIXED} sim.tools.campaign"),
        small=["double config-set --count 2 --jobs 1 --seed {seed}"],
        full=[
            "mutants",
            # Each scenario's name matches exactly one of these patterns.
            *[
                f"single '{names}'"
                for names in ("[a-e]*", "f*", "[g-q]*", "re[a-r]*", "re[s-z]*", "r[!e]*", "[s-z]*")
            ],
            *["double --count 1250 --seed {seed}"] * 4,
            "single --doctor --count 12",
        ],
        size="every single fault, 5,000 histories with two, a sample with `doctor`'s plans, and the mutants",
        minutes=12,
    ),
    "sim-backups": Campaign(
        "The manual's backup jobs recover every accident of a simulated year, and raise no false alarm",
        only(f"{FIXED} sim.backups.campaign"),
        small=["years --count 1 --days 3 --events 1 --jobs 1 --seed {seed}"],
        full=["mutants", "sweep", *["years --count 40 --seed {seed}"] * 5],
        size="200 years, every single fault of a store, and the mutants",
        minutes=10,
    ),
    "toolbox": Campaign(
        "Backups, restores, copies and reshards keep the data of real servers",
        only("campaigns.toolbox.run"),
        small=["--seeds {seed} --parallel 1"],
        full=["--seeds {seed}-{seed+99}"] * 5,
        size="500 rounds",
        minutes=10,
        needs_peers=True,
    ),
    "conversions": Campaign(
        "`gossamer rdb convert` keeps every key, or lists it as lost",
        only("campaigns.conversions"),
        small=["--sets 2 --seed {seed}"],
        full=["--sets 1000 --seed {seed}"],
        size="1,000 data sets",
        minutes=5,
        needs_peers=True,
    ),
    "shells": Campaign(
        "`gossamer cli` prints what redis-cli and valkey-cli print",
        only("campaigns.shells"),
        small=["--requests 3"],
        full=["--program redis-cli", "--program valkey-cli"],
        size="600 requests in every output format",
        minutes=5,
    ),
}

DEPLOYMENT: Final = {}

SUITES: Final = {
    "suite": Campaign(
        "Every case of every test, with new interpreters, real peers and a full browser",
        only(f"{SUITE} GOSSAMER_TEST_REALISTIC=1"),
        small=[],  # the rest of CI
        full=[*TIER_SLICES, "TIER=interpreted MODE=interpreted SEED={seed}"],
        size="all four tiers",
        minutes=30,
    ),
    "test-interpreted": Campaign(
        "The tests pass without a C compiler, Redis or Valkey",
        only("make test-interpreted"),
        small=[],
        full=TIER_SLICES,
        size="every case of three tiers",
        minutes=20,
    ),
    "asan": Campaign(
        "The tests pass under AddressSanitizer",
        only("make asan"),
        small=[],
        full=["SIZE=small SEED={seed}"],
        size="the tests that need no peer, with the cases that CI runs",
        minutes=60,
    ),
    "compression": Campaign(
        "Nothing changes when every value is compressed",
        {
            "tests": f"{SUITE} {COMPRESSED} JOBS=2 TESTS=tests/conformance",
            "kill": f"{COMPRESSED} campaigns.kill_cycles",
            "chaos": f"{COMPRESSED} campaigns.chaos",
        },
        small=["kill --cycles 1 --seed {seed}"],
        full=[
            "SEED={seed} tests",
            "kill --cycles 200 --seed {seed}",
            "chaos --runs 20 --parallel 2 --seed {seed}",
        ],
        size="the comparisons with real servers, 200 kills, and 20 runs of `chaos`",
        minutes=10,
        needs_peers=True,
    ),
    "io-threads": Campaign(
        "Nothing changes when I/O threads make every socket call",
        {
            "states": f"{THREADED} campaigns.states",
            "kill": f"{THREADED} campaigns.kill_cycles",
            "quorum": f"{THREADED} campaigns.quorum.run",
        },
        small=["kill --cycles 1 --seed {seed}"],
        full=["states --seed {seed}", "kill --cycles 200 --seed {seed}", "quorum --faults 40 --seed {seed}"],
        size="`states`, 200 kills, and 40 faults in each topology of `quorum`",
        minutes=10,
    ),
}

BENCHMARKS: Final = {}

AREAS: Final = {
    "server": SERVER,
    "persistence": PERSISTENCE,
    "replicas": REPLICATION,
    "failover": FAILOVER,
    "cluster": CLUSTER,
    "tools": TOOLS,
    "deployment": DEPLOYMENT,
    "variants": SUITES,
    "benchmarks": BENCHMARKS,
}
CAMPAIGNS: Final = {name: campaign for area in AREAS.values() for name, campaign in area.items()}
# A benchmark's times depend on the machine, so it proves nothing about a commit.
PROOF: Final = {name: campaign for name, campaign in CAMPAIGNS.items() if name not in BENCHMARKS}

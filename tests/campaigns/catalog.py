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
    "tests/cluster",
    "tests/server",
    "tests/testing",
    "tests",
)
DIRECTORY_SLICES = [
    " ".join([f"TESTS={path} SEED={{seed}}", *(f"--ignore={done}" for done in LARGEST[:number])])
    for number, path in enumerate(LARGEST)
]
TIER_SLICES = [
    "TIER=quick SEED={seed}",
    *[f"TIER=full JOBS=8 {each}" for each in DIRECTORY_SLICES],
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
        # A thousand examples of every property would take hours. `sequences` does the work of the ignored file.
        full=[
            "sequences --sequences 300 --seed {seed}",
            "GOSSAMER_EXAMPLES=1000 SEED={seed} TESTS=tests/conformance/test_argument_edges.py properties",
            "GOSSAMER_EXAMPLES=100 SEED={seed} properties --ignore=tests/conformance/test_differential.py",
        ],
        size="300 sequences for each command group and release; the edge values in 10 calls of each command; "
        "100 examples of each other property",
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
        minutes=25,
    ),
    "bench-instructions": Campaign(
        "Requests need no more instructions or system calls than in the previous release",
        only(f"{FIXED} bench.instructions"),
        small=[],  # it compiles that release
        full=[""],
        size="every load and command of the benchmarks",
        minutes=15,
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
    "memory-limit": Campaign(
        "Saves and full syncs succeed in a container whose memory is three quarters full",
        only("campaigns.memory_limit"),
        small=[],  # it creates a control group
        full=[""],
        size="1.5 GB",
        minutes=8,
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
    "maintenance": Campaign(
        "Clients and job queues lose no write while a group fails over, or is upgraded from the previous release",
        {
            "jobs": "campaigns.maintenance.run",
            "queues": "campaigns.queues.run",
            "clients": "campaigns.clients.run",
        },
        small=[
            "jobs --job restart --megabytes 1 --rate 0.5",
            "queues --library rq --kills 1 --seed {seed}",
            "clients --client redis-py --access plain --fault crash --members 1",
        ],
        full=[
            *[f"jobs --job {job}" for job in ("upgrade", "restart", "rotate", "replace")],
            *[f"queues --library {name} --seed {{seed}}" for name in ("rq", "celery", "bullmq")],
            *[f"clients --access {access}" for access in ("plain", "password", "tls")],
        ],
        size="four jobs on 1 GB; 20 kills under each of three job queues; every tested client",
        minutes=9,
    ),
    "sentinels": Campaign(
        "Simulated Sentinels keep their safety rules under faults",
        {"histories": "sim.sentinel.campaign", "burst": "sim.sentinel.burst"},
        small=["histories --seeds 2 --sound-only --first {seed}", "burst --primaries 4 --dead 2 --seeds 1"],
        full=["histories --seeds 5000 --first {seed}", "burst --primaries 1000 --dead 200"],
        size="5,000 histories, the mutants, and 200 simultaneous failures among 1,000 primaries",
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
        "Simulated clusters keep one owner for each slot and, with `safe-start-guard`, their confirmed writes",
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
            *[f"single --part {number}/6" for number in range(1, 7)],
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
        full=["mutants", "sweep", *["years --count 10 --seed {seed}"] * 10],
        size="100 years, every single fault of a store, and the mutants",  # 200 years take over two hours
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
    "standby": Campaign(
        "A distant standby site stays equal through cuts, failovers, reshards and switchovers",
        only("campaigns.standby.run"),
        small=["--pair server,server --steps switch --rate 50 --keys 50 --round-trip-ms 2 --seed {seed}"],
        full=[f"--pair {pair} --seed {{seed}}" for pair in ("clusters", "sentinel-group", "groups")],
        size="19 steps for each of three pairs of sites",
        minutes=25,
    ),
    "ordinary-days": Campaign(
        "`doctor` and `stat` give no false warning during routine jobs",
        only("campaigns.ordinary_days.run"),
        small=["--jobs remove-replica --makes gossamer --phase-seconds 0.5"],
        full=[f"--makes {make}" for make in ("gossamer", "redis", "valkey")],
        size="every job on Gossamer, Redis and Valkey",
        minutes=14,
    ),
    "size": Campaign(
        "Routine jobs succeed on large data, with default settings and under writes",
        only("campaigns.size.run"),
        small=["tools/restore --gigabytes 0.01 --write-rate 0.5"],
        full=[
            "group/restart-follower group/rolling-restart",
            "group/crash-primary group/replace-member",
            "group/stop-all group/crash-all",
            "sentinel",
            "cluster",
            "tools/restore tools/restore-archive tools/live-copy",
            "tools/switchover",
            "redis/restore redis/restore-archive",
            "redis/live-copy redis/switchover",
        ],
        size="4 GB, which needs 22 GB of memory and an otherwise idle machine",
        minutes=15,
    ),
    "transfers": Campaign(
        "A backup and a restore succeed through a slow S3 server",
        only("campaigns.slow_transfers"),
        small=["--seconds 1"],
        full=[""],
        size="five minutes each",
        minutes=11,
    ),
    "cloud-stores": Campaign(
        "The backup jobs work on an emulator of Azure's store and an imitation of Google's",
        only("campaigns.cloud_stores"),
        small=["--only google --jobs backup"],
        full=["--only azure", "--only google"],
        size="every job",
        minutes=3,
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

# Every scenario on every variant would take over five hours. Here each scenario and each variant runs at least once.
ON_KUBERNETES = (
    ("group", "delete_primary,delete_all,delete_all_and_volume,torn_aof,rolling_restart"),
    ("group", "invalid_config,on_delete,scale,rotate_password,replace_password,metrics"),
    ("group", "reinstall,restore,scale_with_helm_3,upgrade_chart"),
    ("group", "partition,freeze,power_off"),
    ("group", "node_loses_api,failover_without_dns,failover_without_api,drain"),
    ("group-tls", "renew_certificate,rolling_restart,partition"),
    ("sentinel", "delete_primary,delete_all_and_volume,convert,partition"),
    ("sentinel", "upgrade"),
    ("cluster", "placement,delete_primary,scale,upgrade_chart"),
    ("sentinel-quorum", "delete_primary,power_off"),
    ("cluster-quorum", "placement,delete_primary,partition"),
)

# All of these build or download for minutes, so they have no small size.
DEPLOYMENT: Final = {
    "kubernetes": Campaign(
        "The image and the chart keep their data on three real Kubernetes nodes that fail",
        only("campaigns.kubernetes.run"),
        small=[],
        full=[
            "--variants standalone --scenarios delete_primary,torn_aof,restore,reinstall",  # this compiles the image
            *[
                f"--wheel build/wheel --interpreted --repeat 2 --variants {variant} --scenarios {names}"
                for variant, names in ON_KUBERNETES
            ],
        ],
        size="each scenario and each variant of the chart, but not every combination",
        minutes=15,
    ),
    "drop-in": Campaign(
        "Compose files under Podman, and Debian's unit under systemd, switch to Gossamer and back",
        only("campaigns.drop_in.run"),
        small=[],
        full=[""],
        size="every case",
        minutes=28,
    ),
    "platforms": Campaign(
        "The wheels work with each Python, on emulated Arm and in Wine, and the source builds for macOS",
        only("PYTHONPATH=tests:. campaigns.platforms.run"),
        small=[],
        full=[f"--only {part}" for part in ("wheels", "pythons", "arm", "macos", "windows")],
        size="all five parts",
        minutes=30,
        preparation="make .venv/.stamps/dist-tools",
    ),
    "versions": Campaign(
        "The test kit works with old and new releases of Python, redis-py, valkey-py and pytest",
        only("PYTHONPATH=tools:tests try_versions"),
        small=[],
        full=["oldest newest", "lua-5.1 fallback", "redis-5 redis-6 redis-7"],
        size="seven environments",
        minutes=6,
    ),
    "lower-bounds": Campaign(
        "Each feature works with the oldest allowed version of its libraries",
        only("PYTHONPATH=tools:tests try_lower_bounds"),
        small=[],
        full=[""],
        size="every dependency",
        minutes=8,
    ),
    "installs": Campaign(
        "A wheel and a Git URL install a working server, backup tool and fixture",
        only("make installs"),
        small=[],  # other stages of CI run the full size
        full=[""],
        size="both",
        minutes=3,
    ),
}

SUITES: Final = {
    "suite": Campaign(
        "Every case of every test, with new interpreters, real peers and a full browser",
        only(f"{SUITE} GOSSAMER_TEST_REALISTIC=1"),
        small=[],  # the rest of CI
        full=[*TIER_SLICES, "TIER=interpreted MODE=interpreted SEED={seed}"],
        size="the whole suite; its year of backups on real servers has daily ones for eight weeks",
        minutes=30,
    ),
    "test-interpreted": Campaign(
        "The tests pass without a C compiler, Redis or Valkey",
        only("make test-interpreted"),
        small=[],
        full=TIER_SLICES,
        size="every test that needs neither",
        minutes=20,
    ),
    "asan": Campaign(
        "The tests pass under AddressSanitizer",
        only("make asan"),
        small=[],
        full=[f"TIER=all JOBS=3 SIZE=small {each}" for each in DIRECTORY_SLICES],
        size="the tests that need no peer, with the cases that CI runs",
        minutes=30,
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


def benchmark(purpose: str, program: str, small: str, size: str, minutes: float) -> Campaign:
    return Campaign(purpose, only(program), [small], [""], size, minutes)


BENCHMARKS: Final = {
    "bench": benchmark(
        "Speed, memory, restarts and recovery beside Redis and Valkey; it rewrites docs/benchmarks.md",
        "bench", "--only production --rows sessions --pipeline 16 --quick", "about an hour", 60,
    ),
    "bench-compression": benchmark(
        "Memory, speed, saves and cache misses with compression",
        f"{FIXED} bench.compression", "--quick --megabytes 1", "500 MB", 15,
    ),
    "bench-io-threads": benchmark(
        "Requests a second with and without `io-threads`",
        f"{FIXED} bench.io_threads", "--quick --bursts 2 --pairs 2 --requests 1000", "61 bursts and 21 runs", 15,
    ),
    "bench-modules": benchmark(
        "The built-in modules beside Redis Stack (GOSSAMER_STACK_MODULES), and on three shards",
        "bench.modules", "vectorsets --sizes 200", "about 8 minutes", 8,
    ),
    "bench-browse": benchmark(
        "The data browser's time to the first rows, slowest command and memory",
        "bench.browse", "--keys 51000", "five million keys", 10,
    ),
    "bench-embedded": benchmark(
        "`gossamer.open()` beside diskcache", "bench.embedded_times", "--batches 1", "every operation", 2,
    ),
    "bench-standby": benchmark(
        "The lag and the cost of a standby site, and the times of a switchover and a promotion",
        f"{FIXED} bench.standby", "--keys 1000 --rate 200 --seconds 1 --only-lag --round-trip-ms 2",
        "a million keys", 5,
    ),
    "kit": benchmark(
        "The test kit beside fakeredis and redis-server",
        "bench.kit_times", "--batches 1 --failovers 1", "every operation", 3,
    ),
    "failovers": benchmark(
        "Failover times of our Sentinels beside those of redis-sentinel",
        "bench.failover_times", "--runs 1", "20 failovers each", 5,
    ),
    "reshards": benchmark(
        "The time of a reshard beside valkey-cli's, and its effect on clients",
        "bench.reshard_times", "--keys 1000", "one reshard with each tool", 5,
    ),
    "moves": benchmark(
        "The move of a cluster to Valkey and back, while clients write",
        "bench.move_times", "--megabytes 1 --rate 100 --replicas 0", "one move in each direction", 10,
    ),
    "cluster-costs": benchmark(
        "What Cluster costs a server, a command and a key",
        "bench.cluster_costs", "--only replies,modules", "every cost", 10,
    ),
    "cluster-figures": benchmark(
        "Failovers, migrations and partitions of clusters beside Redis and Valkey",
        "bench.cluster_figures", "--runs 1 --only 9", "100 runs", 60,
    ),
    "scaling": benchmark(
        "The commands whose time grows faster with the data than on redis-server",
        "scaling", "--size 100 --only zadd", "every command at 1,000 and 4,000 elements", 10,
    ),
}  # fmt: skip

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

"""Gossamer beside Redis and Valkey. Exits with 1 where a bound on speed or memory is missed."""

from __future__ import annotations

import argparse
import subprocess
from pathlib import Path

from bench import (
    chart,
    durability,
    etcd,
    evictions,
    footprint,
    group,
    memory,
    pauses,
    production,
    quorum,
    recovery,
    replication,
    report,
    restarts,
    saves,
    singles,
    speed,
    stalls,
)
from bench.bounds import conclude
from bench.bursts import part as burst_part
from bench.bursts import sustained
from bench.commands import part as command_part
from bench.loads import FURTHER_LOADS, LOADS
from bench.machine import SUBJECT, chosen_commands
from bench.misses import part as miss_part
from campaigns.not_run import leave_out, not_run

USUAL_PARTS = (
    "production",
    "footprint",
    "misses",
    "evictions",
    "saves",
    "pauses",
    "restarts",
    "quorum",
    "group",
    "recovery",
    "bursts",
)
PARTS = (
    *USUAL_PARTS,
    "sustained",
    "commands",
    "further",
    "speed",
    "scripts",
    "singles",
    "memory",
    "stalls",
    "durability",
    "replication",
)
SCRIPTS = [test.name.lower() for test in speed.TESTS if test.name.startswith("EVAL")]
SCRIPTS_PIPELINE = "50"
OUTPUT = Path(__file__).resolve().parents[2] / "docs" / "benchmarks.md"


def arguments() -> argparse.Namespace:
    def words(text: str) -> list[str]:
        return [word.strip().lower() for word in text.split(",")]

    parser = argparse.ArgumentParser(prog="make campaign NAME=bench ARGS=...", description=__doc__)
    parser.add_argument(
        "--only", type=words, default=list(USUAL_PARTS), help=f"parts to run: {','.join(PARTS)}"
    )
    parser.add_argument(
        "--tests", type=words, default=[], help="tests of the speed part, such as get,lrange_100"
    )
    parser.add_argument(
        "--rows", type=words, default=[], help="words in the names of loads and shapes, such as tls,hash"
    )
    parser.add_argument("--pipeline", type=words, default=["1", "16"], help="pipeline depths")
    parser.add_argument("--pairs", type=int, help="runs of each server, taken in turn (15 of a load, else 5)")
    parser.add_argument("--requests", type=int, help="requests a run (LRANGE and MSET take a part of them)")
    parser.add_argument("--keys", type=int, default=1_000_000, help="keys of the other parts")
    parser.add_argument(
        "--server",
        action="append",
        default=[],
        metavar="NAME=COMMAND",
        help="how to start a server; an empty COMMAND leaves Gossamer out. Directives are appended to it",
    )
    parser.add_argument(
        "--quick", action="store_true", help="one pair, a fifth of the requests, 100,000 keys"
    )
    parser.add_argument(
        "--write",
        action="store_true",
        help=f"write a narrowed run, or another part, to {OUTPUT.name} as well",
    )
    command_part.add_arguments(parser, words)
    burst_part.add_arguments(parser)
    miss_part.add_arguments(parser)
    pauses.add_arguments(parser, words)
    recovery.add_arguments(parser, words)
    chosen = parser.parse_args()
    chosen.command_pairs = chosen.pairs or (1 if chosen.quick else 3)
    chosen.load_pairs = chosen.pairs or 15
    chosen.failover_pairs = chosen.pairs or 3
    chosen.pairs = chosen.pairs or 5
    unknown = [part for part in chosen.only if part not in PARTS]
    unknown += [name for name in chosen.tests if name not in {test.name.lower() for test in speed.TESTS}]
    rows = (
        *LOADS,
        *FURTHER_LOADS,
        *footprint.SHAPES,
        *evictions.CASES,
        *restarts.DATA_SETS,
        *command_part.CASES,
        *burst_part.BURSTS,
        *sustained.BURSTS,
    )
    if chosen.only != ["misses"]:  # whose rows depend on the traces
        unknown += [word for word in chosen.rows if not named([word], rows)]
    if unknown:
        parser.error(f"unknown: {', '.join(unknown)}")
    return chosen


def main() -> None:
    chosen = arguments()
    commands = chosen_commands(chosen.server)
    keys = min(chosen.keys, 100_000) if chosen.quick else chosen.keys
    narrowed = (
        chosen.quick or chosen.rows or chosen.tests or chosen.requests or chosen.server or keys < 1_000_000
    )
    narrowed = narrowed or chosen.pipeline != ["1", "16"] or chosen.gigabytes != pauses.SIZES or chosen.alone
    output = OUTPUT if chosen.write or not narrowed else None
    missed: list[str] = []
    failed: list[str] = []
    if set(chosen.only) & ({*USUAL_PARTS, "commands", "further"} - {"misses"}) and (
        SUBJECT not in commands or len(commands) < 2
    ):
        not_run("this compares Gossamer with Redis or Valkey: see tools/install-peers")
    needs_etcd = "group" in chosen.only and not chosen.rows and not etcd.PROGRAM.exists()
    if needs_etcd and subprocess.call([OUTPUT.parents[1] / "tools" / "install-peers", "etcd"]):
        leave_out("the part `group` needs etcd, which could not be installed")
        chosen.only.remove("group")
    if "production" in chosen.only:
        missed += run_production(chosen, commands, output)
    if "footprint" in chosen.only:
        missed += run_footprint(chosen, commands, output)
    if "misses" in chosen.only:
        missed += miss_part.run(chosen, commands, output)
    if "evictions" in chosen.only:
        turns = 1 if chosen.quick else chosen.load_pairs
        missed += evictions.run(named(chosen.rows, evictions.CASES), commands, turns, output)
    if "saves" in chosen.only and not chosen.rows:
        saves.run(commands, output)
    if "pauses" in chosen.only and not chosen.rows:
        missed += pauses.run(chosen, commands, output)
    if "restarts" in chosen.only:
        restarts.run(named(chosen.rows, restarts.DATA_SETS), commands, chosen.quick, output)
    if "quorum" in chosen.only and not chosen.rows:
        missed += run_quorum(chosen, commands, output)
    if "group" in chosen.only and not chosen.rows:
        missed += run_group(chosen, commands, output)
    if "recovery" in chosen.only and not chosen.rows:
        missed += recovery.run(chosen, commands, output)
    for part, bursts in (("bursts", burst_part.BURSTS), ("sustained", sustained.BURSTS)):
        if part in chosen.only:
            its_missed, its_failed = burst_part.run(
                part, named(chosen.rows, bursts), chosen, commands, output
            )
            missed, failed = missed + its_missed, failed + its_failed
    if "commands" in chosen.only:
        its_missed, its_failed = command_part.run(chosen, commands, output)
        missed, failed = missed + its_missed, failed + its_failed
    output = OUTPUT if chosen.write else None
    if "further" in chosen.only:
        run_further(chosen, commands, output)
    if "speed" in chosen.only:
        run_speed("speed", chosen.tests, chosen.pipeline, chosen, commands, output)
    if "scripts" in chosen.only:
        run_speed("scripts", SCRIPTS, [SCRIPTS_PIPELINE], chosen, commands, output)
    if "singles" in chosen.only:
        run_singles(commands, keys, 1 if chosen.quick else chosen.pairs, output)
    if "memory" in chosen.only:
        run_memory(commands, keys, output)
    if "stalls" in chosen.only:
        run_stalls(commands, keys, output)
    if "durability" in chosen.only:
        run_durability(chosen, commands, output)
    if "replication" in chosen.only:
        run_replication(chosen, commands, keys, output)
    conclude(missed, failed)


def named(words: list[str], rows: tuple) -> list:
    return [row for row in rows if not words or any(word in row.name.lower() for word in words)]


def measure_loads(
    loads: tuple, depths: list[int], chosen: argparse.Namespace, commands: dict[str, list[str]]
) -> tuple[list[production.Row], str]:
    """The rows, which are printed as they come, and how they were measured."""
    turns = 1 if chosen.quick else chosen.load_pairs
    print(f"{' / '.join(commands)}; pipeline, load, {', '.join(production.header(0)[1:])}", flush=True)
    rows, servers = [], []
    for load in named(chosen.rows, loads):
        found, servers = production.measure(commands, load, depths, turns)
        rows += found
        for row in found:
            print("{:>3} {:36} {} {} {:>24} {:>20} {:>20}".format(row.pipeline, *row.cells()), flush=True)
    return rows, report.provenance(servers, f"medians of {turns} runs of {production.RUN_S} s")


def run_further(chosen: argparse.Namespace, commands: dict[str, list[str]], output: Path | None) -> None:
    depth = max(map(int, chosen.pipeline))
    rows, provenance = measure_loads(FURTHER_LOADS, [depth], chosen, commands)
    if rows and output is not None:
        whole = report.Table("further", production.header(depth), [row.cells() for row in rows])
        report.publish(output, "further", provenance, whole)


def run_production(
    chosen: argparse.Namespace, commands: dict[str, list[str]], output: Path | None
) -> list[str]:
    depths = [int(depth) for depth in chosen.pipeline]
    rows, provenance = measure_loads(LOADS, depths, chosen, commands)
    if not rows:
        return []
    missed: list[str] = []
    blocks: list[report.Table | str] = []
    for depth in reversed(depths):
        part = [row for row in rows if row.pipeline == depth]
        print(f"pipeline {depth}: {production.summary(part)}")
        cells = [row.cells() for row in part]
        blocks += [f"Pipeline {depth}. {production.summary(part)}"]
        blocks += [report.Table(f"production-{depth}", production.header(depth), cells)]
        missed += production.missed_bounds(part)
    if output is not None:
        report.publish(output, "production", provenance, *blocks)
        (output.parent / "images" / "benchmarks.svg").write_text(chart.svg(rows), encoding="utf-8")
    return missed


def run_footprint(
    chosen: argparse.Namespace, commands: dict[str, list[str]], output: Path | None
) -> list[str]:
    print(f"footprint: {' / '.join(commands)}; {', '.join(footprint.HEADER)}", flush=True)
    rows, missed, servers = [], [], []
    for shape in named(chosen.rows, footprint.SHAPES):
        cells, misses, present = footprint.measure(commands, shape)
        servers = max(servers, present, key=len)
        print("{:28} {:>9} {:>28} {:>5} {:>5} {:>5} {:>5} {}".format(*cells), flush=True)
        rows.append(cells)
        missed += misses
    if not rows:
        return []
    limited = []
    for data, phases in footprint.LIMITED.items():
        growth = {
            name: footprint.growth_under_limit_mb(name, each, phases) for name, each in commands.items()
        }
        limited.append([data, " / ".join(f"{size:.0f}".replace("nan", "OOM") for size in growth.values())])
        print(*limited[-1], flush=True)
        if growth[SUBJECT] >= footprint.LIMITED_MOST_MB:
            missed.append(f"{data}: {growth[SUBJECT]:.0f} MiB under maxmemory 100mb")
    if output is not None:
        report.publish(
            output,
            "footprint",
            report.provenance(servers, "one run"),
            footprint.summary(rows),
            report.Table("footprint", footprint.HEADER, rows),
            report.Table("footprint-limited", footprint.LIMITED_HEADER, limited),
        )
    return missed


def run_quorum(chosen: argparse.Namespace, commands: dict[str, list[str]], output: Path | None) -> list[str]:
    pairs, failovers = (1, 1) if chosen.quick else (chosen.pairs, chosen.failover_pairs)
    print(f"quorum: {pairs} runs of each load and {failovers} failovers of each kind", flush=True)
    rows, servers = quorum.measure_throughput(commands, pairs)
    rows += quorum.measure_failovers(failovers)
    whole = report.Table("quorum", quorum.HEADER, [row.cells for row in rows])
    print(report.in_full([whole]))
    if output is not None:
        options = f"medians of {pairs} runs of {quorum.RUN_S} s and of {failovers} failovers"
        report.publish(output, "quorum", report.provenance(servers, options), whole)
    return [f"durability quorum, {row.cells[0]}: {row.cells[4]}" for row in rows if not row.is_met]


def run_group(chosen: argparse.Namespace, commands: dict[str, list[str]], output: Path | None) -> list[str]:
    turns = 1 if chosen.quick else chosen.pairs
    print(f"group: {turns} runs of each load and {turns} failovers of each system", flush=True)
    rows, servers = group.measure_throughput(commands, turns)
    rows += group.measure_failovers(commands, turns)
    whole = report.Table("group", group.HEADER, [row.cells for row in rows])
    print(report.in_full([whole]))
    if output is not None:
        options = (
            f"medians of {turns} pairs of runs of {group.RUN_S} s ({turns * group.PAIRS_BESIDE_REDIS} with Redis) "
            f"and of {turns} failovers"
        )
        report.publish(output, "group", report.provenance(servers, options), whole)
    return [f"group, {row.cells[0]} ({row.cells[2]}): {row.cells[4]}" for row in rows if not row.is_met]


def run_speed(
    part: str,
    tests: list[str],
    depths: list[str],
    chosen: argparse.Namespace,
    commands: dict[str, list[str]],
    output: Path | None,
) -> None:
    pairs = 1 if chosen.quick else chosen.pairs
    print(f"{part}: {', '.join(commands)}, in turn, {pairs} times", flush=True)
    requests = chosen.requests or (20_000 if chosen.quick else None)
    print(" ".join(f"{cell:>14}" for cell in speed.header(list(commands))), flush=True)
    rows, servers = speed.measure(
        commands,
        tests,
        [int(depth) for depth in depths],
        pairs,
        requests,
        lambda row: print(" ".join(f"{cell:>14}" for cell in speed.cells(row)), flush=True),
    )
    for line in speed.means(rows):
        print(line)
    if output is not None:
        usual = "/".join(str(speed.usual_requests(int(depth))) for depth in depths)
        options = (
            f"redis-benchmark -c {speed.CLIENTS} -r {speed.KEYSPACE} -d 3, medians of {pairs} runs "
            f"of {requests or usual} requests (fewer of those that take long)"
        )
        lines = report.table(speed.header(list(commands)), [speed.cells(row) for row in rows])
        text = [report.provenance(servers, options), "", *lines, "", *speed.means(rows)]
        report.replace_section(output, part, text)


def run_singles(commands: dict[str, list[str]], count: int, turns: int, output: Path | None) -> None:
    print("singles: the start, and single commands over much data", flush=True)
    rows, servers = singles.measure(commands, count, turns)
    lines = report.table(["what", *commands], rows)
    print("\n".join(lines))
    if output is not None:
        text = [report.provenance(servers, f"medians of {turns} runs"), "", *lines]
        report.replace_section(output, "singles", text)


def run_memory(commands: dict[str, list[str]], keys: int, output: Path | None) -> None:
    print(f"memory: {keys:,} small values of each type", flush=True)
    found, servers = memory.measure(commands, keys)
    lines = report.table(memory.header(list(commands)), [memory.cells(*item) for item in found.items()])
    print("\n".join(lines))
    if output is not None:
        text = [report.provenance(servers, f"{keys:,} keys of 16 bytes"), "", *lines]
        report.replace_section(output, "memory", text)


def run_stalls(commands: dict[str, list[str]], keys: int, output: Path | None) -> None:
    print("stalls: the longest wait of a client that pings every millisecond", flush=True)
    found, servers = stalls.measure(commands, keys)
    lines = report.table(stalls.header(list(commands)), [stalls.cells(*item) for item in found.items()])
    print("\n".join(lines))
    if output is not None:
        text = [report.provenance(servers, "milliseconds"), "", *lines]
        report.replace_section(output, "stalls", text)


def run_durability(chosen: argparse.Namespace, commands: dict[str, list[str]], output: Path | None) -> None:
    pairs = 1 if chosen.quick else chosen.pairs
    print(f"durability: {', '.join(commands)}, in turn, {pairs} times", flush=True)
    print(" ".join(f"{cell:>14}" for cell in durability.header(list(commands))), flush=True)
    found, servers = durability.measure(
        commands,
        pairs,
        chosen.requests or (20_000 if chosen.quick else None),
        lambda policy, row: print(
            " ".join(f"{cell:>14}" for cell in durability.cells(policy, row)), flush=True
        ),
    )
    means = durability.means(found)
    print("\n".join(means))
    if output is not None:
        options = f"redis-benchmark -c {speed.CLIENTS} -r {speed.KEYSPACE} -d 3, medians of {pairs} runs"
        rows = [durability.cells(policy, row) for policy, rows in found.items() for row in rows]
        lines = report.table(durability.header(list(commands)), rows)
        report.replace_section(
            output, "durability", [report.provenance(servers, options), "", *lines, "", *means]
        )


def run_replication(
    chosen: argparse.Namespace, commands: dict[str, list[str]], keys: int, output: Path | None
) -> None:
    pairs = 1 if chosen.quick else chosen.pairs
    names = list(replication.primaries(commands))
    print(f"replication: {', '.join(names)}, each with one redis-server below it, in turn, {pairs} times")
    print(" ".join(f"{cell:>14}" for cell in speed.header(names)), flush=True)
    rows, servers = replication.measure_throughput(
        commands,
        pairs,
        chosen.requests or (20_000 if chosen.quick else None),
        lambda row: print(" ".join(f"{cell:>14}" for cell in speed.cells(row)), flush=True),
    )
    means = replication.means(rows)
    print("\n".join(means))
    print(f"full synchronisation of {keys:,} keys", flush=True)
    found = replication.measure_synchronization(commands, keys, pairs)
    times = report.table(replication.SYNCHRONIZATION_HEADER, replication.synchronization_cells(found))
    print("\n".join(times))
    if output is not None:
        options = (
            f"each primary with one redis-server replica; redis-benchmark -c {speed.CLIENTS} "
            f"-r {speed.KEYSPACE} -d 3, medians of {pairs} runs"
        )
        lines = report.table(speed.header(names), [speed.cells(row) for row in rows])
        text = [report.provenance(servers, options), "", *lines, "", *means, ""]
        text += [f"Full synchronisation of {keys:,} keys of 16 bytes, diskless:", "", *times]
        report.replace_section(output, "replication", text)


if __name__ == "__main__":
    main()

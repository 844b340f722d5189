"""The part `misses`: how often allkeys-weighted misses, beside the peers' policies in the same memory."""

from __future__ import annotations

import argparse
import json
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path

from bench import report
from bench.machine import SUBJECT
from bench.misses import plot, traces, workloads
from bench.misses.replay import Result, replay
from bench.misses.rows import OURS, Row, missed_goals, name_of, tables
from bench.misses.workloads import Request

PERCENTS = (1, 10, 30)
SIZES = {"equal": list, "mixed": workloads.with_mixed_sizes}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--traces",
        type=Path,
        metavar="FOLDER",
        help="misses: files of big-endian 32-bit keys, or with a key on each line; plain, .xz, .gz or .bz2",
    )
    parser.add_argument(
        "--peer-results",
        type=Path,
        metavar="FILE",
        help="misses: save the peers' results there, and reuse them",
    )


def chosen_rows(keys_by_trace: dict[str, list[int]], words: list[str]) -> Iterator[tuple[Row, list[Request]]]:
    def is_chosen(name: str) -> bool:
        return not words or any(word in name.lower() for word in words)

    for name, case in workloads.CASES.items():
        if is_chosen(name):
            requests = case()
            yield (
                Row(name, "", 0, workloads.ROOM_BYTES, sum(not each.is_write for each in requests)),
                requests,
            )
    for name, keys in keys_by_trace.items():
        for sizes, sized in SIZES.items():
            if percents := [each for each in PERCENTS if is_chosen(name_of(name, sizes, each))]:
                requests = sized(workloads.timed(keys))
                for percent in percents:
                    room_bytes = workloads.data_bytes(requests) * percent // 100
                    yield Row(name, sizes, percent, room_bytes, len(requests)), requests


def saved_results(path: Path | None) -> dict[str, Result]:
    if path is None or not path.exists():
        return {}
    try:
        return {name: Result(**fields) for name, fields in map(json.loads, path.read_bytes().splitlines())}
    except (OSError, ValueError, TypeError) as error:
        raise SystemExit(f"{path} is not a file of results: {error}") from None


def measure(row: Row, requests: list[Request], commands: dict[str, list[str]], path: Path | None) -> None:
    of_peers = ("lru", "lfu", "random") if row.workload in workloads.LOOPS else ("lru", "lfu")
    digest = hash((row.room_bytes, *requests))  # of numbers, and so the same in each process
    print(row.name, flush=True)
    for server, command in commands.items():
        for policy in OURS[1:] if server == SUBJECT else of_peers:
            name = f"{row.name}; {digest}; {' '.join(command)}; {policy}"
            if (result := saved_results(path).get(name)) is None:
                result = replay(server, command, f"allkeys-{policy}", requests, row.room_bytes)
                if path is not None and server != SUBJECT:
                    with path.open("a", encoding="utf-8") as file:
                        print(json.dumps([name, asdict(result)]), file=file)
            row.results[server, policy] = result
            print(
                f"  {server:14} {policy:8} misses {result.misses / row.reads:6.2%} "
                f"({result.missed_bytes / 1e6:.1f} MB), "
                f"holds {result.keys:,.0f} keys in {result.used_bytes / row.room_bytes:.1%} of the room",
                flush=True,
            )


def run(chosen: argparse.Namespace, commands: dict[str, list[str]], output: Path | None) -> list[str]:
    """Returns the goals that are missed. Those for the means, and the manual's figures, are of real traces."""
    given = traces.read_folder(chosen.traces) if chosen.traces else {}
    keys_by_trace = given or {name: keys() for name, keys in workloads.GENERATED_TRACES.items()}
    source = f"{'traces' if given else 'generated traces'} {', '.join(keys_by_trace)}"
    print(f"misses: {source}", flush=True)
    words = chosen.rows or (["10%"] if chosen.quick else [])
    rows = []
    for row, requests in chosen_rows(keys_by_trace, words):
        measure(row, requests, commands, chosen.peer_results)
        rows.append(row)
    if unknown := [word for word in words if not any(word in row.name.lower() for row in rows)]:
        if chosen.only == ["misses"]:
            raise SystemExit(f"No row has these words in its name: {', '.join(unknown)}")
    if not rows or SUBJECT not in commands or len(commands) < 2:
        return []
    blocks = tables(rows)
    print(report.in_full(blocks))
    if output is not None and (given or chosen.write):
        servers = list(dict.fromkeys(result.server for result in rows[0].results.values()))
        if of_traces := [row for row in rows if row.sizes]:
            (output.parent / "images" / "misses.svg").write_text(plot.svg(of_traces), encoding="utf-8")
            blocks.insert(0, "![Misses against memory, for each policy](images/misses.svg)")
        report.publish(output, "misses", report.provenance(servers, f"one run; {source}"), *blocks)
    return missed_goals(rows, checks_means=bool(given) and not chosen.rows)

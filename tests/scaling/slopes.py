"""Resident memory of a server over a thousand rounds of each thing that makes and drops objects.

Owns: what counts as a slope. Must not know: what the rounds do.
"""

from __future__ import annotations

import argparse

from bench.machine import REFERENCE, SUBJECT, BenchmarkServer, chosen_commands
from campaigns.not_run import finish
from scaling.rounds import SERVER_ROUNDS, Round
from scaling.snapshot_rounds import resident_sizes
from support.servers import ServerProcess
from support.wire import WireClient

TIMES = 5  # in a round, so that little things add up to more than the allocator's steps
PARTS = 4
NOISE_BYTES = 200_000  # in a whole run: an allocator takes memory in steps


def slope_bytes(server: BenchmarkServer, one_round: Round, rounds: int) -> float:
    """What each time leaves behind: the growth of the later parts of a run, the largest step left out."""
    with server.client() as waiting, server.client() as steady:
        waiting.send("BLPOP", "never", 100_000)  # an earlier deadline than all others

        def connect() -> WireClient:
            return server.client()

        sizes = []
        number = 0
        for _ in range(PARTS + 1):
            for _ in range(rounds * TIMES // PARTS):
                one_round(connect, steady, number)
                number += 1
            sizes.append(server.resident_bytes())
    return slope_of(sizes, rounds)


def slope_of(sizes: list[int], rounds: int) -> float:
    steps = sorted(after - before for before, after in zip(sizes, sizes[1:], strict=False))
    return sum(steps[:-1]) / ((PARTS - 1) * (rounds * TIMES // PARTS))


def snapshot_leaks(rounds: int) -> int:
    """Prints a line for each of the servers, which are always Gossamer; returns how many of them leak."""
    leaks = 0
    for name, sizes in resident_sizes(PARTS + 1, rounds * TIMES // PARTS).items():
        slope = slope_of(sizes, rounds)
        is_leak = slope * rounds * TIMES > NOISE_BYTES
        leaks += is_leak
        megabytes = " ".join(f"{size / 2**20:.2f}" for size in sizes)
        print(f"{'!' if is_leak else ' '} {'snapshots: ' + name:32}{slope:9.1f}   resident MB: {megabytes}")
    return leaks


def main() -> int:
    parser = argparse.ArgumentParser(prog="make campaign NAME=slopes ARGS=...", description=__doc__)
    parser.add_argument("--rounds", type=int, default=1000)
    parser.add_argument(
        "--only", action="append", default=[], help="a part of a round's name; several add up"
    )
    parser.add_argument(
        "--server", action="append", default=[], metavar="NAME=COMMAND", help="how to start a server"
    )
    chosen = parser.parse_args()
    commands = chosen_commands(chosen.server)
    names = [name for name in (SUBJECT, REFERENCE) if name in commands]
    print(f"bytes that each time leaves behind: {', '.join(names)}")
    ServerProcess.checks_cycles = True
    leaks = 0
    for one_round in SERVER_ROUNDS:
        name = one_round.__name__.replace("_", " ")
        if chosen.only and not any(part in name for part in chosen.only):
            continue
        found: dict[str, float] = {}
        for kind in names:
            server = BenchmarkServer(kind, commands[kind])
            try:
                server.start()
                found[kind] = slope_bytes(server, one_round, chosen.rounds)
            finally:
                server.stop()
        is_leak = found[SUBJECT] * chosen.rounds * TIMES > NOISE_BYTES
        leaks += is_leak
        mark = "!" if is_leak else " "
        print(f"{mark} {name:32}" + " ".join(f"{found[kind]:9.1f}" for kind in names), flush=True)
    if not chosen.only or any(part in "snapshots" for part in chosen.only):
        leaks += snapshot_leaks(chosen.rounds)
    return 1 if leaks else 0


if __name__ == "__main__":
    finish(bool(main()))

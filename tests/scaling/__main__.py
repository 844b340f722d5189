"""Each command and each many-client scenario at N and at 4N, beside redis-server; prints what grows faster than there.

Times are CPU times of the server's process. What looks worse is measured again, and only what stays worse is
reported.
"""

from __future__ import annotations

import argparse
import contextlib
from collections.abc import Iterator

from bench.machine import REFERENCE, SUBJECT, BenchmarkServer, chosen_commands
from campaigns.not_run import finish
from scaling.scenarios import Scenario, all_scenarios
from scaling.servers import ServerStage
from support.in_process.engines import new_engine

LEAST_MS = 1.0  # below this, the delay does not matter
WORSE = 1.6
MORE_THAN_LINEAR = 5.0
TRIES = 5


class Times:
    """The least times of one scenario on both servers, at N and 4N."""

    def __init__(self, scenario: Scenario, size: int) -> None:
        self.scenario = scenario
        self.size = size
        self.found: dict[tuple[str, int], float] = {}

    def measure(self, stages: dict[str, ServerStage]) -> None:
        for name, stage in stages.items():
            for times in (1, 4):
                taken = stage.cpu_ms(self.scenario, self.size * times)
                self.found[name, times] = min(taken, self.found.get((name, times), taken))

    def growth(self, name: str) -> float:
        return self.found[name, 4] / max(self.found[name, 1], LEAST_MS / 4)

    def grows_faster_here(self) -> bool:
        ours, theirs = self.found[SUBJECT, 4], self.found[REFERENCE, 4]
        growth = self.growth(SUBJECT)
        if ours < LEAST_MS or growth < WORSE * self.growth(REFERENCE):
            return False
        return growth > MORE_THAN_LINEAR or ours > 4 * theirs

    def row(self) -> str:
        cells = [f"{self.found[name, times]:9.1f}" for name in (SUBJECT, REFERENCE) for times in (1, 4)]
        return " ".join(cells) + f" {self.growth(SUBJECT):6.1f}x {self.growth(REFERENCE):6.1f}x"


def command_in(name: str) -> str:
    """The command, or container, that a scenario is about."""
    return name.partition(":")[0].partition("|")[0]


@contextlib.contextmanager
def running(commands: dict[str, list[str]]) -> Iterator[dict[str, ServerStage]]:
    many = ["--maxclients", "50000"]
    servers = {
        SUBJECT: BenchmarkServer(
            SUBJECT, commands[SUBJECT], [*many, "--compat", "redis:7.0", "--allow-newer-data", "yes"]
        ),
        REFERENCE: BenchmarkServer(REFERENCE, commands[REFERENCE], many),
    }
    try:
        for server in servers.values():
            server.start()
        yield {name: ServerStage(server) for name, server in servers.items()}
    finally:
        for server in servers.values():
            server.stop()


def main() -> int:
    parser = argparse.ArgumentParser(prog="make campaign NAME=scaling ARGS=...", description=__doc__)
    parser.add_argument("--size", type=int, default=1000, help="N")
    parser.add_argument(
        "--only", action="append", default=[], help="a part of a scenario's name; several add up"
    )
    parser.add_argument(
        "--all", action="store_true", help="print every scenario, not only what grows faster here"
    )
    parser.add_argument(
        "--server", action="append", default=[], metavar="NAME=COMMAND", help="how to start a server"
    )
    chosen = parser.parse_args()
    scenarios = {
        name: scenario
        for name, scenario in all_scenarios(new_engine().commands.by_name).items()
        if not chosen.only or any(part in name for part in chosen.only)
    }
    print(
        f"{len(scenarios)} scenarios; ms of CPU for N = {chosen.size} and 4N, {SUBJECT} and {REFERENCE}, growth of each"
    )
    worse = 0
    with running(chosen_commands(chosen.server)) as stages:
        known = {reply.decode() for reply in stages[REFERENCE].control.call("COMMAND", "LIST").plain()}
        scenarios = {
            name: scenario
            for name, scenario in scenarios.items()
            if ": " not in name or command_in(name) in known
        }
        for name, scenario in scenarios.items():
            times = Times(scenario, chosen.size)
            times.measure(stages)
            for _ in range(TRIES - 1):
                if times.grows_faster_here():
                    times.measure(stages)
            is_worse = times.grows_faster_here()
            worse += is_worse
            if is_worse or chosen.all:
                print(f"{'!' if is_worse else ' '} {name:50} {times.row()}", flush=True)
    print(f"{worse} of {len(scenarios)} grow faster than on {REFERENCE}")
    return 1 if worse else 0


if __name__ == "__main__":
    finish(bool(main()))

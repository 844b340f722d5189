"""Starts a campaign of catalog.py: `make campaign NAME=... [SIZE=small] [SEED=...] [ARGS=...]`.

Without ARGS, it runs every slice of the size. With ARGS, it runs the campaign's program once. ARGS may begin with
environment variables, and then with the name of one of the campaign's programs; the default is the first.

The exit status is 0 only if everything ran and passed. It is NOT_RUN if nothing failed, but a prerequisite was missing.
"""

from __future__ import annotations

import argparse
import itertools
import os
import random
import re
import shlex
import subprocess
import sys
from collections.abc import Sequence
from typing import Final, NamedTuple

from campaigns.catalog import AREAS, CAMPAIGNS, ROOT, Campaign
from campaigns.not_run import NOT_RUN

# Each slice has its own range of seeds, so that no two slices play the same history.
SEEDS_PER_SLICE: Final = 100_000
# What make exports of its command line. A nested make would take these for its own.
OF_MAKE: Final = (
    "MAKEFLAGS",
    "MFLAGS",
    "MAKELEVEL",
    "MAKEOVERRIDES",
    "ARGS",
    "NAME",
    "SIZE",
    "SEED",
    "MINUTES",
)


class Command(NamedTuple):
    words: list[str]
    environment: dict[str, str]


def new_seed() -> int:
    """Small enough for PYTHONHASHSEED, also in the last slice."""
    return random.SystemRandom().randrange(1, 10_000) * SEEDS_PER_SLICE


def slices_of(campaign: Campaign, size: str, seed: int) -> list[str]:
    """The value of ARGS for each slice, with `{seed}` and `{seed+N}` filled in."""

    def filled(number: int, text: str) -> str:
        first = seed + number * SEEDS_PER_SLICE
        return re.sub(r"\{seed(\+\d+)?\}", lambda found: str(first + int(found[1] or 0)), text)

    return list(itertools.starmap(filled, enumerate(campaign.small if size == "small" else campaign.full)))


def replay_command(name: str, arguments: str) -> str:
    """A slice quotes only with single quotes, and has nothing that a shell expands between double ones."""
    return f"make campaign NAME={name}" + (f' ARGS="{arguments}"' if arguments else "")


def split_variables(words: Sequence[str]) -> tuple[list[str], list[str]]:
    variables = list(itertools.takewhile(re.compile(r"[A-Z_]+=").match, words))
    return variables, list(words[len(variables) :])


def own_environment() -> dict[str, str]:
    return {key: value for key, value in os.environ.items() if key not in OF_MAKE}


def command_of(campaign: Campaign, arguments: Sequence[str]) -> Command:
    given, arguments = split_variables(arguments)
    programs = campaign.programs
    is_named = len(programs) > 1 and bool(arguments) and arguments[0] in programs
    program = programs[arguments.pop(0)] if is_named else next(iter(programs.values()))
    own, words = split_variables(shlex.split(program))
    environment = own_environment()
    if (modules := ROOT / "build/node/node_modules").is_dir():  # from `.ci/run peers`
        environment.setdefault("NODE_PATH", str(modules))
    if words[0] == "make":
        return Command([*words, *own, *given, f"ARGS={shlex.join(arguments)}"], environment)
    environment["PYTHONPATH"] = "tests"
    environment.update(variable.split("=", 1) for variable in own + given)
    # Absolute, because the servers that a program starts inherit it, and have other working directories.
    paths = environment["PYTHONPATH"].split(":")
    environment["PYTHONPATH"] = os.pathsep.join(str(ROOT / path) for path in paths)
    return Command([sys.executable, "-m", *words, *arguments], environment)


def execute(command: Command) -> int:
    process = subprocess.Popen(command.words, cwd=ROOT, env=command.environment)
    try:
        return process.wait()
    finally:
        process.wait()  # after Ctrl-C, the program stops its servers; subprocess.call would kill it instead


def prepare(campaign: Campaign) -> None:
    if campaign.preparation and execute(Command(shlex.split(campaign.preparation), own_environment())):
        sys.exit(f"campaign: `{campaign.preparation}` failed")


def with_all_peers(campaign: Campaign, status: int) -> int:
    """Such programs use the releases that they find, which helps a contributor, but is not the whole campaign."""
    if status == 0 and campaign.needs_peers:
        # Imported here, because the list of campaigns needs no installed Gossamer.
        from campaigns.prerequisites import require_servers
        from support.servers import PEERS, RELEASES

        require_servers(*PEERS.values(), *RELEASES)
    return status


def check_arguments(campaign: Campaign, slices: Sequence[str]) -> int:
    """Imports the programs, and lets them parse the arguments of each slice, without running anything."""
    for arguments in slices:
        words, environment = command_of(campaign, shlex.split(arguments))
        if words[0] == "make":
            status = subprocess.call([*words, "--question"], cwd=ROOT, env=environment)
            status = 0 if status == 1 else status  # 1: the target exists, and there is work to do
        else:
            status = execute(Command([*words[:2], "campaigns.parse_only", *words[2:]], environment))
        if status:
            print(f"campaign: the arguments `{arguments}` are not accepted", file=sys.stderr)
            return 1
    return 0


def run_size(name: str, size: str, seed: int) -> int:
    campaign = CAMPAIGNS[name]
    if size == "small" and not campaign.small:
        print(f"{name} has no small size, so only its imports and arguments are checked", flush=True)
        return check_arguments(campaign, slices_of(campaign, "full", seed))
    prepare(campaign)
    failed, skipped = [], []
    for arguments in slices_of(campaign, size, seed):
        replay = replay_command(name, arguments)
        print(f"== {replay}", flush=True)
        command = command_of(campaign, shlex.split(arguments))
        if size == "small":
            command.environment["GOSSAMER_BENCH_BOUNDS"] = "0"  # such short times prove nothing
        if status := execute(command):
            (skipped if status == NOT_RUN else failed).append(replay)
    for result, replays in (("not run", skipped), ("FAILED", failed)):
        print("".join(f"{result}: {replay}\n" for replay in replays), end="")
    return with_all_peers(campaign, 1 if failed else NOT_RUN if skipped else 0)


def listing() -> str:
    lines = []
    for area, campaigns in AREAS.items():
        lines.append(f"{area}:")
        for name, campaign in campaigns.items():
            lines += [f"  {name:20} {campaign.purpose}", f"  {'':20} Full size: {campaign.size}."]
            if len(campaign.programs) > 1:
                lines[-1] += f" Programs: {', '.join(campaign.programs)}."
    return "\n".join(lines)


def main() -> int:
    parser = argparse.ArgumentParser(prog="make campaign", description=__doc__)
    parser.add_argument("--size", choices=("small", "full"))
    parser.add_argument("--seed", type=int)
    parser.add_argument("--once", action="store_true", help="run the program, also without arguments")
    parser.add_argument("name")
    parser.add_argument("arguments", nargs=argparse.REMAINDER)
    chosen = parser.parse_args()
    name, arguments = chosen.name, chosen.arguments
    if name in ("list", "names"):
        print(listing() if name == "list" else "\n".join(CAMPAIGNS))
        return 0
    if name not in CAMPAIGNS:
        sys.exit(f"campaign: there is no campaign '{name}'. The names are: {', '.join(CAMPAIGNS)}")
    if not arguments and not chosen.once:
        size = chosen.size or "full"
        # A small run is a test: it repeats exactly, so that a failure follows from a change.
        usual_seed = 0 if size == "small" else new_seed()
        return run_size(name, size, usual_seed if chosen.seed is None else chosen.seed)
    if chosen.size or chosen.seed is not None:
        sys.exit(
            f"campaign: with ARGS, give the size and the seed there too; see {replay_command(name, '--help')}"
        )
    campaign = CAMPAIGNS[name]
    prepare(campaign)
    return with_all_peers(campaign, execute(command_of(campaign, arguments)))


if __name__ == "__main__":
    sys.exit(main())

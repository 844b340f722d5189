"""Two distant sites under `gossamer standby`: cuts, kills, failovers, reshards, switchovers and disasters.

After each step, the sites must become equal without a full sync, hold every acknowledged write exactly once, and
never both have accepted writes. A promotion may lose only what it said. The seed decides the steps and the writes,
but not their timing. Each round keeps timeline.log and the servers' logs. Needs root, for the TUN devices.
"""

from __future__ import annotations

import argparse
import random
import shutil
import sys
import time
import traceback
from pathlib import Path
from typing import Final

from campaigns.arguments import some_of
from campaigns.catalog import ROOT
from campaigns.prerequisites import require_servers
from campaigns.standby.link import require_tun
from campaigns.standby.rounds import Round
from campaigns.standby.sites import TOPOLOGIES
from campaigns.standby.steps import STEPS, NotApplicable
from support.network.namespaces import enter

PAIRS: Final = {
    "clusters": "cluster:redis-server-8.8:3,cluster:valkey-server-9:4",
    "sentinel-group": "sentinel:redis-server,group",
    "groups": "group,group",
}


def sites_of(pair: str) -> list[str]:
    return PAIRS.get(pair, pair).split(",")


def valid_pair(pair: str) -> str:
    sites = sites_of(pair)
    if len(sites) != 2 or any(site.partition(":")[0] not in TOPOLOGIES for site in sites):
        raise argparse.ArgumentTypeError(f"{pair} is no pair; the topologies are {', '.join(TOPOLOGIES)}")
    return pair


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="make campaign NAME=standby ARGS=...", description=__doc__)
    add = parser.add_argument
    add(
        "--pair",
        type=valid_pair,
        action="append",
        help=f"{', '.join(PAIRS)} (default: all), or two sites as in {PAIRS['clusters']}; repeatable",
    )
    add(
        "--steps",
        type=some_of(STEPS),
        help=f"in this order, with commas (default: all, shuffled): {', '.join(STEPS)}",
    )
    add("--seed", type=int, default=random.randrange(1_000_000))
    add("--runs", type=int, default=1, help="rounds of each pair, with consecutive seeds")
    add("--tool-in", choices=("a", "b", "both", "any"), default="any", help="any: chosen at each start")
    add("--rate", type=float, default=500, help="writes a second, besides the probes")
    add("--keys", type=int, default=600, help="keys before the first copy")
    add("--round-trip-ms", type=float, default=50)
    add("--outage-seconds", type=float, default=4, help="of a cut link or a stopped tool")
    add("--kills", type=int, default=4, help="delays after which a switchover is killed")
    add("--after-kill", choices=("repeat", "run", "both", "any"), default="any", help="what settles it")
    add("--patience", type=float, default=60, help="seconds in which the sites must recover")
    add("--logs", type=Path, default=ROOT / "build" / "standby")
    add("--verbose", action="store_true", help="print the timeline")
    return parser.parse_args()


def take_step(round: Round, name: str) -> bool:
    """Print the step's outcome. Returns whether the round can go on."""
    began_s, known = time.monotonic(), len(round.problems)
    title = f"{name} (active: {round.active.name})"
    round.note(f"==== {title}")
    can_go_on = True
    try:
        if name == "start":
            round.begin()
            round.check()
        else:
            time.sleep(round.rng.uniform(0.5, 1.0))
            STEPS[name](round)
    except NotApplicable:
        return True
    except Exception as error:
        can_go_on = False
        print("\n".join(f"    | {line:.300}" for line in list(round.timeline.latest)))
        round.report([str(error) if isinstance(error, AssertionError) else traceback.format_exc()])
    problems = round.problems[known:]
    print(f"  {'FAILED' if problems else 'ok':6} {title:36} {time.monotonic() - began_s:5.1f} s")
    print("".join(f"    {problem}\n" for problem in problems), end="", flush=True)
    return can_go_on


def run_round(options: argparse.Namespace, pair: str, seed: int) -> bool:
    logs = options.logs.resolve() / f"{pair.replace(':', '-').replace(',', '-')}-{seed}"
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    steps = options.steps or random.Random(seed).sample(list(STEPS), len(STEPS))
    print(f"--pair {pair} --seed {seed} --steps {','.join(steps)}\n  logs: {logs}", flush=True)
    round = Round(options, sites_of(pair), seed, logs)
    try:
        for name in ["start", *steps]:
            if not take_step(round, name):
                break
    finally:
        round.close()
    print(f"  {round.acknowledged:,} acknowledged writes, {len(round.problems)} problems", flush=True)
    return not round.problems


def main() -> int:
    options = parse_options()
    sites = [site for pair in options.pair or PAIRS for site in sites_of(pair)]
    require_servers(*(kind for site in sites for kind in site.split(":")[1:2]))
    require_tun()
    enter("campaigns.standby.run")
    seeds = range(options.seed, options.seed + options.runs)
    passed = [run_round(options, pair, seed) for seed in seeds for pair in options.pair or PAIRS]
    print(f"{sum(passed)} of {len(passed)} rounds passed")
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())

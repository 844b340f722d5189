"""Replaces Redis and Valkey with Gossamer and returns to them, under real podman and systemd:
`make campaign NAME=drop-in`.

Needs root on Debian 12, and the servers of `make peers`. Everything runs in namespaces without a link to the host's
network. No registry is used: a Debian with Python stands in for the base image, and the peers' programs with a short
entry point for the official images. Downloads and images are kept in ~/.cache/gossamer/drop-in.
"""

from __future__ import annotations

import argparse
import sys
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from campaigns.drop_in import debian_unit, images, sandbox, shipped, switches
from campaigns.kubernetes.local_nodes import why_impossible
from campaigns.not_run import not_run
from campaigns.prerequisites import require_servers

# The scenarios, by the script that starts their machine.
MACHINES = {
    "podman.sh": shipped.SCENARIOS | switches.SCENARIOS | images.SCENARIOS,
    "systemd.sh": debian_unit.SCENARIOS,
}


def passes(name: str, scenario: Callable[[], None]) -> bool:
    began_s = time.monotonic()
    try:
        scenario()
    except Exception:
        print(f"FAILED {name}\n{traceback.format_exc()}", flush=True)
        return False
    print(f"passed {name} ({time.monotonic() - began_s:.0f} s)", flush=True)
    return True


def main() -> int:
    names = [name for scenarios in MACHINES.values() for name in scenarios]
    parser = argparse.ArgumentParser(prog="make campaign NAME=drop-in ARGS=...", description=__doc__)
    parser.add_argument("--only", nargs="+", choices=names, default=names, help="these scenarios")
    parser.add_argument(
        "--wheel", help="install this wheel, or the one in this directory, in the images instead of compiling"
    )
    parser.add_argument("--interpreted", action="store_true", help="compile nothing")
    parser.add_argument("--no-build", action="store_true", help="use the images of the last run")
    parser.add_argument("--parallel", type=int, default=3, help="scenarios side by side")
    given = parser.parse_args()
    if reason := why_impossible():
        not_run(reason)
    require_servers(*sandbox.ORIGINALS.values())
    if not given.no_build:
        sandbox.prepare(given.wheel, not given.interpreted)
    results = []
    for script, scenarios in MACHINES.items():
        if chosen := [name for name in scenarios if name in given.only]:
            with sandbox.started(script), ThreadPoolExecutor(given.parallel) as pool:
                results += pool.map(passes, chosen, map(scenarios.get, chosen))
    print(f"{sum(results)} of {len(results)} scenarios passed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())

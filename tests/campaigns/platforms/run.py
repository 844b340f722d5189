"""Installs and runs Gossamer on the platforms that this machine can provide or emulate: `make platforms`.

Each part keeps its downloads and builds under build/platforms. Servers run in network namespaces of their own, and no
setting of the host is changed. A part that lacks a program is skipped, with the reason.
"""

from __future__ import annotations

import argparse
import sys
import time
from importlib import import_module
from typing import Final

from campaigns.platforms.steps import ROOT, Failed, Missing
from support.network.namespaces import unshare_command

PARTS: Final = ("wheels", "pythons", "arm", "macos", "windows")
ONLY_BUILT: Final = ("macos",)
WORK: Final = ROOT / "build" / "platforms"


def outcome_of(part: str) -> str:
    if part not in ONLY_BUILT and unshare_command() is None:
        return "skipped: network namespaces need root or user namespaces, and unshare, ip and nft"
    (WORK / part).mkdir(parents=True, exist_ok=True)
    try:
        return "passed" if import_module(f"campaigns.platforms.{part}").run(WORK / part) else "FAILED"
    except Missing as reason:
        return f"skipped: {reason}"
    except (Failed, SystemExit) as failure:  # the build reports a compiler's error by SystemExit
        print(failure)
        return "FAILED"


def main() -> None:
    parser = argparse.ArgumentParser(prog="make platforms", description=__doc__)
    parser.add_argument("--only", default=",".join(PARTS), help="some of: %(default)s")
    parts = parser.parse_args().only.split(",")
    if unknown := set(parts) - set(PARTS):
        parser.error(f"there is no part {', '.join(sorted(unknown))}; the parts are {', '.join(PARTS)}")
    outcomes = {}
    for part in parts:
        print(f"{part}:", flush=True)
        began_s = time.monotonic()
        outcomes[part] = outcome_of(part)
        print(f"  {outcomes[part]} ({time.monotonic() - began_s:.0f} s)", flush=True)
    print("; ".join(f"{part} {outcome}" for part, outcome in outcomes.items()))
    sys.exit("FAILED" in outcomes.values())


if __name__ == "__main__":
    main()

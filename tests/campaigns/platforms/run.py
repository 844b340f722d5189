"""Installs and runs Gossamer on the platforms that this machine can provide or emulate: `make campaign NAME=platforms`.

Each part keeps its downloads and builds under build/platforms. Servers run in network namespaces of their own, and no
setting of the host is changed. A part that lacks a program is left out, with the reason.
"""

from __future__ import annotations

import argparse
import time
from typing import Final

from campaigns.arguments import some_of
from campaigns.not_run import finish, leave_out
from campaigns.platforms import arm, macos, pythons, wheels, windows
from campaigns.platforms.steps import ROOT, Failed, Missing
from support.network.namespaces import unshare_command

PARTS: Final = {"wheels": wheels, "pythons": pythons, "arm": arm, "macos": macos, "windows": windows}
ONLY_BUILT: Final = ("macos",)
WORK: Final = ROOT / "build" / "platforms"


def outcome_of(part: str) -> str:
    if part not in ONLY_BUILT and unshare_command() is None:
        leave_out(f"{part}: network namespaces need root or user namespaces, and unshare, ip and nft")
        return "not run"
    (WORK / part).mkdir(parents=True, exist_ok=True)
    try:
        return "passed" if PARTS[part].run(WORK / part) else "FAILED"
    except Missing as reason:
        leave_out(f"{part}: {reason}")
        return "not run"
    except (Failed, SystemExit) as failure:  # the build reports a compiler's error by SystemExit
        print(failure)
        return "FAILED"


def main() -> None:
    parser = argparse.ArgumentParser(prog="make campaign NAME=platforms", description=__doc__)
    parser.add_argument("--only", type=some_of(PARTS), default=",".join(PARTS), help="some of: %(default)s")
    parts = parser.parse_args().only
    outcomes = {}
    for part in parts:
        print(f"{part}:", flush=True)
        began_s = time.monotonic()
        outcomes[part] = outcome_of(part)
        print(f"  {outcomes[part]} ({time.monotonic() - began_s:.0f} s)", flush=True)
    print("; ".join(f"{part} {outcome}" for part, outcome in outcomes.items()))
    finish("FAILED" in outcomes.values())


if __name__ == "__main__":
    main()

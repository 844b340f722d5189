"""How a campaign or benchmark ends if the machine lacks a prerequisite, so that a skip never counts as a pass.

It imports only the standard library, because the programs in tools/ use it before anything is installed.
"""

import os
import sys
from typing import Final, NoReturn

NOT_RUN: Final = 77  # the exit status of a skipped test in Automake and Meson
REASON_FILE: Final = "GOSSAMER_NOT_RUN_FILE"  # the variable by which `make proof` asks for the reason
left_out: list[str] = []


def not_run(reason: str) -> NoReturn:
    print(f"not run: {reason}", flush=True)
    if path := os.environ.get(REASON_FILE):
        with open(path, "w", encoding="utf-8") as file:
            file.write(reason)
    sys.exit(NOT_RUN)


def leave_out(reason: str) -> None:
    """Note a part that cannot run. The program goes on with the others, and must end with `finish`."""
    if reason not in left_out:
        left_out.append(reason)
        print(f"left out: {reason}", flush=True)


def finish(has_failed: bool) -> NoReturn:
    """Exit. A failure takes precedence over a part that was left out."""
    if left_out and not has_failed:
        not_run("; ".join(left_out))
    sys.exit(int(has_failed))

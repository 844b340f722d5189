"""Declares `gossamer doctor`. The work is done in `ops/doctor/examination.py`."""

from __future__ import annotations

from typing import Final

from gossamer.cli.connection import (
    DEFAULT_TARGET,
    DISCOVERY,
    STANDBY_HELP,
    STANDBY_STATUS,
    SYMPTOMS,
    TARGET_HELP,
    target_of,
)
from gossamer.cli.key_encoding import KEY_ENCODING
from gossamer.cli.options import Arguments, Means, Option, flag
from gossamer.cli.session import session_of
from gossamer.cli.subcommand import Subcommand, Writes
from gossamer.ops.diagnosis.registry import KINDS, RETIRED_KINDS
from gossamer.ops.doctor.examination import run_doctor


def doctor(arguments: Arguments) -> int:
    ignored = ",".join(arguments.ignore).replace(",", " ").split()
    for kind in sorted(set(ignored) - {*KINDS, *RETIRED_KINDS}):
        arguments.warn(f"--ignore {kind} has no effect: the kinds are {', '.join(KINDS)}")
    arguments.outcome.document.update(findings=[], plans=[], unchecked=[])
    targets = [target_of(arguments, text) for text in arguments.targets or [DEFAULT_TARGET]]
    return run_doctor(session_of(arguments), targets, ignored, arguments.quiet, arguments.standby)


SUBCOMMANDS: Final = (
    Subcommand(
        "doctor",
        "find problems and risky settings, and suggest fixes",
        doctor,
        [
            Option(
                "targets",
                means=Means.SERVER,
                metavar="TARGET",
                nargs="*",
                help=f"{TARGET_HELP} (default: {DEFAULT_TARGET})",
            ),
            Option(
                "--ignore",
                action="append",
                metavar="KIND,...",
                suggest=KINDS,
                help="skip these findings; each shows its kind in brackets",
            ),
            flag("--quiet", help="print only warnings and critical findings, for cron"),
            flag("--standby", help=STANDBY_HELP, needs=STANDBY_STATUS),
            KEY_ENCODING,
        ],
        Writes.NOTHING,
        ["gossamer doctor 10.0.0.1:6379", "gossamer doctor @orders --quiet --ignore no-maxmemory,same-host"],
        needs=f"{DISCOVERY} cluster|info config|get acl|list command|info pubsub|channels {SYMPTOMS}",
        exit_status="0 healthy; 1 no server answers; 2 usage error; 3 failures or risks were found",
    ),
)

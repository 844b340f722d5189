"""Declares the subcommands of `gossamer keys`. The work is done in `ops/admin/keys.py`."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import Final

from gossamer.cli.connection import DEFAULT_TARGET, DISCOVERY, FIND_SENTINELS, TARGET_HELP, target_of
from gossamer.cli.options import Arguments, Means, Option, UsageError, flag
from gossamer.cli.session import WAIT, session_of
from gossamer.cli.subcommand import Subcommand, Writes
from gossamer.cli.values import duration_s, number
from gossamer.ops.admin.keys import KeysJob, run_keys
from gossamer.ops.common.console import print_error
from gossamer.ops.common.key_names import pattern_in
from gossamer.ops.common.targets import is_certain_target, with_database


def longer(first_s: float, second_s: float) -> float:
    """Of two TTLs, the one that deletes no key earlier than either asks for."""
    print_error(
        "gossamer keys expire: warning: --in is given with different values; only the longest has an effect"
    )
    return max(first_s, second_s)


def keys(action: str, arguments: Arguments) -> int:
    *locations, pattern = arguments.operands
    if len(locations) > 1:
        raise UsageError(
            f"expected one pattern; quote it so that the shell does not expand it: {' '.join(arguments.operands[1:])}"
        )
    if not pattern:
        raise UsageError("the pattern is empty; '*' matches all keys")
    if not locations and is_certain_target(pattern):
        arguments.warn(
            f"the only argument is the pattern, although it looks like a target; using {DEFAULT_TARGET}"
        )
    target = target_of(
        arguments, locations[0] if locations else DEFAULT_TARGET, writes=action != "count", uses_database=True
    )
    if arguments.db is not None:
        target = with_database(target, str(arguments.db))
    if arguments.all_databases and target.names_database:
        raise UsageError("--all-databases cannot be used with a database number")
    job = KeysJob(
        action,
        pattern_in(pattern),
        at_full_speed=arguments.full_speed,
        in_all_databases=arguments.all_databases,
    )
    if action == "expire":
        job = replace(job, ttl_ms=round(arguments.ttl_s * 1000), extends=arguments.extend)
    return run_keys(session_of(arguments), target, job)


OPTIONS: Final = (
    Option(
        "operands",
        means=Means.SERVER,
        metavar="[TARGET] PATTERN",
        nargs="+",
        help=f"{TARGET_HELP} (default: {DEFAULT_TARGET}); then a glob such as 'user:*'",
    ),
    Option("-n", "--db", type=number, help="the database (default: the target's, or 0)"),
    flag("--all-databases", help="every database"),
    flag("--full-speed", help="do not pause between batches"),
)
SCANS: Final = f"{DISCOVERY} dbsize scan select"
USAGE: Final = "[TARGET] PATTERN"
DETAILS: Final = "Counts the keys first, and asks for confirmation."
SUBCOMMANDS: Final = (
    Subcommand(
        "keys count",
        "count the matching keys on all primaries",
        partial(keys, "count"),
        OPTIONS,
        Writes.NOTHING,
        ["gossamer keys count @orders 'session:*'"],
        needs=SCANS,
        usage=USAGE,
    ),
    Subcommand(
        "keys delete",
        "delete the matching keys on all primaries",
        partial(keys, "delete"),
        [*OPTIONS, WAIT],
        Writes.SERVERS,
        ["gossamer keys delete @orders 'session:*' --dry-run"],
        needs=f"{SCANS} {FIND_SENTINELS} unlink wait",
        usage=USAGE,
        details=DETAILS,
    ),
    Subcommand(
        "keys expire",
        "set a TTL on the matching keys on all primaries",
        partial(keys, "expire"),
        [
            *OPTIONS,
            Option(
                "--in",
                dest="ttl_s",
                combine=longer,
                type=duration_s,
                metavar="DURATION",
                required=True,
                help="such as 90s, 12h or 1w",
            ),
            flag("--extend", help="also lengthen shorter TTLs"),
            WAIT,
        ],
        Writes.SERVERS,
        ["gossamer keys expire @orders 'cache:*' --in 7d"],
        needs=f"{SCANS} {FIND_SENTINELS} pttl pexpire wait",
        usage=f"{USAGE} --in DURATION",
        details=DETAILS,
    ),
)

"""Declares the subcommands of `gossamer config`. The work is done in `ops/admin/config.py`."""

from __future__ import annotations

from typing import Final

from gossamer.cli.connection import DISCOVERY, TARGET_HELP, target_of
from gossamer.cli.options import YES, Arguments, Option, UsageError, flag
from gossamer.cli.session import JSON, WAIT, options_of, run_session
from gossamer.cli.subcommand import Subcommand, Writes
from gossamer.ops.admin.config import run_diff, run_get, run_set


def config_get(arguments: Arguments) -> int:
    target = target_of(arguments, arguments.target)
    return run_session(options_of(arguments), lambda session: run_get(session, target, arguments.patterns))


def config_set(arguments: Arguments) -> int:
    names, values = arguments.settings[::2], arguments.settings[1::2]
    if len(names) != len(values):
        raise UsageError(f"{names[-1]} has no value")
    wanted = {name.lower(): value for name, value in zip(names, values, strict=True)}
    if len(wanted) != len(names):
        raise UsageError("a directive is given twice")
    target = target_of(arguments, arguments.target, writes=True)
    return run_session(options_of(arguments), lambda session: run_set(session, target, wanted))


def config_diff(arguments: Arguments) -> int:
    targets = [target_of(arguments, text) for text in arguments.targets]
    return run_session(options_of(arguments), lambda session: run_diff(session, targets, arguments.all))


TARGET: Final = Option("target", help=TARGET_HELP)
READS: Final = f"{DISCOVERY} config|get"
SUBCOMMANDS: Final = (
    Subcommand(
        "config get",
        "print directives of all servers of a system, with passwords hidden",
        config_get,
        [
            TARGET,
            Option("patterns", metavar="PATTERN", nargs="+", help="such as maxmemory or 'repl-*'"),
            JSON,
        ],
        Writes.NOTHING,
        ["gossamer config get @orders 'maxmemory*'"],
        needs=READS,
    ),
    Subcommand(
        "config set",
        "change directives on all servers or none, and in their configuration files",
        config_set,
        [
            TARGET,
            Option("settings", metavar="NAME VALUE", nargs="+", help="directives and their new values"),
            WAIT,
            YES,
            JSON,
        ],
        Writes.SERVERS,
        ["gossamer config set @orders maxmemory 2gb appendonly yes"],
        needs=f"{READS} config|set config|rewrite",
        details="`appendonly yes` waits until the append-only file holds all keys. `group-members` also sets the "
        "directive on the listed servers that are not replicas yet, and waits until all are members.",
    ),
    Subcommand(
        "config diff",
        "show where the servers of one or more systems differ",
        config_diff,
        [
            Option("targets", metavar="TARGET", nargs="+", help=TARGET_HELP),
            flag("--all", help="include per-server directives: ports, files, addresses"),
            JSON,
        ],
        Writes.NOTHING,
        ["gossamer config diff @orders @staging"],
        needs=READS,
        exit_status="0 equal; 1 a server does not answer; 2 usage error; 3 they differ",
    ),
)

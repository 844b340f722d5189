"""Declares `gossamer stat`, with the arguments of redis-stat and some more. The work is done in `ops/` and `web/`."""

from __future__ import annotations

import re
import sys
from contextlib import closing
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Final

from gossamer import __version__
from gossamer.cli.connection import (
    DEFAULT_TARGET,
    DISCOVERY,
    STANDBY_HELP,
    STANDBY_STATUS,
    SYMPTOMS,
    TARGET_HELP,
    access_of,
    target_of,
)
from gossamer.cli.key_encoding import KEY_ENCODING
from gossamer.cli.options import Arguments, Means, Option, UsageError, flag
from gossamer.cli.runner import run
from gossamer.cli.subcommand import Json, Subcommand, Writes
from gossamer.cli.values import DECIMAL, DURATION_PART, duration_s, number
from gossamer.ops.admin.failover.runner import FAILOVER_COMMANDS
from gossamer.ops.common.console import print_error
from gossamer.ops.common.libraries import needs_library
from gossamer.ops.common.targets import TargetError, is_port, port_hint

if TYPE_CHECKING:
    from gossamer.ops.screens.feed import StatOptions

DEFAULT_PORT: Final = 63790
NUMBER: Final = re.compile(f"{DECIMAL}|{DURATION_PART}")  # the interval, then the count
DEFAULT_KEYS: Final = 100
USUAL_INTERVAL_MAX_S: Final = 60
WITH_DEFAULTS: Final = {  # these options take a value only after `=`
    "--csv": "",
    "--server": str(DEFAULT_PORT),
    "--keys": str(DEFAULT_KEYS),
}


def main(argv: list[str]) -> int:
    """Run `gossamer stat`. As in redis-stat, -h may precede a host."""
    for word, following in pairwise(argv):
        if word in WITH_DEFAULTS and resembles_value(word, following):
            print_error(
                f"gossamer stat: warning: {word} takes a value only after =, as in {word}={following}"
            )
    argv = [f"{word}={WITH_DEFAULTS[word]}" if word in WITH_DEFAULTS else word for word in argv]
    return run(STAT, argv if argv == ["-h"] else [word for word in argv if word != "-h"])


def resembles_value(option: str, word: str) -> bool:
    """Whether the word after an option is an unlikely target or interval."""
    if option == "--csv":
        return word.lower().endswith((".csv", ".log", ".out", ".tsv", ".txt")) and not word.startswith("-")
    return is_port(word) and int(word) > USUAL_INTERVAL_MAX_S


def resembles_port(interval: str) -> bool:
    """Whether a number is an unprivileged port, and no multiple of half an hour."""
    return is_port(interval) and int(interval) >= 1024 and int(interval) % 1800 != 0


def stat(arguments: Arguments) -> int:
    from gossamer.ops.screens import stat as tool

    if arguments.version:
        print(f"gossamer stat {__version__}")
        return 0
    try:
        options = options_of(arguments)
    except TargetError as error:
        raise UsageError(str(error)) from None
    return tool.guarded(lambda: show(arguments, options))


def show(arguments: Arguments, options: StatOptions) -> int:
    """Start the output mode that the options select."""
    from gossamer.ops.screens.feed import Feed
    from gossamer.ops.screens.stat import print_hot_keys, print_readings

    if arguments.hot_keys:
        with closing(Feed(options)) as feed:
            return print_hot_keys(feed, arguments.json)
    if arguments.server is not None:
        from gossamer.web.monitor import Page
        from gossamer.web.serving import PageOptions

        page = PageOptions(
            arguments.bind,
            arguments.server,
            not arguments.no_password,
            arguments.allow_actions,
            arguments.backups,
        )
        return Page(page).run(options, arguments.daemon)
    wants_lines = arguments.lines or arguments.json or options.count or arguments.csv is not None
    if not wants_lines and sys.stdin.isatty() and sys.stdout.isatty():
        try:
            from gossamer.ops.screens import stat_screen
        except ImportError:
            arguments.warn(f"the full-screen view {needs_library('textual')}")
        else:
            for name in sorted(arguments.given & {"--verbose", "--style"}):
                arguments.warn(f"{name} has no effect without --lines")
            return stat_screen.run(
                options, arguments.allow_actions, [sys.executable, "-m", "gossamer", "cli"]
            )
    if arguments.allow_actions:
        arguments.warn("--allow-actions has no effect in line mode")
    if arguments.keys and options.csv_output:
        arguments.warn("--keys adds nothing to CSV")
    with closing(Feed(options)) as feed:
        return print_readings(feed, arguments.json)


def port(text: str) -> int:
    if number(text) > 65535:
        raise ValueError(text)
    return int(text)


def failures() -> tuple[type[Exception], ...]:
    from gossamer.ops.sampling.recording import RecordingError
    from gossamer.web.serving import PageError

    return PageError, RecordingError


def options_of(arguments: Arguments) -> StatOptions:
    """The tool's options, from the parsed arguments. Raises UsageError and TargetError."""
    from gossamer.ops.screens.feed import StatOptions
    from gossamer.ops.standby.status import StatusReader

    numbers = [duration_s(word) for word in arguments.words if NUMBER.fullmatch(word)]
    locations = [word for word in arguments.words if not NUMBER.fullmatch(word)]
    if resembles_port(interval := next(filter(NUMBER.fullmatch, arguments.words), "")):
        arguments.warn(f"{interval} is taken as the interval in seconds; {port_hint(interval)}")
    if len(numbers) > 2:
        raise UsageError("too many numbers: the first is the interval in seconds, the second the count")
    if any(each <= 0 for each in numbers):
        raise UsageError("the interval and the count must be above 0")
    if arguments.es is not None:
        raise UsageError("--es is not supported: collect /metrics (--server), or read what --csv prints")
    if numbers and arguments.hot_keys:
        raise UsageError("--hot-keys takes no interval and no count")
    if locations and arguments.replay:
        arguments.warn("targets have no effect with --replay")
    targets = [target_of(arguments, location) for location in locations or [DEFAULT_TARGET]]
    return StatOptions(
        targets,
        interval_s=numbers[0] if numbers else 2.0,
        count=int(numbers[1]) if len(numbers) > 1 else 0,
        finds_others=not arguments.only,
        verbose=arguments.verbose,
        csv_file=Path(arguments.csv) if arguments.csv else None,
        csv_output=arguments.csv == "",
        style=arguments.style,
        has_colours=not arguments.no_color,
        record=arguments.record,
        replay=arguments.replay,
        start=arguments.at,
        speed=arguments.speed or 0.0,
        keys_per_second=arguments.keys,
        access=access_of(arguments),
        standby_source=StatusReader,
        expects_standby=arguments.standby,
    )


OPTIONS: Final = (
    Option(
        "words",
        means=Means.SERVER,
        metavar="TARGET",
        nargs="*",
        help=f"{TARGET_HELP} (default: {DEFAULT_TARGET}); then the interval (default: 2s) and the number of samples",
    ),
    flag("--only", help="only the named servers, without discovery", not_with="--replay", harmless=True),
    flag("--lines", help="print lines instead of the full-screen view", not_with="--daemon", harmless=True),
    flag("-v", "--verbose", help="more columns", not_with="--daemon", harmless=True),
    Option(
        "--style",
        choices=("unicode", "ascii"),
        default="unicode",
        help="characters for the lines",
        overridable=True,
    ),
    flag(
        "--json",
        help="print each sample as a JSON object on a line",
        not_with="--csv --server --verbose --version",
    ),
    flag("--no-color", help="no colors; also $NO_COLOR"),
    Option(
        "--csv",
        metavar="FILE",
        nargs="?",
        help="print CSV; --csv=FILE writes it in addition to the lines",
        not_with="--daemon",
        harmless=True,
    ),
    Option(
        "--keys",
        type=number,
        default=0,
        metavar="N",
        nargs="?",
        help=f"look for big and hot keys; --keys=N samples N a second (default: {DEFAULT_KEYS})",
        not_with="--replay",
        harmless=True,
        needs="scan type select readonly memory|usage object|freq",
        overridable=True,
    ),
    flag(
        "--hot-keys",
        help="track the most used keys for 5s with HOTKEYS (Redis 8.6 and later), print them and exit",
        not_with="--replay --record --server --csv --keys --lines --verbose --allow-actions",
    ),
    flag("--standby", help=STANDBY_HELP, needs=STANDBY_STATUS, not_with="--replay --hot-keys"),
    KEY_ENCODING,
    Option(
        "--backups",
        means=Means.STORE,
        default="",
        metavar="STORE",
        help="show the age of the backups in this store on the page",
        only_with="--server",
        not_with="--replay",
    ),
    Option(
        "--record",
        metavar="FILE",
        type=Path,
        help="record all samples; compressed if it ends in .gz",
        not_with="--replay",
    ),
    Option("--replay", metavar="FILE", type=Path, help="show a recording instead of live servers"),
    Option(
        "--at",
        metavar="TIME",
        default="",
        help="start of the replay: 03:12, 03:12:30 or 2026-12-17T03:12",
        only_with="--replay",
        harmless=True,
        overridable=True,
    ),
    Option(
        "--speed",
        type=float,
        metavar="N",
        help="replay speed; 1 is real time",
        only_with="--replay",
        harmless=True,
        overridable=True,
    ),
    Option(
        "--server",
        type=port,
        metavar="PORT",
        nargs="?",
        help=f"serve a web page and /metrics; --server=PORT sets the port (default: {DEFAULT_PORT})",
        needs="slowlog|len slowlog|get client|list",
        overridable=True,
    ),
    Option(
        "--bind",
        metavar="ADDRESS",
        default="127.0.0.1",
        help="listen address (default: 127.0.0.1)",
        only_with="--server",
        harmless=True,
        overridable=True,
    ),
    flag(
        "--no-password",
        help="serve the page without a password; loopback only",
        only_with="--server",
        harmless=True,
    ),
    flag("--daemon", help="run in the background", only_with="--server"),
    flag(
        "--allow-actions",
        help="allow failovers and the tracking of hot keys from the screen and the page",
        not_with="--replay",
        harmless=True,
        needs=FAILOVER_COMMANDS,
    ),
    Option("--es", metavar="URL", help="not supported: scrape /metrics, or use --csv", overridable=True),
    flag("--version", help="print the version"),
)
STAT: Final = Subcommand(
    "stat",
    "monitor Redis, Valkey and Gossamer servers",
    stat,
    OPTIONS,
    Writes.SERVERS | Writes.FILES | Writes.PROCESSES,
    [
        "gossamer stat 10.0.0.1:7000",
        "gossamer stat @orders 1 60 --csv",
        "gossamer stat @orders --server --keys",
    ],
    needs=f"{DISCOVERY} cluster|info {SYMPTOMS}",
    usage="[TARGET...] [INTERVAL [COUNT]]",
    details="One address is enough: replicas, cluster nodes and Sentinels are discovered. "
    "Polls INFO and never uses MONITOR.",
    exit_status="0 success; 1 no server answers, or usage error",
    usage_status=1,
    json=Json.LINES,
    if_interrupted="",
    failures=failures,
)
SUBCOMMANDS: Final = (STAT,)

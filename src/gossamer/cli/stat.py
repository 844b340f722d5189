"""`gossamer stat`: its arguments, redis-stat's and some more. What it does is in `ops/` and `web/`."""

from __future__ import annotations

import argparse
import importlib.util
import re
import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Final

from gossamer.cli.arguments import ArgumentParser, UsageError, interruptible
from gossamer.ops.common.targets import (
    Access,
    Target,
    TargetError,
    Tls,
    access_from_environment,
    parse_target,
)

if TYPE_CHECKING:
    from gossamer.ops.monitor.stat import Options

DEFAULT_PORT: Final = 63790
NUMBER: Final = re.compile(r"[0-9]+(\.[0-9]+)?|\.[0-9]+")  # bare numbers: the interval, then the count
DEFAULT_KEYS: Final = 100
WITH_DEFAULTS: Final = {  # these options take a value only after `=`
    "--csv": "",
    "--server": str(DEFAULT_PORT),
    "--keys": str(DEFAULT_KEYS),
}


def parser_of() -> ArgumentParser:
    parser = ArgumentParser(
        prog="gossamer stat",
        usage="gossamer stat [HOST[:PORT] | user:password@HOST | redis://... | @name ...] [INTERVAL [COUNT]] [options]",
        description="Shows what Redis, Valkey and Gossamer servers do, live. One address is enough: replicas, the rest "
        "of a cluster and what Sentinels watch are found and followed. Asks INFO and its like, never MONITOR.",
        epilog="exit status: 0 done; 1 nothing could be reached, or the command line cannot be understood",
        allow_abbrev=False,
        add_help=False,
    )
    add = parser.add_argument
    add(
        "words",
        nargs="*",
        help="where to look (127.0.0.1:6379), how often in seconds (2), how many times (no end)",
    )
    add("-a", "--auth", metavar="PASSWORD", default="", help="better: the variable REDISCLI_AUTH, or @name")
    add("--user", default="", help="of the servers' access control list")
    add("-v", "--verbose", action="store_true", help="more columns")
    add("--only", action="store_true", help="the servers that are named and no others, as redis-stat did")
    add("--lines", action="store_true", help="lines, not the full screen; also where there is no terminal")
    add("--style", choices=("unicode", "ascii"), default="unicode")
    add("--no-color", action="store_true", help="the variable NO_COLOR does the same")
    add("--csv", metavar="FILE", help="print the lines as CSV; with =FILE write them there as well")
    add(
        "--keys",
        type=int,
        default=0,
        metavar="N",
        help=f"look for big and hot keys, N a second ({DEFAULT_KEYS})",
    )
    add("--record", metavar="FILE", type=Path, help="keep everything that is seen; .gz is packed")
    add("--replay", metavar="FILE", type=Path, help="show a recording in place of servers")
    add(
        "--at",
        metavar="TIME",
        default="",
        help="where the replay begins: 03:12, 03:12:30 or 2026-12-17T03:12",
    )
    add(
        "--speed",
        type=float,
        metavar="N",
        help="of the replay: 1 as it happened; lines come at once without it",
    )
    add(
        "--server",
        metavar="PORT",
        help=f"show a page for browsers, and /metrics for Prometheus ({DEFAULT_PORT})",
    )
    add("--bind", metavar="ADDRESS", default="127.0.0.1", help="where the page is served (127.0.0.1)")
    add("--no-password", action="store_true", help="for the page, on a local address only")
    add("--allow-actions", action="store_true", help="let the screen and the page start failovers")
    add("--daemon", action="store_true", help="with --server: go on in the background")
    add("--es", metavar="URL", help="not supported: collect /metrics, or read the lines of --csv")
    add("--via", metavar="ssh://MACHINE", default="", help="reach all servers from there")
    add("--tls", action="store_true")
    add("--cacert", default="", metavar="FILE", help="whom to believe")
    add("--cert", default="", metavar="FILE", help="who we are")
    add("--key", default="", metavar="FILE")
    add("--insecure", action="store_true", help="believe any certificate")
    add("--version", action="store_true")
    add("--help", action="store_true")
    return parser


def stat(words: list[str]) -> int:
    """Run `gossamer stat`. Returns the exit status."""
    parser = parser_of()
    if "--help" in words or words == ["-h"]:
        print(parser.format_help().rstrip())
        return 0
    if "--version" in words:
        from gossamer import __version__

        print(f"gossamer stat {__version__}")
        return 0
    words = [f"{word}={WITH_DEFAULTS[word]}" if word in WITH_DEFAULTS else word for word in words]
    try:
        arguments = parser.parse_intermixed_args([word for word in words if word != "-h"])
        options = options_of(arguments)
    except (UsageError, TargetError) as error:
        print(f"gossamer stat: {error}\n\n{parser.format_usage().rstrip()}", file=sys.stderr)
        return 1
    from gossamer.ops.monitor import stat as tool

    if arguments.server is not None:
        from gossamer.web.monitor import Page, PageOptions

        port = port_of(arguments.server)
        page = Page(PageOptions(arguments.bind, port, not arguments.no_password, arguments.allow_actions))
        return interruptible(lambda: tool.guarded(lambda: page.run(options, arguments.daemon)))
    wants_lines = arguments.lines or options.count or options.csv_output or options.csv_file is not None
    if not wants_lines and sys.stdin.isatty() and sys.stdout.isatty():
        try:
            from gossamer.ops.monitor import stat_screen
        except ImportError:
            print("Lines only: the full screen needs pip install 'gossamer[ops]'", file=sys.stderr)
        else:
            shell = shell_words()
            return interruptible(
                lambda: tool.guarded(lambda: stat_screen.run(options, arguments.allow_actions, shell))
            )
    return interruptible(lambda: tool.guarded(lambda: tool.run(options)))


def shell_words() -> list[str]:
    """The command that starts a shell for one server: ours if it is installed, else Redis's or Valkey's."""
    if importlib.util.find_spec("gossamer.cli.shell") is not None:
        return [sys.executable, "-m", "gossamer", "cli"]
    program = shutil.which("redis-cli") or shutil.which("valkey-cli")
    return [program] if program else []


def port_of(text: str) -> int:
    if not text.isascii() or not text.isdigit() or int(text) > 65535:
        raise UsageError(f"--server: not a port: {text}")
    return int(text)


def options_of(arguments: argparse.Namespace) -> Options:
    """The tool's options, from the parsed arguments. Raises UsageError and TargetError."""
    from gossamer.ops.monitor.stat import Options

    numbers = [float(word) for word in arguments.words if NUMBER.fullmatch(word)]
    places = [word for word in arguments.words if not NUMBER.fullmatch(word)]
    if len(numbers) > 2:
        raise UsageError("too many numbers: the first is the interval in seconds, the second the count")
    if any(number <= 0 for number in numbers):
        raise UsageError("the interval and the count must be above 0")
    if arguments.es is not None:
        raise UsageError("--es is not supported: collect /metrics (--server), or read what --csv prints")
    if arguments.daemon and arguments.server is None:
        raise UsageError("--daemon needs --server")
    if arguments.server is not None:
        port_of(arguments.server)
    if arguments.record is not None and arguments.replay is not None:
        raise UsageError("--record and --replay exclude each other")
    tls = None
    if arguments.tls or arguments.cacert or arguments.cert or arguments.insecure:
        tls = Tls(arguments.cacert, arguments.cert, arguments.key, not arguments.insecure)
    access = access_from_environment(Access(arguments.user, arguments.auth, tls, arguments.via))
    targets: list[Target] = [parse_target(place, access) for place in places or ["127.0.0.1"]]
    return Options(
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
        keys_per_second=max(0, arguments.keys),
    )

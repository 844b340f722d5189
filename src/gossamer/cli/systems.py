"""`gossamer failover`, `config`, `doctor`, `keys` and `acl`: jobs for any topology.

What they do is in `ops/`, under the same names.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from gossamer.cli.arguments import USAGE, ArgumentParser, UsageError, arguments_of, interruptible

if TYPE_CHECKING:
    from gossamer.ops.cluster.session import Session
    from gossamer.ops.common.targets import Target

Tool = Callable[["Session"], int]

TARGET_HELP: Final = "HOST:PORT, redis://..., sentinel://HOST:PORT/NAME, or @NAME from the file of names"
DEFAULT_TARGET: Final = "127.0.0.1:6379"
STATUS_HELP: Final = "exit status: 0 done and well; 1 not done; 2 the command line cannot be understood"
UNITS: Final = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}


def parser_of(name: str, description: str, changes: bool = True, epilog: str = STATUS_HELP) -> ArgumentParser:
    parser = ArgumentParser(
        prog=f"gossamer {name}", description=description, epilog=epilog, allow_abbrev=False,
    )  # fmt: skip
    add = parser.add_argument
    add("--json", action="store_true", help="print one document; the lines go to standard error")
    if changes:
        add("--dry-run", action="store_true", help="say what would be done, and stop")
        add("--yes", action="store_true", help="ask nothing")
        add("--wait", type=float, default=60.0, metavar="SECONDS", help="how long a step may take (60)")
    add("--user", default="", help="of the servers; the password is taken from $REDISCLI_AUTH")
    add("--via", default="", metavar="ssh://MACHINE", help="reach all servers from there; also $GOSSAMER_VIA")
    add("--tls", action="store_true", help="speak TLS with the servers")
    add("--cacert", default="", metavar="FILE", help="the authority of their certificates")
    add("--cert", default="", metavar="FILE", help="our certificate")
    add("--key", default="", metavar="FILE", help="its private key")
    return parser


def run(parser: ArgumentParser, words: list[str], tool_of: Callable[[argparse.Namespace], Tool]) -> int:
    """Parse the words, and run the tool that they ask for."""
    arguments = arguments_of(parser, words, USAGE)
    if isinstance(arguments, int):
        return arguments
    from gossamer.cli.session import run_session
    from gossamer.ops.cluster.session import Options
    from gossamer.ops.common.targets import TargetError

    try:
        tool = tool_of(arguments)
    except (UsageError, TargetError) as error:
        print(f"{parser.prog}: {error}", file=sys.stderr)
        return USAGE
    options = Options(json=arguments.json)
    if "yes" in arguments:
        options.yes, options.dry_run, options.wait_s = arguments.yes, arguments.dry_run, arguments.wait
    return interruptible(lambda: run_session(options, tool))


def target_of(text: str, arguments: argparse.Namespace) -> Target:
    """The target, with user, password and TLS from the options and the environment."""
    from dataclasses import replace

    from gossamer.ops.common.targets import Access, Tls, access_from_environment, parse_target

    wants_tls = arguments.tls or arguments.cacert or arguments.cert
    tls = Tls(arguments.cacert, arguments.cert, arguments.key) if wants_tls else None
    target = parse_target(text, Access(arguments.user, tls=tls, via=arguments.via))
    return replace(target, access=access_from_environment(target.access))


def changeable(target: Target) -> Target:
    if target.read_only:
        raise UsageError(f"{target} is read-only by the file of names")
    return target


# -- failover -----------------------------------------------------------------------------------------------


def failover(words: list[str]) -> int:
    parser = parser_of(
        "failover",
        "Makes another server the primary without losing a write: of a primary with replicas, of a shard of a cluster, "
        "or through the Sentinels that watch. The other replicas follow the new primary.",
    )
    add = parser.add_argument
    add("target", metavar="TARGET", help=TARGET_HELP)
    which = parser.add_mutually_exclusive_group()
    which.add_argument(
        "--to", metavar="HOST:PORT", help="who becomes the primary (else who has most of the data)"
    )
    which.add_argument(
        "--step-down",
        action="store_true",
        help="the server at TARGET is no primary afterwards: before it is stopped",
    )
    add(
        "--force",
        action="store_true",
        help="without the old primary, which is gone: what it had not sent is lost",
    )

    def tool_of(arguments: argparse.Namespace) -> Tool:
        from gossamer.ops.admin.failover import Wish, run_failover
        from gossamer.ops.common.targets import parse_address

        target = changeable(target_of(arguments.target, arguments))
        to = parse_address(arguments.to) if arguments.to else None
        wish = Wish(to, arguments.step_down, arguments.force)
        return lambda session: run_failover(session, target, wish)

    return run(parser, words, tool_of)


# -- config -------------------------------------------------------------------------------------------------


def config(words: list[str]) -> int:
    jobs = {"get": config_get, "set": config_set, "diff": config_diff}
    if words and words[0] in jobs:
        return jobs[words[0]](words[1:])
    text = (
        "Usage: gossamer config get TARGET PATTERN...        what all servers have\n"
        "       gossamer config set TARGET NAME VALUE...     change it on all, and in their configuration files\n"
        "       gossamer config diff TARGET...               where servers differ"
    )
    is_help = not words or words[0] in ("--help", "-h", "help")
    print(text, file=sys.stdout if is_help else sys.stderr)
    return 0 if is_help else USAGE


def config_get(words: list[str]) -> int:
    parser = parser_of("config get", "Prints directives of all servers of a system; passwords never.", False)
    parser.add_argument("target", metavar="TARGET", help=TARGET_HELP)
    parser.add_argument("patterns", metavar="PATTERN", nargs="+", help="such as maxmemory or 'repl-*'")

    def tool_of(arguments: argparse.Namespace) -> Tool:
        from gossamer.ops.admin.config import run_get

        target = target_of(arguments.target, arguments)
        return lambda session: run_get(session, target, arguments.patterns)

    return run(parser, words, tool_of)


def config_set(words: list[str]) -> int:
    parser = parser_of(
        "config set",
        "Changes directives on all servers of a system, or on none, and writes them into their configuration files. "
        "`appendonly yes` waits until the file holds all keys.",
    )
    parser.add_argument("target", metavar="TARGET", help=TARGET_HELP)
    parser.add_argument("settings", metavar="NAME VALUE", nargs="+")

    def tool_of(arguments: argparse.Namespace) -> Tool:
        from gossamer.ops.admin.config import run_set

        names, values = arguments.settings[::2], arguments.settings[1::2]
        if len(names) != len(values):
            raise UsageError(f"{names[-1]} has no value")
        target = changeable(target_of(arguments.target, arguments))
        wanted = {name.lower(): value for name, value in zip(names, values, strict=True)}
        return lambda session: run_set(session, target, wanted)

    return run(parser, words, tool_of)


def config_diff(words: list[str]) -> int:
    parser = parser_of(
        "config diff", "Says in what the servers of one system or of several differ.", False,
        "exit status: 0 equal; 1 a server does not answer; 2 the command line cannot be understood; 3 they differ",
    )  # fmt: skip
    parser.add_argument("targets", metavar="TARGET", nargs="+", help=TARGET_HELP)
    parser.add_argument(
        "--all", action="store_true", help="also what is each server's own: ports, files, addresses"
    )

    def tool_of(arguments: argparse.Namespace) -> Tool:
        from gossamer.ops.admin.config import run_diff

        targets = [target_of(text, arguments) for text in arguments.targets]
        return lambda session: run_diff(session, targets, arguments.all)

    return run(parser, words, tool_of)


# -- doctor -------------------------------------------------------------------------------------------------


def doctor(words: list[str]) -> int:
    parser = parser_of(
        "doctor", "Says what is wrong with servers, and what will be one day, each with what helps.", False,
        "exit status: 0 well; 1 nothing answers; 2 the command line cannot be understood; 3 something is to be mended",
    )  # fmt: skip
    add = parser.add_argument
    add("targets", metavar="TARGET", nargs="*", default=[DEFAULT_TARGET], help=TARGET_HELP)
    add("--ignore", metavar="KIND,...", default="", help="what is meant to be so: the words in brackets")
    add("--quiet", action="store_true", help="print nothing where nothing is to be mended: for cron")

    def tool_of(arguments: argparse.Namespace) -> Tool:
        from gossamer.ops.admin.doctor import run_doctor

        targets = [target_of(text, arguments) for text in arguments.targets]
        ignored = [kind for kind in arguments.ignore.split(",") if kind]
        return lambda session: run_doctor(session, targets, ignored, arguments.quiet)

    return run(parser, words, tool_of)


# -- keys ---------------------------------------------------------------------------------------------------


def keys(words: list[str]) -> int:
    verb = words[0] if words else "--help"
    if verb not in ("count", "delete", "expire"):
        text = (
            "Usage: gossamer keys count  [TARGET] PATTERN\n"
            "       gossamer keys delete [TARGET] PATTERN\n"
            "       gossamer keys expire [TARGET] PATTERN --in 7d"
        )
        is_help = verb in ("--help", "-h", "help")
        print(text, file=sys.stdout if is_help else sys.stderr)
        return 0 if is_help else USAGE
    does = {"count": "Counts", "delete": "Deletes", "expire": "Gives a time to live to"}[verb]
    parser = parser_of(
        f"keys {verb}",
        f"{does} the keys of a pattern on all primaries, at a pace that clients do not feel."
        + ("" if verb == "count" else " It counts them first, and asks."),
        verb != "count",
    )
    parser.add_argument(
        "words",
        metavar="[TARGET] PATTERN",
        nargs="+",
        help=f"{TARGET_HELP}; by default {DEFAULT_TARGET}. 'user:*'",
    )
    parser.add_argument("--full-speed", action="store_true", help="do not rest between the batches")
    if verb == "expire":
        parser.add_argument("--in", dest="ttl", metavar="TIME", required=True, help="90s, 15m, 12h, 7d")

    def tool_of(arguments: argparse.Namespace) -> Tool:
        from gossamer.ops.admin.keys import Job, run_keys

        if len(arguments.words) > 2:
            raise UsageError(
                f"one pattern, in quotes, or the shell replaces it: {' '.join(arguments.words[1:])}"
            )
        place = arguments.words[0] if len(arguments.words) == 2 else DEFAULT_TARGET
        target = target_of(place, arguments)
        if verb != "count":
            changeable(target)
        pattern = arguments.words[-1].encode("utf-8", "surrogateescape")
        ttl_ms = duration_ms(arguments.ttl) if verb == "expire" else 0
        return lambda session: run_keys(session, target, Job(verb, pattern, ttl_ms, arguments.full_speed))

    return run(parser, words[1:], tool_of)


def duration_ms(text: str) -> int:
    """Read `90s`, `15m`, `12h`, `7d` or `500ms`; a bare number means seconds."""
    number = text.rstrip("dhms")
    unit = text[len(number) :] or "s"
    if not number.isascii() or not number.isdigit() or unit not in UNITS or len(number) > 12:
        raise UsageError(f"not a time: {text}")
    return int(number) * UNITS[unit]


# -- acl ----------------------------------------------------------------------------------------------------


def acl(words: list[str]) -> int:
    from gossamer.ops.admin.acl import TOOLS, user_for

    parser = ArgumentParser(
        prog="gossamer acl",
        description="Prints the command that makes the smallest user that a tool needs, with a new password.",
        epilog="tools: " + ", ".join(TOOLS),
        allow_abbrev=False,
    )
    parser.add_argument(
        "tool", metavar="TOOL", nargs="+", help="as it is called: stat, cluster check, keys delete"
    )
    parser.add_argument("--name", default="", help="of the user")
    arguments = arguments_of(parser, words, USAGE)
    if isinstance(arguments, int):
        return arguments
    name = " ".join(arguments.tool)
    if name not in TOOLS:
        print(f"gossamer acl: no such tool: {name}; known are {', '.join(TOOLS)}", file=sys.stderr)
        return USAGE
    print(user_for(name, arguments.name))
    return 0

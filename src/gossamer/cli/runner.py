"""Runs a declared subcommand: selects it, parses its arguments, applies the dry run, and reports errors."""

from __future__ import annotations

import sys

from gossamer.cli.options import Arguments, UsageError
from gossamer.cli.subcommand import Subcommand
from gossamer.ops.common import guard
from gossamer.ops.common.channel import Unreachable
from gossamer.ops.common.console import drop_output, print_error
from gossamer.ops.common.targets import LocationError, without_passwords

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from typing import Final

ERROR: Final = 1
USAGE: Final = 2
INTERRUPTED: Final = 130  # the exit status that shells use


def run_tool(tool: str, subcommands: Sequence[Subcommand], argv: list[str]) -> int:
    """Run `gossamer TOOL ...`. The first argument may select one of several subcommands."""
    by_name = {subcommand.name: subcommand for subcommand in subcommands}
    if argv[:1] == ["-h"] and " ".join([tool, *argv[1:]]) in by_name:
        argv = [*argv[1:], "-h"]
    if argv and f"{tool} {argv[0]}" in by_name:
        return run(by_name[f"{tool} {argv[0]}"], argv[1:])
    default = by_name.pop(tool, None)
    wants_overview = (not argv and default is None) or argv == ["help"] or asks_for_help(argv)
    if default is not None and not (by_name and wants_overview):
        return run(default, argv)
    head = f"usage: gossamer {tool} SUBCOMMAND ..." if default is None else default.help()
    text = f"{head}\n\n{overview(list(by_name.values()))}"
    if wants_overview:
        print(text)
        return 0
    print_error(without_passwords(f"gossamer {tool}: no such subcommand: {argv[0]}"))
    print(f"\n{text}", file=sys.stderr)
    return USAGE


def overview(subcommands: Sequence[Subcommand]) -> str:
    width = max(len(subcommand.name) for subcommand in subcommands)
    lines = [f"  gossamer {each.name:{width}}  {each.summary}" for each in subcommands]
    return "\n".join(["subcommands (each has --help):", *lines])


def before_separator(argv: list[str]) -> list[str]:
    return argv[: argv.index("--")] if "--" in argv else argv


def asks_for_help(argv: list[str]) -> bool:
    """-h counts only at the end. Elsewhere it may be meant as in redis-cli, and help would look like success."""
    options = before_separator(argv)
    return "--help" in options or options[-1:] == ["-h"]


def run(subcommand: Subcommand, argv: list[str]) -> int:
    """Parse the arguments and run the subcommand. Returns the exit status."""
    if asks_for_help(argv):
        print(subcommand.help())
        return 0
    try:
        if "-h" in before_separator(argv):
            hint = "; name a server as HOST:PORT, without -h and -p" if subcommand.needs else ""
            raise UsageError(f"-h takes no value{hint}")
        arguments = subcommand.parse(argv)
    except UsageError as error:
        return usage_error(subcommand, error)
    return execute(subcommand, arguments)


def usage_error(subcommand: Subcommand, error: UsageError) -> int:
    print_error(without_passwords(f"gossamer {subcommand.name}: {error}"))
    print(f"\n{subcommand.parser().format_usage()}Use --help to list the options.", file=sys.stderr)
    return subcommand.usage_status


def execute(subcommand: Subcommand, arguments: Arguments) -> int:
    """Run the subcommand with parsed arguments. Expected errors become one line on standard error."""
    try:
        if arguments.dry_run:
            with guard.dry_run():
                status = run_interruptibly(subcommand, arguments)
        else:
            status = run_interruptibly(subcommand, arguments)
        sys.stdout.flush()
        return status or 0
    except guard.DryRunStop as stop:
        print_error(without_passwords(f"Dry run: nothing was changed. The next step would {stop}"))
        return 0
    except KeyboardInterrupt:
        print(file=sys.stderr)
        return INTERRUPTED
    except BrokenPipeError:
        drop_output()
        return ERROR
    except UsageError as error:
        return usage_error(subcommand, error)
    except MemoryError:
        print_error(f"{arguments.program}: out of memory; the largest value must fit into this process")
        return ERROR
    except expected_errors(subcommand) as error:
        text = str(error)
        if isinstance(error, Unreachable):
            from gossamer.ops.common.outages import lack_of_quorum

            text = lack_of_quorum(error) or text
        if isinstance(error, OSError) and error.strerror:
            text = f"{error.filename2 or error.filename or ''}: {error.strerror}".removeprefix(": ")
        print_error(without_passwords(f"{arguments.program}: {text}"))
        return ERROR


def run_interruptibly(subcommand: Subcommand, arguments: Arguments) -> int | None:
    """If a signal's handler raises an exception as a wait of `threading` begins, a RuntimeError replaces it."""
    try:
        return run_in_encoding(subcommand, arguments)
    except RuntimeError as error:
        if isinstance(error.__context__, (KeyboardInterrupt, SystemExit)):
            raise error.__context__ from None
        raise


def run_in_encoding(subcommand: Subcommand, arguments: Arguments) -> int | None:
    if "--key-encoding" not in arguments.given:
        return subcommand.run(arguments)
    from gossamer.ops.common.key_encoding import key_encoding

    with key_encoding(arguments.key_encoding):
        return subcommand.run(arguments)


def expected_errors(subcommand: Subcommand) -> tuple[type[BaseException], ...]:
    from gossamer.ops.common.client import Refused
    from gossamer.ops.common.discovery import SeveralPrimaries

    common = (guard.ReadOnlyError, LocationError, Unreachable, Refused, SeveralPrimaries, OSError)
    return common + subcommand.failures()

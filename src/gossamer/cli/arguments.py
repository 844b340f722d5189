"""What all command line tools share: the parser, how a tool ends, and how its failures are reported."""

import argparse
import sys
from collections.abc import Callable
from typing import Final, NoReturn

ERROR: Final = 1
USAGE: Final = 2
INTERRUPTED: Final = 130  # the exit status that shells use


class UsageError(Exception):
    """The command line cannot be understood."""


class ArgumentParser(argparse.ArgumentParser):
    """Does not end the process: the caller does, and chooses the exit status."""

    def error(self, message: str) -> NoReturn:
        raise UsageError(message)


def arguments_of(parser: ArgumentParser, words: list[str], usage: int = 1) -> argparse.Namespace | int:
    """The arguments, or the exit status if nothing is left to do. `usage`: the status for wrong arguments."""
    if "--help" in words or "-h" in words:
        print(parser.format_help().rstrip())
        return 0
    try:
        return parser.parse_args(words)
    except UsageError as error:
        print(f"{parser.prog}: {error}\n\n{parser.format_usage().rstrip()}", file=sys.stderr)
        return usage


def interruptible(tool: Callable[[], int]) -> int:
    """Run a tool; Ctrl-C ends it without a traceback."""
    try:
        return tool()
    except KeyboardInterrupt:
        print(file=sys.stderr)
        return INTERRUPTED


def run_job(
    parser: ArgumentParser,
    words: list[str],
    tool: Callable[[argparse.Namespace], int | None],
    failures: Callable[[], tuple[type[Exception], ...]],
) -> int:
    """Parse the words and run `tool`. Returns the exit status.

    An error of one of the types that `failures` returns is printed as a sentence.
    """
    arguments = arguments_of(parser, words, USAGE)
    if isinstance(arguments, int):
        return arguments
    return interruptible(lambda: guarded(parser.prog, lambda: tool(arguments), failures()))


def guarded(program: str, tool: Callable[[], int | None], failures: tuple[type[Exception], ...]) -> int:
    from gossamer.ops.common.console import complain, drop_output

    try:
        status = tool()
        sys.stdout.flush()
        return status or 0
    except BrokenPipeError:
        drop_output()
    except failures as error:
        text = str(error)
        if isinstance(error, OSError):
            text = f"{error.filename or ''}: {error.strerror}".removeprefix(": ")
        complain(f"{program}: {text}")
    return ERROR


def add_progress(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--progress",
        action=argparse.BooleanOptionalAction,
        help="show how far it is, on standard error; by default on a terminal only",
    )

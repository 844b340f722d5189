"""Runs a declared subcommand: selects it, parses its arguments, applies the dry run, and reports how it ended.

Owns the exit status of a failure, and the JSON document. `failures.py` has the messages.
"""

from __future__ import annotations

import os
import sys

from gossamer.cli.options import Arguments, UsageError
from gossamer.cli.subcommand import Json, Subcommand
from gossamer.ops.common import guard
from gossamer.ops.common.console import SingleWarnings, drop_output, print_error, print_json
from gossamer.ops.common.targets import without_passwords

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from typing import Final

    from gossamer.cli.failures import Failure

ERROR: Final = 1
USAGE: Final = 2
INTERRUPTED: Final = 130  # the exit status that shells use
DRY_RUN_END: Final = "Dry run: nothing was changed."


def run_tool(tool: str, subcommands: Sequence[Subcommand], argv: list[str]) -> int:
    """Run `gossamer TOOL ...`. The first argument may select one of several subcommands."""
    by_name = {subcommand.name: subcommand for subcommand in subcommands}
    if argv[:1] == ["-h"] and " ".join([tool, *argv[1:]]) in by_name:
        argv = [*argv[1:], "-h"]
    if argv and f"{tool} {argv[0]}" in by_name:
        return run(by_name[f"{tool} {argv[0]}"], argv[1:])
    default = by_name.pop(tool, None)
    wants_overview = (not argv and default is None) or argv == ["help"] or asks_for_help(argv)
    names = [name.split()[1] for name in by_name]
    if default is not None and not (by_name and wants_overview):
        return run_default(default, argv, names)
    if wants_overview:
        from gossamer.cli.help.contents import tool_page

        print(tool_page(tool).text())
        return 0
    from gossamer.cli.suggestions import unknown_subcommand

    problem = unknown_subcommand(argv[0], names, f"gossamer {tool}")
    print_error(f"gossamer {tool}: {problem}")
    print_refusal(problem, argv)
    return USAGE


def run_default(default: Subcommand, argv: list[str], names: list[str]) -> int:
    """Run what a tool does without a subcommand. `names` are those of its subcommands."""
    status = run(default, argv)
    if status in (ERROR, USAGE, INTERRUPTED) and names and argv:
        suggest_subcommand(default.name, argv[0], names)
    return status


def suggest_subcommand(tool: str, word: str, names: list[str]) -> None:
    """Name the subcommand that a word resembles.

    This is only for a failure, because the `lst` of `backup lst STORE` may really be a host.
    """
    from gossamer.cli.suggestions import similar

    if word.isalpha() and not os.path.exists(word) and (meant := similar(word, names)):
        print_error(f"gossamer {tool}: {word} was taken as the source; did you mean '{tool} {meant}'?")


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
        failure = report_usage(subcommand, error, argv)
        print_refusal(failure.text, argv, subcommand.json)
        return subcommand.usage_status
    return execute(subcommand, arguments)


def report_usage(subcommand: Subcommand, error: UsageError, argv: Sequence[str] = ()) -> Failure:
    from gossamer.cli.failures import usage_failure

    failure = usage_failure(str(error), argv)
    print_error(f"gossamer {subcommand.name}: {failure.text}")
    print(f"\n{subcommand.parser().format_usage()}Use --help to list the options.", file=sys.stderr)
    return failure


def print_refusal(text: str, argv: list[str], form: str = Json.DOCUMENT) -> None:
    """Print the JSON form of a usage error, if the command line that cannot be parsed asks for JSON."""
    if form != Json.NONE and "--json" in before_separator(argv):
        from gossamer.cli.failures import usage_failure

        print_json(usage_failure(text, argv).fields() | {"may_have_changed": False}, form == Json.LINES)


def execute(subcommand: Subcommand, arguments: Arguments) -> int:
    """Run the subcommand with parsed arguments, and print its JSON however it ends. Returns the exit status."""
    execution = Execution(subcommand, arguments)
    output = sys.stdout
    try:
        try:
            if execution.json_form == Json.DOCUMENT:
                sys.stdout = sys.stderr
            return execution.run()
        finally:
            if execution.json_form == Json.DOCUMENT:
                sys.stdout = output
            execution.print_document()
    except BrokenPipeError:
        drop_output()
        return ERROR


class Execution:
    """One run of a subcommand."""

    def __init__(self, subcommand: Subcommand, arguments: Arguments) -> None:
        self.subcommand = subcommand
        self.arguments = arguments
        self.outcome = arguments.outcome
        self.json_form = subcommand.json_form(arguments)
        reports_changes = bool(subcommand.if_interrupted) or self.json_form != Json.NONE
        self.watch = guard.ChangeWatch(bool(subcommand.writes) and reports_changes)
        self.failure: Failure | None = None

    def run(self) -> int:
        try:
            with guard.dry_run() if self.arguments.dry_run else self.watch, SingleWarnings():
                status = run_interruptibly(self.subcommand, self.arguments) or 0
            sys.stdout.flush()
        except guard.DryRunStop as stop:
            self.outcome.document["next_step"] = step = without_passwords(str(stop))
            print_error(f"{DRY_RUN_END} The next step would {step}")
            return 0
        except BrokenPipeError:
            raise
        except (Exception, KeyboardInterrupt, guard.ReadOnlyError) as error:
            status_of_error = self.report(error)
            if status_of_error is None:
                raise
            return status_of_error
        self.conclude(status)
        return status

    def conclude(self, status: int) -> None:
        if self.arguments.dry_run:
            print_error(DRY_RUN_END)
        if self.outcome.unconfirmed:
            from gossamer.cli.failures import report_unconfirmed

            self.failure = report_unconfirmed(
                self.subcommand, self.outcome.unconfirmed, self.watch.has_changed
            )
        elif status == ERROR and self.json_form != Json.NONE:
            from gossamer.cli.failures import printed_failure

            self.failure = printed_failure(self.subcommand, self.outcome)

    def report(self, error: BaseException) -> int | None:
        """Returns the exit status; None for a bug of ours, which gets its traceback."""
        from gossamer.cli import failures

        subcommand = self.subcommand
        if isinstance(error, KeyboardInterrupt):
            self.failure = failures.report_interruption(subcommand, error, self.watch.has_changed)
            return INTERRUPTED
        if isinstance(error, UsageError):
            self.failure = report_usage(subcommand, error)
            return subcommand.usage_status
        if isinstance(error, (*failures.EXPECTED, *subcommand.failures())):
            if self.outcome.unconfirmed:  # the error may follow from the skipped step
                self.conclude(ERROR)
            self.failure = failures.report_error(
                subcommand, error, self.outcome, "--valkey" in self.arguments.given
            )
            return ERROR
        self.failure = failures.Failure("failed", f"{type(error).__name__}: {error}")
        return None

    def print_document(self) -> None:
        document, entries = self.outcome.document, self.outcome.entries
        if self.arguments.dry_run:
            document["dry_run"] = True
        if self.failure is not None:
            document |= self.failure.fields() | {"may_have_changed": self.watch.has_changed}
        if self.json_form == Json.DOCUMENT:
            print_json(document if entries is None or self.failure else entries)
        elif self.json_form == Json.LINES and document:
            end = f"would {document['next_step']}" if "next_step" in document else DRY_RUN_END
            print_message(str(document.get("error", end)), **document)


def print_message(text: str, **fields: object) -> None:
    """Print a message of a subcommand with `Json.LINES`."""
    from gossamer.ops.common import runtime
    from gossamer.ops.standby.status import moment_text

    print_json(
        {"time": moment_text(int(runtime.unix_time() * 1000)), "message": text, **fields}, is_one_line=True
    )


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

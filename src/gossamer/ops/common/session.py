"""One run of an administration tool or of a `cluster` subcommand: options, output and questions.

Owns the wording: lines that users' scripts search for are the same as redis-cli's, or valkey-cli's if
requested. `cli/runner.py` prints the JSON document, and the error that ends the run.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final, TextIO

from gossamer.ops.common.advice import CommandPrinter, printer_for
from gossamer.ops.common.client import Connection, Unreachable
from gossamer.ops.common.console import printable
from gossamer.ops.common.discovery import Connect
from gossamer.ops.common.errors import NO_HINT, ErrorCause, ToolError
from gossamer.ops.common.outcome import Outcome
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.common.waiting import STALL_S

ERROR_MARK: Final = "[ERR] "
COLOURS: Final = (("[OK]", "32"), ("[ERR]", "31"), ("[WARNING]", "33"), ("***", "33"), (">>>", "1"))


class Stop(ToolError):
    """Ends the subcommand. The text, if there is one, is the error message.

    `cluster` prints it where redis-cli does: on standard output, unless `to_stderr` is set.
    """

    def __init__(
        self,
        text: str = "",
        to_stderr: bool = False,
        cause: ErrorCause | None = None,
        hint: str | None = None,
    ) -> None:
        super().__init__(text, cause, hint)
        self.to_stderr = to_stderr


def without_error_marks(text: str) -> str:
    """A message without the `[ERR]` before its lines, for JSON or for use within another message."""
    return "\n".join(line.removeprefix(ERROR_MARK) for line in text.strip().split("\n"))


@contextmanager
def stop_on(*kinds: type[Exception], prefix: str = ERROR_MARK, suffix: str = "") -> Iterator[None]:
    """Within this block, these errors end the subcommand with their text as its error message.

    A `suffix` gives the next step, in place of the usual hint.
    """
    try:
        yield
    except kinds as error:
        raise Stop(f"{prefix}{error}{suffix}", hint=NO_HINT if suffix else None) from None


@dataclass
class SessionOptions:
    """The options that the subcommands share. Each takes its own as arguments."""

    seeds: Sequence[Address] = ()
    access: Access = field(default_factory=Access)
    yes: bool = False
    dry_run: bool = False
    outcome: Outcome = field(default_factory=Outcome)
    valkey: bool = False  # use the wording of valkey-cli
    journal: str = ""  # the directory of the files that let a killed run resume; "none": write no such file
    wait_s: float = STALL_S
    extends_wait: bool = False  # `wait_s` begins again while servers save, load or synchronize


class Session:
    """The options, output and prompts of one run of a subcommand."""

    def __init__(
        self, options: SessionOptions, connect: Connect = Connection, output: TextIO | None = None
    ) -> None:
        self.options = options
        self.connect = connect
        self.output = output or sys.stdout
        self.document = options.outcome.document
        self.is_coloured = self.output.isatty() and "xterm" in os.environ.get("TERM", "")
        self.product = "Valkey" if options.valkey else "Redis"
        self.primary, self.primaries = ("primary", "primaries") if options.valkey else ("master", "masters")
        self.replicas = "replicas" if options.valkey else "slaves"

    @property
    def printer(self) -> CommandPrinter:
        """Prints recommended commands with the options by which this run connects."""
        targets = self.options.outcome.targets
        return CommandPrinter(targets) if targets else printer_for(self.options.access)

    # -- output ---------------------------------------------------------------------------------------------

    def print_line(self, text: str = "") -> None:
        """Print a line."""
        colour = (
            next((code for mark, code in COLOURS if text.startswith(mark)), "") if self.is_coloured else ""
        )
        text = self.safe(text)
        self.output.write(f"\x1b[{colour}m{text}\x1b[0m\n" if colour else f"{text}\n")

    def report_error(self, text: str) -> None:
        """Print an `[ERR]` line, and keep it for the JSON document in case the subcommand fails."""
        self.options.outcome.record_error(text)
        self.print_line(f"{ERROR_MARK}{text}")

    def put(self, text: str) -> None:
        """Print a part of a line without delay."""
        self.output.write(self.safe(text))
        self.output.flush()

    def safe(self, text: str) -> str:
        return "\n".join(printable(line, self.output.encoding or "ascii") for line in text.split("\n"))

    def print_error(self, text: str) -> None:
        self.output.flush()
        sys.stderr.write(self.safe(text) + "\n")
        sys.stderr.flush()

    def print_error_for(self, error: Unreachable) -> None:
        text = f"Could not connect to {self.product} at {error.address}: {error.reason}"
        self.options.outcome.record_error(text, error)
        self.print_error(text)

    # -- prompts --------------------------------------------------------------------------------------------

    def agreed(self, question: str) -> bool:
        """Whether the user answers `yes`, or gave --yes."""
        return self.options.yes or self.options.outcome.confirm(question)

    def accepts(self, question: str) -> bool:
        """`agreed`, with the usual hint after the question."""
        return self.agreed(f"{question} (type 'yes' to accept): ")

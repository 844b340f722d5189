"""One run of an administration tool or of a `cluster` subcommand: options, output and questions.

Owns the wording: lines that users' scripts search for are the same as redis-cli's, or valkey-cli's if
requested. With `--json`, the lines go to standard error, and one document to standard output.
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final, TextIO

from gossamer.ops.common.client import Connection, Unreachable
from gossamer.ops.common.console import printable
from gossamer.ops.common.discovery import Connect
from gossamer.ops.common.targets import Access, Address

COLOURS: Final = (("[OK]", "32"), ("[ERR]", "31"), ("[WARNING]", "33"), ("***", "33"), (">>>", "1"))


class Stop(Exception):
    """Ends the subcommand. The text, if there is one, is the error message."""

    def __init__(self, text: str = "", status: int = 1, to_stderr: bool = False) -> None:
        super().__init__(text)
        self.status = status
        self.to_stderr = to_stderr


@dataclass
class SessionOptions:
    """The options of all verbs; each verb uses only some of them. Names and defaults are redis-cli's."""

    seeds: Sequence[Address] = ()
    access: Access = field(default_factory=Access)
    yes: bool = False
    dry_run: bool = False
    json: bool = False
    valkey: bool = False  # use the wording of valkey-cli
    journal: str = ""  # the directory of the files that let a killed run resume; "none": write no such file
    replicas: int = 0
    sources: list[str] = field(default_factory=list)
    to: str = ""
    slots: int = 0
    weights: dict[str, float] = field(default_factory=dict)
    by: str = "slots"
    use_empty: bool = False
    threshold: float = 2.0
    timeout_ms: int = 60000
    pipeline: int = 0  # keys in one MIGRATE; 0: adapted to how long a batch takes
    max_latency_ms: float = 0.0
    atomic: bool | None = None  # use atomic slot migration; None: only where it cannot lose writes
    allows_eviction: bool = False
    allows_loss: bool = False
    copy: bool = False
    replace: bool = False
    as_replica: bool = False
    primary_id: str = ""
    search_multiple_owners: bool = False
    fix_unreachable: bool = False
    only: str = ""  # "primaries" or "replicas"
    dead: bool = False
    watch_s: float = -1.0
    wait_s: float = 60.0
    zones: dict[str, str] = field(default_factory=dict)
    restart_command: str = ""
    durability: str = ""  # empty: as the nodes are configured
    via: str = ""
    dns: str = ""
    resolver: str = ""
    once: bool = False
    scales_in: bool = False
    grace_s: float = 300.0
    interval_s: float = 2.0


class Session:
    """The options, output and prompts of one run of a subcommand."""

    def __init__(
        self, options: SessionOptions, connect: Connect = Connection, output: TextIO | None = None
    ) -> None:
        self.options = options
        self.connect = connect
        self.output = output or (sys.stderr if options.json else sys.stdout)
        self.document: dict[str, object] = {}
        self.is_coloured = self.output.isatty() and "xterm" in os.environ.get("TERM", "")
        self.product = "Valkey" if options.valkey else "Redis"
        self.primary, self.primaries = ("primary", "primaries") if options.valkey else ("master", "masters")
        self.replicas = "replicas" if options.valkey else "slaves"

    # -- output ---------------------------------------------------------------------------------------------

    def print_line(self, text: str = "") -> None:
        """Print a line."""
        colour = (
            next((code for mark, code in COLOURS if text.startswith(mark)), "") if self.is_coloured else ""
        )
        text = self.safe(text)
        self.output.write(f"\x1b[{colour}m{text}\x1b[0m\n" if colour else f"{text}\n")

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
        self.print_error(
            f"Could not connect to {self.product} at {error.address.host}:{error.address.port}: {error.reason}"
        )

    def finish(self) -> None:
        """Print the JSON document, if it was requested."""
        if self.options.json:
            print(json.dumps(self.document, indent=2))

    # -- prompts --------------------------------------------------------------------------------------------

    def ask(self, question: str) -> str | None:
        """Ask a question. Returns the next line of standard input, None at its end."""
        self.put(question)
        line = sys.stdin.readline()
        return line.strip() if line else None

    def agreed(self, question: str) -> bool:
        """Whether the user answers `yes`, or gave --yes."""
        if self.options.yes:
            return True
        answer = self.ask(question)
        return answer is not None and answer.lower() == "yes"

"""What a process of `gossamer standby` has found. It prints each new line, and stores them all for `status`."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import chain

from gossamer.ops.common import runtime
from gossamer.ops.common.commands import Command
from gossamer.ops.common.targets import Address
from gossamer.ops.data.dataset import PrintLine
from gossamer.ops.data.router import Router
from gossamer.ops.standby.definitions import is_of_keys
from gossamer.ops.standby.full_memory import CACHE_EVICTED
from gossamer.ops.standby.protection import NodeProtection, login_differences
from gossamer.ops.standby.records import Report


@dataclass
class Findings:
    """The lines are kept by subject, so that each check replaces its own."""

    print_line: PrintLine
    problems: dict[str, list[str]] = field(default_factory=dict)
    warnings: dict[str, list[str]] = field(default_factory=dict)
    standby: str = ""  # the site that `losses` are about
    losses: dict[str, str] = field(default_factory=dict)  # see `Report`
    loss_s: float = 0.0  # when one last occurred
    accepts_losses: bool = False
    needs_audit: bool = False
    writable_s: float = 0.0  # when a primary of the standby was last seen to accept applications' writes
    foreign_write_s: float = 0.0  # when one was last found
    described: set[str] = field(default_factory=set)  # the sites whose backlog was described
    commands: dict[str, Command] = field(default_factory=dict)  # those in `problems`, by their printed text
    unprotected: dict[str, list[str]] = field(default_factory=dict)  # by subject; see `Report`

    def set_problems(self, subject: str, lines: list[str]) -> None:
        self.replace(self.problems, subject, lines, "")

    def set_warnings(self, subject: str, lines: list[str]) -> None:
        self.replace(self.warnings, subject, lines, "warning: ")

    def replace(self, found: dict[str, list[str]], subject: str, lines: list[str], prefix: str) -> None:
        earlier, found[subject] = found.get(subject, []), lines
        for line in lines:
            if line not in earlier:
                self.print_line(prefix + line)

    def note_protection(self, primaries: Iterable[NodeProtection]) -> None:
        """Takes the results of protecting the standby."""
        if any(node.was_changed or node.is_protected is False for node in primaries):
            self.needs_audit, self.writable_s = True, runtime.monotonic()

    def key_losses(self) -> list[str]:
        """The kinds that a comparison of the keys repairs."""
        return [kind for kind in self.losses.copy() if is_of_keys(kind) and kind != CACHE_EVICTED]

    def report(self) -> Report:
        problems, warnings = list(self.problems.values()), list(self.warnings.values())
        losses = self.losses.copy()
        for kind, line in losses.items():
            (warnings if self.accepts_losses or kind == CACHE_EVICTED else problems).append([line])
        report = Report(list(chain(*problems)), list(chain(*warnings)), losses, self.needs_audit)
        report.unprotected = list(chain(*self.unprotected.copy().values()))
        for printed, command in self.commands.copy().items():
            if any(printed in line for line in report.problems):  # stored text has no connection options
                report.problems = [line.replace(printed, str(command)) for line in report.problems]
                report.commands.append([command.subcommand, command.server, *map(str, command.arguments)])
        return report


def restart_warnings(nodes: dict[Address, NodeProtection]) -> list[str]:
    by_reason: dict[str, list[str]] = defaultdict(list)
    for address, node in nodes.items():
        if node.restart_warning:
            by_reason[node.restart_warning].append(str(address))
    return [
        f"after a restart, {', '.join(names)} would accept writes until this tool notices it, and such a write "
        f"may stop the copy for a decision, because {reason}"
        for reason, names in by_reason.items()
    ]


def node_warnings(nodes: dict[Address, NodeProtection]) -> list[str]:
    return [line for node in nodes.values() for line in node.warnings]


def login_warnings(source: Router, target: Router) -> list[str]:
    """Only a warning: the sites may have separate logins on purpose."""
    own = {source.access.user, target.access.user} - {"default"}
    names = ", ".join(name for name in login_differences(source, target) if name not in own)
    return [f"these users cannot log in to the standby with the same password: {names}"] if names else []

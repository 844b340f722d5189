"""What the rules for risks share.

The doctor joins risks that are equal but for their servers. So a step that is the same for a whole system names no
particular server, except the one through which its command reaches the system.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from gossamer.ops.common.commands import file_command
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.common.reports import NO_SETTINGS, Report
from gossamer.ops.diagnosis.actions import Condition, Task
from gossamer.ops.diagnosis.config_commands import config_set_command
from gossamer.ops.diagnosis.finding import Finding, Kind, Place
from gossamer.ops.diagnosis.rule import SystemCheck, SystemRule, system_rule
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.system_view import SystemWindow
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.samples import SENTINEL, NodeSample

USE_DOCTOR_USER: Final = Step("Use the user that this command prints", file_command("acl doctor"))


def system_risk(*, rank: int) -> Callable[[SystemCheck], SystemRule]:
    """Declare a rule for the risks of a system. It skips a system of which only the seeds are known."""

    def declare(check: SystemCheck) -> SystemRule:
        def if_discovered(system: SystemWindow) -> Iterable[Finding]:
            return () if system.name in system.window.evidence.undiscovered else check(system)

        return system_rule(rank=rank, is_risk=True)(if_discovered)

    return declare


def reported_settings(window: Window, node: NodeSample) -> Report:
    """A server's reply to the doctor's CONFIG GET; empty if it has refused that."""
    return window.evidence.settings.get(node.address, NO_SETTINGS)


def place_at(window: Window, *addresses: object) -> Place:
    """The place of these servers, which the sample need not have."""
    servers = tuple(map(str, addresses))
    systems = (node.system for node in window.latest.nodes if node.address in servers)
    return Place(next(systems, servers[0]), servers)


def entry_server(window: Window, system: str) -> NodeSample:
    """The server through which commands reach a system: the first that answers, if any does."""
    nodes = [node for node in window.latest.nodes if node.system == system]
    return next((node for node in nodes if node.fields), nodes[0])


def excluded_servers(window: Window, system: str) -> list[str]:
    """The servers that `allowed-peers` leaves out. `gossamer config set` changes nothing unless it reaches them."""
    nodes = (node for node in window.latest.nodes if node.system == system and node.role != SENTINEL)
    return [node.address for node in nodes if node.cause == ErrorCause.NOT_ALLOWED]


def setting_steps(
    window: Window,
    system: str,
    text: str,
    *words: object,
    alternative: Step | None = None,
    condition: Condition | None = None,
    is_alternative: bool = False,
) -> list[Step]:
    """The steps that change settings on all servers of a system. `words` are names and values in turn."""
    command = config_set_command(window.latest, entry_server(window, system), *words)
    if excluded := excluded_servers(window, system):
        text += f" (first add {' and '.join(excluded)} to allowed-peers: the command needs all servers)"
    steps = [Step(text, command, is_alternative=is_alternative, condition=condition)]
    if alternative:
        steps.append(alternative)
    return steps


def server_setting_steps(
    server: Server, text: str, name: str, value: str, alternative: Step | None = None
) -> list[Step]:
    """The steps for a setting that also helps on one server: on all, unless `allowed-peers` leaves some out."""
    window, system = server.window, server.node.system
    if not excluded_servers(window, system):
        return setting_steps(window, system, text, name, value, alternative=alternative)
    change, *rest = server.config_set(name, value, text)
    return [change, alternative, *rest] if alternative else [change, *rest]


def ignore_step(kind: Kind, condition: Condition) -> Step:
    """The alternative to a repair, for a risk that may be intended."""
    return Step(f"Add --ignore {kind}", Task("ignore-risk"), is_alternative=True, condition=condition)

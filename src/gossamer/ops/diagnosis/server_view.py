"""One server within the window, with the figures and phrases that its rules share."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cached_property
from itertools import islice
from typing import Final

from gossamer.ops.common.commands import Command, cli_command
from gossamer.ops.common.reports import Info
from gossamer.ops.diagnosis.actions import Change, Condition
from gossamer.ops.diagnosis.config_commands import config_set_command
from gossamer.ops.diagnosis.finding import Finding, Kind, Place
from gossamer.ops.diagnosis.steps import REPAIR, Step
from gossamer.ops.diagnosis.window import Window, part_of
from gossamer.ops.sampling.client_list import Clients, clients_of
from gossamer.ops.sampling.probes import is_inspection
from gossamer.ops.sampling.samples import SENTINEL, NodeSample
from gossamer.ops.sampling.setting_changes import all_settings

NAMED: Final = 3
RECENT_S: Final = 300  # for this long, what has stopped gets a notice


class Server:
    """A server that has answered in the latest sample. A figure that it does not report counts as no symptom."""

    def __init__(self, window: Window, node: NodeSample) -> None:
        self.window = window
        self.node = node
        self.answers = window.answers_of(node)
        self.first = self.answers[0]

    @cached_property
    def elapsed_s(self) -> float:
        elapsed_us = self.node.growth_since(self.first, "server_time_usec")
        return max(0.0, self.node.at - self.first.at if elapsed_us is None else elapsed_us / 1e6)

    def number(self, name: str) -> float:
        return self.node.number(name) or 0.0

    def growth(self, name: str) -> float:
        return self.window.growth(self.node, name) or 0.0

    def rate(self, count: float) -> float:
        """Per second. A burst in a short window is not extrapolated."""
        return count / max(1.0, self.elapsed_s)

    def our_time(self, at: float) -> float:
        """A moment by the server's clock, converted to ours."""
        now_us = self.number("server_time_usec")
        return at + (self.node.at - now_us / 1e6 if now_us else 0)

    @property
    def span(self) -> str:
        return f"in {max(1.0, self.elapsed_s):.0f} s"

    @cached_property
    def errors(self) -> dict[str, int]:
        return self.window.errors(self.node)

    @cached_property
    def calls(self) -> dict[str, int]:
        return self.window.counted(self.node, "cmdstat_", "calls")

    @cached_property
    def rejected(self) -> dict[str, int]:
        return self.window.counted(self.node, "cmdstat_", "rejected_calls")

    @cached_property
    def failed(self) -> dict[str, int]:
        return self.window.counted(self.node, "cmdstat_", "failed_calls")

    @cached_property
    def time_us(self) -> dict[str, int]:
        """The time of the application's commands, the costliest first."""
        return of_application(self.window.counted(self.node, "cmdstat_", "usec"))

    @cached_property
    def clients(self) -> Clients:
        return clients_of(self.node)

    def has_stopped(self, code: str) -> bool:
        """Whether no client has got this error since the answer before the latest."""
        return len({each.fields.get(f"errorstat_{code}") for each in self.answers[-2:]}) == 1

    def successes(self, *commands: str) -> int:
        return sum(max(0, self.calls.get(name, 0) - self.failed.get(name, 0)) for name in commands)

    def total(self, *commands: str) -> int:
        """Their calls since the server started, or reset its statistics."""
        return sum(part_of(self.node.fields.get(f"cmdstat_{name}", ""), "calls") for name in commands)

    @property
    def closed(self) -> float:
        """The connections that have ended within the window."""
        return self.growth("total_connections_received") - self.growth("connected_clients")

    @cached_property
    def settings(self) -> Info:
        return all_settings(self.node)

    @cached_property
    def peers(self) -> list[NodeSample]:
        """The other servers of its system that answer."""
        nodes = (each for each in self.window.latest.nodes if each.system == self.node.system and each.fields)
        return [each for each in nodes if each.role != SENTINEL and each.address != self.node.address]

    def difference(self, name: str) -> str:
        """A sentence after a space, if another server has another value for this setting."""
        ours = setting_of(self.node, name)
        for peer in self.peers if ours is not None else ():
            if (theirs := setting_of(peer, name)) not in (None, ours):
                return f" {name} is {ours or 'empty'} here, but {theirs or 'empty'} on {peer.address}."
        return ""

    def larger_value(self, name: str) -> int:
        """The largest value that a limit has had recently, or has on another server; 0 if none is above its own."""
        texts = [setting_of(node, name) for node in (self.node, *self.peers)]
        if change := self.window.settings.recent.get(self.node.address, {}).get(name):
            texts.append(change.old)
        values = [int(text) if text and text.isdecimal() else 0 for text in texts]
        return max(values) if max(values) > values[0] else 0

    def senders(self, commands: Iterable[str]) -> str:
        """Such as `SET from 10.0.0.7:51234 (worker-1); LPUSH`. A client is named if that was its last command."""
        named = []
        for command in islice(commands, NAMED):
            labels = " and ".join(self.clients.senders.get(command, ()))
            named.append(f"{command_text(command)} from {labels}" if labels else command_text(command))
        return "; ".join(named)

    def cli(self, *words: object) -> Command:
        return cli_command(self.node.address, *words)

    def config_set(
        self,
        name: str,
        value: object,
        text: str = "",
        *,
        loses: str = "",
        phase: int = REPAIR,
        is_alternative: bool = False,
        condition: Condition | None = None,
    ) -> tuple[Step, ...]:
        """The steps that change a setting.

        `gossamer config set` changes all servers. That could lower another's limit, and fails if one does not answer.
        """
        text = text or f"Set {name}"
        # All servers of a system choose alike, or a plan would change one of them twice.
        has_file = any(each.info.get("config_file") for each in (self.node, *self.peers))
        changes_all = has_file and self.window.is_uniform(self.node.system, name.replace("-", "_"))
        if changes_all:
            command = config_set_command(self.window.latest, self.linked_primary() or self.node, name, value)
            text += " on all servers" if self.peers else ""
        else:
            command = self.cli("CONFIG", "SET", name, value)
        steps = [Step(text, command, loses, phase, is_alternative, condition)]
        if self.node.address in self.window.evidence.without_config:
            steps.append(
                Step(
                    f"Set {name} with another user, CONFIG's new name, or the provider's console",
                    Change("set-without-config", self.node.address, (name,)),
                    phase=phase,
                    is_alternative=True,
                    condition=Condition("config-refused", "If the server refuses CONFIG again"),
                )
            )
        return tuple(steps)

    def linked_primary(self) -> NodeSample | None:
        """A replica's primary, if they are linked and it answers. A plan has a command that both share only once."""
        if not self.node.status.is_linked:
            return None
        return next((each for each in self.peers if each.address == str(self.node.status.primary)), None)

    def finding(
        self,
        severity: str,
        kind: Kind,
        text: str,
        why: str,
        steps: Iterable[Step],
        *,
        who: str = "",
        since: float = 0.0,
        is_lower_bound: bool = False,
        explains: Iterable[str] = (),
        leads_to: Iterable[Kind] = (),
        variant: str = "",
        facts: Iterable[object] = (),
    ) -> Finding:
        """A finding at this server. `Finding` describes the arguments."""
        return Finding(
            severity,
            kind,
            Place.of(self.node),
            text,
            why,
            since=since,
            who=who,
            explains=tuple(explains),
            leads_to=tuple(leads_to),
            is_lower_bound=is_lower_bound,
            steps=tuple(steps),
            variant=variant,
            facts=tuple(facts),
        )


def setting_of(node: NodeSample, name: str) -> str | None:
    """INFO has some settings, and is more recent."""
    return node.fields.get(name.replace("-", "_")) or all_settings(node).get(name)


def of_application(counts: Mapping[str, int]) -> dict[str, int]:
    """Without the commands of monitors, and of the handshakes of client libraries."""
    return {
        name: count
        for name, count in counts.items()
        if not is_inspection(name) and name not in ("info", "ping", "auth", "hello")
    }


def paragraph(*sentences: str) -> str:
    """Join sentences, of which any may be empty."""
    return " ".join(sentence.strip() for sentence in sentences if sentence)


def command_text(name: str) -> str:
    return name.replace("|", " ").upper()


def duration(seconds: float) -> str:
    if seconds < 1:
        return f"{seconds * 1000:.0f} ms"
    for unit, unit_s in (("days", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * unit_s:
            return f"{seconds / unit_s:.0f} {unit}"
    return f"{round(seconds, 1 if seconds < 10 else 0):g} s"

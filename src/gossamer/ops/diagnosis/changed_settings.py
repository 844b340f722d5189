"""Relates a finding to the recent changes of its server's settings, and has the tests for `Kind.caused_by`."""

from __future__ import annotations

import math
from dataclasses import dataclass, replace
from typing import Final

from gossamer.ops.diagnosis.finding import Finding, IsWorse, Kind
from gossamer.ops.diagnosis.server_view import Server, duration
from gossamer.ops.diagnosis.steps import REPAIR, Step
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.memory_limits import counted_bytes
from gossamer.ops.sampling.setting_changes import Change


def is_lowered(old: str, new: str) -> bool:
    """Whether any of the limits in a value is lower. 0 means no limit."""
    limits = zip(old.split(), new.split(), strict=False)
    return any(
        (int(b) or math.inf) < (int(a) or math.inf) for a, b in limits if a.isdecimal() and b.isdecimal()
    )


def is_raised(old: str, new: str) -> bool:
    return old.isdecimal() and new.isdecimal() and int(new) > int(old)


def is_shortened(old: str, new: str) -> bool:
    return len(new) < len(old)


def became(*values: str) -> IsWorse:
    """The test for a change to one of these values."""
    return lambda old, new: new.startswith(values) and not old.startswith(values)


# What undoing the change of a setting can lose.
LOSSES: Final = {
    "appendfsync": "the latest writes if the host crashes",
    "min-replicas-to-write": "the writes that no replica has if the primary fails",
    "min-replicas-max-lag": "the writes that no replica has if the primary fails",
}
SHORTLY_S: Final = 60  # around a finding's beginning, any change is worth a mention
NAMED: Final = 3


@dataclass(frozen=True)
class RecentChange:
    """A change of a setting that may have to do with a finding."""

    name: str
    change: Change
    age_s: float

    def sentence(self) -> str:
        return f"{self.change.text(self.name)}, {duration(max(1, self.age_s))} ago."


def with_changed_settings(finding: Finding, window: Window) -> Finding:
    """Attach the recent changes at a dated finding's server. If one is its cause, the repair is to undo that."""
    address = finding.place.server
    changes, answers = window.settings.recent.get(address), window.answers.get(address)
    if not changes or not answers:
        return finding
    server = Server(window, answers[-1])
    related: list[RecentChange] = []
    undo_steps: list[Step] = []
    for name, change in changes.items():
        is_cause = can_cause(finding.kind, name, change)
        if is_cause or (abs(finding.since - change.at) <= SHORTLY_S and len(related) < NAMED):
            related.append(RecentChange(name, change, window.latest.at - change.at))
        if is_cause and is_worth_undoing(server, name, change):
            text = f"Restore the former {name}"
            undo_steps += server.config_set(name, change.old, text, loses=LOSSES.get(name, ""))
    if not undo_steps:
        return replace(finding, changes=tuple(related))
    preparations = [step for step in finding.steps if step.phase < REPAIR]
    return replace(finding, changes=tuple(related), steps=(*preparations, *undo_steps))


def can_cause(kind: Kind, name: str, change: Change) -> bool:
    """Whether a change can cause this kind. Only a change for the worse counts, so that no repair is ever undone."""
    is_worse = kind.caused_by.get(name)
    return is_worse is not None and is_worse(change.old, change.new)


def is_worth_undoing(server: Server, name: str, change: Change) -> bool:
    """Whether the former value would help. A former maxmemory does not if the data has outgrown it too."""
    return not (name == "maxmemory" and 0 < int(change.old) <= counted_bytes(server.node))

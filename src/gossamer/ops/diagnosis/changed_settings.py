"""Adds to an alert the recent change of a setting that can cause it, and the step that undoes that change."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final

from gossamer.ops.common.console import printable
from gossamer.ops.diagnosis.finding import Finding
from gossamer.ops.diagnosis.server_view import Server, duration
from gossamer.ops.diagnosis.steps import REPAIR
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.memory_limits import counted_bytes

IsWorse = Callable[[str, str], bool]  # of the former value and the present one


def is_lowered(old: str, new: str) -> bool:
    """Whether any of the limits in a value is lower. 0 means no limit."""
    limits = zip(old.split(), new.split(), strict=False)
    return any(
        (int(b) or math.inf) < (int(a) or math.inf) for a, b in limits if a.isdecimal() and b.isdecimal()
    )


def is_raised(old: str, new: str) -> bool:
    return old.isdecimal() and new.isdecimal() and int(new) > int(old)


def became(*values: str) -> IsWorse:
    return lambda old, new: new.startswith(values) and not old.startswith(values)


# By kind. Only a change for the worse counts, so that no repair is ever undone.
CAUSES: Final[Mapping[str, Mapping[str, IsWorse]]] = {
    "memory": {"maxmemory": is_lowered},
    "rejected": {"maxclients": is_lowered},
    "connections": {"maxclients": is_lowered},
    "idle-timeout": {"timeout": is_lowered},
    "output-limit": {"client-output-buffer-limit": is_lowered},
    "query-limit": {"client-query-buffer-limit": is_lowered},
    "evicted-clients": {"maxmemory-clients": is_lowered},
    "min-replicas": {"min-replicas-to-write": is_raised, "min-replicas-max-lag": is_lowered},
    "slow-disk": {"appendfsync": became("always")},
    "mass-expiry": {"active-expire-effort": is_raised},
    "cpu": {"hz": is_raised, "maxmemory-samples": is_raised, "loglevel": became("debug")},
    "notifications-off": {"notify-keyspace-events": lambda old, new: len(new) < len(old)},
}
LOSSES: Final = {
    "appendfsync": "the latest writes if the host crashes",
    "min-replicas-to-write": "the writes that no replica has if the primary fails",
    "min-replicas-max-lag": "the writes that no replica has if the primary fails",
}
SHORTLY_S: Final = 60  # around an alert's beginning, any change is worth a mention
NAMED: Final = 3


def with_changed_settings(alert: Finding, window: Window) -> Finding:
    """The alert must be dated."""
    changes, answers = window.settings.recent.get(alert.where), window.answers.get(alert.where)
    if not changes or not answers:
        return alert
    server, steps = Server(window, answers[-1]), list(alert.steps)
    why: list[str] = []
    for name, change in changes.items():
        is_worse = CAUSES.get(alert.kind, {}).get(name)
        is_cause = is_worse is not None and is_worse(change.old, change.new)
        if is_cause or (abs(alert.since - change.at) <= SHORTLY_S and len(why) < NAMED):
            why.append(f"{change.text(name)}, {duration(max(1, window.latest.at - change.at))} ago.")
        is_too_low = is_cause and name == "maxmemory" and 0 < int(change.old) <= counted_bytes(server.node)
        if is_cause and not is_too_low:
            undo = server.config_set(
                name, change.old, f"Restore the former {name}", loses=LOSSES.get(name, "")
            )
            kept = [step for step in steps if step.phase < REPAIR or step not in alert.steps]
            steps = sorted(dict.fromkeys([*kept, *undo]), key=lambda step: step.phase)
    return replace(alert, why=printable(" ".join([alert.why, *why])), steps=tuple(steps))

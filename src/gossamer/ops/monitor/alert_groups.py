"""Groups alerts that differ only in their servers and numbers, so that 100 servers need no more room than one."""

from __future__ import annotations

import re
import time
from collections.abc import Iterable, Sequence
from typing import Final

from gossamer.ops.monitor.alert import NOTICE, SEVERITIES, Alert
from gossamer.ops.monitor.samples import Sample

PLACES_SHOWN: Final = 3
CULPRITS_SHOWN: Final = 2
# The alerts that name a system, whose name may be the address of its seed.
SYSTEM_KINDS: Final = re.compile(
    r"slots|resharding|crossslot|redirects|ghost-nodes|cluster-(down|views)|no-(primary|quorum|candidate)"
    r"|sentinel-(name|primary|login|commands)|standby.*"
)


def likeness(alert: Alert) -> tuple[str, str, str]:
    return alert.severity, alert.kind, re.sub(r"\d[\d.,]*|s\b", "", alert.text)  # without counts and plurals


def grouped(alerts: Iterable[Alert]) -> list[list[Alert]]:
    """The order stays that of each group's first alert, which puts causes before their consequences."""
    groups: dict[tuple[str, str, str], list[Alert]] = {}
    for alert in alerts:
        groups.setdefault(likeness(alert), []).append(alert)
    return list(groups.values())


def worst_by_server(alerts: Iterable[Alert], sample: Sample) -> dict[str, Alert]:
    """The most severe alert of each server, by its address. Notices do not count."""
    systems = {system.name for system in sample.systems}
    worst: dict[str, Alert] = {}
    for alert in sorted(alerts, key=lambda alert: SEVERITIES.index(alert.severity)):
        if alert.severity != NOTICE and not (alert.where in systems and SYSTEM_KINDS.fullmatch(alert.kind)):
            for address in alert.where.split(", "):
                worst.setdefault(address, alert)
    return worst


def listed(names: Sequence[str], shown: int = PLACES_SHOWN, separator: str = ", ") -> str:
    more = f" and {len(names) - shown} more" if len(names) > shown else ""
    return separator.join(names[:shown]) + more


def places(group: Sequence[Alert]) -> str:
    return listed(list(dict.fromkeys(alert.where for alert in group)))


def culprits(group: Sequence[Alert]) -> str:
    return listed(list(dict.fromkeys(alert.who for alert in group if alert.who)), CULPRITS_SHOWN, "; ")


def began(group: Sequence[Alert]) -> float:
    return min(alert.since for alert in group)


def since_text(group: Sequence[Alert], now: float) -> str:
    first = min(group, key=lambda alert: alert.since)
    return f"since {clock_text(first.since, now)}" + " or earlier" * first.is_lower_bound


def clock_text(at: float, now: float) -> str:
    """A local time, with its date unless that is today's."""
    try:
        moment = time.localtime(at)
        return time.strftime(
            "%H:%M:%S" if moment[:3] == time.localtime(now)[:3] else "%Y-%m-%d %H:%M:%S", moment
        )
    except (OverflowError, ValueError, OSError):
        return f"{at:.0f}"

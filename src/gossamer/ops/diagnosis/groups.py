"""Groups findings that differ only in their servers and numbers, so that 100 servers need no more room than one."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from gossamer.ops.diagnosis.finding import NOTICE, SEVERITIES, Finding

PLACES_SHOWN: Final = 3
CULPRITS_SHOWN: Final = 2
SAME_TIME_S: Final = 60.0


def likeness(finding: Finding) -> tuple[str, str, str]:
    """What the findings of a group have in common."""
    return finding.severity, finding.kind, finding.variant


def grouped(findings: Iterable[Finding]) -> list[list[Finding]]:
    """Group the findings that are alike. The groups keep the order of their first findings, so causes stay first."""
    groups: dict[tuple[str, str, str], list[Finding]] = {}
    for finding in findings:
        groups.setdefault(likeness(finding), []).append(finding)
    return list(groups.values())


def without_repeats(findings: Iterable[Finding]) -> list[Finding]:
    """For display: join the findings that say the same of several servers, at about the same time."""
    joined: dict[object, list[Finding]] = {}
    for finding in findings:
        scope = None if finding.place.servers else finding.place
        same = joined.setdefault(
            (likeness(finding), finding.text, finding.explanation(), finding.who, scope), []
        )
        at = next(
            (at for at, each in enumerate(same) if abs(each.since - finding.since) <= SAME_TIME_S), None
        )
        if at is None:
            same.append(finding)
            continue
        first = same[at]
        same[at] = replace(
            first,
            place=replace(
                first.place, servers=tuple(dict.fromkeys((*first.place.servers, *finding.place.servers)))
            ),
            since=min(first.since, finding.since),
            steps=(*first.steps, *finding.steps),
        )
    return [finding for same in joined.values() for finding in same]


def worst_by_server(findings: Iterable[Finding]) -> dict[str, Finding]:
    """The most severe finding of each server, by its address. Notices do not count."""
    worst: dict[str, Finding] = {}
    for finding in sorted(findings, key=lambda finding: SEVERITIES.index(finding.severity)):
        if finding.severity != NOTICE:
            for address in finding.place.servers:
                worst.setdefault(address, finding)
    return worst


def listed(names: Sequence[str], shown: int = PLACES_SHOWN, separator: str = ", ") -> str:
    """Join the first few names, and count the rest."""
    more = f" and {len(names) - shown} more" if len(names) > shown else ""
    return separator.join(names[:shown]) + more


def places(group: Sequence[Finding]) -> str:
    return listed(list(dict.fromkeys(finding.where for finding in group)))


def culprits(group: Sequence[Finding]) -> str:
    return listed(list(dict.fromkeys(finding.who for finding in group if finding.who)), CULPRITS_SHOWN, "; ")


def began(group: Sequence[Finding]) -> float:
    return min(finding.since for finding in group)


def since_text(group: Sequence[Finding], now: float) -> str:
    first = min(group, key=lambda finding: finding.since)
    text = f"since {clock_text(first.since, now)}"
    return f"{text} or earlier" if first.is_lower_bound else text


def clock_text(at: float, now: float) -> str:
    """A local time, with its date unless that is today's."""
    try:
        moment = time.localtime(at)
        return time.strftime(
            "%H:%M:%S" if moment[:3] == time.localtime(now)[:3] else "%Y-%m-%d %H:%M:%S", moment
        )
    except OverflowError, ValueError, OSError:
        return f"{at:.0f}"

"""How `gossamer doctor` prints its findings."""

from __future__ import annotations

import re
import time
from collections.abc import Sequence
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.session import Session
from gossamer.ops.diagnosis.doctor_gaps import Gap
from gossamer.ops.diagnosis.finding import Finding
from gossamer.ops.monitor.symptoms.server_view import duration

ALIKE_SHOWN: Final = 3
PLACES_SHOWN: Final = 3


def print_findings(session: Session, findings: Sequence[Finding]) -> None:
    for title, is_current in (("Now:", True), ("Risks:", False)):
        if part := [finding for finding in findings if bool(finding.since) == is_current]:
            session.print_line(title)
            print_grouped(session, part)


def since_text(finding: Finding) -> str:
    ago_s = max(0, int(runtime.unix_time() - finding.since))
    moment = time.strftime("%Y-%m-%d %H:%M:%S %Z", time.localtime(finding.since))
    ago = f"{duration(ago_s)} ago" if ago_s > 1 else "now"
    return f"{'at least since' if finding.is_lower_bound else 'since'} {moment} ({ago})"


def print_gaps(session: Session, gaps: Sequence[Gap]) -> None:
    for gap in gaps:
        places = gap.where.split(", ")
        where = gap.where if len(places) <= PLACES_SHOWN else f"{len(places)} servers"
        session.print_line(f"Not checked on {where}: {gap.what} ({gap.why.rstrip('. ')}).")


def print_grouped(session: Session, findings: Sequence[Finding]) -> None:
    """Of many findings that differ only in their servers and numbers, print the first and the places of the rest."""
    groups: dict[tuple[str, str, str], list[Finding]] = {}
    for finding in findings:
        groups.setdefault((finding.severity, finding.kind, re.sub(r"\d+", "", finding.text)), []).append(
            finding
        )
    for group in groups.values():
        shown = 1 if len(group) > ALIKE_SHOWN else len(group)
        for finding in group[:shown]:
            session.print_line(f"{finding.severity}: {finding.text} [{finding.kind}]")
            session.print_line(f"    {finding.where}" + (f", {since_text(finding)}" if finding.since else ""))
            session.print_line(f"    {finding.why}")
            if finding.who:
                session.print_line(f"    Who: {finding.who}")
            session.print_line(f"    -> {finding.remedy}")
        if rest := [finding.where for finding in group[shown:]]:
            session.print_line(f"    {len(rest)} more like this (--json has the details): {', '.join(rest)}")

"""The rules for a site of `gossamer standby`. They repeat the verdict of `gossamer standby status`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from gossamer.ops.common.commands import (
    tool_command,
)
from gossamer.ops.common.console import printable
from gossamer.ops.common.read_commands import is_read
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.sampling.acl_log import denials
from gossamer.ops.sampling.samples import NodeSample, Sample
from gossamer.ops.sampling.standby_view import Status, statuses

STANDBY: Final = Kind(
    "standby", "`gossamer standby status` finds a problem, or the status of a known site cannot be read."
)
STANDBY_RISK: Final = Kind("standby-risk", "`gossamer standby status` has a warning.")
STANDBY_WRITES: Final = Kind("standby-writes", "Clients try to write to a read-only standby site.")

WRITE_REFUSALS: Final = tuple(f"Commands fail with {code}" for code in ("READONLY", "STANDBY", "NOPERM"))


def with_sites(alerts: Sequence[Finding], sample: Sample) -> list[Finding]:
    """Add the alerts of the sites. On a standby, a refused write is intended, and must not be allowed."""
    sites = statuses(sample)
    read_only = {
        node.address: node
        for node in sample.nodes
        if node.system in sites and sites[node.system]["role"] in ("standby", "former")
    }
    found = [alert for name, status in sites.items() for alert in site_alerts(name, status)]
    refusing = set()
    for alert in alerts:
        node = read_only.get(alert.where)
        if node is None or not is_refused_write(alert, node):
            found.append(alert)
        elif node.address not in refusing:
            refusing.add(node.address)
            found.append(as_refused_write(alert, sites[node.system]))
    return found


def site_alerts(name: str, status: Status) -> Iterator[Finding]:
    steps = (Step("Remove the cause, and check the site again", tool_command("standby status", name)),)
    for severity, kind, text, lines in (
        (WARNING, STANDBY, "The standby site is not healthy", status["problems"]),
        (NOTICE, STANDBY_RISK, "The standby site has a risk", status.get("warnings")),
    ):
        if lines:
            why = printable("; ".join(lines))
            why = why[0].upper() + why[1:] if why.startswith(("the ", "a ", "nothing ", "it ")) else why
            yield Finding(severity, kind, Place(name), text, f"{why}.", steps=steps, is_lower_bound=True)


def is_refused_write(alert: Finding, node: NodeSample) -> bool:
    if alert.kind == "denied-commands" or alert.text in WRITE_REFUSALS:
        logged = [each for each in denials(node) if each.reason != "auth"]
        return all(
            each.reason == "command" and not is_read(each.denied.encode(errors="replace").split(b"|"))
            for each in logged
        )
    return False


def as_refused_write(alert: Finding, status: Status) -> Finding:
    return replace(
        alert, severity=NOTICE, kind=STANDBY_WRITES, text="Clients try to write to a standby site",
        why="The site is read-only, so it refuses their commands.",
        steps=(Step(f"Point the clients at {status['active']}, the active site"),),
    )  # fmt: skip

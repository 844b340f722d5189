"""Keeps a restart from taking a site back to an earlier role, where its nodes may lose their role marks (marks.py).

Redis and Valkey keep a mark only in a file that may be absent, read-only, or replaced at the next start. So their
snapshots must have the records too. And a site counts as the standby only with evidence that it has not forgotten a
promotion: a node that would know of one, or this process's own recent observation.
"""

from __future__ import annotations

import math
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.discovery import DiscoveredNode
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.saving import NO_PERSISTENCE, save_keys
from gossamer.ops.common.targets import Address
from gossamer.ops.data.dataset import DataError, PrintLine
from gossamer.ops.standby.marks import needs_mark
from gossamer.ops.standby.records import STANDBY, Saved
from gossamer.ops.standby.server_protection import FIELD, MARK_FIELD, mark_in
from gossamer.ops.standby.site import Site

SNAPSHOT_TIMEOUT_S: Final = 600.0
# How long an observation counts: for a restart or a failover, and for a restart after which the site has had writes.
OBSERVED_S: Final = 120.0
JUST_OBSERVED_S: Final = 5.0


def make_durable(site: Site, print_line: PrintLine, is_required: bool = False) -> list[str]:
    """Wait until the site's state would survive a crash. Prints and returns a warning where it would not.

    With `is_required`, it raises DataError if a node's files may still have the earlier role.
    """
    if not needs_mark(site.known_state):
        return []
    site.renew_marks()
    nodes = site.protection.mark(site.router.addresses, site.current_mark())

    def warning(address: Address) -> str:
        unmarked = nodes[address].problem or nodes[address].restart_warning
        if not unmarked and MARK_FIELD in site.protection.readings[address].info:
            return ""
        try:
            with Connection(address, site.target.access) as connection:
                unsaved = save_keys(
                    connection,
                    SNAPSHOT_TIMEOUT_S,
                    lambda: print_line(f"waiting for a snapshot of {address} that has its role"),
                )
        except (Unreachable, Refused) as error:
            unsaved = f"it made no snapshot ({error})"
        if unmarked and unsaved:
            line = f"a restart of {address} may lose its role, because {unsaved}, and {unmarked}"
            if is_required and unsaved != NO_PERSISTENCE:
                raise DataError(
                    f"{site} was opened, but {line}. Correct that and run the same command again, or accept it "
                    "with --allow-loss"
                )
            return line
        return ""

    warnings = list(filter(None, in_parallel(warning, site.router.addresses, site.target.access)))
    for line in warnings:
        print_line(f"warning: {line}")
    return warnings


def would_know_of_promotion(site: Site, node: DiscoveredNode, saved: Saved) -> bool:
    """A replica may have been away, and a primary may have restarted without its mark."""
    reading = site.inspector.readings[node.address]
    if reading.info.run_id in saved.evicted:  # the process that got the last checkpoint
        return True
    if saved.primaries and (node.node_id or str(node.address)) not in saved.primaries:
        return False
    is_unchanged = mark_in(reading) or reading.has_traces() or reading.info.get(FIELD) == "on"
    return bool(is_unchanged or reading.denial or reading.info.get("aof_enabled") != "0")


def doubt_about_role(site: Site) -> str:
    """Why a site that `read_marks` has just shown as the standby may have been promoted; empty if it was not."""
    if site.state is None or site.state.role != STANDBY:
        return ""
    seen, answering = site.observations, site.inspector.marks(site.nodes())
    unseen_s, reason = runtime.monotonic() - seen.standby_s, ""
    nodes = [node for node in site.router.system.nodes() if node.address in answering]
    saved = site.anchor().saved()
    if site.recorded() is None:  # its mark may be that of a replica which has missed the promotion
        if unseen_s > JUST_OBSERVED_S and (site.key_count() or not site.is_protected()):
            reason = "has lost its role"
    elif saved and not any(would_know_of_promotion(site, node, saved) for node in nodes):
        has_writes = not site.marked and any(
            site.inspector.has_run_writes(address)
            for address in site.router.addresses
            if address in answering
        )
        if unseen_s > (JUST_OBSERVED_S if has_writes else OBSERVED_S):
            reason = (
                "has failed over from a primary that cannot confirm its role"
                if site.marked
                else "has restarted from a snapshot without its role mark"
            )
    seen.standby_s = -math.inf if reason else runtime.monotonic()
    return f"{site} {reason}, and may have been promoted" if reason else ""

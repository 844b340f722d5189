"""Keeps a restart from taking a site back to an earlier role, where its nodes may lose their role marks (marks.py).

Redis and Valkey keep a mark only in a file that may be absent, read-only, or replaced at the next start. So their
snapshots must have the records too. And a site counts as the standby only with evidence that it has not forgotten a
promotion: a node that would know of one, this process's unbroken lease (watch.py), or the files that `promote` would
have changed.
"""

from __future__ import annotations

from typing import Final

from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.discovery import DiscoveredNode
from gossamer.ops.common.link_limits import setting_at
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.saving import NO_PERSISTENCE, save_keys
from gossamer.ops.common.targets import Address
from gossamer.ops.common.waiting import attempts
from gossamer.ops.data.dataset import DataError, PrintLine
from gossamer.ops.standby.marks import needs_mark
from gossamer.ops.standby.records import ACTIVE, ANCHOR, STANDBY, Saved
from gossamer.ops.standby.remedies import Remedies, promote_command
from gossamer.ops.standby.server_protection import FIELD, MARK_FIELD, mark_in
from gossamer.ops.standby.site import Site
from gossamer.ops.standby.watch import LEASE_S, WATCHER

WATCHER_POLL_S: Final = 0.1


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
        is_denied = False  # the users of release 0.6.0 lack BGSAVE
        try:
            with Connection(address, site.target.access) as connection:
                unsaved = save_keys(
                    connection,
                    on_snapshot=lambda: print_line(f"waiting for a snapshot of {address} that has its role"),
                )
        except (Unreachable, Refused) as error:
            unsaved = f"it made no snapshot ({error})"
            is_denied = isinstance(error, Refused) and error.is_denial()
        if unmarked and unsaved:
            line = f"a restart of {address} may lose its role, because {unsaved}, and {unmarked}"
            # A node that restarts without its protection stops the copy. With it, it is the standby again.
            would_revert = nodes[address].restart_warning and address in site.stored_protection
            if is_required and (would_revert or (unsaved != NO_PERSISTENCE and not is_denied)):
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


def await_watchers(site: Site) -> None:
    """Wait until each `run` has seen that the site is active, or has lost its lease."""
    for _ in attempts(LEASE_S, WATCHER_POLL_S):
        if not any(
            each.get("name") == WATCHER and int(each.get("idle", 0)) <= LEASE_S for each in site.clients()
        ):
            return


def is_watched(site: Site) -> bool:
    """A node that has taken over unwatched must still have its mark."""
    watched = site.watch.watched()
    return site.router.owners[ANCHOR] in watched or bool(watched and site.marked)


def watch_role(site: Site) -> None:
    primary = site.router.owners[ANCHOR]
    shard = next(each for each in site.router.system.shards if each.primary.address == primary)
    marks = site.inspector.marks([node.address for node in shard.nodes()])
    known = {*site.live_nodes(), *site.watch.watched()}
    current = [at for at, mark in marks.items() if at in known and not mark.startswith(ACTIVE)]
    site.watch.watch({at: site.inspector.readings[at].info.run_id for at in current}, primary)


def keeps_its_keys(site: Site, address: Address) -> bool:
    """Whether `make_durable` would have put a promotion into the node's files, as far as the node tells."""
    reading = site.inspector.readings[address]
    if reading.denial or reading.info.get("aof_enabled") != "0":
        return True
    return bool(setting_at(address, site.target.access, "save"))


def would_know_of_promotion(site: Site, node: DiscoveredNode, saved: Saved) -> bool:
    """A replica may have been away, and a primary may have restarted without its mark."""
    reading = site.inspector.readings[node.address]
    if reading.info.run_id in (
        *saved.evicted,
        site.known_state.run_id,
    ):  # it got the last checkpoint or owner
        return True
    if saved.primaries and (node.node_id or str(node.address)) not in saved.primaries:
        return False
    if mark_in(reading) or reading.has_traces() or reading.info.get(FIELD) == "on":
        return True
    # Someone may have restored older files, so they do not permit discarding what applications have written.
    primaries = site.inspector.marks(site.router.addresses)
    if any(map(site.inspector.has_run_writes, primaries)) or not keeps_its_keys(site, node.address):
        return False
    site.watch.warn(
        f"{node.address} has restarted without its role mark, and stays in the standby, as its data says. If its "
        f"files were restored from before a promotion, repeat {Remedies(site).quoted(promote_command(site))}"
    )
    return True


def doubt_about_role(site: Site) -> str:
    """Why a site that `read_marks` has just shown as the standby may have been promoted; empty if it was not."""
    if site.state is None or site.state.role != STANDBY:
        return ""
    if not is_watched(site) and (reason := missing_evidence(site)):
        site.watch.watch({})
        return f"{site} {reason}, and may have been promoted"
    watch_role(site)
    return ""


def missing_evidence(site: Site) -> str:
    if site.recorded() is None:  # its mark may be that of a replica which has missed the promotion
        return "has lost its role" if site.key_count() or not site.is_protected() else ""
    answering, saved = site.inspector.marks(site.nodes()), site.anchor().saved() or Saved(0, 0, "")
    nodes = [node for node in site.router.system.nodes() if node.address in answering]
    if any(would_know_of_promotion(site, node, saved) for node in nodes):
        return ""
    if site.marked:
        return "has failed over from a primary that cannot confirm its role"
    return "has restarted without its role mark"

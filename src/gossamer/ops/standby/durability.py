"""Keeps a restart from taking a site back to an earlier role, where its nodes may lose their role marks (marks.py).

Redis and Valkey keep a mark only in a file that may be absent, read-only, or replaced at the next start. So their
snapshots must have the records too. If both fail, writes to a restarted standby are the only sign of a promotion.
"""

from __future__ import annotations

from typing import Final

from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.guard import check_change
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.saving import save_keys
from gossamer.ops.common.targets import Address
from gossamer.ops.data.dataset import PrintLine
from gossamer.ops.data.surplus import delete_keys
from gossamer.ops.standby.marks import needs_mark
from gossamer.ops.standby.records import STANDBY, record_key
from gossamer.ops.standby.server_protection import MARK_FIELD
from gossamer.ops.standby.site import Site

SNAPSHOT_TIMEOUT_S: Final = 600.0


def make_durable(site: Site, print_line: PrintLine) -> list[str]:
    """Wait until the site's state would survive a crash. Prints and returns a warning where it would not."""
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
            return f"a restart of {address} may lose its role, because {unsaved}, and {unmarked}"
        return ""

    warnings = list(filter(None, in_parallel(warning, site.router.addresses, site.target.access)))
    for line in warnings:
        print_line(f"warning: {line}")
    return warnings


def may_have_been_promoted(site: Site) -> bool:
    """Whether only a snapshot says that this is a standby, and applications have written to it since it was loaded."""
    saved = site.anchor().saved()
    if site.state is None or site.state.role != STANDBY or site.marked or not (saved and saved.evicted):
        return False
    copied_into = saved.evicted.keys()  # run IDs
    readings = {address: site.inspector.readings[address] for address in site.router.addresses}
    if any(each.denial or each.has_traces() for each in readings.values()) or site.is_protected():
        return False  # the writes may be the tool's own
    return any(
        reading.info.run_id not in copied_into
        and reading.info.get("aof_enabled") == "0"
        and site.inspector.has_run_writes(address)
        for address, reading in readings.items()
    )


def drop_doubtful_role(site: Site, print_line: PrintLine) -> None:
    """Leave such a site without a role, so that the next restart cannot make the decision for the operator."""
    if may_have_been_promoted(site):
        reason = f"{site} has restarted from a snapshot and accepted writes, so it may have been promoted"
        check_change(f"remove the role of the standby: {reason}")
        site.check_owner()
        with site.lock:
            delete_keys(site.router, [(0, record_key(slot)) for slot in site.records])
        site.read()
        print_line(f"{reason}. It no longer counts as the standby")

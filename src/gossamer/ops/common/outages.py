"""Explains a lost connection: a primary without a quorum closes connections instead of sending an error."""

from typing import Final

from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.discovery import replication_fields
from gossamer.ops.common.quorum import quorum_in

PROBE_TIMEOUT_S: Final = 2.0


def lack_of_quorum(error: Unreachable) -> str:
    """Ask the server whether a connection was lost because it has no quorum. Returns its reason, or nothing."""
    if error.access is None:
        return ""
    try:
        with Connection(error.address, error.access, PROBE_TIMEOUT_S) as connection:
            status = quorum_in(replication_fields(connection))
    except (Unreachable, Refused):
        return ""  # the caller reports the first error
    return f"{error.address}: No quorum: {status.problem}" if status.is_unavailable else ""

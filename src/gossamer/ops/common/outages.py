"""Explains a lost connection: a primary without a quorum closes connections instead of sending an error."""

from typing import Final

from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.replication import status_of

PROBE_TIMEOUT_S: Final = 2.0


def lack_of_quorum(error: Unreachable) -> str:
    """Ask the server whether a connection was lost because it has no quorum. Returns its reason, or nothing."""
    if error.access is None:
        return ""
    try:
        with Connection(error.address, error.access, PROBE_TIMEOUT_S) as connection:
            status = status_of(connection, "replication").quorum
    except (Unreachable, Refused):
        return ""  # the caller reports the first error
    return f"{error.address}: No quorum: {status.problem}" if status.is_unavailable else ""

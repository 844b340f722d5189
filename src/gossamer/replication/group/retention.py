"""How much of the stream a member keeps for the others. Every member keeps it, since any may be the next primary."""

from mypy_extensions import i64

from gossamer.replication.backlog import Backlog
from gossamer.replication.group.elector import Elector
from gossamer.replication.group.heartbeat import FOLLOWING
from gossamer.replication.replicas import NOT_RETAINED


def retained_offset(elector: Elector, backlog: Backlog | None) -> i64:
    """The oldest offset that another member may ask for."""
    oldest: i64 = NOT_RETAINED
    group = elector.machine.position().group
    for view in elector.views.values():
        theirs = view.position
        if backlog is None or elector.is_own(view.address) or theirs.group not in (group, b""):
            continue
        if theirs.group == group and theirs.offset + 1 >= backlog.oldest():
            oldest = min(oldest, theirs.offset - backlog.size_bytes)  # it may have synced less
        elif view.heartbeat.state == FOLLOWING and view.unreachable_ticks < elector.timeout_ticks:
            # It is catching up, or is getting a snapshot whose offset it cannot report yet.
            oldest = min(oldest, backlog.oldest())
    return oldest

"""Finds an AOF with writes that a server lacks, because it has started with `appendonly no`.

That is the usual result of a crash after `CONFIG SET appendonly yes` without `CONFIG REWRITE`.
"""

from __future__ import annotations

from gossamer.ops.diagnosis.best_copy import was_replica
from gossamer.ops.diagnosis.groups import clock_text
from gossamer.ops.diagnosis.ignored_snapshots import START_S
from gossamer.ops.diagnosis.key_counts import successes
from gossamer.ops.diagnosis.past_losses import EMPTIED, REPORTED_S, Loss
from gossamer.ops.diagnosis.recovery.loss_steps import aof_path, ignored_aof_steps
from gossamer.ops.diagnosis.server_log import host_facts
from gossamer.ops.diagnosis.server_view import Server


def ignored_aof(server: Server) -> Loss | None:
    """A snapshot that is newer than the AOF has its writes, or was put there on purpose."""
    node, aof, uptime_s = server.node, host_facts(server).unused_aof, server.number("uptime_in_seconds")
    started_at = node.at - uptime_s
    if (
        aof is None
        or uptime_s > REPORTED_S
        or not aof.snapshot_changed_at < aof.changed_at <= started_at + START_S
    ):
        return None
    # It has since got its keys from a primary or a restore, or has written that AOF itself.
    if (
        was_replica(node)
        or successes(node, ["restore"])
        or node.fields.get("aof_last_rewrite_time_sec", "-1") != "-1"
    ):
        return None
    why = (
        f"With appendonly no, it has not loaded {aof_path(server.settings)}, which was written at "
        f"{clock_text(aof.changed_at, node.at)}, later than any snapshot. Turning appendonly on overwrites it."
    )
    steps = ignored_aof_steps(node, server.settings)
    return Loss(
        EMPTIED, "The server has ignored its AOF", why, started_at, variant="ignored-aof", steps=steps
    )

"""A primary steps down in favour of a replica: before shutdown, and after restarting with less data than the replica.

The bus has no message for this, so the primary sends CLUSTER FAILOVER to the replica, as an operator would;
that works with Redis and Valkey too. Before a shutdown this is an ordinary manual failover, which loses no
write. A primary that has lost its data adds FORCE, since there is nothing to wait for. It also stops sending
heartbeats: if the command does not arrive, the others flag it FAIL and an automatic failover follows.

A primary that imports its first slots has keys too, but a shard without slots holds no election. Its replica is asked
for a TAKEOVER, which needs no vote because it claims nothing.
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.event_log import LOG_WARNING
from gossamer.cluster import gossip, replacement
from gossamer.cluster.core import Core
from gossamer.cluster.nodes import Node
from gossamer.cluster.wire import NO_FAILOVER, NO_SLOTS, PONG

MARGIN_MS: Final = 500  # added to the manual failover timeout before asking again


def successor(core: Core, with_data: bool) -> Node | None:
    """The replica with the most data; among equals the one with the smaller id, as in elections.

    `with_data`: the replica must already have more of this shard's data than this node, since it will get none. A
    replica that has restarted reveals its offset only in PSYNC.
    """
    best: Node | None = None
    most: i64 = 0
    seen_after_ms: i64 = core.now_ms - core.state.settings.node_timeout_ms
    for replica in core.state.myself.replicas:
        if replica.flags & NO_FAILOVER or replica.offset_ms == 0 or replica.offset_ms < seen_after_ms:
            # Judge by its last packet, not by PFAIL or FAIL: if this node sends no PINGs, no PONG clears them.
            continue
        if core.group.exists() and not replica.is_in_group:
            continue
        offset: i64 = replica.offset
        if with_data:
            asked: i64 = core.backend.offset_asked_by(replica)
            if (asked == 0 and offset <= core.backend.offset()) or replica.node_id in core.state.unsynced:
                continue
            offset = max(offset, asked)
        if best is None or offset > most or (offset == most and replica.node_id < best.node_id):
            best = replica
            most = offset
    return best


def ask(core: Core, forced: bool) -> bool:
    """Ask the best replica to take over; False if there is none."""
    replica = successor(core, forced)
    if replica is None:
        return False
    core.log(LOG_WARNING, b"Asking replica %b to take over." % replica.node_id)
    option = b""
    if forced:
        has_slots: bool = core.state.myself.slot_count > 0 or replica.listed_slots != NO_SLOTS
        option = b"FORCE" if has_slots else b"TAKEOVER"
        if replica.link is not None and core.lacks_claim(replica):
            gossip.send_heartbeat(core, replica.link, PONG)
    core.backend.ask_to_take_over(replica, option)
    return True


def check_for_lost_data(core: Core) -> None:
    """At every tick: step down if this primary lacks data that its replicas have."""
    can_be_replaced: bool = core.state.myself.votes() or (
        replacement.applies(core) and not core.backend.is_loading()
    )
    lacks: bool = can_be_replaced and core.backend.lacks_data()
    if lacks != core.is_silent:
        core.is_silent = lacks
        core.asked_ms = 0
        core.state_check_due = True
        if lacks:
            core.log(LOG_WARNING, b"My replicas may have more data than I: one of them should take over.")
    claimant = replacement.successor(core) if lacks else None
    if claimant is not None and claimant.link is not None and core.lacks_claim(claimant):
        gossip.send_heartbeat(core, claimant.link, PONG)
    retry_timeout_ms: i64 = core.state.settings.manual_failover_ms + MARGIN_MS
    if lacks and (core.asked_ms == 0 or core.now_ms - core.asked_ms > retry_timeout_ms) and ask(core, True):
        core.asked_ms = core.now_ms

"""A primary steps down in favour of a replica: before shutdown, and after restarting with less data than the replica.

Before a shutdown this is an ordinary manual failover, which loses no write. A primary that has lost data adds FORCE,
since there is nothing to wait for, and stops sending heartbeats. Each step is for the case that the one before fails:

1. It logs in to the replica and sends CLUSTER FAILOVER, as an operator would. That needs `+cluster|failover`.
2. It sends the request on the bus, as MFSTART. Only Gossamer acts on that.
3. If it has lost data, it broadcasts its own failure, so that a replica of any make holds an ordinary election. Silence
   is not enough for that: if most primaries are silent, no majority reports them.

A primary that imports its first slots has keys too, but a shard without slots holds no election. Its replica is asked
for a TAKEOVER, which needs no vote because it claims nothing.
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.event_log import LOG_WARNING
from gossamer.cluster import failure, gossip, replacement
from gossamer.cluster.core import Core, TakeoverRequest
from gossamer.cluster.nodes import Node
from gossamer.cluster.wire import FORCE_ACK, MFSTART, NO_FAILOVER, NO_SLOTS, PONG

MARGIN_MS: Final = 500  # added to the manual failover timeout before asking again
REQUEST_MS: Final = 500  # the time for the first two steps
TURN_MS: Final = 4500  # the longest wait for the next election of another shard
RECONNECT_MS: Final = 1700  # until Redis or Valkey has a link to a voter that has just started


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
    core.takeover = TakeoverRequest(replica.node_id, forced, core.now_ms)
    core.backend.ask_to_take_over(replica, option)
    return True


def repeat_on_bus(core: Core) -> None:
    """At every tick: send a request whose command has failed as MFSTART."""
    request = core.takeover
    if not request.has_failed or core.now_ms - request.sent_ms > core.state.settings.manual_failover_ms:
        return
    replica = core.state.nodes.get(request.replica_id)
    if replica is not None and replica.primary is core.state.myself and replica.inbound is not None:
        request.has_failed = False
        message = core.new_message(MFSTART)
        if request.is_forced:
            message.message_flags |= FORCE_ACK
        core.send(replica.inbound, message)


def resign(core: Core) -> None:
    """Let the chosen replica win an automatic election: first it must count its data as recent."""
    request = core.takeover
    replica = core.state.nodes.get(request.replica_id)
    if replica is None or request.has_announced_failure or not core.state.myself.votes():
        return
    if not request.prepares_election:
        request.prepares_election = True
        core.backend.resume_candidate(replica)
    elif core.backend.has_candidate_resumed():
        request.has_announced_failure = True
        core.log(LOG_WARNING, b"Reporting myself as failed, so that replica %b is elected." % replica.node_id)
        failure.announce_failure(core, core.state.myself)


def knows_best_replica(core: Core) -> bool:
    """Whether all replicas have shown their offsets, or the usual delay after a start is over."""
    if core.now_ms - core.started_ms >= failure.WRITABLE_DELAY_MS or core.group.exists():
        return True
    return all(
        [each.offset > 0 or core.backend.offset_asked_by(each) > 0 for each in core.state.myself.replicas]
    )


def can_be_elected(core: Core, replica: Node) -> bool:
    """Whether to begin the replica's election now.

    Redis and Valkey repeat a lost election only after four node timeouts. So the voters must be connected, and
    primaries that have restarted together take turns in the order of their IDs, which avoids split votes.
    """
    state, request = core.state, core.takeover
    if replica.supports_handover or not state.myself.votes():
        return True
    voters = [node for node in state.order if node.votes() and node.link is not None and node.link.is_open]
    if i64(len(voters)) + 1 < failure.majority(core) or replica.inbound is None:
        return False
    if request.electable_ms == 0:
        request.electable_ms = core.now_ms
    starting = [node for node in voters if not node.reports_ok]
    if starting and core.now_ms - request.electable_ms < RECONNECT_MS:
        return False
    earlier: i64 = len([node for node in starting if node.node_id < state.myself.node_id])
    progress_ms: i64 = request.electable_ms
    for node in state.order:
        if not node.votes():  # its replica has won
            progress_ms = max(progress_ms, node.voted_ms)
    return earlier == 0 or core.now_ms - progress_ms > TURN_MS + earlier * REQUEST_MS


def check_for_lost_data(core: Core) -> None:
    """At every tick: step down if this primary lacks data that its replicas have."""
    can_be_replaced: bool = core.state.myself.votes() or (
        replacement.applies(core) and not core.backend.is_loading()
    )
    lacks: bool = can_be_replaced and core.backend.lacks_data()
    if lacks != core.is_silent:
        core.is_silent = lacks
        core.takeover = TakeoverRequest()
        core.state_check_due = True
        if lacks:
            core.log(LOG_WARNING, b"My replicas may have more data than I: one of them should take over.")
        else:
            failure.backdate_pings(core)
    claimant = replacement.successor(core) if lacks else None
    if claimant is not None and claimant.link is not None and core.lacks_claim(claimant):
        gossip.send_heartbeat(core, claimant.link, PONG)
    if not lacks or not knows_best_replica(core):
        return
    waited_ms: i64 = core.now_ms - core.takeover.sent_ms
    if core.takeover.sent_ms == 0 or waited_ms > core.state.settings.manual_failover_ms + MARGIN_MS:
        replica = successor(core, True)
        if replica is not None and can_be_elected(core, replica):
            ask(core, True)
    elif waited_ms >= REQUEST_MS:
        resign(core)

"""Failure detection: which nodes are unreachable or have failed, and whether the cluster is up.

    PFAIL   a PING is unanswered, and nothing has arrived from the node for node-timeout
    FAIL    a majority of the primaries with slots, or of `cluster-voters`, reports PFAIL (a report is valid for
            two node-timeouts); this is then broadcast
    up      every slot is served (require-full-coverage), and a majority is reachable

A primary that returns from a minority partition waits before it accepts writes: it may have been failed over,
and the new owner's claim needs time to arrive (scenario a_replaced_primary_returns).

The scenarios that comments name are simulator tests in tests/sim/cluster/.
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.crc16 import SLOT_COUNT
from gossamer.base.event_log import LOG_DEBUG, LOG_NOTICE, LOG_WARNING
from gossamer.cluster import quorum
from gossamer.cluster.core import Core
from gossamer.cluster.nodes import Node, is_suspect
from gossamer.cluster.reports import Reports
from gossamer.cluster.wire import FAIL, FAILED, PFAIL

REPORT_TIMEOUTS: Final = 2  # a failure report is valid for this many node-timeouts
RETURN_TIMEOUTS: Final = 2  # node-timeouts before FAIL is cleared on a primary that still has slots
WRITABLE_DELAY_MS: Final = 2000  # after a start, as the node may have been failed over
REJOIN_MIN_MS: Final = 500
REJOIN_MAX_MS: Final = 5000
FAIL_PACKETS: Final = 8000  # per iteration


def majority(core: Core) -> i64:
    """How many primaries with slots are a majority."""
    return core.state.size // 2 + 1


def watch(core: Core, node: Node) -> None:
    """Flag a node PFAIL if a PING has gone unanswered for node-timeout."""
    if node.ping_sent_ms == 0 or node.flags & (PFAIL | FAILED):
        return
    silent_ms: i64 = core.now_ms - max(node.ping_sent_ms, node.data_received_ms)
    if silent_ms > core.state.settings.node_timeout_ms:
        core.log(LOG_DEBUG, b"*** NODE %b possibly failing" % node.node_id)
        node.flags |= PFAIL
        core.suspects += 1
        core.suspect_entries = b""
        core.new_suspects.append(node)
        core.state_check_due = True
        update_failure_flags(core, node)


def backdate_pings(core: Core) -> None:
    """After a time without heartbeats, count each PING as sent when it was due.

    Otherwise a primary that was cut off meanwhile would suspect no node, and accept writes for another node-timeout.
    """
    interval_ms: i64 = core.state.settings.node_timeout_ms // 2
    for node in core.state.order:
        due_ms: i64 = max(node.data_received_ms, node.pong_received_ms) + interval_ms
        if node.data_received_ms and node.ping_sent_ms == 0 and due_ms < core.now_ms:
            node.ping_sent_ms = due_ms
            watch(core, node)


def report_ms(core: Core) -> i64:
    """How long a failure report is valid. Old reports must not add up to a majority (scenario an_old_report)."""
    return core.state.settings.node_timeout_ms * REPORT_TIMEOUTS


def add_report(core: Core, node: Node, sender: Node) -> bool:
    """Record `sender`'s failure report about a node; return whether it is new."""
    if node.reports is None:
        node.reports = Reports()
    return node.reports.add(sender.number, core.now_ms, report_ms(core))


def drop_old_reports(core: Core, node: Node) -> None:
    if node.reports is not None:
        node.reports.drop_older(core.now_ms, report_ms(core))


def update_failure_flags(core: Core, node: Node) -> None:
    """Turn PFAIL into FAIL only if a majority agrees (scenario a_minority_suspects_a_primary)."""
    if node.flags & PFAIL == 0 or node.flags & FAILED:
        return
    if not majority_suspects(core, node):
        return
    core.log(LOG_NOTICE, b"Marking node %b as failing (quorum reached)." % node.node_id)
    mark_failed(core, node)
    node.is_unannounced_failure = True
    core.new_failures.insert(0 if node is core.state.myself.primary else len(core.new_failures), node)


def broadcast_failures(core: Core) -> None:
    """Broadcast FAIL for some of the nodes that this node has marked, unless another node was quicker."""
    if core.backend.is_backlogged():
        return
    left: i64 = FAIL_PACKETS
    while core.new_failures and left > 0:
        node = core.new_failures.pop(0)
        if node.is_unannounced_failure and node.is_failed():
            announce_failure(core, node)
            left -= i64(len(core.state.order))
        node.is_unannounced_failure = False


def announce_failure(core: Core, node: Node) -> None:
    message = core.new_message(FAIL)
    message.about = node.node_id
    core.broadcast(message)


def majority_suspects(core: Core, node: Node) -> bool:
    """Whether a majority reports the node as unreachable."""
    state = core.state
    if state.settings.has_voters:
        return quorum.is_majority(state, [state.myself, *reporters(core, node)])
    agreeing: i64 = 1 if state.myself.votes() else 0
    if node.reports is not None and agreeing + node.reports.count >= majority(core):
        for sender in reporters(core, node):
            if sender.votes():
                agreeing += 1
    return agreeing >= majority(core)


def reporters(core: Core, node: Node) -> list[Node]:
    """The nodes with a valid failure report about `node`."""
    found: list[Node] = []
    drop_old_reports(core, node)
    if node.reports is not None:
        for number in node.reports.numbers():
            sender = core.state.numbered[number]
            if sender is not None:
                found.append(sender)
    return found


def mark_failed(core: Core, node: Node) -> None:
    node.flags = node.flags & ~PFAIL | FAILED
    core.suspect_entries = b""
    node.failed_ms = core.now_ms
    core.failover_check_due = True
    core.observed()


def on_fail(core: Core, sender: Node, about: bytes) -> None:
    """Handle a FAIL message: a majority has agreed that the node `about` has failed."""
    node = core.state.nodes.get(about)
    if node is None or node is core.state.myself:
        return
    node.is_unannounced_failure = False
    if node.flags & FAILED:
        return
    core.log(LOG_NOTICE, b"FAIL message received from %b about %b" % (sender.node_id, about))
    mark_failed(core, node)


def on_answer(core: Core, node: Node) -> None:
    """Clear PFAIL or FAIL, where allowed, on a node that has answered a PING."""
    if node.flags & PFAIL:
        node.flags &= ~PFAIL
        core.suspect_entries = b""
        core.observed()
    elif node.flags & FAILED:
        clear_failure(core, node)


def clear_failure(core: Core, node: Node) -> None:
    """Clear FAIL on a node that answers again: at once if it has no slots, otherwise after a delay.

    Without the delay, a primary that keeps restarting would never be failed over (scenario a_crash_loop).
    """
    if not node.votes():
        kind = b"replica" if node.is_replica() else b"master without slots"
        core.log(LOG_NOTICE, b"Clear FAIL state for node %b: %b is reachable again." % (node.node_id, kind))
    elif core.now_ms - node.failed_ms > core.state.settings.node_timeout_ms * RETURN_TIMEOUTS:
        text = b"Clear FAIL state for node %b: is reachable again and nobody is serving its slots after some time."
        core.log(LOG_NOTICE, text % node.node_id)
    else:
        return
    node.flags &= ~FAILED
    core.observed()


# -- cluster_state ------------------------------------------------------------------------------------------


def update_state(core: Core) -> None:
    """Recompute whether the cluster is up."""
    core.state_check_due = False
    state = core.state
    reachable: i64 = 0
    seen: i64 = 0  # primaries seen since the start: without a majority this node may be partitioned
    served: i64 = 0  # slots whose owner has not failed
    state.size = 0
    for node in state.order:
        if node.votes():
            state.size += 1
            if node.data_received_ms or node is state.myself:
                seen += 1
            if node.flags & FAILED == 0:
                served += node.slot_count
                if node.flags & PFAIL == 0:
                    reachable += 1
    reaches_majority: bool = reachable >= majority(core)
    seen_majority: bool = seen >= majority(core)
    if state.settings.has_voters:
        reaches_majority = quorum.is_majority(state, [node for node in state.order if not is_suspect(node)])
        known = [node for node in state.order if node.data_received_ms or node is state.myself]
        seen_majority = quorum.is_majority(state, known)
        quorum.drop_former(core, reaches_majority)
    is_ok: bool = not state.settings.require_full_coverage or served == SLOT_COUNT
    if not reaches_majority:
        is_ok = False
        if state.size or core.now_ms - core.started_ms > WRITABLE_DELAY_MS:  # otherwise it is just a new node
            core.in_minority_ms = core.now_ms
    elif not seen_majority:
        is_ok = is_ok and state.myself.is_replica()  # a replica accepts no writes, so it may serve reads
        if core.now_ms - core.started_ms > WRITABLE_DELAY_MS:
            core.in_minority_ms = core.now_ms
    if (
        core.is_silent
        or core.is_restoring
        or state.is_verifying_claim()
        or core.now_ms < core.refused_until_ms
    ):
        is_ok = False
    if is_ok == state.is_ok or (is_ok and state.myself.is_primary() and must_wait(core)):
        return
    core.log(LOG_WARNING, b"Cluster state changed: " + (b"ok" if is_ok else b"fail"))
    state.is_ok = is_ok
    core.backend.state_changed(is_ok)


def must_wait(core: Core) -> bool:
    """Whether a primary must still wait before it serves again."""
    if core.now_ms - core.started_ms < WRITABLE_DELAY_MS:
        return True
    delay_ms: i64 = min(max(core.state.settings.node_timeout_ms, REJOIN_MIN_MS), REJOIN_MAX_MS)
    if core.in_minority_ms > 0 and core.now_ms - core.in_minority_ms < delay_ms:
        return True
    return core.backend.awaits_replicas()

"""Keeps a primary that was replaced in a failover from winning its slots back with stale data.

While partitioned, such a primary can reach any config epoch without a vote: by SETSLOT NODE, BUMPEPOCH or a config
epoch collision. So two more numbers are kept for each node:

    term        the epoch in which a node last won a vote, took over or became a replica; its packets carry it
    replaced    the epoch of the failover in which this node saw another one lose all its slots

A replaced node wins no slot from an owner whose epoch is at least the failover's. This lasts until its term reaches
the failover's epoch, or it drops the claim. The replaced node gets an UPDATE that stops it from serving, and the owner
moves to a greater epoch, which settles the conflict on all nodes. `term` and `replaced` are saved in nodes.conf. Redis
and Valkey nodes have no term, so only their config epochs count.

The scenarios that comments name are simulator tests in tests/sim/cluster/succession_scenarios.py.
"""

from __future__ import annotations

from mypy_extensions import i64

from gossamer.base.event_log import LOG_WARNING
from gossamer.cluster import epochs, gossip
from gossamer.cluster.core import Core
from gossamer.cluster.nodes import Node, State, without
from gossamer.cluster.wire import NO_ID, NO_SLOTS, NO_TERM, Message, slots_of


def record_replaced(node: Node, epoch: i64) -> None:
    if node.term != NO_TERM and node.term < epoch:
        node.replaced_epoch = epoch


def on_term(core: Core, node: Node, term: i64) -> None:
    node.term = max(node.term, term)
    if node.replaced_epoch and term >= node.replaced_epoch:
        forget_replaced(core, node)


def read_heartbeat(core: Core, message: Message, sender: Node) -> None:
    """Read the sender's term, and whether it has learned that it was replaced."""
    is_primary: bool = message.primary == NO_ID
    if message.term == NO_TERM and is_primary:
        sender.term = NO_TERM
    elif is_primary:
        on_term(core, sender, message.term)
    if sender.replaced_epoch:
        if not is_primary or sender.term == NO_TERM or without(message.slots, sender.slots) == NO_SLOTS:
            forget_replaced(core, sender)


def forget_replaced(core: Core, node: Node) -> None:
    node.replaced_epoch = 0
    core.unsaved = True


def claim_epoch(node: Node, config_epoch: i64) -> i64:
    """The effective epoch of a node's claim."""
    return min(config_epoch, node.replaced_epoch) if node.replaced_epoch else config_epoch


def candidate_epoch(primary: Node, request: Message) -> i64:
    """The effective epoch of a candidate's claim.

    The candidate's data is as stale as its primary's (scenario a_stale_replica_requests_votes).
    """
    if primary.replaced_epoch and request.term < primary.replaced_epoch:
        return min(request.config_epoch, primary.replaced_epoch - 1)
    return request.config_epoch


def outranked_owners(state: State, node: Node, claimed: bytes) -> list[Node]:
    """The owners that keep slots against this claim only because the node was replaced."""
    found: list[Node] = []
    if 0 < node.replaced_epoch <= node.config_epoch:
        for slot in slots_of(without(claimed, node.slots)):
            owner = state.owners[slot]
            if owner is not None and owner.config_epoch <= node.config_epoch and owner not in found:
                found.append(owner)
    return found


def defend(core: Core, node: Node, claimed: bytes) -> None:
    """Outrank a replaced node that claims this one's slots, unless this node's own claim may be out of date."""
    state = core.state
    if state.myself not in outranked_owners(state, node, claimed):
        return
    if state.is_ok and not state.has_unconfirmed_claim(b""):
        core.log(
            LOG_WARNING, b"Node %b was replaced in a failover, but still claims my slots." % node.node_id
        )
        epochs.bump_without_consensus(core)
        if core.save_now():
            gossip.announce(core)


def on_refusal(core: Core) -> None:
    """Stop serving when another node reports this one as replaced.

    Writes accepted here would be lost (scenario the_successor_is_down).
    """
    if core.now_ms >= core.refused_until_ms:
        core.log(LOG_WARNING, b"This node was replaced in a failover. Waiting for its successor.")
    core.refused_until_ms = core.now_ms + core.state.settings.node_timeout_ms
    core.state_check_due = True

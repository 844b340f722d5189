"""Grants or refuses this node's vote. election.py is the candidate's side; quorum.py defines a majority.

Invariant: a node votes once in an epoch, and the vote is in nodes.conf before it is sent. The scenarios that
comments name are simulator tests in tests/sim/cluster/.
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.event_log import LOG_WARNING
from gossamer.cluster import ownership, quorum, succession
from gossamer.cluster.core import Core, HeldVote
from gossamer.cluster.nodes import Node
from gossamer.cluster.wire import AUTH_ACK, FORCE_ACK, Message, slots_of

VOTE_TIMEOUTS: Final = 2  # node-timeouts between votes for different replicas of one primary


def on_request(core: Core, message: Message, sender: Node) -> None:
    """Handle AUTH_REQUEST: a replica requests this node's vote."""
    state = core.state
    if not quorum.has_vote(state, state.myself):
        return
    refusal = refusal_of(core, message, sender)
    if refusal:
        core.log(LOG_WARNING, b"Failover auth denied to %b: " % sender.node_id + refusal)
        known = sender.primary
        if (
            known is not None
            and known.votes()
            and known.config_epoch > message.config_epoch
            and not state.is_verifying_claim()
        ):
            # Tell the replica its primary's newer config epoch, which a failed primary cannot do itself.
            ownership.send_update(core, sender, known)
        return
    primary = sender.primary
    assert primary is not None
    state.last_vote_epoch = state.current_epoch
    # The vote waits for the file: after a crash this node could otherwise vote again in the same epoch.
    core.unsaved = True
    vote = HeldVote(sender, primary, core.new_message(AUTH_ACK))
    core.held_votes.append(vote)
    primary.voted_ms = core.now_ms
    primary.voted_for = sender.node_id
    # Just after a restart, only the candidate may have connected. Redis would not ask again for a minute.
    link = sender.link if sender.link is not None and sender.link.is_open else sender.inbound
    if link is not None:
        core.send(link, vote.message)


def refusal_of(core: Core, message: Message, sender: Node) -> bytes:
    """Why this node does not vote for a replica; empty if it does."""
    state = core.state
    current: i64 = state.current_epoch
    primary = sender.primary
    if message.current_epoch < current:
        # A delayed request. Its winner would claim the slots with an epoch that may already be in use.
        return b"reqEpoch (%d) < curEpoch(%d)" % (message.current_epoch, current)
    if state.last_vote_epoch == current:
        # A second vote could give two candidates a majority in one epoch (scenario two_voters_request_votes).
        return b"already voted for epoch %d" % current
    if sender.is_primary():
        return b"it is a master node"
    if primary is None:
        return b"I don't know its master"
    has_resigned: bool = (
        primary is state.myself and core.is_silent and core.takeover.replica_id == sender.node_id
    )
    if not primary.is_failed() and not has_resigned and message.message_flags & FORCE_ACK == 0:
        # A replica that merely cannot reach its primary must not replace it: the primary still accepts
        # writes, which would be lost (scenario a_minority_suspects_a_primary).
        return b"its master is up"
    has_group: bool = core.group.exists() if primary is state.myself else primary.is_in_group
    if has_group and not sender.is_in_group:
        return b"its master has durability quorum, and it is not a member"
    # Majorities of different voter lists need not overlap (scenario different_voter_lists).
    refusal = quorum.refusal_of(core, message.voters, primary)
    if refusal:
        return refusal
    wait_ms: i64 = core.state.settings.node_timeout_ms * VOTE_TIMEOUTS - (core.now_ms - primary.voted_ms)
    if primary.voted_ms and wait_ms > 0 and primary.voted_for != sender.node_id:
        # The replica that got the last vote may have won. A second winner in a later epoch would discard the
        # writes that the first has accepted.
        return b"can't vote about this master before %d milliseconds" % wait_ms
    return claim_refusal(core, message, succession.candidate_epoch(primary, message))


def claim_refusal(core: Core, message: Message, config_epoch: i64) -> bytes:
    """Refuse if a slot in the request has a newer owner; empty if none has.

    The replica's election would give it the greatest epoch, and it would win that slot back with stale keys.
    """
    for slot in slots_of(core.state.without_unverified(message.slots)):
        owner = core.state.owners[slot]
        if (
            owner is not None
            and core.state.epoch_of(owner) > config_epoch
            and not core.state.is_unclaimed(slot)
        ):
            text = b"slot %d epoch (%d) > reqEpoch (%d)"
            return text % (slot, owner.config_epoch, config_epoch)
    return b""


def grant_epoch(core: Core, primary: Node, epoch: i64) -> bool:
    """Vote for the config epoch that a primary needs to claim migrated slots (migration/handover.py).

    The request may be repeated.
    """
    state = core.state
    if not quorum.has_vote(state, state.myself) or (
        core.granted[0] == epoch and core.granted[1] == primary.node_id
    ):
        return True
    if primary.is_failed() or not state.last_vote_epoch < epoch <= state.current_epoch:
        # A failed primary must not outrank the replica that is replacing it, and an epoch gets only one vote,
        # whether for a failover or a handover.
        return False
    state.last_vote_epoch = epoch
    if not core.save_now():
        return False
    core.granted = (epoch, primary.node_id)
    return True

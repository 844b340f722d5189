"""A slot claim that the target of an atomic migration has saved, but that perhaps no other node has received.

A claim is a primary's announcement that it owns slots. This module is only for sources that use Valkey's protocol;
Gossamer nodes use handover.py.

Owns `State.unconfirmed`. The target pauses writes until the source has confirmed the claim. If the target
crashes before that, the source may keep the slots, and a replica may be elected in the claim's epoch. So
after a restart the claim must be verified: this node keeps the keys, reports the cluster as down, omits the
slots from its packets, and pings all nodes in two rounds.

    1. former epoch   a replica that has replaced this node wins, as if there had been no migration
    2. new epoch      a node that has seen this epoch ignores UPDATEs with the claim, so its answer is final

A primary that claims the slots in its second answer keeps them. If none does, the source has deleted its
keys, and the claim becomes final.

Invariant: no client has written under a claim that is later given up.
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.event_log import LOG_WARNING
from gossamer.cluster import gossip, quorum, roles
from gossamer.cluster.core import Core
from gossamer.cluster.nodes import Node, UnconfirmedClaim, common, is_suspect
from gossamer.cluster.wire import HANDSHAKE, MYSELF, NO_ADDRESS, PING, Message, slots_of

HOLD_MS: Final = 1000  # a dead source must not block the target's clients for longer
ELECTION_MS: Final = 1000  # after a restart, for a running election to finish


def record(core: Core, slots: bytes, source: bytes, former_epoch: i64) -> None:
    """Record a new claim, just before it is saved."""
    claim = core.state.unconfirmed
    if claim is None:
        claim = UnconfirmedClaim(former_epoch)
        core.state.unconfirmed = claim
    merged = int.from_bytes(claim.slots, "little") | int.from_bytes(slots, "little")
    claim.slots = merged.to_bytes(len(slots), "little")
    claim.sources.add(source)
    claim.claimed_ms = core.now_ms


def on_answer(core: Core, message: Message, sender: Node) -> None:
    """Confirm or withdraw the claim, according to a member's reply to a PING."""
    myself = core.state.myself
    claim = core.state.unconfirmed
    if claim is None:
        return
    contested = common(claim.slots, message.slots)
    slots = [slot for slot in slots_of(contested) if myself.owns(slot)]
    if claim.is_verifying:
        claim.answered.add(sender.node_id)
        if slots and sender.is_primary() and not claim.hides_epoch:
            # The sender never received the claim and may have accepted writes since. Only a second-round
            # answer counts: after the first, a delayed UPDATE could still make the sender delete its keys.
            give_up(core, claim, slots, sender)
    elif not slots or sender.primary is myself:
        # The source has given up the slots, so a crash of this node can no longer undo the claim.
        claim.sources.discard(sender.node_id)
        if not claim.sources:
            end(core)


def give_up(core: Core, claim: UnconfirmedClaim, slots: list[int], owner: Node) -> None:
    """Withdraw the claim to slots that another primary still serves."""
    state = core.state
    core.log(LOG_WARNING, b"Giving up %d imported slots: %b still serves them." % (len(slots), owner.node_id))
    state.assign_slots(owner, slots, b"")
    core.changed()
    core.backend.slots_changed(slots)
    shard = [node for node in state.order if node.shard_id and node.shard_id == state.myself.shard_id]
    successors = [node for node in claim.replicas + shard if node.votes()]
    if successors and state.myself.slot_count == 0:
        roles.follow(core, successors[0])
    else:
        core.backend.delete_keys(slots)


def advance(core: Core) -> None:
    """Advance the confirmation or verification of the claim; called at every tick."""
    state = core.state
    claim = state.unconfirmed
    if claim is None:
        return
    if not claim.is_verifying:
        if core.now_ms - claim.claimed_ms > HOLD_MS:
            end(core)
    elif state.myself.slot_count == 0:
        # A replica has replaced this node, or the claim was withdrawn: nothing is left to verify.
        end(core)
    elif core.backend.is_loading():
        return  # keys still loading could not be deleted if the claim is withdrawn
    elif not ask_all(core, claim) or core.now_ms - core.started_ms < ELECTION_MS:
        return
    elif claim.hides_epoch:
        # The first round found no successor, so the new epoch cannot displace an elected replica. Start the
        # second round.
        claim.hides_epoch = False
        claim.answered.clear()
        for node in state.order:
            if node.link is not None:
                core.close_link(node.link)  # so that no late first-round PONG counts in the second round
    else:
        # No primary serves the slots, so this node has the only copy. Withdrawing the claim would lose it.
        end(core)
        gossip.announce(core)


def ask_all(core: Core, claim: UnconfirmedClaim) -> bool:
    """Ping the nodes that are still silent. True once all reachable nodes, a majority and the sources answered."""
    state = core.state
    answered = [state.myself]
    is_complete = True
    for node in state.order:
        if node.node_id in claim.answered:
            answered.append(node)
        elif node.flags & (MYSELF | HANDSHAKE | NO_ADDRESS) == 0:
            if node.link is not None and node.ping_sent_ms == 0:
                gossip.send_heartbeat(core, node.link, PING)
            if not is_suspect(node):
                is_complete = False
    return is_complete and have_sources_answered(core, claim) and quorum.is_majority(state, answered)


def have_sources_answered(core: Core, claim: UnconfirmedClaim) -> bool:
    """Whether the primary of each source's shard has answered. It is awaited even while unreachable."""
    for node_id in claim.sources:
        source = core.state.nodes.get(node_id)
        if source is None:
            continue  # removed with CLUSTER FORGET
        for node in core.state.order:
            is_in_shard = node is source or (source.shard_id != b"" and node.shard_id == source.shard_id)
            may_serve = node is source.primary or (is_in_shard and node.votes())
            if may_serve and node is not core.state.myself and node.node_id not in claim.answered:
                return False
    return True


def end(core: Core) -> None:
    """Make what remains of the claim final, and save that."""
    core.state.unconfirmed = None
    core.state_check_due = True
    core.save_now()
    core.backend.handovers_changed()

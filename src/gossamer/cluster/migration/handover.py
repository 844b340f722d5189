"""The last step of an atomic migration between Gossamer nodes: the change of owner, committed or aborted.

Each side keeps a record with its stage (record.py). Each arrow below is one complete round of requests and answers
(rounds.py), and each stage is in nodes.conf before its round begins. A fenced slot accepts no writes. To claim slots is
to announce on the bus that one owns them.

    target   prepared -> electing -> claimed -> confirmed -> serves the slots
    source   fenced ---------------------------------------> released -> deletes its keys

A target that restarts, and a replica that is promoted, abort unless the outcome is decided or the replica inherits the
target's claim (election.py). After an abort the roles are swapped: the source wins the slots with a newer epoch, and
the target deletes its copy.

Invariants: no timeout lifts a fence. A shard serves the slots again only under a claim that a majority and both
shards have accepted. A copy of the keys is deleted only after another primary has reported that it serves
them. The new epoch is won by a vote, so a primary that has been replaced cannot get one.

The scenarios that comments name are simulator tests in tests/sim/cluster/handover_scenarios.py.
"""

from __future__ import annotations

from typing import Final

from gossamer.base.event_log import LOG_NOTICE
from gossamer.cluster import election, epochs, failure, gossip, ownership
from gossamer.cluster.core import Core
from gossamer.cluster.migration import rounds
from gossamer.cluster.migration.record import (
    ABORTED,
    CLAIMED,
    CONFIRMED,
    ELECTING,
    FENCED,
    NO_RECORD,
    OFFERED,
    PREPARED,
    RELEASED,
    Handover,
)
from gossamer.cluster.nodes import Link, Node, bitmap_of, common, without
from gossamer.cluster.wire import HAS_HANDOVERS, NO_ID, NO_SLOTS, PING, PONG, Message, slots_of

ASK_AGAIN_MS: Final = 500
QUICK_REPEATS: Final = 5  # rounds that follow at once; later ones wait for a tick
BACKOFF_MS: Final = 200
BACKOFF_MAX_MS: Final = 2000
PREPARED_MS: Final = 10_000  # how long the target's replicas may take to catch up
DELETED_MS: Final = 2000  # how long replicas may take to apply the deletions
CLAIMING_STAGES: Final = frozenset((PREPARED, ELECTING, CLAIMED, CONFIRMED))


# -- events -------------------------------------------------------------------------------------------------


def begin(core: Core, name: bytes, slots: list[int], peer: Node, is_source: bool) -> Handover:
    """Create the record: on the source once writes have stopped, on the target once the last write has arrived."""
    peers = {node.node_id for node in [peer, *peer.replicas]}
    record = Handover(name, is_source, OFFERED if is_source else PREPARED, bitmap_of(slots), peers)
    record.since_ms = core.now_ms
    if not is_source:
        record.fallback = PREPARED
        record.offset = core.backend.offset()
        core.unsaved = True
    core.state.handovers[name] = record
    return record


def cancel(core: Core, record: Handover) -> None:
    """Cancel the handover of a failed migration: drop an OFFERED record, and abort any later stage."""
    if record.stage == OFFERED:
        core.state.handovers.pop(record.name, None)
    else:
        record.abort()
        core.unsaved = True


def on_heartbeat(core: Core, link: Link, message: Message, sender: Node) -> None:
    """Handle the handover part of a heartbeat, after the sender's role and claim have been read."""
    if message.kind == PING and link.is_inbound:
        rounds.answer(core, link, message, sender)
    elif message.kind == PONG and not link.is_inbound and core.state.handovers:
        rounds.read_answers(core, message, sender)
    if message.features & HAS_HANDOVERS and sender.primary is core.state.myself and not core.state.handovers:
        if sender.link is not None and core.now_ms - sender.link.pinged_ms >= ASK_AGAIN_MS:
            gossip.send_heartbeat(core, sender.link, PING)  # the replica has missed the end of a handover
    advance(core, False)


def advance(core: Core, is_tick: bool) -> None:
    """Act on complete rounds, and open the next ones."""
    state = core.state
    if not state.handovers or core.is_silent or core.backend.is_loading():
        return
    for record in list(state.handovers.values()):
        if record.stage == OFFERED or not state.myself.is_primary():
            continue
        if not core.group.is_committed():
            return
        if record.round and rounds.is_complete(core, record):
            record.round = 0
            record.repeats += 1
            decide(core, record)
        if record.round:
            if core.now_ms - record.asked_ms >= ASK_AGAIN_MS:
                rounds.ask(core, record)
        elif record.name in state.handovers and (is_tick or record.repeats <= QUICK_REPEATS):
            if core.now_ms >= record.next_round_ms and core.group.is_committed() and core.make_durable():
                rounds.begin(core, record)


# -- decisions ----------------------------------------------------------------------------------------------


def decide(core: Core, record: Handover) -> None:
    """Advance the record according to the answers of a complete round."""
    stage = record.stage
    is_agreed = all([answer.agrees for answer in record.answers.values()])
    owns_all = without(record.bitmap, core.state.myself.slots) == NO_SLOTS
    if stage == RELEASED:
        # The replicas have this stage now, so none of them can be elected and reclaim the slots without the
        # keys.
        delete_copy(core, record)
        if record.is_source and not (
            core.state.myself.votes() or core.state.importing or core.group.exists()
        ):
            core.backend.forget_replicas()  # after a restart, they have only the released keys to offer
    elif stage == CLAIMED or stage == CONFIRMED:
        if not owns_all:
            # A newer claim has won some of the slots. Serving them would give them two owners.
            enter(core, record, record.fallback)
        elif is_agreed and stage == CONFIRMED:
            # Only now is it safe to accept writes: a promoted replica no longer aborts, which would discard
            # them.
            end(core, record)
        elif is_agreed and not is_contested(core, record):
            # A majority and both shards accept the claim. Until then a crash can still return the slots to
            # the other shard, and writes accepted here would be lost (scenario the_target_loses_its_data).
            enter(core, record, CONFIRMED)
    elif is_claimed_elsewhere(core, record, NO_RECORD):
        # The new owner has finished and serves the slots. Releasing on its claim alone would delete the last copy if it
        # then restarted empty (scenario the_target_loses_its_data). Lifting the fence on a timeout would accept writes
        # that the new owner never gets (scenario the_source_gets_the_claim_late).
        enter(core, record, RELEASED)
    elif (stage == ABORTED or stage == FENCED) and claimed_elsewhere(core, record, NO_RECORD):
        # The record is stale, and other nodes serve some of its slots. Reclaiming those would replace their
        # keys with old ones; waiting for a single outcome would fence the rest forever.
        release_part(core, record)
    elif has_nothing_to_restore(core, record):
        # Both sides have aborted, but only the target has the keys. Reclaiming the slots would make it delete
        # the last copy (scenario the_source_loses_its_data).
        # After a restart, a replica with the keys may still replace this node.
        if not failure.must_wait(core):
            enter(core, record, RELEASED)
    elif stage == ELECTING:
        # Claim only with a majority of votes: an epoch chosen alone could outrank a replica that was elected
        # meanwhile (scenario a_handover_in_a_minority). The conditions are checked again, because the other
        # shard may have started its own claim during the vote.
        if is_agreed and may_claim(core, record) and record.epoch > core.state.myself.config_epoch:
            claim(core, record)
        else:
            enter(core, record, record.fallback)
    elif stage == ABORTED and not record.is_source and owns_all and is_last_copy(core, record):
        # This promoted or restarted target owns the slots, and the source's shard has given up its keys.
        # Staying aborted would leave the slots fenced forever.
        enter(core, record, CLAIMED)
    elif is_agreed and may_claim(core, record):
        # Start an election. The new epoch outranks any claim that the other shard may have saved without
        # announcing it. The node records its own vote, so that it cannot also vote for another in this epoch.
        state = core.state
        record.epoch = epochs.greatest(core) + 1
        state.current_epoch = record.epoch
        state.last_vote_epoch = record.epoch
        enter(core, record, ELECTING)
    elif stage == PREPARED:
        # The target cannot claim yet, for example because a replica that lacks the keys could be elected
        # (scenario the_targets_replica_lags). Abort if that will not change soon, so that the source can resume
        # writes.
        is_late: bool = core.now_ms - record.since_ms > PREPARED_MS
        if is_late or ABORTED in primary_stages(record) or missing_replica(core) is not None:
            record.fallback = ABORTED
            enter(core, record, ABORTED)


def primary_stages(record: Handover) -> set[bytes]:
    return {answer.stage for answer in record.answers.values() if answer.message.primary == NO_ID}


def is_contested(core: Core, record: Handover) -> bool:
    """Whether the other shard is claiming the slots, or would after a failover. CLAIMED outranks PREPARED."""
    for answer in record.answers.values():
        if answer.stage in CLAIMING_STAGES and answer.message.primary != core.state.myself.node_id:
            if answer.stage != PREPARED or record.stage != CLAIMED:
                return True
    return False


def is_claimed_elsewhere(core: Core, record: Handover, stage: bytes) -> bool:
    """Whether the owner of each slot has answered that it claims the slot, and is in that stage."""
    return len(claimed_elsewhere(core, record, stage)) == len(record.slots)


def claimed_elsewhere(core: Core, record: Handover, stage: bytes) -> list[int]:
    left = record.bitmap
    for owner in rounds.owners(core, record):
        if owner is not None and owner.node_id in record.answers:
            answer = record.answers[owner.node_id]
            if answer.stage == stage and answer.message.primary == NO_ID:
                left = without(left, common(answer.message.slots, owner.slots))
    return slots_of(without(record.bitmap, left))


def has_nothing_to_restore(core: Core, record: Handover) -> bool:
    """Whether the target has aborted but owns the slots, and this source has lost or already deleted its keys."""
    return (
        record.is_source and is_claimed_elsewhere(core, record, ABORTED) and not core.holds_any(record.slots)
    )


def has_target_aborted(core: Core, record: Handover) -> bool:
    """Whether the slots' owner, or its successor, has aborted.

    Any other node's record may be stale: a replaced target aborts on restart, although its successor has
    finished the handover (scenario a_replaced_target_aborts).
    """
    aborted = [each.message for each in record.answers.values() if each.stage == ABORTED]
    primaries = {message.sender: message.config_epoch for message in aborted if message.primary == NO_ID}
    if not primaries:
        return False
    for owner in rounds.owners(core, record):
        if owner is not None and owner is not core.state.myself and owner.node_id not in primaries:
            if owner.node_id not in record.peers or owner.config_epoch > max(primaries.values()):
                return False
    return True


def may_claim(core: Core, record: Handover) -> bool:
    """Whether this node's copy of the keys is the one to keep."""
    state = core.state
    if is_contested(core, record) or core.manual.end_ms or state.is_verifying_claim():
        return False
    is_unopposed = all([state.myself.owns(slot) or state.is_unclaimed(slot) for slot in record.slots])
    if record.is_source:
        return is_unopposed or has_target_aborted(core, record)
    if state.has_unconfirmed_claim(record.name):
        return False
    if record.fallback == PREPARED:
        return is_source_fenced(core, record) and have_replicas_caught_up(core, record)
    return is_unopposed and is_last_copy(core, record)


def is_source_fenced(core: Core, record: Handover) -> bool:
    """Whether the source, and every replica that could replace it, has stopped writes to the slots."""
    for owner in rounds.owners(core, record):
        if owner is None or owner.node_id not in record.answers:
            return False
        if record.answers[owner.node_id].stage != FENCED:
            return False
        for replica in owner.replicas:
            answer = record.answers.get(replica.node_id)
            if answer is not None and replica.supports_handover and answer.stage == NO_RECORD:
                return False
    return True


def have_replicas_caught_up(core: Core, record: Handover) -> bool:
    """Whether every electable replica has reached the record's offset (scenario the_targets_replica_lags).

    A replica with offset 0 has no data yet, and cannot be elected.
    """
    if core.group.exists():
        return True  # `durability quorum`: any successor has the record and the writes before it in its log
    for replica in core.state.myself.replicas:
        answer = record.answers.get(replica.node_id)
        if answer is None:
            if record.stage != RELEASED and election.is_electable(core, replica):
                return False  # it would serve the slots without their keys
        elif 0 < answer.message.offset < record.offset:
            return False
    return True


def missing_replica(core: Core) -> Node | None:
    """A failed replica that could still return and be elected. While there is one, this node imports no slots."""
    if core.group.exists():
        return None  # with `durability quorum`, an elected replica fetches what it lacks before it serves
    for replica in core.state.myself.replicas:
        if replica.is_failed() and election.is_electable(core, replica):
            return replica
    return None


def is_last_copy(core: Core, record: Handover) -> bool:
    """Whether every node of the source's shard has given up its keys, or has been removed from the cluster."""
    for node_id in record.peers:
        if node_id in core.state.nodes:
            answer = record.answers.get(node_id)
            if answer is None or answer.stage not in (NO_RECORD, RELEASED):
                return False
    return True


# -- steps --------------------------------------------------------------------------------------------------


def enter(core: Core, record: Handover, stage: bytes) -> None:
    core.log(LOG_NOTICE, b"Slot handover %b: %b -> %b" % (record.name, record.stage, stage))
    record.repeats = 0
    if stage == record.fallback:  # random backoff, or two candidates could split the votes repeatedly
        record.backoff_ms = min(record.backoff_ms * 2 + BACKOFF_MS, BACKOFF_MAX_MS)
        record.next_round_ms = core.now_ms + core.random.below(record.backoff_ms)
    record.stage = stage
    core.unsaved = True


def claim(core: Core, record: Handover) -> None:
    state = core.state
    if not core.save_now():  # the disk has failed since the vote
        return
    state.myself.config_epoch = record.epoch
    state.myself.term = record.epoch
    state.assign_slots(state.myself, record.slots, b"")
    enter(core, record, CLAIMED)
    failure.update_state(core)
    if core.make_durable():
        gossip.announce(core)


def release_part(core: Core, record: Handover) -> None:
    """Delete the keys of slots that other nodes now serve, and continue with the undecided slots."""
    served = claimed_elsewhere(core, record, NO_RECORD)
    core.backend.delete_keys(served)
    record.bitmap = without(record.bitmap, bitmap_of(served))
    record.slots = slots_of(record.bitmap)
    core.unsaved = True
    core.backend.handovers_changed()


def delete_copy(core: Core, record: Handover) -> None:
    """Delete the released keys once the replicas know the outcome. Keep the record until they have the deletions."""
    myself = core.state.myself
    slots = [slot for slot in record.slots if not myself.owns(slot) and core.backend.holds_keys(slot)]
    if slots:
        core.backend.delete_keys(slots)
        record.offset = core.backend.offset()
        record.since_ms = core.now_ms
    elif not core.backend.confirm_data():
        return  # after a restart, a replica that still has the keys may take over, and needs the record to delete them
    elif have_replicas_caught_up(core, record) or core.now_ms - record.since_ms > DELETED_MS:
        end(core, record)
        for owner in rounds.owners(core, record):
            if record.is_source and owner is not None and myself.is_primary():
                ownership.follow_the_slots(core, owner, myself, len(record.slots), [])


def end(core: Core, record: Handover) -> None:
    """Lift the fence, here and on the replicas."""
    state = core.state
    core.log(LOG_NOTICE, b"Slot handover %b: finished as %b" % (record.name, record.stage))
    del state.handovers[record.name]
    core.changed()
    for replica in state.myself.replicas:
        if replica.link is not None:
            gossip.send_heartbeat(core, replica.link, PING)
    core.backend.handovers_changed()

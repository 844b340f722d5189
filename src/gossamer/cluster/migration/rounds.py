"""The request-reply rounds of a slot handover: which nodes are asked, their answers, and when a round is complete.

A handover is the last step of an atomic slot migration (handover.py); a record is one node's state of it (record.py). A
primary's PINGs carry its records, each with the number of its open round. The receiver saves what it has learned from
the packet, and answers with a second PONG. A replica keeps a copy of its primary's records.

    EXT_HANDOVER          ROUND RECORD
    EXT_HANDOVER_ANSWER   NAME ROUND STAGE yes|no

Redis and Valkey nodes get no such extension; their ordinary PONG counts as an answer.
"""

from __future__ import annotations

from typing import Final

from gossamer.cluster import election, gossip, ownership, quorum, voting
from gossamer.cluster.core import Core, Election
from gossamer.cluster.migration.record import (
    CLAIMED,
    CONFIRMED,
    ELECTING,
    EXCUSED_AFTER_MS,
    FENCED,
    NO_RECORD,
    OFFERED,
    PREPARED,
    RELEASED,
    Answer,
    Handover,
    read_record,
)
from gossamer.cluster.nodes import Link, Node, without
from gossamer.cluster.wire import (
    EXT_HANDOVER,
    EXT_HANDOVER_ANSWER,
    LISTS_HANDOVERS,
    NO_SLOTS,
    PING,
    PONG,
    Extension,
    Message,
    text_extension,
)

ROUND_NUMBERS: Final = 1 << 60


# -- asking -------------------------------------------------------------------------------------------------


def begin(core: Core, record: Handover) -> None:
    """Open a round. Answers to earlier ones no longer count."""
    state = core.state
    for node in state.order:
        if node.primary is state.myself:
            record.peers.discard(node.node_id)
        elif node.primary is not None and node.primary.node_id in record.peers:
            record.peers.add(node.node_id)
    record.round = 1 + core.random.below(ROUND_NUMBERS)
    record.answers = {}
    if record.first_round_ms == 0:
        record.first_round_ms = core.now_ms
    ask(core, record)


def ask(core: Core, record: Handover) -> None:
    """PING the nodes whose answers are missing."""
    state = core.state
    record.asked_ms = core.now_ms
    involved = participants(core, record)
    for node in state.order:
        link = node.link
        if link is not None and node.node_id not in record.answers:
            if node in involved or (needs_quorum(record) and (node.votes() or quorum.has_vote(state, node))):
                gossip.send_heartbeat(core, link, PING)


def needs_quorum(record: Handover) -> bool:
    return record.stage == ELECTING or record.stage == CLAIMED


def owners(core: Core, record: Handover) -> set[Node | None]:
    return {core.state.owners[slot] for slot in record.slots}


def participants(core: Core, record: Handover) -> list[Node]:
    """This node's replicas; until the outcome is decided also the other shard and the slots' owners."""
    myself = core.state.myself
    if record.stage == CONFIRMED or record.stage == RELEASED:
        return list(myself.replicas)
    owning = owners(core, record)
    return [
        node
        for node in core.state.order
        if node is not myself and (node.primary is myself or node.node_id in record.peers or node in owning)
    ]


def is_complete(core: Core, record: Handover) -> bool:
    """Whether every participant that has not failed has answered, and a majority where the stage needs one.

    The target also waits for a failed source that has slots: its successor gets a newer epoch.
    """
    for node in participants(core, record):
        is_excused = (node.is_failed() or not node.has_address()) and (record.is_source or not node.votes())
        if node.is_in_group and node.is_primary() and core.now_ms - record.first_round_ms < EXCUSED_AFTER_MS:
            is_excused = False
        if node.node_id not in record.answers and not is_excused:
            return False
    if not needs_quorum(record):
        return True
    state = core.state
    answered = [node for node in state.order if node is state.myself or node.node_id in record.answers]
    return quorum.is_majority(state, answered)


def read_answers(core: Core, message: Message, sender: Node) -> None:
    """Collect the answers in a PONG on an outbound link."""
    records = core.state.handovers
    if not sender.supports_handover:
        for each in records.values():
            if message.current_epoch >= each.epoch:
                each.answers[sender.node_id] = Answer(message, NO_RECORD, True)
        return
    for extension in message.extensions:
        words = extension.text().split(b" ")
        if extension.kind == EXT_HANDOVER_ANSWER and len(words) == 4:
            record = records.get(words[0])
            if record is not None and words[1] == b"%d" % record.round:
                record.answers[sender.node_id] = Answer(message, words[2], words[3] == b"yes")


# -- answering ----------------------------------------------------------------------------------------------


def answer(core: Core, link: Link, message: Message, sender: Node) -> None:
    """Answer the records in a PING. Only inbound links are used, which keeps one sender's PINGs in order."""
    state = core.state
    asked: list[tuple[bytes, Handover]] = []
    for extension in message.extensions:
        if extension.kind == EXT_HANDOVER:
            number, _, text = extension.text().partition(b" ")
            parsed = read_record(text)
            if parsed is not None:
                asked.append((number, parsed))
    if not asked and not state.handovers:
        return
    answers: list[Extension] = []
    for number, record in asked:
        if record.stage == ELECTING:
            name_owners(core, link, sender, record)
        verdict = b"yes" if agrees(core, message, sender, record) else b"no"
        words = [record.name, number, stage_for(core, sender, record), verdict]
        answers.append(text_extension(EXT_HANDOVER_ANSWER, b" ".join(words)))
    if sender is state.myself.primary and message.features & LISTS_HANDOVERS:
        mirror(core, [pair[1] for pair in asked])
    if answers and state.myself.is_primary() and not core.group.is_committed():
        core.unanswered[sender.node_id] = (link, message)
        return
    # A replica need not sync to disk first: after a restart it cannot be elected until it has resynchronized.
    if answers and not core.backend.is_loading() and (state.myself.is_replica() or core.make_durable()):
        reply = gossip.heartbeat(core, link, PONG)
        reply.extensions += answers
        core.send(link, reply)


def answer_deferred(core: Core) -> None:
    """Send the answers that were held back until the quorum log had committed the records that they report."""
    unanswered = core.unanswered
    core.unanswered = {}
    for link, message in unanswered.values():
        sender = link.node
        if sender is not None and core.state.myself.is_primary():
            answer(core, link, message, sender)


def name_owners(core: Core, link: Link, candidate: Node, record: Handover) -> None:
    """Before voting, send the candidate an UPDATE about each owner of the slots.

    The slots may have moved to a node that is down, and the candidate would win them back with stale keys (simulator
    test the_slot_moves_on).
    """
    owning = owners(core, record)
    for node in core.state.order:
        if node in owning and node is not candidate and node is not core.state.myself:
            if record.is_source or node.node_id not in record.peers:
                core.send(link, ownership.update_about(core, node))


def agrees(core: Core, message: Message, sender: Node, record: Handover) -> bool:
    """Whether this node sees the sender as the owner of every slot that it claims, and grants any requested vote."""
    if not sender.is_primary() or without(message.slots, sender.slots) != NO_SLOTS:
        return False
    if record.stage != ELECTING:
        return True
    if sender is core.state.myself.primary:
        if election.may_request_votes(core):
            return False
        core.election = Election()  # late votes must not elect this replica in an older epoch
    return voting.grant_epoch(core, sender, record.epoch)


def stage_for(core: Core, sender: Node, theirs: Handover) -> bytes:
    """This node's stage in the same handover. An OFFERED record becomes FENCED when a PREPARED target asks."""
    record = core.state.handovers.get(theirs.name)
    if record is None:
        return NO_RECORD
    if record.stage == OFFERED and theirs.stage == PREPARED and sender.node_id in record.peers:
        record.stage = FENCED
        core.unsaved = True
        if not core.make_durable():
            record.stage = OFFERED
    return record.stage


def mirror(core: Core, records: list[Handover]) -> None:
    """Copy the primary's records, in the stage from which this replica would continue after a failover."""
    state = core.state
    core.has_mirrored_handovers = True
    for record in records:
        record.abort()
    if [each.text() for each in records] != [each.text() for each in state.handovers.values()]:
        state.handovers = {each.name: each for each in records}
        core.unsaved = True
        core.backend.handovers_changed()

"""How a replica takes the place of its failed primary: when it asks for votes (voting.py grants them), what follows.

    the primary has failed -> wait (a moment for all to hear of it, a random part, more for each better replica)
        -> current epoch + 1, saved -> AUTH_REQUEST to all -> votes of most primaries with slots -> the slots are mine

Invariants: a vote counts for the epoch
in which it was asked for; a replica whose data is too old does not ask for votes. A manual failover needs
neither the wait nor a failed primary.
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.event_log import LOG_WARNING
from gossamer.cluster import failure, gossip, left_keys, quorum, roles, succession
from gossamer.cluster.core import Core, Election
from gossamer.cluster.migration.record import ABORTED, CLAIMED
from gossamer.cluster.nodes import Node, ranges_in, without
from gossamer.cluster.wire import AUTH_REQUEST, FORCE_ACK, NO_FAILOVER, NO_SLOTS, PONG, Message

ATTEMPT_MIN_MS: Final = 2000
FIXED_DELAY_MAX_MS: Final = 500
SLOWEST_MAKE_MS: Final = 1200  # Redis 7 and Valkey 8 wait up to a second, and a tick before and after it
RELOG_MS: Final = 10_000

TOO_OLD: Final = (
    b"Disconnected from master for longer than allowed. "
    b"Please check the 'cluster-replica-validity-factor' configuration option."
)
WAITS: Final = b"Waiting the delay before I can start a new failover."
EXPIRED: Final = b"Failover attempt expired."
NEEDS_VOTES: Final = b"Waiting for votes, but majority still not reached."


# -- standing -----------------------------------------------------------------------------------------------


def delay_ms(core: Core) -> i64:
    """The unit of all delays: the time for FAIL to reach all nodes, short where node-timeout is."""
    return max(min(core.state.settings.node_timeout_ms // 30, FIXED_DELAY_MAX_MS), 1)


def attempt_ms(core: Core) -> i64:
    """How long an attempt lives; after twice that another one may begin."""
    return max(core.state.settings.node_timeout_ms * 2, ATTEMPT_MIN_MS)


def may_stand(core: Core) -> bool:
    """Whether this node is a replica that may replace its primary now."""
    myself = core.state.myself
    primary = myself.primary
    if myself.is_primary() or primary is None or primary.slot_count == 0 or core.backend.has_diverged():
        return False
    return core.manual.can_start or (primary.is_failed() and not core.state.settings.replica_no_failover)


def has_recent_data(core: Core) -> bool:
    """Whether this replica has heard of its primary lately enough."""
    settings = core.state.settings
    factor: i64 = settings.replica_validity_factor
    if factor == 0:
        return True
    age_ms: i64 = core.backend.data_age_ms()
    if age_ms > settings.node_timeout_ms:
        age_ms -= settings.node_timeout_ms  # this was needed to notice the failure
    return age_ms <= validity_ms(core)


def validity_ms(core: Core) -> i64:
    settings = core.state.settings
    return settings.repl_ping_period_ms + settings.node_timeout_ms * settings.replica_validity_factor


def could_stand(core: Core, replica: Node) -> bool:
    """Whether another replica could be elected with the data that it has, if it is configured like this node."""
    if replica.flags & NO_FAILOVER:
        return False
    if not replica.is_failed() or core.state.settings.replica_validity_factor == 0:
        return True
    return core.now_ms - replica.failed_ms <= validity_ms(core)


def replicas_before_me(core: Core) -> list[Node]:
    """The replicas of the same primary that go first: they have more data, or as much and a smaller id."""
    myself = core.state.myself
    primary = myself.primary
    assert primary is not None
    offset: i64 = core.backend.offset()
    found: list[Node] = []
    for replica in primary.replicas:
        if replica is myself or replica.flags & NO_FAILOVER or replica.is_failed():
            continue
        if replica.offset > offset or (replica.offset == offset and replica.node_id < myself.node_id):
            found.append(replica)
    return found


def head_start_ms(core: Core) -> i64:
    """How long the replicas get that go first.

    One with more data may be of another make, which waits longer before it asks. To overtake it would lose writes.
    """
    offset: i64 = core.backend.offset()
    wait_ms: i64 = 0
    for replica in replicas_before_me(core):
        wait_ms += SLOWEST_MAKE_MS if replica.offset > offset else delay_ms(core) * 2
    return wait_ms


def rank_of_shard(core: Core) -> i64:
    """How many other shards without a primary go first, so that not all ask for votes at the same moment."""
    primary = core.state.myself.primary
    assert primary is not None
    rank: i64 = 0
    for node in core.state.order:
        if node.votes() and node.is_failed() and node is not primary and node.node_id < primary.node_id:
            rank += 1
    return rank


def advance(core: Core) -> None:
    """Take the next step of a failover, if there is one to take."""
    core.look_at_failover = False
    if not may_stand(core):
        core.election.logged_reason = b""
        return
    if not has_recent_data(core) and not core.manual.can_start:
        explain(core, TOO_OLD)
        return
    election = core.election
    if core.now_ms - election.start_ms > attempt_ms(core) * 2 or election.start_ms == 0:
        begin(core, 0)
        return
    if not election.asked and not core.manual.end_ms:
        added_ms: i64 = head_start_ms(core) - election.head_start_ms
        if added_ms > 0:
            election.start_ms += added_ms
            election.head_start_ms += added_ms
            text = b"Replica rank updated to #%d, added %d milliseconds of delay."
            core.log(LOG_WARNING, text % (len(replicas_before_me(core)), added_ms))
    if core.now_ms < election.start_ms:
        explain(core, WAITS)
    elif core.now_ms - election.start_ms > attempt_ms(core):
        explain(core, EXPIRED)
    elif not election.asked:
        ask_for_votes(core)
    elif has_won(core):
        win(core)
    elif core.pace.asks_again and core.now_ms - election.start_ms > retry_timeout_ms(core):
        begin(core, election.tries + 1)
    else:
        explain(core, NEEDS_VOTES)


def has_won(core: Core) -> bool:
    """Whether most of the nodes that decide have voted for this one."""
    state = core.state
    votes = core.election.voters
    if state.settings.has_voters:
        return quorum.are_most(state, [node for node in state.order if node.node_id in votes])
    return i64(len(votes)) >= failure.majority(core)


def retry_timeout_ms(core: Core) -> i64:
    """How long to wait for votes before asking again, in a new epoch: longer each time.

    If two replicas ask at the same moment, each may get half of the votes, or the later epoch gets them all.
    """
    wait_ms: i64 = delay_ms(core) * 2
    tries: i64 = core.election.tries
    while tries > 0 and wait_ms < attempt_ms(core):
        wait_ms *= 2
        tries -= 1
    return wait_ms


def begin(core: Core, tries: i64) -> None:
    """Set the time to ask for votes. `tries`: how many requests before this one got too few of them."""
    election = Election()
    election.tries = tries
    core.election = election
    election.start_ms = core.now_ms
    rank: i64 = 0
    if not core.manual.end_ms:
        unit_ms: i64 = delay_ms(core)
        rank = len(replicas_before_me(core))
        election.head_start_ms = head_start_ms(core)
        election.start_ms += core.backend.random_below(unit_ms) + election.head_start_ms
        if tries == 0:
            election.start_ms += unit_ms + rank_of_shard(core) * min(unit_ms, core.pace.shard_delay_ms)
    text = b"Start of election delayed for %d milliseconds (rank #%d, offset %d)."
    core.log(LOG_WARNING, text % (election.start_ms - core.now_ms, rank, core.backend.offset()))
    core.look_at_failover = True
    notify_shard(core)


def notify_shard(core: Core) -> None:
    """Tell the other replicas of the same primary the offset of this one."""
    primary = core.state.myself.primary
    assert primary is not None
    for replica in primary.replicas:
        if replica is not core.state.myself and replica.link is not None:
            gossip.send_heartbeat(core, replica.link, PONG)


def ask_for_votes(core: Core) -> None:
    """Begin a new epoch and ask all nodes for their votes."""
    state = core.state
    state.current_epoch += 1
    core.election.epoch = state.current_epoch
    core.election.asked = True
    if quorum.has_vote(state, state.myself):
        state.last_vote_epoch = state.current_epoch
        core.election.voters[state.myself.node_id] = None
    if not core.save_now():
        return  # the next attempt takes another epoch
    core.log(LOG_WARNING, b"Starting a failover election for epoch %d." % state.current_epoch)
    request = core.new_message(AUTH_REQUEST)
    if core.manual.end_ms:
        request.message_flags |= FORCE_ACK
    core.broadcast(request)


def explain(core: Core, reason: bytes) -> None:
    """Log why the failover does not go on: each reason once, and again from time to time while it lasts."""
    election = core.election
    if reason == election.logged_reason and core.now_ms - election.logged_ms < RELOG_MS:
        return
    election.logged_reason = reason
    primary = core.state.myself.primary
    retry_timeout_ms: i64 = core.state.settings.node_timeout_ms + 5000
    if primary is not None and primary.is_failed() and core.now_ms - primary.failed_ms < retry_timeout_ms:
        return
    election.logged_ms = core.now_ms
    core.log(LOG_WARNING, b"Currently unable to failover: " + reason)


# -- winning ------------------------------------------------------------------------------------------------


def on_vote(core: Core, message: Message, sender: Node) -> None:
    """Another node has voted for this one."""
    election = core.election
    if election.asked and quorum.has_vote(core.state, sender) and message.current_epoch >= election.epoch:
        election.voters[sender.node_id] = None
        core.look_at_failover = True


def win(core: Core) -> None:
    # Its primary may have voted in this epoch. A vote of the successor would count their shard twice.
    core.state.last_vote_epoch = max(core.state.last_vote_epoch, core.election.epoch)
    if not core.save_now():
        return  # after a crash this node would not know that it is the primary
    core.log(LOG_WARNING, b"Failover election won: I'm the new master.")
    myself = core.state.myself
    if myself.config_epoch < core.election.epoch:
        myself.config_epoch = core.election.epoch
        text = b"configEpoch set to %d after successful failover"
        core.log(LOG_WARNING, text % myself.config_epoch)
    replace_primary(core)


def inherit_claims(core: Core, old: Node) -> None:
    """Continue the handovers in which the primary had claimed the slots.

    It did so only after this replica had the keys. It may also have finished and taken writes since, which
    replication delivered while the bus did not; to abort would lose them.
    """
    if core.backend.offset() and has_recent_data(core):
        for record in core.state.handovers.values():
            if (
                record.stage == ABORTED
                and not record.is_source
                and without(record.bitmap, old.slots) == NO_SLOTS
                and core.holds_any(record.slots)
            ):
                record.stage = CLAIMED


def replace_primary(core: Core) -> None:
    """Take the slots of the primary, and tell all nodes."""
    state = core.state
    myself = state.myself
    old = myself.primary
    if old is None or myself.is_primary():
        return
    myself.term = myself.config_epoch
    succession.record_replaced(old, myself.term)
    inherit_claims(core, old)
    roles.promote(core)
    state.assign_ranges(myself, ranges_in(old.slots), old.slots)
    core.election = Election()
    failure.update_state(core)
    core.save_now()
    gossip.announce(core)
    left_keys.delete(core)
    roles.end_manual_failover(core)

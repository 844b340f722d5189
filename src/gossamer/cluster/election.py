"""The candidate's side of a failover election: when a replica requests votes, and what it does after a win.

    primary is FAIL -> delay (for FAIL to spread, plus a random part, plus more for each better replica)
        -> current epoch + 1, saved -> AUTH_REQUEST to all -> votes from a majority -> claim the slots

voting.py is the voter's side. Invariants: a vote counts only for the epoch in which it was requested; a
replica whose data is too old requests no votes. A manual failover needs neither the delay nor a failed
primary. The scenarios that comments name are simulator tests in tests/sim/cluster/.

With `durability quorum`, a shard is also a Raft group, its quorum group (docs/design/quorum.md).
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.event_log import LOG_WARNING
from gossamer.base.limits import REPLICA_HARD_BYTES
from gossamer.cluster import failure, gossip, left_keys, lost_leader, quorum, roles, succession
from gossamer.cluster.core import Core, Election
from gossamer.cluster.migration.record import ABORTED, CLAIMED
from gossamer.cluster.nodes import Node, ranges_in, without
from gossamer.cluster.wire import AUTH_REQUEST, FORCE_ACK, NO_FAILOVER, NO_SLOTS, PONG, Message

ATTEMPT_MIN_MS: Final = 2000
FIXED_DELAY_MAX_MS: Final = 500
SLOWEST_PEER_MS: Final = 1200  # Redis 7 and Valkey 8 wait up to a second, and a tick before and after it
RELOG_MS: Final = 10_000
REQUESTED_NODES_PER_MS: Final = 40  # saving an epoch and sending the request take longer in a larger cluster

UNCHECKED_HANDOVERS: Final = (
    b"My record of a slot handover may be outdated. CLUSTER FAILOVER FORCE overrides that."
)
TOO_OLD: Final = (
    b"Disconnected from master for longer than allowed. "
    b"Please check the 'cluster-replica-validity-factor' configuration option."
)
WAITS: Final = b"Waiting the delay before I can start a new failover."
EXPIRED: Final = b"Failover attempt expired."
NEEDS_VOTES: Final = b"Waiting for votes, but majority still not reached."


# -- requesting votes ---------------------------------------------------------------------------------------


def delay_ms(core: Core) -> i64:
    """The unit of all election delays: the time for FAIL to reach all nodes, scaled to node-timeout."""
    return max(min(core.state.settings.node_timeout_ms // 30, FIXED_DELAY_MAX_MS), 1)


def attempt_ms(core: Core) -> i64:
    """How long an attempt is valid; a new one may start after twice that time."""
    return max(core.state.settings.node_timeout_ms * 2, ATTEMPT_MIN_MS)


def may_request_votes(core: Core) -> bool:
    """Whether this node is a replica that may replace its primary now."""
    myself = core.state.myself
    primary = myself.primary
    if myself.is_primary() or primary is None or primary.slot_count == 0 or core.backend.has_diverged():
        return False
    if is_outside_group(core):
        return False
    if core.manual.can_start:
        return True
    return (
        primary.is_failed() or lost_leader.is_confirmed(core)
    ) and not core.state.settings.replica_no_failover


def is_outside_group(core: Core) -> bool:
    """Whether this replica lacks the log of its primary's quorum group: the members would not follow it."""
    return core.state.my_primary().is_in_group and not core.group.exists()


def has_unchecked_handovers(core: Core) -> bool:
    """Whether this replica has handover records from before it followed its primary, and has not compared them yet.

    Their handovers may have ended long ago. After an election, it could win slots back whose keys it no longer has.
    """
    if not core.state.handovers or core.has_mirrored_handovers or core.group.exists():
        return False
    primary = core.state.my_primary()
    return primary.supports_handover or primary.data_received_ms == 0  # Redis and Valkey send no records


def record_lag(core: Core, primary_offset: i64) -> None:
    """Redis disconnects a replica that lags by this much. Gossamer keeps the link, but the data ages all the same."""
    if core.group.exists() or primary_offset - core.backend.offset() <= REPLICA_HARD_BYTES:
        core.far_behind_since_ms = 0
    elif core.far_behind_since_ms == 0:
        core.far_behind_since_ms = core.now_ms


def has_recent_data(core: Core, stale_since_ms: i64 = 0) -> bool:
    """Whether this replica's data is recent enough for a failover (cluster-replica-validity-factor)."""
    if core.state.myself.node_id in core.state.unsynced:
        return False
    settings = core.state.settings
    factor: i64 = settings.replica_validity_factor
    if factor == 0:
        return True
    age_ms: i64 = max(core.backend.data_age_ms(), core.now_ms - stale_since_ms if stale_since_ms else i64(0))
    if age_ms > settings.node_timeout_ms:
        age_ms -= settings.node_timeout_ms  # the time needed to detect the failure does not count
    return age_ms <= validity_ms(core)


def validity_ms(core: Core) -> i64:
    settings = core.state.settings
    return settings.repl_ping_period_ms + settings.node_timeout_ms * settings.replica_validity_factor


def is_electable(core: Core, replica: Node) -> bool:
    """Whether another replica's data is recent enough for election, assuming it has this node's settings."""
    if replica.flags & NO_FAILOVER:
        return False
    if not replica.is_failed() or core.state.settings.replica_validity_factor == 0:
        return True
    return core.now_ms - replica.failed_ms <= validity_ms(core)


def replicas_before_me(core: Core) -> list[Node]:
    """The other replicas that rank before this one: they have more data, or the same offset and a smaller id."""
    myself = core.state.myself
    primary = myself.primary
    assert primary is not None
    offset: i64 = core.backend.offset()
    found: list[Node] = []
    for replica in primary.replicas:
        if replica is myself or replica.flags & NO_FAILOVER or replica.is_failed():
            continue
        if core.group.exists() and not replica.is_in_group:
            continue
        if replica.offset > offset or (replica.offset == offset and replica.node_id < myself.node_id):
            found.append(replica)
    return found


def head_start_ms(core: Core) -> i64:
    """The delay that lets better replicas go first.

    A replica with more data may run Redis or Valkey, which wait longer before requesting votes. Overtaking it
    would lose writes (scenario the_better_replica_is_slow).
    """
    offset: i64 = core.backend.offset()
    wait_ms: i64 = 0
    for replica in replicas_before_me(core):
        wait_ms += (
            SLOWEST_PEER_MS if replica.offset > offset and not replica.is_in_group else delay_ms(core) * 2
        )
    return wait_ms


def rank_of_shard(core: Core) -> i64:
    """How many other failed shards go first, so that their elections do not split the votes."""
    primary = core.state.myself.primary
    assert primary is not None
    rank: i64 = 0
    for node in core.state.order:
        if node.votes() and node.is_failed() and node is not primary and node.node_id < primary.node_id:
            rank += 1
    return rank


def count_rivals(core: Core) -> i64:
    """How many other failed shards have a replica that may request votes."""
    rivals: i64 = 0
    for node in core.state.order:
        if node.is_failed() and node.votes() and node is not core.state.myself.primary:
            if any([not replica.is_failed() for replica in node.replicas]):
                rivals += 1
    return rivals


def advance(core: Core) -> None:
    """Run the next step of a failover, if one is due."""
    core.failover_check_due = False
    if not may_request_votes(core):
        core.election.logged_reason = b""
        return
    if not has_recent_data(core, core.far_behind_since_ms) and not core.manual.can_start:
        explain(core, TOO_OLD)
        return
    if has_unchecked_handovers(core) and not core.manual.can_start:
        explain(core, UNCHECKED_HANDOVERS)
        return
    election = core.election
    if core.now_ms - election.start_ms > attempt_ms(core) * 2 or election.start_ms == 0:
        begin(core, False)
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
    elif core.pace.retries_vote_request and core.now_ms - election.start_ms > retry_timeout_ms(core):
        retry(core)
    else:
        explain(core, NEEDS_VOTES)


def has_won(core: Core) -> bool:
    """Whether a majority has voted for this node."""
    state = core.state
    votes = core.election.voters
    if state.settings.has_voters:
        return quorum.is_majority(state, [node for node in state.order if node.node_id in votes])
    return i64(len(votes)) >= failure.majority(core)


def retry_timeout_ms(core: Core) -> i64:
    """How long to wait for votes before retrying in a new epoch."""
    wait_ms: i64 = delay_ms(core) * 2
    doublings: i64 = core.election.doublings
    while doublings > 0 and wait_ms < attempt_ms(core):
        wait_ms *= 2
        doublings -= 1
    return wait_ms


def retry(core: Core) -> None:
    """Schedule another request, after too few votes.

    If no other shard was elected meanwhile either, the voters may be slow or absent, so the timeout doubles. Otherwise
    they do answer, and a rival took the epoch: a longer timeout would only leave the shard without a primary.
    """
    lost = core.election
    begin(core, True)
    core.election.doublings = lost.doublings if count_rivals(core) < lost.rivals else lost.doublings + 1


def begin(core: Core, is_retry: bool) -> None:
    """Schedule the vote request. Retries are spread over the time that the requests of all rivals take."""
    election = Election()
    core.election = election
    election.start_ms = core.now_ms
    rank: i64 = 0
    if not core.manual.end_ms:
        unit_ms: i64 = delay_ms(core)
        rank = len(replicas_before_me(core))
        election.head_start_ms = head_start_ms(core)
        spread_ms: i64 = unit_ms
        if is_retry:
            spread_ms += count_rivals(core) * i64(len(core.state.order)) // REQUESTED_NODES_PER_MS
        else:
            election.start_ms += unit_ms + rank_of_shard(core) * min(unit_ms, core.pace.shard_delay_ms)
        election.start_ms += core.backend.random_below(spread_ms) + election.head_start_ms
    text = b"Start of election delayed for %d milliseconds (rank #%d, offset %d)."
    core.log(LOG_WARNING, text % (election.start_ms - core.now_ms, rank, core.backend.offset()))
    core.failover_check_due = True
    notify_shard(core)


def notify_shard(core: Core) -> None:
    """Send this replica's offset to the other replicas of its primary, so that they rank correctly."""
    primary = core.state.myself.primary
    assert primary is not None
    for replica in primary.replicas:
        if replica is not core.state.myself and replica.link is not None:
            gossip.send_heartbeat(core, replica.link, PONG)


def ask_for_votes(core: Core) -> None:
    """Start a new epoch and request votes from all nodes."""
    state = core.state
    state.current_epoch += 1
    core.election.epoch = state.current_epoch
    core.election.asked = True
    core.election.rivals = count_rivals(core)
    core.election.start_ms = core.now_ms  # the voters' time begins now, however late this tick is
    if quorum.has_vote(state, state.myself):
        state.last_vote_epoch = state.current_epoch
        core.election.voters[state.myself.node_id] = None
    if not core.save_now():
        return  # after a crash the epoch could be reused; the next attempt uses a new one
    core.log(LOG_WARNING, b"Starting a failover election for epoch %d." % state.current_epoch)
    request = core.new_message(AUTH_REQUEST)
    if core.manual.end_ms or lost_leader.is_confirmed(core):
        request.message_flags |= FORCE_ACK
    core.broadcast(request)


def explain(core: Core, reason: bytes) -> None:
    """Log why the failover is stalled: when the reason changes, and periodically while it lasts."""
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
    """Count a vote, unless it answers an earlier request (scenario late_votes)."""
    election = core.election
    if election.asked and quorum.has_vote(core.state, sender) and message.current_epoch >= election.epoch:
        election.voters[sender.node_id] = None
        core.failover_check_due = True


def win(core: Core) -> None:
    # Use up this node's vote: the old primary may have voted in this epoch, and the shard must not count twice.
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
    """Continue the slot handovers (migration/handover.py) in which the old primary had claimed the slots.

    The old primary claimed them only after this replica had the keys. It may also have finished the handover and
    accepted writes, which arrived by replication while the bus lagged. Aborting would lose those writes (scenario
    a_replica_misses_the_end).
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
    """Claim the primary's slots and announce that to all nodes."""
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

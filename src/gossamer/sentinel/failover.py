"""Runs a failover, from the decision to start it to the switch to the new primary.

    WAIT_START -> SELECT_SLAVE -> SEND_SLAVEOF_NOONE -> WAIT_PROMOTION -> RECONF_SLAVES -> UPDATE_CONFIG
     elected?      which one?       REPLICAOF NO ONE      INFO (roles.py)   other replicas    +switch-master

Owns when a failover starts, which replica is chosen, and every way in which it ends. Must not know how votes
are counted.

Invariants: the epoch of a failover is durable before any vote is asked for it; until the promotion is known,
a failover can be aborted without effect; from then on the configuration is a new one, and the failover is
completed.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from gossamer.base.event_log import LOG_NOTICE, LOG_WARNING
from gossamer.sentinel import data_sets, hello, voting
from gossamer.sentinel.core import SentinelCore
from gossamer.sentinel.instances import (
    FAILOVER_IN_PROGRESS,
    FAILOVER_NONE,
    FAILOVER_RECONF_SLAVES,
    FAILOVER_SELECT_SLAVE,
    FAILOVER_SEND_SLAVEOF_NOONE,
    FAILOVER_UPDATE_CONFIG,
    FAILOVER_WAIT_PROMOTION,
    FAILOVER_WAIT_START,
    FORCE_FAILOVER,
    MAX_DESYNC_MS,
    OBJECTIVELY_DOWN,
    PROMOTED,
    RECONF_DONE,
    RECONF_IN_PROGRESS,
    RECONF_SENT,
    REQUEST_INFO,
    ROLE_PRIMARY,
    SUBJECTIVELY_DOWN,
    Instance,
)
from gossamer.sentinel.links import mapped, send
from gossamer.sentinel.resetting import change_address
from gossamer.sentinel.roles import CRASH_TEXT, order_replication

SANE_PING_PERIODS: Final = 5
SANE_INFO_PERIODS: Final = 3
INFO_WAIT_MS: Final = 300  # how long to wait for newer INFO from the replicas
FIRST_INFO_WAIT_MS: Final = 2000  # how long to wait until any replica is eligible
SPLIT_BACKOFF_MS: Final = 250  # each election that nobody wins lasts this much longer than the one before
LINK_DOWN_FACTOR: Final = 10  # how long a candidate's link to the primary may be down, in down-after periods

# -- starting -----------------------------------------------------------------------------------------------


def start_if_needed(core: SentinelCore, primary: Instance) -> None:
    """Start a failover if the primary is down and none was tried recently."""
    if not primary.flags & OBJECTIVELY_DOWN or primary.flags & FAILOVER_IN_PROGRESS:
        return
    pause_ms = primary.failover_timeout_ms * 2
    if core.now_ms - primary.failover_start_ms < pause_ms and not may_retry_early(core, primary):
        if primary.failover_delay_logged_ms != primary.failover_start_ms:
            primary.failover_delay_logged_ms = primary.failover_start_ms
            when = core.backend.time_text(primary.failover_start_ms + pause_ms)
            core.log(LOG_WARNING, b"Next failover delay: I will not start a failover before " + when)
        return
    if voting.can_ask_soon(core, primary):
        start(core, primary)


def may_retry_early(core: SentinelCore, primary: Instance) -> bool:
    """Whether the last failover found no replica, but there is one now, as after its first sync."""
    return (
        primary.found_no_replica
        and primary.leader_epoch == primary.failover_epoch
        and select_replica(core, primary) is not None
    )


def start(core: SentinelCore, primary: Instance, forced: bool = False) -> bool:
    """Start a failover, which gets its epoch at the end of the iteration; False if saving has just failed."""
    if not core.may_save():
        return False
    enter(core, primary, FAILOVER_WAIT_START)
    primary.flags |= FAILOVER_IN_PROGRESS | (FORCE_FAILOVER if forced else 0)
    core.candidates[primary] = primary.leader_epoch
    return True


def take_epochs(core: SentinelCore) -> None:
    """Just before a save: give each new failover an epoch, and this Sentinel's vote."""
    candidates, core.candidates = core.candidates, {}
    for primary, leader_epoch in candidates.items():
        if primary.removed or (primary.leader_epoch != leader_epoch and not primary.flags & FORCE_FAILOVER):
            abort(core, primary)  # it has voted for another Sentinel meanwhile
            continue
        epoch = next_epoch(core, primary)
        undo_vote = voting.cast(core, primary, epoch, core.state.my_id)
        core.when_saved(
            partial(seek_votes, core, primary, epoch), partial(undo_start, core, primary, undo_vote)
        )


def undo_start(core: SentinelCore, primary: Instance, undo_vote: Callable[[], None]) -> None:
    undo_vote()
    abort(core, primary)


def next_epoch(core: SentinelCore, primary: Instance) -> int:
    return max(core.state.current_epoch, primary.config_epoch, primary.leader_epoch) + 1


def seek_votes(core: SentinelCore, primary: Instance, epoch: int) -> None:
    """Begin the election of a failover whose epoch is durable."""
    primary.failover_epoch = epoch
    primary.found_no_replica = False
    backoff_ms = SPLIT_BACKOFF_MS * (primary.split_votes + 1)
    primary.split_wait_ms = backoff_ms + core.backend.random_below(MAX_DESYNC_MS)
    core.announce(LOG_WARNING, b"+new-epoch", b"%d" % epoch, primary)
    core.event(LOG_WARNING, b"+try-failover", primary)
    voting.announce_vote(core, primary, epoch, core.state.my_id, False)
    hello.announce_forced_failover(core, primary)
    if not primary.flags & FORCE_FAILOVER:  # whose client gets its reply first
        voting.ask_others(core, primary, True)
        advance(core, primary)


def abort(core: SentinelCore, primary: Instance) -> None:
    primary.flags &= ~(FAILOVER_IN_PROGRESS | FORCE_FAILOVER)
    primary.failover_state = FAILOVER_NONE
    primary.failover_state_changed_ms = core.now_ms
    if primary.promoted_replica is not None:
        primary.promoted_replica.flags &= ~PROMOTED
        primary.promoted_replica = None


def enter(core: SentinelCore, primary: Instance, state: int) -> None:
    primary.failover_state = state
    primary.failover_state_changed_ms = core.now_ms


def timed_out(core: SentinelCore, primary: Instance) -> bool:
    return core.now_ms - primary.failover_state_changed_ms > primary.failover_timeout_ms


# -- choosing a replica -------------------------------------------------------------------------------------


def is_eligible(core: SentinelCore, primary: Instance, replica: Instance) -> bool:
    """Whether a replica can be promoted: it is reachable, its INFO is recent, and it is not too far behind."""
    now, timings = core.now_ms, core.state.timings
    primary_is_down = bool(primary.flags & SUBJECTIVELY_DOWN)
    if replica.flags & (SUBJECTIVELY_DOWN | OBJECTIVELY_DOWN) or replica.link.disconnected:
        return False
    if now - replica.link.last_available_ms > timings.ping_period * SANE_PING_PERIODS:
        return False
    if replica.replica_priority == 0 or data_sets.is_outside_group(primary, replica):
        return False
    # a replica is sent INFO every second while its primary is down
    known_for = (
        timings.ping_period * SANE_PING_PERIODS
        if primary_is_down
        else timings.info_period * SANE_INFO_PERIODS
    )
    if replica.info_refreshed_ms == 0 or now - replica.info_refreshed_ms > known_for:
        return False
    longest = primary.down_after_ms * LINK_DOWN_FACTOR
    if primary_is_down:
        longest += now - primary.subjectively_down_since_ms
    behind_ms = now - replica.far_behind_since_ms if replica.far_behind_since_ms else 0
    return max(replica.primary_link_down_ms, behind_ms) <= longest


def preference(replica: Instance) -> tuple[bool, int, int, int, bool, bytes]:
    """The sort key for promotion, smallest first: priority, offset, key count, run id (an unknown one last).

    A deposed primary (a former one that is not a replica yet) comes last of all: it has writes of its own, but lacks
    those of the present primary.
    """
    return (
        replica.is_deposed and replica.role_reported == ROLE_PRIMARY,
        replica.replica_priority,
        -replica.replica_offset,
        -replica.keys if replica.replica_offset <= 1 else 0,
        not replica.run_id,
        replica.run_id.lower(),
    )


def select_replica(core: SentinelCore, primary: Instance) -> Instance | None:
    eligible = [each for each in primary.replicas.values() if is_eligible(core, primary, each)]
    others = [each for each in eligible if not (each.is_deposed and each.role_reported == ROLE_PRIMARY)]
    better = [each for each in eligible if not data_sets.has_worse_data(core, each, others)]
    rivals = [each for each in better if each in others]
    better = [each for each in better if not data_sets.is_far_behind(each, rivals)]
    return min(better, key=preference) if better else None


# -- the states ---------------------------------------------------------------------------------------------


def end_lost_election(core: SentinelCore, primary: Instance) -> None:
    """Give up after voting for a later candidate, or after the timeout. If nobody has won, try again at once."""
    limit_ms = min(core.state.timings.election_timeout, primary.failover_timeout_ms)
    if primary.leader_epoch > primary.failover_epoch or core.now_ms - primary.failover_start_ms > limit_ms:
        primary.split_votes = 0
    elif core.now_ms - primary.voted_ms > primary.split_wait_ms and voting.is_split(core, primary):
        primary.split_votes += 1
        primary.failover_start_ms = 0
    else:
        return
    core.event(LOG_WARNING, b"-failover-abort-not-elected", primary)
    abort(core, primary)


def wait_start(core: SentinelCore, primary: Instance) -> None:
    has_given_way = primary.leader_epoch > primary.failover_epoch
    if not primary.flags & FORCE_FAILOVER and (has_given_way or not voting.is_elected(core, primary)):
        end_lost_election(core, primary)
        return
    core.event(LOG_WARNING, b"+elected-leader", primary)
    if core.state.crash_after_election:
        core.backend.exit(CRASH_TEXT)
        return
    enter(core, primary, FAILOVER_SELECT_SLAVE)
    core.event(LOG_WARNING, b"+failover-state-select-slave", primary)
    for replica in primary.replicas.values():
        send(core, replica, [mapped(replica, b"INFO")], REQUEST_INFO)


def awaits_info(core: SentinelCore, primary: Instance, limit_ms: int) -> bool:
    """Whether a replica still has to answer the INFO that was sent when the choice began.

    The cached INFO may be ten seconds old, which could lead to choosing the wrong replica, or none.
    """
    entered_ms = primary.failover_state_changed_ms
    if not 0 <= core.now_ms - entered_ms < limit_ms:
        return False
    return any(
        each.info_refreshed_ms < entered_ms
        and not each.link.disconnected
        and not each.flags & SUBJECTIVELY_DOWN
        for each in primary.replicas.values()
    )


def select_slave(core: SentinelCore, primary: Instance) -> None:
    replica = select_replica(core, primary)
    if awaits_info(core, primary, INFO_WAIT_MS if replica is not None else FIRST_INFO_WAIT_MS):
        return
    if replica is None:
        core.event(LOG_WARNING, b"-failover-abort-no-good-slave", primary)
        primary.found_no_replica = True
        abort(core, primary)
        return
    core.event(LOG_WARNING, b"+selected-slave", replica)
    replica.flags |= PROMOTED
    primary.promoted_replica = replica
    enter(core, primary, FAILOVER_SEND_SLAVEOF_NOONE)
    core.event(LOG_NOTICE, b"+failover-state-send-slaveof-noone", replica)


def send_slaveof_noone(core: SentinelCore, primary: Instance) -> None:
    replica = primary.promoted_replica
    assert replica is not None
    if replica.link.disconnected:
        if timed_out(core, primary):
            core.event(LOG_WARNING, b"-failover-abort-slave-timeout", primary)
            abort(core, primary)
        return
    if order_replication(core, replica, None):
        core.event(LOG_NOTICE, b"+failover-state-wait-promotion", replica)
        enter(core, primary, FAILOVER_WAIT_PROMOTION)
        send(core, replica, [mapped(replica, b"INFO")], REQUEST_INFO)  # answered after REPLICAOF


def wait_promotion(core: SentinelCore, primary: Instance) -> None:
    if timed_out(core, primary):
        core.event(LOG_WARNING, b"-failover-abort-slave-timeout", primary)
        abort(core, primary)


def reconf_slaves(core: SentinelCore, primary: Instance) -> None:
    """Make the other replicas follow the promoted one, `parallel-syncs` at a time."""
    promoted = primary.promoted_replica
    assert promoted is not None
    timeout_ms = core.state.timings.slave_reconf_timeout
    in_progress = sum(
        1 for each in primary.replicas.values() if each.flags & (RECONF_SENT | RECONF_IN_PROGRESS)
    )
    for replica in primary.replicas.values():
        if in_progress >= primary.parallel_syncs or awaits_later_leader(core, primary):
            break
        if replica.flags & (PROMOTED | RECONF_DONE):
            continue
        if replica.flags & RECONF_SENT and core.now_ms - replica.replica_reconf_sent_ms > timeout_ms:
            core.event(LOG_NOTICE, b"-slave-reconf-sent-timeout", replica)
            replica.flags = replica.flags & ~RECONF_SENT | RECONF_DONE
            continue
        if replica.flags & (RECONF_SENT | RECONF_IN_PROGRESS) or replica.link.disconnected:
            continue
        if order_replication(core, replica, promoted.address):
            replica.flags |= RECONF_SENT
            replica.replica_reconf_sent_ms = core.now_ms
            core.event(LOG_NOTICE, b"+slave-reconf-sent", replica)
            in_progress += 1
    detect_end(core, primary)


def awaits_later_leader(core: SentinelCore, primary: Instance) -> bool:
    """Whether this leader has just voted in a later epoch. Its REPLICAOF could demote that epoch's new primary."""
    is_recent = core.now_ms - primary.voted_ms < core.state.timings.publish_period
    return is_recent and primary.leader_epoch > primary.failover_epoch


def detect_end(core: SentinelCore, primary: Instance) -> None:
    """End the failover when the other replicas follow, or when it has taken too long.

    If the promoted replica goes down now, wait for it only until the timeout. This Sentinel can help to declare it
    down only after the failover has ended and the replica is monitored as the primary. (redis-sentinel waits forever,
    so its vote is missing.)
    """
    promoted = primary.promoted_replica
    is_late = timed_out(core, primary)
    if promoted is None or (promoted.flags & SUBJECTIVELY_DOWN and not is_late):
        return
    finished = PROMOTED | RECONF_DONE | SUBJECTIVELY_DOWN
    if not is_late and any(not each.flags & finished for each in primary.replicas.values()):
        return
    if is_late:
        core.event(LOG_WARNING, b"+failover-end-for-timeout", primary)
    core.event(LOG_WARNING, b"+failover-end", primary)
    enter(core, primary, FAILOVER_UPDATE_CONFIG)
    if not is_late:
        return
    for replica in primary.replicas.values():  # last chance: reconfigure every reachable replica
        if replica.flags & (PROMOTED | RECONF_DONE | RECONF_SENT) or replica.link.disconnected:
            continue
        if order_replication(core, replica, promoted.address):
            core.event(LOG_NOTICE, b"+slave-reconf-sent-be", replica)
            replica.flags |= RECONF_SENT


def switch_to_promoted(core: SentinelCore, primary: Instance) -> None:
    """End a failover: from now on the promoted replica is monitored as the primary."""
    address = (primary.promoted_replica or primary).address
    hello.announce_switch(core, primary, primary.address, address)
    change_address(core, primary, address)


STEPS: Final[dict[int, Callable[[SentinelCore, Instance], None]]] = {
    FAILOVER_WAIT_START: wait_start,
    FAILOVER_SELECT_SLAVE: select_slave,
    FAILOVER_SEND_SLAVEOF_NOONE: send_slaveof_noone,
    FAILOVER_WAIT_PROMOTION: wait_promotion,
    FAILOVER_RECONF_SLAVES: reconf_slaves,
}


def advance(core: SentinelCore, primary: Instance) -> None:
    """Run the next step of a failover, and any further steps that need no waiting."""
    while primary.flags & FAILOVER_IN_PROGRESS and primary not in core.candidates:
        step = STEPS.get(primary.failover_state)
        if step is None:
            return
        before = primary.failover_state
        step(core, primary)
        if primary.failover_state not in (FAILOVER_SELECT_SLAVE, FAILOVER_SEND_SLAVEOF_NOONE):
            return
        if primary.failover_state == before:
            return  # it is waiting for INFO from the replicas, or for a link to one

"""Demotes an old primary as soon as it returns after a failover.

Until then it accepts writes that will be lost. A Sentinel that merely sees a primary where it expects a
replica has to wait some seconds (roles.py: demote), because its own configuration may be the stale one.
Here, instead of waiting, it asks the other Sentinels for the epoch of their last vote about this primary.

Owns when REPLICAOF is sent, and the checks before it.

Invariant: REPLICAOF is sent only if a majority, asked a moment ago, has not voted since the last failover
that this Sentinel knows of. So no later leader can have promoted the old primary again. No leader picks it
now either, since a deposed primary is the last choice (failover.py: preference).
"""

from __future__ import annotations

from typing import Final

from gossamer.base.event_log import LOG_NOTICE
from gossamer.sentinel.core import SentinelCore
from gossamer.sentinel.instances import (
    FAILOVER_IN_PROGRESS,
    REQUEST_INFO,
    REQUEST_IS_DOWN,
    ROLE_PRIMARY,
    Instance,
)
from gossamer.sentinel.links import mapped, send
from gossamer.sentinel.roles import order_replication, primary_looks_sane

ANSWERS_VALID_MS: Final = 1000
ASK_AGAIN_MS: Final = 500
ORDER_AGAIN_MS: Final = 2000


def advance_demotion(core: SentinelCore, primary: Instance, old: Instance) -> None:
    """Run the next step of the demotion; called at every tick until the old primary is a replica."""
    if old.role_reported != ROLE_PRIMARY or old.link.disconnected or primary.flags & FAILOVER_IN_PROGRESS:
        return
    if not primary_looks_sane(core, primary) or is_recent(core, old.replica_reconf_sent_ms, ORDER_AGAIN_MS):
        return
    if no_vote_since(core, primary):
        if order_replication(core, old, primary.address):
            old.replica_reconf_sent_ms = core.now_ms
            core.event(LOG_NOTICE, b"+convert-to-slave", old)
            send(core, old, [mapped(old, b"INFO")], REQUEST_INFO)
    elif not is_recent(core, old.votes_asked_ms, ASK_AGAIN_MS):
        old.votes_asked_ms = core.now_ms
        ask_for_votes(core, primary)


def is_recent(core: SentinelCore, at_ms: int, limit_ms: int) -> bool:
    return 0 <= core.now_ms - at_ms < limit_ms


def ask_for_votes(core: SentinelCore, primary: Instance) -> None:
    """Ask the other Sentinels for their last vote. The request uses epoch 0, so none casts a new one."""
    words = [b"SENTINEL", b"is-master-down-by-addr", core.state.announced(primary.address)]
    words += [b"%d" % primary.address.port, b"0", core.state.my_id]
    for sentinel in primary.sentinels.values():
        if not sentinel.link.disconnected:
            send(core, sentinel, words, REQUEST_IS_DOWN)


def no_vote_since(core: SentinelCore, primary: Instance) -> bool:
    """Whether a majority, including this Sentinel, has not voted in a later epoch than the configuration's.

    A Sentinel that answers epoch 0 may not know the primary by this address, and does not count.
    """
    epoch = primary.config_epoch
    if primary.leader_epoch > epoch:
        return False
    agree = 1
    for sentinel in primary.sentinels.values():
        if is_recent(core, sentinel.last_vote_reported_ms, ANSWERS_VALID_MS):
            if sentinel.last_vote_epoch > epoch:
                return False
            agree += 1
    return agree > (len(primary.sentinels) + 1) // 2

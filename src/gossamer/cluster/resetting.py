"""CLUSTER RESET: a node forgets the cluster, and with HARD its own id and epochs."""

from __future__ import annotations

from gossamer.base.event_log import LOG_NOTICE, LOG_WARNING
from gossamer.cluster import gossip, membership, roles
from gossamer.cluster.core import Core, Election
from gossamer.cluster.wire import slots_of


def leave_shard(core: Core) -> None:
    """CLUSTER REPLICATE NO ONE: a replica becomes an empty primary, and stays in the cluster."""
    if core.state.myself.is_replica():
        drop_role(core)
        core.save()
        gossip.announce(core)


def drop_role(core: Core) -> None:
    """Forget everything that belongs to this node's shard. A replica also drops its data."""
    state = core.state
    core.group.leave()
    core.forget_shard()
    if state.myself.is_replica():
        roles.promote(core)
        core.backend.empty_data()
        state.myself.shard_id = core.backend.random_id()
    core.backend.forget_replicas()
    state.close_slots()
    state.imported = {}
    state.handovers = {}
    core.backend.handovers_changed()
    roles.end_manual_failover(core)
    core.election = Election()


def reset(core: Core, hard: bool) -> None:
    """Become a node without slots that knows no other. The caller has checked that a primary has no keys."""
    state = core.state
    myself = state.myself
    drop_role(core)
    lost = slots_of(myself.slots)
    for slot in lost:
        state.set_owner(slot, None)
    for node in list(state.order):
        if node is not myself:
            membership.drop(core, node)
    if hard:
        state.current_epoch = 0
        state.last_vote_epoch = 0
        myself.config_epoch = 0
        core.log(LOG_WARNING, b"configEpoch set to 0 via CLUSTER RESET HARD")
        state.rename(myself, core.backend.random_id())
        core.log(LOG_NOTICE, b"Node hard reset, now I'm %b" % myself.node_id)
    myself.term = state.current_epoch
    core.changed()
    if lost:
        core.backend.slots_changed(lost)

"""CLUSTER RESET: a node forgets the cluster, and with HARD its own id and epochs."""

from __future__ import annotations

from gossamer.base.event_log import LOG_NOTICE, LOG_WARNING
from gossamer.cluster import membership, roles
from gossamer.cluster.core import Core, Election
from gossamer.cluster.wire import slots_of


def reset(core: Core, hard: bool) -> None:
    """Become a node without slots that knows no other. The caller has checked that a primary has no keys."""
    state = core.state
    myself = state.myself
    if myself.is_replica():
        roles.promote(core)
        core.door.empty_data()
    core.door.forget_replicas()
    state.close_slots()
    state.handovers = {}
    core.door.handovers_changed()
    roles.end_manual_failover(core)
    core.election = Election()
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
        state.rename(myself, core.door.random_id())
        core.log(LOG_NOTICE, b"Node hard reset, now I'm %b" % myself.node_id)
    core.changed()
    if lost:
        core.door.slots_changed(lost)

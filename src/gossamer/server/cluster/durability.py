"""A cluster node with `durability quorum`: connects the cluster state machine to the quorum group of its shard.

The group is the shard's primary and replicas. They elect a leader for a term and replicate one log; an entry is
committed once a majority has it (replication/quorum/).

Owns when the slot state is written to the log and restored from it (cluster/logged_slots.py).

Invariant: cluster logic changes the data set of a group member only while `is_leading()`.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.event_log import LOG_WARNING
from gossamer.cluster import failure, former_shard, gossip, logged_slots
from gossamer.cluster.core import Core
from gossamer.cluster.interfaces import ShardGroup
from gossamer.cluster.logged_slots import LoggedSlots
from gossamer.cluster.migration import handover, rounds
from gossamer.cluster.nodes import Node
from gossamer.cluster.routing import Router
from gossamer.cluster.wire import NO_SLOTS
from gossamer.replication.quorum.machine import TICK_MS
from gossamer.replication.quorum.messages import LEADER, PENDING, Member, Membership, Report
from gossamer.replication.quorum.node import TIMEOUT_TICKS
from gossamer.replication.quorum.service import QuorumService
from gossamer.server.cluster import move_cancellation
from gossamer.server.cluster.stale_copies import StaleCopies
from gossamer.server.loop import Loop

GOSSIP_TIMEOUTS: Final = 2  # node timeouts to wait for gossip about an unknown node in the log


@final
class ServerShardGroup(ShardGroup):
    """The ShardGroup of a real server, backed by its QuorumService."""

    def __init__(self, service: QuorumService, router: Router, loop: Loop) -> None:
        self.service: QuorumService = service
        self.router: Router = router
        self.core: Core = router.core
        self.stale_copies: StaleCopies = StaleCopies(router, loop)
        # first log entry of our term, once its slots are restored
        self.leader_entry: Membership | None = None
        self.restore_by_ms: i64 = 0
        self.is_changed: bool = False  # the slot state may differ from the log's
        self.logged_offset: i64 = 0
        self.is_awaited: bool = False  # something waits for the commit of `logged_offset`
        service.machine.cluster_node = self.core.state.myself.node_id
        service.has_left = self.has_left
        service.may_adopt_from = self.is_my_replica
        service.when_changed = self.on_service_changed

    # -- what the cluster asks ----------------------------------------------------------------------------

    def exists(self) -> bool:
        return self.service.has_group()

    def lacks_log(self) -> bool:
        return self.service.is_wanted() and not self.exists() and self.service.machine.state != PENDING

    def group_id(self) -> bytes:
        return self.service.machine.position().group

    def lineage(self) -> bytes:
        return self.group_id() + b" " + self.service.machine.origin().group

    def contains(self, node: Node) -> bool:
        membership = self.service.machine.membership
        if membership is None:
            return False
        if node.groups:
            return membership.group in node.groups
        return any([member.cluster_node == node.node_id for member in membership.members])

    def is_leading(self) -> bool:
        return self.leader_entry is not None and self.service.machine.state == LEADER

    def has_lease(self) -> bool:
        machine = self.service.machine
        return machine.is_serving and machine.lease_until_us > self.service.engine.clock.monotonic_us()

    def has_lost_leader(self) -> bool:
        timeout_ms: i64 = self.core.state.settings.node_timeout_ms + TIMEOUT_TICKS * TICK_MS
        return self.exists() and self.service.control.silence_ms() > timeout_ms

    def is_majority(self, nodes: list[Node]) -> bool:
        membership = self.service.machine.membership
        if membership is None:
            return False
        named = {member.cluster_node for member in membership.members}
        return i64(len([node for node in nodes if node.node_id in named])) >= membership.majority()

    def cancel_move(self, slot: i64, target: Node) -> None:
        if self.exists():
            move_cancellation.cancel_move(self.router, slot, target)

    def may_assign_slots(self) -> bool:
        return self.is_leading() or self.logged() is None

    def is_committed(self) -> bool:
        if not self.exists():
            return not (self.service.is_on() and self.service.engine.is_replica)  # it may have lost its log
        machine = self.service.machine
        if self.log_slots() and machine.is_serving and machine.committed >= self.logged_offset:
            return True
        self.is_awaited = True
        return False

    def has_committed(self, offset: i64) -> bool:
        return not self.exists() or self.service.machine.committed >= offset

    def leave(self) -> None:
        if not self.exists():
            self.service.leave()
            return
        state = self.core.state
        state.reclaimable = set()
        state.unannounced = NO_SLOTS
        self.service.leave()
        if state.myself.is_replica():
            self.service.link.drop_history()
            self.service.link.abort_link("this node has left its quorum")
            self.core.backend.empty_data()
            self.service.engine.effects.flush(False)

    # -- what the quorum asks -----------------------------------------------------------------------------

    def has_left(self, member: Member) -> bool:
        if not member.cluster_node:
            return False
        node = self.core.state.nodes.get(member.cluster_node)
        return node is None or not self.contains(node)

    def is_my_replica(self, report: Report) -> bool:
        """Whether a report comes from one of this node's replicas.

        Without this check, a new node at the address of a lost primary would fetch the old primary's data and slots.
        """
        node = self.core.state.nodes.get(report.sender.cluster_node)
        return node is not None and node.primary is self.core.state.myself

    def on_service_changed(self) -> None:
        machine = self.service.machine
        if machine.state != LEADER:
            was_leading: bool = self.leader_entry is not None
            self.leader_entry = None
            self.set_restoring(False)
            if was_leading and self.service.is_on():
                self.stale_copies.cancel()
                self.router.slot_jobs.fail_all(b"This node no longer leads its quorum group")
        elif machine.is_serving and self.leader_entry is None:
            self.begin_term()

    # -- the log ------------------------------------------------------------------------------------------

    def logged(self) -> LoggedSlots | None:
        membership = self.service.machine.membership
        return LoggedSlots(membership.slots) if membership is not None and membership.slots else None

    def set_restoring(self, is_restoring: bool) -> None:
        if is_restoring != self.core.is_restoring:
            self.core.is_restoring = is_restoring
            self.core.state_check_due = True
            self.restore_by_ms = self.core.now_ms + self.core.state.settings.node_timeout_ms * GOSSIP_TIMEOUTS

    def begin_term(self) -> None:
        """Restore the slot state from the quorum log. A new leader runs this before its first command."""
        core = self.core
        state = core.state
        logged = self.logged()
        if logged is not None:
            self.set_restoring(True)
            if logged.names_unknown_node(state):
                if core.now_ms < self.restore_by_ms:
                    failure.update_state(core)
                    return
                core.log(LOG_WARNING, b"Closing slots that were moving to or from an unknown node.")
            self.router.slot_jobs.fail_all(b"A failover occurred during the slot migration")
            logged_slots.restore(core, logged)
            self.set_restoring(False)
            failure.update_state(core)
        self.leader_entry = self.service.machine.membership
        self.is_changed = True
        self.logged_offset = 0
        if logged is not None:
            strays = [slot for slot in logged.arriving if state.is_stray(slot)]
            self.service.engine.keyspace.delete_slots(
                [each for each in strays if each not in state.importing]
            )
            self.router.slot_jobs.on_handovers_changed()
            self.router.key_sources.close_all()
            self.router.frozen_slots.update([int(slot) for slot in state.migrating])

    def log_slots(self) -> bool:
        """Append the slot state if it has changed; False if this node cannot do so now."""
        if not self.is_leading() or self.service.is_busy():
            return False
        self.is_changed = False
        text = logged_slots.encode(self.core.state, self.service.engine.state.hidden_slots)
        if self.service.machine.record_slots(text):
            self.logged_offset = self.service.log.offset()
        return True

    def before_flush(self) -> None:
        """Log what this iteration has changed, so that its replies wait for the commit."""
        if self.leader_entry is None:
            return
        core = self.core
        if self.is_changed or core.unsaved:
            self.is_changed = True
            self.log_slots()
        if core.state.unannounced is not NO_SLOTS or self.is_awaited:
            self.continue_after_commit()

    def continue_after_commit(self) -> None:
        core = self.core
        if self.service.machine.committed < self.logged_offset or not self.is_committed():
            return
        self.is_awaited = False
        if core.state.unannounced is not NO_SLOTS:
            core.state.unannounced = NO_SLOTS
            gossip.announce(core)
        rounds.answer_deferred(core)
        handover.advance(core, False)

    def tick(self) -> None:
        machine = self.service.machine
        machine.cluster_node = self.core.state.myself.node_id
        former_shard.update(self.core)
        if not self.exists():
            self.core.state.unannounced = NO_SLOTS
            self.router.frozen_slots.clear()
            return
        if self.service.is_busy():
            return
        logged_slots.follow_successor(self.core)
        if machine.is_serving and self.leader_entry is None:
            self.begin_term()
        if self.is_leading() and self.has_lease():
            logged_slots.follow_peers(self.core)
            logged_slots.reclaim(self.core)
            self.stale_copies.tick()

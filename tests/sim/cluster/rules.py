"""What must be true in every simulation of cluster nodes, at every moment and in the end.

votes        a node votes once in an epoch, also over its crashes
winners      an epoch has one winner
epochs       the current epoch of a node never falls, also over its crashes, unless its disk failed; a config epoch is
             not above it
owners       two nodes never claim a slot with one config epoch, unless SETSLOT NODE has taken that epoch without a
             vote. Even then it must be the moved slot, or the node must have been replaced without knowing it
minority     a primary that has not reached most of the others for long takes no writes
split brain  two nodes do not take writes to the same slots for long
writes       what a replica acknowledged, and then was confirmed to the client, is there in the end
agreement    after everything has healed, all agree on members, roles and slots, soon; a primary with replicas has
             slots, unless its first import was aborted
forgotten    a node that all have forgotten does not come back
"""

from __future__ import annotations

from typing import Final
from zlib import crc32

from gossamer.base.crc16 import SLOT_COUNT
from gossamer.cluster.wire import AUTH_REQUEST, NO_ID, PING, Message
from sim.cluster.simulator import Observer, Process, Simulator

MINORITY_GRACE_MS: Final = 300
ALL_SLOTS: Final = -1  # as a mask


class Rules(Observer):
    """Observes the nodes, and reports broken invariants."""

    def __init__(self) -> None:
        self.violations: list[str] = []
        self.votes: dict[tuple[int, int], bool] = {}  # (process, epoch) -> whether for itself
        self.winners: dict[int, int] = {}  # epoch -> process
        self.epochs: dict[int, int] = {}  # process -> the greatest epoch that it sent
        self.claims: dict[tuple[int, bytes], bytes] = {}  # (config epoch, sender) -> slots
        self.claimers: dict[int, set[bytes]] = {}
        self.by_hand = False  # epochs without votes
        # (config epoch that SETSLOT NODE took, node) -> the mask of the slots that another node may claim with it
        self.exempt: dict[tuple[int, bytes], int] = {}
        self.opposed: dict[int, bytes] = {}  # process -> the primary that it has last asked to replace
        self.replaced: set[bytes] = set()  # primaries that have not become replicas since
        self.first_imports: set[int] = set()  # processes without slots whose import has not succeeded
        self.split_brain_spans: dict[
            tuple[int, int], tuple[int, int]
        ] = {}  # processes -> since when, and until when
        self.confirmed: list[tuple[int, int]] = []
        self.accepted: list[tuple[int, int, tuple[int, int]]] = []  # every write: when, by which process
        self.lost = 0  # of them
        self.lost_span_ms = 0  # the longest time of which a node lost every write
        self.elections = 0
        self.trace = 0  # distinguishes one history from another

    def violate(self, rule: str, text: str) -> None:
        self.violations.append(f"{rule}: {text}")

    # -- at every moment ----------------------------------------------------------------------------------

    def on_vote(self, process: Process, message: Message) -> None:
        """It votes for another node; or for itself, as it asks others."""
        key = (process.index, message.current_epoch)
        is_own = message.kind == AUTH_REQUEST
        if key in self.votes and not (is_own and self.votes[key]):
            self.violate("votes", f"n{process.index} votes twice in epoch {message.current_epoch}")
        self.votes[key] = is_own

    def on_promotion(self, process: Process) -> None:
        if process.machine.core.election.asked:
            self.elections += 1
            epoch = process.machine.core.election.epoch
            if self.winners.setdefault(epoch, process.index) != process.index:
                self.violate("winners", f"n{process.index} and n{self.winners[epoch]} win epoch {epoch}")
            former = self.opposed.get(process.index, NO_ID)
            self.replaced.add(former)
            for taken, node_id in self.exempt:
                if node_id == former and taken >= epoch:
                    self.exempt[taken, node_id] = ALL_SLOTS

    def on_setslot(self, process: Process, slot: int, former_epoch: int) -> None:
        """SETSLOT NODE has given a node a slot. Several moves in a row share one new epoch."""
        myself = process.state.myself
        key = (myself.config_epoch, myself.node_id)
        if myself.config_epoch != former_epoch or key in self.exempt:
            mask = ALL_SLOTS if myself.node_id in self.replaced else 1 << slot
            self.exempt[key] = self.exempt.get(key, 0) | mask

    def on_import(self, process: Process) -> None:
        """A handover to this node begins."""
        if not process.state.myself.slot_count:
            self.first_imports.add(process.index)

    def track_role(self, process: Process, message: Message) -> None:
        """Record what ends an exemption, and whom a candidate would replace."""
        if message.kind == AUTH_REQUEST:
            self.opposed[process.index] = message.primary
        if process.state.myself.primary is not None:
            self.replaced.discard(message.sender)
        if process.state.my_primary().slot_count and not process.state.handovers:
            self.first_imports.discard(process.index)

    def on_message(self, process: Process, message: Message) -> None:
        self.track_role(process, message)
        info_fields = (
            process.simulator.now,
            process.index,
            message.kind,
            message.config_epoch,
            message.offset,
        )
        self.trace = crc32(b"%d %d %d %d %d" % info_fields, self.trace)
        told = self.epochs.get(process.index, 0)
        if message.current_epoch < told:
            self.violate("epochs", f"n{process.index} goes back from epoch {told} to {message.current_epoch}")
        if not process.has_not_saved:  # it casts no vote then, and follows the others' epochs
            self.epochs[process.index] = message.current_epoch
        if message.kind == AUTH_REQUEST and process.state.myself.node_id in process.state.settings.voters:
            self.on_vote(process, message)
        if message.kind != PING or message.primary != NO_ID or not process.state.myself.slot_count:
            return
        if message.config_epoch > message.current_epoch:
            self.violate("epochs", f"n{process.index} claims an epoch that is not there yet")
        self.claims[message.config_epoch, message.sender] = message.slots
        claimers = self.claimers.setdefault(message.config_epoch, set())
        claimers.add(message.sender)
        if not self.by_hand:
            for other in claimers:
                if other != message.sender and self.contested(message.config_epoch, message.sender, other):
                    self.violate("owners", f"two nodes claim a slot with config epoch {message.config_epoch}")

    def contested(self, epoch: int, one: bytes, other: bytes) -> int:
        """The mask of the slots that both nodes claim with this epoch, and must not."""
        both = int.from_bytes(self.claims[epoch, one], "little")
        both &= int.from_bytes(self.claims[epoch, other], "little")
        return both & ~self.exempt.get((epoch, one), 0) & ~self.exempt.get((epoch, other), 0)

    def on_write(self, simulator: Simulator, process: Process, alone_since_ms: int) -> None:
        """A node accepts a write. Also gets since when it has been without a majority; 0: it has one."""
        limit_ms = simulator.node_timeout_ms * 3 // 2 + MINORITY_GRACE_MS
        if alone_since_ms and simulator.now - alone_since_ms > limit_ms:
            text = f"n{process.index} takes writes {simulator.now - alone_since_ms} ms after it was cut off"
            self.violate("minority", text)

    def on_split_brain(self, simulator: Simulator, serving_nodes: list[Process]) -> None:
        """Two nodes have accepted writes to one slot: track for how long."""
        pair = (serving_nodes[0].index, serving_nodes[1].index)
        first_ms, last_ms = self.split_brain_spans.get(pair, (0, 0))
        if simulator.now - last_ms > simulator.node_timeout_ms:
            first_ms = simulator.now
        self.split_brain_spans[pair] = (first_ms, simulator.now)
        if simulator.now - first_ms > simulator.node_timeout_ms * 3 // 2 + MINORITY_GRACE_MS:
            self.violate(
                "split brain", f"n{pair[0]} and n{pair[1]} take writes for {simulator.now - first_ms} ms"
            )

    # -- in the end ---------------------------------------------------------------------------------------

    def unsettled(self, simulator: Simulator) -> str:
        """What not all agree on yet; nothing where they do."""
        alive = [process for process in simulator.processes if process.alive and not process.forgotten]
        ids = {process.state.myself.node_id for process in alive}
        first = alive[0].state
        may_be_empty = {
            process.state.myself.node_id for process in alive if process.index in self.first_imports
        }
        for process in alive:
            state = process.state
            if not state.is_ok:
                return f"n{process.index} calls the cluster down"
            if set(state.nodes) != ids:
                return f"n{process.index} knows {len(state.nodes)} nodes of {len(ids)}"
            for node in state.order:
                if node.flags & 0b11111100 & ~16:  # fail?, fail, handshake, noaddr, meet
                    return f"n{process.index} has node {node.node_id[:6].decode()} with flags {node.flags}"
                primary = node.primary
                if node.is_replica() and not (
                    primary and (primary.slot_count or primary.node_id in may_be_empty)
                ):
                    return f"n{process.index} sees a replica without a primary that serves"
            for slot in range(0, SLOT_COUNT, 64):
                owner, other = state.owners[slot], first.owners[slot]
                if owner is None or other is None or owner.node_id != other.node_id:
                    return f"n{process.index} has another owner of slot {slot}"
            if state.myself.primary is not None:
                followed = simulator.at_ip.get(process.upstream)
                if followed is None or followed.state.myself.node_id != state.myself.primary.node_id:
                    return f"n{process.index} does not get its primary's data"
            if state.handovers:
                return f"n{process.index} has an unfinished handover"
            if state.migrating or state.importing:
                return f"n{process.index} has open slots"
        epochs = [process.state.myself.config_epoch for process in alive if process.state.myself.slot_count]
        if len(set(epochs)) != len(epochs):
            return f"equal config epochs: {epochs}"
        return ""

    def check_writes(self, simulator: Simulator) -> None:
        """Every write that was confirmed is at the node that serves its slot; of the others, count the lost ones."""
        kept: set[tuple[int, int]] = set()
        for process in simulator.processes:
            myself = process.state.myself
            if process.alive and myself.slot_count:
                kept.update([write for write in process.version.writes() if myself.owns(write[0])])
        for write in self.confirmed:
            if write not in kept:
                self.violate("writes", f"write {write[1]} to slot {write[0]} is not at the slot's owner")
                return
        losing: dict[int, tuple[int, int]] = {}  # process -> since when, and until when
        for when_ms, index, write in self.accepted:
            first_ms, last_ms = losing.pop(index, (when_ms, when_ms))
            if write not in kept:
                if when_ms - last_ms > simulator.node_timeout_ms:
                    first_ms = when_ms
                losing[index] = (first_ms, when_ms)
                self.lost += 1
                self.lost_span_ms = max(self.lost_span_ms, when_ms - first_ms)

"""Slots that move while things go wrong, and the operator who finishes the moves afterwards.

Owns: the steps of a move, as `redis-cli --cluster reshard` makes them, each at a moment of its own; and
`fix`. A step at a node that is down ends the move where it is. Keys are copied, and deleted at the source
when the target's replicas have them.
"""

from __future__ import annotations

from typing import Final

from gossamer.cluster.slot_commands import set_slot
from sim.cluster.data import Version, contains
from sim.cluster.simulator import Process, Simulator

STEP_MS: Final = 400
FIX_MS: Final = 2000


class Moves:
    """All moves of one simulation."""

    def __init__(self, simulator: Simulator) -> None:
        self.simulator = simulator
        self.moved: set[int] = set()

    def order(self, process: Process, slot: int, action: bytes, target: Process | None) -> bool:
        """CLUSTER SETSLOT at one node; whether it could be sent."""
        if not process.alive or process.paused or process.state.myself.primary is not None:
            return False
        if process.state.has_unconfirmed_claim(b""):
            return False
        node = None if target is None else self.simulator.node_of(target, process)
        if target is not None and (node is None or node.is_replica()):
            return False
        if action == b"importing" and process.state.owners[slot] is process.state.myself:
            return False
        if action == b"migrating" and process.state.owners[slot] is not process.state.myself:
            return False
        process.machine.core.now_ms = self.simulator.now
        former_epoch = process.state.myself.config_epoch
        process.guard(set_slot, process.machine.core, slot, action, node)
        if action == b"node" and target is process:
            self.simulator.observer.on_setslot(process, slot, former_epoch)
        if process.alive:
            process.guard(process.machine.settle, self.simulator.now)
        return process.alive

    def begin(self, source: Process, target: Process, slot: int) -> None:
        self.moved.add(slot)
        if self.order(target, slot, b"importing", source) and self.order(source, slot, b"migrating", target):
            self.later(self.copy, source, target, slot)

    def later(self, step: object, source: Process, target: Process, slot: int) -> None:
        delay_ms = self.simulator.random.randrange(1, STEP_MS)
        self.simulator.after(delay_ms, step, source, target, slot)  # type: ignore[arg-type]

    def can_copy(self, source: Process, target: Process, slot: int) -> bool:
        state = target.state
        return (
            source.alive
            and target.alive
            and not (source.paused or target.paused)
            and slot in source.state.migrating
            and slot in state.importing
            and self.simulator.is_open(source, target)
            and self.simulator.is_open(target, source)
        )

    def copy(self, source: Process, target: Process, slot: int) -> None:
        if self.can_copy(source, target, slot):
            version = copy_keys(source, target, slot)
            self.simulator.after(300, self.delete, source, target, slot, version)

    def delete(self, source: Process, target: Process, slot: int, version: Version) -> None:
        copies = sum(p is not target and contains(p.version, version) for p in self.simulator.processes)
        if copies >= target.replica_count() and self.can_copy(source, target, slot):
            drop_keys(source, slot)
            self.later(self.give_target, source, target, slot)

    def give_target(self, source: Process, target: Process, slot: int) -> None:
        if slot in target.state.importing and self.order(target, slot, b"node", target):
            self.later(self.give_source, source, target, slot)

    def give_source(self, source: Process, target: Process, slot: int) -> None:
        if not holds(source, slot) and self.order(source, slot, b"node", target):
            for other in self.simulator.processes:
                if other is not source and other is not target:
                    self.order(other, slot, b"node", target)

    # -- afterwards ---------------------------------------------------------------------------------------

    def fix(self) -> None:
        """As `redis-cli --cluster fix`: all keys of an open slot to one node, and the slot too."""
        primaries = [p for p in self.simulator.processes if p.state.myself.primary is None]
        if not all(p.alive for p in primaries):  # the tool refuses while a primary is unreachable
            self.simulator.after(FIX_MS, self.fix)
            return
        for slot in sorted(self.moved):
            owners = [p for p in primaries if p.state.owners[slot] is p.state.myself]
            holders = [p for p in primaries if holds(p, slot)]
            is_open = any(slot in p.state.migrating or slot in p.state.importing for p in primaries)
            if not is_open and len(owners) == 1 and holders in ([], owners):
                continue
            owner = max(owners or holders or primaries, key=lambda p: p.state.myself.config_epoch)
            for holder in holders:
                if holder is not owner:
                    copy_keys(holder, owner, slot)
                    drop_keys(holder, slot)
            for process in primaries:
                if process in owners and process is not owner:  # STABLE alone would let it take writes again
                    self.order(process, slot, b"node", owner)
                self.order(process, slot, b"stable", None)
            if not owners:
                self.order(owner, slot, b"importing", next(p for p in primaries if p is not owner))
                self.order(owner, slot, b"node", owner)
        if self.moved:
            self.simulator.after(FIX_MS, self.fix)


def holds(process: Process, slot: int) -> bool:
    return any(at == slot for at, _ in process.version.writes())


def copy_keys(source: Process, target: Process, slot: int) -> Version:
    there = target.version.writes()
    for write in sorted(source.version.writes() - there):
        if write[0] == slot:
            target.write(*write)
    return target.version


def drop_keys(process: Process, slot: int) -> None:
    process.version = process.synced = Version(process.version, None, frozenset((slot,)))

"""Slot handovers in the random simulations. The keys arrive at once; exports.py simulates their transfer."""

from __future__ import annotations

from typing import Final

from gossamer.cluster.migration import handover
from gossamer.cluster.migration.record import OFFERED, Handover
from sim.cluster.moves import copy_keys, drop_keys
from sim.cluster.simulator import Process, Simulator

OFFER_MS: Final = 10_000


def hand_over(simulator: Simulator, source: Process, target: Process, slots: list[int]) -> list[Handover]:
    """Begin a handover. Returns the records of source and target, or nothing if a server would refuse."""
    to, origin = simulator.node_of(target, source), simulator.node_of(source, target)
    if to is None or origin is None or source is target or not target.alive or target.paused:
        return []
    if not (simulator.is_open(source, target) and simulator.is_open(target, source)) or target.upstream:
        return []
    for process in (source, target):
        if process.state.importing or process.state.migrating or process.is_guarded():
            return []
    for slot in slots:
        if (
            not source.serves(slot)
            or target.state.owners[slot] is not origin
            or not target.state.is_stray(slot)
        ):
            return []
    for slot in slots:
        drop_keys(target, slot)
        copy_keys(source, target, slot)
    simulator.observer.on_import(target)
    name = simulator.new_id()
    simulator.record(source, f"hands slots {slots[:5]} over to n{target.index}")
    offer = handover.begin(source.machine.core, name, slots, to, True)
    simulator.after(OFFER_MS, source.receive, source.life, expire, source, offer)
    return [offer, handover.begin(target.machine.core, name, slots, origin, False)]


def expire(source: Process, offer: Handover) -> None:
    if offer.stage == OFFERED:
        handover.cancel(source.machine.core, offer)

"""What goes wrong in a simulation of cluster nodes, drawn from its seed.

Owns the kinds of faults and when they begin and end; every one can end, and `heal` ends all.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from gossamer.cluster import election, manual_failover, membership, roles, stepping_down
from gossamer.cluster.migration.record import (
    CLAIMED,
    CONFIRMED,
    ELECTING,
    FENCED,
    PREPARED,
    RELEASED,
    Handover,
)
from sim.cluster.handovers import hand_over
from sim.cluster.moves import FIX_MS, Moves
from sim.cluster.simulator import BUS_PORT, PORT, Process, Simulator

FORGET_MS: Final = 100  # from node to node


class Faults:
    """A plan for one simulation."""

    def __init__(self, simulator: Simulator, handed_over: list[int]) -> None:
        self.handed_over = handed_over  # slots, which the client then prefers
        self.simulator = simulator
        self.random = simulator.random
        self.victim: Process | None = None  # the next fault takes this node
        self.healed = False
        self.renumbered = False
        self.data_lost = False
        self.moves = Moves(simulator)
        self.cuts: list[list[tuple[int, int]]] = []
        self.kinds: list[tuple[int, Callable[[], None]]] = [
            (6, self.crash_primary),
            (3, self.crash_any_node),
            (3, self.crash_at_some_step),
            (3, self.crash_after_vote),
            (3, self.pause),
            (3, self.split),
            (4, self.isolate_primary),
            (3, self.cut_one_way),
            (2, self.fail_disk),
            (2, self.lose_packets),
            (2, self.set_clock),
            (2, self.reset_links),
            (2, self.fail_over_manually),
            (1, self.renumber_all),
            (2, self.lose_data),
            (2, self.terminate_primary),
            (3, self.move_slots),
            (2, self.stall_bus),
            (2, self.filter_packets),
            (2, self.change_shard),
            (2, self.forget_replica),
        ]

    def plan(self, start_ms: int, length_ms: int) -> None:
        """Most simulations have a few kinds of faults only, so that each kind is seen at its worst."""
        functions = [function for weight, function in self.kinds for _ in range(weight)]
        if self.random.random() < 0.7:
            functions = [self.random.choice(functions) for _ in range(3)]
        if self.random.random() < 0.5:  # a reshard is running
            for when in range(start_ms + 500, start_ms + length_ms, length_ms // 6):
                for _ in range(self.random.choice((1, 1, 3))):
                    self.simulator.after(when - self.simulator.now, self.begin, self.hand_over_slots)
            start_ms += self.random.randrange(length_ms // 2)
        first = self.random.choice((self.crash_primary, self.isolate_primary, self.random.choice(functions)))
        self.simulator.after(start_ms - self.simulator.now, self.begin, first)
        for _ in range(self.random.randrange(2, 7)):
            when = start_ms + self.random.randrange(length_ms)
            self.simulator.after(when - self.simulator.now, self.begin, self.random.choice(functions))

    def begin(self, fault: Callable[[], None]) -> None:
        if not self.healed:
            self.simulator.record(None, fault.__name__)
            fault()

    def later(self, least_ms: int, most_ms: int, function: Callable[..., None], *arguments: object) -> None:
        self.simulator.after(self.random.randrange(least_ms, most_ms), function, *arguments)

    def random_process(self) -> Process:
        return self.victim or self.random.choice(self.simulator.processes)

    def random_primary(self) -> Process:
        primaries = [p for p in self.simulator.processes if p.alive and p.state.myself.slot_count]
        return self.victim or self.random.choice(primaries or self.simulator.processes)

    # -- processes ----------------------------------------------------------------------------------------

    def crash(self, process: Process, least_ms: int, most_ms: int) -> None:
        if process.alive:
            process.crash()
            self.later(least_ms, most_ms, self.start, process)

    def start(self, process: Process) -> None:
        if not process.alive:
            self.simulator.record(process, "start")
            process.start()
            if self.renumbered:  # a node that starts later than the others does not know their addresses
                self.simulator.after(1000, self.introduce)

    def crash_primary(self) -> None:
        self.crash(self.random_primary(), 50, 4 * self.simulator.node_timeout_ms)

    def lose_data(self) -> None:
        """One node comes back without its data: a replica has all of it. Once in a simulation."""
        process = self.random.choice((self.random_primary(), self.random_process()))
        replicas = [p for p in self.simulator.processes if p.upstream == process.ip]
        is_copied = process.upstream != b"" or any(
            p.alive and p.has_data and not p.forgotten for p in replicas
        )
        # Otherwise no node votes.
        is_alike = all(p is not self.simulator.without_list for p in [process, *replicas])
        if not self.data_lost and process.alive and is_copied and is_alike:
            self.data_lost = process.loses_data = True
            self.crash(process, 50, 2 * self.simulator.node_timeout_ms)

    def terminate_primary(self) -> None:
        """SIGTERM: it hands over first, and ends in any case."""
        process = self.random_primary()
        if process.alive and not process.paused:
            process.machine.core.now_ms = self.simulator.now
            process.guard(stepping_down.ask, process.machine.core, False)
            self.later(100, 3000, self.crash, process, 50, 4 * self.simulator.node_timeout_ms)

    def crash_any_node(self) -> None:
        self.crash(self.random_process(), 50, 4 * self.simulator.node_timeout_ms)

    def crash_at_some_step(self) -> None:
        """Soon, in the middle of what it does."""
        process = self.random_process()
        process.crash_after_steps = self.random.randrange(1, 80)
        for wait_ms in range(500, 20_000, 1500):
            self.simulator.after(wait_ms, self.start, process)

    def crash_after_vote(self) -> None:
        """Crash voters as soon as their vote is sent; they restart at once, and may be asked again."""
        for process in self.simulator.processes:
            process.crashes_after_vote = self.random.random() < 0.7
            for wait_ms in range(200, 20_000, 700):
                self.simulator.after(wait_ms, self.start, process)

    def pause(self) -> None:
        process = self.random_process()
        if process.alive and not process.paused:
            process.paused = True
            self.later(200, 3 * self.simulator.node_timeout_ms, self.resume, process, process.life)

    def resume(self, process: Process, life: int) -> None:
        if process.paused and process.life == life:
            process.resume()

    def fail_disk(self) -> None:
        process = self.random_process()
        process.disk_fails = True
        self.later(1000, 10_000, self.repair_disk, process)

    def repair_disk(self, process: Process) -> None:
        process.disk_fails = False

    def set_clock(self) -> None:
        """Step the wall clock: packets then carry other PONG times."""
        self.random_process().clock_step_ms += self.random.choice((-1, 1)) * self.random.choice(
            (400, 5000, 3_600_000)
        )

    # -- the operator -------------------------------------------------------------------------------------

    def fail_over_manually(self) -> None:
        """CLUSTER FAILOVER, sometimes with FORCE, on a replica."""
        replicas = [
            p
            for p in self.simulator.processes
            if p.alive and not p.paused and p.state.myself.primary is not None
        ]
        if replicas:
            process = self.random.choice(replicas)
            process.machine.core.now_ms = self.simulator.now
            # FORCE gives up what the replica lacks. Before its first sync with a new shard, that is every write.
            forced = self.random.random() < 0.3 and not process.has_foreign_data
            process.guard(manual_failover.begin, process.machine.core, forced)

    def change_shard(self) -> None:
        """CLUSTER REPLICATE: a replica goes to another primary, which may end before it has given its data."""
        replicas = [
            p
            for p in self.simulator.processes
            if p.alive and not p.paused and p.state.myself.primary is not None
        ]
        primary = self.random_primary()
        if not replicas or not primary.alive:
            return
        process = self.random.choice(replicas)
        left = self.simulator.at_ip.get(process.upstream)
        if self.data_lost and left is not None and (left.loses_data or left.guarded_until_ms):
            return  # it may have the only copy of its shard's data
        node = self.simulator.node_of(primary, process)
        if node is not None and node.votes() and node is not process.state.myself.primary:
            process.machine.core.now_ms = self.simulator.now
            process.guard(roles.follow, process.machine.core, node)
            self.later(20, 1000, self.crash, primary, 50, 4 * self.simulator.node_timeout_ms)

    def forget_replica(self) -> None:
        """CLUSTER FORGET at every node, while all are there; the replica runs on. Once in a simulation."""
        processes = self.simulator.processes
        replicas = [p for p in processes if p.state.myself.primary is not None]
        if (
            self.renumbered
            or self.data_lost  # it may be the one that has them
            or not replicas
            or not all(p.alive and not p.paused and not p.forgotten and not p.disk_fails for p in processes)
        ):
            return
        process = self.random.choice(replicas)
        if election.may_request_votes(process.machine.core):
            # It becomes a primary before all have forgotten it, and its slots would be forgotten with it.
            return
        process.forgotten = True
        for turn, other in enumerate(processes):
            if other is not process:
                self.simulator.after(1 + turn * FORGET_MS, self.forget, other, process.state.myself.node_id)

    def forget(self, process: Process, node_id: bytes) -> None:
        node = process.state.nodes.get(node_id)
        # The command refuses to forget a node's own primary, which a node that has missed a failover still has.
        if not process.alive or process.paused or (node is not None and node is process.state.myself.primary):
            self.simulator.after(500, self.forget, process, node_id)
        elif node is not None:
            process.machine.core.now_ms = self.simulator.now
            process.guard(membership.forget, process.machine.core, node, process.state.settings.forgotten_ms)
            process.guard(
                process.machine.settle, self.simulator.now
            )  # it is in the file before the reply leaves

    def renumber_all(self) -> None:
        """Every process is started again with another address, as pods are."""
        if any(process.forgotten for process in self.simulator.processes):
            return  # it would be introduced again
        for process in self.simulator.processes:
            if process.alive:
                process.crash()
        self.simulator.renumber(self.simulator.processes)
        self.renumbered = True
        for process in self.simulator.processes:
            self.later(50, 2000, self.start, process)
        self.simulator.after(3000, self.introduce)

    def introduce(self) -> None:
        """An operator, or an agent, gives one node the new addresses of all others."""
        alive = [p for p in self.simulator.processes if p.alive and not p.paused]
        if not alive:
            return
        teller = alive[0]
        teller.machine.core.now_ms = self.simulator.now
        for other in alive[1:]:
            teller.guard(membership.meet, teller.machine.core, other.ip, PORT, BUS_PORT)

    def move_slots(self) -> None:
        """Some slots with data go from one primary to another."""
        source, target = self.random_primary(), self.random_primary()
        slots = sorted({slot for slot, _ in source.version.writes() if source.serves(slot)})
        slots = [slot for slot in slots if slot not in self.handed_over]
        if source is not target and slots:
            for slot in self.random.sample(slots, min(len(slots), 3)):
                self.moves.begin(source, target, slot)

    def hand_over_slots(self) -> None:
        """An atomic migration ends, and up to three faults hit the two shards in one of its stages."""
        source = self.random_primary()
        target = self.random.choice(
            [p for p in self.simulator.processes if p is not source and not p.upstream] or [source]
        )
        slots = sorted(
            {slot for slot, _ in source.version.writes() if source.serves(slot)} - self.moves.moved
        )[:3]
        records = hand_over(self.simulator, source, target, slots) if slots else []
        if records:
            self.handed_over += slots
            stage = self.random.choice((PREPARED, FENCED, ELECTING, CLAIMED, CLAIMED, CONFIRMED, RELEASED))
            self.await_stage(records, stage, [source, target], 1500)

    def await_stage(self, records: list[Handover], stage: bytes, ends: list[Process], left_ms: int) -> None:
        if stage in [record.stage for record in records]:
            replicas = [p for p in self.simulator.processes if p.upstream in (ends[0].ip, ends[1].ip)]
            for _ in range(self.random.randrange(4)):
                self.later(
                    0,
                    2 * self.simulator.delay_ms,
                    self.inject_node_fault,
                    self.random.choice(ends * 3 + replicas),
                )
        elif left_ms:
            self.simulator.after(1, self.await_stage, records, stage, ends, left_ms - 1)

    def inject_node_fault(self, process: Process) -> None:
        """One of the faults that concern a single node."""
        if not self.healed:
            kinds: list[Callable[[], None]] = [
                self.crash_any_node,
                self.crash_any_node,
                self.pause,
                self.isolate_primary,
                self.stall_bus,
                self.fail_disk,
            ]
            self.victim = process
            self.simulator.record(process, "is hit")
            self.begin(self.random.choice(kinds))
            self.victim = None

    # -- the network --------------------------------------------------------------------------------------

    def cut(self, pairs: list[tuple[int, int]]) -> None:
        self.simulator.change_cut(pairs, 1)
        self.cuts.append(pairs)
        self.later(500, 5 * self.simulator.node_timeout_ms, self.end_fault, pairs)

    def end_fault(self, pairs: list[tuple[int, int]]) -> None:
        if pairs in self.cuts:
            self.cuts.remove(pairs)
            self.simulator.change_cut(pairs, -1)

    def between(self, one: list[Process], other: list[Process]) -> list[tuple[int, int]]:
        return [pair for a in one for b in other for pair in ((a.index, b.index), (b.index, a.index))]

    def split(self) -> None:
        one = [process for process in self.simulator.processes if self.random.random() < 0.5]
        self.cut(self.between(one, [process for process in self.simulator.processes if process not in one]))

    def isolate_primary(self) -> None:
        process = self.random_primary()
        self.cut(
            self.between([process], [other for other in self.simulator.processes if other is not process])
        )

    def cut_one_way(self) -> None:
        pairs = []
        for _ in range(self.random.randrange(1, 6)):
            a, b = self.random.sample(self.simulator.processes, 2)
            pairs.append((a.index, b.index))
        self.cut(pairs)

    def stall_bus(self) -> None:
        self.random_primary().bus_stalled_until_ms = self.simulator.now + self.random.randrange(200, 14_000)

    def filter_packets(self) -> None:
        """DEBUG DROP-CLUSTER-PACKET-FILTER on one node or on all."""
        until_ms = self.simulator.now + self.random.randrange(200, 3 * self.simulator.node_timeout_ms)
        for process in self.random.choice(([self.random_process()], self.simulator.processes)):
            process.filters_until_ms = until_ms

    def lose_packets(self) -> None:
        self.simulator.loss = self.random.choice((0.05, 0.3))
        self.later(1000, 10_000, self.lose_none)

    def lose_none(self) -> None:
        self.simulator.loss = 0.0

    def reset_links(self) -> None:
        for wire in list(self.simulator.wires):
            if self.random.random() < 0.5:
                self.simulator.lose(wire)

    # -- the end ------------------------------------------------------------------------------------------

    def heal(self) -> None:
        """End all faults."""
        self.healed = True
        self.simulator.record(None, "heal")
        self.simulator.cuts.clear()
        self.cuts = []
        self.simulator.loss = 0.0
        for process in self.simulator.processes:
            process.disk_fails = False
            process.bus_stalled_until_ms = process.filters_until_ms = 0
            process.crash_after_steps = 0
            process.crashes_after_vote = False
            self.resume(process, process.life)
            self.start(process)
        if self.moves.moved:
            self.simulator.after(FIX_MS, self.moves.fix)
        if self.renumbered:  # a node that was introduced during a partition has missed that
            self.simulator.after(1000, self.introduce)

"""Atomic migrations in the simulator, interrupted in every state, on either side.

    PYTHONPATH=src:tests python -m sim.cluster.migrations --atomic --seeds 1000

Owns what stands in for the engine and for the connection of two nodes; `cluster/migration/jobs.py` is the
real one. Nothing is repaired afterwards: the nodes themselves must leave each key at one primary.
"""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, Final

from gossamer.base.compat import REDIS_72
from gossamer.cluster.migration import jobs as slot_jobs
from gossamer.cluster.migration.job import ExportLink, ExportLinks, MigrationJob
from gossamer.cluster.migration.jobs import SlotJobs
from gossamer.cluster.nodes import Node
from gossamer.engine.interfaces import ReplicationBackend
from sim.cluster.data import Version, contains
from sim.cluster.moves import drop_keys
from sim.cluster.simulator import TICK_MS, Process, Simulator
from sim.simulation import Crash

SENDING_MS: Final = 300
REPL_TIMEOUT_S: Final = 5
STATES: Final = (
    slot_jobs.SNAPSHOTTING, slot_jobs.STREAMING, slot_jobs.WAITING_TO_PAUSE, slot_jobs.PAUSED, slot_jobs.GRANTED,
    slot_jobs.RECEIVING, slot_jobs.WAITING_FOR_PAUSED, slot_jobs.REQUESTED, slot_jobs.SUCCESS,
)  # fmt: skip


class Pausing:
    def __init__(self, process: Process) -> None:
        self.process = process

    @property
    def holders(self) -> int:
        return int(self.process.simulator.now < self.process.held_until_ms)

    def hold_writes(self, holder: int) -> None:
        self.process.held_until_ms = self.process.simulator.now + slot_jobs.PAUSE_MS

    def release_writes(self, holder: int) -> None:
        self.process.held_until_ms = 0


class Replicas(ReplicationBackend):
    def __init__(self, process: Process) -> None:
        self.process = process

    def count_slot_aware_replicas(self, version: int) -> int:
        return 0

    def offset(self) -> int:
        return self.process.version.offset

    def count_at(self, offset: int) -> int:
        """Those that can be reached, with so much of the data."""
        return sum(
            other.alive
            and other.has_data
            and other.upstream == self.process.ip
            and other.version.offset >= offset
            for other in self.process.simulator.processes
        )


class Connection(ExportLink):
    """From the source to the target: the source's link, and the target's client."""

    def __init__(self, exports: Exports, source: Process, job: MigrationJob, target_ip: bytes) -> None:
        self.exports = exports
        self.simulator = exports.simulator
        self.source, self.source_life, self.job = source, source.life, job
        target = self.simulator.at_ip[target_ip]
        self.target, self.target_life = target, target.life
        self.closed = False
        self.sends = False
        self.is_replay_source = False
        self.due_ms = 0
        self.later(self.target, self.establish)

    def later(self, process: Process, function: Any, *arguments: Any) -> None:
        """Deliver something, in order, while the connection is open."""
        self.due_ms = max(self.due_ms, self.simulator.now + self.simulator.latency())
        self.simulator.after(self.due_ms - self.simulator.now, self.arrive, process, function, *arguments)

    def arrive(self, process: Process, function: Any, *arguments: Any) -> None:
        if self.closed:
            return
        lives = (self.source.life, self.target.life)
        if lives != (self.source_life, self.target_life) or not (self.source.alive and self.target.alive):
            self.lose()
            return
        process.machine.core.now_ms = self.simulator.now
        process.guard(function, *arguments)
        process.guard(process.machine.settle, self.simulator.now)

    def lose(self) -> None:
        """Both ends learn of it, if they are there."""
        self.closed = True
        jobs = self.exports.jobs[self.source]
        if self.source.life == self.source_life and self.source.alive and not jobs.is_granted(self.job):
            self.source.guard(jobs.fail, self.job, b"lost")

    # -- the target's client ------------------------------------------------------------------------------

    def establish(self) -> None:
        arriving = MigrationJob(self.job.name, True, self.job.ranges, 0)
        arriving.source = self.job.source
        self.exports.jobs[self.target].establish(self, arriving)  # type: ignore[arg-type]
        self.later(self.source, self.exports.jobs[self.source].on_established, self.job)

    def set_reply_mode(self, mode: int) -> None: ...

    def mark_pending(self) -> None: ...

    def close_soon(self) -> None:
        self.simulator.after(1, self.lose)

    def push_writer(self, always: bool) -> Connection:
        return self

    def raw(self, request: bytes) -> None:
        word = request.split(b"\r\n")[-2].lower()
        self.later(self.source, self.exports.jobs[self.source].on_target_subcommand, self.job, word)

    # -- the source's link --------------------------------------------------------------------------------

    def send_syncslots(self, word: bytes) -> None:
        if word.startswith(b"CAPA") and self.exports.as_valkey:
            return
        self.later(self.target, self.exports.jobs[self.target].on_source_subcommand, self, word.lower())

    def send_keys(self) -> None:
        self.sends = True
        for slot, number in sorted(self.source.version.writes()):
            self.forward_write(slot, number)
        self.due_ms = max(self.due_ms, self.simulator.now + self.simulator.random.randrange(1, SENDING_MS))
        self.simulator.after(self.due_ms - self.simulator.now, self.arrive, self.source, self.keys_sent)

    def keys_sent(self) -> None:
        self.exports.jobs[self.source].on_keys_sent(self.job)

    def forward_write(self, slot: int, number: int) -> None:
        """Send a write, old or new, to the target."""
        if self.sends and slot in self.job.slots and not self.closed:
            self.later(self.target, self.target.write, slot, number)

    def close(self) -> None:
        self.sends = False
        self.simulator.after(self.simulator.latency(), self.lose)


class Links(ExportLinks):
    def __init__(self, exports: Exports, process: Process) -> None:
        self.exports = exports
        self.process = process

    def open(self, job: MigrationJob, target: Node) -> ExportLink:
        connection = Connection(self.exports, self.process, job, target.ip)
        self.exports.connections.append(connection)
        return connection


class Exports:
    """The jobs of all nodes, and which node crashes when a job reaches a given state."""

    def __init__(self, simulator: Simulator, state: bytes, ends_other: bool, back_after_ms: int) -> None:
        self.simulator = simulator
        self.wanted = (state, ends_other, back_after_ms)
        self.as_valkey = False  # sources do not offer a handover
        self.interrupted = False
        self.jobs: dict[Process, SlotJobs] = {}
        self.lives: dict[Process, int] = {}
        self.arriving: dict[Process, list[int]] = {}  # as saved on its disk
        self.connections: list[Connection] = []
        # The import markers in the stream, and their positions.
        self.markers: list[tuple[Version, bytes]] = []
        self.seen: dict[Process, bytes] = {}
        for process in simulator.processes:
            self.begin(process)
            self.listen(process)
        self.tick()

    def listen(self, process: Process) -> None:
        write, apply_version = process.write, process.apply_version

        def forwarded_write(slot: int, number: int) -> Version:
            for connection in self.connections:
                if connection.source is process:
                    connection.forward_write(slot, number)
            return write(slot, number)

        def read_version(ip: bytes, version: Version) -> None:
            apply_version(ip, version)
            text = next(
                (text for marker, text in reversed(self.markers) if contains(process.version, marker)), b""
            )
            if text != self.seen.get(process, b"") and process.upstream:
                self.seen[process] = text
                self.jobs[process].read_imports(text)

        process.write = forwarded_write  # type: ignore[method-assign]
        process.apply_version = read_version  # type: ignore[method-assign]

    def begin(self, process: Process) -> None:
        """A process has started: delete what it was importing when it crashed."""
        for slot in self.arriving.pop(process, []):
            if process.state.is_stray(slot):
                drop_keys(process, slot)
        engine: Any = SimpleNamespace(
            loop_state=SimpleNamespace(unix_us=lambda: self.simulator.now * 1000, running=None),
            limits=SimpleNamespace(compat=REDIS_72),
            config=SimpleNamespace(settings=SimpleNamespace(repl_timeout=REPL_TIMEOUT_S)),
            state=SimpleNamespace(hidden_slots=frozenset()),
            pausing=Pausing(process),
            backends=SimpleNamespace(replication=Replicas(process)),
            effects=SimpleNamespace(add_message=lambda db, words: self.mark(process), flush=lambda now: None),
        )
        jobs = self.jobs[process] = SlotJobs(process.machine.core, engine)
        jobs.links = Links(self, process)
        self.lives[process] = process.life
        self.seen.pop(process, None)
        backend: Any = process.machine.backend
        backend.keep_arriving = lambda slots: self.arriving.__setitem__(process, slots)
        backend.handovers_changed = jobs.on_handovers_changed
        enter = jobs.enter

        def watched(job: MigrationJob, state: bytes) -> None:
            enter(job, state)
            self.interrupt_if_due(process, job, state)

        jobs.enter = watched  # type: ignore[method-assign]

    def mark(self, process: Process) -> None:
        process.version = process.synced = Version(process.version, None, frozenset())
        self.markers.append((process.version, self.jobs[process].imports_text()))

    def interrupt_if_due(self, process: Process, job: MigrationJob, state: bytes) -> None:
        wanted, ends_other, back_after_ms = self.wanted
        if state != wanted or self.interrupted:
            return
        self.interrupted = True
        connection = next(c for c in self.connections if c.job.name == job.name)
        other = connection.target if process is connection.source else connection.source
        ends = other if ends_other else process
        self.simulator.after(back_after_ms + 1, lambda: None if ends.alive else ends.start())
        if not ends_other:
            raise Crash
        other.crash()

    def tick(self) -> None:
        for process in self.simulator.processes:
            if not process.alive:
                continue
            if self.lives[process] != process.life:
                self.begin(process)
            process.machine.core.now_ms = self.simulator.now
            process.guard(self.jobs[process].tick)
        for connection in self.connections:
            if not connection.closed and connection.target.life != connection.target_life:
                connection.lose()
        self.simulator.after(TICK_MS // 2, self.tick)

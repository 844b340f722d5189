"""Servers that replicate in virtual time: real engines with the replication and persistence that ship.

Owns the clock, the network between the servers (bytes delayed, split anywhere, cut, kept apart), their disks,
and their child processes, whose work takes time. `run.py` chooses the faults.

Invariants: everything that happens follows from the seed; bytes of one direction of a connection arrive in
order and only while it lives; a crash leaves of a server what it has on its disk and nothing else.
"""

from __future__ import annotations

import heapq
import random
from collections.abc import Callable

from mypy_extensions import i64

from gossamer.base.clock import ManualClock
from gossamer.base.event_log import LOG_NOTICE
from gossamer.base.outgoing import OutgoingHandler
from gossamer.base.processes import ChildPipe, Job
from gossamer.base.rng import Random64
from gossamer.config.config import Config
from gossamer.engine.client import Client, ClientTransport
from gossamer.engine.cron import Cron
from gossamer.engine.engine import Engine
from gossamer.engine.interfaces import EngineHooks
from gossamer.engine.memory import MemoryAccount
from gossamer.engine.server_flags import SERVER_LOADING
from gossamer.persistence.persistence import Persistence
from gossamer.replication.interfaces import ReplicationEnvironment
from gossamer.replication.primary_link import CONNECTED, PrimaryLink
from gossamer.replication.replicas import Replicas
from gossamer.replication.replication import Replication
from gossamer.resp.parser import RequestParser
from gossamer.server.assembly import assemble_engine
from gossamer.system.inline import InlineProcesses, MemoryPipe
from sim.replication.fingerprint import fingerprint
from sim.simulation import Timeline
from sim.snapshots.pacing import is_forkless, use_forkless
from support.in_process.engines import BugsKept
from support.in_process.fakes import FakeBackground, FakeDisk, give_up

LATENCY_MS = (1, 30)
DIED = "the other side died"


class Simulator(Timeline):
    """Time, chance, and everybody in it."""

    def __init__(self, seed: int) -> None:
        super().__init__()
        self.seed = seed
        self.random = random.Random(seed)
        self.clock = ManualClock()
        self.nodes: list[Node] = []
        self.engines: list[Engine] = []  # of every start of a node
        self.story: list[str] = []
        self.counts: dict[str, int] = {}
        self.after_step: Callable[[], None] = lambda: None

    def step(self) -> None:
        """The next event, and the end of the turn in which it came."""
        when, _, function, arguments = heapq.heappop(self.queue)
        self.advance(when)
        function(*arguments)
        for node in self.nodes:
            node.finish_iteration()
        self.after_step()

    def run_until(self, when_ms: int) -> None:
        while self.queue and self.queue[0][0] <= when_ms:
            self.step()
        self.advance(when_ms)

    def release_lua_runtimes(self) -> None:
        """Let the run be freed: the garbage collector cannot trace through a Lua runtime."""
        for engine in self.engines:
            engine.scripts.flush()
            engine.functions.clear()

    def advance(self, when: int) -> None:
        if when > self.now:
            self.clock.advance_ms(when - self.now)
            self.now = when

    def log_event(self, text: str) -> None:
        self.story.append(f"{self.now / 1000:9.3f}  {text}")

    def count(self, what: str, by: int = 1) -> None:
        self.counts[what] = self.counts.get(what, 0) + by

    def latency(self) -> int:
        return self.random.randint(*LATENCY_MS)


class Pipe:
    """One direction of a connection: pieces arrive in order, cut anywhere."""

    def __init__(self, simulator: Simulator, wire: Wire, deliver: Callable[[bytes], None]) -> None:
        self.simulator = simulator
        self.wire = wire
        self.deliver = deliver
        self.free_at = 0
        self.underway_bytes = 0
        self.is_held = False
        self.kept: list[bytes] = []  # what has arrived while reading was paused

    def put(self, data: bytes) -> None:
        rng = self.simulator.random
        self.underway_bytes += len(data)
        while data:
            size = len(data) if rng.random() < 0.5 else rng.randint(1, len(data))
            piece, data = data[:size], data[size:]
            arrival = max(self.simulator.now + self.simulator.latency(), self.free_at)
            self.free_at = arrival
            self.simulator.at(arrival, self.arrive, piece)

    def arrive(self, piece: bytes) -> None:
        self.kept.append(piece)
        self.read()

    def read(self) -> None:
        while self.kept and self.wire.alive and not self.is_held:
            piece = self.kept.pop(0)
            self.underway_bytes -= len(piece)
            self.simulator.count("bytes", len(piece))
            self.deliver(piece)

    def hold(self, on: bool) -> None:
        self.is_held = on
        if not on:
            self.simulator.after(0, self.read)


class Wire(ClientTransport):
    """A connection of a replica to its primary; the primary's engine knows it as the backend of a client."""

    def __init__(
        self, simulator: Simulator, life: Lifecycle, handler: OutgoingHandler, primary: Node
    ) -> None:
        self.simulator = simulator
        self.life = life
        self.replica = life.node
        self.handler: OutgoingHandler | None = handler
        self.primary = primary
        self.primary_life = primary.life
        self.alive = True
        self.client: Client = primary.engine.new_client()
        self.client.address = b"node%d:1" % self.replica.number
        self.client.transport = self
        self.parser = RequestParser(primary.engine.limits)
        self.to_primary = Pipe(simulator, self, self.request)
        self.to_replica = Pipe(simulator, self, self.respond)
        self.window_bytes = simulator.random.choice(
            [500, 4000, 1 << 20]
        )  # that the network takes ahead of the replica
        primary.wires.append(self)

    def request(self, data: bytes) -> None:
        """Bytes arrive at the primary."""
        self.primary_life.iterate(lambda: self.execute(data))

    def execute(self, data: bytes) -> None:
        self.client.input_total_bytes += len(data)
        self.parser.feed(data)
        while self.alive:
            argv = self.parser.next()
            if argv is None:
                break
            self.primary.engine.execute(self.client, argv)
        self.client.mark_pending()

    def respond(self, data: bytes) -> None:
        """Bytes arrive at the replica."""
        handler = self.handler
        if handler is not None:
            self.life.iterate(lambda: handler.on_data(data))

    def flush(self) -> None:
        out = self.client.reply.out
        if len(out) and self.alive:
            self.to_replica.put(out.getvalue())
            out.truncate(0)
        if self.client.close_after_reply:
            self.cut("closed by the primary")

    def close(self) -> None:
        self.client.is_closed_by_server = True
        self.cut("closed by the primary")

    def unsent_bytes(self) -> i64:
        return max(0, self.to_replica.underway_bytes - self.window_bytes)

    def cut(self, why: str) -> None:
        """It ends, for both sides; what was on the way is lost."""
        if not self.alive:
            return
        self.alive = False
        if self in self.primary.wires:
            self.primary.wires.remove(self)
        if not self.primary_life.is_ending():
            self.primary.engine.free_client(self.client)
        self.simulator.after(self.simulator.latency(), lambda: self.life.iterate(lambda: self.lose(why)))

    def lose(self, why: str) -> None:
        """The replica is notified of the end, unless it closed the link itself."""
        handler = self.handler
        self.handler = None
        if handler is not None:
            if self.life.wire is self:
                self.life.wire = None
            handler.on_lost(why)


class SlowPipe(MemoryPipe):
    """The child's bytes come bit by bit."""

    def __init__(self, simulator: Simulator) -> None:
        super().__init__()
        self.simulator = simulator

    def read(self, size: int) -> bytes | None:
        rng = self.simulator.random
        return (
            None if rng.random() < 0.7 else super().read(rng.randint(1, size) if rng.random() < 0.5 else size)
        )


class SlowProcesses(InlineProcesses):
    """A child writes what there was when it began, and ends some time later."""

    def __init__(self, simulator: Simulator) -> None:
        super().__init__()
        self.simulator = simulator
        self.duration_ms = (1, 400)
        self.ends_at = 0

    def fork(self, job: Job) -> i64:
        self.ends_at = self.simulator.now + self.simulator.random.randint(*self.duration_ms)
        return super().fork(job)

    def exit_status(self, process_id: i64) -> i64 | None:
        return None if self.simulator.now < self.ends_at else super().exit_status(process_id)


class Hooks(EngineHooks):
    """What an engine asks of its server, with chance from the seed."""

    def __init__(self, node: Node) -> None:
        self.node = node

    def random_bytes(self, count: int) -> bytes:
        return self.node.simulator.random.randbytes(count)

    def before_flush(self) -> None:
        self.node.replication.write_and_replicate()


class TraceLog(BugsKept):
    """A server's log, which goes into the trace."""

    def __init__(self, node: Node) -> None:
        super().__init__()
        self.node = node

    def write(self, level: int, text: str) -> None:
        if level >= LOG_NOTICE:
            self.node.simulator.log_event(f"node {self.node.number}: {text}")


class Lifecycle(ReplicationEnvironment):
    """A server from a start to its crash: whatever it still wants afterwards does not happen."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.simulator = node.simulator
        self.has_ended = False
        self.waits = 0  # within a command: then it has no timers
        self.iterations = 0
        self.wire: Wire | None = None  # to its primary
        self.attempt: Callable[[], None] | None = None  # to connect

    def iterate(self, what: Callable[[], None]) -> None:
        """Do something in a turn of this server, which the simulator ends."""
        if self.has_ended:
            return
        self.iterations += 1
        engine = self.node.engine
        if self.waits:
            engine.loop_state.now_us = engine.clock.wake_us()
        else:
            engine.begin_iteration()
        what()

    def is_ending(self) -> bool:
        return self.has_ended

    def add_timer(self, delay_ms: i64, call: Callable[[], int]) -> None:
        def run() -> None:
            if self.waits:
                self.add_timer(1, call)
                return
            next_ms = call()
            if next_ms >= 0:
                self.add_timer(next_ms, call)

        self.simulator.after(int(delay_ms), lambda: self.iterate(run))

    def serve_others(self, wait_s: float) -> None:
        """The simulator runs until this server has had something to do, or the time is over."""
        simulator = self.simulator
        until = simulator.now + int(wait_s * 1000)
        iterations = self.iterations
        self.waits += 1
        while (
            not self.has_ended
            and self.iterations == iterations
            and simulator.queue
            and simulator.queue[0][0] <= until
        ):
            simulator.step()
        if self.iterations == iterations:
            simulator.advance(until)
            self.node.engine.loop_state.now_us = self.node.engine.clock.wake_us()
        self.waits -= 1

    def open_pipe(self) -> ChildPipe:
        return SlowPipe(self.simulator)

    def role_changed(self) -> None:
        role = "a replica" if self.node.engine.is_replica else "a primary"
        self.simulator.log_event(f"node {self.node.number} is {role}")

    # -- the connection to the primary --------------------------------------------------------------------

    def connect(self, host: bytes, port: i64, handler: OutgoingHandler) -> None:
        other = self.simulator.nodes[int(port)]

        def outcome() -> None:
            if self.attempt is not outcome:
                return
            self.attempt = None
            if not other.alive or self.simulator.is_cut(self.node.number, other.number):
                handler.on_lost("unreachable")
                return
            self.wire = Wire(self.simulator, self, handler, other)
            handler.on_connected()

        self.attempt = outcome
        self.simulator.after(self.simulator.latency(), lambda: self.iterate(outcome))

    def has_connection(self) -> bool:
        return self.wire is not None or self.attempt is not None

    def send(self, data: bytes) -> None:
        if self.wire is not None:
            self.wire.to_primary.put(data)

    def hold(self, on: bool) -> None:
        if self.wire is not None:
            self.wire.to_replica.hold(on)

    def disconnect(self) -> None:
        wire = self.wire
        self.wire = None
        self.attempt = None
        if wire is not None:
            wire.handler = None
            wire.cut("closed by the replica")


class Node:
    """One server: what survives a crash is `disk`."""

    def __init__(self, simulator: Simulator, number: int, backlog_bytes: int) -> None:
        self.simulator = simulator
        self.number = number
        self.backlog_bytes = backlog_bytes
        self.settings: dict[str, object] = {}
        self.disk = FakeDisk()
        self.lives = 0
        self.wires: list[Wire] = []  # of its replicas
        self.configured: Node | None = None  # replicaof in its file
        self.life: Lifecycle
        self.engine: Engine
        self.persistence: Persistence
        self.replication: Replication
        self.hooks: Hooks
        self.log: TraceLog
        self.alive = False
        self.checked: object = None  # what was looked at last
        self.last_known: bytes | None = None  # the digest when it last knew its history
        self.served = 0  # replicas that it had taken when it was last looked at

    @property
    def replicas(self) -> Replicas:
        return self.replication.replicas

    @property
    def link(self) -> PrimaryLink:
        return self.replication.link

    # -- life ---------------------------------------------------------------------------------------------

    def start(self) -> None:
        """From its disk, as a replica where it was configured to be one."""
        simulator = self.simulator
        self.lives += 1
        self.life = Lifecycle(self)
        self.hooks = Hooks(self)
        self.log = TraceLog(self)
        self.engine = assemble_engine(simulator.clock, self.new_config(), Random64(1), self.hooks, self.log)
        simulator.engines.append(self.engine)
        self.persistence = Persistence(
            self.engine,
            self.engine.config,
            self.log,
            self.disk,
            SlowProcesses(simulator),
            FakeBackground(),
            give_up,
        )
        if is_forkless(simulator.seed):
            use_forkless(self.persistence, self.life.add_timer, simulator.seed)
        self.replication = Replication(self.engine, self.persistence, self.life)
        self.wires = []
        self.alive = True
        self.engine.begin_iteration()
        self.persistence.begin_loading()
        while self.persistence.loading is not None:
            self.persistence.step()
        self.start_cron()
        self.last_known = self.digest()

    def new_config(self) -> Config:
        config = Config()
        values: dict[str, object] = {
            "save": (),
            "port": self.number,
            "repl-backlog-size": self.backlog_bytes,
            "repl-ping-replica-period": 2,
            "repl-timeout": 5,
            "repl-diskless-sync-delay": 0,
            "replicaof": () if self.configured is None else (b"node", self.configured.number),
            **self.settings,
        }
        for name, value in values.items():
            config.put(name, value)
        return config

    def crash(self) -> None:
        self.simulator.log_event(f"node {self.number} crashes")
        self.simulator.count("crashes")
        self.alive = False
        self.life.has_ended = True
        for wire in [*self.wires, *([self.life.wire] if self.life.wire else [])]:
            wire.cut(DIED)

    def save(self) -> None:
        """SAVE, where that may be."""
        if self.alive and not self.persistence.replacing and not self.persistence.snapshots.in_background():
            self.persistence.snapshots.save()

    def start_cron(self) -> None:
        """What happens by itself; each server begins at another moment of the simulator's time."""
        cron = Cron(self.engine, self.engine.config, MemoryAccount(self.engine))
        cron.tasks += [self.persistence.on_cron, self.replication.on_cron]
        delay_ms = self.simulator.random.randint(0, 99)
        cron.start(lambda after_ms, call: self.life.add_timer(after_ms + delay_ms, call))

    def finish_iteration(self) -> None:
        """End a loop iteration: send the replies, and feed the replicas."""
        if self.alive:
            if self.life.waits:
                self.engine.flush_replies()
            else:
                self.engine.end_iteration()

    # -- what it holds ------------------------------------------------------------------------------------

    def digest(self) -> bytes:
        """Of everything, due keys too."""
        state = self.engine.state
        before = (state.expires_now, state.hides_expired)
        state.expires_now = state.hides_expired = False
        try:
            return fingerprint(self.engine.keyspace, self.engine.functions.codes)
        finally:
            state.expires_now, state.hides_expired = before

    def has_history(self) -> bool:
        """Whether its data set is that of a history at an offset."""
        if not self.alive or self.engine.server_flags.bits & SERVER_LOADING:
            return False
        if self.engine.is_replica:
            return self.link.can_partial_resync
        return self.replicas.stream.backlog is not None

    def position(self) -> tuple[bytes, int]:
        return self.replicas.stream.replication_id, int(self.replicas.stream.offset())

    def call(self, *words: bytes | str | int) -> bytes:
        """A command of a client that leaves again; the reply as it was sent, nothing where it has to wait."""
        client = self.engine.new_client()
        self.engine.begin_iteration()
        self.engine.execute(client, [w if isinstance(w, bytes) else str(w).encode() for w in words])
        reply = bytes(client.reply.out.getvalue())
        self.engine.free_client(client)
        return reply

    def follows(self) -> Node | None:
        """Whom it follows now, or will when it is started."""
        if not self.alive:
            return self.configured
        return self.simulator.nodes[int(self.link.port)] if self.engine.is_replica else None

    def follow(self, other: Node | None) -> None:
        self.configured = other
        words = ("NO", "ONE") if other is None else ("node", str(other.number))
        self.call("REPLICAOF", *words)


def is_settled(nodes: list[Node], primary: Node) -> bool:
    """Whether all hold what the primary holds, and know it."""
    wanted = primary.position()
    for node in nodes:
        if not node.has_history() or node.position() != wanted:
            return False
        if node is not primary and node.link.state != CONNECTED:
            return False
    return len({node.digest() for node in nodes}) == 1

"""Whole servers with `durability quorum`: the shipped engine, connections, reply hold, replication and AOF.

Owns what lies beneath them: sockets, clocks, timers, and disks that lose what was not synced. `stack_run.py` decides
what goes wrong.

Invariants: a seed is a history. A process can end before any disk operation; the code that still runs after that has
no effect on the simulator.
"""

from __future__ import annotations

import heapq
import random
from collections.abc import Callable
from typing import Any

from gossamer.base.clock import Clock
from gossamer.base.event_log import LOG_NOTICE, EventLog
from gossamer.base.outgoing import OutgoingHandler
from gossamer.base.rng import Random64
from gossamer.config.config import Config
from gossamer.engine.cron import Cron
from gossamer.engine.interfaces import EngineHooks
from gossamer.engine.memory import MemoryAccount
from gossamer.persistence.persistence import Persistence
from gossamer.replication.interfaces import ReplicationEnvironment
from gossamer.replication.quorum.messages import LEADER, LogPosition, no_position
from gossamer.replication.replication import Replication
from gossamer.resp.reply_reader import NOTHING, ReplyReader
from gossamer.resp.requests import request_bytes
from gossamer.server.assembly import assemble_engine
from gossamer.server.host import Host
from gossamer.server.loop import Loop, LoopHooks
from gossamer.server.network.connection import adopt
from gossamer.server.network.poller import Poller
from gossamer.system.inline import MemoryPipe
from sim.disk.disk_model import Image, ModelDisk, Replay
from sim.quorum.network import Network
from sim.replication.simulator import SlowProcesses
from sim.snapshots.pacing import is_forkless, use_forkless
from support.in_process.fakes import FakeBackground

FIRST_PORT = 7000
START_US = 1_700_000_000_000_000


def command(*words: Any) -> bytes:
    return request_bytes([word if isinstance(word, bytes) else str(word).encode() for word in words])


class Simulator(Network):
    def __init__(self, seed: int, size: int) -> None:
        super().__init__(seed)
        self.seed = seed
        self.nodes = [Node(self, number) for number in range(size)]
        self.served_terms: dict[bytes, int] = {}  # the last of each group whose first entry was committed

    def step(self) -> None:
        when, _, function, arguments = heapq.heappop(self.queue)
        self.now = max(self.now, when)
        function(*arguments)

    def run_until(self, when_ms: int) -> None:
        """A server that waits inside a command runs events too, so the time may be later afterwards."""
        while self.queue and self.queue[0][0] <= when_ms:
            self.step()
        self.now = max(self.now, when_ms)


class Direction:
    """Bytes arrive in order, split anywhere. Across a cut they wait."""

    def __init__(self, wire: Wire, pair: tuple[int, int]) -> None:
        self.wire = wire
        self.simulator = wire.simulator
        self.pair = pair
        self.free_at = 0
        self.waiting: list[tuple[Callable[..., None], tuple[Any, ...]]] = []

    def send(self, deliver: Callable[..., None], *arguments: Any) -> None:
        self.free_at = max(self.simulator.now + self.simulator.up_to(self.simulator.latency_ms), self.free_at)
        self.simulator.at(self.free_at, self.arrive, deliver, arguments)

    def write(self, deliver: Callable[[bytes], None], data: bytes) -> None:
        while data:
            size = (
                self.simulator.up_to(len(data))
                if self.simulator.random.random() < len(data) / 1000
                else len(data)
            )
            self.send(deliver, data[:size])
            self.free_at += size // 500
            data = data[size:]

    def arrive(self, deliver: Callable[..., None], arguments: tuple[Any, ...]) -> None:
        if self.waiting or self.pair in self.simulator.cuts:
            if not self.waiting:
                self.simulator.blocked.append(self)
            self.waiting.append((deliver, arguments))
        elif not self.wire.is_reset:
            deliver(*arguments)

    def resume(self) -> None:
        if self.pair in self.simulator.cuts:
            self.simulator.blocked.append(self)
            return
        waiting, self.waiting = self.waiting, []
        if self.simulator.random.random() < self.simulator.loss_at_healing:
            self.wire.reset()
        for deliver, arguments in waiting:
            self.arrive(deliver, arguments)


class Socket:
    """The server's end of a connection, for the shipped `Connection`."""

    def __init__(self, server: Server, peer: bytes, on_data: Callable[[bytes], None]) -> None:
        self.server = server
        self.on_data = on_data  # empty: the server has closed it
        self.is_closed = False
        self.unread = b""
        server.sockets.append(self)
        self.descriptor = len(server.sockets)
        self.connection = adopt(server.loop, self, peer, b"node:%d" % (FIRST_PORT + server.node.number))

    def deliver(self, data: bytes) -> None:
        self.server.run(self.read, data)

    def read(self, data: bytes) -> None:
        if not self.is_closed:
            self.unread = data
            self.connection.on_readable()

    def fileno(self) -> int:
        return self.descriptor

    def setblocking(self, on: bool) -> None:
        pass

    def recv(self, size: int) -> bytes:
        return self.unread

    def send(self, data: bytes) -> int:
        if self.server.is_running() and data:
            self.on_data(data)
        return len(data)

    def close(self) -> None:
        if not self.is_closed and self.server.is_running():
            self.is_closed = True
            self.on_data(b"")


class Wire:
    """A connection from one server to another."""

    def __init__(self, client: Server, port: int, handler: OutgoingHandler) -> None:
        number = port - FIRST_PORT
        self.simulator = client.simulator
        self.client = client
        self.handler: OutgoingHandler | None = handler
        self.up = Direction(self, (client.node.number, number))
        self.down = Direction(self, (number, client.node.number))
        self.socket: Socket | None = None
        self.is_reset = False
        self.is_held = False
        self.unread: list[bytes] = []
        client.wires.append(self)
        self.up.send(self.accept, self.simulator.nodes[number])

    def accept(self, node: Node) -> None:
        server = node.server
        if server is None:
            self.respond(b"")
        else:
            server.run(self.open, server)

    def open(self, server: Server) -> None:
        if self.handler is not None:
            self.socket = Socket(server, b"node:50000", self.respond)
            self.down.send(self.client.run, self.on_connected)

    def on_connected(self) -> None:
        if self.handler is not None:
            self.handler.on_connected()

    def respond(self, data: bytes) -> None:
        if data:
            self.client.node.was_told_to_cut |= b"-DIVERGED " in data
            self.down.write(self.deliver, data)
        else:
            self.down.send(self.deliver, b"")

    def deliver(self, data: bytes) -> None:
        self.unread.append(data)
        self.client.run(self.read)

    def read(self) -> None:
        while self.unread and self.handler is not None and not self.is_held:
            data, handler = self.unread.pop(0), self.handler
            if data:
                handler.on_data(data)
            else:
                self.close()
                handler.on_lost("closed")

    def write(self, data: bytes) -> None:
        if self.socket is not None and self.client.is_running():
            self.up.write(self.socket.deliver, data)

    def close(self) -> None:
        if self.handler is not None and self.client.is_running():
            self.handler = None
            self.client.wires.remove(self)
            if self.socket is not None:
                self.up.send(self.socket.deliver, b"")

    def reset(self) -> None:
        self.is_reset = True
        self.simulator.after(0, self.deliver, b"")
        if self.socket is not None:
            self.simulator.after(0, self.socket.deliver, b"")


class Session:
    """A client next to its server: requests arrive at once, and no cut comes between them."""

    def __init__(self, server: Server, on_reply: Callable[[Any], None] = lambda reply: None) -> None:
        self.on_reply = on_reply
        self.replies: list[Any] = []
        self.reader = ReplyReader()
        self.socket = Socket(server, b"client:1", self.on_data)

    def send(self, data: bytes) -> Session:
        self.socket.deliver(data)
        return self

    def on_data(self, data: bytes) -> None:
        self.reader.feed(data)
        while (reply := self.reader.next()) is not NOTHING:
            self.replies.append(reply)
            self.on_reply(reply)


class Disk(ModelDisk):
    """`before_step` may end the process in front of an operation."""

    before_step: Callable[[str], None] | None = None
    fails_saves = False  # of the state file
    fails_log_sync = False
    volume = 1  # stands for the inodes: a copy of the files has another, and a clone of the disk the same

    def inode(self, name: str) -> int:
        return 0 if self.lookup(name) is None else self.volume

    def generation(self, name: str) -> int:
        return self.inode(name)

    def location(self) -> tuple[str, str, str]:
        return "node", "", "/data"

    def step(self, what: str) -> float | None:
        if self.before_step is not None:
            self.before_step(what)
        if what.startswith("rename temp-") and what.endswith(".quorum") and self.fails_saves:
            raise OSError(28, "No space left on device")
        if self.fails_log_sync and what.startswith("sync ") and ".incr" in what:
            raise OSError(5, "Input/output error")
        return None

    def after_kill(self) -> Disk:
        """What is not synced is still there, and still at risk."""
        disk = Disk(self.image)
        disk.contents = dict(self.contents)
        disk.entries = {inode: dict(names) for inode, names in self.entries.items()}
        disk.next_inode = self.next_inode
        disk.journal = list(self.journal)
        return disk

    def after_power_failure(self, rng: random.Random) -> Disk:
        replay = Replay(self)
        for operation in self.journal:
            replay.advance(operation)
        choices = replay.directory_choices()
        files, directories = replay.tree(rng.choice([choices[0], rng.choice(choices)]))
        contents = {path: replay.random_content(inode, rng, False) for path, inode in files.items()}
        return Disk(Image(contents, directories))


class Node:
    """A machine: what survives its processes."""

    def __init__(self, simulator: Simulator, number: int) -> None:
        self.simulator = simulator
        self.number = number
        self.primary: Node | None = None  # `replicaof` in its configuration
        self.settings: dict[str, object] = {"appendonly": True, "durability": b"quorum"}
        self.disk = Disk()
        self.clock_rate = 1.0
        self.acknowledged = (b"", no_position())  # its member ID, and what it has called durable
        self.was_told_to_cut = False  # since its log last grew
        self.damaged_id = b""  # an ID that it may give up
        self.server: Server | None = None

    def start(self) -> None:
        if self.server is None:
            self.simulator.log(f"node {self.number} starts")
            self.server = Server(self)
            self.server.run(self.server.begin)

    def stop(self, is_power_failure: bool = True) -> None:
        server = self.server
        if server is not None:
            self.simulator.log(f"node {self.number} {'loses power' if is_power_failure else 'is killed'}")
            if not is_power_failure:
                for end in [*server.sockets, *server.wires]:
                    end.close()
            self.server = None
        old, old.before_step = self.disk, None
        self.disk = old.after_power_failure(self.simulator.random) if is_power_failure else old.after_kill()
        self.disk.volume = old.volume

    def damage(self, name: str, change: Callable[[bytes], bytes | None]) -> None:
        """Kill the process, and change a file once everything is on the disk."""
        self.stop(False)
        self.simulator.log(f"node {self.number} has damage in {name}")
        image, volume = self.disk.volatile(), self.disk.volume
        content = change(image.files.pop(name))
        if content is not None:
            image.files[name] = content
        self.disk = Disk(image)
        self.disk.volume = volume
        self.damaged_id = self.acknowledged[0]

    def give_up(self, text: str) -> None:
        self.stop(False)
        self.damaged_id = self.acknowledged[0]

    def lose_disk(self) -> None:
        self.stop()
        self.simulator.log(f"node {self.number} loses its disk")
        self.disk = Disk()
        self.acknowledged = (b"", no_position())

    def call(self, *words: Any) -> list[Any]:
        """The list of replies, which fills when they arrive."""
        return Session(self.server).send(command(*words)).replies if self.server else []

    def follow(self, primary: Node | None) -> None:
        if primary is not self:
            self.simulator.log(f"node {self.number} is to follow {primary.number if primary else 'no one'}")
            self.primary = primary
            self.call("REPLICAOF", *(("node", FIRST_PORT + primary.number) if primary else ("NO", "ONE")))


class NodeClock(Clock):
    def __init__(self, node: Node) -> None:
        self.node = node
        self.origin_us = node.simulator.up_to(10**9)
        self.steps_us = 0

    def now_us(self) -> int:
        return START_US + int(self.node.simulator.now * 1000 * self.node.clock_rate)

    def monotonic_us(self) -> int:
        return self.now_us() - START_US + self.origin_us


class NoPoller(Poller):
    def set(self, descriptor: int, mask: int, known: bool) -> None:
        pass

    def remove(self, descriptor: int) -> None:
        pass


class NoHost(Host):
    def new_poller(self) -> Poller:
        return NoPoller()


class Hooks(EngineHooks):
    def __init__(self, server: Server) -> None:
        self.server = server

    def random_bytes(self, count: int) -> bytes:
        return self.server.simulator.random.randbytes(count)

    def before_flush(self) -> None:
        self.server.replication.write_and_replicate()


class Log(EventLog):
    def __init__(self, server: Server) -> None:
        self.server = server

    def write(self, level: int, text: str) -> None:
        if level >= LOG_NOTICE and self.server.is_running():
            self.server.simulator.log(f"node {self.server.node.number}: {text}")

    def bug(self, what: str, error: BaseException) -> None:
        raise error


class Server(ReplicationEnvironment):
    """One process."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.simulator = simulator = node.simulator
        self.sockets: list[Socket] = []
        self.wires: list[Wire] = []
        self.link: Wire | None = None
        self.deferred: list[tuple[Callable[..., None], tuple[Any, ...]]] | None = None  # while it is paused
        self.waits = 0  # inside a command
        self.wakeups = 0
        self.was_replacing = False
        self.led_term = 0
        config = Config()
        values = {
            "save": (),
            "port": FIRST_PORT + node.number,
            "repl-diskless-sync-delay": 0,
            "repl-timeout": 5,
            "loading-process-events-interval-bytes": 1024,
            "replicaof": (b"node", FIRST_PORT + node.primary.number) if node.primary else (),
            **node.settings,
        }
        for name, value in values.items():
            if isinstance(value, bytes):
                config.set([(name.encode(), value)])
            else:
                config.put(name, value)
        self.clock = NodeClock(node)
        log = Log(self)
        self.engine = assemble_engine(self.clock, config, Random64(1), Hooks(self), log)
        config.set([(b"notify-keyspace-events", b"E$")])
        self.loop = Loop(self.engine, LoopHooks(), NoHost())
        processes = SlowProcesses(simulator)
        processes.server_id = 1
        self.background = FakeBackground()
        self.persistence = Persistence(
            self.engine, config, log, node.disk, processes, self.background, self.give_up
        )
        if is_forkless(simulator.seed):
            use_forkless(self.persistence, self.add_timer, simulator.seed)
        self.persistence.rewrites_at_start = True
        self.persistence.fail = self.refuse_to_start
        self.replication = Replication(self.engine, self.persistence, self)
        self.machine = self.replication.quorum.machine

    def begin(self) -> None:
        self.persistence.when_loaded.append(self.check_log)
        self.persistence.begin_loading()
        self.add_timer(0, self.persistence.step)
        cron = Cron(self.engine, self.engine.config, MemoryAccount(self.engine))
        cron.tasks += [self.persistence.on_cron, self.replication.on_cron, lambda _: self.background.work()]
        cron.start(self.add_timer)

    def give_up(self, text: str) -> None:
        if self.is_running():
            self.node.give_up(text)

    def refuse_to_start(self, reason: str) -> None:
        if self.is_running():
            self.simulator.history.violations.append(
                f"no service: node {self.node.number} does not start: {reason}"
            )
            self.pause()

    def check_log(self) -> None:
        """What the safety argument assumes of the AOF."""
        member_id, position = self.node.acknowledged
        if member_id == self.node.damaged_id and member_id != self.machine.vote.member_id:
            return
        if self.is_running() and position.group and self.replication.quorum.is_on():
            if member_id != self.machine.vote.member_id:
                self.simulator.history.violations.append(f"lost log: node {self.node.number} has a new ID")
            elif position.exceeds(self.machine.position()):
                self.check_shorter_log(position)

    def check_shorter_log(self, acknowledged: LogPosition) -> None:
        """Only the cut of R17 may shorten a log: the node was told to, and a later term has been committed."""
        is_replaced = self.simulator.served_terms.get(acknowledged.group, 0) > acknowledged.term
        if not (self.node.was_told_to_cut and is_replaced):
            self.simulator.history.violations.append(
                f"lost log: node {self.node.number} had acknowledged more"
            )

    def is_running(self) -> bool:
        return self.node.server is self

    def run(self, handler: Callable[..., None], *arguments: Any) -> None:
        """One iteration of the event loop."""
        if not self.is_running():
            return
        if self.deferred is not None:
            self.deferred.append((handler, arguments))
            return
        self.wakeups += 1
        engine = self.engine
        if self.waits:
            engine.loop_state.now_us = self.clock.wake_us()
            handler(*arguments)
            engine.flush_replies()
        else:
            engine.begin_iteration()
            handler(*arguments)
            engine.end_iteration()
            if engine.has_unfinished_work():
                self.simulator.after(1, self.run, lambda: None)
        self.observe()

    def observe(self) -> None:
        if not self.is_running():
            return
        machine, simulator = self.machine, self.simulator
        if machine.is_serving:
            group = machine.position().group
            simulator.served_terms[group] = max(simulator.served_terms.get(group, 0), machine.vote.term)
        if machine.durable.group:
            member_id, before = self.node.acknowledged
            is_same_log = (member_id, before.group) == (machine.vote.member_id, machine.durable.group)
            if is_same_log and before.exceeds(machine.durable):
                simulator.counts["logs cut"] += 1
                self.check_shorter_log(before)
                simulator.on_event("cut", self.node)
            elif machine.durable.exceeds(before):
                self.node.was_told_to_cut = False
            self.node.acknowledged = (machine.vote.member_id, machine.durable)
        if machine.state == LEADER and machine.vote.term != self.led_term:
            self.led_term = machine.vote.term
            simulator.counts["elections"] += 1
            simulator.history.lead(machine.position().group, self.led_term, self)
            simulator.on_event("elected", self.node)
        if self.replication.sync.replaced != self.was_replacing:
            self.was_replacing = not self.was_replacing
            simulator.counts["full syncs"] += self.was_replacing
            simulator.on_event("loading" if self.was_replacing else "loaded", self.node)
        simulator.on_event("iteration", self.node)

    def pause(self) -> None:
        if self.deferred is None:
            self.simulator.log(f"node {self.node.number} is paused")
            self.deferred = []

    def resume(self) -> None:
        deferred, self.deferred = self.deferred, None
        if deferred is not None:
            self.simulator.log(f"node {self.node.number} continues")
            for handler, arguments in deferred:
                self.run(handler, *arguments)

    # -- ReplicationEnvironment ---------------------------------------------------------------------------

    def is_ending(self) -> bool:
        return not self.is_running()

    def add_timer(self, delay_ms: int, call: Callable[[], int]) -> None:
        def fire() -> None:
            next_ms = 1 if self.waits else call()
            if next_ms >= 0:
                self.add_timer(next_ms, call)

        self.simulator.after(max(int(delay_ms), 2), self.run, fire)

    def serve_others(self, wait_s: float) -> None:
        simulator = self.simulator
        until = simulator.now + int(wait_s * 1000)
        wakeups = self.wakeups
        self.waits += 1
        while (
            self.is_running()
            and self.wakeups == wakeups
            and simulator.queue
            and simulator.queue[0][0] <= until
        ):
            simulator.step()
        if self.wakeups == wakeups and self.is_running():
            simulator.now = max(simulator.now, until)
        self.engine.loop_state.now_us = self.clock.wake_us()
        self.waits -= 1

    def open_pipe(self) -> MemoryPipe:
        return MemoryPipe()

    def connect(self, host: bytes, port: int, handler: OutgoingHandler) -> None:
        self.link = Wire(self, int(port), handler)

    def connect_to_replica(self, host: bytes, port: int, handler: OutgoingHandler) -> tuple[Any, Any]:
        wire = Wire(self, int(port), handler)
        return wire.write, wire.close

    def has_connection(self) -> bool:
        return self.link is not None and self.link.handler is not None

    def send(self, data: bytes) -> None:
        if self.link is not None:
            self.link.write(data)

    def hold(self, on: bool) -> None:
        link = self.link
        if link is not None and link.is_held != on:
            link.is_held = on
            self.simulator.after(0, self.run, link.read)

    def disconnect(self) -> None:
        link, self.link = self.link, None
        if link is not None:
            link.close()

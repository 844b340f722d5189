"""A simulation for nodes of a cluster: virtual time, a network that can be cut, disks that can fail, replicated data.

Owns: processes, links, what survives a crash, writes and where they are. The machines in it are the real
ones, and their disks hold real nodes.conf text. Must not know what ought to be true (rules.py listens through
`Observer`), nor when anything goes wrong (faults.py).

Invariants: one seed, one history. A link keeps its order. What is sent into a cut is lost, and the link with
it: its ends learn of it when something is sent after the cut has healed, or by their own means. Packets and
saves take time (costs.py). What arrives meanwhile is handled together, as one iteration of the event loop.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any, Final

from mypy_extensions import i64

from gossamer.base.event_log import LOG_NOTICE, EventLog
from gossamer.cluster import manual_failover, membership, quorum
from gossamer.cluster.interfaces import ClusterBackend
from gossamer.cluster.machine import Cluster
from gossamer.cluster.nodes import Link, Node, State, new_myself
from gossamer.cluster.nodes_file import file_text, read_file
from gossamer.cluster.wire import AUTH_ACK, PONG, Message
from sim.cluster import costs
from sim.cluster.data import EMPTY, Version, contains
from sim.simulation import Crash, Timeline

START_MS: Final = 1_000_000
UNIX_MS: Final = 1_700_000_000_000
PORT: Final = 7000
BUS_PORT: Final = 17000
TICK_MS: Final = 100
FOLLOW_MS: Final = 50  # how often a replica receives data from its primary
SLOTS: Final = 16384
GUARD_MS: Final = 60_000
ASKS_WITHIN_MS: Final = 10_000


class Observer:
    """Observes the simulator. Nothing here may change anything."""

    def on_vote(self, process: Process, message: Message) -> None: ...

    def on_message(self, process: Process, message: Message) -> None: ...

    def on_promotion(self, process: Process) -> None: ...

    def on_setslot(self, process: Process, slot: int, former_epoch: int) -> None: ...

    def on_import(self, process: Process) -> None: ...


class Wire:
    """A link between two processes, as the network has it. `ends` are (process, its incarnation, its Link)."""

    def __init__(self, source: Process, link: Link, target: Process) -> None:
        self.source, self.source_life, self.link = source, source.life, link
        self.target, self.target_life = target, target.life
        self.answering = Link(None, True, source.simulator.now)
        self.dead = False  # something was lost on it
        self.there_ms = 0
        self.back_ms = 0


class Process:
    """A node as a process on a machine of its own, across restarts."""

    def __init__(self, simulator: Simulator, index: int) -> None:
        self.simulator = simulator
        self.index = index
        self.ip = b"10.0.0.%d" % (index + 1)
        self.alive = False
        self.paused = False
        self.forgotten = False  # the others have forgotten it; it keeps running
        self.life = 0
        self.last_packet_ms: dict[int, int] = {}  # by process: packets in flight still arrive after a cut
        self.last_pong_ms: dict[int, int] = {}  # likewise, for the replies to its own PINGs
        self.inbox: list[
            tuple[Callable[..., None], tuple[Any, ...]]
        ] = []  # what arrives while it is stopped or busy
        self.busy_until_us = 0
        self.disk = b""
        self.disk_fails = False
        self.has_not_saved = False  # its last attempt failed
        self.crash_after_steps = 0
        self.crashes_after_vote = False
        self.clock_step_ms = 0
        self.bus_stalled_until_ms = 0  # its bus packets arrive only then; clients and replication continue
        self.filters_until_ms = 0  # it drops the packets that it gets, and the links stay open
        # data
        self.version = EMPTY
        self.synced = EMPTY  # what a crash leaves
        self.indexed = EMPTY  # the version for which `slots_with_keys` was computed
        self.slots_with_keys: set[int] = set()
        self.upstream: bytes = b""  # the IP address of its primary
        self.last_received_ms = 0
        self.has_data = False  # of the primary that it follows
        self.has_foreign_data = False  # of its former shard: it does not offer that history to its primary
        self.loses_data = False  # with the next start
        self.guarded_until_ms = 0  # it may have less than its replicas
        self.asked_ms = 0  # when a replica with more last wanted to follow it
        self.asked: dict[bytes, int] = {}  # by whom, and where its data ends
        self.first_sync_ms = 0  # when its first full sync from a new primary completes
        self.data_due_ms = 0  # when the last piece of its data arrives here
        self.held_until_ms = 0  # writes wait
        self.machine: Cluster = Cluster(State(new_myself(b"0" * 40, 0)), ClusterBackend(), EventLog())
        # A real restart frees these with the process, so the check for cycles must not take them for a leak.
        self.former_states: list[State] = []

    @property
    def state(self) -> State:
        return self.machine.state

    # -- life ---------------------------------------------------------------------------------------------

    def start(self) -> None:
        simulator = self.simulator
        self.alive, self.paused = True, False
        self.life += 1
        state = read_file(self.disk, simulator.now) if self.disk else None
        if state is None:
            state = State(new_myself(simulator.new_id(), simulator.now))
            state.myself.shard_id = simulator.new_id()
        me = state.myself
        me.ip, me.port, me.bus_port = self.ip, PORT, BUS_PORT
        state.unix_offset_ms = UNIX_MS + self.clock_step_ms
        simulator.configure(self, state)
        self.guarded_until_ms = 0
        if self.loses_data:  # else it has an append only file with everything
            self.loses_data, self.synced = False, EMPTY
        if self.synced is EMPTY and me.slot_count:
            self.guarded_until_ms = simulator.now + GUARD_MS
        self.version = self.synced
        self.asked_ms = 0
        self.asked = {}
        self.has_data = False
        self.upstream = b""
        self.last_received_ms = simulator.now
        self.held_until_ms = 0
        self.former_states.append(self.machine.core.state)
        self.machine = Cluster(state, SimulatedBackend(self), SimulatedLog(self))
        self.machine.core.save_interval_min_ms = simulator.save_interval_ms
        self.guard(self.machine.start, simulator.now)
        if me.primary is not None and me.primary.ip:
            self.follow(me.primary.ip)
        simulator.after(simulator.random.randrange(TICK_MS), self.tick, self.life)

    def crash(self) -> None:
        """SIGKILL: the kernel closes the links."""
        self.simulator.record(self, "crash")
        self.alive, self.paused, self.inbox = False, False, []
        self.life += 1
        for wire in self.simulator.wires_of(self):
            self.simulator.lose(wire)

    def guard(self, function: Callable[..., Any], *arguments: Any) -> None:
        """Call the machine; it may be made to end in the middle."""
        try:
            function(*arguments)
        except Crash:
            self.crash()

    def receive(self, life: int, function: Callable[..., None], *arguments: Any) -> None:
        """Deliver an event to one incarnation of the process."""
        if not self.alive or life != self.life:
            return
        self.inbox.append((function, arguments))
        if len(self.inbox) == 1:
            self.simulator.at(self.free_ms(), self.read_inbox, life)

    def read_inbox(self, life: int) -> None:
        if life == self.life and not self.paused:
            waiting, self.inbox = self.inbox, []
            for function, arguments in waiting:
                if life == self.life:
                    self.guard(function, *arguments)
            if life == self.life:
                self.guard(self.machine.settle, self.simulator.now)

    def work(self, length_us: int) -> None:
        self.busy_until_us = max(self.busy_until_us, self.simulator.now * 1000) + length_us

    def free_ms(self) -> int:
        """When its work so far is done."""
        return max(self.busy_until_us // 1000, self.simulator.now)

    def resume(self) -> None:
        """Resume after a pause: first a tick, then what has arrived meanwhile."""
        self.paused = False
        self.guard(self.machine.tick, self.simulator.now)
        if self.alive:
            self.read_inbox(self.life)

    def tick(self, life: int) -> None:
        if life != self.life or not self.alive:
            return
        if not self.paused:
            self.state.unix_offset_ms = UNIX_MS + self.clock_step_ms
            self.guard(self.machine.tick, self.simulator.now)
        self.simulator.after(TICK_MS, self.tick, life)

    # -- the machine's calls ------------------------------------------------------------------------------

    def connected(self, wire: Wire) -> None:
        wire.link.own_ip, wire.link.peer_ip = self.ip, wire.target.ip
        self.machine.on_connected(wire.link, self.simulator.now)

    def lost(self, link: Link) -> None:
        if link.handle is None:
            return
        link.handle = None
        self.machine.on_lost(link, self.simulator.now)

    def on_packet(self, link: Link, message: Message) -> None:
        wire = link.handle
        if not isinstance(wire, Wire) or self.simulator.now < self.filters_until_ms:
            return
        other = wire.target if link is wire.link else wire.source
        self.last_packet_ms[other.index] = self.simulator.now
        if message.kind == PONG and link is wire.link:
            self.last_pong_ms[other.index] = self.simulator.now
        self.work(costs.READ_US)
        self.machine.on_message(link, message, self.simulator.now)

    def on_failover_request(self, option: bytes) -> None:
        if option != b"TAKEOVER":
            self.take_over(option == b"FORCE")
        elif self.state.myself.primary is not None:
            self.machine.core.now_ms = self.simulator.now
            manual_failover.take_over(self.machine.core)
            self.machine.settle(self.simulator.now)

    def take_over(self, forced: bool) -> None:
        """CLUSTER FAILOVER, with FORCE or without."""
        if self.state.myself.primary is not None:
            self.machine.core.now_ms = self.simulator.now
            manual_failover.begin(self.machine.core, forced)
            self.machine.settle(self.simulator.now)

    # -- data ---------------------------------------------------------------------------------------------

    def follow(self, ip: bytes) -> None:
        self.guarded_until_ms = 0
        if ip != self.upstream:
            self.has_data = False
            self.upstream = ip
            self.first_sync_ms = self.simulator.now + self.simulator.random.randrange(20, 400)
            self.simulator.after(FOLLOW_MS, self.replicate, self.life, ip)

    def replicate(self, life: int, ip: bytes) -> None:
        """Copy the primary's current data, if it can be reached."""
        simulator = self.simulator
        if life != self.life or ip != self.upstream or not self.alive:
            return
        primary = simulator.at_ip.get(ip)
        if (
            primary is not None
            and primary is not self
            and primary.alive
            and not primary.paused
            and not self.paused
        ):
            if (
                simulator.is_open(self, primary)
                and simulator.is_open(primary, self)
                and simulator.now >= self.first_sync_ms
            ):
                if primary.is_guarded() and self.has_foreign_data:
                    pass  # it stands for no replica that may have more
                elif primary.is_guarded() and not contains(primary.version, self.version):
                    primary.asked_ms = simulator.now
                    primary.asked[self.ip] = self.version.offset
                elif not primary.upstream or primary.has_data:
                    primary.guarded_until_ms = 0
                    self.data_due_ms = max(
                        simulator.now + simulator.latency(), self.data_due_ms
                    )  # a stream keeps its order
                    delay_ms = self.data_due_ms - simulator.now
                    simulator.after(
                        delay_ms, self.receive, self.life, self.apply_version, ip, primary.version
                    )
        simulator.after(FOLLOW_MS, self.replicate, life, ip)

    def apply_version(self, ip: bytes, version: Version) -> None:
        if ip == self.upstream:
            self.version = self.synced = version
            self.last_received_ms = self.simulator.now
            self.has_data, self.has_foreign_data = True, False

    def is_guarded(self) -> bool:
        """Whether a replica may still turn out to have more data. A server then refuses to move slots."""
        return self.guarded_until_ms > self.simulator.now

    def replica_count(self) -> int:
        """How many copies of its data make it safe: all replicas of its shard, those that are out of reach included."""
        return max(self.simulator.replicas, len(self.state.myself.replicas))

    def serves(self, slot: int) -> bool:
        """Whether a client's write to a slot runs here."""
        state = self.state
        return (
            self.alive
            and not self.paused
            and state.is_ok
            and state.owners[slot] is state.myself
            and slot not in state.migrating
            and state.handover_of(slot) is None
            and self.simulator.now >= self.held_until_ms
            # As with safe-start-guard. Without it, the first write discards the data of a replica that is down.
            and not (self.is_guarded() and state.myself.replicas)
        )

    def write(self, slot: int, number: int) -> Version:
        self.version = self.synced = Version(self.version, (slot, number), frozenset())
        return self.version


class SimulatedBackend(ClusterBackend):
    """The backend of one incarnation of a process."""

    def __init__(self, process: Process) -> None:
        self.process = process
        self.simulator = process.simulator

    def step(self) -> None:
        """Something that can be seen from outside is about to be done: a crash may come just before it."""
        process = self.process
        if process.crash_after_steps:
            process.crash_after_steps -= 1
            if process.crash_after_steps == 0:
                raise Crash

    def connect(self, link: Link) -> bool:
        simulator, process = self.simulator, self.process
        assert link.node is not None
        target = simulator.at_ip.get(link.node.ip)
        if target is None:
            return False
        wire = Wire(process, link, target)
        link.handle = wire
        simulator.wires.append(wire)
        if not simulator.is_open(process, target) or not simulator.is_open(target, process):
            wire.dead = True
        elif not target.alive:
            simulator.lose(wire)
        else:
            simulator.after(simulator.latency() + simulator.latency(), simulator.accept, wire)
        return True

    def close(self, link: Link) -> None:
        wire = link.handle
        link.handle = None
        if isinstance(wire, Wire):
            self.simulator.lose(wire)

    def send(self, link: Link, message: Message) -> None:
        self.step()
        wire = link.handle
        if not isinstance(wire, Wire):
            return
        self.simulator.observer.on_message(self.process, message)
        if message.kind == AUTH_ACK:
            self.simulator.observer.on_vote(self.process, message)
        self.process.work(costs.SEND_US)
        self.simulator.transmit(wire, link is wire.link, message)
        if message.kind == AUTH_ACK and self.process.crashes_after_vote:
            self.process.crashes_after_vote = False
            raise Crash

    def save(self) -> None:
        self.step()
        self.process.work(costs.save_us(len(self.process.state.order), True) * self.simulator.disk_slowness)
        self.process.has_not_saved = self.process.disk_fails
        if self.process.disk_fails:
            raise OSError(28, "No space left on device")
        self.process.disk = file_text(self.process.state)
        self.step()

    def follow(self, ip: bytes, port: i64) -> None:
        self.process.follow(ip)

    def primary_moved(self, ip: bytes, port: i64) -> None:
        had_data = self.process.has_data
        self.process.follow(ip)
        self.process.has_data = had_data

    def promote(self) -> None:
        self.process.upstream = b""
        self.simulator.observer.on_promotion(self.process)

    def has_primary(self) -> bool:
        return self.process.upstream != b""

    def offset(self) -> int:
        process = self.process
        return 0 if process.upstream and not process.has_data else process.version.offset

    def data_age_ms(self) -> int:
        return self.simulator.now - self.process.last_received_ms if self.process.has_data else 1 << 50

    def ask_to_take_over(self, replica: Node, option: bytes) -> None:
        simulator, process = self.simulator, self.process
        target = simulator.at_ip.get(replica.ip)
        if target is not None and simulator.is_open(process, target) and simulator.is_open(target, process):
            delay_ms = 3 * simulator.latency()
            simulator.after(delay_ms, target.receive, target.life, target.on_failover_request, option)

    def lacks_data(self) -> bool:
        asked_ms = self.process.asked_ms
        return (
            asked_ms > 0
            and self.process.guarded_until_ms > 0
            and self.simulator.now - asked_ms < ASKS_WITHIN_MS
        )

    def forget_history(self) -> None:
        self.process.has_foreign_data = True

    def offset_asked_by(self, replica: Node) -> int:
        return self.process.asked.get(replica.ip, 0)

    def pause_writes(self, until_ms: i64) -> None:
        self.process.held_until_ms = until_ms

    def resume_writes(self) -> None:
        self.process.held_until_ms = 0

    def holds_keys(self, slot: i64) -> bool:
        process = self.process
        if process.indexed is not process.version:
            process.indexed = process.version
            process.slots_with_keys = {write[0] for write in process.version.writes()}
        return int(slot) in process.slots_with_keys

    def delete_keys(self, slots: list[int]) -> None:
        process = self.process
        process.version = process.synced = Version(process.version, None, frozenset(slots))

    def empty_data(self) -> None:
        self.process.version = self.process.synced = EMPTY

    def slots_changed(self, slots: list[int]) -> None:
        return

    def state_changed(self, is_ok: bool) -> None:
        return

    def publish(self, channel: bytes, message: bytes, is_sharded: bool) -> None:
        return

    def normal_address(self, text: bytes) -> bytes:
        """The simulated network has only IPv4."""
        parts = text.split(b".")
        return text if len(parts) == 4 and all([part.isdigit() for part in parts]) else b""

    def random_below(self, limit: i64) -> int:
        return int(self.simulator.random.random() * int(limit))

    def random_id(self) -> bytes:
        return self.simulator.new_id()


class SimulatedLog(EventLog):
    """A node's log, which is part of the trace."""

    def __init__(self, process: Process) -> None:
        self.process = process

    def write(self, level: i64, text: str) -> None:
        if level >= LOG_NOTICE:
            self.process.simulator.record(self.process, text)


class Simulator(Timeline):
    """The processes, the network and the clock."""

    def __init__(
        self, seed: int, observer: Observer, shards: int = 0, replicas: int = 0, with_voters: bool = False
    ) -> None:
        super().__init__(START_MS)
        self.random = random.Random(seed)
        self.observer = observer
        self.history: list[tuple[int, Process | None, str]] = []
        self.delay_ms = self.random.choice((1, 1, 2, 20))
        self.disk_slowness = 1
        self.save_interval_ms = 0  # how long what gossip can restore may stay unsaved
        self.loss = 0.0  # share of packets that come late, since they were sent again
        self.wires: list[Wire] = []
        self.node_timeout_ms = self.random.choice((1000, 2000, 2000, 5000))
        self.shards = shards or self.random.choice((1, 2) if with_voters else (3, 3, 4, 5))
        self.replicas = replicas or self.random.choice((1, 1, 2))
        count = min(self.shards * (1 + self.replicas), 12)
        if with_voters:
            count += 1 - count % 2  # an odd number of them; the last one may have no other task
        self.processes = [Process(self, i) for i in range(count)]
        self.voters: list[bytes] = []  # ids, as `cluster-voters` names them
        self.without_list: Process | None = None  # like a Redis or Valkey node
        self.at_ip = {process.ip: process for process in self.processes}

    def configure(self, process: Process, state: State) -> None:
        quorum.name_voters(state, self.voters_for(process), 0)
        state.settings.node_timeout_ms = self.node_timeout_ms
        state.settings.repl_ping_period_ms = 1000

    def voters_for(self, process: Process) -> list[bytes]:
        return [] if process is self.without_list else self.voters

    def new_id(self) -> bytes:
        return b"%040x" % self.random.getrandbits(160)

    def record(self, process: Process | None, text: str) -> None:
        self.history.append((self.now, process, text))

    # -- the network --------------------------------------------------------------------------------------

    def latency(self) -> int:
        delay_ms = 1 + int(self.random.random() * self.delay_ms)
        while self.loss and self.random.random() < self.loss:
            delay_ms += 200
        return delay_ms

    def is_open(self, source: Process, target: Process) -> bool:
        return not self.is_cut(source.index, target.index)

    def accept(self, wire: Wire) -> None:
        """The other side's kernel has taken the connection."""
        if not wire.target.alive or wire.target_life != wire.target.life:
            self.lose(wire)
            return
        wire.answering.own_ip, wire.answering.peer_ip = wire.target.ip, wire.source.ip
        wire.answering.handle = wire
        wire.source.receive(wire.source_life, wire.source.connected, wire)

    def transmit(self, wire: Wire, there: bool, message: Message) -> None:
        source, target = (wire.source, wire.target) if there else (wire.target, wire.source)
        life = wire.target_life if there else wire.source_life
        if not self.is_open(source, target):
            wire.dead = True
            return
        if wire.dead:
            if self.is_open(target, source):
                self.lose(wire)  # the other side does not know it any more
            return
        link = wire.answering if there else wire.link
        due = max(source.free_ms(), source.bus_stalled_until_ms, target.bus_stalled_until_ms) + self.latency()
        if there:
            due = wire.there_ms = max(due, wire.there_ms)
        else:
            due = wire.back_ms = max(due, wire.back_ms)
        self.after(due - self.now, target.receive, life, target.on_packet, link, message)

    def lose(self, wire: Wire) -> None:
        """The connection ends; both ends are notified, if they can be."""
        if wire not in self.wires:
            return
        self.wires.remove(wire)
        sent_ms = max(
            wire.source.free_ms(), wire.target.free_ms()
        )  # what they have sent is on its way by then
        for process, life, link in (
            (wire.source, wire.source_life, wire.link),
            (wire.target, wire.target_life, wire.answering),
        ):
            if link.handle is not None:
                self.at(sent_ms + self.latency(), process.receive, life, process.lost, link)

    def wires_of(self, process: Process) -> list[Wire]:
        return [wire for wire in self.wires if process in (wire.source, wire.target)]

    def renumber(self, processes: list[Process]) -> None:
        """They get other addresses, as pods do; they are down."""
        for process in processes:
            del self.at_ip[process.ip]
            process.ip = b"10.%d.%d.%d" % (
                self.random.randrange(1, 250),
                self.random.randrange(250),
                process.index + 1,
            )
            self.at_ip[process.ip] = process

    # -- the cluster --------------------------------------------------------------------------------------

    def found(self) -> None:
        """Start all nodes, assign the slots, let them meet, attach the replicas."""
        for process in self.processes:
            process.start()
        for index, process in enumerate(self.processes):
            process.machine.core.now_ms = self.now
            if index < self.shards:
                slots = list(range(SLOTS * index // self.shards, SLOTS * (index + 1) // self.shards))
                process.state.assign_slots(process.state.myself, slots, b"")
                process.state.myself.config_epoch = process.state.current_epoch = index + 1
            if index:
                membership.meet(process.machine.core, self.processes[0].ip, PORT, BUS_PORT)

    def start_converged(self, with_voters: bool = False) -> None:
        """Start all nodes from the files of a converged cluster: much cheaper than letting them meet."""
        ids = [self.new_id() for _ in self.processes]
        if with_voters:
            self.voters = ids
            self.without_list = self.random.choice((None, None, None, *self.processes))
        replicated = self.shards * (1 + self.replicas)
        for me in self.processes:
            lines = []
            for process, node_id in zip(self.processes, ids, strict=True):
                index = process.index % self.shards
                serves = process.index < self.shards
                is_primary = serves or process.index >= replicated
                role, primary = (b"master", b"-") if is_primary else (b"slave", ids[index])
                slots = b" %d-%d" % (SLOTS * index // self.shards, SLOTS * (index + 1) // self.shards - 1)
                lines.append(
                    b"%b %b:%d@%d,,shard-id=%b %b%b %b 0 0 %d connected%b"
                    % (
                        node_id,
                        process.ip,
                        PORT,
                        BUS_PORT,
                        ids[index],
                        b"myself," if process is me else b"",
                        role,
                        primary,
                        process.index + 1,
                        slots if serves else b"",
                    )
                )
            me.disk = b"\n".join([*lines, b"vars currentEpoch %d lastVoteEpoch 0\n" % len(ids)])
            me.start()

    def node_of(self, process: Process, seen_by: Process) -> Node | None:
        return seen_by.state.nodes.get(process.state.myself.node_id)

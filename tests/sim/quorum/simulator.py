"""The shipped quorum machine and message encoding, on a model of the log, the disk and the connections.

Owns the model. `run.py` and `scenarios.py` decide what goes wrong; `stack_simulator.py` runs what is only
modelled here.

Invariants: a seed is a history. One direction of a connection delivers in order; across a cut, messages wait, and
either arrive when it heals or are lost with their connection.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any

from gossamer.replication.quorum.machine import TICK_MS, Quorum
from gossamer.replication.quorum.messages import (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    LogPosition,
    Member,
    Membership,
    Report,
    Status,
    Vote,
    Words,
    decode_membership,
    decode_report,
    decode_status,
    decode_vote,
    read_position,
)
from gossamer.replication.quorum.node import TIMEOUT_TICKS, QuorumBackend
from sim.quorum.history import State, contains
from sim.quorum.network import Network

CLOCK_RATES = (0.91, 1.0, 1.09)  # the extremes differ by just under 20 %


class Entry:
    """The end of a log. Logs share their common beginning."""

    __slots__ = ("membership", "offset", "previous", "state")

    def __init__(self, previous: Entry | None, membership: Membership | None, state: State) -> None:
        self.previous = previous
        self.offset: int = previous.offset + 1 if previous else 0
        self.membership = membership
        self.state = state

    def since(self, earlier: Entry) -> list[Entry] | None:
        """The entries after `earlier`, oldest first; None if this log does not continue it."""
        entries = []
        entry = self
        while entry.offset > earlier.offset and entry.previous:
            entries.append(entry)
            entry = entry.previous
        return entries[::-1] if entry is earlier else None


EMPTY = Entry(None, None, ())


class Simulator(Network):
    def __init__(self, seed: int, size: int) -> None:
        super().__init__(seed)
        self.sync_ms = 4
        self.load_ms = 40  # of a snapshot, and of the rewrite after it
        self.backlog_entries = 1000
        self.nodes = [Node(self, number) for number in range(size)]


class Direction:
    def __init__(self, connection: Connection, sender: Process, receiver: Process) -> None:
        self.connection = connection
        self.simulator = sender.simulator
        self.pair = (sender.node.number, receiver.node.number)
        self.sender = sender
        self.receiver = receiver
        self.free_at = 0
        self.waiting: list[tuple[Callable[..., None], Any]] = []

    def send(self, handler: Callable[..., None], message: Any = None) -> None:
        simulator = self.simulator
        leaves_at = simulator.now + int(self.sender.busy_ms)
        self.free_at = max(leaves_at + simulator.up_to(simulator.latency_ms), self.free_at)
        simulator.at(self.free_at, self.arrive, handler, message)

    def arrive(self, handler: Callable[..., None], message: Any) -> None:
        if self.waiting or self.pair in self.simulator.cuts:
            if not self.waiting:
                self.simulator.blocked.append(self)
            self.waiting.append((handler, message))
        elif not self.connection.is_reset:
            self.receiver.run(handler, self.connection, message)

    def resume(self) -> None:
        simulator = self.simulator
        if self.pair in simulator.cuts:
            simulator.blocked.append(self)
            return
        waiting, self.waiting = self.waiting, []
        if simulator.random.random() < simulator.loss_at_healing:
            simulator.counts["messages lost"] += len(waiting)
            self.connection.reset()
        for handler, message in waiting:
            self.arrive(handler, message)


class Connection:
    """A control connection or a replication link. `client` has opened it."""

    def __init__(self, client: Process, server: Process) -> None:
        self.client = client
        self.server = server
        self.up = Direction(self, client, server)
        self.down = Direction(self, server, client)
        self.is_reset = False
        self.silent_ticks = 0
        self.member_id = b""
        self.sent = EMPTY
        self.is_streaming = False

    def reset(self) -> None:
        self.is_reset = True
        for process in (self.client, self.server):
            process.run(process.on_closed, self, None)


class Node:
    """A machine: what survives its processes."""

    def __init__(self, simulator: Simulator, number: int) -> None:
        self.simulator = simulator
        self.number = number
        self.primary: Node | None = None  # `replicaof` in its configuration
        self.stored_vote = b""
        self.stored_log = EMPTY
        self.save_failures = 0.0  # probability
        self.is_sync_stuck = False
        self.is_link_blocked = False  # its control connection works all the same
        self.ignores_statuses = False  # they are delayed, while the stream is not
        self.has_clients = True
        self.address = b"node:%d" % number
        self.clock_rate = 1.0
        self.process: Process | None = None

    def start(self) -> None:
        if self.process is None:
            self.simulator.log(f"node {self.number} starts")
            self.process = self.new_process()
            self.process.begin()

    def new_process(self) -> Process:
        return Process(self)

    def stop(self, is_power_failure: bool = True) -> None:
        """Unsynced entries may or may not survive. Only the end of a process closes its connections."""
        process, self.process = self.process, None
        if process is None:
            return
        self.simulator.log(f"node {self.number} {'loses power' if is_power_failure else 'is killed'}")
        if not is_power_failure:
            unsynced = process.log.since(self.stored_log) if not process.is_rewriting else None
            if unsynced:
                self.stored_log = self.simulator.random.choice(unsynced)
            for connection in [*process.controls.values(), *process.replicas]:
                connection.down.send(connection.client.on_closed)
            process.close_link()
            process.close_channel()

    def block_link(self, is_blocked: bool = True) -> None:
        self.is_link_blocked = is_blocked
        if self.process is not None:
            self.process.run(self.process.close_link if is_blocked else self.process.connect)

    def follow(self, primary: Node | None) -> None:
        """REPLICAOF"""
        if primary is not self.primary and primary is not self:
            self.simulator.log(f"node {self.number} is to follow {primary.number if primary else 'no one'}")
            self.primary = primary
            if self.process is not None:
                self.process.run(self.process.change_role, primary)


class Process(QuorumBackend):
    """One run of a server: what service.py, replication and the AOF do for the machine."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.simulator = node.simulator
        self.clock_origin_us = self.simulator.up_to(10**9)
        self.machine = Quorum(self)
        self.busy_ms = 0.0  # what this iteration's work has taken so far; only storms.py charges any
        self.log = node.stored_log
        self.is_loading = False
        self.has_diverged = False  # a write of the stream failed here
        self.is_rewriting = False  # after a full sync: the disk still has the former log
        self.rewrites = 0
        self.has_sync_timer = False
        self.is_writing = False
        self.deferred: list[tuple[Callable[..., None], tuple[Any, ...]]] | None = None  # while it is paused
        self.primary = node.primary
        self.source = node.primary
        self.channel: Connection | None = None
        self.link: Connection | None = None
        self.controls: dict[bytes, Connection] = {}
        self.replicas: list[Connection] = []
        self.held: deque[tuple[Entry, int, State]] = deque()

    def begin(self) -> None:
        stored = self.node.stored_vote
        self.machine.address = self.node.address
        state = FOLLOWER if self.primary else CANDIDATE
        self.machine.enable(decode_vote(stored) if stored else None, self.log.membership, state)
        self.run(self.connect)
        self.later(self.simulator.up_to(TICK_MS), self.tick)
        self.start_sync()

    # -- the event loop -----------------------------------------------------------------------------------

    def run(self, handler: Callable[..., None], *arguments: Any) -> None:
        if self.node.process is not self:
            return
        if self.deferred is not None:
            self.deferred.append((handler, arguments))
            return
        handler(*arguments)
        for link in self.replicas:
            if link.sent is not self.log:
                link.sent = self.log
                link.down.send(link.client.on_stream, self.log)
        if self.held:
            self.release()

    def later(self, delay_ms: int, handler: Callable[..., None], *arguments: Any) -> None:
        self.simulator.at(self.simulator.now + delay_ms, self.run, handler, *arguments)

    def pause(self) -> None:
        if self.deferred is None:
            self.simulator.log(f"node {self.node.number} is paused")
            self.deferred = []

    def resume(self) -> None:
        deferred, self.deferred = self.deferred, None
        if deferred is not None:
            self.simulator.log(f"node {self.node.number} continues")
            self.run(self.request, False)  # a client's request may be read before the other nodes' messages
            for handler, arguments in deferred:
                self.run(handler, *arguments)

    def tick(self) -> None:
        self.later(TICK_MS, self.tick)
        self.machine.tick()
        channel, link, upstream = self.channel, self.link, self.machine.upstream
        if channel is not None:
            channel.silent_ticks += 1
            if channel.silent_ticks > TIMEOUT_TICKS:
                self.close_channel()
        if link is not None and not self.is_loading:
            if (
                upstream is None
                or upstream.position.exceeds(self.machine.position())
                or not link.is_streaming
            ):
                link.silent_ticks += 1
            if link.silent_ticks > TIMEOUT_TICKS:
                self.close_link()
        self.connect()

    def change_role(self, primary: Node | None) -> None:
        if primary is not None:
            self.machine.become_follower()
            self.is_writing = False
        self.close_channel()
        self.close_link()
        self.primary = self.source = primary
        if primary is None:
            self.machine.become_primary(False)
        self.connect()

    # -- clients ------------------------------------------------------------------------------------------

    def request(self, is_write: bool) -> None:
        """It runs at once, and its reply is held."""
        if not self.machine.is_serving or not self.node.has_clients:
            return
        simulator = self.simulator
        if is_write:
            simulator.counts["writes"] += 1
            self.add(self.log.membership, (*self.log.state, simulator.counts["writes"]))
        self.held.append((self.log, self.now_us(), simulator.history.newest))

    def is_confirmed(self, offset: int, time_us: int) -> bool:
        """R8, as `ReplyHold.release` applies it."""
        return offset <= self.machine.committed and time_us < self.machine.lease_until_us

    def release(self) -> None:
        history = self.simulator.history
        before = history.newest
        while self.held and self.is_confirmed(self.held[0][0].offset, self.held[0][1]):
            entry, _, at_request = self.held.popleft()
            self.simulator.counts["replies"] += 1
            history.reveal(entry.state, at_request, f"node {self.node.number}")
        if history.newest is not before:
            self.simulator.on_event("confirmed", self.node)
            for node in self.simulator.nodes:  # now a stale read is most likely
                other = node.process
                if other is not None and other is not self and other.machine.is_serving:
                    other.later(0, other.request, False)

    def service_changed(self) -> None:
        if not self.machine.is_serving:
            self.held.clear()
        else:
            self.later(0, self.request, False)
            self.later(0, self.request, True)

    # -- the disk -----------------------------------------------------------------------------------------

    def save(self, vote: Vote) -> bool:
        node, rng = self.node, self.simulator.random
        is_saved = not node.save_failures or rng.random() >= node.save_failures
        if is_saved or rng.random() > node.save_failures:  # the rename may have happened all the same
            node.stored_vote = vote.encode()
        if is_saved and vote.voted_for:
            is_proposal = vote.proposal is not None and vote.proposal.term == vote.term
            self.simulator.on_event("proposed" if is_proposal else "voted", node)
        return is_saved

    def add(self, membership: Membership | None, state: State) -> None:
        if not self.is_writing:
            self.simulator.history.violations.append(f"two leaders: node {self.node.number} writes unelected")
        self.log = Entry(self.log, membership, state)
        self.start_sync()

    def start_sync(self) -> None:
        if not self.has_sync_timer:
            self.has_sync_timer = True
            self.later(self.simulator.up_to(self.simulator.sync_ms), self.sync)

    def sync(self) -> None:
        self.has_sync_timer = False
        if self.is_rewriting:
            return
        if not self.node.is_sync_stuck:
            self.node.stored_log = self.log
            membership = self.log.membership
            if membership is None:
                return
            position = LogPosition(membership.group, membership.term, self.log.offset)
            self.machine.synced(position)
            if self.machine.durable is position:
                return
        self.later(20, self.start_sync)

    def start_rewrite(self) -> None:
        self.is_rewriting = True
        self.rewrites += 1
        self.later(self.simulator.up_to(self.simulator.load_ms), self.end_rewrite, self.rewrites)

    def end_rewrite(self, number: int) -> None:
        if number == self.rewrites:
            self.is_rewriting = False
            self.sync()

    # -- connections --------------------------------------------------------------------------------------

    def open(self, node: Node | None) -> Connection | None:
        if node is None or node.process is None:
            return None
        here, there = self.node.number, node.number
        if self.simulator.is_cut(here, there) or self.simulator.is_cut(there, here):
            return None
        return Connection(self, node.process)

    def connect(self) -> None:
        if self.channel is None:
            self.channel = self.open(self.primary)
            if self.channel is not None:
                self.send_report(self.machine.report())
        if self.link is None and not self.node.is_link_blocked:
            self.link = self.open(self.source)
            if self.link is not None:
                self.send_psync(self.link)

    def send_psync(self, link: Connection) -> None:
        link.up.send(link.server.on_psync, (self.machine.position().encode(), self.log))

    def close_channel(self) -> None:
        channel, self.channel = self.channel, None
        if channel is not None:
            channel.up.send(channel.server.on_closed)
        self.machine.on_upstream_lost()

    def close_link(self) -> None:
        link, self.link = self.link, None
        if link is not None:
            link.up.send(link.server.on_closed)
        if self.is_loading:
            self.simulator.counts["full syncs that failed half way"] += 1
            self.is_loading = False
            self.log = self.node.stored_log
            self.machine.load(self.log.membership)
            self.start_rewrite()

    def on_closed(self, connection: Connection, _: None) -> None:
        if connection is self.channel:
            self.close_channel()
        elif connection is self.link:
            self.close_link()
            if connection.is_streaming:  # as Redis does
                self.connect()
        elif connection in self.replicas:
            self.replicas.remove(connection)
        elif self.controls.get(connection.member_id) is connection:
            del self.controls[connection.member_id]
            self.later(self.simulator.up_to(TICK_MS), self.forget_peer, connection.member_id)

    def forget_peer(self, member_id: bytes) -> None:
        if member_id not in self.controls:
            self.machine.on_peer_lost(member_id)

    def disconnect_replicas(self) -> None:
        for link in self.replicas:
            link.down.send(link.client.on_closed)
        self.replicas = []

    # -- control messages ---------------------------------------------------------------------------------

    def send_status(self, member_id: bytes, status: Status) -> None:
        connection = self.controls.get(member_id)
        if connection is not None:
            connection.down.send(connection.client.on_status, status.encode())

    def on_status(self, connection: Connection, text: bytes) -> None:
        if connection is self.channel and not self.node.ignores_statuses:
            connection.silent_ticks = 0
            status = decode_status(text)
            self.machine.on_status(status)
            if self.link is None and status.state == LEADER:
                self.connect()

    def send_report(self, report: Report) -> None:
        if self.channel is not None:
            self.channel.up.send(self.channel.server.on_report, report.encode())

    def on_report(self, connection: Connection, text: bytes) -> None:
        report = decode_report(text)
        connection.member_id = report.sender.member_id
        self.controls[connection.member_id] = connection
        self.machine.on_report(report)

    def send_acknowledgement(self, term: int, offset: int) -> None:
        if self.channel is not None:
            self.channel.up.send(self.channel.server.on_acknowledgement, (term, offset))

    def on_acknowledgement(self, connection: Connection, message: tuple[int, int]) -> None:
        self.machine.on_acknowledgement(connection.member_id, *message)

    # -- replication --------------------------------------------------------------------------------------

    def on_psync(self, link: Connection, message: tuple[bytes, Entry]) -> None:
        position, theirs = message
        if self.machine.refusal_to_supply(read_position(Words(position)), bool(theirs.state)):
            link.down.send(link.client.on_closed)
            return
        missing = self.log.since(theirs)
        link.sent = self.log
        self.replicas.append(link)
        if missing is not None and len(missing) <= self.simulator.backlog_entries:
            link.down.send(link.client.on_stream, self.log)
        else:
            link.down.send(link.client.on_snapshot, self.log)

    def on_stream(self, link: Connection, end: Entry) -> None:
        if link is not self.link:
            return
        link.silent_ticks = 0
        if self.is_loading:
            self.arrived = end
            return
        link.is_streaming = True
        entries = end.since(self.log)
        assert entries is not None
        for entry in entries:
            is_membership_entry = entry.membership is not self.log.membership
            self.log = entry
            if is_membership_entry:
                self.machine.apply(entry.membership)
                self.disconnect_replicas()  # the replication ID may have changed
                self.simulator.on_event("entry received", self.node)
        if entries:
            self.start_sync()

    def on_snapshot(self, link: Connection, snapshot: Entry) -> None:
        if link is not self.link:
            return
        self.simulator.counts["full syncs"] += 1
        if not self.is_rewriting:
            self.node.stored_log = self.log
        self.is_loading = self.is_rewriting = True
        self.rewrites += 1
        self.arrived = snapshot
        self.disconnect_replicas()
        self.later(self.simulator.up_to(self.simulator.load_ms), self.end_loading, link, snapshot)
        self.simulator.on_event("loading", self.node)

    def end_loading(self, link: Connection, snapshot: Entry) -> None:
        if link is self.link:
            self.is_loading = self.has_diverged = False
            self.log = snapshot
            self.machine.load(snapshot.membership)
            self.start_rewrite()
            self.on_stream(link, self.arrived)

    # -- the rest of the backend --------------------------------------------------------------------------

    def now_us(self) -> int:
        return self.clock_origin_us + int(self.simulator.now * 1000 * self.node.clock_rate)

    def new_id(self) -> bytes:
        return b"%08x" % self.simulator.random.getrandbits(32)

    def log_offset(self) -> int:
        return self.log.offset

    def is_intact(self) -> bool:
        return not self.is_loading and not self.has_diverged

    def is_linked(self) -> bool:
        link = self.link
        return link is not None and (link.is_streaming or (self.is_loading and self.primary is None))

    def has_keys(self) -> bool:
        return bool(self.log.state)

    def append(self, membership: Membership | None) -> None:
        assert membership is not None
        history = self.simulator.history
        before = self.log.membership
        self.add(decode_membership(membership.encode()), self.log.state)
        if before is not None and before.term == membership.term:
            self.simulator.counts["membership changes"] += 1
            self.simulator.on_event("members changed", self.node)
            return
        self.simulator.counts["elections"] += 1
        is_latest = all(term < membership.term for _, term in history.leaders)
        history.lead(membership.group, membership.term, self)
        if is_latest and self.node.has_clients and not contains(self.log.state, history.newest):
            history.violations.append(f"lost write: node {self.node.number} is elected without it")
        self.simulator.on_event("elected", self.node)

    def start_writing(self) -> None:
        self.is_writing = True
        self.disconnect_replicas()

    def stop_writing(self) -> None:
        self.is_writing = False

    def fetch(self, source: Member | None) -> None:
        self.close_link()
        self.source = source and self.simulator.nodes[int(source.address.partition(b":")[2])]
        self.simulator.counts["fetches"] += source is not None
        self.connect()

    def notice(self, text: str) -> None:
        self.simulator.log(f"node {self.node.number}: {text}")

    def is_leader(self) -> bool:
        return self.machine.state == LEADER

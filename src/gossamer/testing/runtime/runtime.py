"""Runtime: a set of in-process servers that share a clock and a network. Their event loops run in the calling thread.

Owns: the servers, the lock that guards them all, and the thread that serves real sockets, if there are any.
Requests from a client without a real socket run immediately, in the client's thread.

Invariants: a thread holds `lock` while it touches a server, and releases it while it waits. With a simulated clock
(`clock.is_simulated`: time passes only while a caller waits), only the caller's thread runs the servers, so that the
same seed gives the same run.
"""

from __future__ import annotations

import _thread
import errno
import random
import socket
import threading
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from gossamer.base.compat import REDIS_72, Compat
from gossamer.base.errors import CommandError
from gossamer.config.file import FileError
from gossamer.config.file import start as read_configuration
from gossamer.config.ignored import warn_of_ignored
from gossamer.engine.client import Client
from gossamer.engine.waits.reasons import HELD, SHARDS
from gossamer.resp.reply_reader import ErrorReply, ReplyReader
from gossamer.server.clock import monotonic_s
from gossamer.server.host import Host
from gossamer.server.network.listener import printable_address
from gossamer.server.server import Server
from gossamer.system.connecting import connect_tcp
from gossamer.system.resolver import look_up
from gossamer.system.resources import resident_bytes
from gossamer.testing.clock import TestClock
from gossamer.testing.runtime.host import Directory, InProcessConfigBackend, InProcessHost, Killed, MemoryLog
from gossamer.testing.runtime.logins import ForeignLogins
from gossamer.testing.runtime.signals import SignalDeferral
from gossamer.testing.transport.network import Kernel, MemoryPoller, MemorySocket, Network
from gossamer.testing.transport.ports import LOCAL as LOCAL
from gossamer.testing.transport.ports import Ports, socket_pair

if TYPE_CHECKING:
    from gossamer.server.sentinel.server import SentinelServer

EXTERNAL_CONNECT_S = 1.0
ITERATIONS_MAX = 10_000  # servers still busy after this many iterations have a bug
STEP_US = 5000  # all timers due within one step run at its end
FIXED_TIMEOUTS_S = 70  # longer than the fixed timeouts of Cluster and Sentinel
SETTLING_S = 5  # enough for an election in a Group
BUSY_S = 0.005  # polling interval for a server that cannot run
RUNTIMES: weakref.WeakSet[Runtime] = weakref.WeakSet()

T = TypeVar("T")
M = TypeVar("M", bound="Instance")


class Awaited(Protocol):
    """A client's end of a connection."""

    def has_arrivals(self) -> bool: ...


class Instance:
    """One data server or Sentinel of a Runtime. After `end()`, another instance may reuse its directory."""

    server: Server | SentinelServer

    def __init__(self, runtime: Runtime, directory: Directory) -> None:
        self.runtime = runtime
        self.directory = directory
        self.log = MemoryLog(directory, runtime.clock.time)
        self.poller = MemoryPoller(runtime.find_kernel)
        self.host = InProcessHost(directory, self.log, self.poller, runtime, runtime.random.getrandbits(64))
        self.is_stopped = False
        self.is_paused = False
        self.is_executing = False  # its event loop is running, possibly waiting for another server
        self.logins: ForeignLogins | None = None
        self.signal_deferral = SignalDeferral(self.runs_script, self.abort_script)
        self.poller.while_busy = self.while_busy
        self.host.is_interrupted = lambda: self.signal_deferral.deliver() or runtime.is_closing

    def is_runnable(self) -> bool:
        """Whether its loop may run now."""
        return not (self.is_paused or self.is_executing)

    def has_work(self) -> bool:
        """Whether input has arrived, or an iteration has left some for the next."""
        loop = self.server.loop
        return self.poller.has_events() or loop.engine.loop_state.is_behind or loop.handshakes.is_waiting

    def run(self, call: Callable[[], T]) -> T:
        """Run `call` inside the server, protected from signal handlers and client finalizers."""
        if self.is_executing:
            return call()
        return self.signal_deferral.run(lambda: self.call_inside(call))

    def call_inside(self, call: Callable[[], T]) -> T:
        self.is_executing = True
        try:
            return call()
        finally:
            self.is_executing = False

    def iterate(self) -> None:
        """Run one iteration of its loop."""
        self.signal_deferral.run(self.iterate_loop)

    def iterate_loop(self) -> None:
        loop = self.server.loop
        self.is_executing = True
        self.poller.was_polled = False
        try:
            if self.runtime.before_iteration is not None:
                self.runtime.before_iteration(self)
            loop.iterate()
        except BaseException as end:
            self.log.warning(f"The server ends: {end}")
            self.kill()
            if not isinstance(end, Killed):
                raise
            return
        finally:
            self.is_executing = False
        if loop.stopped:
            self.end()

    def execute(self, argv: list[bytes]) -> Any:
        """Run a command with all permissions. Raises CommandError."""
        engine = self.server.engine
        is_alone = not self.runs_script()  # otherwise another thread is inside an iteration
        client = engine.new_client()
        client.address = b"127.0.0.1:0"
        if engine.forwarding.is_on:
            client.reads_replica = True  # as after READONLY: without a connection, it cannot be forwarded
        if client.flags:
            client.act_as(engine.acl.initial_default_user(), True)
        try:
            if is_alone:
                engine.begin_iteration()
            engine.execute(client, argv)
            if is_alone:
                engine.end_iteration()
                self.wait_for_shards(client)
            if client.wait is not None and client.wait.reason.kind == HELD and engine.forwarding.is_on:
                raise ConnectionResetError(
                    errno.ECONNRESET, "the member holds this command back: it has not run"
                )
            reader = ReplyReader()
            reader.feed(client.reply.out.getvalue())
            reply = reader.next()
        finally:
            engine.free_client(client)
        if is_alone and self.server.loop.stopped:
            self.end()
        if isinstance(reply, ErrorReply):
            raise CommandError(reply.message)
        return reply

    def wait_for_shards(self, client: Client) -> None:
        """Let all servers run, this one included, until the client's command has the other shards' answers."""
        if client.waits_for(SHARDS):
            if self.is_paused:
                raise TimeoutError("this command needs the other shards, so the node must not be paused")
            was_executing, self.is_executing = self.is_executing, False
            try:
                self.runtime.wait_for(
                    lambda: not client.waits_for(SHARDS), FIXED_TIMEOUTS_S, "the other shards"
                )
            finally:
                self.is_executing = was_executing

    def runs_script(self) -> bool:
        return self.server.engine.scripts.running is not None

    def abort_script(self) -> None:
        running = self.server.engine.scripts.running
        if running is not None:
            running.killed = running.is_slow = True

    def while_busy(self) -> None:
        """A script has passed busy-reply-threshold: let other threads send their requests, such as SCRIPT KILL."""
        if self.runs_script() and not self.signal_deferral.deliver():
            self.runtime.arrived.wait(0.0001)
            if self.runtime.kernel is not None:
                self.runtime.kernel.dispatch_events(self.runtime.kernel.poll(0))

    def end(self) -> None:
        """Send the last replies, then close every connection."""
        if not self.is_stopped:
            self.is_stopped = True
            if self in self.runtime.instances:
                self.runtime.instances.remove(self)
            self.server.loop.stop()
            self.server.close()

    def kill(self) -> None:
        """Stop immediately, without sending replies or saving."""
        for client in self.server.engine.clients.values():
            client.reply.out.truncate(0)
        self.server.engine.effects.feeds = []
        self.end()

    def connect(self, ours: MemorySocket) -> None:
        """Accept a client: create the server's end of its socket."""
        theirs = MemorySocket(ours.remote, ours.local)
        ours.peer, theirs.peer = theirs, ours
        self.poller.register_socket(theirs)
        peer, local = (printable_address(socket.AF_INET, end, None) for end in (theirs.remote, theirs.local))
        self.run(lambda: self.server.acceptor.accept_connection(theirs, peer, local, False))


class DataInstance(Instance):
    """A server that holds data, not a Sentinel."""

    server: Server

    def __init__(
        self, runtime: Runtime, directives: bytes, compat: Compat, directory: Directory, file: str = "-"
    ) -> None:
        """`file` replaces the directives. Raises FileError for invalid ones, LoadingFailed for damaged files."""
        super().__init__(runtime, directory)
        try:
            config = read_configuration(
                [file.encode()], InProcessConfigBackend(directory, directives), compat
            )
        except FileError as error:
            error.args = (error.explained().strip(),)
            raise
        self.log.configure(config.choice("loglevel"), config.text("logfile"))
        warn_of_ignored(config, self.log)
        self.server = Server(config, self.log, runtime.clock, self.host)
        self.server.loop.budgets.lift()
        self.server.engine.keyspace.modules.builds_synchronously = True
        self.server.engine.scripts.may_use_signals = False
        self.server.engine.scripts.real_clock = runtime.clock.system
        try:
            self.run(self.start)
        except BaseException:
            self.end()
            raise

    def start(self) -> None:
        server = self.server
        server.listen()
        server.memory.record_startup(resident_bytes())
        self.log.server_started()
        server.load(lambda: self.log.notice("Ready to accept connections"))
        server.start()
        while server.persistence.loading is not None:
            server.loop.iterate()

    def end(self) -> None:
        super().end()
        self.server.persistence.aof.detach()  # the process keeps running, so close the files
        scripts, functions = self.server.engine.scripts, self.server.engine.functions
        scripts.flush()  # the garbage collector cannot trace through a Lua runtime
        functions.clear()
        for spare in (scripts.spare_sandbox, functions.spare_sandbox):
            if spare is not None:
                spare.close()
        scripts.spare_sandbox = functions.spare_sandbox = None

    def has_work(self) -> bool:
        if super().has_work():
            return True
        cluster = self.server.cluster
        return cluster is not None and cluster.bus.is_scheduled

    def save(self) -> None:
        """Persist the data as SHUTDOWN does. Raises OSError."""
        if not self.is_stopped and not self.run(lambda: self.server.persistence.before_shutdown(None, False)):
            raise OSError("\n".join(["the server could not save its data:", *list(self.log.lines)[-5:]]))

    def expire_due(self, includes_now: bool = True) -> None:
        """Remove the expired keys. `includes_now`: also those of this millisecond, which Redis keeps until its end."""
        engine = self.server.engine
        if engine.debug.active_expire:
            engine.begin_iteration()
            engine.state.set_time(engine.state.now_ms + int(includes_now))
            for _ in range(2):  # the first call may only finish a sweep that was already in progress
                self.server.cron.expire_cycle.sweep(1 << 40)
            engine.end_iteration()

    def longest_timeout_us(self) -> int:
        """The time after which all currently running timeouts have taken effect."""
        settings = self.server.config.settings
        seconds = [settings.repl_timeout, self.longest_local_timeout_s()]
        if settings.cluster_enabled:
            seconds.append(10 * settings.cluster_node_timeout // 1000)
        if settings.group_members:
            seconds += [settings.quorum_timeout, 10 * settings.group_election_timeout // 1000]
        return max(FIXED_TIMEOUTS_S, max(seconds) + 10) * 1_000_000

    def longest_local_timeout_s(self) -> int:
        """The longest timeout that runs even if all servers are healthy: of clients, pauses and save points."""
        engine, config = self.server.engine, self.server.config
        seconds = [config.settings.timeout, *(point[0] for point in config.save_points())]
        deadlines_ms = [
            engine.pausing.until_ms,
            *(engine.waits.deadline_of(client) for client in engine.clients.values()),
        ]
        seconds.append((max(deadlines_ms) - engine.loop_state.now_us // 1000) // 1000)
        return max(seconds)


class Runtime:
    """The runtime of one or more in-process servers: their shared clock, network, lock and random seed."""

    def __init__(self, clock: TestClock | None = None, seed: int | None = None) -> None:
        self.clock = clock or TestClock()
        self.clock.on_shift = self.pass_time
        self.seed = seed if seed is not None else random.SystemRandom().getrandbits(32)
        self.random = random.Random(self.seed)
        self.instances: list[Instance] = []
        self.network = Network()
        self.external_ports: set[int] | None = None  # ports open to other processes; None: all
        self.ports = Ports()
        self.lock = threading.RLock()
        # Notified when data arrives at a client's socket.
        self.arrived = threading.Condition(self.lock)
        self.waiting = 0  # threads that wait for `arrived`
        # The OS poller for real sockets; created with the first one.
        self.kernel: Kernel | None = None
        self.thread: threading.Lock | None = None  # held while the thread for real sockets runs
        self.wakeup: tuple[socket.socket, socket.socket] | None = None  # wakes `thread`
        self.external_targets: set[tuple[str, int]] = set()  # external primaries that instances may replicate
        self.is_isolated = False  # MIGRATE cannot reach servers outside this Runtime
        self.is_closing = False
        # Whether no server is waiting for another to time out. Only a Group can tell.
        self.is_settled: Callable[[], bool] | None = None
        self.before_iteration: Callable[[Instance], None] | None = None
        RUNTIMES.add(self)

    def add(
        self, directives: bytes = b"", compat: Compat = REDIS_72, directory: Directory | None = None
    ) -> DataInstance:
        """Start a server. `directives` are lines of a configuration file."""
        with self.lock:
            return self.add_instance(DataInstance(self, directives, compat, directory or Directory()))

    def add_instance(self, instance: M) -> M:
        """Add a server, which runs with the others from now on."""
        instance.server.loop.resolver.is_blocking = True
        self.instances.append(instance)
        return instance

    def instance_at(self, port: int) -> Instance | None:
        """The server that listens at a port, or None."""
        listener = self.network.listeners.get((LOCAL, port))
        if listener is None:
            return None
        return next((instance for instance in self.instances if instance.poller is listener.poller), None)

    def expect_foreign_login(self, sock: MemorySocket) -> None:
        with self.lock:
            for instance in self.instances:
                if sock.peer is not None and sock.peer.owner is instance.poller:
                    instance.logins = instance.logins or ForeignLogins(instance.server.engine)
                    instance.logins.expected.add(printable_address(socket.AF_INET, sock.local, None))

    # -- running the event loops --------------------------------------------------------------------------

    def iterate(self) -> None:
        """Run the servers that have input until none has any. The caller holds the lock."""
        iterations = 0
        busy = True
        while busy:
            busy = False
            for instance in self.instances:
                if not (instance.is_paused or instance.is_executing) and instance.has_work():
                    instance.iterate()
                    busy = True
                    iterations += 1
                    break
            if iterations > ITERATIONS_MAX:
                raise RuntimeError("the servers in this process never become idle")

    def iterate_due(self) -> None:
        """Like iterate(), but also run the servers whose timers are due."""
        if self.clock.is_stepped:
            self.advance_until(int(self.clock.goal_us()))
        self.run_timers()

    def run_timers(self) -> None:
        """Run the servers whose timers are due, then those that have input."""
        for instance in list(self.instances):
            if instance.is_runnable() and instance.server.loop.timeout_s() == 0.0:
                instance.iterate()
        self.iterate()

    def advance_until(self, target_us: int) -> None:
        """Advance a stopped clock to `target_us` timer by timer, running the servers at each step."""
        clock = self.clock
        while (left_us := target_us - int(clock.now_us())) > 0:
            due_us = max(STEP_US, int(self.next_due_s() * 1_000_000))
            clock.jump(min(left_us, due_us))
            if due_us <= left_us:
                self.run_timers()

    def next_due_s(self) -> float:
        """The time until any server's next timer is due."""
        return min(
            [instance.server.loop.timeout_s() for instance in self.instances if instance.is_runnable()],
            default=1.0,
        )

    def pass_time(self, by_us: int) -> None:
        """Implement clock.shift().

        A group of servers is advanced timer by timer only until all its timeouts have taken effect. Further heartbeats
        would change nothing, so the remaining time is skipped.
        """
        with self.lock:
            instances = [instance for instance in self.instances if isinstance(instance, DataInstance)]
            stepped_us = by_us
            if instances and (self.clock.is_stepped or self.needs_every_timer()):
                stepped_us = self.shift_past_timeouts(instances, by_us)
            else:
                self.shift(by_us)
            self.clock.skip(by_us - stepped_us)
            for instance in instances:
                if instance.is_runnable() and not instance.is_stopped:
                    instance.run(instance.expire_due)
            self.iterate()

    def needs_every_timer(self) -> bool:
        """Whether the clock must not jump: several servers watch each other, or a Group's last member counts ticks."""
        return len(self.instances) > 1 or self.is_settled is not None

    def shift_past_timeouts(self, instances: list[DataInstance], limit_us: int) -> int:
        """Advance the time until all timeouts have taken effect, by at most `limit_us`. Returns by how much."""
        longest_us = min(limit_us, max(instance.longest_timeout_us() for instance in instances))
        first_us = 0
        if self.is_settled is not None:
            local_s = max(instance.longest_local_timeout_s() for instance in instances)
            first_us = min(longest_us, (local_s + SETTLING_S) * 1_000_000)
            self.shift(first_us)
            if self.is_settled():
                return first_us
        self.shift(longest_us - first_us)
        return longest_us

    def shift(self, by_us: int) -> None:
        """Advance the time: in one step for a single server, timer by timer for several."""
        with self.lock:
            clock = self.clock
            if clock.is_stepped:
                clock.shifted_us += by_us
            elif self.needs_every_timer():
                self.advance_until(int(clock.now_us()) + by_us)
            else:
                clock.jump(by_us)
            self.iterate_due()

    def wait_for(self, condition: Callable[[], bool], limit_s: float, what: str) -> None:
        """Advance the time until the condition holds; this takes milliseconds of real time.

        Raises TimeoutError after `limit_s` of the servers' time.
        """
        with self.lock:
            self.iterate_due()
            until_us = int(self.clock.now_us()) + int(limit_s * 1_000_000)
            while not condition():
                if self.clock.now_us() > until_us:
                    raise TimeoutError(f"{limit_s:g} seconds of the servers' time were not enough for {what}")
                self.shift(max(STEP_US, int(self.next_due_s() * 1_000_000)))

    def delay(self, instance: Instance, seconds: float) -> None:
        """Block all clients and servers for a while."""
        if seconds > 0:
            if self.clock.is_simulated:
                self.clock.jump(int(seconds * 1_000_000))
            else:
                instance.host.sleep(seconds)

    def poll(self) -> None:
        """Run whatever is due now, on behalf of a waiting client."""
        with self.lock:
            if self.clock.is_simulated:
                self.clock.jump(max(1, int(self.next_due_s() * 1_000_000)))
            self.iterate_due()

    def wait(self, sock: Awaited, timeout_s: float | None) -> None:
        """Wait until something has arrived at the socket. Raises TimeoutError."""
        with self.lock:
            until_s = None if timeout_s is None else monotonic_s() + timeout_s
            until_us = None if timeout_s is None else int(self.clock.now_us()) + int(timeout_s * 1_000_000)
            while not sock.has_arrivals():
                wait_s = self.next_due_s()
                if self.clock.is_simulated and not any(instance.runs_script() for instance in self.instances):
                    if until_us is not None and self.clock.now_us() >= until_us:
                        raise TimeoutError("timed out")
                    self.clock.jump(max(1, int(wait_s * 1_000_000)))
                elif wait_s > 0:
                    if until_s is not None:
                        wait_s = min(wait_s, until_s - monotonic_s())
                        if wait_s <= 0:
                            raise TimeoutError("timed out")
                    self.waiting += 1
                    try:
                        self.arrived.wait(wait_s)
                    finally:
                        self.waiting -= 1
                self.iterate_due()

    def record_arrival(self) -> None:
        """Wake the waiting clients: data has arrived for one of them."""
        if self.waiting:
            self.arrived.notify_all()

    # -- connections --------------------------------------------------------------------------------------

    def start_connect(self, poller: MemoryPoller, host: str, port: int) -> socket.socket:
        """Connect one server to another."""
        if (host, port) in self.external_targets:
            first, *others = look_up(host.encode())
            if not others:
                return Host().start_connect(first, port, b"")
            # The server's own attempts are paced by timers, which a frozen clock would stop.
            external = connect_tcp(host, port, EXTERNAL_CONNECT_S)
            external.setblocking(False)
            return external
        sock = self.network.connect(poller, (host, port))
        poller.register_socket(sock)
        return sock

    def listen(
        self, poller: MemoryPoller, addresses: list[str], port: int, backlog: int
    ) -> list[socket.socket]:
        """Listen on the in-memory network, and on a real port if one was reserved for this server."""
        sockets: list[socket.socket] = []
        if self.external_ports is None or port in self.external_ports:
            sockets += self.ports.listen(addresses, port, backlog)
        known = self.network.listeners.get((LOCAL, port))
        if known is None or known.poller is not poller:  # one listener, even if `bind` has several addresses
            sockets.append(self.network.listen((LOCAL, port), poller))
        return sockets

    # -- real sockets -------------------------------------------------------------------------------------

    def find_kernel(self) -> Kernel:
        if self.kernel is None:
            self.kernel = Kernel()
        return self.kernel

    def serve(self) -> None:
        """Start the thread that serves real sockets."""
        with self.lock:
            if self.thread is None:
                self.wakeup = socket_pair()
                self.find_kernel().poller.set(self.wakeup[0].fileno(), 1, False)
                self.thread = _thread.allocate_lock()  # a threading.Thread does not survive gevent's patching
                self.thread.acquire()
                _thread.start_new_thread(self.poll_real_sockets, (self.wakeup, self.thread))

    def poll_real_sockets(self, wakeup: object, running: threading.Lock) -> None:
        kernel = self.find_kernel()
        self.lock.acquire()
        try:
            while self.wakeup is wakeup:
                self.iterate_due()
                if any(
                    instance.poller.kernel_ready for instance in self.instances
                ):  # events for a paused server
                    self.arrived.wait(BUSY_S)
                timeout_s = self.next_due_s()
                self.lock.release()
                try:
                    ready = kernel.poll(timeout_s)
                finally:
                    self.lock.acquire()
                kernel.dispatch_events(ready)
        finally:
            self.lock.release()
            running.release()

    def stop_thread(self) -> None:
        """Stop the thread that serves real sockets, and abort long-running work in other threads."""
        self.is_closing = True
        for instance in list(self.instances):
            instance.abort_script()
        thread, wakeup = self.thread, self.wakeup
        if thread is None or wakeup is None:
            return
        self.thread = self.wakeup = None
        wakeup[1].send(b"!")
        thread.acquire()
        self.find_kernel().poller.remove(wakeup[0].fileno())
        for end in wakeup:
            end.close()

    def end_instances(self) -> None:
        """Stop every server; call stop_thread() first. Those in a user's directory save first. Raises OSError."""
        instances = list(self.instances)
        try:
            for instance in instances:
                while instance.runs_script():
                    instance.abort_script()
                    self.arrived.wait(BUSY_S)
                if isinstance(instance, DataInstance) and not instance.directory.is_own:
                    instance.save()
        finally:
            for instance in instances:
                instance.end()
            self.is_closing = False
            self.external_targets = set()
            if self.kernel is not None:
                self.kernel.poller.close()
                self.kernel = None

    def close(self) -> None:
        """Stop every server and the thread, and release the ports."""
        self.stop_thread()
        with self.lock:
            self.ports.close()
            self.end_instances()

"""The event loop: wait, read and run, write; timers and cron in between.

One iteration: poll, run the requests of readable clients, run due timers, then end the engine's iteration, which
sends the replies of all connections. Waiting TLS handshakes get their steps before the poll, so that a request waits
for one round of them at most, and its reply for none.

Clients that send one request at a time are read in groups, and the keys of a group are prefetched together, as for
a pipeline. Requests run in the order of their reads, and no group outlasts dispatch().

With `io-threads`, the clients' recv calls precede dispatch(), which then takes their results (network/io_threads.py).
"""

from collections.abc import Callable
from functools import partial
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import ServerEnds
from gossamer.engine.client import Client
from gossamer.engine.deferring.budgets import BATCH, Budget, Budgets
from gossamer.engine.dispatch.prefetching import prefetch_keys
from gossamer.engine.engine import Engine
from gossamer.server.host import Host
from gossamer.server.network.closing import Closing
from gossamer.server.network.descriptors import Descriptors
from gossamer.server.network.endpoint import ClientEndpoint, Endpoint
from gossamer.server.network.handshakes import Handshakes, Step
from gossamer.server.network.io_threads import IoThreads
from gossamer.server.network.listener import AcceptFailed, Listener
from gossamer.server.network.name_waits import NameWaits
from gossamer.server.network.poller import READ, Poller
from gossamer.system.resolver import Resolver

NEVER_US: Final = 1 << 62
LATE_US: Final = 500_000  # timers this late mean a stopped process or a slow command
GATHER_BYTES: Final = 4 << 20  # long strings queued for one system call without copying
EARLY_FLUSH_BYTES: Final = 1 << 20  # beyond this size, replies are sent before the iteration ends
GROUP_CLIENTS: Final = 16
AFTER_BUG_MS: Final = 1000  # delay before rerunning a timer that raised
ACCEPT_RETRY_MS: Final = 100


class LoopHooks:
    """The event loop's callbacks into the server."""

    def before_wait(self) -> None:
        """Work at the end of every iteration, such as the fast expire cycle."""

    def log_closing(self, client: Client, reason: str) -> None:
        """Log why a client is closed."""

    def output_limit_reached(self, client: Client, pending_bytes: i64) -> bool:
        """Whether the client's output buffer is over its limit now."""
        return False


@final
class Timer:
    """A repeating callback: it returns the ms until its next run, or a negative number to stop."""

    def __init__(self, due_us: i64, call: Callable[[], int]) -> None:
        self.due_us: i64 = due_us
        self.call: Callable[[], int] = call


@final
class Loop:
    """The event loop of one server. It owns the poller, the timers and the endpoints by descriptor."""

    def __init__(self, engine: Engine, hooks: LoopHooks, host: Host) -> None:
        self.engine: Engine = engine
        self.host: Host = host
        self.poller: Poller = host.new_poller()
        self.hooks: LoopHooks = hooks
        self.endpoints: list[Endpoint | None] = []  # by descriptor
        self.descriptors: Descriptors = Descriptors(engine, host.grant_descriptors)
        self.handshakes: Handshakes = Handshakes()
        self.budgets: Budgets = engine.loop_state.budgets
        self.handshake_budget: Budget = Budget(self.budgets, BATCH)
        self.closing: Closing = Closing(engine)
        self.suspended: list[Listener] = []  # not watched, because accept() has failed
        self.timers: list[Timer] = []
        self.next_due_us: i64 = NEVER_US  # time of the earliest timer
        self.stopped: bool = False
        self.woke_us: i64 = 0  # when this cycle began; 0 once the statistics have recorded it
        self.gather_bytes: i64 = GATHER_BYTES
        self.reply_watch_bytes: i64 = EARLY_FLUSH_BYTES  # larger replies are checked against the limits
        self.group: list[
            ClientEndpoint
        ] = []  # clients whose input was read; the first `served` of them have run
        self.served: i64 = 0
        self.group_requests: list[list[bytes]] = []  # requests whose keys are not prefetched yet
        self.io_threads: IoThreads = IoThreads(engine, host.has_real_sockets(), self.survive)
        engine.loop_state.write_batch = self.io_threads
        self.read_ahead: list[tuple[int, int]] = []  # the events in dispatch(), if I/O threads have read
        self.after_replies: Callable[[], None] | None = None  # sends what the replies have left in buffers
        self.resolver: Resolver = Resolver()
        engine.backends.waits_for_names = NameWaits(engine, self.resolver, self.add_timer).hold

    def add(self, descriptor: int, endpoint: Endpoint) -> None:
        """Call endpoint.on_readable() whenever the descriptor has something to read."""
        missing = descriptor + 1 - len(self.endpoints)
        if missing > 0:
            self.endpoints += [None] * missing
        self.endpoints[descriptor] = endpoint
        self.poller.set(descriptor, READ, False)
        if not isinstance(endpoint, ClientEndpoint):
            self.poller.prefer(descriptor)  # links and listeners do not wait for thousands of busy clients
        if isinstance(endpoint, Listener):
            endpoint.budget = Budget(self.budgets, BATCH)

    def remove(self, descriptor: int) -> None:
        if descriptor < len(self.endpoints) and self.endpoints[descriptor] is not None:
            self.endpoints[descriptor] = None
            self.poller.remove(descriptor)

    def add_timer(self, delay_ms: i64, call: Callable[[], int]) -> None:
        """Run `call` after delay_ms, and again after the ms that it returns."""
        timer = Timer(self.engine.clock.wake_us() + delay_ms * 1000, call)
        self.timers.append(timer)
        self.next_due_us = min(self.next_due_us, timer.due_us)

    def record_closing(self, client: Client, reason: str) -> None:
        self.hooks.log_closing(client, reason)

    def run(self) -> None:
        """Iterate until stop()."""
        while not self.stopped:
            self.iterate()

    def stop(self) -> None:
        self.stopped = True

    def iterate(self) -> None:
        """One iteration."""
        has_handshakes: bool = self.handshakes.is_waiting
        ready = [] if has_handshakes else self.poller.poll(self.timeout_s())
        self.engine.begin_iteration()
        if self.woke_us == 0:
            self.woke_us = self.engine.loop_state.now_us
        if self.engine.loop_state.now_us - LATE_US > self.next_due_us:
            self.run_timers()  # the process was stalled: timers must detect that before clients are served
            self.engine.loop_state.begin()  # or the first command's duration would include theirs
        if has_handshakes:
            self.run_handshakes()
            ready = self.poller.poll(0.0)
            self.engine.loop_state.begin()
        if len(ready) >= self.io_threads.least_calls and self.io_threads.is_worthwhile():
            self.read_ahead = self.io_threads.read_ahead(ready, self.endpoints)
            self.dispatch(self.read_ahead)
            self.read_ahead = []
        else:
            self.dispatch(ready)
        self.after_events()

    def dispatch(self, ready: list[tuple[int, int]]) -> None:
        """Run the callbacks of the ready endpoints."""
        endpoints = self.endpoints
        for descriptor, mask in ready:
            if self.group and not isinstance(endpoints[descriptor], ClientEndpoint):
                self.serve_group()
            endpoint = endpoints[descriptor]
            if endpoint is None:
                continue
            try:
                if mask & 4:
                    endpoint.on_writable()
                if mask & ~4:
                    if isinstance(endpoint, ClientEndpoint) and len(ready) > 1:
                        self.read_into_group(endpoint)
                    else:
                        endpoint.on_readable()
            except ServerEnds:
                raise
            except AcceptFailed as failure:
                assert isinstance(endpoint, Listener)
                self.suspend(endpoint, str(failure))
            except Exception as bug:
                self.survive("a connection", bug, endpoint)
        self.serve_group()
        if self.handshakes.is_waiting:
            self.engine.loop_state.is_behind = True

    def queue_handshake(self, endpoint: Endpoint, host: bytes, is_link: bool, has_begun: bool) -> None:
        """Call endpoint.continue_handshake() when it is its turn."""
        step = Step(partial(self.continue_handshake, endpoint), endpoint.is_closed)
        step.queued_us = self.engine.loop_state.now_us
        self.handshakes.add(step, host, is_link, has_begun)

    def continue_handshake(self, endpoint: Endpoint) -> None:
        try:
            endpoint.continue_handshake()
        except ServerEnds:
            raise
        except Exception as bug:
            self.survive("a connection", bug, endpoint)

    def run_handshakes(self) -> None:
        self.handshake_budget.repeat(self.run_handshake_batch)

    def run_handshake_batch(self) -> bool:
        size: i64 = self.engine.config.settings.max_new_tls_connections_per_cycle
        for step in self.handshakes.next_steps(size, self.engine.loop_state.now_us):
            step.run()
        return self.handshakes.is_waiting

    def suspend(self, listener: Listener, reason: str) -> None:
        """Stop watching a listener for a while. It stays readable, so the loop would spin."""
        self.descriptors.warn(f"Accepting client connection: accept: {reason}")
        self.descriptors.limit = 0  # it may have been lowered from outside
        self.remove(listener.descriptor)
        if not self.suspended:
            self.add_timer(ACCEPT_RETRY_MS, self.resume_listeners)
        self.suspended.append(listener)

    def resume_listeners(self) -> int:
        while self.suspended:
            listener = self.suspended.pop()
            if not listener.is_closed():
                self.add(listener.descriptor, listener)
        return -1

    def read_into_group(self, endpoint: ClientEndpoint) -> None:
        """Read from a client. Anything but a single short request ends the group."""
        if not endpoint.read_input():
            return
        argv = endpoint.single_request()
        self.group.append(endpoint)
        if argv is not None:
            self.group_requests.append(argv)
        if argv is None or len(self.group) == GROUP_CLIENTS:
            self.serve_group()

    def serve_group(self) -> None:
        """Run the group's requests. A slow command re-enters here to serve the remaining clients of the group."""
        group = self.group
        requests = self.group_requests
        if len(requests) > 1:
            prefetch_keys(group[0].client.db, requests.pop(), requests)
            self.engine.loop_state.begin()  # do not charge the reads to the first command
        requests.clear()
        while self.served < len(group):
            endpoint = group[self.served]
            self.served += 1
            try:
                endpoint.run_input()
            except ServerEnds:
                raise
            except Exception as bug:
                self.survive("a connection", bug, endpoint)
        group.clear()
        self.served = 0

    def iterate_within_command(self, wait_s: float = 0.0) -> None:
        """Serve other clients during a slow command. Timers do not run, and the keyspace's time stays frozen."""
        self.budgets.renew(self.engine.clock.wake_us())
        if self.handshakes.is_waiting:
            self.run_handshakes()
            wait_s = 0.0
        untaken = [event for event in self.read_ahead if self.has_untaken_input(event[0])]
        ready = untaken if untaken else self.poller.poll(wait_s)
        self.engine.loop_state.now_us = self.engine.clock.wake_us()
        self.serve_group()
        self.dispatch(ready)
        self.engine.flush_replies()
        self.finish_replies()
        self.closing.finish()

    def has_untaken_input(self, descriptor: int) -> bool:
        endpoint = self.endpoints[descriptor]
        return isinstance(endpoint, ClientEndpoint) and endpoint.read_index >= 0

    def finish_replies(self) -> None:
        after_replies = self.after_replies
        if after_replies is not None:
            after_replies()

    def after_events(self) -> None:
        """The part of an iteration that follows the reading."""
        self.run_timers()
        self.engine.end_iteration()
        try:
            self.hooks.before_wait()
            self.finish_replies()
        except Exception as error:
            self.survive("the work between two iterations", error, None)

    def survive(self, what: str, bug: Exception, endpoint: Endpoint | None) -> None:
        """After an unexpected exception, close the connection that triggered it and continue."""
        self.engine.survive(what, bug, None)
        if endpoint is not None:
            try:
                endpoint.on_bug()
            except Exception as another:
                self.engine.backends.log.bug(f"what follows a bug in {what}", another)

    def timeout_s(self) -> float:
        """How long the poller may wait."""
        if self.engine.has_unfinished_work():
            return 0.0
        now_us: i64 = self.engine.clock.wake_us()
        self.budgets.idle_since_us = now_us
        if self.woke_us != 0:
            self.engine.statistics.end_cycle(now_us - self.woke_us)
            self.woke_us = 0
        due_us: i64 = min(now_us + 1_000_000, self.next_due_us)
        if self.engine.waits.deadlines:
            deadline_ms: i64 = self.engine.waits.next_deadline_ms()
            if deadline_ms > 0 and deadline_ms * 1000 < due_us:
                due_us = deadline_ms * 1000
        wait_us: i64 = due_us - now_us
        if wait_us <= 0:
            return 0.0
        return float(wait_us + 500) / 1_000_000.0

    def call(self, timer: Timer) -> i64:
        """Run a timer's call; returns the ms until the next."""
        try:
            return timer.call()
        except ServerEnds:
            raise
        except Exception as bug:
            self.survive("a timer", bug, None)
            return AFTER_BUG_MS

    def make_due(self, call: Callable[[], int]) -> None:
        """Run a timer in the next iteration."""
        for timer in self.timers:
            if timer.call == call:
                timer.due_us = self.next_due_us = self.engine.loop_state.now_us

    def run_timers(self) -> None:
        if self.engine.loop_state.now_us < self.next_due_us:
            return
        now_us: i64 = self.engine.clock.wake_us()
        for timer in self.timers.copy():
            if timer.due_us <= now_us:
                next_ms: i64 = self.call(timer)
                if next_ms < 0:
                    self.timers.remove(timer)
                else:
                    timer.due_us = now_us + next_ms * 1000
        self.engine.statistics.timers_us += self.engine.clock.now_us() - now_us
        self.next_due_us = NEVER_US
        for timer in self.timers:
            self.next_due_us = min(self.next_due_us, timer.due_us)

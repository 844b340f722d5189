"""Cron: the server's periodic work, run `hz` times a second or once a second.

Owns the schedule only; the work belongs to the subsystems that it calls.
"""

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import ServerEnds
from gossamer.base.event_log import LOG_VERBOSE, LOG_WARNING, EventLog
from gossamer.config.config import Config
from gossamer.engine.client import CLIENT_SUSPENDED, Client
from gossamer.engine.clients.eviction import is_active
from gossamer.engine.clients.listing import closing_text
from gossamer.engine.deferring.budgets import SHORT, Budget
from gossamer.engine.engine import Engine
from gossamer.engine.memory import MemoryAccount
from gossamer.engine.observation.hot_key_commands import stop_hot_keys_if_due
from gossamer.engine.server_flags import SERVER_ASYNC_LOADING, SERVER_LOADING, SERVER_MAXMEMORY, SERVER_PAUSED
from gossamer.keyspace.compression.background import Compression
from gossamer.keyspace.expiry import ExpireCycle

IDLE: Final = "Closing idle client"


@final
class Cron:
    """The timers of a server."""

    def __init__(self, engine: Engine, config: Config, memory: MemoryAccount) -> None:
        self.engine: Engine = engine
        self.log: EventLog = engine.backends.log
        self.config: Config = config
        self.memory: MemoryAccount = memory
        self.expire_cycle: ExpireCycle = ExpireCycle(engine.keyspace, engine.clock)
        self.tasks: list[Callable[[i64], None]] = []  # called `hz` times a second with the time in ms
        self.is_over_output_limit: Callable[[Client, i64], bool] = never
        self.iterations: i64 = 0
        self.last_sample_us: i64 = 0
        self.last_second: i64 = 0
        self.timeout_s: i64 = 0
        self.unvisited: list[Client] = []  # in this second; the next is the last
        self.active: i64 = 0  # among the visited
        self.add_timer: Callable[[i64, Callable[[], int]], None] | None = None  # set by start()
        self.is_compressing: bool = False  # compress() has a timer
        self.visit_budget: Budget = Budget(engine.loop_state.budgets, SHORT)
        for name in ("timeout", "active-expire-effort", "hz"):
            config.on_change(name, self.configure)
        self.configure()

    def configure(self) -> None:
        self.timeout_s = self.config.settings.timeout
        self.expire_cycle.configure(self.config.settings.active_expire_effort, self.config.settings.hz)

    def start(self, add_timer: Callable[[i64, Callable[[], int]], None]) -> None:
        """Start the timers. `add_timer(ms, call)` runs `call` after `ms`, then after each delay that it returns."""
        self.add_timer = add_timer
        add_timer(1, self.tick)
        add_timer(1, self.expire)
        add_timer(1, self.free)
        add_timer(1, self.evict)

    def evict(self) -> int:
        """Evict in the background, e.g. after maxmemory was lowered; returns the ms until the next run."""
        engine = self.engine
        idle: bool = engine.is_replica or engine.server_flags.bits & (SERVER_LOADING | SERVER_PAUSED) != 0
        if engine.server_flags.bits & SERVER_MAXMEMORY and not idle and engine.backends.hooks.free_memory():
            if self.memory.counted_for_eviction_bytes() > engine.limits.maxmemory_bytes:
                return 1
        return 100

    def tend_compression(self, compression: Compression, now_us: i64) -> None:
        is_loading: bool = self.engine.server_flags.bits & (SERVER_LOADING | SERVER_ASYNC_LOADING) != 0
        has_work: bool = compression.tick(now_us, self.memory.used_bytes(), is_loading)
        add_timer = self.add_timer
        if has_work and not self.is_compressing and add_timer is not None:
            self.is_compressing = True
            add_timer(0, self.compress)

    def compress(self) -> int:
        """Run a slice of compression; returns the ms until the next, or -1 to wait for the next tick."""
        self.is_compressing = False  # also if the slice raises an exception
        self.is_compressing = self.compress_slice()
        return 1 if self.is_compressing else -1

    def compress_slice(self) -> bool:
        engine = self.engine
        if engine.compression is None or engine.loop_state.runs_command():
            return False
        return engine.compression.run_slice(engine.clock, self.memory.used_bytes())

    def free(self) -> int:
        """Run a lazy-free step; returns the ms until the next run."""
        return self.engine.state.lazyfree.slow(self.engine.clock)

    def expire(self) -> int:
        """Run an active expire step; returns the ms until the next run."""
        if self.engine.debug.active_expire and self.engine.state.expires_now:
            clock = self.engine.clock
            started_us: i64 = clock.now_us()
            next_ms = self.expire_cycle.slow()
            now_us: i64 = clock.now_us()
            self.engine.logs.latency.record(
                b"expire-cycle", (now_us - started_us) // 1000, now_us // 1_000_000
            )
            return next_ms
        if self.engine.debug.active_expire and self.engine.is_replica:
            self.engine.own_expiring.sweep()
        return 100

    def tick(self) -> int:
        """Run one cron tick; returns the ms until the next."""
        engine = self.engine
        if engine.debug.cron_paused:
            return 1000 // max(1, self.config.settings.hz)
        now_us: i64 = engine.loop_state.now_us
        now_ms: i64 = now_us // 1000
        self.iterations += 1
        if now_us - self.last_sample_us >= 100_000:
            self.last_sample_us = now_us
            self.sample(now_us)
        if now_us // 1_000_000 != self.last_second:
            self.last_second = now_us // 1_000_000
            self.each_second(now_us)
        engine.keyspace.modules.has_work = engine.keyspace.modules.active
        engine.key_sizes.step()
        if engine.compression is not None:
            self.tend_compression(engine.compression, now_us)
        stop_hot_keys_if_due(engine)
        if not engine.pausing.stops_writes() and not engine.loop_state.runs_command():
            engine.blocking.poll(True)
        for task in self.tasks:
            try:
                task(now_ms)
            except ServerEnds:
                raise
            except Exception as bug:  # the other tasks must still run
                self.engine.survive("a task of the cron", bug, None)
        return 1000 // max(1, self.config.settings.hz)

    def fast_expire(self) -> None:
        """Run a short expire step at the end of an event loop iteration, if expire() left work undone."""
        if self.engine.debug.active_expire and self.engine.state.expires_now:
            self.expire_cycle.fast()

    def sample(self, now_us: i64) -> None:
        """Sample rates and memory for INFO."""
        statistics = self.engine.statistics
        statistics.operations.sample(int(statistics.commands_processed), int(now_us))
        statistics.input.sample(int(statistics.input_bytes), int(now_us))
        statistics.output.sample(int(statistics.output_bytes), int(now_us))
        statistics.replication_input.sample(int(statistics.replication_input_bytes), int(now_us))
        statistics.replication_output.sample(int(statistics.replication_output_bytes), int(now_us))
        statistics.cycles.sample(int(statistics.loop_cycles), int(now_us))
        statistics.cycles_us.sample(int(statistics.loop_us), int(now_us))
        self.memory.used_bytes()

    def each_second(self, now_us: i64) -> None:
        self.memory.measure_scripts()
        self.engine.statistics.end_second()
        if not self.unvisited:
            self.unvisited = list(self.engine.clients.values())
            self.unvisited.reverse()
            self.active = 0
        if self.visit_clients():  # also continues a round that an exception has ended
            self.engine.loop_state.add_work(self.visit_clients)

    def visit_clients(self) -> bool:
        """Visit one iteration's share of the clients; returns whether some remain."""
        self.visit_budget.start()
        unvisited = self.unvisited
        while unvisited and self.visit_budget.allows():
            client = unvisited.pop()
            if client.closed or client.is_dropped:
                continue
            if not (client.pending and self.engine.client_memory.is_counting):  # else its flush counts it
                self.engine.client_memory.update(client)
            if is_active(client):
                self.active += 1
            reason = self.reason_to_close(client)
            if reason:
                self.log.write(LOG_VERBOSE if reason == IDLE else LOG_WARNING, closing_text(client, reason))
                client.transport.close()
        self.visit_budget.stop()
        if not unvisited:
            self.engine.client_memory.active = self.active
        return len(unvisited) > 0

    def reason_to_close(self, client: Client) -> str:
        """Check the soft output buffer limit and the idle timeout."""
        if client.soft_limit_since_us != 0:
            pending: i64 = client.transport.unsent_bytes() + i64(len(client.reply.out))
            if self.is_over_output_limit(client, pending):
                self.engine.statistics.output_buffer_limit_disconnections += 1
                return "closed for overcoming of output buffer limits."
        if not self.timeout_s or client.wait is not None or client.flags & CLIENT_SUSPENDED:
            return ""
        if client.is_subscribed() or client.is_replica or client.is_replay_source:
            return ""
        idle_us: i64 = self.engine.loop_state.now_us - client.last_interaction_us
        return IDLE if idle_us > self.timeout_s * 1_000_000 else ""


def never(client: Client, pending_bytes: i64) -> bool:
    """The output limit check for a server without output buffer limits."""
    return False

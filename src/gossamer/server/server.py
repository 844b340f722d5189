"""Wires everything together: configuration, engine, loop, sockets, cron, persistence, signals.

The only place that knows all subsystems. Each gets what it needs through a small interface; none knows the Server.
"""

import time
from collections.abc import Callable
from typing import TYPE_CHECKING, final

from mypy_extensions import i64

from gossamer.base.clock import Clock
from gossamer.base.errors import ServerEnds
from gossamer.base.processes import Background
from gossamer.base.rng import Random64
from gossamer.config.config import Config
from gossamer.config.file import rewrite
from gossamer.engine.client import Client
from gossamer.engine.clients.listing import closing_text
from gossamer.engine.cron import Cron
from gossamer.engine.engine import Engine
from gossamer.engine.interfaces import EngineHooks
from gossamer.engine.memory import MemoryAccount
from gossamer.engine.observation.audit import Audit
from gossamer.engine.observation.info import EngineInfo
from gossamer.engine.observation.info_values import INFO_MEMORY, INFO_PERSISTENCE, INFO_STATS, INFO_TLS
from gossamer.engine.server_flags import SERVER_BUSY, SERVER_LOADING, SERVER_NO_QUORUM
from gossamer.keyspace.eviction import Evictor
from gossamer.persistence.info import PersistenceInfo
from gossamer.persistence.persistence import LoadingFailed, Persistence
from gossamer.replication.failover import WAITS_FOR_SYNC
from gossamer.replication.replication import Replication
from gossamer.replication.shutdown import Shutdown
from gossamer.server.assembly import assemble_engine
from gossamer.server.clock import SystemClock, SystemDelay
from gossamer.server.group_switch import GroupSwitch
from gossamer.server.host import Host
from gossamer.server.info import ProcessInfo
from gossamer.server.log import Log
from gossamer.server.loop import Loop, LoopHooks
from gossamer.server.network.acceptor import Acceptor
from gossamer.server.network.listening import Listening
from gossamer.server.network.migration import SocketTargets
from gossamer.server.network.outgoing import OutgoingConnection
from gossamer.server.process.allocator import Allocator
from gossamer.server.process.children import SystemProcesses
from gossamer.server.process.oom_score import OomScore
from gossamer.server.process.process import Launch
from gossamer.server.process.timed_processes import TimedProcesses
from gossamer.server.replication import ServerEnvironment
from gossamer.server.script_debugging import SocketDebuggerBackend
from gossamer.system.kind import CAN_FORK
from gossamer.system.sandbox import probe_executable_memory

if TYPE_CHECKING:
    from gossamer.server.cluster.node import ClusterNode


@final
class ServerLoopHooks(LoopHooks):
    """The event loop's callbacks into the server."""

    def __init__(self, server: Server) -> None:
        self.server: Server = server

    def before_wait(self) -> None:
        server = self.server
        server.cron.fast_expire()
        if server.evictor.unfinished:
            server.free_memory()
        if server.engine.state.lazyfree.is_urgent():
            server.loop.make_due(server.cron.free)
        compression = server.engine.compression
        if compression is not None and compression.is_urgent():
            server.cron.compress_slice()
        server.allocator.after_evictions()
        failover = server.replication.role.failover
        if failover.state == WAITS_FOR_SYNC:
            failover.advance()  # writes wait no longer than the failover's timeout
        if server.cluster is not None:
            server.cluster.bus.schedule()  # a quorum may have sent packets after the bus's turn

    def log_closing(self, client: Client, reason: str) -> None:
        self.server.log.warning(closing_text(client, reason))

    def output_limit_reached(self, client: Client, pending_bytes: i64) -> bool:
        return self.server.acceptor.output_limits.check_pending(client, pending_bytes)


@final
class ServerEngineHooks(EngineHooks):
    """The engine's callbacks into the server."""

    def __init__(self, server: Server) -> None:
        self.server: Server = server

    def before_flush(self) -> None:
        server = self.server
        if server.cluster is not None:
            server.cluster.before_flush()
        server.replication.write_and_replicate()

    def new_background(self) -> Background | None:
        return self.server.host.new_background()

    def free_memory(self) -> bool:
        return self.server.free_memory()

    def purge_memory(self) -> None:
        self.server.allocator.purge()

    def disk_error(self) -> bytes | None:
        return self.server.persistence.refusal()

    def shutdown(self, save: bool | None, now: bool, force: bool) -> bytes | None:
        return self.server.shut_down(save, now, force)

    def shutdown_waits(self) -> bool:
        return self.server.shutdown.waits

    def abort_shutdown(self) -> bool:
        return self.server.shutdown.abort()

    def reload(self, save: bool, flush: bool, merge: bool) -> bytes | None:
        return self.server.persistence.reload(save, flush, merge)

    def random_bytes(self, count: int) -> bytes:
        return self.server.host.random_bytes(count)

    def reload_aof(self) -> bytes | None:
        return self.server.persistence.reload_aof()

    def sleep(self, seconds: float) -> None:
        self.server.host.sleep(seconds)

    def crash(self, how: bytes) -> None:
        self.server.host.crash(how)

    def restart(self, gracefully: bool, delay_ms: int) -> None:
        self.server.restart(gracefully, delay_ms)

    def change_replication_id(self) -> None:
        self.server.replication.replicas.stream.change_id(self.server.host.new_identity())

    def answer_cluster_pings(self, now_us: i64) -> None:
        cluster = self.server.cluster
        if cluster is not None:
            cluster.answer_cluster_pings(now_us)

    def serve_others(self) -> bool:
        self.answer_cluster_pings(self.server.engine.clock.now_us())
        self.server.loop.iterate_within_command()
        return not self.server.loop.stopped


def no_supervisor(message: str) -> bool:
    """The default supervisor notification: there is no supervisor."""
    return False


class Server:
    """One running server. `listen()`, then `run()` until `stop()`."""

    def __init__(
        self, config: Config, log: Log, clock: Clock | None = None, host: Host | None = None
    ) -> None:
        self.config: Config = config
        self.log: Log = log
        self.clock: Clock = clock if clock is not None else SystemClock()
        self.host: Host = host if host is not None else Host()
        probe_executable_memory()
        seed = int.from_bytes(self.host.random_bytes(7), "little")
        in_cluster: bool = config.settings.cluster_enabled
        self.engine: Engine = assemble_engine(
            self.clock, config, Random64(seed), ServerEngineHooks(self), log
        )
        self.engine.state.delay = SystemDelay(self.engine.state.rng).wait
        self.loop: Loop = Loop(self.engine, ServerLoopHooks(self), self.host)
        self.memory: MemoryAccount = MemoryAccount(self.engine)
        self.evictor: Evictor = Evictor(self.engine.keyspace)
        self.run_id: bytes = self.host.new_identity()
        self.oom_score: OomScore = OomScore(config, log)
        self.processes: SystemProcesses = SystemProcesses(self.oom_score)
        self.persistence: Persistence = Persistence(
            self.engine,
            config,
            log,
            self.host.new_disk(),
            TimedProcesses(self.engine, self.host.new_processes() or self.processes),
            self.host.new_background(),
            self.give_up,
        )
        self.engine.backends.add_info_source(
            INFO_PERSISTENCE | INFO_MEMORY, PersistenceInfo(self.persistence).add_info_fields
        )
        self.persistence.call_soon = self.call_soon
        self.persistence.run_id = self.run_id
        jobs = self.persistence.jobs
        jobs.background = (
            self.host.new_background()
        )  # its own thread, so that the AOF's syncs do not queue behind it
        jobs.add_timer = self.loop.add_timer
        jobs.can_fork = self.host.can_fork()
        jobs.measure_memory = self.host.measure_memory
        self.cron: Cron = Cron(self.engine, config, self.memory)
        self.audit: Audit = Audit(self.engine, self.host.audit_level())
        self.cron.tasks.append(self.audit.on_cron)
        self.acceptor: Acceptor = Acceptor(self.engine, self.loop, config, log)
        self.cron.is_over_output_limit = self.acceptor.output_limits.check_pending
        self.listening: Listening = Listening(config, self.loop, log, self.acceptor.accept_connection)
        self.info_fields: ProcessInfo | None = None  # set by listen()
        self.launch: Launch | None = None  # set if the server has its own process
        self.notify_supervisor: Callable[[str], bool] = no_supervisor
        self.when_closed: list[Callable[[], None]] = []
        self.cron.tasks.append(self.persistence.on_cron)
        self.allocator: Allocator = Allocator(self.memory, config.settings)
        self.cron.tasks.append(self.allocator.on_cron)
        self.cron.tasks.append(self.evictor.on_cron)
        environment = ServerEnvironment(self.engine, self.loop, log, self.oom_score)
        self.replication: Replication = Replication(self.engine, self.persistence, environment)
        self.replication.disk_backlog.background = self.host.new_background()
        self.group: GroupSwitch = GroupSwitch(
            self.replication.quorum, environment, self.acceptor, self.listening
        )
        self.cron.tasks.append(self.replication.on_cron)
        self.acceptor.places.expecting.append(self.replication.quorum.expects_member)
        self.loop.descriptors.awaited.append(self.replication.quorum.reserved_links)
        self.cluster: ClusterNode | None = None
        if in_cluster:
            from gossamer.server.cluster import node  # imported only in cluster mode

            self.cluster = node.ClusterNode(
                self.engine, self.loop, config, log, self.replication.quorum, self.memory
            )
            self.acceptor.places.expecting.append(self.cluster.expects_replica)
            self.acceptor.bus_links = self.cluster.needed_links
            self.loop.descriptors.awaited.append(self.cluster.awaited_links)
        self.shutdown: Shutdown = Shutdown(self.engine, config, self.persistence, self.replication.role)
        self.shutdown.end = self.end
        if self.cluster is not None:
            self.shutdown.hand_over = self.cluster.hand_over
            self.shutdown.has_handed_over = self.cluster.is_replica
        else:
            self.group.connect(self.shutdown)
        self.cron.tasks.append(self.shutdown.on_cron)
        self.debugger: SocketDebuggerBackend = SocketDebuggerBackend(self.engine, log)
        self.engine.backends.debugger = self.debugger
        self.engine.backends.can_fork = CAN_FORK
        self.cron.tasks.append(self.debugger.on_cron)
        self.migration_targets: SocketTargets = SocketTargets(
            config, self.engine.state.rng, self.loop.descriptors, self.loop.resolver
        )
        self.engine.backends.migration_targets = self.migration_targets
        self.engine.backends.add_info_source(INFO_STATS, self.migration_targets.add_info_fields)
        self.cron.tasks.append(self.migration_targets.on_cron)
        self.engine.backends.add_info_source(INFO_TLS, self.acceptor.add_info_fields)
        self.acceptor.follow_config()
        for name in ("oom-score-adj", "oom-score-adj-values"):
            config.on_change(name, self.oom_score.apply)
        self.oom_score.start()

    # -- sockets ------------------------------------------------------------------------------------------

    def listen(self) -> None:
        """Open every listening socket; raises ListenError."""
        self.listening.open()
        info_fields = ProcessInfo(
            self.memory, self.listening.listeners, self.config.settings.port, self.run_id
        )
        self.info_fields = info_fields
        self.engine.backends.info_sources = [
            EngineInfo(self.engine).source(),
            info_fields.source(),
            *self.engine.backends.info_sources,
        ]
        if self.cluster is not None:
            self.cluster.start()

    # -- memory -------------------------------------------------------------------------------------------

    def free_memory(self) -> bool:
        """Compress and evict until `maxmemory` is met; False if impossible. A replica leaves that to its primary."""
        engine = self.engine
        if engine.is_replica and (self.config.settings.replica_ignore_maxmemory or engine.reply_hold.is_on):
            return True
        if self.engine.server_flags.bits & (SERVER_BUSY | SERVER_LOADING | SERVER_NO_QUORUM):
            return True  # a script is atomic, and a file that is being replayed still needs its keys
        used: i64 = self.memory.counted_for_eviction_bytes()
        if used > self.engine.limits.maxmemory_bytes and self.engine.scripts.running is None:
            if self.memory.free_scripts_garbage():
                used = self.memory.counted_for_eviction_bytes()
        compression = engine.compression
        limit: i64 = engine.limits.maxmemory_bytes
        if compression is None or used <= limit or limit == 0:
            return self.evict(used)
        if self.evict(compression.make_room(used, False)):
            return True
        return compression.make_room(self.memory.counted_for_eviction_bytes(), True) <= limit

    def evict(self, used: i64) -> bool:
        if used <= self.engine.limits.maxmemory_bytes or self.engine.logs.latency.threshold_ms == 0:
            return self.evictor.perform(used, self.clock)
        started_us: i64 = self.clock.now_us()
        within = self.evictor.perform(used, self.clock)
        now_us: i64 = self.clock.now_us()
        self.engine.logs.latency.record(b"eviction-cycle", (now_us - started_us) // 1000, now_us // 1_000_000)
        return within

    def call_soon(self, call: Callable[[], int]) -> None:
        """Schedule `call` to run shortly, and again after the ms that it returns."""
        self.loop.add_timer(1, call)

    # -- lifecycle ----------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start cron and loading; the event loop drives both."""
        self.cron.start(self.loop.add_timer)
        self.loop.io_threads.start()
        if self.persistence.loading is not None:
            self.loop.add_timer(0, self.load_piece)

    def run(self) -> None:
        """Serve until stop()."""
        self.start()
        self.loop.run()
        self.close()

    def load_piece(self) -> int:
        """Load a piece of the data set. An exception stops the server: a partial data set must not be served."""
        try:
            return self.persistence.step()
        except ServerEnds:
            raise
        except Exception as bug:
            self.log.bug("loading", bug)
            raise LoadingFailed("The data set cannot be loaded because of a bug.") from bug

    def load(self, when_loaded: Callable[[], None]) -> None:
        """Start loading the data set, which continues in run(). Raises LoadingFailed, as run() does."""
        if self.cluster is not None:
            self.replication.find_primary = self.cluster.primary_address
            self.replication.transfers.find_moves = self.cluster.moves
            self.replication.sync.inherit_moves = self.cluster.inherit_moves
            self.persistence.when_loaded.append(self.cluster.data_loaded)
            self.persistence.starts_as_replica = self.cluster.is_replica()
        self.persistence.when_loaded.append(when_loaded)
        self.group.start()
        self.persistence.begin_loading()
        if self.persistence.loading is not None:
            self.persistence.step()

    def shut_down(self, save: bool | None, now: bool, force: bool) -> bytes | None:
        """Wait for replicas, save if requested, and stop. If the save fails, return the error and keep running."""
        if self.loop.stopped:
            return None  # already shutting down
        self.engine.writes.send_all()  # a supervisor may kill the process during the save
        return self.shutdown.request_end(save, now, force)

    def shut_down_between_commands(self, save: bool | None, now: bool, force: bool) -> None:
        """Call shut_down() once no command is running, so that a slow script can finish.

        Until then the shutdown can be aborted.
        """
        self.shutdown.is_scheduled = True

        def shut_down_then() -> int:
            if self.shutdown.is_scheduled:
                if self.engine.debug.cron_paused or self.engine.loop_state.runs_command():
                    return 10
                self.shutdown.is_scheduled = False
                self.shut_down(save, now, force)
            return -1

        if shut_down_then() >= 0:
            self.loop.add_timer(0, shut_down_then)

    def end(self) -> None:
        """Close the listening sockets and the clients, and stop the loop."""
        self.listening.close()  # first, so that no client reconnects
        for client in self.engine.clients.values():
            client.close_soon()  # later requests would be answered, and their writes lost
        if self.engine.scripts.running is not None:
            self.engine.effects.feeds = []  # half a script must reach neither the append only file nor a replica
        self.notify_supervisor("STOPPING=1\n")
        self.stop()

    def restart(self, gracefully: bool, delay_ms: int) -> None:
        """Restart the process (DEBUG RESTART, CRASH-AND-RECOVER); returns only on failure."""
        launch = self.launch
        problem = launch.problem() if launch is not None else "this server runs inside another program"
        if gracefully and not problem:
            if self.config.config_file:
                try:
                    rewrite(self.config)
                except OSError as error:
                    problem = f"the configuration file cannot be rewritten: {error.strerror or error}"
            self.log.warning("User requested shutdown...")
            if not problem and not self.persistence.before_shutdown(None, False):
                problem = "the data set cannot be saved"
        if problem or launch is None:
            self.log.warning(f"Can't restart: {problem}")
            return
        self.engine.writes.send_all()
        time.sleep(delay_ms / 1000)
        self.notify_supervisor(f"RELOADING=1\nMONOTONIC_USEC={time.monotonic_ns() // 1000}\n")
        self.finish_log()
        try:
            launch.re_exec()
        except OSError as error:
            self.log.warning(f"Can't restart: {error.strerror or error}")

    def give_up(self, text: str) -> None:
        self.finish_log()
        self.host.give_up(text)

    def finish_log(self) -> None:
        """The process is about to end without close()."""
        self.audit.close()
        self.log.finish()

    def stop(self) -> None:
        self.loop.stop()

    def close(self) -> None:
        """Close every socket."""
        self.audit.close()
        self.listening.close()
        for client in list(self.engine.clients.values()):
            client.transport.flush()
            client.transport.close()
        self.engine.reply_hold.close_killed()
        self.group.close()
        self.loop.closing.finish()
        if self.cluster is not None:
            self.cluster.close()
        self.replication.close()
        self.migration_targets.close_all()
        for endpoint in list(self.loop.endpoints):  # the process may live on, as in the test kit
            if isinstance(endpoint, OutgoingConnection):
                endpoint.close()
        self.debugger.close()
        for call in self.when_closed:
            call()
        self.persistence.disk.unlock()
        self.loop.io_threads.stop()
        self.loop.poller.close()

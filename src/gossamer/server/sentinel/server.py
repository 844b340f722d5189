"""The Sentinel server: wires together configuration, engine, event loop, sockets, state machine, links and scripts.

Owns the wiring and the order of startup and shutdown. Must not know the state machine's decisions, or any data.

Invariants: nothing that a client or another Sentinel may rely on is sent before it is saved (the state machine
commits before the replies of an iteration are sent); scripts and links never block the loop.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.clock import Clock
from gossamer.base.limits import Limits
from gossamer.base.rng import Random64
from gossamer.config.config import Config
from gossamer.engine.access.managing import start_users
from gossamer.engine.client import Client
from gossamer.engine.commands.config import EngineSettings, rename_commands
from gossamer.engine.cron import Cron
from gossamer.engine.engine import Engine
from gossamer.engine.interfaces import EngineHooks
from gossamer.engine.memory import MemoryAccount
from gossamer.engine.observation.audit import Audit
from gossamer.engine.observation.info import EngineInfo
from gossamer.sentinel.config import SentinelConfig
from gossamer.sentinel.machine import Sentinel
from gossamer.server.clock import SystemClock
from gossamer.server.host import Host
from gossamer.server.info import ProcessInfo
from gossamer.server.log import Log
from gossamer.server.loop import Loop, LoopHooks
from gossamer.server.network.acceptor import Acceptor
from gossamer.server.network.listening import Listening
from gossamer.server.sentinel.backend import SystemSentinelBackend
from gossamer.server.sentinel.commands import CommandContext, sentinel_commands
from gossamer.server.sentinel.file import SentinelFile
from gossamer.server.sentinel.links import SentinelLinks
from gossamer.server.sentinel.scripts import SentinelScripts
from gossamer.system.resolver import NAMES_MAX

DATABASES: Final = 1  # the engine needs one database; it stays empty
AFTER_BUG_MS: Final = 1000
SCRIPTS_MS: Final = 50
RESIZE_MS: Final = 1000


@final
class SentinelLoopHooks(LoopHooks):
    """The event loop's callbacks into the Sentinel."""

    def __init__(self, server: SentinelServer) -> None:
        self.server: SentinelServer = server

    def log_closing(self, client: Client, reason: str) -> None:
        self.server.log.warning(f"Client id={client.client_id} addr={client.address.decode()} {reason}")

    def output_limit_reached(self, client: Client, pending_bytes: i64) -> bool:
        return self.server.acceptor.output_limits.check_pending(client, pending_bytes)


@final
class SentinelEngineHooks(EngineHooks):
    """The engine's callbacks into the Sentinel."""

    def __init__(self, server: SentinelServer) -> None:
        self.server: SentinelServer = server

    def before_flush(self) -> None:
        self.server.commands.commit()

    def shutdown(self, save: bool | None, now: bool, force: bool) -> bytes | None:
        self.server.shut_down()
        return None

    def random_bytes(self, count: int) -> bytes:
        return self.server.loop.host.random_bytes(count)


class SentinelServer:
    """One running Sentinel. `listen()`, then `start()`, then `run()` until `stop()`."""

    def __init__(
        self,
        config: Config,
        lines: SentinelConfig,
        log: Log,
        clock: Clock | None = None,
        host: Host | None = None,
    ) -> None:
        self.config: Config = config
        self.log: Log = log
        limits = Limits()
        limits.compat = config.compat
        self.clock: Clock = clock if clock is not None else SystemClock()
        host = host if host is not None else Host()
        seed = int.from_bytes(host.random_bytes(7), "little")
        self.engine: Engine = Engine(self.clock, limits, Random64(seed), DATABASES)
        self.engine.mode = b"sentinel"
        EngineSettings(self.engine, config).connect()
        self.engine.backends.hooks = SentinelEngineHooks(self)
        self.engine.backends.log = log
        self.loop: Loop = Loop(self.engine, SentinelLoopHooks(self), host)
        self.memory: MemoryAccount = MemoryAccount(self.engine)
        self.cron: Cron = Cron(self.engine, config, self.memory)
        self.run_id: bytes = host.new_identity()
        self.acceptor: Acceptor = Acceptor(self.engine, self.loop, config, log)
        self.cron.is_over_output_limit = self.acceptor.output_limits.check_pending
        self.listening: Listening = Listening(config, self.loop, log, self.acceptor.accept_connection)
        self.links: SentinelLinks = SentinelLinks(self.loop, config, log, self.now_ms)
        self.scripts: SentinelScripts = SentinelScripts(lines.state.timings, self.announce, self.now_ms)
        self.has_script_timer: bool = False
        self.sized_ms: int = 0
        self.needed_links: int = 0
        self.backend: SystemSentinelBackend = SystemSentinelBackend(
            self.engine, self.links, self.scripts, SentinelFile(config, lines).save, log
        )
        self.machine: Sentinel = Sentinel(lines.state, self.backend, log)
        self.links.machine = self.machine
        if config.settings.tls_replication:
            self.machine.connects_per_tick = 1  # each begins two handshakes
        self.commands: CommandContext = CommandContext(self.engine, self.machine, self.now_ms)
        lines.state.port = self.announced_port()
        lines.state.allowed_peers = config.settings.allowed_peers
        lines.state.requirepass = config.text("requirepass")
        lines.load(self.backend, self.backend.is_executable, self.now_ms(), config.compat)
        self.engine.add_commands(sentinel_commands(self.commands))
        start_users(self.engine, config)
        rename_commands(self.engine, config)
        self.audit: Audit = Audit(self.engine, host.audit_level())
        self.cron.tasks.append(self.audit.on_cron)
        self.follow_size()
        self.loop.descriptors.awaited.append(self.awaited_links)
        self.acceptor.follow_config()

    def follow_size(self) -> None:
        """Fit the limits to the number of monitored servers."""
        state = self.machine.state
        self.sized_ms = self.now_ms()
        self.needed_links = state.needed_connections()
        self.loop.resolver.names_max = NAMES_MAX + self.needed_links
        self.scripts.follow_size(len(state.primaries))

    def awaited_links(self) -> int:
        return self.needed_links - len(self.links.connections)

    def announced_port(self) -> int:
        """The port for other Sentinels: they connect over TLS if this one does."""
        tls_port = self.config.settings.tls_port
        return tls_port if tls_port and self.config.settings.tls_replication else self.config.settings.port

    def now_ms(self) -> int:
        """The time of this iteration of the loop."""
        return int(self.engine.loop_state.now_us) // 1000

    def announce(self, level: int, kind: bytes, text: bytes) -> None:
        """Announce an event that does not concern a particular instance."""
        self.machine.announce(level, kind, text, None)

    def listen(self) -> None:
        """Open every listening socket; raises ListenError."""
        self.listening.open()
        info_fields = ProcessInfo(
            self.memory, self.listening.listeners, self.config.settings.port, self.run_id
        )
        self.engine.backends.info_sources = [
            EngineInfo(self.engine).source(),
            info_fields.source(),
        ]

    def start(self) -> None:
        """Start monitoring; raises OSError if the file cannot be written."""
        self.engine.begin_iteration()
        self.machine.start(self.now_ms())
        self.loop.io_threads.start()
        self.loop.add_timer(1, self.cron.tick)
        self.loop.add_timer(1, self.tick)

    def run(self) -> None:
        """Serve until stop()."""
        self.loop.run()
        self.close()

    def tick(self) -> int:
        """Tick the state machine; returns the ms until the next tick."""
        try:
            next_ms = self.machine.tick(self.now_ms())
            if self.now_ms() - self.sized_ms >= RESIZE_MS:
                self.follow_size()
            if self.scripts.jobs and not self.has_script_timer:
                self.has_script_timer = True
                self.loop.add_timer(0, self.run_scripts)
        except Exception as bug:  # safe to continue: everything promised has been saved
            self.log.bug("the Sentinel's tick", bug)
            return AFTER_BUG_MS
        return next_ms

    def run_scripts(self) -> int:
        """A timer that runs while scripts are queued."""
        is_more_due = self.scripts.step()
        self.has_script_timer = bool(self.scripts.jobs)
        return 0 if is_more_due else SCRIPTS_MS if self.has_script_timer else -1

    def shut_down(self) -> None:
        """Stop accepting clients, and exit at the end of this event loop iteration."""
        if self.loop.stopped:
            return
        self.log.warning("User requested shutdown...")
        self.listening.close()
        for client in self.engine.clients.values():
            client.close_soon()
        self.loop.stop()

    def close(self) -> None:
        """Close every socket. Running scripts are left to finish."""
        self.audit.close()
        self.listening.close()
        self.machine.must_save |= self.machine.has_unsaved_changes
        self.commands.commit()
        self.links.close_all()
        for client in list(self.engine.clients.values()):
            client.transport.flush()
            client.transport.close()
        self.loop.closing.finish()
        self.loop.poller.close()

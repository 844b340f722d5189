"""`gossamer serve`: from a command line to a running server, and its exit status.

Owns: the order of startup and shutdown. Must not know how any subsystem works.
"""

import functools
import gc
import os
import sys
from typing import Final

from gossamer import __version__
from gossamer.base import build
from gossamer.base.compat import REDIS_72, Compat
from gossamer.base.errors import ConfigError, ServerEnds, TlsConfigError
from gossamer.config.config import Config, SentinelLines
from gossamer.config.file import FileError, UnreadableFile, start
from gossamer.config.ignored import warn_of_ignored
from gossamer.engine.access.managing import UsersRefused
from gossamer.engine.commands.server import may_shut_down_safely
from gossamer.persistence.snapshot import temporary_name
from gossamer.server.config_backend import FileSystemBackend, embedded_directory
from gossamer.server.host import Host
from gossamer.server.library_waits import LibraryWaits
from gossamer.server.log import Log
from gossamer.server.network.listener import ListenError
from gossamer.server.process.huge_pages import avoid_huge_pages
from gossamer.server.process.lifecycle import Lifecycle
from gossamer.server.process.process import (
    DEFAULT_PID_FILE,
    Launch,
    daemonize,
    notify_supervisor,
    release_parent,
    supervisor_of,
)
from gossamer.server.process.start_code import release_start_code
from gossamer.server.process.title import ProcessTitle
from gossamer.server.server import Server
from gossamer.server.takeover import take_over
from gossamer.system.defaults import default_compat, is_protected_by_default, manages_heap_by_default
from gossamer.system.kind import CAN_FORK, HAS_UNIX_SOCKETS, IS_WINDOWS, refusal
from gossamer.system.resources import resident_bytes
from gossamer.system.sandbox import probe_system_calls
from gossamer.system.system_log import SystemLog

REFUSED: Final = {
    "--test-memory": "memory is not tested here; memtester and memtest86+ do it well",
    "--check-system": "the system is not checked here; what matters is logged at the start",
}


def run(argv: list[str], compat: Compat = REDIS_72, host: Host | None = None) -> int:
    """Serve until stopped, and return the exit status. `compat`: the release to emulate unless the configuration
    sets one."""
    first = argv[0] if argv else ""
    if first in ("-v", "--version"):
        print(f"Gossamer server v={__version__} mode={build.mode()} bits={64 if sys.maxsize > 2**32 else 32}")
        return 0
    for word in argv:
        if word in REFUSED:
            print(f"gossamer serve: {word}: {REFUSED[word]}", file=sys.stderr)
            return 1
    log = Log()
    launch = Launch()
    try:
        config = read_configuration(argv, compat, log)
        if config is None:
            return 1
        supervisor = set_up_process(config, log)
        return serve(config, log, supervisor, launch, host or Host())
    finally:
        log.finish()


def read_configuration(
    argv: list[str], compat: Compat, log: Log, lines: SentinelLines | None = None
) -> Config | None:
    """Read the configuration that a command line names. If it is unusable, print why and return None."""
    try:
        words = [os.fsencode(word) for word in argv]
        defaults = {"protected-mode": is_protected_by_default(), "heap-management": manages_heap_by_default()}
        config = start(words, FileSystemBackend(), default_compat(compat), lines, defaults)
        problem = problem_on_windows(config, argv) if IS_WINDOWS else ""
        if not problem:
            return config
        print(f"gossamer: {problem}", file=sys.stderr)
    except FileError as error:
        sys.stderr.buffer.write(error.explained().encode("utf-8", "surrogateescape"))
    except UnreadableFile as unreadable:
        log.warning(str(unreadable))
    return None


def problem_on_windows(config: Config, argv: list[str]) -> str:
    """Why this configuration cannot run on Windows, or empty."""
    settings = config.settings
    if settings.syslog_enabled:
        return refusal("syslog-enabled", "use logfile")
    if settings.unixsocketperm & 0o077 or settings.unixsocketgroup:
        return refusal("sharing a socket by unixsocketperm or unixsocketgroup", "use a port and a password")
    if settings.supervised in (b"systemd", b"upstart"):
        return refusal(f"supervised {settings.supervised.decode()}")
    if settings.daemonize and "-" in argv[:1] + argv[-1:]:
        return refusal("daemonize with directives from standard input", "put them in a file")
    return ""


def set_up_process(config: Config, log: Log) -> str:
    """Set up the process and its log as configured; returns the kind of supervisor."""
    supervisor = supervisor_of(config.settings.supervised)
    background = config.settings.daemonize and not supervisor
    if background:
        daemonize()
        if not config.settings.pidfile:
            config.put("pidfile", DEFAULT_PID_FILE)

    def configure_log() -> None:
        log.configure(config.settings.loglevel, config.settings.logfile)
        log.line_format = config.settings.log_format
        log.timestamp_format = config.settings.log_timestamp_format

    configure_log()
    if config.settings.syslog_enabled:
        log.open_syslog(SystemLog(config.settings.syslog_ident, config.settings.syslog_facility.decode()))
    for name in ("loglevel", "log-format", "log-timestamp-format"):
        config.on_change(name, configure_log)
    return supervisor


def serve(config: Config, log: Log, supervisor: str, launch: Launch, host: Host) -> int:
    """Run a server in this process, from startup to shutdown."""
    announce(config, log)
    restriction = probe_system_calls()
    if restriction:
        log.warning(f"Vector sets and VECTOR and GEOSHAPE fields are unavailable: {restriction}.")
    if not accepts_directory(config, log):
        return 1
    if config.modules:
        from gossamer.modules.loadmodule import accepts_loadmodule

        if not accepts_loadmodule(config, log):
            return 1
    try:
        server = Server(config, log, host=host)
        server.launch = launch
        server.acceptor.raise_descriptor_limit()
        server.listen()
    except (ListenError, ConfigError, UsersRefused) as refusal:
        return refuse_start(refusal, config, log)
    if not server.listening.listeners and embedded_directory(config) is None:
        log.warning("Configured to not listen anywhere, exiting.")
        return 1
    if config.settings.heap_management:
        release_start_code()
    server.memory.record_startup(resident_bytes())
    server.allocator.own_process(server.loop.add_timer)
    server.engine.state.awaits_library = LibraryWaits(server.engine.waits, server.loop.add_timer).is_pending
    log.server_started()
    server.processes.title = ProcessTitle(config)
    server.processes.title.begin()
    lifecycle = Lifecycle(
        "Gossamer",
        server.engine,
        server.loop,
        server.cron,
        log,
        lambda name: stop_for_signal(server, log, name),
    )
    server.shutdown.when_cancelled.append(lifecycle.signals.stop_failed)
    server.shutdown.before_save = lambda: lifecycle.signals.remove_on_interrupt(temporary_name(os.getpid()))
    server.persistence.aof.wait_for_space = lambda: wait_for_space(server, lifecycle)
    server.notify_supervisor = functools.partial(notify_supervisor, supervisor)
    log_start(log, config)
    warn_of_open_access(log, server)
    warn_of_ignored_password(log, server)
    warn_of_overcommit(log, "/proc/sys/vm/overcommit_memory")
    avoid_huge_pages(log, config.settings.disable_thp, "/sys/kernel/mm/transparent_hugepage/enabled")
    log.notice("Server initialized")

    def load_and_serve() -> None:
        take_over(server)
        server.persistence.rewrites_at_start = True
        host.attach(server.persistence)
        if config.settings.daemonize and not supervisor:
            release_parent()
        server.load(lambda: log_readiness(log, supervisor, server))
        disable_gc()
        server.run()

    return lifecycle.run(load_and_serve, reason_for_exit)


def accepts_directory(config: Config, log: Log) -> bool:
    """Warn if no snapshot can be written. The container image refuses to start if that would lose the data."""
    if not config.save_points() or os.access(".", os.W_OK, effective_ids=not IS_WINDOWS):
        return True
    log.warning(
        f"WARNING This server cannot write to {os.getcwd()}, so every save will fail. Give its user write access "
        "to that directory, choose another with --dir, or turn snapshots off with --save ''."
    )
    settings = config.settings
    depends_on_saving = settings.stop_writes_on_bgsave_error and not settings.appendonly
    if depends_on_saving and os.environ.get("GOSSAMER_REQUIRE_WRITABLE_DIR") == "1":
        log.warning("Exiting, because GOSSAMER_REQUIRE_WRITABLE_DIR is 1.")
        return False
    return True


def wait_for_space(server: Server, lifecycle: Lifecycle) -> bool:
    """Block a quorum primary whose disk is full for a moment. False if the server should exit instead.

    A silent primary is replaced. One that exits and is restarted answers often enough to prevent a failover.
    """
    replication = server.replication
    if not replication.quorum.has_group() or not replication.role.is_primary() or server.loop.stopped:
        return False
    server.group.resign_until_unblocked()
    server.host.sleep(1.0)
    return not lifecycle.signals.take_stop_request()


def reason_for_exit(error: Exception) -> str:
    """The reason for a deliberate exit; empty for any other error."""
    return str(error) if isinstance(error, ServerEnds) else ""


def refuse_start(refusal: Exception, config: Config, log: Log) -> int:
    """Report why the server cannot start, and return the exit status."""
    if isinstance(refusal, FileError):
        sys.stderr.buffer.write(refusal.explained().encode("utf-8", "surrogateescape"))
        return 1
    for line in str(refusal).splitlines():
        log.warning(line)
    if isinstance(refusal, ListenError) and refusal.port:
        log.warning(f"Failed listening on port {refusal.port} (TCP), aborting.")
    elif isinstance(refusal, TlsConfigError):
        log.warning("Failed to configure TLS. Check logs for more info.")
    return 1


def announce(config: Config, log: Log) -> None:
    """Log the startup banner."""
    log.warning("oO0OoO0OoO0Oo Gossamer is starting oO0OoO0OoO0Oo")
    log.warning(
        f"Gossamer version={__version__}, mode={build.mode()}, compat={config.settings.compat.decode()}, "
        f"pid={os.getpid()}, just started"
    )
    if config.config_file or len(sys.argv) > 1:
        log.warning("Configuration loaded")
    else:
        log.warning(
            "Warning: no config file specified, using the default config. In order to specify a config file "
            "use gossamer serve /path/to/redis.conf"
        )
    warn_of_ignored(config, log)
    if not CAN_FORK:
        log.notice("Windows cannot fork: background saves, AOF rewrites and full syncs are forkless.")
    if config.settings.unixsocket and not HAS_UNIX_SOCKETS:
        log.notice("On Windows, only Gossamer's tools can connect to the unixsocket.")
    for line in config.overridden:
        log.warning(f"'{line.decode()}' has no effect, because group-members is set")


def log_start(log: Log, config: Config) -> None:
    """Log the mode and port. With always-show-logo they get a line each, which Redis's test suite waits for."""
    port = config.settings.port or config.settings.tls_port
    mode = "cluster" if config.settings.cluster_enabled else "standalone"
    if not config.settings.always_show_logo:
        log.notice(f"Running mode={mode}, port={port}.")
        return
    log.notice(f"Gossamer {__version__}, Redis in typed Python")
    log.notice(f"Running in {mode} mode")
    log.notice(f"Port: {port}")
    log.notice(f"PID: {os.getpid()}")


def warn_of_ignored_password(log: Log, server: Server) -> None:
    """CONFIG REWRITE writes a `user default` line, after which an edit of requirepass has no effect."""
    password, user = server.config.settings.requirepass, server.engine.acl.default
    if password and user.enabled and (user.needs_no_password or not user.accepts(password)):
        effect = "needs no password" if user.needs_no_password else "has another password"
        log.warning(
            f"WARNING requirepass has no effect, and the default user {effect}. "
            "Change that user in the ACL file, or delete the line `user default` from the configuration."
        )


def warn_of_open_access(log: Log, server: Server) -> None:
    """Warn where the environment has turned protected mode off, and nothing else keeps strangers out."""
    settings = server.config.settings
    if is_protected_by_default() or settings.protected_mode or not (settings.port or settings.tls_port):
        return
    if server.engine.acl.default.needs_no_password:
        log.warning(
            "WARNING Protected mode is off and the default user has no password: whoever can reach this server's "
            "port can read and change its data. Set --requirepass, or keep the port on a private network."
        )


def warn_of_overcommit(log: Log, setting_path: str) -> None:
    """Warn if Linux may refuse the fork for a background save, for lack of memory that it would never use."""
    try:
        with open(setting_path, encoding="ascii") as file:
            mode = file.read().strip()
    except OSError:
        return
    if mode != "1":
        log.warning(
            "WARNING Memory overcommit is off: with a large data set a background save or replication may fail for "
            "want of memory, although there is enough. Put 'vm.overcommit_memory = 1' into /etc/sysctl.conf and "
            "restart, or run 'sysctl vm.overcommit_memory=1'."
        )


def log_readiness(log: Log, supervisor: str, server: Server) -> None:
    """Announce that the data set is loaded."""
    log.notice("Ready to accept connections")
    notify_supervisor(supervisor, "STATUS=Ready to accept connections\nREADY=1\n")
    server.host.ready(server.loop.add_timer, server.loop.stop)


def stop_for_signal(server: Server, log: Log, name: str) -> None:
    """Handle SIGTERM or SIGINT. If a shutdown is waiting for replicas, the signal ends that wait."""
    log.warning(f"Received {name} scheduling shutdown...")
    options = "shutdown-on-sigint" if name == "SIGINT" else "shutdown-on-sigterm"
    words = server.config.choice(options).split()
    if b"safe" in words and b"force" not in words and not may_shut_down_safely(server.engine):
        server.shutdown.cancel()
        return
    save = True if b"save" in words else False if b"nosave" in words else None
    now = b"now" in words or server.shutdown.waits
    server.shut_down_between_commands(save, now, b"force" in words)


def disable_gc() -> None:
    """Keep the cyclic garbage collector from ever walking the keyspace; our own objects make no cycles."""
    gc.collect()
    gc.freeze()
    gc.disable()

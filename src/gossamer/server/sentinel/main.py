"""`gossamer sentinel`: from a command line to a running Sentinel, and its exit status.

Owns: the order of startup and shutdown. Must not know how any subsystem works.
"""

import os
from typing import Final

from gossamer import __version__
from gossamer.base import build
from gossamer.base.compat import REDIS_72, Compat
from gossamer.base.errors import ConfigError
from gossamer.config.config import Config
from gossamer.engine.access.managing import UsersRefused
from gossamer.sentinel.config import SentinelConfig
from gossamer.sentinel.instances import SentinelState
from gossamer.server.log import Log
from gossamer.server.main import announce, read_configuration, refuse_start, set_up_process
from gossamer.server.network.listener import ListenError
from gossamer.server.process.lifecycle import Lifecycle
from gossamer.server.process.process import notify_supervisor, release_parent
from gossamer.server.process.title import ProcessTitle
from gossamer.server.sentinel.server import SentinelServer
from gossamer.server.sentinel.twins import refuse_twin
from gossamer.system.resources import resident_bytes

ROLE_LETTER: Final = "X"


def run(argv: list[str], compat: Compat = REDIS_72) -> int:
    """Run a Sentinel until it is stopped; return the exit status."""
    first = argv[0] if argv else ""
    if first in ("-v", "--version"):
        print(f"Gossamer sentinel v={__version__} mode={build.mode()}")
        return 0
    log = Log()
    log.role = ROLE_LETTER
    try:
        return configure_and_watch(argv, compat, log)
    finally:
        log.finish()


def configure_and_watch(argv: list[str], compat: Compat, log: Log) -> int:
    lines = SentinelConfig(SentinelState())
    config = read_configuration(argv, compat, log, lines)
    if config is None:
        return 1
    supervisor = set_up_process(config, log)
    announce(config, log)
    problem = file_problem(config)
    if problem:
        log.warning(problem)
        return 1
    return watch(config, lines, log, supervisor)


def file_problem(config: Config) -> str:
    """Why the state cannot be saved to the configuration file, or empty."""
    path = os.fsdecode(config.config_file)
    if not path:
        return "Sentinel needs config file on disk to save state. Exiting..."
    for file_path in (path, os.path.dirname(path)):
        try:
            writable = os.access(file_path, os.W_OK)
            reason = "" if writable else os.strerror(13 if os.path.exists(file_path) else 2)
        except OSError as error:
            reason = error.strerror or str(error)
        if reason:
            # The directory must be writable too, because the file is replaced by a rename.
            return f"Sentinel config file {path} is not writable: {file_path}: {reason}. Exiting..."
    return ""


def watch(config: Config, lines: SentinelConfig, log: Log, supervisor: str) -> int:
    """Run a Sentinel in this process, from its start to its end; return the exit status."""
    try:
        server = SentinelServer(config, lines, log)
        server.acceptor.raise_descriptor_limit()
        refuse_twin(config, lines.state)
        server.listen()
    except (ListenError, ConfigError, UsersRefused) as refusal:
        return refuse_start(refusal, config, log)
    if not server.listening.listeners:
        log.warning("Configured to not listen anywhere, exiting.")
        return 1
    server.memory.record_startup(resident_bytes())
    log.server_started()
    ProcessTitle(config).begin()
    lifecycle = Lifecycle(
        "Sentinel",
        server.engine,
        server.loop,
        server.cron,
        log,
        lambda name: stop_for_signal(server, log, name),
    )
    log.notice(f"Running mode=sentinel, port={config.settings.port}.")

    def watch_servers() -> None:
        server.start()
        if config.settings.daemonize and not supervisor:
            release_parent()
        notify_supervisor(supervisor, "STATUS=Ready to accept connections\nREADY=1\n")
        server.run()

    return lifecycle.run(watch_servers, save_failure_reason)


def save_failure_reason(error: Exception) -> str:
    """Why the state could not be saved; empty for any other error."""
    return (
        f"Sentinel can't keep its state, it ends: {error.strerror or error}"
        if isinstance(error, OSError)
        else ""
    )


def stop_for_signal(server: SentinelServer, log: Log, name: str) -> None:
    """Handle SIGTERM or SIGINT."""
    log.warning(f"Received {name} scheduling shutdown...")
    server.shut_down()

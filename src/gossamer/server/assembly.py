"""Builds a configured engine with every command: a server without its sockets and files.

Owns: the order in which the engine's parts are assembled. It opens, reads and starts nothing.
"""

from gossamer.base.clock import Clock
from gossamer.base.event_log import EventLog
from gossamer.base.limits import Limits
from gossamer.base.rng import Random64
from gossamer.config.config import Config
from gossamer.engine.access.managing import start_users
from gossamer.engine.commands.config import EngineSettings, rename_commands
from gossamer.engine.engine import Engine
from gossamer.engine.interfaces import EngineHooks
from gossamer.modules import catalog
from gossamer.server.command_table import all_commands


def add_all_commands(engine: Engine) -> None:
    commands = all_commands()
    if engine.limits.builtin_modules:
        commands += catalog.COMMANDS
        engine.module_versions = catalog.VERSIONS
    if engine.config.settings.group_members:
        from gossamer.server.group import sentinel_queries

        commands += sentinel_queries.COMMANDS
    engine.add_commands(commands)


def assemble_engine(
    clock: Clock,
    config: Config | None = None,
    rng: Random64 | None = None,
    hooks: EngineHooks | None = None,
    log: EventLog | None = None,
) -> Engine:
    """An engine that is ready for its first client.

    Without `config` it uses the defaults; without `rng` its random numbers are the same on every run. Raises
    FileError or UsersRefused if the configuration has invalid command names or users.
    """
    config = config or Config()
    limits = Limits()
    limits.compat = config.compat
    settings = config.settings
    databases = settings.cluster_databases if settings.cluster_enabled else settings.databases
    engine = Engine(clock, limits, rng or Random64(1), databases, config)
    if hooks is not None:
        engine.backends.hooks = hooks
    if log is not None:
        engine.backends.log = log
    EngineSettings(engine, config).connect()
    add_all_commands(engine)
    start_users(engine, config)
    rename_commands(engine, config)
    return engine

"""CONFIG GET, SET, REWRITE, RESETSTAT and HELP, and the callbacks that apply settings to the engine.

Must not know how directives are parsed or files written (config/config.py, config/file.py).
"""

from typing import Final

from librt.vecs import vec
from mypy_extensions import i64

from gossamer.base.errors import CommandError, ConfigError
from gossamer.commands.table import Command
from gossamer.config.config import MOST, NORMAL, Config, SetError, bounded, pairs_of, set_error
from gossamer.config.file import FileError, rewrite
from gossamer.config.shared import is_shared
from gossamer.engine.access.users import DEFAULT_USER
from gossamer.engine.dispatch.shared_changes import SETTING, USER
from gossamer.engine.engine import Caller, Engine
from gossamer.engine.observation.command_log import NEVER
from gossamer.engine.server_flags import SERVER_ASYNC_LOADING, SERVER_LOADING, SERVER_MAXMEMORY
from gossamer.keyspace.compression.background import Compression
from gossamer.keyspace.compression.dictionaries import Dictionaries
from gossamer.keyspace.compression.zstd import working_library
from gossamer.rdb.compression.codecs import builtin_codec

HELP: Final = (
    b"CONFIG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    b"GET <pattern> [<pattern> ...]",
    b"    The directives that match, each with its value.",
    b"SET <directive> <value> [<directive> <value> ...]",
    b"    Change directives: all of them, or none if one is refused.",
    b"RESETSTAT",
    b"    Start the counters that INFO shows from zero.",
    b"REWRITE",
    b"    Write the values in use into the configuration file.",
    b"HELP",
    b"    This text.",
)

BIND_LOOK_UP_S: Final = 2.0
REDACTED: Final = b"(redacted)"


def config_get(client: Caller, argv: list[bytes]) -> None:
    found = client.engine.config.get(argv[2:])
    if client.limits.compat.sorts_config_get:
        found = sorted(found)
    client.reply.map(len(found))
    for name, value in found:
        client.reply.bulk(name)
        client.reply.bulk(value)


def hosts_to_bind(argv: list[bytes]) -> list[bytes]:
    hosts: list[bytes] = []
    for at in range(2, len(argv) - 1, 2):
        if argv[at].lower() == b"bind":
            hosts += [each.removeprefix(b"-") for each in argv[at + 1].split() if not each.endswith(b"*")]
    return hosts


def config_set(client: Caller, argv: list[bytes]) -> None:
    engine = client.engine
    config = engine.config
    if engine.backends.waits_for_names(client, hosts_to_bind(argv), BIND_LOOK_UP_S):
        return
    hidden = config.sensitive_positions(argv)
    try:
        pairs = pairs_of(argv)
        allowed = config.allows("enable-protected-configs", client.is_local())
        is_loading: bool = engine.server_flags.bits & (SERVER_LOADING | SERVER_ASYNC_LOADING) != 0
        if engine.shared_changes.listener is None:
            config.set(pairs, allowed, is_loading)
        elif not set_in_group(client, argv, allowed, is_loading):
            return
    except SetError as error:
        raise CommandError(error.reply) from None
    finally:
        for position in hidden:
            argv[position] = REDACTED  # keeps secrets out of the slow log, which reads argv after the call
    client.reply.ok()


def set_in_group(client: Caller, argv: list[bytes], allowed: bool, is_loading: bool) -> bool:
    """Set a member's own directives here, and the shared ones on the primary. False if the primary will reply.

    Raises SetError and CommandError, and has then changed nothing.
    """
    config = client.engine.config
    changes = client.engine.shared_changes
    pairs = pairs_of(argv)
    own: list[tuple[bytes, bytes]] = []
    request = argv[:2]
    keys: list[bytes] = []
    for directive, (name, word) in zip(config.check_set(pairs, allowed, is_loading), pairs, strict=True):
        if not is_shared(directive.name):
            own.append((name, word))
            continue
        try:
            config.parse(directive, word)
        except ConfigError as error:
            raise set_error(name.decode("latin-1").lower(), str(error)) from None
        request += [name, word]
        keys.append(SETTING + directive.name.encode())
        if directive.name == "requirepass":
            keys.append(USER + DEFAULT_USER)
    if (
        keys
        and changes.runs_elsewhere(client)
        and not client.is_forwarded
        and changes.refusal(client) is None
    ):
        config.set(own, allowed, is_loading)
        argv = request
    if keys and changes.defer(client, argv):
        return False
    config.set(pairs_of(argv), allowed, is_loading)
    changes.record(client, keys)
    return True


def config_rewrite(client: Caller, argv: list[bytes]) -> None:
    config = client.engine.config
    if not config.config_file:
        raise CommandError(b"ERR The server is running without a config file")
    try:
        rewrite(config)
    except OSError as error:
        raise CommandError(f"ERR Rewriting config file: {error.strerror}".encode()) from None
    listener = client.engine.shared_changes.listener
    if listener is not None:
        listener.on_config_rewritten()
    client.reply.ok()


def config_resetstat(client: Caller, argv: list[bytes]) -> None:
    reset_statistics(client.engine)
    client.reply.ok()


def reset_statistics(engine: Engine) -> None:
    """Reset the counters of INFO stats, commandstats, errorstats and latencystats."""
    engine.statistics.reset()
    if engine.backends.reset_io_counts is not None:
        engine.backends.reset_io_counts()
    engine.scripts.evicted = 0
    engine.logs.slow_totals.clear()
    if engine.backends.cluster is not None:
        engine.backends.cluster.reset_statistics()
    state = engine.state
    state.hits = 0
    state.misses = 0
    state.evicted_misses = 0
    state.expired_keys = 0
    state.expired_fields = 0
    state.expired_keys_active = 0
    state.expired_fields_active = 0
    state.stale_hashes_percent = 0.0
    state.expired_stale_percent = 0.0
    state.expired_time_cap_reached = 0
    state.evicted_keys = 0
    state.defrag_hits = state.defrag_misses = state.defrag_us = 0
    state.lazyfree.freed_objects = 0
    for command in engine.commands.requested():
        reset_command(command)


def reset_command(command: Command) -> None:
    command.calls = 0
    command.reruns = 0
    command.rejected_calls = 0
    command.failed_calls = 0
    command.total_us = 0
    command.histogram = vec[i64]()


def config_help(client: Caller, argv: list[bytes]) -> None:
    client.reply.simple_array(HELP)


LOG_DIRECTIVES: Final = (
    "slowlog-log-slower-than", "slowlog-max-len", "latency-monitor-threshold", "commandlog-request-larger-than",
    "commandlog-large-request-max-len", "commandlog-reply-larger-than", "commandlog-large-reply-max-len",
    "slowlog-entry-max-argc", "slowlog-entry-max-string-len",
)  # fmt: skip


class EngineSettings:
    """Applies the configuration to the engine, at startup and whenever a directive changes."""

    def __init__(self, engine: Engine, config: Config) -> None:
        self.engine: Engine = engine
        self.config: Config = config

    def connect(self) -> None:
        """Apply all current values and register the change callbacks."""
        config = self.config
        self.engine.use_config(config)
        config.attach(self.engine.limits)
        for name in LOG_DIRECTIVES:
            config.on_change(name, self.apply_thresholds)
        config.on_change("notify-keyspace-events", self.apply_events)
        config.on_change("latency-tracking", self.apply_latency_tracking)
        config.on_change("maxmemory-policy", self.engine.state.apply_policy)
        config.on_change("maxmemory", self.apply_memory_limit)
        config.on_change("maxmemory-clients", self.apply_memory_limit)
        config.on_change("client-output-buffer-limit", self.apply_memory_limit)
        config.on_change("requirepass", self.apply_password)
        config.on_change("acllog-max-len", self.apply_acl)
        config.on_change("acl-pubsub-default", self.apply_acl)
        if config.find(b"extended-redis-compatibility") is not None:
            config.on_change("extended-redis-compatibility", self.apply_name)
            self.apply_name()
        config.on_change("tracking-table-max-keys", self.engine.tracking.limit)
        config.on_change("import-mode", self.apply_import_mode)
        for name in ("value-compression", "list-compress-depth", "debug-compress-at-once"):
            config.on_change(name, self.apply_compression)
        self.engine.update_expiry()
        self.apply_thresholds()
        self.apply_events()
        self.apply_latency_tracking()
        self.engine.state.apply_policy()
        self.apply_memory_limit()
        self.apply_compression()
        self.apply_password()
        self.apply_acl()

    def apply_thresholds(self) -> None:
        config = self.config
        latency_ms = bounded(config.settings.latency_monitor_threshold)
        engine = self.engine
        engine.logs.slow.configure(
            config.settings.slowlog_log_slower_than,
            config.settings.slowlog_max_len,
            bounded(config.settings.latency_monitor_threshold * 1000) if latency_ms > 0 else NEVER,
        )
        engine.logs.slow.max_arguments = config.settings.slowlog_entry_max_argc
        engine.logs.slow.max_argument_bytes = config.settings.slowlog_entry_max_string_len
        engine.logs.large_requests.configure(
            config.settings.commandlog_request_larger_than, config.settings.commandlog_large_request_max_len
        )
        engine.logs.large_replies.configure(
            config.settings.commandlog_reply_larger_than, config.settings.commandlog_large_reply_max_len
        )
        engine.logs.latency.threshold_ms = latency_ms
        engine.state.stopwatch = engine.clock if latency_ms > 0 else None

    def apply_compression(self) -> None:
        engine = self.engine
        settings = self.config.settings
        compression = engine.compression
        if compression is None and not settings.value_compression and settings.list_compress_depth == 0:
            return
        dictionaries = None if compression is None else compression.compressor.dictionaries
        if settings.value_compression and dictionaries is None:
            library = working_library()  # first, so that a refusal leaves nothing behind
            dictionaries = Dictionaries(library, engine.backends.hooks.new_background(), engine.backends.log)
        if compression is None:
            compression = Compression(engine.keyspace, builtin_codec())
            engine.compression = compression
        compression.compressor.dictionaries = dictionaries
        compression.compressor.is_eager = settings.debug_compress_at_once
        compression.configure(settings.value_compression, settings.list_compress_depth)

    def apply_import_mode(self) -> None:
        if self.engine.server_flags.bits & SERVER_LOADING:
            raise ConfigError("import-mode cannot be changed while the data set is loading")
        self.engine.update_expiry()

    def apply_events(self) -> None:
        self.engine.state.notify_mask = self.config.settings.notify_keyspace_events

    def apply_latency_tracking(self) -> None:
        self.engine.logs.measures_commands = self.config.settings.latency_tracking

    def apply_memory_limit(self) -> None:
        self.engine.server_flags.set(SERVER_MAXMEMORY, self.config.settings.maxmemory != 0)
        limit = self.config.settings.maxmemory_clients
        if limit < 0:
            limit = self.config.settings.maxmemory * -limit // 100
        self.engine.client_memory.configure(min(limit, MOST), self.config.settings.maxmemory != 0)
        hard, soft, _ = self.config.output_buffer_limit(NORMAL)
        self.engine.scripts.limits_replies = limit > 0 or hard > 0 or soft > 0

    def apply_password(self) -> None:
        self.engine.acl.set_default_password(self.config.settings.requirepass)

    def apply_name(self) -> None:
        limits = self.engine.limits
        limits.compat = limits.compat.identifying_as(self.config.settings.extended_redis_compatibility)

    def apply_acl(self) -> None:
        acl = self.engine.acl
        acl.log.set_max_len(self.config.settings.acllog_max_len)
        acl.all_channels_by_default = self.config.settings.acl_pubsub_default == b"allchannels"
        acl.default.all_channels_by_default = acl.all_channels_by_default


def rename_commands(engine: Engine, config: Config) -> None:
    """Apply the `rename-command` directives; an empty name removes the command. Raises FileError."""
    for number, line, words in config.renamed_commands:
        command = engine.commands.by_name.get(words[1].lower())
        if command is None:
            raise FileError(number, line, "No such command in rename-command", config.compat)
        del engine.commands.by_name[words[1].lower()]
        name = words[2].lower()
        if name:
            if name in engine.commands.by_name:
                raise FileError(number, line, "Target command name already exists", config.compat)
            engine.commands.by_name[name] = command


_ADMIN: Final = "admin noscript loading stale"
_EVERYWHERE: Final = (b"request_policy:all_nodes", b"response_policy:all_succeeded")

COMMANDS: Final = (
    Command(
        b"config", None, -2, "", "",
        subcommands=(
            Command(b"get", config_get, -3, _ADMIN, ""),
            Command(b"set", config_set, -4, _ADMIN, "", tips=_EVERYWHERE),
            Command(b"rewrite", config_rewrite, 2, _ADMIN, "", only="before_72"),
            Command(b"rewrite", config_rewrite, 2, _ADMIN, "", tips=_EVERYWHERE, only="since_72"),
            Command(b"resetstat", config_resetstat, 2, _ADMIN, "", only="before_72"),
            Command(b"resetstat", config_resetstat, 2, _ADMIN, "", tips=_EVERYWHERE, only="since_72"),
            Command(b"help", config_help, 2, "loading stale", ""),
        ),
    ),
)  # fmt: skip

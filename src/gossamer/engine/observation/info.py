"""INFO: the fields of all subsystems, in Redis's sections and order."""

from typing import Final

from gossamer.base.compat import Compat
from gossamer.commands.table import Command
from gossamer.engine.access.users import (
    DENIED_AUTHENTICATION,
    DENIED_CERTIFICATE,
    DENIED_CHANNEL,
    DENIED_COMMAND,
    DENIED_DATABASE,
    DENIED_KEY,
)
from gossamer.engine.clients.pausing import BY_FAILOVER, BY_SAFE_START, BY_SHUTDOWN
from gossamer.engine.engine import Caller, Engine
from gossamer.engine.interfaces import InfoFields
from gossamer.engine.observation.info_fields import (
    DEFAULT,
    NOT_IN_ALL,
    SECTION_MARKS,
    SECTIONS,
    TITLES,
    fields_of,
)
from gossamer.engine.observation.statistics import histogram_of, percentile_us

ACTIVE_CLIENT_US: Final = 512_000
SAFE_IN_INFO: Final = bytes.maketrans(b"#:\n\r", b"____")  # for error codes invented by scripts


def human_bytes(amount: int) -> bytes:
    """A size in INFO's human-readable format: 1.50M."""
    if amount < 1024:
        return b"%dB" % amount
    value = float(amount)
    for unit in "KMGTP":
        value /= 1024
        if value < 1024 or unit == "P":
            return f"{value:.2f}{unit}".encode()
    raise AssertionError("unreachable")


def ratio(part: float, whole: float) -> bytes:
    return f"{part / whole:.2f}".encode() if whole else b"0.00"


class EngineInfo:
    """The INFO fields that the engine provides."""

    def __init__(self, engine: Engine) -> None:
        self.engine = engine

    def add_scripting(self, info_fields: InfoFields) -> None:
        """Add the number of scripts and functions, and the memory of their runtimes and sources."""
        scripts, functions = self.engine.scripts, self.engine.functions
        eval_bytes = scripts.memory_bytes()
        functions_bytes = functions.memory_bytes()
        sources_bytes = int(scripts.cached_bytes)
        library_bytes = sum([len(code) for code in functions.codes])
        info_fields[b"used_memory_lua"] = info_fields[b"used_memory_vm_eval"] = eval_bytes
        info_fields[b"used_memory_lua_human"] = human_bytes(eval_bytes)
        info_fields[b"used_memory_scripts_eval"] = sources_bytes
        info_fields[b"number_of_cached_scripts"] = len(scripts.known)
        info_fields[b"number_of_functions"] = len(functions.functions)
        info_fields[b"number_of_libraries"] = len(functions.libraries)
        info_fields[b"used_memory_vm_functions"] = functions_bytes
        info_fields[b"used_memory_vm_total"] = eval_bytes + functions_bytes
        info_fields[b"used_memory_vm_total_human"] = human_bytes(eval_bytes + functions_bytes)
        info_fields[b"used_memory_functions"] = library_bytes
        info_fields[b"used_memory_scripts"] = sources_bytes + library_bytes
        info_fields[b"used_memory_scripts_human"] = human_bytes(sources_bytes + library_bytes)
        info_fields[b"evicted_scripts"] = scripts.evicted
        vm_bytes, overhead = eval_bytes + functions_bytes, sources_bytes + library_bytes
        for name in (b"allocated", b"active", b"resident"):
            info_fields[b"allocator_" + name + b"_lua"] = vm_bytes
        info_fields[b"engines_total_used_memory"] = vm_bytes
        info_fields[b"engines_total_memory_overhead"] = overhead
        memory = b"used_memory=%d,memory_overhead=%d" % (vm_bytes, overhead)
        info_fields[b"engine_0"] = b"name=LUA,module=built-in,abi_version=4," + memory

    def add_pause(self, info_fields: InfoFields) -> None:
        pausing = self.engine.pausing
        reason, left_ms = b"none", 0
        if pausing.is_on():
            reason, left_ms = b"client_pause", int(pausing.until_ms - self.engine.loop_state.now_us // 1000)
        elif pausing.holders & BY_SHUTDOWN:
            reason = b"shutdown_in_progress"
        elif pausing.holders == BY_SAFE_START:
            reason = b"safe_start"
        elif pausing.holders:
            reason = (
                b"failover_in_progress" if pausing.holders & BY_FAILOVER else b"slot_migration_in_progress"
            )
        info_fields[b"paused_reason"] = reason
        info_fields[b"paused_actions"] = (
            b"all" if pausing.stops_everything() else b"write" if pausing.stops_writes() else b"none"
        )
        info_fields[b"paused_timeout_milliseconds"] = left_ms

    def add_activity(self, info_fields: InfoFields) -> None:
        """Add the fields on pipelining (commands per read), slow commands and hot keys."""
        engine = self.engine
        statistics = engine.statistics
        reads, commands = int(statistics.reads_processed), int(statistics.commands_processed)
        since_us = engine.loop_state.now_us - ACTIVE_CLIENT_US
        info_fields[b"active_clients"] = sum(
            [1 for each in engine.clients.values() if each.last_interaction_us >= since_us]
        )
        info_fields[b"io_thread_0"] = b"clients=%d,reads=%d,writes=%d" % (
            len(engine.clients),
            reads,
            statistics.writes_processed,
        )
        info_fields[b"total_client_processing_events"] = info_fields[b"avg_pipeline_length_cnt"] = reads
        info_fields[b"avg_pipeline_length_sum"] = commands
        info_fields[b"avg_pipeline_length"] = ratio(commands, reads)
        slow = [(0, 0, 0), *engine.logs.slow_totals.values()]
        info_fields[b"slowlog_commands_count"] = sum([totals[0] for totals in slow])
        info_fields[b"slowlog_commands_time_ms_sum"] = ratio(sum([totals[1] for totals in slow]), 1000)
        info_fields[b"slowlog_commands_time_ms_max"] = ratio(max([totals[2] for totals in slow]), 1000)
        session = engine.logs.hot_keys
        if session is not None:
            info_fields[b"hotkeys-tracking-active"] = 0 if session.stopped_ms else 1
            info_fields[b"hotkeys-cmd-cpu-time"] = session.overhead_us // 1000

    def add_loop(self, info_fields: InfoFields) -> None:
        """Add the event loop statistics."""
        statistics = self.engine.statistics
        commands_us = sum(
            [int(command.total_us) for command in called_commands(self.engine.commands.by_name)]
        )
        cycles = statistics.cycles.rate()
        info_fields[b"eventloop_cycles"] = statistics.loop_cycles
        info_fields[b"eventloop_cycles_with_clients_processing"] = statistics.cycles_with_commands
        info_fields[b"used_active_time_main_thread"] = f"{int(statistics.loop_us) / 1e6:.6f}".encode()
        info_fields[b"eventloop_duration_sum"] = statistics.loop_us
        info_fields[b"eventloop_duration_cmd_sum"] = max(0, commands_us - int(statistics.nested_us))
        info_fields[b"instantaneous_eventloop_cycles_per_sec"] = cycles
        info_fields[b"instantaneous_eventloop_duration_usec"] = statistics.cycles_us.rate() // max(1, cycles)
        info_fields[b"eventloop_duration_aof_sum"] = statistics.aof_us
        info_fields[b"eventloop_duration_cron_sum"] = statistics.timers_us
        info_fields[b"eventloop_duration_max"] = statistics.longest_cycle_us
        info_fields[b"eventloop_cmd_per_cycle_max"] = statistics.most_commands_in_cycle

    def add_info_fields(self, info_fields: InfoFields) -> None:
        engine = self.engine
        statistics = engine.statistics
        compat = engine.limits.compat
        uptime_s = (engine.loop_state.now_us - statistics.started_us) // 1_000_000
        info_fields[b"server_mode" if compat.reports_valkey else b"redis_mode"] = engine.mode
        info_fields[b"redis_version"] = compat.redis_version()
        info_fields[b"server_name"] = compat.server
        info_fields[b"valkey_version"] = compat.version
        info_fields[b"server_time_usec"] = engine.loop_state.unix_us()
        info_fields[b"uptime_in_seconds"] = uptime_s
        info_fields[b"uptime_in_days"] = uptime_s // 86400
        info_fields[b"lru_clock"] = (engine.loop_state.unix_us() // 1_000_000) & 0xFFFFFF
        info_fields[b"hz"] = info_fields[b"clients_hz"] = info_fields[b"configured_hz"] = (
            engine.config.settings.hz
        )
        info_fields[b"maxclients"] = engine.config.settings.maxclients
        self.add_scripting(info_fields)
        info_fields[b"config_file"] = engine.config.config_file
        if engine.limits.compat.availability_zone:
            info_fields[b"availability_zone"] = engine.config.settings.availability_zone
        self.add_loop(info_fields)
        self.add_pause(info_fields)
        self.add_activity(info_fields)
        self.add_counters(info_fields)
        info_fields[b"connected_clients"] = len(engine.clients) - engine.backends.replication.count()
        info_fields[b"blocked_clients"] = (
            len(engine.blocking.blocked_keys.clients)
            + len(engine.pausing.clients)
            + len(engine.pausing.released)
        )
        info_fields[b"client_recent_max_input_buffer"] = max(
            [int(statistics.input_buffer_peak), *statistics.input_buffer_peaks]
        )
        info_fields[b"client_recent_max_output_buffer"] = max(
            [int(statistics.output_buffer_peak), *statistics.output_buffer_peaks]
        )
        info_fields[b"clients_in_timeout_table"] = sum(
            [1 for client in engine.blocking.blocked_keys.clients.values() if client.blocked_until_ms]
        )
        info_fields[b"pubsub_clients"] = sum(
            [1 for client in engine.clients.values() if client.is_subscribed()]
        )
        info_fields[b"watching_clients"] = sum([1 for client in engine.clients.values() if client.watches])
        info_fields[b"total_watched_keys"] = sum([len(by_key) for by_key in engine.watches.watched_keys])
        info_fields[b"total_blocking_keys"] = engine.blocking.blocked_keys.waiting_keys
        info_fields[b"total_blocking_keys_on_nokey"] = engine.blocking.blocked_keys.keys_blocked_on_deletion()

    def add_counters(self, info_fields: InfoFields) -> None:
        engine = self.engine
        state, statistics, compat = engine.state, engine.statistics, engine.limits.compat
        info_fields[b"rdb_changes_since_last_save"] = state.dirty
        info_fields[b"total_connections_received"] = statistics.connections_received
        info_fields[b"total_commands_processed"] = statistics.commands_processed
        info_fields[b"instantaneous_ops_per_sec"] = statistics.operations.rate()
        info_fields[b"total_net_input_bytes"] = statistics.input_bytes
        info_fields[b"total_net_output_bytes"] = statistics.output_bytes
        info_fields[b"total_net_repl_input_bytes"] = statistics.replication_input_bytes
        info_fields[b"total_net_repl_output_bytes"] = statistics.replication_output_bytes
        info_fields[b"instantaneous_input_repl_kbps"] = ratio(statistics.replication_input.rate(), 1024)
        info_fields[b"instantaneous_output_repl_kbps"] = ratio(statistics.replication_output.rate(), 1024)
        info_fields[b"instantaneous_input_kbps"] = ratio(statistics.input.rate(), 1024)
        info_fields[b"instantaneous_output_kbps"] = ratio(statistics.output.rate(), 1024)
        info_fields[b"rejected_connections"] = statistics.connections_rejected
        info_fields[b"expired_keys"] = state.expired_keys
        if state.may_need_newer_rdb:
            info_fields[b"gossamer_newer_data"] = 1
        info_fields[b"slave_expires_tracked_keys"] = engine.own_expiring.count()
        if state.expired_fields > 0 or compat.expires_fields:
            info_fields[b"expired_fields"] = info_fields[b"expired_subkeys"] = state.expired_fields
        info_fields[b"expired_keys_active"] = state.expired_keys_active
        info_fields[b"expired_subkeys_active"] = state.expired_fields_active
        info_fields[b"expired_keys_with_volatile_items_stale_perc"] = (
            f"{state.stale_hashes_percent:.2f}".encode()
        )
        info_fields[b"expired_stale_perc"] = f"{state.expired_stale_percent:.2f}".encode()
        info_fields[b"expired_time_cap_reached_count"] = state.expired_time_cap_reached
        info_fields[b"evicted_keys"] = state.evicted_keys
        info_fields[b"active_defrag_running"] = state.defrag_share
        info_fields[b"active_defrag_hits"] = state.defrag_hits
        info_fields[b"active_defrag_misses"] = state.defrag_misses
        info_fields[b"total_active_defrag_time"] = state.defrag_us // 1000
        info_fields[b"dump_payload_sanitizations"] = state.payloads_sanitized
        info_fields[b"evicted_clients"] = statistics.evicted_clients
        info_fields[b"total_forks"] = statistics.forks
        info_fields[b"latest_fork_usec"] = statistics.latest_fork_us
        info_fields[b"lazyfree_pending_objects"] = state.lazyfree.pending()
        info_fields[b"lazyfreed_objects"] = state.lazyfree.freed_objects
        info_fields[b"keyspace_hits"] = state.hits
        info_fields[b"keyspace_misses"] = state.misses
        info_fields[b"pubsub_channels"] = len(engine.pubsub.channels)
        info_fields[b"pubsub_patterns"] = len(engine.pubsub.patterns)
        info_fields[b"pubsubshard_channels"] = len(engine.pubsub.shard_channels)
        tracking = engine.tracking
        info_fields[b"tracking_clients"] = tracking.tracking_clients
        info_fields[b"tracking_total_keys"] = len(tracking.table)
        info_fields[b"tracking_total_items"] = tracking.items
        info_fields[b"tracking_total_prefixes"] = len(tracking.prefixes)
        denials = engine.acl.log.denials
        info_fields[b"acl_access_denied_cmd"] = denials[DENIED_COMMAND]
        info_fields[b"acl_access_denied_key"] = denials[DENIED_KEY]
        info_fields[b"acl_access_denied_auth"] = denials[DENIED_AUTHENTICATION]
        info_fields[b"acl_access_denied_channel"] = denials[DENIED_CHANNEL]
        info_fields[b"acl_access_denied_db"] = denials[DENIED_DATABASE]
        info_fields[b"acl_access_denied_tls_cert"] = denials[DENIED_CERTIFICATE]
        info_fields[b"total_error_replies"] = statistics.error_replies
        info_fields[b"total_reads_processed"] = statistics.reads_processed
        info_fields[b"total_writes_processed"] = statistics.writes_processed
        info_fields[b"client_query_buffer_limit_disconnections"] = (
            statistics.query_buffer_limit_disconnections
        )
        info_fields[b"unexpected_error_replies"] = statistics.unexpected_error_replies
        info_fields[b"client_output_buffer_limit_disconnections"] = (
            statistics.output_buffer_limit_disconnections
        )
        info_fields[b"repl_backlog_size"] = engine.config.settings.repl_backlog_size
        maxmemory = engine.config.settings.maxmemory
        info_fields[b"maxmemory"] = maxmemory
        info_fields[b"maxmemory_human"] = human_bytes(maxmemory)
        info_fields[b"maxmemory_policy"] = engine.config.settings.maxmemory_policy


def command_lines(engine: Engine) -> list[bytes]:
    """The commandstats section."""
    lines: list[bytes] = []
    for command in called_commands(engine.commands.by_name):
        each = f"{int(command.total_us) / int(command.calls):.2f}" if command.calls else "0.00"
        text = (
            f"calls={command.calls},usec={command.total_us},usec_per_call={each},"
            f"rejected_calls={command.rejected_calls},failed_calls={command.failed_calls}"
        )
        if engine.limits.compat.commandstats_slowlog and command.full_name in engine.logs.slow_totals:
            count, total_us, longest_us = engine.logs.slow_totals[command.full_name]
            text += f",slowlog_count={count},slowlog_time_ms_sum={total_us / 1000:.2f}"
            text += f",slowlog_time_ms_max={longest_us / 1000:.2f}"
        lines.append(b"cmdstat_" + command.full_name + b":" + text.encode())
    return lines


def called_commands(commands: dict[bytes, Command]) -> list[Command]:
    """Commands and subcommands that were called or rejected at least once."""
    found: list[Command] = []
    for command in commands.values():
        for each in (command, *command.subcommands.values()):
            if each.calls or each.rejected_calls or each.failed_calls:
                found.append(each)
    return found


def command_lines_wanted(commands: dict[bytes, Command], names: list[bytes]) -> list[Command]:
    """The called commands among `names` (a container includes its subcommands); all of them if `names` is empty."""
    found = [command for command in called_commands(commands) if len(command.histogram) > 0]
    if not names:
        return found
    return [each for each in found if each.full_name in names or each.full_name.split(b"|")[0] in names]


def latency_lines(commands: dict[bytes, Command], percentiles: list[float]) -> list[bytes]:
    """The latencystats section."""
    lines: list[bytes] = []
    for command in called_commands(commands):
        histogram = histogram_of(command)
        if not histogram:
            continue
        parts = [
            f"p{percentile:g}={float(percentile_us(histogram, percentile)):.3f}" for percentile in percentiles
        ]
        lines.append(b"latency_percentiles_usec_" + command.full_name + b":" + ",".join(parts).encode())
    return lines


def keyspace_lines(engine: Engine) -> list[bytes]:
    """The keyspace section: one line per non-empty database."""
    lines: list[bytes] = []
    for database in engine.keyspace.databases:
        if database.size() > 0:
            expires = database.expiring()
            text = f"db{database.index}:keys={database.size()},expires={expires},avg_ttl={database.average_ttl_ms()}"
            hashes = database.timed_hashes.count()
            if hashes > 0 or engine.limits.compat.expires_fields:
                name = (
                    "keys_with_volatile_items" if engine.limits.compat.counts_volatile_items else "subexpiry"
                )
                text += f",{name}={hashes}"
            lines.append(text.encode())
    return lines


def section_lines(engine: Engine, section: bytes, info_fields: InfoFields) -> list[bytes]:
    """The lines of one section, without its header."""
    if section == b"commandstats":
        return command_lines(engine)
    if section == b"latencystats":
        return latency_lines(engine.commands.by_name, engine.config.percentiles())
    if section == b"errorstats":
        return [
            b"errorstat_%s:count=%d" % (word.translate(SAFE_IN_INFO), count)
            for word, count in sorted(engine.statistics.errors.items())
        ]
    if section == b"keyspace":
        return keyspace_lines(engine)
    if section == b"modules":
        return [
            b"module:name=%b,ver=%d,api=1,filters=0,usedby=[],using=[],options=[]" % (name, version)
            for name, version in engine.module_versions.items()
        ]
    if section == b"keysizes":
        return engine.key_sizes.lines()
    if section == b"cluster_info" and engine.backends.cluster is not None:
        return engine.backends.cluster.info_text().splitlines()
    lines: list[bytes] = []
    for field in fields_of(section, engine.limits.compat):
        if field.name.endswith(b"*"):
            lines += numbered_lines(info_fields, field.name[:-1])
            continue
        value = info_fields.get(field.name, field.default)
        if value is not None:
            lines.append(field.name + b":" + (value if isinstance(value, bytes) else b"%d" % value))
    return lines


def numbered_lines(info_fields: InfoFields, prefix: bytes) -> list[bytes]:
    """slave0, slave1 and so on, as many as there are."""
    lines: list[bytes] = []
    while True:
        name = prefix + b"%d" % len(lines)
        text = info_fields.get(name)
        if not isinstance(text, bytes):
            return lines
        lines.append(name + b":" + text)


def wanted_sections(words: list[bytes], compat: Compat) -> list[bytes]:
    """The sections selected by INFO's arguments, in INFO's order; unknown names are ignored."""
    wanted: set[bytes] = set()
    for word in words or [b"default"]:
        lower = word.lower()
        if lower == b"default":
            wanted.update(DEFAULT)
        elif lower in (b"all", b"everything"):  # they differ only in module sections
            wanted.update([name for name in SECTIONS if name not in NOT_IN_ALL])
        else:
            wanted.add(lower)
    return [name for name in SECTIONS if name in wanted and compat.has(SECTION_MARKS.get(name, ""))]


def info_text(engine: Engine, words: list[bytes]) -> bytes:
    """The complete INFO reply."""
    info_fields = engine.backends.info_fields()
    parts: list[bytes] = []
    for section in wanted_sections(words, engine.limits.compat):
        lines = section_lines(engine, section, info_fields)
        title = TITLES.get(section, section.capitalize())
        parts.append(b"# " + title + b"\r\n" + b"".join([line + b"\r\n" for line in lines]))
    return b"\r\n".join(parts + module_sections(engine, [word.lower() for word in words]))


def module_sections(engine: Engine, words: list[bytes]) -> list[bytes]:
    """The sections of modules. A field belongs to the section named by its first word."""
    wants_all = b"modules" in words or b"everything" in words
    if not engine.module_versions or not (wants_all or any([word not in SECTIONS for word in words])):
        return []
    modules = engine.keyspace.modules
    fields: dict[str, int | str] = {  # the tools need these two even before search is imported
        "search_number_of_indexes": 0,
        "search_aux_types": len(modules.aux()) + len(modules.opaque_aux),
    }
    for state in modules.current():
        fields.update(state.info())
    sections: dict[bytes, bytes] = {}
    for field, value in fields.items():
        name = field.partition("_")[0].encode()
        if wants_all or name in words:
            sections[name] = sections.get(name, b"# %b\r\n" % name) + f"{field}:{value}\r\n".encode()
    return list(sections.values())


def info(client: Caller, argv: list[bytes]) -> None:
    client.reply.verbatim(b"txt", info_text(client.engine, argv[1:]))


COMMANDS: Final = (
    Command(
        b"info", info, -1, "loading stale", "slow dangerous",
        tips=(b"nondeterministic_output", b"request_policy:all_shards", b"response_policy:special"),
    ),
)  # fmt: skip

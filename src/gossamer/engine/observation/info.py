"""INFO: the fields of all subsystems, in Redis's sections and order."""

from typing import Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64

from gossamer.base.numbers import write_decimal
from gossamer.base.quoting import one_line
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
from gossamer.engine.observation.info_fields import (
    DEFAULT,
    NOT_IN_ALL,
    SECTION_MARKS,
    TITLES,
)
from gossamer.engine.observation.info_values import (
    INFO_CLIENTS,
    INFO_CPU,
    INFO_DEBUG,
    INFO_ENGINES,
    INFO_HOTKEYS,
    INFO_MEMORY,
    INFO_PERSISTENCE,
    INFO_REPLICATION,
    INFO_SERVER,
    INFO_STATS,
    INFO_THREADS,
    SECTION_BITS,
    InfoFields,
    InfoSource,
    fixed,
    human_bytes,
    ratio,
    write_fixed,
)
from gossamer.engine.observation.statistics import measured_calls, percentile_us

SAFE_IN_INFO: Final = bytes.maketrans(b"#:", b"__")  # for error codes invented by scripts


@final
class EngineInfo:
    """The INFO fields that the engine provides."""

    def __init__(self, engine: Engine) -> None:
        self.engine = engine

    def source(self) -> InfoSource:
        sections = INFO_SERVER | INFO_CLIENTS | INFO_MEMORY | INFO_PERSISTENCE | INFO_STATS | INFO_REPLICATION
        sections |= INFO_THREADS | INFO_CPU | INFO_HOTKEYS | INFO_ENGINES | INFO_DEBUG
        return InfoSource(sections, self.add_info_fields)

    def add_info_fields(self, info_fields: InfoFields) -> None:
        engine = self.engine
        state, statistics = engine.state, engine.statistics
        if info_fields.wants(INFO_SERVER):
            self.add_server(info_fields)
        if info_fields.wants(INFO_CLIENTS):
            self.add_clients(info_fields)
            self.add_pause(info_fields)
        if info_fields.wants(INFO_MEMORY):
            self.add_memory(info_fields)
        if info_fields.wants(INFO_STATS):
            self.add_counters(info_fields)
            self.add_activity(info_fields)
        if info_fields.wants(INFO_ENGINES | INFO_DEBUG):
            self.add_internals(info_fields)
        info_fields[b"rdb_changes_since_last_save"] = state.dirty
        info_fields[b"repl_backlog_size"] = engine.config.settings.repl_backlog_size
        if info_fields.wants(INFO_CPU) and engine.limits.compat.valkey_91:
            info_fields[b"used_active_time_main_thread"] = fixed(float(statistics.loop_us) / 1e6, 6)
        if info_fields.wants(INFO_THREADS):
            info_fields[b"io_thread_0"] = b"clients=%d,reads=%d,writes=%d" % (
                len(engine.clients),
                statistics.reads_processed,
                statistics.writes_processed,
            )
        session = engine.logs.hot_keys
        if session is not None:
            info_fields[b"hotkeys-tracking-active"] = 0 if session.stopped_ms else 1
            info_fields[b"hotkeys-cmd-cpu-time"] = session.overhead_us // 1000

    def add_server(self, info_fields: InfoFields) -> None:
        engine = self.engine
        compat = engine.limits.compat
        uptime_s = (engine.loop_state.now_us - engine.statistics.started_us) // 1_000_000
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
        info_fields[b"config_file"] = engine.config.config_file
        if engine.limits.compat.availability_zone:
            info_fields[b"availability_zone"] = engine.config.settings.availability_zone

    def add_clients(self, info_fields: InfoFields) -> None:
        engine = self.engine
        statistics, tracking = engine.statistics, engine.tracking
        info_fields[b"maxclients"] = engine.config.settings.maxclients
        info_fields[b"connected_clients"] = len(engine.clients) - engine.backends.replication.count()
        info_fields[b"blocked_clients"] = engine.waits.count_local()
        info_fields[b"total_blocking_keys"] = engine.blocking.blocked_keys.waiting_keys
        info_fields[b"total_blocking_keys_on_nokey"] = engine.blocking.blocked_keys.keys_blocked_on_deletion
        info_fields[b"tracking_clients"] = tracking.tracking_clients
        info_fields[b"client_recent_max_input_buffer"] = largest(
            statistics.input_buffer_peak, statistics.input_buffer_peaks
        )
        info_fields[b"client_recent_max_output_buffer"] = largest(
            statistics.output_buffer_peak, statistics.output_buffer_peaks
        )
        info_fields[b"pubsub_clients"] = engine.pubsub.subscribed_clients
        info_fields[b"watching_clients"] = engine.watches.watching_clients
        watched_keys = 0
        if engine.watches.count != 0:
            watched_keys = sum([len(by_key) for by_key in engine.watches.watched_keys])
        info_fields[b"clients_in_timeout_table"] = engine.waits.timed
        info_fields[b"total_watched_keys"] = watched_keys
        info_fields[b"active_clients"] = (
            engine.client_memory.count_active() if engine.limits.compat.redis_88 else i64(0)
        )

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

    def add_memory(self, info_fields: InfoFields) -> None:
        """Add `maxmemory`, and the number and memory of scripts and functions."""
        engine = self.engine
        state, scripts, functions = engine.state, engine.scripts, engine.functions
        maxmemory = engine.config.settings.maxmemory
        info_fields[b"active_defrag_running"] = state.defrag_share
        info_fields[b"lazyfree_pending_objects"] = state.lazyfree.pending()
        info_fields[b"lazyfreed_objects"] = state.lazyfree.freed_objects
        info_fields[b"maxmemory"] = maxmemory
        info_fields[b"maxmemory_human"] = human_bytes(maxmemory)
        info_fields[b"maxmemory_policy"] = engine.config.settings.maxmemory_policy
        eval_bytes = scripts.memory_bytes()
        functions_bytes = functions.memory_bytes()
        sources_bytes = int(scripts.cached_bytes)
        library_bytes = int(functions.code_bytes)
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

    def add_internals(self, info_fields: InfoFields) -> None:
        """Add the sections scriptingengines and debug."""
        statistics, scripts, functions = self.engine.statistics, self.engine.scripts, self.engine.functions
        vm_bytes = scripts.memory_bytes() + functions.memory_bytes()
        overhead = int(scripts.cached_bytes) + int(functions.code_bytes)
        for name in (b"allocated", b"active", b"resident"):
            info_fields[b"allocator_" + name + b"_lua"] = vm_bytes
        info_fields[b"engines_total_used_memory"] = vm_bytes
        info_fields[b"engines_total_memory_overhead"] = overhead
        memory = b"used_memory=%d,memory_overhead=%d" % (vm_bytes, overhead)
        info_fields[b"engine_0"] = b"name=LUA,module=built-in,abi_version=4," + memory
        info_fields[b"eventloop_duration_aof_sum"] = statistics.aof_us
        info_fields[b"eventloop_duration_cron_sum"] = statistics.timers_us
        info_fields[b"eventloop_duration_max"] = statistics.longest_cycle_us
        info_fields[b"eventloop_cmd_per_cycle_max"] = statistics.max_commands_in_cycle

    def add_activity(self, info_fields: InfoFields) -> None:
        """Add the statistics of the event loop, of pipelining (commands per read) and of slow commands."""
        engine = self.engine
        statistics = engine.statistics
        commands_us: i64 = 0
        requested = engine.commands.requested()
        for i in range(i64(len(requested))):
            commands_us += requested[i].total_us
        cycles = statistics.cycles.rate()
        info_fields[b"eventloop_cycles"] = statistics.loop_cycles
        info_fields[b"eventloop_cycles_with_clients_processing"] = statistics.cycles_with_commands
        info_fields[b"eventloop_duration_sum"] = statistics.loop_us
        info_fields[b"eventloop_duration_cmd_sum"] = max(0, commands_us - int(statistics.nested_us))
        info_fields[b"instantaneous_eventloop_cycles_per_sec"] = cycles
        info_fields[b"instantaneous_eventloop_duration_usec"] = statistics.cycles_us.rate() // max(1, cycles)
        if not engine.limits.compat.redis_88:
            return
        reads, commands = int(statistics.reads_processed), int(statistics.commands_processed)
        info_fields[b"total_client_processing_events"] = info_fields[b"avg_pipeline_length_cnt"] = reads
        info_fields[b"avg_pipeline_length_sum"] = commands
        info_fields[b"avg_pipeline_length"] = ratio(commands, reads)
        slow_count = slow_us = slowest_us = 0
        for count, total_us, longest_us in engine.logs.slow_totals.values():
            slow_count += count
            slow_us += total_us
            slowest_us = max(slowest_us, longest_us)
        info_fields[b"slowlog_commands_count"] = slow_count
        info_fields[b"slowlog_commands_time_ms_sum"] = ratio(slow_us, 1000)
        info_fields[b"slowlog_commands_time_ms_max"] = ratio(slowest_us, 1000)

    def add_counters(self, info_fields: InfoFields) -> None:
        engine = self.engine
        state, statistics, compat = engine.state, engine.statistics, engine.limits.compat
        tracking, denials = engine.tracking, engine.acl.log.denials
        info_fields[b"evicted_scripts"] = engine.scripts.evicted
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
        expiring_sets = engine.keyspace.expiring_sets()
        if expiring_sets > 0:
            info_fields[b"gossamer_expiring_sets"] = expiring_sets
        info_fields[b"slave_expires_tracked_keys"] = engine.own_expiring.count()
        if state.expired_fields > 0 or compat.expires_fields:
            info_fields[b"expired_fields"] = info_fields[b"expired_subkeys"] = state.expired_fields
        info_fields[b"expired_keys_active"] = state.expired_keys_active
        info_fields[b"expired_subkeys_active"] = state.expired_fields_active
        info_fields[b"expired_keys_with_volatile_items_stale_perc"] = ratio(state.stale_hashes_percent, 1.0)
        info_fields[b"expired_stale_perc"] = ratio(state.expired_stale_percent, 1.0)
        info_fields[b"expired_time_cap_reached_count"] = state.expired_time_cap_reached
        info_fields[b"evicted_keys"] = state.evicted_keys
        protected = self.engine.keyspace.protected_keys()
        if protected > 0 or state.limits.compat.redis_812:
            info_fields[b"blessed_keys"] = protected
        info_fields[b"active_defrag_hits"] = state.defrag_hits
        info_fields[b"active_defrag_misses"] = state.defrag_misses
        info_fields[b"total_active_defrag_time"] = state.defrag_us // 1000
        info_fields[b"dump_payload_sanitizations"] = state.payloads_sanitized
        info_fields[b"evicted_clients"] = statistics.evicted_clients
        info_fields[b"total_forks"] = statistics.forks
        info_fields[b"latest_fork_usec"] = statistics.latest_fork_us
        info_fields[b"keyspace_hits"] = state.hits
        info_fields[b"keyspace_misses"] = state.misses
        if state.weighted is not None:
            info_fields[b"keyspace_misses_evicted"] = state.evicted_misses
        info_fields[b"pubsub_channels"] = len(engine.pubsub.channels)
        info_fields[b"pubsub_patterns"] = len(engine.pubsub.patterns)
        info_fields[b"pubsubshard_channels"] = len(engine.pubsub.shard_channels)
        info_fields[b"tracking_total_keys"] = len(tracking.table)
        info_fields[b"tracking_total_items"] = tracking.items
        info_fields[b"tracking_total_prefixes"] = len(tracking.prefixes)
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


def largest(current: i64, earlier: list[int]) -> int:
    found = int(current)
    for each in earlier:
        found = max(found, each)
    return found


def write_count(out: BytesWriter, label: bytes, count: i64) -> None:
    out.write(label)
    write_decimal(out, count)


def write_commandstats(out: BytesWriter, engine: Engine) -> None:
    for command in engine.commands.requested():
        if not (command.calls or command.rejected_calls or command.failed_calls):
            continue
        out.write(b"cmdstat_")
        out.write(command.full_name)
        write_count(out, b":calls=", command.calls)
        write_count(out, b",usec=", command.total_us)
        out.write(b",usec_per_call=")
        write_fixed(out, float(command.total_us) / float(command.calls) if command.calls else 0.0, 2)
        write_count(out, b",rejected_calls=", command.rejected_calls)
        write_count(out, b",failed_calls=", command.failed_calls)
        if engine.limits.compat.commandstats_slowlog and command.full_name in engine.logs.slow_totals:
            count, total_us, longest_us = engine.logs.slow_totals[command.full_name]
            write_count(out, b",slowlog_count=", count)
            out.write(b",slowlog_time_ms_sum=" + ratio(total_us, 1000))
            out.write(b",slowlog_time_ms_max=" + ratio(longest_us, 1000))
        out.write(b"\r\n")


def write_latencystats(out: BytesWriter, engine: Engine) -> None:
    percentiles = engine.config.percentiles()
    labels = [b"p%g=" % percentile for percentile in percentiles]
    for command in engine.commands.requested():
        if len(command.histogram) == 0:
            continue
        out.write(b"latency_percentiles_usec_")
        out.write(command.full_name)
        out.write(b":")
        calls: i64 = measured_calls(command)
        for i in range(len(labels)):
            if i > 0:
                out.write(b",")
            write_count(out, labels[i], percentile_us(command, calls, percentiles[i]))
            out.write(b".000")
        out.write(b"\r\n")


def write_keyspace(out: BytesWriter, engine: Engine) -> None:
    """One line per non-empty database."""
    compat = engine.limits.compat
    for database in engine.keyspace.databases:
        if database.size() > 0:
            write_count(out, b"db", database.index)
            write_count(out, b":keys=", database.size())
            write_count(out, b",expires=", database.expiring())
            write_count(out, b",avg_ttl=", database.average_ttl_ms())
            hashes = database.timed_hashes.count()
            if hashes > 0 or compat.expires_fields:
                label = b",keys_with_volatile_items=" if compat.counts_volatile_items else b",subexpiry="
                write_count(out, label, hashes)
            out.write(b"\r\n")


def write_section(out: BytesWriter, engine: Engine, section: bytes, info_fields: InfoFields) -> None:
    """Append the lines of one section, without its header."""
    if section == b"commandstats":
        write_commandstats(out, engine)
    elif section == b"latencystats":
        write_latencystats(out, engine)
    elif section == b"errorstats":
        for word in sorted(engine.statistics.errors):
            code = one_line(word.translate(SAFE_IN_INFO), b"_")
            write_count(out, b"errorstat_%b:count=" % code, engine.statistics.errors[word])
            out.write(b"\r\n")
    elif section == b"keyspace":
        write_keyspace(out, engine)
    elif section == b"modules":
        for name, version in engine.module_versions.items():
            out.write(b"module:name=")
            out.write(name)
            write_count(out, b",ver=", version)
            out.write(b",api=1,filters=0,usedby=[],using=[],options=[]\r\n")
    elif section == b"keysizes":
        out.write(engine.key_sizes.text())
    elif section == b"cluster_info" and engine.backends.cluster is not None:
        for line in engine.backends.cluster.info_text().splitlines():
            out.write(line + b"\r\n")
    else:
        info_fields.write_section(out, section, engine.limits.compat)


@final
class Section:
    """A section's name, bit and header, and the releases that have it."""

    def __init__(self, name: bytes) -> None:
        self.name: bytes = name
        self.bit: i64 = SECTION_BITS[name]
        self.header: bytes = b"# " + TITLES.get(name, name.capitalize()) + b"\r\n"
        self.marks: str = SECTION_MARKS.get(name, "")


ORDER: Final = [Section(name) for name in SECTION_BITS]
DEFAULT_SECTIONS: Final[i64] = sum([SECTION_BITS[name] for name in DEFAULT])
# `all` and `everything` differ only in module sections.
MOST_SECTIONS: Final[i64] = sum([bit for name, bit in SECTION_BITS.items() if name not in NOT_IN_ALL])
SELECTED_BY: Final = {
    **SECTION_BITS,
    b"default": int(DEFAULT_SECTIONS),
    b"all": int(MOST_SECTIONS),
    b"everything": int(MOST_SECTIONS),
}


def info_text(engine: Engine, argv: list[bytes]) -> bytes:
    """The complete reply to an INFO request. Unknown section names are ignored."""
    sections: i64 = DEFAULT_SECTIONS if len(argv) == 1 else i64(0)
    may_name_module = False
    for i in range(1, len(argv)):
        word = argv[i] if argv[i] in SELECTED_BY else argv[i].lower()
        selected = SELECTED_BY.get(word)
        if selected is not None:
            sections |= selected
        if selected is None or word == b"modules" or word == b"everything":
            may_name_module = True
    info_fields = engine.backends.info_fields(sections)
    out = BytesWriter()
    for section in ORDER:
        if sections & section.bit and (not section.marks or engine.limits.compat.has(section.marks)):
            if len(out) > 0:
                out.write(b"\r\n")
            out.write(section.header)
            write_section(out, engine, section.name, info_fields)
    if may_name_module and engine.module_versions:
        for text in module_sections(engine, [each.lower() for each in argv[1:]]):
            out.write(b"\r\n" + text if len(out) > 0 else text)
    return out.getvalue()


def module_sections(engine: Engine, words: list[bytes]) -> list[bytes]:
    """The sections of modules. A field belongs to the section named by its first word."""
    wants_all = b"modules" in words or b"everything" in words
    modules = engine.keyspace.modules
    fields: dict[str, int | str] = {  # always shown: Gossamer's command-line tools read these two
        "search_number_of_indexes": 0,
        "search_aux_types": len(modules.aux()) + len(modules.opaque_aux),
    }
    shards = engine.backends.shards
    if shards is not None:
        fields["search_across_shards"] = int(shards.includes_all_nodes())
    for state in modules.current():
        fields.update(state.info())
    sections: dict[bytes, bytes] = {}
    for field, value in fields.items():
        name = field.partition("_")[0].encode()
        if wants_all or name in words:
            sections[name] = sections.get(name, b"# %b\r\n" % name) + f"{field}:{value}\r\n".encode()
    return list(sections.values())


def info(client: Caller, argv: list[bytes]) -> None:
    """The section `group-files` reads files and names users, so it must be named, by a user with CONFIG GET."""
    text = info_text(client.engine, argv)
    listener = client.engine.shared_changes.listener
    if listener is not None and b"group-files" in [each.lower() for each in argv]:
        if client.user.may_run(b"config|get"):
            text += (b"\r\n" if text else b"") + listener.file_report()
    client.reply.verbatim(b"txt", text)


COMMANDS: Final = (
    Command(
        b"info", info, -1, "loading stale", "slow dangerous",
        tips=(b"nondeterministic_output", b"request_policy:all_shards", b"response_policy:special"),
    ),
)  # fmt: skip

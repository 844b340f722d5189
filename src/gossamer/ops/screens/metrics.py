"""Writes the monitor's statistics for Prometheus, with the metric names of redis_exporter, which dashboards use.

Owns the names. Every server metric has the labels `instance` and `node` (the server's address), `system`, `shard`
and `role`. Prometheus replaces our `instance` with its own, unless the job has `honor_labels: true`. Must not
know HTTP.
"""

from __future__ import annotations

from typing import Final

from gossamer.base.info import subfields
from gossamer.ops.common.console import printable
from gossamer.ops.common.group_links import survives_failure
from gossamer.ops.diagnosis.finding import SEVERITIES
from gossamer.ops.sampling.certificates import expiries
from gossamer.ops.sampling.rows import Row
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, SENTINEL, NodeSample, number_of
from gossamer.ops.sampling.standby_view import Status, statuses
from gossamer.ops.screens.readings import Reading

Labels = dict[str, str]


def names(text: str) -> dict[str, str]:
    """Parse words like `field=name` or `name` into a dictionary by field."""
    return {word.partition("=")[0]: word.partition("=")[2] or word for word in text.split()}


# Field of INFO -> metric name without "redis_". Other fields are not exported.
GAUGES: Final = names(
    """
    uptime_in_seconds process_id io_threads_active hz configured_hz
    connected_clients blocked_clients maxclients=max_clients tracking_clients clients_in_timeout_table pubsub_clients
    watching_clients total_watched_keys total_blocking_keys total_blocking_keys_on_nokey
    client_recent_max_output_buffer=client_recent_max_output_buffer_bytes
    client_recent_max_input_buffer=client_recent_max_input_buffer_bytes
    allocator_active=allocator_active_bytes allocator_allocated=allocator_allocated_bytes
    allocator_resident=allocator_resident_bytes allocator_frag_ratio allocator_frag_bytes allocator_rss_ratio
    allocator_rss_bytes used_memory=memory_used_bytes used_memory_rss=memory_used_rss_bytes
    used_memory_peak=memory_used_peak_bytes used_memory_lua=memory_used_lua_bytes
    used_memory_overhead=memory_used_overhead_bytes used_memory_startup=memory_used_startup_bytes
    used_memory_dataset=memory_used_dataset_bytes used_memory_scripts=memory_used_scripts_bytes
    used_memory_functions=memory_used_functions_bytes number_of_cached_scripts number_of_functions number_of_libraries
    maxmemory=memory_max_bytes mem_fragmentation_ratio mem_fragmentation_bytes mem_clients_slaves mem_clients_normal
    mem_cluster_links=mem_cluster_links_bytes mem_aof_buffer=mem_aof_buffer_bytes
    mem_replication_backlog=mem_replication_backlog_bytes mem_not_counted_for_evict=mem_not_counted_for_eviction_bytes
    mem_total_replication_buffers=mem_total_replication_buffers_bytes lazyfree_pending_objects lazyfreed_objects
    active_defrag_running expired_stale_perc=expired_stale_percentage
    loading=loading_dump_file async_loading rdb_changes_since_last_save rdb_bgsave_in_progress
    rdb_last_save_time=rdb_last_save_timestamp_seconds rdb_last_bgsave_status
    rdb_last_bgsave_time_sec=rdb_last_bgsave_duration_sec rdb_current_bgsave_time_sec=rdb_current_bgsave_duration_sec
    rdb_saves=rdb_saves_total rdb_last_cow_size=rdb_last_cow_size_bytes aof_enabled aof_rewrite_in_progress
    aof_rewrite_scheduled aof_last_rewrite_time_sec=aof_last_rewrite_duration_sec
    aof_current_rewrite_time_sec=aof_current_rewrite_duration_sec aof_last_cow_size=aof_last_cow_size_bytes
    aof_current_size=aof_current_size_bytes aof_base_size=aof_base_size_bytes aof_pending_rewrite aof_buffer_length
    aof_pending_bio_fsync aof_delayed_fsync aof_last_bgrewrite_status aof_last_write_status module_fork_in_progress
    pubsub_channels pubsub_patterns pubsubshard_channels latest_fork_usec tracking_total_keys tracking_total_items
    tracking_total_prefixes migrate_cached_sockets=migrate_cached_sockets_total
    connected_slaves repl_backlog_size=replication_backlog_bytes repl_backlog_active=repl_backlog_is_active
    repl_backlog_first_byte_offset repl_backlog_histlen=repl_backlog_history_bytes master_repl_offset
    second_repl_offset slave_expires_tracked_keys slave_priority sync_full=replica_resyncs_full
    sync_partial_ok=replica_partial_resync_accepted sync_partial_err=replica_partial_resync_denied
    cluster_enabled cluster_state cluster_slots_assigned cluster_slots_ok cluster_slots_pfail cluster_slots_fail
    cluster_known_nodes cluster_size cluster_current_epoch cluster_my_epoch
    cluster_stats_messages_sent=cluster_messages_sent_total
    cluster_stats_messages_received=cluster_messages_received_total
    sentinel_masters sentinel_tilt sentinel_running_scripts sentinel_scripts_queue_length
    sentinel_simulate_failure_flags slowlog_length replica_diverged
    quorum_is_member quorum_term quorum_members quorum_members_online quorum_failures_tolerated quorum_commit_offset
    quorum_commit_lag_bytes repl_backlog_disk_bytes repl_backlog_disk_limit=repl_backlog_disk_limit_bytes
    used_memory_uncompressed=memory_used_uncompressed_bytes compressed_keys
    """
)
COUNTERS: Final = names(
    """
    total_connections_received=connections_received_total total_commands_processed=commands_processed_total
    rejected_connections=rejected_connections_total total_net_input_bytes=net_input_bytes_total
    total_net_output_bytes=net_output_bytes_total total_net_repl_input_bytes=net_repl_input_bytes_total
    total_net_repl_output_bytes=net_repl_output_bytes_total expired_subkeys=expired_subkeys_total
    expired_keys=expired_keys_total expired_time_cap_reached_count=expired_time_cap_reached_total
    expire_cycle_cpu_milliseconds=expire_cycle_cpu_time_ms_total evicted_keys=evicted_keys_total
    evicted_clients=evicted_clients_total total_eviction_exceeded_time=eviction_exceeded_time_ms_total
    keyspace_hits=keyspace_hits_total keyspace_misses=keyspace_misses_total eventloop_cycles=eventloop_cycles_total
    eventloop_duration_sum=eventloop_duration_sum_usec_total
    eventloop_duration_cmd_sum=eventloop_duration_cmd_sum_usec_total used_cpu_sys=cpu_sys_seconds_total
    used_cpu_user=cpu_user_seconds_total used_cpu_sys_children=cpu_sys_children_seconds_total
    used_cpu_user_children=cpu_user_children_seconds_total
    used_cpu_sys_main_thread=cpu_sys_main_thread_seconds_total
    used_cpu_user_main_thread=cpu_user_main_thread_seconds_total unexpected_error_replies total_error_replies
    dump_payload_sanitizations total_reads_processed total_writes_processed io_threaded_reads_processed
    io_threaded_writes_processed acl_access_denied_auth=acl_access_denied_auth_total
    acl_access_denied_cmd=acl_access_denied_cmd_total acl_access_denied_key=acl_access_denied_key_total
    acl_access_denied_channel=acl_access_denied_channel_total keyspace_misses_evicted=keyspace_misses_evicted_total
    """
)
WORDS: Final = {"ok": 1.0, "up": 1.0, "err": 0.0, "fail": 0.0, "down": 0.0}
COUNTED: Final = frozenset(
    (*COUNTERS.values(), "commands_total", "commands_duration_seconds_total", "commands_failed_calls_total")
    + ("commands_rejected_calls_total", "errors_total")
)
LINK_FIELDS: Final = ("master_last_io_seconds_ago", "master_sync_in_progress", "slave_repl_offset")
HELP: Final = {
    **{name: f"The server's field {field}" for field, name in (GAUGES | COUNTERS).items()},
    **{field: f"The replica's field {field}" for field in LINK_FIELDS},
    "monitor_up": "1 while the monitor runs",
    "up": "Whether the server has answered",
    "slowlog_length": "Entries in the slow log",
    "cluster_slots_uncovered": "Slots that no primary serves",
    "alert": "1 while the alert is shown",
    "alert_since_timestamp_seconds": "When the alert began, or was first seen",
    "alerts": "Current alerts",
    "standby_info": "The site's role and state, as labels",
    "standby_healthy": "Whether the site has no problem",
    "standby_lag_seconds": "How far the standby is behind",
    "standby_complete_until_timestamp_seconds": "The time up to which the standby has all writes",
    "db_keys": "Keys in the database",
    "db_keys_expiring": "Keys with a TTL in the database",
    "db_avg_ttl_seconds": "The estimated mean TTL of those keys that have one",
    "commands_total": "Calls of the command",
    "commands_duration_seconds_total": "Time spent in the command",
    "commands_rejected_calls_total": "Calls that were refused before they ran",
    "commands_failed_calls_total": "Calls that failed while they ran",
    "latency_percentiles_usec": "Percentiles of the command's duration, in microseconds",
    "errors_total": "Error replies with the code",
    "connected_slave_offset_bytes": "The offset that the replica has acknowledged",
    "connected_slave_lag_seconds": "Time since the replica's last acknowledgment",
    "sentinel_master_status": "Whether the Sentinel considers the primary up",
    "sentinel_master_slaves": "Replicas that the Sentinel knows",
    "sentinel_master_sentinels": "Sentinels that the Sentinel knows, including itself",
    "start_time_seconds": "When the server started",
    "exporter_last_scrape_duration_seconds": "How long the server took to answer the monitor",
    "instance_info": "The server's version, mode and role, as labels",
    "latest_fork_seconds": "The duration of the last fork",
    "certificate_expiry_timestamp_seconds": "When the certificate expires",
    "quorum_commit_lag_seconds": "How far the commits are behind the writes",
    "quorum_serving": "Whether the quorum's primary accepts writes",
    "group_link_up": "Whether this member can open a new connection to the other",
    "group_survives_failure": "Whether the group could elect a primary after the loss of any one member",
    "config_maxclients": "The setting maxclients",
    "config_maxmemory": "The setting maxmemory, in bytes",
    "master_link_up": "Whether the replica is connected to its primary",
    "slave_info": "The replica's primary, as labels",
    "replica_lag_bytes": "How far the replica is behind its primary",
}


class Exposition:
    """Metrics by name, in the text format of Prometheus."""

    def __init__(self) -> None:
        self.lines: dict[str, dict[str, str]] = {}  # by name, then by labels

    def add(self, name: str, labels: Labels, value: float | None, divisor: float = 1) -> None:
        """An unknown value has no line. Of two with the same labels the first counts: Prometheus refuses both."""
        if value is None:
            return
        value = value if divisor == 1 else value / divisor
        shown = ",".join([f'{label}="{escaped(text)}"' for label, text in labels.items()])
        number = str(int(value)) if value == int(value) else repr(value)
        self.lines.setdefault(name, {}).setdefault(shown, f"redis_{name}{{{shown}}} {number}\n")

    def text(self) -> str:
        parts = []
        for name, lines in self.lines.items():
            kind = "counter" if name in COUNTED else "gauge"
            parts.append(f"# HELP redis_{name} {HELP[name]}.\n")
            parts.append(f"# TYPE redis_{name} {kind}\n{''.join(lines.values())}")
        return "".join(parts)


def escaped(text: str) -> str:
    shown = text if text.isprintable() else printable(text)
    return shown.replace("\\", "\\\\").replace('"', '\\"')


def exposition(reading: Reading) -> str:
    """The complete answer to a scrape."""
    metrics = Exposition()
    # This one has no labels, so Prometheus sets its `instance` to the monitor's address, as for its own `up`.
    metrics.add("monitor_up", {}, 1)
    for node, row in zip(reading.sample.nodes, reading.rows, strict=True):
        labels = {
            "instance": node.address,
            "node": node.address,
            "system": node.system,
            "shard": str(node.shard),
            "role": node.role,
        }
        metrics.add("up", labels, 1 if node.fields else 0)
        if node.fields:
            add_fields(metrics, node, labels)
            add_server(metrics, node, row, labels)
            if node.status.quorum.is_self_electing:
                add_member(metrics, node, reading.sample.nodes, labels)
    for system in reading.sample.systems:
        metrics.add("cluster_slots_uncovered", {"system": system.name}, system.uncovered_slots)
    for name, status in statuses(reading.sample).items():
        add_site(metrics, status, {"system": name})
    for alert in reading.alerts:
        where = {"kind": alert.kind, "severity": alert.severity, "where": alert.where}
        metrics.add("alert", where, 1)
        metrics.add("alert_since_timestamp_seconds", where, round(alert.since))
    for severity in SEVERITIES:
        metrics.add(
            "alerts", {"severity": severity}, sum(each.severity == severity for each in reading.alerts)
        )
    return metrics.text()


def add_member(metrics: Exposition, node: NodeSample, nodes: list[NodeSample], labels: Labels) -> None:
    """What is unknown has no series."""
    for other in node.status.quorum.nodes:
        if other.connects in ("yes", "no"):
            metrics.add("group_link_up", {**labels, "member": str(other.address)}, other.connects == "yes")
    if node.status.quorum.is_serving:
        servers = {each.address: each.status.quorum for each in nodes if each.system == node.system}
        metrics.add("group_survives_failure", labels, survives_failure(servers))


def add_site(metrics: Exposition, status: Status, labels: Labels) -> None:
    metrics.add("standby_info", {**labels, "role": status["role"], "state": status["state"]}, 1)
    metrics.add("standby_healthy", labels, not status["problems"])
    metrics.add("standby_lag_seconds", labels, status.get("lag_s"))
    metrics.add("standby_complete_until_timestamp_seconds", labels, status.get("complete_until_ms"), 1000)


def add_fields(metrics: Exposition, node: NodeSample, labels: Labels) -> None:
    """Add the fields that are one number, and the fields that contain several."""
    fields = node.fields
    if "keyspace_hits" in fields and node.info.has_keyspace:
        fields = {"db0": "keys=0,expires=0,avg_ttl=0", **fields}  # INFO omits an empty database
    for field, text in fields.items():
        name = GAUGES.get(field) or COUNTERS.get(field)
        if name is not None:
            metrics.add(name, labels, WORDS[text] if text in WORDS else number_of(text))
        elif is_numbered(field, "db"):
            add_database(metrics, subfields(text), {**labels, "db": field})
        elif field.startswith("cmdstat_"):
            add_command(metrics, subfields(text), {**labels, "cmd": field.removeprefix("cmdstat_")})
        elif field.startswith("latency_percentiles_usec_"):
            command = field.removeprefix("latency_percentiles_usec_")
            add_percentiles(metrics, subfields(text), {**labels, "cmd": command})
        elif field.startswith("errorstat_"):
            error = {**labels, "err": field.removeprefix("errorstat_")}
            metrics.add("errors_total", error, number_of(subfields(text).get("count")))
        elif node.role == PRIMARY and is_numbered(field, "slave"):
            add_replica(metrics, subfields(text), labels)
        elif node.role == SENTINEL and is_numbered(field, "master"):
            add_watched(metrics, subfields(text), labels)


def add_database(metrics: Exposition, parts: dict[str, str], labels: Labels) -> None:
    metrics.add("db_keys", labels, number_of(parts.get("keys")))
    metrics.add("db_keys_expiring", labels, number_of(parts.get("expires")))
    metrics.add("db_avg_ttl_seconds", labels, number_of(parts.get("avg_ttl")), 1000)


def add_command(metrics: Exposition, parts: dict[str, str], labels: Labels) -> None:
    metrics.add("commands_total", labels, number_of(parts.get("calls")))
    metrics.add("commands_duration_seconds_total", labels, number_of(parts.get("usec")), 1e6)
    metrics.add("commands_rejected_calls_total", labels, number_of(parts.get("rejected_calls")))
    metrics.add("commands_failed_calls_total", labels, number_of(parts.get("failed_calls")))


def add_percentiles(metrics: Exposition, parts: dict[str, str], labels: Labels) -> None:
    for percentile, time_us in parts.items():
        quantile = {**labels, "quantile": percentile.removeprefix("p")}
        metrics.add("latency_percentiles_usec", quantile, number_of(time_us))


def add_replica(metrics: Exposition, parts: dict[str, str], labels: Labels) -> None:
    replica = {**labels, **{f"slave_{name}": parts.get(name, "") for name in ("ip", "port", "state")}}
    metrics.add("connected_slave_offset_bytes", replica, number_of(parts.get("offset")))
    metrics.add("connected_slave_lag_seconds", replica, number_of(parts.get("lag")))


def is_numbered(field: str, prefix: str) -> bool:
    """Whether a field of INFO is one such as `db0`."""
    return field.startswith(prefix) and field[len(prefix) :].isdigit()


def add_watched(metrics: Exposition, parts: Labels, labels: Labels) -> None:
    """Add what a Sentinel reports about a primary that it watches."""
    watched = {**labels, "master_name": parts.get("name", ""), "master_address": parts.get("address", "")}
    status = {**watched, "master_status": parts.get("status", "")}
    metrics.add("sentinel_master_status", status, parts.get("status") == "ok")
    metrics.add("sentinel_master_slaves", watched, number_of(parts.get("slaves")))
    metrics.add("sentinel_master_sentinels", watched, number_of(parts.get("sentinels")))


def add_server(metrics: Exposition, node: NodeSample, row: Row, labels: Labels) -> None:
    """Add the metrics that combine several fields."""
    fields = node.fields
    if row.uptime_s is not None:
        metrics.add("start_time_seconds", labels, round(node.at - row.uptime_s))
    metrics.add("exporter_last_scrape_duration_seconds", labels, round(node.answer_ms / 1000, 6))
    info = {
        name: fields.get(name, "")
        for name in ("redis_version", "os", "maxmemory_policy", "tcp_port", "run_id")
    }
    mode = fields.get("redis_mode", fields.get("server_mode", ""))
    info["role"] = fields.get("role", node.role)  # master or slave, as in redis_exporter's only `role` label
    metrics.add("instance_info", {**labels, **info, "redis_mode": mode}, 1)
    if "latest_fork_usec" in fields:
        metrics.add("latest_fork_seconds", labels, node.number("latest_fork_usec"), 1e6)
    for name, expires in expiries(node).items():
        metrics.add("certificate_expiry_timestamp_seconds", {**labels, "certificate": name}, expires)
    quorum = node.status.quorum
    if quorum.state and not quorum.is_follower:
        if quorum.group:
            metrics.add("quorum_commit_lag_seconds", labels, quorum.lag_ms / 1000)
        metrics.add("quorum_serving", labels, quorum.is_serving)
    for setting in ("maxclients", "maxmemory"):
        if setting in fields:
            metrics.add(f"config_{setting}", labels, number_of(fields[setting]))
    if node.role == REPLICA:
        primary = {"master_host": fields.get("master_host", ""), "master_port": fields.get("master_port", "")}
        of_link = {**labels, **primary}
        if "master_link_status" in fields:
            metrics.add("master_link_up", of_link, node.status.is_linked)
        for name in LINK_FIELDS:
            metrics.add(name, of_link, number_of(fields.get(name)))
        metrics.add("slave_info", {**of_link, "read_only": fields.get("slave_read_only", "")}, 1)
        if row.lag_bytes is not None:
            metrics.add("replica_lag_bytes", labels, row.lag_bytes)

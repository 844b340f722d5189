"""The present values of the directives, as typed attributes for the code that reads them.

Owns: which directives the server's code reads, and their types. Config fills the attributes, and changes them with
every CONFIG SET.

To read another directive, add a line with its name, dashes written as underscores. A number has the directive's own
unit. A choice is the chosen word. A directive whose value is a list has a method of Config instead.
"""

from typing import final


@final
class Settings:
    """One attribute for each directive that code reads. The values here are replaced as soon as there is a Config.

    It is large because each such directive has an attribute.
    """

    def __init__(self) -> None:
        self.acl_pubsub_default: bytes = b""
        self.aclfile: bytes = b""
        self.acllog_max_len: int = 0
        self.active_defrag_cycle_max: int = 0
        self.active_expire_effort: int = 0
        self.always_show_logo: bool = False
        self.aof_checksum_enabled: bool = False
        self.aof_disable_auto_gc: bool = False
        self.aof_load_corrupt_tail_max_size: int = 0
        self.aof_load_skip_failed: bool = False
        self.aof_load_truncated: bool = False
        self.aof_rewrite_incremental_fsync: bool = False
        self.aof_timestamp_enabled: bool = False
        self.aof_use_rdb_preamble: bool = False
        self.appenddirname: bytes = b""
        self.appendfilename: bytes = b""
        self.appendfsync: bytes = b""
        self.appendonly: bool = False
        self.auto_aof_rewrite_min_size: int = 0
        self.auto_aof_rewrite_percentage: int = 0
        self.availability_zone: bytes = b""
        self.bind_source_addr: bytes = b""
        self.busy_reply_threshold: int = 0
        self.cluster_allow_pubsubshard_when_down: bool = False
        self.cluster_allow_reads_when_down: bool = False
        self.cluster_allow_replica_migration: bool = False
        self.cluster_announce_bus_port: int = 0
        self.cluster_announce_client_ipv4: bytes = b""
        self.cluster_announce_client_ipv6: bytes = b""
        self.cluster_announce_client_port: int = 0
        self.cluster_announce_client_tls_port: int = 0
        self.cluster_announce_hostname: bytes = b""
        self.cluster_announce_human_nodename: bytes = b""
        self.cluster_announce_ip: bytes = b""
        self.cluster_announce_port: int = 0
        self.cluster_announce_tls_port: int = 0
        self.cluster_blacklist_ttl: int = 60
        self.cluster_config_file: bytes = b""
        self.cluster_databases: int = 0
        self.cluster_enabled: bool = False
        self.cluster_link_sendbuf_limit: int = 0
        self.cluster_manual_failover_timeout: int = 0
        self.cluster_migration_barrier: int = 0
        self.cluster_node_timeout: int = 0
        self.cluster_port: int = 0
        self.cluster_preferred_endpoint_type: bytes = b""
        self.cluster_replica_no_failover: bool = False
        self.cluster_replica_validity_factor: int = 0
        self.cluster_require_full_coverage: bool = False
        self.cluster_slot_migration_handoff_max_lag_bytes: int = 0
        self.cluster_slot_migration_log_max_len: int = 0
        self.cluster_slot_migration_write_pause_timeout: int = 0
        self.cluster_slot_stats_enabled: bool = False
        self.cluster_voters: bytes = b""
        self.commandlog_large_reply_max_len: int = 0
        self.commandlog_large_request_max_len: int = 0
        self.commandlog_reply_larger_than: int = 0
        self.commandlog_request_larger_than: int = 0
        self.compat: bytes = b""
        self.crash_log_enabled: bool = False
        self.daemonize: bool = False
        self.databases: int = 0
        self.dbfilename: bytes = b""
        self.dir: bytes = b""
        self.extended_redis_compatibility: bool = False
        self.import_mode: bool = False
        self.hide_user_data_from_log: bool = False
        self.hz: int = 0
        self.latency_monitor_threshold: int = 0
        self.latency_tracking: bool = False
        self.loading_process_events_interval_bytes: int = 0
        self.log_format: bytes = b""
        self.log_timestamp_format: bytes = b""
        self.logfile: bytes = b""
        self.loglevel: bytes = b""
        self.maxclients: int = 0
        self.maxmemory: int = 0
        self.maxmemory_clients: int = 0
        self.maxmemory_policy: bytes = b""
        self.min_replicas_max_lag: int = 0
        self.min_replicas_to_write: int = 0
        self.no_appendfsync_on_rewrite: bool = False
        self.notify_keyspace_events: int = 0
        self.oom_score_adj: bytes = b""
        self.pidfile: bytes = b""
        self.port: int = 0
        self.proc_title_template: bytes = b""
        self.propagation_error_behavior: bytes = b""
        self.protected_mode: bool = False
        self.rdb_del_sync_files: bool = False
        self.rdb_save_incremental_fsync: bool = False
        self.rdb_version: int = 0
        self.rdbchecksum: bool = False
        self.rdbcompression: bool = False
        self.repl_backlog_size: int = 0
        self.repl_backlog_ttl: int = 0
        self.repl_diskless_load: bytes = b""
        self.repl_diskless_sync: bool = False
        self.repl_diskless_sync_delay: int = 0
        self.repl_diskless_sync_max_replicas: int = 0
        self.repl_ping_replica_period: int = 0
        self.repl_timeout: int = 0
        self.replica_announce_ip: bytes = b""
        self.replica_announce_port: int = 0
        self.replica_announced: bool = False
        self.replica_ignore_disk_write_errors: bool = False
        self.replica_ignore_maxmemory: bool = False
        self.replica_priority: int = 0
        self.replica_read_only: bool = False
        self.replica_serve_stale_data: bool = False
        self.requirepass: bytes = b""
        self.safe_start_guard: bool = False
        self.safe_start_delay: int = 0
        self.safe_start_replicas: int = 0
        self.set_proc_title: bool = False
        self.shutdown_timeout: int = 0
        self.slowlog_entry_max_argc: int = 32
        self.slowlog_entry_max_string_len: int = 128
        self.slot_migration_max_failover_repl_bytes: int = 0
        self.slowlog_log_slower_than: int = 0
        self.slowlog_max_len: int = 0
        self.stop_writes_on_bgsave_error: bool = False
        self.supervised: bytes = b""
        self.syslog_enabled: bool = False
        self.syslog_facility: bytes = b""
        self.syslog_ident: bytes = b""
        self.tcp_backlog: int = 0
        self.tcp_keepalive: int = 0
        self.timeout: int = 0
        self.tls_auth_clients: bytes = b""
        self.tls_auth_clients_user: bytes = b""
        self.tls_auto_reload_interval: int = 0
        self.tls_ca_cert_dir: bytes = b""
        self.tls_ca_cert_file: bytes = b""
        self.tls_ciphers: bytes = b""
        self.tls_ciphersuites: bytes = b""
        self.tls_client_cert_file: bytes = b""
        self.tls_cluster: bool = False
        self.tls_dh_params_file: bytes = b""
        self.tls_port: int = 0
        self.tls_prefer_server_ciphers: bool = False
        self.tls_protocols: bytes = b""
        self.tls_replication: bool = False
        self.tls_session_caching: bool = False
        self.tracking_table_max_keys: int = 0
        self.unixsocket: bytes = b""
        self.unixsocketgroup: bytes = b""
        self.unixsocketperm: int = 0
        self.watchdog_period: int = 0

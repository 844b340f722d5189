"""The INFO fields: names, order, defaults and releases. A value provided by a subsystem replaces the default.

One line per field: `name default [versions]`, where `versions` is a name from base/compat.py. A default of `-`
means that the field is shown only if a value is provided.
"""

from typing import Final

from gossamer.base.compat import Compat

SECTIONS: Final = {
    b"server": """
        redis_version -
        server_name - valkey
        valkey_version - valkey
        valkey_release_stage ga valkey_91
        gossamer_version -
        gossamer_compiled -
        redis_git_sha1 00000000
        redis_git_dirty 0
        redis_build_id -
        redis_mode -
        server_mode -
        os -
        arch_bits 64
        monotonic_clock -
        multiplexing_api -
        atomicvar_api none redis
        gcc_version 0.0.0
        process_id -
        process_supervised no
        run_id -
        tcp_port -
        server_time_usec -
        uptime_in_seconds -
        uptime_in_days -
        hz -
        configured_hz -
        clients_hz - valkey_91
        lru_clock -
        executable -
        config_file -
        io_threads_active 0
        availability_zone - valkey
        shutdown_in_milliseconds -
        listener0 - since_72
        listener1 - since_72
        listener2 - since_72""",
    b"tls": """
        tls_server_cert_serial none
        tls_server_cert_expires_in_seconds 0
        tls_client_cert_serial none
        tls_client_cert_expires_in_seconds 0
        tls_ca_cert_serial none
        tls_ca_cert_expires_in_seconds 0""",
    b"clients": """
        connected_clients -
        cluster_connections 0
        maxclients -
        client_recent_max_input_buffer 0
        client_recent_max_output_buffer 0
        blocked_clients -
        tracking_clients 0
        pubsub_clients - since_74
        watching_clients - since_74
        clients_in_timeout_table -
        active_clients - redis_88
        total_watched_keys - since_74
        total_blocking_keys - since_72
        total_blocking_keys_on_nokey 0 since_72
        paused_reason - valkey_91
        paused_actions - valkey_91
        paused_timeout_milliseconds - valkey_91""",
    b"memory": """
        used_memory -
        used_memory_human -
        used_memory_rss -
        used_memory_rss_human -
        used_memory_peak -
        used_memory_peak_human -
        used_memory_peak_time - redis_88
        used_memory_peak_perc -
        used_memory_overhead -
        used_memory_startup -
        used_memory_dataset -
        used_memory_dataset_perc -
        allocator_allocated -
        allocator_active -
        allocator_resident -
        allocator_muzzy 0 since_74
        total_system_memory -
        total_system_memory_human -
        used_memory_lua 0
        used_memory_vm_eval 0
        used_memory_lua_human 0B
        used_memory_scripts_eval 0
        number_of_cached_scripts 0
        number_of_functions 0
        number_of_libraries 0
        used_memory_vm_functions 0
        used_memory_vm_total 0
        used_memory_vm_total_human 0B
        used_memory_functions 0
        used_memory_scripts 0
        used_memory_scripts_human 0B
        maxmemory -
        maxmemory_human -
        maxmemory_policy -
        allocator_frag_ratio 1.00
        allocator_frag_bytes 0
        allocator_rss_ratio 1.00
        allocator_rss_bytes 0
        rss_overhead_ratio 1.00
        rss_overhead_bytes 0
        mem_fragmentation_ratio -
        mem_fragmentation_bytes -
        mem_not_counted_for_evict 0
        mem_replication_backlog 0
        mem_total_replication_buffers 0
        mem_replicas_repl_buffer 0 valkey_91
        mem_replica_full_sync_buffer 0 redis_88
        mem_clients_slaves 0
        mem_clients_normal -
        mem_clients_normal_shared 0 redis_88
        mem_clients_normal_unshared - redis_88
        mem_cluster_slot_migration_output_buffer 0 redis_88
        mem_cluster_slot_migration_input_buffer 0 redis_88
        mem_cluster_slot_migration_input_buffer_peak 0 redis_88
        mem_cluster_links 0
        mem_cluster_slot_import 0 valkey_91
        mem_cluster_slot_export 0 valkey_91
        mem_aof_buffer 0
        mem_allocator -
        mem_overhead_db_hashtable_rehashing 0 since_74
        active_defrag_running 0
        lazyfree_pending_objects -
        lazyfreed_objects -
        value_compression -
        used_memory_uncompressed -
        used_memory_uncompressed_human -
        compressed_keys -
        compression_dictionaries -
        compression_pending_bytes -
        compression_cache_bytes -
        compression_in_progress -""",
    b"persistence": """
        loading 0
        async_loading 0
        current_cow_peak 0
        current_cow_size 0
        current_cow_size_age 0
        current_fork_perc 0.00
        current_save_keys_processed 0
        current_save_keys_total 0
        rdb_changes_since_last_save -
        rdb_bgsave_in_progress 0
        rdb_last_save_time -
        rdb_last_bgsave_status ok
        rdb_last_bgsave_time_sec -1
        rdb_current_bgsave_time_sec -1
        rdb_current_bgsave_type -
        rdb_last_bgsave_type -
        rdb_saves 0
        rdb_saves_consecutive_failures 0 redis_88
        rdb_last_cow_size 0
        rdb_last_load_keys_expired 0
        rdb_last_load_keys_loaded 0
        rdb_last_load_warning -
        rdb_shutdown_run_id -
        rdb_unusable_indexes -
        aof_enabled 0
        aof_rewrite_in_progress 0
        aof_rewrite_scheduled 0
        aof_last_rewrite_time_sec -1
        aof_current_rewrite_time_sec -1
        aof_last_bgrewrite_status ok
        aof_current_rewrite_type -
        aof_last_rewrite_type -
        aof_rewrites 0
        aof_rewrites_consecutive_failures 0
        aof_last_write_status ok
        aof_last_cow_size 0
        module_fork_in_progress 0
        module_fork_last_cow_size 0
        slot_migration_fork_in_progress 0 valkey_91
        aof_current_size -
        aof_base_size -
        aof_pending_rewrite -
        aof_buffer_length -
        aof_pending_bio_fsync -
        aof_delayed_fsync -
        loading_start_time -
        loading_total_bytes -
        loading_rdb_used_mem -
        loading_loaded_bytes -
        loading_loaded_perc -
        loading_eta_seconds -""",
    b"threads": """
        io_thread_* -""",
    b"stats": """
        total_connections_received -
        total_commands_processed -
        instantaneous_ops_per_sec -
        total_net_input_bytes -
        total_net_output_bytes -
        total_net_repl_input_bytes -
        total_net_repl_output_bytes -
        total_net_cluster_slot_import_bytes 0 valkey_91
        total_net_cluster_slot_export_bytes 0 valkey_91
        instantaneous_input_kbps -
        instantaneous_output_kbps -
        instantaneous_input_repl_kbps -
        instantaneous_output_repl_kbps -
        rejected_connections -
        sync_full 0
        sync_partial_ok 0
        sync_partial_err 0
        expired_subkeys - redis
        expired_subkeys_active - redis_88
        expired_keys -
        expired_keys_active - redis_88
        expired_fields - valkey
        expired_stale_perc -
        expired_keys_with_volatile_items_stale_perc - valkey_91
        expired_time_cap_reached_count -
        expire_cycle_cpu_milliseconds 0
        evicted_keys -
        blessed_keys -
        evicted_clients 0
        evicted_scripts 0 since_74
        total_eviction_exceeded_time 0
        current_eviction_exceeded_time 0
        keyspace_hits -
        keyspace_misses -
        keyspace_misses_evicted -
        pubsub_channels -
        pubsub_patterns -
        pubsubshard_channels -
        latest_fork_usec 0
        total_forks 0
        migrate_cached_sockets 0
        slave_expires_tracked_keys 0
        active_defrag_hits 0
        active_defrag_misses 0
        active_defrag_key_hits 0
        active_defrag_key_misses 0
        total_active_defrag_time 0
        current_active_defrag_time 0
        tracking_total_keys 0
        tracking_total_items 0
        tracking_total_prefixes 0
        gossamer_newer_data -
        gossamer_expiring_sets -
        unexpected_error_replies 0
        total_error_replies -
        dump_payload_sanitizations -
        total_reads_processed -
        total_writes_processed -
        io_threaded_reads_processed 0
        io_threaded_writes_processed 0
        io_threaded_freed_objects 0 valkey
        io_threaded_accept_processed 0 valkey_91
        io_threaded_poll_processed 0 valkey
        io_threaded_total_prefetch_batches 0 valkey|redis_88
        io_threaded_total_prefetch_entries 0 valkey|redis_88
        client_query_buffer_limit_disconnections - since_72
        client_output_buffer_limit_disconnections - since_72
        reply_buffer_shrinks 0
        reply_buffer_expands 0
        eventloop_cycles - since_72
        eventloop_duration_sum 0 since_72
        eventloop_duration_cmd_sum 0 since_72
        instantaneous_eventloop_cycles_per_sec 0 since_72
        instantaneous_eventloop_duration_usec 0 since_72
        eventloop_cycles_with_clients_processing - redis_88
        total_client_processing_events - redis_88
        avg_pipeline_length_sum - redis_88
        avg_pipeline_length_cnt - redis_88
        avg_pipeline_length - redis_88
        slowlog_commands_count - redis_88
        slowlog_commands_time_ms_max - redis_88
        slowlog_commands_time_ms_sum - redis_88
        acl_access_denied_auth 0 since_72
        acl_access_denied_cmd 0 since_72
        acl_access_denied_key 0 since_72
        acl_access_denied_channel 0 since_72
        acl_access_denied_tls_cert - redis_88|valkey_91
        acl_access_denied_db - valkey_91""",
    b"replication": """
        role master
        master_host -
        master_port -
        master_link_status -
        master_last_io_seconds_ago -
        master_sync_in_progress -
        slave_read_repl_offset -
        slave_repl_offset -
        master_sync_total_bytes -
        master_sync_read_bytes -
        master_sync_left_bytes -
        master_sync_perc -
        master_sync_last_io_seconds_ago -
        master_link_down_since_seconds -
        master_sync_last_error -
        master_sync_refused -
        recovery_progress -
        replica_diverged -
        replica_diverged_reason -
        slave_priority -
        replica_priority_once_synced -
        slave_read_only -
        replica_announced -
        safe_start_state -
        safe_start_reason -
        gossamer_write_protection -
        gossamer_write_protection_unsaved -
        gossamer_role_mark -
        connected_slaves 0
        min_slaves_good_slaves -
        slave* -
        replicas_waiting_psync 0 valkey
        master_failover_state no-failover
        master_replid -
        master_replid2 0000000000000000000000000000000000000000
        master_repl_offset 0
        second_repl_offset -1
        repl_backlog_active 0
        repl_backlog_size -
        repl_backlog_first_byte_offset 0
        repl_backlog_histlen 0
        repl_backlog_disk_bytes -
        repl_backlog_disk_limit -
        repl_backlog_disk_error -
        quorum_state -
        quorum_problem -
        quorum_problem_code -
        quorum_problem_servers -
        quorum_id -
        quorum_is_member -
        quorum_is_saved -
        quorum_group -
        quorum_term -
        quorum_log_term -
        quorum_log_offset -
        quorum_commit_offset -
        quorum_commit_lag_bytes -
        quorum_commit_lag_ms -
        quorum_members -
        quorum_members_online -
        quorum_failures_tolerated -
        quorum_damaged_files -
        quorum_twin* -
        quorum_member* -
        group_name -
        group_state -
        group_address -
        group_primary -
        group_taking_over -
        group_leads_because -
        group_priority -
        group_fsync_usec -
        group_slow_disk* -
        group_survives_failure -
        group_clients_sent -
        group_clients_received -
        group_clients_waiting -
        group_refused_hosts -
        group_shared_version -
        group_shared_differing -
        group_shared_proposed -
        group_node* -""",
    b"cpu": """
        used_cpu_sys -
        used_cpu_user -
        used_cpu_sys_children -
        used_cpu_user_children -
        used_cpu_sys_main_thread -
        used_cpu_user_main_thread -
        used_active_time_main_thread - valkey_91""",
    b"hotkeys": """
        hotkeys-tracking-active -
        hotkeys-cmd-cpu-time -""",
    b"modules": "",
    b"commandstats": "",
    b"errorstats": "",
    b"latencystats": "",
    b"cluster": """
        cluster_enabled 0""",
    b"cluster_info": "",
    b"scriptingengines": """
        engines_count 1
        engines_total_used_memory -
        engines_total_memory_overhead -
        engine_0 -""",
    b"keyspace": "",
    b"keysizes": "",
    b"debug": """
        eventloop_duration_aof_sum 0
        eventloop_duration_cron_sum 0
        eventloop_duration_max 0
        eventloop_cmd_per_cycle_max 0
        allocator_allocated_lua - redis_74
        allocator_active_lua - redis_74
        allocator_resident_lua - redis_74
        allocator_frag_bytes_lua 0 redis_74
        io_threaded_reads_pending 0 valkey_91
        io_threaded_writes_pending 0 valkey_91""",
}

# The sections of plain INFO and INFO default; `all` adds the rest, except NOT_IN_ALL.
DEFAULT: Final = (
    b"server", b"clients", b"memory", b"persistence", b"stats", b"replication", b"cpu", b"modules", b"errorstats",
    b"cluster", b"keyspace", b"threads", b"hotkeys", b"keysizes",
)  # fmt: skip
NOT_IN_ALL: Final = (b"debug",)
# Sections that only some releases have, with the condition for Compat.has().
SECTION_MARKS: Final = {
    b"debug": "since_72",
    b"threads": "redis_80",
    b"keysizes": "redis_80",
    b"hotkeys": "redis_88",
    b"tls": "valkey_91",
    b"cluster_info": "valkey_91",
    b"scriptingengines": "valkey_91",
}
TITLES: Final = {
    b"cpu": b"CPU",
    b"tls": b"TLS",
    b"cluster_info": b"Cluster Info",
    b"scriptingengines": b"Scripting Engines",
}


class Field:
    """One line of the table above."""

    def __init__(self, name: bytes, default: bytes | None) -> None:
        self.name = name
        self.default = default


def fields_of(section: bytes, compat: Compat) -> list[Field]:
    """A section's fields in the emulated release, in order."""
    fields: list[Field] = []
    for line in SECTIONS[section].strip().splitlines():
        words = line.split()
        if len(words) == 2 or compat.has(words[2]):
            default = None if words[1] == "-" else words[1].encode()
            fields.append(Field(words[0].encode(), default))
    return fields


_SECTION_OF_FIELD: Final[dict[bytes, bytes]] = {}


def section_of_field(name: bytes) -> bytes:
    """The section that lists a field; empty if none does."""
    if not _SECTION_OF_FIELD:
        _SECTION_OF_FIELD.update(
            {
                line.split()[0].encode(): section
                for section, text in SECTIONS.items()
                for line in text.strip().splitlines()
            }
        )
    return _SECTION_OF_FIELD.get(name, b"")

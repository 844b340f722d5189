"""The releases that Gossamer emulates (the directive `compat`), and one table of how they differ.

A row is a behaviour and a column is a release. Code tests the behaviour (`compat.hscan_novalues`) and never
compares versions: Redis and Valkey forked after 7.2, so their releases have no common order. `since_72` stands for the
many small differences of Redis 7.0 from all later releases, and `is_valkey` only chooses the product's name.

The tables of commands, directives and INFO fields mark their entries with row names: "since_74 redis" requires
both, "redis_88|valkey" either, "!valkey_91" negates, and "" matches every release.
"""

from typing import Final, final

# The columns, oldest first within each product: name, version reported, RDB version of a DUMP payload.
RELEASES: Final = [
    ("redis:7.0", b"7.0.15", 10),
    ("redis:7.2", b"7.2.4", 11),
    ("redis:7.4", b"7.4.0", 12),
    ("redis:8.0", b"8.0.0", 12),
    ("redis:8.8", b"8.8.0", 14),
    ("redis:8.10", b"8.10.0", 15),
    ("redis:8.12", b"8.12.0", 17),
    ("valkey:8.0", b"8.0.1", 11),
    ("valkey:9.1", b"9.1.0", 80),
]


def row(cells: str, column: int) -> bool:
    """One cell of a row, in which `x` is yes and `.` is no."""
    marks = cells.split()
    assert len(marks) == len(RELEASES), "a row needs a cell for every release"
    return marks[column] == "x"


def series_of(version: str) -> list[int]:
    """The major and minor number of a version such as "7.2.4" or "8"."""
    return [int(part) for part in (version + ".0").split(".")[:2]]


@final
class Compat:
    """One emulated release.

    Valkey can itself pose as Redis (extended-redis-compatibility): HELLO, INFO's redis_mode and the name in error
    messages are then Redis's, and nothing else changes.
    """

    def __init__(self, name: str, identifies_as_redis: bool = False) -> None:
        at = [release[0] for release in RELEASES].index(name)
        self.name: str = name  # the value of the directive `compat`
        self.server: bytes = name.partition(":")[0].encode()  # HELLO's `server`
        self.version: bytes = RELEASES[at][1]
        self.dump_version: int = RELEASES[at][2]
        self.reports_valkey: bool = self.server == b"valkey" and not identifies_as_redis
        self.known_marks: dict[str, bool] = {}  # results of has()
        # fmt: off

        # Release ranges, used to mark commands, directives and INFO fields.
        #                                            7.0 7.2 7.4 8.0 8.8 .10 .12 V8  V9.1
        self.redis: bool =                      row("x   x   x   x   x   x   x   .   .", at)
        self.valkey: bool =                     row(".   .   .   .   .   .   .   x   x", at)
        self.before_72: bool =                  row("x   .   .   .   .   .   .   .   .", at)
        self.since_72: bool =                   row(".   x   x   x   x   x   x   x   x", at)
        self.since_74: bool =                   row(".   .   x   x   x   x   x   x   x", at)
        self.redis_74: bool =                   row(".   .   x   x   x   x   x   .   .", at)
        self.redis_80: bool =                   row(".   .   .   x   x   x   x   .   .", at)
        self.redis_88: bool =                   row(".   .   .   .   x   x   x   .   .", at)
        self.redis_810: bool =                  row(".   .   .   .   .   x   x   .   .", at)
        self.redis_812: bool =                  row(".   .   .   .   .   .   x   .   .", at)
        self.valkey_91: bool =                  row(".   .   .   .   .   .   .   .   x", at)

        # Names and wording.
        #                                            7.0 7.2 7.4 8.0 8.8 .10 .12 V8  V9.1
        self.is_valkey: bool =                  row(".   .   .   .   .   .   .   x   x", at)
        self.valkey_wording: bool =             row(".   .   .   .   .   .   .   x   x", at)
        self.names_missing_geo_member: bool =   row(".   .   .   .   .   .   .   .   x", at)
        self.names_refused_command: bool =      row(".   .   .   .   .   .   .   .   x", at)
        self.omits_empty_arguments: bool =      row(".   .   .   .   x   x   x   .   .", at)
        self.names_commandlog: bool =           row(".   .   .   .   .   .   .   .   x", at)

        # Search: BM25STD with b = 0.75 by default, errors for unknown fields, profiles by shard.
        self.search_of_redis_8: bool =          row(".   .   .   x   x   x   x   .   .", at)
        # Search: valkey-search's replies, errors and query defaults.
        self.search_of_valkey: bool =           row(".   .   .   .   .   .   .   x   x", at)

        # Configuration and ACL.
        #                                            7.0 7.2 7.4 8.0 8.8 .10 .12 V8  V9.1
        self.primary_directives: bool =         row(".   .   .   .   .   .   .   x   x", at)
        self.valkey_config_defaults: bool =     row(".   .   .   .   .   .   .   x   x", at)
        self.rewrites_save_on_one_line: bool =  row(".   .   .   .   .   .   .   x   x", at)
        self.refuses_empty_paths: bool =        row(".   .   .   .   .   .   .   x   x", at)
        self.sorts_config_get: bool =           row(".   .   .   .   .   .   .   .   x", at)
        self.checks_announced_names: bool =     row(".   .   .   .   x   x   x   .   .", at)
        self.acl_lists_databases: bool =        row(".   .   .   .   .   .   .   .   x", at)
        self.redacts_acl_user_names: bool =     row(".   .   x   x   x   x   x   x   x", at)
        self.authenticates_first: bool =        row(".   .   .   .   .   .   .   .   x", at)
        self.acl_load_keeps_clients: bool =     row(".   .   x   x   x   x   x   x   x", at)

        # Encodings and file formats.
        #                                            7.0 7.2 7.4 8.0 8.8 .10 .12 V8  V9.1
        self.plain_list_nodes: bool =           row(".   .   .   .   .   .   .   x   x", at)
        self.short_back_lengths: bool =         row(".   .   .   .   x   x   .   .   x", at)
        self.zset_presizes_by_length: bool =    row(".   .   .   .   .   .   .   x   x", at)
        self.bgsave_cancel: bool =              row(".   .   .   .   .   .   .   .   x", at)
        self.valkey_rdb_format: bool =          row(".   .   .   .   .   .   .   x   x", at)

        # Keys, strings and collections.
        #                                            7.0 7.2 7.4 8.0 8.8 .10 .12 V8  V9.1
        self.holds_rdb_14_data: bool =          row(".   .   .   .   x   x   x   .   .", at)
        self.names_default_ts_policy: bool =    row(".   .   .   x   x   x   x   .   .", at)
        self.lists_arrays: bool =               row(".   .   .   .   x   x   x   .   .", at)
        self.last_items_count_gaps: bool =      row(".   .   .   .   .   .   x   .   .", at)
        self.expires_fields: bool =             row(".   .   x   x   x   x   x   .   x", at)
        self.propagates_hsetex: bool =          row(".   .   .   x   x   x   x   .   x", at)
        self.hincrbyfloat_as_hsetex: bool =     row(".   .   .   .   x   x   x   .   .", at)
        self.field_options_any_order: bool =    row(".   .   .   .   x   x   x   .   .", at)
        self.valkey_field_syntax: bool =        row(".   .   .   .   .   .   .   .   x", at)
        self.field_ttl_rounds_up: bool =        row("x   x   x   x   x   x   x   x   .", at)
        self.past_field_time_is_hdel: bool =    row(".   .   x   x   x   x   x   .   .", at)
        self.past_time_is_expiry: bool =        row(".   .   .   .   .   .   .   .   x", at)
        self.getex_parses_time_first: bool =    row(".   .   .   .   .   .   .   .   x", at)
        self.set_conditions_combine: bool =     row(".   .   .   .   x   .   .   .   .", at)
        self.msetex_expire_event_first: bool =  row(".   .   .   .   x   x   x   .   .", at)
        self.propagates_msetex: bool =          row(".   .   .   .   x   x   x   .   x", at)
        self.embeds_key_in_value: bool =        row(".   .   .   .   x   x   x   .   x", at)
        self.embeds_128_bytes: bool =           row(".   .   .   .   .   .   .   .   x", at)
        self.lrem_checks_count: bool =          row(".   .   x   x   x   x   x   x   x", at)
        self.overwrite_and_field_events: bool = row(".   .   .   .   x   x   x   .   .", at)
        self.set_in_past_deletes: bool =        row(".   .   .   .   x   x   x   x   x", at)
        self.bitcount_end_optional: bool =      row(".   .   .   .   .   .   .   x   x", at)
        self.bit_range_parsed_first: bool =     row(".   .   x   x   x   x   x   x   x", at)
        self.scan_cursor_unsigned: bool =       row(".   .   x   x   x   x   x   x   x", at)
        self.scan_checks_type_name: bool =      row(".   .   .   .   .   .   .   x   x", at)
        self.scan_filters_type_first: bool =    row(".   .   .   .   .   .   .   x   x", at)
        self.hscan_novalues: bool =             row(".   .   x   x   x   x   x   x   x", at)
        self.zscan_noscores: bool =             row(".   .   .   .   .   .   .   x   x", at)
        self.sort_patterns_in_cluster: bool =   row(".   .   x   x   x   x   x   x   x", at)
        self.zrange_offset_from_end: bool =     row(".   .   .   .   .   .   .   x   x", at)
        self.restore_zero_checksum: bool =      row(".   .   .   .   x   x   x   .   .", at)
        self.refuses_rdb_version_zero: bool =   row(".   .   .   .   .   .   .   .   x", at)
        self.sort_refuses_empty_score: bool =   row(".   .   .   .   x   x   x   .   x", at)
        self.geo_shortest_coordinates: bool =   row(".   .   .   x   x   x   x   .   .", at)
        self.geo_polygons: bool =               row(".   .   .   .   .   .   .   .   x", at)
        self.aggregate_count: bool =            row(".   .   .   .   x   x   x   .   .", at)
        self.decimal_doubles_only: bool =       row(".   .   .   .   .   .   .   .   x", at)

        # Streams.
        #                                            7.0 7.2 7.4 8.0 8.8 .10 .12 V8  V9.1
        self.xread_block_in_scripts: bool =     row(".   .   x   x   x   x   x   x   x", at)
        self.stream_reference_modes: bool =     row(".   .   .   .   x   x   x   .   .", at)
        self.stream_idempotence: bool =         row(".   .   .   .   x   x   x   .   .", at)
        self.stream_nacks: bool =               row(".   .   .   .   x   x   x   .   .", at)
        self.propagates_idle_consumer: bool =   row(".   .   .   .   x   x   x   .   .", at)
        self.caps_entries_read: bool =          row(".   .   .   .   x   x   x   .   .", at)
        self.lag_counts_skipped: bool =         row(".   x   x   x   x   x   x   .   x", at)
        self.lag_of_trimmed_stream: bool =      row(".   x   x   x   x   x   x   .   .", at)
        self.xread_last_entry: bool =           row(".   .   x   x   x   x   x   x   x", at)
        self.xread_error_names_plus: bool =     row(".   .   .   .   x   x   x   .   .", at)

        # Clients, transactions and pub/sub.
        #                                            7.0 7.2 7.4 8.0 8.8 .10 .12 V8  V9.1
        self.shows_io_thread: bool =            row(".   .   .   x   x   x   x   .   .", at)
        self.client_info_watch: bool =          row(".   .   x   x   x   x   x   x   x", at)
        self.client_info_totals: bool =         row(".   .   .   .   x   x   x   x   x", at)
        self.client_kill_maxage: bool =         row(".   .   x   x   x   x   x   x   x", at)
        self.hello_availability_zone: bool =    row(".   .   .   .   .   .   .   .   x", at)
        self.client_info_pipeline: bool =       row(".   .   .   .   x   x   x   .   .", at)
        self.multi_mem_counts_overhead: bool =  row("x   x   x   x   .   .   .   x   x", at)
        self.client_info_capa: bool =           row(".   .   .   .   .   .   .   .   x", at)
        self.client_filters: bool =             row(".   .   .   .   .   .   .   .   x", at)
        self.unblock_ignores_extras: bool =     row(".   .   .   .   .   .   .   .   x", at)
        self.standalone_redirects: bool =       row(".   .   .   .   .   .   .   x   x", at)
        self.redirects_blocked_clients: bool =  row(".   .   .   .   .   .   .   .   x", at)
        self.unblocking_is_rejection: bool =    row(".   .   .   .   .   .   .   .   x", at)
        self.inline_quotes_concatenate: bool =  row(".   .   .   .   .   .   .   .   x", at)
        self.checks_request_crlf: bool =        row(".   .   .   .   .   .   .   .   x", at)
        self.frees_aborted_transaction: bool =  row(".   .   .   .   .   .   .   x   x", at)
        self.queues_reads_without_memory: bool = row(".   .   x   x   x   x   x   x   x", at)
        self.refuses_idle_unsubscribe: bool =   row(".   .   .   .   .   .   .   x   .", at)

        # Scripts.
        #                                            7.0 7.2 7.4 8.0 8.8 .10 .12 V8  V9.1
        self.evicts_eval_scripts: bool =        row(".   .   x   x   x   x   x   x   x", at)
        self.lua_server_api: bool =             row(".   .   .   .   .   .   .   x   x", at)
        self.lua_os_clock: bool =               row(".   .   x   x   x   x   x   x   x", at)
        self.cjson_marks_arrays: bool =         row(".   .   .   .   x   x   x   .   .", at)
        self.acl_check_cmd_checks_arity: bool = row(".   .   .   .   x   x   x   .   .", at)
        self.shows_log_level: bool =             row(".   .   x   x   x   x   x   x   x", at)
        self.pluggable_script_engines: bool =   row(".   .   .   .   .   .   .   .   x", at)
        self.script_error_names_script: bool =  row("x   x   x   x   x   x   x   x   .", at)

        # INFO, MEMORY and DEBUG.
        #                                            7.0 7.2 7.4 8.0 8.8 .10 .12 V8  V9.1
        self.memory_stats_hashtables: bool =    row(".   .   x   x   x   x   x   x   x", at)
        self.availability_zone: bool =          row(".   .   .   .   .   .   .   x   x", at)
        self.counts_volatile_items: bool =      row(".   .   .   .   .   .   .   .   x", at)
        self.commandstats_slowlog: bool =       row(".   .   .   .   x   x   x   .   .", at)
        self.latency_totals: bool =             row(".   .   .   .   .   .   .   .   x", at)
        self.sync_flush_replies_last: bool =    row(".   .   x   x   x   x   x   .   .", at)
        self.debug_push_after_reply: bool =     row(".   x   x   x   x   x   x   x   x", at)
        self.debug_object_lfu: bool =           row(".   .   .   .   .   .   .   x   x", at)
        self.debug_object_by_policy: bool =     row(".   .   .   .   .   .   .   .   x", at)
        self.digest_marks_field_expiry: bool =  row(".   .   x   x   x   x   x   .   .", at)

        # Replication and cluster.
        #                                            7.0 7.2 7.4 8.0 8.8 .10 .12 V8  V9.1
        self.shutdown_safe: bool =              row(".   .   .   .   .   .   .   .   x", at)
        self.replconf_version: bool =           row(".   .   .   .   .   .   .   x   x", at)
        self.replicates_setslot: bool =         row(".   .   .   .   .   .   .   x   x", at)
        self.standalone_keyslot: bool =         row(".   .   .   .   .   .   .   .   x", at)
        self.announces_client_ips: bool =       row(".   .   .   .   .   .   .   x   x", at)
        self.slot_stats_by_kind: bool =         row(".   .   .   .   x   x   x   .   .", at)
        self.cluster_info_migrations: bool =    row(".   .   .   .   x   x   x   .   .", at)
        self.cluster_info_traffic: bool =       row(".   .   .   .   .   .   .   .   x", at)
        self.announces_ports_and_zone: bool =   row(".   .   .   .   .   .   .   .   x", at)
        self.cluster_shards_ids: bool =         row(".   .   .   .   .   .   .   .   x", at)
        self.script_slot_errors: bool =         row(".   .   x   x   x   x   x   x   x", at)
        # fmt: on

    def __repr__(self) -> str:
        return self.name

    def has(self, marks: str) -> bool:
        """Whether a table entry belongs to this release. `marks` are its row names, such as "since_74 redis"."""
        known = self.known_marks.get(marks)
        if known is None:
            known = all([self.has_any(mark.split("|")) for mark in marks.split()])
            self.known_marks[marks] = known
        return known

    def has_any(self, words: list[str]) -> bool:
        return any([getattr(self, word.lstrip("!")) != word.startswith("!") for word in words])

    def includes(self, version: str) -> bool:
        """Whether this release is at least `version` of its own product."""
        return series_of(version) <= series_of(self.version.decode())

    def identifying_as(self, as_redis: bool) -> Compat:
        """The same release, identifying itself as Redis or by its own name."""
        return Compat(self.name, as_redis)

    def signed(self, text: bytes) -> bytes:
        """Replace the name Redis in a client-facing message with the name that this server reports."""
        return text.replace(b"Redis", b"Valkey") if self.reports_valkey else text

    def redis_version(self) -> bytes:
        """The `redis_version` that this release reports."""
        return b"7.2.4" if self.is_valkey else self.version


REDIS_70: Final = Compat("redis:7.0")
REDIS_72: Final = Compat("redis:7.2")
REDIS_74: Final = Compat("redis:7.4")
REDIS_80: Final = Compat("redis:8.0")
REDIS_88: Final = Compat("redis:8.8")
REDIS_810: Final = Compat("redis:8.10")
REDIS_812: Final = Compat("redis:8.12")
VALKEY_80: Final = Compat("valkey:8.0")
VALKEY_91: Final = Compat("valkey:9.1")
COMPATS: Final = (
    REDIS_70,
    REDIS_72,
    REDIS_74,
    REDIS_80,
    VALKEY_80,
    REDIS_88,
    REDIS_810,
    REDIS_812,
    VALKEY_91,
)


def compat_for(product: str, version: str) -> Compat:
    """The oldest emulated release that has all features of a real server, or else the newest of its product.

    Any product but "valkey" counts as Redis. Raises ValueError if `version` does not begin with numbers.
    """
    releases = [compat for compat in COMPATS if compat.is_valkey == (product == "valkey")]
    for compat in releases:
        if compat.includes(version):
            return compat
    return releases[-1]

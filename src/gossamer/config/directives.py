"""Every configuration directive of the emulated releases, and our own, one line each.

Owns: names, aliases, kinds, bounds, defaults, flags.
Must not know where values are kept or used.
Invariants: no two directives that one version knows share a name or an alias; `limit` names a field of
Limits.

Directives that have no effect here (jemalloc-bg-thread ...) are still accepted, stored and reported; ignored.py
logs them.
"""

import math
from typing import Final

from gossamer.base.compat import COMPATS, REDIS_72, Compat
from gossamer.base.limits import (
    POLICIES,
    POLICY_NOEVICTION,
    POLICY_WEIGHTED,
    REPLICA_HARD_BYTES,
    REPLICA_SOFT_BYTES,
    REPLICA_SOFT_S,
    SANITIZE_NOBODY,
    SEARCH_DEFAULTS,
    SEARCH_SCORERS,
)
from gossamer.config.checks import (
    check_announced_address,
    check_cluster_file,
    check_compaction_policy,
    check_directory,
    check_file_name,
    check_host_name,
    check_ipv4,
    check_ipv6,
    check_no_peer_name,
    check_no_preload,
    check_node_name,
    check_peers,
    check_title_template,
    check_voters,
)
from gossamer.config.group import check_group_name, check_members, check_sentinel_login
from gossamer.config.kinds import (
    AUTO,
    DENY_LOADING,
    HIDDEN,
    IMMUTABLE,
    INT_MAX,
    INT_MIN,
    LONG_MAX,
    LONG_MIN,
    MULTIPLE,
    PROTECTED,
    SENSITIVE,
    UINT_MAX,
    ULONG_MAX,
    VOLATILE,
    Addresses,
    BufferLimits,
    Check,
    Choice,
    Directive,
    Directory,
    EventClasses,
    Fixed,
    Memory,
    MemoryOrAuto,
    MemoryOrPercent,
    MultipleOfEight,
    Number,
    Octal,
    OomScoreValues,
    Percentiles,
    PowerOfTwo,
    PrimaryAddress,
    RdbVersion,
    Real,
    SavePoints,
    ShutdownOptions,
    SignedMemory,
    Switches,
    Text,
    Words,
    YesNo,
)
from gossamer.rdb.format import VERSION_OLDEST_WRITTEN, VERSION_VALKEY

KB: Final = 1 << 10
MB: Final = 1 << 20
GB: Final = 1 << 30


def numbered(words: str) -> tuple[tuple[bytes, int], ...]:
    """Choices numbered by their position."""
    return tuple([(word.encode(), number) for number, word in enumerate(words.split())])


_PROTECTED_ACTION: Final = numbered("no yes local")
_OOM: Final = ((b"no", 0), (b"yes", 1), (b"relative", 1), (b"absolute", 2))
_SHUTDOWN: Final = (
    (b"default", 0),
    (b"save", 1),
    (b"nosave", 2),
    (b"now", 4),
    (b"force", 8),
    (b"safe", 16),
    (b"failover", 32),
)
_SHUTDOWN_MARKS: Final = {b"safe": "valkey_91", b"failover": "valkey_91"}
_SLOT_STATS: Final = ((b"no", 0), (b"yes", 7), (b"cpu", 1), (b"net", 2), (b"mem", 4))
COMPAT_CHOICES: Final = tuple([(compat.name.encode(), at) for at, compat in enumerate(COMPATS)])
_FACILITIES: Final = numbered("user local0 local1 local2 local3 local4 local5 local6 local7")


# Helpers for the table.


def yes_no(name: str, default: bool, flags: int = 0) -> YesNo:
    return YesNo(name, default, flags)


def integer(name: str, default: int, low: int, high: int, flags: int = 0, limit: str = "") -> Number:
    directive = Number(name, default, low, high, flags)
    directive.limit = limit
    return directive


def memory(name: str, default: int, low: int = 0, high: int = LONG_MAX, limit: str = "") -> Memory:
    directive = Memory(name, default, low, high)
    directive.limit = limit
    return directive


def choice(name: str, default: int, choices: tuple[tuple[bytes, int], ...], flags: int = 0) -> Choice:
    return Choice(name, default, choices, flags)


def text(name: str, default: bytes = b"", flags: int = 0, check: Check | None = None) -> Text:
    return Text(name, default, flags, check)


def limited(directive: Directive, limit: str) -> Directive:
    """Set the field of Limits that mirrors the directive."""
    directive.limit = limit
    return directive


def clamped(directive: Number, low: int, high: int) -> Number:
    """Accept out-of-range values, but clamp them to these bounds."""
    directive.clamp_low = low
    directive.clamp_high = high
    return directive


def also(directive: Directive, alias: str) -> Directive:
    """Add the directive's older name as an alias."""
    directive.alias = alias
    return directive


def only(directive: Directive, versions: str) -> Directive:
    """Restrict the directive to some releases, given as a condition for Compat.has()."""
    directive.only = versions
    return directive


def valkey(directive: Directive, default: object) -> Directive:
    """Set a different default for Valkey."""
    directive.valkey_default = default
    return directive


def words_only(directive: Choice, versions: dict[bytes, str], own_bits: int = 0) -> Choice:
    """Restrict individual words of a choice to some releases."""
    directive.only_in = versions
    directive.own_bits = own_bits
    return directive


def search_setting(name: str, key: bytes, low: int, high: int = LONG_MAX) -> Number:
    """A setting that FT.CONFIG knows as `key`."""
    directive = integer(name, SEARCH_DEFAULTS[key], low, high, limit="search_settings")
    directive.limit_key = key
    return directive


def search_switch(name: str, default: bool = False) -> Choice:
    """yes or no, also in the spellings of the search module's documentation."""
    words = b"no yes false true 0 1".split()
    return choice(name, int(default), tuple([(word, at % 2) for at, word in enumerate(words)]))


# Settings of Redis's search module that have no effect. Its releases differ in their ranges, so none is checked.
SEARCH_TUNING: Final[tuple[Directive, ...]] = (
    integer("search-_numeric-ranges-parents", 0, 0, LONG_MAX),
    integer("search-bg-index-sleep-gap", 100, 0, LONG_MAX),
    integer("search-conn-per-shard", 0, 0, LONG_MAX),
    integer("search-cursor-read-size", 1000, 0, LONG_MAX),
    integer("search-cursor-reply-threshold", 1, 0, LONG_MAX),
    integer("search-fork-gc-clean-threshold", 100, 0, LONG_MAX),
    integer("search-fork-gc-retry-interval", 5, 0, LONG_MAX),
    integer("search-fork-gc-run-interval", 30, 0, LONG_MAX),
    integer("search-fork-gc-sleep-before-exit", 0, 0, LONG_MAX),
    integer("search-gc-scan-size", 100, -1, LONG_MAX),
    integer("search-index-cursor-limit", 128, 0, LONG_MAX),
    integer("search-index-threads", 8, 0, LONG_MAX),
    integer("search-io-threads", 20, 0, LONG_MAX),
    integer("search-max-doctablesize", 1000000, 0, LONG_MAX),
    integer("search-max-foreground-timeout-limit", 60000, 0, LONG_MAX),
    integer("search-min-operation-workers", 4, 0, LONG_MAX),
    integer("search-threads", 20, 0, LONG_MAX),
    integer("search-tiered-hnsw-buffer-limit", 1024, 0, LONG_MAX),
    integer("search-topology-validation-timeout", 30000, 0, LONG_MAX),
    integer("search-union-iterator-heap", 20, 0, LONG_MAX),
    integer("search-vss-max-resize", 0, 0, LONG_MAX),
    integer("search-workers-priority-bias-threshold", 1, 0, LONG_MAX),
    search_switch("search-_free-resource-on-thread", True),
    search_switch("search-_numeric-compress"),
    search_switch("search-_print-profile-clock", True),
    search_switch("search-_prioritize-intersect-union-children"),
    search_switch("search-concurrent-write-mode"),
    search_switch("search-fork-gc-clean-numeric-empty-nodes", True),
    search_switch("search-no-gc"),
    search_switch("search-no-mem-pools"),
    search_switch("search-partial-indexed-docs"),
    search_switch("search-raw-docid-encoding"),
    choice("search-on-oom", 0, numbered("ignore return fail")),
    Words("search-upgrade-index", (), MULTIPLE),
    # Other values of these would change the results of queries.
    Fixed("search-ext-load", b""),
    Fixed("search-friso-ini", b""),
    Fixed("search-min-phonetic-term-len", b"3"),
    Fixed("search-min-stem-len", b"4"),
    Fixed("search-multi-text-slop", b"100"),
)

# Redis 8 has these only with its modules.
MODULE_DIRECTIVES: Final[tuple[Directive, ...]] = (
    search_setting("search-cursor-max-idle", b"CURSOR_MAX_IDLE", 1),
    search_setting("search-default-dialect", b"DEFAULT_DIALECT", 1, 4),
    search_setting("search-max-aggregate-results", b"MAXAGGREGATERESULTS", -1),
    also(search_setting("search-max-prefix-expansions", b"MAXEXPANSIONS", 1), "search-max-expansions"),
    search_setting("search-max-search-results", b"MAXSEARCHRESULTS", -1),
    search_setting("search-min-prefix", b"MINPREFIX", 1),
    search_setting("search-timeout", b"TIMEOUT", 0),
    limited(
        choice("search-default-scorer", 0, numbered(b" ".join(SEARCH_SCORERS).decode())),
        "search_default_scorer",
    ),
    choice("search-on-timeout", 0, numbered("fail return return-strict return_strict")),
    integer("search-workers", 0, 0, 8192),
    *SEARCH_TUNING,
    Real("bf-error-rate", 0.01, 0.0, 1.0, False),
    integer("bf-expansion-factor", 2, 0, 32768),
    integer("bf-initial-size", 100, 1, GB),
    integer("cf-bucket-size", 2, 1, 255),
    integer("cf-expansion-factor", 1, 0, 32768),
    integer("cf-initial-size", 1024, 2, GB),
    integer("cf-max-expansions", 32, 1, 65535),
    integer("cf-max-iterations", 20, 1, 65535),
    MultipleOfEight("ts-chunk-size-bytes", 4096, 48, MB),
    text("ts-compaction-policy", check=check_compaction_policy),
    choice("ts-duplicate-policy", 0, numbered("block last first min max sum")),
    choice("ts-encoding", 0, numbered("compressed uncompressed")),
    integer("ts-ignore-max-time-diff", 0, 0, LONG_MAX),
    Real("ts-ignore-max-val-diff", 0.0, 0.0, math.inf, True),
    integer("ts-num-threads", 3, 1, 16, IMMUTABLE),
    integer("ts-retention-policy", 0, 0, LONG_MAX),
)

DIRECTIVES: Final[tuple[Directive, ...]] = (
    # Gossamer's own.
    choice("compat", COMPATS.index(REDIS_72), COMPAT_CHOICES, IMMUTABLE),
    limited(yes_no("builtin-modules", True, IMMUTABLE), "builtin_modules"),
    limited(yes_no("search-split-lines", False), "search_split_lines"),
    limited(RdbVersion("rdb-version", 10, VERSION_OLDEST_WRITTEN, VERSION_VALKEY), "rdb_version"),
    limited(yes_no("rdb-load-allow-loss", False), "rdb_load_allow_loss"),
    choice("bgsave-default-method", 0, numbered("auto fork forkless")),
    yes_no("aof-load-skip-failed", False),
    yes_no("aof-checksum-enabled", False),
    # Network.
    Addresses("bind", (b"*", b"-::*"), MULTIPLE),
    text("bind-source-addr"),
    yes_no("protected-mode", True),
    choice("enable-protected-configs", 0, _PROTECTED_ACTION, IMMUTABLE),
    choice("enable-debug-command", 0, _PROTECTED_ACTION, IMMUTABLE),
    choice("enable-module-command", 0, _PROTECTED_ACTION, IMMUTABLE),
    integer("port", 6379, 0, 65535),
    integer("tcp-backlog", 511, 0, INT_MAX, IMMUTABLE),
    text("unixsocket", b"", IMMUTABLE),
    Octal("unixsocketperm", 0, 0, 0o777, IMMUTABLE),
    only(text("unixsocketgroup", b"", IMMUTABLE), "valkey"),
    integer("timeout", 0, 0, INT_MAX),
    integer("tcp-keepalive", 300, 0, INT_MAX),
    integer("socket-mark-id", 0, 0, UINT_MAX, IMMUTABLE),
    integer("maxclients", 10000, 1, UINT_MAX),
    only(integer("max-new-connections-per-cycle", 10, 1, 1000), "since_72"),
    only(integer("max-new-tls-connections-per-cycle", 1, 1, 1000), "since_72"),
    # TLS.
    integer("tls-port", 0, 0, 65535),
    text("tls-cert-file", b"", VOLATILE),
    text("tls-key-file", b"", VOLATILE),
    text("tls-key-file-pass", b"", SENSITIVE),
    text("tls-client-cert-file", b"", VOLATILE),
    text("tls-client-key-file", b"", VOLATILE),
    text("tls-client-key-file-pass", b"", SENSITIVE),
    text("tls-dh-params-file", b"", VOLATILE),
    text("tls-ca-cert-file", b"", VOLATILE),
    text("tls-ca-cert-dir", b"", VOLATILE),
    choice("tls-auth-clients", 1, numbered("no yes optional")),
    only(
        words_only(choice("tls-auth-clients-user", 2, numbered("CN URI off")), {b"URI": "valkey_91"}),
        "redis_88|valkey_91",
    ),
    yes_no("tls-replication", False),
    yes_no("tls-cluster", False),
    text("tls-protocols"),
    text("tls-ciphers"),
    text("tls-ciphersuites"),
    yes_no("tls-prefer-server-ciphers", False),
    yes_no("tls-session-caching", True),
    integer("tls-session-cache-size", 20480, 0, INT_MAX),
    integer("tls-session-cache-timeout", 300, 0, INT_MAX),
    # General.
    yes_no("daemonize", False, IMMUTABLE),
    choice("supervised", 3, numbered("upstart systemd auto no"), IMMUTABLE),
    text("pidfile", b"", IMMUTABLE),
    words_only(
        choice("loglevel", 2, numbered("debug verbose notice warning nothing")), {b"nothing": "since_72"}
    ),
    text("logfile", b"", IMMUTABLE),
    yes_no("syslog-enabled", False, IMMUTABLE),
    valkey(text("syslog-ident", b"redis", IMMUTABLE), b"valkey"),
    choice("syslog-facility", 1, _FACILITIES, IMMUTABLE),
    yes_no("crash-log-enabled", True),
    yes_no("crash-memcheck-enabled", True),
    yes_no("use-exit-on-panic", False, HIDDEN),
    integer("databases", 16, 1, INT_MAX, IMMUTABLE),
    yes_no("always-show-logo", False, IMMUTABLE),
    valkey(only(yes_no("hide-user-data-from-log", False), "since_72"), True),
    yes_no("set-proc-title", True, IMMUTABLE),
    text("proc-title-template", b"{title} {listen-addr} {server-mode}", 0, check_title_template),
    only(text("locale-collate"), "since_72"),
    text("ignore-warnings"),
    only(yes_no("extended-redis-compatibility", False), "valkey"),
    only(text("availability-zone"), "valkey"),
    only(yes_no("enable-debug-assert", False, IMMUTABLE | HIDDEN), "since_72"),
    only(text("debug-context", b"", HIDDEN), "valkey"),
    clamped(integer("watchdog-period", 0, 0, INT_MAX, HIDDEN), 0, INT_MAX),
    # Snapshots.
    SavePoints("save", ((3600, 1), (300, 100), (60, 10000)), MULTIPLE),
    yes_no("stop-writes-on-bgsave-error", True),
    limited(yes_no("rdbcompression", True), "rdb_compression"),
    yes_no("rdbchecksum", True, IMMUTABLE),
    limited(
        choice("sanitize-dump-payload", SANITIZE_NOBODY, numbered("no yes clients")), "sanitize_dump_payload"
    ),
    text("dbfilename", b"dump.rdb", PROTECTED, check_file_name("dbfilename", "valkey")),
    yes_no("rdb-del-sync-files", False),
    Directory("dir", b"", PROTECTED | DENY_LOADING, check_directory),
    yes_no("rdb-save-incremental-fsync", True),
    integer("rdb-key-save-delay", 0, INT_MIN, INT_MAX, HIDDEN, "rdb_key_save_delay_us"),
    integer("key-load-delay", 0, INT_MIN, INT_MAX, HIDDEN, "key_load_delay_us"),
    only(integer("loading-process-events-interval-bytes", 2 * MB, 1024, INT_MAX, HIDDEN), "!redis_88"),
    only(integer("loading-process-events-interval-bytes", 512 * KB, 1024, INT_MAX, HIDDEN), "redis_88"),
    # Replication.
    also(PrimaryAddress("replicaof", (), IMMUTABLE | MULTIPLE), "slaveof"),
    only(text("masterauth", b"", SENSITIVE), "redis"),
    only(text("masteruser", b"", SENSITIVE), "redis"),
    only(also(text("primaryauth", b"", SENSITIVE), "masterauth"), "valkey"),
    only(also(text("primaryuser", b"", SENSITIVE), "masteruser"), "valkey"),
    also(yes_no("replica-serve-stale-data", True), "slave-serve-stale-data"),
    also(yes_no("replica-read-only", True), "slave-read-only"),
    yes_no("repl-diskless-sync", True),
    integer("repl-diskless-sync-delay", 5, 0, INT_MAX),
    integer("repl-diskless-sync-max-replicas", 0, 0, INT_MAX),
    words_only(
        choice("repl-diskless-load", 0, numbered("disabled on-empty-db swapdb flushdb flush-before-load")),
        {b"flushdb": "redis_88", b"flush-before-load": "valkey_91"},
    ),
    only(yes_no("dual-channel-replication-enabled", False), "valkey"),
    also(integer("repl-ping-replica-period", 10, 1, INT_MAX), "repl-ping-slave-period"),
    integer("repl-timeout", 60, 1, INT_MAX),
    yes_no("repl-disable-tcp-nodelay", False),
    valkey(clamped(memory("repl-backlog-size", MB, 1), 16 * KB, LONG_MAX), 10 * MB),
    MemoryOrAuto("repl-backlog-disk-size", AUTO, 0, LONG_MAX),
    integer("repl-backlog-ttl", 3600, 0, LONG_MAX),
    also(integer("replica-priority", 100, 0, INT_MAX), "slave-priority"),
    yes_no("replica-announced", True),
    limited(choice("durability", 0, numbered("async quorum")), "durability"),
    integer("quorum-timeout", 10, 1, INT_MAX),
    text("group-members", b"", 0, check_members),
    text("group-name", b"mymaster", 0, check_group_name),
    integer("group-election-timeout", 1000, 500, INT_MAX),
    integer("group-busy-timeout", 30000, 0, INT_MAX),
    integer("group-sentinel-port", 0, 0, 65535),
    text("group-sentinel-login", b"", SENSITIVE, check_sentinel_login),
    text("allowed-peers", b"", 0, check_peers),
    yes_no("safe-start-guard", False),
    integer("safe-start-delay", 3, 0, INT_MAX),
    integer("safe-start-replicas", 0, 0, INT_MAX),
    limited(yes_no("allow-newer-data", False), "allow_newer_data"),
    choice("propagation-error-behavior", 0, numbered("ignore panic panic-on-replicas")),
    yes_no("replica-ignore-disk-write-errors", False),
    also(integer("min-replicas-to-write", 0, 0, INT_MAX), "min-slaves-to-write"),
    also(integer("min-replicas-max-lag", 10, 0, INT_MAX), "min-slaves-max-lag"),
    also(text("replica-announce-ip"), "slave-announce-ip"),
    also(integer("replica-announce-port", 0, 0, 65535), "slave-announce-port"),
    integer("tracking-table-max-keys", 1000000, 0, LONG_MAX),
    # Security.
    integer("acllog-max-len", 128, 0, LONG_MAX),
    text("aclfile", b"", IMMUTABLE),
    text("requirepass", b"", SENSITIVE),
    choice("acl-pubsub-default", 1, numbered("allchannels resetchannels")),
    # Memory.
    memory("maxmemory", 0, 0, ULONG_MAX, "maxmemory_bytes"),
    limited(
        words_only(
            choice("maxmemory-policy", POLICY_NOEVICTION, tuple(POLICIES.items())),
            {b"volatile-lrm": "redis_88", b"allkeys-lrm": "redis_88"},
            POLICY_WEIGHTED,
        ),
        "maxmemory_policy",
    ),
    only(integer("maxmemory-samples", 5, 1, INT_MAX, 0, "maxmemory_samples"), "!since_74"),
    only(integer("maxmemory-samples", 5, 1, 64, 0, "maxmemory_samples"), "since_74"),
    integer("maxmemory-eviction-tenacity", 10, 0, 100, 0, "maxmemory_eviction_tenacity"),
    also(yes_no("replica-ignore-maxmemory", True), "slave-ignore-maxmemory"),
    integer("active-expire-effort", 1, 1, 10, 0, "active_expire_effort"),
    MemoryOrPercent("maxmemory-clients", 0, 0, LONG_MAX),
    # Lazy freeing and threads.
    limited(valkey(yes_no("lazyfree-lazy-eviction", False), True), "lazyfree_lazy_eviction"),
    limited(valkey(yes_no("lazyfree-lazy-expire", False), True), "lazyfree_lazy_expire"),
    limited(valkey(yes_no("lazyfree-lazy-server-del", False), True), "lazyfree_lazy_server_del"),
    valkey(also(yes_no("replica-lazy-flush", False), "slave-lazy-flush"), True),
    valkey(yes_no("lazyfree-lazy-user-del", False), True),
    valkey(yes_no("lazyfree-lazy-user-flush", False), True),
    only(integer("io-threads", 1, 1, 128, IMMUTABLE), "!valkey_91"),
    only(integer("io-threads", 1, 1, 256), "valkey_91"),
    yes_no("io-threads-always-active", False, HIDDEN),  # for tests: the threads make every call
    only(valkey(yes_no("io-threads-do-reads", False, IMMUTABLE), True), "!redis_88 !valkey_91"),
    only(integer("events-per-io-thread", 2, 0, INT_MAX), "valkey !valkey_91"),
    only(integer("prefetch-batch-max-size", 16, 0, 128), "valkey"),
    only(text("server_cpulist", b"", IMMUTABLE), "before_72"),
    only(also(text("server-cpulist", b"", IMMUTABLE), "server_cpulist"), "since_72"),
    only(text("bio_cpulist", b"", IMMUTABLE), "before_72"),
    only(also(text("bio-cpulist", b"", IMMUTABLE), "bio_cpulist"), "since_72"),
    only(text("aof_rewrite_cpulist", b"", IMMUTABLE), "before_72"),
    only(also(text("aof-rewrite-cpulist", b"", IMMUTABLE), "aof_rewrite_cpulist"), "since_72"),
    only(text("bgsave_cpulist", b"", IMMUTABLE), "before_72"),
    only(also(text("bgsave-cpulist", b"", IMMUTABLE), "bgsave_cpulist"), "since_72"),
    choice("oom-score-adj", 0, _OOM),
    OomScoreValues("oom-score-adj-values", (0, 200, 800), MULTIPLE),
    yes_no("disable-thp", True, IMMUTABLE),
    yes_no("heap-management", True, IMMUTABLE),  # glibc cannot undo the settings that it makes
    yes_no("jemalloc-bg-thread", True),
    # Append only file.
    yes_no("appendonly", False, DENY_LOADING),
    text("appendfilename", b"appendonly.aof", IMMUTABLE, check_file_name("appendfilename")),
    text("appenddirname", b"appendonlydir", IMMUTABLE, check_file_name("appenddirname")),
    choice("appendfsync", 0, numbered("everysec always no")),
    yes_no("no-appendfsync-on-rewrite", False),
    integer("auto-aof-rewrite-percentage", 100, 0, INT_MAX),
    memory("auto-aof-rewrite-min-size", 64 * MB),
    yes_no("aof-load-truncated", True),
    yes_no("aof-use-rdb-preamble", True),
    yes_no("aof-timestamp-enabled", False),
    yes_no("aof-rewrite-incremental-fsync", True),
    only(yes_no("aof-disable-auto-gc", False), "before_72"),
    only(yes_no("aof-disable-auto-gc", False, HIDDEN), "since_72"),
    # Shutdown.
    integer("shutdown-timeout", 10, 0, INT_MAX),
    words_only(ShutdownOptions("shutdown-on-sigint", 0, _SHUTDOWN, MULTIPLE), _SHUTDOWN_MARKS),
    words_only(ShutdownOptions("shutdown-on-sigterm", 0, _SHUTDOWN, MULTIPLE), _SHUTDOWN_MARKS),
    # Scripts.
    also(integer("busy-reply-threshold", 5000, 0, LONG_MAX), "lua-time-limit"),
    only(yes_no("lua-enable-deprecated-api", False, IMMUTABLE | HIDDEN), "redis"),
    # Cluster.
    yes_no("cluster-enabled", False, IMMUTABLE),
    text("cluster-config-file", b"nodes.conf", IMMUTABLE, check_cluster_file),
    integer("cluster-databases", 1, 1, INT_MAX, IMMUTABLE),
    text("cluster-voters", b"", 0, check_voters),
    integer("cluster-node-timeout", 15000, 0, LONG_MAX),
    only(integer("cluster-ping-interval", 0, 0, LONG_MAX, HIDDEN), "since_72"),
    integer("cluster-port", 0, 0, 65535, IMMUTABLE),
    also(integer("cluster-replica-validity-factor", 10, 0, INT_MAX), "cluster-slave-validity-factor"),
    integer("cluster-migration-barrier", 1, 0, INT_MAX),
    yes_no("cluster-allow-replica-migration", True),
    yes_no("cluster-require-full-coverage", True),
    also(yes_no("cluster-replica-no-failover", False), "cluster-slave-no-failover"),
    yes_no("cluster-allow-reads-when-down", False),
    yes_no("cluster-allow-pubsubshard-when-down", True),
    memory("cluster-link-sendbuf-limit", 0, 0, ULONG_MAX),
    text("cluster-announce-ip", b"", 0, check_announced_address),
    text("cluster-announce-hostname", b"", 0, check_host_name),
    only(text("cluster-announce-human-nodename", b"", 0, check_node_name), "since_72"),
    only(text("cluster-announce-client-ipv4", b"", 0, check_ipv4), "valkey"),
    only(text("cluster-announce-client-ipv6", b"", 0, check_ipv6), "valkey"),
    integer("cluster-announce-port", 0, 0, 65535),
    integer("cluster-announce-bus-port", 0, 0, 65535),
    integer("cluster-announce-tls-port", 0, 0, 65535),
    choice("cluster-preferred-endpoint-type", 0, numbered("ip hostname unknown-endpoint")),
    only(integer("cluster-blacklist-ttl", 60, LONG_MIN, LONG_MAX), "valkey"),
    only(yes_no("cluster-slot-stats-enabled", False), "valkey"),
    # Slow log, latency, events.
    also(integer("slowlog-log-slower-than", 10000, -1, LONG_MAX), "commandlog-execution-slower-than"),
    also(integer("slowlog-max-len", 128, 0, LONG_MAX), "commandlog-slow-execution-max-len"),
    integer("commandlog-request-larger-than", 1 << 20, -1, LONG_MAX),
    integer("commandlog-large-request-max-len", 128, 0, LONG_MAX),
    integer("commandlog-reply-larger-than", 1 << 20, -1, LONG_MAX),
    integer("commandlog-large-reply-max-len", 128, 0, LONG_MAX),
    integer("latency-monitor-threshold", 0, 0, LONG_MAX),
    yes_no("latency-tracking", True),
    Percentiles("latency-tracking-info-percentiles", (50.0, 99.0, 99.9), MULTIPLE),
    EventClasses("notify-keyspace-events", 0),
    # Encodings.
    also(
        integer("hash-max-listpack-entries", 512, 0, LONG_MAX, 0, "hash_max_listpack_entries"),
        "hash-max-ziplist-entries",
    ),
    also(
        memory("hash-max-listpack-value", 64, 0, LONG_MAX, "hash_max_listpack_value"),
        "hash-max-ziplist-value",
    ),
    also(
        integer("list-max-listpack-size", -2, INT_MIN, INT_MAX, 0, "list_max_listpack_size"),
        "list-max-ziplist-size",
    ),
    integer("list-compress-depth", 0, 0, INT_MAX),
    yes_no("value-compression", False),
    yes_no("debug-compress-at-once", False, HIDDEN),  # for tests: every value, even if it grows
    integer("set-max-intset-entries", 512, 0, LONG_MAX, 0, "set_max_intset_entries"),
    only(integer("set-max-listpack-entries", 128, 0, LONG_MAX, 0, "set_max_listpack_entries"), "since_72"),
    only(integer("set-max-listpack-value", 64, 0, LONG_MAX, 0, "set_max_listpack_value"), "since_72"),
    also(
        integer("zset-max-listpack-entries", 128, 0, LONG_MAX, 0, "zset_max_listpack_entries"),
        "zset-max-ziplist-entries",
    ),
    also(
        memory("zset-max-listpack-value", 64, 0, LONG_MAX, "zset_max_listpack_value"),
        "zset-max-ziplist-value",
    ),
    memory("hll-sparse-max-bytes", 3000, 0, LONG_MAX, "hll_sparse_max_bytes"),
    memory("stream-node-max-bytes", 4096, 0, LONG_MAX, "stream_node_max_bytes"),
    integer("stream-node-max-entries", 100, 0, LONG_MAX, 0, "stream_node_max_entries"),
    # Limits of requests and replies, and the cron.
    memory("client-query-buffer-limit", GB, MB, LONG_MAX, "client_query_buffer_limit_bytes"),
    BufferLimits(
        "client-output-buffer-limit",
        (0, 0, 0, REPLICA_HARD_BYTES, REPLICA_SOFT_BYTES, REPLICA_SOFT_S, 32 * MB, 8 * MB, 60),
        MULTIPLE,
    ),
    memory("proto-max-bulk-len", 512 * MB, MB, LONG_MAX, "proto_max_bulk_len_bytes"),
    clamped(integer("hz", 10, 0, INT_MAX), 1, 500),
    only(yes_no("dynamic-hz", True), "!valkey_91"),
    yes_no("activerehashing", True),
    integer("lfu-log-factor", 10, 0, INT_MAX, 0, "lfu_log_factor"),
    integer("lfu-decay-time", 1, 0, INT_MAX, 0, "lfu_decay_time_minutes"),
    yes_no("activedefrag", False),
    memory("active-defrag-ignore-bytes", 100 * MB, 1),
    integer("active-defrag-threshold-lower", 10, 0, 1000),
    integer("active-defrag-threshold-upper", 100, 0, 1000),
    integer("active-defrag-cycle-min", 1, 1, 99),
    integer("active-defrag-cycle-max", 25, 1, 99),
    integer("active-defrag-max-scan-fields", 1000, 1, LONG_MAX),
    # Redis 6.2. No emulated release matches the condition, so only files and command lines can have it.
    only(Fixed("gopher-enabled", b"no"), "redis valkey"),
    # Redis 8.8.
    only(integer("aof-load-corrupt-tail-max-size", 0, 0, LONG_MAX), "redis_88"),
    only(limited(PowerOfTwo("array-slice-size", 4096, 256, 65536), "array_slice_size"), "redis_88"),
    only(integer("array-sparse-kmax", 10, 0, 256, limit="array_sparse_kmax"), "redis_88"),
    only(integer("array-sparse-kmin", 5, 0, 256, limit="array_sparse_kmin"), "redis_88"),
    only(integer("cluster-compatibility-sample-ratio", 0, 0, 100), "redis_88"),
    only(memory("cluster-slot-migration-handoff-max-lag-bytes", MB), "redis_88"),
    only(integer("cluster-slot-migration-write-pause-timeout", 10000, 0, LONG_MAX), "redis_88"),
    only(Switches("cluster-slot-stats-enabled", 0, _SLOT_STATS, MULTIPLE), "redis_88"),
    only(yes_no("key-memory-histograms", False), "redis_88"),
    only(integer("lookahead", 16, 1, INT_MAX), "redis_88"),
    only(memory("replica-full-sync-buffer-limit", 0), "redis_88"),
    only(integer("slowlog-entry-max-argc", 32, 2, INT_MAX), "redis_88"),
    only(integer("slowlog-entry-max-string-len", 128, 1, LONG_MAX), "redis_88"),
    only(integer("stream-idmp-duration", 100, 1, 86400, limit="stream_idmp_duration"), "redis_88"),
    only(integer("stream-idmp-maxsize", 100, 1, 10000, limit="stream_idmp_maxsize"), "redis_88"),
    only(yes_no("vset-force-single-threaded-execution", False), "redis_88"),
    only(integer("cluster-slot-migration-max-archived-tasks", 32, 1, INT_MAX, HIDDEN), "redis_88"),
    only(integer("cluster-slot-migration-sync-buffer-drain-timeout", 60000, 0, LONG_MAX, HIDDEN), "redis_88"),
    only(yes_no("lazyexpire-nested-arbitrary-keys", True, HIDDEN), "redis_88"),
    only(yes_no("repl-rdb-channel", True, HIDDEN), "redis_88"),
    # Redis 8.10 and 8.12.
    only(integer("backup-sealed-ttl", 0, 0, LONG_MAX), "redis_810"),
    only(text("backupdirname", b"backupdir", IMMUTABLE), "redis_810"),
    only(integer("hash-max-template-entries", 0, 0, LONG_MAX), "redis_810"),
    only(integer("hash-min-template-entries", 0, 0, LONG_MAX), "redis_810"),
    only(integer("hash-rdb-load-max-template-entries", 0, 0, LONG_MAX), "redis_810"),
    only(integer("hash-rdb-load-min-template-entries", 0, 0, LONG_MAX), "redis_810"),
    only(integer("hash-rdb-load-template-disassembly-threshold", 0, 0, LONG_MAX), "redis_810"),
    only(text("preload-file", b"", IMMUTABLE, check_no_preload), "redis_810"),
    only(integer("repl-compression", 0, 0, 22, IMMUTABLE), "redis_810"),
    only(text("tls-expected-peer-name", b"", 0, check_no_peer_name), "redis_810"),
    only(text("tls-groups"), "redis_810"),
    only(yes_no("bitmap-default-roaring", False), "redis_812"),
    only(yes_no("off-cpu-tracking", True), "redis_812"),
    only(yes_no("stream-stats", False), "redis_812"),
    only(Fixed("json-auto-create-deep-paths", b"no", IMMUTABLE), "redis_812"),
    only(yes_no("json-legacy-rdb-depth-limit", False), "redis_812"),
    # Valkey 9.1.
    only(integer("cluster-message-gossip-perc", 10, 1, 100, HIDDEN), "valkey_91"),
    only(integer("min-io-threads-avoid-copy-reply", 7, 0, INT_MAX, HIDDEN), "valkey_91"),
    only(integer("min-string-size-avoid-copy-reply", 16384, 0, INT_MAX, HIDDEN), "valkey_91"),
    only(integer("min-string-size-avoid-copy-reply-threaded", 65536, 0, INT_MAX, HIDDEN), "valkey_91"),
    only(integer("active-defrag-cycle-us", 500, 0, 100000), "valkey_91"),
    only(integer("cluster-announce-client-port", 0, 0, 65535), "valkey_91"),
    only(integer("cluster-announce-client-tls-port", 0, 0, 65535), "valkey_91"),
    only(choice("cluster-config-save-behavior", 0, numbered("sync best-effort")), "valkey_91"),
    only(integer("cluster-manual-failover-timeout", 5000, 1, INT_MAX), "valkey_91"),
    only(integer("cluster-slot-migration-log-max-len", 1000, 0, LONG_MAX), "valkey_91"),
    only(text("hash-seed", b"", IMMUTABLE), "valkey_91"),
    only(yes_no("import-mode", False), "valkey_91"),
    only(choice("log-format", 0, numbered("legacy logfmt json")), "valkey_91"),
    only(choice("log-timestamp-format", 0, numbered("legacy iso8601 milliseconds")), "valkey_91"),
    only(
        also(yes_no("lua-enable-insecure-api", False, HIDDEN | PROTECTED), "lua-enable-deprecated-api"),
        "valkey_91",
    ),
    only(yes_no("mptcp", False, IMMUTABLE), "valkey_91"),
    only(
        limited(choice("rdb-version-check", 0, numbered("strict relaxed")), "rdb_version_check"), "valkey_91"
    ),
    only(Addresses("rdma-bind", (), MULTIPLE), "valkey_91"),
    only(integer("rdma-completion-vector", -1, -1, 1024, IMMUTABLE), "valkey_91"),
    only(integer("rdma-port", 0, 0, 65535), "valkey_91"),
    only(integer("rdma-rx-size", MB, 64 * KB, 16 * MB, IMMUTABLE), "valkey_91"),
    only(yes_no("repl-mptcp", False, IMMUTABLE), "valkey_91"),
    only(SignedMemory("slot-migration-max-failover-repl-bytes", 0, -1, LONG_MAX), "valkey_91"),
    only(integer("tls-auto-reload-interval", 0, 0, INT_MAX), "valkey_91"),
    *[only(directive, "redis_80") for directive in MODULE_DIRECTIVES],
)


# Setting one of these is an action even if its value stays the same: the server reads that file again.
RELOADING: Final = tuple(directive.name for directive in DIRECTIVES if directive.flags & VOLATILE)


def directives_of(compat: Compat) -> list[Directive]:
    """The directives that one version knows, in the order of the table."""
    return [directive for directive in DIRECTIVES if compat.has(directive.only)]

"""The settings that data structures and commands read on the data path, as one typed record.

Owned by the configuration, which writes the fields; everyone else only reads. Names and defaults are Redis's.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.codec import NodeCompressor
from gossamer.base.compat import REDIS_72, Compat

# The default of `client-output-buffer-limit replica`. A group keeps the soft limit in memory for an absent member too.
REPLICA_HARD_BYTES: Final = 256 << 20
REPLICA_SOFT_BYTES: Final = 64 << 20
REPLICA_SOFT_S: Final = 60

# maxmemory-policy bits: which keys are eligible, and how they are chosen.
POLICY_VOLATILE: Final = 1 << 0  # only keys with an expire time
POLICY_LRU: Final = 1 << 1
POLICY_LFU: Final = 1 << 2
POLICY_RANDOM: Final = 1 << 3
POLICY_TTL: Final = 1 << 4
POLICY_WRITES_TOUCH: Final = 1 << 5  # with POLICY_LRU: least recently modified
POLICY_WEIGHTED: Final = 1 << 6
POLICY_TRACKS_USE: Final = POLICY_LRU | POLICY_LFU | POLICY_WEIGHTED
POLICY_NOEVICTION: Final = 0
POLICIES: Final[dict[bytes, int]] = {
    b"volatile-lru": POLICY_VOLATILE | POLICY_LRU,
    b"volatile-lfu": POLICY_VOLATILE | POLICY_LFU,
    b"volatile-random": POLICY_VOLATILE | POLICY_RANDOM,
    b"volatile-ttl": POLICY_VOLATILE | POLICY_TTL,
    b"volatile-lrm": POLICY_VOLATILE | POLICY_LRU | POLICY_WRITES_TOUCH,
    b"allkeys-lru": POLICY_LRU,
    b"allkeys-lfu": POLICY_LFU,
    b"allkeys-random": POLICY_RANDOM,
    b"allkeys-lrm": POLICY_LRU | POLICY_WRITES_TOUCH,
    b"noeviction": POLICY_NOEVICTION,
    b"volatile-weighted": POLICY_VOLATILE | POLICY_WEIGHTED,
    b"allkeys-weighted": POLICY_WEIGHTED,
}

# Replaces `proto-max-bulk-len` for writes that another server or an earlier run has already accepted.
REPLAYED_BULK_BYTES: Final = 1 << 40

# Values of `sanitize-dump-payload`.
SANITIZE_NOBODY: Final = 0
SANITIZE_ALWAYS: Final = 1
SANITIZE_CLIENTS: Final = 2

# Values of `search-default-scorer`.
SEARCH_SCORERS: Final = (
    b"BM25STD BM25STD.NORM BM25STD.TANH BM25 TFIDF TFIDF.DOCNORM DISMAX DOCSCORE HAMMING".split()
)
# The defaults of search's numeric settings, by their names in FT.CONFIG. -1 means unlimited.
SEARCH_DEFAULTS: Final = {
    b"DEFAULT_DIALECT": 1,
    b"TIMEOUT": 500,
    b"MINPREFIX": 2,
    b"MAXEXPANSIONS": 100_000,
    b"MAXSEARCHRESULTS": 1_000_000,
    b"MAXAGGREGATERESULTS": -1,
    b"CURSOR_MAX_IDLE": 300_000,
}


@final
class Limits:
    """Encoding thresholds and limits. A negative list-max-listpack-size selects a byte size (-1: 4 KiB ...)."""

    def __init__(self) -> None:
        self.compat: Compat = REDIS_72
        self.hash_max_listpack_entries: i64 = 128
        self.hash_max_listpack_value: i64 = 64
        self.set_max_intset_entries: i64 = 512
        self.set_max_listpack_entries: i64 = 128
        self.set_max_listpack_value: i64 = 64
        self.zset_max_listpack_entries: i64 = 128
        self.zset_max_listpack_value: i64 = 64
        self.list_max_listpack_size: i64 = -2
        self.list_packed_threshold_bytes: i64 = 0  # set by DEBUG; 0: only the node size applies
        self.compressor: NodeCompressor | None = None  # set by the keyspace, once lists may be compressed
        self.stream_node_max_bytes: i64 = 4096
        self.stream_node_max_entries: i64 = 100
        self.array_slice_size: i64 = 4096
        self.array_sparse_kmax: i64 = 10
        self.array_sparse_kmin: i64 = 5
        self.stream_idmp_duration: i64 = 100
        self.stream_idmp_maxsize: i64 = 100
        self.builtin_modules: i64 = 1
        self.search_split_lines: i64 = 0
        self.search_default_scorer: i64 = 0
        self.search_settings: dict[bytes, int] = dict(SEARCH_DEFAULTS)  # FT.CONFIG also writes these
        self.durability: i64 = 0  # 0: async; 1: quorum
        self.allow_newer_data: i64 = 0
        self.rdb_version: i64 = 10
        self.rdb_load_allow_loss: i64 = 0
        self.rdb_version_check: i64 = 0  # 0: strict; 1: relaxed
        self.hll_sparse_max_bytes: i64 = 3000
        self.proto_max_bulk_len_bytes: i64 = 512 * 1024 * 1024
        self.client_query_buffer_limit_bytes: i64 = 1024 * 1024 * 1024
        self.rdb_compression: i64 = 1
        self.sanitize_dump_payload: i64 = SANITIZE_ALWAYS
        self.rdb_key_save_delay_us: i64 = 0
        self.key_load_delay_us: i64 = 0
        self.skip_checksum_validation: i64 = 0  # set by DEBUG, for RESTORE
        # These only choose between propagating UNLINK and DEL; freeing never blocks here.
        self.lazyfree_lazy_eviction: i64 = 0
        self.lazyfree_lazy_expire: i64 = 0
        self.lazyfree_lazy_server_del: i64 = 0
        self.lfu_log_factor: i64 = 10
        self.lfu_decay_time_minutes: i64 = 1
        self.active_expire_effort: i64 = 1
        self.maxmemory_bytes: i64 = 0
        self.maxmemory_policy: i64 = POLICY_NOEVICTION
        self.maxmemory_samples: i64 = 5
        self.maxmemory_eviction_tenacity: i64 = 10

"""The commands and value types of Bloom and Cuckoo filters, count-min sketches, top-k lists and t-digests."""

from typing import Final

from gossamer.modules.declaration import READ_KEY, WRITE_KEY, DataType, KeySpec, Module, command

BLOOM: Final = DataType(b"MBbloom--", 4, "storage:BloomCodec", packer="packing:BloomPacker")
CUCKOO: Final = DataType(b"MBbloomCF", 4, "storage:CuckooCodec", packer="packing:CuckooPacker")
COUNT_MIN: Final = DataType(b"CMSk-TYPE", 0, "storage:CountMinCodec", packer="packing:CountMinPacker")
TOP_K: Final = DataType(b"TopK-TYPE", 0, "storage:TopKCodec", packer="packing:TopKPacker")
T_DIGEST: Final = DataType(b"TDIS-TYPE", 0, "storage:TDigestCodec", packer="packing:TDigestPacker")

_READ: Final = ("readonly", READ_KEY)
_FAST: Final = ("readonly fast", READ_KEY)
_WRITE: Final = ("write denyoom", WRITE_KEY)
_SHRINK: Final = ("write", WRITE_KEY)
_MERGE: Final = ("write denyoom", (*WRITE_KEY, KeySpec("RO access", 2, count_at=0, first=1)))

_ITEMS: Final = "key item [item ...]"
_VALUES: Final = "key value [value ...]"
_INCREMENTS: Final = "key item increment [item increment ...]"
_SOURCES: Final = "destination numkeys source [source ...]"
_SCALING: Final = "[EXPANSION expansion] [NONSCALING]"
_INSERTED: Final = "[CAPACITY capacity] [NOCREATE] ITEMS item [item ...]"
_CUCKOO_OPTIONS: Final = "[BUCKETSIZE size] [MAXITERATIONS iterations] [EXPANSION expansion]"

_FILTER: Final = (
    ("add", 3, _WRITE, "key item", "Adds an item, creating the filter if needed."),
    ("exists", 3, _FAST, "key item", "Tests whether an item may have been added."),
    ("mexists", -3, _FAST, _ITEMS, "Tests whether each item may have been added."),
    ("debug", 2, _FAST, "key", "Describes the filter's layout."),
    ("scandump", 3, _READ, "key iterator", "Exports the next chunk of a filter."),
    ("loadchunk", 4, _WRITE, "key iterator data", "Imports a chunk from SCANDUMP."),
)
_INFO: Final = ("info", 2, _READ, "key", "Returns the settings and counters.")

# By prefix, file and ACL category: name, arity, access, syntax, summary.
_GROUPS: Final = {
    ("bf", "bloom", "bloom"): (
        *_FILTER,
        ("reserve", -4, _WRITE, f"key error_rate capacity {_SCALING}", "Creates a Bloom filter."),
        ("madd", -3, _WRITE, _ITEMS, "Adds items, creating the filter if needed."),
        ("insert", -4, _WRITE, f"key [ERROR error] {_SCALING} {_INSERTED}", "Adds items, with settings."),
        ("card", 2, _FAST, "key", "Counts the items that were added."),
        ("info", -2, _FAST, "key [CAPACITY|SIZE|FILTERS|ITEMS|EXPANSION]", _INFO[-1]),
    ),
    ("cf", "cuckoo", "cuckoo"): (
        *_FILTER,
        _INFO,
        ("reserve", -3, _WRITE, f"key capacity {_CUCKOO_OPTIONS}", "Creates a Cuckoo filter."),
        ("addnx", 3, _WRITE, "key item", "Adds an item unless it seems present."),
        ("insert", -4, _WRITE, f"key {_INSERTED}", "Adds items."),
        ("insertnx", -4, _WRITE, f"key {_INSERTED}", "Adds the items that do not seem present."),
        ("count", 3, _FAST, "key item", "Estimates how often an item was added."),
        ("del", 3, _SHRINK, "key item", "Removes one occurrence of an item."),
        ("compact", 2, _SHRINK, "key", "Frees the space of deleted items."),
    ),
    ("cms", "count_min", "cms"): (
        _INFO,
        ("initbydim", 4, _WRITE, "key width depth", "Creates a count-min sketch of a given size."),
        ("initbyprob", 4, _WRITE, "key error probability", "Creates a sketch of a given accuracy."),
        ("incrby", -4, _WRITE, _INCREMENTS, "Increases the counts of items."),
        ("query", -3, _READ, _ITEMS, "Estimates the counts of items."),
        ("merge", -4, _MERGE, f"{_SOURCES} [WEIGHTS weight [weight ...]]", "Stores a sum of sketches."),
    ),
    ("topk", "top_k", "topk"): (
        _INFO,
        ("reserve", -3, _WRITE, "key k [width depth decay]", "Creates a top-k list."),
        ("add", -3, _WRITE, _ITEMS, "Counts items and returns those they expel."),
        ("incrby", -4, _WRITE, _INCREMENTS, "Increases counts and returns the expelled items."),
        ("query", -3, _READ, _ITEMS, "Tests whether each item is in the list."),
        ("count", -3, _READ, _ITEMS, "Estimates the counts of items."),
        ("list", -2, _READ, "key [WITHCOUNT]", "Returns the items, most frequent first."),
    ),
    ("tdigest", "t_digest", "tdigest"): (
        _INFO,
        ("create", -2, _WRITE, "key [COMPRESSION compression]", "Creates a t-digest."),
        ("reset", 2, _WRITE, "key", "Removes all observations."),
        ("add", -3, _WRITE, _VALUES, "Adds observations."),
        ("merge", -4, _MERGE, f"{_SOURCES} [COMPRESSION compression] [OVERRIDE]", "Combines t-digests."),
        ("min", 2, _READ, "key", "Returns the smallest observation."),
        ("max", 2, _READ, "key", "Returns the largest observation."),
        ("quantile", -3, _READ, "key quantile [quantile ...]", "Estimates quantiles."),
        ("cdf", -3, _READ, _VALUES, "Estimates the share of observations below each value."),
        ("rank", -3, _READ, _VALUES, "Estimates the number of observations below each value."),
        ("revrank", -3, _READ, _VALUES, "Estimates the number of observations above each value."),
        ("byrank", -3, _READ, "key rank [rank ...]", "Estimates values by ascending rank."),
        ("byrevrank", -3, _READ, "key rank [rank ...]", "Estimates values by descending rank."),
        ("trimmed_mean", 4, _READ, "key low high", "Estimates the mean between two quantiles."),
    ),
}
_HANDLERS: Final = {"del": "delete", "list": "list_items", "min": "minimum", "max": "maximum"}

MODULE: Final = Module(
    b"bf",
    20802,
    __package__,
    types=(BLOOM, CUCKOO, COUNT_MIN, TOP_K, T_DIGEST),
    commands=tuple(
        command(
            f"{prefix}.{name}",
            f"{file}_commands:{_HANDLERS.get(name, name)}",
            arity,
            flags,
            category,
            keys,
            syntax,
            summary,
        )
        for (prefix, file, category), rows in _GROUPS.items()
        for name, arity, (flags, keys), syntax, summary in rows
    ),
)

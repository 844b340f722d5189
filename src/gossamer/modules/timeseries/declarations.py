"""The commands and the value type of time series."""

from typing import Final

from gossamer.modules.declaration import READ_KEY, WRITE_KEY, DataType, KeySpec, Module, command

SERIES: Final = DataType(
    b"TSDB-TYPE",
    8,
    "storage:SeriesCodec",
    state="index:LabelIndex",
    packer="packing:SeriesPacker",
    other_versions=(7,),
)

_READ: Final = ("readonly", READ_KEY)
_WAIT: Final = ("readonly blocking", READ_KEY)
_JOIN: Final = ("readonly", (KeySpec("RO access", 1, count_at=0, first=1),))
_QUERY: Final = ("readonly", ())
_WRITE: Final = ("write denyoom", WRITE_KEY)
_BATCH: Final = ("write denyoom", (KeySpec("RW access update", 1, last=-1, step=3),))
_PAIR: Final = (KeySpec("RW access update", 1, last=1),)

_SETTINGS: Final = (
    "[RETENTION milliseconds] [CHUNK_SIZE size] [DUPLICATE_POLICY policy] [IGNORE time_diff value_diff] "
    "[LABELS label value [label value ...]]"
)
_NEW: Final = f"[ENCODING encoding] {_SETTINGS}"
_ADD: Final = f"key timestamp value [ON_DUPLICATE policy] {_NEW}"
_STEP: Final = f"key amount [TIMESTAMP timestamp] {_NEW}"
_RANGE: Final = (
    "from to [LATEST] [FILTER_BY_TS timestamp [timestamp ...]] [FILTER_BY_VALUE min max] [COUNT count] "
    "[ALIGN alignment] [AGGREGATION aggregator duration] [BUCKETTIMESTAMP position] [EMPTY]"
)
_NRANGE: Final = f"numkeys key [key ...] {_RANGE}"
_FILTER: Final = "FILTER filter [filter ...]"
_SELECT: Final = f"[WITHLABELS|SELECTED_LABELS label [label ...]] {_FILTER}"
_MRANGE: Final = f"{_RANGE} [EXCLUDEEMPTY] {_SELECT} [GROUPBY label REDUCE reducer]"
_RULE: Final = "source destination AGGREGATION aggregator duration [alignment]"
_FOLLOW: Final = "key timestamp [BLOCK milliseconds min_count] [MAX_COUNT max_count]"

# By file: name, arity, access, syntax, summary.
_GROUPS: Final[dict[str, tuple[tuple[str, int, tuple[str, tuple[KeySpec, ...]], str, str], ...]]] = {
    "settings": (
        ("create", -2, _WRITE, f"key {_NEW}", "Creates a time series."),
        ("alter", -2, _WRITE, f"key {_SETTINGS}", "Changes the settings or labels of a series."),
    ),
    "writes": (
        ("add", -4, _WRITE, _ADD, "Adds a sample, creating the series if needed."),
        ("madd", -4, _BATCH, "key timestamp value [key timestamp value ...]", "Adds several samples."),
        ("incrby", -3, _WRITE, _STEP, "Adds a sample that exceeds the last one by an amount."),
        ("decrby", -3, _WRITE, _STEP, "Adds a sample that is below the last one by an amount."),
    ),
    "management": (
        ("del", 4, ("write", WRITE_KEY), "key from to", "Deletes a range of samples."),
        ("createrule", -6, ("write denyoom", _PAIR), _RULE, "Creates a compaction rule."),
        ("deleterule", 3, ("write", _PAIR), "source destination", "Deletes a compaction rule."),
        ("info", -2, _READ, "key [DEBUG]", "Returns the settings and counters."),
    ),
    "reads": (
        ("get", -2, _READ, "key [LATEST]", "Returns the last sample."),
        ("range", -4, _READ, f"key {_RANGE}", "Returns a range, oldest first."),
        ("revrange", -4, _READ, f"key {_RANGE}", "Returns a range, newest first."),
        ("nrange", -5, _JOIN, _NRANGE, "Joins series by timestamp, oldest first."),
        ("nrevrange", -5, _JOIN, _NRANGE, "Joins series by timestamp, newest first."),
        ("read", -3, _WAIT, _FOLLOW, "Returns samples from a time on, and can wait for them."),
    ),
    "label_queries": (
        ("mget", -3, _QUERY, f"[LATEST] {_SELECT}", "Returns the last sample of each matching series."),
        ("mrange", -4, _QUERY, _MRANGE, "Returns ranges of the matching series, oldest first."),
        ("mrevrange", -4, _QUERY, _MRANGE, "Returns ranges of the matching series, newest first."),
        ("queryindex", -2, _QUERY, "filter [filter ...]", "Lists the matching series."),
        ("querylabels", -2, _QUERY, f"LABELS|VALUES [label] [{_FILTER}]", "Lists label names or values."),
    ),
}
_HANDLERS: Final = {"del": "delete", "range": "forward_range", "revrange": "reverse_range"}

MODULE: Final = Module(
    b"timeseries",
    11202,
    __package__,
    types=(SERIES,),
    commands=tuple(
        command(
            f"ts.{name}",
            f"{file}:{_HANDLERS.get(name, name) if keys else 'query_labels'}",
            arity,
            flags,
            "timeseries",
            keys,
            syntax,
            summary,
            in_cluster="" if keys else "shards:query_labels",
        )
        for file, rows in _GROUPS.items()
        for name, arity, (flags, keys), syntax, summary in rows
    ),
)

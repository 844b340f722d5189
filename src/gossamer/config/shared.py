"""The directives that belong to a whole group (`group-members`): those that change what commands do or reply.

All others describe one member's process, machine or files, or its links to the other members.
"""

from typing import Final

from gossamer.config.directives import SEARCH_TUNING

NAMES: Final = frozenset(
    """requirepass acl-pubsub-default group-name timeout notify-keyspace-events busy-reply-threshold
    client-query-buffer-limit client-output-buffer-limit proto-max-bulk-len tracking-table-max-keys
    sanitize-dump-payload allow-newer-data active-expire-effort extended-redis-compatibility
    lazyexpire-nested-arbitrary-keys rdb-version-check value-compression""".split()
)
PREFIXES: Final = (
    "maxmemory", "lfu-", "lazyfree-", "min-replicas-", "hash-max-", "list-", "set-max-", "zset-", "hll-", "stream-",
    "array-", "search-", "bf-", "cf-", "ts-",
)  # fmt: skip
WITHOUT_EFFECT: Final = frozenset(
    ["search-workers", "ts-num-threads", "stream-stats", *[each.name for each in SEARCH_TUNING]]
)

# The shared state of a group that release 0.7.0 or earlier has founded lacks these. The values are their defaults.
ADDED_LATER: Final = {"value-compression": "no"}


def is_shared(name: str) -> bool:
    """`name` is a directive's own, not its alias."""
    return name in NAMES or (name.startswith(PREFIXES) and name not in WITHOUT_EFFECT)

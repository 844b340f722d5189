"""What the built-in modules do for other nodes. Each function is imported at its first use."""

from typing import Final

from gossamer.base.lazy import Lazy


def _of_search(path: str) -> Lazy:
    function = Lazy("search.shards." + path)
    function.extra = "search"
    return function


# The operations on documents. They take the node's Shards, its Share and a message, and return a message.
ON_SHARES: Final = {
    b"hits": _of_search("searching:find_hits"),
    b"search": _of_search("searching:find_candidates"),
    b"aggregate": _of_search("aggregating:find_rows"),
    b"hybrid": _of_search("aggregating:find_fused_rows"),
    b"rows": _of_search("release_04:find_rows"),
    b"fused": _of_search("release_04:find_fused_rows"),
    b"fields": _of_search("later_pages:reload"),
    b"profile": _of_search("inspection:count_operators"),
    b"info": _of_search("inspection:describe_index"),
    b"tags": _of_search("inspection:list_tags"),
    b"documents": _of_search("inspection:load_documents"),
    b"spellings": _of_search("inspection:count_spellings"),
    b"idle": _of_search("changing:idle_time"),
    b"delete": _of_search("changing:delete_documents"),
    b"series": Lazy("timeseries.shards:find_series"),
}
# These do not depend on slots, and take no Share.
ON_NODES: Final = {
    b"page": _of_search("cursors:read_page"),
    b"advance": _of_search("cursors:advance"),
}

# For keeper.py.
APPLY: Final = _of_search("applying:apply")
JOIN: Final = _of_search("entries:joined")
MAINTAIN: Final = _of_search("changing:maintain")

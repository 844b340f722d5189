"""The parameters that choose a set of keys, for the routes that list, change or export it."""

from __future__ import annotations

from typing import Final

from gossamer.ops.browse.scans.key_filter import ScanFilter, Selection
from gossamer.ops.browse.text import BrowseError, unescape
from gossamer.web.browse.parameters import Parameters

SELECTED_MAX: Final = 2000


def selection_of(given: Parameters) -> Selection | None:
    """The parameter `selected`: a list of objects, each with a `key` and its `db`, or with a folder's `prefix`."""
    if given.values.get("selected") is None:
        return None
    items = [Parameters(given.workspace, each) for each in given.typed("selected", [])]
    if len(items) > SELECTED_MAX:
        raise BrowseError(f"Select at most {SELECTED_MAX} keys and folders, or use a filter.")
    return Selection(
        frozenset((each.database(), each.name("key")) for each in items if "key" in each.values),
        tuple(each.name("prefix") for each in items if "key" not in each.values),
    )


def filter_of(given: Parameters) -> ScanFilter:
    return ScanFilter(
        given.pattern(),
        given.database(-1),
        given.text("type"),
        given.text("ttl"),
        given.flag("measure_all"),
        unescape(given.text("group")),
        unescape(given.text("without")),
        unescape(given.text("without_stems")),
        given.text("search"),
        selection_of(given),
    )

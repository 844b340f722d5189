"""The parameters that choose a set of keys, for the routes that list, change or export it."""

from __future__ import annotations

from gossamer.ops.browse.key_scan import ScanFilter
from gossamer.ops.browse.text import unescape
from gossamer.web.browse.parameters import Parameters


def filter_of(given: Parameters) -> ScanFilter:
    return ScanFilter(
        given.pattern(),
        given.database(-1),
        given.text("type"),
        given.text("ttl"),
        given.flag("measure_all"),
        unescape(given.text("group")),
        unescape(given.text("without")),
    )

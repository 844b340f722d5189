"""The routes of the data browser's Keys and Memory views, which share their scans."""

from __future__ import annotations

from typing import Final

from gossamer.ops.browse.scans.key_index import ORDERS
from gossamer.ops.browse.scans.key_scan import PAGE_ROWS, KeyScan
from gossamer.ops.browse.text import BrowseError, Document, unescape
from gossamer.web.browse.filters import filter_of
from gossamer.web.browse.parameters import Parameters, Route

FOLDERS_MAX: Final = 64
ROWS_MAX: Final = 1000


def scan_of(given: Parameters) -> KeyScan:
    return given.workspace.scan(given.source(), filter_of(given), given.flag("fresh"), given.flag("renew"))


def page_of(scan: KeyScan, folder: Parameters, given: Parameters) -> Document:
    prefix, start = folder.name("prefix"), folder.position(False, "", 0)
    limit = folder.integer("limit", PAGE_ROWS, ROWS_MAX)
    if not (order := given.text("sort")):
        return scan.listing(prefix, start, limit, given.flag("flat"))
    if order not in ORDERS:
        raise BrowseError(f"The order must be one of {', '.join(ORDERS)}.")
    return scan.sorted_listing(prefix, order, start[-1], limit)


def list_keys(given: Parameters) -> Document:
    """The state of the scan, and a page of each open folder (a key prefix, such as `user:`)."""
    scan = scan_of(given)
    status = scan.status(unescape(given.text("prefix")))
    folders = [
        Parameters(given.workspace, each) for each in given.typed("folders", [{"prefix": ""}])[:FOLDERS_MAX]
    ]
    return {"scan": status, "folders": [page_of(scan, each, given) for each in folders]}


def stop_scan(given: Parameters) -> Document:
    scan = given.workspace.scans.get(given.text("id"))
    scan.stopped.set()
    scan.ended.wait(1)
    return {}


def memory(given: Parameters) -> Document:
    scan = scan_of(given)
    return {"scan": scan.status(), **scan.memory()}


ROUTES: Final[dict[str, Route]] = {"keys": list_keys, "keys/stop": stop_scan, "memory": memory}

"""The data browser's routes that preview and change many keys."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from gossamer.ops.browse.editing.bulk import BulkChange, Deletion, TtlChange
from gossamer.ops.browse.scans.key_scan import KeyScan
from gossamer.ops.browse.source import FAILURES
from gossamer.ops.browse.text import Document
from gossamer.ops.browse.workspace import Workspace
from gossamer.web.browse.filters import filter_of
from gossamer.web.browse.parameters import Parameters, Route

PREVIEW_ROWS: Final = 100


def preview(given: Parameters) -> Document:
    """Start a scan that lists the keys to be changed or exported, or with `id` report on that scan."""
    workspace = given.workspace
    if given.text("id"):
        scan = workspace.previews.get(given.text("id"))
    else:
        scan = workspace.previews.start(KeyScan(given.source(), filter_of(given), workspace.separator))
        scan.wait_for_rows()
    return {"scan": scan.status(), **scan.listing(b"", (True, b"", 0), PREVIEW_ROWS, True)}


def preview_change(given: Parameters) -> Document:
    given.source().check_writable()
    return preview(given)


def update_lists(workspace: Workspace, changed: KeyScan) -> None:
    """Read a few changed keys again. If they are many or cannot be read, the lists are scanned again instead."""
    rows = changed.index.rows(b"", (b"", 0), PREVIEW_ROWS + 1, True)
    if len(rows) > PREVIEW_ROWS:
        workspace.keys_changed()
        return
    try:
        for row in rows:
            workspace.key_changed(row.db, row.key)
    except FAILURES:
        workspace.keys_changed()


def start(given: Parameters, change: Callable[[KeyScan, int, Callable[[], None]], BulkChange]) -> Document:
    workspace = given.workspace
    with workspace.previews.lock:  # a preview is used only once
        scan = workspace.previews.get(given.text("id"))
        job = workspace.changes.start(
            change(scan, given.integer("keys"), partial(update_lists, workspace, scan))
        )
        workspace.previews.drop(scan)
    return job.status()


ROUTES: Final[dict[str, Route]] = {
    "keys/preview": preview,
    "change/preview": preview_change,
    "change/delete-previewed": lambda given: start(given, Deletion),
    "change/ttl-previewed": lambda given: start(given, partial(TtlChange, ttl_ms=given.integer("ttl_ms"))),
}

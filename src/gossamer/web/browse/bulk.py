"""The data browser's routes that preview and change many keys."""

from __future__ import annotations

from typing import Final

from gossamer.ops.browse.bulk import Deletion
from gossamer.ops.browse.key_scan import KeyScan
from gossamer.ops.browse.text import Document
from gossamer.web.browse.filters import filter_of
from gossamer.web.browse.parameters import Parameters, Route

PREVIEW_ROWS: Final = 100


def preview(given: Parameters) -> Document:
    """Start a scan that lists the keys to be deleted, or with `id` report on that scan."""
    workspace = given.workspace
    given.source().check_writable()
    if given.text("id"):
        scan = workspace.previews.get(given.text("id"))
    else:
        scan = workspace.previews.start(KeyScan(given.source(), filter_of(given), workspace.separator))
        scan.wait_for_rows()
    return {"scan": scan.status(), **scan.listing(b"", (True, b"", 0), PREVIEW_ROWS, True)}


def delete_previewed(given: Parameters) -> Document:
    workspace = given.workspace
    with workspace.previews.lock:  # a preview is used only once
        scan = workspace.previews.get(given.text("id"))
        job = workspace.changes.start(Deletion(scan, given.integer("keys"), workspace.keys_changed))
        workspace.previews.drop(scan)
    return job.status()


ROUTES: Final[dict[str, Route]] = {"change/preview": preview, "change/delete-previewed": delete_previewed}

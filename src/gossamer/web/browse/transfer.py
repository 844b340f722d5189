"""The data browser's routes that export, import and duplicate keys.

A file is uploaded in base64 pieces, so that no request exceeds the body limit of a proxy.
"""

from __future__ import annotations

import base64
import time
from typing import Final

from gossamer.ops.browse.editing.duplicates import duplicate
from gossamer.ops.browse.jobs import Job
from gossamer.ops.browse.text import BrowseError, Document
from gossamer.ops.browse.transfer.exports import Export
from gossamer.ops.browse.transfer.imports import Import, ImportPreview, Upload
from gossamer.ops.browse.transfer.spool import SpoolReader
from gossamer.ops.browse.workspace import Workspace
from gossamer.web.browse.parameters import DATABASE_MAX, Parameters, Route
from gossamer.web.serving import PageRequest

PIECE_BYTES: Final = 1 << 18
NAME_CHARACTERS: Final = 200


def transfer[J: Job](workspace: Workspace, job_id: str, kind: type[J]) -> J:
    if not isinstance(job := workspace.transfers.get(job_id), kind):
        raise BrowseError("The id belongs to another kind of transfer.")
    return job


def status(given: Parameters) -> Document:
    return given.workspace.transfers.poll(given.text("id"), given.flag("stop"))


def discard(given: Parameters) -> Document:
    """Stop a transfer, and free its file."""
    given.workspace.transfers.discard(given.text("id"))
    return {}


def start_export(given: Parameters) -> Document:
    preview = given.workspace.previews.get(given.text("id"))
    job = Export(preview, given.integer("keys"), given.text("format", "rdb"))
    return given.workspace.transfers.start(job).status()


def send_export(request: PageRequest, workspace: Workspace, job_id: str) -> None:
    """Answer with the file of a complete export. Its declared length lets the browser detect a broken download."""
    job = transfer(workspace, job_id, Export)
    if job.file is None:
        raise BrowseError("The export is not complete.")
    name = f"keys-{time.strftime('%Y%m%d-%H%M%S')}.{job.format}"
    headers = {
        "Content-Disposition": f'attachment; filename="{name}"',
        "Content-Length": str(job.file.size_bytes),
    }
    request.begin_stream("application/octet-stream", headers)
    reader = SpoolReader(job.file)
    while request.command == "GET" and (piece := reader.read(PIECE_BYTES)):
        request.wfile.write(piece)


def begin_upload(given: Parameters) -> Document:
    given.source().check_writable()
    upload = Upload(given.text("name", "the file")[:NAME_CHARACTERS], given.integer("size_bytes"))
    return given.workspace.transfers.start(upload).status()


def append_piece(given: Parameters) -> Document:
    try:
        data = base64.b64decode(given.text("data"), validate=True)
    except ValueError:
        raise BrowseError("The parameter data is not base64.") from None
    transfer(given.workspace, given.text("id"), Upload).append(given.integer("offset"), data)
    return {}


def preview_import(given: Parameters) -> Document:
    upload = transfer(given.workspace, given.text("id"), Upload)
    return given.workspace.transfers.start(ImportPreview(upload, given.source(), given.database(-1))).status()


def start_import(given: Parameters) -> Document:
    workspace = given.workspace
    with workspace.transfers.lock:  # a preview is used only once
        preview = transfer(workspace, given.text("id"), ImportPreview)
        choices = (given.flag("replace"), given.text("ttl", "shift"))
        job = workspace.changes.start(
            Import(preview, given.integer("keys"), *choices, workspace.keys_changed)
        )
        workspace.transfers.drop(preview)
    return job.status()


def duplicate_key(given: Parameters) -> Document:
    copy = (given.integer("to_db", 0, DATABASE_MAX), given.name("to"))
    problems = duplicate(given.source(), (given.database(), given.name("key")), copy, given.text("type"))
    given.workspace.key_changed(*copy)
    return {"problems": problems}


ROUTES: Final[dict[str, Route]] = {
    "transfer/status": status,
    "transfer/discard": discard,
    "transfer/export": start_export,
    "change/upload": begin_upload,
    "change/upload-piece": append_piece,
    "change/preview-import": preview_import,
    "change/import": start_import,
    "change/duplicate": duplicate_key,
}

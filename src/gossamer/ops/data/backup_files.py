"""Detects that snapshot files named on the command line are only a part of their backup's data.

A backup of `gossamer backup` is a folder with one snapshot for each shard, and a manifest that lists them.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from typing import Final

from gossamer.ops.backup.records import MANIFEST, is_name, read_manifest
from gossamer.ops.data.extras import UNREAD_ARCHIVE
from gossamer.ops.stores.object_store import is_object_url
from gossamer.ops.stores.stores import Absent, StoreError, open_location

SHARD_FILE: Final = re.compile(r"shard-\d+\.rdb\.zst")
UNCERTAIN: Final = "so it is unknown whether the snapshots of this backup have all its keys"


def unread_data_by_path(names: Iterable[str], is_whole_folder: bool) -> dict[str, str]:
    """Map each path or object URL to the reason why some keys of its backup would not be read, if there is one."""
    folders: dict[str, dict[str, str]] = {}
    for name in names:
        path = name if is_object_url(name) else os.path.realpath(name).replace(os.sep, "/")
        folder, _, file = path.rpartition("/")
        if SHARD_FILE.fullmatch(file):
            folders.setdefault(folder or "/", {})[name] = file
    return {
        name: unread_data
        for folder, files in folders.items()
        if (unread_data := unread_data_in_folder(folder, set(files.values()) if is_whole_folder else None))
        for name in files
    }


def unread_data_in_folder(folder: str, present: set[str] | None) -> str:
    try:
        manifest = read_manifest(open_location(folder), "")
    except Absent:
        return f"its folder has no manifest, {UNCERTAIN}" if is_name(folder.rpartition("/")[2]) else ""
    except StoreError as error:
        return f"{error}, {UNCERTAIN}"
    if manifest.needs_replay():
        return UNREAD_ARCHIVE
    missing = [shard.file for shard in manifest.shards if present is not None and shard.file not in present]
    return f"this backup lacks {', '.join(missing)}" if missing else ""


def store_hint(folder: str, paths: Iterable[str]) -> str:
    """If a folder with these files is a backup store, the end of a message that says what to name instead."""
    names = [os.path.basename(os.path.dirname(path)) for path in paths if os.path.basename(path) == MANIFEST]
    newest = max(filter(is_name, names), default="")
    return (
        newest
        and f"; it is a backup store, so name one of its backups, such as {os.path.join(folder, newest)}/"
    )

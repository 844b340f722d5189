"""Detects that snapshot files named on the command line are only a part of their backup's data.

A backup of `gossamer backup` is a folder with one snapshot for each shard, and a manifest that lists them. One of
`gossamer cluster backup` lists them in nodes.json.
"""

from __future__ import annotations

import fnmatch
import os
import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from gossamer.ops.data.dataset import Slots
from gossamer.ops.data.extras import UNREAD_ARCHIVE
from gossamer.ops.data.node_files import SNAPSHOTS, saved_nodes, slots_of_node
from gossamer.ops.stores.backup_records import is_name, read_manifest
from gossamer.ops.stores.object_store import is_object_url
from gossamer.ops.stores.stores import Absent, StoreError, open_location

SHARD_FILE: Final = re.compile(r"shard-\d+\.rdb\.zst")
NODE_FILE: Final = re.compile(r"\w+-node-.+-([0-9a-f]{40})\.rdb(\.gz|\.zst)?")
UNCERTAIN: Final = "so it is unknown whether the snapshots of this backup have all its keys"


class ShardFile(NamedTuple):
    slots: Slots | None  # None: not known to be of a cluster
    unread_data: str = ""  # why some keys of its backup would not be read


def shard_files(names: Iterable[str], is_whole_folder: bool) -> dict[str, ShardFile]:
    """What is known about each path or object URL from the other files in its folder."""
    folders: dict[str, dict[str, str]] = {}
    for name in names:
        path = name if is_object_url(name) else os.path.realpath(name).replace(os.sep, "/")
        folder, _, file = path.rpartition("/")
        folders.setdefault(folder or "/", {})[name] = file
    found: dict[str, ShardFile] = {}
    for folder, files in folders.items():
        known: dict[str, ShardFile] = {}
        if shards := set(filter(SHARD_FILE.fullmatch, files.values())):
            known |= by_manifest(folder, shards, is_whole_folder)
        if node_ids := {each[0]: each[1] for each in map(NODE_FILE.fullmatch, files.values()) if each}:
            known |= by_node_list(folder, node_ids, is_whole_folder)
        if not is_object_url(folder):
            for file in fnmatch.filter(files.values(), SNAPSHOTS):
                known.setdefault(file, ShardFile(slots_of_node(folder, file)))
        found |= {name: known[file] for name, file in files.items() if file in known}
    return found


def by_manifest(folder: str, files: set[str], is_whole_folder: bool) -> dict[str, ShardFile]:
    try:
        manifest = read_manifest(open_location(folder), "")
    except Absent:
        problem = f"its folder has no manifest, {UNCERTAIN}" if is_name(folder.rpartition("/")[2]) else ""
        return dict.fromkeys(files, ShardFile(None, problem))
    except StoreError as error:
        return dict.fromkeys(files, ShardFile(None, f"{error}, {UNCERTAIN}"))
    missing = [shard.file for shard in manifest.shards if is_whole_folder and shard.file not in files]
    problem = f"this backup lacks {', '.join(missing)}" if missing else ""
    slots = {shard.file: shard.slots for shard in manifest.shards if manifest.kind == "cluster"}
    return {
        file: ShardFile(slots.get(file), UNREAD_ARCHIVE if manifest.needs_replay() else problem)
        for file in files
    }


def by_node_list(folder: str, node_ids: dict[str, str], is_whole_folder: bool) -> dict[str, ShardFile]:
    """`node_ids` has the node of each file."""
    try:
        nodes = saved_nodes(open_location(folder).get("nodes.json"))
    except Absent:
        return {}
    except (StoreError, ValueError) as error:
        return dict.fromkeys(node_ids, ShardFile([], f"nodes.json is unreadable ({error}), {UNCERTAIN}"))
    primaries = {name: node.slots for name, node in nodes.items() if not node.primary_id}
    problem = ""
    if missing := [name for name, slots in primaries.items() if slots and name not in node_ids.values()]:
        problem = f"this backup lacks the snapshot of node {', '.join(missing)}"
    elif others := [file for file, name in node_ids.items() if name not in primaries]:
        problem = f"its folder also has {', '.join(others)}, from another backup"
    return {
        file: ShardFile(primaries.get(name, []), problem if is_whole_folder else "")
        for file, name in node_ids.items()
    }

"""Reads which slots a cluster node had, from the files that are stored beside its data."""

from __future__ import annotations

import glob
import json
import os
import re
from pathlib import Path
from typing import Final, NamedTuple

from gossamer.base.crc16 import SLOT_COUNT
from gossamer.ops.data.dataset import Slots

SNAPSHOT: Final = "dump.rdb"
SNAPSHOTS: Final = "dump*.rdb"


class SavedNode(NamedTuple):
    primary_id: str  # empty for a primary
    slots: Slots


def saved_nodes(document: bytes) -> dict[str, SavedNode]:
    """The nodes in the nodes.json of `cluster backup` or redis-cli, by ID. Raises ValueError."""
    try:
        nodes = {
            str(node["name"]): SavedNode(
                str(node["replicate"] or ""), [(int(a), int(b)) for a, b in node["slots"]]
            )
            for node in json.loads(document)
        }
    except KeyError, TypeError:
        raise ValueError("not a list of nodes") from None
    if not all(0 <= first <= last < SLOT_COUNT for node in nodes.values() for first, last in node.slots):
        raise ValueError("a slot is out of range")
    return nodes


def node_file(directory: str, snapshot: str) -> str:
    """The node's `cluster-config-file`. Nodes that share a directory differ by a suffix, such as the port."""
    found = glob.glob("nodes*.conf", root_dir=directory)
    if len(found) == 1 and (snapshot == SNAPSHOT or len(glob.glob(SNAPSHOTS, root_dir=directory)) == 1):
        return found[0]
    return f"nodes{snapshot.removeprefix('dump').removesuffix('.rdb')}.conf"


def slots_of_node(directory: str, snapshot: str = SNAPSHOT) -> Slots | None:
    """The slots of the shard that a data directory belongs to: none if they are unreadable, None without nodes.conf."""
    path = Path(directory, node_file(directory, snapshot))
    try:
        text = path.read_text("utf-8", "replace")
    except OSError:
        return [] if os.path.lexists(path) else None
    nodes = {words[0]: words for words in map(str.split, text.splitlines()) if len(words) >= 8}
    for words in nodes.values():
        if "myself" in words[2].split(","):
            ranges = (
                re.fullmatch("([0-9]{1,5})(?:-([0-9]{1,5}))?", each)
                for each in nodes.get(words[3], words)[8:]
            )
            return [(int(each[1]), min(int(each[2] or each[1]), SLOT_COUNT - 1)) for each in ranges if each]
    return []

"""Writes the memory report of `rdb_report.py` as one HTML file, which loads nothing from outside and sends nothing.

Owns which parts of the report the page gets. The template is `rdb_page.html`. Names of keys are embedded as
data that cannot break out of its element, and are shown only as text. The page allows no script except its
own.
"""

from __future__ import annotations

import base64
import hashlib
import json
from importlib.resources import files
from typing import Any, Final

from gossamer.base.crc16 import SLOT_COUNT
from gossamer.ops.files.rdb_report import MEMORY, PrefixNode, Report, report_object, row_object, time_text

NODES_BELOW_MAX: Final = 199  # the page draws a tile for each of these prefixes, and one for the other keys
DEEPEST: Final = 12
SLOTS_A_BAR: Final = 128
SCRIPT_BEGIN: Final = "<script>"
SCRIPT_END: Final = "</script>"


def node_object(node: PrefixNode, depth: int = 0) -> dict[str, Any]:
    """A prefix and the prefixes below it; if there are very many, only the largest.

    One more entry stands for all other keys, so that the tiles add up to their parent.
    """
    below = node.sorted()[:NODES_BELOW_MAX] if depth < DEEPEST else []
    rest = PrefixNode(
        f"{node.name} (other keys)".lstrip() if depth or len(below) < len(node.below) else "(no prefix)"
    )
    rest.row = [total - sum(each.row[at] for each in below) for at, total in enumerate(node.row)]
    if rest.row[MEMORY] and (below or not depth):
        below = sorted([*below, rest], key=lambda each: -each.row[MEMORY])
    return {
        "name": node.name,
        **row_object(node.row),
        "below": [node_object(each, depth + 1) for each in below],
    }


def slot_objects(report: Report) -> list[dict[str, int]]:
    bars = [
        {"first": first, "last": first + SLOTS_A_BAR - 1, "keys": 0, "memory_bytes": 0}
        for first in range(0, SLOT_COUNT, SLOTS_A_BAR)
    ]
    for slot, row in report.rows["slots"].items():
        bars[slot // SLOTS_A_BAR]["keys"] += row[0]
        bars[slot // SLOTS_A_BAR]["memory_bytes"] += row[MEMORY]
    return bars


def embedded(value: object) -> str:
    """JSON for embedding in HTML: no character of it can begin or end an element."""
    text = json.dumps(value, separators=(",", ":"))
    return text.replace("&", "\\u0026").replace("<", "\\u003c").replace(">", "\\u003e")


def page_of(report: Report) -> str:
    """The complete HTML page."""
    data = report_object(report)
    del data["prefixes"]
    data["tree"] = node_object(report.tree())
    data["slots"] = slot_objects(report)
    data["largest"] = [
        {**row, "expires": time_text(-1 if row["expire_at_ms"] is None else row["expire_at_ms"])}
        for row in data["largest"]  # type: ignore[attr-defined]
    ]
    page = files("gossamer.ops.files").joinpath("rdb_page.html").read_text(encoding="utf-8")
    script = page.rpartition(SCRIPT_BEGIN)[2].partition(SCRIPT_END)[0]
    digest = base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()
    head, _, rest = page.partition(">DATA<")
    return f"{head.replace('SCRIPT-HASH', 'sha256-' + digest)}>{embedded(data)}<{rest}"

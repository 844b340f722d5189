"""Nested replies of the commands that describe indexes and queries."""

import math
from typing import Any

from gossamer.resp.writer import ReplyWriter


def write_tree(reply: ReplyWriter, value: Any) -> None:
    """Write nested Python values as a reply. Texts become simple strings where possible."""
    if isinstance(value, dict):
        reply.map(len(value))
        for item in flattened(value):
            write_tree(reply, item)
    elif isinstance(value, list):
        reply.array(len(value))
        for item in value:
            write_tree(reply, item)
    elif isinstance(value, int):
        reply.integer(value)
    elif isinstance(value, float) and math.isnan(value):
        reply.double_text(b"nan")
    elif isinstance(value, float):
        reply.double(value)
    elif isinstance(value, str):
        reply.simple(value.encode())
    elif b"\r" in value or b"\n" in value:
        reply.bulk(value)
    else:
        reply.simple(value)


def flattened(pairs: dict[Any, Any]) -> list[Any]:
    return [item for pair in pairs.items() for item in pair]

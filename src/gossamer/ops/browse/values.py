"""Describes a key and one page of its value, for every type.

Strings are sent to the browser as cells. A cell is the beginning of a string as text, with its full size (see text.py).
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from gossamer.ops.browse.connections import STRING_MAX_BYTES
from gossamer.ops.browse.decoders.decoding import TreeBuilder, decode, glance, parse_json
from gossamer.ops.browse.decoders.structures import TooLarge
from gossamer.ops.browse.editing.versions import element_version, version_of, version_to_show
from gossamer.ops.browse.elements import (
    BLOCKING_BYTES,
    CELL_BYTES,
    EXACT_MAX_ELEMENTS,
    PAGE_ELEMENTS,
    Collection,
    Size,
    as_bytes,
    is_unread,
    number_in,
    size_of_key,
)
from gossamer.ops.browse.scans.name_search import NameSearch
from gossamer.ops.browse.source import Key
from gossamer.ops.browse.text import (
    BrowseError,
    Clipped,
    Document,
    NeedsConfirmation,
    cell,
    escape,
    plain_text,
)
from gossamer.ops.common.amounts import number_of, size_text

STRING_PAGE_BYTES: Final = 32 << 10
CHUNK_BYTES: Final = 256 << 10
SAMPLES: Final = 1000
GROUPS_MAX: Final = 200
# For the types whose elements can expire: the first letter of the commands, and the keyword before the elements.
EXPIRY_WORDS: Final = {"hash": ("H", "FIELDS"), "set": ("S", "MEMBERS")}
JSON_TYPE: Final = "ReJSON-RL"
COLLECTIONS: Final = ("hash", "list", "set", "zset", "stream", "array", "vectorset")
INFO_COMMANDS: Final = {
    "MBbloom--": "BF.INFO",
    "MBbloomCF": "CF.INFO",
    "CMSk-TYPE": "CMS.INFO",
    "TopK-TYPE": "TOPK.INFO",
    "TDIS-TYPE": "TDIGEST.INFO",
    "TSDB-TYPE": "TS.INFO",
    "vectorset": "VINFO",
}
QUANTILES: Final = ("0", "0.01", "0.1", "0.25", "0.5", "0.75", "0.9", "0.99", "0.999", "1")


@dataclass(frozen=True)
class PageRequest:
    position: str = ""
    search: NameSearch | None = None
    descending: bool = False
    path: str = "$"  # in a JSON document
    confirmed: bool = False


def summary(key: Key, kind: str, size: Size) -> Document:
    ttl_ms = key.call("PTTL")
    return {
        "type": kind,
        "ttl_ms": None if ttl_ms < 0 else ttl_ms,
        "length": size.length,
        "memory_bytes": size.memory_bytes,
    }


def describe(key: Key, request: PageRequest) -> Document:
    """The key's type, TTL and size, and the requested page.

    If reading the page may block the server, the result has the reason under `confirm` instead.
    """
    version = version_to_show(key)
    kind = key.type()
    if kind == "none":
        return {"type": kind}
    size = size_of_key(key, kind)
    document: Document = {
        **summary(key, kind, size),
        "version": version,
        "encoding": flat_text(key.call_if_available("OBJECT ENCODING") or b""),
        "node": str(key.router.owner_of(key.name)) if key.router.is_cluster() else "",
    }
    if kind in INFO_COMMANDS:
        document["properties"] = properties(key.call_if_available(INFO_COMMANDS[kind]) or [])
    try:
        return document | content(key, kind, size, request)
    except NeedsConfirmation as reason:
        return document | {"confirm": str(reason)}


def content(key: Key, kind: str, size: Size, request: PageRequest) -> Document:
    if kind == "string":
        return string_page(key, size.length or 0, number_in(request.position or "0"))
    if kind in COLLECTIONS:
        return collection_page(key, kind, size, request)
    if kind == JSON_TYPE:
        return json_page(key, size, request)
    if kind == "TSDB-TYPE":
        return series_page(key, request.position)
    if kind == "TopK-TYPE":
        items = key.call("TOPK.LIST", "WITHCOUNT")[: 2 * SAMPLES]
        return {"table": [["Item", "Count"], *properties(items)]}
    if kind == "TDIS-TYPE":
        values = map(flat_text, key.call("TDIGEST.QUANTILE", *QUANTILES))
        return {"table": [["Quantile", "Value"], *zip(QUANTILES, values, strict=True)]}
    return {}


def flat_text(reply: Any) -> str:
    if isinstance(reply, list):
        parts = [
            f"({flat_text(each)})" if isinstance(each, list) else flat_text(each) for each in reply[:100]
        ]
        return ", ".join(parts) + (" …" if len(reply) > 100 else "")
    return "" if reply is None else escape(as_bytes(reply)[:CELL_BYTES])


def properties(reply: list[Any]) -> list[list[str]]:
    return [[flat_text(name), flat_text(value)] for name, value in zip(reply[::2], reply[1::2], strict=False)]


# -- strings ------------------------------------------------------------------------------------------------


def string_chunks(key: Key, length: int) -> Iterator[bytes]:
    for start in range(0, length, CHUNK_BYTES):
        yield key.call("GETRANGE", start, min(start + CHUNK_BYTES, length) - 1)


def bytes_page(data: bytes, offset: int, length: int) -> Document:
    """A page of a string, from the `data` at `offset`. A page of text begins and ends at a whole character."""
    data = data[:STRING_PAGE_BYTES]
    skipped = len(data[:3]) - len(data[:3].lstrip(bytes(range(0x80, 0xC0)))) if offset else 0
    if (text := plain_text(data[skipped:], offset + len(data) < length)) is not None:
        data, offset = text.encode(), offset + skipped
    end = offset + len(data)
    return {
        "offset": offset,
        "hex": data.hex(),
        "cell": cell(data, len(data)),
        "next": str(end) if data and end < length else None,
    }


def string_page(key: Key, length: int, offset: int) -> Document:
    if offset:
        return bytes_page(key.call("GETRANGE", offset, offset + STRING_PAGE_BYTES - 1), offset, length)
    head = key.call("GETRANGE", 0, STRING_MAX_BYTES - 1)
    return whole_value(head, length if len(head) == STRING_MAX_BYTES else len(head))


def whole_value(head: bytes, length: int) -> Document:
    """The first page of a string or an element, with its decoded form."""
    document = {**bytes_page(head, 0, length), "decoded": decode(head, len(head) == length), "size": length}
    if head.startswith(b"HYLL") and len(head) >= 16:  # read the cached count: PFCOUNT would write to the key
        cached = "not cached" if head[15] & 0x80 else str(int.from_bytes(head[8:16], "little"))
        document["properties"] = [["Format", "HyperLogLog"], ["Cardinality", cached]]
    return document


def read_element(key: Key, kind: str, name: bytes, confirmed: bool) -> bytes:
    """A string, a JSON value at a path, or one element of a collection. It is clipped if it is very large."""
    if kind in ("string", "hash"):
        size = key.call("STRLEN") if kind == "string" else key.call("HSTRLEN", name)
        if size > BLOCKING_BYTES and not confirmed:
            raise NeedsConfirmation(
                f"This value has {size_text(size)}. The server can send it only whole, and serves no other "
                "client while it copies it."
            )
    value = key.call(*read_command(kind, name))
    if value is None:
        raise BrowseError("It no longer exists.")
    return value  # type: ignore[no-any-return]


def read_command(kind: str, name: bytes) -> tuple[Any, ...]:
    commands = {"hash": "HGET", "list": "LINDEX", "zset": "ZSCORE", "array": "ARGET", JSON_TYPE: "JSON.GET"}
    if kind == "string":
        return ("GET",)
    if kind not in commands:
        raise BrowseError(f"An element of a {kind} cannot be read alone.")
    return commands[kind], name


def editable(key: Key, kind: str, name: bytes) -> Document:
    """The whole text of a value for an editor, and the version to send back with the edit."""
    too_large = BrowseError(f"Values over {size_text(STRING_MAX_BYTES)} cannot be edited here.")
    try:
        value = read_element(key, kind, name, False)
    except NeedsConfirmation:
        raise too_large from None
    if isinstance(value, Clipped):
        raise too_large
    version = element_version(kind, value)
    if kind == JSON_TYPE:
        if (matches := len(key.call("JSON.TYPE", name) or [])) != 1:
            raise BrowseError(f"The path matches {number_of(matches, 'value')} now, not one.")
        value = value[1:-1]
    return {"cell": cell(value, len(value)), "version": version}


# -- collections --------------------------------------------------------------------------------------------


def element_cell(data: bytes) -> Document:
    """A cell with its likely format. A partial one has the checksum by which to ask for the whole."""
    found = cell(data, CELL_BYTES) | glance(data)
    return found | {"checksum": version_of(data)} if found["partial"] and not is_unread(data) else found


def collection_page(key: Key, kind: str, size: Size, request: PageRequest) -> Document:
    collection = Collection(key, kind, size, request.confirmed, request.search, request.descending)
    elements, following = collection.page(request.position)
    rows = [
        {
            "name": element_cell(name),
            "values": [element_cell(each) for each in values[: 2 * PAGE_ELEMENTS]],
            "omitted": max(len(values) // 2 - PAGE_ELEMENTS, 0),
            "version": element_version(kind, *values),
        }
        for name, values in elements
    ]
    if kind in EXPIRY_WORDS and elements:
        names = [element.name for element in elements]
        prefix, keyword = EXPIRY_WORDS[kind]
        ttls = key.call_if_available(f"{prefix}PTTL", keyword, len(names), *names) or ()
        for row, ttl_ms in zip(rows, ttls, strict=False):
            row["ttl_ms"] = ttl_ms if ttl_ms >= 0 else None
    document: Document = {"rows": rows, "next": following}
    if kind == "stream":
        document["groups"] = records(key.call_if_available("XINFO GROUPS") or [])
    return document


def records(reply: list[Any]) -> list[dict[str, str]]:
    return [{name: value for name, value in properties(each)} for each in reply[:GROUPS_MAX]]


def vector(key: Key, name: bytes) -> Document:
    return {"vector": list(map(flat_text, (key.call("VEMB", name) or [])[:4096]))}


def series_page(key: Key, position: str) -> Document:
    """The samples up to a timestamp. An aggregation over the whole series would visit every sample."""
    found = key.call("TS.REVRANGE", "-", number_in(position) if position else "+", "COUNT", SAMPLES + 1)
    samples = [[str(at), repr(float(value)).removesuffix(".0")] for at, value in found]
    return {
        "samples": samples[:SAMPLES][::-1],
        "next": samples[SAMPLES][0] if len(samples) > SAMPLES else None,
    }


def json_page(key: Key, size: Size, request: PageRequest) -> Document:
    """The JSON value at a path as a tree, or only the paths of its children if it is too large."""
    path, memory_bytes = request.path, size.memory_bytes or 0
    if not path.startswith("$"):
        raise BrowseError("A JSON path starts with $.")
    if memory_bytes > BLOCKING_BYTES and not request.confirmed:
        raise NeedsConfirmation(
            f"This document takes {size_text(memory_bytes)}. It is shown level by level, but the server may "
            "have to go through all of it for each, and serves no other client meanwhile."
        )
    kinds = [flat_text(each).strip("()") for each in key.call("JSON.TYPE", path) or []]
    if len(kinds) != 1:
        raise BrowseError(f"The path {path} matches {number_of(len(kinds), 'value')}, not one.")
    if path != "$" and memory_bytes > STRING_MAX_BYTES:
        memory_bytes = sum(key.call("JSON.DEBUG MEMORY", path))
    if memory_bytes <= BLOCKING_BYTES or kinds[0] not in ("object", "array"):
        text = key.call("JSON.GET", path)
        shown = {"path": path, "path_version": element_version(JSON_TYPE, text or b"")}
        with suppress(TooLarge, ValueError):
            if not isinstance(text, Clipped):
                tree = TreeBuilder().node(parse_json(text), -1)[1][0]
                return {**shown, "decoded": {"formats": ["JSON"], "notes": [], "tree": tree}}
        if kinds[0] not in ("object", "array"):
            return {**shown, "decoded": {"formats": ["JSON"], "notes": [], "cell": cell(text, CELL_BYTES)}}
    return {"path": path, **json_children(key, kinds[0], request)}


def json_children(key: Key, kind: str, request: PageRequest) -> Document:
    path, start = request.path, number_in(request.position or "0")
    (length,) = key.call("JSON.ARRLEN" if kind == "array" else "JSON.OBJLEN", path)
    end = min(start + PAGE_ELEMENTS, length)
    if kind == "array":
        names = list(map(str, range(start, end)))
    elif length > EXACT_MAX_ELEMENTS and not request.confirmed:
        raise NeedsConfirmation(
            f"This object has {number_of(length, 'member')}, whose names the server sends all at once."
        )
    else:
        found = key.call("JSON.OBJKEYS", path)[0][start:end]
        names = [json.dumps(name.decode("utf-8", "replace"), ensure_ascii=False) for name in found]
    return {
        "children": [{"name": name, "path": f"{path}[{name}]"} for name in names],
        "child_count": length,
        "next": str(end) if end < length else None,
    }

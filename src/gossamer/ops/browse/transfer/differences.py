"""Finds how one key differs between a backup and a live system, in steps that do not block the server."""

from __future__ import annotations

import math
from collections.abc import Iterator
from itertools import chain, zip_longest
from typing import Final, NamedTuple

from gossamer.ops.browse.connections import STRING_MAX_BYTES
from gossamer.ops.browse.decoders.decoding import Node, TreeBuilder, parse_json
from gossamer.ops.browse.decoders.structures import TooLarge
from gossamer.ops.browse.editing.versions import version_of, version_to_show
from gossamer.ops.browse.elements import Collection, Element, as_bytes, is_unread, size_of_key
from gossamer.ops.browse.source import Key
from gossamer.ops.browse.text import Clipped, Document, NeedsConfirmation, cell, size_of
from gossamer.ops.browse.values import EXPIRY_WORDS, JSON_TYPE, flat_text, string_chunks, summary
from gossamer.ops.data.server_clock import CLOCK_TOLERANCE_MS

SHOWN_DIFFERENCES: Final = 100
STEPS_MAX: Final = 1000
SHOWN_BYTES: Final = 2048
CONTEXT_BYTES: Final = 64
SAMPLES: Final = 1000
NO_FIELD: Final = -2


class NotComparable(Exception):
    """The values cannot be compared piece by piece."""


class Difference(NamedTuple):
    """One element that differs between the backup and the live system. None means that a side lacks it."""

    name: bytes
    backup: bytes | None
    live: bytes | None


def differences(backup: Key, live: Key, kind: str, at_ms: int = 0) -> Iterator[Difference | None]:
    """Yield the elements that differ, and None after each step, so the caller can pause. Raises NotComparable.

    A hash field that expires by `at_ms` may be absent from the live side.
    """
    try:
        if kind == "string":
            yield from string_differences(backup, live)
        elif kind in ("hash", "set", "zset"):
            yield from unordered_differences(backup, live, kind, at_ms)
        elif kind in ("list", "stream", "array", "TSDB-TYPE"):
            yield from ordered_differences(in_order(backup, kind), in_order(live, kind))
        elif kind == JSON_TYPE:
            yield from json_differences("$", json_tree(backup), json_tree(live))
        else:
            raise NotComparable("Values of this type cannot be compared element by element.")
    except NeedsConfirmation, TooLarge:
        raise NotComparable("Reading this value would block the server.") from None


def is_same(one: bytes | None, other: bytes | None) -> bool:
    if one is None or other is None or size_of(one) != size_of(other):
        return one is other
    if is_unread(one) or is_unread(other):
        raise NotComparable("Reading one of its elements would block the server.")
    is_clipped = isinstance(one, Clipped) or isinstance(other, Clipped)
    return version_of(one) == version_of(other) if is_clipped else one == other


def string_differences(backup: Key, live: Key) -> Iterator[Difference | None]:
    """For each chunk that differs, the bytes around its first difference."""
    offset = 0
    chunks = [string_chunks(key, key.call("STRLEN")) for key in (backup, live)]
    for ours, theirs in zip_longest(*chunks, fillvalue=b""):
        if ours != theirs:
            common = next((at for at, (a, b) in enumerate(zip(ours, theirs, strict=False)) if a != b), None)
            first = min(len(ours), len(theirs)) if common is None else common
            start = 0 if first < SHOWN_BYTES // 2 else first - CONTEXT_BYTES
            yield Difference(b"from byte %d" % (offset + start), ours[start:], theirs[start:])
        offset += max(len(ours), len(theirs))
        yield None


def value_of(element: Element, kind: str) -> bytes:
    if kind == "stream":
        if any(isinstance(each, Clipped) for each in element.values):
            raise NotComparable("Its entries are too large to compare.")
        return b" ".join(
            b'"%b"' % each.replace(b"\\", b"\\\\").replace(b'"', b'\\"') for each in element.values
        )
    return element.values[0] if element.values else b"member"


def lookup(collection: Collection, names: list[bytes]) -> list[bytes | None]:
    key = collection.key
    if any(isinstance(name, Clipped) for name in names):
        raise NotComparable("Its elements are too large to compare.")
    if collection.kind == "hash":
        return list(map(collection.hash_values(names).get, names))
    if collection.kind == "zset":
        return key.call_each([("ZSCORE", key.name, name) for name in names])
    return [
        b"member" if found else None for found in key.call_each([("SISMEMBER", key.name, n) for n in names])
    ]


def expiry_times(key: Key, kind: str, fields: list[bytes]) -> list[int]:
    """The expiry times of fields or members; empty if the server has none."""
    prefix, keyword = EXPIRY_WORDS[kind]
    return key.call_if_available(f"{prefix}PEXPIRETIME", keyword, len(fields), *fields) or []


def expiry_differences(backup: Key, live: Key, kind: str, fields: list[bytes]) -> Iterator[Difference]:
    """The fields that both sides have, but with different expiry times."""
    ours, theirs = (expiry_times(key, kind, fields) for key in (backup, live))
    for field, saved_ms, present_ms in zip(fields, ours, theirs, strict=False):
        if NO_FIELD not in (saved_ms, present_ms) and abs(saved_ms - present_ms) > CLOCK_TOLERANCE_MS:
            texts = [
                b"no TTL" if at_ms < 0 else b"expires at %d (Unix ms)" % at_ms
                for at_ms in (saved_ms, present_ms)
            ]
            yield Difference(field, *texts)


def expired_fields(key: Key, kind: str, fields: list[bytes], at_ms: int) -> set[bytes]:
    times = expiry_times(key, kind, fields)
    return {field for field, time_ms in zip(fields, times, strict=False) if 0 <= time_ms <= at_ms}


def unordered_differences(backup: Key, live: Key, kind: str, at_ms: int) -> Iterator[Difference | None]:
    ours, theirs = (Collection(key, kind, size_of_key(key, kind), key is backup) for key in (backup, live))
    ours.read_bytes = theirs.read_bytes = math.inf
    for elements in ours.pages():
        names = [each.name for each in elements]
        present = lookup(theirs, names)
        expired = (
            expired_fields(backup, kind, names, at_ms) if kind in EXPIRY_WORDS and None in present else set()
        )
        for element, found in zip(elements, present, strict=True):
            if found is None and element.name in expired:
                continue
            value = value_of(element, kind)
            # Releases print the same score differently.
            if not (float(value) == float(found) if kind == "zset" and found else is_same(value, found)):
                yield Difference(element.name, value, found)
        if kind in EXPIRY_WORDS and elements:
            yield from expiry_differences(backup, live, kind, names)
        yield None
    for elements in theirs.pages():
        for element, found in zip(elements, lookup(ours, [each.name for each in elements]), strict=True):
            if found is None:
                yield Difference(element.name, None, value_of(element, kind))
        yield None


def in_order(key: Key, kind: str) -> Iterator[tuple[bytes, bytes]]:
    """The indexes, ids or timestamps of a value in ascending order, with their values."""
    if kind != "TSDB-TYPE":
        collection = Collection(key, kind, size_of_key(key, kind), key.router.source.kind != "live")
        yield from ((each.name, value_of(each, kind)) for each in chain.from_iterable(collection.pages()))
        return
    start = 0
    while samples := key.call("TS.RANGE", start, "+", "COUNT", SAMPLES):
        yield from ((as_bytes(at), repr(float(value)).encode()) for at, value in samples)
        if (start := samples[-1][0] + 1) >= 1 << 63:
            return


def ordered_differences(
    backup: Iterator[tuple[bytes, bytes]], live: Iterator[tuple[bytes, bytes]]
) -> Iterator[Difference | None]:
    def rank(element: tuple[bytes, bytes] | None) -> tuple[int, ...]:
        return (1,) if element is None else (0, *map(int, element[0].split(b"-")))

    ours, theirs = next(backup, None), next(live, None)
    steps = 0
    while ours or theirs:
        left = ours if rank(ours) <= rank(theirs) else None
        right = theirs if rank(theirs) <= rank(ours) else None
        values = (left[1] if left else None, right[1] if right else None)
        if not is_same(*values):
            yield Difference((left or right or (b"",))[0], *values)
        ours = next(backup, None) if left else ours
        theirs = next(live, None) if right else theirs
        if (steps := steps + 1) % 100 == 0:
            yield None


def json_tree(key: Key) -> Node:
    if (size_of_key(key, JSON_TYPE).memory_bytes or 0) > 4 * STRING_MAX_BYTES:
        raise TooLarge
    text = key.call("JSON.GET")
    if text is None or isinstance(text, Clipped):
        raise TooLarge
    return TreeBuilder().node(parse_json(text), 0)


def json_text(node: Node) -> str:
    if node[0] == "object":
        return "{" + ", ".join(f'"{name}": {json_text(each)}' for name, each in node[1]) + "}"
    if node[0] == "array":
        return f"[{', '.join(map(json_text, node[1]))}]"
    return f'"{node[1]}"' if node[0] == "string" else str(node[1])


def json_differences(path: str, ours: Node | None, theirs: Node | None) -> Iterator[Difference]:
    if ours and theirs and ours[0] == theirs[0] and ours[0] in ("object", "array"):
        left, right = (
            {f".{n}": each for n, each in node[1]}
            if node[0] == "object"
            else {f"[{n}]": each for n, each in enumerate(node[1])}
            for node in (ours, theirs)
        )
        for step in left | right:
            yield from json_differences(path + step, left.get(step), right.get(step))
    elif ours != theirs:
        texts = [json_text(node).encode("utf-8", "replace") if node else None for node in (ours, theirs)]
        yield Difference(path.encode("utf-8", "replace"), *texts)


def side_document(key: Key, kind: str) -> Document | None:
    return None if kind == "none" else summary(key, kind, size_of_key(key, kind)) | {"type": flat_text(kind)}


def key_differences(backup: Key, live: Key) -> Document:
    """Both sides of a key, and the first elements that differ. `note` says why the list is not complete."""
    version = version_to_show(live)
    kinds = backup.type(), live.type()
    found: list[Difference] = []
    note = ""
    if kinds[0] == kinds[1] != "none":
        try:
            for step, difference in enumerate(differences(backup, live, kinds[0])):
                if step >= STEPS_MAX or (difference and len(found) >= SHOWN_DIFFERENCES):
                    note = "Only the first part of the value was compared; there may be more differences."
                    break
                found += [difference] if difference else []
        except NotComparable as reason:
            note = str(reason)
    return {
        "backup": side_document(backup, kinds[0]),
        "live": side_document(live, kinds[1]),
        "differences": [
            [None if each is None else cell(each, SHOWN_BYTES) for each in difference] for difference in found
        ],
        "note": note,
        "version": version,
    }

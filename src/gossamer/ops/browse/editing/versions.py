"""Versions: checksums of what the page shows, which it sends back with a change. The change checks them again.

The version of a key covers its type, its length, whether it expires, and its content if DUMP can read that quickly.
It is valid within one process.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Any, Final

from gossamer.ops.browse.connections import STRING_MAX_BYTES
from gossamer.ops.browse.elements import BLOCKING_BYTES, EXACT_MAX_ELEMENTS, LENGTH_COMMANDS, is_unread
from gossamer.ops.browse.source import Key, SourceRouter
from gossamer.ops.browse.text import Clipped, size_of
from gossamer.ops.common.client import Word
from gossamer.ops.data.dataset import DataError
from gossamer.ops.data.digest import digest_of
from gossamer.ops.data.key_reader import entry_of_payload
from gossamer.ops.data.router import Request

ABSENT: Final = "none"  # the version of a key that does not exist
UNREAD: Final = "size "  # begins the version of a value of which only the size was read


def version_of(data: bytes) -> str:
    return (data.checksum if isinstance(data, Clipped) else hashlib.sha256(data).digest()).hex()


def element_version(kind: str, *values: bytes) -> str:
    """The version of an element. A score counts as a number, which ZSCAN and ZSCORE may print differently."""
    if len(values) != 1:
        return version_of(" ".join(map(version_of, values)).encode())
    if is_unread(values[0]):
        return f"{UNREAD}{size_of(values[0])}"
    return version_of(repr(float(values[0])).encode() if kind == "zset" else values[0])


def query(router: SourceRouter, db_index: int, commands: dict[bytes, Sequence[Word]]) -> dict[bytes, Any]:
    """The reply to one command for each key."""
    requests = [Request(db_index, key, [words]) for key, words in commands.items()]
    router.run(requests)
    return {request.key: request.replies[0] for request in requests}


def lengths_of(router: SourceRouter, db_index: int, kinds: dict[bytes, str]) -> dict[bytes, Any]:
    commands: dict[bytes, Sequence[Word]] = {
        key: (LENGTH_COMMANDS[kind], key) for key, kind in kinds.items() if kind in LENGTH_COMMANDS
    }
    return query(router, db_index, commands)


def small_sizes(
    router: SourceRouter, db_index: int, kinds: dict[bytes, str], lengths: dict[bytes, Any]
) -> dict[bytes, int]:
    """The memory of the keys that DUMP serializes quickly. Only keys known to have few elements are measured."""
    short = [
        key
        for key, kind in kinds.items()
        if kind == "string"
        or (isinstance(length := lengths.get(key, 0), int) and length <= EXACT_MAX_ELEMENTS)
    ]
    sizes = query(router, db_index, {key: ("MEMORY", "USAGE", key, "SAMPLES", 0) for key in short})
    for key, size in sizes.items():
        if kinds[key] == "string" and isinstance(size, int) and isinstance(length := lengths.get(key), int):
            sizes[key] = max(size, length)  # the server may hold it compressed
    return {key: size for key, size in sizes.items() if isinstance(size, int) and size <= STRING_MAX_BYTES}


@lru_cache(maxsize=2)  # each page of a value has the key's version
def content_version(payload: bytes) -> object:
    """What stands for a reply to DUMP. Its bytes can differ for equal content: a read can reorder a hash table."""
    with suppress(DataError):
        digest = digest_of(entry_of_payload((0, b""), payload))
        return digest.content, sorted(digest.fields.items())
    return version_of(payload)


def key_versions(router: SourceRouter, db_index: int, keys: Sequence[bytes]) -> dict[bytes, str]:
    requests = [Request(db_index, key, [("TYPE", key), ("PTTL", key)]) for key in keys]
    router.run_checked(requests)
    found: dict[bytes, Any] = {each.key: each.replies for each in requests if each.replies[0] != b"none"}
    kinds = {key: kind.decode("latin-1") for key, (kind, _) in found.items()}
    lengths = lengths_of(router, db_index, kinds)
    batches: list[dict[bytes, Sequence[Word]]] = [{}]
    batch_bytes = 0
    for key, size in small_sizes(router, db_index, kinds, lengths).items():
        if (batch_bytes := batch_bytes + size) > BLOCKING_BYTES:
            batches.append({})
            batch_bytes = size
        batches[-1][key] = ("DUMP", key)
    contents = {
        key: version_of(payload) if isinstance(payload, Clipped) else content_version(payload)
        for batch in batches
        for key, payload in query(router, db_index, batch).items()
        if isinstance(payload, bytes)
    }
    versions = dict.fromkeys(keys, ABSENT)
    for key, (kind, ttl_ms) in found.items():
        length = lengths[key] if isinstance(lengths.get(key), int) else None
        versions[key] = version_of(repr((kind, length, ttl_ms >= 0, contents.get(key))).encode())[:32]
    return versions


def key_version(key: Key) -> str:
    return key_versions(key.router, key.db_index, [key.name])[key.name]


def version_to_show(key: Key) -> str:
    """The version for a page that may change the key. Read it before the content, so that it is never the newer."""
    return key_version(key) if key.router.source.is_writable() else ""

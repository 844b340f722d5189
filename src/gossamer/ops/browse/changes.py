"""Changes keys. An edit keeps the TTLs of the key and its fields, and fails if the value changed since it was read.

An edit is WATCH, a check of the current value, and MULTI/EXEC, so it needs no scripts. Nothing is sent twice: after a
lost connection the error says that the outcome is unknown.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterator, Sequence
from decimal import Decimal, InvalidOperation
from itertools import groupby
from typing import Any, Final

from gossamer.base.crc16 import key_slot
from gossamer.ops.browse.decoding import parse_json
from gossamer.ops.browse.jobs import Job
from gossamer.ops.browse.key_index import KeyRow
from gossamer.ops.browse.key_scan import KeyScan
from gossamer.ops.browse.source import Key, SourceRouter, checked
from gossamer.ops.browse.text import BrowseError, Document, escape
from gossamer.ops.browse.values import JSON_TYPE, element_version, read_command
from gossamer.ops.common.client import Connection, Refused, Unreachable, Word
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.ops.data.router import Request

ATTEMPTS: Final = 20
DELETE_BATCH: Final = 200
CHANGED: Final = "The value was changed or deleted since it was read, so nothing was written. Reload it."
CREATED_TYPES: Final = ("string", "hash", "list", "set", "zset", "stream", JSON_TYPE)

Commands = list[Sequence[Word]]


def transact(key: Key, plan: Callable[[Connection], Commands]) -> list[Any]:
    """Run the commands that `plan` returns, unless the key changes after `plan` has begun to read it."""
    for _ in range(ATTEMPTS):
        key.type()  # follows redirections, and replaces a connection that the server has closed
        link = key.router.link(key.router.owner_of(key.name))
        connection = link.select(key.db_index)
        try:
            with cleanup_on_error(link.close):  # ends WATCH and MULTI
                connection.call("WATCH", key.name)
                commands = plan(connection)
                connection.call("MULTI")
                checked(link.address, connection.call_each(commands))
        except Refused as error:
            if error.code() in ("ASK", "TRYAGAIN"):
                raise BrowseError(
                    "The key's slot is being migrated, so nothing was written. Try again."
                ) from None
            if error.code() not in ("MOVED", "READONLY"):
                raise
            key.router.refresh()
            continue
        try:
            replies = connection.call("EXEC")
        except Unreachable as error:
            raise BrowseError(f"{error}. The change may or may not have been made; reload the key.") from None
        if isinstance(replies, list):
            return checked(link.address, replies)
    raise BrowseError("The key changes too often, or has no primary now. Nothing was written.")


def check_unchanged(connection: Connection, key: Key, kind: str, name: bytes, version: str) -> None:
    if connection.call("TYPE", key.name) != kind.encode():
        raise BrowseError(CHANGED)
    command, *arguments = read_command(kind, name)
    value = connection.call(command, key.name, *arguments)
    if not isinstance(value, bytes) or element_version(kind, value) != version:
        raise BrowseError(CHANGED)


def check_value(kind: str, value: bytes) -> None:
    """Refuse invalid JSON, and an integer score that a double would round."""
    try:
        if kind == JSON_TYPE:
            parse_json(value)
        elif kind == "zset":
            score = Decimal(value.decode())
            if value.lstrip(b"+-").isdigit() and Decimal(float(score)) != score:
                raise BrowseError(f"A score is a double, which cannot hold {value.decode()} exactly.")
    except (ValueError, InvalidOperation) as error:
        raise BrowseError(
            f"Not valid JSON: {error}" if kind == JSON_TYPE else "A score must be a number."
        ) from None


def edit(key: Key, kind: str, name: bytes, version: str, value: bytes) -> None:
    """Replace a string, a JSON value, the value of a field or index, a score, or the member of a set."""
    check_value(kind, value)

    def plan(connection: Connection) -> Commands:
        if kind == "set":
            if not connection.call("SISMEMBER", key.name, name):
                raise BrowseError(CHANGED)
            if value != name and connection.call("SISMEMBER", key.name, value):
                raise BrowseError("The set already has this member.")
            # SADD comes first: if the set became empty, it would lose its TTL.
            return [("SADD", key.name, value), *([("SREM", key.name, name)] if value != name else [])]
        check_unchanged(connection, key, kind, name, version)
        if kind == "string":
            return [("SET", key.name, value, "KEEPTTL")]
        if kind == "hash":
            return [("HSET", key.name, name, value), *field_expiry(connection, key, name)]
        if kind == "zset":
            return [("ZADD", key.name, "XX", value, name)]
        return [({"list": "LSET", "array": "ARSET", JSON_TYPE: "JSON.SET"}[kind], key.name, name, value)]

    transact(key, plan)


def field_expiry(connection: Connection, key: Key, field: bytes) -> Commands:
    """The command that restores a field's expiry time, which HSET removes."""
    try:
        reply: Any = connection.call("HPEXPIRETIME", key.name, "FIELDS", 1, field)
    except Refused as error:
        if b"unknown command" not in error.error.message:
            raise
        return []
    if reply[0] == -2:
        raise BrowseError(CHANGED)
    return [("HPEXPIREAT", key.name, reply[0], "FIELDS", 1, field)] if reply[0] >= 0 else []


def add(key: Key, kind: str, name: bytes, value: bytes, creates: bool, ttl_ms: int = 0) -> None:
    """Add an element, or create a key with one element. An existing element or key is never replaced."""
    if kind not in CREATED_TYPES or (not creates and kind in ("string", JSON_TYPE)):
        raise BrowseError(f"Use the console to add to a {kind}.")
    check_value(kind, value)
    commands: dict[str, Sequence[Word]] = {
        "string": ("SET", key.name, value),
        "hash": ("HSET", key.name, name, value),
        "list": ("RPUSH", key.name, value),
        "set": ("SADD", key.name, value),
        "zset": ("ZADD", key.name, value, name),
        "stream": ("XADD", key.name, "*", name, value),
        JSON_TYPE: ("JSON.SET", key.name, "$", value),
    }
    lookups = {"hash": ("HEXISTS", name), "set": ("SISMEMBER", value), "zset": ("ZSCORE", name)}

    def plan(connection: Connection) -> Commands:
        if connection.call("TYPE", key.name) != (b"none" if creates else kind.encode()):
            raise BrowseError("A key with this name already exists." if creates else CHANGED)
        if kind in lookups and connection.call(lookups[kind][0], key.name, lookups[kind][1]):
            raise BrowseError("This element already exists.")
        return [commands[kind], *([("PEXPIRE", key.name, ttl_ms)] if ttl_ms else [])]

    transact(key, plan)


def remove(key: Key, kind: str, name: bytes, version: str) -> None:
    """Remove one element, if it still has the value that was shown."""
    commands = {
        "hash": "HDEL",
        "set": "SREM",
        "zset": "ZREM",
        "stream": "XDEL",
        "array": "ARDEL",
        "vectorset": "VREM",
    }
    if kind != "list" and kind not in commands:
        raise BrowseError(f"A {kind} has no elements to remove.")

    def plan(connection: Connection) -> Commands:
        if kind in ("list", "array", "zset") or (kind == "hash" and version):
            check_unchanged(connection, key, kind, name, version)
        if kind != "list":
            return [(commands[kind], key.name, name)]
        marker = f"removed-{secrets.token_hex(16)}"  # a list has no command that removes by index
        is_near_end = int(name) * 2 > connection.call_integer("LLEN", key.name)
        return [("LSET", key.name, name, marker), ("LREM", key.name, -1 if is_near_end else 1, marker)]

    if not transact(key, plan)[-1]:
        raise BrowseError(CHANGED)


def call_once(key: Key, *words: Word) -> Any:
    key.type()  # replaces a connection that the server has closed
    return key.call_each([words], is_repeatable=False)[0]


def rename(key: Key, name: bytes) -> None:
    if key.router.is_cluster() and key_slot(name) != key_slot(key.name):
        raise BrowseError(
            f"The new name is in slot {key_slot(name)} and the key in slot {key_slot(key.name)}; a cluster "
            "renames only within a slot. Names with the same {hash tag} share one."
        )
    if not call_once(key, "RENAMENX", key.name, name):
        raise BrowseError(f"The key {escape(name)} already exists, and was not overwritten.")


def set_ttl(key: Key, ttl_ms: int) -> None:
    """Set the TTL; 0 removes it."""
    is_done = call_once(key, "PEXPIRE", key.name, ttl_ms) if ttl_ms else call_once(key, "PERSIST", key.name)
    if not is_done and key.type() == "none":
        raise BrowseError("The key no longer exists.")


def delete(key: Key) -> None:
    if not call_once(key, "UNLINK", key.name):
        raise BrowseError("The key no longer exists.")


class Deletion(Job):
    """Deletes the keys that a complete scan has shown, if they still pass its filter. Keys created since then stay."""

    pauses_unwatched = False

    def __init__(self, preview: KeyScan, expected: int, on_end: Callable[[], None]) -> None:
        super().__init__()
        preview.source.check_writable()
        if preview.state != "complete":
            raise BrowseError("The preview is not complete.")
        if preview.index.folder(b"").keys != expected:
            raise BrowseError("The preview has changed; look at it again.")
        self.preview = preview
        self.on_end = on_end
        self.total = expected
        self.done = self.deleted = 0

    def work(self) -> None:
        source = self.preview.source
        try:
            with source.changing(), SourceRouter(source) as router:
                for rows in self.preview.index.batches(DELETE_BATCH):
                    requests = [
                        Request(row.db, row.key, [("UNLINK", row.key)]) for row in self.matching(router, rows)
                    ]
                    router.run(requests)
                    self.done += len(rows)
                    self.deleted += sum(request.replies[0] == 1 for request in requests)
                    for request in requests:
                        checked(router.owner_of(request.key), request.replies)
                    self.pause(source.scan_delay_s(4 * len(rows)))
        finally:
            self.on_end()

    def matching(self, router: SourceRouter, rows: list[KeyRow]) -> Iterator[KeyRow]:
        """The rows whose keys still have the type and TTL that the preview asked for, by database."""
        wanted = self.preview.filter
        for db_index, group in groupby(sorted(rows, key=lambda row: row.db), lambda row: row.db):
            if wanted.type or wanted.ttl:
                yield from self.preview.measure(router, None, db_index, [row.key for row in group])
            else:
                yield from group

    def status(self) -> Document:
        return {**super().status(), "total": self.total, "examined": self.done, "deleted": self.deleted}

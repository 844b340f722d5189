"""Changes keys, after checking in the same transaction (transactions.py) that they are as the page showed them.

A key of another type, or another element at a position, is never changed. If only the value under a name differs, the
user is asked, and may accept that value, or any, because a counter is never as it was shown. An edit keeps the TTLs
of the key and its fields.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from decimal import Decimal, InvalidOperation
from typing import Any, Final

from gossamer.base.crc16 import key_slot
from gossamer.ops.browse.decoders.decoding import parse_json
from gossamer.ops.browse.editing.transactions import Commands, Contended, Transaction
from gossamer.ops.browse.editing.versions import UNREAD, element_version, key_version
from gossamer.ops.browse.source import Key, checked
from gossamer.ops.browse.text import BrowseError, NeedsConfirmation, clipped, escape, size_of
from gossamer.ops.browse.values import EXPIRY_WORDS, JSON_TYPE, read_command
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, Word

QUOTED_BYTES: Final = 200
CHANGED: Final = "The value was changed or deleted since it was read, so nothing was written. Reload it."
CREATED_TYPES: Final = ("string", "hash", "list", "set", "zset", "stream", JSON_TYPE)


@dataclass(frozen=True)
class Shown:
    """What the page showed of the key or element to change."""

    kind: str
    version: str  # see versions.py
    neighbors: Sequence[tuple[bytes, str]] = ()  # in a list: the indexes and versions beside the element
    confirmed: bool = False  # the user accepts any value under the same name


def transact(key: Key, plan: Callable[[], Commands], insists: bool) -> list[Any]:
    """Run the commands that `plan` returns, unless the key changes after `plan` has begun to read it."""
    replies = Transaction(key.router, key.db_index, lambda _: {key.name: plan()}, insists).run([key.name])
    return checked(key.router.owner_of(key.name), replies[key.name])


def check_key(key: Key, shown: Shown) -> None:
    kind = key.type()
    if kind == "none":
        raise BrowseError("The key no longer exists.")
    if shown.kind not in ("", kind):
        raise BrowseError(f"The key was replaced by one of type {kind}, so nothing was written. Reload it.")
    if shown.version and not shown.confirmed and (version := key_version(key)) != shown.version:
        raise NeedsConfirmation("The key has changed since it was shown, so nothing was written.", version)


def is_positional(kind: str, name: bytes) -> bool:
    """Whether another value at this address may be another element."""
    return kind in ("list", "array", "stream") or (kind == JSON_TYPE and name != b"$")


def element_values(key: Key, shown: Shown, name: bytes) -> Sequence[bytes] | None:
    """The values that an element has now, read as for its page. None if it does not exist."""
    if shown.kind == "set":
        return () if key.call("SISMEMBER", name) else None
    if shown.kind == "stream":
        return next((fields for _, fields in key.call("XRANGE", name, name, "COUNT", 1)), None)
    if shown.kind == "vectorset":
        return [key.call("VGETATTR", name) or b""] if key.call("VEMB", name) else None
    if shown.kind == "hash" and shown.version.startswith(UNREAD):
        return [clipped(b"", key.call("HSTRLEN", name))] if key.call("HEXISTS", name) else None
    value = key.call(*read_command(shown.kind, name))
    return None if value is None else [value]


def check_element(key: Key, shown: Shown, name: bytes) -> None:
    if key.type() != shown.kind or (values := element_values(key, shown, name)) is None:
        raise BrowseError(CHANGED)
    for index, version in shown.neighbors:  # a list may have shifted so that an equal element is at the index
        if (value := key.call("LINDEX", index)) is None or element_version("list", value) != version:
            raise BrowseError(CHANGED)
    if not values or (current := element_version(shown.kind, *values)) == shown.version:
        return
    if is_positional(shown.kind, name):
        raise BrowseError(CHANGED)
    if not shown.confirmed:
        head = (values[0][1:-1] if shown.kind == JSON_TYPE else values[0])[:QUOTED_BYTES]
        more = f"… ({number_of(size_of(values[0]), 'byte')})" if size_of(values[0]) > QUOTED_BYTES else ""
        raise NeedsConfirmation(
            f"The value has changed since it was shown, so nothing was written. It is now: {escape(head)}{more}",
            current,
        )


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


def edit(key: Key, shown: Shown, name: bytes, value: bytes) -> None:
    """Replace a string, a JSON value, the value of a field or index, a score, or the member of a set."""
    kind = shown.kind
    if kind not in ("string", "hash", "list", "set", "zset", "array", JSON_TYPE):
        raise BrowseError(f"The elements of a {kind} cannot be edited.")
    check_value(kind, value)

    def plan() -> Commands:
        check_element(key, shown, name)
        if kind == "set":
            if value != name and key.call("SISMEMBER", value):
                raise BrowseError("The set already has this member.")
            # SADD comes first: if the set became empty, it would lose its TTL.
            removal = [("SREM", key.name, name), *expiry_of(key, kind, name, value)] if value != name else []
            return [("SADD", key.name, value), *removal]
        if kind == "string":
            return [("SET", key.name, value, "KEEPTTL")]
        if kind == "hash":
            return [("HSET", key.name, name, value), *expiry_of(key, kind, name, name)]
        if kind == "zset":
            return [("ZADD", key.name, "XX", value, name)]
        return [({"list": "LSET", "array": "ARSET", JSON_TYPE: "JSON.SET"}[kind], key.name, name, value)]

    try:
        transact(key, plan, insists=shown.confirmed and not is_positional(kind, name))
    except Contended as error:
        raise error if is_positional(kind, name) else NeedsConfirmation(str(error)) from None


def expiry_of(key: Key, kind: str, field: bytes, heir: bytes) -> Commands:
    """The command that gives `heir` the expiry time of a field or member, which an edit would lose."""
    prefix, keyword = EXPIRY_WORDS[kind]
    try:
        reply = key.call(f"{prefix}PEXPIRETIME", keyword, 1, field)
    except Refused as error:
        if b"unknown command" not in error.error.message:
            raise
        return []
    if reply[0] == -2:
        raise BrowseError(CHANGED)
    return [(f"{prefix}PEXPIREAT", key.name, reply[0], keyword, 1, heir)] if reply[0] >= 0 else []


def add(key: Key, kind: str, name: bytes, value: bytes, creates: bool, ttl_ms: int = 0) -> None:
    """Add an element, or create a key with one element. An existing element or key is never replaced."""
    if kind not in CREATED_TYPES or (not creates and kind in ("string", JSON_TYPE)):
        raise BrowseError(f"Use the console to add to a {kind}.")
    check_value(kind, value)
    commands: dict[str, Sequence[Word]] = {
        "string": ("SET", key.name, value),
        "hash": ("HSETNX", key.name, name, value),
        "list": ("RPUSH", key.name, value),
        "set": ("SADD", key.name, value),
        "zset": ("ZADD", key.name, "NX", value, name),
        "stream": ("XADD", key.name, "*", name, value),
        JSON_TYPE: ("JSON.SET", key.name, "$", value),
    }

    def plan() -> Commands:
        if key.type() != ("none" if creates else kind):
            raise BrowseError("A key with this name already exists." if creates else CHANGED)
        return [commands[kind], *([("PEXPIRE", key.name, ttl_ms)] if creates and ttl_ms else [])]

    if not transact(key, plan, insists=not creates)[0]:
        raise BrowseError("This element already exists.")


def remove(key: Key, shown: Shown, name: bytes) -> None:
    kind = shown.kind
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

    def plan() -> Commands:
        check_element(key, shown, name)
        if kind != "list":
            return [(commands[kind], key.name, name)]
        marker = f"removed-{runtime.token_hex(16)}"  # a list has no command that removes by index
        is_near_end = int(name) * 2 > key.call("LLEN")
        return [("LSET", key.name, name, marker), ("LREM", key.name, -1 if is_near_end else 1, marker)]

    if not transact(key, plan, insists=kind != "list")[-1]:
        raise BrowseError(CHANGED)


def change_key(key: Key, shown: Shown, *words: Word) -> Any:
    """The reply to a command that changes the key as a whole."""

    def plan() -> Commands:
        check_key(key, shown)
        return [words]

    return transact(key, plan, insists=True)[0]


def rename(key: Key, shown: Shown, name: bytes) -> None:
    if key.router.is_cluster() and key_slot(name) != key_slot(key.name):
        raise BrowseError(
            f"The new name is in slot {key_slot(name)} and the key in slot {key_slot(key.name)}; a cluster "
            "renames only within a slot. Names with the same {hash tag} share one."
        )
    if not change_key(key, shown, "RENAMENX", key.name, name):
        raise BrowseError(f"The key {escape(name)} already exists, and was not overwritten.")


def set_ttl(key: Key, shown: Shown, ttl_ms: int) -> None:
    """Set the TTL; 0 removes it."""
    words: Sequence[Word] = ("PEXPIRE", key.name, ttl_ms) if ttl_ms else ("PERSIST", key.name)
    change_key(key, shown, *words)


def delete(key: Key, shown: Shown) -> None:
    change_key(key, shown, "UNLINK", key.name)

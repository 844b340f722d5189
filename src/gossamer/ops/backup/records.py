"""What a store of backups contains: manifests, snapshots and archived streams; and which backups are kept.

Owns the names in a store and the format of a manifest. Must not know servers.

    20261217-095500/                      one backup, named by the time when it was begun, in UTC
        manifest.json                     written last: without it there is no backup, only leftovers
        shard-0.rdb.zst                   the snapshot of a shard (.sealed where it is encrypted)
        stream/0/...                      later writes, if `backup follow` was running (ops/backup/archive.py)
"""

from __future__ import annotations

import hmac
import json
from collections.abc import Callable, Iterable
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from gossamer.ops.common.discovery import SLOTS
from gossamer.ops.stores.encryption import SealedReader, mac_of
from gossamer.ops.stores.stores import Absent, Store, StoreError

MANIFEST: Final = "manifest.json"
NAME_FORM: Final = "%Y%m%d-%H%M%S"
FORMAT: Final = 1
ABANDONED_AFTER: Final = timedelta(days=1)  # a backup without a manifest after this time was given up
PERIODS: Final[dict[str, Callable[[datetime], Any]]] = {
    "hourly": lambda at: (at.date(), at.hour),
    "daily": lambda at: at.date(),
    "weekly": lambda at: at.isocalendar()[:2],
    "monthly": lambda at: (at.year, at.month),
    "yearly": lambda at: at.year,
}


@dataclass
class ShardRecord:
    """The snapshot of one shard."""

    file: str
    node: str
    role: str
    slots: list[list[int]]
    taken_ms: int  # the time of its data
    keys: dict[str, int] = field(default_factory=dict)  # by database
    replication_id: str = ""
    offset: int = 0
    snapshot_bytes: int = 0
    stored_bytes: int = 0
    sha256: str = ""

    def key_count(self) -> int:
        return sum(self.keys.values())


@dataclass
class Manifest:
    """One backup."""

    name: str
    source: str
    kind: str
    method: str  # "replication", or "scan", which is no point in time
    begun_ms: int
    ended_ms: int = 0
    encrypted: bool = False
    follows: bool = False
    server: str = ""  # the server's own name and version: valkey 8.0.1
    shards: list[ShardRecord] = field(default_factory=list)
    format: int = FORMAT

    def begun(self) -> datetime:
        return datetime.fromtimestamp(self.begun_ms / 1000, UTC)

    def key_count(self) -> int:
        return sum(shard.key_count() for shard in self.shards)

    def stored_bytes(self) -> int:
        return sum(shard.stored_bytes for shard in self.shards)

    def slot_count(self) -> int:
        return len({slot for shard in self.shards for a, b in shard.slots for slot in range(a, b + 1)})

    def is_whole(self) -> bool:
        return self.kind != "cluster" or self.slot_count() == SLOTS

    def text(self, key: bytes | None) -> bytes:
        body = asdict(self)
        if key is not None:
            body["mac"] = mac_of(key, canonical(body))
        return json.dumps(body, indent=1).encode() + b"\n"


def canonical(body: dict[str, Any]) -> bytes:
    return json.dumps(body, sort_keys=True, separators=(",", ":")).encode()


def parse_manifest(data: bytes, where: str, key: bytes | None) -> Manifest:
    """Read a manifest. If a key is given, the manifest must have been written with the same key."""
    try:
        body = json.loads(data)
        mac = body.pop("mac", "")
        if body["format"] != FORMAT:
            raise StoreError(f"{where}: written by a newer gossamer")
        if (
            key is not None
            and body["encrypted"]
            and not hmac.compare_digest(mac, mac_of(key, canonical(body)))
        ):
            raise StoreError(f"{where}: the key is another one, or the manifest was changed")
        shards = [ShardRecord(**shard) for shard in body.pop("shards")]
        return Manifest(**body, shards=shards)
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise StoreError(f"{where}: no manifest: {error}") from None


def is_name(text: str) -> bool:
    try:
        datetime.strptime(text, NAME_FORM)
    except ValueError:
        return False
    return len(text) == 15


def read_manifest(store: Store, name: str, key: bytes | None = None) -> Manifest:
    path = f"{name}/{MANIFEST}" if name else MANIFEST
    return parse_manifest(store.get(path), store.where(path), key)


def backups_in(store: Store, key: bytes | None = None) -> list[Manifest]:
    """All complete backups, the oldest first."""
    found = []
    for name in filter(is_name, store.folders()):
        try:
            found.append(read_manifest(store, name, key))
        except Absent:
            pass  # not finished yet, or given up
    return found


def free_name(store: Store, now: datetime) -> str:
    """A unique name for a backup that begins now: several may begin in the same second."""
    while not store.claim(name := now.strftime(NAME_FORM)):
        now += timedelta(seconds=1)
    return name


def open_shard(store: Store, manifest: Manifest, shard: ShardRecord, key: bytes | None) -> SealedReader:
    """The snapshot of a shard, as the server sent it."""
    if manifest.encrypted and key is None:
        raise StoreError(f"{store.where(manifest.name)} is encrypted: --key-file names its key")
    if key is not None and not manifest.encrypted:  # it may come from somebody without the key
        raise StoreError(
            f"{store.where(manifest.name)} is not encrypted: leave --key-file out if you trust it"
        )
    name = f"{manifest.name}/{shard.file}"
    return SealedReader(store.open(name), name, key, shard.sha256)


# -- what is kept -------------------------------------------------------------------------------------------


def parse_keep(text: str) -> dict[str, int]:
    """Read `daily=7,weekly=4`. Raises ValueError."""
    rules: dict[str, int] = {}
    for part in text.split(","):
        period, _, count = part.strip().partition("=")
        if (period not in PERIODS and period != "last") or not count.isascii() or not count.isdigit():
            raise ValueError(f"{part}: expected last, {', '.join(PERIODS)} with =NUMBER")
        rules[period] = int(count)
    return rules


def kept(backups: Iterable[Manifest], rules: dict[str, int]) -> set[str]:
    """The names to keep: the newest of all, and of each of the last N hours, days ... that have a backup."""
    newest_first = sorted(backups, key=lambda backup: backup.begun_ms, reverse=True)
    names = {backup.name for backup in newest_first[: max(1, rules.get("last", 0))]}
    for period, count in rules.items():
        if period == "last":
            continue
        newest: dict[Any, str] = {}
        for backup in newest_first:
            newest.setdefault(PERIODS[period](backup.begun()), backup.name)
        names.update(list(newest.values())[:count])
    return names


def remove_backup(store: Store, name: str) -> None:
    """Remove a backup, the manifest first: what is left after an interruption is then no backup."""
    files = [file for file in store.files(name) if file != f"{name}/{MANIFEST}"]
    store.delete([f"{name}/{MANIFEST}", *files])


def prune(store: Store, rules: dict[str, int], now: datetime) -> list[str]:
    """Remove backups that the rules do not keep, and leftovers of killed runs. Returns their names."""
    backups = backups_in(store)
    names = {backup.name for backup in backups}
    leaving = sorted(names - kept(backups, rules)) if rules else []
    for name in filter(is_name, store.folders()):
        begun = datetime.strptime(name, NAME_FORM).replace(tzinfo=UTC)
        if name not in names and now - begun > ABANDONED_AFTER:
            leaving.append(name)
    for name in leaving:
        remove_backup(store, name)
    return leaving

"""What a store of backups contains: manifests, snapshots and archived streams, grouped by system.

A system is the server, replication group or cluster that was backed up. A manifest describes one backup.
Owns the names in a store and the format of a manifest. Must not know servers.
docs/design/backup-format.md describes both.
"""

from __future__ import annotations

import hmac
import json
import os
import re
import shlex
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, fields, replace
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.console import warn_once
from gossamer.ops.common.discovery import SLOTS
from gossamer.ops.common.targets import shown_name, without_passwords
from gossamer.ops.stores.encryption import SealedReader, mac_of
from gossamer.ops.stores.stores import Absent, Store, StoreError, StoreRefused, Unreadable, open_location

MANIFEST: Final = "manifest.json"
NAME_FORM: Final = "%Y%m%d-%H%M%S"
NAME: Final = re.compile(r"[0-9]{8}-([01][0-9]|2[0-3])[0-9]{4}")
FORMAT: Final = 1
CLOCK_TOLERANCE: Final = timedelta(
    minutes=5
)  # the backup may be from a machine whose clock is a little ahead
CHECKPOINT_TIME: Final = re.compile(r"/checkpoint-([0-9]+)-[0-9]+$")  # in the name of a file of an archive


@dataclass
class ShardRecord:
    """The snapshot of one shard."""

    file: str
    node: str
    role: str
    slots: list[list[int]]
    taken_ms: int  # when the snapshot was taken
    keys: dict[str, int] = field(default_factory=dict)  # by database
    replication_id: str = ""
    offset: int = 0
    snapshot_bytes: int = 0
    stored_bytes: int = 0
    sha256: str = ""
    is_parsed: bool = True  # false for an RDB version that was unknown; `keys` is then from INFO
    clock_lead_ms: int = 0  # how far the server's clock was ahead of the times in this backup

    def key_count(self) -> int:
        return sum(self.keys.values())


@dataclass
class Manifest:
    """One backup."""

    name: str
    source: str
    kind: str
    method: str  # "replication"; "scan", which is not a point in time; or "replay": see `needs_replay`
    begun_ms: int
    ended_ms: int = 0
    encrypted: bool = False
    follows: bool = False  # made by `backup follow`, so it has an archive
    server: str = ""  # the server's own name and version: valkey 8.0.1
    shards: list[ShardRecord] = field(default_factory=list)
    format: int = FORMAT
    system: str = ""  # the name that groups backups; derived for manifests that have none
    is_named: bool = False  # the user chose the system
    identifiers: list[str] = field(default_factory=list)  # IDs and addresses that identify the system
    primary: str = ""  # the primary's address; empty for a cluster
    is_baseline: bool = False  # it pins no earlier backup (pins.py)
    has_checkpoints: bool = False  # the archive ends at its last checkpoint, not at its last segment
    shares_definitions: bool = False  # the shards have the same search indexes, except during a change
    order_ms: int = 0  # replaces `begun_ms` for ordering, if the store already had a later time
    stale: str = ""  # why the data is older than `begun_ms`; empty if it is not
    stale_source: str = ""  # with `stale`: "replica" or "standby"

    def start_time(self) -> datetime:
        return datetime.fromtimestamp(self.begun_ms / 1000, UTC)

    def position_ms(self) -> int:
        return max(self.begun_ms, self.order_ms)

    def key_count(self) -> int:
        return sum(shard.key_count() for shard in self.shards)

    def stored_bytes(self) -> int:
        return sum(shard.stored_bytes for shard in self.shards)

    def slot_count(self) -> int:
        return slot_mask(each for shard in self.shards for each in shard.slots).bit_count()

    def needs_replay(self) -> bool:
        """Whether slots moved between the snapshots, so that only the archived stream has those slots' keys."""
        return self.method == "replay"

    def is_whole(self) -> bool:
        return self.kind != "cluster" or self.slot_count() == SLOTS

    def document(self) -> dict[str, Any]:
        """Its fields, for JSON."""
        return vars(self) | {"shards": [vars(shard).copy() for shard in self.shards]}

    def text(self, key: bytes | None) -> bytes:
        body = self.document()
        for name in ("order_ms", "shares_definitions", "stale", "stale_source"):
            if not body[name]:
                del body[name]  # earlier releases refuse fields that they do not know
        for shard in body["shards"]:
            if not shard["clock_lead_ms"]:
                del shard["clock_lead_ms"]
        if key is not None:
            body["mac"] = mac_of(key, canonical(body))
        return json.dumps(body, indent=1).encode() + b"\n"


def slot_mask(ranges: Iterable[Sequence[int]]) -> int:
    """A number with a bit for each slot of the ranges. Raises ValueError."""
    mask = 0
    for first, last in ranges:
        if not 0 <= first <= last < SLOTS:
            raise ValueError(f"invalid slot range {first}-{last}")
        mask |= (2 << last) - (1 << first)
    return mask


def mask_ranges(mask: int) -> list[list[int]]:
    """The reverse of `slot_mask`."""
    return [[run.start(), run.end() - 1] for run in re.finditer("1+", f"{mask:b}"[::-1])]


def mask_text(mask: int) -> str:
    """The slots of a `slot_mask`, as --slots takes them."""
    return ",".join(f"{first}-{last}" if first < last else str(first) for first, last in mask_ranges(mask))


def canonical(body: dict[str, Any]) -> bytes:
    return json.dumps(body, sort_keys=True, separators=(",", ":")).encode()


def is_authentic(data: bytes, key: bytes) -> bool:
    body = json.loads(data)
    mac = str(body.pop("mac", ""))
    return mac.isascii() and hmac.compare_digest(mac, mac_of(key, canonical(body)))


def parse_manifest(data: bytes, where: str, key: bytes | None) -> Manifest:
    """Read a manifest. If a key is given, the manifest must have been written with the same key."""
    try:
        body = json.loads(data)
        body.pop("mac", "")
        if body["format"] != FORMAT:
            raise Unreadable(f"{where}: written by a newer gossamer")
        if key is not None and body["encrypted"] and not is_authentic(data, key):
            raise StoreError(f"{where}: wrong key, or the manifest was changed")
        shards = [ShardRecord(**shard) for shard in body.pop("shards")]
        return checked(Manifest(**body, shards=shards))
    except (ValueError, KeyError, TypeError, AttributeError, OverflowError, OSError) as error:
        raise Unreadable(f"{where}: damaged manifest: {error}") from None


def checked(manifest: Manifest) -> Manifest:
    """Validate a manifest's field types and shards. Raises one of the errors that `parse_manifest` catches."""
    records: list[Manifest | ShardRecord] = [manifest, *manifest.shards]
    for record in records:
        for each in fields(record):
            kind = str(each.type).partition("[")[0]
            if type(getattr(record, each.name)).__name__ != kind:
                raise TypeError(f"{each.name} must be of type {kind}")
    manifest.start_time()  # fails for a time outside the calendar
    if not manifest.shards or not manifest.is_whole() or manifest.key_count() < 0:
        raise ValueError("its list of shards is incomplete")
    return manifest


def is_name(text: str) -> bool:
    if not NAME.fullmatch(text):
        return False
    try:
        datetime.fromisoformat(text)
    except ValueError:
        return False
    return True


def read_manifest(store: Store, name: str, key: bytes | None = None) -> Manifest:
    path = f"{name}/{MANIFEST}" if name else MANIFEST
    return parse_manifest(store.get(path), store.where(path), key)


def write_manifest(store: Store, manifest: Manifest, key: bytes | None) -> None:
    store.put(f"{manifest.name}/{MANIFEST}", manifest.text(key))


@dataclass
class Catalog:
    """Everything in a store. The manifests are not authenticated: each system may have its own key."""

    backups: list[Manifest] = field(default_factory=list)  # the oldest first
    unfinished: list[str] = field(default_factory=list)  # folders without a manifest
    # The folders whose manifest cannot be used. Their system is unknown, so retention never removes them.
    unreadable: dict[str, StoreError] = field(default_factory=dict)
    texts: dict[str, bytes] = field(default_factory=dict)  # the stored manifests, by name

    def fits(self, key: bytes | None, backup: Manifest) -> bool:
        """Whether a backup is encrypted with this key, and its manifest is unchanged."""
        return key is not None and backup.encrypted and is_authentic(self.texts[backup.name], key)

    def systems(self) -> list[str]:
        """Each system once, by the name in its newest backup: `@NAME` and `NAME` are the same."""
        return sorted({each.system.removeprefix("@"): each.system for each in self.backups}.values())

    def of_system(self, name: str) -> list[Manifest]:
        return [each for each in self.backups if each.system.removeprefix("@") == name.removeprefix("@")]


def read_catalog(store: Store) -> Catalog:
    """Raises StoreError if the store itself fails: an outage must not make a backup look damaged."""
    catalog = Catalog()
    newest: dict[str, Manifest] = {}  # by system
    for name in filter(is_name, store.folders()):
        try:
            path = f"{name}/{MANIFEST}"
            catalog.texts[name] = store.get(path)
            manifest = parse_manifest(catalog.texts[name], store.where(path), None)
        except Absent:
            catalog.unfinished.append(name)
        except Unreadable as error:
            catalog.unreadable[name] = error
        else:
            if manifest.name != name:
                problem = f"{store.where(name)} holds backup {manifest.name}: rename the folder back"
                catalog.unreadable[name] = StoreError(problem)
                continue
            if not manifest.system:
                derive_system(manifest, list(newest.values()))
            newest[manifest.system] = manifest
            catalog.backups.append(manifest)
    catalog.backups.sort(key=Manifest.position_ms)
    return catalog


def derive_system(manifest: Manifest, earlier: Sequence[Manifest]) -> None:
    """Assign a system to a manifest from an older release, which did not record one."""
    manifest.identifiers = [f"replication {s.replication_id}" for s in manifest.shards if s.replication_id]
    if manifest.kind == "sentinel" and not manifest.source.startswith("@"):  # one Sentinel, many systems
        manifest.identifiers += [f"address {shard.node}" for shard in manifest.shards]
    else:
        manifest.identifiers.append(f"address {manifest.source}")
    if manifest.source.startswith("@"):
        manifest.system = manifest.source
    elif (found := matching_backup(earlier, manifest.identifiers)) is not None:
        manifest.system = found.system
    else:
        manifest.system = unused_name(manifest.source, earlier)


def matching_backup(backups: Sequence[Manifest], identifiers: Iterable[str]) -> Manifest | None:
    """Find a system whose newest backup has one of the identifiers, and return that backup.

    Identifiers of older backups are ignored, because another system may have reused them. Explicitly named systems
    have the lowest priority, so that routine retention does not remove a backup that was set aside with --system.
    """
    wanted = set(identifiers)
    newest = {backup.system: backup for backup in backups}
    matches = [backup for backup in newest.values() if wanted.intersection(backup.identifiers)]
    return max(matches, key=lambda backup: (not backup.is_named, backup.position_ms()), default=None)


def unused_name(name: str, backups: Sequence[Manifest]) -> str:
    used = {backup.system for backup in backups}
    numbered = (f"{name}-{number}" for number in range(2, len(used) + 2))
    return next(each for each in (name, *numbered) if each not in used)


def has_other_key(store: Store, backup: Manifest, key: bytes | None) -> bool:
    """Whether a key is given, but does not authenticate the manifest of an encrypted backup."""
    if key is None or not backup.encrypted:
        return False
    path = f"{backup.name}/{MANIFEST}"
    stored = parse_manifest(data := store.get(path), store.where(path), None)
    is_same = replace(stored, system=backup.system, identifiers=backup.identifiers) == backup
    return not (is_same and is_authentic(data, key))


def authenticate(store: Store, backup: Manifest, key: bytes | None) -> None:
    """Raise StoreError if the key does not fit the backup that is about to be read."""
    if has_other_key(store, backup, key):
        catalog = read_catalog(store)
        usable = [each.name for each in catalog.of_system(backup.system) if catalog.fits(key, each)]
        hint = (
            f"; the key fits {store.where(usable[-1])}, which you can name if you lack this backup's key"
            if usable
            else ""
        )
        raise StoreError(
            f"{store.where(backup.name)}/{MANIFEST}: wrong key, or the manifest was changed{hint}"
        )


def backups_in(store: Store, key: bytes | None = None, system: str = "") -> list[Manifest]:
    """The complete backups of one system, the oldest first; empty only if the store certainly has none.

    Raises StoreError if the newest one may be unreadable, if there are several systems and `system` names none, or if
    the key fits none of the encrypted backups. They may have different keys, so a reader must `authenticate` its own.
    """
    catalog = read_catalog(store)
    names = ", ".join(map(shown_name, catalog.systems()))
    backups = catalog.of_system(system or catalog.backups[0].system) if catalog.backups else []
    if not system and len(backups) < len(catalog.backups):
        raise StoreError(
            f"{store.location} holds backups of several systems; choose one with --system: {names}"
        )
    if catalog.unreadable:
        check_unreadable_are_older(store, catalog.unreadable, backups)
    if catalog.backups and not backups:
        raise StoreError(f"{store.location} holds no system named {system}, only: {names}")
    check_key_fits_any(store, catalog, backups, key)
    return backups


def check_unreadable_are_older(
    store: Store, unreadable: dict[str, StoreError], backups: Sequence[Manifest]
) -> None:
    """Warn of the unreadable backups. Raises StoreError if one may be newer than all of a system's `backups`."""
    last_error = unreadable[max(unreadable)]
    if not backups:
        raise StoreError(f"{last_error}; this may be the newest backup, and no other one can be used instead")
    newest = backups[-1]
    archives = [each.name for each in backups if each.follows]
    readable_until_ms = max(newest.begun_ms, archived_until_ms(store, archives[-1]) if archives else 0)
    # A backup's name is its start time, which proves nothing if the clock was wrong.
    is_clock_wrong = newest.start_time() > runtime.utc_now() + CLOCK_TOLERANCE
    for name, error in sorted(unreadable.items(), reverse=True):
        is_renamed = not isinstance(error, Unreadable)
        has_later_name = name > newest.name or is_clock_wrong or is_renamed
        if has_later_name or archived_until_ms(store, name) > readable_until_ms:
            raise StoreError(
                f"{error}; this backup may have the newest data. To use the newest readable one, "
                f"name it in place of the store: {shlex.quote(store.where(newest.name))}"
            )
    skipped = number_of(len(unreadable), "older backup is unreadable and", "older backups are unreadable and")
    warn_once(without_passwords(f"{skipped} skipped: {last_error}"))


def archived_until_ms(store: Store, name: str) -> int:
    """The time of the last checkpoint in a backup's archive, which needs no manifest; 0 if none can be listed."""
    try:
        files = store.files(name)
    except StoreRefused:  # the folder lacks permissions, like its manifest
        return 0
    return max((int(found[1]) for found in map(CHECKPOINT_TIME.search, files) if found), default=0)


def check_key_fits_any(
    store: Store, catalog: Catalog, backups: Sequence[Manifest], key: bytes | None
) -> None:
    encrypted = [each for each in backups if each.encrypted]
    if encrypted and not any(catalog.fits(key, each) for each in reversed(encrypted)):
        authenticate(store, encrypted[-1], key)


def split_name(word: str) -> tuple[str, str]:
    """The two parts of STORE/NAME. A local path may also have the system's own separator."""
    if "://" in word:
        location, _, name = word.rstrip("/").rpartition("/")
    else:
        location, name = os.path.split(word.rstrip("/" + os.sep))
    return location or ".", name


def open_store(word: str) -> Store:
    """Open a whole store. Raises StoreError for STORE/NAME: retention would remove a backup made inside it."""
    store = open_location(word)
    location, name = split_name(word)
    if is_name(name):
        with suppress(Absent):
            store.get(MANIFEST)
            raise StoreError(f"{store.location} is one backup, not a store; name {location}")
    return store


def backups_at(word: str, key: bytes | None = None, system: str = "") -> tuple[Store, list[Manifest]]:
    """The store and the backups that STORE or STORE/NAME refers to. Raises StoreError, as `backups_in`."""
    if os.path.isfile(os.path.join(word, MANIFEST)) and not is_name(split_name(word)[1]):
        word = os.path.realpath(word)  # a link such as `latest`, or `.`
    location, name = split_name(word)
    if not is_name(name):
        store = open_location(word)
        return store, backups_in(store, key, system)
    store = open_location(location)
    manifest = read_manifest(store, name, key)
    if system and name not in [backup.name for backup in read_catalog(store).of_system(system)]:
        raise StoreError(f"{store.where(name)} is not a backup of {system}")
    return store, [manifest]


def free_name(store: Store, now: datetime) -> str:
    """A unique name for a backup that begins now: several may begin in the same second."""
    while not store.claim(name := now.strftime(NAME_FORM)):
        now += timedelta(seconds=1)
    return name


def open_shard(store: Store, manifest: Manifest, shard: ShardRecord, key: bytes | None) -> SealedReader:
    """The snapshot of a shard, as the server sent it."""
    if manifest.encrypted and key is None:
        raise StoreError(f"{store.where(manifest.name)} is encrypted: --key-file names its key")
    if key is not None and not manifest.encrypted:  # it may have been planted by someone without the key
        raise StoreError(
            f"{store.where(manifest.name)} is not encrypted: leave --key-file out if you trust it"
        )
    name = f"{manifest.name}/{shard.file}"
    return SealedReader(store.open(name), name, key, shard.sha256)


def snapshot_damage(manifest: Manifest, sizes: dict[str, int]) -> list[str]:
    """The snapshots that are missing or have the wrong size, judged by a listing of the backup's files."""
    found = []
    for shard in manifest.shards:
        size = sizes.get(f"{manifest.name}/{shard.file}")
        if size is None:
            found.append(f"{shard.file} is missing")
        elif size != shard.stored_bytes:
            found.append(f"{shard.file} has {number_of(size, 'byte')} instead of {shard.stored_bytes}")
    return found

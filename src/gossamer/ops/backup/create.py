"""`gossamer backup`: saves a server, a primary with replicas, or a cluster into a store.

Owns the choice of the node that is asked, the proof that the backup is complete, and the order of the steps:
the manifest is written last. No snapshot is trusted: each is read up to its check sum on its way to the
store, and its keys are counted.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Final, Protocol

from gossamer.base.errors import CorruptError
from gossamer.ops.backup.records import Manifest, ShardRecord, free_name, read_catalog, write_manifest
from gossamer.ops.backup.retention import apply_retention, is_baseline
from gossamer.ops.backup.systems import identify
from gossamer.ops.common.client import Connection, Refused, Unreachable, info_fields, text_of
from gossamer.ops.common.discovery import Connect, Node, Shard, System, discover
from gossamer.ops.common.progress import size_text
from gossamer.ops.common.targets import Target
from gossamer.ops.data.replica_snapshot import ReplicaSnapshot, SnapshotRefused
from gossamer.ops.data.scan_snapshot import ScanSnapshot
from gossamer.ops.stores.encryption import SealedWriter
from gossamer.ops.stores.stores import Store, StoreError
from gossamer.rdb.entries import EntryReader

BATCH_BYTES: Final = 1 << 20
REST_BYTES: Final = 1 << 18
SLOTS_SHOWN: Final = 5

Say = Callable[[str], None]


class BackupError(Exception):
    """The backup cannot be made; the text says why."""


@dataclass
class Options:
    key: bytes | None = None
    keep: dict[str, int] = field(default_factory=dict)
    scans: bool = False  # use SCAN and DUMP even if replication is allowed
    system: str = ""  # the name that groups the backups; empty: recognize the system
    allows_shrink: bool = False  # apply retention even after a collapse in key count


class Snapshot(Protocol):
    def read(self, size: int, /) -> bytes: ...


class Passing:
    """Hands the bytes of a snapshot to its reader, and stores them at the same time."""

    def __init__(self, snapshot: Snapshot, writer: SealedWriter) -> None:
        self.snapshot = snapshot
        self.writer = writer

    def read(self, size: int) -> bytes:
        data = self.snapshot.read(size)
        if data:
            self.writer.write(data)
        return data


def store_snapshot(
    snapshot: Snapshot, store: Store, name: str, key: bytes | None, shard: ShardRecord
) -> None:
    """Store a snapshot, and record what it holds. Raises CorruptError if it is damaged."""
    path = f"{name}/{shard.file}"
    upload = store.begin(path)
    try:
        writer = SealedWriter(upload, path, key)
        passing = Passing(snapshot, writer)
        reader = EntryReader(passing.read)
        keys: Counter[int] = Counter()
        while batch := reader.batch(BATCH_BYTES):
            keys.update(int(entry.db_index) for entry in batch)
        while passing.read(REST_BYTES):
            pass
        writer.finish()
    except BaseException:
        upload.abandon()
        raise
    shard.keys = {str(index): count for index, count in sorted(keys.items())}
    shard.snapshot_bytes = writer.plain_bytes
    shard.stored_bytes = writer.stored_bytes
    shard.sha256 = writer.sha256()


# -- which nodes --------------------------------------------------------------------------------------------


def shards_to_save(system: System) -> list[Shard]:
    """The shards that hold data. Raises BackupError if a part of the data cannot be reached."""
    missing = system.uncovered_slots()
    if missing:
        shown = ", ".join(map(str, missing[:SLOTS_SHOWN])) + (" ..." if len(missing) > SLOTS_SHOWN else "")
        raise BackupError(f"no backup: no node serves {len(missing):,} slots ({shown})")
    return [shard for shard in system.shards if system.kind != "cluster" or shard.primary.slots]


def candidates(shard: Shard) -> list[Node]:
    """The nodes that can give the snapshot. Replicas come first, to spare the primary."""
    attached = [node for node in shard.replicas if node.is_connected and not node.is_failing()]
    return [*attached, shard.primary]


def slots_of(system: System) -> dict[str, list[tuple[int, int]]]:
    """The slots of each node, and the slots that are being moved."""
    owners = {shard.primary.node_id: sorted(shard.primary.slots) for shard in system.shards}
    for shard in system.shards:
        owners[shard.primary.node_id + " moving"] = [(slot, slot) for slot in sorted(shard.primary.migrating)]
    return {owner: slots for owner, slots in owners.items() if slots}


def same_slots(before: System, after: System) -> bool:
    """Whether every slot stayed in its shard. A failover moves no slots."""
    return sorted(map(str, slots_of(before).values())) == sorted(map(str, slots_of(after).values()))


def server_name(connection: Connection) -> str:
    """The server's own name and version."""
    fields = info_fields(text_of(connection.call("INFO", "server")))
    if "valkey_version" in fields:
        return f"valkey {fields['valkey_version']}"
    return f"{fields.get('server_name', 'redis')} {fields.get('redis_version', '?')}"


# -- the backup ---------------------------------------------------------------------------------------------


class Backup:
    """One backup that is being made."""

    def __init__(self, target: Target, store: Store, options: Options, say: Say, connect: Connect) -> None:
        self.target = target
        self.store = store
        self.options = options
        self.say = say
        self.connect = connect
        self.system = discover(target, connect)
        self.shards = shards_to_save(self.system)
        now = datetime.now(UTC)
        self.manifest = Manifest(
            free_name(store, now),
            str(target),
            self.system.kind,
            "scan" if options.scans else "replication",
            int(now.timestamp() * 1000),
            encrypted=options.key is not None,
            system=options.system,
        )

    def record_of(self, index: int) -> ShardRecord:
        shard = self.shards[index]
        ending = ".rdb.zst.sealed" if self.options.key is not None else ".rdb.zst"
        slots = [list(each) for each in shard.primary.slots]
        return ShardRecord(f"shard-{index}{ending}", "", "", slots, 0)

    def save(self, index: int) -> ShardRecord:
        """Store the snapshot of one shard, from the first node that delivers a complete one."""
        problem: Exception | None = None
        refusals: list[str] = []
        for node in candidates(self.shards[index]):
            record = self.record_of(index)
            try:
                with self.snapshot_of(node, record) as snapshot:
                    store_snapshot(snapshot, self.store, self.manifest.name, self.options.key, record)
                return record
            except (Unreachable, Refused, SnapshotRefused, CorruptError) as error:
                problem = error
                if isinstance(error, SnapshotRefused):
                    refusals.append(str(error))
        assert problem is not None
        if refusals and all(is_forbidden(text) for text in refusals) and not self.options.scans:
            self.say(f"{refusals[-1]}: reading it by SCAN and DUMP; this is no point in time")
            self.manifest.method = "scan"
            self.options.scans = True
            return self.save(index)
        raise BackupError(str(problem)) from problem

    @contextmanager
    def snapshot_of(self, node: Node, record: ShardRecord) -> Iterator[Snapshot]:
        with self.connect(node.address, self.target.access) as connection:
            self.manifest.server = server_name(connection)
            record.node, record.role = str(node.address), node.role
            if self.options.scans:
                record.taken_ms = int(time.time() * 1000)
                yield ScanSnapshot(connection)
            else:
                snapshot = ReplicaSnapshot(connection)
                record.taken_ms = int(time.time() * 1000)
                record.replication_id, record.offset = snapshot.replication_id, snapshot.offset
                yield snapshot

    def finish(self) -> Manifest:
        """Write the manifest: it declares that all shards are stored."""
        manifest = self.manifest
        if not manifest.is_whole():
            raise BackupError(f"no backup: it would hold {manifest.slot_count():,} slots only")
        manifest.ended_ms = int(time.time() * 1000)
        catalog = read_catalog(self.store)
        for error in catalog.unreadable.values():
            self.say(f"warning: {error}")
        identify(manifest, catalog.backups, self.target, self.system, self.connect)
        is_usual = not catalog.unreadable and is_baseline(manifest, catalog.backups)
        manifest.is_baseline = is_usual or self.options.allows_shrink
        write_manifest(self.store, manifest, self.options.key)
        return manifest


def is_forbidden(refusal: str) -> bool:
    """Whether the server forbids replication, as managed services do."""
    return any(part in refusal for part in ("unknown command", "NOPERM", "not allowed", "not supported"))


def take_backup(
    target: Target, store: Store, options: Options, say: Say, connect: Connect = Connection
) -> Manifest:
    """Back up all shards, one after the other, so that the servers do not all prepare snapshots at once."""
    backup = Backup(target, store, options, say, connect)
    for index in range(len(backup.shards)):
        record = backup.save(index)
        backup.manifest.shards.append(record)
        say(shard_line(index, len(backup.shards), record))
    if backup.system.kind == "cluster" and not same_slots(backup.system, discover(target, connect)):
        raise BackupError("no backup: slots moved meanwhile, and keys with them; run it again when they rest")
    manifest = backup.finish()
    say(summary_line(manifest))
    apply_retention(store, manifest, options.keep, options.key, say)
    return manifest


def shard_line(index: int, count: int, record: ShardRecord) -> str:
    slots = ", ".join(f"{a}-{b}" for a, b in record.slots)
    return (
        f"shard {index + 1} of {count}: {record.node} ({record.role}){', slots ' + slots if slots else ''}: "
        f"{record.key_count():,} keys, {size_text(record.snapshot_bytes)} stored as {size_text(record.stored_bytes)}"
    )


def summary_line(manifest: Manifest) -> str:
    slots = f", all {manifest.slot_count():,} slots" if manifest.kind == "cluster" else ""
    return (
        f"backup {manifest.name} is complete: {manifest.key_count():,} keys{slots}, "
        f"{size_text(manifest.stored_bytes())}{', encrypted' if manifest.encrypted else ''}"
    )


# -- before the first night ---------------------------------------------------------------------------------


def check_path(
    target: Target, store: Store, options: Options, connect: Connect = Connection
) -> Iterator[tuple[bool, str]]:
    """Try each step of a backup without making one. Gives, for each step, whether it works and a line."""
    system = discover(target, connect)
    try:
        shards = shards_to_save(system)
    except BackupError as error:
        yield False, str(error)
        return
    yield True, f"{target}: {system.kind}, {len(shards)} shard{'s' if len(shards) != 1 else ''}"
    for shard in shards:
        yield try_shard(candidates(shard), target, connect)
    yield try_store(store, options.key)


def try_shard(nodes: Sequence[Node], target: Target, connect: Connect) -> tuple[bool, str]:
    """Whether one of the nodes starts to send a snapshot, and a line about it."""
    problem = ""
    for node in nodes:
        try:
            with connect(node.address, target.access) as connection:
                head = ReplicaSnapshot(connection).read(9)
            if head.startswith((b"REDIS", b"VALKEY")):
                return True, f"{node.address} ({node.role}) gives a snapshot"
            problem = f"{node.address}: what it sends is no snapshot"
        except (Unreachable, Refused) as error:
            problem = str(error)
        except SnapshotRefused as error:
            problem = str(error)
            if is_forbidden(problem):
                return True, f"{problem}; it will be read by SCAN and DUMP, which is no point in time"
    return False, problem


def try_store(store: Store, key: bytes | None) -> tuple[bool, str]:
    """Whether the store can write a file, read the same bytes back, and remove it; and a line about it."""
    from gossamer.ops.stores.encryption import SealedReader

    name = "check-of-the-path"
    content = bytes(range(256)) * 4096
    try:
        writer = SealedWriter(store.begin(name), name, key)
        writer.write(content)
        writer.finish()
        reader = SealedReader(store.open(name), name, key, writer.sha256())
        data = b"".join(iter(lambda: reader.read(BATCH_BYTES), b""))
        reader.close()
        store.delete([name])
    except StoreError as error:
        return False, str(error)
    if data != content or name in store.files():
        return False, f"{store.place}: what was written there does not come back"
    return True, f"{store.place} takes files, gives them back and removes them{', encrypted' if key else ''}"

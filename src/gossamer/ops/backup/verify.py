"""`gossamer backup verify`: restores a backup into a temporary server, and compares the two.

Owns the digest of the content, which does not depend on how a server stores it. Must not know where backups
are kept.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from gossamer.base.compat import REDIS_72
from gossamer.base.digests import Digest
from gossamer.base.errors import CorruptError
from gossamer.base.limits import Limits
from gossamer.engine.debug.digest import add_value
from gossamer.ops.backup.records import Manifest, open_shard
from gossamer.ops.backup.restore import Options, pour_all
from gossamer.ops.backup.restore import Part as RestorePart
from gossamer.ops.backup.restore_target import LiveSink, RestoreError
from gossamer.ops.backup.scratch import ScratchServer
from gossamer.ops.common.client import Connection
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.targets import Target
from gossamer.ops.data.replica_snapshot import ReplicaSnapshot
from gossamer.ops.stores.stores import Store
from gossamer.rdb.entries import Entry, EntryReader
from gossamer.rdb.payload import restore

BATCH_BYTES: Final = 1 << 20


class Content:
    """The keys of a data set by database, and a digest of all content, which does not depend on the order."""

    def __init__(self) -> None:
        self.keys: Counter[int] = Counter()
        self.digest = 0
        self.limits = Limits()

    def add(self, entry: Entry) -> None:
        mixed = Digest()
        mixed.mix(b"%d" % entry.db_index)
        mixed.mix(entry.key)
        try:
            value = restore(entry.payload(), self.limits)
            add_value(mixed, value, int(entry.expire_at_ms >= 0), REDIS_72)
        except CorruptError:  # a value of a module: its bytes are compared
            mixed.mix(entry.value)
        self.keys[int(entry.db_index)] += 1
        self.digest ^= int.from_bytes(mixed.state, "big")

    def read(self, read: Callable[[int], bytes], expired_ms: int = -1) -> None:
        """Add the keys of a snapshot, without those that had expired by `expired_ms`."""
        reader = EntryReader(read)
        while batch := reader.batch(BATCH_BYTES):
            for entry in batch:
                if entry.expire_at_ms < 0 or entry.expire_at_ms > expired_ms:
                    self.add(entry)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Content) and self.keys == other.keys and self.digest == other.digest

    __hash__ = None  # type: ignore[assignment]

    def __str__(self) -> str:
        return f"{sum(self.keys.values()):,} keys, digest {self.digest:040x}"


@dataclass
class Verdict:
    """The result of the comparison."""

    backup: str
    saved: str
    restored: str
    is_equal: bool
    losses: dict[str, int]


def verify(store: Store, manifest: Manifest, key: bytes | None, progress: Progress) -> Verdict:
    """Restore the whole backup, and compare. Raises RestoreError and StoreError for damage."""
    saved, restored = Content(), Content()
    parts = []
    for shard in manifest.shards:
        stored = open_shard(store, manifest, shard, key)
        progress.begin(f"reading {shard.file}", shard.snapshot_bytes)

        def read(size: int, stored: object = stored) -> bytes:
            data: bytes = stored.read(size)  # type: ignore[attr-defined]
            progress.advance(len(data))
            return data

        try:
            saved.read(read, shard.taken_ms)
            while read(BATCH_BYTES):
                pass  # read to the end, where the check sum is compared
        except CorruptError as error:
            raise RestoreError(f"{shard.file}: damaged: {error}") from None
        finally:
            progress.end()
            stored.close()
        parts.append(
            RestorePart(
                shard.file,
                shard.snapshot_bytes,
                shard.taken_ms,
                lambda shard=shard: open_shard(store, manifest, shard, key),  # type: ignore[misc]
            )
        )
    with ScratchServer(manifest.server) as server:
        sink = LiveSink(Target((server.address,)), False)
        try:
            result = pour_all(parts, sink, Options(), progress)
        finally:
            sink.close()
        restored.read(ReplicaSnapshot(Connection(server.address)).read)
    return Verdict(manifest.name, str(saved), str(restored), saved == restored, dict(result.losses))

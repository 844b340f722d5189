"""`gossamer restore`: restores a backup, a file or a live server into a server, a cluster or a file.

Owns the choice of the backup and of the keys, their expire times, and how a killed restore is continued:
until everything is done, a key in the target (`MARKER`) records which restore is running.
"""

from __future__ import annotations

import contextlib
import json
import os
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final

from gossamer.base.errors import CorruptError
from gossamer.base.glob import match
from gossamer.ops.backup.archive import Window, frames_of, window_of
from gossamer.ops.backup.records import Manifest, ShardRecord, backups_in, is_name, open_shard, read_manifest
from gossamer.ops.backup.restore_target import CountingSink, FileSink, LiveSink, RestoreError, Result, Sink
from gossamer.ops.backup.scratch import Replayed
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.discovery import Connect
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.targets import Access, Target
from gossamer.ops.data.sources import Readable, SourceError, sources_of
from gossamer.ops.files.rdb_files import SnapshotFile
from gossamer.ops.stores.object_store import is_object_url
from gossamer.ops.stores.stores import Absent, Store, open_place
from gossamer.rdb.entries import Entry, EntryReader
from gossamer.rdb.format import VERSION_OLDEST_WRITTEN

MARKER: Final = b"gossamer:restore:unfinished"
BATCH_BYTES: Final = 1 << 20
TTL_MODES: Final = ("shift", "keep", "drop")

Say = Callable[[str], None]


@dataclass
class Options:
    key: bytes | None = None
    to_ms: int = -1  # restore the data of this moment; -1: the newest backup
    keys: tuple[bytes, ...] = ()  # patterns as for KEYS; none: all keys
    db: int = -1  # only this database
    into_db: int = -1
    ttl: str = "shift"
    replaces: bool = False
    if_empty: bool = False
    if_backup_exists: bool = False
    dry_run: bool = False

    def is_selective(self) -> bool:
        return bool(self.keys) or self.db >= 0


@dataclass
class Part:
    """One snapshot to restore."""

    name: str
    size_bytes: int
    taken_ms: int  # 0: use the time in the file
    opener: Callable[[], Readable]


class NoBackup(RestoreError):
    """No backup exists at the given place."""


# -- what is restored ---------------------------------------------------------------------------------------


def moment_text(at_ms: int) -> str:
    """A moment as text, in local time."""
    return datetime.fromtimestamp(at_ms / 1000).astimezone().isoformat(" ", "seconds")


def window_text(window: Window) -> str:
    """The periods that can be restored. Their beginnings are rounded up to whole seconds."""
    return ", ".join(f"{moment_text(a + 999)} to {moment_text(b)}" for a, b in window.periods())


def store_and_name(word: str) -> tuple[str, str]:
    """Split STORE/20261217-095500 into the store and the backup; for STORE alone, the backup is empty."""
    place, slash, name = word.rstrip("/").rpartition("/")
    return (place or "/", name) if slash and is_name(name) else (word, "")


def parts_of(
    word: str, access: Access, options: Options, say: Say, connect: Connect = Connection
) -> list[Part]:
    """The snapshots behind the first argument of `gossamer restore`."""
    if word.startswith("sftp://") or is_object_url(word) or os.path.isdir(word):
        place, name = store_and_name(word)
        store = open_place(place)
        if name:
            return parts_of_backup(store, [read_manifest(store, name, options.key)], options, say)
        backups = [] if word.endswith((".rdb", ".gz", ".zst")) else backups_in(store, options.key)
        if backups:
            return parts_of_backup(store, backups, options, say)
        if word.startswith("sftp://"):
            raise NoBackup(f"{word}: no backup")
    if options.to_ms >= 0:
        raise RestoreError(
            f"{word}: no backup with an archived stream, so there is no going back to a moment"
        )
    try:
        found = sources_of([word], access, connect)
    except SourceError as error:
        raise NoBackup(f"no backup: {error}") from None
    return [Part(source.name, source.size_bytes, 0, source.open) for source in found]


def parts_of_backup(store: Store, backups: Sequence[Manifest], options: Options, say: Say) -> list[Part]:
    """The shards of the newest backup, or of the newest one that can be restored to the wanted moment."""
    if options.to_ms < 0:
        manifest = backups[-1]
        say(f"backup {manifest.name} of {manifest.source}: {manifest.key_count():,} keys")
        return [
            Part(
                shard.file,
                shard.snapshot_bytes,
                shard.taken_ms,
                opener_of(store, manifest, shard, options.key),
            )
            for shard in manifest.shards
        ]
    windows: list[str] = []
    for manifest in reversed(backups):
        window = window_of(store, manifest)
        if window is None:
            continue
        if window.holds(options.to_ms):
            say(f"backup {manifest.name} of {manifest.source}, taken to {moment_text(options.to_ms)}")
            return [
                replayed_part(store, manifest, window, index, options)
                for index in range(len(manifest.shards))
            ]
        windows.append(window_text(window))
    known = "; ".join(reversed(windows)) or "none: `gossamer backup follow` archives what it takes"
    raise RestoreError(f"{store.place}: nothing leads to {moment_text(options.to_ms)}; there is {known}")


def opener_of(
    store: Store, manifest: Manifest, shard: ShardRecord, key: bytes | None
) -> Callable[[], Readable]:
    return lambda: open_shard(store, manifest, shard, key)


def replayed_part(store: Store, manifest: Manifest, window: Window, index: int, options: Options) -> Part:
    shard = manifest.shards[index]
    key = options.key if manifest.encrypted else None

    def opener() -> Readable:
        stream = frames_of(store, window.segments[index], shard.offset, options.to_ms, key)
        snapshot = open_shard(store, manifest, shard, options.key)
        return Replayed(snapshot, shard.snapshot_bytes, shard.offset, stream, manifest.server)

    return Part(shard.file, -1, options.to_ms, opener)


# -- how it is restored -------------------------------------------------------------------------------------


class Chooser:
    """Decides which keys of a snapshot are restored, into which database, and when they expire."""

    def __init__(self, options: Options, now_ms: int) -> None:
        self.options = options
        self.now_ms = now_ms

    def wants(self, entry: Entry) -> bool:
        options = self.options
        if options.db >= 0 and entry.db_index != options.db:
            return False
        return not options.keys or any(match(pattern, entry.key, False) for pattern in options.keys)

    def expire_at_ms(self, entry: Entry, taken_ms: int) -> int:
        """When the key expires in the target; -1: never, 0: it has already expired."""
        at_ms = int(entry.expire_at_ms)
        if at_ms < 0 or self.options.ttl == "drop":
            return -1
        if self.options.ttl == "keep":
            return at_ms if at_ms > self.now_ms else 0
        return at_ms - taken_ms + self.now_ms if at_ms > taken_ms else 0

    def database(self, entry: Entry) -> int:
        return self.options.into_db if self.options.into_db >= 0 else int(entry.db_index)


def pour(part: Part, sink: Sink, chooser: Chooser, progress: Progress) -> None:
    """Write all wanted keys of one snapshot into the sink. Raises RestoreError for damage."""
    source = part.opener()

    def read(size: int) -> bytes:
        data = source.read(size)
        progress.advance(len(data))
        return data

    try:
        reader = EntryReader(read)
        is_first = True
        taken_ms = part.taken_ms
        while batch := reader.batch(BATCH_BYTES):
            if is_first:
                is_first = False
                taken_ms = taken_ms or created_ms(reader) or chooser.now_ms
                if not chooser.options.is_selective():
                    sink.begin(reader.functions())
            for entry in batch:
                if not chooser.wants(entry):
                    continue
                at_ms = chooser.expire_at_ms(entry, taken_ms)
                if at_ms == 0:
                    sink.result.expired += 1
                else:
                    sink.take(entry, chooser.database(entry), at_ms)
        sink.finish()
    except CorruptError as error:
        raise RestoreError(f"{part.name}: damaged: {error}") from None
    finally:
        source.close()


def created_ms(reader: EntryReader) -> int:
    """The creation time in the file; 0 if there is none."""
    text = dict(reader.aux()).get(b"ctime", b"")
    return int(text) * 1000 if text.isdigit() else 0


def pour_all(
    parts: Sequence[Part],
    sink: Sink,
    options: Options,
    progress: Progress,
    done: int = 0,
    on_done: Callable[[int], None] = lambda done: None,
) -> Result:
    chooser = Chooser(options, int(time.time() * 1000))
    for index in range(done, len(parts)):
        progress.begin(parts[index].name, parts[index].size_bytes)
        try:
            pour(parts[index], sink, chooser, progress)
        finally:
            progress.end()
        on_done(index + 1)
    return sink.result


def restore_to_file(parts: Sequence[Part], path: str, options: Options, progress: Progress) -> Result:
    """Write all shards into one RDB file, in the version of the first shard."""
    source = parts[0].opener()
    try:
        version = EntryReader(source.read).version()
    finally:
        source.close()
    with SnapshotFile(path, max(version, VERSION_OLDEST_WRITTEN), options.replaces) as file:
        result = pour_all(parts, FileSink(file), options, progress)
        file.finish()
    return result


def restore_to_server(
    parts: Sequence[Part], target: Target, options: Options, progress: Progress, say: Say, connect: Connect
) -> Result | None:
    """Restore into a live server or cluster. Returns None if there was nothing to do."""
    sink = LiveSink(target, options.replaces, connect)
    if not sink.is_cluster() and sink.owners[0] not in target.seeds and not target.sentinel_name:
        say(f"{target} is a replica: the keys go to its primary, {sink.owners[0]}")
    try:
        if options.is_selective():
            return pour_all(parts, sink, options, progress)
        plan: dict[str, list[object]] = {
            "parts": [part.name for part in parts],
            "taken_ms": [part.taken_ms for part in parts],
        }
        done = place_in(sink, target, plan, options, say)
        if done < 0:
            return None

        def mark(done: int) -> None:
            sink.call(MARKER, "SET", MARKER, json.dumps({**plan, "done": done}))

        mark(done)
        try:
            pour_all(parts, sink, options, progress, done, mark)
        except Exception:
            if not done and not sink.result.written:  # nothing was written: leave the target as it was
                with contextlib.suppress(Unreachable, Refused):
                    sink.call(MARKER, "DEL", MARKER)
            raise
        sink.call(MARKER, "DEL", MARKER)
        return sink.result
    finally:
        sink.close()


def marked(marker: bytes) -> dict[str, Any]:
    """What an earlier run recorded in the marker; empty if the value is not from a restore."""
    try:
        begun = json.loads(marker)
    except ValueError:
        return {}
    return begun if isinstance(begun, dict) and isinstance(begun.get("done"), int) else {}


def place_in(
    sink: LiveSink, target: Target, plan: dict[str, list[object]], options: Options, say: Say
) -> int:
    """How many parts the target already has; -1 if it must be left unchanged. Raises RestoreError."""
    count = sink.key_count()
    marker = sink.call(MARKER, "GET", MARKER) if count else None
    if isinstance(marker, bytes):
        begun = marked(marker)
        if {name: begun.get(name) for name in plan} != plan:
            raise RestoreError(
                f"{target}: the restore of another backup was not finished there; empty it first (FLUSHALL)"
            )
        sink.replaces = True
        say(
            f"{target}: goes on where the last run ended, {begun['done']} of {len(plan['parts'])} parts are there"
        )
        return int(begun["done"])
    if count and options.if_empty:
        say(f"{target} holds {count:,} keys: nothing to do")
        return -1
    if count and not options.replaces:
        raise RestoreError(
            f"{target} holds {count:,} keys; --replace writes over those that the backup has too, and leaves the others"
        )
    return 0


def restore(
    word: str,
    destination: Target | str,
    access: Access,
    options: Options,
    progress: Progress,
    say: Say,
    connect: Connect = Connection,
) -> Result | None:
    """Run the restore. If the destination is a text, it is the path of a file."""
    try:
        parts = parts_of(word, access, options, say, connect)
    except (NoBackup, Absent) as error:
        if options.if_backup_exists:
            say(f"{error}: nothing to do")
            return None
        raise
    if options.dry_run:
        return pour_all(parts, CountingSink(), options, progress)
    if isinstance(destination, str):
        return restore_to_file(parts, destination, options, progress)
    return restore_to_server(parts, destination, options, progress, say, connect)

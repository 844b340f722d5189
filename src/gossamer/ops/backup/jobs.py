"""What the subcommands of `gossamer backup` do, and what they print.

Owns the output and the exit status. The work is done by create.py, follow.py, listing.py and retention.py.
"""

from __future__ import annotations

import sys
import threading
import time
from dataclasses import replace
from datetime import UTC, datetime
from typing import Final

from gossamer.base.errors import CorruptError
from gossamer.base.info import info_fields, key_count
from gossamer.ops.backup.create import (
    BackupError,
    BackupOptions,
    check_path,
    create_backup,
    shards_to_save,
)
from gossamer.ops.backup.follow import FollowOptions, follow
from gossamer.ops.backup.listing import list_backups
from gossamer.ops.backup.records import Manifest, ShardRecord, backups_in, read_catalog, write_manifest
from gossamer.ops.backup.retention import Collapsed, apply_retention, read_back, removable
from gossamer.ops.backup.states import newest_snapshot, states_of
from gossamer.ops.backup.systems import identify
from gossamer.ops.common.client import Connection, Refused, Unreachable, text_of
from gossamer.ops.common.console import print_error, print_line
from gossamer.ops.common.discovery import SeveralPrimaries, discover
from gossamer.ops.common.guard import is_dry_run
from gossamer.ops.common.targets import Target, TargetError
from gossamer.ops.data.dataset import DataError
from gossamer.ops.data.replica_snapshot import SnapshotRefused
from gossamer.ops.data.shards import candidates
from gossamer.ops.data.sources import SourceError
from gossamer.ops.files.rdb_reading import ToolError
from gossamer.ops.stores.object_store import is_object_url
from gossamer.ops.stores.stores import Store, StoreError, open_location

UNHEALTHY: Final = 3
OBJECTS_EVERY_S: Final = 10.0
FAILURES: Final = (
    BackupError, StoreError, DataError, SourceError, SnapshotRefused, SeveralPrimaries, ToolError,
    TargetError, Unreachable, Refused, CorruptError,
)  # fmt: skip


def run_backup(source: Target, store: str, options: BackupOptions) -> int:
    try:
        if is_dry_run():
            return show_plan(source, open_location(store), options)
        create_backup(source, open_location(store), options, print_line)
    except Collapsed as error:  # most keys have disappeared, so retention was skipped
        print_error(str(error))
        return UNHEALTHY
    return 0


def show_plan(source: Target, store: Store, options: BackupOptions, follows: bool = False) -> int:
    """Print what a backup would save and remove, judged by the servers' present key counts."""
    system = discover(source, Connection)
    manifest = Manifest("", str(source), system.kind, "", int(time.time() * 1000), follows=follows)
    for shard in shards_to_save(system):
        node = candidates(shard)[0]
        with Connection(node.address, source.access) as connection:
            fields = info_fields(text_of(connection.call("INFO", "keyspace")))
        keys = {name[2:]: key_count({name: text}) for name, text in fields.items()}
        slots = [list(each) for each in shard.primary.slots]
        manifest.shards.append(ShardRecord("", str(node.address), node.role, slots, 0, keys))
    # Later backups are compared with the baseline to detect lost keys.
    manifest.system, manifest.is_baseline = options.system, options.allows_shrink
    backups = read_catalog(store).backups
    identify(manifest, backups, source, system, Connection)
    manifest.order_ms = max((backup.position_ms() + 1 for backup in backups), default=0)
    print_line(f"Dry run: would back up {manifest.key_count():,} keys of {manifest.system}")
    show_retention(store, manifest, options.keep)
    return 0


def check(source: Target, store: str, key: bytes | None) -> int:
    """Try every step of a backup without making one, and print a line for each."""
    status = 0
    for works, line in check_path(source, open_location(store), BackupOptions(key)):
        print_line(f"{'ok' if works else 'NO'}  {line}")
        status = status if works else UNHEALTHY
    return status


def report(line: str) -> None:
    """Print a line with the time: `backup follow` runs for days."""
    print_line(f"{time.strftime('%Y-%m-%d %H:%M:%S')} {line}")
    sys.stdout.flush()


def follow_until(
    stop: threading.Event,
    source: Target,
    store: str,
    options: BackupOptions,
    every_s: float | None,
    backup_every_s: float,
) -> int:
    if is_dry_run():
        return show_plan(source, open_location(store), options, follows=True)
    if every_s is None:
        every_s = OBJECTS_EVERY_S if is_object_url(store) else 1.0
    follow_options = FollowOptions(options, every_s, backup_every_s)
    follow(source, lambda: open_location(store), follow_options, stop, report)
    return 0


def list_all(location: str, key: bytes | None, max_age_s: float | None, form: str, system: str = "") -> int:
    return 0 if list_backups(open_location(location), key, system, max_age_s, form) else UNHEALTHY


def prune(location: str, options: BackupOptions) -> int:
    """Apply retention without making a backup."""
    store, now = open_location(location), datetime.now(UTC)
    backups = [each for each in backups_in(store, options.key, options.system) if each.start_time() <= now]
    if not backups:
        raise StoreError(f"{location}: no backup")
    stored = newest_snapshot(states_of(store, backups)).backup
    newest = replace(stored, is_baseline=stored.is_baseline or options.allows_shrink)
    try:
        if is_dry_run():
            show_retention(store, newest, options.keep)
            return 0
        read_back(store, newest, options.key)
        if newest != stored:
            write_manifest(store, newest, options.key)
        apply_retention(store, newest, options.keep, options.key, print_line, is_checked=True)
    except Collapsed as error:
        print_error(str(error))
        return UNHEALTHY
    return 0


def show_retention(store: Store, newest: Manifest, rules: dict[str, int]) -> None:
    expired, unfinished = removable(store, newest, rules, datetime.now(UTC))
    for line in [f"would remove {name}" for name in [*expired, *unfinished]] or ["nothing would be removed"]:
        print_line(line)

"""What the subcommands of `gossamer backup` do, and what they print.

Owns the lines and the exit status. The work is done by create.py, follow.py, listing.py and retention.py.
"""

from __future__ import annotations

import sys
import threading
import time
from dataclasses import replace
from datetime import UTC, datetime
from typing import Final

from gossamer.base.errors import CorruptError
from gossamer.ops.backup.create import BackupError, Options, check_path, take_backup
from gossamer.ops.backup.follow import FollowOptions, follow
from gossamer.ops.backup.listing import list_backups
from gossamer.ops.backup.records import Manifest, backups_in, write_manifest
from gossamer.ops.backup.restore_target import RestoreError
from gossamer.ops.backup.retention import Collapsed, apply_retention, read_back, removable
from gossamer.ops.backup.scratch import ScratchError
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.console import complain, say
from gossamer.ops.common.discovery import SeveralPrimaries
from gossamer.ops.common.targets import Access, TargetError, parse_target
from gossamer.ops.data.replica_snapshot import SnapshotRefused
from gossamer.ops.data.sources import SourceError
from gossamer.ops.files.rdb_reading import ToolError
from gossamer.ops.stores.object_store import is_object_url
from gossamer.ops.stores.stores import Store, StoreError, open_place

UNHEALTHY: Final = 3
OBJECTS_EVERY_S: Final = 10.0
FAILURES: Final = (
    BackupError, StoreError, RestoreError, ScratchError, SourceError, SnapshotRefused, SeveralPrimaries, ToolError,
    TargetError, Unreachable, Refused, CorruptError,
)  # fmt: skip


def take(source: str, store: str, access: Access, options: Options) -> int:
    try:
        take_backup(parse_target(source, access), open_place(store), options, say)
    except Collapsed as error:
        complain(str(error))
        return UNHEALTHY
    return 0


def check(source: str, store: str, access: Access, key: bytes | None) -> int:
    """Try every step, and print a line for each."""
    status = 0
    for works, line in check_path(parse_target(source, access), open_place(store), Options(key)):
        say(f"{'ok' if works else 'NO'}  {line}")
        status = status if works else UNHEALTHY
    return status


def tell(line: str) -> None:
    """Print a line with the time: `backup follow` runs for days."""
    say(f"{time.strftime('%Y-%m-%d %H:%M:%S')} {line}")
    sys.stdout.flush()


def follow_until(
    stop: threading.Event,
    source: str,
    store: str,
    access: Access,
    options: Options,
    every_s: float | None,
    backup_every_s: float,
) -> int:
    if every_s is None:
        every_s = OBJECTS_EVERY_S if is_object_url(store) else 1.0
    follow_options = FollowOptions(options, every_s, backup_every_s)
    follow(parse_target(source, access), lambda: open_place(store), follow_options, stop, tell)
    return 0


def list_all(place: str, key: bytes | None, max_age_s: float | None, form: str, system: str = "") -> int:
    return 0 if list_backups(open_place(place), key, system, max_age_s, form) else UNHEALTHY


def prune(place: str, options: Options, is_dry_run: bool) -> int:
    """Apply retention without making a backup."""
    store, now = open_place(place), datetime.now(UTC)
    backups = [each for each in backups_in(store, options.key, options.system) if each.begun() <= now]
    if not backups:
        raise StoreError(f"{place}: no backup")
    newest = replace(backups[-1], is_baseline=backups[-1].is_baseline or options.allows_shrink)
    try:
        if is_dry_run:
            show_retention(store, newest, options.keep)
            return 0
        read_back(store, newest, options.key)
        if newest != backups[-1]:
            write_manifest(store, newest, options.key)
        apply_retention(store, newest, options.keep, options.key, say, is_checked=True)
    except Collapsed as error:
        complain(str(error))
        return UNHEALTHY
    return 0


def show_retention(store: Store, newest: Manifest, rules: dict[str, int]) -> None:
    expired, unfinished = removable(store, newest, rules, datetime.now(UTC))
    for line in [f"would remove {name}" for name in [*expired, *unfinished]] or ["nothing would be removed"]:
        say(line)

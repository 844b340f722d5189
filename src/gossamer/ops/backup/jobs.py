"""What the subcommands of `gossamer backup` do, and what they print.

Owns the lines and the exit status. The work is done by backup.py, follow.py, restore.py and backup_proof.py.
"""

from __future__ import annotations

import json
import sys
import threading
import time
from dataclasses import asdict
from typing import Final

from gossamer.base.errors import CorruptError
from gossamer.ops.backup.archive import Window, window_of
from gossamer.ops.backup.create import BackupError, Options, check_path, take_backup
from gossamer.ops.backup.follow import FollowOptions, follow
from gossamer.ops.backup.records import Manifest, backups_in
from gossamer.ops.backup.restore import window_text
from gossamer.ops.backup.restore_target import RestoreError
from gossamer.ops.backup.scratch import ScratchError
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.console import complain, say
from gossamer.ops.common.discovery import SeveralPrimaries
from gossamer.ops.common.progress import duration_text, size_text
from gossamer.ops.common.targets import Access, TargetError, parse_target, without_passwords
from gossamer.ops.data.replica_snapshot import SnapshotRefused
from gossamer.ops.data.sources import SourceError
from gossamer.ops.files.rdb_reading import ToolError
from gossamer.ops.stores.object_store import is_object_url
from gossamer.ops.stores.stores import StoreError, open_place

UNHEALTHY: Final = 3
CLOCKS_DIFFER_S: Final = 300.0  # between machines; a backup from further in the future has a wrong time
OBJECTS_EVERY_S: Final = 10.0
FAILURES: Final = (
    BackupError, StoreError, RestoreError, ScratchError, SourceError, SnapshotRefused, SeveralPrimaries, ToolError,
    TargetError, Unreachable, Refused, CorruptError,
)  # fmt: skip


def take(source: str, store: str, access: Access, options: Options) -> int:
    take_backup(parse_target(source, access), open_place(store), options, say)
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


# -- what there is ------------------------------------------------------------------------------------------


def list_all(place: str, key: bytes | None, max_age_s: float | None, form: str) -> int:
    store = open_place(place)
    place = without_passwords(place)
    backups = backups_in(store, key)
    windows = [window_of(store, backup) for backup in backups]
    now_s = time.time()
    begun = [backup.begun_ms / 1000 for backup in backups]
    newest_s = max([at for at in begun if at <= now_s + CLOCKS_DIFFER_S], default=0.0)
    ends = [window.last_ms / 1000 for window in windows if window is not None]
    ends = [at for at in ends if at <= now_s + CLOCKS_DIFFER_S]
    for backup in backups:
        if backup.begun_ms / 1000 > now_s + CLOCKS_DIFFER_S:  # else it would be the newest one for years
            complain(
                f"{backup.name} was begun in the future: a clock is or was wrong; its age does not count"
            )
    if form == "json":
        say(json.dumps([as_document(*each) for each in zip(backups, windows, strict=True)], indent=1))
    elif form == "metrics":
        print_metrics(place, backups, newest_s, max(ends, default=0.0))
    else:
        for backup, window in zip(backups, windows, strict=True):
            say(backup_line(backup, window))
        if not backups:
            say(f"{place}: no backup")
    if max_age_s is not None and now_s - max([newest_s, *ends]) > max_age_s:
        age = duration_text(now_s - newest_s) + " old" if newest_s else "absent"
        complain(f"{place}: the newest backup is {age}; at most {duration_text(max_age_s)} was asked for")
        return UNHEALTHY
    return 0


def backup_line(backup: Manifest, window: Window | None) -> str:
    line = (
        f"{backup.name}  {backup.source}  {len(backup.shards)} shard{'s' if len(backup.shards) != 1 else ''}  "
        f"{backup.key_count():,} keys  {size_text(backup.stored_bytes())}"
    )
    if backup.method == "scan":
        line += "  no point in time"
    if window is not None:
        line += f"  any second from {window_text(window)}"
    return line


def as_document(backup: Manifest, window: Window | None) -> dict[str, object]:
    document = asdict(backup)
    document["windows_ms"] = [] if window is None else window.periods()
    return document


def print_metrics(place: str, backups: list[Manifest], newest_s: float, end_s: float) -> None:
    label = place.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    size_bytes = backups[-1].stored_bytes() if backups else 0
    for name, text, value in (
        ("last_timestamp_seconds", "When the newest complete backup was begun.", newest_s),
        ("archive_end_timestamp_seconds", "The last moment that one can go back to.", end_s),
        ("count", "Complete backups.", float(len(backups))),
        ("last_size_bytes", "Size of the newest one as it is stored.", float(size_bytes)),
    ):
        say(f"# HELP gossamer_backup_{name} {text}")
        say(f"# TYPE gossamer_backup_{name} gauge")
        say(f'gossamer_backup_{name}{{store="{label}"}} {value:.3f}')

"""`gossamer backup follow`: makes a backup and then archives every write, for point-in-time recovery.

A backup's archive is the replication stream since its snapshots; an `Archiver` (archiver.py) writes one backup with
its archive. This module owns when a new backup begins: when the last one is old enough, when the stream has a gap,
when there are new shards, or when the key was rotated.
"""

from __future__ import annotations

import threading
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

from gossamer.base.errors import CorruptError
from gossamer.ops.backup.archiver import ITERATION_S, Archiver
from gossamer.ops.backup.create import Backup, BackupError, BackupOptions, summary_line
from gossamer.ops.backup.key_changes import rotated_key
from gossamer.ops.backup.retention import remove_backup
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.stalls import GaveUp, RetryLimit
from gossamer.ops.common.targets import Target
from gossamer.ops.data.dataset import DataError, PrintLine
from gossamer.ops.data.live_source import check_followable
from gossamer.ops.data.replica_feed import Gap
from gossamer.ops.data.replica_snapshot import ReadTooSlowly, SnapshotRefused
from gossamer.ops.data.sync_failures import SyncFailures, SyncLimited
from gossamer.ops.stores.backup_records import open_store
from gossamer.ops.stores.stores import Store, StoreError, WriteAgain
from gossamer.ops.topology.tracking import tracked

RETRY_S: Final = 10.0
KEY_CHECK_S: Final = 60.0
FAILURES: Final = (Unreachable, Refused, SnapshotRefused, StoreError, CorruptError, BackupError, DataError)


def follow(
    target: Target,
    location: str,
    options: BackupOptions,
    every_s: float,
    backup_every_s: float,
    stop: threading.Event,
    print_line: PrintLine,
) -> None:
    """Archive until stopped.

    Raises one of FAILURES if the first backup fails, an error needs an operator, or the last writes are lost.
    """
    target = tracked(target)
    archiver: Archiver | None = None
    retry_s, retry_limit = ITERATION_S, RetryLimit()
    missing = "stopped before the first backup was complete"
    open_store = partial(stoppable, location, stop)
    failures, has_archived = SyncFailures(), False

    def record_failure(error: Exception | None) -> None:
        """A limit of the source ends a run that has never worked. Otherwise it delays the next backup."""
        try:
            failures.record(error)
        except SyncLimited as limited:
            if not has_archived:
                raise
            print_line(f"warning: the next backup is delayed: {limited}")
            was_archiving = is_archiving(archiver)
            limited.await_change(
                target.access, lambda: stop.is_set() or is_archiving(archiver) != was_archiving
            )

    try:
        while not stop.is_set():
            if archiver is not None and (key := new_key_of(archiver.backup)):
                options = replace(options, key=key)
            try:
                backup = Backup(target, open_store(), options, print_line)
                if archiver is None:
                    check_followable(target, backup.system, print_line)
                following = begin(Archiver(backup, open_store, every_s), stop, archiver)
            except (Gap, *FAILURES) as error:
                if archiver is None and not isinstance(error, (ReadTooSlowly, WriteAgain)):
                    raise
                retry_limit.record(error)
                record_failure(error)
                if archiver is not None:
                    archiver.check()
                print_line(str(error) if stop.is_set() else f"{error}; retrying")
                stop.wait(retry_s := min(retry_s * 4, RETRY_S))
                continue
            retry_limit.record(None)
            previous, archiver, retry_s = archiver, following, ITERATION_S
            if archiver.is_live.is_set():
                has_archived = True
                failures.clear()
                print_line(summary_line(backup.manifest) + "; every write is archived from now on")
            if previous is not None:
                previous.stop()  # only now, so that no write falls between the two archives
            options = replace(options, system=backup.manifest.system, has_new_key=False)
            record_failure(None if archiver.is_live.is_set() else archiver.problem)
            watch(archiver, previous.checkpoint_ms if previous else 0, backup_every_s, stop)
    except GaveUp as error:
        if archiver is None:
            raise
        archiver.failure = error
    finally:
        if archiver is not None:
            missing = archiver.stop()
    if missing:
        raise BackupError(missing)
    if archiver is not None:
        archiver.check()


def new_key_of(backup: Backup) -> bytes | None:
    try:
        return rotated_key(backup.store, backup.manifest.system, backup.options.key, backup.options.key_file)
    except StoreError as error:
        backup.print_line(f"warning: cannot tell whether the key was rotated: {error}")
        return None


def is_archiving(archiver: Archiver | None) -> bool:
    return archiver is not None and archiver.problem is None and archiver.failure is None


def stoppable(location: str, stop: threading.Event) -> Store:
    store = open_store(location)
    store.retries.stop = stop
    return store


def begin(archiver: Archiver, stop: threading.Event, previous: Archiver | None) -> Archiver:
    try:
        archiver.begin(stop, previous)
        if is_archiving(previous) and isinstance(archiver.problem, Gap) and not archiver.is_live.is_set():
            raise archiver.problem  # it must not replace an archive that works
    except BaseException:
        archiver.stop()
        with suppress(StoreError):  # retention removes it later
            remove_backup(archiver.backup.store, archiver.backup.manifest.name)
        raise
    return archiver


def watch(archiver: Archiver, previous_ms: int, backup_every_s: float, stop: threading.Event) -> None:
    """Wait until a new backup is due. Retention is applied once the archive has passed the previous one's end."""
    backup = archiver.backup
    previous_ms = min(previous_ms, archiver.timeline.now_ms())  # the clock may have been set back
    is_applied, key_checked_s = False, runtime.monotonic()
    while True:
        archiver.check()
        if not is_applied and archiver.is_live.is_set() and archiver.checkpoint_ms > previous_ms:
            is_applied = True
            try:
                backup.apply_retention()
            except StoreError as error:
                backup.print_line(f"warning: {error}")  # archiving matters more
        is_due = runtime.monotonic() - archiver.started_s >= backup_every_s
        if stop.wait(ITERATION_S) or (is_due and (is_applied or archiver.delay or archiver.store_error)):
            return
        if archiver.problem is not None:
            backup.print_line(f"{archiver.problem}; a new backup begins")
            return
        if runtime.monotonic() - key_checked_s >= KEY_CHECK_S:
            key_checked_s = runtime.monotonic()
            if new_key_of(backup):
                backup.print_line("the key was rotated; a new backup begins")
                return

"""What the subcommands of `gossamer backup` do, and what they print.

Owns the output and the exit status. The work is done by create.py, follow.py, listing.py and retention.py.
"""

from __future__ import annotations

import sys
import threading
from dataclasses import replace
from typing import Final

from gossamer.base.errors import CorruptError
from gossamer.ops.backup.census import read_census, write_census
from gossamer.ops.backup.create import (
    BackupError,
    BackupOptions,
    check_key,
    check_path,
    create_backup,
    fetch_site,
    shards_to_save,
)
from gossamer.ops.backup.evidence import read_reports
from gossamer.ops.backup.follow import follow
from gossamer.ops.backup.listing import list_backups
from gossamer.ops.backup.pins import census_at, counted, take_census
from gossamer.ops.backup.recovery_notes import emptied_text
from gossamer.ops.backup.retention import apply_retention, read_back
from gossamer.ops.backup.states import newest_snapshot, snapshot_state, states_of
from gossamer.ops.backup.systems import identify
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.console import print_error, print_line
from gossamer.ops.common.discovery import SeveralPrimaries
from gossamer.ops.common.guard import is_dry_run
from gossamer.ops.common.inquiries import databases_of
from gossamer.ops.common.outcome import Document, Outcome
from gossamer.ops.common.targets import Target, TargetError
from gossamer.ops.data.dataset import DataError, PrintLine
from gossamer.ops.data.live_source import LiveSource
from gossamer.ops.data.replica_snapshot import SnapshotRefused
from gossamer.ops.data.shards import status_if_reachable
from gossamer.ops.data.sources import SourceError
from gossamer.ops.data.staleness import replica_staleness
from gossamer.ops.files.rdb_reading import RdbToolError
from gossamer.ops.stores.backup_records import (
    Manifest,
    ShardRecord,
    authenticate,
    backups_in,
    open_store,
    read_catalog,
)
from gossamer.ops.stores.object_store import is_object_url
from gossamer.ops.stores.stores import Store, StoreError

UNHEALTHY: Final = 3
OBJECTS_EVERY_S: Final = 10.0
FAILURES: Final = (
    BackupError, StoreError, DataError, SourceError, SnapshotRefused, SeveralPrimaries, RdbToolError,
    TargetError, Unreachable, Refused, CorruptError,
)  # fmt: skip


def record_removals(options: BackupOptions, document: Document) -> None:
    removed: list[str] = []
    document["removed"], options.on_removed = removed, removed.append


def run_backup(source: Target, location: str, options: BackupOptions, document: Document) -> int:
    store = open_store(location)
    record_removals(options, document)
    if is_dry_run():
        planned = show_plan(source, store, options, print_line)
        document.update(system=planned.system, keys=planned.key_count())
        if planned.stale:
            print_error(f"nothing would be removed, because the data is stale: {planned.stale}")
        return UNHEALTHY if planned.stale and options.keep else 0
    options.on_evicted = lambda count: document.update(evicted_keys=count)
    manifest = create_backup(source, store, options, print_line)
    document.update(
        manifest.document(), keys=manifest.key_count(), stored_bytes=manifest.stored_bytes(), problems=[]
    )
    if manifest.stale and not is_rescue(store, manifest, options):
        document["problems"] = [manifest.stale]
        print_error(f"the backup is stored and nothing was removed, but its data is stale: {manifest.stale}")
        return UNHEALTHY
    census = read_census(store, manifest)
    if options.keep and census and (pin := census.emptied()) and pin.at_ms == census.at_ms:
        states = states_of(store, read_catalog(store).of_system(manifest.system))
        problem = emptied_text(store, states, census, pin, options.key)
        document["problems"] = [problem]
        print_error(f"the backup is stored, but {problem}")
        return UNHEALTHY
    return 0


def is_rescue(store: Store, manifest: Manifest, options: BackupOptions) -> bool:
    """Whether a replica that has outlived its primary was saved into a new store, and not by a routine job."""
    return manifest.stale_source == "replica" and not options.keep and len(read_catalog(store).backups) == 1


def show_plan(
    source: Target, store: Store, options: BackupOptions, print_line: PrintLine, follows: bool = False
) -> Manifest:
    """Print what a backup would save and remove, judged by the servers' present key counts."""
    live = LiveSource(source, print_line, wants_current=True)
    system = live.layout.system
    manifest = Manifest("", str(source), system.kind, "", int(runtime.unix_time() * 1000), follows=follows)
    for shard in shards_to_save(system):
        node = next(each for each in live.nodes_to_try(shard) if live.may_read(shard, each))
        site, at_ms = fetch_site(shard, source.access)
        stale = replica_staleness(node, status_if_reachable(node, source.access), shard, source.access)
        if stale := stale or (site.staleness(at_ms, follows) if site else None):
            manifest.stale = stale.reason
        with Connection(node.address, source.access) as connection:
            keys = {str(index): count for index, count in databases_of(connection).items()}
        slots = [list(each) for each in shard.primary.slots]
        manifest.shards.append(ShardRecord("", str(node.address), node.role, slots, 0, keys))
    manifest.system, manifest.encrypted = options.system, options.key is not None
    check_key(source, system, store, options)
    catalog = read_catalog(store)
    reports = read_reports(shards_to_save(system), source.access)
    identify(manifest, catalog.backups, source, system, reports)
    manifest.order_ms = max((backup.position_ms() + 1 for backup in catalog.backups), default=0)
    print_line(f"would back up {number_of(manifest.key_count(), 'key')} of {manifest.system}")
    earlier = [] if options.allows_shrink else states_of(store, catalog.of_system(manifest.system))
    census = take_census(store, earlier, snapshot_state(manifest), reports, None)
    apply_retention(
        store, manifest, census, options.keep, options.key, print_line, on_removed=options.on_removed
    )
    return manifest


def check(source: Target, store: str, options: BackupOptions, document: Document) -> int:
    """Try every step of a backup without making one, and print a line for each."""
    status = 0
    steps: list[Document] = []
    document["steps"] = steps
    for works, line in check_path(source, open_store(store), options):
        print_line(f"{'ok' if works else 'NO'}  {line}")
        steps.append({"ok": works, "text": line})
        status = status if works else UNHEALTHY
    return status


def report(line: str) -> None:
    """Print a line with the time: `backup follow` runs for days."""
    print_line(f"{runtime.local_time_text()} {line}")
    sys.stdout.flush()


def follow_until(
    stop: threading.Event,
    source: Target,
    store: str,
    options: BackupOptions,
    every_s: float | None,
    backup_every_s: float,
    report: PrintLine,
) -> int:
    if is_dry_run():
        show_plan(source, open_store(store), options, report, follows=True)
        return 0
    if every_s is None:
        every_s = OBJECTS_EVERY_S if is_object_url(store) else 1.0
    follow(source, store, options, every_s, backup_every_s, stop, report)
    return 0


def list_all(
    outcome: Outcome,
    location: str,
    key: bytes | None,
    max_age_s: float | None,
    form: str,
    system: str = "",
    key_file: str = "",
    max_archive_age_s: float | None = None,
) -> int:
    store = open_store(location)
    is_healthy = list_backups(outcome, store, key, system, max_age_s, form, key_file, max_archive_age_s)
    return 0 if is_healthy else UNHEALTHY


def prune(location: str, options: BackupOptions, document: Document) -> int:
    """Apply retention without making a backup."""
    record_removals(options, document)
    store, now = open_store(location), runtime.utc_now()
    backups = [each for each in backups_in(store, options.key, options.system) if each.start_time() <= now]
    if not backups:
        raise StoreError(f"{location}: no backup")
    states = states_of(store, backups)
    newest = newest_snapshot(states)
    authenticate(store, newest.backup, options.key)
    if newest.backup.stale:
        raise StoreError(f"nothing was removed: {newest} has stale data: {newest.backup.stale}")
    census = census_at(store, states, newest)
    if options.allows_shrink:  # later counts are compared with the latest ones, which may be an archive's
        census = replace(counted(states[-1]), flushes=census.flushes) if states[-1].window else census
        census = replace(census, pins=[], accepted_ms=states[-1].at_ms)
    if not is_dry_run():
        read_back(store, newest.backup, options.key, "nothing was removed")
        if census != read_census(store, newest.backup):
            write_census(store, newest.backup, census)
    apply_retention(
        store,
        newest.backup,
        census,
        options.keep,
        options.key,
        print_line,
        includes_other_keys=options.includes_other_keys,
        on_removed=options.on_removed,
    )
    return 0

"""`gossamer backup list`: the backups in a store, their recovery windows, and whether they are fresh.

A recovery window is the period to which a backup can be restored by replaying its archive: the replication stream that
`backup follow` stored.

Health is judged from manifests and file sizes; `gossamer backup verify` reads the contents.
"""

from __future__ import annotations

import time
from contextlib import closing, suppress
from dataclasses import dataclass, field
from typing import Final

from gossamer.ops.backup.archive import Window, archive_of, backup_damage, moment_text, window_text
from gossamer.ops.backup.drops import Census, restorable_census
from gossamer.ops.backup.flush_notes import notes, recoveries
from gossamer.ops.backup.flushes import Recovery, Request
from gossamer.ops.backup.missing_archives import doubtful_archives
from gossamer.ops.backup.states import newest_snapshot, states_of
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.console import print_error, print_line
from gossamer.ops.common.outcome import Outcome
from gossamer.ops.common.progress import duration_text
from gossamer.ops.common.targets import without_passwords
from gossamer.ops.stores.backup_records import Manifest, check_key_fits_any, open_shard, read_catalog
from gossamer.ops.stores.stores import Store, StoreError

CLOCKS_DIFFER_S: Final = 300.0  # tolerated clock skew; a backup dated further ahead has a wrong time
DAMAGE_ADVICE: Final = (
    "Check that no lifecycle rule or other job changes the store's files. "
    "If you cannot put them back, make a new backup, and move the damaged ones out of the store"
)


@dataclass
class ListedBackup:
    backup: Manifest
    window: Window | None
    damage: list[str]
    recoveries: list[Recovery] = field(default_factory=list)
    has_other_key: bool = False

    def line(self, expects_encryption: bool = False) -> str:
        backup, shards = self.backup, len(self.backup.shards)
        words = [backup.name, backup.system, number_of(shards, "shard")]
        words += [number_of(backup.key_count(), "key"), size_text(backup.stored_bytes())]
        if time.localtime(backup.begun_ms // 1000).tm_gmtoff:  # its name is in UTC
            words.append(f"taken {moment_text(backup.begun_ms)}")
        if expects_encryption:
            words.append("encrypted" if backup.encrypted else "NOT ENCRYPTED")
        if self.has_other_key:
            words.append("OTHER KEY")
        if backup.stale:
            words.append("STALE")
        if backup.method == "scan":
            words.append("no point in time")
        if self.damage:
            words.append("DAMAGED")
        is_parsed = all(shard.is_parsed for shard in backup.shards)
        if not is_parsed:
            words.append("format unknown when saved (`backup verify` shows whether this release reads it)")
        if self.window is not None:
            words.append(f"{'restorable' if is_parsed else 'archived'} from {window_text(self.window)}")
            if self.window.has_unknown_commands:
                words.append("needs --replay-server")
        return "  ".join(words)

    def document(self, store: Store, request: Request) -> dict[str, object]:
        periods = self.window.periods() if self.window else []
        flushes = [each.document(store, request) for each in self.recoveries]
        return {
            **self.backup.document(),
            "windows_ms": periods,
            "damage": self.damage,
            "flushes": flushes,
            "has_other_key": self.has_other_key,
        }


def inspect(store: Store, backup: Manifest) -> ListedBackup:
    window = archive_of(store, backup) if backup.follows else None
    return listed_backup(store, backup, window)


def listed_backup(store: Store, backup: Manifest, window: Window | None) -> ListedBackup:
    damage = backup_damage(store, backup, window)
    if damage or window is None:
        return ListedBackup(backup, None, damage)
    return ListedBackup(backup, window if window.periods() else None, window.damage)


def decrypts(store: Store, backup: Manifest, key: bytes) -> bool:
    """Tells a changed manifest from one with another key, by the beginning of the first snapshot."""
    with suppress(StoreError), closing(open_shard(store, backup, backup.shards[0], key)) as reader:
        return bool(reader.packed())
    return False


def newest_times_s(entries: list[ListedBackup]) -> tuple[float, float]:
    """When the newest intact backup began, and where the newest archive ends; 0 if there is none.

    Backups of stale data, and those that the given key cannot restore, do not count.
    """
    entries = [each for each in entries if not each.backup.stale and not each.has_other_key]
    limit_s = runtime.unix_time() + CLOCKS_DIFFER_S
    started_s = [each.backup.begun_ms / 1000 for each in entries if not each.damage]
    ends = [each.window.periods()[-1][1] / 1000 for each in entries if each.window]
    return (
        max((at for at in started_s if at <= limit_s), default=0.0),
        max((at for at in ends if at <= limit_s), default=0.0),
    )


def list_backups(
    outcome: Outcome,
    store: Store,
    key: bytes | None,
    system: str,
    max_age_s: float | None,
    form: str,
    key_file: str = "",
    max_archive_age_s: float | None = None,
) -> bool:
    """Print the backups as "text", "json" or "metrics". Returns whether the store is healthy."""
    location = without_passwords(store.location)
    catalog = read_catalog(store)
    backups = catalog.of_system(system) if system else catalog.backups
    check_key_fits_any(store, catalog, backups, key)
    names = {each.name: name for name in catalog.systems() for each in catalog.of_system(name)}
    listed_systems = sorted({names[each.name] for each in backups})
    all_states = {name: states_of(store, catalog.of_system(name)) for name in listed_systems}
    archives = {state.backup.name: state.archive for states in all_states.values() for state in states}
    entries = [listed_backup(store, backup, archives[backup.name]) for backup in backups]
    systems: dict[str, list[ListedBackup]] = {}
    for each in entries:
        if key is not None and each.backup.encrypted and not catalog.fits(key, each.backup):
            if decrypts(store, each.backup, key):
                each.damage, each.window = ["the manifest was changed"], None
            else:
                each.has_other_key = True
        systems.setdefault(names[each.backup.name], []).append(each)
        if each.backup.begun_ms / 1000 > runtime.unix_time() + CLOCKS_DIFFER_S:
            print_error(
                f"{each.backup.name} was begun in the future: a clock was wrong; its age does not count"
            )
    censuses, request = {}, Request(key, key_file)
    for name in systems:
        newest = systems[name][-1]
        if newest.has_other_key:
            print_error(f"warning: this key cannot restore {newest.backup.name}, the newest backup of {name}")
        if newest.backup.stale:
            print_error(f"warning: backup {newest.backup.name} has stale data: {newest.backup.stale}")
        states = all_states[name]
        for line in doubtful_archives(store, states):
            print_error(line)
        censuses[name] = restorable_census(store, states, states[-1])
        if states[-1].window and not censuses[name].emptied():  # without --to, a restore reads the snapshot
            at_snapshot = restorable_census(store, states, newest_snapshot(states))
            censuses[name] = at_snapshot if at_snapshot.emptied() else censuses[name]
        for each in systems[name] if form != "metrics" else ():
            each.recoveries = recoveries(store, states, censuses[name], each.backup, request)
    is_emptied = any([census.report(store) for census in censuses.values()])
    if form == "json":
        outcome.entries = [each.document(store, request) for each in entries]
    elif form == "metrics":
        print_metrics(location, systems or {system: []}, len(catalog.unreadable), censuses)
    else:
        expects_encryption = key is not None or any(each.encrypted for each in backups)
        for line in [each.line(expects_encryption) for each in entries] or [
            f"{location}: no backup{system and ' of ' + system}"
        ]:
            print_line(line)
        for line in [line for each in entries for line in notes(store, each.recoveries, request)]:
            print_error(line)
    damage = [str(error) for error in catalog.unreadable.values()]
    damage += [f"{location}/{each.backup.name}: {text}" for each in entries for text in each.damage]
    if damaged := [f"{location}/{each.backup.name}" for each in entries if each.damage]:
        damage.append(f"{DAMAGE_ADVICE}: {' '.join(damaged)}")
    stale = too_old(location, systems or {system: []}, max_age_s, max_archive_age_s)
    for line in [*damage, *stale]:
        print_error(line)
    # A failure status would stop the metrics file from being updated.
    is_reported = form == "metrics" and max_age_s is None
    is_empty = not entries and form == "text"  # in JSON and metrics, an empty list is a valid result
    return not stale and (is_reported or not (is_empty or damage or is_emptied))


def archived_before_rotation_s(entries: list[ListedBackup]) -> float:
    """Where the archives with another key end, but no later than the first backup with the given key."""
    ends_ms = [each.window.periods()[-1][1] for each in entries if each.window and each.has_other_key]
    rotated_ms = next((each.backup.begun_ms for each in entries if not each.has_other_key), 0)
    return min(max(ends_ms, default=0), rotated_ms) / 1000


def too_old(
    location: str,
    systems: dict[str, list[ListedBackup]],
    max_age_s: float | None,
    max_archive_age_s: float | None,
) -> list[str]:
    lines = []
    for name, entries in systems.items():
        begun_s, archived_s = newest_times_s(entries)
        latest_s = max(begun_s, archived_s)
        archived_s = archived_s or archived_before_rotation_s(entries)
        limits = ("backup", latest_s, max_age_s), ("archive", archived_s, max_archive_age_s)
        for kind, newest_s, limit_s in limits:
            if limit_s is not None and (runtime.unix_time() - newest_s > limit_s or not newest_s):
                age = duration_text(runtime.unix_time() - newest_s) + " old" if newest_s else "absent"
                where = f"{location}: {name}" if name else location
                detail = " of current data" * bool(entries and entries[-1].backup.stale)
                detail += " with this key" * bool(entries and entries[-1].has_other_key)
                lines.append(
                    f"{where}: the newest {kind}{detail} is {age}; the limit is {duration_text(limit_s)}"
                )
    return lines


def print_metrics(
    location: str, systems: dict[str, list[ListedBackup]], unreadable: int, censuses: dict[str, Census]
) -> None:
    """One series for each system. The label `system` appears only if there are several."""
    metrics = {
        "last_timestamp_seconds": "Start time of the newest intact backup.",
        "archive_end_timestamp_seconds": "Latest point in time that can be restored.",
        "count": "Intact backups.",
        "last_size_bytes": "Stored size of the newest intact backup.",
        "damaged": "Backups with missing or truncated files, or with an unreadable manifest.",
        "collapsed": "1 if a flush or a restart has emptied the source or a shard.",
        "pinned": "Backups that are pinned by a drop in key count which expiry does not explain.",
    }
    rows = {}
    for system, entries in systems.items():
        intact = [each.backup for each in entries if not each.damage]
        labels = label("store", location) + ("," + label("system", system) if len(systems) > 1 else "")
        size_bytes = intact[-1].stored_bytes() if intact else 0
        census = censuses.get(system, Census(0, {}))
        rows[labels] = (
            *newest_times_s(entries),
            len(intact),
            size_bytes,
            len(entries) - len(intact) + unreadable,
            census.emptied() is not None,
            len({drop.backup for drop in census.warned_drops()}),
        )
    for index, (name, text) in enumerate(metrics.items()):
        print_line(f"# HELP gossamer_backup_{name} {text}")
        print_line(f"# TYPE gossamer_backup_{name} gauge")
        for labels, values in rows.items():
            print_line(f"gossamer_backup_{name}{{{labels}}} {values[index]:.3f}")


def label(name: str, value: str) -> str:
    escaped = value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    return f'{name}="{escaped}"'

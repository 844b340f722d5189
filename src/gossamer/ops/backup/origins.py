"""Finds the data set that a command line argument names: a backup, a point in time, files or a live system.

A store is a location that holds backups (records.py). A backup may have an archive: the replication stream since its
snapshots (archive.py). A state is a backup's snapshot or the end of its archive (states.py). The result is a list of
parts, each one snapshot to read.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass, replace
from functools import partial
from typing import Final

from gossamer.ops.backup.aof_moment import aof_at_moment
from gossamer.ops.backup.aof_source import aof_source
from gossamer.ops.backup.archive import (
    NO_END_MS,
    Window,
    backup_damage,
    frames_of,
    moment_text,
    window_text,
    with_counts,
)
from gossamer.ops.backup.missing_archives import doubtful_archives, has_lost_manifest, lost_archive
from gossamer.ops.backup.observations import archived_flushes
from gossamer.ops.backup.pins import census_at
from gossamer.ops.backup.recovery_notes import emptied_text, event_text
from gossamer.ops.backup.replay import ReplayedSnapshot
from gossamer.ops.backup.resumption import ChosenState
from gossamer.ops.backup.slot_counts import ALL_SLOTS
from gossamer.ops.backup.states import State, end_of, newest_snapshot, states_of
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.readable import Readable
from gossamer.ops.common.targets import Access, parse_target, without_passwords
from gossamer.ops.data.dataset import DataError, Part, PrintLine, Scope, now_ms
from gossamer.ops.data.extras import UNREAD_AOF
from gossamer.ops.data.live_source import LiveSource
from gossamer.ops.data.locations import Kind, Location, locate
from gossamer.ops.data.sources import NoSnapshotFound, sources_at
from gossamer.ops.stores.backup_records import (
    MANIFEST,
    Manifest,
    authenticate,
    backups_at,
    has_other_key,
    is_name,
    open_shard,
    read_catalog,
    split_name,
)
from gossamer.ops.stores.object_store import is_object_url, is_web_url
from gossamer.ops.stores.stores import Absent, Store, open_location

NEWEST_SNAPSHOT: Final = -1
LATEST: Final = NO_END_MS
CLOCKS_DIFFER_MS: Final = 300_000


@dataclass
class Choice:
    """Which backup of a store is read, and how."""

    key: bytes | None = None
    to_ms: int = NEWEST_SNAPSHOT  # or LATEST, or a point in time
    system: str = ""
    replay_server: str = ""  # the command that starts the server which replays writes; empty: Gossamer
    scans: bool = False  # read a live system by SCAN and DUMP even if replication is allowed
    allows_loss: bool = False
    allows_shrink: bool = False  # accept a source that was emptied
    db: int = -1  # only this database
    slots: int = 0  # a `slot_mask`; 0: all slots
    key_file: str = ""  # where `key` is from
    interrupted: Callable[[], ChosenState | None] | None = None  # finds what an unfinished restore has chosen

    def is_unattended(self) -> bool:
        return False


class BackupName(int):
    """A time that is written like a backup's name, which is in UTC. If there is such a backup, that is meant."""

    name = ""

    @classmethod
    def of(cls, name: str, local_ms: int) -> BackupName:
        moment = cls(max(local_ms, 0))
        moment.name = name
        return moment


class NoBackup(DataError):
    """The location is accessible, and holds no backup."""


class CollapsedBackup(DataError):
    """The chosen backup is of a source that a flush or a start without data has emptied."""


def may_be_store(word: str) -> bool:
    location = locate(word)
    return location.kind is Kind.FOLDER or has_backups(location)


def has_backups(location: Location) -> bool:
    """Whether a server's data directory is also used as a store."""
    path = location.text
    return (
        location.kind is not Kind.FOLDER
        and os.path.isdir(path)
        and any(
            os.path.isfile(os.path.join(path, name, MANIFEST)) for name in filter(is_name, os.listdir(path))
        )
    )


def parts_of(
    word: str, access: Access, choice: Choice, print_line: PrintLine, scope: Scope | None = None
) -> list[Part]:
    """The parts of the data set. Raises NoBackup only if nothing is there, never because of an error.

    A live system that is read by SCAN is not asked for the keys outside `scope`.
    """
    location = locate(word)
    word = location.text
    if has_backups(location):
        if choice.to_ms == NEWEST_SNAPSHOT and not choice.system and choice.key is None:
            raise DataError(
                f"{word} has both backups and a server's data; for a backup, name it or pass --to or --system; "
                "for the current data, name the directory of the append-only file"
            )
        location = Location(Kind.FOLDER, word)
    is_folder = location.kind is Kind.FOLDER
    if choice.system and location.kind is Kind.AOF:
        raise DataError(f"{word} is not a backup store, which --system needs")
    try:
        if is_folder:
            store, backups = backups_at(word, choice.key, choice.system)
            if backups:
                is_named = is_name(split_name(word)[1]) or os.path.isfile(os.path.join(word, MANIFEST))
                parts = parts_of_backups(store, backups, is_named, choice, print_line)
                used = frozenset(int(db) for each in backups for shard in each.shards for db in shard.keys)
                for part in parts:
                    part.earlier_databases = used
                return parts
            check_no_manifest_is_lost(store)
            if word.startswith("sftp://"):
                raise NoSnapshotFound(without_passwords(word))
        if location.kind is Kind.SERVER:
            parts = LiveSource(parse_target(word, access), print_line, choice.scans, scope).parts()
        elif location.kind is Kind.AOF and choice.to_ms in (NEWEST_SNAPSHOT, LATEST):
            parts = [aof_source(word, choice.replay_server, ignores_snapshots=choice.to_ms == LATEST).part()]
        elif location.kind is Kind.AOF:
            parts = [aof_at_moment(word, choice.to_ms, choice.replay_server, print_line, bool(choice.slots))]
        else:
            sources = sources_at(location, access)
            for source in sources:
                if source.unread_data == UNREAD_AOF:
                    raise DataError(f"{source.name}: {source.unread_data}")
                if source.unread_data and not choice.allows_loss:
                    remedy = "--allow-loss reads it as it is, except with --exact"
                    raise DataError(f"{source.name}: {source.unread_data}; {remedy}")
                if source.unread_data:
                    print_line(f"warning: {source.name}: {source.unread_data}")
            parts = [source.part() for source in sources]
    except (NoSnapshotFound, Absent) as error:
        if "://" not in word:
            # raises if the path only looks absent: a broken link, no permission
            open_location(word).folders()
        elif is_object_url(word) and not is_folder and not is_web_url(word):
            if open_location(word.partition("?")[0]).folders():  # raises if the bucket is absent
                raise DataError(f"{word} is no object; if it is a store, add a / at the end") from None
        if os.path.isfile(os.path.join(word, MANIFEST)):
            raise DataError(f"{word} is a renamed backup: give it the name in its {MANIFEST} again") from None
        if isinstance(error, NoSnapshotFound) and is_folder and "*" not in word:
            raise NoBackup(f"no backup: {without_passwords(word)} holds no backup and no RDB file") from None
        raise NoBackup(f"no backup: {error}") from None
    if location.kind is not Kind.AOF and (choice.to_ms != NEWEST_SNAPSHOT or choice.system):
        raise DataError(
            f"{without_passwords(word)} is not a backup store, which --to and --system need; "
            "--to also works on an append-only file"
        )
    if choice.key is not None:
        print_line(f"warning: {without_passwords(word)} is not a backup store, so --key-file has no effect")
    return parts


def check_no_manifest_is_lost(store: Store) -> None:
    for name in read_catalog(store).unfinished:
        if has_lost_manifest(store, name):
            raise DataError(f"{store.where(name)} holds an archive, but its {MANIFEST} is missing")


def check_newest(
    store: Store, backups: Sequence[Manifest], chosen: Manifest, key: bytes | None, print_line: PrintLine
) -> None:
    """Authenticate the backup that was chosen as the newest, and warn if there may be newer data."""
    authenticate(store, chosen, key)
    if chosen.stale:
        print_line(f"warning: backup {chosen.name} has stale data: {chosen.stale}")
    for backup in backups:
        if backup.name > chosen.name and has_other_key(store, backup, key):
            print_line(
                f"warning: {store.where(backup.name)} may be newer, but this key does not fit its manifest"
            )


def check_latest_archive(store: Store, states: Sequence[State], print_line: PrintLine) -> None:
    """Refuse the latest state if a part of its archive is missing, and warn if a missing archive may be later."""
    latest, window = states[-1].backup, states[-1].archive
    if window and window.damage:
        remedy = (
            "choose an earlier time with --to"
            if window.periods()
            else "without --to, its snapshot is restored"
        )
        raise DataError(f"backup {latest.name} is damaged: {window.damage[0]}; {remedy}")
    if archived := lost_archive(states):
        print_line(f"warning: the archive of backup {archived.name} is lost, and may have had later writes")
    for line in doubtful_archives(store, states):
        print_line(line)


def check_not_emptied(
    store: Store, states: Sequence[State], chosen: State, choice: Choice, print_line: PrintLine
) -> None:
    """Refuse the newest state if a flush or a start without data has emptied what is selected."""
    census = census_at(store, states, chosen)
    pin = census.emptied(choice.db, choice.slots or ALL_SLOTS)
    if pin is None:
        return
    # `states` lacks the pinned backup if the user has named this one, or if it is gone.
    has_alternative = any(state.backup.name == pin.backup for state in states)
    # An operator who asks for the end of an archive gets it, with any flush in it.
    is_asked_for = pin.backup == chosen.backup.name and not choice.is_unattended()
    if choice.allows_shrink or is_asked_for or not has_alternative:
        print_line(f"warning: {chosen}: {pin.text}")
        return
    problem = emptied_text(store, states, census, pin, choice.key)
    raise CollapsedBackup(f"{chosen}: {problem}. Name that as the source, or pass --allow-shrink")


def note_replayed_flushes(
    store: Store, chosen: State, to_ms: int, choice: Choice, print_line: PrintLine
) -> None:
    """Name the last replayed flush of each selected scope, because the restore lacks the keys from before it."""
    assert chosen.archive is not None
    last = {
        (each.db_index, each.slots): each
        for each in archived_flushes(store, chosen.backup, chosen.archive)
        if each.until_ms <= to_ms
    }
    for (db_index, slots), flush in last.items():
        is_selected = choice.db < 0 or db_index in (-1, choice.db)
        if is_selected and (slots or ALL_SLOTS) & (choice.slots or ALL_SLOTS):
            print_line(f"note: the replay includes a flush: {event_text(flush)}")


def parts_of_backups(
    store: Store, backups: Sequence[Manifest], is_named: bool, choice: Choice, print_line: PrintLine
) -> list[Part]:
    if isinstance(choice.to_ms, BackupName):
        if named := [backup for backup in backups if backup.name == choice.to_ms.name]:
            backups, is_named, choice = named, True, replace(choice, to_ms=NEWEST_SNAPSHOT)
    states, requested_ms = states_of(store, backups), int(choice.to_ms)
    if resumed := resumed_state(store, states, is_named, choice, print_line):
        chosen, to_ms = resumed
        choice = replace(choice, to_ms=to_ms) if to_ms else choice
    elif choice.to_ms in (LATEST, NEWEST_SNAPSHOT):
        chosen = states[-1] if choice.to_ms == LATEST else newest_snapshot(states)
        check_newest(store, backups, chosen.backup, choice.key, print_line)
        check_not_emptied(store, states, chosen, choice, print_line)
        if len(backups) > 1 and chosen.at_ms > now_ms() + CLOCKS_DIFFER_MS:
            print_line(
                f"warning: {chosen} is dated in the future, so it may not be the latest: a clock is wrong"
            )
        if choice.to_ms == LATEST:
            check_latest_archive(store, states, print_line)
    else:
        chosen = archive_with(store, states, choice.to_ms, choice.key, print_line)
    manifest, window = chosen.backup, chosen.window
    for damage in backup_damage(store, manifest, chosen.archive):
        raise DataError(f"backup {manifest.name} is damaged: {damage}")
    if window is None and manifest.needs_replay() and (window := chosen.archive):
        if choice.to_ms == NEWEST_SNAPSHOT:
            choice = replace(choice, to_ms=window.periods()[0][0])
            print_line(
                "note: slots moved between the snapshots. Use --to latest to include all archived writes"
            )
    if window is not None:
        parts = replayed_parts(store, manifest, window, choice)
        print_line(
            f"backup {manifest.name} of {manifest.source}, replayed to {moment_text(parts[0].taken_ms)}"
        )
        note_replayed_flushes(store, chosen, parts[0].taken_ms, choice, print_line)
    else:
        print_line(f"backup {manifest.name} of {manifest.source}: {number_of(manifest.key_count(), 'key')}")
        if choice.to_ms == NEWEST_SNAPSHOT and (archive := states[-1].window) and archive.periods():
            hint = "They include a flush" if archive.has_flush else "Use --to latest to include them"
            print_line(
                f"note: this is the snapshot of {moment_text(manifest.begun_ms)}; the writes archived after it, "
                f"up to {moment_text(states[-1].at_ms)}, are left out. {hint}"
            )
        parts = snapshot_parts(store, manifest, choice.key)
    to_ms = parts[0].taken_ms if window else 0
    for part in parts:
        part.state = asdict(
            ChosenState(manifest.name, manifest.shards[0].sha256, to_ms, requested_ms, is_named)
        )
    return parts


def resumed_state(
    store: Store, states: Sequence[State], is_named: bool, choice: Choice, print_line: PrintLine
) -> tuple[State, int] | None:
    """What an interrupted run of the same command has chosen, if the store still has it: a state, and `to_ms`."""
    recorded = choice.interrupted() if choice.interrupted else None
    if recorded is None or (recorded.requested_ms, recorded.is_named) != (choice.to_ms, is_named):
        return None
    state = recorded.state_in(states)
    if state is None or backup_damage(store, state.backup, state.archive):
        return None
    if state.window and (not state.window.periods() or end_of(state.backup, state.window) < recorded.to_ms):
        return None
    at_ms = recorded.to_ms or state.at_ms
    latest = states[-1] if choice.to_ms == LATEST else newest_snapshot(states)
    if choice.to_ms in (LATEST, NEWEST_SNAPSHOT) and latest.at_ms > at_ms:
        print_line(
            f"note: the interrupted restore continues with the data of {moment_text(at_ms)}, "
            f"although the store now has that of {moment_text(latest.at_ms)}"
        )
    return state, recorded.to_ms


def archive_with(
    store: Store, states: Sequence[State], at_ms: int, key: bytes | None, print_line: PrintLine
) -> State:
    """Choose the archive to replay for a moment, preferring readable ones, then the newest. Returns its end state."""
    archives = [(state, state.window) for state in states if state.window and state.window.periods()]
    covering = [state for state, window in archives if window.holds(at_ms)]
    if covering:
        intact = [
            state for state in covering if not backup_damage(store, state.backup, state.archive)
        ] or covering
        readable = [state for state in intact if not has_other_key(store, state.backup, key)] or intact
        chosen = max(readable, key=lambda state: state.backup.position_ms())
        for other in intact:
            if other is not chosen and not chosen.relations(other):
                where = store.where(other.backup.name)
                print_line(f"note: {where} also covers this time, under another replication ID")
        return chosen
    for line in doubtful_archives(store, states):
        print_line(line)
    known = "; ".join(window_text(window) for _, window in archives)
    text = f"no archive covers {moment_text(at_ms)}; recovery windows: "
    text += known or "none (`gossamer backup follow` makes them)"
    for state in states:
        if state.window and state.window.damage and state.backup.begun_ms <= at_ms:
            text += f"; backup {state.backup.name} is damaged: {state.window.damage[0]}"
    snapshots = [state for state in states if state.window is None]
    before = [state for state in snapshots if state.at_ms <= at_ms]
    after = [state for state in snapshots if state.at_ms > at_ms]
    for word, nearest in (("before", before[-1:]), ("after", after[:1])):
        for state in nearest:
            text += f"; the nearest snapshot {word} it is {store.where(state.backup.name)} ({moment_text(state.at_ms)})"
    raise DataError(f"{store.location}: {text}")


def snapshot_parts(store: Store, manifest: Manifest, key: bytes | None) -> list[Part]:
    authenticate(store, manifest, key)
    return [
        Part(
            shard.file,
            shard.snapshot_bytes,
            shard.taken_ms,
            partial(open_shard, store, manifest, shard, key),
            slots=shard.slots if manifest.kind == "cluster" else None,
            keys={int(index): count for index, count in shard.keys.items()} if shard.is_parsed else None,
            databases=set(map(int, shard.keys)),
            has_repeats=manifest.method == "scan",
            shares_definitions=manifest.shares_definitions,
            clock_lead_ms=shard.clock_lead_ms,
            identifiers=frozenset(manifest.identifiers),
        )
        for shard in manifest.shards
    ]


def replayed_parts(store: Store, manifest: Manifest, window: Window, choice: Choice) -> list[Part]:
    to_ms = end_of(manifest, window) if choice.to_ms == LATEST else choice.to_ms
    growth_ms = to_ms - manifest.begun_ms if choice.to_ms == LATEST else 0
    snapshots = snapshot_parts(store, manifest, choice.key)

    def replay(index: int) -> Readable:
        offset = manifest.shards[index].offset
        frames = frames_of(store, window.segments[index], offset, to_ms, choice.key)
        stream = with_counts(frames, offset, window.counts[index])
        progress = parts[index].progress or Progress()
        end = max((each.end for each in window.segments[index] if each.first_ms <= to_ms), default=offset)
        size_bytes = snapshots[index].size_bytes + max(end - offset, 0)
        with progress.showing(f"replaying {parts[index].name}", size_bytes):
            return ReplayedSnapshot(
                snapshots[index], parts[index], stream, manifest, progress, choice.replay_server
            )

    parts = [
        replace(
            each, size_bytes=-1, taken_ms=to_ms, opener=partial(replay, i), keys=None, growth_ms=growth_ms
        )
        for i, each in enumerate(snapshots)
    ]
    return parts

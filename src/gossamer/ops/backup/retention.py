"""Retention: which backups of a system are kept, and the checks that precede any removal.

A system is the server or cluster that was backed up. A backup's archive is the replication stream that
`backup follow` stored after its snapshots. A state is a snapshot or the end of an archive (states.py).

Invariants: only the backups of one system are considered. None is removed before the newest one has been read
back from the store, or while over half of the keys are gone (a collapse). A backup is removed only if it precedes
the newest one both by replication history and by time. An archive is kept or removed as a whole.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime, timedelta
from typing import Final

from gossamer.ops.backup.archive import backup_damage
from gossamer.ops.backup.records import (
    MANIFEST,
    NAME_FORM,
    Catalog,
    Manifest,
    open_shard,
    read_catalog,
)
from gossamer.ops.backup.restarts import restarts_before
from gossamer.ops.backup.states import State, collapse_at, loss, snapshot_state, states_of
from gossamer.ops.stores.stores import CLAIMED, Store, StoreError

ABANDONED_AFTER: Final = timedelta(days=1)  # without a manifest, or without a write to the archive
READ_BYTES: Final = 1 << 20
PERIODS: Final[dict[str, Callable[[datetime], tuple[int, ...]]]] = {
    "hourly": lambda at: (at.toordinal(), at.hour),
    "daily": lambda at: (at.toordinal(),),
    "weekly": lambda at: at.isocalendar()[:2],
    "monthly": lambda at: (at.year, at.month),
    "yearly": lambda at: (at.year,),
}

Rules = dict[str, int]


class Collapsed(StoreError):
    """Retention was skipped because most keys have disappeared."""


def parse_keep(text: str) -> Rules:
    """Read `daily=7,weekly=4`. Raises ValueError."""
    rules: Rules = {}
    for part in text.split(","):
        period, _, count = part.strip().partition("=")
        if (period not in PERIODS and period != "last") or not count.isascii() or not count.isdigit():
            raise ValueError(f"{part}: expected last, {', '.join(PERIODS)} with =NUMBER")
        if period in rules:
            raise ValueError(f"{period} is given twice")
        rules[period] = int(count)
    return rules


def collapse(before: Manifest, after: Manifest) -> str:
    return loss(snapshot_state(before), snapshot_state(after))


# -- what is kept -------------------------------------------------------------------------------------------


def newest_by_period(backups: Iterable[Manifest], period: str, count: int) -> dict[tuple[int, ...], str]:
    """The newest backup in each of the last `count` periods that have one."""
    oldest_first = sorted(backups, key=lambda backup: backup.begun_ms)
    newest = {PERIODS[period](backup.start_time()): backup.name for backup in oldest_first}
    return dict(sorted(newest.items(), reverse=True)[:count])


def kept(backups: Sequence[Manifest], rules: Rules) -> set[str]:
    """The names to keep: the last ones, and the newest of each of the last N hours, days ... that have a backup."""
    names = {backup.name for backup in backups[-max(1, rules.get("last", 0)) :]}
    for period in PERIODS.keys() & rules.keys():
        names.update(newest_by_period(backups, period, rules[period]).values())
    return names


def may_be_growing(end: State, snapshots: Sequence[State], now: datetime) -> bool:
    """Whether `backup follow` may still be writing to an archive.

    That is assumed if the archive continues the replication history of a recent snapshot, or was written to recently.
    """
    assert end.window is not None
    if end.window.is_closed or not end.backup.has_checkpoints:
        return False
    is_current = any(end.continues(each) for each in snapshots[-2:])
    return is_current or now - datetime.fromtimestamp(end.at_ms / 1000, UTC) < ABANDONED_AFTER


def kept_archives(
    states: Sequence[State], backups: Sequence[Manifest], rules: Rules, now: datetime
) -> set[str]:
    """The archives that reach into a kept hour or day, the one that ends last, and those that may be growing.

    Without an hourly or daily rule, the rule with the shortest period decides.
    """
    given = [period for period in PERIODS if rules.get(period)]
    periods = [period for period in given if period in ("hourly", "daily")] or given[:1]
    oldest = {period: min(newest_by_period(backups, period, rules[period])) for period in periods}
    snapshots = [state for state in states if state.window is None]
    ends = {state.backup.name: state for state in states if state.window is not None}
    last = next((state.backup for state in reversed(states) if state.backup.follows), None)
    names = {states[-1].backup.name}
    for backup in (each for each in backups if each.follows):
        state = ends.get(backup.name)
        end = datetime.fromtimestamp(state.at_ms / 1000, UTC) if state else backup.start_time()
        is_recent = (backup is last or state is None) and now - end < ABANDONED_AFTER
        is_growing = state is not None and may_be_growing(state, snapshots, now)
        if is_recent or is_growing or any(PERIODS[period](end) >= first for period, first in oldest.items()):
            names.add(backup.name)
    return names


def expired(store: Store, states: Sequence[State], newest: State, rules: Rules, now: datetime) -> list[str]:
    """The backups before `newest` that the rules do not keep. A damaged backup never replaces an intact one."""
    earlier = [state.backup for state in states[: states.index(newest)] if state.window is None]
    earlier = [backup for backup in earlier if backup.begun_ms < newest.backup.begun_ms]
    backups = [*earlier, newest.backup]
    intact = [*(backup for backup in earlier if not backup_damage(store, backup)), newest.backup]
    names = kept(backups, rules) | kept(intact, rules) | kept_archives(states, backups, rules, now)
    latest = next((state for state in reversed(states) if state.window), newest)
    names |= {before.backup.name for before, _ in restarts_before(states, latest)}
    return [backup.name for backup in earlier if backup.name not in names]


def leftovers(store: Store, catalog: Catalog, now: datetime) -> list[str]:
    """The folders of killed runs. A folder with other files in it is not ours, whatever its name."""
    return [
        name
        for name in catalog.unfinished
        if now - datetime.strptime(name, NAME_FORM).replace(tzinfo=UTC) > ABANDONED_AFTER
        and all(
            file[len(name) + 1 :].startswith(("shard-", "stream/", CLAIMED)) for file in store.files(name)
        )
    ]


# -- removal ------------------------------------------------------------------------------------------------


def read_back(store: Store, manifest: Manifest, key: bytes | None) -> None:
    """Read every snapshot from the store up to its checksum. Raises StoreError."""
    try:
        for shard in manifest.shards:
            reader = open_shard(store, manifest, shard, key)
            try:
                while reader.read(READ_BYTES):
                    pass
            finally:
                reader.close()
    except StoreError as error:
        raise StoreError(
            f"nothing was removed: backup {manifest.name} cannot be read back: {error}"
        ) from None


def remove_backup(store: Store, name: str) -> None:
    """Remove a backup, the manifest first: what is left after an interruption then does not count as a backup."""
    files = [file for file in store.files(name) if file != f"{name}/{MANIFEST}"]
    store.delete([f"{name}/{MANIFEST}", *files])


def removable(store: Store, newest: Manifest, rules: Rules, now: datetime) -> tuple[list[str], list[str]]:
    """The expired backups that `newest` supersedes, and the leftovers. Raises Collapsed."""
    catalog = read_catalog(store)
    if not rules:
        return [], leftovers(store, catalog, now)
    others = [each for each in catalog.of_system(newest.system) if each.name != newest.name]
    states = states_of(store, [*others, newest])
    snapshot = next(state for state in states if state.backup is newest and state.window is None)
    if found := collapse_at(states, snapshot):
        raise Collapsed(f"nothing was removed: {found}; if that is intended, pass --allow-shrink once")
    return expired(store, states, snapshot, rules, now), leftovers(store, catalog, now)


def apply_retention(
    store: Store,
    newest: Manifest,
    rules: Rules,
    key: bytes | None,
    print_line: Callable[[str], None],
    is_checked: bool = False,
) -> None:
    """Check the newest backup of a system, then remove what has expired. Raises StoreError and Collapsed."""
    names, unfinished = removable(store, newest, rules, datetime.now(UTC))
    if names and newest.needs_replay() and (damage := backup_damage(store, newest)):
        raise StoreError(f"nothing was removed: backup {newest.name} is damaged: {damage[0]}")
    if names and not is_checked:
        read_back(store, newest, key)
    for name in [*names, *unfinished]:
        remove_backup(store, name)
        print_line(f"removed {name}")

"""Retention: which backups of a system are kept, and the checks that precede any removal.

Invariants: only the backups of one system are considered. None is removed before the newest one has been read
back from the store, or while the key count has collapsed. An archive is kept or removed as a whole.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime, timedelta
from typing import Final

from gossamer.ops.backup.archive import backup_damage, window_of
from gossamer.ops.backup.records import (
    MANIFEST,
    NAME_FORM,
    Catalog,
    Manifest,
    open_shard,
    read_catalog,
)
from gossamer.ops.stores.stores import CLAIMED, Store, StoreError

ABANDONED_AFTER: Final = timedelta(days=1)  # without a manifest, or without a write to the archive
READ_BYTES: Final = 1 << 20
PART_MIN_KEYS: Final = 100  # smaller databases and shards vary too much to judge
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


# -- a collapse in key count --------------------------------------------------------------------------------


def counts_by_part(backup: Manifest) -> Counter[str]:
    counts: Counter[str] = Counter()
    for shard in backup.shards:
        counts.update({f"database {index}": count for index, count in shard.keys.items()})
        if shard.slots:
            counts["slots " + ",".join(f"{a}-{b}" for a, b in shard.slots)] = shard.key_count()
    return counts


def collapse(before: Manifest, after: Manifest) -> str:
    """Describe the loss of over half the keys: of all, of a shard or of a major database. Empty if none."""
    total = before.key_count()
    if after.key_count() * 2 < total:
        return f"the key count fell from {total:,} to {after.key_count():,}"
    now = counts_by_part(after)
    for part, count in counts_by_part(before).items():
        is_comparable = count * 10 >= total if part.startswith("database") else part in now
        if is_comparable and count >= PART_MIN_KEYS and now[part] * 2 < count:
            return f"the key count of {part} fell from {count:,} to {now[part]:,}"
    return ""


def before_collapse(backups: Sequence[Manifest]) -> Manifest | None:
    """The last backup before a collapse that has been neither recovered from nor accepted."""
    reference = backups[0]
    for backup in backups[1:]:
        if backup.is_baseline or not collapse(reference, backup):
            reference = backup
    return None if reference is backups[-1] else reference


def is_baseline(manifest: Manifest, earlier: Sequence[Manifest]) -> bool:
    """Whether the key count of a new backup is one to compare later backups with."""
    same = [each for each in earlier if each.system == manifest.system and each.begun_ms <= manifest.begun_ms]
    return before_collapse([*same, manifest]) is None


# -- what is kept -------------------------------------------------------------------------------------------


def newest_by_period(backups: Iterable[Manifest], period: str, count: int) -> dict[tuple[int, ...], str]:
    """The newest backup in each of the last `count` periods that have one."""
    oldest_first = sorted(backups, key=lambda backup: backup.begun_ms)
    newest = {PERIODS[period](backup.begun()): backup.name for backup in oldest_first}
    return dict(sorted(newest.items(), reverse=True)[:count])


def kept(backups: Sequence[Manifest], rules: Rules) -> set[str]:
    """The names to keep: the newest of all, and of each of the last N hours, days ... that have a backup."""
    newest_first = sorted(backups, key=lambda backup: backup.begun_ms, reverse=True)
    names = {backup.name for backup in newest_first[: max(1, rules.get("last", 0))]}
    for period in PERIODS.keys() & rules.keys():
        names.update(newest_by_period(backups, period, rules[period]).values())
    return names


def kept_archives(store: Store, backups: Sequence[Manifest], rules: Rules, now: datetime) -> set[str]:
    """The archives that reach into a kept hour or day, and the one that may still be written to.

    Without an hourly or daily rule, the rule with the shortest period decides.
    """
    given = [period for period in PERIODS if rules.get(period)]
    periods = [period for period in given if period in ("hourly", "daily")] or given[:1]
    oldest = {period: min(newest_by_period(backups, period, rules[period])) for period in periods}
    archives = [backup for backup in backups if backup.follows]
    names = set()
    for backup in archives:
        window = None if backup is backups[-1] else window_of(store, backup)
        end = datetime.fromtimestamp(window.last_ms / 1000, UTC) if window else backup.begun()
        is_active = backup is archives[-1] and now - end < ABANDONED_AFTER
        if is_active or any(PERIODS[period](end) >= first for period, first in oldest.items()):
            names.add(backup.name)
    return names


def expired(store: Store, backups: Sequence[Manifest], rules: Rules, now: datetime) -> list[str]:
    """The backups of one system that the rules do not keep. A damaged backup displaces no intact one."""
    intact = [backup for backup in backups if backup is backups[-1] or not backup_damage(store, backup)]
    names = kept(backups, rules) | kept(intact, rules) | kept_archives(store, backups, rules, now)
    return [backup.name for backup in backups if backup.name not in names]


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
    """Remove a backup, the manifest first: what is left after an interruption is then no backup."""
    files = [file for file in store.files(name) if file != f"{name}/{MANIFEST}"]
    store.delete([f"{name}/{MANIFEST}", *files])


def removable(store: Store, newest: Manifest, rules: Rules, now: datetime) -> tuple[list[str], list[str]]:
    """The expired backups that `newest` supersedes, and the leftovers. Raises Collapsed."""
    catalog = read_catalog(store)
    backups = [each for each in catalog.of_system(newest.system) if each.begun_ms < newest.begun_ms]
    backups.append(newest)
    names = expired(store, backups, rules, now) if rules else []
    if names and (reference := before_collapse(backups)) is not None:
        raise Collapsed(
            f"nothing was removed: {collapse(reference, newest)} since backup {reference.name}; "
            "if that is intended, pass --allow-shrink once"
        )
    return names, leftovers(store, catalog, now)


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

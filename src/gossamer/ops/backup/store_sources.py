"""The newest backup of a store, as sources for the tools that read snapshot files."""

from __future__ import annotations

from gossamer.ops.backup.archive import backup_damage
from gossamer.ops.backup.origins import check_newest, snapshot_parts
from gossamer.ops.backup.states import newest_snapshot, states_of
from gossamer.ops.common.console import print_error
from gossamer.ops.data.extras import UNREAD_ARCHIVE
from gossamer.ops.data.sources import Source, SourceError
from gossamer.ops.stores.backup_records import backups_at


def store_sources(word: str, key: bytes | None, system: str) -> list[Source]:
    """A snapshot for each shard of STORE or STORE/NAME; none if it has no backup. Raises StoreError and SourceError."""
    store, backups = backups_at(word, key, system)
    if not backups:
        return []
    backup = newest_snapshot(states_of(store, backups)).backup
    check_newest(store, backups, backup, key, print_error)
    for damage in backup_damage(store, backup):
        raise SourceError(f"backup {backup.name} is damaged: {damage}")
    archive = ", without the writes archived after it" if backup.follows else ""
    print_error(f"note: reading backup {backup.name} of {backup.source}{archive}")
    unread = UNREAD_ARCHIVE if backup.needs_replay() else ""
    return [
        Source(
            store.where(f"{backup.name}/{part.name}"),
            part.size_bytes,
            part.opener,
            unread_data=unread,
            slots=part.slots,
        )
        for part in snapshot_parts(store, backup, key)
    ]

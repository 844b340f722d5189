"""Changes many keys: those that a preview has found."""

from __future__ import annotations

from collections.abc import Callable
from itertools import groupby
from typing import Final

from gossamer.ops.browse.jobs import Job
from gossamer.ops.browse.key_index import KeyRow
from gossamer.ops.browse.key_scan import KeyScan
from gossamer.ops.browse.source import SourceRouter, checked
from gossamer.ops.browse.text import BrowseError, Document
from gossamer.ops.browse.transactions import Commands, Transaction

DELETE_BATCH: Final = 200


class Deletion(Job):
    """Deletes the keys that a complete scan has found, if they have the same type and still pass its filter."""

    pauses_unwatched = False

    def __init__(self, preview: KeyScan, expected: int, on_end: Callable[[], None]) -> None:
        super().__init__()
        preview.source.check_writable()
        if preview.state != "complete":
            raise BrowseError("The preview is not complete.")
        if preview.index.folder(b"").keys != expected:
            raise BrowseError("The preview has changed; look at it again.")
        self.preview = preview
        self.on_end = on_end
        self.total = expected
        self.done = self.deleted = 0

    def work(self) -> None:
        source, wanted, index = self.preview.source, self.preview.filter, self.preview.index
        try:
            with source.changing(), SourceRouter(source) as router:
                # A cluster needs a transaction for each slot, which is slow. It is spent on the keys whose type or
                # TTL the user has chosen or seen: beyond the first batch, a pattern selects by name alone.
                by_slot = router.is_cluster() and bool(wanted.type or wanted.ttl)
                for rows in index.batches_by_slot(DELETE_BATCH) if by_slot else index.batches(DELETE_BATCH):
                    watches = by_slot or not router.is_cluster() or not self.done
                    for db_index, group in groupby(sorted(rows, key=lambda row: row.db), lambda row: row.db):
                        self.delete(router, db_index, list(group), watches)
                    self.done += len(rows)
                    self.pause(source.scan_delay_s(4 * len(rows)))
        finally:
            self.on_end()

    def delete(self, router: SourceRouter, db_index: int, rows: list[KeyRow], watches: bool) -> None:
        kinds = {row.key: row.type for row in rows}

        def plan(keys: list[bytes]) -> dict[bytes, Commands]:
            passing = self.preview.passing(router, None, db_index, keys)
            return {key: [("UNLINK", key)] for key, kind, _ in passing if kind == kinds[key]}

        transaction = Transaction(router, db_index, plan, insists=True)
        results = transaction.run(list(kinds)) if watches else transaction.run_unwatched(list(kinds))
        self.deleted += sum(replies[0] == 1 for replies in results.values())
        for key, replies in results.items():
            checked(router.owner_of(key), replies)

    def status(self) -> Document:
        status = super().status()
        left = self.total - self.deleted if status["state"] == "complete" else 0
        return {
            **status,
            "total": self.total,
            "examined": self.done,
            "deleted": self.deleted,
            "problems": [f"Skipped {left:,}: gone since the preview, or with another type or TTL."]
            * (left > 0),
        }

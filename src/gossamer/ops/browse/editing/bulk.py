"""Deletes many keys, or sets their TTL: exactly those that a preview has found."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import groupby
from typing import Final

from gossamer.ops.browse.editing.transactions import Commands, Transaction
from gossamer.ops.browse.jobs import Job
from gossamer.ops.browse.scans.key_index import KeyRow
from gossamer.ops.browse.scans.key_scan import KeyScan
from gossamer.ops.browse.source import SourceRouter, checked
from gossamer.ops.browse.text import BrowseError, Document
from gossamer.ops.common.client import Word

BATCH_KEYS: Final = 200


def check_preview(preview: KeyScan, expected: int) -> None:
    """Raises BrowseError unless a preview is complete, and has the number of keys that the user has confirmed."""
    if preview.state != "complete":
        raise BrowseError("The preview is not complete.")
    if preview.index.folder(b"").keys != expected:
        raise BrowseError("The preview has changed; look at it again.")


class BulkChange(Job):
    """Changes the keys that a complete scan has found, if they have the same type and still pass its filter."""

    pauses_unwatched = False

    def __init__(self, preview: KeyScan, expected: int, on_end: Callable[[], None]) -> None:
        super().__init__()
        preview.source.check_writable()
        check_preview(preview, expected)
        self.preview = preview
        self.on_end = on_end
        self.total = expected
        self.done = self.changed = 0

    def command(self, key: bytes) -> Sequence[Word]:
        raise NotImplementedError

    def work(self) -> None:
        source, wanted, index = self.preview.source, self.preview.filter, self.preview.index
        is_named = not self.preview.names.needs_walk()
        try:
            with source.changing(), self.new_router(source) as router:
                self.pause()  # the job may have been stopped while it waited for the server
                # A cluster needs a transaction for each slot, which is slow. It is spent on the keys whose type or
                # TTL the user has chosen or seen: beyond the first batch, a pattern selects by name alone.
                by_slot = router.is_cluster() and bool(wanted.type or wanted.ttl or is_named)
                for rows in index.batches_by_slot(BATCH_KEYS) if by_slot else index.batches(BATCH_KEYS):
                    watches = by_slot or not router.is_cluster() or not self.done
                    for db_index, group in groupby(sorted(rows, key=lambda row: row.db), lambda row: row.db):
                        self.change(router, db_index, list(group), watches)
                    self.done += len(rows)
                    self.pause(source.scan_delay_s(4 * len(rows)))
        finally:
            self.on_end()

    def change(self, router: SourceRouter, db_index: int, rows: list[KeyRow], watches: bool) -> None:
        kinds = {row.key: row.type for row in rows}

        def plan(keys: list[bytes]) -> dict[bytes, Commands]:
            passing = self.preview.passing(router, None, db_index, keys)
            return {key: [self.command(key)] for key, kind, _ in passing if kind == kinds[key]}

        transaction = Transaction(router, db_index, plan, insists=True)
        results = transaction.run(list(kinds)) if watches else transaction.run_unwatched(list(kinds))
        self.changed += sum(isinstance(replies[0], int) for replies in results.values())
        for key, replies in results.items():
            checked(router.owner_of(key), replies)

    def status(self) -> Document:
        status = super().status()
        left = self.total - self.changed if status["state"] == "complete" else 0
        return {
            **status,
            "total": self.total,
            "examined": self.done,
            "changed": self.changed,
            "problems": [f"Skipped {left}: gone since the preview, or with another type or TTL."]
            * (left > 0),
        }


class Deletion(BulkChange):
    def command(self, key: bytes) -> Sequence[Word]:
        return "UNLINK", key

    @property
    def deleted(self) -> int:
        return self.changed

    def status(self) -> Document:
        return {**super().status(), "deleted": self.deleted}


class TtlChange(BulkChange):
    """Sets the TTL; 0 removes it."""

    def __init__(self, preview: KeyScan, expected: int, on_end: Callable[[], None], ttl_ms: int) -> None:
        super().__init__(preview, expected, on_end)
        self.ttl_ms = ttl_ms

    def command(self, key: bytes) -> Sequence[Word]:
        return ("PEXPIRE", key, self.ttl_ms) if self.ttl_ms else ("PERSIST", key)

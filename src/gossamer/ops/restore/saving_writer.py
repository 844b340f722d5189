"""The writer of a restore that overwrites keys: it hands their values to `OldValues` first.

A key that does not exist needs no saving. So while most keys are new, each is first written without REPLACE, which
costs no more than a restore into an empty target.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import groupby

from gossamer.ops.common.client import Reply
from gossamer.ops.common.targets import Address
from gossamer.ops.data.dataset import KeyTally
from gossamer.ops.data.router import Request
from gossamer.ops.data.writer import KeyWriter, Sent
from gossamer.ops.restore.old_values import OldValues
from gossamer.rdb.transfer.entries import Entry
from gossamer.rdb.transfer.entry_batches import keys_of
from gossamer.rdb.transfer.write_requests import EncodedBatch


class ReadingWriter(KeyWriter):
    """Overwrites the keys that `old` has just saved, and reads each again with its write."""

    def __init__(
        self, old: OldValues, tally: KeyTally, on_stored: Callable[[list[Entry]], object] | None
    ) -> None:
        super().__init__(old.router, tally, True, on_stored)
        self.old = old

    def encode_batch(self, address: Address, entries: list[Entry]) -> EncodedBatch:
        if not self.old.is_saving:
            return super().encode_batch(address, entries)
        encoder, now_ms = self.encoder(address), self.router.clock(address).now_ms()
        batch, requests = EncodedBatch(), []
        for entry in entries:
            single = encoder.encode([entry], now_ms)
            if single.entries and entry.key in self.old.known:
                requests.append(self.old.with_reads(entry.key, single.data))
                batch.entries.append(entry)
                batch.lost.update(single.lost)
            else:
                batch.left.append(entry)
        batch.data = b"".join(requests)
        return batch

    def replies_per_key(self) -> int:
        return self.old.replies_per_key() if self.old.is_saving else 1

    def replies_to(self, sent: Sent) -> list[Reply] | None:
        replies = sent.pipeline.wait()
        if replies is None or not self.old.is_saving:
            return replies
        return list(self.old.outcomes(keys_of(sent.entries), replies))

    def run_restores(self, requests: list[Request]) -> None:
        self.old.run(requests)


class SavingWriter(KeyWriter):
    """Takes the place of `plain`, a writer that replaces keys."""

    def __init__(self, plain: KeyWriter, old: OldValues, is_target_empty: bool) -> None:
        super().__init__(plain.router, plain.tally, False, plain.on_stored)
        self.old = old
        self.replacing = ReadingWriter(old, plain.tally, plain.on_stored)
        self.before_batch = plain.before_batch
        self.expects_new_keys = is_target_empty
        self.batch_keys = 0

    def submit(self, entries: list[Entry]) -> None:
        self.batch_keys = len(entries)
        if self.expects_new_keys:
            super().submit(entries)
            return
        self.receive([])
        if self.before_batch is not None:
            self.before_batch(entries)
        self.overwrite(entries)

    def classify_conflicts(self) -> None:
        conflicts, self.conflicts = self.conflicts, []
        for _, group in groupby((each.original for each in conflicts), lambda entry: entry.db_index):
            self.overwrite(list(group))

    def overwrite(self, entries: list[Entry]) -> None:
        by_key = {entry.key: entry for entry in entries}

        def write(keys: list[bytes]) -> None:
            try:
                self.replacing.submit([by_key[key] for key in keys])
            finally:
                self.may_have_written |= self.replacing.may_have_written
            self.replacing.flush()

        existing = self.old.change(entries[0].db_index, by_key, write)
        self.expects_new_keys = 2 * existing < self.batch_keys

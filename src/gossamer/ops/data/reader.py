"""Reads a data set's parts (one per shard or file), yields each key once, and counts the keys in a `KeyTally`.

While a slot moves, two shards may have the same key. The copy of the slot's owner is the one that clients see,
so other copies are held back until all parts are read, and used only if the owner has none.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Generator, Iterator, Sequence
from contextlib import closing
from io import BytesIO
from typing import Final

from gossamer.base.crc16 import SLOT_COUNT, key_slot
from gossamer.base.errors import CorruptError
from gossamer.base.limits import Limits
from gossamer.ops.common.progress import Progress
from gossamer.ops.data.dataset import AUX_OMITTED, DataError, KeyTally, Part, Scope, label, now_ms
from gossamer.ops.data.extras import Extras, describe_trailing_data
from gossamer.ops.data.key_reader import entry_of_payload, make_entry
from gossamer.ops.data.key_table import KeyTable
from gossamer.rdb.entries import Entry, EntryReader, Gatherer
from gossamer.rdb.format import (
    TYPE_HASH_LISTPACK_EX_PRE_GA,
    TYPE_HASH_METADATA_PRE_GA,
    VERSION_WITH_FIELD_EXPIRY,
)
from gossamer.rdb.input import Input
from gossamer.rdb.payload import dump
from gossamer.rdb.values import Decoder

BATCH_BYTES: Final = 1 << 18
LOST_DUPLICATE: Final = "keys that occur more than once in the source (the first was used)"
OWNED, FOREIGN, IMPORTING = range(3)


class SingleCopy(Gatherer):
    """Collects a large value in a BytesIO, which returns its buffer uncopied; joining pieces would double memory."""

    def __init__(self) -> None:
        super().__init__()
        self.buffer = BytesIO()

    def add(self, piece: bytes) -> None:
        self.buffer.write(piece)

    def pop_bytes(self) -> bytes:
        buffer, self.buffer = self.buffer, BytesIO()
        return buffer.getvalue()


class Discarding(Gatherer):
    """For a pass that only checks and counts: large values are not kept."""

    def add(self, piece: bytes) -> None:
        pass


def slot_ranks(part: Part) -> bytearray:
    """For each slot, whether this part's shard owns it, is importing it, or neither."""
    ranks = bytearray([FOREIGN]) * SLOT_COUNT
    for first, last in part.slots or ():
        ranks[first : last + 1] = bytes([OWNED]) * (last + 1 - first)
    for slot in part.importing:
        ranks[slot] = IMPORTING
    return ranks


def released_form(entry: Entry) -> Entry:
    """Re-encode a hash from a Redis 7.4 release candidate in the final format: Valkey reuses one of its type bytes."""
    if entry.value_type in (TYPE_HASH_METADATA_PRE_GA, TYPE_HASH_LISTPACK_EX_PRE_GA):
        payload = dump(
            Decoder(Limits()).read(Input(entry.value), entry.value_type), VERSION_WITH_FIELD_EXPIRY
        )
        return entry_of_payload((entry.db_index, entry.key), payload, entry.expire_at_ms)
    return entry


class DataReader:
    """One pass over a data set. Each entry has the database number that it will have in the target.

    `index` identifies the part that the current entry came from. `extras` is complete when `entries` has ended.
    """

    def __init__(self, parts: Sequence[Part], scope: Scope, ledger: KeyTally, progress: Progress) -> None:
        self.parts = parts
        self.scope = scope
        self.ledger = ledger
        self.progress = progress
        self.extras = Extras()
        self.databases: set[int] = set()  # source databases of the entries so far
        self.index = 0
        self.is_releasing = False  # all parts are read, and the keys that were held back follow
        self.version = 0  # the RDB version of the current part
        self.aux: dict[bytes, bytes] = {}
        self.taken_ms = [part.taken_ms for part in parts]

    def entries(self) -> Generator[Entry]:
        """Yield each key once. Raises DataError for a damaged part, possibly only at the checksum at its end."""
        merges = self.scope.into_db >= 0 and self.scope.db < 0
        may_repeat = merges or len(self.parts) > 1 or self.parts[0].has_repeats
        with KeyTable() as seen, KeyTable() as foreign, KeyTable() as importing:
            for index, part in enumerate(self.parts):
                self.index = index
                ranks = None
                for entry in self.read_part(part):
                    if part.slots is not None:
                        ranks = ranks or slot_ranks(part)
                        if rank := ranks[key_slot(entry.key)]:
                            self.hold_back(entry, foreign if rank == FOREIGN else importing)
                            continue
                    if not may_repeat or seen.add((entry.db_index, entry.key)):
                        yield entry
                    else:
                        self.ledger.duplicates += 1
                        if merges or not part.has_repeats:
                            self.ledger.losses.add(LOST_DUPLICATE, label(entry.db_index, entry.key))
            self.is_releasing = True
            yield from self.release(foreign, seen)
            yield from self.release(importing, seen)

    def hold_back(self, entry: Entry, table: KeyTable) -> None:
        record = (
            self.index,
            entry.value_type,
            entry.value,
            entry.expire_at_ms,
            entry.idle_seconds,
            entry.frequency,
            entry.is_protected,
        )
        self.ledger.duplicates += not table.add((entry.db_index, entry.key), record)

    def release(self, table: KeyTable, seen: KeyTable) -> Iterator[Entry]:
        for batch in table.batches(1):
            for name, record in batch.items():
                if seen.add(name):
                    self.index = record[0]
                    yield make_entry(name, *record[1:])
                else:
                    self.ledger.duplicates += 1

    def read_part(self, part: Part) -> Iterator[Entry]:
        counts: Counter[int] = Counter()
        for batch in self.batches(part):
            self.ledger.read += len(batch)
            for entry in batch:
                counts[entry.db_index] += 1
                if self.scope.covers(entry.db_index, entry.key):
                    self.databases.add(entry.db_index)
                    entry.db_index = self.scope.target_db(entry.db_index)
                    yield entry
                else:
                    self.ledger.filtered += 1
        if part.missing:
            self.ledger.losses.add(f"replay with missing keys ({part.missing})", part.name.encode())
        if part.surplus:
            self.ledger.notes.add(f"replay with extra keys ({part.surplus})", part.name.encode())
        if part.keys is not None and counts != Counter(part.keys):
            raise DataError(
                f"{part.name}: has {counts.total():,} keys, its manifest lists {sum(part.keys.values()):,}"
            )

    def batches(self, part: Part) -> Iterator[list[Entry]]:
        with closing(part.opener()) as source:

            def read(size: int) -> bytes:
                data = source.read(size)
                self.progress.advance(len(data))
                return data

            self.progress.begin(part.name, part.size_bytes)
            try:
                reader = EntryReader(read, True, SingleCopy())
                batch = reader.batch(BATCH_BYTES)
                self.record_head(reader)
                while batch:
                    yield (
                        batch
                        if self.version != VERSION_WITH_FIELD_EXPIRY
                        else list(map(released_form, batch))
                    )
                    batch = reader.batch(BATCH_BYTES)
                self.record_head(reader)
                if not part.is_live and (unread_data := describe_trailing_data(reader.reader.source)):
                    raise DataError(f"{part.name}: {unread_data}")
                while read(BATCH_BYTES):
                    pass  # stores and live sources make their own checks at the end
            except CorruptError as error:
                raise DataError(f"{part.name}: {error.describe()}") from None
            finally:
                self.progress.end()

    def record_head(self, reader: EntryReader) -> None:
        self.version = reader.version()
        self.aux = dict(reader.aux())
        created = self.aux.get(b"ctime", b"")
        if not self.taken_ms[self.index]:
            self.taken_ms[self.index] = int(created) * 1000 if created.isdigit() else now_ms()
        for code in reader.functions():
            self.extras.add_library(code)
        for record in [*self.parts[self.index].module_aux, *(record for _, record in reader.module_aux())]:
            self.extras.add_module_record(record)
        self.extras.omitted.update(value for name, value in reader.aux() if name == AUX_OMITTED)

"""Reads a data set's parts (one per shard or file), yields each key once, and counts the keys in a `KeyTally`.

While a slot moves, two shards may have the same key. The copy of the slot's owner is the one that clients see,
so other copies are held back until all parts are read, and used only if the owner has none.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Container, Generator, Iterator, Sequence
from contextlib import closing
from itertools import pairwise
from typing import Final

from gossamer.base.crc16 import SLOT_COUNT, key_slot
from gossamer.base.errors import CorruptError
from gossamer.base.limits import Limits
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.progress import Progress
from gossamer.ops.data.dataset import (
    AUX_OMITTED,
    MARKER,
    DataError,
    KeyTally,
    Part,
    Scope,
    is_standby_record,
    label,
)
from gossamer.ops.data.extras import CHANGING, Extras, describe_trailing_data
from gossamer.ops.data.key_reader import entry_of_payload, make_entry
from gossamer.ops.data.key_snapshot import SingleCopy
from gossamer.ops.data.key_table import KeyTable
from gossamer.ops.data.partitions import seen_keys
from gossamer.rdb.analysis.key_fingerprints import KeyFingerprints
from gossamer.rdb.format import (
    TYPE_HASH_LISTPACK_EX_PRE_GA,
    TYPE_HASH_METADATA_PRE_GA,
    TYPE_STRING,
    VERSION_WITH_FIELD_EXPIRY,
)
from gossamer.rdb.input import Input
from gossamer.rdb.loss import Loss
from gossamer.rdb.payload import dump
from gossamer.rdb.transfer.entries import Entry, EntryReader, ValueJoiner
from gossamer.rdb.transfer.entry_batches import batches_of, of_types, split_by_slots
from gossamer.rdb.values import Decoder

UNLIMITED: Final = 1 << 40
BATCH_BYTES: Final = 1 << 18
CTIME_DIGITS_MAX: Final = 15
CTIME_SLACK_MS: Final = 2000
LOST_DUPLICATE: Final = Loss("keys that occur more than once in the source (the first was used)")
LOST_IN_REPLAY: Final = Loss("replay with missing keys")
EXTRA_IN_REPLAY: Final = Loss("replay with extra keys")
OWNED, FOREIGN, IMPORTING = range(3)


class Discarding(ValueJoiner):
    """Discards large values, for a pass that only checks and counts."""

    def add(self, piece: bytes) -> None:
        pass


def slot_ranks(part: Part) -> bytes:
    """For each slot, whether this part's shard owns it, is importing it, or neither."""
    ranks = bytearray([FOREIGN]) * SLOT_COUNT
    for first, last in part.slots or ():
        ranks[first : last + 1] = bytes([OWNED]) * (last + 1 - first)
    for slot in part.importing:
        ranks[slot] = IMPORTING
    return bytes(ranks)


def are_independent(parts: Sequence[Part]) -> bool:
    """Whether parts are stored shards without a common slot, so that the order of their keys does not matter."""
    if any(part.slots is None or part.is_live or part.size_bytes < 0 for part in parts):
        return False
    ranges = sorted((first, last) for part in parts for first, last in part.slots or ())
    return all(one[1] < other[0] for one, other in pairwise(ranges))


def to_released_form(entry: Entry) -> None:
    """Re-encode a hash from a Redis 7.4 release candidate in the final format: Valkey reuses one of its type bytes."""
    payload = dump(Decoder(Limits()).read(Input(entry.value), entry.value_type), VERSION_WITH_FIELD_EXPIRY)
    released = entry_of_payload((entry.db_index, entry.key), payload)
    entry.value_type, entry.value = released.value_type, released.value


class PartReader:
    """One pass over one part. `progress` advances by the stored bytes read, or by keys if that is its unit."""

    def __init__(self, part: Part, index: int, progress: Progress) -> None:
        self.part = part
        self.index = index
        self.progress = progress
        self.counts: Counter[int] = Counter()
        self.taken_bytes = 0
        part.progress = progress
        self.source = part.opener()
        self.ranks = None if part.slots is None else slot_ranks(part)  # opening may set `importing`
        self.reader: EntryReader | None = None
        self.has_head = False  # the data before the first key has been recorded

    def read(self, size: int) -> bytes:
        data = self.source.read(size)
        if not self.progress.unit:
            taken_bytes = getattr(self.source, "taken_bytes", self.taken_bytes + len(data))  # if compressed
            self.progress.advance(taken_bytes - self.taken_bytes)
            self.taken_bytes = taken_bytes
        return data

    def batches(self) -> list[list[Entry]]:
        """The next entries, split by database; none at the end, after the checks. Raises DataError."""
        try:
            reader = self.reader = self.reader or EntryReader(self.read, True, SingleCopy())
            entries = reader.batch(BATCH_BYTES)
            if reader.version() == VERSION_WITH_FIELD_EXPIRY:
                for entry in of_types(entries, [TYPE_HASH_METADATA_PRE_GA, TYPE_HASH_LISTPACK_EX_PRE_GA]):
                    to_released_form(entry)
            if not entries:
                self.check_end(reader)
        except CorruptError as error:
            raise DataError(f"{self.part.name}: {error.describe()}") from None
        except MemoryError:
            raise DataError(
                f"{self.part.name}: out of memory; its largest value must fit into this process"
            ) from None
        if self.progress.unit:
            self.progress.advance(len(entries))
        batches = batches_of(entries, UNLIMITED, UNLIMITED)
        for batch in batches:
            self.counts[batch[0].db_index] += len(batch)
        return batches

    def check_end(self, reader: EntryReader) -> None:
        part = self.part
        if not part.is_live and (unread_data := describe_trailing_data(reader.reader.source)):
            raise DataError(f"{part.name}: {unread_data}")
        while self.read(BATCH_BYTES):
            pass  # read to the end, where backup stores and live sources make their own checks
        if part.keys is not None and self.counts != Counter(part.keys):
            listed = sum(part.keys.values())
            raise DataError(
                f"{part.name}: has {number_of(self.counts.total(), 'key')}, its manifest lists {listed}"
            )

    def close(self) -> None:
        self.reader = None  # it refers back to this object
        self.source.close()


class DataReader:
    """One pass over a data set. Each entry has the database number that it will have in the target.

    `index` identifies the part that the current batch came from. `extras` (function libraries and module data)
    is complete when the pass has ended.
    Up to `width` parts are read in alternation, if that changes nothing but the order of the keys.
    """

    def __init__(
        self, parts: Sequence[Part], scope: Scope, tally: KeyTally, progress: Progress, width: int = 1
    ) -> None:
        self.parts = parts
        self.scope = scope
        self.tally = tally
        self.progress = progress
        self.width = width if are_independent(parts) else 1
        self.extras = Extras()
        self.databases: set[int] = set()  # source databases of the entries so far
        self.index = 0
        self.completed = 0  # the number of leading parts that are fully read
        self.is_releasing = False  # all parts are read, and the keys that were held back follow
        self.version = 0  # the RDB version of the part that was opened last
        self.aux: dict[bytes, bytes] = {}
        self.marker = b""  # the value of MARKER, if a job was writing to the source when it was read
        self.own_markers: Container[
            bytes
        ] = ()  # those of the reading job, if its target is on the same server
        # When each part was taken, by its server's clock; 0 if that is unknown.
        self.taken_ms = [part.taken_ms + part.clock_lead_ms for part in parts]

    def batches(self) -> Generator[list[Entry]]:
        """Yield each key once, in non-empty lists of one part and one database.

        Raises DataError for a damaged part, possibly only at the checksum at its end.
        """
        merges = self.scope.into_db >= 0 and self.scope.db < 0
        may_repeat = merges or len(self.parts) > 1 or self.parts[0].has_repeats
        with seen_keys() as seen, KeyTable() as foreign, KeyTable() as importing:
            with closing(self.read_parts()) as batches:
                for reader, batch in batches:
                    batch = self.covered(batch)
                    if reader.ranks is not None:
                        batch, others = split_by_slots(batch, reader.ranks)
                        for entry in others:
                            is_foreign = reader.ranks[key_slot(entry.key)] == FOREIGN
                            self.hold_back(entry, foreign if is_foreign else importing)
                    if may_repeat:
                        batch, duplicates = seen.split(batch)
                        self.tally.duplicates += len(duplicates)
                        for entry in duplicates if merges or not reader.part.has_repeats else ():
                            self.tally.losses.add(LOST_DUPLICATE, label(entry.db_index, entry.key))
                    if batch:
                        yield batch
            for name in sorted(self.extras.changing):
                self.tally.notes.add(CHANGING, name)
            self.is_releasing = True
            yield from self.release(foreign, seen)
            yield from self.release(importing, seen)

    def covered(self, batch: list[Entry]) -> list[Entry]:
        """The entries of one database that are in the scope, moved to their database in the target."""
        db_index, scope = batch[0].db_index, self.scope
        kept = scope.selection.covered(batch)
        self.tally.read += len(batch)
        self.tally.filtered += len(batch) - len(kept)
        if len(kept) < len(batch):
            for entry in batch:
                if is_standby_record(entry.key):
                    self.tally.read -= 1
                    self.tally.filtered -= 1
                elif entry.key == MARKER and entry.value_type == TYPE_STRING:
                    value = Decoder(Limits()).read(Input(entry.value), TYPE_STRING)
                    if isinstance(value, bytes) and value not in self.own_markers:
                        self.marker = value
        if kept:
            self.databases.add(db_index)
        if (target_db := scope.target_db(db_index)) != db_index:
            for entry in kept:
                entry.db_index = target_db
        return kept

    def hold_back(self, entry: Entry, table: KeyTable) -> None:
        name = (entry.db_index, entry.key)
        record = (
            self.index,
            entry.value_type,
            entry.value,
            entry.expire_at_ms,
            entry.idle_seconds,
            entry.frequency,
            entry.is_protected,
        )
        if not table.add(name, record):
            self.tally.duplicates += 1
            if self.width > 1:  # the copy of the first part is used, whichever was read first
                table.add(name, min(table.pop(name), record, key=lambda each: each[0]))

    def release(self, table: KeyTable, seen: KeyFingerprints) -> Iterator[list[Entry]]:
        batch: list[Entry] = []
        size = 0
        for records in table.batches(1):
            for (db_index, key), record in records.items():
                if not seen.unseen_keys(db_index, [key]):
                    self.tally.duplicates += 1
                    continue
                if batch and (
                    size >= BATCH_BYTES or (self.index, batch[0].db_index) != (record[0], db_index)
                ):
                    yield batch
                    batch, size = [], 0
                self.index = record[0]
                batch.append(make_entry((db_index, key), *record[1:]))
                size += len(key) + len(batch[-1].value)
        if batch:
            yield batch

    def begin_progress(self) -> bool:
        """Begin one bar for all parts, if their sizes or else their keys are known. Returns whether it did."""
        parts = self.parts
        title = parts[0].name if len(parts) == 1 else f"{parts[0].name} and {len(parts) - 1} more"
        if all(part.size_bytes >= 0 for part in parts):
            self.progress.begin(title, sum(part.size_bytes for part in parts))
        elif all(part.is_live and part.key_estimate >= 0 for part in parts):
            self.progress.begin(title, sum(part.key_estimate for part in parts), "keys")
        else:
            return False
        return True

    def open(self, index: int, has_bar: bool) -> PartReader:
        part = self.parts[index]
        reader = PartReader(part, index, self.progress)
        if not has_bar:
            self.progress.end()
            if part.key_estimate >= 0:
                self.progress.begin(part.name, part.key_estimate, "keys")
            else:
                self.progress.begin(part.name, part.size_bytes)
        return reader

    def read_parts(self) -> Generator[tuple[PartReader, list[Entry]]]:
        waiting = deque(range(len(self.parts)))
        readers: deque[PartReader] = deque()
        has_bar = self.begin_progress()
        try:
            while readers or waiting:
                if waiting and len(readers) < self.width:
                    readers.appendleft(self.open(waiting.popleft(), has_bar))
                reader = readers[0]
                self.index, self.completed = reader.index, min(each.index for each in readers)
                batches = reader.batches()
                if not batches or not reader.has_head:
                    self.record_head(reader)
                if batches:
                    readers.rotate(-1)
                else:
                    readers.popleft().close()
                    self.record_replay(reader.part)
                while batches:
                    yield reader, batches.pop(0)
        finally:
            self.progress.end()
            for reader in readers:
                reader.close()

    def record_replay(self, part: Part) -> None:
        if part.missing:
            self.tally.losses.add(LOST_IN_REPLAY.because(part.missing), part.name.encode())
        if part.surplus:
            self.tally.notes.add(EXTRA_IN_REPLAY.because(part.surplus), part.name.encode())

    def record_head(self, part_reader: PartReader) -> None:
        reader, part_reader.has_head = part_reader.reader, True
        assert reader is not None
        self.version = reader.version()
        self.aux = dict(reader.aux())
        created = self.aux.get(b"ctime", b"")
        if created.isdigit() and len(created) <= CTIME_DIGITS_MAX:
            created_ms, taken_ms = int(created) * 1000, self.taken_ms[self.index]
            # A manifest's time is more precise, but it is too late after a slow transfer, or if an earlier release
            # recorded it by a fast clock. Keys would then expire early.
            if not taken_ms or (part_reader.part.size_bytes >= 0 and taken_ms > created_ms + CTIME_SLACK_MS):
                self.taken_ms[self.index] = created_ms
        for code in reader.functions():
            self.extras.add_library(code)
        part = self.parts[self.index]
        for _, record in reader.module_aux():
            self.extras.add_module_record(record, self.index if part.shares_definitions else None)
        self.extras.omitted.update(value for name, value in reader.aux() if name == AUX_OMITTED)

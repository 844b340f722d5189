"""Compares two data sets, source and target: writes a record per key, partitions by key hash, joins the partitions.

Owns the record's layout; content_hashes.py computes the hashes in its digest. Must not know where partitions are kept:
`sink(partition, records)` receives them.

    size u32 | hash of the name i64 | expiry i64 | tag i64 | key length u32 | database u32 | key | digest
    digest:  kind u8 | content i64 | [counters i64 | consumers i64 | (field i64 | expiry i64) ... in field order]

The top bit of the kind is set if the key is protected from eviction.
The tag is not compared. It is the index of the part (shard or file) that has the key, or for `rdb diff` its memory.
Key names are compared in full, not by hash. Equal values have equal digests, unless only one of two streams is in an
encoding that stores its counters.
"""

from collections.abc import Callable, Iterable
from typing import Final, final

from librt.strings import BytesWriter, read_i64_le, write_i64_le
from librt.vecs import vec
from mypy_extensions import i64, u8

from gossamer.base.intrinsics import hash_of, load, same_bytes, write_number, write_span
from gossamer.rdb.analysis.content_hashes import ContentHasher, EntryHasher, mixed
from gossamer.rdb.transfer.entries import Entry

PARTITION_BITS: Final = 8
PARTITIONS: Final = 256
LEVELS: Final = 4  # levels of partitioning; each uses 8 of the upper 32 bits of the hash
FLUSH_BYTES: Final = 15 << 10
_HASH: Final = 4
_EXPIRY: Final = 12
_TAG: Final = 20
_KEY_LENGTH: Final = 28
_DATABASE: Final = 32
_KEY: Final = 36
_PROTECTED: Final = 0x80
_SHORT_DIGEST_BYTES: Final = 9
_LONG_DIGEST_BYTES: Final = 25

# kind, content, fields, counters, consumers, expiry, protection
DigestFields = tuple[int, int, dict[int, int], int, int, int, bool]
# database, key, the source's digest, the target's, the source's tag, and the target's
Mismatch = tuple[int, bytes, DigestFields | None, DigestFields | None, int, int]


@final
class Partitioner:
    """Distributes records over partitions by key hash. A Partitioner of the next `level` subdivides a partition."""

    def __init__(self, sink: Callable[[int, bytes], object], level: i64) -> None:
        self.sink: Callable[[int, bytes], object] = sink
        self.shift: i64 = 32 + level * PARTITION_BITS
        self.writers: list[BytesWriter] = [BytesWriter() for _ in range(PARTITIONS)]
        self.hasher: EntryHasher = EntryHasher()

    def add_entries(self, entries: list[Entry], part: i64) -> None:
        """Add a record for each entry. Raises CorruptError for a damaged value, whose key is then in `hasher.key`."""
        for entry in entries:
            hashes = self.hasher.hash_entry(entry)
            self.add(entry.db_index, entry.key, entry.expire_at_ms, entry.is_protected, part, hashes)

    def add_names(self, db_index: i64, keys: list[bytes]) -> None:
        """Add a record without a value for each key."""
        hashes = ContentHasher()
        for key in keys:
            self.add(db_index, key, -1, False, 0, hashes)

    def add(
        self,
        db_index: i64,
        key: bytes,
        expire_at_ms: i64,
        is_protected: bool,
        tag: i64,
        hashes: ContentHasher,
    ) -> None:
        name_hash = mixed(hash_of(key) ^ db_index)
        partition = (name_hash >> self.shift) & (PARTITIONS - 1)
        out = self.writers[partition]
        field_count: i64 = len(hashes.fields)
        is_long = field_count > 0 or hashes.counters != 0 or hashes.consumers != 0
        digest_bytes = _LONG_DIGEST_BYTES + 16 * field_count if is_long else i64(_SHORT_DIGEST_BYTES)
        write_number(out, 4, _KEY + len(key) + digest_bytes)
        write_i64_le(out, name_hash)
        write_i64_le(out, expire_at_ms)
        write_i64_le(out, tag)
        write_number(out, 4, len(key))
        write_number(out, 4, db_index)
        out.write(key)
        kind: i64 = hashes.kind
        if is_protected:
            kind |= _PROTECTED
        out.append(u8(kind))
        write_i64_le(out, hashes.content)
        if is_long:
            write_i64_le(out, hashes.counters)
            write_i64_le(out, hashes.consumers)
            for field in sorted(hashes.fields):
                write_i64_le(out, field)
                write_i64_le(out, hashes.fields[field])
        if len(out) >= FLUSH_BYTES:
            self._flush(partition)

    def add_records(self, records: bytes) -> None:
        at: i64 = 0
        while at < len(records):
            end = at + load(records, at, 4)
            partition = (read_i64_le(records, at + _HASH) >> self.shift) & (PARTITIONS - 1)
            out = self.writers[partition]
            write_span(out, records, at, end)
            if len(out) >= FLUSH_BYTES:
                self._flush(partition)
            at = end

    def _flush(self, partition: i64) -> None:
        records = self.writers[partition].getvalue()
        self.writers[partition] = BytesWriter()
        if records:
            self.sink(int(partition), records)

    def end(self) -> None:
        """Give the remaining records to the sink."""
        for partition in range(PARTITIONS):
            self._flush(partition)


def _digest_start(records: bytes, at: i64) -> i64:
    return at + _KEY + load(records, at + _KEY_LENGTH, 4)


def _digest_at(records: bytes, at: i64) -> DigestFields:
    start = _digest_start(records, at)
    end = at + load(records, at, 4)
    fields: dict[int, int] = {}
    counters: i64 = 0
    consumers: i64 = 0
    if end - start > _SHORT_DIGEST_BYTES:
        counters = read_i64_le(records, start + _SHORT_DIGEST_BYTES)
        consumers = read_i64_le(records, start + _SHORT_DIGEST_BYTES + 8)
        position = start + _LONG_DIGEST_BYTES
        while position < end:
            fields[read_i64_le(records, position)] = read_i64_le(records, position + 8)
            position += 16
    content = read_i64_le(records, start + 1)
    expire_at_ms = read_i64_le(records, at + _EXPIRY)
    kind = load(records, start, 1)
    is_protected = kind >= _PROTECTED
    if is_protected:
        kind -= _PROTECTED
    return (int(kind), int(content), fields, int(counters), int(consumers), int(expire_at_ms), is_protected)


def _key_at(records: bytes, at: i64) -> bytes:
    end = _digest_start(records, at)
    return records[at + _KEY : end]


@final
class Join:
    """Pairs the records of one partition of each side by name. A record is paired at most once.

    `exempt` has chunks of records whose keys are no mismatches. Only one chunk is in memory at a time.
    """

    def __init__(self, source: bytes, target: bytes, exempt: Iterable[bytes]) -> None:
        self.source: bytes = source
        self.target: bytes = target
        self.exempt: Iterable[bytes] = exempt
        self.count: i64 = 0  # the records that were visited
        slots: i64 = 16
        while slots * 20 < len(source):  # at least two slots for each record
            slots *= 2
        self.mask: i64 = slots - 1
        # Open addressing. 0: free; else 1 + the offset of a source record, negated once it is paired.
        self.table: vec[i64] = vec[i64]([0] * slots)
        table = self.table
        at: i64 = 0
        while at < len(source):
            slot = read_i64_le(source, at + _HASH) & self.mask
            while table[slot] != 0:
                slot = (slot + 1) & self.mask
            table[slot] = at + 1
            self.count += 1
            at += load(source, at, 4)

    def _pair(self, theirs: i64) -> i64:
        """The offset of the source's record for a record of the target; -1 if there is none left."""
        table = self.table
        name_hash = read_i64_le(self.target, theirs + _HASH)
        name_bytes = _digest_start(self.target, theirs) - theirs - _KEY_LENGTH
        slot = name_hash & self.mask
        while table[slot] != 0:
            mark = table[slot]
            ours = (mark if mark > 0 else -mark) - 1
            if (
                read_i64_le(self.source, ours + _HASH) == name_hash
                and _digest_start(self.source, ours) - ours - _KEY_LENGTH == name_bytes
                and same_bytes(self.source, ours + _KEY_LENGTH, self.target, theirs + _KEY_LENGTH, name_bytes)
            ):
                if mark < 0:
                    return -1
                table[slot] = -mark
                return ours
            slot = (slot + 1) & self.mask
        return -1

    def sample_shifts(self, samples: list[list[int]], their_leads_ms: list[int], limit: i64) -> None:
        """Sample how much later keys expire in the target than in the source: up to `limit` for each source part."""
        theirs: i64 = 0
        while theirs < len(self.target):
            their_ms = read_i64_le(self.target, theirs + _EXPIRY)
            ours = self._pair(theirs) if their_ms >= 0 else i64(-1)
            if ours >= 0:
                our_ms = read_i64_le(self.source, ours + _EXPIRY)
                deltas = samples[read_i64_le(self.source, ours + _TAG)]
                if our_ms >= 0 and len(deltas) < limit:
                    their_lead_ms = their_leads_ms[read_i64_le(self.target, theirs + _TAG)]
                    deltas.append(int(their_ms - our_ms) - their_lead_ms)
            theirs += load(self.target, theirs, 4)

    def mismatches(
        self, our_leads_ms: list[int], their_leads_ms: list[int], tolerance_ms: i64
    ) -> list[Mismatch]:
        """The keys that are not known to be equal. A negative tolerance ignores the expiry times of keys.

        Expiry times match if they are the same, or within the tolerance after subtracting the lead of each one's part.
        Without leads they must be the same, and the tags may be any numbers.
        """
        source = self.source
        target = self.target
        found: list[Mismatch] = []
        theirs: i64 = 0
        while theirs < len(target):
            self.count += 1
            ours = self._pair(theirs)
            if ours < 0 or not self._is_equal(ours, theirs, our_leads_ms, their_leads_ms, tolerance_ms):
                found.append(
                    (
                        int(load(target, theirs + _DATABASE, 4)),
                        _key_at(target, theirs),
                        None if ours < 0 else _digest_at(source, ours),
                        _digest_at(target, theirs),
                        0 if ours < 0 else int(read_i64_le(source, ours + _TAG)),
                        int(read_i64_le(target, theirs + _TAG)),
                    )
                )
            theirs += load(target, theirs, 4)
        table = self.table
        slot: i64 = 0
        while slot <= self.mask:
            ours = table[slot] - 1
            if ours >= 0:
                db_index = int(load(source, ours + _DATABASE, 4))
                tag = int(read_i64_le(source, ours + _TAG))
                found.append((db_index, _key_at(source, ours), _digest_at(source, ours), None, tag, 0))
            slot += 1
        return self._without_exempt(found) if found else found

    def _without_exempt(self, found: list[Mismatch]) -> list[Mismatch]:
        names = {(each[0], each[1]) for each in found}
        for records in self.exempt:
            at: i64 = 0
            while at < len(records):
                names.discard((int(load(records, at + _DATABASE, 4)), _key_at(records, at)))
                at += load(records, at, 4)
        return [each for each in found if (each[0], each[1]) in names]

    def _is_equal(
        self, ours: i64, theirs: i64, our_leads_ms: list[int], their_leads_ms: list[int], tolerance_ms: i64
    ) -> bool:
        size = load(self.source, ours, 4)
        if size != load(self.target, theirs, 4):
            return False
        if not same_bytes(self.source, ours + _KEY, self.target, theirs + _KEY, size - _KEY):
            return False
        our_ms = read_i64_le(self.source, ours + _EXPIRY)
        their_ms = read_i64_le(self.target, theirs + _EXPIRY)
        if our_ms == their_ms or tolerance_ms < 0:
            return True
        if our_ms < 0 or their_ms < 0 or not our_leads_ms:
            return False
        our_lead_ms: i64 = our_leads_ms[read_i64_le(self.source, ours + _TAG)]
        their_lead_ms: i64 = their_leads_ms[read_i64_le(self.target, theirs + _TAG)]
        shift_ms = their_lead_ms - our_lead_ms
        return shift_ms - tolerance_ms <= their_ms - our_ms <= shift_ms + tolerance_ms

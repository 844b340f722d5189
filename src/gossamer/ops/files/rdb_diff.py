"""Compares two snapshots: by key prefix, and key by key.

Owns the totals and the texts. The digests and their join are those of `gossamer compare`, so files may have any size.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from typing import Final, NamedTuple

from gossamer.ops.common.progress import Progress, size_text
from gossamer.ops.data.digest import Digest
from gossamer.ops.data.digest_table import DigestTable
from gossamer.ops.data.key_table import KeyTable
from gossamer.ops.data.partitions import seen_keys
from gossamer.ops.data.sources import Source
from gossamer.ops.files.rdb_reading import Head, Selection, read_source
from gossamer.ops.files.rdb_report import short, table, time_text
from gossamer.ops.files.rdb_text import spelled_cell, utf8_of
from gossamer.rdb.key_records import KeyRecords
from gossamer.rdb.measure import KINDS
from gossamer.rdb.summary import character_classes, prefix_above, prefix_of

PREFIXES_MAX: Final = 20000
EXPIRY_TOLERANCE_MS: Final = 1
CSV_HEADER: Final = "change,database,type,key,size_before,size_after,expiry_before,expiry_after"
WHAT: Final = ("added", "removed", "changed", "expiry")  # "expiry": only the expire time has changed


class Record(NamedTuple):
    kind: int
    memory_bytes: int
    expire_at_ms: int


@dataclass(frozen=True)
class Change:
    """A key that differs between the two sides. Its record is None on a side without the key."""

    what: str
    database: int
    key: bytes
    before: Record | None
    after: Record | None

    def grown_bytes(self) -> int:
        return (self.after.memory_bytes if self.after else 0) - (
            self.before.memory_bytes if self.before else 0
        )


@dataclass
class Growth:
    """The keys and the memory of a prefix, on both sides."""

    keys: list[int] = field(default_factory=lambda: [0, 0])
    memory: list[int] = field(default_factory=lambda: [0, 0])


class Difference:
    """The totals, and the keys that have changed most."""

    def __init__(self, separators: bytes, largest: int) -> None:
        self.classes = character_classes(separators)
        self.keep = largest
        self.counts = dict.fromkeys(WHAT, 0)
        self.total = Growth()
        self.prefixes: dict[bytes, Growth] = {}
        self.heap: list[tuple[int, int, Change]] = []

    def add_key(self, side: int, key: bytes, memory_bytes: int) -> None:
        prefix = prefix_of(key, self.classes)
        while len(self.prefixes) >= PREFIXES_MAX and prefix and prefix not in self.prefixes:
            prefix = prefix_above(prefix, self.classes)
        for growth in (self.prefixes.setdefault(prefix, Growth()), self.total):
            growth.keys[side] += 1
            growth.memory[side] += memory_bytes

    def record(self, change: Change) -> None:
        self.counts[change.what] += 1
        entry = (abs(change.grown_bytes()), -sum(self.counts.values()), change)
        if len(self.heap) < self.keep:
            heapq.heappush(self.heap, entry)
        elif self.heap:
            heapq.heappushpop(self.heap, entry)

    def largest(self) -> list[Change]:
        return [change for _, _, change in sorted(self.heap, key=lambda entry: entry[:2], reverse=True)]


def change_of(before: Digest | None, after: Digest | None) -> str:
    """How a key has changed: one of WHAT, or empty if it is the same."""
    if before is None or after is None:
        return "added" if before is None else "removed"
    if not before.has_value_of(after, 0):
        return "changed"
    return "expiry" if abs(before.expire_at_ms - after.expire_at_ms) > EXPIRY_TOLERANCE_MS else ""


def changes_between(old: DigestTable, new: DigestTable) -> Iterator[Change]:
    """Every key that differs, ordered by database and name."""
    with KeyTable() as found:
        for join in old.joins(new):
            found.add_all((each[:2], each[2:]) for each in join.mismatches([], [], 0))
        for batch in found.batches():
            for name, (before, after, before_bytes, after_bytes) in batch.items():
                before, after = before and Digest(*before), after and Digest(*after)
                if what := change_of(before, after):
                    was = before and Record(before.kind, before_bytes, before.expire_at_ms)
                    yield Change(
                        what, *name, was, after and Record(after.kind, after_bytes, after.expire_at_ms)
                    )


def compare(
    old: Sequence[Source],
    new: Sequence[Source],
    selection: Selection,
    separators: bytes,
    largest: int,
    progress: Progress,
    on_change: Callable[[Change], None] | None = None,
) -> Difference:
    """Compare two sides, each of one or more snapshots. `on_change` is called for every key that differs."""
    difference = Difference(separators, largest)
    with closing(DigestTable()) as before, closing(DigestTable()) as after:
        for side, (sources, digests) in enumerate(((old, before), (new, after))):
            with seen_keys() as names:
                seen = names if len(sources) > 1 else None
                on_key = partial(difference.add_key, side)
                for source in sources:
                    records = KeyRecords(digests.partitioner, on_key, selection.key_filter(), seen)
                    read_source(source, records, Head(records), progress)
        for change in changes_between(before, after):
            difference.record(change)
            if on_change is not None:
                on_change(change)
    return difference


# -- output -------------------------------------------------------------------------------------------------


def signed_size(size: int) -> str:
    return ("+" if size > 0 else "-" if size < 0 else "") + size_text(abs(size))


def kind_text(change: Change) -> str:
    record = change.after or change.before
    assert record is not None
    return KINDS[record.kind].decode()


def csv_line(change: Change) -> str:
    """A change as a CSV line, with the columns of CSV_HEADER."""
    sizes = [str(record.memory_bytes) if record else "" for record in (change.before, change.after)]
    times = [
        str(record.expire_at_ms) if record and record.expire_at_ms != -1 else ""
        for record in (change.before, change.after)
    ]
    key = spelled_cell(change.key, "").decode()
    return ",".join([change.what, str(change.database), kind_text(change), key, *sizes, *times])


def difference_lines(difference: Difference, limit: int) -> Iterator[str]:
    """The difference as lines for a terminal."""
    total = difference.total
    counts = difference.counts
    yield f"{total.keys[0]:,} keys before, {total.keys[1]:,} after"
    yield (
        f"{counts['added']:,} added, {counts['removed']:,} removed, {counts['changed']:,} changed, "
        f"{counts['expiry']:,} with another expiry only"
    )
    yield f"{size_text(total.memory[0])} before, {size_text(total.memory[1])} after: {signed_size(grown(total))}"
    ordered = sorted(difference.prefixes.items(), key=lambda item: -abs(grown(item[1])))
    rows = [
        [short(prefix) or "(none)", *(f"{count:,}" for count in growth.keys), *map(size_text, growth.memory)]
        + [signed_size(grown(growth))]
        for prefix, growth in ordered[:limit]
        if grown(growth) or growth.keys[0] != growth.keys[1]
    ]
    if rows:
        yield ""
        yield from table(["prefix", "keys before", "after", "memory before", "after", "change"], rows)
    changes = difference.largest()[:limit]
    if changes:
        yield ""
        yield from table(
            ["key", "change", "type", "db", "memory", "expires"],
            [
                [short(c.key), c.what, kind_text(c), str(c.database), signed_size(c.grown_bytes())]
                + [time_text(c.after.expire_at_ms) if c.after else ""]
                for c in changes
            ],
            3,
        )


def grown(growth: Growth) -> int:
    return growth.memory[1] - growth.memory[0]


def difference_object(difference: Difference) -> dict[str, object]:
    """The difference as values for JSON."""
    return {
        **difference.counts,
        "keys": difference.total.keys,
        "memory_bytes": difference.total.memory,
        "prefixes": [
            {"prefix": utf8_of(prefix), "keys": growth.keys, "memory_bytes": growth.memory}
            for prefix, growth in sorted(difference.prefixes.items(), key=lambda item: -abs(grown(item[1])))
        ],
        "largest": [
            {
                "key": utf8_of(c.key), "change": c.what, "type": kind_text(c), "database": c.database,
                "memory_bytes": [c.before.memory_bytes if c.before else 0, c.after.memory_bytes if c.after else 0],
            }
            for c in difference.largest()
        ],
    }  # fmt: skip

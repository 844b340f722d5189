"""Compares two snapshots: by key prefix, and key by key.

Owns the totals and the texts. The digests and their join are those of `gossamer compare`, so files may have any size.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from typing import Final, NamedTuple

from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.console import print_line, table
from gossamer.ops.common.key_encoding import decoded_key
from gossamer.ops.common.outcome import Document
from gossamer.ops.common.progress import Progress
from gossamer.ops.data.digest import Digest
from gossamer.ops.data.digest_table import DigestTable
from gossamer.ops.data.key_table import KeyTable
from gossamer.ops.data.partitions import seen_keys
from gossamer.ops.data.sources import Source
from gossamer.ops.files.rdb_reading import Head, Selection, read_source
from gossamer.ops.files.rdb_report import short, spelled_cell, time_text
from gossamer.rdb.analysis.key_records import KeyRecords
from gossamer.rdb.analysis.measure import KINDS
from gossamer.rdb.analysis.summary import STEMS_MAX, character_classes, has_stem, prefix_above, prefix_of

PREFIXES_MAX: Final = 20000
EXPIRY_TOLERANCE_MS: Final = 1
CSV_HEADER: Final = "change,database,type,key,size_before,size_after,expiry_before,expiry_after"
WHAT: Final = ("added", "removed", "changed", "expiry")  # "expiry": only the expire time has changed


class Change(NamedTuple):
    """A key that differs between the two sides. The pairs hold the values before and after."""

    what: str
    database: int
    key: bytes
    kind: str
    memory_bytes: tuple[int | None, int | None]  # None on a side without the key
    expire_at_ms: tuple[int, int]  # -1: no expire time, or no key

    def grown_bytes(self) -> int:
        return (self.memory_bytes[1] or 0) - (self.memory_bytes[0] or 0)


@dataclass
class Growth:
    """The keys and the memory of a prefix, on both sides."""

    keys: list[int] = field(default_factory=lambda: [0, 0])
    memory: list[int] = field(default_factory=lambda: [0, 0])


class Difference:
    """The totals of both sides, and the number of changes of each kind."""

    def __init__(self, separators: bytes) -> None:
        self.classes = character_classes(separators)
        self.counts = dict.fromkeys(WHAT, 0)
        self.total = Growth()
        self.prefixes: dict[bytes, Growth] = {}
        self.stems: list[bytes] = []

    def add_key(self, side: int, key: bytes, memory_bytes: int) -> None:
        prefix = prefix_of(key, self.classes)
        if prefix not in self.prefixes and has_stem(prefix, self.classes):
            if len(self.stems) < STEMS_MAX and len(self.prefixes) < PREFIXES_MAX:
                self.stems.append(prefix)
            else:
                prefix = prefix_above(prefix, self.classes)
        while len(self.prefixes) >= PREFIXES_MAX and prefix and prefix not in self.prefixes:
            prefix = prefix_above(prefix, self.classes)
        for growth in (self.prefixes.setdefault(prefix, Growth()), self.total):
            growth.keys[side] += 1
            growth.memory[side] += memory_bytes

    def merge_single_stems(self) -> None:
        """As in the report, a stem is a group only if it has several keys."""
        for stem in self.stems:
            if max(self.prefixes[stem].keys) == 1:
                single = self.prefixes.pop(stem)
                above = self.prefixes.setdefault(prefix_above(stem, self.classes), Growth())
                for side in (0, 1):
                    above.keys[side] += single.keys[side]
                    above.memory[side] += single.memory[side]

    def compare(
        self, old: Sequence[Source], new: Sequence[Source], selection: Selection, progress: Progress
    ) -> Iterator[Change]:
        """Read two sides, each of one or more snapshots. Yields and counts every key that differs."""
        with closing(DigestTable()) as before, closing(DigestTable()) as after:
            for side, (sources, digests) in enumerate(((old, before), (new, after))):
                with seen_keys() as names:
                    seen = names if len(sources) > 1 else None
                    on_key = partial(self.add_key, side)
                    for source in sources:
                        records = KeyRecords(digests.partitioner, on_key, selection.key_filter(), seen)
                        read_source(source, records, Head(records), progress)
            self.merge_single_stems()
            for change in changes_between(before, after):
                self.counts[change.what] += 1
                yield change


def change_of(before: Digest | None, after: Digest | None) -> str:
    """How a key has changed: one of WHAT, or empty if it is the same."""
    if before is None or after is None:
        return "added" if before is None else "removed"
    if not before.has_value_of(after, 0) or before.is_protected != after.is_protected:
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
                    kind = KINDS[(after or before).kind].decode()
                    sizes = before_bytes if before else None, after_bytes if after else None
                    times = before.expire_at_ms if before else -1, after.expire_at_ms if after else -1
                    yield Change(what, *name, kind, sizes, times)


def diff(
    old: Sequence[Source],
    new: Sequence[Source],
    selection: Selection,
    separators: bytes,
    limit: int,
    form: str,
    progress: Progress,
    document: Document,
) -> None:
    """Print what has changed. `form` is "text", "json" or "csv"."""
    difference = Difference(separators)
    changes = difference.compare(old, new, selection, progress)
    if form == "csv":
        print(CSV_HEADER)
        for change in changes:
            print(csv_line(change))
        return
    # Asked for none, `nlargest` would not run the comparison.
    largest = heapq.nlargest(limit or 1, changes, key=lambda change: abs(change.grown_bytes()))[:limit]
    if form == "json":
        document.update(difference_object(difference, largest))
    else:
        for line in difference_lines(difference, largest, limit):
            print_line(line)


# -- output -------------------------------------------------------------------------------------------------


def signed_size(size: int) -> str:
    return ("+" if size > 0 else "-" if size < 0 else "") + size_text(abs(size))


def csv_line(change: Change) -> str:
    """A change as a CSV line, with the columns of CSV_HEADER."""
    sizes = ["" if size is None else str(size) for size in change.memory_bytes]
    times = ["" if at_ms == -1 else str(at_ms) for at_ms in change.expire_at_ms]
    key = spelled_cell(change.key, "").decode()
    return ",".join([change.what, str(change.database), change.kind, key, *sizes, *times])


def difference_lines(difference: Difference, largest: list[Change], limit: int) -> Iterator[str]:
    """The difference as lines for a terminal."""
    total = difference.total
    counts = difference.counts
    yield f"{number_of(total.keys[0], 'key')} before, {total.keys[1]} after"
    yield (
        f"{counts['added']} added, {counts['removed']} removed, {counts['changed']} changed, "
        f"{counts['expiry']} with another expiry only"
    )
    yield f"{size_text(total.memory[0])} before, {size_text(total.memory[1])} after: {signed_size(grown(total))}"
    ordered = sorted(difference.prefixes.items(), key=lambda item: -abs(grown(item[1])))
    rows = [
        [
            short(prefix, True) or "(none)",
            *(str(count) for count in growth.keys),
            *map(size_text, growth.memory),
        ]
        + [signed_size(grown(growth))]
        for prefix, growth in ordered[:limit]
        if grown(growth) or growth.keys[0] != growth.keys[1]
    ]
    if rows:
        yield ""
        yield from table(["prefix", "keys before", "after", "memory before", "after", "change"], rows)
    if largest:
        yield ""
        yield from table(
            ["key", "change", "type", "db", "memory", "expires"],
            [
                [short(c.key), c.what, c.kind, str(c.database), signed_size(c.grown_bytes())]
                + [time_text(c.expire_at_ms[1])]
                for c in largest
            ],
            3,
        )


def grown(growth: Growth) -> int:
    return growth.memory[1] - growth.memory[0]


def difference_object(difference: Difference, largest: list[Change]) -> dict[str, object]:
    """The difference as values for JSON."""
    return {
        **difference.counts,
        "keys": difference.total.keys,
        "memory_bytes": difference.total.memory,
        "prefixes": [
            {"prefix": decoded_key(prefix), "keys": growth.keys, "memory_bytes": growth.memory}
            for prefix, growth in sorted(difference.prefixes.items(), key=lambda item: -abs(grown(item[1])))
        ],
        "largest": [
            {
                "key": decoded_key(c.key), "change": c.what, "type": c.kind, "database": c.database,
                "memory_bytes": [size or 0 for size in c.memory_bytes],
            }
            for c in largest
        ],
    }  # fmt: skip

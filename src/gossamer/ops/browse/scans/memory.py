"""The memory report of a scan, built with the `Summary` and the prefix tree of `gossamer rdb`."""

from __future__ import annotations

import heapq
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from gossamer.ops.browse.scans.key_index import KeyRow
from gossamer.ops.browse.text import Document, escape, glob_literal
from gossamer.ops.files.rdb_report import KEYS, MEMORY, PrefixNode, Report
from gossamer.rdb.analysis.measure import KeyStats
from gossamer.rdb.analysis.summary import (
    DAY_MS,
    HOUR_MS,
    MONTH_MS,
    WEEK_MS,
    YEAR_MS,
    Summary,
    Tally,
    character_classes,
    has_stem,
    prefix_above,
    prefix_of,
)
from gossamer.rdb.reader import KeyAttributes

LARGEST: Final = 50
TILES_MAX: Final = 60
NODES_MAX: Final = 3000
DEEPEST: Final = 12


def ttl_group(ttl_ms: int) -> int:
    """The index in the report's TTL_GROUPS, for a reply to PTTL."""
    if ttl_ms < 0:
        return 0
    return 1 + sum(ttl_ms > limit for limit in (0, HOUR_MS, DAY_MS, WEEK_MS, MONTH_MS, YEAR_MS))


class PrefixGroup:
    """The keys that the report counts under a prefix, in which * stands for a number or an id.

    `without` has the next parts that are left out, one after the other: `a:b:` for `PREFIXa:` and `PREFIXb:`.
    `without_stems` has the stems that are left out, each followed by the separator: `a-*:` for `PREFIXa-*`.
    """

    def __init__(self, prefix: bytes, without: bytes, without_stems: bytes, separator: bytes) -> None:
        self.prefix = prefix
        self.excluded = tuple(prefix + part + separator for part in without.split(separator)[:-1])
        self.excluded_stems = {prefix + stem for stem in without_stems.split(separator)[:-1]}
        self.classes = character_classes(separator)
        self.has_stem = has_stem(prefix, self.classes)
        *parts, stem = prefix.split(separator)
        globs = [part if part == b"*" else glob_literal(part) for part in parts]
        # This matches the keys of the group, and others.
        self.pattern = glob_literal(separator).join([*globs, glob_literal(stem.removesuffix(b"*"))]) + b"*"

    def __contains__(self, key: bytes) -> bool:
        prefix = prefix_of(key, self.classes)
        if self.has_stem:
            return prefix == self.prefix
        is_excluded = prefix.startswith(self.excluded) or prefix in self.excluded_stems
        return prefix.startswith(self.prefix) and not is_excluded


class Export(NamedTuple):
    sums: dict[str, object]
    types: dict[str, list[int]]
    largest: list[KeyRow]


class MemoryReport:
    """The memory of a scan's keys by prefix, TTL and type, and the largest keys.

    Types and the largest keys are tracked here, because `Summary` counts all module types as one. Of its sums, only
    those by prefix and by TTL are shown, and `remove` corrects only those.
    """

    def __init__(self, now_ms: int, separator: bytes) -> None:
        self.separator = separator
        self.summary = Summary(now_ms, separator, 0)
        self.types: dict[str, list[int]] = {}
        self.largest: list[tuple[int, KeyRow]] = []
        self.lacks_largest = False  # one of them was removed, and its successor is unknown
        self.delays_ms: dict[tuple[int, bytes], int] = {}  # how long after the report's time a key was edited

    def stems(self, keys_min: int) -> list[bytes]:
        """The stems that have so many keys, without their final *."""
        return [
            prefix[:-1]
            for prefix, tally in self.summary.prefixes.items()
            if tally.keys >= keys_min and has_stem(prefix, self.summary.classes)
        ]

    def add(self, rows: Sequence[KeyRow], delay_ms: int = 0) -> None:
        """Count keys, with the TTL that they have `delay_ms` after the report's time."""
        stats, attributes = KeyStats(), KeyAttributes()
        for row in rows:
            key, attributes.db_index, kind, attributes.expire_at_ms, size = row
            if delay_ms and row.expire_at_ms >= 0:
                attributes.expire_at_ms -= delay_ms
                self.delays_ms[row.db, key] = delay_ms
            stats.memory_bytes = size
            self.summary.on_key_stats(key, stats, attributes)
            total = self.types.get(kind) or self.types.setdefault(kind, [0, 0])
            total[KEYS] += 1
            total[MEMORY] += size
            if len(self.largest) < LARGEST:
                heapq.heappush(self.largest, (size, row))
            elif size > self.largest[0][0]:
                heapq.heapreplace(self.largest, (size, row))

    def remove(self, row: KeyRow) -> bool:
        """Subtract a key that was added. False if its prefix cannot be found, so the report must be rebuilt."""
        summary, size = self.summary, row.memory_bytes
        prefix = prefix_of(row.key, summary.classes)
        # Among very many prefixes, a key may be counted in a parent of its own.
        while not can_contain(summary.prefixes.get(prefix), size):
            if not prefix:
                return False
            prefix = prefix_above(prefix, summary.classes)
        left_ms = row.expire_at_ms - self.delays_ms.pop((row.db, row.key), 0) - summary.now_ms
        group = ttl_group(-1 if row.expire_at_ms < 0 else max(left_ms, 0))
        for tally in (summary.prefixes[prefix], summary.ttl_groups[group]):
            tally.keys -= 1
            tally.memory_bytes -= size
        total = self.types[row.type]
        total[KEYS] -= 1
        total[MEMORY] -= size
        if not total[KEYS]:
            del self.types[row.type]
        self.lacks_largest |= (size, row) in self.largest
        return True

    def set_largest(self, rows: Sequence[KeyRow]) -> None:
        self.largest = sorted((row.memory_bytes, row) for row in rows)
        self.lacks_largest = False

    def export(self) -> Export:
        """A copy of the state, which further keys do not change."""
        largest = [row for size, row in sorted(self.largest, reverse=True) if size]
        return Export(self.summary.export(), {name: list(row) for name, row in self.types.items()}, largest)

    def document(self, export: Export) -> Document:
        report = Report(0, self.separator)
        report.add("", export.sums)
        # Escape the prefixes here: `Report` would show the byte 0xff and the literal text \xff alike.
        report.rows["prefixes"] = {
            escape(name).encode(): row for name, row in report.rows["prefixes"].items()
        }
        return {
            "tree": tree_document(report.tree(), iter(range(NODES_MAX))),
            "expiry": [
                {"group": group, **amounts(row)} for group, row in sorted(report.rows["expiry"].items())
            ],
            "types": [
                {"type": name, **amounts(row)}
                for name, row in sorted(export.types.items(), key=lambda item: -item[1][MEMORY])
            ],
        }


def can_contain(tally: Tally | None, size: int) -> bool:
    if tally is None or not tally.keys:
        return False
    return tally.memory_bytes == size if tally.keys == 1 else tally.memory_bytes >= size


def amounts(row: Sequence[int]) -> dict[str, Any]:
    return {"keys": row[KEYS], "memory_bytes": row[MEMORY]}


def tree_document(node: PrefixNode, budget: Iterator[int], depth: int = 0) -> Document:
    """A prefix with the largest prefixes below it. The treemap draws all smaller ones as one rectangle."""
    below = node.sorted()[:TILES_MAX] if depth < DEEPEST else []
    below = [each for each, _ in zip(below, budget, strict=False)]
    return {
        "prefix": node.name,
        **amounts(node.row),
        "below": [tree_document(each, budget, depth + 1) for each in below],
    }

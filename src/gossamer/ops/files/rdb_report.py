"""Reports what fills the memory: the totals of one or many snapshots, for people and for programs.

Owns the totals, the tree of prefixes and the texts. Must not know how keys are read. `rdb_page.py` makes a
web page from the same report.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, Final, cast

from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.console import printable, table
from gossamer.ops.common.key_encoding import decoded_key, has_key_encoding, key_text
from gossamer.ops.common.key_names import name_text, pattern_text
from gossamer.rdb.analysis.escapes import spelled_key
from gossamer.rdb.analysis.measure import ENCODINGS
from gossamer.rdb.analysis.memory import table_slots
from gossamer.rdb.analysis.summary import SEPARATOR, character_classes, has_stem, prefix_above

SECTIONS: Final = ("types", "databases", "prefixes", "expiry", "sizes", "slots", "largest")
SHOWN_BY_DEFAULT: Final = ("types", "databases", "prefixes", "expiry", "largest")
TTL_GROUPS: Final = (
    "never", "expired already", "within an hour", "within a day", "within a week", "within 30 days",
    "within a year", "later",
)  # fmt: skip
KEYS, MEMORY, EXPIRING, ELEMENTS = range(4)  # the columns of a row
POINTER_BYTES: Final = 8
LEAST_SHARE: Final = 0.01  # the terminal omits prefixes with a smaller share of the total
DEEPEST: Final = 4
KEY_CHARACTERS: Final = 80
# A spreadsheet that splits at semicolons ignores the quotes, and starts a cell after each semicolon and line break.
FORMULA: Final = re.compile(rb'\A(?=[=+\-@\t\r])|(?<=[;\r\n])(?=["\t]*[=+\-@])')
NEEDS_QUOTES: Final = re.compile(rb'[,"\r\n]')

Row = list[int]


@dataclass
class PrefixNode:
    """A prefix, and the longer prefixes that begin with it. `row` is the total of all of them."""

    name: str
    row: Row = field(default_factory=lambda: [0, 0, 0, 0])
    below: dict[str, PrefixNode] = field(default_factory=dict)

    def sorted(self) -> list[PrefixNode]:
        return sorted(self.below.values(), key=lambda node: (-node.row[MEMORY], node.name))


@dataclass
class LargeKey:
    """One of the largest keys of the snapshots."""

    memory_bytes: int
    kind: str
    key: bytes
    database: int
    encoding: str
    elements: int
    expire_at_ms: int  # -1: no expire time


def add_row(rows: dict[Any, Row], name: object, row: Row) -> None:
    old = rows.get(name)
    rows[name] = list(row) if old is None else [a + b for a, b in zip(old, row, strict=True)]


class Report:
    """The totals of all snapshots that were added."""

    def __init__(self, largest: int = 20, separators: bytes = b":") -> None:
        self.keep = largest
        self.classes = character_classes(separators)
        self.sources: list[str] = []
        self.total: Row = [0, 0, 0, 0]
        self.unseen_bytes = 0  # memory that MEMORY USAGE does not count; see rdb/analysis/memory.py
        self.tables: dict[Any, Row] = {}  # by snapshot and database, since each has its own hash table
        self.rows: dict[str, dict[Any, Row]] = {name: {} for name in SECTIONS}
        self.largest: list[LargeKey] = []

    def add(self, name: str, export: dict[str, object]) -> None:
        """Add the totals that a `Summary` (rdb/analysis/summary.py) exported for a snapshot, or some of its keys."""
        sums = cast(dict[str, Any], export)
        if name not in self.sources:
            self.sources.append(name)
        self.total = [a + b for a, b in zip(self.total, sums["total"], strict=True)]
        self.unseen_bytes += sums["unseen"]
        for section, rows in (
            ("types", sums["forms"]),
            ("databases", sums["databases"]),
            ("prefixes", sums["prefixes"]),
            ("slots", sums["slots"]),
            ("expiry", dict(enumerate(sums["lives"]))),
            ("sizes", dict(enumerate(sums["sizes"]))),
        ):
            for each, row in rows.items():
                if row[KEYS]:
                    add_row(self.rows[section], each, row)
        for index, row in sums["databases"].items():
            add_row(self.tables, (name, index), row)
        self.largest += [
            LargeKey(size, kind, key, database, ENCODINGS[encoding].decode(), elements, expire_at_ms)
            for size, kind, key, (database, encoding, elements, expire_at_ms) in sums["largest"]
        ]
        self.largest.sort(key=lambda large: (-large.memory_bytes, large.key))
        kept: dict[str, int] = {}
        for large in list(self.largest):
            kept[large.kind] = kept.get(large.kind, 0) + 1
            if kept[large.kind] > self.keep:
                self.largest.remove(large)

    def whole_bytes(self) -> int:
        """The memory that a server needs: keys, rounding by the allocator, hash tables of the databases."""
        slots = sum(table_slots(row[KEYS]) for row in self.tables.values())
        slots += sum(table_slots(row[EXPIRING]) for row in self.tables.values() if row[EXPIRING])
        return self.total[MEMORY] + self.unseen_bytes + slots * POINTER_BYTES

    def prefixes(self) -> dict[bytes, Row]:
        """The totals by prefix. A stem with only one key is an ordinary name, such as `top-10`, and no group."""
        found: dict[bytes, Row] = {}
        for prefix, row in self.rows["prefixes"].items():
            is_single = row[KEYS] == 1 and has_stem(prefix, self.classes)
            add_row(found, prefix_above(prefix, self.classes) if is_single else prefix, row)
        return found

    def tree(self) -> PrefixNode:
        """The prefixes as a tree: each one is below the prefix that it extends."""
        root = PrefixNode("")
        for prefix, row in self.prefixes().items():
            node = root
            node.row = [a + b for a, b in zip(node.row, row, strict=True)]
            for part in parts_of(prefix, self.classes):
                name = node.name + decoded_key(part)
                node = node.below.setdefault(name, PrefixNode(name))
                node.row = [a + b for a, b in zip(node.row, row, strict=True)]
        return root


def parts_of(prefix: bytes, classes: bytes) -> Iterator[bytes]:
    """Split a prefix: `user:*:` gives `user:` and `*:`, and `app:job-*` gives `app:` and `job-*`."""
    start = 0
    for position, code in enumerate(prefix):
        if classes[code] == SEPARATOR:
            yield prefix[start : position + 1]
            start = position + 1
    if start < len(prefix):
        yield prefix[start:]


def time_text(unix_ms: int) -> str:
    """The expire time of a key, in readable form."""
    if unix_ms == -1:
        return ""
    try:
        return datetime.fromtimestamp(unix_ms / 1000, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
    except OverflowError, ValueError, OSError:
        return str(unix_ms)


# -- for people ---------------------------------------------------------------------------------------------


def cells(row: Row, whole: int) -> list[str]:
    share = f"{100 * row[MEMORY] / whole:.1f} %" if whole else ""
    return [str(row[KEYS]), size_text(row[MEMORY]), share]


def short(name: bytes, is_prefix: bool = False) -> str:
    """A prefix keeps its `*`, which stands for the parts that vary."""
    if has_key_encoding():
        return shortened(key_text(name))
    return shortened(pattern_text(name) if is_prefix else name_text(name))


def shortened(text: str) -> str:
    return text if len(text) <= KEY_CHARACTERS else text[: KEY_CHARACTERS - 3] + "..."


def tree_rows(node: PrefixNode, whole: int, limit: int, depth: int = 0) -> Iterator[list[str]]:
    """The prefixes with most memory, each below its parent."""
    shown = [each for each in node.sorted() if each.row[MEMORY] >= LEAST_SHARE * whole][:limit]
    for each in shown:
        while len(each.below) == 1 and next(iter(each.below.values())).row == each.row:
            each = next(iter(each.below.values()))  # all its keys share a longer prefix: one line is enough
        yield ["  " * depth + shortened(pattern_text(each.name.encode())), *cells(each.row, whole)]
        if depth < DEEPEST:
            yield from tree_rows(each, whole, limit, depth + 1)


def bucket_text(power: int) -> str:
    return f"up to {size_text((1 << (power + 1)) - 1 if power else 1)}"


def section_lines(report: Report, section: str, limit: int) -> list[str]:
    whole = report.total[MEMORY]
    rows = report.rows[section]
    counted = ["keys", "memory", "share"]
    if section == "largest":
        return table(
            ["key", "type", "encoding", "db", "elements", "memory", "expires"],
            [
                [
                    short(e.key),
                    e.kind,
                    e.encoding,
                    str(e.database),
                    str(e.elements),
                    size_text(e.memory_bytes),
                ]
                + [time_text(e.expire_at_ms)]
                for e in report.largest[:limit]
            ],
            3,
        )
    if section == "prefixes":
        return table(["prefix", *counted], tree_rows(report.tree(), whole, limit))
    if section == "types":
        ordered = sorted(rows.items(), key=lambda item: -item[1][MEMORY])
        return table(
            ["type", "encoding", *counted], [[*name, *cells(row, whole)] for name, row in ordered], 2
        )
    if section == "slots":
        ordered = sorted(rows.items(), key=lambda item: -item[1][MEMORY])[:limit]
    else:
        ordered = sorted(rows.items())
    texts: dict[str, Callable[[int], str]] = {"expiry": lambda n: TTL_GROUPS[n], "sizes": bucket_text}
    text = texts.get(section, str)
    title = {"databases": "database", "expiry": "expires", "sizes": "size of a key", "slots": "slot"}[section]
    return table([title, *counted], [[text(name), *cells(row, whole)] for name, row in ordered])


def report_lines(report: Report, sections: Sequence[str], limit: int) -> Iterator[str]:
    """The report as lines for a terminal."""
    many = f" in {number_of(len(report.sources), 'snapshot')}" if len(report.sources) > 1 else ""
    yield (
        f"{number_of(report.total[KEYS], 'key')}{many}, "
        f"{number_of(report.total[EXPIRING], 'of them expires', 'of them expire')}"
    )
    yield f"{size_text(report.total[MEMORY])} as MEMORY USAGE counts, {size_text(report.whole_bytes())} in a server"
    for section in sections:
        if report.total[KEYS]:
            yield ""
            yield from section_lines(report, section, limit)


# -- for programs -------------------------------------------------------------------------------------------


def spelled_cell(key: bytes, escape: str) -> bytes:
    """Encode a key for CSV: it cannot end its cell, control a terminal, or act as a formula in a spreadsheet.

    `escape` is one of ESCAPES. If it is empty, all printable characters stay as they are.
    """
    text = spelled_key(key, escape) if escape else printable(decoded_key(key)).encode()
    text = FORMULA.sub(b"'", text)
    return b'"' + text.replace(b'"', b'""') + b'"' if NEEDS_QUOTES.search(text) or not text else text


def row_object(row: Row) -> dict[str, int]:
    names = ("keys", "memory_bytes", "expiring", "elements")
    return dict(zip(names, row, strict=False))


def report_object(report: Report) -> dict[str, object]:
    """The whole report as values for JSON. Bytes that are not valid text are written as \\xNN."""
    rows = report.rows
    return {
        "sources": report.sources,
        **row_object(report.total),
        "server_bytes": report.whole_bytes(),
        "types": [{"type": n[0], "encoding": n[1], **row_object(r)} for n, r in sorted(rows["types"].items())],
        "databases": [{"database": n, **row_object(r)} for n, r in sorted(rows["databases"].items())],
        "prefixes": [
            {"prefix": decoded_key(n), **row_object(r)}
            for n, r in sorted(report.prefixes().items(), key=lambda item: (-item[1][MEMORY], item[0]))
        ],
        "expiry": [{"expires": TTL_GROUPS[n], **row_object(r)} for n, r in sorted(rows["expiry"].items())],
        "sizes": [{"below_bytes": 1 << (n + 1), **row_object(r)} for n, r in sorted(rows["sizes"].items())],
        "slots": [{"slot": n, **row_object(r)} for n, r in sorted(rows["slots"].items())],
        "largest": [
            {
                "key": decoded_key(e.key), "type": e.kind, "encoding": e.encoding, "database": e.database,
                "elements": e.elements, "memory_bytes": e.memory_bytes,
                "expire_at_ms": None if e.expire_at_ms == -1 else e.expire_at_ms,
            }
            for e in report.largest
        ],
    }  # fmt: skip

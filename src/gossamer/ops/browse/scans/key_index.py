"""The keys that a scan has found, in a temporary file, so that memory does not grow with their number.

Keys are shown as a tree: a folder is a key prefix that ends with the separator, such as `user:`, or a stem that
the caller names, such as `session_`. A folder holds every key with its prefix.
SQLite removes duplicates and keeps the keys in order. The primary key starts with the depth (the number of separators
in the key), so the keys directly in a folder are one range, and its subfolders are found by one seek each. The totals
of large folders are kept up to date in memory; those of small ones are summed when they are shown.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, Final, NamedTuple

from gossamer.base.crc16 import key_slot
from gossamer.ops.common import runtime
from gossamer.ops.data.key_table import TemporaryDatabase

CACHE_KIB: Final = 48 << 10
DEPTH_MAX: Final = 16  # deeper keys are listed in their folder at this depth
LARGE_FOLDER_KEYS: Final = 500
LARGE_FOLDERS_MAX: Final = 20_000
LARGE_STEMS_MAX: Final = 100
DATABASES_MAX: Final = 1 << 16
QUERY_KEYS: Final = 500
COLUMNS: Final = "key, db, type, expire_at_ms, memory_bytes"
# The orders other than by name. Keys without a size or a TTL come last.
ORDERS: Final = {
    "largest": "-memory_bytes",
    "smallest": "memory_bytes = 0, memory_bytes",
    "soonest": "expire_at_ms < 0, expire_at_ms",
    "latest": "-expire_at_ms",
}


class KeyRow(NamedTuple):
    key: bytes
    db: int
    type: str
    expire_at_ms: int  # -1: never
    memory_bytes: int  # 0: not measured


class Folder(NamedTuple):
    prefix: bytes
    keys: int
    memory_bytes: int


def end_of(prefix: bytes) -> bytes | None:
    """The smallest key that sorts after every key with this prefix; None if there is none."""
    head = prefix.rstrip(b"\xff")
    return head[:-1] + bytes([head[-1] + 1]) if head else None


class KeyIndex:
    """The keys of one scan, arranged as folders by the one-byte `separator`. Thread-safe."""

    def __init__(self, separator: bytes) -> None:
        self.separator = separator
        self.lock = runtime.new_rlock()
        self.database = TemporaryDatabase(
            f"CREATE TABLE keys (depth, {COLUMNS}, PRIMARY KEY (depth, key, db)) WITHOUT ROWID", CACHE_KIB
        )
        self.depths: set[int] = set()
        # The key count and bytes of each large folder. The parent of a listed folder is listed too.
        self.totals: dict[bytes, list[int]] = {b"": [0, 0]}
        self.large_stems: tuple[bytes, ...] = ()  # these are in `totals` too

    def depth_of(self, key: bytes) -> int:
        return min(key.count(self.separator), DEPTH_MAX)

    def unseen(self, db_index: int, keys: Sequence[bytes]) -> list[bytes]:
        by_depth: dict[int, list[bytes]] = {}
        for key in sorted(set(keys)):
            by_depth.setdefault(self.depth_of(key), []).append(key)
        found = []
        for depth, group in by_depth.items():
            for start in range(0, len(group), QUERY_KEYS):
                part = group[start : start + QUERY_KEYS]
                query = (
                    f"SELECT key FROM keys WHERE depth = ? AND db = ? AND key IN (?{',?' * (len(part) - 1)})"
                )
                with self.lock:
                    seen = {key for (key,) in self.database.execute(query, (depth, db_index, *part))}
                found += [key for key in part if key not in seen] if seen else part
        return found

    def add(self, rows: Sequence[KeyRow]) -> None:
        """Add keys that are not in the index. The caller must hold `lock` from checking that until this returns."""
        records = [(self.depth_of(row.key), *row) for row in rows]
        self.database.executemany("INSERT INTO keys VALUES (?, ?, ?, ?, ?, ?)", records)
        self.depths.update(record[0] for record in records)
        for row in rows:
            self.count(row.key, 1, row.memory_bytes)

    def remove(self, db_index: int, key: bytes) -> KeyRow | None:
        """Remove a key; returns its row, if it had one."""
        where, values = "WHERE depth = ? AND key = ? AND db = ?", (self.depth_of(key), key, db_index)
        with self.lock:
            found = self.database.execute(f"SELECT {COLUMNS} FROM keys {where}", values).fetchall()
            if not found:
                return None
            row = KeyRow(*found[0])
            self.database.execute(f"DELETE FROM keys {where}", values)
            self.count(key, -1, -row.memory_bytes)
            return row

    def count(self, key: bytes, keys: int, memory_bytes: int) -> None:
        if key.startswith(self.large_stems):
            for stem in filter(key.startswith, self.large_stems):
                self.totals[stem][0] += keys
                self.totals[stem][1] += memory_bytes
        end = 0
        while (total := self.totals.get(key[:end])) is not None:
            total[0] += keys
            total[1] += memory_bytes
            if not (end := key.find(self.separator, end) + 1):
                return

    def select(self, columns: str, depth: int, prefix: bytes, start: bytes, rest: str = "") -> list[Any]:
        """Query the keys of one depth that have a prefix, from `start` on."""
        end = end_of(prefix)
        query = (
            f"SELECT {columns} FROM keys WHERE depth = ? AND key >= ? {'AND key < ?' if end else ''} {rest}"
        )
        with self.lock:
            return self.database.execute(
                query, (depth, max(prefix, start), *([end] if end else []))
            ).fetchall()

    def depths_from(self, least: int) -> list[int]:
        with self.lock:
            return sorted(depth for depth in self.depths if depth >= least)

    def folder(self, prefix: bytes) -> Folder:
        with self.lock:
            total = self.totals.get(prefix)
            if total is None:
                sums = [
                    self.select("count(*), total(memory_bytes)", depth, prefix, b"")[0]
                    for depth in self.depths_from(self.depth_of(prefix))
                ]
                total = [sum(each[0] for each in sums), int(sum(each[1] for each in sums))]
                parent = prefix[: prefix.rfind(self.separator, 0, len(prefix) - 1) + 1]
                if total[0] >= LARGE_FOLDER_KEYS and len(self.totals) < LARGE_FOLDERS_MAX:
                    if prefix.endswith(self.separator):
                        if parent in self.totals:
                            self.totals[prefix] = total
                    elif len(self.large_stems) < LARGE_STEMS_MAX:
                        self.totals[prefix] = total
                        self.large_stems += (prefix,)
            return Folder(prefix, *total)

    def direct_stems(self, prefix: bytes, stems: Iterable[bytes]) -> list[bytes]:
        """Those of the stems that are folders directly in `prefix`, in order."""
        found: list[bytes] = []
        for stem in sorted(each for each in stems if each.startswith(prefix) and each != prefix):
            if self.separator not in stem[len(prefix) :] and not (found and stem.startswith(found[-1])):
                found.append(stem)
        return found

    def subfolders(
        self, prefix: bytes, start: bytes, limit: int, stems: Sequence[bytes] = ()
    ) -> list[Folder]:
        """The first folders directly in `prefix`, from `start` on. `stems` are its `direct_stems`."""
        found: list[Folder] = []
        depths = self.depths_from(self.depth_of(prefix) + 1)
        position: bytes | None = start
        while position is not None and len(found) < limit:
            firsts = [self.select("key", each, prefix, position, "ORDER BY key LIMIT 1") for each in depths]
            keys: list[bytes] = [rows[0][0] for rows in firsts if rows]
            candidates = [key[: key.index(self.separator, len(prefix)) + 1] for key in keys]
            following = bisect_left(stems, position)
            if (name := min([*candidates, *stems[following : following + 1]], default=None)) is None:
                break
            if (folder := self.folder(name)).keys:
                found.append(folder)
            position = end_of(name)
        return found

    def direct_rows(
        self, prefix: bytes, start: tuple[bytes, int], limit: int, stems: Sequence[bytes]
    ) -> list[KeyRow]:
        """Up to `limit` keys of a folder that are in none of its subfolders or `direct_stems`."""
        found: list[KeyRow] = []
        while rows := self.rows(prefix, start, limit - len(found), False):
            for row in rows:
                preceding = bisect_right(stems, row.key)
                if preceding and row.key.startswith(stem := stems[preceding - 1]):
                    start = (end_of(stem) or b"", 0)  # a stem ends with punctuation, so it has an end
                    break
                found.append(row)
            else:
                break
        return found

    def rows(self, prefix: bytes, start: tuple[bytes, int], limit: int, recursive: bool) -> list[KeyRow]:
        """Up to `limit` keys of a folder, starting at the (key, database) pair `start`."""
        depth = self.depth_of(prefix)
        skipped = min(start[1], DATABASES_MAX)  # the first key may also be in earlier databases
        rest = f"ORDER BY key, db LIMIT {limit + skipped + 1}"
        depths = self.depths_from(depth) if recursive else [depth]
        merged = heapq.merge(*(self.select(COLUMNS, each, prefix, start[0], rest) for each in depths))
        return list(islice((KeyRow(*row) for row in merged if row[:2] >= start), limit))

    def sorted_rows(self, prefix: bytes, order: str, skipped: int, limit: int) -> list[KeyRow]:
        """Up to `limit` keys with a prefix, in one of `ORDERS`. The first use of an order builds its index on disk."""
        terms, end = f"{ORDERS[order]}, key, db", end_of(prefix)
        query = (
            f"SELECT {COLUMNS} FROM keys INDEXED BY {order} WHERE key >= ? {'AND key < ?' if end else ''} "
            f"ORDER BY {terms} LIMIT {limit} OFFSET {skipped}"
        )
        with self.lock:
            self.database.execute(f"CREATE INDEX IF NOT EXISTS {order} ON keys ({terms})")
            return [KeyRow(*row) for row in self.database.execute(query, (prefix, *([end] if end else [])))]

    def batches(self, size: int) -> Iterator[list[KeyRow]]:
        start = (b"", 0)
        while rows := self.rows(b"", start, size, True):
            yield rows
            start = (rows[-1].key, rows[-1].db + 1)

    def batches_by_slot(self, size: int) -> Iterator[list[KeyRow]]:
        """All keys, with those of one cluster slot together. The index must not change meanwhile."""
        with self.lock:
            self.database.connection.create_function("slot", 1, key_slot, deterministic=True)
            cursor = self.database.execute(f"SELECT {COLUMNS} FROM keys ORDER BY db, slot(key)")
        while True:
            with self.lock:
                rows = cursor.fetchmany(size)
            if not rows:
                return
            yield [KeyRow(*row) for row in rows]

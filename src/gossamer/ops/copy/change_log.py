"""The keys that the source of a live copy changes during a comparison, in temporary files.

The two sides are read at different times, so the comparison says nothing about these keys. Those that were
overwritten or deleted are right in any case, whatever the target had before.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from copy import copy
from itertools import groupby
from operator import itemgetter
from typing import Final

from gossamer.ops.data.dataset import Name
from gossamer.ops.data.key_table import KeyTable
from gossamer.ops.data.partitions import KeyLog
from gossamer.resp.write_stream import Unit

BATCH_KEYS: Final = 10_000
DELETING: Final = (b"DEL", b"UNLINK")
EXPIRING: Final = (b"PXAT", b"PX", b"EX")


class ChangeLog:
    def __init__(self, find_names: Callable[[int, list[bytes]], list[Name]]) -> None:
        self.find_names = find_names
        self.overwritten, self.modified = KeyLog(), KeyLog()
        self.copied = KeyLog()  # by value, because they were stale

    def add(self, units: list[Unit]) -> None:
        overwritten: dict[int, list[bytes]] = defaultdict(list)
        modified: dict[int, set[bytes]] = defaultdict(set)
        for unit in units:
            for db_index, argv in unit:
                if argv[0] == b"SET" and (len(argv) == 3 or (len(argv) == 5 and argv[3].upper() in EXPIRING)):
                    overwritten[db_index].append(argv[1])
                elif argv[0] in DELETING:
                    overwritten[db_index] += argv[1:]
                else:
                    for index, key in self.find_names(db_index, argv):
                        modified[index].add(key)
        for log, found in ((self.overwritten, overwritten), (self.modified, modified)):
            for db_index, keys in found.items():
                log.append_keys(db_index, list(keys), [])

    def add_copied(self, names: Iterable[Name]) -> None:
        for db_index, group in groupby(sorted(names), itemgetter(0)):
            self.copied.append_keys(db_index, [key for _, key in group], [])

    def pop(self) -> ChangeLog:
        """Move the entries into a new log, which the caller closes."""
        earlier = copy(self)
        self.overwritten, self.modified, self.copied = KeyLog(), KeyLog(), KeyLog()
        return earlier

    def add_modified_to(self, table: KeyTable) -> None:
        for names in self.modified.batches(BATCH_KEYS):
            table.add_all((name, None) for name in names)

    def close(self) -> None:
        self.overwritten.close()
        self.modified.close()
        self.copied.close()

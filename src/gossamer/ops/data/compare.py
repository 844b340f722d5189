"""Compares two data sets by content.

One pass over each side finds the suspects: keys that may differ. A live side keeps changing, so suspects are read
again, on both sides within a moment, until they are equal or the rounds are used up. Nothing is held in
memory for each key.
"""

from __future__ import annotations

import statistics
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Final

from gossamer.ops.common.progress import Progress
from gossamer.ops.data.dataset import (
    KeyTally,
    Name,
    Scope,
    label,
    library_name,
    now_ms,
)
from gossamer.ops.data.destination import CLOCK_TOLERANCE_MS
from gossamer.ops.data.digest import Digest, digest_of
from gossamer.ops.data.key_reader import KeyReader, make_entry
from gossamer.ops.data.key_table import KeyTable
from gossamer.ops.data.reader import DataReader
from gossamer.ops.data.series_rules import RULES
from gossamer.ops.data.server_info import libraries_of
from gossamer.ops.data.sides import Side
from gossamer.rdb.conversion import Losses
from gossamer.rdb.entries import Entry
from gossamer.rdb.measure import KIND_STREAM

MISSING: Final = "keys only in the source"
EXTRA: Final = "keys only in the target"
OTHER_TYPE: Final = "keys with a different type"
OTHER_VALUE: Final = "keys with a different value"
OTHER_BOOKKEEPING: Final = "streams that differ only in counters or in consumers without pending entries"
OTHER_EXPIRY: Final = "keys with a different expiry time"
CHANGING: Final = "keys that kept changing and were never seen equal"
OTHER_LIBRARY: Final = "function libraries that are missing or different"
OTHER_MODULE_DATA: Final = "module data outside keys that is missing or different"
UNDECODED_BYTES: Final = 256
SHIFT_SAMPLES: Final = 1001
FIRST_PAUSE_S: Final = 0.1


@dataclass
class Suspect:
    """A key as it was last seen on both sides."""

    source: Digest | None
    target: Digest | None
    part: int = 0  # the index of the source part
    is_changing: bool = False

    def record(self) -> tuple[Any, ...]:
        return (
            self.source and tuple(self.source),
            self.target and tuple(self.target),
            self.part,
            self.is_changing,
        )

    @staticmethod
    def of_record(record: tuple[Any, ...]) -> Suspect:
        source, target, part, is_changing = record
        return Suspect(source and Digest(*source), target and Digest(*target), part, is_changing)


def summary_of(entry: Entry) -> tuple[Any, ...]:
    """The digest of an entry.

    A small value is kept as its own digest: it is decoded only if the other side differs.
    """
    if len(entry.value) <= UNDECODED_BYTES:
        return (False, entry.value_type, entry.value, entry.expire_at_ms)
    return (True, *digest_of(entry))


def digest_in(name: Name, summary: tuple[Any, ...]) -> Digest:
    is_digest, *fields = summary
    return Digest(*fields) if is_digest else digest_of(make_entry(name, *fields))


class Comparison:
    """A comparison of two data sets: call `scan`, `recheck`, then `differences`. Database numbers are the target's.

    `ttl` is "keep" (equal expiry times), "ignore", or "shift": all keys of a stored part may expire later by
    the same amount, up to its age, as they do after a restore.
    """

    def __init__(self, source: Side, target: Side, scope: Scope, ttl: str, progress: Progress) -> None:
        self.source = source
        self.target = target
        self.scope = scope
        self.ttl = ttl
        self.source_reader = DataReader(source.parts, scope, KeyTally(), progress)
        self.target_reader = DataReader(target.parts, scope.in_target(), KeyTally(), progress)
        self.suspects = KeyTable()
        self.shifts_ms: dict[int, int] = {}
        self.source_keys = 0
        self.target_keys = 0
        self.expired = 0  # keys that are on one side only because they have expired
        self.settled = 0  # keys that were equal when they were read again

    def moment_ms(self) -> int:
        """The time of the comparison. A key that expires by then may be absent from either side."""
        if any(part.is_live for part in (*self.source.parts, *self.target.parts)):
            return now_ms() + CLOCK_TOLERANCE_MS
        return max(*self.source_reader.taken_ms, *self.target_reader.taken_ms) + CLOCK_TOLERANCE_MS

    def scan(self, prepare: Callable[[Entry], bool] | None = None) -> None:
        """Read both sides once. `prepare` may change an entry of the source, or leave it out."""
        samples: defaultdict[int, list[int]] = defaultdict(list)
        with KeyTable() as unmatched:
            for entry in filter(prepare, self.source_reader.entries()):
                self.source_keys += 1
                record = (self.source_reader.index, entry.expire_at_ms, summary_of(entry))
                unmatched.add((entry.db_index, entry.key), record)
            for entry in self.target_reader.entries():
                self.target_keys += 1
                name = (int(entry.db_index), entry.key)
                part, expire_at_ms, ours = unmatched.pop(name) or (0, -1, None)
                if min(expire_at_ms, entry.expire_at_ms) >= 0 and len(samples[part]) < SHIFT_SAMPLES:
                    samples[part].append(entry.expire_at_ms - expire_at_ms)
                if ours != (theirs := summary_of(entry)):
                    suspect = Suspect(digest_in(name, ours) if ours else None, digest_in(name, theirs), part)
                    if suspect.source != suspect.target:
                        self.suspects.add(name, suspect.record())
            for batch in unmatched.batches():
                for name, (part, _, ours) in batch.items():
                    self.suspects.add(name, Suspect(digest_in(name, ours), None, part).record())
        for part, deltas in (
            samples.items() if self.ttl == "shift" and not self.source.parts[0].is_live else ()
        ):
            shift_ms = statistics.median_low(deltas)
            if 0 < shift_ms <= self.moment_ms() - self.source_reader.taken_ms[part]:
                self.shifts_ms[part] = shift_ms

    def verdict(self, suspect: Suspect) -> str:
        """How a key differs; empty if it does not."""
        source, target, at_ms = suspect.source, suspect.target, self.moment_ms()
        shift_ms = self.shifts_ms.get(suspect.part, 0)
        if source is None:
            return "" if target is None or 0 <= target.ends_ms() <= at_ms else EXTRA
        if target is None:
            return "" if 0 <= source.ends_ms(shift_ms) <= at_ms else MISSING
        if source.kind != target.kind:
            return OTHER_TYPE
        if not source.has_value_of(target, at_ms, CLOCK_TOLERANCE_MS):
            is_minor = source.kind == KIND_STREAM and source.content == target.content
            return OTHER_BOOKKEEPING if is_minor else OTHER_VALUE
        if self.ttl == "ignore" or source.expire_at_ms == target.expire_at_ms:
            return ""
        return (
            OTHER_EXPIRY
            if abs(source.expire_at_ms + shift_ms - target.expire_at_ms) > CLOCK_TOLERANCE_MS
            else ""
        )

    def recheck(self, rounds: int) -> None:
        """Leave only the suspects that differ every time."""
        left = self.sift(False)
        for attempt in range(rounds if self.source.router or self.target.router else 0):
            if not left:
                return
            time.sleep(FIRST_PAUSE_S * min(2**attempt - 1, 10))
            left = self.sift(True)

    def suspect(self, names: Iterable[Name]) -> None:
        """Add these keys to the suspects, so that they are read again."""
        for name in names:
            self.suspects.add(name, Suspect(None, None).record())

    def sift(self, reads_again: bool) -> int:
        """Drop the suspects that are equal. Returns how many are left."""
        left = 0
        old, self.suspects = self.suspects, KeyTable()
        with old:
            for records in old.batches():
                batch = {name: Suspect.of_record(record) for name, record in records.items()}
                if reads_again:
                    self.read_again(batch)
                for name, suspect in batch.items():
                    if self.verdict(suspect):
                        left += self.suspects.add(name, suspect.record())
                    elif reads_again:
                        self.settled += 1
                    else:
                        self.expired += suspect.source is None or suspect.target is None
        return left

    def read_again(self, batch: dict[Name, Suspect]) -> None:
        if self.source.router:
            names = [(self.scope.source_db(db_index), key) for db_index, key in batch]
            for suspect, (_, entry) in zip(
                batch.values(), KeyReader(self.source.router).read(names), strict=True
            ):
                before, suspect.source = suspect.source, digest_of(entry) if entry else None
                suspect.is_changing = (before and before.content) != (
                    suspect.source and suspect.source.content
                )
        if self.target.router:
            for name, entry in KeyReader(self.target.router).read(list(batch)):
                batch[name].target = digest_of(entry) if entry else None

    def differing_keys(self) -> Iterator[tuple[Name, str]]:
        for batch in self.suspects.batches():
            for name, record in batch.items():
                suspect = Suspect.of_record(record)
                if what := self.verdict(suspect):
                    yield name, CHANGING if suspect.is_changing else what

    def key_differences(self) -> Losses:
        found = Losses()
        for name, what in self.differing_keys():
            found.add(what, label(*name))
        return found

    def differences(self, with_opaque: bool = True) -> Losses:
        """All that differs. Libraries and module data count only if whole data sets are compared."""
        found = self.key_differences()
        for reader in (self.source_reader, self.target_reader):
            found.counts.update(reader.ledger.losses.counts)
            found.examples.update(reader.ledger.losses.examples)
        if not self.scope.is_whole():
            return found
        for name in self.differing_libraries():
            found.add(OTHER_LIBRARY, name)
        ours, theirs = self.source_reader.extras, self.target_reader.extras
        wanted, held = ours.definitions(), theirs.definitions()
        for name in sorted(wanted.keys() | held.keys()):
            if wanted.get(name) != held.get(name):
                found.add(OTHER_MODULE_DATA, name)
        if with_opaque:
            for module in sorted({module for module, _ in ours.opaque() ^ theirs.opaque()}):
                found.add(OTHER_MODULE_DATA, module)
            for omitted in sorted((ours.omitted | theirs.omitted) - {RULES}):  # those are never compared
                found.add("items that could not be compared", omitted)
        return found

    def differing_libraries(self) -> list[bytes]:
        """The names of the function libraries that differ. Every primary of a live target must have each library."""
        wanted = set(self.source_reader.extras.libraries.values())
        extras = self.target_reader.extras
        nodes = [list(extras.libraries.values())]
        if self.target.router and self.target.router.is_cluster() and extras.libraries:
            nodes = list(self.target.router.on_primaries(libraries_of).values())
        return sorted({library_name(code) for codes in nodes for code in wanted ^ set(codes)})

    def close(self) -> None:
        self.suspects.close()

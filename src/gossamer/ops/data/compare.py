"""Compares two data sets by content.

One pass over each side stores a digest of every key in a temporary file, and a join of the two finds the suspects:
keys that may differ. A live side keeps changing, so suspects are reread on both sides in quick succession, until
they are equal or the rounds are used up.
"""

from __future__ import annotations

import io
import statistics
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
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
from gossamer.ops.data.digest_table import DigestTable
from gossamer.ops.data.key_reader import KeyReader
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
SHIFT_SAMPLES: Final = 1001
FIRST_PAUSE_S: Final = 0.1
POLL_S: Final = 0.1
STOP_S: Final = 1.0  # after a failure, how long to wait for the reading of the other side to end


@dataclass
class Suspect:
    """A key as it was last seen on both sides."""

    source: Digest | None
    target: Digest | None
    part: int = 0  # the index of the source's part (shard or file) that has the key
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


Prepare = Callable[[list[Entry]], list[Entry]]


class SideReader(threading.Thread):
    """Reads one side into its table of digests. `read` does so in the calling thread, `start` in a new one."""

    def __init__(self, reader: DataReader) -> None:
        super().__init__(daemon=True)
        self.reader = reader
        self.table = DigestTable()
        self.is_read = False
        self.is_stopped = False
        self.error: BaseException | None = None

    def read(self, prepare: Prepare | None = None, others: Sequence[SideReader] = ()) -> None:
        """Read the whole side. Stops if one of `others` fails.

        `prepare` may change the entries of a batch, and returns those to compare.
        """
        with closing(self.reader.batches()) as batches:
            for batch in batches:
                raise_failure(others)
                if self.is_stopped:
                    return
                self.table.add(prepare(batch) if prepare else batch, self.reader.index)
                del batch  # a large value is freed before the next one is read
        self.is_read = True

    def run(self) -> None:
        try:
            self.reader.progress = Progress(io.StringIO(), False)
            self.read()
        except BaseException as error:
            self.error = error

    def close(self) -> None:
        self.is_stopped = True
        if self.is_alive():
            self.join(STOP_S)
        self.table.close()


def raise_failure(readers: Sequence[SideReader]) -> None:
    for each in readers:
        if each.error is not None:
            raise each.error


class Comparison:
    """A comparison of two data sets: call `scan`, `recheck`, then `differences`. Database numbers are the target's.

    `ttl` is "keep" (equal expiry times), "ignore", or "shift". With "shift", all keys of a stored snapshot may expire
    later in the target by the same amount, up to the snapshot's age, as they do after a restore.
    """

    def __init__(self, source: Side, target: Side, scope: Scope, ttl: str, progress: Progress) -> None:
        self.source = source
        self.target = target
        self.scope = scope
        self.ttl = ttl
        self.source_reader = DataReader(source.parts, scope, KeyTally(), progress)
        self.target_reader = DataReader(target.parts, scope.in_target(), KeyTally(), progress)
        self.progress = progress
        self.source_pass = SideReader(self.source_reader)
        self.target_pass = SideReader(self.target_reader)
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

    def scan(self) -> None:
        """Read the sides that are not read yet, and find the suspects.

        Live sides are read in threads, so that their servers work at the same time. A stored side (files or a
        backup) is read in the calling thread: it needs only this process's CPU, and replaying a backup's recorded
        writes must handle signals.
        """
        passes = [(self.source, self.source_pass), (self.target, self.target_pass)]
        live = [each for side, each in passes if side.is_live()]
        for each in live:
            each.start()
        for each in (self.source_pass, self.target_pass):
            if each not in live and not each.is_read:
                each.read(others=live)
        self.wait_for(live)
        self.match()

    def wait_for(self, live: list[SideReader]) -> None:
        estimates = [part.key_estimate for each in live for part in each.reader.parts]
        done = sum(each.reader.tally.read for each in live)
        is_known = self.scope.is_whole() and -1 not in estimates
        self.progress.begin("comparing", max(sum(estimates) - done, 0) if is_known else -1, "keys")
        try:
            while running := [each for each in live if each.is_alive()]:
                running[0].join(POLL_S)
                raise_failure(live)
                before, done = done, sum(each.reader.tally.read for each in live)
                self.progress.advance(done - before)
            raise_failure(live)
        finally:
            self.progress.end()

    def match(self) -> None:
        """Find the suspects, after both sides were read."""
        ours, theirs = self.source_pass.table, self.target_pass.table
        self.source_keys, self.target_keys = ours.count, theirs.count
        if self.ttl == "shift" and not self.source.parts[0].is_live:
            self.estimate_shifts()
        shifts_ms = [self.shifts_ms.get(part, 0) for part in range(len(self.source.parts))]
        self.progress.begin("matching", ours.count + theirs.count, "keys")
        try:
            for join in ours.joins(theirs):
                found = join.mismatches(shifts_ms, -1 if self.ttl == "ignore" else CLOCK_TOLERANCE_MS)
                self.suspects.add_all(
                    ((db_index, key), (source, target, part, False))
                    for db_index, key, source, target, part in found
                )
                self.progress.advance(join.count)
        finally:
            self.progress.end()
        ours.close()
        theirs.close()

    def estimate_shifts(self) -> None:
        samples: list[list[int]] = [[] for _ in self.source.parts]
        with closing(self.source_pass.table.joins(self.target_pass.table)) as joins:
            for join in joins:
                join.sample_shifts(samples, SHIFT_SAMPLES)
                if min(map(len, samples)) >= SHIFT_SAMPLES:
                    break
        for part, deltas in enumerate(samples):
            shift_ms = statistics.median_low(deltas or [0])
            if 0 < shift_ms <= self.moment_ms() - self.source_reader.taken_ms[part]:
                self.shifts_ms[part] = shift_ms

    def verdict(self, suspect: Suspect, at_ms: int) -> str:
        """How a key differs at a time; empty if it does not."""
        source, target = suspect.source, suspect.target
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
        """Reread the suspects up to `rounds` times, and keep only those that differ every time."""
        left = self.sift(False)
        for attempt in range(rounds if self.source.router or self.target.router else 0):
            if not left:
                return
            time.sleep(FIRST_PAUSE_S * min(2**attempt - 1, 10))
            left = self.sift(True)

    def suspect(self, names: Iterable[Name]) -> None:
        """Add these keys to the suspects, so that they are read again."""
        self.suspects.add_all((name, Suspect(None, None).record()) for name in names)

    def sift(self, reads_again: bool) -> int:
        """Drop the suspects that are equal. Returns how many are left."""
        left = 0
        old, self.suspects = self.suspects, KeyTable()
        readers = [KeyReader(side.router) if side.router else None for side in (self.source, self.target)]
        with old:
            self.progress.begin("rechecking" if reads_again else "checking differences", old.count(), "keys")
            try:
                for records in old.batches():
                    batch = {name: Suspect.of_record(record) for name, record in records.items()}
                    if reads_again:
                        self.read_again(batch, *readers)
                    at_ms, differing = self.moment_ms(), []
                    for name, suspect in batch.items():
                        if self.verdict(suspect, at_ms):
                            differing.append((name, suspect.record()))
                        elif reads_again:
                            self.settled += 1
                        else:
                            self.expired += suspect.source is None or suspect.target is None
                    self.suspects.add_all(differing)
                    left += len(differing)
                    self.progress.advance(len(batch))
            finally:
                self.progress.end()
        return left

    def read_again(
        self, batch: dict[Name, Suspect], source: KeyReader | None, target: KeyReader | None
    ) -> None:
        if source:
            names = [(self.scope.source_db(db_index), key) for db_index, key in batch]
            for suspect, (_, entry) in zip(batch.values(), source.read(names), strict=True):
                before, suspect.source = suspect.source, digest_of(entry) if entry else None
                suspect.is_changing = (before and before.content) != (
                    suspect.source and suspect.source.content
                )
        if target:
            for name, entry in target.read(list(batch)):
                batch[name].target = digest_of(entry) if entry else None

    def differing_keys(self) -> Iterator[tuple[Name, str]]:
        for batch in self.suspects.batches():
            at_ms = self.moment_ms()
            for name, record in batch.items():
                suspect = Suspect.of_record(record)
                if what := self.verdict(suspect, at_ms):
                    yield name, CHANGING if suspect.is_changing else what

    def key_differences(self) -> Losses:
        found = Losses()
        for name, what in self.differing_keys():
            found.add(what, label(*name))
        return found

    def differences(self, with_opaque: bool = True) -> Losses:
        """All differences. Libraries and module data count only if whole data sets are compared."""
        found = self.key_differences()
        for reader in (self.source_reader, self.target_reader):
            found.counts.update(reader.tally.losses.counts)
            found.examples.update(reader.tally.losses.examples)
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
            # The compaction rules of time series are never compared.
            for omitted in sorted((ours.omitted | theirs.omitted) - {RULES}):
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
        self.source_pass.close()
        self.target_pass.close()
        self.suspects.close()

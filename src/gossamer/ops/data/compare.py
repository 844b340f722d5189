"""Compares two data sets by content.

One pass over each side stores a digest of every key in a temporary file, and a join of the two finds the suspects:
keys that may differ. A live side keeps changing, so suspects are reread on both sides in quick succession, until
they are equal or the rounds are used up.

Times are compared on one reference clock: that of the slowest live server, or else the time of the newest snapshot.
Each part has a lead over it. A live part's lead is measured. A snapshot's is negative if the other side was restored
from it, and is estimated from the keys that expire on both sides.
"""

from __future__ import annotations

import statistics
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import Any, Final

from gossamer.ops.common import runtime
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.reports import Info
from gossamer.ops.common.targets import Address
from gossamer.ops.data.dataset import KeyTally, Name, Scope, label, library_name
from gossamer.ops.data.digest import Digest, digest_of
from gossamer.ops.data.digest_table import DigestTable
from gossamer.ops.data.evictions import Eviction, evictions_between
from gossamer.ops.data.key_reader import KeyReader
from gossamer.ops.data.key_table import KeyTable
from gossamer.ops.data.reader import DataReader
from gossamer.ops.data.scan_snapshot import PROTECTION
from gossamer.ops.data.series_rules import RULES
from gossamer.ops.data.server_clock import CLOCK_TOLERANCE_MS
from gossamer.ops.data.server_info import libraries_of
from gossamer.ops.data.sides import Side
from gossamer.rdb.analysis.measure import KIND_STREAM
from gossamer.rdb.loss import Loss
from gossamer.rdb.transfer.conversion import Losses
from gossamer.rdb.transfer.entries import Entry
from gossamer.rdb.transfer.entry_batches import large_names

MISSING: Final = Loss("keys only in the source")
EXTRA: Final = Loss("keys only in the target")
OTHER_TYPE: Final = Loss("keys with a different type")
OTHER_VALUE: Final = Loss("keys with a different value")
OTHER_BOOKKEEPING: Final = Loss(
    "streams that differ only in counters or in consumers without pending entries"
)
OTHER_EXPIRY: Final = Loss("keys with a different expiry time")
OTHER_PROTECTION: Final = Loss("keys that are protected from eviction on one side only")
CHANGING: Final = Loss("keys that kept changing and were never seen equal")
SHORT_NAMES: Final = {
    MISSING: "missing", EXTRA: "extra", OTHER_TYPE: "type", OTHER_VALUE: "value", OTHER_BOOKKEEPING: "counters",
    OTHER_EXPIRY: "expiry", OTHER_PROTECTION: "protection", CHANGING: "changing",
}  # fmt: skip
OTHER_LIBRARY: Final = Loss("function libraries that are missing or different")
OTHER_MODULE_DATA: Final = Loss("module data outside keys that is missing or different")
NOT_COMPARED: Final = Loss("items that could not be compared")
LARGE_BYTES: Final = 4 << 20  # reading such a value blocks a server noticeably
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
    target_part: int = 0
    is_changing: bool = False

    def record(self) -> tuple[Any, ...]:
        return (
            self.source and tuple(self.source),
            self.target and tuple(self.target),
            self.part,
            self.target_part,
            self.is_changing,
        )

    @staticmethod
    def of_record(record: tuple[Any, ...]) -> Suspect:
        source, target, *rest = record
        return Suspect(source and Digest(*source), target and Digest(*target), *rest)


def has_changed(before: Digest | None, after: Digest | None) -> bool:
    return (before and before.content) != (after and after.content)


def digest_again(before: Digest | None, entry: Entry | None, reader: KeyReader) -> Digest | None:
    """The digest of a key that was read again. If its protection cannot be read, the earlier one counts."""
    if entry is not None and before is not None and reader.lacks_protection:
        entry.is_protected = before.is_protected
    return digest_of(entry) if entry else None


Exempt = Iterable[tuple[int, list[bytes]]]  # keys that need no comparison, with their database
Prepare = Callable[[list[Entry]], list[Entry]]
OnKey = Callable[[Name, Loss], None]  # gets each key that differs, and how


class SideReader:
    """Reads one side into its table of digests. `read` does so in the calling thread, `thread` in a new one."""

    def __init__(self, side: Side, scope: Scope, progress: Progress) -> None:
        self.thread = runtime.new_thread(self.run, daemon=True)
        self.parts, self.router = side.parts, side.router
        self.is_live = side.parts[0].is_live
        self.reader = DataReader(side.parts, scope, KeyTally(), progress)
        self.table = DigestTable()
        self.large: set[Name] = set()
        self.undumped: set[Name] = set()  # a server with little free memory has such keys below LARGE_BYTES
        self.deferred: set[Name] = set()  # large keys that the table lacks
        self.leads_ms = [0] * len(side.parts)  # how far each part's times are ahead of the reference clock
        self.is_shift_unknown = False  # a restore may have given its keys their TTLs again at any time
        self.is_read = False
        self.is_stopped = False
        self.error: BaseException | None = None
        self.first_infos = self.infos()

    def infos(self) -> dict[Address, Info]:
        return self.router.on_primaries(info_of) if self.router else {}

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
                if self.is_live:
                    self.large.update(large_names(batch, LARGE_BYTES))
                del batch  # a large value is freed before the next one is read
        scope = self.reader.scope
        for part in self.parts:
            for (db_index, key), size_bytes in part.large_keys.items():
                self.undumped.add(name := (scope.target_db(db_index), key))
                if size_bytes >= LARGE_BYTES:  # although the server may have compressed the value
                    self.large.add(name)
            self.deferred.update((scope.target_db(db_index), key) for db_index, key in part.deferred_keys)
        self.is_read = True

    def run(self) -> None:
        try:
            self.reader.progress = Progress()
            self.read()
        except BaseException as error:
            self.error = error

    def has_expired(self, digest: Digest, index: int, at_ms: int) -> bool:
        """Whether a key of this side's part has expired by a time of the reference clock."""
        if self.is_live:
            return 0 <= digest.ends_ms() <= at_ms + self.leads_ms[index]
        shift_ms = (
            at_ms - (self.reader.taken_ms[index] or at_ms) if self.is_shift_unknown else -self.leads_ms[index]
        )
        return 0 <= digest.ends_ms(shift_ms) <= at_ms

    def close(self) -> None:
        self.is_stopped = True
        if self.thread.is_alive():
            self.thread.join(STOP_S)
        self.table.close()


def raise_failure(readers: Sequence[SideReader]) -> None:
    for each in readers:
        if each.error is not None:
            raise each.error


def is_later_state(other: SideReader, stored: SideReader) -> bool:
    """Whether a side is the system that the stored side was taken from, and expiry can explain its fewer keys."""
    parts = other.parts
    expired = sum(part.expired_keys for part in parts if part.expired_keys is not None)  # at least
    if other.is_live and expired < stored.table.count - other.table.count:
        return False
    return any(part.identifiers & stored.parts[0].identifiers for part in parts)


class Comparison:
    """A comparison of two data sets: call `scan`, `recheck`, then `differences`. Database numbers are the target's.

    `ttl` is "keep" (equal expiry times), "ignore", or "shift". With "shift", all keys of a stored snapshot may expire
    later on the other side by the same amount, up to the snapshot's age, as they do after a restore; and servers
    whose clocks disagree may have equal TTLs instead of equal expiry times.
    """

    def __init__(self, source: Side, target: Side, scope: Scope, ttl: str, progress: Progress) -> None:
        self.source = SideReader(source, scope, progress)
        self.target = SideReader(target, scope.in_target(), progress)
        self.sides = (self.source, self.target)
        self.scope = scope
        self.ttl = ttl
        self.progress = progress
        self.compares_protection = True
        self.suspects = KeyTable()
        self.large: set[Name] = set()  # the keys that had LARGE_BYTES on a live side
        self.concluded: set[Name] = set()  # suspects whose difference no further reading can refute
        self.clocks = [part.clock for part in (*source.parts, *target.parts) if part.clock]
        self.shift_ms = 0  # how much later a restore made keys expire in the target; negative: in the source
        self.maybe_expired = 0  # differing keys that would count as expired if no restore had shifted them
        self.source_keys = 0
        self.target_keys = 0
        self.expired = 0  # keys that are on one side only because they have expired
        self.settled = 0  # keys that were equal when they were read again

    def evictions(self) -> list[Eviction]:
        """What the live sides have evicted since the comparison began. Keys that both have evicted look equal."""
        found = [each for side in self.sides for each in evictions_between(side.first_infos, side.infos())]
        return list({each.address: each for each in found}.values())  # two databases may be on one server

    def moment_ms(self) -> int:
        """The time of the comparison. A key that expires by then may be absent from either side."""
        if self.clocks:
            return min(self.clocks).now_ms() + CLOCK_TOLERANCE_MS
        return max(*self.source.reader.taken_ms, *self.target.reader.taken_ms) + CLOCK_TOLERANCE_MS

    def scan(self, exempt: Exempt = ()) -> None:
        """Read the sides that are not read yet, and find the suspects. `exempt` is iterated after the reading.

        Live sides are read in threads, so that their servers work at the same time. A stored side (files or a
        backup) is read in the calling thread: it needs only this process's CPU, and replaying a backup's recorded
        writes must handle signals.
        """
        live = [each for each in self.sides if each.is_live]
        for each in live:
            each.thread.start()
        for each in self.sides:
            if not each.is_live and not each.is_read:
                each.read(others=live)
        self.wait_for(live)
        with closing(DigestTable()) as names:
            for db_index, keys in exempt:
                names.partitioner.add_names(db_index, keys)
            self.match(names)

    def wait_for(self, live: list[SideReader]) -> None:
        estimates = [part.key_estimate for each in live for part in each.parts]
        done = sum(each.reader.tally.read for each in live)
        is_known = self.scope.is_whole() and -1 not in estimates
        with self.progress.showing("comparing", max(sum(estimates) - done, 0) if is_known else -1, "keys"):
            while running := [each.thread for each in live if each.thread.is_alive()]:
                running[0].join(POLL_S)
                raise_failure(live)
                before, done = done, sum(each.reader.tally.read for each in live)
                self.progress.advance(done - before)
            raise_failure(live)

    def match(self, exempt: DigestTable) -> None:
        """Find the suspects, after both sides were read."""
        ours, theirs = self.source.table, self.target.table
        self.source_keys, self.target_keys = (each.table.count + len(each.deferred) for each in self.sides)
        self.large = self.source.large | self.target.large
        if any(PROTECTION in each.reader.extras.omitted for each in self.sides):
            self.compares_protection = False  # `differences` says so
        for each in self.sides:
            clocks = [part.clock for part in each.parts]
            each.leads_ms = [clock.offset_ms - min(self.clocks).offset_ms if clock else 0 for clock in clocks]
        older, newer = sorted(self.sides, key=lambda each: (each.is_live, max(each.reader.taken_ms)))
        if self.ttl != "keep" and not older.is_live:
            self.estimate_shifts(older, newer)
        our_leads_ms, their_leads_ms = (
            each.leads_ms if self.ttl == "shift" else [0] * len(each.leads_ms) for each in self.sides
        )
        with self.progress.showing("matching", ours.count + theirs.count, "keys"):
            for join in ours.joins(theirs, exempt):
                found = join.mismatches(
                    our_leads_ms, their_leads_ms, -1 if self.ttl == "ignore" else CLOCK_TOLERANCE_MS
                )
                self.suspects.add_all((each[:2], each[2:]) for each in found)
                self.progress.advance(join.count)
        self.suspect(self.source.deferred | self.target.deferred)
        ours.close()
        theirs.close()

    def estimate_shifts(self, stored: SideReader, other: SideReader) -> None:
        """Find out by how much a restore of the stored side has postponed the expiry times on the other side."""
        samples: list[list[int]] = [[] for _ in stored.parts]
        with closing(stored.table.joins(other.table)) as joins:
            for join in joins:
                join.sample_shifts(samples, other.leads_ms, SHIFT_SAMPLES)
                if min(map(len, samples)) >= SHIFT_SAMPLES:
                    break
        medians = [statistics.median_low(deltas) for deltas in samples if deltas]
        stored.is_shift_unknown = not medians and not is_later_state(other, stored)
        for part, deltas in enumerate(samples):
            shift_ms = statistics.median_low(deltas or medians or [0])
            taken_ms = stored.reader.taken_ms[part]
            age_ms = self.moment_ms() - taken_ms  # negative if the other side's clock is behind
            limit_ms = age_ms + stored.parts[part].growth_ms
            if taken_ms and (0 if age_ms >= 0 else -taken_ms) < shift_ms <= limit_ms:
                stored.leads_ms[part] = -shift_ms
        self.shift_ms = max(stored.leads_ms, key=abs) * (-1 if stored is self.source else 1)

    def verdict(self, suspect: Suspect, at_ms: int) -> Loss | None:
        """How a key differs at a time; None if it does not."""
        source, target = suspect.source, suspect.target
        if source is None:
            is_absent = target is None or self.target.has_expired(target, suspect.target_part, at_ms)
            return None if is_absent else EXTRA
        if target is None:
            return None if self.source.has_expired(source, suspect.part, at_ms) else MISSING
        if source.kind != target.kind:
            return OTHER_TYPE
        if not source.has_value_of(target, at_ms, CLOCK_TOLERANCE_MS):
            is_minor = source.kind == KIND_STREAM and source.content == target.content
            return OTHER_BOOKKEEPING if is_minor else OTHER_VALUE
        later_ms = target.expire_at_ms - source.expire_at_ms
        if self.ttl != "ignore" and abs(later_ms) > CLOCK_TOLERANCE_MS:
            shift_ms = self.target.leads_ms[suspect.target_part] - self.source.leads_ms[suspect.part]
            if self.ttl != "shift" or abs(later_ms - shift_ms) > CLOCK_TOLERANCE_MS:
                return OTHER_EXPIRY
        return (
            OTHER_PROTECTION
            if self.compares_protection and source.is_protected != target.is_protected
            else None
        )

    def recheck(self, rounds: int, after_first: Callable[[], None] = lambda: None) -> None:
        """Reread the suspects up to `rounds` times, and keep only those that differ every time.

        `after_first` may drop or conclude suspects, once the first round has shown which of them are changing.
        """
        left = self.sift(False)
        for attempt in range(rounds if self.source.router or self.target.router else 0):
            if left <= len(self.concluded):
                return
            runtime.sleep(FIRST_PAUSE_S * min(2**attempt - 1, 10))
            left = self.sift(True)
            if left and not attempt:
                after_first()
                left = self.suspects.count()

    def slow_keys(self) -> set[Name]:
        """The keys that may take seconds to read."""
        return self.large | self.source.undumped | self.target.undumped

    def suspect(self, names: Iterable[Name]) -> None:
        """Add these keys to the suspects, so that they are read again."""
        self.suspects.add_all((name, Suspect(None, None).record()) for name in names)

    def drop_if_equal(self, name: Name, source: Digest | None, target: Digest | None) -> None:
        """For a suspect that the caller has read again."""
        suspect = Suspect.of_record(self.suspects.pop(name))
        suspect.source, suspect.target = source, target
        if self.verdict(suspect, self.moment_ms()):
            self.suspects.add(name, suspect.record())

    def conclude(self, name: Name, source: Digest, target: Digest) -> None:
        """For a suspect whose values are known at one replication offset. If they differ, it is not read again."""
        suspect = Suspect.of_record(self.suspects.pop(name))
        suspect.source, suspect.target, suspect.is_changing = source, target, False
        if self.verdict(suspect, self.moment_ms()):
            self.suspects.add(name, suspect.record())
            self.concluded.add(name)

    def sift(self, reads_again: bool, with_large: bool = True) -> int:
        """Drop the suspects that are equal. Returns how many are left. Without `with_large`, large ones stay unread."""
        left = 0
        old, self.suspects = self.suspects, KeyTable()
        readers = [KeyReader(side.router) if side.router else None for side in self.sides]
        for reader in filter(None, readers):
            reader.sizes.warns = False  # the first pass has shown which keys are large
        slow = self.slow_keys()
        title = "rechecking" if reads_again else "checking differences"
        with old, self.progress.showing(title, old.count(), "keys"):
            for records in old.batches():
                batch = {name: Suspect.of_record(record) for name, record in records.items()}
                large = batch.keys() & slow
                if reads_again:
                    self.read_again({name: batch[name] for name in batch if name not in large}, *readers)
                    if with_large and (unsure := sorted(large - self.concluded)):
                        self.read_large_again({name: batch[name] for name in unsure}, *readers)
                at_ms, differing = self.moment_ms(), []
                for name, suspect in batch.items():
                    if (name in large and not with_large) or self.verdict(suspect, at_ms):
                        differing.append((name, suspect.record()))
                    elif reads_again:
                        self.concluded.discard(name)  # the fields that differed have expired
                        self.settled += 1
                    else:
                        self.expired += suspect.source is None or suspect.target is None
                self.suspects.add_all(differing)
                left += len(differing)
                self.progress.advance(len(batch))
        return left

    def read_again(
        self, batch: dict[Name, Suspect], source: KeyReader | None, target: KeyReader | None
    ) -> None:
        if source:
            names = list(map(self.scope.in_source, batch))
            for suspect, (_, entry) in zip(batch.values(), source.read(names), strict=True):
                before, suspect.source = suspect.source, digest_again(suspect.source, entry, source)
                suspect.is_changing = has_changed(before, suspect.source)
        if target:
            for name, entry in target.read(list(batch)):
                suspect = batch[name]
                before, suspect.target = suspect.target, digest_again(suspect.target, entry, target)
                if not source:
                    suspect.is_changing = has_changed(before, suspect.target)

    def read_large_again(
        self, batch: dict[Name, Suspect], source: KeyReader | None, target: KeyReader | None
    ) -> None:
        """Reading takes seconds, so both sides are read at once: a key that changes meanwhile could not be equal."""

        def read(reader: KeyReader) -> None:
            names = {self.scope.in_source(n) if reader is source else n: each for n, each in batch.items()}
            for name, entry in reader.read_large(reader.sizes.of_large(list(names))):
                suspect = names[name]
                before = suspect.source if reader is source else suspect.target
                after = digest_again(before, entry, reader)
                del entry
                if reader is source:
                    suspect.source = after
                else:
                    suspect.target = after
                if reader is (source or target):
                    suspect.is_changing = has_changed(before, after)

        in_parallel(read, [reader for reader in (source, target) if reader])

    def differing_keys(self) -> Iterator[tuple[Name, Loss]]:
        self.maybe_expired = 0
        for batch in self.suspects.batches():
            at_ms = self.moment_ms()
            for name, record in batch.items():
                suspect = Suspect.of_record(record)
                if what := self.verdict(suspect, at_ms):
                    if what in (MISSING, EXTRA) and (digest := suspect.source or suspect.target):
                        side = self.source if what == MISSING else self.target
                        self.maybe_expired += side.is_shift_unknown and 0 <= digest.ends_ms() <= at_ms
                    yield name, CHANGING if suspect.is_changing else what

    def key_differences(self, on_key: OnKey | None = None) -> Losses:
        found = Losses()
        for name, what in self.differing_keys():
            found.add(what, label(*name))
            if on_key is not None:
                on_key(name, what)
        return found

    def differences(self, with_opaque: bool = True, on_key: OnKey | None = None) -> Losses:
        """All differences. Libraries and module data count only if whole data sets are compared."""
        found = self.key_differences(on_key)
        for side in self.sides:
            found.counts.update(side.reader.tally.losses.counts)
            found.examples.update(side.reader.tally.losses.examples)
        if not self.scope.is_whole():
            return found
        for name in self.differing_libraries():
            found.add(OTHER_LIBRARY, name)
        ours, theirs = self.source.reader.extras, self.target.reader.extras
        wanted, held = ours.definitions(), theirs.definitions()
        for name in sorted(wanted.keys() | held.keys()):
            if wanted.get(name) != held.get(name):
                found.add(OTHER_MODULE_DATA, name)
        if with_opaque:
            for module in sorted({module for module, _ in ours.opaque() ^ theirs.opaque()}):
                found.add(OTHER_MODULE_DATA, module)
            # The compaction rules of time series are never compared.
            for omitted in sorted((ours.omitted | theirs.omitted) - {RULES}):
                found.add(NOT_COMPARED, omitted)
        return found

    def differing_libraries(self) -> list[bytes]:
        """The names of the function libraries that differ. Every primary of a live side must have each library."""
        nodes: list[set[bytes]] = []
        for side in self.sides:
            nodes.append(set(side.reader.extras.libraries.values()))
            if side.router and side.router.is_cluster() and side.reader.extras.libraries:
                nodes += map(set, side.router.on_primaries(libraries_of).values())
        return sorted({library_name(code) for codes in nodes for code in nodes[0] ^ codes})

    def close(self) -> None:
        self.source.close()
        self.target.close()
        self.suspects.close()

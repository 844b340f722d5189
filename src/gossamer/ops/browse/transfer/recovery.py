"""Compares the keys of a pattern between a backup and a live system, and restores chosen ones.

The rules are those of `gossamer compare`: its digest, its tolerance for expiry times, and no regard for hash fields
that have expired. Large values are compared piece by piece, because DUMP would block the server. A restore never
deletes a key, and replaces one only if that was asked for and it still has the version (versions.py) that was compared.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Any, Final

from gossamer.ops.browse.editing.transactions import Commands, Transaction
from gossamer.ops.browse.editing.versions import key_versions, lengths_of, query, small_sizes
from gossamer.ops.browse.elements import LENGTH_COMMANDS
from gossamer.ops.browse.jobs import Job
from gossamer.ops.browse.scans.key_scan import PAGE_ROWS, key_document
from gossamer.ops.browse.scans.name_search import NameSearch
from gossamer.ops.browse.scans.walk import KeyWalk
from gossamer.ops.browse.source import (
    DataSource,
    Key,
    SourceRouter,
    checked,
    databases_if_allowed,
)
from gossamer.ops.browse.text import BrowseError, Document, escape, literal_of
from gossamer.ops.browse.transfer.differences import NotComparable, differences
from gossamer.ops.browse.transfer.problems import problem_lines
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.data.dataset import TIME_MAX_MS, KeyTally, Name, label
from gossamer.ops.data.digest import digest_of, same_value
from gossamer.ops.data.key_reader import KeyReader
from gossamer.ops.data.key_table import TemporaryDatabase
from gossamer.ops.data.router import Interrupted, NoDatabase, Request
from gossamer.ops.data.server_clock import CLOCK_TOLERANCE_MS
from gossamer.ops.data.server_info import expiring_hashes
from gossamer.ops.data.writer import LOST_EXISTING, KeyWriter
from gossamer.rdb.loss import Loss
from gossamer.rdb.transfer.entries import Entry
from gossamer.resp.reply_reader import ErrorReply

# The verdicts. EXPIRED: missing, but its TTL has run out since the backup. TTL: only the expiry differs.
SAME, MISSING, EXPIRED, CHANGED, TTL, ADDED, UNKNOWN = (
    "same missing expired changed ttl added unknown".split()
)
DENIED: Final = "denied"
RESTORABLE: Final = (MISSING, EXPIRED, CHANGED, TTL, UNKNOWN)
BATCH_KEYS: Final = 200
STEP_KEYS: Final = 100  # for the scan rate, one step through a large value counts as this many keys
KEPT: Final = "not restored because of a change since the comparison"

Batch = tuple[
    dict[Name, str], str
]  # keys with the live versions that were compared, and their common verdict


def small_keys(router: SourceRouter, db_index: int, kinds: dict[bytes, str]) -> list[bytes]:
    """The keys that DUMP serializes quickly."""
    return list(small_sizes(router, db_index, kinds, lengths_of(router, db_index, kinds)))


class Comparison(Job):
    def __init__(self, backup: DataSource, live: DataSource, search: NameSearch, db_index: int) -> None:
        super().__init__()
        self.backup, self.live = SourceRouter(backup), SourceRouter(live)
        self.search, self.db_index = search, db_index
        self.walks = [KeyWalk(router, self, search.pattern, db_index) for router in (self.backup, self.live)]
        self.lock = runtime.new_lock()
        self.database = TemporaryDatabase(
            "CREATE TABLE keys (key, db, verdict, type, version, PRIMARY KEY (key, db)) WITHOUT ROWID;"
            f"CREATE INDEX differing ON keys (verdict, key, db) WHERE verdict != '{SAME}'",
        )
        self.counts: Counter[str] = Counter()

    def work(self) -> None:
        with self.backup, self.live:
            names = [name for name in map(literal_of, self.search.globs) if name is not None]
            if len(names) == len(self.search.globs) and (databases := self.databases()):
                for db_index in databases:
                    self.compare(db_index, names)
                return
            for walk in self.walks:
                for _, db_index, keys in walk.batches():
                    self.compare(db_index, self.search.narrowed(keys))

    def databases(self) -> set[int]:
        """The databases in which to look for one key."""
        if self.db_index >= 0:
            return {self.db_index}
        found: set[int] = set()
        for router in (self.backup, self.live):
            for counts in router.on_primaries(lambda link: databases_if_allowed(link.open())).values():
                found.update([router.target.database] if counts is None else counts)
        return found

    def compare(self, db_index: int, keys: list[bytes]) -> None:
        seen = "SELECT 1 FROM keys WHERE key = ? AND db = ?"
        with self.lock:
            keys = [
                k for k in dict.fromkeys(keys) if not self.database.execute(seen, (k, db_index)).fetchone()
            ]
        rows = [(key, db_index, verdict, kind) for key, verdict, kind in self.verdicts(db_index, keys)]
        replaceable = [row[0] for row in rows if row[2] in (CHANGED, TTL, UNKNOWN)]
        versions = key_versions(self.live, db_index, replaceable) if self.live.source.is_writable() else {}
        with self.lock:
            self.database.executemany(
                "INSERT INTO keys VALUES (?, ?, ?, ?, ?)", [(*row, versions.get(row[0], "")) for row in rows]
            )
            self.counts.update(row[2] for row in rows)

    def verdicts(self, db_index: int, keys: list[bytes]) -> Iterator[tuple[bytes, str, str]]:
        ours = query(self.backup, db_index, {key: ("TYPE", key) for key in keys})
        try:
            theirs = query(self.live, db_index, {key: ("TYPE", key) for key in keys})
        except NoDatabase as error:
            self.walks[1].note(f"Keys of the backup count as missing: {error}")
            theirs = dict.fromkeys(keys, b"none")
        on_both: dict[bytes, str] = {}
        missing: dict[bytes, str] = {}
        for key in keys:
            backup_kind, live_kind = ours[key], theirs[key]
            if isinstance(live_kind, ErrorReply):
                if live_kind.code() != b"NOPERM":
                    raise Refused(self.live.owner_of(key), live_kind)
                yield key, DENIED, ""
            elif backup_kind == b"none":
                yield from [(key, ADDED, live_kind.decode("latin-1"))] * (live_kind != b"none")
            elif live_kind in (b"none", backup_kind):
                (missing if live_kind == b"none" else on_both)[key] = backup_kind.decode("latin-1")
            else:
                yield key, CHANGED, backup_kind.decode("latin-1")
        for key, ttl_ms in query(self.backup, db_index, {key: ("PTTL", key) for key in missing}).items():
            yield key, EXPIRED if 0 <= ttl_ms <= self.age_ms(key) else MISSING, missing[key]
        small = small_keys(self.live, db_index, on_both)
        small = small_keys(self.backup, db_index, {key: on_both[key] for key in small})
        names = [(db_index, key) for key in small]
        for (name, saved), (_, present) in zip(
            KeyReader(self.backup).read(names), KeyReader(self.live).read(names), strict=True
        ):
            if saved is not None:
                yield name[1], self.small_verdict(saved, present), on_both.pop(name[1])
        for key, kind in on_both.items():
            yield key, self.large_verdict(db_index, key, kind), kind

    def age_ms(self, key: bytes) -> int:
        """The backup's age, by the clock of the key's node."""
        return self.live.now_ms(key) - self.backup.source.now_ms()

    def moment_ms(self, key: bytes) -> int:
        """The time of the comparison. A hash field that expires by then may be absent from either side."""
        return self.live.now_ms(key) + CLOCK_TOLERANCE_MS

    def expiry_verdict(self, key: bytes, saved_ms: int, present_ms: int) -> str:
        """Compare two expiry times; -1: never. A restore postpones the time by up to the backup's age."""
        if saved_ms < 0 or present_ms < 0:
            return SAME if saved_ms == present_ms else TTL
        least_ms, most_ms = sorted((0, self.age_ms(key)))
        is_same = least_ms - CLOCK_TOLERANCE_MS <= present_ms - saved_ms <= most_ms + CLOCK_TOLERANCE_MS
        return SAME if is_same else TTL

    def small_verdict(self, saved: Entry, present: Entry | None) -> str:
        if present is None:
            return MISSING
        if not same_value(saved, present, self.moment_ms(saved.key), CLOCK_TOLERANCE_MS):
            return CHANGED
        return self.expiry_verdict(saved.key, saved.expire_at_ms, present.expire_at_ms)

    def large_verdict(self, db_index: int, name: bytes, kind: str) -> str:
        with self.backup.source.key(db_index, name) as backup, self.live.source.key(db_index, name) as live:
            length = LENGTH_COMMANDS.get(kind)
            lost = backup.call(length) - live.call(length) if length else 0
            if lost < 0 or (lost and not (kind == "hash" and has_expiring_fields(self.backup))):
                return CHANGED
            try:
                for difference in differences(backup, live, kind, self.moment_ms(name)):
                    if difference is not None:
                        return CHANGED
                    self.pause(self.live.source.scan_delay_s(STEP_KEYS))
            except NotComparable:
                return CHANGED if lost else UNKNOWN
            if kind == "stream" and group_positions(backup) != group_positions(live):
                return CHANGED
            saved_ms = expiry_of(backup, self.backup.source.now_ms())
            return self.expiry_verdict(name, saved_ms, expiry_of(live, self.live.now_ms(name)))

    def rows(self, verdict: str, start: tuple[bytes, int], limit: int) -> list[Any]:
        select = (
            f"SELECT key, db, type, version FROM keys WHERE verdict != '{SAME}' AND verdict = ? "
            "AND (key, db) >= (?, ?) ORDER BY key, db LIMIT ?"
        )
        with self.lock:
            return self.database.execute(select, (verdict, *start, limit)).fetchall()

    def listing(self, verdicts: Sequence[str], start: tuple[bytes, int]) -> Document:
        shown = [verdict for verdict in verdicts if verdict != DENIED]
        rows: list[Any] = sorted(
            (*row, verdict) for verdict in shown for row in self.rows(verdict, start, PAGE_ROWS + 1)
        )
        return {
            "rows": [
                {**key_document(key, db, kind), "verdict": verdict}
                for key, db, kind, _, verdict in rows[:PAGE_ROWS]
            ],
            "next": [escape(rows[PAGE_ROWS][0]), rows[PAGE_ROWS][1]] if len(rows) > PAGE_ROWS else None,
        }

    def batches(self, verdicts: Sequence[str]) -> Iterator[Batch]:
        """The keys that have one of the verdicts, in batches of one verdict."""
        for verdict in verdicts:
            start = (b"", 0)
            while rows := self.rows(verdict, start, BATCH_KEYS):
                yield {(db, key): version for key, db, _, version in rows}, verdict
                start = (rows[-1][0], rows[-1][1] + 1)

    def status(self) -> Document:
        status = super().status()
        backup, live = (walk.status() for walk in self.walks)
        with self.lock:
            counts = dict(self.counts)
        return {
            **status,
            **live,
            "total": backup["total"] + (live["total"] or backup["total"]),
            "examined": backup["examined"] + live["examined"],
            "counts": counts,
        }


def group_positions(key: Key) -> list[Any]:
    """The name, consumer count, pending count and last id of each group of a stream."""
    return sorted(group[1:8:2] for group in key.call("XINFO GROUPS"))


def has_expiring_fields(backup: SourceRouter) -> bool:
    return expiring_hashes(info_of(backup.link(backup.addresses[0]), "keyspace")) != 0


def expiry_of(key: Key, now_ms: int) -> int:
    ttl_ms: int = key.call("PTTL")
    return -1 if ttl_ms < 0 else min(now_ms + ttl_ms, TIME_MAX_MS)


def unchanged(live: SourceRouter, db_index: int, keys: list[bytes], versions: dict[Name, str]) -> list[bytes]:
    """The keys that still have their version. An empty version stands for any."""
    present = key_versions(live, db_index, [key for key in keys if versions[db_index, key]])
    return [key for key in keys if present.get(key, "") == versions[db_index, key]]


class CheckingRouter(SourceRouter):
    """For a `KeyWriter`: the command that replaces a key runs in a transaction that checks the key's version.

    For a key that has changed, the writer gets the reply that the command gives when it may not replace a key.
    """

    REFUSALS: Final = {b"RESTORE": ErrorReply(b"BUSYKEY"), b"RENAME": 0}

    def __init__(self, live: SourceRouter) -> None:
        super().__init__(live.source)
        self.live = live
        self.versions: dict[Name, str] = {}

    def run(self, requests: Sequence[Request], is_repeatable: bool = True) -> None:
        if not requests or requests[0].commands[0][0] not in self.REFUSALS:
            super().run(requests, is_repeatable)
            return
        db_index, by_key = requests[0].db_index, {request.key: request for request in requests}

        def plan(keys: list[bytes]) -> dict[bytes, Commands]:
            return {k: list(by_key[k].commands) for k in unchanged(self.live, db_index, keys, self.versions)}

        try:
            replies = Transaction(self.live, db_index, plan, insists=True).run(list(by_key))
        except Unreachable as error:
            raise Interrupted(str(error)) from None  # the writer then sends a large value in pieces
        refusal = self.REFUSALS[requests[0].commands[0][0]]
        for key, request in by_key.items():
            request.replies = replies.get(key, [refusal])


class CheckingWriter(KeyWriter):
    def submit(self, entries: list[Entry]) -> None:
        self.write_each(entries)  # the pipelined path bypasses `CheckingRouter.run`


@dataclass(eq=False)
class Restore(Job):
    """Copies keys from the backup, with their remaining TTL at backup time, and checks that they arrived.

    Each batch has the verdict that the user saw, which limits the change. A key that was missing and has been created
    since is kept, and one that differed only in its TTL keeps its value. Any other key that has changed since the
    comparison is kept too, unless `confirmed`.
    """

    pauses_unwatched = False  # it continues when no browser page polls it

    backup: DataSource
    live: DataSource
    batches: Iterable[Batch]
    total: int
    on_end: Callable[[], None]
    confirmed: bool = False

    def __post_init__(self) -> None:
        super().__init__()
        self.live.check_writable()
        self.done = 0
        self.tally = KeyTally()
        self.problems: list[str] = []

    def work(self) -> None:
        try:
            with (
                self.live.changing(),
                SourceRouter(self.backup) as backup,
                self.new_router(self.live) as live,
                CheckingRouter(live) as checking,
            ):
                for versions, verdict in self.batches:
                    names = sorted(versions)
                    checking.versions = dict.fromkeys(names, "") if self.confirmed else versions
                    if verdict == TTL:
                        for db_index, group in groupby(names, lambda name: name[0]):
                            self.copy_ttls(backup, checking, db_index, [key for _, key in group])
                    elif verdict in (MISSING, EXPIRED):
                        self.copy(backup, live, names, replaces=False)
                    else:
                        self.copy(backup, live if self.confirmed else checking, names, replaces=True)
                    self.done += len(names)
                    self.pause(self.live.scan_delay_s(4 * len(names)))
        finally:
            self.problems = problem_lines(self.tally, KEPT)
            self.on_end()

    def copy_ttls(
        self, backup: SourceRouter, checking: CheckingRouter, db_index: int, keys: list[bytes]
    ) -> None:
        live = checking.live
        commands: dict[bytes, Commands] = {}
        for key, reply in query(backup, db_index, {key: ("PTTL", key) for key in keys}).items():
            (ttl_ms,) = checked(backup.owner_of(key), [reply])
            commands[key] = [("PTTL", key), ("PERSIST", key) if ttl_ms < 0 else ("PEXPIRE", key, ttl_ms)]

        def plan(watched: list[bytes]) -> dict[bytes, Commands]:
            return {key: commands[key] for key in unchanged(live, db_index, watched, checking.versions)}

        transaction = Transaction(live, db_index, plan, insists=True)
        replies = transaction.run_unwatched(keys) if self.confirmed else transaction.run(keys)
        for key in keys:
            if key not in replies:
                self.tally.losses.add(LOST_EXISTING, label(db_index, key))
            elif checked(live.owner_of(key), replies[key])[0] == -2:
                self.tally.losses.add(Loss("keys that are gone since the comparison; compare again"), key)
            else:
                self.tally.written += 1

    def copy(self, backup: SourceRouter, live: SourceRouter, names: list[Name], replaces: bool) -> None:
        stored: dict[Name, int] = {}

        def record(entries: list[Entry]) -> None:
            stored.update({(entry.db_index, entry.key): entry.expire_at_ms for entry in entries})

        writer_class = CheckingWriter if isinstance(live, CheckingRouter) else KeyWriter
        writer = writer_class(live, self.tally, replaces, record)
        for name, entry in KeyReader(backup, self.tally).read(names):
            if entry is None:
                raise BrowseError(f"The backup has no key {escape(name[1])}.")
            if any(at_ms <= live.now_ms(name[1]) for at_ms in digest_of(entry).fields.values()):
                self.tally.notes.add(
                    Loss("hashes without the fields that have expired since the backup"), entry.key
                )
            if entry.expire_at_ms >= 0:
                entry.expire_at_ms = min(
                    int(entry.expire_at_ms) + live.now_ms(name[1]) - self.backup.now_ms(), TIME_MAX_MS
                )
            writer.add(entry)
        writer.flush()
        for name in KeyReader(live).absent(list(stored)) if stored else ():
            if not 0 <= stored[name] <= live.now_ms(name[1]):
                self.tally.losses.add(Loss("keys that were gone right after they were written"), name[1])

    def status(self) -> Document:
        return {
            **super().status(),
            "total": self.total,
            "examined": self.done,
            "restored": self.tally.written + self.tally.identical,
            "problems": self.problems,
        }

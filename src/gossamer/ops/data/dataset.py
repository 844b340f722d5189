"""The data set model that the tools share, and the counters (`KeyTally`) with which a job accounts for every key.

A data set is every key of every database, with its expiry time and those of its fields, the function
libraries, and the data that modules keep outside keys. It consists of parts, one for each shard or file. Each
part is read as an RDB stream, whether it comes from a file, a backup, replication or SCAN.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import TYPE_CHECKING, Final

from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.discovery import SLOTS
from gossamer.ops.common.errors import DataError as DataError
from gossamer.ops.common.key_names import name_text
from gossamer.ops.common.readable import Readable

if TYPE_CHECKING:
    from gossamer.ops.common.progress import Progress
    from gossamer.ops.data.server_clock import ServerClock
    from gossamer.rdb.loss import Loss
    from gossamer.rdb.transfer.conversion import Losses
    from gossamer.rdb.transfer.entry_batches import KeySelection

MARKER: Final = b"gossamer:restore:unfinished"  # marks a target that a job is writing to; not copied
PARTIAL_PREFIX: Final = b"gossamer:restore:partial:"  # a large value that is being assembled
STANDBY_PREFIX: Final = b"gossamer:standby:{"  # the records of `gossamer standby`; not copied
ANCHOR_KEY: Final = STANDBY_PREFIX + b"265b}"  # the one in slot 0
AUX_OMITTED: Final = b"gossamer-omitted"  # an RDB aux field: something that SCAN could not read
SHOWN_BYTES: Final = 120
TIME_MAX_MS: Final = (1 << 63) - 1

Name = tuple[int, bytes]  # database and key
Slots = Sequence[Sequence[int]]
PrintLine = Callable[[str], None]


def temporary_file_error(verb: str, error: Exception) -> DataError:
    return DataError(f"cannot {verb} a temporary file (TMPDIR sets the directory): {error}")


@dataclass
class Part:
    """One snapshot of a data set."""

    name: str
    size_bytes: int  # -1: unknown
    taken_ms: int  # 0: use the time in the file
    opener: Callable[[], Readable]
    is_live: bool = False  # each reading gives a new snapshot
    is_repeatable: bool = True  # false for a pipe
    slots: Slots | None = None  # first and last slot of each range, for a cluster shard
    covered_slots: Slots | None = None  # for a file of one shard: its slots, according to the files beside it
    importing: set[int] = field(default_factory=set)  # slots whose keys may be incomplete copies here
    keys: dict[int, int] | None = None  # the keys it must have in each database, if that is known
    databases: set[int] | None = None  # the databases known to have keys before the part is read
    earlier_databases: frozenset[int] = frozenset()  # those that have keys in its store's other backups
    is_detached: bool = False  # a live replica whose link to its primary is down
    missing: str = ""  # for a part rebuilt from a backup's recorded writes: the evidence that it lacks keys
    surplus: str = ""  # likewise, the evidence that it has extra keys, e.g. from a writable replica
    has_repeats: bool = False  # SCAN may have returned a key twice
    key_estimate: int = -1  # for the progress of a part whose size is unknown; opening may set it
    progress: Progress | None = None  # set by the reader, for an opener that takes long
    shares_definitions: bool = False  # its search indexes and dictionaries are those of its whole cluster
    clock: ServerClock | None = None  # of a live part's server
    clock_lead_ms: int = 0  # how far the server's clock was ahead of the one that gave `taken_ms`
    identifiers: frozenset[str] = frozenset()  # the run ID and replication ID of its server, as in a manifest
    system_ids: list[str] = field(default_factory=list)  # of a live part; see topology/system_ids.py
    expired_keys: int | None = None  # how many keys a live part's server has ever expired, if it tells
    uncompressed_bytes: int = (
        0  # the memory that a live part's data needs elsewhere, if its server compresses
    )
    large_keys: dict[Name, int] = field(
        default_factory=dict
    )  # see `ScanSnapshot.large`; known once it is read
    deferred_keys: set[Name] = field(
        default_factory=set
    )  # those of them that were left out; see `LargeValues`
    state: dict[str, object] | None = None  # for a part from a store: see backup/resumption.py
    growth_ms: int = 0  # for the end of an archive: how much earlier it may have ended when it was restored


@dataclass(frozen=True)
class Scope:
    """Which keys a job covers, and their database in the target."""

    patterns: tuple[bytes, ...] = ()  # as for KEYS; none: all keys
    db: int = -1  # -1: all databases
    into_db: int = -1  # -1: the same database
    slots: int = 0  # a bit for each hash slot to which the patterns apply; 0: all slots

    def is_whole(self) -> bool:
        return self == Scope()

    def covers_db(self, db_index: int) -> bool:
        return self.db in (-1, db_index)

    @cached_property
    def selection(self) -> KeySelection:
        from gossamer.rdb.transfer.entry_batches import (
            KeySelection,
        )  # imported late, so that `gossamer cluster join` loads no value types

        patterns = [] if b"*" in self.patterns else list(self.patterns)  # KEYS * also lists the empty name
        marks = bytes(self.slots >> slot & 1 for slot in range(SLOTS)) if self.slots else b""
        return KeySelection(patterns, self.db, MARKER, [PARTIAL_PREFIX, STANDBY_PREFIX], marks)

    def covers(self, db_index: int, key: bytes) -> bool:
        return self.selection.covers(db_index, key)

    def target_db(self, db_index: int) -> int:
        return db_index if self.into_db < 0 else self.into_db

    def source_db(self, db_index: int) -> int:
        return db_index if self.db < 0 else self.db

    def for_one_database(self, databases: Iterable[int]) -> Scope:
        """If only the target's database is chosen, choose the source's too. Raises DataError if it has several."""
        if self.into_db < 0 or self.db >= 0:
            return self
        found = sorted(databases) or [0]
        if len(found) > 1:
            raise DataError(
                f"the target is database {self.into_db}, but the source has databases {', '.join(map(str, found))}: "
                "choose one with --db, or name no database for the target"
            )
        return replace(self, db=found[0])

    def in_source(self, name: Name) -> Name:
        return self.source_db(name[0]), name[1]

    def in_target(self) -> Scope:
        """The same keys, as the target has them."""
        return replace(self, db=self.target_db(self.db), into_db=-1)


class KeyTally:
    """Counts a job's keys by outcome (written, expired, rejected ...), and collects its losses and notes."""

    def __init__(self) -> None:
        from gossamer.rdb.transfer.conversion import (
            Losses,  # late, so that `cluster join` loads no value types
        )

        self.read = 0
        self.filtered = 0
        self.duplicates = 0
        self.expired = 0
        self.written = 0
        self.identical = 0  # the target already had the same value
        self.existing = 0  # the target has another value, which was kept
        self.rejected = 0  # the target cannot hold them
        self.deleted = 0  # keys that only the target had
        self.held = -1  # all keys of the target afterwards; -1 if not counted
        self.saved_files: list[str] = []  # have the target's old values; to be restored in this order
        self.conflict_files: list[str] = []  # have the source's values of the keys that count as `existing`
        self.losses = Losses()  # what did not reach the target; unlike notes, these fail the job
        self.notes = Losses()

    def outcomes(self) -> dict[str, int]:
        return {
            "written": self.written,
            "already present": self.identical,
            "expired": self.expired,
            "filtered out": self.filtered,
            "duplicates": self.duplicates,
            "in conflict": self.existing,
            "rejected": self.rejected,
        }

    def check_balance(self) -> None:
        if self.read != sum(self.outcomes().values()):
            raise DataError(f"the key counts do not add up: {self}")

    def __str__(self) -> str:
        return self.summary(is_planned=False)

    def summary(self, is_planned: bool) -> str:
        counts = self.outcomes()
        if is_planned:
            counts = {"would be written": counts.pop("written"), **counts}
        outcomes = ", ".join(
            number_of(count, what.removesuffix("s"), what) for what, count in counts.items() if count
        )
        held = f"; the target now holds {self.held}" if self.held >= 0 else ""
        return f"{number_of(self.read, 'key')} read{': ' if outcomes else ''}{outcomes}{held}"


def is_standby_record(key: bytes) -> bool:
    return key.startswith(STANDBY_PREFIX)


def key_text(key: bytes) -> str:
    return name_text(key[:SHOWN_BYTES]) + "..." * (len(key) > SHOWN_BYTES) or '""'


def label(db_index: int, key: bytes) -> bytes:
    """A key for a list of losses, with its database unless that is 0."""
    return b"(db %d) %b" % (db_index, key) if db_index else key


def in_order(losses: Losses) -> list[tuple[Loss, int]]:
    """Each loss with its count, in the order in which they are shown."""
    return sorted(losses.counts.items(), key=lambda item: str(item[0]))


def loss_lines(losses: Losses, wording: Mapping[Loss, str] | None = None) -> Iterator[str]:
    """A line for each kind of loss, with its first keys. `wording` replaces the descriptions that it has.

    The descriptions are plural, so one key has no count.
    """
    for what, count in in_order(losses):
        examples = losses.examples[what]
        description = (wording or {}).get(what) or str(what)
        head = description if count == 1 else f"{count} {description}"
        yield f"{head}: {', '.join(map(key_text, examples))}{' ...' if count > len(examples) else ''}"


def loss_documents(losses: Losses) -> list[dict[str, object]]:
    """The same for JSON, which has its own escapes."""

    def example(key: bytes) -> str:
        text = key[:SHOWN_BYTES].decode("utf-8", "backslashreplace")
        return f"{text}..." if len(key) > SHOWN_BYTES else text or '""'

    return [
        {"what": str(what), "count": count, "examples": list(map(example, losses.examples[what]))}
        for what, count in in_order(losses)
    ]


def library_name(code: bytes) -> bytes:
    """The name in the first line of a function library: `#!lua name=mylib`."""
    words = code.partition(b"\n")[0].split()
    return next((word[5:].strip(b"\"'") for word in words if word.lower().startswith(b"name=")), b"")


def now_ms() -> int:
    return int(runtime.unix_time() * 1000)

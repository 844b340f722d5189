"""Visits every key of a system by SCAN, at a bounded rate, through failovers and resharding.

A key that exists during the whole walk is yielded at least once; the caller removes duplicates. A cursor is valid only
in the process that issued it, so a shard starts again when its primary changes.
"""

from __future__ import annotations

import weakref
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

from gossamer.ops.browse.jobs import Job
from gossamer.ops.browse.source import SourceRouter, databases_if_allowed, info_if_allowed
from gossamer.ops.browse.text import BrowseError, Document
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, Refused, Unreachable, unless_denied
from gossamer.ops.common.discovery import discover
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.scanning import SlotsKeepMoving, passes
from gossamer.ops.common.targets import Address
from gossamer.ops.data.dataset import DataError, is_standby_record
from gossamer.ops.data.router import NoDatabase, is_transient
from gossamer.ops.data.shards import Layout

SCAN_COUNT: Final = 1000  # about a millisecond of a server's time
FIRST_COUNT: Final = 200
SERVER_SHARE: Final = 0.5  # the largest fraction of its time that a walk spends waiting for servers
RETRY_S: Final = 0.5
REPLY_TIMEOUT_S: Final = 5.0


@dataclass
class ShardCursor:
    """The position of the walk in one primary."""

    address: Address
    connection: Connection | None = None  # the connection on which `run_id` was last checked
    run_id: str | None = None
    databases: list[int] = field(default_factory=list)  # the databases still to scan
    cursor: bytes = b"0"
    total: int = 0
    examined: int = 0
    is_done: bool = False
    problem: str = ""


class KeyWalk:
    """One walk over the keys that match a pattern. `db_index` is -1 for all databases."""

    def __init__(self, router: SourceRouter, job: Job, pattern: bytes, db_index: int) -> None:
        self.router = router
        self.job: Job = weakref.proxy(job)  # without a cycle, a dropped job frees its files at once
        self.options: list[bytes] = [] if pattern == b"*" else [b"MATCH", pattern]
        self.db_index = db_index
        self.shards: list[ShardCursor] = []
        self.databases: set[int] = set()
        self.notes: list[str] = []
        self.busy_s = 0.0  # time spent waiting for servers since the last pause; the caller adds its own

    def batches(self) -> Iterator[tuple[Address, int, list[bytes]]]:
        """Keys with their node and database. Raises BrowseError if slots never stop moving."""
        self.router.refresh()
        try:
            for number in passes(self.layout):
                if number:
                    self.note("Slots moved during the scan, so all shards were scanned again.")
                    self.router.refresh()  # they may have moved to a new node
                self.shards = []
                yield from self.one_pass()
        except SlotsKeepMoving as error:
            raise BrowseError(str(error)) from None

    def layout(self) -> object:
        """A value that changes when keys move between shards."""
        source = self.router.source
        while self.router.is_cluster():
            try:
                return Layout(source.target, Connection).fingerprint()
            except Refused as error:
                if error.is_denial():
                    nodes = discover(source.target).nodes()
                    return sorted(node.slots for node in nodes if node.slots)
            except (Unreachable, DataError) as error:
                self.shards = [ShardCursor(source.target.seeds[0], problem=str(error))]
            self.job.wait(RETRY_S)
        return None

    def one_pass(self) -> Iterator[tuple[Address, int, list[bytes]]]:
        while True:
            known = {shard.address: shard for shard in self.shards}
            if known and set(known) != set(self.router.addresses):
                self.note("A primary changed during the scan, so its shard was scanned again.")
            self.shards = [known.get(each) or ShardCursor(each) for each in self.router.addresses]
            waiting = [shard for shard in self.shards if not shard.is_done]
            if not waiting:
                return
            for shard in waiting:
                started_s, self.busy_s = runtime.monotonic(), 0.0
                if step := self.try_step(shard):
                    yield shard.address, *step
                idle_s = started_s + self.busy_s / SERVER_SHARE - runtime.monotonic()
                (self.job.wait if shard.problem else self.job.pause)(max(idle_s, 0))
            if all(shard.problem for shard in waiting):
                self.job.wait(RETRY_S)
                self.router.refresh()
                for shard in waiting:
                    if shard.address in self.router.addresses and shard.address not in self.router.owners:
                        self.note(f"{shard.address} has no slots and does not answer, so it was skipped.")
                        shard.is_done, shard.problem, shard.total = True, "", 0

    def try_step(self, shard: ShardCursor) -> tuple[int, list[bytes]] | None:
        if shard.problem and any(not (each.problem or each.is_done) for each in self.shards):
            return None  # an unreachable node would delay the others
        try:
            step = self.step(shard)
        except (Unreachable, Refused) as error:
            if isinstance(error, Refused) and not is_transient(error.error):
                raise
            self.router.link(shard.address).close()
            shard.problem = str(error)
            return None
        shard.problem = ""
        return step

    def step(self, shard: ShardCursor) -> tuple[int, list[bytes]] | None:
        link = self.router.link(shard.address)
        if (connection := link.open()) is not shard.connection:
            connection.set_timeout(REPLY_TIMEOUT_S)
            self.identify(shard, connection)
        if not shard.databases:
            shard.is_done = True
            return None
        db_index = shard.databases[0]
        count = min(SCAN_COUNT if shard.examined else FIRST_COUNT, max(self.router.source.scan_rate // 10, 1))
        try:
            connection = link.select(db_index)
        except NoDatabase as error:
            if self.db_index >= 0:
                raise
            self.note(f"Not scanned: {error}")
            del shard.databases[0]
            return None
        started_s = runtime.monotonic()
        shard.cursor, keys = connection.scan(shard.cursor, *self.options, "COUNT", count)
        self.busy_s += runtime.monotonic() - started_s
        shard.examined += max(count, len(keys))
        if shard.cursor == b"0":
            del shard.databases[0]
        self.job.pause(self.router.source.scan_delay_s(len(keys) if shard.cursor == b"0" else count))
        keys = [key for key in keys if not is_standby_record(key)]
        return (db_index, keys) if keys else None

    def identify(self, shard: ShardCursor, connection: Connection) -> None:
        """After connecting: continue if it is the same process and still a primary, otherwise start again."""
        if ReplicationStatus(info_if_allowed(connection, "replication")).is_replica:
            raise Unreachable(shard.address, "it is no longer a primary")
        run_id = info_if_allowed(connection, "server").run_id
        if not run_id or run_id != shard.run_id:
            counts = databases_if_allowed(connection)
            if counts is None:
                counts = self.count_without_info(shard)
            self.databases.update(counts)
            shard.databases = sorted(each for each in counts if self.db_index in (-1, each))
            shard.total = sum(counts[each] for each in shard.databases)
            shard.cursor, shard.examined = b"0", 0
        shard.connection, shard.run_id = connection, run_id

    def count_without_info(self, shard: ShardCursor) -> dict[int, int]:
        db_index = self.db_index if self.db_index >= 0 else self.router.target.database
        if self.db_index < 0 and not self.router.is_cluster():
            self.note(
                f"This user may not run INFO, so only database {db_index} of {shard.address} was scanned."
            )
        with unless_denied():
            return {db_index: self.router.link(shard.address).select(db_index).call_integer("DBSIZE")}
        return {db_index: 0}

    def note(self, text: str) -> None:
        if text not in self.notes:
            self.notes.append(text)

    def status(self) -> Document:
        """The progress. It is an estimate, because SCAN does not report how many keys it examined."""
        shards = self.shards
        return {
            "total": sum(shard.total for shard in shards),
            "examined": sum(s.total if s.is_done else min(s.examined, s.total * 99 // 100) for s in shards),
            "waiting": [
                problem for problem in (*(each.problem for each in shards), self.router.problem) if problem
            ],
            "notes": list(self.notes),
            "databases": sorted(self.databases),
        }

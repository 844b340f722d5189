"""The marker: a key in the target that says that a live copy (live_copy.py) is writing there.

Its value changes twice a second, so a running copy can be told from an interrupted one. The value has eight lines:
the source, a time, the replication IDs and offsets that were copied (`source_guard.py`), the names of the target's
own libraries and indexes (`copy_leftovers.py`), the part of the target that the copy writes, the source's
database, a checkpoint (`copy_checkpoint.py`), and the IDs of both systems (`topology/system_ids.py`). Earlier releases
wrote fewer lines.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.targets import Target
from gossamer.ops.data.dataset import MARKER, DataError, Scope, key_text
from gossamer.ops.data.destination import InfoSnapshot
from gossamer.ops.data.replicated_writes import await_replicas
from gossamer.ops.data.router import SystemRouter
from gossamer.ops.topology.own_key import OwnKey
from gossamer.ops.topology.system_ids import may_be_other_system

HEARTBEAT_S: Final = 0.5
MISSED_HEARTBEATS: Final = 6
LINES: Final = 8
REMOVALS: Final = 3


class CopyMarker:
    """Reads and writes the marker key. It needs its own `router`, because the heartbeat runs in another thread."""

    def __init__(self, router: SystemRouter, scope: Scope, source: Target) -> None:
        self.router = router
        self.db_index = max(scope.db, 0)
        self.scope = scope  # in the target
        self.found_scope = scope  # that of an interrupted copy, if its marker records it
        self.text = f"copy of {source}".encode()
        self.found_record = b""  # the replication histories in an interrupted copy's marker
        self.own_names = b""
        self.source_db = self.found_source_db = -1  # all, or unknown
        self.checkpoint = b""  # that of an interrupted copy, until this one has its own
        self.systems: dict[str, list[str]] = {}  # likewise: the IDs of the source and of the target
        self.own_key = OwnKey(
            self.db_index, ["GET", MARKER], self.is_ours, scope.covers_db, scope.selection.covered_keys
        )
        self.is_removed = False
        self.ending = runtime.new_event()
        self.heartbeat = runtime.new_thread(target=self.send_heartbeats, name="heartbeat")

    def is_ours(self, value: object) -> bool:
        return isinstance(value, bytes) and value.partition(b"\n")[0] == self.text

    def call(self, command: str, *words: bytes) -> object:
        return self.router.call(self.db_index, MARKER, command, MARKER, *words)

    def value(self) -> bytes:
        scope = json.dumps([self.scope.db, [pattern.hex() for pattern in self.scope.patterns]]).encode()
        lines = [
            self.text,
            b"%d" % int(runtime.unix_time() * 1e9),
            self.record(),
            self.own_names,
            scope,
            b"%d" % self.source_db,
            self.checkpoint,
            json.dumps(self.systems).encode(),
        ]
        return b"\n".join(lines)

    def finds_interrupted_copy(self, source_ids: list[str]) -> bool:
        """Whether a copy of the same source, by its name or its IDs, was interrupted.

        Raises DataError if the marker is another job's.
        """
        found = self.call("GET")
        if not isinstance(found, bytes):
            return False
        for _ in range(MISSED_HEARTBEATS):
            runtime.sleep(HEARTBEAT_S)
            if self.call("GET") != found:
                raise DataError(f"{self.router.target}: another copy into it is running")
        lines = found.split(b"\n") + [b""] * LINES
        self.found_record, self.own_names, scope, source_db, self.checkpoint, systems = lines[2:LINES]
        with suppress(ValueError, TypeError):
            self.systems = dict(json.loads(systems))
        recorded_ids = self.systems.get("source")
        if not self.is_ours(found) and (not recorded_ids or may_be_other_system(recorded_ids, source_ids)):
            job = f"the {key_text(lines[0])}" if found.startswith(b"copy of ") else "the restore"
            raise DataError(
                f"{self.router.target}: a restore, or a copy of another source, is unfinished there; "
                f"finish {job}, or empty the target"
            )
        self.source_db = self.found_source_db = int(source_db) if source_db.isdigit() else -1
        with suppress(ValueError, TypeError):
            db_index, patterns = json.loads(scope)
            self.found_scope = Scope(tuple(map(bytes.fromhex, patterns)), int(db_index))
        return True

    def replace_record(self, record: bytes) -> None:
        """Change only the replication histories of an interrupted copy."""
        if isinstance(found := self.call("GET"), bytes):
            lines = found.split(b"\n")
            self.call("SET", b"\n".join([*lines[:2], record, *lines[3:]]))

    @contextmanager
    def held(self, takes_over: bool, record: Callable[[], bytes]) -> Iterator[None]:
        """Keep the marker set during the block, or until `remove`.

        It is removed if the block succeeds, or fails without having written a key. Any other failure leaves it set.
        """
        self.record = record
        count = InfoSnapshot(self.router).key_count()
        if self.call("SET", self.value(), *([] if takes_over else [b"NX"])) is None:
            raise DataError(f"{self.router.target}: another copy into it is running")
        self.own_key.is_set = True
        self.heartbeat.start()
        try:
            try:
                yield
            finally:
                self.stop_heartbeat()
        except Exception:
            self.router.wait_limit_s = 0  # no retries during the clean-up: report the original error
            with suppress(DataError, Refused, Unreachable):
                self.router.refresh()
                is_unused = not (takes_over or self.is_removed)
                if is_unused and InfoSnapshot(self.router).key_count() == count + 1:
                    self.call("DEL")
                else:
                    self.call("SET", self.value())
            raise
        if not self.is_removed:
            self.remove()

    def remove(self) -> None:
        """A marker that came back in a failover would let a later run with --replace discard the clients' writes."""
        self.stop_heartbeat()
        self.is_removed, self.own_key.is_set = True, False
        self.router.refresh()  # a replaced primary may have accepted the heartbeats
        for _ in range(REMOVALS):
            before = InfoSnapshot(self.router)
            self.call("DEL")
            await_replicas(self.router)
            self.router.refresh()
            if not InfoSnapshot(self.router).has_failed_over_since(before):
                return
        raise DataError(
            f"{self.router.target} keeps failing over, and may still have the key {MARKER.decode()}"
        )

    def stop_heartbeat(self) -> None:
        self.ending.set()
        self.heartbeat.join()

    def send_heartbeats(self) -> None:
        while not self.ending.wait(HEARTBEAT_S):
            with suppress(DataError, Refused):  # the copy itself meets the same failure, and reports it
                self.call("SET", self.value())

"""The replica's side of `safe-start-guard`: it refuses a full sync from a primary that has a worse data set.

It learns what the primary holds before PSYNC, so a refusal costs the primary no fork: from `REPLCONF copy` if the
primary has the guard too, else from INFO. If neither is allowed, the snapshot is checked before it replaces anything.

A "copy" is a summary of a server's data set: key count and replication history (base/copies.py).
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.copies import BEHIND, Copy, relation
from gossamer.base.info import copy_in, info_fields, number_in
from gossamer.engine.engine import Engine
from gossamer.engine.observation.info_values import InfoFields
from gossamer.replication.history import COPY_OPTION, REASSIGNED, History, decode, encode, sync_refusal
from gossamer.replication.position import NO_OFFSET, is_replication_id, offset_of
from gossamer.replication.safe_start import LATER, OUTDATED

CONNECT_TIMEOUT_US: Final = 2_000_000  # a restarted primary waits only briefly, perhaps at a new address
INFO_BYTES_MAX: Final = 8 << 20


def copy_in_info(fields: dict[str, str]) -> Copy | None:
    """What the INFO of a server without the guard reveals about its data set."""
    reported = copy_in(fields)
    offset: i64 = offset_of(fields.get("master_repl_offset", "").encode())
    if not is_replication_id(reported.replication_id.encode()) or offset == NO_OFFSET:
        return None
    copy = Copy(reported.keys, reported.replication_id, offset)
    was_never_replica = fields.get("role") == "master" and fields.get("total_net_repl_input_bytes") == "0"
    if is_replication_id(reported.previous_id.encode()):
        has_new_backlog = number_in(fields, "repl_backlog_first_byte_offset") > reported.previous_offset
        copy.add_ancestor(
            reported.previous_id, reported.previous_offset, was_never_replica and has_new_backlog
        )
    elif was_never_replica:
        counters = [fields.get(name) for name in ("rdb_last_load_keys_loaded", "aof_enabled", "sync_full")]
        copy.started_empty = counters == ["0", "0", "0"]
    return copy


@final
class SyncGuard:
    def __init__(self, engine: Engine, history: History) -> None:
        self.engine: Engine = engine
        self.history: History = history
        self.is_reassigned: bool = False  # a command changed the primary, and no sync has followed yet
        self.primary: Copy | None = None  # as of the current handshake
        self.info: list[bytes] = []
        self.info_bytes: i64 = 0
        self.refusal: str = ""  # why the primary's data set was last refused
        self.refused_us: i64 = 0
        self.primary_is_outdated: bool = False  # another replica has more data than the primary

    def is_on(self) -> bool:
        return self.engine.config.settings.safe_start_guard

    def reset(self) -> None:
        self.refusal = ""
        self.is_reassigned = False
        self.primary_is_outdated = False

    def protected(self) -> Copy:
        """The copy that a full sync must not replace with a worse one.

        A node that the cluster has reassigned, perhaps to another shard, protects its data only if a conflict is
        known.
        """
        own = self.history.held()
        if self.is_reassigned and self.engine.backends.cluster is not None and not own.rivals:
            return Copy(0, own.replication_id, 0)
        return own

    def begin_handshake(self) -> list[bytes]:
        """The request that reports this replica's copy; empty without the guard."""
        self.primary = None
        self.info = []
        self.info_bytes = 0
        if not self.is_on():
            return []
        text = encode(self.protected()) + (REASSIGNED if self.is_reassigned else b"")
        return [b"REPLCONF", COPY_OPTION, text]

    def read_copy(self, line: bytes) -> bool:
        """Parse the reply to REPLCONF copy. Returns whether it is the primary's copy."""
        self.primary = decode(line[1:]) if line.startswith(b"+") else None
        return self.primary is not None

    def read_info_line(self, line: bytes) -> None:
        self.info_bytes += len(line) + 1
        if self.info_bytes <= INFO_BYTES_MAX:
            self.info.append(line)

    def refuses_primary(self) -> bool:
        """Decide before PSYNC, if the primary's copy is known."""
        if self.primary is None:
            self.primary = copy_in_info(info_fields(b"\n".join(self.info).decode("latin-1")))
        self.info = []
        primary = self.primary
        return primary is not None and self.refuses(primary)

    def needs_snapshot_check(self) -> bool:
        return self.is_on() and self.primary is None and self.engine.keyspace.size() > 0

    def refuses_snapshot(self, keys: i64, replication_id: bytes, offset: i64) -> bool:
        return self.needs_snapshot_check() and self.refuses(Copy(keys, replication_id.decode(), offset))

    def refuses(self, primary: Copy) -> bool:
        own = self.protected()
        reason = sync_refusal(primary, own, self.is_reassigned) if self.is_on() else ""
        if not reason:
            return False
        if relation(primary, own) != BEHIND:
            self.history.add_rival(primary.replication_id)  # keeps the primary refused even if it gains keys
        self.record_refusal(reason)
        return True

    def record_postponed(self, line: bytes) -> None:
        """Record the primary's error reply to PSYNC."""
        self.primary_is_outdated = line[1:] == OUTDATED
        if line[1:] == LATER and self.is_on():
            self.record_refusal("it reports that it may have less than this replica")
        else:
            self.refusal = ""

    def record_refusal(self, reason: str) -> None:
        if not self.refusal:
            self.engine.backends.log.warning(
                f"Safe start: this replica keeps its data and refuses that of its primary: {reason}. To keep this "
                "data, promote this server. To discard it, run REPLICAOF NO ONE on the primary if that has "
                "safe-start-guard, or else CONFIG SET safe-start-guard no here until the sync is done."
            )
        self.refusal = reason
        self.refused_us = self.engine.loop_state.now_us

    def record_promotion(self, former_id: bytes) -> None:
        """If this replica had refused its primary, record the promotion like a restart.

        After a primary has lost data, a replica with more writes may connect late, and those writes must not be
        dropped.
        """
        if self.refusal:
            stream = self.history.stream
            stream.past = stream.past.at(0, "", 0)
            stream.past.add_ancestor(former_id.decode(), stream.offset(), True)
        self.reset()

    def inherit_past(self) -> None:
        """After a full sync, the primary's ancestors are this server's."""
        primary = self.primary
        if primary is not None:
            primary.rivals = []
            self.history.stream.past = primary

    def record_synchronized(self) -> None:
        self.reset()
        self.history.unchanged = None

    def add_info_fields(self, fields: InfoFields, is_up: bool) -> None:
        if is_up or not self.is_on():
            return
        if self.refusal:
            fields[b"master_sync_refused"] = self.refusal.replace(", ", "; ").replace(",", "").encode()
            # Sentinels skip a replica whose link has long been down, assuming that the primary is far ahead of it.
            fields[b"master_link_down_since_seconds"] = (
                self.engine.loop_state.now_us - self.refused_us
            ) // 1_000_000
        elif self.primary_is_outdated:
            fields[b"slave_priority"] = 0  # Sentinels compare offsets, even those of different histories

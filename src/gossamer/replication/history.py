"""Describes this server's data set as a `Copy` (key count and replication history) for `safe-start-guard`.

    500 <id> 5120 restart:<id>:4000 failover:<id>:900 rival:<id> empty
    keys, id and offset; ancestors and their ends, oldest first; conflicts; whether it began empty

This text is sent in the handshake, and stored in an auxiliary field of a snapshot and in annotations of an AOF. The
position in an AOF is a lower bound, used only to compare copies: an AOF can be edited, so no partial resync starts from
it.

`Copy` is defined in base/copies.py. An ancestor is an earlier replication ID, with the last offset that is shared with
it. A rival is a history that conflicts with this one.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.copies import UNRELATED, Copy, objection, relation
from gossamer.engine.engine import Engine
from gossamer.engine.interfaces import WriteFeed
from gossamer.persistence.aof_format import HISTORY_MARK, OFFSET_MARK
from gossamer.persistence.aof_loading import HISTORY_FIELD, HISTORY_OFFSET_FIELD
from gossamer.replication.position import NO_OFFSET, is_replication_id, offset_of, position_of
from gossamer.replication.stream import ReplicationStream

COPY_OPTION: Final = b"copy"  # a REPLCONF option
POSITION_OPTION: Final = b"position"  # likewise
REASSIGNED: Final = b" reassigned"  # suffix sent by a replica that a command pointed to this primary
WORDS_MAX: Final = 64


def encode(copy: Copy) -> bytes:
    words = [str(int(copy.keys)), copy.replication_id, str(int(copy.offset))]
    for name, end in copy.ancestors.items():
        words.append(f"{'restart' if name in copy.restarts else 'failover'}:{name}:{int(end)}")
    words += [f"rival:{name}" for name in copy.rivals]
    if copy.started_empty:
        words.append("empty")
    return " ".join(words).encode()


def decode(text: bytes) -> Copy | None:
    """Parse the text form of a copy; None if it is malformed. Unknown words are skipped."""
    words = text.split(b" ", WORDS_MAX)
    if len(words) < 3 or not is_replication_id(words[1]):
        return None
    copy = Copy(offset_of(words[0]), words[1].decode(), offset_of(words[2]))
    if copy.keys == NO_OFFSET or copy.offset == NO_OFFSET:
        return None
    for word in words[3:]:
        parts = word.split(b":")
        if word == b"empty":
            copy.started_empty = True
        elif len(parts) == 2 and parts[0] == b"rival" and is_replication_id(parts[1]):
            copy.add_rival(parts[1].decode())
        elif len(parts) == 3 and parts[0] in (b"restart", b"failover"):
            if not is_replication_id(parts[1]) or offset_of(parts[2]) == NO_OFFSET:
                return None
            copy.add_ancestor(parts[1].decode(), offset_of(parts[2]), parts[0] == b"restart")
    return copy


def copy_in_file(fields: dict[bytes, bytes]) -> Copy | None:
    """The history recorded in the auxiliary fields of a loaded file, if any."""
    copy = decode(fields.get(HISTORY_FIELD, b""))
    if copy is not None:
        copy.offset = max(copy.offset, offset_of(fields.get(HISTORY_OFFSET_FIELD, b"")))
        return copy
    position = position_of(fields, 1)
    return Copy(0, position.replication_id.decode(), position.offset) if position.replication_id else None


@final
class History(WriteFeed):
    """This server's replication history.

    After a primary starts, this is registered as a write feed in order to detect the first write.
    """

    def __init__(self, engine: Engine, stream: ReplicationStream) -> None:
        self.engine: Engine = engine
        self.stream: ReplicationStream = stream
        # The copy that a primary loaded; None after its first write. PINGs and Pub/Sub messages advance the offset
        # without changing the data.
        self.unchanged: Copy | None = None
        self.is_shared: bool = False  # a replica may have adopted the id that this server started with
        self.recorded_past: Copy | None = None  # as last written to the AOF
        self.recorded_offset: i64 = 0

    def feed(self, db_index: i64, argv: list[bytes]) -> None:
        self.unchanged = None
        self.engine.effects.switch_feed(self, False)

    def restore(self, fields: dict[bytes, bytes]) -> None:
        """Restore the history from the auxiliary fields of the file that was loaded at startup."""
        stream = self.stream
        loaded = copy_in_file(fields)
        if self.engine.is_replica:
            if loaded is None:
                return
            if not position_of(fields, 1).replication_id:
                self.move_stream(loaded.replication_id.encode(), loaded.offset)
            stream.past = loaded.at(0, "", 0)
            if (
                stream.replication_id.decode() != loaded.replication_id
            ):  # the file was saved by a primary before its first write
                stream.past.add_ancestor(loaded.replication_id, loaded.offset, True)
                self.unchanged = loaded
            return
        if loaded is None:
            loaded = Copy(0, stream.replication_id.decode(), 0)
            loaded.started_empty = self.engine.keyspace.size() == 0
            stream.past = loaded.at(0, "", 0)
        else:
            self.move_stream(stream.replication_id, loaded.offset)
            stream.past = loaded.at(0, "", 0)
            stream.past.add_ancestor(loaded.replication_id, loaded.offset, True)
        self.unchanged = loaded
        self.engine.effects.switch_feed(self, True)

    def restore_ancestors(self, fields: dict[bytes, bytes]) -> None:
        """Without the guard, restore only the ancestors of the position that the loaded file records."""
        loaded = copy_in_file(fields)
        if loaded is not None and position_of(fields, 1).replication_id:
            self.stream.past = loaded.at(0, "", 0)
            if not self.engine.is_replica:
                self.stream.past.add_ancestor(loaded.replication_id, loaded.offset, True)

    def move_stream(self, replication_id: bytes, offset: i64) -> None:
        stream = self.stream
        if stream.replication_id != replication_id or stream.offset() != offset:
            stream.restart(replication_id, offset)
            stream.open(self.engine.config.settings.repl_backlog_size)

    def offered(self) -> Copy:
        """The copy that a replica would have after a full sync from this server."""
        stream = self.stream
        return stream.past.at(self.engine.keyspace.size(), stream.replication_id.decode(), stream.offset())

    def held(self) -> Copy:
        """The copy that this server would lose in a full sync from another server."""
        unchanged = self.unchanged
        if unchanged is None:
            return self.offered()
        return unchanged.at(self.engine.keyspace.size(), unchanged.replication_id, unchanged.offset)

    def add_rival(self, replication_id: str) -> None:
        """Record a history that conflicts with this one, so that neither replaces the other."""
        stream = self.stream
        if replication_id not in stream.past.rivals:
            stream.past = stream.past.at(0, "", 0)
            stream.past.add_rival(replication_id)
        unchanged = self.unchanged
        if unchanged is not None:
            unchanged.add_rival(replication_id)

    def stored(self) -> Copy:
        """The copy to record in files.

        A replication ID that no replica has seen is omitted, so that a crash loop does not push older ancestors out
        of the history.
        """
        return self.offered() if self.is_shared else self.held()

    def aux(self) -> list[tuple[bytes, bytes]]:
        """The auxiliary fields for a snapshot. A cluster node needs its ancestors even without the guard."""
        has_ancestors: bool = self.stream.backlog is not None and len(self.stream.past.ancestors) > 0
        is_in_cluster: bool = self.engine.backends.cluster is not None
        if not (self.engine.config.settings.safe_start_guard or (is_in_cluster and has_ancestors)):
            return []
        return [(HISTORY_FIELD, encode(self.stored()))]

    def annotation(self, is_first: bool) -> bytes:
        """The line that ends a batch of the AOF; empty if the position has not changed."""
        unchanged = None if self.is_shared else self.unchanged
        past = self.stream.past if unchanged is None else unchanged
        offset: i64 = self.stream.offset() if unchanged is None else unchanged.offset
        if is_first or past is not self.recorded_past:
            self.recorded_past = past
            self.recorded_offset = offset
            return HISTORY_MARK + encode(self.stored()) + b"\r\n"
        if offset == self.recorded_offset:
            return b""
        self.recorded_offset = offset
        return OFFSET_MARK + b"%d\r\n" % offset


def sync_refusal(primary: Copy, replica: Copy, is_reassigned: bool) -> str:
    """Why a full sync from this primary must not replace the replica's data set; empty if it may.

    A primary that began empty cannot hold the data of an unrelated replica, however many keys it has gained. Such a
    primary is assumed to have lost its disk, unless a command has just pointed the replica to it.
    """
    reason = objection(primary, replica)
    if reason or is_reassigned or not primary.started_empty or relation(primary, replica) != UNRELATED:
        return reason
    if replica.keys > (0 if replica.offset > 0 else primary.keys):
        return f"it began empty, and never had the replica's {replica.keys} keys"
    return ""

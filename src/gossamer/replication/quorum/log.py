"""The log of a quorum member: the replication stream in memory, and the AOF on the disk.

Tracks the end of the log in memory and on disk, and writes membership entries as `PING "QUORUM <membership>"`,
which Redis and Valkey replicas run without any effect.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.engine.engine import Engine
from gossamer.persistence.aof_batches import batch_header
from gossamer.persistence.aof_rewrite import ON
from gossamer.persistence.persistence import Persistence
from gossamer.persistence.stream_edits import edits_between
from gossamer.replication.primary_link import PrimaryLink
from gossamer.replication.quorum.messages import LogPosition, Membership

ENTRY_PREFIX: Final = b"QUORUM "


def entry_bytes(text: bytes) -> i64:
    """The size in the stream of the PING with this argument."""
    return len(b"*2\r\n$4\r\nPING\r\n$%d\r\n%b\r\n" % (len(text), text))


@final
class Log:
    def __init__(self, engine: Engine, persistence: Persistence, link: PrimaryLink) -> None:
        self.engine: Engine = engine
        self.persistence: Persistence = persistence
        self.link: PrimaryLink = link
        # The last position at which the data set was intact: not being replaced, and with no failed write
        self.last_offset: i64 = 0
        self.last_id: bytes = b""
        self.last_database: i64 = 0
        # As recorded with the last batch in the AOF
        self.written_membership: Membership | None = None
        self.written_offset: i64 = 0
        self.written_id: bytes = b""

    def is_intact(self) -> bool:
        return not self.engine.is_replica or self.link.can_partial_resync

    def offset(self) -> i64:
        if self.is_intact():
            stream = self.link.replicas.stream
            self.last_offset = self.link.incoming.offset()
            self.last_id = stream.replication_id
            self.last_database = self.link.selected() if self.engine.is_replica else max(stream.database, 0)
        return self.last_offset

    def append(self, membership: Membership | None) -> None:
        self.link.replicas.stream.feed_marker(
            ENTRY_PREFIX + (b"" if membership is None else membership.encode())
        )

    def header(self, membership: Membership | None, size: i64, is_new_file: bool) -> bytes:
        """The header (persistence/aof_batches.py) for the AOF's next `size` bytes; empty if none is needed."""
        is_changed: bool = membership is not self.written_membership
        if membership is None and not is_changed:
            return b""
        offset: i64 = self.offset()
        is_moved: bool = offset != self.written_offset or self.last_id != self.written_id
        if not (is_changed or is_new_file or is_moved or size > 0):
            return b""
        text: bytes | None = None
        if is_changed or is_new_file:
            text = b"" if membership is None else membership.encode()
        edits = b"" if membership is None else self.edits_up_to(offset)
        self.written_membership = membership
        self.written_offset = offset
        self.written_id = self.last_id
        return batch_header(size, offset, self.last_database, self.last_id or b"-", text, edits)

    def edits_up_to(self, offset: i64) -> bytes:
        """The stream since the last batch, as edits of the AOF's buffer; empty if it is not known, as after a sync."""
        stream = self.link.replicas.stream
        stream.seal()
        backlog = stream.backlog
        first: i64 = self.written_offset + 1
        if backlog is None or not self.is_intact() or not backlog.first <= first <= offset <= backlog.end:
            return b""
        pieces = backlog.pieces(first, offset - first + 1)
        return edits_between(self.persistence.aof.out.getvalue(), b"".join(pieces))

    def durable_position(self) -> LogPosition | None:
        """Where the log on the disk ends; None if that is not known now.

        After a full sync the old files remain the durable log until the first rewrite is complete.
        """
        aof = self.persistence.aof
        membership = self.written_membership
        if membership is None or self.persistence.rewrites.state != ON or not aof.has_batch_header:
            return None
        if aof.synced_bytes < aof.written_bytes:
            return None
        return LogPosition(membership.group, membership.term, self.written_offset)

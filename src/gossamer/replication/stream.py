"""The outgoing replication stream: every write as a command, database selection, and PINGs.

Owns the encoding of writes and the replication ID. Must not know the replicas; backlog.py stores the bytes.
A "requirement" is a feature that a replica must support to apply a write (requirements.py).

Invariants: `database` is the one that a replica at the end of the stream has selected, -1 if the next command must
select it; `offset()` counts every byte, including those still in `writer`.
"""

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.copies import Copy
from gossamer.engine.interfaces import TARGET_REPLICAS, WriteFeed
from gossamer.keyspace.garbage import HUGE_BYTES
from gossamer.replication.backlog import BLOCK_BYTES, Backlog
from gossamer.replication.requirements import may_require, of_write
from gossamer.resp.writer import ReplyWriter

NO_ID: Final = b"0" * 40

_MULTI: Final = b"*1\r\n$5\r\nMULTI\r\n"
_EXEC: Final = b"*1\r\n$4\r\nEXEC\r\n"
_PING: Final = b"*1\r\n$4\r\nPING\r\n"
_GETACK: Final = b"*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$1\r\n*\r\n"
_SELECT: Final = b"SELECT"
_SPELLINGS_MAX: Final = 4096
_EARLIER_IDS_MAX: Final = 32


@final
class ReplicationStream(WriteFeed):
    """The stream of one replication ID. Nothing is stored while it has no backlog."""

    def __init__(self, replication_id: bytes) -> None:
        self.replication_id: bytes = replication_id
        self.second_id: bytes = NO_ID  # the previous replication ID (replid2)
        self.second_offset: i64 = -1  # the first offset for which `second_id` is not valid
        self.earlier_ids: dict[
            bytes, int
        ] = {}  # `second_id` and those before it, each with its `second_offset`
        self.past: Copy = Copy(0)  # all known earlier histories, for history.py; replaced at each change
        self.backlog: Backlog | None = None
        self.free_later: Callable[[object], None] | None = None
        self.writer: ReplyWriter = ReplyWriter()
        self.database: i64 = -1
        self.last_offset: i64 = 0  # the offset of the last byte while there is no backlog
        self.required: dict[bytes, i64] = {}  # for each requirement, the end of the last write that has it
        self.names: dict[bytes, bytes] = {}  # name as sent -> lower case, or empty if it has no requirements
        self.last_spelling: bytes = b""

    def offset(self) -> i64:
        """The offset of the last byte."""
        backlog = self.backlog
        return self.last_offset if backlog is None else backlog.end + i64(len(self.writer.out))

    def open(self, size_bytes: i64) -> None:
        """Create the backlog."""
        self.backlog = Backlog(size_bytes, self.last_offset)
        self.database = -1

    def drop_backlog(self) -> None:
        backlog = self.backlog
        if backlog is None:
            return
        backlog.close_file()
        if self.free_later is not None and backlog.length() >= HUGE_BYTES:
            self.free_later(backlog)
        self.backlog = None

    def close(self) -> None:
        """Free the backlog. Later writes go unrecorded, so the ID must change to prevent a partial resync."""
        self.last_offset = self.offset()
        self.writer.out.truncate(0)
        self.drop_backlog()

    def restart(self, replication_id: bytes, offset: i64) -> None:
        """Continue another history from this offset on."""
        self.writer.out.truncate(0)
        self.drop_backlog()
        self.last_offset = offset
        self.required = {}
        self.change_id(replication_id)

    def pass_on(self, data: bytes) -> None:
        """On a replica: append bytes of the primary's stream unchanged."""
        backlog = self.backlog
        if backlog is not None:
            backlog.append(data)

    def change_id(self, replication_id: bytes) -> None:
        """Switch to an unrelated replication ID: replicas of the old one cannot partially resync."""
        self.replication_id = replication_id
        self.second_id = NO_ID
        self.second_offset = -1
        self.earlier_ids = {}
        self.past = Copy(0)

    def promote(self, replication_id: bytes) -> None:
        """Start a new replication ID that continues the current one from here (PSYNC2)."""
        self.past = self.as_ancestor()
        self.second_id = self.replication_id
        self.second_offset = self.offset() + 1
        self.earlier_ids[self.second_id] = self.second_offset
        if len(self.earlier_ids) > _EARLIER_IDS_MAX:
            del self.earlier_ids[next(iter(self.earlier_ids))]
        self.replication_id = replication_id
        self.database = -1

    def as_ancestor(self) -> Copy:
        """The ancestry for a new history that starts at the current offset."""
        past = self.past.at(0, "", 0)
        past.add_ancestor(self.replication_id.decode(), self.offset(), False)
        return past

    def shares_history(self, replication_id: bytes, offset: i64) -> bool:
        """Whether a replica at this ID and offset has a prefix of our history. Redis remembers only one failover."""
        if replication_id == self.replication_id:
            return True
        return replication_id in self.earlier_ids and offset <= self.earlier_ids[replication_id]

    def seal(self) -> None:
        """Move the buffered writes into the backlog."""
        out = self.writer.out
        backlog = self.backlog
        if backlog is not None and len(out) > 0:
            backlog.append(out.getvalue())
            out.truncate(0)

    def record_requirements(self, argv: list[bytes], end: i64) -> None:
        """Record what a replica needs for the command that ends at this offset."""
        spelling = argv[0]
        previous = self.last_spelling
        self.last_spelling = spelling
        if spelling == b"SET" and (len(argv) == 3 or (len(argv) == 5 and argv[3] == b"PXAT")):
            return
        name = self.names.get(spelling)
        if name is None:
            name = spelling.lower() if may_require(spelling.lower()) else b""
            if len(self.names) < _SPELLINGS_MAX:
                self.names[spelling] = name
        # The XGROUP SETID that ends an XREADGROUP only adds a counter, which Redis 6.2 does not keep.
        if name and not (name == b"xgroup" and previous == b"XCLAIM"):
            for requirement in of_write(name, argv):
                self.required[requirement] = end

    def drop_unfinished_requirements(self) -> None:
        """On a replica: forget the requirements recorded beyond the current offset, which will not be forwarded."""
        self.required = {name: min(end, self.offset()) for name, end in self.required.items()}

    # -- the write feed -----------------------------------------------------------------------------------

    def target_mask(self) -> i64:
        return TARGET_REPLICAS

    def begin(self) -> None:
        self.writer.raw(_MULTI)

    def select(self, db_index: i64) -> None:
        if db_index != self.database:
            self.database = db_index
            self.writer.bulk_array([_SELECT, b"%d" % db_index])

    def feed(self, db_index: i64, argv: list[bytes]) -> None:
        self.select(db_index)
        self.writer.bulk_array(argv)
        self.record_requirements(argv, self.offset())
        if len(self.writer.out) > BLOCK_BYTES:
            self.seal()

    def feed_message(self, db_index: i64, argv: list[bytes]) -> None:
        self.feed(db_index, argv)

    def end(self) -> None:
        self.writer.raw(_EXEC)

    def feed_ping(self) -> None:
        self.writer.raw(_PING)

    def feed_marker(self, text: bytes) -> None:
        """Send `text` to Gossamer replicas (an entry of the quorum log) in a PING, which other servers ignore."""
        self.writer.bulk_array([b"PING", text])

    def feed_acknowledgement_request(self) -> None:
        self.writer.raw(_GETACK)

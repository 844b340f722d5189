"""Decides how a returning member gets the writes that it lacks, if the backlog alone cannot give them.

A node that has restarted has an empty backlog, and reads them from its AOF instead. A member whose log ends with writes
that this node lacks is first told where to cut it (truncation.py). Otherwise the member needs a full sync.
"""

from collections.abc import Callable
from functools import partial
from typing import final

from mypy_extensions import i64

from gossamer.persistence.persistence import Persistence
from gossamer.replication.quorum.catching_up import CatchingUp
from gossamer.replication.quorum.hooks import DIVERGED
from gossamer.replication.quorum.log_check import DamagedLog
from gossamer.replication.quorum.log_index import LogIndex
from gossamer.replication.quorum.log_reader import LogReader
from gossamer.replication.quorum.messages import Words, read_position
from gossamer.replication.replica import Replica
from gossamer.replication.stream import ReplicationStream


@final
class LogSupply:
    def __init__(self, persistence: Persistence, stream: ReplicationStream, catching_up: CatchingUp) -> None:
        self.persistence: Persistence = persistence
        self.stream: ReplicationStream = stream
        self.catching_up: CatchingUp = catching_up
        self.index: LogIndex = LogIndex()

    def begin(self, index: LogIndex) -> None:
        """Called when the log was loaded; with an empty index, when it was replaced or has ended."""
        self.index = index
        self.catching_up.term_ends = []
        for end in index.term_ends:
            self.catching_up.record_term_end(end)

    def reader(self, replica: Replica, offset: i64) -> Callable[[i64], bytes | None] | None:
        """See `QuorumHooks.log_reader`. Only a member is known to support every write in the files."""
        mark = self.index.mark_before(offset - 1)
        if not replica.quorum_log or mark is None or not self.index.has_stream(offset):
            return None
        reader = LogReader(self.persistence.rewrites, mark)
        return partial(self.read, reader) if reader.is_listed() else None

    def read(self, reader: LogReader, offset: i64) -> bytes | None:
        try:
            return reader.read_stream(offset)
        except (DamagedLog, OSError) as error:
            self.persistence.log.warning(f"Cannot send a member its missing writes from the AOF: {error}")
            self.index = LogIndex()  # so that its next request gets a full sync
            return None

    def divergence_reply(self, replica: Replica, offset: i64) -> bytes:
        """See `QuorumHooks.divergence_reply`."""
        backlog = self.stream.backlog
        if not replica.quorum_log or backlog is None:
            return b""
        words = Words(replica.quorum_log)
        theirs = read_position(words)  # `refusal_to_supply` has checked this and the next word
        words.number()
        may_cut: bool = words.has_more() and words.text() == b"1"
        end = self.catching_up.term_end(theirs)
        if not may_cut or end is None or theirs.offset + 1 != offset:
            return b""
        if self.catching_up.is_prefix(theirs) or self.stream.shares_history(replica.wanted_id, offset):
            return b""
        if not backlog.holds(end.offset + 1) and self.reader(replica, end.offset + 1) is None:
            return b""
        # R17: a cut between batches may drop committed writes too, so a majority without the member must have them.
        if self.catching_up.node.is_serving:
            return DIVERGED + end.encode()
        return b"NOMASTERLINK Quorum: the election is not over" if self.catching_up.may_serve_soon() else b""

"""Members that are attached but behind: whether they can resume, whether they count, and whether they progress.

A member that returns may follow the stream for minutes before it has the end of the log.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.replication.quorum.messages import CANDIDATE, LEADER, LogPosition
from gossamer.replication.quorum.node import TIMEOUT_TICKS, QuorumNode

TERMS_MAX: Final = 64


@final
class CatchingUp:
    def __init__(self, node: QuorumNode) -> None:
        self.node: QuorumNode = node
        # Where this node's log ended before each new term, since its last snapshot.
        self.term_ends: list[LogPosition] = []
        self.commits: list[int] = []  # the commit offset at each of the last ticks
        self.lacking_bytes: i64 = 0  # of the log that a new leader must commit, summed over its members
        self.progress_until_tick: i64 = 0

    def record_term_end(self, end: LogPosition) -> None:
        self.term_ends = self.term_ends[1 - TERMS_MAX :] + [end]

    def is_prefix(self, theirs: LogPosition) -> bool:
        """Whether this node's log continues another. A term has only one writer."""
        end = self.term_end(theirs)
        return end is not None and end.term == theirs.term and theirs.offset <= end.offset

    def term_end(self, theirs: LogPosition) -> LogPosition | None:
        """Where the last term of another log ends in this one, or else the term before it.

        None for the term that this node leads. There it relies on its replication ID, whose change forces full syncs.
        """
        mine = self.node.position()
        if self.node.state == LEADER and theirs.term >= mine.term:
            return None
        if theirs.group and theirs.group == mine.group:
            for end in reversed([*self.term_ends, mine]):
                if end.group == theirs.group and end.term <= theirs.term:
                    return end
        return None

    def may_serve_soon(self) -> bool:
        """Whether this node is being elected, or is committing the first entry of its term."""
        node = self.node
        if node.state == LEADER:
            return not node.is_serving and (node.stalled_ticks < TIMEOUT_TICKS or self.makes_progress())
        return node.state == CANDIDATE

    def tick(self) -> None:
        node = self.node
        self.commits.append(int(node.committed))
        if len(self.commits) > TIMEOUT_TICKS:
            self.commits.pop(0)
        lacking: i64 = 0
        if not node.is_serving:
            for report in node.attached_members():
                lacking += max(node.serves_from - report.position.offset, 0)
        if 0 < lacking < self.lacking_bytes:
            self.progress_until_tick = node.ticks + TIMEOUT_TICKS
        self.lacking_bytes = lacking

    def is_behind(self, acknowledged: i64) -> bool:
        """Whether a member lacks writes that were committed TIMEOUT_TICKS ago."""
        return acknowledged <= 0 or acknowledged < min([int(self.node.committed), *self.commits])

    def makes_progress(self) -> bool:
        """Whether a member that this new leader waits for has just applied more of the log."""
        return self.node.ticks < self.progress_until_tick

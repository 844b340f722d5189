"""The safe start: a primary that comes back with less data than its replicas does not overwrite theirs.

On with `safe-start-guard`, and for the replicas that a node of a cluster had when it ended.

Owns when a full synchronisation would destroy what only a replica has, and how the server behaves then: it refuses
writes and PING, so that Sentinels take it for down and promote a replica, and tells replicas to ask again later.

Invariants: without such a replica nothing is refused. The guard ends with the first change of the role, with REPLICAOF
NO ONE or CLUSTER RESET, and with the first replica that goes on from our own history.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.event_log import EventLog
from gossamer.engine.engine import Engine
from gossamer.engine.gates import GATE_GUARDED
from gossamer.replication.stream import Stream

ASKS_WITHIN_US: Final = 10_000_000  # replicas try again once a second
DOUBTS_FOR_US: Final = 60_000_000  # after the start of a node of a cluster
LATER: Final = b"NOMASTERLINK Safe start: this server has less than you may have, and waits for a decision"


@final
class SafeStart:
    """The guard of one server, from its start until it knows that its data set is the right one."""

    def __init__(self, engine: Engine, stream: Stream) -> None:
        self.engine: Engine = engine
        self.stream: Stream = stream
        self.log: EventLog = engine.doors.log
        self.decided: bool = False
        self.holding: bool = False
        self.expected: frozenset[bytes] = (
            frozenset()
        )  # where the replicas listen that a node of a cluster had
        self.asked: dict[bytes, i64] = {}  # by which of them, and where its data ends
        self.since_us: i64 = engine.turn.now_us
        self.asked_us: i64 = 0  # when a replica that had to wait last asked

    def refuses(self, endpoint: bytes, replication_id: bytes, offset: i64) -> bool:
        """Whether a replica that asks for this must wait: it has a history that is not ours, or more of it."""
        if self.decided or self.engine.is_replica:
            return False
        if not self.engine.config.settings.safe_start_guard:
            is_late: bool = not self.holding and self.engine.turn.now_us - self.since_us > DOUBTS_FOR_US
            if is_late or endpoint not in self.expected:
                return False  # what was written here meanwhile counts more
        if replication_id == b"?" or offset <= 1:
            return False  # it has followed nobody
        stream = self.stream
        if stream.vouches_for(replication_id, offset) and offset <= stream.offset() + 1:
            self.decide()
            return False
        self.asked_us = self.engine.turn.now_us
        if endpoint in self.expected:
            self.asked[endpoint] = offset
        if not self.holding:
            self.holding = True
            self.engine.gates.set(GATE_GUARDED, True)
            self.log.notice(
                "Safe start: a replica has a history that this server has not, or more of it. Writes are refused until "
                "this server is made a replica, or REPLICAOF NO ONE says that its data set is the right one."
            )
        return True

    def holds_for_cluster(self) -> bool:
        """Whether a replica with more data is there to take over. A replica that asks no longer does not count."""
        if self.holding and self.expected and self.engine.turn.now_us - self.asked_us > ASKS_WITHIN_US:
            self.holding = False
            self.engine.gates.set(GATE_GUARDED, False)
            self.log.notice("Safe start: the replica that may have more is gone; going on without it.")
        return self.holding

    def decide(self) -> None:
        """End the guard: the data set of this server is the right one, or it is a replica now."""
        self.decided = True
        self.holding = False
        self.engine.gates.set(GATE_GUARDED, False)

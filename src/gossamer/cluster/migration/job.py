"""The state of one atomic migration, and the interface to the source's connection. jobs.py drives both."""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.cluster.migration.record import Handover
from gossamer.cluster.nodes import Node
from gossamer.engine.client import Client

SlotRanges = list[tuple[int, int]]

CONNECTING: Final = b"connecting"
SNAPSHOTTING: Final = b"snapshotting"
STREAMING: Final = b"replicating"
WAITING_TO_PAUSE: Final = b"waiting-to-pause"
PAUSED: Final = b"failover-paused"
GRANTED: Final = b"failover-granted"

WAITING_FOR_ACK: Final = b"waiting-for-ack"
RECEIVING: Final = b"receiving-snapshot"
WAITING_FOR_PAUSED: Final = b"waiting-for-paused"
REQUESTED: Final = b"failover-requested"
ON_PRIMARY: Final = b"occurring-on-primary"

SUCCESS: Final = b"success"
FAILED: Final = b"failed"
CANCELLED: Final = b"cancelled"
ENDED: Final = frozenset((SUCCESS, FAILED, CANCELLED))


@mypyc_attr(allow_interpreted_subclasses=True)
class ExportLink:
    """The source's connection to the target."""

    def send_keys(self) -> None:
        """Start sending every key and every new write. Call SlotJobs.on_keys_sent() after the last key."""

    def send_syncslots(self, word: bytes) -> None:
        """Send CLUSTER SYNCSLOTS `word` after everything already queued."""

    def unsent_bytes(self) -> i64:
        return 0

    def close(self) -> None:
        """Send nothing more."""


@mypyc_attr(allow_interpreted_subclasses=True)
class ExportLinks:
    """Opens the connections of a source."""

    def open(self, job: MigrationJob, target: Node) -> ExportLink:
        """Connect, log in, and send ESTABLISH. Then call SlotJobs.on_established() or fail()."""
        raise NotImplementedError

    def request_export(self, job: MigrationJob, source: Node) -> None:
        """Send CLUSTER MIGRATESLOTS to the source of an import. If it refuses, call SlotJobs.fail()."""
        raise NotImplementedError


@final
class MigrationJob:
    """One migration, running or finished."""

    def __init__(self, name: bytes, is_import: bool, ranges: SlotRanges, unix_ms: i64) -> None:
        self.name: bytes = name
        self.task_id: bytes = name  # the ID in CLUSTER MIGRATION, chosen by the target
        self.awaits_source: bool = False  # CLUSTER MIGRATION IMPORT has asked the source to begin
        self.is_import: bool = is_import
        self.ranges: SlotRanges = ranges
        self.slots: frozenset[int] = frozenset(
            [slot for first, last in ranges for slot in range(first, last + 1)]
        )
        self.source: bytes = b""
        self.target: bytes = b""
        self.created_ms: i64 = unix_ms
        self.changed_ms: i64 = unix_ms
        self.acked_ms: i64 = unix_ms
        self.last_received_ms: i64 = 0
        self.ack_sent_ms: i64 = 0  # when the last ACK was sent
        self.state: bytes = WAITING_FOR_ACK if is_import else CONNECTING
        self.message: bytes = b""
        self.client: Client | None = None  # for an import: the source's connection
        self.link: ExportLink | None = None  # for an export: the connection to the target
        self.asked_ms: i64 = 0  # when the target asked for the pause
        self.pause_ends_ms: i64 = 0
        self.grant_is_due: bool = False  # the target has asked for the slots
        self.paused_ms: i64 = 0  # when the source paused writes
        # For an import: the source is certain to stay paused until this time.
        self.claim_deadline_ms: i64 = 0
        # For an import: the offset that this node's replicas should reach before it asks for the slots.
        self.last_offset: i64 = 0
        # For an import that has all keys: the least lag of this node's replicas so far, and when it was seen.
        self.least_lag_bytes: i64 = -1
        self.least_lag_ms: i64 = 0
        self.pause_length_ms: i64 = 0
        self.hands_over: bool = False  # both ends support the protocol of handover.py
        self.record: Handover | None = None

    def is_over(self) -> bool:
        return self.state in ENDED

    def ranges_text(self) -> bytes:
        return b" ".join([b"%d-%d" % pair for pair in self.ranges])

    def establish_words(self) -> list[bytes]:
        """The command that announces this migration to the target and its replicas."""
        words = [b"CLUSTER", b"SYNCSLOTS", b"ESTABLISH", b"SOURCE", self.source, b"NAME", self.name]
        return words + self.range_words()

    def range_words(self) -> list[bytes]:
        words = [b"SLOTSRANGE"]
        for first, last in self.ranges:
            words += [b"%d" % first, b"%d" % last]
        return words

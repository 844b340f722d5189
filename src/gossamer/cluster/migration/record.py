"""The record of a slot handover, and its format in nodes.conf and on the bus. handover.py has the logic.

    NAME,source|target,STAGE,EPOCH,SLOTS-IN-HEX,PEER-ID...

Invariant: while a node has the record, it accepts no write for the slots, and only handover.py deletes their
keys.

A handover is the last step of an atomic slot migration: the change of owner. It advances in rounds of requests and
answers (rounds.py).
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.cluster.wire import ID_BYTES, SLOTS_BYTES, Message, slots_of

OFFERED: Final = b"offered"  # source: has promised nothing, so the record is neither saved nor sent
FENCED: Final = b"fenced"  # source: writes are stopped; the target may claim the slots
PREPARED: Final = b"prepared"  # target: has every key
ABORTED: Final = b"aborted"  # wants the slots to stay with the source
ELECTING: Final = b"electing"  # requests votes for a new config epoch
CLAIMED: Final = b"claimed"  # claims the slots with that epoch
CONFIRMED: Final = b"confirmed"  # the claim has won
RELEASED: Final = b"released"  # the other shard serves the slots: this copy of the keys is deleted
NO_RECORD: Final = b"none"  # only in answers
STAGES: Final = frozenset((FENCED, PREPARED, ABORTED, ELECTING, CLAIMED, CONFIRMED, RELEASED))
EPOCH_DIGITS_MAX: Final = 18
# With `durability quorum`, a node serves reads of the slots for READS_MS after its record began. The other side waits
# longer than that, EXCUSED_AFTER_MS, before it continues without a failed node.
READS_MS: Final = 1000
EXCUSED_AFTER_MS: Final = 1250


@final
class Answer:
    """What one node replied in a round."""

    def __init__(self, message: Message, stage: bytes, agrees: bool) -> None:
        self.message: Message = message  # with its role, slots and replication offset at that moment
        self.stage: bytes = stage
        self.agrees: bool = agrees  # it accepts the requester's claim, and has voted if asked to


@final
class Handover:
    """Slots that are moving from one shard to another."""

    def __init__(self, name: bytes, is_source: bool, stage: bytes, bitmap: bytes, peers: set[bytes]) -> None:
        self.name: bytes = name
        self.is_source: bool = is_source
        self.stage: bytes = stage
        self.bitmap: bytes = bitmap
        self.slots: list[int] = slots_of(bitmap)
        self.peers: set[bytes] = peers  # ids of the other shard's nodes
        self.epoch: i64 = 0  # the epoch for which votes are requested
        # not saved
        self.fallback: bytes = ABORTED  # the stage after a lost vote or claim
        self.since_ms: i64 = 0
        self.offset: i64 = 0  # the replication offset that the replicas must reach
        self.round: i64 = 0  # a random number that answers echo; 0: no round is open
        self.first_round_ms: i64 = 0
        self.asked_ms: i64 = 0
        self.repeats: i64 = 0  # rounds that changed nothing
        self.backoff_ms: i64 = 0  # grows with each lost vote
        self.next_round_ms: i64 = 0
        self.answers: dict[bytes, Answer] = {}

    def covers(self, slot: i64) -> bool:
        return self.bitmap[slot >> 3] >> (slot & 7) & 1 != 0

    def abort(self) -> None:
        """Abort the handover, unless its outcome is already decided."""
        self.fallback = ABORTED
        if self.stage != CONFIRMED and self.stage != RELEASED:
            self.stage = ABORTED
            self.round = 0

    def text(self) -> bytes:
        role = b"source" if self.is_source else b"target"
        words = [self.name, role, self.stage, b"%d" % self.epoch, self.bitmap.hex().encode()]
        return b",".join(words + sorted(self.peers))


def read_bitmap(text: bytes) -> bytes:
    """Decode a hexadecimal slot bitmap; empty if it is malformed."""
    if len(text) != SLOTS_BYTES * 2 or text.strip(b"0123456789abcdef"):
        return b""
    return bytes.fromhex(text.decode())


def read_record(text: bytes) -> Handover | None:
    """The reverse of Handover.text(); None if the text is malformed."""
    words = text.split(b",")
    if len(words) < 5 or words[1] not in (b"source", b"target") or words[2] not in STAGES:
        return None
    bitmap = read_bitmap(words[4])
    if not bitmap or not words[3].isdigit() or len(words[3]) > EPOCH_DIGITS_MAX:
        return None
    if not all([len(name) == ID_BYTES and name.isalnum() for name in words[:1] + words[5:]]):
        return None
    record = Handover(words[0], words[1] == b"source", words[2], bitmap, set(words[5:]))
    record.epoch = int(words[3])
    return record

"""What a member of a group tells the others about itself, and its text form.

The form is that of quorum/messages.py: a line of words, to which later releases may append more.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.replication.group.identity import Identity, read_identity
from gossamer.replication.quorum.messages import LogPosition, Words, no_position, read_position

# The states of an elector.
STARTING: Final = 0  # it is loading its data, or has not found itself among the members
SEEKING: Final = 1  # it has no working primary, and would follow a candidate: its pre-vote
FOLLOWING: Final = 2
STANDING: Final = 3  # it is a primary that waits for a majority
LEADING: Final = 4
STATE_NAMES: Final = (b"starting", b"seeking", b"following", b"standing", b"leading")

# What a node without the log of a group holds.
NO_DATA: Final = 0
COPIED_DATA: Final = 1  # the original is elsewhere
OWN_DATA: Final = 2

UNREPORTED: Final = -1


@final
class Heartbeat:
    def __init__(self, process: bytes, state: i64, position: LogPosition) -> None:
        self.process: bytes = process  # differs for each run of a server
        self.state: i64 = state
        self.position: LogPosition = position
        self.origin: LogPosition = no_position()  # as in its Membership
        self.member_id: bytes = b""
        self.data: i64 = NO_DATA
        # 0 if it will not stand for election. It falls with a candidacy and then rises, so that others get a turn.
        self.priority: i64 = 0
        self.pre_votes: i64 = 0  # the seeking members that it hears, unless it leads
        # Release 0.4.0 sends none of these.
        self.identity: Identity | None = None
        self.shares_state: bool = False
        self.can_write: bool = True  # it is not stopping, and knows of no disk error
        # Nor does 0.5.0 send these.
        self.cloned_at: LogPosition = no_position()  # where the original's log ended (clones.py)
        self.has_secret: bool = False  # its links prove their process (confirmation.py)
        # Nor does 0.6.0 send these.
        self.listed: list[bytes] = []  # its `group-members`
        self.connects: list[bytes] = []  # the processes to which it can open a new connection
        # For preference.py
        self.replica_priority: i64 = UNREPORTED
        self.sync_us: i64 = 0
        self.has_slow_disk: bool = False
        self.successor: bytes = b""  # the ID of the member to which it last handed over
        self.resigned_term: i64 = 0
        self.resigned_for: bytes = b""
        # Nor does 0.7.0 send these.
        self.sentinel_port: i64 = UNREPORTED  # its `group-sentinel-port`
        self.former_primary: bytes = b""  # the address of that member, while the sender announces a switch

    def group(self) -> bytes:
        """Unlike that of `position`, it is also known while the member loads."""
        identity = self.identity
        return self.position.group if identity is None else identity.group

    def outranks(self, other: Heartbeat) -> bool:
        """Whether it is the better primary: it has the longer log, so that it need not fetch writes."""
        if other.position.exceeds(self.position):
            return False
        return self.position.exceeds(other.position) or self.process > other.process

    def precedes(self, other: Heartbeat) -> bool:
        """Whether it stands for election before the other."""
        return self.priority > other.priority or (self.priority == other.priority and self.outranks(other))

    def encode(self) -> bytes:
        text = b"%b %d %b %b %d %d %d %b" % (
            self.process,
            self.state,
            self.position.encode(),
            self.origin.encode(),
            self.data,
            self.priority,
            self.pre_votes,
            self.member_id or b"-",
        )
        identity = self.identity
        if identity is None:
            return text
        text = b"%b %b %d %d" % (text, identity.encode(), int(self.shares_state), int(self.can_write))
        text = b"%b %b %d" % (text, self.cloned_at.encode(), int(self.has_secret))
        text = b"%b %b %b" % (text, b",".join(self.listed) or b"-", b",".join(self.connects) or b"-")
        if self.replica_priority == UNREPORTED:
            return text
        text = b"%b %d %d %d" % (text, self.replica_priority, self.sync_us, int(self.has_slow_disk))
        text = b"%b %b %d %b" % (text, self.successor or b"-", self.resigned_term, self.resigned_for or b"-")
        if self.sentinel_port == UNREPORTED:
            return text
        return b"%b %d %b" % (text, self.sentinel_port, self.former_primary or b"-")


def read_list(words: Words) -> list[bytes]:
    return [each for each in words.text().split(b",") if each]


def decode_heartbeat(text: bytes) -> Heartbeat:
    """Raises MalformedMessage."""
    words = Words(text)
    process = words.text()
    state: i64 = words.number()
    heartbeat = Heartbeat(process, state if state <= LEADING else STARTING, read_position(words))
    heartbeat.origin = read_position(words)
    heartbeat.data = words.number()
    heartbeat.priority = words.number()
    heartbeat.pre_votes = words.number()
    heartbeat.member_id = words.text()
    if words.has_more():
        heartbeat.identity = read_identity(words)
        heartbeat.shares_state = words.number() != 0
        heartbeat.can_write = words.number() != 0
    if words.has_more():
        heartbeat.cloned_at = read_position(words)
        heartbeat.has_secret = words.has_more() and words.number() != 0
    if words.has_more():
        heartbeat.listed = read_list(words)
        heartbeat.connects = read_list(words) if words.has_more() else []
    if words.has_more():
        heartbeat.replica_priority = words.number()
        heartbeat.sync_us = words.number()
        heartbeat.has_slow_disk = words.number() != 0
        heartbeat.successor = words.text()
        heartbeat.resigned_term = words.number()
        heartbeat.resigned_for = words.text()
    if words.has_more():
        heartbeat.sentinel_port = words.number()
        heartbeat.former_primary = words.text()
    return heartbeat

"""Parses the fields that a server with `durability quorum` reports in INFO replication.

With that setting, a primary and its replicas are the members of a group that elects its primary, and acknowledges a
write once a majority has it (docs/durability.md). Each election begins a new term, as in Raft.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from gossamer.base.info import subfields
from gossamer.ops.common.targets import PORT_MAX, Address

MEMBERS_MIN: Final = 3


@dataclass(frozen=True)
class QuorumMember:
    member_id: str
    address: str
    state: str  # "self", "online", "syncing" or "absent"; a replica reports "unknown" for the others

    def parsed_address(self) -> Address | None:
        host, _, port = self.address.rpartition(":")
        return Address(host.strip("[]"), number(port)) if host and 0 < number(port) <= PORT_MAX else None


@dataclass(frozen=True)
class QuorumTwin:
    """A server that was started on a copy of a member's directory."""

    address: str
    original: str
    is_refused: bool  # it still has that member's ID

    def __str__(self) -> str:
        outcome = (
            "has the same member ID, so it does not count" if self.is_refused else "has taken a new member ID"
        )
        return f"{self.address} is a twin of {self.original} (a copy of its directory) and {outcome}"


@dataclass(frozen=True)
class QuorumStatus:
    """One server's view of its quorum group.

    `state` is empty without `durability quorum`. Only a primary knows which members are online.
    """

    state: str
    problem: str
    member_id: str
    group: str  # the group ID; empty until this server has created the group or received its log
    is_member: bool
    is_unsaved: bool  # the directive was set only by CONFIG SET
    term: int
    position: tuple[int, int]  # the term and the offset at which its log ends
    commit_offset: int
    members: tuple[QuorumMember, ...]
    online: int
    failures_tolerated: int
    lag_bytes: int
    lag_ms: int
    twins: tuple[QuorumTwin, ...] = ()
    damaged_files: str = ""  # the directories in which it keeps damaged logs

    @property
    def is_serving(self) -> bool:
        return self.state == "serving"

    @property
    def is_follower(self) -> bool:
        return self.state == "follower"

    @property
    def is_unavailable(self) -> bool:
        """Whether this is a primary that refuses data commands."""
        return self.state in ("electing", "stalled", "conflict")

    def member_ids(self) -> set[str]:
        return {member.member_id for member in self.members}

    def majority(self) -> int:
        return len(self.members) // 2 + 1

    def offline(self) -> list[QuorumMember]:
        return [member for member in self.members if member.state in ("absent", "syncing")]

    def summary(self) -> str:
        """A primary's status as text: `serving, 3 of 3 members online, term 2`."""
        if not self.group:
            return f"{self.state}, no members yet"
        return f"{self.state}, {self.online} of {len(self.members)} members online, term {self.term}"


def number(text: str) -> int:
    return int(text) if text.isascii() and text.isdigit() and len(text) < 20 else 0


def quorum_in(fields: Mapping[str, str]) -> QuorumStatus:
    def text(name: str) -> str:
        return fields.get(f"quorum_{name}", "")

    members: list[QuorumMember] = []
    while line := text(f"member{len(members)}"):
        parts = subfields(line)
        members.append(QuorumMember(parts.get("id", ""), parts.get("address", ""), parts.get("state", "")))
    twins: list[QuorumTwin] = []
    while line := text(f"twin{len(twins)}"):
        parts = subfields(line)
        twins.append(
            QuorumTwin(parts.get("address", ""), parts.get("original", ""), parts.get("state") == "refused")
        )
    return QuorumStatus(
        state=text("state"),
        problem=text("problem"),
        member_id=text("id"),
        group=text("group"),
        is_member=text("is_member") == "1",
        is_unsaved=text("is_saved") == "0",
        term=number(text("term")),
        position=(number(text("log_term")), number(text("log_offset"))),
        commit_offset=number(text("commit_offset")),
        members=tuple(members),
        online=number(text("members_online")),
        failures_tolerated=number(text("failures_tolerated")),
        lag_bytes=number(text("commit_lag_bytes")),
        lag_ms=number(text("commit_lag_ms")),
        twins=tuple(twins),
        damaged_files=text("damaged_files"),
    )

"""Parses the fields that a server with `durability quorum` reports in INFO replication.

With that setting, a primary and its replicas are the members of a group that elects its primary, and acknowledges a
write once a majority has it (docs/reference/durability.md). Each election begins a new term, as in Raft. With
`group-members`, the group is self-electing: it needs no Sentinel or operator for that (docs/reference/groups.md).
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import count, takewhile
from typing import Final

from gossamer.base.info import subfields
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.quorum_problems import ProblemCode, is_refused_as_stranger, read_problem
from gossamer.ops.common.recovery import recovery_in
from gossamer.ops.common.reports import Info
from gossamer.ops.common.targets import PORT_MAX, Address

LAST_RESORT: Final = (
    "If a majority is gone for good, the last resort is `gossamer quorum force`, "
    "which can lose acknowledged writes."
)


@dataclass(frozen=True)
class QuorumMember:
    member_id: str
    address: str
    state: str  # "self", "online", "syncing" or "absent"; a replica reports "unknown" for the others

    def parsed_address(self) -> Address | None:
        return reported_address(self.address)


@dataclass(frozen=True)
class GroupNode:
    """An address that a server with `group-members` knows."""

    address: Address
    state: str  # a `group_state`, "busy" or "unreachable"
    is_listed: bool  # in `group-members`, and not only in the log
    connects: str = ""  # whether a new connection to it works: "yes", "no" or "unknown"; empty before 0.7.0
    error: str = ""  # why it does not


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


class QuorumStatus:
    """One server's view of its quorum group.

    `state` is empty without `durability quorum`. Only a primary knows which members are online. A server leaves out
    the fields that do not apply to it, so a missing text is empty. The numbers that decide which member has the
    most writes raise Unreported instead.
    """

    def __init__(self, fields: Info) -> None:
        def text(name: str) -> str:
            return fields.get(f"quorum_{name}") or ""

        def group_text(name: str) -> str:
            return fields.get(f"group_{name}") or ""

        self.info = fields
        self.state = text("state")
        self.is_serving = self.state == "serving"
        self.is_follower = self.state == "follower"
        # A primary in one of these states refuses data commands.
        self.is_unavailable = self.state in ("electing", "stalled", "conflict")
        self.recovery = recovery_in(fields)  # also while it loads, and so has no state yet
        self.problem = text("problem")  # only for display
        self.problem_code, servers = read_problem(fields)
        self.problem_servers = [str(reported_address(each) or each) for each in servers]
        self.has_problem = self.problem_code is not ProblemCode.NONE
        self.is_refused_as_stranger = is_refused_as_stranger(fields)
        self.member_id = text("id")
        self.group = text("group")  # an ID; empty until this server has created the group or received its log
        self.is_member = text("is_member") == "1"
        self.is_unsaved = text("is_saved") == "0"  # the directive was set only by CONFIG SET
        self.online = number(text("members_online"))
        self.failures_tolerated = number(text("failures_tolerated"))
        self.lag_bytes = number(text("commit_lag_bytes"))
        self.lag_ms = number(text("commit_lag_ms"))
        self.damaged_files = text("damaged_files")  # the directories in which it keeps damaged logs
        self.members = tuple(
            QuorumMember(each.get("id", ""), each.get("address", ""), each.get("state", ""))
            for each in numbered_entries(fields, "quorum_member")
        )
        self.twins = tuple(
            QuorumTwin(each.get("address", ""), each.get("original", ""), each.get("state") == "refused")
            for each in numbered_entries(fields, "quorum_twin")
        )
        # The rest is empty without `group-members`.
        self.is_self_electing = "group_state" in fields
        self.is_leading = group_text("state") == "leading"
        self.is_taking_over = group_text("taking_over") == "1"  # about to serve, as in any handover
        self.is_following = group_text("state") == "following"
        self.group_name = group_text("name")
        # If so, it needs no password to log in to the other members.
        self.has_member_key = number(group_text("shared_version")) > 0
        self.differing = group_text("shared_differing")  # these are still each member's own
        self.refused_hosts = group_text("refused_hosts").split()
        self.survives_failure = {"0": False, "1": True}.get(group_text("survives_failure"))
        self.own_address = reported_address(group_text("address"))
        self.slow_disks = {  # the microseconds that an fsync takes
            address: number(each.get("fsync_usec", ""))
            for each in numbered_entries(fields, "group_slow_disk")
            if (address := reported_address(each.get("address", "")))
        }
        self.has_slow_disk = self.own_address in self.slow_disks
        self.priority = number(group_text("priority"))
        self.nodes = tuple(
            GroupNode(
                address,
                each.get("state", ""),
                each.get("listed") == "1",
                each.get("connects", ""),
                each.get("error", ""),
            )
            for each in numbered_entries(fields, "group_node")
            if (address := reported_address(each.get("address", "")))
        )

    @property
    def term(self) -> int:
        return self.info.required_number("quorum_term") if self.state else 0

    @property
    def position(self) -> tuple[int, int]:
        """Where its log ends, as a term and an offset."""
        return self.log_number("log_term"), self.log_number("log_offset")

    @property
    def commit_offset(self) -> int:
        return self.log_number("commit_offset")

    def log_number(self, name: str) -> int:
        """A field that describes its log; 0 for a server that has no log yet."""
        has_log = self.group or "quorum_log_term" in self.info
        return self.info.required_number(f"quorum_{name}") if has_log else 0

    def listed(self) -> list[Address]:
        """The addresses in `group-members`."""
        return [node.address for node in self.nodes if node.is_listed]

    def unconnectable(self) -> list[GroupNode]:
        """The addresses to which it cannot open a connection, other than those of servers that are only busy."""
        return [
            node
            for node in self.nodes
            if node.state == "unreachable" or (node.connects == "no" and node.state != "busy")
        ]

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
        return f"{self.state}, {self.online} of {number_of(len(self.members), 'member')} online, term {self.term}"


def numbered_entries(fields: Info, prefix: str) -> Iterator[dict[str, str]]:
    """The parts of each field of a series, such as `quorum_member0`, `quorum_member1` and so on."""
    return map(subfields, takewhile(bool, (fields.get(f"{prefix}{index}") or "" for index in count())))


def reported_address(text: str) -> Address | None:
    """Parse an address as members report it, where an IPv6 address may lack its brackets."""
    host, _, port = text.rpartition(":")
    return Address(host.strip("[]"), number(port)) if host and 0 < number(port) <= PORT_MAX else None


def number(text: str) -> int:
    """Parse a count; 0 if it is missing or invalid."""
    return int(text) if text.isascii() and text.isdigit() and len(text) < 20 else 0

"""What `gossamer doctor` learns beyond the samples. For `gossamer stat`, it is empty."""

from __future__ import annotations

from dataclasses import dataclass, field

from gossamer.ops.admin.group_files import MemberFiles
from gossamer.ops.admin.replication_login import StaleLogin
from gossamer.ops.common.membership import NotAMember
from gossamer.ops.common.reports import Report
from gossamer.ops.common.targets import Address
from gossamer.ops.sampling.local_host import FileLimit, HostFacts
from gossamer.ops.sampling.samples import NodeSample


@dataclass(frozen=True)
class Overload:
    """What is known about a server that works, although it has not answered for a sample."""

    is_computing: bool = False
    connection_holders: str = ""
    answer: NodeSample | None = None  # to a single pipeline


@dataclass(frozen=True)
class Twins:
    """Different processes with one ID: cluster nodes, or Sentinels."""

    identifier: str
    addresses: tuple[Address, ...]
    are_sentinels: bool


@dataclass
class Evidence:
    """The keys of the dictionaries are the addresses of servers, unless a comment says otherwise."""

    is_collected: bool = False  # false for `gossamer stat`

    settings: dict[str, Report] = field(default_factory=dict)  # if CONFIG GET is allowed
    without_config: list[str] = field(default_factory=list)  # servers that refuse CONFIG GET
    users: dict[str, list[str]] = field(default_factory=dict)  # ACL LIST; empty if it is refused
    passwordless: list[str] = field(default_factory=list)  # servers that answer without a password
    written_bytes: dict[str, float] = field(default_factory=dict)  # per second
    open_slots: dict[str, list[int]] = field(default_factory=dict)  # migrating or importing
    stale_logins: list[StaleLogin] = field(default_factory=list)
    unable_to_search: list[Address] = field(default_factory=list)  # other shards refuse their login
    files: dict[str, MemberFiles] = field(default_factory=dict)  # of a group's members
    twins: list[Twins] = field(default_factory=list)
    outsiders: list[NotAMember] = field(default_factory=list)  # targets that their own system does not know

    paused: list[str] = field(default_factory=list)  # servers that run, but hold all commands back
    overloads: dict[str, Overload] = field(default_factory=dict)  # of the slow servers that are at work

    # Of the servers on this host.
    hosts: dict[str, HostFacts] = field(default_factory=dict)  # of those that answer
    connection_holders: dict[str, str] = field(default_factory=dict)  # of those at maxclients
    file_limits: dict[str, FileLimit] = field(default_factory=dict)  # of those that have reached it
    other_listeners: dict[str, list[str]] = field(default_factory=dict)  # where their port is open instead
    silent_hosts: dict[str, HostFacts] = field(default_factory=dict)  # of those that are down or blocked

    # By the name of a system: why only its seeds were asked.
    undiscovered: dict[str, Exception] = field(default_factory=dict)
    # A server or a system that has not answered in time, and what it was asked for.
    unanswered: list[tuple[str, str]] = field(default_factory=list)

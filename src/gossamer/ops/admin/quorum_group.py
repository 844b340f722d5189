"""The servers of one quorum group, whether or not it has a serving primary, and how to switch them to a new one.

Under `durability quorum`, a shard's group is the set of servers (members) of which a majority must acknowledge each
write. A member's log is its copy of the replication stream. See docs/reference/durability.md.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from gossamer.ops.cluster.quorum_checks import quorum_of
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.discovery import DiscoveredNode, Shard
from gossamer.ops.common.quorum import QuorumMember, QuorumStatus
from gossamer.ops.common.replication import ReplicationStatus, status_of
from gossamer.ops.common.session import Session
from gossamer.ops.common.system_nodes import InspectedServer, OpenSystem, address_named
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.topology.promotion import promote_alone

CHECK_THIS_HOST: Final = "Check DNS and the firewall on this host, or run the command on another one."


@dataclass
class Participant:
    """A server of the shard that answers. It need not be a member."""

    server: InspectedServer
    status: QuorumStatus

    def is_starting(self) -> bool:
        return ReplicationStatus(self.status.info).is_starting


@dataclass
class QuorumGroup:
    shard: Shard
    participants: list[Participant]

    def best(self) -> Participant:
        """The primary that serves; else the server with the longest log, which has the latest membership."""
        return max(
            self.participants,
            key=lambda each: (
                each.status.is_serving,
                each.status.position,
                bool(each.status.state),
                not each.status.is_follower,
            ),
        )

    def members(self) -> list[Participant]:
        """The members that answer."""
        ids = self.best().status.member_ids()
        return [each for each in self.participants if each.status.member_id in ids]

    def missing(self) -> list[QuorumMember]:
        """The members that do not answer, or have lost their member ID."""
        ids = [each.status.member_id for each in self.participants]
        return [member for member in self.best().status.members if member.member_id not in ids]

    def has_majority(self) -> bool:
        return len(self.members()) >= self.best().status.majority()

    def hidden_primary(self) -> str:
        """Describes a primary that does not answer here, although a member hears it lead. Empty if there is none."""
        answering = [each.status.own_address for each in self.participants]
        for each in self.members():
            is_linked = ReplicationStatus(each.status.info).is_linked
            for node in each.status.nodes:
                if is_linked and node.state == "leading" and node.address not in answering:
                    return f"{each.server} follows the primary {node.address}, which runs but does not answer here"
        return ""

    def describe_majority(self) -> str:
        status = self.best().status
        return (
            f"{len(self.members())} of {number_of(len(status.members), 'member answers', 'members answer')}, "
            f"and {status.majority()} are needed"
        )

    def find(self, address: Address) -> Participant | None:
        found = address_named(address, [each.server.address for each in self.participants])
        return next((each for each in self.participants if each.server.address == found), None)

    def point_at(self, primary: InspectedServer) -> list[InspectedServer]:
        """Outside a cluster: make this server the primary, and the others its replicas. Returns the replicas."""
        others = [each.server for each in self.participants if each.server is not primary]
        promote_alone(primary)
        for other in others:
            other.call("REPLICAOF", primary.address.host, primary.address.port)
        return others


def groups_in(
    session: Session, target: Target, opened: OpenSystem, with_starting: bool = False
) -> list[QuorumGroup]:
    """The shards in which a server has `durability quorum`. Further connections are added to `opened`."""
    groups = []
    for shard in opened.system.shards:
        servers = [server for server in opened.servers if server.node in shard.nodes()]
        group = QuorumGroup(shard, [Participant(server, quorum_of(server)) for server in servers])
        if with_starting and opened.system.kind != "cluster":
            add_unrelated(session, target, opened, group)
        if any(each.status.state or (with_starting and each.is_starting()) for each in group.participants):
            if opened.system.kind != "cluster":
                add_unlisted(session, target, opened, group, with_starting)
            groups.append(group)
    return groups


def add_unrelated(session: Session, target: Target, opened: OpenSystem, group: QuorumGroup) -> None:
    """Add servers that only seemed unrelated, because one that loads its log has no replication history yet."""
    has_no_history = any(each.server.is_primary and each.is_starting() for each in group.participants)
    for node in [node for node, _ in opened.absent if opened.is_unrelated(node)]:
        with suppress(Unreachable, Refused):
            server = InspectedServer(node, session.connect(node.address, target.access))
            opened.servers.append(server)
            found = Participant(server, quorum_of(server))
            if found.is_starting() or (has_no_history and found.status.state):
                group.participants.append(found)


def add_unlisted(
    session: Session, target: Target, opened: OpenSystem, group: QuorumGroup, with_starting: bool
) -> None:
    """Add servers that discovery missed: without their primary, replicas know each other only from the member list."""
    name = group.best().status.group
    tried = [node.address for node, _ in opened.absent]
    seeds = () if opened.system.sentinels else target.seeds
    missing = [] if opened.system.is_copy else [member.parsed_address() for member in group.missing()]
    for address in [*missing, *seeds] if name else ():
        if address is None or address in tried or group.find(address):
            continue
        tried.append(address)
        with suppress(Unreachable, Refused):
            server = InspectedServer(
                DiscoveredNode(address, "replica"), session.connect(address, target.access)
            )
            opened.servers.append(server)
            status = quorum_of(server)
            is_known = status.member_id in [
                each.status.member_id for each in group.participants if each.status.state
            ]
            is_returning = with_starting and Participant(server, status).is_starting()
            if not is_known and (status.group == name or is_returning or follows_member(server, group)):
                group.participants.append(Participant(server, status))


def follows_member(server: InspectedServer, group: QuorumGroup) -> bool:
    primary = status_of(server).primary
    return primary is not None and any(
        each.parsed_address() == primary for each in group.best().status.members
    )

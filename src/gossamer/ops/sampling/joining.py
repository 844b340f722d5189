"""Finds the targets that are parts of one system, which discovery misses while a server is down.

A plan for only a part could promote a second primary, or start an old one beside its successor.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from gossamer.base.copies import CONTINUES, relation
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.reports import Info
from gossamer.ops.common.targets import Address
from gossamer.ops.sampling.followed import Answer, FollowedSystem


def join_parts(systems: list[FollowedSystem], answers: Mapping[Address, Answer]) -> list[FollowedSystem]:
    """The systems that remain once each has taken over the servers of its other parts."""
    if len(systems) < 2:
        return systems
    parts = [Part(system, answers) for system in systems]
    for part in reversed(parts.copy()):
        if whole := next((each for each in parts if each is not part and part.belongs_to(each)), None):
            parts.remove(part)
            whole.absorb(part)
    return [part.system for part in parts]


class Part:
    def __init__(self, system: FollowedSystem, answers: Mapping[Address, Answer]) -> None:
        self.system = system
        self.addresses = set(system.addresses())
        self.statuses = [
            ReplicationStatus(Info(answers[node.address].fields))
            for node in system.nodes()
            if system.kind != "cluster" and node.address in answers and answers[node.address].fields
        ]

    def belongs_to(self, other: Part) -> bool:
        if not (other.system.follows and other.system.shards):
            return False
        if not self.system.kind:
            members = {member.parsed_address() for each in other.statuses for member in each.quorum.offline()}
            return all(each in other.addresses or each in members for each in self.addresses)
        if self.system.kind not in ("single", "replication") or other.system.kind == "cluster":
            return False
        if any(each.is_primary for each in self.statuses):
            return False
        return not self.addresses.isdisjoint(other.addresses) or is_continued(self.statuses, other.statuses)

    def absorb(self, part: Part) -> None:
        system = self.system
        system.seeds += [seed for seed in part.system.seeds if seed not in system.seeds]
        if added := [node for node in part.system.nodes() if node.address not in self.addresses]:
            system.shards[0].replicas.extend(added)
            system.kind = "replication" if system.kind == "single" else system.kind
            system.number_shards()
        self.addresses |= part.addresses
        self.statuses += part.statuses


def is_continued(replicas: Sequence[ReplicationStatus], others: Sequence[ReplicationStatus]) -> bool:
    """Whether another server has all writes of a replica without a link. An earlier copy of the data has not."""
    return any(
        replica.is_link_down and relation(other.info.history(0), replica.info.history(0)) == CONTINUES
        for replica in replicas
        for other in others
    )

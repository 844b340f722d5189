"""What a run of `gossamer failover` is about to change, so that the next run on that target can finish it.

The servers cannot always tell a chain of replicas or a priority that an interrupted run has left from an intended one.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any

from gossamer.ops.cluster.plan import Journal
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.replication import ReplicationStatus, status_of
from gossamer.ops.common.session import Session, Stop
from gossamer.ops.common.system_nodes import InspectedServer
from gossamer.ops.common.targets import Address, Target, TargetError, parse_address
from gossamer.ops.topology.sentinel_promotion import PriorityChanges
from gossamer.ops.topology.successor import candidate_of, lacks_writes


@dataclass(frozen=True)
class Attempt:
    """A failover that a run has begun."""

    history: str | None  # the replication ID before the failover, or the ID of a quorum
    primary: Address
    successor: Address
    # Without Sentinels: the successor's future replicas.
    followers: list[Address] = field(default_factory=list)
    priorities: PriorityChanges = field(default_factory=dict)
    run_ids: list[str] = field(default_factory=list)  # a server forgets `history` after two more promotions
    # The successor's new replication ID, and its last offset of `history`. At a restart, it forgets that link.
    promotion: tuple[str, int] = ("", 0)

    def concerns(self, status: ReplicationStatus) -> bool:
        """Whether a server belongs to the system of this failover, and not to another one at the same addresses."""
        if status.info.run_id in self.run_ids or self.promotion[0] in status.history_ids:
            return True
        return bool(self.history) and self.history in (*status.history_ids, status.quorum.group)

    def lacks_writes(self, candidate: ReplicationStatus, other: ReplicationStatus) -> bool:
        """Whether a server may lack writes that the other has."""
        new_history, end = self.promotion
        if new_history in candidate.history_ids and other.replication_id == self.history:
            return other.offset > end
        return lacks_writes(candidate_of(candidate), candidate_of(other))


def are_roles_unchanged(
    successor: InspectedServer, before: ReplicationStatus, primaries: Sequence[InspectedServer]
) -> bool:
    """Whether the servers prove that the successor has not been promoted, and that no handover is under way.

    A server that has been promoted, even briefly, has a new replication ID.
    """
    try:
        for primary in primaries:  # first, because only a handover could still promote the successor
            status = status_of(primary, "replication")
            if not status.is_primary or status.is_handing_over:
                return False
            if before.is_linked and status.replication_id != before.replication_id:
                return False
        after = status_of(successor, "replication")
    except Unreachable, Refused:
        return False
    return after.is_replica and (after.primary, after.replication_id) == (
        before.primary,
        before.replication_id,
    )


class FailoverJournal:
    def __init__(self, session: Session, target: Target) -> None:
        self.file = Journal("failover", [str(target.seeds[0]), target.sentinel_name], session.options.journal)
        self.end = self.file.end
        self.session = session

    def read(self) -> Attempt | None:
        """The failover of an interrupted run; None if there is no journal, or it is damaged."""
        content: dict[str, Any] = self.file.read()
        try:
            primary, successor, *followers = map(parse_address, content["servers"])
            priorities = {parse_address(at): (int(own), int(new)) for at, own, new in content["priorities"]}
            run_ids = list(map(str, content.get("run_ids", ())))
            new_history, end = content.get("promotion", ("", 0))
            promotion = str(new_history), int(end)
            return Attempt(
                str(content["history"]), primary, successor, followers, priorities, run_ids, promotion
            )
        except KeyError, TypeError, ValueError, AttributeError, TargetError:
            return None

    def begin(
        self,
        old: Address,
        new: InspectedServer,
        followers: Sequence[InspectedServer],
        absent: Sequence[Address],
    ) -> ReplicationStatus:
        """Record a failover without Sentinels. Returns the successor's status before it."""
        status = status_of(new, "replication")
        run_ids = [run_id for each in (new, *followers) if (run_id := each.info("server").run_id)]
        addresses = [*(each.address for each in followers), *absent]
        self.write(
            Attempt(status.quorum.group or status.replication_id, old, new.address, addresses, {}, run_ids)
        )
        return status

    @contextmanager
    def promoting(
        self,
        old: Address,
        new: InspectedServer,
        followers: Sequence[InspectedServer],
        absent: Sequence[Address],
    ) -> Iterator[None]:
        """Record a failover whose first change is the promotion in this block.

        If that is refused or times out, and the servers prove that it had no effect, the record is taken back.
        After a lost connection it remains, because the request may still arrive.
        """
        earlier = self.read()
        before = self.begin(old, new, followers, absent)
        try:
            yield
        except Stop, Refused:
            if not are_roles_unchanged(new, before, [each for each in followers if each.is_primary]):
                if self.read():
                    self.session.print_line(
                        "*** The journal is kept, because this failover may be unfinished."
                    )
            elif earlier:
                self.write(earlier)
            else:
                self.end()
            raise

    def record_promotion(self, successor: InspectedServer) -> None:
        """Record where the successor's new replication history branches off."""
        attempt, copy = self.read(), successor.info("replication").history()
        if attempt and copy.previous_id == attempt.history:
            self.write(replace(attempt, promotion=(copy.replication_id, copy.previous_offset)))

    def write(self, attempt: Attempt) -> None:
        self.file.write(
            {
                "history": attempt.history,
                "run_ids": attempt.run_ids,
                "promotion": attempt.promotion,
                "servers": [str(each) for each in (attempt.primary, attempt.successor, *attempt.followers)],
                "priorities": [[str(address), *values] for address, values in attempt.priorities.items()],
            }
        )

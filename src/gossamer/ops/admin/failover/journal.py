"""What a run of `gossamer failover` is about to change, so that the next run on that target can finish it.

The servers cannot always tell a chain of replicas or a priority that an interrupted run has left from an intended one.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from gossamer.ops.cluster.plan import Journal
from gossamer.ops.common.replication import ReplicationStatus, status_of
from gossamer.ops.common.session import Session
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


class FailoverJournal:
    def __init__(self, session: Session, target: Target) -> None:
        self.file = Journal("failover", [str(target.seeds[0]), target.sentinel_name], session.options.journal)
        self.end = self.file.end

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
        except (KeyError, TypeError, ValueError, AttributeError, TargetError):
            return None

    def begin(
        self,
        old: Address,
        new: InspectedServer,
        followers: Sequence[InspectedServer],
        absent: Sequence[Address],
    ) -> None:
        """Record a failover without Sentinels."""
        status = status_of(new, "replication")
        run_ids = [run_id for each in (new, *followers) if (run_id := each.info("server").run_id)]
        addresses = [*(each.address for each in followers), *absent]
        self.write(
            Attempt(status.quorum.group or status.replication_id, old, new.address, addresses, {}, run_ids)
        )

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

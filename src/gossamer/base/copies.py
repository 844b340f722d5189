"""Decides whether one copy of a data set may replace another, be preferred to it, or justify deleting it.

Owns: the decision, based on replication history and key counts; the server and all tools use it. Must not know
clocks, roles or file names. Being "newest" or "primary" does not make a copy better.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

# How the history of a candidate relates to that of the copy that it would replace.
CONTINUES: Final = 0  # it contains every write of the existing copy
BEHIND: Final = 1  # the existing copy contains every write of the candidate, and more
DIVERGED: Final = 2  # they have a common past, and each has writes that the other lacks
UNRELATED: Final = 3  # no common history is known

ANCESTORS_MAX: Final = 10
RIVALS_MAX: Final = 4


@final
class Copy:
    """What is known about one copy. An empty `replication_id` means that its history is unknown.

    `offset` is the last byte of the replication stream that it contains. After a promotion, it shares the history
    `previous_id` up to `previous_offset`. The attributes from `ancestors` on are set only with the directive
    `safe-start-guard`.
    """

    def __init__(
        self,
        keys: i64,
        replication_id: str = "",
        offset: i64 = 0,
        previous_id: str = "",
        previous_offset: i64 = 0,
    ) -> None:
        self.keys: i64 = keys
        self.replication_id: str = replication_id
        self.offset: i64 = offset
        self.previous_id: str = previous_id
        self.previous_offset: i64 = previous_offset
        self.ancestors: dict[str, i64] = {}  # earlier replication ID -> last shared offset; oldest first
        self.restarts: list[str] = []  # the ancestors that ended in a restart rather than a failover
        self.rivals: list[str] = []  # histories that were found to conflict with this one
        self.started_empty: bool = False  # it has no history but its own and `ancestors`

    def at(self, keys: i64, replication_id: str, offset: i64) -> Copy:
        """A Copy with the same earlier history, but this key count, replication ID and offset."""
        other = Copy(keys, replication_id, offset, self.previous_id, self.previous_offset)
        other.ancestors = self.ancestors.copy()
        other.restarts = self.restarts.copy()
        other.rivals = self.rivals.copy()
        other.started_empty = self.started_empty
        return other

    def add_ancestor(self, replication_id: str, end: i64, by_restart: bool) -> None:
        self.ancestors.pop(replication_id, 0)
        self.ancestors[replication_id] = end
        if len(self.ancestors) > ANCESTORS_MAX:
            del self.ancestors[next(iter(self.ancestors))]
            self.started_empty = False
        self.restarts = [each for each in self.restarts if each in self.ancestors and each != replication_id]
        if by_restart:
            self.restarts.append(replication_id)

    def add_rival(self, replication_id: str) -> None:
        if replication_id and replication_id not in self.rivals:
            self.rivals = [*self.rivals, replication_id][-RIVALS_MAX:]

    def end_in(self, replication_id: str) -> i64:
        """The last offset of that history which this copy contains; -1 if it is not known to share it."""
        if replication_id and replication_id == self.replication_id:
            return self.offset
        if replication_id and replication_id == self.previous_id:
            return self.previous_offset
        return self.ancestors.get(replication_id, -1)


def relation(candidate: Copy, existing: Copy) -> i64:
    """How the candidate's history relates to the existing copy's: CONTINUES, BEHIND, DIVERGED or UNRELATED."""
    if candidate.end_in(existing.replication_id) >= existing.offset:
        return CONTINUES
    if existing.end_in(candidate.replication_id) >= candidate.offset:
        return BEHIND
    for replication_id in [existing.replication_id, existing.previous_id, *existing.ancestors]:
        if candidate.end_in(replication_id) >= 0:
            return DIVERGED
    return UNRELATED


def has_collapsed(keys_before: i64, keys_after: i64) -> bool:
    """Whether more than half of the keys are gone."""
    return keys_after * 2 < keys_before


def objection(candidate: Copy, existing: Copy) -> str:
    """Why `candidate` must not replace `existing` without an operator's consent; empty if it may.

    A candidate that continues the history is always accepted, because its deletions came from commands. Losing the
    last writes is accepted after a failover, but not after a restart. A recorded conflict (`rivals`) never expires.
    Otherwise the candidate is refused only if it has fewer than half as many keys.
    """
    how = relation(candidate, existing)
    if how == CONTINUES:
        return ""
    if how == BEHIND:
        return "it is an earlier state of the same replication history"
    if existing.replication_id in candidate.restarts:
        missing: i64 = existing.offset - candidate.end_in(existing.replication_id)
        return f"it restarted without the last {missing} bytes of the replication history"
    if has_collapsed(existing.keys, candidate.keys):
        return f"it has another replication history, and {candidate.keys} keys instead of {existing.keys}"
    for rival in existing.rivals:
        if existing.keys > 0 and candidate.end_in(rival) > existing.end_in(rival):
            return "it has another replication history, and each has writes that the other lacks"
    return ""

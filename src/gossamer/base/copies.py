"""The rule by which one copy of a data set may replace, delete or be chosen over another.

Owns: the decision, from replication history and key counts. The server and the tools all ask here.
Must not know: clocks, roles or file names. "Newest" and "primary" say nothing about which copy is better.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

# How the history of a candidate relates to that of the copy that it would replace.
CONTINUES: Final = 0  # it contains every write of the existing copy
BEHIND: Final = 1  # the existing copy contains every write of the candidate, and more
DIVERGED: Final = 2  # they have a common past, and each has writes that the other lacks
UNRELATED: Final = 3  # no common history is known


@final
class Copy:
    """What is known about one copy. An empty `replication_id` means that its history is unknown.

    `offset` is the last byte of the replication stream that it contains. After a promotion, it shares the history
    `previous_id` up to `previous_offset`.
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

    def end_in(self, replication_id: str) -> i64:
        """The last offset of that history which this copy contains; -1 if it is not known to share it."""
        if replication_id and replication_id == self.replication_id:
            return self.offset
        if replication_id and replication_id == self.previous_id:
            return self.previous_offset
        return -1


def relation(candidate: Copy, existing: Copy) -> i64:
    if candidate.end_in(existing.replication_id) >= existing.offset:
        return CONTINUES
    if existing.end_in(candidate.replication_id) >= candidate.offset:
        return BEHIND
    if candidate.end_in(existing.replication_id) >= 0 or candidate.end_in(existing.previous_id) >= 0:
        return DIVERGED
    return UNRELATED


def has_collapsed(keys_before: i64, keys_after: i64) -> bool:
    """Whether more than half of the keys are gone."""
    return keys_after * 2 < keys_before


def objection(candidate: Copy, existing: Copy) -> str:
    """Why `candidate` must not take the place of `existing` without an operator's consent; empty if it may.

    A continued history may have any content, because its deletions were commanded. Otherwise the content decides.
    """
    how = relation(candidate, existing)
    if how == CONTINUES:
        return ""
    if how == BEHIND:
        return "it is an earlier state of the same replication history"
    if has_collapsed(existing.keys, candidate.keys):
        return f"it has another replication history, and {candidate.keys:,} keys instead of {existing.keys:,}"
    return ""

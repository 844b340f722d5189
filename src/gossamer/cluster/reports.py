"""Failure reports: which other nodes have reported a node as unreachable, and when.

When part of a large cluster fails, every node repeatedly gets reports about each failed node from hundreds of
others. So a report is stored as one byte, indexed by the reporter's `Node.number`.

Invariants: a report is valid for `validity_ms`, to a precision of one sixteenth; `count` is the number of
nonzero bytes.
"""

from __future__ import annotations

from typing import Final, final

from librt.vecs import append, vec
from mypy_extensions import i64, u8

PARTS: Final = 16  # time units ("parts") per `validity_ms`
LATEST: Final = 250  # the largest timestamp stored in a byte, in those units


@final
class Reports:
    """The reports about one node. In its methods, `validity_ms` is how long each report is valid."""

    def __init__(self) -> None:
        self.started_ms: i64 = 0
        self.times: vec[u8] = vec[u8]()  # by reporter: 0, or 1 + the time since `started_ms` in parts
        self.count: i64 = 0

    def add(self, number: i64, now_ms: i64, validity_ms: i64) -> bool:
        """Record a node's report, and return whether it is new."""
        part_ms: i64 = validity_ms // PARTS + 1
        if self.count == 0:
            self.started_ms = now_ms
        at: i64 = (now_ms - self.started_ms) // part_ms + 1
        if at > LATEST:
            self.drop_older(now_ms, validity_ms)
            self.begin_later(at - PARTS - 2, part_ms)
            at = (now_ms - self.started_ms) // part_ms + 1
        while i64(len(self.times)) <= number:
            self.times = append(self.times, u8(0))
        is_new: bool = self.times[number] == 0
        if is_new:
            self.count += 1
        self.times[number] = u8(at & 0xFF)
        return is_new

    def begin_later(self, parts: i64, part_ms: i64) -> None:
        """Move the time base forward. The caller has dropped all older reports."""
        if self.count == 0:
            self.started_ms += parts * part_ms
            return
        index: i64 = 0
        while index < i64(len(self.times)):
            at: i64 = i64(self.times[index])
            if at:
                self.times[index] = u8((at - parts) & 0xFF)
            index += 1
        self.started_ms += parts * part_ms

    def drop(self, number: i64) -> bool:
        """Remove a node's report, and return whether there was one."""
        if number >= i64(len(self.times)) or self.times[number] == 0:
            return False
        self.times[number] = u8(0)
        self.count -= 1
        return True

    def drop_older(self, now_ms: i64, validity_ms: i64) -> None:
        """Drop the expired reports."""
        oldest: i64 = (now_ms - validity_ms - self.started_ms) // (validity_ms // PARTS + 1) + 1
        if oldest <= 1:
            return
        index: i64 = 0
        while index < i64(len(self.times)):
            at: i64 = i64(self.times[index])
            if at and at < oldest:
                self.times[index] = u8(0)
                self.count -= 1
            index += 1

    def numbers(self) -> list[int]:
        """The numbers of the reporting nodes."""
        found: list[int] = []
        index: i64 = 0
        while index < i64(len(self.times)):
            if self.times[index]:
                found.append(int(index))
            index += 1
        return found

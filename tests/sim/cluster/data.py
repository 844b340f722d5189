"""The data of a simulated cluster node.

Data is a chain of `Version`s, one for each write, that is never changed: a replica that follows has its primary's
version of a moment ago, and a copy costs nothing.
"""

from __future__ import annotations

from typing import Final


class Version:
    """The data set after one more write, or, if `slot` is -1, after the keys of the slots `dropped` were
    deleted.
    """

    __slots__ = ("added", "before", "dropped", "offset")

    def __init__(
        self, before: Version | None, added: tuple[int, int] | None, dropped: frozenset[int]
    ) -> None:
        self.before = before
        self.added = added  # slot and number of a write
        self.dropped = dropped  # slots whose keys were deleted
        self.offset: int = 1 if before is None else before.offset + 1

    def writes(self) -> set[tuple[int, int]]:
        """Everything that is in the data set."""
        found: set[tuple[int, int]] = set()
        gone: set[int] = set()
        version: Version | None = self
        while version is not None:
            if version.added is not None and version.added[0] not in gone:
                found.add(version.added)
            gone |= version.dropped
            version = version.before
        return found


EMPTY: Final = Version(None, None, frozenset())


def contains(version: Version, wanted: Version) -> bool:
    """Whether a data set has come from another one by more writes."""
    at: Version | None = version
    while at is not None and at.offset > wanted.offset:
        at = at.before
    return at is wanted

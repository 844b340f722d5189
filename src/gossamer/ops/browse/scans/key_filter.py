"""Which keys a scan lists. The list, a deletion and an export with the same filter cover the same keys."""

from __future__ import annotations

from dataclasses import dataclass
from os.path import commonprefix
from typing import Final

from gossamer.ops.browse.scans.memory import PrefixGroup
from gossamer.ops.browse.scans.name_search import NameSearch, matches
from gossamer.ops.browse.text import BrowseError, glob_literal, literal_of
from gossamer.ops.data.dataset import Name

TTL_FILTERS: Final = {
    "": range(8),
    "expiring": range(1, 8),
    **{name: [group] for group, name in enumerate("never expired hour day week month year later".split())},
}


@dataclass(frozen=True)
class Selection:
    """The keys and the folders that the user has selected."""

    names: frozenset[Name]
    folders: tuple[bytes, ...] = ()


@dataclass(frozen=True)
class ScanFilter:
    """A key must meet all of these conditions."""

    pattern: bytes = b"*"
    db: int = -1  # -1: all
    type: str = ""
    ttl: str = ""  # a key of TTL_FILTERS
    measures_all: bool = False  # also the types that a server must read whole to measure them
    group: bytes = b""  # with `without` and `without_stems`: a `PrefixGroup` of the memory report
    without: bytes = b""
    without_stems: bytes = b""
    search: str = ""  # see name_search.py
    selection: Selection | None = None

    def __post_init__(self) -> None:
        if self.ttl not in TTL_FILTERS:
            raise BrowseError(f"The TTL filter must be one of {', '.join(filter(None, TTL_FILTERS))}.")


class NameFilter:
    """The conditions of a `ScanFilter` on names and databases. `pattern` is for SCAN, and may match more."""

    def __init__(self, wanted: ScanFilter, separator: bytes) -> None:
        self.wanted = wanted
        self.search = NameSearch(wanted.search) if wanted.search else None
        grouping = (wanted.group, wanted.without, wanted.without_stems)
        self.group = PrefixGroup(*grouping, separator) if any(grouping) else None
        patterns = [wanted.pattern, *(each.pattern for each in (self.search, self.group) if each)]
        if selection := wanted.selection:
            shared = commonprefix([*selection.folders, *(key for _, key in selection.names)])
            patterns.append(glob_literal(shared or b"") + b"*")
        self.pattern = next((each for each in patterns if each != b"*"), b"*")
        self.is_pattern_exact = not (self.group or selection) and (
            self.search is None or (self.search.globs == {self.pattern} and wanted.pattern == b"*")
        )

    def needs_walk(self) -> bool:
        return self.wanted.selection is None or bool(self.wanted.selection.folders)

    def known_names(self) -> list[Name]:
        """The keys that can be looked up at once, without waiting until a scan reaches them."""
        if self.wanted.selection:
            return sorted(self.wanted.selection.names)
        literal = literal_of(self.wanted.pattern.removeprefix(b"*").removesuffix(b"*"))
        keys = sorted(self.search.names) if self.search else [literal] if literal else []
        return [(max(self.wanted.db, 0), key) for key in keys]

    def accepts(self, db_index: int, key: bytes) -> bool:
        wanted, selection = self.wanted, self.wanted.selection
        return (
            wanted.db in (-1, db_index)
            and (selection is None or (db_index, key) in selection.names or key.startswith(selection.folders))
            and matches(wanted.pattern, key)
            and (self.search is None or key in self.search)
            and (self.group is None or key in self.group)
        )

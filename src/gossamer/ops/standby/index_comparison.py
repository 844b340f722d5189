"""Compares the definitions of the search indexes that both sites have.

FT.INFO counts as a use, and so keeps a temporary index and its documents from expiring. The active site is therefore
asked only until an index was seen equal. Its later changes reach the standby, or are reported as losses.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from gossamer.ops.common.client import Refused, Reply, pairs
from gossamer.ops.common.discovery import as_list
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.targets import Address
from gossamer.ops.data.indexes import description
from gossamer.ops.data.router import Router, RouterLink
from gossamer.ops.data.server_info import search_indexes_of

RELEASE_FIELDS: Final = ("redis_version", "valkey_version", "gossamer_version")


class IndexComparison:
    def __init__(self) -> None:
        self.equal: dict[Address, dict[bytes, list[Reply]]] = {}  # the standby's definitions
        self.losses: dict[str, str] = {}

    def note_losses(self, losses: Mapping[str, str]) -> None:
        if losses != self.losses:
            self.equal, self.losses = {}, dict(losses)

    def differing(self, link: RouterLink, source: Router, names: set[bytes]) -> set[bytes]:
        """Of these indexes of a primary of the standby. If the source's shards disagree, any may be right."""
        known = self.equal.get(link.address, {})
        held = {name: found for name in sorted(names) if (found := definition(link, name)) is not None}
        equal = self.equal[link.address] = {
            name: found
            for name, found in held.items()
            if known.get(name) == found
            or any(agrees(source.link(at), name, link, found) for at in source.addresses)
        }
        return names - equal.keys()


def definition(link: RouterLink, name: bytes) -> list[Reply] | None:
    """None if the node has no such index."""
    try:
        link.select(0)
        *parts, stopwords = description(link, name)
    except Refused:
        if name in search_indexes_of(link):
            raise
        return None
    return [*parts, stopwords and sorted(map(repr, as_list(stopwords)))]


def agrees(source: RouterLink, name: bytes, target: RouterLink, found: list[Reply]) -> bool:
    if (wanted := definition(source, name)) is None:
        return False
    if wanted == found:
        return True
    releases = {tuple(map(info_of(link, "server").get, RELEASE_FIELDS)) for link in (source, target)}
    return len(releases) > 1 and common_part(wanted) == common_part(found)


def common_part(described: list[Reply]) -> object:
    """What all makes and releases describe alike: which keys are indexed, and the name and type of each field."""
    keys, fields = pairs(described[1]), map(pairs, as_list(described[2]))
    prefixes = {repr(each) for each in as_list(keys.get("prefixes")) if each}
    names = {repr([each.get(part) for part in ("identifier", "attribute", "type")]) for each in fields}
    return keys.get("key_type"), prefixes, keys.get("filter"), names

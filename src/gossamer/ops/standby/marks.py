"""The role mark: the part of a site's state that each node keeps outside its keys. Makes no connections.

A flush, an eviction or an older snapshot takes the records (records.py) away or back, but not the marks. A state is
always written to the records first, so a mark that is later than they are shows that they were lost.

    ROLE/GENERATION/PAIR/VERSION/FLAGS/PEER     active/2/9f0c1d2e3a4b5c6d/7/promoted/10.1.0.1%3A6379

Further parts, of later releases, are ignored.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Final
from urllib.parse import quote, unquote

from gossamer.ops.data.dataset import DataError
from gossamer.ops.standby.records import ACTIVE, FORMER, STANDBY, SiteState

PEER_MAX: Final = 1000  # bytes; a server limits the length of a mark


def mark_of(state: SiteState) -> str:
    flags = [
        name for name, is_set in (("promoted", state.is_promoted), ("refused", state.has_refused)) if is_set
    ]
    peer = quote(state.peer.encode()[:PEER_MAX], safe="")
    return f"{state.role}/{state.generation}/{state.pair}/{state.version}/{'+'.join(flags)}/{peer}"


def state_in(mark: str) -> SiteState:
    try:
        role, generation, pair, version, flags, peer, *_ = mark.split("/")
        state = SiteState(pair, int(generation), role, peer=unquote(peer), version=int(version))
    except ValueError:
        raise DataError(f"the role mark {mark!r} of a node is damaged") from None
    state.is_promoted, state.has_refused = "promoted" in flags.split("+"), "refused" in flags.split("+")
    return state


def needs_mark(state: SiteState) -> bool:
    """No generation is older than the first, so its active site need not have its users and files changed."""
    return (state.role, state.generation) != (ACTIVE, 1)


def is_same(one: SiteState, other: SiteState) -> bool:
    """Whether two states differ only in what a mark need not follow, such as the owner."""
    return mark_of(replace(one, version=other.version)) == mark_of(other)


def is_later(one: SiteState, other: SiteState) -> bool:
    """Compares two states of one site. Generations of different pairs say nothing about each other."""
    if one.pair == other.pair and one.generation != other.generation:
        return one.generation > other.generation
    if one.pair == other.pair and (one.role == ACTIVE) != (other.role == ACTIVE):
        return other.role == ACTIVE  # a site becomes active only with a new generation
    return one.version > other.version


def latest(states: Iterable[SiteState]) -> SiteState | None:
    found = None
    for state in states:
        if found is None or is_later(state, found):
            found = state
    return found


def combined(recorded: SiteState | None, marked: SiteState | None) -> SiteState | None:
    """A site's state. Its owner is always that of the records, which fence the processes."""
    if recorded is None or marked is None:
        return recorded or marked
    state = replace(marked, owner=recorded.owner) if is_later(marked, recorded) else recorded
    if (recorded.role, state.role) == (
        FORMER,
        STANDBY,
    ):  # `rejoin` has not saved these keys, but another node's
        state = replace(state, role=FORMER)
    return replace(state, version=max(marked.version, recorded.version))

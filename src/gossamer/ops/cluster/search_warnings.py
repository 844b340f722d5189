"""Warns of changes that turn search off: queries span shards only if every node of the cluster takes part."""

from __future__ import annotations

from collections.abc import Sequence

from gossamer.ops.cluster.plan import Move
from gossamer.ops.cluster.view import ClusterView, Member, serving
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, text_of
from gossamer.ops.common.discovery import SLOTS
from gossamer.ops.common.session import Session
from gossamer.ops.data.server_info import ACROSS_SHARDS, NEEDS_ALL_SLOTS, search_indexes_of


def spans_shards(member: Member) -> bool:
    """Whether a node takes part in queries across shards, and so do all that it knows. True if it does not tell."""
    try:
        return member.info("modules").get(ACROSS_SHARDS) == "1"
    except Refused:  # the user may lack permission for INFO
        return True


def indexes_of(member: Member) -> str:
    """Describes the indexes of a Gossamer node; empty if it has none, or is another product."""
    try:
        count = member.info("modules").number("search_number_of_indexes")
        if not count or not member.is_gossamer():
            return ""
    except Refused:  # the user may lack permission for INFO
        return ""
    try:
        return f"the search indexes {', '.join(map(text_of, search_indexes_of(member)))}"
    except Refused:
        return number_of(count, "search index", "search indexes")


def local_indexes_of(member: Member, members: Sequence[Member]) -> str:
    """Like `indexes_of`, but only if queries cannot span shards. All are asked: a node may have only just joined."""
    indexes = indexes_of(member)
    return indexes if indexes and not all(map(spans_shards, members)) else ""


def warn(session: Session, text: str) -> None:
    """Print a warning once per run, and add it to the JSON document."""
    warnings = session.document.setdefault("warnings", [])
    assert isinstance(warnings, list)
    if text not in warnings:
        warnings.append(text)
        session.print_error(f"[WARNING] {text}")


def warn_before_moves(session: Session, view: ClusterView, moves: Sequence[Move]) -> None:
    sources = {move.source for move in moves}
    for member in view.primaries():
        if member.node_id in sources and member.me.slot_count() == SLOTS:
            if indexes := local_indexes_of(member, view.members):
                warn(session, f"Moving slots away from {member} turns off {indexes}: {NEEDS_ALL_SLOTS}.")


def warn_before_joining(session: Session, view: ClusterView, new: Sequence[Member], gets_slots: bool) -> None:
    """Warn if new nodes turn queries off: at once, or, in a cluster of one shard, when they get a part of the slots."""
    owners = serving(view.members)
    if not owners or not (indexes := local_indexes_of(owners[0], [*view.members, *new])):
        return
    if len(owners) == 1 and gets_slots:
        text = f"{owners[0]} has {indexes}. Giving slots to the new node will turn them off"
        warn(session, f"{text}: {NEEDS_ALL_SLOTS}.")
    elif len(owners) > 1 and all(map(spans_shards, view.members)):
        outsiders = ", ".join(str(member) for member in new if not spans_shards(member))
        warn(session, f"Adding {outsiders} turns off {indexes}: {NEEDS_ALL_SLOTS}.")


def warn_before_assigning(session: Session, view: ClusterView, member: Member, slot_count: int) -> None:
    """Warn if the member's search indexes need all slots, and it is about to own only `slot_count` of them."""
    if slot_count < SLOTS and (indexes := local_indexes_of(member, view.members)):
        warn(session, f"{member} has {indexes}, which cannot be queried: {NEEDS_ALL_SLOTS}.")


def warn_of_unusable_indexes(session: Session, view: ClusterView) -> None:
    if any(map(indexes_of, view.primaries())) and not all(map(spans_shards, view.members)):
        for member in view.primaries():
            warn_before_assigning(session, view, member, member.me.slot_count() - len(member.me.migrating))

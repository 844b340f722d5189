"""Warns of changes that disable search indexes, which work only in a shard that serves all slots."""

from __future__ import annotations

from collections.abc import Sequence

from gossamer.base.info import number_in
from gossamer.ops.cluster.plan import Move
from gossamer.ops.cluster.view import ClusterView, Member
from gossamer.ops.common.client import Refused, text_of
from gossamer.ops.common.discovery import SLOTS
from gossamer.ops.common.session import Session
from gossamer.ops.data.server_info import search_indexes_of

RULE = "search (FT.*) works only in a shard that serves all slots"


def indexes_of(member: Member) -> str:
    """Describes the indexes of a Gossamer node; empty if it has none, or is another product."""
    try:
        count = number_in(member.info("modules"), "search_number_of_indexes")
        if not count or not member.is_gossamer():
            return ""
    except Refused:  # the user may lack permission for INFO
        return ""
    try:
        return f"the search indexes {', '.join(map(text_of, search_indexes_of(member)))}"
    except Refused:
        return f"{count} search indexes"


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
        if member.node_id in sources and member.me.slot_count() == SLOTS and (indexes := indexes_of(member)):
            warn(
                session,
                f"Moving slots away from {member} turns off {indexes}: {RULE}, and indexes do not move with slots.",
            )


def warn_before_new_shard(session: Session, view: ClusterView) -> None:
    for member in view.primaries():
        if member.me.slot_count() == SLOTS and (indexes := indexes_of(member)):
            warn(session, f"{member} has {indexes}. Giving slots to the new node will turn them off: {RULE}.")


def warn_before_assigning(session: Session, member: Member, slot_count: int) -> None:
    """Warn if the member has search indexes and is about to own only `slot_count` of the slots."""
    if slot_count < SLOTS and (indexes := indexes_of(member)):
        warn(session, f"{member} has {indexes}, which cannot be queried: {RULE}.")


def warn_of_unusable_indexes(session: Session, view: ClusterView) -> None:
    for member in view.primaries():
        warn_before_assigning(session, member, member.me.slot_count() - len(member.me.migrating))

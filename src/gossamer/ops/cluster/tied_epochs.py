"""Finds the primaries whose claims the other nodes ignore, because a dead primary's config epoch is no lower.

A Redis or Valkey replica takes no new config epoch if its own is the greatest, even if its primary has the same one.
A collision of epochs while it was an empty primary can cause that. Only a higher epoch wins slots, and a dead primary
resolves no collision, so its slots stay unserved.
"""

from __future__ import annotations

from typing import Final

from gossamer.ops.cluster.epoch_guard import CONTACT_TIMEOUT_S, could_undo_failover, require_contact
from gossamer.ops.cluster.view import ClusterView, Member, slots_of
from gossamer.ops.common.session import Stop
from gossamer.ops.common.waiting import wait_for

CURRENT_EPOCH: Final = "cluster_current_epoch"


def tied_primaries(view: ClusterView) -> list[Member]:
    """The primaries whose slots another member ascribes to an absent node with the same config epoch."""
    present = {member.node_id for member in view.members}
    ascribed: dict[int, set[tuple[int, int]]] = {}  # ranges of slots, by epoch
    for member in view.members:
        for node in member.known:
            if node.slots and node.node_id not in present:
                ascribed.setdefault(node.config_epoch, set()).update(node.slots)
    return [
        primary
        for primary in view.primaries()
        if (ranges := ascribed.get(primary.me.config_epoch))
        and not primary.slots().isdisjoint(slot for first, last in ranges for slot in range(first, last + 1))
    ]


def outranked_slots(view: ClusterView, primary: Member) -> set[int]:
    """The slots of a primary that another member ascribes to an absent node with a higher config epoch.

    DELSLOTS and ADDSLOTS without a new epoch cause that, and gossip never ends it. A primary that has not heard of the
    higher epoch is merely out of date: it must give the slots up, so they do not count.
    """
    present = {member.node_id for member in view.members}
    heard = {(node.node_id, node.config_epoch) for node in primary.known if node.node_id not in present}
    return primary.slots().intersection(
        slot
        for member in view.members
        for node in member.known
        if node.config_epoch > primary.me.config_epoch and (node.node_id, node.config_epoch) in heard
        for slot in slots_of(node)
    )


def raise_epoch(view: ClusterView, primary: Member) -> None:
    """BUMPEPOCH does nothing on the node with the greatest epoch, so another one goes first. Raises Stop."""

    def is_overtaken() -> bool:
        return primary.figure(CURRENT_EPOCH) > primary.me.config_epoch

    # A replica is preferred, because it has no claim that a new epoch could strengthen.
    for other in sorted(view.members, key=lambda member: member.is_primary):
        if other is primary or is_overtaken():
            continue
        if other.is_primary and could_undo_failover(view, other):
            require_contact(view, other)
        other.cluster("BUMPEPOCH")
        if other.figure(CURRENT_EPOCH) > primary.me.config_epoch:
            break
    if not wait_for(is_overtaken, CONTACT_TIMEOUT_S):
        raise Stop(f"[ERR] {primary} has not heard of a later config epoch; run the same command again.")
    primary.cluster("BUMPEPOCH")
    primary.read()

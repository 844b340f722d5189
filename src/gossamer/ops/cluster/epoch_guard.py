"""Checks around commands that make a primary take a new config epoch without a vote.

A Redis or Valkey primary that does so while it is cut off can later outrank the replica that replaced it, and win
all its slots back with old data. Gossamer nodes prevent that among themselves.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from gossamer.ops.cluster.move_checks import product_of
from gossamer.ops.cluster.view import ClusterView, Member
from gossamer.ops.common.client import Unreachable
from gossamer.ops.common.discovery import listed_node
from gossamer.ops.common.session import Stop
from gossamer.ops.common.waiting import wait_for

CONTACT_TIMEOUT_S: Final = 15.0
PONGS: Final = "cluster_stats_messages_pong_received"


def could_undo_failover(view: ClusterView, primary: Member) -> bool:
    """Whether the primary would take a new epoch, and its shard has both a replica and a Redis or Valkey node."""
    replicas = view.replicas_of(primary.node_id)
    if not replicas or 0 < primary.figure("cluster_my_epoch") == primary.figure("cluster_current_epoch"):
        return False
    with suppress(Unreachable):
        return any(product_of(member)[0] != "gossamer" for member in [primary, *replicas])
    return True


def is_seen(view: ClusterView, primary: Member, epoch: int) -> bool:
    """Whether all primaries see `primary` as a working primary whose config epoch is at least `epoch`."""
    for member in view.primaries():
        node = listed_node(member.connection, primary.node_id)
        if node is not None and (node.role != "primary" or node.is_failing() or node.config_epoch < epoch):
            return False
    return True


def require_contact(view: ClusterView, primary: Member) -> None:
    """Wait for a new PONG at the primary, which pings once a second. Raises Stop if it is cut off or suspected."""
    before = primary.message_count(PONGS)
    if not wait_for(
        lambda: primary.message_count(PONGS) > before and is_seen(view, primary, 0), CONTACT_TIMEOUT_S
    ):
        raise Stop(
            f"\n[ERR] {primary} is cut off from other nodes on the cluster bus, so giving it a slot could undo "
            "a failover. Restore the connection and run the same command again."
        )


def require_epoch_known(view: ClusterView, primary: Member) -> None:
    """Raise Stop unless the other primaries learn this primary's new epoch.

    Only then does a later election get a higher epoch.
    """
    epoch = primary.figure("cluster_my_epoch")
    if not wait_for(lambda: is_seen(view, primary, epoch), CONTACT_TIMEOUT_S):
        raise Stop(
            f"\n[ERR] {primary} took config epoch {epoch}, but not all primaries have heard of it. "
            f"{return_advice(view, primary)}"
        )


def return_advice(view: ClusterView, primary: Member) -> str:
    seed = next(member for member in view.members if member is not primary)
    return (
        f"If a replica replaces it, stop {primary} before it reconnects, and add it again as a new node; otherwise it "
        f"can win its slots back with old data. Then run {seed.recommend('cluster fix')}, and the same "
        "command again."
    )


@contextmanager
def claiming(view: ClusterView, primary: Member) -> Iterator[None]:
    """Around SETSLOT NODE. A Redis or Valkey node that fails in it may return with an epoch that nobody has heard."""
    is_exposed = bool(view.replicas_of(primary.node_id)) and not primary.is_gossamer()
    try:
        yield
    except Unreachable as error:
        if not is_exposed or error.address != primary.address:
            raise
        raise Stop(f"\n[ERR] {error}, while it was taking slots. {return_advice(view, primary)}") from None

"""Finds the cluster of an interrupted run again, also if the node that the user named has left it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from gossamer.ops.cluster.view import ClusterView, Member, NoCluster, join_member, settled_view
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.discovery import unowned_slots
from gossamer.ops.common.session import Session, Stop, stop_on
from gossamer.ops.common.targets import Address
from gossamer.ops.topology.identity import Match, ids_in, match_nodes


@dataclass(frozen=True)
class EarlierRun:
    """The cluster that an interrupted run worked on."""

    node_ids: frozenset[str]
    addresses: Sequence[Address]
    journal: str  # the path of the file


def join_earlier(session: Session, earlier: EarlierRun) -> Member | None:
    """Connect to the node that knows most of that cluster, preferably a named one. None if no address leads to it."""
    found: list[Member] = []
    covered: set[Address] = set()

    def rank(member: Member) -> tuple[Match, int]:
        return match_nodes(earlier.node_ids, member.known), len(earlier.node_ids & ids_in(member.known))

    for address in dict.fromkeys([*session.options.seeds, *earlier.addresses]):
        if address not in covered:
            with suppress(Unreachable, Refused, NoCluster):  # if all fail, the caller reports the named one
                found.append(member := join_member(session, address, earlier.node_ids))
                if rank(member)[0] == Match.SAME:
                    break
                if rank(member)[0] and not unowned_slots(member.known):
                    covered.update(node.address for node in member.known if not node.is_failing())
    best = max((member for member in found if rank(member)[0]), key=rank, default=None)
    ClusterView([member for member in found if member is not best]).close()
    if best is not None and best.address not in session.options.seeds:
        session.print_line(f"*** Continuing through {best}, a node of the cluster of the interrupted run.")
    return best


def refuse_other_cluster(view: ClusterView, earlier: EarlierRun) -> None:
    """A whole new cluster without keys is taken for the old one, created again."""
    first = view.members[0]
    if earlier.node_ids & ids_in(first.known) or view.uncovered() or any(m.databases() for m in view.members):
        raise Stop(
            f"[ERR] {first} is not in the cluster of an interrupted run of this command, and no node of that "
            f"cluster answers. To work on the cluster of {first} instead, delete {earlier.journal}."
        )


@contextmanager
def resumed_view(session: Session, earlier: EarlierRun | None) -> Iterator[ClusterView]:
    """`settled_view` of the earlier run's cluster, or else of the one that the options name."""
    found = join_earlier(session, earlier) if earlier else None
    with settled_view(session, found) as view:
        if earlier and not found:
            with stop_on(Refused):
                refuse_other_cluster(view, earlier)
        yield view

"""Makes sure that the nodes of a move know who owns its slots, and whether they are open.

Redis ignores gossip about a slot for as long as it imports that slot. If it had not heard of the owner yet, or the
owner fails over, it replies CLUSTERDOWN to clients, and also to the commands that would finish the move.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from gossamer.ops.cluster.view import ClusterView, Member, ranges_text, slots_of
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Refused, Word
from gossamer.ops.common.session import Stop
from gossamer.ops.common.waiting import attempts, retry_refused, wait_for

GOSSIP_S: Final = 15.0
RETRY_S: Final = 0.2
CLAIM_POLL_S: Final = 0.001  # a new owner announces itself at once
NOT_HEARD_OF: Final = ("Unknown node", "not a master")  # errors of SETSLOT


def listed_slots(member: Member, owner: Member) -> set[int]:
    """The slots of `owner`, as `member` last reported them."""
    return {slot for node in member.known if node.node_id == owner.node_id for slot in slots_of(node)}


def slots_to_tell(member: Member, owner: Member, slots: Sequence[int]) -> Sequence[int]:
    """The slots for which a primary needs SETSLOT NODE.

    Valkey waits for its replicas in each one, so it gets none for the slots that it has learned by gossip.
    """
    if not member.blocks_in_setslot():
        return slots
    member.read()
    heard = listed_slots(member, owner).difference(member.me.migrating, member.me.importing)
    return [slot for slot in slots if slot not in heard]


def require_ready(source: Member, target: Member, slots: Sequence[int]) -> None:
    """Wait until the slots can move while clients use them. Raises Stop if they cannot."""

    def is_ready() -> bool:
        source.read()
        target.read()
        return not obstacle(source, target, slots)

    if obstacle(source, target, slots) and not wait_for(is_ready, GOSSIP_S):
        if reason := obstacle(source, target, slots):
            raise Stop(f"\n[ERR] {reason}. Check the cluster bus, and run the same command again.")


def send_when_accepted(
    member: Member, requests: Sequence[Sequence[Word]], timeout_s: float, but: str = ""
) -> None:
    """`cluster_each`, repeated after TRYAGAIN: a restarted node moves no slot until its replicas have reported."""
    retry_refused(
        lambda: member.cluster_each(requests, but),
        lambda error: error.code() == "TRYAGAIN",
        timeout_s,
        RETRY_S,
    )


def obstacle(source: Member, target: Member, slots: Sequence[int]) -> str:
    """Why no move of the slots may begin yet; empty if it may."""
    if unknown := source.slots().intersection(slots) - listed_slots(target, source):
        return f"{target} has not heard that {source} owns slots {ranges_text(unknown)}"
    if not any(node.node_id == target.node_id and node.role == "primary" for node in source.known):
        return f"{source} has not heard that {target} is a primary"
    if target.report()["cluster_state"] != "ok" and source.report()["cluster_state"] == "ok":
        return f"{target} reports that the cluster is down, so it would refuse the clients of {source}"
    return ""


def unknown_owners(view: ClusterView, importer: Member) -> list[tuple[Member, list[int]]]:
    """The slots that a node imports without knowing their owner, by owner. A slot that two nodes claim is left out."""
    if not importer.me.importing:
        return []
    owners = view.owners()
    undisputed = {slot for slot in importer.me.importing if len(owners.get(slot, ())) == 1}
    found = []
    for owner in view.primaries():
        if slots := (undisputed & owner.slots()) - listed_slots(importer, owner):
            found.append((owner, sorted(slots)))
    return found


def tell_owner(importer: Member, owner: Member, slots: Sequence[int]) -> None:
    """Tell a node who owns slots that it imports. The slots stay open, and its keys of them stay."""
    owner.read()
    setslots = [
        ("SETSLOT", slot, "NODE", owner.node_id) for slot in sorted(owner.slots().intersection(slots))
    ]
    retry_refused(lambda: importer.cluster_each(setslots), is_behind_gossip, GOSSIP_S)
    importer.read()


def is_behind_gossip(error: Refused) -> bool:
    return any(part in error.text for part in NOT_HEARD_OF)


def require_claim_heard(source: Member, target: Member, slots: Sequence[int]) -> None:
    """Raise Stop unless the cluster bus brings the target's claim to the source.

    If a target that is cut off were named as the owner, its successor would not serve these slots.
    """
    for elapsed_s in attempts(GOSSIP_S, CLAIM_POLL_S):
        try:
            source.read()
        except Refused as error:
            if error.code() != "LOADING":  # as a replica of the target
                raise
            return
        if source.slots().isdisjoint(slots) or source.me.config_epoch >= target.figure("cluster_my_epoch"):
            return  # a source with such an epoch ignores the claim
        runtime.sleep(elapsed_s / 10)
    raise Stop(
        f"\n[ERR] {source} has not heard that {target} has taken slots {ranges_text(slots)}. Check the cluster bus, "
        "and run the same command again."
    )


def close_on_replicas(view: ClusterView) -> None:
    """Close the slots that only a replica has open. Valkey can leave them so, and passes SETSLOT on to replicas."""

    def stale_slots(replica: Member, primary: Member) -> set[int]:
        return {*replica.me.migrating, *replica.me.importing} - {*primary.me.migrating, *primary.me.importing}

    for primary in view.primaries():
        for replica in view.replicas_of(primary.node_id):
            if stale_slots(replica, primary):
                primary.read()
                primary.cluster_each(
                    ("SETSLOT", slot, "STABLE") for slot in sorted(stale_slots(replica, primary))
                )
                replica.read()

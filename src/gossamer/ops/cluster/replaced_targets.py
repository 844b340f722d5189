"""Observes whether the target of a move has failed over, and whether the move may then be finished.

A Valkey primary that restarts with an importing slot, and finds that the source has given the slot up, takes it with
a new config epoch. It then outranks the replica that replaced it, and the whole shard returns to its old data.
An open move makes that less likely, but the successor may have got a SETSLOT NODE that the target never executed.
"""

from __future__ import annotations

from gossamer.ops.cluster.move_checks import product_of
from gossamer.ops.cluster.view import ClusterView, Member, shard_ids
from gossamer.ops.common.discovery import DiscoveredNode


def reason_to_stay_open(view: ClusterView, target: Member) -> str:
    """Why the slots that this node imports must not be given to it yet; empty if they may."""
    if not target.me.importing:
        return ""
    present = {member.node_id for member in view.members}
    absent = [node for node in target.known if node.role == "primary" and node.node_id not in present]
    if not absent or product_of(target)[0] != "valkey":
        return ""
    shard = shard_ids(target, target.node_id)
    for node in absent:
        if node.node_id in shard or not (shard or node.slots):
            verb = "has" if shard else "refuses CLUSTER SHARDS, and may have"
            return replacement_text(target, verb, node)
    return ""


def reason_after_promotion(replica: Member, primary: DiscoveredNode) -> str:
    """For a dry run: what `reason_to_stay_open` will be once the replica has replaced its dead primary."""
    inherits_import = bool(replica.me.importing) and product_of(replica)[0] == "valkey"
    return replacement_text(replica, "will have", primary) if inherits_import else ""


def replacement_text(target: Member, verb: str, node: DiscoveredNode) -> str:
    return (
        f"{target} {verb} replaced {node.address}, which could return with old data and win its slots back. "
        f"Before it restarts, run {target.recommend('cluster forget', node.node_id)}, and then the same command "
        "again. Delete that node's files before you add it again"
    )

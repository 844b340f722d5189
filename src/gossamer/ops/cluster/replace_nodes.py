"""`move`: replaces all nodes of a running cluster, shard by shard, by new ones, which may be another product.

Owns which new node replaces which old one, and the order of the steps. The new nodes join as replicas and get
the data. In each shard, one of them takes over without losing a write. After the last shard, the old nodes
are forgotten and reset; until then they redirect their clients. A journal records the pairs, so the same
command continues after a killed run.

If the new nodes could not load the data, this is reported before anything changes.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import asdict, dataclass
from typing import Final

from gossamer.config.group import MEMBERS_MIN
from gossamer.ops.cluster.bans import wait_out_bans
from gossamer.ops.cluster.best_copy import refuse_last_copy
from gossamer.ops.cluster.check import check
from gossamer.ops.cluster.create import NOT_EMPTY, choose_roles, is_empty, replicate, wait_to_join
from gossamer.ops.cluster.members import confirm_forgotten, connect_new, forget_everywhere, reset_removed
from gossamer.ops.cluster.move_checks import product_of
from gossamer.ops.cluster.plan import RESUME, Journal
from gossamer.ops.cluster.quorum_checks import describe_quorum, quorum_of, wait_for_removal, wait_for_status
from gossamer.ops.cluster.search_warnings import warn_before_joining
from gossamer.ops.cluster.takeover import hand_over, refuse_diverged, refuse_rejecting, uninformed_voters
from gossamer.ops.cluster.view import ClusterView, Member, NoCluster, join_member, serving, settled_view
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.progress import size_text
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.session import Session, Stop, stop_on
from gossamer.ops.common.targets import Address
from gossamer.ops.common.waiting import attempts, wait_for
from gossamer.ops.data.server_info import expiring_hashes

COMMON_RDB_VERSION: Final = 11  # the RDB version that Valkey sends to older replicas and to Redis
SYNC_ATTEMPTS: Final = 5
REPORT_S: Final = 10.0


@dataclass
class Shard:
    """The ids of a shard's current primary, of its new primary, and of the new replicas."""

    old: str
    heir: str  # the new primary; journal files store it under this field name
    replicas: list[str]


def run_move(session: Session, addresses: Sequence[Address]) -> int:
    options = session.options
    journal = Journal("move", sorted(map(str, addresses)), options.journal)
    journaled = journal.read()
    if journaled:
        options.seeds = [live_seed(session, [*options.seeds, *addresses])]
    with settled_view(session) as view:
        if not journaled and not check(session, view, quiet=True).is_healthy():
            session.print_line("*** Please fix your cluster problems before moving it")
            return 1
        if not journaled:  # on a later run, nodes that are still joining look absent
            view.refuse_absent()
        known = {member.address: member for member in view.members}
        new = [known.get(address) or connect_new(session, address) for address in addresses]
        with closing(ClusterView(new)), stop_on(Refused, Unreachable, suffix=RESUME):
            listed = journaled.get("shards")
            if listed and isinstance(listed, list):
                session.print_line(">>> Resuming the interrupted move")
                shards, old = [Shard(**each) for each in listed], journaled.get("old")
            else:
                shards = plan(session, view, new)
                if options.dry_run or not session.accepts("Can I do this?"):
                    return 0 if options.dry_run else 1
                old = {member.node_id: str(member) for member in view.members}
                journal.write({"shards": [asdict(shard) for shard in shards], "old": old})
            carry_out(session, view, new, shards)
            assert isinstance(old, dict)
            retire(session, view, old, {member.node_id for member in new})
        journal.end()
        names = ", ".join(map(str, new))
        session.print_line(f"[OK] The cluster is at {names}. The old nodes are empty and can be stopped.")
        return 0


def live_seed(session: Session, seeds: Sequence[Address]) -> Address:
    """An address whose node belongs to the cluster: old nodes may have left, and new ones not yet joined."""
    for seed in seeds:
        with suppress(Unreachable, Refused, NoCluster):
            member = join_member(session, seed)
            member.connection.close()
            if any(node.slots for node in member.known):
                return seed
    raise Stop("[ERR] None of the nodes that were named belongs to the cluster.")


# -- the plan -----------------------------------------------------------------------------------------------


def plan(session: Session, view: ClusterView, new: Sequence[Member]) -> list[Shard]:
    """Decide which new node replaces which old one. Raises Stop if that is impossible."""
    primaries = serving(view.members)
    for member in new:
        if member in view.members or not is_empty(member):
            raise Stop(f"[ERR] Node {member} {NOT_EMPTY}")
    if len(new) < len(primaries):
        raise Stop(f"[ERR] {len(primaries)} shards need as many new nodes at least; {len(new)} were named.")
    problems = sorted({problem for old in primaries for one in new if (problem := cannot_load(old, one))})
    if problems:
        raise Stop("\n".join(f"[ERR] {problem}" for problem in problems))
    warn_before_joining(session, view, new, False)
    heirs, attached = choose_roles(new, len(primaries), {})
    shards = []
    for old, heir in zip(primaries, heirs, strict=True):
        replicas = [replica for replica, primary in attached if primary is heir]
        refuse_without_quorum(old, [heir, *replicas])
        shards.append(Shard(old.node_id, heir.node_id, [replica.node_id for replica in replicas]))
        used_bytes = old.info("memory").number("used_memory")
        used = "size unknown" if used_bytes is None else size_text(used_bytes)
        followers = f", replicas {', '.join(map(str, replicas))}" if replicas else ", WITHOUT a replica"
        session.print_line(f"  {old} ({used}, {old.me.slot_count()} slots) -> {heir}{followers}")
    session.document["plan"] = [asdict(shard) for shard in shards]
    return shards


def refuse_without_quorum(old: Member, new: Sequence[Member]) -> None:
    """Raise Stop unless the new nodes of a shard with `durability quorum` can continue its group."""
    if not quorum_of(old).state:
        return
    missing = [str(member) for member in new if not quorum_of(member).state]
    if missing or len(new) < MEMBERS_MIN:
        reason = f"{', '.join(missing)} does not" if missing else "needs three new nodes for each shard"
        raise Stop(
            f"[ERR] {old} has durability quorum, and {reason}. To move to Redis, Valkey or fewer nodes, first run "
            f"`gossamer config set {old} durability async`."
        )


def cannot_load(old: Member, new: Member) -> str:
    """Why a replica could not load its primary's snapshot; else empty. Gossamer adapts to each replica."""
    product, version, sent = product_of(old)
    new_product, new_version, reads = product_of(new)
    if product == "gossamer" or new_product == "gossamer":
        return ""
    if product == "valkey":
        expiring = expiring_hashes(info := info_of(old))
        if expiring != 0 and (new_product != "valkey" or reads < sent):
            if expiring is None:
                raise info.lacks("keyspace section")
            return f"{old} has {expiring} hashes whose fields expire, which {new_product} {new_version} does not know"
        sent = min(sent, COMMON_RDB_VERSION)
    if new_product == "valkey":
        reads = min(reads, COMMON_RDB_VERSION)
    if sent <= reads:
        return ""
    return (
        f"{new_product} {new_version} reads snapshots up to version {reads}, and {product} {version} sends {sent}. "
        "`gossamer restore --follow` copies into another cluster what both know."
    )


# -- the move -----------------------------------------------------------------------------------------------


def carry_out(session: Session, view: ClusterView, new: Sequence[Member], shards: Sequence[Shard]) -> None:
    """Give the new nodes their roles. An earlier run may already have taken any of the steps."""
    by_id = {member.node_id: member for member in [*view.members, *new]}
    joined = {member.node_id for member in view.members}
    wait_out_bans(session, [member for member in new if member.node_id not in joined], view.members)
    for member in new:
        if member.node_id not in joined:
            member.cluster("MEET", *view.members[0].bus())
            view.members.append(member)
    session.print_line(">>> The new nodes join")
    wait_to_join(session, new, view.members)
    for shard in shards:  # all at once: a primary sends one snapshot to several replicas
        if not by_id[shard.heir].me.slots:
            if shard.old not in by_id:
                raise Stop(f"[ERR] {shard.old} has not handed over yet, and does not answer.")
            for node_id in (shard.heir, *shard.replicas):
                replicate(session, by_id[node_id], shard.old)
    for shard in shards:
        heir = by_id[shard.heir]
        if not heir.me.slots:
            for node_id in shard.replicas:  # a replica that is still loading could not switch to `heir`
                wait_for_data(session, by_id[node_id], by_id[shard.old])
            replace_primary(session, view, by_id[shard.old], heir)
        for node_id in shard.replicas:
            replicate(session, by_id[node_id], heir.node_id)
    for shard in shards:
        for node_id in shard.replicas:
            wait_for_data(session, by_id[node_id], by_id[shard.heir])
            wait_for_membership(session, by_id[node_id], by_id[shard.heir])
    spread_roles(session, new)


def spread_roles(session: Session, new: Sequence[Member]) -> None:
    """Wait until the new nodes know each replica's primary. Otherwise it is in no shard once the old one is gone."""

    def uninformed() -> list[tuple[Member, Member]]:
        for member in new:
            member.read()
        replicas = {member.node_id: member for member in new if not member.is_primary}
        return [
            (member, replicas[node.node_id])
            for member in new
            for node in member.known
            if node.node_id in replicas and node.primary != replicas[node.node_id].me.primary
        ]

    for member, replica in uninformed():
        replica.cluster("MEET", *member.bus())  # sooner than their next PING
    if not wait_for(lambda: not uninformed(), session.options.wait_s):
        raise Stop("[ERR] The new nodes do not agree on their roles. Run the same command again to resume.")


def replace_primary(session: Session, view: ClusterView, old: Member, heir: Member) -> None:
    """Wait until the new primary has all data, then fail over to it. The old primary serves until then."""
    wait_for_data(session, heir, old)
    wait_for_membership(session, heir, old)
    refuse_rejecting(heir)
    for voter in uninformed_voters(view, heir):
        heir.cluster("MEET", *voter.bus())  # Redis may let a minute pass before two nodes exchange a PING
    started_s = runtime.monotonic()
    hand_over(session, view, old, heir)
    session.print_line(f">>> {heir} has taken over from {old}, in {runtime.monotonic() - started_s:.1f} s")


def wait_for_membership(session: Session, replica: Member, primary: Member) -> None:
    if quorum_of(primary).group and not wait_for_status(session, replica, lambda status: status.is_member):
        raise Stop(f"[ERR] {replica} has not joined the quorum of {primary}: {describe_quorum(primary)}.")


def wait_for_data(session: Session, replica: Member, primary: Member) -> None:
    """Wait until a replica is in sync. Raises Stop if no data arrives for --wait, or its full syncs keep failing."""
    primary.read()
    syncs = primary.info("stats").required_number("sync_full")
    max_syncs = syncs + SYNC_ATTEMPTS * max(1, sum(node.primary == primary.node_id for node in primary.known))
    progress: tuple[int | None, int | None] = (None, None)
    changed_s = reported_s = 0.0
    for elapsed_s in attempts(math.inf):
        status = status_of(replica)
        if status.is_linked:
            break
        if status.sync_progress != progress:
            progress, changed_s = status.sync_progress, elapsed_s
        is_stalled = elapsed_s - changed_s > session.options.wait_s
        if is_stalled or primary.info("stats").required_number("sync_full") > max_syncs:
            raise Stop(
                f"[ERR] {replica} cannot synchronize with {primary}: "
                f"{status.sync_error or status.refusal or 'see its log'}. Run the same command again to resume."
            )
        if elapsed_s - reported_s > REPORT_S:
            reported_s = elapsed_s
            so_far = f": {size_text(max(known))} so far" if (known := list(filter(None, progress))) else ""
            session.print_line(f"*** Waiting for {replica} to synchronize{so_far}")
    refuse_diverged(replica)


def retire(session: Session, view: ClusterView, old: dict[str, str], new_ids: set[str]) -> None:
    """Remove all old nodes at once: any one that stayed would bring the others back by gossip.

    They get new ids, so that they could join again at once: nodes refuse a forgotten id for a minute.
    """
    gone = [member for member in view.members if member.node_id not in new_ids]
    for leaving in gone:
        refuse_last_copy(view, leaving, gone)
    view.members = [member for member in view.members if member.node_id in new_ids]
    session.print_line(">>> The old nodes leave")
    forget_everywhere(view, *old)
    for node_id, address in old.items():
        member = next((member for member in gone if member.node_id == node_id), None)
        member_id = quorum_of(member).member_id if member is not None else ""
        reset_removed(session, view, node_id, member, address, "HARD")
        wait_for_removal(session, view, member_id)  # one at a time: several could be a majority of a quorum
    is_gone = confirm_forgotten(session, view, list(old))
    for member in gone:
        member.connection.close()
    if not is_gone:
        raise Stop("[ERR] Gossip brings an old node back. Run the same command again.")

"""`move`: replaces all nodes of a running cluster, shard by shard, by new ones, which may be another product.

Owns which new node replaces which old one, and the order of the steps. The new nodes join as replicas and get
the data. In each shard, one of them takes over without losing a write. After the last shard, the old nodes
are reset and forgotten; until then they redirect their clients. Each run makes its plan from the roles that
the nodes have, so the same command continues after a killed run or a failover. A journal only remembers the nodes'
addresses: it finds the cluster after the named node has left, and old nodes that were forgotten while they were down.

If the new nodes could not load the data, this is reported before anything changes.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import asdict, dataclass
from functools import partial
from typing import Any, Final

from gossamer.config.group import MEMBERS_MIN
from gossamer.ops.cluster.bans import wait_out_bans
from gossamer.ops.cluster.best_copy import refuse_last_copy
from gossamer.ops.cluster.check import check
from gossamer.ops.cluster.create import (
    NOT_EMPTY,
    await_handshakes,
    fill_shards,
    is_empty,
    meet_cluster,
    replicate,
    wait_to_join,
)
from gossamer.ops.cluster.dns_lookup import shared_name
from gossamer.ops.cluster.earlier_run import EarlierRun, resumed_view
from gossamer.ops.cluster.members import (
    confirm_forgotten,
    forget_everywhere,
    has_joined,
    is_in_other_cluster,
    refuse_now_needed,
    reset_removed,
)
from gossamer.ops.cluster.move_checks import lack_of_room_at, product_of
from gossamer.ops.cluster.plan import RESUME, Journal
from gossamer.ops.cluster.quorum_checks import (
    describe_quorum,
    quorum_of,
    wait_for_removal,
    wait_for_spare_member,
    wait_for_status,
)
from gossamer.ops.cluster.search_warnings import warn_before_joining
from gossamer.ops.cluster.takeover import (
    hand_over,
    knows_role,
    refuse_diverged,
    refuse_rejecting,
    uninformed_voters,
)
from gossamer.ops.cluster.view import (
    ClusterView,
    Member,
    NoCluster,
    address_at,
    join_member,
    join_named,
    ranges_text,
    serving,
)
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.memory_sizes import uncompressed_memory
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.server_work import WorkWatch
from gossamer.ops.common.session import Session, Stop, stop_on
from gossamer.ops.common.targets import Address
from gossamer.ops.common.waiting import attempts, wait_for
from gossamer.ops.data.server_info import expiring_hashes
from gossamer.ops.topology.identity import ids_in

COMMON_RDB_VERSION: Final = 11  # the RDB version that Valkey sends to older replicas and to Redis
SYNC_ATTEMPTS: Final = 5
REPORT_S: Final = 10.0
REPLACE_NODE: Final = (
    ". Restart it and run the same command again. "
    "If it is gone, leave it out of --to, or name another node instead."
)


@dataclass
class Shard:
    """The ids of a shard's primary at the last run, of its new primary, and of the new replicas."""

    old: str
    heir: str  # the new primary; journal files store it under this field name
    replicas: list[str]

    def new_ids(self) -> list[str]:
        return [self.heir, *self.replicas]


def run_move(session: Session, addresses: Sequence[Address]) -> int:
    options = session.options
    journal = Journal("move", sorted(map(str, addresses)), options.journal)
    seeds, named = [str(seed) for seed in options.seeds], [str(address) for address in addresses]
    journaled: dict[str, Any] = journal.take_over(partial(is_same_move, seeds, named))
    earlier = earlier_run(journaled, addresses, str(journal.path)) if journaled.get("shards") else None
    if journaled.get("is_retiring"):  # an old node that has returned may still claim its slots
        options.seeds = addresses
    with resumed_view(session, earlier) as view, closing(ClusterView([])) as opened:
        if earlier is None or earlier.node_ids.isdisjoint(view.members[0].cluster_ids):
            journaled = {}
        if not journaled and not any(node.slots for node in view.members[0].known):
            raise without_slots(session, view.members[0], addresses)
        known, new = {member.address: member for member in view.members}, opened.members
        for address in addresses:
            message = f"[ERR] Sorry, can't connect to node {address}{REPLACE_NODE}"
            ids = view.members[0].cluster_ids if journaled else frozenset[str]()
            new.append(known.get(address) or join_named(session, [address], message, ids))
        with stop_on(Refused, Unreachable, suffix=RESUME):
            await_handshakes(session, new)
            is_resumed = any([has_joined(view, member) for member in new]) or bool(journaled)
            if not is_resumed or view.open_slots():
                if not check(session, view, quiet=True).is_healthy():
                    session.print_line("*** Please fix your cluster problems before moving it")
                    return 1
                view.refuse_absent()
            current = {member.node_id: str(member) for member in new}
            old = addresses_in(view, journaled)
            old = {node_id: address for node_id, address in old.items() if node_id not in current}
            if not old and not journaled:
                raise Stop(
                    f"[ERR] Node {new[0]} {NOT_EMPTY}\n*** Nothing to do: the cluster has no other nodes."
                )
            if is_resumed:
                session.print_line(">>> Resuming the interrupted move")
            shards = plan(session, view, new)
            if is_resumed:
                leaving = [address or node_id for node_id, address in old.items()]
                session.print_line(f"  These nodes are reset and leave: {', '.join(leaving)}")
            if options.dry_run:
                return 0
            if current.keys() != planned_nodes(journaled).keys() and not session.accepts("Can I do this?"):
                return 1
            journaled.update(seeds=seeds, shards=[asdict(shard) for shard in shards], old=old, new=current)
            journal.write(journaled)
            carry_out(session, view, new, shards)
            journal.write({**journaled, "is_retiring": True})
            is_complete = retire(session, view, old)
        if is_complete:
            journal.end()
        which = "old nodes" if is_complete else "other old nodes"
        session.print_line(
            f"[OK] The cluster is at {', '.join(named)}. The {which} are empty and can be stopped."
        )
        return 0


def without_slots(session: Session, named: Member, addresses: Sequence[Address]) -> Stop:
    """The named node may be an old one that is reset already. It may also be mistyped, so the user decides."""
    text = f"[ERR] The cluster of {named} has no slots, so there is nothing to move."
    new: list[Member] = []
    for address in addresses:
        with suppress(Unreachable, Refused, NoCluster):  # the advised command reports it
            new.append(join_member(session, address))
    ClusterView(new).close()
    joined = next((member for member in new if any(node.slots for node in member.known)), None)
    if joined is None:
        return Stop(text)
    if len(new) == len(addresses) and ids_in(joined.known) == {member.node_id for member in new}:
        return Stop(f"{text} If it has moved already, run {joined.recommend('cluster check')}.")
    command = joined.recommend("cluster move", "--to", *addresses)
    return Stop(f"{text} To finish an interrupted move, run {command}.")


def addresses_in(view: ClusterView, journaled: dict[str, Any]) -> dict[str, str]:
    """The address of each node that a member or the journal knows, by ID. It is empty if another node answers there."""
    nodes = [node for member in view.members for node in member.known if "handshake" not in node.flags]
    listed = {node.node_id: "" if "noaddr" in node.flags else str(node.address) for node in nodes}
    recorded: dict[str, str] = planned_nodes(journaled) | journaled.get("old", {})
    return listed | recorded | {member.node_id: str(member) for member in view.members}


# -- the journal --------------------------------------------------------------------------------------------


def is_same_move(seeds: list[str], named: list[str], journaled: dict[str, object]) -> bool:
    """The user may have replaced a new node, or left it out."""
    earlier = set(planned_nodes(journaled).values())
    return earlier == set(named) or (journaled.get("seeds") == seeds and not earlier.isdisjoint(named))


def planned_nodes(journaled: dict[str, Any]) -> dict[str, str]:
    """The addresses of the new nodes, by ID. They are empty in a journal of release 0.6.0."""
    shards = [Shard(**each) for each in journaled.get("shards", ())]
    return {
        node_id: journaled.get("new", {}).get(node_id, "") for each in shards for node_id in each.new_ids()
    }


def earlier_run(journaled: dict[str, Any], addresses: Sequence[Address], path: str) -> EarlierRun:
    old = {} if journaled.get("is_retiring") else journaled["old"]
    ids = frozenset([*old, *planned_nodes(journaled)])
    return EarlierRun(ids, [*map(address_at, filter(None, old.values())), *addresses], path)


# -- the plan -----------------------------------------------------------------------------------------------


def plan(session: Session, view: ClusterView, new: Sequence[Member]) -> list[Shard]:
    """Decide which new node replaces which old one. One that is in a shard stays there. Raises Stop."""
    if uncovered := view.uncovered():
        raise view.lacks_primary(f"slots {ranges_text(uncovered)}")
    primaries = [member for member in serving(view.members) if view.current_primary(member.node_id) is member]
    groups: list[list[Member]] = [[] for _ in primaries]
    newcomers = []
    for member in new:
        has_role = (member.me.slots or member.me.primary) and has_joined(view, member)
        if has_role and (primary := view.current_primary(member.node_id)) in primaries:
            groups[primaries.index(primary)].append(member)
        elif not has_role:
            newcomers.append(member)
    if newcomers:
        check_newcomers(session, view, newcomers)
    if len(new) < len(primaries):
        shared = shared_name([member.address for member in new])
        raise Stop(
            f"[ERR] {number_of(len(primaries), 'shard needs', 'shards need')} as many new nodes at least; "
            f"{number_of(len(new), 'was', 'were')} named." + (f" {shared[1]}" if shared else "")
        )
    fill_shards(groups, new, {})
    if not all(groups):
        raise Stop(
            f"[ERR] The shard of {primaries[groups.index([])]} has no new node: name another one in --to."
        )
    return report_plan(session, primaries, groups)


def has_met_only_members(view: ClusterView, node: Member) -> bool:
    """The cluster does not know such a node if the member that it met has died before passing that on."""
    met = ids_in(node.known) - {node.node_id}
    is_unattached = node.is_primary and not is_in_other_cluster(view, node)
    return is_unattached and bool(met) and met <= ids_in(view.members[0].known)


def check_newcomers(session: Session, view: ClusterView, new: Sequence[Member]) -> None:
    for member in new:
        can_join = is_empty(member) or has_joined(view, member) or has_met_only_members(view, member)
        if member.databases() or member.me.slots or not can_join:
            raise Stop(f"[ERR] Node {member} {NOT_EMPTY}")
        member.cluster_ids = view.members[0].cluster_ids
    problems = {problem for old in serving(view.members) for one in new if (problem := cannot_load(old, one))}
    if problems:
        raise Stop("\n".join(f"[ERR] {problem}" for problem in sorted(problems)))
    warn_before_joining(session, view, new, False)


def report_plan(session: Session, primaries: Sequence[Member], groups: Sequence[list[Member]]) -> list[Shard]:
    """`groups` has the new nodes for each primary, the new primary first."""
    shards = []
    for old, (heir, *replicas) in zip(primaries, groups, strict=True):
        refuse_without_quorum(old, [heir, *replicas])
        refuse_without_room(old, [heir, *replicas])
        shards.append(Shard(old.node_id, heir.node_id, [replica.node_id for replica in replicas]))
        used_bytes = uncompressed_memory(old.info("memory"))
        used = "size unknown" if used_bytes is None else size_text(used_bytes)
        followers = f", replicas {', '.join(map(str, replicas))}" if replicas else ", WITHOUT a replica"
        session.print_line(f"  {old} ({used}, {number_of(old.me.slot_count(), 'slot')}) -> {heir}{followers}")
    session.document["plan"] = [asdict(shard) for shard in shards]
    return shards


def refuse_without_room(old: Member, new: Sequence[Member]) -> None:
    """A replica ignores maxmemory, so a node that is too small would evict keys or refuse writes after its takeover."""
    for member in new:
        if lack := lack_of_room_at(member, old):
            raise Stop(f"[ERR] {old}: {lack}. Give that node more memory, or let it compress.")


def refuse_without_quorum(old: Member, new: Sequence[Member]) -> None:
    """Raise Stop unless the new nodes of a shard with `durability quorum` can continue its group."""
    if not quorum_of(old).state:
        return
    missing = [str(member) for member in new if not quorum_of(member).state]
    if missing or len(new) < MEMBERS_MIN:
        reason = f"{', '.join(missing)} does not" if missing else "needs three new nodes for each shard"
        raise Stop(
            f"[ERR] {old} has durability quorum, and {reason}. To move to Redis, Valkey or fewer nodes, first run "
            f"{old.recommend('config set', 'durability', 'async')}."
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
            return (
                f"{old} has {number_of(expiring, 'hash', 'hashes')} whose fields expire, "
                f"which {new_product} {new_version} does not know"
            )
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
            meet_cluster(member, view.members)
            view.members.append(member)
    session.print_line(">>> The new nodes join")
    wait_to_join(session, new, view.members)
    for shard in shards:  # all at once: a primary sends one snapshot to several replicas
        for node_id in shard.new_ids():
            replicate(session, by_id[node_id], by_id[shard.old])
    for shard in shards:
        heir = by_id[shard.heir]
        if not heir.me.slots:
            for node_id in shard.replicas:  # a replica that is still loading could not switch to `heir`
                wait_for_data(session, by_id[node_id], by_id[shard.old])
            replace_primary(session, view, by_id[shard.old], heir)
        for node_id in shard.replicas:
            replicate(session, by_id[node_id], heir)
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
        replicas = [member for member in new if not member.is_primary]
        return [
            (member, replica) for member in new for replica in replicas if not knows_role(member, replica)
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
    if quorum_of(primary).group and not wait_for_status(
        session, replica, lambda status: status.is_member, [primary]
    ):
        raise Stop(f"[ERR] {replica} has not joined the quorum of {primary}: {describe_quorum(primary)}.")


def wait_for_data(session: Session, replica: Member, primary: Member) -> None:
    """Wait until a replica is in sync. Raises Stop without progress for --wait, or its full syncs keep failing."""
    primary.read()
    syncs = primary.info("stats").required_number("sync_full")
    max_syncs = syncs + SYNC_ATTEMPTS * max(1, sum(node.primary == primary.node_id for node in primary.known))
    watch = WorkWatch(replica.connection.access, session.connect, session.print_error)
    has_advanced = partial(watch.has_advanced, [primary.address, replica.address])
    reported_s = 0.0
    for elapsed_s in attempts(session.options.wait_s, has_advanced=has_advanced):
        status = status_of(replica)
        if status.is_primary:
            raise Stop(f"[ERR] {replica} has taken over meanwhile{RESUME}")
        if status.is_linked:
            return refuse_diverged(replica)
        if primary.info("stats").required_number("sync_full") > max_syncs:
            break
        if elapsed_s - reported_s > REPORT_S:
            reported_s = elapsed_s
            so_far = (
                f": {size_text(max(known))} so far"
                if (known := list(filter(None, status.sync_progress)))
                else ""
            )
            session.print_line(f"*** Waiting for {replica} to synchronize{so_far}")
    raise Stop(
        f"[ERR] {replica} cannot synchronize with {primary}: "
        f"{status.sync_error or status.refusal or 'see its log'}. Run the same command again to resume."
    )


def retire(session: Session, view: ClusterView, old: dict[str, str]) -> bool:
    """Remove the old nodes. Returns False if one does not answer.

    Each is reset before it is forgotten: until then it can be elected, and would take its shard's slots away.
    They get new ids, so that they could join again at once: nodes refuse a forgotten id for a minute.
    """
    view.reread()
    running = {member.node_id: member for member in view.members if member.node_id in old}
    leaving = list(running.values())
    for member in leaving:
        refuse_last_copy(view, member, leaving)
    session.print_line(">>> The old nodes leave")
    with closing(ClusterView(leaving)):
        for node_id, member in running.items():
            member_id = quorum_of(member).member_id
            wait_for_spare_member(session, view, member)
            refuse_now_needed(view, member, leaving)
            member.cluster("RESET", "HARD")
            session.print_line(f">>> {member} is reset.")
            view.members.remove(member)
            if member_id:  # one at a time: several could be a majority of a quorum
                forget_everywhere(ClusterView(serving(view.members)), node_id)
                wait_for_removal(session, view, member_id)
    forget_everywhere(view, *old)
    are_reset = [
        reset_removed(session, view, i, None, address, "HARD")
        for i, address in old.items()
        if i not in running
    ]
    if not confirm_forgotten(session, view, list(old)):
        raise Stop("[ERR] Gossip brings an old node back. Run the same command again.")
    return all(are_reset)

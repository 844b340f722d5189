"""`add-node`, `del-node` and `forget`: which nodes belong to the cluster.

Owns the order of the steps. Each step can be repeated, so the same command finishes a killed run. After a
node was forgotten, the cluster is watched: gossip from a node that has not forgotten it yet would bring it
back.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final

from gossamer.ops.cluster.bans import BAN_S, is_banned, renew_id
from gossamer.ops.cluster.best_copy import refuse_last_copy
from gossamer.ops.cluster.check import check, listing
from gossamer.ops.cluster.create import (
    NOT_EMPTY,
    await_handshakes,
    is_empty,
    knows_all,
    meet_cluster,
    replicate,
    wait_to_join,
)
from gossamer.ops.cluster.drained_shards import change_primary
from gossamer.ops.cluster.move_checks import copy_functions, lack_of_room_at
from gossamer.ops.cluster.plan import RESUME, Journal
from gossamer.ops.cluster.quorum_checks import (
    describe_quorum,
    quorum_of,
    refuse_needed_member,
    wait_for_removal,
    wait_for_status,
)
from gossamer.ops.cluster.resetting import reset_softly
from gossamer.ops.cluster.search_warnings import warn, warn_before_joining
from gossamer.ops.cluster.spread import distribute
from gossamer.ops.cluster.view import (
    SETTLE_S,
    ClusterView,
    Member,
    NoCluster,
    address_at,
    format_address,
    join_member,
    join_named,
    ranges_text,
    replicas_of,
)
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.discovery import DiscoveredNode
from gossamer.ops.common.session import Session, Stop, stop_on
from gossamer.ops.common.system_nodes import address_named
from gossamer.ops.common.targets import Address, parse_address
from gossamer.ops.common.waiting import attempts, wait_for
from gossamer.ops.data import mixed_releases
from gossamer.ops.data.server_info import libraries_of
from gossamer.ops.topology.identity import ids_in

QUIET_S: Final = 2.0  # long enough for gossip that was already on its way
WATCH_POLL_S: Final = 0.2


# -- add-node -----------------------------------------------------------------------------------------------


def run_add_node(session: Session, as_replica: bool, primary_id: str) -> int:
    options = session.options
    new, existing = options.seeds
    journal = Journal("add-node", [str(new), str(existing), primary_id], options.journal)
    session.print_line(f">>> Adding node {format_address(new)} to cluster {format_address(existing)}")
    options.seeds = [existing]
    journal.take_over(lambda content: content.get("address") == str(new))
    with journal.open_view(session) as view:
        journaled = journal.read()
        if not check(session, view).is_healthy() and not journaled:
            return 1
        if uncovered := view.uncovered():
            raise view.lacks_primary(f"slots {ranges_text(uncovered)}")
        primary = resumed_primary(view, journaled, primary_id) if as_replica or primary_id else None
        if primary is None and primary_id:
            primary = named_primary(session, view, primary_id)
        member = connect_new(session, new)
        with member.connection, stop_on(Refused, Unreachable, suffix=RESUME):
            others = [each for each in view.members if each.node_id != member.node_id and each.address != new]
            if primary is None and as_replica and others:
                primary = chosen_primary(session, others, member)
            if not is_empty(member):
                refuse_used_node(session, view, member, primary, journaled.get("id") == member.node_id)
            member.cluster_ids = view.members[0].cluster_ids
            session.document["node"] = {"id": member.node_id, "address": str(member)}
            warn_before_joining(session, view, [member], primary is None)
            if primary and (lack := lack_of_room_at(member, primary)):
                warn(session, f"{lack}.")
            if primary and mixed_releases.are_incompatible(primary.info("server"), member.info("server")):
                session.print_error(
                    f"warning: {primary} and {member}: {mixed_releases.REASON} {mixed_releases.REMEDY}"
                )
            if options.dry_run:
                return 0
            if is_empty(member) and is_banned(member, others):
                renew_id(session, member)
                session.document["node"] = {"id": member.node_id, "address": str(member)}
            shard = view.shard_of(primary.node_id) if primary else [""]
            journal.write(
                {
                    "id": member.node_id,
                    "address": str(new),
                    "named": primary_id,
                    "primary": shard[0],
                    "shard": shard,
                }
            )
            admit_node(session, others, member, primary)
            report_membership(session, view, member, primary)
        journal.end()
        session.print_line("[OK] New node added correctly.")
        return 0


def resumed_primary(view: ClusterView, journaled: dict[str, object], named: str) -> Member | None:
    """The current primary of the shard that an interrupted run has chosen, unless the user now names another node."""
    chosen, shard = str(journaled.get("primary") or ""), journaled.get("shard")
    if not chosen or journaled.get("named", named) != named:
        return None
    primary = view.current_primary(chosen, shard if isinstance(shard, list) else ())
    if primary is None and view.entry_of(chosen) is not None:
        raise view.lacks_primary(f"the shard of {chosen}")
    return primary


def refuse_used_node(
    session: Session, view: ClusterView, new: Member, primary: Member | None, is_journaled: bool
) -> None:
    """Raise Stop unless the node has begun to join this cluster, and has no other role by now."""
    await_handshakes(session, [new])
    if is_empty(new):  # its handshake has timed out
        return
    refusal = f"[ERR] Node {new} {NOT_EMPTY}"
    if is_in_other_cluster(view, new) or not (is_journaled or has_joined(view, new)):
        raise Stop(refusal)
    if is_journaled:
        is_unfinished = new.is_primary or (
            primary is not None and view.current_primary(new.me.primary) in (primary, None)
        )
    else:
        is_other_primary = primary is not None and primary.node_id != new.node_id
        is_unfinished = is_spare(view, new) and (is_other_primary or not knows_all(new, view.members))
    if not is_unfinished:
        role = (
            f"a replica of {view.find(new.me.primary) or new.me.primary}" if new.me.primary else "a primary"
        )
        raise Stop(f"{refusal}\n*** Nothing to do: it is in this cluster already, as {role}.")


def has_joined(view: ClusterView, node: Member) -> bool:
    """Whether the node and the cluster know each other. The cluster completes its handshake a moment later."""

    def is_known() -> bool:
        view.reread()
        return view.entry_of(node.node_id) is not None

    if node in view.members:
        return True
    knows_cluster = len(ids_in(node.known)) > 1 and not is_in_other_cluster(view, node)
    return knows_cluster and wait_for(is_known, SETTLE_S)


def is_spare(view: ClusterView, node: Member) -> bool:
    """Whether a node is a primary without slots, keys or replicas."""
    return node.is_primary and not (node.me.slots or node.databases() or view.replicas_of(node.node_id))


def named_primary(session: Session, view: ClusterView, primary_id: str) -> Member:
    member = view.find(primary_id)
    if member is None or not member.is_primary:
        raise Stop(f"[ERR] No such {session.primary} ID {primary_id}")
    return member


def chosen_primary(session: Session, others: list[Member], new: Member) -> Member:
    """The primary for a new replica: one with the fewest replicas, and the fewest nodes near the new one."""
    for member in [*others, new]:
        member.locate()
    shards = [[member, *replicas_of(member.node_id, others)] for member in others if member.is_primary]
    chosen = shards[distribute(shards, [new])[0]][0]
    session.print_line(f"Automatically selected {session.primary} {chosen}")
    return chosen


def connect_new(session: Session, new: Address) -> Member:
    return join_named(session, [new], f"[ERR] Sorry, can't connect to node {format_address(new)}")


def admit_node(session: Session, others: list[Member], new: Member, primary: Member | None) -> None:
    """Introduce a node to the cluster. If a primary is given, the node becomes its replica."""
    if primary is None:
        copy_functions_to_new_primary(session, others[0], new)
    session.print_line(f">>> Send CLUSTER MEET to node {new} to make it join the cluster.")
    if not knows_all(new, others):
        meet_cluster(new, others)
    wait_to_join(session, [new], [*others, new], is_shown=primary is not None)
    if primary is not None:
        session.print_line(f">>> Configure node as replica of {primary}.")
        replicate(session, new, primary)


def report_membership(session: Session, view: ClusterView, new: Member, primary: Member | None) -> None:
    """In a cluster with `durability quorum`, wait until a new replica can vote, or print why it cannot."""
    if not quorum_of(new).state:
        if any(quorum_of(each).state for each in ([primary] if primary else view.primaries())):
            session.print_line(
                f"[WARNING] {new} lacks durability quorum. Set it there"
                + (", or cluster-replica-no-failover yes." if primary else " before it gets slots.")
            )
    elif primary is None:
        session.print_line(f"*** {new} has durability quorum: give it two replicas before it gets slots.")
    elif quorum_of(primary).group:
        member_id = quorum_of(new).member_id
        if wait_for_status(session, primary, lambda status: member_id in status.member_ids(), [new]):
            session.print_line(f">>> {primary}: {describe_quorum(primary)}")
        else:
            session.print_line(f"*** {new} is no member yet: it joins once it has caught up with {primary}.")


def copy_functions_to_new_primary(session: Session, member: Member, new: Member) -> None:
    """Copy the functions to a new primary: all primaries need the same ones. Older servers have none."""
    if "number_of_libraries" not in member.info("memory") and not libraries_of(member):
        return
    if quorum_of(new).is_unavailable:
        return  # the functions are copied when it gets its first slot
    session.print_line(">>> Getting functions from cluster")
    session.print_line(f">>> Send FUNCTION LIST to {new} to verify there is no functions in it")
    if not set(libraries_of(new)) <= set(libraries_of(member)):
        raise Stop(f"[ERR] Node {new} has other function libraries; FUNCTION FLUSH removes them.")
    session.print_line(f">>> Send FUNCTION RESTORE to {new}")
    copy_functions(session, member, new)


# -- del-node -----------------------------------------------------------------------------------------------


def run_del_node(session: Session, node_id: str, stops_node: bool) -> int:
    options = session.options
    session.print_line(f">>> Removing node {node_id} from cluster {format_address(options.seeds[0])}")
    journal = Journal("del-node", [node_id], options.journal)
    with journal.open_view(session) as view:
        journaled = journal.read()
        member = view.find(node_id)
        absent = None if member else view.entry_of(node_id)
        if member is None and absent is None and not journaled:
            raise Stop(f"[ERR] No such node ID {node_id}")
        if journaled and member is not None and member.me.slots:
            raise Stop(
                f"[ERR] {member} has become a {session.primary}. "
                f"Run {member.recommend('failover', '--step-down')}, and then the same command again."
            )
        if (member is not None and member.me.slots) or (absent is not None and absent.slots):
            name = member or (format_address(absent.address) if absent else node_id)
            raise Stop(f"[ERR] Node {name} is not empty! Reshard data away and try again.")
        if absent is not None:
            refuse_move_target(view, absent)
        if member is not None and member.is_primary and member.databases():
            raise Stop(
                f"[ERR] Node {member} has no slots but still has keys: run {member.recommend('cluster fix')} first."
            )
        if member is not None:
            refuse_last_copy(view, member)
            refuse_needed_member(session, view, member)
        if member is not None and len(member.known) == 1 and len(view.members) == 1:
            session.print_line(
                f"[WARNING] {member} knows no other node. If an interrupted run has reset it, run the command "
                "again with the address of a node that stays."
            )
        session.document["removed"] = node_id
        if options.dry_run:
            return 0
        full_id = member.node_id if member is not None else str(journaled.get("id") or node_id)
        address = str(member or journaled.get("address") or "")
        journal.write({"id": full_id, "address": address})
        session.print_line(">>> Sending CLUSTER FORGET messages to the cluster...")
        with stop_on(Refused, Unreachable, suffix=RESUME):
            member_id = quorum_of(member).member_id if member is not None else ""
            move_replicas(session, view, full_id)
            is_complete = remove_node(session, view, full_id, address)
            if not confirm_forgotten(session, view, [full_id]):
                raise Stop("[ERR] Gossip brings the node back. Run the same command again.")
            wait_for_removal(session, view, member_id)
            if stops_node and is_complete and address:
                stop_removed(session, full_id, address)
        if is_complete:
            journal.end()
        return 0


def stop_removed(session: Session, node_id: str, address: str) -> None:
    """Shut a removed node down, as redis-trib.rb does, unless the server at its address is in use again."""
    try:
        member = join_member(session, address_at(address))
    except NoCluster:
        return
    with member.connection:
        if member.node_id == node_id and is_empty(member):
            session.print_line(">>> SHUTDOWN the node.")
            with suppress(Unreachable):  # on success, the connection ends without a reply
                member.connection.call("SHUTDOWN")
        else:
            session.print_line(f"*** {member} is in use again: it is not shut down.")


def remove_node(session: Session, view: ClusterView, node_id: str, address: str) -> bool:
    """Forget and reset a node. Returns False if it had that address, but does not answer now."""
    member = view.find(node_id)
    if member is not None and not (member.is_primary and member.databases()):
        # Once the others have forgotten it, no later run could find it. And a replica could still be elected
        # meanwhile, and would take its shard's slots away.
        refuse_now_needed(view, member)
        reset_softly(member)
    forget_everywhere(view, node_id)
    return reset_removed(session, view, node_id, member, address)


def refuse_now_needed(view: ClusterView, member: Member, leaving: Sequence[Member] = ()) -> None:
    """Just before a reset: raise Stop if the node has become necessary since the run began."""
    member.read()
    if member.me.slots:
        raise Stop(f"[ERR] {member} owns slots now, so it is not reset{RESUME}")
    refuse_last_copy(view, member, leaving)


def move_replicas(session: Session, view: ClusterView, node_id: str) -> None:
    """Attach the replicas of a leaving node to its successor, or else to the primaries with the fewest replicas."""
    for replica in view.replicas_of(node_id):
        others = [member for member in view.primaries() if member.node_id != node_id]
        chosen = view.current_primary(node_id)
        if chosen is None or chosen not in others:
            chosen = min(others, key=lambda member: len(view.replicas_of(member.node_id)))
        session.print_line(f">>> {replica} as replica of {chosen}")
        change_primary(view, replica, chosen.node_id)
        replica.me.primary = chosen.node_id


def forget_everywhere(view: ClusterView, *node_ids: str) -> None:
    """Each member gets its commands together, so it can write nodes.conf once."""
    for member in view.members:
        if others := [node_id for node_id in node_ids if node_id != member.node_id]:
            member.cluster_each([("FORGET", node_id) for node_id in others], but="nknown node")


def is_in_other_cluster(view: ClusterView, member: Member) -> bool:
    """A journal may be old, or come from the host of a copied cluster, whose nodes have the same IDs."""
    ours = {(node.node_id, node.address) for each in view.members for node in each.known}
    theirs = {
        (node.node_id, node.address) for node in member.known if not node.flags & {"myself", "handshake"}
    }
    return member not in view.members and bool(theirs) and theirs.isdisjoint(ours)


def reset_removed(
    session: Session,
    view: ClusterView,
    node_id: str,
    member: Member | None,
    address: str,
    how: str = "SOFT",
) -> bool:
    """Make the removed node forget the cluster, so that it does not come back by itself.

    Returns False if it does not answer at its address. The journal must then stay, because only that still knows it.
    """
    if member is None and address:
        try:
            member = join_member(session, address_at(address))
        except NoCluster:
            return True
        except Unreachable:
            session.print_line(
                f"[WARNING] {address} does not answer, and may not be reset. If it returns, run the same command again."
            )
            return False
    if member is None:
        return True
    with member.connection:
        if member.node_id == node_id and is_in_other_cluster(view, member):
            session.print_line(f"*** {member} has this ID too, but is in another cluster: it is not reset.")
        elif member.node_id == node_id:
            session.print_line(f">>> Sending CLUSTER RESET {how} to the deleted node.")
            if member.is_primary and member.databases():
                raise Stop(
                    f"[ERR] {member} is removed, but has keys. Stop it, and do not start it with these files."
                )
            member.cluster("RESET", how)
            view.members = [other for other in view.members if other is not member]
    return True


# -- forget -------------------------------------------------------------------------------------------------


def run_forget(session: Session, names: list[str], dead: bool, watch_s: float | None) -> int:
    """Make all nodes forget the given nodes, or all dead ones, and watch that gossip brings none back."""
    options = session.options
    journal = Journal("forget", [*map(str, options.seeds), *names], options.journal)
    with journal.open_view(session) as view:
        journaled = journal.read()
        # The addresses of the nodes that must also be reset, by ID.
        running = recorded if isinstance(recorded := journaled.get("running"), dict) else {}
        named = [node for name in names for node in nodes_named(view, name, bool(journaled))]
        by_id = {node.node_id: node for node in [*named, *(dead_nodes(view) if dead else [])]}
        to_forget = list(by_id.values())
        suspected = [node for node in view.absent if dead and node.node_id not in by_id]
        for node in suspected:
            session.print_line(
                f"[WARNING] {format_address(node.address)} does not answer, but is not marked as failed yet. "
                "Try again after cluster-node-timeout, or name it instead of --dead."
            )
        for node in to_forget:
            refuse_needed(session, view, node)
            if (member := view.find(node.node_id)) is not None:
                refuse_needed_member(session, view, member)
            session.print_line(f">>> Forgetting {node.node_id} {format_address(node.address)}")
        session.document["forgotten"] = [node.node_id for node in to_forget]
        if not to_forget and not journaled:
            session.print_line("*** No node was forgotten." if suspected else "[OK] There is no dead node.")
            return 0
        if options.dry_run:
            return 0
        if dead and to_forget and not session.accepts("Forget these nodes?"):
            return 1
        running |= {node_id: str(member) for node_id in by_id if (member := view.find(node_id))}
        journal.write({"running": running})
        with stop_on(Refused, Unreachable, suffix=RESUME):
            forget_everywhere(view, *[node_id for node_id in by_id if node_id not in running])
            are_complete = [remove_node(session, view, *each) for each in running.items()]
            is_gone = confirm_forgotten(session, view, [*by_id, *running], watch_s)
        if is_gone and all(are_complete):
            journal.end()
        if is_gone:
            session.print_line("[OK] Forgotten by all nodes.")
        else:
            session.report_error("Gossip brings a node back.")
        return 0 if is_gone else 1


def nodes_named(view: ClusterView, name: str, may_be_gone: bool) -> list[DiscoveredNode]:
    """The node with this ID, or the dead ones at this address: a new node may have taken the address."""
    known = [node for member in view.members for node in member.known]
    if ":" not in name:
        found = [node for node in known if node.node_id == name][:1]
        if not found and not may_be_gone:
            raise Stop(f"[ERR] No such node ID {name}")
        return found
    running = {member.node_id for member in view.members}
    dead = [node for node in known if node.node_id not in running]
    address = address_named(parse_address(name), [node.address for node in dead])
    if address is None and not may_be_gone:
        raise Stop(f"[ERR] No dead node has the address {name}; del-node removes a running one.")
    return [node for node in dead if node.address == address]


def dead_nodes(view: ClusterView, more_flags: Iterable[str] = ()) -> list[DiscoveredNode]:
    """Nodes that do not answer, and that most of the members that still know them see as failed."""
    listings = Counter(node.node_id for member in view.members for node in member.known)
    votes = Counter(
        node.node_id
        for member in view.members
        for node in member.known
        if node.flags & {"fail", "noaddr", *more_flags}
    )
    failed = [node_id for node_id, count in votes.items() if count * 2 > listings[node_id]]
    return [node for node_id in failed if view.find(node_id) is None and (node := view.entry_of(node_id))]


def refuse_needed(session: Session, view: ClusterView, node: DiscoveredNode) -> None:
    """Refuse to forget a node that is still needed: it has slots, or running replicas."""
    if node.slots:
        raise Stop(
            f"[ERR] Node {format_address(node.address)} still owns {number_of(node.slot_count(), 'slot')}: "
            f"run {view.members[0].recommend('cluster fix')} first."
        )
    refuse_move_target(view, node)
    if view.find(node.node_id) is None and view.replicas_of(node.node_id):
        replicas = ", ".join(map(str, view.replicas_of(node.node_id)))
        remedy = (
            f"{view.members[0].recommend('cluster del-node', node.node_id)}, which gives them another one"
        )
        if is_empty_shard(view, node) and not all(
            each.refuses_failover for each in view.replicas_of(node.node_id)
        ):
            remedy = f"{view.members[0].recommend('cluster fix')} first, which replaces it"
        raise Stop(
            f"[ERR] Node {format_address(node.address)} is still the {session.primary} of {replicas}: "
            f"run {remedy}."
        )


def is_empty_shard(view: ClusterView, dead: DiscoveredNode) -> bool:
    """Whether a dead primary has left replicas without slots or keys. They hold no election."""
    replicas = [] if dead.slots else view.replicas_of(dead.node_id)
    return bool(replicas) and not any(each.databases() or quorum_of(each).group for each in replicas)


def refuse_move_target(view: ClusterView, node: DiscoveredNode) -> None:
    """Forgetting the target of a move closes its slots, and the moved keys then read as missing.

    That is allowed with `durability quorum`, where no other command ends a move to a shard that is gone.
    """
    sources = [member for member in view.primaries() if node.node_id in member.me.migrating.values()]
    if not all(quorum_of(source).state for source in sources):
        raise Stop(
            f"[ERR] Slots {ranges_text(view.slots_moving_to(node.node_id))} were moving to "
            f"{format_address(node.address)}: run {view.members[0].recommend('cluster fix')} first, "
            "which collects their keys."
        )


def confirm_forgotten(
    session: Session, view: ClusterView, node_ids: list[str], watch_s: float | None = None
) -> bool:
    """Watch until gossip cannot bring the nodes back.

    That takes QUIET_S if all nodes have run CLUSTER FORGET. Otherwise it takes until the 60-second ban that
    CLUSTER FORGET puts on a node has expired.
    """
    gone = set(node_ids)
    not_notified = [node for node in view.absent if node.node_id not in gone and "noaddr" not in node.flags]
    if watch_s is None:
        watch_s = BAN_S + QUIET_S if not_notified else QUIET_S
    if not_notified and watch_s > QUIET_S:
        names = ", ".join(format_address(node.address) for node in not_notified)
        session.print_line(
            f"*** {names} is unreachable and may bring the node back: watching for {watch_s:.0f} s"
        )
    reported: set[tuple[str, ...]] = set()
    for elapsed_s in attempts(watch_s + BAN_S, WATCH_POLL_S):
        is_gone = True
        for member in view.members:
            member.read()
            if back := [node.node_id for node in member.known if node.node_id in gone]:
                is_gone = False
                if (event := (member.node_id, *back)) not in reported:
                    reported.add(event)
                    session.print_line(
                        f"*** {member} heard of {listing(back)} again by gossip; repeating CLUSTER FORGET"
                    )
                forget_everywhere(view, *back)
        if is_gone and elapsed_s >= watch_s:
            for node in not_notified:
                session.print_line(
                    f"[WARNING] {node.address} was unreachable. If it returns and still lists a removed node, "
                    "run the same command again."
                )
            return True
    return False

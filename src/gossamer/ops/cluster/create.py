"""`create`: makes one cluster of empty nodes.

Owns the division of the slots, the choice of the roles, and the wait until all nodes know
each other. This wait has a time limit; then the pairs of nodes that cannot reach each other are named. After
a killed run, the same command keeps the roles that the nodes already have, and finishes the work.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass
from itertools import islice
from typing import Final

from gossamer.config.group import MEMBERS_MIN
from gossamer.ops.cluster.bans import wait_out_bans
from gossamer.ops.cluster.check import check, listing
from gossamer.ops.cluster.dns_lookup import shared_name
from gossamer.ops.cluster.plan import RESUME, Journal
from gossamer.ops.cluster.quorum_checks import quorum_of, wait_for_members
from gossamer.ops.cluster.spread import distribute, interleave
from gossamer.ops.cluster.view import ClusterView, Member, ip_of, join_named, replicas_of, serving
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.commands import Command
from gossamer.ops.common.discovery import SLOTS
from gossamer.ops.common.session import Session, Stop, stop_on
from gossamer.ops.common.targets import Address
from gossamer.ops.common.waiting import retry_refused, wait_for
from gossamer.ops.topology.identity import ids_in

PRIMARIES_MIN: Final = 3
MEETS_AT_ONCE: Final = 100
NOT_EMPTY: Final = (
    "is not empty. Either the node already knows other nodes (check with CLUSTER NODES) or contains some "
    "key in database 0."
)


@dataclass
class RolePlan:
    """The role of each node in the new cluster."""

    slots: dict[str, tuple[int, int]]  # first and last slot, by the primary's id
    primary_of: dict[str, str]  # the primary's id, by the replica's id


@dataclass(frozen=True)
class CreateOptions:
    replicas: int = 0
    durability: str = ""  # empty: as the nodes are configured
    zones: Sequence[tuple[str, str]] = ()  # host or address, and its zone


def run_create(session: Session, layout: CreateOptions) -> int:
    options = session.options
    journal = Journal("create", [*map(str, options.seeds), str(layout.replicas)], options.journal)
    with closing(ClusterView([])) as view:
        for seed in options.seeds:
            with stop_on(Refused):
                view.members.append(member := join_named(session, [seed]))
            if len(ids_in(member.known)) > len(options.seeds):
                raise Stop(f"[ERR] Node {member} {NOT_EMPTY}")
        with stop_on(Refused, Unreachable):
            await_handshakes(session, view.members)
        ids = {str(member): member.node_id for member in view.members}
        is_confirmed = journal.read().get("ids") == ids
        refuse_used_nodes(view, slot_ranges(len(view.members) // (layout.replicas + 1)), is_confirmed)
        has_quorum = check_durability(layout, view)
        if is_confirmed or serving(view.members):
            session.print_line(">>> Resuming an interrupted run")
        role_plan = plan_roles(session, view, layout)
        report_role_plan(session, view, role_plan)
        if options.dry_run or not (is_confirmed or session.accepts("Can I set the above configuration?")):
            return 0
        journal.write({"ids": ids})
        cluster_ids = frozenset(member.node_id for member in view.members)
        for member in view.members:
            member.cluster_ids = cluster_ids
        wait_out_bans(session, view.members, view.members)
        for member in view.members if layout.durability else ():
            set_durability(session, member, layout.durability, is_confirmed)
        build(session, view, role_plan)
        for primary in view.primaries() if has_quorum else ():
            wait_for_members(session, primary, 1 + len(view.replicas_of(primary.node_id)))
        if not check(session, view).is_healthy():
            raise Stop(f"[ERR] The cluster is not complete{RESUME}")
        journal.end()
        return 0


def check_durability(layout: CreateOptions, view: ClusterView) -> bool:
    """Whether all shards will have `durability quorum`. Raises Stop if a shard could not form a quorum."""
    wanted = layout.durability
    for member in view.members if wanted else ():
        if not member.is_gossamer():
            raise Stop(f"[ERR] --durability needs Gossamer nodes, and {member} is none.")
    missing = [str(member) for member in view.members if not wanted and not quorum_of(member).state]
    if wanted == "async" or len(missing) == len(view.members):
        return False
    if missing:
        raise Stop(
            f"[ERR] Some nodes have durability quorum, but not {', '.join(missing)}: pass --durability."
        )
    refuse_few_replicas(layout.replicas)
    return True


def refuse_few_replicas(replicas: int) -> None:
    if replicas < MEMBERS_MIN - 1:
        raise Stop("[ERR] durability quorum needs two replicas for each primary: pass --replicas 2.")


def set_durability(session: Session, member: Member, wanted: str, is_resumed: bool) -> None:
    """An interrupted run may have set the directive without saving it."""
    quorum = quorum_of(member)
    if bool(quorum.state) == (wanted == "quorum") and not (is_resumed or quorum.is_unsaved):
        return
    if wanted == "quorum":
        member.call("CONFIG", "SET", "appendonly", "yes")
    member.call("CONFIG", "SET", "durability", wanted)
    member.save_settings(session, f"durability {wanted} at its next restart")


def is_empty(member: Member) -> bool:
    return len(member.known) == 1 and not member.databases()


def await_handshakes(session: Session, members: Sequence[Member]) -> None:
    """A node that has only begun to meet others does not show yet which cluster it is joining."""

    def has_met(member: Member) -> bool:
        return len(member.known) == 1 or len(ids_in(member.known)) > 1

    def have_met() -> bool:
        for member in meeting:
            member.read()
        return all(map(has_met, meeting))

    meeting = [member for member in members if not has_met(member)]
    wait_for(have_met, session.options.wait_s)


def refuse_used_nodes(view: ClusterView, ranges: Sequence[tuple[int, int]], is_confirmed: bool) -> None:
    """Raise Stop unless the nodes are empty, or as an interrupted run leaves them. It assigns all slots first."""
    ids = {member.node_id for member in view.members}
    owned = [member.me.slots[0] for member in serving(view.members)]
    for member in view.members:
        slots, has_role = member.me.slots, bool(member.me.slots or member.me.primary)
        has_planned_slots = not slots or (
            len(slots) == 1 and slots[0] in ranges and owned.count(slots[0]) == 1
        )
        if len(member.known) == 1:
            fits = not member.databases()
        else:
            fits = (
                set(owned) == set(ranges)
                and ids_in(member.known) <= ids
                and (has_role or not member.databases())
            )
        if not (fits and has_planned_slots):
            raise Stop(f"[ERR] Node {member} {NOT_EMPTY}")
    if not is_confirmed and all(
        (each.me.slots or each.me.primary) and len(view.members) > 1 and ids_in(each.known) == ids
        for each in view.members
    ):
        raise Stop(
            f"[ERR] Node {view.members[0]} {NOT_EMPTY}\n*** Nothing to do: these nodes form a cluster already."
        )


# -- the role plan ------------------------------------------------------------------------------------------


def slot_ranges(count: int) -> list[tuple[int, int]]:
    """The first and last slot of each of `count` shards."""
    ends = [
        SLOTS if index == count - 1 else round(SLOTS / count * (index + 1) - 1) + 1 for index in range(count)
    ]
    return [(first, end - 1) for first, end in zip([0, *ends], ends, strict=False)]


def plan_roles(session: Session, view: ClusterView, layout: CreateOptions) -> RolePlan:
    """Choose the roles, divide the slots, and print both."""
    replicas = layout.replicas
    count = len(view.members) // (replicas + 1)
    if count < PRIMARIES_MIN:
        raise too_few_nodes(session, replicas)
    session.print_line(f">>> Performing hash slots allocation on {len(view.members)} nodes...")
    ranges, owners = slot_ranges(count), {member.me.slots[0]: member for member in serving(view.members)}
    shards = [
        [owners[each], *replicas_of(owners[each].node_id, view.members)] if each in owners else []
        for each in ranges
    ]
    attached = fill_shards(shards, view.members, dict(layout.zones))
    role_plan = RolePlan({}, {})
    for index, ((first, last), shard) in enumerate(zip(ranges, shards, strict=True)):
        role_plan.slots[shard[0].node_id] = (first, last)
        session.print_line(f"{session.primary.capitalize()}[{index}] -> Slots {first} - {last}")
    for replica, primary in attached:
        session.print_line(f"Adding replica {replica} to {primary}")
        role_plan.primary_of[replica.node_id] = primary.node_id
    report_spread(session, attached)
    return role_plan


def too_few_nodes(session: Session, replicas: int) -> Stop:
    """The error of redis-cli, unless one name was meant for several nodes."""
    seeds = session.options.seeds
    problem = f"This is not possible with {len(seeds)} nodes and {replicas} replicas per node."
    remedy = ""
    if shared := shared_name(seeds):
        address, problem = shared
        command = Command("cluster join", "", ("--dns", str(address), "--replicas", str(replicas), "--once"))
        remedy = f"\n*** Name each node, or run {command} with the same connection options."
    return Stop(
        "*** ERROR: Invalid configuration for cluster creation.\n"
        f"*** {session.product} Cluster requires at least {PRIMARIES_MIN} {session.primary} nodes.\n"
        f"*** {problem}\n"
        f"*** At least {PRIMARIES_MIN * (replicas + 1)} nodes are required.{remedy}"
    )


def fill_shards(
    shards: Sequence[list[Member]], members: Sequence[Member], zones: dict[str, str]
) -> list[tuple[Member, Member]]:
    """Add the members that are in no shard yet. Returns all (replica, primary) pairs.

    A shard's first node is its primary. The primaries are on as many hosts as possible.
    `zones`, by address or host, override the zones that the nodes report.
    """
    for member in members:
        member.locate()
        member.zone = zones.get(str(member)) or zones.get(member.address.host) or member.zone
    ordered, placed = interleave(members), {member.node_id for shard in shards for member in shard}
    rank = {member.node_id: index for index, member in enumerate(ordered)}
    free = [member for member in ordered if member.node_id not in placed]
    for shard in shards:
        shard.sort(key=lambda member: rank[member.node_id])
        shard.sort(key=lambda member: -member.me.config_epoch if member.me.slots else 1)
        if free and not shard:
            shard.append(free.pop(0))
    for member, index in zip(free, distribute(shards, free), strict=True):
        shards[index].append(member)
    attached = [(replica, shard[0]) for shard in shards for replica in shard[1:]]
    return sorted(attached, key=lambda pair: rank[pair[0].node_id])


def report_spread(session: Session, attached: Sequence[tuple[Member, Member]]) -> None:
    on_same_machine = sum(replica.machine == primary.machine for replica, primary in attached)
    siblings = len(attached) - len({(replica.machine, primary.node_id) for replica, primary in attached})
    if on_same_machine:
        problem = f"are in the same host as their {session.primary}"
    elif siblings:
        problem = f"of the same {session.primary} are in the same host"
    else:
        return
    session.print_line(f">>> Trying to optimize {session.replicas} allocation for anti-affinity")
    session.print_line(f"[WARNING] Some {session.replicas} {problem}")


def report_role_plan(session: Session, view: ClusterView, role_plan: RolePlan) -> None:
    plan = []
    for member in view.members:
        node_id = member.node_id
        if node_id in role_plan.slots:
            first, last = role_plan.slots[node_id]
            session.print_line(f"M: {node_id} {member}")
            session.print_line(f"   slots:[{first}-{last}] ({last - first + 1} slots) master")
            plan.append({"address": str(member), "id": node_id, "slots": f"{first}-{last}"})
        else:
            session.print_line(f"S: {node_id} {member}")
            session.print_line(f"   replicates {role_plan.primary_of[node_id]}")
            plan.append({"address": str(member), "id": node_id, "primary": role_plan.primary_of[node_id]})
    session.document["plan"] = plan


# -- building the cluster -----------------------------------------------------------------------------------


def build(session: Session, view: ClusterView, role_plan: RolePlan) -> None:
    """Carry out the role plan. An earlier run may already have taken any of the steps."""
    by_id = {member.node_id: member for member in view.members}
    with stop_on(Refused, Unreachable, suffix=RESUME):
        for node_id, (first, last) in role_plan.slots.items():
            member = by_id[node_id]
            missing = sorted(set(range(first, last + 1)) - member.slots())
            if missing and len(member.known) == 1:
                member.cluster("ADDSLOTS", *missing)
        session.print_line(">>> Nodes configuration updated")
        session.print_line(">>> Assign a different config epoch to each node")
        for epoch, member in enumerate(view.members, 1):
            try:
                member.cluster("SET-CONFIG-EPOCH", epoch)
            except Refused:
                if member.me.config_epoch == 0 and len(member.known) == 1:
                    raise
        session.print_line(">>> Sending CLUSTER MEET messages to join the cluster")
        for member in view.members[1:]:
            member.cluster("MEET", *view.members[0].bus())
        wait_to_join(session, view.members[1:], view.members, is_shown=True)
        for replica_id, primary_id in role_plan.primary_of.items():
            replicate(session, by_id[replica_id], by_id[primary_id])
        roles = len(role_plan.primary_of)

        def is_whole() -> bool:
            return view.settled() and all(replicas_known(m) == roles for m in view.members) and view.serves()

        wait_for(is_whole, session.options.wait_s)


def replicas_known(member: Member) -> int:
    return sum(node.role == "replica" for node in member.known)


def wait_to_join(
    session: Session, newcomers: Sequence[Member], all_nodes: Sequence[Member], is_shown: bool = False
) -> None:
    """Wait until all nodes know each other; if `is_shown`, with a dot each second. Raises Stop on timeout."""

    view = ClusterView(all_nodes)

    def each_second() -> None:
        if is_shown:
            session.put(".")
        meet_all(newcomers, view.members)

    def all_know_all() -> bool:
        view.reread()
        return all(knows_all(member, view.members) for member in view.members)

    if is_shown:
        session.print_line("Waiting for the cluster to join")
    if not wait_for(all_know_all, session.options.wait_s, each_second):
        lines = "\n".join(f"[ERR] {line}" for line in unreachable_pairs(view.members))
        raise Stop(
            f"\n{lines}\n[ERR] The nodes cannot connect. Open their bus ports and run the same command again."
        )
    if is_shown:
        session.print_line()


def meet_cluster(new: Member, members: Sequence[Member]) -> None:
    new.cluster("MEET", *(serving(members) or members)[0].bus())


def meet_all(newcomers: Sequence[Member], all_nodes: Sequence[Member]) -> None:
    """Repeat CLUSTER MEET: a handshake times out, and CLUSTER FORGET bans a node for a minute.

    MEET names only an address, and merges two clusters if that leads to another by now. A member without slots can
    leave at any time, so it is not met. It meets the new node, at the address by which a slot's owner reaches that.
    """
    reached = {node.node_id: node for each in serving(all_nodes) for node in each.known if node.is_connected}
    linked = {member.node_id: linked_ids(member) for member in [*newcomers, *all_nodes]}
    pairs = (
        (new, member)
        for new in newcomers
        for member in sorted(all_nodes, key=lambda each: not each.me.slots)
        if new is not member
        and not (member.node_id in linked[new.node_id] and new.node_id in linked[member.node_id])
    )
    for new, member in islice(pairs, MEETS_AT_ONCE):
        if member.me.slots or member in newcomers or not reached:
            new.cluster("MEET", *member.bus())
        elif node := reached.get(new.node_id):
            member.cluster("MEET", ip_of(node.address), node.address.port, node.bus_port)


def linked_ids(member: Member) -> set[str]:
    return {node.node_id for node in member.known if node.is_connected and "handshake" not in node.flags}


def knows_all(member: Member, others: Sequence[Member]) -> bool:
    """Whether a node is connected to all others."""
    linked = linked_ids(member)
    return all(other.node_id in linked or other is member for other in others)


def unreachable_pairs(members: Sequence[Member]) -> list[str]:
    """A line for each bus port that nodes cannot reach. Nodes that only wait for gossip are left out."""
    callers: dict[tuple[Address, int], dict[str, None]] = {}  # a node may have several handshakes with one
    for member in members:
        for node in member.known:
            if not node.is_connected or "handshake" in node.flags:
                bus_port = node.bus_port or node.address.port + 10000
                callers.setdefault((node.address, bus_port), {})[str(member)] = None
    lines = [
        f"{listing(list(names))} cannot reach {address} on its bus port {bus_port}"
        for (address, bus_port), names in callers.items()
    ]
    for member in members if not callers else ():
        linked = linked_ids(member)
        if missing := [str(each) for each in members if each.node_id not in linked and each is not member]:
            lines.append(f"{member} does not know {listing(missing)}")
    return lines


def replicate(session: Session, replica: Member, primary: Member) -> None:
    """Make a new node a replica in the shard of `primary`, as soon as it knows that shard's current primary."""
    primary_id = primary.node_id

    def request() -> None:
        # Repeating the command would make Redis begin a running full sync again.
        if primary_id not in (replica.node_id, replica.me.primary):
            replica.cluster("REPLICATE", primary_id)

    def is_temporary(error: Refused) -> bool:
        nonlocal primary_id
        if "only replicate a" not in error.text:
            return "nknown node" in error.text
        primary.read()
        primary_id = primary.me.primary or primary.node_id
        return True

    retry_refused(request, is_temporary, session.options.wait_s)

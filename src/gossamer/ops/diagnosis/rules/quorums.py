"""The rules for servers with `durability quorum`, and for groups."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from gossamer.config.group import MEMBERS_MIN
from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.commands import (
    cli_command,
    tool_command,
)
from gossamer.ops.common.group_links import BrokenLink, broken_links, survives_failure
from gossamer.ops.diagnosis.best_copy import may_have_keys
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.recovery import quorum_conflicts
from gossamer.ops.diagnosis.recovery.quorum_steps import Membership, address_of
from gossamer.ops.diagnosis.recovery.role_steps import (
    await_sync_step,
    copy_files_step,
    relink_steps,
    save_steps,
)
from gossamer.ops.diagnosis.rule import system_rule
from gossamer.ops.diagnosis.rules.departed_nodes import has_left
from gossamer.ops.diagnosis.steps import REJOIN, SAVE, Step
from gossamer.ops.diagnosis.system_view import SystemWindow, in_file, listed
from gossamer.ops.sampling.cluster_views import cluster_view
from gossamer.ops.sampling.samples import NodeSample

QUORUM_LOST: Final = Kind("quorum-lost", "The primary has lost its majority, and refuses reads and writes.")
QUORUM_AT_RISK: Final = Kind("quorum-at-risk", "One more failure would stop writes.")
QUORUM_ABSENT: Final = Kind("quorum-absent", "A member of a quorum is missing.")
QUORUM_LAG: Final = Kind("quorum-lag", "Writes wait long to be committed.")
QUORUM_PENDING: Final = Kind(
    "quorum-pending", "The quorum has not formed yet, so a failover can still lose writes."
)
QUORUM_CONFLICT: Final = Kind(
    "quorum-conflict", "The primary conflicts with the quorum that its replicas belong to."
)
QUORUM_REFUSED: Final = Kind("quorum-refused", "A replica cannot take part in its primary's quorum.")
QUORUM_ISOLATED: Final = Kind(
    "quorum-isolated",
    "A member is cut off from its [group](groups.md), or cannot forward its clients to the primary.",
)
GROUP_UNREACHABLE: Final = Kind(
    "group-unreachable",
    "A member of a group cannot open a new connection to another that is running, so an election may fail.",
)


COMMIT_LAG_MS: Final = 1000
NOT_FORWARDED: Final = "clients cannot be forwarded"
ERRORS: Final = ("NOREPLICAS", "CLUSTERDOWN", "NOMASTERLINK", "MASTERDOWN", "TRYAGAIN")
# In `quorum_problem` of a replica: its primary has other data.
OTHER_DATA: Final = re.compile("the replica (belongs to|has writes)|without durability quorum")


@system_rule(rank=740)
def quorums(system: SystemWindow) -> Iterator[Finding]:
    for node in system.servers:
        if node.status.quorum.state and not node.status.quorum.is_taking_over:
            yield from quorum(system, node)
    if any(node.status.quorum.is_self_electing for node in system.servers):
        yield from connections(system)


def connections(system: SystemWindow) -> Iterator[Finding]:
    """Members of a group that run, but could not elect a primary together."""
    servers = {node.address: node.status.quorum for node in system.servers}
    lasting = [link for link in broken_links(servers) if is_lasting(system, link)]
    effect = {
        True: "The group still survives the loss of any one member.",
        False: "The loss of one member can stop the group: restart none until this is repaired.",
        None: "They run, but cannot elect a primary together.",
    }[survives_failure(servers)]
    for source in dict.fromkeys(link.source for link in lasting):
        links = [link for link in lasting if link.source == source]
        steps = tuple(connecting(system, link) for link in links)
        yield Finding(
            WARNING, "group-unreachable", system.place(source), f"This member cannot reach {listed([each.target for each in links])}",
            f"{'. '.join(map(str, links))}. {effect}", steps=steps,
        )  # fmt: skip


def connecting(system: SystemWindow, link: BrokenLink) -> Step:
    target = system.answering(link.target)
    if target is not None and not target.status.quorum.is_self_electing:
        seed = min(each.address for each in system.servers if each.status.quorum.is_self_electing)
        command = tool_command("quorum add", seed, link.target)
        return Step(f"Finish adding {link.target}, which has no group-members", command)
    return Step(
        f"Let the other members connect to {link.target}: check what the name resolves to on their hosts, "
        "the firewall, and that server's bind, login and group-members"
    )


def is_lasting(system: SystemWindow, link: BrokenLink) -> bool:
    """The others need a moment to find a member that has just returned."""
    target = system.answering(link.target)
    if target is not None:
        run_id = target.fields.get("run_id")
        if system.problems.get(link.target) or system.has_begun(
            target, lambda each: each.fields.get("run_id") == run_id
        ):
            return False

    def is_broken(answer: NodeSample) -> bool:
        return any(str(each.address) == link.target for each in answer.status.quorum.unconnectable())

    return not system.has_begun(system.nodes[link.source], is_broken)


def quorum(system: SystemWindow, node: NodeSample) -> Iterator[Finding]:
    status = node.status.quorum
    membership = Membership(node, system.window.latest)
    offline = ", ".join(f"{member.address} is {membership.activity(member)}" for member in status.offline())
    members = f"{status.online} of {number_of(len(status.members), 'member is', 'members are')} online" + (
        offline and f": {offline}"
    )
    silent = [each.address for each in system.shards[node.shard] if not each.fields]
    seed = min(each.address for each in system.shards[node.shard] if each.fields)
    # In a handover and after a restart every member answers, and these states pass within a moment.
    is_passing = system.has_begun(
        node, lambda each: each.status.quorum.problem or each.status.quorum.offline()
    )

    has_returned = len(system.window.answers_of(node)) == 1 < len(system.window.samples)
    is_harmless = not silent and (has_returned or (is_passing and system.has_new_role(node.shard)))

    def alert(severity: str, name: str, text: str, why: str, *steps: Step) -> Finding:
        stops_clients = severity == CRITICAL
        return Finding(
            NOTICE if is_harmless else severity, f"quorum-{name}", Place.of(node),
            text, f"{why[:1].upper()}{why[1:]}.", steps=steps, explains=ERRORS if stops_clients else (),
            leads_to=("cut-off", "cluster-down") if stops_clients else (),
        )  # fmt: skip

    if status.is_self_electing and status.problem and not status.is_leading and status.state != "pending":
        if status.problem.startswith(NOT_FORWARDED):
            step = Step(
                "Remove that cause on the primary; its log has the details. Meanwhile, connect to the primary"
            )
            if not status.is_member and membership.is_partly_listed(node):
                step = Step(
                    f"Finish adding {node.address}, which only some members list",
                    tool_command("quorum add", membership.best.address, node.address),
                )
            yield alert(CRITICAL, "isolated", "The member cannot forward its clients", status.problem, step)
            return
        steps = quorum_conflicts.in_group(node, membership) or completing(system, membership)
        yield alert(CRITICAL, "isolated", "The member is cut off from its group", status.problem, *steps)
    elif status.state == "conflict":
        yield alert(
            CRITICAL, "conflict", "The primary conflicts with its replicas' quorum", status.problem,
            *quorum_conflicts.with_primary(node, membership),
        )  # fmt: skip
    elif status.is_unavailable:
        yield alert(
            WARNING if system.kind == "cluster" and not node.slots else CRITICAL, "lost",
            "The primary has no quorum and refuses reads and writes",
            f"{status.problem}. {members}" if status.group else status.problem,
            *completing(system, membership),
        )  # fmt: skip
    elif status.state == "pending":
        yield alert(
            WARNING, "pending", "A failover can still lose writes", status.problem,
            Step(
                "With two replicas attached, form the quorum",
                tool_command("config set", seed, "appendonly", "yes", "durability", "quorum"),
            ),
        )  # fmt: skip
    elif status.is_follower and status.problem:
        primary = system.upstream_of(node)
        steps = [
            Step(f"Remove the cause of that error on {node.status.primary}; the replica then tries again")
        ]
        if OTHER_DATA.search(status.problem):
            steps = (
                quorum_conflicts.with_primary(primary, membership)
                if primary and primary.status.is_primary
                else []
            )
        text = "The replica cannot take part in its primary's quorum"
        yield alert(WARNING, "refused", text, status.problem, *steps)
    elif status.is_serving:
        if not status.failures_tolerated:
            yield alert(
                WARNING, "at-risk", "One more failure stops writes", members, *completing(system, membership)
            )
        elif offline:
            yield alert(
                WARNING,
                "absent",
                "A member of the quorum is missing",
                members,
                *completing(system, membership),
            )
        if status.lag_ms >= COMMIT_LAG_MS:
            why = f"a reply has waited for {status.lag_ms} ms, and {size_text(status.lag_bytes)} are not committed"
            if silent:
                why += f". No answer comes from {listed(silent)}"
            yield alert(WARNING, "lag", "Commits are slow", why, Step("Check the members' disks and network"))


def completing(system: SystemWindow, members: Membership) -> list[Step]:
    """How a quorum gets all its members. `recovery.py` starts those that have the alert `down`."""
    status, best = members.status, members.best
    if members.lacks_majority():
        return members.regaining_majority()
    if status.is_self_electing and not members.has_primary():
        if not all(each.fields for each in members.shard):
            return []
        names = ", ".join(sorted({*map(str, status.listed())} or {each.address for each in members.shard}))
        check = "check the firewall, and each one's bind, login and group-members"
        if len(members.shard) >= MEMBERS_MIN:
            return [Step(f"All members answer from here, so let {names} connect to each other: {check}")]
        return [Step(f"Let {names} run and connect to each other: {check}")]
    steps = [step for each in status.offline() for step in attaching(system, members, address_of(each))]
    if len(status.members) >= MEMBERS_MIN or has_left(best) or is_absent_member(system, best):
        return steps
    if status.is_self_electing:
        unseen = [members.node_at(each) for each in map(str, status.listed()) if each not in members.nodes]
        return [*steps, *(step for each in unseen for step in members.returning(each))]
    able = [each for each in members.shard if not each.fields or "gossamer_version" in each.fields]
    steps += [
        step for each in able if each.fields and not each.status.quorum.state for step in enabling(each)
    ]
    return [*steps, adding_replica(system, best)] if len(able) < MEMBERS_MIN else steps


def enabling(replica: NodeSample) -> list[Step]:
    command = cli_command(replica.address, "CONFIG", "SET", "appendonly", "yes", "durability", "quorum")
    return [Step(f"Let {replica.address} take part in the quorum", command), *in_file(replica)]


def is_absent_member(system: SystemWindow, node: NodeSample) -> bool:
    return any(node.address in map(address_of, each.status.quorum.offline()) for each in system.servers)


def attaching(system: SystemWindow, members: Membership, address: str) -> list[Step]:
    """For a member that is not online at its primary."""
    primary, node = members.best, members.node_at(address)
    is_reset = node.number("cluster_known_nodes") == 1
    if address in system.nodes and (is_reset or has_left(node)):
        return []  # see departed_nodes.py
    if address in members.nodes and not node.fields:
        return []  # it has the alert `down`
    if node.status.is_starting:
        return []  # it has the alert `loading`
    if str(node.status.primary) == primary.address or node.status.quorum.is_self_electing:
        return [await_sync_step(node)] if node.status.quorum.state else enabling(node)
    if system.kind != "cluster":
        if not node.fields:
            return members.returning(node)
        if node.status.quorum.group not in ("", members.status.group):
            return [
                copy_files_step(node, SAVE),
                quorum_conflicts.emptying("end its part in another quorum", [node]),
            ]
        return [*(save_steps(node) if address in members.missing else ()), *relink_steps(node, primary)]
    if address not in members.missing:
        return [await_sync_step(node)]
    is_alone = system.answering(address) and len(system.shards[node.shard]) == 1
    if is_alone and not node.slots and not may_have_keys(node):
        command = cli_command(address, "CLUSTER", "REPLICATE", cluster_id(system, primary))
        return [Step(f"Make the empty {address} a replica of {primary.address} again", command, phase=REJOIN)]
    if members.is_removable(address):
        command = tool_command("quorum remove", primary.address, address)
        return [Step(f"Remove {address}, which has left the shard, from its quorum", command, phase=REJOIN)]
    return [adding_replica(system, primary)]


def adding_replica(system: SystemWindow, primary: NodeSample) -> Step:
    if system.kind == "cluster":
        options = ("--replica", "--primary-id", cluster_id(system, primary))
        return Step(
            f"Give {primary.address} another replica: an empty node with durability quorum",
            tool_command("cluster add-node", "NEW_NODE", primary.address, *options), phase=REJOIN,
        )  # fmt: skip
    which = "new and empty ones" if primary.status.quorum.group else "its former ones, if it had any"
    return Step(
        f"Start replicas of {primary.address} with durability quorum until it has two: {which}", phase=REJOIN
    )


def cluster_id(system: SystemWindow, node: NodeSample) -> str:
    """Not every node is asked for its view in every round."""
    views = map(cluster_view, reversed(system.window.answers_of(node)))
    return next((view.node_id for view in views if view and view.node_id), "PRIMARY_ID")

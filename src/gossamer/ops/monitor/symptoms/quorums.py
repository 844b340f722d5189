"""The rules for servers with `durability quorum`, and for groups."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from gossamer.ops.common.quorum import LAST_RESORT
from gossamer.ops.monitor.alert import CRITICAL, NOTICE, WARNING, Alert, size, typed
from gossamer.ops.monitor.samples import NodeSample
from gossamer.ops.monitor.symptoms.systems import SystemWindow, listed

COMMIT_LAG_MS: Final = 1000
GROUP_MIN: Final = 3
NOT_FORWARDED: Final = "clients cannot be forwarded"
ERRORS: Final = ("NOREPLICAS", "CLUSTERDOWN", "NOMASTERLINK", "MASTERDOWN", "TRYAGAIN")
COPY_FIRST: Final = (
    "First copy each server's directory: one that is emptied or follows another loses its own writes."
)
# By words of `quorum_problem`: what keeps a server out of its group although it reaches the others.
DATA_CONFLICTS: Final = {
    "have data of their own": "Choose the server whose data you want, and send the others REPLICAOF with its address.",
    "began with a copy of data": "Send REPLICAOF NO ONE to the server whose data you want. To start without that data, "
    "as before a restore, stop all members and give them empty directories: a dump.rdb counts as data.",
    "has none of the members in": "If the directory is a copy, stop the server and run `gossamer quorum clone DIR`. "
    "Otherwise correct its group-members.",
    "this server has other data": "To keep the group's data, start this server with an empty directory. To keep this "
    "server's data, stop the other members and give them empty directories.",
}


def quorums(system: SystemWindow) -> Iterator[Alert]:
    for node in system.servers:
        if node.status.quorum.state and not node.status.quorum.is_taking_over:
            yield from quorum(system, node)


def quorum(system: SystemWindow, node: NodeSample) -> Iterator[Alert]:
    status = node.status.quorum
    offline = ", ".join(f"{member.address} is {member.state}" for member in status.offline())
    members = f"{status.online} of {len(status.members)} members are online" + (offline and f": {offline}")
    silent = [each.address for each in system.shards[node.shard] if not each.fields]
    start = f"Start the missing members{f' ({listed(silent)})' if silent else ''}"
    overview = f"{typed('quorum', 'status', node.address)} shows who answers."
    # In a handover and after a restart every member answers, and these states pass within a moment.
    is_passing = system.has_begun(
        node, lambda each: each.status.quorum.problem or each.status.quorum.offline()
    )

    has_returned = len(system.window.answers_of(node)) == 1 < len(system.window.samples)
    is_harmless = not silent and (has_returned or (is_passing and system.has_new_role(node.shard)))

    def alert(severity: str, name: str, text: str, why: str, remedy: str) -> Alert:
        stops_clients = severity == CRITICAL
        return Alert(
            NOTICE if is_harmless else severity, f"quorum-{name}", node.address,
            text, f"{why[:1].upper()}{why[1:]}.", remedy=remedy, explains=ERRORS if stops_clients else (),
            leads_to=("cut-off", "cluster-down") if stops_clients else (),
        )  # fmt: skip

    if status.is_self_electing and status.problem and not status.is_leading and status.state != "pending":
        if status.problem.startswith(NOT_FORWARDED):
            remedy = "Remove that cause on the primary; its log has the details. Meanwhile, connect to the primary."
            yield alert(CRITICAL, "isolated", "The member cannot forward its clients", status.problem, remedy)
            return
        remedy = f"{start}, and check the network and the logins between them. {overview} {LAST_RESORT}"
        if not silent and len(system.shards[node.shard]) >= GROUP_MIN:
            remedy = (
                f"All members answer from here: check the network and the logins between them. {overview}"
            )
        remedy = next(
            (f"{COPY_FIRST} {text}" for words, text in DATA_CONFLICTS.items() if words in status.problem),
            remedy,
        )
        yield alert(CRITICAL, "isolated", "The member is cut off from its group", status.problem, remedy)
    elif status.state == "conflict":
        yield alert(
            CRITICAL, "conflict", "The primary conflicts with its replicas' quorum", status.problem,
            f"{COPY_FIRST} Promote a member with `gossamer failover`, or start this server empty to fetch their data.",
        )  # fmt: skip
    elif status.is_unavailable:
        yield alert(
            WARNING if system.kind == "cluster" and not node.slots else CRITICAL, "lost",
            "The primary has no quorum and refuses reads and writes",
            f"{status.problem}. {members}" if status.group else status.problem, f"{start}. {overview} {LAST_RESORT}",
        )  # fmt: skip
    elif status.state == "pending":
        yield alert(
            WARNING, "pending", "A failover can still lose writes", status.problem,
            f"{typed('config', 'set', node.address, 'durability', 'quorum')}, with two replicas attached.",
        )  # fmt: skip
    elif status.is_follower and status.problem:
        yield alert(
            WARNING, "refused", "The replica cannot take part in its primary's quorum", status.problem,
            "Promote a member. To give this replica's writes up, set durability async and then quorum on it.",
        )  # fmt: skip
    elif status.is_serving:
        if not status.failures_tolerated:
            yield alert(
                WARNING, "at-risk", "One more failure stops writes", members, f"{start}, or add a replica."
            )
        elif offline:
            remedy = f"{start}. If one is gone for good: `gossamer quorum remove`."
            yield alert(WARNING, "absent", "A member of the quorum is missing", members, remedy)
        if status.lag_ms >= COMMIT_LAG_MS:
            why = f"a reply has waited for {status.lag_ms} ms, and {size(status.lag_bytes)} are not committed"
            if silent:
                why += f". No answer comes from {listed(silent)}"
            yield alert(WARNING, "lag", "Commits are slow", why, "Check the members' disks and network.")

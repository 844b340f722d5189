"""`rolling`: restarts all nodes, one at a time, while the cluster goes on serving.

Owns the order: replicas first; before a primary is restarted, its best replica takes over. The user's command
restarts a node. A journal records which nodes are done, so the next run continues after a killed one.
"""

from __future__ import annotations

import shlex
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from gossamer.ops.cluster.check import check
from gossamer.ops.cluster.plan import Journal, refusal
from gossamer.ops.cluster.session import Session, Stop
from gossamer.ops.cluster.view import ClusterView, Member, NoCluster, join_member, wait_for
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.discovery import divergence_in
from gossamer.ops.common.guard import check_change

MANUAL_FAILOVER_S: Final = 6.0  # nodes give up a manual failover after 5 s
ASK_AGAIN_S: Final = 0.5


def run_rolling(session: Session) -> int:
    options = session.options
    journal = Journal("rolling", [*map(str, options.seeds), options.restart_command], options.journal)
    with session.view() as view:
        if view.absent:
            absent = ", ".join(str(node.address) for node in view.absent)
            raise Stop(f"[ERR] {absent} does not answer: restart or forget it first.")
        begun = journal.read().get("done")
        done = [str(node_id) for node_id in begun] if isinstance(begun, list) else []
        if not done and not check(session, view, quiet=True).is_healthy():
            return 1
        order = [m for m in view.members if not m.is_primary] + view.primaries()
        order = [member for member in order if member.node_id not in done]
        tell_order(session, view, order, len(done))
        if options.dry_run or not session.agreed("Restart these nodes? (type 'yes' to accept): "):
            return 0 if options.dry_run else 1
        for member in order:
            try:
                step_down(session, view, member)
                restart(session, view, member)
            except (Refused, Unreachable) as error:
                raise Stop(f"[ERR] {error}; run the same command again to resume") from None
            done.append(member.node_id)
            journal.write({"done": done})
        journal.end()
        session.say(f"[OK] {len(order)} nodes restarted.")
        return 0


def tell_order(session: Session, view: ClusterView, order: list[Member], done: int) -> None:
    if done:
        session.say(f">>> Resuming: {done} nodes are restarted already.")
    for number, member in enumerate(order, 1):
        how = "replica"
        if member.is_primary:
            has_replica = bool(view.replicas_of(member.node_id))
            how = (
                "primary; a replica takes over first"
                if has_replica
                else "primary WITHOUT a replica: its slots pause"
            )
        session.say(f"  {number}. {member} ({how})")
    session.document["order"] = [str(member) for member in order]


def best_replica(view: ClusterView, primary_id: str) -> Member | None:
    """The replica that has received most of the replication stream. One that has diverged comes last."""

    def rank(replica: Member) -> tuple[bool, int]:
        fields = replica.info("replication")
        return not divergence_in(fields), int(fields.get("slave_repl_offset", 0))

    return max(view.replicas_of(primary_id), key=rank, default=None)


def refuse_diverged(replica: Member) -> None:
    if reason := divergence_in(replica.info("replication")):
        raise Stop(f"[ERR] {replica} has diverged from its primary: {reason}")


def step_down(session: Session, view: ClusterView, member: Member) -> None:
    """Let the best replica take over from a primary, without losing a write."""
    view.reread()
    heir = best_replica(view, member.node_id)
    if not member.is_primary or heir is None:
        return
    session.say(f">>> {heir} takes over from {member}")
    hand_over(session, view, member, heir)


def uninformed_voters(view: ClusterView, heir: Member) -> list[Member]:
    """The primaries that would refuse their vote, because they have not heard whose replica the heir is."""
    view.reread()
    return [
        voter
        for voter in view.primaries()
        if voter.me.slots
        and not any(node.node_id == heir.node_id and node.primary == heir.me.primary for node in voter.known)
    ]


def can_be_elected(view: ClusterView, heir: Member) -> bool:
    """Whether all primaries would get the heir's request and grant it. A MEET replaces a link for a moment."""
    if uninformed_voters(view, heir):
        return False
    heir.read()
    voters = {voter.node_id for voter in view.primaries() if voter.me.slots}
    return not any(
        "handshake" in node.flags or (node.node_id in voters and not node.is_connected) for node in heir.known
    )


def hand_over(
    session: Session, view: ClusterView, member: Member, heir: Member, without_primary: bool = False
) -> None:
    """Make a replica the primary. `without_primary`: what the old primary had not sent yet is lost."""
    if not without_primary:
        refuse_diverged(heir)
        with suppress(Refused):  # reported below if it lasts
            # A lost election pauses writes for seconds, and Redis repeats it only after four node timeouts.
            wait_for(lambda: can_be_elected(view, heir), MANUAL_FAILOVER_S)  # else a majority may do
    asked_s = -MANUAL_FAILOVER_S
    problem = ""

    def has_taken_over() -> bool:
        nonlocal asked_s, problem
        if time.monotonic() - asked_s > MANUAL_FAILOVER_S:
            asked_s = time.monotonic()
            try:
                heir.cluster("FAILOVER", *(["FORCE"] if without_primary else []))
                problem = ": see its log"
            except Refused as error:  # a replica that has just restarted has no link yet
                asked_s -= MANUAL_FAILOVER_S - ASK_AGAIN_S
                problem = f": {refusal(error)}"
        try:
            view.reread()
        except Refused as error:  # a replica that loads a snapshot refuses other requests
            problem = f": {refusal(error)}"
            return False
        return heir.is_primary and (member is heir or not member.is_primary) and view.agrees()

    if not wait_for(has_taken_over, session.options.wait_s):
        raise Stop(f"[ERR] {heir} did not take over from {member}{problem}")


def restart(session: Session, view: ClusterView, member: Member) -> None:
    """Run the user's command, and wait until the node is back with all its data."""
    before = member.info("server").get("run_id")
    words = {"host": member.address.host, "port": str(member.address.port), "id": member.node_id}
    command = session.options.restart_command
    for name, value in words.items():
        command = command.replace("{" + name + "}", shlex.quote(value))
    session.say(f">>> Restarting {member}: {command}")
    check_change(f"run {command}")
    status = subprocess.run(command, shell=True, stdin=subprocess.DEVNULL, check=False).returncode
    if status != 0:
        raise Stop(f"[ERR] The command ended with status {status}.")
    if not wait_for(is_back(view, member, before), session.options.wait_s):
        raise Stop(f"[ERR] {member} did not come back within {session.options.wait_s:.0f} s.")


def is_back(view: ClusterView, member: Member, before: str | None) -> Callable[[], bool]:
    """A condition: a new process answers there and has loaded its data, and all nodes agree again."""

    def condition() -> bool:
        try:
            again = join_member(member.address, view.access, view.connect)
            member.connection.close()
            member.connection, member.me, member.known = again.connection, again.me, again.known
            if member.info("server").get("run_id") == before:
                return False
            if not member.is_primary and member.info("replication").get("master_link_status") != "up":
                return False
            if member.info("persistence").get("loading") == "1":
                return False
            return (
                view.serves()
                and view.settled()
                and not any(n.is_failing() for m in view.members for n in m.known)
            )
        except (Unreachable, Refused, NoCluster):
            return False

    return condition

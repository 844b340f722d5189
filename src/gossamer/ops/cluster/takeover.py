"""Lets a replica take over from its primary with CLUSTER FAILOVER.

An attempt that fails pauses the shard's writes for seconds. An attempt therefore starts only when enough primaries
would vote, and not while the replica's last election is too recent.
"""

from __future__ import annotations

import math
import re
from contextlib import suppress
from dataclasses import replace
from typing import Final

from gossamer.ops.cluster.best_copy import shard_copy
from gossamer.ops.cluster.move_checks import product_of
from gossamer.ops.cluster.quorum_checks import refuse_non_member, wait_until_serving
from gossamer.ops.cluster.tied_epochs import raise_epoch, tied_primaries
from gossamer.ops.cluster.view import ClusterView, Member, serving
from gossamer.ops.common import runtime
from gossamer.ops.common.advice import recommended
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, Unreachable, text_of, unless_denied
from gossamer.ops.common.commands import tool_command
from gossamer.ops.common.inquiries import ServerInfo, info_of
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.server_work import await_small_lag
from gossamer.ops.common.session import Session, Stop
from gossamer.ops.common.system_nodes import InspectedServer
from gossamer.ops.common.waiting import wait_for
from gossamer.ops.topology.promotion import MANUAL_FAILOVER_S, promote_in_cluster
from gossamer.ops.topology.successor import (
    Candidate,
    Choice,
    candidate_of,
    damage_of,
)

ASK_AGAIN_S: Final = 0.5
DEFAULT_NODE_TIMEOUT_S: Final = 15.0
RETRY_TIMEOUTS: Final = 4  # node timeouts between two elections of a Redis replica
RETRY_MIN_S: Final = 4.0


def read_candidate(replica: ServerInfo) -> Candidate:
    status = status_of(replica)
    candidate = candidate_of(status, isinstance(replica, Member) and replica.refuses_failover)
    return replace(candidate, copy=shard_copy(replica, status))


def accept_choice[Replica: (InspectedServer, Member)](
    session: Session, choice: Choice[Replica], advice: str
) -> Replica:
    """Print why the other replicas were rejected. After an objection, raises Stop with the advice."""
    for replica, reason in choice.rejections:
        session.print_line(f"    Not {replica}: it {reason}.")
    if choice.objection:
        refuse_diverged(choice.best)
        raise Stop(f"[ERR] {choice.best} {choice.objection}. {advice}")
    return choice.best


def rejected_writes(replica: ServerInfo) -> str:
    """Why a Redis or Valkey replica may lack writes; else empty. A full sync does not reset its error count."""
    status = status_of(replica)
    count = status.rejected_writes
    if not count or count == failed_setslots(replica):
        return ""
    connection = replica.open()
    command = tool_command("compare", status.primary or "PRIMARY", connection.address)
    return (
        f"{replica} has rejected {number_of(count, 'write')} of its primary and may lack them. "
        f"Once {recommended(connection.access, command)} finds them equal, "
        "CONFIG RESETSTAT on the replica clears this."
    )


def failed_setslots(replica: ServerInfo) -> int | None:
    """Valkey replicates SETSLOT, which changes no key. A replica that replays one fails if it names a removed node.

    Clients can raise this count too, so it explains the rejected writes only if the two are equal.
    """
    with unless_denied():
        return info_of(replica, "commandstats").parts("cmdstat_cluster|setslot").number("failed_calls")
    return None


def refuse_rejecting(replica: Member) -> None:
    if reason := rejected_writes(replica):
        raise Stop(f"[ERR] {reason}")


def refuse_diverged(replica: ServerInfo) -> None:
    if damage := damage_of(status_of(replica)):
        raise Stop(f"[ERR] {replica} {damage}")


def refuse_outdated(primary: ServerInfo) -> None:
    if status_of(primary).guard == "outdated":
        connection = primary.open()
        doctor = recommended(connection.access, tool_command("doctor", connection.address))
        raise Stop(
            f"[ERR] {primary} has restarted with less data than a replica, and cannot hand over. "
            f"{doctor} names the replica to promote."
        )


# -- before an attempt --------------------------------------------------------------------------------------


def voters_of(view: ClusterView) -> list[Member]:
    """The primaries with slots, read again."""
    for member in view.members:
        with suppress(Refused):  # a replica that loads a snapshot, and has no vote
            member.read()
    return serving(view.members)


def knows_role(voter: Member, successor: Member) -> bool:
    return any(
        node.node_id == successor.node_id and node.primary == successor.me.primary for node in voter.known
    )


def uninformed_voters(view: ClusterView, successor: Member) -> list[Member]:
    """The primaries that would refuse their vote, because they do not know the successor's primary yet."""
    return [voter for voter in voters_of(view) if not knows_role(voter, successor)]


def is_linked(member: Member, other: Member) -> bool:
    """Whether a node can send to another one. A handshake with a known node replaces its link for a moment."""
    return any(node.node_id == other.node_id and node.is_connected for node in member.known) and not any(
        "handshake" in node.flags and node.address.port == other.me.address.port for node in member.known
    )


def has_later_epoch(voter: Member, successor: Member) -> bool:
    with suppress(Refused):  # the user may lack permission for CLUSTER INFO
        return voter.figure("cluster_current_epoch") > successor.figure("cluster_current_epoch")
    return False


def share_of_votes(view: ClusterView, successor: Member) -> float:
    """The fraction of the reachable primaries whose vote the successor would get.

    A primary counts if it would receive the request, grant it, and be able to deliver its vote.
    """
    voters = voters_of(view)
    willing = [
        voter
        for voter in voters
        if knows_role(voter, successor)
        and is_linked(successor, voter)
        and is_linked(voter, successor)
        and not has_later_epoch(voter, successor)
    ]
    return len(willing) / len(voters) if voters else 1.0


def wait_for_voters(session: Session, view: ClusterView, successor: Member) -> None:
    """Wait until all primaries, or else a majority, would vote for the successor.

    A timeout is not an error: with `cluster-voters`, other nodes decide the election.
    """
    if not wait_for(
        lambda: share_of_votes(view, successor) == 1, min(MANUAL_FAILOVER_S, session.options.wait_s)
    ):
        wait_for(lambda: share_of_votes(view, successor) > 0.5, session.options.wait_s - MANUAL_FAILOVER_S)


# -- the successor's last election --------------------------------------------------------------------------


def election_delay_s(successor: Member) -> float:
    """How long after its last election, won or lost, a replica can begin another. 0 if it can at any time."""
    product, version, _ = product_of(successor)
    release = tuple(int(part) for part in version.split(".")[:2] if part.isdigit())
    if product == "gossamer" or (product == "valkey" and release >= (8, 1)):
        return 0.0
    timeout_s = DEFAULT_NODE_TIMEOUT_S
    with suppress(Refused):  # the user may lack permission for these commands
        if not successor.message_count("cluster_stats_messages_auth-req_sent"):
            return 0.0
        if timeout_ms := successor.settings("cluster-node-timeout").get("cluster-node-timeout"):
            timeout_s = int(timeout_ms) / 1000
    return max(RETRY_TIMEOUTS * timeout_s, RETRY_MIN_S)


def replica_for_s(successor: Member) -> int:
    """A lower bound on the seconds for which a node has been a replica. No server reports its last election."""
    status = status_of(successor)
    if not status.is_linked:
        return status.unlinked_s - 1 if status.unlinked_s else 0
    with suppress(Refused):  # the user may lack permission for it
        if age := re.search(r" age=(\d+) ", text_of(successor.call("CLIENT", "LIST", "TYPE", "master"))):
            return max(int(age[1]) - 1, 0)  # the difference of two whole seconds
    return 0


# -- the attempts -------------------------------------------------------------------------------------------


class Takeover:
    """Repeats CLUSTER FAILOVER until `successor` has replaced the primary `member`, or --wait has passed.

    The time that a replica must wait between two elections is counted separately, and may add up to another --wait.
    """

    def __init__(
        self, session: Session, view: ClusterView, member: Member, successor: Member, is_forced: bool
    ) -> None:
        self.session = session
        self.view = view
        self.member = member
        self.successor = successor
        self.is_forced = is_forced
        self.problem = ""
        self.spare_s = session.options.wait_s  # time left for delays between elections

    def run(self) -> None:
        # A Redis replica keeps the votes of a won election for the first half of `election_delay_s`. If it gets
        # CLUSTER FAILOVER in that time, it declares itself the primary without a new epoch, and loses new writes.
        # A forced attempt pauses no writes, so it waits for that half only.
        delay_s = election_delay_s(self.successor) / (2 if self.is_forced else 1)
        if delay_s and self.wait_for_election(delay_s - replica_for_s(self.successor)):
            return
        if not self.is_forced:
            wait_for_voters(self.session, self.view, self.successor)
        left_s = self.session.options.wait_s
        while True:
            started_s = runtime.monotonic()
            has_started = not self.successor.is_primary and self.ask()
            if wait_for(self.is_done, min(MANUAL_FAILOVER_S if has_started else ASK_AGAIN_S, left_s)):
                return
            if not self.is_forced:
                with suppress(Unreachable, Refused):  # the failure is then reported below
                    refuse_outdated(self.member)
            if has_started and left_s < MANUAL_FAILOVER_S and not self.successor.is_primary:
                raise self.failure("see its log. Its last attempt may still run for up to 5 s.")
            left_s -= runtime.monotonic() - started_s
            if left_s <= 0:
                raise self.failure(self.problem)
            if has_started and not self.is_forced and self.is_pending():
                if self.wait_for_election(election_delay_s(self.successor)):
                    return

    def wait_for_election(self, delay_s: float) -> bool:
        """Wait until the successor can begin an election. Returns whether it has taken over by itself meanwhile."""
        if delay_s <= 0:
            return False
        reason = f"its last election may be too recent for another {math.ceil(delay_s)} s"
        if delay_s > self.spare_s:
            raise self.failure(f"{reason}. Try again then, or raise --wait.")
        self.spare_s -= delay_s
        self.session.print_line(f"*** Waiting for {self.successor}: {reason}.")
        return wait_for(self.is_done, delay_s)

    def ask(self) -> bool:
        """Send CLUSTER FAILOVER to the successor. Returns whether it has begun an attempt."""
        try:
            promote_in_cluster(self.successor, "FORCE" if self.is_forced else "")
        except Refused as error:  # a replica that has just restarted has no link yet
            self.problem = error.text
            return False
        self.problem = "see its log"
        return True

    def is_done(self) -> bool:
        try:
            self.successor.read()
            if not self.successor.is_primary:
                return False
            self.view.reread()
        except Refused as error:  # a replica that loads a snapshot refuses other requests
            self.problem = error.text
            return False
        successor, member = self.successor, self.member
        return successor.is_primary and (member is successor or not member.is_primary) and self.view.agrees()

    def is_pending(self) -> bool:
        """Whether the successor is still a replica. False if that cannot be determined."""
        with suppress(Refused):
            self.successor.read()
            return not self.successor.is_primary
        return False

    def failure(self, problem: str) -> Stop:
        if self.successor.is_primary:
            return Stop(f"[ERR] {self.successor} is a primary now, but not all nodes confirm it: {problem}")
        old = "its primary" if self.member is self.successor else self.member
        return Stop(f"[ERR] {self.successor} did not take over from {old}: {problem}")


def hand_over(
    session: Session,
    view: ClusterView,
    member: Member,
    successor: Member,
    without_primary: bool = False,
) -> None:
    """Make a replica the primary. `without_primary`: what the old primary had not sent yet is lost."""
    if not without_primary:
        refuse_diverged(successor)
        refuse_non_member(successor, [member])
        await_small_lag(session, member, successor)
    Takeover(session, view, member, successor, without_primary).run()
    wait_until_serving(session, successor, view.replicas_of(successor.node_id))


# -- without a majority -------------------------------------------------------------------------------------


def lacks_voters(view: ClusterView, successor: Member) -> bool:
    """Whether too few voters are left for an election. One that any node still reaches counts as running."""
    running = {member.node_id for member in view.members}
    for member in view.members:
        running.update(node.node_id for node in member.known if node.is_connected and not node.is_failing())
    voters = {node.node_id for node in successor.known if node.slots}
    with suppress(Refused):  # the user may lack permission for CONFIG GET
        if listed := successor.settings("cluster-voters").get("cluster-voters"):
            voters = set(listed.replace(",", " ").split())
    return successor.me.primary not in running and 2 * len(voters & running) <= len(voters)


def take_over_without_votes(session: Session, view: ClusterView, successor: Member) -> None:
    """Raises Stop."""
    promote_in_cluster(successor, "TAKEOVER")
    view.reread()
    if successor in tied_primaries(view):
        raise_epoch(view, successor)
    takeover = Takeover(session, view, successor, successor, True)
    if not wait_for(takeover.is_done, session.options.wait_s):
        raise takeover.failure(f"run {successor.recommend('cluster fix')}.")
    wait_until_serving(session, successor)

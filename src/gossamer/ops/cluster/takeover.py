"""Lets a replica take over from its primary with CLUSTER FAILOVER.

Every attempt that fails pauses the shard's writes for seconds, so none is made that is known to fail: while too few
primaries would vote, or while the replica may not begin another election.
"""

from __future__ import annotations

import time
from contextlib import suppress
from typing import Final

from gossamer.ops.cluster.move_checks import product_of
from gossamer.ops.cluster.plan import refusal
from gossamer.ops.cluster.session import Session, Stop
from gossamer.ops.cluster.view import ClusterView, Member, wait_for
from gossamer.ops.common.client import Refused
from gossamer.ops.common.discovery import as_list, divergence_in

MANUAL_FAILOVER_S: Final = 6.0  # nodes give up a manual failover after 5 s
ASK_AGAIN_S: Final = 0.5
DEFAULT_NODE_TIMEOUT_S: Final = 15.0
RETRY_TIMEOUTS: Final = 4  # node timeouts between two elections of a Redis replica
RETRY_MIN_S: Final = 4.0


def refuse_diverged(replica: Member) -> None:
    if reason := divergence_in(replica.info("replication")):
        raise Stop(f"[ERR] {replica} has diverged from its primary: {reason}")


# -- before an attempt --------------------------------------------------------------------------------------


def voters_of(view: ClusterView) -> list[Member]:
    """The primaries with slots, read again."""
    for member in view.members:
        with suppress(Refused):  # a replica that loads a snapshot, and has no vote
            member.read()
    return [member for member in view.primaries() if member.me.slots]


def knows_role(voter: Member, heir: Member) -> bool:
    return any(node.node_id == heir.node_id and node.primary == heir.me.primary for node in voter.known)


def uninformed_voters(view: ClusterView, heir: Member) -> list[Member]:
    """The primaries that would refuse their vote, because they have not heard whose replica the heir is."""
    return [voter for voter in voters_of(view) if not knows_role(voter, heir)]


def is_linked(member: Member, other: Member) -> bool:
    """Whether a node can send to another one. A handshake with a known node replaces its link for a moment."""
    return any(node.node_id == other.node_id and node.is_connected for node in member.known) and not any(
        "handshake" in node.flags and node.address.port == other.me.address.port for node in member.known
    )


def has_later_epoch(voter: Member, heir: Member) -> bool:
    try:
        return voter.figure("cluster_current_epoch") > heir.figure("cluster_current_epoch")
    except Refused:  # the user need not be allowed CLUSTER INFO
        return False


def share_of_votes(view: ClusterView, heir: Member) -> float:
    """The share of the reachable primaries that would get the heir's request, grant it, and get their vote back."""
    voters = voters_of(view)
    willing = [
        voter
        for voter in voters
        if knows_role(voter, heir)
        and is_linked(heir, voter)
        and is_linked(voter, heir)
        and not has_later_epoch(voter, heir)
    ]
    return len(willing) / len(voters) if voters else 1.0


def wait_for_voters(session: Session, view: ClusterView, heir: Member) -> None:
    """An attempt follows in any case: with `cluster-voters`, other nodes decide."""
    if not wait_for(lambda: share_of_votes(view, heir) == 1, min(MANUAL_FAILOVER_S, session.options.wait_s)):
        wait_for(lambda: share_of_votes(view, heir) > 0.5, session.options.wait_s - MANUAL_FAILOVER_S)


# -- after one that failed ----------------------------------------------------------------------------------


def election_delay_s(heir: Member) -> float:
    """For how long a replica may still ignore CLUSTER FAILOVER because of its last election, won or lost."""
    product, version, _ = product_of(heir)
    release = tuple(int(part) for part in version.split(".")[:2] if part.isdigit())
    if product == "gossamer" or (product == "valkey" and release >= (8, 1)):
        return 0.0
    timeout_s = DEFAULT_NODE_TIMEOUT_S
    with suppress(Refused):  # the user need not be allowed these commands
        if not heir.figure("cluster_stats_messages_auth-req_sent"):
            return 0.0
        match as_list(heir.call("CONFIG", "GET", "cluster-node-timeout")):
            case [_, bytes(timeout_ms)]:
                timeout_s = int(timeout_ms) / 1000
    return max(RETRY_TIMEOUTS * timeout_s, RETRY_MIN_S)


# -- the attempts -------------------------------------------------------------------------------------------


class Takeover:
    def __init__(self, view: ClusterView, member: Member, heir: Member, without_primary: bool) -> None:
        self.view = view
        self.member = member
        self.heir = heir
        self.options = ["FORCE"] if without_primary else []
        self.problem = ""

    def ask(self) -> bool:
        """Whether the heir has begun an attempt."""
        try:
            self.heir.cluster("FAILOVER", *self.options)
        except Refused as error:  # a replica that has just restarted has no link yet
            self.problem = refusal(error)
            return False
        self.problem = "see its log"
        return True

    def is_done(self) -> bool:
        try:
            self.view.reread()
        except Refused as error:  # a replica that loads a snapshot refuses other requests
            self.problem = refusal(error)
            return False
        heir, member = self.heir, self.member
        return heir.is_primary and (member is heir or not member.is_primary) and self.view.agrees()

    def is_pending(self) -> bool:
        """Whether the heir is still a replica. False if it cannot say."""
        try:
            self.heir.read()
        except Refused:
            return False
        return not self.heir.is_primary

    def failure(self, problem: str = "") -> Stop:
        return Stop(f"[ERR] {self.heir} did not take over from {self.member}: {problem or self.problem}")


def hand_over(
    session: Session, view: ClusterView, member: Member, heir: Member, without_primary: bool = False
) -> None:
    """Make a replica the primary. `without_primary`: what the old primary had not sent yet is lost.

    The delays between elections have a time limit of their own, which is also --wait.
    """
    if not without_primary:
        refuse_diverged(heir)
        wait_for_voters(session, view, heir)
    takeover = Takeover(view, member, heir, without_primary)
    spare_s = session.options.wait_s
    deadline_s = time.monotonic() + session.options.wait_s
    while True:
        has_begun = not heir.is_primary and takeover.ask()
        patience_s = MANUAL_FAILOVER_S if has_begun else ASK_AGAIN_S
        if wait_for(takeover.is_done, min(patience_s, deadline_s - time.monotonic())):
            return
        if time.monotonic() >= deadline_s:
            raise takeover.failure()
        if (
            has_begun
            and not without_primary
            and takeover.is_pending()
            and (delay_s := election_delay_s(heir))
        ):
            text = f"it begins no election within {delay_s:.0f} s of its last"
            if delay_s > spare_s:
                raise takeover.failure(f"see its log. Try again later: {text}.")
            session.say(f"*** {heir} has not taken over, and {text}. Waiting; writes go on.")
            spare_s, deadline_s = spare_s - delay_s, deadline_s + delay_s
            if wait_for(takeover.is_done, delay_s):
                return

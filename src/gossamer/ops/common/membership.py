"""Checks that the server which a user named is a member of the group whose addresses it reports.

A copy of a member's disk reports the original's addresses, and may have its IDs. Only the run ID, which differs for
each process, shows who answers at an address. Changes nothing.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import cache
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.quorum import QuorumStatus
from gossamer.ops.common.replication import HEARD_WITHIN_S, ReplicationStatus, status_of
from gossamer.ops.common.reports import NO_INFO
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.common.waiting import attempts
from gossamer.resp.reply_reader import ErrorReply

NOT_IN_LOG: Final = "it is at none of the addresses in its log, which lead to another quorum"
NOTICED_WITHIN_S: Final = HEARD_WITHIN_S + 1.5  # a member's restart, by the other members
RECHECK_S: Final = 0.25

Connect = Callable[[Address, Access], Connection]


class NotAMember(Refused):
    """A server reports the addresses of a system to which it does not belong."""

    def __init__(self, address: Address, evidence: str, is_copy: bool = True) -> None:
        text = f"{evidence}. It may run on a copy of a member's files. To reach the original, name one of its members"
        super().__init__(address, ErrorReply(text.encode()))
        self.evidence = evidence
        self.is_copy = is_copy  # otherwise it may be a member that cannot reach its own address

    def is_denial(self) -> bool:
        return False


def status_at(address: Address, access: Access, connect: Connect, *sections: str) -> ReplicationStatus:
    """The status of the server at an address; an empty one if it does not answer."""
    with suppress(Unreachable, Refused), connect(address, access) as connection:
        return status_of(connection, "replication", *sections)
    return ReplicationStatus(NO_INFO)


def member_address(
    connection: Connection, status: ReplicationStatus, access: Access, connect: Connect
) -> Address:
    """A member's entry in `group-members` if that leads to it from here too, else the connection's address.

    The latter may be a load balancer. Raises NotAMember if the entries lead to a group without this server.
    """
    own, seed = status.quorum, connection.address
    is_accepted = own.is_serving or status.is_linked
    if not own.is_self_electing or (is_accepted and own.own_address == seed):
        return seed
    run_id = info_of(connection, "server").get("run_id")

    @cache
    def at(address: Address) -> ReplicationStatus:
        return status_at(address, access, connect, "server")

    def leads_here(address: Address) -> bool:
        if address == seed:
            return True
        if run_id and (theirs := at(address).info.get("run_id")):
            return theirs == run_id
        return bool(own.member_id) and at(address).quorum.member_id == own.member_id

    def is_of_group(address: Address) -> bool:
        return at(address).quorum.is_self_electing and at(address).quorum.group == own.group

    def refusal(evidence: str, is_copy: bool = True) -> NotAMember:
        info_of(
            connection, "server"
        )  # raises Unreachable if the other process is this server after a restart
        return NotAMember(seed, evidence, is_copy)

    # A server that is loading or has just started has not found its own address yet.
    entries = [own.own_address] if own.own_address else [node.address for node in own.nodes]
    found = next(filter(leads_here, entries), None)
    if found is None:
        for address in entries:
            if is_of_group(address) or (own.own_address is None and at(address).quorum.is_self_electing):
                silent = ", ".join(str(each) for each in entries if "role" not in at(each).info)
                has_original = own.member_id and any(
                    at(each).quorum.member_id == own.member_id for each in entries
                )
                if silent and not has_original:
                    raise refusal(
                        f"it is at none of the addresses in its group-members, unless at {silent}, "
                        "from which no answer comes here",
                        is_copy=False,
                    )
                raise refusal(
                    f"it is at none of the addresses in its group-members, and another server is at {address}"
                )
    if own.group and not is_accepted:  # a copy may have added itself to its own list
        heard = [node.address for node in own.nodes if node.state not in ("unreachable", "busy")]
        peers = [each for each in heard if each not in (own.own_address, found) and is_of_group(each)]
        peers = [each for each in peers if at(each).quorum.is_serving] or peers
        known = [node.address for each in peers for node in at(each).quorum.nodes]
        if known and own.own_address not in known and not any(map(leads_here, known)):
            raise refusal(f"it is at none of the addresses that {peers[0]} has for the members of its group")
    has_linked_since = run_id and found and found != seed and at(found).is_linked
    if not (is_accepted or has_linked_since) and (entry := own.own_address or found):
        for node in own.nodes:
            may_answer = node.state not in ("unreachable", "busy") or node.connects == "unknown"
            if (
                node.address != entry
                and may_answer
                and objection(seed, status, entry, node.address, at(node.address))
            ):
                refuse_lasting_objection(connection, entry, node.address, access, connect)
    return found or seed


def objection(
    seed: Address, status: ReplicationStatus, entry: Address, peer: Address, view: ReplicationStatus
) -> NotAMember | None:
    """Why a peer does not take the seed for the member at `entry`. On a cloned host, that name leads to the clone."""
    if status.quorum.is_serving or status.is_linked or status.is_syncing:
        return None
    state = next((node.state for node in view.quorum.nodes if node.address == entry), "")
    if state == "leading" and view.is_linked and view.primary == entry and not status.quorum.is_leading:
        return NotAMember(seed, f"{peer} follows another server at its address {entry}")
    if not view.quorum.is_serving:
        return None
    online = [each.parsed_address() for each in view.quorum.members if each.state == "online"]
    if entry in online and view.hears_from(entry):
        return NotAMember(seed, f"the primary {peer} has another server online at its address {entry}")
    is_unknown = state == "unreachable" or status.quorum.is_refused_as_stranger
    if is_unknown and resolves_to_loopback(entry) and not resolves_to_loopback(peer):
        evidence = f"the primary {peer} does not find it at {entry}, which is a loopback address on this host"
        return NotAMember(seed, evidence, is_copy=False)
    return None


def refuse_lasting_objection(
    connection: Connection, entry: Address, peer: Address, access: Access, connect: Connect
) -> None:
    """Raise NotAMember unless the objection ends, as it does for a member that has just restarted or stepped down."""
    for _ in attempts(NOTICED_WITHIN_S, RECHECK_S):
        with connect(peer, access) as other:
            view = status_of(other, "replication")
        error = objection(connection.address, status_of(connection, "replication"), entry, peer, view)
        if error is None:
            return
    assert error is not None
    raise error


def resolves_to_loopback(address: Address) -> bool:
    try:
        return any(ip.startswith("127.") or ip == "::1" for ip in runtime.resolve(address.host))
    except OSError, UnicodeError:
        return False


def is_quorum_copy(
    address: Address, own: QuorumStatus, has_primary: bool, access: Access, connect: Connect
) -> bool:
    """Whether a server's log names only other processes, of a quorum that has a primary or all its members."""
    logged = [each for member in own.members if (each := member.parsed_address())]
    if own.is_serving or not logged or address in logged:
        return False
    run_id = status_at(address, access, connect, "server").info.get("run_id")
    for each in logged:
        theirs = status_at(each, access, connect, "server")
        if run_id is not None and theirs.info.get("run_id") == run_id:
            return False
        if not has_primary and (run_id is None or theirs.quorum.group != own.group):
            return False
    return True

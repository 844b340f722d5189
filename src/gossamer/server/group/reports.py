"""What a member reports of its group: the `group_*` fields of INFO replication, and why it reaches no primary."""

from typing import Final

from gossamer.config.group import is_loopback_address
from gossamer.engine.access.users import DEFAULT_USER
from gossamer.engine.engine import Engine
from gossamer.engine.observation.info_values import InfoFields
from gossamer.replication.group.elector import Elector, View
from gossamer.replication.group.heartbeat import OWN_DATA, SEEKING, STANDING, STATE_NAMES
from gossamer.replication.group.preference import Preference
from gossamer.replication.group.succession import survives_failure
from gossamer.replication.quorum.messages import as_word
from gossamer.replication.quorum.problem import GROUP_EXISTS, Problem
from gossamer.server.group.peers import Peer

TAKEOVER_MS: Final = 2000  # a member that takes longer to become the primary has a problem


def is_taking_over(elector: Elector) -> bool:
    """Whether this member is about to become the primary, and reaches a majority."""
    membership = elector.machine.membership
    if membership is None or elector.state != STANDING:
        return False
    return len(elector.peers()) + 1 >= membership.majority()


def view_state(elector: Elector, view: View) -> bytes:
    if view.heartbeat.process == elector.process:
        return STATE_NAMES[elector.state]
    if not elector.is_reachable(view):
        return b"unreachable"
    return b"busy" if view.silent_ticks >= elector.timeout_ticks else STATE_NAMES[view.heartbeat.state]


def unreachable(elector: Elector, peers: dict[bytes, Peer]) -> bytes:
    """The addresses that do not answer, each with the reason."""
    reasons: list[bytes] = []
    for address, view in elector.views.items():
        peer = peers.get(address)
        if peer is not None and not elector.is_reachable(view) and not elector.is_own(address):
            reasons.append(b"%b (%b)" % (address, peer.refusal or peer.problem or b"connecting"))
    return b" and ".join(reasons)


def login_problem(engine: Engine, login: list[bytes]) -> bytes:
    """If this server would refuse its own login, the other members probably do."""
    if len(login) != 2 or engine.config.text("masterauth") or engine.acl.login(DEFAULT_USER, login[1]):
        return b""
    return b"requirepass is not the password of the default user: a `user default` line or the ACL file overrides it; "


def foreign_log_problem(elector: Elector) -> bytes:
    logged = b" ".join([as_word(each) for each in elector.logged_addresses()])
    return (
        b"group-members has none of the members in this server's log (%b). If the directory is a copy, make a new "
        b"group from it with `gossamer quorum clone`; otherwise correct group-members" % logged
    )


def no_primary_problem(elector: Elector, peers: dict[bytes, Peer]) -> Problem:
    """Why this member has no primary; without a text if an election is under way."""
    missing = unreachable(elector, peers)
    if not elector.own_address:
        text = b"this server is at none of the addresses in group-members"
        if any([elector.is_own(each) for each in elector.listed]):
            text = b"no other member has reached this server yet"
        return Problem(b"no answer from " + missing + b"; or " + text if missing else text)
    membership = elector.machine.membership
    mine = elector.machine.position().group
    groups = [each for each in elector.peers() if each.heartbeat.position.group not in (b"", mine)]
    if membership is None and groups and elector.data() == OWN_DATA:
        advice = b": remove its files or discard the data with REPLICAOF "
        address = b" ".join(groups[0].address.rsplit(b":", 1))
        text = b"the group exists and this server has other data" + advice + address
        return Problem(text, GROUP_EXISTS, [groups[0].address])
    if membership is None and missing:
        return Problem(b"the group needs an answer from " + missing)
    if membership is None:
        unready = [each.address for each in elector.peers() if each.heartbeat.data == OWN_DATA]
        problem = elector.founding_problem()
        if problem.text or not unready or elector.state != SEEKING:
            return problem
        return Problem(unready[0] + b" has the data and must found the group: its log says why it does not")
    if not elector.is_log_confirmed:
        return Problem(
            b"no member in this server's log answers: no answer from " + missing if missing else b""
        )
    if elector.state != SEEKING:
        return Problem(b"")
    if groups:
        return Problem(groups[0].address + b" belongs to another group")
    if len(elector.peers()) + 1 < membership.majority():
        return Problem(b"no majority of the members is reachable: no answer from " + missing)
    return Problem(b"no primary is reachable: no answer from " + missing if missing else b"")


def connection_fields(elector: Elector, view: View, peer: Peer | None) -> bytes:
    """Whether a new connection to another server's address reaches a member, and why not."""
    if elector.is_own(view.address):
        return b""
    if peer is None or not peer.is_tried:
        return b",connects=unknown"
    error = view.connect_error
    if not elector.is_reachable(view):
        error = peer.refusal or peer.problem or error or b"it does not answer"
    return (
        b",connects=no,error=" + error.replace(b",", b";").replace(b"=", b" ") if error else b",connects=yes"
    )


def shown_views(elector: Elector) -> list[View]:
    """All but a loopback address that this member does not go by."""
    own = [each for each in elector.views if elector.is_own(each) and each != elector.own_address]
    hidden = [each for each in own if elector.has_remote_members and is_loopback_address(each)]
    return [each for each in elector.views.values() if each.address not in hidden]


def add_preference_fields(info_fields: InfoFields, preference: Preference) -> None:
    elector, disk = preference.elector, preference.disk
    info_fields[b"group_priority"] = preference.priority
    info_fields[b"group_fsync_usec"] = disk.typical_us()
    if elector.machine.is_serving:
        info_fields[b"group_leads_because"] = as_word(preference.promoted_for or b"election")
    slow = {each.address: each.heartbeat.sync_us for each in elector.peers() if each.heartbeat.has_slow_disk}
    if disk.is_slow():
        slow[elector.own_address] = disk.typical_us()
    for number, (address, sync_us) in enumerate(slow.items()):
        info_fields[b"group_slow_disk%d" % number] = b"address=%b,fsync_usec=%d" % (as_word(address), sync_us)


def add_member_fields(info_fields: InfoFields, elector: Elector, peers: dict[bytes, Peer]) -> None:
    info_fields[b"group_state"] = STATE_NAMES[elector.state]
    info_fields[b"group_address"] = elector.own_address
    if elector.machine.membership is not None:
        info_fields[b"group_survives_failure"] = int(survives_failure(elector))
    for number, view in enumerate(shown_views(elector)):
        is_listed = int(view.address in elector.listed or view.address == elector.public_address)
        line = b"address=%b,state=%b,listed=%d" % (
            as_word(view.address),
            view_state(elector, view),
            is_listed,
        )
        info_fields[b"group_node%d" % number] = line + connection_fields(
            elector, view, peers.get(view.address)
        )

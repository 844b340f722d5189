"""The `quorum_*` fields of INFO replication."""

from mypy_extensions import i64

from gossamer.engine.observation.info_values import InfoFields
from gossamer.persistence.manifest import encode_name
from gossamer.replication.quorum.machine import Quorum
from gossamer.replication.quorum.messages import FOLLOWER, PENDING, Member, as_word
from gossamer.replication.quorum.problem import Problem
from gossamer.replication.quorum.service import QuorumService


def state_name(machine: Quorum) -> bytes:
    if machine.state == FOLLOWER:
        return b"follower"
    if machine.state == PENDING:
        return b"pending"
    if machine.is_stalled:
        return b"stalled"
    if machine.is_serving:
        return b"serving"
    return b"conflict" if machine.has_conflict() else b"electing"


def member_state(service: QuorumService, member: Member) -> bytes:
    """A member's state for INFO. `syncing` means that it is attached, but confirms no recent writes."""
    machine = service.machine
    if member.member_id == machine.vote.member_id:
        return b"self"
    if machine.state == FOLLOWER:
        return b"unknown"
    peer = machine.peers.get(member.member_id)
    if peer is None:
        return b"absent"
    report = peer.report
    is_counted: bool = report.is_linked and report.term == machine.vote.term
    return b"online" if is_counted and not service.catching_up.is_behind(report.acknowledged) else b"syncing"


def twin_lines(service: QuorumService, members: list[Member]) -> list[bytes]:
    """Servers on a copy of a member's directory: `refused` with that member's ID, or `renamed` with a new one."""
    machine = service.machine
    form = b"id=%b,address=%b,original=%b,state=%b"
    lines = [
        form % (each[0], address, each[1], b"refused") for address, each in service.controls.refused.items()
    ]
    nodes = [machine.myself(), *[peer.report.sender for peer in machine.peers.values()], *members]
    for node in {each.member_id: each for each in nodes}.values():
        for member in members:
            if node.is_copy_of(member):
                lines.append(form % (node.member_id, node.address, member.address, b"renamed"))
    return lines


def current_problem(service: QuorumService) -> Problem:
    """Why this server does not serve, or cannot follow its primary."""
    machine, control = service.machine, service.control
    problem = service.group.problem()
    if problem.text:
        return problem
    if machine.state == FOLLOWER and control.error:
        return Problem(control.error.encode("ascii", "replace"), control.error_code)
    is_refusing: bool = machine.state != FOLLOWER and (machine.is_stalled or not machine.is_serving)
    return Problem(service.problem() if is_refusing or service.awaits_repair() else b"")


def add_quorum_info_fields(info_fields: InfoFields, service: QuorumService) -> None:
    machine = service.machine
    membership = machine.membership
    members = [] if membership is None else membership.members
    info_fields[b"quorum_state"] = state_name(machine)
    problem = current_problem(service)
    if problem.text:
        info_fields[b"quorum_problem"] = problem.text.replace(b",", b";").replace(b"=", b" ")
        info_fields[b"quorum_problem_code"] = problem.code
    if problem.servers:
        info_fields[b"quorum_problem_servers"] = b" ".join([as_word(each) for each in problem.servers])
    info_fields[b"quorum_id"] = machine.vote.member_id
    info_fields[b"quorum_is_member"] = int(machine.is_member(machine.vote.member_id))
    info_fields[b"quorum_is_saved"] = int(service.engine.config.saved_durability == b"quorum")
    info_fields[b"quorum_term"] = machine.vote.term
    info_fields[b"quorum_members"] = len(members)
    kept = [name for name in service.repair.kept if service.persistence.disk.is_directory(name)]
    if kept:
        info_fields[b"quorum_damaged_files"] = b" ".join([as_word(encode_name(name)) for name in kept])
    for number, twin in enumerate(twin_lines(service, members)):
        info_fields[b"quorum_twin%d" % number] = twin
    if membership is None:
        return
    position = machine.position()
    info_fields[b"quorum_group"] = membership.group
    info_fields[b"quorum_log_term"] = position.term
    info_fields[b"quorum_log_offset"] = position.offset
    info_fields[b"quorum_commit_offset"] = machine.committed
    online: i64 = 0
    # Tools connect to these addresses, and those in a foreign log are the original's.
    for number, member in enumerate([] if service.group.has_foreign_log() else members):
        state = member_state(service, member)
        line = b"id=%b,address=%b,state=%b" % (member.member_id, member.address, state)
        peer = machine.peers.get(member.member_id)
        if peer is not None and machine.state != FOLLOWER:
            line += b",offset=%d" % peer.report.acknowledged
        info_fields[b"quorum_member%d" % number] = line
        if state == b"self" or state == b"online":
            online += 1
    if machine.state != FOLLOWER:
        hold = service.engine.reply_hold
        waited_us: i64 = service.engine.clock.monotonic_us() - hold.queue[0].time_us if hold.queue else i64(0)
        info_fields[b"quorum_members_online"] = online
        info_fields[b"quorum_failures_tolerated"] = max(online - membership.majority(), 0)
        info_fields[b"quorum_commit_lag_bytes"] = max(position.offset - machine.committed, 0)
        info_fields[b"quorum_commit_lag_ms"] = waited_us // 1000

"""`gossamer failover`: makes another server the primary, without losing a write.

Owns the choice of the new primary and the order of the steps, for each topology. The servers do the failover
themselves (FAILOVER, CLUSTER FAILOVER, SENTINEL FAILOVER). The tool then makes the other replicas follow the
new primary, and has each server write its new role to its configuration file. If Sentinels watch the system, they
must do the failover: they would undo one that they did not start.

In a FailoverRequest, `to` names the new primary. With `steps_down`, the server that the user addressed will not be a
primary any more. If the roles are already as requested, nothing happens, so the same command can be repeated.
A run first finishes what an interrupted one has left (`failover_journal.py`, `last_handover.py`).

Under `durability quorum`, a majority of a shard's servers (its members) must acknowledge each write. See
docs/reference/durability.md. With `group-members`, the servers follow the new primary and replace a dead one by
themselves.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from gossamer.config.group import MEMBERS_MIN
from gossamer.ops.admin.failover_journal import Attempt, FailoverJournal
from gossamer.ops.admin.last_handover import (
    has_been_promoted,
    has_sentinels,
    is_watched,
    left_by_handover,
    may_have_handed_over,
    replicas_of,
)
from gossamer.ops.admin.named_servers import add_named, follows
from gossamer.ops.admin.quorum_group import CHECK_THIS_HOST, QuorumGroup, groups_in
from gossamer.ops.cluster.best_copy import refuse_worse_copy, why_worse_than
from gossamer.ops.cluster.plan import RESUME
from gossamer.ops.cluster.quorum_checks import quorum_of, refuse_non_member, wait_until_serving
from gossamer.ops.cluster.takeover import (
    Replica,
    accept_choice,
    hand_over,
    lacks_voters,
    read_candidate,
    refuse_diverged,
    refuse_outdated,
    rejected_writes,
    take_over_without_votes,
)
from gossamer.ops.cluster.view import Member, settled_view
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.channel import TIMED_OUT
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.commands import (
    cli_command,
    tool_command,
)
from gossamer.ops.common.discovery import (
    HELLO_CHANNEL,
    OTHER_SERVER,
    DiscoveredNode,
    System,
    discover,
    next_hello,
)
from gossamer.ops.common.membership import status_at
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.server_work import (
    await_small_lag,
    wait_for_work,
    watch_work,
)
from gossamer.ops.common.session import Session, Stop, stop_on
from gossamer.ops.common.system_nodes import (
    InspectedServer,
    OpenSystem,
    address_named,
    find_system,
    open_system,
)
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.common.waiting import attempts, wait_for
from gossamer.ops.topology.promotion import (
    GRACE_S,
    address_for_peers,
    hand_over_directly,
    has_stopped,
    promote_alone,
    wait_for_handover,
)
from gossamer.ops.topology.sentinel_promotion import (
    SentinelPromotion,
    monitored_primary,
    preferring,
    primary_by,
)
from gossamer.ops.topology.successor import (
    candidate_of,
    choose_successor,
    lacks_writes,
)

COMMANDS: Final = (  # what it sends beyond discovery, for `gossamer acl`
    "cluster|failover failover replicaof client|list client|pause client|unpause config|set config|rewrite "
    f"cluster|info cluster|bumpepoch config|get acl|users acl|dryrun subscribe &{HELLO_CHANNEL}"
)
NAMING: Final = "A marked replica is promoted only if --to names it."


@dataclass(frozen=True)
class FailoverRequest:
    """What the user requested."""

    to: Address | None = None
    steps_down: bool = False
    force: bool = False  # continue although the old primary does not answer, or has lost data
    allows_loss: bool = False  # do without votes, although silent servers of the shard may still run


def run_failover(session: Session, target: Target, request: FailoverRequest) -> int:
    earlier = FailoverJournal(session, target).read()
    if not earlier and request.steps_down and not finish_step_down(session, target):
        return declined(session)
    if not earlier and has_stepped_down(session, target, request):
        return 0
    if earlier and earlier.followers:  # the named server may have stopped during that run
        others = [each for each in (earlier.successor, *earlier.followers) if each not in target.seeds]
        others = [
            each
            for each in others
            if earlier.concerns(status_at(each, target.access, session.connect, "server"))
        ]
        target = replace(target, seeds=(*target.seeds, *others))
    system = find_system(target, session.connect)
    if request.to is not None:
        known = {node.address: node.address for node in system.nodes()} | system.reached_at
        named = address_named(request.to, list(known))
        request = replace(request, to=known[named] if named else request.to)
    if earlier and (system.kind == "cluster" or system.is_self_electing):  # the journal is outdated
        FailoverJournal(session, target).end()
        if has_stepped_down(session, target, request):
            return 0
    if system.kind == "cluster":
        return in_cluster(session, target, request)
    if system.is_self_electing:
        return in_group(session, target, system, request)
    if system.kind == "sentinel":
        watcher = replace(target, seeds=tuple(system.sentinels), sentinel_name=system.sentinel_name)
        return by_sentinels(session, target, watcher, request)
    return in_replication(session, target, request, earlier)


def has_stepped_down(session: Session, target: Target, request: FailoverRequest) -> bool:
    if not request.steps_down:
        return False
    with session.connect(target.seeds[0], target.access) as connection:
        is_replica = status_of(connection).is_replica
    if is_replica:
        session.print_line(f"[OK] {target.seeds[0]} is a replica: there is nothing to hand over.")
    return is_replica


def report_primary(session: Session, primary: object) -> int:
    session.print_line(f"[OK] {primary} is the primary.")
    session.document["primary"] = str(primary)
    return 0


def agreed(session: Session, plan: str) -> bool:
    """Show the plan. Returns whether the user agrees; always False in a dry run."""
    session.print_line(f">>> {plan}")
    session.document["plan"] = plan
    return not session.options.dry_run and session.accepts("Proceed?")


def require_stopped(
    session: Session, target: Target, absent: Sequence[Address], request: FailoverRequest
) -> None:
    """Before a failover without votes: in a partition, one of these servers may be the primary of the majority."""
    for address in () if request.allows_loss else absent:
        if not has_stopped(session, address, target.access):
            raise Stop(
                f"[ERR] {address} may still run in another part of the network, and would lose the writes that it "
                "accepts there. Make sure that it has stopped, and add --allow-loss."
            )


def declined(session: Session) -> int:
    return 0 if session.options.dry_run else 1


# -- a primary and its replicas -----------------------------------------------------------------------------


def in_replication(
    session: Session,
    target: Target,
    request: FailoverRequest,
    earlier: Attempt | None,
    absent: Sequence[Address] = (),
    is_finished: bool = False,
) -> int:
    """`absent` are the servers of an earlier failover that did not answer. `is_finished`: this run has ended it."""
    journal = FailoverJournal(session, target)
    if earlier:
        with suppress(Unreachable), session.connect(earlier.primary, target.access) as connection:
            if earlier.concerns(status_of(connection)):
                wait_for_handover(session, connection, earlier.successor)
        restarted = status_at(earlier.successor, target.access, session.connect, "server")
        if earlier.concerns(restarted) and restarted.info.run_id:
            earlier = replace(earlier, run_ids=[*earlier.run_ids, restarted.info.run_id])
    with open_system(target, session.connect) as opened:
        address = opened.system.shards[0].primary.address
        if opened.servers and quorum_of(opened.servers[0]).state not in ("", "serving", "pending"):
            group = groups_in(session, target, opened)[0]
            if group.best().status.group:
                return by_election(session, target, group, request)
        if opened.find(address) is None:
            opened.refuse_absent()
            raise Stop(f"[ERR] {address} does not answer.")
        named = [*target.seeds, *([request.to] if request.to else [])]
        named += [earlier.successor, *earlier.followers] if earlier else absent
        named += [node.address for node, why in opened.absent if why != OTHER_SERVER]
        silent = add_named(session.connect, target.access, opened, named, earlier.run_ids if earlier else ())
        if not opened.primaries():
            if earlier and (reverted := reverted_successor(opened, earlier, request, silent)):
                if not agreed(session, f"{reverted} has restarted in its former role, and takes over again"):
                    return declined(session)
                promote_alone(reverted)
                return in_replication(session, target, request, earlier)
            if request.force and not (earlier and earlier.followers):
                if (watcher := sentinel_of_orphans(session, target, opened, request)) is not None:
                    return by_sentinels(session, target, watcher, request)
            return without_primary(session, target, opened, request, silent)
        primary, *rivals = opened.primaries()
        is_outdated = has_lost_data(primary, opened)
        if request.to == primary.address and not (is_outdated or earlier or rivals or request.force):
            return confirm_primary(session, opened, primary, is_finished)
        if (watcher := sentinel_of(session, target, primary)) is not None:
            return by_sentinels(session, target, watcher, request)
        if earlier and not any(earlier.concerns(status_of(server)) for server in opened.servers):
            earlier = None
        refuse_two_primaries(opened, earlier.successor if earlier else request.to)
        if is_outdated:
            return without_primary(session, target, opened, request, silent)
        left = left_behind(opened, primary, earlier, request)
        if not (earlier or left):
            journal.end()
            if request.to == primary.address:
                return confirm_primary(session, opened, primary, is_finished)
            if has_stepped_down(session, target, request):
                return 0
            if not is_finished and left_by_handover(opened, primary):
                if not finish_without_journal(session, opened, primary):
                    return declined(session)
                return in_replication(session, target, request, None, silent, is_finished=True)
            successor = chosen(session, opened, request)
            refuse_guarded(primary, successor)
            if request.force and not rejected_writes(successor):
                session.print_error(f"warning: --force has no effect: {primary} answers")
            return direct_failover(session, target, opened, primary, successor, silent)
        if not agreed(
            session, f"An earlier failover was interrupted: the other servers now follow {primary}"
        ):
            return declined(session)
        try:
            follow(session, primary, left, ())
            journal.end()
            is_leaving = request.steps_down and opened.find(target.seeds[0]) is primary
            is_done = earlier is None or opened.find(earlier.successor) is primary
            if request.to is None and not is_leaving and is_done:
                return report_primary(session, primary)
            return in_replication(session, target, request, None, silent, is_finished=True)
        finally:
            # A further handover outdates this advice, and gives its own.
            is_replaced = session.document.get("primary", str(primary)) != str(primary)
            if silent and not (
                is_replaced or status_at(primary.address, target.access, session.connect).is_replica
            ):
                for address in silent:
                    report_absent(session, address, primary)


def finish_step_down(session: Session, target: Target) -> bool:
    """`finish_without_journal`, if the named server has handed over already. Returns False if the user declines."""
    with session.connect(target.seeds[0], target.access) as connection:
        status = status_of(connection)
        if status.primary is None or not may_have_handed_over(connection, status):
            return True
        wait_for_handover(session, connection, status.primary)
        if not status_of(connection).is_linked:
            return True
    with open_system(target, session.connect) as opened:
        primaries = opened.primaries() if opened.system.kind == "replication" else []
        return not primaries or finish_without_journal(session, opened, primaries[0])


def confirm_primary(session: Session, opened: OpenSystem, primary: InspectedServer, is_finished: bool) -> int:
    if is_finished or finish_without_journal(session, opened, primary):
        return report_primary(session, primary)
    return declined(session)


def finish_without_journal(session: Session, opened: OpenSystem, primary: InspectedServer) -> bool:
    """Do or print what the promotion of this primary may have left undone. Returns False if the user declines.

    No server tells whether its file has its role. That alone is no reason for a question, so only --yes saves it.
    """
    if not has_been_promoted(primary) or is_watched(primary):
        return True
    left = left_by_handover(opened, primary)
    direct = replicas_of(opened, primary)
    for server in opened.servers:
        if server not in (primary, *direct, *left):
            session.print_line(
                f"*** {server} follows {status_of(server).primary}, not the primary. Unless that is intended, run "
                f"{following(server.address, primary)}, and then {cli_command(str(server), 'CONFIG', 'REWRITE')}."
            )
    if left:
        names = ", ".join(map(str, left))
        if not agreed(session, f"An earlier failover has left {names} behind: the new primary is {primary}"):
            return False
        follow(session, primary, [*direct, *left], ())
    elif with_files := [each for each in (*direct, primary) if each.info("server").get("config_file")]:
        names = ", ".join(map(str, with_files))
        if not session.options.yes:
            session.print_line(
                f"*** If a failover was interrupted, {names} may restart in a former role: --yes saves the roles."
            )
        elif agreed(session, f"Saving the roles of {names}, in case a failover was interrupted"):
            for server in with_files:
                save_role(session, server)
    return True


def reverted_successor(
    opened: OpenSystem, earlier: Attempt, request: FailoverRequest, silent: Sequence[Address]
) -> InspectedServer | None:
    """The successor, if it has restarted before saving its role, and has every write that the others have."""
    new = opened.find(earlier.successor)
    if new is None or (request.to and opened.find(request.to) is not new):
        return None
    status = status_of(new)
    if old := opened.find(earlier.primary):
        was_promoted = earlier.concerns(status_of(old)) and follows(status_of(old), new.address)
    else:
        was_promoted = request.force and status.replication_id == earlier.promotion[0]
    if not was_promoted or not follows(status, earlier.primary) or set(silent) - {earlier.primary}:
        return None
    others = [status_of(each) for each in opened.servers if each is not new]
    return None if any(earlier.lacks_writes(status, each) for each in others) else new


def refuse_two_primaries(opened: OpenSystem, preferred: Address | None) -> None:
    """A primary that restarts before it has saved its new role is a primary again."""
    if len(primaries := opened.primaries()) > 1:
        kept = opened.find(preferred) if preferred else None
        if kept is None or kept not in primaries or why_worse_than(kept, primaries):
            kept = choose_successor(primaries, read_candidate).best
        other = next(each for each in primaries if each is not kept)
        raise Stop(
            f"[ERR] {kept} and {other} are both primaries. To keep {kept}, copy the keys that you need from the other "
            f"one, which loses its data with {following(other.address, kept)}. Then run the same command again."
        )


def following(address: Address, primary: InspectedServer) -> str:
    return cli_command(str(address), "REPLICAOF", primary.address.host, primary.address.port)


def report_absent(session: Session, address: Address, primary: InspectedServer) -> None:
    directive = f"replicaof {primary.address.host} {primary.address.port}"
    session.print_line(f"*** {address} does not answer: start it with `{directive}`, not as a primary.")
    session.print_line("    If it comes back by itself, send it that as a command, and then CONFIG REWRITE.")


def left_behind(
    opened: OpenSystem, primary: InspectedServer, earlier: Attempt | None, request: FailoverRequest
) -> list[InspectedServer]:
    """The servers that an interrupted failover should have made replicas of this primary. Raises Stop."""
    left = []
    for server in opened.servers:
        status = status_of(server)
        is_orphan = status.is_link_down and status.primary is not None and not opened.find(status.primary)
        is_planned = earlier is not None and server.address in (earlier.successor, *earlier.followers)
        if server is primary or not (
            is_planned or (is_orphan and (request.force or server is opened.servers[0]))
        ):
            continue
        left.append(server)
        if is_orphan and (
            earlier.lacks_writes(status_of(primary), status)
            if earlier
            else lacks_writes(read_candidate(primary), candidate_of(status))
        ):
            if not (request.force and request.to == primary.address):
                everyone = ",".join(map(str, opened.servers))
                promotion = tool_command("failover", everyone, "--force", "--to", server)
                raise Stop(
                    f"[ERR] {server} has writes that {primary} lacks. To keep them and lose the primary's "
                    f"data, run {following(primary.address, server)}, and then {promotion}. To discard "
                    f"them, pass --force --to {primary}."
                )
            refuse_worse_copy(primary, [server])
    return left


def check_rejections(session: Session, successor: InspectedServer | Member, request: FailoverRequest) -> None:
    """Raise Stop if the successor has rejected writes of its primary; with --force or --step-down, only warn.

    A primary that steps down is about to stop, and the same replica would then be promoted anyway, with missing
    writes.
    """
    if reason := rejected_writes(successor):
        if not request.force and not request.steps_down:
            raise Stop(f"[ERR] {reason} --force promotes it as it is.")
        session.print_error(f"warning: {reason}")


def successor_of(
    session: Session, primary: Replica, replicas: Sequence[Replica], is_final: bool = True
) -> Replica:
    """The replica to which a running primary hands over. The choice is not final if Sentinels make their own."""
    if not replicas:
        raise Stop(f"[ERR] {primary} has no replica that could take over.")
    choice = choose_successor(replicas, read_candidate, True, bool(quorum_of(primary).group))
    if not (is_final or choice.objection):
        return choice.best
    return accept_choice(session, choice, f"{primary} has no replica that could take over. {NAMING}")


def refuse_guarded(primary: Replica, successor: Replica) -> None:
    """Raise Stop if `safe-start-guard` keeps the successor from catching up."""
    ours, theirs = status_of(successor), status_of(primary)
    if isinstance(successor, Member):
        refuse_outdated(primary)
    if ours.refusal or (not ours.is_linked and theirs.guard in ("outdated", "conflict")):
        raise Stop(
            f"[ERR] {primary} cannot hand over: safe-start-guard keeps it from replacing the data of {successor}. "
            f"Copy the keys that you need from {primary} (`gossamer restore`), stop it, and use --force. "
            f"To keep the primary's data instead, see `gossamer doctor {successor}`."
        )


def warn_of_discarded_writes(session: Session, successor: Replica, replicas: Sequence[Replica]) -> None:
    for other in replicas:
        if other is not successor and lacks_writes(read_candidate(successor), read_candidate(other)):
            session.print_line(f"*** {other} has writes that {successor} lacks, and will lose them.")


def eligible(replicas: list[Replica], primaries: Sequence[Replica]) -> list[Replica]:
    """The replicas that may be promoted: under `durability quorum`, only the members."""
    if not any(quorum_of(primary).group for primary in primaries):
        return replicas
    return [replica for replica in replicas if quorum_of(replica).is_member]


def chosen(session: Session, opened: OpenSystem, request: FailoverRequest) -> InspectedServer:
    """The named replica; else the most up-to-date of those that may become a primary."""
    shard = opened.system.shards[0]
    if request.to is not None:
        found = opened.find(request.to)
        if found is None:
            known = ", ".join(str(node.address) for node in shard.replicas) or "none"
            raise Stop(f"[ERR] {request.to} is not a reachable replica; replicas are: {known}")
        refuse_non_member(found, opened.primaries())
        refuse_diverged(found)
        check_rejections(session, found, request)
        return found
    direct = [s for s in opened.servers if s.node.primary == str(shard.primary.address)]
    successor = successor_of(
        session, opened.find(shard.primary.address) or opened.servers[0], direct, not opened.system.sentinels
    )
    check_rejections(session, successor, request)
    return successor


def direct_failover(
    session: Session,
    target: Target,
    opened: OpenSystem,
    primary: InspectedServer,
    successor: InspectedServer,
    absent: Sequence[Address] = (),
) -> int:
    """Send FAILOVER: the primary waits until the successor has all data, and then hands over."""
    at = str(primary.address)  # replicas of replicas keep their primary
    others = [server for server in opened.servers if server.node.primary == at and server is not successor]
    if any(successor in replicas_of(opened, each) for each in opened.servers if each is not primary):
        raise Stop(
            f"[ERR] {successor} follows {successor.node.primary}, and {primary} can hand over only to its own "
            f"replicas. Run {following(successor.address, primary)}, and then the same command again."
        )
    refuse_worse_copy(primary, [successor, *others])
    followers = "".join(f", {other}" for other in others)
    if not agreed(
        session, f"{successor} takes over from {primary}; its replicas are then {primary}{followers}"
    ):
        return declined(session)
    started_s = runtime.monotonic()
    journal = FailoverJournal(session, target)
    journal.begin(primary.address, successor, [primary, *others], absent)
    with stop_on(Unreachable, suffix=RESUME):
        hand_over_directly(session, primary, successor)
        if quorum_of(successor).group:
            for other in others:  # the successor needs their votes
                send_replicaof(other, address_for_peers(successor))
            wait_until_serving(session, successor, others)
    session.print_line(f"[OK] {successor} is the primary, after {runtime.monotonic() - started_s:.1f} s.")
    follow(session, successor, [primary, *others], absent)
    journal.end()
    return 0


def send_replicaof(server: InspectedServer, primary: Address) -> None:
    """Make a server follow a primary, unless it does so already or by itself."""
    status = status_of(server, "replication")
    if not status.quorum.is_self_electing and status.primary != primary:
        server.call("REPLICAOF", primary.host, primary.port)


def follow(
    session: Session, successor: InspectedServer, others: list[InspectedServer], absent: Sequence[Address]
) -> None:
    """Make all others replicas of the new primary. Each saves its role at once, because a restart would undo it."""

    def require_primary() -> None:
        if not status_of(successor, "replication").is_primary:
            raise Stop(f"[ERR] {successor} is not the primary any more{RESUME}")

    def is_following(other: InspectedServer) -> bool:
        return status_of(other).is_linked

    for address in absent:
        report_absent(session, address, successor)
    with stop_on(Unreachable, prefix="[ERR] Not every server has saved its new role: ", suffix=RESUME):
        failures = []
        # The former primary comes first, so that no two files describe a primary.
        for server in sorted([successor, *others], key=lambda each: each is successor or not each.is_primary):
            require_primary()
            try:
                if server is not successor:
                    send_replicaof(server, address_for_peers(successor))
                save_role(session, server)
            except Unreachable as error:  # the others must not go on following it
                failures.append(error)
        if failures:
            raise failures[0]
        if not wait_for_work(
            session, lambda: all(map(is_following, others)), [successor, *others], require_primary
        ):
            raise Stop(
                f"[ERR] {successor} is the primary, but not all others have reached it: see their logs."
            )
        require_primary()
    session.document["primary"] = str(successor)
    if others:
        session.print_line(f"[OK] {', '.join(map(str, others))} follow{'s' if len(others) == 1 else ''} it.")


def save_role(session: Session, server: InspectedServer) -> None:
    """Write the new role to the configuration file, if there is one, so that it survives a restart."""
    if not quorum_of(server).is_self_electing:  # such a server stores no role
        server.save_settings(session, "its new role at a restart")


def require_majority(group: QuorumGroup) -> None:
    status = group.best().status
    if not group.has_majority() and (hidden := group.hidden_primary()):
        raise Stop(f"[ERR] {hidden}. {CHECK_THIS_HOST}")
    if not group.has_majority() or len(status.members) < MEMBERS_MIN:
        missing = ", ".join(member.address for member in group.missing()) or "more replicas"
        raise Stop(
            f"[ERR] {len(group.members())} of "
            f"{number_of(len(status.members), 'member answers', 'members answer')}, so no primary could serve. "
            f"Start {missing}. If a majority is gone for good, run `gossamer quorum force`."
        )


def by_election(session: Session, target: Target, group: QuorumGroup, request: FailoverRequest) -> int:
    """Promote a member of a quorum group that has no serving primary. Nothing is lost, so it needs no --force."""
    members = group.members()
    require_majority(group)
    if (watcher := sentinel_of(session, target, members[0].server)) is not None:
        return by_sentinels(session, target, watcher, request)
    if request.to is not None:
        named = group.find(request.to)
        if named is None or named not in members:
            known = ", ".join(str(each.server) for each in members)
            raise Stop(f"[ERR] {request.to} is not a reachable member of the quorum; members are: {known}")
        successor = named.server
    else:
        leaving = group.find(target.seeds[0]) if request.steps_down else None
        staying = [each.server for each in members if each is not leaving]
        successor = accept_choice(session, choose_successor(staying, read_candidate), NAMING)
    if not agreed(
        session, f"{successor} becomes the primary; a majority of the members has every acknowledged write"
    ):
        return declined(session)
    started_s = runtime.monotonic()
    journal, status = FailoverJournal(session, target), status_of(successor)
    absent = [address for member in group.missing() if (address := member.parsed_address())]
    if status.primary:
        journal.begin(status.primary, successor, [each.server for each in group.participants], absent)
    others = group.point_at(successor)
    wait_until_serving(session, successor, others)
    session.print_line(f"[OK] {successor} is the primary, after {runtime.monotonic() - started_s:.1f} s.")
    follow(session, successor, others, absent)
    journal.end()
    return 0


def has_lost_data(primary: InspectedServer, opened: OpenSystem) -> bool:
    """Whether a replica has data that the primary lacks, and the primary has no writes of its own to hand over."""
    status = status_of(primary)
    if status.guard == "outdated":
        return True
    unlinked = (server for server in opened.servers if not status_of(server).is_linked)
    return not status.copy.keys and not status.quorum.group and bool(why_worse_than(primary, unlinked))


def without_primary(
    session: Session, target: Target, opened: OpenSystem, request: FailoverRequest, silent: list[Address]
) -> int:
    """Promote a replica of a primary that is down or has lost data. Writes that it had not sent are lost."""
    old = opened.primaries()
    name = old[0].address if old else status_of(opened.servers[0]).primary or opened.servers[0].address
    problem = f"The primary {name} {'has less data than a replica' if old else 'does not answer'}"
    is_loop = not old and opened.find(name) is not None
    if is_loop:
        problem = "Every server is a replica"
    if old and (guard := status_of(old[0]).guard):
        problem += f" (safe-start-guard: {guard})"
    statuses = [(server, status_of(server)) for server in opened.servers]
    orphans = [server for server, status in statuses if status.is_link_down or follows(status, name)]
    forced = tool_command(
        "failover",
        ",".join(map(str, [*orphans, *old, *(each for each in silent if each != name)])),
        "--force",
    )
    if not orphans:
        raise Stop(f"[ERR] {problem}. Name its replicas: `gossamer failover REPLICA,REPLICA --force`.")
    if not request.force:
        raise Stop(
            f"[ERR] {problem}: unreplicated writes would be lost. --force promotes a replica: {forced}."
        )
    if request.to:
        successor = opened.find(request.to)
    else:
        choice = choose_successor(orphans, read_candidate)
        command = forced.with_arguments("--to", choice.best)
        successor = accept_choice(
            session, choice, f"Name the replica whose data you want to keep: {command}."
        )
    if successor is None or successor not in orphans:
        raise Stop(
            f"[ERR] {request.to} is not a reachable replica of {name}. "
            f"To promote one that answers, run {forced}."
        )
    followers = [server for server in [*orphans, *old] if server is not successor]
    refuse_worse_copy(successor, followers)
    if reason := status_of(successor).divergence:  # named with --to: it may be the only copy left
        session.print_line(f"*** {successor} has diverged from {name}: {reason}")
    warn_of_discarded_writes(session, successor, orphans)
    how = f"of {name}, which has less data" if old else f"without {name}"
    if is_loop:
        how = "of the servers that replicate each other"
    if not agreed(session, f"{successor} becomes the primary {how}; unreplicated writes are lost"):
        return declined(session)
    if old and not has_lost_data(old[0], opened):
        raise Stop(f"[ERR] {name} has accepted writes meanwhile: nothing has changed.")
    journal = FailoverJournal(session, target)
    absent = silent if name in silent or opened.find(name) else [name, *silent]
    journal.begin(name, successor, followers, absent)
    with stop_on(Unreachable, suffix=RESUME):
        promote_alone(successor)
        journal.record_promotion(successor)
    caution = "" if is_loop else f" Do not restart {name} as a primary."
    session.print_line(f"[OK] {successor} is the primary.{caution}")
    follow(session, successor, followers, absent)
    journal.end()
    return 0


# -- a self-electing group ----------------------------------------------------------------------------------


def in_group(session: Session, target: Target, system: System, request: FailoverRequest) -> int:
    """Hand over with FAILOVER. If the group has no primary, wait for its election instead."""
    first_term, _ = system.primary_status.quorum.position
    leaving = system.shards[0].primary.address if request.steps_down else None
    target = replace(target, seeds=(*target.seeds, *system.seeds()))
    for elapsed_s in attempts(session.options.wait_s):
        with tolerating_timeout(session), open_system(target, session.connect) as opened:
            group = next(iter(groups_in(session, target, opened)), None)
            if group is None:
                continue  # the servers are starting
            primary, status = group.best().server, group.best().status
            if not status.group:
                raise Stop(f"[ERR] The group is not founded yet: {status.problem}.")
            require_majority(group)
            if not (status.is_serving and primary.is_primary):
                if not elapsed_s:
                    session.print_line(">>> The group has no primary: waiting for the members to elect one.")
                if session.options.dry_run:
                    return 0
                continue
            is_new = status.term > first_term
            is_replaced = is_new and request.to is None and primary.address != leaving
            if is_replaced or request.to == primary.address:
                how = "; the members have elected it" if is_new else ""
                session.print_line(f"[OK] {primary} is the primary{how}.")
                session.document["primary"] = str(primary)
                return 0
            if request.force:
                session.print_error(
                    "warning: --force has no effect: the members replace a dead primary by themselves"
                )
            successor = chosen(session, opened, request)
            others = [
                primary,
                *(each.server for each in group.members() if each.server not in (primary, successor)),
            ]
            if not agreed(
                session,
                f"{successor} takes over from {primary}; its replicas are then {', '.join(map(str, others))}",
            ):
                return declined(session)
            if hand_over_in_group(session, primary, successor, status.term):
                await_members(session, successor, others, [node.address for node, _ in opened.absent])
                return 0
    raise Stop("[ERR] The members have elected no primary in time (--wait): see `gossamer doctor`.")


@contextmanager
def tolerating_timeout(session: Session) -> Iterator[None]:
    """A member answers nothing while it waits for its disk."""
    try:
        yield
    except Unreachable as error:
        if not error.reason.startswith(TIMED_OUT):
            raise
        session.print_line(f"*** {error}; still waiting.")


def hand_over_in_group(
    session: Session, primary: InspectedServer, successor: InspectedServer, term: int
) -> bool:
    """Returns False if another member has become the primary instead, as by the group's own handover. Raises Stop."""

    def has_moved() -> bool:
        status = status_of(successor, "replication")
        return status.is_primary or status.quorum.term > term

    started_s = runtime.monotonic()
    with stop_on(Unreachable, suffix=RESUME):
        try:
            with tolerating_timeout(session):
                hand_over_directly(session, primary, successor)
        except Refused:
            if not wait_for(has_moved, GRACE_S):
                raise
        if not wait_for(has_moved, session.options.wait_s):
            raise Stop(
                f"[ERR] {primary} does not answer, and has not handed over yet: see `gossamer doctor`."
            )
    wait_until_serving(session, successor)
    if not status_of(successor, "replication").is_primary:
        return False
    session.print_line(f"[OK] {successor} is the primary, after {runtime.monotonic() - started_s:.1f} s.")
    session.document["primary"] = str(successor)
    return True


def await_members(
    session: Session, successor: InspectedServer, others: Sequence[InspectedServer], absent: Sequence[Address]
) -> None:
    """Report who follows the new primary. It serves, so a member that is late is no failure of the handover."""
    term = quorum_of(successor).term

    def is_following(other: InspectedServer) -> bool:
        status = status_of(other, "replication")
        return status.is_linked and status.quorum.term >= term

    linked, silent = [], list(absent)
    for other in others:
        try:
            if wait_for_work(session, partial(is_following, other), [successor, other]):
                linked.append(other)
            else:
                session.print_line(f"*** {other} does not follow it yet: its log says why.")
        except Unreachable:
            silent.append(other.address)
    if not status_of(successor, "replication").is_primary:
        raise Stop(f"[ERR] {successor} is not the primary any more{RESUME}")
    if linked:
        session.print_line(f"[OK] {', '.join(map(str, linked))} follow{'s' if len(linked) == 1 else ''} it.")
    for address in silent:
        session.print_line(f"*** {address} does not answer: it rejoins by itself.")


# -- Sentinels ----------------------------------------------------------------------------------------------


def sentinel_of(session: Session, target: Target, primary: InspectedServer) -> Target | None:
    """A Sentinel that watches the primary, found by its hello messages; None if none is connected."""
    try:
        if not has_sentinels(primary):
            return None
        with session.connect(primary.address, target.access) as listener:
            hello = next_hello(listener)
    except Refused as error:
        session.print_line(
            f"*** Cannot tell whether Sentinels monitor it; if so, use a sentinel:// target: {error}"
        )
        return None
    if hello is None:
        return None
    session.print_line(f"*** Sentinels watch {primary} as {hello.name}; using {hello.sentinel}.")
    access = target.access
    if not hello.is_trusted:
        access = replace(access, logs_in_only_at=frozenset(discover(target, session.connect).seeds()))
        try:
            with session.connect(hello.sentinel, access) as sentinel:
                primary_by(sentinel, hello.name)
        except Refused as error:
            raise Stop(
                f"[ERR] {error} No password was sent, because an application may have announced that address. "
                "Name your Sentinel in a sentinel:// target, or in --allowed-peers."
            ) from None
    return replace(target, seeds=(hello.sentinel,), sentinel_name=hello.name, access=access)


def sentinel_of_orphans(
    session: Session, target: Target, opened: OpenSystem, request: FailoverRequest
) -> Target | None:
    """A Sentinel that reaches all these replicas. Unless it is told, it undoes a promotion when its primary returns."""
    try:
        watcher = sentinel_of(session, target, opened.servers[0])
        if watcher is None:
            return None
        with open_system(watcher, session.connect) as watched:
            require_stopped(session, target, [node.address for node, _ in watched.absent], request)
            replicas = watched.system.shards[0].replicas
    except (Stop, Refused, Unreachable) as error:
        session.print_line(f"*** Going on without the Sentinels: {str(error).removeprefix('[ERR] ')}")
        return None
    reached = [opened.find(node.address) for node in replicas if "s_down" not in node.flags]
    return watcher if all(server in reached for server in opened.servers) else None


def misses_replicas(session: Session, target: Target, address: Address) -> bool:
    """Whether the Sentinel knows none of the primary's replicas yet: it asks for them only every ten seconds."""
    with open_system(target, session.connect) as opened:
        primary = opened.find(address)
        if primary is None or opened.system.shards[0].replicas:
            return False
        return bool(status_of(primary, "replication").replicas)


def chosen_in_sync(session: Session, opened: OpenSystem, request: FailoverRequest) -> InspectedServer:
    """The replica to promote, once it is in sync. Writes are not paused meanwhile."""
    shard = opened.system.shards[0]
    primary = monitored_primary(opened, shard.primary.address)
    replica = chosen(session, opened, request)
    refuse_guarded(primary, replica)
    if not wait_for_work(session, lambda: status_of(replica).is_in_sync, [primary, replica]):
        raise Stop(f"[ERR] {replica} is not in sync with {shard.primary.address}: nothing has changed.")
    await_small_lag(session, primary, replica)
    return replica


def by_sentinels(session: Session, target: Target, watcher: Target, request: FailoverRequest) -> int:
    """`target` is what the user has named, and `watcher` has its Sentinels."""
    promotion, journal = SentinelPromotion(session, watcher), FailoverJournal(session, target)
    is_done = False
    if earlier := journal.read():
        if not agreed(
            session, f"Ending the pause and the priorities of an earlier failover from {earlier.primary}"
        ):
            return declined(session)
        is_done = finish_with_sentinels(session, promotion, earlier, request.force)
        journal.end()
        if has_stepped_down(session, target, request):
            return 0
    before = promotion.primary()
    if request.force and has_failed(session, watcher, before):
        return force_sentinels(session, promotion, journal, before, request)
    if request.to == before or (is_done and request.to is None and not request.steps_down):
        return report_primary(session, before)
    wait_for(lambda: not misses_replicas(session, watcher, before), session.options.wait_s)
    with open_system(watcher, session.connect) as opened:
        replica = chosen_in_sync(session, opened, request)
        successor, history = replica.address, status_of(replica).replication_id
        if request.force and not rejected_writes(replica):
            session.print_error(f"warning: --force has no effect: {before} answers")
        replicas = [server for server in opened.servers if not server.is_primary]
        priorities = {server.address: status_of(server).priority for server in replicas}
        members = eligible(replicas, opened.primaries())
        unpromotable = [s.address for s in replicas if s not in members or not status_of(s).is_in_sync]
    if successor not in priorities:
        raise Stop(f"[ERR] Another failover has promoted {successor} meanwhile.")
    # The Sentinels also promote a replica without a link, or outside the quorum, if it ranks higher.
    needs_preference = request.to is not None or any(priorities[address] for address in unpromotable)
    changes = preferring(successor, priorities) if needs_preference else {}
    plan = f"promote {successor}, which" if request.to else f"choose a replica of {promotion.name} that"
    if not agreed(session, f"The Sentinels {plan} takes over from {before}"):
        return declined(session)
    started_s = runtime.monotonic()
    journal.write(Attempt(history, before, successor, priorities=changes))
    with stop_on(Unreachable, suffix=RESUME), ExitStack() as afterwards:
        for address, values in changes.items():
            afterwards.callback(promotion.restore_priority, address, *values)
        promotion.set_priorities(priorities, changes)
        after = promotion.replace(before)
    journal.end()
    if request.to is not None and after != successor:
        raise Stop(
            f"[ERR] The Sentinels promoted {after} instead of {successor}: see the log of {promotion.sentinel}."
        )
    promotion.on(
        after, lambda link: wait_until_serving(session, InspectedServer(DiscoveredNode(after), link))
    )
    session.print_line(f"[OK] {after} is the primary, after {runtime.monotonic() - started_s:.1f} s.")
    session.document["primary"] = str(after)
    old_status = partial(status_at, before, watcher.access, session.connect)
    has_advanced = watch_work(session, watcher.access, [after, before])
    if not wait_for(lambda: old_status().is_linked, session.options.wait_s, has_advanced=has_advanced):
        raise Stop(f"[ERR] {before} does not follow it yet: its log says why.")
    session.print_line(f"[OK] {before} follows it.")
    return 0


def has_failed(session: Session, watcher: Target, primary: Address) -> bool:
    """Raises Stop if only we cannot reach it: clients may still write to it."""
    status = status_at(primary, watcher.access, session.connect)
    if status.info:
        return status.guard == "outdated"

    def is_lost() -> bool:
        return bool(
            find_system(watcher, session.connect).shards[0].primary.flags & {"s_down", "disconnected"}
        )

    if not wait_for(is_lost, session.options.wait_s):
        raise Stop(
            f"[ERR] {primary} does not answer here, but the Sentinel has not lost it: nothing has changed."
        )
    return True


def force_sentinels(
    session: Session,
    promotion: SentinelPromotion,
    journal: FailoverJournal,
    old: Address,
    request: FailoverRequest,
) -> int:
    """Replace a failed primary that the Sentinels do not replace, for lack of votes or of a candidate."""
    with open_system(promotion.target, session.connect) as opened:
        replicas = [server for server in opened.servers if server.address != old]
        if not replicas:
            raise Stop(
                f"[ERR] No replica of {old} that {promotion.sentinel} knows answers: see `gossamer doctor`."
            )
        if request.to is None:
            best = accept_choice(session, choose_successor(replicas, read_candidate), NAMING)
        elif (named := opened.find(request.to)) and named in replicas:
            best = named
        else:
            raise Stop(f"[ERR] {request.to} is not a reachable replica of {old}.")
        refuse_non_member(best, replicas)
        require_stopped(session, promotion.target, [node.address for node, _ in opened.absent], request)
        if not quorum_of(best).is_member:  # a member fetches what it lacks
            refuse_worse_copy(best, opened.servers)
        warn_of_discarded_writes(session, best, replicas)
        successor, history = best.address, status_of(best).replication_id
        statuses = {server.address: status_of(server) for server in replicas}
        seen = [server.address for server in replicas if "s_down" not in server.node.flags]
    if successor not in seen:
        raise Stop(f"[ERR] {promotion.sentinel} does not reach {successor}: see `gossamer doctor`.")
    if not agreed(session, f"{successor} becomes the primary without {old}; unreplicated writes are lost"):
        return declined(session)
    if promotion.primary() == old and not has_failed(session, promotion.target, old):
        raise Stop(f"[ERR] {old} answers again: nothing has changed.")
    priorities = {address: statuses[address].priority for address in seen if statuses[address].is_replica}
    if successor in priorities:
        changes = preferring(successor, priorities)
    else:  # it is promoted already, and reports no priority any more
        changes = {address: (own, 0) for address, own in priorities.items() if own}
    journal.write(Attempt(history, old, successor, priorities=changes))
    with stop_on(Unreachable, suffix=RESUME), ExitStack() as afterwards:
        for address, values in changes.items():
            afterwards.callback(promotion.restore_priority, address, *values)
        promotion.set_priorities(priorities, changes, old)
        new = promotion.replace_dead(old, successor)
    journal.end()
    if request.to is not None and new != successor:
        raise Stop(f"[ERR] The Sentinels promoted {new} instead of {successor}: see `gossamer doctor`.")

    def settle(link: Connection) -> None:
        server = InspectedServer(DiscoveredNode(link.address), link)
        if server.address != new:  # it may deny the Sentinels' commands
            send_replicaof(server, new)
        save_role(session, server)

    for address in statuses:
        promotion.on(address, settle)
    promotion.on(new, lambda link: wait_until_serving(session, InspectedServer(DiscoveredNode(new), link)))
    session.print_line(f"*** Do not restart {old} as a primary: give it `replicaof {new.host} {new.port}`.")
    return report_primary(session, new)


def finish_with_sentinels(
    session: Session, promotion: SentinelPromotion, earlier: Attempt, is_forced: bool
) -> bool:
    """Undo the temporary changes of an interrupted run. Returns whether its failover is the latest one."""
    with open_system(promotion.target, session.connect) as opened:
        answering = [server.address for server in opened.servers]
    if earlier.primary in answering:
        promotion.release(earlier.primary)
    for address, (own, temporary) in earlier.priorities.items():
        if address in answering:
            promotion.restore_priority(address, own, temporary)
        else:
            session.print_line(f"*** {address} does not answer: start it with `replica-priority {own}`.")
    primary = promotion.primary()
    if not status_at(primary, promotion.target.access, session.connect).info:
        if is_forced:
            return False
        raise Stop(
            f"[ERR] The primary {primary} does not answer. Keep it stopped until the Sentinels have replaced it, or "
            "its replicas lose every write that its files lack. Then run the same command again."
        )
    return primary != earlier.primary and earlier.concerns(promotion.on(primary, status_of))


# -- a cluster ----------------------------------------------------------------------------------------------


def in_cluster(session: Session, target: Target, request: FailoverRequest) -> int:
    """Fail over one shard of a cluster: the shard of the --to server, or else the shard of the target."""
    session.options.seeds, session.options.access = target.seeds, target.access
    with settled_view(session) as view:
        named = next((m for m in view.members if request.to in (m.address, m.me.address)), None)
        if request.to is not None and named is None:
            raise Stop(f"[ERR] {request.to} is not a reachable node of this cluster.")
        if named is None and not request.steps_down:
            raise Stop(
                "[ERR] A cluster has several primaries: use --to ADDRESS, or --step-down for this one."
            )
        if named is not None and named.is_primary:
            session.print_line(f"[OK] {named} is a primary.")
            return 0
        if named is None:
            primary = view.members[0]
            if not primary.me.slots:
                session.print_line(f"[OK] {primary} has no slots: there is nothing to hand over.")
                return 0
            successor = successor_of(session, primary, view.replicas_of(primary.node_id))
        else:
            successor = named
            found = view.find(successor.me.primary)
            refuse_non_member(successor, [found] if found else view.replicas_of(successor.me.primary))
            primary = found or successor
            if found is not None:
                refuse_diverged(successor)
            elif quorum_of(successor).is_member:  # a majority of the members has every acknowledged write
                request = replace(request, force=True)
            elif not request.force:
                raise Stop(f"[ERR] The primary of {successor} does not answer; --force proceeds without it.")
        if primary is not successor:
            check_rejections(session, successor, request)
        is_forced = request.force and (primary is successor or not status_of(successor).is_linked)
        if not is_forced:
            refuse_guarded(primary, successor)
        if not quorum_of(successor).is_member:  # a member fetches what it lacks
            refuse_worse_copy(
                successor if is_forced else primary, [primary, *view.replicas_of(successor.me.primary)]
            )
        if is_forced:
            warn_of_discarded_writes(session, successor, view.replicas_of(successor.me.primary))
        elif request.force:
            session.print_error(
                f"warning: {primary} answers, so it is paused until {successor} has caught up"
            )
        name = str(primary) if primary is not successor else "its primary, which is gone"
        skips_votes = primary is successor and lacks_voters(view, successor)
        if skips_votes:
            shard = [node for node in successor.known if successor.me.primary in (node.node_id, node.primary)]
            require_stopped(
                session, target, [node.address for node in shard if not view.find(node.node_id)], request
            )
            session.print_line("*** Most voters are absent, so there is no election.")
        if not agreed(session, f"{successor} takes over from {name}"):
            return declined(session)
        started_s = runtime.monotonic()
        if skips_votes:
            take_over_without_votes(session, view, successor)
        else:
            hand_over(session, view, primary, successor, is_forced)
        session.print_line(f"[OK] {successor} is the primary, after {runtime.monotonic() - started_s:.1f} s.")
        session.document["primary"] = str(successor)
        return 0

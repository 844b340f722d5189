"""`rolling`: restarts all nodes, one at a time, while the cluster continues serving.

Owns the order: replicas first; before a primary is restarted, its best replica takes over. Each node is
restarted by the user's shell command. A journal file records which nodes are done, so the next run continues after
a killed one. Without it, the nodes' uptimes tell, once the user has said how long ago that run began.
"""

from __future__ import annotations

import re
from difflib import get_close_matches
from typing import Final

from gossamer.base.copies import has_collapsed
from gossamer.ops.cluster.best_copy import is_volatile, refuse_worse_copy
from gossamer.ops.cluster.check import check
from gossamer.ops.cluster.plan import RESUME, Journal
from gossamer.ops.cluster.quorum_checks import quorum_of, wait_for_spare_member, wait_to_rejoin
from gossamer.ops.cluster.takeover import accept_choice, hand_over, read_candidate, refuse_rejecting
from gossamer.ops.cluster.view import ClusterView, Member, NoCluster, join_member
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.server_work import wait_for_work
from gossamer.ops.common.session import Session, Stop, stop_on
from gossamer.ops.topology.successor import (
    choose_successor,
)
from gossamer.system.programs import quote_word

PLACEHOLDERS: Final = ("host", "port", "id")
IF_DOWN: Final = "If {} is down now, start it yourself"
NO_SUCCESSOR: Final = "No other replica could take over during the restart: add one, or change that setting."


def run_rolling(session: Session, command: str, allows_loss: bool, min_uptime_s: float) -> int:
    options = session.options
    journal = Journal("rolling", [*map(str, options.seeds), command], options.journal)
    with journal.open_view(session) as view:
        if view.absent and journal.read():
            absent = ", ".join(str(node.address) for node in view.absent)
            raise Stop(
                f"[ERR] {absent} does not answer; the earlier run may have stopped it. Start it yourself{RESUME}."
            )
        view.refuse_absent()
        journaled = journal.read().get("done")
        done = [str(node_id) for node_id in journaled] if isinstance(journaled, list) else []
        recent = [m for m in view.members if min_uptime_s and uptime_of(m) < min_uptime_s]
        for member in recent:
            await_return(session, view, member, "")
        if not done and not check(session, view, quiet=True).is_healthy():
            return 1
        done += [member.node_id for member in recent if member.node_id not in done]
        order = [m for m in view.members if not m.is_primary] + view.primaries()
        order = [member for member in order if member.node_id not in done]
        report_order(session, view, order, len(done), command)
        warn_of_misspellings(session, command)
        if not allows_loss and (volatile := [m for m in order if is_volatile(view, m)]):
            raise Stop(
                f"[ERR] A restart would lose the keys of {', '.join(map(str, volatile))}: there is neither a "
                "replica nor persistence. Add one of them, or pass --allow-loss."
            )
        for member in order:
            refuse_unsaved(member)
            refuse_only_marked(view.replicas_of(member.node_id))
            wait_for_spare_member(session, view, member)
        if options.dry_run or not session.accepts("Restart these nodes?"):
            return 0 if options.dry_run else 1
        journal.write({"done": done})
        for member in list(order):
            with stop_on(Refused, Unreachable, suffix=RESUME):
                view.reread()
                if member not in view.members:
                    session.print_line(f"*** {member} has left the cluster, and is not restarted.")
                    order.remove(member)
                    continue
                wait_for_spare_member(session, view, member)
                step_down(session, view, member)
                wait_for_spare_member(session, view, member)  # the members follow another primary now
                was_member = quorum_of(member).is_member
                before = member.key_count()
                restart(session, view, member, command)
                if was_member:
                    wait_to_rejoin(session, view, member)
                after = member.key_count()
            done.append(member.node_id)
            journal.write({"done": done})
            if member.is_primary and has_collapsed(before, after) and not allows_loss:
                raise Stop(
                    f"[ERR] {member} came back with {after} of its {number_of(before, 'key')}, so no other node is "
                    "restarted. The same command resumes with the next one."
                )
        journal.end()
        session.print_line(f"[OK] {number_of(len(order), 'node')} restarted.")
        return 0


def uptime_of(member: Member) -> int:
    return member.info("server").required_number("uptime_in_seconds")


def refuse_unsaved(member: Member) -> None:
    if quorum_of(member).is_unsaved and member.info("server").get("config_file"):
        raise Stop(f"[ERR] {member} would restart without durability quorum: run CONFIG REWRITE on it first.")


def refuse_only_marked(replicas: list[Member]) -> None:
    marks = [read_candidate(replica).mark for replica in replicas]
    if marks and all(marks):
        raise Stop(f"[ERR] {replicas[0]} {marks[0]}. {NO_SUCCESSOR}")


def command_for(member: Member, command: str) -> str:
    values = (member.address.host, str(member.address.port), member.node_id)
    for name, value in zip(PLACEHOLDERS, values, strict=True):
        command = command.replace("{" + name + "}", quote_word(value))
    return command


def warn_of_misspellings(session: Session, command: str) -> None:
    """Only a warning: the braces may be meant for another program, such as awk."""
    for name in re.findall(r"(?<![$%{])\{(\w+)\}", command):
        if name not in PLACEHOLDERS and (
            similar := get_close_matches(name.lower(), PLACEHOLDERS, cutoff=0.7)
        ):
            session.print_error(f"warning: {{{name}}} is not replaced; did you mean {{{similar[0]}}}?")


def report_order(session: Session, view: ClusterView, order: list[Member], done: int, command: str) -> None:
    if done:
        session.print_line(f">>> Resuming: {number_of(done, 'node is', 'nodes are')} restarted already.")
    for number, member in enumerate(order, 1):
        if not member.is_primary:
            how = "replica"
        elif view.replicas_of(member.node_id):
            how = "primary; a replica takes over first"
        else:
            how = "primary WITHOUT a replica: its slots pause"
        session.print_line(f"  {number}. {member} ({how})")
        session.print_line(f"     {command_for(member, command)}")
    if not done:
        session.print_line(
            "To resume a run of another machine, pass the time since its start as --min-uptime."
        )
    session.document["order"] = [str(member) for member in order]


def step_down(session: Session, view: ClusterView, member: Member) -> None:
    """Let the best replica take over from a primary, without losing a write."""
    view.reread()
    replicas = view.replicas_of(member.node_id)
    if not member.is_primary or not replicas:
        return
    successor = accept_choice(session, choose_successor(replicas, read_candidate, True), NO_SUCCESSOR)
    refuse_rejecting(successor)
    refuse_worse_copy(member, replicas)
    session.print_line(f">>> {successor} takes over from {member}")
    hand_over(session, view, member, successor)


def restart(session: Session, view: ClusterView, member: Member, command: str) -> None:
    """Run the user's command, and wait until the node is back with all its data."""
    if (before := (info := member.info("server")).run_id) is None:
        raise info.lacks("run_id")
    command = command_for(member, command)
    session.print_line(f">>> Restarting {member}: {command}")
    advice = IF_DOWN.format(member)
    try:
        status = runtime.run_shell(command)
    except KeyboardInterrupt as interrupt:
        interrupt.add_note(f"The restart command was interrupted too. {advice}.")
        raise
    if status != 0:
        raise Stop(f"[ERR] The command ended with status {status}. {advice}{RESUME}")
    await_return(session, view, member, before)


def await_return(session: Session, view: ClusterView, member: Member, before: str) -> None:
    """Wait until `is_back`. `before` is the run ID of its former process. Raises Stop."""
    shard = [member, view.find(member.me.primary) or member]
    if not wait_for_work(session, lambda: is_back(session, view, member, before), shard):
        raise Stop(
            f"[ERR] {member} did not come back within {session.options.wait_s:.0f} s. {IF_DOWN.format(member)}{RESUME}"
        )


def is_back(session: Session, view: ClusterView, member: Member, before: str) -> bool:
    """Whether a new process answers there and has loaded its data, and all nodes agree again."""
    try:
        again = join_member(session, member.address, member.cluster_ids)
        member.connection.close()
        member.connection, member.me, member.known = again.connection, again.me, again.known
        if member.info("server").run_id == before:
            return False
        status = status_of(member)
        if status.info.required_number("loading") or not (member.is_primary or status.is_linked):
            return False
        return (
            view.serves()
            and view.settled()
            and not any(n.is_failing() for m in view.members for n in m.known)
        )
    except Unreachable, Refused, NoCluster:
        return False

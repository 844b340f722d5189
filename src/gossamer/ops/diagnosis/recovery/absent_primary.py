"""The plan for a shard whose primary does not answer: replace it with a replica, or start it again."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Final

from gossamer.ops.common.commands import tool_command
from gossamer.ops.common.errors import NO_LISTENER
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import AwaitFailover, Condition, RunDoctor, Stop
from gossamer.ops.diagnosis.best_copy import (
    is_member,
    lacks_most_keys,
    may_have_keys,
    replicas_of,
    successor_among,
    was_never_linked,
    was_replica,
)
from gossamer.ops.diagnosis.outages import missed_since, unlinked_since
from gossamer.ops.diagnosis.recovery.promotion import failover_command, promotion_steps
from gossamer.ops.diagnosis.recovery.quorum_steps import Membership
from gossamer.ops.diagnosis.recovery.role_steps import (
    LEAVE_PLAN,
    conditional_steps,
    copy_files_step,
    failed_start_steps,
    no_answer_condition,
    possibly_running,
    relink_steps,
    save_steps,
    sentinel_failover_command,
    start_step,
    stop_step,
)
from gossamer.ops.diagnosis.recovery.situation import UNLINKED, Recovery, Situation
from gossamer.ops.diagnosis.steps import PROMOTE, REJOIN, SAVE, Step
from gossamer.ops.sampling.samples import DEAD, PRIMARY, UNKNOWN, NodeSample

HEARD_WITHIN_S: Final = 15  # by default, a primary pings its replicas every 10 s
NO_AUTOMATIC_FAILOVER: Final = (kinds.NO_QUORUM, kinds.SENTINEL_COMMANDS, kinds.SENTINEL_LOGIN)


def absent_primary_recovery(situation: Situation, primary: NodeSample) -> Recovery:
    replicas = replicas_of(primary, situation.sample)
    # Of equal copies, the one that a Sentinel already waits for is promoted.
    awaited = {each.address for view in situation.views for each in view.replicas if "promoted" in each.flags}
    replicas.sort(key=lambda each: each.address not in awaited)
    places = situation.places_of(primary, *replicas)
    return Recovery(
        absent_primary_steps(situation, primary, replicas),
        kinds=(kinds.DOWN, kinds.FAILOVER_BLOCKED, *UNLINKED, *NO_AUTOMATIC_FAILOVER),
        places=[situation.place, *places] if situation.views else places,
    )


def absent_primary_steps(
    situation: Situation, primary: NodeSample, replicas: Sequence[NodeSample]
) -> list[Step]:
    if (quorum := Membership(primary, situation.sample)).lacks_majority():
        return quorum.majority_steps()
    if any(map(is_member, replicas)):
        return member_steps(situation, primary, replicas)
    if primary.state == UNKNOWN or any(map(hears_primary, replicas)):
        text = f"Run the doctor again before you restart {primary.address}: a replica would lose what its files lack"
        return [Step(text, RunDoctor(), phase=REJOIN)]
    if any(map(may_have_keys, replicas)):
        return replacement_steps(situation, primary, replicas)
    return restart_steps(situation, primary, replicas)


def hears_primary(replica: NodeSample) -> bool:
    return replica.status.is_linked and (replica.number("master_last_io_seconds_ago") or 0) <= HEARD_WITHIN_S


def fails_over_automatically(situation: Situation, primary: NodeSample) -> bool:
    if situation.finding(kinds.FAILOVER_BLOCKED, primary) or situation.has_system_finding(
        *NO_AUTOMATIC_FAILOVER
    ):
        return False
    return situation.topology == "cluster" or bool(situation.views)


def member_steps(situation: Situation, primary: NodeSample, replicas: Sequence[NodeSample]) -> list[Step]:
    """Start the primary of a quorum. Its members compare their copies themselves."""
    members, steps = list(filter(is_member, replicas)), [start_step(primary, phase=PROMOTE)]
    if not (fails_over_automatically(situation, primary) or members[0].status.quorum.is_self_electing):
        best = successor_among(members).best
        promotion = Step(
            f"Promote {best.address}",
            failover_command(situation, best, replicas),
            phase=PROMOTE,
            is_alternative=True,
            condition=Condition("gone", "If it is gone", (primary.address,)),
        )
        steps.append(promotion)
    return [*steps, *failed_start_steps(primary)]


# -- a replica has keys -------------------------------------------------------------------------------------


def replacement_steps(
    situation: Situation, primary: NodeSample, replicas: Sequence[NodeSample]
) -> list[Step]:
    """Replace the primary with its best replica. Nobody can tell what the primary's files have, so they are kept."""
    address, best = primary.address, successor_among(replicas).best
    rivals = [
        each
        for each in situation.servers_of_other_targets()
        if each.role == PRIMARY and each.status.promoted_from
    ]
    steps = other_primary_steps(situation, best, rivals) if situation.topology == "replication" else []
    if possibly_running([primary]):  # with or without its data
        steps += [*save_steps(best), stop_step(primary)]
    else:
        text = f"Keep {address} from restarting, or its replicas lose what its files lack"
        steps.append(Step(text, Stop((address,)), phase=PROMOTE))
    if fails_over_automatically(situation, primary):
        return [
            *steps,
            Step(f"Wait until {address} is replaced by a failover", AwaitFailover(address), phase=PROMOTE),
            Step("Run the doctor again, also if no failover follows", RunDoctor(), phase=REJOIN),
        ]
    steps += choice_of_copy_steps(situation, primary, replicas)
    promoted = Condition("promoted", f"Once {best.address} is the primary", (best.address,))
    upstream = None if situation.topology == "cluster" else best
    steps += [copy_files_step(primary), start_step(primary, upstream, condition=promoted)]
    if situation.topology == "sentinel" and not sentinel_failover_command(best, situation.views):
        steps.append(
            Step("Run the doctor again, to tell the Sentinels of the new primary", RunDoctor(), phase=REJOIN)
        )
    elif any(each.status.history_ids & best.status.history_ids for each in rivals):
        steps.append(
            Step(
                "Run the doctor again, because another primary has the same origin", RunDoctor(), phase=REJOIN
            )
        )
    return steps


def other_primary_steps(
    situation: Situation, replica: NodeSample, rivals: Sequence[NodeSample]
) -> list[Step]:
    """Relink a replica instead of promoting it, if it only names the wrong address."""
    steps = []
    for rival in filter(was_replica, rivals):
        condition = Condition("new-primary", f"If {rival.address} is the new primary", (rival.address,))
        steps += conditional_steps(
            condition, [*save_steps(replica), *relink_steps(replica, rival), LEAVE_PLAN], PROMOTE
        )
    if not was_never_linked(replica):
        return steps
    named = [each for each in situation.servers_of_other_targets() if each.role == PRIMARY]
    for primary in (each for each in named if each not in rivals or not was_replica(each)):
        if not lacks_most_keys(primary, replica):
            moved = Condition(
                "primary-moved", f"If the primary has moved to {primary.address}", (primary.address,)
            )
            relink = [*save_steps(replica), *relink_steps(replica, primary), LEAVE_PLAN]
            steps += conditional_steps(moved, relink, PROMOTE)
    if not named:
        moved = Condition("primary-moved", "If the primary runs at another address")
        steps.append(
            Step("Run the doctor again with that address too", RunDoctor(), phase=PROMOTE, condition=moved)
        )
    return steps


def choice_of_copy_steps(
    situation: Situation, primary: NodeSample, replicas: Sequence[NodeSample]
) -> list[Step]:
    """Promote the best replica, unless the primary has outlived their link, and so has the later writes.

    A replica cannot tell whether its primary has failed, or only its link. A Sentinel or a cluster node may know.
    """
    best = successor_among(replicas).best
    if 0 < missed_since(primary, situation.sample) <= unlinked_since(best) + HEARD_WITHIN_S:
        return promotion_steps(situation, primary, replicas)
    older, newer = file_age_conditions(situation, primary, best)
    restart = start_step(primary, loses="the writes that only the saved file has")
    saving = () if possibly_running([primary]) else save_steps(best)  # otherwise an earlier step has saved it
    return [
        *promotion_steps(situation, primary, replicas, older),
        *conditional_steps(newer, [*saving, restart], PROMOTE),
    ]


def file_age_conditions(
    situation: Situation, primary: NodeSample, replica: NodeSample
) -> tuple[Condition, Condition]:
    """That the primary's files have no later writes than the replica, and that they have."""
    address = primary.address
    if was_never_linked(replica):
        older = f"Unless the data files of {address} have a later modification time than those of {replica.address}"
        newer = f"If the data files of {address} were the newer ones"  # the plan then rewrites the replica's
    else:
        event = f"{replica.address} lost its link"
        clock = clock_time(situation.unlinked_at.get(replica.address))
        moment = f"{clock} (when {event})" if clock else event
        older = f"Unless a data file of {address} has a modification time after {moment}"
        newer = f"If a data file of {address} was modified after {clock or event}"
    return Condition("no-newer-files", older, (address,)), Condition("newer-files", newer, (address,))


def clock_time(at: float | None) -> str:
    """A time with its date and zone, because the files may be on another host; empty if it is unknown."""
    if at is None or at <= 0:
        return ""
    return time.strftime("%Y-%m-%d %H:%M:%S %Z", time.localtime(at))


# -- no server that answers has keys ------------------------------------------------------------------------


def restart_steps(
    situation: Situation, primary: NodeSample, empty_replicas: Sequence[NodeSample]
) -> list[Step]:
    """Start the primary again, or the dead replica with the best files."""
    address = primary.address
    silent = [node for node in situation.shard_of(primary) if not node.fields and node.address != address]
    silent = sorted({node.address: node for node in silent}.values(), key=lambda node: node.address)
    dead = [node for node in silent if node.state == DEAD]
    steps = []
    if empty_replicas or dead:  # a failover or a synchronization would later overwrite these files
        steps += [copy_files_step(node, SAVE) for node in (primary, *dead)]
    steps += steps_before_restart(situation, primary, silent)
    steps += start_newest_steps(primary, dead, finds_role=situation.topology == "cluster")
    steps += give_up_steps(situation, primary, empty_replicas, silent)
    if not dead:
        return [*steps, *failed_start_steps(primary)]
    still_down = Condition("still-down", f"If {address} is still down", (address,))
    return [*steps, Step("Run the doctor again", RunDoctor(), phase=PROMOTE, condition=still_down)]


def steps_before_restart(
    situation: Situation, primary: NodeSample, silent: Sequence[NodeSample]
) -> list[Step]:
    """Protect a replica that we have not seen, and end a process that hangs."""
    address, steps = primary.address, []
    are_all_listed = situation.topology == "cluster" or bool(situation.views)
    if not are_all_listed or not all(each.cause in NO_LISTENER for each in silent):
        unseen = Condition(
            "unseen-replica", f"If {address} has a running replica that is not listed as up", (address,)
        )
        text = "Run the doctor on that one instead: the start can empty it"
        steps.append(Step(text, RunDoctor(), phase=PROMOTE, condition=unseen))
    if primary.is_hung:
        loses = "the writes that are only in its memory"
        steps.append(
            Step("Stop it", Stop((address,)), loses, PROMOTE, condition=no_answer_condition(primary))
        )
    return steps


def start_newest_steps(
    primary: NodeSample, dead_replicas: Sequence[NodeSample], finds_role: bool
) -> list[Step]:
    """Start the server whose files have the best copy. A replica keeps its copy while its primary is down."""
    if not dead_replicas:
        return [start_step(primary, phase=PROMOTE)]
    names = " or ".join(each.address for each in dead_replicas)
    is_best = Condition(
        "best-files", f"Unless the data files of {names} are newer or much larger", (primary.address,)
    )
    steps = [start_step(primary, phase=PROMOTE, condition=is_best, loses="what only those files have")]
    for replica in dead_replicas:
        is_best = Condition("best-files", "If its files are the best", (replica.address,))
        upstream = None if finds_role else primary
        steps.append(start_step(replica, upstream, PROMOTE, condition=is_best, is_alternative=True))
    return steps


def give_up_steps(
    situation: Situation,
    primary: NodeSample,
    empty_replicas: Sequence[NodeSample],
    silent: Sequence[NodeSample],
) -> list[Step]:
    """The alternative to a start, if there is one: continue without the shard's keys."""
    seed = next((node.address for node in situation.nodes.values() if node.fields), "")
    if empty_replicas:
        best = successor_among(empty_replicas).best
        text, command = f"Promote the empty {best.address}", failover_command(situation, best, empty_replicas)
    elif situation.topology == "cluster" and seed and all(each.state == DEAD for each in silent):
        text = "Give the slots of all absent primaries to other nodes"
        command = tool_command("cluster fix", seed, "--fix-with-unreachable-primaries")
    else:
        return []
    subject = "it and its absent replicas are" if silent else "it is"
    gone = Condition(
        "data-gone", f"If {subject} gone for good", tuple(each.address for each in (primary, *silent))
    )
    return [
        Step(text, command, f"all keys of {primary.address}", PROMOTE, is_alternative=True, condition=gone)
    ]

"""The plan for a shard whose primary does not answer: replace it with a replica, or start it again."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from gossamer.ops.common.commands import restore_command
from gossamer.ops.common.errors import NO_LISTENER
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import AwaitFailover, Condition, RunDoctor, Stop
from gossamer.ops.diagnosis.best_copy import (
    is_member,
    may_have_keys,
    replicas_of,
    successor_among,
    was_never_linked,
)
from gossamer.ops.diagnosis.outages import missed_since, unlinked_since
from gossamer.ops.diagnosis.recovery.promotion import failover_command, promotion_steps
from gossamer.ops.diagnosis.recovery.quorum_steps import Membership
from gossamer.ops.diagnosis.recovery.role_steps import (
    VALUES_IN_CONFLICT,
    conditional_steps,
    copy_files_step,
    failed_start_steps,
    giving_up_slots,
    no_answer_condition,
    possibly_running,
    save_steps,
    sentinel_failover_command,
    start_step,
    stop_step,
)
from gossamer.ops.diagnosis.recovery.situation import UNLINKED, Recovery, Situation
from gossamer.ops.diagnosis.steps import PROMOTE, REJOIN, SAVE, Step
from gossamer.ops.sampling.samples import DEAD, UNKNOWN, NodeSample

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
    steps = []
    if situation.topology == "replication" and was_never_linked(best):  # it may name a wrong address
        moved = Condition("primary-moved", "If the primary runs at another address")
        steps.append(
            Step("Run the doctor again with that address too", RunDoctor(), phase=PROMOTE, condition=moved)
        )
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
    promotion = promotion_steps(situation, primary, replicas)
    if may_have_outlived_link(situation, primary, best):
        steps += steps_with_unreplicated_writes(
            promotion, primary, best, is_saved=bool(possibly_running([primary]))
        )
    else:
        steps += [*promotion, copy_files_step(primary)]
    promoted = Condition("promoted", f"Once {best.address} is the primary", (best.address,))
    steps.append(start_step(primary, None if situation.topology == "cluster" else best, condition=promoted))
    if situation.topology == "sentinel" and not sentinel_failover_command(best, situation.views):
        steps.append(
            Step("Run the doctor again, to tell the Sentinels of the new primary", RunDoctor(), phase=REJOIN)
        )
    return steps


def may_have_outlived_link(situation: Situation, primary: NodeSample, replica: NodeSample) -> bool:
    """A replica cannot tell whether its primary has failed, or only its link. A Sentinel or a cluster node may know."""
    return not 0 < missed_since(primary, situation.sample) <= unlinked_since(replica) + HEARD_WITHIN_S


def steps_with_unreplicated_writes(
    promotion: Sequence[Step], primary: NodeSample, successor: NodeSample, is_saved: bool
) -> list[Step]:
    """The promotion, with the ways to keep what only the primary's files may have.

    An AOF with writes from after the loss of the link has all that the replica has. A snapshot may lack some, however
    recent it is, so it only supplies missing keys.
    """
    servers = (primary.address, successor.address)
    writes = f"writes from after {successor.address} lost its link"
    has_newer_aof = Condition("newer-aof", f"If the AOF of {primary.address} has {writes}", servers)
    was_replaced = f"If you have promoted {successor.address}, and {primary.address} took {writes}"
    return [
        *conditional_steps(has_newer_aof, () if is_saved else save_steps(successor), PROMOTE),
        *promotion,
        start_step(primary, phase=PROMOTE, condition=has_newer_aof, is_alternative=True),
        copy_files_step(primary),
        Step(
            f"Add the keys of the copied directory that {successor.address} lacks, even deleted ones",
            restore_command("COPY", successor.address, "--keys", "*", "--ttl", "keep"),
            loses=VALUES_IN_CONFLICT,
            phase=REJOIN,
            condition=Condition("unreplicated-writes", was_replaced, servers),
        ),
    ]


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
    loses = f"all keys of {primary.address}"
    if empty_replicas:
        best = successor_among(empty_replicas).best
        text, command = f"Promote the empty {best.address}", failover_command(situation, best, empty_replicas)
    elif situation.topology == "cluster" and seed and all(each.state == DEAD for each in silent):
        text, command = giving_up_slots(seed)
        loses += ", and of any other absent primary"
    else:
        return []
    subject = "it and its absent replicas are" if silent else "it is"
    gone = Condition(
        "data-gone", f"If {subject} gone for good", tuple(each.address for each in (primary, *silent))
    )
    return [Step(text, command, loses, PROMOTE, is_alternative=True, condition=gone)]

"""The plans for a primary that runs, but may lack data that a replica without a link still has."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from gossamer.ops.common.commands import cli_command
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Condition, RunDoctor, Task
from gossamer.ops.diagnosis.best_copy import (
    distinct_copies,
    has_restarted_behind,
    is_earlier_state,
    is_member,
    lacks_most_keys,
    may_have_keys,
    replicas_of,
    worse_source,
)
from gossamer.ops.diagnosis.finding import CRITICAL
from gossamer.ops.diagnosis.key_counts import has_moved_slots
from gossamer.ops.diagnosis.recovery.promotion import promotion_steps
from gossamer.ops.diagnosis.recovery.role_steps import (
    await_sync_step,
    is_in_cluster,
    lost_keys_condition,
    overwrite_step,
    relink_steps,
    restore_step,
    save_steps,
    unshared_writes,
)
from gossamer.ops.diagnosis.recovery.situation import UNLINKED, Recovery, Situation
from gossamer.ops.diagnosis.rules.replica_links import FullSync
from gossamer.ops.diagnosis.rules.roles import takes_writes
from gossamer.ops.diagnosis.steps import PROMOTE, REJOIN, SAVE, Step
from gossamer.ops.sampling.samples import PRIMARY, NodeSample

# -- `safe-start-guard` has stopped the primary -------------------------------------------------------------


def guarded_primary_recoveries(situation: Situation, primary: NodeSample) -> Iterator[Recovery]:
    """The recovery for a primary that `safe-start-guard` has kept from overwriting a replica, if it needs one."""
    is_refused = any(each.status.refusal for each in situation.shard_of(primary))
    is_empty = is_refused and not may_have_keys(primary) and not situation.views
    if not (is_empty or primary.status.guard_refuses_replicas):
        return
    replicas = [each for each in replicas_of(primary, situation.sample) if each.status.is_link_down]
    if steps := guarded_primary_steps(situation, primary, replicas, is_empty):
        yield Recovery(steps, UNLINKED, situation.places_of(primary, *replicas))


def guarded_primary_steps(
    situation: Situation, primary: NodeSample, unlinked: Sequence[NodeSample], is_empty: bool
) -> list[Step]:
    state = primary.status.guard
    if state == "waiting" and not is_empty:
        return end_wait_steps(primary)
    if not unlinked or (state == "conflict" and not any(map(may_have_keys, unlinked))):
        return find_replicas_steps(situation, primary)
    if state == "outdated" or is_empty:
        return promotion_steps(situation, primary, unlinked)
    return []


def end_wait_steps(primary: NodeSample) -> list[Step]:
    address = primary.address
    reconnect = Step(
        f"Bring the replicas of {address} back", Task("reconnect-replicas", address), phase=REJOIN
    )
    if is_in_cluster(primary):
        return [reconnect]
    give_up = Step(
        "End the wait",
        cli_command(address, "REPLICAOF", "NO", "ONE"),
        loses="what only they have",
        phase=REJOIN,
        is_alternative=True,
        condition=Condition("replicas-stay-away", "If you cannot wait for them"),
    )
    return [reconnect, give_up]


def find_replicas_steps(situation: Situation, primary: NodeSample) -> list[Step]:
    """Lead to the replica that the guard protects, which we have not seen."""
    if not is_in_cluster(primary):
        text = f"Run the doctor on the replicas that the log of {primary.address} names"
        return [Step(text, RunDoctor(), phase=PROMOTE)]
    # A Redis replica that has reused an old election calls itself a primary, until a heartbeat corrects it.
    claimants = [
        node
        for node in situation.nodes.values()
        if node.status.is_primary and node is not primary
        if node.shard == primary.shard
        or not node.slots
        or node.status.history_ids & primary.status.history_ids
    ]
    steps = [step for node in distinct_copies(claimants) for step in save_steps(node)]
    text = f"Run the doctor again once a replica of {primary.address} is back"
    return [*steps, Step(text, RunDoctor(), phase=REJOIN)]


# -- a repaired link would overwrite a replica --------------------------------------------------------------


def unlinked_replica_recoveries(situation: Situation) -> Iterator[Recovery]:
    """A recovery for each server that would overwrite a copy which may be better than its own."""
    holders: dict[str, list[NodeSample]] = {}  # by the address of that server
    for node in situation.nodes.values():
        if not node.status.is_link_down or node.status.is_loading or is_member(node):
            continue
        if node.address not in situation.successors and (may_have_keys(node) or node.status.refusal):
            if source := worse_source(node, situation.sample, situation.nodes, is_fetching(situation, node)):
                holders.setdefault(source.address, []).append(node)
    for address, endangered in holders.items():
        yield rescue_recovery(situation, endangered, situation.nodes.get(address) or NodeSample(address))


def is_fetching(situation: Situation, replica: NodeSample) -> bool:
    """Whether a replica will load a snapshot without any repair.

    One whose login is refused can report a synchronization too. Only its primary tells the difference.
    """
    finding = situation.finding(kinds.CUT_OFF, replica)
    if finding is None or situation.sample.primary_of(replica) is None:
        return False
    return finding.fact(FullSync) is not None


def rescue_recovery(situation: Situation, holders: Sequence[NodeSample], source: NodeSample) -> Recovery:
    """Save the holders' copies, and give their keys to the server that they are going to replicate."""
    steps = [step for holder in distinct_copies(holders) for step in rescue_steps(situation, holder, source)]
    for holder in holders:
        if source.fields and (holder.status.refusal or source.status.guard == "conflict"):
            steps += override_guard_steps(holder, source)
    kinds = set(UNLINKED)
    for node in (source, *holders):
        links = (each for each in situation.findings_at(node) if each.kind in UNLINKED)
        kinds.update(kind for finding in links for kind in finding.leads_to)
    is_urgent = any(is_fetching(situation, each) or lacks_most_keys(source, each) for each in holders)
    return Recovery(steps, kinds, situation.places_of(source, *holders), is_urgent)


def rescue_steps(situation: Situation, holder: NodeSample, source: NodeSample) -> list[Step]:
    steps = list(save_steps(holder))
    if source.role == PRIMARY:
        steps += return_keys_steps(situation, holder, source)
    if not is_fetching(situation, holder) or is_in_cluster(holder):
        return steps
    text = f"Detach {holder.address} at once, before it loads the data of {source.address}"
    detach = Step(text, cli_command(holder.address, "REPLICAOF", "NO", "ONE"), phase=SAVE)
    return [detach, *steps, *relink_steps(holder, source)]


def return_keys_steps(situation: Situation, holder: NodeSample, primary: NodeSample) -> list[Step]:
    """Give a primary the keys of a saved copy."""
    has_lost_keys = lacks_most_keys(primary, holder) or has_restarted_behind(primary, holder)
    if not has_lost_keys or may_predate_move(situation, holder, primary):
        # The replica's data may be outdated, or foreign.
        return [restore_step(holder, primary, condition=lost_keys_condition(primary))]
    # If the primary accepts writes, it gets the keys before a repair lets the replicas drop them.
    is_hindered = any(each.severity == CRITICAL and each.explains for each in situation.findings_at(primary))
    phase = PROMOTE if takes_writes(primary) and not is_hindered else REJOIN
    add = restore_step(holder, primary, phase)
    if add.command and may_have_keys(primary) and is_earlier_state(primary, holder):
        return [add, overwrite_step(add.command, primary, phase)]
    return [add]


def may_predate_move(situation: Situation, holder: NodeSample, source: NodeSample) -> bool:
    """Whether the holder has restarted, perhaps from a snapshot with the keys of slots that have moved since."""
    own_s, other_s = (each.number("uptime_in_seconds") or 0 for each in (holder, source))
    return own_s < other_s and any(map(has_moved_slots, situation.nodes.values()))


def override_guard_steps(holder: NodeSample, primary: NodeSample) -> list[Step]:
    """Let a primary that has writes of its own overwrite a replica."""
    loses = unshared_writes(holder, primary)
    if primary.status.guard and not is_in_cluster(primary):
        command = cli_command(primary.address, "REPLICAOF", "NO", "ONE")
        return [Step(f"Confirm the data of {primary.address}", command, loses, REJOIN)]
    guarded = [primary.address] if primary.status.guard else []
    if "gossamer_version" in holder.fields:
        guarded.append(holder.address)

    def switch_steps(text: str, value: str, loses: str = "") -> list[Step]:
        commands = (cli_command(each, "CONFIG", "SET", "safe-start-guard", value) for each in guarded)
        return [Step(f"{text} the sync of {holder.address}", command, loses, REJOIN) for command in commands]

    return [
        *switch_steps("Turn the guard off for", "no", loses),
        await_sync_step(holder),
        *switch_steps("Turn it on again after", "yes"),
    ]

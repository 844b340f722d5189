"""Decides which copy of a shard's data is saved, which server is promoted, and how the others return.

A replica copies its primary as soon as it reaches it, whatever that one has. So a rule only says how to repair its own
fault, and `with_recovery` adds the steps before and after that. Invariant: no step lets a server replace a copy that
may be better, unless an earlier step has saved that copy. The members of a quorum compare their copies themselves.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from gossamer.ops.common.commands import (
    Command,
    cli_command,
    tool_command,
)
from gossamer.ops.common.errors import NO_LISTENER
from gossamer.ops.diagnosis.best_copy import (
    FETCHING,
    QUEUED,
    distinct_copies,
    has_all_writes,
    has_restarted_behind,
    is_member,
    lacks_most_keys,
    may_have_keys,
    replicas_of,
    successor_among,
    was_replica,
    worse_source,
)
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding
from gossamer.ops.diagnosis.key_counts import has_moved_slots
from gossamer.ops.diagnosis.outages import missed_since, unlinked_since
from gossamer.ops.diagnosis.recovery.quorum_steps import Membership
from gossamer.ops.diagnosis.recovery.role_steps import (
    await_sync_step,
    copy_files_step,
    is_in_cluster,
    overwrite_step,
    possibly_running,
    relink_steps,
    restore_step,
    save_steps,
    sentinel_failover_command,
    sentinel_reset_steps,
    start_newest_steps,
    start_step,
    stop_step,
    unshared_writes,
)
from gossamer.ops.diagnosis.rules.departed_nodes import giving_up
from gossamer.ops.diagnosis.rules.roles import takes_writes
from gossamer.ops.diagnosis.steps import PROMOTE, REJOIN, SAVE, Step
from gossamer.ops.diagnosis.system_view import listed
from gossamer.ops.sampling.samples import DEAD, PRIMARY, SENTINEL, UNKNOWN, NodeSample, Sample
from gossamer.ops.sampling.sentinel_views import sentinel_view

HEARD_WITHIN_S: Final = 15  # by default, a primary pings its replicas every 10 s
STALE_S: Final = 60
UNLINKED: Final = ("cut-off", "masterauth", "sync-loop", "sync-refused", "guarded")
NO_AUTOMATIC_FAILOVER: Final = ("no-quorum", "sentinel-commands", "sentinel-login")


@dataclass(frozen=True)
class Recovery:
    """Steps for the alerts that have one of these kinds and one of these places."""

    steps: Sequence[Step]
    kinds: Collection[str]
    places: Collection[str]
    is_urgent: bool = False  # even a notice becomes a warning

    def concerns(self, alert: Finding) -> bool:
        return alert.kind in self.kinds and alert.where in self.places


def with_recovery(alerts: Sequence[Finding], sample: Sample) -> list[Finding]:
    alerts = list(dict.fromkeys(alerts))  # two targets can lead to one server
    by_system: dict[str, list[Finding]] = {}
    for alert in alerts:
        by_system.setdefault(alert.place.system, []).append(alert)
    completed = []
    for system, own in by_system.items():
        recoveries = list(Planner(system, sample, own).recoveries())
        precautions = tuple(
            dict.fromkeys(step for each in recoveries for step in each.steps if step.phase == SAVE)
        )
        completed += [with_steps(alert, recoveries, precautions) for alert in own] if recoveries else own
    return completed


def with_steps(alert: Finding, recoveries: Sequence[Recovery], precautions: Sequence[Step]) -> Finding:
    """Almost any repair can restore a link, so every alert of the system gets the precautions."""
    own = [each for each in recoveries if each.concerns(alert)]
    steps = dict.fromkeys([*(step for each in own for step in each.steps), *alert.steps])
    is_raised = alert.severity == NOTICE and any(each.is_urgent for each in own)
    return replace(
        alert,
        severity=WARNING if is_raised else alert.severity,
        steps=tuple(steps),
        precautions=() if all(step in steps for step in precautions) else tuple(precautions),
    )


def addresses(*nodes: NodeSample) -> list[str]:
    return [node.address for node in nodes]


def hears_primary(replica: NodeSample) -> bool:
    return replica.status.is_linked and (replica.number("master_last_io_seconds_ago") or 0) <= HEARD_WITHIN_S


def was_never_linked(replica: NodeSample) -> bool:
    return replica.number("master_link_down_since_seconds") == -1


def is_removed(node: NodeSample, primary: NodeSample, shard: Sequence[NodeSample]) -> bool:
    """Whether a member of a group lists it, but the primary has it neither in its log nor in its list."""
    is_listed = any(node.address in map(str, each.status.quorum.listed()) for each in shard)
    is_known = any(str(each.address) == node.address for each in primary.status.quorum.nodes)
    return (
        is_listed and not is_known and primary.status.quorum.is_leading and primary.status.quorum.is_serving
    )


class Planner:
    """The servers and the alerts of one system."""

    def __init__(self, name: str, sample: Sample, alerts: Sequence[Finding]) -> None:
        self.name, self.sample = name, sample
        self.kind = next((each.kind for each in sample.systems if each.name == name), "")
        self.nodes = {node.address: node for node in sample.nodes if node.system == name}
        self.alerts = {(alert.kind, alert.where): alert for alert in alerts}
        self.views = [view for node in self.nodes.values() if (view := sentinel_view(node))]
        self.successors: dict[str, NodeSample] = {}  # by the address of each server that is to follow one

    def shard_of(self, node: NodeSample) -> list[NodeSample]:
        return self.sample.shards[node.system, node.shard]

    def alerts_at(self, node: NodeSample) -> list[Finding]:
        return [alert for alert in self.alerts.values() if alert.where == node.address]

    def recoveries(self) -> Iterator[Recovery]:
        absent = []
        for node in self.nodes.values():
            if ("down", node.address) in self.alerts:
                has_data = node.role == PRIMARY and (node.slots or self.kind != "cluster")
                if not self.kind and node.state == DEAD and self.strangers():
                    yield Recovery(self.with_unknown_role(node), ["down"], [node.address])
                elif has_data and self.sample.primary_of(node) is None:
                    yield self.of_absent_primary(node)
                elif not self.is_former_address(node):
                    absent.append(node)
            elif node.role == PRIMARY and node.fields:
                yield from self.of_guarded_primary(node)
                if refused := self.alerts.get(("masterauth", node.address)):  # its replica was not examined
                    yield Recovery(refused.steps, ["masterauth", *refused.leads_to], [node.address])
        if ("no-primary", self.name) in self.alerts:
            replicas = [node for node in self.nodes.values() if node.status.is_replica]
            yield Recovery(self.promotion(None, replicas), ["no-primary"], [self.name])
        yield from self.of_unlinked_replicas()
        for node in absent:
            yield Recovery(self.returning(node), ["down"], [node.address])

    # -- a shard without a primary --------------------------------------------------------------------------

    def of_absent_primary(self, primary: NodeSample) -> Recovery:
        replicas, address = replicas_of(primary, self.sample), primary.address
        chosen = {each.address for view in self.views for each in view.replicas if "promoted" in each.flags}
        # Of equal copies, the one that a Sentinel already waits for is promoted.
        replicas.sort(key=lambda each: each.address not in chosen)
        is_blocked = ("failover-blocked", address) in self.alerts or any(
            (kind, self.name) in self.alerts for kind in NO_AUTOMATIC_FAILOVER
        )
        is_automatic = (self.kind == "cluster" or bool(self.views)) and not is_blocked
        if (quorum := Membership(primary, self.sample)).lacks_majority():
            steps = quorum.regaining_majority()
        elif members := list(filter(is_member, replicas)):
            steps = [start_step(primary, phase=PROMOTE)]
            if not (is_automatic or members[0].status.quorum.is_self_electing):
                best = successor_among(members).best
                command = self.failover(best, replicas)
                steps.append(
                    Step(f"If it is gone, promote {best.address}", command, "", PROMOTE, is_alternative=True)
                )
        elif primary.state == UNKNOWN or any(map(hears_primary, replicas)):
            text = (
                f"Run the doctor again before you restart {address}: a replica would lose what its files lack"
            )
            steps = [Step(text, phase=REJOIN)]
        elif any(map(may_have_keys, replicas)):
            steps = self.replacing(primary, replicas, is_automatic)
        else:
            steps = self.restarting(primary, replicas)
        kinds = ("down", "failover-blocked", *UNLINKED, *NO_AUTOMATIC_FAILOVER)
        places = addresses(primary, *replicas)
        return Recovery(steps, kinds, [self.name, *places] if self.views else places)

    def silent_replicas(self, primary: NodeSample) -> set[str]:
        return {node.address for node in self.shard_of(primary) if not node.fields} - {primary.address}

    def replacing(
        self, primary: NodeSample, replicas: Sequence[NodeSample], is_automatic: bool
    ) -> list[Step]:
        """Nobody can tell what the files of a dead primary have, so they are kept too."""
        address, best = primary.address, successor_among(replicas).best
        text = (
            f"Stop {address} from restarting, because its replicas would lose every write that its files lack"
        )
        steps = [Step(text, phase=PROMOTE)]
        if possibly_running([primary]):  # it may run, with or without its data
            steps = [*save_steps(best), stop_step(primary)]
        if self.kind == "replication" and was_never_linked(best):
            text = f"If the primary runs at another address, save {best.address} and correct its replicaof instead"
            steps.insert(0, Step(text, phase=PROMOTE))
        rivals = [each for each in self.strangers() if each.role == PRIMARY and each.status.promoted_from]
        promoted = [each.address for each in rivals if was_replica(each)]
        if self.kind == "replication" and promoted:
            text = f"If {listed(promoted, ' or ')} is the new primary, save {best.address} and point it there instead"
            steps.insert(0, Step(text, phase=PROMOTE))
        if is_automatic:
            steps.append(Step(f"Wait until {address} is replaced by a failover", phase=PROMOTE))
            return [*steps, Step("Run the doctor again, also if no failover follows", phase=REJOIN)]
        # A replica cannot tell whether its primary has failed, or only its link.
        text = (
            f"If {address} still wrote data to its files well after {best.address} lost its link, "
            "skip the other steps: send that replica SAVE, copy its RDB file, and then start the primary"
        )
        steps.append(Step(text, loses="the writes that only that RDB file has", phase=PROMOTE))
        steps += [*self.promotion(primary, replicas), copy_files_step(primary)]
        start = start_step(primary, None if self.kind == "cluster" else best)
        steps.append(replace(start, text=f"{start.text}, but only once {best.address} is the primary"))
        if self.kind == "sentinel" and not sentinel_failover_command(best, self.views):
            steps.append(Step("Run the doctor again, to tell the Sentinels of the new primary", phase=REJOIN))
        elif any(each.status.history_ids & best.status.history_ids for each in rivals):
            steps.append(
                Step("Run the doctor again, because another primary has the same origin", phase=REJOIN)
            )
        return steps

    def restarting(self, primary: NodeSample, empty_replicas: Sequence[NodeSample]) -> list[Step]:
        """No server that answers has the primary's keys."""
        # A failover to an empty replica would later overwrite these files.
        steps = [copy_files_step(primary, SAVE)] if empty_replicas else []
        silent = [self.nodes[each] for each in sorted(self.silent_replicas(primary))]
        are_all_listed = self.kind == "cluster" or self.views
        if not are_all_listed or not all(each.cause in NO_LISTENER for each in silent):
            text = (
                f"If {primary.address} has a running replica that has not answered here, run the doctor on that one "
                "instead: the next step can empty it"
            )
            steps.append(Step(text, phase=PROMOTE))
        if primary.is_hung:
            text = f"Stop {primary.address} if it cannot be made to answer"
            steps.append(Step(text, loses="the writes that are only in its memory", phase=PROMOTE))
        steps += start_newest_steps(
            primary, [each for each in silent if each.state == DEAD], self.kind == "cluster"
        )
        if empty_replicas:
            best = successor_among(empty_replicas).best
            text, command = f"promote the empty {best.address}", self.failover(best, empty_replicas)
        elif self.kind == "cluster" and all(each.state == DEAD for each in silent) and (seed := self.seed()):
            text = "give the slots of all absent primaries to other nodes"
            command = tool_command("cluster fix", seed, "--fix-with-unreachable-primaries")
        else:
            return steps
        loses = f"all keys of {primary.address}"
        gone = "it and its absent replicas are" if silent else "it is"
        return [
            *steps,
            Step(f"If {gone} gone for good, {text}", command, loses, PROMOTE, is_alternative=True),
        ]

    def promotion(self, primary: NodeSample | None, replicas: Sequence[NodeSample]) -> list[Step]:
        """`primary` is None if the servers replicate each other."""
        choice = successor_among(replicas)
        best = choice.best
        self.successors |= dict.fromkeys(addresses(*self.shard_of(primary or best), *replicas), best)
        others = [] if is_member(best) else [each for each in replicas if not has_all_writes(best, each)]
        steps = [step for each in distinct_copies(others) if each is not best for step in save_steps(each)]
        text = f"Promote {best.address}" + (choice.objection and f" (although it {choice.objection})")
        command = self.failover(best, replicas, asks_sentinels=primary is not None)
        loses = "the writes that it has not received"
        if primary is not None and not primary.fields and self.is_stale(best, primary):
            loses = "all writes since its last link (gossamer restore can load them from the primary's files)"
        return [*steps, *map(stop_step, self.to_stop(best)), Step(text, command, loses, PROMOTE)]

    def is_stale(self, replica: NodeSample, primary: NodeSample) -> bool:
        """Whether it may have lost its link long before the primary failed."""
        failed_at = missed_since(primary, self.sample)
        return was_never_linked(replica) or 0 < unlinked_since(replica) < failed_at - STALE_S

    def failover(
        self, best: NodeSample, replicas: Sequence[NodeSample], asks_sentinels: bool = True
    ) -> Command:
        options = ["--allow-loss"] if self.to_stop(best) else []
        if asks_sentinels and (command := sentinel_failover_command(best, self.views, *options)):
            return command
        target = best.address if is_in_cluster(best) else ",".join(addresses(*replicas))
        return tool_command("failover", target, "--force", "--to", best.address, *options)

    def to_stop(self, successor: NodeSample) -> list[NodeSample]:
        """Before a failover that may do without votes."""
        if self.views or (is_in_cluster(successor) and self.sample.primary_of(successor) is None):
            return possibly_running(self.shard_of(successor))
        return []

    def seed(self) -> str:
        return next((node.address for node in self.nodes.values() if node.fields), "")

    # -- a primary that runs, and may lack data -------------------------------------------------------------

    def of_guarded_primary(self, primary: NodeSample) -> Iterator[Recovery]:
        """`safe-start-guard` has kept it from overwriting a replica."""
        state = primary.status.guard
        is_refused = any(each.status.refusal for each in self.shard_of(primary))
        is_empty = is_refused and not may_have_keys(primary) and not self.views
        if not (is_empty or primary.status.guard_refuses_replicas):
            return
        replicas = [each for each in replicas_of(primary, self.sample) if each.status.is_link_down]
        if state == "waiting" and not is_empty:
            text = f"Bring the replicas of {primary.address} back"
            steps = [Step(text, phase=REJOIN)]
            if not is_in_cluster(primary):
                command = cli_command(primary.address, "REPLICAOF", "NO", "ONE")
                steps.append(
                    Step("End the wait", command, "what only they have", REJOIN, is_alternative=True)
                )
        elif not replicas or (state == "conflict" and not any(map(may_have_keys, replicas))):
            steps = self.finding_replicas(primary)
        elif state == "outdated" or is_empty:
            steps = self.promotion(primary, replicas)
        else:
            return
        yield Recovery(steps, UNLINKED, addresses(primary, *replicas))

    def finding_replicas(self, primary: NodeSample) -> list[Step]:
        if not is_in_cluster(primary):
            return [
                Step(f"Run the doctor on the replicas that the log of {primary.address} names", phase=PROMOTE)
            ]
        # A Redis replica that has reused an old election calls itself a primary, until a heartbeat corrects it.
        claimants = [
            node
            for node in self.nodes.values()
            if node.status.is_primary and node is not primary
            if node.shard == primary.shard
            or not node.slots
            or node.status.history_ids & primary.status.history_ids
        ]
        steps = [step for node in distinct_copies(claimants) for step in save_steps(node)]
        return [
            *steps,
            Step(f"Run the doctor again once a replica of {primary.address} is back", phase=REJOIN),
        ]

    def of_unlinked_replicas(self) -> Iterator[Recovery]:
        holders: dict[str, list[NodeSample]] = {}  # by the address of the server that would overwrite them
        for node in self.nodes.values():
            if not node.status.is_link_down or node.status.is_loading or is_member(node):
                continue
            if node.address not in self.successors and (may_have_keys(node) or node.status.refusal):
                if source := worse_source(node, self.sample, self.nodes, self.is_fetching(node)):
                    holders.setdefault(source.address, []).append(node)
        for address, endangered in holders.items():
            yield self.rescue(endangered, self.nodes.get(address) or NodeSample(address))

    def is_fetching(self, replica: NodeSample) -> bool:
        """A replica whose login is refused can report a synchronization too. Only its primary tells the difference."""
        alert = self.alerts.get(("cut-off", replica.address))
        return (
            alert is not None
            and alert.text in (FETCHING, QUEUED)
            and self.sample.primary_of(replica) is not None
        )

    def may_predate_move(self, holder: NodeSample, source: NodeSample) -> bool:
        """Whether it has restarted, perhaps from a snapshot with the keys of slots that have moved since."""
        own_s, other_s = (each.number("uptime_in_seconds") or 0 for each in (holder, source))
        return own_s < other_s and any(map(has_moved_slots, self.nodes.values()))

    def rescue(self, holders: Sequence[NodeSample], source: NodeSample) -> Recovery:
        # If the source accepts writes, it gets the keys before a repair lets the replicas drop them.
        is_hindered = any(each.severity == CRITICAL and each.explains for each in self.alerts_at(source))
        phase = PROMOTE if takes_writes(source) and not is_hindered else REJOIN
        steps: list[Step] = []
        for holder in distinct_copies(holders):
            is_detached = self.is_fetching(holder) and not is_in_cluster(holder)
            if is_detached:
                text = f"Detach {holder.address} at once, before it loads the data of {source.address}"
                steps.append(Step(text, cli_command(holder.address, "REPLICAOF", "NO", "ONE"), phase=SAVE))
            steps += save_steps(holder)
            has_lost_keys = lacks_most_keys(source, holder) or has_restarted_behind(source, holder)
            has_lost_keys = has_lost_keys and not self.may_predate_move(holder, source)
            if source.role == PRIMARY and not has_lost_keys:  # the replica's data may be outdated, or foreign
                text = (
                    f"If {source.address} has lost keys, add the saved ones that it lacks, even deleted ones. "
                    "If it fails only for conflicts, keep the file and go on"
                )
                steps.append(replace(restore_step(holder, source), text=text))
            elif source.role == PRIMARY:
                steps.append(replace(restore_step(holder, source), phase=phase))
                if may_have_keys(source):  # after a restart, its values may be the older ones
                    steps.append(overwrite_step(holder, source))
            if is_detached:
                steps += relink_steps(holder, source)
        for holder in holders:
            if source.fields and (holder.status.refusal or source.status.guard == "conflict"):
                steps += overriding_guard(holder, source)
        places = addresses(source, *holders)
        links = [self.alerts[kind, at] for kind in UNLINKED for at in places if (kind, at) in self.alerts]
        kinds = {*UNLINKED, *(kind for alert in links for kind in alert.leads_to)}
        is_urgent = any(self.is_fetching(each) or lacks_most_keys(source, each) for each in holders)
        return Recovery(steps, kinds, places, is_urgent)

    # -- the other servers that are down --------------------------------------------------------------------

    def strangers(self) -> list[NodeSample]:
        """The servers of other targets that may be parts of this system: theirs forgets a server that is down."""
        plain = {each.name for each in self.sample.systems if each.kind in ("single", "replication")} - {
            self.name
        }
        return [
            node
            for node in self.sample.nodes
            if node.system in plain and node.fields and not node.status.quorum.is_self_electing
        ]

    def with_unknown_role(self, node: NodeSample) -> list[Step]:
        """It may be a primary that has been replaced."""
        primaries = [each for each in self.strangers() if each.role == PRIMARY]
        if not primaries:
            return [
                Step(f"Keep {node.address} stopped until the others have a primary, and run the doctor again")
            ]
        text = f"Start {node.address}, but as a replica if another server has replaced it"
        if len(primaries) == 1:
            text = f"{start_step(node, primaries[0]).text} if they belong together, and otherwise unchanged"
        return [copy_files_step(node), Step(text, loses="its own data if it becomes a replica", phase=REJOIN)]

    def is_former_address(self, node: NodeSample) -> bool:
        """Whether some Sentinels name it as the primary, and the others do not know it at all."""
        others = [view for view in self.views if view.primary.address != node.address]
        is_known = any(each.address == node.address for view in others for each in view.replicas)
        return 0 < len(others) < len(self.views) and not is_known

    def returning(self, node: NodeSample) -> list[Step]:
        if node.state != DEAD:
            return [Step(f"Run the doctor again before you restart {node.address}", phase=REJOIN)]
        shard = self.shard_of(node)
        finds_role = self.kind == "cluster" or any(each.status.quorum.is_self_electing for each in shard)
        primary = self.successors.get(node.address) or self.sample.primary_of(node)
        primary = primary or next((each for each in shard if each.role == PRIMARY), None)
        if primary is not None and is_removed(node, primary, shard):
            members = " ".join(map(str, primary.status.quorum.listed()))
            command = tool_command("config set", primary.address, "group-members", members)
            return [
                Step(
                    f"Finish the removal of {node.address}, which only some members list",
                    command,
                    phase=REJOIN,
                )
            ]
        quorum = Membership(node, self.sample)
        if quorum.lacks_majority() and node.address in quorum.missing:
            return quorum.regaining_majority()
        steps = [start_step(node, None if finds_role else primary)]
        if self.kind != "cluster" and quorum.has_primary():
            steps = quorum.returning(node)
        may_be_best = not any(each.fields and may_have_keys(each) for each in shard) and any(
            each.role == PRIMARY and each.state == DEAD and each is not node for each in shard
        )
        if node.role != SENTINEL and not any(map(is_member, shard)):
            steps.insert(0, copy_files_step(node, SAVE if may_be_best else REJOIN))
        is_spare = not any(each.slots and not each.fields for each in shard)
        if self.kind == "cluster" and is_spare:
            replicas = [each for each in shard if str(each.status.primary) == node.address]
            steps += giving_up(node, replicas, self.nodes.values())
        return [*steps, *sentinel_reset_steps(list(self.nodes.values()))] if self.views else steps


def overriding_guard(holder: NodeSample, primary: NodeSample) -> list[Step]:
    """Let a primary that has writes of its own overwrite a replica."""
    loses = unshared_writes(holder, primary)
    if primary.status.guard and not is_in_cluster(primary):
        command = cli_command(primary.address, "REPLICAOF", "NO", "ONE")
        return [Step(f"Confirm the data of {primary.address}", command, loses, REJOIN)]
    guarded = [primary.address] if primary.status.guard else []
    if "gossamer_version" in holder.fields:
        guarded.append(holder.address)

    def switching(text: str, value: str, loses: str = "") -> list[Step]:
        commands = (cli_command(each, "CONFIG", "SET", "safe-start-guard", value) for each in guarded)
        return [Step(f"{text} the sync of {holder.address}", command, loses, REJOIN) for command in commands]

    return [
        *switching("Turn the guard off for", "no", loses),
        await_sync_step(holder),
        *switching("Turn it on again after", "yes"),
    ]

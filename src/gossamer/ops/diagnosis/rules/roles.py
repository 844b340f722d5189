"""The rules for who accepts writes: no primary or several, a primary that refuses them, and clients at a replica."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from gossamer.base.limits import REPLICA_SOFT_BYTES
from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.commands import cli_command, tool_command
from gossamer.ops.common.replication import HEARD_WITHIN_S
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import AwaitSync, Condition, RunDoctor, Task
from gossamer.ops.diagnosis.best_copy import is_member, lacks_most_keys, may_have_keys, was_replica
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.outages import unlinked_since
from gossamer.ops.diagnosis.recovery.role_steps import (
    bring_back_steps,
    demotion_steps,
    point_clients_step,
    relink_steps,
    restore_step,
    save_steps,
)
from gossamer.ops.diagnosis.rule import sample_rule, system_rule
from gossamer.ops.diagnosis.rules.replica_links import STALL_MIN_S
from gossamer.ops.diagnosis.server_view import of_application
from gossamer.ops.diagnosis.steps import SAVE, Step
from gossamer.ops.diagnosis.system_view import SystemWindow, listed
from gossamer.ops.diagnosis.window import WINDOW_S, Window
from gossamer.ops.sampling.client_list import Client, clients_of
from gossamer.ops.sampling.replication_settings import settings_of
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, NodeSample

WRITABLE_REPLICA: Final = Kind(
    "writable-replica", "A replica with `replica-read-only no` has writes that its primary lacks."
)

RETURNED_S: Final = 600  # for this long after its start, a second primary may be an accident
LONG_WAIT_S: Final = 3
USUAL_START_S: Final = 10  # longer than the default safe-start-delay
CHANGES: Final = "rdb_changes_since_last_save"
CHANGE_MIN_BYTES: Final = 7  # in the replication stream: one more argument of one byte
GUARD_TITLES: Final = {
    "outdated": "The primary has less data than a replica, and refuses writes",
    "conflict": "A replica may have data that the primary lacks, and is not synchronized",
    "waiting": "The primary accepts no writes until its replicas have reported",
}


def takes_writes(node: NodeSample) -> bool:
    status = node.status
    refuses = status.is_loading or status.quorum.is_unavailable or status.guard_refuses_writes
    return (
        node.role == PRIMARY
        and bool(node.fields)
        and not refuses
        and node.info.get("cluster_state") != "fail"
    )


def writable_servers(shard: Sequence[NodeSample]) -> list[NodeSample]:
    """The servers of a shard that take writes, except an empty one that is being added to a group."""
    found = list(filter(takes_writes, shard))
    if any(node.status.quorum.is_self_electing for node in found):
        return [node for node in found if node.status.quorum.is_self_electing or may_have_keys(node)]
    return found


@system_rule(rank=720)
def two_primaries(system: SystemWindow) -> Iterator[Finding]:
    for number, shard in system.shards.items():
        found, place = writable_servers(shard), Place(system.name, shard=number)
        if len(found) < 2 or system.kind == "single":
            continue
        if finding := abandoned_primary(system, found, place):
            yield finding
        elif system.is_switching(number) and (system.kind != "replication" or system.has_new_role(number)):
            yield running_failover(system, found, place)
        else:
            yield rival_primaries(system, found, place)


def running_failover(system: SystemWindow, primaries: Sequence[NodeSample], place: Place) -> Finding:
    why = f"Until it ends, both {' and '.join(node.address for node in primaries)} are primaries."
    if former := next((node for node in primaries if takes_lost_writes(system, node, primaries)), None):
        why += (
            f" Clients still write to {former.address}, which loses those writes."
            " `gossamer failover` pauses the writes first."
        )
    steps = [Step("Wait half a minute", Task("wait"))]
    return Finding(
        NOTICE, kinds.TWO_PRIMARIES, place, "A failover is running", why, steps=steps, variant="failover"
    )


def takes_lost_writes(system: SystemWindow, node: NodeSample, primaries: Sequence[NodeSample]) -> bool:
    """Whether Sentinels have replaced a primary, and it has changed keys since we first saw its successor."""
    own = system.window.answers_of(node)
    for other in primaries if system.kind == "sentinel" else ():
        if other is not node and other.fields.get("master_replid2") == node.status.replication_id:
            since = min(each.at for each in system.window.answers_of(other) if each.role == PRIMARY)
            first = next((each for each in own if each.at >= since), node)
            if node.growth_since(first, CHANGES):
                return True
    return False


def rival_primaries(system: SystemWindow, primaries: Sequence[NodeSample], place: Place) -> Finding:
    """Several primaries. The one that most Sentinels name stays, or else one that has the keys and the replicas."""
    named = [view.primary.address for view in system.sentinel_views]
    complete = [node for node in primaries if not any(lacks_most_keys(node, other) for other in primaries)]
    kept = max(
        primaries,
        key=lambda node: (named.count(node.address), node in complete, node.status.connected_replicas),
    )
    return Finding(
        CRITICAL,
        kinds.TWO_PRIMARIES,
        place,
        "Several servers claim to be the primary",
        f"{' and '.join(node.address for node in primaries)} take writes that the other does not have. "
        "What is written to the one that becomes a replica again is lost.",
        steps=demotion_steps([node for node in primaries if node is not kept], kept),
    )


def abandoned_primary(system: SystemWindow, primaries: Sequence[NodeSample], place: Place) -> Finding | None:
    """A primary that clients still write to, and that the Sentinels have replaced but cannot demote."""
    watched = [each for view in system.sentinel_views for each in (view.primary, *view.replicas)]
    reached = {each.address for each in watched if not each.is_down}
    silent_s = {each.address: each.silent_s for each in watched if each.address not in reached}
    kept = next((node for node in primaries if node.address in reached), None)
    for node in primaries:
        if kept and node.address in silent_s and (changes := system.window.growth(node, CHANGES)):
            return Finding(
                CRITICAL,
                kinds.TWO_PRIMARIES,
                place,
                "Clients write to a primary that was replaced",
                f"The Sentinels do not reach {node.address}, and have promoted {kept.address}. The former has just "
                f"made {number_of(changes, 'change')}. Once they reach it again, it loses all since it was cut off. "
                "min-replicas-to-write 1 limits such a loss.",
                since=system.now - silent_s[node.address],
                who=system.senders(node, of_application(system.window.counted(node, "cmdstat_", "calls"))),
                steps=demotion_steps([node], kept),
                is_lower_bound=True,
                variant="replaced",
            )
    return None


@sample_rule(rank=830)
def split_histories(window: Window) -> Iterator[Finding]:
    """Two targets that were one system, and are both written to. The split may be intended."""
    written = [node for node in window.latest.nodes if takes_writes(node) and window.growth(node, CHANGES)]
    by_history = {node.status.replication_id: node for node in written}
    for node in written:
        former = by_history.get(node.status.promoted_from or "")
        if former is not None and former.system != node.system:
            yield Finding(
                WARNING,
                kinds.TWO_PRIMARIES,
                Place.of(node),
                "A promoted replica and its former primary both take writes",
                f"{node.address} was a replica of {former.address}. Each now has writes that the other lacks.",
                steps=[leave_separate_step(node, former), *demotion_steps([former], node)],
                variant="split",
            )


@sample_rule(rank=840)
def returned_primaries(window: Window) -> Iterator[Finding]:
    """A target that has just started from a snapshot of the time before another one was promoted."""
    plain = {each.name for each in window.latest.systems if each.kind in ("single", "replication")}
    nodes = [each for each in window.latest.nodes if each.system in plain and each.status.promoted_from]
    promoted = {node.status.promoted_from: node for node in filter(takes_writes, nodes) if was_replica(node)}
    for node in filter(takes_writes, nodes):
        kept = promoted.get(node.status.promoted_from)
        if kept is not None and kept.system != node.system and not was_replica(node) and not is_member(node):
            yield from returned_primary(node, kept)


def leave_separate_step(node: NodeSample, other: NodeSample) -> Step:
    text = f"If {node.address} is meant to be a separate copy"
    separate = Condition("separate", text, (node.address, other.address))
    return Step("Leave this plan", RunDoctor(), phase=SAVE, condition=separate)


def returned_primary(node: NodeSample, kept: NodeSample) -> Iterator[Finding]:
    uptime_s = node.number("uptime_in_seconds")
    if uptime_s is None or uptime_s >= RETURNED_S:
        return
    yield Finding(
        WARNING,
        kinds.TWO_PRIMARIES,
        Place.of(node),
        "A server has come back as a second primary",
        f"It has started with data from before the promotion of {kept.address}. Both accept writes.",
        since=node.at - uptime_s,
        steps=[
            leave_separate_step(node, kept),
            point_clients_step(kept, SAVE),
            *save_steps(node),
            *relink_steps(node, kept),
        ],
        variant="returned",
    )


@system_rule(rank=710)
def no_primary(system: SystemWindow) -> Iterator[Finding]:
    """Servers that form a loop: each replicates another one that answers."""
    servers = system.servers
    if not servers or system.kind == "cluster" or any(node.role == PRIMARY for node in system.nodes.values()):
        return
    if any(node.status.quorum.is_self_electing or system.has_new_role(node.shard) for node in servers):
        return
    upstreams = {node.address: str(node.status.primary) for node in servers}
    if not all(upstream in upstreams for upstream in upstreams.values()):
        return
    in_loop = set(upstreams)
    for _ in servers:
        in_loop = {upstreams[address] for address in in_loop}
    loop = listed(f"{address} replicates {upstreams[address]}" for address in sorted(in_loop))
    yield Finding(
        CRITICAL,
        kinds.NO_PRIMARY,
        Place(system.name),
        "No server is the primary",
        f"{loop}. All writes are refused.{system.errors_sentence(servers, 'READONLY')}",
        max(map(unlinked_since, servers)),
        explains=("READONLY", "MASTERDOWN", "NOMASTERLINK"),
        leads_to=(
            kinds.CUT_OFF,
            kinds.READONLY,
            kinds.SENTINEL_PRIMARY,
            kinds.SENTINEL_DOWN,
            kinds.NO_CANDIDATE,
        ),
    )


@system_rule(rank=770)
def stuck_failovers(system: SystemWindow) -> Iterator[Finding]:
    """A FAILOVER command that makes no progress."""
    for node in system.servers:
        if not node.status.is_handing_over:
            continue
        state, answers = node.fields["master_failover_state"], system.recent(node)
        stages = {
            (each.info.get("master_failover_state"), each.info.get("cmdstat_failover")) for each in answers
        }
        if len(stages) > 1 or node.at - answers[0].at < STALL_MIN_S:
            continue
        stalled = stalled_replicas(answers[0], node)
        if state == "waiting-for-sync" and node.status.entries and not stalled:
            continue
        yield Finding(
            CRITICAL,
            kinds.FAILOVER_STUCK,
            Place.of(node),
            "A FAILOVER is stuck, and all writes wait",
            f"It is in the state {state}, and waits for {listed(stalled) or node.status.primary or 'a replica'}.",
            who="FAILOVER",
            steps=[Step("Cancel it", cli_command(node.address, "FAILOVER", "ABORT"))],
        )


def stalled_replicas(before: NodeSample, primary: NodeSample) -> list[str]:
    """The replicas that are behind a primary, and have not advanced since its earlier answer."""
    earlier = before.status.entries
    return [
        str(address)
        for address, entry in primary.status.entries.items()
        if address in earlier and earlier[address].get("offset") == entry.get("offset")
        if entry.number("offset") != primary.status.known_offset
    ]


def far_behind_replicas(primary: NodeSample) -> dict[str, int]:
    """The bytes that each online replica lacks, if Gossamer may not count it for that reason."""
    offset = primary.status.known_offset
    if offset is None or "gossamer_version" not in primary.info:
        return {}
    lags = {
        str(address): offset - acknowledged
        for address, entry in primary.status.entries.items()
        if entry.get("state") == "online" and (acknowledged := entry.number("offset")) is not None
    }
    return {address: lag for address, lag in lags.items() if lag >= REPLICA_SOFT_BYTES}


def missing_replicas(system: SystemWindow, primary: NodeSample, lag_max_s: int) -> str:
    """Sentences, each after a space, about the replicas that do not count."""
    states = {
        node.address: "does not answer" if not node.fields else "is not connected"
        for node in system.shards[primary.shard]
        if node is not primary and not node.status.is_linked
    }
    behind = far_behind_replicas(primary)
    for address, entry in primary.status.entries.items():
        if entry.get("state") != "online":
            states[str(address)] = "is still loading the data"
        elif (lag_s := entry.number("lag") or 0) > lag_max_s:
            states[str(address)] = f"has not acknowledged for {lag_s} s"
        elif str(address) in behind:
            states[str(address)] = f"is {size_text(behind[str(address)])} behind"
        else:
            states.pop(str(address), None)
    return f" {listed((f'{address} {state}' for address, state in states.items()), '; ')}." if states else ""


@system_rule(rank=780)
def too_few_replicas(system: SystemWindow) -> Iterator[Finding]:
    """`min-replicas-to-write` is not met."""
    for node in system.servers:
        good = node.info.number("min_slaves_good_slaves")
        if node.role != PRIMARY or good is None or not takes_writes(node):
            continue
        needed = settings_of(node).number("min-replicas-to-write")
        if needed:
            is_unmet = good < needed
        else:  # the errors may be from before the replicas came back
            has_returned = system.has_changed(node, "min_slaves_good_slaves")
            is_unmet = good < 1 or (system.errors(node, "NOREPLICAS") > 0 and not has_returned)
        if is_unmet:
            yield refused_writes(system, node, good, needed)


def refused_writes(system: SystemWindow, node: NodeSample, good: int, needed: int | None) -> Finding:
    lag_max_s = settings_of(node).number("min-replicas-max-lag")
    lags = [entry.number("lag") or 0 for entry in node.status.entries.values()]
    late_since = [node.at - (lag_s - lag_max_s) for lag_s in lags if lag_max_s and lag_s > lag_max_s]
    lost_since = [unlinked_since(each) for each in system.shards[node.shard]]
    without_replicas = Step(
        "Accept writes without them",
        cli_command(node.address, "CONFIG", "SET", "min-replicas-to-write", good),
        loses="those writes if the primary fails",
        is_alternative=True,
    )
    behind = far_behind_replicas(node)
    steps = [Step(f"Wait until {address} has caught up", AwaitSync(address)) for address in behind]
    if good + len(behind) < (needed or good + 1):
        steps += bring_back_steps(node)
    return Finding(
        NOTICE if system.has_new_role(node.shard) else CRITICAL,
        kinds.MIN_REPLICAS,
        Place.of(node),
        "The primary refuses all writes, because it has too few replicas",
        f"min-replicas-to-write is {needed or 'not met'}, "
        f"and {number_of(good, 'replica counts', 'replicas count')}."
        f"{missing_replicas(system, node, lag_max_s or 10)}{system.errors_sentence([node], 'NOREPLICAS')}",
        since=max([*lost_since, *late_since], default=0.0),
        steps=[*steps, without_replicas],
        explains=("NOREPLICAS",),
        leads_to=(kinds.DOWN,),
    )


@system_rule(rank=790)
def futile_waits(system: SystemWindow) -> Iterator[Finding]:
    """Clients that wait for more replicas than acknowledge."""
    for node in system.servers:
        if node.role != PRIMARY or node.status.quorum.state:
            continue
        waiting = waiting_clients(node)
        heard = sum(map(node.status.hears_from, node.status.entries))
        if not has_futile_waits(system, node, waiting, heard) or system.has_new_role(node.shard):
            continue
        lower = Step(
            "Lower the number that WAIT asks for", Task("lower-wait", node.address), is_alternative=True
        )
        yield Finding(
            WARNING,
            kinds.WAIT,
            Place.of(node),
            "WAIT asks for more replicas than acknowledge the writes",
            f"{heard} of {number_of(len(node.status.entries), 'connected replica')} "
            f"{'acknowledges' if heard == 1 else 'acknowledge'}."
            f"{missing_replicas(system, node, HEARD_WITHIN_S)} Each WAIT lasts until its timeout.",
            who=f"WAIT from {waiting[0].label}" if waiting else system.senders(node, ["wait"]),
            steps=[*bring_back_steps(node), lower],
            leads_to=(kinds.DOWN,),
        )


def waiting_clients(node: NodeSample) -> Sequence[Client]:
    """The clients that are in WAIT, if the list of clients is recent."""
    if not node.number("blocked_clients"):
        return ()
    clients = clients_of(node)
    return clients.waiting if node.at - clients.at <= WINDOW_S else ()


def has_futile_waits(system: SystemWindow, node: NodeSample, waiting: Sequence[Client], heard: int) -> bool:
    """Whether a WAIT has lasted long, or new ones cannot succeed. `heard` counts the replicas that acknowledge."""
    if waiting and waiting[0].idle_s >= LONG_WAIT_S:
        return True
    if not system.calls(node, "wait"):
        return False
    is_alone = not heard and not node.status.stream_readers
    return is_alone or (bool(waiting) and system.lasts(node, waits_in_vain))


def waits_in_vain(answer: NodeSample) -> bool:
    """Whether a client is in WAIT although every replica has acknowledged everything."""
    offsets = {entry.number("offset") for entry in answer.status.entries.values()}
    return bool(clients_of(answer).waiting) and offsets <= {answer.status.known_offset}


@system_rule(rank=800)
def replica_clients(system: SystemWindow) -> Iterator[Finding]:
    """Clients that write to a replica, whether it refuses that or not."""
    for node in system.servers:
        if node.role == REPLICA:
            yield from filter(None, (refusing_replica(system, node), writable_replica(system, node)))


def refusing_replica(system: SystemWindow, node: NodeSample) -> Finding | None:
    code = "READONLY" if system.errors(node, "READONLY") else "REDIRECT"
    severity, least = (CRITICAL, 2) if code == "READONLY" else (WARNING, 10)
    if system.errors(node, code) < least:
        return None
    # Clients follow a failover with a delay, so its errors stay in the window for longer than the change of role.
    counts = {each.fields.get(f"errorstat_{code}") for each in system.recent(node)}
    is_passing = len(counts) == 1 or system.is_switching(node.shard)
    primary = system.primary_of(node)
    steps = [point_clients_step(primary)]
    if primary is not None and node.status.is_in_sync and not is_passing:  # that would undo the failover
        command = tool_command("failover", primary.address, "--to", node.address)
        steps.append(Step(f"Have it hand over to {node.address}", command, is_alternative=True))
    return Finding(
        NOTICE if is_passing else severity,
        kinds.READONLY,
        Place.of(node),
        "Clients write to a replica",
        f"It replicates {node.status.primary}.{system.errors_sentence([node], code)}",
        who=system.senders(node, system.refused_commands(node)),
        steps=steps,
        explains=(code,),
    )


def writable_replica(system: SystemWindow, node: NodeSample) -> Finding | None:
    if node.info.get("slave_read_only") != "0" or not (evidence := own_writes(system, node)):
        return None
    primary = system.primary_of(node)
    refuse = Step(
        "Refuse such writes", cli_command(node.address, "CONFIG", "SET", "replica-read-only", "yes")
    )
    steps = [point_clients_step(primary, SAVE), *save_steps(node), refuse]
    if primary is not None:
        steps.append(restore_step(node, primary))
    return Finding(
        WARNING,
        WRITABLE_REPLICA,
        Place.of(node),
        "A replica takes writes that its primary does not have",
        f"replica-read-only is no, and {evidence}. The next full synchronization or failover loses them.",
        steps=steps,
    )


def own_writes(system: SystemWindow, node: NodeSample) -> str:
    """The evidence that clients have written to a replica; empty if there is none."""
    upstream = system.upstream_of(node)
    if upstream is None or not system.lasts(node, lambda each: each.status.is_linked):
        return ""
    ours, theirs = system.window.answers_of(node), system.window.answers_of(upstream)
    if len(ours) != len(theirs) or system.has_new_role(node.shard):
        return ""
    first_gap, last_gap = changes_between(ours[0], theirs[0]), changes_between(ours[-1], theirs[-1])
    own, sent = (system.window.growth(each, CHANGES) for each in (node, upstream))
    has_saved = any(system.has_changed(each, "rdb_last_save_time") for each in (node, upstream))
    if own and sent is not None and not has_saved and own > 2 * sent + first_gap + last_gap:
        return f"it has just made {number_of(own, 'change')}, and its primary {sent:.0f}"
    keys, expected = node.info.known_key_count(), upstream.info.known_key_count()
    if keys is not None and expected is not None and keys > expected + last_gap:
        return f"it has {number_of(keys, 'key')}, and its primary {expected}"
    return ""


def changes_between(one: NodeSample, other: NodeSample) -> float:
    """How many changes fit between the places in the replication stream at which two servers have answered."""
    return abs((one.status.known_offset or 0) - (other.status.known_offset or 0)) / CHANGE_MIN_BYTES


@system_rule(rank=730)
def guarded_primaries(system: SystemWindow) -> Iterator[Finding]:
    """A primary on which `safe-start-guard` has stopped writes or replication."""
    for node in system.servers:
        if (state := node.status.guard) not in GUARD_TITLES:
            continue
        severity, why = CRITICAL, f"safe-start-guard is in the state {state}."
        if state == "waiting":
            uptime_s = node.number("uptime_in_seconds")
            if uptime_s is not None and uptime_s < USUAL_START_S:
                severity = NOTICE
            if reason := node.fields.get("safe_start_reason"):
                why = f"The server reports: {reason}."
        yield Finding(
            severity,
            kinds.GUARDED,
            Place.of(node),
            GUARD_TITLES[state],
            why,
            explains=("GUARDED", "NOREPLICAS", "LOADING"),
            leads_to=(kinds.CLUSTER_DOWN, kinds.GUARDED, kinds.SYNC_REFUSED),
            variant=state,
        )

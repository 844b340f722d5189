"""The rules for who accepts writes: no primary or several, a primary that refuses them, and clients at a replica."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.commands import cli_command, tool_command
from gossamer.ops.common.replication import HEARD_WITHIN_S
from gossamer.ops.diagnosis.best_copy import (
    is_member,
    lacks_most_keys,
    may_have_keys,
    was_replica,
)
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.outages import unlinked_since
from gossamer.ops.diagnosis.recovery.role_steps import (
    bring_back_step,
    demotion_steps,
    relink_steps,
    restore_step,
    save_steps,
)
from gossamer.ops.diagnosis.rule import sample_rule, system_rule
from gossamer.ops.diagnosis.rules.replica_links import (
    GUARDED,
    STALL_MIN_S,
)
from gossamer.ops.diagnosis.server_view import of_application
from gossamer.ops.diagnosis.steps import PREVENT, SAVE, Step
from gossamer.ops.diagnosis.system_view import SystemWindow, listed
from gossamer.ops.diagnosis.window import WINDOW_S, Window
from gossamer.ops.sampling.client_list import clients_of
from gossamer.ops.sampling.replication_settings import settings_of
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, NodeSample

NO_PRIMARY: Final = Kind("no-primary", "The servers replicate each other in a loop.")
TWO_PRIMARIES: Final = Kind(
    "two-primaries",
    "Two servers of one shard accept writes. Without Sentinels or a cluster, this is found only if you name both.",
)
FAILOVER_STUCK: Final = Kind("failover-stuck", "A `FAILOVER` command makes no progress, so writes wait.")
MIN_REPLICAS: Final = Kind("min-replicas", "`min-replicas-to-write` is not met, so writes get `NOREPLICAS`.")
WAIT: Final = Kind("wait", "Clients call `WAIT` for more replicas than acknowledge.")
READONLY: Final = Kind("readonly", "Clients write to a replica, and get `READONLY`.")
WRITABLE_REPLICA: Final = Kind(
    "writable-replica", "A replica with `replica-read-only no` has writes that its primary lacks."
)

RETURNED_S: Final = 600  # for this long after its start, a second primary may be an accident
LONG_WAIT_S: Final = 3
USUAL_START_S: Final = 10  # longer than the default safe-start-delay
CHANGES: Final = "rdb_changes_since_last_save"
CHANGE_MIN_BYTES: Final = 7  # in the replication stream: one more argument of one byte


def takes_writes(node: NodeSample) -> bool:
    status = node.status
    refuses = status.is_loading or status.quorum.is_unavailable or status.guard_refuses_writes
    return (
        node.role == PRIMARY
        and bool(node.fields)
        and not refuses
        and node.info.get("cluster_state") != "fail"
    )


@system_rule(rank=720)
def two_primaries(system: SystemWindow) -> Iterator[Finding]:
    named = [view.primary.address for view in system.sentinel_views]
    for number, shard in system.shards.items():
        found = list(filter(takes_writes, shard))
        if any(
            node.status.quorum.is_self_electing for node in found
        ):  # an empty server is being added to the group
            found = [node for node in found if node.status.quorum.is_self_electing or may_have_keys(node)]
        if len(found) < 2 or system.kind == "single":
            continue
        where = Place(system.name, shard=number)
        addresses = " and ".join(node.address for node in found)
        if alert := abandoned(system, found, where):
            yield alert
            continue
        if system.is_switching(number) and (system.kind != "replication" or system.has_new_role(number)):
            why, steps = f"Until it ends, both {addresses} are primaries.", [Step("Wait half a minute")]
            if system.kind == "sentinel":
                why += " What clients still write to the former one is lost."
                steps.append(
                    Step("Next time use gossamer failover, which pauses the writes first", phase=PREVENT)
                )
            yield Finding(NOTICE, TWO_PRIMARIES, where, "A failover is running", why, steps=tuple(steps))
            continue
        complete = [node for node in found if not any(lacks_most_keys(node, other) for other in found)]
        kept = max(
            found,
            key=lambda node: (named.count(node.address), node in complete, node.status.connected_replicas),
        )
        yield Finding(
            CRITICAL, TWO_PRIMARIES, where, "Several servers claim to be the primary",
            f"{addresses} take writes that the other does not have. "
            "What is written to the one that becomes a replica again is lost.",
            steps=demotion_steps([node for node in found if node is not kept], kept),
        )  # fmt: skip


def abandoned(system: SystemWindow, primaries: Sequence[NodeSample], where: Place) -> Finding | None:
    """A primary that clients still write to, and that the Sentinels have replaced but cannot demote."""
    watched = [each for view in system.sentinel_views for each in (view.primary, *view.replicas)]
    reached = {each.address for each in watched if not each.is_down}
    silent_s = {each.address: each.silent_s for each in watched if each.address not in reached}
    kept = next((node for node in primaries if node.address in reached), None)
    for node in primaries:
        if kept and node.address in silent_s and (changes := system.window.growth(node, CHANGES)):
            return Finding(
                CRITICAL, TWO_PRIMARIES, where, "Clients write to a primary that was replaced",
                f"The Sentinels do not reach {node.address}, and have promoted {kept.address}. The former has just "
                f"made {number_of(changes, 'change')}. Once they reach it again, it loses all since it was cut off. "
                "min-replicas-to-write 1 limits such a loss.",
                system.now - silent_s[node.address],
                who=system.senders(node, of_application(system.window.counted(node, "cmdstat_", "calls"))),
                steps=demotion_steps([node], kept), is_lower_bound=True,
            )  # fmt: skip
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
                WARNING, TWO_PRIMARIES, Place.of(node), "A promoted replica and its former primary both take writes",
                f"{node.address} was a replica of {former.address}. Each now has writes that the other lacks.",
                steps=demotion_steps([former], node),
            )  # fmt: skip


@sample_rule(rank=840)
def returned_primaries(window: Window) -> Iterator[Finding]:
    """A target that has just started from a snapshot of the time before another one was promoted."""
    plain = {each.name for each in window.latest.systems if each.kind in ("single", "replication")}
    nodes = [each for each in window.latest.nodes if each.system in plain and each.status.promoted_from]
    promoted = {node.status.promoted_from: node for node in filter(takes_writes, nodes) if was_replica(node)}
    for node in filter(takes_writes, nodes):
        kept, uptime_s = promoted.get(node.status.promoted_from), node.number("uptime_in_seconds")
        if kept is None or kept.system == node.system or was_replica(node) or is_member(node):
            continue
        if uptime_s is not None and uptime_s < RETURNED_S:
            steps = (
                Step(f"If {node.address} is meant to be a separate copy, skip these steps", phase=SAVE),
                Step(f"Point the clients at {kept.address}", phase=SAVE), *save_steps(node), *relink_steps(node, kept),
            )  # fmt: skip
            yield Finding(
                WARNING, TWO_PRIMARIES, Place.of(node), "A server has come back as a second primary",
                f"It has started with data from before the promotion of {kept.address}. Both accept writes.",
                node.at - uptime_s, steps=steps,
            )  # fmt: skip


@system_rule(rank=710)
def no_primary(system: SystemWindow) -> Iterator[Finding]:
    """Every server replicates another one that answers, so they form a loop."""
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
        CRITICAL, NO_PRIMARY, Place(system.name), "No server is the primary",
        f"{loop}. All writes are refused.{system.suffering(servers, 'READONLY')}",
        max(map(unlinked_since, servers)),
        explains=("READONLY", "MASTERDOWN", "NOMASTERLINK"),
        leads_to=("cut-off", "readonly", "sentinel-primary", "sentinel-down", "no-candidate"),
    )  # fmt: skip


@system_rule(rank=770)
def handover(system: SystemWindow) -> Iterator[Finding]:
    """A FAILOVER command that makes no progress."""
    for node in system.servers:
        if not node.status.is_handing_over:
            continue
        state, answers = node.fields["master_failover_state"], system.recent(node)
        steps = {
            (each.info.get("master_failover_state"), each.info.get("cmdstat_failover")) for each in answers
        }
        if len(steps) > 1:
            continue
        before = answers[0].status.entries
        waited_for = [
            address
            for address, entry in node.status.entries.items()
            if address in before and before[address].get("offset") == entry.get("offset")
            if entry.number("offset") != node.status.known_offset
        ]
        is_advancing = state == "waiting-for-sync" and not waited_for and node.status.entries
        if node.at - answers[0].at >= STALL_MIN_S and not is_advancing:
            awaited = listed(waited_for) or node.status.primary or "a replica"
            yield Finding(
                CRITICAL, FAILOVER_STUCK, Place.of(node), "A FAILOVER is stuck, and all writes wait",
                f"It is in the state {state}, and waits for {awaited}.", who="FAILOVER",
                steps=(Step("Cancel it", cli_command(node.address, "FAILOVER", "ABORT")),),
            )  # fmt: skip


def missing_replicas(system: SystemWindow, primary: NodeSample, lag_max_s: int) -> str:
    """Sentences, each after a space, about the replicas that do not count."""
    states = {
        node.address: "does not answer" if not node.fields else "is not connected"
        for node in system.shards[primary.shard]
        if node is not primary and not node.status.is_linked
    }
    for address, entry in primary.status.entries.items():
        if entry.get("state") != "online":
            states[str(address)] = "is still loading the data"
        elif (lag_s := entry.number("lag") or 0) > lag_max_s:
            states[str(address)] = f"has not acknowledged for {lag_s} s"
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
        settings, suffering = settings_of(node), system.suffering([node], "NOREPLICAS")
        needed, lag_max_s = settings.number("min-replicas-to-write"), settings.number("min-replicas-max-lag")
        # The errors may be from before the replicas came back.
        has_returned = system.has_changed(node, "min_slaves_good_slaves")
        if good >= (needed or 1) and (needed or not suffering or has_returned):
            continue
        lags = [entry.number("lag") or 0 for entry in node.status.entries.values()]
        late_s = [lag_s - lag_max_s for lag_s in lags if lag_max_s and lag_s > lag_max_s]
        lost = [since for each in system.shards[node.shard] if (since := unlinked_since(each))]
        without_replicas = Step(
            "Accept writes without them", cli_command(node.address, "CONFIG", "SET", "min-replicas-to-write", good),
            "those writes if the primary fails", is_alternative=True,
        )  # fmt: skip
        yield Finding(
            NOTICE if system.has_new_role(node.shard) else CRITICAL, MIN_REPLICAS, Place.of(node),
            "The primary refuses all writes, because it has too few replicas",
            f"min-replicas-to-write is {needed or 'not met'}, "
            f"and {number_of(good, 'replica is', 'replicas are')} online and within "
            f"min-replicas-max-lag.{missing_replicas(system, node, lag_max_s or 10)}{suffering}",
            max([*lost, *(node.at - each for each in late_s)], default=0.0),
            steps=(bring_back_step(node), without_replicas), explains=("NOREPLICAS",), leads_to=("down",),
        )  # fmt: skip


@system_rule(rank=790)
def waits(system: SystemWindow) -> Iterator[Finding]:
    """Clients that wait for more replicas than acknowledge."""
    for node in system.servers:
        if node.role != PRIMARY or node.status.quorum.state:
            continue
        if not node.number("blocked_clients") and not system.calls(node, "wait"):
            continue
        clients = clients_of(node)
        waiting = (
            clients.waiting if node.number("blocked_clients") and node.at - clients.at <= WINDOW_S else ()
        )
        heard = sum(map(node.status.hears_from, node.status.entries))
        is_long = bool(waiting) and waiting[0].idle_s >= LONG_WAIT_S
        is_alone = system.calls(node, "wait") and not heard and not node.status.stream_readers
        is_in_vain = waiting and system.calls(node, "wait") and system.lasts(node, waits_in_vain)
        if (is_long or is_alone or is_in_vain) and not system.has_new_role(node.shard):
            yield Finding(
                WARNING, WAIT, Place.of(node), "WAIT asks for more replicas than acknowledge the writes",
                f"{heard} of {number_of(len(node.status.entries), 'connected replica')} "
                f"{'acknowledges' if heard == 1 else 'acknowledge'}."
                f"{missing_replicas(system, node, HEARD_WITHIN_S)} Each WAIT lasts until its timeout.",
                who=f"WAIT from {waiting[0].label}" if waiting else system.senders(node, ["wait"]),
                steps=(bring_back_step(node), Step("Lower the number that WAIT asks for", is_alternative=True)),
                leads_to=("down",),
            )  # fmt: skip


def waits_in_vain(answer: NodeSample) -> bool:
    """Whether a client is in WAIT although every replica has acknowledged everything."""
    offsets = {entry.number("offset") for entry in answer.status.entries.values()}
    return bool(clients_of(answer).waiting) and offsets <= {answer.status.known_offset}


@system_rule(rank=800)
def replica_clients(system: SystemWindow) -> Iterator[Finding]:
    for node in system.servers:
        if node.role != REPLICA:
            continue
        primary = system.primary_of(node)
        place = f"{primary.address}, the primary" if primary else "the primary"
        code = "READONLY" if system.errors(node, "READONLY") else "REDIRECT"
        if (count := system.errors(node, code)) > 1 and (code == "READONLY" or count >= 10):
            severity = CRITICAL if code == "READONLY" else WARNING
            steps = [Step(f"Point the clients at {place}, and have them reconnect")]
            if primary is not None and node.status.is_in_sync:
                command = tool_command("failover", primary.address, "--to", node.address)
                steps.append(Step(f"Have it hand over to {node.address}", command, is_alternative=True))
            yield Finding(
                NOTICE if system.has_new_role(node.shard) else severity, READONLY, Place.of(node),
                "Clients write to a replica", f"It replicates {node.status.primary}.{system.suffering([node], code)}",
                who=system.senders(node, system.refused_commands(node)), steps=tuple(steps), explains=(code,),
            )  # fmt: skip
        if node.info.get("slave_read_only") == "0" and (evidence := own_writes(system, node)):
            yield Finding(
                WARNING, WRITABLE_REPLICA, Place.of(node), "A replica takes writes that its primary does not have",
                f"replica-read-only is no, and {evidence}. The next full synchronization or failover loses them.",
                steps=(
                    Step(f"Point the clients at {place}", phase=SAVE), *save_steps(node),
                    Step("Refuse such writes", cli_command(node.address, "CONFIG", "SET", "replica-read-only", "yes")),
                    *([restore_step(node, primary)] if primary else []),
                ),
            )  # fmt: skip


def own_writes(system: SystemWindow, node: NodeSample) -> str:
    """The evidence that clients have written to a replica; empty if there is none."""
    upstream = system.upstream_of(node)
    if upstream is None or not system.lasts(node, lambda each: each.status.is_linked):
        return ""
    ours, theirs = system.window.answers_of(node), system.window.answers_of(upstream)
    if len(ours) != len(theirs) or system.has_new_role(node.shard):
        return ""
    # The two were asked at different places in the stream.
    apart = [
        abs((a.status.known_offset or 0) - (b.status.known_offset or 0))
        for a, b in zip(ours, theirs, strict=True)
    ]
    own, sent = (system.window.growth(each, CHANGES) for each in (node, upstream))
    has_saved = any(system.has_changed(each, "rdb_last_save_time") for each in (node, upstream))
    if (
        own
        and sent is not None
        and not has_saved
        and own > 2 * sent + (apart[0] + apart[-1]) / CHANGE_MIN_BYTES
    ):
        return f"it has just made {number_of(own, 'change')}, and its primary {sent:.0f}"
    keys, expected = node.info.known_key_count(), upstream.info.known_key_count()
    if keys is not None and expected is not None and keys > expected + apart[-1] / CHANGE_MIN_BYTES:
        return f"it has {number_of(keys, 'key')}, and its primary {expected}"
    return ""


@system_rule(rank=730)
def guarded(system: SystemWindow) -> Iterator[Finding]:
    """A primary on which `safe-start-guard` has stopped writes or replication."""
    for node in system.servers:
        state = node.status.guard
        if state == "outdated":
            severity, text = CRITICAL, "The primary has less data than a replica, and refuses writes"
        elif state == "conflict":
            severity, text = (
                CRITICAL,
                "A replica may have data that the primary lacks, and is not synchronized",
            )
        elif state == "waiting":
            uptime_s = node.number("uptime_in_seconds")
            severity = NOTICE if uptime_s is not None and uptime_s < USUAL_START_S else CRITICAL
            text = "The primary accepts no writes until its replicas have reported"
        else:
            continue
        why = f"safe-start-guard is in the state {state}."
        if state == "waiting" and (reason := node.fields.get("safe_start_reason")):
            why = f"The server reports: {reason}."
        yield Finding(
            severity, GUARDED, Place.of(node), text, why,
            explains=("GUARDED", "NOREPLICAS", "LOADING"), leads_to=("cluster-down", "guarded", "sync-refused"),
        )  # fmt: skip

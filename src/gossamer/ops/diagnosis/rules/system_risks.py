"""The risks of replication and failover: in a primary's replicas, in Sentinels and in a cluster."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from gossamer.config.group import MEMBERS_MAX, MEMBERS_MIN
from gossamer.ops.admin.replication_login import PRIMARY_PASSWORD, USER_PASSWORD, StaleLogin, user_in
from gossamer.ops.cluster.view import ranges_text
from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.commands import cli_command, file_command, restore_command, tool_command
from gossamer.ops.common.reports import NO_SETTINGS
from gossamer.ops.data import mixed_releases
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.acl_users import listed_user
from gossamer.ops.diagnosis.actions import AddReplicas, Condition, Start, Task, Upgrade
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.risks import (
    entry_server,
    ignore_step,
    place_at,
    reported_settings,
    setting_steps,
    system_risk,
)
from gossamer.ops.diagnosis.rule import sample_rule
from gossamer.ops.diagnosis.rules.cluster_requests import OPEN_SLOTS, RESHARDING
from gossamer.ops.diagnosis.rules.clusters import is_moving_slots
from gossamer.ops.diagnosis.rules.host_risks import shared_hosts
from gossamer.ops.diagnosis.rules.replica_links import replication_user_step
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.system_view import SystemWindow, has_sentinel_clients
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, SENTINEL, NodeSample

SHORT_BACKLOG: Final = Kind(
    "short-backlog",
    "At the current rate of writes, the replication backlog does not outlast a short absence of a replica.",
)
NO_REPLICA: Final = Kind("no-replica", "A primary has no replica.")
ENCODINGS: Final = Kind(
    "encodings", "A primary can send [values that crash its replica](persistence.md#values-of-16378-bytes)."
)
NO_SENTINEL: Final = Kind(
    "no-sentinel",
    "A primary has replicas, but no automatic failover, or Sentinels that were not named to the tool.",
)
FEW_SENTINELS: Final = Kind("few-sentinels", "There are fewer than three Sentinels.")
CLOCK_SKEW: Final = Kind(
    "clock-skew",
    "Two servers' clocks differ, or clients use absolute times on a server whose clock is far from the "
    "tool's.",
)
NO_FAILOVER: Final = Kind(
    "no-failover",
    "The cluster has only [one or two shards](cluster.md#one-or-two-shards), and its nodes do not share a"
    " `cluster-voters` list.",
)

BACKLOG_MIN_S: Final = 60.0  # enough for a replica that restarts, or a network switch that reboots
BACKLOG_MAX_SHARE: Final = 0.25  # of maxmemory
SENTINELS_MIN: Final = 3
CLOCK_SKEW_S: Final = 1.0
NEW_SERVER: Final = "NEW_HOST:PORT"


@system_risk(rank=30)
def shard_risks(system: SystemWindow) -> Iterator[Finding]:
    # In a large cluster, the rule for migrations has not seen every node's view.
    are_slots_reported = any(
        each.kind in (OPEN_SLOTS, RESHARDING) and each.place.system == system.name
        for each in system.window.findings
    )
    for node in system.servers:
        if not are_slots_reported:
            yield from open_slots(system, node)
        if node.role == PRIMARY:
            yield from short_backlog(system, node)
            yield from replica_risks(system, node)


def open_slots(system: SystemWindow, node: NodeSample) -> Iterator[Finding]:
    slots = system.window.evidence.open_slots.get(node.address)
    if slots and not is_moving_slots(system):
        condition = Condition("no-reshard", "Unless a reshard is still running")
        yield Finding(
            WARNING,
            OPEN_SLOTS,
            Place.of(node),
            f"Open slots: {ranges_text(slots)}",
            "A slot migration is running or was interrupted; multi-key commands on these slots may fail.",
            steps=[Step("Close the slots", tool_command("cluster fix", node.address), condition=condition)],
        )


def short_backlog(system: SystemWindow, primary: NodeSample) -> Iterator[Finding]:
    """Check how long a replica may be absent before it needs a full synchronization.

    Only the present rate counts: an average since the start would include bulk loads and full synchronizations. Even
    that may be a burst, so this is a notice. `backlog` warns once a replica has really needed more.
    """
    rate = system.window.evidence.written_bytes.get(primary.address, 0.0)
    statuses = [each.status for each in system.shards[primary.shard] if each.role == REPLICA]
    kept = primary.status.kept_bytes_for(*statuses)
    if not primary.status.connected_replicas or not kept or rate * BACKLOG_MIN_S <= kept:
        return
    why = (
        f"It keeps {size_text(kept)}, and {size_text(rate)} are written a second: "
        "a replica that is away for longer copies everything again."
    )
    wanted = int(rate * BACKLOG_MIN_S * 5)
    limit = primary.number("maxmemory") or 0
    if limit and not primary.status.disk_bytes_for(*statuses):
        wanted = min(wanted, int(limit * BACKLOG_MAX_SHARE))
    if wanted < rate * BACKLOG_MIN_S:
        why += f" Its maxmemory ({size_text(limit)}) has no room for a sufficient backlog."
        steps = [
            Step("Write less", Task("write-less")),
            ignore_step(SHORT_BACKLOG, Condition("acceptable", "If that is acceptable")),
        ]
    else:
        text = f"Make the backlog last {round(wanted / rate / 60)} min"
        directive = primary.status.backlog_directive_for(*statuses)
        steps = setting_steps(system.window, system.name, text, directive, f"{wanted >> 20 or 1}mb")
    yield Finding(
        NOTICE, SHORT_BACKLOG, Place.of(primary), f"The backlog lasts {kept / rate:.0f} s", why, steps=steps
    )


def replica_risks(system: SystemWindow, primary: NodeSample) -> Iterator[Finding]:
    replicas = [node for node in system.servers if node.shard == primary.shard and node.role == REPLICA]
    yield from shared_hosts(system.window, primary, replicas)
    if not replicas:
        yield from missing_replica(system, primary)
        return
    for replica in replicas:
        if mixed_releases.are_incompatible(primary.info, replica.info):
            move_data = restore_command(primary.address, NEW_SERVER, "--follow")
            yield Finding(
                WARNING,
                ENCODINGS,
                Place.of(replica),
                "Some values of its primary can crash this replica",
                mixed_releases.REASON,
                steps=[
                    Step("Run one release on both", Upgrade()),
                    Step("Move the data with a tool that converts it", move_data, is_alternative=True),
                ],
            )
    if system.kind == "replication" and not primary.status.quorum.is_self_electing:
        yield manual_failover(system, primary, replicas)


def missing_replica(system: SystemWindow, primary: NodeSample) -> Iterator[Finding]:
    if primary.status.entries:
        return  # a new replica, of which the other nodes have not heard yet, or one that `unreachable` reports
    # An absent one may only be restarting, and has its own finding. If it stopped right after a failover, a cluster
    # still lists it as a primary without slots.
    if any(
        each.shard == primary.shard or (each.role == PRIMARY and not each.slots) for each in system.absent
    ):
        return
    if (system.kind == "cluster" and not primary.slots) or primary.status.guard_refuses_replicas:
        return
    if system.kind == "cluster":
        entry = entry_server(system.window, system.name).address
        severity, why = WARNING, "If this server fails, you lose its keys and its slots."
        steps = [
            Step("Start an empty cluster node", Start((NEW_SERVER,), is_empty=True)),
            Step("Add it as a replica", tool_command("cluster add-node", NEW_SERVER, entry, "--replica")),
        ]
    else:
        severity, why = NOTICE, "If this server fails, you lose its keys."
        steps = [Step("Start a new, empty server with `replicaof`", AddReplicas(primary.address))]
    yield Finding(severity, NO_REPLICA, Place.of(primary), "No replica could take over", why, steps=steps)


def manual_failover(system: SystemWindow, primary: NodeSample, replicas: Sequence[NodeSample]) -> Finding:
    command = "gossamer failover" if primary.status.quorum.group else "gossamer failover --force"
    doctor = tool_command("doctor", "sentinel://HOST/NAME")
    if has_sentinel_clients([primary, *replicas]):
        return Finding(
            NOTICE,
            NO_SENTINEL,
            Place.of(primary),
            "Its Sentinels were not checked",
            "Sentinels are connected to the servers, but the doctor was not given their address.",
            steps=[Step("Name them to the doctor", doctor)],
            variant="unnamed",
        )
    watched = Condition("has-sentinels", "If Sentinels already watch the servers")
    name_sentinels = Step("Name them to the doctor", doctor, condition=watched)
    return Finding(
        NOTICE,
        NO_SENTINEL,
        Place.of(primary),
        "There is no automatic failover",
        f"Without Sentinel or Cluster, an operator has to run `{command}`.",
        steps=[*automatic_failover_steps(system, [primary, *replicas]), name_sentinels],
    )


def automatic_failover_steps(system: SystemWindow, servers: Sequence[NodeSample]) -> list[Step]:
    """The steps that give these servers automatic failover: as a group, if they all run Gossamer."""
    if not all("gossamer_version" in each.info for each in servers):
        return [Step("Start three Sentinels", file_command("sentinel", "FILE"))]
    members = [each.address for each in servers][:MEMBERS_MAX]
    steps = []
    if len(members) < MEMBERS_MIN:
        members.append(NEW_SERVER)
        steps.append(
            Step("Start a third, empty server with the same password", Start((NEW_SERVER,), is_empty=True))
        )
    return steps + setting_steps(
        system.window, system.name, "Make the servers a group", "group-members", ",".join(members)
    )


@sample_rule(rank=40, is_risk=True)
def few_sentinels(window: Window) -> Iterator[Finding]:
    sentinels = [node for node in window.latest.nodes if node.role == SENTINEL]
    if 0 < (count := len(sentinels)) < SENTINELS_MIN and window.latest.nodes[0].role != SENTINEL:
        yield Finding(
            WARNING,
            FEW_SENTINELS,
            Place.of(*sentinels),
            f"There {'is' if count == 1 else 'are'} only {number_of(count, 'Sentinel')}",
            "If one fails, the rest have no majority for a failover.",
            steps=[Step("Run three, on separate hosts", Start((NEW_SERVER,) * (SENTINELS_MIN - count)))],
        )


@system_risk(rank=50)
def clock_skew(system: SystemWindow) -> Iterator[Finding]:
    def lead_s(node: NodeSample) -> float:
        """How far a clock is ahead of ours at least. It may be further ahead by the time that the reply took."""
        return (node.number("server_time_usec") or 0) / 1e6 - node.at

    timed = [node for node in system.servers if node.number("server_time_usec")]
    if not timed:
        return
    fast, slow = max(timed, key=lead_s), min(timed, key=lambda node: lead_s(node) + node.answer_ms / 1000)
    skew_s = lead_s(fast) - lead_s(slow) - slow.answer_ms / 1000
    if skew_s >= CLOCK_SKEW_S:
        yield Finding(
            WARNING,
            CLOCK_SKEW,
            Place.of(fast),
            f"Its clock is {skew_s:.0f} s ahead of that of {slow.address}",
            "After a failover or a slot move, keys expire that much early or late, so a lock can be granted twice.",
            steps=[Step("Synchronize the hosts' clocks with NTP", Task("synchronize-clocks"))],
        )


@system_risk(rank=52)
def few_voters(system: SystemWindow) -> Iterator[Finding]:
    """Check that a cluster with replicas keeps a majority when one primary fails."""
    nodes, known = system.nodes.values(), system.window.evidence.settings
    if not system.servers or len([node for node in nodes if node.slots]) not in (1, 2):
        return
    if all(node.role != REPLICA for node in nodes):
        return
    values = [known[address].get("cluster-voters") or "" for address in system.nodes if address in known]
    lists = {frozenset(value.replace(",", " ").split()) for value in values}
    if len(lists) <= 1 and all(lists):
        return
    name_voters = setting_steps(
        system.window,
        system.name,
        "Name three nodes as voters",
        "cluster-voters",
        "ID,ID,ID",
        is_alternative=True,
    )
    are_gossamer = all("gossamer_version" in node.fields for node in system.servers)
    yield Finding(
        WARNING,
        NO_FAILOVER,
        system.place(),
        "The cluster cannot replace a dead primary",
        "A failover needs the votes of most primaries, and one or two shards have no majority left.",
        steps=[Step("Use three shards", Task("add-shards")), *(name_voters if are_gossamer else ())],
    )


@sample_rule(rank=90, is_risk=True)
def stale_masterauth(window: Window) -> Iterator[Finding]:
    failing = {each.place.server for each in window.findings if each.kind == kinds.MASTERAUTH}
    for stale in window.evidence.stale_logins:
        if str(stale.server) not in failing:
            yield stale_login_finding(window, stale)
    for address in window.evidence.unable_to_search:
        place = place_at(window, address)
        yield Finding(
            WARNING,
            kinds.MASTERAUTH,
            place,
            "Its search queries cannot reach the other shards",
            "A query logs in to every primary with masterauth, which is missing or out of date.",
            steps=masterauth_steps(window, place),
            variant="search",
        )


def stale_login_finding(window: Window, stale: StaleLogin) -> Finding:
    place = place_at(window, stale.server)
    severity, text, why = WARNING, "Its masterauth is missing or out of date", str(stale)
    if stale.is_primary and not stale.has_password and not may_be_demoted(window, place):
        severity, text = NOTICE, "A planned failover would need a masterauth on the primary"
        why += " Nothing makes it a replica by itself, and `gossamer failover` checks this first."
    users = window.evidence.users.get(str(stale.refused_by))
    if stale.user and users and stale.user not in (listed_user(line).name for line in users):
        why += f" {stale.refused_by} does not have the user {stale.user}."
        steps = [replication_user_step(str(stale.refused_by), stale.user)]
        steps += [] if stale.has_password else masterauth_steps(window, place)
    elif str(stale.refused_by) in window.evidence.passwordless and not stale.user:
        why += f" {stale.refused_by} has no password."
        text_of_step = f"Check why {stale.refused_by} has no password, although {stale.server} expects one"
        steps = [Step(text_of_step, Task("check-settings", str(stale.refused_by)))]
    else:
        steps = masterauth_steps(window, place)
    return Finding(severity, kinds.MASTERAUTH, place, text, why, steps=steps, variant="stale")


def may_be_demoted(window: Window, place: Place) -> bool:
    """Whether Sentinels, a cluster or a quorum can make this primary a replica."""
    is_plain = any(each.name == place.system and each.kind == "replication" for each in window.latest.systems)
    is_plain &= not has_sentinel_clients(node for node in window.latest.nodes if node.system == place.system)
    settings = window.evidence.settings.get(place.server, NO_SETTINGS)
    return not is_plain or settings.get("durability") == "quorum" or bool(settings.get("group-members"))


def masterauth_steps(window: Window, place: Place) -> list[Step]:
    """Change all servers at once, unless one has a masteruser: its masterauth is the password of that user."""
    nodes = (node for node in window.latest.nodes if node.system == place.system)
    users = {node.address: user_in(reported_settings(window, node)) for node in nodes}
    user = users.get(place.server) or next(filter(None, users.values()), "")
    if not user:
        text = "Set it to the password that the servers require"
        return setting_steps(window, place.system, text, "masterauth", PRIMARY_PASSWORD)
    steps = [
        Step(
            f"Set it to the password of the user {user}",
            cli_command(place.server, "CONFIG", "SET", "masterauth", USER_PASSWORD),
        )
    ]
    if not users.get(place.server):  # Redis 6.2 sets one directive at a time
        command = cli_command(place.server, "CONFIG", "SET", "masteruser", user)
        steps.append(Step("Have it log in as that user, like the other servers", command))
    return steps

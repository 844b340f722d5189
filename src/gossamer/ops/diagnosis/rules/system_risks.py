"""The doctor's checks of the settings that concern several servers: replication, Sentinel and Cluster."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Final

from gossamer.config.group import MEMBERS_MAX, MEMBERS_MIN
from gossamer.ops.admin.config import differences
from gossamer.ops.cluster.view import ranges_text
from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.commands import (
    tool_command,
)
from gossamer.ops.data import mixed_releases
from gossamer.ops.diagnosis.best_copy import RESTART_RISK
from gossamer.ops.diagnosis.evidence import Evidence
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Kind
from gossamer.ops.diagnosis.legacy_risk import Risk
from gossamer.ops.diagnosis.rules.group_file_risks import file_findings
from gossamer.ops.diagnosis.rules.host_risks import crowded_primaries, shared_hosts
from gossamer.ops.diagnosis.rules.powerful_users import powerful_users
from gossamer.ops.diagnosis.rules.quorum_risks import quorum_findings
from gossamer.ops.diagnosis.rules.server_risks import at_least, system_address
from gossamer.ops.sampling.rows import total
from gossamer.ops.sampling.samples import ANSWERED, DEAD, PRIMARY, REPLICA, SENTINEL, NodeSample, version_of

SHORT_BACKLOG: Final = Kind(
    "short-backlog",
    "At the current rate of writes, the replication backlog does not outlast a short absence of a replica.",
)
NO_REPLICA: Final = Kind("no-replica", "A primary has no replica.")
ENCODINGS: Final = Kind(
    "encodings", "A primary can send [values that crash its replica](persistence.md#values-of-16378-bytes)."
)
NO_SENTINEL: Final = Kind("no-sentinel", "A primary has replicas, but no automatic failover.")
FEW_SENTINELS: Final = Kind("few-sentinels", "There are fewer than three Sentinels.")
CLOCK_SKEW: Final = Kind(
    "clock-skew",
    "Two servers' clocks differ, or clients use absolute times on a server whose clock is far from the "
    "tool's.",
)
USERS_DIFFER: Final = Kind("users-differ", "The servers have different ACL users.")
NO_FAILOVER: Final = Kind(
    "no-failover",
    "The cluster has only [one or two shards](cluster.md#one-or-two-shards), and its nodes do not share a"
    " `cluster-voters` list.",
)
VERSIONS: Final = Kind("versions", "The servers run different versions.")
CONFIG_DIFFERS: Final = Kind(
    "config-differs", "The servers are configured differently. `gossamer config diff` shows how."
)

BACKLOG_MIN_S: Final = 60.0  # enough for a replica that restarts, or a network switch that reboots
BACKLOG_MAX_SHARE: Final = 0.25  # of maxmemory
SENTINELS_MIN: Final = 3
CLOCK_SKEW_S: Final = 1.0


def open_slots(node: NodeSample, evidence: Evidence) -> Iterator[Risk]:
    """In a large cluster, the monitor's rule has not seen every node's view."""
    is_judged = any(alert.kind in ("open-slots", "resharding") for alert in evidence.findings)
    if (slots := evidence.open_slots.get(node.address)) and not is_judged:
        yield Risk(
            WARNING, "open-slots", node.address, f"Open slots: {ranges_text(slots)}",
            "A slot migration is running or was interrupted; multi-key commands on these slots may fail.",
            f"Wait for the reshard to finish, or run {tool_command('cluster fix', node.address)}.",
        )  # fmt: skip


def backlog(node: NodeSample, evidence: Evidence) -> Iterator[Risk]:
    """Check how long a replica may be absent before it needs a full synchronisation."""
    uptime_s, offset = node.number("uptime_in_seconds"), node.status.known_offset
    # The offset outlives restarts and failovers, so it can be far more than this process has seen.
    seen = total(node.number(f"total_net_repl_{way}_bytes") for way in ("input", "output"))
    average = 0.0 if uptime_s is None or offset is None else min(offset, seen or offset) / max(1.0, uptime_s)
    rate = max(average, evidence.written_bytes.get(node.address, 0.0))
    shard = [n for n in evidence.sample.nodes if (n.system, n.shard) == (node.system, node.shard)]
    statuses = [each.status for each in shard if each.role == REPLICA]
    kept = node.status.kept_bytes_for(*statuses)
    if not node.status.connected_replicas or not kept or rate * BACKLOG_MIN_S <= kept:
        return
    wanted = int(rate * BACKLOG_MIN_S * 5)
    limit = node.number("maxmemory") or 0
    is_on_disk = node.status.disk_bytes_for(*statuses) > 0
    setting = node.status.backlog_directive_for(*statuses)
    if limit and not is_on_disk:
        wanted = min(wanted, int(limit * BACKLOG_MAX_SHARE))
    if wanted < rate * BACKLOG_MIN_S:
        remedy = f"Write less, or accept that: maxmemory ({size_text(limit)}) has no room for a sufficient backlog."
    else:
        minutes = round(wanted / rate / 60)
        remedy = f"`gossamer config set TARGET {setting} {wanted >> 20 or 1}mb` lasts {minutes} min."
    yield Risk(
        WARNING, "short-backlog", node.address, f"The backlog lasts {kept / rate:.0f} s",
        f"It keeps {size_text(kept)}, and {size_text(rate)} are written a second: "
        "a replica that is away for longer copies everything again.", remedy,
    )  # fmt: skip


def replicas(node: NodeSample, nodes: Sequence[NodeSample], evidence: Evidence) -> Iterator[Risk]:
    kind = next((s.kind for s in evidence.sample.systems if s.name == node.system), "single")
    mine = [n for n in nodes if (n.system, n.shard, n.role) == (node.system, node.shard, REPLICA)]
    yield from shared_hosts(node, mine, evidence.settings)
    if not mine:
        if any(node.status.hears_from(address) for address in node.status.entries):
            return  # `unreachable` reports them
        shard = evidence.sample.shards[node.system, node.shard]
        if any(each.state not in (ANSWERED, DEAD) for each in shard):
            return
        if (kind == "cluster" and not node.slots) or node.status.guard_refuses_replicas:
            return
        serious = kind == "cluster"
        add = tool_command("cluster add-node", "NEW_HOST:PORT", system_address(node, evidence), "--replica")
        yield Risk(
            WARNING if serious else NOTICE, "no-replica", node.address, "No replica could take over",
            "If this server fails, you lose its keys" + (" and its slots." if serious else "."),
            f"Start an empty cluster node, and run {add}." if serious
            else "Start a new, empty server with `replicaof`.",
        )  # fmt: skip
        return
    for replica in mine:
        if mixed_releases.are_incompatible(node.info, replica.info):
            yield Risk(
                WARNING, "encodings", replica.address, "Some values of its primary can crash this replica",
                mixed_releases.REASON, mixed_releases.REMEDY,
            )  # fmt: skip
    if kind == "replication" and not node.status.quorum.is_self_electing:
        command = "gossamer failover" if node.status.quorum.group else "gossamer failover --force"
        yield Risk(
            NOTICE, "no-sentinel", node.address, "There is no automatic failover",
            f"Without Sentinel or Cluster, an operator has to run `{command}`.",
            f"{failover_advice(node, mine)} If Sentinels watch them: `gossamer doctor sentinel://HOST/NAME`.",
        )  # fmt: skip


def failover_advice(primary: NodeSample, replicas: Sequence[NodeSample]) -> str:
    """Say how these servers get automatic failover: as a group, if they all run Gossamer."""
    servers = [primary, *replicas]
    if not all("gossamer_version" in each.info for each in servers):
        return "Start three Sentinels: `gossamer sentinel`."
    members = [each.address for each in servers][:MEMBERS_MAX]
    action = "Make the servers a group"
    if len(members) < MEMBERS_MIN:
        members.append("NEW_HOST:PORT")
        action = "Start a third, empty server with the same password, and make the three a group"
    return f"{action}: {tool_command('config set', primary.address, 'group-members', ','.join(members))}."


def sentinels(evidence: Evidence) -> Iterator[Risk]:
    addresses = [node.address for node in evidence.sample.nodes if node.role == SENTINEL]
    if 0 < (count := len(addresses)) < SENTINELS_MIN and evidence.sample.nodes[0].role != SENTINEL:
        yield Risk(
            WARNING, "few-sentinels", ", ".join(addresses),
            f"There {'is' if count == 1 else 'are'} only {number_of(count, 'Sentinel')}",
            "If one fails, the rest have no majority for a failover.",
            "Run three, on separate hosts.",
        )  # fmt: skip


def unlike(nodes: Sequence[NodeSample], evidence: Evidence) -> Iterator[Risk]:
    """Find differences between the servers of one system."""
    systems: dict[str, list[NodeSample]] = {}
    for node in nodes:
        systems.setdefault(node.system, []).append(node)
    for name, members in systems.items():
        yield from chain(clock_skew(members), differing_users(members, evidence), voters(name, evidence))
        versions = sorted({version_of(node) for node in members if "redis_version" in node.info})
        if len(versions) > 1:
            advice = "Update the older ones, replicas first"
            if len({version.split()[0] for version in versions}) > 1:
                advice = "Unless a migration is under way, run one product on all servers"
            elif any(node.slots for node in members):
                advice += ": `gossamer cluster rolling`"
            yield Risk(
                NOTICE, "versions", name, "The servers have different versions", ", ".join(versions),
                f"{advice}. {RESTART_RISK}",
            )  # fmt: skip
            continue
        settings = {
            n.address: evidence.settings[n.address] for n in members if n.address in evidence.settings
        }
        if differing := differences(settings):
            yield Risk(
                NOTICE, "config-differs", name, "The servers are configured differently",
                ", ".join(differing), "`gossamer config diff TARGET` shows the differences.",
            )  # fmt: skip


def clock_skew(members: Sequence[NodeSample]) -> Iterator[Risk]:
    def lead_s(node: NodeSample) -> float:
        """How far a clock is ahead of ours at least. It may be further ahead by the time that the reply took."""
        return at_least(node, "server_time_usec") / 1e6 - node.at

    timed = [node for node in members if node.number("server_time_usec")]
    if not timed:
        return
    fast, slow = max(timed, key=lead_s), min(timed, key=lambda node: lead_s(node) + node.answer_ms / 1000)
    skew_s = lead_s(fast) - lead_s(slow) - slow.answer_ms / 1000
    if skew_s < CLOCK_SKEW_S:
        return
    yield Risk(
        WARNING, "clock-skew", fast.address, f"Its clock is {skew_s:.0f} s ahead of that of {slow.address}",
        "After a failover or a slot move, keys expire that much early or late, so a lock can be granted twice.",
        "Synchronize the hosts' clocks with NTP.",
    )  # fmt: skip


def differing_users(members: Sequence[NodeSample], evidence: Evidence) -> Iterator[Risk]:
    """Compare the ACL users. Releases print the same rules differently, so between them only logins are compared."""
    if len(members) > 1 and (refusing := [n.address for n in members if evidence.users.get(n.address) == []]):
        yield Risk(
            NOTICE, "no-config", ", ".join(refusing), "The ACL users were not compared",
            "ACL LIST is disabled or denied.", "Use the user that `gossamer acl doctor` prints.",
        )  # fmt: skip
        return
    members = [node for node in members if node.address in evidence.users]
    is_one_release = len({(version_of(node), node.fields.get("redis_version")) for node in members}) == 1
    holders: dict[tuple[str, frozenset[str]], list[NodeSample]] = {}
    for node in members:
        for line in evidence.users.get(node.address, []):
            sort, _, rest = line.partition(" ")
            name, *rules = rest.split(" ")
            name = name if sort == "user" else f"the {sort} {name}"
            compared = {rule for rule in rules if is_one_release or rule.startswith(("#", "on", "nopass"))}
            holders.setdefault((name, frozenset(compared - {"sanitize-payload"})), []).append(node)
    differing = [
        (name, node) for (name, _), nodes in holders.items() if len(nodes) < len(members) for node in nodes
    ]
    if not differing or all(
        node.status.quorum.differing for node in members
    ):  # `group-differs` has the remedy
        return
    names = ", ".join(sorted({name for name, _ in differing}))
    severity = WARNING if any(node.role == PRIMARY for _, node in differing) else NOTICE
    yield Risk(
        severity, "users-differ", members[0].system, f"These ACL users differ between the servers: {names}",
        "Users are not replicated: after a failover, a client may be refused or have other rights.",
        "Run the same ACL SETUSER on every server, then ACL SAVE or CONFIG REWRITE.",
    )  # fmt: skip


def voters(system: str, evidence: Evidence) -> Iterator[Risk]:
    """Check that a cluster with replicas keeps a majority when one primary fails."""
    nodes = [node for node in evidence.sample.nodes if node.system == system]
    if sum(bool(node.slots) for node in nodes) not in (1, 2) or all(node.role != REPLICA for node in nodes):
        return
    settings = [evidence.settings[node.address] for node in nodes if node.address in evidence.settings]
    lists = {frozenset((each.get("cluster-voters") or "").replace(",", " ").split()) for each in settings}
    if len(lists) <= 1 and all(lists):
        return
    yield Risk(
        WARNING, "no-failover", system, "The cluster cannot replace a dead primary",
        "A failover needs the votes of most primaries, and one or two shards have no majority left.",
        "Use three shards, or on Gossamer `gossamer config set TARGET cluster-voters ID,ID,ID`.",
    )  # fmt: skip


def system_risks(nodes: Sequence[NodeSample], evidence: Evidence) -> list[Risk]:
    """`nodes` are the servers with data that answer."""
    findings: list[Risk] = []
    happening = {(alert.kind, alert.where) for alert in evidence.findings}
    for node in nodes:
        findings += open_slots(node, evidence)
        if node.role == PRIMARY:
            findings += [*backlog(node, evidence), *replicas(node, nodes, evidence)]
    findings += [*sentinels(evidence), *unlike(nodes, evidence)]
    findings += file_findings(evidence.files)
    findings += evidence.twins
    findings += powerful_users(evidence.sample.nodes, evidence.users, evidence.settings)
    findings += [*quorum_findings(nodes, evidence.settings), *crowded_primaries(nodes, evidence.settings)]
    findings += [
        Risk(
            WARNING, "masterauth", str(stale.server), "Its masterauth is missing or out of date", str(stale),
            "`gossamer config set TARGET masterauth ...`",
        )
        for stale in evidence.stale_logins
        if ("masterauth", str(stale.server)) not in happening
    ]  # fmt: skip
    findings += [
        Risk(
            WARNING, "masterauth", str(address), "Its search queries cannot reach the other shards",
            "A query logs in to every primary with masterauth, which is missing or out of date.",
            "`gossamer config set TARGET masterauth ...`",
        )
        for address in evidence.unable_to_search
    ]  # fmt: skip
    return findings

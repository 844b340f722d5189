"""`gossamer doctor`: finds current and future problems, and tells what helps.

Owns the questions to the servers, and the rules for settings and hosts. Current problems are found by
`alerts.py`: for this, the doctor takes two samples, as the monitor does, and adds the remedies. Changes
nothing.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from gossamer.ops.admin.config import differences
from gossamer.ops.cluster.session import Session, Stop
from gossamer.ops.common.client import Refused, Unreachable, pairs, text_of
from gossamer.ops.common.discovery import Connect, SeveralPrimaries
from gossamer.ops.common.targets import Access, Address, Target, parse_address
from gossamer.ops.monitor.alerts import CRITICAL, NOTICE, SEVERITIES, WARNING, size
from gossamer.ops.monitor.monitor import Monitor, connect_leniently
from gossamer.ops.monitor.readings import Reading, Readings, version_of
from gossamer.ops.monitor.samples import PRIMARY, REPLICA, SENTINEL, NodeSample, Sample

LOOK_FOR_S: Final = 2.0  # between the two samples, to measure the rate of writes
BACKLOG_MIN_S: Final = 60.0  # enough for a replica that restarts, or a network switch that reboots
SLOW_FORK_US: Final = 500_000
SENTINELS_MIN: Final = 3
UNHEALTHY: Final = 3
REMEDIES: Final = {
    "down": "Start it, or look at its log; `gossamer cluster forget --dead` removes what is gone for good.",
    "two-primaries": "REPLICAOF makes the one with the older data a replica; then look why nothing else did.",
    "slots": "`gossamer cluster fix` says what can be done.",
    "memory": "Raise maxmemory, add servers, or see by `gossamer rdb` what fills it.",
    "persistence": "Free the disk or mend its rights, then BGSAVE or BGREWRITEAOF.",
    "rejected": "Raise maxclients and the limit of open files, or find the client that does not close.",
    "cut-off": "Compare masterauth with the primary's requirepass, and see both logs.",
    "lag": "Give the replica the network and processor that its primary has.",
    "backlog": "`gossamer config set TARGET repl-backlog-size ...`",
}


@dataclass(frozen=True)
class Finding:
    """One problem. `kind` is a word for programs and for --ignore."""

    severity: str
    kind: str
    where: str
    text: str
    why: str
    remedy: str


@dataclass
class Evidence:
    """Everything that was found out, as input for `examine`."""

    reading: Reading
    settings: dict[str, dict[str, str]] = field(default_factory=dict)  # by address, if the server tells them
    written_bytes: dict[str, float] = field(default_factory=dict)  # per second, by address of the primary
    open_doors: list[str] = field(default_factory=list)  # servers that answer without a password
    quorums: dict[str, str] = field(default_factory=dict)  # Sentinel -> its reply about quorum and majority


def run_doctor(
    session: Session, targets: list[Target], ignored: Iterable[str] = (), quiet: bool = False
) -> int:
    try:
        evidence = gather(targets, session.connect)
    except SeveralPrimaries as error:
        raise Stop(f"[ERR] {error}") from None
    skipped = set(ignored)
    findings = [finding for finding in examine(evidence) if finding.kind not in skipped]
    session.document["findings"] = [vars(finding) for finding in findings]
    grave = [finding for finding in findings if finding.severity != NOTICE]
    for finding in grave if quiet else findings:
        session.say(f"{finding.severity}: {finding.text} [{finding.kind}]")
        session.say(f"    {finding.where}")
        session.say(f"    {finding.why}")
        session.say(f"    -> {finding.remedy}")
    if not quiet:
        count = sum(node.role != SENTINEL for node in sample_of(evidence).nodes)
        noticed = len(findings) - len(grave)
        mark = "[ERR]" if grave else "[OK]"
        session.say(f"{mark} {count} servers: {len(grave)} things to mend, {noticed} to know.")
    return UNHEALTHY if grave else 0


# -- the questions ------------------------------------------------------------------------------------------


def gather(targets: list[Target], connect: Connect) -> Evidence:
    monitor = Monitor(targets, connect=connect_leniently)
    try:
        readings = Readings()
        first = monitor.poll()
        readings.take(first)
        time.sleep(LOOK_FOR_S)
        second = monitor.poll()
        evidence = Evidence(readings.take(second))
        for node in second.nodes:
            before = next((n for n in first.nodes if n.address == node.address and n.fields), None)
            if before is not None and node.fields and node.at > before.at:
                written = node.number("master_repl_offset") - before.number("master_repl_offset")
                evidence.written_bytes[node.address] = max(0.0, written) / (node.at - before.at)
        for address, link in monitor.links.items():
            if link.connection is None:
                continue
            role = next((node.role for node in second.nodes if node.address == str(address)), PRIMARY)
            if role == SENTINEL:
                evidence.quorums[str(address)] = quorum_of(monitor, address)
                continue
            try:
                known = pairs(link.connection.call("CONFIG", "GET", "*"))
                evidence.settings[str(address)] = {name: text_of(value) for name, value in known.items()}
            except (Refused, Unreachable):
                pass  # managed services refuse this
            if is_open(address, link.access, connect):
                evidence.open_doors.append(str(address))
        return evidence
    finally:
        monitor.close()


def quorum_of(monitor: Monitor, address: Address) -> str:
    connection = monitor.links[address].connection
    system = next(system for system in monitor.systems if address in system.sentinels)
    assert connection is not None
    try:
        name = system.target.sentinel_name
        if not name:
            masters = connection.call("SENTINEL", "MASTERS")
            assert isinstance(masters, list)
            name = text_of(pairs(masters[0])["name"])
        return text_of(connection.call("SENTINEL", "CKQUORUM", name))
    except (Refused, Unreachable) as error:
        return str(error)


def is_open(address: Address, access: Access, connect: Connect) -> bool:
    """Whether the server accepts commands without a password."""
    try:
        with connect(address, access.without_login()) as connection:
            connection.call("PING")
    except (Refused, Unreachable):
        return False
    return True


# -- the judgement ------------------------------------------------------------------------------------------


def sample_of(evidence: Evidence) -> Sample:
    assert evidence.reading.sample is not None
    return evidence.reading.sample


def examine(evidence: Evidence) -> list[Finding]:
    """All findings, the most severe first. A finding that several servers share names them all."""
    findings = [
        Finding(a.severity, a.kind, a.where, a.text, a.why, REMEDIES.get(a.kind, "Nothing has to be done."))
        for a in evidence.reading.alerts
    ]
    nodes = [node for node in sample_of(evidence).nodes if node.fields and node.role != SENTINEL]
    for node in nodes:
        findings += [*limits(node), *persistence(node, evidence), *doors(node, evidence)]
    for node in nodes:
        if node.role == PRIMARY:
            findings += [*backlog(node, evidence), *replicas(node, nodes, evidence)]
    findings += [*room_to_fork(nodes, evidence), *sentinels(evidence), *unlike(nodes, evidence)]
    merged: dict[tuple[str, ...], Finding] = {}
    for found in findings:
        key = (found.severity, found.kind, found.text, found.why, found.remedy)
        same = merged.get(key)
        merged[key] = replace(same, where=f"{same.where}, {found.where}") if same else found
    return sorted(merged.values(), key=lambda finding: SEVERITIES.index(finding.severity))


def host_of(node: NodeSample) -> str:
    return parse_address(node.address).host


def limits(node: NodeSample) -> list[Finding]:
    if node.number("maxmemory"):
        return []
    return [
        Finding(
            WARNING, "no-maxmemory", node.address, "Memory has no limit",
            "When the machine is full the kernel ends the server, or it is swapped out and stands still.",
            "`gossamer config set TARGET maxmemory ...`, with room left for a fork and for clients.",
        )
    ]  # fmt: skip


def saves(settings: dict[str, str]) -> bool:
    return bool(settings.get("save")) or settings.get("appendonly") == "yes"


def persistence(node: NodeSample, evidence: Evidence) -> list[Finding]:
    settings = evidence.settings.get(node.address)
    if settings is None or saves(settings):
        return []
    if node.role == PRIMARY and node.number("connected_slaves"):
        return [
            Finding(
                CRITICAL, "persistence-off", node.address, "A restart of this primary empties its replicas too",
                "It keeps nothing on disk: it comes back without data, and its replicas copy that.",
                "`gossamer config set TARGET appendonly yes`, or never start it again by itself.",
            )
        ]  # fmt: skip
    return [
        Finding(
            WARNING, "persistence-off", node.address, "Nothing is kept on disk",
            "A restart loses all keys that no other server has.",
            "`gossamer config set TARGET appendonly yes`; for a cache --ignore persistence-off.",
        )
    ]  # fmt: skip


def doors(node: NodeSample, evidence: Evidence) -> list[Finding]:
    if node.address not in evidence.open_doors:
        return []
    settings = evidence.settings.get(node.address, {})
    bound = set(settings.get("bind", "").replace("-", " ").split())
    is_local = bool(bound) and bound <= {"127.0.0.1", "::1", "localhost"}
    if is_local or settings.get("protected-mode") == "yes":
        return [
            Finding(
                NOTICE, "no-password", node.address, "Everybody on this machine may do everything",
                "No password is asked for. From elsewhere nobody gets in.",
                "`requirepass`, or users with rules of their own: `gossamer acl TOOL`.",
            )
        ]  # fmt: skip
    return [
        Finding(
            CRITICAL, "no-password", node.address, "Everybody who reaches the server may do everything",
            "No password is asked for, and others than this machine are let in: such servers are found and taken over.",
            "`gossamer config set TARGET masterauth ... requirepass ...`, and a firewall.",
        )
    ]  # fmt: skip


def backlog(node: NodeSample, evidence: Evidence) -> list[Finding]:
    """Check how long a replica may be absent before it needs a full synchronisation."""
    uptime_s = max(1.0, node.number("uptime_in_seconds"))
    average = node.number("master_repl_offset") / uptime_s
    rate = max(average, evidence.written_bytes.get(node.address, 0.0))
    kept = node.number("repl_backlog_size")
    if not node.number("connected_slaves") or not kept or rate * BACKLOG_MIN_S <= kept:
        return []
    return [
        Finding(
            WARNING, "short-backlog", node.address, f"The backlog lasts {kept / rate:.0f} s",
            f"It keeps {size(kept)}, and {size(rate)} are written a second: a replica that is away for longer copies "
            "everything again.",
            f"`gossamer config set TARGET repl-backlog-size {int(rate * BACKLOG_MIN_S * 5) >> 20 or 1}mb` lasts 5 min.",
        )
    ]  # fmt: skip


def replicas(node: NodeSample, nodes: Sequence[NodeSample], evidence: Evidence) -> list[Finding]:
    kind = next((s.kind for s in evidence.reading.systems if s.name == node.system), "single")
    mine = [n for n in nodes if (n.system, n.shard, n.role) == (node.system, node.shard, REPLICA)]
    if not mine:
        if kind == "cluster" and not node.slots:
            return []
        grave = kind == "cluster"
        return [
            Finding(
                WARNING if grave else NOTICE, "no-replica", node.address, "No replica could take over",
                "When this server is gone, so are its keys" + (" and its slots." if grave else "."),
                "`gossamer cluster add-node --replica`" if grave else "Start a second server with `replicaof`.",
            )
        ]  # fmt: skip
    findings = []
    if all(host_of(replica) == host_of(node) for replica in mine):
        findings.append(
            Finding(
                WARNING, "same-host", node.address, "All replicas are on their primary's host",
                "When the host is gone, so are all copies of these keys.",
                "Move a replica to another host.",
            )
        )  # fmt: skip
    if kind == "replication":
        findings.append(
            Finding(
                NOTICE, "no-sentinel", node.address, "Nobody promotes a replica when the primary is gone",
                "No Sentinel was asked, and no cluster watches. Somebody has to run `gossamer failover --force`.",
                "Start three Sentinels: `gossamer sentinel`. If there are some: `gossamer doctor sentinel://HOST/NAME`.",
            )
        )  # fmt: skip
    return findings


def room_to_fork(nodes: Sequence[NodeSample], evidence: Evidence) -> list[Finding]:
    """Check whether a host has enough memory for its servers while their child processes save."""
    findings = []
    hosts: dict[str, list[NodeSample]] = {}
    for node in nodes:
        hosts.setdefault(host_of(node), []).append(node)
        if node.number("latest_fork_usec") > SLOW_FORK_US:
            findings.append(
                Finding(
                    WARNING, "slow-fork", node.address, "The server stands still whenever it saves",
                    f"The last fork took {node.number('latest_fork_usec') / 1000:.0f} ms.",
                    "Smaller servers, more of them; and huge pages off (transparent_hugepage=madvise).",
                )
            )  # fmt: skip
    for host, members in hosts.items():
        whole = max(node.number("total_system_memory") for node in members)
        used = sum(max(node.number("used_memory_rss"), node.number("maxmemory")) for node in members)
        largest = max(max(node.number("used_memory"), node.number("maxmemory")) for node in members)
        if whole and used + largest > whole:
            findings.append(
                Finding(
                    WARNING, "no-room-to-fork", host, "There is no room for a fork",
                    f"The servers may take {size(used)} of {size(whole)}; while one saves, each page that is written "
                    f"is copied: up to {size(largest)} more.",
                    "Lower maxmemory, or add memory.",
                )
            )  # fmt: skip
    return findings


def sentinels(evidence: Evidence) -> list[Finding]:
    findings = []
    for address, answer in evidence.quorums.items():
        if not answer.startswith("OK"):
            findings.append(
                Finding(
                    CRITICAL, "no-quorum", address, "The Sentinels cannot agree on a failover", answer,
                    "Start those that are missing; SENTINEL RESET removes those that are gone for good.",
                )
            )  # fmt: skip
    count = len([node for node in sample_of(evidence).nodes if node.role == SENTINEL])
    if 0 < count < SENTINELS_MIN:
        findings.append(
            Finding(
                WARNING, "few-sentinels", ", ".join(evidence.quorums), f"There are only {count} Sentinels",
                "When one is gone the others have no majority, and nobody is promoted.",
                "Three on three hosts.",
            )
        )  # fmt: skip
    return findings


def unlike(nodes: Sequence[NodeSample], evidence: Evidence) -> list[Finding]:
    """Find differences between the servers of one system."""
    findings = []
    systems: dict[str, list[NodeSample]] = {}
    for node in nodes:
        systems.setdefault(node.system, []).append(node)
    for name, members in systems.items():
        versions = sorted({version_of(node) for node in members})
        if len(versions) > 1:
            findings.append(
                Finding(
                    NOTICE, "versions", name, "The servers have different versions", ", ".join(versions),
                    "Update the older ones, replicas first: `gossamer cluster rolling`.",
                )
            )  # fmt: skip
            continue
        settings = {
            n.address: evidence.settings[n.address] for n in members if n.address in evidence.settings
        }
        differing = differences(settings)
        if differing:
            findings.append(
                Finding(
                    NOTICE, "config-differs", name, "The servers are configured differently",
                    ", ".join(differing), "`gossamer config diff TARGET` says how.",
                )
            )  # fmt: skip
    return findings

"""The doctor's checks of one server's settings, and of its host."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Final

from gossamer.ops.common.amounts import size_text
from gossamer.ops.common.commands import (
    tool_command,
)
from gossamer.ops.common.reports import NO_SETTINGS
from gossamer.ops.common.targets import parse_address
from gossamer.ops.diagnosis.evidence import Evidence
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Kind
from gossamer.ops.diagnosis.legacy_risk import Risk
from gossamer.ops.diagnosis.recovery.role_steps import is_in_cluster
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, NodeSample

NO_MAXMEMORY: Final = Kind("no-maxmemory", "`maxmemory` is not set.")
PERSISTENCE_OFF: Final = Kind(
    "persistence-off",
    "Both snapshots and the AOF are off. This is critical for a primary whose empty restart would also "
    "empty its replicas.",
)
NO_PASSWORD: Final = Kind(
    "no-password", "The server needs no password. This is critical if other hosts can connect."
)
UNUSABLE_INDEX: Final = Kind(
    "unusable-index",
    "A search index is [kept in the files, but cannot be "
    "queried](modules.md#data-that-the-server-cannot-read).",
)
NO_CONFIG: Final = Kind(
    "no-config", "`CONFIG GET` or `ACL LIST` is not allowed. The finding names the checks that were skipped."
)
UNREPORTED: Final = Kind(
    "unreported",
    "The server leaves out figures or settings, as managed services do. The finding names the checks that"
    " were skipped.",
)
SLOW_FORK: Final = Kind("slow-fork", "The last fork stalled the server for a long time.")
NO_ROOM_TO_FORK: Final = Kind(
    "no-room-to-fork", "The host may run out of memory while a server saves in a forked child."
)

SLOW_FORK_US: Final = 500_000
# The fields of INFO that each check needs.
CHECKED_FIELDS: Final = {
    "the memory limit": ("maxmemory", "used_memory"),
    "the last saves": ("rdb_last_bgsave_status", "aof_last_write_status"),
    "rejected connections": ("rejected_connections",),
    "replication": ("role", "connected_slaves"),
}


def host_of(node: NodeSample) -> str:
    return parse_address(node.address).host


def unchecked(node: NodeSample, evidence: Evidence) -> Iterator[Risk]:
    if node.address in evidence.without_config:
        yield Risk(
            NOTICE, "no-config", node.address, "The configuration was not checked",
            "CONFIG GET is disabled or denied, so persistence and network settings are unknown.",
            "Use the user that `gossamer acl doctor` prints, or check the settings with your provider.",
        )  # fmt: skip
    needed = dict(CHECKED_FIELDS)
    if node.role == REPLICA and not node.status.is_starting:
        needed["the link to its primary"] = ("master_link_status",)
    missing = {check: [name for name in names if name not in node.info] for check, names in needed.items()}
    if node.address in evidence.settings and persists(node, evidence) is None:
        missing["persistence"] = [
            name for name in ("save", "appendonly") if name not in evidence.settings[node.address]
        ]
    if checks := [check for check, names in missing.items() if names]:
        yield Risk(
            NOTICE, "unreported", node.address, f"Not checked: {', '.join(checks)}",
            f"The server does not report {', '.join(chain(*missing.values()))}.",
            "Check these with your provider.",
        )  # fmt: skip


def system_address(node: NodeSample, evidence: Evidence) -> str:
    """The same address for all servers of a system, so that equal findings stay equal."""
    return next(each.address for each in evidence.sample.nodes if each.system == node.system and each.fields)


def config_set(node: NodeSample, evidence: Evidence, *words: str) -> str:
    return str(tool_command("config set", system_address(node, evidence), *words))


def limits(node: NodeSample, evidence: Evidence) -> Iterator[Risk]:
    if node.number("maxmemory") == 0:
        yield Risk(
            WARNING, "no-maxmemory", node.address, "Memory has no limit",
            "When the host runs out of memory, the server is killed or stalls in swap.",
            config_set(node, evidence, "maxmemory", "SIZE") + ", with room left for a fork and for clients.",
        )  # fmt: skip


def persists(node: NodeSample, evidence: Evidence) -> bool | None:
    """Whether a server has save points or an AOF; None if it does not tell."""
    settings = evidence.settings.get(node.address, NO_SETTINGS)
    aof = settings.get("appendonly") or node.info.get("aof_enabled")
    if settings.get("save") or aof in ("yes", "1"):
        return True
    return None if aof is None or "save" not in settings else False


def persistence(node: NodeSample, evidence: Evidence) -> Iterator[Risk]:
    if persists(node, evidence) is not False:
        return
    has_replicas = node.status.connected_replicas > node.status.stream_readers
    # A Gossamer cluster node always has a replica with more data promoted.
    is_guarded = node.status.guard or (is_in_cluster(node) and "gossamer_version" in node.fields)
    if node.role == PRIMARY and has_replicas and not is_guarded:
        yield Risk(
            CRITICAL, "persistence-off", node.address, "A restart of this primary empties its replicas too",
            "Persistence is off: it restarts without data, and its replicas copy that.",
            config_set(node, evidence, "appendonly", "yes") + ", or disable automatic restarts.",
        )  # fmt: skip
    else:
        yield Risk(
            WARNING, "persistence-off", node.address, "Persistence is off",
            "A restart loses all keys that no other server has.",
            config_set(node, evidence, "appendonly", "yes") + "; for a cache --ignore persistence-off.",
        )  # fmt: skip


def unusable_indexes(node: NodeSample) -> Iterator[Risk]:
    if names := node.info.get("rdb_unusable_indexes"):
        yield Risk(
            WARNING, "unusable-index", node.address, f"These search indexes cannot be queried: {names}",
            "The server keeps their definitions in its files, but cannot use them; `rdb_last_load_warning` in INFO "
            "says why. The documents are intact.",
            "If that names a missing extra or builtin-modules, correct it and restart. Otherwise, run your "
            "application's FT.CREATE for each index on the primary. If you do not need them: --ignore unusable-index.",
        )  # fmt: skip


def exposure(node: NodeSample, evidence: Evidence) -> Iterator[Risk]:
    if node.address not in evidence.passwordless:
        return
    settings = evidence.settings.get(node.address, NO_SETTINGS)
    bound = set((settings.get("bind") or "").replace("-", " ").split())
    is_local = bool(bound) and bound <= {"127.0.0.1", "::1", "localhost"}
    is_closed = is_local or settings.get("protected-mode") == "yes"
    if not is_closed and ("bind" not in settings or "protected-mode" not in settings):
        yield Risk(
            WARNING, "no-password", node.address, "No password is required",
            "Without CONFIG GET, doctor cannot tell whether other hosts can connect.",
            "Check `bind` and `protected-mode`, or set `requirepass`.",
        )  # fmt: skip
        return
    set_password = config_set(node, evidence, "masterauth", "PASSWORD", "requirepass", "PASSWORD")
    if is_closed:
        yield Risk(
            NOTICE, "no-password", node.address, "Every local user has full access",
            "No password is required. Other hosts cannot connect.",
            f"{set_password}, or create ACL users: `gossamer acl SUBCOMMAND`.",
        )  # fmt: skip
    else:
        yield Risk(
            CRITICAL, "no-password", node.address, "Anyone who can reach the server has full access",
            "No password is required, and other hosts can connect. Attackers scan for such servers.",
            f"{set_password}, and a firewall.",
        )  # fmt: skip


def at_least(node: NodeSample, *names: str) -> float:
    """A lower bound: the largest of these numbers that the server reports."""
    return max(filter(None, map(node.number, names)), default=0.0)


def room_to_fork(nodes: Sequence[NodeSample], evidence: Evidence) -> Iterator[Risk]:
    """Check whether a host has enough memory for its servers while their child processes save."""
    hosts: dict[str, list[NodeSample]] = {}
    for node in nodes:
        hosts.setdefault(host_of(node), []).append(node)
        if (fork_us := node.number("latest_fork_usec")) is not None and fork_us > SLOW_FORK_US:
            yield Risk(
                WARNING, "slow-fork", node.address, "The server stalls whenever it saves",
                f"The last fork took {fork_us / 1000:.0f} ms.",
                "Use more, smaller servers. On Linux, turn huge pages off (transparent_hugepage=madvise).",
            )  # fmt: skip
    for host, members in hosts.items():
        whole = max(at_least(node, "total_system_memory") for node in members)
        used = sum(at_least(node, "used_memory_rss", "maxmemory") for node in members)
        forking = [
            node
            for node in members
            if evidence.settings.get(node.address, NO_SETTINGS).get("bgsave-default-method") in (None, "fork")
        ]
        largest = max((at_least(node, "used_memory", "maxmemory") for node in forking), default=0)
        if whole and forking and used + largest > whole:
            yield Risk(
                WARNING, "no-room-to-fork", host, "There is no room for a fork",
                f"The servers may take {size_text(used)} of {size_text(whole)}; while one saves, "
                f"each page that is written is copied: up to {size_text(largest)} more.",
                "Lower maxmemory, or add memory.",
            )  # fmt: skip


def server_risks(nodes: Sequence[NodeSample], evidence: Evidence) -> Iterator[Risk]:
    """`nodes` are the servers with data that answer."""
    for node in nodes:
        yield from chain(limits(node, evidence), persistence(node, evidence), exposure(node, evidence))
        yield from chain(unusable_indexes(node), unchecked(node, evidence))
    yield from room_to_fork(nodes, evidence)

"""The risks in one server's settings, and on its host."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Final

from gossamer.ops.common.amounts import size_text
from gossamer.ops.common.commands import NEW_PASSWORD, file_command
from gossamer.ops.common.targets import parse_address
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Change, Condition, Task
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.key_counts import evicts_any_key
from gossamer.ops.diagnosis.passwords import auth_pass_steps, password_steps, protected_peers
from gossamer.ops.diagnosis.recovery.role_steps import is_in_cluster
from gossamer.ops.diagnosis.risks import (
    USE_DOCTOR_USER,
    ignore_step,
    reported_settings,
    server_setting_steps,
)
from gossamer.ops.diagnosis.rule import sample_rule, server_rule
from gossamer.ops.diagnosis.rules.stalls import CHECK_HUGE_PAGES
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, SENTINEL, NodeSample

NO_MAXMEMORY: Final = Kind("no-maxmemory", "`maxmemory` is not set.")
PERSISTENCE_OFF: Final = Kind(
    "persistence-off",
    "Both snapshots and the AOF are off. This is critical for a primary whose empty restart would also "
    "empty its replicas.",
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
LOOPBACK: Final = frozenset(("127.0.0.1", "::1", "localhost"))
# The fields of INFO that each check needs.
CHECKED_FIELDS: Final = {
    "the memory limit": ("maxmemory", "used_memory"),
    "the last saves": ("rdb_last_bgsave_status", "aof_last_write_status"),
    "rejected connections": ("rejected_connections",),
    "replication": ("role", "connected_slaves"),
}


@server_rule(rank=10, is_risk=True)
def memory_limit(server: Server) -> Iterator[Finding]:
    if server.node.number("maxmemory") != 0:
        return
    needs = "a fork and for clients" if always_forks(server.window, server.node) else "clients"
    yield server.finding(
        WARNING,
        NO_MAXMEMORY,
        "Memory has no limit",
        "When the host runs out of memory, the server is killed or stalls in swap.",
        server_setting_steps(server, f"Set a limit, with room left for {needs}", "maxmemory", "SIZE"),
    )


def always_forks(window: Window, node: NodeSample) -> bool:
    """Whether a server forks to save even if a second copy of its data does not fit. By default, Gossamer does not."""
    if node.address not in window.evidence.settings:
        return "gossamer_version" not in node.info
    return reported_settings(window, node).get("bgsave-default-method") in (None, "fork")


def persists(server: Server) -> bool | None:
    """Whether a server has save points or an AOF; None if it does not tell."""
    settings = reported_settings(server.window, server.node)
    aof = settings.get("appendonly") or server.node.info.get("aof_enabled")
    if settings.get("save") or aof in ("yes", "1"):
        return True
    return None if aof is None or "save" not in settings else False


@server_rule(rank=11, is_risk=True)
def persistence_off(server: Server) -> Iterator[Finding]:
    if persists(server) is not False:
        return
    node = server.node
    has_replicas = node.status.connected_replicas > node.status.stream_readers
    # A Gossamer cluster node always has a replica with more data promoted.
    is_guarded = node.status.guard or (is_in_cluster(node) and "gossamer_version" in node.fields)
    if node.role == PRIMARY and has_replicas and not is_guarded:
        severity, text = CRITICAL, "A restart of this primary empties its replicas too"
        why = "Persistence is off: it restarts without data, and its replicas copy that."
        alternative = Step("Disable automatic restarts", Task("disable-restarts"), is_alternative=True)
    else:
        # The owner of a cache that may evict any key accepts their loss.
        severity, text = NOTICE if evicts_any_key(node) else WARNING, "Persistence is off"
        why = "A restart loses all keys that no other server has."
        alternative = ignore_step(PERSISTENCE_OFF, Condition("cache", "If it is a cache"))
    steps = server_setting_steps(server, "Turn the AOF on", "appendonly", "yes", alternative)
    yield server.finding(severity, PERSISTENCE_OFF, text, why, steps)


@server_rule(rank=12, is_risk=True)
def missing_password(server: Server) -> Iterator[Finding]:
    window, node = server.window, server.node
    if node.address not in window.evidence.passwordless:
        return
    settings = reported_settings(window, node)
    bound = set((settings.get("bind") or "").replace("-", " ").split())
    is_local = bool(bound) and bound <= LOOPBACK
    is_closed = is_local or settings.get("protected-mode") == "yes"
    is_open = not is_closed and "bind" in settings and "protected-mode" in settings
    if not is_open and (peers := protected_peers(server)):
        yield server.finding(
            WARNING,
            kinds.NO_PASSWORD,
            "The server has no password, unlike the others",
            f"{peers[0]} requires one. This server refuses the clients that send it, and admits those that send none.",
            password_steps(server),
            variant="differs",
        )
    elif is_closed:
        create_users = Step("Create ACL users", file_command("acl", "SUBCOMMAND"), is_alternative=True)
        yield server.finding(
            NOTICE,
            kinds.NO_PASSWORD,
            "Every local user has full access",
            "No password is required. Other hosts cannot connect.",
            password_steps(server, create_users),
        )
    elif is_open:
        yield server.finding(
            CRITICAL,
            kinds.NO_PASSWORD,
            "Anyone who can reach the server has full access",
            "No password is required, and other hosts can connect. Attackers scan for such servers.",
            [
                *password_steps(server),
                Step("Put the port behind a firewall", Task("close-port")),
            ],
        )
    else:
        yield server.finding(
            WARNING,
            kinds.NO_PASSWORD,
            "No password is required",
            "Without CONFIG GET, doctor cannot tell whether other hosts can connect.",
            [
                Step("Check `bind` and `protected-mode`", Task("check-settings")),
                Step(
                    "Set `requirepass`",
                    Change("set-without-config", directives=("requirepass",)),
                    is_alternative=True,
                ),
                *auth_pass_steps(server, NEW_PASSWORD),
            ],
        )


@server_rule(rank=13, is_risk=True)
def unusable_indexes(server: Server) -> Iterator[Finding]:
    if not (names := server.node.info.get("rdb_unusable_indexes")):
        return
    steps = [
        Step(
            "Correct that for the next start",
            Task("enable-search"),
            condition=Condition("search-missing", "If that names a missing extra or builtin-modules"),
        ),
        Step(
            "Run your application's FT.CREATE for each index on the primary",
            Task("create-indexes"),
            is_alternative=True,
        ),
        ignore_step(UNUSABLE_INDEX, Condition("unused", "If you do not need them")),
    ]
    yield server.finding(
        WARNING,
        UNUSABLE_INDEX,
        f"These search indexes cannot be queried: {names}",
        "The server keeps their definitions in its files, and tries them at each start. The documents are intact. "
        "`rdb_last_load_warning` in INFO says why it cannot use them.",
        steps,
        variant=names,
    )


@server_rule(rank=14, is_risk=True)
def refused_config(server: Server) -> Iterator[Finding]:
    if server.node.address in server.window.evidence.without_config:
        ask_provider = Step(
            "Check the settings with your provider", Task("ask-provider"), is_alternative=True
        )
        yield server.finding(
            NOTICE,
            NO_CONFIG,
            "The configuration was not checked",
            "CONFIG GET is disabled or denied, so persistence and network settings are unknown.",
            [USE_DOCTOR_USER, ask_provider],
        )


@server_rule(rank=15, is_risk=True)
def unreported(server: Server) -> Iterator[Finding]:
    if missing := {check: names for check, names in missing_figures(server).items() if names}:
        checks = ", ".join(missing)
        yield server.finding(
            NOTICE,
            UNREPORTED,
            f"Not checked: {checks}",
            f"The server does not report {', '.join(chain(*missing.values()))}.",
            [Step("Check these with your provider", Task("ask-provider"))],
            variant=checks,
        )


def missing_figures(server: Server) -> dict[str, list[str]]:
    """By check: the fields and settings that it needs, and that the server leaves out."""
    node, needed = server.node, dict(CHECKED_FIELDS)
    if node.role == REPLICA and not node.status.is_starting:
        needed["the link to its primary"] = ("master_link_status",)
    missing = {check: [name for name in names if name not in node.info] for check, names in needed.items()}
    settings = server.window.evidence.settings.get(node.address)
    if settings is not None and persists(server) is None:
        missing["persistence"] = [name for name in ("save", "appendonly") if name not in settings]
    return missing


@server_rule(rank=16, is_risk=True)
def slow_fork(server: Server) -> Iterator[Finding]:
    if (fork_us := server.number("latest_fork_usec")) > SLOW_FORK_US:
        steps = [Step("Use more, smaller servers", Task("add-shards")), CHECK_HUGE_PAGES]
        yield server.finding(
            WARNING,
            SLOW_FORK,
            "The server stalls whenever it saves",
            f"The last fork took {fork_us / 1000:.0f} ms.",
            steps,
        )


@sample_rule(rank=20, is_risk=True)
def room_to_fork(window: Window) -> Iterator[Finding]:
    """Check whether each host has enough memory for its servers while their child processes save."""
    hosts: dict[str, list[NodeSample]] = {}
    for node in window.latest.nodes:
        if node.fields and node.role != SENTINEL:
            hosts.setdefault(parse_address(node.address).host, []).append(node)
    for host, nodes in hosts.items():
        host_bytes = max(largest_figure(node, "total_system_memory") for node in nodes)
        used_bytes = sum(largest_figure(node, "used_memory_rss", "maxmemory") for node in nodes)
        forking = [node for node in nodes if always_forks(window, node)]
        copied_bytes = max((largest_figure(node, "used_memory", "maxmemory") for node in forking), default=0)
        if host_bytes and forking and used_bytes + copied_bytes > host_bytes:
            largest = max(forking, key=lambda node: largest_figure(node, "used_memory", "maxmemory"))
            yield Finding(
                WARNING,
                NO_ROOM_TO_FORK,
                Place(forking[0].system, host=host),
                "There is no room for a fork",
                f"The servers may take {size_text(used_bytes)} of {size_text(host_bytes)}; while one saves, "
                f"each page that is written is copied: up to {size_text(copied_bytes)} more.",
                steps=[
                    Step(
                        f"Lower the maxmemory of {largest.address}",
                        Change("lower-maxmemory", largest.address, ("maxmemory",)),
                    ),
                    Step("Add memory to the host", Task("add-memory"), is_alternative=True),
                ],
            )


def largest_figure(node: NodeSample, *names: str) -> float:
    """The largest of these numbers that the server reports; 0 if it reports none."""
    return max(filter(None, map(node.number, names)), default=0.0)

"""The rules for one server's connections: their number, their buffers, and those that the server closes."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import Final, NamedTuple

from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.rules.replica_links import disk_backlog_remedy, keeps_backlog_on_disk
from gossamer.ops.diagnosis.server_view import NAMED, Server, command_text, duration
from gossamer.ops.diagnosis.steps import PREVENT, Step
from gossamer.ops.sampling.client_list import (
    IDLE_S,
    KEPT_BUFFERED,
    NEAR_LIMIT,
    UNKNOWN_COMMAND,
    Client,
    clients_of,
)
from gossamer.ops.sampling.local_host import RESERVED_FILES
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, SENTINEL

REJECTED: Final = Kind("rejected", "The server rejects connections, or has rejected some since its start.")
PROTECTED_MODE: Final = Kind(
    "protected-mode", "The server refuses clients on other hosts, because it has no password."
)
CONNECTIONS: Final = Kind("connections", "The number of connections is near `maxclients`, or keeps growing.")
CONNECTION_CHURN: Final = Kind("connection-churn", "Clients open many connections, for a few commands each.")
CLIENT_BUFFERS: Final = Kind(
    "client-buffers", "A client's unread replies or unexecuted requests pile up in the server's memory."
)
MONITOR_CLIENT: Final = Kind("monitor-client", "A client runs `MONITOR`.")
OUTPUT_LIMIT_REACHED: Final = Kind(
    "output-limit", "Clients were disconnected by `client-output-buffer-limit`."
)
QUERY_LIMIT_REACHED: Final = Kind("query-limit", "Clients were disconnected by `client-query-buffer-limit`.")
EVICTED_CLIENTS: Final = Kind("evicted-clients", "Clients were disconnected by `maxmemory-clients`.")
IDLE_TIMEOUT: Final = Kind(
    "idle-timeout", "`timeout` closes idle connections sooner than connection pools expect."
)
KILLED_CLIENTS: Final = Kind("killed-clients", "A client keeps sending `CLIENT KILL`, outside a failover.")

LEAKED: Final = 50  # within the window
FEW_LEAKED: Final = 10  # enough if the limit is then reached soon
FULL_SOON_S: Final = 600
CHURN_PER_S: Final = 50
STORM_PER_S: Final = 200
COMMANDS_PER_CONNECTION: Final = 20
BUFFER_BYTES: Final = 4 << 20
BUFFER_SHARE: Final = 0.1  # of maxmemory

DEFAULT_MAXCLIENTS: Final = 10_000
CLOSED_BY_HAND: Final = 10  # connections, each with a step of its own
USUAL_FILE_LIMITS: Final = (64, 128, 256, 512, 1024, 2048, 4096, 8192)
SHORT_TIMEOUT_S: Final = 15
POOL_TIMEOUT_S: Final = 60  # pools usually check or close their idle connections within this time
OUTPUT_LIMIT: Final = "client-output-buffer-limit"
PUBSUB_LIMITS: Final = (32 << 20, 8 << 20)  # the defaults
IN_THE_LOG: Final = "The server's log names them."
KILLS: Final = 3
STUCK_S: Final = 2
MONITORED_PER_S: Final = 100
PROTECTED_STEPS: Final = (Step("On its host, set requirepass, and give the clients that password"),)


def sources(server: Server) -> str:
    return "; ".join(
        f"{each.connections} from {each.label}"
        + (f", {each.idle} idle for {IDLE_S} s" if each.idle else "")
        + (f", most after {command_text(each.command)}" if each.command not in ("", UNKNOWN_COMMAND) else "")
        for each in server.clients.sources
    )


def raising_file_limit(address: str, process_id: int, maxclients: int) -> list[Step]:
    files = 2 * max(maxclients, DEFAULT_MAXCLIENTS)
    command = f"prlimit --pid {process_id or 'PID'} --nofile={files}"
    return [
        Step(
            f"As root on the host of {address}, raise its limit of open files with {command} "
            "(for a container, outside it and with the host's process ID)"
        ),
        Step(
            f"Allow {number_of(files, 'open file')} in the service's definition too (LimitNOFILE, ulimit -n)",
            phase=PREVENT,
        ),
    ]


@server_rule(rank=140, roles=(PRIMARY, REPLICA, SENTINEL))
def connections(server: Server) -> Iterator[Finding]:
    limit, rejected = server.number("maxclients"), server.growth("rejected_connections")
    count = server.number("connected_clients") + server.number("cluster_connections")
    if not (rejected or count >= limit * NEAR_LIMIT > 0 or server.growth("connected_clients") >= FEW_LEAKED):
        return
    figures = f"{number_of(count, 'is', 'are')} open, and maxclients is {f'{limit:.0f}' if limit else 'not reported'}."
    figures += server.difference("maxclients")
    if (blocked := server.number("blocked_clients")) * 2 > count:
        figures += f" {blocked:.0f} wait in blocking commands."
    steps = [Step("Fix or restart the client that holds most connections")]
    raised = server.larger_value("maxclients") or int(limit + max(limit / 2, 100))
    if (files := int(limit) + RESERVED_FILES) in USUAL_FILE_LIMITS:
        figures += (
            f" The server lowers it to that if it may open only {number_of(files, 'file')} (ulimit -n)."
        )
        steps = raising_file_limit(server.node.address, int(server.number("process_id")), raised)
        steps += server.config_set("maxclients", raised, "Raise maxclients")
    elif limit:
        steps += server.config_set(
            "maxclients", raised, "If they are needed, raise maxclients", is_alternative=True
        )
    counts = [each.number("connected_clients") or 0 for each in server.answers]
    added = counts[-1] - counts[0]
    if rejected and not may_have_been_full(server):
        other = " Its log says if it lacks file descriptors instead." * (
            "gossamer_version" in server.node.info
        )
        yield server.finding(
            CRITICAL, PROTECTED_MODE, "The server refuses all clients on other hosts",
            f"{number_of(rejected, 'connection was', 'connections were')} refused {server.span}, "
            "although maxclients was not reached. Without a "
            f"password, protected-mode accepts only local connections.{other}", PROTECTED_STEPS,
        )  # fmt: skip
    elif rejected:
        why = f"{number_of(rejected, 'connection was', 'connections were')} refused {server.span}: {figures}"
        yield server.finding(
            CRITICAL if count >= limit * NEAR_LIMIT > 0 else WARNING, REJECTED, "Connections are being rejected",
            why, steps, who=sources(server),
        )  # fmt: skip
    elif count >= limit * NEAR_LIMIT > 0:
        text = "The connections are near maxclients"
        yield server.finding(WARNING, CONNECTIONS, text, figures, steps, who=sources(server))
    elif len(counts) > 2 and added >= FEW_LEAKED and all(a < b for a, b in pairwise(counts)):
        left_s = (limit - count) / server.rate(added)
        if added >= LEAKED or 0 < left_s <= FULL_SOON_S:
            outlook = f" At this rate, it is reached in {duration(left_s)}." if limit else ""
            yield server.finding(
                NOTICE, CONNECTIONS, "The number of connections keeps growing",
                f"{number_of(added, 'was', 'were')} added {server.span}: "
                f"{figures}{outlook}", steps, who=sources(server),
            )  # fmt: skip


def may_have_been_full(server: Server) -> bool:
    """Whether the accepted connections could have reached maxclients within the window, if none had closed."""
    accepted = server.window.growth(server.node, "total_connections_received")
    sorts = ("connected_clients", "connected_slaves", "cluster_connections")
    most = max(sum(each.number(name) or 0 for name in sorts) for each in server.answers)
    limit = min(each.number("maxclients") or 0 for each in server.answers)
    return accepted is None or most + accepted >= limit * NEAR_LIMIT


@server_rule(rank=330)
def churn(server: Server) -> Iterator[Finding]:
    closed = server.closed - server.rejected.get("psync", 0)  # a refused replica retries at once
    if server.rate(closed) < CHURN_PER_S:
        return
    if (commands := server.growth("total_commands_processed") / closed) <= COMMANDS_PER_CONNECTION:
        newest = ", ".join(each.label for each in server.clients.sources if each.new)
        yield server.finding(
            WARNING if server.rate(closed) >= STORM_PER_S else NOTICE, CONNECTION_CHURN,
            "Clients connect anew for every few commands",
            f"{number_of(closed, 'connection was', 'connections were')} opened and closed {server.span}. "
            f"Commands for each: {commands:.1f}.",
            [Step("Use a connection pool, and let clients wait before they connect again after an error")],
            who="; ".join(filter(None, (server.senders(server.time_us), newest and f"new connections from {newest}"))),
            leads_to=["cpu", "rejected"],
        )  # fmt: skip


def disconnect(server: Server, client: Client, loses: str = "") -> Step:
    return Step("Close its connection", server.cli("CLIENT", "KILL", "ID", client.number), loses)


def has_stayed(server: Server, client: Client, least_bytes: float) -> bool:
    """One large reply or request needs its buffer only for a moment."""
    return client.idle_s >= STUCK_S or any(
        other.number == client.number and least_bytes <= other.held_bytes <= client.held_bytes
        for earlier in map(clients_of, server.answers[:-1])
        if earlier.at < server.clients.at
        for other in earlier.buffered
    )


def buffer_fault(client: Client) -> tuple[str, str, str]:
    """The alert's text, what the buffer holds, and the advice."""
    if client.input_bytes > client.output_bytes:
        return (
            "A client piles up requests",
            "of its requests, or of an open MULTI, have not run",
            "Make it send smaller batches",
        )
    if client.is_subscriber:
        return (
            "A subscriber does not keep up",
            "of messages wait for it",
            "Make it read faster, or publish less",
        )
    return (
        "A client does not read its replies",
        "of replies wait for it",
        "Make it read while it sends, or ask for less",
    )


@server_rule(rank=280)
def buffers(server: Server) -> Iterator[Finding]:
    clients = server.clients
    threshold = min(BUFFER_BYTES, server.number("maxmemory") * BUFFER_SHARE or BUFFER_BYTES)
    stuck = [
        each
        for each in clients.buffered
        if each not in clients.monitors and has_stayed(server, each, threshold)
    ]
    if sum(each.held_bytes for each in stuck) < threshold:
        return
    text, content, advice = fault = buffer_fault(stuck[0])
    alike = [each for each in stuck if buffer_fault(each) == fault]
    why = f"{size_text(stuck[0].held_bytes)} {content}. They count towards maxmemory."
    if len(alike) > 1:
        bound = "At least " if len(clients.buffered) == KEPT_BUFFERED else ""
        why += (
            f" {bound}{number_of(len(alike), 'such client')} hold "
            f"{size_text(sum(each.held_bytes for each in alike))} together."
        )
    if len(clients.buffered) == KEPT_BUFFERED and (total := server.number("mem_clients_normal")):
        why += f" The buffers of all clients take {size_text(total)}."
    steps = [disconnect(server, each, "the requests and replies in its buffers") for each in sorted(alike)]
    if len(alike) > CLOSED_BY_HAND:
        steps = [Step("Restart these clients", loses="the requests and replies in their buffers")]
    who = "; ".join(
        each.label if each.command == UNKNOWN_COMMAND else f"{command_text(each.command)} from {each.label}"
        for each in alike[:NAMED]
    )
    yield server.finding(
        WARNING, CLIENT_BUFFERS, text, why, [*steps, Step(advice, phase=PREVENT)], who=who,
        leads_to=["memory", "output-limit"], since=clients.at - stuck[0].idle_s, is_lower_bound=True,
    )  # fmt: skip


@server_rule(rank=270)
def monitors(server: Server) -> Iterator[Finding]:
    for client in server.clients.monitors[:1]:
        rate = server.rate(server.growth("total_commands_processed"))
        yield server.finding(
            WARNING if rate >= MONITORED_PER_S or client.output_bytes >= BUFFER_BYTES else NOTICE, MONITOR_CLIENT,
            "A client runs MONITOR",
            f"The server copies every command to it, {rate:.0f} a second, and holds {size_text(client.output_bytes)} "
            "that it has not read.",
            [disconnect(server, client)], who=client.label, since=server.clients.at - client.age_s,
            leads_to=["memory", "cpu", "output-limit"],
        )  # fmt: skip


@server_rule(rank=240)
def idle_timeout(server: Server) -> Iterator[Finding]:
    """No counter tells these disconnections from others, so the rule judges the setting."""
    if not 0 < (timeout_s := server.settings.number("timeout") or 0) < POOL_TIMEOUT_S:
        return
    ended = max(0, server.number("total_connections_received") - server.number("connected_clients"))
    yield server.finding(
        WARNING if timeout_s <= SHORT_TIMEOUT_S else NOTICE, IDLE_TIMEOUT,
        f"The server closes connections that are idle for {timeout_s} s",
        f"timeout is {timeout_s}, so a pooled connection fails at its next use after such a pause. "
        f"{number_of(ended, 'connection has', 'connections have')} ended since the start, "
        f"for any reason.{server.difference('timeout')}",
        server.config_set("timeout", max(server.larger_value("timeout"), 5 * POOL_TIMEOUT_S), "Raise timeout"),
    )  # fmt: skip


@server_rule(rank=250)
def killed_clients(server: Server) -> Iterator[Finding]:
    """A failover or a switchover closes connections too, but only at one moment."""
    counts = {each.fields.get("cmdstat_client|kill") for each in server.answers}
    is_planned = server.successes("slaveof", "replicaof", "failover", "acl|setuser")
    if min(len(counts), server.successes("client|kill"), server.closed) >= KILLS and not is_planned:
        yield server.finding(
            WARNING, KILLED_CLIENTS, "A client keeps closing the connections of others",
            f"CLIENT KILL ran {number_of(server.successes('client|kill'), 'time')}, "
            f"and {number_of(server.closed, 'connection')} ended {server.span}.",
            [Step("Stop the client that sends CLIENT KILL")], who=server.senders(["client|kill"]),
            leads_to=["connection-churn"],
        )  # fmt: skip


@server_rule(rank=170)
def disconnections(server: Server) -> Iterator[Finding]:
    for limit in BUFFER_LIMITS:
        if count := server.growth(limit.counter):
            yield disconnection_alert(server, limit, WARNING, f"{count:.0f} {server.span}")


def disconnection_alert(server: Server, limit: BufferLimit, severity: str, amount: str) -> Finding:
    """The closed clients are gone, so only the server's log has their addresses for certain."""
    suspects = "; ".join(
        f"probably {command_text(each.command)} from {each.label}"
        for each in server.clients.buffered[:NAMED] or server.clients.subscribers
    ) or server.senders(server.time_us)
    if limit.kind == OUTPUT_LIMIT_REACHED and server.growth("sync_full"):
        suspects = "probably a replica"
    value, raised = limit.values(server, server.settings.get(limit.setting) or "")
    steps = server.config_set(limit.setting, raised, f"If the host has room, raise {limit.setting}")
    if not raised:
        steps = (Step(f"{limit.advice}, or raise {limit.setting}"),)
    disk_cause = ""
    if (
        limit.kind == OUTPUT_LIMIT_REACHED
        and has_lost_replicas(server)
        and keeps_backlog_on_disk(server.node)
    ):
        disk_cause, disk_steps = disk_backlog_remedy(server.node)
        steps = (*steps, *disk_steps) if raised else (Step(limit.advice), *disk_steps)
    return server.finding(
        severity, limit.kind, f"Clients are disconnected {limit.reason}",
        f"{amount} exceeded {limit.setting}{value and f', which is {value}'}. {IN_THE_LOG}"
        + server.difference(limit.setting) + (disk_cause and f" {disk_cause}"),
        steps,
        who="" if limit.kind == QUERY_LIMIT_REACHED else suspects,
    )  # fmt: skip


def has_lost_replicas(server: Server) -> bool:
    return server.number("sync_full") + server.number("sync_partial_ok") > server.number("connected_slaves")


def output_limits(server: Server, value: str) -> tuple[str, str]:
    """Only the classes of clients that this server has, and limits, can be the cause."""
    is_used = {
        "normal": True,
        "pubsub": server.total("subscribe", "psubscribe", "ssubscribe") > 0,
        "slave": has_lost_replicas(server),
    }
    texts, raised = [], []
    for name, *numbers in re.findall(r"(\w+) (\d+) (\d+) (\d+)", value):
        hard, soft, seconds = map(int, numbers)
        if not (hard or soft) or not is_used.get(name, is_used["slave"]):
            continue
        parts = ([size_text(hard)] if hard else []) + ([f"{size_text(soft)} for {seconds} s"] if soft else [])
        texts.append(f"{' or '.join(parts)} in the class {name}")
        if name == "normal":
            raised.append("normal 0 0 0")
        elif name == "pubsub" and (0 < hard < PUBSUB_LIMITS[0] or 0 < soft < PUBSUB_LIMITS[1]):
            raised.append(
                f"pubsub {hard and max(hard, PUBSUB_LIMITS[0])} {soft and max(soft, PUBSUB_LIMITS[1])} 60"
            )
    return ", and ".join(texts), " ".join(raised)


def byte_limit(server: Server, value: str) -> tuple[str, str]:
    if not value.isdecimal():
        return value, ""
    return size_text(int(value)), f"{max(64, 4 * int(value) >> 20)}mb"


class BufferLimit(NamedTuple):
    kind: str
    counter: str
    setting: str
    reason: str
    advice: str
    values: Callable[
        [Server, str], tuple[str, str]
    ]  # the setting in words, and a better value if one is known


BUFFER_LIMITS: Final = (
    BufferLimit(
        OUTPUT_LIMIT_REACHED, "client_output_buffer_limit_disconnections", OUTPUT_LIMIT, "for unread replies",
        "Make them read faster or ask for less", output_limits,
    ),
    BufferLimit(
        QUERY_LIMIT_REACHED, "client_query_buffer_limit_disconnections", "client-query-buffer-limit",
        "for large requests", "Make them send smaller values and transactions", byte_limit,
    ),
    BufferLimit(
        EVICTED_CLIENTS, "evicted_clients", "maxmemory-clients", "to free memory",
        "Make them use smaller values and pipelines", byte_limit,
    ),
)  # fmt: skip

"""The rules for one server's connections: their number, and those that it rejects or closes."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.commands import NEW_PASSWORD
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Change, Condition, Task
from gossamer.ops.diagnosis.changed_settings import is_lowered
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.passwords import auth_pass_steps
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.server_view import Server, command_text, duration
from gossamer.ops.diagnosis.steps import PREVENT, Step
from gossamer.ops.sampling.client_list import IDLE_S, NEAR_LIMIT, UNKNOWN_COMMAND
from gossamer.ops.sampling.local_host import RESERVED_FILES
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, SENTINEL

REJECTED: Final = Kind(
    "rejected",
    "The server rejects connections, or has rejected some since its start.",
    caused_by={"maxclients": is_lowered},
)
PROTECTED_MODE: Final = Kind(
    "protected-mode", "The server refuses clients on other hosts, because it has no password."
)
CONNECTIONS: Final = Kind(
    "connections",
    "The number of connections is near `maxclients`, or keeps growing.",
    caused_by={"maxclients": is_lowered},
)
IDLE_TIMEOUT: Final = Kind(
    "idle-timeout",
    "`timeout` closes idle connections sooner than connection pools expect.",
    caused_by={"timeout": is_lowered},
)
KILLED_CLIENTS: Final = Kind("killed-clients", "A client keeps sending `CLIENT KILL`, outside a failover.")

LEAKED: Final = 50  # within the window
FEW_LEAKED: Final = 10  # enough if the limit is then reached soon
FULL_SOON_S: Final = 600
CHURN_PER_S: Final = 50
STORM_PER_S: Final = 200
COMMANDS_PER_CONNECTION: Final = 20
DEFAULT_MAXCLIENTS: Final = 10_000
USUAL_FILE_LIMITS: Final = (64, 128, 256, 512, 1024, 2048, 4096, 8192)
SHORT_TIMEOUT_S: Final = 15
POOL_TIMEOUT_S: Final = 60  # pools usually check or close their idle connections within this time
KILLS: Final = 3
PROTECTED_STEPS: Final = (
    Step("On its host, set requirepass", Change("set-password", directives=("requirepass",))),
    Step("Give the clients that password", Task("fix-client-login")),
)


@server_rule(rank=140, roles=(PRIMARY, REPLICA, SENTINEL))
def connections(server: Server) -> Iterator[Finding]:
    if server.growth("rejected_connections"):
        yield rejection_finding(server) if may_have_been_full(server) else protected_mode_finding(server)
    elif is_near_maxclients(server):
        yield server.finding(
            WARNING,
            CONNECTIONS,
            "The connections are near maxclients",
            connection_figures(server),
            maxclients_steps(server),
            who=connection_sources(server),
        )
    elif server.growth("connected_clients") >= FEW_LEAKED:
        yield from leaked_connections(server)


def open_connections(server: Server) -> float:
    return server.number("connected_clients") + server.number("cluster_connections")


def is_near_maxclients(server: Server) -> bool:
    return open_connections(server) >= server.number("maxclients") * NEAR_LIMIT > 0


def may_have_been_full(server: Server) -> bool:
    """Whether the accepted connections could have reached maxclients within the window, if none had closed."""
    accepted = server.window.growth(server.node, "total_connections_received")
    sorts = ("connected_clients", "connected_slaves", "cluster_connections")
    most = max(sum(each.number(name) or 0 for name in sorts) for each in server.answers)
    limit = min(each.number("maxclients") or 0 for each in server.answers)
    return accepted is None or most + accepted >= limit * NEAR_LIMIT


def refusals_text(server: Server) -> str:
    count = number_of(server.growth("rejected_connections"), "connection was", "connections were")
    return f"{count} refused {server.span}"


def rejection_finding(server: Server) -> Finding:
    return server.finding(
        CRITICAL if is_near_maxclients(server) else WARNING,
        REJECTED,
        "Connections are being rejected",
        f"{refusals_text(server)}: {connection_figures(server)}",
        maxclients_steps(server),
        who=connection_sources(server),
        variant="counted",
    )


def protected_mode_finding(server: Server) -> Finding:
    why = (
        f"{refusals_text(server)}, although maxclients was not reached. "
        "Without a password, protected-mode accepts only local connections."
    )
    if "gossamer_version" in server.node.info:
        why += " Its log says if it lacks file descriptors instead."
    title = "The server refuses all clients on other hosts"
    # A new password shuts out the clients that work now.
    is_protected = (
        server.settings.get("protected-mode") == "yes" and server.settings.get("requirepass") == "(not set)"
    )
    look = Step(
        "Check its protected-mode, and the error that the refused clients get", Task("check-settings")
    )
    steps = [*PROTECTED_STEPS, *auth_pass_steps(server, NEW_PASSWORD)] if is_protected else [look]
    return server.finding(CRITICAL, PROTECTED_MODE, title, why, steps)


def leaked_connections(server: Server) -> Iterator[Finding]:
    """Report a number of connections that has grown in every sample."""
    counts = [each.number("connected_clients") or 0 for each in server.answers]
    added, limit = counts[-1] - counts[0], server.number("maxclients")
    if len(counts) <= 2 or added < FEW_LEAKED or any(before >= after for before, after in pairwise(counts)):
        return
    left_s = (limit - open_connections(server)) / server.rate(added)
    if added >= LEAKED or 0 < left_s <= FULL_SOON_S:
        outlook = f" At this rate, it is reached in {duration(left_s)}." if limit else ""
        yield server.finding(
            NOTICE,
            CONNECTIONS,
            "The number of connections keeps growing",
            f"{number_of(added, 'was', 'were')} added {server.span}: {connection_figures(server)}{outlook}",
            maxclients_steps(server),
            who=connection_sources(server),
        )


def suspected_file_limit(server: Server) -> int:
    """The usual limit of open files from which the server would derive its maxclients; 0 if there is none."""
    files = int(server.number("maxclients")) + RESERVED_FILES
    return files if files in USUAL_FILE_LIMITS else 0


def connection_figures(server: Server) -> str:
    count, limit = open_connections(server), server.number("maxclients")
    limit_text = f"{limit:.0f}" if limit else "not reported"
    figures = f"{number_of(count, 'is', 'are')} open, and maxclients is {limit_text}."
    figures += server.difference("maxclients")
    if (blocked := server.number("blocked_clients")) * 2 > count:
        figures += f" {blocked:.0f} wait in blocking commands."
    if files := suspected_file_limit(server):
        figures += (
            f" The server lowers it to that if it may open only {number_of(files, 'file')} (ulimit -n)."
        )
    return figures


def connection_sources(server: Server) -> str:
    """For `Finding.who`: the hosts and clients that hold most connections."""
    sources = []
    for source in server.clients.sources:
        text = f"{source.connections} from {source.label}"
        if source.idle:
            text += f", {source.idle} idle for {IDLE_S} s"
        if source.command not in ("", UNKNOWN_COMMAND):
            text += f", most after {command_text(source.command)}"
        sources.append(text)
    return "; ".join(sources)


def maxclients_steps(server: Server) -> list[Step]:
    limit = server.number("maxclients")
    raised = server.larger_value("maxclients") or int(limit + max(limit / 2, 100))
    if suspected_file_limit(server):
        return [
            *file_limit_steps(server.node.address, int(server.number("process_id")), raised),
            *server.config_set("maxclients", raised, "Raise maxclients"),
        ]
    steps = [Step("Fix or restart the client that holds most connections", Task("restart-client"))]
    if limit:
        needed = Condition("connections-needed", "If they are needed")
        steps += server.config_set(
            "maxclients", raised, "Raise maxclients", is_alternative=True, condition=needed
        )
    return steps


def file_limit_steps(address: str, process_id: int, maxclients: int) -> list[Step]:
    """The steps that let a server open enough files for this many clients."""
    files = 2 * max(maxclients, DEFAULT_MAXCLIENTS)
    task = Task("raise-file-limit", address)
    return [
        Step(
            f"As root on the host of {address}, run prlimit --pid {process_id or 'PID'} --nofile={files}",
            task,
        ),
        Step(
            "Run that outside the container, with the host's process ID",
            task,
            is_alternative=True,
            condition=Condition("in-container", "If it runs in a container", (address,)),
        ),
        Step(
            f"Allow {number_of(files, 'open file')} in the service's definition too (LimitNOFILE, ulimit -n)",
            Task("keep-file-limit", address),
            phase=PREVENT,
        ),
    ]


@server_rule(rank=330)
def churn(server: Server) -> Iterator[Finding]:
    closed = server.closed - server.rejected.get("psync", 0)  # a refused replica retries at once
    if server.rate(closed) < CHURN_PER_S:
        return
    commands = server.growth("total_commands_processed") / closed
    if commands > COMMANDS_PER_CONNECTION:
        return
    who = [server.senders(server.time_us)]
    if newest := ", ".join(each.label for each in server.clients.sources if each.new):
        who.append(f"new connections from {newest}")
    yield server.finding(
        WARNING if server.rate(closed) >= STORM_PER_S else NOTICE,
        kinds.CONNECTION_CHURN,
        "Clients connect anew for every few commands",
        f"{number_of(closed, 'connection was', 'connections were')} opened and closed {server.span}. "
        f"Commands for each: {commands:.1f}.",
        [Step("Give the clients a connection pool that waits before it reconnects", Task("use-pool"))],
        who="; ".join(filter(None, who)),
        leads_to=[kinds.CPU, REJECTED],
    )


@server_rule(rank=240)
def idle_timeout(server: Server) -> Iterator[Finding]:
    """Judge the setting, because no counter tells these disconnections from others."""
    if not 0 < (timeout_s := server.settings.number("timeout") or 0) < POOL_TIMEOUT_S:
        return
    ended = max(0, server.number("total_connections_received") - server.number("connected_clients"))
    raised_s = max(server.larger_value("timeout"), 5 * POOL_TIMEOUT_S)
    yield server.finding(
        WARNING if timeout_s <= SHORT_TIMEOUT_S else NOTICE,
        IDLE_TIMEOUT,
        f"The server closes connections that are idle for {timeout_s} s",
        f"timeout is {timeout_s}, so a pooled connection fails at its next use after such a pause. "
        f"{number_of(ended, 'connection has', 'connections have')} ended since the start, "
        f"for any reason.{server.difference('timeout')}",
        server.config_set("timeout", raised_s, "Raise timeout"),
    )


@server_rule(rank=250)
def killed_clients(server: Server) -> Iterator[Finding]:
    """Report CLIENT KILL in several samples. A failover or a switchover sends it too, but only at one moment."""
    counts = {each.fields.get("cmdstat_client|kill") for each in server.answers}
    is_planned = server.successes("slaveof", "replicaof", "failover", "acl|setuser")
    if min(len(counts), server.successes("client|kill"), server.closed) >= KILLS and not is_planned:
        yield server.finding(
            WARNING,
            KILLED_CLIENTS,
            "A client keeps closing the connections of others",
            f"CLIENT KILL ran {number_of(server.successes('client|kill'), 'time')}, "
            f"and {number_of(server.closed, 'connection')} ended {server.span}.",
            [Step("Stop the client that sends CLIENT KILL", Task("stop-client"))],
            who=server.senders(["client|kill"]),
            leads_to=[kinds.CONNECTION_CHURN],
        )

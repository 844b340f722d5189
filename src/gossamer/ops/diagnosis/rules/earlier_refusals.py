"""The rules for clients that a server has rejected or disconnected before the doctor's run.

The counters tell no time. If the log or the uptime shows that it was recent, it is an incident, and otherwise a risk.
"""

from __future__ import annotations

from collections.abc import Iterator

from gossamer.ops.diagnosis.actions import Task
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.rules.buffer_limits import (
    BUFFER_LIMITS,
    OUTPUT_SETTING,
    BufferLimit,
    disconnection_finding,
    output_classes,
)
from gossamer.ops.diagnosis.rules.clients import REJECTED, connection_sources
from gossamer.ops.diagnosis.server_log import FRESH_S, ClosedClient, closed_clients
from gossamer.ops.diagnosis.server_view import RECENT_S, Server, duration
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, SENTINEL


@server_rule(rank=1100, roles=(PRIMARY, REPLICA, SENTINEL))
def recent_refusals(server: Server) -> Iterator[Finding]:
    """Report the refusals that are known to be recent. `stat` reports them only while they happen."""
    if not server.window.evidence.is_collected:
        return
    uptime_s = server.node.number("uptime_in_seconds")
    started_at = server.node.at - uptime_s if uptime_s is not None and uptime_s <= RECENT_S else 0.0
    for limit in BUFFER_LIMITS:
        last = next(iter(closed_clients(server, limit.kind)), None)
        if since := last.at if last else started_at:
            yield from past_disconnections(server, limit, recent_severity(server, since, last), since)
    if started_at:
        yield from past_rejections(server, recent_severity(server, started_at, None), started_at)


@server_rule(rank=100, is_risk=True)
def undated_refusals(server: Server) -> Iterator[Finding]:
    for limit in BUFFER_LIMITS:
        yield from past_disconnections(server, limit, NOTICE)
    yield from past_rejections(server, NOTICE)


def recent_severity(server: Server, since: float, last: ClosedClient | None) -> str:
    """Warn of a fresh refusal, unless the limit may have been raised since. Replicas have their own rules."""
    if since < server.node.at - FRESH_S or (last and last.limit_class == "slave"):
        return NOTICE
    is_unchanged = not server.total("config|set", "config")
    return WARNING if is_unchanged or (last and exceeds_present_limit(server, last)) else NOTICE


def exceeds_present_limit(server: Server, client: ClosedClient) -> bool:
    return any(
        0 < limit_bytes <= client.output_bytes
        for each in output_classes(server.settings.get(OUTPUT_SETTING) or "")
        if each.name == client.limit_class
        for limit_bytes in (each.hard_bytes, each.soft_bytes)
    )


def is_reported(server: Server, kind: Kind) -> bool:
    return server.window.has_finding(kind, Place.of(server.node))


def uptime_span(server: Server) -> str:
    return f"in the {duration(max(1, server.number('uptime_in_seconds')))} since the start"


def past_disconnections(
    server: Server, limit: BufferLimit, severity: str, since: float = 0.0
) -> Iterator[Finding]:
    """Report a limit's counter. The log stands in for the counters that Redis 7.0 lacks."""
    count, span = server.node.number(limit.counter), uptime_span(server)
    if count is None:
        count, span = len(closed_clients(server, limit.kind)), "in the log"
    if count and not is_reported(server, limit.kind):
        yield disconnection_finding(server, limit, severity, f"{count:.0f} {span}", is_past=True, since=since)


def past_rejections(server: Server, severity: str, since: float = 0.0) -> Iterator[Finding]:
    count, limit = server.number("rejected_connections"), server.number("maxclients")
    if not count or is_reported(server, REJECTED):
        return
    if server.number("total_connections_received") + server.number("cluster_connections") >= limit:
        cause, who = f"maxclients is {limit:.0f}", connection_sources(server)
        step = Step("Keep the sum of the clients' pools below maxclients", Task("limit-pools"))
    else:
        cause, who = "maxclients was lower, or protected-mode applied", ""
        step = Step("Check the clients' logs", Task("read-client-log"))
    yield server.finding(
        severity,
        REJECTED,
        "Connections were rejected",
        f"{count:.0f} {uptime_span(server)}: {cause}.",
        [step],
        who=who,
        since=since,
        variant="past",
    )

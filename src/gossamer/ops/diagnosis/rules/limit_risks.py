"""The risks of limits that a server enforces without counting, and of its clock.

All are notices, because the settings may be intended.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from gossamer.ops.common.amounts import size_text
from gossamer.ops.common.memory_sizes import saved_bytes
from gossamer.ops.diagnosis.actions import Condition, EditConfiguration, Task
from gossamer.ops.diagnosis.finding import NOTICE, Finding, Kind, Place
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.rules.logged_causes import TLS_HANDSHAKES, tls_demands
from gossamer.ops.diagnosis.rules.system_risks import CLOCK_SKEW
from gossamer.ops.diagnosis.server_view import Server, duration
from gossamer.ops.diagnosis.steps import Step

ACCEPT_QUEUE: Final = Kind("accept-queue", "`tcp-backlog` is too low for a burst of new connections.")
NO_AOF_REWRITE: Final = Kind(
    "no-aof-rewrite", "Automatic rewrites are off, and the AOF is much larger than the data."
)
TRACKING_TABLE: Final = Kind(
    "tracking-table", "`tracking-table-max-keys` is reached, so the server invalidates unchanged keys."
)

INTERNAL_CLIENTS: Final = 10  # of scripts, modules and the AOF
SHORT_ACCEPT_QUEUE: Final = 128
CLOCK_SKEW_S: Final = 30
AOF_RATIO: Final = 4  # to the memory in use


@server_rule(rank=110, is_risk=True)
def failed_handshakes(server: Server) -> Iterator[Finding]:
    """Count the connections that ended in the handshake. Redis and Valkey give them an ID, but do not count them."""
    if not server.settings.number("tls-port") or server.total("config|resetstat", "config"):
        return
    counted = server.number("total_connections_received") + server.number("rejected_connections")
    failed = max((each.number for each in server.clients.newest), default=0) - counted
    if failed > INTERNAL_CLIENTS and not server.window.has_finding(TLS_HANDSHAKES, Place.of(server.node)):
        advice = "Give the clients that the server's log names TLS, the CA, and any required certificate"
        yield server.finding(
            NOTICE,
            TLS_HANDSHAKES,
            "Connections have ended during the TLS handshake",
            f"Up to {failed:.0f} since the start, including any TCP health checks. {tls_demands(server.node)}.",
            [Step(advice, Task("fix-client-tls", server.node.address))],
        )


@server_rule(rank=120, is_risk=True)
def short_accept_queue(server: Server) -> Iterator[Finding]:
    backlog = server.settings.number("tcp-backlog")
    if backlog is not None and backlog < SHORT_ACCEPT_QUEUE:
        edit = EditConfiguration(server.node.address, "tcp-backlog", "511")
        yield server.finding(
            NOTICE,
            ACCEPT_QUEUE,
            "A burst of new connections waits for seconds, or times out",
            f"tcp-backlog is {backlog}. The kernel drops further connections until the server has accepted those.",
            [Step("Put tcp-backlog 511 into the server's file, for its next start", edit)],
        )


@server_rule(rank=130, is_risk=True)
def full_tracking_table(server: Server) -> Iterator[Finding]:
    name = "tracking-table-max-keys"
    limit = server.settings.number(name) or 0
    if 0 < limit <= server.number("tracking_total_keys"):
        has_room = Condition("has-memory", "If the host has room")
        yield server.finding(
            NOTICE,
            TRACKING_TABLE,
            "Clients must drop cached keys that have not changed",
            f"The table of CLIENT TRACKING is full: {name} is {limit}.",
            server.config_set(name, max(2 * limit, 10**6), "Raise it", condition=has_room),
        )


@server_rule(rank=140, is_risk=True)
def growing_aof(server: Server) -> Iterator[Finding]:
    name, aof_bytes = "auto-aof-rewrite-percentage", server.number("aof_current_size")
    data_bytes = server.number("used_memory") + saved_bytes(server.node.info)
    if server.settings.get(name) == "0" and aof_bytes > data_bytes * AOF_RATIO:
        loses = "the history from which a flush can be undone"
        yield server.finding(
            NOTICE,
            NO_AOF_REWRITE,
            "The append-only file grows without a limit",
            f"It has {size_text(aof_bytes)}, and {name} is 0.",
            server.config_set(name, 100, "Enable rewrites", loses=loses),
        )


@server_rule(rank=150, is_risk=True)
def wrong_clock(server: Server) -> Iterator[Finding]:
    lead_s = -server.our_time(0)
    is_wrong = abs(lead_s) >= CLOCK_SKEW_S + server.node.answer_ms / 1000
    if is_wrong and server.total("expireat", "pexpireat", "time"):
        direction = "ahead of" if lead_s > 0 else "behind"
        yield server.finding(
            NOTICE,
            CLOCK_SKEW,
            f"Its clock is {duration(abs(lead_s))} {direction} that of this host",
            "Clients use absolute times, as with EXPIREAT, so keys expire that much early or late.",
            [Step("Synchronize the hosts' clocks with NTP", Task("synchronize-clocks"))],
            variant="ahead" if lead_s > 0 else "behind",
        )

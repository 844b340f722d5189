"""The limits that a server has enforced before the doctor's run, and those that it enforces without counting."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from gossamer.ops.common.amounts import size_text
from gossamer.ops.common.console import printable
from gossamer.ops.diagnosis.finding import NOTICE, Finding, Kind
from gossamer.ops.diagnosis.legacy_risk import Risk
from gossamer.ops.diagnosis.rules.access import WAS_DENIED, WRONG_OR_OFF, granting_rule
from gossamer.ops.diagnosis.rules.clients import (
    BUFFER_LIMITS,
    disconnection_alert,
    sources,
)
from gossamer.ops.diagnosis.server_view import Server, duration
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.acl_log import denials
from gossamer.ops.sampling.samples import NodeSample, Sample
from gossamer.ops.sampling.setting_changes import all_settings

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


def limit_risks(nodes: Sequence[NodeSample], window: Window) -> Iterator[Risk]:
    """All are notices: the counters tell no time, and the settings may be intended."""
    happening = {(alert.kind, alert.where) for alert in window.findings}
    for node in nodes:
        for rule in (earlier_refusals, failed_handshakes, risky_settings, wrong_clock):
            for each in rule(Server(window, node)):
                if (each.kind, each.where) not in happening:
                    yield Risk(
                        NOTICE, each.kind, each.where, each.text, each.why, each.remedy(), who=each.who
                    )


def earlier_refusals(server: Server, logged: Mapping[str, int] | None = None) -> Iterator[Finding]:
    """`logged` has the disconnections in the log, by kind. They stand in for the counters that Redis 7.0 lacks."""
    span = f"in the {duration(max(1, server.number('uptime_in_seconds')))} since the start"
    for limit in BUFFER_LIMITS:
        counted = server.node.number(limit.counter)
        if count := (logged or {}).get(limit.kind) if counted is None else counted:
            alert = disconnection_alert(
                server, limit, NOTICE, f"{count:.0f} {span if counted else 'in the log'}"
            )
            yield replace(alert, text=f"Clients were disconnected {limit.reason}")
    if count := server.number("rejected_connections"):
        limit_count = server.number("maxclients")
        was_full = (
            server.number("total_connections_received") + server.number("cluster_connections") >= limit_count
        )
        cause = (
            f"maxclients is {limit_count:.0f}"
            if was_full
            else "maxclients was lower, or protected-mode applied"
        )
        yield server.finding(
            NOTICE, "rejected", "Connections were rejected", f"{count:.0f} {span}: {cause}.",
            [Step("Keep the sum of the clients' pools below maxclients" if was_full else "Check the clients' logs")],
            who=sources(server) if was_full else "",
        )  # fmt: skip


def failed_handshakes(server: Server) -> Iterator[Finding]:
    """Redis and Valkey give a connection its ID before the handshake, and count it only afterwards."""
    if not server.settings.number("tls-port") or server.total("config|resetstat", "config"):
        return
    counted = server.number("total_connections_received") + server.number("rejected_connections")
    failed = max((each.number for each in server.clients.newest), default=0) - counted
    if failed > INTERNAL_CLIENTS:
        yield server.finding(
            NOTICE, "tls-handshakes", "Connections have ended during the TLS handshake",
            f"Up to {failed:.0f} since the start, including any TCP health checks. {tls_demands(server.node)}.",
            [Step("Give the clients that the server's log names TLS, the CA, and any required client certificate")],
        )  # fmt: skip


def tls_demands(node: NodeSample) -> str:
    settings = all_settings(node)
    names = ("tls-port", "tls-auth-clients", "tls-protocols", "tls-ciphers", "tls-ciphersuites")
    return printable(", ".join(f"{name} is {settings[name]}" for name in names if settings.get(name)))


def risky_settings(server: Server) -> Iterator[Finding]:
    backlog = server.settings.number("tcp-backlog")
    if backlog is not None and backlog < SHORT_ACCEPT_QUEUE:
        yield server.finding(
            NOTICE, ACCEPT_QUEUE, "A burst of new connections waits for seconds, or times out",
            f"tcp-backlog is {backlog}. The kernel drops further connections until the server has accepted those.",
            [Step("Put tcp-backlog 511 into the server's file, for its next start")],
        )  # fmt: skip
    tracked = server.settings.number("tracking-table-max-keys") or 0
    if 0 < tracked <= server.number("tracking_total_keys"):
        yield server.finding(
            NOTICE, TRACKING_TABLE, "Clients must drop cached keys that have not changed",
            f"The table of CLIENT TRACKING is full: tracking-table-max-keys is {tracked}.",
            server.config_set("tracking-table-max-keys", max(2 * tracked, 10**6), "If there is room, raise it"),
        )  # fmt: skip
    name, aof_bytes = "auto-aof-rewrite-percentage", server.number("aof_current_size")
    if server.settings.get(name) == "0" and aof_bytes > server.number("used_memory") * AOF_RATIO:
        yield server.finding(
            NOTICE, NO_AOF_REWRITE, "The append-only file grows without a limit",
            f"It has {size_text(aof_bytes)}, and {name} is 0.",
            server.config_set(name, 100, "Enable rewrites", loses="the history from which a flush can be undone"),
        )  # fmt: skip


def wrong_clock(server: Server) -> Iterator[Finding]:
    lead_s = -server.our_time(0)
    is_wrong = abs(lead_s) >= CLOCK_SKEW_S + server.node.answer_ms / 1000
    if is_wrong and server.total("expireat", "pexpireat", "time"):
        yield server.finding(
            NOTICE, "clock-skew",
            f"Its clock is {duration(abs(lead_s))} {'ahead of' if lead_s > 0 else 'behind'} that of this host",
            "Clients use absolute times, as with EXPIREAT, so keys expire that much early or late.",
            [Step("Synchronize the hosts' clocks with NTP")],
        )  # fmt: skip


def with_user_state(alert: Finding, sample: Sample, users: Mapping[str, list[str]]) -> Finding:
    """Adds what ACL LIST tells about a denied user, on this server and on the others."""
    if alert.kind not in ("denied-logins", "denied-commands") or not users.get(alert.where):
        return alert
    node = next(each for each in sample.nodes if each.address == alert.where)
    name = next((each.user for each in denials(node) if f"user {each.user} from" in alert.who), "")

    def rules(address: str) -> set[str]:
        words = next((line.split(" ")[2:] for line in users[address] if line.startswith(f"user {name} ")), [])
        starts = ("#", "on", "off", "nopass") if alert.kind == "denied-logins" else ("+", "-", "~", "%", "&")
        return {word for word in words if word.startswith(starts)}

    ours = rules(node.address)
    needed = {granting_rule(each) for each in denials(node) if each.user == name and each.reason != "auth"}
    # A later rule can take a command away again, and a selector's rules apply only together.
    is_plain = not any(word.endswith(")") or (word[0] == "-" and word != "-@all") for word in ours)
    is_only_user = alert.who.count(" by user ") == alert.who.count(f" by user {name} from")
    if alert.kind == "denied-commands" and needed and needed <= ours and is_plain and is_only_user:
        return replace(
            alert, severity=NOTICE, text=WAS_DENIED, why=f"{alert.why} It has the right now.", steps=()
        )
    cause = "The user is off" if "off" in ours else "The password is wrong"
    why = alert.why.replace(WRONG_OR_OFF, cause)
    peers = (each.address for each in sample.nodes if each.system == node.system and users.get(each.address))
    if other := next((each for each in peers if rules(each) not in (ours, set())), ""):
        why += f" {other} {'defines this user differently' if ours else 'has this user'}: users are not replicated."
    return replace(alert, why=why)

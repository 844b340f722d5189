"""What `gossamer doctor` could not check, so that its all-clear claims no more than it has seen."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from gossamer.ops.common.channel import TIMED_OUT
from gossamer.ops.common.console import printable
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.common.reports import NO_SETTINGS, Report
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.error_causes import BULK_DEFAULT, BULK_LIMIT
from gossamer.ops.diagnosis.evidence import Evidence
from gossamer.ops.diagnosis.finding import Place
from gossamer.ops.diagnosis.ignored_snapshots import may_have_ignored_snapshot
from gossamer.ops.diagnosis.key_counts import successes
from gossamer.ops.diagnosis.past_losses import FLUSHED
from gossamer.ops.diagnosis.rules.clients import POOL_TIMEOUT_S
from gossamer.ops.diagnosis.rules.consumer_groups import has_group_symptom
from gossamer.ops.diagnosis.rules.errors import past_errors
from gossamer.ops.diagnosis.rules.logged_causes import tls_demands
from gossamer.ops.diagnosis.rules.queues import has_queue_symptom
from gossamer.ops.diagnosis.rules.sentinel_clients import SENTINEL_CLIENTS, recent_errors
from gossamer.ops.diagnosis.rules.server_risks import CHECKED_FIELDS
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.diagnosis.waits import STALL_US
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.all_probes import PROBES
from gossamer.ops.sampling.client_list import CLIENT_LIST, FEW_CLIENTS, FLUSHES
from gossamer.ops.sampling.key_survey import survey_of
from gossamer.ops.sampling.latency_events import LATENCY_EVENTS
from gossamer.ops.sampling.samples import PRIMARY, SENTINEL, NodeSample
from gossamer.ops.sampling.setting_changes import all_settings
from gossamer.ops.sampling.slow_log import SLOW_LOG

CODES_SHOWN: Final = 5
LOOPBACK: Final = frozenset(("127.0.0.1", "::1", "localhost"))
# These replies have several sentences of advice, so a gap does not quote them.
LONG_REFUSALS: Final[Mapping[ErrorCause | None, str]] = {
    ErrorCause.BUSY: "it answers BUSY",
    ErrorCause.PROTECTED: "protected-mode refuses this host",
}
SYMPTOM_FIELDS: Final = {
    "the errors that clients get": ("total_error_replies",),
    "disconnections for full buffers": ("client_output_buffer_limit_disconnections",),
    "the use of the CPU": ("used_cpu_user_main_thread",),
}

Unchecked = tuple[str, str]  # what was not checked, and why


@dataclass(frozen=True)
class Gap:
    what: str
    why: str
    places: tuple[str, ...]  # the addresses of servers, or the names of systems

    def document(self) -> dict[str, str]:
        return {"what": self.what, "why": self.why, "where": ", ".join(self.places)}


def gaps(window: Window) -> list[Gap]:
    """List what was not checked. A gap that several servers share names them all."""
    evidence = window.evidence
    found = [Gap("the other servers", str(error), (name,)) for name, error in evidence.undiscovered.items()]
    found += [Gap(what, TIMED_OUT, (place,)) for place, what in evidence.unanswered]
    found += [
        Gap("whether it answers", "no server lists this address", (seed,)) for seed in unlisted_seeds(window)
    ]
    for node in window.latest.nodes:
        found += [Gap(what, why, (node.address,)) for what, why in gaps_of(node, window)]
    places: dict[tuple[str, str], list[str]] = {}
    for gap in found:
        places.setdefault((gap.what, gap.why), []).extend(gap.places)
    return [Gap(what, why, tuple(dict.fromkeys(names))) for (what, why), names in places.items()]


def unlisted_seeds(window: Window) -> list[str]:
    """Without Sentinels or a cluster, no server remembers a replica that is down. Its address may also be outdated."""
    examined = {node.address for node in window.latest.nodes}
    plain = (each for each in window.latest.systems if each.kind in ("single", "replication"))
    return [seed for system in plain for seed in system.seeds if seed not in examined]


def gaps_of(node: NodeSample, window: Window) -> Iterator[Unchecked]:
    if not node.fields:
        yield "everything", LONG_REFUSALS.get(node.cause, node.problem)
        return
    for probe in PROBES:
        if refusal := probe.refusal(node):
            yield probe.subject, refusal
    if node.role == SENTINEL:
        yield from sentinel_errors(Server(window, node))
    else:
        yield from missing_fields(node)
        yield from uncounted_limits(node)
        yield from undated_counters(node, window)
        yield from unfinished_searches(Server(window, node))
        yield from unread_snapshot(node, window.evidence)
        yield from unanswered_requests(node, window.evidence)
        yield from disabled_logs(window.evidence.settings.get(node.address, NO_SETTINGS))


def missing_fields(node: NodeSample) -> Iterator[Unchecked]:
    for what, names in {**CHECKED_FIELDS, **SYMPTOM_FIELDS}.items():
        if missing := [name for name in names if name not in node.info]:
            yield what, f"INFO has no {', '.join(missing)}"


def uncounted_limits(node: NodeSample) -> Iterator[Unchecked]:
    """The limits that a server enforces without counting the clients that they affect."""
    if not (settings := all_settings(node)):
        return
    bound = set((settings.get("bind") or "").replace("-", " ").split())
    has_low_bulk_limit = (settings.number(BULK_LIMIT) or BULK_DEFAULT) < BULK_DEFAULT
    applies = {
        "tcp-backlog": True,
        "tcp-keepalive": bool(settings.number("tcp-keepalive")),
        "timeout": (settings.number("timeout") or 0) >= POOL_TIMEOUT_S,
        "bind": bool(bound) and bound <= LOOPBACK,
        "unixsocketperm": bool(settings.get("unixsocket")),
        BULK_LIMIT: "gossamer_version" in node.info and has_low_bulk_limit,
    }
    if limits := [f"{name} {settings[name]}" for name in applies if applies[name] and name in settings]:
        yield f"connections that fail at {printable(', '.join(limits))}", "the server does not count them"
    if settings.number("tls-port"):
        yield (
            "which clients fail the TLS handshake",
            f"only the server's log tells; {printable(tls_demands(node))}",
        )


def undated_counters(node: NodeSample, window: Window) -> Iterator[Unchecked]:
    if successes(node, FLUSHES) and all(finding.kind != FLUSHED for finding in window.findings):
        why = "the server has counted some, but nothing shows a recent loss of keys"
        yield "flushes before this run", why
    reported = {
        code for each in window.findings if each.place.system == node.system for code in each.explains
    }
    for finding in window.findings:
        if finding.kind == kinds.ERRORS and finding.place.server == node.address:
            reported.update(finding.variant.split())  # its codes
    if codes := [code for code in past_errors(node) if code not in reported]:
        why = f"the server has counted {', '.join(codes[:CODES_SHOWN])}, but not when"
        yield "errors before this run", why


def sentinel_errors(server: Server) -> Iterator[Unchecked]:
    """Clients that connect for each request leave only these errors, which libraries also cause."""
    if recent_errors(server) and not server.window.has_finding(SENTINEL_CLIENTS, Place.of(server.node)):
        yield (
            "which clients get errors now",
            "it is a Sentinel, which refuses commands for keys, and does not count errors by command",
        )


def unfinished_searches(server: Server) -> Iterator[Unchecked]:
    """The searches for the key behind a symptom that have ended early."""
    unfinished = survey_of(server.node).unfinished
    why = "the search among the keys has reached its limit"
    if "list" in unfinished and has_queue_symptom(server):
        yield "some lists, which may be stalled queues", why
    if "stream" in unfinished and has_group_symptom(server):
        yield "the consumer groups of some streams", why


def unread_snapshot(node: NodeSample, evidence: Evidence) -> Iterator[Unchecked]:
    if node.role == PRIMARY and node.address not in evidence.hosts and may_have_ignored_snapshot(node):
        yield (
            "whether its start has ignored a snapshot, which the next save would overwrite",
            "its AOF began empty; if keys are missing, copy its RDB file at once, and run the doctor on its host",
        )


def unanswered_requests(node: NodeSample, evidence: Evidence) -> Iterator[Unchecked]:
    if (node.number("connected_clients") or 0) > FEW_CLIENTS and CLIENT_LIST.result(node) is None:
        why = f"with more than {FEW_CLIENTS} clients, they are listed only to explain a symptom"
        yield "single clients", why
    if node.address not in evidence.settings:
        outcome = "is refused" if node.address in evidence.without_config else "was not answered"
        yield "the settings", f"CONFIG GET {outcome}"
    if node.address not in evidence.users:
        yield "the users", "ACL LIST was not answered"


def disabled_logs(settings: Report) -> Iterator[Unchecked]:
    threshold = settings.get("slowlog-log-slower-than") or ""
    if threshold.startswith("-") or settings.get("slowlog-max-len") == "0":
        yield SLOW_LOG.subject, "the slow log is off"
    elif threshold.isdecimal() and int(threshold) > STALL_US:
        yield SLOW_LOG.subject, f"slowlog-log-slower-than is {threshold}"
    if settings.get("latency-monitor-threshold") == "0":
        yield LATENCY_EVENTS.subject, "latency-monitor-threshold is 0"

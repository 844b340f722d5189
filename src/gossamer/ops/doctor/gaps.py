"""What `gossamer doctor` could not check, so that its all-clear claims no more than it has seen."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from gossamer.ops.common.channel import TIMED_OUT
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.common.reports import NO_SETTINGS
from gossamer.ops.diagnosis.finding import NOTICE
from gossamer.ops.diagnosis.key_counts import successes
from gossamer.ops.diagnosis.past_losses import FLUSHED
from gossamer.ops.diagnosis.rules.errors import EXPECTED, NORMAL_ERRORS, SHARED
from gossamer.ops.diagnosis.rules.limit_risks import uncounted_limits
from gossamer.ops.diagnosis.rules.server_risks import CHECKED_FIELDS
from gossamer.ops.diagnosis.waits import STALL_US
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.all_probes import PROBES
from gossamer.ops.sampling.client_list import CLIENT_LIST, FEW_CLIENTS, FLUSHES
from gossamer.ops.sampling.latency_events import LATENCY_EVENTS
from gossamer.ops.sampling.samples import SENTINEL, NodeSample
from gossamer.ops.sampling.slow_log import SLOW_LOG

CODES_SHOWN: Final = 5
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
    for node in window.latest.nodes:
        found += [Gap(what, why, (node.address,)) for what, why in gaps_of(node, window)]
    places: dict[tuple[str, str], list[str]] = {}
    for gap in found:
        places.setdefault((gap.what, gap.why), []).extend(gap.places)
    return [Gap(what, why, tuple(dict.fromkeys(names))) for (what, why), names in places.items()]


def gaps_of(node: NodeSample, window: Window) -> Iterator[tuple[str, str]]:
    evidence = window.evidence
    if not node.fields:
        yield "everything", LONG_REFUSALS.get(node.cause, node.problem)
        return
    for probe in PROBES:
        if refusal := probe.refusal(node):
            yield probe.subject, refusal
    if node.role == SENTINEL:
        return
    for what, names in {**CHECKED_FIELDS, **SYMPTOM_FIELDS}.items():
        if missing := [name for name in names if name not in node.info]:
            yield what, f"INFO has no {', '.join(missing)}"
    yield from uncounted_limits(node)
    if successes(node, FLUSHES) and all(alert.kind != FLUSHED for alert in window.findings):
        yield (
            "flushes before this run",
            "the server has counted some, but nothing shows a recent loss of keys",
        )
    counted = {name.removeprefix("errorstat_") for name in node.fields if name.startswith("errorstat_")}
    codes = sorted(counted - EXPECTED - {*SHARED, *NORMAL_ERRORS, "NOSCRIPT"})
    if codes and all(alert.severity == NOTICE for alert in window.findings):
        yield (
            "errors before this run",
            f"the server has counted {', '.join(codes[:CODES_SHOWN])}, but not when",
        )
    if (node.number("connected_clients") or 0) > FEW_CLIENTS and CLIENT_LIST.result(node) is None:
        yield (
            "single clients",
            f"with more than {FEW_CLIENTS} clients, they are listed only to explain a symptom",
        )
    if node.address not in evidence.settings:
        outcome = "is refused" if node.address in evidence.without_config else "was not answered"
        yield "the settings", f"CONFIG GET {outcome}"
    if node.address not in evidence.users:
        yield "the users", "ACL LIST was not answered"
    settings = evidence.settings.get(node.address, NO_SETTINGS)
    threshold = settings.get("slowlog-log-slower-than") or ""
    if threshold.startswith("-") or settings.get("slowlog-max-len") == "0":
        yield SLOW_LOG.subject, "the slow log is off"
    elif threshold.isdecimal() and int(threshold) > STALL_US:
        yield SLOW_LOG.subject, f"slowlog-log-slower-than is {threshold}"
    if settings.get("latency-monitor-threshold") == "0":
        yield LATENCY_EVENTS.subject, "latency-monitor-threshold is 0"

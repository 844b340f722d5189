"""The settings that can explain a failure of replication, as a sample holds them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from gossamer.ops.common.client import Reply, pairs, text_of
from gossamer.ops.common.reports import Info
from gossamer.ops.sampling.probes import Probe, Question, Request
from gossamer.ops.sampling.samples import NodeSample

SETTING_NAMES: Final = (
    "min-replicas-to-write",
    "min-replicas-max-lag",
    "repl-timeout",
    "repl-ping-replica-period",
    "repl-diskless-sync",
    "client-output-buffer-limit",
    "masteruser",
    "cluster-node-timeout",
    "cluster-replica-validity-factor",
    "cluster-voters",
    "replica-serve-stale-data",
)


def setting_requests(question: Question) -> list[Request]:
    """The requests for the settings, if the server's replication may be in trouble."""
    info = question.info
    may_loop = (info.number("sync_full") or 0) > (info.number("connected_slaves") or 0)
    is_needed = may_loop or info.get("master_link_status") == "down" or "min_slaves_good_slaves" in info
    return [("CONFIG", "GET", name) for name in SETTING_NAMES] if is_needed else []


def setting_digest(replies: Sequence[Reply]) -> dict[str, str]:
    return {name: text_of(value) for reply in replies for name, value in pairs(reply).items()}


SETTINGS: Final = Probe(
    "replication_settings",
    "the settings of replication",
    setting_requests,
    setting_digest,
    lambda question: 0 if question.is_thorough else 10,
)


def settings_of(node: NodeSample) -> Info:
    return Info(SETTINGS.result(node) or {})

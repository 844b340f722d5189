"""The status of a system that is a site of `gossamer standby`, as a sample holds it.

It is the document of `gossamer standby status --json`, in the fields of one of the system's servers.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from gossamer.ops.common.console import printable
from gossamer.ops.sampling.probes import Probe
from gossamer.ops.sampling.samples import SENTINEL, NodeSample, Sample

UNKNOWN: Final = "unknown"  # the role and the state of a site whose status could not be read
# It sends nothing in a round, because reading a key may have to wait: see `standby_watch.py`.
STANDBY: Final = Probe("standby", "the standby site", lambda _: [], lambda _: None)

Status = dict[str, Any]


def unknown_status(why: str) -> Status:
    return {"role": UNKNOWN, "state": UNKNOWN, "problems": [f"the status cannot be read: {why}"]}


def store(nodes: Sequence[NodeSample], fields: dict[str, str]) -> None:
    if node := next((each for each in nodes if each.fields and each.role != SENTINEL), None):
        node.fields.update(fields)
        node.parsed.pop(STANDBY.name, None)


def statuses(sample: Sample) -> dict[str, Status]:
    """By the system's name."""
    return {node.system: status for node in sample.nodes if (status := STANDBY.result(node))}


def role_text(status: Status) -> str:
    peer = status.get("standby" if status["role"] == "active" else "active")
    texts = {
        "active": f"the active site, with {f'the standby {peer}' if peer else 'no standby'}",
        "standby": f"the standby of {peer}",
        "former": f"replaced by {peer}",
        "none": "in no pair of sites",
    }
    return printable(texts.get(status["role"], "a site with an unknown role"))


def summary(status: Status) -> str:
    """Such as `the standby of paris:6379; following, lag 0.2 s, complete until 2026-12-31T16:00:00.000Z`."""
    if status["role"] in ("none", UNKNOWN):
        return role_text(status)
    text = f"{role_text(status)}; {printable(status['state'])}"
    if status.get("lag_s") is None:
        return text
    return f"{text}, lag {status['lag_s']:.1f} s, complete until {status['complete_until']}"


def summaries(sample: Sample) -> list[str]:
    return [f"{name}: {summary(status)}" for name, status in statuses(sample).items()]

"""Parses and describes `recovery_progress`, which a Gossamer server reports while it loads, syncs or catches up."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from gossamer.ops.common.amounts import size_text
from gossamer.ops.common.reports import Info

ACTIVITIES: Final = {
    "checking": "checking its files before loading",
    "loading": "loading",
    "waiting": "waiting for a snapshot",
    "receiving": "receiving a snapshot",
    "rewriting": "writing its new AOF",
}


@dataclass(frozen=True)
class Recovery:
    phase: str
    done_bytes: int  # replication offsets, in the phase `catching-up`
    total_bytes: int | None

    def __str__(self) -> str:
        done, total = self.done_bytes, self.total_bytes
        if self.phase == "catching-up":
            return f"catching up, {size_text(max((total or 0) - done, 0))} behind"
        activity = ACTIVITIES.get(self.phase, self.phase)
        if total:
            return f"{activity}, {size_text(done)} of {size_text(total)} ({100 * done // total}%)"
        return f"{activity}, {size_text(done)} so far" if done else activity


def recovery_in(fields: Info) -> Recovery | None:
    if "recovery_progress" not in fields:
        return None
    parts = fields.parts("recovery_progress")
    return Recovery(
        parts.get("phase") or "", parts.number("done_bytes") or 0, parts.number("total_bytes") or None
    )

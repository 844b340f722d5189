"""Words the losses and notes of the tools' data path for the page, which has none of their command-line flags."""

from __future__ import annotations

import re
from typing import Final

from gossamer.ops.data.dataset import KeyTally, loss_lines
from gossamer.ops.data.writer import LOST_EXISTING
from gossamer.rdb.transfer.conversion import Losses

SKIPPED: Final = "skipped, because they exist with another value"
FLAG_ADVICE: Final = re.compile(r" \(--[^()]*\)")


def problem_lines(tally: KeyTally, existing: str = SKIPPED) -> list[str]:
    """A line for each kind of loss and note. `existing` describes the keys that were not overwritten."""
    return [*page_lines(tally.losses, existing), *page_lines(tally.notes, existing)]


def page_lines(losses: Losses, existing: str = SKIPPED) -> list[str]:
    lines = []
    for what, line in zip(sorted(losses.counts), loss_lines(losses), strict=True):
        text = existing if what == LOST_EXISTING else FLAG_ADVICE.sub("", what)
        worded = line.replace(what, text, 1)
        lines.append(worded[:1].upper() + worded[1:])
    return lines

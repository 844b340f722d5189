"""How two series of runs are compared: a ratio that the published columns give, and its spread."""

from __future__ import annotations

from collections.abc import Sequence
from statistics import median, quantiles


def of_medians(above: Sequence[float], below: Sequence[float]) -> float:
    return median(above) / median(below)


def spread(above: Sequence[float], below: Sequence[float]) -> str:
    """The range of the middle half of the ratios between runs of the same turn."""
    ratios = [one / other for one, other in zip(above, below, strict=True)]
    low, _, high = quantiles(ratios, method="inclusive") if len(ratios) > 1 else ratios * 3
    return f"{low:.2f}-{high:.2f}"

"""How two series of runs are compared. Runs with the same index are a pair: they were taken one after the other.

A change in the machine's speed affects both runs of a pair, so it has little effect on their ratio.
"""

from __future__ import annotations

from collections.abc import Sequence
from statistics import median, quantiles


def of_pairs(above: Sequence[float], below: Sequence[float]) -> list[float]:
    return [one / other for one, other in zip(above, below, strict=True)]


def paired_median(above: Sequence[float], below: Sequence[float]) -> float:
    """The ratio that is published. It always lies within spread()."""
    return median(of_pairs(above, below))


def spread(above: Sequence[float], below: Sequence[float]) -> str:
    """The range of the middle half of the pairs' ratios."""
    ratios = of_pairs(above, below)
    low, _, high = quantiles(ratios, method="inclusive") if len(ratios) > 1 else ratios * 3
    return f"{low:.2f}-{high:.2f}"

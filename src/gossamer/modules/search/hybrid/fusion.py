"""Combining the two ranked lists of FT.HYBRID into one."""

from dataclasses import dataclass, field

Ranked = list[tuple[bytes, float]]  # keys, best first, each with its score or distance


@dataclass
class Method:
    """The COMBINE clause."""

    is_linear: bool = False
    window: int = 20
    constant: float = 60.0
    alpha: float = 0.3
    beta: float = 0.7


@dataclass
class Fused:
    """The keys, best first, and their scores. A key has a text or vector score only if that subquery found it."""

    keys: list[bytes]
    combined: dict[bytes, float]
    text: dict[bytes, float]
    vector: dict[bytes, float]
    distances: dict[bytes, float] = field(default_factory=dict)


def similarity(metric: bytes, distance: float) -> float:
    """A score that falls with the distance: from 1 to 0, if the vectors of the metric IP have unit length."""
    return 1 / (1 + distance) if metric == b"L2" else 1 - distance / 2


def fuse(method: Method, metric: bytes, matches: Ranked, neighbours: Ranked) -> Fused:
    """Equal scores keep the order of `matches`, followed by that of `neighbours`."""
    text = dict(matches)
    vector = {key: similarity(metric, distance) for key, distance in neighbours}
    combined: dict[bytes, float] = {}
    for weight, scores in ((method.alpha, text), (method.beta, vector)):
        for rank, (key, score) in enumerate(scores.items(), 1):
            part = weight * score if method.is_linear else 1 / (method.constant + rank)
            combined[key] = combined.get(key, 0.0) + part
    return Fused(
        sorted(combined, key=combined.__getitem__, reverse=True), combined, text, vector, dict(neighbours)
    )

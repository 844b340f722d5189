"""What both quorum simulations have in common: chance, cuts that delay or lose messages, and the record of a run."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable
from typing import Any

from sim.quorum.history import History
from sim.simulation import Timeline


def between(some: list[Any], others: list[Any]) -> list[tuple[int, int]]:
    """Both directions between two sets of nodes."""
    pairs = [(one.number, other.number) for one in some for other in others if one is not other]
    return pairs + [(target, source) for source, target in pairs]


class Network(Timeline):
    def __init__(self, seed: int) -> None:
        super().__init__()
        self.random = random.Random(seed)
        self.history = History()
        self.counts: Counter[str] = Counter()
        self.worst_ms: dict[str, int] = {}  # the longest wait for service, by cause
        self.story: list[tuple[int, str]] = []
        self.latency_ms = 4
        self.loss_at_healing = 0.0  # the probability that a connection does not outlast a cut
        self.blocked: list[Any] = []  # directions of connections in which messages wait
        self.on_event: Callable[[str, Any], None] = lambda kind, node: None

    def log(self, text: str) -> None:
        self.story.append((self.now, text))

    def up_to(self, most: int) -> int:
        return 1 + int(self.random.random() * most)

    def cut(self, pairs: list[tuple[int, int]]) -> None:
        self.log(f"cut {pairs}")
        self.change_cut(pairs, 1)

    def heal(self, pairs: list[tuple[int, int]] | None = None) -> None:
        self.log(f"healed {pairs or 'everything'}")
        if pairs is None:
            self.cuts.clear()
        else:
            self.change_cut(pairs, -1)
        blocked, self.blocked = self.blocked, []
        for direction in blocked:
            direction.resume()

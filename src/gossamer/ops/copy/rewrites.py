"""The keys that a copy writes again by value during the comparison before a switch, and the resulting verdict.

Such a key is equal afterwards, whatever the target had. So the verdict names it if it differed, or else counts it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.data.dataset import Name, label, loss_lines
from gossamer.ops.data.key_table import KeyTable
from gossamer.rdb.loss import Loss
from gossamer.rdb.transfer.conversion import Losses


class Rewrites:
    """Names are the target's. Any thread may use it."""

    def __init__(self) -> None:
        self.lock = runtime.new_lock()
        self.names = KeyTable()  # with whether a comparison has shown a difference
        self.differences = Losses()

    def add_differing(self, name: Name, what: Loss) -> None:
        """Call this before the key is copied."""
        with self.lock:
            if not self.names.pop(name):
                self.differences.add(what, label(*name))
            self.names.add(name, True)

    def add_copied(self, names: Iterable[Name]) -> None:
        with self.lock:
            self.names.add_all((name, False) for name in names)

    def __contains__(self, name: Name) -> bool:
        with self.lock:
            return name in self.names

    def verdict(self, wording: Mapping[Loss, str] | None = None) -> str:
        with self.lock:
            repaired = "; ".join(loss_lines(self.differences, wording))
            uncompared = self.names.count() - sum(self.differences.counts.values())
        if not uncompared:
            return f"repaired {repaired}" if repaired else "equal"
        copied = f"{number_of(uncompared, 'key was', 'keys were')} copied again without a comparison"
        return f"repaired {repaired}; {copied}" if repaired else f"{copied}, and the others are equal"

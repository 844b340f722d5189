"""A client that writes to one shard of a cluster, and follows redirections.

Owns the choice of node: the target of a redirection, otherwise the next node of the shard.
"""

from __future__ import annotations

import functools
import itertools
from collections.abc import Sequence
from typing import Final

from gossamer.base.crc16 import key_slot
from support.network.namespaces import Machine
from support.steady_writer import REDIRECTIONS, Place, SteadyWriter
from support.wire import WireClient

SLOTS: Final = 16384
NUMBERS: Final = itertools.count(1)  # of the sets of this process


@functools.cache
def tag_of(slot: int) -> str:
    """A hash tag for keys of that slot."""
    return str(next(number for number in itertools.count() if key_slot(b"%d" % number) == slot))


class ShardWriter(SteadyWriter):
    """Writes to a key of `slot`; `places` are the nodes of its shard."""

    def __init__(
        self,
        places: Sequence[Place],
        slot: int,
        rate: float = 200.0,
        batch: int = 1,
        waits: bool = False,
        machine: Machine | None = None,
        wait_limit_s: float = 10.0,
    ) -> None:
        super().__init__(f"{{{tag_of(slot)}}}numbers{next(NUMBERS)}", rate, batch, waits, machine)
        self.places = list(places)
        self.wait_limit_s = wait_limit_s

    def connect(self) -> WireClient:
        self.place = self.places[0]
        return WireClient(self.place[1], self.place[0], timeout_s=self.wait_limit_s)

    def turn_to_next(self, refusal: bytes) -> None:
        words = refusal.split()
        if words and words[0] in REDIRECTIONS:
            host, _, port = words[2].decode().rpartition(":")
            there = (host, int(port))
            self.places = [there, *(place for place in self.places if place != there)]
        else:
            self.places = [*self.places[1:], self.places[0]]

"""Spreads the nodes of each shard over machines and zones. No I/O.

There is one measure, the crowding: the pairs of nodes of one shard that share a machine and, less important, the
pairs that share a zone. `distribute` minimises it for nodes without a shard, and `improving_move` for the others.
"""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import permutations
from typing import Final

from gossamer.ops.cluster.view import Member

# The cost of a pair of nodes. Each kind outweighs any number of pairs of the kinds before it.
SAME_ZONE: Final = 1
SAME_MACHINE: Final = 1 << 32
SAME_SHARD: Final = 1 << 64  # makes the shards equal in size

Shard = Sequence[Member]  # the primary first
Vertex = tuple[int, int, str]  # its layer, and its number and name in the layer
END, SHARD, ZONE, PLACE = range(4)  # the layers; of equally cheap paths, the one nearest to the end is taken


def closeness(node: Member, others: Iterable[Member]) -> int:
    """The crowding that a node adds to the others."""
    return sum(
        SAME_MACHINE * (node.machine == other.machine) + SAME_ZONE * (node.zone == other.zone != "")
        for other in others
        if other is not node
    )


def gain(node: Member, source: Iterable[Member], target: Iterable[Member]) -> int:
    """How much the crowding falls if a node changes its shard."""
    return closeness(node, source) - closeness(node, target)


def interleave(members: Sequence[Member]) -> list[Member]:
    """Order the nodes: one of each machine, then a second one of each, and so on, with the zones taking turns."""
    machines: dict[str, list[Member]] = {}
    for member in members:
        machines.setdefault(member.machine, []).append(member)
    ordered: list[Member] = []
    zones: Counter[str] = Counter()
    for turn in range(max(map(len, machines.values()))):
        waiting = [nodes[turn] for nodes in machines.values() if turn < len(nodes)]
        while waiting:
            ordered.append(waiting.pop(min(range(len(waiting)), key=lambda at: zones[waiting[at].zone])))
            zones[ordered[-1].zone] += 1
    return ordered


# -- nodes without a shard ----------------------------------------------------------------------------------


@dataclass
class Edge:
    """A machine of a shard, a zone of a shard, or a shard. A node that enters forms a pair with each one in it."""

    tail: Vertex
    head: Vertex
    pair_cost: int
    fixed: int  # the nodes that were in it before
    added: int = 0


class Network:
    """A minimum-cost flow, found by successive shortest paths."""

    def __init__(self) -> None:
        self.edges: dict[Vertex, list[Edge]] = defaultdict(list)  # by either end
        self.potentials: dict[Vertex, int] = defaultdict(int)  # they keep the costs from being negative

    def connect(self, tail: Vertex, head: Vertex, pair_cost: int, fixed: int) -> None:
        edge = Edge(tail, head, pair_cost, fixed)
        self.edges[tail].append(edge)
        self.edges[head].append(edge)

    def exits(self, vertex: Vertex) -> Iterator[tuple[Edge, Vertex, int]]:
        """The ways out of a vertex, with their costs. Going against an edge takes an added node out of it."""
        for edge in self.edges[vertex]:
            if edge.tail == vertex:
                yield edge, edge.head, edge.pair_cost * (edge.fixed + edge.added)
            elif edge.added:
                yield edge, edge.tail, -edge.pair_cost * (edge.fixed + edge.added - 1)

    def send(self, start: Vertex, end: Vertex) -> None:
        """Add a node by the cheapest path, which may move nodes that were added before."""
        queue, costs = [(0, start)], {start: 0}
        reached_by: dict[Vertex, Edge] = {}
        while (nearest := heapq.heappop(queue))[1] != end:
            cost, vertex = nearest
            for edge, other, price in self.exits(vertex) if cost == costs[vertex] else ():
                total = cost + price + self.potentials[vertex] - self.potentials[other]
                if other not in costs or total < costs[other]:
                    costs[other], reached_by[other] = total, edge
                    heapq.heappush(queue, (total, other))
        for vertex, cost in costs.items():
            self.potentials[vertex] += min(cost - costs[end], 0)
        while end != start:
            edge = reached_by[end]
            edge.added += 1 if edge.head == end else -1
            end = edge.tail if edge.head == end else edge.head


def distribute(shards: Sequence[Shard], free: Sequence[Member]) -> list[int]:
    """The index of a shard for each free node: the sizes are as equal, and then the crowding as low, as possible."""
    network, end = Network(), (END, 0, "")
    numbers = {place: n for n, place in enumerate(dict.fromkeys((m.machine, m.zone) for m in free))}
    for index, shard in enumerate(shards):
        machines, zones = Counter(m.machine for m in shard), Counter(m.zone for m in shard)
        network.connect((SHARD, index, ""), end, SAME_SHARD, len(shard))
        for zone in dict.fromkeys(zone for _, zone in numbers):
            network.connect((ZONE, index, zone), (SHARD, index, ""), SAME_ZONE if zone else 0, zones[zone])
        for (machine, zone), number in numbers.items():
            network.connect((PLACE, number, ""), (ZONE, index, zone), SAME_MACHINE, machines[machine])
    starts = [(PLACE, numbers[member.machine, member.zone], "") for member in free]
    for start in starts:
        network.send(start, end)
    turns = {
        start: sorted((turn, edge.head[1]) for edge in network.edges[start] for turn in range(edge.added))
        for start in set(starts)
    }
    return [turns[start].pop(0)[1] for start in starts]


# -- nodes that have a shard --------------------------------------------------------------------------------


def improving_move(
    shards: Sequence[Shard], can_spare_one: Callable[[Shard], bool]
) -> tuple[Member, Member] | None:
    """A replica and its new primary, which lower the crowding: alone, or with a move in the other direction.

    A replica moves alone only to a smaller shard. These moves and exchanges reach the minimum for shards whose sizes
    differ by at most one: if one shard has two nodes more than another on a machine or in a zone, one of them helps.
    """
    best: tuple[Member, Member] | None = None
    most = 0
    for source, target in permutations(shards, 2):
        for replica in source[1:] if can_spare_one(source) else ():
            if (total := gain(replica, source, target)) <= 0:
                continue
            if len(source) <= len(target):
                rest = [member for member in source if member is not replica]
                total += max(gain(other, [*target, replica], rest) for other in target[1:])
            if total > most:
                best, most = (replica, target[0]), total
    return best


def improving_promotion(shards: Sequence[Shard]) -> Member | None:
    """A replica whose promotion lowers the crowding of the primaries, or makes room for one that does."""
    primaries = [shard[0] for shard in shards]
    options = [(shard[0], replica) for shard in shards for replica in shard[1:]]
    gains = [
        closeness(old, primaries) - closeness(new, primaries) + closeness(new, [old]) for old, new in options
    ]
    if max(gains, default=0) > 0:
        return options[gains.index(max(gains))][1]
    for ((old, new), own), ((later_old, later_new), later) in permutations(
        zip(options, gains, strict=True), 2
    ):
        if own == 0 and old is not later_old:
            if later + gain(later_new, [old], [new]) - gain(later_old, [old], [new]) > 0:
                return new
    return None

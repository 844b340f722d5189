"""Dunning's merging t-digest. Nodes are pairs of doubles (mean, weight) in a bytes object, in ascending order.

To compress is to merge neighboring nodes; the resulting nodes are the "centroids". Only writes compress the stored
nodes; reads use a compressed copy. Every answer therefore depends on the set of nodes alone, which a snapshot holds in
full, and reads cannot make a replica differ from its primary.
"""

import math
from typing import Final, final

from librt.strings import BytesWriter, read_f64_le, write_f64_le
from mypy_extensions import i64, mypyc_attr

from gossamer.base.intrinsics import cut, detached, lent, write_span

NODE_BYTES: Final = 16
MAX_COMPRESSION: Final = 1_000_000
MAX_WEIGHT: Final = 9007199254740992.0  # doubles count exactly up to here
_VALUE_BYTES: Final = 8
# At most about 1/16 of the nodes stay unsorted: each read after a write sorts them.
_PENDING_SHARE: Final = 16
_LARGEST: Final = 1.7976931348623157e308


def _write_node(out: BytesWriter, mean: float, weight: float) -> None:
    write_f64_le(out, mean)
    write_f64_le(out, weight)


def _size(nodes: bytes) -> i64:
    return len(nodes) // NODE_BYTES


def _mean(nodes: bytes, index: i64) -> float:
    return read_f64_le(nodes, index * NODE_BYTES)


def _weight(nodes: bytes, index: i64) -> float:
    return read_f64_le(nodes, index * NODE_BYTES + 8)


def _interleaved(old: bytes, new: bytes) -> bytes:
    """Merge two sorted runs of nodes; among equal means the old nodes come first."""
    out = BytesWriter()
    taken: i64 = 0
    for index in range(_size(new)):
        start = taken
        stop = _size(old)
        while taken < stop:
            middle: i64 = (taken + stop) >> 1
            if _mean(old, middle) <= _mean(new, index):
                taken = middle + 1
            else:
                stop = middle
        write_span(out, old, start * NODE_BYTES, taken * NODE_BYTES)
        _write_node(out, _mean(new, index), _weight(new, index))
    write_span(out, old, taken * NODE_BYTES, len(old))
    return out.getvalue()


def _bounded(mean: float, low: float, high: float, share: float) -> float:
    """A weighted mean of two values, corrected for rounding and overflow. `share` is the weight of `high`."""
    if mean - mean != 0.0:
        mean = low * (1.0 - share) + high * share
    return max(low, min(mean, high))


def _compressed(nodes: bytes, total: float, compression: int) -> bytes:
    if _size(nodes) < 2:
        return nodes
    scale = compression / (2.0 * math.pi * total * math.log(total))
    out = BytesWriter()
    mean = _mean(nodes, 0)
    weight = _weight(nodes, 0)
    before = 0.0
    for index in range(1, _size(nodes)):
        next_mean = _mean(nodes, index)
        next_weight = _weight(nodes, index)
        joint = weight + next_weight
        low = before / total
        high = (before + joint) / total
        if joint * scale <= min(low * (1.0 - low), high * (1.0 - high)):
            moved = mean + (next_mean - mean) * next_weight / joint
            mean = _bounded(moved, mean, next_mean, next_weight / joint)
            weight = joint
        else:
            _write_node(out, mean, weight)
            before += weight
            mean = next_mean
            weight = next_weight
    _write_node(out, mean, weight)
    return out.getvalue()


def _fraction(value: float, low: float, high: float) -> float:
    if math.isinf(high - low):
        return (value / 2.0 - low / 2.0) / (high / 2.0 - low / 2.0)
    return (value - low) / (high - low)


def _spread(weight: float) -> float:
    """The weight that lies on each side of a node's mean: none for a single observation."""
    return 0.0 if weight == 1.0 else weight / 2.0


@final
@mypyc_attr(acyclic=True)
class TDigest:
    def __init__(self, compression: int) -> None:
        self.compression = compression
        self.capacity = 6 * compression + 10
        self.minimum = _LARGEST
        self.maximum = -_LARGEST
        self.total = 0.0
        self.count = 0  # number of nodes, the pending ones included
        self.compressions = 0
        self.merged_count = 0
        self.merged_total = 0.0
        self.sorted_nodes = b""
        self.pending = bytearray()  # observations that are not sorted in yet, as doubles
        self._centroids = b""  # empty until they are asked for

    def memory_bytes(self) -> int:
        """The memory estimate. It counts half the size of the centroids, which a read caches and a write drops."""
        return len(lent(self.sorted_nodes)) * 13 // 12 + len(self.pending)

    def for_reading(self) -> TDigest:
        """A copy to read from, so that no centroids are cached in this object."""
        clone = TDigest(self.compression)
        clone.sorted_nodes = self.nodes()
        clone._centroids = detached(self._centroids)
        clone.minimum, clone.maximum, clone.total = self.minimum, self.maximum, self.total
        clone.count, clone.compressions = self.count, self.compressions
        clone.merged_count, clone.merged_total = self.merged_count, self.merged_total
        return clone

    def replace_nodes(self, nodes: bytes) -> None:
        self.sorted_nodes = nodes
        self.pending.clear()
        self.count = len(nodes) // NODE_BYTES
        self.merged_count = self.count
        self.merged_total = self.total

    def nodes(self) -> bytes:
        size: i64 = len(self.pending)
        if size == 0:
            return detached(self.sorted_nodes)
        out = BytesWriter()
        values = cut(self.pending, 0, size)
        for value in sorted([read_f64_le(values, at) for at in range(0, size, _VALUE_BYTES)]):
            _write_node(out, value, 1.0)
        return _interleaved(lent(self.sorted_nodes), out.getvalue())

    def centroids(self) -> bytes:
        found = detached(self._centroids)
        if not found:
            found = _compressed(self.nodes(), self.total, self.compression)
            self._centroids = found
        return found

    def _compress(self) -> None:
        self.replace_nodes(self.centroids())
        self.compressions += 1

    def add(self, values: list[float]) -> None:
        fresh = BytesWriter()
        for value in values:
            if self.count >= self.capacity - 1:
                self.pending += fresh.getvalue()
                fresh.truncate(0)
                self._compress()
            write_f64_le(fresh, value)
            self._centroids = b""
            self.count += 1
            self.total += 1.0
            self.minimum = min(self.minimum, value)
            self.maximum = max(self.maximum, value)
        self.pending += fresh.getvalue()
        if len(self.pending) // _VALUE_BYTES > 32 + self.count // _PENDING_SHARE:
            self.sorted_nodes = self.nodes()
            self.pending.clear()

    def absorb(self, other: TDigest) -> None:
        source = other.centroids()
        start = 0
        while start < len(source):
            if self.count > 0:
                self._compress()
            end = start + max(1, self.capacity - 1 - self.count) * NODE_BYTES
            batch = source[start:end]
            self.sorted_nodes = _interleaved(self.sorted_nodes, batch)
            self._centroids = b""
            for index in range(_size(batch)):
                self.count += 1
                self.total += _weight(batch, index)
            start = end
        self.minimum = min(self.minimum, other.minimum)
        self.maximum = max(self.maximum, other.maximum)

    # The estimates below need at least one observation. The first and last centroid are single observations.

    def value_at(self, rank: float) -> float:
        """The value that has this many observations before it."""
        if rank < 1.0:
            return self.minimum
        nodes = self.centroids()
        centre = _weight(nodes, 0) / 2.0
        for index in range(_size(nodes) - 1):
            left = _weight(nodes, index)
            right = _weight(nodes, index + 1)
            next_centre = centre + (left + right) / 2.0
            if next_centre > rank:
                low = _mean(nodes, index)
                high = _mean(nodes, index + 1)
                past = rank - centre - (left / 2.0 - _spread(left))
                ahead = next_centre - rank - (right / 2.0 - _spread(right))
                if past < 0.0:
                    return low
                if ahead <= 0.0:
                    return high
                span = past + ahead
                return _bounded((low * ahead + high * past) / span, low, high, past / span)
            centre = next_centre
        return self.maximum

    def weight_below(self, value: float) -> float:
        """The number of smaller observations, plus half of the equal ones."""
        nodes = self.centroids()
        size = _size(nodes)
        index: i64 = 0
        below = 0.0
        while index < size and _mean(nodes, index) < value:
            below += _weight(nodes, index)
            index += 1
        if 0 < index < size and _mean(nodes, index) > value:
            left = _spread(_weight(nodes, index - 1))
            share = _fraction(value, _mean(nodes, index - 1), _mean(nodes, index))
            return below - left + (left + _spread(_weight(nodes, index))) * share
        while index < size and _mean(nodes, index) == value:
            below += _weight(nodes, index) / 2.0
            index += 1
        return below

    def trimmed_mean(self, low: float, high: float) -> float:
        nodes = self.centroids()
        first = float(math.floor(self.total * low))
        last = float(math.ceil(self.total * high))
        if first == last:
            return self.value_at(first)
        before = 0.0
        total = 0.0
        scaled = 0.0  # less exact, but cannot overflow
        for index in range(_size(nodes)):
            after = before + _weight(nodes, index)
            inside = min(after, last) - max(before, first)
            if inside > 0.0:
                total += _mean(nodes, index) * inside
                scaled += _mean(nodes, index) * (inside / (last - first))
            before = after
        return total / (last - first) if total - total == 0.0 else scaled

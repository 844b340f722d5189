"""Measures how soon keys are used again, depending on how often and how long ago they were used.

A key's usage is `earlier uses << AGE_BITS | ticks since the last use`. Similar usages share a cell, whose hit rate is
its hits divided by its exposure: the sum of the ticks that keys spent in it. The result is each cell's cost: the
expected ticks in memory per hit, if a key is kept for as long as is best. This is the inverse of the "hit density" of
Beckmann, Chen and Cidon (NSDI 2018). Without evidence, the cost is proportional to the age divided by the uses.
"""

from math import exp
from typing import Final, final

from librt.vecs import vec
from mypy_extensions import i64

from gossamer.base.intrinsics import double_bits

AGE_BITS: Final = 21
AGE_MASK: Final = (1 << AGE_BITS) - 1
AGE_MAX: Final = 1 << (AGE_BITS - 1)  # greater ages are set back to this before they overflow
USES_MAX: Final = 8
AGE_RANGES: Final = 2 * AGE_BITS  # two for each doubling of the age
CELLS: Final = USES_MAX * AGE_RANGES
MODEL_BYTES: Final = 4 * 8 * CELLS
ASSUMED_RATE: Final = 0.1  # hits per tick, times the uses, divided by the age
ASSUMED_HITS: Final = 2.0  # the assumption weighs as much as this many observed hits
LEAST_SHARE: Final = (
    0.1  # of the assumed rate; so among keys that are never used again, the oldest goes first
)
SCAN_SHARE: Final = LEAST_SHARE / 8  # the same for keys that were used once, while none of those return


def cell_of(usage: i64) -> i64:
    age: i64 = usage & AGE_MASK
    # A double's exponent and the first bit of its mantissa are a logarithm in half steps.
    age_range: i64 = age if age < 2 else (double_bits(float(age)) >> 51) - 2046
    return (usage >> AGE_BITS) * AGE_RANGES + age_range


def first_age(age_range: i64) -> float:
    return float(age_range if age_range < 2 else (2 + (age_range & 1)) << ((age_range >> 1) - 1))


@final
class ReuseModel:
    """The observations of each cell, and the costs that were last computed from them."""

    def __init__(self) -> None:
        self.hits: vec[float] = vec[float]([0.0] * CELLS)
        self.exposure: vec[float] = vec[float]([0.0] * CELLS)
        self.sampled: vec[float] = vec[float]([0.0] * CELLS)  # resident keys, since the last update
        self.costs: vec[float] = vec[float]([0.0] * CELLS)
        self.update(0.0, 1.0)

    def update(self, resident_ticks: float, kept_share: float) -> None:
        """Divide the resident keys' ticks among the cells as sampled, compute the costs, and age the observations."""
        total: float = 0.0
        for cell in range(i64(CELLS)):
            total += self.sampled[cell]
        for cell in range(i64(CELLS)):
            self.exposure[cell] += self.sampled[cell] * resident_ticks / max(total, 1.0)
            self.sampled[cell] = 0.0
        for uses in range(i64(1), i64(USES_MAX + 1)):
            self.compute_costs(uses)
        for cell in range(i64(CELLS)):
            # Small remainders are dropped, because arithmetic on subnormal numbers is slow.
            self.hits[cell] = self.hits[cell] * kept_share if self.hits[cell] > 1e-6 else 0.0
            self.exposure[cell] = self.exposure[cell] * kept_share if self.exposure[cell] > 1e-6 else 0.0

    def share_of_new_keys(self) -> float:
        """The hits of keys that were used once, as a share of those that the assumption predicts."""
        hits = predicted = ASSUMED_HITS
        for cell in range(i64(AGE_RANGES)):
            hits += self.hits[cell]
            predicted += self.exposure[cell] * ASSUMED_RATE / (first_age(cell) + 1.0)
        return hits / predicted

    def compute_costs(self, uses: i64) -> None:
        first: i64 = (uses - 1) * AGE_RANGES
        exposure_until: float = 0.0  # of all ages up to the current one
        for cell in range(first, first + AGE_RANGES):
            exposure_until += self.exposure[cell]
        least_share = LEAST_SHARE if uses > 1 else max(SCAN_SHARE, min(self.share_of_new_keys(), LEAST_SHARE))
        chance: float = 0.0  # of a hit, for a key that is kept from the current age on
        ticks: float = 1.0  # that it is then expected to stay
        for age_range in range(i64(AGE_RANGES - 1), -1, -1):
            cell = first + age_range
            age = first_age(age_range)
            assumed = ASSUMED_RATE * float(uses) / (age + 1.0)
            rate = (self.hits[cell] + 1e-6) / (self.exposure[cell] + ASSUMED_HITS / assumed)
            width = first_age(age_range + 1) - age
            unused = exp(-rate * width)
            stay = (1.0 - unused) / rate if unused < 0.999 else width
            if chance <= rate * ticks:  # the later ages are not worth waiting for
                chance = ticks = 0.0
            chance = rate * stay + unused * chance
            ticks = stay + unused * ticks
            unobserved = ASSUMED_HITS / (max(exposure_until, 0.0) + ASSUMED_HITS / assumed)
            self.costs[cell] = 1.0 / max(chance / ticks + unobserved, least_share * assumed)
            exposure_until -= self.exposure[cell]

"""Positions on the earth as 52-bit geohashes, and the search for those in a circle or a box.

Owns the geometry: cells, distances, which cells cover a shape. It knows numbers only; no sorted sets, no
replies.

A position is a cell of a grid of 2**26 by 2**26 over longitude -180 to 180 and latitude -85.05112878 to
85.05112878; the score of a sorted set interleaves the bits of both indices, latitude in the even ones:

    score bits   51 50 49 48 ... 1 0
                 x  y  x  y      x y        x: cell by longitude, y: cell by latitude

The step of a grid is its number of bits per axis. A cell of a coarser grid (a step below 26) is the range of scores
that begin with its bits. The formulas and their order of operations are Redis's, so that distances are equal to the
last digit and results come in the same order.
"""

import math
from typing import Final, final

from librt.strings import BytesWriter
from librt.vecs import append, vec
from mypy_extensions import i64, mypyc_attr, u8

from gossamer.base.intrinsics import arcsine, double_of_bits, truncated

LONGITUDE_MAX: Final = 180.0
LATITUDE_MAX: Final = 85.05112878
STEP_MAX: Final = 26
EARTH_RADIUS_M: Final = 6372797.560856
_DIAMETER_M: Final = 2.0 * EARTH_RADIUS_M
_MERCATOR_MAX_M: Final = 20037726.37
_DEGREE: Final = math.pi / 180.0
_ODD_BITS: Final = 0x2AAAAAAAAAAAAAAA  # the even-bit mask needs 63 bits, so mypyc would box it
_FINEST: Final = (
    1.0 / 67108864.0
)  # the width of the finest cells as a part of the whole; a power of two, so exact
_TWO63: Final = 9223372036854775808.0
_ALPHABET: Final = b"0123456789bcdefghjkmnpqrstuvwxyz"
_GEOHASH_LATITUDE_MAX: Final = 90.0
_NO_CELL: Final = 1 << 40  # beyond every cell that a score can name
# Margins for the estimate of a shape's extent. A position beyond them is rejected without an exact distance.
_FACTOR_TOLERANCE: Final = 1.000001
_ANGLE_TOLERANCE: Final = 0.000001
_DEGREES_TOLERANCE: Final = 0.0000001


# -- cells ----------------------------------------------------------------------------------------------------


def spread(index: i64) -> i64:
    """Spread the low 32 bits for interleaving: bit i moves to bit 2 * i."""
    index = (index | (index << 16)) & 0x0000FFFF0000FFFF
    index = (index | (index << 8)) & 0x00FF00FF00FF00FF
    index = (index | (index << 4)) & 0x0F0F0F0F0F0F0F0F
    index = (index | (index << 2)) & 0x3333333333333333
    odd: i64 = _ODD_BITS
    return (index | (index << 1)) & ((odd << 1) | 1)


def gathered(bits: i64) -> i64:
    """The reverse of spread(): bit 2 * i moves to bit i."""
    odd: i64 = _ODD_BITS
    bits &= (odd << 1) | 1
    bits = (bits | (bits >> 1)) & 0x3333333333333333
    bits = (bits | (bits >> 2)) & 0x0F0F0F0F0F0F0F0F
    bits = (bits | (bits >> 4)) & 0x00FF00FF00FF00FF
    bits = (bits | (bits >> 8)) & 0x0000FFFF0000FFFF
    return (bits | (bits >> 16)) & 0x00000000FFFFFFFF


def cells_along(step: i64) -> i64:
    """The number of grid cells along each axis at a step (geohash precision)."""
    return truncated(double_of_bits((1023 + step) << 52))


def index_of(degrees: float, limit: float, cells: i64) -> i64:
    """The cell index of a coordinate on an axis from -limit to limit; `cells` if it equals the limit."""
    return truncated((degrees + limit) / (limit + limit) * float(cells))


def encode(longitude: float, latitude: float) -> i64:
    """The score of a position."""
    cells = cells_along(STEP_MAX)
    x = index_of(longitude, LONGITUDE_MAX, cells)
    return spread(index_of(latitude, LATITUDE_MAX, cells)) | (spread(x) << 1)


def lower_edge(index: i64, limit: float, cells: i64) -> float:
    """Where a cell begins, in degrees."""
    return -limit + (float(index) / float(cells)) * (limit + limit)


def centre(index: i64, limit: float) -> float:
    """The middle of one of the finest cells, in degrees; no farther out than the limit."""
    whole: float = limit + limit
    low: float = -limit + float(index) * _FINEST * whole
    high: float = -limit + float(index + 1) * _FINEST * whole
    degrees: float = (low + high) / 2.0
    if degrees > limit:
        return limit
    return -limit if degrees < -limit else degrees


def lowest_cell(degrees: float, limit: float) -> i64:
    """A lower bound for the index of the finest cells whose centre is at or above `degrees`."""
    return i64(0) if degrees <= -limit else index_of(degrees, limit, cells_along(STEP_MAX)) - 1


def highest_cell(degrees: float, limit: float) -> i64:
    """An upper bound for the index of the finest cells whose centre is at or below `degrees`."""
    return i64(_NO_CELL) if degrees >= limit else index_of(degrees, limit, cells_along(STEP_MAX)) + 1


def bits_of(score: float) -> i64:
    """The geohash of a score, as a signed number; any score gives one."""
    if 0.0 <= score < _TWO63:
        return truncated(score)
    return odd_bits_of(score)


def odd_bits_of(score: float) -> i64:
    """bits_of() for an out-of-range score, which GEOADD never stores: emulates C's conversion on x86-64."""
    if score >= _TWO63:
        bits = int(score - _TWO63) if score < 2.0 * _TWO63 else 0
        bits ^= 1 << 63
        return i64(bits - (1 << 64) if bits >> 63 else bits)
    return i64(int(score)) if score >= -_TWO63 else i64(-int(_TWO63))


def longitude_of(bits: i64) -> float:
    return centre(gathered(bits >> 1), LONGITUDE_MAX)


def latitude_of(bits: i64) -> float:
    return centre(gathered(bits), LATITUDE_MAX)


def geohash_text(score: float) -> bytes:
    """The eleven characters of a standard geohash, whose grid goes to the poles; the last one is always 0."""
    bits = bits_of(score)
    cells = cells_along(STEP_MAX)
    x = index_of(longitude_of(bits), LONGITUDE_MAX, cells)
    standard = spread(index_of(latitude_of(bits), _GEOHASH_LATITUDE_MAX, cells)) | (spread(x) << 1)
    text = BytesWriter()
    shift: i64 = 47
    while shift >= 0:
        text.append(u8(_ALPHABET[(standard >> shift) & 31]))
        shift -= 5
    text.append(48)
    return text.getvalue()


# -- distances ------------------------------------------------------------------------------------------------


def latitude_distance(latitude: float, other: float) -> float:
    """Metres along a meridian."""
    return EARTH_RADIUS_M * abs(other * _DEGREE - latitude * _DEGREE)


def distance(longitude: float, latitude: float, other_longitude: float, other_latitude: float) -> float:
    """Metres between two positions on a sphere."""
    root = haversine_root(longitude, latitude, other_longitude, other_latitude)
    return arc(root) if root >= 0.0 else latitude_distance(latitude, other_latitude)


def haversine_root(longitude: float, latitude: float, other_longitude: float, other_latitude: float) -> float:
    """The sine of half the angle between two positions; -1 where they have the same meridian."""
    return root_from(longitude, latitude, math.cos(latitude * _DEGREE), other_longitude, other_latitude)


def root_from(
    longitude: float, latitude: float, latitude_cosine: float, other_longitude: float, other_latitude: float
) -> float:
    """haversine_root() with the cosine of the first latitude precomputed."""
    v = math.sin((other_longitude * _DEGREE - longitude * _DEGREE) / 2.0)
    if v == 0.0:
        return -1.0
    other_radians = other_latitude * _DEGREE
    u = math.sin((other_radians - latitude * _DEGREE) / 2.0)
    return math.sqrt(u * u + latitude_cosine * math.cos(other_radians) * v * v)


def arc(root: float) -> float:
    """Convert a haversine_root() to metres along the sphere; NaN if rounding made the root exceed 1."""
    return _DIAMETER_M * arcsine(root) if root <= 1.0 else math.nan


# -- shapes ---------------------------------------------------------------------------------------------------


@final
@mypyc_attr(acyclic=True)
class Shape:
    """A circle, box or polygon around a position; lengths are in units of `unit_m` metres.

    Call prepare() once the shape is described. contains() takes coordinates, holds() a score.
    """

    def __init__(self) -> None:
        self.longitude: float = 0.0
        self.latitude: float = 0.0
        self.is_box: bool = False
        self.vertices: list[tuple[float, float]] = []  # longitude and latitude; only a polygon has any
        self.radius: float = 0.0
        self.width: float = 0.0
        self.height: float = 0.0
        self.unit_m: float = 1.0
        self.distance_m: float = 0.0  # distance to the position that contains() checked last
        self.latitude_cosine: float = 1.0  # cosine of the centre's latitude
        # A bounding box, as indexes of the finest cells. A position outside it is outside the shape.
        self.west: i64 = 0
        self.east: i64 = _NO_CELL
        self.south: i64 = 0
        self.north: i64 = _NO_CELL

    def set_polygon(self, vertices: list[tuple[float, float]]) -> None:
        """Make the shape a polygon, centred in the direction of the sum of its vertices' unit vectors."""
        self.vertices = vertices
        x = y = z = 0.0
        for longitude, latitude in vertices:
            parallel = math.cos(latitude * _DEGREE)
            x += parallel * math.cos(longitude * _DEGREE)
            y += parallel * math.sin(longitude * _DEGREE)
            z += math.sin(latitude * _DEGREE)
        self.longitude = math.atan2(y, x) / _DEGREE
        self.latitude = math.atan2(z, math.sqrt(x * x + y * y)) / _DEGREE
        box = Bounds(self)
        corners = [(box.west, box.south), (box.west, box.north), (box.east, box.south), (box.east, box.north)]
        self.radius = max([distance(self.longitude, self.latitude, at[0], at[1]) for at in corners])

    def prepare(self) -> None:
        """Compute the bounding box that is_near() uses to skip exact distance checks."""
        self.latitude_cosine = math.cos(self.latitude * _DEGREE)
        half_m = self.unit_m * (self.height / 2.0 if self.is_box else self.radius)
        angle = half_m * _FACTOR_TOLERANCE / EARTH_RADIUS_M
        limit = math.pi / 2.0 - abs(self.latitude) * _DEGREE - _ANGLE_TOLERANCE
        self.west = self.south = 0
        self.east = self.north = _NO_CELL
        if angle < limit and not self.vertices:
            reach = angle / _DEGREE + _DEGREES_TOLERANCE
            self.south = lowest_cell(self.latitude - reach, LATITUDE_MAX)
            self.north = highest_cell(self.latitude + reach, LATITUDE_MAX)
            if not self.is_box:
                along = arcsine(math.sin(angle) / self.latitude_cosine)
                reach = along * _FACTOR_TOLERANCE / _DEGREE + _DEGREES_TOLERANCE
                if abs(self.longitude) + reach < LONGITUDE_MAX:  # otherwise the shape wraps around the grid
                    self.west = lowest_cell(self.longitude - reach, LONGITUDE_MAX)
                    self.east = highest_cell(self.longitude + reach, LONGITUDE_MAX)

    def is_near(self, score: float) -> bool:
        """Whether the position of a score is in the bounding box: a cheap filter before holds()."""
        bits: i64 = bits_of(score)
        y: i64 = gathered(bits)
        if y < self.south or y > self.north:
            return False
        x: i64 = gathered(bits >> 1)
        return self.west <= x <= self.east

    def holds(self, score: float) -> bool:
        """contains() for the position that a score encodes."""
        bits: i64 = bits_of(score)
        return self.contains(longitude_of(bits), latitude_of(bits))

    def contains(self, longitude: float, latitude: float) -> bool:
        """Whether a position is inside; leaves its distance from the centre in `distance_m`."""
        if self.vertices:
            self.distance_m = distance(self.longitude, self.latitude, longitude, latitude)
            return encloses(self.vertices, longitude, latitude)
        if self.is_box:
            if latitude_distance(latitude, self.latitude) > self.height * self.unit_m / 2.0:
                return False
            along = distance(longitude, latitude, self.longitude, latitude)
            if along > self.width * self.unit_m / 2.0:
                return False
            self.distance_m = distance(self.longitude, self.latitude, longitude, latitude)
            return True
        radius_m = self.radius * self.unit_m
        root = root_from(self.longitude, self.latitude, self.latitude_cosine, longitude, latitude)
        if root * _DIAMETER_M > radius_m * _FACTOR_TOLERANCE:
            return False  # no chord is longer than its arc
        self.distance_m = arc(root) if root >= 0.0 else latitude_distance(self.latitude, latitude)
        return not self.distance_m > radius_m

    def reach_m(self) -> float:
        """Metres from the centre to the farthest point."""
        if not self.is_box:
            return self.radius * self.unit_m
        half_width = self.width / 2.0
        half_height = self.height / 2.0
        return math.sqrt(half_width * half_width + half_height * half_height) * self.unit_m


def encloses(vertices: list[tuple[float, float]], x: float, y: float) -> bool:
    """The even-odd rule: a point is inside if a ray to the east crosses an odd number of edges."""
    crossings: i64 = 0
    from_x, from_y = vertices[-1]
    for to_x, to_y in vertices:
        if min(from_y, to_y) <= y < max(from_y, to_y) and x < to_x + (from_x - to_x) * (y - to_y) / (
            from_y - to_y
        ):
            crossings += 1
        from_x, from_y = to_x, to_y
    return crossings % 2 == 1


def cosine(radians: float) -> float:
    """The cosine as in C: NaN for an infinite argument."""
    return math.cos(radians) if radians - radians == 0.0 else math.nan


def quotient(dividend: float, divisor: float) -> float:
    """The quotient as in C: infinite or NaN where the divisor is zero."""
    if divisor != 0.0:
        return dividend / divisor
    if dividend == 0.0 or dividend != dividend:
        return math.nan
    return math.copysign(math.inf, dividend) * math.copysign(1.0, divisor)


@final
@mypyc_attr(acyclic=True)
class Bounds:
    """The smallest and largest longitude and latitude of a shape, roughly."""

    def __init__(self, shape: Shape) -> None:
        half_height = shape.unit_m * (shape.height / 2.0 if shape.is_box else shape.radius)
        half_width = shape.unit_m * (shape.width / 2.0 if shape.is_box else shape.radius)
        latitude = shape.latitude
        across = half_height / EARTH_RADIUS_M / _DEGREE
        # The side that is nearer to its pole is the wider one in degrees.
        nearer = latitude - across if latitude < 0.0 else latitude + across
        along = quotient(half_width / EARTH_RADIUS_M, cosine(nearer * _DEGREE)) / _DEGREE
        self.west: float = shape.longitude - along
        self.east: float = shape.longitude + along
        self.south: float = latitude - across
        self.north: float = latitude + across
        if shape.vertices:
            longitudes = [vertex[0] for vertex in shape.vertices]
            latitudes = [vertex[1] for vertex in shape.vertices]
            self.west, self.east = min(longitudes), max(longitudes)
            self.south, self.north = min(latitudes), max(latitudes)


def step_for(reach_m: float, latitude: float) -> i64:
    """The finest step at which a cell and its eight neighbours cover a radius of `reach_m`."""
    if reach_m == 0.0:
        return STEP_MAX
    step: i64 = 1
    while reach_m < _MERCATOR_MAX_M:
        reach_m *= 2.0
        step += 1
    step -= 2
    if latitude > 66.0 or latitude < -66.0:  # cells narrow towards the poles
        step -= 1
        if latitude > 80.0 or latitude < -80.0:
            step -= 1
    if step < 1:
        return 1
    return step if step < STEP_MAX else i64(STEP_MAX)


# The nine cells to search, in Redis's order, as offsets from the centre cell: 0, 1 and 2 stand for -1, 0 and +1.
# They are bytes because compiled code boxes every number of a tuple on each lookup.
_EASTWARD: Final = b"\1\1\1\2\0\2\0\2\0"
_NORTHWARD: Final = b"\1\2\0\1\1\2\2\0\0"


@final
@mypyc_attr(acyclic=True)
class CellRanges:
    """The cells that may hold positions of a shape: ranges of scores from lows[i] to before highs[i]."""

    def __init__(self, shape: Shape) -> None:
        self.lows: vec[float] = vec[float](capacity=9)
        self.highs: vec[float] = vec[float](capacity=9)
        bounds = Bounds(shape)
        self.step: i64 = step_for(shape.reach_m(), shape.latitude)
        self.cells: i64 = 0  # grid cells in each direction
        self.x: i64 = 0  # the cell of the centre
        self.y: i64 = 0
        self.find_center_cell(shape)
        if self.step > 1 and self.falls_short(bounds):
            self.step -= 1
            self.find_center_cell(shape)
        self.collect(bounds)

    def find_center_cell(self, shape: Shape) -> None:
        """Find the cell of the centre."""
        self.cells = cells_along(self.step)
        self.x = index_of(shape.longitude, LONGITUDE_MAX, self.cells)
        self.y = index_of(shape.latitude, LATITUDE_MAX, self.cells)

    def moved(self, index: i64, by: i64) -> i64:
        """The index of a neighbour; the grid wraps around in both directions. A `by` of 0 changes nothing."""
        return index if by == 0 else (index + by) & (self.cells - 1)

    def falls_short(self, bounds: Bounds) -> bool:
        """Whether the shape reaches beyond the neighbours of the centre cell."""
        cells = self.cells
        north = lower_edge(self.moved(self.y, 1) + 1, LATITUDE_MAX, cells)
        south = lower_edge(self.moved(self.y, -1), LATITUDE_MAX, cells)
        east = lower_edge(self.moved(self.x, 1) + 1, LONGITUDE_MAX, cells)
        west = lower_edge(self.moved(self.x, -1), LONGITUDE_MAX, cells)
        return north < bounds.north or south > bounds.south or east < bounds.east or west > bounds.west

    def collect(self, bounds: Bounds) -> None:
        cells = self.cells
        skips_south = skips_north = skips_west = skips_east = False
        if self.step >= 2:
            skips_south = lower_edge(self.y, LATITUDE_MAX, cells) < bounds.south
            skips_north = lower_edge(self.y + 1, LATITUDE_MAX, cells) > bounds.north
            skips_west = lower_edge(self.x, LONGITUDE_MAX, cells) < bounds.west
            skips_east = lower_edge(self.x + 1, LONGITUDE_MAX, cells) > bounds.east
        width: float = float(cells_along(2 * (STEP_MAX - self.step)))
        last: i64 = -1  # huge shapes reach the same cell in two directions
        i: i64 = 0
        while i < 9:
            dx: i64 = i64(_EASTWARD[i]) - 1
            dy: i64 = i64(_NORTHWARD[i]) - 1
            i += 1
            if (skips_south and dy < 0) or (skips_north and dy > 0):
                continue
            if (skips_west and dx < 0) or (skips_east and dx > 0):
                continue
            bits: i64 = spread(self.moved(self.y, dy)) | (spread(self.moved(self.x, dx)) << 1)
            if bits == last:
                continue
            if i > 1:
                last = bits
            self.lows = append(self.lows, float(bits) * width)
            self.highs = append(self.highs, float(bits + 1) * width)
